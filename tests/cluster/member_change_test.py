"""Members that move to another peer address, and changes of members that are cancelled."""
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.node import confman_only, free_port, wait_until
from lib.web import curl

pytestmark = pytest.mark.cluster

ROOT = "root:secret"


def update(cluster, member, port, via=None):
    done = subprocess.run(["etcdctl", "--endpoints", via.endpoint if via else cluster.endpoints,
                           "--command-timeout=30s", "member", "update", "%x" % member.id,
                           "--peer-urls", "http://127.0.0.1:%d" % port],
                          capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.check
@confman_only
class MemberChangeTest(unittest.TestCase):
    """Members that move to another peer address, and the response to a cancelled removal."""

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


@confman_only
class CancelChangeTest(unittest.TestCase):
    """With authentication enabled, a change of members that has no quorum can still be
    cancelled."""

    def setUp(self):
        # The leader takes a member for alive until an election timeout has passed.
        self.cluster = Cluster(3, args=["--election-timeout-ms", "2000"])
        self.addCleanup(self.cluster.close)
        self.cluster.start()
        self.cluster.etcdctl("user", "add", ROOT)
        self.cluster.etcdctl("user", "grant-role", "root", "root")
        self.cluster.etcdctl("auth", "enable")

    def leader(self):
        """From the metrics, which need no login."""
        def find():
            return next((m for m in self.cluster.running()
                         if b"\netcd_server_is_leader 1\n" in curl(m.url + "/metrics").body), None)
        return wait_until(find, 30, "there is a leader")

    def get_stuck(self, token):
        """Removes one follower while the other is paused. Returns the leader and the removed
        member, or None if the leader noticed in time and refused."""
        leader = self.leader()
        paused, removed = (m for m in self.cluster.running() if m is not leader)
        paused.pause()
        done = leader.cli.run("member", "remove", "%x" % removed.id, "--token", token, "--timeout",
                              "1")
        self.assertNotEqual(done.returncode, 0)
        if "unhealthy cluster" not in done.stderr:
            return leader, removed
        paused.resume()
        return None

    def test_cancel(self):
        token = curl(self.leader().url + "/v3/auth/authenticate",
                     body=b'{"name": "root", "password": "secret"}').json["token"]
        leader, removed = wait_until(lambda: self.get_stuck(token), 60, "a change is stuck")
        self.assertEqual(curl(leader.url + "/v1/cluster/change", "-X", "DELETE").status, 401)
        self.assertEqual(curl(leader.url + "/v1/cluster/change", "-X", "DELETE",
                              "-u", "root:wrong").status, 401)
        self.assertIn("member cancel", leader.cli.run("doctor", "--token", token).stdout)
        done = removed.cli.run("member", "cancel", "--user", ROOT)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("%x" % removed.id, leader.cli.run("member", "list", "--user", ROOT).stdout)
        self.assertEqual(leader.cli.run("put", "k", "v", "--user", ROOT).returncode, 0)

        # Other commands for an outage also accept a password without a quorum.
        removed.kill()
        wait_until(lambda: b"\nleader: 0\n" in curl(leader.url + "/health/ready").body, 30,
                   "the leader has stepped down")
        self.assertIn("reaches 1 of 3", leader.cli.run("doctor", "--user", ROOT).stdout)
        for words in ("seal", "status"), ("snapshot", "save", leader.folder + "/backup",
                                          "--consistency", "serializable"):
            self.assertEqual(leader.cli.run(*words, "--user", "root:wrong").returncode, 1)
            done = leader.cli.run(*words, "--user", ROOT)
            self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("may lack acknowledged writes", done.stderr)
