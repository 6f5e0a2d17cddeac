"""Projects in a cluster's directory, and directories that are confined to one project."""
import json
import pathlib
import re
import tempfile
from concurrent.futures import ThreadPoolExecutor

import yaml

from lib.node import Node, wait_until
from lib.projects import FLAG, MEMBERS, ProjectTest, Team, add_user

DRIFT = 4


class DirectoryTest(ProjectTest):
    def setUp(self):
        self.dir = pathlib.Path(tempfile.mkdtemp(dir=self.node.folder))
        self.token = self.root.login("root")

    def write(self, name="confman", /, **fields):
        (self.dir / (name + ".yaml")).write_text(yaml.safe_dump(fields))

    def files(self, folder=None):
        folder = folder or self.dir
        return {str(path.relative_to(folder))[:-5]: yaml.safe_load(path.read_text())
                for path in folder.rglob("*.yaml")}

    def cli(self, verb, *words, status=0, token=None):
        folder = ("--dir", self.dir) if verb == "export" else (self.dir,)
        return self.node.cli.expect(status, verb, *folder, *words, token=token or self.token).output

    def put(self, key, value, environment="dev"):
        self.root.put("config/%s?environment=%s" % (key, environment), dict(value=value))

    def configs(self, prefix, environment="dev"):
        page = self.root.get("config?own=true&prefix=%s&environment=%s" % (prefix, environment))
        return {item["key"]: item["value"] for item in page["items"]}

    def members(self, project):
        return {m["user"]: m["role"] for m in self.root.get("projects/" + project)["members"]}


class WholeCluster(DirectoryTest):
    def test_an_export_reproduces_the_projects_in_an_empty_cluster(self):
        self.node.add_environments("adopted", rest=self.root)
        self.put("old/a", 1, "adopted")
        self.root.put("projects/old", dict(environments=["adopted"], services=[]))
        self.node.cli.must("secret", "put", "db", "word=x", "-e", "prod", "--project", "shop",
                           token=self.token)
        reference = "${secret:shop/@env/db#word}"
        self.shop.publish(dict(key="shop/db", environment="prod", value=reference),
                          dict(key="shop.new", kind="flag", environment="prod", value=FLAG))
        self.cli("export")
        files = self.files()
        self.assertEqual(files["members"]["members"], {"shop/shop-" + r: r for r in MEMBERS})
        self.assertEqual(set(files["projects"]["projects"]), {"old", "shop"})
        self.assertFalse({"roles", "guards"} & files.keys())
        self.assertNotIn("cmk_", json.dumps(files))
        self.cli("plan")
        self.cli("validate")
        with Node() as other:
            self.assertIn("the user does not exist", other.cli.expect(1, "apply", self.dir).stderr)
            for role in MEMBERS:
                other.rest.put("users/" + self.shop.user(role), dict(roles=[]))
            self.assertIn("write the secret first", other.cli.expect(1, "apply", self.dir).stderr)
            self.assertEqual(other.rest.get("environments")["items"], [])
            other.cli.must("apply", self.dir, "--force")
            other.cli.must("plan", self.dir)
            other.cli.must("export", "--dir", "again")
            self.assertEqual(self.files(pathlib.Path(other.folder) / "again"), files)
            self.assertEqual(other.rest.get("guards/project:shop")["guard"]["approvals"], 1)

    def test_a_cluster_without_projects_exports_none(self):
        with Node() as other:
            other.rest.put("roles/viewer@shop", {})
            other.cli.must("export", "--dir", self.dir)
        self.assertFalse({"projects", "members"} & self.files()["confman"]["owns"].keys())
        self.assertEqual(self.files()["roles"], dict(roles={"viewer@shop": {}}))


