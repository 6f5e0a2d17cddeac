"""`make run` and `make demo` do what they and the manual say, and the README's figures agree."""
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import unittest

import pytest

from lib.node import ROOT, Node, confman_bin, confman_only, free_port, wait_until

PORTS = 15
SECONDS = 120
README = pathlib.Path(ROOT, "README.md").read_text(encoding="utf-8")


def consecutive_free_ports():
    while True:
        ports = [free_port() for _ in range(PORTS)]
        if ports[-1] - ports[0] == PORTS - 1:
            return ports[0]


def outline(output):
    """The first and the last line, without what differs between runs: ID, time and instance."""
    lines = output.strip().splitlines()
    return [re.sub(r"^\S+|\(\S+/\S+\)", "", line) for line in (lines[0], lines[-1])]


@confman_only
class Readme(unittest.TestCase):
    def test_figures_come_from_the_performance_page(self):
        measured = pathlib.Path(ROOT, "docs/reference/performance.md").read_text(encoding="utf-8")
        section = README.split("\n## Performance\n")[1].split("\n## ")[0]
        figures = re.findall(r"\| (\d[\d,]*(?: ms)?)", section)
        self.assertTrue(figures)
        self.assertEqual([f for f in figures if f not in measured], [])

    def test_the_commands_that_make_run_suggests(self):
        """The script starts a stand-in for the server, which would open the usual ports."""
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "contrib").mkdir()
        script = shutil.copy(pathlib.Path(ROOT, "contrib/run"), folder / "contrib")
        binary = folder / "confman"
        binary.symlink_to(shutil.which("true") or "")
        port, env = free_port(), dict(PATH=os.environ["PATH"], HOME=str(folder))
        printed = subprocess.check_output([script], env=dict(env, PORT=str(port)), text=True)
        commands = printed.split("another terminal:\n")[1].split("\n\n")[0]
        binary.unlink()
        binary.symlink_to(os.path.abspath(confman_bin()))
        with Node() as node:
            commands = commands.replace("127.0.0.1:%d" % port, node.endpoint)
            output = subprocess.check_output(["sh", "-ec", commands], env=env, text=True,
                                             timeout=SECONDS)
        self.assertEqual(output.splitlines()[-1], "hello")

    def test_the_demo_refuses_arguments(self):
        done = subprocess.run([os.path.join(ROOT, "contrib/demo"), "--help"], check=False,
                              env=dict(os.environ, CONFMAN_BIN="false", PORT=str(free_port())),
                              capture_output=True, timeout=SECONDS)
        self.assertEqual((done.returncode, done.stderr[:6]), (2, b"usage:"))

    def test_the_demo_cleans_up_when_its_terminal_closes(self):
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        env = dict(os.environ, CONFMAN_BIN=confman_bin(), PORT=str(consecutive_free_ports()),
                   TMPDIR=str(folder))
        with subprocess.Popen([os.path.join(ROOT, "contrib/demo")], env=env, start_new_session=True,
                              preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL)
                              ) as demo:
            try:
                wait_until(lambda: any(log.stat().st_size for log in folder.glob("*/n3.log")),
                           SECONDS, "the members start")
            finally:
                os.killpg(demo.pid, signal.SIGHUP)
                demo.wait(SECONDS)
        self.assertEqual((demo.returncode, os.listdir(folder)), (0, []))

    @pytest.mark.check
    def test_the_demo_stops_the_bad_config_and_the_harmful_flag(self):
        page = pathlib.Path(ROOT, "docs/configs/rollouts.md").read_text(encoding="utf-8")
        command, shown = re.search(r"```console\n\$ \./confman (.*?)\n(.*?)```", page,
                                   re.S).groups()
        port, folder = consecutive_free_ports(), self.enterContext(tempfile.TemporaryDirectory())
        env = dict(os.environ, CONFMAN_BIN=confman_bin(), PORT=str(port), TMPDIR=folder)

        def confman(words):
            return subprocess.run([confman_bin(), *shlex.split(words), "--timeout", "60s",
                                   "--endpoint", "127.0.0.1:%d" % port], text=True, check=False,
                                  capture_output=True, timeout=SECONDS)

        with subprocess.Popen([os.path.join(ROOT, "contrib/demo")], env=env, text=True,
                              stdout=subprocess.PIPE) as demo:
            try:
                self.assertIn("The demo is running", demo.stdout.readline())
                rollout = confman(command)
                self.assertEqual(rollout.returncode, 1, rollout.stderr)
                self.assertEqual(outline(rollout.stdout), outline(shown))
                self.assertNotIn("wave 2", rollout.stdout)
                self.assertEqual(confman("config get shop/workers --environment prod").stdout,
                                 "4\n")
                verdict = next(line for line in demo.stdout if "rolled back: " in line)
                self.assertRegex(verdict, r"checkout-failed .*%.*%")
            finally:
                demo.send_signal(signal.SIGTERM)
                demo.communicate(timeout=SECONDS)
        self.assertEqual((demo.returncode, os.listdir(folder)), (0, []))
