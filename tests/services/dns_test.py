"""Services looked up by DNS: by dnspython, and by unbound, dnsmasq, HAProxy and nginx, which ask on
behalf of others."""
import json
import os
import socket
import struct
import subprocess
import tempfile
import unittest

import dns.edns
import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import pytest

from lib.cluster import Cluster
from lib.dns_client import (HOST, SECONDS, SLOW_SECONDS, Daemon, addresses, answers, ask, connects,
                            free_both)
from lib.dns_recursor import Recursor, reply_to
from lib.etcd_api import Api, pb
from lib.node import Node, ServerTest, confman_bin, confman_only, free_port, wait_until
from lib.setups import Backend, setup
from lib.users import Caller
from lib.web import curl

ROOT = b"confman/service/default/"


def texts(section):
    """["NAME TYPE DATA"], in order, without TTLs, which are 0."""
    out = []
    for records in section:
        assert records.ttl == 0, records
        kind = dns.rdatatype.to_text(records.rdtype)
        out += ["%s %s %s" % (records.name, kind, data) for data in records]
    return sorted(out)


class Registry:
    """Registers by the keys that a registration writes."""

    def __init__(self, node):
        self.api = Api(node.endpoint)

    def put(self, service, agent, ident="x", status="passing", **more):
        record = dict(name=service, port=80, **more)
        record["checks"] = [dict(id="c", type="ttl", ttl_ms=3600000, initial=status)]
        key = ROOT + ("%s/%s/%s" % (service.lower(), agent, ident)).encode()
        self.api.Put(pb.PutRequest(key=key, value=json.dumps(record).encode()), timeout=SECONDS)

    def drop(self, service, agent, ident="x"):
        key = ROOT + ("%s/%s/%s" % (service, agent, ident)).encode()
        self.api.DeleteRange(pb.DeleteRangeRequest(key=key), timeout=SECONDS)

    def close(self):
        self.api.close()


class DnsTest(ServerTest):
    more: tuple[str, ...] = ()

    @classmethod
    def setUpClass(cls):
        cls.port = free_both()
        cls.args = ("--listen-dns", "%s:%d" % (HOST, cls.port), *cls.more)
        super().setUpClass()
        cls.registry = Registry(cls.node)

    @classmethod
    def tearDownClass(cls):
        cls.registry.close()
        super().tearDownClass()

    def metric(self, name):
        return int(self.node.rest.metric("confman_dns_%s_total" % name))


