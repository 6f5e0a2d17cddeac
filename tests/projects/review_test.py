"""What each role can do with drafts, rollouts and schemas, and that it stays in its project."""
import json

from lib.events import Events
from lib.http_client import b64
from lib.node import wait_until
from lib.projects import FLAG, ProjectTest, Team

PROD = "?environment=prod"


def changes(key, value=1, **fields):
    return dict(changes=[dict(key=key, value=value, **fields)])


def follow(test, team, environment):
    """Connects the environment's application, so that a rollout has a client."""
    stream = Events(test.node.port,
                    "/v1/subscribe?environment=%s&prefix=%s/" % (environment, team.name),
                    {"authorization": "Bearer " + team.tokens[environment],
                     "x-confman-client": "%s; instance=%s" % (team.name, environment)})
    test.addCleanup(stream.close)
    wait_until(lambda: team.name in json.dumps(
        team.rest["owner"].get("deliveries?environment=" + environment)), 10, "it is listed")


class ReviewTest(ProjectTest):
    def propose(self, who, key, query=PROD):
        return "drafts/%d" % self.shop.rest[who].post("drafts" + query, changes(key))["id"]

    def test_a_developer_only_proposes(self):
        rest, draft = self.shop.rest, self.propose("ci", "shop/a")
        for verb in ("approve", "reject", "publish"):
            message = self.refused(403, "permission_denied", rest["developer"], "POST",
                                   "%s:%s" % (draft, verb), {})
            self.assertRegex(message, "a developer of project shop cannot .* ask an approver")
        rest["approver"].post(draft + ":approve", {})
        rest["developer"].expect(403, "POST", draft + ":publish", {})
        rest["developer"].expect(403, "POST", "rollouts", dict(draft=int(draft[7:])))
        rest["approver"].post(draft + ":publish", {})
        self.assertEqual(rest["prod"].get("config/shop/a" + PROD)["value"], 1)

    def test_a_ci_key_publishes_what_was_approved_and_never_reviews(self):
        ci = self.shop.rest["ci"]
        for query in ("?environment=dev", PROD):
            draft = self.propose("developer", "shop/b", query)
            for verb in ("approve", "reject"):
                message = self.refused(403, "permission_denied", ci, "POST",
                                       "%s:%s" % (draft, verb), {})
                self.assertIn("CI key", message)
            for method, body in ("DELETE", None), ("PUT", changes("shop/b", 2)):
                self.assertIn("a CI key of project shop cannot change this draft",
                              self.refused(403, "permission_denied", ci, method, draft, body))
        ci.expect(409, "POST", draft + ":publish", {})
        self.shop.rest["approver"].post(draft + ":approve", {})
        ci.post(draft + ":publish", {})

    def test_a_ci_key_does_not_hurry_a_rollout(self):
        ci, approver = self.shop.rest["ci"], self.shop.rest["approver"]
        draft = self.propose("ci", "shop/c")
        approver.post(draft + ":approve", {})
        follow(self, self.shop, "dev")
        follow(self, self.shop, "prod")
        for query, body in (("", dict(draft=int(draft[7:]))),
                            ("?environment=dev", changes("shop/c"))):
            rollout = "rollouts/%d" % ci.post("rollouts" + query, dict(body, bake_s=3600))["id"]
            for verb in ("approve", "next"):
                ci.expect(403, "POST", "%s:%s" % (rollout, verb), {})
            if query:
                ci.expect(409, "PUT", "config/shop/c%s&now=true" % query, dict(value=2))
            wait_until(lambda path=rollout: approver.get(path).get("wave") == 1, 10, "wave 1")
            approver.post(rollout + ":next", {})

    def test_an_approver_switches_a_flag_off_without_approval(self):
        self.shop.publish(dict(kind="flag", key="shop.f", value=FLAG, environment="prod"))
        off, on = (dict(changes=[dict(op=op, kind="flag", key="shop.f")])
                   for op in ("switch_off", "switch_on"))
        for who in ("developer", "ci"):
            self.shop.rest[who].expect(403, "POST", "txn" + PROD, off)
        self.shop.rest["approver"].post("txn" + PROD, off)
        self.refused(409, "guard_approvals", self.shop.rest["approver"], "POST", "txn" + PROD, on)

    def test_owners_change_schemas(self):
        for name in ("shop/s/", "shop.s"):
            for who in ("developer", "approver", "ci"):
                self.shop.rest[who].expect(403, "PUT", "schemas/" + name, dict(type="number"))
            self.shop.rest["owner"].put("schemas/" + name, dict(type="number"))
            self.shop.rest["owner"].delete("schemas/" + name)
        Team(self.root, "open", review=[]).rest["ci"].put("schemas/open/", dict(type="number"))

    def test_the_guard_protects_schemas_from_other_roles(self):
        self.node.cli.must("role", "add", "old", user="root:pw")
        self.node.cli.must("role", "grant", "old", "shop/", "-e", "dev", "--verbs", "admin",
                           user="root:pw")
        self.root.put("users/old", dict(roles=["old"]))
        self.root.post("users/old?action=password", dict(password="pw"))
        answer = self.root.expect(403, "PUT", "schemas/shop/t", {}, user="old:pw")
        self.assertIn("admin", answer.text)