class Records(DirectoryTest):
    def test_a_project_is_created_changed_and_deleted(self):
        add_user(self.root, "ann")
        owns = dict(projects=["cafe"])
        self.write(owns=owns, projects=dict(cafe=dict(environments=["live"], review=["live"])),
                   members={"cafe/ann": "owner"}, environment="live", configs={"cafe/a": 1})
        self.assertNotIn("adopts", self.cli("apply"))
        self.cli("plan")
        self.assertEqual(self.root.get("environments/live")["parent"], "default")
        cafe = dict(environments=["live", "qa"], review=[], service_environment="live")
        self.write(owns=owns, projects=dict(cafe=cafe))
        self.cli("apply")
        self.assertEqual(self.root.get("projects/cafe")["review"], [])
        self.assertEqual(self.members("cafe"), dict(ann="owner"))
        self.write(owns=owns)
        self.assertIn("- member cafe/ann", self.cli("apply"))
        self.root.expect(404, "GET", "projects/cafe")
        self.assertEqual(self.configs("cafe/", "live"), {"cafe/a": 1})

    def test_a_project_gets_an_environment_together_with_its_configs(self):
        self.root.put("projects/pub", dict(environments=["dev"]))
        pub = dict(environments=["dev", "trial"], service_environment="dev")
        self.write(projects=dict(pub=pub), environment="prod", configs={"pub/a": 1})
        self.assertIn("has no environment prod", self.cli("apply", status=1))
        self.write(projects=dict(pub=pub), environment="trial", configs={"pub/a": 1})
        self.cli("apply")
        self.assertEqual(self.configs("pub/", "trial"), {"pub/a": 1})

    def test_two_new_projects_cannot_share_a_service(self):
        self.write(projects=dict(one=dict(services=["web"]), two=dict(services=["web"])),
                   members={"one/shop-owner": "owner"})
        self.assertIn("belongs to the project one", self.cli("apply", status=1))
        self.root.expect(404, "GET", "projects/one")

    def test_bad_files_are_refused(self):
        for fields, message in (
                (dict(roles={"viewer@shop": {}}), "derived from its project"),
                (dict(guards={"project:shop": dict(approvals=1)}), "derived from its project"),
                (dict(projects=dict(a={}), roles={"ci@a": {}}), "derived from its project"),
                (dict(projects=dict(A={})), "lower-case"),
                (dict(projects=dict(a=dict(reviews=[]))), "unknown field reviews"),
                (dict(projects=dict(a=dict(review=["qa"]))), "not one of the project's"),
                (dict(projects=dict(a=dict(owner="ann"))), "under members"),
                (dict(members={"shop/ann": "ci"}), "must be viewer"),
                (dict(members={"ann": "owner"}), "PROJECT/USER"),
                (dict(members={"none/ann": "owner"}), "project would not exist")):
            self.write(**fields)
            self.assertIn(message, self.cli("apply", status=2))

    def test_only_root_owns_all_projects(self):
        for kind in ("projects", "members"):
            self.write(owns={kind: ["*"]})
            self.assertIn("cannot be read",
                          self.cli("plan", status=1, token=self.shop.tokens["owner"]))


class HiddenObjects(DirectoryTest):
    def test_a_change_of_type_does_not_reveal_rollouts(self):
        self.root.put("flags/theirs?environment=dev", dict(FLAG, defaultVariant="off"))
        self.root.post("rollouts?environment=dev", dict(
            changes=[dict(kind="flag", key="theirs", value=FLAG)], waves=[dict(percent=50)],
            bake_s=3600))
        self.put("shop/n", 1)
        body = dict(owns=dict(flags=["*"]), objects=dict(configs={"dev/shop/n": "text"}))
        answer = self.shop.rest["developer"].expect(403, "POST", "apply?dry_run=true", body)
        self.assertNotIn("theirs", answer.text)

    def test_the_deletion_of_a_project_does_not_reveal_its_members(self):
        add_user(self.root, "reader")
        self.root.put("projects/bar", dict(environments=["dev"], owner="shop-owner"))
        self.root.put("roles/reader", dict(permissions=[dict(right="read", prefix="confman/")]))
        self.root.put("users/reader", dict(roles=["reader"]))
        reader = self.root.using(token=self.root.login("reader"))
        self.assertNotIn("members", reader.get("projects/bar"))
        answer = reader.expect(403, "POST", "apply?dry_run=true&prune=true",
                               dict(owns=dict(projects=["bar"])))
        self.assertNotIn("shop-owner", answer.text)


class Pruning(DirectoryTest):
    def test_projects_that_the_directory_does_not_mention_stay_whole(self):
        for name, parent in (("base", None), ("dev", "base"), ("unused", None)):
            self.root.put("environments/" + name, dict(parent=parent))
        self.root.put("roles/unused", {})
        self.root.put("guards/unused/", dict(approvals=1))
        self.write(owns={kind: ["*"] for kind in ("environments", "roles", "guards")})
        changes = json.loads(self.cli("apply", "--prune", "--json"))["changes"]
        self.assertEqual([c["name"] for c in changes], ["unused", "unused/", "unused"])
        self.cli("plan")

    def test_a_project_goes_together_with_its_environment(self):
        self.root.put("projects/gone", dict(environments=["only"]))
        self.write(owns=dict(projects=["gone"], environments=["only"]))
        self.cli("apply", "--prune")
        self.root.expect(404, "GET", "environments/only")


