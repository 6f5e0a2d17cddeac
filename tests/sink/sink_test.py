"""Sinks to PostgreSQL, Redis, Kafka's mock and a webhook, their logins, and a full store.
tests/sink/chaos.py kills real targets."""
import json
import os
import threading
import unittest
from pathlib import Path

import pytest

from lib.backups import copy_disk
from lib.node import Node, confman_only, free_port, make_certificate, wait_until
from lib.sink_case import FLAG, MARKER, SinkCase, raw_put, values
from lib.sink_targets import (SECONDS, MockKafka, Postgres, Receiver, Redis, Runner, ask, cli,
                              files_with, private_file, put, status_of)
from lib.upgrade import started_old, upgrade
from lib.vault import vault_node


# Sinks to PostgreSQL, Redis, Kafka's mock and a webhook. tests/sink/chaos.py kills them.


@confman_only
@pytest.mark.check
class PostgresTest(SinkCase):
    @classmethod
    def setUpClass(cls):
        cls.target = cls.enterClassContext(Postgres("-F"))

    def tearDown(self):
        self.target.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")

    def test_story(self):
        self.story()
        sql = self.target.sql
        self.assertEqual(sql("SELECT enabled, percentage, target_users FROM feature_flags"),
                         [(True, 12, FLAG["target_users"])])
        self.assertEqual(sql("SELECT version, value, change_log FROM configuration_history "
                             "WHERE key = 'n' ORDER BY id"),
                         [(1, "1.5", None), (2, "2", None), (3, "3", "why")])
        put(self.node, "n", 3)
        self.sync()
        self.assertEqual(sql("SELECT h.version FROM configurations c JOIN configuration_history h "
                             "ON h.key = 'n' AND c.key = 'n' AND h.updated_at = c.created_at"),
                         [(3,)])
        put(self.node, "nul", "a\0b")
        sql("UPDATE configurations SET value = '0'; ALTER TABLE feature_flags DROP definition")
        self.sync("--resync")
        self.assertEqual(sql("SELECT value, value_type FROM configurations "
                             "WHERE key IN ('n', 'nul') ORDER BY key"),
                         [("3", "number"), ("YQBi", "bytes")])

    def test_tables_that_cannot_hold_the_data(self):
        self.sync()
        for change, back, said in (
                ("ALTER key TYPE varchar(255)", "ALTER key TYPE text", "must hold 256 characters"),
                ("ALTER version TYPE int2", "ALTER version TYPE int8", "version is smallint"),
                ("ADD team text NOT NULL", "DROP team", '"team"'),
                ("DROP change_log", "ADD change_log text", '"change_log"')):
            self.target.sql("ALTER TABLE configurations " + change)
            self.assertIn(said, self.sync(status=1))
            self.target.sql("ALTER TABLE configurations " + back)
        self.sync()
        self.assertEqual(self.target.content(), {})


@confman_only
@unittest.skipIf("TSAN_OPTIONS" in os.environ, "GCC 12's runtime crashes in C11 threads")
class KafkaTest(SinkCase):
    def test_story(self):
        self.target = self.enterContext(MockKafka())
        self.story()
        self.assertIn("no.such", self.sync("--set", "kafka.no.such=1", status=1))
        before = len(self.target.journal())
        ask(self.node, "/v1/import?format=json", {"k%d" % i: i for i in range(4500)})
        self.sync()     # two pages in one transaction
        self.assertEqual(len(self.target.journal()), before + 4500)


