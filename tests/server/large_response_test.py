"""Costly responses are built on worker threads, and equal the ordinary ones."""
import base64
import contextlib
import json
import pathlib

import pytest

from lib.discovery import DiscoveryTest, b64
from lib.node import confman_only
from lib.vault_servers import Confman


def thread_names(node):
    threads = pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/comm")
    return [name.read_text().strip() for name in threads]


class LargeResponseTest(DiscoveryTest):
    VALUES = [bytes([i]) * 400000 for i in range(12)]

    def test_etcd_writes_that_return_many_values(self):
        for i, value in enumerate(self.VALUES):
            self.put_raw({f"k/{i:02}": value})
        keys = {"key": b64("k/"), "range_end": b64("k0")}
        expected = [self.must("POST", "/v3/kv/range", {"key": b64(f"k/{i:02}")})["kvs"][0]
                    for i in range(len(self.VALUES))]
        txn = self.must("POST", "/v3/kv/txn", {"success": [
            {"request_range": keys}, {"request_put": {"key": b64("other")}}]})
        self.assertTrue(txn["responses"][0]["response_range"]["kvs"] == expected)
        deleted = self.must("POST", "/v3/kv/deleterange", dict(keys, prev_kv=True))
        self.assertTrue(deleted["prev_kvs"] == expected)
        self.assertIn("confman-encode", thread_names(self.node))

    def test_consul_transactions_that_return_many_values(self):
        for i, value in enumerate(self.VALUES):
            self.must("PUT", f"kv/k/{i:02}", value)
        expected = [{"KV": self.must("GET", f"kv/k/{i:02}")[0]} for i in range(len(self.VALUES))]
        read, delete = ({"KV": {"Verb": verb, "Key": "k/"}} for verb in ("get-tree", "delete-tree"))
        for path, ops in ("txn", [read]), ("txn?pretty", [read]), ("txn", [read, delete]):
            self.assertTrue(self.must("PUT", path, ops) == {"Results": expected, "Errors": None})
            self.assertIn("confman-encode", thread_names(self.node))
        self.assertEqual(self.call("GET", "kv/k/?keys")[0], 404)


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
        backup = vault.read("transit/backup/k")["backup"]
        vault.write("transit/restore/copy", backup=backup)
        for what in "signing-key", "public-key", "hmac-key":
            assert vault.read(f"transit/export/{what}/copy")["keys"] == export_one_by_one("k", what)

        damaged = json.loads(base64.b64decode(backup))
        damaged["policy"]["keys"]["6"].update(key="", ec_d="x", rsa_key={})
        status, answer = vault.ask("PUT", "transit/restore/bad",
                                   {"backup": b64(json.dumps(damaged))})
        assert status == 400 and "version 6" in answer["errors"][0]
        assert vault.status("transit/keys/bad") == 404
