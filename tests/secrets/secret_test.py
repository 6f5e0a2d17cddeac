"""Secrets: put, read, versions, who may; and that no clear text is anywhere on the disk."""
import json
import os
import subprocess
import unittest
import urllib.parse

from lib.node import Node, confman_bin, target
from lib.seal import make_key, sealed_node


@unittest.skipIf(target() != "confman", "etcd has no secrets")
class SecretTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = sealed_node()
        cls.audit = os.path.join(cls.node.folder, "audit")
        cls.node.args += ["--audit-log", cls.audit]
        cls.node.start()
        cls.rest = cls.node.rest
        cls.cli = cls.node.cli

    @classmethod
    def tearDownClass(cls):
        cls.node.close()

    def put(self, path, status=200, **data):
        return self.rest.expect(status, "PUT", "secrets/" + path, {"data": data}).json

    def test_numbers_keep_their_digits(self):
        """Put, read, patched; what a program and a config get of them, too."""
        text = '{"rate": 1.10, "long": 123456789012345678901234567890, "tiny": 1e-400}'
        self.cli.must("secret", "put", "digits", "-", stdin=text)
        lines = ["rate=1.10", "long=123456789012345678901234567890", "tiny=1e-400"]
        self.assertEqual(self.cli.expect(0, "secret", "get", "digits").output.splitlines(), lines)
        a = self.rest.ask("POST", "secrets/digits?action=patch", b'{"data": {"rate": 2.50}}')
        self.assertEqual(a.status, 200, a)
        lines[0] = "rate=2.50"
        self.assertEqual(self.cli.expect(0, "secret", "get", "digits").output.splitlines(), lines)
        told = self.cli.expect(0, "run", "--secret", "digits#rate=RATE", "--secret",
                               "digits#long=LONG", "--prefix", "digits/", "--", "sh",
                               "-c", 'echo "$RATE $LONG"').output
        self.assertIn("2.50 123456789012345678901234567890", told)
        self.rest.expect(201, "PUT", "config/digits", {"value": "${secret:secret/digits#rate}"})
        self.assertEqual(self.rest.get("config/digits?resolve=true")["value"], "2.50")

    def test_versions(self):
        self.assertEqual(self.put("v/a", user="ann", n=1)["version"], 1)
        self.assertEqual(self.put("v/a", user="bob")["version"], 2)
        self.assertEqual(self.rest.get("secrets/v/a")["data"], {"user": "bob"})
        one = self.rest.get("secrets/v/a?version=1")
        self.assertEqual((one["data"], one["version"]), ({"user": "ann", "n": 1}, 1))
        self.rest.expect(404, "GET", "secrets/v/a?version=3")
        self.rest.expect(404, "GET", "secrets/v/none")
        known = self.rest.get("secrets/v/a?metadata=true")
        self.assertEqual([v["version"] for v in known["versions"]], [1, 2])
        self.assertNotIn("data", json.dumps(known))

    def test_check_and_set(self):
        self.rest.expect(412, "PUT", "secrets/cas?version=1", {"data": {}})
        self.rest.expect(200, "PUT", "secrets/cas?version=0", {"data": {"a": 1}})
        self.rest.expect(412, "PUT", "secrets/cas?version=0", {"data": {"a": 2}})
        self.rest.expect(200, "PUT", "secrets/cas?version=1", {"data": {"a": 2}})
        self.rest.expect(200, "POST", "secrets/cas?action=configure", {"check_required": True})
        self.put("cas", status=412, a=3)
        self.assertEqual(self.rest.get("secrets/cas")["data"], {"a": 2})

    def test_delete_undelete_destroy_remove(self):
        self.put("d", a=1)
        self.rest.expect(200, "DELETE", "secrets/d")
        self.rest.expect(404, "GET", "secrets/d")
        self.rest.expect(200, "POST", "secrets/d?action=undelete&versions=1", {})
        self.rest.expect(200, "GET", "secrets/d")
        self.rest.expect(200, "POST", "secrets/d?action=destroy&versions=1", {})
        self.rest.expect(404, "POST", "secrets/d?action=undelete&versions=1", {})
        self.rest.expect(404, "GET", "secrets/d")
        self.rest.expect(200, "DELETE", "secrets/d?all=true")
        self.rest.expect(404, "GET", "secrets/d?metadata=true")

    def test_quota_of_versions(self):
        self.put("q", a=0)
        self.rest.expect(200, "POST", "secrets/q?action=configure", {"max_versions": 2})
        for i in range(4):
            self.put("q", a=i)
        known = self.rest.get("secrets/q?metadata=true")
        self.assertEqual([v["version"] for v in known["versions"]], [4, 5])

    def test_refused(self):
        self.put("r", status=413, a="x" * 70000)
        self.rest.expect(400, "PUT", "secrets/r", {"data": 5})
        self.rest.expect(400, "PUT", "secrets/r", {})
        for path in ("secrets/", "secrets/a//b", "secrets/%00", "secrets/r?namespace=a/b",
                     "secrets/r?versions=x", "secrets/r?what=1", "secrets/%zz"):
            self.rest.expect(400, "GET", path)
        self.rest.expect(400, "POST", "secrets/r?action=nothing", {})

    def test_list_and_namespaces(self):
        self.put("l/a", a=1)
        self.put("l/b/c", a=1)
        self.put("l/b/d", a=1)
        self.rest.expect(200, "PUT", "secrets/l/z?namespace=other", {"data": {}})
        self.assertEqual(self.rest.get("secrets?prefix=l")["names"], ["a", "b/"])
        self.assertEqual(self.rest.get("secrets?namespace=other")["names"], ["l/"])

    def test_patch_and_configure(self):
        self.put("pc", a=1, b={"c": 2, "d": 3})
        self.assertEqual(
            self.rest.expect(200, "POST", "secrets/pc?action=patch&version=1",
                             {"data": {"b": {"c": None}, "e": "f"}}).json["version"], 2)
        self.assertEqual(self.rest.get("secrets/pc")["data"], {"a": 1, "b": {"d": 3}, "e": "f"})
        self.rest.expect(412, "POST", "secrets/pc?action=patch&version=1", {"data": {"x": 1}})
        self.rest.expect(404, "POST", "secrets/pc-none?action=patch", {"data": {"x": 1}})
        self.rest.expect(200, "POST", "secrets/pc?action=configure",
                         {"custom": {"owner": "red"}, "delete_after_s": 3600})
        known = self.rest.get("secrets/pc?metadata=true")
        self.assertEqual((known["custom"], known["delete_after_s"]), ({"owner": "red"}, 3600))
        self.put("pc", a=2)
        self.assertIn("deletes_at_ms", self.rest.get("secrets/pc"))
        for wrong in ({"custom": {"a": 1}}, {"delete_after_s": -1}, {"max_versions": 101},
                      {"check_required": 1}, {"custom": {"a": "x" * 20000}}):
            self.rest.expect(400, "POST", "secrets/pc?action=configure", wrong)
        self.cli.must("secret", "configure", "max_versions=2", "reason_required=true",
                      "--namespace", "strict")
        self.assertTrue(self.rest.get("secrets?metadata=true&namespace=strict")["reason_required"])
        self.cli.must("secret", "put", "x", "a=1", "--namespace", "strict")
        self.assertIn("reason",
                      self.cli.expect(1, "secret", "get", "x", "--namespace", "strict").output)
        self.cli.must("secret", "get", "x", "--namespace", "strict", "--reason", "test")
        self.cli.expect(2, "secret", "configure", "x", "max_versions=two")

    def test_approles(self):
        self.cli.must("approle", "put", "billing", "--ttl", "600")
        self.assertEqual(self.cli.expect(0, "approle", "list").output, "billing\n")
        self.assertRegex(
            self.cli.expect(0, "approle", "role-id", "billing").output, r"role_id  \S+\.billing\n")
        self.assertIn("secret_id", self.cli.expect(0, "approle", "secret-id", "billing").output)
        self.assertIn("token_ttl  600", self.cli.expect(0, "approle", "get", "billing").output)
        self.cli.must("approle", "delete", "billing")
        self.cli.expect(1, "approle", "get", "billing")
        self.cli.expect(1, "approle", "put", "a/b")
        self.cli.expect(2, "approle", "put")

    def test_rotate(self):
        self.rest.expect(200, "PUT", "secrets/k?namespace=rot", {"data": {"a": 1}})
        self.assertEqual(
            self.rest.expect(200, "POST", "secrets?action=rotate&namespace=rot",
                             {}).json["key_version"], 2)
        self.assertEqual(
            self.rest.expect(200, "PUT", "secrets/k?namespace=rot",
                             {"data": {"a": 2}}).json["key_version"], 2)
        for version in (1, 2):
            self.assertEqual(
                self.rest.get("secrets/k?namespace=rot&version=%d" % version)["data"],
                {"a": version})

    def test_many_writers(self):
        self.put("many", a=0)
        writers = [subprocess.Popen([confman_bin(), "secret", "put", "many", "a=%d" % i,
                                     "--endpoint", self.node.endpoint],
                                    stdout=subprocess.DEVNULL) for i in range(6)]
        self.assertEqual([w.wait(30) for w in writers], [0] * 6)
        self.assertEqual(self.rest.get("secrets/many")["version"], 7)

    def test_cli(self):
        self.assertEqual(
            self.cli.expect(0, "secret", "put", "cli/x", "user=ann", "pw=-", stdin="a=b\n").output,
            "version 1\n")
        self.assertEqual(
            self.cli.expect(0, "secret", "get", "cli/x").output, "user=ann\npw=a=b\n\n")
        self.cli.must("secret", "put", "cli/x", "-", "--version", "1", stdin='{"deep": {"a": 1}}')
        self.assertEqual(self.cli.expect(0, "secret", "get", "cli/x").output, 'deep={"a":1}\n')
        self.assertIn("not the one",
                      self.cli.expect(1, "secret", "put", "cli/x", "a=1", "--version", "1").output)
        self.assertEqual(self.cli.expect(0, "secret", "list", "cli").output, "x\n")
        self.cli.must("secret", "destroy", "cli/x", "--versions", "1")
        self.assertIn("destroyed", self.cli.expect(0, "secret", "versions", "cli/x").output)
        self.cli.must("secret", "delete", "cli/x")
        self.cli.expect(1, "secret", "get", "cli/x")
        self.cli.must("secret", "remove", "cli/x")
        self.assertIn("sealed       no", self.cli.expect(0, "seal", "status").output)
        self.cli.expect(2, "secret", "destroy", "cli/x")
        self.cli.expect(2, "secret", "burn", "x")

    def test_reads_are_audited(self):
        self.put("audited", a=1)
        self.rest.expect(200, "GET", "secrets/audited?reason=" + urllib.parse.quote("pager, 3 am"))
        self.put("audited", a=2)
        self.rest.get("audit")  # It is answered once the earlier lines are in the file.
        with open(self.audit, encoding="utf-8") as f:
            lines = [json.loads(line) for line in f]
        reads = [x for x in lines if x.get("path") == "audited"]
        self.assertEqual([(x["request"], x["reason"], x["version"]) for x in reads],
                         [("secret_read", "pager, 3 am", 1)])

    def test_fields_are_listed_without_values_and_the_log_names_versions(self):
        self.assertIs(self.rest.get("me")["audited"], True)
        self.put("shaped", a="hunter2")
        self.put("shaped", a="hunter2", b=1.50, c=[1], d={"e": None, "f": True})
        found = self.rest.get("secrets/shaped?fields=true")
        self.assertNotIn("data", found)
        self.assertEqual(found["fields"], dict(a="string", b="number", c="array",
                                               d=dict(e="null", f="boolean")))
        self.rest.expect(400, "GET", "secrets/shaped?fields=true&metadata=true")
        self.rest.expect(400, "DELETE", "secrets/other?fields=true")
        self.rest.get("secrets/shaped?version=1")
        self.rest.post("secrets/shaped?action=configure", {"max_versions": 5})
        self.rest.expect(200, "DELETE", "secrets/shaped")
        self.rest.post("secrets/shaped?action=destroy&versions=1,2", {})
        rows = self.rest.get("audit?brief=true&text=secret/shaped")["items"]
        self.assertEqual([x["summary"].replace(" secret secret/shaped", "") for x in rows[::-1]], [
            "anonymous " + x for x in (
                "set, version 1", "set, version 2", "listed fields of, version 2",
                "read, version 1", "configured", "deleted, version 2", "destroyed, versions 1, 2")])


