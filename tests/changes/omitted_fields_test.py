"""A write of a guard, a quota or an environment changes only the fields that it names."""
import concurrent.futures
import json
import pathlib

from lib.command import CommandTest


class OmittedFieldsTest(CommandTest):
    def guard(self):
        return self.node.rest.get("guards/pay/")["guard"]

    def quota(self):
        [quota] = self.node.rest.get("quotas")["quotas"]
        return quota["max_keys"], quota["rate"]

    def test_a_guard(self):
        self.cli("guard", "set", "pay/", '{"approvals": 2}')
        self.cli("guard", "set", "pay/", '{"max_value_bytes": 10}')
        self.assertEqual(self.guard(), dict(approvals=2, max_value_bytes=10))
        self.cli("guard", "set", "pay/", '{"approvals": null}')
        self.assertEqual(self.guard(), dict(max_value_bytes=10))

    def test_a_guard_with_a_precondition(self):
        rest = self.node.rest
        rest.put("guards/pay/", dict(approvals=2), headers={"If-None-Match": "*"})
        rest.expect(412, "PUT", "guards/pay/", {}, headers={"If-None-Match": "*"})
        rest.expect(412, "PUT", "guards/pay/", {}, headers={"If-Match": '"7"'})
        rest.put("guards/pay/", dict(rollout=True), headers={"If-Match": '"1"'})
        self.assertEqual(self.guard(), dict(approvals=2, rollout=True))

    def test_concurrent_writes_of_a_guard_lose_nothing(self):
        fields = dict(approvals=2, rollout=True, max_value_bytes=10, max_deleted_percent=20)
        with concurrent.futures.ThreadPoolExecutor(len(fields)) as pool:
            for _ in range(5):
                list(pool.map(lambda one: self.node.rest.put("guards/pay/", dict([one])),
                              fields.items()))
                self.assertEqual(self.guard(), fields)
                self.node.rest.delete("guards/pay/")

    def test_a_quota(self):
        self.cli("quota", "set", "prefix", "a/", "--max-keys", "5")
        self.cli("quota", "set", "prefix", "a/", "--rate", "100")
        self.assertEqual(self.quota(), (5, 100))
        self.cli("quota", "set", "prefix", "a/", "--max-keys", "0")
        self.assertEqual(self.quota(), (0, 100))
        self.node.rest.put("quotas/prefix/a/", dict(max_keys=7, rate=None))
        self.assertEqual(self.quota(), (7, 0))

    def test_an_environment(self):
        self.cli("environment", "set", "prod", "--parent", "default")
        self.cli("environment", "set", "prod")
        self.assertEqual(self.node.rest.get("environments/prod")["parent"], "default")
        self.cli("environment", "set", "prod", "--parent", "")
        self.assertIsNone(self.node.rest.get("environments/prod")["parent"])

    def test_apply_refuses_to_end_a_setting_by_omission(self):
        folder = pathlib.Path(self.node.folder, "d")
        folder.mkdir()
        (folder / "confman.yaml").write_text("owns: {}\n")
        project = dict(environments=["dev", "live"], service_environment="live")
        for section, name, rest, field, value, none in (
                ("guards", "pay/", {}, "approvals", 2, None),
                ("environments", "prod", {}, "parent", "default", None),
                ("prefix_quotas", "a/", dict(rate=9), "max_keys", 5, None),
                ("projects", "shop", project, "review", ["live"], [])):
            with self.subTest(section):
                for fields, status in ({field: value}, 0), ({}, 2), ({field: none}, 0):
                    (folder / "a.json").write_text(json.dumps({section: {name: rest | fields}}))
                    done = self.attempt("apply", "d", status=status)
                    if status:
                        self.assertIn("the file omits " + field, done.stderr)
                    else:
                        self.cli("plan", "d")

    def test_a_star_is_no_wildcard(self):
        for words in (("guard", "set", "k/*", "{}"), ("schema", "set", "k/*", "{}"),
                      ("quota", "set", "prefix", "k/*", "--max-keys", "1")):
            self.assertIn("* is not a wildcard", self.attempt(*words, status=1).stderr)
        self.node.etcd.put("confman/guard/k/*", "{}")
        self.assertIn('The guard "k/*" protects nothing', self.node.cli.run("doctor").stdout)
        self.cli("guard", "delete", "k/*")
        self.assertNotIn("protects nothing", self.node.cli.run("doctor").stdout)
