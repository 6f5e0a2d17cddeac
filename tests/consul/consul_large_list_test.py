"""Consul's lists of a large catalog, which a worker thread writes from a copy."""
import concurrent.futures
import gzip
import http.client
import json
import socket
import unittest
import urllib.parse
from typing import Any

import pytest

from lib.http_client import b64
from lib.node import Node, confman_only
from lib.protocols import add_listeners
from lib.threads import thread_names
from lib.web import curl

FILLERS = 4100  # more than CONSUL_LARGE_LIST_ITEMS
LONG_TAGS = [f"{k:0100}" for k in range(330)]
LISTS = ["health/state/any", "health/state/critical", "health/state/any?node-meta=rack:r1",
         "health/state/any?filter=" + urllib.parse.quote('ServiceName matches "^w.b$"'),
         "catalog/nodes", "catalog/nodes?node-meta=rack:r1",
         "catalog/nodes?filter=" + urllib.parse.quote("Meta.rack == r0"),
         "catalog/services?node-meta=rack:r1", "health/state/passing",
         "catalog/services?filter=" + urllib.parse.quote("ServicePort == 81")]


def without_fillers(body: bytes) -> Any:
    items = json.loads(body)
    if isinstance(items, dict):
        return {name: tags for name, tags in items.items() if name != "filler"}
    return [item for item in items if not item["Node"].startswith("filler")]


