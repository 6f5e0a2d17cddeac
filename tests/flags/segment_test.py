"""Segments belong to projects: who writes and reads them, and what keeps their flags working."""
import json
import os
import tempfile

from lib.compiled_flags import REMOTE, FlagSubscriber
from lib.node import confman_only
from lib.projects import ProjectTest, Team


def uses(segment: str, **more: object) -> dict:
    return dict(variants=dict(on=True, off=False), defaultVariant="off",
                targeting={"if": [{"$ref": segment}, "on", None]}, **more)


def users(*ids: str) -> dict:
    return {"in": [dict(var="targetingKey"), list(ids)]}


@confman_only
class Case(ProjectTest):
    """Each test has a project of its own."""
    teams = 0

    def setUp(self) -> None:
        Case.teams += 1
        self.name = f"team{Case.teams}"
        self.team = Team(self.root, self.name)
        self.dev = self.team.rest["developer"]

    def cli(self, line: str, *words: str, who: str = "developer", status: int = 0,
            stdin: str = "") -> str:
        done = self.node.cli.run(*line.split(), *words, token=self.team.tokens[who], stdin=stdin,
                                 env=dict(CONFMAN_PROJECT=self.name))
        self.assertEqual(done.returncode, status, done)
        return done.stdout + done.stderr

    def gets(self, flag: str, environment: str, *ids: str | int, **context: str) -> list:
        path = f"flags/{self.name}.{flag}:evaluate?environment={environment}"
        return [self.team.rest["viewer"].post(
            path, dict(context=dict(context, targetingKey=user))).get("value") for user in ids]

    def last_draft(self) -> str:
        return str(self.dev.get("drafts?project=" + self.name)["items"][0]["id"])

    def publish(self, status: int = 0) -> str:
        self.cli("draft approve", self.last_draft(), who="approver")
        return self.cli("draft publish", self.last_draft(), who="approver", status=status)

    def start(self, environment: str = "staging") -> None:
        self.cli("segment set testers --users ann -e", environment)
        self.cli("flag set cart -e", environment, "--rule", "segment testers")


class ReviewTest(Case):
    def test_a_developer_takes_a_flag_and_its_segment_to_reviewed_production(self) -> None:
        self.start()
        self.cli("segment set testers -e staging --rule", "plan = beta")
        self.cli("segment set testers -e staging --users bob --dry-run")
        self.assertIn("1 user plus plan = beta", self.cli("segment list -e staging"))
        self.assertEqual(self.gets("cart", "staging", "ann", "bob"), [True, False])
        self.assertIn(f"segment\t{self.name}.testers", self.cli("promote --from staging --to prod"))
        self.cli("promote --flag cart --from staging --to prod", status=1)
        self.cli("promote --flag cart --from staging --to prod --draft")
        self.assertIn(f"segment prod/{self.name}.testers",
                      self.cli("draft show", self.last_draft()))
        self.publish()
        with FlagSubscriber(self.node, token=self.team.tokens["prod"]) as sdk:
            self.assertEqual(sdk.update(), [f"{self.name}.cart"])
            self.assertEqual([sdk.value(f"{self.name}.cart", targetingKey="bob", plan=plan)
                              for plan in ("beta", "free")], [True, False])

        for who in ("developer", "owner"):
            refusal = self.cli("segment set testers --users bob -e prod", who=who, status=1)
            self.assertIn("a draft", refusal)
            self.assertNotRegex(refusal, "switch|/segment")
        self.cli("segment set testers --users bob,42 -e prod --draft")
        self.assertEqual(self.gets("cart", "prod", "ann", "bob"), [True, False])
        self.publish()
        self.assertEqual(self.gets("cart", "prod", "ann", "bob", 42), [False, True, True])

    def test_a_developer_is_told_to_propose_a_segment(self) -> None:
        refusal = self.cli("segment set testers --users bob -e prod", status=1)
        self.assertIn("testers in prod; this needs a draft", refusal)
        self.assertNotIn("switch", refusal)

    def test_a_promotion_replaces_a_segment_only_by_name(self) -> None:
        self.start("dev")
        self.cli("segment set testers --users bob -e staging")
        for _ in range(2):
            self.assertIn("testers differs in staging",
                          self.cli("promote --flag cart --from dev --to staging"))
        self.assertEqual(self.gets("cart", "staging", "ann", "bob"), [False, True])
        self.assertIn("segment", self.cli("flag diff -e dev --to-environment staging"))
        self.cli("promote --segment testers --from dev --to staging")
        self.assertEqual(self.gets("cart", "staging", "ann", "bob"), [True, False])
        self.cli("segment rollback testers -e staging")
        self.assertEqual(self.gets("cart", "staging", "ann", "bob"), [False, True])
        self.assertEqual(len(self.cli("segment history testers -e staging").splitlines()), 3)

    def test_an_approval_ends_when_the_segment_of_the_proposed_flag_changes(self) -> None:
        def segment(user: str) -> dict:
            return dict(kind="segment", key=f"{self.name}.testers", environment="prod",
                        value=dict(condition=users(user)))
        self.team.publish(segment("ann"))
        self.cli("flag set cart -e prod --draft --rule", "segment testers")
        draft = self.last_draft()
        self.cli("draft approve", draft, who="approver")
        self.team.publish(segment("bob"))
        self.cli("draft publish", draft, who="approver", status=1)

    def test_a_draft_conflicts_when_the_definition_that_it_copied_changes(self) -> None:
        for kind in ("flag", "segment"):
            for first, second in (("set x --users ann", "set x --users bob"), ("", "delete x")):
                for line in filter(None, (first, "draft", second)):
                    if line == "draft":
                        self.cli(kind + " set x -e dev --draft --rule", "plan = pro")
                        copy = self.last_draft()
                    else:
                        self.cli(f"{kind} {line} -e default --draft")
                        self.publish()
                self.assertIn("x in default was changed",
                              self.cli("draft publish", copy, status=1))


