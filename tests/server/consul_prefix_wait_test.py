"""Blocking queries on a prefix of Consul's keys wake for changes below it, and only for those."""
from lib.discovery import DiscoveryTest


class PrefixWaitTest(DiscoveryTest):
    def test_all_waiters_see_a_write_and_a_deletion(self):
        self.must("PUT", "kv/app/a", b"1")
        for method, keys in (("PUT", ["app/a", "app/b"]), ("DELETE", ["app/a"])):
            queries = self.block(["kv/app/?keys"] * 10)
            self.must("PUT", "kv/apple", method.encode())
            self.must(method, "kv/app/b", b"1")
            self.assertEqual([q.result() for q in queries], [(200, keys)] * 10)
