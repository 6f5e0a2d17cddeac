"""Operators correct the region table and drain regions, and are stopped before they lose data."""
import contextlib
import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from lib.etcd_api import pb
from lib.region_secrets import vault
from lib.regions import PATIENCE, SESSION, Federation, Region, eventually, request

pytestmark = pytest.mark.cluster


# Operators correct the region table, and are stopped before they lose data.


def prefix(region, name):
    return next((p for p in region.get("regions")["prefixes"] if p["prefix"] == name), None)


@pytest.mark.check
class Table(unittest.TestCase):
    all: Federation
    eu: Region
    us: Region
    ap: Region

    @classmethod
    def setUpClass(cls):
        cls.all = cls.enterClassContext(Federation(eu=1, us=1, ap=1))
        cls.eu, cls.us, cls.ap = cls.all.join()

    def tearDown(self):
        self.all.settle()

    def test_the_last_copy_needs_force(self):
        self.ap.cli("region", "share", "only/", "replicated", "ap")
        for verb in ("drain", "remove"):
            self.assertIn("complete copy of only/", self.eu.cli("region", verb, "ap", status=1))
            self.assertIn("complete copy of only/",
                          self.eu.cli("region", verb, "ap", "--dry-run", status=1))
        self.ap.cli("put", "only/a", "1")
        self.assertIn("no other region has the prefix only/",
                      self.ap.cli("region", "what-if-lost", "ap"))
        self.eu.cli("region", "drain", "ap", "--force")
        eventually(lambda: "To undo the drain" in str(self.eu.get("regions")["alarms"]))
        self.assertIn("only complete copy", self.eu.cli("region", "remove", "ap", status=1))
        self.ap.cli("region", "rejoin")

    def test_a_region_outside_the_list_keeps_its_local_keys_reachable(self):
        share = "region", "share", "outside/", "replicated", "eu", "us"
        self.ap.cli("put", "outside/k", "local")
        refusal = self.eu.cli(*share, status=1)
        self.assertIn("ap has refused", refusal)
        self.assertIn("even if the region is not on the prefix's list", refusal)
        self.ap.sees("outside/k", "local")
        self.ap.cli("del", "outside/k")
        self.eu.cli(*share)
        eventually(lambda: self.ap.ask("GET", "keys/outside/k").status == 421)

    def test_a_dry_run_fails_as_the_real_run_does(self):
        self.eu.cli("region", "share", "dry/", "replicated")
        self.eu.cli("put", "plain/k", "1")
        for line in ("share dry/inner/ home", "share dry/ replicated us", "share plain/ counter",
                     "share new/ home eu none", "unshare none/", "unshare confman/", "withdraw",
                     "home none/ us", "home dry/ us", "home confman/ eu", "remove eu", "repair eu"):
            with self.subTest(line):
                self.assertEqual(self.eu.cli("region", *line.split(), "--dry-run", status=1),
                                 self.eu.cli("region", *line.split(), status=1))
        for line in "share new/ home", "unshare dry/", "home confman/ ap", "drain us", "repair eu":
            self.us.cli("region", *line.split(), "--dry-run")

    def test_a_region_adds_itself_to_two_prefixes(self):
        names = "first/", "second/"
        for name in names:
            self.ap.cli("region", "share", name, "home", "eu", "ap")
            self.ap.cli("put", name + "a", "1")
        for name in names:
            self.us.cli("region", "share", name, "home", "eu", "us", "ap")
        for name in names:
            self.us.sees(name + "a", "1")
            self.assertEqual(prefix(self.us, name)["home"], "ap")

    def test_conflicts_are_restored_after_a_list_change(self):
        eu, us, ap = self.eu, self.us, self.ap
        eu.cli("region", "share", "lost/", "replicated")
        eventually(lambda: prefix(us, "lost/")["writable"])
        with self.all.without(eu):
            for region in eu, us:
                for key in "lost/same", "lost/changed":
                    region.cli("put", key, region.name)
        us.cli("put", "lost/changed", "later")
        us.cli("region", "share", "lost/", "replicated", "us", "ap", "--force")
        eventually(lambda: prefix(ap, "lost/")["writable"])
        ids = {c["key"]: c["id"] for c in us.get("conflicts?prefix=lost/")["items"]}
        self.assertIn("has changed",
                      ap.cli("region", "restore", ids["lost/changed"], "--region", "*", status=1))
        ap.cli("region", "restore", ids["lost/same"], "--region", "*")
        us.sees("lost/same", "eu")
        for conflict in us.get("conflicts?prefix=lost/&region=*")["items"]:
            us.cli("region", "discard", conflict["id"])

    def test_what_a_change_of_a_prefix_omits_stays(self) -> None:
        eu, us, ap = self.eu, self.us, self.ap

        def rule() -> tuple[str, list[str]]:
            self.all.settle()
            eventually(lambda: any(prefix(r, "staff/")["writable"] for r in (us, eu)))
            return prefix(eu, "staff/")["policy"], sorted(prefix(eu, "staff/")["regions"])
        eu.cli("region", "share", "staff/", "replicated", "eu", "us")
        eu.cli("put", "staff/ann", "Oslo")
        for region, policy in (eu, "home"), (ap, "replicated"):
            rule()
            region.cli("region", "share", "staff/", policy, "--force")
            assert rule() == (policy, ["eu", "us"])
        self.assertEqual(ap.ask("GET", "keys/staff/ann").status, 421)
        eu.do("POST", "regions:share?force=true", dict(prefix="staff/", regions=["*"]))
        assert rule() == ("replicated", ["ap", "eu", "us"])
        ap.sees("staff/ann", "Oslo")

    def test_a_prefix_is_corrected(self):
        eu, us, ap = self.eu, self.us, self.ap
        eu.cli("region", "share", "typo/", "replicated")
        eu.cli("put", "typo/a", "1")
        shorter = ("region", "share", "typo/", "replicated", "us", "ap")
        self.assertIn("needs --force", eu.cli(*shorter, status=1))
        self.assertIn("regions that delete their copy: eu\n",
                      eu.cli(*shorter, "--force", "--dry-run"))
        body = dict(prefix="typo/", policy="replicated", regions=["us", "ap"])
        self.assertEqual(eu.ask("POST", "regions:share", body).status, 409)
        eu.sees("typo/a", "1")
        eu.do("POST", "regions:share", dict(body, force=True))
        self.assertEqual(eu.ask("GET", "keys/typo/a").status, 421)
        with contextlib.closing(eu.door.api()) as api:
            stored = pb.RangeRequest(key=b"t", range_end=b"u")
            eventually(lambda: not api.Range(stored, timeout=PATIENCE).kvs)
        eventually(lambda: prefix(ap, "typo/")["writable"])
        ap.cli("put", "typo/b", "2")
        self.assertIn("regions that get a copy: eu\n",
                      us.cli(*"region share typo/ home * --force --dry-run".split()))
        replace = "region share typo/ replicated us eu --force".split()
        for command in replace, [*replace, "--dry-run"]:
            self.assertIn("ap would delete its copy before eu has one", us.cli(*command, status=1))
        us.cli("region", "share", "typo/", "replicated", "us", "ap", "eu")
        self.assertIn("--force", us.cli("region", "share", "typo/", "home", "us", "eu", status=1))
        us.cli("region", "share", "typo/", "home", "us", "eu", "--force")
        eu.sees("typo/b", "2")
        self.all.settle()
        ap.cli("region", "unshare", "typo/")
        eventually(lambda: not prefix(eu, "typo/"))
        eu.cli("put", "typo/a", "local")
        self.assertEqual([r.do("GET", "keys/typo/a").body for r in (eu, us)], [b"local", b"1"])
        self.assertEqual([r.get("regions")["conflicts"] for r in (eu, us, ap)], [0, 0, 0])

    def test_an_added_region_answers_only_from_a_whole_copy(self):
        eu, us, ap = self.eu, self.us, self.ap
        eu.cli("region", "share", "whole/", "replicated", "eu")
        for i in range(20):
            eu.do("PUT", "keys/whole/%d" % i, "v")
        api = self.enterContext(contextlib.closing(ap.door.api()))
        everything = pb.RangeRequest(key=b"whole/", range_end=b"whole0")

        def by_rest():
            status = ap.ask("GET", "keys/whole/19").status
            self.assertIn(status, (200, 421, 503))
            return status == 200

        def by_etcd():
            try:
                self.assertEqual(api.Range(everything, timeout=PATIENCE).count, 20)
            except grpc.RpcError as e:
                self.assertEqual(e.code(), grpc.StatusCode.UNAVAILABLE)
                return False
            return True

        self.addCleanup(self.all.proxy.tell, "heal")
        self.all.proxy.tell("delay", eu.door.number, ap.door.number, 300)
        with ThreadPoolExecutor() as pool:
            added = pool.submit(eu.cli, "region", "share", "whole/", "replicated", "eu", "ap")
            eventually(lambda: "ap" in prefix(ap, "whole/")["regions"])
            for reader in [pool.submit(eventually, read) for read in (by_rest, by_etcd)]:
                reader.result()
            added.result()
        self.assertEqual(us.ask("GET", "keys/whole/19").status, 421)

    def test_a_session_survives_a_change_of_the_list(self):
        eu, us = self.eu, self.us
        eu.cli("region", "share", "moving/", "replicated")
        eu.cli("put", "moving/k", "old")
        us.sees("moving/k", "old")
        self.addCleanup(self.all.proxy.tell, "heal")
        for other in eu, self.ap:
            self.all.proxy.tell("delay", other.door.number, us.door.number, 500)
        with ThreadPoolExecutor() as pool:
            changed = pool.submit(eu.cli, *"region share moving/ replicated eu us --force".split())
            eventually(lambda: "ap" not in prefix(eu, "moving/")["regions"]
                       and eu.ask("PUT", "keys/moving/k", "new").status == 200)
            token = {SESSION: eu.do("GET", "keys/moving/k").headers[SESSION]}

            def reads():
                answer = us.ask("GET", "keys/moving/k", **token)
                self.assertNotEqual(answer.body, b"old")
                return answer.body == b"new"
            eventually(reads)
            changed.result()

    def test_a_global_quorum_is_one_of_the_new_list(self):
        eu, us = self.eu, self.us
        eu.cli("region", "share", "paid/", "replicated")
        self.addCleanup(self.all.proxy.tell, "heal")
        self.all.proxy.tell("delay", eu.door.number, us.door.number, 300)
        with ThreadPoolExecutor() as pool:
            changed = pool.submit(eu.cli, *"region share paid/ replicated eu us --force".split())
            eventually(lambda: changed.done() or not prefix(eu, "paid/")["writable"])
            eventually(lambda: eu.ask("PUT", "keys/paid/k?consistency=GLOBAL_QUORUM", "v").status
                       < 300)
            self.assertEqual(us.do("GET", "keys/paid/k").body, b"v")
            changed.result()

    def test_one_of_two_concurrent_shares_fails(self):
        self.addCleanup(self.all.proxy.tell, "heal")
        for a, b in (self.eu, self.us), (self.us, self.eu):
            self.all.proxy.tell("delay", a.door.number, b.door.number, 200)

        def share(region, policy):
            return region.ask("POST", "regions:share", dict(prefix="race/", policy=policy)).status
        with ThreadPoolExecutor() as pool:
            statuses = list(pool.map(share, (self.eu, self.us), ("counter", "set")))
        self.assertEqual(statuses.count(200), 1, statuses)

    def test_a_share_is_reclaimed_from_a_region_that_left_the_list(self):
        eu, ap = self.eu, self.ap
        eu.cli("region", "share", "seats/", "bounded-counter")
        eventually(lambda: ap.ask("PUT", "keys/seats/n", dict(add=5)).status < 300)
        self.all.settle()
        reclaim = "value reclaim seats/n 5 ap".split()
        eu.cli(*reclaim, status=1)
        eu.cli("region", "share", "seats/", "bounded-counter", "eu", "--force")
        eventually(lambda: prefix(eu, "seats/")["writable"])
        eu.cli(*reclaim)
        eu.cli(*reclaim, status=1)
        eu.cli("value", "decrease", "seats/n", "5")
        eu.cli("region", "share", "seats/", "bounded-counter", "*", "--force")
        eventually(lambda: ap.ask("PUT", "keys/seats/n", dict(add=1)).status < 300)
        self.assertEqual(ap.ask("PUT", "keys/seats/n", dict(add=-2)).json["code"], "region_bound")

    def test_full_sets_are_deleted_in_steps(self):
        self.eu.cli("region", "share", "sets/", "set", "eu")
        for i in range(12):
            self.eu.do("PUT", "keys/sets/%d" % i, dict(add=[str(k) for k in range(1000)]))
        self.assertEqual(self.eu.cli("del", "sets/", "--prefix").strip(), "12")
        self.assertEqual(self.eu.ask("GET", "keys/sets/9").status, 404)

    def test_a_lost_region_is_replaced(self):
        eu, us = self.eu, self.us
        eu.cli("region", "share", "people/", "replicated", "eu", "us")
        eu.cli("put", "people/ann", "1")
        us.door.kill()
        eventually(lambda: eu.get("regions")["regions"][1]["state"] == "away")
        refusal = eu.ask("POST", "regions:share?wait_ms=1", dict(prefix="new/"))
        self.assertEqual(refusal.json["code"], "region_unreachable")
        self.assertIn(b"us is away", refusal.body)
        self.assertFalse(eu.get("regions")["pending"])
        self.assertIn("us is away", eu.cli("region", "remove", "us", "--dry-run", status=1))
        eu.cli("region", "remove", "us", "--force", "--dry-run")

        eu.cli("region", "remove", "us", "--force")
        us.door.wipe()
        us.door.start().wait_ready(PATIENCE)
        add = ("region", "add", "us", "--peer", us.peers[0])
        preview = eu.cli(*add, "--dry-run")
        for words in ("password and roles of the user root", " people/", "Nothing was changed"):
            self.assertIn(words, preview)
        self.assertEqual(prefix(eu, "people/")["regions"], ["eu"])
        self.assertIn("user root", eu.cli(*add))
        us.sees("people/ann", "1")


