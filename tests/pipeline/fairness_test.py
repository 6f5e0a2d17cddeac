"""Many costly requests on one connection are spread over event loop iterations, and their output
is not queued without a bound."""
import base64
import collections
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import re
import signal
import socket
import struct
import threading
import unittest
import urllib.parse

import pytest

from lib import grpc_client, http2
from lib.cluster import Cluster
from lib.etcd_api import Api, pb
from lib.libconfman import OK, Driver
from lib.node import Node, confman_only, wait_until
from lib.pipelined import encode, pipelined, read_answer
from lib.protocols import add_listeners
from lib.vault_servers import Confman

INSTANCES, REQUESTS = 1000, 256
LOOKUP = "/v1/services/large"
ITERATIONS, ITERATIONS_MIN = "confman_loop_turns_total", 20
WINDOW = 1 << 30
INITIAL_WINDOW_SIZE = 4
SLOW_PATTERN, SLOW_VALUE = "[a-z]+[0-9]x", "a" * 10000 + "x"  # these exhaust a request's budget


def register(node, *numbers):
    tags = ["routers.r%d.entrypoints=websecure" % i for i in range(20)]
    answers = pipelined(node, *(("POST", "/v1/register", dict(
        service="large", id=str(i), port=i + 1, ttl_s=3600, tags=tags)) for i in numbers))
    assert {status for status, _ in answers} <= {200, 201}, answers[0]


class Connection:
    """A client that sends everything in one write, and reads only when it is asked to."""

    def __init__(self, node, host="127.0.0.1"):
        self.socket = socket.create_connection(("127.0.0.1", node.port), 120, (host, 0))
        self.stream = self.socket.makefile("rb")

    def close(self):
        self.stream.close()
        self.socket.close()

    def upgrade(self):
        self.socket.sendall(b"GET /v1/subscribe HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket"
                            b"\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
                            b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
        while self.stream.readline().strip():
            pass
        assert self.message()["type"] == "welcome"

    def send_messages(self, *messages):
        texts = [json.dumps(m).encode() for m in messages]
        self.socket.sendall(b"".join(bytes([0x81, 0x80 | len(t), 0, 0, 0, 0]) + t for t in texts))

    def message(self):
        length = self.stream.read(2)[1]
        if length >= 126:
            length = int.from_bytes(self.stream.read(2 if length == 126 else 8), "big")
        return json.loads(self.stream.read(length))

    def send_streams(self, streams):
        """Each stream is a header block, and its body or None."""
        out = [http2.PREFACE,
               http2.frame(http2.SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW)),
               http2.frame(http2.WINDOW, 0, 0, struct.pack(">I", WINDOW))]
        for i, (headers, body) in enumerate(streams):
            flags = http2.END_HEADERS | (0 if body else http2.END_STREAM)
            out.append(http2.frame(http2.HEADERS, flags, 2 * i + 1, headers))
            if body:
                out.append(http2.frame(http2.DATA, http2.END_STREAM, 2 * i + 1, body))
        self.socket.sendall(b"".join(out))

    def frame(self):
        head = self.stream.read(9)
        payload = self.stream.read(int.from_bytes(head[:3], "big"))
        return head[3], head[4], int.from_bytes(head[5:], "big"), payload

    def bodies(self, count):
        """Reads until `count` streams have ended, and returns their bodies."""
        bodies, ended = collections.defaultdict(bytes), []
        while len(ended) < count:
            kind, flags, stream, payload = self.frame()
            assert kind not in (http2.RST, http2.GOAWAY), (kind, payload)
            if kind == http2.DATA:
                bodies[stream] += payload
            if kind in (http2.DATA, http2.HEADERS) and flags & http2.END_STREAM:
                ended.append(bodies[stream])
        return ended


