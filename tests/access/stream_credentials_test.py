"""Streams, waits and delayed messages end with their credential, whether it expires, is revoked, or
loses its signing key."""
import contextlib
import http.client
import itertools
import os
import pathlib
import queue
import ssl
import tempfile
import time
import unittest
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import hvac
import pytest

from lib import mesh_kit
from lib.clock import fake_clock
from lib.discovery import SECONDS, DiscoveryTest
from lib.etcd_api import pb
from lib.http_client import b64
from lib.issuer import Issuer
from lib.mesh_kit import Api, seal_options
from lib.node import Node, confman_only, free_port, wait_until
from lib.oidc import ask, start
from lib.protocols import LISTEN_FLAGS
from lib.web import curl

STREAMS = ("/v1/watch?prefix=a", "/v1/subscribe?prefix=a")


# Streams, waits and delayed messages end with their credential, however it is revoked.


def basic(user: str) -> str:
    return "Basic " + b64(user + ":pw")


class StreamTest(DiscoveryTest):
    def open(self, path: str, authorization: str) -> http.client.HTTPResponse:
        connection = http.client.HTTPConnection(self.node.endpoint, timeout=10)
        self.addCleanup(connection.close)
        headers = {"authorization": authorization} if authorization else {}
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        self.assertEqual(response.status, 200)
        if path.startswith("/ofrep/"):  # Skip the initial event.
            self.assertTrue(any(b"refetchEvaluation" in line for line in response))
        return response

    def assert_denied(self, streams: list[http.client.HTTPResponse]) -> None:
        for stream in streams:
            self.assertIn(b"event: denied\n", stream.read())

    def grpc_call(self, method: str, token: str) -> tuple[queue.Queue[Any], Iterator[bytes]]:
        """Sends the headers of a call. Returns a queue for its requests, and its responses."""
        channel = self.enterContext(grpc.insecure_channel(self.node.endpoint))
        requests: queue.Queue[Any] = queue.Queue()
        self.addCleanup(requests.put, None)
        messages: Iterator[Any] = iter(requests.get, None)
        return requests, channel.stream_stream("/etcdserverpb." + method)(
            (r.SerializeToString() for r in messages),
            metadata=[("token", token)], timeout=60)


