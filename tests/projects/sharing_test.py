"""One project shares a config, secret or segment with another. Root only creates the projects."""
import json
import os
import pathlib
import subprocess
import sys

import hvac

from lib.node import ROOT, confman_bin, free_port, wait_until
from lib.projects import ENVIRONMENTS, FLAG, ProjectTest, Team

FLAG_APPLICATION = """
import sys, time, confman
with confman.Client(sys.argv[1], token=sys.argv[2]) as client:
    flags = client.flags()
    for user in sys.stdin:
        while not flags.enabled("billing.perk", {"targetingKey": user.strip()}):
            time.sleep(0.01)
        print(user, end="", flush=True)
"""


class Case(ProjectTest):
    """shop shares with billing. Each test has objects of its own, named like the test."""
    billing: Team

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.billing = Team(cls.root, "billing")

    def setUp(self):
        self.name = self._testMethodName[5:].replace("_", "-")
        self.owner = self.shop.rest["owner"]
        self.theirs, self.ours = "shop/" + self.name, "billing/" + self.name
        self.secret_ref = "${secret:shop/@env/%s#key}" % self.name

    def body(self, kind, reader="billing", name=None):
        return {"kind": kind, "name": name or self.name, "with": reader}

    def share(self, kind, reader="billing", name=None):
        return self.owner.post("projects/shop/shares", self.body(kind, reader, name))

    def share_path(self, kind, reader="billing", name=None):
        return "projects/shop/shares?kind=%s&name=%s&with=%s" % (kind, name or self.name, reader)

    def secret(self, environment, name=None):
        return "secrets/%s/%s?namespace=shop" % (environment, name or self.name)

    def put_secrets(self, name=None):
        for environment in ENVIRONMENTS:
            self.owner.put(self.secret(environment, name), dict(data=dict(key="of " + environment)))

    def change(self, key, value, environment="default"):
        return dict(key=key, environment=environment, value=value)

    def resolved(self, client, environment, key=None):
        path = "config/%s?resolve=true&environment=%s" % (key or self.ours, environment)
        return client.get(path)["value"]

    def cli(self, team, who):
        return self.node.cli.using(team.tokens[who], env=dict(CONFMAN_PROJECT=team.name))


