"""Any event of the timeline can be undone."""
import json
import shlex
from typing import Any

from lib.node import confman_only
from lib.projects import FLAG, ProjectTest, Team

MANY = 700
DEV = "environment=dev"


def values(word: str, count: int = MANY) -> dict[str, str]:
    return {f"k{i:05}": f"{word} {i}" for i in range(count)}


class Base(ProjectTest):
    def setUp(self) -> None:
        self.team = Team(self.root, self._testMethodName[5:25].replace("_", "-").strip("-"))
        self.dev, self.prefix = self.team.rest["developer"], self.team.name + "/"
        self.path = f"import?format=json&{DEV}&prefix={self.prefix}"

    def configs(self) -> Any:
        return self.dev.get(f"export?format=json&{DEV}&prefix={self.prefix}")

    def set(self, name: str, value: Any) -> int:
        path = f"config/{self.prefix}{name}?{DEV}"
        return int(self.dev.put(path, dict(value=value))["revision"])


@confman_only
class UndoTest(Base):
    def test_exactly_that_revision(self) -> None:
        for count in 3, MANY:
            self.dev.post(self.path, dict(k00001=5, k00002=dict(a=[1, 2.5]), gone="x"))
            before = self.configs()
            revision = self.dev.post(self.path + "&replace=true&force=true&confirm=true",
                                     values("new", count))["revision"]
            self.set(f"later{count}", 1)
            plan = self.dev.post("rollback?dry_run=true&confirm=true", dict(undo=revision))
            self.assertEqual((plan["changed"], len(self.configs())),
                             (count + len(before) - 2, count + 1))
            done = self.dev.post("rollback?confirm=true", dict(undo=revision, change_log="oops"))
            self.assertEqual(done["revision"], plan["revision"] + 1)
            self.assertEqual(self.configs(), {**before, f"later{count}": 1})
            self.assertEqual(self.dev.post("rollback", dict(undo=revision))["changed"], 0)

    def test_a_later_change_needs_force(self) -> None:
        undo = dict(undo=self.dev.post(self.path, values("a"))["revision"])
        later = self.set("k00607", "later")
        self.assertIn(f"config {self.prefix}k00607 in dev was changed since",
                      self.refused(409, "conflict", self.dev, "POST", "rollback", undo))
        self.assertEqual(len(self.configs()), MANY)
        self.dev.post("rollback", dict(undo=later))
        self.assertEqual(self.dev.post("rollback?dry_run=true", undo)["changed"], MANY)
        self.set("k00607", "later")
        self.dev.post("rollback?force=true&confirm=true", undo)
        self.assertEqual(self.configs(), {})

    def test_every_kind_but_no_flag_is_switched_on(self) -> None:
        name = self.team.name
        on = self.dev.put(f"flags/{name}.old?{DEV}", FLAG)
        off = self.dev.post("txn?" + DEV, [dict(op="switch_off", kind="flag", key=name + ".old")])
        self.assertGreater(off["revision"], on["revision"])
        self.assertIn("off", self.dev.post("rollback", dict(undo=off["revision"]))["warning"])
        self.assertIs(self.dev.get(f"flags/{name}.old?{DEV}")["definition"]["enabled"], False)

        changes: list[dict[str, Any]] = [
            dict(kind="config", key=self.prefix + "a", value=1),
            dict(kind="flag", key=name + ".new", value=FLAG),
            dict(kind="segment", key=name + ".beta", value=dict(condition={"==": [1, 1]})),
            dict(kind="environment", key="sandbox", value=dict(parent="default")),
            dict(kind="schema", key=self.prefix + "a", value=dict(type="number"))]
        revision = self.root.post("txn?" + DEV, changes)["revision"]
        done = self.root.post("rollback", dict(undo=revision))
        self.assertEqual(sorted((x["kind"], x["change"]) for x in done["items"]),
                         sorted((x["kind"], "removed") for x in changes))

    def test_a_switch_is_no_conflict_and_has_no_undo(self) -> None:
        name = self.team.name + ".cart"
        path = f"flags/{name}?{DEV}"
        cli = self.node.cli.using(token=self.team.tokens["developer"])
        revisions = [self.dev.put(path, dict(percentage=n))["revision"] for n in (10, 20, 30)]
        cli.must("flag", "disable", name, "-e", "dev")
        self.assertNotIn("undo", self.dev.get("timeline?project=" + self.team.name)["items"][0])
        self.assertIn("--force reverts that change too, but the flag stays off",
                      cli.expect(1, "undo", str(revisions[1])).stderr)
        self.assertIn("stays switched off", cli.expect(0, "undo", str(revisions[2])).stderr)
        definition = self.dev.get(path)["definition"]
        self.assertEqual((definition["percentage"], definition["enabled"]), (20, False))

    def test_errors_name_options_and_arguments(self) -> None:
        revision = self.set("a", 1)
        self.set("a", 2)
        cli = self.node.cli.using(token=self.team.tokens["developer"])
        for word, text in (str(revision), ": --force reverts"), ("soon", "the argument must be"):
            said = cli.expect(1, "undo", word).stderr
            self.assertIn(text, said)
            self.assertNotRegex(said, "=true|/undo")
        said = cli.expect(1, "import", "-", "--format", "json", "-e", "dev", "--below",
                          self.prefix, "--replace", "--confirm",
                          stdin=json.dumps(values("a", 25001))).stderr
        self.assertIn("or use --parts", said)

    def test_as_a_draft(self) -> None:
        self.team.publish(dict(key=self.prefix + "a", value=1, environment="prod"))
        self.team.publish(*[dict(key=self.prefix + key, value=2, environment="prod")
                            for key in ("a", *values("", 200))])
        undo = self.dev.get("timeline?project=" + self.team.name)["items"][0]["undo"]
        self.assertIn(self.dev.ask("POST", "rollback", undo).status, (403, 409))
        draft = "drafts/%d" % self.dev.post("rollback?as=draft&confirm=true", undo)["id"]
        self.team.rest["approver"].post(draft + ":approve", {})
        self.team.rest["approver"].post(draft + ":publish?confirm=true", {})
        self.assertEqual(self.dev.get("export?format=json&environment=prod&prefix=" + self.prefix),
                         dict(a=1))

    def test_the_printed_command_undoes_what_its_event_shows(self) -> None:
        changes = [dict(key=self.prefix + key, value=1) for key in ("other", *values(""))]
        self.root.post("txn?" + DEV, [*changes, dict(key="elsewhere", value=1)])
        cli = self.node.cli.using(token=self.team.tokens["developer"])
        for words, left in ([self.prefix + "k"], dict(other=1)), ([], {}):
            shown = cli.must("timeline", *words, "--kind", "config").rsplit("undo: confman ", 1)[1]
            said = cli.expect(0, *shlex.split(shown.splitlines()[0]), "--confirm").output
            self.assertEqual(self.configs(), left)
            self.assertEqual("you may not read" in said, not words)
        self.root.get("config/elsewhere?" + DEV)

    def test_permissions(self) -> None:
        for count in 1, MANY:
            undo = dict(undo=self.dev.post(self.path, values("a", count))["revision"])
            for stranger in self.shop.rest["owner"], self.team.rest["viewer"]:
                answer = stranger.expect(403, "POST", "rollback", undo)
                self.assertNotIn("a 0", answer.text)

    def test_a_filter_does_not_spell_out_a_hidden_name(self) -> None:
        revision = self.set("hidden", 1)
        for prefix in "h", "x":
            self.shop.rest["owner"].expect(403, "POST", "rollback",
                                           dict(undo=revision, prefix=self.prefix + prefix))

    def test_the_command_line_keeps_long_numbers(self) -> None:
        number = "1234567890123456789012.50"
        revision = self.dev.post(self.path, b'{"a": %s}' % number.encode())["revision"]
        for more in [], ["--output", "json"]:
            self.assertIn(number, self.node.cli.must(
                "undo", str(revision), "--dry-run", "--confirm", *more, user="root:pw"))

    def test_a_rollout_that_would_override_it(self) -> None:
        flag = dict(kind="flag", key=self.team.name + ".f")
        old = [dict(flag, value=dict(FLAG, defaultVariant="off"))]
        revisions = [self.dev.post("txn?" + DEV, changes)["revision"]
                     for changes in (old, [dict(flag, value=FLAG)], old)]
        self.dev.post("rollouts?" + DEV, dict(changes=[dict(flag, value=FLAG)],
                                              waves=[dict(percent=50)], bake_s=3600))
        self.refused(409, "rollout_under_way", self.dev, "POST", "rollback",
                     dict(undo=revisions[1]))

    def test_bad_requests(self) -> None:
        revision = self.set("a", 1)
        for body in (dict(undo=0), dict(undo="soon"), dict(undo=None), dict(undo=1.5),
                     dict(undo=revision, revision=1), dict(undo=revision, kind="cake"),
                     dict(undo=revision, batch=1), dict(batch=1), dict(undo=revision + 1000)):
            self.dev.expect(400, "POST", "rollback", body)
        for body in dict(undo=1), dict(undo=revision, environment="prod"):
            self.assertIn("no such change", self.root.expect(404, "POST", "rollback", body).text)
        self.assertEqual(self.configs(), dict(a=1))


