"""What regions do while links are down: fencing of a home, flags that are switched off in one
region, requests through a third region, and Consul's KV in another datacenter."""
import contextlib
import json
import os
import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from lib.compiled_flags import FlagSubscriber
from lib.etcd_api import load, pb
from lib.events import Events
from lib.libconfman import Driver
from lib.node import ROOT
from lib.regions import PATIENCE, Federation, Region, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]

ON = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="off",
          targeting={"if": [True, "on", "off"]})
KILLED = dict(ON, kill=True)
ROOT_USER = ("--user", "root:root")


def alarms(region):
    return {a["kind"]: a["text"] for a in region.get("regions")["alarms"]}


def home(region):
    return next(p["home"] for p in region.get("regions")["prefixes"] if p["prefix"] == "confman/")


def is_on(region, flag, environment="default"):
    path = "flags/%s:evaluate?environment=%s" % (flag, environment)
    return region.do("POST", path, {}).json.get("value") is True


class ThreeRegions(unittest.TestCase):
    all: Federation
    eu: Region
    us: Region
    ap: Region

    @classmethod
    def setUpClass(cls):
        cls.all = cls.enterClassContext(Federation(eu=1, us=1, ap=1))
        cls.eu, cls.us, cls.ap = cls.all.join()

    def cut(self, one, *others):
        self.addCleanup(self.heal)
        for other in others:
            for a, b in (one, other), (other, one):
                self.all.proxy.tell("cut", a.door.number, b.door.number)
                self.all.proxy.tell("reset", a.door.number, b.door.number)

    def heal(self):
        self.all.proxy.tell("heal")
        self.all.settle()

    @staticmethod
    def restart(region, *args):
        region.door.kill()
        region.door.args += args
        region.door.start().wait_ready(PATIENCE)


class Fencing(ThreeRegions):
    def test_the_old_home_stops_before_the_new_one_writes(self):
        eu, us, ap = self.eu, self.us, self.ap
        self.restart(us, "--region-failover-seconds=3")   # the home itself has no such setting
        with contextlib.closing(eu.door.api()) as api:
            eventually(lambda: api.Range(pb.RangeRequest(key=b"confman/failover")).count)
        eu.cli("region", "share", "r/", "replicated")
        eventually(lambda: eu.ask("PUT", "flags/f", ON).status < 300)
        self.all.settle()

        self.cut(eu, us, ap)
        eu.door.pause()   # it will not notice the time that passes
        eventually(lambda: home(ap) == "us", "us takes over")
        eventually(lambda: ap.ask("PUT", "config/pool", dict(value="new")).status < 300)
        eu.door.resume()
        self.check_fenced(eu)
        self.restart(eu)
        self.check_fenced(eu)
        eu.do("PUT", "keys/r/k", "replicated keys need no home")
        self.assertEqual(eu.ask("PUT", "flags/f", KILLED).status, 202)
        self.assertEqual((is_on(eu, "f"), is_on(us, "f")), (False, True))

        self.heal()
        eventually(lambda: not is_on(ap, "f") and "flag_override" not in alarms(eu))
        self.assertEqual((home(eu), eu.get("config/pool")["value"]), ("us", "new"))
        self.assertNotIn("fenced", alarms(eu))
        self.assertEqual([r.get("conflicts")["items"] for r in self.all.regions], [[], [], []])

    def check_fenced(self, eu):
        for method, path, body in (("PUT", "config/pool", dict(value="old")),
                                   ("PUT", "users/bob", dict(roles=[])),
                                   ("GET", "config/pool?consistency=home", None)):
            a = eu.ask(method, path, body)
            self.assertEqual((a.status, a.json["code"]), (503, "region_fenced"), path)
        with contextlib.closing(eu.door.api()) as api:
            with self.assertRaisesRegex(grpc.RpcError, "majority of regions"):
                api.Put(pb.PutRequest(key=b"confman/config/default/raw", value=b"1"))
        self.assertIn("refuses writes", alarms(eu)["fenced"])
        self.assertEqual(eu.door.metrics()["confman_region_fenced"], 1)
        eventually(lambda: eu.ask("GET", "regions:health").status == 503)


