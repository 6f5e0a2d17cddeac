"""What a client that writes a key every 10 ms waits while others ask for very much.

    tests/perf/stall.py [--keys N] [--flags N] [--clients N] [--nodes 1,3] [--seconds S]

Needs build/release/perf (make MODE=release build/release/perf). For each cluster, and each load
(the whole store in one range; all values of the flags of one environment, asked for by all clients
at once, with one context and with many): the writer's waits, what the others got, how often the
leader changed. own_worst_ms leaves out the time in which the leader and the writer were ready to
run while other processes had the processors: on a busy machine that is most of it. Exits with 1
when a leader changed.
"""
import argparse
import collections
import glob
import http.client
import json
import multiprocessing
import os
import subprocess
import sys
import time

from lib.cluster import Cluster, pb
from lib.node import ROOT

LOAD = os.path.join(ROOT, "build", "release", "perf")
EVERY_S = 0.01
OPS, FILL_CALLS, VALUE = 128, 32, b"v" * 64
TARGETING = {"if": [{"==": [{"var": "plan"}, "gold"]}, "on", "off"]}


def load(member, *args):
    """What the load generator says, as {name: text}."""
    command = [LOAD, *map(str, args), "--port", str(member.port), "--server-pid",
               str(member.process.pid)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if not done.stdout:
        sys.exit("%s: %s" % (" ".join(command), done.stderr))
    return dict(word.split("=") for word in done.stdout.split())


def starved_ms(pids):
    """How long the threads of these processes were ready to run, and others had the processors."""
    total = 0
    for pid in pids:
        for path in glob.glob("/proc/%d/task/*/schedstat" % pid):
            with open(path, encoding="ascii") as f:
                total += int(f.read().split()[1])
    return total / 1e6


def write(port, pids, stop, out):
    """Puts a key every EVERY_S; its waits in ms, and those less what other processes took."""
    waits, connection = [], http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    pids = [os.getpid(), *pids]
    due = time.monotonic()
    while not stop.is_set():
        time.sleep(max(0, due - time.monotonic()))
        before, began = starved_ms(pids), time.monotonic()
        connection.request("POST", "/v3/kv/put", '{"key":"d3JpdGVy","value":"eA=="}')
        answer = connection.getresponse()
        answer.read()
        assert answer.status == 200, answer.status
        took = (time.monotonic() - began) * 1000
        waits.append((took, max(0, took - (starved_ms(pids) - before))))
        due = max(due + EVERY_S, time.monotonic())
    out.put([sorted(w) for w in zip(*waits)])


def beside(member, *args):
    """A load, and what the writer waited while it went on."""
    stop, out = multiprocessing.Event(), multiprocessing.Queue()
    writer = multiprocessing.Process(target=write,
                                     args=(member.port, [member.process.pid], stop, out))
    writer.start()
    time.sleep(0.2)
    got = load(member, *args) if args else time.sleep(3)
    stop.set()
    waits = out.get()
    writer.join()
    return waits, got


def fill(member, count):
    """Keys in transactions as large as they may be, FILL_CALLS at a time."""
    api, calls = member.api(), collections.deque()
    for first in range(0, count, OPS):
        txn = pb.TxnRequest()
        for i in range(first, min(first + OPS, count)):
            put = txn.success.add().request_put
            put.key, put.value = b"k%015d" % i, VALUE
        calls.append(api.Txn.future(txn))
        if len(calls) == FILL_CALLS:
            calls.popleft().result()
    for call in calls:
        call.result()
    api.close()


def put_flags(member, count):
    api = member.api()
    for first in range(0, count, 100):
        txn = pb.TxnRequest()
        for i in range(first, min(first + 100, count)):
            flag = {"state": "ENABLED", "variants": {"on": True, "off": False},
                    "defaultVariant": "off", "targeting": TARGETING}
            txn.success.add().request_put.CopyFrom(pb.PutRequest(
                key=b"confman/flag/default/f%05d" % i, value=json.dumps(flag).encode()))
        api.Txn(txn)
    api.close()


def changes(cluster):
    return [m.metrics()["etcd_server_leader_changes_seen_total"] for m in cluster.running()]


def measure(nodes, options):
    cluster, failed = Cluster(nodes), False
    try:
        leader = cluster.start().leader()
        fill(leader, options.keys)
        put_flags(leader, options.flags)
        leader, before = cluster.leader(), changes(cluster)
        flags = ("http", "--method", "POST", "--path", "/ofrep/v1/evaluate/flags", "-c",
                 options.clients, "-s", 1, "-d", options.seconds)
        for name, args in (
                ("nothing", ()),
                ("%d keys in one range" % options.keys,
                 ("whole", "-c", 1, "-s", 1, "-d", options.seconds)),
                ("%d flags, one context" % options.flags,
                 (*flags, "--body", '{"context":{"targetingKey":"u","plan":"gold"}}')),
                ("%d flags, many contexts" % options.flags,
                 (*flags, "--body", '{"context":{"targetingKey":"u#","plan":"gold"}}'))):
            (waits, own), got = beside(leader, *args)
            now = changes(cluster)
            print("nodes=%d beside=%-32s writes=%d p50_ms=%.1f p99_ms=%.1f worst_ms=%.1f "
                  "own_worst_ms=%.1f leader_changes=%d %s" %
                  (nodes, name.replace(" ", "_"), len(waits), waits[len(waits) // 2],
                   waits[len(waits) * 99 // 100], waits[-1], own[-1], sum(now) - sum(before),
                   "answers=%s errors=%s answer_p50_ms=%d answer_max_ms=%d" %
                   (got["requests"], got["errors"], int(got["p50_us"]) // 1000,
                    int(got["max_us"]) // 1000) if got else ""), flush=True)
            failed, before = failed or now != before, now
    finally:
        for m in cluster.members.values():
            m.kill()
            m.remove_folder()
    return failed


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--keys", type=int, default=5000000)
    parser.add_argument("--flags", type=int, default=10000)
    parser.add_argument("--clients", type=int, default=300)
    parser.add_argument("--nodes", default="1,3")
    parser.add_argument("--seconds", type=float, default=5)
    options = parser.parse_args()
    sys.exit(any([measure(int(n), options) for n in options.nodes.split(",")]))


if __name__ == "__main__":
    main()