@pytest.mark.check
class Failures(unittest.TestCase):
    def test_local_keys_below_a_prefix_that_was_shared_meanwhile_become_conflicts(self):
        federation = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, ap = federation.join()
        eu.cli("region", "share", "kept/", "counter")
        eu.cli("value", "increase", "kept/n", "3")
        eu.cli("region", "share", "again/", "replicated")
        eu.cli("put", "again/k", "copy")
        eu.cli("region", "unshare", "again/")
        eu.cli("del", "again/k")
        lost = [("again/k", "us"), ("again/k", "ap")]
        for region in us, ap:
            for key in "count/mine", "count/both", "list/mine", "list/both", "plain/k":
                region.do("PUT", "keys/" + key, region.name)
                lost.append((key, region.name))
        federation.settle()
        for region in us, ap:
            eu.cli("region", "remove", region.name, "--force")
        for line in ("count/ counter", "plain/ replicated", "again/ replicated",
                     "list/ replicated eu", "same-group/ replicated eu"):
            eu.cli("region", "share", *line.split())
        eu.cli("value", "increase", "count/both", "5")
        eu.cli("put", "list/both", "shared")
        for region in us, ap:
            eventually(lambda: "ALARM removed" in region.cli("region", "status"))
            region.cli("region", "rejoin")
            region.sees("count/both", "5")
            self.assertEqual(region.ask("GET", "keys/count/mine").status, 404)
        federation.settle()
        eu.cli("region", "share", "list/", "replicated", "eu", "us")
        us.sees("list/both", "shared")
        self.assertEqual(us.ask("GET", "keys/list/mine").status, 404)
        us.cli("region", "repair")
        us.sees("kept/n", "3")
        conflicts = eu.get("conflicts?region=*")["items"]
        self.assertCountEqual([(c["key"], c["lost"]["region"]) for c in conflicts], lost)

        self.assertIn("skipped: 6", eu.cli("region", "restore-all", "ap"))
        eu.cli("region", "restore-all", "ap", "list/mine", "--reason", "local")
        us.sees("list/mine", "ap")
        self.assertIn("discarded: 6", eu.cli("region", "discard-all", "us", "--reason", "local"))

    def test_a_region_that_left_is_on_no_list(self):
        federation = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, ap = federation.join()
        eu.cli("region", "share", "list/", "replicated", "eu", "ap")
        eu.cli("put", "list/k", "1")
        ap.sees("list/k", "1")
        eu.cli("region", "remove", "ap")
        federation.regions.remove(ap)
        eventually(lambda: prefix(eu, "list/")["regions"] == ["eu"])
        federation.settle()
        eu.cli("region", "share", "list/", "replicated", "eu", "us")
        us.sees("list/k", "1")

    def test_a_removed_region_is_taken_off_a_list(self):
        federation = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, ap = federation.join()
        merged = {"set": '{"add":["a","b","c","d","e"]}', "siblings": '{"value":1}',
                  "first-writer": "1", "max": "1", "min": "1"}
        rules = [("list/", "replicated"), ("count/", "counter"), ("stock/", "bounded-counter"),
                 *(("m/%s/" % kind, kind) for kind in merged)]
        deleted = {"m/%s/gone" % kind: value for kind, value in merged.items()}
        deleted["count/gone"] = '{"add":1}'
        for rule in rules:
            eu.cli("region", "share", *rule, "eu", "ap")
        federation.settle()
        for key, value in deleted.items():
            ap.cli("put", key, value)
        ap.cli("value", "add", "m/set/k", "removed", "kept", "again")
        ap.cli("put", "m/max/k", "1")
        ap.cli("value", "increase", "stock/n", "5")
        ap.cli("put", "list/k", "1")
        ap.cli("value", "increase", "count/n", "100")
        eu.sees("count/n", "100")
        federation.settle()
        eu.door.kill()
        for key in "list/k", *deleted:
            ap.cli("del", key)
        ap.cli("value", "remove", "m/set/k", "removed")
        ap.cli("value", "add", "m/set/k", "again")
        for value in "23":
            ap.cli("put", "m/max/k", value)
        ap.cli("value", "decrease", "stock/n", "1")
        ap.cli("value", "increase", "count/n", "1")
        ap.door.kill()
        eu.door.start().wait_ready(PATIENCE)
        eventually(lambda: any(r["name"] == "us" and r["connected"] and r["state"] != "away"
                               for r in eu.get("regions")["regions"]))
        eu.cli("region", "remove", "ap", "--force")
        eu.cli("region", "share", "later/", "replicated", "eu")
        for rule in rules:
            share = ("region", "share", *rule, "eu", "us")
            self.assertIn("removed region ap", eu.cli(*share, "--dry-run", status=1))
            self.assertIn("removed region ap", eu.cli(*share, status=1))
            eu.cli(*share, "--force")
        ap.door.start().wait_ready(PATIENCE)
        eventually(lambda: "ALARM removed" in ap.cli("region", "status"))
        ap.cli("region", "rejoin")
        # Replacing a value or adding an element again is not reported as a removal.
        expected = ["list/k", "count/n", "stock/n", "m/max/k", *deleted]
        expected += ["m/set/k"] * 2 + ["m/set/gone"] * 5
        eventually(lambda: sorted(c["key"] for c in eu.get("conflicts?region=*")["items"])
                   == sorted(expected))
        self.assertEqual(prefix(eu, "later/")["regions"], ["eu"])
        eu.cli("region", "restore-all", "ap", "m/", "--force")
        eu.sees("m/set/k", '["again","kept"]')
        eu.sees("m/max/k", "3")
        for kind in merged:
            eventually(lambda: eu.ask("GET", "keys/m/%s/gone" % kind).status == 404)
        self.assertEqual(prefix(eu, "list/")["regions"], ["eu", "us"])
        self.assertIn("total_of_lost_branch", eu.cli("region", "conflicts", "count/"))
        eu.cli("region", "restore-all", "ap", "count/", status=1)
        eu.sees("count/n", "100")
        eu.cli("region", "restore-all", "ap", "list/", "--force")
        eventually(lambda: eu.ask("GET", "keys/list/k").status == 404)

    def test_one_revocation_of_a_removed_home_is_one_conflict(self):
        federation = self.enterContext(Federation(eu=1, us=1))
        eu, us = federation.join()
        grant = "dev app/ --environment default --verbs write".split()
        eu.cli("role", "add", "dev")
        eu.cli("role", "grant", *grant)
        federation.settle()
        us.door.kill()
        eu.cli("role", "revoke", *grant)
        eu.door.kill()
        us.door.start().wait_ready(PATIENCE)
        us.cli("region", "remove", "eu", "--force")
        eu.door.start().wait_ready(PATIENCE)
        eventually(lambda: "ALARM removed" in eu.cli("region", "status"))
        eu.cli("region", "rejoin")
        eventually(lambda: "app/" not in us.cli("role", "get", "dev"))
        federation.settle()
        self.assertEqual([c["why"] for c in us.get("conflicts")["items"]].count("revoked"), 1)

    def test_without_authentication_no_home_is_taken(self):
        f = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        eu.cli("region", "share", "two/", "home", "eu", "us")
        eu.cli("user", "add", "root:root")
        eu.cli("user", "grant-role", "root", "root")
        f.settle()
        root = ("--user", "root:root")
        for r in (eu, ap):
            r.cli("auth", "enable")
            r.headers["authorization"] = "Basic cm9vdDpyb290"
        eventually(lambda: [a["kind"] for a in us.get("regions")["alarms"]].count("auth") == 2)
        eventually(lambda: [a["kind"] for a in eu.get("regions")["alarms"]].count("auth") == 1)
        move = ("region", "home", "confman/", "us")
        self.assertIn("auth enable", eu.cli(*move, *root, status=1))
        self.assertIn("auth enable", us.cli(*move, "--force", status=1))
        self.assertIn("auth enable", us.cli("region", "remove", "eu", "--force", status=1))

        eu.door.kill()
        ap.cli("region", "remove", "eu", "--force", *root)
        eventually(lambda: prefix(us, "confman/")["home"] == "ap")
        self.assertIn("auth enable", us.cli("region", "home", "two/", "us", "--force", status=1))
        us.cli("auth", "enable")
        us.headers = ap.headers
        eventually(lambda: prefix(us, "two/")["home"] == "us")

    def test_two_lost_regions_are_removed_one_after_the_other(self):
        f = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        us.door.kill()
        ap.door.kill()
        waiting = eu.ask("DELETE", "regions/us?force=true&wait_ms=600000")
        self.assertIn(b"waits for ap, which is away", waiting.body)
        eu.cli("region", "remove", "ap", "--force")
        self.assertEqual([r["name"] for r in eu.get("regions")["regions"]], ["eu"])
        again = eu.cli("region", "remove", "us", "--force", status=1)
        self.assertIn("us was removed earlier", again)