@confman_only
class Questions(DnsTest):
    def test_a_service(self):
        self.registry.put("Web", "10.0.0.5", tags=["v1"], weights=dict(passing=5, warning=2))
        self.registry.put("Web", "10.0.0.6", status="warning", weights=dict(passing=5, warning=2))
        self.registry.put("Web", "10.0.0.7", status="critical")
        for tcp in (False, True):
            answer = ask(self.port, "wEb.service.consul", tcp=tcp)
            self.assertEqual(texts(answer.answer),
                             ["wEb.service.consul. A 10.0.0.5", "wEb.service.consul. A 10.0.0.6"])
            self.assertEqual(answer.flags & (dns.flags.AA | dns.flags.RA), dns.flags.AA)
            answer = ask(self.port, "_web._tcp.service.consul", "SRV", tcp=tcp)
            self.assertEqual(texts(answer.answer), [
                "_web._tcp.service.consul. SRV 1 2 80 0a000006.addr.dc1.consul.",
                "_web._tcp.service.consul. SRV 1 5 80 0a000005.addr.dc1.consul."])
            self.assertEqual(texts(answer.additional), ["0a000005.addr.dc1.consul. A 10.0.0.5",
                                                        "0a000006.addr.dc1.consul. A 10.0.0.6"])
        self.assertEqual(addresses(ask(self.port, "v1.web.svc")), ["10.0.0.5"])
        self.registry.drop("web", "10.0.0.5")
        self.assertEqual(addresses(ask(self.port, "web.svc")), ["10.0.0.6"])

    def test_letter_case_does_not_matter(self):
        self.registry.put("", "Db1.Example.com", "", address="10.0.1.1")
        self.registry.put("Pg", "Db1.Example.com", address="Db1.Example.com.Node.Consul",
                          tags=["Main.EU"])
        for name in ("Db1.Example.com.node.consul", "Db1.Example.com.node.dc1.svc",
                     "Db1.Example.com.node.dc1.dc.consul", "Pg.service.dc1.dc.consul",
                     "Pg.service.consul", "Main.EU.Pg.service.dc1.consul", "_Pg._tcp.svc"):
            for spelled in (name, name.lower(), name.upper(), name.swapcase()):
                answer = ask(self.port, spelled)
                self.assertEqual(addresses(answer), ["10.0.1.1"], spelled)
                self.assertEqual([str(part[0].name) for part in (answer.question, answer.answer)],
                                 [spelled + "."] * 2)
        self.assertEqual(texts(ask(self.port, "1.1.0.10.IN-ADDR.Arpa", "PTR").answer),
                         ["1.1.0.10.IN-ADDR.Arpa. PTR Db1.Example.com.node.dc1.consul."])
        twins = ("TWIN", "Twin", "twin")
        for number, name in enumerate(twins):
            self.registry.put("", name, "", address="10.0.2.%d" % number)
        for number in (2, 1, 0):
            self.assertEqual(addresses(ask(self.port, "tWIN.node.consul")), ["10.0.2.%d" % number])
            self.registry.drop("", twins[number], "")
        self.assertEqual(ask(self.port, "twin.node.consul").rcode(), dns.rcode.NXDOMAIN)

    def test_a_name_with_dots(self):
        self.registry.put("Billing.Example.EU", "10.0.3.1", tags=["v1"])
        for name in ("billing.example.eu.service.consul", "v1.BILLING.example.eu.svc",
                     "billing.example.eu.default.ns.svc", "_billing.example.eu._v1.svc"):
            self.assertEqual(addresses(ask(self.port, name)), ["10.0.3.1"], name)
        self.assertEqual(ask(self.port, "example.eu.svc").rcode(), dns.rcode.NOERROR)
        self.registry.drop("billing.example.eu", "10.0.3.1")
        self.assertEqual(ask(self.port, "example.eu.svc").rcode(), dns.rcode.NXDOMAIN)

    def test_what_is_not_there(self):
        self.registry.put("ill", "10.0.0.5", status="critical")
        for name, kind, code in (("nope.service.consul", "A", dns.rcode.NXDOMAIN),
                                 ("ill.service.consul", "A", dns.rcode.NOERROR),
                                 ("ill.service.far.dc.consul", "A", dns.rcode.NXDOMAIN),
                                 ("ill.service.dc.consul", "A", dns.rcode.NXDOMAIN),
                                 ("service.dc1.dc.consul", "A", dns.rcode.NOERROR),
                                 ("dc1.dc.consul", "A", dns.rcode.NOERROR),
                                 ("dc.consul", "A", dns.rcode.NOERROR),
                                 ("example.org", "A", dns.rcode.REFUSED),
                                 ("9.9.9.9.in-addr.arpa", "PTR", dns.rcode.REFUSED)):
            answer = ask(self.port, name, kind)
            self.assertEqual((answer.rcode(), answer.answer), (code, []), name)
            soa = [r.rdtype for r in answer.authority] == [dns.rdatatype.SOA]
            self.assertEqual(soa, code != dns.rcode.REFUSED, name)

    def test_many_instances(self):
        for i in range(100):
            self.registry.put("many", "10.1.0.%d" % i)
        for options in ({}, dict(use_edns=0, payload=1232), dict(use_edns=0, payload=4096)):
            some = ask(self.port, "many.service.consul", **options)
            self.assertEqual((len(addresses(some)), some.flags & dns.flags.TC), (29, 0))
            self.assertLessEqual(len(some.to_wire()), 512)
        self.assertEqual(
            len(addresses(ask(self.port, "many.service.consul", use_edns=0, payload=8192))), 100)
        self.assertTrue(ask(self.port, "many.service.consul", "SRV").flags & dns.flags.TC)
        whole = ask(self.port, "many.service.consul", tcp=True)
        self.assertEqual(len(addresses(whole)), 100)
        large = ask(self.port, "many.service.consul", "SRV", use_edns=0, payload=8192)
        self.assertFalse(large.flags & dns.flags.TC)
        self.assertEqual((len(texts(large.answer)), len(texts(large.additional))), (100, 100))

    def test_client_subnets_come_back(self):
        option = dns.edns.ECSOption("10.1.2.0", 24)
        answer = ask(self.port, "consul", "SOA", use_edns=0, options=[option])
        self.assertEqual([(o.address, o.srclen, o.scopelen) for o in answer.options],
                         [("10.1.2.0", 24, 0)])
        newer = dns.message.make_query("consul", "SOA")
        newer.use_edns(edns=1, ednsflags=1 << 16)
        self.assertEqual(dns.query.udp(newer, HOST, SECONDS, self.port).rcode(), dns.rcode.BADVERS)

    def test_what_is_malformed_gets_no_more_than_it_sent(self):
        question = dns.message.make_query("web.service.consul", "A").to_wire()
        with socket.socket(type=socket.SOCK_DGRAM) as s:
            s.settimeout(SECONDS)
            s.connect((HOST, self.port))
            for end in range(12, len(question)):
                s.send(question[:end])
                answer = s.recv(9000)
                self.assertEqual((answer[:2], answer[3] & 15, len(answer)), (question[:2], 1, 12))
            s.send(b"x")                                    # no question
            s.send(question[:2] + b"\x80" + question[3:])   # an answer
            s.send(question)
            self.assertEqual(s.recv(9000)[:2], question[:2])
            s.setblocking(False)
            self.assertRaises(BlockingIOError, s.recv, 9000)

    def test_several_questions_in_one_stream(self):
        self.registry.put("piped", "10.0.0.5")
        asked = [dns.message.make_query(n + ".svc", "A") for n in ("piped", "no", "piped")]
        wire = b"".join(struct.pack(">H", len(m)) + m for m in (q.to_wire() for q in asked))
        with socket.create_connection((HOST, self.port), SECONDS) as s, s.makefile("rb") as f:
            for byte in wire:
                s.sendall(bytes([byte]))
            s.shutdown(socket.SHUT_WR)
            for question in asked:
                answer = dns.message.from_wire(f.read(struct.unpack(">H", f.read(2))[0]))
                self.assertTrue(question.is_response(answer))
            self.assertEqual(f.read(), b"")
        with socket.create_connection((HOST, self.port), SECONDS) as s:
            s.sendall(b"GET / HTTP/1.1\r\n\r\n")
            self.assertEqual(s.recv(100), b"")

    def test_more_queries_than_one_loop_iteration_answers(self):
        asked = [dns.message.make_query(f"none{i}.svc", "A") for i in range(300)]
        wire = b"".join(struct.pack(">H", len(m)) + m for m in (q.to_wire() for q in asked))
        with socket.create_connection((HOST, self.port), SECONDS) as s, s.makefile("rb") as f:
            for closes in False, True:
                s.sendall(wire)
                if closes:
                    s.shutdown(socket.SHUT_WR)
                for question in asked:
                    answer = dns.message.from_wire(f.read(struct.unpack(">H", f.read(2))[0]))
                    self.assertTrue(question.is_response(answer))
            self.assertEqual(f.read(), b"")

    def test_many_streams(self):
        """Who is over the bound takes the place of who was silent longest."""
        first = socket.create_connection((HOST, self.port), SECONDS)
        streams = [socket.create_connection((HOST, self.port), SECONDS) for _ in range(1000)]
        self.assertEqual(first.recv(1), b"")
        self.assertEqual(ask(self.port, "consul", "SOA", tcp=True).rcode(), dns.rcode.NOERROR)
        for stream in [first, *streams]:
            stream.close()


