"""Backups of transit keys: many versions, concurrent requests, and settings from Vault."""
import base64
import contextlib
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.discovery import b64
from lib.hung_disk import hung_disk
from lib.node import confman_only, wait_until
from lib.threads import thread_names
from lib.vault_servers import Confman
from lib.web import curl


def create_key(vault):
    vault.write("transit/keys/k", exportable=True, allow_plaintext_backup=True)


def read_backup(vault, name):
    return json.loads(base64.b64decode(vault.read("transit/backup/" + name)["backup"]))


def restore(vault, name, **policy):
    backup = read_backup(vault, "k")
    backup["policy"].update(policy)
    return vault.ask("PUT", "transit/restore/" + name, {"backup": b64(json.dumps(backup))})[0]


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


@confman_only
def test_a_restore_keeps_or_refuses_restrictions():
    with contextlib.closing(Confman()) as vault:
        create_key(vault)
        assert restore(vault, "a", version_template="x{{version}}:") == 400
        assert restore(vault, "a", soft_deleted=True) == 400
        for name, allowed in ("fixed", False), ("free", True):
            assert restore(vault, name, Imported=True, AllowImportedKeyRotation=allowed) == 204
            assert read_backup(vault, name)["policy"]["AllowImportedKeyRotation"] == allowed
            assert vault.ask("PUT", f"transit/keys/{name}/rotate")[0] == (204 if allowed else 500)
            key = vault.read("transit/keys/" + name)
            assert (key["latest_version"], key["imported_key"]) == (1 + allowed, not allowed)


@confman_only
def test_a_restore_warns_that_it_omits_a_certificate_chain():
    with contextlib.closing(Confman()) as vault:
        create_key(vault)
        backup = read_backup(vault, "k")
        backup["policy"]["keys"]["1"]["certificate_chain"] = ["AAAA"]
        answer = vault.write("transit/restore/copy", backup=b64(json.dumps(backup)))
        assert "certificate chain of version 1" in answer["warnings"][0]


@confman_only
def test_a_backup_above_the_request_limit_has_a_warning():
    with contextlib.closing(Confman(args=["--request-bytes-max", "16384"])) as vault:
        create_key(vault)
        assert not vault.ask("GET", "transit/backup/k")[1]["warnings"]
        for _ in range(30):
            vault.write("transit/keys/k/rotate")
        assert "--request-bytes-max" in vault.ask("GET", "transit/backup/k")[1]["warnings"][0]


@confman_only
def test_concurrent_backups_write_the_key_once():
    with (contextlib.closing(Confman(args=["--election-timeout-ms", "50000"])) as vault,
          ThreadPoolExecutor(4) as pool):
        create_key(vault)
        before = vault.native("GET", "status")["revision"]
        with hung_disk(vault.node):
            backups = [pool.submit(read_backup, vault, "k") for _ in range(4)]
            wait_until(lambda: b"\netcd_server_proposals_pending 4\n" in
                       curl(vault.node.url + "/metrics").body, 60, "all are proposed")
        assert [b.result()["policy"]["latest_version"] for b in backups] == [1] * 4
        assert vault.native("GET", "status")["revision"] == before + 1
