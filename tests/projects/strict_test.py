"""The mistakes that a project refuses, on every path that writes."""
import json

from lib.projects import FLAG, ProjectTest, Team

DEV = "?environment=dev"


def change(key, value, **fields):
    return dict(changes=[dict(key=key, value=value, **fields)])


def writes(key, value, query):
    """The requests that set one config."""
    joined = query + ("&" if query else "?")
    many = {"%s-%d" % (key, i): i for i in range(200)}
    return [("PUT", "config/" + key + query, dict(value=value)),
            ("POST", "txn" + query, change(key, value)),
            ("POST", "drafts" + query, dict(change(key, value), title="t")),
            ("POST", "rollouts" + query, change(key, value)),
            ("POST", "import" + joined + "format=json", {key: value}),
            ("POST", "import" + joined + "format=json", {key: value, **many}),
            ("POST", "import" + joined + "format=json", {key: value, key + "-pad": "x" * 300000})]


class TypeTest(ProjectTest):
    def stored(self, key, environment="dev"):
        item = self.root.get("config/%s?environment=%s" % (key, environment))
        return item["value"], item["type"]

    def test_a_value_of_another_type_is_refused(self):
        for name, old, new in (("n", 30, "3O"), ("j", {"a": 5}, '{"a": 6,}'), ("b", True, "yes"),
                               ("s", "1.10", 1.1)):
            self.root.set_config("shop/" + name, old, "dev")
            for request in writes("shop/" + name, new, DEV):
                with self.subTest(name=name, path=request[1]):
                    self.assertIn("--type", self.refused(409, "type_change", self.root, *request))
            self.assertEqual(self.stored("shop/" + name)[0], old)

    def test_text_that_fits_keeps_the_type(self):
        for name, old, text, new in (("number", 8, "9", 9), ("boolean", True, "False", False),
                                     ("json", [1], '{"a": 2}', {"a": 2}), ("json", [1], 3, 3)):
            key = "shop/fits-" + name
            for request in writes(key, text, DEV)[:3] + writes(key, text, DEV)[4:]:
                self.root.set_config(key, old, "dev", type=name)
                answer = self.root.must(*request)
                if "drafts" in request[1]:
                    self.root.post("drafts/%d:publish" % answer["id"], {})
                self.assertEqual(self.stored(key), (new, name), request[1])

    def test_an_inherited_type_counts_and_naming_one_changes_it(self):
        self.shop.publish(dict(key="shop/workers", value=8, environment="default"))
        cli = self.node.cli.using(token=self.shop.tokens["developer"])
        self.assertIn("--type string", cli.expect(1, "config", "set", "shop/workers", "3O",
                                                  "-e", "dev").stderr)
        code, _ = self.node.grpc.using(self.shop.tokens["developer"]).refusal(
            "Configs/Set", key="shop/workers", environment="dev", value=b"3O")
        self.assertEqual(code, "FAILED_PRECONDITION")
        cli.must("config", "set", "shop/workers", "9", "-e", "dev")
        self.assertEqual(self.stored("shop/workers"), (9, "number"))
        cli.must("config", "set", "shop/workers", "auto", "--type", "string", "-e", "dev")
        self.assertEqual(self.stored("shop/workers"), ("auto", "string"))

    def test_outside_projects_too_unless_it_is_forced(self):
        self.root.set_config("plain/n", 30, "dev")
        for request in writes("plain/n", "3O", DEV):
            self.refused(409, "type_change", self.root, *request)
        for request in writes("plain/n", "3O", DEV + "&force=true"):
            if "rollouts" not in request[1]:
                self.root.set_config("plain/n", 30, "dev", type="number")
                answer = self.root.must(*request)
                if "drafts" in request[1]:
                    self.root.post("drafts/%d:publish" % answer["id"], {})
                self.assertEqual(self.stored("plain/n"), ("3O", "string"), request[1])
        self.root.set_config("plain/n", 30, "dev", type="number")
        self.node.cli.must("config", "set", "plain/n", "x", "-e", "dev", "--force", user="root:pw")

    def test_no_project_is_lenient(self):
        self.refused(400, "project_invalid", self.root, "PUT", "projects/lax", dict(strict=False))
        self.root.put("projects/lax", dict(strict=True))
        key = "confman/project/lax"
        etcd = self.node.etcd.using(token=self.root.login("root"))
        etcd.put(key, json.dumps(dict(json.loads(etcd.get(key)), strict=False)))
        self.refused(400, "environment_missing", self.root, "PUT", "config/lax/a", dict(value=1))


