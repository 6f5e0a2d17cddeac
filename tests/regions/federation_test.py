"""What clients see of regions: forwarding, refusals, sessions, conflicts and discovery. The slower
cases are in tests/regions/region_clients_test.py."""
import base64
import contextlib
import http.client
import json
import os
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

import dns.message
import dns.query
import grpc

from lib.etcd_api import Api, pb
from lib.grpc_client import put_op
from lib.node import ServerTest, confman_only
from lib.regions import PATIENCE, SESSION, Federation, eventually, request


def events(region, path, last_id=None):
    """Server-sent events, each as a dictionary of its fields."""
    c = http.client.HTTPConnection("127.0.0.1", region.door.port, timeout=PATIENCE)
    with contextlib.closing(c):
        c.request("GET", "/v1/" + path, headers={"last-event-id": last_id} if last_id else {})
        event = {}
        for line in c.getresponse():
            name, _, value = line.decode().rstrip("\n").partition(": ")
            if name:
                event[name] = value
            elif event:
                yield event
                event = {}


def dig(region, name):
    a = dns.query.udp(dns.message.make_query(name, "A"), "127.0.0.1", PATIENCE, region.dns)
    return [record.address for records in a.answer for record in records]


@confman_only
class WithoutRegions(ServerTest):
    def test_levels_and_routes(self):
        def status(path, method="GET", body=None):
            a = request(self.node.port, method, "/v1/" + path, body)
            self.assertNotIn(SESSION, a.headers)
            return a.status
        for level in ("session", "home", "LOCAL_QUORUM", "bounded&max_staleness_ms=9000"):
            self.assertEqual(status("config?consistency=" + level), 200, level)
        self.assertEqual(status("config?consistency=GLOBAL_QUORUM"), 200)
        self.assertEqual(status("config?consistency=bounded"), 400)
        self.assertEqual((status("regions"), status("conflicts")), (200, 200))
        self.assertEqual(status("regions:share", "POST", dict(prefix="a/")), 404)
        self.assertEqual(status("regions:share", "POST", dict(prefix="a/", policy="x")), 400)
        self.assertEqual(status("regions/EU", "PUT"), 400)
        self.assertEqual(status("regions/eu", "PUT", dict(peers=["no port"])), 400)


class ThreeRegions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.all = cls.enterClassContext(Federation(eu=1, us=1, ap=1))
        cls.eu, cls.us, cls.ap = cls.all.join()
        for words in ("orders/ home", "carts/ replicated", "people/ replicated eu us"):
            cls.eu.cli("region", "share", *words.split())
        cls.all.settle()
        cls.us.cli("region", "share", "stock/", "home")
        cls.all.settle()

    def kv(self, region):
        return self.enterContext(contextlib.closing(Api(region.door.endpoint)))

    def refused(self, answer, status, code, text=""):
        self.assertEqual((answer.status, answer.json["code"]), (status, code), answer)
        self.assertIn(text, answer.json["detail"])


