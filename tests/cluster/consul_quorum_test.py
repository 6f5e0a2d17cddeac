"""Consul's keys and sessions need a quorum; stale reads and the catalog do not."""
import unittest
from concurrent.futures import ThreadPoolExecutor

from lib.cluster import Cluster
from lib.node import free_port
from lib.web import curl


class QuorumTest(unittest.TestCase):
    def test_reads_at_a_member_without_a_quorum(self):
        cluster = Cluster(3)
        for member in cluster.members.values():
            member.consul_port = free_port()
            member.args = ["--listen-consul", "127.0.0.1:%d" % member.consul_port]
        with cluster, ThreadPoolExecutor(16) as pool:
            alone = cluster.followers()[0]

            def ask(path, method="GET", body=None):
                return curl("http://127.0.0.1:%d/v1/%s" % (alone.consul_port, path), "-X", method,
                            body=body)

            self.assertEqual(ask("kv/a", "PUT", b"1").status, 200)
            session = ask("session/create", "PUT").json["ID"]
            blocking = "kv/a?index=%d" % ask("kv/a").json[0]["ModifyIndex"]
            self.assertEqual(ask(blocking + "&wait=10ms").status, 200)
            waiting = pool.submit(ask, blocking + "&wait=3s")
            ask("kv/a")
            for member in cluster.members.values():
                if member is not alone:
                    member.kill()
            strict = {path: pool.submit(ask, path)
                      for path in ("kv/a", "kv/missing", "kv/?keys", "kv/a?index=1", "session/list",
                                   blocking + "&wait=10ms", "session/info/" + session)}
            strict["renew"] = pool.submit(ask, "session/renew/" + session, "PUT")
            strict["waiting"] = waiting
            for path, answer in strict.items():
                self.assertEqual(answer.result().status, 500, path)
            for path in ("kv/a?stale", blocking + "&stale&wait=10ms", "session/list?stale",
                         "catalog/services", "health/service/consul", "event/list"):
                self.assertEqual(ask(path).status, 200, path)
