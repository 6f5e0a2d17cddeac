"""Values that merge between regions, through the command line, REST, etcd's API and a webhook."""
import http.server
import json
import os
import re
import shlex
import threading
import unittest

import grpc

from lib.etcd_api import Api, pb
from lib.node import ROOT, confman_only
from lib.regions import Federation, eventually


class Union(http.server.BaseHTTPRequestHandler):
    """Merges lists. Its first answer is a failure."""
    asked: list = []

    def do_POST(self):
        self.asked.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
        merged = sorted(x for s in self.asked[-1]["siblings"] for x in s["value"])
        self.send_response(200 if len(self.asked) > 1 else 500)
        self.end_headers()
        self.wfile.write(json.dumps(dict(value=merged)).encode())

    def log_message(self, *args):
        pass


@confman_only
class Merging(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.both = cls.enterClassContext(Federation(eu=1, us=1))
        cls.eu, cls.us = cls.both.join()
        hook = cls.enterClassContext(http.server.HTTPServer(("127.0.0.1", 0), Union))
        threading.Thread(target=hook.serve_forever, daemon=True).start()
        cls.addClassCleanup(hook.shutdown)
        for policy in "counter", "bounded-counter", "set", "siblings", "first-writer", "max", "min":
            cls.eu.cli("region", "share", policy + "/", policy)
        cls.eu.cli("region", "share", "hook/", "siblings")
        cls.eu.cli("region", "share", "hook/", "siblings", "--webhook",
                   "http://127.0.0.1:%d/" % hook.server_port)
        cls.both.settle()

    def refused(self, method, path, body, code):
        self.assertEqual(self.eu.ask(method, path, body).json["code"], code, body)

    def test_the_guide(self):
        with open(os.path.join(ROOT, "docs/regions/merging.md")) as f:
            steps = re.findall(r"^\$ confman (.*)\n([^$`].*)?", f.read(), re.M)
        self.assertGreater(len(steps), 10)
        for command, output in steps:
            printed = self.eu.cli(*shlex.split(command))
            if output:
                self.assertEqual(printed.strip(), output)
        self.us.sees("carts/ann", '["book"]')
        self.assertEqual(self.us.cli("value", "get", "likes/post-1"), "1\n")

    def test_writes_during_a_cut(self):
        eu, us = self.eu, self.us
        eu.do("PUT", "keys/bounded-counter/k", dict(add=5))
        eu.do("PUT", "keys/bounded-counter/k", dict(give=2, to="us"))
        eu.do("PUT", "keys/set/k", dict(add=["old"]))
        us.sees("set/k", '["old"]')
        with self.both.without(us):
            eu.do("DELETE", "keys/set/k")
            for r, n in (eu, 3), (us, 2):
                self.assertEqual(r.do("PUT", "keys/counter/k", dict(add=n)).json["value"], n)
                r.do("PUT", "keys/set/k", dict(add=[r.name]))
                for key in "siblings/k", "hook/k":
                    r.do("PUT", "keys/" + key, dict(value=[r.name]))
                for key in "first-writer/k", "max/k", "min/k":
                    r.do("PUT", "keys/" + key, str(n))
                sold = [r.ask("PUT", "keys/bounded-counter/k", dict(add=-1)) for _ in range(5)]
                self.assertEqual([a.status for a in sold], [200] * n + [409] * (5 - n))
            self.assertIn("counter/k", us.cli("region", "what-if-lost", "us"))
        for r in eu, us:
            for key, value in {"counter": "5", "set": '["eu","us"]', "first-writer": "3",
                               "max": "3", "min": "2"}.items():
                r.sees(key + "/k", value)
            self.assertEqual(r.get("keys/bounded-counter/k")["value"], 0)
            self.assertEqual([c["key"] for c in r.get("conflicts")["items"]], ["first-writer/k"])
        self.refused("PUT", "keys/siblings/k", dict(value=1), "region_sibling")
        self.refused("PUT", "keys/first-writer/k", "late", "region_taken")
        ids = [s["id"] for s in eu.get("keys/siblings/k")]
        self.assertEqual(len(ids), 2)
        self.assertEqual(len(json.loads(eu.cli("value", "write", "siblings/k", "1", *ids))), 1)
        eventually(lambda: [s["value"] for s in us.get("keys/hook/k")] == [["eu", "us"]])
        self.assertEqual(Union.asked[0]["key"], "hook/k")

    def test_an_etcd_transaction_is_whole(self):
        api = Api(self.eu.door.endpoint)
        self.addCleanup(api.close)

        def buy(item):
            api.Txn(pb.TxnRequest(success=[
                pb.RequestOp(request_put=pb.PutRequest(key=k, value=v)) for k, v in
                [(b"set/cart", b'{"add":["%s"]}' % item), (b"bounded-counter/t", b'{"add":-1}')]]))
        api.Put(pb.PutRequest(key=b"bounded-counter/t", value=b'{"add":1}'))
        buy(b"first")
        with self.assertRaisesRegex(grpc.RpcError, "share of the bounded counter"):
            buy(b"second")
        self.assertEqual(api.Range(pb.RangeRequest(key=b"set/cart")).kvs[0].value, b'["first"]')

    def test_a_repeated_addition_counts_once(self):
        for status in 201, 409:
            a = self.eu.ask("PUT", "keys/counter/once", dict(add=1), idempotency_key="x")
            self.assertEqual(a.status, status)
        self.us.sees("counter/once", "1")

    def test_bad_input(self):
        for key, body in [("counter", "7"), ("counter", dict(add=1.5)), ("max", "x"), ("set", "{}"),
                          ("counter", dict(add=1, more=1)), ("set", dict(add=[1])),
                          ("siblings", dict(replaces=[])), ("min", "")]:
            self.refused("PUT", "keys/%s/bad" % key, body, "region_type")
        for key, body in [("counter", dict(add=2**53 + 1)), ("set", dict(add=["x" * 257])),
                          ("set", dict(add=[str(i) for i in range(1001)])),
                          ("siblings", dict(value="x" * 65536))]:
            self.refused("PUT", "keys/%s/bad" % key, body, "region_value_limit")
        self.refused("DELETE", "keys/bounded-counter/bad", None, "region_type")
        self.eu.do("PUT", "keys/used/k", "1")
        for body, code in [(dict(prefix="used/", policy="counter"), "region_type_keys"),
                           (dict(prefix="set/", policy="counter"), "region_inside"),
                           (dict(prefix="x/", policy="siblings", webhook="merge"), "bad_request")]:
            self.refused("POST", "regions:share", body, code)
        for prefix, place in ("used/", "the key used/k"), ("set/a/", "set/ has the policy set"):
            self.assertIn(place, self.eu.cli("region", "share", prefix, "counter", status=1))
        self.assertIn("policy local", self.eu.cli("value", "increase", "used/k", status=1))
        self.assertIn("policy local", self.eu.cli("value", "increase", "used/k", "--consistency",
                                                  "GLOBAL_QUORUM", status=1))
        self.assertEqual(self.eu.get("keys/used/k"), 1)

    def test_a_dry_run_does_not_mention_a_transaction(self):
        self.assertEqual(self.eu.cli("value", "increase", "counter/dry", "--dry-run"),
                         "dry run: would increase counter counter/dry\n")
