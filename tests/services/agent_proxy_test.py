"""The APIs that `confman agent` serves on loopback: forwarding, its cache, DNS and TLS."""
import http.client
import json
import os
import re
import shutil
import socket
import socketserver
import threading
import unittest

import dns.flags
import dns.message
import dns.rcode

from lib.agent import Agent
from lib.agent_case import TTL_SERVICE, WEB, AgentTest, Forwarder, Health, Member
from lib.consul import consul_node
from lib.discovery import SECONDS
from lib.dns_client import addresses, ask, free_both
from lib.node import confman_only, free_port, wait_until
from lib.regions import request


class EmptyDns(socketserver.BaseRequestHandler):
    def handle(self):
        reply = dns.message.make_response(dns.message.from_wire(self.request[0]))
        self.request[1].sendto(reply.to_wire(), self.client_address)


class ProxyTest(AgentTest):
    def test_lookups_come_from_the_cache_while_no_member_answers(self):
        port = free_both()
        agent = self.agent(files=WEB, args=["--dns-servers", "127.0.0.1:%d" % self.dns_port,
                                            "--listen-dns", "127.0.0.1:%d" % port])
        agent.must("PUT", "agent/service/register", TTL_SERVICE)
        agent.must("PUT", "kv/a", b"1")
        paths = ("health/service/web", "kv/a?stale", "kv/a", "health/service/web?consistent")
        before = [agent.send("GET", path) for path in paths]
        answers = [request.result() for request in before]
        self.assertNotIn("x-cache", before[0].read().headers)
        names = ("web.service.consul", "host-a.node.consul")
        for tcp in (False, True):
            self.assertEqual(addresses(ask(port, names[tcp], tcp=tcp)), ["127.0.0.1"])
        self.lose_the_member(agent)
        index = before[0].read().headers["x-consul-index"]
        waits = agent.send("GET", "health/service/web?index=" + index)
        for path, answer in (*zip(paths[:2], answers),
                             ("health/service/web?wait=100ms&index=" + index, answers[0])):
            request = agent.send("GET", path)
            self.assertEqual(request.result(), answer)
            self.assertEqual([
                request.read().headers[h]
                for h in ("x-cache", "x-consul-knownleader")], ["HIT", "false"])
            self.assertTrue(request.read().headers["age"].isdigit())
        raised = str(int(index) + 10 ** 12)
        request = agent.send("GET", "health/service/web?wait=100ms&index=" + raised)
        self.assertEqual((request.result(), request.read().headers["x-consul-index"]),
                         (answers[0], raised))
        for path in (*paths[2:], "health/service/shop", "health/service/web?index=%s0" % index):
            status, text = agent.call("GET", path)
            self.assertEqual((status, "No known Consul servers" in text), (500, True), path)
        for tcp in (False, True):
            for name in names:
                self.assertEqual(addresses(ask(port, name.upper(), tcp=tcp)), ["127.0.0.1"])
        answer = ask(port, names[0], use_edns=0, flags=dns.flags.RD | dns.flags.AD)
        self.assertEqual((addresses(answer), answer.edns), (["127.0.0.1"], 0))
        self.assertEqual(ask(port, "shop.service.consul").rcode(), dns.rcode.SERVFAIL)
        agent.must("PUT", "agent/check/fail/service:shop")
        self.assertEqual(agent.call("PUT", "agent/service/register", {"Name": "new"})[0], 500)
        agent.must("PUT", "agent/service/deregister/web")
        self.node.start()
        self.assertEqual((waits.result()[0], waits.read().headers.get("x-cache")), (200, None))
        self.wait_for_services("shop")
        self.wait_for_checks({"service:shop": "critical"})

    def test_a_cached_dns_answer_fits_each_client(self):
        port = free_both()
        agent = self.agent(args=["--dns-servers", "127.0.0.1:%d" % self.dns_port,
                                 "--listen-dns", "127.0.0.1:%d" % port], files={
            "web.json": {"services": [{"name": "web", "id": str(i), "tags": ["v1"],
                                       "address": "127.0.1.%d" % i} for i in range(40)]}})

        def summary(name, **options):
            answer = ask(port, name + ".service.consul", **options)
            return len(addresses(answer)), bool(answer.flags & dns.flags.TC)

        large = dict(use_edns=0, payload=8192)
        wait_until(lambda: summary("web", **large) == (40, False), SECONDS, "all addresses")
        self.assertEqual([summary("v1.web"), summary("v1.web", tcp=True)],
                         [(28, False), (40, False)])
        self.lose_the_member(agent)
        for name in ("web", "v1.web"):
            self.assertEqual([summary(name), summary(name, **large), summary(name, tcp=True)],
                             [(29, True), (40, False), (40, False)], name)

    def test_a_cut_off_agent_waits_for_only_one_dns_server(self):
        handlers, port = [EmptyDns, socketserver.BaseRequestHandler], free_both()
        servers = [self.serve(lambda *args: handlers.pop()(*args), socketserver.UDPServer)
                   for _ in range(2)]  # The one that is asked first does not answer.
        agent = self.agent(args=["--listen-dns", "127.0.0.1:%d" % port, "--dns-servers", ",".join(
            "127.0.0.1:%d" % server.server_address[1] for server in servers)])
        self.lose_the_member(agent)
        for code in (dns.rcode.SERVFAIL, dns.rcode.NOERROR):
            self.assertEqual(ask(port, "web.service.consul").rcode(), code)

    def test_the_cache_drops_the_least_recently_used(self):
        agent = self.agent(args=["--cache-size", "1000"])
        for i in range(20):
            agent.must("GET", "health/service/s%d" % i)
        self.assertLessEqual(agent.metric("cache_bytes"), 1000)
        self.lose_the_member(agent)
        self.assertEqual([agent.call("GET", "health/service/" + s)[0] for s in ("s0", "s19")],
                         [500, 200])

    def test_tokens_pass_through_and_keep_their_cached_answers(self):
        self.enable_auth()
        reader, nobody = self.add_reader("reader", "confman/"), self.add_reader("nobody", "x")
        agent = self.agent(start=False, files={
            **WEB, "own.json": {"service": {"name": "own", "token": reader}}})
        agent.args += ["--token-file", agent.write("token", self.root + "\n")]
        agent.start().wait_for_log('the cluster refuses service "own": 403')
        agent.must("PUT", "agent/service/register", TTL_SERVICE, self.root)
        writes = ("agent/service/deregister/web", "agent/check/fail/service:shop", "kv/a",
                  "agent/maintenance?enable=true", "agent/reload", "session/create")
        for token in (None, reader):
            self.assertEqual(agent.call("PUT", "agent/service/register", {"Name": "x"}, token)[0],
                             403)
            for path in writes:
                self.assertNotEqual(agent.call("PUT", path, None, token)[0], 200, path)
        for path, unknown in (("service/deregister/web", 404), ("check/pass/service:shop", 500),
                              ("service/maintenance/web?enable=true", 404),
                              ("check/deregister/service:shop", 404)):
            self.assertEqual([agent.call("PUT", "agent/" + path, None, token)[0]
                              for token in (reader, nobody)], [403, unknown], path)
        self.assertEqual(len(agent.must("GET", "health/service/web", token=reader)), 1)
        self.assertEqual(len(agent.must("GET", "catalog/service/web?token=" + reader)), 1)
        self.assertEqual(sorted(self.services()), ["shop", "web"])
        with_default = self.agent("host-b", ["--token-file", agent.write("t", self.root),
                                             "--default-token-file", agent.write("d", reader)])
        self.assertEqual(len(with_default.must("GET", "health/service/web")), 1)
        self.lose_the_member(agent)
        self.assertEqual(len(agent.must("GET", "health/service/web", token=reader)), 1)
        for token in (None, nobody):
            for path in ("health/service/web", "catalog/service/web"):
                self.assertEqual(agent.call("GET", path, token=token)[0], 500)
            for path in writes[:2]:
                self.assertEqual(agent.call("PUT", path, None, token)[0], 500)

    def test_the_agents_token_needs_no_write_on_services_that_have_their_own(self):
        self.enable_auth()
        token = self.add_reader("agent", "confman/service/")
        self.must("PUT", "/v1/roles/agent", {"permissions": [
            {"right": "read", "prefix": "confman/service/"},
            *({"right": "readwrite", "prefix": "confman/%s/default//" % kind}
              for kind in ("service", "health", "maintenance"))]})
        agent = self.agent(start=False, files={"a.json": {"service": {
            "name": "web", "token": self.root, "check": {"ttl": "100ms", "status": "passing"}}}})
        agent.args += ["--token-file", agent.write("token", token)]
        for name in ("web", "stray"):
            self.must("PUT", "catalog/register", {
                "Node": "host-a", "Address": "127.0.0.1", "Service": {"Service": name},
                "Checks": [{"Name": "left over", "ServiceID": "web"}]})
        agent.start().wait_for_log('the cluster refuses to remove service "stray": 403')
        self.wait_for_checks({"service:web": "critical"})
        self.must("PUT", "catalog/deregister", {"Node": "host-a", "ServiceID": "stray"})
        agent.stop()
        self.assertIsNone(self.must("GET", "catalog/node/host-a"))

    def test_a_service_is_removed_after_its_new_name_was_refused(self):
        self.enable_auth()
        tokens = {}
        for role, name in (("agent", ""), ("old", "old"), ("new", "new")):
            tokens[role] = self.add_reader(role, "confman/service/")
            self.must("PUT", "/v1/roles/" + role, {"permissions": [
                {"right": "readwrite", "prefix": "confman/%s/default/%s/" % (kind, name)}
                for kind in ("service", "health", "maintenance")]})

        def services(name, *ids):
            return {"services": [{"id": id, "name": name, "token": tokens[name]} for id in ids]}
        self.must("PUT", "catalog/register", {
            "Node": "host-a", "Address": "127.0.0.1", "Service": {"ID": "b", "Service": "old"}})
        agent = self.agent(start=False,
                           files={"a.json": services("old", "a"), "b.json": services("new", "b")})
        agent.args += ["--token-file", agent.write("token", tokens["agent"])]
        agent.start()
        self.wait_for_services("a", "b")
        agent.define("a.json", services("new", "a"))
        agent.must("PUT", "agent/reload", token=tokens["agent"])
        agent.wait_for_log('the cluster refuses service "a"')
        for name in ("a.json", "b.json"):
            agent.define(name, {})
        agent.must("PUT", "agent/reload", token=tokens["agent"])
        self.wait_for_services("b")  # The agent has never had the token of b's old name.
        agent.wait_for_log('the cluster refuses to remove service "b": 403')

    def test_a_service_whose_token_is_revoked_can_be_removed(self):
        self.enable_auth()
        self.must("PUT", "/v1/service-accounts/app", {"roles": ["root"]})
        key = self.must("POST", "/v1/service-accounts/app?action=key", {})["key"]
        agent = self.agent(start=False, files={"a.json": {"service": {"name": "a", "token": key}}})
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        self.wait_for_services("a")
        self.must("DELETE", "/v1/service-accounts/app")
        agent.define("a.json", {})
        agent.must("PUT", "agent/reload", token=self.root)
        self.wait_for_services()

    def test_a_dead_service_turns_critical_after_its_token_is_revoked(self):
        def define(key):
            agent.define("a.json", {"service": {"name": "a", "token": key, "check": {
                "http": "http://127.0.0.1:%d/" % server.server_port, "interval": "100ms",
                "header": {"X-Key": ["k"]}}}})

        def new_key(account):
            self.must("PUT", "/v1/service-accounts/" + account, {"roles": ["root"]})
            return self.must("POST", "/v1/service-accounts/%s?action=key" % account, {})["key"]

        self.enable_auth()
        server = self.serve(Health)
        server.status = 200
        agent = self.agent(start=False, args=["--sync-interval", "1s"])
        agent.args += ["--token-file", agent.write("token", self.root)]
        define(new_key("old"))
        agent.start()
        self.wait_for_checks({"service:a": "passing"})
        self.must("DELETE", "/v1/service-accounts/old")
        server.status = 500
        self.wait_for_checks({"service:a": "critical"})
        agent.wait_for_log("until its own token is replaced")
        # The agent's token does not bring the service back.
        server.status = 200
        agent.wait_for_log('"service:a" is passing', 2)
        refusals = agent.metric("refusals_total")
        wait_until(lambda: agent.metric("refusals_total") > refusals + 1, SECONDS, "new attempts")
        self.assertEqual(self.checks()["service:a"]["Status"], "critical")
        define(new_key("new"))
        agent.must("PUT", "agent/reload", token=self.root)
        self.wait_for_checks({"service:a": "passing"})

    def test_a_token_that_loses_its_permission_cannot_write_through_the_agent(self):
        self.enable_auth()
        token = self.add_reader("app")
        self.must("PUT", "/v1/roles/app", {"permissions": [
            {"right": "readwrite", "prefix": "confman/%s/default/shop/" % kind}
            for kind in ("service", "health", "maintenance")]})
        agent = self.agent(start=False, files={"a.json": {"service": TTL_SERVICE}})
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        self.wait_for_checks({"service:shop": "passing"})
        agent.must("PUT", "agent/check/warn/service:shop", token=token)
        self.must("PUT", "/v1/roles/app", {"permissions": []})
        self.assertEqual([agent.call("PUT", "agent/check/%s/service:shop" % verb, None, token)[0]
                          for verb in ("fail", "deregister")], [500, 404])
        self.wait_for_checks({"service:shop": "warning"})

    def test_the_registering_token_writes_to_a_lost_service_but_not_without_permission(self):
        self.enable_auth()
        token = self.add_reader("app")
        self.must("PUT", "/v1/roles/app", {"permissions": [
            {"right": "readwrite", "prefix": "confman/%s/default/shop/" % kind}
            for kind in ("service", "health", "maintenance")]})
        agent = self.agent(start=False)
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start().must("PUT", "agent/service/register", TTL_SERVICE, token)
        for lost in ({}, {"ServiceID": "shop"}, {"CheckID": "service:shop"}):
            self.must("PUT", "catalog/deregister", {"Node": "host-a", **lost})
            agent.must("PUT", "agent/check/warn/service:shop", token=token)
            self.wait_for_checks({"service:shop": "warning"})
        self.must("PUT", "/v1/roles/app", {"permissions": []})
        self.assertEqual([agent.call("PUT", "agent/" + path, None, token)[0] for path in (
            "check/fail/service:shop", "check/deregister/service:shop", "service/deregister/shop")],
            [500, 404, 404])
        local = agent.must("GET", "agent/checks", token=self.root)
        self.assertEqual(local["service:shop"]["Status"], "warning")
        self.wait_for_checks({"service:shop": "warning"})

    def test_web_pages_are_kept_out(self):
        agent = self.agent(args=["--host-whitelist", "ours.test"])
        for method, path, headers, wanted in (
                ("GET", "catalog/nodes", {"Host": "ours.test:8500"}, 200),
                ("GET", "catalog/nodes", {"Host": "localhost:8500"}, 200),
                ("GET", "catalog/nodes", {"Host": "theirs.test:8500"}, 421),
                ("GET", "catalog/nodes", {"Sec-Fetch-Site": "cross-site"}, 403),
                ("POST", "query", {"Origin": "http://theirs.test"}, 403),
                ("GET", "agent/service/deregister/web",
                 {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}, 403)):
            self.assertEqual(request(agent.port, method, "/v1/" + path, None, headers).status,
                             wanted, headers)

    def test_requests_go_to_a_member_that_answers(self):
        silent = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(silent.close)
        servers = "127.0.0.1:%d,127.0.0.1:%d,localhost:%d" % (
            silent.getsockname()[1], free_port(), self.node.consul_port)
        agent = self.agent(args=["--servers", servers, "--heartbeat-ttl", "10s"], files=WEB)
        self.wait_for_services("web")
        wait_until(lambda: agent.call("PUT", "kv/a", b"1")[0] == 200, SECONDS, "a write")

    def test_blocking_queries_and_dns_leave_a_member_without_a_quorum(self):
        old, new, port = self.serve(Member), self.serve(Member), free_both()
        for member, quorum in ((old, "true"), (new, "false")):
            member.member_port, member.quorum = self.node.consul_port, quorum
            member.queries, member.stuck = [], member is old
        old_dns = self.serve(EmptyDns, socketserver.UDPServer).server_address[1]
        both = "127.0.0.1:%d,127.0.0.1:%d"
        agent = self.agent(files=WEB, args=[
            "--servers", both % (old.server_port, new.server_port), "--heartbeat-ttl", "5s",
            "--dns-servers", both % (old_dns, self.dns_port),
            "--listen-dns", "127.0.0.1:%d" % port])
        wait_until(lambda: agent.metric("heartbeats_total") >= 2, SECONDS, "two heartbeats")
        self.assertEqual(addresses(ask(port, "web.service.consul")), [])
        self.must("PUT", "kv/a", b"1")
        waits = agent.send("GET", "kv/a?raw&index=%d" % self.must("GET", "kv/a")[0]["ModifyIndex"])
        wait_until(lambda: old.queries, SECONDS, "the query waits")
        old.quorum, new.quorum = "false", "true"
        self.must("PUT", "kv/a", b"2")
        self.assertEqual(waits.result(), (200, "2"))
        self.assertRegex(new.queries[0], r"&wait=2\d{5}ms$")
        self.assertEqual(addresses(ask(port, "web.service.consul")), ["127.0.0.1"])
        agent.wait_for_log("member 127.0.0.1:%d has no quorum" % old.server_port)

    def test_a_ttl_check_outlasts_a_slow_write_ahead_of_its_update(self):
        arrived, released = threading.Event(), threading.Event()

        class Holds(Forwarder):
            def do_PUT(self):
                if self.path.endswith("/deregister/slow"):
                    arrived.set()
                    released.wait(SECONDS)
                super().do_PUT()

        member = self.serve(Holds)
        member.member_port = self.node.consul_port
        agent = self.agent(args=["--servers", "127.0.0.1:%d" % member.server_port])
        for name in ("updated", "failed", "silent"):  # They expire in this order.
            agent.must("PUT", "agent/check/register",
                       {"Name": name, "TTL": "5s", "Status": "passing"})
        slow = agent.send("PUT", "agent/service/deregister/slow")
        self.assertTrue(arrived.wait(SECONDS))
        updates = [agent.send("PUT", "agent/check/" + p) for p in ("pass/updated", "fail/failed")]
        wait_until(lambda: agent.must("GET", "agent/checks")["silent"]["Status"] == "critical",
                   SECONDS, "the silent check expires")
        checks = agent.must("GET", "agent/checks")
        self.assertEqual([checks[name]["Status"] for name in ("updated", "failed")],
                         ["passing", "critical"])
        released.set()
        self.assertEqual([write.result()[0] for write in (slow, *updates)], [404, 200, 200])

    def test_a_blocking_query_outlasts_a_failure_of_each_member(self):
        held = []

        class Breaks(Forwarder):
            def do_GET(self):
                if "index=" not in self.path or len(held) == 2:
                    return super().do_GET()
                held.append(self.path)
                beats = agent.metric("heartbeats_total")
                wait_until(lambda: agent.metric("heartbeats_total") > beats, SECONDS, "a heartbeat")

        members = [self.serve(Breaks), self.serve(Breaks)]
        for member in members:
            member.member_port = self.node.consul_port
        agent = self.agent(args=["--heartbeat-ttl", "5s", "--servers",
                                 ",".join("127.0.0.1:%d" % m.server_port for m in members)])
        self.must("PUT", "kv/a", b"1")
        self.assertEqual(agent.call("GET", "kv/a?raw&index=1"), (200, "1"))

    def test_http_on_one_connection(self):
        agent = self.agent(files=WEB)
        connection = http.client.HTTPConnection("127.0.0.1", agent.port, timeout=SECONDS)
        self.addCleanup(connection.close)
        large = os.urandom(400000)
        for method, path, body, headers, wanted in (
                ("PUT", "/v1/kv/large", large, {"Expect": "100-continue"}, (200, b"true")),
                ("GET", "/v1/kv/large?raw", None, {}, (200, large)),
                ("HEAD", "/v1/kv/large", None, {}, (405, b"")),
                ("GET", "/v1/agent/service/deregister/web", None, {"Origin": "http://a.test"}, 403),
                ("PUT", "/v1/agent/service/deregister/web?ns=other", None, {}, 400),
                ("GET", "/v1/kv/a?token=a%0d%0ab", None, {}, 403),
                ("GET", "/v1/agent/service/web", None, {"X-Confman-Node": "host-b"}, 200),
                ("PUT", "/v1/kv/a", bytes(20 << 20), {}, 413),
                ("PUT", "/v1/kv/a", None, {"Content-Length": str(5 << 20)}, 413)):
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            got = (response.status, response.read())
            self.assertEqual(got if isinstance(wanted, tuple) else got[0], wanted, path)


