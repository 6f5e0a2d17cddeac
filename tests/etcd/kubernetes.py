"""Kubernetes on three members whose leader is killed: kube-apiserver and kube-controller-manager,
unmodified. `make conformance` calls it:

    kubernetes.py [--kills 4] [--seconds 3]

The programs are those in the folder KUBERNETES, else those of tests/sink/peers.sh, else in PATH.

While objects are made, changed, deleted and listed, and while history is compacted, each leader is
killed after some seconds. Nothing that was acknowledged may be lost, a watch has to tell each event
in its order without beginning anew, the API server may not drop a cache, and a Deployment gets its
pods.
"""
import argparse
import json
import random
import re
import sys
import threading
import time

from lib.cluster import Cluster
from lib.control_plane import BROKEN, ControlPlane, program
from lib.etcd_api import pb
from lib.node import wait_until

MAPS = "/api/v1/namespaces/default/configmaps"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
PODS = "/api/v1/namespaces/default/pods"
WORKERS, REPLICAS = 4, 3
# A watcher goes on at another member behind what it was told last, which has to be there still.
PROGRESS = ["--watch-progress-interval-ms", "500"]


class Watch(threading.Thread):
    """Goes on behind the last event after an end; what it knows is what it was told."""

    def __init__(self, plane, version):
        super().__init__(daemon=True)
        self.plane, self.version, self.ends = plane, version, False
        self.known, self.faults, self.events = {}, [], 0

    def take(self, event):
        if event["type"] == "ERROR":
            self.faults.append(event["object"].get("message", "an error"))
            self.ends = True
            return
        meta = event["object"]["metadata"]
        if int(meta["resourceVersion"]) <= int(self.version) and event["type"] != "BOOKMARK":
            self.faults.append("%s came late" % meta.get("name"))
        self.version = meta["resourceVersion"]
        if event["type"] == "BOOKMARK":
            return
        name, known = meta["name"], meta["name"] in self.known
        self.events += 1
        if known != (event["type"] != "ADDED"):
            self.faults.append("%s of %s" % (event["type"], name))
        if event["type"] == "DELETED":
            self.known.pop(name, None)
        else:
            self.known[name] = event["object"].get("data")

    def run(self):
        while not self.ends:
            try:
                with self.plane.open("%s?watch=1&allowWatchBookmarks=true&resourceVersion=%s" % (
                        MAPS, self.version), timeout=5) as stream:
                    for line in stream:
                        self.take(json.loads(line))
            except BROKEN:
                time.sleep(0.05)


class Writer(threading.Thread):
    """Makes, changes and deletes objects of its own; what got no answer may be either way."""

    def __init__(self, plane, number):
        super().__init__(daemon=True)
        self.plane, self.chance, self.number = plane, random.Random(number), number
        self.holds, self.unsure, self.done, self.ends, self.worst = {}, set(), 0, False, 0

    def step(self, n):
        old = sorted(set(self.holds) - self.unsure)
        name, data = "w%d-%d" % (self.number, n), {"n": str(n), "text": "x" * 200}
        how = self.chance.random()
        if how < 0.5 or not old:
            path, method = MAPS, "POST"
        else:
            name = self.chance.choice(old)
            path, method = "%s/%s" % (MAPS, name), "PUT" if how < 0.8 else "DELETE"
        began = time.monotonic()
        try:
            self.plane.ask(path, None if method == "DELETE" else {
                "metadata": {"name": name}, "data": data}, method)
        except BROKEN:
            self.unsure.add(name)
            return
        self.worst = max(self.worst, time.monotonic() - began)
        self.done += 1
        if method == "DELETE":
            del self.holds[name]
        else:
            self.holds[name] = data

    def run(self):
        n = 0
        while not self.ends:
            n += 1
            self.step(n)


def disturb(cluster, plane, kills, seconds):
    """Each leader in turn. While it is away, objects are listed, and history is compacted up to
    what quiet watchers have been told before."""
    told = 0
    for _ in range(kills):
        leader, end = cluster.leader(), time.monotonic() + seconds
        now = leader.revision()
        leader.kill()
        if told:
            api = cluster.leader().api()
            api.Compact(pb.CompactionRequest(revision=told), timeout=20)
            api.close()
        while time.monotonic() < end:
            plane.wait("a list", lambda: plane.list(MAPS))
        leader.start()
        leader.wait_ready()
        told = now


def judge(plane, watch, writers):
    """What is wrong, as texts."""
    wrong = []
    listed = {name: o.get("data") for name, o in plane.list(MAPS)[0].items()}
    for w in writers:
        for name, data in w.holds.items():
            if name not in w.unsure and listed.get(name) != data:
                wrong.append("%s was acknowledged and is lost" % name)
    try:
        wait_until(lambda: watch.known == listed or watch.ends, 30, "the watch knows all")
    except AssertionError:
        differ = [n for n in set(listed) | set(watch.known) if listed.get(n) != watch.known.get(n)]
        wrong.append("the watch does not know of %s" % ", ".join(sorted(differ)[:5]))
    wrong += watch.faults[:5]
    dropped = len(re.findall("Terminating all watchers from cacher", plane.log()))
    if dropped:
        wrong.append("the API server dropped %d caches" % dropped)
    return wrong


def story(cluster, plane, kills, seconds):
    found, version = plane.list(MAPS)
    watch = Watch(plane, version)
    watch.known = {name: o.get("data") for name, o in found.items()}
    writers = [Writer(plane, n) for n in range(WORKERS)]
    for t in [watch] + writers:
        t.start()
    labels = {"app": "web"}
    plane.ask(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": {
        "replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": {
            "metadata": {"labels": labels},
            "spec": {"containers": [{"name": "c", "image": "example/none"}]}}}})
    disturb(cluster, plane, kills, seconds)
    for w in writers:
        w.ends = True
    for w in writers:
        w.join()
    plane.wait("the Deployment has its pods", lambda: len(plane.list(PODS)[0]) == REPLICAS)
    wrong = judge(plane, watch, writers)
    watch.ends = True
    done, unsure = sum(w.done for w in writers), sum(len(w.unsure) for w in writers)
    print("kubernetes: %d leaders killed, %d writes, %d not acknowledged, %d events told; longest "
          "write %.1f s" % (kills, done, unsure, watch.events, max(w.worst for w in writers)))
    return wrong


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--kills", type=int, default=4)
    parser.add_argument("--seconds", type=float, default=3)
    options = parser.parse_args()
    if not program("kube-apiserver") or not program("kube-controller-manager"):
        print("kubernetes: skipped, kube-apiserver and kube-controller-manager are not there")
        print("0 passed, 0 failed, 1 skipped")
        return 0
    with Cluster(3, "confman", args=PROGRESS) as cluster:
        plane = ControlPlane([m.endpoint for m in cluster.members.values()],
                             "deployment,replicaset,serviceaccount")
        try:
            wrong = story(cluster, plane, options.kills, options.seconds)
        finally:
            plane.close()
    for line in wrong:
        print("  " + line)
    print("%d passed, %d failed" % (not wrong, bool(wrong)))
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
