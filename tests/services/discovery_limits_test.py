"""Discovery requests at and beyond their limits: large services, costly queries, and records
written through etcd's API."""
import json
import re
import socket
import urllib.parse
import urllib.request

import dns.message
import dns.rcode
import dns.reversename
import grpc
import pytest

from lib.discovery import SECONDS, DiscoveryTest
from lib.dns_client import HOST, addresses, ask
from lib.http_client import b64
from lib.mesh_kit import CLUSTERS, ENDPOINTS, ROUTES, Stream, values
from lib.node import wait_until
from lib.threads import thread_names

SERVICES = "confman/service/default/"
HUGE = 2 ** 63 - 1


# Discovery requests at and beyond their limits, also on records written through etcd's API.


def reverse(test, address):
    return ask(test.dns_port, dns.reversename.from_address(address), "PTR")


def filtered(path, conditions):
    return path + "?filter=" + urllib.parse.quote(" or ".join(conditions))


class ReverseLookupTest(DiscoveryTest):
    args = ("--dns-user", "dns", "--datacenter", "d" * 63,
            "--dns-domains", "a" * 63 + "." + "b" * 55)

    def test_a_registration_body_does_not_deregister_the_node(self):
        entry = {"Node": "db", "Address": "127.0.0.9", "Service": {"Service": "pg", "Port": 1}}
        self.must("PUT", "catalog/register", entry)
        for part in entry, {"Service": "pg"}, {"ID": "pg"}, {"Check": "c"}, {"Checks": ["c"]}:
            self.assertEqual(self.call("PUT", "catalog/deregister", {"Node": "db", **part})[0], 400)
        self.assertEqual(reverse(self, "127.0.0.9").rcode(), dns.rcode.NOERROR)
        self.must("PUT", "catalog/deregister", {"Node": "db", "Address": "127.0.0.9"})

    def test_the_registration_body_of_a_bare_node_deregisters_it(self):
        part = {"Node": "db", "NodeMeta": {"rack": "1"}, "TaggedAddresses": {"lan": "127.0.0.9"}}
        node = dict(part, Address="127.0.0.9")
        self.must("PUT", "catalog/register", node)
        self.assertEqual(self.call("PUT", "catalog/deregister", part)[0], 400)
        self.must("PUT", "catalog/deregister", node)
        self.assertNotIn("db", [n["Node"] for n in self.must("GET", "catalog/nodes")])

    def test_a_check_id_does_not_keep_a_deregistered_instance(self):
        self.must("PUT", "catalog/register", {
            "Node": "db", "Address": "127.0.0.9", "Service": {"Service": "pg", "Port": 1},
            "Check": {"Name": "c", "ServiceID": "pg"}})
        self.must("PUT", "catalog/deregister", {"Node": "db", "ServiceID": "pg", "CheckID": "c"})
        self.assertEqual(self.must("GET", "health/service/pg"), [])
        self.must("PUT", "catalog/deregister", {"Node": "db"})

    def test_a_renamed_instance_keeps_its_checks_and_maintenance(self):
        self.must("PUT", "agent/service/register", {
            "ID": "i", "Name": "old", "Check": {"TTL": "1h"},
            "Checks": [{"TTL": "1h", "Status": "passing"}]})
        self.must("PUT", "agent/service/maintenance/i?enable=true")
        self.must("PUT", "agent/service/register", {"ID": "i", "Name": "new"})
        self.assertEqual({c["CheckID"]: c["Status"] for c in self.must("GET", "health/checks/new")},
                         {"service:i:1": "critical", "service:i:2": "passing",
                          "_service_maintenance:i": "critical"})
        self.must("PUT", "agent/service/deregister/i")

    def test_renaming_over_rest_drops_unlisted_checks(self):
        for service, ttl_s in ("before", 3600), ("after", 0):
            body = json.dumps({"service": service, "id": "r", "port": 1, "ttl_s": ttl_s})
            urllib.request.urlopen(urllib.request.Request(
                f"http://127.0.0.1:{self.node.port}/v1/register", body.encode(),
                {"content-type": "application/json"})).close()
        self.assertEqual(self.must("GET", "health/checks/after"), [])
        self.must("PUT", "agent/service/deregister/r")

    def test_after_deregistration(self):
        for gone in ({"Node": "db"}, {"Node": "db", "ServiceID": "pg"}):
            self.must("PUT", "catalog/register", {"Node": "db", "Address": "127.0.0.9",
                                                  "Service": {"Service": "pg", "Port": 1}})
            self.assertEqual(reverse(self, "127.0.0.9").rcode(), dns.rcode.NOERROR)
            self.must("PUT", "catalog/deregister", gone)
            if "ServiceID" in gone:     # The node outlives its service.
                answer = reverse(self, "127.0.0.9").answer
                self.assertRegex(answer[0][0].to_text(), r"^db\.node\.")
                self.must("PUT", "catalog/deregister", {"Node": "db"})
            self.assertEqual(reverse(self, "127.0.0.9").rcode(), dns.rcode.REFUSED)

    def test_long_names(self):
        self.enable_auth()
        self.add_reader("dns", SERVICES)
        for i, name in enumerate(("s" * 63, "%C3%A9" * 128, "s" * 5000)):
            address = "127.0.1.%d" % i
            self.put_raw({SERVICES + name + "/127.0.0.2/a": {"address": address}})
            target = reverse(self, address).answer[0][0].target
            self.assertEqual(target.labels[:2], (b"7f00010%d" % i, b"addr"))

    def test_a_missing_dns_user_is_refused_not_denied(self):
        self.enable_auth()
        name = "web.%s.%s" % ("a" * 63, "b" * 55)
        self.assertEqual(ask(self.dns_port, name).rcode(), dns.rcode.REFUSED)


