"""A running `confman sync`, and what it has registered."""
import os
import pathlib
import subprocess
import tempfile

from lib.node import confman_bin, wait_until

SECONDS = 90


class Sync:
    def __init__(self, node, *words, env=None):
        handle, name = tempfile.mkstemp(dir=node.folder)
        self.path = pathlib.Path(name)
        self.process = subprocess.Popen(
            [confman_bin(), "sync", *map(str, words), "--endpoint", node.endpoint], stdout=handle,
            stderr=handle, stdin=subprocess.DEVNULL, env={**os.environ, **(env or {})})
        os.close(handle)

    @property
    def log(self):
        return self.path.read_text(encoding="utf-8")

    def wait(self, condition, what):
        def holds():
            assert self.process.poll() is None, "the process has ended"
            return condition()
        try:
            wait_until(holds, SECONDS, what)
        except AssertionError as e:
            raise AssertionError("%s\n%s" % (e, self.log[-3000:])) from None

    def wait_for_log(self, text):
        self.wait(lambda: text in self.log, text)

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        if self.process.poll() is None:
            self.process.terminate()
            assert self.process.wait(SECONDS) == 0, self.log


def hosts(rest, service):
    return sorted(instance["host"] for instance in rest.get("services/" + service))


def endpoint_slice(service, name, addresses, namespace="shop", labels=None, **fields):
    """An address is ready unless it is given as a whole endpoint."""
    return {
        "metadata": {"name": name, "namespace": namespace, "labels": {
            "kubernetes.io/service-name": service, "confman/sync": "true", **(labels or {})}},
        "addressType": "IPv4", "ports": [{"name": "http", "port": 8080}],
        "endpoints": [{"addresses": [a], "conditions": {"ready": True}} if isinstance(a, str) else a
                      for a in addresses], **fields}
