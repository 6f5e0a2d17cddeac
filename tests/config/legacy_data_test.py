"""Environments, guards and drafts of releases 0.1 and 0.2 keep their meaning after an upgrade."""
import pytest

from lib.command import run
from lib.fleet import SECONDS, ask
from lib.node import Node, target, wait_until

pytestmark = pytest.mark.skipif(target() != "confman", reason="only confman has this API")
APPROVAL = {"approvals": 1, "environments": ["prod"]}


class Server:
    def __init__(self, node):
        self.node = node

    def call(self, method, path, body=None, status=(200, 201), user=None):
        answer = ask(self.node.endpoint, method, path, body, user=user)
        assert answer[0] in status, answer[1]
        return answer[1]

    def cli(self, *words):
        done = run(self.node.endpoint, self.node.folder, *words)
        assert done.returncode == 0, done.stderr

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


@pytest.fixture(name="old")
def old_fixture():
    with Node(args=["--hold-level", "9", "--bcrypt-cost", "4"]) as node:
        server = Server(node)
        server.set("default", "shop/debug", True)
        server.set("prod", "shop/host", "prod.db")
        yield server


def test_an_environment_gains_nothing_from_default(old):
    own = [("confman:prod/shop", {"host": "prod.db"})]
    assert old.sources("prod") == own
    old.upgrade()
    assert old.sources("prod") == old.sources("prod,metrics") == own
    old.call("DELETE", "/v1/config/shop/host?environment=prod")
    assert old.sources("prod") == []
    old.call("PUT", "/v1/environments/prod", {})
    old.call("DELETE", "/v1/environments/prod")
    old.set("prod", "shop/host", "prod.db")
    old.upgrade()
    assert old.sources("prod") == own
    assert old.sources("pro") == [("confman:shop (inherited)", {"debug": True})]
    old.cli("put", "confman/legacy-environments", "default")
    assert [name for name, _ in old.sources("prod")] == ["confman:shop-prod",
                                                         "confman:shop (inherited)"]


def test_a_cluster_that_ran_0_3_keeps_its_rules(old):
    old.call("PUT", "/v1/guards/shop/", APPROVAL)
    old.upgrade(31)
    old.upgrade()
    assert old.sources("prod") == [("confman:shop-prod", {"host": "prod.db"}),
                                   ("confman:shop (inherited)", {"debug": True})]
    old.set("default", "shop/debug", False, status=(409,))


def test_sources_keep_their_names_and_order(old):
    for environment in "eu", "metrics":
        old.call("PUT", "/v1/environments/" + environment, {"parent": "default"})
    old.set("default", "shop/db", {"host": "dev", "port": 1})
    old.set("default", "shop/url", "db://${shop/db}")
    old.set("eu", "shop/db", "eu")
    old.set("eu", "application/debug", False)
    old.upgrade()
    assert old.sources("metrics,eu") == [
        ("confman:eu/shop", {"db": "eu", "debug": True, "url": "db://eu"}),
        ("confman:eu/application", {"debug": False}),
        ("confman:metrics/shop", {"db.host": "dev", "db.port": 1, "debug": True})]
    assert old.call("GET", "/spring/shop-eu.json")["debug"] is True


def test_a_guard_covers_only_what_it_names(old):
    old.set("prod", "other/host", "h")
    old.set("prod", "shop/url", "${other/host}")
    old.call("PUT", "/v1/guards/shop/", APPROVAL)
    related = [("prod", "application/x"), ("prod", "shop")]
    for value in "before", "after":
        for environment, key in related + [("default", "shop/debug")]:
            old.set(environment, key, value)
        for key in "shop/host", "other/host":
            old.set("prod", key, value, status=(409,))
        old.upgrade()
        old.call("PUT", "/v1/guards/shop/", APPROVAL)
    old.call("PUT", "/v1/guards/shop/", dict(APPROVAL, refuse_raw=False))
    for environment, key in related:
        old.set(environment, key, "covered", status=(409,))
    old.set("default", "shop/debug", "not inherited")


def test_a_guard_covers_what_spring_clients_of_newer_environments_get(old):
    old.call("PUT", "/v1/guards/shop/", APPROVAL)
    old.upgrade()
    old.call("PUT", "/v1/guards/shop/", dict(APPROVAL, environments=["prod", "eu"]))
    old.set("default", "shop/debug", False, status=(409,))
    old.call("PUT", "/v1/guards/shop/", APPROVAL)
    old.set("default", "shop/debug", False)
    old.cli("put", "confman/legacy-environments", "default")
    old.set("default", "shop/debug", True, status=(409,))


def test_a_size_limit_applies_only_to_direct_writes(old):
    old.call("PUT", "/v1/environments/prod", {"parent": "default"})
    old.call("PUT", "/v1/guards/shop/", {"max_value_bytes": 8, "environments": ["prod"]})
    old.upgrade()
    old.set("default", "shop/host", "a long host name")
    old.call("DELETE", "/v1/config/shop/host?environment=prod")
    old.set("default", "shop/host", "a longer host name")
    old.set("prod", "shop/host", "a long host name", status=(413,))


def test_authors_delete_reviewed_drafts(old):
    old.call("PUT", "/v1/guards/shop/", APPROVAL)
    old.upgrade()
    for user, verb in ("ann", "propose"), ("bob", "write"):
        grant = {"environment": "prod", "verbs": ["read", verb]}
        old.call("PUT", "/v1/roles/" + user, {"grants": [grant]})
    for user in "root", "ann", "bob":
        old.cli("user", "add", user + ":pw")
        old.call("PUT", "/v1/users/" + user, {"roles": [user]})
    old.cli("auth", "enable")

    def delete_after(*actions, status=(200,)):
        body = {"changes": [{"key": "shop/host", "value": "-".join(actions) + str(status)}]}
        draft = old.call("POST", "/v1/drafts?environment=prod", body, user="ann")
        path = "/v1/drafts/%d" % draft["id"]
        for action in actions:
            old.call("POST", f"{path}:{action}", {"text": "seen"}, user="bob")
        old.call("DELETE", path, status=status, user="ann")

    delete_after("reject")
    delete_after("approve", "publish")
    delete_after("comment", "approve")
    old.call("PUT", "/v1/guards/pay/", APPROVAL, user="root")
    delete_after("comment", "approve", status=(409,))
    delete_after("reject", status=(409,))
    delete_after("approve", "publish", status=(409,))
