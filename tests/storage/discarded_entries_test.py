"""A former leader restarts with uncommitted entries, which the new leader discards."""
import unittest

import pytest

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.node import confman_only, wait_until

pytestmark = pytest.mark.cluster

LAST_INDEX = "confman_raft_last_index"
WRITES = 40


@confman_only
class DiscardedEntriesTest(unittest.TestCase):
    def test_the_member_becomes_ready_without_further_writes(self):
        with Cluster(3, args=["--election-timeout-ms", "1000"]) as cluster:
            old, others = cluster.leader(), cluster.followers()
            api = old.api()
            self.addCleanup(api.close)
            api.Put(pb.PutRequest(key=b"committed"), timeout=30)
            committed = old.metrics()[LAST_INDEX]
            for member in others:
                member.kill()
            calls = [api.Put.future(pb.PutRequest(key=b"k%d" % i)) for i in range(WRITES // 2)]
            # A member also waits for the last change of users and roles in its log.
            add_role = api.channel.unary_unary("/etcdserverpb.Auth/RoleAdd")
            calls += [add_role.future(pb.AuthRoleAddRequest(name="r%d" % i).SerializeToString())
                      for i in range(WRITES // 2)]
            wait_until(lambda: all(call.done() for call in calls) or
                       old.metrics()[LAST_INDEX] >= committed + WRITES, 30, "the writes are logged")
            api.close()
            old.stop()
            for member in others:
                member.start()
            for member in others:
                member.wait_ready()
            old.start().wait_ready()
            restarted = old.api()
            self.addCleanup(restarted.close)
            found = restarted.Range(pb.RangeRequest(key=b"a", range_end=b"z"), timeout=30)
            self.assertEqual([kv.key for kv in found.kvs], [b"committed"])
