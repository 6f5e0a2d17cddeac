"""Members that move to another peer address, and the response to a cancelled removal."""
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.node import confman_only, free_port, wait_until
from lib.web import curl

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def update(cluster, member, port, via=None):
    done = subprocess.run(["etcdctl", "--endpoints", via.endpoint if via else cluster.endpoints,
                           "--command-timeout=30s", "member", "update", "%x" % member.id,
                           "--peer-urls", "http://127.0.0.1:%d" % port],
                          capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr


@confman_only
class MemberChangeTest(unittest.TestCase):
    def test_a_wrong_address_in_a_cluster_of_two_can_be_corrected(self):
        cluster = self.enterContext(Cluster(2))
        for member in cluster.members.values():
            update(cluster, member, free_port())
            other, = (m for m in cluster.running() if m is not member)
            wait_until(lambda: b"not reached at its peer" in curl(other.url + "/v1/doctor").body,
                       60, "doctor reports the address")
            update(cluster, member, member.peer_port)
        cluster.settle()

    def test_a_majority_cannot_get_wrong_addresses(self):
        cluster = self.enterContext(Cluster(3))
        first, second = cluster.followers()
        update(cluster, first, free_port(), via=second)
        with self.assertRaisesRegex(AssertionError, "unhealthy cluster"):
            update(cluster, second, free_port(), via=second)

    def test_a_member_follows_a_leader_whose_move_it_missed(self):
        cluster = self.enterContext(Cluster(5))
        away, moved = cluster.followers()[:2]
        away.kill()
        moved.kill()
        moved.peer_port = moved.known_port = free_port()
        update(cluster, moved, moved.peer_port)
        moved.args = [*moved.args, "--leader-priority", "1"]
        moved.start()
        wait_until(lambda: cluster.leader() is moved, 60, "the moved member leads")
        away.start().wait_ready()

    def assert_exit_after_missed_removal(self, cluster, removed):
        """Removes the stopped members, and starts them after the others have restarted."""
        for member in removed:
            cluster.etcdctl("member", "remove", "%x" % member.id)
        for member in cluster.running():
            member.stop()
            member.start().wait_ready()
        for member in removed:
            member.start()
        for member in removed:
            self.assertEqual(member.process.wait(60), 1)
            self.assertIn("this member was removed", member.log())
            member.kill()

    def test_members_that_missed_their_removal_exit_after_the_others_have_restarted(self):
        cluster = self.enterContext(Cluster(3))
        removed = [cluster.followers()[0], cluster.join_member(4, "--learner")]
        wait_until(removed[1].status, 60, "the learner responds")
        wait_until(lambda: b'"name":"%s"' % removed[1].name.encode()
                   in curl(removed[1].url + "/v1/cluster").body, 60, "the learner has caught up")
        for member in removed:
            member.id = member.status(30).header.member_id
            member.stop()
        self.assert_exit_after_missed_removal(cluster, removed)

    def test_a_former_leader_with_a_longer_log_exits_after_a_missed_removal(self):
        cluster = self.enterContext(Cluster(3, proxied=True))
        old = cluster.leader()
        api = self.enterContext(closing(old.api()))
        api.Put(pb.PutRequest(key=b"a"), timeout=60)
        cluster.separate([old.number], list(cluster.members))
        for put in [api.Put.future(pb.PutRequest(key=b"a"), timeout=60) for _ in range(100)]:
            self.assertTrue(put.exception())
        old.kill()
        cluster.proxy.tell("heal")
        cluster.leader()
        self.assert_exit_after_missed_removal(cluster, [old])

    def test_a_cancelled_removal_is_not_reported_as_done(self):
        cluster = self.enterContext(Cluster(3, args=["--election-timeout-ms", "2000"]))
        leader = cluster.leader()
        paused, removed = (m for m in cluster.running() if m is not leader)
        paused.pause()
        with ThreadPoolExecutor() as pool:
            removal = pool.submit(cluster.etcdctl, "member", "remove", "%x" % removed.id)
            wait_until(lambda: removal.done() or curl(leader.url + "/v1/cluster/change", "-X",
                                                      "DELETE").status == 200, 60, "it has ended")
            self.assertRaises(AssertionError, removal.result)
