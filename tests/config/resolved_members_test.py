"""Views and documents on lagging members, in a second region, and after a restore."""
import concurrent.futures
import json
import os
import shutil
import unittest

import pytest

from lib.backups import confman, save
from lib.cluster import Cluster
from lib.events import Events
from lib.fleet import ask
from lib.libconfman import OK, Driver
from lib.node import Node, confman_only, wait_until
from lib.regions import Federation
from lib.sdk import Relay
from lib.web import curl

pytestmark = pytest.mark.cluster

SECONDS = 60
WAIT = "&wait_ms=600000"


@confman_only
class ResolvedMembersTest(unittest.TestCase):
    def setUp(self):
        self.pool = concurrent.futures.ThreadPoolExecutor()
        self.addCleanup(self.pool.shutdown)

    def put(self, member, value, key="app/a"):
        wait_until(lambda: ask(member.endpoint, "PUT", "/v1/config/" + key,
                               {"value": value})[0] < 300, SECONDS, "the write succeeds")

    def copy(self, member, endpoints, **env):
        driver = Driver(endpoints, DRIVER_RESOLVE="1", **env)
        self.addCleanup(driver.close)
        driver.ask("copy", "default", "app/", 1, os.path.join(member.folder, "copy"))
        self.assertEqual(driver.ask("wait", 2, SECONDS * 1000), OK)
        return driver

    def await_copy(self, driver, text):
        wait_until(lambda: text in driver.ask("cget", "app/a"), SECONDS, text)

    def subscribe(self, member, runs=0):
        events = Events(member.port, f"/v1/subscribe?prefix=app/&resolve=true&runs={runs}")
        self.addCleanup(events.close)
        return events

    def next_message(self, events):
        event = events.next()
        while event.get("event") not in ("view", "error"):
            event = events.next()
        return json.loads(event["data"])

    def next_values(self, events):
        return [config["value"] for config in self.next_message(events)["configs"]]

    def document(self, member, query="", *args):
        return curl(f"{member.url}/v1/document?prefix=app{query}", *args, seconds=SECONDS)

    def poll(self, member):
        tag = self.document(member).headers["etag"]
        poll = self.pool.submit(self.document, member, WAIT, "-H", "If-None-Match: " + tag)
        wait_until(lambda: member.metrics()["confman_config_polls_waiting"], SECONDS, "it waits")
        return poll

    def test_clients_leave_a_member_that_is_cut_off(self):
        cluster = self.enterContext(Cluster(3, proxied=True))
        leader = cluster.leader()   # asked once, so that the three differ even after an election
        alone, other = (member for member in cluster.running() if member is not leader)
        self.put(leader, "before")
        relay = Relay(leader)   # closed, so that the copy begins at the other endpoint
        self.addCleanup(relay.close)
        driver = self.copy(alone, f"{alone.endpoint},127.0.0.1:{relay.port}")
        self.await_copy(driver, "before")
        events = self.subscribe(alone)
        self.assertEqual(self.next_values(events), ["before"])
        relay.open()
        cluster.separate([alone.number], [leader.number, other.number])
        self.put(leader, "after")
        self.assertEqual(self.next_message(events)["code"], "no_leader")
        self.await_copy(driver, "after")
        # A client that finds no other member is still served.
        self.assertEqual(self.next_values(self.subscribe(alone)), ["before"])

    @pytest.mark.soak
    def test_no_client_goes_back_on_a_member_without_a_quorum(self):
        cluster = self.enterContext(Cluster(3))
        leader, (lagging, other) = cluster.leader(), cluster.followers()
        self.put(leader, "older")
        self.assertEqual(self.document(lagging).json, {"a": "older"})
        lagging.stop()
        self.put(leader, "newer")
        driver = self.copy(leader, f"{leader.endpoint},{lagging.endpoint}", DRIVER_REPORTS="1")
        revision = leader.revision()
        for member in leader, other:
            member.kill()
        lagging.start()
        wait_until(lagging.status, SECONDS, "it has started")
        wait_until(lambda: lagging.metrics()["confman_push_resolved_views_total"], SECONDS,
                   "the copy is sent the older view")
        self.assertEqual(self.next_message(self.subscribe(lagging, revision))["code"], "no_leader")
        self.assertIn("newer", driver.ask("cget", "app/a"))
        other.start().wait_ready()
        self.put(other, "newest")
        self.await_copy(driver, "newest")

    @pytest.mark.soak
    def test_a_second_region(self):
        federation = self.enterContext(Federation(eu=1, us=1))
        eu, us = federation.join()
        eu.do("PUT", "secrets/db", {"data": {"password": "first"}})
        self.put(eu.door, "db1", "host")
        self.put(eu.door, "${secret:secret/db#password}@${host}")
        wait_until(lambda: self.document(us.door).json == {"a": "first@db1"}, SECONDS, "it arrives")
        events, driver = self.subscribe(us.door), self.copy(us.door, us.door.endpoint)
        self.assertEqual(self.next_values(events), ["first@db1"])
        poll = self.poll(us.door)
        eu.do("PUT", "secrets/db", {"data": {"password": "second"}})
        self.assertEqual(self.next_values(events), ["second@db1"])
        self.assertEqual(poll.result().json, {"a": "second@db1"})
        poll = self.poll(us.door)
        with federation.without(us):
            self.put(eu.door, "db2", "host")
            self.assertEqual(self.next_values(self.subscribe(us.door)), ["second@db1"])
        self.assertEqual(self.next_values(events), ["second@db2"])
        self.assertEqual(poll.result().json, {"a": "second@db2"})
        self.await_copy(driver, "second@db2")

    @pytest.mark.soak
    def test_a_restore(self):
        node = self.enterContext(Node())
        self.put(node, "saved")
        backup = save(node, "backup")
        driver = self.copy(node, node.endpoint)
        for value in "one", "two", "lost":
            self.put(node, value)
        self.await_copy(driver, "lost")
        tag = self.document(node).headers["etag"]
        node.stop()
        shutil.rmtree(node.data)
        confman("snapshot", "restore", backup, "--data-dir", node.data)
        node.start()
        self.await_copy(driver, "saved")
        self.assertEqual(self.document(node, WAIT, "-H", "If-None-Match: " + tag).json,
                         {"a": "saved"})
        self.assertEqual(self.next_values(self.subscribe(node, runs=5)), ["saved"])
        self.put(node, "later")
        self.await_copy(driver, "later")

        def states():
            clients = ask(node.endpoint, "GET", "/v1/deliveries?prefix=app/")[1]["clients"]
            return {s["state"] for c in clients for s in c["subscriptions"]}
        wait_until(lambda: states() == {"running"}, SECONDS, "the copy is acknowledged")
