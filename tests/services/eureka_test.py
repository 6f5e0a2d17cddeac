"""Eureka's API: what clients register, renew, override and read in JSON and XML, instances with
several copies, large lists, and the same instances in the other APIs."""
import base64
import concurrent.futures
import gzip
import json
import socket
import struct
import unittest
import xml.etree.ElementTree as tree

import consul
import pytest

from lib.dns_client import addresses, ask, free_both
from lib.eureka import info
from lib.node import Node, confman_only, free_port, wait_until
from lib.threads import thread_names
from lib.web import curl

SECONDS = 60


@confman_only
class EurekaTest(unittest.TestCase):
    """Clients of Netflix's Eureka: what they register, renew, override and read, in JSON and XML,
    and that the other doors speak of the same instances."""

    @classmethod
    def setUpClass(cls):
        cls.dns, cls.consul_port = free_both(), free_port()
        cls.node = Node(args=["--listen-dns", "127.0.0.1:%d" % cls.dns,
                              "--trusted-proxies", "127.0.0.1",
                              "--listen-consul", "127.0.0.1:%d" % cls.consul_port])
        cls.node.start()
        cls.eureka = cls.node.eureka

    @classmethod
    def tearDownClass(cls):
        cls.node.close()

    def told(self, place):
        return self.eureka.get(place)["instance"]

    def test_other_namespaces_are_refused(self):
        self.eureka.expect(400, "POST", "apps/SPACED?ns=other", dict(instance=info("spaced", "h1")))
        place = self.eureka.register("spaced", "h1")
        for method in ("GET", "PUT", "DELETE"):
            self.eureka.expect(400, method, place + "?ns=other")
        self.eureka.expect(200, "PUT", place + "/metadata?ns=other")
        self.assertEqual(self.told(place + "?ns=")["metadata"]["ns"], "other")
        self.eureka.expect(200, "DELETE", place + "?ns=default")

    def test_comes_back_as_it_was_told(self):
        place = self.eureka.register("same", "h1")
        got, want = self.told(place), info("same", "h1", actionType="ADDED")
        for one in (got, want):
            for name in ("leaseInfo", "lastUpdatedTimestamp"):
                del one[name]
        self.assertEqual(got, want)
        app = self.eureka.get("apps/same")["application"]
        self.assertEqual((app["name"], len(app["instance"])), ("SAME", 1))
        short = self.eureka.expect(200, "GET", "v2/apps/SAME",
                                   headers={"x-eureka-accept": "compact"})
        self.assertNotIn("metadata", short.json["application"]["instance"][0])
        self.assertEqual(self.eureka.get("instances/h1:same:8080")["instance"]["app"], "SAME")
        for path, count in (("vips/same", 1), ("svips/same", 1), ("vips/SAM", 0)):
            self.assertEqual(len(self.eureka.get(path)["applications"]["application"]), count)

    def test_conflicting_ids_are_refused(self):
        def register(code, app, id, status="UP"):
            body = dict(instance=info(app, "h", instanceId=id, status=status))
            return self.eureka.expect(code, "POST", "apps/" + app, body)

        for pair in ((("fee", "h1"), ("fee", "fee:h1")),
                     (("team", "team:bill:80"), ("bill", "team:bill:80"))):
            for first, second in pair, pair[::-1]:
                place = "apps/%s/%s" % first[:2]
                register(204, *first)
                before = self.told(place)
                self.assertIn(b"change instanceId", register(409, *second).body)
                self.assertEqual(self.told(place), before)
                register(204, *first)
                self.eureka.expect(200, "DELETE", place)
        register(204, "fee", "h2", "DOWN")
        register(409, "fee", "h2:2")
        register(204, "fee", "h3")
        consul.Consul(port=self.consul_port).agent.check.ttl_fail("service:fee:h3")
        register(204, "fee", "fee:h3")

    def test_instances_with_similar_ids_can_report_any_status(self):
        ids = "h:tax", "h:tax:2"
        for statuses in ("UP", "UP"), ("DOWN", "UP"), ("DOWN", "DOWN"), ("UP", "DOWN"):
            for id, status in zip(ids, statuses):
                self.eureka.register("tax", "h", instanceId=id, status=status)
            for id, status in zip(ids, statuses):
                self.eureka.expect(200, "PUT", "apps/TAX/" + id)
                self.assertEqual(self.told("apps/TAX/" + id)["status"], status)

    def test_a_disabled_port_0_stays_disabled(self):
        port = {"$": 0, "@enabled": "false"}
        place = self.eureka.register("tls", "h1", port=port,
                                     securePort={"$": 443, "@enabled": "true"})
        self.assertEqual(self.told(place)["port"], port)

    def test_every_door_tells_it(self):
        self.eureka.register("shop", "h1")
        self.assertEqual(addresses(ask(self.dns, "shop.service.consul")), ["10.0.0.5"])
        one = self.node.rest.get("services/shop")[0]
        self.assertEqual((one["host"], one["port"], one["zone"]), ("10.0.0.5", 8080, "a"))
        self.assertEqual(one["metadata"]["management.port"], "8081")
        agent = consul.Consul(port=self.consul_port)
        _, found = agent.health.service("shop", passing=True)
        self.assertEqual(found[0]["Service"]["ID"], "h1:shop:8080")
        agent.agent.service.register("theirs", port=81)
        app = self.eureka.get("apps/THEIRS")["application"]["instance"][0]
        self.assertEqual((app["instanceId"], app["status"], app["port"]["$"], app["vipAddress"]),
                         ("127.0.0.1:theirs", "UP", 81, "theirs"))
        self.eureka.expect(200, "PUT", "apps/THEIRS/127.0.0.1:theirs")
        targets = curl(self.node.url + "/sd/prometheus?service=shop").json
        self.assertEqual(targets[0]["labels"]["__meta_confman_metadata_management_port"], "8081")

    def test_xml(self):
        body = (b'<?xml version="1.0"?><instance><hostName>x&amp;1</hostName><app>XML</app>'
                b'<ipAddr>10.0.0.9</ipAddr><status>UP</status><port enabled="true">81</port>'
                b'<dataCenterInfo class="com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo">'
                b'<name>MyOwn</name></dataCenterInfo><metadata><a>b</a></metadata></instance>')
        self.eureka.expect(204, "POST", "apps/XML", body,
                           headers={"content-type": "Application/XML"})
        self.assertIn(
            b'{"application"',
            self.eureka.expect(200, "GET", "apps/XML", headers={"accept": "Application/JSON"}).body)
        app = tree.fromstring(
            self.eureka.expect(200, "GET", "apps/XML", headers={"accept": "*/*"}).body)
        one = app.find("instance")
        self.assertEqual((app.tag, one.findtext("instanceId"), one.findtext("port"),
                          one.find("port").get("enabled"), one.findtext("metadata/a")),
                         ("application", "x&1", "81", "true", "b"))
        self.eureka.expect(200, "DELETE", "apps/XML/x%261")
        self.eureka.expect(404, "DELETE", "apps/XML/x%261")

    def store(self, service, record):
        """Writes a record as a raw key, which no registration rule checks."""
        key, value = (base64.b64encode(text.encode()).decode() for text in (
            "confman/service/default/%s/127.0.0.1/i" % service, json.dumps(record)))
        body = json.dumps(dict(key=key, value=value)).encode()
        self.assertEqual(curl(self.node.url + "/v3/kv/put", body=body).status, 200)

    def listed(self, path, app):
        apps = self.eureka.get(path)["applications"]["application"]
        return next(a["instance"][0] for a in apps if a["name"] == app)

    def test_enums_and_booleans_are_spelled_as_java_expects(self):
        for center, flag, want in (("myown", "no", ("MyOwn", "false")),
                                   ("AMAZON", "tRue", ("Amazon", "true"))):
            got = self.told(
                self.eureka.register("spelled", "h1", dataCenterInfo=dict(name=center),
                                     isCoordinatingDiscoveryServer=flag))
            self.assertEqual((got["dataCenterInfo"]["name"], got["isCoordinatingDiscoveryServer"]),
                             want)

    def test_java_can_decode_any_stored_record(self):
        self.store("odd", dict(
            meta={"k" * 1000: "", "a_.b": "1", ".c": "2", "d$.e": "3", "f.g": "4"},
            checks=[dict(id="c", ttl_ms=2 ** 31 * 1000, initial="passing")],
            more=dict(hostName="h", dataCenter="Azure", isCoordinatingDiscoveryServer="no",
                      countryId=str(2 ** 31), renewalIntervalInSecs="z" * 18)))
        seen = [self.listed("apps", "ODD")]
        xml = tree.fromstring(
            self.eureka.expect(200, "GET", "apps/ODD", headers={"accept": "*/*"}).body)
        self.assertEqual([pair.tag for pair in xml.find("instance/metadata")],
                         ["a__b", "__c", "d__e", "f.g"])
        self.eureka.expect(200, "DELETE", "apps/ODD/i")
        seen.append(self.listed("apps/delta", "ODD"))
        for got in seen:
            self.assertEqual((got["app"], got["dataCenterInfo"]["name"], got["countryId"],
                              got["isCoordinatingDiscoveryServer"]), ("ODD", "MyOwn", 1, "false"))
            lease = got["leaseInfo"]
            self.assertEqual((lease["renewalIntervalInSecs"], lease["durationInSecs"]),
                             (30, 2 ** 31 - 1))
            self.assertEqual(list(got["metadata"]), ["a_.b", ".c", "d$.e", "f.g"])

    def test_a_refused_metadata_update_names_the_reason(self):
        place = self.eureka.register("reason", "h1") + "/metadata?"
        for query, why in (("a=%ff", "metadata names and values must be valid UTF-8"),
                           ("a=1&b=%z", "percent escape"), ("k" * 1000 + "=1", "999 bytes")):
            self.assertIn(why, self.eureka.expect(400, "PUT", place + query).json["detail"])
        self.eureka.expect(200, "PUT", place + "k" * 999 + "=1")

    def test_heartbeats(self):
        place = self.eureka.register("beat", "h1", leaseInfo=dict(durationInSecs=1))
        wait_until(lambda: curl(self.node.url + "/eureka/" + place).status == 404, SECONDS,
                   "it is evicted")
        self.eureka.expect(200, "PUT", place + "?status=UP&lastDirtyTimestamp=1700000000001")
        self.assertEqual(self.told(place)["status"], "UP")
        # What the client has changed since, it shall register.
        self.eureka.expect(404, "PUT", place + "?status=UP&lastDirtyTimestamp=1700000000002")
        self.eureka.expect(404, "PUT", "apps/BEAT/nobody")

    def test_what_counts_of_its_status(self):
        place = self.eureka.register("state", "h1", status="STARTING")
        self.assertEqual(self.told(place)["status"], "STARTING")
        self.assertEqual(addresses(ask(self.dns, "state.service.consul")), [])
        self.eureka.register("state", "h1")
        self.assertEqual(self.told(place)["status"], "UP")
        self.eureka.expect(200, "PUT", place + "/status?value=OUT_OF_SERVICE")
        self.eureka.register("state", "h1")        # an operator's word stays
        one = self.told(place)
        self.assertEqual((one["status"], one["overriddenStatus"]), ("OUT_OF_SERVICE",) * 2)
        self.assertEqual(self.node.rest.get("services/state"), [])
        self.eureka.expect(200, "DELETE", place + "/status?value=UP")
        self.assertEqual(self.told(place)["overriddenStatus"], "UNKNOWN")
        # A client that comes up out of service is let in by hand.
        self.eureka.register("state", "h1", status="OUT_OF_SERVICE")
        for method, status in (("PUT", "UP"), ("DELETE", "OUT_OF_SERVICE")):
            self.eureka.expect(200, method, place + "/status?value=UP")
            self.assertEqual(self.told(place)["status"], status)
        self.eureka.expect(200, "PUT", place + "/metadata?zone=b&new=1")
        self.assertEqual(self.told(place)["metadata"],
                         {"management.port": "8081", "zone": "b", "new": "1"})

    def test_a_metadata_update_changes_the_zone(self):
        place = self.eureka.register("zoned", "h1")
        for query in ("zone=b", "other=1"):
            self.eureka.expect(200, "PUT", place + "/metadata?" + query)
            self.assertEqual(self.node.rest.get("services/zoned")[0]["zone"], "b")

    def statuses(self, place):
        one = self.told(place)
        return one["status"], one["overriddenStatus"]

    def test_override_follows_the_id_to_another_host(self):
        place = self.eureka.register("roams", "h1")
        self.eureka.expect(200, "PUT", place + "/status?value=OUT_OF_SERVICE")
        portless = info("roams", "h1", ipAddr="127.0.0.1", port={"$": 8080, "@enabled": "false"})
        for host in ("192.0.2.1", "192.0.2.2"):
            self.eureka.expect(204, "POST", "apps/ROAMS", dict(instance=portless),
                               headers={"x-forwarded-for": host})
            self.assertEqual(self.statuses(place), ("OUT_OF_SERVICE",) * 2)
            one, = self.node.rest.get("services/roams?health=any")
            self.assertIn("/%s/" % host, one["id"])
        self.eureka.expect(200, "DELETE", place + "/status")
        self.assertEqual(self.statuses(place), ("UP", "UNKNOWN"))

    def test_override_in_a_registration(self):
        place = self.eureka.register("brings", "h1", overriddenStatus="OUT_OF_SERVICE")
        self.assertEqual(self.statuses(place), ("OUT_OF_SERVICE",) * 2)
        self.assertEqual(self.node.rest.get("services/brings"), [])
        self.eureka.register("brings", "h1", overriddenStatus="UP")       # the stored one wins
        self.assertEqual(self.statuses(place), ("OUT_OF_SERVICE",) * 2)
        self.eureka.expect(200, "DELETE", place + "/status")
        self.assertEqual(self.statuses(place), ("UP", "UNKNOWN"))

    def test_heartbeat_of_unknown_asks_for_a_registration(self):
        place = self.eureka.register("unsure", "h1", status="UNKNOWN")
        self.eureka.expect(404, "PUT", place)
        self.eureka.register("unsure", "h1")
        self.eureka.expect(200, "PUT", place)

    def test_override_to_up_holds_until_the_client_reports_again(self):
        for status in ("STARTING", "DOWN", "UNKNOWN"):
            place = self.eureka.register("forced", "h1", status=status)
            self.assertEqual(self.told(place)["status"], status)
            self.eureka.expect(200, "PUT", place + "/status?value=UP")
            self.eureka.expect(200, "PUT", place)
            self.assertEqual(self.statuses(place), ("UP", "UP"))
            self.assertEqual(len(self.node.rest.get("services/forced")), 1)
        self.eureka.expect(200, "DELETE", place + "/status")
        self.assertEqual(self.statuses(place), ("UNKNOWN", "UNKNOWN"))

    def test_hosts_with_one_id(self):
        """Netflix's clients call every instance after its host, so apps of one host share it."""
        for app in ("one", "two", "one"):
            self.eureka.register(app, "h9", instanceId="h9")
        for app in ("ONE", "TWO"):
            self.eureka.expect(200, "PUT", "apps/%s/h9" % app)
            self.assertEqual(self.told("apps/%s/h9" % app)["instanceId"], "h9")

    def test_delta(self):
        for host in ("h1", "h2"):
            place = self.eureka.register("moves", host)
        self.eureka.expect(200, "DELETE", place)
        delta = self.eureka.get("apps/delta")["applications"]
        self.assertEqual(delta["apps__hashcode"],
                         self.eureka.get("apps")["applications"]["apps__hashcode"])
        seen = {one["instanceId"]: one["actionType"] for app in delta["application"]
                if app["name"] == "MOVES" for one in app["instance"]}
        self.assertEqual((seen["h1:moves:8080"], seen["h2:moves:8080"]), ("ADDED", "DELETED"))

    def test_delta_version_changes_when_an_instance_is_replaced(self):
        old = self.eureka.register("replaced", "h1")
        lists = [self.eureka.get(path)["applications"] for path in ("apps", "apps/delta")]
        self.eureka.register("replaced", "h2")
        self.eureka.expect(200, "DELETE", old)
        lists.append(self.eureka.get("apps/delta")["applications"])
        versions = {int(one["versions__delta"]) for one in lists}
        self.assertEqual(len(versions), 3)
        self.assertLess(max(versions), 2 ** 31)

    def test_gzip(self):
        for i in range(5):
            self.eureka.register("many", "h%d" % i)
        answer = self.eureka.expect(200, "GET", "apps/many", headers={"accept-encoding": "gzip"})
        self.assertEqual(answer.headers["content-encoding"], "gzip")
        told = json.loads(gzip.decompress(answer.body))
        self.assertEqual(len(told["application"]["instance"]), 5)

    def test_refusals(self):
        good = info("bad", "h1")
        for broken, why in ((dict(good, hostName=""), "Missing hostname"),
                            (dict(good, ipAddr=None), "Missing ip address"),
                            (dict(good, app="other"), "different apps"),
                            (dict(good, dataCenterInfo=None), "Missing dataCenterInfo"),
                            (dict(good, dataCenterInfo={"name": "Azure"}), "MyOwn, Netflix or"),
                            (dict(good, metadata={"k" * 1000: ""}), "999 bytes"),
                            (dict(good, ipAddr="http://x"), "ipAddr must be"),
                            (dict(good, metadata={"a": "x" * 100000}), "at most 64 KiB"),
                            (dict(good, port={"$": 70000}), "port must be")):
            answer = self.eureka.expect(400, "POST", "apps/BAD", dict(instance=broken))
            self.assertIn(why, answer.json["detail"])
        self.eureka.expect(400, "POST", "apps/BAD", b"{")
        self.eureka.expect(415, "POST", "apps/BAD", b"a=1", headers={"content-type": "text/plain"})
        self.eureka.expect(400, "PUT", "apps/BAD/x/status?value=GONE")
        self.eureka.expect(404, "GET", "peerreplication/batch")
        allow = self.eureka.expect(405, "PATCH", "apps/BAD").headers["allow"]
        self.assertEqual(allow, "GET, HEAD, POST")
        self.eureka.expect(404, "GET", "apps/BAD")


