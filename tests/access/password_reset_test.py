"""A change of one's own password does not undo a reset that happens while it is being hashed."""
import pytest

from lib.discovery import SECONDS, DiscoveryTest, Request
from lib.node import wait_until


@pytest.mark.check
class ResetTest(DiscoveryTest):
    def test_a_recreated_user_does_not_get_the_password(self):
        self.enable_auth()
        self.add_reader("ann")
        self.node.stop()
        self.node.args[self.node.args.index("--bcrypt-cost") + 1] = "15"  # takes seconds
        self.node.start()
        self.root = self.login("root")
        logins = self.metric("confman_logins_total")
        change = Request(self.node.port, "POST", "/v1/users/ann?action=password",
                         dict(password="own", old_password="pw"))
        wait_until(lambda: self.metric("confman_logins_total") > logins, SECONDS,
                   "the old password is verified")
        self.must("DELETE", "/v1/users/ann")
        self.must("PUT", "/v1/users/ann", dict(roles=[]))
        change.result()
        self.assertIn(self.call("POST", "/v1/login", dict(user="ann", password="own"))[0],
                      (400, 401))
