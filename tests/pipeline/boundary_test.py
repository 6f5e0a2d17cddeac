"""Input at and just past the limits, and malformed records. Input is handled whole or refused, and
never cut silently."""
import base64
import json
import os
import re
import subprocess
from urllib.parse import quote

import pytest

from lib.command import run
from lib.discovery import SECONDS, DiscoveryTest
from lib.http_client import b64
from lib.node import ROOT, Node
from lib.rest import Rest
from lib.seal import make_key, sealed_node
from lib.upgrade import started_old, upgrade

FLAG = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}
LONGEST_ENVIRONMENT = "e" * 50
# Characters that grow when they are written as JSON, YAML, a URL or a shell word.
ESCAPED = "\"\\'\x01\x7f\n$%"
LISTS = ("/v1/config", "/v1/config?resolve=true", "/v1/keys", "/v1/environments", "/v1/schemas",
         "/v1/guards", "/v1/diff?from=1", "/v1/drafts", "/v1/rollouts", "/v1/flags",
         "/v1/secrets", "/v1/timeline", "/v1/quotas", "/v1/sinks", "/v1/services", "/v1/mesh",
         "/v1/service-accounts", "/v1/status", "/v1/export?format=json", "/v1/export?format=yaml",
         "/v1/export?format=env")


# Input at and just past the limits in docs/reference/limits.md, and malformed records. The
# sanitized server checks the buffers; closing the node checks that it is alive and exits cleanly.


def raw_put(key, value):
    return {"key": base64.b64encode(key.encode("latin-1")).decode(),
            "value": base64.b64encode(value).decode()}


class BoundaryCase(Rest):
    flags = ()

    @classmethod
    def setUpClass(cls):
        cls.node = sealed_node(args=cls.args).__enter__()

    def accepted(self, method, path, body=None, *args):
        answer = self.call(method, path, *args, body=body)
        self.assertIn(answer.status, (200, 201), (path, answer))
        return answer

    def refused(self, method, path, body=None, *args):
        answer = self.call(method, path, *args, body=body)
        self.assertIn(answer.status, range(400, 500), (path, answer))

    def answered(self, method, path, body=None):
        answer = self.call(method, path, body=body)
        self.assertLess(answer.status, 500, (path, answer))
        if "json" in answer.headers.get("content-type", ""):
            json.loads(answer.body)

    def limit(self, size, request):
        """request(n) gives the arguments of a call that is accepted up to n == size."""
        self.refused(*request(size + 1))
        return self.accepted(*request(size))

    def read_lists(self, query=""):
        for path in LISTS:
            self.answered("GET", path + (query and "&?"["?" not in path] + query))


