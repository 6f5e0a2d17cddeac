"""Git as the review, a pipeline's draft with a schema, and a draft that is split."""
from lib.http_client import b64
from lib.issuer import Issuer
from lib.node import wait_until
from lib.projects import FLAG, ProjectTest, Team
from projects.review_test import follow

PROD = "?environment=prod"


def config(key, value, environment="prod"):
    return dict(key=key, value=value, environment=environment)


def files(project, schemas=None, **values):
    """Returns the body of an apply that gives PROJECT/a these values, by environment."""
    configs = {"%s/%s/a" % (environment, project): v for environment, v in values.items()}
    return dict(name=project, project=project, owns=dict(configs=list(configs)),
                objects=dict(configs=configs, schemas=schemas or {}))


class Case(ProjectTest):
    def value(self, key, environment="prod"):
        return self.root.ask("GET", "config/%s?environment=%s" % (key, environment)).json.get(
            "value")


class GitReviewTest(Case):
    def team(self, name, **fields):
        team = Team(self.root, name, **dict(dict(review=[], git_review=["prod"]), **fields))
        key = self.root.post(team.path + "/keys", dict(role="ci", name="git"))["key"]
        team.rest["git"] = self.root.using(token=key)
        return team

    def test_only_its_key_writes_the_environment_and_what_that_inherits(self):
        team = self.team("one")
        team.rest["git"].post("apply", files("one", {"one/a": dict(maximum=9)}, prod=1, default=2))
        self.assertEqual(self.value("one/a"), 1)
        team.rest["git"].expect(422, "POST", "txn", [config("one/a", 10)])
        for who, rest in dict(team.rest, root=self.root).items():
            if who == "git":
                continue
            for environment in "prod", "default":
                change = [config("one/new", 3, environment)]
                for path, body in ("txn", change), ("drafts", dict(changes=change)), \
                                  ("txn?as=rollout", change), ("txn?now=true", change):
                    status = rest.ask("POST", path, body).status
                    self.assertIn(status, (403, 409), (who, path))
            self.assertIn(rest.ask("DELETE", "schemas/one/a").status, (403, 409), who)
            if who != "root":
                rest.expect(range(400, 410), "POST", "/v3/kv/put",
                            dict(key=b64("confman/config/prod/one/new"), value=b64("3")))
        self.assertIsNone(self.value("one/new"))
        self.assertIn("only through Git", team.rest["owner"].expect(
            409, "PUT", "config/one/a" + PROD, dict(value=3)).text)
        team.rest["developer"].put("config/one/a?environment=dev", dict(value=3))
        for user, may in ("service:one--git", True), ("service:one--ci", False), \
                         ("one-owner", False):
            answer = self.root.get("can-i?verb=put&resource=one/a&environment=prod&user="
                                   + user)
            self.assertEqual(answer["allowed"], may, answer)

    def test_switching_off_and_emergencies_still_work(self):
        team = self.team("two")
        for value in 1, 2:
            team.rest["git"].post("txn", [config("two/a", value),
                                          dict(config("two.f", FLAG), kind="flag")])
        approver, switch = team.rest["approver"], dict(kind="flag", key="two.f")
        approver.post("txn" + PROD, [dict(switch, op="switch_off")])
        self.refused(409, "git_only", approver, "POST", "txn" + PROD,
                     [dict(switch, op="switch_on")])
        back = dict(key="two/a", version="previous", environment="prod")
        self.assertTrue(approver.expect(409, "POST", "rollback", back).json["works_in_emergency"])
        approver.post("rollback?emergency=down", back)
        self.assertEqual(self.value("two/a"), 1)

    def test_its_key_can_roll_out(self):
        team = self.team("roll")
        team.rest["git"].post("txn", [config("roll/a", 1)])
        follow(self, team, "prod")
        started = team.rest["git"].post("rollouts", dict(changes=[config("roll/a", 2)], waves=[{}],
                                                         bake_s=3600))
        rollout = "rollouts/%d" % started["id"]
        wait_until(lambda: self.root.get(rollout).get("wave") == 1, 10, "wave 1")
        team.rest["approver"].post(rollout + ":next", {})
        wait_until(lambda: self.root.get(rollout)["state"] == "done", 10, "the rollout ends")
        self.assertEqual(self.value("roll/a"), 2)

    def test_an_owner_cannot_get_hold_of_the_key(self):
        team = self.team("held")
        owner, keys = team.rest["owner"], team.path + "/keys"
        owner.expect(403, "PUT", team.path, dict(git_key="ci"))
        self.assertIn("only root", self.refused(409, "project_conflict", owner, "POST",
                                                keys + "?key=git&action=rotate", {}))
        owner.delete(keys + "?key=git")
        owner.expect(409, "POST", keys, dict(role="ci", name="git"))
        owner.post(keys, dict(role="ci", name="mine"))
        self.assertIn("held-owner has seen", self.refused(409, "project_conflict", self.root, "PUT",
                                                          team.path, dict(git_key="mine")))
        self.root.put(team.path, dict(git_key="ci"))
        team.rest["ci"].post("txn", [config("held/a", 1)])

    def test_project_create_makes_the_key(self):
        cli = self.node.cli.using(user="root:pw")
        made = cli.expect(0, "project", "create", "made", "--git-review", "prod", "--git-key", "cd")
        self.root.using(token=made.stdout.split()[-1]).post("txn", [config("made/a", 1)])
        self.assertIn("prod, which only the key cd writes",
                      cli.expect(0, "project", "show", "made").stdout)
        self.assertEqual(cli.expect(0, "project", "set", "made", "--git-review",
                                    "prod,staging").stdout, "changed project made\n")
        cli.expect(2, "project", "create", "never", "--issuer", "github", "--subject", "main")

    def test_project_create_names_the_identity(self):
        issuer, cli = Issuer(), self.node.cli.using(user="root:pw")
        self.addCleanup(issuer.close)
        create = ("project", "create", "bound", "--git-review", "prod", "--owner", "shop-owner",
                  "--issuer", "github", "--subject", "main")
        self.assertIn("no issuer github", cli.expect(1, *create).stderr)
        self.root.expect(404, "GET", "projects/bound")
        self.root.put("issuers/github", dict(url=issuer.url))
        self.assertIn("audience confman/bound", cli.expect(0, *create).stdout)
        job = self.root.using(token=issuer.token(sub="main", aud="confman/bound"))
        job.post("apply", files("bound", prod=1))
        owner, keys = self.shop.rest["owner"], "projects/bound/keys"
        owner.post(keys, dict(role="ci", issuer="github", subject="fork"))
        fork = self.root.using(token=issuer.token(sub="fork", aud="confman/bound"))
        self.refused(409, "git_only", fork, "POST", "apply", files("bound", prod=2))
        owner.delete(keys + "?key=git")
        owner.expect(409, "POST", keys, dict(role="ci", name="git", issuer="github", subject="x"))

    def test_the_record(self):
        for fields in (dict(git_review=["qa"]), dict(git_review="prod"), dict(git_key="k"),
                       dict(git_review=["prod"], git_key="a/b")):
            self.root.expect(400, "PUT", "projects/bad", fields)
        team = self.team("back")
        self.assertEqual((team.record["review"], team.record["git_key"]), (["prod"], "git"))
        self.assertEqual(self.root.put(team.path, dict(git_review=[]))["review"], ["prod"])
        team.rest["git"].expect(403, "POST", "txn", [config("back/a", 1)])

    def test_another_environment_keeps_its_approvals(self):
        team = self.team("mixed", review=["staging"])
        team.rest["git"].expect(409, "POST", "txn", [config("mixed/b", 1, "default")])
        done = team.rest["git"].post("apply?as=draft", files("mixed", prod=1, staging=1))
        self.assertEqual((done["without_review"], self.value("mixed/a"),
                          self.value("mixed/a", "staging")), (["prod"], 1, None))


