"""contrib/rolling-upgrade restarts three members that ask for a login."""
import os
import subprocess
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import ROOT, confman_bin

pytestmark = pytest.mark.check


class ScriptTest(unittest.TestCase):
    def test_with_authentication(self):
        cluster = self.enterContext(Cluster(3, "confman"))
        cluster.etcdctl("user", "add", "root:a $b\"c")
        cluster.etcdctl("user", "grant-role", "root", "root")
        cluster.etcdctl("auth", "enable")
        path = os.path.join(cluster.members[1].folder, "password")
        with open(path, "wb") as f:
            f.write(b"a $b\"c\r\n")
        command = [os.path.join(ROOT, "contrib", "rolling-upgrade"), "--confman", confman_bin(),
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
