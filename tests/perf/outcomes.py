"""The CPU that three members spend on clients that report outcomes during a flag's rollout.

    outcomes.py [--clients 10000] [--cells 64] [--seconds 20]      CONFMAN_BIN names the server

Each client has a connection of its own and a project's key, and reports every five seconds. With
64 cells, about 90 of its users in that time were in one of the two groups.
"""
import argparse
import json
import os
import random
import resource
import select
import socket
import time

from lib.cluster import Cluster, Member
from lib.node import wait_until
from lib.outcomes import METRIC, Reporter, counted, start_flag_rollout
from lib.projects import Team, enable_auth

INTERVAL_S = 5


def cpu_s(member: Member) -> float:
    folder = "/proc/%d/task" % member.process.pid
    total = 0
    for thread in os.listdir(folder):
        with open(f"{folder}/{thread}/schedstat") as f:
            total += int(f.read().split()[0])
    return total / 1e9


def counts(watch: str, cells: int, prng: random.Random) -> tuple[bytes, int]:
    """Returns a report's counts, and the number of their outcomes."""
    some = [[bucket, prng.randint(1, 2), *[int(prng.random() < 0.015)] * 2]
            for bucket in prng.sample(range(64), cells // 2)]
    both = [dict(watch=watch, metric="failed", group=g, cells=some) for g in ("new", "control")]
    return json.dumps(both, separators=(",", ":")).encode(), 2 * sum(cell[1] for cell in some)


def report(sockets: list[socket.socket], key: str, bodies: list[tuple[bytes, int]],
           seconds: int) -> int:
    """Returns the number of outcomes sent."""
    poll, began, sent, answered = select.epoll(), time.monotonic(), 0, 0
    for s in sockets:
        poll.register(s, select.EPOLLIN)

    def read(timeout: float) -> int:
        answers = [os.read(fd, 65536) for fd, _ in poll.poll(timeout)]
        assert all(a.startswith(b"HTTP/1.1 200") for a in answers), answers
        return sum(a.count(b"HTTP/1.1 200") for a in answers)

    total = len(sockets) * seconds // INTERVAL_S
    for i in range(total):
        while (wait := began + i * INTERVAL_S / len(sockets) - time.monotonic()) > 0:
            answered += read(wait)
        sequence, client = divmod(i, len(sockets))
        text, outcomes = bodies[i % len(bodies)]
        body = b'{"process":"p%d","sequence":%d,"counts":%s}' % (client, sequence, text)
        sockets[client].sendall(
            b"POST /v1/outcomes HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer %s\r\n"
            b"x-confman-client: shop; instance=i%d; host=h%d; zone=a\r\n"
            b"content-length: %d\r\n\r\n%s"
            % (key.encode(), client, client, len(body), body))
        sent += outcomes
    while answered < total:
        answered += read(1)
    return sent


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in dict(clients=10000, cells=64, seconds=20).items():
        parser.add_argument("--" + name, type=int, default=default)
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with Cluster(3, "confman") as cluster:
        members = [cluster.leader(), *cluster.followers()]
        team = Team(enable_auth(members[0]), "shop")
        owner = team.rest["owner"]
        for name in "failed", "timed-out", "retried", "abandoned":
            owner.post("projects/shop/metrics", dict(METRIC, name=name))
        rollout = start_flag_rollout(owner, "shop.cart", "dev")
        (watch,) = wait_until(Reporter(team.rest["dev"]).watches, 60, "there is a watch")
        for m in members:
            app = m.rest.using(token=team.tokens["dev"])
            wait_until(lambda: app.ask("POST", "outcomes", {}).json.get("watches"), 60, "a watch")
        prng = random.Random(1)
        bodies = [counts(watch["watch"], options.cells, prng) for _ in range(101)]
        sockets = [socket.create_connection(("127.0.0.1", members[i % 3].port))
                   for i in range(options.clients)]
        used, began = [cpu_s(m) for m in members], time.monotonic()
        sent = report(sockets, team.tokens["dev"], bodies, options.seconds)
        seconds = time.monotonic() - began
        used = [cpu_s(m) - before for m, before in zip(members, used)]
        reports = options.clients * options.seconds // INTERVAL_S
        print("%d clients, %.0f reports a second, %d cells each" % (
            options.clients, reports / seconds, options.cells))
        for m, role, cpu in zip(members, ("leader", "follower", "follower"), used):
            print("%-8s %4.1f%% of a core, %d MiB" % (role, 100 * cpu / seconds,
                                                      m.memory_kib() >> 10))
        print("%.0f us of all members for one report" % (sum(used) / reports * 1e6))
        wait_until(lambda: sum(counted(owner, rollout)) == sent, 60, "all outcomes are stored")
        print("%d outcomes are stored, by %d writes" % (
            sent, members[0].rest.metric("confman_outcome_writes_total")))


if __name__ == "__main__":
    main()
