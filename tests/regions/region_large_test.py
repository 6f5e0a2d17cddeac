"""A large change reaches other regions as one revision, wherever it was sent."""
import contextlib
import pathlib
from collections.abc import Iterator
from typing import Any

import pytest

from lib.etcd_api import pb
from lib.regions import Federation, Region, eventually, now
from lib.release import RELEASES

pytestmark = [pytest.mark.cluster, pytest.mark.check]

ABOVE_RAW_LIMIT = 10100
IMPORT = "import?format=json"


def values(prefix: str, count: int, value: str) -> dict[str, str]:
    return {f"{prefix}{i:05}": value for i in range(count)}


def changes(prefix: str, count: int, **fields: str) -> dict[str, Any]:
    return dict(changes=[dict(key=key, **fields) for key in values(prefix, count, "")])


def stored(region: Region, prefix: str, environment: str = "default") -> list[Any]:
    key = f"confman/config/{environment}/{prefix}".encode()
    with contextlib.closing(region.door.api()) as api:
        return list(api.Range(pb.RangeRequest(key=key, range_end=key + b"\xff"), timeout=60).kvs)


def assert_one_revision(federation: Federation, prefix: str, count: int, value: str,
                        environment: str = "default") -> None:
    federation.settle()
    for region in federation.regions:
        found = stored(region, prefix, environment)
        assert len(found) == count, region.name
        assert {kv.value for kv in found} == {value.encode()}, region.name
        assert len({kv.mod_revision for kv in found}) == 1, region.name


def publish(region: Region, body: dict[str, Any]) -> None:
    region.do("POST", "drafts/%d:publish" % region.do("POST", "drafts", body).json["id"], {})


@pytest.fixture(scope="module", name="federation")
def two_regions() -> Iterator[Federation]:
    with Federation(eu=1, us=1) as federation:
        federation.join()
        yield federation


def test_an_import_is_one_revision_in_each_region(federation: Federation) -> None:
    eu, us = federation.regions
    us.do("POST", IMPORT + "&change_log=why", values("big", ABOVE_RAW_LIMIT, "a"))
    assert_one_revision(federation, "big", ABOVE_RAW_LIMIT, "a")
    assert eu.count("confman/log/config/default/big") == ABOVE_RAW_LIMIT
    assert us.count("confman/log/config/default/big") == ABOVE_RAW_LIMIT


def test_each_kind_of_change_is_forwarded_to_the_home(federation: Federation) -> None:
    eu, us = federation.regions
    us.do("POST", "txn", changes("kinds/", 300, value="a"))
    assert_one_revision(federation, "kinds/", 300, "a")
    revision = stored(eu, "kinds/")[0].mod_revision
    us.do("PUT", "environments/prod", {})
    us.cli("promote", "kinds/", "--from", "default", "--to", "prod")
    assert_one_revision(federation, "kinds/", 300, "a", "prod")
    before = now()
    publish(us, changes("kinds/", 300, value="b"))
    assert_one_revision(federation, "kinds/", 300, "b")
    us.do("POST", "rollback", dict(prefix="kinds/", time=before))
    assert_one_revision(federation, "kinds/", 300, "a")
    assert stored(eu, "kinds/")[0].mod_revision > revision


@pytest.mark.parametrize("level", ["linearizable", "global_quorum"])
def test_a_repeated_change_is_applied_once(federation: Federation, level: str) -> None:
    eu, us = federation.regions
    path, body = f"{IMPORT}&consistency={level}", values(level, 300, "a")
    us.do("POST", path, body, idempotency_key="once")
    if level == "global_quorum":
        assert len(stored(us, level)) == 300
    eu.do("PUT", f"config/{level}00007", dict(value="later"))
    for region in eu, us:
        assert region.ask("POST", path, body, idempotency_key="once").json["code"] == \
            "region_repeated"
    assert eu.get(f"config/{level}00007")["value"] == "later"


def test_a_directory_can_wait_for_a_global_quorum(tmp_path: pathlib.Path) -> None:
    manifest = tmp_path / "confman.yaml"
    apply = ("apply", str(tmp_path), "--consistency", "GLOBAL_QUORUM")
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        manifest.write_text("{environment: default, configs: {k: 1}, roles: {r: {}}}")
        eu.cli(*apply)
        assert len(stored(us, "k")) == 1
        manifest.write_text("{environment: default, configs: {k: 2}}")
        with federation.without(us):
            assert "majority" in eu.cli(*apply, status=3)
        assert eu.get("config/k")["value"] == 1


