"""Global options of the commands that have their own output format or their own parser."""
import json
import os

from lib.command import CommandTest


class GlobalOptions(CommandTest):
    def test_command_lines_that_0_2_accepted_only_cause_a_warning(self):
        for line, warning in (("rollout list --environment prod", "has no effect"),
                              ("seal status --shares 5 --threshold 3", "has no effect"),
                              ("config set k v --environment a --environment b", "last value"),
                              ("put -x7Qa v", "is an argument here"),
                              ("version --short", "--short")):
            with self.subTest(line):
                self.assertIn(warning, self.attempt(*line.split(), status=0).stderr)
        self.assertEqual(self.cli("config", "get", "k", "--environment", "b"), "v\n")
        self.assertEqual(self.cli("get", "-x7Qa", "--print-value-only"), "v\n")
        self.assertEqual(self.cli("version", "--short"), self.cli("version"))
        self.assertIn("with commas", self.attempt(
            "service-account", "set", "a", "--roles", "r", "--roles", "s", status=2).stderr)

    def test_version_and_export_as_json(self):
        version = json.loads(self.cli("-o", "json", "version"))
        self.assertEqual(self.cli("--version"),
                         "confman %(version)s (commit %(commit)s)\n" % version)
        self.cli("config", "set", "k", "v")
        self.assertEqual(self.cli("export", "--json"), self.cli("export", "--format", "json"))
        self.attempt("export", "--json", "--format", "env", status=2)

    def test_verbs_that_work_on_files(self):
        self.cli("snapshot", "save", "b")
        status = self.cli("snapshot", "status", "b", "--json")
        self.assertEqual(json.loads(status)["form"], "confman")
        self.assertEqual(self.cli("-o", "json", "snapshot", "status", "b"), status)
        self.assertEqual(self.cli("snapshot", "status", "--json", "b"), status)
        self.assertEqual(self.cli("snapshot", "status", "b", "-o", "table"),
                         self.cli("snapshot", "status", "b"))
        self.attempt("snapshot", "status", "b", "-o", "xml", status=2)

        restore = ("snapshot", "restore", "b", "--data-dir", "restored")
        self.assertIn("no JSON output", self.attempt("--json", *restore, status=2).stderr)
        self.assertFalse(os.path.exists(self.node.folder + "/restored"))
        done = self.attempt("--endpoint", self.node.endpoint, *restore, status=0)
        self.assertIn("--endpoint has no effect", done.stderr)

        self.cli("snapshot", "save", "db", "--etcd")
        self.cli("--timeout", "1m", "import", "etcd", "--from-snapshot", "db", "--data-dir", "new")
        done = self.attempt("--cacert", "ca.pem", "import", "etcd", "--from-endpoint",
                            self.node.endpoint, "--data-dir", "live", status=2)
        self.assertIn("use --source-cacert", done.stderr)
