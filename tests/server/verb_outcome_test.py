"""A verb that cannot do what it was asked says so, and names the next step."""
import json
import re
import shlex
import unittest

from lib.node import ROOT, confman_only, free_port
from lib.seal import sealed_node
from lib.verbs import Fixture, verbs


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

    def test_role_revoke_reports_access_that_remains(self):
        self.output("role add r")
        self.output("role grant r app/ -e prod --verbs write")
        for verb in "write", "read", "put":
            self.assertIn('nothing was revoked: role r keeps access to "app/db/"',
                          self.stderr("role revoke r app/db/ -e prod --verbs " + verb, 1))
        self.assertIn('has no grant on "app/" with --environment prd',
                      self.stderr("role revoke r app/ -e prd --verbs write", 0))
        self.output("role grant r app/db/ -e prod --verbs write")
        self.assertIn("warning: role r keeps access",
                      self.stderr("role revoke r app/db/ -e prod --verbs write", 0))
        self.assertEqual(self.stderr("role revoke r app/ -e prod --verbs write", 0), "")
        self.output("role grant r app/ -e prod --verbs write")
        self.assertIn("loses write too", self.stderr("role revoke r app/ -e prod --verbs put", 0))

    def test_flag_enable_lifts_every_switch(self):
        for off in {"kill": True}, {"enabled": False}, {"state": "DISABLED"}:
            with self.subTest(off):
                self.output("flag set f '%s'" % json.dumps({"percentage": 100, **off}))
                self.assertNotIn("ENABLED", self.output("flag list"))
                self.output("flag enable f")
                self.assertRegex(self.output("flag eval f targetingKey=a"), "^true\t")

    def test_flag_set_explains_a_definition_that_is_not_json(self):
        self.assertIn("is not JSON", self.stderr("flag set g '{percentage: 10}'", 1))

    def test_a_missing_version_of_a_secret_gets_a_warning(self):
        self.output("secret put s a=1")
        for verb in "delete", "undelete", "destroy":
            self.assertEqual(re.findall(r"has no version (\d+)",
                                        self.stderr("secret %s s --versions 8,1,9" % verb, 0)),
                             ["8", "9"])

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
                           ("secret undelete gone --versions 1", "is destroyed"),
                           ("secret configure gone", "no setting"),
                           ("approle delete typo", "no approle typo"),
                           ("quota set user typo --rate 1", "no user typo"),
                           ("environment set e --parent typo", "typo does not exist"),
                           ("role revoke wide a/ -e default --verbs write", 'grant on "a/b/"')):
            self.assertIn(said, self.stderr(line, 0))
        self.assertEqual(self.stderr("secret configure gone max_versions=3", 0), "")

    def test_a_listed_environment_can_be_read(self):
        self.output("config set k 1 -elisted")
        self.assertEqual(self.output("environment get listed"), "listed\t-\n")
        self.assertIn("no such environment;", self.stderr("environment get list", 1))

    def test_timeline_applies_all_its_times(self):
        self.output("config set dated 1")
        self.assertIn("dated", self.output("timeline --around 1m --since 2020-01-01"))
        self.assertNotIn("dated", self.output("timeline --around 1m --until 2020-01-01"))
        self.assertIn("no effect without --around", self.stderr("timeline --minutes 5", 0))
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
