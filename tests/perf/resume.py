"""Watchers of prefixes that come back far behind, beside a client that writes one key every 10 ms.

    tests/perf/resume.py [--watchers N] [--keys N] [--nodes N] [--target etcd]

Fills a server (or a cluster) with as many revisions as keys, then as many watchers as asked for, on
80 streams, share them and ask for all since the beginning. Prints how long it took until all was
told, how long the writes waited, and whether the leader changed. CONFMAN_BIN chooses the build;
`make build/release/perf` makes the load generator.
"""
import argparse
import os
import subprocess
import sys

from lib.cluster import Cluster
from lib.node import ROOT

LOAD = os.environ.get("LOAD_BIN", os.path.join(ROOT, "build", "release", "perf"))


def load(member, *args):
    done = subprocess.run(
        [LOAD, *map(str, args), "--port", str(member.port),
         "--server-pid", str(member.process.pid)],
        stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        sys.exit("load %s: %s" % (args[0], done.stdout))
    return done.stdout.strip()


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("--watchers", type=int, default=10000)
    parser.add_argument("--keys", type=int, default=100000)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--target", choices=("confman", "etcd"), default="confman")
    options = parser.parse_args()
    with Cluster(options.nodes, options.target) as cluster:
        leader = cluster.leader()
        load(leader, "fill", "--fill", options.keys, "--keys", options.keys)
        term = leader.status().raftTerm
        print(load(leader, "resume", "--watchers", options.watchers, "--keys", options.keys,
                   "-c", 8, "-s", 10, "-d", 120))
        print("the leader %s" % ("stayed" if leader.status().raftTerm == term else "changed"))


if __name__ == "__main__":
    main()
