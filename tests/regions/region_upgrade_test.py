"""Regions that are upgraded one at a time: their cluster version, load, and environments from older
releases."""
import http.client
import itertools
import os
import shutil
import threading
import unittest
from unittest import mock

import pytest

from lib.region_secrets import Readable, encrypt, put, rotate_all, take_home, transit
from lib.regions import PATIENCE, Federation, eventually, request
from lib.release import RELEASES

pytestmark = pytest.mark.cluster

HOLD = ["--hold-level", "11"]


def upgrade(region):
    region.door.stop()
    region.door.args = [a for a in region.door.args if a not in HOLD]
    region.door.start().wait_ready(PATIENCE)


@pytest.mark.check
class Upgrade(unittest.TestCase):
    """Regions use cluster version 12 among themselves only once all of them have it."""

    def test_opens_with_the_last_region_and_then_refuses_older_ones(self):
        f = self.enterContext(Federation(HOLD, eu=1, us=1, ap=1))
        eu, us, ap = f.ready()
        f.regions = [eu, us]
        f.join()
        upgrade(eu)
        f.settle()
        us.cli("config", "set", "a", "1")
        self.assertEqual([r.get("regions")["upgraded"] for r in (eu, us)], [False, False])
        self.assertIn("cluster version 12", eu.cli("region", "status"))

        upgrade(us)
        eventually(lambda: all(r.get("regions")["upgraded"] for r in (eu, us)))
        self.assertNotIn("cluster version 12", eu.cli("region", "status"))
        add = ("region", "add", "ap", "--peer", ap.peers[0])
        self.assertIn("Upgrade all its members", eu.cli(*add, status=1))
        self.assertFalse(eu.get("regions")["pending"])

        upgrade(ap)
        eu.cli(*add)
        self.assertTrue(ap.get("regions")["upgraded"])


class Writer(threading.Thread):
    """Writes through one region, and remembers what was acknowledged."""

    def __init__(self, region):
        super().__init__()
        self.region, self.done = region, threading.Event()
        self.keys, self.secrets, self.texts = [], [], []
        self.start()

    def run(self):
        for i in itertools.count():
            if self.done.wait(0.05):
                return
            name = "%s-%d" % (self.region.name, i)
            try:
                self.region.do("PUT", "keys/carts/" + name, name)
                self.keys.append(name)
                self.secrets.append(put(self.region, name))
                self.texts.append(encrypt(self.region, "orders"))
            except (AssertionError, OSError, http.client.HTTPException):
                continue    # this region or the home is restarting

    def wait_for_progress(self):
        wanted = len(self.texts) + 5
        eventually(lambda: len(self.texts) >= wanted, self.region.name + " accepts writes")

    def stop(self):
        self.done.set()
        self.join()


def conflicts(region):
    return {c["id"]: (c["key"], c.get("value")) for c in region.get("conflicts")["items"]}


@pytest.mark.soak
class UpgradeUnderLoad(Readable):
    """Regions of release 0.2 are upgraded one at a time, under load."""

    def test_everything_stays_readable(self):
        with mock.patch.dict(os.environ, CONFMAN_BIN=RELEASES["0.2"].binary()):
            f = self.enterContext(Federation(eu=1, us=1, ap=1))
            eu, us, ap = f.join()
            eu.cli("region", "share", "carts/", "replicated")
            secrets, texts = [put(eu, "first")], [encrypt(eu, "orders")]
            transit(eu, "keys/orders/rotate")
            rotate_all(eu)
            f.settle()
            with f.without(eu):
                take_home(us)
                # Each home makes its own key for the namespace. The release keeps only one.
                hidden = [put(eu, "eu?namespace=team")]
                secrets.append(put(us, "us?namespace=team"))
                for r in eu, us:
                    r.do("PUT", "keys/carts/both", r.name)
                    r.do("PUT", "config/both", dict(value=r.name))
        before = [conflicts(r) for r in f.regions]
        self.assertEqual({key for key, _ in before[1].values()} - {"confman/fence"},
                         {"carts/both", "confman/config/default/both", "confman/seal/team"})

        writers = [Writer(r) for r in f.regions]
        for w in writers:
            self.addCleanup(w.stop)
        for r in ap, eu, us:
            self.assertFalse(r.get("regions").get("upgraded"))
            r.door.stop()
            r.door.start().wait_ready(PATIENCE)
            for w in writers:
                w.wait_for_progress()
            r.cli("secret", "rotate")
            transit(r, "keys/orders/rotate")
            self.expect_readable(f.regions, secrets, texts)
        eventually(lambda: all(r.get("regions")["upgraded"] for r in f.regions))
        rotate_all(us)
        for w in writers:
            w.wait_for_progress()
            w.stop()
        f.settle()

        self.assertEqual([conflicts(r) for r in f.regions], before)
        self.assertIn("left: 0", ap.cli("region", "restore-all", "eu"))
        self.expect_readable(f.regions, secrets + hidden, texts)
        for w in writers:
            self.expect_readable(f.regions, w.secrets, w.texts)
            for r, name in itertools.product(f.regions, w.keys):
                r.sees("carts/" + name, name)
        for r in f.regions:
            self.assertEqual(r.get("config/both")["value"], "eu")
            r.cli("region", "repair")
            self.assertFalse({"repaired", "differs", "lost"}
                             & {a["kind"] for a in r.get("regions")["alarms"]})


# All regions agree on which environments come from release 0.1 or 0.2.

HOLD_LEGACY = ["--hold-level", "9"]
OWN = [("confman:prod/shop", {"host": "prod.db"})]


def sources(region):
    found = request(region.door.port, "GET", "/spring/shop/prod").json["propertySources"]
    return [(s["name"], s["source"]) for s in found if s["source"]]


def upgrade_from_legacy(region):
    member = region.door
    member.stop()
    at = member.args.index(HOLD_LEGACY[0])
    del member.args[at:at + 2]
    member.start()
    member.wait_ready()
    eventually(lambda: region.get("cluster")["level"] >= 32, "the cluster version has risen")


@pytest.mark.check
def test_the_home_region_is_upgraded_last():
    with Federation(HOLD_LEGACY, eu=1, us=1) as federation:
        eu, us = federation.join()
        eu.cli("config", "set", "shop/debug", "true")
        eu.cli("config", "set", "shop/host", "prod.db", "--environment", "prod")
        eventually(lambda: sources(us) == OWN)
        upgrade_from_legacy(us)
        assert sources(us) == OWN
        upgrade_from_legacy(eu)
        eventually(lambda: us.count("confman/legacy-environments") == 1, "the list has arrived")
        eu.do("DELETE", "config/shop/host?environment=prod")
        eventually(lambda: sources(us) != OWN)
        assert sources(eu) == sources(us) == []


@pytest.mark.check
@pytest.mark.parametrize("home_is_new", [False, True])
def test_an_upgraded_empty_cluster_can_become_a_region(home_is_new):
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.ready()
        for region in (us,) if home_is_new else (eu, us):
            region.door.stop()
            shutil.rmtree(region.door.data)
            region.door.args += HOLD_LEGACY
            region.door.start().wait_ready()
            upgrade_from_legacy(region)
            eventually(lambda: region.count("confman/migrated"))
        federation.join()
        eu.cli("config", "set", "k", "v")
        eventually(lambda: us.ask("GET", "config/k").status == 200)
        assert us.get("cluster")["migrated"]
        assert "entries repaired: 0" in eu.cli("region", "repair", "us")
