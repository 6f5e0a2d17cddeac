"""The audit log of a leader that loses its quorum while writes are pending."""
import json
import os
import subprocess

import pytest

from lib.cluster import Cluster
from lib.discovery import Request, b64
from lib.node import confman_only, wait_until


@confman_only
@pytest.mark.check
def test_a_write_that_times_out_has_a_record_before_its_outcome_is_known() -> None:
    cluster = Cluster(3)
    # With the longest election timeout, the leader still accepts writes after it loses its quorum.
    leader, *followers = cluster.members.values()
    leader.args = [*leader.args, "--election-timeout-ms", "50000"]
    for member in cluster.members.values():
        member.args = [*member.args, "--audit-log", os.path.join(member.folder, "audit")]
    with cluster:
        def leads() -> bool:
            current = cluster.leader()
            if current is not leader:
                subprocess.run(["/usr/bin/etcdctl", "--endpoints", current.endpoint, "move-leader",
                                "%x" % leader.id], capture_output=True, check=False)
            return current is leader

        def records() -> list[tuple[str, str]]:
            with open(os.path.join(leader.folder, "audit"), encoding="utf-8") as f:
                lines = [json.loads(line) for line in f if line.endswith("\n")]
            return sorted((line.get("key") or line["asked"][0], line["result"]) for line in lines)

        def put(key: str) -> Request:
            return Request(leader.port, "POST", "/v3/kv/put", {"key": b64(key)})

        wait_until(leads, 60, "the first member leads")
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

        # The follower cannot win an election, because its log is shorter.
        followers[0].start()
        wait_until(lambda: Request(leader.port, "GET", "/v1/keys/a").result()[0] == 200, 60,
                   "the writes are committed")
        assert put("z").result()[0] == 200
        wait_until(lambda: records() == expected + [("z", "ok")], 30, "no write has two records")
