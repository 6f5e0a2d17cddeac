"""How libconfman resolves host names. The driver reads them from files instead of from DNS."""
import json
import os
import socket
import tempfile

import pytest

from lib.libconfman import NO, OK, Driver
from lib.node import ServerTest, confman_only, wait_until
from lib.web import curl


@confman_only
@pytest.mark.check
class NamesTest(ServerTest):
    args = ("--host-whitelist", "db.test,127.0.0.1")

    def setUp(self):
        self.hosts = self.enterContext(tempfile.TemporaryDirectory())

    def resolve(self, name, addresses):
        """Without addresses, lookups of the name block."""
        with open(os.path.join(self.hosts, "new"), "w") as f:
            f.write(addresses)
        os.replace(f.name, os.path.join(self.hosts, name))

    def driver(self, **env):
        d = Driver(f"db.test:{self.node.port}", DRIVER_HOSTS=self.hosts, DRIVER_STAY="1",
                   **{"DRIVER_TIMEOUT_MS": "20000", **env})
        self.addCleanup(d.close)  # fails if closing waits for a blocked lookup
        return d

    def test_every_address_is_tried(self):
        refusing = self.enterContext(socket.socket())
        refusing.bind(("127.0.0.2", self.node.port))
        self.resolve("db.test", "127.0.0.2 127.0.0.1")
        self.assertIn("CONFMAN_NOT_FOUND", self.driver().ask("get", "default", "absent"))
        refusing.listen()  # now it accepts connections, but never answers
        self.assertIn("CONFMAN_NOT_FOUND", self.driver().ask("get", "default", "absent"))

    def test_errors_name_the_cause(self):
        d = self.driver(DRIVER_TIMEOUT_MS="200")
        wait_until(lambda: "not known" in d.ask("get", "default", "absent"), 15, "the error")
        self.resolve("db.test", "")
        wait_until(lambda: "not resolved in time" in d.ask("get", "default", "absent"), 15,
                   "the error of a blocked lookup")
        self.assertIn(NO, d.ask("get", "default", "absent"))
        self.assertEqual(d.ask("fork"), "CONFMAN_MISUSE")

    def test_a_blocked_resolver_does_not_stop_renewals(self):
        self.resolve("db.test", "127.0.0.1")
        self.resolve("slow.test", "")
        answer = curl(self.node.url + "/v1/register", "-H", "content-type: application/json",
                      body=json.dumps({"service": "slow", "host": "slow.test", "port": 80,
                                       "ttl_s": 0}).encode())
        self.assertEqual(answer.status, 200, answer)
        drivers = [self.driver(), self.driver(DRIVER_OWN_LOOP="1")]
        for d in drivers:
            self.assertEqual(d.ask("service", "slow", 0), OK + " " + OK)
            d.until(OK, "swait", 50)
        self.resolve("db.test", "")
        self.node.stop()  # the clients must reconnect to the address that they know
        self.node.start()
        for d in drivers:
            self.assertEqual(d.ask("lease", 3000), OK)
        for d in drivers:
            left = []

            def renewed():
                left.append(int(d.ask("left").split()[1]))
                return left[-1] > min(left)
            wait_until(renewed, 15, "a renewal")
        self.resolve("slow.test", "127.0.0.9")
        for d in drivers:
            self.assertEqual(d.ask("swait", 15000), OK)
            self.assertIn("127.0.0.9", d.ask("pick"))
            d.ask("done", 0, 100)
