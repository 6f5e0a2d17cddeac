"""Costly responses are built on worker threads, and equal the ordinary ones."""
import base64
import contextlib
import json
import pathlib

import pytest

from lib.discovery import DiscoveryTest, b64
from lib.node import confman_only, wait_until
from lib.vault_servers import Confman


def thread_names(node):
    threads = pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/comm")
    return [name.read_text().strip() for name in threads]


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


@confman_only
@pytest.mark.parametrize("kind", ["ecdsa-p256", "ed25519", "rsa-2048"])
def test_a_transit_key_with_many_versions_survives_a_backup(kind):
    def export_one_by_one(name, what):
        return {str(v): vault.read(f"transit/export/{what}/{name}/{v}")["keys"][str(v)]
                for v in range(1, 7)}

    with contextlib.closing(Confman()) as vault:
        vault.write("transit/keys/k", type=kind, exportable=True, allow_plaintext_backup=True)
        for _ in range(5):
            vault.write("transit/keys/k/rotate")
        threads = thread_names(vault.node).count("confman-vault")
        backup = vault.read("transit/backup/k")["backup"]
        vault.write("transit/restore/copy", backup=backup)
        assert thread_names(vault.node).count("confman-vault") > threads
        for what in "signing-key", "public-key", "hmac-key":
            assert vault.read(f"transit/export/{what}/copy")["keys"] == export_one_by_one("k", what)

        damaged = json.loads(base64.b64decode(backup))
        damaged["policy"]["keys"]["6"].update(key="", ec_d="x", rsa_key={})
        status, answer = vault.ask("PUT", "transit/restore/bad",
                                   {"backup": b64(json.dumps(damaged))})
        assert status == 400 and "version 6" in answer["errors"][0]
        assert vault.status("transit/keys/bad") == 404
