"""The server's CPU time for a durable write and for a read, beside Valkey with appendfsync always.

    tests/py tests/perf/valkey.py [SECONDS]     # CONFMAN_BIN and VALKEY_BIN choose the programs

Both have 100,000 keys of 32 + 256 bytes, and get random ones on 8 connections with 32 requests in
flight each, without TLS. They take turns, for SECONDS on each row. The CPU time includes confman's
checkpoints, and the processes that rewrite Valkey's log. `tools/clients.sh bench` installs Valkey.
"""
import contextlib
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

import redis

from lib.node import ROOT, Node, free_port, wait_until

from nodes import load

VALKEY = os.environ.get("VALKEY_BIN", os.path.join(ROOT, "build/clients/bin/valkey-server"))
KEYS, TURN_SECONDS = 100000, 0.5
KEY, VALUE = "k" + "0" * 19, "v" * 256  # valkey-benchmark adds 12 digits to the key.


def cpu_seconds(process: subprocess.Popen) -> float:
    """Of its threads, and of the children that have ended."""
    with open("/proc/%d/stat" % process.pid, encoding="ascii") as f:
        return sum(map(int, f.read().split()[13:17])) / os.sysconf("SC_CLK_TCK")


class Confman:
    def __init__(self, node: Node):
        self.node, self.process = node, node.process
        load([node], [node], "fill", "--fill", KEYS)

    def turn(self, writes: bool) -> int:
        """Returns the number of requests."""
        work = ["put"] if writes else ["range", "--linearizable"]
        return int(load([self.node], [self.node], *work, "--keys", KEYS, "--warm", 0,
                        "-d", TURN_SECONDS)["requests"])


class Valkey:
    def __init__(self, process: subprocess.Popen, port: int):
        self.process, self.port, self.count = process, port, KEYS
        self.client = redis.Redis("127.0.0.1", port)
        wait_until(self.answers, 60, "Valkey answers")
        self.client.mset({"%s%012d" % (KEY, i): VALUE for i in range(KEYS)})

    def answers(self) -> bool:
        with contextlib.suppress(redis.ConnectionError):
            return bool(self.client.ping())
        return False

    def turn(self, writes: bool) -> int:
        """valkey-benchmark takes a count, so the next turn's is set from this one's rate."""
        program = os.path.join(os.path.dirname(os.path.realpath(VALKEY)), "valkey-benchmark")
        key, count, began = KEY + "__rand_int__", self.count, time.monotonic()
        subprocess.run([program, "-h", "127.0.0.1", "-p", str(self.port), "-c", "8", "-P", "32",
                        "-r", str(KEYS), "-n", str(count), "-q",
                        *(["SET", key, VALUE] if writes else ["GET", key])],
                       check=True, stdout=subprocess.DEVNULL)
        self.count = max(KEYS // 10, int(count * TURN_SECONDS / (time.monotonic() - began)))
        wait_until(lambda: not self.client.info()["aof_rewrite_in_progress"], 60, "no rewrite")
        return count


@contextlib.contextmanager
def valkey() -> Iterator[Valkey]:
    port = free_port()
    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(
            [VALKEY, "--bind", "127.0.0.1", "--port", str(port), "--dir", folder, "--save", "",
             "--appendonly", "yes", "--appendfsync", "always"],
            stdout=subprocess.DEVNULL) as process:
        try:
            yield Valkey(process, port)
        finally:
            process.kill()


def row(name: str, servers: list[Any], writes: bool, seconds: float) -> None:
    before = [cpu_seconds(s.process) for s in servers]
    requests, end = [0, 0], time.monotonic() + seconds
    while time.monotonic() < end:
        requests = [n + s.turn(writes) for n, s in zip(requests, servers)]
    ours, theirs = ((cpu_seconds(s.process) - cpu) * 1e6 / n
                    for s, cpu, n in zip(servers, before, requests))
    print("| CPU for %s beside Valkey, 100,000 keys, 8 x 32 | %.2f times (%.2f / %.2f us) | 1.0 |"
          % (name, ours / theirs, ours, theirs), flush=True)


def main() -> None:
    if not os.path.exists(VALKEY):
        print("Valkey is missing; `tools/clients.sh bench` installs it")
        return
    seconds = float(sys.argv[1]) if len(sys.argv) > 1 else 10
    tempfile.tempdir = os.path.join(ROOT, "build")  # TMPDIR may be in memory.
    with Node("confman") as node, valkey() as peer:
        servers = [Confman(node), peer]
        row("a read", servers, False, seconds)
        row("a durable write", servers, True, seconds)
        node.kill()  # A clean stop would write a checkpoint.


if __name__ == "__main__":
    main()
