"""A follower that lags validates a request against everything that was acknowledged before it."""
import contextlib
import http.client
import json
import os
import ssl
import tempfile
import time
import unittest

import grpc
import pytest

from lib.cluster import Cluster, Member
from lib.discovery import SECONDS
from lib.etcd_api import pb
from lib.http_client import Http, b64
from lib.isolated import isolated
from lib.node import free_port, wait_until
from lib.route_client import GrpcCall
from lib.web import curl

pytestmark = pytest.mark.cluster


def enable_auth(port):
    """Returns root's token."""
    for path, body in (("role/add", {"name": "root"}),
                       ("user/add", {"name": "root", "password": "pw"}),
                       ("user/grant", {"user": "root", "role": "root"}), ("enable", {})):
        Http(port).ask("POST", "/v3/auth/" + path, body)
    login = Http(port).send("POST", "login", {"user": "root", "password": "pw"})
    return login.result()[1]["token"]


def test_a_signed_token_works_before_the_follower_knows_that_auth_is_enabled(tmp_path):
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_text(os.urandom(32).hex())
    args = ["--bcrypt-cost", "4", "--election-timeout-ms", "2000",
            "--auth-token", "jwt,sign-method=HS256,priv-key=%s" % key]
    with Cluster(3, proxied=True, args=args) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        cluster.cut([leader.number], [follower.number])
        token = enable_auth(leader.port)
        write = follower.rest.send("POST", "/v3/kv/put", {"key": "YQ=="}, token=token)
        follower.rest.ask("GET", "/health/live")
        cluster.proxy.tell("heal")
        status, answer = write.result()
        assert status == 200, answer


@pytest.mark.check
def test_a_login_just_before_a_crash_does_not_stop_lookups() -> None:
    with Cluster(3, args=["--bcrypt-cost", "4"]) as cluster:
        leader, followers = cluster.leader(), cluster.followers()
        token = enable_auth(leader.port)
        leader.rest.ask("POST", "register", {"service": "a", "port": 1}, token=token)
        time.sleep(1.5)     # Nothing shows when the commit index has been stored.
        leader.rest.ask("POST", "login", {"user": "root", "password": "pw"})
        for member in (leader, *followers):
            member.kill()
        leader.start()

        def answers() -> bool:
            with contextlib.suppress(OSError):
                return leader.rest.ask("GET", "services/a", token=token).status == 200
            return False
        wait_until(answers, 20, "the member answers without a quorum")


@pytest.mark.check
class PublicAddressTest(unittest.TestCase):
    @isolated
    def test_streams_end_when_another_member_disables_authentication(self) -> None:
        cluster = self.enterContext(Cluster(3, args=["--bcrypt-cost", "4"]))
        leader, follower, port = cluster.leader(), cluster.followers()[0], free_port()
        token = enable_auth(leader.port)
        self.assertEqual(follower.rest.ask("GET", "roles", token=token).status, 200)
        follower.stop()
        follower.args = [*follower.args, "--auto-tls", "--listen",
                         "%s,https://0.0.0.0:%d" % (follower.url, port)]
        follower.start().wait_ready()
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        streams = []
        for path in ("/v1/subscribe?prefix=a", "/v1/watch?prefix=a"):
            connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=10, context=tls)
            self.addCleanup(connection.close)
            connection.request("GET", path, headers={"authorization": "Basic " + b64("root:pw")})
            streams.append(connection.getresponse())
        leader.rest.ask("POST", "/v3/auth/disable", {}, token=token)
        for stream in streams:
            self.assertEqual(stream.status, 200)
            stream.read()   # returns when the server closes the stream


