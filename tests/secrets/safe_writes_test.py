"""Writes of secrets keep references working, obey conditions, and follow Vault's rules."""
import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from lib.http_client import b64
from lib.node import Node, target
from lib.vault import vault_node
from lib.vault_servers import Client, Confman

pytestmark = pytest.mark.skipif(target() != "confman", reason="only confman has secrets")
LOGIN = {"user": "app", "password": "old"}


@pytest.fixture(scope="module", name="node")
def node_fixture() -> Iterator[Node]:
    with vault_node() as server:
        yield server


@pytest.fixture(name="ns")
def namespace_fixture(node: Node, request: pytest.FixtureRequest) -> str:
    """A namespace outside any project, with the secret db."""
    name = str(request.function.__name__[5:40].replace("_", ""))
    node.rest.put("secrets/db?namespace=" + name, {"data": LOGIN})
    return name


def test_no_api_breaks_a_reference(node: Node, ns: str) -> None:
    rest, vault, db = node.rest, node.vault_api, "secrets/db?namespace=" + ns
    rest.put(db, {"data": {**LOGIN, "host": "h"}})
    rest.put(f"config/{ns}/host", {"value": f"${{secret:{ns}/db#host}}"})
    for method, query, body in (
            ("PUT", "", {"data": LOGIN}), ("POST", "&action=patch", {"data": {"host": None}}),
            ("DELETE", "", None), ("DELETE", "&all=true", None),
            ("POST", "&action=destroy&versions=2", None)):
        assert rest.expect(409, method, db + query, body).json["code"] == "referred"
    for method, path, body in (
            ("POST", f"{ns}/data/db", {"data": LOGIN}), ("DELETE", f"{ns}/data/db", None),
            ("DELETE", f"{ns}/metadata/db", None), ("POST", f"{ns}/delete/db", {"versions": [2]}),
            ("POST", f"{ns}/destroy/db", {"versions": [2]}), ("DELETE", "sys/mounts/" + ns, None)):
        assert "a config refers" in vault.expect((400, 409), method, path, body).text
    older = {"current_version": 1, "versions": {"1": {"data": LOGIN}}}
    outcome = vault.post("sys/import/" + ns, {"secrets": {"db": older}, "overwrite": True})
    assert "a config refers" in outcome["data"]["db"]
    key = f"confman/secret/{ns}/"
    for path, raw in (("deleterange", {"key": b64(key), "range_end": b64(key + "z")}),
                      ("put", {"key": b64(key + "db"), "value": b64("x")})):
        assert "refer" in rest.expect(range(400, 500), "POST", "/v3/kv/" + path, raw).text
    assert rest.get(f"config/{ns}/host?resolve=true")["value"] == "h"

    refusal = node.cli.expect(1, "secret", "remove", "db", "--namespace", ns, "--yes").stderr
    assert f"{ns}/host" in refusal and "--force" in refusal
    assert "force=true" not in refusal and "see errors" not in refusal
    vault.post(f"{ns}/destroy/db", {"versions": [1]})
    rest.put(db, {"data": {"host": "other"}})
    node.cli.must("secret", "remove", "db", "--namespace", ns, "--yes", "--force")
    vault.delete("sys/mounts/" + ns)


def test_a_version_in_the_body_is_a_condition(node: Node, ns: str) -> None:
    rest, db = node.rest, "secrets/db?namespace=" + ns
    read = rest.get(db)
    assert rest.put(db, {**read, "data": {"password": "new"}})["version"] == 2
    rest.expect(412, "PUT", db, read)
    rest.expect(412, "POST", db + "&action=patch", read)
    rest.expect(412, "PUT", db, {"data": LOGIN, "version": 0})
    rest.expect(400, "PUT", db, {"data": LOGIN, "version": "2"})
    node.vault_api.expect(400, "POST", ns + "/data/db", {"data": LOGIN, "version": 1})
    assert rest.get(db)["data"] == {"password": "new"}
    assert rest.put(db + "&version=2", read)["version"] == 3


def test_outdated_settings_are_not_written_back(node: Node, ns: str) -> None:
    for path in "secrets/db?namespace=" + ns, "secrets?namespace=" + ns:
        read = node.rest.get(path + "&metadata=true")
        # A secret's condition is a time in milliseconds.
        while node.rest.post(path + "&action=configure", {"check_required": True}).get(
                "updated_at_ms", 1) == read.get("updated_at_ms"):
            pass
        node.rest.expect(412, "POST", path + "&action=configure", read)
        assert node.rest.get(path + "&metadata=true")["check_required"]


def test_settings_that_are_sent_back_stay_inherited(node: Node, ns: str) -> None:
    db, space = "secrets/db?namespace=" + ns, "secrets?namespace=" + ns
    node.rest.post(space + "&action=configure", {"max_versions": 30, "delete_after_s": 900})
    read = node.rest.get(db + "&metadata=true")
    assert (read["max_versions"], read["delete_after_s"]) == (30, 900)
    node.rest.post(db + "&action=configure", {**read, "custom": {"team": "a"}})
    node.rest.post(space + "&action=configure", {"max_versions": 5, "delete_after_s": 0})
    read = node.rest.get(db + "&metadata=true")
    assert (read["max_versions"], read.get("delete_after_s")) == (5, None)