@confman_only
@pytest.mark.soak
@pytest.mark.races
class ConsulLargeListTest(unittest.TestCase):
    def start(self, *args: str) -> None:
        node: Any = Node(args=list(args))
        add_listeners(node)
        self.node = self.enterContext(node)
        self.key = ""

    def request(self, path: str, body: object = None, method: str = "", key: str = "",
                api: str = "consul", encoding: str = "identity") -> tuple[int, bytes, int]:
        """Returns the status, the body and X-Consul-Index."""
        link = http.client.HTTPConnection("127.0.0.1", self.node.ports[api], timeout=120)
        headers = {"Content-Type": "application/json", "Accept-Encoding": encoding}
        if key or self.key:
            headers["Authorization"] = "Bearer " + (key or self.key)
        link.request(method or ("GET" if body is None else "PUT"),
                     path if path.startswith("/") else "/v1/" + path,
                     None if body is None else json.dumps(body), headers)
        response = link.getresponse()
        data = response.read()
        link.close()
        return response.status, data, int(response.getheader("X-Consul-Index", "0"))

    def ok(self, path: str, body: object = None, **options: str) -> bytes:
        status, data, _ = self.request(path, body, **options)
        self.assertLess(status, 300, (path, data[:300]))
        return data

    def add_filler(self, number: int) -> None:
        self.ok("catalog/register", dict(
            Node=f"filler{number}", Address="192.0.2.1", Service=dict(Service="filler", Port=1),
            Check=dict(CheckID="c", Name="c", ServiceID="filler", Status="passing")))

    def fill(self) -> None:
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(self.add_filler, range(FILLERS)))

    def register_samples(self) -> None:
        for i, service in enumerate(("web", "db", "web", "Db")):
            self.ok("catalog/register", dict(
                Node=f"n{i}", Address=f"192.0.2.{i + 2}", NodeMeta=dict(rack=f"r{i % 2}"),
                Service=dict(Service=service, ID="i", Port=80 + i // 2, Tags=["t", f"t{i}"]),
                Checks=[dict(CheckID="host", Name="host", Status="warning"),
                        dict(CheckID="own", Name="own", ServiceID="i", Output=f"output {i}",
                             Status="critical" if i else "passing")]))
        for service in "web", "db":
            self.ok("agent/service/register", dict(Name=service, Port=81, Check=dict(TTL="1h")))
        self.ok("agent/check/pass/service:db?note=fine", method="PUT")
        self.ok("agent/service/maintenance/web?enable=true&reason=work", method="PUT")

    def enable_auth(self) -> list[str]:
        """Returns the keys of root, of a reader of one service, and of a reader of all nodes."""
        rest = dict(api="rest")
        for role, prefix in dict(web="web/", nodes="/").items():
            start = "confman/service/default/" + prefix
            self.ok("roles/" + role, {}, **rest)
            self.ok("/v3/auth/role/grant", dict(name=role, perm=dict(
                key=b64(start), range_end=b64(start[:-1] + "0"))), method="POST", **rest)
        self.ok("users/root", dict(roles=["root"]), **rest)
        keys = []
        for name in "root", "web", "nodes":
            self.ok("service-accounts/" + name, dict(roles=[name]), **rest)
            keys.append(json.loads(self.ok(f"service-accounts/{name}?action=key", {},
                                           method="POST", **rest))["key"])
        self.ok("/v3/auth/enable", {}, method="POST", **rest)
        self.key = keys[0]
        return keys

    def has_worker(self) -> bool:
        return "confman-encode" in thread_names(self.node)

    def test_a_worker_thread_writes_the_same_lists_as_the_core_thread(self) -> None:
        self.start()
        self.register_samples()
        keys = self.enable_auth()
        small = {(path, key): self.ok(path, key=key) for path in LISTS for key in keys}
        self.assertEqual(len({small[LISTS[0], key] for key in keys}), len(keys))
        self.assertFalse(self.has_worker())
        self.fill()
        for (path, key), expected in small.items():
            self.assertEqual(without_fillers(self.ok(path, key=key)), json.loads(expected), path)
        self.assertTrue(self.has_worker())
        self.assertEqual(self.ok(LISTS[0], key=keys[1]), small[LISTS[0], keys[1]])
        plain = self.ok(LISTS[0])
        self.assertEqual(plain.count(b'"ServiceName":"filler"'), FILLERS)
        self.assertEqual(gzip.decompress(self.ok(LISTS[0], encoding="gzip")), plain)
        self.assertEqual(json.loads(self.ok(LISTS[0] + "?pretty")), json.loads(plain))

    def test_a_short_list_of_a_large_catalog_needs_no_worker_thread(self) -> None:
        self.start()
        self.register_samples()
        self.fill()
        for state, nodes in dict(critical=4, warning=4).items():
            self.assertEqual(len({c["Node"] for c in json.loads(self.ok("health/state/" + state))}),
                             nodes)
        self.assertEqual(json.loads(self.ok("catalog/services?node-meta=rack:r0")),
                         dict(web=["t", "t0", "t2"]))
        self.ok("catalog/register", dict(Node="n0", Address="192.0.2.2", NodeMeta=dict(rack="r1")))
        self.assertEqual(self.ok("catalog/services?node-meta=rack:r1"),
                         b'{"db":["t","t1","t3"],"web":["t","t0"]}')
        self.assertEqual(self.ok("catalog/services?node-meta=rack:r1&node-meta=a:b"), b"{}")
        self.assertFalse(self.has_worker())

    def register_large_instances(self, numbers: range) -> None:
        """Each instance adds about 1 MB to a lookup, because every check repeats its tags."""
        for i in numbers:
            self.ok("agent/service/register", dict(
                Name="web", ID=f"large{i}", Port=1, Tags=LONG_TAGS,
                Checks=[dict(TTL="1h", Status="critical")] * 30))

    def test_a_worker_thread_writes_the_lookups_of_a_large_service(self) -> None:
        self.start()
        self.register_samples()
        keys = self.enable_auth()
        paths = [path + "/web?node-meta=rack:r0" + query for path, condition in (
            ("health/service", "Service.Port == 81"), ("catalog/service", "ServicePort == 81"),
            ("health/checks", "Status == passing"))
            for query in ("&filter=" + urllib.parse.quote(condition), "")]
        paths += ["health/service/web?passing", "health/service/web?tag=t2",
                  "health/state/warning"]
        small = {(path, key): self.ok(path, key=key) for path in paths for key in keys}
        self.assertFalse(self.has_worker())
        self.register_large_instances(range(20))
        for (path, key), expected in small.items():
            self.assertEqual(self.ok(path, key=key), expected, path)
        self.assertFalse(self.has_worker())  # None of these paths selects a large instance.
        for i in range(20):
            self.ok("catalog/register", dict(
                Node="n2", SkipNodeUpdate=True,
                Service=dict(Service="web", ID=f"big{i}", Tags=["t2", *LONG_TAGS]),
                Checks=[dict(CheckID=f"big{i}:{k}", Name="c", ServiceID=f"big{i}", Status=status)
                        for k, status in enumerate(["warning" if i % 2 else "passing"] * 10)]))
        for (path, key), expected in small.items():
            items = json.loads(self.ok(path, key=key))
            self.assertEqual([item for item in items if '"big' not in json.dumps(item)],
                             json.loads(expected), path)
        self.assertTrue(self.has_worker())
        self.assertEqual(self.ok("health/service/web", key=keys[2]), b"[]")

    def test_a_worker_thread_takes_over_an_expensive_filter(self) -> None:
        def lookup(pattern: str) -> tuple[int, bytes, int]:
            condition = f'ServiceMeta.note matches "{pattern}" or ServicePort == 1'
            return self.request("catalog/service/web?filter=" + urllib.parse.quote(condition))

        self.start()
        for port in 1, 2:
            self.ok("agent/service/register", dict(
                Name="web", ID=f"web{port}", Port=port, Meta={"note": "a" * 500 + "!"}))
        cheap = lookup("^a+$")
        self.assertEqual(len(json.loads(cheap[1])), 1)
        self.assertFalse(self.has_worker())
        self.assertEqual(lookup("^a*a*.[bc]"), cheap)
        self.assertTrue(self.has_worker())
        self.assertIn(b"too expensive", lookup("^(a+)+$")[1])

    def test_a_worker_thread_takes_over_the_filter_of_a_list_of_one_node(self) -> None:
        def lookup(path: str, pattern: str, key: str = "") -> tuple[int, bytes, int]:
            note, name = fields[path]
            condition = f'{note} matches "{pattern}" or {name} != other'
            return self.request(path + "?filter=" + urllib.parse.quote(condition), key=key)

        self.start()
        text = "a" * 500 + "!"
        self.ok("agent/check/register", dict(Name="host", TTL="1h", Notes=text))
        for i, name in enumerate(("web", "web", "db", "other")):
            self.ok("agent/service/register", dict(Name=name, ID=f"i{i}", Meta={"note": text},
                                                   Check=dict(TTL="1h", Notes=text)))
        node = json.loads(self.ok("catalog/service/web"))[0]["Node"]
        services, checks = ("Meta.note", "Service"), ("Notes", "ServiceName")
        fields = {"agent/services": services, "agent/checks": checks, "health/node/" + node: checks,
                  "catalog/node/" + node: services, "catalog/node-services/" + node: services}
        keys = self.enable_auth()
        cheap = {(path, key): lookup(path, "^a+$", key) for path in fields for key in keys}
        self.assertEqual([len(json.loads(cheap["agent/checks", k][1])) for k in keys], [4, 2, 1])
        self.assertFalse(self.has_worker())
        for (path, key), expected in cheap.items():
            self.assertEqual(lookup(path, "^a*a*.[bc]", key), expected, path)
            self.assertTrue(self.has_worker())
        for path in fields:
            self.assertIn(b"too expensive", lookup(path, "^(a+)+$")[1])

    def test_a_worker_thread_writes_the_lists_of_a_large_node(self) -> None:
        def without_large(item: Any) -> Any:
            if isinstance(item, list):
                return [x for x in item if "large" not in x.get("ID", x.get("ServiceID"))]
            return item and {name: without_large(x) if name == "Services" else x
                             for name, x in item.items() if "large" not in name}

        self.start()
        self.register_samples()
        node = json.loads(self.ok("agent/self"))["Config"]["NodeName"]
        paths = ["agent/services", "agent/checks", "health/node/" + node, "catalog/node/" + node,
                 "catalog/node-services/" + node]
        keys = self.enable_auth()
        small = {(path, key): self.ok(path, key=key) for path in paths for key in keys}
        self.assertFalse(self.has_worker())
        self.register_large_instances(range(5))
        for (path, key), expected in small.items():
            self.assertEqual(without_large(json.loads(self.ok(path, key=key))),
                             json.loads(expected), path)
            self.assertTrue(self.has_worker())
        self.ok("agent/service/deregister/db", method="PUT")
        self.assertEqual(list(json.loads(self.ok("agent/services"))),
                         [*(f"large{i}" for i in range(5)), "web"])

    def test_a_filtered_agent_list_is_current_and_belongs_to_its_host(self) -> None:
        self.start("--trusted-proxies", "127.0.0.1")
        path = "agent/checks?filter=" + urllib.parse.quote("Status == passing")
        self.ok("agent/service/register", dict(Name="web", Check=dict(TTL="1h")))
        self.assertEqual(self.ok(path), b"{}")
        self.ok("agent/check/pass/service:web", method="PUT")
        self.assertEqual(list(json.loads(self.ok(path))), ["service:web"])
        url = f"http://127.0.0.1:{self.node.ports['consul']}/v1/{path}"
        self.assertEqual(curl(url, "-H", "x-forwarded-for: 192.0.2.1").json, {})

    def test_pretty_and_responses_of_the_core_thread_are_limited(self) -> None:
        self.start()
        self.register_large_instances(range(1))
        plain = json.loads(self.ok("health/service/web"))
        self.assertFalse(self.has_worker())
        status, pretty, index = self.request("health/service/web?pretty")
        self.assertEqual((status, pretty.decode()), (200, json.dumps(plain, indent=4) + "\n"))
        self.assertGreater(index, 0)
        self.assertTrue(self.has_worker())

        self.register_large_instances(range(1, 70))
        self.assertEqual(len(json.loads(self.ok("health/service/web"))), 70)
        self.assertEqual(self.request("health/service/web?pretty")[:2],
                         (413, b"The response is too large to indent: remove ?pretty"))
        self.assertEqual(self.request("agent/health/service/name/web")[0], 413)

    def test_concurrent_lists_include_earlier_writes_and_match_their_index(self) -> None:
        def write_and_list(number: int) -> tuple[int, int]:
            self.add_filler(number)
            status, body, index = self.request("health/state/any")
            self.assertEqual(status, 200)
            self.assertIn(b'"Node":"filler%d"' % number, body)
            return index, len(body)

        self.start()
        self.fill()
        with socket.create_connection(("127.0.0.1", self.node.ports["consul"])) as leaves:
            leaves.sendall(b"GET /v1/catalog/nodes HTTP/1.1\r\nHost: localhost\r\n\r\n")
            self.ok("status/leader")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            seen = set(pool.map(write_and_list, range(FILLERS, FILLERS + 32)))
            self.assertEqual(len(seen), len(dict(seen)))
            last = self.request("health/state/any")[2]
            blocked = [pool.submit(self.request, f"health/state/any?index={last}&wait=100s")
                       for _ in range(4)]
            self.ok("catalog/register", dict(Node="new", Address="192.0.2.9",
                                             Check=dict(CheckID="c", Name="c")))
            for future in blocked:
                status, _, index = future.result()
                self.assertEqual(status, 200)
                self.assertGreater(index, last)

    def test_the_response_limit_counts_the_list_and_not_the_copy(self) -> None:
        self.start("--answer-bytes-max", "200000")
        self.fill()
        self.assertEqual(self.request("health/state/any")[0], 413)
        self.assertEqual(self.ok("health/state/critical"), b"[]")
