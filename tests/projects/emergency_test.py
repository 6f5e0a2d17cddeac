"""An approver rolls back alone, and a second person reviews that afterwards."""
from lib.http_client import b64
from lib.node import wait_until
from lib.projects import FLAG, ProjectTest, Team, add_user

PROD = "?environment=prod"
NIGHT = "?emergency=checkout%20is%20down"


def config(key, value, environment="prod"):
    return dict(key=key, value=value, environment=environment)


def previous(key, **fields):
    return dict(dict(key=key, version="previous", environment="prod"), **fields)


class EmergencyCase(ProjectTest):
    def setUp(self):
        self.rest = self.shop.rest

    def spoil(self, key, team=None):
        """Publishes 8 and then 0, and returns the revision of the second."""
        (team or self.shop).publish(config(key, 8))
        return (team or self.shop).publish(config(key, 0))["published_revision"]

    def value(self, key):
        return self.root.get("config/" + key + PROD)["value"]

    def cli(self, who, *words, status=0):
        return self.node.cli.expect(status, *words, "--project", "shop",
                                    token=self.shop.tokens[who])


class EmergencyTest(EmergencyCase):
    def unreviewed(self):
        listed = self.rest["viewer"].get("drafts?state=unreviewed")["items"]
        ids = sorted(d["id"] for d in listed if d["author"].startswith("shop"))
        self.assertEqual(self.rest["viewer"].get("projects/shop").get("unreviewed_emergencies", []),
                         ids)
        return ids

    def test_it_stays_listed_until_a_second_approver_has_reviewed_it(self):
        self.spoil("shop/workers")
        done = self.rest["approver"].post("rollback" + NIGHT, previous("shop/workers"))
        number, draft = done["emergency_draft"], "drafts/%d" % done["emergency_draft"]
        self.assertEqual(self.value("shop/workers"), 8)
        self.assertIn(number, self.unreviewed())
        waiting = self.root.metric("confman_emergencies_unreviewed")
        shown = self.rest["owner"].get(draft)
        self.assertEqual((shown["state"], shown["emergency"], shown["title"]),
                         ("published", "unreviewed", "checkout is down"))
        self.assertEqual([(x["from"]["value"], x["to"]["value"]) for x in shown["items"]], [(0, 8)])
        for who in "approver", "developer", "ci":
            self.assertIn("who did not make it", self.refused(
                403, "permission_denied", self.rest[who], "POST", draft + ":approve", {}))
        self.rest["owner"].expect(409, "POST", draft + ":reject", {})
        for who in "approver", "owner":
            self.rest[who].expect(409, "DELETE", draft)
            self.rest[who].expect(409, "PUT", draft, dict(changes=[config("shop/workers", 1)]))
            self.rest[who].expect(403, "POST", "/v3/kv/deleterange",
                                  dict(key=b64("confman/emergency/shop/%016d" % number)))
        self.assertIn(number, self.unreviewed())
        self.rest["owner"].post(draft + ":approve", dict(text="right call"))
        self.assertNotIn(number, self.unreviewed())
        self.assertEqual(self.root.metric("confman_emergencies_unreviewed"), waiting - 1)
        event = self.rest["viewer"].get("timeline?name=shop/workers")["items"][0]
        version = self.rest["viewer"].get("history/shop/workers" + PROD)["items"][0]
        for x in event, version:
            self.assertEqual((x["emergency"], x["draft"], x["approvers"], x["change_log"]),
                             ("reviewed", number, ["shop-owner"], "emergency: checkout is down"))

    def test_only_approvers_and_owners_may_and_are_told(self):
        self.spoil("shop/told")
        for who in "viewer", "developer", "ci", "prod", "approver", "owner":
            may = who in ("approver", "owner")
            problem = self.rest[who].ask("POST", "rollback", previous("shop/told")).json
            self.assertEqual(problem.get("works_in_emergency", False), may, who)
            status = self.rest[who].ask("POST", "rollback" + NIGHT + "&dry_run=true",
                                        previous("shop/told")).status
            self.assertEqual(status, 200 if may else 403, who)
        for query in "?emergency=", "?emergency=%20", "?emergency=" + "x" * 201, \
                     NIGHT + "&as=draft", NIGHT + "&parts=true":
            self.rest["owner"].expect(400, "POST", "rollback" + query, previous("shop/told"))
        self.assertEqual(self.value("shop/told"), 0)

    def test_every_way_back_on_the_command_line(self):
        revision = self.spoil("shop/cli")
        self.assertIn("--emergency", self.cli("approver", "rollback", "cli", "-e", "prod",
                                              status=1).stderr)
        for words in (["rollback", "v1", "cli", "-e", "prod"], ["undo", "LAST"],
                      ["project", "rollback", str(revision - 1), "-e", "prod", "--yes"]):
            words = [str(revision) if word == "LAST" else word for word in words]
            done = self.cli("approver", *words, "--emergency", "down")
            self.assertIn("confman draft approve", done.stderr)
            self.assertEqual(self.value("shop/cli"), 8, words)
            last = self.shop.publish(config("shop/cli", 0))["published_revision"]
            revision = last if words[0] == "rollback" else revision
        self.assertIn("EMERGENCY by shop-approver", self.cli("viewer", "timeline").stdout)
        self.assertIn("awaits its review", self.cli("viewer", "project", "show").stdout)
        self.assertIn("unreviewed", self.cli("viewer", "draft", "list", "--state",
                                             "unreviewed").stdout)

    def test_a_flag_that_is_off_stays_off(self):
        for percentage in 10, 90:
            self.shop.publish(dict(config("shop.new", dict(percentage=percentage)), kind="flag"))
        self.cli("approver", "flag", "rollback", "new", "-e", "prod", "--emergency", "down")
        self.shop.publish(dict(config("shop.new", FLAG), kind="flag"))
        self.cli("approver", "flag", "disable", "new", "-e", "prod")
        for target in "v1", "v4":
            self.cli("approver", "flag", "rollback", target, "new", "-e", "prod", "--emergency",
                     "down", "--force")
            self.assertIs(self.root.post("flags/shop.new:evaluate" + PROD, dict(
                context=dict(targetingKey="a")))["value"], False)

    def test_an_inherited_value_that_was_never_live_is_refused(self):
        self.shop.publish(config("shop/deep", 1, "default"))
        override = self.shop.publish(config("shop/deep", 2))["published_revision"]
        self.shop.publish(config("shop/deep", 3, "default"))
        problem = self.rest["owner"].expect(409, "POST", "rollback" + NIGHT, dict(undo=override))
        self.assertIn("not be the one that was live in prod", problem.text)
        self.rest["owner"].post("rollback" + NIGHT, dict(project="shop", revision=override - 1))
        self.assertEqual(self.value("shop/deep"), 1)

    def test_other_changes_need_the_consent_of_root(self):
        team = Team(self.root, "bold")
        owner, change = team.rest["owner"], dict(changes=[config("bold/a", 1)])
        self.assertIn("only go back", self.refused(409, "emergency", owner, "POST", "txn" + NIGHT,
                                                   change))
        owner.expect(403, "PUT", team.path, dict(emergencies="any"))
        self.root.expect(400, "PUT", team.path, dict(emergencies="all"))
        self.root.put(team.path, dict(emergencies="any"))
        team.rest["developer"].expect(403, "POST", "txn" + NIGHT, change)
        for words in (["config", "set", "a", "1"], ["flag", "set", "f", "--percentage", "5"],
                      ["config", "delete", "a"]):
            command = [*words, "-e", "prod", "--emergency", "down", "--project", "bold", "--token",
                       team.tokens["approver"]]
            self.node.cli.expect(0, *command, "--dry-run")
            self.assertIn("confman draft approve", self.node.cli.expect(0, *command).stderr)
        self.assertEqual(len(owner.get(team.path)["unreviewed_emergencies"]), 3)

    def test_it_skips_a_rollout_but_no_schema_and_no_other_review(self):
        self.spoil("shop/strict")
        self.root.put("guards/shop/strict", dict(rollout=True))
        self.root.put("schemas/shop/strict", dict(maximum=5))
        ask = self.rest["owner"], "POST", "rollback" + NIGHT, previous("shop/strict")
        self.refused(422, "schema_violated", *ask)
        self.root.delete("schemas/shop/strict")
        self.root.put("guards/shop/strict", dict(approvals=2))
        self.refused(409, "guard_approvals", *ask)
        self.root.put("guards/shop/strict", dict(approvals=0))
        self.rest["owner"].post(*ask[2:])

    def test_it_stays_within_one_project(self):
        other = Team(self.root, "other", emergencies="any")
        add_user(self.root, "both")
        for team in other, self.shop:
            self.root.post(team.path + "/members", dict(user="both", role="owner"))
        both = self.root.using(token=self.root.login("both"))
        self.assertIn("of one project", self.refused(
            409, "emergency", both, "POST", "txn" + NIGHT,
            [config("other/a", 1), config("shop/smuggled", 1)]))

    def test_a_reader_s_review_holds_for_what_it_shares(self):
        lender, reader = Team(self.root, "lender", review=[]), Team(self.root, "reader")
        for value in 1, 2:
            lender.rest["owner"].post("txn", [config("lender/rate", value, "default")])
        self.node.cli.expect(0, "project", "share", "config", "rate", "--with", "reader",
                             "--project", "lender", token=lender.tokens["owner"])
        reader.publish(config("reader/rate", "${lender/rate}"))
        back = previous("lender/rate", environment="default")
        self.refused(409, "guard_approvals", lender.rest["owner"], "POST", "rollback" + NIGHT, back)
        reader.rest["owner"].expect(403, "POST", "rollback" + NIGHT, back)

    def test_a_large_rollback_is_one_emergency(self):
        keys = ["shop/many/%d" % i for i in range(300)]
        before = self.shop.publish(*(config(key, 1) for key in keys))["published_revision"]
        self.shop.publish(*(config(key, 2) for key in keys))
        done = self.rest["approver"].post("rollback" + NIGHT, dict(
            prefix="shop/many/", revision=before, environment="prod"))
        self.assertEqual((done["changed"], self.value(keys[-1])), (300, 1))
        reviewed = self.rest["owner"].post("drafts/%d:approve" % done["emergency_draft"], {})
        self.assertEqual((reviewed["change_count"], reviewed["emergency"]), (300, "reviewed"))

    def test_its_size_is_limited(self):
        owner, keys = self.rest["owner"], ["shop/huge/%d" % i for i in range(9)]
        for key in keys:
            before = owner.post("txn", [config(key, "x" * 1000000, "dev")])["revision"]
        owner.post("txn?environment=dev", [dict(op="delete", key=key) for key in keys])
        problem = owner.ask("POST", "rollback" + NIGHT,
                            dict(prefix="shop/huge/", revision=before, environment="dev")).json
        self.assertIn("8 MiB", problem["detail"])

    def test_unreviewed_ones_are_limited(self):
        team = Team(self.root, "busy", emergencies="any")
        for i in range(100):
            done = team.rest["owner"].post("txn" + NIGHT, [config("busy/a", i)])
        ask = "txn" + NIGHT, [config("busy/a", -1)]
        self.refused(409, "emergency", team.rest["owner"], "POST", *ask)
        team.rest["approver"].post("drafts/%d:approve" % done["emergency_draft"], {})
        team.rest["owner"].post(*ask)


class RecordsTest(EmergencyCase):
    args = ("--drafts-keep", "1", "--audit-log", "/dev/stdout")

    def test_retention_keeps_it_and_the_audit_log_marks_it(self):
        self.spoil("shop/kept")
        number = self.rest["approver"].post("rollback" + NIGHT,
                                            previous("shop/kept"))["emergency_draft"]
        later = [self.shop.publish(config("shop/later", i))["id"] for i in range(2)]

        def kept():
            return {d["id"] for d in self.rest["owner"].get("drafts")["items"]}
        wait_until(lambda: later[0] not in kept(), 20, "retention")
        self.assertIn(number, kept())

        def marked():
            return [r for r in self.rest["owner"].get("audit?project=shop&limit=1000")["items"]
                    if r.get("action") == "config.roll_back"]
        wait_until(marked, 20, "the audit log")
        records = marked()
        self.assertIn("in an emergency", records[0]["summary"])
        self.assertEqual({(r["emergency"], r["draft"]) for r in records},
                         {("checkout is down", number)})
