"""A layer that translates or forwards a request keeps its meaning, or refuses it."""
import contextlib
import json

import grpc

from lib.agent import Agent
from lib.discovery import SECONDS, DiscoveryTest, b64
from lib.etcd_api import Api, pb
from lib.eureka import info
from lib.web import curl


class TranslatedRequestsTest(DiscoveryTest):
    def test_eurekas_status_up_fails_if_a_check_keeps_the_instance_down(self):
        for health, status in ("critical", 409), ("passing", 200):
            self.must("PUT", "catalog/register", {
                "Node": "ext", "Address": "127.0.0.1", "Service": {"Service": "pay", "Port": 1},
                "Check": {"Name": "c", "ServiceID": "pay", "Status": health}})
            path = "/eureka/apps/PAY/ext:pay/status?value="
            self.must("PUT", path + "OUT_OF_SERVICE")
            self.assertEqual(self.call("PUT", path + "UP")[0], status)
            self.must("DELETE", path + "UP")

    def test_eurekas_status_up_fails_during_node_maintenance(self):
        self.must("POST", "/eureka/apps/SHOP",
                  {"instance": info("shop", "one", instanceId="one", status="STARTING")})
        for maintenance, status in ("true", 409), ("false", 200):
            self.must("PUT", "agent/maintenance?enable=" + maintenance)
            self.assertEqual(self.call("PUT", "/eureka/apps/SHOP/one/status?value=UP")[0], status)

    def test_a_dry_run_header_deletes_nothing(self):
        self.must("PUT", "kv/a", 1)
        agent = Agent("127.0.0.1:%d" % self.node.consul_port)
        self.addCleanup(agent.close)
        agent.start()
        self.assertEqual(curl("http://127.0.0.1:%d/v1/kv/a" % agent.port, "-X", "DELETE",
                              "-H", "Dry-Run: true").status, 400)
        self.assertEqual(curl(self.node.url + "/v3/kv/deleterange",
                              "-H", "Grpc-Metadata-dry_run: true",
                              body=json.dumps({"key": b64("confman/kv/a")}).encode()).status, 400)
        with contextlib.closing(Api(self.node.endpoint)) as api:
            with self.assertRaisesRegex(grpc.RpcError, "has no dry_run"):
                api.DeleteRange(pb.DeleteRangeRequest(key=b"confman/kv/a"), timeout=SECONDS,
                                metadata=[("dry_run", "true")])
        self.must("GET", "kv/a")

    def test_the_agent_refuses_a_dry_run_of_a_reload(self):
        agent = Agent("127.0.0.1:%d" % self.node.consul_port)
        self.addCleanup(agent.close)
        agent.start().define("web.json", {"service": {"name": "web"}})
        self.assertEqual(curl("http://127.0.0.1:%d/v1/agent/reload" % agent.port, "-X", "PUT",
                              "-H", "Dry-Run: true").status, 400)
        self.assertEqual(agent.must("GET", "agent/services"), {})

    def test_the_url_of_mcp_cannot_select_an_environment(self):
        answer = self.must("POST", "/mcp?environment=prod", dict(
            jsonrpc="2.0", id=1, method="tools/call", params=dict(name="list_configs")))
        self.assertIn("cannot select an environment", answer["error"]["message"])
