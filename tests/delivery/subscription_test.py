"""Subscriptions and streams that are resumed, slow, unread, limited by permissions, or spread over
several members."""
import asyncio
import base64
import contextlib
import http.client
import json
import socket
import struct
import time
import unittest
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import grpc
import pytest
import websockets

from lib import http2
from lib.cluster import Cluster
from lib.discovery import DiscoveryTest
from lib.events import Events
from lib.fleet import QUICK, SECONDS, ask
from lib.http_client import Http
from lib.mesh_kit import ADS, ENDPOINTS, Api, field
from lib.node import Node, ServerTest, confman_only, target, wait_until
from lib.web import curl

LIMIT = 4_000_000
INTERNAL_ERROR = 2  # After this HTTP/2 error, unlike CANCEL, etcd's Go client resumes its watches.
SYNC = "/flagd.sync.v1.FlagSyncService/SyncFlags"
CLIENTS = {
    "a-hidden": "environment=prod&prefix=mail/",
    "all": "environment=prod&prefix=",
    "b-hidden": "environment=other&prefix=shop.",
    "c-hidden": "environment=prod&key=shop",
    "child": "environment=child&prefix=shop.",
    "flags": "environment=prod&flags=",
    "key": "environment=prod&key=shop.a",
    "z-hidden": "environment=prod&flags=mail",
}
VISIBLE = [name for name in CLIENTS if "hidden" not in name]
PING = {"type": "ping"}


class OverrideTest(DiscoveryTest):
    """What a live or resumed subscription gets after changes of ancestors, and after a
    compaction."""

    def subscribe(self, query=""):
        events = Events(self.node.port, "/v1/subscribe?key=a&environment=prod" + query)
        return self.enterContext(contextlib.closing(events))

    def test_an_override_is_deleted_while_its_parent_changes(self):
        self.must("PUT", "/v1/environments/prod", dict(parent="default"))
        for change in dict(value=2), dict(op="delete"):
            before = self.must("PUT", "/v1/config/a?environment=prod", dict(value=1))["revision"]
            live = self.subscribe(f"&revision={before}")
            self.must("POST", "/v1/txn",
                      [dict(key="a", environment="prod", op="delete"), dict(change, key="a")])
            for events in live, self.subscribe(f"&revision={before}"):
                message = next(e for e in iter(events.next, None) if e["event"] == "changes")
                self.assertEqual([c.get("value") for c in json.loads(message["data"])["changes"]],
                                 [change.get("value")])

    def set_parent(self, environment, parent):
        self.must("PUT", "/v1/environments/" + environment, dict(parent=parent))

    def test_history_is_replayed_only_if_the_ancestors_never_changed(self):
        self.set_parent("staging", "default")
        self.set_parent("other", "default")
        self.set_parent("prod", "staging")
        for environment, parent in ("prod", "staging"), ("staging", "default"):
            for meanwhile, expected in (parent, "changes"), ("other", "environment"):
                before = self.must("GET", "/v1/status")["revision"]
                self.set_parent(environment, meanwhile)
                self.must("PUT", "/v1/config/a", dict(value=before))
                self.set_parent(environment, parent)
                events = self.subscribe(f"&revision={before}")
                self.assertEqual(next(e["event"] for e in iter(events.next, None)
                                      if e["event"] in ("changes", "environment")), expected)

    def test_following_secrets_needs_the_state_at_the_resume_revision(self):
        self.node.add_environments("prod")
        revision = self.must("PUT", "/v1/config/a?environment=prod", dict(value=1))["revision"]
        self.must("POST", "/v3/kv/compaction", dict(revision=revision))
        for query, expected in ("", "changes"), ("&secrets=true", "compacted"):
            events = self.subscribe(f"&revision={revision - 1}{query}")
            self.assertEqual([events.next()["event"] for _ in range(3)],
                             ["welcome", "subscribed", expected])


