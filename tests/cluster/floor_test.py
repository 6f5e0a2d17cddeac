"""No member serves below cluster version 33, and data from below it opens."""
import socket
import subprocess
from contextlib import ExitStack, closing

import pytest

from lib.cluster import Cluster, Member
from lib.node import Node, target, wait_until
from lib.release import RELEASES, TABLE
from lib.upgrade import at_version_32

pytestmark = pytest.mark.skipif(target() != "confman", reason="only for confman")
NEWEST = TABLE[-1].level
SECONDS = 60


def state(member: Node) -> tuple[int, bool]:
    cluster = member.rest.get("cluster")
    return cluster["level"], cluster["migrated"]


def why_not_ready(member: Node) -> str:
    try:
        return str(member.rest.ask("GET", "/health/ready").text)
    except OSError:
        return "it does not listen yet"


def start(*members: Member) -> None:
    for member in members:
        member.start()
    for member in members:
        member.wait_ready()


def test_a_new_cluster_starts_at_its_founders_version() -> None:
    with closing(Cluster(3)) as cluster:
        first, second, late = cluster.members.values()
        start(first, second)
        assert state(first) == state(second) == (NEWEST, True)
        first.cli.must("project", "create", "shop")
        start(late)
        assert state(late) == (NEWEST, True)


def test_a_new_server_answers_as_soon_as_its_port_is_open() -> None:
    with closing(Node()) as node:
        node.process = subprocess.Popen(node.command(), stderr=subprocess.DEVNULL)
        while node.process.poll() is None:  # No pause, or the server would be ready first.
            with socket.socket() as client:
                if client.connect_ex(("127.0.0.1", node.port)) == 0:
                    client.sendall(b"GET /v1/flags HTTP/1.0\r\nHost: localhost\r\n\r\n")
                    assert b" 200 " in client.makefile("rb").readline()
                    return
        pytest.fail("the server has ended")


def test_a_version_below_33_cannot_be_held() -> None:
    with closing(Node(args=["--hold-level", "32"])) as node:
        node.port = 0
        done = subprocess.run(node.command(), capture_output=True, text=True, timeout=SECONDS,
                              check=False)
    assert done.returncode and "cannot hold a cluster version below 33" in done.stderr


@pytest.mark.check
def test_a_member_that_is_upgraded_too_early_serves_once_0_5_is_finalized() -> None:
    with ExitStack() as stack:
        with at_version_32():
            cluster = stack.enter_context(Cluster(3))
        new = cluster.followers()[0]
        old = [member for member in cluster.members.values() if member is not new]
        old[0].rest.put("config/k?environment=implicit", {"value": 1})
        new.stop()
        new.start()
        # If it wins an election instead, it raises the version itself.
        wait_until(lambda: new.ready() or "confman cluster finalize" in why_not_ready(new), SECONDS,
                   "it names the remedy")
        wait_until(lambda: old[0].cli.run("cluster", "finalize").returncode == 0, SECONDS,
                   "release 0.5 is finalized")
        new.wait_ready()
        wait_until(lambda: all(state(member) == (33, True) for member in old), SECONDS,
                   "release 0.5 has migrated")
        assert state(new) == (33, False)
        new.rest.put("config/k?environment=implicit", {"value": 2})
        assert old[1].rest.get("config/k?environment=implicit")["value"] == 2
        for member in old:
            member.stop()
            start(member)
        wait_until(lambda: state(new) == (NEWEST, True), SECONDS, "the cluster has migrated")


@pytest.mark.soak
@pytest.mark.old_release
@pytest.mark.parametrize("name, options, founders", [
    ("0.1", [], 3), ("0.2", [], 3), ("0.2", ["--hold-level", "7"], 3), ("0.2", [], 2)],
    ids=["0.1", "0.2", "between releases", "at the first version"])
def test_stop_all_install_start_all(name: str, options: list[str], founders: int) -> None:
    with closing(Cluster(3, args=options)) as cluster:
        first, second, late = cluster.members.values()
        old = [first, second, late][:founders]
        with RELEASES[name].running():
            start(*old)
        level = 3 if founders < 3 else int(options[1]) if options else RELEASES[name].level
        wait_until(lambda: first.rest.get("cluster")["level"] == level, SECONDS, "the old version")
        for value in range(3):
            first.rest.put("config/k", {"value": value})
        revision = first.revision()
        expected = first.rest.post("/v3/maintenance/hashkv", {"revision": revision})["hash"]
        for member in old:
            member.kill()
        for member in first, second, late:
            member.args = []

        start(first, second)
        assert state(first) == state(second) == (33, False)
        assert second.rest.get("config/k")["value"] == 2
        second.rest.put("config/k", {"value": 3})
        start(late)
        wait_until(lambda: state(late) == (NEWEST, True), SECONDS, "the cluster has migrated")
        for member in first, second, late:
            answer = member.rest.post("/v3/maintenance/hashkv", {"revision": revision})
            assert answer["hash"] == expected
        assert late.rest.post("/v3/kv/range", {"key": "Y29uZm1hbi9taWdyYXRlZA=="})["count"] == "1"


@pytest.mark.soak
@pytest.mark.old_release
def test_a_member_says_that_its_peers_are_too_old() -> None:
    with ExitStack() as stack:
        with RELEASES["0.2"].running():
            cluster = stack.enter_context(Cluster(3))
        member = cluster.followers()[0]
        member.stop()
        member.start()
        wait_until(lambda: "stop all members, install the new release" in member.log(), SECONDS,
                   "it names the remedy")
        assert member.rest.ask("GET", "/health/ready").status == 503
        assert member.rest.ask("GET", "config?consistency=serializable").status == 503
