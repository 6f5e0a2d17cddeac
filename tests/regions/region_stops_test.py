"""A stop wins, whichever side of a split said it, and a counter's lost total counts once."""
import contextlib
import datetime
import re

import pytest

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


@pytest.mark.parametrize("restores_between", [False, True])
def test_a_lost_total_counts_once_when_regions_rejoin_in_turn(restores_between: bool) -> None:
    def cut(a, b):
        federation.proxy.tell("cut", a.door.number, b.door.number)
        federation.proxy.tell("cut", b.door.number, a.door.number)

    def rejoin(region):
        eventually(lambda: re.search("ALARM (split|removed)", region.cli("region", "status")))
        region.cli("region", "rejoin", "--from", "eu")
        eventually(lambda: any(c["key"] == "n/a" for c in region.get("conflicts")["items"]))

    def value(region):
        return region.ask("GET", "keys/n/a").body

    with Federation(eu=1, us=1, ap=1) as federation:
        eu, us, ap = joined(federation)
        eu.cli("region", "share", "n/", "counter")
        eu.cli("value", "increase", "n/a", "100")
        federation.settle()
        cut(eu, us)
        cut(eu, ap)
        us.cli("region", "remove", "eu", "--force")
        eu.ask("DELETE", "regions/us?force=true&wait_ms=4000")
        eu.cli("region", "remove", "ap", "--force")
        ap.cli("value", "increase", "n/a", "50")
        eventually(lambda: value(us) == b"150")
        federation.proxy.tell("heal")
        cut(ap, us)
        cut(ap, eu)
        ap.cli("value", "increase", "n/a", "1")
        rejoin(us)
        if restores_between:
            lost, = (c for c in us.get("conflicts")["items"] if c["key"] == "n/a")
            eventually(lambda: us.ask("POST", f"conflicts/{lost['id']}:restore", {}).status == 200)
            eventually(lambda: value(eu) == b"150")
        federation.proxy.tell("heal")
        rejoin(ap)
        federation.settle()
        eu.cli("region", "restore-all", "ap")
        federation.settle()
        assert [value(r) for r in federation.regions] == [b"151"] * 3
        assert not [c for r in federation.regions for c in r.get("conflicts")["items"]]
