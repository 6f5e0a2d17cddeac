"""One large deletion beside clients that write and read small things: who waits, and how long.

    tests/perf/deletion.py [--keys N] [--nodes N] [--way range|txn|lease] [--watch] [--prev-kv]

Fills a server (or a cluster) with N keys, deletes them all in one request, and prints how long
that took, the longest wait of a client that writes one key every 10 ms and of one that reads one,
and whether the leader changed. --way lease: all keys hang on one lease, which is revoked.
CONFMAN_BIN chooses the build.
"""
import argparse
import collections
import os
import subprocess
import sys
import time

from lib.cluster import Cluster
from lib.etcd_api import Api, pb

PREFIX, END = b"large/", b"large0"
OPS, AHEAD, INTERVAL = 128, 64, 0.01


def fill(member, keys, lease):
    """Transactions of as many puts as there may be, several on their way."""
    api, waiting = member.api(), collections.deque()
    for first in range(0, keys, OPS):
        txn = pb.TxnRequest(success=[
            pb.RequestOp(request_put=pb.PutRequest(key=b"large/%09d" % i, value=b"x" * 50,
                                                   lease=lease))
            for i in range(first, min(first + OPS, keys))])
        waiting.append(api.Txn.future(txn))
        if len(waiting) == AHEAD:
            waiting.popleft().result()
    for call in waiting:
        call.result()
    api.close()


def client(what, endpoint):
    """Until its input ends; prints the longest wait and what failed."""
    api, worst, failed, calls = Api(endpoint), 0, 0, 0
    print("ready", flush=True)
    os.set_blocking(0, False)
    while sys.stdin.buffer.raw.read(1) is None:
        began = time.monotonic()
        try:
            if what == "write":
                api.Put(pb.PutRequest(key=b"small", value=b"%d" % calls), timeout=60)
            elif what == "read":
                api.Range(pb.RangeRequest(key=b"small", serializable=True), timeout=60)
            else:
                api.Range(pb.RangeRequest(key=b"small"), timeout=60)
        except Exception as e:
            print("%s failed: %s" % (what, e), file=sys.stderr)
            failed += 1
        took = time.monotonic() - began
        worst, calls = max(worst, took), calls + 1
        time.sleep(max(0, INTERVAL - took))
    print("%-12s worst wait %6.0f ms, %d calls, %d failed" % (what, worst * 1000, calls, failed))


def cpu_seconds(member):
    with open("/proc/%d/stat" % member.process.pid, encoding="ascii") as f:
        words = f.read().rsplit(")", 1)[1].split()
    return (int(words[11]) + int(words[12])) / os.sysconf("SC_CLK_TCK")


def delete(member, options, lease):
    api = member.api()
    request = pb.DeleteRangeRequest(key=PREFIX, range_end=END, prev_kv=options.prev_kv)
    if options.way == "range":
        gone = api.DeleteRange(request).deleted
    elif options.way == "txn":
        gone = api.Txn(pb.TxnRequest(success=[
            pb.RequestOp(request_delete_range=request),
            pb.RequestOp(request_put=pb.PutRequest(key=b"marker", value=b"1"))
        ])).responses[0].response_delete_range.deleted
    else:
        api.LeaseRevoke(pb.LeaseRevokeRequest(ID=lease))
        gone = options.keys
    left = api.Range(pb.RangeRequest(key=PREFIX, range_end=END, count_only=True)).count
    if gone != options.keys or left:
        sys.exit("%d of %d were deleted, %d are left" % (gone, options.keys, left))


def watch(member):
    """Another process hears of all deletions in one response."""
    return subprocess.Popen([sys.executable, __file__, "--beside", "watch", member.endpoint],
                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def watcher(endpoint):
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=PREFIX, range_end=END))
    responses = Api(endpoint).Watch(iter([request]))
    next(responses)
    print("ready", flush=True)
    first = next(responses)
    print("%-12s %d events in one response" % ("watch", len(first.events)))


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--keys", type=int, default=200000)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--way", choices=("range", "txn", "lease"), default="range")
    parser.add_argument("--watch", action="store_true")
    parser.add_argument("--prev-kv", action="store_true")
    parser.add_argument("--perf", help="file for what `perf record` sees of the leader")
    parser.add_argument("--beside", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.beside:
        what, endpoint = options.beside
        return watcher(endpoint) if what == "watch" else client(what, endpoint)
    with Cluster(options.nodes) as cluster:
        leader = cluster.leader()
        api, lease = leader.api(), 0
        if options.way == "lease":
            lease = api.LeaseGrant(pb.LeaseGrantRequest(TTL=3600)).ID
        fill(leader, options.keys, lease)
        term = leader.status().raftTerm
        beside = [subprocess.Popen([sys.executable, __file__, "--beside", what, leader.endpoint],
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
                  for what in ("write", "read", "linearizable")]
        if options.watch:
            beside.append(watch(leader))
        for process in beside:
            process.stdout.readline()
        time.sleep(1)  # what they see without a deletion belongs to it, too
        perf = options.perf and subprocess.Popen(
            ["perf", "record", "-g", "-o", options.perf, "-p", str(leader.process.pid)],
            stderr=subprocess.DEVNULL)
        began, cpu = time.monotonic(), cpu_seconds(leader)
        delete(leader, options, lease)
        took, cpu = time.monotonic() - began, cpu_seconds(leader) - cpu
        if perf:
            perf.terminate()
            perf.wait()
        print("%-12s %d keys in %.2f s, %.2f s for each million, of them %.2f s of CPU" %
              (options.way, options.keys, took, took * 1e6 / options.keys,
               cpu * 1e6 / options.keys))
        for process in beside:
            print(process.communicate("x")[0], end="")
        status = cluster.leader().status()
        print("%-12s %s" % ("leader", "the same" if status.raftTerm == term else "CHANGED"))
        cluster.settle()
    return 0


if __name__ == "__main__":
    sys.exit(main())
