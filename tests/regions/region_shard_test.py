"""A shard takes a queue's deletions, and the first cluster gives up its copy of the prefix."""
import contextlib
import os
import queue
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest

from lib.etcd_api import Api, pb
from lib.node import ROOT, confman_bin
from lib.regions import PATIENCE, Federation, Region, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]

OLD_KEYS = 2500
NAMES_THE_SHARD = "orders/ is kept in: second"


def put(api: Api, keys: list[bytes]) -> None:
    for at in range(0, len(keys), 100):
        api.Txn(pb.TxnRequest(success=[
            pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"v"))
            for key in keys[at:at + 100]]), timeout=PATIENCE)


def numbered(prefix: bytes, count: int) -> list[bytes]:
    return [b"%s%04d" % (prefix, i) for i in range(count)]


def stored_keys(region: Region) -> list[bytes]:
    with contextlib.closing(region.door.api()) as api:
        found = api.Range(pb.RangeRequest(key=b"d", range_end=b"\0"), timeout=PATIENCE)
    return [kv.key for kv in found.kvs]


@pytest.fixture
def both() -> Iterator[Federation]:
    with Federation(first=1, second=1) as federation:
        first, second = federation.join()
        with contextlib.closing(first.door.api()) as api:
            put(api, [b"local", *numbered(b"orders/old/", OLD_KEYS)])
        first.cli("region", "share", "orders/", "home")
        first.cli("region", "home", "orders/", "second")
        eventually(lambda: second.ask("PUT", "keys/orders/ready", "v").status < 300)
        yield federation


def run_manual(both: Federation, heading: str) -> None:
    """Runs the first block of commands below a heading of the manual's page."""
    with open(os.path.join(ROOT, "docs/regions/shards.md"), encoding="utf-8") as f:
        script = re.findall(heading + r"\n.*?```console\n(.*?)```", f.read(), re.S)[0]
    first, second = both.regions
    subprocess.run(["bash", "-ec", script], check=True, env=dict(
        os.environ, PATH=os.path.dirname(confman_bin()) + ":" + os.environ["PATH"],
        FIRST=first.door.endpoint, SECOND=second.door.endpoint, CONFMAN_TIMEOUT=str(PATIENCE)))


def delete_each(api: Any, keys: list[bytes]) -> int:
    """Returns how many keys were deleted. The others were refused as a mass deletion."""
    def delete(key: bytes) -> int:
        try:
            return int(api.DeleteRange(pb.DeleteRangeRequest(key=key), timeout=PATIENCE).deleted)
        except grpc.RpcError as refusal:
            assert "confirm_deletions=1" in str(refusal)
            return 0
    with ThreadPoolExecutor(16) as pool:
        return sum(pool.map(delete, keys))


def test_a_queue_passes_and_a_deleting_loop_stops(both: Federation) -> None:
    second = both.regions[1]
    with contextlib.closing(second.door.api()) as api:
        jobs = numbered(b"orders/queue/", 100)
        for _ in range(12):
            put(api, jobs)
            # Two consumers compete for each job.
            assert delete_each(api, sorted(jobs * 2)) == len(jobs)
        assert second.door.metrics()["confman_region_deletions_refused_total"] == 0
        # A slow loop can reach into a second minute.
        assert 900 <= delete_each(api, numbered(b"orders/old/", OLD_KEYS)) < 2100


def test_forwarded_deletions_of_the_first_new_keys_pass(both: Federation) -> None:
    first, second = both.regions
    first.cli("region", "share", "jobs/", "home")
    first.cli("region", "home", "jobs/", "second")
    eventually(lambda: second.ask("PUT", "keys/jobs/ready", "v").status < 300)
    jobs = numbered(b"jobs/", 1200)
    with contextlib.closing(second.door.api()) as api:
        put(api, jobs)
    with ThreadPoolExecutor(16) as pool:
        assert all(pool.map(lambda k: first.ask("DELETE", "keys/" + k.decode()).status < 300, jobs))
    assert second.count("jobs/") == 1