class SimpleTokens(StreamTest):
    def test_disabling_authentication_revokes_streams(self) -> None:
        self.enable_auth()
        token = self.add_reader("ann", "confman/")
        streams = [self.open(path, credential) for path in STREAMS
                   for credential in ("Bearer " + token, basic("ann"))]
        flags = self.must("POST", "/ofrep/v1/evaluate/flags", {"context": {}})
        ticket = self.open(flags["eventStreams"][0]["endpoint"]["requestUri"], "")
        self.must("POST", "/v3/auth/disable", {})
        self.must("POST", "/v3/auth/user/changepw", {"name": "ann", "password": "new"})
        self.must("POST", "/v3/auth/enable", {})
        self.assert_denied(streams)
        ticket.read()   # returns when the server closes the stream

    def delay_rechecks(self) -> None:
        """Many watches make a recheck slow, so the server delays the one that follows it."""
        requests, responses = self.grpc_call("Watch/Watch", self.login("root"))
        for _ in range(10000):
            requests.put(pb.WatchRequest(create_request={"key": b"idle"}))
        self.assertEqual(len(list(itertools.islice(responses, 10000))), 10000)
        self.idle_watches = responses  # gRPC cancels a call that is garbage-collected.

    def test_a_disabled_account_gets_nothing_before_the_next_recheck(self) -> None:
        self.enable_auth()
        self.delay_rechecks()
        streams = []
        for name in "abc":
            self.must("PUT", "/v1/service-accounts/" + name, {"roles": ["root"]})
            self.must("POST", "/v1/users/service:%s?action=password" % name, {"password": "pw"})
            token = self.login("service:" + name)
            streams += [self.open(path, "Bearer " + token) for path in STREAMS]
        for name in "abc":
            self.must("PUT", "/v1/service-accounts/" + name, {"roles": ["root"], "disabled": True})
        withheld = self.must("PUT", "/v1/config/a", {"value": "too late"})["revision"]
        for stream in streams:
            events = stream.read()
            self.assertNotIn(b"too late", events)
            self.assertNotIn(b"id: %d\n" % withheld, events, "a resumed stream would skip it")

    def test_a_flag_stream_that_misses_a_wave_ends(self) -> None:
        """A wave is not in the history, so the stream cannot catch up when its account is back."""
        self.enable_auth()
        self.delay_rechecks()
        flag: dict[str, Any] = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
        change = {"kind": "flag", "key": "f", "value": {**flag, "defaultVariant": "on"}}
        self.must("PUT", "/v1/flags/f", flag)
        rollout = "/v1/rollouts/%d" % self.must("POST", "/v1/rollouts", {
            "changes": [change], "waves": [{"percent": 50}], "bake_s": 3600})["id"]
        wait_until(lambda: self.must("GET", rollout)["wave"] == 1, SECONDS, "the first wave")
        streams = []
        for name in "abc":
            self.must("PUT", "/v1/service-accounts/" + name, {"roles": ["root"]})
            self.must("POST", "/v1/users/service:%s?action=password" % name, {"password": "pw"})
            streams.append(self.open("/ofrep/v1/events", "Bearer " + self.login("service:" + name)))
        allowed = self.open("/ofrep/v1/events", basic("root"))
        for name in "abc":
            self.must("PUT", "/v1/service-accounts/" + name, {"roles": ["root"], "disabled": True})
        self.must("POST", rollout + ":abort", {})
        for name in "cba":
            self.must("PUT", "/v1/service-accounts/" + name, {"roles": ["root"], "disabled": False})
        self.assertTrue(any(b"refetchEvaluation" in line for line in allowed))
        for stream in streams:
            self.assertNotIn(b"refetchEvaluation", stream.read())

    def test_a_revoked_token_gets_nothing_before_the_next_recheck(self) -> None:
        self.enable_auth()
        self.delay_rechecks()
        tokens = [self.add_reader(user, "confman/") for user in ("ann", "bob", "cay")]
        streams = [self.open(path, "Bearer " + token) for token in tokens for path in STREAMS]
        lock = {"name": b64("lock")}
        holder = self.must("POST", "/v3/lock/lock", lock)
        tokens.append(self.login("root"))
        waiter = self.send("POST", "/v3/lock/lock", lock, tokens[-1])
        keys = {"key": b64("lock/"), "range_end": b64("lock0")}
        wait_until(lambda: len(self.must("POST", "/v3/kv/range", keys)["kvs"]) == 2, SECONDS,
                   "the second contender waits")
        for token in tokens:
            self.must("POST", "/v1/logout", {}, token)
        self.must("POST", "/v3/lock/unlock", {"key": holder["key"]})
        self.must("PUT", "/v1/config/a", {"value": "after the logout"})
        self.assertEqual(waiter.result()[0], 401)
        for stream in streams:
            events = stream.read()
            self.assertIn(b"event: denied\n", events)
            self.assertNotIn(b"after the logout", events)

    def test_a_password_from_before_authentication(self) -> None:
        streams = [self.open(path, basic("root")) for path in STREAMS]
        self.enable_auth()
        self.assert_denied(streams)

    def test_a_disabled_account_that_uses_a_password(self) -> None:
        self.enable_auth()
        self.must("PUT", "/v1/service-accounts/ci", {"roles": ["root"]})
        self.must("POST", "/v1/users/service:ci?action=password", {"password": "pw"})
        streams = [self.open(path, "Bearer " + self.login("service:ci")) for path in STREAMS]
        self.must("PUT", "/v1/service-accounts/ci", {"roles": ["root"], "disabled": True})
        self.assert_denied(streams)

    def test_a_message_that_follows_a_logout(self) -> None:
        self.enable_auth()
        token, calls = self.login("root"), self.metric("confman_calls")
        requests, responses = self.grpc_call("KV/Put", token)
        wait_until(lambda: self.metric("confman_calls") > calls, SECONDS, "the headers arrive")
        stream = self.open(STREAMS[0], "Bearer " + token)
        self.must("POST", "/v1/logout", {}, token)
        self.assert_denied([stream])
        requests.put(pb.PutRequest(key=b"a"))
        with self.assertRaisesRegex(grpc.RpcError, "invalid auth token"):
            next(responses)

    def test_an_observer_learns_that_its_token_is_invalid(self) -> None:
        self.enable_auth()
        self.must("POST", "/v3/election/campaign", {"name": b64("job")})
        token = self.login("root")
        channel = self.enterContext(grpc.insecure_channel(self.node.endpoint))
        leaders: Iterator[bytes] = channel.unary_stream("/v3electionpb.Election/Observe")(
            b"\n\x03job", metadata=[("token", token)], timeout=60)
        next(leaders)
        self.must("POST", "/v1/logout", {}, token)
        with self.assertRaisesRegex(grpc.RpcError, "invalid auth token"):
            next(leaders)

    def test_a_lock_wait_needs_write_permission(self) -> None:
        self.enable_auth()
        token, lock = self.add_reader("ann"), {"name": b64("job")}

        def grant(right: str) -> None:
            self.must("PUT", "/v1/roles/ann", {"permissions": [{"right": right, "prefix": "job/"}]})
        grant("readwrite")
        held = self.must("POST", "/v3/lock/lock", lock)
        waiting = self.send("POST", "/v3/lock/lock", lock, token)
        keys = {"key": b64("job/"), "range_end": b64("job0")}
        wait_until(lambda: self.must("POST", "/v3/kv/range", keys)["count"] == "2", SECONDS,
                   "the request waits")
        grant("read")
        self.must("POST", "/v3/lock/unlock", {"key": held["key"]})
        self.assertEqual(waiting.result()[0], 403)


