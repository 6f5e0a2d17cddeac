"""Regions use cluster version 12 among themselves only once all of them have it."""
import unittest

import pytest

from lib.regions import PATIENCE, Federation, eventually

pytestmark = pytest.mark.cluster

HOLD = ["--hold-level", "11"]


def upgrade(region):
    region.door.stop()
    region.door.args = [a for a in region.door.args if a not in HOLD]
    region.door.start().wait_ready(PATIENCE)


@pytest.mark.check
class Upgrade(unittest.TestCase):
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
