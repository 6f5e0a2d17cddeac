"""What subscriptions of resolved configs cost the server: for a change, and for a reconnect.

    tests/py tests/perf/views.py [--size 10000] [--changes 100]

The server has TLS and authentication, and CONFMAN_BIN names it. A figure is the CPU time of all its
threads, from the write until every subscriber has the change. A project's configs are inherited,
one in ten refers to another, and one in 50 to a secret. Each subscriber has a key of its own.
"""
import argparse
import contextlib
import http.client
import itertools
import json
import statistics
import tempfile
from collections.abc import Callable
from typing import Any

from delivery import cpu_us  # type: ignore[attr-defined]
from lib.node import make_certificate
from lib.projects import enable_auth
from lib.seal import sealed_node

SMALL, KEYS, OTHER_PROJECTS, RECONNECTS, ROUNDS, CHANGES_PER_TXN = 50, 20, 200, 10, 5, 100
NUMBERS = itertools.count()


class Server:
    def __init__(self, node: Any) -> None:
        self.node, self.root = node, enable_auth(node)
        self.connection = self.root.connect()

    def call(self, method: str, path: str, body: Any) -> Any:
        self.connection.request(method, "/v1/" + path, json.dumps(body), self.root.headers)
        response = self.connection.getresponse()
        text = response.read()
        assert response.status < 300, (path, text)
        return json.loads(text)

    def cost_us(self, action: Callable[[], object], count: int) -> float:
        costs = []
        for _ in range(ROUNDS):
            before = cpu_us(self.node.process.pid)
            for _ in range(count // ROUNDS):
                action()
            costs.append((cpu_us(self.node.process.pid) - before) / (count // ROUNDS))
        return statistics.median(costs)


class Stream:
    def __init__(self, project: "Project", key: str, more: str = "") -> None:
        self.connection: http.client.HTTPConnection = project.server.root.connect()
        self.connection.request(
            "GET", f"/v1/subscribe?resolve=true&prefix={project.name}/" + more,
            headers={"authorization": "Bearer " + key, "accept": "text/event-stream",
                     "x-confman-client": f"app; instance={next(NUMBERS)}"})
        response = self.connection.getresponse()
        assert response.status == 200, response.read()
        self.response, self.pending, self.bytes = response, bytearray(), 0
        head = json.loads(self.view()[6:].partition(b',"configs"')[0] + b"}")
        self.runs = f"&runs={head['revision']}"
        self.digest = "&digest=" + head["digest"] if "digest" in head else ""

    def view(self) -> bytes:
        while True:
            searched = 0
            while (end := self.pending.find(b"\n", searched) + 1) == 0:
                searched = len(self.pending)
                self.pending += self.response.read1(1 << 20)
                assert len(self.pending) > searched, "the stream has ended"
            line = bytes(self.pending[:end])
            del self.pending[:end]
            self.bytes += end
            assert not line.startswith((b"event: error", b"event: denied")), self.pending
            if line.startswith(b'data: {"type":"view"'):
                return line

    def close(self) -> None:
        self.response.close()
        self.connection.close()


class Project:
    def __init__(self, server: Server, name: str, size: int) -> None:
        self.server, self.name = server, name
        self.streams: list[Stream] = []
        server.call("PUT", "projects/" + name, dict(environments=["base", "prod"]))
        for folder in "base", "prod":
            server.call("PUT", f"secrets/{folder}/db?namespace={name}",
                        dict(data=dict(password="pw")))
        changes = [dict(key=f"{name}/key{i}", value=self.value(i)) for i in range(size)]
        for i in range(0, size, CHANGES_PER_TXN):
            server.call("POST", "txn?environment=base",
                        dict(changes=changes[i:i + CHANGES_PER_TXN]))

    def value(self, i: int) -> str:
        if i % 50 == 49:
            return "${secret:%s/@env/db#password}" % self.name
        return "//${%s/key%d}" % (self.name, i - 1) if i % 10 == 1 else f"host-{i}.example"

    def add_key(self) -> str:
        return str(self.server.call("POST", f"projects/{self.name}/keys",
                                    dict(environment="prod", name=f"app{next(NUMBERS)}"))["key"])

    def subscribe(self, count: int) -> None:
        self.streams += [Stream(self, key) for key in [self.add_key() for _ in range(count)]]

    def change(self) -> None:
        """Changes one inherited config, to which another refers."""
        value = f"host-{next(NUMBERS)}.changed"
        self.server.call("PUT", f"config/{self.name}/key0?environment=base", dict(value=value))
        for stream in self.streams:
            while value.encode() not in stream.view():
                pass

    def roll_out(self) -> None:
        """Starts a rollout that stays in its first wave."""
        self.server.call("POST", "rollouts?environment=base", dict(
            changes=[dict(key=f"{self.name}/key2", value="new")], bake_s=3600, beside=True,
            waves=[dict(percent=50)]))


def reconnect_cost(project: Project, has_digest: bool) -> tuple[float, int]:
    """Returns the microseconds and the bytes."""
    server, key = project.server, project.add_key()
    with contextlib.closing(Stream(project, key)) as first:
        def reconnect() -> int:
            more = first.runs + first.digest * has_digest
            with contextlib.closing(Stream(project, key, more)) as stream:
                return stream.bytes
        # Each reconnect must find out whether it has missed a change of one of its secrets.
        server.call("PUT", "secrets/prod/db?namespace=other0", dict(data=dict(password="new")))
        return server.cost_us(reconnect, RECONNECTS), reconnect()


def row(work: str, figure: str, goal: str) -> None:
    print(f"| {work} | {figure} | {goal} |", flush=True)


def measure(server: Server, size: int, count: int) -> None:
    server.call("PUT", "environments/base", {})
    server.call("PUT", "environments/prod", dict(parent="base"))
    small, large = Project(server, "small", SMALL), Project(server, "large", size)
    others = [Project(server, f"other{i}", SMALL) for i in range(OTHER_PROJECTS)]
    other_keys = [other.add_key() for other in others]

    alone = server.cost_us(small.change, 5 * count)
    streams = [Stream(other, key) for other, key in zip(others, other_keys)]
    beside = server.cost_us(small.change, 5 * count)
    row(f"a config write while {OTHER_PROJECTS} other projects subscribe, beside none",
        f"{beside / alone:.2f} times ({beside:.0f} and {alone:.0f} µs)", "1.5 times")
    for stream in streams:
        stream.close()

    def compare(case: str, count: int) -> None:
        few, many = (server.cost_us(project.change, count) for project in (small, large))
        row(f"one changed config, subscription of {size:,} beside {SMALL}: server, {case}",
            f"{many / few:.2f} times ({many:,.0f} and {few:,.0f} µs)", "2 times")

    for project in small, large:
        project.subscribe(1)
    compare("one key", count)
    for project in small, large:
        project.subscribe(KEYS - 1)
    compare(f"{KEYS} keys", count // 4)

    few, _ = reconnect_cost(small, True)
    (many, sent), (whole, all_sent) = reconnect_cost(large, True), reconnect_cost(large, False)
    row(f"a reconnect to {size:,} unchanged configs, with a handshake: server",
        f"{sent:,} bytes, {many:,.0f} µs ({many / few:.2f} times as for {SMALL}); without the "
        f"digest {all_sent:,} bytes, {whole:,.0f} µs", "no configs")
    for project in small, large:
        project.roll_out()
    compare(f"{KEYS} keys, during a rollout", count // 4)
    for stream in small.streams + large.streams:
        stream.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=int, default=10000)
    parser.add_argument("--changes", type=int, default=100)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cert, key = make_certificate(folder)
        node = sealed_node(args=["--cert-file", cert, "--key-file", key, "--bcrypt-cost", "4"])
        node.cert = cert
        with node:
            measure(Server(node), options.size, options.changes)


if __name__ == "__main__":
    main()
