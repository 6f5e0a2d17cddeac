"""The audit log has the reason for a change to a secret, in every protocol."""
import json
from pathlib import Path
from typing import Any

import grpc
import pytest

from lib.grpc_client import Service
from lib.node import confman_only
from lib.vault import vault_node
from lib.web import curl


@confman_only
def test_reasons_of_writes(tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    with (vault_node(args=["--audit-log", str(log)]) as node,
          grpc.insecure_channel(node.endpoint) as channel):
        secrets: Any = Service(channel, "Secrets")
        secrets.Set(path="a", data="{}")
        secrets.Set(path="a", data="{}", reason="set")
        with pytest.raises(grpc.RpcError):
            secrets.Set(path="a", data="{}", if_version=7, reason="refused")
        for reason, url in (("rest", node.url + "/v1/secrets/a"),
                            ("vault", node.vault + "/v1/secret/data/a")):
            curl(url, "-X", "PUT", "-H", "content-type: application/json",
                 "-H", "X-Confman-Reason: " + reason, body=b'{"data": {"a": "b"}}')
        secrets.Delete(path="a", reason="delete")
        secrets.Delete(path="a", all=True, reason="remove")
        node.stop()
    records = [json.loads(line) for line in log.read_text().splitlines()]
    assert [r["namespace"] for r in records if r.get("reason") == "refused"] == ["secret"]
    assert {r["reason"]: r["result"] == "ok" for r in records if "reason" in r} == dict(
        set=True, refused=False, rest=True, vault=True, delete=True, remove=True)


def logged_reasons(log: Path) -> list[str]:
    return [r["reason"] for r in map(json.loads, log.read_text().splitlines()) if "reason" in r]


@confman_only
def test_a_reason_in_grpc_metadata(tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    with (vault_node(args=["--audit-log", str(log)]) as node,
          grpc.insecure_channel(node.endpoint) as channel):
        secrets: Any = Service(channel, "Secrets")
        secrets.Set(path="a", data="{}", headers=[("x-confman-reason", "ticket 7")])
    assert set(logged_reasons(log)) == {"ticket 7"}


@confman_only
@pytest.mark.parametrize("api", ["rest", "vault"])
def test_a_long_reason_is_cut_between_characters(tmp_path: Path, api: str) -> None:
    log, kept = tmp_path / "audit.log", "a" * 1023
    with vault_node(args=["--audit-log", str(log)]) as node:
        curl(node.url + "/v1/secrets/a" if api == "rest" else node.vault + "/v1/secret/data/a",
             "-X", "PUT", "-H", "content-type: application/json",
             "-H", "X-Confman-Reason: %s\u00e4" % kept, body=b'{"data": {"a": "b"}}')
    assert logged_reasons(log)[-1] == kept
