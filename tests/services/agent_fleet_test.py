"""`confman agent` in a fleet: restarts, partitions, containers, dead nodes and validation."""
import http.client
import http.server
import os
import signal
import socket
import ssl
import subprocess
import time
import unittest

import consul
import pytest

from lib.agent import Agent
from lib.agent_case import TTL_SERVICE, WEB, AgentTest, Health, Member, https_options
from lib.consul import consul_node
from lib.discovery import SECONDS
from lib.http_client import Http
from lib.node import confman_bin, confman_only, free_port, wait_until

REMOVED = "confman_service_dead_nodes_removed_total"


class RestartTest(AgentTest):
    def setUp(self):
        super().setUp()
        self.host = self.agent(start=False, files={"a.json": {"checks": [
            {"id": name, "ttl": "25h"} for name in ("nightly job", "b", "c")]}})
        self.host.args += ["--data-dir", os.path.join(self.host.folder, "data")]
        self.saved = os.path.join(self.host.folder, "data", "registrations.json.failed")
        self.host.start()

    def deadlines(self):
        with open(self.saved) as f:
            return {line.split()[2]: int(line.split()[0]) for line in f}

    def test_a_result_and_its_deadline_survive(self):
        self.host.must("PUT", "agent/check/pass/nightly%20job")
        self.host.must("PUT", "agent/check/warn/b")
        first = self.deadlines()["b"]
        wait_until(lambda: self.host.must("PUT", "agent/check/warn/b") or
                   self.deadlines()["b"] > first, SECONDS, "an update moves the deadline")
        deadlines = self.deadlines()
        for stop in (signal.SIGKILL, signal.SIGTERM):
            self.host.stop(stop)
            self.host.start()
            self.wait_for_checks({"nightly job": "passing", "b": "warning", "c": "critical"})
            self.assertEqual(self.deadlines(), deadlines)

    def test_a_result_lasts_only_for_the_rest_of_its_ttl(self):
        self.host.stop()
        now_ms = int(time.time() * 1000)
        with open(self.saved, "w") as f:
            f.write("%015d passing nightly%%20job\n%015d passing b\n%015d passing c\n" %
                    (now_ms + 3600_000, now_ms + 1000, now_ms - 1))
        self.host.start()
        self.wait_for_checks({"nightly job": "passing", "b": "critical", "c": "critical"})

    def test_the_file_of_an_earlier_release_is_read(self):
        self.host.stop()
        self.host.define("a.json", {"service": TTL_SERVICE})
        with open(self.saved, "w") as f:
            f.write("critical gone\nwarning service:shop\n")
        self.host.start()
        self.wait_for_checks({"service:shop": "warning"})


class CutOffTest(AgentTest):
    """The agent's member never answers a blocking query, like one behind a partition."""

    def setUp(self):
        super().setUp()
        self.member = self.serve(Member)
        self.member.member_port, self.member.quorum = self.node.consul_port, "true"
        self.member.stuck, self.member.queries = True, []
        self.must("PUT", "kv/lock", "x")

    def watch(self, ttl):
        agent = self.agent(args=["--servers", "127.0.0.1:%d" % self.member.server_port,
                                 "--heartbeat-ttl", ttl])
        query = agent.send("GET", "kv/lock?consistent&index=1000&wait=10m")
        wait_until(lambda: self.member.queries, SECONDS, "the query waits")
        return agent, query

    @pytest.mark.check
    def test_consistent_reads_fail_without_trying_a_member(self):
        agent, query = self.watch("2s")
        self.member.shutdown()      # Its port still accepts connections.
        self.assertEqual(query.result()[0], 500)
        wait_until(lambda: not agent.metric("connected"), SECONDS, "the agent notices")
        self.assertEqual(agent.call("GET", "kv/lock?consistent"),
                         (500, "No known Consul servers: no member can be reached"))
        agent.stop(signal.SIGKILL)

    def test_they_fail_beside_a_member_without_a_quorum(self):
        agent, query = self.watch("1s")
        self.member.quorum = "false"
        self.assertEqual(query.result()[0], 500)
        agent.must("GET", "kv/lock?stale")
        self.member.quorum = "true"
        wait_until(lambda: agent.call("GET", "kv/lock?consistent")[0] == 200, SECONDS, "it is back")


class Container(Http):
    """A client whose address is not the host's."""

    def connect(self):
        return http.client.HTTPSConnection(
            self.url.split("://")[1], timeout=SECONDS, source_address=("127.0.0.9", 0),
            context=ssl.create_default_context(cafile=self.cert))


