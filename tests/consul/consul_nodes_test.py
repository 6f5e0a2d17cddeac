"""Nodes in Consul's API: their sessions, queries that select by node, the caller's own node, and
the nodes of the cluster's members."""
import contextlib
import json
import os
import socket
import subprocess
import uuid
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock
from urllib.parse import quote
from urllib.request import urlopen

import pytest

from lib.cluster import Cluster, Member
from lib.discovery import SECONDS, DiscoveryTest
from lib.http_client import b64
from lib.node import confman_only, free_port, wait_until
from lib.web import curl


class NodesTest(DiscoveryTest):
    """Nodes in Consul's API: their sessions, queries that select by node, and the caller's own."""
    args = ("--trusted-proxies", "127.0.0.1")

    def register(self, node, **more):
        self.must("PUT", "catalog/register", {"Node": node, "Address": "192.0.2.1", **more})

    def session(self, node):
        return self.must("PUT", "session/create", {"Node": node, "NodeChecks": []})["ID"]

    def test_a_session_depends_on_both_checks_and_node_checks(self):
        def set_checks(**statuses):
            self.register("n", Checks=[dict(Name=name, Status=statuses.get(name, "passing"))
                                       for name in ("a", "b")])

        for failing in ("a", "b"):
            set_checks()
            made = self.must("PUT", "session/create",
                             dict(Node="n", Checks=["a"], NodeChecks=["b"]))["ID"]
            self.assertTrue(self.must("PUT", "kv/%s?acquire=%s" % (failing, made)))
            set_checks(**{failing: "critical"})
            wait_until(lambda key=failing: not self.must("GET", "kv/" + key)[0].get("Session"),
                       SECONDS, "the lock is released")
        set_checks()
        for checks, wanted in ((["b", "a"], ["b", "a"]), (["serfHealth"], ["b"]), ([], ["b"])):
            made = self.must("PUT", "session/create",
                             dict(Node="n", Checks=checks, NodeChecks=["b"]))["ID"]
            self.assertEqual(self.must("GET", "session/info/" + made)[0]["NodeChecks"], wanted)

    def test_null_checks_replace_the_default_check(self):
        for body, checks in (({}, ["serfHealth"]), ({"ServiceChecks": None}, ["serfHealth"]),
                             ({"Checks": None}, []), ({"NodeChecks": None}, []),
                             ({"Checks": ["serfHealth"], "NodeChecks": None}, ["serfHealth"])):
            made = self.must("PUT", "session/create", body)["ID"]
            found = self.must("GET", "session/info/" + made)[0]
            self.assertEqual(found["NodeChecks"], checks, body)

    def test_escapes_in_filter_strings(self):
        def path(literal):
            return "catalog/nodes?filter=" + quote("Meta.k == " + literal)

        self.register("escaped", NodeMeta={"k": "mé."})
        for literal in (r'"\u006dé."', r'"\x6d\xc3\xA9."', r'"\155\u00e9."', r'"\U0000006dé\."'):
            self.assertEqual([n["Node"] for n in self.must("GET", path(literal))], ["escaped"])
        for literal in (r"`\x6dé.`", r'"m\xe9."', r'"\\d\"\n"'):
            self.assertEqual(self.must("GET", path(literal)), [])
        for literal in (r'"\d"', r'"\x6"', r'"\400"', r'"\ud800"', r'"\U00110000"', r'"\u0'):
            with self.assertRaisesRegex(AssertionError, "Invalid escape"):
                self.must("GET", path(literal))

    def test_a_check_of_another_node_is_refused(self):
        check = {"Node": "other", "Name": "c"}
        for body in ({"Check": check}, {"Checks": [check]}):
            with self.assertRaisesRegex(AssertionError, "does not match node"):
                self.register("own", **body)
        self.assertEqual(self.must("GET", "health/node/own"), [])
        self.register("Own", Checks=[{"Node": n, "Name": "c" + n} for n in ("Own", "oWN", "")])
        self.assertEqual(len(self.must("GET", "health/node/Own")), 3)

    def test_a_second_node_with_the_same_id_removes_nothing(self):
        id = str(uuid.uuid4())
        for name in ("a", "b"):
            self.register(name, ID=id, Service={"Service": "db"})
        self.assertEqual([i["Node"] for i in self.must("GET", "catalog/service/db")], ["a", "b"])

    def test_a_renamed_service_keeps_its_status_and_sessions(self):
        service = {"ID": "r", "Check": {"TTL": "1h"}}
        self.must("PUT", "agent/service/register", {"Name": "a", **service})
        self.must("PUT", "agent/check/pass/service:r")
        session = self.must("PUT", "session/create", {"Checks": ["service:r"]})["ID"]
        for name, query in (("b", ""), ("c", "?replace-existing-checks=true")):
            self.must("PUT", "agent/service/register" + query, {"Name": name, **service})
            self.assertEqual(self.must("GET", "health/checks/" + name)[0]["Status"], "passing")
            self.must("PUT", "session/renew/" + session)

    def test_a_service_renamed_in_the_catalog_stays_in_maintenance(self):
        self.must("PUT", "agent/service/register", {"ID": "m", "Name": "a"})
        self.must("PUT", "agent/service/maintenance/m?enable=true&reason=disk")
        at = self.must("GET", "catalog/service/a")[0]
        for name in ("b", "b", "a"):
            self.register(at["Node"], Address=at["Address"], Service={"ID": "m", "Service": name})
            checks = self.must("GET", "health/checks/" + name)
            self.assertEqual([(c["Status"], c["Notes"]) for c in checks], [("critical", "disk")])

    def test_a_status_from_the_catalog_keeps_the_ttl(self):
        self.must("PUT", "agent/service/register", {"Name": "a", "Check": {"TTL": "1h"}})
        node = self.must("GET", "catalog/service/a")[0]["Node"]
        for status in "critical", "warning":
            self.register(node, Address="127.0.0.1", Check={
                "Name": "service:a", "ServiceID": "a", "Status": status, "Output": status})
            check, = self.must("GET", "health/checks/a")
            self.assertEqual((check["Status"], check["Output"]), (status, status))
            self.must("PUT", "agent/check/pass/service:a")
            self.assertEqual(self.must("GET", "health/checks/a")[0]["Status"], "passing")

    def test_deregistering_a_maintenance_check_ends_the_maintenance(self):
        self.must("PUT", "agent/service/register", {"Name": "a"})
        node = self.must("GET", "catalog/service/a")[0]["Node"]
        self.enable_auth()
        reader = self.add_reader("reader", "confman/service/")
        for path, check in (("service/maintenance/a", "_service_maintenance:a"),
                            ("maintenance", "_node_maintenance")):
            self.must("PUT", "agent/%s?enable=true" % path)
            body = {"Node": node, "CheckID": check}
            self.assertEqual(self.call("PUT", "catalog/deregister", body, reader)[0], 403)
            for name, left in ("unknown", 1), (node, 0), (node, 0):
                self.must("PUT", "catalog/deregister", {**body, "Node": name})
                self.assertEqual(len(self.must("GET", "health/state/critical")), left)

    def test_a_service_cannot_take_the_id_of_another_maintenance(self):
        self.must("PUT", "agent/service/register", {"Name": "web"})
        entry = {"Node": "n", "Address": "192.0.2.1", "Service": {"Service": "web"}}
        own = "_service_maintenance:web"
        for id in "_node_maintenance", "_service_maintenance:db", own:
            service = {"Name": "web", "Check": {"CheckID": id, "TTL": "1h"}}
            check = {"Name": id, "ServiceID": "web"}
            for path, body in (("agent/service/register", service),
                               ("agent/check/register", {"Name": id, "TTL": "1h"}),
                               ("agent/check/register", {**check, "TTL": "1h"}),
                               ("catalog/register", {**entry, "Service": service}),
                               ("catalog/register", {**entry, "Check": check})):
                of_node = body == {"Name": id, "TTL": "1h"}
                expected = 200 if id == own or of_node else 400
                self.assertEqual(self.call("PUT", path, body)[0], expected, (path, body))
        self.must("PUT", "catalog/register", {**entry, "Check": {"Name": "_node_maintenance"}})

    def test_an_oversized_registration_is_told_the_limit(self):
        tags = ["%0200d" % i for i in range(400)]
        with self.assertRaisesRegex(AssertionError, "64 KiB"):
            self.must("PUT", "agent/service/register", {"Name": "big", "Tags": tags})
        with self.assertRaisesRegex(AssertionError, "64 KiB"):
            self.register("big", Service={"Service": "big", "Tags": tags})

    def test_both_spellings_of_separator(self):
        self.must("PUT", "kv/a/b", b"1")
        for name in ("separator", "seperator"):
            self.assertEqual(self.must("GET", "kv/?keys&%s=/" % name), ["a/"])

    def test_sessions_end_with_their_node(self):
        self.register("db-1", Service={"Service": "db"})
        self.register("db-2", Service={"Service": "db"})
        ends, stays = [self.session("db-1") for _ in range(3)], self.session("db-2")
        self.assertTrue(self.must("PUT", "kv/leader?acquire=" + ends[0], b"1"))
        self.must("PUT", "catalog/deregister", {"Node": "db-2", "ServiceID": "db"})
        self.must("PUT", "catalog/deregister", {"Node": "db-1"})
        wait_until(lambda: [s["ID"] for s in self.must("GET", "session/list")] == [stays],
                   SECONDS, "the node's sessions end")
        self.assertNotIn("Session", self.must("GET", "kv/leader")[0])
        self.assertIs(self.must("PUT", "kv/leader?release=" + ends[0]), False)

    def test_sessions_end_with_a_deregistered_heartbeat(self):
        self.register("db", Check={"Name": "serfHealth", "Status": "passing"})
        self.must("PUT", "session/create", {"Node": "db"})
        stays = self.session("db")
        self.must("PUT", "catalog/deregister", {"Node": "db", "CheckID": "serfHealth"})
        wait_until(lambda: [s["ID"] for s in self.must("GET", "session/list")] == [stays],
                   SECONDS, "the session ends")
        later = self.must("PUT", "session/create", {"Node": "db"})["ID"]
        self.register("db", NodeMeta={"rack": "r1"})
        self.must("PUT", "session/renew/" + later)

    def test_a_session_record_remembers_its_heartbeat(self):
        """As after loading a checkpoint, the member sees the session but not the deregistration."""
        self.register("db", Check={"Name": "serfHealth", "Status": "passing"})
        session = self.must("PUT", "session/create", {"Node": "db"})["ID"]
        record = self.must("POST", "/v3/kv/deleterange", {
            "key": b64("confman/session/" + session), "prev_kv": True})["prev_kvs"][0]
        self.must("PUT", "catalog/deregister", {"Node": "db", "CheckID": "serfHealth"})
        self.must("POST", "/v3/kv/put", {name: record[name] for name in ("key", "value", "lease")})
        wait_until(lambda: not self.must("GET", "session/list"), SECONDS, "the session ends")

    def test_a_service_cannot_take_a_check_that_sessions_depend_on(self):
        self.enable_auth()
        token = self.add_reader("web")
        self.must("PUT", "/v1/roles/web", {"permissions": [
            {"right": "readwrite", "prefix": "confman/%s/default/web/" % kind}
            for kind in ("service", "health", "maintenance")]})
        passing = {"TTL": "1h", "Status": "passing"}
        self.must("PUT", "agent/check/register", {"Name": "disk", **passing})
        self.must("PUT", "agent/service/register", {"Name": "db", "Check": passing})
        self.must("PUT", "agent/service/register", {"Name": "web"}, token)
        node = {"Node": self.must("GET", "agent/self")["Config"]["NodeName"],
                "SkipNodeUpdate": True}
        ids = ["serfHealth", "disk", "service:db"]
        session = self.must("PUT", "session/create", {"Checks": ids})["ID"]
        for id in ids:
            service = {"Name": "web", "Check": {"CheckID": id, "TTL": "1h"}}
            for path, body in (
                    ("agent/service/register", service),
                    ("agent/check/register", {"Name": id, "ServiceID": "web", "TTL": "1h"}),
                    ("catalog/register", {**node, "Service": {"Service": "web"},
                                          "Check": {"Name": id, "ServiceID": "web"}})):
                status = self.call("PUT", path, body, token)[0]
                self.assertIn(status, (400,) if id == "serfHealth" else (403, 404), (id, path))
        self.must("PUT", "session/renew/" + session)

    def test_sessions_ignore_a_stored_service_check_with_the_id_of_the_heartbeat(self):
        self.must("PUT", "agent/service/register",
                  {"Name": "web", "Check": {"CheckID": "renamed", "TTL": "1h"}})
        pairs = self.must("POST", "/v3/kv/range", {
            "key": b64("confman/service/default/web/"),
            "range_end": b64("confman/service/default/web0")})["kvs"]
        self.put_raw({b64decode(p["key"]): b64decode(p["value"]).replace(b"renamed", b"serfHealth")
                      for p in pairs})
        self.assertEqual(self.must("GET", "agent/checks")["serfHealth"]["Status"], "critical")
        self.must("PUT", "session/renew/" + self.must("PUT", "session/create")["ID"])

    def test_a_selected_list_of_services_wakes_and_has_only_selected_tags(self):
        self.register("a", Service={"Service": "db", "Tags": ["old"]})
        self.register("b", Service={"Service": "db", "Tags": ["new"]})
        queries = self.block(["catalog/services?node-meta=rack:r1",
                              "catalog/services?filter=" + quote('NodeMeta.rack == "r1"')])
        self.register("b", NodeMeta={"rack": "r1"})
        self.assertEqual([q.result() for q in queries], [(200, {"db": ["new"]})] * 2)

    def test_skip_node_update_creates_a_node_but_does_not_change_it(self):
        for address in ("192.0.2.1", "192.0.2.2"):
            self.register("a", Address=address, SkipNodeUpdate=True)
            self.assertEqual(self.must("GET", "catalog/node/a")["Node"]["Address"], "192.0.2.1")

    def test_an_unchanged_node_needs_no_permission(self):
        pairs = {"lan": "192.0.2.1", "wan": "192.0.2.2"}
        self.enable_auth()
        token = self.add_reader("web")
        self.must("PUT", "/v1/roles/web", {"permissions": [
            {"right": "readwrite", "prefix": "confman/%s/default/web/" % kind}
            for kind in ("service", "health", "maintenance")]})
        same = [{}, {"ID": ""}]
        changed = [{"ID": str(uuid.uuid4())}, {"Node": "new"}, {"Check": {"Name": "c"}},
                   {"Node": "a", "Address": "192.0.2.9"}]
        for field in ("NodeMeta", "TaggedAddresses"):
            same.append({field: dict(reversed(pairs.items()))})
            changed += [{field: value} for value in (
                {}, {**pairs, "wan": "192.0.2.9"}, {**pairs, "more": "192.0.2.9"})]
        for name in ("a", "ip-192-0-2-1"):
            node = {"Node": name, "Address": "192.0.2.1", "ID": str(uuid.uuid4()),
                    "NodeMeta": pairs, "TaggedAddresses": pairs}
            self.must("PUT", "catalog/register", node)
            self.assertEqual(self.call("PUT", "catalog/register", node, token)[0], 403)
            for more in same + changed:
                entry = {**node, "Service": {"Service": "web"}, **more}
                self.assertEqual(self.call("PUT", "catalog/register", entry, token)[0],
                                 200 if more in same else 403, entry)
            found = self.must("GET", "catalog/node/" + name)
            self.assertEqual((found["Node"]["ID"], list(found["Services"])), (node["ID"], ["web"]))

    def test_a_refused_registration_changes_nothing(self):
        self.register("a", Service={"Service": "db"})
        self.enable_auth()
        token = self.add_reader("web")
        self.must("PUT", "/v1/roles/web", {"permissions": [
            {"right": "readwrite", "prefix": "confman/%s/default/%s/" % (kind, service)}
            for kind in ("service", "health", "maintenance") for service in ("", "web")]})
        web = {"Service": "web"}
        before = self.must("GET", "catalog/node/a")
        for node, more in (("new", {"Service": {"Service": "db"}}),
                           ("a", {"Service": {"Service": "cache"}}),
                           ("a", {"Service": {**web, "ID": "db"}}),
                           ("a", {"Service": web, "Check": {"Name": "c", "ServiceID": "db"}})):
            entry = {"Node": node, "Address": "192.0.2.1", "NodeMeta": {"rack": "r1"}, **more}
            self.assertEqual(self.call("PUT", "catalog/register", entry, token)[0], 403, more)
        self.assertEqual(self.must("GET", "catalog/node/a"), before)
        self.assertIsNone(self.must("GET", "catalog/node/new"))
        self.must("PUT", "catalog/register", {"Node": "a", "Address": "192.0.2.1", "Service": web},
                  token)

    def test_a_token_in_the_body_is_ignored_as_in_consul(self):
        def statuses(token):
            check = {"Name": "c", "TTL": "1h", "Token": token}
            return [self.call("PUT", "agent/%s/register" % kind, body)[0] for kind, body in (
                ("check", check), ("service", {"Name": "web", "Check": check}),
                ("service", {"Name": "web", "Token": token}))]
        self.assertEqual(statuses("without authentication"), [200] * 3)
        self.enable_auth()
        self.assertEqual(statuses(self.root), [200] * 3)
        self.assertEqual(statuses("other"), [200] * 3)
        root, self.root = self.root, self.add_reader("ann", "confman/service/")
        self.assertEqual(statuses(root), [403] * 3)

    def test_a_check_uses_its_first_target_as_in_consul(self):
        self.must("PUT", "agent/check/register", {
            "Name": "c", "Interval": "1h", "GRPC": "localhost:%d" % self.node.port,
            "GRPCUseTLS": True, "TCP": self.node.endpoint, "Shell": "/bin/sh",
            "OutputMaxSize": 100, "Args": ["a", "b"], "ProxyHTTP": "http://localhost/"})
        check = self.must("GET", "agent/checks")["c"]
        self.assertEqual(check["Type"], "tcp")
        self.assertNotIn("TCPUseTLS", check["Definition"])

    def from_another_host(self, method, path, body=None):
        return self.node.consul_api.expect(200, method, path, body,
                                           headers={"X-Forwarded-For": "192.0.2.9"}).parsed

    def test_agent_self_describes_the_caller(self):
        own = self.from_another_host("GET", "agent/self")
        name = own["Config"]["NodeName"]
        self.assertEqual((name, own["Member"]["Addr"], own["Config"]["Server"]),
                         ("ip-192-0-2-9", "192.0.2.9", False))
        session = self.from_another_host("PUT", "session/create", {"Node": name})["ID"]
        self.assertEqual([s["ID"] for s in self.must("GET", "session/node/" + name)], [session])
        self.from_another_host("PUT", "agent/service/register", {"Name": "web"})
        node = self.must("GET", "catalog/node/" + name)
        self.assertEqual((node["Node"]["ID"], list(node["Services"])),
                         (own["Config"]["NodeID"], ["web"]))
        self.assertTrue(self.must("GET", "agent/self")["Config"]["Server"])

    def test_a_registered_id_is_shown_by_the_agent_endpoints_too(self):
        name, id = self.must("GET", "agent/self")["Config"]["NodeName"], str(uuid.uuid4())
        self.register(name, Address="127.0.0.1", ID=id)
        own = self.must("GET", "agent/self")
        self.assertEqual([self.must("GET", "catalog/node/" + name)["Node"]["ID"],
                          own["Config"]["NodeID"], own["Member"]["Tags"]["id"],
                          self.must("GET", "agent/members")[0]["Tags"]["id"]], [id] * 4)

    def test_the_indexes_of_a_node_follow_its_changes(self):
        def indexes():
            node = self.must("GET", "catalog/node/a")["Node"]
            self.assertIn(node, self.must("GET", "catalog/nodes"))
            self.assertEqual(self.must("GET", "health/service/db")[0]["Node"], node)
            return node["CreateIndex"], node["ModifyIndex"]
        self.register("a", Service={"Service": "db"})
        created, modified = indexes()
        self.assertEqual(modified, created)
        self.register("a", Service={"Service": "web"})
        self.assertEqual(indexes(), (created, created))
        self.register("a", NodeMeta={"rack": "r1"})
        self.assertEqual(indexes()[0], created)
        modified = indexes()[1]
        self.assertGreater(modified, created)
        self.must("PUT", "catalog/deregister", {"Node": "a"})
        self.register("a", Service={"Service": "db"})
        self.assertGreater(indexes()[1], modified)

    def test_the_root_folder_lists_no_keys(self):
        self.assertEqual(self.call("GET", "kv/?keys"), (200, []))
        self.assertEqual(self.call("GET", "kv/app/?keys")[0], 404)


