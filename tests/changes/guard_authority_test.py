"""Permissions on one environment give no authority over another one that is guarded."""
import json
import re
import subprocess
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from lib.fleet import QUICK, SECONDS, Program, ask
from lib.http_client import b64
from lib.node import Node, confman_bin, confman_only, wait_until

OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
RULES = {"$evaluators": {"vip": {"==": [{"var": "targetingKey"}, "ann"]}}}
NEEDS_FLAG = dict(OFF, prerequisites=[{"flag": "hid", "variant": "on"}])
NEEDS_RULE = dict(OFF, targeting={"if": [{"$ref": "vip"}, "on", "off"]})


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
        self.add_environments(self.base, self.other, self.name)
        self.call("root", "PUT", "/v1/environments/" + self.prod, {"parent": self.base})

    def add_environments(self, *names):
        for name in names:
            self.call("root", "PUT", "/v1/environments/" + name, {})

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

    def owner(self, environment, name="owner"):
        user = self.user(name, {environment: "write"})
        self.grant(user, environment, "admin")
        return user

    def admin_everywhere(self):
        items = self.call("root", "GET", "/v1/environments")["items"]
        return dict.fromkeys(["default", *(item["name"] for item in items)], "admin")

    def schema_admin(self):
        """A user who may change schemas, and reads and writes only in the base."""
        user = self.user("owner", self.admin_everywhere())
        self.grant(user, self.base, "write")
        return user

    def grant(self, user, environment, verb):
        self.call("root", "POST", f"/v1/roles/{user}?action=grant",
                  {"environment": environment, "verbs": [verb]})

    def write(self, user, environment, key, value, status=None, kind="config", query=""):
        change = {"kind": kind, "environment": environment, "value": value}
        change.update({"key": key} if key else {})
        if kind == "flag" and "prerequisites" in value:     # Only a relative may have them.
            query += "&force=true" if query else "?force=true"
        return self.call(user, "POST", "/v1/txn" + query, {"changes": [change]}, status)

    def start_before_guard(self, *changes, **plan):
        """A writer starts a flag's rollout, which a guard then requires. Returns both."""
        writer = self.user("writer", {self.prod: "write"})
        self.write("root", self.prod, "f", OFF, kind="flag")
        flag = {"kind": "flag", "key": "f", "value": dict(OFF, defaultVariant="on")}
        started = self.call(writer, "POST", "/v1/rollouts?environment=" + self.prod,
                            dict(plan, changes=[flag, *changes], bake_s=3600))
        path = "/v1/rollouts/%d" % started["id"]
        self.addCleanup(self.call, "root", "POST", path + ":abort", {})
        wait_until(lambda: self.call(writer, "GET", path)["wave"], SECONDS, "the first wave")
        self.guard(rollout=True)
        return writer, path

    def test_next_needs_approve_under_a_later_guard(self):
        writer, path = self.start_before_guard()
        self.call(writer, "POST", path + ":next", {}, 403)
        self.grant(writer, self.prod, "approve")
        self.call(writer, "POST", path + ":next", {})

    def test_a_later_guard_checks_the_first_wave_of_flags(self):
        program = Program([self.node.endpoint], self.prod, "a; instance=1; zone=a", user="root")
        self.addCleanup(program.close)
        _, path = self.start_before_guard({"key": "c", "value": 1},
                                          waves=[{"where": {"zone": "a"}}, {"percent": 90}])
        self.assertIn("more waves", str(self.call("root", "POST", path + ":next", {}, 409)))

    def define_in_prod(self):
        self.write("root", self.prod, "hid", OFF, kind="flag")
        self.write("root", self.prod, None, RULES, kind="flagset")

    def define_own_rule(self):
        """A flag can only use a rule that exists. A parent's rule of this name is still read."""
        self.write("root", self.other, None, RULES, kind="flagset")

    def test_dependencies_in_relatives_need_read(self):
        self.define_in_prod()
        self.call("root", "PUT", "/v1/environments/" + self.other, {"parent": self.prod})
        alias = {"$evaluators": {"alias": {"$ref": "vip"}, "vip": {"==": [1, 2]}}}
        for env in self.base, self.other:
            user = self.owner(env, env[-1])
            self.write(user, env, "hid", OFF, kind="flag")  # an own definition does not help
            self.write(user, env, None, alias, 403, "flagset")
            self.write("root", env, None, alias, kind="flagset")
            for flag in (NEEDS_FLAG, NEEDS_RULE,
                         dict(OFF, targeting={"if": [{"$ref": "alias"}, "on", "off"]})):
                self.write(user, env, "new", flag, 403, "flag")
                self.call(user, "POST", "/v3/kv/put", {"key": b64(f"confman/flag/{env}/new"),
                                                       "value": b64(json.dumps(flag))}, 403)
                self.write("root", env, "old", flag, kind="flag")
                self.call(user, "POST", "/v1/flags/old:evaluate?environment=" + env, {})
                self.write(user, env, "old", dict(flag, state="DISABLED"), kind="flag")
            self.write(user, env, "free",
                       dict(OFF, prerequisites=[{"flag": env[-1], "variant": "on"}]), kind="flag")
            self.grant(user, self.prod, "read")
            self.grant(user, self.base, "read")
            self.write(user, env, "new", NEEDS_RULE, kind="flag")

    def test_a_new_parent_needs_read_on_dependencies(self):
        self.define_in_prod()
        user = self.owner(self.other)
        self.grant(user, self.base, "admin")
        self.define_own_rule()
        for flag in NEEDS_FLAG, NEEDS_RULE:
            self.write(user, self.other, "mine", flag, kind="flag")
            for child, parent in (self.other, self.prod), (self.base, self.other):
                refusal = self.call(user, "PUT", "/v1/environments/" + child, {"parent": parent},
                                    403)
                self.assertIn("read in environment " + self.prod, str(refusal))
        self.write(user, self.other, "mine", OFF, kind="flag")
        self.call(user, "PUT", "/v1/environments/" + self.other, {"parent": self.prod})

    def test_a_flag_races_a_new_parent(self):
        self.define_in_prod()
        self.define_own_rule()
        user = self.owner(self.other)
        parent = ("PUT", "/v1/environments/" + self.other, {"parent": self.prod})
        native = ("PUT", "/v1/flags/mine?force=true&environment=" + self.other, NEEDS_FLAG)
        raw = ("POST", "/v3/kv/put", {"key": b64(f"confman/flag/{self.other}/mine"),
                                      "value": b64(json.dumps(NEEDS_FLAG))})
        staged = ("POST", "/v1/rollouts?environment=" + self.other, {
            "changes": [{"kind": "flag", "key": "mine", "value": NEEDS_RULE}],
            "waves": [{}], "gates": [{"person": 1}]})

        def send(request):
            return ask(self.node.endpoint, *request, user=user)[0]

        with ThreadPoolExecutor(2) as pool:
            for write in [native, raw, staged] * 5:
                for pair in (parent, write), (write, parent):
                    self.write("root", self.other, "mine", OFF, kind="flag")
                    self.call("root", "PUT", parent[1], {"parent": self.name})
                    self.assertIn(sorted(pool.map(send, pair)), ([200, 403], [201, 403]), pair)
                    self.call("root", "DELETE", native[1] + "&now=true")

    def test_shared_rules_race_a_new_parent(self):
        self.define_in_prod()
        user = self.owner(self.other)
        parent = ("PUT", "/v1/environments/" + self.other, {"parent": self.prod})
        rules = ("POST", "/v1/txn", {"changes": [{
            "kind": "flagset", "environment": self.other,
            "value": {"$evaluators": dict(RULES["$evaluators"], alias={"$ref": "vip"})}}]})
        with ThreadPoolExecutor(2) as pool:
            for pair in [(parent, rules), (rules, parent)] * 5:
                self.write("root", self.other, None, RULES, kind="flagset")
                self.call("root", "PUT", parent[1], {"parent": self.name})
                statuses = pool.map(lambda r: ask(self.node.endpoint, *r, user=user)[0], pair)
                self.assertEqual(sorted(statuses), [200, 403], pair)

    def test_unrelated_flags_cause_no_retry(self):
        def retries():
            with urllib.request.urlopen(self.node.url + "/metrics", timeout=SECONDS) as answer:
                return re.search(rb"^confman_checks_again_total (.+)", answer.read(), re.M)[1]

        self.add_environments("parent0", "parent1")
        user, before = self.owner(self.other), retries()
        with ThreadPoolExecutor(1) as pool:
            for i in range(40):
                write = pool.submit(self.write, "root", self.name, f"f{i}", OFF, kind="flag")
                self.call(user, "PUT", "/v1/environments/" + self.other,
                          {"parent": f"parent{i % 2}"})
                write.result()
        self.assertEqual(retries(), before)

    def test_an_import_races_a_new_parent(self):
        self.define_in_prod()
        user = self.owner(self.other)
        flags = dict({f"f{i}": OFF for i in range(2000)}, last=NEEDS_FLAG)
        client = self.node.rest.using(user=user + ":pw")
        sent = client.send("POST", "import?format=flags&force=true&environment=" + self.other,
                           {"flags": flags})
        parent = client.ask("PUT", "environments/" + self.other, {"parent": self.prod})
        imported = sent.read()
        self.assertIn((parent.status, imported.status), ((200, 403), (403, 200)))
        if parent.status == 200:
            self.assertIn("read in environment " + self.prod, imported.text)

    def test_a_staged_flag_counts_as_stored(self):
        self.define_in_prod()
        self.define_own_rule()
        user = self.owner(self.other)
        self.write(user, self.other, "mine", OFF, kind="flag")
        self.call(user, "POST", "/v1/rollouts?environment=" + self.other, {
            "changes": [{"kind": "flag", "key": "mine", "value": NEEDS_RULE}],
            "waves": [{}], "gates": [{"person": 1}]})
        for who, status in (user, 403), ("root", None):
            self.call(who, "PUT", "/v1/environments/" + self.other, {"parent": self.prod}, status)
        self.write(user, self.other, "mine", dict(NEEDS_RULE, state="DISABLED"), kind="flag")

    def test_own_schema_reveals_no_value(self):
        admin, writer = self.schema_admin(), self.user("writer", {self.base: "write"})
        self.write("root", self.base, "token", "dev")
        self.write("root", self.prod, "token", "prod")
        refusals = []
        for pattern, status in ("^[dp]", None), ("^d", 422):
            self.call(admin, "PUT", "/v1/schemas/probe", {"pattern": pattern})
            refusals.append(self.write(admin, self.base, "probe", "${token}", 403)["errors"])
            self.write(writer, self.base, "probe", "${token}", status, query="?dry_run=true")
        self.assertEqual(*refusals)
        self.write(admin, self.base, "probe", "direct")
        self.grant(admin, self.prod, "read")
        self.write(admin, self.base, "probe", "${token}", 422)

    def test_own_schema_reveals_no_staged_value(self):
        admin = self.schema_admin()
        self.write("root", self.base, "token", "dev")
        program = Program([self.node.endpoint], self.prod, "shop; instance=1", user="root")
        self.addCleanup(program.close)
        body = {"changes": [{"key": "token", "value": "prod"}], "gates": [{"person": 1}]}
        wait_until(lambda: ask(self.node.endpoint, "POST", "/v1/rollouts?environment=" + self.prod,
                               body, user="root")[0] < 300, SECONDS, "the rollout starts")
        for pattern in "^[dp]", "^d":
            self.call(admin, "PUT", "/v1/schemas/staged", {"pattern": pattern})
            self.write(admin, self.base, "staged", "${token}", 403)

    def test_a_dry_run_names_readable_dependents(self):
        user = self.user("dev", {self.prod: "write"})
        self.write("root", self.base, "host", "a")
        self.write("root", self.base, "unlisted", "${host}")
        for listed in False, True:
            plan = self.write(user, self.prod, "host", "b", query="?dry_run=true")
            self.assertEqual("unlisted" in str(plan), listed, plan)
            self.grant(user, self.base, "read")

    def test_a_flag_evaluates_as_it_is_checked(self):
        """Checks and reviews see the last of two equal JSON names."""
        for fields in ('"variants":{"off":true,"off":false}',
                       '"variants":{"on":true,"off":false},'
                       '"targeting":{"if":[true,"on"]},"targeting":{}'):
            self.call("root", "POST", "/v3/kv/put", {
                "key": b64(f"confman/flag/{self.prod}/f"),
                "value": b64('{"defaultVariant":"off",' + fields + "}")})
            result = self.call("root", "POST", "/v1/flags/f:evaluate?environment=" + self.prod, {})
            self.assertIs(result["value"], False, fields)

    def test_every_rule_of_a_flag_is_guarded(self):
        rules = {f"r{i}": {"==": [1, 2]} for i in range(1001)}
        self.write("root", self.prod, None, {"$evaluators": rules}, kind="flagset")
        targeting = {"if": [{"or": [{"$ref": name} for name in rules]}, "on", "off"]}
        self.write("root", self.prod, "f", dict(OFF, targeting=targeting), kind="flag")
        self.guard(approvals=1)
        rules["r1000"] = {"==": [1, 1]}
        self.write("root", self.prod, None, {"$evaluators": rules}, 409, "flagset")

    def test_two_guards_print_one_refusal(self):
        self.guard(approvals=1)
        self.call("root", "PUT", "/v1/guards/twice", {"approvals": 1, "environments": [self.prod]})
        self.addCleanup(self.call, "root", "DELETE", "/v1/guards/twice")
        done = subprocess.run([confman_bin(), "config", "set", "twice", "1", "-e", self.base,
                               "--endpoint", self.node.endpoint, "--user", "root:pw"],
                              capture_output=True, text=True, check=False)
        self.assertEqual(done.stderr.count("twice: it changes what"), 1, done.stderr)

    def test_a_guard_holds_before_its_hook_is_configured(self):
        self.write("root", self.prod, "hooked", 1)
        self.guard(rollout={"gates": [{"hook": "later"}]})
        self.assertIn("rollout", str(self.write("root", self.prod, "hooked", 2, 409)))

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
                self.add_environments(kind)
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
            self.call(reviewer, "POST", path + ":reject", {"text": "no"})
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

    def test_a_schema_needs_admin_in_every_environment(self):
        everywhere = self.admin_everywhere()
        admin = self.user("admin", everywhere)
        del everywhere[self.prod]
        outsider = self.user("outsider", everywhere)
        path = "/v1/schemas/pay/"
        self.call(admin, "PUT", path, {"type": "object"})
        for name in ("pay/", "pay/?dry_run=true", "", "pay/card/", "pay/card/limit"):
            refusal = self.call(outsider, "PUT", "/v1/schemas/" + name, {}, 403)
            self.assertIn(self.prod, str(refusal))
        self.call(outsider, "DELETE", path, status=403)
        for user in (outsider, admin):
            answer = self.call("root", "GET", f"/v1/can-i?user={user}&verb=admin&resource=pay/")
            self.assertEqual(answer["allowed"], user == admin, answer)
        self.add_environments(self.name + "-new")
        self.call(admin, "DELETE", path, status=403)
        self.call("root", "DELETE", path)

    def test_ancestors_of_a_guarded_one(self):
        outsider = self.user("outsider", {self.base: "admin"})
        admin = self.user("admin", {self.base: "admin", self.prod: "admin"})
        path, moved = "/v1/environments/" + self.base, {"parent": self.other}
        self.call(outsider, "PUT", path, moved)
        self.call(outsider, "PUT", path, {"parent": None})
        self.guard(approvals=1)
        self.call(outsider, "PUT", path, {"parent": None})
        for query in ("", "?dry_run=true", "?now=true"):
            self.assertIn(self.prod, str(self.call(outsider, "PUT", path + query, moved, 403)))
        self.call(admin, "PUT", path, moved)
        self.call(outsider, "PUT", path, {"parent": None}, 403)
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