class NeedsTest(Case):
    def test_no_change_leaves_a_flag_without_its_segment(self) -> None:
        self.assertIn("lacks", self.cli("flag set cart -e dev --rule", "segment none", status=1))
        self.start("dev")
        self.assertIn("cart refers to it", self.cli("segment delete testers -e dev", status=1))
        self.dev.expect(422, "POST", "txn?environment=dev", [
            dict(op="delete", kind="segment", key=f"{self.name}.testers"),
            dict(kind="flag", key=f"{self.name}.cart",
                 value=uses(f"{self.name}.testers", description="new"))])
        self.cli("flag set cart --no-rules -e dev")
        self.cli("segment delete testers -e dev")
        self.assertIn("lacks", self.cli("flag rollback v1 cart -e dev", status=1))

    def test_no_change_leaves_a_flag_without_its_prerequisite(self) -> None:
        flag = dict(percentage=100, prerequisites=[dict(flag=f"{self.name}.base", variant="on")])
        self.cli("flag set base --percentage 100 -e dev")
        self.cli("flag set cart -e dev", json.dumps(flag))
        self.cli("flag set cart -e staging", json.dumps(flag), status=1)
        self.assertIn("promote that flag too",
                      self.cli("promote --flag cart --from dev --to staging", status=1))
        self.cli("promote --flag cart --flag base --from dev --to staging")
        self.assertEqual(self.gets("cart", "staging", "ann"), [True])
        self.cli("flag delete base -e staging --force")
        self.cli("flag disable cart -e staging")
        self.start("dev")
        self.cli("segment delete testers -e dev --force")
        report = self.node.cli.run("doctor", "--user", "root:pw").stdout
        self.assertIn(f"{self.name}.cart in dev (segment {self.name}.testers)", report)
        self.assertIn(f"{self.name}.cart in staging (flag {self.name}.base)", report)

    def test_a_segment_is_no_prerequisite(self) -> None:
        self.start("dev")
        needs = [dict(flag=f"{self.name}.testers/segment", variant="on")]
        self.assertIn("lacks", self.cli(
            "flag set new -e dev", json.dumps(dict(enabled=True, prerequisites=needs)), status=1))

    def test_an_environment_keeps_the_parent_that_has_its_segment(self) -> None:
        self.root.put("environments/base", {})
        self.root.put("environments/child", dict(parent="base"))
        self.root.post("txn", [
            dict(kind="segment", key="s", environment="base", value=dict(condition=True)),
            dict(kind="flag", key="f", environment="child", value=uses("s"))])
        self.root.expect(409, "PUT", "environments/child", dict(parent=None))

    def test_invalid_segments_are_refused(self) -> None:
        self.start("dev")
        deep: object = True
        for _ in range(40):
            deep = {"!": deep}
        self.cli("segment set other -e dev --rule", "segment testers", status=1)
        self.cli("segment set other -e dev", status=1)
        for value in ({}, dict(condition=True, kill=True), dict(condition=dict(unknown=[])),
                      dict(condition=deep), dict(condition=True, description="x" * 1001)):
            self.dev.expect((400, 422), "POST", "txn?environment=dev",
                            [dict(kind="segment", key=f"{self.name}.other", value=value)])


