"""A sink compares its target with the cluster and repairs it, `sink verify` reports differences,
and webhooks get batches that they accept."""
import json
import os
import time

import confluent_kafka
import pytest

from lib.node import Node, confman_only, wait_until
from lib.sink_case import FLAG, SinkCase, values
from lib.sink_targets import (SECONDS, MockKafka, Postgres, Receiver, Redis, Runner, ask, cli,
                              private_file, put, status_of)

pytestmark = pytest.mark.check


class RepairCase(SinkCase):
    def setUp(self):
        self.node = self.enterContext(Node())

    def running(self):
        wait_until(lambda: status_of(self.node, "one").get("state") == "running", SECONDS, "runs")


class ListedTarget:
    """damage() removes the config "lost", edits the value of "edited", and adds "theirs"."""

    def test_verify_and_repair(self):
        for key in ("lost", "edited", "kept"):
            put(self.node, key, "private")
        self.assertIn("differences: 3", self.verify(status=1))
        self.sync()
        self.assertIn("differences: 0", self.verify())
        self.damage()
        put(self.node, "kept", "newer")
        said = self.verify(status=1)
        self.assertEqual(sorted(said.splitlines()[:4]), [
            "differs  config edited in environment default: the target has other content",
            "differs  config kept in environment default: the target has version 1, not 2",
            "extra    config theirs in environment default",
            "missing  config lost in environment default"])
        self.assertNotIn("private", said)
        answer = json.loads(self.verify("--json", status=1).splitlines()[0])
        self.assertEqual((answer["compared"], answer["differences"]), (3, 4))
        self.assertIn(dict(difference="missing", kind="config", key="lost", environment="default"),
                      answer["items"])
        self.verify("--set", "environments=prod")
        self.sync()
        self.assertEqual(values(self.target),
                         dict(lost="private", edited="private", kept="newer", theirs="edit"))
        status = status_of(self.node, "one")
        self.assertEqual((status["repaired"], status["extra"]), (2, 1))
        metrics = self.node.rest.get("/metrics").splitlines()
        self.assertLessEqual({"confman_sink_repaired_entries 2", "confman_sink_extra_entries 1",
                              "confman_sinks_unchecked 0"}, set(metrics))
        self.compact()
        self.assertIn("did not write, such as theirs", self.sync(status=1))
        self.sync("--resync")
        self.verify()

    def compact(self):
        put(self.node, "late", 1)
        cli(self.node, "compact", str(put(self.node, "late", 2)["revision"]))


def edited(message, **fields):
    return json.dumps(dict(message, value="edit", **fields), separators=(",", ":"))


@confman_only
class RedisTest(ListedTarget, RepairCase):
    def setUp(self):
        super().setUp()
        self.target = self.enterContext(Redis())

    def damage(self):
        client = self.target.client
        message = json.loads(client.get("config:edited:default"))
        client.delete("config:lost:default")
        client.set("config:edited:default", edited(message))
        client.set("config:theirs:default", edited(message, key="theirs"))

    def test_running_sink(self):
        put(self.node, "a", 1)
        with Runner(self.node, "one", self.target, "--set", "check_s=1", "--set",
                    "interval_ms=500") as runner:
            self.running()
            self.target.client.delete("config:version:a:default")
            wait_until(lambda: self.target.client.get("config:version:a:default"), SECONDS, "back")
            put(self.node, "a", 2)
            self.verify()       # waits for the runner
            runner.stop()
        settings = private_file(self.target.folder, "one.yaml", "to: " + self.target.url)
        cli(self.node, "sink", "verify", "one", "--file", settings)
        self.target.kill()
        self.assertIn("cannot read the target", self.verify(status=3))


@confman_only
@pytest.mark.skipif("TSAN_OPTIONS" in os.environ, reason="GCC 12's runtime crashes in C11 threads")
class KafkaTest(ListedTarget, RepairCase):
    def setUp(self):
        super().setUp()
        self.target = self.enterContext(MockKafka())

    def damage(self):
        message = next(m for m in self.target.messages() if m["key"] == "edited")
        producer = confluent_kafka.Producer({"bootstrap.servers": "127.0.0.1:%d" % self.target.port,
                                             "partitioner": "murmur2_random"})
        for key, value in (("lost", None), ("edited", edited(message)),
                           ("theirs", edited(message, key="theirs"))):
            producer.produce(self.target.topic, value, "config/default/" + key)
        self.assertEqual(producer.flush(SECONDS), 0)