@pytest.mark.check
class Rejoin(unittest.TestCase):
    def test_an_expelled_region_does_not_call_its_own_name_unknown(self) -> None:
        eu, us, _ = self.enterContext(Federation(eu=1, us=1, ap=1)).join()
        us.door.kill()
        eu.cli("region", "remove", "us", "--force")
        us.door.start().wait_ready(PATIENCE)
        eventually(lambda: us.ask("GET", "regions/us:what-if-lost").status == 404)
        for line in "what-if-lost us", "drain us --dry-run", "repair us":
            self.assertIn("this region was removed", us.cli("region", *line.split(), status=1))
        self.assertIn("no region of this name", us.cli("region", "what-if-lost", "mars", status=1))

    def test_a_rejoin_does_not_succeed_while_the_removal_is_pending(self) -> None:
        """eu cannot know whether ap, which it does not hear, has let the removal pass."""
        federation = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, ap = federation.join()
        ap.door.kill()
        eu.door.kill()
        eventually(lambda: us.ask("DELETE", "regions/eu?force=true&wait_ms=1").status == 504)
        eventually(lambda: "pending" in [a["kind"] for a in us.get("regions")["alarms"]])
        eu.door.start().wait_ready(PATIENCE)
        eventually(lambda: b"is pending" in eu.ask("POST", "regions:rejoin?wait_ms=1").body)
        ap.door.start().wait_ready(PATIENCE)


