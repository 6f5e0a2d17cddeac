"""A leader whose disk hangs must not serve its old data as current while the others go on."""
import unittest

import pytest

from lib.cluster import Cluster
from lib.hung_disk import hung_disk
from lib.node import confman_only, wait_until
from lib.protocols import Exchange

SECONDS = 60


def ask(member, method, path, body=None):
    return Exchange(member.port, method, path, body, {}, SECONDS).read()


@pytest.mark.check
@confman_only
class HungDisk(unittest.TestCase):
    def test_the_leader_stops_serving_and_hands_over(self):
        cluster = self.enterContext(Cluster(3))
        leader, follower = cluster.leader(), cluster.followers()[0]
        self.assertEqual(ask(leader, "PUT", "/v1/config/a", dict(value=1)).status, 201)
        with hung_disk(leader):
            self.assertEqual(ask(follower, "PUT", "/v1/config/a", dict(value=2)).status, 200)
            wait_until(lambda: not leader.ready(), SECONDS, "the member is not ready")
            wait_until(lambda: ask(leader, "GET", "/v1/config/a").status == 503, SECONDS,
                       "the member refuses reads")
            wait_until(lambda: not leader.metrics()["etcd_server_is_leader"], SECONDS,
                       "another member leads")
        wait_until(leader.ready, SECONDS, "the member is ready again")
        wait_until(lambda: ask(leader, "GET", "/v1/config/a").json.get("value") == 2, SECONDS,
                   "it serves the new value")
