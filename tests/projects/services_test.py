"""A project's roles in the service registry, through each of its APIs."""
import json
import os
import subprocess
import sys

import pytest

from lib.consul_servers import CONSUL
from lib.dns_client import free_both
from lib.events import Events
from lib.libconfman import Driver
from lib.node import ROOT, free_port
from lib.projects import ProjectTest, Team, add_user

NAMESPACES = dict(dev="dev", prod="default")
PYTHON_SDK = """
import sys, confman
with confman.Client(sys.argv[1], token=sys.argv[2]) as client:
    client.register("shop", "127.0.0.7", 7)
    print(client.service("shop").pick().id)
"""


class ServicesTest(ProjectTest):
    @classmethod
    def setUpClass(cls):
        cls.args = ("--listen-consul", "127.0.0.1:%d" % free_port(), "--dns-user", "dns",
                    "--listen-dns", "127.0.0.1:%d" % free_both())
        super().setUpClass()
        cls.pay = Team(cls.root, "pay")
        add_user(cls.root, "dns")
        cls.root.put("users/dns", dict(roles=["viewer@shop"]))

    def tearDown(self):
        for ns in NAMESPACES.values():
            for service in ("shop", "pay"):
                for instance in self.ids(ns, service):
                    self.root.post("deregister", dict(instance_id=instance))

    def ids(self, ns, service="shop"):
        return [i["id"] for i in self.root.get("services/%s?health=any&ns=%s" % (service, ns))]

    def pools(self):
        return {ns: len(self.ids(ns)) for ns in NAMESPACES.values()}

    def consul(self, who, team=None):
        return self.node.consul_api.using(token=(team or self.shop).tokens[who])

    def test_rest(self):
        for environment, ns in NAMESPACES.items():
            key = self.shop.rest[environment]
            instance = key.register("shop", port=1)
            self.assertEqual(self.ids(ns), [instance])
            key.post("heartbeat", dict(instance_id=instance))
            other = self.pay.rest[environment]
            self.assertEqual([i["id"] for i in other.get("services/shop")], [instance])
            stream = Events(self.node.port, "/v1/subscribe?topic=services&service=shop",
                            {"authorization": "Bearer " + self.pay.tokens[environment]})
            self.addCleanup(stream.close)
            events = (json.loads(event["data"]) for event in iter(stream.next, None))
            self.assertEqual(next(e for e in events if "up" in e)["up"][0]["id"], instance)
            key.post("deregister", dict(instance_id=instance))
            done = key.post("txn", [dict(kind="register", service="shop", port=2)])
            self.assertEqual(self.ids(ns), [done["services"][0]["instance_id"]])

    def test_names_and_namespaces_are_exact(self):
        rest = self.shop.rest
        for who, service, ns, status in (
                ("dev", "shop-db", "dev", 403), ("dev", "pay", "dev", 403),
                ("dev", "shop", "default", 403), ("prod", "shop", "dev", 403),
                ("developer", "shop", "default", 403), ("developer", "shop", "dev", 200),
                ("approver", "shop", "default", 200), ("viewer", "shop", "dev", 403),
                ("ci", "shop", "dev", 403)):
            rest[who].expect(status, "POST", "register", dict(service=service, ns=ns, port=1))

    def test_consul_agent(self):
        for environment, ns in NAMESPACES.items():
            consul = self.consul(environment)
            consul.register("shop", ID=environment, Port=1, Check=dict(TTL="60s"))
            consul.put("agent/check/pass/service:" + environment)
            found = self.consul(environment, self.pay).get("health/service/shop?passing")
            self.assertEqual([i["Service"]["ID"] for i in found], [environment])
            self.assertEqual(list(consul.get("agent/services")), [environment])
            self.assertEqual(len(self.ids(ns)), 1)
        self.consul("dev").put("agent/service/deregister/dev")
        self.assertEqual(self.pools(), dict(dev=0, default=1))

    def test_consul_catalog(self):
        for team, address in ((self.shop, "10.0.0.5"), (self.pay, "10.0.0.6")):
            consul = self.consul("dev", team)
            consul.put("catalog/register", dict(Node="n1", Address=address,
                                                Service=dict(Service=team.name, Port=1)))
        for service, address in (("shop", "10.0.0.5"), ("pay", "10.0.0.6")):
            self.assertEqual(consul.get("catalog/service/" + service)[0]["ServiceAddress"], address)
        consul.expect(403, "PUT", "catalog/deregister", dict(Node="n1"))
        consul.put("catalog/deregister", dict(Node="n1", ServiceID="pay"))
        self.assertEqual((self.pools(), self.ids("dev", "pay")), (dict(dev=1, default=0), []))

    def test_a_key_cannot_touch_another_projects_instance_on_its_host(self):
        self.consul("prod").register("shop", ID="one", Port=1,
                                     Check=dict(CheckID="beat", TTL="60s", Status="passing"))
        before = self.consul("prod").get("health/service/shop")
        node, other = before[0]["Node"]["Node"], self.consul("prod", self.pay)
        for path, body in (
                ("agent/service/register", dict(Name="pay", ID="one")),
                ("agent/service/register", dict(Name="pay", Check=dict(CheckID="beat", TTL="9s"))),
                ("agent/check/register", dict(Name="c", ServiceID="one", TTL="9s")),
                ("agent/check/register", dict(Name="host", TTL="9s")),
                ("agent/check/fail/beat", None), ("agent/check/deregister/beat", None),
                ("agent/service/deregister/one", None), ("agent/maintenance?enable=true", None),
                ("agent/service/maintenance/one?enable=true", None),
                ("catalog/deregister", dict(Node=node)),
                ("catalog/deregister", dict(Node=node, ServiceID="one"))):
            other.expect(403, "PUT", path, body)
        self.pay.rest["prod"].expect(403, "POST", "register", dict(service="pay", id="one", port=1))
        self.assertEqual(self.consul("prod").get("health/service/shop"), before)

    def test_eureka(self):
        clients = {e: self.node.eureka.using(user="any:" + self.shop.tokens[e]) for e in NAMESPACES}
        wrong = self.shop.tokens["dev"][:-8] + "A" * 8
        self.node.eureka.expect(401, "GET", "apps", user="any:" + wrong)
        paths = {e: client.register("shop", e) for e, client in clients.items()}
        for environment, client in clients.items():
            client.put(paths[environment])
            for path in ("apps", "apps/delta", "vips/shop"):
                apps = client.get(path)["applications"]["application"]
                hosts = [i["hostName"] for app in apps if app["name"] == "SHOP"
                         for i in app["instance"] if i.get("actionType") != "DELETED"]
                self.assertEqual(hosts, [environment], path)
        clients["dev"].expect(404, "DELETE", paths["prod"])
        clients["dev"].delete(paths["dev"])
        self.assertEqual(self.pools(), dict(dev=0, default=1))

    def test_dns(self):
        self.shop.rest["dev"].register("shop", host="10.0.0.1", port=1, tags=["v2"])
        self.shop.rest["prod"].register("shop", host="10.0.0.2", port=1)
        self.pay.rest["dev"].register("pay", host="10.0.0.3", port=1)
        resolver = self.node.resolver
        for name in ("shop.service.dev.ns.consul", "v2.shop.service.dev.ns.dc1.dc.consul",
                     "shop.dev.ns.svc", "_shop._tcp.service.dev.ns.consul"):
            self.assertEqual(resolver.addresses(name), ["10.0.0.1"], name)
        for name in ("shop.service.consul", "shop.service.default.ns.consul"):
            self.assertEqual(resolver.addresses(name), ["10.0.0.2"], name)
        for name, code in (("pay.service.dev.ns.consul", 3), ("shop.service.qa.ns.consul", 3),
                           ("service.dev.ns.consul", 0), ("dev.ns.consul", 0), ("ns.consul", 0)):
            self.assertEqual(resolver.ask(name).rcode(), code, name)

    def test_libconfman(self):
        driver = Driver(self.node.endpoint, DRIVER_TOKEN=self.shop.tokens["dev"])
        self.addCleanup(driver.close)
        driver.ask("serve", "shop", 7, 30000, "127.0.0.7")
        driver.ask("service", "shop", 0)
        driver.ask("swait", 60000)
        self.assertIn("127.0.0.7", driver.ask("pick"))
        self.assertEqual(self.pools(), dict(dev=1, default=0))
        driver.ask("unserve")
        driver.ask("unservice")

    @pytest.mark.check
    @pytest.mark.skipif(not os.path.exists(CONSUL), reason="Consul is not installed")
    def test_the_consul_command(self):
        def consul(*words):
            env = dict(os.environ, CONSUL_HTTP_ADDR=self.node.address_of("--listen-consul"),
                       CONSUL_HTTP_TOKEN=self.shop.tokens["dev"])
            return subprocess.run([CONSUL, *words], env=env, capture_output=True, text=True,
                                  timeout=60, check=True).stdout
        consul("services", "register", "-name=shop", "-port=1")
        self.assertEqual(consul("catalog", "services").split(), ["shop"])
        self.assertEqual(self.pools(), dict(dev=1, default=0))
        consul("services", "deregister", "-id=shop")
        self.assertEqual(self.pools(), dict(dev=0, default=0))

    @pytest.mark.check
    def test_the_python_sdk(self):
        done = subprocess.run(
            [sys.executable, "-c", PYTHON_SDK, self.node.url, self.shop.tokens["dev"]],
            env=dict(os.environ, PYTHONPATH=os.path.join(ROOT, "sdk/python/src")),
            capture_output=True, text=True, timeout=60, check=False)
        self.assertTrue(done.stdout.startswith("dev/shop/"), done)
