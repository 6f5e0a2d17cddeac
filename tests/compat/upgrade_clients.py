"""The requests with which rolling_upgrade.py loads a production cluster. Each client has the
credential of its job, which the last release has issued."""
import json
from typing import Any

from compat.upgrade_cluster import Member, Production
from compat.upgrade_load import Client, Retryable, accepted
from lib.etcd_api import pb
from lib.http_client import b64
from lib.projects import FLAG

CONTEXT = {"context": {"targetingKey": "u"}}


def configs(c: Production, name: str, key: str, path: str) -> Client:
    def write(m: Member, n: int) -> None:
        accepted(m.rest.ask("PUT", path % n, {"value": f"v{n}"}, token=c.keys[key]))
    return Client("config, " + name, c.members, write,
                  lambda m, n: c.read(m, path % n).get("value") == f"v{n}")


def drafts(c: Production) -> Client:
    def write(m: Member, n: int) -> None:
        change = {"key": f"shop/reviewed/{n}", "environment": "prod", "value": n}
        draft = accepted(m.rest.ask("POST", "drafts", {"changes": [change]}, token=c.keys["ci"]))
        for step in "approve", "publish":
            accepted(m.rest.ask("POST", f"drafts/{draft['id']}:{step}", {}, user="bob:pw"))

    def is_stored(m: Member, n: int) -> bool:
        return c.read(m, f"config/shop/reviewed/{n}?environment=prod").get("value") == n
    return Client("draft: propose, approve, publish", c.members, write, is_stored)


def flags(c: Production) -> Client:
    def write(m: Member, n: int) -> None:
        flag = {"kind": "flag", "key": f"shop.f{n}", "environment": "dev"}
        value = dict(FLAG, metadata={"offVariant": "off"})
        for change in dict(flag, value=value), dict(flag, op="disable"):
            accepted(m.rest.ask("POST", "txn", {"changes": [change]}, user="ann:pw"))

    def is_off(m: Member, n: int) -> bool:
        path = f"/ofrep/v1/evaluate/flags/shop.f{n}"
        answer = m.rest.ask("POST", path, CONTEXT, token=c.keys["app"])
        return answer.json.get("reason") == "DISABLED"
    return Client("flag: set, switch off", c.members, write, is_off)


def secrets(c: Production) -> Client:
    def write(m: Member, n: int) -> None:
        accepted(m.vault.ask("POST", f"secret/data/tools/{n}", {"data": {"n": n}},
                             token=c.keys["vault"]))
    return Client("secret, with a Vault token", c.members, write,
                  lambda m, n: c.read(m, f"secrets/tools/{n}").get("data") == {"n": n})


def etcd_keys(c: Production) -> Client:
    def write(m: Member, n: int) -> None:
        m.etcd("Put", pb.PutRequest(key=b"tools/%d" % n, value=b"v"), c.keys["tools"])
    return Client("key, by etcd's gRPC API", c.members, write,
                  lambda m, n: c.read(m, f"keys/tools/{n}") == "v")


def consul_keys(c: Production) -> Client:
    def write(m: Member, n: int) -> None:
        answer = m.consul.ask("PUT", f"kv/tools/{n}", b"v", token=c.keys["tools"])
        if answer.status == 500:    # Consul has no other status for a missing leader.
            raise Retryable("Consul: " + answer.text.strip())
        assert accepted(answer) is True

    def is_stored(m: Member, n: int) -> bool:
        return b64("v") in m.consul.ask("GET", f"kv/tools/{n}", token=c.keys["tools"]).text
    return Client("key, by Consul's API", c.members, write, is_stored)


def instances(c: Production) -> Client:
    def write(m: Member, n: int) -> None:
        instance = {"service": "shop", "ns": "dev", "host": "192.0.2.1", "port": n + 1, "ttl_s": 0}
        accepted(m.rest.ask("POST", "register", instance, token=c.keys["app"]))

    def is_stored(m: Member, n: int) -> bool:
        return any(found["port"] == n + 1 for found in c.read(m, "services/shop?ns=dev"))
    return Client("service: register", c.members, write, is_stored)


def reader(c: Production, name: str, key: str, path: str, wanted: str, body: Any = None) -> Client:
    def read(m: Member, n: int) -> None:
        answer = accepted(m.rest.ask("POST" if body else "GET", path, body, token=c.keys[key]))
        assert wanted in json.dumps(answer), answer
    return Client(name, c.members, read)


def mesh(c: Production, caller: str, service: str, is_allowed: bool) -> Client:
    return reader(c, f"mesh: {caller} may {'not ' * (not is_allowed)}call {service}", "admin",
                  f"mesh/explain?from={caller}&service={service}",
                  '"allow": {"allowed": ' + json.dumps(is_allowed))


def clients(c: Production) -> list[Client]:
    return [
        configs(c, "project", "ci", "config/shop/w/%d?environment=dev"),
        configs(c, "adopting project", "old", "config/old/%d?environment=dev"),
        configs(c, "guarded", "tools", "config/tools/w/%d?environment=lab"),
        drafts(c), flags(c), secrets(c), etcd_keys(c), consul_keys(c), instances(c),
        reader(c, "read a config with a secret", "app",
               "config/shop/app/password?environment=dev&resolve=true", '"hunter2"'),
        reader(c, "read by Spring's API", "app", "/spring/shop/dev", '"app.level"'),
        reader(c, "evaluate a flag by OFREP", "app", "/ofrep/v1/evaluate/flags/shop.beta",
               '"value": true', CONTEXT),
        mesh(c, "web", "payment", True), mesh(c, "ledger", "web", False),
        mesh(c, "payment", "ledger", True), mesh(c, "web", "ledger", False)]