@confman_only
class Settings(DnsTest):
    more = ("--dns-answer-limit", "8", "--dns-service-ttl", "1m", "--dns-node-ttl", "7",
            "--dns-only-passing")

    def test_answer_limit(self):
        for i in range(40):
            self.registry.put("many", "10.1.0.%d" % i)
        seen = set()
        for tcp in (False, True) * 5:
            answer = ask(self.port, "many.svc", tcp=tcp)
            self.assertEqual((len(addresses(answer)), answer.flags & dns.flags.TC), (8, 0))
            seen.update(addresses(answer))
        self.assertGreater(len(seen), 8)
        self.assertEqual(len(ask(self.port, "many.svc", "SRV", tcp=True).answer[0]), 40)

    def test_ttls_and_only_passing(self):
        self.registry.put("web", "10.0.0.5")
        self.registry.put("web", "10.0.0.6", status="warning")
        answer = ask(self.port, "web.svc")
        self.assertEqual((addresses(answer), answer.answer[0].ttl), (["10.0.0.5"], 60))
        self.assertEqual(ask(self.port, "ip-10-0-0-5.node.consul").answer[0].ttl, 7)
        self.assertEqual(ask(self.port, "nope.svc").authority[0].ttl, 0)


def script(query, tcp):
    """The replies of a recursor, chosen by the first label of the name."""
    label = query.question[0].name.labels[0].decode()
    good = reply_to(query, "@ A 192.0.2.1")
    if label == "alias":
        return [reply_to(query, "@ CNAME real.example.", "other.example. A 192.0.2.66",
                         "real.example. A 192.0.2.2")]
    if label == "large":
        records = ["@ A 192.0.2.%d" % i for i in range(200)]
        return [reply_to(query, *records) if tcp else reply_to(query, flags=dns.flags.TC)]
    if label == "forged":
        other_id = reply_to(query, "@ A 192.0.2.66")
        other_id.id ^= 1
        other_name = reply_to(dns.message.make_query("forgex.example", "A"), "@ A 192.0.2.66")
        other_name.id = query.id
        return [other_id, other_name, good]
    if label in ("missing", "failing"):
        good.answer.clear()
        good.set_rcode(dns.rcode.NXDOMAIN if label == "missing" else dns.rcode.SERVFAIL)
    return [] if label == "silent" else [good]


