"""A developer proposes a secret for a reviewed environment, without being able to reveal it."""
import glob
import itertools
import json
import os

from lib.http_client import b64
from lib.node import wait_until
from lib.projects import ProjectTest, Team

VALUE = "sk-live-c0ffee"
NUMBERS = itertools.count()


class SecretDrafts(ProjectTest):
    is_audited = True

    def setUp(self):
        self.name = "s%d" % next(NUMBERS)
        self.path = "secrets/prod/%s?namespace=shop" % self.name
        self.developer, self.approver = self.shop.rest["developer"], self.shop.rest["approver"]

    def item(self, **fields):
        return {**dict(kind="secret", namespace="shop", path="prod/" + self.name,
                       data=dict(key=VALUE)), **fields}

    def propose(self, *changes):
        return "drafts/%d" % self.developer.post("drafts", dict(changes=changes))["id"]

    def publish(self, draft):
        self.approver.post(draft + ":approve", {})
        return self.approver.post(draft + ":publish", {})

    def holds_values(self, draft):
        key = "confman/draft/%016d/secrets" % int(draft.split("/")[1])
        return "kvs" in self.root.post("/v3/kv/range", dict(key=b64(key)))

    def cli(self, who, *words, status=0, stdin=""):
        return self.node.cli.expect(status, *words, "--project", "shop", stdin=stdin,
                                    token=self.shop.tokens[who])

    def test_a_secret_and_its_config_are_published_together(self):
        put = ("secret", "put", self.name, "key=-", "-e", "prod")
        refer = ("config", "set", self.name, "${secret:shop/@env/%s#key}" % self.name, "-e", "prod")
        self.assertIn("--draft", self.cli("developer", *put, stdin=VALUE, status=1).stderr)
        self.cli("developer", *refer, "--draft", status=1)
        self.assertIn("approvals needed: 1", self.cli("developer", *put, "--draft", "--dry-run",
                                                      stdin=VALUE).stdout)
        number = json.loads(self.cli("developer", *put, "--draft", "--json", stdin=VALUE).stdout)[
            "id"]
        draft = "drafts/%d" % number
        self.cli("developer", *refer, "--add-to", number)
        shown = self.cli("viewer", "draft", "show", number).stdout
        self.assertIn("+ secret shop/prod/%s\n  a new version with the fields key\n" % self.name,
                      shown)
        self.assertIn("Set secret prod/" + self.name, self.cli("viewer", "draft", "list").stdout)
        self.refused(409, "draft_state", self.approver, "POST", draft + ":publish", {})
        self.approver.post(draft + ":approve", {})
        for who in "developer", "ci":
            self.shop.rest[who].expect(403, "POST", draft + ":publish", {})
        self.approver.expect(404, "GET", self.path)
        revision = self.approver.post(draft + ":publish", {})["published_revision"]

        self.assertEqual(self.shop.rest["prod"].get(
            "config/shop/%s?resolve=true" % self.name)["value"], VALUE)
        event = next(x for x in self.approver.get("timeline?project=shop")["items"]
                     if x.get("revision") == revision)
        self.assertEqual({change["kind"] for change in event["changes"]}, {"config", "secret"})
        self.assertFalse(self.holds_values(draft))
        self.developer.expect(403, "GET", self.path)
        audited = self.shop.rest["owner"].get("audit?project=shop&prefix=shop/prod/" + self.name)
        self.assertLessEqual({"draft.propose", "draft.approve", "draft.publish"},
                             {record["action"] for record in audited["items"]})
        self.assertNotIn(VALUE, json.dumps(self.root.get(draft)) + shown)
        for path in glob.glob(os.path.join(self.node.folder, "**"), recursive=True):
            if os.path.isfile(path):
                with open(path, "rb") as f:
                    self.assertNotIn(VALUE.encode(), f.read(), path)

    def test_a_secret_joins_an_existing_draft(self):
        self.approver.put(self.path, dict(data=dict(key="old", other="x")))
        draft = self.propose(dict(key="shop/" + self.name, environment="prod", value=1))
        self.approver.post(draft + ":approve", {})
        for value in "wrong", VALUE:
            done = self.cli("developer", "secret", "put", self.name, "key=" + value, "-e", "prod",
                            "--add-to", draft.split("/")[1])
            self.assertIn("lacks 1 field", done.stderr)
        read = self.approver.get(draft)
        self.assertEqual((read["change_count"], read["approvals"]["given"]), (2, []))
        self.assertEqual(read["items"][1], dict(kind="secret", key="shop/prod/" + self.name,
                                                change="changed", fields=["key"]))
        self.publish(draft)
        secret = self.approver.get(self.path)
        self.assertEqual((secret["version"], secret["data"]), (2, dict(key=VALUE)))

    def test_an_edit_keeps_the_value_and_its_true_fields(self):
        draft = self.propose(self.item())
        kept, = self.developer.get(draft)["changes"]
        for wrong in dict(kept, fields=["harmless"]), dict(kept, path="prod/x", key="shop/prod/x"):
            self.developer.expect(400, "PUT", draft, dict(changes=[wrong]))
        self.developer.expect(400, "POST", "drafts", dict(changes=[kept]))
        self.developer.put(draft, dict(self.developer.get(draft), title="new"))
        self.publish(draft)
        self.assertEqual(self.approver.get(self.path)["data"], dict(key=VALUE))

    def test_the_value_is_gone_once_the_draft_is_closed(self):
        other = dict(changes=[dict(key="shop/" + self.name, environment="prod", value=1)])
        for method, suffix, body in (("POST", ":reject", {}), ("DELETE", "", None),
                                     ("PUT", "", other)):
            draft = self.propose(self.item())
            kept = self.developer.get(draft)["changes"]
            self.assertTrue(self.holds_values(draft))
            self.developer.must(method, draft + suffix, body)
            self.assertFalse(self.holds_values(draft))
            self.developer.expect((400, 404), "PUT", draft, dict(changes=kept))

    def test_a_changed_secret_is_a_conflict(self):
        self.approver.put(self.path, dict(data=dict(key="old")))
        draft = self.propose(self.item())
        self.approver.post(draft + ":approve", {})
        self.approver.put(self.path, dict(data=dict(key="newer")))
        read = self.developer.get(draft)
        self.assertEqual([x["key"] for x in read["conflicts"]], ["shop/prod/" + self.name])
        self.refused(409, "conflict", self.approver, "POST", draft + ":publish", {})
        self.developer.expect(412, "PUT", draft, dict(changes=read["changes"]))
        self.developer.expect(409, "POST", "txn?as=draft&environment=prod&add_to=%d" % read["id"],
                              [dict(key="shop/" + self.name, value=1)])
        self.assertEqual(self.approver.get(self.path)["data"], dict(key="newer"))

    def test_a_new_encryption_key_changes_nothing(self):
        self.approver.put(self.path, dict(data=dict(key="old")))
        draft = self.propose(self.item())
        self.root.post("secrets?action=rotate&namespace=shop", {})
        ring = dict(key=b64("confman/seal/shop"))
        size = len(self.root.post("/v3/kv/range", ring)["kvs"][0]["value"])
        wait_until(lambda: len(self.root.post("/v3/kv/range", ring)["kvs"][0]["value"]) < size, 30,
                   "the old key is deleted")
        self.publish(draft)
        self.assertEqual(self.approver.get(self.path)["data"], dict(key=VALUE))

    def test_only_the_project_sees_and_proposes_it(self):
        other = Team(self.root, "other", approvals=2)
        draft = self.propose(self.item())
        for client in other.rest["owner"], self.shop.rest["dev"]:
            client.expect(403, "GET", draft)
            self.assertNotIn(self.name, json.dumps(client.get("drafts")))
            client.expect(403, "POST", "txn?as=draft&add_to=" + draft.split("/")[1],
                          [self.item(namespace="other")])
        for client in other.rest["owner"], self.shop.rest["viewer"], self.shop.rest["prod"]:
            client.expect(403, "POST", "drafts", dict(changes=[self.item()]))
        self.developer.expect(403, "POST", draft + ":approve", {})
        theirs = other.rest["developer"].post("txn?as=draft", [self.item(namespace="other")])
        self.assertEqual((theirs["approvals"]["needed"], theirs["environment"]), (2, "prod"))

    def test_an_own_environment_below_a_reviewed_one(self):
        self.cli("owner", "environment", "add", "canary", "--parent", "prod")
        read = self.developer.post("txn?as=draft", [self.item(path="canary/a")])
        self.assertEqual((read["approvals"]["needed"], read["environment"]), (1, "shop.canary"))
        draft = "drafts/%d" % read["id"]
        self.cli("developer", "config", "set", "a", "1", "-e", "canary", "--add-to", read["id"])
        self.publish(draft)
        self.assertEqual(self.cli("approver", "secret", "get", "a", "-e", "canary").stdout,
                         "key=%s\n" % VALUE)
        self.shop.publish(dict(op="delete", key="shop/a", environment="shop.canary"))
        self.shop.rest["owner"].delete("projects/shop/environments?name=canary&force=true")

    def test_a_later_environment_of_the_same_name_does_not_get_it(self):
        self.cli("owner", "environment", "add", "brief", "--parent", "prod")
        read = self.approver.post("txn?as=draft", [self.item(path="brief/a")])
        draft = "drafts/%d" % read["id"]
        self.shop.rest["owner"].delete("projects/shop/environments?name=brief")
        self.cli("developer", "environment", "add", "brief", "--parent", "dev", "--ttl", "1h")
        self.approver.expect(400, "PUT", draft, dict(changes=read["changes"]))
        self.assertIn("propose it again", self.refused(409, "draft_state", self.developer, "POST",
                                                       draft + ":publish", {}))
        self.developer.expect(404, "GET", "secrets/brief/a?namespace=shop")
        draft = self.propose(self.item(path="brief/a"))
        self.cli("developer", "environment", "add", "brief", "--parent", "dev", "--ttl", "2h")
        self.developer.post(draft + ":publish", {})

    def test_what_cannot_work_is_refused(self):
        self.approver.put(self.path, dict(data=dict(used="x")))
        self.shop.publish(dict(key="shop/" + self.name, environment="prod",
                               value="${secret:shop/@env/%s#used}" % self.name))
        before = self.root.get("drafts")
        good = self.item(path="prod/free")
        for changes, words in [
                ([self.item()], "refer"), ([self.item(path="nowhere/a")], "environment"),
                ([self.item(data=VALUE)], "object"), ([self.item(environment="dev")], "path"),
                ([dict(kind="secret", namespace="shop", path="prod/a", op="delete")], "delete"),
                ([good, good], "twice"), ([dict(good, data=dict(a="x" * 70000))], "65536"),
                ([self.item(path="prod/%d" % i) for i in range(51)], "50 changes")]:
            with self.subTest(words):
                answer = self.developer.expect(range(400, 500), "POST", "drafts",
                                               dict(changes=changes))
                self.assertIn(words, json.dumps(answer.json))
                self.assertNotIn(VALUE, json.dumps(answer.json))
        self.root.expect(range(400, 500), "POST", "drafts",
                         dict(changes=[good, dict(good, namespace="other")]))
        self.assertEqual(self.root.get("drafts"), before)
        draft = self.propose(good)
        self.approver.post(draft + ":approve", {})
        for path, body in ((draft + ":schedule", dict(at=9999999999999)),
                           ("rollouts", dict(draft=int(draft.split("/")[1])))):
            self.assertIn("publish it", self.refused(409, "draft_state", self.approver, "POST",
                                                     path, body))
