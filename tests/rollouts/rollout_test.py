"""Rollouts on one server: waves, gates, doors, guards, rights, and the command line."""
import asyncio
import base64
import http.client
import json
import os
import select
import socket
import socketserver
import subprocess
import sys
import threading
import unittest

import grpc
import websockets

from lib.compiled_flags import FlagSubscriber, served
from lib.etcd_api import load
from lib.fleet import QUICK, SECONDS, Gates, Program, ask, vector
from lib.node import ROOT, Node, confman_bin, confman_only, free_port, wait_until
from lib.regions import Federation
from lib.web import curl

PERSON = [dict(person=1)]
OFF = dict(variants=dict(on=True, off=False), defaultVariant="off")
ON = dict(OFF, defaultVariant="on")


def b64(text):
    return base64.b64encode(text.encode()).decode()


@confman_only
class Base(unittest.TestCase):
    user: str | None = None
    args: tuple[str, ...] = ()

    @classmethod
    def setUpClass(cls):
        cls.gates = Gates()
        hooks = "deploy=%s/hook, nobody=http://127.0.0.1:%d" % (cls.gates.url, free_port())
        cls.node = Node(args=[*QUICK, "--rollout-metrics", cls.gates.url + "/",
                              "--rollout-hooks", hooks, *cls.args])
        cls.node.args += ["--audit-log", os.path.join(cls.node.folder, "audit")]
        cls.node.start()
        cls.addClassCleanup(cls.node.close)

    def setUp(self):
        self.env = self._testMethodName[5:50]
        self.call("PUT", "/v1/environments/" + self.env, {})
        self.gates.reset()
        self.put("app/a", "old")
        self.addCleanup(self.abort_all)

    def abort_all(self):
        for one in self.call("GET", "/v1/rollouts?state=active")["items"]:
            ask(self.node.endpoint, "POST", "/v1/rollouts/%d:abort" % one["id"], {}, user=self.user)

    def call(self, method, path, body=None, code=None, **more):
        """$E in the path is the test's environment. code: of the refusal that is expected."""
        more.setdefault("user", self.user)
        status, told, self.headers = ask(self.node.endpoint, method, path.replace(
            "$E", "environment=" + self.env), body, **more)
        self.assertEqual(told["code"] if status >= 400 else None, code, told)
        return told

    def put(self, key, value, query="$E", **more):
        return self.call("PUT", "/v1/config/%s?%s" % (key, query), dict(value=value), **more)

    def get(self, key="app/a", query="$E", **more):
        return self.call("GET", "/v1/config/%s?%s" % (key, query), **more)

    def program(self, who, **more):
        one = Program([self.node.endpoint], self.env, who, **{"user": self.user, **more})
        self.addCleanup(one.close)
        return one

    def fleet(self, n, labels="", **more):
        return [self.program("%s; instance=i%d; host=h%d.lan; zone=%s%s" % (
            self.env, i, i, "abb"[i % 3], labels), **more) for i in range(n)]

    def start(self, value="new", code=None, user=None, **plan):
        if "draft" not in plan:
            plan.setdefault("changes", [dict(key="app/a", value=value)])
        plan = {name: v for name, v in {"bake_s": 0, **plan}.items() if v is not None}
        told = self.call("POST", "/v1/rollouts?$E", plan, code, user=user or self.user)
        self.number = told.get("id") or getattr(self, "number", None)
        return told

    def do(self, verb, **more):
        return self.call("POST", "/v1/rollouts/%d:%s" % (self.number, verb), {}, **more)

    def until(self, state, wave=None, also=lambda r: True):
        def look():
            self.last = r = self.call("GET", "/v1/rollouts/%d" % self.number)
            if r["state"] in ("done", "undone"):
                self.assertEqual(r["state"], state, r)
            return r["state"] == state and wave in (None, r["wave"]) and also(r) and r
        try:
            return wait_until(look, SECONDS, state)
        except AssertionError as e:
            raise AssertionError("%s\n%s" % (e, self.last)) from None

    def wave(self, number):
        """Approves that wave, and waits until the next one wants its approval."""
        self.until("held", number - 1)
        self.do("approve")
        return self.until("held", number)

    def having(self, programs, value, count):
        def some():
            return [p for p in programs if p.values.get("app/a") == value]
        wait_until(lambda: len(some()) == count, SECONDS, "%d have %s" % (count, value))
        return some()

    def stopped_in_first_wave(self, programs, why):
        self.assertIn(why, self.until("undone", 1)["why"])
        wait_until(lambda: sorted(len(p.history) for p in programs)[-2:] == [1, 3], SECONDS,
                   "one program had it, and is back")
        self.assertEqual(self.get()["version"], 1)


