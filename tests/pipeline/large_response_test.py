"""Large responses: they are built on worker threads, and clients that do not read them cannot keep
the memory from others."""
import contextlib
import itertools
import json
import socket
import struct
import time
import unittest

import grpc
import pytest

from lib import http2
from lib.discovery import DiscoveryTest
from lib.etcd_api import pb
from lib.http_client import b64
from lib.node import Node, confman_only, wait_until
from lib.threads import thread_names

SECONDS = 120
SIZE = 10_000_000  # The kernel buffers a few MB of a response.
SLOW_BYTES_PER_SECOND = 50_000
RANGE = pb.RangeRequest(key=b"k", range_end=b"l").SerializeToString()
BODY = b'{"key": "aw==", "range_end": "bA=="}'
HTTP1 = (b"POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n"
         b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY))


class LargeResponseTest(DiscoveryTest):
    """Costly responses are built on worker threads, and equal the ordinary ones."""
    VALUES = [bytes([i]) * 400000 for i in range(12)]
    KEYS = {"key": b64("k/"), "range_end": b64("k0")}
    GET_TREE = {"KV": {"Verb": "get-tree", "Key": "k/"}}

    def ask_worker(self, *request):
        self.assertNotIn("confman-encode", thread_names(self.node))
        answer = self.must(*request)
        self.assertIn("confman-encode", thread_names(self.node))
        return answer

    def fill_etcd(self):
        for i, value in enumerate(self.VALUES):
            self.put_raw({f"k/{i:02}": value})
        self.put_raw({f"k/small{i}": b"v" for i in range(1500)})
        return self.must("POST", "/v3/kv/range", self.KEYS)["kvs"]

    def fill_consul(self):
        results = []
        for i, value in enumerate(self.VALUES):
            self.must("PUT", f"kv/k/{i:02}", value)
            results.append({"KV": self.must("GET", f"kv/k/{i:02}")[0]})
        return {"Results": results, "Errors": None}

    def check_etcd_txn(self, *writes):
        expected = self.fill_etcd()
        txn = self.ask_worker("POST", "/v3/kv/txn",
                              {"success": [{"request_range": self.KEYS}, *writes]})
        self.assertTrue(txn["responses"][0]["response_range"]["kvs"] == expected)

    def test_an_etcd_transaction_that_reads(self):
        self.check_etcd_txn()

    def test_an_etcd_transaction_that_writes(self):
        self.check_etcd_txn({"request_put": {"key": b64("other")}})

    def test_an_etcd_deletion(self):
        expected = self.fill_etcd()
        deleted = self.ask_worker("POST", "/v3/kv/deleterange", dict(self.KEYS, prev_kv=True))
        self.assertTrue(deleted["prev_kvs"] == expected)

    def test_a_consul_transaction_that_reads(self):
        expected = self.fill_consul()
        self.assertTrue(self.ask_worker("PUT", "txn", [self.GET_TREE]) == expected)
        self.assertTrue(self.must("PUT", "txn?pretty", [self.GET_TREE]) == expected)

    def test_a_consul_transaction_that_writes(self):
        expected = self.fill_consul()
        delete = {"KV": {"Verb": "delete-tree", "Key": "k/"}}
        self.assertTrue(self.ask_worker("PUT", "txn", [self.GET_TREE, delete]) == expected)
        self.assertEqual(self.call("GET", "kv/k/?keys")[0], 404)

    def test_clients_that_leave_free_their_memory(self):
        self.fill_etcd()
        self.fill_consul()
        requests = [self.send(*request) for request in 5 * [
            ("PUT", "txn", [self.GET_TREE]),
            ("POST", "/v3/kv/txn", {"success": [{"request_range": self.KEYS}]})]]
        self.assertEqual(requests[0].result()[0], 200)
        for request in requests:
            request.connection.close()
        wait_until(lambda: self.metric("confman_answer_bytes") == 0, 60, "the memory is free")

    def test_json_watchers_share_only_equal_messages(self):
        streams = []
        for i in range(24):
            watch = dict(self.KEYS, watch_id=1 + i // 8, prev_kv=bool(i % 2))
            link = self.send("POST", "/v3/watch", {"create_request": watch}).connection
            self.addCleanup(link.close)
            streams.append((watch, link.getresponse()))
            self.assertTrue(json.loads(streams[-1][1].readline())["result"]["created"])
        for n, value in enumerate([self.VALUES[0], b"small", self.VALUES[1]]):
            self.put_raw({"k/a": value})
            for watch, stream in streams:
                result = json.loads(stream.readline())["result"]
                event, = result["events"]
                self.assertEqual((int(result["watch_id"]), "prev_kv" in event),
                                 (watch["watch_id"], watch["prev_kv"] and n > 0))
                self.assertTrue(event["kv"]["value"] == b64(value))

    @pytest.mark.soak
    def test_a_large_change_reaches_many_streams_over_several_iterations(self):
        streams = []
        for path in (8 * ["watch?prefix=a", "watch?key=a"] +
                     100 * ["subscribe?prefix=a", "subscribe?key=a"]):  # over twice the limit
            link = self.send("GET", "/v1/" + path).connection
            self.addCleanup(link.close)
            streams.append(link.getresponse())
        self.must("PUT", "/v1/config/a", dict(value="large" * 280000))
        for kind in "watch", "push":
            self.assertGreater(self.metric(f"confman_{kind}_fell_behind_total"), 0)
        self.must("PUT", "/v1/config/a", dict(value="last"))
        for stream in streams:
            text = b""
            while b'"last"' not in text:
                text += next(stream)
            self.assertEqual(text.count(b"large"), 280000)

    @pytest.mark.check
    def test_a_backlog_of_large_values_is_delivered(self):
        first = self.must("PUT", "/v1/config/a", dict(value="0"))["revision"]
        for value in [b"%d" % i + b"x" * 1400000 for i in range(15)] + [b"last"]:
            self.must("PUT", "/v1/config/a", b'{"value":"%s"}' % value)
        for route in "watch", "subscribe":
            link = self.send("GET", f"/v1/{route}?prefix=a&revision={first}").connection
            self.addCleanup(link.close)
            lines = itertools.takewhile(lambda line: b'"last"' not in line, link.getresponse())
            self.assertEqual(sum(b"xxxx" in line for line in lines), 15)


def window(stream: int, size: int) -> bytes:
    return bytes(http2.frame(http2.WINDOW, 0, stream, struct.pack(">I", size)))


HTTP2 = (http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) + window(0, 1 << 30) +
         http2.frame(http2.HEADERS, http2.END_HEADERS, 1, http2.call_headers()) +
         http2.frame(http2.DATA, http2.END_STREAM, 1, http2.grpc_message(RANGE)))


@confman_only
@pytest.mark.check
@pytest.mark.races
class UnreadResponses(unittest.TestCase):
    """Slow or stalled clients cannot keep the memory of --answer-bytes-max from other clients."""

    def held(self) -> int:
        return round(self.node.rest.metric("confman_answer_bytes") / SIZE)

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
        self.assertEqual(self.node.rest.metric("confman_answers_aborted_total"), 3)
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
            return self.node.rest.metric("confman_answers_aborted_total") == 3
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