@confman_only
class Doors(ThreeRegions):
    def test_writes_go_to_the_home(self):
        a = self.us.do("PUT", "config/pool", dict(value=1))
        self.assertEqual((a.status, a.headers["x-confman-region"]), (201, "eu"))
        copy = self.ap.do("GET", "config/pool", x_confman_session=a.headers[SESSION])
        self.assertEqual((copy.json["value"], copy.headers["x-confman-region"]), (1, "ap"))
        self.assertIn("x-confman-age-ms", copy.headers)
        self.ap.do("PUT", "config/pool", dict(value=2), if_match=copy.headers["etag"])
        self.assertEqual(self.us.ask("PUT", "config/pool", dict(value=3), if_match="1").status, 412)
        self.us.do("PUT", "schemas/pool", dict(type="number", maximum=9))
        self.assertEqual(self.ap.ask("PUT", "config/pool", dict(value=10)).status, 422)
        home = self.us.do("GET", "config/pool?consistency=home")
        self.assertEqual((home.json["value"], home.headers["x-confman-region"]), (2, "eu"))

    def test_local_keys_stay(self):
        self.assertNotIn(SESSION, self.us.do("PUT", "keys/mine", "1").headers)
        self.all.settle()
        self.assertEqual(self.eu.ask("GET", "keys/mine").status, 404)

    def test_etcd_names_the_home(self):
        done = subprocess.run(["etcdctl", "--endpoints", self.us.door.endpoint, "put", "orders/1",
                               "x"], capture_output=True, text=True)
        self.assertIn("the home is eu", done.stderr)
        with self.assertRaisesRegex(grpc.RpcError, "orders/1 has its home in eu, stock/1 .* in us"):
            self.kv(self.eu).Txn(pb.TxnRequest(success=[put_op(b"orders/1"), put_op(b"stock/1")]))
        with self.assertRaisesRegex(grpc.RpcError, "local-1 is local"):
            self.kv(self.us).Txn(pb.TxnRequest(
                success=[put_op(b"orders/1"), put_op(b"local-1")]),
                                 metadata=[("consistency", "home")])
        self.assertEqual(self.eu.ask("GET", "keys/orders/1").status, 404)

    def test_grpc_metadata(self):
        _, call = self.kv(self.us).Put.with_call(pb.PutRequest(key=b"orders/2", value=b"x"),
                                                 metadata=[("consistency", "home")])
        token = dict(call.trailing_metadata())[SESSION]
        read = pb.RangeRequest(key=b"orders/2")
        self.assertEqual(self.kv(self.ap).Range(read, metadata=[(SESSION, token)]).count, 1)
        found = self.kv(self.ap).Range(read, metadata=[("consistency", "GLOBAL_QUORUM")])
        self.assertEqual(found.count, 1)
        a = request(self.ap.door.port, "POST", "/v3/kv/range",
                    dict(key=base64.b64encode(b"orders/2").decode()),
                    {"grpc-metadata-consistency": "home"})
        self.assertEqual((a.json["count"], a.headers["x-confman-region"]), ("1", "eu"))

    def test_global_quorum_for_users_roles_and_leases(self):
        def post(path):
            return request(self.ap.door.port, "POST", "/v3/%s?consistency=GLOBAL_QUORUM" % path, {})
        for path in "auth/user/list", "auth/role/list":
            self.assertEqual(post(path).status, 200)
        self.assertEqual(post("lease/leases").status, 200)

    def test_global_quorum_is_refused_for_locks_and_elections(self):
        name = dict(name="am9i")
        for path, body in (("lock/lock", name), ("election/campaign", name),
                           ("election/leader", name), ("election/proclaim", dict(leader=name))):
            a = request(self.ap.door.port, "POST", "/v3/%s?consistency=GLOBAL_QUORUM" % path, body)
            self.assertIn(b"requires shared keys", a.body, path)

    def test_command_line(self):
        session = ("--session", os.path.join(self.all.folder, "session"))
        self.us.cli("put", "orders/3", "three", *session)
        self.assertIn("three", self.ap.cli("get", "orders/3", *session))
        self.assertEqual(self.ap.cli("del", "orders/3", *session), "1\n")
        self.assertRegex(self.ap.cli("region", "status"), r"stock/ +home +us +eu us ap")
        self.assertIn("entries repaired: 0", self.ap.cli("region", "repair"))
        self.assertIn("region mars", self.ap.cli("region", "drain", "mars", status=1))
        self.eu.cli("region", "share", "own/", "home", "eu", "us")
        self.assertIn("ap is not one of", self.eu.cli("region", "home", "own/", "ap", status=1))

    def test_a_change_of_keys_names_a_write_that_another_region_has_listed(self):
        for key in "orders/seen", "carts/seen":
            self.eu.do("PUT", "keys/" + key, "one")
            self.us.sees(key, "one")
            seen, = self.us.get("keys?prefix=" + key)["items"]
            body = dict(changes=[dict(
                key_base64=base64.b64encode(key.encode()).decode(), op="delete",
                if_version=seen["version"], if_updated_at=seen["updated_at"])])
            self.us.do("POST", "keys", body)
            self.refused(self.us.ask("POST", "keys", body), 412, "precondition")

    def test_an_import_syncs_outside_the_home_region(self):
        source = os.path.join(self.all.folder, "spring")
        os.mkdir(source)
        for value in "12":
            with open(os.path.join(source, "shop.properties"), "w") as f:
                f.write("limit=" + value)
            self.assertIn("caught up", self.us.cli("import", "spring", source, "--below", "synced/",
                                                   "--until-caught-up"))

    def test_a_transaction_with_a_service_is_not_forwarded(self):
        a = self.us.ask("POST", "txn", dict(changes=[
            dict(key="joint", value=1), dict(kind="register", service="joint", port=80)]))
        self.refused(a, 409, "region_mixed", "is local")

    def test_residency(self):
        self.us.do("PUT", "keys/people/1", "x")
        self.eu.sees("people/1", "x")
        for method in ("GET", "PUT"):
            self.refused(self.ap.ask(method, "keys/people/1"), 421, "region_absent", "eu, us")
        self.assertIn("eu, us", self.ap.cli("get", "people/", "--prefix", status=1))

    def test_a_repeated_request_is_done_once(self):
        self.us.do("PUT", "keys/orders/once", "x", idempotency_key="a")
        for region in (self.ap, self.eu):
            again = region.ask("PUT", "keys/orders/once", "x", idempotency_key="a")
            self.refused(again, 409, "region_repeated", "revision")
        self.assertEqual(self.eu.do("GET", "keys/orders/once").headers["etag"], '"1"')

    def test_a_repeated_request_does_not_restore_a_deleted_user_or_role(self):
        for path, body in (("roles/once", {}), ("users/once", dict(roles=[]))):
            self.us.do("PUT", path, body, idempotency_key="a")
            self.eu.do("DELETE", path)
            for region in (self.us, self.eu):
                again = region.ask("PUT", path, body, idempotency_key="a")
                self.assertEqual(again.status, 409, again)
            self.assertEqual(self.eu.ask("GET", path).status, 404)

    def test_revisions_are_translated_or_refused(self):
        for i in range(20):
            self.us.do("PUT", "keys/ahead", str(i))
        token = self.us.do("PUT", "config/back", dict(value="old")).headers[SESSION]
        then = self.us.get("config/back", x_confman_session=token)["revision"]
        self.us.do("PUT", "config/back", dict(value="new"))
        self.refused(self.us.ask("POST", "rollback", dict(revision=then, key="back")),
                     421, "region_elsewhere", "give a time")
        self.us.do("PUT", "config/born", dict(value="since"))
        self.all.settle()
        self.us.do("POST", "rollback?consistency=local", dict(revision=then, keys=["back", "born"]))
        self.assertEqual(self.eu.ask("GET", "config/born").status, 404)
        self.assertEqual(self.eu.get("config/back")["value"], "old")

    def test_watch_tokens(self):
        token = next(events(self.eu, "watch?prefix=w"))["id"]
        self.assertRegex(token, r"^eu:\d+$")
        self.eu.do("PUT", "config/w", dict(value=1))
        same = events(self.eu, "watch?prefix=w", token)
        self.assertEqual([next(same)["event"] for _ in range(2)], ["ready", "put"])
        self.assertEqual([e["event"] for e in events(self.us, "watch?prefix=w", token)],
                         ["compacted"])
        other = events(self.us, "subscribe?prefix=w&revision=" + token)
        self.assertEqual([(e["event"], "id" in e) for _, e in zip(range(3), other)],
                         [("welcome", False), ("subscribed", False), ("compacted", True)])

    def test_sessions_and_conflicts_in_a_partition(self):
        self.us.do("PUT", "secrets/db", dict(data=dict(password="p")))
        self.all.settle()
        with self.all.without(self.eu):
            token = self.eu.do("PUT", "keys/carts/1", "first").headers[SESSION]
            self.refused(self.us.ask("GET", "keys/carts/1", x_confman_session=token),
                         412, "session_not_ready")
            self.refused(self.us.ask("GET", "keys/carts/1", x_confman_session=token[:-4]),
                         400, "session_token")
            self.refused(self.us.ask("GET", "keys/carts/1?consistency=bounded&max_staleness_ms=9"),
                         503, "region_stale", "of eu")
            self.us.do("PUT", "keys/local", "goes on", x_confman_session=token)
            self.us.do("PUT", "keys/carts/1", "second")
            self.assertEqual(self.ap.get("secrets/db")["data"], dict(password="p"))
            self.assertIn("carts/1", self.eu.cli("region", "what-if-lost", "eu"))
        self.assertEqual(self.ap.do("GET", "keys/carts/1", x_confman_session=token).body, b"second")
        for policy, kept in (("first-writer", "lost"), ("home:us", "won"), ("siblings", "both")):
            [c] = self.ap.get("conflicts?prefix=carts/&preview=" + policy)["items"]
            self.assertEqual((c["value"], c["lost"]["region"], c["would_keep"]),
                             ("first", "eu", kept))
        self.assertIn('"first"', self.us.cli("region", "conflicts"))
        self.ap.cli("region", "restore", c["id"])
        self.us.sees("carts/1", "first")
        [kept] = self.ap.get("conflicts")["items"]
        self.assertEqual((kept["why"], kept["value"]), ("replaced", "second"))
        self.ap.cli("region", "discard", kept["id"])
        self.assertIn("has changed", self.us.cli("region", "restore", c["id"], status=1))
        self.us.cli("region", "discard", c["id"])

    def test_mass_deletion(self):
        kv = self.kv(self.eu)
        for i in range(0, 10500, 125):
            kv.Txn(pb.TxnRequest(success=[put_op(b"orders/m/%05d" % k) for k in range(i, i + 125)]))
        delete = ("del", "--prefix", "orders/m/")
        self.assertIn("confirm_deletions=10500", self.us.cli(*delete, status=1))
        self.assertIn("add --confirm-deletions",
                      self.us.cli(*delete, "--confirm-deletions", "10499", status=1))
        self.assertEqual(self.us.cli(*delete, "--confirm-deletions", "10500"), "10500\n")
        self.all.settle()
        self.assertEqual(self.ap.get("keys?prefix=orders/m/")["items"], [])

    def test_dry_runs_do_not_count_as_deletions(self):
        kv = self.kv(self.ap)
        for i in range(0, 750, 125):
            kv.Txn(pb.TxnRequest(success=[put_op(b"carts/d/%03d" % k) for k in range(i, i + 125)]))
        self.ap.cli("del", "--prefix", "carts/d/", "--dry-run")
        self.assertEqual(self.ap.cli("del", "--prefix", "carts/d/"), "750\n")

    def test_discovery_fails_over_and_comes_back(self):
        def register(region, host):
            return region.do("POST", "register", dict(
                service="web", host=host, port=80, ttl_s=3600, metadata=dict(at=region.name))).json

        def hosts(query=""):
            return [i["host"] for i in self.eu.get("services/web" + query)]
        mine = register(self.eu, "10.0.0.1")["instance_id"]
        register(self.us, "10.1.0.1")
        eventually(lambda: hosts("?region=*") == ["10.0.0.1", "10.1.0.1"])
        pushed = (json.loads(e["data"]) for e in
                  events(self.eu, "subscribe?topic=services&service=web")
                  if e["event"] == "services")
        self.assertEqual(next(pushed)["up"][0]["host"], "10.0.0.1")
        for out, host in ((True, "10.1.0.1"), (False, "10.0.0.1")):
            self.eu.cli("service", "maintenance", mine, "on" if out else "off")
            self.assertEqual((hosts(), dig(self.eu, "web.service.consul")), ([host], [host]))
            self.assertEqual(dig(self.eu, "web.service.eu.consul"), [] if out else [host])
            news = next(pushed)
            self.assertEqual((news["full"], [i["host"] for i in news["up"]]), (True, [host]))
        [far] = self.eu.get("services/web?region=us")
        self.assertEqual((far["id"][:3], far["region"], far["metadata"]),
                         ("us:", "us", {"at": "us"}))
        self.assertEqual(dig(self.eu, "web.service.us.consul"), ["10.1.0.1"])
        self.assertEqual(dig(self.eu, "web.service.us.dc.consul"), ["10.1.0.1"])
        self.assertEqual(self.eu.get("services?region=*"), ["web"])
        [entry] = request(self.eu.consul, "GET", "/v1/health/service/web?dc=us&passing").json
        self.assertEqual((entry["Service"]["Address"], entry["Node"]["Datacenter"]),
                         ("10.1.0.1", "us"))
        self.assertCountEqual(request(self.eu.consul, "GET", "/v1/catalog/datacenters").json,
                              ["eu", "us", "ap"])
        self.assertEqual(request(self.eu.consul, "PUT", "/v1/kv/a?dc=us", "x").status, 200)
        self.assertEqual(request(self.eu.consul, "GET", "/v1/kv/a?datacenter=us&raw").body, b"x")


