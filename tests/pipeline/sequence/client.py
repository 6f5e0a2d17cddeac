"""Sends the requests of a run, records them, and fails on any status that was not expected."""
import base64
import collections
import json
import os
import queue
import re
import time
import urllib.parse

import grpc
from google.protobuf import json_format

from lib import etcd_api
from lib.http_client import Http
from lib.node import ROOT, wait_until
from lib.protocols import resolve

SECONDS = 120
TRACE_LINES = 40
REPEATED = re.compile(r"(.{1,8}?)\1{20,}")
OK = (200, 201, 204)
FOUND_OR_NOT = (200, 404)

etcd = etcd_api.pb
own = etcd_api.load(os.path.join(ROOT, "proto", "confman.proto"))
flagd = etcd_api.load(os.path.join(ROOT, "proto", "flagd.proto"))

GATEWAY = {"Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn",
           "Compact": "kv/compaction", "LeaseGrant": "lease/grant", "LeaseRevoke": "lease/revoke",
           "LeaseTimeToLive": "lease/timetolive", "LeaseLeases": "lease/leases"}


def quote(text, safe="/"):
    return urllib.parse.quote(text, safe=safe)


def basic(user, password):
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def shorten(text, limit=500):
    """Collapses the repetitions in long names and values, and cuts off what is still too long."""
    text = REPEATED.sub(lambda m: f"({m[1]} x{len(m[0]) // len(m[1])})", text)
    return text if len(text) <= limit else text[:limit] + "..."


class Client:
    def __init__(self, node, random):
        self.node, self.random = node, random
        self.trace = collections.deque(maxlen=TRACE_LINES)
        self.token = None
        self.channel = None

    def connect(self):
        self.channel = grpc.insecure_channel(self.node.endpoint, options=[
            ("grpc.enable_retries", 0), ("grpc.use_local_subchannel_pool", 1),
            ("grpc.min_reconnect_backoff_ms", SECONDS * 1000)])

    def note(self, *words):
        self.trace.append(words)

    def last_requests(self):
        return [shorten(" ".join(str(word).replace("\n", " ") for word in words))
                for words in self.trace]

    def send(self, api, method, path, body=None, headers=None, **query):
        """Sends an HTTP request as root and does not wait. None omits a query parameter."""
        pairs = {name: value for name, value in query.items() if value is not None}
        if pairs:
            path += "?" + urllib.parse.urlencode(pairs, doseq=True, quote_via=urllib.parse.quote)
        self.note(api, method, path, "" if body is None else body, headers or "")
        login = {"Authorization": "Bearer " + self.token} if self.token else {}
        return Http(self.node.ports[api]).send(method, path, body,
                                               headers={**login, **(headers or {})})

    def receive(self, exchange, expect=OK):
        answer = exchange.read()
        self.note("   ->", answer.status, answer.body)
        assert answer.status in expect, f"status {answer.status}, expected one of {expect}"
        if answer.headers.get("X-Confman-Provisional"):
            # The commit took over a second. The store shows the write only after the merge.
            wait_until(self.is_merged, SECONDS, "the provisional write is committed")
        return answer

    def is_merged(self):
        metrics = self.node.rest.ask("GET", "/metrics").body
        return b"\nconfman_service_provisional_entries 0\n" in metrics

    def rest(self, method, path, body=None, expect=OK, **more):
        return self.receive(self.send("rest", method, path, body, **more), expect)

    def consul(self, method, path, body=None, expect=OK, **more):
        return self.receive(self.send("consul", method, "/v1/" + path, body, **more), expect)

    def vault(self, method, path, body=None, expect=OK, token=None, **more):
        headers = {"X-Vault-Token": token or self.token}
        return self.receive(self.send("vault", method, "/v1/" + path, body, headers, **more),
                            expect)

    def mcp(self, tool, **arguments):
        """Returns the tool's result, or None if the tool reports that nothing was found."""
        result = self.rest("POST", "/mcp", dict(
            jsonrpc="2.0", id=1, method="tools/call",
            params=dict(name=tool, arguments=arguments))).json["result"]
        if result["isError"]:
            assert "_not_found" in result["content"][0]["text"], "the tool failed"
            return None
        return json.loads(result["content"][0]["text"])

    @property
    def metadata(self):
        return [("token", self.token)] if self.token else []

    def grpc(self, path, request, response, tolerate=None, metadata=()):
        """Makes a unary call. Returns None if it fails with the status named by `tolerate`."""
        self.note("grpc", path, request)
        call = self.channel.unary_unary(path, type(request).SerializeToString, response.FromString)
        try:
            answer = call(request, timeout=SECONDS, metadata=[*self.metadata, *metadata])
        except grpc.RpcError as error:
            self.note("   ->", error.code().name, error.details())
            assert error.code().name == tolerate, f"unexpected status {error.code().name}"
            return None
        self.note("   ->", answer)
        return answer

    def own(self, service, name, tolerate=None, **fields):
        method = own.DESCRIPTOR.services_by_name[service].methods_by_name[name]
        return self.grpc(f"/confman.v1.{service}/{name}",
                         getattr(own, method.input_type.name)(**fields),
                         getattr(own, method.output_type.name), tolerate)

    def etcd(self, name, tolerate=None, **fields):
        """Calls a method of etcd over gRPC or through the JSON gateway, at random. `tolerate` is
        as for grpc(), and must be a status that the gateway reports as 400."""
        service, request, response, _ = etcd_api.METHODS[name]
        request, response = getattr(etcd, request)(**fields), getattr(etcd, response)
        if name not in GATEWAY or self.random.random() < 0.5:
            return self.grpc(f"/etcdserverpb.{service}/{name}", request, response, tolerate)
        body = json_format.MessageToDict(request, preserving_proto_field_name=True)
        answer = self.rest("POST", "/v3/" + GATEWAY[name], body, (*OK, 400) if tolerate else OK)
        return json_format.ParseDict(answer.json, response()) if answer.status in OK else None

    def etcd_prefix(self, prefix, **more):
        """Returns the keys below a prefix as {rest of the key: value}."""
        start = prefix.encode()
        found = self.etcd("Range", key=start, range_end=etcd_api.prefix_end(start), **more)
        return {kv.key[len(start):].decode(): kv.value for kv in found.kvs}

    def revision(self):
        return self.etcd("Range", key=b"none").header.revision

    def watch(self, **fields):
        """Opens an etcd watch and returns its responses, from the one after `created` on."""
        self.note("grpc Watch", fields)
        requests = queue.SimpleQueue()
        requests.put(etcd.WatchRequest(create_request=etcd.WatchCreateRequest(**fields)))
        stream = self.channel.stream_stream(
            "/etcdserverpb.Watch/Watch", etcd.WatchRequest.SerializeToString,
            etcd.WatchResponse.FromString)(iter(requests.get, None), metadata=self.metadata)
        stream.add_done_callback(lambda _: requests.put(None))
        assert next(stream).created
        return stream

    def dns(self, name, kind):
        self.note("dns", kind, name)
        end = time.monotonic() + SECONDS
        answer = resolve(self.node.ports["dns"], name, kind,
                         lambda: self.node.alive() and time.monotonic() < end)
        assert answer is not None, "no answer to a DNS question"
        self.note("   ->", answer.rcode().name, *answer.answer)
        return answer
