"""The streams between regions: large records and deletions, relays through a third region, and
lag."""
import base64
import contextlib
import hashlib
import json
import os
import re
import shutil
import unittest
from collections.abc import Iterator

import pytest

from lib.backups import copy_disk
from lib.etcd_api import pb
from lib.issuer import Issuer
from lib.region_secrets import vault
from lib.regions import PATIENCE, Federation, Region, eventually, request, request as send, shared

pytestmark = pytest.mark.cluster

LONG_KEY = "s/" + "k" * 78000


def on_set(region, method, **fields):
    body = {name: base64.b64encode(text.encode()).decode()
            for name, text in dict(fields, key=LONG_KEY).items()}
    return request(region.door.port, "POST", "/v3/kv/" + method, body)


def add(region, elements):
    return on_set(region, "put", value=json.dumps({"add": [str(i) for i in elements]}))


def set_size(region):
    found = on_set(region, "range").json.get("kvs")
    return len(json.loads(base64.b64decode(found[0]["value"]))) if found else 0


@pytest.mark.check
class LargeRecordTest(unittest.TestCase):
    """No write makes a record that blocks its region's stream."""

    def start(self, *args):
        federation = self.enterContext(Federation(args=args, eu=1, us=1))
        eu, us = federation.join()
        eu.cli("region", "share", "s/", "set")
        eu.cli("region", "share", "r/", "replicated")
        federation.settle()
        return eu, us

    def assert_too_large(self, answer):
        self.assertGreaterEqual(answer.status, 400)
        self.assertIn(b"too large to replicate", answer.body)

    def assert_stream_flows(self, eu, us):
        eu.do("PUT", "keys/r/later", "1")
        us.sees("r/later", "1")

    def test_set_with_a_long_key(self):
        eu, us = self.start()
        self.assert_too_large(add(eu, range(1000)))
        self.assertEqual(set_size(eu), 0)
        for first in (0, 200):
            self.assertEqual(add(eu, range(first, first + 200)).status, 200)
        self.assert_too_large(on_set(eu, "deleterange"))
        self.assert_stream_flows(eu, us)
        self.assertEqual((set_size(eu), set_size(us)), (400, 400))

    def test_large_value(self):
        eu, us = self.start("--request-bytes-max", str(64 << 20))
        self.assert_too_large(eu.ask("PUT", "keys/r/k", bytes(29 << 20)))
        self.assert_stream_flows(eu, us)


# The limits on deleting shared keys do not block revocations.


@pytest.fixture(name="federation", scope="module")
def two_regions() -> Iterator[Federation]:
    with Federation(eu=1, us=1) as federation:
        federation.join()
        yield federation


@pytest.fixture(name="region", params=[0, 1], ids=["home", "other"])
def each_region(federation: Federation, request) -> Region:
    return federation.regions[request.param]


def call(region: Region, path: str, method: str = "POST", **body: object) -> dict:
    answer = vault(region, path, method, **body)
    assert answer.status < 300, answer
    return answer.json["data"] if answer.body else {}


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def fill(federation: Federation, prefix: str, count: int, value: str = "{}") -> None:
    """Writes the keys directly, which is much quicker than one Vault request for each."""
    for first in range(0, count, 100):
        puts = [{"request_put": {"key": encode(f"{prefix}{i:064}"), "value": encode(value)}}
                for i in range(first, first + 100)]
        port = federation.regions[0].door.port
        assert send(port, "POST", "/v3/kv/txn", {"success": puts}).status == 200
    federation.settle()


def count_keys(region: Region, prefix: str) -> int:
    body = {"key": encode(prefix), "range_end": encode(prefix + "~"), "count_only": True}
    return int(send(region.door.port, "POST", "/v3/kv/range", body).json.get("count", 0))


@pytest.mark.check
def test_disabling_a_large_mount_can_be_confirmed(federation: Federation, region: Region) -> None:
    path, prefix = "sys/mounts/" + region.name, f"confman/secret/{region.name}/"
    call(region, path, type="kv")
    fill(federation, prefix, 1100)
    refusal = vault(region, path, "DELETE")
    assert refusal.status == 428
    count = int(re.findall(r"confirm_deletions=(\d+)", refusal.json["errors"][0])[0])
    for value, status in ("all", 400), (count - 1, 428), (count, 204):
        assert vault(region, f"{path}?confirm_deletions={value}", "DELETE").status == status
    assert count_keys(region, prefix) == 0


