"""No write makes a record that blocks its region's stream."""
import base64
import json
import unittest

import pytest

from lib.node import wait_until
from lib.regions import PATIENCE, Federation, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]

LONG_KEY = "s/" + "k" * 78000


def on_set(region, method, **fields):
    body = {name: base64.b64encode(text.encode()).decode()
            for name, text in dict(fields, key=LONG_KEY).items()}
    return request(region.door.port, "POST", "/v3/kv/" + method, body)


def add(region, elements):
    return on_set(region, "put", value=json.dumps({"add": [str(i) for i in elements]}))


def set_size(region):
    found = on_set(region, "range").json.get("kvs")
    return len(json.loads(base64.b64decode(found[0]["value"]))) if found else 0


class LargeRecordTest(unittest.TestCase):
    def start(self, *args):
        federation = self.enterContext(Federation(args=args, eu=1, us=1))
        eu, us = federation.join()
        eu.cli("region", "share", "s/", "set")
        eu.cli("region", "share", "r/", "replicated")
        federation.settle()
        return eu, us

    def assert_too_large(self, answer):
        self.assertGreaterEqual(answer.status, 400)
        self.assertIn(b"too large to replicate", answer.body)

    def assert_stream_flows(self, eu, us):
        eu.do("PUT", "keys/r/later", "1")
        us.sees("r/later", "1")

    def test_set_with_a_long_key(self):
        eu, us = self.start()
        self.assert_too_large(add(eu, range(1000)))
        self.assertEqual(set_size(eu), 0)
        for first in (0, 200):
            self.assertEqual(add(eu, range(first, first + 200)).status, 200)
        self.assert_too_large(on_set(eu, "deleterange"))
        self.assert_stream_flows(eu, us)
        self.assertEqual((set_size(eu), set_size(us)), (400, 400))

    def test_record_from_an_older_cluster_version_arrives_by_comparison(self):
        eu, us = self.start("--hold-level", "9")
        # 32 MB: this fits into a frame, but not into the receiver's log.
        self.assertEqual(add(eu, range(410)).status, 200)
        wait_until(lambda: set_size(us) == 410, 3 * PATIENCE, "us has the whole set")
        self.assert_stream_flows(eu, us)
        self.assertIn("a record is too large to send", eu.door.log())

    def test_large_value(self):
        eu, us = self.start("--request-bytes-max", str(64 << 20))
        self.assert_too_large(eu.ask("PUT", "keys/r/k", bytes(29 << 20)))
        self.assert_stream_flows(eu, us)
