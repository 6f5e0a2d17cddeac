"""SIGHUP reopens the log files, and no other harmless signal ends the server."""
import os
import resource
import signal
import subprocess
import unittest

from lib.node import Node, confman_bin, confman_only, wait_until
from lib.sink_targets import Receiver

SECONDS = 60


def text(path):
    try:
        with open(path, encoding="utf-8") as f:
            return f.read()
    except FileNotFoundError:
        return ""


def wait_for(path, words):
    wait_until(lambda: words in text(path), SECONDS, "%s contains %r" % (path, words))


class EtcdCommand(Node):
    def command(self):
        return [confman_bin(), "etcd", "--data-dir", self.data, "--listen-client-urls", self.url,
                "--advertise-client-urls", self.url,
                "--listen-peer-urls", "http://127.0.0.1:%d" % self.peer_port] + self.args


@confman_only
class Rotation(unittest.TestCase):
    def setUp(self):
        self.node = Node()
        self.addCleanup(self.node.close)
        self.logs = os.path.join(self.node.folder, "logs")
        os.mkdir(self.logs)
        self.log, self.audit = self.logs + "/server.log", self.logs + "/audit.log"
        self.node.args += ["--log-level", "info", "--log-outputs", self.log,
                           "--audit-log", self.audit]

    def write(self, key, audit=None):
        subprocess.run([confman_bin(), "config", "set", key, "1", "--endpoint", self.node.endpoint],
                       check=True, capture_output=True, timeout=SECONDS)
        wait_for(audit or self.audit, key)

    def hang_up(self):
        self.node.process.send_signal(signal.SIGHUP)

    def test_renamed_files_are_replaced(self):
        self.node.start()
        self.write("first-key")
        for path in (self.log, self.audit):
            os.rename(path, path + ".old")
        self.hang_up()
        wait_for(self.log, "reopened the audit log")
        self.write("second-key")
        self.assertNotIn("first-key", text(self.audit))
        self.assertNotIn("second-key", text(self.audit + ".old"))

    def test_files_that_were_not_renamed_are_continued(self):
        self.node.start()
        self.write("first-key")
        self.hang_up()
        wait_for(self.log, "reopened the audit log")
        self.write("second-key")
        self.assertIn("first-key", text(self.audit))
        self.assertIn("ready to serve", text(self.log))

    def test_a_truncated_audit_log_gets_no_hole(self):
        self.node.start()
        self.write("first-key")
        os.truncate(self.audit, 0)
        self.write("second-key")
        self.assertEqual(text(self.audit)[0], "{")

    def test_old_files_stay_in_use_if_new_ones_cannot_be_opened(self):
        self.node.start()
        moved = self.logs + ".moved"
        os.rename(self.logs, moved)
        self.hang_up()
        wait_for(moved + "/server.log", "cannot reopen a log file")
        wait_for(moved + "/server.log", "cannot reopen the audit log")
        self.write("first-key", moved + "/audit.log")
        os.mkdir(self.logs)
        self.hang_up()
        wait_for(self.log, "reopened the audit log")
        self.write("second-key")

    def test_sighup_during_start_up(self):
        """The server opens its outputs in order, and waits at the FIFO until it has a reader."""
        fifo = self.logs + "/fifo"
        os.mkfifo(fifo)
        self.node.args[self.node.args.index(self.log)] += "," + fifo
        self.node.give_spare()
        self.node.process = subprocess.Popen(self.node.command())
        wait_until(lambda: os.path.exists(self.log), SECONDS, "the log is created")
        os.rename(self.log, self.log + ".old")
        self.hang_up()
        self.addCleanup(os.close, os.open(fifo, os.O_RDONLY | os.O_NONBLOCK))
        wait_for(self.log, "received SIGHUP")
        wait_until(self.node.ready, SECONDS, "the server is ready")

    def test_etcd_command(self):
        with EtcdCommand(args=["--log-outputs", self.log]) as node:
            os.rename(self.log, self.log + ".old")
            node.process.send_signal(signal.SIGHUP)
            wait_for(self.log, "received SIGHUP")

    def test_other_signals_are_ignored(self):
        self.node.start()
        for number in (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGUSR1, signal.SIGUSR2):
            self.node.process.send_signal(number)
        for number in (signal.SIGUSR1, signal.SIGUSR2):
            wait_for(self.log, 'message="ignoring a signal" signal=%d' % number)
        self.write("first-key")

    def test_a_log_at_the_file_size_limit_does_not_end_the_server(self):
        limit = 128 << 20  # above the size of a log segment
        self.node.start()
        resource.prlimit(self.node.process.pid, resource.RLIMIT_FSIZE, (limit, limit))
        os.truncate(self.log, limit)
        os.rename(self.audit, self.audit + ".old")
        self.hang_up()
        wait_until(lambda: os.path.exists(self.audit), SECONDS, "the audit log is reopened")
        self.write("first-key")

    def test_a_signal_to_all_processes_leaves_sinks_running(self):
        folder = os.path.join(self.node.folder, "sinks")
        os.mkdir(folder)
        receiver = self.enterContext(Receiver())
        with open(folder + "/one.yaml", "w", encoding="utf-8") as f:
            f.write("to: %s\n%s\n" % (receiver.url, receiver.options[1].replace("=", ": ")))
        self.node.args += ["--sinks", folder]
        pid = self.node.start().process.pid
        children = "/proc/%d/task/%d/children" % (pid, pid)
        child = int(wait_until(lambda: text(children), SECONDS, "the sink runs"))
        for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
            os.kill(child, number)
        self.write("first-key")
        wait_until(receiver.content, SECONDS, "the sink delivers the config")
        self.assertEqual(int(text(children)), child)
