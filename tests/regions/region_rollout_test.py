"""Rollouts that reach a region which cannot write, and rollouts with two home regions."""
import contextlib
import glob
import os
import pathlib

import pytest

from lib.etcd_api import pb
from lib.fleet import QUICK, Program
from lib.regions import PATIENCE, Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


@contextlib.contextmanager
def regions(*args):
    """Yields the home region, another region, and a client of the latter."""
    with Federation(args=(*QUICK, *args), eu=1, us=1) as federation:
        eu, us = federation.join()
        eu.do("PUT", "config/a", dict(value="old"))
        federation.settle()
        with contextlib.closing(Program([us.door.endpoint], "default", "shop; host=h")) as client:
            yield eu, us, client


def start(home, bake_s):
    return "rollouts/%d" % home.do("POST", "rollouts", dict(
        changes=[dict(key="a", value="new")], bake_s=bake_s,
        waves=[dict(where=dict(region="us"))])).json["id"]


def start_baking(home):
    path = start(home, 600)
    eventually(lambda: home.get(path).get("bake_left_ms"))
    return path


def test_a_rollout_finishes_in_a_drained_region() -> None:
    with regions() as (eu, us, client):
        us.cli("region", "drain", "us")
        path = start(eu, 0)
        eventually(lambda: eu.get(path)["state"] == "done")
        assert client.values == dict(a="new")


@pytest.mark.parametrize("cause", ["drained", "full"])
def test_a_failed_gate_rolls_back(cause: str) -> None:
    with regions() as (eu, us, client):
        path = start_baking(eu)
        if cause == "drained":
            us.cli("region", "drain", "us")
        else:
            with contextlib.closing(us.door.api()) as api:
                member = api.Status(pb.StatusRequest(), timeout=PATIENCE).header.member_id
                api.Alarm(pb.AlarmRequest(action=1, memberID=member, alarm=pb.NOSPACE),
                          timeout=PATIENCE)
        us.do("POST", "subscribe/" + client.welcome["stream"],
              dict(type="ack", revision=client.revision, error="it crashes"))
        eventually(lambda: eu.get(path)["state"] == "undone")
        eventually(lambda: client.values == dict(a="old"))


def test_a_report_that_cannot_be_updated_holds_the_rollout() -> None:
    with regions("--hold-level", "29") as (eu, us, _):
        path = start_baking(eu)
        us.cli("region", "drain", "us")
        eventually(lambda: eu.get(path)["state"] == "held")
        assert "region us is not reporting: an operator has drained it" in eu.get(path)["why"]
        assert "bake_left_ms" not in eu.get(path)
        us.cli("region", "rejoin")
        eventually(lambda: eu.get(path).get("bake_left_ms"))


def test_each_fault_that_blocks_reports_holds_the_rollout() -> None:
    def corrupt(on):
        with contextlib.closing(us.door.api()) as api:
            member = api.Status(pb.StatusRequest(), timeout=PATIENCE).header.member_id
            api.Alarm(pb.AlarmRequest(action=1 if on else 2, memberID=member, alarm=pb.CORRUPT),
                      timeout=PATIENCE)

    def wrong_clock(on):
        new = pathlib.Path(clock + ".new")
        new.write_text("-30\n" if on else "+0\n")
        new.rename(clock)

    def fenced(on):
        for other in eu, ap:
            federation.proxy.tell("delay", us.door.number, other.door.number, 2600 * on)

    def no_space(on):
        us.door.kill()
        us.door.command = (command + ["--store-bytes-max", "1"] * on).copy
        us.door.start().wait_ready(PATIENCE)

    with Federation((*QUICK, "--region-failover-seconds=600"), eu=1, us=1, ap=1) as federation:
        eu, us, ap = federation.ready()
        clock = us.door.folder + "/clock"
        library, = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        command = ["env", "LD_PRELOAD=" + library, "FAKETIME_DONT_FAKE_MONOTONIC=1",
                   "FAKETIME_NO_CACHE=1", "FAKETIME_TIMESTAMP_FILE=" + clock,
                   "ASAN_OPTIONS=verify_asan_link_order=0:" + os.getenv("ASAN_OPTIONS", ""),
                   *us.door.command()]
        wrong_clock(False)
        no_space(False)
        federation.join()
        us.cli("region", "share", "orders/", "home")    # Only a home can be fenced.
        path = start_baking(eu)
        for fault, why in ((corrupt, "its CORRUPT alarm"), (wrong_clock, "its leader's clock"),
                           (no_space, "its leader has no space"), (fenced, "it is a home")):
            fault(True)
            eventually(lambda: "region us is not reporting: " + why in str(eu.get(path)), why)
            eventually(lambda: eu.get(path)["state"] == "held")
            assert "bake_left_ms" not in eu.get(path)
            fault(False)
            eventually(lambda: eu.get(path).get("bake_left_ms"))


