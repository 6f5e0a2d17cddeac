"""Health checks whose target is a host name. No name here reaches a name server: the C library
reads 127.0.0.01 as an address, and refuses a label of 64 letters."""
import json
import socket
import unittest

from lib.consul import consul_node
from lib.node import confman_only, wait_until
from lib.web import curl


@confman_only
class CheckNamesTest(unittest.TestCase):
    def setUp(self):
        self.node = consul_node(args=["--probe-allow", "127.0.0.1/32"])
        self.addCleanup(self.node.close)
        self.node.start()
        self.target = socket.create_server(("127.0.0.1", 0), backlog=1024)
        self.addCleanup(self.target.close)

    def register(self, name, hosts):
        checks = [dict(TCP="%s:%d" % (host, self.target.getsockname()[1]), Interval="5s",
                       Status="warning") for host in hosts]
        answer = curl(self.node.consul + "agent/service/register", "-X", "PUT",
                      body=json.dumps(dict(Name=name, Port=80, Checks=checks)).encode())
        self.assertEqual(answer.status, 200, answer.body)

    def checks(self, status):
        return [c for c in curl(self.node.consul + "health/state/" + status).json if c["ServiceID"]]

    def test_many_names_pass_and_none_fails_during_its_lookup(self):
        names = ["127.0.%s.%s1" % ("0" * a, "0" * b) for a in range(1, 9) for b in range(1, 9)]
        for i in range(16):
            self.register("web%d" % i, names[i::16])
        wait_until(lambda: len(self.checks("passing")) == len(names), 60, "all checks pass")
        self.assertIn(b"\nconfman_service_probes_failed_total 0\n",
                      curl(self.node.url + "/metrics").body)

    def test_name_without_an_allowed_address_is_critical(self):
        self.register("web", ["x" * 64, "127.0.0.02"])
        wait_until(lambda: len(self.checks("critical")) == 2, 60, "both checks fail")
        self.assertEqual(sorted(c["Output"].split(": ")[-1] for c in self.checks("critical")),
                         ["cannot look up the host name", "this address is not in probe-allow"])
