"""One cluster over three data centres, of which the leader's is lost: datacenters.py [--near]
[--seed N].

Two members stand in a, two in b, one in c; messages between them take 40, 75 and 90 ms one way,
with --near a tenth of that. Those of a have a leader-priority. Clients write, swap and read all the
time. The leader has to come to a, writes have to go on without a, and the leader has to come back
to a with its members. The history of all must be linearizable.
"""
import argparse
import os
import random
import statistics
import time

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.history import PROBE
from lib.node import wait_until
from lib.witness import Witness, show

CLIENTS, WATCHERS, PACE_SECONDS, SAMPLES = 6, 2, 0.01, 20
CENTRES = {"a": [1, 2], "b": [3, 4], "c": [5]}
ONE_WAY_MS = {("a", "b"): 40, ("a", "c"): 75, ("b", "c"): 90}


def spread(cluster, nearer):
    for (one, other), ms in ONE_WAY_MS.items():
        for x in CENTRES[one]:
            for y in CENTRES[other]:
                cluster.proxy.tell("delay", x, y, ms // nearer)
                cluster.proxy.tell("delay", y, x, ms // nearer)


def leads_in_a(cluster):
    leader = cluster.find_leader()
    return leader is not None and leader.number in CENTRES["a"]


def put_ms(member):
    """How long a write takes there, at the median."""
    api, took = member.api(), []
    for i in range(SAMPLES):
        began = time.monotonic()
        api.Put(pb.PutRequest(key=PROBE.encode(), value=b"%d" % i), timeout=10)
        took.append(1000 * (time.monotonic() - began))
    api.close()
    return statistics.median(took)


def put_works(member):
    api = member.api()
    try:
        api.Put(pb.PutRequest(key=PROBE.encode(), value=b"on"), timeout=1)
        return True
    except Exception:   # of any kind: there is no leader yet
        return False
    finally:
        api.close()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--near", action="store_true")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 31))
    options = parser.parse_args()
    nearer = 10 if options.near else 1
    times = ("--heartbeat-interval-ms=%d" % (180 // nearer),
             "--election-timeout-ms=%d" % (1800 // nearer))
    cluster = Cluster(5, "confman", proxied=True, args=times)
    for number in CENTRES["a"]:
        cluster.members[number].args.append("--leader-priority=1")
    spread(cluster, nearer)
    with cluster:
        wait_until(lambda: leads_in_a(cluster), 60, "a member of a leads")
        witness = Witness(cluster, options.seed, CLIENTS, WATCHERS, PACE_SECONDS).start()
        at = {name: put_ms(cluster.members[of[0]]) for name, of in CENTRES.items()}
        for number in CENTRES["a"]:
            cluster.members[number].kill()
        lost = time.monotonic()
        wait_until(lambda: put_works(cluster.members[3]), 60, "writes go on in b")
        without = time.monotonic() - lost
        for number in CENTRES["a"]:
            cluster.members[number].start()
        wait_until(lambda: leads_in_a(cluster), 60, "a member of a leads again")
        witness.stop()
        print("a write takes in %s ms; writes went on %.1f s after the loss of a" % (
            ", ".join("%s %.0f" % pair for pair in at.items()), without))
        good = show("datacenters", cluster, witness.verify(), ", seed %d" % options.seed)
    os._exit(0 if good else 1)


if __name__ == "__main__":
    main()
