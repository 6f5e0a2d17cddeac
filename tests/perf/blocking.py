"""How long one request at the documented limits keeps the core thread from other clients.

    blocking.py [GROUP...]      CONFMAN_BIN names the binary

A second client reads /version again and again. "blocked" is the most CPU time that the core thread
used between two of its responses, so the load of the machine has little effect on it.
"""
# The known costly requests.
#
# This program measured these times with BUILD=release and a seal key, on a busy machine with two
# cores, where runs differ by up to a factor of two:
# - A diff, dry run or draft of 2 million JSON values: 0.2 to 0.3 s.
# - A diff of texts with 1.5 million lines: 0.1 s.
# - A write that exhausts its budget: 0.35 s on affected values, 0.2 s on uniqueItems, up to 0.5 s
#   on a pattern.
# - An import of 22 MB, or of 2 million JSON values: 0.2 s.
# - A REST list with 17 MB of values, or 4 MB of flags: 0.13 s.
# - Evaluating all flags of an environment that exceeds --flag-cache-bytes: 30 ms per MB of
#   definitions.
# - A gRPC transaction that writes, and sorts and returns 500,000 keys: 0.25 s, or 0.6 s if sorted
#   by value; 0.1 s with a limit of 10. Plain reads sort in steps.
# - Nested transactions: 0.15 s for 15,625 puts in JSON; 0.2 s for compares of 2 million keys.
# - Returning many values from a Consul transaction, or from a transaction or deletion in etcd's
#   JSON API: 2 to 8 ms per MB.
# - A request with 60,000 fields to etcd's JSON API, or with 100,000 to Vault's API: 0.2 s.
# - A large Consul list of 50,000 instances: see docs/reference/performance.md.
# - Listing one service or the services of one host through Consul or Eureka: 3 to 18 ms per 1,000
#   instances.
# - /eureka/apps with 50,000 instances, or a delta with all of them, as in the first 3 minutes after
#   a start: 80 ms; 0.2 to 0.3 s with authentication and VIP addresses other than the application's
#   name.
# - Restoring or backing up a transit key with 1,000 versions: 0.2 s or 60 ms; 0.5 to 2 ms per
#   version while 32 such requests wait for worker threads.
# - Writing a config of 1 MB that 100 clients watch: about 0.1 s at a time.
# - The xDS routes of 1,024 services with 64 routes each, or the first endpoints of 20,000
#   instances: 0.1 to 0.25 s.
# - A DNS query that searches 20,000 instances for a tag, without a match: 1 ms; about 10 ms if
#   their tags all differ. A prepared query that filters by metadata parses every instance.
# - A deletion, which is applied in steps: about 0.5 s per million keys in all.
#
# These are single runs of an unoptimized build:
# - An xDS stream that names the clusters of 1,024 services with 2,048 route targets each, if no
#   other stream uses these services: 1.4 s.
# - Changing a secret while a subscriber has 5,000 configs that each resolve 900 references, and
#   fail on a broken one before they reach the secret: about 5 s.
# - Approving or publishing a draft that affects 20,000 values: 1.2 s.
# - Each request of a Vault token whose policies exceed the cache of 4 MiB: 0.5 s for 6 MB; 1.2 s if
#   none of them is cached.
# - A write that exhausts its budget among 198 environments, most of which have 7 ancestors: 0.6 to
#   1 s; up to 1.3 s if their records are raw keys of 4 KB from before release 0.5.
# - An xDS response at the limit of route targets: 0.3 s.
# - A change of a referenced secret, or the search for the clients of a rollout, with subscribers in
#   198 environments that each use 5,000 configs with references: 7 to 270 ms. The search for a
#   secret has no limit.
# - A Eureka registration with 64 custom VIPs among 20,000 instances, with authentication: 0.2 s. It
#   reads each instance whose VIP is not its service's name.
# - A list of 60 MB of drafts that the caller may not read: 4 s, with other requests in between.
# - Long polls of /v1/document or through Consul's API each read their configs, also after any
#   change of a user or role. A request of the same user waited 5 s behind 300 polls of 4,000
#   configs.
# - After a deletion of 30,000 keys, watches of 1,000 distinct ranges over them caught up in 12 to
#   17 s, and other lagging watches waited up to 2 s. Watches of equal ranges share their work.
#
# Concurrent costly requests run one at a time, with cooldowns between them. The cooldown does not
# delay a client's first costly request, one that has waited for a password check, or a retry after
# a conflict. These are another user's longest waits (three members on two cores, unoptimized):
# - 16 writes that exhaust their budget on a schema's pattern: 0.4 s for a read, 0.4 s for a write.
# - 48 writing transactions, each with 30 compares of a range of 30,000 keys: 0.6 s for a read, 1.6
#   s for a write.
# - 400 writing transactions with one such compare, each on a new connection: 1.3 s for a read, 0.6
#   s for a write.
#
# Smaller costs that grow with the data:
# - The core thread copies the responses that worker threads encode, at 1 to 4 ms per MB.
# - Adding or removing an instance shifts up to half of each sorted array: 40 KB for a service with
#   10,000 instances.
# - The periodic check of the credentials of 8,000 subscribers takes 20 to 40 ms.
# - After one of a user's 10 roles changes, the next request takes 6 ms with permissions on 100,000
#   key ranges.
# - A change of an environment that has children reads all environments. If a guard or schema
#   exists, so does a write to such an environment or to several, and every write once a stored
#   reference names an environment. A write of a schema, or below application/, reads all guards.
# - In Vault's API, a lookup by accessor scans for a token or secret ID with a custom value, and for
#   a secret ID of an earlier release. An unknown accessor scans all secret IDs of the role.
import base64
import concurrent.futures
import contextlib
import functools
import http.client
import itertools
import json
import random
import socket
import sys
import time
from collections.abc import Callable, Iterable

