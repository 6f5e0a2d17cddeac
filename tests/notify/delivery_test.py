"""Delivery survives restarts, compaction, restores, a change of leader and a failover."""
import contextlib
import os
import shutil
import tempfile
import time
import unittest
from typing import Any

import pytest

from lib.cluster import Cluster
from lib.node import wait_until
from lib.regions import Federation, eventually
from lib.seal import make_key, sealed_node
from lib.targets import SECONDS, Hook

COMPACTING = ("--auto-compaction-mode", "revision", "--auto-compaction-retention", "5")


class OneServerTest(unittest.TestCase):
    def start(self, *args: str) -> None:
        self.hook = self.enterContext(Hook())
        self.node: Any = self.enterContext(sealed_node(args=args))
        self.node.rest.post("notifications", dict(url=self.hook.url, events=["config"]))

    def write(self, name: str) -> str:
        self.node.rest.set_config(name, 1)
        return name

    def await_status(self, **wanted: Any) -> dict[str, Any]:
        def matches() -> Any:
            target, = self.node.rest.get("notifications")["targets"]
            return all(target[k] == v for k, v in wanted.items()) and target
        return wait_until(matches, SECONDS, "the target has %r" % wanted)

    def fail_on(self, name: str) -> int:
        """Returns the revision of the event."""
        self.hook.status = 503
        revision = self.node.rest.set_config(name, 1)["revision"]
        self.await_status(state="failing", waiting=1)
        return revision

    def restart(self) -> None:
        self.node.kill()
        self.hook.status = 200
        self.node.start()

    def put_keys(self, count: int) -> int:
        for i in range(count):
            self.node.rest.put("keys/plain", b"%d" % i)
        return self.node.rest.get("status")["revision"]

    def is_compacted(self, revision: int) -> bool:
        body = dict(key="AA==", revision=revision)
        return self.node.rest.ask("POST", "/v3/kv/range", body).status == 400

    def test_other_writes_store_no_position(self) -> None:
        self.start()
        self.put_keys(20)
        self.hook.await_name(self.write("a"))
        wait_until(lambda: "last_success" in self.await_status(), SECONDS, "the success is stored")
        position, = self.node.rest.post("/v3/kv/range", dict(
            key="Y29uZm1hbi9ub3RpZmllZC9hbGw="))["kvs"]
        self.assertEqual(position["version"], "1")
        self.restart()
        self.assertEqual(self.hook.await_name(self.write("b")), ["a", "b"])

    @pytest.mark.check
    def test_compaction_waits_for_a_failing_target_but_not_for_an_idle_one(self) -> None:
        self.start(*COMPACTING)
        first = self.put_keys(1)
        self.put_keys(20)
        wait_until(lambda: self.is_compacted(first), SECONDS, "the history is compacted")
        before = self.fail_on("held") - 1
        self.put_keys(20)
        wait_until(lambda: self.is_compacted(before - 1), SECONDS, "compaction has run")
        self.assertFalse(self.is_compacted(before))
        self.restart()
        self.assertEqual(self.hook.await_name("held"), ["held"])

    def test_a_clients_compaction_of_other_writes_is_no_loss(self) -> None:
        self.start()
        self.hook.await_name(self.write("a"))
        for _ in range(3):
            self.node.rest.post("/v3/kv/compaction", dict(revision=self.put_keys(1)))
        self.assertEqual(self.hook.await_name(self.write("b")), ["a", "b"])

    def test_a_message_that_a_stop_cuts_off_is_sent_again(self) -> None:
        self.start()
        self.hook.open.clear()
        self.write("a")
        self.assertTrue(self.hook.arrived.wait(SECONDS))
        self.node.stop()
        self.hook.answers = [(500, {})]
        self.hook.open.set()
        self.node.start()
        self.hook.await_name("a")

    def test_a_sealed_leader_sends_later(self) -> None:
        self.start()
        self.node.rest.post("seal/seal", {})
        self.write("a")
        self.assertIn("sealed", self.await_status(state="failing", waiting=1)["error"])
        self.node.rest.post("seal/unseal", {})
        self.assertEqual(self.hook.await_name("a"), ["a"])

    @pytest.mark.check
    def test_beyond_the_limit_compaction_goes_on_and_the_loss_is_told(self) -> None:
        self.start(*COMPACTING, "--sink-hold-revisions", "10")
        revision = self.fail_on("gone")
        self.put_keys(20)
        wait_until(lambda: self.is_compacted(revision), SECONDS, "the event is compacted")
        self.restart()
        self.assertEqual(self.hook.await_name(self.write("next")), ["notification.lost", "next"])
        self.assertIn("last_loss", self.await_status(state="ok", waiting=0))

    @pytest.mark.check
    def test_a_restore_repeats_nothing_and_a_copy_is_silent(self) -> None:
        self.start()
        self.fail_on("old")
        backup = os.path.join(self.node.folder, "backup")
        self.node.cli.run("snapshot", "save", backup).check_returncode()
        self.assertRegex(self.node.cli.run("snapshot", "verify", backup, "--seal-key",
                                           self.node.key_file).stdout, "notification_urls +1")
        told: list[str] = []
        for options in (("--copy",), (), ("--bump-revision", "0")):
            self.node.kill()
            shutil.rmtree(self.node.data)
            self.node.cli.run("snapshot", "restore", backup, "--data-dir", self.node.data,
                              *options).check_returncode()
            self.hook.status = 200
            self.node.start()
            if "--copy" in options:
                self.write("copied")
                self.assertIn("test copy", self.await_status(state="failing")["error"])
                answer = self.node.rest.expect(502, "POST", "notifications/webhook:test")
                self.assertIn("test copy", answer.text)
            else:
                told.append(self.write("new%d" % len(told)))
                self.assertEqual(self.hook.await_name(told[-1]), told)


