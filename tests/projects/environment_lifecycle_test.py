"""Who manages a project's own environment, and what its end leaves and records."""
import shlex

from lib.issuer import Issuer
from lib.node import confman_only, wait_until
from lib.projects import FLAG, ProjectTest, Team, add_user


@confman_only
class Lifecycle(ProjectTest):
    is_audited = True

    def setUp(self):
        self.team = Team(self.root, self._testMethodName[5:12].replace("_", "-").strip("-"))
        self.name, self.rest = self.team.name, self.team.rest

    def type(self, who, command, status=0):
        """People select the project, and keys do not."""
        env = dict(CONFMAN_PROJECT=self.name) if who in ("owner", "approver", "developer") else {}
        return self.node.cli.expect(status, *shlex.split(command), env=env,
                                    token=self.team.tokens.get(who, who))

    def test_reviewed_values_go_through_a_draft(self):
        self.type("owner", "environment add eu --parent prod")
        for change, value in ((dict(key=self.name + "/x"), dict(value=1)),
                              (dict(kind="flag", key=self.name + ".x"), dict(value=FLAG))):
            change["environment"] = self.name + ".eu"
            self.team.publish(dict(change, **value))
            self.assertIn("through a draft",
                          self.type("owner", "environment remove eu --force", 1).stderr)
            self.team.publish(dict(change, op="delete"))
        self.type("owner", "environment remove eu --force")

    def test_ci_key_selects_the_project(self):
        issuer = Issuer()
        self.addCleanup(issuer.close)
        self.root.put("issuers/jobs", dict(url=issuer.url))
        self.type("owner", "project key add --ci --name job --issuer jobs --subject job")
        for key in "ci", issuer.token(sub="job", aud="confman/" + self.name):
            self.type(key, "environment add pr-1 --parent dev --ttl 1h")
            self.type(key, "project key add -e %s.pr-1" % self.name)
            app = self.type(key, "project key rotate pr-1").stdout.strip()
            for command in "environment list", "project show":
                self.assertIn("pr-1", self.type(key, command).stdout)
            self.type(key, "project show --project ''", 2)
            self.type(key, "environment remove pr-1")
        for refused in app, issuer.token(sub="other", aud="confman/" + self.name):
            said = self.type(refused, "environment add x --parent dev --ttl 1h", 1).stderr
            self.assertIn("give a valid key", said)
            self.assertNotIn("login", said)

    def test_personal_keys(self):
        add_user(self.root, "colleague")
        self.type("owner", "project member add colleague --as developer")
        self.team.tokens["other"] = self.root.login("colleague")
        mine, where = self.team.user("developer"), " --project " + self.name
        for who in "developer", "other":
            self.type(who, "environment add --personal --parent dev" + where)
            self.type(who, "project key add -e personal" + where)
        self.type("developer", "project key add -e personal --public")
        self.assertLessEqual({mine, "public-" + mine, "colleague"},
                             {key["name"] for key in self.root.get(self.team.path)["keys"]})
        for command in ("add --name more -e " + mine, "rotate " + mine, "remove " + mine,
                        "remove public-" + mine):
            for who in "other", "ci":
                self.assertIn("personal one",
                              self.type(who, "project key " + command + where, 1).stderr)
        for who in "developer", "approver", "owner":
            self.type(who, "project key rotate " + mine)

    def test_audit_and_history(self):
        def records():
            found = self.rest["owner"].get("audit?limit=1000&project=" + self.name)["items"]
            return [r for r in found if r["action"].startswith("environment.")]
        mine = self.team.user("developer")
        for name, words in ("personal", "--personal"), ("pr-1", "pr-1 --ttl 1h"):
            self.type("developer", "environment add --parent dev " + words)
            self.type("developer", "config set a 1 -e " + name)
            self.type("developer", "secret put db a=b -e " + name)
            self.type("developer", "project key add -e " + name)
        self.type("developer", "environment remove personal")
        self.type("developer", "environment add pr-1 --parent dev --ttl 1s")
        wait_until(lambda: len(records()) >= 5, 20, "the expiry is logged")
        self.assertEqual(sorted(r["summary"] for r in records()), sorted(
            "%s environment %s of project %s" % (did, name, self.name) for did, name in (
                (mine + " set", mine), (mine + " deleted", mine), (mine + " set", "pr-1"),
                (mine + " set", "pr-1"), ("confman deleted", "pr-1"))))
        events = self.rest["viewer"].get("timeline?kind=environment&project=" + self.name)["items"]
        self.assertLessEqual(
            {(name, action) for name in (mine, "pr-1") for action in ("created", "deleted")},
            {(change["name"], change["action"]) for e in events for change in e["changes"]})
        self.assertRegex(self.type("developer", "project history").stdout,
                         r"deleted\W+environment\W+pr-1|environment\W+pr-1\W+deleted")
        self.assertNotIn("pr-1", self.shop.rest["owner"].expect(
            200, "GET", "timeline?project=" + self.name).text)

    def test_once_per_starts_again(self):
        for _ in "first", "second":
            self.type("ci", "environment add pr-1 --parent dev --ttl 1h")
            app = self.type("ci", "project key add -e pr-1").stdout.strip()
            self.assertEqual([self.type(app, "lock seed --once-per 1d -- echo ran").stdout
                              for _ in range(2)], ["ran\n", ""])
            self.type("ci", "environment remove pr-1")

    def test_leaver(self):
        user = self.team.user("developer")
        self.type("developer", "environment add --personal --parent dev")
        self.type("developer", "project key add -e personal")
        removal = "environment remove %s --project %s" % (user, self.name)
        for more in " --dry-run", "":
            said = self.type("owner", "project member remove " + user + more).stderr
            self.assertIn("has seen the key " + user, said)
            self.assertIn("confman " + removal, said)
        self.type("owner", removal)

    def test_typos(self):
        self.type("owner", "environment add qa --parent dev")
        self.assertIn("it has dev, staging, prod, qa",
                      self.type("developer", "config get a -e aq", 1).stderr)
        self.assertEqual(self.type("owner", "environment remove aq", 1).stderr.count(
            "confman environment list"), 1)