class WavesTest(Base):
    def test_default_waves(self):
        programs, old = self.fleet(12), self.program(None)
        told = self.start(gates=PERSON, change_log="calls pile up")
        self.assertEqual([w["name"] for w in told["waves"]],
                         ["1 unit", "10%", "zone a", "zone b", "everybody"])
        self.assertEqual((told["clients"]["units"], told["clients"]["others"]), (12, 1))
        count = 0
        for number, wave in enumerate(told["waves"][:4], 1):
            count += wave["units"]
            self.assertEqual(self.wave(number)["clients"]["running"], count)
            self.having(programs, "new", {1: 1, 2: 2, 4: 12}.get(number, count))
        self.assertEqual((old.values["app/a"], self.get()["value"]), ("old", "old"))
        self.do("approve")
        self.until("done")
        self.having(programs + [old], "new", 13)
        self.assertEqual({len(p.history) for p in programs}, {2})
        self.assertEqual((self.get()["version"], self.get()["change_log"]), (2, "calls pile up"))
        events = [e["changes"][0] for e in self.call("GET", "/v1/timeline?$E")["items"]]
        self.assertEqual(sum(e["action"] == "advanced" for e in events), 5)

    def test_a_quarter_restarts_at_a_time(self):
        programs = self.fleet(8, "; restarts", acks=False)
        self.start(waves=[{}])
        for count in (2, 4, 6, 8):
            self.until("going", 1, lambda r: "2 of %d have not" % count in r["gates"][0].get(
                "why", ""))
            for p in self.having(programs, "new", count):
                p.ack()
        self.until("done")

    def test_queue_pause_next_and_restart(self):
        programs = self.fleet(3)
        first = self.start(bake_s=600)["id"]
        self.until("going", 1, lambda r: r.get("bake_left_ms"))
        self.start(code="rollout_overlaps")
        second = self.start(changes=[dict(key="app/b", value=1)])["id"]
        self.until("waiting", 0, lambda r: r.get("why") == "for rollout %d" % first)
        self.number = first
        self.do("pause")
        self.do("next", code="rollout_state")
        (canary,) = self.having(programs, "new", 1)
        self.node.kill()
        self.node.start()
        self.assertEqual(self.get(who=canary.who)["value"], "new")
        self.until("paused", 1, lambda r: r["clients"]["units"] == 3)
        self.do("resume")
        self.do("next")
        self.until("going", 2)
        self.call("POST", "/v1/rollouts/%d:next" % first, dict(wave=1), "rollout_state")
        self.do("abort")
        self.number = second
        self.until("done")

    def test_refusals(self):
        self.assertIn("no connected", self.start(code="rollout_reaches_nobody")["detail"])
        self.program(None)
        self.assertIn("X-Confman-Client", self.start(code="rollout_reaches_nobody")["detail"])
        self.fleet(1)
        self.call("PUT", "/v1/schemas/typed", dict(type="number"))
        self.gates.query = lambda text: {"none": vector(), "high": vector(9)}.get(
            text, (400, dict(status="error", error="parse error")))
        for code, words, plan in (
                ("rollout_reaches_nobody", "zone x", dict(waves=[dict(where=dict(zone="x"))])),
                ("rollout_reaches_nobody", "region", dict(waves=[dict(where=dict(region="eu"))])),
                ("rollout_reaches_nobody", "label rack", dict(waves=[dict(each="rack")])),
                ("rollout_gate", "no samples", dict(gates=[dict(query="none", max=1)])),
                ("rollout_gate", "9 is above 1", dict(gates=[dict(query="high", max=1)])),
                ("rollout_gate", "parse error", dict(gates=[dict(query="($in", max=1)])),
                ("rollout_gate", "rollout-hooks", dict(gates=[dict(hook="other")])),
                ("rollout_gate", "no answer", {"gates": [dict(hook="deploy"), {"hook": "nobody"}]}),
                ("bad_request", "not an address", dict(gates=[dict(hook=self.gates.url)])),
                ("bad_request", "/waves/0/percent", dict(waves=[dict(percent=0)])),
                ("bad_request", "1 to 20", dict(waves=[dict(count=1)] * 21)),
                ("rollout_invalid", "20 waves", dict(waves=[dict(count=1)] * 20)),
                ("bad_request", "8 gates", dict(gates=PERSON * 9)),
                ("bad_request", "/hours", dict(hours="weekdays")),
                ("bad_request", "/bake: unknown", dict(bake=1)),
                ("rollout_invalid", "64 KiB", dict(waves=[dict(where=dict(a="x" * 70000))])),
                ("rollout_invalid", "nothing", dict(value="old")),
                ("rollout_invalid", "create", dict(changes=[dict(kind="flag", key="f", value=ON)])),
                ("schema_violated", "typed", dict(changes=[dict(key="typed", value="x")]))):
            self.assertIn(words, json.dumps(self.start(code=code, **plan)))
        self.get(who="a; b c=1", code="bad_request")
        self.assertEqual(self.call("GET", "/v1/rollouts?state=active")["items"], [])

    def test_the_largest_rollout(self):
        (one,) = self.fleet(1)
        changes = [dict(key="big/%d" % i, value=i) for i in range(120)]
        self.start(draft=self.call("POST", "/v1/drafts?$E", dict(changes=changes))["id"])
        self.until("done")
        self.assertEqual([len(values) for values in one.history], [1, 121])


class GuardedEnvironmentsTest(Base):
    def test_each_has_its_own_canary(self):
        (dev, prod), fleets = self.pair()
        for guarded in ([prod], [dev, prod]):
            self.guard(guarded, bake_s=0)
            for program in fleets[dev]:     # only prod cannot work with the value
                program.on_change = lambda p=program: p.values.update({"app/a": "fine"})
            self.start("bad", bake_s=None)
            self.until("undone", 1)
            self.assertEqual(sum("bad" in str(p.history) for p in fleets[prod]), 1)
        self.start("new", bake_s=None)
        self.until("done")

    def pair(self, labels=""):
        """Returns two child environments, and their programs. The second's have these labels."""
        names, fleets = [self.env + "-dev", self.env + "-prod"], {}
        for name, n, more in zip(names, (12, 3), ("", labels)):
            self.call("PUT", "/v1/environments/" + name, dict(parent=self.env))
            fleets[name] = [Program([self.node.endpoint], name, f"web; instance={name}{i}{more}")
                            for i in range(n)]
            for program in fleets[name]:
                self.addCleanup(program.close)
        self.addCleanup(self.call, "DELETE", "/v1/guards/app/")
        return names, fleets

    def guard(self, environments, **plan):
        self.call("PUT", "/v1/guards/app/", dict(environments=environments, rollout=dict(
            waves=[dict(count=1), {}], **plan)))

    def test_a_later_guard(self):
        (dev, prod), _ = self.pair()
        self.guard([dev], bake_s=0, gates=PERSON)
        self.start(bake_s=None)
        self.wave(1)
        self.guard([dev, prod], bake_s=0, gates=PERSON)
        self.do("approve")
        self.until("held", 1, lambda r: "whose clients" in r["why"])

    def test_passive_clients(self):
        names, _ = self.pair("; passive=true")
        self.guard(names, bake_s=600)
        self.start(bake_s=None)
        told = self.until("going", 1, lambda r: r.get("bake_left_ms"))
        self.assertEqual(told["clients"]["silent"], 1)


