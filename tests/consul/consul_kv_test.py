"""Consul's keys: transactions, blocking queries on a prefix, and the locks of ended sessions."""
import base64
import unittest
from contextlib import closing

import pytest

from lib.cluster import Cluster
from lib.consul_model import compare
from lib.discovery import SECONDS, DiscoveryTest
from lib.http_client import b64
from lib.node import free_port, wait_until


class TransactionTest(DiscoveryTest):
    """Operations of a Consul transaction take effect in their order."""

    def txn(self, *ops):
        answer = self.must("PUT", "txn", [{"KV": op} for op in ops])
        return [result["KV"] for result in answer["Results"]]

    def test_replacing_a_tree_survives_a_restart(self):
        self.must("PUT", "kv/app/old", b"1")
        self.must("PUT", "kv/app/kept?flags=3", b"1")
        self.txn(dict(Verb="delete-tree", Key="app/"),
                 dict(Verb="set", Key="app/new", Value=b64("2")),
                 dict(Verb="set", Key="app/kept", Value=b64("2")))
        entries = self.must("GET", "kv/app/?recurse")
        self.assertEqual([(e["Key"], e["Value"], e["Flags"]) for e in entries],
                         [("app/kept", b64("2"), 0), ("app/new", b64("2"), 0)])
        self.assertEqual(self.node.stop(), 0)
        self.node.start()
        self.assertEqual(self.must("GET", "kv/app/?recurse"), entries)

    def test_a_recreated_key_does_not_end_with_the_old_lock(self):
        for verb in ("delete", "delete-tree"):
            session = self.must("PUT", "session/create", {"Behavior": "delete"})["ID"]
            self.assertTrue(self.must("PUT", "kv/%s?acquire=%s" % (verb, session), b"1"))
            self.txn(dict(Verb=verb, Key=verb), dict(Verb="set", Key=verb, Value=b64("new")))
            self.must("PUT", "session/destroy/" + session)
            self.assertEqual(self.must("GET", "kv/%s?raw" % verb), "new")

    def test_a_session_id_in_upper_case(self):
        session = self.must("PUT", "session/create", {"TTL": "1h"})["ID"]
        upper = session.upper()
        for method, route in ("GET", "session/info/"), ("PUT", "session/renew/"):
            self.assertEqual([s["ID"] for s in self.must(method, route + upper)], [session])
        for verb in "acquire", "release":
            self.assertIs(self.must("PUT", f"kv/upper?{verb}={upper}", b"1"), True)
        for verb in "lock", "check-session", "unlock":
            self.txn(dict(Verb=verb, Key="upper", Session=upper))
        self.must("PUT", "session/destroy/" + upper)
        self.assertEqual(self.must("GET", "session/info/" + session), [])

    def test_a_missing_key_has_no_index(self):
        entry, = self.txn(dict(Verb="get-or-empty", Key="none"))
        self.assertEqual((entry["CreateIndex"], entry["ModifyIndex"]), (0, 0))

    def test_get_tree_of_several_pages(self):
        keys = ["t/%04d" % i for i in range(2100)]
        self.put_raw({"confman/kv/" + key: b"" for key in keys[1:]})
        found = self.txn(dict(Verb="set", Key=keys[0]), dict(Verb="get-tree", Key="t/"))
        self.assertEqual([entry["Key"] for entry in found[1:]], keys)

    def test_repeated_results_are_limited(self):
        for i in range(2):
            self.must("PUT", "kv/large/%d" % i, bytes(512 * 1024))
        write, read = dict(Verb="set", Key="written"), dict(Verb="get-tree", Key="large/")
        gets = [dict(Verb="get", Key="large/%d" % i) for i in range(2)]
        for first in ([write], [write] + gets):
            ops = [{"KV": op} for op in first + [read] * 60]
            answer = self.call("PUT", "txn", ops)
            self.assertEqual(answer[0], 413)
            self.assertIn("a smaller transaction", str(answer))
        self.assertEqual(self.call("GET", "kv/written")[0], 404)
        self.assertEqual(len(self.txn(read, write, read)), 5)

    def test_random_transactions_match_the_model(self):
        compare(self, self.node.consul_port, seed=1, rounds=400)


