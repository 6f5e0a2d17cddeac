"""How long a wave takes to reach its clients, beside a plain write and a rollback.

    rollouts.py [--clients 1000] [--rounds 10]      CONFMAN_BIN names the server

Times run from the request (of a wave: from the leader's decision, as its log has it) to the
arrival at each client. The clients are sockets of this one process, which adds to them.
"""
import argparse
import datetime
import os
import resource
import select
import socket
import threading
import time

from lib.fleet import ask
from lib.node import Node


class Clients:
    def __init__(self, node, count):
        self.poll, self.sockets = select.epoll(), {}
        for i in range(count):
            s = socket.create_connection(("127.0.0.1", node.port))
            s.sendall(b"GET /v1/subscribe?prefix= HTTP/1.1\r\nhost: localhost\r\n"
                      b"x-confman-client: shop; instance=i%d; host=h%d; zone=a\r\n\r\n" % (i, i))
            self.sockets[s.fileno()] = s
            self.poll.register(s, select.EPOLLIN)
        self.hear(b"subscribed")

    def hear(self, word):
        """When each has heard it, by the wall clock."""
        times = []
        while len(times) < len(self.sockets):
            ready = self.poll.poll(60)
            assert ready, "%d clients have heard %s" % (len(times), word)
            times += [time.time() for fd, _ in ready if word in os.read(fd, 65536)]
        return times


def cpu_ms(node):
    with open("/proc/%d/schedstat" % node.process.pid) as f:
        return int(f.read().split()[0]) / 1e6


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=10)
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    delays, cpu = {}, {}
    with Node(args=["--subscribe-rate", "100000"]) as node:
        clients = Clients(node, options.clients)

        def measure(name, method, path, body):
            answers, used, began = [], cpu_ms(node), time.time()
            asker = threading.Thread(target=lambda: answers.append(
                ask(node.endpoint, method, path, body)[1]))
            asker.start()
            times = clients.hear(b'"changes"')
            cpu.setdefault(name, []).append(cpu_ms(node) - used)
            asker.join()
            if name == "wave":
                log = ask(node.endpoint, "GET", "/v1/rollouts/%d" % answers[0]["id"])[1]["log"]
                began = datetime.datetime.fromisoformat(log[1]["time"]).timestamp()
            delays.setdefault(name, []).extend((t - began) * 1000 for t in times)
            return answers[0]
        for n in range(options.rounds):
            measure("write", "PUT", "/v1/config/a", dict(value=n))
            r = measure("wave", "POST", "/v1/rollouts", dict(
                changes=[dict(key="a", value=-1)], waves=[dict(where=dict(zone="a"))]))
            measure("rollback", "POST", "/v1/rollouts/%d:abort" % r["id"], {})
        for s in clients.sockets.values():
            s.close()
    print("%d clients, %d rounds, load average %.1f" % (
        options.clients, options.rounds, os.getloadavg()[0]))
    for name, found in delays.items():
        found.sort()
        print("%-9s p50 %6.1f ms   p99 %6.1f ms   server CPU %5.1f ms%s" % (
            name, found[len(found) // 2], found[len(found) * 99 // 100],
            sorted(cpu[name])[options.rounds // 2], ", with the start" * (name == "wave")))


if __name__ == "__main__":
    main()