def test_a_command_that_affects_nothing_fails(node: Node, ns: str) -> None:
    def secret(status: int, verb: str, *words: str) -> str:
        return str(node.cli.expect(status, "secret", verb, *words, "--namespace", ns,
                                   *(["--yes"] if verb == "destroy" else [])).stderr)

    for verb in "destroy", "undelete", "delete":
        assert "no version 7" in secret(1, verb, "db", "--versions", "1,7")
        node.vault_api.expect(204, "POST", f"{ns}/{verb}/db", {"versions": [7]})
    assert "not deleted" in secret(1, "undelete", "db", "--versions", "1")
    secret(0, "delete", "db")
    assert "deleted already" in secret(1, "delete", "db")
    secret(0, "destroy", "db", "--versions", "1")
    assert "destroyed already" in secret(1, "destroy", "db", "--versions", "1")
    assert "cannot be brought back" in secret(1, "undelete", "db", "--versions", "1")
    assert "no setting" in secret(2, "configure", "db")
    assert "no namespace" in node.cli.expect(1, "secret", "rotate", "--namespace", "typo").stderr
    assert "no AppRole" in node.cli.expect(1, "approle", "delete", "typo", "--yes").stderr


def test_a_lifetime_never_outlasts_the_mounts(node: Node, ns: str) -> None:
    db = "secrets/db?namespace=" + ns
    node.rest.post(db + "&action=configure", {"delete_after_s": 9000})
    before = node.rest.put(db, {"data": LOGIN})
    node.vault_api.post(ns + "/config", {"delete_version_after": "1h"})
    node.rest.put(db, {"data": LOGIN})
    node.vault_api.post(ns + "/data/db", {"data": LOGIN})
    versions = node.rest.get(db + "&metadata=true")["versions"]
    assert [v["deletes_at_ms"] - v["created_at_ms"] for v in versions[1:]] == [
        9000_000, 3600_000, 3600_000]
    assert versions[1]["deletes_at_ms"] == before["deletes_at_ms"]
    assert "expires 2" in node.cli.must("secret", "versions", "db", "--namespace", ns)
    node.rest.delete(db)
    after = node.rest.post(db + "&action=undelete&versions=4")
    assert after["versions"][3]["deletes_at_ms"] == after["updated_at_ms"] + 3600_000
    refusal = node.rest.expect(400, "POST", db + "&action=configure", {"delete_after_s": 7200})
    assert "the shorter time applies" in refusal.text


def test_both_apis_keep_the_same_versions(node: Node, ns: str) -> None:
    db = "secrets/db?namespace=" + ns

    def kept() -> list[int]:
        return [v["version"] for v in node.rest.get(db + "&metadata=true")["versions"]]

    for _ in range(3):
        node.rest.put(db, {"data": LOGIN})
    node.rest.post(db + "&action=configure", {"max_versions": 1})
    assert kept() == [1, 2, 3, 4]
    node.vault_api.post(ns + "/config", {"max_versions": 3})
    node.rest.put(db, {"data": LOGIN})
    assert kept() == [3, 4, 5]
    node.vault_api.post(ns + "/data/db", {"data": LOGIN})
    assert kept() == [4, 5, 6]
    node.rest.expect(400, "POST", db + "&action=configure", {"max_versions": 2})


def test_a_field_is_never_the_name_of_a_file(node: Node, ns: str) -> None:
    put = ("secret", "put", "file", "--namespace", ns)
    Path(node.folder, "cert.pem").write_text("PEM", encoding="ascii")
    for value in "@cert.pem", "@mistyped":
        refusal = node.cli.expect(2, *put, "key=" + value).stderr
        assert "key=-" in refusal and value not in refusal
    assert "twice" in node.cli.expect(2, *put, "a=1", "a=2").stderr
    node.rest.expect(404, "GET", "secrets/file?namespace=" + ns)
    node.cli.must(*put, "key=-", stdin="@text")
    assert node.rest.get("secrets/file?namespace=" + ns)["data"] == {"key": "@text"}


def test_a_spring_import_refuses_a_kubernetes_secret(node: Node, tmp_path: Path) -> None:
    (tmp_path / "leak.yml").write_text("apiVersion: v1\nkind: Secret\ndata:\n  password: eA==\n")
    assert "Kubernetes Secret" in node.cli.expect(1, "import", "spring", tmp_path).stderr
    assert node.rest.get("config?prefix=leak/")["items"] == []


@pytest.mark.parametrize("mount", ["approle", "apps"])
def test_moving_an_auth_method_ends_its_tokens(mount: str) -> None:
    with contextlib.closing(Confman()) as root:
        if mount != "approle":
            root.write("sys/auth/" + mount, type="approle")
        root.write("sys/policy/p", policy='path "auth/token/create" { capabilities = ["update"] }')
        login = root.approle("ci", mount, token_policies="p")
        parent = Client(root.port).login(mount + "/login", **login)
        tokens = [parent, parent.login("token/create")]
        accessor = root.read("sys/auth/" + mount)["accessor"]
        root.write("sys/remount", **{"from": "auth/" + mount, "to": "auth/moved"})
        tokens.append(Client(root.port).login("moved/login", **login))
        assert [t.status("auth/token/lookup-self") for t in tokens] == [403, 403, 200]
        assert root.read("sys/auth/moved")["accessor"] == accessor
