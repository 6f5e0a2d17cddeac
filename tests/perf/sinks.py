"""How fast sinks work off a backlog, and what they cost the server; `make bench` calls it.

    sinks.py [postgres redis kafka puts keys]     CONFMAN_BIN names the binary

A backlog is single puts of 100 bytes to 10,000 configs. The time runs from the sink's first
written batch to its last. "puts" and "keys" compare the server's CPU time for a put of a config and
of an etcd key with and without a sink. Processors that share a core slow each other whatever they
run, so what a sink asks of the server is also measured apart from the sink's own work.
"""
import concurrent.futures
import contextlib
import http.client
import os
import statistics
import subprocess
import sys
import threading
import time

from lib.node import ROOT, Node, confman_bin, wait_until
from lib.sink_targets import SECONDS, Kafka, Postgres, Redis, Runner, ask, cli, status_of

PAGE = 3840     # changes in a full batch
INTERVAL_S = 0.05   # a sink's interval_ms
CONFIGS = ["http", "--method", "PUT", "--path", "/v1/config/services/payment/k#", "--body",
           '{"value": "%s"}' % ("v" * 100)]


def fill(node):
    """The load generator counts 201 as an error."""
    if not ask(node, "/v1/config?limit=1")["items"]:
        ask(node, "/v1/import?format=json", {"services/payment/k%d" % i: "" for i in range(10000)})


def write(node, workload, seconds):
    fill(node)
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


def cursor_of(page):
    """(cursor, whether more is ready) of a page of changes, read from its end: formats/feed.md."""
    end, numbers = len(page) - 1, []
    for _ in range(5):
        start = end - 1
        while page[start - 1] & 128:
            start -= 1
        numbers.append(sum((x & 127) << 7 * k for k, x in enumerate(page[start:end])))
        end = start
    return "%d.%d.%d" % (numbers[4], numbers[3], numbers[2]), page[end - 1] & 1


@contextlib.contextmanager
def feed_reader(node, query=""):
    """All that the server sees of a sink on another machine: its requests for pages."""
    stop, link = threading.Event(), http.client.HTTPConnection(node.endpoint)

    def follow():
        cursor, more = "%d.0.0" % ask(node, "/v1/sinks")["revision"], False
        while not stop.wait(0 if more else INTERVAL_S):
            link.request("GET", "/v1/changes?after=" + cursor + query)
            answer = link.getresponse()
            assert answer.status == 200, answer.read()
            cursor, more = cursor_of(answer.read())

    with concurrent.futures.ThreadPoolExecutor() as pool:
        reader = pool.submit(follow)
        try:
            yield
        finally:
            stop.set()
            reader.result()


@contextlib.contextmanager
def local_sink(node):
    with Redis("--appendonly", "no") as target, Runner(node, "s", target):
        wait_until(lambda: status_of(node, "s").get("state") == "running", SECONDS, "it runs")
        yield


@contextlib.contextmanager
def busy_process(_):
    """The control: it takes a processor, and never talks to the server."""
    with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as process:
        try:
            yield
        finally:
            process.kill()


BESIDE = {"nothing": lambda node: contextlib.nullcontext(),
          "the requests of a Redis, Kafka or webhook sink": feed_reader,
          "the requests of a PostgreSQL sink": lambda node: feed_reader(node, "&created=true"),
          "a sink and Redis on this machine": local_sink,
          "an unrelated busy process": busy_process}


def puts(name, workload, rounds):
    runs = {beside: [] for beside in BESIDE}
    for _ in range(rounds):
        for beside, start in BESIDE.items():
            with Node() as node:
                fill(node)
                with start(node):
                    runs[beside].append(write(node, workload, 1))
    for beside, figures in runs.items():
        costs, alone = ([float(x["server_cpu_us"]) for x in of]
                        for of in (figures, runs["nothing"]))
        print("puts of %s beside %-47s server CPU %5.2f us (%+3.0f%%; %.2f to %.2f), %6.0f a second"
              % (name, beside + ":", statistics.median(costs),
                 100 * (statistics.median(costs) / statistics.median(alone) - 1), min(costs),
                 max(costs), statistics.median(float(x["per_s"]) for x in figures)), flush=True)


Kafka.JIT = []
PARTS = dict(postgres=lambda: backlog("postgres", Postgres(), 100000),
             redis=lambda: backlog("redis", Redis("--appendonly", "no"), 300000),
             kafka=lambda: backlog("kafka", Kafka(), 300000, passes=2, first=8 * PAGE),
             puts=lambda: puts("configs", CONFIGS, 7), keys=lambda: puts("etcd keys", ["put"], 3))

if __name__ == "__main__":
    for part in sys.argv[1:] or PARTS:
        PARTS[part]()
    print("load average %.1f" % os.getloadavg()[0])