def head(path):
    """The server builds the whole response of a HEAD request, but sends little."""
    fields = ((b":method", b"HEAD"), (b":scheme", b"http"), (b":path", path.encode()),
              (b":authority", b"localhost"))
    return b"".join(http2.literal(*f) for f in fields), None


def json_stream(method, path, *headers, **body):
    fields = ((b":method", method), (b":scheme", b"http"), (b":path", path),
              (b":authority", b"localhost"), (b"content-type", b"application/json"), *headers)
    return b"".join(http2.literal(*f) for f in fields), json.dumps(body).encode()


def finishing_order(node, loads, *headers):
    """Each load is a host and its streams. Its connection sends these, and then a write. All arrive
    at once. Returns the place of each connection's write, starting at 1."""
    put = json_stream(b"PUT", b"/v1/config/done", *headers, value=1)
    with contextlib.ExitStack() as stack:
        node.process.send_signal(signal.SIGSTOP)
        clients = [stack.enter_context(contextlib.closing(Connection(node, host)))
                   for host, _ in loads]
        for client, (_, streams) in zip(clients, loads):
            client.send_streams([*streams, put])
        node.process.send_signal(signal.SIGCONT)
        answers = [[json.loads(b) for b in client.bodies(len(streams) + 1) if b.startswith(b"{")]
                   for client, (_, streams) in zip(clients, loads)]
    return [next(a["version"] for a in own if "version" in a) for own in answers]


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def fill_range(node):
    """Returns a writing transaction that scans 900,000 keys."""
    puts = [dict(request_put=dict(key=encoded("k/%d" % i))) for i in range(10000)]
    answers = pipelined(node, *(("POST", "/v3/kv/txn", dict(success=puts[i:i + 100]))
                                for i in range(0, len(puts), 100)))
    assert {status for status, _ in answers} == {200}
    compare = dict(key=encoded("k/"), range_end=encoded("k0"), target="VERSION", result="GREATER")
    return dict(compare=[compare] * 90, success=[dict(request_put=dict(key=encoded("z")))])


@confman_only
@pytest.mark.check
def test_a_host_with_many_connections_does_not_delay_another():
    costly = json_stream(b"POST", b"/v1/schemas/x", schema=dict(pattern="^(x+)+$"),
                         value="x" * 40 + "!")
    loads = [("127.0.0.1", [costly] * 12)] * 8 + [("127.0.0.2", [costly] * 20)]
    with Node() as node:
        assert finishing_order(node, loads)[-1] < len(loads), "the other host finished last"


@confman_only
@pytest.mark.check
def test_a_cheap_request_overtakes_the_costly_ones_of_its_own_host():
    costly = json_stream(b"POST", b"/v1/schemas/x", schema=dict(pattern=SLOW_PATTERN),
                         value=SLOW_VALUE)
    with Node() as node:
        assert finishing_order(node, [("127.0.0.1", [costly])] * 16 + [("127.0.0.1", [])])[-1] <= 8


@confman_only
@pytest.mark.check
def test_a_cheap_grpc_call_overtakes_the_costly_ones_of_its_own_user():
    root = dict(name="root", password="a long password")
    with Node() as node:
        pipelined(node, ("PUT", "/v1/schemas/slow", dict(pattern=SLOW_PATTERN)))
        answers = pipelined(node, *(("POST", "/v3/auth/" + path, body) for path, body in (
            ("user/add", root), ("role/add", dict(name="root")),
            ("user/grant", dict(user="root", role="root")), ("enable", {}),
            ("authenticate", root))))
        token = (b"authorization", answers[-1][1]["token"].encode())

        def stream(path, request):
            return http2.call_headers(path, token), http2.grpc_message(request.SerializeToString())

        write = grpc_client.pb.SetConfigRequest(key="slow", value=SLOW_VALUE.encode())
        costly = stream(b"/confman.v1.Configs/Set", write)
        cheap = stream(b"/etcdserverpb.KV/Range", pb.RangeRequest(key=b"z"))
        loads = [("127.0.0.1", [costly])] * 16 + [("127.0.0.1", [cheap])]
        assert finishing_order(node, loads, token)[-1] <= 8