class FirstWaveTest(Base):
    def test_by_and_reporters_cannot_widen_it(self):
        self.call("PUT", "/v1/roles/writer", dict(grants=[
            dict(environment=self.env, prefix="", verbs=["write"])]))
        for name in "root", "writer":
            self.call("PUT", "/v1/users/" + name, dict(roles=[name]))
            self.call("POST", "/v1/users/%s?action=password" % name, dict(password="pw"))
        self.call("POST", "/v3/auth/enable", {})
        self.user = "root"
        self.fleet(3)

        def check(code=None, user="writer", **plan):
            plan["changes"] = [dict(key="app/a", value="new")]
            return self.call("POST", "/v1/rollouts?$E&dry_run=true", plan, code, user=user)

        check(by=["hostname"], reporters=["root"])
        self.call("PUT", "/v1/guards/app/", dict(rollout=True))
        for by in ["hostname"], ["client", "hostname"], ["client"]:
            refusal = check("guard_rollout", by=by, waves=[dict(percent=10)])
            self.assertIn("missing or equal", refusal["detail"])
        check(by=["zone"])
        check(by=["client"], waves=[{}], user="root")
        self.program("second; instance=1")
        check(by=["client"])
        check("guard_rollout", by=["client", "hostname"])

        reporter = self.program(self.env + "; host=m1", user="writer")
        check("guard_rollout", by=["hostname"], reporters=["writer"])
        self.start(user="writer", reporters=["writer"], waves=[dict(percent=10)], bake_s=600)
        self.assertEqual(self.until("going", 1)["clients"]["units"], 1)
        self.having([reporter], "new", 1)
        values = [self.get(who="other; host=o%d" % i)["value"] for i in range(50)]
        self.assertIn(values.count("new"), range(1, 11))
        self.do("abort")

        self.call("PUT", "/v1/guards/app/", dict(rollout=dict(by=["hostname"])))
        check("guard_rollout")


class GatesTest(Base):
    def test_an_error_of_a_client(self):
        programs = self.fleet(3)
        self.start("bad")
        self.stopped_in_first_wave(programs, "reports: cannot parse it")

    def test_an_old_error_does_not_count_after_a_compaction(self):
        self.fleet(1)
        crashed = self.program("crashed")
        crashed.values["other"] = "bad"
        crashed.ack()
        crashed.close()
        self.start(waves=[{}], bake_s=600)
        self.until("going", 1)
        self.call("POST", "/v3/kv/compaction", dict(revision=self.put("other", 1)["revision"]))
        self.do("next")
        self.until("done")

    def test_the_canary_crashes(self):
        programs = self.fleet(3)
        for p in programs:
            p.on_change = p.close
        self.start(away_s=0)
        self.assertIn("disconnected", self.until("undone", 1)["why"])

    def test_silent_clients_hold(self):
        self.fleet(2, "; passive", acks=False)
        self.start()
        self.assertIn("acknowledgements", self.until("held", 1)["why"])

    def test_health(self):
        programs = self.fleet(3)
        ids = {p: self.call("POST", "/v1/register", dict(
            service="web", port=80 + i, ttl_s=600, metadata=dict(tier="t 1")), who=p.who)
            ["instance_id"] for i, p in enumerate(programs)}
        self.start(bake_s=600, unhealthy_s=0)
        self.until("going", 1, lambda r: r["gates"][1].get("verdict") == "good")
        (canary,) = self.having(programs, "new", 1)
        self.call("POST", "/v1/heartbeat", dict(instance_id=ids[canary], status="critical"))
        self.stopped_in_first_wave(programs, "turned critical")
        self.assertEqual(self.program(canary.who).welcome["labels"], "; tier=t%201")

    def test_query(self):
        programs, asked, now = self.fleet(3), [], [vector()]
        self.gates.query = lambda text: asked.append(text) or now[0]
        self.start(gates=[dict(query='errors{host=~"$in"}', max=0.01)])
        for now[0], why in ((vector(), "no samples"), (vector(0, "NaN"), "not a number"),
                            ((503, {}), "503"), ((200, "x" * 70000), "65536 bytes")):
            self.until("held", 1, lambda r: why in r["gates"][2].get("why", ""))
        self.assertEqual(asked[-1], 'errors{host=~"(h%d[.]lan)"}' % programs.index(
            *self.having(programs, "new", 1)))
        now[0] = vector(0, 0.5)
        self.stopped_in_first_wave(programs, "query: 0.5 is above 0.01")

    def test_hook(self):
        programs = self.fleet(3)
        self.gates.hook = lambda body: (200, dict(go=body["wave"] == 0, why="smoke test"))
        self.start(gates=[dict(hook="deploy")])
        self.stopped_in_first_wave(programs, "hook deploy: smoke test")
        self.gates.hook = lambda body: (500, {}) if body["wave"] else (200, dict(go=True))
        self.start(gates=[dict(hook="deploy"), dict(query="up", min=0)])
        self.until("held", 1)
        self.gates.reset()
        self.until("done")