# Draining a region, and undoing that, while other changes are in progress.


@pytest.mark.check
def test_a_drain_waits_for_the_keys_of_a_newly_shared_prefix() -> None:
    with Federation(eu=1, us=1) as federation, ThreadPoolExecutor() as pool:
        eu, us = federation.join()
        with contextlib.closing(us.door.api()) as api:
            for first in range(0, 60000, 100):
                api.Txn(pb.TxnRequest(success=[
                    pb.RequestOp(request_put=pb.PutRequest(key=b"r/%d" % i, value=b"v"))
                    for i in range(first, first + 100)]), timeout=PATIENCE)
        sharing = pool.submit(us.cli, "region", "share", "r/", "replicated")
        eventually(lambda: any(p["prefix"] == "r/" for p in us.get("regions")["prefixes"]))
        us.cli("region", "drain", "us", "--force")
        assert max(eu.get("regions")["groups"][0]["vector"].values()) >= 60000
        sharing.result()


@pytest.mark.check
def test_writes_do_not_resume_while_the_removal_is_pending() -> None:
    with Federation(eu=1, us=1, ap=1) as federation:
        eu, us, ap = federation.join()
        eu.cli("region", "share", "r/", "replicated")
        federation.settle()
        eventually(lambda: ap.door.metrics()["confman_region_outbox_bytes"] == 0)
        with federation.without(us):
            # Without --force, the removal is not proposed once us is known to be unreachable.
            assert "waits for us" in ap.cli("region", "remove", "ap", "--force", status=1)
            assert b"is pending" in ap.ask("POST", "regions:rejoin?wait_ms=200").body
            assert ap.ask("PUT", "keys/r/k", "lost").json["code"] == "region_drained"
            assert "does not publish" in ap.cli("region", "drain", "ap")
            ap.cli("region", "withdraw")
            ap.cli("region", "rejoin")
            ap.do("PUT", "keys/r/k", "kept")
        us.sees("r/k", "kept")


