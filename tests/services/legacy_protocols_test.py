"""Instances, sessions and rate limits from release 0.2 keep its rules after an upgrade."""
import pathlib
import socket
import tempfile

from lib.clock import fake_clock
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

    def test_an_old_instance_is_hidden_and_comes_back(self):
        self.must("PUT", "agent/service/register", {
            "Name": "old", "Check": {"TTL": "1h", "DeregisterCriticalServiceAfter": "1m"}})
        folder = self.enterContext(tempfile.TemporaryDirectory())
        with fake_clock(pathlib.Path(folder)) as set_days_ahead:
            set_days_ahead(2)
            self.upgrade()
            wait_until(lambda: not self.must("GET", "health/service/old"), SECONDS, "it is hidden")
            self.must("PUT", "agent/check/pass/service:old")
            self.assertEqual(len(self.must("GET", "health/service/old?passing")), 1)

    def test_an_old_instance_is_probed_at_its_host(self):
        def register(name, address, target):
            self.must("PUT", "agent/service/register", {"Name": name, "Address": address, "Check": {
                "TCP": "%s:%d" % (target, port), "Interval": "100ms", "Status": "warning"}})

        def statuses():
            checks = self.must("GET", "agent/checks").values()
            return {c["ServiceName"]: c["Status"] for c in checks}

        port = free_port()
        unknown = "x" * 64  # The C library refuses this label without asking a name server.
        targets = dict(name=(unknown, unknown), loopback=("", "127.0.0.7"), other=("", unknown))
        for name, target in targets.items():
            register("old-" + name, *target)
        wait_until(lambda: set(statuses().values()) == {"critical"}, SECONDS, "nothing listens")
        self.upgrade()
        self.enterContext(socket.create_server(("127.0.0.1", port), backlog=1024))
        for name, target in targets.items():
            register("new-" + name, *target)
        expected = {**{"new-" + name: "critical" for name in targets},
                    "old-name": "passing", "old-loopback": "passing", "old-other": "critical"}
        wait_until(lambda: statuses() == expected, SECONDS, "the checks have their results")

    def test_an_old_check_keeps_its_credentials_hidden(self):
        def register(name):
            url = "http://localhost:%d/" % free_port()
            self.must("PUT", "catalog/register", {
                "Node": name, "Address": "127.0.0.1", "Service": {"Service": name},
                "Check": {"Name": "c", "ServiceID": name,
                          "Definition": {"HTTP": url, "Interval": "1h", "Body": "secret"}}})

        def body(name):
            return self.must("GET", "health/checks/" + name)[0]["Definition"].get("Body")

        register("old")
        self.assertIsNone(body("old"))
        self.upgrade()
        register("new")
        self.assertEqual((body("old"), body("new")), (None, "secret"))

    def test_an_old_session_outlives_its_node(self):
        def session(node):
            self.must("PUT", "catalog/register", {"Node": node, "Address": "127.0.0.1"})
            made = self.must("PUT", "session/create", {"Node": node, "TTL": "1h"})["ID"]
            self.assertTrue(self.must("PUT", "kv/%s?acquire=%s" % (node, made)))
            self.must("PUT", "catalog/deregister", {"Node": node})
            return made

        old = session("old")
        self.upgrade()
        new = session("new")
        wait_until(lambda: not self.must("GET", "session/info/" + new), SECONDS, "the new one ends")
        self.must("PUT", "session/renew/" + old)
        self.assertEqual(self.must("GET", "kv/old")[0]["Session"], old)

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
