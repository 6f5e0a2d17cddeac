"""Services by Consul's API: registrations, heartbeats, lookups, and a change until 1,000 clients
that wait for it know; what writers wait meanwhile; a start with many instances.

    tests/perf/services.py [--consul PROGRAM] [--seconds S] [--waiting N] [--instances N]

Needs ./confman, build/release/perf and build/release/askers. --consul: the same of that server,
with its data on disk, in the same run. us is a server's own processor time for one request: on a
busy machine it says more than the rate.
"""
import argparse
import json
import os
import resource
import subprocess
import sys
import time
from typing import Any

from lib.consul import consul_node
from lib.dns_client import Daemon
from lib.etcd_api import Api, pb
from lib.node import ROOT, Node, free_port, wait_until
from lib.web import curl

from lookups import cpu_seconds, memory_mb, put_p99_ms

ASKERS = os.path.join(ROOT, "build", "release", "askers")
PUTS_AT_ONCE, PER_SERVICE, START_SECONDS, FILES = 100, 60, 120, 20000


def askers(work: str, port: int, **options: float) -> list[str]:
    words = [w for name, value in options.items() for w in ("--" + name, str(value))]
    return [ASKERS, work, "--port", str(port), *words]


def measure(name: str, process: Any, port: int, options: argparse.Namespace) -> None:
    for work in ("register", "heartbeat", "lookup", "wake"):
        clients = options.waiting if work == "wake" else 8
        before = cpu_seconds(process.pid)
        done = subprocess.run(askers(work, port, clients=clients, seconds=options.seconds),
                              capture_output=True, text=True, check=False)
        if done.returncode:
            print("%-9s %-8s failed: %s" % (work, name, done.stderr.strip()), flush=True)
            continue
        used = cpu_seconds(process.pid) - before
        found = dict(word.split("=") for word in done.stdout.split())
        what = "" if work == "wake" else "%8d/s" % float(found["rate"])
        print("%-9s %-8s %10s  p50 %7.2f ms  p99 %7.2f ms  us %6.1f  %s" % (
            work, name, what, int(found["p50_us"]) / 1000, int(found["p99_us"]) / 1000,
            used * 1e6 / int(found["answers"]),
            "others woken: " + found["wrongly"] if work == "wake" else ""), flush=True)


def consul(program: str, options: argparse.Namespace) -> None:
    port = free_port()
    ports = "ports { http = %d dns = -1 server = %d serf_lan = %d serf_wan = -1 }" % (
        port, free_port(), free_port())
    command = [program, "agent", "-server", "-bootstrap-expect=1", "-bind=127.0.0.1",
               "-data-dir=%(folder)s", "-config-format=hcl", "-hcl", "disable_update_check = true",
               "-hcl", ports, "-hcl", "limits { http_max_conns_per_client = %d }" % FILES]

    def leads(_: int) -> bool:
        try:
            answer = curl("http://127.0.0.1:%d/v1/catalog/nodes" % port)
        except (OSError, subprocess.CalledProcessError):
            return False
        return answer.status == 200 and bool(answer.json)

    with Daemon(command, {}, leads) as daemon:
        measure("consul", daemon.process, port, options)


def puts_beside(node: Any, options: argparse.Namespace) -> None:
    alone = put_p99_ms(node, options.seconds)
    limited = askers("heartbeat", node.consul_port, clients=8, seconds=options.seconds + 2)
    with subprocess.Popen(limited, stdout=subprocess.DEVNULL):
        beside = put_p99_ms(node, options.seconds)
    print("puts, p99: %.2f ms alone, %.2f ms beside as many heartbeats as 8 clients can send"
          % (alone, beside))


def fill(node: Node, n: int) -> None:
    api = Api(node.endpoint)
    for first in range(0, n, PUTS_AT_ONCE):
        puts = []
        for i in range(first, min(first + PUTS_AT_ONCE, n)):
            service = "s%d" % (i // PER_SERVICE)
            key = "confman/service/default/%s/10.%d.%d.%d/x" % (
                service, i >> 16 & 255, i >> 8 & 255, i & 255)
            value = {"name": service, "port": 80, "tags": ["v1"], "checks": [
                {"id": "service:x", "type": "ttl", "ttl_ms": 3600000, "initial": "passing"}]}
            puts.append(pb.RequestOp(request_put=pb.PutRequest(
                key=key.encode(), value=json.dumps(value, separators=(",", ":")).encode())))
        api.Txn(pb.TxnRequest(success=puts), timeout=60)
    api.close()


def start_with(n: int) -> None:
    """From the start of the process; the time until it listens is in all of them."""
    with consul_node(kind="confman") as node:
        fill(node, n)
        node.stop()
        paths = {"a lookup": "health/service/s7?passing", "the list": "catalog/services?stale"}
        seen: dict[str, tuple[float, float]] = {}

        def look() -> bool:
            for what, path in paths.items():
                try:
                    answer = curl(node.consul + path)
                except (OSError, subprocess.CalledProcessError):
                    return False
                if answer.status != 200:
                    sys.exit("%s is refused while the index is made" % what)
                if what not in seen and len(answer.json):
                    seen[what] = (time.monotonic() - began, cpu_seconds(node.process.pid))
            return len(seen) == len(paths)

        began = time.monotonic()
        with open(node.log_path, "ab") as log:
            node.process = subprocess.Popen(node.command(), stdout=log, stderr=log)
        wait_until(look, START_SECONDS, "it answers")
        print("start with %d instances: %s; %.0f MB" % (
            n, ", ".join("%s after %.2f s (%.2f s of its own)" % (what, *s)
                         for what, s in seen.items()),
            memory_mb(node.process.pid)), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--consul", help="Consul's server, to be measured too")
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--waiting", type=int, default=1000)
    parser.add_argument("--instances", type=int, default=172000)
    options = parser.parse_args()
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(FILES, hard), hard))
    with consul_node(kind="confman") as node:
        measure("confman", node.process, node.consul_port, options)
        puts_beside(node, options)
    if options.consul:
        consul(options.consul, options)
    if options.instances:
        start_with(options.instances)


if __name__ == "__main__":
    main()
