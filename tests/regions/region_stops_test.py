"""A stop wins, whichever side of a split said it, and a counter's lost total counts once."""
import contextlib
import datetime
import json
import re

import pytest

from lib.fleet import QUICK, Program
from lib.regions import Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def joined(federation):
    regions = federation.join()
    eventually(lambda: all(r.get("regions")["upgraded"] for r in regions))
    return regions


def set_flag(region, name, note):
    value = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on",
                 metadata=dict(note=note))
    region.do("POST", "txn", dict(changes=[dict(kind="flag", key=name, value=value)]))


def is_on(region, name):
    return "true" in region.cli("flag", "eval", name).split()[:2]


def schedule(region, draft, seconds):
    at = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=seconds)
    region.do("POST", draft + ":schedule", dict(at=at.strftime("%Y-%m-%dT%H:%M:%S.%fZ")))


@contextlib.contextmanager
def two_homes(federation, removed):
    eu, us = federation.regions
    federation.settle()
    with federation.without(eu):
        us.cli("region", "home", "confman/", "us", "--force")
        if removed:
            us.cli("region", "remove", "eu", "--force")
        yield
        if removed:
            federation.proxy.tell("heal")
            # Until eu has heard of its removal, a rejoin has nothing to do.
            eventually(lambda: "removed" in [a["kind"] for a in eu.get("regions")["alarms"]])
            eventually(lambda: eu.ask("POST", "regions:rejoin", {}).status < 300)


@pytest.mark.parametrize("removed", [False, True])
def test_stops_win_on_either_side(removed: bool) -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = joined(federation)
        cases = [(f"{stopper.name}-{verb}", stopper, other, verb)
                 for stopper, other in ((eu, us), (us, eu)) for verb in ("cancel", "reject")]
        drafts = {}
        for name, *_ in cases:
            set_flag(eu, name, "first")
            eu.do("PUT", f"config/{name}/set", dict(value="good"))
            eu.do("PUT", f"config/{name}/gone", dict(value="good"))
            changes = [dict(key=name + "/set", value="bad"), dict(key=name + "/new", value="bad"),
                       dict(op="delete", key=name + "/gone")]
            drafts[name] = "drafts/%d" % eu.do("POST", "drafts", dict(changes=changes)).json["id"]
            schedule(eu, drafts[name], 3600)
        with two_homes(federation, removed):
            for name, stopper, other, verb in cases:
                stopper.cli("flag", "disable", name)
                set_flag(other, name, "edited")
                stopper.cli("draft", verb, drafts[name].split("/")[1])
                if verb == "cancel":
                    other.do("POST", drafts[name] + ":publish", {})
                else:
                    schedule(other, drafts[name], 1)
            for name, _, other, _ in cases:
                eventually(lambda: other.get(drafts[name])["state"] == "published")

        def stops_hold():
            federation.settle()
            for region in eu, us:
                for name, _, _, verb in cases:
                    values = [region.ask("GET", f"config/{name}/{key}").json.get("value")
                              for key in ("set", "gone", "new")]
                    assert values == ["good", "good", None], (region.name, name)
                    assert region.get(drafts[name])["state"] == dict(
                        cancel="open", reject="rejected")[verb], (region.name, name)
                    assert not is_on(region, name), (region.name, name)

        stops_hold()
        us.cli("region", "restore-all", "eu", "--force")
        stops_hold()

        # Whoever knows of a stop can go on.
        us.cli("flag", "enable", "eu-cancel")
        changes = [dict(key="eu-cancel/set", value="wanted")]
        us.do("PUT", drafts["eu-cancel"], dict(changes=changes))
        us.do("POST", drafts["eu-cancel"] + ":publish", {})
        us.cli("region", "home", "confman/", "eu")
        federation.settle()
        for region in eu, us:
            assert is_on(region, "eu-cancel")
            assert region.get("config/eu-cancel/set")["value"] == "wanted"