@pytest.mark.cluster
class KilledLeaderTest(unittest.TestCase):
    def run_with_kills(self, events: int, between_kills: int, pause: float) -> None:
        hook = self.enterContext(Hook())
        key = make_key(self.enterContext(tempfile.TemporaryDirectory()))
        cluster = self.enterContext(Cluster(3, args=("--seal-key-file", key)))
        leader, kills = cluster.leader(), 0

        def succeeds(method: str, path: str, body: Any) -> bool:
            with contextlib.suppress(OSError):
                return leader.rest.ask(method, path, body).status in (200, 201, 409)
            return False
        wait_until(lambda: succeeds("POST", "notifications", dict(url=hook.url, events=["config"])),
                   SECONDS, "the target is added")
        names = ["c%03d" % i for i in range(events)]
        for i, name in enumerate(names, 1):
            wait_until(lambda name=name: succeeds("PUT", "config/" + name, dict(value=1)), SECONDS,
                       "the write succeeds")
            time.sleep(pause)   # The events are spread out, so that each leader sends some.
            if i % between_kills == 0:
                killed, kills = leader, kills + 1
                killed.kill()
                leader = cluster.leader(SECONDS)
                killed.start().wait_ready()
        hook.await_name(names[-1])
        created = [e for e in hook.events() if e["action"] == "created"]
        self.assertEqual(list(dict.fromkeys(e["name"] for e in created)), names)
        self.assertEqual(len({e["id"] for e in created}), events)
        self.assertNotIn("notification.lost", hook.names())
        print("%d events, %d kills, 0 missing, %d repeats" % (events, kills, len(created) - events))

    @pytest.mark.check
    def test_no_event_is_missing(self) -> None:
        self.run_with_kills(60, 20, 0.01)

    @pytest.mark.soak
    def test_none_of_500_events_is_missing(self) -> None:
        self.run_with_kills(500, 25, 0.04)


@pytest.mark.cluster
@pytest.mark.check
class RegionsTest(unittest.TestCase):
    def test_each_event_is_sent_once(self) -> None:
        hook = self.enterContext(Hook())
        federation = self.enterContext(Federation(eu=1, us=1))
        eu, us = federation.ready()
        eu.do("POST", "notifications", dict(url=hook.url, events=["config"]))
        eu.do("PUT", "config/early", dict(value=1))
        hook.await_name("early")
        federation.join()
        us.do("PUT", "config/a", dict(value=1))
        us.do("DELETE", "config/early")
        eventually(lambda: us.get("notifications")["targets"][0].get("last_success"))
        federation.settle()
        us.cli("region", "failover", "us")
        federation.settle()
        eu.do("PUT", "config/b", dict(value=1))
        us.do("DELETE", "config/a")
        federation.settle()
        us.do("PUT", "config/end-us", dict(value=1))
        hook.await_name("end-us")
        us.cli("region", "failover", "eu")
        federation.settle()
        eu.do("PUT", "config/end-eu", dict(value=1))
        self.assertCountEqual(hook.await_name("end-eu"),
                              ["early", "a", "early", "b", "a", "end-us", "end-eu"])