class OneProject(DirectoryTest):
    def test_a_ci_key_exports_writes_proposes_and_publishes(self):
        team = Team(self.root, "bar")
        self.token = team.tokens["ci"]
        for key in ("bar/a", "bar/old", "barn/a"):
            self.put(key, 1)
        self.cli("export")
        self.assertEqual(self.files(), {
            "confman": dict(project="bar", owns=dict(configs=["*"], flags=["*"], segments=["*"],
                                                     schemas=["*"])),
            "configs/dev": dict(environment="dev", configs={"bar/a": 1, "bar/old": 1})})
        self.write("configs/dev", environment="dev", configs={"bar/a": "1"},
                   flags={"bar.new": dict(percentage=10)})
        self.cli("validate")
        self.assertNotIn("arning", self.cli("apply"))
        self.cli("plan")
        self.assertEqual(self.configs("bar"), {"bar/a": "1", "barn/a": 1})
        for value in (2, 3):
            self.write("staging", environment="staging", configs={"bar/a": value})
            self.write("prod", environment="prod", configs={"bar/a": value},
                       flags={"bar.new": dict(percentage=value)})
            self.assertIn("apply with --draft", self.cli("plan", status=DRIFT))
            self.assertIn("%s --draft" % self.dir, self.cli("apply", status=1))
            draft = json.loads(self.cli("apply", "--draft", "--json"))["draft"]
            self.node.cli.expect(1, "draft", "publish", draft, token=self.token)
            team.rest["approver"].post("drafts/%d:approve" % draft, {})
            self.node.cli.must("draft", "publish", draft, token=self.token)
            self.cli("plan")

    def test_each_role_applies_within_its_rights(self):
        team = Team(self.root, "pub")
        for role, status in dict(viewer=1, developer=0, approver=0, owner=0).items():
            self.write(project="pub", environment="dev", configs={"pub/by": role})
            self.cli("plan", status=DRIFT, token=team.tokens[role])
            self.cli("apply", status=status, token=team.tokens[role])
            self.write(project="pub", environment="prod", configs={"pub/by": role})
            self.cli("apply", "--draft", status=status, token=team.tokens[role])
        for fields, way in ((dict(schemas={"pub/by": dict(type="string")}), "--draft"),
                            (dict(members={"pub/shop-viewer": "viewer"}), "an owner")):
            self.write(project="pub", **fields)
            for role in ("ci", "approver"):
                self.assertIn(way, self.cli("apply", status=1, token=team.tokens[role]))
            self.cli("apply", token=team.tokens["owner"])
            self.cli("plan", token=team.tokens["ci"])

    def test_a_ci_key_applies_and_prunes_a_large_change(self):
        self.token = Team(self.root, "big").tokens["ci"]
        owns = dict(configs=["*"], flags=["*"])
        self.write(owns=owns, environment="dev", flags={"big.f": FLAG},
                   configs={"big/k%d" % i: i for i in range(250)})
        denied = self.root.metric("confman_requests_denied_total")
        self.assertIn("are applied atomically", self.cli("apply"))
        self.write(owns=owns, environment="dev", flags={"big.f": dict(FLAG, variants=dict(on=1))})
        self.assertNotIn("arning", self.cli("apply"))
        self.assertEqual(self.configs("big/"), {})
        self.assertEqual(self.root.metric("confman_requests_denied_total"), denied)

    def test_a_ci_key_refers_to_secrets_and_shared_configs(self):
        ci = Team(self.root, "ref").tokens["ci"]
        self.put("application/zone", "eu", "staging")
        self.write(environment="staging", configs={"ref/db": "${secret:ref/@env/db#word}",
                                                   "ref/zone": "${application/zone}"})
        self.assertIn("write the secret first", self.cli("apply", status=1, token=ci))
        self.node.cli.must("secret", "put", "db", "word=x", "-e", "staging", "--project", "ref",
                           token=self.token)
        self.cli("apply", token=ci)
        self.cli("plan", token=ci)

    def test_a_typo_does_not_change_a_type(self):
        self.token = Team(self.root, "zoo", review=[]).tokens["ci"]
        self.put("zoo/workers", 3, "default")
        self.put("zoo/limits", dict(a=1))
        for environment in ("default", "dev"):
            self.write(environment=environment, configs={"zoo/workers": "3O"})
            self.assertIn("has the type number", self.cli("apply", status=1))
        self.write(environment="dev", configs={"zoo/workers": {"$json": "3O"}, "zoo/limits": 5})
        self.cli("apply")
        self.cli("plan")

    def test_a_flag_whose_file_names_no_hash_has_no_drift(self):
        flag = dict(percentage=10)
        self.write(project="shop", environment="staging",
                   flags={"shop.split": dict(flag, bucketing="flagd1")})
        self.cli("apply")
        self.write(project="shop", environment="staging", flags={"shop.split": flag})
        self.cli("plan")

    def test_a_ci_key_changes_schemas_without_review(self):
        self.write(schemas={"lab/a": dict(type="string")})
        self.cli("apply", token=Team(self.root, "lab", review=[]).tokens["ci"])

    def test_an_owner_hands_the_project_over(self):
        team = Team(self.root, "inn")
        self.token = team.tokens["owner"]
        self.write(project="inn", owns=dict(members=["*"]), members={"inn/inn-viewer": "viewer"})
        self.assertIn("owner", self.cli("apply", "--prune", status=1))
        self.assertEqual(len(self.members("inn")), len(MEMBERS))
        self.root.post("projects/inn/members", dict(user="shop-owner", role="owner"))
        self.write(project="inn", owns=dict(members=["*"]), members={"inn/inn-viewer": "owner"})
        self.cli("apply", "--prune")
        self.assertEqual(self.members("inn"), {"inn-viewer": "owner"})
        self.assertEqual(len(self.members("shop")), len(MEMBERS))

    def test_root_prunes_only_the_selected_project(self):
        for key in ("shop/a", "shop.b", "shop", "shops/a"):
            self.put(key, 1)
        self.write(owns=dict(configs=["*"], flags=["dev/*"], schemas=["*"]))
        self.cli("apply", "--project", "shop", "--prune")
        self.assertEqual(self.configs("shop"), {"shop": 1, "shops/a": 1})

    def test_anything_outside_is_refused_before_a_write(self):
        self.write("good", environment="staging", configs={"shop/good": 1})
        for fields, message in (
                (dict(environment="dev", configs=dict(workers=1)), 'start with "shop/"'),
                (dict(environment="dev", flags={"pay.a": FLAG}), "outside project shop"),
                (dict(environment="qa", configs={"shop/a": 1}), "has no environment qa"),
                (dict(schemas={"": {}}), "outside project shop"),
                (dict(members={"pay/ann": "owner"}), "outside project shop"),
                (dict(projects=dict(shop={})), "can have only configs"),
                (dict(owns=dict(roles=["*"])), "outside project shop"),
                (dict(owns=dict(configs=["dev/pay/*"])), "outside project shop"),
                (dict(project="pay"), "the selected project is shop")):
            self.write(**fields)
            self.assertIn(message, self.cli("apply", "--project", "shop", status=2))
        self.write(project="pay")
        self.assertIn("project pay not found", self.cli("apply", status=1))
        self.assertEqual(self.configs("shop/", "staging"), {})

    def test_a_file_of_changes_stays_in_the_project(self):
        for key, status in (("shop/x", 0), ("x", 2)):
            self.node.cli.expect(status, "apply", "-", "--project", "shop", "-e", "dev",
                                 "--dry-run", stdin=json.dumps([dict(key=key, value=1)]),
                                 token=self.token)


