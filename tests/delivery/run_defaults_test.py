"""What `confman run` does without being asked: it passes no wrong value and no stranger's secret,
follows secrets, forwards signals, and keeps the access to files."""
import os
import pathlib
import pty
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest

import pytest

from lib.isolated import isolated
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.secret_kit import APPLICATION, SecretsCase, read_lines

SECONDS = 60
RELOADS = 'trap "echo hup >>$LOG" HUP; echo start >>$LOG; while :; do sleep 600 & wait; done'
SIGNALS = (signal.SIGWINCH, signal.SIGTTIN, signal.SIGTTOU, signal.SIGTSTP, signal.SIGALRM,
           signal.SIGCONT, signal.SIGPIPE, signal.SIGABRT, signal.SIGRTMIN + 3)
PRINTS_SIGNALS = """import signal
signal.pthread_sigmask(signal.SIG_BLOCK, %r)
print("up", flush=True)
while True:
    print(int(signal.sigwait(%r)), flush=True)
""" % (([int(s) for s in SIGNALS],) * 2)


class RunDefaultsTest(SecretsCase):
    def memory(self):
        folder = tempfile.mkdtemp(dir="/dev/shm")
        self.addCleanup(shutil.rmtree, folder)
        return pathlib.Path(folder)

    def write_once(self, *options):
        self.node.cli.must("run", "--prefix", self.id_ + "/", "--once", *options)

    def test_a_prefix_is_required(self):
        self.config("host", "a", "?environment=default")
        self.assertIn("--prefix ''", self.node.cli.expect(2, "run", "--", "env").stderr)
        with Node() as node:
            node.cli.must("config", "set", "app/host", "a")
            self.assertEqual(node.cli.must("run", "--prefix", "", "--", "printenv", "APP_HOST"),
                             "a\n")

    def test_a_broken_reference_is_not_passed_as_text(self):
        self.config("host", "$${HOME}")
        process = self.start(script='echo "$HOST"; exec sleep 600')
        self.assertEqual(process.stdout.readline(), "${HOME}\n")
        self.call("PUT", "/v1/config/%s-target" % self.id_, dict(value="db1"))
        self.config("host", "${%s-target}" % self.id_)
        self.assertEqual(process.stdout.readline(), "db1\n")
        self.call("DELETE", "/v1/config/%s-target?force=true" % self.id_)
        self.await_states(("failed", False))
        done = self.node.cli.expect(1, "run", "--prefix", self.id_ + "/", "--", "echo", "started")
        self.assertEqual((done.stdout, "cannot be resolved" in done.stderr), ("", True))
        self.stop(process)

    def test_a_single_instance_gets_a_rotated_secret_at_once(self):
        self.rotate("old")
        self.config("password", self.reference())
        processes = [self.start("--client", name, "--spread", "24h",
                                script='echo "$PASSWORD"; exec sleep 600') for name in "ab"]
        self.await_states(("running", False), ("running", False))
        self.rotate("new")
        for process in processes:
            self.assertEqual([process.stdout.readline() for _ in range(2)], ["old\n", "new\n"])

    def test_options_without_an_effect_are_refused(self):
        for options in (("--spread", "1s", "--on-change", "none"),
                        ("--map", "a=A", "--map", "a=B"), ("--file", "a=x", "--file", "a=y"),
                        ("--file", "a=x", "--file", "b=x")):
            self.node.cli.expect(2, "run", "--prefix", "", *options, "--", "true")

    def test_a_reload_command_cannot_deliver_a_variable(self):
        self.config("host", "a")
        self.start("--on-change", "exec:true", script=APPLICATION)
        self.await_states(("running", False))
        self.config("host", "b")
        self.await_states(("needs_restart", False))

    @pytest.mark.check
    def test_only_named_variables_matter_to_a_program_with_files(self):
        self.config("port", 80)
        self.config("host", "a")
        template = pathlib.Path(self.folder, "template")
        template.write_text("{{config.port}}", encoding="ascii")
        self.start("--on-change", "signal:HUP", "--template", f"{template}={template}.out",
                   "--map", self.id_ + "/host=HOST", script=RELOADS)
        self.await_line("start")
        self.config("unused", "x")
        self.await_line("hup")
        self.await_states(("running", False))
        self.config("host", "b")
        self.await_states(("needs_restart", False))

    def test_every_signal_is_forwarded(self):
        program = pathlib.Path(self.folder, "program.py")
        program.write_text(PRINTS_SIGNALS, encoding="ascii")
        process = self.start(script=f"exec {sys.executable} {program}")
        self.assertEqual(process.stdout.readline(), "up\n")
        for number in SIGNALS:
            process.send_signal(number)
            self.assertEqual(process.stdout.readline(), f"{int(number)}\n")

    def test_a_suspended_program_suspends_the_job(self):
        self.config("host", "a")
        shell, terminal = pty.fork()
        if not shell:
            os.execvpe("bash", ["bash", "--norc", "-i"], dict(os.environ, LOG=self.log,
                                                              HISTFILE="/dev/null"))
        self.addCleanup(os.waitpid, shell, 0)
        self.addCleanup(os.close, terminal)
        os.write(terminal, f"{confman_bin()} run --endpoint {self.node.endpoint} --prefix "
                 f"{self.id_}/ -- sh -c 'echo up >>$LOG; read l; echo $l >>$LOG'\n".encode())
        self.await_line("up")
        os.write(terminal, b"\x1a")
        shown = b""
        while b"Stopped" not in shown:
            self.assertTrue(select.select([terminal], [], [], SECONDS)[0], shown)
            shown += os.read(terminal, 4096)
        os.write(terminal, b"echo shell >>$LOG; fg\n")
        self.await_line("shell")
        os.write(terminal, b"resumed\n")
        wait_until(lambda: "resumed" in read_lines(self.log), SECONDS, "the program continues")

    def test_a_file_keeps_its_mode_but_a_secret_is_not_for_everybody(self):
        self.config("host", "a")
        self.rotate("old")
        plain, secret = self.memory() / "plain", self.memory() / "secret"
        for path in plain, secret:
            path.touch()
            path.chmod(0o644)
        options = ("--file", f"{self.id_}/host={plain}",
                   "--secret", f"{self.id_}#password={secret}")
        self.write_once(*options)
        self.assertEqual([(p.read_text(), p.stat().st_mode & 0o777) for p in (plain, secret)],
                         [("a", 0o644), ("old", 0o640)])
        self.write_once(*options, "--file-mode", "0400")
        self.assertEqual({p.stat().st_mode & 0o777 for p in (plain, secret)}, {0o400})

    @unittest.skipIf(os.geteuid(), "only root can give a file away")
    def test_a_file_keeps_its_owner_unless_anybody_could_have_planted_it(self):
        self.config("host", "a")
        for folder_mode, expected in (0o755, (33, 33, 0o644)), (0o1777, (0, 0, 0o600)):
            path = self.memory() / "file"
            path.parent.chmod(folder_mode)
            path.touch()
            path.chmod(0o644)
            os.chown(path, 33, 33)
            self.write_once("--file", f"{self.id_}/host={path}")
            found = path.stat()
            self.assertEqual((found.st_uid, found.st_gid, found.st_mode & 0o777), expected)


@pytest.mark.check
@confman_only
class MountedFileTest(unittest.TestCase):
    @isolated
    def test_a_mounted_file_is_overwritten(self):
        with Node() as node:
            source, target = (pathlib.Path(node.folder, name) for name in ("source", "target"))
            source.write_text("a longer text", encoding="ascii")
            target.touch()
            subprocess.run(["mount", "--bind", source, target], check=True)
            try:
                words = ("run", "--prefix", "app/", "--once", "--file", f"app/host={target}")
                node.cli.must("config", "set", "app/host", "db1")
                node.cli.must(*words)
                self.assertEqual(source.read_text(encoding="ascii"), "db1")
                node.cli.must("config", "delete", "app/host")
                node.cli.must(*words)
                self.assertEqual(source.read_text(encoding="ascii"), "")
            finally:
                subprocess.run(["umount", target], check=True)
