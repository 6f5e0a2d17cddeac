"""Servers of the last release are replaced by today's, one at a time, under load. No acknowledged
write may be lost, and no client refused. pytest -s shows the counts."""
import os
import pathlib
import shlex
from collections.abc import Iterator
from unittest import mock

import pytest

from compat.upgrade_clients import clients
from compat.upgrade_cluster import Production, as_release
from compat.upgrade_load import Client, Load, accepted
from lib import manual
from lib.node import confman_bin, wait_until
from lib.regions import Federation, eventually
from lib.release import LAST, TABLE
from lib.restart import drive

KEY = "confman/transit-count/cluster-version"
HOLD = ("--hold-level", str(LAST.level))


@pytest.fixture
def production() -> Iterator[Production]:
    with Production() as cluster:
        cluster.set_up()
        yield cluster


def await_service(cluster: Production, load: Load) -> None:
    load.await_progress()
    cluster.change_the_applications()


def versions(cluster: Production) -> set[int]:
    return {cluster.read(member, "cluster")["level"] for member in cluster.members}


def await_migration(cluster: Production) -> None:
    wait_until(lambda: all(cluster.read(m, "cluster")["migrated"] for m in cluster.members), 60,
               "the cluster is migrated")


def check_the_sink(cluster: Production, load: Load) -> None:
    """Its target has each version of each config once."""
    level = str(cluster.change_the_applications())
    wait_until(lambda: cluster.receiver.content()["config", "lab", "tools/level"][1] == level, 60,
               "the sink has caught up")
    journal = cluster.receiver.journal()
    assert len(set(journal)) == len(journal)
    assert {("dev", f"shop/w/{n}", 1) for n in load.clients[0].acknowledged} <= set(journal)
    print(f"| {len(cluster.applications)} applications got all of {level} changes, and the sink "
          f"{len(journal)} versions, each once")


def roll_out(cluster: Production) -> None:
    """The release's applications take part in a rollout."""
    rollout = "rollouts/%d" % cluster.root.post("rollouts", {
        "changes": [{"key": "shop/app/level", "environment": "dev", "value": "rolled-out"}],
        "waves": [{"percent": 100}], "bake_s": 0})["id"]
    wait_until(lambda: cluster.root.get(rollout)["state"] in ("done", "undone"), 60, "it ends")
    assert cluster.root.get(rollout)["state"] == "done", cluster.root.get(rollout)


def test_members_are_upgraded_one_at_a_time(production):
    with Load(clients(production)) as load:
        for member in production.members:
            await_service(production, load)
            assert versions(production) == {LAST.level}
            member.restart()
        await_migration(production)
        assert versions(production) == {TABLE[-1].level}
        await_service(production, load)
        roll_out(production)
    load.check(f"three members, {LAST.name} to {TABLE[-1].name}")
    check_the_sink(production, load)


def test_members_go_back_while_the_version_is_held(production):
    with Load(clients(production)) as load:
        for member in production.members:
            await_service(production, load)
            member.restart(*HOLD)
        for member in production.members:
            await_service(production, load)
            assert versions(production) == {LAST.level}
            if member is production.members[1]:     # It leaves a log instead of a checkpoint.
                member.machine.process.kill()
                member.machine.process.wait()
                member.machine.process = None
            with as_release():
                member.restart()
        await_service(production, load)
    load.check(f"three members, {LAST.name} to {TABLE[-1].name} and back")
    check_the_sink(production, load)


class Operator:
    """Types the manual's commands. The test stands in for ssh, and installs the release."""

    def __init__(self, cluster: Production) -> None:
        self.cluster, self.commands, self.binary = cluster, 0, confman_bin()
        self.folder = pathlib.Path(cluster.site.folder, "bin")
        self.folder.mkdir()
        (self.folder / "ssh").write_text('#!/bin/sh\necho "restart $1"; read status\n')
        (self.folder / "ssh").chmod(0o700)

    def type(self, word: str, binary: str = "", *login: str) -> tuple[int, str]:
        def restart(name: str) -> None:
            with mock.patch.dict(os.environ, CONFMAN_BIN=binary):
                next(m for m in self.cluster.members if m.name == name).restart()
        [line] = [text for page, text in manual.recipes()
                  if page == "operate/upgrading.md" and word in text]
        machine = self.cluster.members[0].machine
        env = machine.env() | {"PATH": f"{self.folder}:{os.environ['PATH']}"}
        self.commands += 1
        return drive([self.binary, *login, *shlex.split(line)[1:]], restart, env=env)


def test_the_manual_upgrades_goes_back_and_finalizes(production):
    def expect(level: int, release: str, held: bool) -> None:
        await_service(production, load)
        assert versions(production) == {level}
        report = production.read(production.members[0], "doctor")
        assert {m.get("release", release)[:3] for m in report["members"]} == {release}
        assert ("held_version" in report) == held

    def succeed(word: str, binary: str = "", *login: str) -> None:
        status, printed = operator.type(word, binary, *login)
        assert status == 0, printed
    operator, new, first = Operator(production), TABLE[-1], production.members[0].machine
    password = ("--user", "root", "--password-file", production.site.password_file)
    with Load(clients(production)) as load:
        succeed("cluster restart", operator.binary, *password)
        expect(LAST.level, new.name, True)
        first.root("login", "--user", "root")
        succeed("cluster restart", LAST.binary())
        expect(LAST.level, LAST.name, False)
        assert "no key found" in first.run("get", KEY, *password, status=1).stderr
        succeed("cluster restart", operator.binary, *password)
        expect(LAST.level, new.name, True)
        succeed("cluster finalize", "", *password)
        await_migration(production)
        expect(new.level, new.name, False)
    load.check(f"{operator.commands} commands: up, back, up, finalize")
    check_the_sink(production, load)


def writer(name: str, regions: list, path: str, body: dict) -> Client:
    def is_stored(region, n: int) -> bool:
        return region.ask("GET", path % n).status == 200
    return Client(name, regions, lambda r, n: accepted(r.ask("PUT", path % n, body)), is_stored)


def test_regions_are_upgraded_with_the_home_last():
    with as_release():
        federation = Federation(eu=1, us=1)
    with federation:
        with as_release():
            home, other = regions = federation.join(fenced=True)
            home.cli("region", "share", "carts/", "replicated")
            home.cli("environment", "set", "lab")
            federation.settle()
        with Load([writer("config", regions, "config/%d?environment=lab",
                          {"value": 1}),
                   writer("secret", regions, "secrets/%d", {"data": {"a": "b"}}),
                   writer("replicated key", regions, "keys/carts/%d", {})]) as load:
            for region in other, home:
                load.await_progress()
                assert not other.count("confman/migrated/" + TABLE[-1].name)
                assert region.door.stop() == 0
                region.door.start().wait_ready()
            eventually(lambda: all(r.get("cluster")["migrated"] for r in regions), "migrated")
            load.await_progress()
        for region in regions:  # Regions replicate each prefix in order.
            for path, body in ("keys/carts/last-", {}), ("config/last-", {"value": 1}):
                region.do("PUT", path + region.name, body)
                eventually(lambda: all(r.ask("GET", path + region.name).status == 200
                                       for r in regions), "the last writes have arrived")
        load.check(f"two regions, {LAST.name} to {TABLE[-1].name}")