@pytest.mark.check
class ExpiredSimpleTokens(StreamTest):
    args: tuple[str, ...] = ("--auth-token-ttl", "3")

    def test_observers_and_waiting_calls_outlive_their_token(self) -> None:
        self.enable_auth()
        job = {"name": b64("job")}
        held = self.must("POST", "/v3/lock/lock", job)
        token = self.login("root")
        channel = self.enterContext(grpc.insecure_channel(self.node.endpoint))
        observe = channel.unary_stream("/v3electionpb.Election/Observe")
        leaders: Iterator[bytes] = observe(b"\n\x03job", metadata=[("token", token)], timeout=60)
        next(leaders)
        campaign = self.send("POST", "/v3/election/campaign", {**job, "value": b64("new")}, token)
        keys = {"key": b64("job/"), "range_end": b64("job0")}
        wait_until(lambda: self.must("POST", "/v3/kv/range", keys)["count"] == "2", SECONDS,
                   "the campaign waits")
        time.sleep(3.1)  # Asking whether a simple token has expired would renew it.
        with self.assertRaisesRegex(grpc.RpcError, "invalid auth token"):
            next(observe(b"\n\x03job", metadata=[("token", token)], timeout=60))
        self.root = self.login("root")
        self.must("POST", "/v3/lock/unlock", {"key": held["key"]})
        self.assertEqual(campaign.result()[0], 200)
        self.assertIn(b"new", next(leaders))
        self.must("POST", "/v1/logout", {}, token)
        with self.assertRaisesRegex(grpc.RpcError, "invalid auth token"):
            next(leaders)

    def test_a_watch_that_outlives_its_token_can_be_revoked(self) -> None:
        self.enable_auth()
        watches = {}
        for user in ("logout", "password"):
            self.root = self.login("root")
            token = self.add_reader(user, user)
            requests, responses = self.grpc_call("Watch/Watch", token)
            requests.put(pb.WatchRequest(create_request={"key": user.encode()}))
            self.assertFalse(pb.WatchResponse.FromString(next(responses)).canceled)
            watches[user] = token, requests, responses
        time.sleep(3.1)  # Asking whether a simple token has expired would renew it.
        for user, (token, requests, responses) in watches.items():
            with self.subTest(user):
                requests.put(pb.WatchRequest(create_request={"key": user.encode()}))
                self.assertIn(b"invalid auth token", next(responses))
                self.root = self.login("root")
                self.must("POST", "/v3/kv/put", {"key": b64(user)})
                self.assertTrue(pb.WatchResponse.FromString(next(responses)).events)
                if user == "logout":
                    self.must("POST", "/v1/logout", {}, token)
                else:
                    self.must("POST", "/v3/auth/user/changepw", {"name": user, "password": "new"})
                self.assertTrue(pb.WatchResponse.FromString(next(responses)).canceled)


class ExpiredSignedTokens(ExpiredSimpleTokens):
    def setUp(self) -> None:
        key = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        key.write(os.urandom(32).hex().encode())
        self.args = ("--auth-token", "jwt,sign-method=HS256,ttl=3s,priv-key=" + key.name)
        super().setUp()


# A stream or lock wait gets nothing once its credential has ended, however that happens.