class StuckMove(ThreeRegions):
    def test_a_flag_is_switched_off_while_the_new_home_is_unreachable(self):
        eu, us, ap = self.eu, self.us, self.ap
        eu.do("PUT", "flags/f", ON)
        self.all.settle()
        for other in eu, ap:   # us is still heard, so it is given the home
            self.all.proxy.tell("delay", other.door.number, us.door.number, 20000)
        moved = eu.ask("POST", "regions:home?wait_ms=1000", dict(prefix="confman/", region="us"))
        self.cut(us, eu, ap)
        stuck = moved.json["code"] == "region_waiting"   # unless us had already fallen silent
        self.assertEqual(eu.ask("PUT", "flags/f", KILLED).status, 202 if stuck else 200)
        self.assertFalse(is_on(eu, "f"))
        self.heal()
        eventually(lambda: not is_on(ap, "f"))


class FlagsThatAreAlreadyOff(unittest.TestCase):
    def test_disabling_them_keeps_them_off(self):
        regions = self.enterContext(Federation(eu=1, us=1))
        eu, us = regions.join()
        eu.do("PUT", "environments/prod", dict(parent="default"))
        for name in "scheduled", "inherited", "idle", "late":
            eu.do("PUT", "flags/" + name, dict(KILLED, enabled=name != "idle"))
        eu.do("PUT", "flags/fallback", dict(ON, state="DISABLED"))
        draft = "drafts/%d" % eu.do("POST", "drafts", dict(
            changes=[dict(kind="flag", key="scheduled", value=dict(ON, kill=False))])).json["id"]
        eu.do("POST", draft + ":schedule", dict(at="2100-01-01T00:00:00Z"))
        regions.settle()
        eu.door.kill()
        for words in ["scheduled"], ["idle"], ["fallback"], ["inherited", "--environment", "prod"]:
            us.cli("flag", "disable", *words)
        eu.door.start().wait_ready(PATIENCE)
        eventually(lambda: "flag_override" not in alarms(us))
        eu.cli("flag", "enable", "inherited")
        self.assertFalse(is_on(eu, "inherited", "prod"))
        self.assertEqual([c["key"] for c in eu.get(draft)["conflicts"]], ["scheduled"])
        self.assertEqual(eu.get("flags/idle")["version"], 1)
        self.assertIs(eu.do("POST", "flags/fallback:evaluate", {}).json["value"], False)

        regions.settle()
        with regions.without(eu):
            eu.cli("flag", "enable", "late")
            us.cli("region", "home", "confman/", "us", "--force")
            us.cli("flag", "disable", "late")
            version = us.get("flags/late")["version"]
            us.cli("flag", "disable", "late")
            self.assertEqual(us.get("flags/late")["version"], version)
        self.assertEqual((is_on(eu, "late"), is_on(us, "late")), (False, False))