class ResumeTest(DiscoveryTest):
    """An OFREP stream reports changes that are not in the history of its flags."""

    def test_a_change_of_the_parent_is_reported(self):
        for method, body in ("PUT", dict(parent="default")), ("DELETE", None):
            seen = {"Last-Event-ID": str(self.must("GET", "/v1/status")["revision"])}
            self.must(method, "/v1/environments/prod", body)
            with contextlib.closing(
                    Events(self.node.port, "/ofrep/v1/events?environment=prod", seen)) as events:
                self.assertIn("refetchEvaluation", events.next()["data"])

    def test_a_client_without_an_event_id_evaluates_again(self):
        """The flag may have changed before the stream was opened, or during a reconnect."""
        revision = self.must("PUT", "/v1/flags/f", dict(enabled=True))["revision"]
        with contextlib.closing(Events(self.node.port, "/ofrep/v1/events")) as events:
            first = events.next()
        self.assertIn("refetchEvaluation", first["data"])
        self.assertEqual(int(first["id"]), revision)


async def receive(socket, kind, **counts):
    """Skips messages until one has this type and these counts."""
    while True:
        message = json.loads(await socket.recv())
        if message["type"] == kind and all(message["counts"][k] == counts[k] for k in counts):
            return


async def subscribe(socket, **fields):
    await socket.send(json.dumps(dict(fields, type="subscribe")))
    await receive(socket, "subscribed")


@pytest.mark.check
@unittest.skipIf(target() != "confman", "an API that only confman has")
class SlowSubscriberTest(ServerTest):
    """A subscriber whose send queue was full still gets the latest delivery summary."""
    args = ("--watch-queue-bytes", "4096")

    async def scene(self):
        def connect():
            return websockets.connect("ws://%s/v1/subscribe" % self.node.endpoint, max_size=None,
                                      ping_interval=None, compression=None)
        async with connect() as slow, connect() as observer, connect() as client:
            for reader in slow, observer:
                await subscribe(reader, id=1, topic="deliveries", client="new")
                await receive(reader, "deliveries", silent=0)
            await subscribe(slow, id=2, prefix="large/")
            slow.transport.pause_reading()
            for i in range(24):     # more than the sockets' buffers hold
                answer = curl("%s/v1/config/large/%d" % (self.node.url, i), "-X", "PUT", "-H",
                              "Content-Type: application/json",
                              body=b'{"value":"%s"}' % (b"x" * 500000))
                self.assertEqual(answer.status, 201)
            await client.send(json.dumps({"type": "hello", "client": "new", "instance": "1"}))
            await subscribe(client, id=1, prefix="other/")
            await receive(observer, "deliveries", silent=1)
            slow.transport.resume_reading()
            await receive(slow, "deliveries", silent=1)

    def test_a_skipped_summary_is_sent_later(self):
        asyncio.run(asyncio.wait_for(self.scene(), 120))


# Streams that are not read hold a limited amount of memory, and readers still get updates.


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


@pytest.mark.skipif(target() != "confman", reason="etcd has no flagd or xDS API")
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


@pytest.mark.skipif(target() != "confman", reason="etcd has no flagd or xDS API")
def test_a_document_that_grows(server: Server) -> None:
    server.put_flag("small", 0)
    reader = server.read_flags()
    next(reader)
    unread = server.open_unread(200)
    server.put_flag("large")
    assert server.metric("confman_memory_bytes") < 5 * LIMIT
    unread.close()
    assert b"large" in next(reader)


@pytest.mark.skipif(target() != "confman", reason="etcd has no flagd or xDS API")
def test_xds() -> None:
    with Server(0, 100_000) as server:
        for port in range(1, 201):
            server.api.register("web", port)
        request = field(2, field(1, "id")) + field(3, "default/web") + field(4, ENDPOINTS)
        server.open_unread(200, ADS + "StreamAggregatedResources", request)
        wait_until(lambda: server.metric("confman_xds_responses_total"), SECONDS, "a push")
        assert server.metric("confman_xds_responses_total") < 100


@pytest.mark.skipif(target() != "confman", reason="etcd has no flagd or xDS API")
def test_other_memory_and_large_documents_do_not_stop_a_reader() -> None:
    with Server(1, limit=10_000) as server:
        server.put_flag("large")
        assert b"large" in next(server.read_flags())


@pytest.mark.skipif(target() != "confman", reason="etcd has no flagd or xDS API")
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


@pytest.mark.skipif(target() != "confman", reason="etcd has no flagd or xDS API")
@pytest.mark.check
def test_only_unread_streams_are_aborted() -> None:
    checks = check_unread_streams, check_unread_socket, check_steady_reader
    with ThreadPoolExecutor(2 * len(checks)) as pool:
        for future in [pool.submit(check, threads) for check in checks for threads in (0, 1)]:
            future.result()


