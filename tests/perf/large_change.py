"""An import and a promotion of many configs, beside subscribers, writers, a reader and a lease.

    large_change.py [--configs 5000,25000] [--rounds 3] [--regions 2] [BINARY ...]

It runs against any release. Without a BINARY it measures ./confman, or CONFMAN_BIN.

A region of three members has the environments staging, prod and its child prod-eu; a second region
has one member. A file is imported into staging, and then promoted to prod, both through a follower.
50 different subscriptions are spread over the members. Meanwhile, each in a process of its own, a
writer and a linearizable reader use a follower, and a lease of 2 s is kept alive. The writer writes
either a config outside the change, or one that the change also writes. Each figure is the median
of the rounds, except that elections, expired leases and failed requests are added up.
"""
import argparse
import collections
import contextlib
import http.client
import json
import multiprocessing
import os
import statistics
import time
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from multiprocessing.synchronize import Event
from typing import Any, NamedTuple

from lib.cluster import Member
from lib.node import confman_bin, wait_until
from lib.regions import Federation

SERVICES = 30
LEASE_S = 2
PAUSE_S = 0.005     # between the requests of the writer, and of the reader
SECONDS = 180       # only ends a hang
CONTESTED = "app/s00/k00000"
Figures = dict[str, float]


class Scope(NamedTuple):
    environment: str
    prefix: str
    resolves: bool = False


# 17 subscriptions follow staging, 16 prod and 17 its child. In each environment two get everything,
# and four get resolved views, as an SDK does.
SCOPES = [scope for environment, services in (("staging", 11), ("prod", 10), ("prod-eu", 11))
          for scope in (Scope(environment, ""), Scope(environment, "app/"),
                        Scope(environment, "app/s1", True),
                        *(Scope(environment, "app/s%02d/" % i, i < 3)
                          for i in range(services + 3)))]
assert len(set(SCOPES)) == 50


def key_of(i: int) -> str:
    return "app/s%02d/k%05d" % (i % SERVICES, i)


def follow(port: int, scope: Scope, count: int, results: Connection) -> None:
    """Reports when all its configs have arrived, and in how many messages. It searches the text
    instead of parsing it, to leave the processors to the servers."""
    os.nice(10)
    missing = sum(key_of(i).startswith(scope.prefix) for i in range(1, count))
    link = http.client.HTTPConnection("127.0.0.1", port, timeout=SECONDS)
    link.request("GET", "/v1/subscribe?environment=%s&prefix=%s%s" % (
        scope.environment, scope.prefix, "&resolve=true" * scope.resolves))
    stream, messages, pieces = link.getresponse(), 0, []
    assert stream.status == 200, stream.read()
    results.send("ready")
    while missing > 0:
        pieces.append(stream.read1(1 << 20))
        assert pieces[-1], "the stream of %s has ended" % (scope,)
        if b"\n" not in pieces[-1]:
            continue
        *lines, rest = b"".join(pieces).split(b"\n")
        pieces = [rest]
        for line in lines:
            assert not line.startswith(b'data: {"type":"error"'), line
            found = line.count(b'"imported ')
            missing, messages = missing - found, messages + (found > 0)
    results.send((time.monotonic(), messages))
    while stream.read1(1 << 20):
        pass


def repeat(port: int, request: Callable[[int], tuple[str, str, Any]], pause_s: float, stop: Event,
           results: Connection) -> None:
    """Reports the longest time that a request took, and how many failed."""
    link = http.client.HTTPConnection("127.0.0.1", port, timeout=SECONDS)
    longest, failed, n = 0.0, 0, 0
    results.send("ready")
    while not stop.is_set():
        method, path, body = request(n := n + 1)
        began = time.monotonic()
        link.request(method, path, body and json.dumps(body), {"content-type": "application/json"})
        answer = link.getresponse()
        answer.read()
        longest, failed = max(longest, time.monotonic() - began), failed + (answer.status >= 300)
        time.sleep(pause_s)
    results.send((longest * 1000, failed))


@contextlib.contextmanager
def process(target: Callable[..., None], *args: Any) -> Iterator[Connection]:
    ours, theirs = multiprocessing.Pipe()
    child = multiprocessing.get_context("fork").Process(target=target, args=(*args, theirs))
    child.start()
    theirs.close()
    try:
        ours.recv()
        yield ours
    finally:
        child.kill()
        child.join()