@confman_only
class PostgresTest(ListedTarget, RepairCase):
    @classmethod
    def setUpClass(cls):
        cls.target = cls.enterClassContext(Postgres("-F"))

    def tearDown(self):
        self.target.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")

    def damage(self):
        self.target.sql("""DELETE FROM configurations WHERE key = 'lost';
            UPDATE configurations SET value = 'edit' WHERE key = 'edited';
            INSERT INTO configurations (key, environment, version, value)
                VALUES ('theirs', 'default', 1, 'edit')""")

    def test_snapshot_after_a_compaction_keeps_a_new_row_of_another_writer(self):
        put(self.node, "edited", 1)
        self.sync()
        self.damage()
        self.compact()
        self.assertIn("did not write, such as theirs", self.sync(status=1))
        self.target.sql("DELETE FROM configurations WHERE key = 'theirs'")
        self.sync()
        self.assertEqual(values(self.target), dict(edited=1, late=2))

    def test_sink_fails_while_a_trigger_drops_its_writes(self):
        self.sync()
        self.target.sql("""CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS
                $$ BEGIN RETURN NULL; END $$;
            CREATE TRIGGER skip BEFORE INSERT ON configurations
                FOR EACH ROW WHEN (new.key = 'dropped') EXECUTE FUNCTION skip()""")
        put(self.node, "dropped", 1)
        error = "dropped in environment default still differs after a repair"
        self.assertIn(error, self.sync(status=1))
        self.assertIn(error, self.sync("--resync", status=1))
        with Runner(self.node, "one", self.target, "--set", "check_s=1") as runner:
            wait_until(lambda: error in status_of(self.node, "one")["error"], SECONDS, "fails")
            put(self.node, "other", 1)
            self.arrives("other", 1)
            runner.stop()
        self.assertIn(error, self.sync(status=1))
        with Runner(self.node, "one", self.target, "--set", "check_s=1") as runner:
            wait_until(lambda: error in runner.output(), SECONDS, "fails again")
            self.target.sql("DROP TRIGGER skip ON configurations")
            self.running()
            runner.stop()
        self.verify()

    def test_verify_creates_nothing(self):
        self.verify()
        self.assertEqual(self.target.sql("SELECT to_regclass('confman_sink')"), [(None,)])

    def test_rows_are_updated_in_place(self):
        sql = self.target.sql
        put(self.node, "a", 1)
        ask(self.node, "/v1/flags/f", FLAG, "PUT")
        self.sync()
        sql("""ALTER TABLE configurations ADD team text;
            ALTER TABLE feature_flags ADD team text, ALTER definition TYPE jsonb;
            UPDATE configurations SET team = 'x'; UPDATE feature_flags SET team = 'y';
            CREATE TABLE notes (config bigint REFERENCES configurations ON DELETE CASCADE,
                                flag bigint REFERENCES feature_flags);
            INSERT INTO notes SELECT c.id, f.id FROM configurations c, feature_flags f;
            CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS
                $$ BEGIN new.updated_at = now(); RETURN new; END $$;
            CREATE TRIGGER touch BEFORE UPDATE ON configurations
                FOR EACH ROW EXECUTE FUNCTION touch();
            INSERT INTO configurations (key, environment, version, value)
                VALUES ('a', 'default', 0, 'older')""")
        for value, more in ((2, ()), (3, ("--resync",)), (4, ("--set", "environments=default"))):
            put(self.node, "a", value)
            ask(self.node, "/v1/flags/f", dict(FLAG, percentage=value), "PUT")
            self.sync(*more)
            self.assertEqual(sql("SELECT value, c.team, percentage, f.team FROM notes "
                                 "JOIN configurations c ON c.id = config "
                                 "JOIN feature_flags f ON f.id = flag"),
                             [(str(value), "x", value, "y")])
        self.verify()
        sql("UPDATE feature_flags SET target_users = '{ann}'")
        self.assertIn("differs  flag f", self.verify(status=1))

    def test_truncated_table_is_noticed_without_periodic_comparisons(self):
        put(self.node, "a", 1)
        self.sync()
        with Runner(self.node, "one", self.target, "--set", "check_s=0") as runner:
            self.running()
            self.target.sql("TRUNCATE configurations")
            self.arrives("a", 1)
            runner.stop()