@pytest.mark.cluster
@confman_only
class FilteredDeliveries(unittest.TestCase):
    """/v1/deliveries for a caller that may read only some keys, with clients on several members."""

    def ask(self, user, method, path, body=None):
        return Http(self.ports[0]).ask(method, path, body, headers=self.headers.get(user, {}))

    def root(self, *request):
        def attempt():
            answer = self.ask("root", *request)
            return answer.status < 500 and answer
        answer = wait_until(attempt, SECONDS, str(request))
        self.assertLess(answer.status, 300, answer.body)
        return answer.json

    def page(self, user, query):
        def attempt():
            page = self.ask(user, "GET", "/v1/deliveries?" + query).json
            return page.get("complete") and page
        return wait_until(attempt, SECONDS, "all members answer")

    def setUp(self):
        cluster = self.enterContext(Cluster(2, args=["--election-timeout-ms", "3000"]))
        self.ports = [member.port for member in cluster.members.values()]
        self.headers, headers = {}, {}
        self.root("PUT", "/v1/environments/prod", dict(parent=None))
        self.root("PUT", "/v1/environments/child", dict(parent="prod"))
        self.root("PUT", "/v1/roles/shop",
                  dict(grants=[dict(environment="prod", prefix="shop.", verbs=["read"])]))
        self.root("PUT", "/v1/roles/none", {})
        self.root("PUT", "/v1/users/root", dict(roles=["root"]))
        for name in ("root", "shop", "none"):
            self.root("PUT", "/v1/service-accounts/" + name, dict(roles=[name]))
            key = self.root("POST", "/v1/service-accounts/%s?action=key" % name, {})["key"]
            headers[name] = {"Authorization": "Bearer " + key}
        self.headers = headers
        self.root("POST", "/v3/auth/enable", {})
        self.page("shop", "")  # Both members have enabled authentication.
        for name, query in CLIENTS.items():
            for port in self.ports:
                path = f"/v1/subscribe?{query}&client={name}&instance={port}"
                self.addCleanup(Events(port, path, headers["root"]).close)
        wait_until(lambda: len(self.page("root", "")["clients"]) == 2 * len(CLIENTS), SECONDS,
                   "all clients have subscribed")

    def test_pages_and_counts_have_only_the_clients_of_readable_keys(self):
        self.assertNotIn("filtered", self.page("root", ""))
        self.assertNotIn("filtered", self.page("shop", "environment=prod&prefix=shop."))
        for query, wanted in (("limit=1", VISIBLE), ("client=a-hidden", []),
                              ("environment=prod&prefix=sh", ["all", "child", "key"]),
                              ("environment=prod&flags=", ["flags"]), ("environment=child", [])):
            pages = [self.page("shop", query)]
            while token := pages[-1].get("next_page_token"):
                pages.append(self.page("shop", f"{query}&page_token={token}"))
            self.assertEqual([c["client"] for p in pages for c in p["clients"]], sorted(2 * wanted))
            self.assertEqual({(p["filtered"], sum(p["counts"].values())) for p in pages},
                             {(True, 2 * len(wanted))})
        for user, query, status in (("shop", "environment=prod&prefix=mail/", 403),
                                    ("shop", "environment=prod&key=shop", 403),
                                    ("none", "", 403), (None, "", 401)):
            self.assertEqual(self.ask(user, "GET", "/v1/deliveries?" + query).status, status, query)
        call = dict(jsonrpc="2.0", id=1, method="tools/call",
                    params=dict(name="who_runs", arguments={}))
        text = self.ask("shop", "POST", "/mcp", call).json["result"]["content"][0]["text"]
        self.assertIn('"child"', text)
        self.assertNotIn("hidden", text)


