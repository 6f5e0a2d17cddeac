"""POST /v1/promote, confman promote, and the effective values of previews and diffs."""
from lib.projects import ProjectTest, Team


class Promote(ProjectTest):
    def setUp(self):
        self.name = self._testMethodName[5:25].replace("_", "-").strip("-")
        self.team = Team(self.root, self.name, review=[])
        self.dev = self.team.rest["developer"]

    def set(self, environment, **values):
        self.root.post("txn?environment=" + environment,
                       [dict(key=self.name + "/" + k, value=v) for k, v in values.items()])

    def flag(self, environment, name, **change):
        self.root.post("txn?environment=" + environment,
                       [dict(kind="flag", key=self.name + "." + name, **change)])

    def body(self, *configs, **more):
        names = dict(configs=[self.name + "/" + k for k in configs]) if configs else {}
        return {"from": "staging", "to": "prod", "project": self.name, **names, **more}

    def changes(self, result):
        return {x["key"][len(self.name) + 1:]: x["change"] for x in result["items"]}

    def test_effective_values(self):
        self.set("default", same=1, shadowed=50, pruned="base")
        self.set("staging", same=1, shadowed=200, new={"a": "${%s/same}" % self.name})
        self.set("prod", extra=1, pruned="own")
        listed = self.team.rest["viewer"].post("promote", self.body())
        expected = dict(shadowed="added", new="added", pruned="changed")
        self.assertEqual(self.changes(listed), dict(expected, extra="removed"))
        self.assertEqual(listed["items"][3]["effective"]["from"],
                         dict(value=50, type="number", environment="default", inherited=True))
        done = self.dev.post("promote", self.body("", "new"))
        self.assertEqual((self.changes(done), done["unchanged"]), (expected, 1))
        self.assertEqual(self.changes(self.dev.post("promote", self.body("extra", prune=True))),
                         dict(extra="removed"))
        self.assertEqual(self.dev.post("promote", self.body())["items"], [])

    def test_refusals(self):
        self.set("staging", a="${%s/b}" % self.name, b=1)
        self.set("prod", extra=1)
        for status, words, body in (
                (404, "has no config", self.body("", "typo")), (404, "prune", self.body("extra")),
                (404, "has no flag", self.body(flags=[self.name + ".f"])),
                (400, "no environment prdo", self.body(to="prdo")),
                (400, "same environment", self.body("b", to="staging")),
                (400, "not in project", self.body(flags=["other.f"])),
                (400, "name the configs", self.body(prune=True)),
                (400, "at most 1000", self.body(*["b"] * 1001))):
            self.assertIn(words, self.dev.expect(status, "POST", "promote", body).text)
        self.root.expect(404, "POST", "promote", {"from": "staging", "to": "prdo"})
        self.assertIn("in staging", self.team.rest["prod"].expect(
            403, "POST", "promote", self.body()).text)
        self.team.rest["viewer"].expect(403, "POST", "promote", self.body("b"))

    def test_unreadable_ancestor(self):
        self.set("default", a="hidden")
        grants = [dict(environment=e, prefix="", verbs=["write"]) for e in ("staging", "prod")]
        self.root.put("roles/own", dict(grants=grants))
        self.root.put("service-accounts/own", dict(roles=["own"]))
        own = self.root.using(token=self.root.post("service-accounts/own?action=key", {})["key"])
        own.expect(403, "POST", "promote", self.body("a"))
        path = "config/%s/a?environment=prod&dry_run=true" % self.name
        self.assertNotIn("effective", own.put(path, dict(value="")))

    def test_missing_secret(self):
        reference = "secret:%s/@env/db#password" % self.name
        path = "secrets/%s/db?namespace=" + self.name
        self.root.put(path % "staging", dict(data=dict(password="s")))
        self.set("staging", url="${%s}" % reference)
        self.assertEqual(self.dev.post("promote", self.body())["missing_secrets"], [reference])
        self.assertIn("write the secret first",
                      self.dev.expect(422, "POST", "promote", self.body("url")).text)
        self.root.put(path % "prod", dict(data=dict(password="p")))
        self.assertEqual(self.dev.post("promote", self.body("url"))["missing_secrets"], [])

    def test_flags(self):
        self.name, name = "adopted", "adopted.f"
        self.flag("staging", "f", value=dict(percentage=50))    # It names no hash.
        Team(self.root, self.name, review=[])

        def users(environment):
            return [self.root.post("flags/%s:evaluate?environment=%s" % (name, environment), dict(
                context=dict(targetingKey=str(i))))["value"] for i in range(30)]
        self.root.post("promote", self.body(flags=[name]))
        self.assertEqual(users("prod"), users("staging"))
        self.assertEqual(self.root.post("promote", self.body())["items"], [])
        self.flag("prod", "f", op="switch_off")
        self.flag("staging", "f", value=dict(percentage=90))
        done = self.root.post("promote", self.body(flags=[name]))
        self.assertIn("stays switched off", done["warnings"][0])
        self.assertFalse(any(users("prod")))
        listed, = self.root.post("promote", self.body())["items"]
        self.assertEqual([listed[x]["audience"] for x in ("from", "to")], ["off", "90%"])
        back = self.root.post("rollback?dry_run=true&environment=prod",
                              dict(kind="flag", key=name, version=1))
        self.assertIn("stays switched off", back["warning"])
        self.flag("prod", "f", op="switch_on")
        self.assertEqual(users("prod"), users("staging"))

    def test_command_line(self):
        self.set("default", workers=50)
        self.set("staging", workers=200)
        self.flag("staging", "f", value=dict(percentage=10))
        self.root.put(self.team.path, dict(review=["prod"]))
        cli = self.node.cli.using(env=dict(CONFMAN_TOKEN=self.team.tokens["developer"],
                                           CONFMAN_PROJECT=self.name))
        words = "promote", "--from", "staging", "--to", "prod"
        self.assertRegex(cli.on_terminal(*words), r"workers +200 +50 \(inherited from default\)")
        self.assertIn("200 → 50 (inherited from default)", cli.on_terminal(
            "diff", self.name + "/", "-e", "staging", "--to-environment", "prod"))
        self.assertIn("--all --draft", cli.expect(1, *words, "--all").stderr)
        seen = cli.on_terminal(*words, "workers", "--flag", "f", "--draft")
        self.assertIn("50 (inherited from default) → 200", seen)
        self.assertIn("Promote command-line/workers and 1 more in prod", seen)

    def test_a_large_promotion(self):
        for environment, count in (("default", 1500), ("staging", 5000)):
            self.root.post(f"import?format=json&prefix={self.name}/&environment={environment}",
                           {"k%d" % i: i for i in range(count)})
        listed = self.dev.post("promote", self.body())
        self.assertEqual((listed["changed"], listed["unchanged"]), (3500, 1500))
        done = self.dev.post("promote", self.body(""))
        self.assertEqual(done["changed"], 3500)
        self.set("staging", k7=0)
        self.assertEqual(self.changes(self.dev.post("promote", self.body(""))), dict(k7="added"))