class LimitsTest(BoundaryCase):
    def test_longest_key_in_the_longest_environment(self):
        self.limit(50, lambda n: ("PUT", "/v1/environments/" + "e" * n, {"parent": "default"}))
        query = "?environment=" + LONGEST_ENVIRONMENT
        for letter in "k\"\\%":
            def key(n, letter=letter):
                return quote("app/" + letter * (n - 4))

            body = {"value": ESCAPED * 100, "change_log": '"' * 1000}
            if self.call("PUT", "/v1/config/" + key(5), body=body).status == 400:
                continue
            self.limit(256, lambda n: ("PUT", "/v1/config/" + key(n) + query, body))
            self.accepted("PUT", "/v1/schemas/" + key(256), {"type": "string"})
            self.accepted("PUT", "/v1/guards/" + key(256), {})
            for route in ("config", "history", "schemas", "guards"):
                for size in (256, 257, 5000):
                    self.answered("GET", "/v1/%s/%s%s" % (route, key(size), query))
            for size in (256, 257, 5000):
                self.read_lists("prefix=" + key(size))
        self.read_lists(query[1:])
        self.accepted("GET", "/spring/app/" + LONGEST_ENVIRONMENT)
        self.answered("GET", "/spring/%s/%s" % ("a" * 256, LONGEST_ENVIRONMENT))

    def test_changes_of_a_transaction_and_a_draft(self):
        def changes(n, tag):
            return [{"key": ("%s%d" % (tag, i)).ljust(256, "k"), "value": ESCAPED}
                    for i in range(n)]

        for n in 120, 121:      # a small change, and a large one
            self.accepted("POST", "/v1/txn", {"changes": changes(n, "a%d" % n)})
            self.accepted("POST", "/v1/txn", {"changes": changes(n - 60, "b%d" % n),
                                              "change_log": "\\" * 1000})
        self.refused("POST", "/v1/txn", [{"key": "k%d" % i, "value": 1} for i in range(25001)])
        self.limit(1000, lambda n: ("POST", "/v1/txn", {"changes": changes(1, "c"),
                                                        "change_log": '"' * n}))
        for n in 120, 121:      # a small change, and a large one
            draft = self.accepted("POST", "/v1/drafts", {"changes": changes(n, "d%d" % n)})
            self.accepted("POST", "/v1/drafts/%s:publish" % draft.json["id"])
        self.read_lists()

    def test_dates_that_do_not_exist(self):
        draft = self.accepted("POST", "/v1/drafts", {"changes": [{"key": "dated", "value": 1}]})
        path = "/v1/drafts/%s:schedule" % draft.json["id"]
        for day in ("2027-02-29", "2100-02-29", "2028-02-30", "2027-04-31"):
            self.problem(self.call("POST", path, body={"at": day + "T00:00:00Z"}), 400)
        self.accepted("GET", "/v1/timeline?since=2024-02-29T00:00:00Z")

    def test_chain_of_environments(self):
        def name(i):
            return str(i).ljust(50, "c")

        self.accepted("PUT", "/v1/environments/" + name(1), {})
        for i in range(2, 9):
            self.accepted("PUT", "/v1/environments/" + name(i), {"parent": name(i - 1)})
        self.refused("PUT", "/v1/environments/" + name(9), {"parent": name(8)})
        self.read_lists("environment=" + name(8))

    def test_references(self):
        self.put("base", "x")
        key = "confman/config/default/" + self.name("many")
        self.limit(1000, lambda n: ("POST", "/v3/kv/put",
                                    raw_put(key, b"${%s}" % self.name("base").encode() * n)))
        self.accepted("GET", self.config("many?resolve=true"))
        self.accepted("DELETE", self.config("base?force=true"))

    def test_flags(self):
        self.limit(100, lambda n: ("PUT", "/v1/flags/" + "f" * n, FLAG))

        def of_size(n):
            text = json.dumps(dict(FLAG, description=""), separators=",:")
            return text.replace('""', '"%s"' % ("d" * (n - len(text)))).encode()

        self.limit(256 << 10, lambda n: ("PUT", "/v1/flags/large", of_size(n)))
        variants = {ESCAPED * 30: ESCAPED * 1000}
        self.answered("PUT", "/v1/flags/escaped",
                      dict(FLAG, variants=variants, defaultVariant=ESCAPED * 30))
        for name in ("f" * 100, "f" * 101, "large", "escaped"):
            self.answered("POST", "/v1/flags/%s:explain" % name,
                          {"context": {"targetingKey": ESCAPED * 1000}})

    def test_secrets(self):
        for size in (1024, 1025, 5000):
            path = "/v1/secrets/" + "team/".ljust(size, "s")
            (self.accepted if size == 1024 else self.refused)("PUT", path, {"data": {"a": "b"}})
            self.answered("GET", path)
        self.accepted("PUT", "/v1/secrets/team/large", {"data": {"a": "x" * 65000}})
        self.refused("PUT", "/v1/secrets/team/large", {"data": {"a": "x" * 65536}})
        self.answered("PUT", "/v1/secrets/team/escaped", {"data": {"a": "\x7f" * 65000}})

    def test_client_header(self):
        labels = ["l%d=%s" % (i, "v" * 50) for i in range(33)]
        for header in (",".join(labels[:32]), ",".join(labels), "a=" + "v" * 128, "a=" + "v" * 129,
                       "n" * 129 + "=v", "a=" + '"' * 128, "x" * 2049):
            answer = self.call("GET", "/v1/config", "-H", "X-Confman-Client: " + header)
            self.assertIn(answer.status, (200, 400), answer)

    def test_depth_of_documents(self):
        for depth in (31, 32, 33, 63, 64, 65, 127, 128, 129, 20000):
            nested = "[" * depth + "]" * depth
            self.answered("PUT", "/v1/config/deep/k", b'{"value": %s}' % nested.encode())
            self.answered("POST", "/v1/import?format=yaml&prefix=deep/", b"y: " + nested.encode())
            self.answered("PUT", "/v1/schemas/deep-schema",
                          b'{"not":' * depth + b"{}" + b"}" * depth)
            self.answered("PUT", "/v1/flags/deep", json.dumps(FLAG)[:-1].encode()
                          + b', "targeting": ' + b'{"!":' * depth + b"1" + b"}" * (depth + 1))
            self.answered("GET", "/spring/deep/default")
            self.answered("GET", "/v1/export?format=yaml&prefix=deep/")