@confman_only
class WebhookTest(SinkCase):
    def test_a_rate_limit_only_delays_the_sink(self):
        self.target = self.enterContext(Receiver())
        put(self.node, "a", 1)
        ask(self.node, "/v1/quotas/prefix/confman/", dict(rate=5, burst=1), "PUT")
        self.assertNotIn("confman:", self.sync())
        self.arrives("a", 1)

    def test_a_rate_limited_sink_keeps_its_lease_and_can_be_stopped(self):
        def exhaust():
            while not done.is_set():
                self.node.rest.ask("GET", "config/a")

        def leases():
            answer = ask(self.node, "/v3/lease/leases", {}, "POST")
            return [x["ID"] for x in answer.get("leases", [])]

        self.target = self.enterContext(Receiver())
        put(self.node, "a", 1)
        runner = self.enterContext(
            Runner(self.node, "one", self.target, "--set", "lease_s=3", "--timeout", "600"))
        self.arrives("a", 1)
        held = leases()
        done, competitor = threading.Event(), threading.Thread(target=exhaust)
        competitor.start()
        self.addCleanup(competitor.join)
        self.addCleanup(done.set)
        ask(self.node, "/v1/quotas/prefix/confman/", dict(rate=1, burst=1), "PUT")
        ask(self.node, "/v3/lease/grant", dict(ID=7, TTL=4))
        wait_until(lambda: "7" not in leases(), SECONDS, "a longer lease expires")
        self.assertEqual(leases(), held)
        runner.stop()
        self.assertEqual(leases(), [])

    def test_story(self):
        self.target = self.enterContext(Receiver())
        self.story()
        with Runner(self.node, "one", self.target) as runner:
            self.target.lose_answers = 1
            for value in (1, 2):
                put(self.node, "once", value)
                self.arrives("once", value)
            runner.stop()
        self.assertEqual([v for _, key, v in self.target.journal() if key == "once"], [1, 2])
        self.target.secret = "whsec_AAAA"
        self.assertIn("HTTP 401", self.sync(status=1))

    @pytest.mark.check
    def test_an_old_key_that_is_no_config_is_skipped(self):
        self.target = self.enterContext(Receiver())
        self.node = self.enterContext(started_old(vault_node()))
        self.node.etcd.put("confman/config/default/" + "k" * 300, "no config has that name")
        upgrade(self.node)
        put(self.node, "n", 1)
        self.sync()
        self.assertEqual(values(self.target), dict(n=1))
        self.assertEqual(status_of(self.node, "one")["skipped"], 1)

    def test_receiver_without_a_position(self):
        self.target = self.enterContext(Receiver(keeps_position=False))
        self.story()