# The catalog's nodes follow the membership at once.

# Replaces the C library's lookup of two names. One fails slowly, and the other resolves once the
# file $RELEASE exists.
SLOW_RESOLVER = b"""
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
int getaddrinfo(const char *name, const char *port, const struct addrinfo *hints,
                struct addrinfo **out)
{
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    if (name && strcmp(name, "held.invalid") == 0) {
        while (access(getenv("RELEASE"), F_OK) != 0)
            usleep(1000);
        name = "127.0.0.7";
    }
    if (!name || strcmp(name, "slow.invalid") != 0)
        return real(name, port, hints, out);
    sleep(4);
    return EAI_AGAIN;
}
"""


def restart_with_host_name(member: Member, name: str, tmp_path: Path) -> None:
    library = str(tmp_path / "slow.so")
    subprocess.run(["gcc", "-D_GNU_SOURCE", "-shared", "-fPIC", "-o", library, "-x", "c", "-"],
                   input=SLOW_RESOLVER, check=True)
    member.kill()
    member.args += ["--advertise-client", "http://%s:%d" % (name, member.port)]
    asan = "verify_asan_link_order=0:" + os.getenv("ASAN_OPTIONS", "")
    with mock.patch.dict(os.environ, LD_PRELOAD=library, ASAN_OPTIONS=asan,
                         RELEASE=str(tmp_path / "release")):
        member.start()
    wait_until(member.status, 30, "it answers")


