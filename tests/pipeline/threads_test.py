"""Network threads: what only they can get wrong. All other parts run with them too when
CONFMAN_NETWORK_THREADS is set."""
import concurrent.futures
import gzip
import json
import os
import pathlib
import re
import signal
import socket
import threading

import pytest

from lib.connections import SECONDS, ConnTest, frames_of
from lib.etcd_api import Api, pb
from lib.http2 import (DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, PREFACE, RST, SETTINGS,
                       WINDOW, call_headers, frame, grpc_message, literal)
from lib.node import Node, confman_only, peak_memory_kib, wait_until
from lib.web import curl

pytestmark = pytest.mark.races

WIDE = (1 << 30).to_bytes(4, "big")
OPENING = PREFACE + frame(SETTINGS, 0, 0, b"\x00\x04" + WIDE) + frame(WINDOW, 0, 0, WIDE)


def network_threads(node):
    tasks = pathlib.Path("/proc/%d/task" % node.process.pid).iterdir()
    return [(task / "comm").read_text() for task in tasks].count("confman-net\n")


def unary(stream, method, request):
    return (frame(HEADERS, END_HEADERS, stream, call_headers(b"/etcdserverpb.KV/" + method)) +
            frame(DATA, END_STREAM, stream, grpc_message(request.SerializeToString())))


def rest(stream, method, path, *pieces):
    fields = ((b":method", method), (b":scheme", b"http"), (b":path", path), (b":authority", b"x"),
              (b"content-type", b"application/json"))
    head = b"".join(literal(*field) for field in fields)
    return frame(HEADERS, END_HEADERS | (0 if pieces else END_STREAM), stream, head) + b"".join(
        frame(DATA, END_STREAM if i == len(pieces) else 0, stream, piece)
        for i, piece in enumerate(pieces, 1))


def messages_of(s):
    """Of a connection with one stream."""
    data = b""
    for kind, payload in frames_of(s):
        data += payload if kind == DATA else b""
        while len(data) >= 5 and len(data) >= 5 + (size := int.from_bytes(data[1:5], "big")):
            yield data[5:5 + size]
            data = data[5 + size:]


