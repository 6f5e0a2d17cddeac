"""The syntax that commands share: global options, the options of verbs that run until they are
stopped, and durations, dates and numbers."""
import contextlib
import json
import os
import re
import subprocess
import sys
import unittest

import pytest

from lib.command import CommandTest, run
from lib.mesh_kit import Api
from lib.node import confman_bin, confman_only, free_port, wait_until
from lib.seal import sealed_node, write_private
from lib.sink_targets import SECONDS, Receiver, Runner
from lib.verbs import Fixture

# These run until they are interrupted, start servers, or would lock the other tests out.
NOT_RUN = {"watch", "lock", "elect", "cluster up", "service watch", "service sidecar",
           "service certificate", "sink run", "mirror", "auth enable", "seal seal", "login",
           "passwd", "user add", "user passwd", "region add", "member add", "sync kubernetes",
           "cluster restart"}
LISTEN = "import socket, sys; s = socket.create_server(('127.0.0.1', %d)); sys.stdin.read()"
FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


class Syntax(CommandTest):
    """The syntax that all commands share, and a run of every verb against a server."""

    def run_words(self, *words):
        return run(self.node.endpoint, self.node.folder, *words)

    def test_short_forms_and_global_options(self):
        self.node.add_environments("prod")
        self.cli("config", "set", "k", "-e", "prod", "-5")
        listed = self.cli("config", "list", "--environment", "prod", "--output", "json")
        self.assertIn('"-5"', listed)
        self.assertEqual(self.cli("--json", "--timeout=1m", "config", "ls", "-e", "prod"), listed)
        self.assertEqual(self.cli("-o", "json", "config", "-e", "prod", "ls"), listed)
        self.cli("config", "rm", "k", "-e", "prod")
        self.assertEqual(self.cli("config", "ls", "-e", "prod"), "")

    def test_durations_and_sizes(self):
        self.cli("quota", "set", "prefix", "q/", "--max-bytes", "2GiB")
        self.assertIn(str(2 << 30), self.cli("quota", "ls"))
        self.assertIn("5400", self.cli("lease", "grant", "1h30m", "--json"))

    def test_an_option_without_effect_is_refused(self):
        done = self.run_words("config", "set", "w", "1", "--own")
        self.assertEqual((done.returncode, done.stdout), (2, ""))
        self.assertIn("config set does not support --own; nothing was done", done.stderr)
        self.assertEqual(self.cli("config", "list"), "")

    def test_a_project_is_refused_only_where_it_could_matter(self):
        self.cli("config", "set", "w", "1", "--draft")
        draft = json.loads(self.cli("draft", "list", "--json"))["items"][0]["id"]
        self.cli("draft", "reject", str(draft), "--project", "shop")
        self.cli("put", "k", "v", "--project", "")
        self.attempt("put", "k", "v", "--project", "shop", status=2)

    def test_an_option_that_is_always_on_cannot_be_switched_off(self):
        done = self.attempt(*"project metric set shop errors --no-always=false".split(), status=2)
        self.assertIn("--no-always cannot be switched off", done.stderr)

    def test_deleted_options_and_verbs_are_refused(self):
        for line in ("audit --all-members", "audit --brief", "project create shop --strict",
                     "import - --format json --partial",
                     "run --prefix app/ --follow-secrets -- true",
                     f"import consul {self.node.endpoint} --to {self.node.endpoint} --hold-locks",
                     "batch list"):
            with self.subTest(line):
                done = self.attempt(*line.split(), status=2)
                self.assertEqual(done.stdout, "")
                self.assertRegex(done.stderr, "unknown (option|command)")

    @pytest.mark.check
    def test_no_verb_reads_an_option_that_it_lacks(self):
        """That aborts the command."""
        for section in self.cli("docs", "cli").split("\n## confman ")[1:]:
            for usage in re.findall(r"^\| `([^`]+)`", section, re.M) or [section.split("\n")[0]]:
                if re.match(r"[a-z-]+( [a-z][a-z-]*)*", usage).group() in NOT_RUN:
                    continue
                required = re.sub(r"\[.*|-- .*", "", usage.replace("[HOST:]", "")).split()
                words = [w.split("\\|")[0] if w.islower() else "1" for w in required]
                with self.subTest(usage):
                    done = self.run_words(*words)
                    self.assertIn(done.returncode, (0, 1, 2, 3, 4), done)


