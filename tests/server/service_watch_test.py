"""`confman service watch` exits if the server denies its subscription."""
import subprocess

from lib.discovery import SECONDS, DiscoveryTest
from lib.node import confman_bin


class DeniedTest(DiscoveryTest):
    def watch(self):
        process = self.enterContext(subprocess.Popen(
            [confman_bin(), "service", "watch", "web", "--endpoint", self.node.endpoint,
             "--user", "ann:pw"], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True))
        self.addCleanup(process.kill)
        return process

    def test_a_lost_or_missing_permission_is_reported(self):
        self.enable_auth()
        self.add_reader("ann", "confman/")
        running = self.watch()
        self.assertEqual(running.stdout.readline(), "none\n")
        self.must("PUT", "/v1/users/ann", {"roles": []})
        for process in running, self.watch():
            self.assertIn("permission denied", process.communicate(timeout=SECONDS)[1])
            self.assertEqual(process.returncode, 1)
