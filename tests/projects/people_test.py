"""Keys that have expired, members who leave, and auditors."""
import json
import os
import pty
import subprocess
import unittest

import pytest

from lib.node import confman_bin, wait_until
from lib.projects import ProjectTest, Team, add_user, enable_auth
from lib.seal import sealed_node
from lib.upgrade import started_old


class ExpiredKeys(ProjectTest):
    def names(self, team):
        return {key["name"] for key in team.rest["owner"].get(team.path)["keys"]}

    def wait_for_expiry(self, key):
        wait_until(lambda: self.root.ask("GET", "projects", token=key["key"]).status == 401,
                   30, "the key expires")

    def test_they_make_room_in_a_full_project(self):
        team = Team(self.root, "full")
        owner, keys = team.rest["owner"], team.path + "/keys"
        short = owner.post(keys, dict(environment="dev", name="short", ttl_s=1))
        for i in range(100 - len(self.names(team))):
            owner.post(keys, dict(environment="dev", name="k%d" % i, ttl_s=3600))
        self.wait_for_expiry(short)
        before = self.names(team)
        owner.expect(409, "POST", keys, dict(environment="dev", name="k0"))
        self.assertEqual(self.names(team), before)
        owner.post(keys, dict(environment="dev", name="next"))
        self.assertEqual(self.names(team), before - {"short"} | {"next"})
        self.root.expect(404, "GET", "users/" + short["user"])
        self.assertIn("at most 100 keys", self.refused(
            409, "project_conflict", owner, "POST", keys, dict(environment="dev", name="more")))

    def test_the_name_can_be_used_again_for_the_same_job(self):
        owner, keys = self.shop.rest["owner"], "projects/shop/keys"
        self.wait_for_expiry(owner.post(keys, dict(environment="dev", name="job", ttl_s=1)))
        owner.expect(409, "POST", keys, dict(environment="prod", name="job"))
        again = owner.post(keys, dict(environment="dev", name="job"))
        self.root.get("projects", token=again["key"])


class Leavers(ProjectTest):
    def team_with_a_second_owner(self, name):
        """The second owner has seen the keys deploy and web, which this returns too."""
        team = Team(self.root, name)
        add_user(self.root, name + "-leaver")
        team.rest["owner"].post(team.path + "/members", dict(user=name + "-leaver", role="owner"))
        leaver = self.root.using(token=self.root.login(name + "-leaver"))
        leaver.post(team.path + "/keys", dict(role="public", environment="prod"))
        return team, [leaver.post(team.path + "/keys", fields)["key"] for fields in (
            dict(role="ci", name="deploy"), dict(environment="prod", name="web"))]

    def works(self, key):
        return self.root.ask("GET", "projects", token=key).status == 200

    def test_the_response_names_the_keys_that_still_work(self):
        team, _ = self.team_with_a_second_owner("a")
        owner, members = team.rest["owner"], team.path + "/members"

        def give(role):
            return [k["name"] for k in owner.post(members, dict(user="a-leaver", role=role))[
                "seen_keys"]]
        self.assertEqual(give("owner"), [])
        self.assertEqual(give("viewer"), ["deploy", "web"])
        self.assertEqual(give("developer"), [])
        owner.post(team.path + "/keys?action=rotate&key=deploy", {})
        owner.post(team.path + "/keys?action=rotate&key=web", dict(grace_s=600))
        self.assertEqual(owner.delete(members + "?user=a-leaver")["seen_keys"], [
            dict(name="web", role="app", environment="prod", seen_by=["a-leaver"])])

    def test_a_script_is_warned_and_rotates_only_on_request(self):
        team, old = self.team_with_a_second_owner("b")
        cli = self.node.cli.using(token=team.tokens["owner"], env=dict(CONFMAN_PROJECT="b"))
        done = cli.expect(0, "project", "member", "add", "b-leaver", "--as", "approver", "--yes")
        self.assertEqual(done.stdout, "OK\n")
        self.assertIn("b-leaver has seen the key web", done.stderr)
        self.assertTrue(all(map(self.works, old)))
        cli.must("project", "member", "add", "b-leaver", "--as", "viewer", "--rotate-keys",
                 "--dry-run")
        self.assertTrue(all(map(self.works, old)))
        lines = cli.must("project", "member", "remove", "b-leaver", "--rotate-keys").splitlines()
        new = dict(line.split("\t") for line in lines[1:])
        self.assertEqual(list(new), ["deploy", "web"])
        self.assertEqual([self.works(key) for key in (*old, *new.values())],
                         [False, False, True, True])

    def test_a_grace_period_and_json(self):
        team, old = self.team_with_a_second_owner("c")
        answer = json.loads(self.node.cli.must(
            "project", "member", "remove", "c", "c-leaver", "--rotate-keys", "--grace", "1h",
            "--json", token=team.tokens["owner"]))
        self.assertEqual([self.works(key) for key in (*old, answer["seen_keys"][1]["key"])],
                         [True] * 3)

    def test_a_terminal_is_asked(self):
        for name, reply in ("d", b"y\n"), ("e", b"\n"):
            team, old = self.team_with_a_second_owner(name)
            ours, theirs = pty.openpty()
            self.addCleanup(os.close, ours)
            self.addCleanup(os.close, theirs)
            os.write(ours, reply)
            done = subprocess.run(
                [confman_bin(), "project", "member", "remove", name, name + "-leaver", "--token",
                 team.tokens["owner"], "--endpoint", self.node.endpoint],
                stdin=theirs, stderr=theirs, stdout=subprocess.PIPE, check=True, timeout=60)
            self.assertEqual((b"cmk_" in done.stdout, self.works(old[0])),
                             (name == "d", name == "e"))


