"""The tools for an upgrade: `confman doctor --upgrade` and contrib/rolling-upgrade."""
import base64
import json
import os
import re
import subprocess
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import ROOT, Node, confman_bin, confman_only
from lib.web import curl

SCRIPT = os.path.join(ROOT, "contrib", "rolling-upgrade")


@confman_only
class UpgradeCheck(unittest.TestCase):
    """`confman doctor --upgrade`, against servers that are held at the version of an older
    release."""

    def start(self, level=None):
        self.node = self.enterContext(Node(args=["--hold-level", str(level)] if level else []))

    def findings(self, *words, status=0):
        report = json.loads(self.node.cli.expect(status, "doctor", "--upgrade", "--json",
                                                 *words).stdout)
        return {f["check"]: f for f in report["findings"]}

    def test_names_only_what_the_cluster_has(self):
        self.start(9)
        self.assertEqual(set(self.findings()), {"defaults", "servers", "scripts"})
        self.node.cli.must("config", "set", "app/a", "1")
        self.node.cli.must("quota", "set", "user", "ann", "--rate", "5")
        self.node.cli.must("quota", "set", "prefix", "app/", "--max-keys", "5")
        found = self.findings()
        self.assertEqual(set(found), {"defaults", "servers", "scripts", "applications", "run",
                                      "rate_limits", "quotas"})
        self.assertEqual(found["rate_limits"]["names"], ["ann"])

    def test_data_that_must_change_is_a_warning(self):
        self.start(9)
        self.node.cli.must("user", "add", "confman-member:p")
        said = self.node.cli.expect(1, "doctor", "--upgrade").stdout
        self.assertIn("release 0.2", said)
        self.assertRegex(said, "warning .*: confman-member\n")

    def test_searches_beyond_the_first_page_and_bounds_the_names(self):
        def put(key, value):
            return {"request_put": {"key": base64.b64encode(key.encode()).decode(),
                                    "value": base64.b64encode(value).decode()}}

        self.start(9)
        for batch in range(4):
            value = b"${env:HOME}" if batch == 3 else b"$${env:HOME}"
            puts = [put("confman/config/default/%d/%02d" % (batch, i), value) for i in range(100)]
            self.assertEqual(curl(self.node.url + "/v3/kv/txn",
                                  body=json.dumps({"success": puts}).encode()).status, 200)
        found = self.findings()["env_references"]
        self.assertEqual(found["names"], ["default/3/%02d" % i for i in range(10)])
        self.assertTrue(found["more_names"])

    def test_a_newer_cluster_gets_fewer_steps(self):
        for level, checks in ((31, {"defaults", "applications"}), (None, set())):
            self.start(level)
            self.node.cli.must("config", "set", "app/a", "1")
            self.assertEqual(set(self.findings()), checks)

    def test_needs_root(self):
        self.start(9)
        for words in ("user add root:p", "user grant-role root root", "user add ann:p",
                      "auth enable"):
            self.node.cli.must(*words.split())
        self.assertIn("root",
                      self.node.cli.expect(1, "doctor", "--upgrade", "--user", "ann:p").stderr)
        self.assertEqual(self.node.cli.expect(1, "doctor", "--upgrade").stdout, "")
        self.assertIn("users", self.findings("--user", "root:p"))


@pytest.mark.cluster
@pytest.mark.check
class ScriptTest(unittest.TestCase):
    """contrib/rolling-upgrade restarts three members that ask for a login."""

    def test_missing_program_stops_it_before_any_restart(self):
        cluster = self.enterContext(Cluster(3, "confman"))
        folder = cluster.members[1].folder
        restarted = os.path.join(folder, "restarted")
        for program in (os.path.join(folder, "missing"), cluster.members[1].log_path):
            done = subprocess.run(
                [SCRIPT, "--confman", program, "--endpoints", cluster.endpoints,
                 "--restart", "touch %s; false" % restarted],
                capture_output=True, text=True, check=False)
            self.assertIn('cannot run "%s"' % program, done.stderr)
            self.assertEqual((done.returncode, os.path.exists(restarted)), (2, False))

    def test_waits_until_the_restarted_member_is_unsealed(self):
        cluster = self.enterContext(Cluster(1, "confman"))
        member = cluster.members[1]

        def seal(*words, share=None):
            return subprocess.check_output(
                [confman_bin(), "seal", *words, "--endpoint", member.endpoint, "--timeout", "60s"],
                input=share, text=True)

        shares = re.findall(r"share \d +(\w+)", seal("init", "--shares", "2", "--threshold", "2"))
        with subprocess.Popen([SCRIPT, "--endpoints", member.endpoint, "--restart", "echo restart"],
                              text=True, stdout=subprocess.PIPE) as script:
            for line in script.stdout:
                if line == "restart\n":
                    member.stop()
                    member.start()
                elif line.startswith("waiting until n1 is unsealed"):
                    for share in shares:
                        seal("unseal", "--share-file", "-", share=share)
        self.assertEqual((script.returncode, member.metrics()["confman_sealed"]), (0, 0))

    def test_a_member_that_is_already_sealed_stops_it(self) -> None:
        cluster = self.enterContext(Cluster(1, "confman"))
        member = cluster.members[1]
        for words in ["init", "--shares", "2", "--threshold", "2"], ["seal", "--yes"]:
            member.cli.must("seal", *words)
        done = subprocess.run([SCRIPT, "--endpoints", member.endpoint, "--restart", "false"],
                              capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, "is sealed(.|\n)*Nothing was restarted")

    def test_with_authentication(self):
        cluster = self.enterContext(Cluster(3, "confman"))
        cluster.etcdctl("user", "add", "root:a $b\"c")
        cluster.etcdctl("user", "grant-role", "root", "root")
        cluster.etcdctl("auth", "enable")
        path = os.path.join(cluster.members[1].folder, "password")
        with open(path, "wb") as f:
            f.write(b"a $b\"c\r\n")
        command = [SCRIPT, "--confman", confman_bin(),
                   "--endpoints", cluster.endpoints, "--restart", "echo restart {name}"]
        refused = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertIn("give --user", refused.stderr)
        restarted = []
        with subprocess.Popen(command + ["--user", "root", "--password-file", path], text=True,
                              stdout=subprocess.PIPE) as script:
            for line in script.stdout:
                if line.startswith("restart n"):
                    restarted.append(int(line[-2]))
                    cluster.members[restarted[-1]].stop()
                    cluster.members[restarted[-1]].start()
        self.assertEqual((script.returncode, sorted(restarted)), (0, [1, 2, 3]))
