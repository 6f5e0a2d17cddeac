"""A "deny" in the policy that is named like a user's role holds in every API."""
import contextlib
import json
from collections.abc import Iterator

import pytest

from lib.events import Events
from lib.http_client import b64
from lib.node import target
from lib.vault_servers import Confman

pytestmark = pytest.mark.skipif(target() != "confman", reason="only confman has these APIs")


class World:
    """The user has a role of the same name, which grants all of a namespace of that name."""

    def __init__(self, vault: Confman, name: str) -> None:
        self.vault, self.name, self.node = vault, name, vault.node
        self.root = self.node.rest.using(token=vault.token)
        self.root.put("roles/" + name, {"grants": [
            {"namespace": name, "prefix": "", "verbs": ["reveal", "write"]},
            {"environment": "default", "prefix": name + "/", "verbs": ["read"]},
            {"environment": "default", "prefix": "application/", "verbs": ["read"]}]})
        self.root.put("users/" + name, {"roles": [name]})
        self.root.post(f"users/{name}?action=password", {"password": "pw"})
        self.token = self.node.rest.login(name)
        self.rest = self.node.rest.using(token=self.token)
        self.cli = self.node.cli.using(token=self.token)
        for path in "app/hidden", "app/open":
            self.root.put(self.secret(path), {"data": {"password": "value of " + path}})
        self.root.put(f"config/{name}/password",
                      {"value": f"${{secret:{name}/app/hidden#password}}"})

    def secret(self, path: str, query: str = "") -> str:
        return f"secrets/{path}?namespace={self.name}{query}"

    def deny(self, *paths: str) -> None:
        self.vault.write("sys/policy/" + self.name, policy="# no rules\n" + "".join(
            f'path "{path}" {{ capabilities = ["deny"] }}\n' for path in paths))

    def status(self, path: str, query: str = "", method: str = "GET") -> int:
        return int(self.rest.ask(method, self.secret(path, query)).status)

    def names(self, query: str = "&recursive=true") -> list[str]:
        return list(self.rest.get(f"secrets?namespace={self.name}{query}")["names"])


@pytest.fixture(scope="module", name="vault")
def vault_fixture() -> Iterator[Confman]:
    with contextlib.closing(Confman()) as server:
        yield server


@pytest.fixture(name="w")
def world_fixture(vault: Confman, request: pytest.FixtureRequest) -> World:
    return World(vault, request.function.__name__[5:40].replace("_", ""))


def test_no_way_reveals_a_denied_secret(w: World) -> None:
    def ways() -> dict[str, str]:
        grpc = w.node.grpc.using(token=w.token)
        found = {path: w.rest.ask("GET", path).text for path in (
            w.secret("app/hidden"), f"config/{w.name}/password?resolve=true",
            f"config?prefix={w.name}/&resolve=true", f"document?prefix={w.name}/",
            f"/spring/{w.name}/default")}
        found["grpc"] = str(grpc.refusal("Secrets/Get", namespace=w.name, path="app/hidden")
                            or grpc.must("Secrets/Get", namespace=w.name, path="app/hidden"))
        found["get"] = w.cli.run("secret", "get", "app/hidden", "--namespace", w.name).output
        found["run"] = w.cli.run("run", "--prefix", w.name + "/", "--", "env").output
        return found

    assert [way for way, text in ways().items() if "value of" not in text] == []
    w.deny(w.name + "/data/app/hidden")
    denied = ways()
    assert [way for way, text in denied.items() if "value of" in text] == []
    assert f'Vault policy "{w.name}" denies it' in denied["get"]
    assert w.status("app/open") == 200
    assert w.root.get(w.secret("app/hidden"))["version"] == 1
    for method, query in ("PUT", ""), ("DELETE", "&force=true"), ("GET", "&metadata=true"):
        w.rest.expect(403, method, w.secret("app/hidden", query),
                      {"data": {"password": "x"}} if method == "PUT" else None)


def test_lists_and_searches_hide_it(w: World) -> None:
    def seen() -> list[bool]:
        return [w.name in text and "app/hidden" in text for text in (
            w.rest.ask("GET", path).text for path in (
                f"secrets?namespace={w.name}&recursive=true", "search?kind=secret&q=hidden",
                "timeline?kind=secret"))]

    assert seen() == [True] * 3
    for path in "data/app/hid*", "metadata/app/hidden", "metadata/app":
        w.deny(f"{w.name}/{path}")
        assert seen() == [False] * 3, path
    w.rest.expect(403, "GET", f"secrets?namespace={w.name}&prefix=app")
    assert w.status("app/hidden") == 200
    w.deny(w.name + "/data/app/hidden")
    page = w.rest.get(f"secrets?namespace={w.name}&prefix=app&page_size=1")
    assert "hidden" not in json.dumps(page) and "open" in json.dumps(page)
    assert w.names() == ["app/open"]


