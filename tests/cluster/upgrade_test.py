"""`confman cluster restart` and `finalize`. tests/compat runs them on the last release."""
import json
import os
import re
from collections.abc import Callable
from typing import Any

import pytest

from lib.cluster import Cluster, Member
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.restart import COMMAND, drive
from lib.upgrade import started_old

pytestmark = pytest.mark.cluster
KEY = "confman/transit-count/cluster-version"
HOLD = ["--hold-level", "33"]
PATIENT = ["--timeout", "60s"]


def restart_all(cluster: Cluster, *options: str, on_line: Callable[[str], Any] = lambda line: None,
                fail_at: int = -1, lose: bool = False) -> tuple[int, str, list[Member]]:
    """Only the first member's address is given."""
    restarted: list[Member] = []

    def restart(name: str) -> int:
        member = next(m for m in cluster.members.values() if m.name == name)
        if len(restarted) == fail_at:
            return 7
        member.stop()
        if lose:
            return 127
        member.start()
        restarted.append(member)
        return 0
    return *drive([confman_bin(), "cluster", "restart", "--endpoint", cluster.members[1].endpoint,
                   *PATIENT, *options, "--", *COMMAND], restart, on_line), restarted


def holds(member: Node, *login: str) -> bool:
    return int(member.cli.run("get", KEY, "--count-only", *login, *PATIENT).stdout) > 0


@confman_only
@pytest.mark.check
def test_members_restart_one_at_a_time_and_a_failure_can_be_resumed() -> None:
    with Cluster(3, args=["--bcrypt-cost", "4"]) as cluster:
        one = cluster.members[1]
        for line in ("user add root:pw", "user add ann:pw", "user grant-role root root",
                     "auth enable"):
            one.cli.must(*line.split(), *PATIENT)
        root = ("--user", "root:pw")
        for option in "--dry-run", "--no-way-back":
            status, printed, restarted = restart_all(cluster, "--user", "ann:pw", option)
            assert (status, restarted) == (1, []) and "needs the role root" in printed
        status, printed, restarted = restart_all(cluster, *root, "--dry-run")
        assert (status, restarted, printed.count(": sh -c")) == (0, [], 3)
        assert printed.index("hands the leadership") < printed.rindex(": sh -c")

        status, printed, first = restart_all(cluster, *root, fail_at=1)
        assert status == 1 and "status 7" in printed and f"--skip {first[0].name}." in printed
        assert not holds(one, *root)

        def compete(line: str) -> None:
            if " hands the leadership to " in line:
                leader = next(m for m in cluster.members.values() if m.name == line.split()[0])
                leader.pause()
                try:
                    wait_until(lambda: any(m.metrics()["etcd_server_is_leader"]
                                           for m in cluster.running()), 60, "another one leads")
                finally:
                    leader.resume()
        status, printed, rest = restart_all(cluster, *root, "--skip", first[0].name,
                                            on_line=compete)
        assert status == 0, printed
        assert sorted(m.number for m in first + rest) == [1, 2, 3]
        assert not holds(one, *root)

        status, printed, _ = restart_all(cluster, *root, lose=True)
        assert status == 1 and "may not run" in printed and "the way back is closed" in printed
        assert "cannot rise" not in printed and not holds(cluster.running()[0], *root)
        status, printed, restarted = restart_all(cluster, *root)
        assert status and not restarted and "not connected to all members" not in printed