@confman_only
@pytest.mark.check
def test_costly_etcd_ranges_of_few_keys_do_not_delay_another_host():
    by_value = pb.RangeRequest(key=b"w/", range_end=b"w0", sort_target=4, sort_order=1, limit=1,
                               keys_only=True, serializable=True)
    costly = (http2.call_headers(b"/etcdserverpb.KV/Range"),
              http2.grpc_message(by_value.SerializeToString()))
    with Node() as node:
        api = Api(node.endpoint)
        for i in range(100):
            api.Put(pb.PutRequest(key=b"w/%d" % i, value=bytes(1 << 20) + b"%d" % (i * 37 % 100)))
        loads = [("127.0.0.1", [costly] * 3)] * 8 + [("127.0.0.2", [costly] * 3)]
        assert finishing_order(node, loads)[-1] <= 5


@confman_only
@pytest.mark.check
def test_costly_transactions_do_not_fill_the_log_ahead_of_another_write():
    with Node() as node:
        costly = json_stream(b"POST", b"/v3/kv/txn", **fill_range(node))
        loads = [("127.0.0.1", [costly] * 2)] * 16 + [("127.0.0.2", [costly] * 2)]
        assert finishing_order(node, loads)[-1] <= 8


@confman_only
@pytest.mark.soak
def test_a_backlog_of_costly_entries_is_applied_in_many_iterations():
    batches, count = "confman_apply_seconds_count", 60
    with Cluster(3) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        costly = fill_range(leader)
        cluster.settle()
        before = follower.metrics()[batches]
        follower.pause()
        answers = pipelined(leader, *[("POST", "/v3/kv/txn", costly)] * count)
        assert {status for status, _ in answers} == {200}
        cluster.settle()
        assert follower.metrics()[batches] - before >= 4


@confman_only
def test_uncommitted_writes_copy_a_limited_amount_of_stored_values():
    key = encoded("large")
    keep = json_stream(b"POST", b"/v3/kv/put", key=key, ignore_value=True)
    with Node() as node, contextlib.closing(Connection(node)) as client:
        pipelined(node, ("POST", "/v3/kv/put", dict(key=key, value=encoded("x" * (1 << 20)))))
        client.send_streams([keep] * 200)
        codes = collections.Counter(json.loads(body).get("code", 0) for body in client.bodies(200))
        assert set(codes) == {0, 8} and codes[0] >= 32, codes
        again = pipelined(node, ("POST", "/v3/kv/put", dict(key=key, ignore_value=True)))
        assert again[0][0] == 200


@confman_only
@pytest.mark.check
def test_hosts_take_turns_for_the_worker_threads():
    """HTTP/1.1 answers in order, so each connection's write follows its document."""
    requests = (b"HEAD /v1/document?format=properties HTTP/1.1\r\nHost: localhost\r\n\r\n" +
                encode("PUT", "/v1/config/done", dict(value=1), {"Connection": "close"}))
    with Node() as node, contextlib.ExitStack() as stack:
        pipelined(node, ("PUT", "/v1/config/numbers", dict(value=[0] * 150000)))
        node.process.send_signal(signal.SIGSTOP)
        clients = [stack.enter_context(contextlib.closing(Connection(node, host)))
                   for host in ["127.0.0.1"] * 20 + ["127.0.0.2"]]
        for client in clients:
            client.socket.sendall(requests)
        node.process.send_signal(signal.SIGCONT)
        assert int(re.search(rb'"version":(\d+)', clients[-1].stream.read())[1]) <= 12


