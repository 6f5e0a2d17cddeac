"""What subscribers add to a flag write, and the memory that slow readers and waiters take.

    tests/py tests/perf/flag_readers.py [--only TEXT] [--network-threads N]

With TLS and authentication. A write's cost is the median of the server's CPU time, including the
work that follows the response. Memory is the growth of the server's peak resident size,
with a limit of 64 MiB. CONFMAN_BIN names the server.
"""
import argparse
import contextlib
import glob
import json
import resource
import socket
import ssl
import statistics
import time
from collections.abc import Callable, Iterator
from typing import Any

from lib import http2
from lib.consul import consul_node
from lib.node import peak_memory_kib
from lib.projects import enable_auth

PROJECTS, WRITES, SECONDS = 200, 25, 60
LIMIT = 64 << 20
SUBSCRIBE, BULK = "/v1/subscribe?topic=flags", "/ofrep/v1/evaluate/flags"
SYNC = b"/flagd.sync.v1.FlagSyncService/SyncFlags"

Row = tuple[str, str, str]


def flag(number: int) -> dict[str, Any]:
    rule = {"if": [{"in": [{"var": "country"}, ["DE", "X%d" % number]]}, "on", "off"]}
    return dict(variants=dict(on=True, off=False), defaultVariant="off", targeting=rule,
                metadata=dict(public=True))


