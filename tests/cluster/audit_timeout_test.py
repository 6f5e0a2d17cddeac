"""The audit log of a leader that loses its quorum while writes are pending."""
import json
import os

import pytest

from lib.cluster import Cluster
from lib.discovery import Request, b64
from lib.node import confman_only, wait_until


@confman_only
@pytest.mark.check
def test_a_write_that_times_out_has_a_record_before_its_outcome_is_known() -> None:
    cluster = Cluster(3, args=["--election-timeout-ms", "2000"])
    for member in cluster.members.values():
        member.args = [*member.args, "--audit-log", os.path.join(member.folder, "audit")]
    with cluster:
        leader, followers = cluster.leader(), cluster.followers()

        def records() -> list[tuple[str, str]]:
            with open(os.path.join(leader.folder, "audit"), encoding="utf-8") as f:
                lines = [json.loads(line) for line in f if line.endswith("\n")]
            return sorted((line.get("key") or line["asked"][0], line["result"]) for line in lines)

        def put(key: str) -> Request:
            return Request(leader.port, "POST", "/v3/kv/put", {"key": b64(key)})

        assert put("0").result()[0] == 200
        for member in followers:
            member.kill()
        nested = {"request_txn": {"success": [{"request_put": {"key": b64("nested")}}]}}
        left = put("left")
        waiting = [put("a"), Request(leader.port, "POST", "/v3/kv/txn", {"success": [nested]})]
        wait_until(lambda: leader.metrics()["etcd_server_proposals_pending"] >= 3, 30,
                   "the writes are proposed")
        left.connection.close()
        for request in waiting:
            assert request.result()[0] in (503, 504)
        expected = [("0", "ok")] + [(key, "timeout") for key in ("a", "left", "nested")]
        wait_until(lambda: records() == expected, 30, "each write has a record")

        # Only the old leader can win the election, because its log is longer.
        followers[0].start()
        wait_until(lambda: Request(leader.port, "GET", "/v1/keys/a").result()[0] == 200, 60,
                   "the writes are committed")
        assert put("z").result()[0] == 200
        wait_until(lambda: records() == expected + [("z", "ok")], 30, "no write has two records")
