"""Narrow roles reach the server's own records only through the APIs that validate them."""
import http.client
import itertools
import json
import pathlib
import re

import pytest

from lib.discovery import SECONDS, DiscoveryTest, b64
from lib.node import wait_until

ROOT = pathlib.Path(__file__).resolve().parents[2]
ROWS = re.findall(r"^\| `(confman/[^`]+)` \| .* \| (\w+) \| (\w+) \|$",
                  (ROOT / "docs/reference/keys.md").read_text(), re.M)
ALLOWED = {"key": {"narrow", "broad", "root"}, "all": {"broad", "root"}, "root": {"root"}}
FLAG = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}


def prefix_range(prefix):
    return {"key": b64(prefix), "range_end": b64(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


def nested(operation):
    """A transaction that has the operation in a nested branch that is not taken."""
    return {"failure": [{"request_txn": {"success": [operation]}}]}


class UsersTest(DiscoveryTest):
    def setUp(self):
        super().setUp()
        self.enable_auth()

    def add_user(self, name, *prefixes, grants=()):
        self.must("PUT", "/v1/roles/" + name, {"grants": list(grants), "permissions": [
            {"right": "readwrite", "prefix": p} for p in prefixes]})
        self.must("PUT", "/v1/users/" + name, {"roles": [name]})
        self.must("POST", "/v1/users/%s?action=password" % name, {"password": "pw"})
        return self.login(name)

    def allowed(self, token, path, body, method="POST"):
        status, answer = self.call(method, path, body, token)
        self.assertIn(status, (200, 201, 403), (path, body, answer))
        return status != 403


@pytest.mark.check
class RawAccessTest(UsersTest):
    def may_watch(self, token, keys):
        connection = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=SECONDS)
        try:
            connection.request("POST", "/v3/watch", json.dumps({"create_request": keys}),
                               {"Authorization": "Bearer " + token})
            return not json.loads(connection.getresponse().readline())["result"].get("canceled")
        finally:
            connection.close()

    def test_every_prefix_behaves_as_documented(self):
        table = (ROOT / "src/core/keys/keys.def").read_text()
        prefixes = [row[0] for row in ROWS]
        self.assertEqual(prefixes, re.findall(r'^KEYS\(\w+, "([^"]+)"', table, re.M))
        tokens = {"narrow": self.add_user("narrow", *prefixes),
                  "broad": self.add_user("broad", "confman/"), "root": self.root}
        for (prefix, read, write), (user, token) in itertools.product(ROWS, tokens.items()):
            key, keys = {"key": b64(prefix + "zz")}, prefix_range(prefix + "z")
            for need, path, body in (
                    (read, "range", key), (read, "range", prefix_range(prefix)),
                    (read, "txn", {"compare": [dict(key, target="VALUE", value="")]}),
                    (read, "txn", nested({"request_range": keys})),
                    (write, "txn", nested({"request_put": key})), (write, "put", key),
                    (write, "txn", nested({"request_delete_range": key}))):
                self.assertEqual(self.allowed(token, "/v3/kv/" + path, body),
                                 user in ALLOWED[need], (prefix, user, path, body))
            self.assertEqual(self.may_watch(token, keys), user in ALLOWED[read], (prefix, user))
            self.must("POST", "/v3/kv/put", key)
            self.assertEqual(self.allowed(token, "/v3/kv/deleterange", keys),
                             user in ALLOWED[write], (prefix, user))

    def test_locks_and_elections(self):
        token = self.add_user("web", "confman/service/", "confman/event/", "app/")
        for prefix in ("confman/service/default/web", "confman/event/e", "app/lock"):
            name, key = {"name": b64(prefix)}, b64(prefix + "/1")
            leader = {"leader": dict(name, key=key, rev=1)}
            for path, body in (("lock/lock", name), ("lock/unlock", {"key": key}),
                               ("election/campaign", {"name": b64(prefix + "2")}),
                               ("election/resign", leader)):
                self.assertEqual(self.allowed(token, "/v3/" + path, body), prefix == "app/lock",
                                 (prefix, path))
        self.assertFalse(self.allowed(token, "/v3/election/leader",
                                      {"name": b64("confman/service/default/web")}))

    def test_the_lease_of_a_session(self):
        token = self.add_user("app", "confman/session/", "app/")
        session = self.must("PUT", "session/create", {}, token)["ID"]
        record = self.must("POST", "/v3/kv/range", {"key": b64("confman/session/" + session)})
        own = self.must("POST", "/v3/lease/grant", {"TTL": 600}, token)["ID"]
        for lease in (record["kvs"][0]["lease"], own):
            for method, path, body in (
                    ("POST", "/v3/kv/put", {"key": b64("app/a"), "lease": lease}),
                    ("PUT", "/v1/keys/app/b?lease=%x" % int(lease), b"x"),
                    ("POST", "/v3/lease/timetolive", {"ID": lease, "keys": True}),
                    ("POST", "/v3/lease/revoke", {"ID": lease})):
                self.assertEqual(self.allowed(token, path, body, method), lease == own, path)
        self.must("PUT", "session/renew/" + session, token=token)
        self.must("PUT", "session/destroy/" + session, token=token)

    def test_records_that_contradict_their_key(self):
        check = {"id": "c", "type": "http", "interval_ms": 1000, "method": "GET /\r\nX:",
                 "target": "http://127.0.0.1:%d/health" % self.node.port}
        self.put_raw({"confman/service/default/web/127.0.0.1/a": {"name": "payment"},
                      "confman/service/default/web/127.0.0.1/b": {"name": "Web", "checks": [check]},
                      "confman/event/a/000": {"Name": "deploy"}})
        self.assertEqual([i["ServiceID"] for i in self.must("GET", "catalog/service/web")], ["b"])
        self.assertEqual(self.must("GET", "event/list"), [])
        output = wait_until(lambda: self.must("GET", "health/checks/web")[0]["Output"], SECONDS,
                            "the check has run")
        self.assertIn("target is invalid", output)


@pytest.mark.check
class VerbTest(UsersTest):
    def test_verbs_include_each_other(self):
        includes = {"read": {"read"}, "propose": {"read", "propose"},
                    "approve": {"read", "propose", "approve"}, "put": {"read", "propose", "put"},
                    "delete": {"read", "propose", "delete"},
                    "publish": {"read", "propose", "publish"},
                    "write": {"read", "propose", "approve", "put", "delete", "publish"}}
        for verbs in itertools.combinations_with_replacement(includes, 2):
            name = "-".join(verbs)
            token = self.add_user(name, grants=[
                {"environment": "default", "prefix": name + "/", "verbs": list(set(verbs))}])
            config, new = "/v1/config/%s/a" % name, {"changes": [{"key": name + "/b", "value": 1}]}
            self.must("PUT", config, {"value": 1})
            draft = "/v1/drafts/%d" % self.must("POST", "/v1/drafts", new)["id"]
            can = {verb for verb, method, path, body in (
                ("read", "GET", config, None), ("propose", "POST", "/v1/drafts", new),
                ("approve", "POST", draft + ":approve", {}),
                ("publish", "POST", draft + ":publish", {}), ("put", "PUT", config, {"value": 2}),
                ("delete", "DELETE", config, None)) if self.allowed(token, path, body, method)}
            expected = includes[verbs[0]] | includes[verbs[1]]
            self.assertEqual(can, includes["write"] if {"put", "delete"} <= expected else expected,
                             verbs)
            self.assertFalse(self.allowed(token, "/v3/kv/range", prefix_range("confman/draft/")))
            self.assertFalse(self.allowed(token, "/v1/drafts",
                                          {"changes": [{"key": "other", "value": 1}]}))

    def test_a_prerequisite_needs_permission_to_read_it(self):
        token = self.add_user("dev", grants=[
            {"environment": "default", "prefix": "own-", "verbs": ["write"]}])
        for name in ("hidden", "own-base"):
            self.must("PUT", "/v1/flags/" + name, FLAG)

        def needing(other, variant="on"):
            return dict(FLAG, prerequisites=[{"flag": other, "variant": variant}])

        def change(flag):
            return {"changes": [{"kind": "flag", "key": "own-b", "value": flag}]}

        def put(flag):
            return {"key": b64("confman/flag/default/own-c"),
                    "value": b64(json.dumps(flag))}

        for other in ("hidden", "own-base"):
            flag = needing(other)
            for method, path, body in (
                    ("PUT", "/v1/flags/own-a", flag), ("POST", "/v1/drafts", change(flag)),
                    ("POST", "/v1/txn", change(flag)), ("POST", "/v3/kv/put", put(flag)),
                    ("POST", "/v3/kv/txn", nested({"request_put": put(flag)})),
                    ("POST", "/v1/import?format=flags", {"flags": {"own-d": flag}})):
                self.assertEqual(self.allowed(token, path, body, method), other != "hidden", path)
        # A prerequisite that somebody else added does not stop the owner from switching it off.
        self.must("PUT", "/v1/flags/own-a", needing("hidden"))
        self.must("PUT", "/v1/flags/own-a", dict(needing("hidden"), state="DISABLED"), token)
        self.assertFalse(self.allowed(token, "/v1/flags/own-a", needing("hidden", "off"), "PUT"))
