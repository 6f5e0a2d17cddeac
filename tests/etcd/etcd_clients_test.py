"""What etcd's clients and dashboards rely on: error texts, deadlines, watches and metrics."""
import contextlib
import itertools
import queue
import random
import re
import socket
import struct
import subprocess
import unittest
import urllib.parse

import grpc
import pytest

from lib import http2
from lib.cluster import Cluster
from lib.etcd_api import Api, pb
from lib.node import Node, ServerTest, confman_bin, confman_only, free_port, wait_until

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
    """What etcd's clients rely on: exact error texts, deadlines and progress notifications."""

    @classmethod
    def setUpClass(cls):
        cls.args = ("--listen-peers", "127.0.0.1:%d" % free_port(), "--watch-queue-bytes", "4096",
                    "--watch-progress-interval-ms", "700")
        super().setUpClass()

    def setUp(self):
        self.api = self.enterContext(contextlib.closing(Api(self.node.endpoint)))

    def gateway(self, path, **body):
        return self.node.rest.ask("POST", "/v3/" + path, body)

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


PUT, DELETE = 0, 1  # event types, and the filters that suppress them
KEYS = [b"k%03d" % i for i in range(129)]


class OverlappingWatches(ServerTest):
    """Watchers of overlapping ranges share work, but each gets exactly its own events."""

    def test_each_watcher_gets_the_events_of_its_range(self):
        api = Api(self.node.endpoint)
        self.addCleanup(api.close)
        watches = [*itertools.product(KEYS[:2], KEYS[68::12], [[]] * 4),
                   *itertools.product(KEYS[2:4], KEYS[68::12], [[], [PUT], [DELETE]])]
        stream = api.Watch(iter([
            pb.WatchRequest(create_request={"key": key, "range_end": end, "filters": filters})
            for key, end, filters in watches]), timeout=120)
        self.addCleanup(stream.cancel)
        by_id = {next(stream).watch_id: watch for watch in watches}

        def expect(kind, keys):
            wanted = {i: [(kind, k) for k in keys if start <= k < end]
                      for i, (start, end, filters) in by_id.items() if kind not in filters}
            while wanted:
                response = next(stream)
                self.assertEqual([(e.type, e.kv.key) for e in response.events],
                                 wanted.pop(response.watch_id))

        for keys in KEYS[:128], KEYS[64:128] + KEYS[:64], random.Random(1).sample(KEYS, 128):
            api.Txn(pb.TxnRequest(success=[{"request_put": {"key": key}} for key in keys]))
            expect(PUT, keys)
            api.DeleteRange(pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
            expect(DELETE, sorted(keys))


@confman_only
class WatchMessageSizeTest(unittest.TestCase):
    """A watch message may exceed the limit for writes."""

    def test_large_message_without_a_request_is_skipped(self):
        unknown_field = b"\x7a\x80\x10" + bytes(2048)
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k"))
        with Node(args=["--request-bytes-max", "1024"]) as node:
            with contextlib.closing(grpc.insecure_channel(node.endpoint)) as channel:
                watch = channel.stream_stream("/etcdserverpb.Watch/Watch",
                                              response_deserializer=pb.WatchResponse.FromString)
                answers = watch(iter([unknown_field, create.SerializeToString()]), timeout=90)
                self.assertTrue(next(answers).created)


GRPC = {"grpc_type", "grpc_service", "grpc_method"}
COMMITTED, APPLIED, FAILED, PENDING = ("etcd_server_proposals_" + name for name in (
    "committed_total", "applied_total", "failed_total", "pending"))
# The type and the labels that each has in etcd.
MIXIN = {
    "etcd_disk_backend_commit_duration_seconds": ("histogram", {"le"}),
    "etcd_disk_wal_fsync_duration_seconds": ("histogram", {"le"}),
    "etcd_mvcc_db_total_size_in_bytes": ("gauge", set()),
    "etcd_mvcc_db_total_size_in_use_in_bytes": ("gauge", set()),
    "etcd_network_client_grpc_received_bytes_total": ("counter", set()),
    "etcd_network_client_grpc_sent_bytes_total": ("counter", set()),
    "etcd_network_peer_received_bytes_total": ("counter", {"From"}),
    "etcd_network_peer_round_trip_time_seconds": ("histogram", {"To", "le"}),
    "etcd_network_peer_sent_bytes_total": ("counter", {"To"}),
    "etcd_network_peer_sent_failures_total": ("counter", {"To"}),
    "etcd_server_has_leader": ("gauge", set()),
    "etcd_server_leader_changes_seen_total": ("counter", set()),
    APPLIED: ("gauge", set()),
    COMMITTED: ("gauge", set()),
    FAILED: ("counter", set()),
    PENDING: ("gauge", set()),
    "etcd_server_quota_backend_bytes": ("gauge", set()),
    "grpc_server_handled_total": ("counter", GRPC | {"grpc_code"}),
    "grpc_server_handling_seconds": ("histogram", GRPC | {"le"}),
    "grpc_server_started_total": ("counter", GRPC),
    "process_resident_memory_bytes": ("gauge", set()),
}
PUT_LABELS = 'grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"'


@pytest.mark.cluster
@confman_only
@pytest.mark.check
class MixinTest(unittest.TestCase):
    """The metrics that etcd's stock dashboard and alerts (contrib/mixin in its repository) read."""

    def check_types_and_labels(self, member):
        page = member.rest.get("/metrics")
        for name, (kind, labels) in MIXIN.items():
            self.assertIn("# TYPE %s %s\n" % (name, kind), page)
            series = name + "_bucket" if kind == "histogram" else name
            first = re.search(r"^%s(\{.*\})? \S+$" % series, page, re.M)
            self.assertTrue(first, name)
            self.assertEqual(set(re.findall(r'(\w+)="', first[0])), labels, name)

    def check_a_write(self, leader, api):
        before = leader.metrics()
        api.Put(pb.PutRequest(key=b"k", value=bytes(500000)), timeout=60)
        first, after, last = leader.status(60), leader.metrics(), leader.status(60)
        for name in ("grpc_server_started_total{%s}" % PUT_LABELS,
                     'grpc_server_handled_total{%s,grpc_code="OK"}' % PUT_LABELS,
                     "grpc_server_handling_seconds_count{%s}" % PUT_LABELS):
            self.assertEqual(after[name], before[name] + 1, name)
        for name in ("etcd_network_client_grpc_received_bytes_total",
                     "etcd_mvcc_db_total_size_in_bytes"):
            self.assertGreater(after[name], before[name] + 400000, name)
        self.assertTrue(first.raftAppliedIndex <= after[APPLIED] <= after[COMMITTED] <=
                        last.raftIndex)
        self.assertEqual(after["etcd_server_quota_backend_bytes"], 1 << 30)
        self.assertEqual(after["etcd_server_has_leader"], 1)

    def test_values(self):
        args = ["--metrics", "extensive", "--quota-backend-bytes", str(1 << 30),
                "--election-timeout-ms", "2000"]
        with Cluster(2, args=args) as cluster:
            leader, follower = cluster.leader(), cluster.followers()[0]
            api = self.enterContext(contextlib.closing(leader.api()))
            self.check_a_write(leader, api)
            self.check_types_and_labels(leader)

            before = leader.metrics()
            failures = 'etcd_network_peer_sent_failures_total{To="%x"}' % follower.id
            follower.kill()
            write = api.Put.future(pb.PutRequest(key=b"k"), timeout=60)
            wait_until(lambda: leader.metrics()[PENDING] or write.done(), 30, "a pending write")
            self.assertEqual(write.code(), grpc.StatusCode.UNAVAILABLE)
            wait_until(lambda: not leader.metrics()["etcd_server_has_leader"], 30, "no leader")
            after = leader.metrics()
            self.assertGreater(after[FAILED], before[FAILED])
            self.assertGreater(after[failures], before[failures])
