"""An approval holds for the values that its draft brings under a guard, and while its author is
entitled to it. Changes of users and roles report what they did."""
import datetime
import http.client
import json
import os
import signal
import unittest

import pytest

from lib.fleet import QUICK, SECONDS, Program, ask
from lib.http_client import b64
from lib.node import Node, confman_only, wait_until

OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
ON = dict(OFF, defaultVariant="on")


@confman_only
class ApprovalTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node(args=[*QUICK, "--bcrypt-cost", "4"])
        cls.node.start()
        cls.addClassCleanup(cls.node.close)
        for user in ("root", "rev"):
            ask(cls.node.endpoint, "PUT", "/v1/users/" + user, {"roles": ["root"]})
            ask(cls.node.endpoint, "POST", f"/v1/users/{user}?action=password", {"password": "pw"})
        assert ask(cls.node.endpoint, "POST", "/v3/auth/enable", {})[0] == 200

    def setUp(self):
        """Each test has its own guarded environment, with a parent."""
        self.prod = self._testMethodName[5:45]
        self.base = self.prod + "-base"
        self.call("PUT", "environments/" + self.base, {})
        self.call("PUT", "environments/" + self.prod, {"parent": self.base})

    def call(self, method, path, body=None, code=None, user="root", **headers):
        status, answer, _ = ask(self.node.endpoint, method, "/v1/" + path, body, user=user,
                                **headers)
        self.assertEqual(answer["code"] if status >= 400 else None, code, answer)
        return answer

    def put(self, key, value, environment=None):
        self.call("PUT", f"config/{key}?environment={environment or self.base}", {"value": value})

    def put_flag(self, name, definition, code=None):
        return self.call("PUT", f"flags/{name}?environment={self.base}", definition, code)

    def put_rules(self, **rules):
        self.call("POST", "txn?environment=" + self.base,
                  {"changes": [{"kind": "flagset", "value": {"$evaluators": rules}}]})

    def guard(self):
        for name, more in (("pay/", {}), ("pay", {"flags": True})):
            self.call("PUT", "guards/" + name, dict(more, approvals=1, environments=[self.prod]))

    def propose(self, *changes):
        answer = self.call("POST", "drafts?environment=" + self.prod, {"changes": changes})
        return "drafts/%d" % answer["id"]

    def approved(self, *changes):
        path = self.propose(*changes)
        self.call("POST", path + ":approve", {}, user="rev")
        return path

    def assert_needs_new_approval(self, path):
        refusal = self.call("POST", path + ":publish", {}, "draft_state")
        self.assertIn("approved again", str(refusal))
        self.assertTrue(self.call("GET", path)["reviews"][0]["outdated"])
        self.call("POST", path + ":approve", {}, user="rev")
        self.assertEqual(self.call("POST", path + ":publish", {})["approvals"]["given"], ["rev"])

    def writer(self, user, *environments):
        self.call("PUT", "roles/" + user, {"grants": [
            {"environment": e, "prefix": "", "verbs": ["read", "write", "admin"]}
            for e in environments]})
        self.call("PUT", "users/" + user, {"roles": [user]})
        self.call("POST", f"users/{user}?action=password", {"password": "pw"})

    def test_deleting_a_closed_draft(self):
        self.writer("outer", self.base)
        self.writer("inner", self.base, self.prod)
        self.put("host", "old")
        self.put("pay/url", "${host}")
        self.call("PUT", f"environments/{self.prod}-top", {})
        self.put("pay/top", 1, self.prod + "-top")
        self.put_rules(r=False)
        self.put_flag("pay-ruled", dict(OFF, targeting={"if": [{"$ref": "r"}, "on", "off"]}))
        self.guard()
        changes = [dict(change, environment=self.base) for change in (
            {"key": "pay/a", "value": ""}, {"key": "pay/a", "op": "delete"},
            {"key": "host", "value": "new"}, {"kind": "flag", "key": "pay-a", "value": ON},
            {"kind": "flagset", "value": {"$evaluators": {"r": {"var": "beta"}}}})]
        parent = {"kind": "environment", "key": self.base, "value": {"parent": self.prod + "-top"}}
        for change in *changes, parent, dict(parent, value={}):
            path = self.propose(change)
            self.call("POST", path + ":approve", {}, user="inner")
            self.call("POST", path + ":approve", {}, "permission_denied", user="outer")
            self.call("POST", path + ":publish", {})
            self.call("DELETE", path, code="draft_state", user="outer")
            self.call("DELETE", path)
        for review in "approve", "reject":
            path = self.propose({"environment": self.base, "key": "pay/" + review, "value": 1})
            self.call("POST", f"{path}:{review}", {}, user="inner")
            if review == "approve":
                self.call("POST", path + ":publish", {})
            self.call("POST", self.approved({"key": "pay/" + review, "value": 2}) + ":publish", {})
            self.call("DELETE", path, code="draft_state", user="outer")
            self.call("DELETE", path, user="inner")
        path = self.propose({"environment": self.base, "key": "free", "value": 1})
        self.call("POST", path + ":publish", {})
        self.call("DELETE", path, user="outer")

    def test_large_integers_in_configs_and_rules(self):
        def changes(n):
            return [dict(change, environment=self.base) for change in (
                {"key": "pay/id", "value": n}, {"key": "pay/ids", "value": {"ids": [n]}},
                {"kind": "flagset", "value": {"$evaluators": {"r": {"==": [{"var": "id"}, n]}}}},
                {"kind": "flag", "key": "pay-n",
                 "value": {"variants": {"a": n}, "defaultVariant": "a"}})]

        self.call("POST", "txn", {"changes": changes(2**60)})
        self.put_flag("pay-ruled", dict(OFF, targeting={"if": [{"$ref": "r"}, "on", "off"]}))
        self.guard()
        for change in changes(2**60 + 1):
            self.call("POST", "txn", {"changes": [change]}, "guard_approvals")
            shown = self.node.cli.run("draft", "show", self.propose(change).split("/")[1],
                                      user="root:pw").stdout
            self.assertRegex(shown, f"(?s){2**60}.*{2**60 + 1}")

    def test_large_integers_in_variants(self):
        def flag(number, **more):
            return dict(more, variants={"a": {"ids": [number], "share": 0.1}}, defaultVariant="a")

        for name in "pay-id", "free":
            self.put_flag(name, flag(2**60 + 1))
        self.put_flag("pay-other", flag([2**60 + 1, 0.1, 1e20, "\u00e9"]))
        self.guard()
        self.put_flag("pay-id", flag(2**60, kill=True), "guard_approvals")
        self.call("POST", "rollouts?environment=" + self.base, {"changes": [
            {"kind": "flag", "key": "free", "value": flag(2**60)}]}, "rollout_invalid")
        self.put_flag("pay-id", {"defaultVariant": "a", "kill": True,
                                 "variants": {"a": {"share": 0.1, "ids": [2**60 + 1]}}})
        done = self.node.cli.run("flag", "set", "pay-id", '{"percentage":1,"percentage":2}', "-e",
                                 self.prod, user="root:pw")
        self.assertIn("approval", done.stderr)
        self.assertNotIn("not JSON", done.stderr)
        done = self.node.cli.run("flag", "disable", "pay-other", "--environment", self.prod,
                                 user="root:pw")
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_an_override_hides_half_of_a_draft(self):
        top, keys = self.prod + "-top", ("pay/host", "pay/port")
        self.call("PUT", "environments/" + top, {})
        self.call("PUT", "environments/" + self.base, {"parent": top})
        for key in keys:
            self.put(key, "old", top)
        self.guard()
        path = self.approved(*({"environment": top, "key": key, "value": "new"} for key in keys))
        self.put("pay/host", "old")
        self.assert_needs_new_approval(path)

    def test_a_running_rollout_loses_approvals(self):
        def held(why):
            wait_until(lambda: why in self.call("GET", path).get("why", ""), SECONDS, why)

        for user in "one", "two", "three":
            self.call("PUT", "users/" + user, {"roles": ["root"]})
            self.call("POST", f"users/{user}?action=password", {"password": "pw"})
        self.call("PUT", "flags/pay?environment=" + self.prod, OFF)
        self.guard()
        draft = self.propose({"kind": "flag", "key": "pay", "value": ON})
        self.call("POST", draft + ":approve", {}, user="one")
        path = "rollouts/%d" % self.call("POST", "rollouts", {
            "draft": int(draft[7:]), "waves": [{"percent": 1}], "bake_s": 0, "beside": True,
            "gates": [{"person": 2}]})["id"]
        held("0 of 2")
        self.call("POST", path + ":approve", {}, user="two")
        held("1 of 2")
        self.call("PUT", "users/two", {"roles": []})
        self.assertIn("needs the verb write", str(
            self.call("POST", path + ":next", {}, "permission_denied", user="two")))
        self.call("POST", path + ":approve", {}, user="three")
        self.call("POST", path + ":next", {}, "rollout_state")
        self.call("DELETE", "users/one")
        self.call("POST", path + ":approve", {}, user="rev")
        held("may no longer approve")
        self.call("POST", path + ":abort", {})

    def test_a_newly_reached_environment(self):
        self.put("pay/limit", 1)
        self.put("pay/limit", 1, self.prod)
        path = self.approved({"key": "pay/limit", "value": 2, "environment": self.base})
        reached = self.approved({"key": "pay/other", "value": 2, "environment": self.base})
        self.call("DELETE", "config/pay/limit?environment=" + self.prod)
        self.guard()
        self.assert_needs_new_approval(path)
        self.call("POST", reached + ":publish", {})

    def test_an_edit_keeps_earlier_authors(self):
        self.guard()
        change = {"key": "pay/limit", "value": 2, "environment": self.prod}
        path = self.approved(change)
        for title in "one", "two":
            self.call("PUT", path, {"title": title, "changes": [change]}, user="rev")
            self.call("POST", path + ":approve", {}, "permission_denied")
        self.call("POST", path + ":publish", {}, "draft_state")
        self.assertIn("rev does not count: the draft was edited",
                      self.node.cli.run("draft", "show", path[7:], user="root:pw").stdout)

    def test_an_author_is_told_that_the_approval_does_not_count(self):
        path = self.propose({"key": "pay/limit", "value": 2})
        self.call("POST", path + ":approve", {})
        self.guard()
        printed = self.node.cli.run("draft", "show", path[7:], user="root:pw").stdout
        self.assertIn("approvals: 0 of 1", printed)
        self.assertIn("root does not count: authors cannot approve their own draft", printed)
        self.call("POST", path + ":publish", {}, "draft_state")

    def test_a_denied_publisher_learns_the_verb_only_if_allowed_to_read(self):
        self.guard()
        path = self.propose({"key": "own/limit", "value": 1}, {"key": "pay/limit", "value": 2})
        for user, readable in ("reader", "pay/"), ("outsider", "other/"):
            self.call("PUT", "roles/" + user, {"grants": [
                {"environment": self.prod, "prefix": "own/", "verbs": ["read", "publish"]},
                {"environment": self.prod, "prefix": readable, "verbs": ["read"]}]})
            self.call("PUT", "users/" + user, {"roles": [user]})
            self.call("POST", f"users/{user}?action=password", {"password": "pw"})
        for _ in "before the approval", "after it":
            self.assertIn(f"the verb publish or write on pay/limit in environment {self.prod}",
                          self.node.cli.run("draft", "publish", path[7:], user="reader:pw").stderr)
            refusal = self.node.cli.run("draft", "publish", path[7:], user="outsider:pw").stderr
            self.assertIn("permission denied", refusal)
            self.assertNotIn("pay/", refusal)
            self.call("POST", path + ":approve", {}, user="rev")

    def test_a_newly_reached_value(self):
        for key in ("pay/limit", "port"):
            for environment in (self.base, self.prod):
                self.put(key, 1, environment)
        self.put("host", 1)
        self.put("pay/url", "${host}:${port}")
        paths = [self.approved(*({"key": k, "value": 2, "environment": self.base} for k in keys))
                 for keys in (("pay/limit", "pay/other"), ("host", "port"))]
        for key in ("pay/limit", "port"):
            self.call("DELETE", f"config/{key}?environment={self.prod}")
        self.guard()
        for path in paths:
            self.assert_needs_new_approval(path)

    def test_more_values_than_an_approval_lists(self):
        for i in range(10):
            self.call("PUT", f"environments/{self.prod}{i}", {"parent": self.base})
        self.put("pay/0", 1, self.prod)
        self.guard()
        path = self.approved(*({"key": f"pay/{i}", "value": 2, "environment": self.base}
                               for i in range(100)))
        self.call("POST", self.approved({"key": "pay/0", "op": "delete"}) + ":publish", {})
        self.assert_needs_new_approval(path)

    def test_a_new_reference(self):
        self.put("far", "reviewed")
        self.put("near", "${far}")
        self.guard()
        path = self.approved({"key": "pay/url", "value": "${near}"})
        self.put("far", "changed")
        self.assertIn("inherits has changed since",
                      self.node.cli.run("draft", "show", path[7:], user="root:pw").stdout)
        self.assert_needs_new_approval(path)

    def test_a_target_that_loses_its_override(self):
        self.put("host", "other")
        self.put("host", "reviewed", self.prod)
        self.guard()
        path = self.approved({"key": "pay/url", "value": "${host}"})
        self.call("DELETE", "config/host?environment=" + self.prod)
        self.assert_needs_new_approval(path)

    def test_a_deleted_override(self):
        self.put("pay/limit", 1, self.prod)
        self.guard()
        path = self.approved({"op": "delete", "key": "pay/limit"})
        self.put("pay/limit", 99)
        self.assert_needs_new_approval(path)

    def test_a_new_parent(self):
        self.call("PUT", "environments/next", {})
        self.put("pay/limit", 1, "next")
        self.guard()
        path = self.approved({"kind": "environment", "key": self.prod, "value": {"parent": "next"}})
        self.put("pay/more", 2, "next")
        self.assert_needs_new_approval(path)

    def test_a_new_prerequisite_or_shared_rule(self):
        self.put_flag("ground", OFF)
        self.put_rules(staff={"var": "staff"})
        self.guard()
        needs = dict(OFF, prerequisites=[{"flag": "ground", "variant": "on"}])
        path = self.approved({"kind": "flag", "key": "pay-a", "value": needs})
        self.put_flag("ground", ON)
        self.assert_needs_new_approval(path)
        ruled = dict(OFF, targeting={"if": [{"$ref": "staff"}, "on", "off"]})
        path = self.approved({"kind": "flag", "key": "pay-b", "value": ruled})
        self.put_rules(staff={"var": "staff"}, unrelated={"var": "x"})
        self.assertEqual(self.call("GET", path)["approvals"]["given"], ["rev"])
        self.put_rules(staff={"var": "anybody"})
        self.assert_needs_new_approval(path)

    def test_values_that_are_already_guarded(self):
        self.put("host", "a")
        self.put("port", "1")
        self.put("pay/url", "${host}:${port}")
        self.guard()
        drafts = [self.approved({"key": key, "value": "2"}) for key in ("host", "port")]
        for path in drafts:
            self.call("POST", path + ":publish", {})

    def test_a_target_under_a_weaker_guard(self):
        self.put("host", "reviewed")
        self.put("app/url", "${host}")
        self.guard()
        self.call("PUT", "guards/app/",
                  {"approvals": 1, "author_may_approve": True, "environments": [self.prod]})
        path = self.approved({"key": "pay/url", "value": "${host}"},
                             {"key": "app/url", "value": "${host}/"})
        alone = self.propose({"key": "host", "value": "changed"})
        for action in (":approve", ":publish"):
            self.call("POST", alone + action, {})
        self.assert_needs_new_approval(path)

    def test_a_prerequisite_that_changes_during_the_publication(self):
        self.put_flag("ground", OFF)
        self.guard()
        needs = dict(OFF, prerequisites=[{"flag": "ground", "variant": "on"}])
        path = self.approved({"kind": "flag", "key": "pay-a", "value": needs})
        token = self.call("POST", "login", {"user": "root", "password": "pw"}, user=None)["token"]
        headers = {"authorization": "Bearer " + token, "content-type": "application/json"}
        links = [http.client.HTTPConnection(self.node.endpoint, timeout=SECONDS) for _ in range(2)]
        for link in links:
            self.addCleanup(link.close)
            link.request("GET", "/v1/" + path, None, headers)
            link.getresponse().read()
        # The stopped server finds both requests at once, and validates both before it applies one.
        os.kill(self.node.process.pid, signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, self.node.process.pid, os.WSTOPPED)
            links[0].request("PUT", "/v1/flags/ground?environment=" + self.base,
                             json.dumps(ON).encode(), headers)
            links[1].request("POST", f"/v1/{path}:publish", b"{}", headers)
        finally:
            os.kill(self.node.process.pid, signal.SIGCONT)
        self.assertEqual(sorted(link.getresponse().status for link in links), [200, 409])

    def test_a_running_rollout(self):
        self.put("host", "reviewed")
        self.put("same", "x", self.prod)
        self.put("pay/url", "old")
        self.guard()
        program = Program([self.node.endpoint], self.prod, "shop; instance=1", user="root")
        self.addCleanup(program.close)
        for changes, state, why in ((True, "held", "approved again"), (False, "done", "")):
            draft = self.approved({"key": "pay/url", "value": "${host}${same}"},
                                  {"key": "same", "value": "x"})
            plan = {"draft": int(draft[7:]), "waves": [{}], "bake_s": 0, "gates": [{"person": 1}]}
            path = "rollouts/%d" % self.call("POST", "rollouts", plan)["id"]
            self.call("PUT", "config/host?environment=" + self.base, {"value": "changed"},
                      "rollout_overlaps")
            if changes:     # These guards allow raw writes.
                raw = {"key": b64(f"confman/config/{self.base}/host"), "value": b64("changed")}
                self.assertEqual(ask(self.node.endpoint, "POST", "/v3/kv/put", raw, user="root")[0],
                                 200)
            self.call("POST", path + ":approve", {}, user="rev")
            wait_until(lambda path=path, state=state, why=why:
                       (r := self.call("GET", path))["state"] == state and why in r.get("why", ""),
                       SECONDS, state)
            if changes:
                self.call("POST", path + ":abort", {})

    def test_a_kill_switch_two_flags_away(self):
        self.put_flag("ground", {"enabled": True})
        self.put_flag("mid", {"enabled": True,
                              "prerequisites": [{"flag": "ground", "variant": "on"}]})
        self.put_flag("pay-new", dict(ON, targeting={"if": [{"var": "beta"}, "on", "off"]},
                                      prerequisites=[{"flag": "mid", "variant": "on"}]))
        self.guard()
        self.put_flag("ground", {"enabled": False})
        self.put_flag("ground", {"enabled": True}, "guard_approvals")

    def account(self, name):
        """Creates a service account. Returns the arguments of `call` that authenticate as it."""
        self.call("PUT", "service-accounts/" + name, {"roles": ["root"]})
        key = self.call("POST", f"service-accounts/{name}?action=key", {})["key"]
        return {"user": None, "authorization": "Bearer " + key}

    def disable(self, name, disabled=True):
        self.call("PUT", "service-accounts/" + name, {"roles": ["root"], "disabled": disabled})

    def test_a_disabled_approver(self):
        self.guard()
        path = self.propose({"key": "pay/limit", "value": 1})
        bot = self.account("bot")
        self.call("POST", path + ":approve", {}, **bot)
        self.disable("bot")
        self.call("POST", path + ":publish", {}, "draft_state")
        self.disable("bot", False)
        self.call("POST", path + ":publish", {}, "draft_state")
        self.call("POST", path + ":approve", {}, **bot)
        self.call("POST", path + ":publish", {})

    @pytest.mark.check
    def test_a_disabled_scheduler(self):
        account = self.account("cron")
        path = self.propose({"key": "later", "value": 1})
        at = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=5)
        self.call("POST", path + ":schedule", {"at": at.strftime("%Y-%m-%dT%H:%M:%SZ")}, **account)
        self.disable("cron")
        if self.call("GET", path)["state"] == "published":
            self.skipTest("the draft was due before the account was disabled")
        wait_until(lambda: self.call("GET", path)["state"] != "scheduled", SECONDS, "the due time")
        self.assertEqual(self.call("GET", path)["state"], "failed")

    def test_a_mistyped_role(self):
        grant = ("typo", "--environment", "default", "--verbs", "read")
        self.assertEqual(self.node.cli.run("role", "revoke", *grant, user="root:pw").returncode, 1)
        self.assertIn("did not exist and was created",
                      self.node.cli.run("role", "grant", *grant, user="root:pw").stderr)
        self.assertEqual(self.node.cli.run("role", "grant", *grant, user="root:pw").stderr, "")
        self.assertEqual(self.node.cli.run("role", "revoke", *grant, user="root:pw").returncode, 0)

    def test_a_password_that_cannot_be_stored(self):
        self.assertEqual(self.node.cli.run("user", "add", "cert", "--no-password",
                                           user="root:pw").returncode, 0)
        self.call("POST", "users/cert?action=password", {"password": "pw"}, "no_password_user")