def test_parallel_deletions_stop(both: Federation) -> None:
    second = both.regions[1]
    with contextlib.closing(second.door.api()) as api:
        calls = [api.DeleteRange.future(pb.DeleteRangeRequest(
            key=b"orders/old/%02d" % i, range_end=b"orders/old/%02d~" % i), timeout=PATIENCE)
            for i in range(OLD_KEYS // 100)]
        assert 1000 <= sum(call.result().deleted for call in calls if not call.exception()) <= 2000


def etcdctl(region: Region, *words: str, text: str = "") -> str:
    """Returns the output of a command that must fail."""
    done = subprocess.run(["etcdctl", "--endpoints", region.door.endpoint, "--command-timeout",
                           f"{PATIENCE}s", *words], input=text, text=True, capture_output=True,
                          timeout=PATIENCE)
    assert done.returncode, (words, done.stdout)
    return done.stdout + done.stderr


def test_the_first_cluster_gives_up_its_copy_and_gets_it_back(both: Federation) -> None:
    first, second = both.regions
    first.cli("region", "share", "other/", "home")
    first.sees("orders/ready", "v")
    with contextlib.closing(first.door.api()) as api:
        asked: queue.Queue[object] = queue.Queue()
        stream = api.Watch(iter(asked.get, None), timeout=3 * PATIENCE)
        for key, end in (b"orders/", b"orders0"), (b"orders", b"ordert"):
            asked.put(pb.WatchRequest(create_request=dict(key=key, range_end=end)))
            assert next(stream).created
        run_manual(both, "## Give up the first cluster's copy")
        answer = next(stream)
        assert not answer.events and NAMES_THE_SHARD in answer.cancel_reason
        eventually(lambda: stored_keys(first) == [b"local"])
        # Wider ranges and watches follow what the cluster holds.
        put(api, [b"orders-local"])
        events: list[Any] = []
        while len(events) < OLD_KEYS + 2:
            events += next(stream).events
        assert [event.kv.key for event in events if event.kv.version] == [b"orders-local"]
        wider = dict(key=b"orders", range_end=b"ordert")
        assert [kv.key for kv in api.Range(pb.RangeRequest(**wider)).kvs] == [b"orders-local"]
        assert first.count("orders") == 1
        asked.put(pb.WatchRequest(create_request=wider))
        answer = next(stream)
        assert answer.created and not answer.canceled
        asked.put(None)
        stream.cancel()
    for command in ("get orders/ready", "get --prefix orders/", "put orders/new v",
                    "del orders/ready", "del --prefix orders/", "watch orders/ready"):
        assert NAMES_THE_SHARD in etcdctl(first, *command.split()), command
    for operation in "put local changed", "get other/k":
        txn = f'version("orders/ready") = "0"\n\n{operation}\n\n\n'
        assert NAMES_THE_SHARD in etcdctl(first, "txn", text=txn), operation
    for method, path in (("GET", "keys/orders/ready"), ("PUT", "keys/orders/new"),
                         ("GET", "keys?prefix=orders/"), ("DELETE", "keys/orders/ready")):
        answer = first.ask(method, path, "v" if method == "PUT" else None)
        assert answer.status == 421 and NAMES_THE_SHARD in answer.json["detail"], (method, path)
    eventually(lambda: second.ask("PUT", "keys/orders/later", "v").status < 300)
    assert second.count("orders/") == OLD_KEYS + 2
    run_manual(both, "### Get the copy back")
    first.sees("orders/later", "v")
    assert first.count("orders/") == second.count("orders/") == OLD_KEYS + 2
    assert [r.get("regions")["conflicts"] for r in both.regions] == [0, 0]


def test_the_copy_stays_until_the_shard_has_every_write(both: Federation) -> None:
    first, second = both.regions
    first.cli("region", "share", "carts/", "home")
    shorter = "region", "share", "carts/", "home", "second", "--force"
    assert "must include the home region" in first.cli(*shorter, status=1)
    both.settle()
    with both.without(second):
        first.do("PUT", "keys/carts/unsent", "v")
        second.cli("region", "home", "carts/", "second", "--force")
        body = dict(prefix="carts/", policy="home", regions=["second"], force=True)
        answer = second.ask("POST", "regions:share?wait_ms=1000", body)
        assert answer.status in (503, 504), answer
        first.sees("carts/unsent", "v")
    eventually(lambda: first.ask("GET", "keys/carts/unsent").status == 421)
    second.sees("carts/unsent", "v")
