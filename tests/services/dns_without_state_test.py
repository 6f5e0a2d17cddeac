"""DNS at a member that has not received any state yet."""
import unittest

import dns.rcode
import pytest

from lib.cluster import Cluster
from lib.dns_client import ask, connects, free_both
from lib.node import wait_until

pytestmark = pytest.mark.cluster


class WithoutStateTest(unittest.TestCase):
    def test_it_does_not_deny_a_service(self):
        cluster, port = Cluster(3), free_both()
        for member in cluster.members.values():
            self.addCleanup(member.close)
        alone = cluster.members[1]
        alone.args = ["--listen-dns", "127.0.0.1:%d" % port]
        alone.start()
        wait_until(lambda: connects(port) and alone.status(), 60, "the member runs")
        self.assertEqual(ask(port, "web.service.consul").rcode(), dns.rcode.SERVFAIL)
