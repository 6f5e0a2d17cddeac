"""What etcd's clients rely on: exact error texts, deadlines and progress notifications."""
import contextlib
import json
import queue
import socket
import struct
import subprocess
import urllib.parse

import grpc
import pytest

from lib import http2
from lib.etcd_api import Api, pb
from lib.node import ServerTest, confman_bin, confman_only, free_port
from lib.web import curl

CANCEL = 8
NOT_ENOUGH = "etcdserver: re-configuration failed due to not enough started members"


class StalledCall:
    """A gRPC call whose client accepts no data until open_window."""

    def __init__(self, port, path, *headers):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.input = self.socket.makefile("rb")
        self.data = b""
        self.socket.sendall(
            http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0, struct.pack(">HI", 4, 0)) +
            http2.frame(http2.HEADERS, http2.END_HEADERS, 1, http2.call_headers(path, *headers)))

    def send(self, message, flags=0):
        payload = http2.grpc_message(message.SerializeToString())
        self.socket.sendall(http2.frame(http2.DATA, flags, 1, payload))

    def open_window(self):
        self.socket.sendall(http2.frame(http2.WINDOW, 0, 1, struct.pack(">I", 60000)))

    def next_frame(self, wanted):
        while True:
            head = self.input.read(9)
            payload = self.input.read(int.from_bytes(head[:3], "big"))
            if head[3] == wanted:
                return payload

    def round_trip(self):
        self.socket.sendall(http2.frame(http2.PING, 0, 0, bytes(8)))
        self.next_frame(http2.PING)

    def next_message(self):
        while len(self.data) < 5 + int.from_bytes(self.data[1:5], "big"):
            self.data += self.next_frame(http2.DATA)
        end = 5 + int.from_bytes(self.data[1:5], "big")
        message, self.data = self.data[5:end], self.data[end:]
        return message

    def close(self):
        self.input.close()
        self.socket.close()


def watch(key, watch_id, **more):
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, watch_id=watch_id, **more))


@confman_only
class ClientsTest(ServerTest):
    @classmethod
    def setUpClass(cls):
        cls.args = ("--listen-peers", "127.0.0.1:%d" % free_port(), "--watch-queue-bytes", "4096",
                    "--watch-progress-interval-ms", "700")
        super().setUpClass()

    def setUp(self):
        self.api = self.enterContext(contextlib.closing(Api(self.node.endpoint)))

    def gateway(self, path, **body):
        return curl(self.node.url + "/v3/" + path, body=json.dumps(body).encode())

    def stalled(self, path, *headers):
        return self.enterContext(contextlib.closing(StalledCall(self.node.port, path, *headers)))

    def test_promoting_a_learner_that_never_started(self):
        added = self.gateway("cluster/member/add", isLearner=True,
                             peerURLs=["http://127.0.0.1:%d" % free_port()]).json["member"]["ID"]
        refusal = self.gateway("cluster/member/promote", ID=added)
        self.assertEqual(self.gateway("cluster/member/remove", ID=added).status, 200)
        self.assertEqual(
            (refusal.status, refusal.json["message"]),
            (400, "etcdserver: can only promote a learner member which is in sync with leader"))

    def test_details_of_an_error_are_not_in_its_text(self):
        member = self.api.Status(pb.StatusRequest(), timeout=60).header.member_id
        remove = self.api.channel.unary_unary("/etcdserverpb.Cluster/MemberRemove")
        with self.assertRaises(grpc.RpcError) as refused:
            remove(pb.MemberRemoveRequest(ID=member).SerializeToString(), timeout=60)
        self.assertEqual((refused.exception.code(), refused.exception.details()),
                         (grpc.StatusCode.FAILED_PRECONDITION, NOT_ENOUGH))
        detail = dict(refused.exception.trailing_metadata())["x-confman-detail"]
        self.assertIn("would not be a majority", urllib.parse.unquote(detail))
        answer = self.gateway("cluster/member/remove", ID=str(member))
        self.assertEqual(answer.json["message"], NOT_ENOUGH)
        self.assertEqual(answer.headers["x-confman-detail"], detail)
        done = subprocess.run([confman_bin(), "member", "remove", "%x" % member, "--endpoint",
                               self.node.endpoint], capture_output=True, text=True, timeout=60,
                              stdin=subprocess.DEVNULL)
        self.assertIn("would not be a majority", done.stderr)

    @pytest.mark.check
    def test_a_deadline_in_the_middle_of_a_response_cancels_the_stream(self):
        for i in range(8):
            self.api.Put(pb.PutRequest(key=b"large/%d" % i, value=bytes(1 << 20)), timeout=60)
        call = self.stalled(b"/etcdserverpb.KV/Range", (b"grpc-timeout", b"2S"))
        call.send(pb.RangeRequest(key=b"large/", range_end=b"large0"), http2.END_STREAM)
        self.assertEqual(call.next_frame(http2.RST), struct.pack(">I", CANCEL))

    @pytest.mark.check
    def test_progress_is_sent_as_soon_as_the_queue_has_space(self):
        call = self.stalled(b"/etcdserverpb.Watch/Watch")
        call.send(watch(b"idle", 1, progress_notify=True))
        call.send(watch(b"busy", 2))
        call.round_trip()
        self.api.Put(pb.PutRequest(key=b"busy", value=bytes(8192)), timeout=60)
        requests = queue.Queue()
        self.addCleanup(requests.put, None)
        requests.put(watch(b"idle", 1, progress_notify=True))
        witness = self.api.Watch(iter(requests.get, None), timeout=60)
        self.assertTrue(next(witness).created)
        next(witness)  # An interval has now ended while the queue was full.
        call.open_window()
        while not pb.WatchResponse.FromString(call.next_message()).events:
            pass
        seen = []
        for marker in (3, 4, 5):
            call.send(watch(b"marker", marker))
            while marker not in seen:
                seen.append(pb.WatchResponse.FromString(call.next_message()).watch_id)
        self.assertIn(1, seen)
