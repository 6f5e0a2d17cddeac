"""Storage quotas and the service registrations that are accepted without a quorum."""
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import confman_only, wait_until
from lib.protocols import Exchange

pytestmark = pytest.mark.cluster

SECONDS = 30
SERVICES = "confman/service/default/"


def ask(member, method, path, body=None):
    return Exchange(member.port, method, path, body, {}, SECONDS).read()


def register(member, service, port, **more):
    return ask(member, "POST", "/v1/register", dict(service=service, port=port, ttl_s=600, **more))


def count(member, service):
    return ask(member, "GET", "/v1/services/" + service).body.count(b'"port"')


@pytest.mark.check
@confman_only
class ProvisionalQuota(unittest.TestCase):
    def ok(self, answer):
        self.assertLess(answer.status, 300, answer.body)
        return answer

    def set_quota(self, member, prefix, **limits):
        self.ok(ask(member, "PUT", "/v1/quotas/prefix/" + prefix, limits))

    def test_unmerged_registrations_count(self):
        cluster = self.enterContext(Cluster(2))
        alone, (other,) = cluster.leader(), cluster.followers()
        committed = self.ok(register(alone, "m", 1)).json["instance_id"]
        self.set_quota(alone, SERVICES + "m/", max_keys=10)
        self.set_quota(alone, SERVICES + "small/", max_bytes=2000)
        self.set_quota(alone, "confman/maintenance/", max_bytes=1)
        other.kill()
        wait_until(lambda: not alone.metrics()["etcd_server_has_leader"], SECONDS, "no leader")
        for port in range(2, 20):
            self.ok(register(alone, "a", port))
            self.ok(register(alone, "z", port))
            self.assertEqual(register(alone, "m", port).status == 507, port > 10, port)
        unmerged = self.ok(register(alone, "m", 2, tags=["adds-no-key"])).json["instance_id"]
        tags = [str(i) * 200 for i in range(10)]
        self.ok(register(alone, "small", 1))
        self.assertEqual(register(alone, "small", 1, tags=tags).status, 507)
        self.ok(register(alone, "small", 1, tags=tags[:5]))
        self.assertEqual(register(alone, "small", 2, tags=tags[:5]).status, 507)
        self.ok(register(alone, "small", 1))
        self.ok(register(alone, "small", 2, tags=tags[:5]))
        self.ok(ask(alone, "PUT", "/v1/maintenance", dict(instance_id=committed, on=True)))
        self.ok(ask(alone, "POST", "/v1/deregister", dict(instance_id=unmerged)))
        other.start().wait_ready()
        wait_until(lambda: count(other, "m") == 8, SECONDS, "the writes are merged")

    def test_refused_merges_stay_out_of_the_log_at_an_old_cluster_version(self):
        cluster = self.enterContext(Cluster(3, proxied=True, args=("--hold-level", "9")))
        wait_until(cluster.level_is_raised, SECONDS, "the cluster version is 9")
        leader, (alone, other) = cluster.leader(), cluster.followers()
        cluster.separate([alone.number], [leader.number, other.number])
        self.set_quota(leader, SERVICES + "m/", max_bytes=1)
        for port in range(1, 51):
            self.ok(register(alone, "m", port))
        self.ok(register(alone, "z", 1))
        before = leader.status(SECONDS).raftIndex
        cluster.proxy.tell("heal")
        wait_until(lambda: count(leader, "z"), SECONDS, "the last registration is merged")
        self.assertLess(leader.status(SECONDS).raftIndex - before, 50)
        self.ok(ask(leader, "DELETE", "/v1/quotas/prefix/" + SERVICES + "m/"))
        wait_until(lambda: count(leader, "m") == 50, SECONDS, "the others are merged")
