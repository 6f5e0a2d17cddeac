"""Measures a fleet of resolved subscriptions on three members, with TLS and a token.

    tests/py tests/perf/fleet.py [--clients 50000] [--rounds 5] [--plain] [--resume] [--no-bare]

Each subscription has its own WebSocket connection (tests/push) and a view of ten configs. The
fleet connects and receives some changes. Then a follower is killed and restarted, and its clients
reconnect while another client writes. With --plain, the subscribers do not use TLS. They return
with a full handshake, as to members that each have their own certificate, unless --resume is given.
If two members have too few descriptors for the fleet, the rest must find the restarted one.

The same fleet then follows three servers that do nothing but send the change and read the
acknowledgements (bare_push). That shows the limit of the machine.
"""
import argparse
import contextlib
import os
import resource
import select
import statistics
import subprocess
import sys
import tempfile
import time

from lib.node import ROOT, free_port, make_certificate
from lib.sdk import SecureCluster, poll

SUBSCRIBERS = os.path.join(ROOT, "build", "release", "subscribers")
BARE_PUSH = os.path.join(ROOT, "build", "release", "bare_push")
CLIENTS_PER_PROCESS, SPARE_DESCRIPTORS, CONFIGS = 10000, 2000, 10


class Fleet:
    """The subscriber processes, and the config that they follow."""

    def __init__(self, cluster, clients):
        self.cluster, self.clients = cluster, clients
        self.processes, self.published = [], 0

    def start(self, args):
        for first in range(0, self.clients, CLIENTS_PER_PROCESS):
            count = min(CLIENTS_PER_PROCESS, self.clients - first)
            self.processes.append(subprocess.Popen(
                [SUBSCRIBERS, "--clients", str(count), *args],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    def servers(self):
        return [member.process for member in self.cluster.running()]

    def close(self):
        for process in self.processes:
            process.kill()
            process.wait()

    def publish(self):
        self.published += 1
        self.write("%d at %d" % (self.published, time.monotonic() * 1e6))

    def write(self, value):
        self.cluster.call("PUT", "/v1/config/push/value", dict(value=value))

    def await_delivery(self, meanwhile=lambda: None):
        """Returns the report of each process, once all subscribers have the last publication."""
        reports = []
        for process in self.processes:
            print(self.published, file=process.stdin, flush=True)
        for process in self.processes:
            while not select.select([process.stdout], [], [], 0.1)[0]:
                meanwhile()
            words = process.stdout.readline().split() or sys.exit("a change did not arrive")
            reports.append({k: float(v) for k, v in (word.split("=") for word in words)})
        return reports

    def await_acknowledgements(self):
        poll(lambda: self.cluster.call("GET", "/v1/deliveries?prefix=push/&limit=1")["counts"],
             lambda counts: counts["running"] >= self.clients, "all clients have acknowledged")


class BareFleet(Fleet):
    """A fleet that follows bare_push instead of a cluster."""

    def __init__(self, clients, ports, tls_files):
        super().__init__(None, clients)
        self.bare = [subprocess.Popen([BARE_PUSH, port, *tls_files], stdin=subprocess.PIPE,
                                      stdout=subprocess.PIPE, text=True) for port in ports]

    def servers(self):
        return self.bare

    def close(self):
        for server in self.bare:
            server.communicate()
        super().close()

    def write(self, value):
        for server in self.bare:
            print(value, file=server.stdin, flush=True)

    def await_acknowledgements(self):
        for server in self.bare:
            assert int(server.stdout.readline()) == self.published


def cpu_us(processes):
    ticks = 0
    for process in processes:
        with open("/proc/%d/stat" % process.pid, encoding="ascii") as f:
            ticks += sum(map(int, f.read().rsplit(")", 1)[1].split()[11:13]))
    return ticks * 1e6 / os.sysconf("SC_CLK_TCK")


def memory_bytes(cluster):
    return sum(member.memory_kib("RssAnon") for member in cluster.running()) * 1024


def show(what, value, unit=""):
    print("%-60s %8.0f %s" % (what, value, unit), flush=True)


def measure_connecting(cluster, fleet, args):
    fleet.publish()
    memory, cpu = memory_bytes(cluster), cpu_us(fleet.servers())
    fleet.start(args)
    fleet.await_delivery()
    fleet.await_acknowledgements()
    show("subscribers", fleet.clients)
    show("server memory per subscriber", (memory_bytes(cluster) - memory) / fleet.clients, "bytes")
    show("server CPU to connect one", (cpu_us(fleet.servers()) - cpu) / fleet.clients, "us")


def measure_changes(fleet, rounds):
    """Returns the median time until all have acknowledged."""
    sides = {"server": fleet.servers(), "client": fleet.processes}
    cpu = {side: cpu_us(processes) for side, processes in sides.items()}
    received, acknowledged = [], []
    for _ in range(rounds):
        began = time.monotonic()
        fleet.publish()
        received.append(max(report["p99_ms"] for report in fleet.await_delivery()))
        fleet.await_acknowledgements()
        acknowledged.append((time.monotonic() - began) * 1000)
    for side, processes in sides.items():
        show("%s CPU per change and subscriber" % side,
             (cpu_us(processes) - cpu[side]) / rounds / fleet.clients, "us")
    show("until received, p99 of the slowest process, median", statistics.median(received), "ms")
    show("until all have acknowledged, median", statistics.median(acknowledged), "ms")
    show("until all have acknowledged, longest", max(acknowledged), "ms")
    return statistics.median(acknowledged)


def measure_bare(folder, options):
    print("The same with servers that do nothing else:", flush=True)
    ports = [str(free_port()) for _ in range(3)]
    tls_files = () if options.plain else make_certificate(folder)
    with contextlib.closing(BareFleet(options.clients, ports, tls_files)) as fleet:
        fleet.publish()
        fleet.await_acknowledgements()
        began = time.monotonic()
        fleet.start(["--port", ",".join(ports), "--fleet", "x", *(["--tls"] if tls_files else [])])
        fleet.await_delivery()
        show("to connect a third of the fleet, without any wait",
             (time.monotonic() - began) * 1000 / 3, "ms")
        show("server CPU to connect one", cpu_us(fleet.servers()) / fleet.clients, "us")
        show("client CPU to connect one", cpu_us(fleet.processes) / fleet.clients, "us")
        return measure_changes(fleet, options.rounds)


def measure_reconnecting(cluster, fleet):
    def term():
        return int(cluster.call("POST", "/v3/maintenance/status", {})["header"]["raft_term"])

    def write():
        sent = time.monotonic()
        cluster.call("PUT", "/v1/keys/probe", "x")
        waits.append((time.monotonic() - sent) * 1000)

    victim = cluster.followers()[-1]    # not the first member, which receives the writes
    others = [member.process for member in cluster.running() if member is not victim]
    server_us, client_us = cpu_us(others), cpu_us(fleet.processes)
    waits, first_term, began = [], term(), time.monotonic()
    victim.kill()
    victim.start()
    write()
    fleet.publish()
    reports = fleet.await_delivery(write)
    took_s = time.monotonic() - began
    server_us, client_us = cpu_us(fleet.servers()) - server_us, cpu_us(fleet.processes) - client_us
    show("a follower is killed: until all have the next change", took_s * 1000, "ms")
    show("  server CPU", server_us / 1000, "ms")
    show("  client CPU", client_us / 1000, "ms")
    for name, what in (("broken", "connections that broke or were closed at the limit"),
                       ("refused", "refusals by --subscribe-rate"),
                       ("resumed", "resumed sessions")):
        show("  " + what, sum(report[name] for report in reports))
    show("  elections", term() - first_term)
    show("  median of %d writes" % len(waits), statistics.median(waits), "ms")
    show("  longest write", max(waits), "ms")
    print("| %s subscribers have the next change after their member is killed | %.1f s (CPU: "
          "servers %.1f s, clients %.1f s, on %d processors) | 10 s |"
          % (format(fleet.clients, ","), took_s, server_us / 1e6, client_us / 1e6,
             len(os.sched_getaffinity(0))), flush=True)


def prepare(cluster):
    """Writes the configs that do not change, and returns a token that can read them."""
    for i in range(1, CONFIGS):
        cluster.call("PUT", "/v1/config/push/setting%d" % i, dict(value=i))
    cluster.call("POST", "/v1/roles/app?action=grant",
                 dict(environment="default", prefix="push/", verbs=["read"]))
    cluster.call("PUT", "/v1/service-accounts/app", dict(roles=["app"]))
    return cluster.call("POST", "/v1/service-accounts/app?action=key", {})["key"]


def main():
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("--clients", type=int, default=50000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--plain", action="store_true")
    parser.add_argument("--resume", action="store_true")
    parser.add_argument("--no-bare", action="store_true")
    options = parser.parse_args()
    needed = max(options.clients // 3, min(options.clients, CLIENTS_PER_PROCESS))
    if descriptors < needed + SPARE_DESCRIPTORS:
        sys.exit("raise ulimit -Hn to %d, or lower --clients" % (needed + SPARE_DESCRIPTORS))
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    with tempfile.TemporaryDirectory() as folder:
        cluster, ports = SecureCluster(folder), []
        for member in cluster.members.values():
            ports.append(str(free_port() if options.plain else member.port))
            if options.plain:
                member.args += ["--listen", "%s,http://127.0.0.1:%s" % (member.url, ports[-1])]
        with cluster, contextlib.closing(Fleet(cluster, options.clients)) as fleet:
            args = ["--port", ",".join(ports), "--fleet", prepare(cluster)]
            args += [] if options.resume else ["--forget"]
            measure_connecting(cluster, fleet, args + ([] if options.plain else ["--tls"]))
            took_ms = measure_changes(fleet, options.rounds)
            measure_reconnecting(cluster, fleet)
        if not options.no_bare:
            show("confman's time until all have acknowledged, beside theirs",
                 100 * took_ms / measure_bare(folder, options), "%")


if __name__ == "__main__":
    main()