LATE = "too-late"
FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


class StreamExpiry(DiscoveryTest):
    def setUp(self):
        port, folder = free_port(), self.enterContext(tempfile.TemporaryDirectory())
        self.args = (LISTEN_FLAGS["vault"], "127.0.0.1:%d" % port, *seal_options(folder))
        super().setUp()
        self.enable_auth()
        self.must("PUT", "/v1/service-accounts/app", {"roles": ["root"]})
        self.key = self.must("POST", "/v1/service-accounts/app?action=key", {})["key"]
        self.vault = hvac.Client("http://127.0.0.1:%d" % port, token=self.key)
        self.addCleanup(self.vault.adapter.close)

    def open(self, path, token=None):
        headers = {"authorization": "Bearer " + token} if token else {}
        request = urllib.request.Request(self.node.url + path, headers=headers)
        return self.enterContext(urllib.request.urlopen(request, timeout=SECONDS))

    def check(self, token, end_credential):
        streams = [self.open(path, token) for path in (
            "/v1/watch?prefix=a", "/v1/subscribe?prefix=a", "/v1/subscribe?prefix=a&resolve=true")]
        flags = self.must("POST", "/ofrep/v1/evaluate/flags", {"context": {}}, token)
        ticket = self.open(flags["eventStreams"][0]["endpoint"]["requestUri"])
        self.assertTrue(any(b"refetchEvaluation" in line for line in ticket))  # the initial event
        lock = {"name": b64("lock")}
        holder = self.must("POST", "/v3/lock/lock", lock)
        waiter = self.send("POST", "/v3/lock/lock", lock, token)
        keys = {"key": b64("lock/"), "range_end": b64("lock0")}
        wait_until(lambda: len(self.must("POST", "/v3/kv/range", keys)["kvs"]) == 2, SECONDS,
                   "the second contender waits")
        self.must("PUT", "/v1/config/a", {"value": "in-time"})
        for stream in streams:
            self.assertTrue(any(b"in-time" in line for line in stream))
        self.must("PUT", "/v1/flags/early", FLAG)
        self.assertTrue(any(b"refetchEvaluation" in line for line in ticket))

        end_credential()
        wait_until(lambda: self.call("GET", "/v1/config/a", token=token)[0] == 401, SECONDS,
                   "new requests are refused")
        self.must("POST", "/v3/lock/unlock", {"key": holder["key"]})
        self.must("PUT", "/v1/config/a", {"value": LATE})
        self.must("PUT", "/v1/flags/f", FLAG)
        self.assertEqual(waiter.result()[0], 401)
        for stream in streams:
            events = stream.read().decode()
            self.assertIn("event: denied\n", events)
            self.assertNotIn(LATE, events)
        self.assertNotIn(b"refetchEvaluation", ticket.read())

    def rotate_key(self):
        self.must("POST", "/v1/service-accounts/app?action=rotate", {"grace_s": 1})

    def create_token(self):
        return self.vault.auth.token.create(ttl="1h")["auth"]["client_token"]

    def test_an_account_key_expires(self):
        self.check(self.key, self.rotate_key)

    def test_the_key_behind_a_vault_token_expires(self):
        self.check(self.create_token(), self.rotate_key)

    def test_the_parent_of_a_vault_token_is_renewed_for_less_time(self):
        self.vault.token = self.create_token()
        self.check(self.create_token(), lambda: self.vault.auth.token.renew_self(increment="1s"))

    @pytest.mark.check
    def test_a_renewed_token_outlasts_its_first_expiry_and_an_idle_stream_ends(self):
        renewed, expiring = tokens = self.create_token(), self.create_token()
        kept, idle = [self.open("/v1/watch?prefix=a", token) for token in tokens]
        for token, increment in (renewed, "5s"), (renewed, "30m"), (expiring, "6s"):
            self.vault.auth.token.renew(token, increment=increment)
        self.assertIn(b"event: denied\n", idle.read())
        self.must("PUT", "/v1/config/a", {"value": "in-time"})
        self.assertTrue(any(b"in-time" in line for line in kept))

    def test_the_auth_method_of_a_vault_token_is_disabled(self):
        self.must("PUT", "/v1/users/app", {"roles": ["root"]})
        self.vault.write("auth/approle/role/app")
        approle = self.vault.auth.approle
        login = approle.login(approle.read_role_id("app")["data"]["role_id"],
                              approle.generate_secret_id("app")["data"]["secret_id"],
                              use_token=False)
        self.check(login["auth"]["client_token"],
                   lambda: self.vault.sys.disable_auth_method("approle"))


