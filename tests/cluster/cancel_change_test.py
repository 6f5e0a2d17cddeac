"""With authentication enabled, a change of members that has no quorum can still be cancelled."""
import subprocess
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import confman_bin, confman_only, wait_until
from lib.web import curl

pytestmark = pytest.mark.cluster

ROOT = "root:secret"


@confman_only
class CancelChangeTest(unittest.TestCase):
    def setUp(self):
        # The leader takes a member for alive until an election timeout has passed.
        self.cluster = Cluster(3, args=["--election-timeout-ms", "2000"])
        self.addCleanup(self.cluster.close)
        self.cluster.start()
        self.cluster.etcdctl("user", "add", ROOT)
        self.cluster.etcdctl("user", "grant-role", "root", "root")
        self.cluster.etcdctl("auth", "enable")

    def cli(self, member, *words):
        return subprocess.run([confman_bin(), *words, "--endpoint", member.endpoint],
                              capture_output=True, text=True, timeout=60, check=False)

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
        done = self.cli(leader, "member", "remove", "%x" % removed.id, "--token", token,
                        "--timeout", "1")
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
        self.assertIn("member cancel", self.cli(leader, "doctor", "--token", token).stdout)
        done = self.cli(removed, "member", "cancel", "--user", ROOT)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("%x" % removed.id, self.cli(leader, "member", "list", "--user", ROOT).stdout)
        self.assertEqual(self.cli(leader, "put", "k", "v", "--user", ROOT).returncode, 0)

        # Other commands for an outage also accept a password without a quorum.
        removed.kill()
        wait_until(lambda: b"\nleader: 0\n" in curl(leader.url + "/health/ready").body, 30,
                   "the leader has stepped down")
        self.assertIn("reaches 1 of 3", self.cli(leader, "doctor", "--user", ROOT).stdout)
        for words in ("seal", "status"), ("snapshot", "save", leader.folder + "/backup"):
            self.assertEqual(self.cli(leader, *words, "--user", "root:wrong").returncode, 1)
            done = self.cli(leader, *words, "--user", ROOT)
            self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("may lack acknowledged writes", done.stderr)
