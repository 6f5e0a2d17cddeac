"""Streams, waits and delayed messages end with their credential, however it is revoked."""
import http.client
import itertools
import os
import queue
import tempfile
import time
from collections.abc import Iterator
from typing import Any

import grpc
import pytest

from lib.discovery import SECONDS, DiscoveryTest, b64
from lib.etcd_api import pb
from lib.node import wait_until

STREAMS = ("/v1/watch?prefix=a", "/v1/subscribe?prefix=a")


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
