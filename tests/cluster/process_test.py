"""The server as a process: its settings, its needs in a container, signals and log files."""
import os
import re
import resource
import shutil
import signal
import subprocess
import unittest
from unittest import mock

import pytest

from lib.isolated import isolated
from lib.node import Node, confman_bin, confman_only, free_port, wait_until
from lib.sink_targets import Receiver
from lib.web import curl

SECONDS = 60


class NodeWithFile(Node):
    """Runs in its own folder, with its data directory given only by the settings file."""

    def command(self):
        return ["env", "-C", self.folder, "HOME=" + self.folder + "/home", "CONFMAN_DATADIR=x",
                os.path.abspath(confman_bin()), "server", "--listen", self.endpoint,
                "--config-file", "settings.yaml"]


@confman_only
class Settings(unittest.TestCase):
    """Paths in the server's settings, and warnings about probable mistakes."""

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


def mount_secret(folder, **files):
    """Writes files as a kubelet does: root's, mode 0440, behind two symbolic links."""
    os.makedirs(folder + "/..2026_01_01")
    os.symlink("..2026_01_01", folder + "/..data")
    for name, content in files.items():
        with open("%s/..data/%s" % (folder, name), "wb") as f:
            f.write(content)
            os.fchmod(f.fileno(), 0o440)
        os.symlink("..data/" + name, "%s/%s" % (folder, name))


class ProbedNode(Node):
    """A server whose readiness is read from a plain address on all interfaces."""

    def __init__(self, **options):
        super().__init__(kind="confman", **options)
        port = free_port()
        self.probes = "http://127.0.0.1:%d" % port
        self.args += ["--listen-metrics", "http://0.0.0.0:%d" % port]

    def ready(self):
        assert self.alive(), "the server has exited"
        probe = ["curl", "-sf", "--noproxy", "*", self.probes + "/health/ready"]
        return subprocess.run(probe, capture_output=True, check=False).returncode == 0


@confman_only
@pytest.mark.check
class ContainerTest(unittest.TestCase):
    """What a server needs in a container: mounted key files, a plain probe address, few
    libraries."""

    @isolated
    def test_probes_need_no_certificate_and_reach_no_data(self):
        node = ProbedNode(tls=True)
        node.args += ["--trusted-ca-file", node.cert]
        with node:
            for path in ("/metrics", "/health", "/health/live", "/readyz"):
                self.assertEqual(curl(node.probes + path, "-H", "Host: a.b.svc").status, 200, path)
            for path in ("/v1/config", "/v1/cluster", "/ui/", "/v3/kv/range", "/v1/sys/health"):
                self.assertEqual(curl(node.probes + path).status, 404, path)
            put = subprocess.run(["etcdctl", "--endpoints", node.probes, "put", "a", "b"],
                                 capture_output=True, text=True, check=False)
            self.assertIn("Unimplemented", put.stderr)

    @isolated
    def test_public_probes_keep_the_host_check_of_loopback_listeners(self):
        with ProbedNode() as node:
            self.assertEqual(curl(node.url + "/v1/config", "-H", "Host: a.example").status, 421)

    @isolated
    def test_seal_key_of_a_mounted_secret(self):
        node = Node(kind="confman")
        mount_secret(node.folder + "/mount", seal=os.urandom(32))
        node.args += ["--seal-key-file", node.folder + "/mount/seal"]
        with node:
            written = curl(node.url + "/v1/secrets/a", "-X", "PUT", body=b'{"data": {"b": "c"}}')
            self.assertEqual(written.json["version"], 1)
            node.stop()
            for mode in (0o444, 0o460):
                os.chmod(node.folder + "/mount/seal", mode)
                done = subprocess.run(node.command(), capture_output=True, text=True, check=False)
                self.assertIn("other users can access it", done.stderr)

    @isolated
    def test_runs_without_libcurl(self):
        listed = subprocess.run(["ldconfig", "-p"], capture_output=True, text=True, check=True)
        for path in re.findall(r"libcurl\.so\.4 .* => (.*)", listed.stdout):
            subprocess.run(["mount", "--bind", "/dev/null", path], check=True)
        with Node(kind="confman") as node:
            node.stop()
            issuer = "http://127.0.0.1:%d" % free_port()
            for command in (node.command() + ["--oidc-issuer", issuer, "--oidc-audience", "a"],
                            node.command() + ["--reference-vault-address", issuer,
                                              "--reference-vault-token-file", "token"]):
                done = subprocess.run(command, capture_output=True, text=True, check=False)
                self.assertEqual(done.returncode, 1)
                self.assertIn("install the package libcurl4", done.stderr)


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
    """SIGHUP reopens the log files, and no other harmless signal ends the server."""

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
