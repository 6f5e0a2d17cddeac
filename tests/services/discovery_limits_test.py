"""Discovery requests at and beyond their limits, also on records written through etcd's API."""
import json
import re
import socket
import urllib.parse
import urllib.request

import dns.rcode
import dns.reversename

from lib.discovery import SECONDS, DiscoveryTest
from lib.dns_client import ask
from lib.node import wait_until

SERVICES = "confman/service/default/"
HUGE = 2 ** 63 - 1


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