def listen_for_consul(member: Member) -> str:
    address = "127.0.0.1:%d" % free_port()
    member.args = ["--listen-consul", address]
    return "http://%s/v1/" % address


@pytest.mark.cluster
@confman_only
def test_the_first_answer_of_a_new_member_names_the_nodes() -> None:
    with Cluster(3) as cluster:
        leader, new = cluster.leader(), cluster.add(4)
        consul = listen_for_consul(new)
        new.joins = leader.peer
        cluster.etcdctl("member", "add", new.name, "--peer-urls", "http://" + new.peer)
        new.start()

        def first_answer() -> bytes | None:
            with contextlib.suppress(OSError), urlopen(consul + "catalog/nodes?stale") as answer:
                return bytes(answer.read())
            return None

        nodes = json.loads(wait_until(first_answer, 30, "it answers"))
        assert [node["Node"] for node in nodes] in [[m.name] for m in cluster.members.values()]


@pytest.mark.cluster
@confman_only
def test_a_change_of_the_members_reaches_cached_and_blocking_queries() -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    with cluster, ThreadPoolExecutor(1) as pool, socket.socket() as unused:
        def addresses(query: str = "") -> list[str]:
            return sorted(node["Address"] for node in curl(consul + "catalog/nodes" + query).json)

        unused.bind(("127.0.0.2", 0))
        index = curl(consul + "catalog/nodes").headers["x-consul-index"]
        calls = first.metrics()["confman_calls"]
        waiting = pool.submit(addresses, "?wait=45s&index=" + index)
        wait_until(lambda: first.metrics()["confman_calls"] > calls, 30, "the query waits")
        assert addresses() == ["127.0.0.1"]
        cluster.etcdctl("member", "add", "n2", "--learner",
                        "--peer-urls", "http://%s:%d" % unused.getsockname())
        assert addresses() == ["127.0.0.1", "127.0.0.2"]
        assert waiting.result(30) == ["127.0.0.1", "127.0.0.2"]