@pytest.mark.cluster
@confman_only
class StreamForwardingTest(unittest.TestCase):
    """A message for an event stream reaches it through any member, as behind a load balancer."""

    def setUp(self):
        self.cluster = self.enterContext(
            Cluster(3, args=["--bcrypt-cost", "4", "--election-timeout-ms", "2000", *QUICK]))
        self.leader, (self.owner, self.other) = self.cluster.leader(), self.cluster.followers()
        self.user = None
        self.call("PUT", "/v1/config/a", {"value": "old"})
        self.call("POST", "/v3/auth/role/add", {"name": "root"})
        for user in ("root", "app"):
            self.call("POST", "/v3/auth/user/add", {"name": user, "password": "pw"})
            self.call("POST", "/v3/auth/user/grant", {"user": user, "role": "root"})
        self.call("POST", "/v3/auth/enable", {})
        self.user = "root"
        for member in self.cluster.members.values():
            wait_until(lambda: ask(member.endpoint, "GET", "/v1/config/a")[0] in (401, 403),
                       SECONDS, "the member requires authentication")
        self.events = Events(self.owner.port, "/v1/subscribe?prefix=a&resolve=true&runs=0", {
            "Authorization": "Basic " + base64.b64encode(b"app:pw").decode(),
            "X-Confman-Client": "shop; instance=one; tier=canary"})
        self.addCleanup(self.events.close)
        self.path = "/v1/subscribe/" + self.next("welcome")["stream"]
        self.view = self.next("view")

    def call(self, method, path, body=None):
        status, answer, _ = ask(self.leader.endpoint, method, path, body, user=self.user)
        self.assertLess(status, 300, answer)
        return answer

    def next(self, kind):
        while (event := self.events.next()).get("event") != kind:
            pass
        return json.loads(event["data"])

    def post(self, member, message, user="app", path=None):
        """Repeats the message while the members are connecting, or are slow."""
        def once():
            answer = ask(member.endpoint, "POST", path or self.path, message, user=user)[:2]
            return answer[0] < 500 and answer
        return wait_until(once, SECONDS, "the stream's member answers")

    def test_a_refusal_through_another_member_rolls_back(self):
        ack = {"type": "ack", "revision": self.view["revision"]}
        self.assertEqual(self.post(self.leader, ack)[0], 204)
        path = "/v1/rollouts/%d" % self.call("POST", "/v1/rollouts", {
            "changes": [{"key": "a", "value": "bad"}], "bake_s": 3600,
            "waves": [{"where": {"tier": "canary"}}]})["id"]
        while not (view := self.next("view"))["configs"]:
            pass
        self.assertEqual(view["configs"][0]["value"], "bad")
        refusal = {"type": "ack", "revision": view["revision"], "error": "cannot parse it"}
        self.assertEqual(self.post(self.other, refusal)[0], 204)
        wait_until(lambda: self.call("GET", path)["state"] == "undone", SECONDS, "the rollback")
        self.assertIn("cannot parse it", repr(self.call("GET", path)))
        self.assertGreater(self.other.metrics()["confman_push_forwarded_total"], 0)

    def test_every_member_gives_the_same_answers(self):
        closed = self.path[:-16] + "0" * 16
        for message, user, path, statuses in (
                (PING, "app", None, [204]), (PING, "root", None, [403]),
                (PING, None, None, [401, 403]), (PING, "app", closed, [404]),
                ({"type": "unsubscribe", "id": 9}, "app", None, [404]),
                ({"type": "hello", "client": "again"}, "app", None, [409])):
            local = self.post(self.owner, message, user, path)
            self.assertIn(local[0], statuses, local)
            self.assertEqual(self.post(self.other, message, user, path), local)
        subscribe = {"type": "subscribe", "id": 7, "key": "b"}
        self.assertIn(self.post(self.other, subscribe)[0], (204, 409))  # 409 if it was repeated
        self.assertEqual(self.next("subscribed")["id"], 7)

    def test_a_silent_or_dead_member_is_reported(self):
        def status():
            return ask(self.other.endpoint, "POST", self.path, PING, user="app")[0]

        def forwarded():
            return self.other.metrics()["confman_push_forwarded_total"]
        self.assertEqual(self.post(self.other, PING)[0], 204)
        before = forwarded()
        self.owner.pause()
        impatient = http.client.HTTPConnection(self.other.endpoint)
        impatient.request("POST", self.path, json.dumps(PING), {
            "Authorization": "Basic " + base64.b64encode(b"app:pw").decode(),
            "Content-Type": "application/json"})
        wait_until(lambda: forwarded() > before
                   or self.other.metrics()["confman_push_forward_failures_total"], SECONDS,
                   "the message is handled")
        impatient.close()
        self.assertIn(status(), (503, 504))
        self.owner.resume()     # Its late results are ignored.
        self.assertEqual(self.post(self.other, PING)[0], 204)
        self.owner.kill()
        wait_until(lambda: status() == 503, SECONDS, "the member is known to be unreachable")
        self.owner.start().wait_ready()
        self.assertEqual(self.post(self.other, PING)[0], 404)