@pytest.mark.check
@pytest.mark.parametrize("event", ["undone", "expelled"])
def test_an_interrupted_drain_fails(event: str) -> None:
    with Federation(eu=1, us=1) as federation, ThreadPoolExecutor() as pool:
        eu, us = federation.join()
        eu.cli("region", "share", "r/", "replicated")
        eventually(lambda: us.ask("PUT", "keys/r/k", "v").status == 200)
        federation.proxy.tell("cut", us.door.number, eu.door.number)
        federation.proxy.tell("cut", eu.door.number, us.door.number)
        us.do("PUT", "keys/r/k", "unconfirmed")
        draining = pool.submit(us.cli, "region", "drain", "us", status=1)
        eventually(lambda: us.ask("PUT", "keys/r/k", "v").json.get("code") == "region_drained")
        if event == "undone":
            us.cli("region", "rejoin")
        else:
            eu.cli("region", "remove", "us", "--force")
        federation.proxy.tell("heal")
        assert event in draining.result()


@pytest.mark.check
def test_writes_do_not_resume_while_a_forced_removal_is_pending() -> None:
    with Federation(eu=1, us=1, ap=1) as federation:
        eu, us, ap = federation.join()
        eu.cli("region", "share", "r/", "replicated")
        eventually(lambda: ap.ask("PUT", "keys/r/k", "v").status == 200)
        ap.cli("region", "drain", "ap")
        with federation.without(us):
            assert "waits for us" in eu.cli("region", "remove", "ap", "--force", status=1)
            assert b"is pending" in ap.ask("POST", "regions:rejoin?wait_ms=200").body
            assert ap.ask("PUT", "keys/r/k", "lost").json["code"] == "region_drained"
            eu.cli("region", "withdraw")
            ap.cli("region", "rejoin")
            ap.do("PUT", "keys/r/k", "kept")


