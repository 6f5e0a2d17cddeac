"""The registry through cuts, with authentication on and python-consul as the client.

Three members are cut into 2 and 1, then all apart; one restarts with its disk, one without. Each
takes registrations, heartbeats and lookups throughout. Keys stay strict.
"""
import concurrent.futures
import contextlib
import json
import os
import subprocess
import time
import unittest

import consul
import pytest

from lib.cluster import Cluster, free_port
from lib.eureka import info
from lib.node import confman_bin, wait_until
from lib.web import curl

pytestmark = [pytest.mark.cluster, pytest.mark.check]

SECONDS = 60


class PartitionTest(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.cluster = Cluster(3, "confman", proxied=True)
        for m in self.cluster.members.values():
            m.consul = free_port()
            m.args += ["--listen-consul", "127.0.0.1:%d" % m.consul,
                       "--trusted-proxies", "127.0.0.1"]
        self.enterContext(self.cluster)
        self.members = [self.cluster.leader(), *self.cluster.followers()]
        for words in ("user add root:secret", "user grant-role root root", "user add guest:guest",
                      "auth enable"):
            self.cluster.etcdctl(*words.split())
        self.token = self.post(self.members[0], "/v3/auth/authenticate", name="root",
                               password="secret").json["token"]

    def post(self, m, path, user="root:secret", **body):
        return curl(m.url + path, "-u", user, "-H", "content-type: application/json",
                    body=json.dumps(body).encode())

    def client(self, m):
        client = consul.Consul(port=m.consul)
        client.http.session.headers["X-Consul-Token"] = self.token   # some of its calls send none
        self.addCleanup(client.http.session.close)
        return client

    def register(self, m, name, port):
        agent = self.client(m).agent
        self.assertTrue(agent.service.register("web", name, port=port,
                                               check=consul.Check.ttl("600s")))
        self.assertTrue(agent.check.ttl_pass("service:" + name))

    def found(self, m, **more):
        """{ID: port} of those that pass; None while the member does not serve."""
        try:
            entries = self.client(m).health.service("web", passing=True, **more)[1]
        except (OSError, consul.ConsulException):
            return None
        return {e["Service"]["ID"]: e["Service"]["Port"] for e in entries}

    def test_the_command_line_warns_of_provisional_writes(self):
        a, b, c = self.members

        def service(*words):
            return subprocess.run([confman_bin(), "service", *words, "--endpoint", c.endpoint,
                                   "--token", self.token], check=True, capture_output=True,
                                  text=True)
        committed = service("register", "web", "80")
        self.assertEqual(committed.stderr, "")
        self.cluster.separate([c.number], [a.number, b.number])
        for done in (service("register", "web", "81"),
                     service("deregister", committed.stdout.strip())):
            self.assertIn("warning: the change is provisional", done.stderr)
            self.assertNotIn("provisional", done.stdout)

    def test_merge_keeps_later_writes(self):
        a, _, c = self.members
        majority, minority = self.client(a).agent, self.client(c).agent
        ttl = consul.Check.ttl("600s")
        before = {"fails": 1, "unchecked": 3}
        self.assertTrue(majority.service.register("web", "replaced", port=2, check=ttl))
        for name, port in before.items():
            self.register(a, name, port)
        wait_until(lambda: self.found(c) == before, SECONDS, "the follower has them")

        self.cluster.separate([c.number], [m.number for m in self.members[:2]])
        self.assertTrue(minority.check.register("extra", ttl, service_id="unchecked"))
        self.register(c, "renamed", 4)
        self.assertTrue(minority.check.ttl_warn("service:fails"))
        self.register(c, "fails", 5)
        self.register(c, "new", 6)
        self.register(c, "both", 8)
        self.assertTrue(minority.check.ttl_pass("service:replaced"))
        c.kill()
        self.assertTrue(majority.service.deregister("replaced"))
        for name in ("both", "replaced"):   # Their checks start as critical.
            self.assertTrue(majority.service.register("web", name, port=9, check=ttl))
        self.assertTrue(majority.check.register("extra", ttl, service_id="unchecked"))
        self.assertTrue(majority.check.deregister("extra"))
        self.assertTrue(majority.service.register("api", "renamed", port=7))
        self.assertTrue(majority.check.ttl_fail("service:fails"))

        self.cluster.proxy.tell("heal")
        c.start()
        self.wait_for_merges(self.members)
        for m in self.members:
            self.assertEqual(self.found(m), {"unchecked": 3, "new": 6})

    def put(self, m, path, body=None):
        """A merge orders the two sides' writes by their times in milliseconds, so this returns
        only when the next write will get a later one."""
        m.consul_api.expect(200, "PUT", path, body or {}, token=self.token)
        written_ms = time.time_ns() // 1_000_000
        wait_until(lambda: time.time_ns() // 1_000_000 > written_ms, SECONDS, "the clock ticks")

    def put_service(self, m, id, name="web", query="", port=1):
        """Its check has the same ID."""
        self.put(m, "agent/service/register" + query,
                 dict(Name=name, ID=id, Port=port,
                      Check={"CheckID": id, "TTL": "1h", "Status": "passing"}))

    def put_check(self, m, id, service, notes=""):
        self.put(m, "agent/check/register", dict(Name=id, ServiceID=service, TTL="1h", Notes=notes))

    def wait_for_merges(self, members):
        for m in members:
            wait_until(lambda: not os.path.exists(m.data + "/provisional"), SECONDS, "the merge")
        for m in members:
            wait_until(lambda: self.is_up_to_date(m), SECONDS, "a consistent read")

    def is_up_to_date(self, m):
        with contextlib.suppress(OSError, consul.ConsulException):
            return self.client(m).kv.get("key", consistency="consistent")

    def checks(self, m):
        """{ID: notes, or else status}"""
        return {id: c["Notes"] or c["Status"] for id, c in self.client(m).agent.checks().items()}

    def test_merge_combines_writes_to_one_instance(self):
        a, b, c = self.members
        for id in ("add", "remove", "edit", "again", "status", "rename1", "rename2", "rename3",
                   "rename5", "rename6", "late1", "late2"):
            self.put_service(a, id)
        self.put_check(a, "host1", "")
        self.wait_for_merges(self.members)
        self.cluster.separate([c.number], [a.number, b.number])

        # These writes reach c when the partition heals, but are older than c's own.
        self.put_service(a, "late1")
        self.put_service(a, "late2", "api")

        self.put_service(c, "add", query="?replace-existing-checks=true")
        self.put_check(a, "added", "add")

        self.put_service(c, "remove")
        self.put(a, "agent/check/deregister/remove")

        self.put_check(c, "edit", "edit", "old")
        self.put_check(a, "edit", "edit", "new")

        self.put_check(c, "extra", "again")
        self.put(c, "agent/check/deregister/extra")
        self.put_check(a, "extra", "again")

        self.put(c, "agent/service/deregister/status")
        self.put_service(c, "status")
        self.put(c, "agent/check/fail/status")
        self.put(a, "agent/check/fail/status")

        self.put(c, "agent/service/maintenance/rename1?enable=true&reason=on")
        self.put_check(c, "kept", "rename1")
        self.put_service(a, "rename1", "api")

        self.put_service(c, "rename2", "api")
        self.put(a, "agent/service/maintenance/rename2?enable=true&reason=on")

        self.put(c, "agent/service/maintenance/rename3?enable=true")
        self.put_service(a, "rename3", "api")
        self.put(a, "agent/service/maintenance/rename3?enable=true")
        self.put(a, "agent/service/maintenance/rename3?enable=false")

        self.put_service(c, "rename4")
        self.put(c, "agent/check/warn/rename4")
        self.put_service(a, "rename4", "api")
        self.put(a, "agent/check/fail/rename4")

        self.put_service(c, "rename5", "api", "?replace-existing-checks=true")
        self.put(a, "agent/service/maintenance/rename5?enable=true&reason=on")

        self.put(c, "agent/service/deregister/rename6")
        self.put_service(c, "rename6", "api")
        self.put_check(a, "rename6", "rename6", "new")

        self.put(c, "agent/service/deregister/late1")
        self.put(c, "agent/service/deregister/late2")

        self.put_check(c, "host2", "")
        self.put(c, "agent/maintenance?enable=true&reason=on")
        self.put(a, "agent/check/deregister/host1")

        self.cluster.proxy.tell("heal")
        self.wait_for_merges(self.members)
        self.assertEqual(self.checks(a), {
            **dict.fromkeys(("add", "again", "rename1", "rename2", "rename3"), "passing"),
            **dict.fromkeys(("added", "extra", "status", "kept", "rename4", "host2"), "critical"),
            "edit": "new", "_node_maintenance": "on", "_service_maintenance:rename1": "on",
            "_service_maintenance:rename2": "on", "_service_maintenance:rename5": "on",
            "rename5": "passing", "rename6": "new"})

    def test_merge_keeps_a_status_despite_a_later_registration(self):
        a, b, c = self.members

        def register(id, status):
            a.consul_api.expect(
                200, "PUT", "agent/service/register",
                dict(Name="web", ID=id, Check={"CheckID": id, "TTL": "1h", "Status": status}),
                token=self.token)
        # {ID: (first initial status, the minority's update, second initial status)}
        # Only "new" depends on the order of the two sides' writes. It comes first, because the
        # minority holds its first write for a second, which makes that order unambiguous.
        cases = {"new": ("warning", "fail", "passing"), "fails": ("passing", "fail", "critical"),
                 "warns": ("passing", "fail", "warning"), "passes": ("critical", "pass", "passing")}
        for id, (first, _, _) in cases.items():
            register(id, first)
        self.wait_for_merges(self.members)
        self.cluster.separate([c.number], [a.number, b.number])
        for id, (_, update, _) in cases.items():
            self.put(c, "agent/check/%s/%s" % (update, id))
        self.put(a, "agent/service/deregister/new")
        for id, (_, _, second) in cases.items():
            register(id, second)
        self.cluster.proxy.tell("heal")
        self.wait_for_merges(self.members)
        self.assertEqual(self.checks(a), {"fails": "critical", "warns": "critical",
                                          "passes": "passing", "new": "passing"})

    def test_merge_drops_the_status_of_a_check_that_was_removed_and_added_again(self):
        a, b, c = self.members
        expected = {"pass": "critical", "fail": "passing"}
        for id in (*expected, "manual"):
            a.consul_api.expect(200, "PUT", "agent/service/register",
                                dict(Name="web", ID=id, Check={"CheckID": id, "TTL": "1h"}),
                                token=self.token)
            self.put(a, "agent/check/warn/" + id)
        self.wait_for_merges(self.members)
        self.cluster.separate([c.number], [a.number, b.number])
        for id, status in expected.items():
            self.put(c, "agent/check/%s/%s" % (id, id))
            self.put(a, "agent/check/deregister/" + id)
            for initial in (status, "passing"):   # The second registration keeps the status.
                a.consul_api.expect(
                    200, "PUT", "agent/service/register",
                    dict(Name="web", ID=id, Check={"CheckID": id, "TTL": "1h", "Status": initial}),
                    token=self.token)
        self.put(c, "agent/check/pass/manual")
        node = self.client(a).health.service("web")[1][0]["Node"]
        self.assertTrue(self.client(a).catalog.register(node["Node"], node["Address"], check={
            "CheckID": "manual", "Name": "manual", "ServiceID": "manual", "Status": "warning"}))
        self.cluster.proxy.tell("heal")
        self.wait_for_merges(self.members)
        self.assertEqual(self.checks(a), {**expected, "manual": "warning"})

    def test_merged_writes_keep_their_age(self):
        a, b, c = self.members
        for id in ("check", "service", "port", "name"):
            self.put_service(a, id)
        self.wait_for_merges(self.members)
        self.cluster.separate([c.number], [a.number, b.number])
        a.kill()
        self.put(b, "agent/check/deregister/check")
        self.put(b, "agent/check/deregister/service")
        self.put_service(b, "name", "api")
        b.kill()
        b.start()   # It forgets the ages of the registrations.
        wait_until(lambda: self.found(b), SECONDS, "the member serves")
        # Member a may merge its copy of b's writes, whose ages are exact only to a round trip.
        time.sleep(1)   # PARTITION_REPLY_MS
        self.put_check(c, "check", "check", "new")
        for id in ("service", "port", "name"):
            self.put_service(c, id, port=2)
        c.kill()
        self.cluster.proxy.tell("heal")
        a.start()
        self.wait_for_merges([a, b])
        self.put_check(a, "added", "port")
        c.start()
        self.wait_for_merges(self.members)
        ports = {id: s["Port"] for id, s in self.client(a).agent.services().items()}
        self.assertEqual((ports, self.checks(a)), (
            {"check": 1, "service": 2, "port": 2, "name": 2},
            {"check": "new", "added": "critical",
             **dict.fromkeys(("service", "port", "name"), "passing")}))

    def test_eureka_writes_reach_every_copy_of_an_instance(self):
        a, b, c = self.members

        def send(m, host, method, path, body=None):
            answer = curl(m.url + "/eureka/apps" + path, "-X", method, "-u", "root:secret",
                          "-H", "content-type: application/json", "-H", "accept: application/json",
                          "-H", "x-forwarded-for: 192.0.2.%d" % host,
                          body=body and json.dumps({"instance": body}).encode())
            self.assertIn(answer.status, (200, 204), answer)
            return answer

        def listed(id):
            return [(i["status"], i["metadata"]["zone"])
                    for i in send(a, 3, "GET", "/SHOP").json["application"]["instance"]
                    if i["instanceId"] == id]
        self.wait_for_merges(self.members)
        self.cluster.separate([c.number], [a.number, b.number])
        for host, m in enumerate((c, a), 1):
            for id in ("one", "two"):
                send(m, host, "POST", "/SHOP", info("shop", "h", instanceId=id))
        self.cluster.proxy.tell("heal")
        self.wait_for_merges(self.members)

        send(a, 2, "PUT", "/SHOP/one/status?value=OUT_OF_SERVICE")
        self.assertEqual(set(listed("one")), {("OUT_OF_SERVICE", "a")})
        send(a, 3, "DELETE", "/SHOP/one/status")
        send(a, 3, "PUT", "/SHOP/one/metadata?zone=b")
        self.assertEqual(set(listed("one")), {("UP", "b")})
        send(a, 2, "DELETE", "/SHOP/one")
        self.assertEqual(listed("one"), [])
        send(a, 2, "POST", "/SHOP", info("shop", "h", instanceId="two", status="DOWN"))
        self.assertEqual(listed("two"), [("DOWN", "a")])

    def delay_traffic_to(self, m, milliseconds):
        """Raises the delay in steps, so that the member never stops hearing from the leader."""
        for delay in range(100, milliseconds + 1, 100):
            for other in self.members:
                self.cluster.proxy.tell("delay", other.number, m.number, delay)
            if delay % 300 == 0:
                wait_until(lambda: self.is_up_to_date(m), SECONDS, "a consistent read")

    def test_slow_follower_sees_earlier_writes_and_revocations(self):
        a, _, c = self.members
        for words in ("role add all", "role grant-permission all readwrite --prefix confman/",
                      "user grant-role guest all"):
            self.cluster.etcdctl("--user", "root:secret", *words.split())
        body = {"service": "web", "id": "one", "ttl_s": 0}
        self.assertEqual(self.post(c, "/v1/register", "guest:guest", port=1, **body).status, 200)
        self.delay_traffic_to(c, 1300)

        self.assertEqual(self.post(a, "/v1/register", port=2, **body).status, 200)
        self.assertEqual(self.post(c, "/v1/register", port=3, **body).status, 200)
        revoked = self.post(a, "/v3/auth/user/revoke", name="guest", role="all")
        self.assertEqual(revoked.status, 200, revoked)
        self.assertEqual(self.post(c, "/v1/register", "guest:guest", port=4, **body).status, 403)

        self.cluster.proxy.tell("heal")
        self.wait_for_merges(self.members)
        self.assertEqual(self.found(a), {"one": 3})

    def test_a_merge_over_a_slow_link_keeps_a_repeated_registration(self):
        a, b, c = self.members
        self.put_service(a, "one")
        self.wait_for_merges(self.members)
        self.cluster.separate([c.number], [a.number, b.number])
        wait_until(lambda: not self.is_up_to_date(c), SECONDS, "the loss of the quorum")
        self.put(c, "agent/service/deregister/one")
        c.kill()
        self.put_service(a, "one")   # This changes nothing, so it is not in the log.
        self.cluster.proxy.tell("heal")
        for m in (a, b):
            self.cluster.proxy.tell("delay", m.number, c.number, 1050)
        c.start()
        wait_until(lambda: not os.path.exists(c.data + "/provisional"), SECONDS, "the merge")
        self.assertEqual(self.found(a), {"one": 1})

    def test_cuts(self):
        a, b, c = self.members
        before = {"steady": 1, "leaves": 2, "moves": 3}
        for name, port in before.items():
            self.register(a, name, port)
        wait_until(lambda: self.found(b) == self.found(c) == before, SECONDS, "all have them")

        self.cluster.separate([c.number], [a.number, b.number])
        index = self.client(c).health.service("web")[0]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            blocked = pool.submit(self.found, c, index=index, wait="100s")
            self.assertTrue(self.client(c).agent.service.deregister("leaves"))
            self.assertNotIn("leaves", blocked.result(SECONDS))
        self.register(c, "minority", 4)
        self.register(b, "majority", 5)
        self.register(c, "moves", 6)
        self.assertEqual(self.found(c), {"steady": 1, "minority": 4, "moves": 6})
        answer = self.post(c, "/v1/register", "guest:guest", service="web", port=9)
        self.assertEqual((answer.status, answer.headers.get("x-confman-provisional")), (403, None))
        answer = self.post(c, "/v1/register", service="web", id="native", port=7, ttl_s=0)
        self.assertEqual(answer.headers.get("x-confman-provisional"), "true", answer)
        listed = curl(c.url + "/v1/services/web", "-u", "root:secret").json
        self.assertEqual(sorted(i["port"] for i in listed if i.get("provisional")), [4, 6, 7])
        with self.assertRaisesRegex(consul.ConsulException, "No cluster leader"):
            self.client(c).kv.put("key", "value")

        self.cluster.separate([a.number], [b.number])
        self.register(a, "moves", 8)
        self.assertEqual(self.found(b), dict(before, majority=5))
        seen = self.found(c)
        for m in (b, c):
            m.kill()
        b.wipe()
        for m in (b, c):
            m.start()
        wait_until(lambda: self.found(c) == seen, SECONDS, "a restart alone keeps its answers")
        self.assertIsNone(self.found(b))        # an error, never an empty service
        b.kill()

        self.cluster.proxy.tell("heal")
        after = {"steady": 1, "minority": 4, "majority": 5, "native": 7, "moves": 8}

        def merged():
            self.client(c).agent.check.ttl_pass("service:minority")
            self.client(a).agent.check.ttl_pass("service:moves")
            return not any(os.path.exists(m.data + "/provisional") for m in (a, c))
        wait_until(merged, SECONDS, "the journals are merged")
        self.assertEqual([self.found(m) for m in (a, c)], [after, after])
        subprocess.run([confman_bin(), "auth", "disable", "--endpoint", a.endpoint, "--user",
                        "root:secret"], check=True, capture_output=True)
        self.cluster.remove_member(b)
        b.remove_folder()
        new = self.cluster.join_member(4)
        self.cluster.settle()
        self.assertEqual(sorted(i["port"] for i in curl(new.url + "/v1/services/web").json),
                         sorted(after.values()))