class Managed(DirectoryTest):
    def rollback(self, key, version):
        self.node.cli.must("rollback", "v%d" % version, key, "-e", "dev", token=self.token)

    def assert_needs_force(self, text):
        self.assertIn(text, self.cli("plan", "--prune", status=DRIFT))
        self.assertIn(text, self.cli("apply", "--prune", status=1))
        self.cli("apply", "--prune", "--force")
        self.cli("plan")

    def test_another_directory_keeps_its_objects_until_they_are_taken(self):
        self.token = self.shop.tokens["ci"]
        self.write(name="tax", environment="dev", configs={"shop/c/tax": 1, "shop/c/vat": 1})
        self.cli("apply")
        self.write(owns=dict(configs=["dev/shop/c/*"]), environment="dev",
                   configs={"shop/c/tax": 2})
        self.assert_needs_force('config dev/shop/c/vat: the directory "tax" manages it')
        viewer, path = self.shop.rest["viewer"], "directories/tax"
        viewer.expect(403, "PUT", path + "?force=true", dict(objects=["config/dev/shop/c/tax"]))
        self.assertFalse(viewer.put(path, dict(objects=[]))["changed"])
        self.assertTrue(self.root.put(path, dict(objects=[]))["changed"])

    def test_a_deletion_can_be_proposed_again(self):
        for more, words in ((1, []), (0, []), (1, []), (0, ["--draft"]), (0, ["--draft"])):
            self.write(owns=dict(configs=["dev/shop/d/*"]), environment="dev",
                       configs={"shop/d/%d" % i: 1 for i in range(1 + more)})
            said = self.cli("apply", *words)
        self.assertIn("Kept draft", said)

    def test_a_rollback_stays_but_a_revert_of_the_files_is_free(self):
        for value in (1, 2, 1, 2):
            self.write(environment="dev", configs={"shop/r": value, "free/r": value})
            self.assertNotIn("arning", self.cli("apply"))
        self.rollback("free/r", 3)
        self.assert_needs_force("config dev/free/r: root rolled this change back")
        self.rollback("shop/r", 3)
        self.assert_needs_force("config dev/shop/r: root rolled this change back")
        self.put("shop/r", 7)
        self.assertNotIn("arning", self.cli("apply"))

    def test_a_kill_switch_stays(self):
        self.shop.publish(dict(key="shop.k2", kind="flag", environment="default", value=FLAG))
        for state in ("DISABLED", "ENABLED"):
            self.write(owns=dict(flags=["dev/shop.k*"]), environment="dev",
                       flags={"shop.k1": dict(FLAG, state=state)})
            self.cli("apply")
        for flag in ("shop.k1", "shop.k2"):     # The second is inherited, so --prune deletes it.
            self.node.cli.must("flag", "disable", flag, "-e", "dev", token=self.token)
        self.assert_needs_force("flag dev/shop.k2: root switched it off")
        self.assertIn("flag dev/shop.k1 stays switched off", self.cli("apply", "--force"))

    def test_a_wait_fails_with_the_rollout_which_is_not_repeated(self):
        self.root.put("flags/shop.w?environment=dev", dict(percentage=1))
        self.write(environment="dev", flags={"shop.w": dict(percentage=50)})
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(self.cli, "apply", "--rollout", "--wait", status=1)
            active = wait_until(lambda: self.root.get("rollouts?state=active")["items"], 30,
                                "the rollout")
            self.root.post("rollouts/%d:abort" % active[0]["id"], {})
            waiting.result()
        self.assert_needs_force("rollout %d of this change was rolled back" % active[0]["id"])

    def test_directories_with_the_same_default_name_keep_their_drafts(self):
        home = self.dir
        for team, word in (("a", "Created"), ("b", "Created"), ("a", "Kept")):
            self.dir = home / team / "config"
            self.dir.mkdir(parents=True, exist_ok=True)
            self.write(environment="dev", configs={"team/" + team: 1})
            self.assertIn(word + " draft", self.cli("apply", "--draft"))

    def test_a_file_of_changes_becomes_a_draft(self):
        self.write("list", changes=[dict(key="shop/f", environment="prod", value=1)])
        done = self.node.cli.expect(0, "apply", self.dir / "list.yaml", "--draft", "--json",
                                    token=self.shop.tokens["developer"])
        self.assertEqual(json.loads(done.stdout)["approvals"]["needed"], 1)

    def test_one_draft_has_a_config_with_its_schema(self):
        self.token, team = self.shop.tokens["ci"], self.shop.rest
        self.root.put("schemas/shop/s", dict(type="string"))

        def propose(value, status=0):
            self.write(environment="prod", configs={"shop/s": value},
                       schemas={"shop/s": dict(type="integer")})
            return self.cli("apply", "--draft", status=status)
        number = int(re.search(r"Created draft (\d+)", propose(1))[1])
        draft = "drafts/%d" % number
        self.assertIn("%s --draft" % self.dir, self.cli("apply", status=1))
        self.assertIn("apply with --draft", self.cli("plan", status=DRIFT))
        self.assertIn("original commit", self.cli("apply", "--draft", "--commit", "def"))
        self.assertIn("Updated draft %d" % number, propose(2))
        team["owner"].expect(409, "POST", draft + ":publish", {})
        team["approver"].expect(403, "POST", draft + ":approve", {})
        team["owner"].post(draft + ":approve", {})
        self.assertIn("Kept draft %d" % number, propose(2))
        team["ci"].post(draft + ":publish", {})
        self.cli("plan")
        schema = dict(kind="schema", key="shop/s", value=dict(maximum=2))
        for who, status, path, more in (
                ("owner", 422, "drafts", [dict(key="shop/s", environment="prod", value=3)]),
                ("viewer", 403, "drafts", []), ("approver", 403, "txn", [])):
            team[who].expect(status, "POST", path, dict(changes=[schema, *more]))