class AnswerSizeTest(DiscoveryTest):
    args = ("--answer-bytes-max", "2000000")

    def test_a_transaction_is_refused_before_it_writes(self):
        for i in range(4):
            self.must("PUT", "kv/tree/%d" % i, bytes(100000))
        read = {"KV": {"Verb": "get-tree", "Key": "tree/"}}
        write = {"KV": {"Verb": "set", "Key": "written"}}
        self.assertEqual(self.call("PUT", "txn", [write] + [read] * 63)[0], 413)
        self.assertEqual(self.call("GET", "kv/written")[0], 404)
        self.assertEqual(len(self.must("PUT", "txn", [write, read, read])["Results"]), 9)

    def test_node_data_that_repeats_for_each_instance(self):
        node = {"meta": {"m": "x" * 50000}, "checks": [{"id": "c", "name": "x" * 50000}]}
        self.put_raw({SERVICES + "/127.0.0.2/": node})
        self.put_raw({SERVICES + "web/127.0.0.2/%d" % i: {"name": "web"} for i in range(300)})
        for path in ("health/service/web", "catalog/service/web", "/v1/services/web:explain") * 2:
            self.assertEqual(self.call("GET", path)[0], 413)
        # A refusal frees its memory before it is sent, or the next request would get a 503.
        with socket.create_connection(("127.0.0.1", self.node.consul_port), SECONDS) as peer:
            request = b"GET /v1/health/service/web HTTP/1.1\r\nHost: localhost\r\n"
            peer.sendall(b"\r\n".join([request] * 4) + b"Connection: close\r\n\r\n")
            with peer.makefile("rb") as answers:
                self.assertEqual(re.findall(rb"HTTP/1.1 (\d+)", answers.read()), [b"413"] * 4)
        # The filter drops every result, so only the work is out of proportion.
        self.put_raw({SERVICES + "web/127.0.0.2/x%d" % i: {"name": "web"} for i in range(100)})
        path = filtered("health/service/web", ["Service.Port == 1"])
        self.assertEqual(self.call("GET", path)[0], 400)
        self.assertEqual(len(self.must("GET", "health/checks/web")), 0)