@confman_only
@pytest.mark.soak
def test_a_users_vault_tokens_share_one_turn_whatever_their_names():
    with contextlib.closing(Confman()) as root, contextlib.ExitStack() as stack:
        root.write("sys/mounts/transit", type="transit")
        root.write("sys/policy/all", policy='path "*" { capabilities = ["create", "update"] }')
        ann, bob = (root.login("approle/login", **root.approle(name, policies="all"))
                    for name in ("ann", "bob"))
        users = [ann.login("token/create", policies=["all"], display_name="n%d" % i)
                 for i in range(20)] + [bob]
        root.node.process.send_signal(signal.SIGSTOP)
        for i, user in enumerate(users):
            client = stack.enter_context(socket.create_connection(("127.0.0.1", root.port), 300))
            headers = {"X-Vault-Token": user.token}
            client.sendall(
                encode("POST", "/v1/transit/keys/k%d" % i, dict(type="rsa-2048"), headers) +
                encode("POST", "/v1/secret/data/done", dict(data={}),
                       headers | {"Connection": "close"}))
        root.node.process.send_signal(signal.SIGCONT)
        assert int(re.findall(rb'"version":(\d+)', client.makefile("rb").read())[-1]) <= 14


@confman_only
@pytest.mark.check
def test_overlapping_watches_get_a_large_deletion_in_several_steps():
    count = 40
    with Cluster(1) as cluster, contextlib.closing(Api(cluster.leader().endpoint)) as api:
        node = cluster.leader()
        fill_range(node)
        watch = api.Watch((pb.WatchRequest(create_request=pb.WatchCreateRequest(
            key=b"k/", range_end=b"k0%d" % i, filters=[1] * (i < count - 1)))  # 1 is NODELETE
            for i in range(count)), timeout=300)
        assert all(next(watch).created for _ in range(count))
        api.DeleteRange(pb.DeleteRangeRequest(key=b"k/", range_end=b"k0"))
        api.Put(pb.PutRequest(key=b"k/last"))
        events = collections.defaultdict(list)
        while sum(own[-1] == b"k/last" for own in events.values()) < count:
            response = next(watch)
            events[response.watch_id] += [e.kv.key for e in response.events]
        assert [len(events[i]) for i in range(count)] == [1] * (count - 1) + [10001]
        assert node.metrics()["confman_watch_fell_behind_total"] > 0