@confman_only
@pytest.mark.check
class RedisTest(SinkCase):
    def setUp(self):
        super().setUp()
        self.node.add_environments("prod", "dev")
        self.target = self.enterContext(Redis())

    def test_story(self):
        self.target.options = ("--set", "ttl_s=0")
        self.story()
        self.assertEqual(self.target.client.get("config:version:n:default"), "3")

    def test_channels_renewal_and_standby(self):
        client = self.target.client
        listener = client.pubsub()
        listener.subscribe("config:updates:a")
        listener.get_message(timeout=SECONDS)
        with Runner(self.node, "one", self.target, "--set", "ttl_s=1") as first:
            put(self.node, "a", 1, "prod")
            self.assertEqual(json.loads(listener.get_message(timeout=SECONDS)["data"])["value"], 1)
            client.persist("config:a:prod")
            wait_until(lambda: client.pttl("config:a:prod") > 0, SECONDS, "it is renewed")
            with Runner(self.node, "one", self.target) as second:
                wait_until(lambda: "standing by" in second.output(), SECONDS, "it stands by")
                self.assertIn("running", cli(self.node, "sink", "delete", "one", status=1))
                first.stop()
                put(self.node, "a", 2, "prod")
                message = json.loads(listener.get_message(timeout=SECONDS)["data"])
                self.assertEqual(message["version"], 2)
                client.flushall()
                put(self.node, "b", 1)
                self.arrives("a", 2)
                second.stop()
        cli(self.node, "sink", "delete", "one")
        self.assertEqual(ask(self.node, "/v1/sinks")["items"], [])

    def test_scope_and_data_of_others(self):
        for environment in ("prod", "dev"):
            for key in ("app/a", "other"):
                put(self.node, key, 1, environment)
        self.target.client.mset({"config:app/old:prod": "x", "config:theirs:prod": "x"})
        scope = ("--set", "environments=prod", "--set", "prefix=app/")
        self.assertIn("did not write", self.sync(*scope, status=1))
        self.sync(*scope, "--overwrite")
        self.assertEqual(sorted(self.target.client.keys("config:*")),
                         ["config:app/a:prod", "config:theirs:prod", "config:version:app/a:prod"])
        self.sync("--set", "prefix=app/")
        self.assertEqual(len(self.target.content()), 2)
        with Node() as other:
            self.assertIn("another cluster", self.sync(node=other, status=1))

    def test_many_pages_and_a_revision_that_is_split(self):
        ask(self.node, "/v1/import?format=json", {"k%d" % i: i for i in range(4500)})
        self.sync()
        self.assertEqual(len(self.target.content()), 4500)
        cli(self.node, "del", "--prefix", "confman/config/")
        self.sync()
        self.assertEqual(self.target.client.keys(), ["confman:sink:one"])

    def test_restored_store(self):
        """The same revisions are written a second time, with other contents."""
        node, copy = self.node, self.node.folder + "/copy"
        node.stop()
        copy_disk(node.data, copy)
        put(node.start(), "lost", 1)
        self.sync()
        node.stop()
        node.data = copy
        node.start()
        for i in range(8):
            put(node, "k%d" % i, i)
        self.sync()
        self.assertEqual(values(self.target), {"k%d" % i: i for i in range(8)})

    def test_tls_and_password(self):
        cert, key = make_certificate(self.node.folder)
        port = free_port()
        self.target.client.execute_command(
            "CONFIG", "SET", "tls-cert-file", cert, "tls-key-file", key, "tls-auth-clients", "no",
            "tls-port", port, "requirepass", MARKER)
        to = ("--to", "rediss://:%s@127.0.0.1:%d" % (MARKER, port))
        put(self.node, "a", 1)
        self.assertIn("NOAUTH", self.sync(status=1))
        self.assertIn("certificate", self.sync(*to, status=1))
        self.sync(*to, "--set", "ca_file=" + cert)
        self.assertEqual(values(self.target), dict(a=1))
        self.assertEqual(files_with(self.node.data, MARKER), [])

    def test_rights_of_a_runner(self):
        put(self.node, "a", 1, "prod")
        for words in ("user add root:p", "role add root", "user grant-role root root", "role add r",
                      "user add ann:p", "user grant-role ann r",
                      "role grant r --environment prod --verbs read",
                      "role grant-permission r readwrite confman/sink/one/ --prefix",
                      "auth enable"):
            cli(self.node, *words.split())
        root = ("--user", "root:p")
        ann, prod = ("--user", "ann:p"), ("--set", "environments=prod")
        self.assertIn("denied", self.sync(*ann, status=1))
        self.assertIn("denied", self.sync(*ann, *prod, name="two", status=1))
        self.assertEqual(self.target.client.keys(), [])
        with Runner(self.node, "one", self.target, *ann, *prod) as runner:
            for verb, state in (("grant", "running"), ("revoke", "failing"), ("grant", "running")):
                cli(self.node, *f"role {verb} r --environment prod --verbs read".split(), *root)
                wait_until(lambda: state in cli(self.node, "sink", "list", *root), SECONDS, state)
            runner.stop()
        self.assertEqual(values(self.target), dict(a=1))

    def test_bad_settings(self):
        for setting, said in (("prefx=a", "did you mean prefix"), ("ttl_s=1h", "whole number"),
                              ("ttl=3", "did you mean ttl_s"),
                              ("partitions=3", "no setting of a redis"), ("to=x", "must be a URL")):
            self.assertIn(said, self.sync("--set", setting, status=2))
        self.assertIn("environment's name", self.sync("--set", "environments=a/b", status=1))
        self.assertEqual(self.target.client.keys(), [])

    def test_store_that_is_nearly_full_does_not_wait(self):
        with Node(args=["--auto-compaction-mode", "revision", "--auto-compaction-retention", "1",
                        "--quota-backend-bytes", "8000000"]) as node:
            self.sync(node=node)
            for _ in range(7):
                raw_put(node, b"large", b"x" * 900000)
            wait_until(lambda: status_of(node, "one")["needs_snapshot"], SECONDS, "it is given up")

    def test_in_a_member_that_compacts(self):
        folder = self.target.folder
        with open(folder + "/cache.yaml", "w", encoding="utf-16", newline="\r\n") as f:
            f.write("to: %s\nenvironments: [default]\n" % self.target.url)
        node = self.enterContext(Node(args=[
            "--sinks", folder, "--auto-compaction-mode", "revision",
            "--auto-compaction-retention", "1", "--sink-hold-revisions", "40"]))
        put(node, "a", 0)
        self.arrives("a", 0)
        self.target.kill()
        for i in range(5):
            put(node, "a", i)
        wait_until(lambda: status_of(node, "cache")["state"] == "failing", SECONDS, "it fails")
        none = b"confman_sink_compactions_held_total 0"
        wait_until(lambda: none not in node.rest.ask("GET", "/metrics").body, SECONDS, "held")
        self.assertIn(b"confman_sinks_down 1", node.rest.ask("GET", "/metrics").body)
        self.assertFalse(status_of(node, "cache")["needs_snapshot"])
        for i in range(41):
            put(node, "a", i)
        wait_until(lambda: status_of(node, "cache")["needs_snapshot"], SECONDS, "it is given up")
        root = ("--user", "root", "--password-file", private_file(folder, "password", "p"))
        for words in ("user add root:p", "role add root", "user grant-role root root",
                      "auth enable"):
            cli(node, *words.split())
        self.target.start()
        self.arrives("a", 40)
        os.remove(folder + "/cache.yaml")
        wait_until(lambda: "stopped" in cli(node, "sink", "list", *root), SECONDS, "it stops")


