"""A verb that cannot do what it was asked says so, and names the next step."""
import json
import os
import re
import shlex
import socketserver
import tempfile
import threading
import unittest
from unittest import mock

from lib import http2
from lib.node import ROOT, confman_only, free_port
from lib.seal import sealed_node
from lib.verbs import Fixture, verbs


class ResetsEveryStream(socketserver.StreamRequestHandler):
    def handle(self):
        self.rfile.read(len(http2.PREFACE))
        self.wfile.write(http2.frame(http2.SETTINGS, 0, 0))
        while head := self.rfile.read(9):
            self.rfile.read(int.from_bytes(head[:3]))
            if head[3] == http2.HEADERS:
                self.wfile.write(http2.frame(http2.RST, 0, int.from_bytes(head[5:]), b"\0\0\0\2"))


@confman_only
class Outcomes(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        node = sealed_node(args=["--listen-peers", "127.0.0.1:%d" % free_port()])
        cls.fixture = Fixture(cls.enterClassContext(node))
        cls.output = staticmethod(cls.fixture.output)

    def stderr(self, line, status, endpoint=None):
        done = self.fixture.run(shlex.split(line), endpoint)
        self.assertEqual(done.returncode, status, done)
        if status:
            self.assertEqual(done.stdout, "")
        return done.stderr

    def test_only_a_write_that_is_cut_off_may_have_been_applied(self):
        server = self.enterContext(
            socketserver.ThreadingTCPServer(("127.0.0.1", 0), ResetsEveryStream))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        endpoint = "%s:%d" % server.server_address
        for line in "get k", "lease list", "flag eval f", "put k v --dry-run", "put k v --user a:b":
            self.assertIn("cut off; try again", self.stderr(line, 3, endpoint))
        for line in "put k v", "config set k v":
            self.assertIn("may still have been applied", self.stderr(line, 3, endpoint))

    def test_role_revoke_reports_access_that_remains(self):
        self.output("role add r")
        self.output("role grant r app/ -e prod --verbs write")
        for verb in "write", "read", "put":
            self.assertIn("nothing was revoked: the role has this right through a wider",
                          self.stderr("role revoke r app/db/ -e prod --verbs " + verb, 1))
        self.assertIn("has no such grant; it has read, write on app/ in prod",
                      self.stderr("role revoke r app/ -e prd --verbs write", 1))
        self.output("role grant r app/db/ -e prod --verbs write")
        self.assertIn("warning: the role keeps this right through a wider",
                      self.stderr("role revoke r app/db/ -e prod --verbs write", 0))
        self.assertIn("also loses read", self.stderr("role revoke r app/ -e prod --verbs write", 0))
        self.output("role grant r app/ -e prod --verbs write")
        self.assertIn("also loses write", self.stderr("role revoke r app/ -e prod --verbs put", 0))
        self.output("role grant r app/ -e prod --verbs put,delete")
        self.assertIn("loses them", self.stderr("role revoke r app/ -e prod --verbs publish", 0))
        self.output("role grant r app/ -e prod --verbs read")
        self.output("role grant r app/db/ -e prod --verbs read")
        self.assertIn("longer prefix", self.stderr("role revoke r app/ -e prod --verbs read", 0))

    def test_role_revoke_of_read_leaves_only_admin_and_warns(self):
        for scope, read, more in (("environment", "read", "override"),
                                  ("namespace", "reveal", "write")):
            with self.subTest(scope):
                grant = f"leaver x/ --{scope} prod --verbs"
                self.output(f"role grant {grant} {read},{more},admin")
                self.assertIn("keeps admin", self.stderr(f"role revoke {grant} {read}", 0))
                self.output(f"role revoke {grant} {read},admin")
                self.assertNotIn("confman/", self.output("role get leaver"))

    def test_role_revoke_of_admin(self):
        def permissions(role, *grants):
            self.output("role add " + role)
            for grant in grants:
                self.output(f"role grant {role} {grant} --verbs admin")
            return self.output("role get " + role).replace(role, "")

        x, y, dev = "x/ -e prod", "y/ -e prod", "x/ -e dev"
        for i, (had, revoked, left, warning) in enumerate((
                ([x], x, [], ""), ([x], y, [x], "no such grant"), ([x], dev, [x], "no such grant"),
                ([x, dev], dev, [x], ""), ([x, y], y, [x], "keeps admin"),
                ([x, "-e prod"], "-e prod", [x], "keeps admin"),
                ([y, dev], dev, [y], "grant those again"),
                (["--namespace n"], "--namespace n", [], ""))):
            with self.subTest(had=had, revoked=revoked):
                role = f"had{i}"
                permissions(role, *had)
                said = self.stderr(f"role revoke {role} {revoked} --verbs admin",
                                   int(warning == "no such grant"))
                self.assertTrue(warning in said if warning else not said, said)
                self.assertEqual(self.output("role get " + role).replace(role, ""),
                                 permissions(f"left{i}", *left))
        permissions("three", x, y, dev)
        self.assertIn("grant those again", self.stderr(f"role revoke three {x} --verbs admin", 0))
        self.assertIn("it has admin on y/ in dev",
                      self.stderr(f"role revoke three {y} --verbs admin", 1))
        permissions("all", "-e prod")
        self.assertIn("nothing was revoked", self.stderr(f"role revoke all {x} --verbs admin", 1))

    def test_flag_enable_lifts_every_switch(self):
        for off in {"kill": True}, {"enabled": False}, {"state": "DISABLED"}:
            with self.subTest(off):
                self.output("flag set f '%s'" % json.dumps({"percentage": 100, **off}))
                self.assertRegex(self.output("flag list"), r"\nf +\d+ +(KILLED|DISABLED) ")
                self.output("flag enable f")
                self.assertRegex(self.output("flag eval f targetingKey=a"), "^true\t")

    def test_flag_set_explains_a_definition_that_is_not_json(self):
        self.assertIn("is not JSON", self.stderr("flag set g '{percentage: 10}'", 1))

    def test_version_0_of_a_secret_is_not_the_newest(self):
        self.output("secret put zero a=1")
        for verb in "delete", "destroy":
            self.assertIn("has no version 0", self.stderr("secret %s zero --versions 0" % verb, 1))
            self.assertIn("a=1", self.output("secret get zero"))
        self.output("secret delete zero")
        self.stderr("secret undelete zero --versions 0", 1)
        self.stderr("secret get zero", 1)

    def test_an_import_applies_a_new_order_of_fields(self):
        path = self.enterContext(tempfile.TemporaryDirectory()) + "/routes.json"
        for routes, changed in ("ab", 1), ("ba", 1), ("ba", 0):
            with open(path, "w", encoding="utf-8") as file:
                json.dump({"routes": [dict.fromkeys(routes, 1)]}, file)
            self.assertIn("changed: %d" % changed, self.output("import " + path))
            self.assertEqual(list(json.loads(self.output("config get routes"))[0]), list(routes))

    def test_a_rollback_of_a_prefix_warns_of_deletions(self):
        self.output("""flag set young '{"enabled": true}'""")
        self.assertIn("(deletions: 1)", self.stderr("flag rollback 1 --prefix young", 0))

    def test_a_write_warns_of_a_consistency_level_for_reads(self):
        self.assertIn("no effect", self.stderr("put weak 1 --consistency serializable", 0))
        self.assertEqual(self.stderr("get weak --consistency serializable", 0), "")

    def test_validate_reports_errors_as_json(self):
        done = self.fixture.run(["validate", "nowhere", "--json"], None)
        result = json.loads(done.stdout)
        self.assertEqual((done.returncode, result["valid"]), (2, False))
        self.assertIn("nowhere", str(result["errors"]))

    def test_input_is_not_dropped(self):
        self.output("put kept v")
        for line in ("secret put lost - a=1", "secret put lost a=- b=-", "txn spring",
                     "apply spring"):
            self.stderr(line, 2)
        self.stderr("secret get lost", 1)
        self.assertIn("is not written", self.stderr("put kept w --ignore-value", 0))
        for text in '\nput kept w "--lease\n', 'lease("k") = "zz"\n', 'value("k") = a b\n':
            done = self.fixture.run(["txn"], stdin=None, input=text)
            self.assertEqual((done.returncode, done.stdout), (2, ""), done)

    def test_a_write_without_effect_gets_a_warning(self):
        for line in ("secret put gone a=1", "secret destroy gone --versions 1",
                     "role grant wide a/b/ -e default --verbs write",
                     "role grant wide a/ -e default --verbs write"):
            self.output(line)
        for line, said in (("secret configure typo max_versions=3", "no secret typo"),
                           ("approle put nobody", "no user nobody"),
                           ("quota set user typo --rate 1", "no user typo"),
                           ("role revoke wide a/ -e default --verbs write", "on a longer prefix")):
            self.assertIn(said, self.stderr(line, 0))
        self.assertEqual(self.stderr("secret configure gone max_versions=3", 0), "")

    def test_a_rollback_of_unknown_names_is_refused(self):
        self.output("environment set heir --parent default")
        for kind, rollback, value in (("config", "rollback", "%d"),
                                      ("flag", "flag rollback", "'{\"percentage\": %d}'")):
            self.output("%s set back %s" % (kind, value % 1))
            then = self.output(kind + " history back").split()[0]
            self.output("%s set back %s" % (kind, value % 2))
            for rest in then + " bakc", "1m bakc other --json", then + " back -e heir":
                self.assertIn("has no history", self.stderr("%s %s" % (rollback, rest), 1))
            start = "%s %s " % (rollback, then)
            self.assertIn('prefix "bakc"', self.stderr(start + "bakc --prefix", 0))
            self.assertIn("did you mean heir?", self.stderr(start + "--prefix -e hier", 1))
            self.assertIn("warning: %s bakc has" % kind, self.stderr(start + "back bakc", 0))
            for rest in "back", "back --prefix":
                self.assertEqual(self.stderr(start + rest, 0), "")
            diff = rollback.replace("rollback", "diff --from " + then)
            self.assertIn("bakc has no history", self.stderr(diff + " bakc", 0))
            self.assertEqual(self.stderr(diff + " back", 0), "")

    def test_a_prerequisite_that_cannot_be_met_gets_a_warning(self):
        self.output("flag set short '{\"percentage\": 5}'")
        self.output("flag set long '%s'" % json.dumps({"variants": {"a": 1, "b": 2}}))
        for flag, variant, said in (("short", "On", 'no variant "On"; use one of: on, off'),
                                    ("long", "on", "one of: a, b"), ("none", "on", "such a flag"),
                                    ("short", "on", "^$"), ("long", "b", "^$")):
            text = json.dumps({"enabled": True,
                               "prerequisites": [{"flag": flag, "variant": variant}]})
            self.assertRegex(self.stderr("flag set needy --force '%s'" % text, 0), said)

    def test_a_password_is_given_once(self):
        add = "user add dora:x --new-password-file password"
        self.assertEqual(self.output(add + " --dry-run"), "dry run: would add user dora:x\n")
        self.assertIn("part of the user's name", self.stderr(add, 0))
        self.assertEqual(self.stderr(add.replace("add", "passwd"), 0), "")
        self.output("user add eve:first")
        self.assertIn("user passwd eve: NAME:PASSWORD and --new-password-file exclude",
                      self.stderr("user passwd eve:x --new-password-file password", 2))
        self.assertIn("user get eve:...: ", self.stderr("user get eve:x", 1))

    def test_of_the_sdks_variables_only_the_environment_applies(self):
        self.output("environment set sdk")
        names = ["CONFMAN_" + name for name in ("ENVIRONMENT", "CACHE_FILE", "CLIENT", "INSTANCE")]
        self.enterContext(mock.patch.dict(os.environ, dict.fromkeys(names, "sdk")))
        for line in ("config set v 1", "config list -e default", "put v 1",
                     "run --prefix v -e default --cache-file= -- true"):
            self.assertNotIn("has no effect", self.stderr(line, 0))
        self.assertEqual(self.output("config get v -e sdk"), "1\n")
        self.stderr("config get v -e default", 1)

    def test_mistakes_are_named_with_the_next_step(self):
        for line in ("environment set stage", "config set there 1 -e stage", "secret put m a=1",
                     "secret put m a=2", "secret put m a=3", "secret destroy m --versions 1",
                     "secret delete m"):
            self.output(line)
        self.assertIn('"value":"1"', self.output("-estage -ojson config get there"))
        with open(self.fixture.folder + "/bad.yaml", "w", encoding="utf-8") as f:
            f.write("a: [1,\n")
        for line, status, said in (
                ("get configs", 1, "get configs: no key found; try --prefix"),
                ("backup", 2, "use confman snapshot"), ("help review", 2, "confman draft"),
                ("get none --prefix --stream", 1, "no key found in this range"),
                ("config get there -e stgae", 1, "stgae does not exist; did you mean stage?"),
                ("environment set e --parent typo", 1, "there is no environment typo"),
                ("flag enable f -e stgae", 1, "did you mean stage?"),
                ("rollback app/timeout v1", 2, '"app/timeout" matches no revision'),
                ("apply bad.yaml", 2, "; correct the text at or before that place"),
                ("secret get m", 1, "`confman secret undelete m --versions 3` restores it"),
                ("secret get m --version 1", 1, "its version 1 is destroyed"),
                ("secret get m --version 9", 1, "m exists, but its version 9 does not"),
                ("put k v --lease 1234", 1, "put k with --lease 1234: "),
                ("-env stage config list", 2, "did you mean --environment?"),
                ("service register web 1 --tags a --tags b", 2, "--tags a,b"),
                ("service register web 1 --metadata a=1 --metadata a=2", 2, "a is given twice")):
            with self.subTest(line):
                self.assertIn(said, self.stderr(line, status))

    def test_a_listed_environment_can_be_read(self):
        self.output("put confman/config/listed/k 1")
        self.assertEqual(self.output("environment get listed"), "listed\t-\n")
        self.assertIn("no such environment;", self.stderr("environment get list", 1))

    def test_timeline_applies_all_its_times(self):
        self.output("config set dated 1")
        self.assertIn("dated", self.output("timeline --around 1m --since 2020-01-01"))
        self.assertNotIn("dated", self.output("timeline --around 1m --until 2020-01-01"))
        self.assertIn("no effect without --around", self.stderr("timeline --minutes 5", 2))
        self.stderr("timeline --since 2020-02-31", 1)

    def test_global_options_do_not_hide_members(self):
        for line in "status", "member list":
            self.assertIn("state=up", self.output(line + " --consistency serializable"))
        self.assertIn("--user has no effect", self.stderr("whoami --user a:b --token t", 0))

    def test_a_failed_list_prints_no_heading(self):
        self.stderr("flag list -e 'a b'", 1)
        self.stderr("deliveries --state none", 1)

    def test_a_skipped_endpoint_is_reported_once(self):
        endpoints = "127.0.0.1:%d,%s" % (free_port(), self.fixture.node.endpoint)
        self.assertEqual(self.stderr("config set k 1", 0, endpoints).count("cannot connect"), 1)

    def test_an_unstarted_member_is_removed_by_name(self):
        add = "member add %s --learner --peer 127.0.0.1:%d"
        self.output(add % ("n2", free_port()))
        self.output("member remove n2")
        taken = json.loads(self.output("member list --json"))["members"][0]["name"]
        self.output(add % (taken, free_port()))
        self.output(re.search("run: confman (.*)", self.stderr("member remove n2", 2)).group(1))
        self.assertEqual(len(self.output("member list").splitlines()), 1)

    def test_completion_before_a_command(self):
        self.assertEqual(self.output("__complete -o ''"), "table\njson\n")
        self.assertEqual(self.output("__complete help fla"), "flag\n")

    def test_hints_name_options_that_exist(self):
        table = verbs()
        with open(ROOT + "/src/cli/refusal.c", encoding="utf-8") as f:
            hints = re.findall(r"`confman ([a-z -]+?)(?: [A-Z]+)* --([a-z-]+)", f.read())
        self.assertTrue(hints)
        for verb, option in hints:
            self.assertIn(option, table[verb].options)
