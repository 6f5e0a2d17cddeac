"""A message for an event stream reaches it through any member, as behind a load balancer."""
import base64
import http.client
import json
import unittest

import pytest

from lib.cluster import Cluster
from lib.events import Events
from lib.fleet import QUICK, SECONDS, ask
from lib.node import confman_only, wait_until

pytestmark = pytest.mark.cluster

PING = {"type": "ping"}


@confman_only
class StreamForwardingTest(unittest.TestCase):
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