@confman_only
class Fairness(unittest.TestCase):
    members, threads = 1, 0

    @classmethod
    def setUpClass(cls):
        cluster = cls.enterClassContext(
            Cluster(cls.members, args=("--network-threads", str(cls.threads))))
        register(cluster.leader(), *range(INSTANCES))
        cls.node = (cluster.followers() or [cluster.leader()])[0]

    def connect(self):
        return self.enterContext(contextlib.closing(Connection(self.node)))

    def metric(self, name):
        return self.node.metrics()[name]

    def test_subscriptions_get_their_service_as_the_client_reads(self):
        client, count = self.connect(), 100
        client.upgrade()
        before = self.metric("confman_memory_bytes")
        client.send_messages(*(dict(type="subscribe", id=i, topic="services", service="large")
                               for i in range(count)))
        most, states = 0, {}
        while len(states) < count:
            message = client.message()
            if message["type"] == "services":
                states[message["id"]] = message["full"], len(message["up"])
                most = max(most, self.metric("confman_memory_bytes") - before)
        self.assertEqual(set(states.values()), {(True, INSTANCES)})
        self.assertLess(most, 20 << 20)

    def test_a_change_reaches_subscriptions_that_were_waiting(self):
        client, count = self.connect(), 60
        client.upgrade()
        client.send_messages(*(dict(type="subscribe", id=i, topic="services", service="large")
                               for i in range(count)))
        self.assertEqual(client.message()["type"], "subscribed")
        change = dict(service="large", id="0", port=60000, ttl_s=3600)
        self.assertEqual(pipelined(self.node, ("POST", "/v1/register", change))[0][0], 200)
        self.addCleanup(register, self.node, 0)
        told = set()
        while len(told) < count:
            message = client.message()
            if any(i["port"] == 60000 for i in message.get("up", []) + message.get("changed", [])):
                self.assertNotIn(message["id"], told)
                told.add(message["id"])

    def test_streams_of_one_connection_take_many_iterations(self):
        client, before = self.connect(), self.metric(ITERATIONS)
        client.send_streams([head(LOOKUP)] * REQUESTS)
        client.bodies(REQUESTS)
        self.assertGreater(self.metric(ITERATIONS) - before, ITERATIONS_MIN)

    def test_postponed_grpc_calls_are_answered(self):
        client = self.connect()
        put = pb.PutRequest(key=b"k", value=b"v").SerializeToString()
        count = pb.RangeRequest(key=b"confman/service/", range_end=b"confman/service0",
                                count_only=True).SerializeToString()
        calls = [(http2.call_headers(b"/etcdserverpb.KV/Put"), http2.grpc_message(put)),
                 (http2.call_headers(), http2.grpc_message(count))]
        client.send_streams([head(LOOKUP)] * 40 + calls * 20)
        messages = [body[5:] for body in client.bodies(80) if body]
        counts = [pb.RangeResponse.FromString(m).count for m in messages]
        self.assertEqual((len(counts), sum(c >= INSTANCES for c in counts)), (40, 20))

    def test_a_disconnect_drops_the_postponed_calls(self):
        client = self.connect()
        client.send_streams([head(LOOKUP)] * REQUESTS)
        client.bodies(1)
        client.close()
        wait_until(lambda: self.metric("confman_calls") == 1, 60, "only this call is left")

    def test_pipelined_requests_are_served_as_the_client_reads(self):
        client, count = self.connect(), 100
        before, most = self.metric("confman_memory_bytes"), 0
        client.socket.sendall(encode("GET", LOOKUP, None) * count)
        for _ in range(count):
            self.assertEqual(read_answer(client.stream)[0], 200)
            most = max(most, self.metric("confman_memory_bytes") - before)
        self.assertLess(most, 20 << 20)


@pytest.mark.check
class WithNetworkThreads(Fairness):
    threads = 2


@pytest.mark.soak
class AtAFollower(Fairness):
    """Here the requests wait for a read index, which releases them all at once."""
    members = 3


