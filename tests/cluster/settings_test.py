"""Paths in the server's settings, and warnings about probable mistakes."""
import os
import shutil
import subprocess
import unittest
from unittest import mock

from lib.node import Node, confman_bin, confman_only
from lib.web import curl


class NodeWithFile(Node):
    """Runs in its own folder, with its data directory given only by the settings file."""

    def command(self):
        return ["env", "-C", self.folder, "HOME=" + self.folder + "/home", "CONFMAN_DATADIR=x",
                os.path.abspath(confman_bin()), "server", "--listen", self.endpoint,
                "--config-file", "settings.yaml"]


@confman_only
class Settings(unittest.TestCase):
    def run_with(self, settings, *folders):
        node = NodeWithFile()
        self.addCleanup(node.close)
        for folder in ("home", *folders):
            os.makedirs(os.path.join(node.folder, folder))
        with open(node.folder + "/settings.yaml", "w", encoding="utf-16") as f:
            f.write(settings)
        node.start()
        return node

    def test_home_and_null_are_not_relative_paths(self):
        node = self.run_with("data-dir: ~/db\r\nbackup-dir: null\r\naudit-log: none\r\n")
        self.assertTrue(os.listdir(node.folder + "/home/db"))
        self.assertFalse({"~", "null", "none"} & set(os.listdir(node.folder)))
        self.assertIn("did you mean CONFMAN_DATA_DIR?", node.log_tail())

    def test_data_that_an_earlier_release_put_below_a_tilde_stays_in_use(self):
        node = self.run_with("data-dir: ~/db\n", "~/db")
        self.assertTrue(os.listdir(node.folder + "/~/db"))
        self.assertEqual(os.listdir(node.folder + "/home"), [])
        self.assertIn("data-dir is the relative path ./~/db", node.log_tail())

    def test_a_unit_that_names_no_data_directory_finds_its_state_directory(self):
        node = self.run_with("data-dir: state\n")
        curl(node.url + "/v1/keys/k", "-X", "PUT", body=b"v")
        node.stop()
        shutil.rmtree(node.data, ignore_errors=True)
        node.data = node.folder + "/state"
        with open(node.folder + "/settings.yaml", "w", encoding="ascii") as f:
            f.write("log-level: warn\n")
        with mock.patch.dict(os.environ, STATE_DIRECTORY=node.data):
            node.start()
        self.assertEqual(curl(node.url + "/v1/keys/k").status, 200)

    def test_help_shows_twenty_options_and_help_all_shows_each_once(self):
        def options(*words):
            out = subprocess.run([confman_bin(), *words], check=True, capture_output=True,
                                 text=True).stdout
            return [line.split()[0] for line in out.splitlines() if line.startswith("  --")]

        common, everything = options("help", "server"), options("server", "--help-all")
        self.assertEqual(len(common), 20)
        self.assertEqual(common, options("server", "--name", "a", "-h"))
        self.assertEqual(len(everything), len(set(everything)))
        self.assertGreater(set(everything), set(common))