class RecursorTest(DnsTest):
    """A server with two recursors: `first` follows the script, and `second` knows little."""
    timeout = "8s"

    @classmethod
    def setUpClass(cls):
        cls.first = Recursor(script)
        cls.second = Recursor(lambda query, _: [
            reply_to(query, "@ A 192.0.2.99") if query.question[0].name.labels[1] == b"second"
            else reply_to(query, code=dns.rcode.REFUSED)])
        cls.addClassCleanup(cls.first.close)
        cls.addClassCleanup(cls.second.close)
        cls.more = ("--dns-recursors", "%s,%s" % (cls.first.address, cls.second.address),
                    "--dns-recursor-timeout", cls.timeout, "--dns-recursion-allow", "127.0.0.1")
        super().setUpClass()


@confman_only
class Recursors(RecursorTest):
    def test_other_names(self):
        for tcp in (False, True):
            answer = ask(self.port, "Plain.example", tcp=tcp)
            self.assertEqual(str(answer.answer[0]), "Plain.example. 30 IN A 192.0.2.1")
            self.assertEqual((answer.flags & (dns.flags.AA | dns.flags.RA), answer.edns),
                             (dns.flags.RA, -1))
            self.assertEqual(ask(self.port, "missing.example", tcp=tcp).rcode(), dns.rcode.NXDOMAIN)
            self.assertEqual(ask(self.port, "failing.example", tcp=tcp).rcode(), dns.rcode.SERVFAIL)
            self.assertEqual(addresses(ask(self.port, "failing.second", tcp=tcp)), ["192.0.2.99"])

    def test_large_replies(self):
        self.assertTrue(ask(self.port, "large.example").flags & dns.flags.TC)
        for options in (dict(tcp=True), dict(use_edns=0, payload=4096)):
            self.assertEqual(len(addresses(ask(self.port, "large.example", **options))), 200)

    def test_cname_targets(self):
        self.registry.put("rds", "10.0.0.5", address="alias.example")
        self.registry.put("gone", "10.0.0.5", address="missing.example")
        self.registry.put("broken", "10.0.0.5", address="failing.example")
        for tcp in (False, True):
            self.assertEqual([str(r) for r in ask(self.port, "rds.svc", tcp=tcp).answer],
                             ["rds.svc. 0 IN CNAME alias.example.",
                              "alias.example. 30 IN CNAME real.example.",
                              "real.example. 30 IN A 192.0.2.2"])
        self.assertEqual(texts(ask(self.port, "gone.svc").answer),
                         ["gone.svc. CNAME missing.example."])
        self.assertEqual(ask(self.port, "broken.svc").rcode(), dns.rcode.SERVFAIL)

    def test_unrelated_replies_are_ignored(self):
        self.assertEqual(addresses(ask(self.port, "forged.example")), ["192.0.2.1"])

    def test_ids_and_ports_vary(self):
        for _ in range(10):
            ask(self.port, "random.example", id=7)
        seen = [(q.id, port) for q, port in self.first.queries if "random" in str(q.question[0])]
        self.assertGreater(min(len(set(column)) for column in zip(*seen)), 5)

    def test_what_is_not_forwarded(self):
        before = self.metric("forwarded")
        self.assertEqual(ask(self.port, "nope.service.consul").rcode(), dns.rcode.NXDOMAIN)
        for kind, options in (("A", dict(flags=0)), ("AXFR", {}), ("TXT", dict(rdclass="CH"))):
            self.assertEqual(ask(self.port, "a.example", kind, **options).rcode(),
                             dns.rcode.REFUSED)
        outsider = dns.query.udp(dns.message.make_query("a.example", "A"), HOST, SECONDS,
                                 self.port, source="127.0.0.2")
        self.assertEqual((outsider.rcode(), outsider.flags & dns.flags.RA), (dns.rcode.REFUSED, 0))
        self.assertEqual(self.metric("forwarded"), before)

    def test_a_stream_keeps_its_order(self):
        asked = [dns.message.make_query(n, "A") for n in ("a.example", "no.svc", "a.example")]
        with socket.create_connection((HOST, self.port), SECONDS) as s, s.makefile("rb") as f:
            s.sendall(b"".join(struct.pack(">H", len(m)) + m
                               for m in (q.to_wire() for q in asked)))
            s.shutdown(socket.SHUT_WR)
            for question in asked:
                answer = dns.message.from_wire(f.read(struct.unpack(">H", f.read(2))[0]))
                self.assertTrue(question.is_response(answer))
            self.assertEqual(f.read(), b"")


