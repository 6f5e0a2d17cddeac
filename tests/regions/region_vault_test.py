"""Vault's API while the home region moves, or is ahead of the region that gets the request."""
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import permutations

import pytest

from lib.region_secrets import vault
from lib.regions import Federation, Region, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


@pytest.fixture(name="federation")
def three_regions() -> Iterator[Federation]:
    with Federation(eu=1, us=1, ap=1) as federation:
        call(federation.join()[0], "auth/approle/role/app", secret_id_num_uses=1)
        federation.settle()
        yield federation


def call(region: Region, path: str, method: str = "POST", **body: object) -> dict:
    answer = vault(region, path, method, **body)
    assert answer.status < 300, (region.name, path, answer)
    return answer.json["data"] if answer.body else {}


def new_login(region: Region) -> dict:
    return {"role_id": call(region, "auth/approle/role/app/role-id", "GET")["role_id"],
            "secret_id": call(region, "auth/approle/role/app/secret-id")["secret_id"]}


def test_writes_wait_for_a_planned_move_and_are_applied_once(federation: Federation) -> None:
    eu, us, _ = federation.regions
    done = threading.Event()

    def write(region: Region) -> None:
        version = 0
        while not done.wait(0.005):
            version += 1
            assert call(region, "secret/data/" + region.name, data={"a": 1})["version"] == version

    def log_in(region: Region) -> None:
        while not done.wait(0.005):
            call(region, "auth/approle/login", **new_login(region))

    call(eu, "secret/data/first", data={"a": 1})
    for a, b in permutations(federation.members, 2):
        federation.proxy.tell("delay", a.number, b.number, 40)
    with ThreadPoolExecutor(6) as pool:
        clients = [pool.submit(f, r) for f in (write, log_in) for r in federation.regions]
        try:
            for old, new in [(eu, us), (us, eu)] * 2:
                old.cli("region", "home", "confman/", new.name)
                for region in federation.regions:
                    new_login(region)
        finally:
            done.set()
        for client in clients:
            client.result()


def test_a_new_secret_id_works_in_another_region(federation: Federation) -> None:
    eu, us, ap = federation.regions
    for other in eu, ap:
        federation.proxy.tell("delay", other.door.number, us.door.number, 200)
    login = new_login(eu)
    call(us, "auth/approle/login", **login)
    for region in us, eu:
        refusal = vault(region, "auth/approle/login", **login)
        assert refusal.status == 400 and "x-confman-session" not in refusal.headers
    with federation.without(us):
        assert vault(us, "auth/approle/login", **login).status == 400


def test_a_full_region_says_why_it_cannot_confirm_a_write() -> None:
    with Federation(eu=1, us=1) as both:
        eu, us = both.join()
        call(eu, "secret/data/first", data={"a": 1})
        both.settle()
        us.door.stop()
        us.door.args.append("--store-bytes-max=1")
        us.door.start()
        eventually(lambda: "no space" in us.door.log())
        both.settle()
        answer = vault(us, "secret/data/second", "POST", data={"a": 2})
        assert answer.status == 504 and b"no space to receive" in answer.body, answer
        assert call(eu, "secret/data/second", "GET")["data"] == {"a": 2}