@pytest.mark.check
def test_the_roles_of_an_auth_method_count_once(federation: Federation, region: Region) -> None:
    name = region.name + "-roles"
    path, prefix = "sys/auth/" + name, f"confman/vault/data/auth:{name}/role/"
    call(region, path, type="approle")
    fill(federation, prefix, 1100)
    for count, status in ("1099", 428), ("1110", 204):
        headers = {"X-Vault-Token": "any", "confirm_deletions": count}
        assert send(region.vault, "DELETE", "/v1/" + path, None, headers).status == status
    assert count_keys(region, prefix) == 0


@pytest.mark.check
@pytest.mark.parametrize("path", ["auth/{}/role/app", "sys/auth/{}"])
def test_secret_ids_count_against_no_limit(federation: Federation, region: Region,
                                           path: str) -> None:
    name = region.name + path[:3]
    prefix = f"confman/vault/secret-id/auth:{name}/app/"
    call(region, "sys/auth/" + name, type="approle")
    call(region, f"auth/{name}/role/app", token_policies="default")
    login = {"role_id": call(region, f"auth/{name}/role/app/role-id", "GET")["role_id"],
             "secret_id": call(region, f"auth/{name}/role/app/secret-id")["secret_id"]}
    fill(federation, prefix, 10000)
    assert count_keys(region, prefix) == 10001
    call(region, f"auth/{name}/login", **login)
    call(region, path.format(name), "DELETE")
    assert count_keys(region, prefix) == 0
    assert vault(region, f"auth/{name}/login", **login).status in (400, 403, 404)


@pytest.mark.check
def test_no_secret_id_is_destroyed_before_the_confirmation(federation: Federation,
                                                           region: Region) -> None:
    name = region.name + "-large"
    path, prefix = "sys/auth/" + name, f"confman/vault/secret-id/auth:{name}/app/"
    secret_ids = 9100 if region.name == "eu" else 8900  # more and fewer than one step
    call(region, path, type="approle")
    fill(federation, f"confman/vault/data/auth:{name}/role-id/", 1200)
    fill(federation, prefix, secret_ids)
    refusal = vault(region, path, "DELETE")
    assert (refusal.status, count_keys(region, prefix)) == (428, secret_ids)
    raw = {"key": encode(prefix), "range_end": encode(prefix + "~")}
    home = federation.regions[0]
    assert "confirm" in str(send(home.door.port, "POST", "/v3/kv/deleterange", raw).json)
    assert count_keys(region, prefix) == secret_ids
    confirmation = re.findall(r"confirm_deletions=\d+", refusal.json["errors"][0])[0]
    call(region, f"{path}?{confirmation}", "DELETE")
    assert count_keys(region, prefix) == 0


@pytest.mark.check
def test_a_back_channel_logout_counts_against_no_limit(monkeypatch) -> None:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with contextlib.closing(Issuer()) as issuer, Federation(
            ["--oidc-issuer", issuer.url, "--oidc-client-id", "confman"], eu=1, us=1) as federation:
        us = federation.join()[1]
        subject = hashlib.sha256(f"{issuer.url} ann".encode()).hexdigest()[:32]
        prefix = f"confman/revoked/session:{subject}:{'0' * len(subject)}:"
        fill(federation, prefix, 1200, str(2 ** 43))
        federation.regions[0].door.kill()  # The home region would end some of the sessions itself.
        us.do("POST", "logout/oidc", "logout_token=" + issuer.logout_token(sub="ann"))
        assert count_keys(us, prefix) == 0


def start(region):
    region.door.start().wait_ready(PATIENCE)


