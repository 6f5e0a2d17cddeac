"""A base class for tests that run client commands against a server with a seal."""
import base64
import json
import os
import subprocess
import unittest

from lib.node import confman_bin, confman_only
from lib.seal import sealed_node
from lib.web import curl


def run(endpoint, folder, *words, text=""):
    return subprocess.run([confman_bin(), *words], input=text, text=True, capture_output=True,
                          cwd=folder, env=dict(os.environ, CONFMAN_ENDPOINT=endpoint),
                          timeout=60, check=False)


@confman_only
class CommandTest(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(sealed_node())

    def attempt(self, *words, status, node=None, text=""):
        node = node or self.node
        done = run(node.endpoint, node.folder, *words, text=text)
        self.assertEqual(done.returncode, status, done)
        return done

    def cli(self, *words, node=None, text=""):
        return self.attempt(*words, status=0, node=node, text=text).stdout

    def http(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        return curl(self.node.url + path, "-X", method, "-H", "Content-Type: application/json",
                    body=data)

    def state(self):
        """All keys, users, roles and quotas, without the keys that the server writes by itself
        some time after a registration."""
        pairs = self.http("POST", "/v3/kv/range", {"key": "AA==", "range_end": "AA=="}).json
        keys = {base64.b64decode(kv["key"]): kv["mod_revision"] for kv in pairs.get("kvs", [])}
        return ({key: revision for key, revision in keys.items()
                 if not key.startswith((b"confman/probes", b"confman/services/"))},
                *(self.http("GET", "/v1/" + name).json for name in ("users", "roles", "quotas")))