def test_raw_requests_are_refused(w: World) -> None:
    folder = f"confman/secret/{w.name}/app/"
    whole = {"key": b64(folder), "range_end": b64(folder[:-1] + "0")}
    assert w.rest.post("/v3/kv/range", whole)["count"] == "2"
    w.deny(w.name + "/data/app/hidden")
    w.rest.expect(403, "POST", "/v3/kv/range", whole)
    w.rest.expect(403, "POST", "/v3/kv/txn", {"success": [{"request_range": whole}]})
    w.rest.expect(403, "POST", "/v3/kv/range", {"key": b64(folder + "hidden")})
    w.rest.post("/v3/kv/range", {"key": b64(folder + "open")})


def test_each_operation_has_its_path(w: World) -> None:
    w.deny(w.name + "/destroy/*", w.name + "/config")
    assert w.status("app/open", "&action=destroy&versions=1", "POST") == 403
    assert w.status("app/open", "&versions=1", "DELETE") == 200
    w.deny(w.name + "/undelete/*", w.name + "/metadata/*")
    assert w.status("app/open", "&action=undelete&versions=1", "POST") == 403
    assert w.status("app/open", "&all=true", "DELETE") == 403
    assert w.status("app/open", "&action=destroy&versions=1", "POST") == 200


def test_rules_match_as_in_vault(w: World) -> None:
    w.vault.write("sys/policy/" + w.name, policy=f'''
        path "+/data/*" {{ capabilities = ["deny"] }}
        path "{w.name}/data/app/open" {{ capabilities = ["read"] }}''')
    assert (w.status("app/open"), w.status("app/hidden")) == (200, 403)
    w.vault.must("DELETE", "sys/policy/" + w.name)
    assert w.status("app/hidden") == 403
    w.deny()
    assert w.status("app/hidden") == 200


def test_a_rule_follows_the_path_of_the_mount(w: World) -> None:
    w.deny("team/*")
    assert w.status("app/hidden") == 200
    w.vault.write("sys/remount", **{"from": w.name, "to": "team/moved"})
    assert w.status("app/hidden") == 403


def test_version_one_mounts(w: World) -> None:
    w.vault.write("sys/mounts/flat", type="kv")
    w.vault.write("flat/a", k="v")
    w.root.put("roles/" + w.name, {"grants": [{"namespace": "flat", "verbs": ["reveal"]}]})
    w.rest.get("secrets/a?namespace=flat")
    w.deny("flat/a")
    w.rest.expect(403, "GET", "secrets/a?namespace=flat")


def test_a_subscription_loses_the_secret(w):
    path = f"/v1/subscribe?prefix={w.name}/&resolve=true"
    with contextlib.closing(Events(w.node.port, path,
                                   {"Authorization": "Bearer " + w.token})) as events:
        next(e for e in iter(events.next, None) if "value of" in e.get("data", ""))
        w.deny(w.name + "/data/app/hidden")
        assert any("denied" in e.get("data", "") for e in iter(events.next, None))


def test_can_i_and_who_can_agree(w: World) -> None:
    question = f"verb=reveal&kind=secret&namespace={w.name}&resource=app/hidden"

    def subjects() -> list[str]:
        return [s["name"] for s in w.root.get("who-can?" + question)["subjects"]]

    assert w.rest.get("can-i?" + question)["allowed"] and w.name in subjects()
    w.deny(w.name + "/data/app/h*")
    answer = w.rest.get("can-i?" + question)
    assert (answer["allowed"], answer["decided_by"]) == (False, "policy")
    assert w.name + "/data/app/h*" in answer["reason"] and w.name not in subjects()


def test_a_project_member_is_bound(w: World) -> None:
    w.root.put("projects/shop", {"environments": ["dev"]})
    w.root.put("secrets/dev/db?namespace=shop", {"data": {"a": "b"}})
    w.root.put("users/" + w.name, {"roles": ["developer@shop"]})
    w.rest.get("secrets/dev/db?namespace=shop")
    w.vault.write("sys/policy/developer@shop",
                  policy='path "shop/data/dev/db" { capabilities = ["deny"] }')
    w.rest.expect(403, "GET", "secrets/dev/db?namespace=shop")