class SinkLoginTest(SinkCase):
    """A sink logs in again when the server no longer accepts its token."""

    def setUp(self):
        self.node = self.enterContext(Node(args=["--bcrypt-cost", "4"]))
        self.target = self.enterContext(Receiver(keeps_position=False))
        put(self.node, "a", 1)
        for words in ("user add root:p", "role add root", "user grant-role root root",
                      "user add ann:p", "user grant-role ann root", "auth enable"):
            cli(self.node, *words.split())
        self.user = ("--user", "ann", "--password-file", private_file(self.target.folder, "p", "p"))

    def revoke_tokens_at_each_delivery(self, password):
        """The next request uses gRPC after snapshot.end, and HTTP after the other messages."""
        def answer(request, body):
            cli(self.node, "user", "passwd", "ann:" + password, "--user", "root:p")
            return Receiver.answer(self.target, request, body)
        self.target.answer = answer

    def test_rejected_token_is_replaced(self):
        self.revoke_tokens_at_each_delivery("p")
        self.assertNotIn("confman:", self.sync(*self.user))
        self.assertEqual(values(self.target), dict(a=1))

    def test_changed_password_ends_the_run(self):
        self.revoke_tokens_at_each_delivery("other")
        self.sync(*self.user, status=1)
        self.assertEqual(values(self.target), {})


# A member's sink can take over in a full store, so that a kill switch reaches the target.


@confman_only
@pytest.mark.check
@pytest.mark.parametrize("limit", ["--store-bytes-max", "--quota-backend-bytes", None])
def test_takeover(limit: str | None, tmp_path: Path) -> None:
    args = ["--sinks", str(tmp_path), *((limit, "8000000") if limit else ())]
    with Redis() as target, Node(args=args) as node:
        def switch(enabled: bool) -> None:
            ask(node, "/v1/flags/f", dict(enabled=enabled), "PUT")
            wait_until(lambda: values(target).get("f") == dict(enabled=enabled), SECONDS,
                       "the flag arrives")

        def is_full() -> bool:
            return node.rest.ask("PUT", "keys/fill", bytes(500000)).status == 507

        (tmp_path / "one.yaml").write_text(f"to: {target.url}\nlease_s: 2\n")
        switch(True)
        if limit:
            wait_until(is_full, SECONDS, "the store is full")
        else:
            cli(node, "quota", "set", "prefix", "confman/", "--max-bytes", "1")
        node.stop()
        node.start()
        switch(False)
        assert "differences: 0" in cli(node, "sink", "verify", "one", "--to", target.url,
                                       "--set", "timeout_s=1")
        if limit:
            cli(node, "lease", "grant", "10", status=1)
        if limit == "--quota-backend-bytes":
            def refusals() -> int:
                page = node.rest.ask("GET", "/metrics").body
                return int(page.split(b"\nconfman_quota_refused_total ")[1].split()[0])

            node.stop()
            node.args[-1] = "4000000"  # Now even a small write exceeds the quota, and is counted.
            node.start()
            wait_until(lambda: refusals() > 3, SECONDS, "several status reports are refused")
            assert node.log_tail().count("space exceeded") <= 2  # once after each restart
