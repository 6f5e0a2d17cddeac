"""Runs the scenario programs of all subjects as tests. Each has a command line of its own, so
that a failure can be repeated by hand with its seed: tests/py PROGRAM ARGUMENTS."""
import os
import signal
import subprocess
import sys

import pytest

from lib.node import ROOT

pytestmark = pytest.mark.cluster

SOAK_SECONDS = int(os.environ.get("CONFMAN_SOAK_SECONDS", "600"))

QUICK = [
    "cluster/chaos.py --plan kill_leader,part_leader,kill_one --fault-seconds 3",
    "cluster/rolling.py --rounds 1",
    "cluster/wiped.py --early",
    "cluster/grow.py",
    "cluster/leaderless.py",
    "access/auth.py",
    "storage/kill.py --rounds 3",
]
CHECK = [
    "cluster/front.py",
    "delivery/push.py --clients 300 --rate 40 --seconds 3 --kills 1",
    "services/services.py --kills 2",
    "etcd/differ.py --ops 3000 --seed 1",
    "access/auth_differ.py --ops 1000 --seed 1",
]
SOAK = [
    f"cluster/chaos.py --nodes 3 --seconds {SOAK_SECONDS}",
    f"cluster/chaos.py --nodes 5 --seconds {SOAK_SECONDS}",
    "cluster/rolling.py --rounds 5",
    "cluster/rolling.py --nodes 5 --rounds 3",
    "cluster/wiped.py",
    "cluster/grow.py --rounds 20",
    "cluster/datacenters.py",
    "cluster/datacenters.py --near",
    f"regions/region_shop.py --seconds {SOAK_SECONDS}",
    "regions/region_wan.py",
    "etcd/json_door.py",
    "delivery/library.py --rounds 5",
    f"delivery/push.py --seconds {SOAK_SECONDS} --kills 20",
    "delivery/push.py --storm",
    "storage/corrupt.py",
    "cluster/upgrade.py",
    "services/services.py --kills 9",
    "services/health.py",
    "cluster/failover.py --rounds 20",
    "cluster/failover.py --nodes 5 --rounds 20",
    "cluster/catchup.py",
    "storage/kill.py --rounds 50",
    "etcd/differ.py --ops 100000",
    "access/auth_differ.py --ops 100000",
]
SOAK_MARKS = [pytest.mark.soak, pytest.mark.timeout(SOAK_SECONDS + 3600)]


@pytest.mark.parametrize("command", [
    *QUICK,
    *(pytest.param(command, marks=pytest.mark.check) for command in CHECK),
    *(pytest.param(command, marks=SOAK_MARKS) for command in SOAK),
])
def test_scenario(command, monkeypatch):
    # These programs test recovery and fill segments, so their servers get real log files.
    monkeypatch.delenv("CONFMAN_SPARSE_LOG", raising=False)
    process = subprocess.Popen([sys.executable, *command.split()], start_new_session=True,
                               cwd=os.path.join(ROOT, "tests"))
    try:
        assert process.wait() == 0, "repeat it with: tests/py tests/" + command
    finally:
        if process.poll() is None:      # after a time-out; this ends its servers too
            os.killpg(process.pid, signal.SIGKILL)
