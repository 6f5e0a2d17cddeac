"""The door for Consul's clients, by Debian's python3-consul and by hand."""
import base64
import gzip
import json
import threading
import unittest

import consul

from lib.cluster import Cluster
from lib.consul import consul_node
from lib.node import confman_only, free_port, wait_until
from lib.setups import Backend
from lib.web import curl

SOON = 30       # seconds; a query that is not woken waits for 5 minutes


class Waiting(threading.Thread):
    """A query on its way; result() is its answer."""

    def __init__(self, ask):
        super().__init__(daemon=True)
        self.ask, self.answer = ask, None
        self.start()

    def run(self):
        self.answer = self.ask()

    def result(self, seconds=SOON):
        self.join(seconds)
        assert not self.is_alive(), "it still waits"
        return self.answer


def checked_host(backend, status):
    """What a client says of a host; members are to check it."""
    return dict(Node="checked", Address="127.0.0.1",
                Service=dict(Service="checked", Port=backend.port),
                Check=dict(Name="http", ServiceID="checked", Status=status, Definition=dict(
                    HTTP="http://127.0.0.1:%d/" % backend.port, Interval="100ms")))


@confman_only
class ConsulTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = consul_node(args=["--probe-allow", "127.0.0.0/8"])
        cls.node.start()
        cls.client = consul.Consul(port=cls.node.consul_port)
        cls.api = cls.node.consul_api

    @classmethod
    def tearDownClass(cls):
        cls.node.close()

    def ports(self, name, **more):
        return sorted(one["Service"]["Port"] for one in
                      self.client.health.service(name, **more)[1])

    def wait_for(self, path, answer):
        """A query that waits for another answer than this one."""
        mark = "&" if "?" in path else "?"
        waiting = Waiting(lambda: self.api.ask(
            "GET", "%s%sindex=%s&wait=5m" % (path, mark, answer.headers["x-consul-index"])))
        self.assertRaises(AssertionError, waiting.result, 0.3)
        return waiting

    # ---- services ----

    def test_durations_fit_into_go(self):
        check = dict(Name="c", Definition=dict(TCP=self.node.endpoint, Interval="1h",
                                               Timeout=2 ** 63 - 1))
        answer = self.api.ask("PUT", "catalog/register",
                              dict(Node="long", Address="127.0.0.1", Check=check))
        self.assertEqual(answer.status, 200, answer)
        self.addCleanup(self.api.put, "catalog/deregister", dict(Node="long"))
        self.assertEqual(
            self.api.get("health/node/long")[0]["Definition"]["Timeout"], "2562047h47m16.854s")

    def test_python_consul_registers_and_finds(self):
        agent = self.client.agent
        self.assertTrue(agent.service.register(
            "shop", "shop-1", address="10.0.0.7", port=81, tags=["v1"],
            check=consul.Check.ttl("1h")))
        self.assertEqual(self.ports("shop"), [81])
        self.assertEqual(self.ports("shop", passing=True), [])
        self.assertTrue(agent.check.ttl_pass("service:shop-1", "fine"))
        self.assertEqual(self.ports("shop", passing=True, tag="V1"), [81])
        self.assertEqual(agent.services()["shop-1"]["Address"], "10.0.0.7")
        self.assertEqual(agent.checks()["service:shop-1"]["Status"], "passing")
        self.assertEqual(self.client.catalog.services()[1]["shop"], ["v1"])
        self.assertTrue(agent.service.maintenance("shop-1", True, "disk"))
        self.assertEqual(self.ports("shop", passing=True), [])
        self.assertTrue(agent.service.maintenance("shop-1", False))
        self.assertTrue(agent.service.deregister("shop-1"))
        self.assertEqual(self.ports("shop"), [])

    def test_a_change_wakes_those_who_wait_for_it(self):
        self.api.register("woken", Port=80)
        self.api.register("other", Port=80)
        waits = [
            self.wait_for("health/service/" + name, self.api.ask("GET", "health/service/" + name))
            for name in ("woken", "other", "missing")]
        self.api.register("woken", Port=81)
        self.assertEqual(waits[0].result().json[0]["Service"]["Port"], 81)
        self.api.register("missing", Port=80)
        self.assertEqual(len(waits[2].result().json), 1)
        self.assertTrue(waits[1].is_alive())
        self.api.register("other", Port=81)
        self.assertEqual(waits[1].result().json[0]["Service"]["Port"], 81)

    def test_the_same_again_wakes_nobody(self):
        self.api.register("same", Port=80, Tags=["a"])
        before = self.api.ask("GET", "health/service/same")
        waiting = self.wait_for("health/service/same", before)
        self.api.register("same", Port=80, Tags=["a"])
        timed_out = self.api.ask(
            "GET", "health/service/same?wait=100ms&index=" + before.headers["x-consul-index"])
        self.assertEqual((timed_out.headers["x-consul-index"], timed_out.json),
                         (before.headers["x-consul-index"], before.json))
        self.api.register("same", Port=80, Tags=["b"])
        self.assertEqual(waiting.result().json[0]["Service"]["Tags"], ["b"])

    def test_an_index_from_elsewhere_does_not_wait(self):
        for index in (99999999999, 2 ** 63 - 1, 2 ** 64 - 1):
            answer = self.api.ask("GET", "health/service/none?wait=5m&index=%d" % index)
            self.assertLess(int(answer.headers["x-consul-index"]), 2 ** 63 - 1)

    def test_changes_do_not_delay_the_answer_to_an_index_from_elsewhere(self):
        for path, change in (("health/service/busy", lambda n: self.api.register("busy", Port=n)),
                             ("kv/busy", lambda n: self.client.kv.put("busy", str(n)))):
            waiting = Waiting(lambda: self.api.ask("GET", path + "?index=99999999999"))
            for n in range(1, 100):
                change(n)
                waiting.join(0.05)
                if not waiting.is_alive():
                    break
            self.assertFalse(waiting.is_alive(), path)

    def test_an_index_from_elsewhere_only_rises(self):
        def index(answer):
            return int(answer.headers["x-consul-index"])
        for i, path in enumerate(("health/service/rises0", "catalog/services")):
            plain = self.api.ask("GET", path)
            ahead = self.api.ask("GET", "%s?wait=5m&index=%d" % (path, index(plain) + 300))
            self.assertGreater(index(ahead), index(plain) + 300)
            self.assertEqual((ahead.json, index(self.api.ask("GET", path))),
                             (plain.json, index(plain)))
            self.assertEqual(
                index(self.api.ask("GET", "%s?wait=10ms&index=%d" % (path, index(ahead)))),
                index(ahead))
            waiting = self.wait_for(path, ahead)
            self.assertRaises(AssertionError, waiting.result, 0.3)
            self.api.register("rises%d" % i, Port=80)
            changed = waiting.result()
            self.assertGreater(index(changed), index(ahead))
            self.assertEqual(changed.json, self.api.get(path))
            again = self.api.ask("GET", "%s?wait=5m&index=%d" % (path, index(changed) + 1))
            self.assertGreater(index(again), index(changed) + 1)

    def test_one_instance_is_asked_for_by_its_hash(self):
        self.api.register("hashed", Port=80)
        told = self.api.ask("GET", "agent/service/hashed").headers["x-consul-contenthash"]
        waiting = Waiting(lambda: self.api.ask("GET", "agent/service/hashed?wait=5m&hash=" + told))
        self.assertRaises(AssertionError, waiting.result, 0.3)
        self.api.register("hashed", Port=99)
        self.assertEqual(waiting.result().json["Port"], 99)
        self.assertEqual(self.api.get("agent/service/hashed?hash=x")["Port"], 99)

    def test_large_answers_are_compressed_for_who_takes_it(self):
        for i in range(5):
            self.api.register("wide", Port=80 + i, ID="wide-%d" % i)
        plain = self.api.ask("GET", "health/service/wide")
        zipped = self.api.ask("GET", "health/service/wide", headers={"Accept-Encoding": "gzip"})
        self.assertNotIn("content-encoding", plain.headers)
        self.assertEqual(zipped.headers["content-encoding"], "gzip")
        self.assertEqual(gzip.decompress(zipped.body), plain.body)

    def test_what_is_not_offered_says_so(self):
        for path in ("connect/ca/roots", "acl/tokens", "operator/raft/configuration"):
            answer = self.api.ask("GET", path)
            self.assertEqual(answer.status, 501)
            self.assertIn(path, answer.body.decode())
        self.assertEqual(self.api.ask("GET", "nope").status, 404)
        self.assertEqual(
            self.api.ask("GET", "catalog/nodes?dc=elsewhere").body, b"No path to datacenter")

    def test_no_page_of_another_site_writes(self):
        """python-consul sends a GET for this, which any page can make a browser send."""
        self.api.register("kept", Port=80)
        answer = self.api.ask("GET", "agent/service/deregister/kept",
                              headers={"Sec-Fetch-Site": "cross-site"})
        self.assertEqual(answer.status, 403)
        self.assertEqual(self.ports("kept"), [80])
        self.assertEqual(self.api.ask("GET", "agent/service/deregister/kept").status, 200)
        self.assertEqual(self.ports("kept"), [])

    # ---- keys and sessions ----

    def entry(self, path, body, **want):
        answer = self.api.ask("PUT", "catalog/" + path, dict(Node="far", **body))
        self.assertEqual((answer.status, answer.body), want.get("answer", (200, b"true")))

    def test_hosts_that_do_not_call_themselves(self):
        check = dict(CheckID="up", Name="Up", Status="passing", Output="fine", ServiceID="far-1")
        self.entry("register", dict(Address="10.7.0.1", NodeMeta=dict(rack="r1"),
                                    Service=dict(ID="far-1", Service="remote", Port=80),
                                    Check=check))
        one = self.api.get("health/service/remote?passing&node-meta=rack:r1")[0]
        self.assertEqual((one["Node"]["Node"], one["Node"]["Meta"], one["Service"]["Address"]),
                         ("far", dict(rack="r1"), "10.7.0.1"))
        self.assertEqual([(c["CheckID"], c["Output"]) for c in one["Checks"]], [("up", "fine")])
        self.assertEqual(self.api.get("health/service/remote?node-meta=rack:r2"), [])
        self.assertEqual(self.api.get("catalog/services?node-meta=rack:r1"), dict(remote=[]))
        self.entry("register", dict(Address="10.7.0.2", SkipNodeUpdate=False))
        self.assertEqual(self.ports("remote"), [80])
        self.assertEqual(self.api.get("catalog/service/remote")[0]["ServiceAddress"], "10.7.0.2")
        self.entry("register", dict(SkipNodeUpdate=True, Check=dict(
            check, Status="critical", Output="\u00e4" * 5000)))
        output = self.api.get("health/checks/remote")[0]["Output"]
        self.assertTrue(output.endswith("\u00e4 ... (captured 4096 of 10000 bytes)"), output[-50:])
        self.assertEqual(self.ports("remote", passing=True), [])
        self.entry("register", dict(SkipNodeUpdate=True, Check=dict(Name="x", ServiceID="none")),
                   answer=(500, b"Missing service registration"))
        self.entry("register", {}, answer=(
            500, b"Must provide address if SkipNodeUpdate is not set"))
        self.entry("deregister", dict(CheckID="up"))
        self.assertEqual(self.ports("remote", passing=True), [80])
        self.entry("deregister", {})
        self.entry("deregister", {})
        self.assertEqual(self.api.get("catalog/node/far"), None)

    def test_members_make_checks_of_the_catalog(self):
        backend = Backend()
        self.addCleanup(backend.close)
        self.api.ask("PUT", "catalog/register", checked_host(backend, "critical"))
        wait_until(lambda: self.client.health.service("checked", passing=True)[1], 10, "it passes")

    def test_keys(self):
        kv = self.client.kv
        self.assertTrue(kv.put("k/a", "one", flags=2 ** 64 - 1))
        index, got = kv.get("k/a")
        self.assertEqual((got["Value"], got["Flags"]), (b"one", 2 ** 64 - 1))
        self.assertEqual(int(index), got["ModifyIndex"])
        self.assertFalse(kv.put("k/a", "two", cas=1))
        self.assertTrue(kv.put("k/a", "two", cas=got["ModifyIndex"]))
        kv.put("k/b/c", "")
        self.assertEqual(kv.get("k/", keys=True, separator="/")[1], ["k/a", "k/b/"])
        self.assertEqual([one["Key"] for one in kv.get("k", recurse=True)[1]], ["k/a", "k/b/c"])
        self.assertTrue(kv.delete("k", recurse=True))
        self.assertIsNone(kv.get("k/a")[1])

    def test_deletions_wake_too(self):
        """Also when the key went between two questions."""
        kv = self.client.kv
        for path in ("kv/gone/a", "kv/gone/?recurse"):
            kv.put("gone/a", "x")
            before = self.api.ask("GET", path)
            waiting = self.wait_for(path, before)
            kv.delete("gone/a")
            self.assertEqual(waiting.result().status, 404)
            index = before.headers["x-consul-index"]
            mark = "&" if "?" in path else "?"
            again = Waiting(
                lambda p=path + mark, i=index: self.api.ask("GET", p + "wait=5m&index=" + i))
            self.assertEqual(again.result().status, 404)

    def test_a_lock_passes_on_when_its_session_ends(self):
        session, kv = self.client.session, self.client.kv
        first = session.create("first", lock_delay=0, ttl=10)
        second = session.create("second", lock_delay=0, behavior="delete")
        self.assertTrue(kv.put("lock", "1", acquire=first))
        self.assertFalse(kv.put("lock", "2", acquire=second))
        self.assertEqual(kv.get("lock")[1]["Session"], first)
        waiting = self.wait_for("kv/lock", self.api.ask("GET", "kv/lock"))
        self.assertTrue(session.destroy(first))
        self.assertNotIn("Session", waiting.result().json[0])
        self.assertTrue(kv.put("lock", "2", acquire=second))
        self.assertEqual(session.renew(second)["Name"], "second")
        self.assertTrue(session.destroy(second))
        wait_until(lambda: kv.get("lock")[1] is None, SOON, "the key went with its session")
        self.assertRaises(consul.NotFound, session.renew, second)

    def test_a_delay_holds_where_the_key_is_deleted(self):
        kv, session = self.client.kv, self.client.session
        other = session.create(lock_delay=0)
        for key, delay in ("held", 60), ("held-briefly", 1):
            mine = session.create(behavior="delete", lock_delay=delay)
            self.assertTrue(kv.put(key, "a", acquire=mine))
            self.assertTrue(session.destroy(mine))
            self.assertIsNone(kv.get(key)[1])
        wait_until(lambda: kv.put("held-briefly", "b", acquire=other), SOON, "the delay is over")
        self.assertFalse(kv.put("held", "b", acquire=other))

    def test_transactions(self):
        value = base64.b64encode(b"x").decode()
        done = self.api.ask("PUT", "txn", [
            dict(KV=dict(Verb="set", Key="t/a", Value=value)),
            dict(KV=dict(Verb="get", Key="t/a"))])
        told = [one["KV"] for one in done.json["Results"]]
        self.assertEqual([one["Value"] for one in told], [None, value])
        self.assertEqual(told[0]["ModifyIndex"], self.api.get("kv/t/a")[0]["ModifyIndex"])
        failed = self.api.ask("PUT", "txn", [
            dict(KV=dict(Verb="delete", Key="t/a")),
            dict(KV=dict(Verb="check-index", Key="t/a", Index=1))])
        self.assertEqual((failed.status, failed.json["Errors"][0]["OpIndex"]), (409, 1))
        self.assertEqual(self.api.ask("GET", "kv/t/a?raw").body, b"x")

    def test_all_is_there_after_a_restart(self):
        self.api.register("lasting", Port=80, Tags=["a"])
        self.client.kv.put("lasting", "x")
        before = self.api.ask("GET", "health/service/lasting")
        self.node.stop()
        self.node.start()
        after = self.api.ask("GET", "health/service/lasting")
        self.assertEqual((after.json, after.headers["x-consul-index"]),
                         (before.json, before.headers["x-consul-index"]))
        self.assertEqual(self.client.kv.get("lasting")[1]["Value"], b"x")