def test_an_undo_names_the_same_change_everywhere(federation: Federation) -> None:
    us = federation.regions[1]
    us.do("POST", IMPORT, values("undone", 300, "a"))
    done = us.do("POST", IMPORT, values("undone", 300, "b")).json
    assert us.ask("POST", "rollback", dict(undo=done["revision"])).json["code"] == \
        "region_elsewhere"
    federation.settle()
    us.do("POST", "rollback", us.get("timeline?prefix=undone")["items"][0]["undo"])
    assert_one_revision(federation, "undone", 300, "a")


def test_a_mass_deletion_needs_a_confirmation(federation: Federation) -> None:
    eu, us = federation.regions
    eu.do("POST", IMPORT, values("mass", 4000, "a"))
    body = changes("mass", 4000, op="delete")
    assert "confirm_deletions=4000" in us.ask("POST", "txn", body).json["detail"]
    assert len(stored(eu, "mass")) == 4000
    us.do("POST", "txn?confirm_deletions=4000", body)
    federation.settle()
    assert not stored(us, "mass")


@pytest.mark.soak
def test_parts_share_one_confirmation_and_one_idempotency_key() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        eu.do("POST", IMPORT, values("p/z", 5000, "a"))
        # The deletions sort last, so the first part has none.
        path = IMPORT + "&prefix=p/&replace=true&parts=true"
        body = values("a", 25000, "a")
        assert "confirm_deletions=5000" in us.ask("POST", path, body).json["detail"]
        assert not stored(eu, "p/a")
        path += "&confirm_deletions=5000"
        us.do("POST", path, body, idempotency_key="once")
        assert us.ask("POST", path, body, idempotency_key="once").json["code"] == "region_repeated"
        assert_one_revision(federation, "p/", 25000, "a")


def test_a_rejection_undoes_a_large_publication_of_the_other_home() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        eventually(lambda: us.get("regions")["upgraded"])
        eu.do("POST", IMPORT, values("k", 3000, "good"))
        draft = "drafts/%d" % eu.do("POST", "drafts", changes("k", 3000, value="bad")).json["id"]
        federation.settle()
        with federation.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            us.cli("draft", "reject", draft.split("/")[1])
            eu.do("POST", draft + ":publish", {})
        eventually(lambda: eu.get(draft)["state"] == "rejected")
        federation.settle()
        for region in eu, us:
            assert {kv.value for kv in stored(region, "k")} == {b"good"}
        # The home never shows the publication to a reader or a watcher.
        assert len({kv.mod_revision for kv in stored(us, "k")}) == 1


def test_a_lost_change_is_recovered_as_one_draft() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        with federation.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            eu.do("POST", IMPORT + "&change_log=why", values("k", 300, "lost"))
            us.do("POST", IMPORT, values("k", 300, "won"))
        report = eu.do("POST", "regions:recover", {}).json
        assert (report["drafted"], len(report["drafts"]), report["left"]) == (300, 1, 0)
        assert_one_revision(federation, "k", 300, "won")
        us.do("POST", "drafts/%d:publish" % report["drafts"][0]["id"], {})
        assert_one_revision(federation, "k", 300, "lost")


@pytest.mark.soak
@pytest.mark.old_release
def test_a_region_that_is_not_upgraded_catches_up_by_key() -> None:
    with contextlib.ExitStack() as stack:
        with RELEASES["0.4"].running():
            federation = stack.enter_context(Federation(eu=1, us=3))
            eu, us = federation.join()
        eu.door.kill()
        eu.door.start().wait_ready(90)
        eventually(lambda: eu.get("cluster")["level"] >= 33)
        us.cli("member", "lead", us.door.name)
        eu.do("POST", IMPORT, values("big", ABOVE_RAW_LIMIT, "a"))
        eu.do("PUT", "config/later", dict(value="b"))
        federation.settle()
        for us.door in us.members:
            eventually(lambda: stored(us, "later"))
            assert len(stored(us, "big")) == ABOVE_RAW_LIMIT
        eventually(lambda: not us.get("regions")["alarms"], "no alarm remains")