@pytest.mark.cluster
@confman_only
def test_a_ready_member_has_looked_up_its_host_name() -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    # Only the lowercase spelling needs no lookup.
    first.args += ["--advertise-client", "http://LOCALHOST:%d" % first.port]
    with cluster:
        assert curl(consul + "catalog/node/n1").json["Node"]["Address"] == "127.0.0.1"


@pytest.mark.cluster
@confman_only
def test_sessions_wait_for_the_catalog_during_a_slow_lookup(tmp_path: Path) -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)

    def put(path: str, **body: object) -> None:
        answer = curl(consul + path, "-X", "PUT", body=json.dumps(body).encode())
        assert answer.status == 200, answer

    with cluster, ThreadPoolExecutor(1) as pool:
        put("catalog/register", Node="db", Address="127.0.0.9",
            Check=dict(Name="disk", Status="passing"))
        put("session/create", Node="db", NodeChecks=["disk"])
        restart_with_host_name(first, "slow.invalid", tmp_path)
        listed = pool.submit(curl, consul + "session/node/db")
        put("session/create", Node="db", NodeChecks=["disk"])
        assert listed.result(30).json[0]["Node"] == "db"
        first.wait_ready()


@pytest.mark.cluster
@confman_only
@pytest.mark.check
def test_a_request_that_waits_for_the_lookup_belongs_to_the_member(tmp_path: Path) -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    with cluster, ThreadPoolExecutor(1) as pool:
        restart_with_host_name(first, "held.invalid", tmp_path)
        calls = first.metrics()["confman_calls"]
        created = pool.submit(curl, consul + "session/create", "-X", "PUT")
        wait_until(lambda: created.done() or first.metrics()["confman_calls"] > calls, 30,
                   "the request waits")
        waited = not created.done()
        (tmp_path / "release").touch()
        if not waited:
            pytest.skip("the member has stopped waiting for the lookup")
        assert created.result(30).status == 200
        assert [s["Node"] for s in curl(consul + "session/list").json] == ["n1"]