class ContainerTest(AgentTest):
    def setUp(self):
        super().setUp()
        self.enable_auth()
        self.host = self.agent(start=False, args=["--enable-local-script-checks"])
        token = self.host.write("token", self.root)
        self.host.args += ["--token-file", token, "--default-token-file", token,
                           "--data-dir", self.host.folder + "/data"]
        self.port, self.cert = https_options(self.host)
        self.host.start()
        self.guest = Container(self.port, self.cert)

    def test_a_client_needs_its_own_token(self):
        value = os.urandom(200_000)
        client = consul.Consul(port=self.port, scheme="https", verify=self.cert, token=self.root)
        client.http.session.trust_env = False
        self.assertTrue(client.kv.put("a", value))
        self.assertEqual(client.kv.get("a")[1]["Value"], value)
        self.host.must("GET", "kv/a")
        for path, options in (("kv/a", {}), ("kv/a?token=", {}), ("kv/a?token=%20", {}),
                              ("kv/a", dict(token="wrong")), ("/metrics", dict(token=self.root))):
            self.guest.expect(403, "GET", path, **options)
        self.guest.expect(403, "PUT", "agent/service/register", TTL_SERVICE)
        self.guest.expect(403, "PUT", "agent/reload", token=self.root)

    def test_clients_that_speak_no_tls_or_prefer_http2(self):
        with self.assertRaises((OSError, http.client.HTTPException)):
            Http(self.port).ask("GET", "agent/self", token=self.root)
        context = ssl.create_default_context(cafile=self.cert)
        context.set_alpn_protocols(["h2", "http/1.1"])
        with context.wrap_socket(socket.create_connection(("127.0.0.1", self.port), SECONDS),
                                 server_hostname="127.0.0.1") as connection:
            self.assertNotEqual(connection.selected_alpn_protocol(), "h2")

    def test_its_checks_reach_only_itself(self):
        server = self.serve(Health, lambda _, handler: http.server.ThreadingHTTPServer(
            ("127.0.0.9", 0), handler))
        server.status, port = 200, server.server_port
        for check, wanted in (({"Args": ["true"]}, "Scripts are disabled"),
                              ({"TCP": "127.0.0.1:%d" % self.host.port}, "address, 127.0.0.9"),
                              ({"TCP": ":%d" % port}, "address, 127.0.0.9"),
                              ({"HTTP": "http://localhost:%d/" % port}, "address, 127.0.0.9")):
            status, text = self.guest.ask("PUT", "agent/check/register", {
                "Name": "c", "Interval": "1s", **check}, token=self.root).outcome
            self.assertEqual((status, wanted in text), (400, True), text)
        self.guest.put("agent/service/register", {"Name": "shop", "Checks": [
            {"CheckID": path, "HTTP": "http://127.0.0.9:%d/%s" % (port, path), "Interval": "100ms",
             "Header": {"X-Key": ["k"]}, "Status": "warning", "DisableRedirects": False}
            for path in ("health", "moved")]}, token=self.root)
        self.wait_for_checks({"health": "passing", "moved": "critical"})
        self.host.stop()
        self.host.start()
        self.wait_for_checks({"health": "passing", "moved": "critical"})

    @pytest.mark.check
    def test_its_connections_cannot_lock_the_host_out(self):
        for _ in range(2049):
            connection = socket.create_connection(("127.0.0.1", self.port), SECONDS)
            self.addCleanup(connection.close)
        self.assertEqual(connection.recv(1), b"")
        self.assertEqual(self.host.metric("overloads_total"), 1)


class DeadNodeTest(AgentTest):
    args = ("--name", "m1")

    def kill_host(self, agent, name="host-a"):
        agent.stop(signal.SIGKILL)
        wait_until(lambda: self.checks(name)["serfHealth"]["Status"] == "critical", SECONDS,
                   "the host is dead")

    def nodes(self):
        return sorted(node["Node"] for node in self.must("GET", "catalog/nodes"))

    def test_force_leave_removes_only_a_dead_node(self):
        dead = self.agent("dead", ["--heartbeat-ttl", "1s"], WEB)
        agent = self.agent()
        self.kill_host(dead, "dead")
        for name, wanted in (("host-a", (409, "is not dead")), ("m1", (409, "member remove")),
                             ("other", (500, "No node found")), ("dead?wan=1", (400, "wan"))):
            status, text = agent.call("PUT", "agent/force-leave/" + name)
            self.assertEqual((status, wanted[1] in text), (wanted[0], True), text)
        self.assertEqual(self.nodes(), ["dead", "host-a", "m1"])
        agent.must("PUT", "agent/force-leave/dead?prune=1")
        self.assertEqual(self.nodes(), ["host-a", "m1"])
        self.assertEqual(self.must("GET", "catalog/service/web"), [])

    @pytest.mark.check
    def test_the_leader_removes_the_node_of_a_dead_agent(self):
        self.must("PUT", "catalog/register", {"Node": "by-hand", "Address": "192.0.2.1", "Check": {
            "CheckID": "serfHealth", "Name": "Serf", "Status": "critical"}})
        self.agent("alive")
        agent = self.agent(args=["--heartbeat-ttl", "1s"], files=WEB)
        self.kill_host(agent)
        self.node.stop()
        self.node.args += ["--dead-node-timeout-s", "2s"]
        self.node.start()
        wait_until(lambda: self.metric(REMOVED) == 1, SECONDS, "the node is removed")
        self.assertEqual(self.nodes(), ["alive", "by-hand", "m1"])
        self.assertEqual(self.must("GET", "catalog/service/web"), [])
        agent.start()
        self.wait_for_services("web")


