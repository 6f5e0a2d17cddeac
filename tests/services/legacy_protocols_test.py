"""Rate limits from release 0.2 keep its rules after an upgrade."""
from lib.discovery import SECONDS, DiscoveryTest
from lib.http_client import Http
from lib.node import free_port, wait_until
from lib.seal import make_key


class LegacyTest(DiscoveryTest):
    args = ("--hold-level", "9")

    def restart(self):
        self.node.stop()
        self.node.start()

    def upgrade(self):
        self.node.args[self.node.args.index("--hold-level") + 1] = "0"
        self.restart()
        wait_until(lambda: self.metric("confman_level") > 9, SECONDS, "the version rises")

    def assert_limit_keeps_its_scope(self, limit, status_of_request):
        def is_limited():
            return any(status_of_request() == 429 for _ in range(30))

        self.must("PUT", "/v1/quotas/" + limit, {"rate": 1})
        self.assertFalse(is_limited())
        self.upgrade()
        self.restart()  # The checkpoint has to remember the limit's age.
        self.assertFalse(is_limited())
        self.must("PUT", "/v1/quotas/" + limit, {"rate": 1})
        self.assertTrue(is_limited())

    def test_an_old_limit_does_not_count_spring_reads_of_a_shorter_prefix(self):
        self.must("PUT", "/v1/config/shop/hot/k", {"value": 1})
        self.assert_limit_keeps_its_scope("prefix/confman/config/default/shop/hot/",
                                          lambda: self.call("GET", "/spring/shop/default")[0])

    def test_an_old_limit_does_not_count_vault_logins(self):
        def log_in():
            return Http(port).ask("PUT", "auth/approle/login", {"role_id": "r"}).status

        port = free_port()
        self.node.args += ["--vault-listen", "127.0.0.1:%d" % port,
                           "--seal-key-file", make_key(self.node.folder)]
        self.restart()
        self.assert_limit_keeps_its_scope("user/", log_in)
