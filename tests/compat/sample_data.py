"""What write_data.py has a release store, and which reads of it are recorded.

Each kind of object is here once, in commands that all later releases took too. Nothing may expire,
because the data is opened years later. A line that starts with a release applies from that one on;
one that ends with `< TEXT` gets that as its input."""
import json
import re
import shlex
from collections.abc import Iterator
from typing import Any

from compat.stored import ROOT_USER, Site, has
from lib.http_client import b64
from lib.node import wait_until
from lib.release import Release

LEASE_SECONDS = 1_000_000_000
ANN, BOB, OPERATOR = "ann:ann-password", "bob:bob-password", "operator:operator-password"

ACCESS = f"""
role add developer
role grant developer shop/ --environment default --verbs read
role grant developer shop/ --environment staging --verbs read,write
role grant developer db --namespace secret --verbs reveal
role grant-permission developer readwrite plain/ --prefix
user add {ANN}
user grant-role ann developer
user add {BOB}
role add operator
role grant-permission operator readwrite confman/ --prefix
user add {OPERATOR}
user grant-role operator operator
service-account set ci --roles developer
service-account set admin --roles root
approle put ann
0.4 user add gone:gone-password
0.4 user disable gone
"""

OBJECTS = """
config set shop/name first
environment set staging --parent default
config set shop/name 'grüße, "shop"'
config set shop/debug true --type boolean
config set shop/workers 4 --type number
config set shop/workers 8 --type number
config set shop/ratio 0.25 --type number
config set shop/limits '{"cart": 20, "tags": ["a", "b"]}' --type json
config set shop/logo AAH/gA== --type bytes
config set shop/deleted gone
config delete shop/deleted
config set shop/db/host default.db
config set shop/db/host staging.db --environment staging
config set shop/db/host implicit.db --environment implicit
config set shop/db/url 'pg://${shop/db/host}/shop'
secret put db user=shop password=one
secret put db user=shop password=two
secret put db user=shop password=three
secret destroy db --versions 1
secret rotate
secret put deleted a=1
secret delete deleted
secret put api token=other --namespace team
config set private/password '${secret:secret/db#password}'
flag set checkout '{"percentage": 30, "target_users": ["user-7"]}'
flag set theme - < {"variants": {"a": "light", "b": "dark"}, "defaultVariant": "a", \
"targeting": {"if": [{"==": [{"var": "country"}, "DE"]}, "b", null]}}
flag set banner '{"variants": {"on": true, "off": false}, "defaultVariant": "on"}'
flag disable banner
flag import - < {"$evaluators": {"staff": {"in": ["user-1", {"var": "targetingKey"}]}}, \
"flags": {"beta": {"state": "ENABLED", "variants": {"on": true, "off": false}, \
"defaultVariant": "off", "targeting": {"if": [{"$ref": "staff"}, "on", "off"]}}}}
schema set shop/workers - < {"type": "integer", "minimum": 1}
guard set shop/ - < {"max_deleted_percent": 50}
guard set billing/ - < {"approvals": 1, "environments": ["staging"]}
0.2 mesh init --domain mesh.test
0.2 mesh admit web
0.2 config set mesh/callers/default/payment --environment mesh --type json \
'{"allow": [{"from": ["web"]}]}'
0.4 config set legacy/workers 2 --type number
0.4 project create legacy --environments staging --owner bob
0.4 project create store --environments dev,prod --review prod --owner ann
0.4 project member add store bob --as approver
0.4 config set store/workers 3 --type number --environment dev
0.4 secret put dev/db password=store --namespace store
"""

LOCAL = """
put plain/key first
put plain/deleted gone
del plain/deleted
put plain/key second
compact 3
quota set prefix plain/ --max-keys 100
quota set prefix shop/ --max-keys 1000
quota set user bob --rate 1000
0.2 service register web 192.0.2.5:8080 --id one --tags v1 --ttl 0
"""

REGIONS = """
region share carts/ replicated
region share likes/ counter
"""

