"""A change of thousands of keys is one revision, and every kind of subscriber gets it whole."""
import asyncio
import contextlib
import json
import os
import re
import socket
import subprocess
from typing import Any

import grpc
import pytest
from websockets.client import connect

from lib.discovery import SECONDS, DiscoveryTest
from lib.etcd_api import pb
from lib.events import Events
from lib.fleet import QUICK, Program
from lib.libconfman import OK, Driver
from lib.node import confman_bin, wait_until

COUNT = 3000
Message = dict[str, Any]


def configs(value: str, count: int = COUNT, prefix: str = "app/") -> dict[str, str]:
    return {"%sk%05d" % (prefix, i): value for i in range(count)}


def values_of(message: Message) -> dict[str, Any]:
    return {c["key"]: c.get("value") for c in message.get("changes", message.get("configs"))}


class LargeRevisionTest(DiscoveryTest):
    args = QUICK

    def setUp(self) -> None:
        super().setUp()
        self.must("PUT", "/v1/environments/prod", dict(parent="default"))

    def write(self, values: dict[str, str], query: str = "") -> int:
        return self.must("POST", "/v1/import?format=json&prefix=" + query, values)["revision"]

    def subscribe(self, query: str) -> Events:
        events = Events(self.node.port, "/v1/subscribe?" + query)
        self.enterContext(contextlib.closing(events))
        self.receive(events, "subscribed")
        return events

    def receive(self, events: Events, *kinds: str) -> Message:
        kinds = kinds or ("changes", "view", "compacted", "error")
        event = events.next()
        while event.get("event") not in kinds:
            event = events.next()
        return json.loads(event["data"])

    def states(self, client: str) -> list[str]:
        clients = self.must("GET", "/v1/deliveries?client=" + client)["clients"]
        return [s["state"] for c in clients for s in c["subscriptions"]]

    def test_live_and_resumed_subscribers_get_one_message_between_its_neighbours(self) -> None:
        start = self.must("PUT", "/v1/config/app/k00007?environment=prod", dict(value="own"))
        scopes = {"prefix=": configs("a"), "prefix=app/k00": configs("a", 1000),
                  "key=app/k00150": {"app/k00150": "a"}, "prefix=&environment=prod": configs("a")}
        del scopes["prefix=&environment=prod"]["app/k00007"]
        live = {query: self.subscribe(query) for query in scopes}
        revisions = [self.write({"app/k00150": "before"}), self.write(configs("a")),
                     self.write({"app/k00150": "after"})]
        for query, expected in scopes.items():
            resumed = self.subscribe("%s&revision=%d" % (query, start["revision"]))
            for events in live[query], resumed:
                messages = [self.receive(events) for _ in revisions]
                self.assertEqual([m["revision"] for m in messages], revisions)
                self.assertEqual(len(messages[1]["changes"]), len(expected))
                self.assertEqual(values_of(messages[1]), expected)

    def test_the_work_for_many_subscriptions_takes_many_turns(self) -> None:
        prefix = "a" * 40 + "/"
        streams = [self.subscribe("prefix=" + prefix[:i]) for i in range(40)]
        body = json.dumps(configs("a", prefix=prefix))
        with socket.create_connection(("127.0.0.1", self.node.port), SECONDS) as link:
            # The server reads the second request right after it has answered the first.
            link.sendall(("POST /v1/import?format=json&prefix= HTTP/1.1\r\nHost: localhost\r\n"
                          "Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
                          "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
                          % (len(body), body)).encode())
            answers = link.makefile().read()
        sent = re.findall(r"^confman_push_changes_total (\d+)", answers, re.M)
        self.assertLess(int(sent[0]), len(streams))
        for events in streams:
            self.assertEqual(len(self.receive(events)["changes"]), COUNT)

    def test_a_change_that_overrides_hide_needs_no_acknowledgement(self) -> None:
        self.write(configs("own"), "&environment=prod")
        program = self.enterContext(contextlib.closing(
            Program([self.node.endpoint], "prod", "shop; host=a")))
        for value in "a", "b":
            self.write(configs(value))
        wait_until(lambda: self.states("shop") == ["running"], SECONDS, "nothing is due")
        self.assertEqual(len(program.history), 1)
        program.acks = False
        self.write(configs("new"), "&environment=prod")
        self.assertEqual(self.states("shop"), ["behind"])

    def test_each_wave_of_a_rollout_gets_it_whole(self) -> None:
        self.write({"staged": "old"})
        canary, other = (self.enterContext(contextlib.closing(
            Program([self.node.endpoint], "default", "shop; host=%s" % host)))
            for host in ("canary", "other"))
        self.must("POST", "/v1/rollouts", dict(changes=[dict(key="staged", value="new")],
                                               waves=[dict(where=dict(host="canary"))], bake_s=600))
        wait_until(lambda: canary.values == {"staged": "new"}, SECONDS, "the first wave has it")
        other.close()
        self.write(configs("a"))
        other.connect()
        for program, staged in (canary, "new"), (other, "old"):
            wait_until(lambda p=program: len(p.values) > 1, SECONDS, "the change arrives")
            self.assertEqual(program.history[-2:],
                             [{"staged": staged}, {"staged": staged, **configs("a")}])

    def test_a_websocket_that_reads_late_is_told_which_subscription_lags(self) -> None:
        async def run() -> None:
            async with connect("ws://%s/v1/subscribe" % self.node.endpoint, max_size=None) as ws:
                for i, prefix in enumerate(("app/", "ap"), 1):
                    await ws.send(json.dumps(dict(type="subscribe", id=i, prefix=prefix)))
                await ws.send(json.dumps(dict(type="ping")))
                while json.loads(await ws.recv())["type"] != "pong":
                    pass
                revisions = [self.write(configs(value * 300)) for value in "abc"]
                seen = {1: 0, 2: 0}
                while min(seen.values()) < revisions[-1]:
                    m = json.loads(await ws.recv())
                    if m["type"] != "changes":
                        continue
                    self.assertEqual(m["revision"], min(r for r in revisions if r > seen[m["id"]]))
                    self.assertEqual(len(m["changes"]), COUNT)
                    seen[m["id"]] = m["revision"]
                    self.assertEqual(m.get("lagging", []),
                                     [i for i in seen if seen[i] < m["revision"]])
        asyncio.run(asyncio.wait_for(run(), SECONDS))

    def test_the_largest_change_is_one_view(self) -> None:
        events = self.subscribe("prefix=app/&environment=prod&resolve=true")
        self.assertEqual(self.receive(events)["configs"], [])
        self.write(configs("a", 25000))
        self.assertEqual(values_of(self.receive(events)), configs("a", 25000))

    @pytest.mark.check
    def test_a_message_that_no_client_could_take_becomes_a_reload(self) -> None:
        """JSON needs six bytes for a control character."""
        for i in range(80):
            self.must("PUT", "/v1/config/app/%d" % i, dict(value="\x01" * 140_000))
        self.must("PUT", "/v1/environments/live", {})
        events = self.subscribe("prefix=&environment=live")
        revision = self.must("POST", "/v1/promote",
                             {"from": "default", "to": "live", "configs": [""]})["revision"]
        self.assertEqual(self.receive(events), dict(type="compacted", id=0, revision=revision))
        self.write({"next": "a"}, "&environment=live")
        self.assertEqual(values_of(self.receive(events)), {"next": "a"})

    def test_libconfman_publishes_configs_and_flags_together(self) -> None:
        self.write(configs("a"))
        self.must("POST", "/v1/import?format=flags", dict(flags=dict(f=dict(enabled=True))))
        drivers = [Driver(self.node.endpoint), Driver(self.node.endpoint, DRIVER_RESOLVE="1")]
        self.must("PUT", "/v1/environments/live", {})
        for driver in drivers:
            self.addCleanup(driver.close)
            driver.ask("copy", "live", "app/", 1)
            self.assertEqual(driver.ask("wait", 2, SECONDS * 1000).split()[0], OK)
        before = [int(driver.ask("state").split()[2]) for driver in drivers]
        revision = self.must("POST", "/v1/promote", {"from": "default", "to": "live",
                                                     "configs": [""], "flags": ["f"]})["revision"]
        for driver, changes in zip(drivers, before):
            wait_until(lambda d=driver: d.ask("cget", "app/k00000").startswith(OK), SECONDS,
                       "the copy has the configs")
            self.assertTrue(driver.ask("cget", "app/k%05d" % (COUNT - 1)).startswith(OK))
            self.assertTrue(driver.ask("flag", "boolean", "f").startswith(OK))
            self.assertEqual(driver.ask("state").split()[2:4], [str(changes + 1), str(revision)])

    def test_run_restarts_its_program_once(self) -> None:
        log = os.path.join(self.node.folder, "starts")
        self.write(configs("a"))
        program = 'env | grep "^K[0-9]" | cut -d= -f2 | sort | uniq -c >>"$0"; exec sleep 600'
        run = subprocess.Popen([confman_bin(), "run", "--endpoint", self.node.endpoint, "--prefix",
                                "app/", "--", "sh", "-c", program, log], stderr=subprocess.DEVNULL)
        self.addCleanup(run.wait)
        self.addCleanup(run.terminate)

        def starts() -> list[str]:
            with open(log, "a+", encoding="ascii") as f:
                f.seek(0)
                return f.read().split()
        wait_until(starts, SECONDS, "the program starts")
        self.write(configs("b"))
        wait_until(lambda: "b" in starts(), SECONDS, "the program restarts")
        self.assertEqual(starts(), [str(COUNT), "a", str(COUNT), "b"])

    def test_an_etcd_watcher_needs_fragments_or_a_larger_receive_limit(self) -> None:
        revision = self.write(configs("a" * 1500))
        prefix = b"confman/config/"
        etcdctl = subprocess.Popen(["etcdctl", "--endpoints", self.node.endpoint, "watch", "-w",
                                    "json", "--prefix", "--rev", str(revision), prefix],
                                   stdout=subprocess.PIPE, env=dict(os.environ, ETCDCTL_API="3"))
        with etcdctl:
            assert etcdctl.stdout
            line = etcdctl.stdout.readline()
            etcdctl.terminate()
        self.assertEqual(len(json.loads(line)["Events"]), COUNT)

        def watch(fragment: bool) -> int:
            create = pb.WatchCreateRequest(key=prefix, range_end=b"confman/config0",
                                           start_revision=revision, fragment=fragment)
            with grpc.insecure_channel(self.node.endpoint) as channel:   # with the limit of 4 MiB
                events = 0
                for response in channel.stream_stream(
                        "/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString,
                        pb.WatchResponse.FromString)(iter([pb.WatchRequest(create_request=create)]),
                                                     timeout=SECONDS):
                    events += len(response.events)
                    if events and not response.fragment:
                        break
                return events
        self.assertEqual(watch(fragment=True), COUNT)
        with self.assertRaises(grpc.RpcError) as refused:
            watch(fragment=False)
        self.assertEqual(refused.exception.code(), grpc.StatusCode.RESOURCE_EXHAUSTED)
