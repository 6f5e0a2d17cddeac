"""A keep-alive for a lease that does not exist is answered with the TTL 0 by every member."""
import unittest

from lib.cluster import Cluster
from lib.discovery import SECONDS
from lib.etcd_api import pb
from lib.fleet import ask
from lib.node import confman_only


@confman_only
class UnknownLeaseTest(unittest.TestCase):
    def test_the_id_zero_is_an_unknown_lease(self):
        cluster = self.enterContext(Cluster(3))
        for member in cluster.leader(), cluster.followers()[0]:
            api = member.api()
            self.addCleanup(api.close)
            lease = api.LeaseGrant(pb.LeaseGrantRequest(TTL=3600), timeout=SECONDS).ID
            requests = (pb.LeaseKeepAliveRequest(ID=i) for i in (0, lease, 5, 0))
            answers = api.LeaseKeepAlive(requests, timeout=SECONDS)
            self.assertCountEqual([(answer.ID, answer.TTL) for answer in answers],
                                  [(0, 0), (lease, 3600), (5, 0), (0, 0)])
            status, answer, _ = ask(member.endpoint, "POST", "/v3/lease/keepalive", dict(ID=0))
            self.assertEqual((status, list(answer["result"])), (200, ["header"]))