class SecretTest(Case):
    @classmethod
    def setUpClass(cls):
        cls.args = ("--vault-listen", "127.0.0.1:%d" % free_port())
        super().setUpClass()

    def test_hvac_reads_it(self):
        self.put_secrets()
        self.share("secret")
        kv = hvac.Client(self.node.vault_api.url, self.billing.tokens["prod"]).secrets.kv.v2
        found = kv.read_secret_version("prod/" + self.name, mount_point="shop")
        self.assertEqual(found["data"]["data"], dict(key="of prod"))
        with self.assertRaises(hvac.exceptions.Forbidden):
            kv.list_secrets("prod", mount_point="shop")

    def test_who_may_reveal_it(self):
        self.put_secrets()
        self.put_secrets(self.name + "-master")
        self.billing.rest["prod"].expect(403, "GET", self.secret("prod"))
        self.assertEqual(self.share("secret")["environments"], list(ENVIRONMENTS))
        reveals = dict(viewer=(), ci=(), developer=("dev", "staging"), approver=ENVIRONMENTS,
                       owner=ENVIRONMENTS, dev=("dev",), prod=("prod",))
        for who, environments in reveals.items():
            client = self.billing.rest[who]
            for environment in ENVIRONMENTS:
                with self.subTest(who=who, environment=environment):
                    client.expect(200 if environment in environments else 403, "GET",
                                  self.secret(environment))
                    client.expect(403, "GET", self.secret(environment, self.name + "-master"))
                    client.expect(403, "PUT", self.secret(environment), dict(data=dict(key="x")))

    def test_members_and_ci_refer_to_it(self):
        self.put_secrets()
        write = "config/%s?environment=dev" % self.ours
        self.billing.rest["developer"].expect(403, "PUT", write, dict(value=self.secret_ref))
        self.share("secret")
        self.cli(self.billing, "developer").must("config", "set", self.name, self.secret_ref,
                                                 "-e", "dev")
        ci = self.cli(self.billing, "ci")
        ci.must("promote", self.name, "--from", "dev", "--to", "staging")
        draft = self.billing.rest["ci"].post(
            "drafts", dict(changes=[self.change(self.ours, self.secret_ref)]))["id"]
        self.billing.rest["approver"].post("drafts/%d:approve" % draft, {})
        ci.must("draft", "publish", draft)
        for environment in ENVIRONMENTS:
            self.assertEqual(self.resolved(self.billing.rest[environment], environment),
                             "of " + environment)
        self.assertIn("=of dev\n", self.cli(self.billing, "developer").must(
            "run", "-e", "dev", "--", "env"))
        self.assertEqual(self.owner.expect(409, "DELETE", self.secret("prod")).json["code"],
                         "referred")

    def test_ci_applies_a_directory(self):
        self.put_secrets()
        self.share("secret")
        folder = os.path.join(self.node.folder, self.name)
        os.mkdir(folder)
        with open(os.path.join(folder, "confman.json"), "w", encoding="utf-8") as file:
            json.dump(dict(environment="dev", configs={self.ours: self.secret_ref}), file)
        self.cli(self.billing, "ci").must("apply", folder)
        self.assertEqual(self.resolved(self.billing.rest["dev"], "dev"), "of dev")

    def test_a_preview_names_the_reader(self):
        self.put_secrets()
        self.share("secret")
        change = dict(kind="secret", namespace="shop", path="prod/" + self.name,
                      data=dict(key="new"))
        self.assertEqual(self.owner.post("txn?dry_run=true", [change])["shared_secrets"],
                         [{"name": self.name, "environment": "prod", "with": "billing"}])

    def test_a_reference_stays_in_its_environment(self):
        self.put_secrets()
        self.share("secret")
        answer = self.billing.rest["owner"].expect(
            422, "PUT", "config/%s?environment=dev" % self.ours,
            dict(value=self.secret_ref.replace("@env", "prod")))
        self.assertIn("would give environment dev a secret of prod", answer.text)

    def test_a_reviewed_one_needs_a_reviewed_reader(self):
        lax = Team(self.root, "lax", review=[])
        self.put_secrets()
        share = self.share("secret", "lax")
        self.assertEqual(share["environments"], ["dev", "staging"])
        self.assertIn("not shared in prod", share["warning"])
        for client in lax.rest.values():
            client.expect(403, "GET", self.secret("prod"))
        answer = lax.rest["owner"].expect(422, "PUT", "config/lax/a?environment=prod",
                                          dict(value=self.secret_ref))
        self.assertIn("is not shared in environment prod", answer.text)
        self.root.put(lax.path, dict(review=["prod"]))
        lax.rest["prod"].get(self.secret("prod"))

    def test_unsharing_what_is_used(self):
        self.put_secrets()
        self.share("secret")
        self.billing.rest["developer"].set_config(self.ours, self.secret_ref, "dev")
        owner = self.cli(self.shop, "owner")
        words = ("project", "unshare", "secret", self.name, "--with", "billing")
        refusal = owner.run(*words).stderr
        self.assertIn("project billing uses the secret %s in environment dev" % self.name, refusal)
        self.assertEqual(self.resolved(self.billing.rest["dev"], "dev"), "of dev")
        self.assertIn("cannot read it", owner.expect(0, *words, "--force").stderr)
        self.billing.rest["dev"].expect(403, "GET", self.secret("dev"))


