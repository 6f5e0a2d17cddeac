"""What write_data.py has a release store, and which reads of it are recorded.

Each kind of object is here once, in commands that all later releases took too. Nothing may expire,
because the data is opened years later. A line that starts with a release applies from that one on,
and with `<` in front only before it. One that ends with `< TEXT` gets that as its input."""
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
0.5 environment set implicit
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
0.5 project member add store operator --as auditor
0.5 environment add qa --parent dev --project store
0.5 config set workers 5 --type number --project store --environment qa
0.5 config set store/old-name moved --environment dev
0.5 config rename store/old-name store/new-name
0.5 project create partner --environments dev --owner bob
0.5 project share store config new-name --with partner
0.5 project metric set store failed --rate --margin 0.5%
0.5 segment set testers --users user-1 --project store --environment dev
0.5 flag set preview --rule 'segment testers' --public --project store --environment dev
0.5 secret put cache password=proposed --project store --environment prod --draft
0.5 issuer add ci https://ci.example --keys-file /dev/stdin < {"keys": [{"kty": "OKP", \
"crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}
0.5 project key add store --ci --issuer ci --subject repo:store
0.5 settings set notify-allow=127.0.0.1:9399
0.5 pki create internal --ttl 7300d
0.5 pki allow internal --project store --environment dev --names *.store.test --max-ttl 7200d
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
0.5 settings set history-keep=50 --reason sample
0.5 lock nightly --once-per 366d --project store --environment dev -- true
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
0.5 projects/store/environments projects/store/shares projects/store/metrics issuers pki/internal
0.5 config/store/workers?environment=store.qa config/store/new-name?environment=dev
0.5 segments?environment=dev flags/store.preview?environment=dev
"""

Request = dict[str, Any]


def lines_for(release: Release, text: str) -> Iterator[str]:
    for before, since, line in re.findall(r"^(?:(<?)(\d\.\d+) )?(.+)$", text, re.M):
        if not since or has(release, since) != bool(before):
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
    """An import of more than one ordinary transaction, an aborted rollout, and a directory."""
    if not has(release, "0.2"):
        return []
    parts = ["--parts"] * ((release.name, release.level) == ("0.5", 32))
    site.run("import", "-", "--format", "json", "--below", "many/", *parts, user=ROOT_USER,
             stdin=json.dumps({f"key-{i}": i for i in range(130)}))
    site.run("rollout", "start", "checkout", '{"percentage": 60}', "--flag", user=ROOT_USER)
    rollout = "rollouts/%d" % site.root.get("rollouts")["items"][0]["id"]
    site.root.post(rollout + ":abort", {})
    wait_until(lambda: site.root.get(rollout)["state"] == "undone", 60, "the rollout has ended")
    requests: list[Request] = [{"path": "config/many/key-129"}, {"path": rollout}]
    if has(release, "0.5"):
        site.root.post("apply", {"name": "ours", "objects": {"configs": {"dev/store/applied": 1}}})
        requests.append({"path": "apply?dry_run=true", "body": {
            "name": "theirs", "objects": {"configs": {"dev/store/applied": 2}}}})
    elif has(release, "0.4"):
        site.root.put("directories/ours", {"objects": ["config/dev/store/workers"]})
        change = {"key": "store/workers", "environment": "dev", "value": 4}
        requests.append({"path": "directories/theirs", "body": {"changes": [change]}})
    return requests


def write_for_projects(release: Release, site: Site) -> list[Request]:
    """What a project has had since 0.5, and takes more than a line."""
    if not has(release, "0.5"):
        return []

    def run(line: str) -> Any:
        return json.loads(site.run(*line.split(), "--output", "json", user=ROOT_USER))
    for name in "kept", "revoked":
        run(f"certificate issue {name}.store.test --project store --environment dev --dir {name} "
            "--ttl 7200d")
    issued = site.root.get("certificates?project=store")["certificates"]
    [serial] = [c["serial"] for c in issued if "revoked.store.test" in json.dumps(c)]
    site.root.post(f"certificates/{serial}/revoke", {})
    public = {"token": run("project key add store --public --environment dev")["key"]}
    for value in 1, 2:
        change = {"key": "store/rate", "environment": "prod", "value": value}
        draft = "drafts/%d" % site.root.post("drafts", {"title": "Rate", "changes": [change]})["id"]
        site.rest.post(draft + ":approve", {}, user=BOB)
        site.root.post(draft + ":publish", {})
    site.rest.post("rollback?emergency=outage",
                   {"key": "store/rate", "version": 1, "environment": "prod"}, user=BOB)
    # The tests cause no such event, so nothing is ever sent to this port.
    site.root.post("notifications?project=store", {
        "url": "https://127.0.0.1:9399/", "kind": "slack", "events": ["rotation.stuck"]})
    drafts = site.root.get("drafts?project=store")["items"]
    return [{"path": "certificates?project=store"}, {"path": "notifications?project=store"},
            {"path": "config/store/rate?environment=prod"},
            *({"path": "drafts/%d" % draft["id"]} for draft in drafts),
            {"path": "/ofrep/v1/evaluate/flags", "login": public,
             "body": {"context": {"targetingKey": "user-1"}}}]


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
    if has(release, "0.5"):
        requests.append({"path": "settings/history"})    # The run of the lock has expired by now.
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
    requests += write_for_projects(release, home)
    return requests + write_credentials(release, home) + write_vault(release, home)


def write_in_regions(release: Release, sites: list[Site]) -> list[Request]:
    """Values that each region writes, and that all share."""
    run_all(release, sites[0], REGIONS)
    for site in sites:
        run_all(release, site, f"put carts/{site.name} full\nvalue increase likes/post 2\n"
                               f"config set shop/from/{site.name} 1")
    return [range_of("carts/"), {"path": "keys/likes/post"}, {"path": "config?prefix=shop/from/"}]