class FilterTest(DiscoveryTest):
    def register(self, count, note):
        self.put_raw({SERVICES + "web/127.0.0.2/i%d" % i: {"name": "web", "meta": {"note": note}}
                      for i in range(count)})

    def test_an_expensive_filter_is_refused(self):
        self.register(20, "a" * 500 + "!")
        for pattern in ("(.{0,200}){1,9}[^a!]", "^(a+)+$"):
            path = filtered("catalog/service/web", ['ServiceMeta.note matches "%s"' % pattern] * 64)
            status, text = self.call("GET", path)
            self.assertEqual(status, 400)
            self.assertIn("too expensive", text)

    def test_a_long_match_is_not_taken_for_a_mismatch(self):
        self.register(1, "ab" * 2000)
        path = filtered("catalog/service/web", ['ServiceMeta.note matches "^(a|b)*$"'])
        self.assertEqual(len(self.must("GET", path)), 1)

    def test_the_budget_grows_with_the_catalog(self):
        self.register(400, "a" * 12000)    # more steps in total than a request begins with
        conditions = ['"b" in ServiceMeta.note'] * 11 + ['ServiceID matches "^i.*99$"']
        self.assertEqual(len(self.must("GET", filtered("catalog/service/web", conditions))), 4)

    def test_too_many_tags_are_refused(self):
        self.assertEqual(self.call("GET", "health/service/web?" + "tag=a&" * 32), (200, []))
        self.assertEqual(self.call("GET", "health/service/web?" + "tag=a&" * 33)[0], 400)


class RawRecordTest(DiscoveryTest):
    def test_values_that_are_no_events(self):
        fired = self.must("PUT", "event/fire/good", b"x")
        for value in (b"", b"{", b"x" * 100):
            self.put_raw({"confman/event/bad/000": value})
            self.assertEqual(self.must("GET", "event/list"), [fired])

    def test_huge_numbers(self):
        check = {"id": "c", "type": "alias", "target": "x", "interval_ms": 10, "timeout_ms": HUGE}
        self.put_raw({SERVICES + "web/127.0.0.2/a": {"name": "web", "checks": [check]},
                      "confman/session/s": {"lock_delay_ms": HUGE}})
        wait_until(lambda: self.metric("confman_service_probes_total"), SECONDS, "it is checked")
        self.assertEqual(len(self.must("GET", "session/list")), 1)
        self.assertEqual(self.call("GET", "kv/?recurse&index=%d" % HUGE)[0], 404)

    def test_a_session_record_cannot_name_a_foreign_lease(self):
        lease = self.must("POST", "/v3/lease/grant", {"TTL": 1000})["ID"]
        session = "00000000-0000-0000-0000-000000000000"
        self.put_raw({"confman/session/" + session: {"lease": int(lease)}})
        self.call("PUT", "session/destroy/" + session)
        self.assertEqual(self.must("POST", "/v3/lease/leases", {})["leases"], [{"ID": lease}])


