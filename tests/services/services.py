"""Checks of services over leaders that die: services.py [--kills N].

Clients of Consul's door send the heartbeats of instances with a TTL of 5 s to any member that
takes them, while leaders are killed. Who goes on sending must pass at every member all the time,
and who stops must become critical everywhere.
"""
import argparse
import json
import random
import threading
import time
import urllib.error
import urllib.request

from lib.cluster import Cluster, free_port
from lib.node import wait_until

TTL = 5
BEAT_SECONDS = 0.4
INSTANCES = 10


def ask(member, path, body=None, method="GET", seconds=2.0):
    """The answer as JSON, "" for an empty one; None: it did not come, or was an error."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request("http://127.0.0.1:%d/v1/%s" % (member.consul, path), data,
                                     method=method)
    try:
        with urllib.request.urlopen(request, timeout=seconds) as answer:
            text = answer.read()
            return json.loads(text) if text else ""
    except (OSError, urllib.error.URLError, ValueError):
        return None


def put(members, path, body=None, seconds=2.0):
    """Asks one member after the other until one does it."""
    members = list(members)
    random.shuffle(members)
    return any(ask(m, path, body or {}, "PUT", seconds) is not None for m in members)


def statuses(member):
    """{instance: status} as the member tells it, without asking the leader; {} when it does not."""
    found = {}
    for entry in ask(member, "health/service/web?stale") or []:
        own = [c["Status"] for c in entry["Checks"] if c["ServiceID"]]
        found[entry["Service"]["ID"]] = own[0]
    return found


class Services:
    def __init__(self, cluster):
        self.cluster, self.silent, self.over, self.faults = cluster, {}, False, []
        self.threads = []

    def register(self):
        for i in range(INSTANCES):
            service = {"Name": "web", "ID": "web-%d" % i, "Port": free_port(),
                       "Check": {"TTL": "%ds" % TTL, "Status": "passing"}}
            wait_until(lambda: put(self.cluster.running(), "agent/service/register", service), 20,
                       "a registration is taken")
        for work in [self.watch] + [lambda i=i: self.beat("web-%d" % i) for i in range(INSTANCES)]:
            self.threads.append(threading.Thread(target=work, daemon=True))
            self.threads[-1].start()

    def beat(self, name):
        while not self.over and name not in self.silent:
            put(self.cluster.running(), "agent/check/pass/service:" + name, seconds=1)
            time.sleep(BEAT_SECONDS)

    def watch(self):
        while not self.over:
            for member in self.cluster.running():
                for name, status in statuses(member).items():
                    if name not in self.silent and status != "passing":
                        self.faults.append("%s lives, and is %s at %s" % (
                            name, status, member.name))
            time.sleep(0.1)

    def end(self):
        self.over = True
        for thread in self.threads:
            thread.join(10)


def critical_everywhere(cluster, name):
    return all(statuses(m).get(name) == "critical" for m in cluster.running())


def run(cluster, kills):
    services = Services(cluster)
    services.register()
    slowest = taken = 0.0
    for i in range(kills):
        leader = cluster.leader()
        began = time.monotonic()
        leader.kill()
        service = {"Name": "n%d" % i}
        wait_until(lambda: put(cluster.running(), "agent/service/register", service, 0.5), 20,
                   "a registration is taken again")
        taken = max(taken, time.monotonic() - began)
        name = "web-%d" % i
        services.silent[name] = began = time.monotonic()
        wait_until(lambda: critical_everywhere(cluster, name), 30, "%s is critical" % name)
        slowest = max(slowest, time.monotonic() - began)
        leader.start()
        leader.wait_ready()
    services.end()
    print("registrations again after %.2f s at most; dead instances out after %.2f s (TTL %d s)" % (
        taken, slowest, TTL))
    return sorted(set(services.faults))


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--kills", type=int, default=3)
    options = parser.parse_args()
    cluster = Cluster(3, "confman")
    for member in cluster.members.values():
        member.consul = free_port()
        member.args = list(member.args) + ["--listen-consul", "127.0.0.1:%d" % member.consul]
    with cluster:
        cluster.leader()
        faults = run(cluster, min(options.kills, INSTANCES - 1))
    for fault in faults:
        print(fault)
    print("%d passed, %d failed" % (not faults, bool(faults)))
    raise SystemExit(bool(faults))


if __name__ == "__main__":
    main()
