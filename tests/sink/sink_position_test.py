"""A sink checks its stored position when its settings, its target or its cluster have changed."""
import base64
import json
import os
import subprocess

import confluent_kafka
import pytest

from lib.node import Node, confman_bin, free_port, wait_until
from lib.sink_case import SinkCase, raw_put, values
from lib.sink_targets import (SECONDS, MockKafka, Postgres, Receiver, Redis, Runner, ask, cli, put,
                              status_of)

STAGE, BOTH = ("--set", "environments=stage"), ("--set", "environments=stage,prod")
STATUS_KEY = b"confman/sink/one/status"


class PositionCase(SinkCase):
    def setUp(self):
        self.node = self.enterContext(Node())
        self.node.add_environments("stage", "prod")

    def restored_copy(self):
        """A second server, restored from a backup of self.node."""
        copy = Node()
        self.addCleanup(copy.close)
        backup = os.path.join(copy.folder, "backup")
        cli(self.node, "snapshot", "save", backup)
        subprocess.run([confman_bin(), "snapshot", "restore", backup, "--data-dir", copy.data],
                       check=True, capture_output=True, timeout=SECONDS)
        return copy.start()


class AnyTarget:
    """Tests for every target that stores the position."""

    def test_restored_copy_is_refused(self):
        put(self.node, "a", "old")
        self.sync()
        copy = self.restored_copy()
        put(self.node, "a", "new")
        self.sync()
        self.assertIn("another cluster", self.sync("--resync", node=copy, status=1))
        self.assertEqual(values(self.target), dict(a="new"))
        self.sync("--overwrite", node=copy)
        self.assertEqual(values(self.target), dict(a="old"))


class ListedTarget(AnyTarget):
    """Tests for every target whose content the sink can list."""

    def test_wider_scope_keeps_the_data_of_another_writer(self):
        put(self.node, "ours", 1, "stage")
        self.sync(*STAGE)
        self.write_foreign("theirs", "prod")
        self.assertIn("did not write, such as theirs in environment prod",
                      self.sync(*BOTH, status=1))
        self.assertIn("did not write", self.sync("--resync", status=1))
        self.assertIn("did not write",
                      self.sync("--set", "overwrite=true", "--overwrite=false", status=1))
        put(self.node, "ours", 2, "stage")
        self.sync(*STAGE)
        self.assertEqual(values(self.target), dict(ours=2, theirs=7))
        self.sync(*BOTH, "--overwrite")
        self.assertEqual(values(self.target), dict(ours=2))

    def test_own_row_that_was_outdated_at_the_last_position(self):
        put(self.node, "left", 1, "prod")
        self.sync(*BOTH)
        put(self.node, "left", 2, "prod")
        self.sync(*STAGE)
        self.assertIn("can no longer verify or did not write, such as left in environment prod",
                      self.sync(*BOTH, status=1))
        self.sync(*BOTH, "--overwrite")
        self.assertEqual(values(self.target), dict(left=2))

    def test_wider_scope_recognizes_its_own_outdated_data(self):
        for key in ("changed", "deleted"):
            put(self.node, key, 1, "stage")
        self.sync(*STAGE)
        put(self.node, "changed", 2, "stage")
        cli(self.node, "config", "delete", "deleted", "--environment", "stage")
        put(self.node, "added", 3, "prod")
        self.sync(*BOTH)
        self.assertEqual(values(self.target), dict(changed=2, added=3))


def message(key, environment):
    return json.dumps(dict(kind="config", key=key, environment=environment, value=7, version=1),
                      separators=(",", ":"))