class DoorsTest(Base):
    CHANGES = [dict(key="app/a", value="new"), dict(key="app/b", op="delete"),
               dict(key="app/c", value="made")]

    def begin(self):
        self.node.add_environments("base")
        self.call("PUT", "/v1/environments/" + self.env, dict(parent="base"))
        self.put("app/b", "inherited", "environment=base")
        self.put("app/b", "own")
        self.put("app/d", "${app/a}+${app/b}")
        self.inside, self.outside = self.fleet(2)
        self.start(changes=self.CHANGES, waves=[dict(where=dict(zone="a"))], gates=PERSON)
        self.wave(1)

    def pages(self, who, query=""):
        found, token = {}, ""
        while token is not None:
            page = self.call("GET", "/v1/config?$E&limit=1&page_token=" + token + query, who=who)
            found.update({item["key"]: item["value"] for item in page["items"]})
            token = page.get("next_page_token")
        return found

    def test_reads(self):
        self.begin()
        who, old = self.inside.who, self.outside.values
        new = {**old, "app/a": "new", "app/b": "inherited", "app/c": "made"}
        self.assertEqual(self.inside.history, [old, new])
        self.assertEqual([self.pages(w) for w in (who, self.outside.who, None)], [new, old, old])
        self.assertEqual({key: self.get(key, who=who)["value"] for key in new}, new)
        self.assertEqual(self.pages(who, "&stable=true"), old)
        self.assertEqual(self.pages(who, "&resolve=true")["app/d"], "new+inherited")
        self.assertEqual(self.get("app/d", "$E&resolve=true")["value"], "old+own")
        self.get("app/c", code="config_not_found")
        self.assertEqual([(c["version"], c["rollout"], c["staged"]) for c in (
            self.get(), self.get(who=who))], [(1, self.number, False), (1, self.number, True)])
        self.assertEqual(self.headers["etag"], '"1/%d"' % self.number)
        self.put("app/a", "x", "$E&now=true", if_match=self.headers["etag"],
                 code="rollout_under_way")
        spring = self.call("GET", "/spring/app/" + self.env, who=who)
        self.assertEqual(spring["propertySources"][0]["source"]["d"], "new+inherited")
        self.assertEqual(self.call("GET", "/v1/export?format=json&$E", who=who)["app/a"], "old")
        pb = load(os.path.join(ROOT, "proto", "confman.proto"))
        with grpc.insecure_channel(self.node.endpoint) as channel:
            got = channel.unary_unary("/confman.v1.Configs/Get")(pb.GetConfigRequest(
                key="app/a", environment=self.env).SerializeToString(),
                metadata=[("x-confman-client", who)])
        self.assertEqual(pb.Config.FromString(got).value, b"new")
        self.assertEqual(self.call("GET", "/v1/deliveries?$E")["counts"]["running"], 2)
        then = self.inside.revision
        self.do("abort")
        self.assertEqual((self.pages(who), self.pages(who, "&revision=%d" % then)), (old, new))

    def test_a_write_of_one_key_ends_it_for_all(self):
        self.begin()
        self.put("app/a", "x", code="rollout_under_way")
        self.call("POST", "/v1/txn?$E", self.CHANGES[1:2], "rollout_under_way")
        self.call("POST", "/v3/kv/put", dict(
            key=b64("confman/config/%s/app/a" % self.env), value=b64("by etcd")), 9)
        written = self.call("PUT", "/v1/config/app/a?$E&now=true", dict(value="at once"))
        self.having([self.inside, self.outside], "at once", 2)
        self.assertEqual(self.inside.history[2:], [self.outside.values])
        self.assertEqual(self.inside.revision, written["revision"])
        self.assertIn("app/a was written", self.until("undone")["why"])

    def test_now_with_the_stored_value_ends_it(self):
        self.begin()
        stored = [dict(key="app/a", value=self.get()["value"])]
        self.assertEqual(self.call("POST", "/v1/txn?$E", stored)["unchanged"], 1)
        self.assertEqual(self.call("POST", "/v1/txn?$E&now=true", stored)["unchanged"], 0)
        self.assertIn("app/a was written", self.until("undone")["why"])

    def test_a_rollback_to_the_stored_value_is_refused(self):
        self.begin()
        for filler in 1, 1500:  # The larger prefix is planned in steps.
            then = self.call("POST", "/v1/import?$E&format=json",
                             {"app/x%d" % i: i for i in range(filler)})["revision"]
            for scope in dict(key="app/a"), dict(prefix="app/"):
                self.call("POST", "/v1/rollback?$E", dict(scope, revision=then),
                          "rollout_under_way")
        command = "rollback", then, "app/", "--prefix", "--environment", self.env
        self.assertIn("rollout %d is changing it" % self.number,
                      self.node.cli.expect(1, *command).output)
        self.assertNotIn("warning", self.node.cli.expect(0, *command, "--now").output)
        self.until("undone")

    def test_a_request_for_the_stored_state_warns(self):
        self.begin()
        warning = "rollout %d is still changing" % self.number
        stored, then = [dict(key="app/a", value="old")], self.inside.revision
        large = {"x%d" % i: "x" * 100 for i in range(1500)}
        for path, body in (("import?format=json&", {"app/a": "old"}),
                           ("import?format=json&", {"app/a": "old", **large}),  # large
                           ("import?format=json&", {"app/a": "old", **large}),  # no changes
                           ("import?format=json&",
                            {"app/a": "old", **dict.fromkeys(large, "1")}),
                           ("import?format=json&replace=true&prefix=app/&",
                            dict(a="old", b="own", c2=2, d="${app/a}+${app/b}")),
                           ("txn?", stored), ("txn?dry_run=true&", stored),
                           ("rollback?dry_run=draft&", dict(key="app/a", revision=then)),
                           ("rollback?", dict(prefix="app/c", revision=then))):
            self.assertIn(warning, self.call("POST", "/v1/%s$E" % path, body)["warning"])
        self.assertIn(warning, self.node.cli.expect(0, "rollback", then, "app/c", "app/d",
                                                    "--environment", self.env).output)
        draft = self.call("POST", "/v1/drafts?$E", dict(changes=[*stored, dict(key="y", value=1)]))
        self.assertIn(warning, self.node.cli.expect(0, "draft", "publish", draft["id"]).output)
        others = dict.fromkeys(large, "2")
        self.assertNotIn("warning", self.call("POST", "/v1/import?$E&format=json", others))
        self.until("held", 1)

    def test_clients_that_come_back(self):
        self.begin()
        self.outside.close()
        self.outside.revision = self.inside.revision
        self.outside.who = self.outside.who.replace("zone=b", "zone=a")
        self.outside.connect()
        self.having([self.outside], "new", 1)
        self.inside.close()
        self.put("app/b", "changed", "environment=base")
        self.do("abort")
        self.put("app/a", "later")
        self.inside.connect()
        self.having([self.inside, self.outside], "later", 2)
        self.assertEqual(self.inside.history, self.outside.history)
        self.assertEqual([v["app/b"] for v in self.inside.history],
                         ["own", "inherited", "changed", "own", "own"])

    def test_a_websocket_says_hello(self):
        async def talk():
            async with websockets.connect("ws://%s/v1/subscribe" % self.node.endpoint) as link:
                for m in (dict(type="hello", client="page", labels=dict(tier="t"), waves=True),
                          dict(type="subscribe", id=1, key="app/a", environment=self.env)):
                    await link.send(json.dumps(m))
                    await link.recv()
                self.start(waves=[dict(where=dict(tier="t"))])
                return json.loads(await link.recv())
        heard = asyncio.run(asyncio.wait_for(talk(), SECONDS))
        self.assertEqual(heard["changes"][0]["value"], "new")

    def users_on(self, **context):
        link = http.client.HTTPConnection(self.node.endpoint)
        self.addCleanup(link.close)

        def is_on(user):
            link.request("POST", "/ofrep/v1/evaluate/flags/f?environment=" + self.env,
                         json.dumps(dict(context=dict(targetingKey="u%d" % user, **context))),
                         {"content-type": "application/json"})
            return json.load(link.getresponse()).get("value")
        return set(filter(is_on, range(100)))

    def test_a_flag_must_keep_working_outside_the_waves(self):
        def share(environment, rule):
            self.call("POST", "/v1/txn", dict(changes=[dict(
                kind="flagset", environment=environment, value={"$evaluators": {"staff": rule}})]))

        old = dict(OFF, targeting={"if": [{"$ref": "staff"}, "on", None]})
        changes = [dict(kind="flag", key="f", value=dict(old, defaultVariant="on"))]
        self.call("PUT", "/v1/flags/f?$E", OFF)
        self.start(changes=changes, code="flag_invalid")
        share(self.env, {"==": [1, 2]})
        self.call("PUT", "/v1/flags/f?$E", old)
        # The child's rule fits into a definition once, but not twice.
        child = "large-rule"
        self.node.cli.must("environment", "set", child, "--parent", self.env)
        share(child, {"or": [{"==": [{"var": "a"}, i]} for i in range(9000)]})
        self.start(changes=changes, code="rollout_invalid")
        self.call("PUT", "/v1/flags/f?environment=" + child, OFF)
        self.start(changes=changes, gates=PERSON)
        self.wave(1)

    def test_flags_go_by_users(self):
        self.call("PUT", "/v1/flags/f?$E", OFF)
        pb = load(os.path.join(ROOT, "proto", "flagd.proto"))
        channel = grpc.insecure_channel(self.node.endpoint)
        self.addCleanup(channel.close)
        synced = channel.unary_stream("/flagd.sync.v1.FlagSyncService/SyncFlags")(
            pb.SyncFlagsRequest(selector="flagSetId=" + self.env).SerializeToString(),
            timeout=SECONDS)
        self.assertNotIn(b"targeting", next(synced))
        streams = []
        for path in ("/ofrep/v1/events?", "/v1/subscribe?flags=&"):
            link = http.client.HTTPConnection(self.node.endpoint, timeout=SECONDS)
            self.addCleanup(link.close)
            link.request("GET", path + "environment=" + self.env)
            streams.append(link.getresponse())
        self.assertTrue(any(b"refetchEvaluation" in line for line in streams[0]))  # initial event
        flag = dict(kind="flag", key="f")
        self.start(changes=[dict(flag, value=dict(OFF, variants=dict(off=True)))],
                   code="rollout_invalid")
        self.start(changes=[dict(flag, value=ON)], gates=PERSON,
                   waves=[dict(where=dict(plan="staff")), dict(percent=10), dict(percent=50)])
        self.wave(1)
        self.assertIn(b"staff", next(synced))
        self.assertTrue(any(b"refetchEvaluation" in line for line in streams[0]))
        self.assertTrue(any(b"staff" in line for line in streams[1]))
        self.assertEqual((len(self.users_on()), len(self.users_on(plan="staff"))), (0, 100))
        few, half = (self.wave(n) and self.users_on() for n in (2, 3))
        self.assertTrue(few < half and 3 < len(few) < 20 and 35 < len(half) < 65, (few, half))
        self.assertEqual(json.loads(self.node.cli.expect(0, "flag", "get", "f", "--environment",
                                                         self.env).output), OFF)
        self.call("PUT", "/v1/flags/f?$E", ON, "rollout_under_way")
        self.assertTrue(self.call("GET", "/v1/flags/f?$E")["staged"])
        self.call("PUT", "/v1/flags/f?$E", dict(OFF, kill=True), if_match=self.headers["etag"])
        self.assertEqual(self.users_on(plan="staff"), set())
        self.until("undone")

    def test_compiled_flags_follow_the_waves(self):
        self.call("PUT", "/v1/flags/f?$E", dict(percentage=20, target_users=["u1"]))
        sdk = self.enterContext(FlagSubscriber(self.node, self.env))
        contexts = [dict(plan="staff"), {}, *(dict(targetingKey=f"u{i}") for i in range(40))]

        def users_on():
            expected = [served(self.node.rest, self.env, "f", c) for c in contexts]
            while [sdk.evaluate("f", c) for c in contexts] != expected:
                sdk.update()
            return sum(result.get("value", False) for result in expected)
        sdk.update()
        before = users_on()
        self.start(changes=[dict(kind="flag", key="f", value=ON)], gates=PERSON,
                   waves=[dict(where=dict(plan="staff")), dict(percent=50)])
        staff, half = (self.wave(n) and users_on() for n in (1, 2))
        self.assertTrue(before < staff < half < len(contexts), (before, staff, half))
        self.do("abort")
        self.until("undone")
        self.assertEqual(users_on(), before)

    def test_the_stored_value_as_a_kill_switch_ends_it(self):
        disabled = dict(kind="flag", key="f", value=dict(OFF, state="DISABLED"))

        def publish():
            draft = self.call("POST", "/v1/drafts?$E", dict(
                title="off", changes=[disabled, dict(key="app/b", value=1)]))["id"]
            self.call("POST", "/v1/drafts/%d:publish" % draft, dict(at=2 ** 41), "bad_request")
            self.call("POST", "/v1/drafts/%d:publish" % draft, {})

        for end in (lambda: self.node.cli.expect(0, "flag", "disable", "f", "--environment",
                                                 self.env).output,
                    lambda: self.call("POST", "/v1/txn?$E", [disabled]), publish, lambda: self.call(
                        "POST", "/v1/rollback?$E", dict(kind="flag", key="f", version=1))):
            self.call("POST", "/v1/txn?$E", [disabled])
            self.start(changes=[dict(disabled, value=ON)], gates=PERSON, waves=[dict(percent=50)])
            self.wave(1)
            end()
            self.assertIn("f was written", self.until("undone")["why"])

    def test_a_draft_has_configs_first(self):
        programs = self.fleet(2)
        self.call("PUT", "/v1/flags/f?$E", OFF)
        proposal = dict(changes=[dict(kind="flag", key="f", value=ON), self.CHANGES[0]])
        draft = self.call("POST", "/v1/drafts?$E", proposal)["id"]
        path = "/v1/drafts/%d" % draft
        self.start(draft=draft, draft_edit=2, code="precondition")
        self.start(draft=draft, waves=[dict(percent=50)], gates=PERSON)
        self.assertEqual(self.call("GET", path)["state"], "rolling")
        self.call("POST", path + ":publish", {}, "draft_state")
        self.wave(1)
        self.wave(2)
        self.having(programs, "new", 2)
        self.assertFalse(self.users_on())
        self.wave(3)
        self.assertTrue(self.users_on())
        self.do("abort")
        self.assertEqual((self.call("GET", path)["state"], self.users_on()), ("rejected", set()))
        self.call("PUT", path + "?$E", proposal)
        self.start(draft=draft)
        self.until("done")
        self.assertEqual((self.call("GET", path)["state"], len(self.users_on())),
                         ("published", 100))


