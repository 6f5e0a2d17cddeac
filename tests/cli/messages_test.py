"""Error messages of the command line and the REST API name the subject and the next step, and only
the compatible APIs use etcd's wording."""
import json
import unittest

from lib.command import run
from lib.node import Node, confman_only
from lib.web import curl


@confman_only
class Messages(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = cls.enterClassContext(Node())

    def refused(self, *words, status=1, node=None):
        node = node or self.node
        done = run(node.endpoint, node.folder, *words)
        self.assertEqual(done.returncode, status, done)
        self.assertNotRegex(done.stderr, "etcdserver|mvcc|rpc error")
        return done.stderr

    def test_the_subject_and_the_next_step_are_named(self):
        run(self.node.endpoint, self.node.folder, "config", "set", "c", "1", "-e", "prod")
        self.assertEqual(self.refused("config", "get", "a/b", "-e", "prod"),
                         "confman: config get a/b in environment prod: there is no config with "
                         "this key\nconfman: `confman config list --environment prod` shows the "
                         "configs\n")
        self.assertIn("flag get f in environment default: ", self.refused("flag", "get", "f"))
        self.assertIn("lease revoke 7b: requested lease not found",
                      self.refused("lease", "revoke", "7b"))
        self.assertIn("rollback 999 k: ", self.refused("rollback", "999", "k"))

    def test_the_mistake_is_named_in_the_terms_of_the_command_line(self):
        self.assertIn("; correct --type", self.refused("config", "set", "n", "5", "--type", "int"))
        self.assertIn("name a KEY", self.refused("diff", status=2))
        run(self.node.endpoint, self.node.folder, "config", "set", "one", "1")
        self.assertEqual(self.refused("rollback", "v9", "one").count("version 9 is not"), 1)
        self.assertIn("--nodes must be", self.refused("cluster", "up", "--nodes", "0",
                                                      "--base-port", "65535", status=2))
        self.assertIn("No such file", self.refused("import", "missing.yaml", status=2))

    def test_habits_from_other_commands_are_redirected(self):
        for line, said in (("config rollback k", "use confman rollback"),
                           ("status -w table", "--output"), ("status --write-out=json", "--output"),
                           ("endpoint health", "confman status"),
                           ("config set k=1", "replace the = by a space"),
                           ("flag rollback f", "requires the version"),
                           ("role grant r p/ --verbs read", "exactly one of --environment"),
                           ("role grant r p/ --environment e", "--verbs read"),
                           ("config set k 1 --change-log --dry-run=true", "nothing was done"),
                           ("flag diff f --from v1", "requires a revision")):
            self.assertIn(said, self.refused(*line.split(), status=2))

    def test_a_surprising_success_is_explained(self):
        self.refused("flag", "set", "slip", '{"percentage": 10}', status=0)
        self.assertIn("with itself", self.refused("flag", "diff", "slip", status=0))
        self.assertRegex(self.refused("flag", "rollback", "1", "slip", status=0),
                         "(?s)deletes flag slip.*with v1")
        self.assertEqual(self.refused("flag", "rollback", "v1", "slip", status=0), "")
        self.refused("flag", "get", "slip", status=0)
        self.assertIn("part of the user's name",
                      self.refused("user", "add", "u:pw", "--no-password", status=0))
        self.assertIn("percentage",
                      run(self.node.endpoint, self.node.folder, "flag", "set", "--help").stdout)

    def test_values_and_passwords_are_not_repeated(self):
        run(self.node.endpoint, self.node.folder, "user", "add", "ann:first")
        for words in (("user", "add", "ann:hidden"), ("put", "k", "hidden", "--lease", "7b"),
                      ("secret", "put", "a=hidden", "b=hidden")):
            self.assertNotIn("hidden", self.refused(*words))

    def test_only_compatible_apis_use_the_texts_of_etcd(self):
        with Node() as node:
            for words in (("user", "add", "root:pw"), ("user", "grant-role", "root", "root"),
                          ("user", "add", "ann:pw"), ("auth", "enable")):
                self.assertEqual(run(node.endpoint, node.folder, *words).returncode, 0)
            problem = curl(node.url + "/v1/config/k").json
            self.assertEqual((problem["status"], problem["code"]), (401, "user_empty"))
            self.assertIn("authentication is required", problem["detail"])
            self.assertNotIn("etcdserver", problem["detail"])
            gateway = curl(node.url + "/v3/kv/range", body=json.dumps({"key": "aw=="}).encode())
            self.assertEqual(gateway.json["message"], "etcdserver: user name is empty")
            self.assertEqual(curl(node.url + "/eureka/apps/A").json["detail"],
                             "etcdserver: user name is empty")
            self.assertIn("confman login", self.refused("get", "k", node=node))
            self.assertRegex(self.refused("role", "rm", "root", "--user", "root:pw", node=node),
                             "run confman auth disable first$")
            self.assertIn("confman: the source: ", self.refused(
                "import", "etcd", "--from-endpoint", node.endpoint, "--data-dir", "imported",
                node=node))
            self.assertIn("watch k: permission denied",
                          self.refused("watch", "k", "--user", "ann:pw", node=node))