class MalformedRecordsTest(BoundaryCase):
    """etcd's API can write below confman/, where the other APIs keep their records."""

    VALIDATED: tuple[str, ...] = ("confman/config/", "confman/flag/", "confman/flagset/",
                                  "confman/env/")
    NAMES = ("x", "default/x", "default", "0000000001", "0000000001/state", "head/0000000001",
             "default/" + "n" * 3000, "\xff/\x00")
    VALUES = (b"", b"\xff\x00", b"[]", b"{}", b"[" * 5000,
              json.dumps({"parent": "x", "state": "x" * 3000, "changes": [0] * 200, "id": 1e99,
                          "base": [0] * 200, "environment": "default", "$evaluators": 1}).encode())

    def prefixes(self):
        with open(os.path.join(ROOT, "src", "core", "keys", "keys.def"), encoding="utf-8") as f:
            return re.findall(r'^KEYS\(\w+, "(confman/[^"]+/)"', f.read(), re.MULTILINE)

    def write_everywhere(self, value):
        for name in self.NAMES:
            puts = [{"request_put": raw_put(p + name, value)}
                    for p in self.prefixes() if p not in self.VALIDATED]
            self.accepted("POST", "/v3/kv/txn", {"success": puts})
            for prefix in self.VALIDATED:
                self.answered("POST", "/v3/kv/put", raw_put(prefix + name, value))

    def test_routes_survive(self):
        for value in self.VALUES:
            self.write_everywhere(value)
            self.read_lists()
            for path in ("config/x?resolve=true", "config/x?environment=x", "history/x", "flags/x",
                         "schemas/x", "guards/x", "environments/x", "drafts/1", "rollouts/1"):
                self.answered("GET", "/v1/" + path)
            self.answered("GET", "/spring/x/x")
            self.answered("POST", "/ofrep/v1/evaluate/flags", {"context": {}})
            self.answered("POST", "/v1/drafts/1:publish")
            self.answered("PUT", "/v1/config/x", {"value": 1})
            self.answered("POST", "/v1/rollback?dry_run=true", {"revision": 2, "everything": True})
        self.answered("POST", "/v1/import?format=json&prefix=many/&parts=true",
                      {"k%d" % i: i for i in range(200)})


@pytest.mark.check
class UnvalidatedRecordsTest(MalformedRecordsTest):
    """Before cluster version 33, etcd's API also stores invalid configs, flags and environments."""
    VALIDATED = ()

    def write_everywhere(self, value):
        self.node = self.enterContext(started_old(sealed_node()))
        super().write_everywhere(value)
        upgrade(self.node)

    def test_references(self):
        self.node = self.enterContext(started_old(sealed_node()))
        self.put("base", "x")
        for count in 1000, 1001:
            self.etcdctl("put", "confman/config/default/" + self.name("many%d" % count),
                         ("${%s}" % self.name("base")) * count)
        self.etcdctl("put", "confman/config/default/" + self.name("distinct"),
                     "".join("${t%d}" % i for i in range(1100)))
        upgrade(self.node)
        for name, status in ("many1000", 200), ("many1001", 422):
            self.assertEqual(self.call("GET", self.config(name + "?resolve=true")).status, status)
        self.refused("GET", self.config("distinct?resolve=true"))
        self.accepted("DELETE", self.config("base?force=true"))


class SilentLimitsTest(DiscoveryTest):
    """Input that exceeds an internal limit is handled whole or refused, and never cut silently."""

    def test_both_lists_of_checks_count_toward_the_limit(self):
        def register(count):
            own = [{"CheckID": "own%d" % i, "TTL": "1h"} for i in range(16)]
            more = [{"Name": "more%d" % i, "ServiceID": "web"} for i in range(count - 16)]
            return self.call("PUT", "catalog/register", {
                "Node": "a", "Address": "10.0.0.1", "Checks": more,
                "Service": {"Service": "web", "Checks": own}})[0]

        self.assertEqual((register(33), register(32)), (400, 200))
        self.assertEqual(len(self.must("GET", "health/checks/web")), 32)

    def test_a_lookup_by_a_long_tag(self):
        tag = "t" * 300
        self.must("POST", "/v1/register", dict(service="web", port=8123, tags=[tag]))
        done = run(self.node.endpoint, self.node.folder, "service", "list", "web", "--tags", tag)
        self.assertIn("8123", done.stdout, done.stderr)

    def test_the_newest_draft_is_listed_after_many_older_keys(self):
        draft = self.must("POST", "/v1/drafts", {"changes": [{"key": "a", "value": 1}]})["id"]
        self.put_raw({"confman/draft/%016d/%016d" % (draft - 1, i): {} for i in range(10000)})
        self.assertEqual([d["id"] for d in self.must("GET", "/v1/drafts")["items"]], [draft])

    def test_a_missing_keyring_is_noticed_after_many_unreadable_secrets(self):
        self.node.stop()
        self.node.args += ["--seal-key-file", make_key(self.node.folder)]
        self.node.start()
        self.must("PUT", "/v1/secrets/last?namespace=team", {"data": {}})
        self.put_raw({"confman/secret/team/%d" % i: b"" for i in range(10000)})
        self.must("POST", "/v3/kv/deleterange", {"key": b64("confman/seal/team")})
        _, answer = self.call("PUT", "/v1/secrets/new?namespace=team", {"data": {}})
        self.assertEqual(answer.get("code"), "corrupt")

    def test_too_many_log_outputs(self):
        files = ",".join("%s/%d" % (self.node.folder, i) for i in range(17))
        node = Node(args=["--log-outputs", files])
        self.addCleanup(node.close)
        done = subprocess.run(node.command(), capture_output=True, text=True, timeout=SECONDS,
                              check=False)
        self.assertIn("at most 16 destinations", done.stderr)
