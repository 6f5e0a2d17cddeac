"""A member that catches up by checkpoint, while clients use it."""
import base64
import concurrent.futures
import contextlib
import json
import os
import queue
import select
import socket
import subprocess
import threading
import unittest
import urllib.error
import urllib.request

import dns.message
import dns.query
import dns.rcode
import grpc
import pytest

from lib import dns_client, routes
from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.http_client import Http
from lib.node import confman_bin, confman_only, free_port, wait_until
from lib.route_client import substitute
from lib.users import Users, proof

pytestmark = pytest.mark.cluster

SECONDS = 120
KEEP_LITTLE = ("--raft-keep-bytes", str(1 << 20))
RECEIVED = "confman_snapshots_received_total"
KEYS = "etcd_debugging_mvcc_keys_total"
CONSUL_UNAVAILABLE = 500
LOCK = base64.b64encode(b"lock").decode()

# The values of the placeholders in lib/routes.py. Nothing that they name has to exist.
WORDS = dict(t="app.k", p="app.", n=1, r=2, id=1, k=LOCK, lock=LOCK, held=LOCK, lease=1, token="t",
             leader=dict(name=LOCK, key=LOCK, rev=1, lease=1))


def requests_of(*protocols):
    """Method, path and body of every route of these protocols."""
    return sorted({(one.method, substitute(one.path, WORDS),
                    "" if one.body is None else json.dumps(substitute(one.body, WORDS)))
                   for one in routes.ROWS if one.protocol in protocols})


# gRPC and Vault are missing, because their requests cannot be pipelined behind a waiting one.
REQUESTS = [("GET", "/v1/config/a?consistency=serializable", ""),
            ("POST", "/v3/kv/range", '{"key": "YQ==", "serializable": true}'),
            ("POST", "/mcp", '{"jsonrpc": "2.0", "id": 1, "method": "tools/list"}'),
            ("GET", "/v1/sys/mounts", ""), *requests_of("rest", "gateway", "eureka", "mcp")]
CONSUL_REQUESTS = [("GET", "/v1/catalog/services?stale", ""), *requests_of("consul")]


def fetch(url, method="GET", body=None, token=None):
    """Returns the status and the body."""
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = token
    request = urllib.request.Request(url, body and json.dumps(body).encode(), headers,
                                     method=method)
    try:
        with urllib.request.urlopen(request, timeout=SECONDS) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


def outrun(member, leader, token=None, mib=16):
    """Pauses the member until the leader no longer has the entries that it needs. `mib` must exceed
    the 8 MiB in flight plus the log that the leader keeps, up to a quarter of the store."""
    member.pause()
    with contextlib.closing(leader.api()) as api:
        for i in range(4 * mib):
            done = api.Put(pb.PutRequest(key=b"fill/%d" % (i % 64), value=bytes(256 << 10)),
                           timeout=SECONDS, metadata=proof(token))
            if i % 8 == 7:  # so that the store does not grow beyond its 64 values
                api.Compact(pb.CompactionRequest(revision=done.header.revision, physical=True),
                            timeout=SECONDS, metadata=proof(token))


def wait_installed(member, count):
    try:
        wait_until(lambda: member.log().count('message="installed a checkpoint"') >= count, SECONDS,
                   "the member installs checkpoint %d" % count)
    except AssertionError as error:
        raise AssertionError("%s; exit status %s\n%s"
                             % (error, member.process.poll(), member.log()[-4000:])) from None


class Pipeline:
    """An HTTP/1.1 connection whose requests are sent without waiting for the answers."""

    def __init__(self, port, token):
        self.socket = socket.create_connection(("127.0.0.1", port), SECONDS)
        self.file = self.socket.makefile("rb")
        self.token = token

    def send(self, method, path, body=""):
        self.socket.sendall(("%s %s HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: %s\r\n"
                             "Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
                             % (method, path, self.token, len(body), body)).encode())

    def head(self):
        status = int(self.file.readline().split()[1])
        lines = (line.decode().split(":", 1) for line in iter(self.file.readline, b"\r\n"))
        return status, {name.lower(): value.strip() for name, value in lines}

    def answer(self):
        status, headers = self.head()
        return status, self.file.read(int(headers.get("content-length", 0))).decode()

    def close(self):
        self.file.close()
        self.socket.close()


