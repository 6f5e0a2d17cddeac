"""A `confman agent` with a folder of definitions."""
import json
import os
import shutil
import signal
import subprocess
import tempfile

from lib.discovery import SECONDS
from lib.http_client import Http
from lib.node import confman_bin, free_port, wait_until


class Agent:
    """Its heartbeat lasts long by default, so that a slow machine kills no host."""

    def __init__(self, servers, name="host-a", args=(), files=None):
        self.folder = tempfile.mkdtemp(prefix="confman-agent-")
        self.definitions = os.path.join(self.folder, "consul.d")
        self.log_path = os.path.join(self.folder, "log")
        self.port, self.process = free_port(), None
        self.options = {"--servers": servers, "--node-name": name, "--heartbeat-ttl": "5m",
                        "--listen": "127.0.0.1:%d" % self.port, "--config-dir": self.definitions}
        self.args = list(args)
        os.mkdir(self.definitions)
        for file, content in (files or {}).items():
            self.define(file, content)

    def define(self, name, content):
        with open(os.path.join(self.definitions, name), "w") as f:
            f.write(content if isinstance(content, str) else json.dumps(content, indent=1))

    def write(self, name, text):
        """Returns the path of a new file outside the definitions."""
        path = os.path.join(self.folder, name)
        with open(path, "w") as f:
            f.write(text)
        return path

    def command(self):
        defaults = [word for name, value in self.options.items() if name not in self.args
                    for word in (name, value)]
        return [confman_bin(), "agent", *defaults, *self.args]

    def log(self):
        with open(self.log_path) as f:
            return f.read()

    def wait_for_log(self, text, count=1):
        def found():
            ended = self.process.poll() is not None
            assert not ended, self.log()
            return self.log().count(text) >= count
        wait_until(found, SECONDS, "the agent logs " + text)

    def start(self, ready=True):
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen(self.command(), stdout=log, stderr=log,
                                            stdin=subprocess.DEVNULL)
        self.wait_for_log("the agent is ready" if ready else "the agent is not ready")
        return self

    def refusal(self):
        """Returns the message of an agent that must not start."""
        done = subprocess.run(self.command(), capture_output=True, text=True, timeout=SECONDS)
        assert done.returncode == 2, done
        return done.stderr

    def send(self, method, path, body=None, token=None):
        return Http(self.port).send(method, path, body, token=token)

    def call(self, method, path, body=None, token=None):
        return self.send(method, path, body, token).result()

    def must(self, method, path, body=None, token=None):
        status, answer = self.call(method, path, body, token)
        assert status == 200, (method, path, status, answer, self.log())
        return answer

    def metric(self, name):
        lines = self.must("GET", "/metrics").splitlines()
        return next(int(line.split()[1]) for line in lines
                    if line.startswith("confman_agent_%s " % name))

    def stop(self, number=signal.SIGTERM):
        process, self.process = self.process, None
        process.send_signal(number)
        code = process.wait(SECONDS)
        assert code == (0 if number == signal.SIGTERM else -number), (code, self.log())

    def close(self):
        try:
            if self.process:
                self.stop()
        finally:
            shutil.rmtree(self.folder, ignore_errors=True)