class LimitedReceiver(Receiver):
    """Answers 413 above `limit`, and stores nothing after `accepts` more batches."""
    limit, accepts, pause = 1 << 20, 1 << 30, None

    def __init__(self):
        super().__init__()
        self.sizes, self.batches, self.attempts = [], [], []

    def answer(self, request, body):
        message = json.loads(body)
        self.sizes.append(len(body))
        self.attempts.append((time.monotonic(), request.headers["webhook-id"]))
        if len(body) > self.limit:
            return 413, {}
        if message.get("changes"):
            if self.pause:
                pause, self.pause = self.pause, None
                self.attempts = self.attempts[-1:]
                return 429, {}, ("Retry-After", pause)
            if not self.accepts:
                return 500, {}
            self.accepts -= 1
            self.batches.append([change["key"] for change in message["changes"]])
        return super().answer(request, body)


@confman_only
class WebhookTest(RepairCase):
    def setUp(self):
        super().setUp()
        self.target = self.enterContext(LimitedReceiver())

    def transaction(self, keys):
        ask(self.node, "/v1/txn", dict(changes=[dict(key=key, value="x" * 1000) for key in keys]))

    def test_batches_hold_whole_transactions(self):
        small = ("--set", "batch_bytes=4000")
        self.transaction("stuvw")
        self.sync(*small)
        for keys in ("a", "bc", "de", "fghij", "k"):
            self.transaction(keys)
        self.sync(*small)
        self.assertEqual(["".join(keys) for keys in self.target.batches],
                         ["stu", "vw", "abc", "de", "fghij", "k"])

    def test_413_splits_a_transaction_and_each_change_arrives_once(self):
        self.target.limit = 3000
        self.transaction("uvwxyz")
        self.sync()
        for keys in ("a", "bcdefg", "h"):
            self.transaction(keys)
        for _ in range(2):
            self.target.accepts = 2
            self.assertIn("HTTP 500", self.sync(status=3))
        self.assertIn("+", self.target.position)
        self.target.accepts = 100
        self.sync()
        self.assertEqual("".join(key for _, key, _ in self.target.journal()), "uvwxyzabcdefgh")
        put(self.node, "large", "x" * 3000)
        self.assertIn("413 to the single change of large", self.sync(status=1))

    def test_retry_after(self):
        put(self.node, "a", 1)
        self.target.pause = "2"
        self.sync()
        (first, first_id), (second, second_id) = self.target.attempts[:2]
        self.assertGreater(second - first, 1.9)     # load can only make it longer
        self.assertEqual((first_id, values(self.target)), (second_id, dict(a=1)))
        put(self.node, "a", 2)
        self.target.pause = "Fri, 31 Dec 2100 23:59:59 GMT"
        with Runner(self.node, "one", self.target) as runner:
            wait_until(lambda: "waiting for 600 s" in cli(self.node, "sink", "list"), SECONDS,
                       "the pause is limited")
            runner.stop()

    def test_interrupted_run_has_not_caught_up(self):
        put(self.node, "a", 1)
        self.target.pause = "600"
        with Runner(self.node, "one", self.target, "--until-caught-up") as runner:
            wait_until(lambda: "waiting for 600 s" in runner.output(), SECONDS, "waits")
            runner.process.terminate()
            self.assertEqual(runner.process.wait(SECONDS), 3)
            self.assertIn("interrupted before it had caught up", runner.output())

    def test_receiver_that_lost_its_data_while_the_sink_was_idle(self):
        put(self.node, "a", 1)
        with Runner(self.node, "one", self.target, "--set", "check_s=1") as runner:
            self.running()
            self.target.state, self.target.position = [], ""
            self.arrives("a", 1)
            runner.stop()
        self.assertIn("a webhook cannot be read", self.verify(status=2))