@confman_only
class OptionsTest(unittest.TestCase):
    def agent(self, *args, files=None):
        agent = Agent("127.0.0.1:%d" % free_port(), args=args, files=files)
        self.addCleanup(agent.close)
        return agent

    def validate(self, *args):
        done = subprocess.run([confman_bin(), "agent", "--validate", *args], capture_output=True,
                              text=True, timeout=SECONDS)
        return done.returncode, done.stdout + done.stderr

    def test_definitions_are_validated_without_a_server(self):
        agent = self.agent(files={**WEB, "README": "x", "b.hcl": '\ufeffcheck {\r\n id = "c"\r\n'
                                  'service_id = "web"\r\n args = ["true"]\r\n interval = "1s" }'})
        folder, scripts = agent.definitions, "--enable-local-script-checks"
        typo = agent.write("typo.hcl", 'service {\n name = "a"\n prot = 1\n}')
        for args, status, wanted in (
                ([folder, scripts], 0, "Files: 2, services: 1, checks: 1"),
                (["--config-dir", folder, scripts], 0, "Files: 2"),
                ([folder + "/web.json"], 0, "Files: 1"),
                ([folder], 1, "b.hcl:1: scripts are disabled"),
                ([folder + "/b.hcl", scripts], 1, "no file defines"),
                ([folder, typo, scripts], 1, 'typo.hcl:3: unknown field "prot"'),
                ([folder + "/README"], 1, ".json or .hcl"),
                ([folder + "/none"], 1, "No such file"),
                ([], 2, "needs a file")):
            code, text = self.validate(*args)
            self.assertEqual((code, wanted in text), (status, True), text)
        self.assertIn("--validate", self.agent("validate", folder).refusal())

    def test_listeners_that_would_be_open_are_refused(self):
        self.assertIn("--https-cert", self.agent("--listen-https", "127.0.0.1:1").refusal())
        self.assertIn("loopback or private", self.agent(
            "--dns-servers", "127.0.0.1:1", "--listen-dns", "192.0.2.1:8600").refusal())

    def test_no_client_can_use_the_agents_certificate(self):
        agent = self.agent()
        port, cert = https_options(agent)
        key = agent.folder + "/key.pem"
        node = consul_node(args=["--bcrypt-cost", "4"])
        self.addCleanup(node.close)
        node.start()
        for path, body in (("user/add", {"name": "root", "password": "pw"}), ("role/add", {
                "name": "root"}), ("user/grant", {"user": "root", "role": "root"}), ("enable", {})):
            node.rest.post("/v3/auth/" + path, body)
        node.rest.put("service-accounts/app", {"roles": ["root"]}, user="root:pw")
        token = node.rest.post("service-accounts/app?action=key", {}, user="root:pw")["key"]
        node.stop()
        process = subprocess.Popen(
            [*node.command(), "--cert-file", cert, "--key-file", key, "--trusted-ca-file", cert,
             "--client-cert-auth"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        agent.args += ["--servers", "127.0.0.1:%d" % node.consul_port, "--cacert", cert,
                       "--cert", cert, "--key", key]
        agent.define("shop.json", {"service": TTL_SERVICE})
        agent.start()
        writes = ("agent/check/fail/service:shop", "agent/service/deregister/shop")
        self.assertEqual([agent.call("PUT", path, body)[0] for path, body in (
            ("kv/a", "1"), ("session/create", {}), ("agent/service/register", {"Name": "b"}),
            ("agent/reload", None), *((path, None) for path in writes))], [403] * 6)
        self.assertEqual(Http(agent.port).ask("GET", "kv/a", headers={"Authorization": "x"}).status,
                         403)
        self.assertEqual(agent.call("GET", "health/service/shop"), (200, []))
        for options in ({}, dict(token="wrong"), dict(user="nobody:x")):
            Container(port, cert).expect(403, "GET", "kv/a", **options)
        self.assertEqual(len(agent.must("GET", "health/service/shop?passing", token=token)), 1)
        # The agent would send these with its certificate once a member is back.
        process.kill()
        wait_until(lambda: not agent.metric("connected"), SECONDS, "the agent notices")
        self.assertEqual([agent.call("PUT", path)[0] for path in writes], [500, 500])
        self.assertEqual(agent.call("GET", "agent/services")[0], 500)
