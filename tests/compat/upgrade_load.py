"""Clients that keep working while rolling_upgrade.py restarts the servers."""
import collections
import contextlib
import http.client
import itertools
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Any

import grpc

from lib.http_client import Answer
from lib.node import wait_until

PAUSE_SECONDS = 0.1
ROUNDS = 3      # that each client makes through each server, in each phase


class Retryable(Exception):
    """What a client must expect of a restart. The outcome of a write is unknown."""


def accepted(answer: Answer) -> Any:
    """Returns the body of a success."""
    if answer.status in (503, 504):
        code = answer.json.get("code") if "problem" in answer.headers["content-type"] else None
        if code not in ("level", "sealed"):
            raise Retryable(code or f"HTTP {answer.status}")
    assert answer.status < 300, f"HTTP {answer.status} {answer.text}"
    return answer.parsed


class Client(threading.Thread):
    """Calls `request(server, n)` for n = 0, 1 and so on, with the servers in turn. A client that
    writes has `stored(server, n)`, which tells whether the write is there."""

    def __init__(self, name: str, servers: list, request: Callable[[Any, int], Any],
                 stored: Callable[[Any, int], bool] | None = None) -> None:
        super().__init__(name=name)
        self.servers, self.request, self.stored = servers, request, stored
        self.acknowledged: list[int] = []
        self.times: list[float] = []    # of the acknowledgements
        self.retryable: collections.Counter = collections.Counter()
        self.refusals: list[str] = []
        self.stopping = threading.Event()

    def run(self) -> None:
        for n, server in enumerate(itertools.cycle(self.servers)):
            if self.stopping.wait(PAUSE_SECONDS):
                return
            try:
                self.request(server, n)
                self.acknowledged.append(n)
                self.times.append(time.monotonic())
            except Exception as error:
                if cause := self.retryable_cause(error):
                    self.retryable[cause] += 1
                else:
                    self.refusals.append(f"{self.name} at {server.name}: {error!r}")

    @staticmethod
    def retryable_cause(error: Exception) -> str | None:
        if isinstance(error, grpc.RpcError):
            return "gRPC unavailable" if error.code() == grpc.StatusCode.UNAVAILABLE else None
        if isinstance(error, (OSError, http.client.HTTPException)):
            return "no connection"
        return str(error) if isinstance(error, Retryable) else None

    def stop(self) -> None:
        self.stopping.set()
        self.join()

    def lost_writes(self) -> list[str]:
        """Each write is looked for at another server than the one that took it."""
        return [f"{self.name}: write {n} is lost" for n in self.acknowledged
                if self.stored and not self.stored(self.servers[(n + 1) % len(self.servers)], n)]


def longest_gap(times: list[float]) -> float:
    return max((b - a for a, b in itertools.pairwise(times)), default=0)


class Load(contextlib.ExitStack):
    def __init__(self, clients: list[Client]) -> None:
        super().__init__()
        self.clients = clients
        for client in clients:
            client.start()
            self.callback(client.stop)

    def await_progress(self) -> None:
        """Waits until each server has answered each client some more times."""
        for client, start in [(client, len(client.acknowledged)) for client in self.clients]:
            def has_advanced() -> bool:
                assert not client.refusals, client.refusals[0]
                turns = [n % len(client.servers) for n in client.acknowledged[start:]]
                return all(turns.count(i) >= ROUNDS for i in range(len(client.servers)))
            wait_until(has_advanced, 60, client.name + " is served")

    def check(self, title: str) -> None:
        """Prints the counts, and fails if a write is lost or a client was refused."""
        faults: list[str] = []
        causes: collections.Counter = collections.Counter()
        print(f"\n| {title:44} | acknowledged | lost | refused | retryable |")
        for c in self.clients:
            missing = c.lost_writes()
            print(f"| {c.name:44} | {len(c.acknowledged):12} | "
                  f"{len(missing) if c.stored else '':4} | {len(c.refusals):7} | "
                  f"{c.retryable.total():9} |")
            faults += missing[:5] + c.refusals[:5]
            causes += c.retryable
        print("| retryable:", ", ".join(f"{n} {cause}" for cause, n in causes.most_common()))
        writers = [c for c in self.clients if c.stored]
        print(f"| {sum(len(c.times) for c in writers)} writes; the longest gap was "
              f"{longest_gap(sorted(t for c in writers for t in c.times)):.2f} s, and for one "
              f"client {max(longest_gap(c.times) for c in writers):.2f} s")
        assert not faults, "\n".join(faults)


class Application:
    """A process that prints each value that it gets."""

    def __init__(self, name: str, command: list[str], env: dict[str, str], folder: str) -> None:
        self.name, self.path = name, f"{folder}/{name}.out"
        with open(self.path, "wb") as out:
            self.process = subprocess.Popen(command, env=env, cwd=folder, stdout=out, stderr=out,
                                            stdin=subprocess.DEVNULL)

    def await_line(self, line: str) -> None:
        def output() -> str:
            with open(self.path, encoding="utf-8") as f:
                return f.read()
        try:
            wait_until(lambda: line in output().splitlines() or self.process.poll() is not None,
                       60, f"{self.name} prints {line}")
            assert self.process.poll() is None, self.name + " has ended"
        except AssertionError as error:
            error.add_note(output()[-2000:])
            raise

    def close(self) -> None:
        self.process.terminate()
        self.process.wait()
