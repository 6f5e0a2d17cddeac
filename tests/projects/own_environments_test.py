"""A project's own environments: permanent, short-lived and personal ones."""
import base64
import json

from lib.events import Events
from lib.http_client import b64
from lib.node import wait_until
from lib.projects import FLAG, ProjectTest, Team
from projects.git_review_test import files

PASSWORD = "${secret:%s/@env/db#password}"


class OwnEnvironmentTest(ProjectTest):
    """Each test has a team of its own, whose configs need the secret db."""

    def setUp(self):
        self.team = Team(self.root, self._testMethodName[5:25].replace("_", "-").strip("-"))
        self.name, self.rest = self.team.name, self.team.rest
        self.path = self.team.path + "/environments"
        for environment in ("dev", "staging", "prod"):
            self.put_secret("owner", environment, "of " + environment)
        self.team.publish(dict(key=self.name + "/password", environment="default",
                               value=PASSWORD % self.name))
        self.rest["developer"].set_config(self.name + "/workers", 4, "staging")

    def put_secret(self, who, folder, password):
        self.rest[who].put(self.secret(folder), dict(data=dict(password=password)))

    def secret(self, folder):
        return "secrets/%s/db?namespace=%s" % (folder, self.name)

    def add(self, who, name, parent="staging", **fields):
        return self.rest[who].post(self.path, dict(name=name, parent=parent, **fields))

    def key(self, who, environment):
        made = self.rest[who].post(self.team.path + "/keys", dict(environment=environment))
        client = self.root.using(token=made["key"])
        client.key = made["key"]
        return client

    def inside(self, who, **headers):
        return self.rest[who].using(headers={"x-confman-project": self.name, **headers})

    def names(self):
        return [e["name"] for e in self.rest["viewer"].get(self.path)["environments"]]

    def stream(self, client, query):
        events = Events(self.node.port, "/v1/subscribe?" + query,
                        {"authorization": "Bearer " + client.key})
        self.addCleanup(events.close)
        return (json.loads(event["data"]) for event in iter(events.next, None))

    def test_preview_inherits(self):
        self.rest["developer"].put("flags/%s.new?environment=staging" % self.name, FLAG)
        added = self.add("ci", "pr-1", ttl_s=3600)
        self.assertEqual((added["full_name"], added["missing_secrets"]), (self.name + ".pr-1", []))
        app = self.key("ci", "pr-1")
        self.assertEqual(app.get("document"), dict(password="of staging", workers=4))
        self.assertEqual(app.get(self.secret("pr-1"))["data"], dict(password="of staging"))
        for profile in "default", "pr-1":
            spring = app.expect(200, "GET", "/spring/%s/%s" % (self.name, profile))
            self.assertIn('"of staging"', spring.text)
        self.assertTrue(app.post("/ofrep/v1/evaluate/flags/%s.new" % self.name, {})["value"])
        self.rest["ci"].set_config(self.name + "/workers", 1, "pr-1")
        self.assertEqual(app.get("document")["workers"], 1)
        self.assertEqual(self.rest["staging"].get("document")["workers"], 4)
        app.expect(403, "GET", self.secret("prod"))
        app.expect(403, "GET", self.secret("dev"))
        app.expect(403, "PUT", self.secret("staging"), dict(data=dict(password="x")))

    def test_own_secret_is_pushed(self):
        self.add("developer", "pr-1", ttl_s=3600)
        messages = self.stream(self.key("developer", "pr-1"), "prefix=&resolve=true")

        def arrives(password):
            self.assertTrue(any(password in json.dumps(m) for m in messages))
        arrives("of staging")
        self.put_secret("developer", "pr-1", "its own")
        arrives("its own")
        self.rest["developer"].delete(self.secret("pr-1"))
        arrives("of staging")

    def test_used_values_stay(self):
        self.add("developer", "pr-1", ttl_s=3600)
        developer = self.inside("developer")
        other = "secrets/staging/other?namespace=" + self.name
        developer.put(other, dict(data=dict(a="b")))
        developer.set_config(self.name + "/a", "${secret:%s/@env/other#a}" % self.name, "pr-1")
        developer.set_config(self.name + "/b", "${%s/workers}" % self.name, "pr-1")
        developer.expect(409, "DELETE", other)
        developer.expect(409, "DELETE", "config/%s/workers?environment=staging" % self.name)

    def test_common_config(self):
        self.add("owner", "eu", "prod")
        self.root.set_config("application/zone", "a", "prod")
        self.team.publish(dict(key=self.name + "/zone", environment=self.name + ".eu",
                               value="${application/zone}"))
        path = "config/application/zone?environment=prod"
        self.assertIn("refers to it", self.root.expect(409, "DELETE", path).text)
        self.refused(409, "guard_approvals", self.root, "PUT", path, dict(value="b"))

    def test_in_a_directory(self):
        self.add("owner", "qa")
        self.assertIn("write %s.qa for qa" % self.name, self.rest["ci"].expect(
            400, "POST", "apply", files(self.name, qa=1)).text)
        self.rest["ci"].post("apply", files(self.name, **{self.name + ".qa": 1}))

    def test_projects_do_not_meet(self):
        self.add("developer", "pr-1", ttl_s=3600)
        self.shop.rest["developer"].post("projects/shop/environments",
                                         dict(name="pr-1", parent="dev", ttl_s=3600))
        self.shop.rest["owner"].expect(403, "GET", self.path)
        self.shop.rest["owner"].expect(403, "DELETE", self.path + "?name=pr-1")
        self.rest["owner"].expect(404, "DELETE", self.path + "?name=shop.pr-1")
        self.refused(400, "project_invalid", self.rest["owner"], "POST", self.path,
                     dict(name="child", parent="shop.pr-1"))
        self.rest["owner"].delete(self.path + "?name=pr-1")
        self.assertIn("pr-1", self.shop.rest["viewer"].expect(
            200, "GET", "projects/shop/environments").text)
        self.assertNotIn("pr-1", self.rest["owner"].expect(200, "GET", "environments").text)

    def test_permanent_lacks_secrets(self):
        self.refused(403, "permission_denied", self.rest["developer"], "POST", self.path,
                     dict(name="qa", parent="staging"))
        self.assertEqual(self.add("owner", "qa")["missing_secrets"], ["db"])
        made = self.rest["owner"].post(self.team.path + "/keys", dict(environment="qa"))
        self.assertEqual(made["missing_secrets"], ["db"])
        self.rest["developer"].expect(403, "POST", self.team.path + "/keys",
                                      dict(environment="qa", name="mine"))
        self.put_secret("developer", "qa", "of qa")
        self.assertEqual(self.root.using(token=made["key"]).get("document")["password"], "of qa")
        self.add("ci", "pr-1", "qa", ttl_s=60)
        self.assertEqual(self.key("ci", "pr-1").get("document")["password"], "of qa")
        self.assertIn("inherits", self.refused(409, "project_conflict", self.rest["owner"],
                                               "DELETE", self.path + "?name=qa&force=true"))
        self.rest["ci"].delete(self.path + "?name=pr-1")
        self.assertIn("--force", self.refused(409, "project_conflict", self.rest["owner"],
                                              "DELETE", self.path + "?name=qa"))
        self.rest["owner"].delete(self.path + "?name=qa&force=true")
        listed = self.root.put(self.team.path, dict(environments=["dev", "staging", "prod", "qa"]))
        self.assertEqual(listed["missing_secrets"], ["qa/db"])

    def test_review_holds(self):
        for parent in ("prod", "default"):
            for fields in (dict(name="pr-1", ttl_s=60), dict(personal=True)):
                self.assertIn("is reviewed", self.refused(
                    400, "project_invalid", self.rest["owner"], "POST", self.path,
                    dict(parent=parent, **fields)))
        self.assertTrue(self.add("owner", "hotfix", "prod")["reviewed"])
        for who in ("developer", "owner"):
            answer = self.inside(who).ask("PUT", "config/%s/x?environment=hotfix" % self.name,
                                          dict(value=1))
            self.assertIn(answer.status, (403, 409))
        self.rest["developer"].expect(403, "PUT", self.secret("hotfix"), dict(data=dict(a="b")))
        self.team.publish(dict(key=self.name + "/x", environment=self.name + ".hotfix",
                               value=1))
        self.assertEqual(self.inside("viewer").get(
            "config/%s/x?environment=hotfix" % self.name)["value"], 1)
        self.add("developer", "pr-1", ttl_s=60)
        self.rest["developer"].expect(422, "POST", "drafts", dict(changes=[dict(
            key=self.name + "/y", environment="prod",
            value="${%s.pr-1:%s/workers}" % (self.name, self.name))]))
        self.root.expect(409, "PUT", "environments/prod", dict(parent=self.name + ".pr-1"))

    def test_later_review(self):
        self.add("developer", "pr-1", ttl_s=3600)
        app = self.key("developer", "pr-1")
        self.root.put(self.team.path, dict(review=["staging", "prod"]))
        for client in (app, self.rest["ci"], self.rest["developer"]):
            client.expect(403, "GET", self.secret("staging"))
        self.assertNotIn("of staging", app.ask("GET", "document").text)
        self.rest["developer"].expect(403, "POST", self.team.path + "/keys",
                                      dict(environment="pr-1", name="another"))
        self.root.delete(self.team.path + "/keys?key=staging")
        for environments in (["dev", "prod"], ["dev", "staging", "prod", "pr-1"]):
            self.assertIn("pr-1", self.refused(
                409, "project_conflict", self.root, "PUT", self.team.path + "?force=true",
                dict(environments=environments, review=["prod"])))

    def test_left_secrets(self):
        self.root.delete(self.team.path + "/keys?key=dev")
        self.root.put(self.team.path + "?force=true", dict(environments=["staging", "prod"]))
        self.assertIn("left secrets", self.refused(409, "project_conflict", self.rest["ci"], "POST",
                                                   self.path,
                                                   dict(name="dev", parent="staging", ttl_s=60)))

    def test_removal_leaves_nothing(self):
        def keys():
            found = self.root.post("/v3/kv/range", dict(key=b64("confman/"), keys_only=True,
                                                        range_end=b64("confman0")))["kvs"]
            names = [base64.b64decode(one["key"]).decode() for one in found]
            return [name for name in names if "pr-1" in name and self.name in name and
                    not name.startswith("confman/services/")]       # the index for Consul
        self.add("ci", "pr-1", ttl_s=3600)
        app = self.key("ci", "pr-1")
        self.rest["ci"].post(self.team.path + "/keys", dict(environment="pr-1", role="public"))
        self.rest["ci"].set_config(self.name + "/a", 1, "pr-1", change_log="why")
        self.rest["ci"].put("flags/%s.new?environment=pr-1" % self.name, FLAG)
        self.put_secret("ci", "pr-1", "its own")
        app.register(self.name, port=1)
        self.assertGreaterEqual(len(keys()), 8)
        self.rest["viewer"].expect(403, "DELETE", self.path + "?name=pr-1")
        self.rest["ci"].delete(self.path + "?name=pr-1")
        self.assertEqual(keys(), [])
        for path in ("users", "roles"):
            self.assertNotIn(self.name + ".pr-1", self.root.expect(200, "GET", path).text)
        self.add("ci", "pr-1", ttl_s=3600)
        app.expect(401, "GET", "document")
        self.assertEqual(self.key("ci", "pr-1").get("document"),
                         dict(password="of staging", workers=4))

    def test_another_parent(self):
        flag, environment = self.name + ".new", self.name + ".pr-1"
        self.rest["developer"].set_config(self.name + "/workers", 1, "dev")
        for parent, variant in ("staging", "on"), ("dev", "off"):
            self.rest["developer"].put("flags/%s?environment=%s" % (flag, parent),
                                       dict(FLAG, defaultVariant=variant))
        self.add("ci", "pr-1", ttl_s=3600)
        root = self.root.using()
        root.key = root.login("root")
        query = "prefix=%s/workers&environment=%s" % (self.name, environment)
        changes, views = (self.stream(root, query + more) for more in ("", "&resolve=true"))

        def arrives(value, messages):
            self.assertTrue(any('"value": %d' % value in json.dumps(m) for m in messages))
        self.assertTrue(any(m["type"] == "subscribed" for m in changes))
        for parent, variant, workers in ("staging", "on", 4), ("dev", "off", 1):
            self.add("ci", "pr-1", parent, ttl_s=3600)
            app = self.key("ci", "pr-1")
            self.assertEqual(app.post("/ofrep/v1/evaluate/flags/" + flag, {})["variant"], variant)
            arrives(workers, views)
            self.rest["developer"].set_config(self.name + "/workers", workers + 1, parent)
            arrives(workers + 1, changes)
            self.rest["ci"].delete(self.path + "?name=pr-1")

    def test_drafts_outlast_it(self):
        self.add("owner", "eu", "prod")
        change = dict(key=self.name + "/x", environment=self.name + ".eu")
        for value in 1, 2:
            self.team.publish(dict(change, value=value))
        number = self.rest["owner"].post("rollback?emergency=down",
                                         dict(change, version="previous"))["emergency_draft"]
        drafts = ["drafts/%d" % self.rest["developer"].post("drafts", dict(changes=[
            dict(change, key=self.name + "/" + key, value=3)]))["id"] for key in "yz"]
        self.team.publish(dict(change, op="delete"))
        self.rest["owner"].delete(self.path + "?name=eu&force=true")
        listed = self.rest["viewer"].get("drafts?state=unreviewed")["items"]
        self.assertEqual([d["id"] for d in listed], [number])
        for client in self.shop.rest["owner"], self.rest["prod"]:
            client.expect(403, "GET", drafts[0])
        self.rest["approver"].post("drafts/%d:approve" % number, {})
        self.rest["approver"].expect(range(400, 410), "POST", drafts[0] + ":publish", {})
        for who, draft in zip(("developer", "approver"), drafts):
            self.rest["viewer"].expect(403, "DELETE", draft)
            self.rest[who].delete(draft)

    def test_rollback_of_all(self):
        self.add("ci", "pr-1", ttl_s=3600)
        change = dict(key=self.name + "/a", environment="pr-1", value=1)
        revision = self.rest["ci"].post("txn", [change])["revision"]
        self.rest["ci"].delete(self.path + "?name=pr-1")
        self.assertIn("stay removed", self.root.expect(
            200, "POST", "rollback", dict(everything=True, revision=revision)).text)
        self.add("ci", "pr-1", ttl_s=3600)
        self.assertNotIn("a", self.key("ci", "pr-1").get("document"))

    def test_unknown_finds_no_prod(self):
        self.rest["prod"].register(self.name, port=1)
        for environment in "personal", "expired":
            laptop = self.inside("developer", **{"x-confman-environment": environment})
            laptop.expect(403, "GET", "services/" + self.name)

    def test_expiry(self):
        first = self.rest["ci"].expect(201, "POST", self.path,
                                       dict(name="pr-1", parent="staging", ttl_s=3600)).json
        app = self.key("ci", "pr-1")
        self.add("ci", "pr-2", ttl_s=3600)
        again = self.rest["ci"].expect(200, "POST", self.path,
                                       dict(name="pr-1", parent="staging", ttl_s=1)).json
        self.assertLess(again["expires"], first["expires"])
        wait_until(lambda: "pr-1" not in self.names(), 10, "the expiry")
        self.assertIn("pr-2", self.names())
        app.expect(401, "GET", "document")

    def test_personal(self):
        added = self.rest["developer"].post(self.path, dict(personal=True, parent="dev"))
        self.assertEqual(added["name"], self.team.user("developer"))
        self.inside("developer").set_config(self.name + "/workers", 99, "personal")
        laptop = self.inside("developer", **{"x-confman-environment": "personal"})
        self.assertEqual(laptop.get("document"), dict(password="of dev", workers=99))
        self.inside("approver").expect(403, "GET", "document?environment=personal")
        self.rest["ci"].expect(403, "POST", self.path, dict(personal=True, parent="dev"))
        self.rest["ci"].expect(403, "DELETE", self.path + "?name=" + added["name"])
        self.rest["developer"].delete(self.path + "?name=personal")

    def test_short_names_in_bodies(self):
        self.add("developer", "pr-1", ttl_s=3600)
        developer, key = self.inside("developer"), self.name + "/workers"
        version = developer.set_config(key, 7, "pr-1")["version"]
        developer.post("txn", [dict(key=key, environment="pr-1", value=8)])
        developer.post("rollback?environment=pr-1", dict(key=key, version=version,
                                                         environment="pr-1"))
        developer.post("promote", {"from": "pr-1", "to": "dev", "configs": [key]})
        self.assertEqual(self.rest["dev"].get("document")["workers"], 7)

    def test_export_leaves_previews_out(self):
        self.add("developer", "pr-1", ttl_s=3600)
        self.rest["ci"].set_config(self.name + "/workers", 1, "pr-1")
        self.assertNotIn("pr-1", self.rest["ci"].expect(200, "GET", "state").text)
        self.assertIn("pr-1/%s/workers" % self.name,
                      self.rest["ci"].expect(200, "GET", "state?environment=pr-1").text)

    def test_service_lookups(self):
        self.add("developer", "pr-1", ttl_s=3600)
        app = self.key("developer", "pr-1")
        other = self.shop.rest["staging"].register("shop", port=1)
        parents = self.rest["staging"].register(self.name, port=2)
        self.assertIn(other, [i["id"] for i in app.get("services/shop")])
        messages = self.stream(app, "topic=services&service=" + self.name)

        def gets(instance):
            self.assertEqual([i["id"] for i in app.get("services/" + self.name)], [instance])
            self.assertTrue(any([i["id"] for i in m.get("up", ())] == [instance] for m in messages))
        gets(parents)
        own = app.register(self.name, port=3)
        gets(own)
        self.assertEqual([i["id"] for i in self.rest["staging"].get("services/" + self.name)],
                         [parents])
        app.post("deregister", dict(instance_id=own))
        gets(parents)

    def test_bad_input(self):
        before = self.names()
        for fields in (dict(name="PR-1"), dict(name="a.b"), dict(name="x" * 27), dict(name=""),
                       dict(name="personal"), dict(name="prod"), dict(name="default"),
                       dict(parent="nowhere"), dict(parent=""), dict(ttl_s=0), dict(ttl_s="3d"),
                       dict(ttl_s=91 * 86400), dict(personal="yes"), dict(review=False)):
            body = dict(dict(name="ok", parent="staging", ttl_s=60), **fields)
            self.assertIn(self.rest["owner"].ask("POST", self.path, body).status, (400, 409), body)
        self.rest["owner"].expect(409, "DELETE", self.path + "?name=staging")
        self.rest["owner"].expect(400, "DELETE", self.path)
        self.assertEqual(self.names(), before)

    def test_limit(self):
        for i in range(100):
            self.add("ci", "pr-%d" % i, ttl_s=3600)
            self.key("ci", "pr-%d" % i)
        keys = self.team.path + "/keys"
        self.rest["ci"].expect(409, "POST", keys, dict(environment="pr-1", name="second"))
        self.rest["owner"].expect(201, "POST", keys, dict(environment="prod", name="second"))
        self.assertIn("at most 100", self.refused(409, "project_conflict", self.rest["ci"], "POST",
                                                  self.path,
                                                  dict(name="more", parent="staging", ttl_s=60)))
        self.assertGreaterEqual(self.root.metric("confman_own_environments"), 100)
