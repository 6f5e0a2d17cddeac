"""Renaming a config in all environments, with the references to it."""
from typing import Any

from lib.drafts import approved
from lib.projects import ProjectTest, Team


class RenameTest(ProjectTest):
    def setUp(self) -> None:
        self.prefix = "shop/%s/" % self._testMethodName[5:]
        self.old, self.new = self.prefix + "old", self.prefix + "new"
        self.body = {"from": self.old, "to": self.new}
        self.dev = self.shop.rest["developer"]
        self.dev.put("config/%s?environment=dev" % self.old, dict(value=1))

    def own(self, environment: str) -> dict[str, Any]:
        path = "config?own=true&prefix=%s&environment=%s" % (self.prefix, environment)
        return {x["key"][len(self.prefix):]: x["value"] for x in self.root.get(path)["items"]}

    def test_values_and_references_move_through_a_review(self) -> None:
        def values(name: str) -> dict[str, dict]:
            key = self.prefix + name
            return dict(default={name: 2, "text": "${%s}, $${%s}" % (key, self.old)},
                        prod={name: 3, "json": {"${%s}" % self.old: ["\"${prod:%s}" % key, 1.5]}},
                        dev={name: 1})
        self.shop.publish(*(dict(key=self.prefix + key, environment=where, value=value)
                            for where, own in values("old").items() for key, value in own.items()))
        self.dev.expect(403, "POST", "rename", self.body)
        draft = approved(self.shop, "rename?as=draft", self.body)
        published = self.shop.rest["approver"].post(draft + ":publish", {})
        self.assertEqual(published["title"], "Rename %s to %s" % (self.old, self.new))
        self.assertEqual({where: self.own(where) for where in values("")}, values("new"))

    def test_a_draft_leaves_no_newer_value_behind(self) -> None:
        draft = approved(self.shop, "rename?as=draft", self.body)
        self.dev.put("config/%s?environment=staging" % self.old, dict(value=7))
        self.assertIn("rename it again", self.shop.rest["approver"].expect(
            409, "POST", draft + ":publish").text)
        self.assertEqual(self.own("dev"), dict(old=1))

    def test_the_command_takes_short_names(self) -> None:
        words = ("config", "rename", self.old[5:], self.new[5:], "--project", "shop")
        preview = self.node.cli.must(*words, "--dry-run", user="shop-developer:pw")
        self.assertIn("+ dev/" + self.new, preview)
        self.assertEqual(self.own("dev"), dict(old=1))
        self.node.cli.must(*words, user="shop-developer:pw")
        self.assertEqual(self.own("dev"), dict(new=1))

    def test_many_references_are_one_revision(self) -> None:
        self.dev.post("import?format=json&environment=dev&prefix=" + self.prefix,
                      {"k%d" % i: "${%s}" % self.old for i in range(300)})
        self.assertEqual(self.dev.post("rename", self.body)["changed"], 302)
        self.assertEqual(self.own("dev")["k0"], "${%s}" % self.new)

    def test_refusals(self) -> None:
        self.dev.put("config/%s?environment=staging" % self.new, dict(value=1))
        self.assertIn("exists in staging", self.refused(409, "conflict", self.dev, "POST", "rename",
                                                        self.body))
        for status, more in ((404, {"from": self.old + "x", "to": self.new + "x"}),
                             (400, dict(to=self.old)), (400, dict(to="")), (400, dict(other=1)),
                             (403, dict(to="elsewhere/x"))):
            self.dev.expect(status, "POST", "rename", dict(self.body, **more))
        self.assertEqual(self.own("dev"), dict(old=1))

    def test_only_an_object_gets_configs_below_it(self) -> None:
        def rename(status: int, old: str, new: str) -> str:
            body = {"from": self.prefix + old, "to": self.prefix + new}
            return self.dev.expect(status, "POST", "rename", body).text
        self.shop.publish(*(dict(key=self.prefix + key, environment="default", value=value)
                            for key, value in {"url": "x", "db/host": "h", "pool": {}}.items()))
        self.assertIn("url is not a JSON object", rename(409, "old", "url/a/port"))
        self.assertIn("db/host in it", rename(409, "old", "db"))
        self.assertEqual(self.own("dev"), dict(old=1))
        for old, new in (("old", "old/port"), ("old/port", "old"), ("old", "pool/size")):
            rename(200, old, new)
        self.assertEqual(self.own("dev"), {"pool/size": 1})

    def test_a_hidden_reference_is_not_named(self) -> None:
        self.root.put("config/hidden/url?environment=dev", dict(value="${%s}" % self.old))
        why = self.refused(403, "permission_denied", self.dev, "POST", "rename", self.body)
        self.assertNotIn("hidden/url", why)

    def test_its_own_schema_moves_along(self) -> None:
        owner = self.shop.rest["owner"]
        owner.put("schemas/" + self.old, dict(maximum=5))
        self.dev.expect(403, "POST", "rename", self.body)
        owner.post("rename", self.body)
        owner.expect(404, "GET", "schemas/" + self.old)
        self.dev.expect(422, "PUT", "config/%s?environment=dev" % self.new, dict(value=6))

    def test_no_protection_is_lost_silently(self) -> None:
        Team(self.root, "other")
        self.assertIn("project:shop", self.refused(409, "conflict", self.root, "POST", "rename",
                                                   dict(self.body, to="other/x")))
        away = dict(self.body, to="shop/away")
        for kind, rule in (("guard", dict(max_value_bytes=9)), ("schema", dict(maximum=5))):
            self.root.put("%ss/%s" % (kind, self.prefix), rule)
            self.assertIn(kind, self.refused(409, "conflict", self.dev, "POST", "rename", away))
        self.assertIn("no longer covers", self.dev.post("rename?force=true", away)["warning"])