@pytest.mark.cluster
@pytest.mark.check
class FollowerTest(unittest.TestCase):
    """Consul transactions that a follower forwards to the leader."""

    def test_random_transactions_match_the_model(self):
        cluster = Cluster(3)
        for member in cluster.members.values():
            member.consul_port = free_port()
            member.args = ["--listen-consul", "127.0.0.1:%d" % member.consul_port]
        with cluster:
            follower = cluster.followers()[0]
            compare(self, follower.consul_port, seed=2, rounds=100)
            cluster.settle()


class PrefixWaitTest(DiscoveryTest):
    """Blocking queries on a prefix of Consul's keys wake for changes below it, and only for
    those."""
    args = ("--consul-config-prefix", "configs")

    def test_all_waiters_see_a_write_and_a_deletion(self):
        self.must("PUT", "kv/app/a", b"1")
        for method, keys in (("PUT", ["app/a", "app/b"]), ("DELETE", ["app/a"])):
            queries = self.block(["kv/app/?keys"] * 10)
            self.must("PUT", "kv/apple", method.encode())
            self.must(method, "kv/app/b", b"1")
            self.assertEqual([q.result() for q in queries], [(200, keys)] * 10)

    def index_of(self, path):
        request = self.send("GET", path)
        request.result()
        return int(request.read().headers["x-consul-index"])

    def test_an_empty_prefix_wakes_for_a_change_beside_it(self):
        """Spring Cloud Consul watches its prefixes in turn, and most of them are empty."""
        query, = self.block(["kv/config/application/?recurse"])
        self.must("PUT", "kv/config/shop/timeout", b"1")
        self.assertEqual(query.result()[0], 404)
        self.assertEqual(int(query.read().headers["x-consul-index"]),
                         self.index_of("kv/config/shop/timeout"))

    def test_what_is_missing_does_not_wait_with_an_old_index(self):
        for path in ("kv/config/application/?recurse", "kv/config/application/data?raw"):
            before = self.index_of(path)
            self.must("PUT", "kv/elsewhere", path.encode())
            self.assertGreater(self.index_of("%s&index=%d" % (path, before)), before)

    def test_a_deletion_before_a_restart_is_not_missed(self):
        session = self.must("PUT", "session/create")["ID"]
        for key in ("app/a", "app/b"):
            self.must("PUT", "kv/" + key, b"1")
        before = {path: self.index_of(path) for path in (
            "kv/app/?keys", "kv/app/b?raw", "session/list?", "session/info/%s?" % session)}
        # An index above that of the configs is what a client holds after a restore.
        before["kv/configs/default/app/?recurse"] = before["kv/app/?keys"]
        self.must("DELETE", "kv/app/b")
        self.must("PUT", "session/destroy/" + session)
        self.node.stop()
        self.node.start()
        for path, index in before.items():
            self.assertGreater(self.index_of("%s&index=%d&wait=1s" % (path, index)), index, path)

    def test_headers_are_spelled_as_in_consul(self):
        """nginx-upsync-module compares the names case-sensitively."""
        request = self.enterContext(closing(self.send("GET", "kv/app/?recurse")))
        names = set(request.connection.getresponse().headers)
        self.assertLessEqual({"X-Consul-Index", "X-Consul-Knownleader"}, names)


class SweepTest(DiscoveryTest):
    """A new leader releases the locks of sessions that ended under its predecessor."""

    def test_a_lost_release_raises_the_index_of_its_key(self):
        session = self.must("PUT", "session/create", {})["ID"]
        self.assertTrue(self.must("PUT", "kv/held?acquire=" + session, b"1"))
        held = self.must("GET", "kv/held")
        stored = self.must("POST", "/v3/kv/range", {"key": b64("confman/kv-about/held")})
        stale = base64.b64decode(stored["kvs"][0]["value"]).replace(session[:8].encode(), 8 * b"0")
        names = [f"lost/{i:03}" for i in range(250)]  # more than one step of the sweep
        self.put_raw({"confman/kv/" + name: b"1" for name in names})
        index = self.must("GET", "kv/" + names[-1])[0]["ModifyIndex"]
        self.put_raw({"confman/kv-about/" + name: stale for name in names})
        self.put_raw({"confman/kv-about/deleted": base64.b64decode(stored["kvs"][0]["value"])})
        self.node.kill()
        self.node.start()
        wait_until(lambda: all(e["ModifyIndex"] > index
                               for e in self.must("GET", "kv/lost?recurse")), SECONDS,
                   "every key is rewritten")
        self.assertEqual(self.must("GET", "kv/held"), held)
        self.put_raw({"confman/kv/deleted": b"1"})
        self.assertNotIn("Session", self.must("GET", "kv/deleted")[0])