class LaggingFollowerTest(unittest.TestCase):
    follower: Member
    root: str
    vault_port: int

    @classmethod
    def setUpClass(cls):
        key = os.path.join(cls.enterClassContext(tempfile.TemporaryDirectory()), "key")
        with open(os.open(key, os.O_CREAT | os.O_WRONLY, 0o600), "w") as f:
            f.write(os.urandom(32).hex())
        cls.cluster = Cluster(3, proxied=True, args=["--bcrypt-cost", "4", "--seal-key-file", key,
                                                     "--election-timeout-ms", "2000"])
        for member in cls.cluster.members.values():
            member.consul_port, member.vault_port = free_port(), free_port()
            member.args = [*member.args, "--listen-consul", "127.0.0.1:%d" % member.consul_port,
                           "--vault-listen", "127.0.0.1:%d" % member.vault_port]
        cls.enterClassContext(cls.cluster)
        cls.leader, cls.follower = cls.cluster.leader(), cls.cluster.followers()[0]
        cls.vault_port = cls.leader.vault_port
        cls.root = enable_auth(cls.leader.port)

    def send(self, member, method, path, body=None, token=None):
        """Paths that begin with a slash go to the REST API, others to the Consul API."""
        if path.startswith("/"):
            return member.rest.send(method, path, body, token=token or self.root)
        return Http(member.consul_port).send(method, "/v1/" + path, body, token=token or self.root)

    def must(self, method, path, body=None):
        status, answer = self.send(self.leader, method, path, body).result()
        self.assertLess(status, 300, (path, answer))
        return answer

    def catch_up(self):
        wait_until(lambda: self.send(self.follower, "GET", "kv/none").result()[0] == 404, SECONDS,
                   "the follower answers a strict read")

    @contextlib.contextmanager
    def lagging(self):
        """The follower learns of the block's writes only after it has read the block's requests."""
        self.catch_up()
        self.cluster.cut([self.leader.number], [self.follower.number])
        try:
            yield
            self.send(self.follower, "GET", "/health/live").result()
        finally:
            self.cluster.proxy.tell("heal")

    def test_configs(self):
        self.must("PUT", "/v1/schemas/port", {"type": "integer"})
        with self.lagging():
            self.must("PUT", "/v1/config/host", {"value": "db"})
            self.must("DELETE", "/v1/schemas/port")
            writes = [self.send(self.follower, "PUT", "/v1/config/url", {"value": "${host}"}),
                      self.send(self.follower, "PUT", "/v1/config/port", {"value": "any"})]
        self.assertEqual([write.result()[0] for write in writes], [201, 201])

    def test_linearizable_reads_of_flags_and_files(self):
        reads = [("GET", "/v1/flags?", None), ("GET", "/v1/flags/fresh?", None),
                 ("POST", "/v1/flags/fresh:evaluate?", {"context": {}}),
                 ("POST", "/v1/flags/fresh:explain?", {"context": {}}),
                 ("GET", "/v1/export?format=json&prefix=shop/&", None),
                 ("GET", "/spring/shop/default?", None)]
        with self.lagging():
            self.must("PUT", "/v1/flags/fresh",
                      {"variants": {"a": "newest"}, "defaultVariant": "a"})
            self.must("PUT", "/v1/config/shop/a", {"value": "newest"})
            sent = [self.send(self.follower, method, path + "consistency=linearizable", body)
                    for method, path, body in reads]
        for read, request in zip(reads, sent):
            self.assertIn("newest", str(request.result()), read)

    def test_local_views_on_request(self) -> None:
        with self.lagging():
            self.must("PUT", "/v1/config/just-written", {"value": 1})
            sent = [self.send(self.follower, "GET", "/v1/" + path) for path in (
                "snapshot?consistency=linearizable", "timeline?consistency=home")]
        for request in sent:
            with contextlib.closing(request.connection) as connection:
                self.assertTrue(b"just-written" in connection.getresponse().read())

    def test_a_mesh_certificate_is_issued_after_a_read_index(self) -> None:
        self.catch_up()
        # The wait for the read index is short, so its result would depend on the machine's load.
        metric = "confman_forwarded_reads_total"
        before = self.follower.metrics()[metric]
        self.send(self.follower, "POST", "/v1/mesh/certificate",
                  {"service": "old", "csr": "x"}).result()
        self.assertGreater(self.follower.metrics()[metric], before)

    def test_a_watch_with_a_token_that_has_not_arrived(self) -> None:
        channel = self.enterContext(grpc.insecure_channel(self.follower.endpoint))
        create = pb.WatchRequest(create_request={"key": b"watched"}).SerializeToString()
        with self.lagging():
            self.must("PUT", "/v1/roles/before", {})
            made = Http(self.vault_port).send("POST", "auth/token/create", {}, token=self.root)
            token = made.result()[1]["auth"]["client_token"]
            watch = GrpcCall(channel, "/etcdserverpb.Watch/Watch", create, token)
            watch.call.initial_metadata()
        watch.read()
        self.must("PUT", "/v1/roles/after", {})
        self.must("PUT", "/v1/keys/watched", b"1")
        self.assertIn("watched", watch.read().text)

    def test_linearizable_etcd_watches_and_status(self) -> None:
        query = "?consistency=linearizable"
        watch = http.client.HTTPConnection("127.0.0.1", self.follower.port, timeout=SECONDS)
        self.addCleanup(watch.close)
        self.catch_up()
        with self.lagging():
            put = self.must("POST", "/v3/kv/put", {"key": "YQ=="})
            watch.request("POST", "/v3/watch" + query, '{"create_request": {"key": "YQ=="}}' * 2,
                          {"authorization": self.root})
            status = self.send(self.follower, "POST", "/v3/maintenance/status" + query, {})
        stream = watch.getresponse()
        created = [json.loads(stream.readline())["result"] for _ in range(2)]
        self.assertEqual([int(c.get("watch_id", 0)) for c in created], [0, 1])
        for answer in *created, status.result()[1]:
            self.assertGreaterEqual(int(answer["header"]["revision"]),
                                    int(put["header"]["revision"]))

    def test_a_new_role_does_not_fail_an_etcd_write(self):
        with self.lagging():
            self.must("PUT", "/v1/roles/unrelated", {})
            write = self.send(self.follower, "POST", "/v3/kv/put", {"key": "YQ=="})
        self.assertEqual(write.result()[0], 200)

    def test_a_password_is_refused_only_after_a_read_index(self):
        self.catch_up()
        metric, url = "confman_forwarded_reads_total", self.follower.url + "/v1/config"
        before = self.follower.metrics()[metric]
        self.assertEqual(curl(url, "-u", "root:unknown").status, 401)
        self.assertGreater(self.follower.metrics()[metric], before)
        self.assertEqual(curl(url, "-u", "root:pw").status, 200)

    def test_a_heartbeat_that_repeats_a_status_asks_for_a_read_index(self):
        self.must("PUT", "agent/service/register", {"Name": "web", "Check": {"TTL": "1h"}})
        self.catch_up()
        metric = "confman_forwarded_reads_total"
        before = self.follower.metrics()[metric]
        heartbeat = self.send(self.follower, "PUT", "agent/check/fail/service:web")
        self.assertEqual(heartbeat.result()[0], 200)
        self.assertGreater(self.follower.metrics()[metric], before)

    def test_a_secret_in_a_config_is_not_revealed_to_a_revoked_key(self):
        self.must("PUT", "/v1/secrets/db", {"data": {"password": "hunter2"}})
        self.must("PUT", "/v1/config/dsn", {"value": "${secret:secret/db#password}"})
        self.must("PUT", "/v1/service-accounts/ci", {"roles": ["root"]})
        key = self.must("POST", "/v1/service-accounts/ci?action=rotate", {})["key"]

        def read():
            return self.send(self.follower, "GET", "/v1/config/dsn?resolve=true", token=key)
        wait_until(lambda: "hunter2" in str(read().result()), SECONDS, "the follower resolves it")
        with self.lagging():
            self.must("PUT", "/v1/service-accounts/ci", {"roles": ["root"], "disabled": True})
            late = read()
        status, answer = late.result()
        self.assertGreaterEqual(status, 400, answer)
