"""A search of the audit log covers all members, or says which one is missing."""
import json

import pytest

from lib.cluster import Cluster
from lib.node import target, wait_until
from lib.seal import sealed_node

pytestmark = pytest.mark.skipif(target() != "confman", reason="only confman has an audit log")
LOG = ["--audit-log", "/dev/stdout"]        # The server's standard output is its log file.


def test_a_search_covers_all_members() -> None:
    with Cluster(3, args=LOG) as cluster:
        members = list(cluster.members.values())
        names = [f"k{i}" for i in range(9)]
        for i, name in enumerate(names):
            members[i % 3].rest.set_config(name, 1)
        one = cluster.leader()
        done = one.cli.expect(0, "audit", "k")
        records = [json.loads(line) for line in done.stdout.splitlines()]
        assert sorted(r["object"] for r in records) == names and not done.stderr
        assert records == sorted(records, key=lambda r: r["time"], reverse=True)
        paged, until = [], ""
        while until is not None:
            page = one.rest.get("audit?prefix=k&limit=2" + (until and "&until=" + until))
            paged += page["items"]
            until = page.get("next_until")
        assert paged == records
        assert len(one.rest.get("audit?prefix=k&local=true")["items"]) == 3

        lost = cluster.followers()[0]
        lost.kill()
        wait_until(lambda: one.rest.get("audit?partial=true")["missing"], 30, "it is missed")
        for query in "", "?format=lines":
            assert lost.name in one.rest.expect(503, "GET", "audit" + query).json["detail"]
        done = one.cli.expect(3, "audit", "k")
        assert len(done.stdout.splitlines()) == 6 and f"member {lost.name} " in done.stderr


@pytest.mark.check
def test_a_silent_member_and_one_without_a_log_are_named() -> None:
    with Cluster(3, args=LOG) as cluster:
        one, silent, unlogged = cluster.members.values()
        unlogged.stop()
        unlogged.args = []
        unlogged.start().wait_ready()
        wait_until(lambda: "no audit log" in one.cli.run("audit").stderr, 30, "it is named")
        one.rest.set_config("k", 1)
        done = unlogged.cli.expect(3, "audit", "k")
        assert len(done.stdout.splitlines()) == 1 and f"member {unlogged.name} " in done.stderr
        silent.pause()
        stderr = one.cli.expect(3, "audit").stderr
        silent.resume()
        assert f"member {silent.name} " in stderr


def test_a_pipe_gets_the_matches_of_a_terminal() -> None:
    with sealed_node(args=LOG) as node:
        node.cli.must("secret", "put", "db", "a=b")
        node.cli.must("secret", "get", "db")
        summaries = [json.loads(line)["summary"]
                     for line in node.cli.must("audit", "secret/db").splitlines()]
        rows = node.cli.on_terminal("audit", "secret/db").splitlines()[1:]
        assert len(rows) == len(summaries) == 2 and "read secret" in summaries[0]
        assert all(row.endswith(summary) for row, summary in zip(rows, summaries, strict=True))
        assert len(node.rest.get("audit?prefix=secret/db")["items"]) == 2