def cpu_s(members: list[Member]) -> float:
    ticks = 0
    for m in members:
        with open("/proc/%d/stat" % m.process.pid, encoding="ascii") as f:
            ticks += sum(map(int, f.read().split()[13:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def raft_state(m: Member) -> tuple[int, bool]:
    """Returns the member's term, and whether it leads."""
    status = m.rest.post("/v3/maintenance/status", {})
    return int(status["raftTerm"]), status["leader"] == status["header"]["member_id"]


class Bench(contextlib.ExitStack):
    def __init__(self, count: int, regions: int) -> None:
        super().__init__()
        self.count, self.regions = count, regions

    def start(self) -> None:
        federation = self.enter_context(Federation(**dict(list(dict(eu=3, us=1).items())
                                                          [:self.regions])))
        regions = federation.join() if self.regions > 1 else federation.ready()
        self.members, self.remote = regions[0].members, regions[-1].door
        self.followers = [m for m in self.members if not raft_state(m)[1]]
        self.rest = self.followers[0].rest
        for name, parent in ("staging", "default"), ("prod", "default"), ("prod-eu", "prod"):
            self.rest.put("environments/" + name, dict(parent=parent))
        self.rest.put("config/other", dict(value="first"))
        for m in self.members:
            m.rest.get("config/other?consistency=linearizable")

    def bystanders(self, stack: contextlib.ExitStack, written: str, lease: str,
                   stop: Event) -> list[Connection]:
        port = self.followers[-1].port
        requests = (
            (lambda n: ("PUT", "/v1/config/" + written, dict(value="steady %d" % n)), PAUSE_S),
            (lambda n: ("GET", "/v1/config/other?consistency=linearizable", None), PAUSE_S),
            (lambda n: ("POST", "/v3/lease/keepalive", dict(ID=lease)), LEASE_S / 3))
        return [stack.enter_context(process(repeat, port, *r, stop)) for r in requests]

    def has_arrived_remotely(self, environment: str) -> bool:
        last = max(map(key_of, range(self.count - SERVICES, self.count)))
        return bool(self.remote.rest.ask("GET", "config/%s?environment=%s" % (last, environment))
                    .status == 200)

    def measure(self, path: str, body: Any, environment: str, contested: bool) -> Figures:
        stop, term = multiprocessing.Event(), raft_state(self.members[0])[0]
        written = CONTESTED + "?environment=" + environment if contested else "other"
        with contextlib.ExitStack() as stack:
            followed = [stack.enter_context(process(
                follow, self.members[i % 3].port, scope,
                self.count if scope.environment.startswith(environment) else 0))
                for i, scope in enumerate(SCOPES)]
            lease = self.rest.post("/v3/lease/grant", dict(TTL=LEASE_S))["ID"]
            others = self.bystanders(stack, written, lease, stop)
            cpu_before, began = cpu_s(self.members), time.monotonic()
            answer = self.rest.ask("POST", path, body)
            answered = time.monotonic()
            if answer.status != 200:
                print("  refused after %.1f s: %r" % (answered - began, answer), flush=True)
                return dict(failed=1)
            arrivals = [results.recv() for results in followed]
            wait_until(lambda: self.has_arrived_remotely(environment), SECONDS, "it is replicated")
            replicated, cpu = time.monotonic(), cpu_s(self.members) - cpu_before
            left_s = int(self.rest.post("/v3/lease/timetolive", dict(ID=lease)).get("TTL", 0))
            stop.set()
            writer, reader, keeper = (results.recv() for results in others)
        return dict(response_s=answered - began, subscribers_s=max(arrivals)[0] - began,
                    regions_s=replicated - began, cpu_s=cpu, write_ms=writer[0], read_ms=reader[0],
                    messages=max(n for _, n in arrivals),
                    elections=raft_state(self.members[0])[0] - term, expired=left_s < 0,
                    failed=writer[1] + reader[1] + keeper[1])

    def run(self, contested: bool) -> Iterator[tuple[str, Figures]]:
        file = {key_of(i): "imported %d for a benchmark" % i for i in range(self.count)}
        file[CONTESTED] = "from the file"
        imported = self.measure("import?format=json&prefix=&environment=staging&change_log=bench",
                                json.dumps(file).encode(), "staging", contested)
        yield "import", imported
        if "response_s" in imported:
            promotion = {"from": "staging", "to": "prod", "configs": ["app/"],
                         "change_log": "bench"}
            yield "promotion", self.measure("promote", promotion, "prod", contested)


MEDIANS = "response_s", "subscribers_s", "regions_s", "cpu_s", "write_ms", "read_ms", "messages"
SUMS = "elections", "expired", "failed"


def print_row(name: str, rounds: list[Figures]) -> None:
    cells = ["%*.*f" % (len(f), 2 * f.endswith("_s"),
                        statistics.median([r[f] for r in rounds if f in r] or [float("nan")]))
             for f in MEDIANS]
    cells += ["%*d" % (len(f), sum(r.get(f, 0) for r in rounds)) for f in SUMS]
    print("%-38s" % name, *cells, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--configs", default="5000,25000")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--regions", type=int, default=2, choices=(1, 2))
    parser.add_argument("--writer", choices=("outside", "inside"))
    parser.add_argument("binaries", nargs="*", metavar="BINARY", default=[confman_bin()])
    options = parser.parse_args()
    for binary in options.binaries:
        os.environ["CONFMAN_BIN"] = os.path.abspath(binary)
        print("%s\n%-38s" % (binary, ""), *MEDIANS, *SUMS, flush=True)
        for count in map(int, options.configs.split(",")):
            for writer in [options.writer] if options.writer else ["outside", "inside"]:
                rounds = collections.defaultdict(list)
                for _ in range(options.rounds):
                    with Bench(count, options.regions) as bench:
                        bench.start()
                        for change, figures in bench.run(writer == "inside"):
                            rounds[change].append(figures)
                for change, results in rounds.items():
                    print_row("%s of %d, writer %s" % (change, count, writer), results)
    print("load average %.1f" % os.getloadavg()[0])


if __name__ == "__main__":
    main()
