"""How long one request holds up the others on a server with many instances or configs.

    tests/perf/turns.py [--only answers,instances,configs] [--match TEXT] [--runs N]

answers    the server's CPU time for a short answer, with 20,000 instances beside 2,000
instances  the longest turn of the core thread during each request, with 50,000 instances
configs    the same with 100,000 configs

A turn is measured in the thread's CPU time (preload/turn_clock.c); the median is printed.
A write precedes each request, so that no answer comes from a cache. CONFMAN_BIN names the server.
"""
import argparse
import contextlib
import glob
import http.client
import json
import mmap
import os
import statistics
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterator
from typing import Any

from lib.consul import consul_node
from lib.etcd_api import Api, pb

PUTS_AT_ONCE, PER_HOST, PER_SERVICE, CRITICAL, CANARIES = 100, 10, 50, 10, 2
SHORT = ["health/state/critical", "catalog/services?node-meta=role:canary"]
CONSUL = [*SHORT, "health/state/any", "health/state/passing", "catalog/services",
          "catalog/services?node-meta=role:plain", "catalog/services?filter=ServicePort==81",
          "catalog/nodes", "catalog/nodes?node-meta=role:canary", "health/service/s7",
          "health/service/big", "health/service/big?passing", "health/service/big?tag=none",
          "catalog/service/big", "health/checks/big"]
REGISTRY = ["/v1/services", "/v1/services?counts=true", "/v1/services/big",
            "/v1/services/big:explain", "/sd/prometheus", "/v1/search?q=none", "/v1/timeline",
            "/v1/status", "/v1/doctor", "/metrics", "/eureka/vips/s7", "/eureka/apps/BIG",
            "/eureka/instances/none", "/eureka/apps", "/eureka/apps/delta"]
CONFIGS = ["/v1/config", "/v1/config?environment=prod", "/v1/config?environment=prod&resolve=true",
           "/v1/config?page_size=1000", "/v1/keys", "/v1/environments", "/v1/export?format=json",
           "/v1/export?format=yaml", "/v1/export?format=env",
           "/v1/export?format=json&environment=prod&own=false", "/v1/document",
           "/v1/document?environment=prod&format=yaml", "/v1/document?prefix=app/g1",
           "/v1/diff?prefix=&to_environment=prod", "/v1/diff?prefix=&from=2",
           "/v1/diff?prefix=&to_environment=prod&own=false", "/spring/app/prod",
           "/spring/app-prod.yml", "/v1/search?q=none", "/v1/timeline", "/v1/changes",
           "/v1/projects", "/v1/quotas", "/v1/status", "/v1/doctor", "/metrics", "/v1/snapshot"]
CHANGES = [("POST", "/v1/promote", {"from": "default", "to": "other"}),
           ("POST", "/v1/promote?dry_run=true",
            {"from": "default", "to": "other", "configs": [""]}),
           ("POST", "/v1/rollback?dry_run=true", {"revision": 3, "everything": True}),
           ("PUT", "/v1/schemas/app/?dry_run=true", {"type": "integer"}),
           ("PUT", "/v1/environments/other?dry_run=true", {"parent": "default"}),
           ("DELETE", "/v1/environments/prod?dry_run=true", None),
           ("DELETE", "/v1/config/app/g1/k100?dry_run=true", None)]


