"""Answers to DNS beside unbound and dnsmasq: 1,000 names, one server after the other.

    tests/perf/lookups.py [--seconds S] [--runs N]

Needs ./confman, build/release/perf and Debian's dnsperf. per_cpu_s is what a server answers in a
second of its own processor time: on a busy machine it says more than the rate. Then: what 8
writers wait while DNS is asked at half of its full rate.
"""
import argparse
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
from typing import Any

from lib.dns_client import Daemon, answers, free_both
from lib.etcd_api import Api, pb
from lib.node import ROOT, Node

LOAD = os.path.join(ROOT, "build", "release", "perf")
NAMES, PUTS_AT_ONCE = 1000, 100
TICKS = os.sysconf("SC_CLK_TCK")

UNBOUND = """server:
  interface: 127.0.0.1
  port: %%(port)d
  directory: "%%(folder)s"
  pidfile: ""
  chroot: ""
  username: ""
  use-syslog: no
  num-threads: 1
  module-config: "iterator"
  local-zone: "consul." static
%s
remote-control:
  control-enable: no
"""


def address(i: int) -> str:
    return "10.0.%d.%d" % (i // 250, i % 250 + 1)


def unbound() -> Daemon:
    rows = ['  local-data: "ready.service.consul. 0 A 10.0.0.1"']
    for i in range(NAMES):
        name = "s%d.service.consul." % i
        rows += ['  local-data: "%s 0 A %s"' % (name, address(i)),
                 '  local-data: "%s 0 SRV 1 1 80 %s"' % (name, "a%d.addr.dc1.consul." % i)]
    return Daemon(["/usr/sbin/unbound", "-d", "-p", "-c", "%(folder)s/conf"],
                  {"conf": UNBOUND % "\n".join(rows)}, answers)


def dnsmasq() -> Daemon:
    rows = ["listen-address=127.0.0.1", "bind-interfaces", "no-resolv", "no-hosts", "pid-file=",
            "user=", "group=", "host-record=ready.service.consul,10.0.0.1"]
    for i in range(NAMES):
        rows += ["host-record=s%d.service.consul,%s" % (i, address(i)),
                 "srv-host=s%d.service.consul,a%d.addr.dc1.consul,80,1,1" % (i, i)]
    return Daemon(["/usr/sbin/dnsmasq", "--keep-in-foreground", "--conf-file=%(folder)s/conf",
                   "--port=%(port)d"], {"conf": "\n".join(rows) + "\n"}, answers)


class Ours:
    """./confman, with the names registered by their keys."""

    def __init__(self) -> None:
        self.port = free_both()
        self.node = Node(kind="confman", args=["--listen-dns", "127.0.0.1:%d" % self.port])

    def __enter__(self) -> "Ours":
        self.node.__enter__()
        self.process = self.node.process
        api = Api(self.node.endpoint)
        for first in range(0, NAMES, PUTS_AT_ONCE):
            puts = []
            for i in range(first, first + PUTS_AT_ONCE):
                key = "confman/service/default/s%d/%s/x" % (i, address(i))
                value = json.dumps({"name": "s%d" % i, "port": 80})
                put = pb.PutRequest(key=key.encode(), value=value.encode())
                puts.append(pb.RequestOp(request_put=put))
            api.Txn(pb.TxnRequest(success=puts), timeout=20)
        api.close()
        return self

    def __exit__(self, *unused: object) -> None:
        self.node.close()


def number(pattern: str, text: str) -> float:
    found = re.search(pattern, text)
    if not found:
        sys.exit("nothing like %s in:\n%s" % (pattern, text))
    return float(found[1])


def cpu_seconds(pid: int) -> float:
    with open("/proc/%d/stat" % pid, encoding="ascii") as f:
        fields = f.read().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def memory_mb(pid: int) -> float:
    with open("/proc/%d/status" % pid, encoding="ascii") as f:
        return number(r"VmRSS:\s+(\d+)", f.read()) / 1024


def command(port: int, questions: str, seconds: float) -> list[str]:
    return ["dnsperf", "-s", "127.0.0.1", "-p", str(port), "-d", questions, "-l", str(seconds),
            "-c", "8", "-q", "400", "-b", "4096"]


def ask(server: Any, questions: str, seconds: float) -> tuple[float, float]:
    """(answers a second, answers a second of the server's own time)"""
    before = cpu_seconds(server.process.pid)
    done = subprocess.run(command(server.port, questions, seconds), capture_output=True, text=True,
                          check=True).stdout
    used = cpu_seconds(server.process.pid) - before
    completed = number(r"Queries completed:\s+(\d+)", done)
    if "NOERROR %d (100.00%%)" % completed not in re.sub(r" +", " ", done):
        sys.exit("not all were answered well:\n" + done)
    return number(r"Queries per second:\s+([\d.]+)", done), completed / used


def put_p99_ms(node: Node, seconds: float) -> float:
    done = subprocess.run([LOAD, "put", "--port", str(node.port), "-c", "8", "-d", str(seconds)],
                          capture_output=True, text=True, check=True).stdout
    return number(r"p99_us=([\d.]+)", done) / 1000


def measure_puts(questions: str, rate: float, seconds: float) -> None:
    with Ours() as ours:
        alone = put_p99_ms(ours.node, seconds)
        limited = command(ours.port, questions, seconds + 2) + ["-Q", str(int(rate / 2))]
        with subprocess.Popen(limited, stdout=subprocess.DEVNULL):
            beside = put_p99_ms(ours.node, seconds)
    print("puts, p99: %.2f ms alone, %.2f ms beside %d questions/s: %.1f times"
          % (alone, beside, rate / 2, beside / alone))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    full = 0.0
    servers: dict = {"confman": Ours, "unbound": unbound, "dnsmasq": dnsmasq}
    with tempfile.TemporaryDirectory() as folder:
        for kind in ("A", "SRV"):
            path = os.path.join(folder, kind)
            with open(path, "w", encoding="ascii") as f:
                f.writelines("s%d.service.consul %s\n" % (i, kind) for i in range(NAMES))
            found: dict[str, list[tuple[float, float]]] = {}
            memory = {}
            for _ in range(options.runs):
                for name, start in servers.items():
                    with start() as server:
                        found.setdefault(name, []).append(ask(server, path, options.seconds))
                        memory[name] = memory_mb(server.process.pid)
            for name, runs in found.items():
                rate, per_cpu = (statistics.median(column) for column in zip(*runs))
                print("%-4s %-8s %8.0f/s  per_cpu_s %8.0f  %5.1f MB"
                      % (kind, name, rate, per_cpu, memory[name]), flush=True)
                full = rate if (kind, name) == ("A", "confman") else full
        measure_puts(os.path.join(folder, "A"), full, options.seconds)


if __name__ == "__main__":
    main()
