"""A large import beside a reader, and its round trip; `make bench` calls it.

    imports.py [--configs 100000] [--nodes 1] [--rounds 3]      CONFMAN_BIN names the binary

The reader is a process of its own that gets one config after another over HTTP/1.1; in a cluster it
asks a follower. It reads alone, then during `confman import`, then alone again. At the end the
export is imported into an empty server, whose export has to be the same.
"""
import argparse
import contextlib
import http.client
import multiprocessing
import os
import statistics
import subprocess
import tempfile
import time

from lib.cluster import Cluster
from lib.node import Node, confman_bin

ALONE_SECONDS = 1.5


def cli(node, *words):
    return subprocess.check_output([confman_bin(), *words, "--endpoint", node.endpoint])


def read(endpoint, stop, results):
    link, took = http.client.HTTPConnection(endpoint), []
    results.send("ready")
    while not stop.is_set():
        began = time.perf_counter()
        link.request("GET", "/v1/config/one?environment=other")
        answer = link.getresponse()
        answer.read()
        took.append(time.perf_counter() - began)
        assert answer.status == 200, answer.status
    results.send(took)


@contextlib.contextmanager
def reading(node, took):
    stop, (ours, theirs) = multiprocessing.Event(), multiprocessing.Pipe()
    reader = multiprocessing.Process(target=read, args=(node.endpoint, stop, theirs))
    reader.start()
    theirs.close()
    ours.recv()
    try:
        yield
    finally:
        stop.set()
        took += ours.recv()
        reader.join()


def at_ms(took, share):
    return sorted(took)[int(len(took) * share)] * 1000


def measure(options, file):
    """(seconds, how many times its p99 the reader has meanwhile, the export)"""
    with Cluster(options.nodes) as cluster:
        leader = cluster.leader()
        asked = next((m for m in cluster.members.values() if m is not leader), leader)
        cli(asked, "environment", "set", "other")
        cli(asked, "config", "set", "one", "1", "--environment", "other")
        alone, beside = [], []
        with reading(asked, alone):
            time.sleep(ALONE_SECONDS)
        with reading(asked, beside):
            began = time.monotonic()
            cli(leader, "import", file)
            seconds = time.monotonic() - began
        with reading(asked, alone):
            time.sleep(ALONE_SECONDS)
        print("%5.1f s; the reader alone and meanwhile, in ms: " % seconds + "; ".join(
            "%s %.3f, %.3f" % (name, at_ms(alone, share), at_ms(beside, share))
            for name, share in (("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999))), flush=True)
        return seconds, at_ms(beside, 0.99) / at_ms(alone, 0.99), cli(leader, "export")


def value(i):
    return ("text %d" % i, i, "%d.50" % i, "true", '{"hosts": ["a", "b"], "n": %d}' % i)[i % 5]


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    for name, default in dict(configs=100000, nodes=1, rounds=3).items():
        parser.add_argument("--" + name, type=int, default=default)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        file, export = (os.path.join(folder, name) for name in ("in.yaml", "out.yaml"))
        with open(file, "w") as f:
            f.writelines("services/s%d/k%d: %s\n" % (i % 100, i, value(i))
                         for i in range(options.configs))
        seconds, ratios, exports = zip(*(measure(options, file) for _ in range(options.rounds)))
        print("%d configs in %.1f s; the reader's p99 is %.2f times its own (medians)" %
              (options.configs, statistics.median(seconds), statistics.median(ratios)))
        with open(export, "wb") as f:
            f.write(exports[0])
        with Node() as empty:
            began = time.monotonic()
            cli(empty, "import", export)
            print("into a server without other clients: %.1f s" % (time.monotonic() - began))
            assert exports[0].count(b"services/s") == options.configs, "the export is not whole"
            assert cli(empty, "export") == exports[0], "the second export differs"
        print("export, import, export: equal; load average %.1f" % os.getloadavg()[0])


if __name__ == "__main__":
    main()