def ask(port: int, method: str, path: str, body: Any = None) -> tuple[int, int]:
    """Returns the status and the size of the answer."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as c:
        c.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        answer = c.getresponse()
        return answer.status, len(answer.read())


def put_all(node: Any, pairs: list[tuple[str, Any]]) -> None:
    api = Api(node.endpoint)
    for first in range(0, len(pairs), PUTS_AT_ONCE):
        api.Txn(pb.TxnRequest(success=[
            pb.RequestOp(request_put=pb.PutRequest(key=key.encode(), value=json.dumps(v).encode()))
            for key, v in pairs[first:first + PUTS_AT_ONCE]]), timeout=60)
    api.close()


def instance(i: int, service: str, status: str) -> tuple[str, Any]:
    host = i // PER_HOST
    return ("confman/service/default/%s/10.0.%d.%d/i%d" % (service, host >> 8, host & 255, i),
            {"name": service, "port": 80, "tags": ["v1"], "checks": [
                {"id": "service:i%d" % i, "type": "ttl", "ttl_ms": 3600000, "initial": status}]})


def fill_catalog(node: Any, n: int) -> None:
    """One instance of each host belongs to the service "big"."""
    put_all(node, [("confman/service/default//10.0.%d.%d/" % (host >> 8, host & 255),
                    {"meta": {"role": "canary" if host < CANARIES else "plain", "os": "linux"}})
                   for host in range(n // PER_HOST)])
    put_all(node, [instance(i, "s%d" % (i % (n // PER_SERVICE)) if i % PER_HOST else "big",
                            "critical" if i < CRITICAL else "passing") for i in range(n)])


def change_catalog(node: Any) -> None:
    put_all(node, [instance(2 * CRITICAL, "big", "passing")])


def change_config(node: Any) -> None:
    node.rest.put("config/app/x", {"value": time.time_ns() % 1000000})


def cpu_us(node: Any) -> float:
    """Of all threads."""
    total = 0
    for path in glob.glob("/proc/%d/task/*/schedstat" % node.process.pid):
        with open(path, encoding="ascii") as f:
            total += int(f.read().split()[0])
    return total / 1000


def answers(options: argparse.Namespace) -> None:
    with consul_node(kind="confman") as small, consul_node(kind="confman") as large:
        fill_catalog(small, 2000)
        fill_catalog(large, 20000)
        for path in SHORT:
            used: dict[Any, list[float]] = {small: [], large: []}
            for node in [small, large] * 10 * options.runs:
                change_catalog(node)
                time.sleep(0.005)  # The kernel adds up a thread's time when the thread sleeps.
                before = cpu_us(node)
                status, size = ask(node.consul_port, "GET", "/v1/" + path)
                assert status == 200 and size > 2, (status, size)
                time.sleep(0.005)
                used[node].append(cpu_us(node) - before)
            few, many = statistics.median(used[small]), statistics.median(used[large])
            print("%-40s %6.0f us with 2,000 instances, %6.0f us with 20,000: %.1f times"
                  % (path, few, many, many / few), flush=True)


@contextlib.contextmanager
def timed_server() -> Iterator[Any]:
    with tempfile.TemporaryDirectory() as folder, tempfile.NamedTemporaryFile() as file:
        library = os.path.join(folder, "turn_clock.so")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library,
                        os.path.join(os.path.dirname(__file__), "preload/turn_clock.c")],
                       check=True)
        file.truncate(8)
        node = consul_node(kind="confman")
        node.clock = mmap.mmap(file.fileno(), 8)
        command = ["env", "LD_PRELOAD=" + library, "TURN_CLOCK=" + file.name, *node.command()]
        node.command = lambda: command
        with node:
            yield node


def longest_turn_ms(node: Any) -> float:
    """Since the last call."""
    ask(node.port, "GET", "/version")  # Once this is answered, the earlier turns have ended.
    longest_ns, = struct.unpack("q", node.clock)
    node.clock[:] = bytes(8)
    return float(longest_ns) / 1e6


def measure(node: Any, options: argparse.Namespace, change: Any, requests: list[Any]) -> None:
    for request in (r for r in requests if options.match in r[2]):
        turns = []
        for _ in range(options.runs):
            change(node)
            longest_turn_ms(node)
            status, size = ask(*request)
            turns.append(longest_turn_ms(node))
        print("%6.1f ms  %d %9d bytes  %s %s"
              % (statistics.median(turns), status, size, *request[1:3]), flush=True)


def instances(options: argparse.Namespace) -> None:
    with timed_server() as node:
        fill_catalog(node, 50000)
        print("the longest turn with 50,000 instances")
        measure(node, options, change_catalog,
                [(node.consul_port, "GET", "/v1/" + path) for path in CONSUL]
                + [(node.port, "GET", path) for path in REGISTRY])
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.port)) as c:
            longest_turn_ms(node)
            c.request("GET", "/v1/subscribe?topic=services&service=big")
            updates = (line for line in c.getresponse() if b'"type":"services"' in line)
            next(updates)
            print("%6.1f ms  a subscription to 5,000 instances" % longest_turn_ms(node))
            turns = []
            for i in range(options.runs):
                put_all(node, [instance(2 * CRITICAL, "big", "passing" if i % 2 else "critical")])
                next(updates)
                turns.append(longest_turn_ms(node))
            print("%6.1f ms  a change of one of them" % statistics.median(turns), flush=True)


def configs(options: argparse.Namespace) -> None:
    with timed_server() as node:
        node.rest.put("environments/prod", {"parent": "default"})
        node.rest.put("environments/other", {})
        values = {"g%d/k%d" % (i // 100, i): i for i in range(100000)}
        status, _ = ask(node.port, "POST", "/v1/import?format=json&prefix=app/", values)
        assert status == 200, status
        print("the longest turn with 100,000 configs")
        measure(node, options, change_config, [(node.port, "GET", path) for path in CONFIGS]
                + [(node.port, *request) for request in CHANGES])
        node.rest.put("guards/app/", {"max_value_bytes": 1000})
        print("and with a guard on them")
        measure(node, options, change_config, [(node.port, *request) for request in CHANGES])


def main() -> None:
    parts = {f.__name__: f for f in (answers, instances, configs)}
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default=",".join(parts))
    parser.add_argument("--match", default="", help="only the requests whose path has this text")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    for name in options.only.split(","):
        parts[name](options)


if __name__ == "__main__":
    main()
