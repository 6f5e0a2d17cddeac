"""Service discovery and the mesh's CA across regions, when a region is missing, late, drained or
rejoining."""
import contextlib
import re
import tempfile
import unittest
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import dns.message
import dns.query
import dns.rcode
import grpc
import pytest
from cryptography import x509

from lib.http_client import Http
from lib.mesh_kit import ENDPOINTS, Stream, values
from lib.regions import PATIENCE, Federation, eventually, request
from lib.threads import thread_names

pytestmark = [pytest.mark.cluster, pytest.mark.check]

FOUND, NODATA = ("NOERROR", ["127.0.0.1"]), ("NOERROR", list[str]())


# Service discovery across regions, when the copy of a catalog is missing, late or frozen.


def register(region, service, port=80, **more):
    return region.do("POST", "register", dict(service=service, host="127.0.0.1", port=port,
                                              ttl_s=0, **more)).json["instance_id"]


def dig(region, name):
    a = dns.query.udp(dns.message.make_query(name + ".consul", "A"), "127.0.0.1", PATIENCE,
                      region.dns)
    return dns.rcode.to_text(a.rcode()), [r.address for records in a.answer for r in records]


def ports(region, lookup):
    a = region.ask("GET", "services/" + lookup)
    return sorted(i["port"] for i in a.json) if a.status == 200 else a.json["code"]


def endpoints(region, service):
    with grpc.insecure_channel(region.door.endpoint) as channel, \
            contextlib.closing(Stream(channel)) as stream:
        [assignment] = stream.fetch(ENDPOINTS, "default/" + service).values()
        return values(assignment, 2, 2, 1, 1, 1, 3)


def remove_with_service(region, observer):
    register(region, "web")
    eventually(lambda: ports(observer, "web") == [80])
    region.cli("region", "remove", region.name)
    eventually(lambda: ports(observer, "web?region=" + region.name) == "region_unknown")


def is_waiting_for_region(region):
    try:
        return b"added as a region" in request(region.door.port, "GET", "/health/ready").body
    except OSError:
        return False


@contextlib.contextmanager
def with_geodns(**sizes):
    with tempfile.NamedTemporaryFile("w") as geo_map:
        print("default", *sizes, file=geo_map, flush=True)
        with Federation(["--geo-map", geo_map.name], **sizes) as federation:
            yield federation


