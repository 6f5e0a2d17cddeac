"""A project's record, its derived roles and guard, its members and its keys."""
import concurrent.futures

from lib.events import Events
from lib.http_client import b64
from lib.projects import FLAG, ProjectTest, Team, add_user

VALUE = dict(value="x")


def config(name, environment):
    return "config/%s?environment=%s" % (name, environment)


class Record(ProjectTest):
    def state(self):
        return [self.root.get(path) for path in ("projects", "roles", "users")], \
            self.root.get("guards")["items"], self.root.get("environments")["items"]

    def test_defaults(self):
        made = self.root.expect(201, "PUT", "projects/plain", {}).json
        self.assertEqual(made["environments"], ["dev", "staging", "prod"])
        self.assertEqual((made["review"], made["services"], made["strict"]), ([], ["plain"], True))
        self.assertEqual(made["service_namespaces"],
                         dict(dev="dev", staging="staging", prod="default"))
        self.root.expect(404, "GET", "guards/project:plain")
        self.assertEqual(self.root.metric("confman_projects"),
                         len(self.root.get("projects")["projects"]))
        self.assertEqual(self.shop.record["created_environments"], ["dev", "staging", "prod"])
        self.assertEqual(self.root.get("environments/prod")["parent"], "default")

    def test_bad_input_changes_nothing(self):
        self.root.put("roles/owner@taken", dict(grants=[]))
        before = self.state()
        for name, body, status, words in [
                ("Shop", {}, 400, "lower-case"), ("a--b", {}, 400, "single hyphens"),
                ("shop.eu", {}, 400, "lower-case"), ("shop/eu", {}, 400, "lower-case"),
                ("a" * 33, {}, 400, "1 to 32"), ("application", {}, 400, "reserved"),
                ("secret", {}, 400, "reserved"), ("sys", {}, 400, "reserved"),
                ("new", dict(environments=[]), 400, "1 to 16"),
                ("new", dict(environments=["e%d" % i for i in range(17)]), 400, "1 to 16"),
                ("new", dict(environments=["qa", "QA"]), 400, "twice"),
                ("new", dict(environments=["q a"]), 400, "environment's name"),
                ("new", dict(review=["prdo"]), 400, "prdo"),
                ("new", dict(reviews=[]), 400, "reviews"),
                ("new", dict(approvals=0), 400, "1 to 10"),
                ("new", dict(services=["web-*"]), 400, "wildcards"),
                ("new", dict(environments=["qa"], owner="nobody"), 400, "no user nobody"),
                ("new", dict(services=["shop"]), 409, "belongs to the project shop"),
                ("shop", dict(review=["staging"]), 409, "prod loses its review"),
                ("taken", {}, 409, "owner@taken"),
                ("shop", dict(environments=["staging", "prod"]), 409, "key dev")]:
            with self.subTest(name=name, body=body):
                answer = self.root.ask("PUT", "projects/" + name, body)
                self.assertEqual(answer.status // 100, status // 100, answer)
                self.assertIn(words, answer.json["detail"])
        self.refused(412, "precondition", self.root, "PUT", "projects/shop", {},
                     headers={"if-none-match": "*"})
        self.refused(404, "project_not_found", self.root, "PUT", "projects/new", {},
                     headers={"if-match": "*"})
        self.refused(409, "project_conflict", self.root, "DELETE", "projects/shop")
        self.assertEqual(self.state(), before)

    def test_only_root_changes_the_record(self):
        owner = self.shop.rest["owner"]
        for method, name, body in [("PUT", "shop", dict(review=[])), ("PUT", "mine", {}),
                                   ("DELETE", "shop", None)]:
            self.assertIn("only root", self.refused(403, "permission_denied", owner, method,
                                                    "projects/" + name, body))

    def test_a_list_has_the_callers_projects(self):
        self.root.put("projects/other", {})
        for who, role in [("viewer", "viewer"), ("ci", "ci"), ("prod", "app")]:
            found = self.shop.rest[who].get("projects")["projects"]
            self.assertEqual([(p["name"], p["role"]) for p in found], [("shop", role)])
            self.shop.rest[who].expect(403, "GET", "projects/other")
        self.assertNotIn("members", self.shop.rest["prod"].get("projects/shop"))

    def test_a_member_sees_only_the_projects_schemas(self):
        for name in "shop/private", "shop-eu/private":
            self.root.put("schemas/" + name, {})
        viewer = self.shop.rest["viewer"]
        self.assertEqual([s["key"] for s in viewer.get("schemas")["items"]], ["shop/private"])
        viewer.expect(403, "GET", "schemas/shop-eu/private")

    def test_derived_objects_change_only_through_the_project(self):
        grant = dict(environment="prod", prefix="pay/", verbs=["read"])
        for method, path, body in [
                ("PUT", "roles/viewer@shop", dict(grants=[grant])),
                ("POST", "roles/app-prod@shop?action=grant", grant),
                ("DELETE", "roles/developer@shop", None), ("DELETE", "guards/project:shop", None),
                ("PUT", "guards/project:shop", {})]:
            self.refused(409, "project_object", self.root, method, path, body)
        self.refused(422, "guard_invalid", self.root, "PUT", "guards/x", dict(project="shop"))
        answer = self.root.ask("POST", "/v3/auth/role/delete", dict(role="owner@shop"))
        self.assertIn("derived from a project", answer.text)

    def test_the_server_tells_which_roles_are_a_projects(self):
        self.root.put("roles/owner@corp", dict(permissions=[]))
        listed = {role["name"]: role for role in self.root.get("roles")["roles"]}
        self.assertNotIn("project", listed["owner@corp"])
        self.assertEqual(listed["owner@shop"],
                         dict(name="owner@shop", project="shop", permissions=[], grants=[]))
        own, = self.shop.rest["owner"].get("me")["roles"]
        self.assertEqual(own, self.root.get("roles/owner@shop"))
        self.assertTrue(own["project"] == "shop" and own["permissions"])

    def test_adoption(self):
        self.node.add_environments("legacy", rest=self.root)
        self.root.set_config("old/a", 1, "legacy")
        self.root.set_config("older/a", 1, "legacy")
        self.root.put("flags/old.on?environment=dev", FLAG)
        self.root.put("secrets/db?namespace=old", dict(data=dict(password="x")))
        self.root.register("old", port=80)
        self.root.put("secrets/db?namespace=secret", dict(data=dict(password="x")))
        self.root.set_config("old/b", "${secret:secret/db}", "legacy")
        for name in ("old", "older"):
            self.root.put("roles/%s-app" % name, dict(grants=[
                dict(environment="legacy", prefix=name + "/", verbs=["read"])]))
        body = dict(environments=["legacy", "fresh"], service_environment="legacy",
                    owner="shop-viewer")
        before = self.state()
        dry = self.root.put("projects/old?dry_run=true", body)
        self.assertEqual(self.state(), before)
        for answer in dry, self.root.put("projects/old", body):
            self.assertEqual(answer["adopted"], dict(configs=2, flags=1, secrets=1, services=1))
            self.assertRegex(answer["warning"], "data in dev.*folder.*legacy/old/b refers")
            self.assertEqual(answer["other_roles"], ["old-app"])
            self.assertEqual(answer["gains_access"], [dict(user="shop-viewer", role="owner")])
            self.assertEqual(answer["created_environments"], ["fresh"])
        self.root.put("secrets/db?namespace=old", dict(data=dict(password="rotated")))
        self.root.expect(400, "PUT", "secrets/new?namespace=old", dict(data=dict(password="x")))
        self.assertEqual(self.root.get("projects/old")["environments"], ["legacy", "fresh"])
        self.root.delete("projects/old")

    def test_deletion_keeps_the_data_and_forgets_the_members(self):
        self.root.put("projects/gone", dict(review=["prod"], owner="shop-developer"))
        member = self.shop.rest["developer"]
        member.set_config("gone/a", 1, "dev")
        self.root.delete("projects/gone")
        self.assertEqual(self.root.get(config("gone/a", "dev"))["value"], 1)
        self.root.expect(404, "GET", "guards/project:gone")
        self.root.expect(404, "GET", "roles/owner@gone")
        self.root.put("projects/gone", {})
        member.expect(403, "GET", config("gone/a", "dev"))


class Review(ProjectTest):
    def test_the_guard_covers_both_kinds_under_both_prefixes(self):
        for path, body in [(config("shop/a", "prod"), VALUE), (config("shop.a", "prod"), VALUE),
                           ("flags/shop.a?environment=prod", FLAG),
                           (config("shop/a", "default"), VALUE)]:
            self.shop.rest["developer"].expect(403, "PUT", path, body)
            problem = self.shop.rest["approver"].expect(409, "PUT", path, body).json
            self.assertEqual(problem["errors"][0]["guard"], "project:shop")
            self.shop.rest["developer"].put(path.split("?")[0] + "?environment=dev", body)
        for name in "shop-eu/a", "application/a":
            self.root.put(config(name, "prod"), VALUE)
        self.shop.publish(dict(key="shop/a", environment="prod", value="y"),
                          dict(kind="flag", key="shop.a", environment="prod", value=FLAG))
        self.assertEqual(self.shop.rest["prod"].get(config("shop/a", "prod"))["value"], "y")

    def test_raw_writes_are_refused(self):
        approver = self.shop.rest["approver"]
        put = dict(key=b64("confman/config/prod/shop/raw"), value=b64("x"))
        self.assertIn("guard", approver.ask("POST", "/v3/kv/put", put).text)
        self.root.expect(404, "GET", config("shop/raw", "prod"))

    def test_roles_and_guard_follow_the_parents(self):
        team = Team(self.root, "tree", environments=["base", "live", "eu"], review=["live"])
        developer, approver = team.rest["developer"], team.rest["approver"]
        self.root.put("environments/hidden", dict(parent="default"))
        team.rest["live"].expect(403, "GET", config("tree/a", "base"))
        for environment in "base", "eu":
            developer.put(config("tree/a", environment), VALUE)
            developer.delete(config("tree/a", environment))
        self.root.put("environments/base", dict(parent="hidden"))
        self.root.put("environments/live", dict(parent="base"))
        self.root.put("environments/eu", dict(parent="live"))
        self.assertEqual(sorted(developer.get(team.path)["reviewed"]),
                         ["base", "default", "eu", "hidden", "live"])
        for environment in "base", "eu", "hidden":
            developer.expect(403, "PUT", config("tree/a", environment), VALUE)
            self.refused(409, "guard_approvals", approver, "PUT", config("tree/a", environment),
                         VALUE)
        team.publish(dict(key="tree/a", environment="hidden", value="inherited"))
        self.assertEqual(team.rest["live"].get(config("tree/a", "live"))["value"], "inherited")
        changed = self.root.put(team.path + "?force=true", dict(review=[]))
        self.assertIn("live loses its review", changed["warning"])
        developer.put(config("tree/a", "live"), VALUE)

    def test_a_stream_ends_when_its_access_does(self):
        team = Team(self.root, "flow", environments=["near", "far"], review=[])
        self.root.put("environments/near", dict(parent="far"))
        self.root.delete(team.path + "/keys?key=far")
        for who, change in (("near", ("environments/near", dict(parent="default"))),
                            ("viewer", (team.path + "?force=true",
                                        dict(environments=["near"], service_environment="near")))):
            stream = Events(self.node.port, "/v1/watch?prefix=flow/&environment=far",
                            dict(Authorization="Bearer " + team.tokens[who]))
            self.addCleanup(stream.close)
            self.assertEqual(stream.answer.status, 200)
            self.root.put(*change)
            if who == "near":
                self.root.set_config("flow/a", 1, "far")
            else:
                self.root.delete("config/flow/a?environment=far")
            self.assertEqual(stream.next()["event"], "denied")

    def test_a_restart_derives_the_same(self):
        before = self.root.get("roles/developer@shop")
        self.node.stop()
        self.node.start()
        root = self.node.rest.using(user="root:pw")
        self.assertEqual(root.get("roles/developer@shop"), before)
        self.shop.rest["prod"].get("config?prefix=shop/&environment=prod")
        type(self).root = root
        self.shop.root = root
        for role in "developer", "approver":
            self.shop.rest[role] = root.using(user=self.shop.user(role) + ":pw")


class Environments(ProjectTest):
    def test_a_listed_environment_is_not_deleted_by_accident(self):
        revision = self.root.put("environments/before", {})["revision"]
        self.root.put("environments/after", {})
        self.root.put("projects/pay", dict(environments=["live"]))
        self.assertIn("a project uses it",
                      self.refused(409, "referred", self.root, "DELETE", "environments/live"))
        self.root.post("rollback", dict(everything=True, revision=revision))
        self.root.expect(404, "GET", "environments/after")
        self.assertEqual(self.root.get("environments/live")["parent"], "default")
        self.root.delete("environments/live?force=true")


class People(ProjectTest):
    members, keys = "projects/shop/members", "projects/shop/keys"

    def test_an_owner_adds_changes_and_removes_a_member(self):
        add_user(self.root, "bob")
        self.root.put("roles/other", dict(grants=[]))
        self.root.put("users/bob", dict(roles=["other"]))
        owner, bob = self.shop.rest["owner"], self.root.using(user="bob:pw")
        for role, status in ("developer", 201), ("viewer", 403):
            owner.post(self.members, dict(user="bob", role=role))
            self.assertEqual(set(self.root.get("users/bob")["roles"]), {"other", role + "@shop"})
            bob.expect(status, "PUT", config("shop/" + role, "dev"), VALUE)
        self.assertIn(dict(user="bob", role="viewer"), bob.get("projects/shop")["members"])
        owner.delete(self.members + "?user=bob")
        bob.expect(403, "GET", config("shop/developer", "dev"))
        self.assertEqual(self.root.get("users/bob")["roles"], ["other"])

    def test_bad_members(self):
        owner = self.shop.rest["owner"]
        for body in [dict(user="shop-viewer", role="root"), dict(user="shop-viewer", role="app"),
                     dict(user="nobody", role="viewer"), dict(role="viewer"),
                     dict(user="service:shop--ci", role="approver")]:
            owner.expect(range(400, 413), "POST", self.members, body)
        self.refused(404, "not_found", owner, "DELETE", self.members + "?user=root")
        for who in "approver", "ci", "prod":
            self.shop.rest[who].expect(403, "POST", self.members, dict(user="root", role="viewer"))
            self.shop.rest[who].expect(403, "POST", self.keys, dict(role="ci", name="more"))

    def test_another_projects_key_is_no_member(self):
        Team(self.root, "pay")
        owner, user = self.shop.rest["owner"], "service:pay--ci"
        self.refused(409, "project_conflict", owner, "POST", self.members,
                     dict(user=user, role="approver"))
        self.root.post("/v3/auth/user/grant", dict(user=user, role="viewer@shop"))
        owner.delete(self.members + "?user=" + user)
        self.assertEqual(self.root.get("users/" + user)["roles"], ["ci@pay"])

    def test_the_last_owner_stays(self):
        for client in self.root, self.shop.rest["owner"]:
            self.refused(409, "last_owner", client, "DELETE", self.members + "?user=shop-owner")
            self.refused(409, "last_owner", client, "POST", self.members,
                         dict(user="shop-owner", role="viewer"))
        answer = self.root.ask("POST", "/v3/auth/user/revoke",
                               dict(name="shop-owner", role="owner@shop"))
        self.assertIn("last owner", answer.text)
        self.refused(409, "last_owner", self.root, "DELETE", "users/shop-owner")
        self.refused(409, "last_owner", self.root, "PUT", "users/shop-owner", dict(roles=[]))
        self.root.put("service-accounts/bot", dict(roles=[]))
        self.root.put("projects/robots", dict(owner="service:bot"))
        self.refused(409, "last_owner", self.root, "DELETE", "service-accounts/bot")

    def test_two_owners_cannot_both_leave(self):
        team = Team(self.root, "pair")
        members = team.path + "/members"
        team.rest["owner"].post(members, dict(user="pair-viewer", role="owner"))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            statuses = pool.map(lambda role: team.rest[role].ask(
                "DELETE", members + "?user=" + team.user(role)).status, ("owner", "viewer"))
        self.assertEqual(sorted(statuses), [200, 409])

    def test_a_key_is_added_rotated_and_removed(self):
        owner, path = self.shop.rest["owner"], "config?prefix=shop/&environment=dev"
        first = owner.post(self.keys, dict(environment="dev", name="worker"))
        self.assertEqual(first["user"], "service:shop--worker")
        self.refused(409, "project_conflict", owner, "POST", self.keys,
                     dict(environment="prod", name="worker"))
        second = owner.post(self.keys + "?key=worker&action=rotate", dict(grace_s=600))
        for key in first, second:
            self.root.get(path, token=key["key"])
        third = owner.post(self.keys + "?key=worker&action=rotate", {})
        self.root.expect(401, "GET", path, token=second["key"])
        self.root.get(path, token=third["key"])
        owner.delete(self.keys + "?key=worker")
        self.root.expect(401, "GET", path, token=third["key"])
        self.root.expect((400, 404, 412), "GET", "users/service:shop--worker")

    def test_an_owner_cannot_take_over_an_account(self):
        owner = self.shop.rest["owner"]
        self.root.put("service-accounts/shop--admin", dict(roles=["root"]))
        self.root.put("users/service:shop--user", dict(roles=["root"]))
        for name in "admin", "user":
            owner.expect(409, "POST", self.keys, dict(role="ci", name=name))
            owner.expect(404, "POST", self.keys + "?action=rotate&key=" + name, {})
            owner.expect(404, "DELETE", self.keys + "?key=" + name)
        owner.expect(403, "POST", "service-accounts/shop--prod?action=key", {})
        self.refused(400, "project_invalid", owner, "POST", self.keys, dict(environment="qa"))