READS = """
config/shop/name config/shop/debug config/shop/workers config/shop/ratio config/shop/limits
config/shop/logo config/shop/deleted config/shop/db/url?resolve=true&environment=staging
config/private/password?resolve=true config/billing/rate config?prefix=shop/&environment=staging
config?prefix=shop/&environment=implicit history/shop/workers history/shop/deleted
environments/staging flags/checkout flags/theme flags/banner schemas/shop/workers guards/shop/
guards/billing/ secrets secrets/db secrets/db?version=1 secrets/db?version=2 secrets/deleted
secrets/api?namespace=team users/ann roles/developer service-accounts/ci quotas
0.2 /spring/shop/staging /spring/shop/implicit mesh/explain?from=web&service=payment
0.2 mesh/explain?from=other&service=payment mesh/explain?from=other&service=web
0.4 projects/legacy projects/store users/gone config/store/workers?environment=dev
0.4 secrets/dev/db?namespace=store
"""

Request = dict[str, Any]


def lines_for(release: Release, text: str) -> Iterator[str]:
    for since, line in re.findall(r"^(?:(\d\.\d+) )?(.+)$", text, re.M):
        if not since or has(release, since):
            yield line


def run_all(release: Release, site: Site, text: str) -> None:
    for line in lines_for(release, text):
        command, _, stdin = line.partition(" < ")
        site.run(*shlex.split(command), stdin=stdin, user=ROOT_USER)


def range_of(prefix: str) -> Request:
    return {"path": "/v3/kv/range", "body": {"key": b64(prefix), "range_end": b64(prefix + "~")}}


def write_by_old_rules(release: Release, site: Site) -> list[Request]:
    """Puts commands into the log that have other results under later rules.

    The operator fills a prefix that a later cluster version reserves for root, so a quota refuses
    root's put. Under the later rules it is the other way round. Then the revisions are shifted by
    one, and the last transaction, which was acknowledged, fails."""
    for prefix, reserved_by in ("confman/directory/", 32), ("confman/migrated", 33):
        if release.level < reserved_by:
            site.run("quota", "set", "prefix", prefix, "--max-keys", 2, user=ROOT_USER)
            for name in "ab":
                site.run("put", prefix + name, 1, user=OPERATOR)
            site.run("put", prefix + "c", 1, user=ROOT_USER, status=1)
            site.run("del", prefix, "--prefix", user=ROOT_USER)
            site.run("quota", "delete", "prefix", prefix, user=ROOT_USER)
    key = b64("swapped/key")
    put = site.root.post("/v3/kv/put", {"key": key, "value": b64("before")})
    assert site.root.post("/v3/kv/txn", {
        "compare": [{"key": key, "target": "MOD", "mod_revision": put["header"]["revision"]}],
        "success": [{"request_put": {"key": key, "value": b64("after")}}]})["succeeded"]
    return [range_of("swapped/")]


def write_drafts(site: Site) -> list[Request]:
    def propose(key: str, environment: str) -> str:
        change = {"key": key, "value": 2, "environment": environment}
        return "drafts/%d" % site.root.post("drafts", {"title": key, "changes": [change]})["id"]
    published, waiting = propose("billing/rate", "default"), propose("billing/fee", "staging")
    site.rest.post(published + ":approve", {}, user=OPERATOR)
    site.root.post(published + ":publish", {})
    site.root.post(waiting + ":comment", {"text": "Why?"})
    scheduled = propose("shop/later", "default")
    site.root.post(scheduled + ":schedule", {"at": "2099-01-01T00:00:00Z"})
    return [{"path": path} for path in (published, waiting, scheduled)]


def write_long_changes(release: Release, site: Site) -> list[Request]:
    """An import that takes several transactions, an aborted rollout, and a directory."""
    if not has(release, "0.2"):
        return []
    site.run("import", "-", "--format", "json", "--below", "many/", user=ROOT_USER,
             stdin=json.dumps({f"key-{i}": i for i in range(130)}))
    site.run("rollout", "start", "checkout", '{"percentage": 60}', "--flag", user=ROOT_USER)
    rollout = "rollouts/%d" % site.root.get("rollouts")["items"][0]["id"]
    site.root.post(rollout + ":abort", {})
    wait_until(lambda: site.root.get(rollout)["state"] == "undone", 60, "the rollout has ended")
    requests: list[Request] = [{"path": "config/many/key-129"}, {"path": rollout}]
    if has(release, "0.4"):
        site.root.put("directories/ours", {"objects": ["config/dev/store/workers"]})
        change = {"key": "store/workers", "environment": "dev", "value": 4}
        requests.append({"path": "directories/theirs", "body": {"changes": [change]}})
    return requests