class WithoutFailover(ThreeRegions):
    def test_a_region_switches_flags_off_for_itself(self):
        eu, ap = self.eu, self.ap
        eu.do("PUT", "environments/prod", dict(parent="default"))
        for name in "plain", "changed", "deleted", "inherited":
            eu.do("PUT", "flags/" + name, ON)
        self.all.settle()
        flagd = load(os.path.join(ROOT, "proto", "flagd.proto"))
        channel = self.enterContext(grpc.insecure_channel(ap.door.endpoint))
        synced = channel.unary_stream("/flagd.sync.v1.FlagSyncService/SyncFlags")(
            flagd.SyncFlagsRequest(selector="default").SerializeToString(), timeout=PATIENCE)
        self.assertEqual(next(synced).count(b"targeting"), 4)
        changes = channel.unary_stream("/flagd.evaluation.v1.Service/EventStream")(
            b"", timeout=PATIENCE)
        for _ in "ready", "all flags":
            next(changes)
        before = ap.get("flags")["revision"]
        pushed, ofrep = (self.enterContext(contextlib.closing(Events(ap.door.port, path)))
                         for path in ("/v1/subscribe?flags=", "/ofrep/v1/events"))
        ofrep.next()  # the initial event
        sdk = self.enterContext(FlagSubscriber(ap.door))
        self.assertIn("plain", sdk.update())
        library = Driver(ap.door.endpoint)
        library.ask("copy", "default", "-", 1)
        library.ask("wait", 2, PATIENCE * 1000)
        self.assertIn(" on ", library.ask("flag", "boolean", "plain"))

        self.cut(eu, self.us, ap)
        eventually(lambda: "home_away" in alarms(ap))
        for name, definition in ("plain", ON), ("plain", dict(KILLED, metadata={})), ("x", KILLED):
            self.assertEqual(ap.ask("PUT", "flags/" + name, definition).status, 503)
        self.assertEqual(ap.ask("PUT", "flags/plain", KILLED, if_match='"7"').status, 412)
        txn = dict(changes=[dict(kind="flag", key="changed", value=KILLED)], change_log="outage")
        self.assertTrue(ap.do("POST", "txn?dry_run=true", txn).json["local_override"])
        for words in ("disable", "changed"), ("set", "changed", json.dumps(KILLED)):
            self.assertIn("would be switched off in region ap only",
                          ap.cli("flag", *words, "--dry-run"))
        self.assertTrue(is_on(ap, "changed"))
        a = ap.do("PUT", "flags/plain", KILLED)
        self.assertEqual((a.status, a.json["local_override"]), (202, True))
        self.assertIn("in region ap only", a.json["warning"])

        self.assertEqual(next(synced).count(b"targeting"), 3)
        self.assertIn(b"plain", next(changes))
        self.assertEqual((sdk.update(), sdk.value("plain")), (["plain"], False))
        self.assertEqual(self.next_change(pushed)["definition"], KILLED)
        while "refetchEvaluation" not in ofrep.next().get("data", ""):
            pass
        eventually(lambda: " off " in library.ask("flag", "boolean", "plain"))
        library.close()
        self.assertIs(request(ap.door.port, "POST", "/ofrep/v1/evaluate/flags/plain",
                              {}).json["value"], False)
        self.assertEqual(ap.do("POST", "txn", txn).status, 202)
        self.assertIn("in region ap only", ap.cli("flag", "disable", "deleted"))
        ap.cli("flag", "disable", "inherited", "--environment", "prod")

        self.restart(ap)
        self.assertEqual([is_on(ap, x) for x in ("plain", "changed", "deleted", "inherited")],
                         [False, False, False, True])
        self.assertFalse(is_on(ap, "inherited", "prod"))
        self.assertTrue(ap.get("flags/inherited?environment=prod")["local_override"])
        self.assertIn("in this region only", ap.cli("flag", "enable", "plain", status=1))
        self.assertTrue(is_on(self.us, "plain"))
        self.assertEqual(ap.door.metrics()["confman_flag_overrides"], 4)
        self.assertEqual(ap.get("regions/ap:what-if-lost")["flag_overrides"], 4)
        resumed = self.enterContext(contextlib.closing(
            Events(ap.door.port, "/v1/subscribe?flags=&revision=%d" % before)))
        self.assertEqual(self.next_change(resumed)["definition"], KILLED)

        eu.do("PUT", "flags/changed", dict(ON, description="edited meanwhile"))
        eu.do("DELETE", "flags/deleted")
        self.heal()
        eventually(lambda: "flag_override" not in alarms(ap))
        self.all.settle()
        for r in self.all.regions:
            self.assertEqual(r.get("flags/changed")["definition"],
                             dict(KILLED, description="edited meanwhile"))
            self.assertEqual(r.ask("GET", "flags/deleted").status, 404)
            self.assertEqual((is_on(r, "inherited"), is_on(r, "inherited", "prod")), (True, False))
        self.assertEqual(eu.get("flags/changed?history=true")["items"][0]["change_log"], "outage")
        ap.cli("flag", "enable", "inherited", "--environment", "prod")
        eventually(lambda: is_on(ap, "inherited", "prod"))

    def test_an_override_that_loses_leaves_an_alarm(self) -> None:
        eu, us = self.eu, self.us
        names = "gone", "kept", "toggled"
        for name in names:
            eu.do("PUT", "flags/" + name, ON)
        self.all.settle()
        self.cut(eu, us, self.ap)
        eventually(lambda: "home_away" in alarms(us))
        off_and_on = KILLED, dict(ON, kill=False)
        for definition in off_and_on:   # This precedes the override, so it does not end it.
            eu.do("PUT", "flags/kept", definition)
        for name in names:
            self.assertEqual(us.do("PUT", "flags/" + name, KILLED).status, 202)
        eu.do("DELETE", "flags/gone")
        for definition in off_and_on:
            eu.do("PUT", "flags/toggled", definition)
        self.heal()
        eventually(lambda: not us.door.metrics()["confman_flag_overrides"])
        self.assertFalse(is_on(eu, "kept"))
        self.restart(us)
        for name, cause in ("toggled", "off and on again"), ("gone", "deleted"):
            eventually(lambda name=name: "default/" + name in alarms(us).get("lost", ""))
            self.assertIn(cause, alarms(us)["lost"])
            us.cli("del", alarms(us)["lost"].split()[-1])
        eventually(lambda: "lost" not in alarms(us))
        for name in names[1:]:
            eu.do("DELETE", "flags/" + name)

    def test_a_kill_that_serves_on_does_not_replace_a_local_override(self):
        eu, ap = self.eu, self.ap
        launched = dict(variants=ON["variants"], defaultVariant="on")
        killed = dict(launched, kill=True)
        flags = dict(launched=launched, killed=killed, edited=ON)
        eu.do("PUT", "environments/base", {})
        eu.do("PUT", "environments/child", dict(parent="base"))
        for name, definition in flags.items():
            eu.do("PUT", f"flags/{name}?environment=base", definition)
        self.all.settle()
        self.cut(eu, self.us, ap)
        eventually(lambda: "home_away" in alarms(ap))
        both = [dict(op="switch_off", kind="flag", key=name) for name in ("launched", "killed")]
        for changes, status in ([both[0], dict(both[1], op="update", users=[])], 503), (both, 202):
            self.assertEqual(ap.ask("POST", "txn?environment=base", changes).status, status)
        ap.do("PUT", "flags/edited?environment=base", KILLED)
        eu.do("PUT", "flags/edited?environment=base", launched)
        refusals = [ap.ask("PUT", "flags/launched?environment=" + environment, killed).status
                    for environment in ("base", "child")]
        self.heal()
        eventually(lambda: "flag_override" not in alarms(ap))
        self.assertEqual([name for name in flags if is_on(ap, name, "child")], [])
        self.assertEqual(refusals, [503, 503])
        eu.cli("flag", "enable", "launched", "--environment", "base")
        self.assertEqual(eu.get("flags/launched?environment=base")["definition"], launched)

    def test_a_kill_that_serves_on_races_a_local_disable(self):
        eu, ap = self.eu, self.ap
        launched = dict(variants=ON["variants"], defaultVariant="on")
        names = [f"raced{i}" for i in range(16)]
        for name in names:
            eu.do("PUT", "flags/" + name, launched)
        self.all.settle()
        self.cut(eu, self.us, ap)
        eventually(lambda: "home_away" in alarms(ap))
        with ThreadPoolExecutor(8) as pool:
            answers = [pool.submit(ap.ask, "PUT", "flags/" + name, launched | switch)
                       for name in names for switch in (dict(state="DISABLED"), dict(kill=True))]
        statuses = [answer.result().status for answer in answers]
        self.heal()
        eventually(lambda: "flag_override" not in alarms(ap))
        self.assertEqual(set(statuses[::2]), {202})
        self.assertLessEqual(set(statuses[1::2]), {202, 503})
        self.assertEqual([name for name in names if is_on(ap, name)], [])

    @pytest.mark.soak
    def test_a_local_kill_switch_ends_the_rollout_of_a_flag_that_is_stored_as_off(self):
        eu, ap = self.eu, self.ap
        eu.do("PUT", "flags/rolled", KILLED)
        rollout = eu.do("POST", "rollouts", dict(
            changes=[dict(kind="flag", key="rolled", value=dict(ON, kill=False))], bake_s=600,
            waves=[dict(where=dict(plan="staff"))])).json["id"]

        def staff_has_it():
            context = dict(context=dict(targetingKey="ann", plan="staff"))
            return ap.ask("POST", "flags/rolled:evaluate", context).json.get("value") is True

        eventually(staff_has_it)
        self.cut(eu, self.us, ap)
        eventually(lambda: "home_away" in alarms(ap))
        self.assertEqual(ap.do("PUT", "flags/rolled", KILLED).status, 202)
        self.assertFalse(staff_has_it())
        self.heal()
        eventually(lambda: "flag_override" not in alarms(ap))
        self.assertFalse(staff_has_it())
        eventually(lambda: eu.get("rollouts/%d" % rollout)["state"] == "undone")
        eu.do("DELETE", "flags/rolled")

    def test_a_write_whose_answer_is_lost_is_not_reported_as_refused(self):
        eu, ap = self.eu, self.ap
        self.addCleanup(self.heal)
        self.all.proxy.tell("cut", eu.door.number, ap.door.number)
        self.all.proxy.tell("cut", self.us.door.number, ap.door.number)
        with ThreadPoolExecutor() as pool:
            sent = pool.submit(ap.ask, "PUT", "flags/unanswered", KILLED)
            eventually(lambda: sent.done() or eu.ask("GET", "flags/unanswered").status == 200)
            self.all.proxy.tell("reset", eu.door.number, ap.door.number)
            written = eu.ask("GET", "flags/unanswered").status == 200
            self.assertIn(sent.result().status, (504,) if written else (503, 504))

    @staticmethod
    def next_change(events):
        while True:
            data = json.loads(events.next().get("data", "{}"))
            if data.get("changes"):
                return data["changes"][0]

    def test_requests_go_through_a_third_region(self):
        eu, us, ap = self.eu, self.us, self.ap
        eu.cli("region", "share", "accounts/", "home", "eu", "ap")
        self.all.settle()
        self.cut(eu, ap)
        eventually(lambda: "through us" in alarms(ap).get("away", ""))
        self.assertNotIn("--force", alarms(ap)["away"])
        self.assertIn("home of accounts/", alarms(ap)["home_away"])   # and not of confman/
        for options in (), ("--dry-run",):
            refusal = ap.cli("region", "share", "new/", "home", "eu", "ap", *options, status=1)
            self.assertIn("eu is reachable only through us", refusal)
            self.assertNotIn("--force", refusal)
        eventually(lambda: "through us" in alarms(eu).get("away", ""))
        self.assertIn("ap is reachable only through us",
                      eu.cli("region", "home", "accounts/", "ap", status=1))
        self.assertIn("eu was not compared", ap.cli("region", "repair", status=1))
        ap.cli("region", "repair", "us")
        relayed = us.door.metrics()["confman_region_requests_relayed_total"]
        ap.do("PUT", "config/relayed", dict(value=1))
        self.assertEqual(eu.get("config/relayed")["value"], 1)
        self.assertEqual(us.door.metrics()["confman_region_requests_relayed_total"], relayed + 1)
        eventually(lambda: ap.ask(
            "GET", "config/relayed?consistency=bounded&max_staleness_ms=2500").status == 200)
        self.assertEqual(ap.ask("PUT", "keys/accounts/ann", "must not pass through us").status, 503)
        self.assertEqual(request(ap.consul, "PUT", "/v1/kv/far?dc=eu", "v").body.strip(), b"true")

        self.cut(eu, us)
        eventually(lambda: ap.ask(
            "GET", "config/relayed?consistency=bounded&max_staleness_ms=2500").status == 503)
        eventually(lambda: "home of accounts/, confman/" in alarms(ap)["home_away"])
        a = request(ap.consul, "GET", "/v1/kv/far?dc=eu")
        self.assertEqual((a.status, a.body), (500, b"No path to datacenter"))
        eventually(lambda: "away" in alarms(eu))
        eu.do("PUT", "config/relayed", dict(value=2))   # a home is not fenced without failover