@pytest.mark.check
class Fork(unittest.TestCase):
    """A region catches up from a third region that has lost its outbox."""

    def test_a_value_replaced_after_a_disk_revert_becomes_a_conflict(self):
        f = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        eu.cli("region", "share", "r/", "replicated")
        f.settle()
        eu.door.stop()
        ap.door.stop()
        copy_disk(ap.door.data, ap.door.data + ".old")
        start(ap)
        ap.do("PUT", "keys/r/k", "lost")
        us.sees("r/k", "lost")
        us.door.stop()

        ap.door.kill()
        ap.door.wipe()
        os.rename(ap.door.data + ".old", ap.door.data)
        start(ap)
        start(eu)
        keys = ["a", "b", "c", "d", "k"]
        for key in keys:
            ap.do("PUT", "keys/r/" + key, "new")
        eu.sees("r/k", "new")
        ap.door.stop()
        eu.door.stop()
        shutil.rmtree(eu.door.data + "/outbox")

        start(eu)
        start(us)
        eventually(lambda: shared(us.door) == dict.fromkeys(keys, "new"), "us has caught up")
        eventually(lambda: "without verifying" in str(us.get("regions")["alarms"]))
        with contextlib.closing(us.door.api()) as api:
            alarm, replaced = (api.Range(pb.RangeRequest(key=key), timeout=PATIENCE).kvs[0]
                               for key in (b"confman/failover/lost/us/4", b"r/k"))
        self.assertLess(alarm.create_revision, replaced.mod_revision)
        conflict, = eventually(lambda: us.get("conflicts")["items"], "the conflict")
        us.cli("region", "restore", conflict["id"])
        eu.sees("r/k", "lost")


@pytest.mark.check
class TableRelay(unittest.TestCase):
    """Changes of the region table pass through a third region while a link is down."""

    def test_changes_cross_a_broken_link(self):
        f = self.enterContext(Federation(eu=1, us=1, ap=3))
        eu, us, ap = f.join()
        for m in ap.members:
            for a, b in (eu.door, m), (m, eu.door):
                f.proxy.tell("cut", a.number, b.number)
                f.proxy.tell("reset", a.number, b.number)
        for r in eu, ap:
            eventually(lambda: any("through us" in a["text"] for a in r.get("regions")["alarms"]))

        def writes(region, key):
            eventually(lambda: region.ask("PUT", "keys/" + key, "v").status < 300)

        def rules(region):
            return {p["prefix"]: p for p in region.get("regions")["prefixes"]}

        eu.do("PUT", "keys/h/before", "v")
        eu.cli("region", "share", "h/", "home")
        ap.sees("h/before", "v")
        eventually(lambda: len({r.get("regions")["epoch"] for r in f.regions}) == 1)
        eu.cli("region", "home", "h/", "ap")
        self.assertEqual(rules(eu)["h/"]["home"], "ap")
        writes(ap, "h/moved")
        # It is refused until eu has finished its part of the move, which may be after ap's write.
        eventually(lambda: eu.door.cli.run("region", "unshare", "h/").returncode == 0)
        eventually(lambda: "h/" not in rules(eu))
        eu.sees("h/moved", "v")
        ap.cli("region", "remove", "ap")
        eventually(lambda: [r["name"] for r in eu.get("regions")["regions"]] == ["eu", "us"])


@pytest.mark.soak
class Lag(unittest.TestCase):
    """The region that writes notices that another one has fallen behind."""

    def test_doctor_names_a_region_that_answers_but_does_not_apply(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        eu.cli("region", "share", "big/", "replicated")
        both.settle()

        def reported():
            return b"Region us is more than 10 seconds behind" in eu.ask("GET", "doctor").body

        def restart(args):
            us.door.stop()
            us.door.args = args
            us.door.start().wait_ready()

        usual = us.door.args
        restart(usual + ["--store-bytes-max", "1MB"])
        both.settle()
        self.assertFalse(reported())
        for i in range(40):
            eu.do("PUT", "keys/big/%d" % i, "x" * 100000)
        eventually(lambda: any(
            r["unconfirmed"] for r in eu.get("regions")["regions"] if not r["self"]))
        eu.do("PUT", "keys/big/last", "x")
        eventually(reported, "doctor reports it")
        restart(usual)
        eventually(lambda: not reported(), "the finding ends")