class Server(contextlib.ExitStack):
    def __init__(self, threads: str, *args: str) -> None:
        super().__init__()
        self.node = self.enter_context(consul_node(tls=True, args=[
            "--bcrypt-cost", "4", "--subscribe-rate", "1000000", "--public-rate", "100000",
            "--network-threads", threads, *args]))
        self.root = enable_auth(self.node)
        self.token = self.root.headers["authorization"].split()[1]
        self.connection = self.enter_context(contextlib.closing(self.root.connect()))
        self.tls = {protocol: ssl.create_default_context(cafile=self.node.cert)
                    for protocol in ("http/1.1", "h2")}
        self.sessions: dict[str, Any] = {}
        for protocol, context in self.tls.items():
            context.set_alpn_protocols([protocol])
            # Resumed sessions spare this program most of its time. A ticket precedes the response.
            with self.connect(protocol) as s:
                s.sendall(http2.PREFACE if protocol == "h2" else b"GET / HTTP/1.0\r\n\r\n")
                s.recv(1)
                self.sessions[protocol] = s.session

    def ask(self, method: str, path: str, body: Any, token: str = "") -> Any:
        self.connection.request(method, path, json.dumps(body), dict(
            self.root.headers, authorization="Bearer " + (token or self.token)))
        answer = self.connection.getresponse()
        text = answer.read()
        assert answer.status < 300, (path, text)
        return json.loads(text)

    def add_key(self, project: str, **fields: Any) -> str:
        return self.ask("POST", "/v1/projects/%s/keys" % project,
                        dict(environment="prod", **fields))["key"]

    def add_project(self, name: str, flags: int = 0, configs: int = 0) -> str:
        """Returns the key of its application."""
        self.ask("PUT", "/v1/projects/" + name, dict(environments=["prod"]))
        changes: list[Any] = [dict(kind="flag", key="%s.f%d" % (name, i), value=flag(i))
                              for i in range(flags)]
        changes += [dict(key="%s/part%d/key%d" % (name, i // 50, i), value="host-%d.example" % i)
                    for i in range(configs)]
        for first in range(0, len(changes), 100):
            self.ask("POST", "/v1/txn?environment=prod", dict(changes=changes[first:first + 100]))
        return self.add_key(name)

    def connect(self, protocol: str, port: int = 0, slow: bool = False) -> ssl.SSLSocket:
        s = socket.socket()
        s.settimeout(SECONDS)
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if slow:    # Otherwise the kernel would take megabytes for each client.
            s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        s.connect(("127.0.0.1", port or self.node.port))
        return self.enter_context(self.tls[protocol].wrap_socket(
            s, server_hostname="localhost", session=self.sessions.get(protocol)))

    def send(self, request: bytes) -> ssl.SSLSocket:
        s = self.connect(protocol_of(request))
        s.sendall(request)
        return s

    def cpu_us(self) -> float:
        total = 0
        for path in glob.glob("/proc/%d/task/*/schedstat" % self.node.process.pid):
            with open(path, encoding="ascii") as f:
                total += int(f.read().split()[0])
        return total / 1000

    def rest(self, seconds: float) -> float:
        """Waits until the server has done almost nothing for that long. Returns its CPU time."""
        before = self.cpu_us()
        while True:
            time.sleep(seconds)
            if (now := self.cpu_us()) - before < seconds * 20000:
                return now
            before = now

    def write_us(self, project: str, pause: float = 0.01, writes: int = WRITES) -> float:
        costs, before = [], self.rest(0.1)
        for _ in range(writes):
            self.ask("PUT", "/v1/flags/%s.f1?environment=prod" % project, flag(time.time_ns()))
            now = self.rest(pause)
            costs.append(now - before)
            before = now
        return statistics.median(costs)

    def memory_for(self, count: int, request: bytes, then: Callable[[list[Any]], Any],
                   port: int = 0) -> str:
        """Sends the request on that many connections, whose own memory does not count."""
        sockets = [self.connect(protocol_of(request), port, slow=True) for _ in range(count)]
        self.rest(0.1)
        with open("/proc/%d/clear_refs" % self.node.process.pid, "w", encoding="ascii") as f:
            f.write("5")
        before_kib = peak_memory_kib(self.node)
        for s in sockets:
            s.sendall(request)
        self.rest(0.1)
        then(sockets)
        added = (peak_memory_kib(self.node) - before_kib) << 10
        return "%.2f times the limit (%d MiB)" % (added / LIMIT, added >> 20)


def over_http1(path: str, token: str, body: str = "", headers: str = "") -> bytes:
    return ("%s %s HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer %s\r\n%s"
            "content-type: application/json\r\ncontent-length: %d\r\n\r\n%s" % (
                "POST" if body else "GET", path, token, headers, len(body), body)).encode()


def over_http2(fields: bytes, body: bytes) -> bytes:
    return (http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) +
            http2.frame(http2.HEADERS, http2.END_HEADERS, 1, fields) +
            http2.frame(http2.DATA, http2.END_STREAM, 1, body))


def protocol_of(request: bytes) -> str:
    return "h2" if request.startswith(http2.PREFACE) else "http/1.1"


def read_until(s: ssl.SSLSocket, marker: bytes) -> bytes:
    data = b""
    while marker not in data:
        data += (piece := s.recv(1 << 16))
        assert piece and not data.startswith((b"HTTP/1.1 4", b"HTTP/1.1 5")), data[:500]
    return data


def ratio(cost: float, base: float) -> str:
    return "%.2f times (%.2f ms beside %.2f)" % (cost / base, cost / 1000, base / 1000)


def other_projects(server: Server) -> Iterator[Row]:
    def sdk(project: str) -> tuple[ssl.SSLSocket, bytes]:
        return server.send(over_http1(SUBSCRIBE, keys[project])), b'"more":false'

    def flagd(project: str) -> tuple[ssl.SSLSocket, bytes]:
        fields = http2.call_headers(SYNC, (b"authorization", b"Bearer " + keys[project].encode()))
        return server.send(over_http2(fields, http2.grpc_message(b""))), b"flagSetId"

    def ofrep(key: str) -> tuple[ssl.SSLSocket, bytes]:
        stream, = server.ask("POST", BULK, dict(context={}), key)["eventStreams"]
        return server.send(over_http1(stream["endpoint"]["requestUri"], key)), b"\r\n\r\n"

    server.add_project("shop", flags=47)
    keys = {"team%d" % i: server.add_project("team%d" % i, flags=47) for i in range(PROJECTS)}
    kinds: dict[str, Callable[[str], tuple[ssl.SSLSocket, bytes]]] = {
        "SDKs": sdk, "flagd's sync": flagd, "OFREP's events": lambda name: ofrep(keys[name]),
        "public keys": lambda name: ofrep(server.add_key(name, role="public", origins=["*"]))}
    for kind, subscribe in kinds.items():
        # Browsers get their events at most every 100 ms, so they cost less in a run of writes.
        pace: Any = dict(pause=0.11, writes=7) if kind == "public keys" else {}
        alone = server.write_us("shop", **pace)
        streams = [subscribe(name) for name in keys]
        for s, marker in streams:
            read_until(s, marker)
        yield ("a flag write while %d other projects subscribe, beside none: %s" % (PROJECTS, kind),
               ratio(server.write_us("shop", **pace), alone), "1.5 times")
        for s, _ in streams:
            s.close()


def one_flag(server: Server) -> Iterator[Row]:
    costs = []
    for name, count in ("small", 50), ("large", 10000):
        with server.send(over_http1(SUBSCRIBE, server.add_project(name, flags=count))) as s:
            read_until(s, b'"more":false')
            costs.append(server.write_us(name))
    yield ("one changed flag, subscription of 10,000 beside 50: server", ratio(costs[1], costs[0]),
           "2 times")


def unread_flags(server: Server) -> Iterator[Row]:
    request = over_http1(SUBSCRIBE, server.add_project("shop", flags=5000))
    read_until(server.send(request), b'"more":false')
    # The server measures its queues each second, and must not admit more after that.
    yield ("memory for 400 subscribers of 5,000 flags that read nothing",
           server.memory_for(400, request, lambda _: time.sleep(3)), "2 times `--queue-bytes-max`")


def unread_ofrep(server: Server, name: str = "HTTP/1.1") -> Iterator[Row]:
    key, body = server.add_project("shop", flags=5000), '{"context":{}}'
    server.ask("POST", BULK, json.loads(body), key)
    fields = b"".join(http2.literal(field.encode(), value.encode()) for field, value in (
        (":method", "POST"), (":scheme", "https"), (":path", BULK), (":authority", "localhost"),
        ("content-type", "application/json"), ("authorization", "Bearer " + key)))
    request = over_http2(fields, body.encode()) if name == "HTTP/2" else over_http1(BULK, key, body)
    yield ("memory for 150 unread OFREP responses of 5,000 flags, over " + name,
           server.memory_for(150, request, lambda _: None), "`--answer-bytes-max`")


def unread_http2(server: Server) -> Iterator[Row]:
    return unread_ofrep(server, "HTTP/2")


def wake(server: Server, change: Callable[[], Any]) -> Callable[[list[Any]], None]:
    """The waiters read their responses one after another, and keep their connections."""
    def run(waiters: list[Any]) -> None:
        change()
        server.rest(0.1)
        for s in waiters:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
            with s.makefile("rb") as lines:
                head = list(iter(lines.readline, b"\r\n"))
                assert head[0].split()[1] in (b"200", b"429", b"503"), head
                lines.read(next(int(h[15:]) for h in head if h.startswith(b"content-length")))
    return run


def long_polls(server: Server) -> Iterator[Row]:
    key = server.add_project("shop", configs=10000)
    path = "/v1/document?format=json&prefix=shop/"
    tag = server.root.expect(200, "GET", path, token=key).headers["etag"]
    request = over_http1(path + "&wait_ms=60000", key, headers="if-none-match: %s\r\n" % tag)
    change = wake(server, lambda: server.ask("PUT", "/v1/config/shop/new?environment=prod",
                                             dict(value=1)))
    yield ("memory for 150 long polls of 10,000 configs that wake at once",
           server.memory_for(150, request, change), "`--answer-bytes-max`")


def blocking_queries(server: Server) -> Iterator[Row]:
    consul = server.node.consul_api.using(token=server.token)
    for first in range(0, 1000, 50):
        consul.put("txn", [dict(KV=dict(Verb="set", Key="app/%d" % i, Value="eHh4" * 200))
                           for i in range(first, first + 50)])
    index = consul.expect(200, "GET", "kv/app/?recurse").headers["x-consul-index"]
    request = over_http1("/v1/kv/app/?recurse&index=" + index, server.token)
    change = wake(server, lambda: consul.put("kv/app/new", b"1"))
    yield ("memory for 200 of Consul's blocking queries of 1 MB that wake at once",
           server.memory_for(200, request, change, server.node.consul_port), "`--answer-bytes-max`")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", default="", help="a part of a function's name")
    parser.add_argument("--network-threads", default="-1")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    queues, answers = ("--queue-bytes-max", str(LIMIT)), ("--answer-bytes-max", str(LIMIT))
    measures: list[tuple[Callable[[Server], Iterator[Row]], tuple[str, ...]]] = [
        (other_projects, ()), (one_flag, ()), (unread_flags, queues), (unread_ofrep, answers),
        (unread_http2, answers), (long_polls, answers), (blocking_queries, answers)]
    for measure, args in measures:
        if options.only in measure.__name__:
            with Server(options.network_threads, *args) as server:
                for row in measure(server):
                    print("| %s | %s | %s |" % row, flush=True)


if __name__ == "__main__":
    main()