@confman_only
class SilentRecursor(RecursorTest):
    timeout = "500ms"

    def test_the_next_is_asked(self):
        # On a busy machine the second recursor can miss the timeout too.
        wait_until(lambda: addresses(ask(self.port, "silent.second")) == ["192.0.2.99"],
                   SLOW_SECONDS, "the second recursor answers")

    def test_a_client_that_leaves(self):
        before = self.metric("forwarded"), self.metric("forward_failures")
        with socket.create_connection((HOST, self.port), SECONDS) as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            dns.query.send_tcp(s, dns.message.make_query("silent.example", "A"))
            wait_until(lambda: self.metric("forwarded") > before[0], SECONDS, "it is forwarded")
        wait_until(lambda: self.metric("forward_failures") > before[1], SECONDS, "it times out")


@confman_only
class RecursorLimits(unittest.TestCase):
    def overflow(self, names):
        """Sends queries that nobody answers, and expects SERVFAIL for the last one alone."""
        port, silent = free_both(), Recursor(lambda *_: [])
        self.addCleanup(silent.close)
        args = ["--listen-dns", "%s:%d" % (HOST, port), "--dns-recursor-timeout", "8s",
                "--dns-recursors", ",".join([silent.address] * 8)]
        with Node(args=args), socket.socket(type=socket.SOCK_DGRAM) as s:
            s.settimeout(SECONDS)
            s.connect((HOST, port))
            for i, name in enumerate(names):
                s.send(dns.message.make_query(name, "A", id=i).to_wire())
                if i % 64 == 0:     # our own names are still answered, and no buffer overflows
                    self.assertEqual(ask(port, "consul", "SOA").rcode(), dns.rcode.NOERROR)
            answer = dns.message.from_wire(s.recv(512))
            self.assertEqual((answer.id, answer.rcode()), (len(names) - 1, dns.rcode.SERVFAIL))

    def test_different_questions(self):
        self.overflow(["n%d.example" % i for i in range(257)])

    def test_equal_questions(self):
        self.overflow(["n.example"] * 2049)

    def test_a_loop_ends(self):
        port = free_both()
        address = "%s:%d" % (HOST, port)
        with Node(args=["--listen-dns", address, "--dns-recursors", address]) as node:
            self.assertEqual(ask(port, "a.example").rcode(), dns.rcode.SERVFAIL)
            self.assertIn(b"\nconfman_dns_forwarded_total 1\n",
                          node.rest.ask("GET", "/metrics").body)

    def test_invalid_addresses(self):
        for bad in ("localhost", "127.0.0.1:0", "127.0.0.1,,::1", "unix:x", ",".join(["::1"] * 9)):
            with tempfile.TemporaryDirectory() as folder:
                done = subprocess.run(
                    [confman_bin(), "server", "--data-dir", folder + "/data",
                     "--listen", "%s:%d" % (HOST, free_port()), "--dns-recursors", bad,
                     "--listen-dns", "%s:%d" % (HOST, free_both())],
                    capture_output=True, timeout=SLOW_SECONDS, check=False)
            self.assertEqual(done.returncode, 1, bad)
            self.assertIn(b"dns-recursors", done.stderr)