PREFIX = "confman/service/default/shop/"


def encode(text):
    return base64.b64encode(text.encode()).decode()


def address(host):
    return "10.1.%d.%d" % divmod(host, 256)


@confman_only
class EurekaCopiesTest(unittest.TestCase):
    """Eureka writes to an instance that is registered from several hosts, as after a partition."""

    def setUp(self):
        self.node = Node(args=["--trusted-proxies", "127.0.0.1"])
        self.addCleanup(self.node.close)
        self.node.start()
        self.headers = {"content-type": "application/json", "accept": "application/json"}

    def send(self, method, path, body=None, host=0, status=200):
        answer = self.node.eureka.expect(status, method, path, body,
                                         headers={**self.headers, "x-forwarded-for": address(host)})
        return answer.body and answer.json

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


INSTANCES = 200
METADATA = {f"k{i}": "v" * 1000 for i in range(40)}


def request(node: Node, method: str, path: str, body: object = None,
            accept: str = "application/json", encoding: str = "identity") -> tuple[int, bytes]:
    answer = node.eureka.ask(method, path, body,
                             headers={"Accept": accept, "Accept-Encoding": encoding})
    return answer.status, answer.body


def register(node: Node, number: int) -> None:
    app = f"app{number % 7}"
    body = dict(instance=info(app, f"h{number}", metadata=METADATA,
                              leaseInfo=dict(durationInSecs=3600)))
    assert request(node, "POST", "apps/" + app, body)[0] == 204


