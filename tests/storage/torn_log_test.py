"""A server that drops the incomplete end of its log says so, with the size."""
import pathlib
import re
import unittest

from lib.node import Node, confman_only
from lib.web import curl

VALUE = b"the last write " * 1000


@confman_only
class TornLog(unittest.TestCase):
    def test_the_warning_has_the_size(self):
        self.tear_and_start()

    def test_a_forced_cluster_warns_too(self):
        self.tear_and_start("--force-new-cluster")

    def tear_and_start(self, *args):
        with Node() as node:
            self.assertLess(curl(node.url + "/v1/keys/k", "-X", "PUT", body=VALUE).status, 300)
            node.kill()
            with open(max(pathlib.Path(node.data).glob("log-*")), "r+b") as f:
                f.seek(f.read(1 << 20).index(VALUE))
                f.write(b"T")
            node.args = [*node.args, *args]
            for _ in range(2):  # the second start finds nothing to drop
                node.start()
                self.assertEqual(curl(node.url + "/v1/keys/k").status, 404)
                node.kill()
            size, = re.findall(r"end of the log.*dropped_bytes\W+(\d+)", node.log_tail())
            self.assertTrue(len(VALUE) < int(size) < len(VALUE) + 1000, size)
