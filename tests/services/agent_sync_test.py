"""`confman agent` and its cluster: it chooses a member, and repairs the catalog's copy of its
definitions."""
import contextlib
import http.client
import http.server
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import threading
import unittest

import pytest

from lib.agent import Agent
from lib.cluster import Cluster
from lib.discovery import SECONDS, DiscoveryTest
from lib.dns_client import addresses, ask, free_both
from lib.node import confman_bin, free_port, wait_until
from lib.web import curl


class Recorder(http.server.BaseHTTPRequestHandler):
    """A proxy to a member that records the paths of requests."""

    def do_GET(self):
        self.server.paths.append(self.path)
        member = http.client.HTTPConnection("127.0.0.1", self.server.member_port, timeout=SECONDS)
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.server.drops and "maintenance" in self.path:
            self.send_error(504)
            return
        if self.server.journals and "replace-existing-checks" in self.path:
            self.wfile.write(b"HTTP/1.0 200 OK\r\nX-Confman-Provisional: true\r\n"
                             b"Content-Length: 0\r\n\r\n")
            return
        member.request(self.command, self.path, body, self.headers)
        response = member.getresponse()
        self.send_response_only(response.status)
        for header in response.getheaders():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(response.read())
        member.close()

    do_PUT = do_GET


class Failing(Recorder):
    """Answers 500 to the requests whose path contains `fails`."""

    def do_GET(self):
        if self.server.fails and self.server.fails in self.path:
            self.send_error(500)
        else:
            super().do_GET()


class LimitedReads(Recorder):
    """Refuses the reads whose path contains `fails`: first with each of `statuses`, then 429."""

    def do_GET(self):
        if self.server.fails and self.server.fails in self.path:
            self.send_error(next(self.server.statuses, 429))
        else:
            super().do_GET()


class Limited(Recorder):
    """Answers 429 to the writes whose path contains `fails`."""

    def do_PUT(self):
        if self.server.fails and self.server.fails in self.path:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_error(429)
        else:
            super().do_PUT()

    def handle(self):
        """Closes the connection without a response while `cut` is set."""
        if not self.server.cut:
            super().handle()


class Partitioned(Recorder):
    """While `cut` is set, accepts writes provisionally and never commits them. It lists the node's
    checks as `listed`, and has not yet noticed that it lacks a quorum."""

    def do_GET(self):
        if not self.server.cut or self.command == "GET" and "health/node" not in self.path:
            return super().do_GET()
        self.server.paths.append(self.path)
        self.rfile.read(int(self.headers["Content-Length"]))
        listed = self.server.listed
        if self.command == "GET" and listed is None:
            return self.wfile.write(b"HTTP/1.0 500 Error\r\nContent-Length: 0\r\n\r\n")
        body = json.dumps(listed).encode() if self.command == "GET" else b""
        self.wfile.write(b"HTTP/1.0 200 OK\r\nX-Confman-Quorum: true\r\n%s\r\n"
                         b"Content-Length: %d\r\n\r\n%s" % (
                             b"X-Confman-History: %s/0" % self.server.cluster_id if body
                             else b"X-Confman-Provisional: true", len(body), body))

    do_PUT = do_GET

    def send_header(self, name, value):
        if name.lower() == "x-confman-history":
            self.server.cluster_id = value.split("/")[0].encode()
        super().send_header(name, value)