def fill(node: Node) -> None:
    for number in range(INSTANCES):
        register(node, number)


def request_list_and_leave(node: Node) -> None:
    host, port = node.endpoint.split(":")
    with socket.create_connection((host, int(port))) as link:
        # Close with a reset, since a client that has only closed its sending side may still read.
        link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        link.sendall(b"GET /eureka/apps HTTP/1.1\r\nHost: localhost\r\n"
                     b"Accept: application/json\r\n\r\n")
        assert request(node, "GET", "instances/h0:app0:8080")[0] == 200


def count_instances(body: bytes) -> int:
    """Also checks that the hash code describes the listed instances."""
    apps = json.loads(body)["applications"]
    count = sum(len(app["instance"]) for app in apps["application"])
    assert apps["apps__hashcode"] == f"UP_{count}_"
    return count


@confman_only
@pytest.mark.check
@pytest.mark.races
class EurekaLargeListTest(unittest.TestCase):
    """Eureka lists above 4 MB, which a worker thread finishes from a copy of the instances."""

    def test_a_worker_thread_writes_the_same_instances_as_the_core_thread(self) -> None:
        with Node() as node:
            fill(node)
            apps = [json.loads(request(node, "GET", f"apps/APP{i}")[1])["application"]
                    for i in range(7)]
            for path in "apps", "apps/delta":
                plain = request(node, "GET", path)[1]
                self.assertEqual(json.loads(plain)["applications"]["application"], apps)
                self.assertEqual(count_instances(plain), INSTANCES)
                self.assertEqual(gzip.decompress(request(node, "GET", path, encoding="gzip")[1]),
                                 plain)
            self.assertIn("confman-encode", thread_names(node))

    def test_concurrent_requests_get_consistent_lists_while_instances_register(self) -> None:
        with Node() as node, concurrent.futures.ThreadPoolExecutor(12) as pool:
            fill(node)
            lists = [pool.submit(request, node, "GET", path, encoding="gzip")
                     for path in ("apps", "apps/delta") * 6]
            for number in range(INSTANCES, INSTANCES + 30):
                register(node, number)
            for future in lists:
                status, body = future.result()
                self.assertEqual(status, 200)
                self.assertGreaterEqual(count_instances(gzip.decompress(body)), INSTANCES)
            wait_until(lambda: count_instances(request(node, "GET", "apps")[1]) == INSTANCES + 30,
                       60, "the list has the new instances")

    def test_a_client_that_disconnects_does_not_hold_up_the_others(self) -> None:
        with Node() as node:
            fill(node)
            request_list_and_leave(node)
            self.assertEqual(count_instances(request(node, "GET", "apps")[1]), INSTANCES)

    def test_a_retry_gets_the_list_that_was_written_for_a_client_that_left(self) -> None:
        def retry_gets_the_first_list() -> bool:
            with Node() as node:
                fill(node)
                request_list_and_leave(node)
                register(node, INSTANCES)
                return count_instances(request(node, "GET", "apps")[1]) == INSTANCES

        # On a stalled machine the cached list can expire before the retry.
        self.assertTrue(any(retry_gets_the_first_list() for _ in range(3)))

    def test_a_list_above_the_response_limit_is_refused(self) -> None:
        with Node(args=["--answer-bytes-max", str(12 << 20)]) as node:
            fill(node)
            # XML needs five bytes for "&", so the copies fit into the limit but the list does not.
            for number in range(40):
                body = dict(instance=info("z", f"h{number}", metadata=dict(k="&" * 40000)))
                self.assertEqual(request(node, "POST", "apps/z", body)[0], 204)
            status, text = request(node, "GET", "apps", accept="application/xml")
            self.assertEqual((status, json.loads(text)["code"]), (413, "answer_too_large"))
            self.assertIn("request one application", json.loads(text)["detail"])
            self.assertEqual(count_instances(request(node, "GET", "apps")[1]), INSTANCES + 40)