class Joined(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.all = cls.enterClassContext(with_geodns(eu=1, us=1, ap=1))
        cls.eu, cls.us, cls.ap = cls.all.join()
        eventually(lambda: all(ports(r, "web?region=ap") == [] for r in cls.all.regions))

    def test_a_route_can_follow_its_registration_at_once(self):
        def route(tag):
            return self.us.ask("PUT", "config/mesh/traffic/default/split?environment=mesh", dict(
                value=dict(subsets=dict(new=dict(tag=tag)), routes=[dict(to=dict(new=100))])))
        self.assertEqual(route("v1").json["code"], "route_nowhere")
        register(self.us, "split", tags=["v1"])
        self.assertEqual(route("v1").status, 201)

    def test_failing_instances_and_maintenance(self):
        request(self.eu.consul, "PUT", "/v1/agent/service/register",
                dict(Name="down", Address="127.0.0.1", Port=81, Check=dict(TTL="1h")))
        paused = register(self.eu, "paused")
        self.eu.cli("service", "maintenance", paused, "on")
        eventually(lambda: all(ports(self.us, s + "?region=eu&health=any") in ([80], [81])
                               and not ports(self.us, s) for s in ("down", "paused")))
        for r in self.eu, self.us:
            self.assertEqual([dig(r, "down.service"), dig(r, "paused.service")], [NODATA] * 2)
            self.assertEqual([dig(r, "down.geo"), dig(r, "paused.geo")], [FOUND] * 2)
            self.assertEqual([endpoints(r, "down"), endpoints(r, "paused")], [[81], []])
        self.eu.cli("service", "maintenance", paused, "off")
        eventually(lambda: endpoints(self.us, "paused") == [80])

    def test_a_drained_region_publishes_its_instances(self):
        ids = {1: register(self.us, "web", 1), 2: register(self.ap, "web", 2)}
        eventually(lambda: ports(self.eu, "web?region=*") == [1, 2])
        [port] = ports(self.eu, "web")
        nearest, other_port = (self.us, 2) if port == 1 else (self.ap, 1)
        lookup = "web?region=" + nearest.name
        bounded = lookup + "&max_staleness_ms=3000"
        nearest.cli("region", "drain", nearest.name)
        register(nearest, "web", 3)
        eventually(lambda: ports(self.eu, "web") == endpoints(self.eu, "web") == [other_port])
        eventually(lambda: ports(self.eu, bounded) == [port, 3])
        nearest.cli("service", "deregister", ids[port])
        eventually(lambda: ports(self.eu, bounded) == [3])
        nearest.door.kill()
        nearest.door.start()
        self.all.ready()
        register(nearest, "web", 4)
        eventually(lambda: ports(self.eu, bounded) == [3, 4])
        nearest.cli("region", "rejoin")


class Incomplete(unittest.TestCase):
    def test_a_joining_region_does_not_deny_remote_services(self):
        pool = self.enterContext(ThreadPoolExecutor())
        federation = self.enterContext(with_geodns(eu=1, us=1))
        eu, us = federation.ready()
        register(eu, "far")
        register(us, "near")
        request(us.consul, "POST", "/v1/query", dict(Name="q", Service=dict(Service="near")))
        eu.cli("region", "add", "eu", "--peer", eu.peers[0])
        eventually(lambda: eu.count("confman/catalog/"))
        # The delay leaves time to cut the link between the region table and the data.
        federation.proxy.tell("delay", eu.door.number, us.door.number, 200)
        pool.submit(eu.cli, "region", "add", "us", "--peer", us.peers[0])
        eventually(lambda: ports(us, "far?region=eu") != "region_unknown")
        with federation.without(us):
            held = pool.submit(request, us.consul, "GET", "/v1/health/service/far?dc=eu")
            for lookup in "far", "far?region=eu", "far?region=*":
                self.assertIn(ports(us, lookup), ("unhealthy", [80]), lookup)
            for name in "far.service", "far.service.eu", "far.geo":
                self.assertIn(dig(us, name), (("SERVFAIL", []), FOUND), name)
            with contextlib.suppress(grpc.RpcError):
                self.assertEqual(endpoints(us, "far"), [80])
            self.assertEqual([ports(us, "near"), ports(us, "near?region=us")], [[80], [80]])
            for name in "near.service", "near.service.us", "near.geo", "q.query":
                self.assertEqual(dig(us, name), FOUND, name)
            for path in "health/service/near", "query/q/execute":
                self.assertIn(b'"Port":80', request(us.consul, "GET", "/v1/" + path).body)
            mesh = us.ask("GET", "mesh")
            self.assertTrue(mesh.status == 503 or ports(us, "far") == [80], mesh)
        self.assertIn(ports(eu, "near?region=us&max_staleness_ms=3000"), ("region_stale", [80]))
        self.assertTrue(held.result().status >= 500 or held.result().json)
        self.assertEqual([ports(us, "far"), endpoints(us, "far")], [[80], [80]])

    def test_a_rejoin_brings_back_no_deregistered_instance(self):
        def is_back():
            self.assertIn(ports(eu, "web"), ("unhealthy", [], [1]))
            self.assertNotEqual(dig(eu, "gone.service"), FOUND)
            return ports(eu, "web?region=us") == ports(eu, "same") == [1]
        eu, us = self.enterContext(Federation(eu=1, us=1)).join()
        ids = [register(us, *i) for i in (("web", 2), ("gone", 2), ("web", 1), ("same", 1))]
        eventually(lambda: ports(eu, "web") == [1, 2] and eu.count("confman/catalog/us/") == 3)
        eu.cli("region", "remove", "us")
        eventually(lambda: ports(eu, "web?region=us") == ports(us, "web?region=eu")
                   == "region_unknown")
        removed = dig(us, "web.service.eu"), dig(us, "same.service")
        for instance in ids[:2]:
            us.cli("service", "deregister", instance)
        us.cli("region", "rejoin")
        for region in "us", "*":
            self.assertIn(ports(eu, "web?max_staleness_ms=3000&region=" + region),
                          ("region_stale", "unhealthy", [1]))
        eventually(is_back)
        self.assertEqual(removed, (("SERVFAIL", []), FOUND))

    def test_a_follower_finds_a_rejoined_region_through_a_third_one(self):
        federation = self.enterContext(Federation(eu=1, us=1, ap=2))
        eu, us, ap = federation.join()
        ap.door = min(ap.members, key=lambda m: m.metrics()["etcd_server_is_leader"])
        remove_with_service(us, ap)
        for a, b in (us, ap), (ap, us):
            federation.proxy.tell("cut", a.door.number, b.door.number)
        us.cli("region", "rejoin")
        eventually(lambda: ports(eu, "web") == ports(ap, "web") == [80])

    def test_a_member_that_missed_a_rejoin_does_not_wait_for_the_region(self):
        federation = self.enterContext(Federation(eu=3, us=1))
        eu, us = federation.join()
        late, _, leader = sorted(eu.members, key=lambda m: m.metrics()["etcd_server_is_leader"])
        eu.door = late
        remove_with_service(us, eu)
        for other in set(federation.members) - {late}:
            federation.proxy.tell("cut", other.number, late.number)
        eu.door = leader
        us.cli("region", "rejoin")
        eventually(lambda: ports(eu, "web") == [80])
        us.door.kill()
        eventually(lambda: "age_ms" in eu.get("services/web")[0])
        federation.proxy.tell("heal")
        eu.door = late
        eventually(lambda: ports(eu, "web") == [80])

    def test_a_removal_and_a_rejoin_do_not_interrupt_other_failovers(self):
        def has_ap():
            for _ in range(50):
                self.assertEqual(dig(us, "pay.service"), FOUND)
            return ports(us, "web?region=ap") == []
        eu, us, ap = self.enterContext(Federation(eu=1, us=1, ap=1)).join()
        pool = self.enterContext(ThreadPoolExecutor(8))
        list(pool.map(lambda port: register(eu, "many", port), range(1, 1501)))
        register(eu, "pay")
        eventually(lambda: ports(us, "pay") == [80] and has_ap())
        for words, wanted in (("remove", "ap"), False), (("rejoin",), True):
            step = pool.submit(ap.cli, "region", *words)
            assert any(has_ap() == wanted for _ in range(5000))
            step.result()

    def test_the_index_of_a_reloaded_copy_is_not_in_the_future(self):
        def index(lookup):
            a = request(us.consul, "GET", "/v1/health/service/" + lookup)
            return int(a.headers["x-consul-index"])
        eu, us = self.enterContext(Federation(eu=1, us=1)).join()
        for n in range(30):
            register(eu, f"web{n}")
        eventually(lambda: us.count("confman/catalog/eu/") == 30)
        register(eu, "api")  # The newest key is loaded first.
        eventually(lambda: ports(us, "api") == [80])
        us.door.kill()
        us.door.start().wait_ready(PATIENCE)
        remote = index("web9?dc=eu")
        register(us, "later")
        self.assertLess(remote, index("later"))

    def test_the_service_list_shows_a_deletion_before_a_restart(self):
        def services(more=""):
            a = request(us.consul, "GET", "/v1/catalog/services?dc=eu" + more)
            return sorted(a.json), int(a.headers["x-consul-index"])
        eu, us = self.enterContext(Federation(eu=1, us=1)).join()
        request(eu.consul, "PUT", "/v1/agent/service/register", dict(Name="gone"))
        eventually(lambda: services()[0] == ["gone"])
        register(eu, "kept")
        eventually(lambda: services()[0] == ["gone", "kept"])
        _, seen = services()
        request(eu.consul, "PUT", "/v1/agent/service/deregister/gone")
        eventually(lambda: services()[0] == ["kept"])
        us.door.kill()
        us.door.start().wait_ready(PATIENCE)
        names, index = services(f"&index={seen}&wait=1s")
        self.assertEqual(names, ["kept"])
        self.assertGreater(index, seen)
        register(us, "unrelated")
        self.assertEqual(services(), (names, index))

    def test_a_worker_thread_takes_over_an_expensive_filter(self):
        def lookup(route, pattern):
            condition = urllib.parse.quote(f'ServiceMeta.a matches "{pattern}" or ServicePort == 2')
            a = request(us.consul, "GET", f"/v1/catalog/{route}?dc=eu&filter={condition}")
            return a.json, a.headers["x-consul-index"]
        eu, us = self.enterContext(Federation(eu=1, us=1)).join()
        for port in 1, 2:
            request(eu.consul, "PUT", "/v1/agent/service/register",
                    dict(Name="web", ID=f"web{port}", Port=port, Meta={"a": "a" * 500 + "!"}))
        eventually(lambda: ports(us, "web") == [1, 2])
        for route in "service/web", "services":
            self.assertEqual(len(lookup(route, "^a+$")[0]), 1)
            eventually(lambda: lookup(route, "^a*a*.[bc]") == lookup(route, "^a+$"))
        self.assertIn("confman-encode", thread_names(us.door))

    def test_a_waiting_query_is_checked_again_after_the_copies_are_reloaded(self):
        eu, us, _ = self.enterContext(Federation(eu=1, us=1, ap=1)).join()
        path = "/v1/catalog/services?dc=eu"
        eventually(lambda: ports(us, "web?region=ap") == [])
        seen = int(request(us.consul, "GET", path).headers["x-consul-index"])
        waiting = Http(us.consul).send("GET", f"{path}&index={seen}&wait=10m")
        us.do("PUT", "keys/unrelated", "1")
        eu.cli("region", "remove", "ap")
        self.assertEqual(waiting.result()[0], 200)
        self.assertGreater(int(waiting.read().headers["x-consul-index"]), seen)

    def test_waiting_queries_fail_when_either_region_is_removed(self):
        eu, us = self.enterContext(Federation(eu=1, us=1)).join()
        waiting, port = [], dict(eu=81, us=82)
        for region in (eu, us):
            register(region, "web", port[region.name])
        for here, there in ((eu, us), (us, eu)):
            eventually(lambda: ports(here, "web?region=" + there.name))
            for route in ("health/service/web", "catalog/service/none", "catalog/services"):
                path = f"/v1/{route}?dc={there.name}"
                seen = request(here.consul, "GET", path).headers["x-consul-index"]
                query = Http(here.consul).send("GET", f"{path}&index={seen}&wait=10m")
                waiting.append((query, here, path))
        eu.cli("region", "remove", "us")
        for query, here, path in waiting:
            answer = query.result()
            if answer[0] != 500:  # A late catalog update woke the query before the removal.
                self.assertEqual(answer[0], 200)
                self.assertNotRegex(str(answer[1]), r"Port\W+%d" % port[here.name])
                eventually(lambda: request(here.consul, "GET", path).status == 500)

    def test_a_member_without_a_quorum_reports_the_age(self):
        eu, us = self.enterContext(Federation(eu=1, us=2)).join()
        register(eu, "web")
        eventually(lambda: ports(us, "web") == [80])
        us.members[1].kill()
        register(eu, "web", 81)
        eventually(lambda: "age_ms" in us.get("services/web")[0])

    def test_a_key_that_has_not_arrived_is_not_called_invalid(self):
        def lookup(token):
            a = us.ask("GET", "services/web?health=any", authorization="Bearer " + token)
            return a.status if a.status == 200 else a.json["code"]
        eu, us = self.enterContext(Federation(eu=1, us=1)).ready()
        eu.cli("role", "grant", "app", "--services", "default", "--verbs", "read")
        eu.cli("service-account", "set", "app", "--roles", "app")
        key = eu.cli("service-account", "key", "add", "app").split()[0]
        for n in range(40):  # The copy of these separates the account from its role.
            eu.do("POST", "txn", dict(changes=[dict(key=f"{n}/{i}", value="x" * 1000)
                                               for i in range(100)]))
        for r in eu, us:
            r.cli("user", "add", "root:secret")
            r.cli("user", "grant-role", "root", "root")
            r.cli("auth", "enable")
        self.assertEqual(lookup(key), "auth_token")
        us.door.kill()
        us.door.args += ["--await-region"]
        us.door.start()
        eventually(lambda: is_waiting_for_region(us))
        self.assertEqual(lookup(key), "region_joining")
        self.assertEqual(us.ask("GET", "mesh/trust").json["code"], "region_joining")
        pool = self.enterContext(ThreadPoolExecutor(1))
        steps = [pool.submit(eu.cli, "region", "add", r.name, "--peer", r.peers[0],
                             "--user", "root:secret") for r in (eu, us)]
        while not steps[-1].done():
            self.assertIn(lookup(key), ("region_joining", "unhealthy", 200))
        for step in steps:
            step.result()
        eventually(lambda: lookup(key) == 200)
        eventually(lambda: lookup(key[:-8] + "a" * 8) == "auth_token")


SERIAL = "1a" * 16


def revoked(region, after=0):
    """For each revocation list that a sidecar would get, whether it contains SERIAL."""
    text = region.ask("GET", f"mesh/trust?after={after}").json.get("crl", "")
    return [int(SERIAL, 16) in [r.serial_number for r in x509.load_pem_x509_crl(pem.encode())]
            for pem in re.findall("-----BEGIN.*?END X509 CRL-----", text, re.S)]


class Revocation(unittest.TestCase):
    """The mesh's CA while a region is drained, unreachable or rejoining."""

    def setUp(self):
        self.all = self.enterContext(Federation(eu=1, us=1))
        self.eu, self.us = self.all.join()
        self.eu.cli("mesh", "init")
        eventually(lambda: revoked(self.eu) == revoked(self.us) == [False] * 3)

    def test_a_drained_region_revokes_and_rotates(self):
        self.eu.cli("region", "drain", "us")
        self.assertIn("drained", self.us.cli("mesh", "revoke", SERIAL, "--local", status=1))
        self.eu.cli("mesh", "revoke", SERIAL)
        eventually(lambda: revoked(self.eu) == revoked(self.us) == [True] * 3)
        self.eu.cli("mesh", "rotate")
        eventually(lambda: revoked(self.eu) == [True] * 6)

    def test_the_issuing_region_is_down(self):
        self.eu.door.kill()
        version = self.us.get("mesh/trust")["version"]
        self.us.cli("mesh", "revoke", SERIAL, "--local")
        self.assertEqual(revoked(self.us, version), [True] * 3)

    def test_a_conflict_on_the_record_of_a_region_can_be_discarded(self):
        with self.all.without(self.us):
            self.us.cli("mesh", "revoke", SERIAL, "--local")
            self.eu.cli("region", "remove", "us", "--force")
            self.all.proxy.tell("heal")
            eventually(lambda: self.us.ask("GET", "config/k").status == 421)
            self.us.cli("region", "rejoin")
        eventually(lambda: revoked(self.eu) == revoked(self.us) == [True] * 3)
        eventually(lambda: self.us.get("conflicts?prefix=confman/mesh/ca/")["items"][0]
                   ["superseded"])
        self.assertIn("restored: 0, left: 0", self.eu.cli("region", "restore-all", "us"))
        eventually(lambda: not self.us.get("conflicts")["items"])
        self.assertEqual(revoked(self.eu), [True] * 3)

    def test_a_rejoining_region_brings_back_no_old_list(self):
        def is_back():
            lists = revoked(self.eu)
            self.assertNotIn(False, lists)
            return len(lists) == 3
        self.eu.cli("region", "drain", "us")
        self.eu.cli("region", "remove", "us")
        eventually(lambda: len(revoked(self.eu)) == 2)
        self.eu.cli("mesh", "revoke", SERIAL)
        with ThreadPoolExecutor() as pool:
            rejoin = pool.submit(self.us.cli, "region", "rejoin")
            eventually(is_back)
            rejoin.result()