@pytest.mark.check
def test_writes_do_not_resume_while_the_removal_is_uncommitted() -> None:
    with Federation(eu=1, us=2) as federation, ThreadPoolExecutor() as pool:
        eu, us = federation.join()
        eu.cli("region", "share", "r/", "replicated")
        federation.settle()
        follower, us.door = sorted(us.members, key=lambda m: m.metrics()["etcd_server_is_leader"])
        eventually(lambda: us.door.metrics()["confman_region_outbox_bytes"] == 0)
        for m in us.members:
            federation.proxy.tell("cut", m.number, eu.door.number)
        # A withdrawn removal leaves the region drained, so the next one is a single log entry.
        remove = "DELETE", "regions/us?force=true&wait_ms=500"
        us.ask(*remove)
        us.cli("region", "withdraw")
        # The commit must take longer than the 250 ms for which the rejoin awaits a read index.
        federation.proxy.tell("delay", follower.number, us.door.number, 450)
        index = us.door.metrics()["confman_raft_last_index"]
        removal = pool.submit(us.ask, *remove)
        eventually(lambda: us.door.metrics()["confman_raft_last_index"] > index)
        us.ask("POST", "regions:rejoin?wait_ms=500")
        removal.result()
        assert us.ask("PUT", "keys/r/k", "lost").json.get("code") == "region_drained"


