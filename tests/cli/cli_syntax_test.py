"""The syntax that all commands share, and a run of every verb against a server."""
import re

import pytest

from lib.command import CommandTest, run

# These run until they are interrupted, start servers, or would lock the other tests out.
NOT_RUN = {"watch", "lock", "elect", "cluster up", "service watch", "service sidecar",
           "service certificate", "sink run", "mirror", "auth enable", "seal seal", "login",
           "passwd", "user add", "user passwd", "region add", "member add"}


class Syntax(CommandTest):
    def run_words(self, *words):
        return run(self.node.endpoint, self.node.folder, *words)

    def test_short_forms_and_global_options(self):
        self.cli("config", "set", "k", "-e", "prod", "-5")
        listed = self.cli("config", "list", "--environment", "prod", "--output", "json")
        self.assertIn('"-5"', listed)
        self.assertEqual(self.cli("--json", "--timeout=1m", "config", "ls", "-e", "prod"), listed)
        self.assertEqual(self.cli("-o", "json", "config", "-e", "prod", "ls"), listed)
        self.cli("config", "rm", "k", "-e", "prod")
        self.assertEqual(self.cli("config", "ls", "-e", "prod"), "")

    def test_durations_and_sizes(self):
        self.cli("quota", "set", "prefix", "q/", "--max-bytes", "2GiB")
        self.assertIn(str(2 << 30), self.cli("quota", "ls"))
        self.assertIn("5400", self.cli("lease", "grant", "1h30m", "--json"))

    def test_a_harmless_option_causes_a_warning(self):
        done = self.run_words("config", "set", "w", "1", "--own")
        self.assertEqual((done.returncode, done.stdout), (0, "OK\n"))
        self.assertIn("--own has no effect on config set", done.stderr)

    @pytest.mark.check
    def test_no_verb_reads_an_option_that_it_lacks(self):
        """That aborts the command."""
        for section in self.cli("docs", "cli").split("\n## confman ")[1:]:
            for usage in re.findall(r"^\| `([^`]+)`", section, re.M) or [section.split("\n")[0]]:
                if re.match(r"[a-z-]+( [a-z][a-z-]*)*", usage).group() in NOT_RUN:
                    continue
                required = re.sub(r"\[.*|-- .*", "", usage.replace("[HOST:]", "")).split()
                words = [w.split("\\|")[0] if w.islower() else "1" for w in required]
                with self.subTest(usage):
                    done = self.run_words(*words)
                    self.assertIn(done.returncode, (0, 1, 2, 3, 4), done)
