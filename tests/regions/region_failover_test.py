"""`region failover` and `region recover`: the two commands of the runbook for a lost region."""
import base64
import concurrent.futures
import json
import os
import pty
import subprocess
import unittest

import pytest

from lib.node import confman_bin, confman_only
from lib.regions import Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def report(region, *words, status=0):
    output = region.cli("region", *words, "--output", "json", status=status)
    return json.loads(output.splitlines()[0])


def homes(region):
    return {p["prefix"]: p["home"] for p in region.get("regions")["prefixes"] if "home" in p}


def converse(region, *words, answer, meanwhile=lambda: None):
    """Runs a command on a terminal, and answers its question. Returns the status and the text."""
    ours, theirs = pty.openpty()
    shown = b""
    with open(ours, "r+b", buffering=0) as terminal, subprocess.Popen(
            [confman_bin(), "region", *words, "--endpoint", region.door.endpoint],
            stdin=theirs, stdout=theirs, stderr=theirs) as command:
        os.close(theirs)
        while b"[y/N]" not in shown:
            shown += terminal.read(4096)
        try:
            meanwhile()
        finally:
            terminal.write(answer.encode() + b"\n")
        return command.wait(), shown.decode()


def flag(variant):
    return dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant=variant)


@confman_only
class LostRegion(unittest.TestCase):
    def setUp(self):
        self.all = self.enterContext(Federation(eu=1, us=1, ap=1))
        self.eu, self.us, self.ap = self.all.join()
        eventually(lambda: all(r.get("regions")["upgraded"] for r in self.all.regions))

    def conflicts(self):
        return sorted({c["key"] for r in self.all.regions for c in r.get("conflicts")["items"]})

    def offered(self, draft):
        return {c["key"]: c.get("value") for c in self.us.get(f"drafts/{draft['id']}")["changes"]}

    def test_failover_and_back(self):
        eu, us, ap = self.all.regions
        eu.cli("region", "share", "orders/", "home")
        eu.cli("region", "share", "people/", "home", "eu", "ap")
        ap.cli("region", "share", "asia/", "home")
        draft = eu.do("POST", "drafts", dict(title="Later", changes=[dict(key="d", value=1)])).json
        eu.cli("draft", "schedule", str(draft["id"]), "2099-01-01T00:00:00Z")
        eu.do("POST", "rollouts?force=true", dict(changes=[dict(key="r", value=1)], bake_s=3600))
        self.all.settle()
        with self.all.without(eu):
            for value in "first", "last":
                eu.do("PUT", "config/a", dict(value=value))
            eu.do("PUT", "config/n", dict(value=12345678901234567890))
            eu.do("POST", "txn", dict(changes=[dict(kind="flag", key="f", value=flag("on"))]))
            eu.do("PUT", "keys/orders/1", "lost")
            plan = ap.cli("region", "failover", "us", "--dry-run")
            for line in ("confman/ from eu", "orders/ from eu", "may be lost: what eu", "Later",
                         "continues: rollout", "cannot move: people/"):
                self.assertIn(line, plan)
            self.assertEqual(homes(us)["confman/"], "eu")
            self.assertIn("us is the home now", ap.cli("region", "failover", "us"))
            self.assertEqual(homes(us), {"confman/": "us", "orders/": "us", "asia/": "ap"})
            self.assertEqual(report(us, "failover", "us")["moves"], [])
            for key in "a", "n":
                us.do("PUT", "config/" + key, dict(value="new"))
            us.do("POST", "txn", dict(changes=[dict(kind="flag", key="f", value=flag("off"))]))
            us.do("PUT", "keys/orders/1", "new")

        self.assertEqual(report(eu, "recover", "--dry-run")["drafted"], 3)
        done = report(eu, "recover")
        self.assertEqual([self.offered(d) for d in done["drafts"]],
                         [dict(a="last", n=12345678901234567890, f=flag("on"))])
        self.assertEqual((done["left"], self.conflicts()), (1, ["orders/1"]))
        self.assertEqual(us.get("config/a")["value"], "new")
        self.assertEqual(report(us, "recover")["drafts"], [])
        us.cli("draft", "publish", str(done["drafts"][0]["id"]))
        self.assertEqual(us.get("config/a")["value"], "last")

        back = report(us, "failover", "eu")
        self.assertEqual(back["at_risk"], [])
        self.assertEqual(homes(eu), {"confman/": "eu", "orders/": "eu", "people/": "eu",
                                     "asia/": "ap"})
        self.assertIn("Nothing to move", us.cli("region", "failover", "eu"))
        us.cli("region", "failover", "eu", "--from", "mars", status=1)

    def test_a_split_is_repaired_by_concurrent_runs(self):
        eu, us, ap = self.all.regions
        eu.cli("region", "share", "hits/", "counter")
        eu.cli("value", "increase", "hits/a", "1")
        eu.do("PUT", "config/gone", dict(value=1))
        self.all.settle()
        for other in us, ap:
            self.all.proxy.tell("cut", eu.door.number, other.door.number)
            self.all.proxy.tell("cut", other.door.number, eu.door.number)
        us.cli("region", "remove", "eu", "--force")
        eu.ask("DELETE", "regions/us?force=true&wait_ms=4000")
        eu.cli("region", "remove", "ap", "--force")
        for region, amount in (eu, 10), (eu, 20), (us, 100):
            region.cli("value", "increase", "hits/a", str(amount))
        eu.do("DELETE", "config/gone")
        eu.do("PUT", "config/port", dict(value="http"))
        eu.do("PUT", "config/fine", dict(value=2))
        us.do("PUT", "schemas/port", dict(type="integer"))
        self.all.proxy.tell("heal")
        for region in eu, us:
            eventually(lambda r=region: "ALARM split" in r.cli("region", "status"))
        self.assertIn("run the command in eu", us.cli("region", "recover", status=1))

        self.assertEqual(converse(eu, "recover", answer="n")[0], 1)
        self.assertIn("ALARM split", eu.cli("region", "status"))
        eu.cli("region", "rejoin")
        self.all.settle()
        # A run that was interrupted after its first draft.
        us.do("POST", "drafts", dict(change_log="Recovered from a conflict between regions",
                                     changes=[dict(key="fine", value=2)]))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            runs = list(pool.map(lambda r: report(r, "recover"), self.all.regions))
        self.all.settle()
        for region in self.all.regions:
            eventually(lambda r=region: r.cli("value", "get", "hits/a").strip() == "131")
        drafts = [self.offered(d) for run in runs for d in run["drafts"]]
        self.assertEqual(drafts, [dict(gone=None)])
        self.assertEqual(self.conflicts(), ["confman/config/default/port"])
        self.assertIn("left: confman/config/default/port: ", eu.cli("region", "recover"))

    def test_a_removed_region_comes_back(self):
        eu, us, ap = self.all.regions
        eu.cli("region", "share", "hits/", "counter")
        self.all.settle()
        for other in us, ap:
            self.all.proxy.tell("cut", eu.door.number, other.door.number)
            self.all.proxy.tell("cut", other.door.number, eu.door.number)
        eu.cli("value", "increase", "hits/a", "5")
        eu.do("PUT", "config/k", dict(value=1, change_log="ticket 7"))
        us.cli("region", "remove", "eu", "--force")
        self.assertEqual(report(us, "recover")["removed"], ["eu"])
        self.all.proxy.tell("heal")
        done = report(eu, "recover")
        self.assertEqual((done["added"], done["left"], done["removed"]), (1, 0, []))
        self.assertEqual([self.offered(d) for d in done["drafts"]], [dict(k=1)])
        self.assertEqual(eu.cli("value", "get", "hits/a").strip(), "5")
        self.assertEqual(self.conflicts(), [])
        draft = us.get(f"drafts/{done['drafts'][0]['id']}")
        self.assertEqual((draft["change_log"], draft["earlier_authors"]),
                         ("Recovered from a conflict between regions: ticket 7", ["anonymous"]))

    def test_only_the_confirmed_plan_is_carried_out(self):
        eu, us, ap = self.all.regions
        ap.cli("region", "share", "asia/", "home")
        us.cli("region", "drain", "us")
        self.assertIn("is drained", eu.cli("region", "failover", "us", "--force", status=1))
        us.cli("region", "recover")
        self.assertEqual(converse(us, "failover", "us", answer="n")[0], 1)

        def come_back():
            self.all.proxy.tell("heal")
            self.all.settle()
            eventually(lambda: all(r["health"] != "down" for r in us.get("regions")["regions"]))
        with self.all.without(ap):
            status, shown = converse(us, "failover", "us", answer="y", meanwhile=come_back)
        self.assertRegex(shown, r"down: ap\s+moves: asia/ from ap\s+may be lost")
        self.assertEqual((status, homes(us)), (0, {"confman/": "eu", "asia/": "us"}))

    def test_the_writer_of_a_lost_config_cannot_approve_it(self):
        eu, us, _ = self.all.regions
        root, dev = ("Basic " + base64.b64encode(x).decode() for x in (b"root:root", b"dev:dev"))
        eu.do("PUT", "roles/dev", dict(grants=[
            dict(environment="default", prefix="app/", verbs=["read", "write", "approve"])]))
        for user in "root", "dev":
            eu.do("PUT", "users/" + user, dict(roles=[user]))
            eu.do("POST", f"users/{user}?action=password", dict(password=user))
        self.all.settle()
        for region in self.all.regions:
            region.cli("auth", "enable")
            region.headers["authorization"] = root
        for action, body in ("failover", dict(region="us")), ("recover", {}):
            refused = eu.ask("POST", "regions:" + action, body, authorization=dev)
            self.assertEqual(refused.status, 403)
        with self.all.without(eu):
            eu.do("PUT", "config/app/key", dict(value="/w==", type="bytes"), authorization=dev)
            us.do("POST", "regions:failover", dict(region="us"))
            us.do("PUT", "config/app/key", dict(value="new"))
            us.do("PUT", "guards/app/", dict(approvals=1))
        draft = f"drafts/{eu.do('POST', 'regions:recover', {}).json['drafts'][0]['id']}"
        refused = us.ask("POST", draft + ":approve", {}, authorization=dev)
        self.assertEqual(refused.status, 403)
        self.assertIn("authors cannot approve", refused.json["detail"])
        found = us.get(draft)
        self.assertEqual((found["approvals"]["needed"], found["approvals"]["given"]), (1, []))
        self.assertEqual((found["changes"][0]["value"], found["changes"][0]["type"]),
                         ("/w==", "bytes"))


@confman_only
class OlderRegion(unittest.TestCase):
    def test_both_commands_are_refused(self):
        with Federation(["--hold-level", "31"], eu=1, us=1) as federation:
            eu, us = federation.join()
            us.door.stop()
            us.door.args[us.door.args.index("--hold-level") + 1] = "0"
            us.door.start().wait_ready()
            eventually(lambda: us.get("regions")["level"] >= 32)
            federation.settle()
            eventually(lambda: all(r["health"] != "down" for r in us.get("regions")["regions"]))
            for region in eu, us:
                for words in ["failover", "us"], ["recover"]:
                    self.assertIn("eu is below cluster version 32",
                                  region.cli("region", *words, status=1))
