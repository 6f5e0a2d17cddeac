"""Streams that are not read hold a limited amount of memory, and readers still get updates."""
import socket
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
SYNC = "/flagd.sync.v1.FlagSyncService/SyncFlags"


class Server(ExitStack):
    def __init__(self, threads: int, limit: int = LIMIT) -> None:
        super().__init__()
        self.node = self.enter_context(Node(args=[
            "--queue-bytes-max", str(limit), "--network-threads", str(threads)]))
        self.api = Api(self.node)
        self.channel = self.enter_context(grpc.insecure_channel(self.node.endpoint))

    def metric(self, name: str) -> float:
        lines = curl(self.node.url + "/metrics").body.decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(name + " "))

    def put_flag(self, text: str, size: int = 200_000) -> None:
        self.api.must("PUT", "/v1/flags/f",
                      {"variants": {"a": text.ljust(size)}, "defaultVariant": "a"})

    def read_flags(self) -> Any:
        return self.channel.unary_stream(SYNC)(b"", timeout=SECONDS)

    def open_unread(self, count: int, path: str = SYNC, request: bytes = b"") -> socket.socket:
        gauge = ("etcd_debugging_mvcc_watch_stream_total" if path == SYNC
                 else "confman_xds_streams")
        before = self.metric(gauge)
        s = self.enter_context(socket.create_connection(("127.0.0.1", self.node.port)))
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


@pytest.mark.check
def test_unread_streams_are_aborted() -> None:
    def check(threads: int) -> None:
        with Server(threads) as server:
            server.put_flag("first")
            reader = server.read_flags()
            next(reader)
            server.open_unread(30)
            wait_until(lambda: server.metric("confman_answers_aborted_total"), SECONDS, "an abort")
            assert b"first" in next(server.read_flags())
            server.put_flag("second")
            assert b"second" in next(reader)

    with ThreadPoolExecutor() as pool:
        list(pool.map(check, (0, 1)))
