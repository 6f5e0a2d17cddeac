"""Options of the verbs that run until they are stopped."""
import contextlib
import json
import os
import subprocess
import sys
import unittest

import pytest

from lib.mesh_kit import Api
from lib.node import confman_bin, confman_only, free_port, wait_until
from lib.seal import sealed_node, write_private
from lib.sink_targets import SECONDS, Receiver, Runner
from lib.verbs import Fixture

LISTEN = "import socket, sys; s = socket.create_server(('127.0.0.1', %d)); sys.stdin.read()"


@confman_only
@pytest.mark.check
class LastingOptions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        node = sealed_node(args=["--watch-progress-interval-ms", "100"])
        cls.fixture = Fixture(cls.enterClassContext(node))
        cls.output = staticmethod(cls.fixture.output)

    @contextlib.contextmanager
    def running(self, line, *more):
        env = dict(os.environ, CONFMAN_ENDPOINT=self.fixture.node.endpoint)
        with subprocess.Popen([confman_bin(), *line.split(), *more], env=env, text=True,
                              cwd=self.fixture.folder, stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE) as process:
            try:
                yield process
            finally:
                process.terminate()

    def read_json(self, *path):
        with open(os.path.join(self.fixture.folder, *path), encoding="utf-8") as f:
            return json.load(f)

    def test_watch(self):
        for key in "w/a", "w/c", "w/b":
            self.output("put %s 1" % key)
        with self.running("watch w/a --range-end w/c --revision 1 --progress") as watch:
            lines = []
            while "PROGRESS" not in (line := watch.stdout.readline()):
                self.assertTrue(line)
                lines.append(line)
        self.assertEqual([word for word in "".join(lines).split() if word.startswith("w/")],
                         ["w/a", "w/b"])

    def test_run_and_service_watch(self):
        port = free_port()
        self.output("service register web 127.0.0.1:1")
        with contextlib.ExitStack() as stack:
            watch = stack.enter_context(self.running("service watch web --ns shop"))
            self.assertEqual(watch.stdout.readline(), "none\n")
            run = stack.enter_context(self.running(
                "run --service web --ns shop --drain 1h --port %d --" % port,
                sys.executable, "-c", LISTEN % port))
            self.assertIn(str(port), watch.stdout.readline())
            run.terminate()
            self.assertIn(str(port), watch.stdout.readline())
            # The lease outlasts the default drain of one second.
            self.output("put outlasts 1 --lease " + self.output("lease grant 2").split()[1])
            wait_until(lambda: self.fixture.run(["get", "outlasts"]).returncode, SECONDS, "expiry")
            self.assertIsNone(run.poll())

    def test_sink_run(self):
        with Receiver() as target, Runner(self.fixture.node, "hook", target, "--runner", "first"):
            wait_until(lambda: "first" in self.output("sink list"), SECONDS, "the runner's name")

    def test_service_sidecar(self):
        self.fixture.run("service sidecar --service web --ns shop --id web-7 --upstream b "
                         "--dir sidecar --envoy ./none".split())
        node = self.read_json("sidecar", "envoy.json")["node"]
        self.assertEqual((node["id"].split("@")[0], node["cluster"]), ("web-7", "shop/web"))

    def test_service_certificate(self):
        server = self.enterContext(sealed_node(tls=True))
        api = Api(server)
        api.enable_auth()
        api.post("/v1/mesh/init", domain="test.confman")
        write_private(os.path.join(self.fixture.folder, "token"),
                      api.post("/v1/mesh/admit", service="web", ns="shop")["token"])
        with self.running("service certificate --service web --ns shop --zone z1 --dir files "
                          "--join-file token", "--exec", "echo renewed", "--endpoint", server.url,
                          "--cacert", server.cert) as renewer:
            self.assertEqual(renewer.stdout.readline(), "renewed\n")
        node = self.read_json("files", "grpc.json")["node"]
        self.assertEqual((node["locality"], node["cluster"]), ({"zone": "z1"}, "shop/web"))