def write_credentials(release: Release, site: Site) -> list[Request]:
    def key_of(*words: str) -> dict[str, str]:
        return {"token": json.loads(site.run(*words, "--output", "json", user=ROOT_USER))["key"]}
    logins: tuple[dict, ...] = {"user": ANN}, key_of("service-account", "key", "add", "ci"), {}
    requests: list[Request] = [
        {"path": path, "login": login} for login in logins
        for path in ("config/shop/workers", "config/billing/rate", "secrets/db")]
    requests.append({"path": "/v3/auth/role/get", "body": {"role": "developer"}})
    if has(release, "0.4"):
        login = key_of("project", "key", "add", "store", "--environment", "dev")
        requests += [{"path": f"config/store/workers?environment={environment}", "login": login}
                     for environment in ("dev", "prod")]
        requests.append({"path": "me", "login": {"user": "gone:gone-password"}})
    return requests


def write_vault(release: Release, site: Site) -> list[Request]:
    login = {"token": json.loads(site.run("service-account", "key", "add", "admin", "--output",
                                          "json", user=ROOT_USER))["key"]}
    vault = site.vault_api.using(**login)
    vault.post("transit/keys/orders", {})
    sealed = vault.post("transit/encrypt/orders", {"plaintext": b64("order")})["data"]
    vault.post("transit/keys/orders/rotate", {})
    ids = {"role_id": vault.get("auth/approle/role/ann/role-id")["data"]["role_id"],
           "secret_id": vault.post("auth/approle/role/ann/secret-id", {})["data"]["secret_id"]}
    requests: list[Request] = [
        {"path": "secret/data/db"}, {"path": "auth/approle/login", "body": ids, "login": {}},
        {"path": "transit/decrypt/orders", "body": {"ciphertext": sealed["ciphertext"]}}]
    if has(release, "0.2"):
        vault.put("sys/policies/acl/db", {"policy": 'path "secret/*" { capabilities = ["read"] }'})
        vault.post("sys/mounts/team-kv", {"type": "kv", "options": {"version": "2"}})
        vault.post("team-kv/data/a", {"data": {"b": "c"}})
        requests += [{"path": "sys/policies/acl/db"}, {"path": "team-kv/data/a"}]
    return [{"client": "vault_api", "login": login, **request} for request in requests]


def write_local(release: Release, site: Site) -> list[Request]:
    """What each region keeps for itself."""
    run_all(release, site, LOCAL)
    site.root.post("/v3/lease/grant", {"ID": 7, "TTL": LEASE_SECONDS})
    site.run("put", "leased/key", site.name, "--lease", 7, user=ROOT_USER)
    site.root.post("/v3/kv/put", {"key": b64("plain/binary"), "value": b64(bytes(range(256)))})
    requests = [range_of("plain/"), range_of("leased/"),
                {"path": "/v3/lease/timetolive", "body": {"ID": 7, "keys": True}}]
    if has(release, "0.2"):
        site.consul_api.put("kv/consul/key?flags=42", b"value", user=ROOT_USER)
        requests += [{"path": "services/web?health=any"},
                     {"client": "consul_api", "path": "kv/consul/key"}]
    return requests


def write_shared(release: Release, home: Site) -> list[Request]:
    """What all regions share."""
    run_all(release, home, ACCESS + OBJECTS)
    requests: list[Request] = [{"path": path} for line in lines_for(release, READS)
                               for path in line.split()]
    contexts = [{"targetingKey": f"user-{i}", "country": "DE" if i else "FR"} for i in range(8)]
    requests += [{"path": f"/ofrep/v1/evaluate/flags/{flag}", "body": {"context": context}}
                 for flag, count in (("checkout", 8), ("theme", 2), ("beta", 2), ("banner", 1))
                 for context in contexts[:count]]
    requests += write_drafts(home) + write_long_changes(release, home)
    return requests + write_credentials(release, home) + write_vault(release, home)


def write_in_regions(release: Release, sites: list[Site]) -> list[Request]:
    """Values that each region writes, and that all share."""
    run_all(release, sites[0], REGIONS)
    for site in sites:
        run_all(release, site, f"put carts/{site.name} full\nvalue increase likes/post 2\n"
                               f"config set shop/from/{site.name} 1")
    return [range_of("carts/"), {"path": "keys/likes/post"}, {"path": "config?prefix=shop/from/"}]