@confman_only
class ListenTest(unittest.TestCase):
    def test_tls_at_several_addresses(self):
        node, more = consul_node(tls=True), free_port()
        node.args[-1] += ",localhost:%d" % more
        with node:
            for host, port in (("127.0.0.1", node.consul_port), ("localhost", more)):
                client = consul.Consul(host, port, scheme="https", verify=node.cert)
                self.assertTrue(client.agent.service.register("secret", port=port))
                self.assertEqual(client.health.service("secret")[1][0]["Service"]["Port"], port)


@confman_only
class ClusterTest(unittest.TestCase):
    """Any member will do, for whatever is asked."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(3)
        for m in cls.cluster.members.values():
            m.consul_port = free_port()
            m.args = ["--listen-consul", "127.0.0.1:%d" % m.consul_port]
        cls.cluster.start()
        cls.clients = [consul.Consul(port=m.consul_port) for m in cls.cluster.members.values()]

    @classmethod
    def tearDownClass(cls):
        for m in cls.cluster.members.values():
            m.close()

    def test_a_change_is_heard_at_every_member(self):
        one, two, three = self.clients
        self.assertTrue(one.agent.service.register("spread", port=1))
        wait_until(lambda: all(c.health.service("spread")[1] for c in self.clients), SOON,
                   "all know it")
        index = {c.health.service("spread")[0] for c in self.clients}
        self.assertEqual(len(index), 1)
        waits = [Waiting(lambda c=c: c.health.service("spread", index=min(index), wait="5m"))
                 for c in self.clients]
        self.assertTrue(two.agent.service.register("spread", port=2))
        for waiting in waits:
            self.assertEqual(waiting.result()[1][0]["Service"]["Port"], 2)
        self.assertTrue(three.agent.service.deregister("spread"))
        self.assertEqual(one.health.service("spread")[1], [])

    def test_no_client_leads_a_check_to_a_special_address(self):
        backend = Backend()
        self.addCleanup(backend.close)
        one = self.clients[0]
        url = "http://127.0.0.1:%d/v1/catalog/register" % self.cluster.members[1].consul_port
        curl(url, "-X", "PUT", body=json.dumps(checked_host(backend, "passing")).encode())
        wait_until(lambda: "probe-allow" in one.health.checks("checked")[1][0]["Output"], 10,
                   "it says why")
        self.assertEqual(one.health.service("checked", passing=True)[1], [])
        self.assertEqual(backend.asked, 0)

    def test_a_lock_is_one_for_all_members(self):
        one, two, three = self.clients
        mine, other = one.session.create(lock_delay=0), two.session.create(lock_delay=0)
        self.assertTrue(three.kv.put("one", "a", acquire=mine))
        self.assertFalse(one.kv.put("one", "b", acquire=other))
        index = three.kv.get("one")[0]
        waiting = Waiting(lambda: three.kv.get("one", index=index, wait="5m"))
        self.assertTrue(two.session.destroy(mine))
        self.assertNotIn("Session", waiting.result()[1])
        self.assertTrue(three.kv.put("one", "b", acquire=other))
        self.assertEqual(one.session.renew(other)["ID"], other)

    def test_lookups_go_on_without_a_quorum(self):
        one = self.clients[0]
        self.assertTrue(one.agent.service.register("lone", port=1))
        wait_until(lambda: one.health.service("lone")[1], SOON, "it is known")
        rest = list(self.cluster.members.values())[1:]
        for m in rest:
            m.kill()
        url = "http://127.0.0.1:%d/v1/health/service/lone" % \
            self.cluster.members[1].consul_port
        wait_until(lambda: curl(url).headers["x-consul-knownleader"] == "false", 10, "no leader")
        self.assertEqual(len(curl(url + "?stale").json), 1)
        self.assertEqual(len(curl(url).json), 1)
        self.assertEqual(curl(url).headers["x-consul-effective-consistency"], "stale")
        answer = curl(url + "?consistent")
        self.assertEqual((answer.status, answer.body), (500, b"No cluster leader"))
        for m in rest:
            m.start()
        wait_until(lambda: curl(url + "?consistent").status == 200, 30, "a leader")
