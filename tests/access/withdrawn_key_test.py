"""Streams and waiting queries end when their OIDC signing key or their URL ticket is revoked."""
import http.client
import json
import os
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
import pytest

from lib import mesh_kit
from lib.clock import fake_clock
from lib.etcd_api import pb
from lib.issuer import Issuer
from lib.node import confman_only, free_port, wait_until
from lib.oidc import ask, start
from lib.web import curl

SECONDS = 60
DAY = 86400


@confman_only
class WithdrawnKey(unittest.TestCase):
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
        flags = curl(self.node.url + "/ofrep/v1/evaluate/flags", "-H",
                     "authorization: Bearer " + self.token, "-H", "content-type: application/json",
                     body=json.dumps({"context": {}}).encode())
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
    def test_a_stream_ends_with_a_url_that_records_no_credential(self) -> None:
        set_clock = self.start_with_clock("--hold-level", "9")
        events = self.open(self.ticket())
        set_clock(3)
        wait_until(lambda: not events.readline(), SECONDS, "the stream ends")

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