class RightsTest(Base):
    user = "root"

    def setUp(self):
        self.user = None
        super().setUp()
        for name, verbs in dict(root=None, ann=["write"], bob=["write", "approve"]).items():
            if verbs:
                self.call("PUT", "/v1/roles/" + name, dict(grants=[
                    dict(environment=self.env, prefix="", verbs=verbs)]))
            self.call("PUT", "/v1/users/" + name, dict(roles=[name]))
            self.call("POST", "/v1/users/%s?action=password" % name, dict(password="pw"))
        self.call("POST", "/v3/auth/enable", {})
        self.user = "root"

    def test_guard_approval_and_lost_rights(self):
        self.fleet(2)
        self.call("PUT", "/v1/environments/closed", {})
        self.call("PUT", "/v1/environments/" + self.env, dict(parent="closed"))
        self.put("app/b", "hidden", "environment=closed")
        new = dict(changes=[dict(key="app/b", value="new")])
        for user, seen in ("root", "hidden"), ("ann", None):
            planned = self.call("POST", "/v1/rollouts?$E&dry_run=true", new, user=user)
            self.assertEqual(planned["changes"][0].get("inherited"), seen)
        self.call("DELETE", "/v1/environments/" + self.env)
        self.call("PUT", "/v1/guards/app/", dict(rollout=dict(wavs=[])), "guard_invalid")
        self.call("PUT", "/v1/guards/app/",
                  dict(rollout=dict(waves=[dict(count=1)], bake_s=0, gates=PERSON)))
        self.put("app/a", "x", code="guard_rollout", user="bob")
        self.put("app/a", "x", "$E&now=true", code="guard_rollout", user="ann")
        self.put("app/a", "x", "$E&now=true", user="bob")
        self.start(waves=[{}], user="ann", code="guard_rollout")
        self.start(bake_s=None, user="ann")
        self.do("approve", user="ann", code="rollout_state")
        self.do("next", user="ann", code="permission_denied")
        self.do("next", user="bob", code="rollout_state")
        self.wave(1)
        self.call("PUT", "/v1/users/ann", dict(roles=[]))
        self.do("approve", user="bob")
        self.until("held", 1, lambda r: "may no longer write" in r["why"])
        self.call("PUT", "/v1/users/ann", dict(roles=["ann"]))
        self.until("done")
        self.assertEqual(self.get()["updated_by"], "ann")
        self.assertIn('"now": true', json.dumps(self.call("GET", "/v1/audit?user=bob")))