@confman_only
class CompactedTest(Base):
    args = ("--history-keep", "3")

    def compact(self) -> None:
        self.root.post("/v3/kv/compaction", dict(revision=self.set("last", 1), physical=True))

    def test_by_revision_and_by_time(self) -> None:
        self.dev.post(self.path, values("a", 300))
        self.dev.post(self.path, values("b"))
        event = self.dev.get("timeline?project=" + self.team.name)["items"][0]
        self.compact()
        plan = self.dev.post("rollback?dry_run=true", dict(undo=event["time"]))
        self.assertEqual(plan["changed"], MANY)
        self.assertNotIn("warning", self.dev.post("rollback?confirm=true", event["undo"]))
        self.assertEqual(self.configs(), dict(values("a", 300), last=1))

    def test_lost_history_is_named(self) -> None:
        self.dev.post(self.path, dict(hot=0, calm=0))
        undo = dict(undo=self.dev.post(self.path, dict(hot=1, calm=1))["revision"],
                    project=self.team.name)
        for value in 2, 3:
            self.set("hot", value)
        self.compact()
        self.assertIn("hot in dev no longer has the version",
                      self.dev.ask("POST", "rollback?force=true", undo).json["detail"])
        self.set("hot", 4)
        self.root.post("/v3/kv/compaction", dict(revision=self.set("last", 2), physical=True))
        self.assertIn("no longer reaches", self.dev.post("rollback", undo)["warning"])
        self.assertEqual(self.configs(), dict(hot=4, calm=0, last=2))