class EnvironmentTest(ProjectTest):
    def requests(self, query):
        switch = dict(changes=[dict(op="switch_off", kind="flag", key="shop.f")])
        return writes("shop/a", 2, query) + [
            ("DELETE", "config/shop/a" + query), ("PUT", "flags/shop.f" + query, FLAG),
            ("DELETE", "flags/shop.f" + query), ("POST", "txn" + query, switch),
            ("POST", "rollback" + query, dict(key="shop/a", version=1)),
            ("POST", "rollback" + query, dict(prefix="shop/", revision=1))]

    def test_a_write_must_name_its_environment(self):
        for request in self.requests(""):
            with self.subTest(request=request[:2]):
                message = self.refused(400, "environment_missing", self.root, *request)
                self.assertIn("dev, staging, prod", message)
        self.refused(400, "environment_missing", self.shop.rest["developer"], "PUT",
                     "config/shop/a", dict(value=1))

    def test_a_mistyped_environment_is_refused(self):
        for request in self.requests("?environment=prdo"):
            with self.subTest(request=request[:2]):
                message = self.refused(400, "environment_missing", self.root, *request)
                self.assertIn("has no environment prdo", message)
        done = self.node.cli.expect(1, "config", "set", "shop/a", "1", "-e", "prdo",
                                    token=self.shop.tokens["developer"])
        self.assertIn("dev, staging, prod", done.stderr)

    def test_default_can_be_named_and_an_item_can_name_its_own(self):
        developer = Team(self.root, "open", review=[]).rest["developer"]
        developer.set_config("open/a", 1, "default")
        developer.post("txn", change("open/a", 2, environment="default"))
        developer.post("rollback", dict(key="open/a", version=1, environment="default"))
        developer.put("flags/open.f", FLAG, headers={"x-confman-environment": "dev"})
        self.refused(400, "environment_missing", self.root, "POST", "rollback",
                     dict(prefix="op", revision=1))
        draft = "drafts/%d" % developer.post("drafts" + DEV, change("open/a", 3))["id"]
        developer.put(draft, change("open/a", 4))
        self.refused(400, "environment_missing", developer, "PUT", draft,
                     change("open/a", 4, environment="prdo"))

    def test_what_is_left_in_a_removed_environment_can_be_deleted(self):
        self.node.add_environments("qa", rest=self.root)
        self.root.set_config("old/a", 1, "qa")
        self.root.put("projects/old", dict(strict=True))
        self.root.delete("config/old/a?environment=qa")

    def test_a_stranger_learns_nothing(self):
        stranger = Team(self.root, "pay").rest["owner"]
        for query in ("", "?environment=prdo"):
            for request in self.requests(query):
                answer = stranger.expect(403, *request)
                self.assertNotIn("staging", json.dumps(answer.json))

    def test_a_reference_must_be_readable_by_the_application(self):
        developer = self.shop.rest["developer"]
        developer.set_config("shop/host", "h", "dev")
        developer.set_config("shop/url", "${dev:shop/host}", "dev")
        for path, body in (("config/shop/url?environment=staging", dict(value="${dev:shop/host}")),
                           ("drafts?environment=prod", change("shop/url", ["${dev:shop/host}"])),
                           ("drafts?environment=default", change("shop/url", "${dev:shop/host}"))):
            answer = developer.expect(422, "POST" if "drafts" in path else "PUT", path, body)
            self.assertIn("application in staging" if "prod" not in path else "application in prod",
                          answer.json["errors"][0]["detail"])


class OutsideReferences(ProjectTest):
    def test_the_applications_key_must_be_able_to_read_them(self):
        self.root.put("secrets/card?namespace=bank", dict(data=dict(k="x")))
        self.root.set_config("bank/fee", 2, "default")
        path = "config/shop/uses?environment=dev"
        for text, grant in [
                ("${secret:bank/card#k}", dict(namespace="bank", verbs=["reveal"])),
                ("${bank/fee}", dict(environment="default", prefix="bank/", verbs=["read"]))]:
            refusal = self.root.expect(422, "PUT", path, dict(value=text))
            self.assertIn("key dev cannot read", refusal.text)
            self.root.post("roles/bank?action=grant", grant)
            self.root.put("users/service:shop--dev", dict(roles=["app-dev@shop", "bank"]))
            self.root.put(path, dict(value=text))
            self.shop.rest["dev"].get(path + "&resolve=true")