class PipelineTest(Case):
    def test_an_apply_with_an_idempotency_key_can_be_repeated(self):
        ci = Team(self.root, "again").rest["ci"]
        first, second = (ci.ask("POST", "apply?as=draft", files("again", dev=1, prod=1),
                                headers={"idempotency-key": "k"}) for _ in range(2))
        self.assertEqual(second.json.get("draft"), first.json["draft"])

    def test_dev_does_not_wait_for_prod(self):
        ci = self.shop.rest["ci"]
        body = files("shop", dev=1, prod=1)
        self.assertEqual(ci.post("apply?as=draft&dry_run=true", body)["without_review"], ["dev"])
        self.assertIsNone(self.value("shop/a", "dev"))
        done = ci.post("apply?as=draft", body)
        self.assertEqual((done["applied"], done["without_review"], self.value("shop/a", "dev"),
                          self.value("shop/a")), (False, ["dev"], 1, None))
        draft = "drafts/%d" % done["draft"]
        self.assertEqual([x["environment"] for x in ci.get(draft)["changes"]], ["prod"])
        self.shop.rest["approver"].post(draft + ":approve", {})
        again = ci.post("apply?as=draft", files("shop", dev=2, prod=1))
        self.assertEqual((again["draft_state"], self.value("shop/a", "dev")), ("kept", 2))
        ci.post(draft + ":publish", {})
        last = ci.post("apply?as=draft", files("shop", dev=3, prod=1))
        self.assertEqual((last["applied"], last.get("draft"), self.value("shop/a", "dev")),
                         (True, None, 3))

    def test_a_value_that_moves_to_default_stays_until_it_arrives(self):
        team = Team(self.root, "moved")
        team.rest["ci"].post("apply", files("moved", dev=1))
        body = dict(files("moved", default=1, staging=2), owns=dict(configs=["*"]))
        done = team.rest["ci"].post("apply?as=draft", body)
        self.assertEqual((done["without_review"], self.value("moved/a", "dev")), (["staging"], 1))
        self.assertEqual(len(team.rest["ci"].get("drafts/%d" % done["draft"])["changes"]), 2)

    def test_nothing_is_written_if_the_draft_would_be_refused(self):
        team = Team(self.root, "whole")
        team.rest["owner"].put("schemas/whole/a", dict(maximum=5))
        team.rest["ci"].expect(422, "POST", "apply?as=draft", files("whole", dev=1, prod=6))
        self.assertIsNone(self.value("whole/a", "dev"))

    def test_ci_publishes_a_schema_that_an_owner_has_approved(self):
        team = Team(self.root, "typed")
        ci = team.rest["ci"]
        team.rest["owner"].put("schemas/typed/a", dict(maximum=5))
        ci.expect(403, "PUT", "schemas/typed/a", dict(maximum=9))
        # The value for dev needs the new schema, so it waits with it.
        done = ci.post("apply?as=draft",
                       files("typed", {"typed/a": dict(maximum=9)}, dev=7, prod=7))
        self.assertNotIn("without_review", done)
        alone = ci.post("drafts", dict(changes=[dict(kind="schema", key="typed/b", value={})]))
        for number in done["draft"], alone["id"]:
            draft = "drafts/%d" % number
            for who in "ci", "approver":
                team.rest[who].expect(403, "POST", draft + ":approve", {})
            self.assertIn(ci.ask("POST", draft + ":publish", {}).status, (403, 409))
            team.rest["owner"].post(draft + ":approve", {})
            ci.post(draft + ":publish", {})
        self.assertEqual((self.value("typed/a"), self.value("typed/a", "dev")), (7, 7))
