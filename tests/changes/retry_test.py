"""A write that is sent again with its Idempotency-Key is applied once, whichever member gets it."""
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from lib.cluster import Cluster
from lib.node import Node, wait_until

CHANGE = dict(key="shop/a", value=1)


def send(node: Node, key: str, path: str, body: Any, method: str = "POST") -> str:
    answer = node.rest.ask(method, path, body, headers={"idempotency-key": key})
    return "applied" if answer.status < 300 else str(answer.json["code"])


@pytest.mark.cluster
def test_a_write_is_applied_once() -> None:
    with Cluster(3) as cluster:
        members = list(cluster.members.values())
        rest = members[0].rest

        def everywhere(path: str, body: Any) -> None:
            with ThreadPoolExecutor() as pool:
                codes = sorted(pool.map(lambda m: send(m, "once", path, body), members))
            assert codes == ["applied", "region_repeated", "region_repeated"], path

        everywhere("drafts", dict(changes=[CHANGE]))
        draft, = rest.get("drafts")["items"]
        everywhere(f"drafts/{draft['id']}:comment", dict(text="fine"))
        assert len(rest.get(f"drafts/{draft['id']}")["reviews"]) == 1
        rest.put("service-accounts/ci", dict(roles=[]))
        everywhere("service-accounts/ci?action=key", {})
        assert send(members[0], "other", "drafts", dict(changes=[CHANGE])) == "applied"


def test_attempts_that_lose_to_other_writers_are_applied_once() -> None:
    with Node() as node, ThreadPoolExecutor(32) as pool:
        keys = [str(i // 4) for i in range(200)]
        codes = list(pool.map(lambda k: send(node, k, "drafts", dict(changes=[CHANGE])), keys))
        assert sorted(k for k, code in zip(keys, codes) if code == "applied") == sorted(set(keys))
        assert len(node.rest.get("drafts?page_size=1000")["items"]) == 50


def test_receipts_are_in_a_checkpoint() -> None:
    changes = [dict(CHANGE, if_version=0)]
    with Node(args=("--checkpoint-log-bytes", "1048576")) as node:
        assert send(node, "a", "txn", [dict(CHANGE, if_version=7)]) == "precondition"
        assert send(node, "a", "txn?dry_run=true", changes) == "applied"
        assert send(node, "a", "txn", changes) == "applied"
        before = node.rest.metric("confman_checkpoints_total")
        for i in range(4):
            node.rest.put(f"keys/large{i}", "x" * 400000)
        wait_until(lambda: node.rest.metric("confman_checkpoints_total") > before, 60,
                   "a checkpoint")
        node.kill()
        node.start()
        assert send(node, "a", "txn", changes) == "region_repeated"
        assert send(node, "b", "txn", changes) == "precondition"