@confman_only
class Faults(unittest.TestCase):
    def test_a_quorum_put_that_may_yet_be_written_says_so(self):
        """Two puts are proposed and cannot be committed: the follower's loses its connection, and
        the leader's times out. A second run would end with "no leader", that is, not written."""
        both = self.enterContext(Federation(["--election-timeout-ms", "2000"], eu=2))
        [eu] = both.join()
        eu.cli("region", "share", "r/", "replicated")
        follower, leader = sorted(eu.members, key=lambda m: m.metrics()["etcd_server_is_leader"])
        api = self.enterContext(contextlib.closing(leader.api()))
        pool = self.enterContext(ThreadPoolExecutor())

        def by_rest():
            return request(follower.port, "PUT", "/v1/keys/r/k?consistency=GLOBAL_QUORUM", "v")

        def by_grpc():
            return api.Put(pb.PutRequest(key=b"r/k", value=b"v"), timeout=PATIENCE,
                           metadata=[("consistency", "GLOBAL_QUORUM")])
        eventually(lambda: by_rest().status < 300)
        by_grpc()
        forwarded = follower.metrics()["confman_forwarded_writes_total"]
        both.proxy.tell("cut", leader.number, follower.number)
        lost, late = pool.submit(by_rest), pool.submit(by_grpc)
        eventually(lambda: follower.metrics()["confman_forwarded_writes_total"] > forwarded)
        both.proxy.tell("reset", leader.number, follower.number)
        with self.subTest("lost"):
            self.assertEqual(lost.result().json["code"], "quorum_unknown")
        with self.assertRaisesRegex(grpc.RpcError, "Idempotency-Key"):
            late.result()

    def test_compaction_waits_for_a_comparison_unless_room_is_short(self):
        both = self.enterContext(Federation(["--region-log-bytes", "4096"], eu=1, us=1))
        eu, us = both.join()
        eu.cli("region", "share", "r/", "replicated")
        both.settle()
        us.door.stop()
        for _ in range(4):
            eu.do("PUT", "keys/r/k", "v" * 100000)
        eventually(lambda: eu.door.metrics()["confman_region_outbox_bytes"] <= 4096)
        ways = [(eu.door.number, us.door.number), (us.door.number, eu.door.number)]

        def write():
            return us.do("PUT", "keys/local", "v").json["revision"]

        def compact(revision):
            return request(us.door.port, "POST", "/v3/kv/compaction",
                           dict(revision=revision)).status

        def held_after_a_step():
            """One way is open at a time, so the comparison cannot end between two looks."""
            ways.reverse()
            both.proxy.tell("cut", *ways[0])
            both.proxy.tell("mend", *ways[1])
            return compact(write()) == 503

        def restart(*args):
            us.door.stop()
            us.door.args += args
            us.door.start().wait_ready()
        eu.door.pause()
        said = both.proxy.bytes().get(ways[1], 0)
        restart()
        eventually(lambda: both.proxy.bytes().get(ways[1], 0) > said, "us has dialled")
        both.proxy.tell("cut", *ways[0])
        eu.door.resume()
        eventually(held_after_a_step)
        eu.door.kill()
        newest = write()
        self.assertEqual(compact(newest), 503)
        self.assertGreaterEqual(us.door.metrics()["confman_region_compactions_held_total"], 2)
        restart("--store-bytes-max=1")
        self.assertEqual(compact(newest), 200)
        us.door.args.pop()
        restart()
        self.assertEqual(compact(write()), 503)
        us.cli("region", "remove", "eu", "--force")
        eventually(lambda: compact(write()) == 200)