@pytest.mark.parametrize("policy", ["counter", "bounded-counter"])
@pytest.mark.parametrize("restores_between", [False, True])
def test_a_lost_total_counts_once_when_regions_rejoin_in_turn(restores_between: bool,
                                                              policy: str) -> None:
    def cut(a, b):
        federation.proxy.tell("cut", a.door.number, b.door.number)
        federation.proxy.tell("cut", b.door.number, a.door.number)

    def rejoin(region):
        eventually(lambda: re.search("ALARM (split|removed)", region.cli("region", "status")))
        region.cli("region", "rejoin", "--from", "eu")
        eventually(lambda: any(c["key"] == "n/a" for c in region.get("conflicts")["items"]))

    def value(region):
        found = json.loads(region.ask("GET", "keys/n/a").body)
        return found if policy == "counter" else found["value"]

    with Federation(eu=1, us=1, ap=1) as federation:
        eu, us, ap = joined(federation)
        eu.cli("region", "share", "n/", policy)
        eu.cli("value", "increase", "n/a", "100")
        federation.settle()
        cut(eu, us)
        cut(eu, ap)
        us.cli("region", "remove", "eu", "--force")
        eu.ask("DELETE", "regions/us?force=true&wait_ms=4000")
        eu.cli("region", "remove", "ap", "--force")
        ap.cli("value", "increase", "n/a", "50")
        eventually(lambda: value(us) == 150)
        federation.proxy.tell("heal")
        cut(ap, us)
        cut(ap, eu)
        ap.cli("value", "increase", "n/a", "1")
        rejoin(us)
        if restores_between and policy != "counter":
            eventually(lambda: eu.ask("POST", "regions:recover", {}).status == 200)
        elif restores_between:
            lost, = (c for c in us.get("conflicts")["items"] if c["key"] == "n/a")
            eventually(lambda: us.ask("POST", f"conflicts/{lost['id']}:restore", {}).status == 200)
            eventually(lambda: value(eu) == 150)
        federation.proxy.tell("heal")
        rejoin(ap)
        federation.settle()
        if policy == "counter":
            eu.cli("region", "restore-all", "ap")
            federation.settle()
        else:
            recover(federation, eu)
        assert [value(r) for r in federation.regions] == [151] * 3
        assert not [c for r in federation.regions for c in r.get("conflicts")["items"]]


def recover(federation, region):
    eventually(lambda: region.ask("POST", "regions:recover", {}).status == 200)
    federation.settle()


@pytest.mark.parametrize("removed", [False, True])
def test_a_recovered_draft_keeps_a_flag_off(removed: bool) -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = joined(federation)
        set_flag(eu, "f", "first")
        with two_homes(federation, removed):
            set_flag(eu, "f", "edited")
            us.cli("flag", "disable", "f")
        recover(federation, eu)
        draft, = us.get("drafts")["items"]
        us.cli("draft", "publish", str(draft["id"]))
        assert "edited" in us.cli("flag", "get", "f", "--output", "json")
        assert not is_on(us, "f")


def test_recovery_offers_a_lost_segment() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = joined(federation)
        with two_homes(federation, True):
            eu.cli("segment", "set", "testers", "--users", "ann")
        recover(federation, eu)
        draft, = us.get("drafts")["items"]
        us.cli("draft", "publish", str(draft["id"]))
        assert "ann" in us.cli("segment", "get", "testers")