class BoundaryTest(ProjectTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.owner, cls.eu = cls.shop.rest["owner"], Team(cls.root, "shop-eu")
        cls.eu.rest["owner"].set_config("shop-eu/hidden", "v", "dev")
        cls.eu.rest["owner"].put("flags/shop-eu.hidden?environment=dev", FLAG)

    def test_names(self):
        for name in ("shop", "shop-eu/x", "shopping/x", "@x/shop/x", "application/x", "mesh/x"):
            self.owner.expect(403, "PUT", "config/%s?environment=dev" % name, dict(value=1))
            self.owner.expect(403, "PUT", "schemas/" + name, {})
        self.owner.expect(403, "PUT", "schemas/", {})
        self.owner.expect(404, "GET", "config/shop/../shop-eu/hidden?environment=dev")
        self.refused(400, "project_invalid", self.root, "PUT", "projects/mesh", {})

    def test_references_and_prerequisites(self):
        self.owner.expect(403, "PUT", "config/shop/r?environment=dev",
                          dict(value="${shop-eu/hidden}"))
        self.owner.put("flags/shop.base?environment=dev", FLAG)
        for needed, status in (("shop-eu.hidden", 403), ("shop.base", 201)):
            self.owner.expect(status, "PUT", "flags/shop.r?environment=dev",
                              dict(FLAG, prerequisites=[dict(flag=needed, variant="on")]))

    def test_environments_and_shared_rules_stay_with_root(self):
        for item in (dict(kind="environment", key="dev", value=dict(parent="staging")),
                     dict(kind="flagset", environment="dev", value={"$evaluators": {}})):
            for path in ("txn", "drafts"):
                self.owner.expect(403, "POST", path, dict(changes=[item]))
        self.owner.expect(403, "PUT", "environments/dev", dict(parent="staging"))
        self.owner.expect(403, "PUT", "guards/shop/", dict(approvals=1))

    def test_a_schema_does_not_freeze_a_shared_config(self):
        self.root.set_config("application/port", "80", "dev")
        self.owner.set_config("shop/port", "${application/port}", "dev")
        self.owner.put("schemas/shop/port", dict(const="80"))
        self.root.set_config("application/port", "81", "dev")
        self.owner.set_config("shop/own", "80", "dev")
        self.owner.set_config("shop/port", "${shop/own}", "dev")
        self.refused(422, "schema_violated", self.owner, "PUT", "config/shop/own?environment=dev",
                     dict(value="81"))

    def test_one_project_cannot_use_up_the_schemas(self):
        for start in range(0, 500, 100):
            self.root.post("/v3/kv/txn", dict(success=[
                dict(requestPut=dict(key=b64("confman/schema/shop-eu/%d" % i), value=b64("{}")))
                for i in range(start, start + 100)]))
        self.refused(507, "rules_too_many", self.eu.rest["owner"], "PUT", "schemas/shop-eu/x", {})
        self.eu.rest["owner"].put("schemas/shop-eu/1", dict(type="string"))
        self.owner.put("schemas/shop/room", {})

    def test_lists_show_only_the_own_project(self):
        for team in (self.shop, self.eu):
            owner, prefix = team.rest["owner"], team.name + "/listed"
            follow(self, team, "dev")
            owner.post("drafts" + PROD, dict(changes(prefix), title=prefix))
            owner.post("rollouts?environment=dev", dict(changes(prefix), bake_s=3600))
            owner.post("import?environment=dev&format=json&prefix=%s/" % prefix,
                       {str(i): i for i in range(200)})
        for who in ("viewer", "owner"):
            for path in ("drafts", "rollouts", "deliveries?environment=dev",
                         "timeline", "search?q=listed"):
                with self.subTest(who=who, path=path):
                    shown = json.dumps(self.shop.rest[who].get(path))
                    self.assertIn("shop/", shown)
                    self.assertNotIn("shop-eu", shown)
