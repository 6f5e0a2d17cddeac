"""Rollouts while a region is lost, and rollbacks, the timeline and conflicts after its return."""
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any

import pytest

from lib.fleet import QUICK, Program
from lib.regions import Federation, Region, eventually, now

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def start(names: str) -> Iterator[Federation]:
    with Federation(args=QUICK, **dict.fromkeys(names.split(), 1)) as federation:
        regions = federation.join()
        eventually(lambda: all(r.get("regions")["upgraded"] for r in regions))
        yield federation


@pytest.fixture
def two() -> Iterator[Federation]:
    yield from start("eu us")


@pytest.fixture
def three() -> Iterator[Federation]:
    yield from start("eu us ap")


def client_of(federation: Federation, region: Region) -> Program:
    client = Program([region.door.endpoint], "default", "shop; host=" + region.name)
    federation.callback(client.close)
    return client


def roll_out(home: Region, key: str, value: str, **plan: Any) -> str:
    body = {"changes": [dict(key=key, value=value)], "bake_s": 0, **plan}
    return "rollouts/%d" % home.do("POST", "rollouts", body).json["id"]


def await_state(home: Region, path: str, state: str) -> None:
    eventually(lambda: home.get(path)["state"] in ("done", "undone"))
    assert home.get(path)["state"] == state, home.get(path)


@pytest.mark.parametrize("wave", [1, 3])
def test_a_running_rollout_finishes_without_the_lost_home(three: Federation, wave: int) -> None:
    eu, us, ap = three.regions
    clients = [client_of(three, region) for region in three.regions]
    path = roll_out(eu, "a", "new", gates=[dict(person=1)], away_s=1)
    for reached in range(wave + 1):
        eventually(lambda: f"wave {reached + 1} has 0 of 1" in eu.get(path).get("why", ""))
        if reached < wave:
            eu.do("POST", path + ":approve", {})
    three.settle()
    eu.door.kill()
    us.cli("region", "failover", "us")

    def approve() -> bool:
        us.ask("POST", path + ":approve", {})
        return us.get(path)["state"] in ("done", "undone")
    eventually(approve)
    assert us.get(path)["state"] == "done", us.get(path)
    eventually(lambda: all(c.values == dict(a="new") for c in clients[1:]))


def test_the_other_gates_and_regions_still_count(three: Federation) -> None:
    eu, us, ap = three.regions
    clients = [client_of(three, region) for region in (us, ap)]
    eu.door.kill()
    us.cli("region", "failover", "us")
    await_state(us, roll_out(us, "a", "bad"), "undone")
    await_state(us, roll_out(us, "a", "good"), "done")
    assert [c.values for c in clients] == [dict(a="good")] * 2
    ap.door.kill()
    us.door.kill()
    us.door.start().wait_ready()
    eventually(lambda: "has not heard from it since it started" in us.cli("region", "status"))
    path = roll_out(us, "a", "better")
    eventually(lambda: "region ap is silent" in str(us.get(path)))


def test_a_region_that_fails_after_an_idle_failover_is_not_lost(three: Federation) -> None:
    eu, us, ap = three.regions
    eu.door.kill()
    us.cli("region", "failover", "us")
    eventually(lambda: us.count("confman/resolved/ap/move"))
    ap.door.kill()
    us.door.kill()
    us.door.start().wait_ready()
    client_of(three, us)
    path = roll_out(us, "a", "new")
    eventually(lambda: us.get(path).get("why", "").endswith("region ap is silent")
               and "region eu" not in str(us.get(path)))


def test_a_join_is_no_late_write() -> None:
    with Federation(args=QUICK, eu=1, us=1) as federation:
        eu, us = federation.ready()
        eu.do("PUT", "config/app/a", dict(value="first"))
        old = time.time() + 2.5  # Time passes until the write would be late.
        eventually(lambda: time.time() > old)
        federation.join()
        eventually(lambda: all(r.get("regions")["upgraded"] for r in federation.regions))
        revision = us.door.revision()
        eu.do("PUT", "config/app/a", dict(value="second"))
        federation.settle()
        assert us.get("timeline?late=true")["items"] == []
        us.cli("rollback", str(revision), "app/a", "--consistency", "local")
        assert eu.get("config/app/a")["value"] == "first"


