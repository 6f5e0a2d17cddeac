"""Costly responses are built on worker threads, and equal the ordinary ones."""
import itertools
import json

import pytest

from lib.discovery import DiscoveryTest, b64
from lib.node import wait_until
from lib.threads import thread_names


class LargeResponseTest(DiscoveryTest):
    VALUES = [bytes([i]) * 400000 for i in range(12)]
    KEYS = {"key": b64("k/"), "range_end": b64("k0")}
    GET_TREE = {"KV": {"Verb": "get-tree", "Key": "k/"}}

    def ask_worker(self, *request):
        self.assertNotIn("confman-encode", thread_names(self.node))
        answer = self.must(*request)
        self.assertIn("confman-encode", thread_names(self.node))
        return answer

    def fill_etcd(self):
        for i, value in enumerate(self.VALUES):
            self.put_raw({f"k/{i:02}": value})
        self.put_raw({f"k/small{i}": b"v" for i in range(1500)})
        return self.must("POST", "/v3/kv/range", self.KEYS)["kvs"]

    def fill_consul(self):
        results = []
        for i, value in enumerate(self.VALUES):
            self.must("PUT", f"kv/k/{i:02}", value)
            results.append({"KV": self.must("GET", f"kv/k/{i:02}")[0]})
        return {"Results": results, "Errors": None}

    def check_etcd_txn(self, *writes):
        expected = self.fill_etcd()
        txn = self.ask_worker("POST", "/v3/kv/txn",
                              {"success": [{"request_range": self.KEYS}, *writes]})
        self.assertTrue(txn["responses"][0]["response_range"]["kvs"] == expected)

    def test_an_etcd_transaction_that_reads(self):
        self.check_etcd_txn()

    def test_an_etcd_transaction_that_writes(self):
        self.check_etcd_txn({"request_put": {"key": b64("other")}})

    def test_an_etcd_deletion(self):
        expected = self.fill_etcd()
        deleted = self.ask_worker("POST", "/v3/kv/deleterange", dict(self.KEYS, prev_kv=True))
        self.assertTrue(deleted["prev_kvs"] == expected)

    def test_a_consul_transaction_that_reads(self):
        expected = self.fill_consul()
        self.assertTrue(self.ask_worker("PUT", "txn", [self.GET_TREE]) == expected)
        self.assertTrue(self.must("PUT", "txn?pretty", [self.GET_TREE]) == expected)

    def test_a_consul_transaction_that_writes(self):
        expected = self.fill_consul()
        delete = {"KV": {"Verb": "delete-tree", "Key": "k/"}}
        self.assertTrue(self.ask_worker("PUT", "txn", [self.GET_TREE, delete]) == expected)
        self.assertEqual(self.call("GET", "kv/k/?keys")[0], 404)

    def test_clients_that_leave_free_their_memory(self):
        self.fill_etcd()
        self.fill_consul()
        requests = [self.send(*request) for request in 5 * [
            ("PUT", "txn", [self.GET_TREE]),
            ("POST", "/v3/kv/txn", {"success": [{"request_range": self.KEYS}]})]]
        self.assertEqual(requests[0].result()[0], 200)
        for request in requests:
            request.connection.close()
        wait_until(lambda: self.metric("confman_answer_bytes") == 0, 60, "the memory is free")

    def test_json_watchers_share_only_equal_messages(self):
        streams = []
        for i in range(24):
            watch = dict(self.KEYS, watch_id=1 + i // 8, prev_kv=bool(i % 2))
            link = self.send("POST", "/v3/watch", {"create_request": watch}).connection
            self.addCleanup(link.close)
            streams.append((watch, link.getresponse()))
            self.assertTrue(json.loads(streams[-1][1].readline())["result"]["created"])
        for n, value in enumerate([self.VALUES[0], b"small", self.VALUES[1]]):
            self.put_raw({"k/a": value})
            for watch, stream in streams:
                result = json.loads(stream.readline())["result"]
                event, = result["events"]
                self.assertEqual((int(result["watch_id"]), "prev_kv" in event),
                                 (watch["watch_id"], watch["prev_kv"] and n > 0))
                self.assertTrue(event["kv"]["value"] == b64(value))

    @pytest.mark.check
    def test_a_large_change_reaches_many_streams_over_several_iterations(self):
        streams = []
        for path in (8 * ["watch?prefix=a", "watch?key=a"] +
                     100 * ["subscribe?prefix=a", "subscribe?key=a"]):  # over twice the limit
            link = self.send("GET", "/v1/" + path).connection
            self.addCleanup(link.close)
            streams.append(link.getresponse())
        self.must("PUT", "/v1/config/a", dict(value="large" * 280000))
        for kind in "watch", "push":
            self.assertGreater(self.metric(f"confman_{kind}_fell_behind_total"), 0)
        self.must("PUT", "/v1/config/a", dict(value="last"))
        for stream in streams:
            text = b""
            while b'"last"' not in text:
                text += next(stream)
            self.assertEqual(text.count(b"large"), 280000)

    @pytest.mark.check
    def test_a_backlog_of_large_values_is_delivered(self):
        first = self.must("PUT", "/v1/config/a", dict(value=0))["revision"]
        for value in [b"%d" % i + b"x" * 1400000 for i in range(15)] + [b"last"]:
            self.must("PUT", "/v1/config/a", b'{"value":"%s"}' % value)
        for route in "watch", "subscribe":
            link = self.send("GET", f"/v1/{route}?prefix=a&revision={first}").connection
            self.addCleanup(link.close)
            lines = itertools.takewhile(lambda line: b'"last"' not in line, link.getresponse())
            self.assertEqual(sum(b"xxxx" in line for line in lines), 15)