@pytest.mark.cluster
@confman_only
@pytest.mark.check
def test_a_registration_during_the_lookup_of_a_new_url_belongs_to_the_member(
        tmp_path: Path) -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    with cluster, socket.socket() as unused:
        unused.bind(("127.0.0.2", 0))
        restart_with_host_name(first, "127.0.0.7", tmp_path)
        first.wait_ready()
        cluster.etcdctl("member", "update", "%x" % first.status().header.member_id,
                        "--peer-urls", "http://held.invalid:%d" % free_port())
        # With a second member, the node's address comes from the peer URL.
        cluster.etcdctl("member", "add", "n2", "--learner",
                        "--peer-urls", "http://%s:%d" % unused.getsockname())
        curl(consul + "agent/service/register", "-X", "PUT", body=b'{"Name": "web"}')
        waited = curl(consul + "catalog/node/n1").json
        (tmp_path / "release").touch()
        if not waited:
            pytest.skip("the member has stopped waiting for the lookup")
        assert "web" in waited["Services"]


@pytest.mark.cluster
@confman_only
@pytest.mark.check
def test_a_change_of_the_members_raises_the_index() -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    paths = "catalog/nodes", "health/service/consul"

    def index(path: str) -> int:
        return int(curl(consul + path).headers["x-consul-index"])

    with cluster, ThreadPoolExecutor(2) as pool, socket.socket() as unused:
        unused.bind(("127.0.0.2", 0))
        before = [index(path) for path in paths]
        cluster.etcdctl("member", "add", "n2", "--learner",
                        "--peer-urls", "http://%s:%d" % unused.getsockname())
        queries = ["%s?wait=45s&index=%d" % pair for pair in zip(paths, before)]
        after = list(pool.map(index, queries, timeout=30))
        assert min(after) > max(before)
        first.kill()
        first.start()
        first.wait_ready()
        assert min(map(index, paths)) >= max(after)


@pytest.mark.cluster
class ChangeBeforeTheStart(DiscoveryTest):
    def test_the_write_that_raises_the_index_wakes_a_restarted_member(self) -> None:
        """The raw write stands for that of a member which has seen the membership change."""
        self.node.stop()
        self.node.start()
        self.put_raw({"confman/services/default/floor": b""})  # as replayed for an older change
        query, = self.block(["catalog/nodes"])
        self.put_raw({"confman/services/default/floor": b""})
        self.assertEqual(query.result()[0], 200)
