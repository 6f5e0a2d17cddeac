"""`confman doctor`, `status` and `member` on a TLS cluster of three, to which faults are added.

DOCTOR_OUTPUT names a file that receives what the commands printed. Needs libfaketime.
"""
import glob
import json
import os
import shlex
import ssl
import subprocess
import tempfile
import unittest
import urllib.request

import pytest

from lib.node import Node, confman_bin, confman_only, wait_until
from lib.seal import make_key

pytestmark = pytest.mark.cluster

SECONDS = 60


class Server(Node):
    """A member with its own command line, which starts without waiting for a quorum."""

    def __init__(self, name):
        super().__init__()
        self.name, self.peer, self.before = name, "127.0.0.1:%d" % self.peer_port, []

    def command(self):
        return [*self.before, confman_bin(), "server", "--name", self.name, "--data-dir", self.data,
                "--listen", self.endpoint, "--listen-peers", self.peer, *self.args]

    def launch(self, command=None):
        self.give_spare()
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(command or self.command(), stdout=log, stderr=log,
                                            stdin=subprocess.DEVNULL)


@pytest.mark.check
@confman_only
class Faults(unittest.TestCase):
    def certificate(self, name, days, ca=None):
        """Writes NAME.pem and NAME.key, and returns their paths."""
        cert, key = (os.path.join(self.folder, name + end) for end in (".pem", ".key"))
        signed = ["-CA", ca[0], "-CAkey", ca[1], "-addext", "basicConstraints=CA:FALSE",
                  "-addext", "subjectAltName=IP:127.0.0.1"] if ca else []
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                        "ec_paramgen_curve:P-256", "-nodes", "-keyout", key, "-out", cert, "-days",
                        str(days), "-subj", "/CN=" + name, *signed], check=True,
                       capture_output=True)
        return cert, key

    def server(self, name):
        m = Server(name)
        self.addCleanup(m.close)
        m.cert, m.key = self.certificate(name, 365, self.ca)
        m.peer_ca = os.path.join(m.folder, "peer-ca.pem")
        self.append(m.peer_ca, self.ca[0])
        cert, key = self.certificate(name + "-peer", 365, self.ca)
        m.tls = ["--cert-file", m.cert, "--key-file", m.key, "--peer-cert-file", cert,
                 "--peer-key-file", key, "--peer-trusted-ca-file", m.peer_ca]
        return m

    @staticmethod
    def append(path, other):
        with open(path, "ab") as out, open(other, "rb") as source:
            out.write(source.read())

    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        self.ca = self.certificate("ca", 365)
        self.seal = ["--seal-key-file", make_key(self.folder)]
        self.members = [self.server(name) for name in ("n1", "n2", "n3")]
        self.n1, self.n2, self.n3 = self.members
        for m in self.members:
            m.args = [*m.tls, "--initial-cluster",
                      ",".join(f"{x.name}={x.peer}" for x in self.members), *self.seal]
            m.launch()
        wait_until(lambda: self.cli("doctor").returncode == 0, SECONDS, "the cluster is healthy")

    def cli(self, *words, status=None, text=""):
        done = subprocess.run([confman_bin(), "--endpoint", self.n1.url, "--cacert", self.ca[0],
                               *words], input=text, text=True, capture_output=True, timeout=SECONDS,
                              env=dict(os.environ, HOME=self.folder, XDG_CONFIG_HOME=self.folder),
                              check=False)
        if status is not None:
            self.assertEqual(done.returncode, status, done)
        return done

    def expect(self, fault, *texts, words=("doctor",), status=1):
        """Waits until one run of the command prints all the texts."""
        runs = []

        def printed():
            runs.append(self.cli(*words))
            output = runs[-1].stdout + runs[-1].stderr
            return runs[-1].returncode == status and all(text in output for text in texts)
        try:
            wait_until(printed, SECONDS, fault)
        except AssertionError:
            self.fail(f"{fault}: {texts} not in {runs[-1]}")
        if os.environ.get("DOCTOR_OUTPUT"):
            with open(os.environ["DOCTOR_OUTPUT"], "a", encoding="utf-8") as f:
                f.write(f"==== {fault}\n$ confman {' '.join(words)}\n{runs[-1].stdout}"
                        f"{runs[-1].stderr}(exit status {status})\n\n")

    def restart(self, m, *more):
        m.kill()
        m.args += more
        m.launch()

    def metric(self, m, name):
        context = ssl.create_default_context(cafile=self.ca[0])
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        with urllib.request.urlopen(m.url + "/metrics", timeout=SECONDS, context=context) as page:
            return next(float(x.split()[1]) for x in page if x.startswith(name.encode() + b" "))

    def add_and_remove_a_member(self):
        n4 = self.server("n4")
        added = self.cli("member", "add", "n4", "--peer", n4.peer, "--learner", status=0)
        self.assertIn("--peer-cert-file", added.stderr)
        self.expect("a member that was added and not started", "has never joined")
        line = added.stdout.splitlines()[-1].replace("DIR", n4.data)
        n4.launch([confman_bin(), *shlex.split(line.replace("HOST:PORT", n4.endpoint))[1:],
                   *n4.tls])
        self.expect("it is started", "n4 role=learner state=up", words=["status"], status=0)
        n4.kill()
        self.assertIn("no member is named n5", self.cli("member", "remove", "n5", status=2).stderr)
        self.assertNotIn("n4", self.cli("member", "remove", "n4", status=0).stdout)

    def break_certificates(self):
        cert, _ = self.certificate("n2-peer", 3, self.ca)
        self.expect("a peer certificate near its end", "peer certificate of n2 expires in 3 days")
        self.append(self.n3.peer_ca, self.certificate("other-ca", 5)[0])
        self.expect("a CA near its end", "peer CA certificate of n3 expires in 5 days")
        end = subprocess.check_output(["openssl", "x509", "-noout", "-enddate", "-in", cert])
        self.assertEqual(self.metric(self.n2, "confman_peer_certificate_end_seconds"),
                         ssl.cert_time_to_seconds(end.decode().strip().split("=")[1]))
        wait_until(lambda: "option=peer-cert-file" in self.n2.log_tail(), SECONDS, "a warning")

    def break_settings(self):
        self.cli("put", "confman/sink/cache/status", '{"revision": 1, "state": "running"}',
                 status=0)
        self.expect("a sink that nobody runs", "The sink cache is stopped")

    def break_members(self):
        self.cli("secret", "put", "db", "password=x", status=0)
        library, = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        self.n3.before = ["env", "LD_PRELOAD=" + library, "FAKETIME=+5m",
                          "FAKETIME_DONT_FAKE_MONOTONIC=1",
                          "ASAN_OPTIONS=verify_asan_link_order=0"]
        del self.n3.args[-len(self.seal):]
        self.restart(self.n3, "--store-bytes-max", "1MiB")
        self.expect("a skewed clock", "The clock of n3 is 5 minutes ahead of")
        self.expect("a member without its seal key", "n3 is sealed")
        self.cli("put", "large", text="x" * 1200000, status=0)
        self.expect("a member without space", "n3 has no space", "Writes work")
        self.n3.kill()
        self.expect("a dead member", "n3 does not answer", "on n3: it does not answer")
        self.assertRegex(self.cli("member", "list", status=0).stdout, "n3 +voter .* state=down")
        self.cli("status", status=0)

    def break_backups(self):
        folder = os.path.join(self.ca[0], "below-a-file")
        self.restart(self.n2, "--backup-dir", folder)
        wait_until(lambda: self.cli("member", "lead", "n2").returncode == 0, SECONDS, "n2 leads")
        self.expect("backups that fail", "The backup is overdue")

    def lose_the_quorum(self):
        password = os.path.join(self.folder, "password")
        with open(password, "w", encoding="ascii") as f:
            f.write("secret\n")
        for user in ("root", "ann"):
            self.cli("user", "add", user, "--new-password-file", password, status=0)
        self.cli("user", "grant-role", "root", "root", status=0)
        self.cli("auth", "enable", status=0)
        root, ann = (["--user", user, "--password-file", password] for user in ("root", "ann"))
        report = json.loads(self.cli("doctor", "--json", *ann, status=1).stdout)
        self.assertFalse({"sinks", "guards"} & {*report["passed"],
                                                *(f["check"] for f in report["findings"])})
        self.cli("login", *root, status=0)
        self.n2.kill()
        self.expect("no quorum", "No quorum: n1 reaches 1 of 3", "through this member fail")
        self.expect("no quorum", "No quorum", "n2 role=voter state=down", words=["status"])
        for command in ("status", "doctor"):
            self.expect("no quorum, with a password", "No quorum",
                        words=[command, "--timeout", "1", *root])

    def test_each_fault_is_named(self):
        self.expect("no fault", "Authentication is off", "is healthy", status=0)
        self.cli("member", "lead", "n1", status=0)
        self.add_and_remove_a_member()
        self.break_certificates()
        self.break_settings()
        self.break_members()
        self.break_backups()
        self.lose_the_quorum()


@confman_only
class OneServer(unittest.TestCase):
    def test_no_peer_address_and_no_space(self):
        with Node(args=["--quota-backend-bytes", "1MiB"]) as node:
            def cli(*words, text=""):
                return subprocess.run([confman_bin(), "--endpoint", node.endpoint, *words],
                                      input=text, text=True, capture_output=True, timeout=SECONDS,
                                      check=False)
            self.assertIn("--listen-peers",
                          cli("member", "add", "b", "--peer", "127.0.0.1:1").stderr)
            self.assertEqual(len(cli("member", "list").stdout.splitlines()), 1)
            self.assertEqual(cli("status").returncode, 0)
            wait_until(lambda: cli("put", "a", text="x" * 600000).returncode, SECONDS, "a refusal")
            full = cli("status")
            self.assertEqual(full.returncode, 1)
            self.assertIn("NOSPACE", full.stderr)