class OwnEndpointsTest(AgentTest):
    def health(self, agent, token=None):
        return agent.call("GET", "agent/health/service/id/shop?format=text", token=token)

    def test_they_have_the_form_of_a_members(self):
        agent = self.agent(files={"a.json": {"check": {"name": "disk", "ttl": "1h"}, "service": {
            "name": "Web", "id": "web", "tags": ["a"], "meta": {"k": "v"},
            "enable_tag_override": True}}})
        agent.must("PUT", "agent/service/register", TTL_SERVICE)
        agent.must("PUT", "agent/check/warn/disk?note=full")
        self.must("PUT", "catalog/register", {
            "Node": "host-a", "SkipNodeUpdate": True,
            "Service": {**self.services()["web"], "Tags": ["b"]}})
        as_node = {"X-Confman-Node": "host-a"}
        self.assertEqual(request(self.node.consul_port, "PUT",
                                 "/v1/agent/service/maintenance/web?enable=true", None,
                                 as_node).status, 200)
        for path in ("services", "checks", "service/web", "service/none", "checks?filter=(",
                     "checks?filter=Status==warning", "services?filter=Port==81&pretty",
                     "services?ns=other", "health/service/id/shop", "health/service/id/none",
                     "health/service/name/web", "health/service/name/none?format=text"):
            answers = []
            for port in (agent.port, self.node.consul_port):
                connection = http.client.HTTPConnection("127.0.0.1", port, timeout=SECONDS)
                self.addCleanup(connection.close)
                connection.request("GET", "/v1/agent/" + path, None, as_node)
                r = connection.getresponse()
                text = re.sub(r'Index":\d+', 'Index":0', r.read().decode())
                answers.append((r.status, r.headers["content-type"], r.headers["x-consul-reason"],
                                json.loads(text) if text[:1] in "[{" else text))
            self.assertEqual(*answers, path)

    def test_they_show_what_the_cluster_lacks(self):
        self.enable_auth()
        self.must("PUT", "/v1/service-accounts/app", {"roles": ["root"]})
        key = self.must("POST", "/v1/service-accounts/app?action=key", {})["key"]
        reader, nobody = self.add_reader("reader", "confman/"), self.add_reader("nobody", "x")
        agent = self.agent(start=False, args=["--enable-local-script-checks"])
        state = agent.write("state", "ok 1")
        agent.define("a.json", {"services": [{"name": "refused", "token": nobody}, {
            "name": "shop", "token": key, "check": {
                "args": ["grep", "ok", state], "interval": "100ms"}}]})
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        self.wait_for_checks({"service:shop": "passing"})
        agent.write("state", "ok 2")
        wait_until(lambda: agent.must("GET", "agent/checks", token=reader)["service:shop"][
            "Output"] == "ok 2\n", SECONDS, "the newest output")
        self.must("DELETE", "/v1/service-accounts/app")
        os.remove(state)
        wait_until(lambda: self.health(agent, reader) == (503, "critical"), SECONDS, "critical")
        self.assertEqual(list(agent.must("GET", "agent/checks?filter=Status==critical",
                                         token=reader)), ["service:shop"])
        self.assertEqual([self.health(agent, t)[0] for t in (nobody, key)], [404, 403])
        self.assertEqual([list(agent.must("GET", "agent/" + what, token=nobody))
                          for what in ("services", "checks")], [["refused"], []])
        self.lose_the_member(agent)
        self.assertEqual([self.health(agent, t)[0] for t in (reader, nobody, key, None)],
                         [503, 404, 500, 500])

    def test_they_follow_the_host_while_no_member_answers(self):
        agent = self.agent()
        agent.must("PUT", "agent/service/register", TTL_SERVICE)
        self.assertEqual(self.health(agent), (200, "passing"))
        agent.must("PUT", "agent/service/maintenance/shop?enable=true")
        self.assertEqual(self.health(agent), (503, "maintenance"))
        agent.must("PUT", "agent/service/maintenance/shop?enable=false")
        self.assertEqual(agent.call("GET", "kv/missing?stale")[0], 404)
        self.lose_the_member(agent)
        self.assertEqual(self.health(agent), (200, "passing"))
        self.assertEqual(agent.call("GET", "kv/missing?stale")[0], 404)
        agent.must("PUT", "agent/check/fail/service:shop?note=down")
        self.assertEqual(self.health(agent), (503, "critical"))
        self.assertEqual(agent.must("GET", "agent/checks")["service:shop"]["Output"], "down")
        agent.must("PUT", "agent/service/deregister/shop")
        self.assertEqual((self.health(agent)[0], agent.must("GET", "agent/services")), (404, {}))