@pytest.mark.check
class RedisTest(ListedTarget, PositionCase):
    def setUp(self):
        super().setUp()
        self.target = self.enterContext(Redis())

    def write_foreign(self, key, environment, key_prefix=""):
        self.target.client.set(f"{key_prefix}config:{key}:{environment}", message(key, environment))

    def test_other_key_prefix(self):
        put(self.node, "ours", 1)
        self.sync()
        self.write_foreign("theirs", "default", "other:")
        self.assertIn("did not write", self.sync("--set", "key_prefix=other:", status=1))
        self.assertEqual(values(self.target), dict(ours=1, theirs=7))

    def test_evicted_position(self):
        put(self.node, "a", 1)
        self.sync()
        self.target.client.delete("confman:sink:one")
        put(self.node, "a", 2)
        self.sync()
        self.assertEqual(values(self.target), dict(a=2))

    def test_compacted_sink_deletes_only_what_the_cluster_deleted_since(self):
        """The other writer's entries look older than the position, and no comparison saw them."""
        self.node.stop()
        self.node.args += ["--history-keep", "1"]
        put(self.node.start(), "moved", 1)
        cli(self.node, "config", "delete", "moved")
        for key in ("busy", "deleted"):
            put(self.node, key, 1)
        self.sync()
        cli(self.node, "config", "delete", "deleted")
        for value in (2, 3, 4):
            revision = put(self.node, "busy", value)["revision"]
        cli(self.node, "compact", str(revision))
        for key in ("theirs", "moved"):
            self.write_foreign(key, "default")
            self.assertIn("such as " + key, self.sync(status=1))
            self.target.client.delete(f"config:{key}:default")
        self.sync()
        self.assertEqual(values(self.target), dict(busy=4))

    def test_interrupted_snapshot_keeps_the_data_of_another_writer(self):
        for key in ("kept", "deleted"):
            put(self.node, key, 1)
        self.sync()
        scope = self.target.client.get("confman:sink:one").rpartition(":")[0]
        self.target.client.set("confman:sink:one", scope + ":snapshot-0123456789abcdef")
        cli(self.node, "config", "delete", "deleted")
        self.write_foreign("theirs", "default")
        self.assertIn("such as theirs", self.sync(status=1))
        self.target.client.delete("config:theirs:default")
        self.sync()
        self.assertEqual(values(self.target), dict(kept=1))

    def test_expiry_is_turned_off(self):
        put(self.node, "kept", 1)
        put(self.node, "expired", 1)
        self.sync()
        self.target.client.delete("config:expired:default")
        self.sync("--set", "ttl_s=0")
        self.assertEqual(values(self.target), dict(kept=1, expired=1))
        self.assertEqual({self.target.client.ttl(key) for key in self.target.client.keys()}, {-1})

    def test_new_cluster_with_the_same_id(self):
        peer = "127.0.0.1:%d" % free_port()
        args = ["--name", "a", "--listen-peers", peer, "--initial-cluster", "a=" + peer]
        with Node(args=args) as first:
            for value in range(5):
                put(first, "a", value)
            self.sync(node=first)
        with Node(args=args) as second:
            with open(second.folder + "/one.yaml", "w", encoding="ascii") as f:
                f.write("to: " + self.target.url)
            second.stop()
            second.args += ["--sinks", second.folder]
            second.start()
            wait_until(lambda: "same ID" in status_of(second, "one").get("error", ""), SECONDS,
                       "the sink is refused")
            os.remove(second.folder + "/one.yaml")
            wait_until(lambda: status_of(second, "one")["state"] == "stopped", SECONDS, "it stops")
            for value in range(10):     # passes the revision of the position
                put(second, "b", value)
            self.assertIn("same ID", self.sync(node=second, status=1))
            self.assertEqual(values(self.target), dict(a=4))
            self.sync("--overwrite", node=second)
            put(second, "b", 10)
            self.sync(node=second)
            self.assertEqual(values(self.target), dict(b=10))


@pytest.mark.check
class PostgresTest(ListedTarget, PositionCase):
    @classmethod
    def setUpClass(cls):
        cls.target = cls.enterClassContext(Postgres("-F"))

    def tearDown(self):
        self.target.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")

    def write_foreign(self, key, environment):
        self.target.sql("INSERT INTO configurations (key, environment, version, value, value_type) "
                        "VALUES (%s, %s, 1, '7', 'number')", key, environment)

    def test_lost_table_is_filled_again(self):
        put(self.node, "a", 1)
        self.sync()
        self.target.sql("TRUNCATE configurations")
        for value in (1, 2):
            put(self.node, "b", value)
        with Runner(self.node, "one", self.target) as runner:
            self.arrives("b", 2)
            self.assertEqual(values(self.target), dict(a=1, b=2))
            self.assertEqual(self.target.sql("SELECT value FROM configuration_history "
                                             "WHERE key = 'b' ORDER BY id"), [("1",), ("2",)])
            self.target.sql("DROP TABLE configurations")
            wait_until(lambda: self.target.sql("SELECT to_regclass('configurations')")[0][0],
                       SECONDS, "the table is created again")
            self.arrives("a", 1)
            runner.stop()


