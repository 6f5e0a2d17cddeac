"""Eureka writes to an instance that is registered from several hosts, as after a partition."""
import base64
import concurrent.futures
import http.client
import json
import unittest

import pytest

from lib.eureka import info
from lib.node import Node, confman_only, wait_until

PREFIX = "confman/service/default/shop/"


def encode(text):
    return base64.b64encode(text.encode()).decode()


def address(host):
    return "10.1.%d.%d" % divmod(host, 256)


@confman_only
class EurekaCopiesTest(unittest.TestCase):
    def setUp(self):
        self.node = Node(args=["--trusted-proxies", "127.0.0.1"])
        self.addCleanup(self.node.close)
        self.node.start()
        self.headers = {"content-type": "application/json", "accept": "application/json"}

    def send(self, method, path, body=None, host=0, status=200):
        connection = http.client.HTTPConnection(self.node.url.removeprefix("http://"), timeout=60)
        self.addCleanup(connection.close)
        connection.request(method, path, json.dumps(body) if body is not None else None,
                           {**self.headers, "x-forwarded-for": address(host)})
        response = connection.getresponse()
        data = response.read()
        self.assertEqual(response.status, status, data)
        return data and json.loads(data)

    def register(self, host, **more):
        self.send("POST", "/eureka/apps/SHOP",
                  {"instance": info("shop", "h", instanceId="shop", **more)}, host, 204)

    def copy_to(self, hosts):
        """Copies the record of host 0."""
        keys = [encode(PREFIX + address(host) + "/shop") for host in (0, *hosts)]
        value = self.send("POST", "/v3/kv/range", {"key": keys[0]})["kvs"][0]["value"]
        for at in range(1, len(keys), 100):
            self.send("POST", "/v3/kv/txn", {"success": [
                {"request_put": {"key": key, "value": value}} for key in keys[at:at + 100]]})

    def statuses(self):
        apps = self.send("GET", "/eureka/apps")["applications"]["application"]
        return [i["status"] for app in apps for i in app["instance"]]

    def test_concurrent_registrations_keep_a_copy(self):
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            for attempt in range(30):
                self.register(0)
                self.copy_to([1])
                list(pool.map(lambda host: self.register(host, metadata={"a": "b"}), (0, 1)))
                self.assertIn("UP", self.statuses(), attempt)

    @pytest.mark.check
    def test_an_override_survives_a_concurrent_change_of_host(self):
        steps = [("PUT", "?value=OUT_OF_SERVICE", "OUT_OF_SERVICE"), ("DELETE", "", "UP")]
        self.register(0)
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            for host, (method, query, expected) in enumerate(steps * 40, 1):
                calls = [(self.register, host),
                         (self.send, method, "/eureka/apps/SHOP/shop/status" + query)]
                for future in [pool.submit(*call) for call in calls[::1 if host & 2 else -1]]:
                    future.result()
                self.assertEqual(self.statuses(), [expected], host)

    def test_many_unchanged_copies_do_not_exhaust_the_stack(self):
        self.register(0)
        self.copy_to(range(1, 3000))
        self.send("DELETE", "/eureka/apps/SHOP/shop/status")

    def test_an_override_does_not_revive_an_expired_copy(self):
        self.register(0, status="DOWN", leaseInfo={"durationInSecs": 1})
        wait_until(lambda: not self.statuses(), 60, "the lease expires")
        self.send("PUT", "/eureka/apps/SHOP/shop/status?value=UP")
        self.assertEqual(self.statuses(), [])

    def test_a_caller_limited_to_its_host_can_register(self):
        self.register(0)
        self.copy_to([1])
        for name in ("root", "shop"):
            self.send("POST", "/v3/auth/user/add", {"name": name, "password": "secret"})
            self.send("POST", "/v3/auth/role/add", {"name": name})
            self.send("POST", "/v3/auth/user/grant", {"user": name, "role": name})
        for kind in ("service", "health", "maintenance"):
            own = PREFIX.replace("service", kind) + address(0)
            self.send("POST", "/v3/auth/role/grant", {"name": "shop", "perm": {
                "permType": "READWRITE", "key": encode(own + "/"), "range_end": encode(own + "0")}})
        self.send("POST", "/v3/auth/enable", {})
        self.headers["authorization"] = "Basic " + encode("shop:secret")
        self.register(0)
        self.send("DELETE", "/eureka/apps/SHOP/shop", status=403)
        self.headers["authorization"] = "Basic " + encode("root:secret")
        self.assertEqual(self.statuses(), ["UP"])
        # Move from host 1, first without and then with permission to read its record.
        for _ in range(2):
            self.headers["authorization"] = "Basic " + encode("shop:secret")
            self.register(0)
            self.headers["authorization"] = "Basic " + encode("root:secret")
            self.register(1)
            self.send("POST", "/v3/auth/role/grant", {"name": "shop", "perm": {
                "permType": "READ", "key": encode(PREFIX + address(1) + "/shop")}})
