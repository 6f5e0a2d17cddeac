"""`confman project`, and short names in the other commands."""
import json
import os
import pty
import shlex
import subprocess
import tempfile

from lib.node import Node, confman_bin, confman_only, free_port
from lib.projects import ProjectTest, Team, add_user


class CliTest(ProjectTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.tokens = dict(cls.shop.tokens, root=cls.node.rest.login("root"))

    def type(self, who, line, status=0, project="shop", stdin="", **variables):
        """Returns the standard output, or the standard error of a command that must fail."""
        env = dict(CONFMAN_TOKEN=self.tokens.get(who, who), CONFMAN_PROJECT=project,
                   CONFMAN_CONTEXTS=os.path.join(self.node.folder, "no-contexts"))
        done = self.node.cli.expect(status, *shlex.split(line), stdin=stdin,
                                    env={**env, **variables})
        return done.stderr if status else done.stdout

    def json(self, who, line, **options):
        return json.loads(self.type(who, line + " --json", **options))


class Projects(CliTest):
    def test_a_team_runs_itself(self):
        for user in "ann", "bob":
            add_user(self.root, user)
        ann = self.root.login("ann")
        self.type("root", "project create pay --environments dev,prod --review prod --owner ann")
        self.type(ann, "project member add pay bob --as viewer")
        self.type(ann, "project member add bob --as developer", project="pay")
        self.assertEqual(self.type(ann, "project member list", project="pay"),
                         "ann\towner\nbob\tdeveloper\n")
        self.assertEqual(self.type(ann, "project list"), "pay\tdev prod\tprod\towner\n")
        key = self.type(ann, "project key add pay --environment prod")
        self.assertRegex(key, r"\Acmk_pay--prod_\S+\n\Z")
        self.type(ann, "project key add pay --ci --name deploy --ttl 1h")
        self.assertRegex(self.type(ann, "project key list pay"),
                         r"deploy\tci\t-\t\d+\t\d+\tann\nprod\tapp\tprod\t\d+\tnever\tann\n")
        new = self.type(ann, "project key rotate pay prod").strip()
        self.assertIn("may not list", self.type(new, "project member list pay", 1))
        self.type(key.strip(), "project show pay", 1)
        self.assertIn("owner", self.type(ann, "project member remove pay ann", 1))
        self.assertIn("key", self.type("root", "project delete pay", 1))
        for line in "key remove prod", "key remove deploy", "member remove bob":
            self.type(ann, "project " + line, project="pay")
        self.assertEqual(self.json(ann, "project key list pay"), {"keys": []})
        self.type("root", "project delete pay")
        self.assertEqual(self.type(ann, "project list"), "")

    def test_set_changes_only_what_it_names(self):
        self.type("root", "project create mail --review prod --approvals 2 --services a,b")
        before = self.json("root", "project show mail")
        self.assertIn("would change", self.type("root", "project set mail --review '' --dry-run"))
        self.assertEqual(self.json("root", "project show mail"), before)
        self.type("root", "project set mail --approvals 3")
        after = self.json("root", "project show mail")
        self.assertEqual(after, dict(before, approvals=3, version=after["version"]))
        after = self.json("root", "project set mail --review '' --force")
        self.assertEqual([after[name] for name in ("review", "strict", "approvals", "services")],
                         [[], True, 3, ["a", "b"]])

    def test_mistakes_change_nothing(self):
        before = self.json("root", "project list")
        for line, status, said in (("create shop --review dev", 1, "exists"),
                                   ("create Shop", 1, "lower-case"),
                                   ("set shpo --approvals 2", 1, "project"),
                                   ("set shop", 2, "give a setting"),
                                   ("set shop --review qa", 1, "qa"),
                                   ("member add shop root", 2, "--as"),
                                   ("member add root --as viewer", 2, "no project is selected"),
                                   ("key remove shop none", 1, "see confman project key list"),
                                   ("key add shop", 2, "--ci")):
            with self.subTest(line):
                self.assertIn(said, self.type("root", "project " + line, status, project=""))
        self.assertEqual(self.json("root", "project list"), before)

    def test_an_adoption_is_previewed_and_explained(self):
        for line in ("config set old/a 1", "role add legacy",
                     "role grant legacy old/ -e default --verbs read"):
            self.type("root", line, project="")
        preview = self.type("root", "project create old --owner shop-viewer --dry-run")
        for said in ("would create project old", "configs 1,", "shop-viewer as owner",
                     "keep their access: legacy"):
            self.assertIn(said, preview)
        self.type("root", "project show old", 1)
        screen, terminal = pty.openpty()
        self.addCleanup(os.close, screen)
        subprocess.run([confman_bin(), "project", "create", "old", "--token", self.tokens["root"],
                        "--endpoint", self.node.endpoint], stdout=terminal, check=True, timeout=60)
        os.close(terminal)
        shown = b""
        while b"key add" not in shown:
            shown += os.read(screen, 4096)
        self.assertIn(b"export CONFMAN_PROJECT=old", shown)


class ShortNames(CliTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.other = Team(cls.root, "shop-2")
        cls.root.put("config/shop-2/hidden?environment=dev", dict(value=1))
        cls.root.put("flags/shop-2.hidden?environment=dev", dict(percentage=1))
        cls.root.put("schemas/shop-2/hidden", dict(type="number"))
        cls.root.post("drafts?environment=prod", dict(changes=[dict(key="shop-2/hidden", value=2)]))
        cls.root.post("register", dict(service="shop-2", host="127.0.0.1", port=1, ns="dev"))

    def test_the_file_of_a_draft(self):
        changes = [dict(key="retries", value=2), dict(key="shop/full", value=10**30),
                   dict(kind="flag", key="proposed", value=dict(enabled=True))]
        draft = self.json("developer", "draft propose - -e prod",
                          stdin=json.dumps(dict(changes=changes)))
        self.assertEqual({item["key"] for item in draft["items"]},
                         {"shop/retries", "shop/full", "shop.proposed"})
        text = self.type("developer", "draft edit %d -" % draft["id"],
                         stdin=json.dumps(dict(changes=changes[:2])))
        self.assertRegex(text, r"(?s)(?=.*prod/shop/retries).*%d" % 10**30)
        self.root.delete("drafts/%d" % draft["id"])

    def test_a_switch_asks_for_the_environment(self):
        for verb in ("disable", "enable", "enable --draft"):
            self.assertIn("must name its environment", self.type("owner", "flag %s any" % verb, 1))

    def test_who_can_change_a_number(self):
        self.type("developer", "config set count 8 --type number -e dev")
        self.assertIn("shop-developer", self.type("owner", "who-can put count -e dev"))

    def test_configs_and_flags(self):
        for line in ("config set workers 8 --type number", "config set shop/workers 9",
                     "rollback v1 workers", "flag set new '{\"percentage\": 100}'",
                     "flag set shop.new --percentage 5", "flag rollback v1 new"):
            self.type("developer", line + " -e dev")
        self.type("developer", "import - --format json -e dev", stdin='{"zone": "a"}')
        self.assertEqual(self.root.get("config/shop/workers?environment=dev")["value"], 8)
        self.assertEqual(self.root.get("config/shop/zone?environment=dev")["value"], "a")
        self.assertEqual(self.root.get("flags/shop.new?environment=dev")["version"], 3)
        self.assertEqual(self.type("dev", "config get workers"), "8\n")
        self.assertEqual(self.type("viewer", "__complete config get -e dev wo"), "workers\n")
        self.assertIn("shop/workers",
                      self.type("viewer", "diff workers -e prod --to-environment dev"))
        self.assertIn("shop.new", self.type("developer", "rollout start new '{\"percentage\": 5}' "
                                                         "--flag -e dev --dry-run"))

    def test_lists_show_only_the_project(self):
        for line in ("config set listed 1 -e dev", "flag set listed '{\"percentage\": 5}' -e dev",
                     "secret put listed a=1 -e dev", "schema set listed -"):
            self.type("owner", line, stdin="{}")
        self.root.post("drafts?environment=prod",
                       dict(title="listed", changes=[dict(key="shop/listed", value="2")]))
        for line in ("config list -e dev", "config document -e dev", "export -e dev", "timeline",
                     "flag list -e dev", "flag export -e dev", "secret list -e dev", "schema list",
                     "schema list --json", "flag diff -e prod --to-environment dev",
                     "diff --prefix -e prod --to-environment dev"):
            with self.subTest(line):
                output = self.type("root", line)
                self.assertIn("listed", output)
                self.assertNotIn("hidden", output)
        events = self.json("root", "timeline")["items"]
        self.assertLessEqual({"config", "flag", "secret", "schema", "guard"},
                             {change["kind"] for event in events for change in event["changes"]})
        self.assertEqual([d["title"] for d in self.json("root", "draft list")["items"]], ["listed"])
        self.assertEqual([g["key"] for g in self.json("root", "guard list")["items"]],
                         ["project:shop"])
        self.assertIn("approvals", self.type("root", "guard get project:shop"))

    def test_secrets(self):
        self.type("approver", "secret put db password=- -e staging", stdin="s3")
        self.assertEqual(self.root.get("secrets/staging/db?namespace=shop")["data"],
                         dict(password="s3"))
        for who, name in (("staging", "db"), ("approver", "staging/db"),
                          ("approver", "staging/db -e staging"),
                          ("approver", "staging/db --namespace shop")):
            self.assertEqual(self.type(who, "secret get --field password " + name), "s3")
        for name, said in (("db", "give -e with one of dev, staging, prod"),
                           ("db -e prdo", 'no environment "prdo"'),
                           ("staging/db -e prod", "leave out one"),
                           ("db -e prod --project ''", "only a project's secrets")):
            self.assertIn(said, self.type("root", "secret put %s a=1" % name, 2))
        self.type("root", "secret put db a=1 --namespace shared")
        self.assertEqual(self.root.get("secrets/db?namespace=shared")["data"], dict(a="1"))
        self.type("root", "secret configure max_versions=7")
        self.assertEqual(self.root.get("secrets?namespace=shop&metadata=true")["max_versions"], 7)

    def test_services(self):
        self.assertIn("give -e", self.type("root", "service register shop 127.0.0.1:1", 2))
        self.type("root", "service register shop 127.0.0.1:2 -e dev")
        self.type("prod", "service register shop 127.0.0.1:3")
        self.assertEqual([i["port"] for i in self.root.get("services/shop?ns=dev")], [2])
        self.assertEqual([i["port"] for i in self.json("root", "service list shop -e prod")], [3])
        self.assertEqual([s["name"] for s in self.json("root", "service list -e dev")],
                         ["shop", "shop-2"])

    def test_questions_about_access(self):
        for words, expected in (("read a", ("config", "shop/a")),
                                ("read a --kind flag", ("flag", "shop.a")),
                                ("reveal a", ("secret", "dev/a"))):
            for command in "auth can-i shop-developer", "who-can":
                answer = self.json("root", "%s %s -e dev" % (command, words))
                self.assertEqual((answer["kind"], answer["resource"]), expected)

    def test_nothing_is_written_outside_by_mistake(self):
        before = self.root.get("config?environment=dev")["revision"]
        self.assertIn('mean "shop"', self.type("root", "config set a 1 -e dev", 1, project="shopp"))
        self.assertIn("environment", self.type("root", "config set a 1", 1))
        self.type("root", "config set '' 1 -e dev", 1)
        self.assertIn("beyond", self.type("root", "rollback 1 --everything", 2))
        self.assertIn("does not support", self.type("root", "put a 1 --project shop", 2))
        self.assertEqual(self.root.get("config?environment=dev")["revision"], before)
        self.type("root", "config set outside 1 --project ''")
        self.assertEqual(self.root.get("config/outside")["value"], "1")

    def test_a_context_selects_a_project(self):
        contexts = dict(CONFMAN_CONTEXTS=os.path.join(self.node.folder, "contexts"), project="")
        self.type("", "context add c --project shop --endpoint %s --token %s"
                  % (self.node.endpoint, self.tokens["root"]), **contexts)
        self.type("", "context use c", **contexts)
        self.type("", "config set chosen 1 -e staging", **contexts)
        self.type("", "context set --project shop-2", **contexts)
        self.assertEqual(self.json("", "context show", **contexts)["project"], "shop-2")
        self.assertIn("shop-2/chosen", self.type("", "config get chosen -e staging", 1, **contexts))
        self.assertEqual(self.type("", "config get chosen -e staging",
                                   **dict(contexts, project="shop")), "1\n")

    def test_run_needs_only_a_key_even_in_an_outage(self):
        self.type("developer", "config set pool-size 4 -e staging")
        self.type("developer", "config set mode fast -e staging")
        self.type("developer", "secret put api token=t -e staging")
        with open(os.path.join(self.node.folder, "cache.key"), "wb") as f:
            os.fchmod(f.fileno(), 0o600)
            f.write(os.urandom(32))
        line = ("run --map mode=SPEED --secret api#token=API --cache-file cache --cache-key-file "
                "cache.key %s -- sh -c 'echo $POOL_SIZE $SPEED $API; until [ -s cache.secrets ]; "
                "do sleep 0.1; done'")
        self.assertEqual(self.type("staging", line % "", project=""), "4 fast t\n")
        self.assertEqual(self.type("developer", line % "-e staging"), "4 fast t\n")
        down = "--timeout 200ms --endpoint 127.0.0.1:%d" % free_port()
        self.assertEqual(self.type("staging", line % down, project=""), "4 fast t\n")
        self.type("staging", "run %s -- true" % down, 3, project="")
        self.assertIn("give --project and -e", self.type("ci", "run -- true", 2, project=""))

    def test_a_key_makes_the_prefix_of_run_a_short_name(self):
        self.type("developer", "config set db/host h -e staging")
        down = "--timeout 200ms --endpoint 127.0.0.1:%d" % free_port()
        line = ("run --prefix %s --cache-file %s %s -- sh -c 'echo $HOST; until [ -s %s ]; "
                "do sleep 0.1; done'")
        for cache, prefix, host in (("c1", "db/", "h"), ("c2", "shop/db/", "h"),
                                    ("c3", "application/", "")):
            for options in "", down:
                self.assertEqual(self.type("staging", line % (prefix, cache, options, cache),
                                           project=""), host + "\n")
        self.assertIn("needs read on db/",
                      self.type("staging", "run --prefix db/ --project '' -- true", 1, project=""))

    def test_an_account_that_only_looks_like_a_key(self):
        self.type("root", "service-account set old--job --roles root")
        key = self.type("root", "service-account key add old--job").strip()
        line = "run --cache-file c %s -- sh -c 'echo $PLAIN; until [ -s c ]; do sleep 0.1; done'"
        down = "--timeout 200ms --endpoint 127.0.0.1:%d" % free_port()
        self.type("root", "config set job/plain 2", project="")
        for options in "", down:
            self.assertEqual(self.type(key, line % ("-e default --prefix job/ " + options),
                                       project=""), "2\n")


@confman_only
def test_a_key_selects_its_project_without_authentication():
    with Node() as node:
        node.cli.must("project", "create", "shop")
        node.cli.must("config", "set", "shop/workers", "3", "-e", "dev")
        key = node.cli.must("project", "key", "add", "shop", "-e", "dev").strip()
        assert node.cli.must("run", "--", "sh", "-c", "echo $WORKERS", token=key) == "3\n"


class Templates(CliTest):
    def test_each_environment_has_its_own_instances(self):
        source = os.path.join(self.node.folder, "template")
        with open(source, "w", encoding="utf-8") as f:
            f.write("{{config.workers}} {{secret.PW}}{{#service.shop}} {{port}}{{/service.shop}}")
        self.type("developer", "config set workers 3 -e dev")
        self.type("developer", "secret put db password=x -e dev")
        self.type("root", "service register shop 127.0.0.1:2 -e dev")
        self.type("prod", "service register shop 127.0.0.1:3")
        for who, project, options in ("dev", "", ""), ("developer", "shop", "-e dev"):
            with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
                out = os.path.join(memory, "out")
                self.type(who, "run --once --secret db#password=PW --template %s=%s %s"
                          % (source, out, options), project=project)
                with open(out, encoding="utf-8") as f:
                    self.assertEqual(f.read(), "3 x 2")


class Mistakes(CliTest):
    def test_a_read_asks_for_the_environment(self):
        for line in "config list", "config get a", "flag list", "export", "run -- true":
            self.assertIn("give -e with one of dev, staging, prod", self.type("viewer", line, 2))
        self.type("viewer", "deliveries")
        self.assertIn("has no environment prdo", self.type("viewer", "config get a -e prdo", 1))

    def test_an_application_key_selects_its_project(self):
        self.root.set_config("application/zone", "eu", "default")
        self.type("developer", "config set workers 3 -e dev")
        self.type("developer", "secret put db password=x -e dev")
        for line, output in [("config get workers", "3"), ("config get application/zone", "eu"),
                             ("secret get db --field password", "x")]:
            self.assertEqual(self.type("dev", line, project="").strip(), output)
        self.assertEqual(self.type("ci", "config get workers -e dev", project=""), "3\n")

    def test_a_name_that_starts_with_another_project_gets_a_warning(self):
        self.root.put("projects/pay", {})
        env = dict(CONFMAN_TOKEN=self.tokens["developer"], CONFMAN_PROJECT="shop")
        for words in ("config", "set", "pay/a", "1"), ("flag", "set", "pay.a", '{"enabled":true}'):
            done = self.node.cli.expect(0, *words, "-e", "dev", env=env)
            self.assertIn("in project shop, not in project pay", done.stderr)
        done = self.node.cli.expect(0, "config", "set", "shop/shop/a", "1", "-e", "dev", env=env)
        self.assertEqual(done.stderr, "")

    def test_the_timeline_shows_an_undo_that_works(self):
        self.root.put("projects/open", {})
        for value in 1, 2:
            self.type("root", "config set a %d -e default" % value, project="open")
        undo = self.type("root", "timeline", project="open").split("undo: confman ")[1]
        self.type("root", undo.splitlines()[0], project="open")
        self.assertEqual(self.type("root", "config get a -e dev", project="open"), "1\n")