@confman_only
class ThreadsTest(ConnTest):
    args = ("--network-threads", "3")

    def send_beside(self, s, data):
        sender = threading.Thread(target=s.sendall, args=(data,))
        sender.start()
        self.addCleanup(sender.join)

    def test_so_many_threads_run(self):
        self.assertEqual(network_threads(self.node), 3)
        self.assertEqual(self.metric("confman_network_threads"), 3)

    def test_one_processor_gets_none_by_default(self):
        mine = os.sched_getaffinity(0)
        os.sched_setaffinity(0, {min(mine)})
        try:
            node = Node(args=("--network-threads", "-1"))
            self.addCleanup(node.close)
            node.start()
        finally:
            os.sched_setaffinity(0, mine)
        self.assertEqual(network_threads(node), 0)

    def test_a_stream_keeps_its_order_while_its_thread_pauses(self):
        """The messages come much faster than the core answers them."""
        count, s = 20000, self.connect()
        pauses = self.metric("confman_network_pauses_total")
        asks = b"".join(grpc_message(pb.LeaseKeepAliveRequest(ID=i + 1).SerializeToString())
                        for i in range(count))
        path = b"/etcdserverpb.Lease/LeaseKeepAlive"
        self.send_beside(s, OPENING + frame(HEADERS, END_HEADERS, 1, call_headers(path)) + b"".join(
            frame(DATA, 0, 1, asks[at:at + 16000]) for at in range(0, len(asks), 16000)))
        answers = messages_of(s)
        told = [pb.LeaseKeepAliveResponse.FromString(next(answers)).ID for _ in range(count)]
        self.assertEqual(told, list(range(1, count + 1)))
        self.assertGreater(self.metric("confman_network_pauses_total"), pauses)

    def test_pipelined_requests_keep_their_order(self):
        s = self.connect()
        self.send_beside(s, b"".join(
            b"PUT /v1/keys/order HTTP/1.1\r\nHost: x\r\nContent-Length: 6\r\n\r\n<%04d>"
            b"GET /v1/keys/order HTTP/1.1\r\nHost: x\r\n\r\n" % i for i in range(50)) +
            b"GET /health/live HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        answers = b"".join(iter(lambda: s.recv(65536), b""))
        self.assertEqual([int(n) for n in re.findall(rb"<(\d{4})>", answers)], list(range(50)))

    def test_threads_parse_small_whole_rest_requests_and_the_core_the_others(self):
        """Both give the same answers, refusals too."""
        def ask(*request):
            before, s = self.metric("confman_network_rest_requests_total"), self.connect()
            s.sendall(OPENING + rest(1, *request))
            answer = next(json.loads(payload) for kind, payload in frames_of(s) if kind == DATA)
            return answer, self.metric("confman_network_rest_requests_total") - before

        flag = {"variants": {"on": True, "off": False}, "defaultVariant": "off",
                "targeting": {"if": [{"==": [{"var": "plan"}, "gold"]}, "on", "off"]}}
        self.assertEqual(ask(b"PUT", b"/v1/flags/parsed", json.dumps(flag).encode())[1], 1)
        path = b"/ofrep/v1/evaluate/flags/parsed"
        for body, member, value in ((b'{"context": {"plan": "gold"}}', "value", True),
                                    (b'{"context": 7}', "errorCode", "INVALID_CONTEXT")):
            answer, parsed = ask(b"POST", path, body)
            self.assertEqual((answer[member], parsed), (value, 1))
            self.assertEqual(ask(b"POST", path, body[:5], body[5:]), (answer, 0))
            self.assertEqual(ask(b"POST", path, body.ljust(4096)), (answer, 1))
            self.assertEqual(ask(b"POST", path, body.ljust(4097)), (answer, 0))
            before = self.metric("confman_network_rest_requests_total")
            got = curl(self.node.url + path.decode(), "--http1.1", body=body)
            self.assertEqual(json.loads(got.body), answer)
            self.assertEqual(self.metric("confman_network_rest_requests_total"), before + 1)
        self.assertEqual(ask(b"GET", b"/v1/status")[1], 0)

    def test_threads_encode_what_the_core_would(self):
        def stories(node):
            """(what, answer without ids and times, whether a thread has encoded it)"""
            self.node, api = node, Api(node.endpoint)
            self.addCleanup(api.close)
            read = pb.RangeRequest(key=b"k", range_end=b"l")
            inner = pb.TxnRequest(success=[pb.RequestOp(request_range=read)])
            config, flag = node.url + "/v1/config", node.url + "/v1/flags/f"
            put = ("-X", "PUT", "-H", "content-type: application/json")
            curl(flag, *put, body=b'{"variants": {"on": "\\"yes"}, "defaultVariant": "on"}')
            for name in "ab":
                curl(config + "/" + name, *put, body=b'{"value": "\\u0001", "change_log": "why"}')
            asks = [
                lambda: api.Put(pb.PutRequest(key=b"k", value=b"1")),
                lambda: api.Put(pb.PutRequest(key=b"k", value=b"2", prev_kv=True)),
                lambda: api.Range(read),
                lambda: api.Txn(pb.TxnRequest(success=[pb.RequestOp(request_txn=inner)])),
                lambda: api.DeleteRange(pb.DeleteRangeRequest(key=b"k", prev_kv=True)),
                lambda: curl(config + "/a", "--http1.1").body,
                lambda: curl(config + "?limit=1", "--http2-prior-knowledge").body,
                lambda: curl(node.url + "/ofrep/v1/evaluate/flags/f", *put[2:],
                             body=b'{"context": {}}').body]
            for ask in asks:
                before = self.metric("confman_network_encoded_total")
                said = re.sub(r'(cluster_id|member_id): \d+|_at":"[^"]*', "", str(ask()))
                yield said, self.metric("confman_network_encoded_total") - before

        with Node(args=("--network-threads", "0")) as alone, Node(args=self.args) as node:
            by_core = list(stories(alone))
            self.assertEqual({count for _, count in by_core}, {0})
            self.assertEqual(list(stories(node)), [(said, 1) for said, _ in by_core])

    def test_compactions_end_while_threads_encode_what_they_free(self):
        api, done = Api(self.node.endpoint), threading.Event()
        self.addCleanup(api.close)

        def write(turn):
            return api.Txn(pb.TxnRequest(success=[
                pb.RequestOp(request_put=pb.PutRequest(key=b"freed/%03d" % i,
                                                       value=b"%04d" % turn * 500))
                for i in range(100)])).header.revision

        def read():
            while not done.is_set():
                pairs = api.Range(pb.RangeRequest(key=b"freed/", range_end=b"freed0")).kvs
                self.assertEqual([p.value for p in pairs], [pairs[0].value[:4] * 500] * 100)

        write(0)
        events = api.Watch(iter([pb.WatchRequest(create_request=pb.WatchCreateRequest(
            key=b"freed/", range_end=b"freed0", prev_kv=True))]))
        self.addCleanup(events.cancel)
        self.assertTrue(next(events).created)
        before = self.metric("confman_network_encoded_total")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            readers = [pool.submit(read) for _ in range(3)]
            try:
                for turn in range(1, 40):
                    api.Compact(pb.CompactionRequest(revision=write(turn), physical=True))
                    self.assertEqual({(e.prev_kv.value, e.kv.value) for e in next(events).events},
                                     {(b"%04d" % (turn - 1) * 500, b"%04d" % turn * 500)})
            finally:
                done.set()
            for reader in readers:
                reader.result()
        self.assertGreaterEqual(self.metric("confman_network_encoded_total") - before, 2 * 39)

    def test_parsed_requests_that_are_reset_leave_nothing(self):
        """A server that ends well has checked that no call holds one; ASan finds other leaks."""
        with Node(args=self.args) as node:
            self.node = node
            for _ in range(20):
                s = self.connect()
                s.sendall(OPENING + b"".join(
                    rest(i, b"PUT", b"/v1/config/crossing", b'{"value": %d}' % i) +
                    (frame(RST, 0, i, bytes(4)) if i % 4 == 1 else b"") for i in range(1, 1200, 2)))
                s.recv(1)
                self.reset(s)
            wait_until(lambda: self.metric("confman_network_rest_requests_total") > 600, SECONDS,
                       "threads have parsed them")
            self.assertEqual(node.stop(), 0)

    def test_answers_meet_resets_and_closed_connections(self):
        """The core answers what its thread has forgotten already; nothing is left of either."""
        before = self.metric("confman_connections") - 1
        put = pb.PutRequest(key=b"crossing", value=b"v")
        for _ in range(30):
            s = self.connect()
            s.sendall(OPENING + b"".join(
                unary(i, b"Put", put) + (frame(RST, 0, i, bytes(4)) if i % 4 == 1 else b"")
                for i in range(1, 200, 2)))
            s.recv(1)
            self.reset(s)
        self.wait_for_connections(before)
        wait_until(lambda: self.metric("confman_calls") == 1, SECONDS, "only this call is left")

    def test_a_large_answer_counts_until_it_has_left(self):
        for i in range(12):
            curl(self.node.url + "/v1/keys/large/%d" % i, "-X", "PUT", body=b"x" * 1_000_000)
        s = self.connect()
        s.sendall(OPENING + unary(1, b"Range", pb.RangeRequest(key=b"large/", range_end=b"large0")))
        wait_until(lambda: self.metric("confman_answer_bytes") > 12_000_000, SECONDS, "it counts")
        self.assertEqual(len(pb.RangeResponse.FromString(next(messages_of(s))).kvs), 12)
        wait_until(lambda: self.metric("confman_answer_bytes") == 0, SECONDS, "it has left")

    def test_compressed_messages_are_inflated_one_at_a_time(self):
        """200 kB that are 150 MB, on a stream that takes one message."""
        request = pb.PutRequest(key=b"packed", value=bytes(1_000_000)).SerializeToString()
        one = frame(DATA, 0, 1, grpc_message(gzip.compress(request), compressed=1))
        with Node(args=self.args) as self.node:
            s, before = self.connect(), peak_memory_kib(self.node)
            head = frame(HEADERS, END_HEADERS, 1, call_headers(b"/etcdserverpb.KV/Put"))
            s.sendall(OPENING + head + one * 150)
            self.assertIn(HEADERS, (kind for kind, _ in frames_of(s)))
            wait_until(lambda: len(curl(self.node.url + "/v1/keys/packed").body) == 1_000_000,
                       SECONDS, "the first one is written")
            self.assertLess(peak_memory_kib(self.node) - before, 100_000)
            s.close()

    def test_stop_with_connections_that_stay(self):
        """The second signal ends them at once, and the threads give all memory back."""
        with Node(args=self.args) as node:
            self.node, sockets = node, []
            for _ in range(6):
                sockets.append(self.connect())
                sockets[-1].sendall(OPENING + frame(HEADERS, END_HEADERS, 1, call_headers()))
                sockets[-1].recv(1, socket.MSG_PEEK)
            node.process.send_signal(signal.SIGTERM)
            self.assertIn(GOAWAY, (kind for kind, _ in frames_of(sockets[0])))
            self.assertEqual(node.stop(), 0)