class ReportersTest(Base):
    def log_in(self):
        self.call("PUT", "/v1/roles/apps", dict(grants=[
            dict(environment=self.env, prefix="", verbs=["read"])]))
        for name, role in {"root": "root", "app-1": "apps", "eve": "apps"}.items():
            self.call("PUT", "/v1/users/" + name, dict(roles=[role]))
            self.call("POST", "/v1/users/%s?action=password" % name, dict(password="pw"))
        self.call("POST", "/v3/auth/enable", {})
        self.user = "root"

    def report(self, program, error="s3cret is wrong"):
        with program.handling:  # a later acknowledgement of this revision would clear the error
            self.call("POST", "/v1/subscribe/" + program.welcome["stream"], user=program.user,
                      body=dict(type="ack", revision=program.revision, error=error))

    def check_who_sees_errors(self):
        """Readers of a rollout's key need not be readers of all that its clients read."""
        key = "app/a"
        for name, prefix in {"wide": "", "narrow": key}.items():
            self.call("PUT", "/v1/roles/" + name, dict(grants=[
                dict(environment="child", prefix=prefix, verbs=["read", "propose"])]))
            self.call("PUT", "/v1/users/" + name, dict(roles=["apps", name]))
            self.call("POST", "/v1/users/%s?action=password" % name, dict(password="pw"))
        self.call("PUT", "/v1/environments/child", dict(parent=self.env))
        children = [Program([self.node.endpoint], "child", "shop; tier=child; instance=" + name,
                            user="root") for name in "cd"]
        for child in children:
            self.addCleanup(child.close)

        def check(*paths):
            for path in paths:
                for user, sees in dict(root=True, wide=True, narrow=False).items():
                    text = json.dumps(self.call("GET", "/v1/" + path, user=user))
                    self.assertEqual(("of-child" in text, "(hidden: " in text), (sees, not sees),
                                     (user, path, text))
                    self.assertNotIn("for readers of", text)

        draft = self.call("POST", "/v1/drafts?$E", dict(changes=[dict(key=key, value="new")]))["id"]
        self.start(draft=draft, waves=[dict(where=dict(tier="child"))], bake_s=600, errors_max=1)
        self.having(children, "new", 2)
        self.report(children[0], "of-child")
        check("rollouts/%d/clients" % self.number, f"deliveries?environment={self.env}&key={key}")
        self.report(children[1], "of-child")
        self.assertIn(") reports: of-child", self.until("undone")["why"])
        check("rollouts", "rollouts/%d" % self.number, "timeline", "drafts", "drafts/%d" % draft)

    def test_whose_errors_count(self):
        for bad in [], "app-1", [""], ["a*b"], [1], ["a"] * 17:
            self.start(reporters=bad, code="bad_request")
        self.start(reporters=["app-1"], code="rollout_invalid")
        self.log_in()
        plan = dict(waves=[dict(where=dict(tier="canary"))], bake_s=600)
        eve = self.program("shop; instance=e; tier=canary", user="eve")
        self.start(reporters=["app-*"], code="rollout_reaches_nobody", **plan)
        canary, late = (self.program("shop; instance=%s; tier=%s" % (tier, tier), user="app-1")
                        for tier in ("canary", "late"))

        self.assertEqual(self.start(reporters=["app-*"], **plan)["reporters"], ["app-*"])
        self.having([eve, canary, late], "new", 2)
        self.report(eve)        # not a reporter
        self.report(late)       # not in a wave
        self.program(canary.who, user="eve", acks=False)
        clients = self.call("GET", "/v1/rollouts/%d/clients" % self.number)["items"]
        self.assertEqual(sorted((c["instance"], c["connected"], c.get("error")) for c in clients),
                         [("canary", True, None), ("late", True, None)])
        self.report(canary)
        self.assertEqual(self.until("undone")["log"][-1]["why"],
                         "clients: user app-1, shop (canary) reports: s3cret is wrong")

        self.having([eve, canary], "old", 2)
        eve.ack()
        canary.ack()
        self.start(**plan)
        self.having([eve, canary], "new", 2)
        self.report(eve)
        self.assertIn("user eve, shop (e) reports", self.until("undone")["why"])
        lines = self.call("GET", "/v1/audit?user=rollout")["items"]
        self.assertEqual([(x["reporter"], x["client"], x["instance"]) for x in lines
                          if "reporter" in x], [("eve", "shop", "e"), ("app-1", "shop", "canary")])
        self.assertNotIn("s3cret", json.dumps(lines))

        self.having([eve, canary], "old", 2)
        self.check_who_sees_errors()

        for user in "app-1", "eve":
            self.get(who="poller; instance=" + user, user=user)
        self.assertEqual(self.start(reporters=["app-*"], **plan)["clients"]["polling"], 1)