class Auditors(ProjectTest):
    is_audited = True

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        add_user(cls.root, "eve")
        cls.node.cli.must("project", "member", "add", "shop", "eve", "--as", "auditor",
                          token=cls.shop.tokens["owner"])
        cls.token = cls.root.login("eve")
        cls.eve = cls.root.using(token=cls.token)
        for team in cls.shop, Team(cls.root, "shop-2"):
            path = "secrets/prod/db?namespace=" + team.name
            team.rest["approver"].put(path, dict(data=dict(password="hunter2")))
            team.rest["prod"].get(path)
            team.publish(dict(key=team.name + "/workers", environment="prod", value=8))

    def test_the_log_of_the_own_project_only(self):
        records = self.eve.get("audit?project=shop&limit=1000")["items"]
        self.assertEqual(records, self.shop.rest["owner"].get("audit?project=shop&limit=1000")[
            "items"])
        self.assertLessEqual({"secret.read", "draft.publish", "role.grant"},
                             {record["action"] for record in records})
        self.assertNotIn("shop-2", json.dumps(records))
        for query in "", "?project=shop-2", "?project=shop&project=shop-2":
            self.eve.expect(403, "GET", "audit" + query)
        self.shop.rest["approver"].expect(403, "GET", "audit?project=shop")
        self.assertIn("service:shop--prod", self.node.cli.must(
            "audit", "prod/db", "--project", "shop", token=self.token))

    def test_who_can_drafts_and_no_secret(self):
        asked = "who-can?verb=reveal&kind=secret&resource=prod/db&namespace="
        subjects = self.eve.get(asked + "shop")["subjects"]
        self.assertIn("shop-approver", [subject["name"] for subject in subjects])
        self.eve.expect(403, "GET", asked + "shop-2")
        self.assertEqual(len(self.eve.get("drafts")["items"]), 1)
        self.eve.expect(403, "GET", "secrets/prod/db?namespace=shop")
        self.eve.expect(403, "PUT", "config/shop/a?environment=dev", dict(value=1))

    def test_history_has_members_keys_and_the_names_of_secrets(self):
        def changes(client, project="shop"):
            return {(change["kind"], change["name"], change.get("about")) for event in client.get(
                "timeline?limit=500&project=" + project)["items"] for change in event["changes"]}
        people = {("user", "eve", "auditor@shop"), ("service account", "shop--prod", None)}
        secret = ("secret", "prod/db", None)
        self.assertLessEqual(people | {secret}, changes(self.eve))
        self.assertEqual(changes(self.eve), changes(self.shop.rest["owner"]))
        self.assertNotIn("shop-2", repr(changes(self.eve)))
        self.assertEqual(changes(self.eve) - changes(self.shop.rest["viewer"]), {secret})
        self.assertEqual(changes(self.eve, "shop-2"), set())
        self.assertFalse(people & changes(self.shop.rest["prod"]))


class Upgrade(unittest.TestCase):
    @pytest.mark.check
    def test_old_projects_get_the_role_unless_its_name_is_taken(self):
        node = self.enterContext(started_old(sealed_node(args=["--bcrypt-cost", "4"])))
        root, eve = enable_auth(node), dict(user="eve", role="auditor")
        for name in "shop", "mail":
            root.put("projects/" + name, {})
        root.put("roles/auditor@mail", dict(grants=[]))
        add_user(root, "eve")
        root.put("users/eve", dict(roles=["auditor@mail"]))
        root.expect(404, "GET", "roles/auditor@shop")
        node.stop()
        node.start()
        root = node.rest.using(token=node.rest.login("root"))
        wait_until(lambda: root.get("cluster").get("migrated"), 60, "the migration is done")

        root.post("projects/shop/members", eve)
        token = root.login("eve")
        root.get("projects/shop", token=token)
        root.expect(403, "GET", "projects/mail", token=token)
        root.expect(403, "GET", "audit?project=mail", token=token)
        self.assertEqual(root.get("projects/mail")["members"], [])
        self.assertIn("auditor@mail", root.expect(409, "POST", "projects/mail/members", eve).json[
            "detail"])
        root.delete("roles/auditor@mail")
        root.put("projects/mail", dict(approvals=1))
        root.post("projects/mail/members", eve)
