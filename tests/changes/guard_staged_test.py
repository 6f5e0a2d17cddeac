"""A write that leaves a guarded value the same cannot change what its clients get: not through a
running rollout, and not through a reference."""
import datetime
import unittest

from lib.fleet import QUICK, SECONDS, Program, ask
from lib.http_client import b64
from lib.node import Node, confman_only, wait_until

OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


@confman_only
class GuardStagedTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node(args=[*QUICK, "--reference-env", "SHOP_ZONE"])
        cls.node.start()
        cls.addClassCleanup(cls.node.close)

    def setUp(self):
        """Each test has its own chain of environments: base, staging, prod."""
        self.base, self.staging, self.prod, self.other = (
            self._testMethodName[5:40] + suffix for suffix in ("-b", "-s", "-p", "-o"))
        self.node.add_environments(self.base, self.other)
        self.call("PUT", "environments/" + self.staging, {"parent": self.base})
        self.call("PUT", "environments/" + self.prod, {"parent": self.staging})

    def call(self, method, path, body=None, code=None):
        status, answer, _ = ask(self.node.endpoint, method, "/v1/" + path, body)
        self.assertEqual(answer["code"] if status >= 400 else None, code, answer)
        return answer

    def put(self, environment, key, value, code=None):
        self.call("PUT", f"config/{key}?environment={environment}", {"value": value}, code)

    def guard(self, **fields):
        self.call("PUT", "guards/", dict(fields or {"approvals": 1}, flags=True,
                                         environments=[self.prod]))
        self.addCleanup(self.call, "DELETE", "guards/")

    def roll_out(self, environment, reader=None, waves=({},), **change):
        """Starts a rollout, and waits until everybody has its value."""
        program = Program([self.node.endpoint], reader or environment, "shop; instance=1")
        self.addCleanup(program.close)
        plan = {"changes": [change], "waves": waves, "bake_s": 3600}
        path = "rollouts/%d" % self.call("POST", "rollouts?environment=" + environment, plan)["id"]
        wait_until(lambda: self.call("GET", path)["wave"] == 1, SECONDS, "the first wave")
        return path

    def assert_waits_for(self, rollout, method, path, body=None):
        refusal = self.call(method, path, body, "rollout_overlaps")
        self.assertIn("rollout " + rollout.split("/")[1], str(refusal))
        self.call("POST", rollout + ":abort", {})
        self.call(method, path, body)

    def test_a_deleted_override(self):
        for environment in (self.base, self.staging):
            self.put(environment, "limit", 1)
        self.guard(rollout=True)
        rollout = self.roll_out(self.base, key="limit", value=2)
        self.assert_waits_for(rollout, "DELETE", "config/limit?environment=" + self.staging)

    def test_an_equal_value_that_hides_a_rollout(self):
        for environment in (self.base, self.other):
            self.put(environment, "limit", 1)
        self.put(self.prod, "url", "${limit}")
        self.call("PUT", "guards/url", {"rollout": True, "environments": [self.prod]})
        self.addCleanup(self.call, "DELETE", "guards/url")
        rollout = self.roll_out(self.base, self.prod, key="limit", value=2)
        self.call("PUT", "environments/" + self.staging, {"parent": self.other}, "rollout_overlaps")
        self.call("POST", "rollouts?environment=" + self.staging,
                  {"changes": [{"key": "limit", "value": 1}]}, "rollout_overlaps")
        self.assert_waits_for(rollout, "PUT", "config/limit?environment=" + self.staging,
                              {"value": 1})

    def test_a_rollout_hidden_behind_more_dependencies_than_are_tracked(self):
        # Each reference reads one key per environment, and 1,024 keys are tracked. The value has
        # more than that with three environments, and fewer with two.
        names = ["part%d" % i for i in range(400)]
        for environment in (self.base, self.other):
            for start in range(0, len(names), 50):
                self.call("POST", "txn?environment=" + environment,
                          {"changes": [{"key": n, "value": 1} for n in names[start:start + 50]]})
        # Without any guard, a write with so many dependencies is refused.
        self.call("PUT", "guards/url", {"rollout": True, "environments": [self.other]})
        self.addCleanup(self.call, "DELETE", "guards/url")
        self.put(self.prod, "url", "".join("${%s}" % name for name in names))
        rollout = self.roll_out(self.base, self.prod, key=names[-1], value=2)
        self.addCleanup(self.call, "POST", rollout + ":abort", {})
        self.call("PUT", "guards/url", {"rollout": True, "environments": [self.prod]})
        self.call("PUT", "environments/" + self.prod, {"parent": self.other}, "reference_limit")

    def test_an_equal_rollout_that_hides_an_approved_change(self):
        self.put(self.base, "host", "old")
        self.put(self.prod, "url", "${host}")
        for name in ("host", "url"):
            old = self.call("GET", "config/host?environment=" + self.base)["value"]
            self.call("PUT", "guards/" + name,
                      {"approvals": 1, "author_may_approve": True, "environments": [self.prod]})
            try:
                rollout = self.roll_out(self.staging, self.prod, key="host", value=old)
                number = self.call("POST", "drafts?environment=" + self.base,
                                   {"changes": [{"key": "host", "value": name}]})["id"]
                self.call("POST", f"drafts/{number}:approve", {})
                self.call("POST", "rollouts", {"draft": number}, "rollout_overlaps")
                self.assert_waits_for(rollout, "POST", f"drafts/{number}:publish", {})
            finally:
                self.call("DELETE", "guards/" + name)

    def test_a_spring_reference_to_a_running_rollout(self):
        for environment in ("default", self.other):
            self.put(environment, "spring-port", 1)
        self.call("PUT", "guards/spring/",
                  {"approvals": 1, "author_may_approve": True, "environments": [self.other]})
        self.addCleanup(self.call, "DELETE", "guards/spring/")
        rollout = self.roll_out(self.other, key="spring-port", value=2)
        number = self.call("POST", "drafts",
                           {"changes": [{"key": "spring/url", "value": "${spring-port}"}]})["id"]
        self.call("POST", f"drafts/{number}:approve", {})
        self.assert_waits_for(rollout, "POST", f"drafts/{number}:publish", {})

    def test_a_removed_field_uncovers_default_for_spring(self):
        key, where = "fields/db", "?environment=" + self.other

        def approved(**value):
            draft = self.call("POST", "drafts" + where, {"changes": [{"key": key, "value": value}]})
            self.call("POST", f"drafts/{draft['id']}:approve", {})
            return draft["id"]

        self.call("PUT", "environments/" + self.other, {"parent": "default"})
        self.put("default", key, dict(a=1, b=1, c=1))
        self.put(self.other, key, dict(a=5, b=5, c=5))
        self.call("PUT", "guards/fields/",
                  {"approvals": 1, "author_may_approve": True, "environments": [self.other]})
        self.addCleanup(self.call, "DELETE", "guards/fields/")
        rollout = self.roll_out("default", key=key, value=dict(a=1, b=1, c=2))
        self.call("POST", f"drafts/{approved(a=6, b=5, c=5)}:publish", {})
        self.assert_waits_for(rollout, "POST", f"drafts/{approved(a=6, b=5)}:publish", {})

        number = approved(a=6)
        self.put("default", key, dict(a=1, b=2, c=1))
        self.call("POST", f"drafts/{number}:publish", {}, "draft_state")
        self.addCleanup(Program([self.node.endpoint], self.other, "shop; instance=2").close)
        plan = {"draft": approved(a=6), "waves": [{}], "bake_s": 3600}
        rollout = "rollouts/%d" % self.call("POST", "rollouts" + where, plan)["id"]
        self.assert_waits_for(rollout, "PUT", "config/" + key, {"value": dict(a=1, b=3, c=1)})

    def test_a_reason_that_resembles_an_error_tag(self):
        self.put(self.base, "limit", 1)
        rollout, why = self.roll_out(self.base, key="limit", value=2), "[for readers of logs] slow"
        self.assertEqual(self.call("POST", rollout + ":abort", {"why": why})["why"], why)

    def test_other_ways_to_hide_a_rollout(self):
        where = "?environment=" + self.staging
        self.put(self.base, "limit", "1")
        self.put(self.base, "url", "1")
        self.put(self.staging, "url", "${limit}")
        revision = self.call("PUT", "config/limit" + where, {"value": "1"})["revision"]
        self.call("DELETE", "config/limit" + where)
        rollout = self.roll_out(self.base, self.prod, key="limit", value="2")
        self.addCleanup(self.call, "POST", rollout + ":abort", {})
        many = {f"k{i}": "1" for i in range(200)}
        writes = (("DELETE", "config/url" + where, None),
                  ("POST", "rollback", {"environment": self.staging, "prefix": "limit",
                                        "revision": revision}),
                  ("POST", f"import{where}&format=json", {"limit": "1"}),
                  ("POST", f"import{where}&format=json", dict(many, limit="1")))
        self.call("PUT", "guards/url",
                  {"rollout": True, "refuse_raw": True, "environments": [self.prod]})
        try:
            self.call(*writes[0], "guard_rollout")
            for write in writes[1:]:
                self.call(*write, "rollout_overlaps")
            raw = {"key": b64(f"confman/config/{self.staging}/limit"), "value": b64("1")}
            self.assertIn("guard", str(ask(self.node.endpoint, "POST", "/v3/kv/put", raw)[1]))
        finally:
            self.call("DELETE", "guards/url")
        for write in writes:
            self.call(*write)

    def test_an_equal_flag_that_hides_a_rollout(self):
        self.call("PUT", "flags/beta?environment=" + self.base, OFF)
        self.guard(rollout=True)
        rollout = self.roll_out(self.base, kind="flag", key="beta",
                                value=dict(OFF, defaultVariant="on"))
        self.assert_waits_for(rollout, "PUT", "flags/beta?environment=" + self.staging, OFF)

    def test_a_deleted_override_of_a_flag(self):
        for environment in (self.base, self.staging):
            self.call("PUT", "flags/beta?environment=" + environment, OFF)
        self.guard()
        rollout = self.roll_out(self.base, kind="flag", key="beta",
                                value=dict(OFF, defaultVariant="on"))
        self.assert_waits_for(rollout, "DELETE", "flags/beta?environment=" + self.staging)

    def test_a_new_parent_in_which_a_key_is_being_created(self):
        self.call("PUT", "environments/" + self.other, {"parent": self.base})
        self.guard()
        rollout = self.roll_out(self.other, key="new", value=1)
        self.assert_waits_for(rollout, "PUT", "environments/" + self.staging,
                              {"parent": self.other})

    def test_an_approved_reference(self):
        self.put(self.other, "host", "reviewed")
        self.guard(approvals=1, author_may_approve=True)
        rollout = self.roll_out(self.other, key="host", value="unreviewed")
        changes = [{"key": "url", "environment": self.prod, "value": "${%s:host}" % self.other}]
        draft = "drafts/%d" % self.call("POST", "drafts", {"changes": changes})["id"]
        self.call("POST", draft + ":approve", {})
        self.assert_waits_for(rollout, "POST", draft + ":publish", {})

    def test_what_a_staged_reference_leads_to(self):
        self.put(self.base, "far", "a")
        self.put(self.base, "near", "${far}")
        self.call("PUT", "guards/url",
                  {"rollout": True, "refuse_raw": True, "environments": [self.prod]})
        self.addCleanup(self.call, "DELETE", "guards/url")
        rollout = self.roll_out(self.prod, key="url", value="${near}")
        self.put(self.base, "unrelated", 1)
        self.put(self.other, "far", "b")
        self.put(self.staging, "far", "b", "rollout_overlaps")
        self.call("PUT", "environments/" + self.staging, {"parent": None}, "rollout_overlaps")
        self.call("POST", "rollouts?environment=" + self.base,
                  {"changes": [{"key": "far", "value": "b"}]}, "rollout_overlaps")
        raw = {"key": b64(f"confman/config/{self.base}/far"), "value": b64("b")}
        self.assertIn("guard", str(ask(self.node.endpoint, "POST", "/v3/kv/put", raw)[1]))
        self.assert_waits_for(rollout, "PUT", "config/far?environment=" + self.base, {"value": "b"})

    def test_what_a_staged_deletion_exposes(self):
        for environment in (self.base, self.staging):
            self.put(environment, "limit", 1)
        self.guard()
        rollout = self.roll_out(self.staging, key="limit", op="delete")
        self.assert_waits_for(rollout, "PUT", "config/limit?environment=" + self.base, {"value": 2})

    def test_the_shared_rule_of_a_staged_flag(self):
        def rules(**values):
            return {"changes": [{"kind": "flagset", "value": {"$evaluators": values}}]}
        path = "txn?environment=" + self.base
        self.call("POST", path, rules(staff={"var": "staff"}))
        self.call("PUT", "flags/beta?environment=" + self.prod, OFF)
        self.guard(rollout=True)
        rollout = self.roll_out(self.prod, kind="flag", key="beta",
                                value=dict(OFF, targeting={"if": [{"$ref": "staff"}, "on", "off"]}))
        self.call("POST", path, rules(staff={"var": "staff"}, unrelated={"var": "x"}))
        self.assert_waits_for(rollout, "POST", path, rules(staff={"var": "anybody"}))

    def test_an_edit_of_a_target_that_resolves_to_the_same(self):
        for key, value, edited in (("a", "x", "${spare}"),
                                   ("b", "${secret:team/db#pw}", "$${secret:team/db#pw}")):
            self.put(self.other, "spare", "x")
            for environment, text in (self.other, value), (self.prod, f"${{{self.other}:{key}}}"):
                self.call("PUT", f"config/{key}?force=true&environment={environment}",
                          {"value": text})
            self.call("PUT", "guards/" + key, {"approvals": 1, "environments": [self.prod]})
            self.addCleanup(self.call, "DELETE", "guards/" + key)
            self.put(self.other, key, edited, "guard_approvals")

    def test_a_dependency_from_before_the_rollout(self):
        self.put(self.base, "host", "a")
        self.put(self.base, "url", "${host}")
        self.guard(rollout=True)
        rollout = self.roll_out(self.base, self.prod, key="host", value="b")
        self.put(self.staging, "url", "${host}")
        self.call("POST", rollout + ":abort", {})

    def test_an_edit_that_resolves_to_the_same(self):
        self.put(self.base, "host", "a")
        self.put(self.base, "url", "a")
        self.guard()
        self.put(self.base, "url", "${host}", "guard_approvals")
        self.put(self.staging, "url", "a")

    def test_an_unchanged_text_is_guarded_only_in_a_direct_write(self):
        self.put(self.base, "inherited", "a")
        self.put(self.other, "target", "a")
        self.put(self.prod, "url", "${%s:target}" % self.other)
        self.put(self.prod, "own", "a")
        self.guard()
        for environment, key in ((self.base, "inherited"), (self.other, "target")):
            self.put(environment, key, "a")
            self.put(environment, key, "b", "guard_approvals")
        self.put(self.prod, "own", "a", "guard_approvals")

    def schema(self, key):
        self.addCleanup(self.call, "DELETE", "schemas/" + key)
        return self.call("PUT", "schemas/" + key, {"maxLength": 3})

    def test_the_schema_of_a_staged_reference(self):
        self.schema("short")
        self.put(self.base, "far", "a")
        self.put(self.other, "far", "long")
        rollout = self.roll_out(self.staging, key="short", value="${far}")
        for environment in (self.base, self.prod):
            self.put(environment, "far", "long", "schema_violated")
        self.call("PUT", "environments/" + self.staging, {"parent": self.other}, "schema_violated")
        self.put(self.base, "far", "b")
        self.call("POST", rollout + ":next", {})
        wait_until(lambda: self.call("GET", rollout)["state"] == "done", SECONDS, "the end")

    def test_the_schema_of_a_reference_to_rollouts(self):
        self.schema("pair")
        for key in "ab":
            self.put(self.base, key, "x")
            self.addCleanup(self.call, "POST",
                            self.roll_out(self.base, key=key, value="xx") + ":abort", {})
        self.put(self.prod, "pair", "${a}${b}", "schema_violated")
        self.put(self.prod, "pair", "${a}-")

    def test_a_staged_reference_keeps_its_target(self):
        self.put(self.base, "far", "a")
        self.put(self.base, "url", "a")
        rollout = self.roll_out(self.base, key="url", value="${far}")
        self.put(self.base, "far", "${url}", "rollout_overlaps")
        self.assert_waits_for(rollout, "DELETE", "config/far?environment=" + self.base)

    def test_a_reference_to_a_staged_deletion(self):
        self.put(self.base, "far", "a")
        rollout = self.roll_out(self.base, key="far", op="delete")
        self.assert_waits_for(rollout, "PUT", "config/url?environment=" + self.prod,
                              {"value": "${far}"})

    def test_a_staged_flag_keeps_its_rule(self):
        path = "txn?environment=" + self.base
        rules = {"$evaluators": {"staff": {"var": "staff"}}}
        self.call("POST", path, {"changes": [{"kind": "flagset", "value": rules}]})
        self.call("PUT", "flags/beta?environment=" + self.prod, OFF)
        rollout = self.roll_out(self.prod, kind="flag", key="beta",
                                value=dict(OFF, targeting={"if": [{"$ref": "staff"}, "on", "off"]}))
        self.assert_waits_for(rollout, "POST", path,
                              {"changes": [{"kind": "flagset", "op": "delete"}]})

    def test_a_merged_flag_keeps_compiling(self):
        def share(environment, size):
            rule = {"or": [{"==": [{"var": "a"}, i]} for i in range(size)]}
            return "POST", "txn?environment=" + environment, {
                "changes": [{"kind": "flagset", "value": {"$evaluators": {"staff": rule}}}]}
        large = 9000  # It fits into a definition once, but not twice.
        old = dict(OFF, targeting={"if": [{"$ref": "staff"}, "on", None]})
        self.call(*share(self.base, 1))
        for environment in (self.base, self.prod):
            self.call("PUT", "flags/beta?environment=" + environment, old)
        rollout = self.roll_out(self.base, waves=[{"percent": 1}, {}], kind="flag", key="beta",
                                value=dict(old, defaultVariant="on"))
        for environment, size in ((self.base, 2), (self.prod, large), (self.other, large)):
            self.call(*share(environment, size))
        self.call("DELETE", "flags/beta?environment=" + self.prod, None, "rollout_overlaps")
        self.call("PUT", "environments/" + self.other, {"parent": self.base}, "rollout_overlaps")
        self.call(*share(self.staging, large), "rollout_overlaps")
        self.assert_waits_for(rollout, *share(self.base, large))

    def test_a_percentage_still_needs_a_targeting_key(self):
        def evaluate(**context):
            answer = ask(self.node.endpoint, "POST",
                         "/ofrep/v1/evaluate/flags/beta?environment=" + self.base,
                         {"context": context})[1]
            return answer.get("errorCode") or answer["variant"]
        self.call("PUT", "flags/beta?environment=" + self.base, {"percentage": 99.99})
        rollout = self.roll_out(self.base, waves=[{"where": {"plan": "staff"}}, {}], kind="flag",
                                key="beta", value=OFF)
        self.addCleanup(self.call, "POST", rollout + ":abort", {})
        self.assertEqual([evaluate(), evaluate(targetingKey="ann"), evaluate(plan="staff")],
                         ["TARGETING_KEY_MISSING", "on", "off"])

    def test_unmet_prerequisites_keep_their_default(self):
        old = dict(OFF, prerequisites=[{"flag": "other", "variant": "on"}])
        self.call("PUT", "flags/beta?force=true&environment=" + self.base, old)
        for new in (dict(old, defaultVariant=None), dict(old, state="DISABLED")):
            self.call("POST", "rollouts?environment=" + self.base,
                      {"changes": [{"kind": "flag", "key": "beta", "value": new}]},
                      "rollout_invalid")

    def test_a_new_schema_stops_the_next_wave(self):
        rollout = self.roll_out(self.base, waves=[{"count": 1}, {}], key="late", value="long")
        self.assertEqual(self.schema("late")["values"]["broken"], 1)
        status, answer, _ = ask(self.node.endpoint, "POST", f"/v1/{rollout}:next", {})
        self.assertEqual((status, "late cannot be written" in str(answer)), (409, True), answer)
        self.call("POST", rollout + ":abort", {})

    def test_the_leader_writes_external_references(self):
        change = {"key": "zone", "value": "${env:SHOP_ZONE}"}
        draft = "drafts/%d" % self.call("POST", "drafts?environment=" + self.other,
                                        {"changes": [change]})["id"]
        at = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=6)
        self.call("POST", draft + ":schedule", {"at": at.strftime("%Y-%m-%dT%H:%M:%SZ")})
        rollout = self.roll_out(self.base, **change)
        self.call("POST", rollout + ":next", {})
        for path, state in ((rollout, "done"), (draft, "published")):
            wait_until(lambda: self.call("GET", path)["state"] == state, SECONDS, state)
