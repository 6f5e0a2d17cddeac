"""`apply` deletes only what its directory has exported or applied."""
import pathlib

from lib.command import CommandTest


class PruneTest(CommandTest):
    def setUp(self):
        super().setUp()
        self.folder = pathlib.Path(self.node.folder, "d")
        for key in "a", "b", "c":
            self.node.rest.set_config(key, 1)
        self.cli("export", "--dir", "d")

    def define(self, *keys, more=""):
        text = "environment: default\nconfigs: {%s}\n" % ", ".join(key + ": 1" for key in keys)
        (self.folder / "configs/default.yaml").write_text(text + more)

    def keys(self):
        return "".join(item["key"] for item in self.node.rest.get("config")["items"])

    def test_what_others_added_stays_and_is_named(self):
        self.node.rest.set_config("x", 1)
        self.cli("flag", "set", "f", "--percentage", "5")
        self.cli("guard", "set", "pay/", '{"approvals": 1}')
        self.define("a", "b", "n")
        done = self.attempt("apply", "d", status=0)
        for name in "config default/x", "flag default/f", "guard pay/":
            self.assertIn(name + " stays", done.stdout + done.stderr)
        self.assertEqual(self.keys(), "abnx")
        self.cli("plan", "d")
        self.cli("apply", "d", "--prune")
        self.assertEqual(self.keys(), "abn")
        self.node.rest.expect(404, "GET", "guards/pay/")

    def test_what_it_applied_is_deleted(self):
        self.define("a", "b", "c", "n", more="guards: {pay/: {approvals: 1}}\n")
        self.cli("apply", "d")
        exported = self.folder / ".confman-exported"
        exported.write_text(exported.read_text().splitlines()[0])
        self.define("a")
        self.cli("apply", "d")
        self.assertEqual(self.keys(), "a")
        self.node.rest.expect(404, "GET", "guards/pay/")

    def test_what_another_export_has_applied_stays(self):
        self.cli("apply", "d")
        self.cli("export", "--dir", "other")
        self.folder = self.folder.with_name("other")
        self.define("a", "b", "c", "x")
        self.cli("apply", "other")
        for _ in range(2):
            self.cli("apply", "d")
            self.assertEqual(self.keys(), "abcx")

    def test_what_a_directory_without_an_export_has_applied_stays(self):
        self.cli("export", "--dir", "other")
        (self.folder / ".confman-exported").unlink()
        self.define("a", "b", "c", "x")
        self.cli("apply", "d")
        self.cli("apply", "other")
        self.assertEqual(self.keys(), "abcx")

    def test_a_flag_that_stays_is_no_drift(self):
        self.cli("flag", "set", "f", "--percentage", "5")
        self.define("a", "b", "c", "n")
        self.cli("apply", "d")
        self.assertEqual(self.keys(), "abcn")

    def test_a_name_that_somebody_uses_again_stays(self):
        self.define("a", "b")
        self.cli("apply", "d")
        self.node.rest.set_config("c", 2)
        self.cli("apply", "d")
        self.assertEqual(self.keys(), "abc")

    def test_a_saved_plan_keeps_its_prune(self):
        self.node.rest.set_config("x", 1)
        self.attempt("plan", "d", "--prune", "--out", "plan.json", status=4)
        self.cli("apply", "d", "--plan", "plan.json")
        self.assertEqual(self.keys(), "abc")
