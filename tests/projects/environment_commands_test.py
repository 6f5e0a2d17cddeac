"""A team adds, uses and removes its own environments on the command line, without root."""
import json
import os
import shlex
import subprocess

from lib import manual
from lib.node import confman_bin, confman_only
from lib.projects import ProjectTest, Team

PAGE, HEADING = "configs/environments.md", "Give each pull request an environment"


@confman_only
class Commands(ProjectTest):
    other: Team

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.other = Team(cls.root, "other")
        developer = cls.shop.rest["developer"]
        for environment in "dev", "staging":
            developer.put("secrets/%s/db?namespace=shop" % environment,
                          dict(data=dict(password=environment)))
            developer.set_config("shop/db-password", "${secret:shop/@env/db#password}", environment)
            developer.set_config("shop/workers", 4, environment)

    def type(self, who, command, status=0, project="shop"):
        token = self.shop.tokens.get(who, who)
        return self.node.cli.expect(status, *shlex.split(command), token=token,
                                    env=dict(CONFMAN_PROJECT=project))

    def listed(self):
        rows = self.type("viewer", "environment list").stdout.splitlines()
        return {row.split("\t")[0]: row.split("\t")[1:] for row in rows}

    def bash(self, script, **variables):
        path = os.path.dirname(confman_bin()) + os.pathsep + os.environ["PATH"]
        done = subprocess.run(
            ["bash", "-e", "-c", script], text=True, capture_output=True, timeout=120, check=False,
            env=dict(os.environ, PATH=path, CONFMAN_ENDPOINT=self.node.endpoint,
                     CONFMAN_TOKEN=self.shop.tokens["ci"], **variables))
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def test_completion_offers_own_environments(self) -> None:
        self.type("owner", "environment add qa --parent staging")
        self.addCleanup(self.type, "owner", "environment remove qa")
        offered = self.type("developer", "__complete config get -e ''").stdout.split()
        self.assertEqual((offered.count("qa"), offered.count("staging")), (1, 1))

    def test_the_manuals_recipe_for_a_pull_request_with_the_ci_key(self) -> None:
        opening, closing = ("\n".join(manual.commands(PAGE, HEADING, word)) + "\n"
                            for word in ("--ttl", "environment remove"))
        for _ in "first push", "second push":
            *_, url, password, key = self.bash(opening + "echo $key").splitlines()
            self.assertEqual((url, password), ("https://pr-412.shop.example", "staging"))
        self.assertEqual(self.listed()["pr-412"][:2], ["staging", "short-lived"])
        self.assertEqual(self.type(key, "config get workers", project="shop").stdout, "4\n")
        self.bash(closing, PR="412")
        self.assertNotIn("pr-412", self.listed())
        self.root.expect(401, "GET", "config/shop/workers", token=key)
        self.type("ci", "environment add pr-412 --parent staging --ttl 1h")
        self.type("ci", "config get url -e pr-412", 1)
        self.type("ci", "environment remove pr-412")

    def test_a_permanent_environment_names_the_secrets_that_it_lacks(self) -> None:
        self.assertIn("owner", self.type("developer", "environment add qa --parent dev", 1).stderr)
        self.assertIn("exist: db;", self.type("owner", "environment add qa --parent dev").stderr)
        added = self.type("owner", "project key add -e qa")
        self.assertIn("exist: db;", added.stderr)
        self.type("developer", "secret put db password=qa -e qa")
        self.assertEqual(self.type(added.stdout.strip(), "run -- printenv DB_PASSWORD").stdout,
                         "qa\n")
        self.assertIn("qa\tapp\tqa\t", self.type("owner", "project key list").stdout)
        self.assertIn("--force", self.type("owner", "environment remove qa", 1).stderr)
        self.type("owner", "environment remove qa --force")
        self.assertNotIn("qa/", self.type("owner", "secret list").stdout)

    def test_a_new_shared_environment_names_them_too(self) -> None:
        root = self.root.login("root")
        self.root.put("projects/solo", dict(environments=["dev"]))
        self.type(root, "secret put db password=x -e dev", project="solo")
        self.type(root, "config set a '${secret:solo/@env/db#password}' -e default", project="solo")
        changed = self.type(root, "project set --environments dev,staging", project="solo")
        self.assertIn("staging/db", changed.stderr)

    def test_a_personal_environment(self) -> None:
        for who, workers in ("developer", 1), ("approver", 2):
            self.type(who, "environment add --personal --parent dev")
            self.type(who, "config set workers %d -e personal" % workers)
        self.type("approver", "secret put db password=mine -e personal")
        for who, seen in ("developer", "1\ndev\n"), ("approver", "2\nmine\n"):
            self.assertEqual(
                self.type(who, "run -e personal -- printenv WORKERS DB_PASSWORD").stdout, seen)
        self.assertEqual(self.type("viewer", "config get workers -e dev").stdout, "4\n")
        self.type("developer", "environment remove shop-approver", 1)
        self.type("developer", "environment remove personal")
        self.assertEqual([name for name, row in self.listed().items() if row[1] == "personal"],
                         ["shop-approver"])

    def test_every_kind_of_object_takes_the_short_name(self) -> None:
        self.type("developer", "environment add pr-7 --parent dev --ttl 1h")
        for command in ("config set color red", "flag set sale --percentage 100",
                        "secret put api key=k", "service register shop 127.0.0.1:80"):
            self.type("developer", command + " -e pr-7")
        for command, seen in (("config list", "red"), ("flag list", "shop.sale"),
                              ("secret get api", "k"), ("service list shop", "127.0.0.1"),
                              ("config history color", "red")):
            done = self.type("developer", command + " -e pr-7")
            self.assertIn(seen, done.stdout)
            self.assertEqual(done.stderr, "")
        self.assertIn("no instance", self.type("developer", "service list shop -e dev", 1).stderr)
        for command in "timeline", "promote color --from pr-7 --to dev --dry-run":
            self.assertNotIn("shop.pr-7", self.type("developer", command).output)
        self.assertIn("in pr-7;", self.type("viewer", "config set color blue -e pr-7", 1).stderr)

    def test_a_preview_finds_the_services_of_its_parent(self) -> None:
        self.type("developer", "environment add pr-8 --parent staging --ttl 1h")
        self.type("developer", "service register shop 127.0.0.8:80 -e staging")
        self.assertIn("127.0.0.8", self.type("developer", "service list shop -e pr-8").stdout)

    def test_two_projects_have_the_same_short_name(self) -> None:
        for team in self.shop, self.other:
            for command in ("environment add pr-9 --parent dev --ttl 1h",
                            "config set name %s -e pr-9" % team.name):
                self.type(team.tokens["developer"], command, project=team.name)
        self.type(self.other.tokens["ci"], "environment remove pr-9", project="other")
        self.assertEqual(self.type("viewer", "config get name -e pr-9").stdout, "shop\n")

    def test_bad_input_changes_nothing(self) -> None:
        before = self.listed()
        for status, words, advice in ((2, "x", "--parent"), (2, "--parent dev", "NAME or"),
                                      (2, "x --personal --parent dev", "NAME or"),
                                      (1, "x --parent prod --ttl 1h", "review"),
                                      (1, "x --parent nowhere --ttl 1h", "nowhere"),
                                      (1, "x --parent dev --ttl 0", "ttl"),
                                      (1, "A.b --parent dev --ttl 1h", "lower-case")):
            self.assertIn(advice, self.type("owner", "environment add " + words, status).stderr)
        self.assertIn("--project", self.type("owner", "environment add x --parent dev --project ''",
                                             2).stderr)
        self.type("owner", "environment remove dev", 1)
        self.type("owner", "environment add x --parent dev --dry-run")
        self.assertEqual(self.listed(), before)

    def test_the_commands_for_shared_environments(self) -> None:
        root = self.root.login("root")
        for verb in "delete", "remove --project ''":
            self.type(root, "environment set spare --parent default")
            self.assertEqual(self.type(root, "environment get spare").stdout, "spare\tdefault\n")
            self.assertNotIn("spare", self.listed())
            shared = json.loads(self.type(root, "environment list --json --project ''").stdout)
            self.assertIn("spare", [item["name"] for item in shared["items"]])
            self.type(root, "environment %s spare" % verb)
            self.type(root, "environment get spare", 1)


@confman_only
class ManyDeletions(ProjectTest):
    """Without any guard, a write compares each key that it has read, in every heir."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.root.put(cls.shop.path + "?force=true", dict(review=[]))

    def type(self, command, status=0, stdin=""):
        return self.node.cli.expect(status, *shlex.split(command), token=self.shop.tokens["owner"],
                                    stdin=stdin, env=dict(CONFMAN_PROJECT="shop"))

    def test_heirs_do_not_limit_an_undo(self) -> None:
        owner, plain = self.shop.rest["owner"], json.dumps({"k%d" % i: "v" for i in range(100)})
        for heirs in ["qa"], ["qa%d" % i for i in range(10)]:
            for name in heirs:
                self.type("environment add %s --parent staging" % name)
            self.type("import - --format json -e staging", stdin=plain)
            undo = "undo %d" % owner.get("config/shop/k0?environment=staging")["revision"]
            self.type("config set ref '${shop/k7}' -e qa")
            self.assertIn("shop/ref", self.type(undo, 1).stderr)
            self.type("config delete ref -e qa")
            self.type(undo + " --dry-run")
            self.type(undo)
            owner.expect(404, "GET", "config/shop/k7?environment=staging")