class GlobalOptions(CommandTest):
    """Global options of the commands that have their own output format or their own parser."""

    def test_doubtful_command_lines_are_refused(self):
        self.node.add_environments("a", "b")
        before = self.state()
        for line, said in (("rollout list --environment a", "does not support --environment"),
                           ("seal status --shares 5 --threshold 3", "does not support --shares"),
                           ("config set k v --environment a --environment b", "twice"),
                           ("put k -dry-run", "--dry-run")):
            with self.subTest(line):
                self.assertIn(said, self.attempt(*line.split(), status=2).stderr)
        self.assertEqual(self.state(), before)
        self.cli("config", "set", "k", "v", "--environment", "b", "--environment", "b")
        self.assertEqual(self.cli("config", "get", "k", "--environment", "b"), "v\n")
        self.cli("put", "--", "-x7Qa", "v")
        self.assertEqual(self.cli("get", "--print-value-only", "--", "-x7Qa"), "v\n")
        self.assertIn("--short", self.attempt("version", "--short", status=2).stderr)
        for words, option in (("lock l --ttl 0 -- true", "--ttl"), ("elect e me --ttl 0", "--ttl"),
                              ("cluster up --base-port 0", "--base-port"),
                              ("login --device --user a:b", "--device"),
                              ("rollout status 1 --limit 1", "--limit")):
            self.assertIn(option, self.attempt(*words.split(), status=2).stderr)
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


@confman_only
@pytest.mark.check
class LastingOptions(unittest.TestCase):
    """Options of the verbs that run until they are stopped."""

    @classmethod
    def setUpClass(cls):
        node = sealed_node(args=["--watch-progress-interval-ms", "100"])
        cls.fixture = Fixture(cls.enterClassContext(node))
        cls.output = staticmethod(cls.fixture.output)

    @contextlib.contextmanager
    def running(self, line, *more):
        env = dict(os.environ, CONFMAN_ENDPOINT=self.fixture.node.endpoint)
        with subprocess.Popen([confman_bin(), *line.split(), *more], env=env, text=True,
                              cwd=self.fixture.folder, stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE) as process:
            try:
                yield process
            finally:
                process.terminate()

    def read_json(self, *path):
        with open(os.path.join(self.fixture.folder, *path), encoding="utf-8") as f:
            return json.load(f)

    def test_watch(self):
        for key in "w/a", "w/c", "w/b":
            self.output("put %s 1" % key)
        with self.running("watch w/a --range-end w/c --revision 1 --progress") as watch:
            lines = []
            while "PROGRESS" not in (line := watch.stdout.readline()):
                self.assertTrue(line)
                lines.append(line)
        self.assertEqual([word for word in "".join(lines).split() if word.startswith("w/")],
                         ["w/a", "w/b"])

    def test_run_and_service_watch(self):
        port = free_port()
        self.output("service register web 127.0.0.1:1")
        with contextlib.ExitStack() as stack:
            watch = stack.enter_context(self.running("service watch web --ns shop"))
            self.assertEqual(watch.stdout.readline(), "none\n")
            run = stack.enter_context(self.running(
                "run --prefix= --service web --ns shop --drain 1h --port %d --" % port,
                sys.executable, "-c", LISTEN % port))
            self.assertIn(str(port), watch.stdout.readline())
            run.terminate()
            self.assertIn(str(port), watch.stdout.readline())
            # The lease outlasts the default drain of one second.
            self.output("put outlasts 1 --lease " + self.output("lease grant 2").split()[1])
            wait_until(lambda: self.fixture.run(["get", "outlasts"]).returncode, SECONDS, "expiry")
            self.assertIsNone(run.poll())

    def test_sink_run(self):
        with Receiver() as target, Runner(self.fixture.node, "hook", target, "--runner", "first"):
            wait_until(lambda: "first" in self.output("sink list"), SECONDS, "the runner's name")

    def test_service_sidecar(self):
        self.fixture.run("service sidecar --service web --ns shop --id web-7 --upstream b "
                         "--dir sidecar --envoy ./none".split())
        node = self.read_json("sidecar", "envoy.json")["node"]
        self.assertEqual((node["id"].split("@")[0], node["cluster"]), ("web-7", "shop/web"))

    def test_service_certificate(self):
        server = self.enterContext(sealed_node(tls=True))
        api = Api(server)
        api.enable_auth()
        api.post("/v1/mesh/init", domain="test.confman")
        write_private(os.path.join(self.fixture.folder, "token"),
                      api.post("/v1/mesh/admit", service="web", ns="shop")["token"])
        with self.running("service certificate --service web --ns shop --zone z1 --dir files "
                          "--join-file token", "--exec", "echo renewed", "--endpoint", server.url,
                          "--cacert", server.cert) as renewer:
            self.assertEqual(renewer.stdout.readline(), "renewed\n")
        node = self.read_json("files", "grpc.json")["node"]
        self.assertEqual((node["locality"], node["cluster"]), ({"zone": "z1"}, "shop/web"))


