"""The limits on deleting shared keys do not block revocations."""
import base64
import contextlib
import hashlib
import re
from collections.abc import Iterator

import pytest

from lib.issuer import Issuer
from lib.region_secrets import vault
from lib.regions import Federation, Region
from lib.regions import request as send

pytestmark = [pytest.mark.cluster, pytest.mark.check]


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


def test_the_roles_of_an_auth_method_count_once(federation: Federation, region: Region) -> None:
    name = region.name + "-roles"
    path, prefix = "sys/auth/" + name, f"confman/vault/data/auth:{name}/role/"
    call(region, path, type="approle")
    fill(federation, prefix, 1100)
    for count, status in ("1099", 428), ("1110", 204):
        headers = {"X-Vault-Token": "any", "confirm_deletions": count}
        assert send(region.vault, "DELETE", "/v1/" + path, None, headers).status == status
    assert count_keys(region, prefix) == 0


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
