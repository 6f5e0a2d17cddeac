"""Configs and environments of releases 0.1 and 0.2 keep their meaning after an upgrade."""
import json
from contextlib import closing

import grpc
import pytest

from lib.fleet import SECONDS, ask
from lib.grpc_client import Service
from lib.libconfman import OK, Driver
from lib.node import Node, target, wait_until
from lib.seal import sealed_node
from lib.web import curl

APPROVAL = {"approvals": 1, "environments": ["prod"]}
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

    def upgrade(self, level=None):
        self.node.stop()
        self.node.args = ["--bcrypt-cost", "4"] + (["--hold-level", str(level)] if level else [])
        self.node.start()
        wait_until(lambda: self.call("GET", "/v1/cluster")["level"] >= (level or 32), SECONDS,
                   "the cluster version has risen")
        wait_until(lambda: level or self.call("GET", "/v1/cluster").get("migrated"), SECONDS,
                   "the migration has ended")


@pytest.fixture(name="old")
def old_fixture():
    with Node(args=["--hold-level", "9", "--bcrypt-cost", "4"]) as node:
        server = Server(node)
        server.set("default", "shop/debug", True)
        server.set("prod", "shop/host", "prod.db")
        yield server


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
def test_an_environment_gains_nothing_from_default(old):
    own = [("confman:prod/shop", {"host": "prod.db"})]
    assert old.sources("prod") == own
    old.upgrade()
    assert old.sources("prod") == old.sources("prod,metrics") == own
    old.call("DELETE", "/v1/config/shop/host?environment=prod")
    assert old.sources("prod") == []
    old.call("PUT", "/v1/environments/prod", {})
    old.call("DELETE", "/v1/environments/prod")
    old.node.cli.must("put", "confman/config/prod/shop/host", "prod.db")
    old.upgrade()
    assert old.sources("prod") == own
    assert old.sources("pro") == [("confman:shop (inherited)", {"debug": True})]
    old.node.cli.must("put", "confman/legacy-environments", "default")
    assert [name for name, _ in old.sources("prod")] == ["confman:shop-prod",
                                                         "confman:shop (inherited)"]


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
def test_a_cluster_that_ran_0_3_keeps_its_rules(old):
    old.call("PUT", "/v1/guards/shop/", APPROVAL)
    old.upgrade(31)
    old.upgrade()
    assert old.sources("prod") == [("confman:shop-prod", {"host": "prod.db"}),
                                   ("confman:shop (inherited)", {"debug": True})]
    old.set("default", "shop/debug", False, status=(409,))


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
def test_sources_keep_their_names_and_order(old):
    for environment in "eu", "metrics":
        old.call("PUT", "/v1/environments/" + environment, {"parent": "default"})
    old.set("default", "shop/db", {"host": "dev", "port": 1})
    old.set("default", "shop/url", "db://${shop/db}")
    old.call("PUT", "/v1/config/shop/db?environment=eu&force=true", {"value": "eu"})
    old.set("eu", "application/debug", False)
    old.upgrade()
    assert old.sources("metrics,eu") == [
        ("confman:eu/shop", {"db": "eu", "debug": True, "url": "db://eu"}),
        ("confman:eu/application", {"debug": False}),
        ("confman:metrics/shop", {"db.host": "dev", "db.port": 1, "debug": True})]
    assert old.call("GET", "/spring/shop-eu.json")["debug"] is True


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
def test_an_old_guard_covers_as_much_as_a_new_one(old):
    old.call("PUT", "/v1/guards/shop/", APPROVAL)
    old.upgrade()
    for environment, key in ("prod", "application/x"), ("prod", "shop"), ("default", "shop/n"):
        old.set(environment, key, "covered", status=(409,))
    assert old.node.etcd.refusal("Put", key=b"confman/config/prod/shop/host")


# Configs from before release 0.3 keep the meaning of text that looks like a reference.


@pytest.fixture(scope="module")
def node():
    server = sealed_node()
    server.args += ["--hold-level", "9"]
    with server:
        for key, value in TEXTS.items():
            server.etcd.put("confman/config/default/shop/" + key, value)
        server.etcd.put("confman/config/default/vault/key", "${user}:${secret:secret/db#password}")
        curl(server.url + "/v1/secrets/db", "-X", "PUT", "-H", "Content-Type: application/json",
             body=json.dumps({"data": {"password": "p", "unset": None}}).encode())
        server.cli.must("config", "set", "db", '{"a": "${secret:secret/db#unset}"}', "--type",
                        "json", "--force")
        server.stop()
        del server.args[-2:]
        server.start()
        yield server


def spring(node, application, *more):
    return curl(f"{node.url}/spring/{application}/default", *more)


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
def test_every_reader_gets_the_text(node):
    assert spring(node, "shop").json["propertySources"][0]["source"] == TEXTS
    assert b"Hello ${user}" in curl(node.url + "/v1/export?format=env&prefix=shop/").body
    with grpc.insecure_channel(node.endpoint) as channel:
        items = Service(channel, "Configs").List(prefix="shop/", resolve=True).items
    assert [x.value.decode() for x in items] == list(TEXTS.values())
    items = curl(node.url + "/v1/config?resolve=true&prefix=shop/").json["items"]
    assert [x["as_text"] and bool(x["unresolved"]) for x in items] == [True] * len(TEXTS)


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
@pytest.mark.check
def test_libconfman_gets_the_text(node):
    with closing(Driver(node.endpoint, DRIVER_RESOLVE="1")) as driver:
        driver.ask("copy", "default", "shop/", 0)
        assert driver.ask("wait", 2, 60000) == OK
        answer = driver.ask("cget", "shop/greeting")
    assert answer.startswith(OK) and answer.endswith(TEXTS["greeting"])


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
def test_a_value_that_leads_to_a_secret_is_never_text(node):
    assert spring(node, "vault").json["code"] == "reference_unknown"


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
def test_a_json_config_gets_a_null_field(node):
    assert curl(node.url + "/v1/config/db?resolve=true").json["value"] == {"a": None}


@pytest.mark.skipif(target() != "confman", reason="etcd has no references")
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
