"""A server with a seal, and applications under `confman run` that use its secrets."""
import json
import os
import subprocess
import tempfile
import unittest

from lib.node import confman_bin, confman_only, free_port, wait_until
from lib.seal import sealed_node
from lib.web import curl

# Appends a line to $LOG when it starts and when it stops.
APPLICATION = r'''
trap 'echo "stop $NAME" >>"$LOG"; exit 0' TERM
echo "start $NAME $HOST $PASSWORD" >>"$LOG"
sleep 600 & wait
'''


def read_lines(path):
    if not os.path.exists(path):
        return []
    with open(path, encoding="utf-8") as f:
        return f.read().splitlines()


@confman_only
class SecretsCase(unittest.TestCase):
    """Each test has a prefix and a secret of its own, both named like the test."""

    @classmethod
    def setUpClass(cls):
        cls.vault = "127.0.0.1:%d" % free_port()
        cls.node = sealed_node(args=["--vault-listen", cls.vault])
        cls.addClassCleanup(cls.node.close)
        cls.node.start()

    def setUp(self):
        self.id_ = self._testMethodName
        self.folder = tempfile.mkdtemp(dir=self.node.folder)
        self.log = os.path.join(self.folder, "log")
        self.login = ()

    def call(self, method, path, body=None):
        answer = curl(self.node.url + path, "-X", method, "-H", "Content-Type: application/json",
                      *self.login, body=None if body is None else json.dumps(body).encode())
        self.assertLess(answer.status, 300, answer)
        return answer.json if answer.body else None

    def config(self, key, value, query=""):
        self.call("PUT", "/v1/config/%s/%s%s" % (self.id_, key, query), {"value": value})

    def rotate(self, password, path=None):
        self.call("PUT", "/v1/secrets/" + (path or self.id_), {"data": {"password": password}})

    def reference(self, path=None):
        return "${secret:secret/%s#password}" % (path or self.id_)

    def states(self):
        """The state of each connected subscription to this test's prefix, and its old_secret."""
        clients = self.call("GET", "/v1/deliveries?prefix=%s/" % self.id_)["clients"]
        return [(s["state"], s.get("old_secret", False))
                for c in clients if c["connected"] for s in c["subscriptions"]]

    def await_states(self, *states):
        wait_until(lambda: self.states() == list(states), 60, "the deliveries show %r" % (states,))

    def await_line(self, line):
        wait_until(lambda: line in read_lines(self.log), 60, "the application logs " + line)

    def start(self, *options, name="app", script=APPLICATION, endpoint=None, wrapper=()):
        process = subprocess.Popen(
            [*wrapper, confman_bin(), "run", "--endpoint", endpoint or self.node.endpoint,
             "--prefix", self.id_ + "/", *options, "--", "sh", "-c", script],
            env=dict(os.environ, LOG=self.log, NAME=name, HOST="-", PASSWORD="-"), text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.addCleanup(self.stop, process)
        return process

    def stop(self, process):
        process.terminate()
        if not process.stdout.closed:
            process.communicate(timeout=60)