@pytest.mark.check
def test_a_forwarded_vault_write_names_the_drained_home() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()

        def write():
            return request(us.vault, "POST", "/v1/secret/data/a", dict(data=dict(a=1)))

        eventually(lambda: write().status == 200)
        eu.cli("region", "drain", "eu")
        refusal = write()
        assert refusal.status == 503 and b"the drained region is eu" in refusal.body


@pytest.mark.check
def test_a_drained_region_forwards_vault_writes_to_the_key_archive() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        vault(us, "sys/mounts/m", type="kv")
        vault(us, "m/a", password="1")
        archived = eu.count("confman/keyring/")
        us.cli("region", "drain", "us")
        assert vault(us, "sys/mounts/m", "DELETE").status == 204
        assert eu.count("confman/keyring/") > archived
        vault(us, "transit/keys/k")
        vault(us, "transit/keys/k/config", deletion_allowed=True)
        assert vault(us, "transit/keys/k", "DELETE").status == 204


@pytest.mark.check
def test_a_removed_region_finds_its_services_by_its_own_name() -> None:
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        us.do("POST", "register", dict(service="web", port=80, ttl_s=0))
        us.cli("region", "drain", "us")
        eu.cli("region", "remove", "us")
        eventually(lambda: us.ask("GET", "services?region=eu").status == 404)
        assert b"web" in us.do("GET", "services?region=us").body
