"""All regions agree on which environments come from release 0.1 or 0.2."""
import pytest

from lib.regions import Federation, eventually, request

pytestmark = pytest.mark.cluster

HOLD = ["--hold-level", "9"]
OWN = [("confman:prod/shop", {"host": "prod.db"})]


def sources(region):
    found = request(region.door.port, "GET", "/spring/shop/prod").json["propertySources"]
    return [(s["name"], s["source"]) for s in found if s["source"]]


def upgrade(region):
    member = region.door
    member.stop()
    at = member.args.index(HOLD[0])
    del member.args[at:at + 2]
    member.start()
    member.wait_ready()
    eventually(lambda: region.get("cluster")["level"] >= 32, "the cluster version has risen")


@pytest.mark.check
def test_the_home_region_is_upgraded_last():
    with Federation(HOLD, eu=1, us=1) as federation:
        eu, us = federation.join()
        eu.cli("config", "set", "shop/debug", "true")
        eu.cli("config", "set", "shop/host", "prod.db", "--environment", "prod")
        eventually(lambda: sources(us) == OWN)
        upgrade(us)
        assert sources(us) == OWN
        upgrade(eu)
        eventually(lambda: us.count("confman/legacy-environments") == 1, "the list has arrived")
        eu.do("DELETE", "config/shop/host?environment=prod")
        eventually(lambda: sources(us) != OWN)
        assert sources(eu) == sources(us) == []
