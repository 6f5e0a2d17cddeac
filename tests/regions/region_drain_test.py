"""Draining a region, and undoing that, while other changes are in progress."""
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.etcd_api import pb
from lib.region_secrets import vault
from lib.regions import PATIENCE, Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def test_a_drain_waits_for_the_keys_of_a_newly_shared_prefix() -> None:
    with Federation(eu=1, us=1) as federation, ThreadPoolExecutor() as pool:
        eu, us = federation.join()
        with contextlib.closing(us.door.api()) as api:
            for first in range(0, 60000, 100):
                api.Txn(pb.TxnRequest(success=[
                    pb.RequestOp(request_put=pb.PutRequest(key=b"r/%d" % i, value=b"v"))
                    for i in range(first, first + 100)]), timeout=PATIENCE)
        sharing = pool.submit(us.cli, "region", "share", "r/", "replicated")
        eventually(lambda: any(p["prefix"] == "r/" for p in us.get("regions")["prefixes"]))
        us.cli("region", "drain", "us", "--force")
        assert max(eu.get("regions")["groups"][0]["vector"].values()) >= 60000
        sharing.result()


def test_writes_do_not_resume_while_the_removal_is_pending() -> None:
    with Federation(eu=1, us=1, ap=1) as federation:
        eu, us, ap = federation.join()
        eu.cli("region", "share", "r/", "replicated")
        federation.settle()
        eventually(lambda: ap.door.metrics()["confman_region_outbox_bytes"] == 0)
        with federation.without(us):
            # Without --force, the removal is not proposed once us is known to be unreachable.
            assert "waits for us" in ap.cli("region", "remove", "ap", "--force", status=1)
            assert b"is pending" in ap.ask("POST", "regions:rejoin?wait_ms=200").body
            assert ap.ask("PUT", "keys/r/k", "lost").json["code"] == "region_drained"
            assert "does not publish" in ap.cli("region", "drain", "ap")
            ap.cli("region", "withdraw")
            ap.cli("region", "rejoin")
            ap.do("PUT", "keys/r/k", "kept")
        us.sees("r/k", "kept")


@pytest.mark.parametrize("event", ["undone", "expelled"])
def test_an_interrupted_drain_fails(event: str) -> None:
    with Federation(eu=1, us=1) as federation, ThreadPoolExecutor() as pool:
        eu, us = federation.join()
        eu.cli("region", "share", "r/", "replicated")
        eventually(lambda: us.ask("PUT", "keys/r/k", "v").status == 200)
        federation.proxy.tell("cut", us.door.number, eu.door.number)
        federation.proxy.tell("cut", eu.door.number, us.door.number)
        us.do("PUT", "keys/r/k", "unconfirmed")
        draining = pool.submit(us.cli, "region", "drain", "us", status=1)
        eventually(lambda: us.ask("PUT", "keys/r/k", "v").json.get("code") == "region_drained")
        if event == "undone":
            us.cli("region", "rejoin")
        else:
            eu.cli("region", "remove", "us", "--force")
        federation.proxy.tell("heal")
        assert event in draining.result()


def test_writes_do_not_resume_while_a_forced_removal_is_pending() -> None:
    with Federation(eu=1, us=1, ap=1) as federation:
        eu, us, ap = federation.join()
        eu.cli("region", "share", "r/", "replicated")
        eventually(lambda: ap.ask("PUT", "keys/r/k", "v").status == 200)
        ap.cli("region", "drain", "ap")
        with federation.without(us):
            assert "waits for us" in eu.cli("region", "remove", "ap", "--force", status=1)
            assert b"is pending" in ap.ask("POST", "regions:rejoin?wait_ms=200").body
            assert ap.ask("PUT", "keys/r/k", "lost").json["code"] == "region_drained"
            eu.cli("region", "withdraw")
            ap.cli("region", "rejoin")
            ap.do("PUT", "keys/r/k", "kept")


def test_writes_do_not_resume_while_the_removal_is_uncommitted() -> None:
    with Federation(eu=1, us=2) as federation, ThreadPoolExecutor() as pool:
        eu, us = federation.join()
        eu.cli("region", "share", "r/", "replicated")
        federation.settle()
        follower, us.door = sorted(us.members, key=lambda m: m.metrics()["etcd_server_is_leader"])
        eventually(lambda: us.door.metrics()["confman_region_outbox_bytes"] == 0)
        for m in us.members:
            federation.proxy.tell("cut", m.number, eu.door.number)
        # A withdrawn removal leaves the region drained, so the next one is a single log entry.
        remove = "DELETE", "regions/us?force=true&wait_ms=500"
        us.ask(*remove)
        us.cli("region", "withdraw")
        # The commit must take longer than the 250 ms for which the rejoin awaits a read index.
        federation.proxy.tell("delay", follower.number, us.door.number, 450)
        index = us.door.metrics()["confman_raft_last_index"]
        removal = pool.submit(us.ask, *remove)
        eventually(lambda: us.door.metrics()["confman_raft_last_index"] > index)
        us.ask("POST", "regions:rejoin?wait_ms=500")
        removal.result()
        assert us.ask("PUT", "keys/r/k", "lost").json.get("code") == "region_drained"


def test_a_forwarded_vault_write_names_the_drained_home() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()

        def write():
            return request(us.vault, "POST", "/v1/secret/data/a", dict(data=dict(a=1)))

        eventually(lambda: write().status == 200)
        eu.cli("region", "drain", "eu")
        refusal = write()
        assert refusal.status == 503 and b"the drained region is eu" in refusal.body


def test_a_drained_region_forwards_vault_writes_to_the_key_archive() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        vault(us, "sys/mounts/m", type="kv")
        vault(us, "m/a", password="1")
        archived = eu.count("confman/keyring/")
        us.cli("region", "drain", "us")
        assert vault(us, "sys/mounts/m", "DELETE").status == 204
        assert eu.count("confman/keyring/") > archived
        vault(us, "transit/keys/k")
        vault(us, "transit/keys/k/config", deletion_allowed=True)
        assert vault(us, "transit/keys/k", "DELETE").status == 204


def test_a_removed_region_finds_its_services_by_its_own_name() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        us.do("POST", "register", dict(service="web", port=80, ttl_s=0))
        us.cli("region", "drain", "us")
        eu.cli("region", "remove", "us")
        eventually(lambda: us.ask("GET", "services?region=eu").status == 404)
        assert b"web" in us.do("GET", "services?region=us").body
