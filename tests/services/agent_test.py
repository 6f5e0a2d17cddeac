"""`confman agent`: definitions, local checks, the heartbeat, and the APIs on loopback."""
import http.client
import http.server
import json
import os
import re
import shutil
import signal
import socket
import socketserver
import sys
import threading
import unittest

import consul
import dns.flags
import dns.message
import dns.rcode

from lib.agent import Agent
from lib.consul import consul_node
from lib.discovery import SECONDS, DiscoveryTest
from lib.dns_client import addresses, ask, free_both
from lib.node import confman_only, free_port, wait_until
from lib.regions import request

WEB = {"web.json": {"service": {"name": "web", "port": 80}}}
TTL_SERVICE = {"Name": "shop", "Port": 81, "Check": {"TTL": "1h", "Status": "passing"}}


class Health(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        moved = self.path == "/moved"
        self.send_response(302 if moved else self.server.status if self.headers["X-Key"] else 401)
        self.send_header("Location", "/health")
        self.send_header("Content-Length", "9" if self.path == "/open" else "0")
        self.end_headers()
        if self.path == "/open":
            self.rfile.read()

    def log_message(self, *unused):
        pass


class Forwarder(http.server.BaseHTTPRequestHandler):
    """A proxy that makes its clients appear to be at 192.0.2.9."""

    def do_GET(self):
        member = http.client.HTTPConnection("127.0.0.1", self.server.member_port, timeout=SECONDS)
        member.request(self.command, self.path,
                       self.rfile.read(int(self.headers["Content-Length"])),
                       {**self.headers, "X-Forwarded-For": "192.0.2.9"})
        response = member.getresponse()
        self.send_response_only(response.status)
        for header in response.getheaders():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(response.read())
        member.close()

    do_PUT = do_GET
    log_message = Health.log_message


class Member(Forwarder):
    """Reports `server.quorum`. If `server.stuck`, it never answers a blocking query."""

    def do_GET(self):
        if "index=" in self.path:
            self.server.queries.append(self.path)
            if self.server.stuck:
                self.rfile.read()
                return
        super().do_GET()

    def send_header(self, keyword, value):
        super().send_header(keyword, self.server.quorum if "quorum" in keyword.lower() else value)


class EmptyDns(socketserver.BaseRequestHandler):
    def handle(self):
        reply = dns.message.make_response(dns.message.from_wire(self.request[0]))
        self.request[1].sendto(reply.to_wire(), self.client_address)


class AgentTest(DiscoveryTest):
    def serve(self, handler, kind=http.server.ThreadingHTTPServer):
        server = kind(("127.0.0.1", 0), handler)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def agent(self, name="host-a", args=(), files=None, start=True):
        agent = Agent("127.0.0.1:%d" % self.node.consul_port, name, args, files)
        self.addCleanup(agent.close)
        return agent.start() if start else agent

    def checks(self, node="host-a"):
        return {c["CheckID"]: c for c in self.must("GET", "health/node/" + node)}

    def wait_for_checks(self, wanted):
        def statuses():
            return {id: c["Status"] for id, c in self.checks().items() if id != "serfHealth"}
        try:
            wait_until(lambda: statuses() == wanted, SECONDS, "the checks")
        except AssertionError:
            self.assertEqual(statuses(), wanted)

    def services(self, node="host-a"):
        return (self.must("GET", "catalog/node/" + node) or {}).get("Services", {})

    def wait_for_services(self, *ids):
        wait_until(lambda: sorted(self.services()) == sorted(ids), SECONDS, "services %s" % (ids,))

    def lose_the_member(self, agent):
        self.node.kill()
        wait_until(lambda: not agent.metric("connected"), SECONDS, "the agent notices")


class DefinitionsTest(AgentTest):
    def test_json_and_hcl_with_checks_of_loopback_ports(self):
        server = self.serve(Health)
        server.status = 200
        self.agent(args=["--advertise", "192.0.2.7", "--node-meta", "rack=r1"], files={
            "README": "not a definition",
            "db.json": {"services": [{"name": "db", "checks": [
                {"tcp": "localhost:%d" % server.server_port, "interval": "100ms"},
                {"tcp": ":%d" % free_port(), "interval": "100ms", "status": "passing"}]}],
                "check": {"id": "follows", "service_id": "db", "alias_service": "web-1"}},
            "web.hcl": '''service {
                id = "web-1"
                name = "web"
                port = 80
                tags = ["v1"]
                meta { version = "\\x37", sh = "${A:-"\\t"}\\t\\101\\U000000e9" }
                weights { passing = 3, warning = 2 }
                check {
                    http = "http://localhost:%d/moved"
                    header { X-Key = ["k"] }
                    interval = "100ms"
                }
            }''' % server.server_port})
        states = {"service:db:1": "passing", "service:db:2": "critical"}
        for server.status, status in ((200, "passing"), (429, "warning"), (500, "critical")):
            self.wait_for_checks({**states, "service:web-1": status, "follows": status})
        self.assertEqual(self.checks()["service:web-1"]["Type"], "http")
        self.assertIn("500", self.checks()["service:web-1"]["Output"])
        found, = self.must("GET", "health/service/web?node-meta=rack:r1")
        self.assertEqual([found["Service"][k] for k in ("Address", "Tags", "Meta", "Weights")],
                         ["192.0.2.7", ["v1"], {"version": "7", "sh": '${A:-"\\t"}\tA\xe9'},
                          {"Passing": 3, "Warning": 2}])

    def test_the_status_counts_if_the_body_does_not_end(self):
        server = self.serve(Health)
        server.status = 200
        self.agent(files={"a.json": {"check": {
            "id": "a", "http": "http://localhost:%d/open" % server.server_port,
            "header": {"X-Key": ["k"]}, "interval": "100ms", "timeout": "200ms"}}})
        self.wait_for_checks({"a": "passing"})

    def test_scripts_need_the_option_and_a_file(self):
        def script(name, *args, **more):
            return {"name": name, "args": args, "interval": "100ms", "timeout": "5m", **more}
        agent = self.agent(start=False, files={"scripts.json": {"checks": [
            script("ok", "echo", "$HOME; a b"), script("warns", "sh", "-c", "seq 9999; exit 1"),
            script("missing", "/no/such/program", status="passing"),
            script("hangs", "sleep", "600", timeout="100ms", status="passing"),
            script("chatty", "yes", timeout="100ms", status="passing"),
            script("patient", "false", status="passing", success_before_passing=60000),
            {"name": "line", "script": "true && true", "interval": "1s"}]}})
        self.assertRegex(agent.refusal(), r"scripts.json:4: .*--enable-local-script-checks")
        agent.args.append("--enable-local-script-checks")
        agent.start()
        self.wait_for_checks({"ok": "passing", "warns": "warning", "missing": "critical",
                              "hangs": "critical", "chatty": "critical", "patient": "passing",
                              "line": "passing"})
        wait_until(lambda: self.checks()["ok"]["Output"] == "$HOME; a b\n", SECONDS, "the output")
        self.assertRegex(self.checks()["warns"]["Output"], r"(?s)^\.\.\.\n.{3900,}\n9999\n$")
        for check in ({"Args": ["true"]}, {"Script": "true"}, {"script_args": ["true", "x"]}):
            check = {"Name": "remote", "Interval": "1s", **check}
            for path, body in (("check", check), ("service", {"Name": "s", "Checks": [check]})):
                status, text = agent.call("PUT", "agent/%s/register" % path, body)
                self.assertEqual((status, "Scripts are disabled" in text), (400, True), text)

    def test_a_script_that_cannot_be_killed_does_not_stop_the_agent(self):
        """The first run leaves its process group, and stays until the test lets it go."""
        agent = self.agent(args=["--enable-local-script-checks"], start=False)
        hold, held = agent.write("hold", ""), os.path.join(agent.folder, "held")
        program = agent.write("stay.py", """import os, sys, time
os.setpgid(0, os.getpgid(os.getppid()))
os.mkdir(sys.argv[2])
while os.path.exists(sys.argv[1]):
    time.sleep(0.1)""")
        agent.define("a.json", {"check": {"name": "a", "interval": "1h", "timeout": "1h",
                                          "args": [sys.executable, program, hold, held]}})
        agent.start()
        try:
            wait_until(lambda: os.path.exists(held), SECONDS, "the script runs")
            agent.define("a.json", {"check": {"name": "a", "interval": "1h", "args": ["true"]}})
            agent.must("PUT", "agent/reload")
            self.wait_for_checks({"a": "passing"})
        finally:
            os.remove(hold)

    def test_files_and_the_node_are_as_in_consul(self):
        agent = self.agent(files={
            "empty.json": "\n",
            "a.hcl": 'service { name = "a"\n port = 0x5A\n weights { passing = 3 } }'})
        agent.must("PUT", "agent/service/register", dict(Name="b", Weights=dict(Passing=3)))
        self.wait_for_services("a", "b")
        self.assertEqual([(s["Port"], s["Weights"]["Warning"]) for s in self.services().values()],
                         [(90, 1), (0, 0)])
        self.assertEqual(self.must("GET", "catalog/node/host-a")["Node"]["TaggedAddresses"],
                         dict.fromkeys(("lan", "lan_ipv4", "wan", "wan_ipv4"), "127.0.0.1"))

    @unittest.skipUnless(os.path.exists("/etc/services"), "ports have no names here")
    def test_a_port_may_be_given_by_name(self):
        agent = self.agent(start=False)
        for name, port in (("a", "http-alt"), ("b", "no-such")):
            agent.define(name + ".json",
                         {"check": {"id": name, "tcp": "localhost:" + port, "interval": "1h"}})
        self.assertRegex(agent.refusal(), "b.json:.*HOST:PORT")

    def test_what_is_not_supported_is_refused_with_its_place(self):
        agent = self.agent(start=False)
        for name, text, wanted in (
                ("a.json", '{"service": {\n"name": "a",\n"prot": 1}}', ':3: unknown field "prot"'),
                ("a.json", '{\n"service": {"name": "a"},\n}', ":3: "),
                ("a.json", '{\n\n"retry_join": []}', ':3: "retry_join" is not supported'),
                ("a.json", '{"services": [{"name": "a"},\n{"name": "a"}]}', ':2: the ID "a"'),
                ("a.hcl", 'service {\n name = "a"\n}\nservice {\n name = "b"\n connect {\n'
                 '  sidecar_service {}\n }\n}', ":6: Invalid Connect"),
                ("a.hcl", 'service {\n name = "a"\n check {\n  ttl = 1\n  tll = 2\n }\n}',
                 ':5: unknown field "tll"'),
                ("a.hcl", '\ncheck {\n name = "a"\n docker_container_id = "c"\n interval = "1s" }',
                 ":2: Invalid check: DockerContainerID"),
                ("a.hcl", 'check {\n name = "a"\n service_id = "b"\n ttl = "1s" }',
                 ':1: no file defines the service_id "b"'),
                ("a.hcl", 'check { id = "serfHealth", ttl = "1s" }', ":1: Invalid check: the ID"),
                ("a.hcl", 'service {\n name = "a\n}', ":2: a string is not closed")):
            agent.define(name, text)
            self.assertIn(name + wanted, agent.refusal())
            os.remove(os.path.join(agent.definitions, name))
        agent.define("many.json", {"services": [{"name": "s%d" % i} for i in range(4097)]})
        self.assertIn("at most 4096", agent.refusal())

    def test_bad_options(self):
        for args, wanted in ((["--listen", "192.0.2.1:8500"], "loopback"),
                             (["--servers", "https://"], "HOST:PORT"),
                             (["--listen-dns", "127.0.0.1:8600"], "--dns-servers"),
                             (["--node-name", "a/b"], "--node-name"),
                             (["--advertise", "a.test"], "IP address"),
                             (["--node-meta", "a"], "NAME=VALUE"),
                             (["--heartbeat-ttl", "0"], "from 1s"),
                             (["--cert", "c.pem"], "--key"),
                             (["--token-file", "/no/such/file"], "/no/such/file"),
                             (["--config-dir", "/no/such/folder"], "/no/such/folder")):
            self.assertIn(wanted, self.agent(args=args, start=False).refusal())

    def test_a_reload_applies_all_files_or_none(self):
        agent = self.agent(files={**WEB, "db.json": {"service": {"name": "db"}}})
        agent.must("PUT", "agent/service/register", TTL_SERVICE)
        os.remove(os.path.join(agent.definitions, "db.json"))
        agent.define("web.json", {"service": {"name": "web", "port": 8080}})
        agent.define("z.hcl", 'service {\n nmae = "z" }')
        agent.process.send_signal(signal.SIGHUP)
        agent.wait_for_log('z.hcl:2: unknown field "nmae"; the old definitions stay in use')
        self.assertEqual(agent.call("PUT", "agent/reload")[0], 500)
        self.assertEqual([agent.metric(m) for m in ("services", "reload_failures_total")], [3, 2])
        self.assertEqual(self.services()["web"]["Port"], 80)
        agent.define("z.hcl", 'service { name = "z" }')
        agent.process.send_signal(signal.SIGHUP)
        self.wait_for_services("web", "shop", "z")
        wait_until(lambda: self.services()["web"]["Port"] == 8080, SECONDS, "the new port")


class HostTest(AgentTest):
    def test_python_consul_speaks_of_its_own_host(self):
        a, b = (consul.Consul(port=self.agent(name, ["--advertise", address]).port)
                for name, address in (("host-a", "192.0.2.1"), ("host-b", "192.0.2.2")))
        self.assertTrue(a.agent.service.register("web", port=80, check=consul.Check.ttl("1h")))
        self.assertTrue(b.agent.service.register("web", port=81))
        self.assertTrue(b.agent.check.register("disk", consul.Check.ttl("100ms")))
        self.assertEqual([(c.agent.self()["Config"]["NodeName"], c.agent.self()["Member"]["Addr"],
                           c.agent.services()["web"]["Port"], list(c.agent.checks()))
                          for c in (a, b)], [("host-a", "192.0.2.1", 80, ["service:web"]),
                                             ("host-b", "192.0.2.2", 81, ["disk"])])
        self.assertTrue(b.agent.check.ttl_pass("disk", "fine"))
        wait_until(lambda: b.agent.checks()["disk"]["Status"] == "critical", SECONDS, "expiry")
        self.assertTrue(a.agent.check.ttl_warn("service:web", "slow"))
        self.assertEqual(self.checks()["service:web"]["Output"], "slow")
        self.assertTrue(a.agent.check.ttl_pass("service:web"))

        def passing():
            return [e["Node"]["Node"] for e in b.health.service("web", passing=True)[1]]
        self.assertEqual(passing(), ["host-a"])
        for maintain in (a.agent.maintenance, lambda on: a.agent.service.maintenance("web", on)):
            maintain("true")
            self.assertEqual(passing(), [])
            maintain("false")
            self.assertEqual(passing(), ["host-a"])
        self.assertTrue(b.agent.check.deregister("disk"))
        self.assertTrue(a.agent.service.deregister("web"))
        self.assertEqual(passing(), ["host-b"])
        session = a.session.create()
        self.assertTrue(a.kv.put("leader", "a", acquire=session))
        self.assertEqual(b.session.info(session)[1]["Node"], "host-a")

    def lock(self, agent):
        """Tries again, because a short heartbeat can be late on a busy machine."""
        def attempt():
            status, session = agent.call("PUT", "session/create", {"LockDelay": "0s"})
            return status == 200 and agent.call("PUT", "kv/leader?acquire=" + session["ID"]) == (
                200, True)
        wait_until(attempt, SECONDS, "the lock")

    def wait_for_no_sessions(self):
        wait_until(lambda: not self.must("GET", "session/list"), SECONDS, "the sessions end")

    def test_an_empty_item_of_checks_is_refused(self):
        agent = self.agent()
        for checks, status in (([{}], 400), ([], 200), (None, 200)):
            body = {"Name": "a", "Check": {}, "Checks": checks}
            for to in (agent, self):
                self.assertEqual(to.call("PUT", "agent/service/register", body)[0], status)

    def test_empty_tagged_addresses_are_omitted(self):
        self.must("PUT", "agent/service/register", {"Name": "a"})
        self.assertNotIn("TaggedAddresses", self.must("GET", "agent/service/a"))

    def test_a_dead_host_loses_its_locks_and_services(self):
        agent = self.agent(args=["--heartbeat-ttl", "2s"], files=WEB)
        self.lock(agent)
        agent.stop(signal.SIGKILL)
        self.wait_for_no_sessions()
        wait_until(lambda: self.checks()["serfHealth"]["Status"] == "critical", SECONDS, "death")
        self.assertEqual(self.must("GET", "health/service/web?passing"), [])
        self.lock(self.agent("host-b"))
        agent.start()
        wait_until(lambda: self.must("GET", "health/service/web?passing"), SECONDS, "it is back")

    def test_a_stopped_agent_leaves(self):
        agent = self.agent(files=WEB)
        self.lock(agent)
        self.assertEqual(list(self.checks()), ["serfHealth"])
        self.assertEqual(len(self.must("GET", "health/service/web")), 1)
        self.assertEqual(self.must("GET", "health/service/web?filter=Checks.Type==ttl"), [])
        agent.stop()
        self.wait_for_no_sessions()
        self.assertEqual(self.must("GET", "health/service/web"), [])

    def test_an_agent_works_beside_a_member_of_the_same_name(self):
        member = self.must("GET", "agent/self")["Config"]["NodeName"]
        self.must("PUT", "agent/service/register", {"Name": "direct"})
        session = self.must("PUT", "session/create")["ID"]
        for name in (member, "ip-127-0-0-1"):
            agent = self.agent(name, files=WEB)
            self.assertIn('node is "%s-agent"' % name, agent.log())
            self.assertEqual(list(self.services(name + "-agent")), ["web"])
            self.lock(agent)
            agent.stop()
            wait_until(lambda: [s["ID"] for s in self.must("GET", "session/list")] == [session],
                       SECONDS, "only the agent's sessions end")
            self.assertEqual(sorted(self.services(member)), ["consul", "direct"])
            self.assertEqual(self.checks(member)["serfHealth"]["Type"], "")
            self.assertEqual(self.checks(member)["serfHealth"]["ModifyIndex"], 1)   # not stored

    def test_a_second_agent_on_the_host_waits_for_the_first(self):
        first, second = self.agent(files=WEB, start=False), self.agent(start=False)
        folder = ["--data-dir", os.path.join(first.folder, "data")]
        first.args += folder
        self.lock(first.start())
        self.assertIn("another agent uses", self.agent("host-b", folder, start=False).refusal())
        self.assertIn("in use by another agent on this host", second.start(ready=False).log())
        second.stop()
        self.assertEqual((list(self.services()), len(self.must("GET", "session/list"))),
                         (["web"], 1))
        first.stop(signal.SIGKILL)
        first.start()
        self.assertEqual(len(self.must("GET", "session/list")), 1)

    def test_deregistering_a_host_without_an_agent_ends_its_sessions(self):
        ids = [self.must("PUT", "session/create")["ID"] for _ in range(3)]
        node = self.must("GET", "session/info/" + ids[0])[0]["Node"]
        self.enable_auth()
        reader = self.add_reader("reader", "confman/")
        self.assertEqual(self.call("PUT", "catalog/deregister", {"Node": node}, reader)[0], 403)
        self.assertEqual(len(self.must("GET", "session/list")), 3)
        self.must("PUT", "catalog/deregister", {"Node": node})
        self.assertEqual(self.must("GET", "session/list"), [])

    def test_the_name_of_another_host_is_refused(self):
        self.agent(args=["--advertise", "192.0.2.1"], files=WEB)
        for name, wanted in (("host-a", "in use by the host at 192.0.2.1"),
                             ("ip-192-0-2-9", "stands for the host 192.0.2.9")):
            twin = self.agent(name, ["--advertise", "192.0.2.2"], start=False).start(ready=False)
            for path in ("session/create", "agent/service/register"):
                status, text = twin.call("PUT", path, {"Name": "x"})
                self.assertEqual((status, wanted in text), (500, True), text)
            twin.stop()
            self.assertNotIn("the agent is ready", twin.log())
        self.assertEqual(list(self.services()), ["web"])

    def test_everything_returns_after_the_cluster_has_lost_it(self):
        agent = self.agent(files=WEB)
        agent.must("PUT", "agent/service/register", TTL_SERVICE)
        agent.must("PUT", "agent/check/warn/service:shop?note=slow")
        agent.must("PUT", "agent/service/maintenance/web?enable=true&reason=a%26b")
        self.node.stop()
        shutil.rmtree(self.node.data)
        self.node.start()
        self.wait_for_checks({"service:shop": "warning", "_service_maintenance:web": "critical"})
        self.assertEqual(self.checks()["_service_maintenance:web"]["Notes"], "a&b")
        wait_until(lambda: self.checks()["service:shop"]["Output"] == "slow", SECONDS, "output")

    def test_differences_in_the_catalog_are_repaired(self):
        agent = self.agent(args=["--sync-interval", "1s"], files=WEB)
        self.must("PUT", "catalog/register", {"Node": "host-a", "Address": "127.0.0.1",
                                              "Service": {"Service": "stray"}})
        self.must("PUT", "catalog/deregister", {"Node": "host-a", "ServiceID": "web"})
        self.wait_for_services("web")
        agent.wait_for_log('service "stray" is removed from node "host-a"')

    def test_deregistering_its_check_ends_maintenance(self):
        for host in (self.agent(), self):
            host.must("PUT", "agent/service/register", dict(Name="z"))
            for path, check in (("service/maintenance/z", "_service_maintenance:z"),
                                ("maintenance", "_node_maintenance")):
                host.must("PUT", "agent/%s?enable=true" % path)
                self.assertIn(check, host.must("GET", "agent/checks"))
                host.must("PUT", "agent/check/deregister/" + check)
                self.assertEqual(host.must("GET", "agent/checks"), {})
        self.assertEqual(self.must("GET", "health/state/critical"), [])

    def test_a_check_with_the_id_of_a_maintenance_can_be_deregistered(self):
        node = self.must("GET", "agent/self")["Config"]["NodeName"]
        for id in "_node_maintenance", "_service_maintenance:none":
            self.must("PUT", "catalog/register",
                      dict(Node=node, SkipNodeUpdate=True, Check=dict(CheckID=id, Name="own")))
            self.must("PUT", "agent/check/deregister/" + id)
            self.assertEqual(self.must("GET", "agent/checks"), {})

    def test_a_renamed_service_keeps_its_checks_and_maintenance(self):
        agent = self.agent(args=["--sync-interval", "1h"])
        agent.must("PUT", "agent/service/register", TTL_SERVICE)
        agent.must("PUT", "agent/service/maintenance/shop?enable=true")
        agent.must("PUT", "agent/service/register", {"ID": "shop", "Name": "store"})
        self.wait_for_checks({"service:shop": "passing", "_service_maintenance:shop": "critical"})

    def test_registrations_survive_a_restart_with_a_data_directory(self):
        agent = self.agent(start=False)
        agent.args += ["--data-dir", os.path.join(agent.folder, "data")]
        agent.start()
        for name in ("shop", "old"):
            agent.must("PUT", "agent/service/register", {**TTL_SERVICE, "Name": name})
        agent.must("PUT", "agent/service/deregister/old")
        agent.must("PUT", "agent/maintenance?enable=true")
        agent.stop()
        self.assertEqual(self.services(), {})
        agent.start()
        self.wait_for_checks({"service:shop": "passing", "_node_maintenance": "critical"})

    def test_a_failed_ttl_check_does_not_pass_after_a_restart(self):
        agent = self.agent(start=False, files={"a.json": {"service": TTL_SERVICE}})
        agent.args += ["--data-dir", os.path.join(agent.folder, "data")]
        agent.start()
        for name in ("dead", "slow", "well"):
            agent.must("PUT", "agent/service/register", {**TTL_SERVICE, "Name": name})
        for update in ("fail/service:well", "pass/service:well", "fail/service:shop",
                       "fail/service:dead", "warn/service:slow"):
            agent.must("PUT", "agent/check/" + update)
        for stop in (signal.SIGKILL, signal.SIGTERM):
            agent.stop(stop)
            agent.start()
            self.wait_for_checks({"service:shop": "critical", "service:dead": "critical",
                                  "service:slow": "warning", "service:well": "passing"})


class MaintenanceTest(AgentTest):
    MARKS = {"_service_maintenance:web": "critical", "_node_maintenance": "critical"}

    def set_in_cluster(self, on, reason="disk", service="web"):
        self.must("PUT", "/v1/maintenance",
                  {"instance_id": "default/%s/host-a/web" % service, "on": on, "reason": reason})
        headers = {"X-Confman-Node": "host-a", "X-Consul-Token": getattr(self, "root", None) or ""}
        self.assertEqual(request(self.node.consul_port, "PUT",
                                 "/v1/agent/maintenance?enable=%s" % on, None, headers).status, 200)

    def sync(self, agent, token=None):
        """Returns after a whole comparison, and after the marks that it may have sent."""
        self.must("PUT", "catalog/register", {"Node": "host-a", "SkipNodeUpdate": True,
                                              "Check": {"Name": "stray"}})
        agent.must("PUT", "agent/reload", token=token)
        wait_until(lambda: "stray" not in self.checks(), SECONDS, "a comparison")

    def test_it_survives_a_restart_without_a_data_directory(self):
        agent = self.agent(files={**WEB, "db.json": {"service": {"name": "db"}}})
        self.wait_for_services("web", "db")
        agent.must("PUT", "session/create")
        self.set_in_cluster(True)
        agent.stop()
        self.assertEqual((list(self.services()), self.checks()["serfHealth"]["Status"]),
                         (["web"], "critical"))
        wait_until(lambda: not self.must("GET", "session/list"), SECONDS, "the session ends")
        self.sync(agent.start())
        self.wait_for_checks(self.MARKS)
        self.set_in_cluster(False)
        agent.stop()
        self.assertIsNone(self.must("GET", "catalog/node/host-a"))

    def test_the_cluster_ends_what_the_agent_has_set(self):
        agent = self.agent(start=False, files=WEB)
        agent.args += ["--data-dir", os.path.join(agent.folder, "data")]
        agent.start()
        for stop in (None, signal.SIGTERM, signal.SIGKILL):
            for path in ("service/maintenance/web", "maintenance"):
                agent.must("PUT", "agent/%s?enable=true" % path)
            if stop:
                agent.stop(stop)
            self.set_in_cluster(False)
            if stop:
                agent.start()
            self.assertEqual(agent.must("GET", "agent/checks"), {})
            self.sync(agent)
            self.assertEqual(list(self.checks()), ["serfHealth"], stop)

    def test_it_returns_with_a_lost_service_or_node(self):
        agent = self.agent(files=WEB)
        self.wait_for_services("web")
        self.set_in_cluster(True, "disk" + "\u00e9" * 30000)
        self.sync(agent)
        for lost in ({"ServiceID": "web"}, {}):
            self.must("PUT", "catalog/deregister", {"Node": "host-a", **lost})
            agent.must("PUT", "agent/reload")
            self.wait_for_checks(self.MARKS)
            self.assertEqual(self.checks()["_service_maintenance:web"]["Notes"][:4], "disk")

    def test_it_survives_a_new_name_in_the_file(self):
        agent = self.agent(files=WEB)
        self.wait_for_services("web")
        self.set_in_cluster(True)
        agent.stop()
        agent.define("web.json", {"service": {"id": "web", "name": "www"}})
        self.sync(agent.start())
        self.wait_for_checks(self.MARKS)
        self.assertEqual(self.checks()["_service_maintenance:web"]["ServiceName"], "www")

    def test_a_reload_with_a_new_name_keeps_the_clusters_state(self):
        agent = self.agent(files=WEB)
        self.wait_for_services("web")
        for on, old, new in (True, "web", "www"), (False, "www", "web"):
            self.set_in_cluster(on, service=old)
            agent.define("web.json", {"service": {"id": "web", "name": new}})
            agent.must("PUT", "agent/reload")
            wait_until(lambda: self.must("GET", "catalog/service/" + new), SECONDS, "the new name")
            self.sync(agent)
            self.wait_for_checks(self.MARKS if on else {})

    def test_a_deregistration_ends_it_while_no_member_answers(self):
        agent = self.agent()
        agent.must("PUT", "agent/service/register", dict(Name="z"))
        agent.must("PUT", "agent/service/maintenance/z?enable=true")
        self.wait_for_checks({"_service_maintenance:z": "critical"})
        self.lose_the_member(agent)
        agent.must("PUT", "agent/service/deregister/z")
        self.node.start()
        self.must("GET", "catalog/services")
        agent.must("PUT", "agent/service/register", dict(Name="z"))
        self.assertNotIn("_service_maintenance:z", self.checks())

    def test_the_newest_state_counts_while_no_member_answers(self):
        agent = self.agent(files=WEB)
        self.wait_for_services("web")
        self.set_in_cluster(True)
        self.sync(agent)
        self.set_in_cluster(False)
        agent.must("GET", "agent/health/service/id/web")
        self.lose_the_member(agent)
        agent.must("GET", "agent/health/service/id/web")

    def test_a_service_that_the_agents_token_cannot_read(self):
        self.enable_auth()
        token = self.add_reader("agent")
        self.must("PUT", "/v1/roles/agent", {"permissions": [
            {"right": "readwrite", "prefix": "confman/%s/default//host-a/" % kind}
            for kind in ("service", "health", "maintenance")]})
        agent = self.agent(start=False, files={"a.json": {"service": {
            "name": "web", "token": self.root, "enable_tag_override": True}}})
        agent.args += ["--token-file", agent.write("token", token)]
        agent.start()
        self.wait_for_services("web")
        self.set_in_cluster(True)
        agent.stop()
        self.sync(agent.start(), token)
        self.wait_for_checks(self.MARKS)
        self.must("PUT", "catalog/deregister", {"Node": "host-a", "ServiceID": "web"})
        self.sync(agent, token)
        self.wait_for_checks(self.MARKS)
        self.set_in_cluster(False)
        self.must("PUT", "catalog/register", {"Node": "host-a", "SkipNodeUpdate": True, "Service": {
            "Service": "web", "Tags": ["primary"], "EnableTagOverride": True}})
        log = agent.log()
        self.sync(agent, token)
        self.assertEqual(list(self.checks()), ["serfHealth"])
        self.assertEqual(self.services()["web"]["Tags"], ["primary"])
        self.assertNotIn("is registered", agent.log()[len(log):])
        self.assertEqual(agent.log().count("cannot read service"), 1)
        self.assertEqual([n["Node"] for n in self.must("GET", "catalog/nodes", token=token)],
                         ["host-a"])


class AddressNameTest(AgentTest):
    args = ("--trusted-proxies", "127.0.0.1")

    def test_an_agent_leaves_the_node_of_its_address_alone(self):
        proxy = self.serve(Forwarder)
        proxy.member_port = self.node.consul_port
        self.must("PUT", "catalog/register", {"Node": "ip-192-0-2-9", "Address": "192.0.2.9",
                                              "Service": {"Service": "direct"}})
        agent = self.agent("ip-192-0-2-9", ["--servers", "127.0.0.1:%d" % proxy.server_port], WEB)
        self.assertEqual(list(self.services("ip-192-0-2-9-agent")), ["web"])
        agent.stop()
        self.assertEqual(list(self.services("ip-192-0-2-9")), ["direct"])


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

        wait_until(lambda: summary("web", use_edns=0) == (40, False), SECONDS, "all addresses")
        self.assertEqual([summary("web"), summary("v1.web", tcp=True)], [(29, True), (40, False)])
        self.lose_the_member(agent)
        for name in ("web", "v1.web"):
            self.assertEqual([summary(name), summary(name, use_edns=0), summary(name, tcp=True)],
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