@confman_only
class Heartbeats(unittest.TestCase):
    """Registered as Consul's clients do."""

    def test_who_is_silent_is_gone(self):
        port, consul = free_both(), "%s:%d" % (HOST, free_port())
        args = ["--listen-dns", "%s:%d" % (HOST, port), "--listen-consul", consul]
        with Node(args=args):
            for name in ("alive", "silent"):
                service = dict(Name="beating", ID=name, Port=80, Address="10.0.0.%d" % len(name),
                               Check=dict(TTL="3s", Status="passing"))
                answer = curl("http://%s/v1/agent/service/register" % consul, "-X", "PUT",
                              body=json.dumps(service).encode())
                self.assertEqual(answer.status, 200)
            self.assertEqual(addresses(ask(port, "beating.svc")), ["10.0.0.5", "10.0.0.6"])

            def only_one():
                curl("http://%s/v1/agent/check/pass/service:alive" % consul, "-X", "PUT")
                return addresses(ask(port, "beating.svc")) == ["10.0.0.5"]
            wait_until(only_one, SECONDS, "the silent one is out")
            answer = ask(port, "5.0.0.10.in-addr.arpa", "PTR")
            self.assertEqual(texts(answer.answer),
                             ["5.0.0.10.in-addr.arpa. PTR beating.service.dc1.consul."])


@confman_only
class Strangers(DnsTest):
    more = ("--dns-allow", "10.0.0.0/8")

    def test_they_get_nothing(self):
        with socket.socket(type=socket.SOCK_DGRAM) as s:
            s.connect((HOST, self.port))
            s.send(dns.message.make_query("consul", "SOA").to_wire())
            wait_until(lambda: self.metric("dropped") == 1, SECONDS, "it is dropped")
            s.setblocking(False)
            self.assertRaises(BlockingIOError, s.recv, 9000)
        with socket.create_connection((HOST, self.port), SECONDS) as s:
            self.assertEqual(s.recv(100), b"")
        self.assertEqual((self.metric("dropped"), self.metric("questions")), (2, 0))