@confman_only
class TlsTest(unittest.TestCase):
    def test_members_and_checks_are_verified(self):
        node = consul_node(tls=True)
        self.addCleanup(node.close)
        node.start()
        servers = "https://localhost:%d" % node.consul_port
        files = {"a.json": {"check": {"name": "a", "http": node.url + "/health", "interval": "1s"}}}
        trusting = Agent(servers, "a", ["--cacert", node.cert, "--check-cacert", node.cert], files)
        doubting = Agent(servers, "b", files=files)
        for agent in (trusting, doubting):
            self.addCleanup(agent.close)
            agent.start(ready=agent is trusting)
        wait_until(lambda: trusting.must(
            "GET", "agent/checks").get("a", {}).get("Status") == "passing", SECONDS, "it passes")
        status, text = doubting.call("GET", "catalog/nodes")
        self.assertEqual((status, "certificate" in text), (500, True), text)

    def test_checks_keep_their_cas_if_the_file_becomes_unusable(self):
        node = consul_node(tls=True)
        self.addCleanup(node.close)
        node.start()
        files = {"a.json": {"check": {"name": "a", "http": node.url + "/health", "interval": "1s",
                                      "status": "passing"}}}
        agent = Agent("https://localhost:%d" % node.consul_port, files=files)
        self.addCleanup(agent.close)
        ca_file = shutil.copy(node.cert, agent.folder)
        agent.args = ["--cacert", node.cert, "--check-cacert", ca_file]
        agent.start()
        wait_until(lambda: agent.metric("check_runs_total") > 1, SECONDS, "the check has run")
        os.replace(agent.write("broken", "no certificate"), ca_file)
        agent.wait_for_log("checks keep their earlier CA certificates")
        runs = agent.metric("check_runs_total")
        wait_until(lambda: agent.metric("check_runs_total") > runs + 1, SECONDS, "it runs again")
        self.assertNotIn("is critical", agent.log())
