"""Sends the rows of lib.routes to one server, over HTTP or gRPC, and classifies the answers."""
import collections
import http.client
import json
import queue
import re
import time

import grpc
from google.protobuf import json_format

from lib import routes
from lib.etcd_api import pb

SECONDS = 60
REUSE_SECONDS = 5   # The server closes connections that stay idle for long.
SERVED, UNKNOWN, DENIED, LIMITED, UNAVAILABLE = (
    "served", "unauthenticated", "denied", "rate limited", "unavailable")
GRPC_PROTOCOLS = ("etcd", "grpc", "flagd", "xds", "health")
HTTP_STATUS = {grpc.StatusCode.UNAUTHENTICATED: 401, grpc.StatusCode.PERMISSION_DENIED: 403,
               grpc.StatusCode.RESOURCE_EXHAUSTED: 429, grpc.StatusCode.UNAVAILABLE: 503}
# Errors that a protocol reports in a message, or with a status that means other things too.
VERDICT_OF_TEXT = (
    (UNKNOWN, re.compile("user name is empty|invalid auth token")),
    (DENIED, re.compile(r"permission[ _]denied|event: denied|nknown (service|check) ID|"
                        r"associated TTL|^ServiceID .* does not exist")),
    (LIMITED, re.compile(r'"code\W+rate_limited|desc = etcdserver: too many requests')),
    (UNAVAILABLE, re.compile(r'No cluster leader|"code\W+(unhealthy|no_leader|timeout)')))
# Consul reports the health of a service as 429 or 503, and there is no OIDC issuer to reach.
NOT_A_REFUSAL = re.compile('"isError":false|"AggregatedStatus"|"oidc_away"')


class Answer(collections.namedtuple("Answer", "status text headers")):
    @property
    def verdict(self):
        """SERVED includes errors about the request itself, such as 400 and 404."""
        by_status = {401: UNKNOWN, 403: DENIED, 429: LIMITED, 503: UNAVAILABLE, 504: UNAVAILABLE}
        if NOT_A_REFUSAL.search(self.text):
            return SERVED
        if self.status in by_status:
            return by_status[self.status]
        return next((verdict for verdict, text in VERDICT_OF_TEXT
                     if text.search(self.text[:600])), SERVED)

    def __str__(self):
        return "%s (%d %r)" % (self.verdict, self.status, self.text[:160])


def substitute(value, words):
    """Replaces the placeholders in a path or a JSON body."""
    text = json.dumps(value)
    for name, word in words.items():
        if name in ("r", "leader") or (name == "n" and ('"Port"' in text or '"Flags"' in text)):
            text = text.replace('"{%s}"' % name, json.dumps(word))
        text = text.replace("{%s}" % name, str(word))
    return json.loads(text)


def etcd_message(path, fields):
    service, method = path.split(".")[-1].split("/")
    name = pb.DESCRIPTOR.services_by_name[service].methods_by_name[method].input_type.name
    return json_format.ParseDict(fields, getattr(pb, name)()).SerializeToString()


class HttpCall:
    """The request is sent at once. read() returns the answer, or the beginning of a stream."""

    def __init__(self, idle, port, method, path, body, key, stream=False, etag=None):
        self.idle, self.stream, self.response = idle, stream, None
        self.connection, used = idle.pop() if idle else (
            http.client.HTTPConnection("127.0.0.1", port, timeout=SECONDS), 0)
        if time.monotonic() - used > REUSE_SECONDS:
            self.connection.close()     # The next request opens it again.
        headers = {"Authorization": "Bearer " + key} if key else {}
        if etag:
            headers["If-None-Match"] = etag
        if body is not None:
            headers["Content-Type"] = "application/%sjson" % ("merge-patch+" * (method == "PATCH"))
        self.connection.request(method, path, None if body is None else json.dumps(body).encode(),
                                headers)

    def read(self):
        response = self.response = self.connection.getresponse()
        if self.stream and response.status == 200:
            data = response.read1(4096)
            while data.startswith(b"retry:") and data.count(b"event: ") < 2:
                data += response.read1(4096)
            data = re.sub(rb"(?s)^retry:.*?\n\n", b"", data)    # the welcome names the member
        else:
            data = response.read()
            self.idle.append((self.connection, time.monotonic()))
            self.connection = None
        return Answer(response.status, data.decode("utf-8", "replace"), response.headers)

    def more(self):
        """The next piece of a stream, or None at its end."""
        data = self.response.read1(65536)
        return Answer(200, data.decode("utf-8", "replace"), {}) if data else None

    def close(self):
        if self.connection:
            self.connection.close()


class GrpcCall:
    """As HttpCall. The server ends an xDS stream whose client has no more to send."""

    def __init__(self, channel, path, message, key, freshness=(), environment="prod"):
        metadata = [("x-confman-environment", environment), *freshness, ("token", key)]
        options = dict(timeout=SECONDS, metadata=[pair for pair in metadata if pair[1]])
        self.requests = queue.Queue()
        if path.startswith(routes.ADS):
            self.requests.put(message)
            self.call = channel.stream_stream(path)(iter(self.requests.get, None), **options)
        else:
            self.call = channel.unary_stream(path)(message, **options)

    def read(self):
        return self.more() or Answer(200, "", {})

    def more(self):
        try:
            return Answer(200, next(self.call).decode("latin-1"), {})
        except StopIteration:
            return None
        except grpc.RpcError as e:
            return Answer(HTTP_STATUS.get(e.code(), 400), e.details() or "",
                          {"grpc-status": e.code().name})

    def close(self):
        self.requests.put(None)
        self.call.cancel()


class Client:
    """Keeps its connections open. `keys` maps each user to its credential."""

    def __init__(self, node, keys):
        self.ports, self.keys = node.ports, keys
        self.idle = collections.defaultdict(list)
        self.channel = grpc.insecure_channel(node.endpoint, options=[("grpc.enable_retries", 0)])

    def http(self, user, method, path, body=None, protocol="rest", stream=False, etag=None):
        port = self.ports.get(protocol, self.ports["rest"])
        return HttpCall(self.idle[user, port], port, method, path, body, self.keys.get(user),
                        stream, etag)

    def root(self, method, path, body=None, protocol="rest"):
        """A request that must succeed. Returns its JSON."""
        answer = self.http("root", method, path, body, protocol).read()
        assert answer.status < 300, (method, path, answer.status, answer.text)
        return json.loads(answer.text) if answer.text else {}

    def send(self, one, user, words):
        freshness = [(name, words[name]) for name in ("consistency", "max_staleness_ms")
                     if name in words]
        if one.protocol not in GRPC_PROTOCOLS:
            path = substitute(one.path, words)
            for name, value in freshness:
                path += ("&" if "?" in path else "?") + name + "=" + value
            return self.http(user, one.method, path,
                             substitute(one.body, words), one.protocol,
                             one in routes.STREAMS or one in routes.DOWNLOADS, words.get("etag"))
        return GrpcCall(self.channel, one.path, self.message(one, words), self.keys.get(user),
                        freshness)

    @staticmethod
    def message(one, words):
        if one.protocol == "etcd":
            return etcd_message(one.path, substitute(one.body, words))
        return one.body(words["t"]) if callable(one.body) else one.body

    def request(self, one, user, words):
        call = self.send(one, user, words)
        try:
            return call.read()
        finally:
            call.close()

    def close(self):
        self.channel.close()
        for connections in self.idle.values():
            for connection, _ in connections:
                connection.close()
