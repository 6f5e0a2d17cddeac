"""An environment that nobody has created is refused, so that a typing error changes nothing."""
import contextlib
import json

from lib.events import Events
from lib.node import confman_only
from lib.projects import FLAG, ProjectTest, add_user

CODE = "unknown_environment"


class WriterCase(ProjectTest):
    """The user ann may use the names below "app" in dev, and in `granted`, which do not exist."""
    granted = ("typo", "raw", "gone")

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        add_user(cls.root, "ann")
        cls.root.put("roles/app", dict(grants=[
            *(dict(environment=name, prefix="app", verbs=["read", "write", "propose"])
              for name in ("default", "dev", *cls.granted)),
            dict(namespace="secret", prefix="app/", verbs=["reveal"])]))
        cls.root.put("users/ann", dict(roles=["app"]))
        token = cls.root.login("ann")
        cls.ann, cls.cli = cls.root.using(token=token), cls.node.cli.using(token=token)


@confman_only
class UnknownEnvironmentTest(WriterCase):
    def assert_unknown(self, client, method, path, body=None):
        problem = client.expect(400, method, path, body).json
        self.assertEqual(problem["code"], CODE, path)
        self.assertIn("confman environment set typo", json.dumps(problem), path)
        self.root.expect(404, "GET", "environments/typo")

    def test_writes_of_configs_and_flags(self):
        changes = [dict(key="app/a", value=1)]
        for method, path, body in (
                ("PUT", "config/app/a?", dict(value=1)),
                ("PUT", "config/app/a?dry_run=true&", dict(value=1)),
                ("PUT", "config/app/a?force=true&", dict(value=1)),
                ("PUT", "flags/app-f?", FLAG),
                ("POST", "txn?", dict(changes=changes)),
                ("POST", "drafts?", dict(changes=changes)),
                ("POST", "import?format=json&prefix=app/&", dict(a=1)),
                ("POST", "import?format=flags&", dict(flags={"app-f": FLAG}))):
            with self.subTest(path):
                self.assert_unknown(self.ann, method, path + "environment=typo", body)
        self.assert_unknown(self.root, "POST", "txn?environment=typo",
                            [dict(kind="flagset", value={"$evaluators": dict(all=True)})])

    def test_a_transaction_is_refused_whole(self):
        self.assert_unknown(self.ann, "POST", "txn", [
            dict(key="app/whole", value=1, environment=name) for name in ("dev", "typo")])
        self.ann.expect(404, "GET", "config/app/whole?environment=dev")

    def test_a_writer_without_permission_cannot_tell_which_environments_exist(self):
        for name in "staging", "nowhere":
            self.ann.expect(403, "PUT", "config/app/a?environment=" + name, dict(value=1))
            for route in "export?format=json&", "document?":
                self.ann.expect(403, "GET", f"{route}prefix=app/&environment={name}")

    def test_a_parent(self):
        self.assert_unknown(self.root, "PUT", "environments/child", dict(parent="typo"))
        self.root.expect(404, "GET", "environments/child")

    def test_the_list_of_a_guard(self):
        self.assert_unknown(self.root, "PUT", "guards/other/",
                            dict(approvals=1, environments=["prod", "typo"]))

    def test_only_a_dry_run_can_assume_a_new_environment(self):
        path = "import?format=json&prefix=app/&environment=typo&new_environment=true"
        self.assertEqual(self.ann.post(path + "&dry_run=true", dict(a=1))["changed"], 1)
        self.assertIn("dry_run",
                      self.refused(400, "bad_request", self.ann, "POST", path, dict(a=1)))
        self.root.expect(404, "GET", "environments/typo")

    def test_documents_and_exports(self):
        for route in "document?", "export?format=json&":
            self.assert_unknown(self.ann, "GET", route + "prefix=app/&environment=typo")

    def test_commands(self):
        for words in (("config", "set", "app/a", "1"), ("flag", "set", "app-f", json.dumps(FLAG)),
                      ("config", "document", "app/"), ("export", "app/"), ("flag", "import", "-")):
            with self.subTest(words):
                done = self.cli.expect(1, *words, "-e", "typo",
                                       stdin=json.dumps(dict(flags={"app-f": FLAG})))
                self.assertIn("there is no environment typo", done.stderr)

    def test_a_script_that_finds_nothing_is_told(self):
        for status, *words in ((0, "config", "list"), (0, "timeline"),
                               (1, "rollback", "1", "app/", "--prefix")):
            done = self.cli.expect(status, *words, "-e", "typo", token=self.root.login("root"))
            self.assertIn("environment typo does not exist", done.stderr)

    def test_run_does_not_start_its_program(self):
        cache = "--cache-file", self.node.folder + "/cache"
        for options in (), ("--on-change", "none"), cache:
            done = self.cli.expect(1, "run", "-e", "typo", "--prefix", "app/", *options, "--",
                                   "echo", "started")
            self.assertEqual(done.stdout, "")
            self.assertIn("there is no environment typo", done.stderr)

    def test_run_does_not_use_the_cache_of_a_deleted_environment(self):
        self.root.put("environments/gone", {})
        self.ann.set_config("app/a", "1", "gone")
        words = ("run", "-e", "gone", "--prefix", "app/", "--cache-file",
                 self.node.folder + "/gone", "--", "printenv", "A")
        self.assertEqual(self.cli.must(*words), "1\n")
        self.ann.delete("config/app/a?environment=gone")
        self.root.delete("environments/gone")
        self.assertIn("there is no environment gone", self.cli.expect(1, *words).stderr)

    def test_a_subscription(self):
        events = Events(self.node.port, "/v1/subscribe?resolve=true&prefix=app/&environment=typo",
                        {"Authorization": "Bearer " + self.root.login("ann")})
        with contextlib.closing(events):
            event = next(e for e in iter(events.next, None) if e["event"] in ("view", "error"))
        self.assertEqual((event["event"], json.loads(event["data"])["code"]), ("error", CODE))

    def test_default_and_mesh_always_exist(self):
        for name in "default", "mesh":
            self.root.put("flags/always?environment=" + name, FLAG)

    def test_a_raw_put_creates_its_environment(self):
        self.cli.must("put", "confman/config/raw/app/a", "1")
        self.ann.set_config("app/b", "2", "raw")
        self.assertEqual(self.ann.get("document?prefix=app/&environment=raw"), dict(a="1", b="2"))

    def test_an_unknown_profile_of_spring_gets_the_defaults(self):
        self.root.set_config("billing/port", 80)
        self.assertEqual(self.root.get("/spring/billing-typo.json"), dict(port=80))

    def test_the_command_line_obeys_the_variable_unless_it_has_the_option(self):
        cli = self.node.cli.using(token=self.shop.tokens["developer"])
        dev, typo = (cli.using(env=dict(CONFMAN_ENVIRONMENT=name)) for name in ("dev", "typo"))
        dev.must("config", "set", "shop/a", "of-dev")
        dev.must("config", "set", "shop/a", "of-staging", "-e", "staging")
        self.assertEqual(cli.must("config", "get", "shop/a", "-e", "dev"), "of-dev\n")
        self.assertEqual(dev.must("config", "get", "shop/a"), "of-dev\n")
        self.assertEqual(typo.must("config", "get", "shop/a", "-e", "staging"), "of-staging\n")
        self.assertIn("there is no environment typo", self.cli.expect(
            1, "config", "set", "app/a", "1", env=dict(CONFMAN_ENVIRONMENT="typo")).stderr)


