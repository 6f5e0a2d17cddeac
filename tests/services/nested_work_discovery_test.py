"""Service discovery avoids or refuses work that multiplies two parts of the input."""
import grpc

from lib.discovery import DiscoveryTest, b64
from lib.dns_client import addresses, ask
from lib.mesh_kit import CLUSTERS, ENDPOINTS, ROUTES, Stream, values

TRAFFIC = "confman/config/mesh/mesh/traffic/default/"


class NestedWorkDiscoveryTest(DiscoveryTest):
    def add_node(self, node, address, ports, **fields):
        self.must("PUT", "catalog/register", {"Node": node, "Address": address, **fields})
        self.put_raw({f"confman/service/default/s/{node}/i{port}":
                      {"name": "s", "port": port, "tags": [node]} for port in ports})

    def stream(self, *upstreams):
        stream = Stream(grpc.insecure_channel(self.node.endpoint), upstreams)
        self.addCleanup(stream.close)
        return stream

    def test_xds_limits_the_route_targets_of_a_response(self):
        targets = {name: 10 if name == "a" else 6 for name in "abcdefghijklmnop"}
        routes = [{"path": f"/{i}", "to": targets, "mirror": targets} for i in range(64)]
        for i in range(147):
            self.put_raw({f"{TRAFFIC}s{i}": {"routes": routes}})
        names = [f"default/s{i}" for i in range(147)]
        self.assertEqual(len(self.stream(*names[1:]).fetch(CLUSTERS)), 146 + 16)
        for request in [CLUSTERS], [ROUTES, *names]:
            with self.assertRaisesRegex(grpc.RpcError, "300000 route targets"):
                self.stream(*names).fetch(*request)

    def test_a_header_name_counts_once_per_value(self):
        status, text = self.call("PUT", "agent/check/register", {
            "Name": "c", "TTL": "9s", "Header": {"x" * 1000: [""] * 100}})
        self.assertEqual(status, 400)
        self.assertIn("header names exceed", text)

    def test_a_prepared_query_matches_each_node_separately(self):
        self.add_node("a", "127.0.0.2", (1, 2), NodeMeta={"rack": "1"})
        self.add_node("b", "127.0.0.3", (3, 4), NodeMeta={"rack": "2"})
        self.must("POST", "query",
                  {"Name": "q", "Service": {"Service": "s", "NodeMeta": {"rack": "2"}}})
        found = self.must("GET", "query/q/execute")["Nodes"]
        self.assertEqual(sorted(i["Service"]["Port"] for i in found), [3, 4])
        self.assertEqual(addresses(ask(self.dns_port, "q.query.consul")), ["127.0.0.3"])

    def test_dns_searches_a_large_node_once(self):
        for n, count in (2, 3000), (3, 1):
            self.add_node(f"n{n}", f"127.0.0.{n}", range(1, count + 1),
                          TaggedAddresses={"lan_ipv6": f"fd00::{n}", "other": "x" * 3000})
        for _ in range(10):
            self.assertEqual(addresses(ask(self.dns_port, "s.service.consul", "AAAA")),
                             ["fd00::2", "fd00::3"])

    def test_endpoints_inherit_the_host_name_of_their_own_node(self):
        self.add_node("a", "localhost", (1, 2))
        self.add_node("b", "x" * 64, (3, 4))  # This label is too long to be looked up.
        found = self.stream().fetch(ENDPOINTS, "default/s")["default/s"]
        self.assertEqual(sorted(values(found, 2, 2, 1, 1, 1, 3)), [1, 2])

    def test_only_distinct_clusters_count_towards_the_limit(self):
        subsets = {f"v{k}": {"tag": "t"} for k in range(16)}
        routes = [{"path": f"/{r}", "mirror": dict.fromkeys(subsets, 1)} for r in range(2)]
        names = [f"u{i}" for i in range(482)]
        self.put_raw({TRAFFIC + name: {"subsets": subsets, "routes": routes} for name in names})
        self.assertEqual(len(self.stream(*names[1:]).fetch(CLUSTERS)), 481 * 17)
        with self.assertRaisesRegex(grpc.RpcError, "8192 clusters"):
            self.stream(*names).fetch(CLUSTERS)

    def test_the_overview_counts_each_target_separately(self):
        self.add_node("a", "127.0.0.2", (1,))
        self.add_node("b", "127.0.0.3", (2, 3))
        to = {"a": 50, "s": 50, "absent": 0}
        self.put_raw({TRAFFIC + "s": {"subsets": {"a": {"tag": "a"}},
                                      "routes": [{"path": "/a", "to": to}, {"to": to}]}})
        routes = self.must("GET", "/v1/mesh")["configs"][0]["routes"]
        self.assertEqual([[t["healthy"] for t in r["to"]] for r in routes], [[1, 3, 0]] * 2)

    def test_one_deletion_wakes_queries_in_all_namespaces(self):
        self.put_raw({f"confman/service/{ns}/s/n/{i}": {"name": "s"} for ns in "ba" for i in "12"})
        queries = self.block(["catalog/nodes?ns=a", "catalog/nodes?ns=b"])
        self.must("POST", "/v3/kv/deleterange",
                  {"key": b64("confman/service/a"), "range_end": b64("confman/service/c")})
        self.assertEqual([q.result() for q in queries], [(200, [])] * 2)

    def test_a_vip_with_special_characters_keeps_its_owner(self):
        def register(app, vip, token=None):
            return self.call("POST", "/eureka/apps/" + app, {"instance": {
                "hostName": app, "app": app, "ipAddr": "127.0.0.1", "vipAddress": vip,
                "dataCenterInfo": {"name": "MyOwn"}}}, token)[0]

        self.enable_auth()
        self.add_reader("u", "x")
        self.must("PUT", "/v1/roles/u", {"permissions": [
            {"right": "readwrite", "prefix": f"confman/{kind}/default/a/"}
            for kind in ("service", "health", "maintenance")]})
        token = self.login("u")
        self.assertEqual([register("B", "v/1"), register("C", 'v"1')], [204, 204])
        self.assertEqual([register("A", vip, token) for vip in ("V/1", 'V"1', "v/2")],
                         [403, 403, 204])
