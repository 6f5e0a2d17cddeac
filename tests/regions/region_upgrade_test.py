"""Regions that are upgraded one at a time: under load, and what an old region may do."""
import http.client
import itertools
import shutil
import threading

import pytest

from lib.backups import confman, save
from lib.node import Node
from lib.region_secrets import Readable, encrypt, put, rotate_all, take_home, transit
from lib.regions import PATIENCE, Federation, eventually
from lib.release import RELEASES

pytestmark = pytest.mark.cluster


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
@pytest.mark.old_release
class UpgradeUnderLoad(Readable):
    """Regions of release 0.2 are upgraded one at a time, under load."""

    def test_everything_stays_readable(self):
        with RELEASES["0.2"].running():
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


OWN = [("confman:prod/shop", {"host": "prod.db"})]


def sources(region):
    found = region.door.rest.ask("GET", "/spring/shop/prod").json["propertySources"]
    return [(s["name"], s["source"]) for s in found if s["source"]]


def upgrade(region):
    region.door.stop()
    region.door.start().wait_ready(PATIENCE)


@pytest.mark.soak
@pytest.mark.old_release
def test_an_old_home_region_replicates_until_it_is_upgraded_last(request):
    with RELEASES["0.2"].running():
        federation = Federation(eu=1, us=1).__enter__()
        request.addfinalizer(lambda: federation.__exit__(None, None, None))
        eu, us = federation.join()
    eu.do("PUT", "config/shop/debug", dict(value=True))
    upgrade(us)
    eu.do("PUT", "config/shop/later", dict(value=1))
    eventually(lambda: us.ask("GET", "config/shop/later").status == 200)
    eventually(lambda: all(r["health"] != "down" for r in us.get("regions")["regions"]))
    for words in ["failover", "us"], ["recover"]:
        assert "eu is below cluster version 33" in us.cli("region", *words, status=1)
    us.do("PUT", "roles/r", dict(permissions=[]))

    eu.do("PUT", "config/shop/host?environment=prod", dict(value="prod.db"))
    upgrade(eu)
    eventually(lambda: us.get("cluster")["migrated"])
    assert sources(eu) == sources(us) == OWN


@pytest.mark.check
@pytest.mark.parametrize("home_is_new", [False, True])
def test_an_upgraded_empty_cluster_can_become_a_region(home_is_new):
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.ready()
        for region in (us,) if home_is_new else (eu, us):
            region.door.stop()
            shutil.rmtree(region.door.data)
            region.door.args += ["--hold-level", "33"]
            region.door.start().wait_ready()
            del region.door.args[-2:]
            upgrade(region)
            eventually(lambda: region.count("confman/migrated"))
        federation.join()
        eu.cli("config", "set", "k", "v")
        eventually(lambda: us.ask("GET", "config/k").status == 200)
        assert us.get("cluster")["migrated"]
        assert "entries repaired: 0" in eu.cli("region", "repair", "us")


@pytest.mark.check
def test_a_joining_region_takes_the_markers_of_its_home() -> None:
    with Federation(["--hold-level", "33"], eu=1, us=1) as federation:
        eu, us = federation.ready()
        us.do("POST", "cluster/finalize")
        eventually(lambda: us.get("cluster")["migrated"])
        federation.join()
        assert us.count("confman/migrated") == 1 and not us.get("cluster")["migrated"]
        eu.do("POST", "cluster/finalize")
        eventually(lambda: us.get("cluster")["migrated"], "the migration has arrived")


def test_the_home_is_finalized_last() -> None:
    with Federation(["--hold-level", "33"], eu=1, us=1) as federation:
        eu, us = federation.join()
        refused = eu.ask("POST", "cluster/finalize")
        assert refused.status == 409 and "region us is not" in refused.json["detail"]
        assert eu.get("cluster")["level"] == 33
        copy = Node(args=["--hold-level", "33"])    # It cannot ask the other region.
        confman("snapshot", "restore", save(eu.door, "a.snap"), "--data-dir", copy.data, "--copy")
        with copy:
            assert copy.rest.post("cluster/finalize", None)["level"] == 34
        for region in us, eu:
            assert region.do("POST", "cluster/finalize").json["level"] == 34
        eventually(lambda: us.get("cluster")["migrated"], "the migration has arrived")
        assert us.count("confman/migrated") == 2