def test_a_restarted_member_does_not_understate_the_loss(two: Federation) -> None:
    eu, us = two.regions
    eu.door.kill()
    us.door.kill()
    us.door.start().wait_ready()
    assert "for an unknown time" in us.cli("region", "failover", "us", "--dry-run")


def test_a_late_write_counts_from_its_arrival(two: Federation) -> None:
    eu, us = two.regions
    for name in "pool", "other":
        eu.do("PUT", "config/app/" + name, dict(value="good"))
    two.settle()
    with two.without(eu):
        eu.do("PUT", "config/app/other", dict(value="late"))
        eu.do("PUT", "config/app/pool", dict(value="overwritten"))
        eu.do("PUT", "config/app/pool", dict(value="lost"))
        us.cli("region", "failover", "us")
        during = now()
        us.do("PUT", "config/app/pool", dict(value="bad"))
        last = now()
    event, = us.get("timeline?kind=config&since=" + last)["items"]
    assert event["changes"][0]["name"] == "app/other" and event["written_at"] < during
    assert us.get("timeline?kind=config&late=true")["items"] == [event]
    assert "arrived late" in us.cli("timeline")
    report = eu.cli("region", "recover")
    assert "applied: config app/other changed in default" in report
    assert "dropped: confman/config/default/app/pool: the same region wrote it again" in report

    def values_after_rollback(region: Region, at: str) -> list[str]:
        region.cli("rollback", at, "app/", "--prefix")
        return [region.get("config/app/" + name)["value"] for name in ("pool", "other")]
    returned = now()
    assert values_after_rollback(us, last) == ["bad", "good"]
    assert values_after_rollback(us, during) == ["good", "good"]
    assert values_after_rollback(us, returned) == ["bad", "late"]
    us.cli("rollback", during, "app/other")
    assert [us.get("config/app/" + name)["value"] for name in ("pool", "other")] == ["bad", "good"]


@pytest.mark.parametrize("others", [0, 600])
def test_a_region_that_was_away_refuses_its_outage(two: Federation, others: int) -> None:
    """With many other changes, the rollback is planned in steps."""
    eu, us = two.regions
    eu.do("PUT", "config/app/pool", dict(value="first"))
    before = now()
    two.settle()
    with two.without(eu):
        us.cli("region", "failover", "us")
        us.do("PUT", "config/app/pool", dict(value="second"))
        during = now()
        # Time passes until the write is late.
        eventually(lambda: next(r for r in eu.get("regions")["regions"]
                                if r["name"] == "us")["silent_ms"] > 7000)
    eu.cli("region", "failover", "eu")
    for i in range(others):
        eu.do("PUT", f"config/app/k{i}", dict(value=i))
    assert "was not the home" in eu.cli("rollback", during, "app/", "--prefix", status=1)
    assert eu.get("config/app/pool")["value"] == "second"
    eu.cli("rollback", before, "app/", "--prefix")
    assert [c["value"] for c in eu.get("config?prefix=app/")["items"]] == ["first"]


def test_a_switch_that_has_won_is_whole_and_not_offered(two: Federation) -> None:
    eu, us = two.regions
    for name in "plain", "edited":
        eu.cli("flag", "set", name, "--percentage", "100")
    two.settle()
    with two.without(eu):
        eu.cli("flag", "set", "edited", "--percentage", "50")
        us.cli("region", "failover", "us")
        for name in "plain", "edited":
            eu.cli("flag", "disable", name)
            us.cli("flag", "set", name, "--percentage", "10")
    assert us.get("flags/plain")["definition"] == dict(percentage=10, kill=True, enabled=False)
    assert "dropped: confman/flag/default/plain: it is in effect" in eu.cli("region", "recover")
    draft, = us.get("drafts")["items"]
    assert [(c["key"], c["value"]["percentage"])
            for c in us.get(f"drafts/{draft['id']}")["changes"]] == [("edited", 50)]


