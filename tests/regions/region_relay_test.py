"""Changes of the region table pass through a third region while a link is down."""
import unittest

import pytest

from lib.regions import Federation, eventually

pytestmark = pytest.mark.cluster


@pytest.mark.check
class TableRelay(unittest.TestCase):
    def test_changes_cross_a_broken_link(self):
        f = self.enterContext(Federation(eu=1, us=1, ap=3))
        eu, us, ap = f.join()
        for m in ap.members:
            for a, b in (eu.door, m), (m, eu.door):
                f.proxy.tell("cut", a.number, b.number)
                f.proxy.tell("reset", a.number, b.number)
        for r in eu, ap:
            eventually(lambda: any("through us" in a["text"] for a in r.get("regions")["alarms"]))

        def writes(region, key):
            eventually(lambda: region.ask("PUT", "keys/" + key, "v").status < 300)

        def rules(region):
            return {p["prefix"]: p for p in region.get("regions")["prefixes"]}

        eu.do("PUT", "keys/h/before", "v")
        eu.cli("region", "share", "h/", "home")
        ap.sees("h/before", "v")
        eventually(lambda: len({r.get("regions")["epoch"] for r in f.regions}) == 1)
        eu.cli("region", "home", "h/", "ap")
        self.assertEqual(rules(eu)["h/"]["home"], "ap")
        writes(ap, "h/moved")
        eu.cli("region", "unshare", "h/")
        eventually(lambda: "h/" not in rules(eu))
        eu.sees("h/moved", "v")
        ap.cli("region", "remove", "ap")
        eventually(lambda: [r["name"] for r in eu.get("regions")["regions"]] == ["eu", "us"])
