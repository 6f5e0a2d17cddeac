"""Two homes write after a forced move: versions stay unique, revocations win, and one request
lists the conflicts of all regions."""
import contextlib
import json
import unittest

import pytest

from lib.node import confman_only
from lib.regions import Federation, eventually

pytestmark = pytest.mark.check


@confman_only
class TwoHomes(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.all = Federation(eu=1, us=1, ap=1)
        cls.addClassCleanup(cls.all.close)
        cls.eu, cls.us, cls.ap = cls.all.join()
        eventually(lambda: all(r.get("regions")["upgraded"] for r in cls.all.regions))
        cls.eu.cli("region", "share", "carts/", "replicated")

    def setUp(self):
        if self.eu.ask("POST", "regions:home", dict(prefix="confman/", region="eu")).status == 200:
            self.all.settle()
        for c in self.conflicts():
            self.eu.cli("region", "discard", c["id"])

    def conflicts(self, query=""):
        return self.eu.get("conflicts?region=*" + query)["items"]

    @contextlib.contextmanager
    def two_homes(self):
        self.all.settle()
        with self.all.without(self.eu):
            self.us.cli("region", "home", "confman/", "us", "--force")
            yield

    def test_config_versions(self):
        self.eu.do("PUT", "config/k", dict(value="first"))
        with self.two_homes():
            old = self.eu.do("PUT", "config/k", dict(value="old"))
            new = self.us.do("PUT", "config/k", dict(value="new"))
            self.assertEqual(self.us.ask("PUT", "config/fresh", dict(value=1)).status, 201)
        self.assertEqual(new.status, 200)
        self.assertLess(new.json["version"], 2 ** 53)
        for answer, status in ((old, 412), (new, 200)):
            a = self.eu.ask("PUT", "config/k", dict(value="x"), if_match=answer.headers["etag"])
            self.assertEqual(a.status, status)
        self.assertEqual(a.json["version"], new.json["version"] + 1)

    def test_secret_versions(self):
        def put(region, text):
            return region.do("PUT", "secrets/db", dict(data=dict(p=text))).json["version"]

        first, second = put(self.eu, "first"), put(self.eu, "second")
        with self.two_homes():
            old = put(self.eu, "old")
            self.eu.cli("secret", "destroy", "db", "--versions", str(first))
            new = [put(self.us, "new"), put(self.us, "newer")]
            self.us.cli("secret", "destroy", "db", "--versions", str(second))
        self.assertEqual(new[1], new[0] + 1)
        self.assertNotIn(old, new)
        self.assertEqual(self.ap.get("secrets/db")["data"], dict(p="newer"))
        self.assertEqual(self.ap.ask("GET", "secrets/db?version=%d" % first).status, 404)
        self.assertEqual(self.eu.ask("PUT", "secrets/db?version=%d" % old,
                                     dict(data=dict(p="x"))).status, 412)
        self.us.cli("region", "restore", self.conflicts()[-1]["id"], "--force")
        self.assertEqual(self.us.get("secrets/db")["data"], dict(p="old"))
        self.assertEqual(self.us.ask("GET", "secrets/db?version=%d" % second).status, 404)
        self.assertGreater(put(self.us, "last"), new[1])

    def test_deleted_user_stays_deleted(self):
        self.eu.cli("user", "add", "bob:pw")
        self.eu.cli("role", "add", "ops")
        with self.two_homes():
            self.eu.cli("user", "delete", "bob")
            self.us.cli("user", "grant-role", "bob", "ops")
            exposed = self.eu.get("regions/eu:what-if-lost")
            self.assertNotIn("confman/revocation", json.dumps(exposed))
        for r in self.all.regions:
            self.assertNotIn("bob", r.cli("user", "list"))
        [c] = self.conflicts()
        self.assertEqual((c["key"], c["why"], c["lost"]["region"]), ("bob", "revoked", "us"))
        self.assertEqual(c["won"]["region"], "eu")
        self.eu.cli("user", "add", "bob:other")
        self.all.settle()
        self.assertIn("bob", self.ap.cli("user", "list"))

    def test_conflicts_of_all_regions(self):
        keys = ["carts/%d" % i for i in range(4)]
        with self.all.without(self.eu):
            for region in (self.eu, self.us):
                for key in keys:
                    region.do("PUT", "keys/" + key, region.name)
                region.do("PUT", "keys/carts/equal", "same")
        ids = [c["id"] for c in self.conflicts()]
        for region, gone in ((self.eu, ids[:3]), (self.us, ids[1:2])):
            for name in gone:
                region.ask("DELETE", "conflicts/" + name)
        found, token = [], ""
        while token is not None:
            page = self.eu.get("conflicts?region=*&limit=1&page_token=" + token)
            found += [c["key"] for c in page["items"]]
            token = page.get("next_page_token")
        self.assertEqual(found, keys)
        self.assertEqual(self.conflicts()[1]["regions"], ["ap"])
        with self.all.without(self.ap):
            self.assertIn("no answer from region ap", self.eu.cli("region", "conflicts"))
            self.assertEqual(self.eu.ask("GET", "conflicts/%s?region=*" % ids[1]).status, 503)
        self.eu.cli("region", "restore", ids[0])
        self.eu.cli("region", "restore", ids[2], "--region", "*")
        self.eu.cli("region", "discard", ids[1])
        self.all.settle()
        self.assertEqual(self.eu.do("GET", "keys/carts/2").body, b"eu")
        self.assertEqual([c["key"] for c in self.conflicts()], keys[3:])
        self.assertNotIn(ids[2], [c["id"] for c in self.ap.get("conflicts")["items"]])
        self.assertEqual(self.eu.ask("DELETE", "conflicts/%s?region=*" % ids[1]).status, 404)
        self.assertEqual(self.eu.ask("GET", "conflicts?region=us").status, 400)