class DriftTest(DiscoveryTest):
    """`confman agent` repairs the catalog's copy of its definitions."""

    def agent(self, *args):
        agent = Agent("127.0.0.1:%d" % self.node.consul_port, args=["--sync-interval", "1s", *args])
        self.addCleanup(agent.close)
        return agent.start()

    def proxy(self, handler=Recorder):
        proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
        proxy.member_port, proxy.paths, proxy.drops = self.node.consul_port, [], False
        proxy.journals, proxy.cut, proxy.listed, proxy.fails = False, False, None, None
        threading.Thread(target=proxy.serve_forever, args=(0.05,), daemon=True).start()
        self.addCleanup(proxy.server_close)
        self.addCleanup(proxy.shutdown)
        return proxy

    def instance(self, name="web"):
        return self.must("GET", "health/service/" + name)[0]

    def overwrite(self, **fields):
        self.must("PUT", "catalog/register", {"Node": "host-a", "Address": "127.0.0.1", **fields})

    @pytest.mark.check
    def test_the_agent_starts_and_stops_under_a_rate_limit(self) -> None:
        self.must("PUT", "/v1/quotas/user/", {"rate": 3})
        agent = Agent("127.0.0.1:%d" % self.node.consul_port,
                      files={"web.json": {"service": {"name": "web"}}})
        self.addCleanup(agent.close)
        agent.start()
        wait_until(lambda: agent.call("PUT", "agent/service/register", {"Name": "db"})[0] == 429,
                   SECONDS, "a client reaches the limit")
        agent.stop()
        self.assertNotIn("429", agent.log())
        self.assertIn("is deregistered", agent.log())

    def test_check_results_are_sent_while_comparisons_are_rate_limited(self):
        self.fail_a_check_under_a_rate_limit()

    def test_check_results_are_sent_when_a_rate_limit_follows_an_outage(self):
        self.fail_a_check_under_a_rate_limit(503)

    def fail_a_check_under_a_rate_limit(self, *earlier_statuses):
        proxy = self.proxy(LimitedReads)
        proxy.statuses = iter(earlier_statuses)
        target = self.enterContext(socket.create_server(("127.0.0.1", 0), backlog=1000))
        check = {"tcp": "127.0.0.1:%d" % target.getsockname()[1], "interval": "1s"}
        agent = Agent("127.0.0.1:%d" % proxy.server_port, args=["--sync-interval", "1s"],
                      files={"web.json": {"service": {"name": "web", "check": check}}})
        self.addCleanup(agent.close)
        agent.start()
        wait_until(lambda: self.must("GET", "health/service/web?passing"), SECONDS, "web passes")
        proxy.fails = "health/node"
        agent.wait_for_log(": 429")
        target.close()
        wait_until(lambda: not self.must("GET", "health/service/web?passing"), SECONDS, "web fails")

    def test_a_failed_read_at_shutdown_does_not_end_maintenance(self):
        self.enable_auth()
        token = self.add_reader("host")
        self.must("PUT", "/v1/roles/host", {"permissions": [
            {"right": "readwrite", "prefix": "confman/%s/default//" % kind}
            for kind in ("service", "health", "maintenance")]})
        proxy = self.proxy(Failing)
        agent = Agent("127.0.0.1:%d" % proxy.server_port,
                      files={"web.json": {"service": {"name": "web", "token": self.root}}})
        self.addCleanup(agent.close)
        agent.args += ["--token-file", agent.write("token", token)]
        agent.start()
        wait_until(lambda: self.must("GET", "health/service/web"), SECONDS, "the registration")
        proxy.fails = "agent/checks"
        self.overwrite(Check={"CheckID": "_service_maintenance:web", "Name": "m",
                              "ServiceID": "web", "Status": "critical"})
        agent.stop()
        self.assertIn("_service_maintenance:web", self.check_ids())

    def test_a_rate_limited_check_can_be_updated_during_an_outage(self):
        proxy = self.proxy(Limited)
        agent = self.agent("--servers", "127.0.0.1:%d" % proxy.server_port)
        agent.must("PUT", "agent/service/register", {"Name": "web", "Check": {"TTL": "1h"}})
        proxy.cut = True
        agent.must("PUT", "agent/check/pass/service:web")
        proxy.fails, proxy.cut = "agent/check/", False
        agent.wait_for_log("the cluster refuses check")
        proxy.cut = True
        agent.must("PUT", "agent/check/warn/service:web")
        proxy.fails, proxy.cut = None, False

    def test_a_rate_limited_end_of_maintenance_is_repeated(self):
        proxy = self.proxy(Limited)
        agent = self.agent("--servers", "127.0.0.1:%d" % proxy.server_port)
        agent.must("PUT", "agent/service/register", {"Name": "web"})
        path = "agent/service/maintenance/web?enable="
        proxy.drops = True
        self.assertEqual(agent.call("PUT", path + "true")[0], 500)
        proxy.drops = False
        agent.must("PUT", path + "false")
        proxy.fails = "maintenance"
        # The request that timed out reaches the member after all.
        late = curl(self.node.consul + path + "true", "-X", "PUT", "-H", "X-Confman-Node: host-a")
        self.assertEqual(late.status, 200)
        agent.wait_for_log("the cluster refuses to remove maintenance mark")
        proxy.fails = None
        wait_until(lambda: "_service_maintenance:web" not in self.check_ids(), SECONDS,
                   "maintenance ends")

    def test_a_member_drops_writes_that_the_agent_has_abandoned(self):
        def abandon(path, body=""):
            with socket.create_connection(("127.0.0.1", self.node.consul_port), SECONDS) as s:
                self.node.process.send_signal(signal.SIGSTOP)
                try:
                    os.waitpid(self.node.process.pid, os.WUNTRACED)
                    s.sendall((f"PUT /v1/agent/{path} HTTP/1.0\r\nX-Confman-Node: host-a\r\n"
                               f"Content-Length: {len(body)}\r\n\r\n{body}").encode())
                    s.shutdown(socket.SHUT_WR)
                finally:
                    self.node.process.send_signal(signal.SIGCONT)
                return int(s.recv(4096).split()[1])

        agent = self.agent()
        agent.must("PUT", "agent/service/register", {"Name": "web", "Check": {"TTL": "1h"}})
        agent.must("PUT", "agent/service/maintenance/web?enable=true")
        for path in ("check/pass/service:web", "service/maintenance/web?enable=false",
                     "service/deregister/web"):
            self.assertEqual(abandon(path), 500, path)
        self.assertEqual([c["Status"] for c in self.must("GET", "health/checks/web")],
                         ["critical", "critical"])
        self.assertEqual(abandon("check/update/serfHealth", '{"Status": "passing"}'), 200)

    def test_the_agent_resets_a_connection_that_it_abandons(self):
        with socket.create_server(("127.0.0.1", 0)) as broken:
            broken.settimeout(SECONDS)
            agent = Agent("127.0.0.1:%d" % broken.getsockname()[1])
            self.addCleanup(agent.close)
            agent.process = subprocess.Popen(agent.command(), stderr=subprocess.DEVNULL)
            self.addCleanup(agent.stop, signal.SIGKILL)
            with broken.accept()[0] as s, self.assertRaises(ConnectionError):
                s.settimeout(SECONDS)
                s.recv(4096)
                s.sendall(b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n")
                while s.recv(4096):
                    pass

    def test_a_late_change_of_maintenance_is_undone_once(self):
        def put_at_member(target):
            member = http.client.HTTPConnection("127.0.0.1", self.node.consul_port, timeout=SECONDS)
            self.addCleanup(member.close)
            member.request("PUT", "/v1/" + target, headers={"X-Confman-Node": "host-a"})
            self.assertEqual(member.getresponse().status, 200)

        def marks():
            return [c["Type"] for c in self.instance()["Checks"]].count("maintenance")

        proxy = self.proxy()
        agent = self.agent("--servers", "127.0.0.1:%d" % proxy.server_port)
        agent.must("PUT", "agent/service/register", {"Name": "web"})
        node, web = "agent/maintenance?enable=", "agent/service/maintenance/web?enable="
        for path, late, last, count in ((web, "true", "false", 0), (web, "false", "true", 1),
                                        (node, "false", "true", 2)):
            proxy.drops = True
            self.assertEqual(agent.call("PUT", path + late)[0], 500)
            proxy.drops = False
            agent.must("PUT", path + last)
            put_at_member(path + late)
            wait_until(lambda: marks() == count, SECONDS, "the repair of " + path + late)
        put_at_member(node + "false")
        proxy.paths = []
        wait_until(lambda: proxy.paths.count("/v1/agent/checks") >= 3, SECONDS, "three syncs")
        self.assertEqual(marks(), 1)

    def test_maintenance_listed_under_an_old_name_is_not_enabled_again(self):
        proxy = self.proxy()
        agent = self.agent("--servers", "127.0.0.1:%d" % proxy.server_port)
        agent.must("PUT", "agent/service/register", {"Name": "web"})
        agent.must("PUT", "agent/service/maintenance/web?enable=true")
        proxy.paths = []
        wait_until(lambda: "/v1/agent/checks" in proxy.paths, SECONDS, "a sync")
        proxy.paths = []
        self.overwrite(Service={"ID": "web", "Service": "Web"})
        wait_until(lambda: self.instance()["Service"]["Service"] == "web", SECONDS, "the repair")
        seen = len(proxy.paths)
        wait_until(lambda: "/v1/agent/checks" in proxy.paths[seen:], SECONDS, "the next sync")
        self.assertEqual([p for p in proxy.paths if "maintenance" in p], [])
        self.assertIn("maintenance", [c["Type"] for c in self.instance()["Checks"]])

    def test_a_repaired_name_does_not_keep_a_maintenance_that_ended_provisionally(self):
        def checks():
            return [c["CheckID"] for i in self.must("GET", "health/service/shop")
                    for c in i["Checks"]]

        proxy = self.proxy()
        agent = self.agent("--servers", "127.0.0.1:%d" % proxy.server_port)
        agent.must("PUT", "agent/service/register", {"Name": "web"})
        agent.must("PUT", "agent/service/maintenance/web?enable=true")
        proxy.journals = True
        agent.must("PUT", "agent/service/register?replace-existing-checks",
                   {"ID": "web", "Name": "shop"})
        wait_until(lambda: checks() == ["serfHealth"], SECONDS, "the repair")

    def check_ids(self):
        return {c["CheckID"] for c in self.must("GET", "health/node/host-a")} - {"serfHealth"}

    def agent_before_a_partition(self, services):
        proxy = self.proxy(Partitioned)
        agent = Agent("127.0.0.1:%d" % proxy.server_port, args=["--sync-interval", "1h"])
        self.addCleanup(agent.close)
        agent.args += ["--data-dir", agent.folder + "/data"]
        if self.root:
            agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        for name in services:
            agent.must("PUT", "agent/service/register", {"Name": name})
        return proxy, agent

    @pytest.mark.check
    def test_provisional_maintenance_is_repeated_after_a_failover(self):
        proxy, agent = self.agent_before_a_partition("abcde")
        for path in ["maintenance"] + ["service/maintenance/" + name for name in "bcde"]:
            agent.must("PUT", "agent/%s?enable=true" % path)
        proxy.cut = True
        for path in ("service/maintenance/a?enable=true", "service/maintenance/b?enable=false",
                     "maintenance?enable=false", "check/deregister/_service_maintenance:c",
                     "service/deregister/d"):
            agent.must("PUT", "agent/" + path)
        agent.must("PUT", "agent/service/register", {"Name": "d"})
        agent.must("PUT", "agent/service/register?replace-existing-checks", {"Name": "e"})
        mark = {"CheckID": "_service_maintenance:a", "Type": "maintenance", "ServiceID": "a",
                "ServiceName": "a"}
        proxy.listed, proxy.paths = [{"CheckID": "serfHealth"}, mark], []
        wait_until(lambda: "/v1/agent/checks" in proxy.paths, SECONDS, "a sync")
        self.assertGreaterEqual(agent.metric("unsent"), 6)
        proxy.cut = False
        wait_until(lambda: self.check_ids() == {mark["CheckID"]} and not agent.metric("unsent"),
                   SECONDS, "the repeated changes")

    def test_a_provisional_end_of_maintenance_is_repeated_with_its_own_token(self):
        self.enable_auth()
        proxy, agent = self.agent_before_a_partition("")
        agent.must("PUT", "agent/service/register", {"Name": "a"}, self.root)
        former = self.add_reader("former")
        self.must("PUT", "/v1/users/former", {"roles": ["root"]})
        agent.must("PUT", "agent/service/maintenance/a?enable=true", token=former)
        self.must("DELETE", "/v1/users/former")
        proxy.cut = True
        agent.must("PUT", "agent/service/maintenance/a?enable=false", token=self.root)
        proxy.cut = False
        wait_until(lambda: not agent.metric("unsent"), SECONDS, "the repeated change")
        self.assertEqual(self.check_ids(), set())

    @pytest.mark.check
    def test_provisional_maintenance_is_dropped_if_its_token_cannot_see_the_service(self):
        self.enable_auth()
        proxy, agent = self.agent_before_a_partition("")
        agent.must("PUT", "agent/service/register", {"Name": "a"}, self.root)
        token = self.add_reader("ann")
        proxy.cut = True
        agent.must("PUT", "agent/service/maintenance/a?enable=true", token=token)
        proxy.cut = False
        wait_until(lambda: "dropping the provisional" in agent.log(), SECONDS, "the refusal")
        wait_until(lambda: not agent.metric("unsent"), SECONDS, "an empty queue")
        self.assertEqual(self.check_ids(), set())

    def test_provisional_maintenance_survives_a_restart(self):
        proxy, agent = self.agent_before_a_partition("ab")
        for name, number in ("a", signal.SIGTERM), ("b", signal.SIGKILL):
            proxy.cut = True
            agent.must("PUT", "agent/service/maintenance/%s?enable=true" % name)
            proxy.cut = number == signal.SIGKILL
            agent.stop(number)
            proxy.cut = False
            agent.start()
            wait_until(lambda: "_service_maintenance:" + name in self.check_ids(), SECONDS, name)

    def test_a_half_closed_client_gets_its_answers(self):
        with socket.create_connection(("127.0.0.1", self.agent().port), SECONDS) as s:
            s.sendall(b"GET /v1/catalog/services HTTP/1.1\r\nHost: localhost\r\n\r\n" * 2 + b"GE")
            s.shutdown(socket.SHUT_WR)
            self.assertEqual(s.makefile("rb").read().count(b"HTTP/1.1 200"), 2)

    def test_an_invalid_token_loses_all_cached_answers(self):
        def statuses():
            return [agent.call("GET", "catalog/services", token=token)[0] for token in tokens]

        self.enable_auth()
        tokens = [self.add_reader(name, "confman/service/") for name in "abc"]
        agent = Agent("127.0.0.1:%d" % self.node.consul_port)
        self.addCleanup(agent.close)
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        self.assertEqual(statuses(), [200] * 3)
        for name in "ab":
            self.must("DELETE", "/v1/users/" + name)
        for token, path in zip(tokens, ("kv/a", "agent/maintenance?enable=true", "kv/a")):
            self.assertEqual(agent.call("PUT", path, token=token)[0], 403)
        self.node.kill()
        self.assertEqual(statuses(), [500, 500, 200])

    def test_a_refused_token_cannot_deregister_while_no_member_is_reachable(self):
        def grant(name, right):
            self.must("PUT", "/v1/roles/" + name,
                      {"permissions": [{"right": right, "prefix": "confman/"}]})

        def update(name):
            return agent.call("PUT", "agent/check/pass/service:" + name, token=tokens[name])[0]

        self.enable_auth()
        tokens = {name: self.add_reader(name) for name in ("deleted", "denied", "restored")}
        agent = Agent("127.0.0.1:%d" % self.node.consul_port)
        self.addCleanup(agent.close)
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        for name, token in tokens.items():
            grant(name, "readwrite")
            agent.must("PUT", "agent/service/register", {"Name": name, "Check": {"TTL": "1h"}},
                       token)
            grant(name, "read")
        self.must("DELETE", "/v1/users/deleted")
        self.assertEqual(agent.call("GET", "catalog/services", token=tokens["deleted"])[0], 403)
        self.assertEqual([update("denied"), update("restored")], [403, 403])
        grant("restored", "readwrite")
        self.assertEqual(update("restored"), 200)
        self.node.kill()
        self.assertEqual([agent.call("PUT", "agent/service/deregister/" + name, token=token)[0]
                          for name, token in tokens.items()], [500, 500, 200])

    def test_older_definitions_from_a_backup_are_replaced(self):
        def register(port):
            agent.must("PUT", "agent/service/register", {"Name": "web", "Port": port})
            agent.must("PUT", "agent/check/register", {"Name": "disk", "TTL": "1h",
                                                       "Notes": str(port)})

        def repaired():
            found = self.instance()
            return found["Service"]["Port"] == 81 and "81" in [c["Notes"] for c in found["Checks"]]

        agent = self.agent()
        register(80)
        self.node.stop()
        backup = shutil.copytree(self.node.data, agent.folder + "/backup")
        self.node.start()
        register(81)
        self.node.stop()
        shutil.rmtree(self.node.data)
        shutil.copytree(backup, self.node.data)
        self.node.start()
        wait_until(repaired, SECONDS, "the new definitions")

    def test_maintenance_outlasts_a_restore(self):
        def snapshot(*args):
            subprocess.run([confman_bin(), "snapshot", *args], check=True, timeout=SECONDS)

        def restore(*args):
            self.node.stop()
            shutil.rmtree(self.node.data)
            snapshot("restore", backup, "--data-dir", self.node.data, *args)
            self.node.start()

        def wait_for_marks(count=2):
            wait_until(lambda: [c["Type"] for c in self.instance()["Checks"]].count(
                "maintenance") == count, SECONDS, "%d marks" % count)

        agent = Agent("127.0.0.1:%d" % self.node.consul_port, args=["--sync-interval", "1s"])
        self.addCleanup(agent.close)
        agent.args += ["--data-dir", agent.folder + "/data"]
        agent.start().must("PUT", "agent/service/register", {"Name": "web"})
        backup = agent.folder + "/backup"
        snapshot("save", backup, "--endpoint", "127.0.0.1:%d" % self.node.port)
        for path in ("service/maintenance/web", "maintenance"):
            agent.must("PUT", "agent/%s?enable=true" % path)
        agent.stop()
        restore("--bump-revision", "1000", "--mark-compacted")
        agent.start()
        wait_for_marks()
        restore()
        wait_for_marks()

        backup += "-in-maintenance"
        snapshot("save", backup, "--endpoint", "127.0.0.1:%d" % self.node.port)
        agent.stop()  # A stopping agent reads the maintenance state.
        agent.start()
        for path in ("service/maintenance/web", "maintenance"):
            agent.must("PUT", "agent/%s?enable=false" % path)
        agent.stop()
        restore()
        agent.start()
        wait_for_marks(0)

        agent.stop()
        restore()
        self.must("PUT", "/v1/maintenance",
                  {"instance_id": "default/web/host-a/web", "on": True, "reason": "new"})
        agent.start()
        wait_for_marks(1)
        self.assertEqual([c["Notes"] for c in agent.must("GET", "agent/checks").values()], ["new"])

    def test_readers_see_definitions_that_the_catalog_lacks(self):
        self.enable_auth()
        nobody = self.add_reader("nobody", "x")
        agent = Agent("127.0.0.1:%d" % self.node.consul_port, files={"a.json": {"services": [
            {"name": name, "id": name + "/,", "token": "bad", "check": {"ttl": "1h"}}
            for name in ("Web", "aWeb")]}})
        self.addCleanup(agent.close)
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        visible = {nobody: [], self.root: ["Web/,", "aWeb/,"],
                   self.add_reader("web", "confman/service/default/web/"): ["Web/,"],
                   self.add_reader("aweb", "confman/service/default/aweb/host-a/"): ["aWeb/,"]}

        def compare():
            for token, ids in visible.items():
                self.assertEqual(sorted(agent.must("GET", "agent/services", token=token)), ids)
                self.assertEqual(len(agent.must("GET", "agent/checks", token=token)), len(ids))
                self.assertEqual(agent.call("GET", "agent/health/service/id/Web/,", token=token)[0],
                                 503 if "Web/," in ids else 404)

        compare()
        self.node.kill()
        compare()

    def test_the_cache_respects_max_stale_and_leader(self):
        def statuses():
            return [agent.call("GET", "catalog/services?" + query)[0]
                    for query in ("max_stale=1h", "max_stale=1ms", "leader")]

        agent = self.agent()
        self.assertEqual(statuses(), [200] * 3)
        self.node.kill()
        wait_until(lambda: statuses() == [200, 500, 500], SECONDS, "the cached answers age")

    def test_only_overridden_tags_outlast_a_write_to_the_catalog(self):
        def state():
            web, db = self.instance(), self.instance("db")["Service"]
            return web["Node"]["Meta"], web["Service"]["Tags"], db["Port"], db["Tags"]

        agent = self.agent("--node-meta", "rack=r1")
        agent.must("PUT", "agent/service/register", {"Name": "web", "Tags": ["a"]})
        agent.must("PUT", "agent/service/register", {"Name": "db", "Port": 80, "Tags": ["a"],
                                                     "EnableTagOverride": True})
        for name in ("web", "db"):
            self.overwrite(NodeMeta={"rack": "r2"}, Service={"Service": name, "Tags": ["b"]})
        wait_until(lambda: state() == ({"rack": "r1"}, ["a"], 80, ["b"]), SECONDS, "the repair")

    def test_nothing_is_registered_again_while_the_catalog_matches(self):
        def paths_of_two_syncs():
            proxy.paths = []
            wait_until(lambda: proxy.paths.count("/v1/agent/checks") >= 2, SECONDS, "two syncs")
            return proxy.paths

        proxy = self.proxy()
        agent = self.agent("--servers", "127.0.0.1:%d" % proxy.server_port, "--node-meta", "z=1",
                           "--node-meta", "a=", "--enable-local-script-checks")
        agent.define("a.json", {"check": {"id": "c", "args": ["true"], "interval": "1h"}})
        agent.must("PUT", "agent/reload")
        tcp = {"TCP": "127.0.0.1:%d" % self.node.port, "Interval": "1h", "Notes": "\u00fc" * 3000}
        for i, fields in enumerate((
                {"Checks": [{"TTL": "1h"}, tcp, {"AliasService": "Web1"}]},
                {"Tags": ["b", "", "b", "a"], "Meta": {"z": "", "a": "1"}, "Address": "Db.test."},
                {"Address": "2001:DB8:0::1", "Weights": {"Passing": 3, "Warning": 0}},
                {"TaggedAddresses": {"wan": {"Address": "192.0.2.1", "Port": 1}}})):
            agent.must("PUT", "agent/service/register", {"Name": "Web%d" % i, **fields})
        paths_of_two_syncs()
        self.assertEqual([path for path in paths_of_two_syncs() if "register" in path], [])

    def test_node_checks_are_registered_before_services(self):
        proxy = self.proxy()
        agent = Agent("127.0.0.1:%d" % proxy.server_port, files={
            "a.json": {"service": {"name": "web"}, "check": {"name": "disk", "ttl": "1h"}}})
        self.addCleanup(agent.close)
        agent.start()
        before = proxy.paths[proxy.paths.index("/v1/agent/checks"):
                             proxy.paths.index("/v1/agent/service/register")]
        self.assertIn("/v1/agent/check/register", before)

    def test_a_hung_service_turns_critical_although_it_keeps_registering(self):
        def register_and_look():
            agent.must("PUT", "agent/service/register", {"Name": "web", "Check": {
                "HTTP": "http://127.0.0.1:%d" % hung.getsockname()[1], "Status": "passing",
                "Interval": "1s", "Timeout": "500ms", "FailuresBeforeCritical": 2}})
            return self.must("GET", "health/checks/web")[0]["Status"] == "critical"

        agent = self.agent()
        with socket.create_server(("127.0.0.1", 0)) as hung:
            wait_until(register_and_look, SECONDS, "the second timeout")

    def test_results_are_counted_across_changes_of_a_check(self):
        agent = self.agent()
        with socket.create_server(("127.0.0.1", 0)) as target:
            target.settimeout(SECONDS)
            for notes in ("first", "second"):
                agent.must("PUT", "agent/check/register", {
                    "Name": "port", "TCP": "127.0.0.1:%d" % target.getsockname()[1],
                    "Interval": "1h", "SuccessBeforePassing": 2, "Notes": notes})
                with target.accept()[0] as probe:
                    select.select([probe], [], [], SECONDS)  # until the agent disconnects
        self.assertEqual(agent.must("GET", "agent/checks")["port"]["Status"], "passing")


WEB = {"Name": "web", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}


def cluster_with_consul(**options):
    cluster = Cluster(3, **options)
    for member in cluster.members.values():
        member.consul_port, member.dns_port = free_port(), free_both()
        member.args = ["--listen-consul", "127.0.0.1:%d" % member.consul_port,
                       "--listen-dns", "127.0.0.1:%d" % member.dns_port]
    return cluster


def agent_of(members, dns_port):
    return contextlib.closing(Agent(
        ",".join("127.0.0.1:%d" % m.consul_port for m in members), args=[
            "--heartbeat-ttl", "1m", "--listen-dns", "127.0.0.1:%d" % dns_port,
            "--dns-servers", ",".join("127.0.0.1:%d" % m.dns_port for m in members)]))


def await_heartbeats(agent, count):
    goal = agent.metric("heartbeats_total") + count
    wait_until(lambda: agent.metric("heartbeats_total") >= goal, SECONDS, "heartbeats")


@pytest.mark.cluster
class FailoverTest(unittest.TestCase):
    """`confman agent` uses a member with a quorum, or else the most recent one that has a state."""

    def test_without_a_quorum_the_agent_stays_at_the_most_recent_member(self):
        port = free_both()
        with cluster_with_consul(proxied=True) as cluster:
            leader = cluster.leader()
            stale, other = cluster.followers()
            with agent_of([stale, other, leader], port) as agent:
                agent.start().must("PUT", "kv/db", b"old")
                cluster.settle()
                cluster.separate([stale.number], [other.number, leader.number])
                wait_until(lambda: agent.call("PUT", "kv/db", b"new")[0] == 200, SECONDS, "a put")
                agent.must("PUT", "catalog/register", {
                    "Node": "far", "Address": "192.0.2.1", "Service": {"Service": "db"}})
                wait_until(lambda: other.revision() == leader.revision(), SECONDS, "replication")
                losses = agent.log().count("has no quorum")
                leader.kill()
                agent.wait_for_log("has no quorum", losses + 1)
                await_heartbeats(agent, 2)
                for _ in range(3):
                    self.assertEqual(agent.must("GET", "kv/db?stale&raw"), "new")
                    self.assertEqual(addresses(ask(port, "db.service.consul")), ["192.0.2.1"])
                    await_heartbeats(agent, 1)

    def test_the_agent_moves_to_a_quorum_that_does_not_know_its_host(self):
        with cluster_with_consul(proxied=True) as cluster:
            alone, *others = members = list(cluster.members.values())
            cluster.settle()
            for member in others:
                member.kill()
            cluster.separate([alone.number], [m.number for m in others])
            with agent_of(members, free_both()) as agent:
                agent.start().must("PUT", "agent/service/register", WEB)
                agent.wait_for_log("has no quorum")
                for member in others:
                    member.start()
                agent.wait_for_log("has a quorum")
                wait_until(lambda: b'"web"' in curl("http://127.0.0.1:%d/v1/catalog/services"
                                                    % others[0].consul_port).body,
                           SECONDS, "the majority has the service")

    def test_a_former_leader_that_cannot_send_reports_no_quorum(self):
        with cluster_with_consul(proxied=True) as cluster:
            muted, others = cluster.leader(), cluster.followers()
            cluster.cut([muted.number], [m.number for m in others])
            wait_until(lambda: muted.metrics()["confman_stalled"], SECONDS, "it is stalled")
            answer = curl("http://127.0.0.1:%d/v1/agent/self" % muted.consul_port,
                          "-H", "X-Confman-Node: host-a")
            self.assertEqual(answer.headers["x-confman-quorum"], "false")

    def test_a_member_with_an_empty_disk_counts_as_unreachable(self):
        port = free_both()
        with cluster_with_consul() as cluster:
            members = list(cluster.members.values())
            with agent_of(members, port) as agent:
                agent.start().must("PUT", "agent/service/register", WEB)
                agent.must("PUT", "kv/db", b"new")

                def lookups():
                    return ([i["ServiceID"] for i in agent.must("GET", "catalog/service/web")],
                            agent.must("GET", "kv/db?stale&raw"),
                            addresses(ask(port, "web.service.consul")))

                expected = (["web"], "new", ["127.0.0.1"])
                wait_until(lambda: lookups() == expected, SECONDS, "the lookups")
                for member in members:
                    member.kill()
                wait_until(lambda: not agent.metric("connected"), SECONDS, "the agent notices")
                members[0].wipe()
                members[0].start()

                def answers():
                    with contextlib.suppress(subprocess.CalledProcessError):
                        return curl("http://127.0.0.1:%d/v1/status/leader" % members[0].consul_port)

                wait_until(answers, SECONDS, "the empty member answers")
                # This request is never cached, so the agent tries every member.
                self.assertIn("No known Consul servers", agent.call("GET", "kv/other")[1])
                self.assertEqual(lookups(), expected)
                agent.must("PUT", "agent/check/pass/service:web")
                self.assertNotIn("cluster version", agent.log())
