"""A leader whose disk hangs must not serve its old data as current while the others go on."""
import contextlib
import ctypes
import os
import pathlib
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import confman_only, wait_until
from lib.protocols import Exchange

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT, WAIT_ALL = 17, 0x4206, 0x4207, 0x40000000
SECONDS = 60


def ask(member, method, path, body=None):
    return Exchange(member.port, method, path, body, {}, SECONDS).read()


def ptrace(request, thread):
    return ctypes.CDLL(None).ptrace(request, thread, None, None) == 0


@contextlib.contextmanager
def hung_disk(member):
    """Stops the thread that writes the member's log."""
    tasks = pathlib.Path("/proc/%d/task" % member.process.pid).iterdir()
    thread, = (int(t.name) for t in tasks if (t / "comm").read_text() == "confman-disk\n")
    if not ptrace(PTRACE_SEIZE, thread):
        raise unittest.SkipTest("this machine does not allow ptrace")
    assert ptrace(PTRACE_INTERRUPT, thread)
    os.waitpid(thread, WAIT_ALL)
    try:
        yield
    finally:
        assert ptrace(PTRACE_DETACH, thread)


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
