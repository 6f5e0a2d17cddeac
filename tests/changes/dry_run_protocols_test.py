"""HTTP APIs refuse a request for a dry run that they cannot honor."""
import json
import unittest

from lib.consul import consul_node
from lib.node import confman_only
from lib.web import curl

INSTANCE = {"instance": {"instanceId": "i", "app": "APP", "hostName": "h", "ipAddr": "127.0.0.1",
                         "status": "UP", "port": {"$": 1, "@enabled": "true"},
                         "dataCenterInfo": {"name": "MyOwn"}}}


def send(method, url, body, *more):
    return curl(url, "-X", method, "-H", "Content-Type: application/json", *more,
                body=json.dumps(body).encode())


@confman_only
class DryRunTest(unittest.TestCase):
    def test_writes_are_refused(self):
        node = self.enterContext(consul_node())
        for method, url, body, read in (
                ("PUT", node.consul + "kv/k", 1, node.consul + "kv/k"),
                ("PUT", node.consul + "agent/service/register", {"Name": "web"},
                 node.consul + "agent/service/web"),
                ("POST", node.url + "/eureka/apps/APP", INSTANCE, node.url + "/eureka/apps/APP/i"),
                ("POST", node.url + "/v3/kv/put", {"key": "aw==", "value": "MQ=="},
                 node.url + "/v1/keys/k")):
            with self.subTest(url):
                for answer in (send(method, url + "?dry_run=true", body),
                               send(method, url, body, "-H", "Dry-Run: true")):
                    self.assertEqual(answer.status, 400, answer)
                    self.assertIn("has no dry_run", str(answer.body))
                self.assertEqual(curl(read).status, 404)
                self.assertLess(send(method, url + "?dry_run=false", body).status, 300)
                self.assertEqual(curl(read).status, 200)
        for url in (node.consul + "kv/k", node.url + "/eureka/apps/APP/i"):
            self.assertEqual(send("DELETE", url + "?dry_run=true", {}).status, 400)
            self.assertEqual(curl(url + "?dry_run=true").status, 200)

    def test_rest_refuses_what_it_cannot_honor(self):
        node = self.enterContext(consul_node())
        key, header = node.url + "/v1/keys/k", ("-H", "Dry-Run: true")
        self.assertEqual(send("PUT", key, 1).status, 201)
        for answer in (send("DELETE", key, {}, *header),
                       send("DELETE", node.url + "/v1/cluster/change?dry_run=true", {})):
            self.assertEqual(answer.status, 400, answer)
            self.assertIn("dry_run", answer.json["detail"])
        self.assertTrue(send("DELETE", key + "?dry_run=true", {}, *header).json["dry_run"])
        self.assertEqual(curl(key, *header).status, 200)
        evaluated = send("POST", node.url + "/ofrep/v1/evaluate/flags", {"context": {}}, *header)
        self.assertEqual(evaluated.status, 200)
