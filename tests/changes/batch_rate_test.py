"""Prefix rate limits apply to changes that are too large for one transaction."""
import itertools
import unittest

from lib.node import Node, confman_only, wait_until
from lib.protocols import Exchange

SECONDS = 60
QUOTA = "/v1/quotas/prefix/confman/config/default/slow."


@confman_only
class BatchRate(unittest.TestCase):
    def test_a_large_import_counts_once_against_the_prefixes_that_it_writes(self):
        node, numbers = self.enterContext(Node()), itertools.count()

        def send(method, path, body=None):
            return Exchange(node.port, method, path, body, {}, SECONDS)

        def start_import(name, prefix=""):
            return send("POST", "/v1/import?format=json&prefix=" + prefix,
                        {name + str(i): i for i in range(1100)})

        def refusals():
            names = ["slow.%d." % next(numbers) for _ in range(3)]
            sent = [(name, start_import(name)) for name in names]
            return [(name, answer) for name, answer in sent if answer.read().status != 200]

        send("PUT", QUOTA, dict(rate=1, burst=1)).read()
        self.assertIn("batch", start_import("first.", prefix="slow.").read().json)
        name, refused = wait_until(refusals, 10, "an import is over the rate")[0]
        self.assertEqual((refused.status, refused.headers["Retry-After"]), (429, "1"))
        self.assertEqual(start_import("free.").read().status, 200)
        send("DELETE", QUOTA).read()
        self.assertEqual(send("GET", "/v1/config?prefix=" + name).read().json["items"], [])
