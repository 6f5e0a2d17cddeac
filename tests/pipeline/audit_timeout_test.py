"""The audit log of a leader that loses its quorum while writes are pending."""
import contextlib
import json
import os
import socket
import struct
import subprocess
from collections.abc import Iterator

import pytest

from lib.cluster import Cluster, Member
from lib.discovery import Request, b64
from lib.node import confman_only, wait_until

pytestmark = pytest.mark.cluster


@pytest.fixture(name="cluster")
def cluster_led_by_its_first_member() -> Iterator[Cluster]:
    cluster = Cluster(3)
    # With the longest election timeout, the leader still accepts writes after it loses its quorum.
    leader = next(iter(cluster.members.values()))
    leader.args = [*leader.args, "--election-timeout-ms", "50000"]
    for member in cluster.members.values():
        member.args = [*member.args, "--audit-log", os.path.join(member.folder, "audit")]

    def leads() -> bool:
        current = cluster.leader()
        if current is not leader:
            subprocess.run(["/usr/bin/etcdctl", "--endpoints", current.endpoint, "move-leader",
                            "%x" % leader.id], capture_output=True, check=False)
        return current is leader

    with cluster:
        wait_until(leads, 60, "the first member leads")
        yield cluster


def records(member: Member) -> list[tuple[str, str]]:
    """The first key or else the path, and the result of each record, sorted."""
    with open(os.path.join(member.folder, "audit"), encoding="utf-8") as f:
        lines = [json.loads(line) for line in f if line.endswith("\n")]
    return sorted((line.get("key") or (line.get("asked") or line.get("put") or [line["path"]])[0],
                   line["result"]) for line in lines)


def outcomes(member: Member) -> list[tuple[str, str]]:
    return [record for record in records(member) if record[1] != "asked"]


def put(member: Member, key: str) -> Request:
    return Request(member.port, "POST", "/v3/kv/put", {"key": b64(key)})


@confman_only
@pytest.mark.check
def test_a_write_that_times_out_has_a_record_before_its_outcome_is_known(cluster: Cluster) -> None:
    leader, *followers = cluster.members.values()
    assert put(leader, "0").result()[0] == 200
    for member in followers:
        member.kill()
    nested = {"request_txn": {"success": [{"request_put": {"key": b64("nested")}}]}}
    left = put(leader, "left")
    waiting = [put(leader, "a"), Request(leader.port, "POST", "/v3/kv/txn", {"success": [nested]})]
    wait_until(lambda: leader.metrics()["etcd_server_proposals_pending"] >= 3, 30,
               "the writes are proposed")
    left.connection.close()
    for request in waiting:
        assert request.result()[0] in (503, 504)
    expected = [("0", "ok")] + [(key, "timeout") for key in ("a", "left", "nested")]
    wait_until(lambda: outcomes(leader) == expected, 30, "each write has a record")

    # The follower cannot win an election, because its log is shorter.
    followers[0].start()
    wait_until(lambda: Request(leader.port, "GET", "/v1/keys/a").result()[0] == 200, 60,
               "the writes are committed")
    assert put(leader, "z").result()[0] == 200
    wait_until(lambda: outcomes(leader) == expected + [("z", "ok")], 30,
               "no write has two outcomes")


@confman_only
@pytest.mark.check
def test_a_slow_write_keeps_a_record_if_its_member_is_killed(cluster: Cluster) -> None:
    leader, *followers = cluster.members.values()
    for member in followers:
        member.kill()
    with contextlib.closing(put(leader, "a").connection):
        wait_until(lambda: records(leader), 30, "the write has a record")
        leader.kill()
    assert records(leader)[0] == ("a", "asked")


@confman_only
@pytest.mark.check
def test_writes_whose_clients_leave_have_a_record(cluster: Cluster) -> None:
    """Without a quorum, the last write waits for its commit, and the other for a read index."""
    leader, *followers = cluster.members.values()
    for member in followers:
        member.pause()
    requests = [Request(leader.port, "GET", "/v1/keys/read"),  # A read gets no record.
                Request(leader.port, "PUT", "/v1/service-accounts/ci", {"roles": []}),
                Request(leader.port, "PUT", "/v1/keys/conditional?version=7", b"x")]
    wait_until(lambda: ("conditional", "asked") in records(leader), 30, "the write is proposed")
    for request in requests:
        # A reset, because the server still answers a client that has only closed its side.
        request.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER,
                                           struct.pack("ii", 1, 0))
        request.connection.close()
    wait_until(lambda: outcomes(leader), 30, "the write that was not proposed has a record")
    for member in followers:
        member.resume()
    wait_until(lambda: len(outcomes(leader)) == 2, 30, "both writes have a record")
    assert outcomes(leader) == [("/v1/service-accounts/ci", "request_canceled"),
                                ("conditional", "request_canceled")]