@confman_only
@pytest.mark.check
class Stopping(unittest.TestCase):
    def test_a_member_stops_cleanly_during_the_load(self):
        cluster = self.enterContext(Cluster(3, args=KEEP_LITTLE))
        member = cluster.followers()[0]
        outrun(member, cluster.leader())
        member.resume()
        wait_until(lambda: 'message="loading a checkpoint' in member.log(), SECONDS,
                   "the member loads a checkpoint")
        self.assertEqual(member.stop(), 0, member.log_tail())
        self.assertIn('message="installed a checkpoint"', member.log())
        member.start().wait_ready()
        cluster.settle()


@confman_only
@pytest.mark.check
class Loading(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        cluster = Cluster(3, args=KEEP_LITTLE + ("--network-threads", "0"))
        for m in cluster.members.values():
            m.consul, m.vault, m.dns = free_port(), free_port(), dns_client.free_both()
            m.args += ["--listen-consul", "127.0.0.1:%d" % m.consul, "--dns-user", "root",
                       "--vault-listen", "127.0.0.1:%d" % m.vault,
                       "--listen-dns", "127.0.0.1:%d" % m.dns]
        self.enterContext(cluster)
        self.leader, self.member = cluster.leader(), cluster.followers()[0]
        self.assertEqual(fetch(self.leader.url + "/v1/config/a", "PUT", {"value": 1})[0], 201)
        self.assertEqual(fetch("http://127.0.0.1:%d/v1/agent/service/register" % self.leader.consul,
                               "PUT", {"Name": "web", "Address": "127.0.0.9"})[0], 200)
        users = Users(self.leader.endpoint)
        self.addCleanup(users.caller.channel.close)
        self.token = users.tokens["root"]
        self.assertEqual(fetch(self.member.url + "/v1/config/a", token=self.token)[0], 200)
        self.api = self.enterContext(contextlib.closing(self.member.api()))
        self.assertEqual(fetch(self.leader.url + "/v3/lock/lock", "POST",
                               dict(name=LOCK, lease=self.grant()), self.token)[0], 200)

    def connect(self, port):
        return self.enterContext(contextlib.closing(Pipeline(port, self.token)))

    def grant(self):
        return self.api.LeaseGrant(pb.LeaseGrantRequest(TTL=3600), timeout=SECONDS,
                                   metadata=proof(self.token)).ID

    def behind_a_lock(self, *request):
        """The member reads the request when the wait for the lock ends, which is when the load
        begins. The load takes a loop iteration for every 256 KiB, so the request meets it."""
        connection = self.connect(self.member.port)
        connection.send("POST", "/v3/lock/lock", json.dumps(dict(name=LOCK, lease=self.grant())))
        connection.send(*request)
        return connection

    def contenders(self):
        return self.api.Range(pb.RangeRequest(key=b"lock/", range_end=b"lock0", count_only=True),
                              timeout=SECONDS, metadata=proof(self.token)).count

    def keep_alive(self):
        lease, requests = self.grant(), queue.Queue()
        self.addCleanup(requests.put, None)
        requests.put(pb.LeaseKeepAliveRequest(ID=lease))
        stream = self.api.LeaseKeepAlive(iter(requests.get, None), timeout=SECONDS,
                                         metadata=proof(self.token))
        self.assertEqual(next(stream).ID, lease)
        return stream

    def vault_health(self):
        return fetch("http://127.0.0.1:%d/v1/sys/health" % self.member.vault)[0]

    def poll(self, done):
        """The answers of the protocols that cannot be pipelined behind a waiting request."""
        answers = set()
        while not done.is_set():
            answers.add(("vault", self.vault_health()))
            question = dns.message.make_query("web.service.consul", "A")
            reply = dns.query.tcp(question, "127.0.0.1", SECONDS, self.member.dns)
            answers.add((dns.rcode.to_text(reply.rcode()), *dns_client.addresses(reply)))
        return answers

    def test_a_retried_blocking_query_sees_a_role_from_the_checkpoint(self):
        account = self.leader.url + "/v1/service-accounts/a"
        self.assertLess(fetch(account, "PUT", {"roles": []}, self.token)[0], 300)
        key = self.leader.rest.ask("POST", "service-accounts/a?action=key", {},
                                   token=self.token).parsed["key"]
        paths = []
        for path in ("/v1/health/service/web", "/v1/catalog/services"):
            first = Http(self.member.consul).send("GET", path, token=key)
            self.assertNotIn("web", str(first.result()))
            paths.append(path + "?wait=10m&index=" + first.read().headers["x-consul-index"])
        outrun(self.member, self.leader, self.token)
        self.assertEqual(fetch(account, "PUT", {"roles": ["root"]}, self.token)[0], 200)
        self.member.resume()
        wait_installed(self.member, 1)
        wait_until(lambda: fetch(self.member.url + "/v1/config/a", token="Bearer " + key)[0] == 200,
                   SECONDS, "the member knows the role")
        for retry in [Http(self.member.consul).send("GET", path, token=key) for path in paths]:
            self.assertIn("web", str(retry.result()))

    def test_requests_are_refused_as_unavailable(self):
        member = self.member
        vault_before = self.vault_health()
        refused = {request: self.behind_a_lock(*request) for request in REQUESTS}
        pages = {path: self.behind_a_lock("GET", path)
                 for path in ("/livez", "/health/ready", "/metrics")}
        consul = self.connect(member.consul)
        consul.send("GET", "/v1/health/service/web?stale")
        index = consul.head()[1]["x-consul-index"]
        consul = {request: self.connect(member.consul) for request in CONSUL_REQUESTS}
        for request, connection in consul.items():
            connection.send("GET", "/v1/health/service/web?stale&wait=10m&index=" + index)
            connection.send(*request)
        keep_alive = self.keep_alive()
        wait_until(lambda: self.contenders() == 1 + len(refused) + len(pages), SECONDS,
                   "all connections wait for the lock")

        outrun(member, self.leader, self.token)
        done = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            polled = pool.submit(self.poll, done)
            member.resume()
            try:
                wait_installed(member, 1)
            finally:
                done.set()

        for connection in (*refused.values(), *pages.values()):
            self.assertEqual(connection.answer()[0], 503)
        for connection in consul.values():
            self.assertEqual(connection.answer(), (CONSUL_UNAVAILABLE, "No cluster leader"))
        for connections, wanted in ((refused, 503), (consul, CONSUL_UNAVAILABLE)):
            statuses = {request: c.head()[0] for request, c in connections.items()}
            self.assertEqual([item for item in statuses.items() if item[1] != wanted], [])
        with self.assertRaises(grpc.RpcError) as ended:
            next(keep_alive)
        self.assertEqual(ended.exception.code(), grpc.StatusCode.UNAVAILABLE)
        self.assertLessEqual(polled.result(), {("vault", vault_before), ("vault", 503),
                                               ("vault", 474),
                                               ("NOERROR", "127.0.0.9"), ("SERVFAIL",)})
        self.assertEqual(pages["/livez"].answer()[0], 200)
        self.assertEqual(pages["/health/ready"].answer()[0], 503)
        metrics = pages["/metrics"].answer()[1]
        self.assertIn("\n%s 0\n" % RECEIVED, metrics)
        self.assertIn("\nconfman_auth_enabled 1\n", metrics)
        self.assertNotIn("\netcd_debugging_mvcc_keys_total 0\n", metrics)
        member.wait_ready()


@confman_only
@pytest.mark.check
@pytest.mark.races
class Downloads(unittest.TestCase):
    """Under ThreadSanitizer, this finds data that the writer and disk threads share."""

    STATUSES = (200, 503, 504)      # A request times out if the member is paused for long enough.

    def begin_downloads(self, member, done):
        """Opening a snapshot is what reads the list of checkpoints, so it is done often."""
        while not done.is_set():
            with contextlib.closing(Pipeline(member.port, "")) as connection:
                connection.send("GET", "/v1/snapshot")
                self.assertIn(connection.head()[0], self.STATUSES)
                connection.file.read(1)

    def verify_downloads(self, member, done):
        """Every download that began must be whole. Returns the revision of one after `done`."""
        path = os.path.join(member.folder, "backup.snap")
        while True:
            last = done.is_set()
            status, body = fetch(member.url + "/v1/snapshot")
            self.assertIn(status, self.STATUSES)
            if status != 200:
                continue
            with open(path, "wb") as f:
                f.write(body)
            report = subprocess.run([confman_bin(), "snapshot", "status", path, "--output=json"],
                                    check=True, capture_output=True, timeout=SECONDS)
            if last:
                return json.loads(report.stdout)["revision"]

    def test_snapshots_are_downloaded_while_checkpoints_are_installed(self):
        with Cluster(3, args=KEEP_LITTLE) as cluster:
            member, done = cluster.followers()[0], threading.Event()
            with concurrent.futures.ThreadPoolExecutor(2) as pool:
                begun = pool.submit(self.begin_downloads, member, done)
                verified = pool.submit(self.verify_downloads, member, done)
                try:
                    for count in (1, 2):
                        outrun(member, cluster.leader(), mib=32)
                        member.resume()
                        wait_installed(member, count)
                        revision = cluster.settle()
                finally:
                    member.resume()
                    done.set()
            begun.result()
            self.assertEqual(verified.result(), revision)


def relay(from_port, to_port, limit):
    """Relays connections, and closes them all after `limit` bytes."""
    other = {}
    with contextlib.ExitStack() as sockets:
        listener = sockets.enter_context(socket.create_server(("127.0.0.1", from_port)))
        while limit > 0:
            ready = select.select([listener, *other], [], [], SECONDS)[0]
            assert ready, "nothing arrives to be relayed"
            source = ready[0]
            if source is listener:
                caller = sockets.enter_context(listener.accept()[0])
                target = sockets.enter_context(socket.create_connection(("127.0.0.1", to_port)))
                other[caller], other[target] = target, caller
            elif data := source.recv(64 << 10):
                other[source].sendall(data)
                limit -= len(data)
            else:
                other.pop(other.pop(source)).close()


@confman_only
class Joining(unittest.TestCase):
    def test_a_new_member_answers_only_after_it_has_caught_up(self):
        with Cluster(2) as cluster:    # a cluster of one keeps no log to send
            first = cluster.leader()
            with contextlib.closing(first.api()) as api:
                for i in range(48):
                    api.Put(pb.PutRequest(key=b"fill/%d" % i, value=bytes(256 << 10)),
                            timeout=SECONDS)
            self.assertEqual(fetch(first.url + "/v1/config/a", "PUT", {"value": 1})[0], 201)
            member = cluster.add(3)
            member.joins, member.peer_port = first.peer, free_port()
            cluster.etcdctl("member", "add", member.name, "--peer-urls", "http://" + member.peer)
            member.start()
            wait_until(member.status, SECONDS, "the new member listens")
            relay(member.known_port, member.peer_port, 6 << 20)
            wait_until(lambda: member.metrics()[KEYS], SECONDS, "the member applies a part")
            read = member.url + "/v1/config/a?consistency=serializable"
            self.assertEqual(fetch(read)[0], 503)
            status, body = fetch(member.url + "/v1/config/b", "PUT", {"value": 1})
            self.assertEqual((status, json.loads(body)["code"]), (503, "unhealthy"))
            self.assertEqual(member.stop(), 0)

            member.start()
            wait_until(member.status, SECONDS, "the member listens again")
            self.assertEqual(fetch(read)[0], 503)

            self.assertEqual(member.stop(), 0)
            member.peer_port = member.known_port
            member.start().wait_ready()
            self.assertEqual(fetch(read)[0], 200)

            # Once it has caught up, it answers from its own state without a leader.
            self.assertEqual(member.stop(), 0)
            for other in cluster.running():
                other.kill()
            member.start()
            wait_until(lambda: member.status() and fetch(read)[0] == 200, SECONDS,
                       "the member answers alone")