@pytest.mark.check
@confman_only
class MeshCertificateExpiry(unittest.TestCase):
    def test_an_open_connection_gets_nothing_after_its_certificate_has_expired(self):
        node = Node(tls=True)
        self.addCleanup(node.close)
        folder = pathlib.Path(node.folder)
        node.args = seal_options(folder)
        with fake_clock(folder) as set_clock:
            root = Api(node.start())
        root.enable_auth()
        root.post("/v1/mesh/init", domain="test.confman")
        (folder / "token").write_text(root.post("/v1/mesh/admit", service="web")["token"])
        root.post("/v3/auth/user/grant", user="mesh:default/web", role="root")
        Api(node).cli("service", "certificate", "--service", "web", "--once", "--dir",
                      folder / "web", "--join-file", folder / "token", check=True)
        context = ssl.create_default_context(cafile=node.cert)
        context.load_cert_chain(folder / "web/now/identity.pem", folder / "web/now/identity.key")

        def connect(path):
            link = http.client.HTTPSConnection(node.endpoint, context=context, timeout=SECONDS)
            self.addCleanup(link.close)
            link.request("GET", path)
            response = link.getresponse()
            self.assertEqual(response.status, 200)
            return link, response

        _, watch = connect("/v1/watch?prefix=a")
        link, response = connect("/v1/config")
        response.read()
        set_clock(30)
        root.must("PUT", "/v1/config/a", {"value": LATE})
        # The server closes both connections on its next tick.
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            link.request("GET", "/v1/config/a")
            self.assertEqual(link.getresponse().status, 401)
        with contextlib.suppress(ConnectionError, ssl.SSLError, http.client.IncompleteRead):
            for line in watch:
                self.assertNotIn(LATE, line.decode())


DAY = 86400


