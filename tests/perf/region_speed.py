"""What regions cost, and how fast one catches up: region_speed.py [--keys N] [--rounds N].

Two regions of one member on loopback; keys of 16 bytes with values of 100. CONFMAN_BIN names the
server, and build/release/perf makes the load. tests/regions/region_wan.py measures the lag.
"""
import argparse
import contextlib
import os
import statistics
import subprocess
import time

from lib.cluster import Cluster
from lib.node import ROOT, wait_until
from lib.regions import request

PATIENCE = 600  # seconds


def do(member, method, path, **body):
    answer = request(member.port, method, "/v1/" + path, body or None)
    assert answer.status < 300, answer
    return answer.json


@contextlib.contextmanager
def pair(prefix):
    """Two clusters that share the prefix; with None they are no regions."""
    with Cluster(1, "confman") as one, Cluster(1, "confman") as other:
        eu, us = one.members[1], other.members[1]
        if prefix:
            do(eu, "PUT", "regions/eu", peers=[eu.peer])
            do(eu, "PUT", "regions/us", peers=[us.peer])
            do(eu, "POST", "regions:share", prefix=prefix, policy="replicated")
        yield eu, us


def cpu_seconds(member):
    with open("/proc/%d/stat" % member.process.pid, encoding="ascii") as f:
        return sum(map(int, f.read().rsplit(")", 1)[1].split()[11:13])) / os.sysconf("SC_CLK_TCK")


def fill(member, keys):
    """Puts so many keys that begin with k, one a request; the server's CPU time a put in us."""
    before = cpu_seconds(member)
    subprocess.run([os.path.join(ROOT, "build/release/perf"), "fill", "--port", str(member.port),
                    "--fill", str(keys), "--key-bytes", "16", "--value-bytes", "100",
                    "-c", "4", "-s", "64"], check=True, stdout=subprocess.DEVNULL)
    return (cpu_seconds(member) - before) * 1e6 / keys


def restart(member, *args):
    member.stop()
    member.args += args
    member.start().wait_ready(PATIENCE)


def costs(keys, rounds):
    kinds = {"no regions": None, "local keys": "other/", "replicated keys": "k"}
    cpu, memory = {name: [] for name in kinds}, {}
    for name, prefix in list(kinds.items()) * rounds:
        with pair(prefix) as (eu, _):
            cpu[name].append(fill(eu, keys))
            restart(eu)     # the log's tail leaves the memory
            memory[name] = eu.metrics()["etcd_mvcc_db_total_size_in_bytes"] / keys
    for name in kinds:
        print("%-16s %.2f us of server CPU a put (%.2f to %.2f), %.1f bytes a key" % (
            name, statistics.median(cpu[name]), min(cpu[name]), max(cpu[name]), memory[name]))


def catch_up(eu, us):
    """Starts us. From when it is ready until it has all: seconds, and CPU seconds of both."""
    wanted = do(eu, "GET", "regions")["groups"]
    eu.pause()
    restart(us)
    before = time.monotonic(), cpu_seconds(us), cpu_seconds(eu)
    eu.resume()
    wait_until(lambda: do(us, "GET", "regions")["groups"] == wanted, PATIENCE, "us catches up")
    return [b - a for a, b in zip(before, (time.monotonic(), cpu_seconds(us), cpu_seconds(eu)))]


def returns(keys):
    with pair("k") as (eu, us):
        us.stop()
        fill(eu, keys)
        seconds, receiver, sender = catch_up(eu, us)
        print("from a full outbox: %.0f changes/s; %.2f us of CPU each at the receiver, %.2f at "
              "the sender" % (keys / seconds, receiver * 1e6 / keys, sender * 1e6 / keys))
        for way in "stream", "comparison":
            us.stop()
            fill(eu, keys // 100)
            if way == "comparison":
                restart(eu, "--region-log-bytes", "4096")
                wait_until(lambda: eu.metrics()["confman_region_outbox_bytes"] <= 4096, PATIENCE,
                           "the outbox is emptied")
            print("1%% of %d keys changed, by %s: %.2f s; CPU %.2f s here, %.2f s at the source" % (
                keys, way, *catch_up(eu, us)))


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--keys", type=int, default=1000000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if options.rounds:
        costs(options.keys // 5, options.rounds)
    returns(options.keys)


if __name__ == "__main__":
    main()