class WithUsers(ThreeRegions):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.restart(cls.ap, "--audit-log", os.path.join(cls.all.folder, "audit"))
        cls.eu.do("PUT", "flags/f", ON)
        for name, prefixes in ("dev", ("confman/flag/", "confman/kv/app/")), ("guest", ()):
            cls.eu.cli("role", "add", name)
            for prefix in prefixes:
                cls.eu.cli("role", "grant-permission", name, "readwrite", prefix, "--prefix")
        for user in "root", "dev", "guest":
            cls.eu.do("PUT", "users/" + user, dict(roles=[user]))
            cls.eu.do("POST", "users/%s?action=password" % user, dict(password=user))
        cls.all.settle()
        for r in cls.all.regions:
            r.cli("auth", "enable")
            r.headers["authorization"] = "Bearer " + cls.login(r, "root")

    @staticmethod
    def login(region, user):
        return region.do("POST", "login", dict(user=user, password=user)).json["token"]

    def test_an_override_needs_permission_and_keeps_its_author(self):
        eu, ap = self.eu, self.ap
        self.cut(ap, eu, self.us)
        eventually(lambda: "home_away" in alarms(ap))
        txn = dict(changes=[dict(kind="flag", key="f", value=KILLED)])
        guest, dev = ("Bearer " + self.login(ap, user) for user in ("guest", "dev"))
        self.assertEqual(ap.ask("PUT", "flags/f", KILLED, authorization=guest).status, 403)
        self.assertEqual(ap.ask("POST", "txn", txn, authorization=guest).status, 403)
        self.assertTrue(is_on(ap, "f"))
        self.assertEqual(ap.ask("POST", "txn", txn, authorization=dev).status, 202)
        self.heal()
        eventually(lambda: not is_on(eu, "f"))
        self.assertEqual(eu.get("flags/f")["updated_by"], "dev")

    def test_an_override_obeys_guards_is_audited_and_outlasts_a_refusal(self):
        eu, ap = self.eu, self.ap
        eu.cli("role", "add", "leaver", *ROOT_USER)
        eu.cli("role", "grant-permission", "leaver", "readwrite", "confman/", "--prefix",
               *ROOT_USER)
        eu.do("PUT", "users/leaver", dict(roles=["leaver"]))
        eu.do("POST", "users/leaver?action=password", dict(password="leaver"))
        inverted = dict(ON, defaultVariant="on", targeting={"if": [True, "off", "on"]},
                        metadata=dict(offVariant="on"))
        eu.do("PUT", "flags/g", ON)
        eu.do("PUT", "flags/g-inverted", inverted)
        eu.do("PUT", "guards/g", dict(approvals=1, flags=True))
        self.all.settle()
        self.cut(ap, eu, self.us)
        eventually(lambda: "home_away" in alarms(ap))
        leaver = "Bearer " + self.login(ap, "leaver")
        self.assertIn("permission denied", ap.cli("put", "confman/pending/flag/default/g", "{}",
                                                  "--user", "leaver:leaver", status=1))
        a = ap.ask("PUT", "flags/g-inverted", dict(inverted, kill=True), authorization=leaver)
        self.assertEqual((a.status, a.json["code"]), (409, "guard_approvals"))   # it would be on
        self.assertEqual(ap.ask("PUT", "flags/g", KILLED, authorization=leaver).status, 202)

        def audited():
            with open(os.path.join(self.all.folder, "audit")) as f:
                return [x for x in map(json.loads, f) if x.get("user") == "leaver"
                        and "confman/pending/flag/default/g" in x.get("put", ())]
        self.assertEqual(eventually(audited)[0]["result"], "ok")

        eu.do("PUT", "users/leaver", dict(roles=[]))
        self.heal()
        eventually(lambda: ap.door.metrics()["confman_flag_overrides_refused_total"])
        self.assertEqual((is_on(eu, "g"), is_on(ap, "g")), (True, False))
        self.assertIn("flag_override", alarms(ap))
        eu.do("DELETE", "guards/g")
        self.all.settle()
        write = ("flag", "set", "g", json.dumps(ON), *ROOT_USER)
        self.assertIn("a local override keeps it off", ap.cli(*write))
        self.assertNotIn("override", eu.cli(*write))
        self.assert_other_writes_warn_of_the_override(ap)
        eu.do("PUT", "flags/g", KILLED)
        eventually(lambda: "flag_override" not in alarms(ap))

    def assert_other_writes_warn_of_the_override(self, region):
        def warns(*words):
            self.assertIn("flag g was written, but a local override keeps it off",
                          region.cli(*words, *ROOT_USER))

        def file(content):
            path = os.path.join(self.all.folder, "input.json")
            with open(path, "w") as f:
                json.dump(content, f)
            return path

        def definition(name):
            return dict(ON, metadata=dict(by=name))

        def changes(name, key="g"):
            return dict(changes=[dict(kind="flag", key=key, value=definition(name))])

        version = self.eu.get("flags/g")["version"]
        folder = os.path.join(self.all.folder, "exported")
        self.eu.cli("export", "--dir", folder, *ROOT_USER)
        warns("apply", file(changes("apply")))
        warns("flag", "rollback", "v%d" % version, "g")
        warns("flag", "import", file(dict(flags=dict(g=definition("import")))))
        warns("draft", "publish", str(self.eu.do("POST", "drafts", changes("draft")).json["id"]))
        self.all.settle()
        warns("apply", folder)
        for key, options in ("h", []), ("g", ["--dry-run"]):
            self.assertNotIn("override",
                             region.cli("apply", file(changes("quiet", key)), *options, *ROOT_USER))

    def test_a_third_region_passes_the_callers_identity_on(self):
        eu, ap = self.eu, self.ap
        self.cut(ap, eu)
        eventually(lambda: "through us" in alarms(ap).get("away", ""))
        guest, dev = ("Bearer " + self.login(ap, user) for user in ("guest", "dev"))
        self.assertEqual(ap.ask("PUT", "flags/relayed", ON, authorization=guest).status, 403)
        self.assertEqual(ap.ask("PUT", "flags/relayed", ON, authorization="").status, 401)
        ap.do("PUT", "flags/relayed", ON, authorization=dev)
        self.assertEqual(eu.get("flags/relayed")["updated_by"], "dev")

    def test_consuls_keys_in_another_datacenter(self):
        token = {"x-consul-token": self.login(self.ap, "dev")}

        def kv(method, path, body=None, headers=token):
            return request(self.ap.consul, method, "/v1/" + path, body, headers)

        self.assertEqual(kv("GET", "kv/app/k?dc=us").status, 404)
        self.assertIs(kv("PUT", "kv/app/k?dc=us&flags=7", "one").json, True)
        self.assertEqual(kv("GET", "kv/app/k").status, 404)
        self.assertIs(kv("PUT", "kv/app/k?dc=us&cas=0", "no").json, False)
        self.assertEqual(kv("PUT", "kv/other?dc=us", "no").status, 403)
        self.assertEqual(kv("GET", "kv/app/k?dc=us", headers={}).status, 403)
        self.assertEqual(kv("GET", "kv/app/k?dc=us&token=wrong", headers={}).status, 403)
        self.assertEqual(kv("GET", "kv/app/k?dc=nowhere").status, 500)
        self.assertIn(b"only kv, txn", kv("PUT", "session/create?dc=us").body)
        a = kv("GET", "kv/app/k?token=%s&dc=us" % token["x-consul-token"], headers={})
        self.assertEqual((a.json[0]["Value"], a.json[0]["Flags"]), ("b25l", 7))

        blocking = "kv/app/k?dc=us&raw&index=" + a.headers["x-consul-index"]
        self.assertEqual(kv("GET", blocking + "&wait=50ms").body, b"one")
        sent = self.ap.door.metrics()["confman_region_requests_sent_total"]
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(kv, "GET", blocking + "&wait=60s")
            eventually(lambda: self.ap.door.metrics()["confman_region_requests_sent_total"] > sent)
            txn = json.dumps([dict(KV=dict(Verb="set", Key="app/k", Value="dHdv"))])
            self.assertEqual(kv("PUT", "txn?dc=us", txn).status, 200)
            self.assertEqual(waiting.result().body, b"two")
        self.assertIs(kv("DELETE", "kv/app/?recurse&dc=us").json, True)
        self.assertEqual(kv("GET", "kv/app/?keys&dc=us").status, 404)

    def test_a_query_in_another_datacenter_ends_with_its_token(self):
        ap, path = self.ap, "/v1/kv/app/idle?dc=us&wait=60s"
        headers = dict(authorization="Bearer " + self.login(ap, "dev"))
        index = request(ap.consul, "GET", path, None, headers).headers["x-consul-index"]
        sent = ap.door.metrics()["confman_region_requests_sent_total"]
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(request, ap.consul, "GET", path + "&index=" + index, None,
                                  headers)
            eventually(lambda: ap.door.metrics()["confman_region_requests_sent_total"] > sent)
            ap.do("POST", "logout", {}, **headers)
            self.assertEqual(waiting.result().status, 403)

    def test_a_logout_while_a_watch_waits_for_its_session(self):
        ap = self.ap
        token = "Bearer " + self.login(ap, "root")
        self.cut(ap, self.eu, self.us)
        session = self.eu.do("PUT", "config/late", dict(value=1)).headers["x-confman-session"]
        calls = ap.door.metrics()["confman_calls"]
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(ap.ask, "GET", "watch?prefix=late", authorization=token,
                                  x_confman_session=session)
            eventually(lambda: waiting.done() or ap.door.metrics()["confman_calls"] > calls)
            ap.do("POST", "logout", {}, authorization=token)
            self.heal()
            self.assertNotIn(b"event: ready", waiting.result().body)
