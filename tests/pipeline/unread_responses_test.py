"""Slow or stalled clients cannot keep the memory of --answer-bytes-max from other clients."""
import contextlib
import socket
import struct
import time
import unittest
import urllib.request

import grpc
import pytest

from lib import http2
from lib.etcd_api import pb
from lib.node import Node, confman_only, wait_until

SECONDS = 120
SIZE = 10_000_000  # The kernel buffers a few MB of a response.
SLOW_BYTES_PER_SECOND = 50_000
RANGE = pb.RangeRequest(key=b"k", range_end=b"l").SerializeToString()
BODY = b'{"key": "aw==", "range_end": "bA=="}'
HTTP1 = (b"POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n"
         b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY))


def window(stream: int, size: int) -> bytes:
    return bytes(http2.frame(http2.WINDOW, 0, stream, struct.pack(">I", size)))


HTTP2 = (http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) + window(0, 1 << 30) +
         http2.frame(http2.HEADERS, http2.END_HEADERS, 1, http2.call_headers()) +
         http2.frame(http2.DATA, http2.END_STREAM, 1, http2.grpc_message(RANGE)))


@confman_only
@pytest.mark.check
@pytest.mark.races
class UnreadResponses(unittest.TestCase):
    def metric(self, name: str) -> float:
        with urllib.request.urlopen(self.node.url + "/metrics", timeout=SECONDS) as response:
            lines = response.read().decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(name + " "))

    def held(self) -> int:
        return round(self.metric("confman_answer_bytes") / SIZE)

    def send(self, request: bytes) -> socket.socket:
        before = self.held()
        s = self.enterContext(socket.socket())
        s.settimeout(SECONDS)
        s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        s.connect(("127.0.0.1", self.node.port))
        s.sendall(request)
        wait_until(lambda: self.held() > before, SECONDS, "the response holds memory")
        return s

    def start(self, threads: int) -> grpc.Channel:
        self.node = self.enterContext(Node(args=[
            "--answer-bytes-max", str(SIZE * 11 // 2), "--network-threads", str(threads),
            "--idle-timeout-ms", "3600000"]))
        channel = self.enterContext(grpc.insecure_channel(
            self.node.endpoint, options=[("grpc.max_receive_message_length", -1)]))
        for i in range(10):
            channel.unary_unary("/etcdserverpb.KV/Put")(
                pb.PutRequest(key=b"k%d" % i, value=bytes(SIZE // 10)).SerializeToString())
        return channel

    def status(self, source: str) -> int:
        """Requests a large response from the given source address."""
        with socket.create_connection(("127.0.0.1", self.node.port), SECONDS, (source, 0)) as s:
            s.sendall(HTTP1)
            with s.makefile("rb") as response:
                return int(response.read()[9:12])

    def check_slow_reader(self, threads: int) -> None:
        self.start(threads)
        sockets = [self.send(HTTP1) for _ in range(3)] + [self.send(HTTP2 + window(1, 1 << 30))]
        stream = self.send(HTTP2)

        def holds_its_share() -> bool:
            stream.sendall(window(1, 256))
            for s in *sockets, stream:
                s.setblocking(False)
                with contextlib.suppress(BlockingIOError, ConnectionResetError):
                    s.recv(4096)
            return self.held() <= 2
        self.assertEqual(self.status("127.0.0.2"), 429)
        wait_until(holds_its_share, SECONDS, "the slow reader holds at most half")
        self.assertEqual(self.metric("confman_answers_aborted_total"), 3)
        self.assertEqual([self.status("127.0.0.1"), self.status("127.0.0.2")], [429, 200])

    def check(self, threads: int) -> None:
        channel = self.start(threads)
        slow_socket, slow_stream = self.send(HTTP1), self.send(HTTP2)
        self.send(HTTP1)
        self.send(HTTP2 + window(1, 1 << 30))  # blocked by the socket
        unread_stream = self.send(HTTP2)       # blocked by flow control
        reader, began, received = slow_socket.makefile("rb"), time.monotonic(), bytearray()
        self.addCleanup(reader.close)

        def read_slowly() -> None:
            due = int((time.monotonic() - began) * SLOW_BYTES_PER_SECOND)
            received.extend(reader.read(due - len(received)))
            slow_stream.sendall(window(1, 256))
            self.assertTrue(slow_stream.recv(4096))

        def range_succeeds() -> bool:
            read_slowly()
            call = channel.unary_unary("/etcdserverpb.KV/Range").future(RANGE, timeout=SECONDS)
            return bool(call.code() == grpc.StatusCode.OK)

        def all_are_aborted() -> bool:
            read_slowly()
            return self.metric("confman_answers_aborted_total") == 3
        self.assertFalse(range_succeeds())
        wait_until(range_succeeds, SECONDS, "another client gets a large response")
        wait_until(all_are_aborted, SECONDS, "the unread responses are aborted")
        self.assertIn(b'"count":"10"', (received + reader.read())[-100:])
        wait_until(lambda: self.held() <= 1, SECONDS, "the aborted responses hold no memory")
        with unread_stream.makefile("rb") as frames:
            while (head := frames.read(9))[3] != http2.RST:
                frames.read(int.from_bytes(head[:3], "big"))

    def test_without_network_threads(self) -> None:
        self.check(0)

    def test_with_network_threads(self) -> None:
        self.check(1)

    def test_slow_reader_without_network_threads(self) -> None:
        self.check_slow_reader(0)

    def test_slow_reader_with_network_threads(self) -> None:
        self.check_slow_reader(1)
