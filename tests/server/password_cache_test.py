"""A password of HTTP Basic authentication is checked once, and again only when it has changed."""
from lib.discovery import DiscoveryTest, b64
from lib.protocols import Exchange


class PasswordCacheTest(DiscoveryTest):
    # A slow check lets the concurrent requests queue behind the first one.
    args = ("--login-threads", "1", "--bcrypt-cost", "9")

    def setUp(self):
        super().setUp()
        self.enable_auth()
        self.add_reader("ann", "confman/")

    def start(self, password="pw", scheme="Basic"):
        headers = {"Authorization": scheme + " " + b64("ann:" + password)}
        return Exchange(self.node.port, "GET", "/v1/services", None, headers, 60)

    def status(self, *args, **more):
        return self.start(*args, **more).read().status

    def test_changes_to_roles_and_other_users_keep_the_cache(self):
        self.assertEqual(self.status(), 200)
        self.add_reader("bob")
        checks = self.metric("confman_logins_total")
        self.assertEqual(self.status(), 200)
        self.assertEqual(self.metric("confman_logins_total"), checks)

    def test_a_new_password_or_a_deletion_counts_at_once(self):
        self.assertEqual(self.status(), 200)
        self.must("POST", "/v1/users/ann?action=password", {"password": "new"})
        self.assertEqual([self.status(), self.status(scheme="Bearer"), self.status("new")],
                         [401, 401, 200])
        self.must("DELETE", "/v1/users/ann")
        self.must("PUT", "/v1/users/ann", {"roles": ["ann"]})
        self.assertEqual(self.status("new"), 401)

    def test_concurrent_requests_share_one_check(self):
        checks = self.metric("confman_logins_total")
        requests = [self.start(password) for password in ["pw"] * 10 + ["wrong"]]
        self.assertEqual([r.read().status for r in requests], [200] * 10 + [401])
        self.assertEqual(self.metric("confman_logins_total"), checks + 1)