class AccessTest(Case):
    def test_other_projects_neither_read_nor_use_a_segment(self) -> None:
        self.start("dev")
        other, testers = self.shop.rest["developer"], f"{self.name}.testers"
        other.expect(403, "GET", f"segments/{testers}?environment=dev")
        other.expect(403, "PUT", "flags/shop.spy?environment=dev", uses(testers))
        other.expect(403, "POST", "flags/shop.spy:explain?environment=dev",
                     dict(definition=uses(testers)))
        self.cli("segment set testers --users bob -e dev", who="viewer", status=1)
        self.root.put("flags/shop.lent?environment=dev", uses(testers))
        self.assertNotIn(testers, other.get("flags?environment=dev")["$evaluators"])
        self.assertEqual(other.get("segments?environment=dev")["segments"], [])
        with FlagSubscriber(self.node, token=self.shop.tokens["dev"]) as sdk:
            sdk.update()
            self.assertIs(sdk.value("shop.lent", targetingKey="ann"), REMOTE)

    def test_a_segment_is_no_flag(self) -> None:
        self.start("dev")
        app = self.team.rest["dev"]
        self.assertEqual([x["name"] for x in app.get("flags")["flags"]], [f"{self.name}.cart"])
        self.assertEqual([x["key"] for x in app.post("/ofrep/v1/evaluate/flags", {})["flags"]],
                         [f"{self.name}.cart"])

    def test_a_segment_goes_by_its_own_name(self) -> None:
        self.start("dev")
        event, = self.dev.get(f"timeline?name={self.name}.testers")["items"]
        self.assertEqual([x["kind"] for x in event["changes"]], ["segment"])
        self.assertEqual(self.cli("__complete segment get -e dev te"), "testers\n")
        self.root.post("txn?environment=dev",
                       [dict(kind="segment", key="early.s", value=dict(condition=True)),
                        dict(kind="flag", key="early.f", value=uses("early.s"))])
        self.assertEqual(self.root.put("projects/early?dry_run=true", {})["adopted"]["flags"], 1)

    def test_segments_are_listed_in_pages(self) -> None:
        for name in "abc":
            self.cli(f"segment set {name} --users ann -e dev")
            self.cli(f"flag set {name} --percentage 1 -e dev")
        first = self.dev.get("segments?environment=dev&page_size=2")
        rest = self.dev.get("segments?environment=dev&page_size=2&page_token=" +
                            first["next_page_token"])
        self.assertEqual([[x["name"][-1] for x in page["items"]] for page in (first, rest)],
                         [["a", "b"], ["c"]])

    def test_a_shared_segment_keeps_its_name(self) -> None:
        staff = f"{self.name}.staff"
        self.root.post("import?format=flags&environment=dev",
                       {"flags": {}, "$evaluators": dict(staff=users("ann"))})
        self.cli("flag set cart -e dev --rule", 'segment "staff"')
        self.assertEqual(self.gets("cart", "dev", "ann", "bob"), [True, False])
        self.root.post("txn?environment=staging",
                       [dict(kind="flagset", value={"$evaluators": {staff: True}})])
        self.assertIn("shared", self.cli("segment set staff --users bob -e staging", status=1))

    def test_a_member_tries_an_unpublished_definition(self) -> None:
        self.start("dev")
        flag = dict(uses(""), targeting={
            "if": [users("bob"), "off", {"$ref": f"{self.name}.testers"}, "on", None]})
        self.assertIn("step 2 of 2 matches", self.cli(
            "flag explain new targetingKey=ann -e dev --definition", json.dumps(flag),
            who="viewer"))
        flag = dict(enabled=True, prerequisites=[dict(flag="shop.other", variant="on")])
        self.dev.expect(403, "POST", f"flags/{self.name}.new:explain?environment=dev",
                        dict(definition=flag))


class DeliveryTest(Case):
    def test_an_edit_sends_only_the_flags_that_use_the_segment(self) -> None:
        def share(**rules: object) -> None:
            self.root.post("import?format=flags&environment=dev&force=true",
                           {"flags": {}, "$evaluators": rules})
        self.start("dev")
        share(everyone=users("ann"))
        self.dev.put(f"flags/{self.name}.old?environment=dev", uses("everyone"))
        self.cli("flag set other --percentage 10 -e dev")
        with FlagSubscriber(self.node, token=self.team.tokens["dev"]) as sdk:
            self.assertEqual(len(sdk.update()), 3)
            self.cli("segment set unused --users bob -e dev")
            share(unused=True)
            self.cli("segment set testers --users bob -e dev")
            self.assertEqual(sdk.update(), [f"{self.name}.cart"])
            share(everyone=users("bob"))
            self.assertEqual(sdk.update(), [f"{self.name}.old"])
            self.assertEqual([sdk.value(f"{self.name}.{flag}", targetingKey="bob")
                              for flag in ("cart", "old")], [True, True])


