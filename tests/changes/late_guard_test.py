"""A guard's rollout plan holds for rollouts that are running and for drafts that are scheduled."""
import unittest

from lib.fleet import QUICK, SECONDS, Program, ask
from lib.node import Node, confman_only, wait_until

FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
ON = dict(FLAG, defaultVariant="on")
PLAN = {"waves": [{"percent": 1}], "bake_s": 0, "gates": [{"person": 1}]}


@confman_only
class LateGuardTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node(args=[*QUICK])
        cls.node.start()
        cls.addClassCleanup(cls.node.close)

    def call(self, method, path, body=None, code=None):
        status, answer, _ = ask(self.node.endpoint, method, "/v1/" + path, body)
        self.assertEqual(answer["code"] if status >= 400 else None, code, answer)
        return answer

    def until(self, path, condition):
        return wait_until(lambda: (lambda r: condition(r) and r)(self.call("GET", path)), SECONDS,
                          path)

    def change_guard_in_first_wave(self, name, before, after):
        self.call("PUT", "flags/" + name, FLAG)
        if before:
            self.call("PUT", "guards/" + name, {"flags": True, "rollout": before})
        body = dict({} if before else PLAN, changes=[{"kind": "flag", "key": name, "value": ON}])
        path = "rollouts/%d" % self.call("POST", "rollouts", body)["id"]
        wave = self.until(path, lambda r: r["state"] == "held")["wave"]
        self.call("PUT", "guards/" + name, {"flags": True, "rollout": after})
        self.call("POST", path + ":approve", {})
        return path, wave

    def test_a_new_or_stricter_plan_holds_the_next_wave(self):
        for name, before, change, why in (
                ("new", None, {"gates": [{"person": 2}]}, "gates it lacks"),
                ("longer", PLAN, {"bake_s": 600}, "longer bake time"),
                ("slower", PLAN, {"waves": [{"percent": 1}, {"percent": 5}]}, "more waves")):
            with self.subTest(name):
                path, wave = self.change_guard_in_first_wave(name, before, dict(PLAN, **change))
                held = self.until(path, lambda r, why=why: why in r.get("why", ""))
                self.assertEqual(held["wave"], wave)
                self.call("POST", path + ":next", {}, "rollout_state")
                self.call("DELETE", "guards/" + name)
                # May be refused because the rollout has advanced by itself, but not for the guard.
                answer = ask(self.node.endpoint, "POST", f"/v1/{path}:next", {"wave": wave})
                self.assertIn(answer[0], (200, 409), answer)
                self.assertNotIn("next step is refused", str(answer))
                self.until(path, lambda r, wave=wave: r["wave"] > wave)

    def start_with_config(self, name, query="", **plan):
        program = Program([self.node.endpoint], "default", name + "; instance=1; tier=canary")
        self.addCleanup(program.close)
        changes = [{"kind": "flag", "key": name, "value": ON}, {"key": "c" + name, "value": 1}]
        return self.call("POST", "rollouts" + query, dict(plan, changes=changes))

    def test_flags_beside_configs_keep_a_small_first_wave(self):
        plan = {"waves": [{"where": {"tier": "canary"}}, {"percent": 90}]}
        self.call("PUT", "flags/mixed", FLAG)
        self.call("PUT", "guards/mixed", {"flags": True, "rollout": plan})
        waves = self.start_with_config("mixed", "?dry_run=true")["waves"]
        self.assertEqual([w["name"] for w in waves[3:]],
                         ["1% of users", "90% of users", "all users"])

    def test_flags_keep_a_first_wave_below_one_percent(self):
        labeled = {"where": {"tier": "canary"}, "percent": 0.1}
        self.call("PUT", "flags/tiny", FLAG)
        self.call("PUT", "guards/tin", {"flags": True, "rollout": {"waves": [{"percent": 0.1}]}})
        for inner in ([{"count": 1}], [labeled], [labeled, {"count": 5}]):
            self.call("PUT", "guards/tiny", {"flags": True, "rollout": {"waves": inner}})
            names = [w["name"] for w in self.start_with_config("tiny", "?dry_run=true")["waves"]]
            self.assertEqual(next(n for n in names if "users" in n), "0.1% of users", inner)

    def test_the_waves_of_configs_and_flags_count_separately(self):
        self.call("PUT", "flags/sum", FLAG)
        path = "rollouts/%d" % self.start_with_config("sum", **dict(PLAN, waves=[{}]))["id"]
        self.call("PUT", "guards/sum", {"flags": True, "rollout": PLAN})
        self.call("POST", path + ":approve", {})
        held = self.until(path, lambda r: r["wave"] or "more waves" in r.get("why", ""))
        self.assertEqual(held["wave"], 0)

    def test_conflicting_plans_hold_the_next_wave(self):
        self.call("PUT", "environments/child", {"parent": "top"})
        self.call("PUT", "flags/both?environment=top", FLAG)
        body = dict(PLAN, changes=[{"kind": "flag", "key": "both", "value": ON}])
        path = "rollouts/%d" % self.call("POST", "rollouts?environment=top", body)["id"]
        self.until(path, lambda r: r["state"] == "held")
        for name, environment, by in (("bot", "top", "host"), ("both", "child", "zone")):
            self.call("PUT", "guards/" + name, {"flags": True, "environments": [environment],
                                                "rollout": dict(PLAN, by=[by])})
        self.call("POST", path + ":approve", {})
        self.until(path, lambda r: "require different" in r.get("why", ""))

    def test_a_plan_that_the_rollout_meets_lets_it_continue(self):
        path, wave = self.change_guard_in_first_wave("met", None, PLAN)
        self.until(path, lambda r: r["state"] == "done" or r["wave"] > wave)

    def test_a_guarded_rollout_with_one_wave_adds_no_prerequisite(self):
        for name in ("needs", "needed"):
            self.call("PUT", "flags/" + name, FLAG)
        self.call("PUT", "guards/needs", {"flags": True, "rollout": {"waves": [{}]}})
        value = dict(ON, prerequisites=[{"flag": "needed", "variant": "on"}])
        body = {"changes": [{"kind": "flag", "key": "needs", "value": value}]}
        self.assertIn("prerequisites", str(self.call("POST", "rollouts", body, "rollout_invalid")))

    def test_a_draft_that_needs_a_rollout_cannot_be_scheduled(self):
        self.call("PUT", "guards/s-", {"flags": True, "rollout": True})
        self.call("PUT", "guards/s/", {"rollout": True})
        for change, code in (
                ({"key": "s/a", "value": 1}, "guard_rollout"), ({"key": "free", "value": 1}, None),
                ({"kind": "flag", "key": "s-off", "value": dict(FLAG, state="DISABLED")}, None)):
            path = "drafts/%d" % self.call("POST", "drafts", {"changes": [change]})["id"]
            answer = self.call("POST", path + ":schedule", {"at": "2099-01-01T00:00:00Z"}, code)
            self.assertEqual("rollout start --draft" in str(answer), bool(code), answer)
            self.assertEqual(self.call("GET", path)["state"], "open" if code else "scheduled")

    def test_a_kill_switch_in_an_ancestor_stops_a_draft(self):
        off = dict(ON, state="DISABLED")
        self.call("PUT", "flags/launch?environment=next", ON)
        self.call("PUT", "environments/live", {"parent": "base"})
        override = {"kind": "flag", "key": "launch", "environment": "live", "value": ON}
        parent = {"kind": "environment", "key": "live", "value": {"parent": "next"}}

        def write(value):
            self.call("POST", "txn", {"changes": [dict(override, environment="base", value=value)]})
        for change, before in ((override, FLAG), (override, off), (parent, FLAG), (parent, off)):
            write(before)
            path = "drafts/%d" % self.call("POST", "drafts", {"changes": [change]})["id"]
            self.call("POST", path + ":schedule", {"at": "2099-01-01T00:00:00Z"})
            write(off)
            self.assertEqual(len(self.call("GET", path)["conflicts"]), 1)
            self.assertIn("switched off", str(self.call("POST", path + ":publish", {}, "conflict")))
            self.call("POST", path + ":cancel", {})
        self.call("PUT", path, {"changes": [override]})
        self.call("POST", path + ":publish", {})

    def test_a_draft_that_deletes_too_much_cannot_be_scheduled(self):
        for key in "ab":
            self.call("PUT", "config/d/" + key, {"value": 1})
        self.call("PUT", "guards/d/", {"max_deleted_percent": 20})
        changes = [{"op": "delete", "key": "d/" + key} for key in "ab"]
        path = "drafts/%d" % self.call("POST", "drafts?confirm=true", {"changes": changes})["id"]
        answer = self.call("POST", path + ":schedule", {"at": "2099-01-01T00:00:00Z"},
                           "bad_request")
        self.assertIn("publish --confirm", str(answer))
        self.call("POST", path + ":publish?confirm=true", {})
