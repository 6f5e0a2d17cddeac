"""Commands that replace or delete a range leave the keys below confman/ alone, unless named."""
import json
import subprocess

from lib.command import CommandTest
from lib.node import Node, confman_bin, wait_until
from lib.seal import sealed_node


class WithOwnKeys(CommandTest):
    def setUp(self):
        super().setUp()
        self.cli("secret", "put", "db", "password=target")
        self.cli("config", "set", "timeout", "30")
        self.before = self.own_keys()

    def own_keys(self):
        return self.cli("get", "confman/n", "--range-end", "confman0", "--output", "json") \
            .split('"kvs"')[1], self.cli("config", "list")

    def assert_own_keys_kept(self):
        self.assertEqual(self.own_keys(), self.before)
        self.assertEqual(self.cli("secret", "get", "db"), "password=target\n")


class Mirror(WithOwnKeys):
    def setUp(self):
        super().setUp()
        self.source = self.enterContext(sealed_node())
        self.cli("secret", "put", "db", "password=source", node=self.source)
        self.cli("config", "set", "timeout", "99", node=self.source)
        self.cli("put", "a", "new", node=self.source)

    def mirror(self, *words, status=0):
        return self.attempt("mirror", self.source.endpoint, "--until-caught-up", *words,
                            status=status)

    def test_own_keys_need_no_overwrite(self):
        done = self.mirror()
        self.assertIn("are not mirrored", done.stderr)
        self.assertIn("except that confman/ was not copied", done.stdout)
        self.assertEqual(self.cli("get", "a"), "a\nnew\n")
        self.assert_own_keys_kept()

    def test_refusal_says_what_overwrite_does(self):
        for key in ("a", "b", "z"):
            self.cli("put", key, "old")
        self.assertIn("would delete 2 of them, such as b, and replace the value of 1, such as a",
                      self.mirror(status=1).stderr)
        self.assertEqual(self.cli("get", "a"), "a\nold\n")
        self.mirror("--overwrite")
        self.attempt("get", "z", status=1)
        self.assert_own_keys_kept()

    def test_a_prefix_that_merely_includes_them(self):
        self.mirror("--source-prefix", "conf", "--overwrite")
        self.assert_own_keys_kept()

    def test_overwrite_refuses_a_prefix_with_secrets_or_their_keys(self):
        for prefix in "confman/", "confman/secret/", "confman/seal":
            self.assertIn("nothing was changed",
                          self.mirror("--source-prefix", prefix, "--overwrite", status=1).stderr)
        self.assert_own_keys_kept()

    def test_following(self):
        process = self.enterContext(subprocess.Popen(
            [confman_bin(), "mirror", self.source.endpoint, "--endpoint", self.node.endpoint],
            stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True))
        self.addCleanup(process.terminate)
        self.assertIn("following", process.stdout.readline())
        self.cli("config", "set", "timeout", "100", node=self.source)
        self.cli("secret", "remove", "db", node=self.source)
        self.cli("put", "last", "1", node=self.source)
        wait_until(lambda: self.http("GET", "/v1/keys/last").status == 200, 60, "it is mirrored")
        self.assert_own_keys_kept()

    def test_named_keys_are_mirrored(self):
        done = self.mirror("--source-prefix", "confman/secret/other/", "--mark", "secrets")
        self.assertIn("unreadable without the source's encryption keys", done.stderr)
        done = self.mirror("--source-prefix", "confman/config/", "--overwrite")
        self.assertIn("configs become strings", done.stderr)
        done = self.mirror("--source-prefix", "confman/config/", "--force")
        self.assertNotIn("warning", done.stderr)
        self.assertIn("the types of configs were not copied", done.stdout)
        self.assertEqual(self.cli("config", "get", "timeout"), "99\n")

    def test_configs_are_copied_before_their_references_and_without_their_environment(self):
        self.source.add_environments("prod")
        self.cli("config", "set", "z/host", "db", "-e", "prod", node=self.source)
        self.cli("config", "set", "a/url", "pg://${z/host}", "-e", "prod", node=self.source)
        # These put the two configs into different transactions of the copy.
        self.cli("import", "-", "--format", "json", "-e", "prod", node=self.source,
                 text=json.dumps({"m/%04d" % i: "x" for i in range(1200)}))
        self.mirror("--source-prefix", "confman/config/prod/", "--force")
        self.assertEqual(self.node.rest.get("config/a/url?environment=prod&resolve=true")["value"],
                         "pg://db")
        self.assertEqual(self.cli("config", "list", "-e", "prod"),
                         self.cli("config", "list", "-e", "prod", node=self.source))
        self.cli("schema", "set", "q", '{"maxLength": 1}')
        self.cli("config", "set", "q", "long", "-e", "prod", node=self.source)
        self.assertIn("at most", self.mirror("--source-prefix", "confman/config/prod/", "--force",
                                             status=1).stderr)
        # Other raw writes are still checked.
        self.attempt("put", "confman/config/prod/a/url", "${z/missing}", status=1)

    def test_a_mark_vouches_only_for_its_own_range(self):
        self.mirror("--source-prefix", "a")
        self.cli("put", "b", "mine")
        self.cli("put", "b", "theirs", node=self.source)
        self.assertIn("other prefixes", self.mirror(status=1).stderr)
        self.assertEqual(self.cli("get", "b"), "b\nmine\n")

    def test_a_mark_without_a_range_is_resumed(self):
        self.mirror()
        cluster, revision, *_ = self.cli("get", "confman/mirror", "--print-value-only").split()
        self.cli("put", "confman/mirror", cluster + " " + revision)
        self.cli("put", "a", "newer", node=self.source)
        self.mirror()
        self.assertEqual(self.cli("get", "a"), "a\nnewer\n")


class Delete(WithOwnKeys):
    def test_ranges_that_include_them_are_refused(self):
        for words in (("", "--prefix"), ("c", "--prefix"), ("a", "--from-key"),
                      ("a", "--range-end", "confman/t"), ("confman/", "--prefix"),
                      ("confman/se", "--prefix"), ("confman/config/", "--from-key"),
                      ("confman/secret/", "--from-key"), ("confman/sec", "--prefix"),
                      ("confman/seal", "--range-end", "confman/secret0")):
            self.assertIn("--force", self.attempt("del", *words, status=1).stderr)
        self.attempt("txn", text="\ndel c --prefix\n", status=1)
        self.assert_own_keys_kept()

    def test_other_key_material_is_protected_unless_it_is_named(self):
        self.cli("mesh", "init")
        self.assertIn("the CA of the mesh",
                      self.attempt("del", "confman/m", "--prefix", status=1).stderr)
        self.assertEqual(self.cli("del", "confman/secret/", "--prefix"), "1\n")

    def test_everything_on_a_server_without_a_seal(self):
        node = self.enterContext(Node())
        self.cli("config", "set", "timeout", "30", node=node)
        self.cli("del", "", "--prefix", node=node)
        self.assertEqual(self.attempt("get", "", "--prefix", node=node, status=1).stdout, "")

    def test_other_ranges_named_keys_and_force(self):
        self.cli("put", "a", "1")
        self.assertEqual(self.cli("del", "a", "--range-end", "confman/"), "1\n")
        self.assertEqual(self.cli("del", "confman/config/", "--prefix"), "1\n")
        self.cli("del", "", "--prefix", "--force")
        self.attempt("secret", "get", "db", status=1)