class ConfigTest(Case):
    def setUp(self):
        super().setUp()
        self.shop.publish(self.change(self.theirs, "EUR"))

    def refer(self):
        self.share("config")
        self.billing.publish(self.change(self.ours, "in ${%s}" % self.theirs))

    def test_the_owners_review_governs(self):
        self.refer()
        self.billing.publish(self.change(self.ours + "-2", "${%s}!" % self.ours))
        changes = [self.change(self.theirs, "USD", "prod"),
                   self.change(self.theirs + "-private", "1", "prod")]
        draft = self.shop.rest["developer"].post("drafts", dict(changes=changes))
        self.assertEqual([one["project"] for one in draft["approvals"]["missing"]], ["shop"])
        self.assertIn("shared with project billing",
                      self.cli(self.shop, "approver").must("draft", "show", draft["id"]))
        self.shop.publish(*changes)
        self.assertEqual(self.resolved(self.billing.rest["prod"], "prod"), "in USD")
        self.assertEqual(self.resolved(self.billing.rest["developer"], "dev"), "in EUR")
        for who in ("owner", "prod"):
            self.billing.rest[who].expect(403, "GET",
                                          "config/%s-private?environment=prod" % self.theirs)
        self.billing.rest["owner"].expect(403, "PUT", "config/%s?environment=dev" % self.theirs,
                                          dict(value="x"))

    def test_the_readers_review_applies_where_the_owner_has_none(self):
        lax = Team(self.root, "lax", review=[])
        owner, write = lax.rest["owner"], "config/lax/rate?environment=prod"
        owner.put(write, dict(value="1"))
        owner.post("projects/lax/shares", self.body("config", name="rate"))
        self.billing.publish(self.change(self.ours, "${lax/rate}", "prod"))
        self.assertIn("guard_approvals", owner.expect(409, "PUT", write, dict(value="2")).text)
        draft = owner.post("drafts", dict(changes=[self.change("lax/rate", "2", "prod")]))["id"]
        shown = self.cli(lax, "owner").must("draft", "show", draft)
        self.assertIn("review of another project", shown)
        self.assertNotIn("guard", shown)
        listed = self.billing.rest["approver"].get("drafts?project=billing")["items"]
        self.assertIn(draft, [one["id"] for one in listed])
        self.billing.rest["approver"].post("drafts/%d:approve" % draft, {})
        owner.post("drafts/%d:publish" % draft, {})
        # The owner is free again once the share has ended, although the reference is still there.
        owner.delete("projects/lax/shares?kind=config&name=rate&with=billing&force=true")
        owner.put(write, dict(value="3"))
        self.assertEqual(owner.get("projects/lax/shares")["shares"], [])
        self.billing.rest["prod"].expect(403, "GET", write)
        self.assertIn("without a review", self.refused(
            409, "project_conflict", owner, "POST", "projects/lax/shares",
            self.body("config", name="rate")))

    def test_a_project_that_passes_a_value_on_does_not_replace_the_review(self):
        source = Team(self.root, "source", review=[])
        owner, write = source.rest["owner"], "config/source/rate?environment=prod"
        owner.put(write, dict(value="1"))
        for reader in ("shop", "billing"):
            owner.post(source.path + "/shares", self.body("config", reader, "rate"))
        self.shop.publish(self.change(self.theirs, "${source/rate}", "prod"))
        self.refer()
        owner.delete(source.path + "/shares?kind=config&name=rate&with=shop&force=true")
        self.refused(409, "guard_approvals", owner, "PUT", write, dict(value="2"))
        self.root.put(source.path, dict(review=["prod"]))
        source.publish(self.change("source/rate", "3", "prod"))
        self.assertEqual(self.resolved(self.billing.rest["prod"], "prod"), "in 3")

    def test_a_reader_with_git_as_its_review_does_not_block_the_owner(self):
        coded = Team(self.root, "coded")
        self.share("config", "coded")
        coded.publish(self.change("coded/a", "${%s}" % self.theirs, "prod"))
        self.root.put(coded.path, dict(git_review=["prod"], git_key="ci"))
        self.shop.publish(self.change(self.theirs, "USD", "prod"))
        self.assertEqual(self.resolved(coded.rest["prod"], "prod", "coded/a"), "USD")

    def test_its_references_must_be_shared_too(self):
        self.put_secrets()
        developer, write = self.shop.rest["developer"], "config/%s?environment=dev" % self.theirs
        developer.put(write, dict(value=self.secret_ref))
        self.assertIn("share that too", self.refused(
            409, "project_conflict", self.owner, "POST", "projects/shop/shares",
            self.body("config")))
        self.share("secret")
        self.refer()
        self.assertEqual(self.resolved(self.billing.rest["dev"], "dev"), "in of dev")
        developer.set_config(self.theirs + "-private", "hidden", "dev")
        answer = developer.expect(422, "PUT", write, dict(value="${%s-private}" % self.theirs))
        self.assertIn("project billing could not read", answer.text)
        self.assertIn("through the shared config", self.refused(
            409, "project_conflict", self.owner, "DELETE", self.share_path("secret")))
        self.owner.delete(self.share_path("secret") + "&force=true")
        answer = self.billing.rest["dev"].expect(403, "GET", "config/%s?resolve=true" % self.ours)
        self.assertNotIn("of dev", answer.text)

    def test_only_an_owner_shares(self):
        path = "projects/shop/shares"
        for client in (self.shop.rest["approver"], self.shop.rest["ci"],
                       self.billing.rest["owner"]):
            self.assertIn("only an owner of project shop", self.refused(
                403, "permission_denied", client, "POST", path, self.body("config")))
        key = "confman/share/shop/billing/config/" + self.theirs
        self.assertNotEqual(self.node.cli.using(self.shop.tokens["owner"]).run(
            "put", key, "{}").returncode, 0)
        self.owner.expect(range(400, 404), "PUT", "keys/" + key, "{}")
        self.billing.rest["viewer"].expect(403, "GET", path)
        self.billing.rest["prod"].expect(403, "GET", "config/" + self.theirs)

    def test_bad_requests_change_nothing(self):
        path = "projects/shop/shares"
        before = self.owner.get(path)
        for status, words, body in (
                (400, "a config, a secret or a segment", self.body("flag")),
                (400, "another project", self.body("config", "shop")),
                (400, "--with", dict(kind="config", name=self.name)),
                (400, "cannot use the field", dict(self.body("config"), environment="dev")),
                (404, "no project nobody", self.body("config", "nobody")),
                (404, "exact name", self.body("config", name=self.name[:-1])),
                (404, "no config shop/billing/x", self.body("config", name="billing/x"))):
            self.assertIn(words, self.owner.expect(status, "POST", path, body).text)
        self.owner.expect(404, "DELETE", self.share_path("config"))
        self.cli(self.shop, "owner").must("project", "share", "config", self.name, "--with",
                                          "billing", "--dry-run")
        self.assertEqual(self.owner.get(path), before)

    def test_both_projects_list_it(self):
        said = self.cli(self.shop, "owner").must("project", "share", "config", self.name, "--with",
                                                 "billing")
        self.assertIn("${%s}" % self.theirs, said)
        for team in (self.shop, self.billing):
            self.assertIn("config\t%s\tshop\tbilling\tdev staging prod" % self.theirs,
                          self.cli(team, "viewer").must("project", "shares"))

    def test_ending_it_names_every_environment(self):
        self.refer()
        self.billing.rest["developer"].set_config(self.ours, "plain", "dev")
        self.assertIn("in environments staging, prod;", self.refused(
            409, "project_conflict", self.owner, "DELETE", self.share_path("config")))

    def test_both_timelines_show_it(self):
        self.refer()
        self.owner.delete(self.share_path("config") + "&force=true")
        self.billing.publish(self.change(self.ours, "plain"))
        Team(self.root, "third")
        self.share("config", "third")  # This also removes the record of the ended share.
        for team, actions in ((self.billing, ["deleted", "created"]),
                              (self.shop, ["created", "deleted", "created"])):
            events = team.rest["viewer"].get(
                "timeline?kind=share&project=%s&prefix=%s" % (team.name, self.theirs))["items"]
            self.assertEqual([x["action"] for e in events for x in e["changes"]], actions)
        self.assertIn("a config of project shop, with project billing",
                      self.cli(self.billing, "viewer").must("timeline"))
        self.assertEqual(self.billing.rest["owner"].get(
            "timeline?kind=share&project=third")["items"], [])

    def test_an_unshared_one_says_who_can_help(self):
        for name in (self.theirs, self.theirs + "-missing"):
            self.assertIn("can share it with confman project share", self.cli(
                self.billing, "developer").run("config", "set", self.name, "${%s}" % name,
                                               "-e", "dev").stderr)

    def test_a_new_project_inherits_no_share(self):
        def create():
            self.root.put("projects/brief", dict(owner=self.billing.user("viewer")))
        client = self.billing.rest["viewer"]
        create()
        client.set_config("brief/a", "1", "dev")
        client.post("projects/brief/shares", self.body("config", "shop", "a"))
        self.share("config", "brief")
        client.get("config/%s?environment=dev" % self.theirs)
        self.root.delete("projects/brief")
        create()
        self.assertEqual(client.get("projects/brief/shares")["shares"], [])
        client.expect(403, "GET", "config/%s?environment=dev" % self.theirs)
        self.owner.expect(403, "GET", "config/brief/a?environment=dev")


