"""DNS lookups that match few instances of a large service."""
import socket

import dns.message
import dns.rcode

from lib.discovery import SECONDS, DiscoveryTest
from lib.dns_client import HOST, addresses, ask


class LargeServiceTest(DiscoveryTest):
    def test_each_query_of_a_burst_gets_the_right_answer(self):
        self.put_raw({f"confman/service/default/web/127.0.0.{i % 9 + 1}/i{i}":
                      dict(name="web", port=i, tags=[f"t{i // 2}"]) for i in range(13000)})
        self.must("POST", "/v1/register",
                  dict(service="web", host="10.0.0.1", port=1, tags=["rare", "v1.2"]))
        cases = 30 * [("rare", dns.rcode.NOERROR, ["10.0.0.1"]), ("2", dns.rcode.NOERROR, []),
                      ("none", dns.rcode.NXDOMAIN, [])]
        with socket.socket(type=socket.SOCK_DGRAM) as link:
            link.settimeout(SECONDS)
            link.connect((HOST, self.dns_port))
            for query in [dns.message.make_query(case[0] + ".web.service.consul", "A", id=i)
                          .to_wire() for i, case in enumerate(cases)]:
                link.send(query)
            answers = [dns.message.from_wire(link.recv(4096)) for _ in cases]
        self.assertEqual({a.id: (a.rcode(), addresses(a)) for a in answers},
                         {i: case[1:] for i, case in enumerate(cases)})

        self.must("POST", "/v1/register", dict(service="web", host="fd00::1", port=1))
        for _ in range(30):
            self.assertEqual(addresses(ask(self.dns_port, "web.service.consul", "AAAA")),
                             ["fd00::1"])