def test_a_restore_replaces_only_what_was_seen_and_keeps_it(two: Federation) -> None:
    eu, us = two.regions
    eu.cli("region", "share", "p/", "home")
    eu.cli("secret", "put", "db", "password=first")
    two.settle()
    with two.without(eu):
        eu.do("PUT", "keys/p/pool", "111")
        eu.cli("secret", "put", "db", "password=lost")
        us.cli("region", "failover", "us")
        for value in "222", "333":
            us.do("PUT", "keys/p/pool", value)
        us.cli("secret", "put", "db", "password=newer")

    def conflicts(why: str) -> dict[str, Any]:
        return {c["key"]: c for c in us.get("conflicts?region=*")["items"] if c["why"] == why}
    assert "restored: 0, left: 2" in eu.cli("region", "restore-all", "eu", status=1)
    pool = conflicts("moved")["p/pool"]
    us.do("PUT", "keys/p/pool", "444")
    target = f"conflicts/{pool['id']}:restore?region=*&force=true&unchanged_since="
    assert eu.ask("POST", target + pool["newest_stamp"]).status == 412
    assert us.ask("GET", "keys/p/pool").body == b"444"
    eu.do("POST", target + conflicts("moved")["p/pool"]["newest_stamp"])
    eu.cli("region", "restore-all", "eu", "--force")
    assert us.ask("GET", "keys/p/pool").body == b"111"
    assert "lost" in us.cli("secret", "get", "db", "--field", "password")
    assert len(conflicts("replaced")) == 2
    report = eu.cli("region", "recover")
    assert "left: 0" in report and "review" not in report
    for kept in conflicts("replaced").values():
        us.cli("region", "restore", kept["id"], "--force")
    assert us.ask("GET", "keys/p/pool").body == b"444"
    assert "newer" in us.cli("secret", "get", "db", "--field", "password")


def test_a_removed_secret_is_erased_from_what_a_restore_kept(two: Federation) -> None:
    eu, us = two.regions
    eu.cli("secret", "put", "db", "password=first")
    two.settle()
    with two.without(eu):
        eu.cli("secret", "put", "db", "password=lost")
        us.cli("region", "failover", "us")
        us.cli("secret", "put", "db", "password=newer")
    us.cli("region", "restore-all", "eu", "--force")
    kept, = us.get("conflicts")["items"]
    assert kept["why"] == "replaced" and "won" not in kept
    us.cli("secret", "remove", "db")
    assert "force" in us.cli("region", "restore", kept["id"], status=1)
    eventually(lambda: us.get("conflicts/" + kept["id"])["summary"].count("(destroyed)") == 2)
    us.cli("region", "restore", kept["id"], "--force")
    assert "newer" not in us.cli("secret", "get", "db", "--field", "password", status=1)


def test_a_restore_among_writers_keeps_at_most_one_value(two: Federation) -> None:
    eu, us = two.regions
    eu.cli("region", "share", "p/", "home")
    two.settle()
    with two.without(eu):
        for value in range(10):
            eu.do("PUT", "keys/p/pool", str(value))
        us.cli("region", "failover", "us")
        us.do("PUT", "keys/p/pool", "won")
    done = Event()

    def write() -> None:
        while not done.is_set():
            us.do("PUT", "keys/p/pool", "busy")

    def count_kept() -> int:
        return sum(c["why"] == "replaced" for c in us.get("conflicts")["items"])
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write) for _ in range(4)]
        try:
            for lost in us.get("conflicts")["items"]:
                before = count_kept()
                answer = us.ask("POST", f"conflicts/{lost['id']}:restore?force=true")
                assert answer.status in (200, 412) and count_kept() <= before + 1
        finally:
            done.set()
    for writer in writers:
        writer.result()