class RoomTest(Base):
    args = ("--rollouts-keep", "2", "--rollout-step-ms", "200", "--watch-queue-bytes", "65536")

    def test_the_way_back_needs_no_space(self):
        programs = self.fleet(2)
        self.start(bake_s=600)
        self.having(programs, "new", 1)
        self.call("POST", "/v3/maintenance/alarm", dict(action="ACTIVATE", alarm="NOSPACE"))
        self.do("abort")
        self.having(programs, "old", 2)
        self.until("undone")
        self.call("POST", "/v3/maintenance/alarm", dict(action="DEACTIVATE", alarm="NOSPACE"))

    def test_a_client_that_is_behind_misses_no_step(self):
        (slow,), reads_on = self.fleet(1), threading.Event()
        self.addCleanup(reads_on.set)
        slow.on_change = reads_on.wait
        writes = 0
        while b"\nconfman_push_fell_behind_total 0" in curl(self.node.url + "/metrics").body:
            writes += 1
            self.put("big", "%1000000d" % writes)
        self.start()
        self.until("going", 1)
        self.do("abort")
        reads_on.set()
        wait_until(lambda: len(slow.history) == writes + 3, SECONDS, "it has caught up")
        self.assertTrue(writes)
        self.assertEqual([v["app/a"] for v in slow.history[-3:]], ["old", "new", "old"])

    def test_how_many_there_are(self):
        self.fleet(1)
        for i in range(51):
            self.start(changes=[dict(key="app/%d" % i, value=1)], gates=PERSON,
                       code="rollouts" if i == 50 else None)
        self.abort_all()
        wait_until(lambda: len(self.call("GET", "/v1/rollouts")["items"]) == 2, SECONDS, "tidied")


class RegionsTest(Base):
    @classmethod
    def setUpClass(cls):
        cls.gates = Gates()
        cls.federation = Federation(args=QUICK, eu=1, us=1)
        cls.addClassCleanup(cls.federation.close)
        cls.eu, cls.us = cls.federation.join()
        cls.node = cls.eu.door

    def test_labels_that_differ_only_between_regions(self):
        self.call("PUT", "/v1/guards/app/", dict(environments=[self.env], rollout=True))
        self.addCleanup(self.call, "DELETE", "/v1/guards/app/")
        here = self.fleet(2, "; site=paris")
        self.federation.settle()
        self.node = self.us.door
        there = self.fleet(2, "; site=ohio")
        self.node = self.eu.door
        plan = dict(waves=[dict(count=1)], bake_s=600)
        self.start(by=["hostname"], code="guard_rollout", **plan)
        for label in "site", "region":
            self.start(label, by=[label], **plan)
            told = self.until("going", 1, lambda r: r.get("bake_left_ms"))
            self.assertEqual(told["regions"][0]["in"], 0)
            self.assertEqual(self.having(here + there, label, 2), here)
            self.do("abort")

    def test_one_subscriber_among_pollers(self):
        self.fleet(1)
        self.federation.settle()
        self.node = self.us.door
        there = self.program("far; host=s1")

        def poll():
            return [self.get(who="poller; instance=p%d" % i)["value"] for i in range(50)]

        poll()
        self.node = self.eu.door
        self.start(waves=[dict(percent=10)], bake_s=600)
        self.until("going", 1, lambda r: r.get("bake_left_ms"))
        self.having([there], "new", 1)
        self.node = self.us.door
        self.assertIn(poll().count("new"), range(1, 11))
        self.node = self.eu.door

    def test_waves_by_region_and_the_local_brake(self):
        here = self.fleet(2)
        self.federation.settle()
        self.node = self.us.door
        there = [self.program("far; host=f%d" % i) for i in range(3)]
        self.start(waves=[dict(where=dict(region="ap"))], code="rollout_reaches_nobody")
        self.start(waves=[dict(count=1, where=dict(region="us"))], bake_s=600)
        self.node = self.eu.door
        self.until("going", 1, lambda r: r.get("bake_left_ms") and r["regions"][0]["running"] == 1)
        (canary,) = self.having(here + there, "new", 1)
        with self.federation.without(self.us):
            self.until("held", 1, lambda r: "region us is silent" in r["why"])
            canary.values = dict(canary.values, other="bad")
            canary.ack()
            self.having(there, "old", 3)
        self.assertIn("region us: far", self.until("undone", 1)["why"])
        del canary.values["other"]
        told = self.start()
        self.assertEqual([w["name"] for w in told["waves"]][2:4], ["region eu", "region us"])
        self.until("done")
        self.having(here + there, "new", 5)
        reports = dict(key=b64("confman/rollout-seen/"), range_end=b64("confman/rollout-seen0"))
        wait_until(lambda: "kvs" not in self.call("POST", "/v3/kv/range", reports),
                   SECONDS, "the reports are removed")


