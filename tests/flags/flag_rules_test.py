"""Rules that mean what they spell, the correction of older ones, and variants without JSON."""
import json
import shlex
from typing import Any

from lib import rule_table
from lib.compiled_flags import REMOTE, FlagSubscriber
from lib.node import confman_only
from lib.projects import ProjectTest

X = {"var": "x"}
ON_OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
# What release 0.4 generated, its correction, and a value of x whose result that changes.
OLD_RULES = [({"<": [X, 18]}, "x < number 18", None),
             ({"!=": [X, True]}, "x != true", "true"),
             ({"==": [X, False]}, "x = false", ""),
             ({"!": {"in": [X, ["a", "b"]]}}, "x not in a, b", None),
             ({"==": [X, rule_table.LONG]}, f'x = "{rule_table.LONG}"', str(rule_table.LONG - 1)),
             ({"<=": ["2030-01-31", X, "9999"]}, "x >= date 2030-01-31", "2030-01-30T23:00-05:00"),
             ({"sem_ver": [X, ">=", "0.25"]}, "x >= number 0.25", 0.5)]


@confman_only
class RulesTest(ProjectTest):
    def flag(self, line: str, status: int = 0) -> Any:
        return self.node.cli.expect(status, "flag", *shlex.split(line), "--project", "shop",
                                    "--user", "shop-developer:pw")

    def stored(self, name: str, environment: str = "dev") -> Any:
        return self.root.get(f"flags/shop.{name}?environment={environment}")

    def result(self, name: str, **context: Any) -> Any:
        return self.root.post(f"flags/shop.{name}:evaluate?environment=dev", dict(context=context))

    def test_operators_against_kinds_of_value(self) -> None:
        self.shop.rest["developer"].post("txn?environment=dev", dict(changes=[
            dict(change, key="shop." + change["key"]) for change in rule_table.CHANGES]))
        self.assertEqual([self.stored(f"table-{i}")["audience"]
                          for i in range(len(rule_table.RULES))], list(rule_table.RULES))
        with FlagSubscriber(self.node, token=self.shop.tokens["dev"]) as sdk:
            sdk.update()
            for name, context, wanted in rule_table.cases():
                self.assertIs(self.result(name, **context)["value"], wanted, (name, context))
                self.assertIn(sdk.value("shop." + name, **context), (wanted, REMOTE))

    def test_a_space_around_an_attribute_is_refused_unless_it_is_stored(self) -> None:
        def flag(*attributes: Any) -> Any:
            return dict(ON_OFF, targeting={"if": [{"or": [{"var": x} for x in attributes]}, "on"]})

        api, path = self.shop.rest["developer"], "flags/shop.padded?environment=dev"
        rule = {"var": "plan "}
        answers = [api.ask("PUT", path, flag(x)) for x in ("plan ", ["\tplan", 1])]
        answers += [self.root.ask("POST", "txn?environment=dev", dict(changes=[x])) for x in (
            dict(kind="flag", key="shop.padded", value=flag("plan ")),
            dict(kind="flag", key="shop.padded", value=flag("plan\u00a0")),
            dict(kind="segment", key="shop.padded", value=dict(condition=rule)),
            dict(kind="flagset", value={"$evaluators": {"padded": rule}}))]
        for answer in answers:
            self.assertEqual(answer.status // 100, 4, answer.text)
            self.assertIn("starts or ends with a space", answer.text)
        self.node.cli.must("put", "confman/flag/dev/shop.padded", json.dumps(flag("plan ")),
                           "--user", "root:pw")
        api.put(path, dict(flag("plan ", "first name"), description="edited"))
        self.assertIn("beta", api.ask("PUT", path, flag("plan ", "beta ")).text)
        for line in "disable padded -e dev", "enable padded -e dev":
            self.flag(line)
        self.assertEqual(self.result("padded", **{"plan ": 1})["variant"], "on")

    def test_an_integer_falls_where_its_digits_do(self) -> None:
        for options in "--percentage 50", "--rule 'x = 1'":
            self.flag("set half -e dev " + options)
            keys = [*range(-2, 10), *range(rule_table.LONG, rule_table.LONG + 12)]
            sides = [self.result("half", targetingKey=key)["value"] for key in keys]
            self.assertEqual(sides, [self.result("half", targetingKey=str(key))["value"]
                                     for key in keys])
            self.assertEqual(set(sides), {True, False})
        self.flag("set half -e dev --percentage 100")
        self.assertIs(self.result("half")["value"], True)

    def test_everyone_keeps_a_flag_that_gets_a_rule_or_variants(self) -> None:
        for name, options in ("a", "--rule 'x = 1'"), ("b", "--variant on=1 --variant off=0"):
            self.flag(f"set all-{name} -e dev --percentage 100")
            self.flag(f"set all-{name} -e dev {options}")
            self.assertEqual(self.result("all-" + name)["variant"], "on")

    def test_spellings_and_refusals(self) -> None:
        for rule, shown in (("conversion >= 3", "conversion >= number 3"),
                            ("v>v17.4", "v > version v17.4"), ("b != true", "b = false"),
                            ("d <= 2030-01-31", "d < date 2030-02-01"),
                            ("d > 2030-01-31T12:00+01:00", "d >= date 2030-01-31T11:00:01Z"),
                            ('"a b" = "c\\" and d" and e in f', '"a b" = "c\\" and d" and e in f')):
            self.flag("set spelled -e dev --rule " + shlex.quote(rule))
            self.assertIn(shown, self.flag("list spelled -e dev --output json").stdout
                          .replace('\\"', '"').replace("\\\\", "\\"))
            self.assertIn("step 1 tests " + shown, self.flag("explain spelled -e dev").stdout)
        for rule, why in (("ios >= 17.4", "'version 17.4'"), ("x in 1.5,2", "number or a version"),
                          (f"id = {rule_table.LONG}", "2^53"), ("x < number a", "not a number"),
                          ("d < 2030-02-30", "write a date"), ("x = a,b", "double quotes"),
                          ("d < 2030-01-31T12:00:00", "offset"), ("d = 2030-01-31", "x >= DAY"),
                          ("d not in a,2030-01-31T12:00Z", "x >= DAY")):
            refused = self.flag("set spelled -e dev --rule " + shlex.quote(rule), 1)
            self.assertIn(why, refused.stderr)

    def test_old_rules_stay_until_their_correction_is_published(self) -> None:
        def results() -> list[bool]:
            return [self.result(f"old-{i}", x=x)["value"] for i, (_, _, x) in enumerate(OLD_RULES)]

        def doctor() -> str:
            return str(self.node.cli.run("doctor", "--user", "root:pw").stdout)
        rules = [rule for rule, _, _ in OLD_RULES] + [{"<": [{"var": ["x"]}, 18]}, {">=": [X, 18]}]
        self.shop.rest["developer"].post("txn?environment=dev", dict(changes=[
            dict(kind="flag", key=f"shop.old-{i}", value=dict(ON_OFF, targeting={"if": [x, "on"]}))
            for i, x in enumerate(rules)]))
        before = results()
        self.assertEqual([f"shop.old-{i}" in doctor() for i in (0, 6, 7, 8)],
                         [True, True, False, False])
        self.assertIn("--as-number x", self.flag("fix -e dev", 1).stderr)
        dry = self.flag("fix -e dev --as-version x --dry-run").stdout
        self.assertIn("x >= version 0.25\ndry run: would propose", dry)
        said = self.flag("fix -e dev --as-number x").stdout
        self.assertNotIn("{", dry + said)
        for i, (_, correction, _) in enumerate(OLD_RULES):
            self.assertIn(f"shop.old-{i}: {correction}\n", said)
        self.assertEqual(results(), before)
        draft, = self.root.get("drafts?state=open")["items"]
        self.shop.rest["developer"].post(f"drafts/{draft['id']}:publish", {})
        self.assertEqual(results(), [not x for x in before])
        self.assertNotIn("shop.old-", doctor())
        self.assertIn("no rule needs", self.flag("fix -e dev").stdout)

    def test_shared_segments_are_corrected_too(self) -> None:
        self.root.put("environments/apart", {})
        self.root.post("txn?environment=apart", [
            dict(kind="flagset", value={"$evaluators": {"young": {"<": [X, 18]}}})])
        self.assertIn("shared segments in apart",
                      self.node.cli.run("doctor", "--user", "root:pw").stdout)
        self.node.cli.expect(0, "flag", "fix", "-e", "apart", "--now", "--user", "root:pw")
        self.assertIn("and", self.root.get("flags?environment=apart")["$evaluators"]["young"])

    def test_variants_without_json(self) -> None:
        def variants() -> list[str]:
            return [self.result("tint", targetingKey=f"u{i}")["variant"] for i in range(30)]
        self.flag("set tint -e dev --variant 'red=#f00' --variant blue=navy --variant grey=silver "
                  "--off-variant grey --weights red=50,blue=50 --description 'The logo'")
        self.assertEqual(self.stored("tint")["audience"], "50% red, 50% blue")
        self.assertEqual(self.stored("tint")["definition"]["description"], "The logo")
        before = variants()
        self.assertIn("--gets", self.flag("set tint -e dev --users ann", 1).stderr)
        self.flag("set tint -e dev --rule 'plan = pro' --gets grey")
        self.flag("set tint -e dev --weights blue=50,red=50")
        self.assertEqual((variants(), set(before)), (before, {"red", "blue"}))
        self.assertEqual(self.result("tint", plan="pro")["value"], "silver")
        self.flag("disable tint -e dev")
        self.assertEqual(set(variants()), {"grey"})
        self.flag("set tint -e dev --off-variant blue --default-variant red")
        self.assertEqual(set(variants()), {"blue"})
        self.flag("enable tint -e dev")
        self.assertEqual((variants(), self.result("tint")["variant"]), (before, "red"))
        for options, why in (("--weights pink=1", "no variant"), ("--weights red=0.5", "integers"),
                             ("--weights red=0", "above 0"), ("--percentage 5", "--weights"),
                             ("--variant blue=1", "--default-variant"),
                             ("--variant red=1 --variant blue=b", "one type")):
            self.assertIn(why, self.flag("set tint -e dev " + options, 1).stderr)
        self.flag("set tint -e dev --weights blue=1")
        self.assertEqual(self.result("tint")["variant"], "blue")

    def test_gets_changes_no_part_that_is_not_named(self) -> None:
        def variants() -> list[str]:
            return [self.result("g", plan=plan, targetingKey=key)["variant"]
                    for plan, key in (("pro", "ann"), ("free", "qa"), ("free", "ann"))]
        self.flag("set g -e dev --variant red=r --variant blue=b --variant green=g "
                  "--off-variant red --rule 'plan = pro' --gets blue")
        self.assertIn('rules get "blue"',
                      self.flag("set g -e dev --users qa --gets green", 1).stderr)
        self.flag("set g -e dev --users qa")
        self.assertIn('users get "blue"',
                      self.flag("set g -e dev --rule 'plan = pro' --gets green", 1).stderr)
        self.assertEqual(variants(), ["blue", "blue", "red"])
        self.flag("set g -e dev --gets green")
        self.assertEqual(variants(), ["green", "green", "red"])
        self.flag("set g -e dev --no-rules --users qa --gets blue")
        self.assertEqual(variants(), ["red", "blue", "red"])

    def test_the_variant_of_a_rule_is_never_guessed_for_all(self) -> None:
        new = "-e dev --variant new=v2 --variant old=v1 --rule 'plan = pro' "
        for options, why in (("", "--gets"), ("--off-variant old", "--gets"),
                             ("--gets new --variant older=v0", "--default-variant"),
                             ("--gets new --default-variant new", "--off-variant")):
            self.assertIn(why, self.flag("set c " + new + options, 1).stderr)
        self.flag("set later -e dev --variant new=v2 --variant old=v1")
        self.assertIn("--default-variant",
                      self.flag("set later -e dev --users a --gets new", 1).stderr)
        for name, options, off in ("c", "", "old"), ("d", "--off-variant new", "new"):
            self.flag(f"set {name} {new} --gets new {options}")
            self.assertEqual([self.result(name, plan=x)["variant"] for x in ("pro", "free")],
                             ["new", "old"])
            self.flag(f"disable {name} -e dev")
            self.assertEqual(self.result(name, plan="pro")["variant"], off)

    def test_the_command_line_keeps_the_spelling_of_a_number(self) -> None:
        self.flag("set r -e dev --rule 'ios >= version 17.4' --rule 'n = 7' "
                  f"""--rule 'id = "{rule_table.LONG}"' --rule 'text in "7","0.1"'""")
        for word, variant in (("ios=17.10", "on"), ("ios=17.1", "off"), ("n=7", "on"),
                              ("n=007", "off"), (f"id={rule_table.LONG}", "on"),
                              ("text=7", "off"), ("text=0.1", "off")):
            self.assertEqual(self.flag("explain r -e dev " + word).stdout.split()[1], variant, word)

    def test_all_environments(self) -> None:
        self.flag("set wide -e dev --percentage 10")
        self.flag("set wide -e staging --users ann")
        self.flag("set wide-2 -e dev --percentage 100")
        self.assertEqual(self.flag("list wide --all-environments").stdout.splitlines(),
                         ["NAME\tdev\tstaging\tprod", "shop.wide\t10%\t1 user\t-",
                          "shop.wide-2\teveryone\t-\t-"])
        self.result("wide", targetingKey="ann")
        self.flag("delete wide --all-environments --dry-run")
        revision = self.stored("wide-2")["revision"]
        done = self.flag("delete wide --all-environments --output json")
        self.assertRegex(done.stderr, "shop.wide was last evaluated at .*, in dev")
        self.assertEqual(json.loads(done.stdout)["revision"], revision + 1)
        left = json.loads(self.flag("list wide --all-environments --output json").stdout)
        self.assertEqual(list(left["flags"]), ["shop.wide-2"])
        self.assertIn("no environment has", self.flag("delete wide --all-environments", 1).stderr)
