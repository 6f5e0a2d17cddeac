"""Writes that are derived from stored state lose nothing when they arrive together."""
import signal

from lib.discovery import DiscoveryTest
from lib.eureka import info

APP = "/eureka/apps/SHOP"
INSTANCE = APP + "/one"


def registration(port=80, **more):
    return {"instance": {**info("SHOP", "h1"), "instanceId": "one",
                         "port": {"$": port, "@enabled": "true"}, **more}}


class ConcurrentUpdatesTest(DiscoveryTest):
    def together(self, *requests):
        """Sends the requests while the server is stopped, so that it plans them from one state."""
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            sent = [self.send(*request) for request in requests]
        finally:
            self.node.process.send_signal(signal.SIGCONT)
        return [request.result()[0] for request in sent]

    def instances(self, service="shop"):
        return self.must("GET", "/v1/services/%s?health=any" % service)

    def test_eureka_metadata(self):
        self.must("POST", APP, registration())
        names = ["k%d" % i for i in range(10)]
        updates = [("PUT", "%s/metadata?%s=v" % (INSTANCE, name)) for name in names]
        self.assertEqual(self.together(*updates), [200] * len(names))
        self.assertLessEqual(set(names), set(self.instances()[0]["metadata"]))

        self.together(("POST", APP, registration(81)), ("PUT", INSTANCE + "/metadata?a=1"))
        self.assertEqual(self.instances()[0]["port"], 81)

        self.together(("DELETE", INSTANCE), ("PUT", INSTANCE + "/metadata?a=2"))
        self.assertEqual(self.instances(), [])

    def test_eureka_override_and_registration(self):
        self.must("POST", APP, registration(status="OUT_OF_SERVICE"))
        self.together(("PUT", INSTANCE + "/status?value=UP"),
                      ("POST", APP, registration(81, status="OUT_OF_SERVICE")))
        self.assertEqual([(i["port"], i["health"]) for i in self.instances()], [(81, "passing")])

    def test_registration_keeps_a_concurrent_maintenance(self):
        web = {"service": "web", "id": "w", "port": 80}
        name = self.must("POST", "/v1/register", web)["instance_id"]
        statuses = self.together(("PUT", "/v1/maintenance", {"instance_id": name, "on": True}),
                                 ("POST", "/v1/register", {**web, "port": 81}),
                                 ("POST", "/v1/register", {**web, "port": 82}))
        self.assertEqual(statuses, [204, 200, 200])
        self.assertEqual(self.instances("web")[0]["health"], "maintenance")

    def test_a_moving_node_restores_no_deregistered_service(self):
        move = ("PUT", "catalog/register", {"Node": "db", "Address": "127.0.0.3"})
        remove = ("PUT", "catalog/deregister", {"Node": "db", "ServiceID": "pg"})
        for requests in ((move, remove), (remove, move)):
            self.must("PUT", "catalog/register",
                      {"Node": "db", "Address": "127.0.0.2", "Service": {"Service": "pg"}})
            self.assertEqual(self.together(*requests), [200, 200])
            self.assertEqual(self.instances("pg"), [])

    def test_environments(self):
        puts = [("PUT", "/v1/environments/e%d" % i, {"parent": "default"}) for i in range(8)]
        self.assertEqual(self.together(*puts), [200] * 8)
        cycle = self.together(("PUT", "/v1/environments/e0", {"parent": "e1"}),
                              ("PUT", "/v1/environments/e1", {"parent": "e0"}))
        self.assertEqual(sorted(cycle), [200, 409])
        self.assertEqual(self.together(*[("DELETE", "/v1/environments/e%d" % i) for i in (2, 3)]),
                         [200, 200])