class OwnEnvironmentTest(Case):
    def add(self, team, who, name, parent, **fields):
        """Returns the client of a key for the new environment."""
        team.rest[who].post(team.path + "/environments", dict(name=name, parent=parent, **fields))
        key = team.rest[who].post(team.path + "/keys", dict(environment=name))["key"]
        return self.root.using(token=key)

    def test_a_preview_gets_its_parents(self):
        self.put_secrets()
        self.shop.rest["developer"].set_config(self.theirs, "EUR", "staging")
        self.share("secret")
        self.share("config")
        app = self.add(self.billing, "ci", "pr-1", "staging", ttl_s=3600)
        self.billing.rest["ci"].set_config(self.ours, "${%s} %s" % (self.theirs, self.secret_ref),
                                           "billing.pr-1")
        self.assertEqual(app.get("config/%s?resolve=true" % self.ours)["value"], "EUR of staging")
        for environment in ("dev", "prod"):
            app.expect(403, "GET", self.secret(environment))
        for kind in ("secret", "config"):
            self.assertIn("in environment billing.pr-1", self.refused(
                409, "project_conflict", self.owner, "DELETE", self.share_path(kind)))
        self.owner.expect(409, "DELETE", "config/%s?environment=staging" % self.theirs)
        self.refused(409, "referred", self.owner, "DELETE", self.secret("staging"))
        self.refused(409, "referred", self.owner, "PUT", self.secret("staging"),
                     dict(data=dict(other="x")))
        self.owner.delete(self.secret("dev"))

    def test_a_permanent_one_is_told_what_it_cannot_get(self):
        team = Team(self.root, "told")
        self.put_secrets()
        self.share("secret", "told")
        team.rest["developer"].set_config("told/a", self.secret_ref, "staging")
        add = (0, "environment", "add", "--parent", "staging")
        self.assertEqual(self.cli(team, "owner").expect(*add, "pr-2", "--ttl", "1h").stderr, "")
        self.assertIn("cannot start with " + self.secret_ref,
                      self.cli(team, "owner").expect(*add, "qa").stderr)
        team.rest["developer"].set_config("told/a", "plain", "told.qa")
        self.assertNotIn("missing_secrets",
                         team.rest["owner"].post(team.path + "/keys", dict(environment="qa")))

    def test_an_override_does_not_read_the_reference(self):
        team = Team(self.root, "over")
        owner = self.cli(team, "owner")
        self.put_secrets()
        self.add(team, "owner", "qa", "staging")
        self.share("secret", "over")
        refer = ("config", "set", "a", self.secret_ref, "-e", "staging")
        self.assertNotEqual(owner.run(*refer).returncode, 0)
        owner.must("config", "set", "a", "none", "-e", "qa")
        owner.must(*refer)
        team.rest["owner"].expect(422, "DELETE", "config/over/a?environment=over.qa")
        self.assertIn("cannot start with " + self.secret_ref,
                      owner.expect(0, "environment", "add", "qa3", "--parent", "staging").stderr)

    def test_a_name_gives_no_access(self):
        small = Team(self.root, "small", environments=["dev"], review=[])
        self.put_secrets()
        self.share("secret", "small")
        answer = small.rest["owner"].ask("POST", small.path + "/environments",
                                         dict(name="prod", parent="dev"))
        app = self.add(small, "owner", "qa", "dev")
        self.owner.post("projects/shop/environments", dict(name="qa", parent="dev"))
        self.owner.put(self.secret("qa"), dict(data=dict(key="of qa")))
        for client in (app, small.rest["owner"]):
            for environment in ("prod", "qa"):
                client.expect(403, "GET", self.secret(environment))
        app.expect(403, "GET", self.secret("dev"))
        for name in ["qa"] + ["prod"] * (answer.status < 300):
            self.assertIn("is not shared in environment", small.rest["owner"].expect(
                422, "PUT", "config/small/a?environment=small." + name,
                dict(value=self.secret_ref)).text)

    def test_a_reviewed_one_keeps_its_review(self):
        lax = Team(self.root, "lax", review=[])
        owner, write = lax.rest["owner"], "config/lax/rate?environment=prod"
        owner.put(write, dict(value="1"))
        owner.post("projects/lax/shares", self.body("config", name="rate"))
        self.add(self.billing, "owner", "canary", "prod")
        self.billing.publish(self.change(self.ours, "${lax/rate}", "billing.canary"))
        self.assertIn("guard_approvals", owner.expect(409, "PUT", write, dict(value="2")).text)