def enable_auth(node):
    """root, and dns, who may read the service web."""
    caller = Caller(node.endpoint)
    for name in ("root", "dns"):
        caller.auth("UserAdd", pb.AuthUserAddRequest(name=name, password="secret"))
        caller.auth("RoleAdd", pb.AuthRoleAddRequest(name=name))
        caller.auth("UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name))
    right = pb.Permission(permType=0, key=ROOT + b"web/", range_end=ROOT + b"web0")
    caller.auth("RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name="dns", perm=right))
    caller.auth("AuthEnable", pb.AuthEnableRequest())


@confman_only
class Rights(unittest.TestCase):
    def test_dns_user(self):
        port = free_both()
        args = ["--listen-dns", "%s:%d" % (HOST, port)]
        with Node(args=args) as node:
            registry = Registry(node)
            registry.put("web", "10.0.0.5")
            registry.put("other", "10.0.0.6")
            registry.put("a.hidden", "10.0.0.7")
            enable_auth(node)
            self.assertEqual(ask(port, "web.svc").rcode(), dns.rcode.REFUSED)
            registry.close()
            node.stop()
            node.args += ["--dns-user", "dns"]
            node.start()
            self.assertEqual(addresses(ask(port, "web.svc")), ["10.0.0.5"])
            for name in ("other.svc", "a.hidden.svc", "hidden.svc"):
                self.assertEqual(ask(port, name).rcode(), dns.rcode.NXDOMAIN)

    def test_a_disabled_account_as_dns_user(self):
        def set_account(disabled):
            body = json.dumps(dict(roles=["root"], disabled=disabled))
            answer = curl(node.url + "/v1/service-accounts/dns", "-X", "PUT", "--json", body,
                          "-u", "root:secret")
            self.assertLess(answer.status, 300, answer)
        port = free_both()
        args = ["--listen-dns", "%s:%d" % (HOST, port), "--dns-user", "service:dns"]
        with Node(args=args) as node:
            enable_auth(node)
            for disabled in False, True, False:
                set_account(disabled)
                self.assertEqual(ask(port, "web.svc").rcode(),
                                 dns.rcode.REFUSED if disabled else dns.rcode.NXDOMAIN)

    def test_the_doctor_gives_the_commands_for_a_missing_user(self):
        for user in "service:dns", "resolver":
            port = free_both()
            with Node(args=["--listen-dns", "%s:%d" % (HOST, port), "--dns-user", user]) as node:
                enable_auth(node)
                root = ("--user", "root:secret")
                report = node.cli.expect(1, "doctor", "--json", *root).stdout
                action, = (f["action"] for f in json.loads(report)["findings"]
                           if "DNS refuses all queries" in f["title"])
                for command in action.removeprefix("Run: ").split(" && "):
                    node.cli.must(*command.split()[1:], *root)
                self.assertEqual(ask(port, "web.svc").rcode(), dns.rcode.NXDOMAIN)
                self.assertNotIn("DNS", node.cli.must("doctor", *root))


UNBOUND = """server:
  interface: 127.0.0.1
  port: %%(port)d
  directory: "%%(folder)s"
  pidfile: ""
  chroot: ""
  username: ""
  use-syslog: no
  do-not-query-localhost: no
  domain-insecure: "consul"
  module-config: "iterator"
remote-control:
  control-enable: no
%(kind)s-zone:
  name: "consul"
  %(kind)s-addr: 127.0.0.1@%(dns_port)d
"""
# Beside the set-up of docs/services/proxies.md: where it tells how it is, and where it may write.
HAPROXY = "global\n  stats socket %(folder)s/stats level admin\n"
NGINX = """daemon off;
pid %(folder)s/pid;
error_log stderr;
"""
NGINX_HTTP = """http {
  access_log off;
  client_body_temp_path %(folder)s/a;
  proxy_temp_path %(folder)s/b;
  fastcgi_temp_path %(folder)s/c;
  uwsgi_temp_path %(folder)s/d;
  scgi_temp_path %(folder)s/e;
"""


@confman_only
@pytest.mark.check
class InFront(DnsTest):
    """Each finds a service, and hears of a change."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.registry.put("ready", "10.0.0.1")

    def follows(self, service, port):
        for i in range(40):
            self.registry.put(service, "10.2.0.%d" % i)
        some = ask(port, service + ".service.consul")  # as musl before 1.2.4 asks
        self.assertEqual((len(addresses(some)), some.flags & dns.flags.TC), (28, 0))
        answer = ask(port, "_%s._tcp.service.consul" % service, "SRV", tcp=True)
        self.assertEqual(len(texts(answer.answer)), 40)
        self.assertEqual(ask(port, "nope.service.consul").rcode(), dns.rcode.NXDOMAIN)
        self.registry.put("v", "10.3.0.1", tags=["v1.2"])
        self.assertEqual(addresses(ask(port, "v1.2.v.service.consul")), ["10.3.0.1"])
        self.registry.put("with.two.dots", "10.3.0.2")
        self.assertEqual(addresses(ask(port, "with.two.dots.service.consul")), ["10.3.0.2"])
        for i in range(1, 40):
            self.registry.drop(service, "10.2.0.%d" % i)
        self.assertEqual(addresses(ask(port, service + ".service.consul")), ["10.2.0.0"])

    def unbound(self, kind):
        command = ["/usr/sbin/unbound", "-d", "-p", "-c", "%(folder)s/conf"]
        return Daemon(command, dict(conf=UNBOUND % dict(kind=kind, dns_port=self.port)), answers)

    def test_unbound(self):
        with self.unbound("forward") as daemon:
            self.follows("first", daemon.port)
            self.registry.put("named", "10.3.0.2", address="db.example.test")
            answer = ask(daemon.port, "named.service.consul", "SRV").answer
            self.assertEqual(answer[0][0].target.to_text(), "db.example.test.")

    def test_unbound_with_qname_minimization(self):
        with self.unbound("stub") as daemon:
            self.follows("minimized", daemon.port)

    def test_dnsmasq(self):
        command = ["/usr/sbin/dnsmasq", "--keep-in-foreground", "--conf-file=%(folder)s/conf",
                   "--port=%(port)d"]
        conf = ("listen-address=127.0.0.1\nbind-interfaces\nno-resolv\nno-hosts\npid-file=\n"
                "user=\ngroup=\nserver=/consul/127.0.0.1#%d\n" % self.port)
        with Daemon(command, dict(conf=conf), answers) as daemon:
            self.follows("second", daemon.port)

    def test_nginx(self):
        first = Backend("127.0.0.2")
        second = Backend("127.0.0.3", first.port)
        listen = free_port()
        conf = setup("services/proxies.md", "nginx.conf", dns=self.port, listen=listen)
        conf = conf.replace("$shop:8000", "$shop:%d" % first.port)
        conf = NGINX + conf.replace("http {\n", NGINX_HTTP)
        command = ["/usr/sbin/nginx", "-p", "%(folder)s", "-c", "%(folder)s/conf"]
        with Daemon(command, dict(conf=conf), lambda _: connects(listen)):
            url = "http://%s:%d/" % (HOST, listen)
            self.registry.put("shop", "10.0.0.5", address="127.0.0.2")
            self.assertEqual(curl(url).body, first.body)
            self.registry.put("shop", "10.0.0.5", address="127.0.0.3")
            wait_until(lambda: curl(url).body == second.body, SLOW_SECONDS, "it hears of it")
        first.close()
        second.close()


@confman_only
@pytest.mark.check
class Balancer(DnsTest):
    def test_haproxy(self):
        def up():
            with socket.socket(socket.AF_UNIX) as s:
                s.settimeout(SECONDS)
                s.connect(os.path.join(daemon.folder.name, "stats"))
                s.sendall(b"show servers state shop\n")
                with s.makefile() as f:
                    rows = [line.split() for line in f.readlines()[2:] if line.strip()]
            # srv_addr, srv_admin_state; 0x20: in maintenance, for it was not resolved
            return sorted(r[4] for r in rows if not int(r[6]) & 0x20 and r[4] != "-")

        command = ["/usr/sbin/haproxy", "-db", "-f", "%(folder)s/conf"]
        listen = free_port()
        conf = setup("services/proxies.md", "haproxy.cfg", dns=self.port, listen=listen)
        conf = HAPROXY + conf.replace(" 1s", " 100ms")
        with Daemon(command, dict(conf=conf), lambda _: connects(listen)) as daemon:
            for i in range(30):
                self.registry.put("shop", "10.4.0.%d" % i)
            want = sorted("10.4.0.%d" % i for i in range(30))
            wait_until(lambda: up() == want, SLOW_SECONDS, "it has all")
            for i in range(1, 30):
                self.registry.drop("shop", "10.4.0.%d" % i)
            wait_until(lambda: up() == ["10.4.0.0"], SLOW_SECONDS, "it has one")
            self.node.stop()
            self.assertEqual(up(), ["10.4.0.0"])
            self.node.start()
            again = Registry(self.node)
            again.put("shop", "10.4.0.99")
            wait_until(lambda: len(up()) == 2, SLOW_SECONDS, "it goes on after a restart")
            again.close()


@pytest.mark.cluster
class WithoutStateTest(unittest.TestCase):
    """DNS at a member that has not received any state yet."""

    def test_it_does_not_deny_a_service(self):
        cluster, port = Cluster(3), free_both()
        for member in cluster.members.values():
            self.addCleanup(member.close)
        alone = cluster.members[1]
        alone.args = ["--listen-dns", "127.0.0.1:%d" % port]
        alone.start()
        wait_until(lambda: connects(port) and alone.status(), 60, "the member runs")
        self.assertEqual(ask(port, "web.service.consul").rcode(), dns.rcode.SERVFAIL)
