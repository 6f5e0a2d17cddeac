"""What a request costs the core thread and the network threads, with 0 to 3 of them.

    tests/perf/threads.py [--runs N] [--seconds S] [--threads 0,1,2,3] [--only WORKLOAD]

Times are microseconds of CPU a request, from the scheduler's figures for each thread; medians.
"model" is the rate that these times allow here: no thread can use more than one processor, and all
of them, the load generator's too, share this machine's. The last columns apply the same rule to a
server that has so many processors to itself, with the default number of network threads.
"""
import argparse
import glob
import json
import os
import resource
import ssl
import statistics
import subprocess
import urllib.request
from typing import NamedTuple

from lib.node import ROOT, Node

LOAD = os.path.join(ROOT, "build", "release", "perf")
FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off",
        "targeting": {"fractional": [["on", 25], ["off", 75]]}}
CALLS = ["-c", "12", "-s", "64"]
WORKLOADS = {
    "put": ["put", *CALLS],
    "range": ["range", *CALLS],
    "1000 keys": ["page", "-c", "12", "-s", "4"],
    "event": ["fanout", "--watchers", "1000", "-c", "100", "-s", "10"],
    "ofrep": ["http", "--method", "POST", "--path", "/ofrep/v1/evaluate/flags/f", "--body",
              json.dumps({"context": {"targetingKey": "user-#"}}), *CALLS],
}
MACHINES = {4: 2, 8: 4, 16: 8}  # processors: network threads by default


class Cost(NamedTuple):
    core: float
    network: float
    others: float
    client: float
    per_s: float

    def model(self, threads: int, processors: int, shared: bool) -> float:
        client = self.client if shared else 0
        whole = self.core + self.network + self.others + client
        return 1e6 / max(self.core, self.network / max(threads, 1), client, whole / processors)


def thread_us(pid: int) -> list[float]:
    """Of the core thread, the network threads, and all others."""
    sums = [0.0, 0.0, 0.0]
    for task in glob.glob("/proc/%d/task/*" % pid):
        with open(task + "/comm") as name, open(task + "/schedstat") as stat:
            kind = 0 if task.endswith("/%d" % pid) else 1 if "confman-net" in name.read() else 2
            sums[kind] += int(stat.read().split()[0]) / 1000
    return sums


def children_us() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1e6


def load(node: Node, args: list[str]) -> Cost:
    before = thread_us(node.process.pid) + [children_us()]
    tls = ["--tls"] if node.cert else []
    said = subprocess.run([LOAD, *args, *tls, "--warm", "0", "--port", str(node.port)],
                          check=True, capture_output=True, text=True).stdout
    after = thread_us(node.process.pid) + [children_us()]
    got = dict(word.split("=") for word in said.split())
    core, network, others, client = ((b - a) / int(got["requests"]) for a, b in zip(before, after))
    return Cost(core, network, others, client, float(got["per_s"]))


def measure(args: list[str], tls: bool, threads: int) -> Cost:
    with Node("confman", tls, ["--network-threads", str(threads)]) as node:
        context = ssl.create_default_context(cafile=node.cert) if tls else None
        put = urllib.request.Request(node.url + "/v1/flags/f", json.dumps(FLAG).encode(),
                                     {"Content-Type": "application/json"}, method="PUT")
        urllib.request.urlopen(put, context=context).close()
        load(node, ["fill", "--fill", "10000"])
        return load(node, args)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--seconds", default="1")
    parser.add_argument("--threads", default="0,1,2,3")
    parser.add_argument("--only", choices=list(WORKLOADS))
    options = parser.parse_args()
    counts = [int(n) for n in options.threads.split(",")]
    print("%-10s %7s %6s %7s %6s %6s %9s %9s" % (
        "", "threads", "core", "network", "others", "client", "measured", "model"),
        *("%9s" % ("on %d" % n) for n in MACHINES))
    for name in [options.only] if options.only else WORKLOADS:
        for tls in (False, True):
            args = WORKLOADS[name] + ["-d", options.seconds]
            runs = [[measure(args, tls, n) for n in counts] for _ in range(options.runs)]
            for threads, costs in zip(counts, zip(*runs)):
                cost = Cost(*(statistics.median(column) for column in zip(*costs)))
                here = cost.model(threads, len(os.sched_getaffinity(0)), True)
                print("%-10s %7d %6.2f %7.2f %6.2f %6.2f %9.0f %9.0f" % (
                    name + (", TLS" if tls else ""), threads, *cost, here),
                    *("%9.0f" % cost.model(t, n, False) for n, t in MACHINES.items()), flush=True)


if __name__ == "__main__":
    main()