@confman_only
class UnknownTargetTest(WriterCase):
    """A shared rule or a secret must also exist before something refers to it."""

    def test_a_flag_needs_its_shared_rule(self):
        path = "flags/shop.f?environment=dev"
        flag = dict(FLAG, targeting={"if": [{"$ref": "staff"}, "on", "off"]})
        developer = self.shop.rest["developer"]
        self.assertIn("segment", developer.expect((400, 422), "PUT", path, flag).text)
        developer.expect(404, "GET", path)
        self.root.post("txn?environment=dev",
                       [dict(kind="flagset", value={"$evaluators": dict(staff=True)})])
        developer.put(path, flag)

    def test_a_reference_outside_a_project_needs_its_secret(self):
        path, body = "config/app/%s?environment=dev", dict(value="${secret:secret/app/db#password}")
        self.refused(422, "reference_unknown", self.ann, "PUT", path % "a", body)
        self.ann.put(path % "forced" + "&force=true", body)
        self.root.put("secrets/app/db", dict(data=dict(user="u")))
        self.refused(422, "reference_unknown", self.ann, "PUT", path % "a", body)
        self.root.put("secrets/app/db", dict(data=dict(user="u", password="p")))
        self.ann.put(path % "a", body)

    def test_a_writer_who_may_not_reveal_a_secret_does_not_learn_that_it_is_missing(self):
        self.ann.put("config/app/b?environment=dev", dict(value="${secret:secret/other#password}"))
