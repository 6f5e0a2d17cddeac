"""Blocking queries on a prefix of Consul's keys wake for changes below it, and only for those."""
from lib.discovery import DiscoveryTest


class PrefixWaitTest(DiscoveryTest):
    args = ("--consul-config-prefix", "configs")

    def test_all_waiters_see_a_write_and_a_deletion(self):
        self.must("PUT", "kv/app/a", b"1")
        for method, keys in (("PUT", ["app/a", "app/b"]), ("DELETE", ["app/a"])):
            queries = self.block(["kv/app/?keys"] * 10)
            self.must("PUT", "kv/apple", method.encode())
            self.must(method, "kv/app/b", b"1")
            self.assertEqual([q.result() for q in queries], [(200, keys)] * 10)

    def index_of(self, path):
        request = self.send("GET", path)
        request.result()
        return int(request.headers["x-consul-index"])

    def test_an_empty_prefix_wakes_for_a_change_beside_it(self):
        """Spring Cloud Consul watches its prefixes in turn, and most of them are empty."""
        query, = self.block(["kv/config/application/?recurse"])
        self.must("PUT", "kv/config/shop/timeout", b"1")
        self.assertEqual(query.result()[0], 404)
        self.assertEqual(int(query.headers["x-consul-index"]),
                         self.index_of("kv/config/shop/timeout"))

    def test_what_is_missing_does_not_wait_with_an_old_index(self):
        for path in ("kv/config/application/?recurse", "kv/config/application/data?raw"):
            before = self.index_of(path)
            self.must("PUT", "kv/elsewhere", path.encode())
            self.assertGreater(self.index_of("%s&index=%d" % (path, before)), before)

    def test_a_deletion_before_a_restart_is_not_missed(self):
        session = self.must("PUT", "session/create")["ID"]
        for key in ("app/a", "app/b"):
            self.must("PUT", "kv/" + key, b"1")
        before = {path: self.index_of(path) for path in (
            "kv/app/?keys", "kv/app/b?raw", "session/list?", "session/info/%s?" % session)}
        # An index above that of the configs is what a client holds after a restore.
        before["kv/configs/default/app/?recurse"] = before["kv/app/?keys"]
        self.must("DELETE", "kv/app/b")
        self.must("PUT", "session/destroy/" + session)
        self.node.stop()
        self.node.start()
        for path, index in before.items():
            self.assertGreater(self.index_of("%s&index=%d&wait=1s" % (path, index)), index, path)

    def test_headers_are_spelled_as_in_consul(self):
        """nginx-upsync-module compares the names case-sensitively."""
        request = self.send("GET", "kv/app/?recurse")
        request.result()
        self.assertLessEqual({"X-Consul-Index", "X-Consul-Knownleader"}, set(request.headers))
