"""Runs the scenario programs of tests/cluster and tests/server as tests. Each has a command line
of its own, so that a failure can be repeated by hand with its seed: tests/py PROGRAM ARGUMENTS."""
import os
import signal
import subprocess
import sys

import pytest

from lib.node import ROOT

SOAK_SECONDS = int(os.environ.get("CONFMAN_SOAK_SECONDS", "600"))

QUICK = [
    "cluster/chaos.py --plan kill_leader,part_leader,kill_one --fault-seconds 3",
    "cluster/rolling.py --rounds 1",
    "cluster/wiped.py --early",
    "cluster/grow.py",
    "cluster/leaderless.py",
    "cluster/auth.py",
    "server/kill.py --rounds 3",
]
CHECK = [
    "cluster/front.py",
    "cluster/push.py --clients 300 --rate 40 --seconds 3 --kills 1",
    "cluster/services.py --kills 2",
    "server/differ.py --ops 3000 --seed 1",
    "server/auth_differ.py --ops 1000 --seed 1",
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
    f"cluster/region_shop.py --seconds {SOAK_SECONDS}",
    "cluster/region_wan.py",
    "cluster/json_door.py",
    "cluster/library.py --rounds 5",
    f"cluster/push.py --seconds {SOAK_SECONDS} --kills 20",
    "cluster/push.py --storm",
    "cluster/corrupt.py",
    "cluster/upgrade.py",
    "cluster/vault_upgrade.py",
    "cluster/services.py --kills 9",
    "cluster/health.py",
    "cluster/failover.py --rounds 20",
    "cluster/failover.py --nodes 5 --rounds 20",
    "cluster/catchup.py",
    "server/kill.py --rounds 50",
    "server/differ.py --ops 100000",
    "server/auth_differ.py --ops 100000",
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
