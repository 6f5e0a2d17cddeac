"""A running `confman sync consul`."""
import subprocess
import tempfile

from lib.discovery import SECONDS
from lib.node import confman_bin, wait_until


class Sync:
    def __init__(self, node, url, *more):
        self.to = "127.0.0.1:%d" % node.consul_port
        self.command = [confman_bin(), "sync", "consul", url, "--endpoint", node.endpoint,
                        "--to", self.to, *more]
        self.output = tempfile.NamedTemporaryFile("ab")
        self.process = subprocess.Popen(self.command, stdout=self.output, stderr=self.output)

    def log(self):
        with open(self.output.name) as f:
            return f.read()

    def wait_for_log(self, text, count=1):
        def found():
            assert self.process.poll() is None, self.log()
            return self.log().count(text) >= count
        wait_until(found, SECONDS, "the sync logs " + text)
        return self

    def remove(self, *more):
        return subprocess.run([*self.command, "--remove", *more], capture_output=True, text=True,
                              timeout=SECONDS)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(SECONDS) == 0, self.log()
