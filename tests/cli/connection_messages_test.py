"""What the command line says about credentials without effect and connections that fail."""
import os
import socket
import subprocess
import tempfile
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import confman_bin, confman_only, wait_until


@confman_only
class ConnectionMessages(unittest.TestCase):
    def setUp(self):
        self.home = self.enterContext(tempfile.TemporaryDirectory())

    def said(self, *words, status=3):
        env = {k: v for k, v in os.environ.items() if not k.startswith(("CONFMAN_", "XDG_"))}
        done = subprocess.run([os.path.abspath(confman_bin()), *words], cwd=self.home, text=True,
                              env={**env, "HOME": self.home}, stdin=subprocess.DEVNULL,
                              capture_output=True, timeout=120, check=False)
        self.assertEqual(done.returncode, status, done)
        return done.stderr

    def silent_server(self):
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        return "127.0.0.1:%d" % listener.getsockname()[1]

    def test_credentials_without_effect(self):
        get = ("get", "k", "--endpoint", "unix:none")
        for options, warning in (("--password-file f", "without --user"),
                                 ("--cacert a --cert c", "without --key"),
                                 ("--cert c --key k", "without TLS")):
            self.assertIn("has no effect " + warning, self.said(*get, *options.split()))
        for options in "--user ann --password-file f", "--cacert a --cert c --key k":
            self.assertNotIn("warning", self.said(*get, *options.split()))

    def test_a_handshake_without_an_answer(self):
        self.assertIn("no answer to the handshake", self.said(
            "get", "k", "--endpoint", self.silent_server(), "--insecure-skip-tls-verify",
            "--timeout", "1"))

    def test_a_missing_ca_file(self):
        self.assertIn("--cacert must name", self.said(
            "get", "k", "--endpoint", self.silent_server(), "--cacert", "none"))

    def test_an_abbreviated_option(self):
        self.assertIn("did you mean --environment?", self.said(
            "config", "get", "k", "--env", "prod", "--endpoint", "unix:none", status=2))

    @pytest.mark.check
    def test_a_dry_run_without_a_leader_cannot_take_effect(self):
        cluster = self.enterContext(Cluster(2))
        one, two = cluster.leader(), cluster.followers()[0]
        two.kill()
        self.said("config", "set", "k", "v", "--dry-run", "--endpoint", one.endpoint,
                  "--timeout", "2")
        put = ("put", "k", "v", "--endpoint", one.endpoint, "--timeout", "2")

        def without_leader():
            said = self.said(*put, "--dry-run")
            return "no leader" in said and said

        said = wait_until(without_leader, 30, "the leader to step down")
        self.assertIn("nothing was changed", said)
        self.assertNotIn("may still take effect", said)
