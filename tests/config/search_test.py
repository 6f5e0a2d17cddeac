"""GET /v1/search: what it finds, its pages, and what each caller sees."""
import base64
import json
import os
import socket
import subprocess
import unittest
import urllib.parse

import pytest

from lib.node import Node, confman_bin, confman_only, wait_until
from lib.upgrade import started_old, upgrade
from lib.web import curl

OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


@confman_only
class SearchTest(unittest.TestCase):
    def setUp(self):
        self.node = Node()
        self.addCleanup(self.node.close)
        key = os.path.join(self.node.folder, "seal.key")
        with open(os.open(key, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as f:
            f.write(os.urandom(32))
        self.node.args += ["--seal-key-file", key]
        self.node.start()
        self.headers = []

    def call(self, method, path, body=None, status=(200, 201, 204)):
        data = [] if body is None else ["-d", json.dumps(body)]
        answer = curl(self.node.url + path, "-X", method, "-H", "Content-Type: application/json",
                      *self.headers, *data)
        self.assertIn(answer.status, status, answer.body)
        return answer.json if answer.body else None

    def page(self, **query):
        return self.call("GET", "/v1/search?" + urllib.parse.urlencode(query))

    def items(self, **query):
        page = self.page(**query)
        items = page["items"]
        while "next_page_token" in page:
            page = self.page(**query, page_token=page["next_page_token"])
            self.assertTrue(page["items"])
            items += page["items"]
        return items

    def names(self, **query):
        return ["%s %s/%s" % (x["kind"], x.get("environment") or x["namespace"], x["name"])
                for x in self.items(**query)]

    def register(self, service, host, **more):
        body = dict(service=service, host=host, port=80, ttl_s=3600, **more)
        return self.call("POST", "/v1/register", body)["instance_id"]

    def put_raw(self, pairs):
        def encoded(text):
            return base64.b64encode(text.encode()).decode()

        for i in range(0, len(pairs), 125):
            self.call("POST", "/v3/kv/txn", {"success": [
                {"requestPut": {"key": encoded(k), "value": encoded(v)}}
                for k, v in pairs[i:i + 125]]})

    def sign_in(self, user):
        self.headers = []
        token = self.call("POST", "/v1/login", dict(user=user, password="pw"))["token"]
        self.headers = ["-H", "Authorization: Bearer " + token]

    def enable_authentication(self, grants):
        self.call("POST", "/v3/auth/role/add", dict(name="root"))
        self.call("PUT", "/v1/roles/part", dict(grants=grants))
        for user in "root", "part":
            self.call("PUT", "/v1/users/" + user, dict(roles=[user]))
            self.call("POST", "/v1/users/%s?action=password" % user, dict(password="pw"))
        self.call("POST", "/v3/auth/enable", {})

    def fill(self):
        self.node.add_environments("prod")
        for name in "Pay", "zip":
            self.call("PUT", "/v1/config/%s/limit?environment=prod" % name, dict(value="hidden"))
            self.call("PUT", "/v1/flags/%s-v2?environment=prod" % name, OFF)
            self.call("PUT", "/v1/secrets/%s/db" % name, dict(data=dict(password="hidden")))
            self.register(name, "127.0.0.2", ns="team a")
            self.register(name, "127.0.0.3")

    def test_all_kinds_in_pages_of_any_size(self):
        self.fill()
        want = ["config prod/Pay/limit", "flag prod/Pay-v2", "secret secret/Pay/db",
                "service default/Pay", "service team a/Pay"]
        for limit in 1, 2, 100:
            self.assertEqual(self.names(q="pAY", limit=limit), want)
        self.assertEqual(len(self.names(limit=3)), 10)
        self.assertEqual(self.names(q="pay", environment="prod"), want[:2])
        self.assertEqual(self.names(q="pay", environment="pro"), [])
        self.assertEqual(self.names(q="pay", namespace="Team A"), want[4:])
        self.assertEqual(self.names(q="pay", namespace="default", limit=1), want[3:4])
        self.assertEqual(self.names(q="pay", kind="secret"), want[2:3])
        self.assertEqual(self.names(q="secret/pay/db"), want[2:3])
        self.assertEqual(self.names(q="Secret/P"), want[2:3])
        for text in "secret", "other/pay/db", "secret/pay/db2":
            self.assertEqual(self.names(q=text), [])
        self.assertEqual(self.names(q="hidden"), [])
        self.assertNotIn("hidden", json.dumps(self.items()))

    def test_a_scan_of_many_steps_is_complete(self):
        keys = ["k%05d" % i for i in range(12000)]
        self.put_raw([("confman/config/default/" + k, "v") for k in keys + ["last"]])
        self.assertEqual(self.page(q="11999")["items"][0]["name"], "k11999")
        with socket.create_connection(("127.0.0.1", self.node.port), 60) as half_closed:
            half_closed.sendall(b"GET /v1/search?q=11999 HTTP/1.1\r\nHost: localhost\r\n\r\n")
            half_closed.shutdown(socket.SHUT_WR)
            self.assertIn(b"k11999", half_closed.makefile("rb").read())
        self.assertEqual([x["name"] for x in self.items(q="k", limit=1000)], keys)
        bounds = [base64.b64encode(b"confman/config/default/" + x).decode() for x in (b"k", b"k1")]
        self.call("POST", "/v3/kv/deleterange", dict(key=bounds[0], range_end=bounds[1]))
        self.assertEqual([x["name"] for x in self.items(limit=1000)], keys[10000:] + ["last"])

    @pytest.mark.check
    def test_a_malformed_flag_of_an_older_cluster_is_found(self):
        with started_old(Node()) as old:
            old.etcd.put("confman/flag/default/broken", "[")
            upgrade(old)
            self.assertEqual([x["name"] for x in old.rest.get("search?q=broken")["items"]],
                             ["broken"])

    def test_a_name_by_its_words(self):
        for key in "db/pool", "db/host":
            self.call("PUT", "/v1/config/" + key, {"value": 1})
        for text in "db pool", "POOL  db":
            self.assertEqual(self.names(q=text), ["config default/db/pool"])

    def test_flags_by_description_owner_and_tag(self):
        self.call("PUT", "/v1/flags/a", {**OFF, "description": "Faster checkout",
                                         "metadata": {"owner": "growth", "tags": "web, q3"}})
        self.call("PUT", "/v1/flags/b", {**OFF, "metadata": {"description": "Old", "owner": 7}})
        for text in "CHECKOUT", "growth", "q3":
            (flag,) = self.items(q=text)
            self.assertEqual((flag["name"], flag["owner"], flag["tags"]),
                             ("a", "growth", ["web", "q3"]))
        self.assertEqual(self.names(q="old"), ["flag default/b"])

    def test_services_by_tag_address_and_health(self):
        self.register("web", "127.0.0.2", tags=["v1", "edge"])
        self.register("web", "localhost", tags=["v1"])
        sick = self.register("db", "::1", ns="other")
        self.call("POST", "/v1/heartbeat", dict(instance_id=sick, status="critical"))
        (web,) = self.items(q="edge")
        self.assertEqual((sorted(web["tags"]), web["instances"], web["passing"]),
                         (["edge", "v1"], 2, 2))
        for address in "127.0.0.2:80", "localhost:80", "[::1]:80":
            self.assertEqual([x["address"] for x in self.items(q=address)], [address])
        self.assertEqual(self.names(unhealthy="true"), ["service other/db"])

    def test_a_service_that_takes_several_steps(self):
        tags = ["tag-%d" % i for i in range(60)]
        for i in range(80):
            self.register("big", "127.0.1.%d" % i, tags=tags + ["own-%d." % i])
        self.register("small", "127.0.0.2")
        big, small = self.items()
        self.assertEqual((big["instances"], len(big["tags"]), big["more_tags"]), (80, 16, True))
        self.assertEqual(small["instances"], 1)
        self.assertEqual(self.names(q="own-79."), ["service default/big"])
        found, = self.items(q="own-79.")
        self.assertEqual((found["tags"][15:], found["more_tags"]), (["own-79."], True))

    def test_a_caller_sees_only_what_it_may_read(self):
        self.fill()
        self.enable_authentication([dict(environment="prod", prefix="Pay", verbs=["read"]),
                                    dict(namespace="secret", prefix="Pay", verbs=["reveal"]),
                                    dict(services="default", prefix="pay", verbs=["read"])])
        self.call("GET", "/v1/search", status=[401])
        self.sign_in("part")
        self.assertEqual(self.names(limit=1), ["config prod/Pay/limit", "flag prod/Pay-v2",
                                               "secret secret/Pay/db", "service default/Pay"])
        self.assertEqual(self.page(q="zip", limit=1), {"items": []})

    def test_a_secret_has_the_author_of_its_newest_version(self):
        self.enable_authentication([dict(namespace="secret", prefix="", verbs=["write"])])
        for user in "root", "part":
            self.sign_in(user)
            self.call("PUT", "/v1/secrets/db", dict(data=dict(password=user)))
        self.sign_in("root")
        self.call("DELETE", "/v1/secrets/db?versions=2")
        (secret,) = self.items()
        self.assertEqual((secret["version"], secret["updated_by"], secret["deleted"]),
                         (2, "part", True))

    def test_compaction_does_not_give_a_secret_another_author(self):
        self.enable_authentication([dict(namespace="secret", prefix="", verbs=["write"])])
        self.sign_in("part")
        for path in "edited", "edited", "kept", "kept":
            self.call("PUT", "/v1/secrets/" + path, dict(data=dict(password="x")))
        self.sign_in("root")
        self.call("DELETE", "/v1/secrets/edited?versions=1")

        def events(path):
            return self.call("GET", "/v1/timeline?prefix=" + path)["items"]

        def changes(path):
            return [(c["version"], c.get("about"), e.get("by") or None)
                    for e in events(path) for c in e["changes"]]

        self.call("POST", "/v3/kv/compaction",
                  dict(revision=events("edited")[0]["revision"], physical=True))
        self.assertEqual([x.get("updated_by") for x in self.items()], [None, "part"])
        self.assertEqual(changes("edited"),
                         [(2, "details compacted", "root"), (2, None, None), (1, None, None)])
        self.assertEqual(changes("kept"), [(2, None, "part"), (1, None, None)])

    def test_a_key_rotation_does_not_give_a_secret_another_author(self):
        self.enable_authentication([dict(namespace="secret", prefix="", verbs=["write"])])
        self.sign_in("part")
        self.call("PUT", "/v1/secrets/rotated", dict(data=dict(password="x")))
        self.sign_in("root")
        subprocess.run([confman_bin(), "secret", "rotate", "--endpoint", self.node.endpoint,
                        "--user", "root:pw"], check=True, capture_output=True)

        def events():
            return self.call("GET", "/v1/timeline?prefix=rotated")["items"]

        wait_until(lambda: len(events()) == 2, 60, "the re-encryption")
        self.assertEqual([x.get("updated_by") for x in self.items()], ["part"])
        self.call("POST", "/v3/kv/compaction",
                  dict(revision=events()[0]["revision"], physical=True))
        self.assertEqual([x.get("updated_by") for x in self.items()], [None])
        self.assertEqual([(e["changes"][0].get("about"), e.get("by") or None) for e in events()],
                         [("re-encrypted", "server"), (None, None)])

    def test_bad_queries(self):
        for query in ("kind=key", "limit=0", "limit=1001", "page_token=!", "page_token=CWE", "x=1",
                      "q=" + "a" * 201, "environment=a&namespace=b", "environment=a/b",
                      "kind=flag&unhealthy=true", "kind=flag&page_token=AGE"):
            self.call("GET", "/v1/search?" + query, status=[400])
        problem = self.call("GET", "/v1/search?q=" + "a" * 201, status=[400])
        self.assertIn("search text (q) is longer than 200 bytes", problem["detail"])