@unittest.skipIf(target() != "confman", "etcd has no secrets")
class SealTest(unittest.TestCase):
    def test_sealed_without_the_key(self):
        with Node() as node:
            self.assertIs(node.rest.get("me")["audited"], False)
            self.assertEqual(node.rest.ask("PUT", "secrets/a", {"data": {"a": 1}}).status, 503)
            self.assertTrue(node.rest.get("seal")["sealed"])

    def test_shares(self):
        """A seal in shares, by the command line; then others in their place."""
        node = Node()
        self.addCleanup(node.close)
        node.start()

        def shares_of(told):
            return [line.split()[-1] for line in told.splitlines() if line.startswith("share ")]

        def unseal(shares):
            for share in shares:
                told = node.cli.expect(0, "seal", "unseal", "--share-file", "-",
                                       stdin=share + "\n").output
            return told

        node.cli.expect(1, "seal", "unseal", "--share-file", "-", stdin="00\n")
        node.cli.expect(1, "seal", "init", "--shares", "3", "--threshold", "5")
        old = shares_of(
            node.cli.expect(0, "seal", "init", "--shares", "4", "--threshold", "2").output)
        self.assertEqual(len(old), 4)
        node.cli.expect(1, "seal", "init")
        self.assertEqual(node.rest.ask("PUT", "secrets/a", {"data": {"a": "one"}}).status, 200)
        self.assertIn("sealed       yes", node.cli.expect(0, "seal", "seal").output)
        self.assertEqual(node.rest.ask("GET", "secrets/a").status, 503)
        self.assertIn("2 of 4 open it, 1 have come", unseal(old[2:3]))
        self.assertIn("sealed       no", unseal(old[:1]))
        new = shares_of(
            node.cli.expect(0, "seal", "init", "--renew", "--shares", "3", "--threshold",
                            "3").output)
        self.assertEqual(node.rest.get("secrets/a")["data"], {"a": "one"})
        node.stop()
        node.start()
        node.cli.must("seal", "unseal", "--share-file", "-", stdin=old[0] + "\n")
        unseal(new[1:2])
        node.cli.expect(1, "seal", "unseal", "--share-file", "-",
                        stdin=new[2] + "\n")  # one was of before
        self.assertIn("sealed       no", unseal(new))
        self.assertEqual(node.rest.get("secrets/a")["data"], {"a": "one"})
        self.assertIn("sealed       no", node.cli.expect(0, "seal", "rotate").output)

    def test_a_member_sealed_by_an_operator_is_told_to_unseal(self):
        node = sealed_node()
        self.addCleanup(node.close)
        node.start()

        self.assertEqual(node.rest.ask("PUT", "secrets/a", {"data": {"a": "one"}}).status, 200)
        self.assertIn("an operator sealed this member", node.cli.run("seal", "seal").stdout)
        advice = " ".join(node.cli.run("doctor").stdout.split())
        self.assertIn("confman seal unseal", advice)
        self.assertNotRegex(advice, "lacks|wrong seal key")
        self.assertIn("sealed       no", node.cli.run("seal", "unseal").stdout)
        self.assertEqual(node.rest.ask("GET", "secrets/a").status, 200)

    def test_another_key_is_sealed_and_the_previous_one_opens(self):
        node = sealed_node()
        self.addCleanup(node.close)
        node.start()
        self.assertEqual(node.rest.ask("PUT", "secrets/a", {"data": {"a": "old"}}).status, 200)
        node.stop()
        first, second = node.key_file, make_key(node.folder, "second.key")
        node.args = ["--seal-key-file", second]
        node.start()
        self.assertEqual(node.rest.ask("GET", "secrets/a").status, 503)
        self.assertTrue(node.rest.get("seal")["sealed"])
        self.assertEqual(node.rest.ask("PUT", "secrets/a", {"data": {"a": "x"}}).status, 503)
        (finding,) = [f for f in node.rest.get("doctor")["findings"] if f["check"] == "seal"]
        self.assertIn("is sealed, because it has an unreadable or wrong seal key", finding["title"])
        for words in ["status"], ["member", "list"]:
            self.assertRegex(node.cli.expect(0, *words).stdout, "state=up .* sealed=true")
            (member,) = json.loads(node.cli.expect(0, *words, "--json").stdout)["members"]
            self.assertEqual((member["state"], member["sealed"]), ("up", True))
        node.stop()
        node.args += ["--seal-key-file-previous", first]
        node.start()
        self.assertEqual(node.rest.get("secrets/a")["data"], {"a": "old"})
        self.assertNotIn("sealed", node.cli.expect(0, "status").stdout)
        self.assertEqual(node.rest.ask("PUT", "secrets/b", {"data": {"a": "new"}}).status, 200)
        node.stop()
        node.args = ["--seal-key-file", second]
        node.start()
        self.assertEqual(node.rest.get("secrets/a")["data"], {"a": "old"})

    def test_key_that_others_may_read_is_refused(self):
        node = sealed_node()
        self.addCleanup(node.close)
        os.chmod(node.key_file, 0o644)
        with self.assertRaises(AssertionError):
            node.start()
        with open(node.log_path, encoding="utf-8") as f:
            self.assertIn("chmod 600", f.read())
        node.process = None                          # it ended, as it should

    def test_no_clear_text_anywhere(self):
        """Markers in every field, and the key itself, searched for in every byte that is left."""
        node = sealed_node()
        self.addCleanup(node.close)
        audit = os.path.join(node.folder, "audit")
        node.args += ["--audit-log", audit, "--log-level", "debug"]
        node.start()
        markers = [b"MARKER-%d-%s" % (i, os.urandom(8).hex().encode()) for i in range(6)]
        for i, m in enumerate(markers):
            self.assertEqual(
                node.rest.ask("PUT", "secrets/m/%d" % (i % 2),
                              {"data": {"name-" + m.decode(): m.decode()}}).status, 200)
        self.assertIn(markers[5], node.rest.ask("GET", "secrets/m/1?reason=test").body)
        node.rest.ask("PUT", "secrets/m/1", b'{"data": {"broken": "%s", }' % markers[0])
        seen = node.rest.ask("GET", "/metrics").body
        seen += node.rest.ask("GET", "snapshot").body
        seen += node.rest.ask("GET", "secrets/m/1?metadata=true").body
        with open("/proc/%d/limits" % node.process.pid, encoding="utf-8") as f:
            self.assertRegex(f.read(), r"Max core file size +0 +0 ")
        node.stop()                                  # writes a checkpoint
        with open(node.key_file, "rb") as f:
            needles = markers + [f.read()]
        files = 0
        for folder, _, names in os.walk(node.folder):
            for name in names:
                path = os.path.join(folder, name)
                if path == node.key_file:
                    continue
                files += 1
                with open(path, "rb") as f:
                    seen += f.read()
        self.assertGreater(files, 3)
        self.assertIn(b"confman/secret/secret/m/1", seen)  # it was looked for in the right place
        for needle in needles:
            for form in (needle, needle.hex().encode()):
                self.assertNotIn(form, seen)