def test_recovery_drops_the_conflicts_of_merged_users() -> None:
    def set_password(region, user):
        region.do("POST", f"users/{user}?action=password", dict(password=region.name))

    with Federation(eu=1, us=1) as federation:
        eu, us = joined(federation)
        eu.cli("role", "add", "dev")
        for user in "eve", "mirrored", "granted", "passwords", "deleted":
            eu.cli("user", "add", user + ":first")
            if user != "granted":
                eu.cli("user", "grant-role", user, "dev")
        with two_homes(federation, removed=False):
            for user in "eve", "passwords", "deleted":
                set_password(eu, user)
            eu.cli("user", "revoke-role", "mirrored", "dev")
            eu.cli("user", "grant-role", "granted", "dev")
            for user in "mirrored", "granted", "passwords":
                set_password(us, user)
            us.cli("user", "revoke-role", "eve", "dev")
            us.cli("user", "delete", "deleted")
        federation.settle()
        assert "nothing: merged" in us.cli("region", "conflicts", "eve")
        recover(federation, eu)
        left = {c["key"] for c in us.get("conflicts?region=*")["items"]}
        assert left == {"granted", "passwords", "deleted"}
        for user in "eve", "mirrored", "granted":
            assert us.get("users/" + user)["roles"] == []


@pytest.mark.parametrize("removed", [False, True])
def test_a_lost_stop_ends_when_the_new_home_repeats_and_lifts_it(removed: bool) -> None:
    def stop(region, name, verb="cancel"):
        region.cli("flag", "disable", name)
        region.cli("draft", verb, drafts[name].split("/")[1])

    with Federation(eu=1, us=1) as federation:
        eu, us = joined(federation)
        drafts = {}
        for name in "earlier", "later", "rejected":
            set_flag(eu, name, "first")
            eu.do("PUT", "config/" + name, dict(value="old"))
            changes = [dict(key=name, value="new")]
            drafts[name] = "drafts/%d" % eu.do("POST", "drafts", dict(changes=changes)).json["id"]
            schedule(eu, drafts[name], 3600)
        with two_homes(federation, removed):
            stop(eu, "earlier")
            stop(eu, "rejected", "reject")
            for name in drafts:
                stop(us, name)
                us.cli("flag", "enable", name)
                schedule(us, drafts[name], 3600)
            stop(eu, "later")
            for name in drafts:
                set_flag(us, name, "edited")
                us.do("POST", drafts[name] + ":publish", {})
        recover(federation, eu)
        for region in eu, us:
            assert [(is_on(region, name), region.get(drafts[name])["state"],
                     region.get("config/" + name)["value"]) for name in drafts] == [
                (True, "published", "new"), (False, "open", "old"), (True, "rejected", "old")]


@pytest.mark.parametrize("removed", [False, True])
@pytest.mark.parametrize("old_home_stops", [False, True])
def test_large_values_are_undone_and_can_be_rolled_out_again(removed: bool,
                                                             old_home_stops: bool) -> None:
    """The markers of these values do not fit into the record of their transaction."""
    def roll_out(region):
        changes = [dict(key=key, value="new") for key in old]
        return "rollouts/%d" % region.do("POST", "rollouts", dict(
            changes=changes, bake_s=600, waves=[{}])).json["id"]

    def finish(region, rollout):
        eventually(lambda: region.ask("POST", rollout + ":next", {}) and
                   region.get(rollout)["state"] == "done")

    def values(region):
        return {key: region.get("config/" + key)["value"] for key in old}

    old = {key: key * 400_000 for key in "abc"}
    with Federation(args=QUICK, eu=1, us=1) as federation:
        eu, us = joined(federation)
        for region in eu, us:
            client = Program([region.door.endpoint], "default", "shop; host=" + region.name)
            federation.callback(client.close)
        for key, value in old.items():
            eu.do("PUT", "config/" + key, dict(value=value))
        rollout = roll_out(eu)
        stopper, other = (eu, us) if old_home_stops else (us, eu)
        with two_homes(federation, removed):
            stopper.do("POST", rollout + ":abort", {})
            finish(other, rollout)
        recover(federation, eu)
        for region in eu, us:
            eventually(lambda: region.get(rollout)["state"] == "undone" and values(region) == old)
        assert us.get("drafts")["items"] == []
        assert us.get("conflicts?region=*")["items"] == []
        finish(us, roll_out(us))
        federation.settle()
        assert values(eu) == dict.fromkeys(old, "new")