@confman_only
class WithdrawnKey(unittest.TestCase):
    """Streams and waiting queries end when their OIDC signing key or their URL ticket is
    revoked."""

    def start(self, *args: str) -> None:
        self.issuer, self.consul = Issuer(), "127.0.0.1:%d" % free_port()
        self.addCleanup(self.issuer.close)
        self.issuer.keys["kept"] = self.issuer.keys["one"]
        self.node = start(self.issuer, "--listen-consul", self.consul, *args)
        self.addCleanup(self.node.close)
        self.token = self.issuer.token(roles=["Admin"])
        self.kept = self.issuer.token(kid="kept", roles=["Admin"])

    def send(self, path: str, token: str, endpoint: str = "") -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(endpoint or self.node.endpoint, timeout=SECONDS)
        self.addCleanup(connection.close)
        connection.request("GET", path,
                           headers={"authorization": "Bearer " + token} if token else {})
        return connection

    def open(self, path: str, token: str = "") -> http.client.HTTPResponse:
        response = self.send(path, token).getresponse()
        self.assertEqual(response.status, 200)
        return response

    def ticket(self) -> str:
        flags = self.node.rest.ask("POST", "/ofrep/v1/evaluate/flags", {"context": {}},
                                   token=self.token)
        return str(flags.json["eventStreams"][0]["endpoint"]["requestUri"])

    def fetch_keys(self) -> None:
        """A request with an unknown key is answered after the fetch that it has caused."""
        before, unknown = self.issuer.count("/keys"), {"alg": "RS256", "kid": "unknown"}
        wait_until(lambda: ask(self.node, "GET", "me", token=self.issuer.by_hand(unknown)) and
                   self.issuer.count("/keys") > before, SECONDS, "the keys are fetched")

    def check(self, replaces: bool) -> None:
        streams = [self.open(path, self.token) for path in (
            "/v1/watch?prefix=a", "/v1/subscribe?prefix=a", "/v1/subscribe?prefix=a&resolve=true")]
        ticket = self.ticket()
        events, survivor = self.open(ticket), self.open("/v1/watch?prefix=a", self.kept)
        index = self.send("/v1/kv/q", self.token, self.consul).getresponse().headers
        query = self.send("/v1/kv/q?index=" + index["x-consul-index"], self.token, self.consul)
        channel = self.enterContext(grpc.insecure_channel(self.node.endpoint))
        options: Any = {"metadata": [("token", self.token)], "timeout": SECONDS}
        flags = channel.unary_stream("/flagd.sync.v1.FlagSyncService/SyncFlags")(b"", **options)
        next(flags)
        watch = channel.unary_stream("/etcdserverpb.Watch/Watch")(
            pb.WatchRequest(create_request={"key": b"k"}).SerializeToString(), **options)
        next(watch)
        xds = mesh_kit.Stream(channel, metadata=options["metadata"])
        self.addCleanup(xds.close)
        xds.fetch(mesh_kit.CLUSTERS)

        self.issuer.huge = True  # The fetch fails.
        self.fetch_keys()
        ask(self.node, "PUT", "config/a", {"value": "in time"}, self.token, 201)
        for stream in streams:
            self.assertTrue(any(b"in time" in line for line in stream))

        self.issuer.huge, kept = False, self.issuer.keys["kept"]
        self.issuer.rotate("one" if replaces else "two")
        self.issuer.keys["kept"] = kept
        self.fetch_keys()
        ask(self.node, "PUT", "config/a", {"value": "too late"}, self.kept, 200)
        for stream in streams:
            self.assertNotIn(b"too late", stream.read())
        events.read()
        self.assertEqual(query.getresponse().status, 403)
        self.assertTrue(pb.WatchResponse.FromString(next(watch)).canceled)
        for call in flags, xds.call:
            with self.assertRaisesRegex(grpc.RpcError, "UNAUTHENTICATED"):
                next(call)
        self.assertEqual(curl(self.node.url + ticket).status, 401)
        ask(self.node, "GET", "me", token=self.token, status=401)
        self.assertTrue(any(b"too late" in line for line in survivor))

    @pytest.mark.check
    def test_a_removed_key(self) -> None:
        self.start()
        self.check(replaces=False)

    @pytest.mark.check
    def test_a_replaced_key_on_a_server_that_signs_its_own_tokens(self) -> None:
        key = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        key.write(os.urandom(32).hex().encode())
        self.start("--auth-token", "jwt,sign-method=HS256,priv-key=" + key.name)
        self.check(replaces=True)

    def test_the_password_of_root_signs_tickets(self) -> None:
        self.start()
        ticket = self.ticket()
        events = self.open(ticket)
        ask(self.node, "POST", "users/root?action=password", {"password": "new"}, self.token)
        self.assertEqual(curl(self.node.url + ticket).status, 401)
        events.read()  # returns when the server closes the stream

    @pytest.mark.check
    def test_only_the_issuers_tokens_get_time_for_clock_skew(self) -> None:
        key = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        key.write(os.urandom(32).hex().encode())
        self.start("--auth-token", "jwt,sign-method=HS256,ttl=5s,priv-key=" + key.name)
        own = ask(self.node, "POST", "login", {"user": "root", "password": "root"}).json["token"]
        issued = self.issuer.token(roles=["Admin"], exp=int(time.time()))
        ended, kept = [self.open("/v1/watch?prefix=a", token) for token in (own, issued)]
        wait_until(lambda: ask(self.node, "GET", "me", token=own).status == 401, SECONDS,
                   "the token expires")
        ask(self.node, "PUT", "config/a", {"value": "too-late"}, self.token, 201)
        self.assertFalse(any(b"too-late" in line for line in ended))
        self.assertTrue(any(b"too-late" in line for line in kept))

    def start_with_clock(self, *args: str) -> Callable[[int], None]:
        """Returns a function that sets the server's clock ahead by a number of days."""
        with fake_clock(Path(self.enterContext(tempfile.TemporaryDirectory()))) as set_clock:
            self.start(*args)
        return set_clock

    @pytest.mark.check
    def test_a_stream_outlasts_its_url_but_not_its_credential(self) -> None:
        set_clock = self.start_with_clock()
        short_lived = self.open(self.ticket())
        self.token = self.issuer.token(roles=["Admin"], exp=int(time.time()) + 5 * DAY)
        ticket = self.ticket()
        events = self.open(ticket)
        set_clock(3)
        short_lived.read()  # returns once the streams have been rechecked
        self.assertEqual(curl(self.node.url + ticket).status, 401)
        flag = ask(self.node, "PUT", "flags/f", {"percentage": 30}, self.token, 201)
        self.assertIn(b"id: %d\n" % flag.json["revision"], events)
        set_clock(6)
        events.read()
