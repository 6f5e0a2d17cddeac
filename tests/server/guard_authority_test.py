"""Permissions on one environment give no authority over another one that is guarded."""
import unittest

from lib.fleet import QUICK, SECONDS, Program, ask
from lib.node import Node, confman_only, wait_until
from lib.protocols import b64

OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


@confman_only
class GuardAuthorityTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node(args=[*QUICK, "--bcrypt-cost", "4"])
        cls.node.start()
        cls.addClassCleanup(cls.node.close)
        for path, body in (("user/add", {"name": "root", "password": "pw"}),
                           ("user/grant", {"user": "root", "role": "root"}), ("enable", {})):
            answer = ask(cls.node.endpoint, "POST", "/v3/auth/" + path, body)
            assert answer[0] == 200, answer

    def setUp(self):
        self.name = self._testMethodName[5:40]
        self.base, self.prod, self.other = (self.name + suffix for suffix in ("-b", "-p", "-o"))
        self.call("root", "PUT", "/v1/environments/" + self.prod, {"parent": self.base})

    def call(self, user, method, path, body=None, status=None):
        got, answer, _ = ask(self.node.endpoint, method, path, body, user=user)
        self.assertEqual(got if got >= 400 else None, status, answer)
        return answer

    def user(self, name, grants):
        """Adds a user whose role has the given verb in each environment."""
        name = f"{self.name}-{name}"
        for path, body in (("user/add", {"name": name, "password": "pw"}),
                           ("role/add", {"name": name}),
                           ("user/grant", {"user": name, "role": name})):
            self.call("root", "POST", "/v3/auth/" + path, body)
        for environment, verb in grants.items():
            self.call("root", "POST", f"/v1/roles/{name}?action=grant",
                      {"environment": environment, "verbs": [verb]})
        return name

    def permit(self, role, prefix):
        self.call("root", "POST", "/v3/auth/role/grant", {"name": role, "perm": {
            "permType": "READWRITE", "key": b64(prefix + "/"), "range_end": b64(prefix + "0")}})

    def guard(self, **fields):
        self.call("root", "PUT", "/v1/guards/", dict(fields, flags=True, environments=[self.prod]))
        self.addCleanup(self.call, "root", "DELETE", "/v1/guards/")

    def assert_raw_access(self, user, prefix, status):
        key = {"key": b64(prefix + "/k")}
        whole = {"key": b64(prefix + "/"), "range_end": b64(prefix + "0")}
        for verb, body in (("range", key), ("range", whole), ("put", key), ("deleterange", whole),
                           ("txn", {"success": [{"request_range": key}]})):
            self.call(user, "POST", "/v3/kv/" + verb, body, status)

    def test_shared_rules_name_admin(self):
        user = self.user("rev", {self.prod: "write"})
        change = {"kind": "flagset", "environment": self.prod,
                  "value": {"$evaluators": {"r": {"==": [1, 1]}}}}
        draft = self.call("root", "POST", "/v1/drafts", {"changes": [change]})
        for action in "approve", "publish":
            refusal = self.call(user, "POST", f"/v1/drafts/{draft['id']}:{action}", {}, 403)
            self.assertIn("needs the verb admin", str(refusal))

    def test_an_override_needs_no_read_above(self):
        user = self.user("ci", {self.prod: "publish"})
        self.call("root", "PUT", "/v1/flags/f?environment=" + self.base, OFF)
        change = {"kind": "flag", "key": "f", "environment": self.prod, "value": {"percentage": 5}}
        draft = self.call(user, "POST", "/v1/drafts", {"changes": [change]})
        self.call(user, "POST", f"/v1/drafts/{draft['id']}:publish", {})

    def test_environments_named_like_kinds(self):
        for kind in ("config", "flag", "flagset"):
            with self.subTest(kind):
                user, reasons = self.user(kind, {kind: "write"}), "confman/log/" + kind
                self.assert_raw_access(user, reasons + "/prod", 403)
                self.permit(user, reasons)  # as earlier releases stored the grant
                self.assert_raw_access(user, reasons + "/prod", 403)
                path = "/v1/config/k?environment=" + kind
                self.call(user, "PUT", path, {"value": 1, "change_log": "mine"})
                self.assertEqual(self.call(user, "GET", path)["change_log"], "mine")
                self.call(user, "POST", "/v3/kv/range",
                          {"key": b64(f"confman/log/config/{kind}/k")})
                self.call("root", "POST", f"/v1/roles/{user}?action=revoke",
                          {"environment": kind, "verbs": ["write"]})
                self.assert_raw_access(user, reasons + "/prod", 403)

    def test_explicit_permission_on_reasons(self):
        for name, grants, prefix in (("all", {"config": "read"}, "confman/log"),
                                     ("one", {}, "confman/log/config/prod")):
            user = self.user(name, grants)
            self.permit(user, prefix)
            self.assert_raw_access(user, "confman/log/config/prod", None)

    def test_required_rollout_has_stages(self):
        self.call("root", "PUT", "/v1/flags/beta?environment=" + self.base, OFF)
        self.guard(rollout=True)
        writer = self.user("writer", {self.base: "write"})
        approver = self.user("approver", {self.base: "write", self.prod: "approve"})
        program = Program([self.node.endpoint], self.prod, "shop; instance=1", user="root")
        self.addCleanup(program.close)
        path = "/v1/rollouts?dry_run=true&environment=" + self.base
        for change in ({"kind": "flag", "key": "beta", "value": dict(OFF, defaultVariant="on")},
                       {"key": "limit", "value": 1}):
            body = {"changes": [change]}
            wait_until(
                lambda b=body: ask(self.node.endpoint, "POST", path, b, user=writer)[0] < 300,
                SECONDS, "the default plan is accepted")
            for plan in ({"waves": [{}]}, {"waves": [{"percent": 51}]}, {"bake_s": 9}):
                refusal = self.call(writer, "POST", path, body | plan, 409)
                self.assertEqual(refusal["code"], "guard_rollout")
                self.call(approver, "POST", path, body | plan)
            for plan in ({"waves": [{"percent": 50}], "bake_s": 10}, {"waves": [{"count": 1}]},
                         {"bake_s": 0, "gates": [{"person": 1}]}):
                self.call(writer, "POST", path, body | plan)

    def test_waves_of_a_reviewed_draft(self):
        self.call("root", "PUT", "/v1/flags/beta?environment=" + self.base, OFF)
        self.guard(approvals=1)
        author, writer = (self.user(name, {self.base: "write"}) for name in ("author", "writer"))
        reviewer = self.user("reviewer", {self.base: "read", self.prod: "approve"})
        change = {"kind": "flag", "key": "beta", "environment": self.base,
                  "value": dict(OFF, defaultVariant="on")}
        draft = self.call(author, "POST", "/v1/drafts", {"changes": [change]})["id"]
        self.call(reviewer, "POST", f"/v1/drafts/{draft}:approve", {})
        path = "/v1/rollouts/%d" % self.call(author, "POST", "/v1/rollouts",
                                             {"draft": draft, "gates": [{"person": 1}]})["id"]
        self.call(writer, "POST", path + ":approve", {}, 403)
        self.call(reviewer, "POST", path + ":approve", {})
        wait_until(lambda: self.call(author, "GET", path)["wave"] == 1, SECONDS, "the first wave")
        self.call(reviewer, "POST", path + ":pause", {})
        self.call(reviewer, "POST", path + ":resume", {}, 403)
        self.call(reviewer, "POST", path + ":abort", {})

    def test_a_reviewer_cancels_a_schedule(self):
        self.guard(approvals=1)
        reviewer = self.user("reviewer", {self.base: "read", self.prod: "approve"})
        outsider = self.user("outsider", {self.base: "propose", self.other: "approve"})
        draft = {"changes": [{"key": "k", "environment": self.base, "value": 2}]}
        path = "/v1/drafts/%d" % self.call("root", "POST", "/v1/drafts", draft)["id"]
        self.call(reviewer, "POST", path + ":approve", {})
        self.call("root", "POST", path + ":schedule", {"at": "2099-01-01T00:00:00Z"})
        self.call(outsider, "POST", path + ":cancel", {}, 403)
        self.call(reviewer, "POST", path + ":cancel", {})
        self.assertEqual(self.call("root", "GET", path)["state"], "open")

    def test_several_changes_of_one_value(self):
        def puts(environment=self.base, **values):
            return [{"key": k, "environment": environment, "value": v} for k, v in values.items()]
        self.call("root", "POST", "/v1/txn", {"changes": puts(
            host="a", port="1", address="${host}:${port}", url="//${address}")})
        self.call("root", "PUT", "/v1/guards/url", {"approvals": 1, "environments": [self.prod]})
        self.addCleanup(self.call, "root", "DELETE", "/v1/guards/url")
        reviewer = self.user("r", {self.base: "read", self.other: "read", self.prod: "approve"})
        parent = {"kind": "environment", "key": self.prod, "value": {"parent": self.other}}
        for changes, status in ((puts(host="b", port="2"), None),
                                (puts(host="c", url="//${address}/"), None),
                                (puts(host="d", unrelated="1"), 403),
                                (puts(self.other, url="x") + [parent], None)):
            path = "/v1/drafts/%d" % self.call("root", "POST", "/v1/drafts",
                                               {"changes": changes})["id"]
            self.call(reviewer, "POST", path + ":approve", {}, status)
            self.call("root", "POST", path + ":publish", {}, 409 if status else None)

    def test_who_discards_a_rejection(self):
        self.guard(approvals=1)
        author, writer = (self.user(name, {self.base: "write"}) for name in ("author", "writer"))
        reviewer = self.user("reviewer", {self.base: "write", self.prod: "approve"})
        draft = {"title": "t", "changes": [{"key": "k", "environment": self.base, "value": 2}]}
        for deleter in ("root", reviewer):
            path = "/v1/drafts/%d" % self.call(author, "POST", "/v1/drafts", draft)["id"]
            self.call("root", "POST", path + ":reject", {"text": "no"})
            self.call(writer, "DELETE", path, status=403)
            self.call(writer, "PUT", path, draft, 403)
            self.call(author, "DELETE", path, status=409)
            self.assertEqual(self.call(author, "GET", path)["state"], "rejected")
            self.call(deleter, "DELETE", path)

    def test_an_edit_keeps_a_rejection(self):
        self.guard(approvals=1)
        author = self.user("author", {self.prod: "propose", self.other: "write"})
        writer = self.user("writer", {self.other: "write"})
        reviewer = self.user("reviewer", {self.prod: "approve", self.other: "approve"})
        first, second = ({"changes": [{"key": "k", "environment": environment, "value": 2}]}
                         for environment in (self.prod, self.other))
        for deleter in ("root", reviewer):
            path = "/v1/drafts/%d" % self.call(author, "POST", "/v1/drafts", first)["id"]
            self.call(reviewer, "POST", path + ":reject", {"text": "no"})
            for editor, other in ((author, writer), (writer, author)):
                self.call(editor, "PUT", path, second)
                self.call(other, "DELETE", path, status=409)
            self.call(deleter, "DELETE", path)

    def test_refused_proposal_names_the_verb(self):
        user = self.user("writer", {self.prod: "write", "default": "read"})
        for change, needed in (
                ({"kind": "environment", "key": self.prod, "value": {}}, "admin in environment "
                 + self.prod), ({"key": "k", "value": 1}, "propose in environment default")):
            refusal = self.call(user, "POST", "/v1/drafts", {"changes": [change]}, 403)
            self.assertIn(needed, refusal["detail"])

    def test_schemas_of_a_guarded_one(self):
        outsider = self.user("outsider", {self.base: "admin"})
        admin = self.user("admin", {self.prod: "admin"})
        path, guard = "/v1/schemas/pay/", "/v1/guards/pay/card/"
        self.call("root", "PUT", guard, {"max_value_bytes": 9})
        self.addCleanup(self.call, "root", "DELETE", guard)
        self.call(outsider, "PUT", path, {"type": "object"})
        self.call("root", "PUT", guard, {"approvals": 1, "environments": [self.prod]})
        for name in ("pay/", "pay/?dry_run=true", "", "pay/card/", "pay/card/limit"):
            refusal = self.call(outsider, "PUT", "/v1/schemas/" + name, {}, 403)
            self.assertIn(self.prod, str(refusal))
        self.call(outsider, "DELETE", path, status=403)
        for name in ("pay/cash/", "pay/card", "other/"):
            self.call(outsider, "PUT", "/v1/schemas/" + name, {})
            self.call(outsider, "DELETE", "/v1/schemas/" + name)
        for user in (outsider, admin):
            answer = self.call("root", "GET", f"/v1/can-i?user={user}&verb=admin&resource=pay/")
            self.assertEqual(answer["allowed"], user == admin, answer)
        self.call(admin, "PUT", path, {})
        self.call("root", "PUT", guard, {"rollout": True})
        self.call("root", "PUT", "/v1/environments/" + self.other, {})
        self.call(admin, "DELETE", path, status=403)
        self.call("root", "DELETE", path)

    def test_ancestors_of_a_guarded_one(self):
        outsider = self.user("outsider", {self.base: "admin"})
        admin = self.user("admin", {self.base: "admin", self.prod: "admin"})
        path, moved = "/v1/environments/" + self.base, {"parent": self.other}
        self.call(outsider, "PUT", path, moved)
        self.call(outsider, "PUT", path, {})
        self.guard(approvals=1)
        self.call(outsider, "PUT", path, {})
        for query in ("", "?dry_run=true", "?now=true"):
            self.assertIn(self.prod, str(self.call(outsider, "PUT", path + query, moved, 403)))
        self.call(admin, "PUT", path, moved)
        self.call(outsider, "PUT", path, {}, 403)
        self.call(outsider, "DELETE", path + "?force=true", status=403)

    def test_now_with_the_stored_value(self):
        path = "/v1/config/limit?now=true&environment=" + self.base
        self.call("root", "PUT", path, {"value": 1})
        self.guard(rollout=True)
        program = Program([self.node.endpoint], self.prod, "shop; instance=1", user="root")
        self.addCleanup(program.close)
        self.call("root", "POST", "/v1/rollouts?environment=" + self.base,
                  {"changes": [{"key": "limit", "value": 2}]})
        self.call(self.user("w", {self.base: "write"}), "PUT", path, {"value": 1}, 409)
        self.call(self.user("a", {self.base: "write", self.prod: "approve"}), "PUT", path,
                  {"value": 1})
