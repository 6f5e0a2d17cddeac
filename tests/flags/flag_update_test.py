"""Changing parts of a flag without JSON, and the words that say who gets it."""
import json
import shlex

from lib.node import confman_only, wait_until
from lib.projects import ProjectTest
from lib.web import curl

ON_OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
# A rule, a context that it matches, and one that it does not.
RULES = [("country in DE, AT", {"country": "AT"}, {"country": "A"}),
         ("zip in 7,8", {"zip": 7}, {"zip": 9}),
         ("version >= version 2.9", {"version": "2.10.0"}, {"version": "2.8.9"}),
         ("since >= 2030-01-31", {"since": "2030-01-31T23:00:00Z"}, {}),
         ("email ends-with @a.test", {"email": "b@a.test"}, {"email": "@a.test.b"}),
         ('n>=9 and job="r and d"', {"n": 10, "job": "r and d"}, {"n": 8, "job": "r and d"})]


@confman_only
class UpdateTest(ProjectTest):
    def flag(self, line, status=0, **options):
        return self.node.cli.expect(status, "flag", *shlex.split(line), "--project", "shop",
                                    "--user", "shop-developer:pw", **options)

    def stored(self, name, environment="dev"):
        return self.root.get(f"flags/shop.{name}?environment={environment}")

    def serves(self, name, context):
        return json.loads(curl(
            self.node.url + "/ofrep/v1/evaluate/flags/shop." + name, "-H",
            "Authorization: Bearer " + self.shop.tokens["dev"],
            body=json.dumps({"context": context}).encode()).body)["value"]

    def test_rules(self):
        for rule, matching, other in RULES:
            self.flag(f"set ruled -e dev --rule '{rule}'")
            self.assertEqual([self.serves("ruled", x) for x in (matching, other)], [True, False])
        for rule in "plan", "a = b or c = d", "a in [b,c]", "a > b", "a = b and ", 'a = "b':
            self.assertIn("is not a rule", self.flag(f"set ruled -e dev --rule '{rule}'", 1).stderr)

    def test_only_the_named_parts_change(self):
        self.shop.publish(dict(kind="flag", key="shop.f", environment="default", value={
            "percentage": 5, "target_users": ["ann"], "metadata": {"owner": "bob"}}))
        chosen = []
        for options, audience in (("--percentage 30", "30% plus 1 user"),
                                  ("--rule 'id in 1,a'", "30% plus 1 user plus id in 1, a"),
                                  ("--users ann,bob --no-rules", "30% plus 2 users")):
            self.assertEqual(self.flag("set f -e dev " + options).stderr, "")
            self.assertEqual(self.stored("f")["audience"], audience)
            chosen.append([self.serves("f", {"targetingKey": f"u{i}"}) for i in range(15)])
        self.assertTrue(any(chosen[0]) and chosen == chosen[:1] * 3)
        self.flag("disable f -e dev")
        self.assertIn("stays switched off", self.flag("set f -e dev --percentage 0.5").stderr)
        self.assertEqual(self.stored("f")["audience"], "off")
        self.flag("enable f -e dev")
        self.assertIn("drops the flag's target users, owner;",
                      self.flag("""set f '{"percentage": 25}' -e dev""").stderr)

    def test_a_terminal_is_told_of_a_new_flag(self):
        for said in "created", "changed":
            self.assertEqual(self.node.cli.on_terminal(
                "flag", "set", "shop.told", "--users", said, "-e", "dev", user="root:pw"
            ).splitlines()[-1], said + " flag shop.told in dev")

    def test_flags_of_other_shapes(self):
        split = {"fractional": [{"var": "org"}, ["off", 2], ["on", 1]]}
        for definition, audience, after in (
                ({"enabled": True}, "everyone", "10%"),
                (dict(ON_OFF, targeting=split), "33.33%", "10%"),
                (dict(ON_OFF, targeting=split, bucketing="unleash"), "33.33%", None),
                (dict(ON_OFF, targeting={"var": "v"}), "a custom rule", None),
                ({"variants": {"a": 1, "b": 2}, "defaultVariant": "b"}, "everyone gets b", None)):
            written = self.root.put("flags/shop.odd?environment=dev", definition)
            self.assertEqual(written["audience"], audience)
            said = self.flag("set odd -e dev --percentage 10", 0 if after else 1).stderr
            self.assertEqual((self.stored("odd")["audience"], "web UI" in said),
                             (after or audience, not after))

    def test_drafts_rollouts_and_kill_switches(self):
        for name in "a", "b":
            self.assertIn("--draft", self.flag(f"set {name} -e prod --users ann", 1).stderr)
            self.flag(f"set {name} -e prod --users ann --draft")
            draft = "drafts/%d" % self.root.get("drafts?state=open")["items"][0]["id"]
            for action in ":approve", ":publish":
                self.shop.rest["approver"].post(draft + action, {})
        a, b = (dict(op="switch_off", kind="flag", key="shop." + x) for x in "ab")
        for other, status in (dict(b, op="update", percentage=9), 409), (b, 200):
            self.shop.rest["approver"].expect(status, "POST", "txn?environment=prod", [a, other])
        self.assertEqual([self.stored(x, "prod")["audience"] for x in "ab"], ["off", "off"])
        for line in "enable a", "delete b", """set c '{"enabled": true}'""":
            self.assertIn("draft", self.flag(line + " -e prod --draft").stdout)
        self.flag("set a -e dev --percentage 5")
        self.flag("set a -e dev --percentage 50 --rollout")
        wait_until(lambda: self.stored("a")["audience"] == "changing in a rollout", 30, "a wave")
        for name, status in ("i", 2), ("shop.i", 0):
            self.flag("import -e prod --draft", status,
                      stdin=json.dumps({"flags": {name: {"percentage": 1}}}))