class FileTest(Case):
    def export(self, *words: str, who: str = "developer") -> dict:
        """Returns the export of dev, which must leave nothing out for flagd."""
        done = self.node.cli.run("flag", "export", "-e", "dev", "--project", self.name, *words,
                                 token=self.team.tokens[who])
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return json.loads(done.stdout)

    def test_segments_of_10000_users_are_set_exported_and_imported(self) -> None:
        ids = [f"{i:020}" for i in range(10_000)]
        for name in "ab":
            self.cli(f"segment set {name} -e dev --users", ",".join(ids[:5000]),
                     "--users", ",".join(ids[5000:]))
            self.cli(f"flag set {name} -e dev --rule", "segment " + name)
        file = self.export()
        self.assertEqual(list(file["$evaluators"].values()), [users(*ids)] * 2)
        self.cli("flag import - -e staging", stdin=json.dumps(file))
        self.assertEqual(self.gets("b", "staging", ids[-1], "ann"), [True, False])
        file["$evaluators"][f"{self.name}.a"] = users(*ids, *ids)
        self.assertIn("256 KiB", self.cli("flag import - -e staging --force", status=1,
                                          stdin=json.dumps(file)))

    def test_only_a_segment_that_splits_needs_the_hash_of_flagd(self) -> None:
        self.start("dev")
        self.assertEqual(list(self.export()["flags"]), [f"{self.name}.cart"])
        half = {"==": [dict(fractional=[["a", 1], ["b", 1]]), "a"]}
        self.dev.post("txn?environment=dev", [
            dict(kind="segment", key=f"{self.name}.testers", value=dict(condition=half))])
        self.assertIn("another hash", self.cli("flag export -e dev"))
        self.assertEqual(list(self.export("--bucketing", "flagd3")["flags"]), [f"{self.name}.cart"])

    def test_an_export_has_the_shared_and_inherited_segments_that_its_flags_use(self) -> None:
        base = f"{self.name}.base"
        shared = dict(crew={"$ref": "pilots"}, pilots=users("ann"))
        self.root.post("import?format=flags",
                       {"flags": {}, "$evaluators": dict(shared, spare=True)})
        self.team.publish(dict(kind="segment", key=base, environment="default",
                               value=dict(condition=users("bob"))))
        self.cli("flag set cart -e dev --rule", 'segment "crew"', "--rule", "segment base")
        for who in ("viewer", "ci", "dev"):
            file = self.export(who=who)
            self.assertEqual(file["$evaluators"], {**shared, base: users("bob")})
        self.cli("flag import - -e staging", stdin=json.dumps(file))
        self.assertEqual(self.gets("cart", "staging", "ann", "bob", "eve"), [True, True, False])
        self.assertEqual(self.dev.get(f"segments/{base}?environment=staging")["from"], "default")
        file["$evaluators"]["pilots"] = users("eve")
        self.assertIn("ask root", self.cli("flag import - -e staging --force", status=1,
                                           stdin=json.dumps(file)))

    def test_an_import_changes_no_flag_outside_its_file(self) -> None:
        self.start("dev")
        self.cli("segment set kept --users ann -e dev")
        file = json.dumps({"flags": {f"{self.name}.new": uses(f"{self.name}.testers")},
                           "$evaluators": {f"{self.name}.testers": users("bob")}})
        self.assertIn("cart uses", self.cli("flag import - -e dev", stdin=file, status=1))
        self.assertEqual(self.gets("cart", "dev", "ann"), [True])
        self.cli("flag import - -e dev --force", stdin=file)
        self.assertEqual(self.gets("cart", "dev", "ann", "bob"), [False, True])
        self.cli("segment get kept -e dev")

    def test_exports_have_the_segments(self) -> None:
        self.start("dev")
        exported = self.node.cli.run("flag", "export", "-e", "dev", "--project", self.name,
                                     token=self.team.tokens["developer"]).stdout
        self.cli("flag import - -e staging", stdin=exported)
        self.assertEqual(self.gets("cart", "staging", "ann", "bob"), [True, False])
        folder = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "files")
        self.cli("export -e dev --dir", folder)
        self.cli("flag delete cart -e dev")
        self.cli("segment delete testers -e dev")
        self.cli("apply --force", folder)
        self.assertEqual(self.gets("cart", "dev", "ann", "bob"), [True, False])