class SessionCheckTest(DiscoveryTest):
    def create(self):
        self.must("PUT", "agent/service/register",
                  {"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}})
        return self.must("PUT", "session/create", {"Checks": ["service:web"]})["ID"]

    def wait_for_end(self, session):
        wait_until(lambda: not self.must("GET", "session/info/" + session), SECONDS, "it ends")

    def test_a_session_behind_ten_thousand_others_ends(self):
        self.put_raw({"confman/session/-%d" % i: {} for i in range(10000)})
        session = self.create()
        self.must("PUT", "agent/check/fail/service:web")
        self.wait_for_end(session)

    def test_deregistration_ends_it_also_after_a_restart(self):
        session, other = self.create(), self.must("PUT", "session/create")["ID"]
        self.assertEqual(self.node.stop(), 0)
        self.node.start()
        self.assertTrue(self.must("GET", "session/info/" + session))
        self.must("PUT", "agent/service/deregister/web")
        self.wait_for_end(session)
        self.assertTrue(self.must("GET", "session/info/" + other))


class NodeAddressTest(DiscoveryTest):
    def test_all_instances_follow_it(self):
        for i in range(5):
            self.must("PUT", "catalog/register", {"Node": "db", "Address": "127.0.0.8",
                                                  "Service": {"Service": "pg", "ID": str(i)}})
        self.must("PUT", "catalog/register", {"Node": "db", "Address": "127.0.0.9"})
        self.assertEqual([i["ServiceAddress"] for i in self.must("GET", "catalog/service/pg")],
                         ["127.0.0.9"] * 5)


TRAFFIC = "confman/config/mesh/mesh/traffic/default/"


class NestedWorkDiscoveryTest(DiscoveryTest):
    """Service discovery avoids or refuses work that multiplies two parts of the input."""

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
        for name in targets:
            self.must("PUT", "agent/service/register", {"Name": name, "Port": 1})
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
        self.put_raw({f"confman/service/default/{name}/n/i":
                      {"name": name, "port": 1, "tags": ["t"]} for name in names})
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


@pytest.mark.races
class LargeLookupTest(DiscoveryTest):
    """A worker thread writes the unpaged lookup of a service with many instances."""

    def test_a_worker_thread_writes_the_same_instances_as_the_core_thread(self) -> None:
        self.put_raw({f"confman/service/default/web/127.0.0.{i % 9 + 1}/i{i}":
                      dict(name="web", port=i, tags=[f"t{i % 2}"]) for i in range(4095)})
        registration = dict(service="web", host="127.0.0.9", zone="a", metadata=dict(k="v"))
        self.must("POST", "/v1/register", dict(registration, port=1, ttl_s=3600))
        paths = ["/v1/services/web", "/v1/services/web?tag=t1"]
        inline = [self.must("GET", path) for path in paths]
        self.assertEqual([len(found) for found in inline], [4096, 2047])
        last = self.must("POST", "/v1/register", dict(registration, port=2))["instance_id"]
        self.assertEqual([[i for i in self.must("GET", path) if i["id"] != last] for path in paths],
                         inline)
        self.assertIn("confman-encode", thread_names(self.node))


class LargeServiceTest(DiscoveryTest):
    """DNS lookups that match few instances of a large service."""

    def test_each_query_of_a_burst_gets_the_right_answer(self):
        self.put_raw({f"confman/service/default/web/127.0.0.{i % 9 + 1}/i{i}":
                      dict(name="web", port=i, tags=[f"t{i // 2}"]) for i in range(13000)})
        self.must("POST", "/v1/register",
                  dict(service="web", host="10.0.0.1", port=1, tags=["rare", "v1.2"]))
        cases = 30 * [("rare", dns.rcode.NOERROR, ["10.0.0.1"]), ("2", dns.rcode.NOERROR, []),
                      ("none", dns.rcode.NXDOMAIN, [])]
        with socket.socket(type=socket.SOCK_DGRAM) as link:
            link.settimeout(SECONDS)
            link.connect((HOST, self.dns_port))
            for query in [dns.message.make_query(case[0] + ".web.service.consul", "A", id=i)
                          .to_wire() for i, case in enumerate(cases)]:
                link.send(query)
            answers = [dns.message.from_wire(link.recv(4096)) for _ in cases]
        self.assertEqual({a.id: (a.rcode(), addresses(a)) for a in answers},
                         {i: case[1:] for i, case in enumerate(cases)})

        self.must("POST", "/v1/register", dict(service="web", host="fd00::1", port=1))
        for _ in range(30):
            self.assertEqual(addresses(ask(self.dns_port, "web.service.consul", "AAAA")),
                             ["fd00::1"])
