"""Operations of a Consul transaction take effect in their order."""
from lib.consul_model import compare
from lib.discovery import DiscoveryTest, b64


class TransactionTest(DiscoveryTest):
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
