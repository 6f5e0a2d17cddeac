"""`confman agent` uses a member with a quorum, or else the most recent one that has a state."""
import contextlib
import subprocess
import unittest

import pytest

from lib.agent import Agent
from lib.cluster import Cluster
from lib.discovery import SECONDS
from lib.dns_client import addresses, ask, free_both
from lib.node import free_port, wait_until
from lib.web import curl

pytestmark = pytest.mark.cluster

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


class FailoverTest(unittest.TestCase):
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