@confman_only
def test_what_is_refused_before_any_restart() -> None:
    def refusal(status: int, *words: str) -> str:
        return node.cli.expect(status, "cluster", "restart", *PATIENT, *words).stderr
    with Node(args=["--name", "a;b$(c)"]) as node:
        assert "--allow-downtime" in refusal(1, "--", "true")
        assert "{name} of member" in refusal(2, "--allow-downtime", "--", "ssh", "{name}")
        assert '"nobody"' in refusal(2, "--skip", "nobody", "--", "true")
        printed = node.cli.must("cluster", "restart", "--allow-downtime", "--dry-run", "--",
                                "x", "{host}/{client}", "{other}")
        assert f"x 127.0.0.1/{node.endpoint} {{other}}\n" in printed
        said = refusal(1, "--allow-downtime", "--", "./missing")
        assert "still runs" in said and "Nothing was restarted" in said and "Repair" not in said
        unproven = ("--allow-downtime", "--wait", "0", "--", "true")
        assert "same process" in refusal(1, "--no-way-back", *unproven) and not holds(node)
        assert "cannot rise above 34" in refusal(1, *unproven) and holds(node)
        assert "rolling restart" in node.cli.run("doctor").stdout
        assert "34 already" in node.cli.must("cluster", "finalize", *PATIENT) and not holds(node)


@confman_only
@pytest.mark.check
def test_it_waits_until_the_member_is_unsealed() -> None:
    with Cluster(1) as cluster:
        member = cluster.members[1]
        shares = re.findall(r"share \d +(\w+)", member.cli.must(
            "seal", "init", "--shares", "2", "--threshold", "2", *PATIENT))

        def unseal(line: str) -> None:
            for share in shares * line.startswith("waiting until n1 is unsealed"):
                member.cli.must("seal", "unseal", "--share-file", "-", *PATIENT, stdin=share)
        status, printed, _ = restart_all(cluster, "--allow-downtime", on_line=unseal)
        assert (status, member.metrics()["confman_sealed"], holds(member)) == (0, 0, False), printed
        member.cli.must("seal", "seal", "--yes")
        status, printed, restarted = restart_all(cluster, "--allow-downtime")
        assert (status, restarted) == (1, []) and "is sealed" in printed


@confman_only
def test_a_stored_hold_outlasts_restarts_until_it_is_finalized() -> None:
    with Cluster(3, args=HOLD) as cluster:
        one, _, three = members = list(cluster.members.values())
        one.cli.must("put", KEY, "hold 33", *PATIENT)
        for member in members:
            member.stop()
            member.args = []
        cluster.start()
        one.cli.must("put", "after", "the restart", *PATIENT)
        assert one.rest.get("cluster")["level"] == 33
        assert one.metrics()["confman_level_held"] == 1
        status = json.loads(one.cli.must("status", "--json", *PATIENT))
        assert status["held_version"] == 33
        for verb in "status", "doctor":
            assert "confman cluster finalize" in one.cli.run(verb, *PATIENT).stdout
        assert re.search(r"n1 .* version=33 .* release=0\.\d", one.cli.must("status", *PATIENT))

        three.kill()
        wait_until(lambda: "member n3 cannot be reached" in one.cli.run(
            "cluster", "finalize", "--dry-run").stderr, 60, "the obstacle is named")
        assert one.cli.run("cluster", "finalize", *PATIENT).returncode
        three.start().wait_ready()
        wait_until(lambda: not one.cli.run("cluster", "finalize", "--dry-run").returncode, 60,
                   "nothing is in the way")
        assert one.rest.get("cluster")["level"] == 33
        assert "is now 34" in one.cli.must("cluster", "finalize", *PATIENT)
        assert one.rest.get("cluster")["level"] == 34
        assert one.metrics()["confman_level_held"] == 0


@confman_only
@pytest.mark.check
def test_a_rolling_upgrade_needs_version_33() -> None:
    with started_old(Node()) as node:
        restart = ("cluster", "restart", "--allow-downtime", *PATIENT)
        said = node.cli.expect(1, *restart, "--", "touch", node.folder + "/restarted").stderr
        assert "version is 32" in said and "confman cluster finalize" in said
        assert not os.path.exists(node.folder + "/restarted") and not holds(node)
        node.cli.must("cluster", "finalize", *PATIENT)
        node.cli.must(*restart, "--dry-run", "--", "true")


@confman_only
def test_finalize_needs_no_restart_to_end_hold_level() -> None:
    with Node(args=HOLD) as node:
        assert node.rest.post("cluster/finalize", None) == {"level": 34, "raised": True}
        wait_until(lambda: node.rest.get("cluster")["migrated"], 60, "the migration has ended")
