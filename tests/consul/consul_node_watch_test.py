"""Blocking queries about nodes return only if their answer may have changed."""
from lib.discovery import DiscoveryTest

NODE_A = ["catalog/node/a", "catalog/node-services/a", "health/node/a"]
LISTS = ["catalog/nodes", "health/state/critical"]


class NodeWatchTest(DiscoveryTest):
    args = ("--name", "m1")

    def setUp(self):
        super().setUp()
        self.register("a")
        self.register("b")

    def register(self, node, status="passing", service="web", **more):
        self.must("PUT", "catalog/register", {
            "Node": node, "Address": "192.0.2.1", "Service": {"Service": service},
            "Check": {"Name": service, "ServiceID": service, "Status": status}, **more})

    def answer(self, path, token=None):
        return self.call("GET", path, token=token)[1]

    def assert_first_change(self, paths, others, change, token=None):
        """The queries sleep through `others`, and return what `change` makes of their answers."""
        before = [self.answer(path, token) for path in paths]
        queries = self.block(paths, token)
        others()
        # A query that the other changes had woken would be answered before this one.
        sentinel, = self.block(["health/node/b"])
        self.flap_b()
        sentinel.read()
        change()
        for path, old, query in zip(paths, before, queries):
            self.assertNotEqual(query.result()[1], old, path)

    def flap_b(self):
        self.register("b", "warning")
        self.register("b")

    def test_queries_sleep_through_changes_of_other_nodes(self):
        def others():
            self.flap_b()
            self.register("c")
            self.must("PUT", "catalog/deregister", {"Node": "c"})
        self.assert_first_change(NODE_A, others, lambda: self.register("a", service="db"))
        self.assert_first_change(["catalog/node/new"], others, lambda: self.register("new"))
        self.assert_first_change(["catalog/node/M1"], others, lambda: self.must(
            "PUT", "agent/service/register", {"Name": "local"}))
        self.assert_first_change(NODE_A, others, lambda: self.must(
            "PUT", "catalog/deregister", {"Node": "a"}))

    def test_lists_sleep_until_they_change(self):
        def others():
            self.register("b", service="db")
            self.must("PUT", "catalog/deregister", {"Node": "b", "ServiceID": "db"})
        critical = ["health/state/critical"]
        for paths, change in (
                (["catalog/nodes"], lambda: self.register("c")),
                (["catalog/nodes"], lambda: self.register("c", NodeMeta={"rack": "1"})),
                (critical, lambda: self.register("c", "critical")),
                (["health/state/critical?node-meta=rack:2"],
                 lambda: self.register("c", "critical", NodeMeta={"rack": "2"})),
                (critical, lambda: self.register("c")),
                (critical, lambda: self.must("PUT", "agent/maintenance?enable=true")),
                (critical, lambda: self.must("PUT", "agent/maintenance?enable=false")),
                (["catalog/nodes"], lambda: self.must("PUT", "catalog/deregister", {"Node": "c"}))):
            self.assert_first_change(paths, others, change)

    def test_a_reader_of_one_service_sees_a_node_get_it(self):
        self.enable_auth()
        token = self.add_reader("db", "confman/service/default/db/")
        self.assert_first_change(["catalog/nodes"], self.flap_b,
                                 lambda: self.register("a", service="db"), token)

    def index(self, path):
        return int(self.send("GET", path).read().headers["x-consul-index"])

    def test_a_change_between_two_queries_counts_only_if_it_concerns_them(self):
        index = self.index("catalog/nodes")
        self.flap_b()
        queries = [self.send("GET", "%s?index=%d" % (path, index)) for path in NODE_A + LISTS]
        self.flap_b()
        self.register("a", "critical", NodeMeta={"rack": "1"})
        last = self.index("catalog/nodes")
        for query in queries:
            self.assertGreater(int(query.read().headers["x-consul-index"]), index + 4 * 256)
        self.assertGreaterEqual(self.index("catalog/node/b"), last)

    def test_a_restart_hides_no_change_and_lowers_no_index(self):
        self.register("a", "critical", "db")
        seen = self.index("health/state/critical")
        self.must("PUT", "catalog/deregister", {"Node": "a", "ServiceID": "db"})
        self.flap_b()
        indexes = [self.index(path) for path in NODE_A + LISTS]
        self.node.stop()
        self.node.start()
        for path, index in zip(NODE_A + LISTS, indexes):
            self.assertGreaterEqual(self.index(path), index)
        for path in NODE_A + ["health/state/critical"]:
            self.assertNotIn("db", str(self.must("GET", "%s?index=%d" % (path, seen))))
