"""Consul's prepared queries, by HTTP and DNS. consul_acl_differ.py compares them with Consul's."""
import unittest
import uuid

import dns.rcode
import pytest

from lib.discovery import DiscoveryTest
from lib.dns_client import addresses, ask
from lib.node import confman_only
from lib.regions import Federation, eventually, request

TEMPLATE = dict(Type="name_prefix_match")


def instance(number, status="passing", service="web", **more):
    return dict(Node="host-%d" % number, Address="192.0.2.%d" % number,
                NodeMeta=dict(n=str(number)),
                Service=dict(Service=service, Port=80, **more),
                Check=dict(Name="c", ServiceID=service, Status=status))


class QueryTest(DiscoveryTest):
    def setUp(self):
        super().setUp()
        for one in (instance(1, Tags=["v1"]), instance(2, Tags=["V1", "old"], Meta=dict(a="b")),
                    instance(3, "warning"), instance(4, "critical")):
            self.must("PUT", "catalog/register", one)

    def create(self, name, top=(), **service):
        return self.must("POST", "query", dict(top, Name=name,
                                               Service={"Service": "web", **service}))["ID"]

    def found(self, name):
        """The last bytes of the addresses, on which HTTP and DNS must agree."""
        by_http = sorted(e["Node"]["Address"]
                         for e in self.must("GET", "query/%s/execute" % name)["Nodes"])
        answer = ask(self.dns_port, name + ".query.consul")
        self.assertEqual(addresses(answer), by_http)
        self.assertEqual(answer.rcode(), dns.rcode.NOERROR if by_http else dns.rcode.NXDOMAIN)
        return "".join(address[-1] for address in by_http)

    def test_selection(self):
        for number, (service, wanted) in enumerate((
                ({}, "123"), (dict(OnlyPassing=True), "12"), (dict(Tags=["v1"]), "12"),
                (dict(Tags=["v1", "!OLD"]), "1"), (dict(NodeMeta=dict(n="3")), "3"),
                (dict(ServiceMeta=dict(a="b")), "2"), (dict(Service="none"), ""))):
            id = self.create("Q%d" % number, **service)
            self.assertEqual((self.found("q%d" % number), self.found(id)), (wanted, wanted))
        self.assertEqual(len(self.must("GET", "query/q0/execute?limit=2")["Nodes"]), 2)
        self.assertEqual(self.metric("confman_consul_queries_total"), 29)

    def test_dns(self):
        self.create("a.b", dict(DNS=dict(TTL="1m")))
        self.create("q")
        self.assertEqual(ask(self.dns_port, "a.b.query.dc1.consul").answer[0].ttl, 60)
        for name in ("q.query.consul", "_q._tcp.query.consul", "_q._udp.query.svc", "q.query.svc"):
            self.assertEqual([r.port for r in ask(self.dns_port, name, "SRV").answer[0]], [80] * 3)
        self.assertEqual([ask(self.dns_port, name).rcode() for name in (
            "none.query.consul", "query.consul")], [dns.rcode.NXDOMAIN, dns.rcode.NOERROR])
        self.must("PUT", "catalog/register", instance(5, service="query", Tags=["v1"]))
        self.assertEqual(addresses(ask(self.dns_port, "v1.query.svc")), ["192.0.2.5"])

    def test_the_longest_template_applies(self):
        self.create("", dict(Template=TEMPLATE), Service="${name.full}")
        id = self.create("web-", dict(Template=dict(TEMPLATE, RemoveEmptyTags=True)),
                         Tags=["${name.suffix}"])
        self.create("web-v", Service="none")
        self.assertEqual([self.found(name) for name in ("web", "web-old", "web-v1", "web-v")],
                         ["123", "2", "12", ""])
        self.assertEqual([self.must("GET", "query/%s/explain" % name)["Query"]["Service"]["Tags"]
                          for name in ("web-old", "web-")], [["old"], None])
        self.assertEqual(self.call("GET", "query/%s/execute" % id)[0], 404)

    def test_changes(self):
        id, other = self.create("a"), self.create("b")
        [stored] = self.must("GET", "query/" + id)
        for method, path, name in (("POST", "query", "B"), ("PUT", "query/" + id, "b")):
            self.assertEqual(self.call(method, path, dict(Name=name, Service=dict(Service="x"))),
                             (500, "name '%s' aliases an existing query name" % name))
        self.assertEqual(self.call("POST", "query", dict(stored, Name="c"))[0], 500)
        [waiting] = self.block(["query"])
        self.must("PUT", "query/" + id, dict(stored, Name="c"))
        self.assertEqual([(q["Name"], q["ID"]) for q in waiting.result()[1]],
                         [("b", other), ("c", id)])
        [waiting] = self.block(["query/" + id])
        self.must("DELETE", "query/" + id)
        self.assertEqual(waiting.result(), (404, "Query not found"))
        self.assertEqual(self.call("PUT", "query/" + id, stored)[0], 500)
        racing = [self.send("POST", "query", dict(stored, ID="")) for _ in range(8)]
        self.assertEqual(sorted(r.result()[0] for r in racing), [200] + [500] * 7)

    def test_refusals(self):
        for top, service in (
                (dict(Token="t"), {}), (dict(Session=str(uuid.uuid4())), {}), (dict(Name=""), {}),
                (dict(Name="n" * 254), {}), (dict(ID="x"), {}), (dict(DNS=dict(TTL="-1s")), {}),
                (dict(Template=dict(TEMPLATE, Regexp="a")), {}),
                (dict(Template=dict(Type="x")), {}),
                (dict(Template=TEMPLATE), dict(Service="${match(1)}")), ({}, dict(Near="_agent")),
                ({}, dict(Connect=True)), ({}, dict(IgnoreCheckIDs=["c"])), ({}, dict(Service="")),
                ({}, dict(Failover=dict(Targets=[dict(Peer="p")]))), ({}, dict(Tags=["t"] * 33)),
                ({}, dict(Failover=dict(NearestN=-1))), ({}, dict(Unknown=1))):
            body = {"Name": "q", "Service": {"Service": "web", **service}, **top}
            self.assertEqual(self.call("POST", "query", body)[0], 400, body)
        self.assertEqual(self.call("POST", "query",
                                   dict(Name="q", Service=dict(Service="s" * 8192)))[0], 413)
        self.create("q")
        for parameter in ("near=_agent", "connect=true", "limit=x", "ns=other"):
            self.assertEqual(self.call("GET", "query/q/execute?" + parameter)[0], 400)

    def test_the_number_of_queries_is_limited(self):
        id = self.create("q")
        self.put_raw({"confman/query/%d/" % i: b"x" for i in range(4095)})
        body = dict(Name="r", Service=dict(Service="web"))
        self.assertIn("too many", self.call("POST", "query", body)[1])
        self.assertEqual(self.metric("confman_consul_queries_full_total"), 1)
        self.must("PUT", "query/" + id, body)
        self.assertEqual([q["Name"] for q in self.must("GET", "query")], ["r"])

    def test_permissions(self):
        mine, other = self.create("my-q"), self.create("other")
        self.enable_auth()
        finder = self.add_reader("finder", "confman/service/default/web/")
        owner = self.add_reader("owner")
        self.must("PUT", "/v1/roles/owner",
                  dict(permissions=[dict(right="readwrite", prefix="confman/query/my-")]))
        self.assertEqual([len(self.must("GET", "query/my-q/execute", token=token)["Nodes"])
                          for token in (finder, owner)], [3, 0])
        self.assertEqual([q["ID"] for q in self.must("GET", "query", token=owner)], [mine])
        body = dict(Service=dict(Service="x"))
        self.assertEqual([self.call("PUT", "query/" + id, dict(body, Name=name), owner)[0]
                          for id, name in ((mine, "free"), (other, "my-r"), (mine, "my-r"))],
                         [403, 403, 200])
        self.assertEqual(ask(self.dns_port, "other.query.consul").rcode(), dns.rcode.REFUSED)


