"""Every verb that changes configs or flags works as a draft and as a rollout, and a guard's refusal
prints the command that works."""
import contextlib
import itertools
import os
import re
import subprocess

from lib.fleet import Program
from lib.node import confman_bin
from lib.projects import FLAG, ProjectTest, Team

# The command line, its standard input, and the value of k afterwards. It was 1, and then 2.
VERBS = (("config set k 3 --change-log \"it's $(late)\"", "", 3), ("config delete k", "", None),
         ("config set k -", "3", 3), ("rollback k", "", 1), ("rollback v1 k", "", 1),
         ("import - --format json", '{"k": 3}', 3))


class Ways(ProjectTest):
    def sh(self, who, line, status=0, stdin=""):
        path = os.path.dirname(confman_bin()) + os.pathsep + os.environ["PATH"]
        env = dict(PATH=path, CONFMAN_ENDPOINT=self.node.endpoint, CONFMAN_PROJECT=self.team.name,
                   CONFMAN_TOKEN=self.team.tokens.get(who, ""), HOME=self.node.folder)
        done = subprocess.run(["sh", "-c", line], input=stdin, text=True, capture_output=True,
                              env=env, timeout=60, check=False)
        self.assertEqual(done.returncode, status, done)
        return done

    def value(self, environment):
        path = f"config/{self.key}?environment={environment}"
        return self.root.ask("GET", path).json.get("value")

    def prepare(self, name, environment):
        self.team, self.key = Team(self.root, name), name + "/k"
        for value in 1, 2:
            self.team.publish(dict(key=self.key, value=value, environment=environment))

    def test_the_printed_command_proposes_a_draft(self):
        for i, (line, stdin, value) in enumerate(VERBS * 2):
            who, line = "developer" if i < len(VERBS) else "approver", f"confman {line} -e prod"
            with self.subTest(line, who=who):
                self.prepare("d%d" % i, "prod")
                preview = self.sh(who, line + " --dry-run", 1, stdin)
                self.assertRegex(preview.stderr, r"(?s)prod/%s\n.*- 2\n.*approvals: 1" % self.key)
                printed = self.sh(who, line, 1, stdin).stderr
                self.assertEqual("standard input" in printed, bool(stdin), printed)
                works = printed.splitlines()[-1]
                self.assertEqual(preview.stderr.splitlines()[-1], works)
                self.assertIn("needed: 1", self.sh(who, works + " --dry-run", 0, stdin).stdout)
                steps = re.findall(r": (confman draft .*)", self.sh(who, works, 0, stdin).stdout)
                self.assertEqual((self.value("prod"), len(steps)), (2, 2))
                self.assertEqual(len(self.root.get("drafts?project=d%d" % i)["items"]), 3)
                for step in steps:
                    self.sh("owner", step)
                self.assertEqual(self.value("prod"), value)

    def test_the_printed_command_starts_a_rollout(self):
        for i, (line, stdin, value) in enumerate((*VERBS, ("draft publish", "", 3))):
            with self.subTest(line), contextlib.ExitStack() as stack:
                self.prepare("r%d" % i, "dev")
                self.root.put(f"guards/r{i}/", dict(rollout=dict(waves=[{}], bake_s=0)))
                program = Program([self.node.endpoint], "dev", "app; instance=1", user="root")
                stack.callback(program.close)
                if line == "draft publish":
                    proposed = self.sh("developer", "confman config set k 3 -e dev --draft").stdout
                    line += " " + re.search(r"publish (\d+) --rollout", proposed)[1]
                else:
                    line += " -e dev"
                works = self.sh("developer", "confman " + line, 1, stdin).stderr.splitlines()[-1]
                self.assertIn("-> ", self.sh("developer", works + " --dry-run", 0, stdin).stdout)
                self.assertEqual(self.value("dev"), 2)
                self.assertIn("done", self.sh("developer", works + " --wait", 0, stdin).stdout)
                self.assertEqual(self.value("dev"), value)

    def test_advice_under_a_guard_that_requires_a_rollout(self):
        self.prepare("must", "dev")
        self.sh("owner", "confman flag set f --percentage 5 -e dev")
        for name in "must/", "must.":
            self.root.put("guards/" + name, dict(rollout=True, flags=name == "must."))
        for line, advice, wrong in (
                ("config set k 4", "dev --rollout", "rollout start"),
                ("config set k 4 --rollout", "give --now", "now=true"),
                ("flag delete f", "use --now", "now=true"),
                ("flag delete f --rollout", "give --now", "create"),
                ("rollback f", "confman flag rollback", "delete it")):
            said = self.sh("owner", f"confman {line} -e dev", 1).stderr
            self.assertTrue(advice in said and wrong not in said, said)
        self.assertIn("flag rollback", self.sh("owner", "confman rollback f -e prod", 1).stderr)
        for line, option in ("config set k 4", "--rollout"), ("flag delete f", "--now"):
            proposed = self.sh("developer", f"confman {line} -e dev --draft").stdout
            number = re.search(r"publish (\d+) " + option, proposed)[1]
            self.assertIn(f"publish {number} {option}", self.node.cli.on_terminal(
                "draft", "approve", number, "--user", "must-owner:pw"))
        self.sh("owner", f"confman draft publish {number} --now")

    def test_the_flag_verbs_preview_and_propose(self):
        self.prepare("flags", "prod")
        for share in 1, 2:
            self.team.publish(dict(kind="flag", key="flags.f", value=dict(percentage=share),
                                   environment="prod"))
        for verb in "set f '{\"percentage\": 3}'", "delete f", "rollback f", "disable f":
            done = self.sh("developer", f"confman flag {verb} -e prod --dry-run", 1)
            self.assertIn("flag prod/flags.f\n", done.stderr)
            self.assertIn("publish", self.sh("developer", done.stderr.splitlines()[-1]).stdout)

    def test_no_credential_is_printed_and_no_advice_is_wrong(self):
        self.prepare("advice", "prod")
        token, user = self.team.tokens["developer"], "--user advice-developer"
        for who, line, ending in (
                ("", f"--token {token} config set k 3", "config set k 3 -e prod --draft"),
                ("", f"config set k 3 {user}:pw", f"{user} -e prod --draft"),
                ("developer", "config set u db://a:pw@host", "repeat the command with --draft"),
                ("developer", "rollout start k 3", "with --rollout in waves"),
                ("viewer", "config set k 3", "owners: advice-owner")):
            printed = self.sh(who, f"confman {line} -e prod", 1).stderr
            self.assertRegex(printed, re.escape(ending) + "(; see .*)?\n$")
            self.assertNotRegex(printed, ":pw|" + re.escape(token))

    def test_a_way_is_recommended_only_if_it_works(self):
        self.prepare("blocked", "prod")
        self.sh("owner", "confman secret set db password=x -e staging")
        self.sh("owner", "confman config set s '${secret:blocked/@env/db#password}' -e staging")
        for who in "developer", "approver":
            for dry in "", " --dry-run":
                done = self.sh(who, "confman promote s --from staging --to prod" + dry, 1)
                self.assertRegex(done.stderr, "cannot be resolved in environment prod")
                self.assertNotIn("--draft", done.stderr)
        changes = [dict(kind="schema", key=self.key, value={}), dict(key=self.key, value=3)]
        developer = self.team.rest["developer"]
        refusal = developer.expect(403, "POST", "txn?environment=prod", changes).json
        developer.expect(201, "POST", "txn?environment=prod&as=" + refusal["works_as"], changes)

    def test_no_change_succeeds_in_every_way(self):
        self.prepare("same", "prod")
        self.team.publish(dict(key=self.key, value=2, environment="dev"),
                          dict(kind="flag", key="same.f", value=FLAG, environment="prod"))
        self.sh("owner", "confman flag disable f -e prod")
        for line, way in itertools.product(
                ("config set k 2 -e prod", "import - --format json -e prod",
                 "flag disable f -e prod", "promote k --from dev --to prod"),
                ("--draft", "--draft --dry-run", "--rollout --wait")):
            done = self.sh("developer", f"confman {line} {way}", 0, '{"k": 2}')
            self.assertIn("nothing changes", done.stdout)
        changes = [dict(key=self.key, value=2, environment="prod")]
        self.assertEqual(self.root.expect(200, "POST", "txn?as=draft", changes).json["changed"], 0)
        self.root.expect(400, "POST", "drafts", dict(changes=changes))
        pruned = self.sh("developer", "confman promote k --prune --from staging --to prod --draft")
        self.assertIn(": Delete same/k in prod", pruned.stdout)

    def test_a_draft_does_not_hide_an_active_rollout(self):
        self.prepare("busy", "prod")
        self.root.put("guards/busy/k", dict(rollout=dict(waves=[{}], bake_s=600)))
        with contextlib.closing(Program([self.node.endpoint], "prod", "app; instance=1",
                                        user="root")):
            draft = self.team.rest["developer"].post(
                "txn?as=draft&environment=prod", [dict(key=self.key, value=3)])["id"]
            self.team.rest["approver"].post(f"drafts/{draft}:approve", {})
            abort = "confman rollout abort %d" % self.root.post("rollouts", dict(draft=draft))["id"]
            for line, status in (("rollback k", 1), ("rollback k --draft", 1),
                                 ("rollback v2 k --draft", 1), ("config set k 4 --draft", 0)):
                said = self.sh("developer", f"confman {line} -e prod", status).stderr
                self.assertIn(abort, said)
                self.assertNotIn("--draft", said)
            self.sh("owner", abort)
        self.sh("developer", "confman rollback k --draft -e prod")

    def test_the_rollout_of_a_flag_follows_the_guard_and_warns_of_a_slow_switch(self):
        self.prepare("slow", "dev")
        for name in "f", "g":
            self.sh("owner", f"confman flag set {name} --percentage 50 -e dev")
        self.root.put("guards/slow.", dict(flags=True, rollout=dict(waves=[dict(percent=10), {}])))
        done = self.sh("owner", "confman flag set f --percentage 60 -e dev --rollout")
        self.assertEqual(re.findall(r"(\S+?)(?: of)? users", done.stdout), ["10%", "all"])
        self.assertEqual(done.stderr, "")
        done = self.sh("owner", "confman flag disable g -e dev --rollout")
        self.assertIn("stays on for most users", done.stderr)

    def test_a_rollback_of_any_size_restores_exactly_through_a_draft(self):
        before = self.root.post("import?format=json", dict(n=0))["revision"]
        self.root.post("import?format=json", {"n%d" % i: i for i in range(200)})
        then = self.root.post("txn?environment=qa", [
            dict(kind="flag", key="late.f", value=FLAG), dict(key="j", value="1", type="json"),
            dict(kind="flagset", value={"$evaluators": {"r": {"var": "a"}}}),
            dict(kind="environment", key="qa", value=dict(parent="default")),
            dict(key="b", value="/wA=", type="bytes"), dict(key="t", value="YQ==", type="bytes")])
        self.root.post("rollback", dict(revision=before, everything=True))
        self.root.put("projects/late", dict(environments=["dev"]))  # Its new flags get a hash.
        back = dict(revision=then["revision"], everything=True)
        draft = self.root.post("rollback?as=draft&title=Back", back)
        self.assertEqual((draft["title"], draft["change_count"]), ("Back", 206))
        self.root.post("drafts/%d:publish" % draft["id"], {})
        self.assertEqual(self.root.post("rollback?dry_run=true", back)["items"], [])

    def test_a_plan_holds_until_one_of_its_values_changes(self):
        for size, route, way in itertools.product((2, 130), range(3), ("now", "draft")):
            name = f"plan{size}-{route}-{way}"
            team, keys = Team(self.root, name, review=[]), ["k%d" % i for i in range(size)]
            load = f"import?format=json&prefix={name}/&environment="
            then = self.root.post(load + "prod", dict.fromkeys(keys, 1))["revision"]
            self.root.post(load + "prod", dict.fromkeys(keys, 2))
            self.root.post(load + "dev", dict.fromkeys(keys, 1))
            path, body = ((load + "prod", dict.fromkeys(keys, 1)),
                          ("rollback?environment=prod", dict(revision=then, prefix=name + "/")),
                          ("promote?now=true", {"from": "dev", "to": "prod",
                                                "configs": [name + "/"]}))[route]
            with self.subTest(name):
                for edited, statuses in (keys[-1], [412]), (None, [200, 201]):
                    plan = team.rest["developer"].post(path + "&dry_run=draft", body)["plan"]
                    self.root.post(load + ("prod" if edited else "staging"), {edited or "k0": 3})
                    done = team.rest["developer"].ask(
                        "POST", f"{path}&as={way}&if_plan={plan}", body)
                    self.assertIn(done.status, statuses, done.text)

    def test_who_may_propose_may_preview_a_draft_of_any_size(self):
        team, values = Team(self.root, "many"), {"k%d" % i: i for i in range(200)}
        path = "import?format=json&prefix=many/&environment=prod&dry_run=draft"
        self.assertEqual(team.rest["developer"].post(path, values)["approvals_needed"], 1)
        team.rest["viewer"].expect(403, "POST", path, values)

    def test_a_second_rollback_must_name_its_version(self):
        self.prepare("twice", "dev")
        self.sh("developer", "confman rollback k -e dev")
        for query in "", "&dry_run=true", "&as=draft":
            self.refused(409, "rolled_back", self.team.rest["developer"], "POST",
                         "rollback?environment=dev" + query, dict(key=self.key, version="previous"))
        self.assertIn("v2", self.sh("developer", "confman rollback k -e dev", 1).stderr)
        self.assertEqual(self.value("dev"), 1)
        self.sh("developer", "confman rollback v2 k -e dev")
        self.assertEqual(self.value("dev"), 2)

    def test_warnings_stay_with_a_draft_or_a_rollout(self):
        self.prepare("warned", "dev")
        with contextlib.closing(Program([self.node.endpoint], "dev", "app; instance=1",
                                        user="root")):
            for way in "draft", "rollout":
                done = self.root.post(f"import?format=yaml&environment=dev&as={way}",
                                      b"warned/k: 1.10")
                self.assertIn("1.10", done["warnings"][0])

    def test_what_cannot_be_a_draft_or_a_rollout_is_refused(self):
        service, many = [dict(kind="register", service="s", host="h", port=1)], range(121)
        for path, body, said in (
                ("txn?as=draft", service, "services"), ("txn?as=later", [], "as must be"),
                ("txn?title=t", [], "needs as=draft"), ("txn?as=rollout&now=true", [], "excludes"),
                ("txn?title=t", [dict(key="m%d" % i, value=i) for i in many], "needs as=draft"),
                ("rename?watch=m", {"from": "a", "to": "b"}, "needs as=rollout"),
                ("import?format=json&as=rollout", {"m%d" % i: i for i in many}, "at most 120"),
                ("rollback?as=draft", dict(key="none", version="previous"), "no history")):
            self.assertIn(said, self.root.ask("POST", path, body).json["detail"])