@pytest.mark.skipif("TSAN_OPTIONS" in os.environ, reason="GCC 12's runtime crashes in C11 threads")
class KafkaTest(ListedTarget, PositionCase):
    def setUp(self):
        super().setUp()
        self.target = self.enterContext(MockKafka())

    def produce(self, topic, key, value):
        self.target.owner.produce(topic, value, key, partition=0)
        self.assertEqual(self.target.owner.flush(SECONDS), 0)

    def write_foreign(self, key, environment):
        # The sink's tombstone has to land in the same partition.
        producer = confluent_kafka.Producer({"bootstrap.servers": "127.0.0.1:%d" % self.target.port,
                                             "partitioner": "murmur2_random"})
        producer.produce(self.target.topic, message(key, environment),
                         f"config/{environment}/{key}")
        self.assertEqual(producer.flush(SECONDS), 0)

    def position_records(self):
        consumer = self.target.consumer()
        self.addCleanup(consumer.close)
        partition = confluent_kafka.TopicPartition(self.target.topic + ".position", 0)
        return consumer.get_watermark_offsets(partition, SECONDS)[1]

    def test_refused_cluster_starts_no_transaction(self):
        """A transaction would fence the sink that owns the topic."""
        put(self.node, "a", 1)
        self.sync()
        for _ in range(1000):       # as the comparisons of an idle sink leave them
            self.target.owner.produce("changes.position", "0", "barrier", partition=0)
        self.produce("changes.position", "barrier", "0")
        before = self.position_records()
        with Node() as other:
            self.assertIn("another cluster", self.sync(node=other, status=1))
        self.assertEqual(self.position_records(), before)

    def test_empty_topic_with_a_position_is_filled_again(self):
        """The mock cannot delete a topic, so the position is copied to a new one."""
        put(self.node, "a", 1)
        self.sync()
        self.target = self.enterContext(MockKafka())
        self.produce("changes.position", "position:one", read_status(self.node)["position"])
        for value in (1, 2):
            put(self.node, "b", value)
        self.sync()
        self.assertEqual(sorted(self.target.journal()),
                         [("default", "a", 1), ("default", "b", 1), ("default", "b", 2)])

    @pytest.mark.check
    def test_interrupted_repair_of_a_topic_that_is_no_longer_compared(self):
        put(self.node, "a", 1)
        self.sync()
        producer = confluent_kafka.Producer({"bootstrap.servers": "127.0.0.1:%d" % self.target.port,
                                             "partitioner": "murmur2_random"})
        for value in ["x" * 900000] * 7 + [None]:   # the mock retains 5 MB
            producer.produce(self.target.topic, value, "config/default/a")
        self.assertEqual(producer.flush(SECONDS), 0)
        for repairing in (0, 1):
            status = dict(read_status(self.node), repairing=repairing)
            raw_put(self.node, STATUS_KEY, json.dumps(status).encode())
            self.sync()
            self.assertEqual([read_status(self.node)[x] for x in ("repaired", "repairing")],
                             [repairing, 0])
        self.assertIn(b"confman_sinks_unchecked 1", self.node.rest.ask("GET", "/metrics").body)


def read_status(node):
    found = ask(node, "/v3/kv/range", dict(key=base64.b64encode(STATUS_KEY).decode()))
    return json.loads(base64.b64decode(found["kvs"][0]["value"]))


class AnyReceiver:
    """Tests for webhook receivers, whether or not they store the position."""

    def test_change_to_an_empty_scope_needs_overwrite(self):
        put(self.node, "a", "one")
        put(self.node, "b", 2, "stage")
        self.sync()
        typo = ("--set", "environments=defualt")
        for words in typo, (*typo, "--resync"), ("--set", "prefix=none"):
            self.assertIn("match nothing", self.sync(*words, status=1))
        self.assertEqual(values(self.target), dict(a="one", b=2))
        self.sync(*STAGE)
        self.assertEqual(values(self.target), dict(b=2))
        self.sync(*typo, "--overwrite")
        self.assertEqual(values(self.target), {})


class WebhookTest(AnyReceiver, AnyTarget, PositionCase):
    def setUp(self):
        super().setUp()
        self.target = self.enterContext(Receiver())


class WebhookWithoutPositionTest(AnyReceiver, PositionCase):
    def setUp(self):
        super().setUp()
        self.target = self.enterContext(Receiver(keeps_position=False))
        put(self.node, "a", "old")
        self.sync()

    def test_restored_copy_is_refused(self):
        copy = self.restored_copy()
        put(self.node, "a", "new")
        self.sync()
        self.sync("--to", self.target.url + "/other", node=copy, status=1)
        self.assertIn("another cluster", self.sync(node=copy, status=1))
        self.assertEqual(values(self.target), dict(a="new"))
        self.sync("--resync", node=copy)
        self.assertEqual(values(self.target), dict(a="old"))

    def test_backup_from_before_the_first_delivery_is_refused(self):
        self.target.answer = lambda request, body: (503, {})
        with Runner(self.node, "two", self.target) as runner:
            wait_until(lambda: "failing" in cli(self.node, "sink", "list"), SECONDS, "it fails")
            runner.stop()
        copy = self.restored_copy()
        del self.target.answer
        put(self.node, "a", "new")
        self.sync(name="two")
        for _ in range(2):  # The first refusal rewrites the status.
            self.assertIn("another cluster", self.sync(name="two", node=copy, status=1))
        self.assertEqual(values(self.target), dict(a="new"))
        self.sync("--resync", name="two", node=copy)
        self.assertEqual(values(self.target), dict(a="old"))

    def test_empty_cluster_deletes_nothing(self):
        with Node() as empty:
            self.sync(node=empty)
            put(empty, "b", 1)
            self.sync(node=empty)
            self.assertEqual(values(self.target), dict(a="old", b=1))

    def test_other_path_or_query_gets_a_snapshot(self):
        for rest, received in (("/two", 2), ("/two", 2), ("/two?team=b", 3)):
            self.sync("--to", self.target.url + rest)
            self.assertEqual(len(self.target.received), received, rest)
        self.assertNotIn("team", json.dumps(read_status(self.node)))

    def test_status_without_a_path_checksum_is_used(self):
        """Older versions wrote the status so."""
        status = read_status(self.node)
        del status["path_checksum"]
        raw_put(self.node, STATUS_KEY, json.dumps(status).encode())
        put(self.node, "b", 1)
        self.sync()
        self.assertEqual(self.target.journal(), [("default", "a", 1), ("default", "b", 1)])
