"""How long a small read and /health wait during another user's burst of 2,000 bulk requests.

    tests/py tests/perf/burst.py [--requests 2000] [--only ofrep,flags,spring] [--verbose]

The server has TLS and authentication, and all clients have one address. Each kind of burst is sent
on as many HTTP/1.1 connections, and as streams of ten HTTP/2 connections, to a server without and
with network threads. The reads follow the last request at once, in turn on an open and on a new
connection. The figure is the longest wait, in the CPU time of the server's core thread and by the
clock. The burst is dropped after the reads. CONFMAN_BIN names the server.
"""
import argparse
import contextlib
import resource
import socket
import ssl
import struct
import time

from lib import http2
from lib.node import Node
from lib.pipelined import encode
from lib.projects import FLAG, enable_auth

OBJECTS, HTTP2_CONNECTIONS, READS = 5000, 10, 4
BURSTS = dict(ofrep=("POST", "/ofrep/v1/evaluate/flags", "bulk evaluations of 5,000 flags"),
              flags=("GET", "/v1/flags?environment=prod&prefix=busy.", "lists of 1,000 flags"),
              spring=("GET", "/spring/busy/prod", "Spring reads of 5,000 configs"))


def prepare(node):
    """Returns the keys of the two projects."""
    root, keys = enable_auth(node), []
    for project in "busy", "other":
        root.put("projects/" + project, {})
        keys.append(root.post("projects/%s/keys" % project, dict(environment="prod"))["key"])
    users = (["user-%d-%d" % (i, k) for k in range(5)] for i in range(OBJECTS))
    root.post("import?format=flags&environment=prod", dict(flags={
        "busy.f%d" % i: dict(FLAG, targeting={"if": [{"in": [{"var": "targetingKey"}, names]},
                                                     "on", None]})
        for i, names in enumerate(users)}))
    root.post("import?format=json&environment=prod&prefix=busy/",
              {"k%d" % i: i for i in range(OBJECTS)})
    root.put("config/other/small?environment=prod", dict(value=1))
    return keys


class Server:
    def __init__(self, node):
        self.node, self.sessions = node, {}
        self.busy, self.other = prepare(node)
        self.contexts = {name: ssl.create_default_context(cafile=node.cert)
                         for name in ("http/1.1", "h2")}
        for name, context in self.contexts.items():
            context.set_alpn_protocols([name])
            context.set_ecdh_curve("prime256v1")    # The default can cost ten times as much.

    def connect(self, protocol="http/1.1"):
        raw = socket.create_connection(("127.0.0.1", self.node.port), 120)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # A reset drops the requests, which a normal close would not.
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        return self.contexts[protocol].wrap_socket(raw, server_hostname="localhost",
                                                   session=self.sessions.get(protocol))

    def clocks_ms(self):
        with open("/proc/%d/schedstat" % self.node.process.pid, encoding="ascii") as f:
            return int(f.read().split()[0]) / 1e6, time.monotonic() * 1000

    def read(self, link, path, token):
        link.sendall(encode("GET", path, None, token and {"Authorization": "Bearer " + token}))
        answer = link.recv(65536)
        assert answer.startswith(b"HTTP/1.1 200"), answer
        self.sessions["http/1.1"] = link.session

    def send_burst(self, stack, protocol, method, path, count):
        headers = {"authorization": "Bearer " + self.busy}
        bodies = [dict(context=dict(targetingKey="u%d" % i)) for i in range(count)]
        requests = [encode(method, path, body, headers) for body in bodies]
        if protocol == "h2":
            fields = {":method": method, ":scheme": "https", ":path": path,
                      ":authority": "localhost", "content-type": "application/json", **headers}
            head = b"".join(http2.literal(k.encode(), v.encode()) for k, v in fields.items())
            requests = [http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) + b"".join(
                http2.frame(http2.HEADERS, http2.END_HEADERS, 2 * i + 1, head) +
                http2.frame(http2.DATA, http2.END_STREAM, 2 * i + 1, request.split(b"\r\n\r\n")[1])
                for i, request in enumerate(requests[first::HTTP2_CONNECTIONS]))
                for first in range(HTTP2_CONNECTIONS)]
        links = [stack.enter_context(self.connect(protocol)) for _ in requests]
        reader = stack.enter_context(self.connect())
        self.read(reader, "/health", None)
        for link, request in zip(links, requests):
            link.sendall(request)
        return reader

    def measure(self, protocol, method, path, count):
        """Returns each read's wait, in CPU time and by the clock."""
        assert len(self.node.rest.expect(
            200, method, path, dict(context={}), token=self.busy).body) > 10 * OBJECTS
        waits = []
        with contextlib.ExitStack() as stack:
            reader = self.send_burst(stack, protocol, method, path, count)
            for i in range(2 * READS):
                before = self.clocks_ms()
                link = stack.enter_context(self.connect()) if i % 2 else reader
                self.read(link, *(("/health", None) if i & 2 else
                                  ("/v1/config/other/small?environment=prod", self.other)))
                waits.append([b - a for a, b in zip(before, self.clocks_ms())])
        return waits


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("--requests", type=int, default=2000)
    parser.add_argument("--only", default=",".join(BURSTS))
    parser.add_argument("--verbose", action="store_true")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    waits = {name: [] for name in options.only.split(",")}
    for threads in "0", "1":
        with Node(tls=True, args=("--network-threads", threads, "--bcrypt-cost", "4",
                                  "--head-timeout-ms", "120000")) as node:
            server = Server(node)
            for name, protocol in ((n, p) for n in waits for p in ("h2", "http/1.1")):
                seen = server.measure(protocol, *BURSTS[name][:2], options.requests)
                waits[name] += seen
                if options.verbose:
                    print(name, protocol, threads, *("%.0f/%.0f" % tuple(w) for w in seen),
                          flush=True)
    for name, seen in waits.items():
        cpu_ms, wall_ms = map(max, zip(*seen))
        print(f"| a small read during another user's burst of {options.requests:,} "
              f"{BURSTS[name][2]} | waits up to {wall_ms:.0f} ms ({cpu_ms:.0f} ms of the server's "
              "CPU) | 50 ms |")


if __name__ == "__main__":
    main()