import grpc
from google.protobuf import json_format

from lib import eureka, mesh_kit
from lib.etcd_api import pb
from lib.http_client import b64
from lib.node import Node
from lib.protocols import add_listeners
from lib.seal import make_key

DENSE = [0] * 260000
TEXT = "x" * 1000000
FIELDS = {f"field{i * 7919 % 60000}": "value" for i in range(60000)}
UNLIMITED = [("grpc.max_receive_message_length", -1)]
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")
LARGE_FLAG = dict(FLAG,
                  targeting={"if": [{"in": [{"var": "id"}, list(range(30000))]}, "on", "off"]})


def encode(body: object) -> bytes:
    return body if isinstance(body, bytes) else json.dumps(body, separators=(",", ":")).encode()


class Server(Node):
    ports: dict[str, int]
    token = ""

    def core_ms(self) -> float:
        with open(f"/proc/{self.process.pid}/schedstat", encoding="ascii") as f:
            return int(f.read().split()[0]) / 1e6

    def headers(self) -> dict[str, str]:
        credential = {"Authorization": "Bearer " + self.token} if self.token else {}
        return {"Content-Type": "application/json", **credential}

    def ask(self, method: str, path: str, body: object = b"",
            api: str = "rest") -> tuple[int, bytes]:
        link = http.client.HTTPConnection("127.0.0.1", self.ports[api])
        link.request(method, path, encode(body), {**self.headers(), "Accept-Encoding": "gzip"})
        response = link.getresponse()
        return response.status, response.read()

    def fill(self, method: str, requests: Iterable[tuple[str, object]], api: str = "rest") -> None:
        links = [socket.create_connection(("127.0.0.1", self.ports[api])) for _ in range(50)]
        rest = iter(requests)
        headers = "".join(f"{name}: {value}\r\n" for name, value in self.headers().items())
        while batch := list(zip(links, rest, strict=False)):
            for link, (path, body) in batch:
                data = encode(body)
                link.sendall(f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{headers}"
                             f"Content-Length: {len(data)}\r\n\r\n".encode() + data)
            for link, _ in batch:
                text = link.recv(1 << 16)
                assert text[9:10] == b"2", text

    def configs(self, prefix: str, count: int, value: object, environment: str = "default") -> None:
        body = encode(dict(value=value))
        for i in range(count):
            status, text = self.ask("PUT", f"/v1/config/{prefix}/k{i}?environment={environment}",
                                    body)
            assert status < 300, text

    def put_raw(self, prefix: str, values: dict[str, str]) -> None:
        puts = (dict(request_put=dict(key=b64(f"confman/{prefix}{key}"), value=b64(value)))
                for key, value in values.items())
        while batch := list(itertools.islice(puts, 20)):
            status, text = self.ask("POST", "/v3/kv/txn", dict(success=batch))
            assert status == 200, text

    def subscribe(self, stack: contextlib.ExitStack, query: str, last: bytes) -> None:
        link = http.client.HTTPConnection(self.endpoint)
        stack.callback(link.close)
        link.request("GET", "/v1/subscribe?" + query)
        assert b"event: %s\n" % last in stack.enter_context(link.getresponse())

    def measure(self, path: str, body: object = b"", api: str = "rest", method: str = "") -> None:
        method, data = method or ("GET" if body == b"" else "POST"), encode(body)
        self.observe(f"{method} {path[:70]}", lambda: self.ask(method, path, data, api))

    def measure_xds(self, kind: str, names: list[str]) -> None:
        def fetch() -> tuple[int, bytes]:
            with grpc.insecure_channel(self.endpoint, UNLIMITED) as channel:
                stream = mesh_kit.Stream(channel)
                stream.fetch(kind, *names)
                stream.close()
                return 0, stream.last
        self.observe(f"xDS {len(names)} {kind.split('.')[-1]}", fetch)

    def measure_dns(self, name: str, kind: socket.SocketKind) -> None:
        query = bytes(5) + b"\1" + bytes(6) + b"".join(
            bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0\0\x21\0\1"

        def ask() -> tuple[int, bytes]:
            with socket.socket(type=kind) as link:
                link.connect(("127.0.0.1", self.ports["dns"]))
                if kind == socket.SOCK_DGRAM:
                    link.send(query)
                    return 0, link.recv(4096)
                link.sendall((bytes([0, len(query)]) + query) * 100)
                link.shutdown(socket.SHUT_WR)
                return 0, link.makefile("rb").read()
        self.observe(f"DNS {name} {kind.name}", ask)

    def observe(self, label: str, request: Callable[[], tuple[int, bytes]]) -> None:
        link = http.client.HTTPConnection(self.endpoint)
        began = last = self.core_ms()
        blocked, done = 0.0, False
        with concurrent.futures.ThreadPoolExecutor() as pool:
            future = pool.submit(request)
            while not done:
                done = future.done()
                link.request("GET", "/version")
                link.getresponse().read()
                now = self.core_ms()
                blocked, last = max(blocked, now - last), now
                time.sleep(0.002)
        status, text = future.result()
        print(f"blocked {blocked:5.0f} of {last - began:5.0f} ms {len(text) / 1e6:6.1f} MB",
              status, label, text[-90:] if status >= 400 else "", flush=True)


def files(s: Server) -> None:
    s.configs("one", 1, 1)
    s.configs("dense", 15, DENSE)
    s.configs("refs", 15, ["${one/k0}", *DENSE])
    s.configs("text", 60, TEXT)
    s.configs("fields", 1, FIELDS)
    s.configs("names", 1, {"é" * 20: DENSE[:230000]})
    s.configs("deep", 3, json.loads("[" * 30 + json.dumps(DENSE) + "]" * 30))
    s.configs("control", 5, "\x7f" * 240000)
    for app in "dense", "refs", "text", "fields", "names", "deep", "control":
        for path in ("/spring/%s/default", "/spring/%s-default.yml",
                     "/v1/export?format=yaml&prefix=%s/", "/v1/export?format=env&prefix=%s/",
                     "/v1/document?format=properties&prefix=%s",
                     "/v1/config?resolve=true&prefix=%s"):
            s.measure(path % app)
    s.measure("/v1/kv/configs/default:properties/names", api="consul")


def changes(s: Server) -> None:
    s.add_environments("other")
    s.configs("d", 8, DENSE)
    s.configs("d", 8, [1] * len(DENSE), "other")
    s.configs("f", 4, FIELDS)
    s.configs("f", 4, dict(FIELDS, more=1), "other")
    s.configs("l", 8, "a\n" * 250000)
    s.configs("l", 8, "a\n" * 250000 + "b", "other")
    for prefix in "d", "f", "l":
        s.measure(f"/v1/diff?prefix={prefix}/&to_environment=other")
        s.measure(f"/v1/schemas/{prefix}/", dict(items=dict(type="number")), method="PUT")
    s.measure("/v1/config/f/k0", dict(value=FIELDS), method="PUT")
    s.measure("/v1/schemas/x", dict(schema=dict(uniqueItems=True), value=list(range(200000))))
    change = dict(changes=[dict(key=f"d/k{i}", value=DENSE[:30000]) for i in range(8)])
    for path in "/v1/txn?dry_run=true", "/v1/drafts", "/v1/txn":
        s.measure(path, change)
    s.configs("one", 1, 1)
    s.configs("d/r", 40, dict(a="${one/k0}", b=DENSE))
    s.measure("/v1/config/one/k0", dict(value=2), method="PUT")
    s.measure("/v1/import?format=json&prefix=d/i/", {f"k{i}": dict(b=DENSE) for i in range(7)})
    s.measure("/v1/import?format=json&prefix=t/", {f"k{i}": TEXT for i in range(22)})
    s.measure("/v1/import?format=json&prefix=m/", {f"k{i}": i for i in range(200000)})
    s.measure("/v1/import?format=json&prefix=r/", {f"k{i}": "${m/k1}" for i in range(10000)})
    s.measure("/v1/config/m/k1", dict(value=2), method="PUT")
    for path in ("/spring/r/default", "/v1/search?q=none", "/v1/timeline?limit=500", "/v1/drafts",
                 "/v1/environments", "/v1/history/d/k0", "/v1/changes", "/v1/doctor", "/metrics",
                 "/v1/snapshot", "/v1/export?format=env&prefix=m/"):
        s.measure(path)
    s.measure("/v1/rollback", dict(revision=2, prefix="m/"))


def keys(s: Server) -> None:
    s.fill("PUT", (("/v1/txn", [dict(KV=dict(Verb="set", Key=f"t/{i}/{k}", Value=b64("v" * 256)))
                                for k in range(50)]) for i in range(2000)), "consul")
    s.fill("PUT", ((f"/v1/kv/big/{i}", b"v" * 500000) for i in range(200)), "consul")
    s.fill("PUT", ((f"/v1/keys/big/{i}", TEXT) for i in range(100)))
    for path in "t/?keys", "t/?recurse", "t/?recurse&pretty", "big/?recurse":
        s.measure("/v1/kv/" + path, api="consul")
    s.measure("/v1/txn", [dict(KV=dict(Verb="get-tree", Key="t/"))], "consul", "PUT")
    s.measure("/v1/keys?prefix=big/")
    tree = dict(key=b64("confman/kv/t/"), range_end=b64("confman/kv/t0"))
    s.measure("/v3/kv/range", dict(tree, sort_target="VALUE", sort_order="DESCEND"))
    s.measure("/v3/kv/txn", dict(success=[dict(request_range=tree)]))
    s.measure("/v3/kv/put", dict(FIELDS, key=b64("k")))
    s.measure("/v3/maintenance/hashkv", {})
    s.measure("/v1/quotas/prefix/confman/kv/", dict(max_keys=10**7), method="PUT")
    s.measure("/v1/kv/t/?recurse", api="consul", method="DELETE")
    s.measure("/v3/kv/deleterange", dict(key=b64("big/"), range_end=b64("big0"), prev_kv=True))


def transactions(s: Server) -> None:
    def nested(ops: list[dict]) -> dict:
        if len(ops) > 25:
            ops = [dict(request_txn=nested(ops[i::25])) for i in range(25)]
        return dict(success=ops)

    def measure(label: str, txn: dict) -> None:
        data = encode(txn)
        s.observe("txn: " + label, lambda: s.ask("POST", "/v3/kv/txn", data))

    def commit(channel: grpc.Channel, message: bytes) -> tuple[int, bytes]:
        return 0, channel.unary_unary("/etcdserverpb.KV/Txn")(message)

    values = random.Random(1)
    for i in range(32):
        puts = [dict(request_put=dict(key=b64(f"k/{i}/{k}"), value=b64(str(values.random()))))
                for k in range(15625)]
        assert s.ask("POST", "/v3/kv/txn", nested(puts))[0] == 200
    measure("15,625 nested puts", nested(puts))
    store = dict(key=b64("k/"), range_end=b64("k0"))
    for target in "KEY", "MOD", "VALUE":
        for limit in 10, 0:
            read = dict(request_range=dict(store, sort_target=target, sort_order="DESCEND",
                                           limit=limit, keys_only=True))
            measure(f"sort 500,000 keys by {target}, limit {limit}", dict(success=[read]))
            measure("the same with a put", dict(success=[read, puts[0]]))
        with grpc.insecure_channel(s.endpoint, UNLIMITED) as channel:
            txn = json_format.ParseDict(dict(success=[read, puts[0]]), pb.TxnRequest())
            s.observe("txn: the same over gRPC",
                      functools.partial(commit, channel, txn.SerializeToString()))
    compare = dict(key=b64("k/1/"), range_end=b64("k/10"), target="MOD", result="GREATER")
    measure("nested compares of 2,000,000 keys",
            nested([dict(request_txn=dict(compare=[compare]))] * 128))


def patterns(s: Server) -> None:
    for pattern, value in (("x*y$", TEXT + "y!"), ("^(x+)+$", "x" * 40 + "!"),
                           (r"\p{L}*\d", "é" * 100000), (r"[^a]*\d", "x" * 100000),
                           (r"(x|y){1,9}\d", TEXT)):
        s.measure("/v1/schemas/x", dict(schema=dict(pattern=pattern), value=value))


def vips(s: Server) -> None:
    s.ask("POST", "/v3/auth/user/add", dict(name="root", password="pw"))
    s.ask("POST", "/v3/auth/role/add", dict(name="root"))
    s.ask("POST", "/v3/auth/user/grant", dict(user="root", role="root"))
    s.ask("POST", "/v3/auth/enable", {})
    s.token = json.loads(s.ask("POST", "/v1/login", dict(user="root", password="pw"))[1])["token"]
    s.fill("POST", ((f"/eureka/apps/s{i % 100}",
                     dict(instance=eureka.info(f"s{i % 100}", f"h{i}", vipAddress=f"vip{i % 100}")))
                    for i in range(50000)))
    for path in "apps", "apps/delta", "vips/vip1":
        s.measure("/eureka/" + path)


def services(s: Server) -> None:
    s.fill("POST", (("/v1/register", dict(service=f"s{i % 10}", id=f"i{i}", port=80, ttl_s=3600))
                    for i in range(50000)))
    for path in ("/v1/services", "/v1/services/s1", "/v1/services/s1:explain?page_size=10",
                 "/sd/prometheus", "/eureka/apps", "/eureka/apps/delta", "/eureka/apps/S1",
                 "/eureka/vips/s1", "/v1/doctor", "/v1/mesh"):
        s.measure(path)
    for path in ("catalog/services", "catalog/nodes", "health/service/s1", "health/state/any",
                 "agent/services", "catalog/services?filter=ServicePort==1"):
        s.measure("/v1/" + path, api="consul")


def others(s: Server) -> None:
    s.measure("/v1/import?format=flags", dict(flags={f"f{i}": FLAG for i in range(10000)}))
    s.measure("/ofrep/v1/evaluate/flags", dict(context={}))
    s.measure("/ofrep/v1/evaluate/flags/f1", dict(context=FIELDS))
    s.measure("/v1/flags")
    s.add_environments("large")
    for i in range(80):
        s.ask("PUT", f"/v1/flags/f{i}?environment=large", LARGE_FLAG)
    s.measure("/ofrep/v1/evaluate/flags?environment=large", dict(context={}))
    s.measure("/v1/flags?environment=large")
    s.fill("PUT", ((f"/v1/secrets/s{i}", dict(data=dict(a="b"))) for i in range(30000)))
    s.measure("/v1/secrets")
    s.measure("/v1/secret/metadata/?list=true", api="vault")
    s.ask("POST", "/v1/transit/keys/k", {}, "vault")
    s.measure("/v1/transit/encrypt/k", dict(batch_input=[dict(plaintext=b64("x" * 999))] * 1000),
              "vault")
    s.fill("PUT", ((f"/v1/roles/r{i}", {}) for i in range(10000)))
    s.measure("/v1/roles?page_size=1000")


def uncached(s: Server) -> None:
    for i in range(80):
        s.ask("PUT", f"/v1/flags/f{i}", LARGE_FLAG)
    s.measure("/ofrep/v1/evaluate/flags", dict(context={}))


def discovery(s: Server) -> None:
    s.fill("POST", (("/v1/register", dict(service="big", id=f"i{i}", port=1 + i, ttl_s=3600,
                                          tags=[f"tag{k}" for k in range(16)]))
                    for i in range(20000)))
    for name in "big.service.consul", "none.big.service.consul":
        for kind in socket.SOCK_DGRAM, socket.SOCK_STREAM:
            s.measure_dns(name, kind)
    s.measure_xds(mesh_kit.ENDPOINTS, ["default/big"])
    s.measure_xds(mesh_kit.ENDPOINTS, [f"default/big#v{i}@tls" for i in range(2000)])
    routes = dict(value=dict(routes=[dict(path=f"/{i}") for i in range(64)]))
    names = [f"default/s{i}" for i in range(1024)]
    for name in names:
        assert s.ask("PUT", f"/v1/config/mesh/traffic/{name}?environment=mesh", routes)[0] < 300
    for resource in mesh_kit.CLUSTERS, mesh_kit.ROUTES:
        s.measure_xds(resource, names)


def translated(s: Server) -> None:
    s.configs("dense", 15, DENSE)
    s.measure("/mcp", dict(jsonrpc="2.0", id=1, method="tools/call",
                           params=dict(name="find_configs")))
    with grpc.insecure_channel(s.endpoint, UNLIMITED) as channel:
        call = channel.unary_unary("/confman.v1.Configs/List")
        s.observe("gRPC List", lambda: (0, call(b"")))


def watchers(s: Server) -> None:
    def write(label: str, path: str, body: object) -> None:
        def put_and_settle() -> tuple[int, bytes]:
            result, before = s.ask("PUT", path, body), 0.0
            while s.core_ms() - before > 50:    # Some streams are served after the response.
                before = s.core_ms()
                time.sleep(0.3)
            return result
        s.observe(f"a write for 100 x {label}", put_and_settle)

    values = (dict(value=f"line {i} of text\n" * 60000) for i in itertools.count())
    key = dict(create_request=dict(key=b64("confman/config/default/a")))
    for path, body in (("/v1/watch?key=a", b""), ("/v1/subscribe?prefix=a", b""),
                       ("/v1/subscribe?prefix=a&resolve=true", b""), ("/v3/watch", encode(key))):
        s.ask("PUT", "/v1/config/a", dict(value=1))
        with contextlib.ExitStack() as stack:
            for _ in range(100):
                link = http.client.HTTPConnection(s.endpoint)
                stack.callback(link.close)
                link.request("POST" if body else "GET", path, body)
                assert stack.enter_context(link.getresponse()).status == 200
            write(path, "/v1/config/a", next(values))
    for method, path, value in (
            ("/confman.v1.Configs/Watch", "/v1/config/a", next(values)),
            ("/flagd.sync.v1.FlagSyncService/SyncFlags", "/v1/flags/f", LARGE_FLAG)):
        with grpc.insecure_channel(s.endpoint, UNLIMITED) as channel:
            streams = [channel.unary_stream(method)(b"") for _ in range(100)]
            for stream in streams:
                next(stream)
            write(method, path, value)


def transit(s: Server) -> None:
    for kind, versions in ("ecdsa-p521", 1000), ("ed25519", 1000), ("rsa-2048", 300):
        s.ask("POST", "/v1/transit/keys/" + kind,
              dict(type=kind, exportable=True, allow_plaintext_backup=True), "vault")
        text = json.loads(s.ask("GET", "/v1/transit/backup/" + kind, api="vault")[1])
        backup = json.loads(base64.b64decode(text["data"]["backup"]))
        backup["archived_keys"]["keys"] += backup["archived_keys"]["keys"][1:] * (versions - 1)
        backup["policy"]["latest_version"] = versions
        s.measure("/v1/transit/restore", dict(backup=b64(json.dumps(backup)), force=True), "vault")
        for path in "keys", "export/signing-key", "backup":
            s.measure(f"/v1/transit/{path}/{kind}", api="vault")
        s.measure("/v1/transit/sign/" + kind, dict(batch_input=[dict(input="")] * 1000), "vault")


def references(s: Server) -> None:
    def rotate(*names: str) -> None:
        for name in names:
            s.measure("/v1/secrets/" + name, dict(data=dict(a="b")), method="PUT")

    s.fill("PUT", ((f"/v1/secrets/{name}", dict(data=dict(a="a")))
                   for name in ("all", "last", "hub", "unreachable", "override")))
    s.put_raw("config/default/", {
        "one": "1", "db": "${secret:secret/all}", "a/z": "${secret:secret/last}", "missing": "1",
        "hub": "${one}" * 900 + "${secret:secret/hub}${missing}${secret:secret/unreachable}"})
    s.put_raw("config/e0/", {"db": "${secret:secret/override}"})
    for prefix, target in ("a", "${db}"), ("b", "${hub}"), ("c", "${one}"):
        s.fill("PUT", ((f"/v1/config/{prefix}/k{i}", dict(value=target)) for i in range(5000)))
    status, text = s.ask("DELETE", "/v1/config/missing?force=true")
    assert status < 300, text
    # These come last, because the writes above could not be validated for so many environments.
    s.put_raw("env/", {f"e{i}": '{"parent":"default"}' for i in range(198)})
    with contextlib.ExitStack() as stack:
        for i in range(198):
            s.subscribe(stack, f"prefix=a/&secrets=true&environment=e{i}", b"subscribed")
        rotate("all", "last", "override")
    with contextlib.ExitStack() as stack:
        s.subscribe(stack, "prefix=b/&secrets=true", b"subscribed")
        rotate("hub", "last", "unreachable")
    with contextlib.ExitStack() as stack:
        for i in range(198):
            s.subscribe(stack, f"prefix=c/&resolve=true&client=c{i}&environment=e{i}", b"view")
        s.measure("/v1/rollouts", dict(changes=[dict(key="other", value=1)]))


def environments(s: Server) -> None:
    s.add_environments("e0")
    s.configs("d", 120, 1, "e0")
    s.configs("one", 1, 1, "e0")
    s.configs("refs", 1, "${one/k0}" * 1000, "e0")
    s.put_raw("env/", {f"e{i}": json.dumps(dict(parent=f"e{min(i - 1, 6)}"))
                       for i in range(1, 198)})
    s.measure("/v1/config/refs/k0?resolve=true&environment=e7")
    s.measure("/v1/txn?environment=e0",
              dict(changes=[dict(op="delete", key=f"d/k{i}") for i in range(120)]))
    s.measure("/v1/config/refs/k1?environment=e0", dict(value="${one/k0}"), method="PUT")
    s.measure("/v1/environments/e0", {}, method="PUT")
    s.measure("/v1/schemas/refs/", {}, method="PUT")
    s.measure("/v1/config/one/k0?environment=e0", dict(value=2), method="PUT")
    s.measure("/v1/flags/f?environment=e0", FLAG, method="PUT")


def targets(s: Server) -> None:
    def fetch(kind: str, *wanted: str) -> tuple[int, bytes]:
        with grpc.insecure_channel(s.endpoint, UNLIMITED) as channel, contextlib.closing(
                mesh_kit.Stream(channel, names)) as stream:
            try:
                stream.send(kind, *wanted)
                return 0, next(stream.call)
            except grpc.RpcError:
                return 429, stream.call.details().encode()

    names = [f"default/s{i}" for i in range(1024)]
    routes = [dict(path=f"/{i}", to={f"t{i}-{k}": 6 if k else 10 for k in range(16)},
                   mirror={f"m{i}-{k}": 1 for k in range(16)}) for i in range(64)]
    s.fill("PUT", ((f"/v1/config/mesh/traffic/{name}?environment=mesh&force=true",
                    dict(value=dict(routes=routes))) for name in names))
    s.observe("xDS: all clusters", lambda: fetch(mesh_kit.CLUSTERS))
    s.observe("xDS: named clusters", lambda: fetch(mesh_kit.CLUSTERS, *names))
    s.observe("xDS: routes", lambda: fetch(mesh_kit.ROUTES, *names))


def policies(s: Server) -> None:
    names = [f"p{i}" for i in range(24)]
    for name in names:
        text = "".join(f'path "{name}/{k}" {{capabilities=["read"]}}\n' for k in range(6400))
        assert s.ask("PUT", "/v1/sys/policy/" + name, dict(policy=text), "vault")[0] < 300
    created = s.ask("POST", "/v1/auth/token/create", dict(policies=names), "vault")[1]
    s.token = json.loads(created)["auth"]["client_token"]
    for _ in range(3):
        s.measure("/v1/auth/token/lookup-self", api="vault")


def approvals(s: Server) -> None:
    s.configs("one", 1, 1)
    s.put_raw("config/default/r/", {f"k{i}": "${one/k0}" for i in range(100)})
    s.put_raw("env/", {f"e{i}": '{"parent":"default"}' for i in range(196)})
    s.ask("PUT", "/v1/guards/r/", dict(approvals=1, author_may_approve=True))
    created = s.ask("POST", "/v1/drafts", dict(changes=[dict(key="one/k0", value=2)]))[1]
    for verb in "approve", "approve", "publish":
        s.measure(f"/v1/drafts/{json.loads(created)['id']}:{verb}", {})


if __name__ == "__main__":
    for group in (files, changes, keys, transactions, patterns, services, vips, others, uncached,
                  discovery, translated, watchers, transit, references, environments, targets,
                  policies, approvals):
        if group.__name__ in sys.argv or len(sys.argv) == 1:
            server = Server(args=["--consul-config-prefix", "configs",
                                  "--flag-cache-bytes",
                                  str(1 << (20 if group is uncached else 30))])
            server.args += ["--seal-key-file", make_key(server.folder)]
            add_listeners(server)
            with server:
                group(server)
