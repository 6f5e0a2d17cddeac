"""`confman run` warns when it does not register a service."""
import subprocess

from lib.discovery import DiscoveryTest
from lib.node import confman_bin


class RunWarningsTest(DiscoveryTest):
    def run_command(self, *args):
        process = self.enterContext(subprocess.Popen(
            [confman_bin(), "run", "--endpoint", self.node.endpoint, *args, "--", "sleep", "60"],
            stderr=subprocess.PIPE, text=True))
        self.addCleanup(process.terminate)
        return process.stderr

    def test_a_refused_registration_is_reported(self):
        self.enable_auth()
        errors = self.run_command("--token", self.add_reader("app", "confman/"), "--drain", "0",
                                  "--service", "web", "--port", str(self.node.port))
        self.assertIn("permission", next(line for line in errors if "is not registered" in line))

    def test_options_that_need_a_service_are_reported(self):
        for option in "--tags", "--ns", "--drain":
            self.assertIn(option + " has no effect without --service",
                          self.run_command(option, "1").readline())