@confman_only
class FailoverTest(unittest.TestCase):
    def test_local_first_then_other_regions(self):
        eu, us, ap = self.enterContext(Federation(eu=1, us=1, ap=1)).join()

        def send(region, method, path, body=None):
            answer = request(region.consul, method, "/v1/" + path, body)
            self.assertEqual(answer.status, 200, answer)
            return answer.json

        def result(name):
            r = send(eu, "GET", "query/%s/execute" % name)
            return r["Datacenter"], r["Failovers"], [e["Service"]["Address"] for e in r["Nodes"]]

        for number, region in enumerate((eu, us, ap), 1):
            send(region, "PUT", "catalog/register", instance(number))
        for name, failover in (("list", dict(Datacenters=["none", "eu", "ap", "ap", "us"])),
                               ("near", dict(NearestN=2)), ("home", {})):
            send(eu, "POST", "query", dict(Name=name,
                                           Service=dict(Service="web", Failover=failover)))
        self.assertEqual(result("list"), ("eu", 0, ["192.0.2.1"]))
        send(eu, "PUT", "catalog/register", instance(1, "critical"))
        eventually(lambda: result("list") == ("ap", 1, ["192.0.2.3"]))
        send(ap, "PUT", "catalog/register", instance(3, "critical"))
        eventually(lambda: result("list") == ("us", 2, ["192.0.2.2"]))
        self.assertEqual(result("near")[::2], ("us", ["192.0.2.2"]))
        for query in ("max_stale=1h", "consistent"):
            path = "/v1/query/list/execute?" + query
            eventually(lambda: b"192.0.2.2" in request(eu.consul, "GET", path).body)
        eventually(lambda: b"too old" in request(
            eu.consul, "GET", "/v1/query/list/execute?max_stale=1ns").body)
        self.assertEqual(send(eu, "GET", "query/home/execute?max_stale=1ns")["Nodes"], [])
        self.assertEqual(result("home"), ("eu", 0, []))
        self.assertEqual([addresses(ask(eu.dns, name + ".query.consul"))
                          for name in ("list", "near", "home")], [["192.0.2.2"]] * 2 + [[]])
        send(eu, "POST", "query", dict(Name="Meta", Service=dict(
            Service="WEB", NodeMeta=dict(n="2"), Failover=dict(NearestN=2))))
        self.assertEqual(addresses(ask(eu.dns, "mETA.Query.EU.Consul")), ["192.0.2.2"])
        self.assertEqual(addresses(ask(eu.dns, "host-2.node.us.consul")), ["192.0.2.2"])
        self.assertEqual(ask(eu.dns, "none.node.us.consul").rcode(), dns.rcode.SERVFAIL)
        self.assertEqual(send(eu, "GET", "catalog/service/web?dc=us")[0]["Address"], "192.0.2.2")
        self.assertEqual(send(eu, "GET", "catalog/nodes?dc=us"), send(us, "GET", "catalog/nodes"))
        self.assertEqual(send(us, "GET", "query"), [])
        self.assertEqual(ask(us.dns, "list.query.eu.consul").rcode(), dns.rcode.SERVFAIL)

        # A restarted member must not report "no instances" while it loads its copies.
        eu.door.stop()
        eu.door.start().wait_ready(60)
        for name in ("list.query.consul", "web.service.consul"):
            answer = ask(eu.dns, name)
            self.assertTrue(answer.rcode() == dns.rcode.SERVFAIL or addresses(answer), answer)
        self.assertEqual(result("list")[2], ["192.0.2.2"])
        eu.door.stop()
        eu.door.start().wait_ready(60)
        answer = eu.ask("GET", "services/web")
        self.assertTrue(answer.status == 503 or b"192.0.2.2" in answer.body, answer)

    @pytest.mark.soak
    def test_nodes_of_another_region(self):
        eu, us = self.enterContext(Federation(eu=1, us=1)).join()

        def write(path, body):
            self.assertEqual(request(us.consul, "PUT", "/v1/" + path, body).status, 200)

        def read(region, path):
            return request(region.consul, "GET", "/v1/" + path + "dc=us").json

        def nodes(region, query=""):
            fields = ("ID", "Node", "Address", "Datacenter", "TaggedAddresses", "NodeMeta")
            return [[e[k] for k in fields] for e in read(region, "catalog/service/web?" + query)]

        def lookup(name):
            answer = ask(eu.dns, name + ".US.consul")
            return addresses(answer) or dns.rcode.to_text(answer.rcode())

        host = dict(instance(1), Node="Host-1", TaggedAddresses=dict(wan="192.0.2.99"))
        write("catalog/register", host)
        write("catalog/register", dict(instance(1, service="db"), Node="Host-1",
                                       SkipNodeUpdate=True))
        write("catalog/register", dict(Node="idle", Address="192.0.2.5"))
        write("agent/service/register", dict(Name="web"))
        self.assertEqual(len(nodes(us)), 2)
        eventually(lambda: nodes(eu) == nodes(us) and read(eu, "catalog/service/db?"))
        self.assertEqual([node[1] for node in nodes(eu, "node-meta=n:1&")], ["Host-1"])
        for path in ("catalog/nodes?", "catalog/node/idle?", "catalog/node-services/Host-1?",
                     "health/node/Host-1?", "health/state/any?", "catalog/service/consul?"):
            self.assertEqual(read(eu, path), read(us, path), path)
        self.assertEqual([lookup(name) for name in ("hOST-1.node", "idle.node", "consul.service")],
                         [["192.0.2.1"], "SERVFAIL", "SERVFAIL"])
        write("catalog/register", dict(host, Address="192.0.2.2"))
        eventually(lambda: lookup("host-1.node") == ["192.0.2.2"])
        write("catalog/deregister", dict(Node="Host-1", ServiceID="web"))
        eventually(lambda: len(nodes(eu)) == 1)
        self.assertEqual(lookup("host-1.node"), ["192.0.2.2"])
        write("catalog/deregister", dict(Node="Host-1", ServiceID="db"))
        write("catalog/register", dict(instance(2, service="db", ID="db2", Tags=["new"]),
                                       Node="Host-1", Check=None))
        eventually(lambda: read(eu, "catalog/service/db?tag=new&"))
        self.assertEqual(lookup("host-1.node"), ["192.0.2.2"])
        write("catalog/deregister", dict(Node="Host-1"))
        eventually(lambda: lookup("host-1.node") == "SERVFAIL")
