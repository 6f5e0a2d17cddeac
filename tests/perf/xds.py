"""How soon a changed endpoint reaches many xDS clients, and what that costs the server.

    xds.py [--clients 1000] [--services 100] [--endpoints 100] [--changes 40]

Each client has its own connection and subscribes to the endpoints of all services. A time runs from
before the registration is sent until this one process has read the client's response.
"""
import argparse
import concurrent.futures
import os
import pathlib
import resource
import select
import socket
import time

from lib.mesh_kit import ADS, ENDPOINTS, Api, field, values
from lib.node import Node

DATA, HEADERS, SETTINGS, WINDOW = 0, 1, 4, 8
WIDE = (1 << 30).to_bytes(4, "big")


def frame(kind, body, stream=1, flags=0):
    return len(body).to_bytes(3, "big") + bytes([kind, flags, 0, 0, 0, stream]) + body


class Client:
    def __init__(self, port, delta, names):
        self.link = socket.create_connection(("127.0.0.1", port), 60)
        self.link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.delta, self.names, self.raw, self.data = delta, names, bytearray(), bytearray()
        head = {":method": "POST", ":scheme": "http", ":authority": "localhost",
                ":path": ADS + ("Delta" if delta else "Stream") + "AggregatedResources",
                "content-type": "application/grpc"}
        block = "".join(f"\0{len(k):c}{k}{len(v):c}{v}" for k, v in head.items()).encode()
        self.link.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, b"\0\4" + WIDE, 0)
                          + frame(WINDOW, WIDE, 0) + frame(HEADERS, block, flags=4))
        self.send(names)

    def send(self, fields):
        fields += field(2 if self.delta else 4, ENDPOINTS)
        self.link.sendall(frame(DATA, len(fields).to_bytes(5, "big") + fields))

    def read(self):
        """Whether a response is complete."""
        more = self.link.recv(65536)
        assert more, "the server closed the connection"
        self.raw += more
        while len(self.raw) >= (end := 9 + int.from_bytes(self.raw[:3], "big")):
            if self.raw[3] == DATA:
                self.data += self.raw[9:end]
            del self.raw[:end]
        return len(self.data) >= 5 + int.from_bytes(self.data[:5], "big")

    def acknowledge(self):
        response, self.data = bytes(self.data[5:]), bytearray()
        nonce, = values(response, 5)
        self.send(field(6, nonce) if self.delta else field(5, nonce) + self.names)
        return response


def usage(node):
    """Processor time of the core thread in ms, and resident MB."""
    proc = pathlib.Path(f"/proc/{node.process.pid}")
    return (int((proc / "schedstat").read_text().split()[0]) / 1e6,
            int((proc / "statm").read_text().split()[1]) * resource.getpagesize() >> 20)


def measure(node, o, delta):
    names = b"".join(field(3, f"default/s{i}") for i in range(o.services))
    clients, poll, times = {}, select.epoll(), []
    while len(clients) < o.clients:
        for c in [Client(node.port, delta, names) for _ in range(10)]:
            while not c.read():
                pass
            c.acknowledge()
            clients[c.link.fileno()] = c
            poll.register(c.link, select.EPOLLIN)
    before = usage(node)[0]
    for i in range(o.changes):
        time.sleep(0.05)
        began = time.monotonic()
        Api(node).register(f"s{i % o.services}", 60000 + 2 * i + delta)
        while len(times) < (i + 1) * len(clients):
            ready = poll.poll(60)
            assert ready, "a client got no response"
            times += [time.monotonic() - began for fd, _ in ready if clients[fd].read()]
        responses = [c.acknowledge() for c in clients.values()]
        assert len(values(responses[0], 2)) == 1, "more than the changed service travelled"
    times.sort()
    cpu, memory = usage(node)
    print("%-18s p50 %.0f ms, p99 %.0f ms; %d bytes to each; server: %.0f ms a change, %d MB" % (
        "delta" if delta else "state of the world", 1000 * times[len(times) // 2],
        1000 * times[len(times) * 99 // 100], len(responses[0]), (cpu - before) / o.changes,
        memory), flush=True)
    for c in clients.values():
        c.link.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in dict(clients=1000, services=100, endpoints=100, changes=40).items():
        parser.add_argument("--" + name, type=int, default=default)
    o = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    with Node() as node, concurrent.futures.ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda i: Api(node).register(f"s{i % o.services}", 1000 + i // o.services),
                      range(o.services * o.endpoints)))
        print(f"{o.clients} clients, {o.services} services of {o.endpoints} endpoints; "
              f"server {usage(node)[1]} MB without clients; load {os.getloadavg()[0]:.1f}")
        for delta in (False, True):
            measure(node, o, delta)


if __name__ == "__main__":
    main()