def test_a_drained_region_is_removed_during_a_rollout() -> None:
    with regions() as (eu, us, _):
        start_baking(eu)
        us.cli("region", "drain", "us")
        us.cli("region", "remove", "us")
        eventually(lambda: len(eu.get("regions")["regions"]) == 1)


def test_two_homes_agree_on_how_a_rollout_ended() -> None:
    def act(region, path, verb):
        def done():
            region.ask("POST", path + ":next", {})
            return region.get(path)["state"] == "done"
        if verb == "finish":
            eventually(done)
        elif verb == "overwrite":
            act(region, path, "abort")
            region.do("PUT", f"config/k{paths.index(path)}", dict(value="direct"))
        else:
            region.do("POST", f"{path}:{verb}", dict(why="said " + region.name))

    def propose(key):
        return eu.do("POST", "drafts", dict(changes=[dict(key=key, value="new")])).json["id"]

    def roll(region, **what):
        return "rollouts/%d" % region.do(
            "POST", "rollouts", dict(what, bake_s=600, waves=[{}])).json["id"]

    # What the old and the new home do, and the final states of the rollout and the draft.
    cases = [("abort", "pause", "undone", None), ("abort", "pause", "undone", "rejected"),
             ("abort", "finish", "undone", "rejected"), ("finish", "pause", "done", "published"),
             ("finish", "abort", "undone", "rejected"), ("pause", "pause", "paused", "rolling"),
             ("finish", "overwrite", "undone", "rejected")]
    with Federation(args=QUICK, eu=1, us=1) as federation:
        eu, us = federation.join()
        eventually(lambda: eu.get("regions")["upgraded"] and us.get("regions")["upgraded"])
        client = Program([us.door.endpoint], "default", "shop; host=h")
        federation.callback(client.close)
        drafts = [case[3] and propose(f"k{i}") for i, case in enumerate(cases)]
        paths = [roll(eu, draft=d) if d else roll(eu, changes=[dict(key=f"k{i}", value="new")])
                 for i, d in enumerate(drafts)]
        twice, edited = propose("twice"), propose("edited")
        eventually(lambda: all(f"k{i}" in client.values for i in range(len(cases))))
        federation.settle()
        with federation.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            # In reverse, so that the cases that must not change are replicated first.
            for path, case in reversed(list(zip(paths, cases))):
                act(eu, path, case[0])
                act(us, path, case[1])
            lost, won = roll(eu, draft=twice), roll(us, draft=twice)
            us.do("PUT", f"drafts/{edited}", dict(changes=[dict(key="edited", value="newer")]))
            outdated = roll(eu, draft=edited)
        for region in us, eu:
            for i, (_, _, state, draft_state) in enumerate(cases):
                eventually(lambda: region.get(paths[i])["state"] == state, str(cases[i]))
                assert not drafts[i] or region.get(f"drafts/{drafts[i]}")["state"] == draft_state
                stored = region.ask("GET", f"config/k{i}?stable=true").json.get("value")
                assert (stored == "new") == (state == "done")
            assert region.get(paths[0])["why"] == "said eu"
            eventually(lambda: region.get(lost)["state"] == "undone")
            assert region.get(won)["state"] != "undone"
            eventually(lambda: region.get(outdated)["state"] == "undone")
            assert region.get(f"drafts/{edited}")["state"] == "rejected"
        eventually(lambda: not {"k0", "k1"} & set(client.values))
        # The tick that adopted a completion must not have revived an aborted rollout.
        assert [us.get(path)["state"] for path in paths] == [case[2] for case in cases]
