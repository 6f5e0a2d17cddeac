"""`confman agent`: definitions, local checks, the heartbeat and maintenance."""
import os
import shutil
import signal
import sys
import unittest

import consul

from lib.agent_case import TTL_SERVICE, WEB, AgentTest, Forwarder, Health
from lib.discovery import SECONDS
from lib.node import free_port, wait_until
from lib.regions import request


class Digits(Health):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"0123456789")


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

    def test_output_max_size_applies_at_the_agent_and_at_a_member(self):
        def outputs():
            return sorted(c["Output"] for c in self.must("GET", "health/checks/shop"))

        url = "http://127.0.0.1:%d/version" % self.serve(Digits).server_port
        agent = self.agent(args=["--enable-local-script-checks"], files={"a.json": {"service": {
            "name": "shop", "id": "script", "check": {
                "args": ["printf", "0123456789"], "interval": "1s", "output_max_size": 3}}}})
        for host in (agent, self):
            host.must("PUT", "agent/service/register", {"Name": "shop", "Checks": [
                {"TTL": "1h", "OutputMaxSize": 5},
                {"HTTP": url, "Interval": "1s", "OutputMaxSize": 4}]})
            host.must("PUT", "agent/check/pass/service:shop:1?note=0123456789")
            self.assertEqual(host.call("PUT", "agent/check/register",
                                       {"Name": "c", "TTL": "1h", "OutputMaxSize": -1}),
                             (400, "Invalid check: MaxOutputMaxSize must be positive"))
        self.assertEqual(outputs().count("01234 ... (captured 5 of 10 bytes)"), 2)
        wait_until(lambda: all(outputs()), SECONDS, "all checks have run")
        self.assertEqual(outputs(), ["...\n789"] + ["01234 ... (captured 5 of 10 bytes)"] * 2 +
                         ["HTTP GET %s: 200 OK Output: 6789" % url] * 2)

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
                ("a.json", '{"acl": {}}', ':1: "acl" is not supported: the files may have only '
                 "service, services, check and checks, and the agent's settings are options. "
                 "Give acl.tokens.default with --default-token-file"),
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
                       "fail/service:dead", "warn/service:slow?note=disk%20full%0A9%25"):
            agent.must("PUT", "agent/check/" + update)
        for stop in (signal.SIGKILL, signal.SIGTERM):
            agent.stop(stop)
            agent.start()
            self.wait_for_checks({"service:shop": "critical", "service:dead": "critical",
                                  "service:slow": "warning", "service:well": "passing"})
            checks = agent.must("GET", "agent/checks")
            self.assertEqual([checks["service:" + name]["Output"] for name in ("slow", "well")],
                             ["disk full\n9%", ""])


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