class CommandTest(Base):
    def test_wait_survives_a_failure_of_its_first_poll(self):
        dropped, test = [], self

        class Relay(socketserver.BaseRequestHandler):
            """Drops the connection at each of the first requests for the new rollout."""
            def handle(self):
                with socket.create_connection(("127.0.0.1", test.node.port)) as server:
                    other = {server: self.request, self.request: server}
                    while data := (ready := select.select(other, [], [])[0][0]).recv(65536):
                        if len(dropped) < 4 and ready is not server and b"/v1/rollouts/" in data:
                            dropped.append(data)
                            return
                        other[ready].sendall(data)

        self.fleet(1)
        relay = self.enterContext(socketserver.TCPServer(("127.0.0.1", 0), Relay))
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        self.addCleanup(relay.shutdown)
        done = subprocess.run(
            [confman_bin(), "rollout", "start", "app/a", "new", "--environment", self.env, "--wait",
             "--waves", "all", "--bake", "0", "--timeout", "60",
             "--endpoint", "%s:%d" % relay.server_address], check=False)
        self.assertEqual((done.returncode, len(dropped)), (0, 4))

    def test_the_old_value_can_be_inherited(self):
        self.fleet(1)
        self.node.add_environments("shared")
        self.call("PUT", "/v1/environments/" + self.env, dict(parent="shared"))
        self.put("app/limit", "high", "environment=shared")
        start = ("rollout", "start", "app/limit", "low", "--environment", self.env)
        change = 'app/limit "high" (from shared) -> "low"'
        self.assertIn(change, self.node.cli.expect(0, *start, "--dry-run").output)
        out = self.node.cli.expect(0, *start, "--approvals", 1).output
        self.assertIn(change, out)
        self.node.cli.must("rollout", "abort", out.split(":")[0])
        self.put("app/limit", "later", "environment=shared")
        self.assertIn(change,
                      self.node.cli.expect(0, "rollout", "status", out.split(":")[0]).output)

    def test_verbs(self):
        self.fleet(3)
        start = ("rollout", "start", "app/a", "new", "--environment", self.env)
        self.assertIn("50% of zone b", self.node.cli.expect(
            0, *start, "--waves", "1, 50%@zone=b,zone,ALL", "--dry-run").output)
        self.assertIn("is not a wave", self.node.cli.expect(2, *start, "--waves", "1x").output)
        self.assertIn("--max", self.node.cli.expect(2, *start, "--query", "up").output)
        out = self.node.cli.expect(0, *start, "--approvals", 1, "--hook", "deploy", "--query", "up",
                                   "--max", 0.5).output
        self.assertIn('app/a "old" -> "new"', out)
        self.number = int(out.split(":")[0])
        self.node.cli.must("rollout", "approve", self.number)
        self.until("going", 1, lambda r: r.get("bake_left_ms"))
        out = self.node.cli.expect(0, "rollout", "status", self.number).output
        self.assertIn("going in wave 1 of 4; 1 of 3 hosts have it, 1 run it; baking", out)
        self.assertIn("0 (max 0.5)", out)
        self.assertRegex(self.node.cli.on_terminal("rollout", "get", self.number),
                         r"(?s)running in wave 1 of 4; 1 of 3 hosts have it.* 1 host .* all ")
        self.assertEqual(self.node.cli.expect(0, "rollout", "clients",
                                              self.number).output.count("new\trunning"), 1)
        self.node.cli.must("rollout", "pause", self.number, "lunch")
        self.assertRegex(self.node.cli.expect(0, "rollout", "status").output, "paused.*lunch")
        self.node.cli.must("rollout", "resume", self.number)
        self.assertIn("--now", self.node.cli.expect(1, "config", "set", *start[2:]).output)
        self.node.cli.must("config", "set", *start[2:], "--now")
        self.assertIn("rolled back",
                      self.node.cli.expect(1, "rollout", "status", self.number, "--wait").output)
        self.assertIn("needs an ID", self.node.cli.expect(2, "rollout", "status", "--wait").output)

    def test_confman_run(self):
        """Only programs that use the key count, also through a reference. One that fails with the
        new value ends the rollout."""
        self.put("web/a", "${app/a}")
        runs = [subprocess.Popen(
            [confman_bin(), "run", "--endpoint", self.node.endpoint, "--environment", self.env,
             "--prefix", prefix + "/", "--client", prefix, "--label", "tier=" + prefix, "--",
             "sh", "-c", 'echo "$A"; test "$A" != bad && exec sleep 600'],
            stdout=subprocess.PIPE, stderr=sys.stderr, text=True,
            env=dict(os.environ, CONFMAN_LABELS=" zone = z\r\n")) for prefix in ("web", "app", "x")]
        for run in runs:
            self.addCleanup(run.communicate)
            self.addCleanup(run.terminate)
        self.assertEqual([run.stdout.readline() for run in runs], ["old\n", "old\n", "\n"])
        wait_until(lambda: self.call("GET", "/v1/deliveries?$E")["counts"]["running"] == 3,
                   SECONDS, "all run")
        told = self.start("bad", bake_s=600, waves=[dict(where=dict(tier="web", zone="z"))])
        self.assertEqual(told["clients"]["units"], 2)
        self.assertEqual(runs[0].stdout.readline(), "bad\n")
        self.assertIn("ended with status 1", self.until("undone", 1)["why"])
        self.assertIsNone(runs[1].poll())