class InputFormats(CommandTest):
    """Durations, dates and numbers that users write: what is accepted, and what it means."""

    def test_rollout_durations(self):
        self.cli("flag", "set", "f", json.dumps(FLAG))
        start = ("rollout", "start", "f", json.dumps(dict(FLAG, defaultVariant="on")), "--flag",
                 "--dry-run", "--output", "json", "--bake")
        for text, seconds in (("1h30m", 5400), ("90", 90), ("5M", 300), ("1d", 86400)):
            self.assertEqual(json.loads(self.cli(*start, text))["bake_s"], seconds, text)
        for text in ("1h30", "1500ms", "1x"):
            self.assertIn("requires a duration", self.attempt(*start, text, status=2).stderr)

    def test_a_schedule_needs_dates_that_exist(self):
        for day, status in (("2027-02-29", 422), ("2027-04-31", 422), ("2028-02-29", 201)):
            flag = dict(FLAG, schedule={"until": day + "T00:00:00Z"})
            change = {"kind": "flag", "key": "g", "value": flag}
            answer = self.http("PUT", "/v1/flags/f", flag)
            self.assertEqual(answer.status, status, answer.body)
            answer = self.http("POST", "/v1/txn", {"changes": [change]})
            self.assertEqual(b"not a date" in answer.body, status == 422, answer.body)

    def test_imported_percentages_out_of_range(self):
        features = [{"name": name, "enabled": True, "strategies": [
            {"name": "flexibleRollout", "parameters": {"rollout": share, "stickiness": "userId"},
             "constraints": constraints}]} for name, share, constraints in (
                ("huge", 1e300, []), ("negative", -1e300, []), ("nan", "nan", []),
                ("unlisted", 100, [{"contextName": "plan", "operator": "NOT_IN"}]))]
        done = self.attempt("flag", "import", "-", "--format", "unleash", status=1,
                            text=json.dumps({"features": features}))
        for name in "nan", "unlisted":
            self.assertIn(name + " is left out", done.stderr)
        values = self.http("POST", "/ofrep/v1/evaluate/flags", {"context": {"targetingKey": "u"}})
        self.assertEqual({f["key"]: f["value"] for f in values.json["flags"]},
                         {"huge": True, "negative": False})
        split = {"variations": {"a": 1, "b": 2, "c": 3},
                 "defaultRule": {"percentage": {"a": 1e300, "b": -1e300, "c": 100}}}
        done = self.attempt("flag", "import", "-", "--format", "goff", status=1,
                            text=json.dumps({"split": split}))
        self.assertIn("do not add up to 100", done.stderr)
