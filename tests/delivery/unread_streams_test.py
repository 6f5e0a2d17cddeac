"""Streams that are not read hold a limited amount of memory, and readers still get updates."""
import socket
import struct
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import grpc
import pytest

from lib import http2
from lib.mesh_kit import ADS, ENDPOINTS, Api, field
from lib.node import Node, target, wait_until
from lib.web import curl

pytestmark = pytest.mark.skipif(target() != "confman", reason="etcd has no flagd or xDS API")

SECONDS = 60
LIMIT = 4_000_000
INTERNAL_ERROR = 2  # After this HTTP/2 error, unlike CANCEL, etcd's Go client resumes its watches.
SYNC = "/flagd.sync.v1.FlagSyncService/SyncFlags"


class Server(ExitStack):
    def __init__(self, threads: int, limit: int = LIMIT) -> None:
        super().__init__()
        self.node = self.enter_context(Node(args=[
            "--queue-bytes-max", str(limit), "--network-threads", str(threads),
            "--websocket-ping-interval-ms", "100"]))
        self.api = Api(self.node)
        self.channel = self.enter_context(grpc.insecure_channel(self.node.endpoint))

    def metric(self, name: str) -> float:
        lines = curl(self.node.url + "/metrics").body.decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(name + " "))

    def put_flag(self, text: str, size: int = 200_000, name: str = "f") -> None:
        self.api.must("PUT", "/v1/flags/" + name,
                      {"variants": {"a": text.ljust(size)}, "defaultVariant": "a"})

    def read_flags(self) -> Any:
        return self.channel.unary_stream(SYNC)(b"", timeout=SECONDS)

    def open_unread(self, count: int, path: str = SYNC, request: bytes = b"") -> socket.socket:
        gauge = ("etcd_debugging_mvcc_watch_stream_total" if path == SYNC
                 else "confman_xds_streams")
        before = self.metric(gauge)
        s = self.enter_context(socket.socket())
        s.settimeout(SECONDS)
        # Keep the kernel's buffers small.
        s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 536)
        s.connect(("127.0.0.1", self.node.port))
        s.sendall(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) + b"".join(
            http2.frame(http2.HEADERS, http2.END_HEADERS, i, http2.call_headers(path.encode())) +
            http2.frame(http2.DATA, 0, i, http2.grpc_message(request))
            for i in range(1, 2 * count, 2)))
        wait_until(lambda: self.metric(gauge) == before + count, SECONDS, "the streams are open")
        return s


@pytest.fixture(name="server", params=[0, 1])
def with_and_without_network_threads(request: pytest.FixtureRequest) -> Iterator[Server]:
    with Server(request.param) as server:
        yield server


def test_new_streams_wait_while_a_reader_gets_updates(server: Server) -> None:
    server.put_flag("first")
    reader = server.read_flags()
    next(reader)
    unread = server.open_unread(200)
    late = server.read_flags()
    server.put_flag("second")
    assert b"second" in next(reader)
    assert server.metric("confman_memory_bytes") < 5 * LIMIT
    unread.close()
    assert any(b"second" in document for document in late)


def test_a_document_that_grows(server: Server) -> None:
    server.put_flag("small", 0)
    reader = server.read_flags()
    next(reader)
    unread = server.open_unread(200)
    server.put_flag("large")
    assert server.metric("confman_memory_bytes") < 5 * LIMIT
    unread.close()
    assert b"large" in next(reader)


def test_xds() -> None:
    with Server(0, 100_000) as server:
        for port in range(1, 201):
            server.api.register("web", port)
        request = field(2, field(1, "id")) + field(3, "default/web") + field(4, ENDPOINTS)
        server.open_unread(200, ADS + "StreamAggregatedResources", request)
        wait_until(lambda: server.metric("confman_xds_responses_total"), SECONDS, "a push")
        assert server.metric("confman_xds_responses_total") < 100


def test_other_memory_and_large_documents_do_not_stop_a_reader() -> None:
    with Server(1, limit=10_000) as server:
        server.put_flag("large")
        assert b"large" in next(server.read_flags())


def test_a_stream_that_waits_for_memory_is_pinged() -> None:
    with Server(0, limit=10_000) as server:
        server.put_flag("large")
        server.open_unread(1)
        wait_until(lambda: server.metric("confman_memory_bytes") > 200_000, SECONDS, "a document")
        with urllib.request.urlopen(server.node.url + "/v1/subscribe?prefix=a",
                                    timeout=SECONDS) as stream:
            for _ in range(2):
                assert b": ping\n" in stream
        assert not server.metric("confman_answers_aborted_total")


def window_update(size: int) -> bytes:
    return b"".join(http2.frame(http2.WINDOW, 0, i, struct.pack(">I", size)) for i in (0, 1))


def check_unread_streams(threads: int) -> None:
    with Server(threads) as server:
        server.put_flag("first")
        reader = server.read_flags()
        next(reader)
        frames = server.enter_context(server.open_unread(30).makefile("rb"))
        while (head := frames.read(9))[3] != http2.RST:
            frames.read(int.from_bytes(head[:3]))
        assert int.from_bytes(frames.read(4)) == INTERNAL_ERROR
        wait_until(lambda: server.metric("confman_answers_aborted_total"), SECONDS, "an abort")
        assert b"first" in next(server.read_flags())
        server.put_flag("second")
        assert b"second" in next(reader)


def check_unread_socket(threads: int) -> None:
    """With a large window, the document waits in the connection's buffer, not the stream's."""
    with Server(threads, limit=10_000) as server:
        for name in "abcd":  # in all, less than OUTPUT_BYTES
            server.put_flag("large", name=name)
        server.open_unread(1).sendall(window_update(1 << 30))
        wait_until(lambda: server.metric("confman_answers_aborted_total"), SECONDS, "an abort")


def check_steady_reader(threads: int) -> None:
    """The client reads one document at a time, so the queue always has the same length."""
    with Server(threads, limit=100_000) as server:
        for i in range(10):  # The document contains its revision, which then keeps two digits.
            server.put_flag(str(i))
        reader = server.read_flags()
        size = len(http2.grpc_message(next(reader)))
        reader.cancel()
        wait_until(lambda: not server.metric("etcd_debugging_mvcc_watch_stream_total"), SECONDS,
                   "the stream has ended")
        s = server.open_unread(1)
        frames, window = server.enter_context(s.makefile("rb")), 65535
        end = time.monotonic() + 14  # longer than NET_STALL_S
        while time.monotonic() < end:
            while window:
                head = frames.read(9)
                payload = frames.read(int.from_bytes(head[:3]))
                assert head[3] != http2.RST
                window -= len(payload) if head[3] == http2.DATA else 0
            server.put_flag(str(time.monotonic()))
            time.sleep(0.4)  # the client's pace
            s.sendall(window_update(window := size))


@pytest.mark.check
def test_only_unread_streams_are_aborted() -> None:
    checks = check_unread_streams, check_unread_socket, check_steady_reader
    with ThreadPoolExecutor(2 * len(checks)) as pool:
        for future in [pool.submit(check, threads) for check in checks for threads in (0, 1)]:
            future.result()
