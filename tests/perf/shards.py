"""What the first cluster saves by giving up a shard's prefix: shards.py [--keys N].

Two clusters of one member on loopback. A client writes every key once at the shard, one put a
request, before and after the first cluster gives up its copy. The figures come from /proc.
CONFMAN_BIN names the server.
"""
import argparse
import collections
import contextlib
import time

from lib.cluster import Member
from lib.etcd_api import pb
from lib.node import wait_until
from lib.regions import Federation, Region
from region_speed import PATIENCE, cpu_seconds

IN_FLIGHT, VALUE = 64, b"x" * 1000


def resident_mb(member: Member) -> float:
    with open(f"/proc/{member.process.pid}/status", encoding="ascii") as f:
        return next(int(line.split()[1]) for line in f if line.startswith("VmRSS")) / 1024


def compact(region: Region) -> int:
    """Discards the history, and returns how many keys of the prefix the region stores."""
    with contextlib.closing(region.door.api()) as api:
        revision = api.Put(pb.PutRequest(key=b"mark"), timeout=PATIENCE).header.revision
        api.Compact(pb.CompactionRequest(revision=revision, physical=True), timeout=PATIENCE)
        return int(api.Range(pb.RangeRequest(key=b"n", range_end=b"\0", count_only=True)).count)


def measure(both: Federation, title: str, keys: int) -> None:
    first, second = both.regions
    began, before = time.monotonic(), [cpu_seconds(r.door) for r in both.regions]
    with contextlib.closing(second.door.api()) as api:
        waiting: collections.deque = collections.deque()
        for i in range(keys):
            waiting.append(api.Put.future(pb.PutRequest(key=b"orders/%09d" % i, value=VALUE)))
            if len(waiting) == IN_FLIGHT:
                waiting.popleft().result()
        for call in waiting:
            call.result()
    seconds = time.monotonic() - began
    both.settle()
    cpu_us = [(cpu_seconds(r.door) - b) * 1e6 / keys for r, b in zip(both.regions, before)]
    stored, running_mb = compact(first), resident_mb(first.door)
    first.door.stop()
    first.door.start().wait_ready(PATIENCE)
    both.settle()
    print(f"{title}: {keys / seconds:.0f} writes/s. First cluster: {stored} keys, "
          f"{cpu_us[0]:.1f} us of CPU a write, {running_mb:.0f} MB resident, "
          f"{resident_mb(first.door):.0f} MB after a restart. Shard: {cpu_us[1]:.1f} us a write",
          flush=True)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--keys", type=int, default=100000)
    keys = parser.parse_args().keys
    with Federation(first=1, second=1) as both:
        first, second = both.join()
        first.cli("region", "share", "orders/", "home")
        first.cli("region", "home", "orders/", "second")
        wait_until(lambda: second.ask("DELETE", "keys/orders/x").status < 500, PATIENCE, "moved")
        print(f"empty: {resident_mb(first.door):.0f} MB resident", flush=True)
        measure(both, "with the copy", keys)
        began = time.monotonic()
        first.cli("region", "share", "orders/", "home", "second", "--force")
        wait_until(lambda: second.ask("DELETE", "keys/orders/x").status < 500, PATIENCE, "open")
        print(f"the shard accepts writes after {time.monotonic() - began:.1f} s", flush=True)
        wait_until(lambda: not compact(first), PATIENCE, "the copy is deleted")
        measure(both, "without it", keys)


if __name__ == "__main__":
    main()