@confman_only
@pytest.mark.soak
class UnderAFlood(unittest.TestCase):
    """Several clients keep sending requests that each take longer than an iteration's share."""

    def setUp(self):
        node = Node(args=("--network-threads", "0"))
        add_listeners(node)
        self.node = self.enterContext(node)
        for first in range(0, 8000, INSTANCES):
            register(node, *range(first, first + INSTANCES))
        stop, clients = threading.Event(), 6
        started = threading.Barrier(clients + 1, timeout=120)
        pool = self.enterContext(concurrent.futures.ThreadPoolExecutor(clients))
        self.addCleanup(stop.set)
        for _ in range(clients):
            pool.submit(self.flood, started, stop)
        started.wait()

    def flood(self, started, stop):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.node.port)) as link:
            for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                link.request("HEAD", LOOKUP)
                link.getresponse().read()
                if number == 0:
                    started.wait()

    def test_a_blocking_query_times_out(self):
        link = self.enterContext(contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", self.node.ports["consul"], timeout=60)))
        link.request("GET", "/v1/catalog/service/none")
        response = link.getresponse()
        response.read()
        link.request("GET", "/v1/catalog/service/none?wait=100ms&index="
                     + response.getheader("X-Consul-Index"))
        self.assertEqual(link.getresponse().read().strip(), b"[]")


@confman_only
class RateLimits(unittest.TestCase):
    """Requests that share a connection or a transaction count as they would on their own."""

    def setUp(self):
        self.node = self.enterContext(Node(args=("--rate-limit-streams",)))

    def test_each_subscription_counts(self):
        pipelined(self.node, ("PUT", "/v1/quotas/user/", dict(rate=1, burst=3)))
        client = self.enterContext(contextlib.closing(Connection(self.node)))
        client.upgrade()
        client.send_messages(*(dict(type="subscribe", id=i, prefix="a/") for i in range(50)))
        outcomes = [m.get("code", m["type"]) for m in (client.message() for _ in range(50))]
        self.assertEqual(outcomes[:3], ["subscribed"] * 3)
        self.assertEqual(set(outcomes), {"subscribed", "rate_limited"})

    @pytest.mark.check
    def test_libconfman_subscribes_although_its_read_uses_up_the_quota(self):
        pipelined(self.node, ("PUT", "/v1/quotas/prefix/confman/config/default/a/", dict(rate=1)))
        driver = self.enterContext(contextlib.closing(Driver(self.node.endpoint)))
        driver.ask("copy", "default", "a/", 0)
        self.assertEqual(driver.ask("wait", 2, 30000), OK)

    def test_each_kind_of_subscription_counts_against_its_prefix(self):
        def by_query(client, scope):
            client.socket.sendall(b"GET /v1/subscribe?%s HTTP/1.1\r\nHost: localhost\r\n\r\n"
                                  % urllib.parse.urlencode(scope).lower().encode())
            return {b"200": "subscribed", b"429": "rate_limited"}[client.stream.read(12)[9:]]

        def by_message(client, scope):
            client.send_messages(dict(scope, type="subscribe", id=1))
            while (m := client.message())["type"] not in ("subscribed", "error"):
                pass
            return m.get("code", m["type"])

        def by_first_message(client, scope):
            client.upgrade()
            return by_message(client, scope)

        def by_later_message(client, scope):
            client.upgrade()
            client.send_messages(dict(type="subscribe", id=2, prefix="other/"))
            self.assertEqual(client.message()["type"], "subscribed")
            return by_message(client, scope)

        for subscribe, (prefix, scope) in itertools.product(
                (by_query, by_first_message, by_later_message),
                (("config/default/a/", dict(prefix="a/")),
                 ("config/default/a/", dict(prefix="a/", resolve=True)),
                 ("config/default/a/", dict(prefix="a/", topic="deliveries")),
                 ("config/prod/a/", dict(key="a/x", environment="prod")),
                 ("flag/default/", dict(flags="f")),
                 ("draft/", dict(topic="drafts")))):
            quota, outcomes = "/v1/quotas/prefix/confman/" + prefix, []
            pipelined(self.node, ("PUT", quota, dict(rate=1, burst=2)))
            while len(outcomes) < 20 and "rate_limited" not in outcomes:
                with contextlib.closing(Connection(self.node)) as client:
                    outcomes.append(subscribe(client, scope))
            self.assertEqual(outcomes[:2] + outcomes[-1:],
                             ["subscribed", "subscribed", "rate_limited"], (subscribe, scope))
            pipelined(self.node, ("DELETE", quota, None))

    def test_each_kind_of_change_in_a_transaction_counts_against_its_prefix(self):
        instance = dict(service="web", id="a", port=1, ttl_s=0)
        name = pipelined(self.node, ("POST", "/v1/register", instance))[0][1]["instance_id"]
        service = "confman/service/default/web/"
        for prefix, change in (
                (service, lambda i: dict(kind="maintenance", instance_id=name, on=i % 2 == 0)),
                (service, lambda i: dict(instance, kind="register", port=i + 2)),
                ("confman/config/default/c", lambda i: dict(key="c", value=i))):
            with self.subTest(change(0)):
                quota = "/v1/quotas/prefix/" + prefix
                answers = pipelined(
                    self.node, ("PUT", quota, dict(rate=1, burst=1)),
                    *(("POST", "/v1/txn", dict(changes=[change(i)])) for i in range(20)))
                self.assertEqual({status for status, _ in answers[1:]} - {200}, {429})
