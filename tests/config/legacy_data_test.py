"""Configs and environments of releases 0.1 and 0.2 keep their meaning after an upgrade."""
import json
from contextlib import ExitStack, closing

import grpc
import pytest

from lib.fleet import ask
from lib.grpc_client import Service
from lib.libconfman import OK, Driver
from lib.node import Node, target
from lib.release import RELEASES
from lib.seal import sealed_node
from lib.upgrade import started_old, upgrade
from lib.web import curl

TEXTS = {"greeting": "Hello ${user}", "open": "${x", "pattern": "${a b}"}


class Server:
    def __init__(self, node):
        self.node = node

    def call(self, method, path, body=None, status=(200, 201), user=None):
        answer = ask(self.node.endpoint, method, path, body, user=user)
        assert answer[0] in status, answer[1]
        return answer[1]

    def set(self, environment, key, value, status=(200, 201)):
        self.call("PUT", f"/v1/config/{key}?environment={environment}", {"value": value}, status)

    def sources(self, profiles):
        found = self.call("GET", "/spring/shop/" + profiles)["propertySources"]
        return [(s["name"], s["source"]) for s in found if s["source"]]


@pytest.fixture(name="old")
def old_fixture():
    """A cluster at version 32, with the list that release 0.4 wrote after an upgrade from 0.2."""
    with started_old(Node()) as node:
        server = Server(node)
        server.set("default", "shop/debug", True)
        server.set("prod", "shop/host", "prod.db")
        node.etcd.put("confman/legacy-environments", "prod\neu metrics emptied\n")
        yield server


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
@pytest.mark.check
def test_the_old_precedence_becomes_a_field(old):
    own = [("confman:prod/shop", {"host": "prod.db"})]
    inherited = ("confman:shop (inherited)", {"debug": True})
    old.set("new", "other/key", 1)
    assert old.sources("prod") == own
    upgrade(old.node)
    assert old.sources("prod") == old.sources("prod,metrics") == own
    assert (old.sources("emptied"), old.sources("new")) == ([], [inherited])
    assert {e["name"] for e in old.call("GET", "/v1/environments")["items"]
            if e.get("spring_old_precedence")} == {"prod", "eu", "metrics", "emptied"}
    old.call("PUT", "/v1/environments/prod", {})
    assert old.sources("prod") == own
    old.call("PUT", "/v1/environments/prod", {"spring_old_precedence": False})
    assert old.sources("prod") == [("confman:shop-prod", {"host": "prod.db"}), inherited]


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
@pytest.mark.check
def test_the_migration_takes_several_transactions_for_many_environments(old):
    names = {f"e{i}" for i in range(150)}
    old.node.etcd.put("confman/legacy-environments", " ".join(names))
    upgrade(old.node)
    assert {e["name"] for e in old.call("GET", "/v1/environments")["items"]
            if e.get("spring_old_precedence")} == names


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
@pytest.mark.check
def test_sources_keep_their_names_and_order(old):
    for environment in "eu", "metrics":
        old.call("PUT", "/v1/environments/" + environment, {"parent": "default"})
    old.set("default", "shop/db", {"host": "dev", "port": 1})
    old.set("default", "shop/url", "db://${shop/db}")
    old.call("PUT", "/v1/config/shop/db?environment=eu&force=true", {"value": "eu"})
    old.set("eu", "application/debug", False)
    upgrade(old.node)
    assert old.sources("metrics,eu") == [
        ("confman:eu/shop", {"db": "eu", "debug": True, "url": "db://eu"}),
        ("confman:eu/application", {"debug": False}),
        ("confman:metrics/shop", {"db.host": "dev", "db.port": 1, "debug": True})]
    assert old.call("GET", "/spring/shop-eu.json")["debug"] is True


# Configs from before release 0.3 keep the meaning of text that looks like a reference.


@pytest.fixture(scope="module")
def node():
    server = sealed_node()
    with ExitStack() as stack:
        with RELEASES["0.2"].running():
            stack.enter_context(server)
        for key, value in TEXTS.items():
            server.etcd.put("confman/config/default/shop/" + key, value)
        server.etcd.put("confman/config/default/vault/key", "${user}:${secret:secret/db#password}")
        curl(server.url + "/v1/secrets/db", "-X", "PUT", "-H", "Content-Type: application/json",
             body=json.dumps({"data": {"password": "p", "unset": None}}).encode())
        Server(server).call("PUT", "/v1/config/db?force=true",
                            {"value": {"a": "${secret:secret/db#unset}"}})
        server.stop()
        server.start()
        yield server


def spring(node, application, *more):
    return curl(f"{node.url}/spring/{application}/default", *more)


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
@pytest.mark.soak
@pytest.mark.old_release
def test_every_reader_gets_the_text(node):
    assert spring(node, "shop").json["propertySources"][0]["source"] == TEXTS
    assert b"Hello ${user}" in curl(node.url + "/v1/export?format=env&prefix=shop/").body
    with grpc.insecure_channel(node.endpoint) as channel:
        items = Service(channel, "Configs").List(prefix="shop/", resolve=True).items
    assert [x.value.decode() for x in items] == list(TEXTS.values())
    items = curl(node.url + "/v1/config?resolve=true&prefix=shop/").json["items"]
    assert [x["as_text"] and bool(x["unresolved"]) for x in items] == [True] * len(TEXTS)


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
@pytest.mark.soak
@pytest.mark.old_release
def test_libconfman_gets_the_text(node):
    with closing(Driver(node.endpoint, DRIVER_RESOLVE="1")) as driver:
        driver.ask("copy", "default", "shop/", 0)
        assert driver.ask("wait", 2, 60000) == OK
        answer = driver.ask("cget", "shop/greeting")
    assert answer.startswith(OK) and answer.endswith(TEXTS["greeting"])


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
@pytest.mark.soak
@pytest.mark.old_release
def test_a_value_that_leads_to_a_secret_is_never_text(node):
    assert spring(node, "vault").json["code"] == "reference_unknown"


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
@pytest.mark.soak
@pytest.mark.old_release
def test_a_json_config_gets_a_null_field(node):
    assert curl(node.url + "/v1/config/db?resolve=true").json["value"] == {"a": None}


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
@pytest.mark.soak
@pytest.mark.old_release
def test_a_reader_with_a_narrow_grant_gets_only_text_that_names_nothing(node):
    for line in ("role grant app shop/ --environment default --verbs read",
                 "role grant app application/ --environment default --verbs read",
                 "user add app:pw", "user grant-role app app", "user add root:pw",
                 "user grant-role root root", "auth enable"):
        node.cli.must(*line.split())
    try:
        assert spring(node, "shop", "-u", "app:pw").json["propertySources"][0]["source"] == TEXTS
        node.cli.must("config", "set", "user", "ann", "--user", "root:pw")
        assert spring(node, "shop", "-u", "app:pw").status == 403
    finally:
        node.cli.must("auth", "disable", "--user", "root:pw")
    node.cli.must("config", "delete", "user", "--force")
