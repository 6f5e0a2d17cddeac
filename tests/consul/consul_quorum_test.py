"""Consul's keys and sessions need a quorum; stale reads and the catalog do not."""
import contextlib
import os
import select
import signal
import socket
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.agent import Agent
from lib.cluster import Cluster
from lib.node import free_port, wait_until
from lib.web import curl

pytestmark = pytest.mark.cluster


class QuorumTest(unittest.TestCase):
    def test_reads_at_a_member_without_a_quorum(self):
        cluster = Cluster(3)
        for member in cluster.members.values():
            member.consul_port = free_port()
            member.args = ["--listen-consul", "127.0.0.1:%d" % member.consul_port,
                           "--consul-config-prefix", "configs"]
        with cluster, ThreadPoolExecutor(20) as pool:
            alone = cluster.followers()[0]

            def ask(path, method="GET", body=None):
                return alone.consul_api.ask(method, path, body)

            self.assertEqual(ask("kv/a", "PUT", b"1").status, 200)
            self.assertEqual(ask("agent/service/deregister/missed", "PUT").status, 404)
            session = ask("session/create", "PUT").json["ID"]
            blocking = "kv/a?index=%d" % ask("kv/a").json[0]["ModifyIndex"]
            self.assertEqual(ask(blocking + "&wait=10ms").status, 200)
            calls = alone.metrics()["confman_calls"]
            waits = [blocking + "&wait=3s"] + [
                "%s?consistent&wait=%s&index=%s" % (path, wait, ask(path).headers["x-consul-index"])
                for path, wait in (("health/service/idle", "3s"), ("health/service/late", "1m"),
                                   ("catalog/services", "1m"))]
            waiting = {path: pool.submit(ask, path) for path in waits}
            wait_until(lambda: alone.metrics()["confman_calls"] >= calls + len(waits), 30, "waits")
            for path in ("catalog/services?leader", blocking + "&wait=10ms&max_stale=1ns"):
                self.assertEqual(ask(path).status, 200, path)
            ask("kv/a")
            for member in cluster.members.values():
                if member is not alone:
                    member.kill()
            strict = {path: pool.submit(ask, path)
                      for path in ("kv/a", "kv/missing", "kv/?keys", "kv/a?index=1", "session/list",
                                   "kv/configs/default/a?max_stale=1ns",
                                   "catalog/services?leader", "catalog/services?max_stale=1ns",
                                   blocking + "&wait=10ms", "session/info/" + session)}
            strict["renew"] = pool.submit(ask, "session/renew/" + session, "PUT")
            txn = b'[{"KV": {"Verb": "%s", "Key": "a"}}]'
            strict["get"] = pool.submit(ask, "txn", "PUT", txn % b"get")
            strict["cas"] = pool.submit(ask, "txn?stale", "PUT", txn % b"cas")
            self.assertEqual(ask("agent/service/register", "PUT", b'{"Name": "late"}').status, 200)
            for path, answer in (strict | waiting).items():
                self.assertEqual(answer.result().status, 500, path)
            self.assertEqual(ask("txn?stale", "PUT", txn % b"get").status, 200)
            for path in ("kv/a?stale", blocking + "&stale&wait=10ms", "session/list?stale",
                         "kv/a?max_stale=1h", "catalog/services?max_stale=1h",
                         "catalog/services", "health/service/consul", "event/list"):
                self.assertEqual(ask(path).status, 200, path)
            self.assertEqual(ask("kv/configs/default/a?max_stale=1h").status, 404)
            # This member may have missed a registration, so 404 could be wrong.
            for path in ("service/deregister/missed", "check/deregister/missed",
                         "check/deregister/_service_maintenance:missed"):
                self.assertEqual(ask("agent/" + path, "PUT").status, 500, path)
            self.assertEqual(curl(alone.url + "/eureka/apps/A/missed", "-X", "DELETE").status, 503)
            self.assertEqual(curl(alone.url + "/eureka/apps/A/missed", "-X", "PUT").status, 404)
            self.check_that_a_check_cannot_move(ask)
            self.check_that_only_heartbeats_go_to_a_frozen_member(alone)
            self.check_an_agent(cluster, alone, ask)

    def check_that_only_heartbeats_go_to_a_frozen_member(self, alone):
        with socket.socket() as frozen:
            frozen.bind(("127.0.0.1", 0))
            frozen.settimeout(60)
            agent = Agent("127.0.0.1:%d,127.0.0.1:%d" % (alone.consul_port,
                                                         frozen.getsockname()[1]), "host-b")
            with contextlib.closing(agent):
                agent.start()
                frozen.listen()  # Not earlier, because the agent starts with a random member.
                with frozen.accept()[0] as heartbeat:
                    self.assertIn(b"serfHealth", heartbeat.recv(4096))
                    agent.must("PUT", "agent/service/register", {"Name": "db"})
                    self.assertIn("db", agent.must("GET", "catalog/services"))
                    self.assertEqual(select.select([frozen], [], [], 0)[0], [])
                    agent.stop(signal.SIGKILL)

    def check_that_a_check_cannot_move(self, ask):
        service = b'{"Name": "%s", "ID": "%s", "Check": {"CheckID": "v", "TTL": "1h"}}'
        for name in (b"old", b"new"):
            self.assertEqual(ask("agent/service/register", "PUT", service % (name, b"a/1")).status,
                             200)
        for kind, body in (("service", service % (b"b", b"b")),
                           ("check", b'{"Name": "v", "TTL": "1h"}')):
            answer = ask("agent/%s/register" % kind, "PUT", body)
            self.assertEqual(answer.status, 500)
            self.assertIn(b"needs a quorum", answer.body)
        self.assertEqual([c["ServiceID"] for c in ask("health/state/critical").json], ["a/1"])

    def check_an_agent(self, cluster, alone, ask):
        """It starts, stops and restarts without a quorum, and completes its node afterwards."""
        def passing(*ids):
            wait_until(lambda: ids == tuple(
                e["Service"]["ID"] for e in ask("health/service/web?passing").json), 30, str(ids))

        agent = Agent("127.0.0.1:%d" % alone.consul_port, files={id + ".json": {"service": {
            "name": "web", "id": id, "check": {"ttl": "1h", "status": "passing"}}} for id in "abc"})
        with contextlib.closing(agent):
            agent.start().stop()
            self.assertEqual(ask("catalog/service/web").json, [])
            agent.start()
            passing("a", "b", "c")
            self.assertEqual(agent.call("PUT", "agent/service/deregister/missed")[0], 500)
            agent.stop(signal.SIGKILL)
            os.remove(os.path.join(agent.definitions, "a.json"))
            agent.start().must("PUT", "agent/check/fail/service:b")
            passing("c")
            next(m for m in cluster.members.values() if m is not alone).start()
            wait_until(lambda: ask("catalog/node/host-a").json["Node"]["Address"], 30, "an address")
            passing("c")
            self.assertNotIn("in use", agent.log())

    def test_check_updates_survive_a_restart_before_the_merge(self):
        cluster = Cluster(2)
        for member in cluster.members.values():
            member.consul_port = free_port()
            member.args = ["--listen-consul", "127.0.0.1:%d" % member.consul_port]
        with cluster:
            alone, other = cluster.leader(), cluster.followers()[0]

            def shows(**statuses):
                with contextlib.suppress(OSError):  # starting
                    answer = other.consul_api.ask("GET", "health/checks/web?consistent")
                    return answer.status == 200 and statuses == {
                        c["CheckID"]: c["Status"] for c in answer.json}

            def merged():
                return all(m.metrics()["confman_service_provisional_entries"] == 0
                           for m in (alone, other))

            alone.consul_api.ask("PUT", "agent/service/register", b"""{"Name": "web", "Checks": [
                {"CheckID": "a", "TTL": "1h", "Status": "passing"}, {"CheckID": "b", "TTL": "1h"},
                {"CheckID": "c", "TTL": "1h"}]}""")
            wait_until(lambda: shows(a="passing", b="critical", c="critical") and merged(), 30,
                       "the registration")
            other.kill()
            # The first update may also enter the Raft log. The others are only in the journal.
            for update in ("warn/c", "fail/a", "pass/b"):
                self.assertEqual(alone.consul_api.ask("PUT", "agent/check/" + update).status, 200)
            alone.kill()
            alone.start()
            other.start()
            wait_until(lambda: shows(a="critical", b="passing", c="warning") and merged(), 30,
                       "the updates")
            self.assertTrue(shows(a="critical", b="passing", c="warning"))

    def test_the_last_write_to_a_check_or_maintenance_wins(self):
        cluster = Cluster(3, proxied=True)
        for member in cluster.members.values():
            member.consul_port = free_port()
            member.args = ["--listen-consul", "127.0.0.1:%d" % member.consul_port]

        def wait_for(member, *statuses):
            def shows():
                answer = member.consul_api.ask("GET", "health/checks/web?consistent")
                return (answer.status == 200 and statuses == tuple(c["Status"] for c in answer.json)
                        and not member.metrics()["confman_service_provisional_entries"])
            wait_until(shows, 60, str(statuses))

        def write(member, path, body=None):
            def is_done():  # A slow majority can also accept a write provisionally.
                if member is not alone and member.metrics()["confman_service_provisional_entries"]:
                    return False
                answer = member.consul_api.ask("PUT", "agent/" + path, body)
                self.assertEqual(answer.status, 200)
                return member is alone or "x-confman-provisional" not in answer.headers
            wait_until(is_done, 60, path)

        def register(member, id, query="?replace-existing-checks"):
            write(member, "service/register" + query,
                  b'{"Name": "db", "ID": "%d", "Check": {"TTL": "1h"}}' % id)

        with cluster:
            leader, alone = cluster.leader(), cluster.followers()[0]
            for id in range(4):
                register(leader, id)
            repeated_check = b'{"Name": "y", "ServiceID": "3", "TTL": "1h", "Status": "passing"}'
            write(leader, "check/register", repeated_check)
            write(leader, "check/fail/y")
            leader.consul_api.ask("PUT", "agent/service/register", b"""{"Name": "web", "Checks": [
                {"CheckID": "a", "TTL": "1h"},
                {"CheckID": "b", "TTL": "1h", "Status": "passing"},
                {"CheckID": "c", "TTL": "1h", "Status": "passing"}]}""")
            wait_for(alone, "critical", "passing", "passing")
            cluster.separate([i for i, m in cluster.members.items() if m is alone],
                             [i for i, m in cluster.members.items() if m is not alone])
            write(leader, "service/maintenance/0?enable=true")
            # A write in the first second without a leader is also proposed, and can commit late.
            wait_until(lambda: not alone.consul_api.ask("GET", "status/leader").json, 60,
                       "no leader")
            write(alone, "service/register", b'{"Name": "first"}')
            write(alone, "service/maintenance/1?enable=true")
            write(alone, "check/register", b'{"Name": "x", "ServiceID": "1", "TTL": "1h"}')
            write(alone, "check/deregister/service:2")
            write(alone, "service/maintenance/2?enable=true")
            register(alone, 3)
            leader.consul_api.ask("PUT", "agent/check/pass/a")
            leader.consul_api.ask("PUT", "agent/check/fail/c")
            wait_for(leader, "passing", "passing", "critical")
            for update in ("fail/b", "fail/a", "pass/c"):
                self.assertEqual(alone.consul_api.ask("PUT", "agent/check/" + update).status, 200)
            register(alone, 0)
            register(leader, 1)
            register(leader, 2, "")
            write(leader, "service/maintenance/3?enable=true")
            write(leader, "check/register", repeated_check)
            write(leader, "check/fail/y")
            cluster.proxy.tell("heal")
            for member in (alone, leader):
                wait_for(member, "critical", "critical", "passing")
            self.assertEqual(
                sorted(c["CheckID"] for c in leader.consul_api.get("health/checks/db?leader")), [
                    "_service_maintenance:2", "_service_maintenance:3", "service:0", "service:1",
                    "service:2", "service:3", "y"])
            self.assertEqual(leader.consul_api.get("agent/checks")["y"]["Status"], "critical")

    @pytest.mark.soak
    def test_the_index_rises_when_a_client_leaves_provisional_writes_behind(self):
        cluster = Cluster(3)
        for member in cluster.members.values():
            member.consul_port = free_port()
            member.args = ["--listen-consul", "127.0.0.1:%d" % member.consul_port]
        with cluster:
            alone, *others = cluster.members.values()

            def register(id):
                answer = curl("http://127.0.0.1:%d/v1/agent/service/register" % alone.consul_port,
                              "-X", "PUT", body=b'{"Name": "web", "ID": "%s"}' % id)
                self.assertEqual(answer.status, 200)

            def watch(member, index):
                answer = curl("http://127.0.0.1:%d/v1/catalog/service/web?wait=300ms&index=%d" % (
                    member.consul_port, index))
                return int(answer.headers["x-consul-index"]), [i["ServiceID"] for i in answer.json]

            register(b"1")
            for member in others:
                self.assertEqual(watch(member, 0)[1], ["1"])
            for member in others:
                member.kill()
            register(b"2")
            seen, ids = watch(alone, 0)
            self.assertEqual(ids, ["1", "2"])
            alone.kill()
            for member in others:
                member.start()

            def serves():
                with contextlib.suppress(subprocess.CalledProcessError, KeyError):  # starting
                    return all(watch(m, 0)[1] == ["1"] for m in others)

            wait_until(serves, 60, "the catalog")
            index, ids = watch(others[0], seen)
            self.assertEqual((index > seen, ids), (True, ["1"]))
            self.assertEqual(watch(others[1], index), (index, ["1"]))