class SegmentTest(Case):
    def publish_segment(self, *users):
        condition = {"in": [{"var": "targetingKey"}, users]}
        self.shop.publish(dict(self.change("shop.vip", dict(condition=condition)), kind="segment"))

    def evaluate(self, user):
        return self.billing.rest["prod"].post("/ofrep/v1/evaluate/flags/billing.perk",
                                              dict(context=dict(targetingKey=user)))["value"]

    def test_flags_use_it(self):
        self.publish_segment("ann")
        self.cli(self.shop, "developer").must("segment", "set", "private", "--users", "zed",
                                              "-e", "dev")
        rule = ("flag", "set", "perk", "--rule", 'segment "shop.vip"', "-e", "dev")
        self.assertNotEqual(self.cli(self.billing, "developer").run(*rule).returncode, 0)
        self.share("segment", name="vip")
        self.cli(self.billing, "developer").must(*rule)
        flag = dict(FLAG, defaultVariant="off",
                    targeting={"if": [{"$ref": "shop.vip"}, "on", None]})
        self.billing.publish(dict(self.change("billing.perk", flag, "prod"), kind="flag"))
        self.assertEqual((self.evaluate("ann"), self.evaluate("bob")), (True, False))
        with subprocess.Popen(
                [sys.executable, "-c", FLAG_APPLICATION, self.node.url,
                 self.billing.tokens["prod"]],
                env=dict(os.environ, PYTHONPATH=os.path.join(ROOT, "sdk/python/src")),
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as sdk:
            for user in ("ann", "bob"):
                if user == "bob":
                    self.publish_segment(user)
                sdk.stdin.write(user + "\n")
                self.assertEqual(sdk.stdout.readline(), user + "\n")
        self.assertEqual((self.evaluate("ann"), self.evaluate("bob")), (False, True))
        self.billing.rest["dev"].get("segments/shop.vip")
        self.billing.rest["dev"].expect(403, "GET", "segments/shop.private")
        self.assertIn("uses the segment shop.vip", self.refused(
            409, "project_conflict", self.owner, "DELETE", self.share_path("segment", name="vip")))
        self.assertIn("in environments dev, prod, and cannot read it", self.owner.delete(
            self.share_path("segment", name="vip") + "&force=true")["warning"])
        self.billing.rest["dev"].expect(403, "GET", "segments/shop.vip")
        for user in ("ann", "bob"):
            self.assertIn("no longer shared", self.billing.rest["prod"].expect(
                400, "POST", "/ofrep/v1/evaluate/flags/billing.perk",
                dict(context=dict(targetingKey=user))).text)
        self.publish_segment("ann")
        self.share("segment", name="vip")
        self.assertEqual((self.evaluate("ann"), self.evaluate("bob")), (True, False))

    def test_no_draft_or_rollback_brings_it_back(self):
        self.shop.publish(dict(self.change("shop.old", dict(condition=True)), kind="segment"))
        self.share("segment", name="old")
        flag = dict(FLAG, targeting={"if": [{"$ref": "shop.old"}, "on", None]})
        change = dict(self.change("billing.back", flag, "prod"), kind="flag")
        self.billing.publish(change)
        self.billing.publish(dict(change, value=FLAG))
        draft = self.billing.rest["developer"].post("drafts", dict(changes=[change]))["id"]
        self.billing.rest["approver"].post("drafts/%d:approve" % draft, {})
        self.owner.delete(self.share_path("segment", name="old"))
        approver = self.cli(self.billing, "approver")
        for words in (("draft", "publish", draft),
                      ("flag", "rollback", "back", "-e", "prod", "--emergency", "it is down")):
            self.assertIn("gets no segment shop.old", approver.run(*words).stderr)
        self.assertIn("permission denied", approver.run(
            "flag", "explain", "back", "-e", "prod", "--definition", json.dumps(flag)).stderr)

    def test_an_ended_share_tells_nothing(self):
        for project in ("giver", "taker"):
            self.root.put("projects/" + project, dict(
                environments=["dev"], review=[],
                owner=(self.shop if project == "giver" else self.billing).user("viewer")))
        giver, taker = (
            self.node.cli.using(team.tokens["viewer"], env=dict(CONFMAN_PROJECT=project))
            for team, project in ((self.shop, "giver"), (self.billing, "taker")))
        giver.must("segment", "set", "vip", "--users", "ann", "-e", "dev")
        for name in ("giver.vip", "giver.missing"):
            self.assertIn("an owner of project giver can share one", taker.run(
                "flag", "set", "perk", "--rule", 'segment "%s"' % name, "-e", "dev").stderr)
        giver.must("project", "share", "segment", "vip", "--with", "taker")
        taker.must("flag", "set", "perk", "--rule", 'segment "giver.vip"', "-e", "dev")

        def explain(user):
            done = taker.run("flag", "explain", "perk", "targetingKey=" + user, "-e", "dev")
            return (done.stdout + done.stderr).replace(user, "USER")
        self.assertNotEqual(explain("ann"), explain("bob"))
        giver.must("project", "unshare", "segment", "vip", "--with", "taker", "--force")
        self.assertEqual(explain("ann"), explain("bob"))
        self.assertIn("no longer shared", explain("ann"))
        for project in ("giver", "taker"):
            self.assertIn("flags of project taker use the segment giver.vip", self.refused(
                409, "project_conflict", self.root, "DELETE", "projects/" + project))
        taker.must("flag", "disable", "perk", "-e", "dev")
        self.assertNotIn("no longer shared", explain("ann"))
        taker.must("flag", "delete", "perk", "-e", "dev", "--yes")
        self.root.delete("projects/giver")


class LimitsTest(Case):
    def test_owners_and_shares(self):
        projects = ["p%d" % i for i in range(100)]
        for project in projects:
            self.root.put("projects/" + project, dict(environments=["dev"]))
            self.root.set_config(project + "/a", "1", "dev")
            self.root.post("projects/%s/shares" % project, self.body("config", name="a"))
        names = ["c%d" % i for i in range(11)]
        for name in names:
            self.owner.set_config("shop/" + name, "1", "dev")

        def refusal(reader):
            return self.refused(409, "project_conflict", self.owner, "POST", "projects/shop/shares",
                                self.body("config", reader, "c10"))
        self.assertIn("at most 100 projects", refusal("billing"))
        for project in projects:
            for name in names[:10]:
                self.share("config", project, name)
        self.assertIn("at most 1,000 shares", refusal("p0"))
        self.share("config", "p0", "c0")  # Repeating one needs no room.
        self.owner.delete(self.share_path("config", "p0", "c0"))
        self.share("config", "p0", "c10")
        for key in self.root.get(self.billing.path)["keys"]:
            self.root.delete(self.billing.path + "/keys?key=" + key["name"])
        self.root.delete(self.billing.path)
        self.assertNotIn("billing", json.dumps(self.root.get("projects/p99/shares")))


class ServicesTest(Case):
    def test_developers_list_what_their_application_finds(self):
        self.shop.rest["dev"].post("register", dict(service="shop", port=80, ttl_s=600))
        words = ("service", "list", "-e", "dev")
        self.assertIn("shop", self.cli(self.billing, "developer").must(*words))
        self.assertNotIn("shop", self.cli(self.billing, "viewer").run(*words).stdout)


class ApplicationTest(Case):
    """A running application follows what its project gets."""

    def setUp(self):
        super().setUp()
        self.put_secrets()
        self.developer = self.shop.rest["developer"]
        self.developer.set_config(self.theirs, "EUR", "dev")
        self.share("secret")
        self.share("config")
        self.billing.rest["developer"].set_config(
            self.ours + "/password", "${%s} %s" % (self.theirs, self.secret_ref), "dev")

    def follow_changes(self, has_seen):
        has_seen("EUR of dev")
        self.developer.set_config(self.theirs, "USD", "dev")
        has_seen("USD of dev")
        self.developer.put(self.secret("dev"), dict(data=dict(key="rotated")))
        has_seen("USD rotated")

    def test_run(self):
        log = os.path.join(self.node.folder, self.name)
        process = subprocess.Popen(
            [confman_bin(), "run", "--endpoint", self.node.endpoint, "--token",
             self.billing.tokens["dev"], "--prefix", self.ours + "/",
             "--on-change", "restart", "--spread", "0", "--", "sh", "-c",
             'echo "$PASSWORD" >> "$0"; exec sleep 600', log], stdin=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        self.follow_changes(lambda text: wait_until(
            lambda: os.path.exists(log) and text in pathlib.Path(log).read_text("utf-8"), 10, text))
