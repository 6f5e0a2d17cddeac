"""Blocking queries about nodes miss no change, whichever members a client asks."""
import random
import unittest

import pytest

from lib.cluster import Cluster
from lib.http_client import Http
from lib.node import confman_only, free_port

SEED, STEPS = 7, 40
NODES = ["a", "B", "n1"]
PATHS = ["catalog/nodes", "catalog/nodes?node-meta=rack:1", "catalog/node-services/a",
         *("health/state/" + s for s in ("any", "passing", "warning", "critical")),
         *(route + node for route in ("catalog/node/", "health/node/") for node in NODES)]


def random_write(dice):
    node, service = dice.choice(NODES[:2]), dice.choice(["web", "db"])
    status = dice.choice(["passing", "warning", "critical"])
    host = {"Node": node, "Address": "192.0.2.%d" % dice.randint(1, 2)}
    same = {**host, "SkipNodeUpdate": True}
    instance = {"Service": service, "Tags": [dice.choice("xy")]}
    enable = "?enable=" + dice.choice(["true", "false"])
    return dice.choice([
        ("catalog/register", {**host, "NodeMeta": {"rack": dice.choice("12")}}),
        ("catalog/register", {**same, "Service": instance}),
        ("catalog/register", {**same, "Check": {"Name": "disk", "Status": status}}),
        ("catalog/register", {**same, "Service": instance, "Check": {
            "Name": service, "ServiceID": service, "Status": status}}),
        ("catalog/deregister", {"Node": node}),
        ("catalog/deregister", {"Node": node, "ServiceID": service}),
        ("catalog/deregister", {"Node": node, "CheckID": dice.choice(["disk", service])}),
        ("agent/service/register", {"Name": service, "Check": {"TTL": "1h", "Status": status}}),
        ("agent/service/deregister/" + service, None),
        ("agent/check/update/service:" + service, {"Status": status}),
        ("agent/service/maintenance/" + service + enable, None),
        ("agent/maintenance" + enable, None)])


@confman_only
@pytest.mark.check
class MovingClientTest(unittest.TestCase):
    def test_no_change_is_missed(self):
        cluster = Cluster(3)
        self.addCleanup(cluster.close)
        members = list(cluster.members.values())
        ports = [free_port() for _ in members]
        for m, port in zip(members, ports):
            m.args = ["--listen-consul", "127.0.0.1:%d" % port]
        apis = [Http(port) for port in ports]
        cluster.start()
        dice = random.Random(SEED)

        def send(path, query):
            return dice.choice(apis).send("GET", path + ("&" if "?" in path else "?") + query)

        def read(path):
            answer = send(path, "consistent").read()
            return answer.headers["x-consul-index"], answer.body

        def watch(path, index):
            return send(path, "wait=10m&index=" + index)

        for step in range(STEPS):
            before = {path: read(path) for path in PATHS}
            early = {path: watch(path, before[path][0]) for path in PATHS}
            write = random_write(dice)
            apis[0].ask("PUT", *write)
            restarts = step % 20 == 19
            if restarts:
                for query in early.values():
                    query.close()
                member = dice.choice(members)
                member.stop()
                member.start()
                for m in members:
                    m.wait_ready()
            # After this, a query cannot tell from the index alone that its answer has changed.
            apis[0].put("catalog/register", {
                "Node": "other", "Address": "192.0.2.9", "Service": {"Service": "x", "Port": step}})
            for path in PATHS:
                if read(path)[1] != before[path][1]:
                    # A query that has missed the change runs into the client's timeout.
                    self.assertEqual(watch(path, before[path][0]).read().status, 200, write)
                    if not restarts:
                        self.assertEqual(early[path].read().status, 200, write)
                early[path].close()
