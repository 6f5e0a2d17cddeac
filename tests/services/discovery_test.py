"""Services over REST: registered, looked up here, by DNS and by Consul's clients, gone silent and
back again."""
import http.client
import json
import os
import re
import socket
import subprocess
import unittest

import consul

from lib.dns_client import addresses, ask, free_both
from lib.node import Node, confman_bin, confman_only, free_port, wait_until
from lib.threads import thread_names

SECONDS = 60


def etcdctl(node, *words):
    return subprocess.run(["/usr/bin/etcdctl", "--endpoints", node.url, *words], check=True,
                          capture_output=True, text=True).stdout


@confman_only
class DiscoveryTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.dns, cls.consul_port = free_both(), free_port()
        cls.node = Node(args=["--listen-dns", "127.0.0.1:%d" % cls.dns,
                              "--listen-consul", "127.0.0.1:%d" % cls.consul_port])
        cls.node.start()
        cls.rest = cls.node.rest

    @classmethod
    def tearDownClass(cls):
        cls.node.close()

    def register(self, service, host="10.0.0.5", port=80, **more):
        body = dict(service=service, host=host, port=port, **more)
        return self.rest.expect(200, "POST", "register", body).json["instance_id"]

    def hosts(self, service, query=""):
        return [one["host"] for one in self.rest.get("services/%s%s" % (service, query))]

    def test_every_door_tells_it(self):
        one = self.register("Web", metadata=dict(version="7"), tags=["v1", "blue"], zone="a",
                            weights=dict(passing=3))
        self.register("web", "10.0.0.6", ttl_s=0)
        self.assertEqual(one, "default/web/127.0.0.1/Web-10.0.0.5-80")
        told = self.rest.get("services/WEB")
        self.assertEqual(told[0], dict(id=one, host="10.0.0.5", port=80, health="passing", weight=3,
                                       tags=["v1", "blue"], metadata=dict(version="7"), zone="a"))
        self.assertEqual(self.hosts("web"), ["10.0.0.5", "10.0.0.6"])
        self.assertEqual(self.hosts("web", "?tag=v1&tag=BLUE"), ["10.0.0.5"])
        self.assertIn("Web", self.rest.get("services"))
        self.assertNotIn("consul", self.rest.get("services"))
        self.assertEqual(addresses(ask(self.dns, "web.service.consul")), ["10.0.0.5", "10.0.0.6"])
        _, found = consul.Consul(port=self.consul_port).health.service("web", passing=True)
        self.assertEqual([(i["Service"]["ID"], i["Service"]["Address"]) for i in found],
                         [("Web-10.0.0.5-80", "10.0.0.5"), ("web-10.0.0.6-80", "10.0.0.6")])

    def test_what_consuls_client_registers(self):
        agent = consul.Consul(port=self.consul_port).agent
        agent.service.register("theirs", port=81, check=consul.Check.ttl("1h"))
        self.assertEqual(self.hosts("theirs"), [])      # its check has not passed yet
        one = self.rest.get("services/theirs?health=any")[0]
        self.assertEqual((one["host"], one["port"], one["health"]), ("127.0.0.1", 81, "critical"))
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=one["id"]))
        self.assertEqual(self.hosts("theirs"), ["127.0.0.1"])

    def test_the_id_of_a_replaced_instance_does_not_reach_its_successor(self):
        old = dict(instance_id=self.register("earlier", id="reused", ttl_s=600))
        new = self.register("later", id="reused", ttl_s=600)
        self.rest.expect(404, "POST", "heartbeat", old)
        self.rest.expect(404, "POST", "heartbeat", dict(old, status="critical"))
        self.rest.expect(404, "PUT", "maintenance", old)
        self.rest.expect(404, "POST", "deregister", old)
        for kind in ("maintenance", "deregister"):
            self.rest.expect(404, "POST", "txn", dict(changes=[dict(old, kind=kind)]))
        self.assertEqual((self.hosts("earlier"), self.hosts("later")), ([], ["10.0.0.5"]))
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=new.replace("later", "LATER")))
        self.rest.expect(204, "POST", "deregister", dict(instance_id=new))

    def test_silent_and_back(self):
        one = self.register("mute", ttl_s=2)
        wait_until(lambda: not self.hosts("mute"), SECONDS, "it is out")
        self.assertEqual(self.hosts("mute", "?health=any"), ["10.0.0.5"])
        self.assertEqual(addresses(ask(self.dns, "mute.service.consul")), [])
        why = self.rest.get("services/mute:explain")[0]
        self.assertRegex(why["why"], "^out: .* is critical: TTL expired")
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=one))
        self.assertEqual(self.hosts("mute"), ["10.0.0.5"])
        wait_until(lambda: not self.hosts("mute"), SECONDS, "it is out again")
        self.register("mute")       # also brings it back, and now it may be silent for 30 s
        self.assertEqual(self.hosts("mute"), ["10.0.0.5"])
        self.register("mute", ttl_s=0)
        checks = self.rest.get("services/mute:explain")[0]["checks"]
        self.assertEqual(checks, [])

    def test_members_check_it(self):
        """It needs no heartbeat, and is in when its check has passed."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
            checks = [dict(tcp="127.0.0.1:%d" % port, interval_s=1, timeout_s=1, failures=2)]
            self.register("asked", "127.0.0.1", port, checks=checks)
            wait_until(lambda: self.hosts("asked"), SECONDS, "its check has passed")
        wait_until(lambda: not self.hosts("asked"), SECONDS, "nobody listens")
        told = self.rest.get("services/asked:explain")[0]["checks"]
        self.assertEqual([c["type"] for c in told], ["tcp"])
        self.register("asked", "127.0.0.1", port)
        self.assertEqual(self.hosts("asked"), ["127.0.0.1"])
        for check in dict(), dict(http="ftp://a"), dict(tcp="a:1", failures=0), dict(tcp=1):
            self.rest.expect(400, "POST", "register", dict(service="a", port=1, checks=[check]))

    def test_a_member_gets_another_address(self):
        """Alone it is known by where clients call it, with others by where they do."""
        peers = free_port()
        node = Node(args=["--name", "one", "--listen-peers", "127.0.0.1:%d" % peers,
                          "--advertise-peer", "127.0.0.2:%d" % peers,
                          "--initial-cluster", "one=127.0.0.2:%d" % peers])
        with node:
            told = []
            for at, name in enumerate(("a", "b", "a")):
                body = dict(service="web", id=name, port=80 + at, ttl_s=0)
                told.append(node.rest.expect(200, "POST", "register", body).json["instance_id"])
            self.assertEqual(set(told), {"default/web/127.0.0.1/a", "default/web/127.0.0.1/b"})
            wait_until(lambda: "127.0.0.1" in etcdctl(node, "get", "confman/probes"), SECONDS,
                       "its address is written down")
            etcdctl(node, "member", "add", "two", "--learner", "--peer-urls",
                    "http://127.0.0.3:%d" % free_port())
            wait_until(lambda: "127.0.0.2" in etcdctl(node, "get", "confman/probes"), SECONDS,
                       "its services have moved")
            found = node.rest.get("services/web")
            self.assertEqual([(i["id"], i["port"]) for i in found],
                             [("default/web/127.0.0.2/a", 82), ("default/web/127.0.0.2/b", 81)])

    def test_it_says_how_it_is(self):
        one = dict(instance_id=self.register("ill"))
        self.rest.expect(204, "POST", "heartbeat", dict(one, status="warning", output="slow"))
        self.assertEqual(self.rest.get("services/ill")[0]["health"], "warning")
        self.rest.expect(204, "POST", "heartbeat", dict(one, status="critical", output="disk full"))
        self.assertEqual(self.hosts("ill"), [])
        why = self.rest.get("services/ill:explain")[0]["why"]
        self.assertEqual(why, "out: the check service:ill-10.0.0.5-80 is critical: disk full")

    def test_maintenance(self):
        one = dict(instance_id=self.register("kept"))
        self.rest.expect(204, "PUT", "maintenance", dict(one, on=True, reason="new disk"))
        self.assertEqual(self.hosts("kept"), [])
        told = self.rest.get("services/kept:explain")[0]
        self.assertEqual(told["why"], "out: it is in maintenance: new disk")
        self.register("kept")       # does not end it
        self.assertEqual(self.hosts("kept"), [])
        self.rest.expect(204, "PUT", "maintenance", dict(one, on=False))
        self.assertEqual(self.hosts("kept"), ["10.0.0.5"])

    def test_gone(self):
        one = dict(instance_id=self.register("short"))
        self.rest.expect(204, "POST", "deregister", one)
        self.assertEqual(self.hosts("short", "?health=any"), [])
        for path in "/v1/deregister", "/v1/heartbeat":
            self.assertIn("ID", self.rest.expect(404, "POST", path, one).json["detail"])
        self.rest.expect(404, "PUT", "maintenance", one)
        self.assertNotIn("short", self.rest.get("services"))

    def test_names(self):
        one = self.register("Größe der/Welt", ns="Team A")
        self.assertEqual(self.rest.get("services?ns=team%20a"), ["Größe der/Welt"])
        self.assertEqual(self.hosts("Gr%C3%B6%C3%9Fe%20der%2FWelt", "?ns=Team%20A"), ["10.0.0.5"])
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=one))
        self.rest.expect(204, "POST", "deregister", dict(instance_id=one))
        self.assertEqual(self.rest.get("services?ns=team%20a"), [])

    def test_counts(self):
        for port in 1, 2, 3:
            one = self.register("many", port=port)
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=one, status="critical"))
        counts = {s["name"]: s for s in self.rest.get("services?counts=true")}["many"]
        self.assertEqual(counts, dict(name="many", instances=3, passing=2, warning=0, critical=1,
                                      maintenance=0))

    def test_targets_of_prometheus(self):
        self.register("scraped", port=9100, tags=["a", "b"], metadata={"data-center": "x"})
        self.register("scraped", "fd00::1", port=9100)
        self.register("scraped", port=0)        # nothing to scrape there
        told = self.rest.get("/sd/prometheus?service=scraped")
        self.assertEqual([one["targets"] for one in told], [["10.0.0.5:9100"], ["[fd00::1]:9100"]])
        self.assertEqual(told[0]["labels"], {
            "__meta_confman_service": "scraped", "__meta_confman_ns": "default",
            "__meta_confman_id": "default/scraped/127.0.0.1/scraped-10.0.0.5-9100",
            "__meta_confman_health": "passing", "__meta_confman_tags": ",a,b,",
            "__meta_confman_metadata_data_center": "x"})
        self.assertIn(told[0], self.rest.get("/sd/prometheus"))
        self.assertEqual(self.rest.get("/sd/prometheus?service=none"), [])

    def test_many_prometheus_targets_are_written_by_a_worker_thread(self):
        metadata = {f"k{i}": "v" * 500 for i in range(40)}
        with Node() as node:
            for port in range(10, 30):
                node.rest.expect(200, "POST", "register",
                                 dict(service="s", host="10.0.0.5", port=port, metadata=metadata))
            targets = node.rest.get("/sd/prometheus")
            self.assertIn("confman-encode", thread_names(node))
        self.assertEqual([one["targets"] for one in targets],
                         [[f"10.0.0.5:{port}"] for port in range(10, 30)])
        self.assertEqual(targets[-1]["labels"]["__meta_confman_metadata_k39"], "v" * 500)

    def test_metrics(self):
        """Counted each second."""
        def counts():
            text = self.rest.get("/metrics")
            return [int(re.search(r"^confman_service_instances%s (\d+)" % of, text, re.M)[1])
                    for of in ("", "_warning", "_critical", "_maintenance", "_hidden")]
        ids = [self.register("counted", port=port) for port in (1, 2, 3, 4)]
        for ident, status in zip(ids, ("warning", "critical")):
            self.rest.expect(204, "POST", "heartbeat", dict(instance_id=ident, status=status))
        self.rest.expect(204, "PUT", "maintenance", dict(instance_id=ids[2]))

        def sums():
            """These change when the instance of an earlier test expires."""
            told = self.rest.get("services?counts=true")
            return [sum(s[of] for s in told)
                    for of in ("instances", "warning", "critical", "maintenance")]
        wait_until(lambda: counts() == [*sums(), 0] and all(sums()), SECONDS, "all are counted")

    def test_a_fault_is_named(self):
        told = self.rest.expect(400, "POST", "register",
                                dict(service="", host="http://a:1", port="80", tags="v1",
                                     zork=1)).json
        self.assertEqual([e["pointer"] for e in told["errors"]],
                         ["/service", "/host", "/port", "/tags", "/zork"])
        for body, word in ((dict(service="a"), "port: is missing"), ([], "object"),
                           (dict(service="a", port=1, host="10.0.0.5:80"), "without scheme"),
                           (dict(service="a", port=1, host="0.0.0.0"), "reach it"),
                           (dict(service="a", port=1, host="::"), "reach it"),
                           (dict(service="a", port=65536), "65535"),
                           (dict(service="a", port=1, ttl_s=86401), "86400"),
                           (dict(service="a", port=1, ttl_s=2**63 - 1), "86400"),
                           (dict(service="a", port=1, metadata={"a b": "c"}), "letters"),
                           (dict(service="a", port=1, weights=dict(passing=0)), "at least 1"),
                           (dict(service="a" * 257, port=1), "256"),
                           (dict(service="a", port=1, metadata={str(i): "" for i in range(65)}),
                            "64 pairs")):
            self.assertIn(word,
                          self.rest.expect(400, "POST", "register", body).json["detail"], body)
        for body in dict(), dict(instance_id="web"), dict(instance_id="a//b/c"):
            self.assertIn("instance_id",
                          self.rest.expect(400, "POST", "heartbeat", body).json["detail"])
        for query in "health=bad", "zork=1", "consistency=x", "tag=" + "&tag=".join("a" * 17):
            self.rest.expect(400, "GET", "services/web?" + query)

    def events(self, query):
        """What one subscription is told: (type, message), one after the other."""
        c = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=SECONDS)
        self.addCleanup(c.close)
        c.request("GET", "/v1/subscribe?" + query)
        answer = c.getresponse()
        self.assertEqual(answer.status, 200)
        kind = None
        for line in answer:
            name, _, value = line.decode().rstrip("\n").partition(": ")
            if name == "event":
                kind = value
            elif name == "data":
                yield kind, json.loads(value)

    def test_subscription(self):
        self.register("told")
        told = (message for kind, message in self.events("topic=services&service=Told")
                if kind == "services")

        def news():
            """[up, down, changed]; of instances their hosts and health."""
            m = next(told)
            up, changed = ([(i["host"], i["health"]) for i in m[k]] for k in ("up", "changed"))
            return [m["full"], up, changed, m["down"]]
        ids = ["default/told/127.0.0.1/told-10.0.0.%d-80" % i for i in (5, 6)]
        self.assertEqual(news(), [True, [("10.0.0.5", "passing")], [], []])
        self.register("told", "10.0.0.6")
        self.assertEqual(news(), [False, [("10.0.0.6", "passing")], [], []])
        self.register("unheard")
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=ids[0]))    # no news
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=ids[0], status="warning"))
        self.assertEqual(news(), [False, [], [("10.0.0.5", "warning")], []])
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=ids[0], status="critical"))
        self.assertEqual(news(), [False, [], [], ids[:1]])
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=ids[0]))
        self.assertEqual(news(), [False, [("10.0.0.5", "passing")], [], []])
        self.rest.expect(204, "POST", "deregister", dict(instance_id=ids[1]))
        self.assertEqual(news(), [False, [], [], ids[1:]])
        self.rest.expect(204, "POST", "deregister", dict(instance_id=ids[0]))
        self.assertEqual(news(), [False, [], [], ids[:1]])

    def test_subscription_to_what_is_not_there_yet(self):
        told = self.events("topic=services&service=later&ns=team")
        self.assertEqual([next(told)[0] for _ in range(2)], ["welcome", "subscribed"])
        self.assertEqual(next(told)[1]["up"], [])
        self.register("later", ns="team")
        self.assertEqual(next(told)[1]["up"][0]["host"], "10.0.0.5")
        for query in "topic=services&service=a&key=b", "key=a&service=b":
            self.rest.expect(400, "GET", "subscribe?" + query)

    def test_subscription_reports_only_what_it_shows(self):
        self.register("shown", tags=["a"])
        told = self.events("topic=services&service=shown")
        self.assertEqual([next(told)[0] for _ in range(3)], ["welcome", "subscribed", "services"])
        self.register("shown", tags=["a"], ttl_s=999)
        self.register("shown", tags=["b"], ttl_s=999)
        news = next(told)[1]
        self.assertEqual((news["up"], [i["tags"] for i in news["changed"]]), ([], [["b"]]))

    def test_subscription_to_the_list(self):
        told = self.events("topic=services")
        self.assertEqual([next(told)[0] for _ in range(3)], ["welcome", "subscribed", "services"])
        self.register("listed")
        news = next(told)[1]
        self.assertEqual([news["service"], news["up"]], ["", []])

    def confman(self, *args, status=0):
        done = self.node.cli.expect(status, *args)
        return (done.stdout or done.stderr).strip()

    def txn(self, *changes, status=200, query=""):
        return self.rest.expect(status, "POST", "txn" + query, dict(changes=changes)).json

    def test_with_configs_and_flags(self):
        """One transaction registers, changes a config and a flag: all of it or nothing."""
        one = dict(kind="register", service="joint", host="10.0.0.5", port=80, tags=["v7"])
        config = dict(key="joint/a", value=1)
        flag = dict(kind="flag", key="joint", value=dict(percentage=10))
        dry = self.txn(one, config, flag, query="?dry_run=true")
        self.assertEqual((dry["changed"], dry["services"][0]["changed"]), (2, True))
        self.assertEqual(self.hosts("joint", "?health=any"), [])
        done = self.txn(one, config, flag)
        ident = done["services"][0]["instance_id"]
        self.assertEqual((self.hosts("joint"), done["changed"]), (["10.0.0.5"], 2))
        self.assertEqual(done["revision"], self.rest.get("config/joint/a")["revision"])
        again = self.txn(one, config, flag)
        self.assertEqual((again["changed"], again["services"][0]["changed"]), (0, False))
        self.rest.expect(204, "POST", "heartbeat", dict(instance_id=ident))
        self.txn(dict(config, value=2), dict(kind="maintenance", instance_id=ident, on=True))
        self.assertEqual(self.hosts("joint"), [])
        off = dict(kind="maintenance", instance_id=ident, on=False)
        self.txn(off, dict(config, value=3, if_version=1), status=412)
        self.assertEqual(self.hosts("joint"), [])
        self.txn(off, dict(one, port=81))
        self.assertEqual(self.hosts("joint"), ["10.0.0.5", "10.0.0.5"])
        gone = dict(kind="deregister", instance_id=ident)
        self.txn(gone, gone, status=400)
        self.txn(gone)
        wrong = self.txn(dict(config, value=4), gone, status=404)
        self.assertEqual(wrong["errors"][0]["pointer"], "/changes/1")
        self.assertEqual(self.rest.get("config/joint/a")["value"], 2)
        wrong = self.txn(config, dict(one, port="x", kind="register"), status=400)
        self.assertEqual(wrong["errors"][0]["pointer"], "/changes/1/port")
        self.rest.expect(400, "POST", "drafts", dict(title="t", changes=[one]))
        self.assertEqual(self.txn(*[dict(one, port=i) for i in range(200, 320)],
                                  status=413)["code"], "changes")

    def test_apply(self):
        """The same from a file, as people save it."""
        path = os.path.join(self.node.folder, "release.json")
        text = json.dumps([dict(kind="register", service="applied", host="10.0.0.5", port=80),
                           dict(key="applied/a", value=1)], indent=1)
        for encoding in "utf-8-sig", "utf-16":
            with open(path, "w", encoding=encoding, newline="\r\n") as f:
                f.write(text)
            told = self.confman("apply", path, "--change-log", "release 7").splitlines()
            if encoding == "utf-8-sig":
                self.assertEqual((told[0], told[1].split()[0]), ("+ default/applied/a", "register"))
        self.assertTrue(told[-1].startswith("changed: 0"), told)
        self.assertEqual(self.hosts("applied"), ["10.0.0.5"])
        with open(path, "w", encoding="ascii") as f:
            f.write("hello")
        self.assertIn("is not JSON: line 1", self.confman("apply", path, status=2))

    def test_commands(self):
        one = self.confman("service", "register", "typed", "10.0.0.5:8080", "--tags", "a,b",
                           "--zone", "z", "--metadata", "v=1", "--metadata", "w=a=b")
        self.confman("service", "register", "typed", "[fd00::1]:8080")
        own = self.confman("service", "register", "typed", "81", "--id", "own")
        self.assertEqual(own, "default/typed/127.0.0.1/own")
        told = self.rest.get("services/typed")
        self.assertEqual([i["host"] for i in told], ["127.0.0.1", "10.0.0.5", "fd00::1"])
        self.assertEqual((told[1]["tags"], told[1]["metadata"], told[1]["zone"]),
                         (["a", "b"], dict(v="1", w="a=b"), "z"))
        self.assertEqual(self.confman("service", "list", "typed", "--tags", "a,b"),
                         "10.0.0.5:8080\tpassing\t" + one)
        self.assertIn("typed\t3 instances\t3 passing", self.confman("service", "list").splitlines())
        self.assertEqual(self.confman("service", "maintenance", one, "on", "--reason", "new disk"),
                         "OK")
        self.assertIn(one + "\tout: it is in maintenance: new disk",
                      self.confman("service", "explain", "typed").splitlines())
        self.assertIn("[fd00::1]:8080\tpassing", self.confman("service", "list", "typed", "--any"))
        for ident in one, own, "default/typed/127.0.0.1/typed-fd00::1-8080":
            self.confman("service", "deregister", ident)
        self.assertIn("no instance of typed", self.confman("service", "list", "typed", status=1))
        self.assertIn("no instance is registered",
                      self.confman("service", "deregister", own, status=1))
        self.assertIn("[HOST:]PORT",
                      self.confman("service", "register", "typed", "web:http", status=2))

    def test_watch(self):
        self.register("seen")
        with subprocess.Popen([confman_bin(), "service", "watch", "seen", "--endpoint",
                               self.node.endpoint], stdout=subprocess.PIPE, text=True) as watch:
            ident = "default/seen/127.0.0.1/seen-10.0.0.%d-80\n"
            self.assertEqual(watch.stdout.readline(),
                             "up\t10.0.0.5:80\tpassing\t" + ident % 5)
            self.register("seen", "10.0.0.6")
            self.assertEqual(watch.stdout.readline(),
                             "up\t10.0.0.6:80\tpassing\t" + ident % 6)
            self.confman("service", "deregister", (ident % 5).strip())
            self.assertEqual(watch.stdout.readline(), "down\t" + ident % 5)
            watch.terminate()

    def test_null_is_absent(self):
        """Clients whose objects have all members send them so."""
        self.register("nulls", tags=None, metadata=None, zone=None, id=None, weights=None)
        self.assertEqual(self.hosts("nulls"), ["10.0.0.5"])
