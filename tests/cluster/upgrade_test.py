"""The script contrib/rolling-upgrade."""
import os
import re
import subprocess
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import ROOT, confman_bin

SCRIPT = os.path.join(ROOT, "contrib", "rolling-upgrade")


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
