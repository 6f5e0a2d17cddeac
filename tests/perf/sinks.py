"""How fast sinks work off a backlog, and what they cost the server; `make bench` calls it.

    sinks.py [postgres redis kafka puts]     CONFMAN_BIN names the binary

A backlog is single puts of 100 bytes to 10,000 configs. The time runs from the sink's first
written batch to its last. "puts" compares the server's CPU time for a put with and without a sink.
"""
import os
import statistics
import subprocess
import sys
import time

sys.path.insert(1, os.path.join(sys.path[0], "../server"))
from node import ROOT, Node, confman_bin, wait_until
from sink_targets import SECONDS, Kafka, Postgres, Redis, Runner, ask, cli, status_of

PAGE = 3840     # changes in a full batch
CONFIGS = ["http", "--method", "PUT", "--path", "/v1/config/services/payment/k#", "--body",
           '{"value": "%s"}' % ("v" * 100)]


def write(node, workload, seconds):
    if workload is CONFIGS and not ask(node, "/v1/config?limit=1")["items"]:    # 201 is an error
        ask(node, "/v1/import?format=json", {"services/payment/k%d" % i: "" for i in range(10000)})
    said = subprocess.check_output(
        [ROOT + "/build/release/perf", *workload, "--port", str(node.port), "-c", "8", "-s", "32",
         "-d", str(seconds), "--keys", "10000", "--server-pid", str(node.process.pid)], text=True)
    figures = dict(word.split("=") for word in said.split())
    assert figures["errors"] == "0", said
    return figures


def cpu_s(server):
    """With the children that have ended: PostgreSQL's backends."""
    with open("/proc/%d/stat" % server.process.pid) as f:
        return sum(map(int, f.read().rpartition(")")[2].split()[11:15])) / os.sysconf("SC_CLK_TCK")


def backlog(name, target, size, passes=1, first=PAGE):
    with target, Node() as node:
        words = ["sink", "run", "s", "--to", target.url, "--until-caught-up"]
        cli(node, *words)
        for _ in range(passes):     # the last one counts; those before warm a JVM up
            while status_of(node, "s")["lag_revisions"] < size:
                write(node, CONFIGS, 1)
            written = status_of(node, "s")["changes"]
            before = cpu_s(node), sum(os.times()[2:4]), cpu_s(target)
            with subprocess.Popen([confman_bin(), *words, "--endpoint", node.endpoint],
                                  stdout=subprocess.PIPE) as sink:
                times = [time.monotonic() for _ in sink.stdout]
            assert sink.returncode == 0
        n = status_of(node, "s")["changes"] - written
        time.sleep(0.5)
        after = cpu_s(node), sum(os.times()[2:4]), cpu_s(target)
        print("%-9s %7d changes, %7.0f a second; CPU us a change: server %.2f, sink %.2f, "
              "target %.2f" % (name, n, (n - first) / (times[-1] - times[0]),
                               *((b - a) * 1e6 / n for a, b in zip(before, after))), flush=True)


def puts():
    for name, workload in (("configs", CONFIGS), ("etcd keys", ["put"])):
        costs = [], []
        for _ in range(3):
            with Node() as node:
                costs[0].append(write(node, workload, 1))
            with Node() as node, Redis("--appendonly", "no") as target, Runner(node, "s", target):
                wait_until(lambda: status_of(node, "s"), SECONDS, "the sink runs")
                costs[1].append(write(node, workload, 1))
        print("puts of %s, without and with a sink: server CPU %.2f, %.2f us; %.0f, %.0f a second" %
              (name, *(statistics.median(float(x[figure]) for x in runs)
                       for figure in ("server_cpu_us", "per_s") for runs in costs)), flush=True)


Kafka.JIT = []
PARTS = dict(postgres=lambda: backlog("postgres", Postgres(), 100000),
             redis=lambda: backlog("redis", Redis("--appendonly", "no"), 300000),
             kafka=lambda: backlog("kafka", Kafka(), 300000, passes=2, first=8 * PAGE), puts=puts)

if __name__ == "__main__":
    for part in sys.argv[1:] or PARTS:
        PARTS[part]()
    print("load average %.1f" % os.getloadavg()[0])
