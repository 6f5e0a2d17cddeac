"""Clients of the HTTP APIs. A node makes them: node.rest, .consul_api, .vault_api and .eureka.

    node.rest.ask("GET", "config/a")                # the Answer, whatever its status
    node.rest.expect(404, "GET", "config/a")        # the Answer, which must have this status
    node.rest.put("config/a", {"value": 1})         # the parsed body of a success
    node.rest.using(user="ann:pw").get("me")        # or .get("me", user="ann:pw")
"""
import base64
import contextlib
import copy
import http.client
import json
import ssl
import urllib.parse

from lib.eureka import info

SECONDS = 180   # This only ends a hang: imports and backups are slow on a busy machine.
ASCII = bytes(range(128))


def b64(data):
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class Headers(dict):
    """The names are stored in lower case, and are found in any case. Repeated ones are joined."""

    def __getitem__(self, name):
        return super().__getitem__(name.lower())

    def __contains__(self, name):
        return super().__contains__(name.lower())

    def get(self, name, default=None):
        return super().get(name.lower(), default)


class Answer:
    def __init__(self, status, version, headers, body):
        self.status, self.version, self.headers, self.body = status, version, headers, body

    @property
    def json(self):
        return json.loads(self.body)

    @property
    def text(self):
        return self.body.decode()

    @property
    def parsed(self):
        """The JSON if the answer says that it is JSON, or else the text."""
        is_json = self.body and "json" in self.headers.get("content-type", "")
        return self.json if is_json else self.text

    @property
    def outcome(self):
        return self.status, self.parsed

    def __repr__(self):
        return "HTTP/%s %d %s %r" % (self.version, self.status, self.headers, self.body[:300])


class Pending:
    """A request that has been sent on a connection of its own."""

    def __init__(self, connection):
        self.connection, self.answer = connection, None

    def read(self):
        if self.answer is None:
            with contextlib.closing(self):
                response = self.connection.getresponse()
                headers = Headers((name.lower(), ", ".join(response.headers.get_all(name)))
                                  for name in response.headers)
                self.answer = Answer(response.status, "1.1", headers, response.read())
        return self.answer

    def result(self):
        return self.read().outcome

    def close(self):
        self.connection.close()


class Http:
    """A path is relative to `base` unless it begins with a slash. A body is sent as JSON unless it
    is bytes. Each request takes the options of using(), and raises OSError if nobody answers."""
    base = "/v1/"
    token_header, token_prefix = "authorization", "Bearer "
    headers = {"content-type": "application/json", "accept": "application/json"}
    seconds = SECONDS

    def __init__(self, address, cert=None):
        """The address is a port of 127.0.0.1, HOST:PORT, or a URL without a path."""
        address = "127.0.0.1:%d" % address if isinstance(address, int) else address
        self.url = address if "://" in address else ("https://" if cert else "http://") + address
        self.cert = cert

    def using(self, token=None, user=None, headers=None, seconds=None):
        """A copy with a token, a "NAME:PASSWORD", further headers or another timeout. A header
        whose value is None is left out."""
        other = copy.copy(self)
        other.seconds = seconds or self.seconds
        other.headers = dict(self.headers)
        if token:
            other.headers[self.token_header] = self.token_prefix + token
        if user:
            other.headers["authorization"] = "Basic " + b64(user)
        other.headers.update((name.lower(), value) for name, value in (headers or {}).items())
        return other

    def connect(self):
        scheme, endpoint = self.url.split("://")
        if scheme == "http":
            return http.client.HTTPConnection(endpoint, timeout=self.seconds)
        return http.client.HTTPSConnection(endpoint, timeout=self.seconds,
                                           context=ssl.create_default_context(cafile=self.cert))

    def send(self, method, path, body=None, **options):
        """Returns at once. read() on the result waits for the Answer."""
        client = self.using(**options)
        if body is not None and not isinstance(body, bytes):
            body = json.dumps(body).encode()
        target = urllib.parse.quote(path if path.startswith("/") else self.base + path, ASCII)
        headers = {name: value for name, value in client.headers.items() if value is not None}
        connection = client.connect()
        connection.connect()
        try:
            connection.request(method, target, body, headers)
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            pass    # The server may refuse a large body before it has all of it.
        return Pending(connection)

    def ask(self, method, path, body=None, **options):
        return self.send(method, path, body, **options).read()

    def expect(self, status, method, path, body=None, **options):
        """Returns the Answer, which must have this status or one of this tuple."""
        answer = self.ask(method, path, body, **options)
        allowed = (status,) if isinstance(status, int) else status
        assert answer.status in allowed, (method, path, "expected", status, answer)
        return answer

    def must(self, method, path, body=None, **options):
        """Returns the parsed body of an answer, which must be a success."""
        return self.expect(range(200, 300), method, path, body, **options).parsed

    def get(self, path, **options):
        return self.expect(200, "GET", path, **options).parsed

    def put(self, path, body=None, **options):
        return self.must("PUT", path, body, **options)

    def post(self, path, body=None, **options):
        return self.must("POST", path, body, **options)

    def delete(self, path, **options):
        return self.must("DELETE", path, **options)


class RestClient(Http):
    def set_config(self, key, value, environment=None, **fields):
        query = "?environment=" + environment if environment else ""
        return self.expect((200, 201), "PUT", "config/" + key + query,
                           dict(value=value, **fields)).json

    def register(self, service, **fields):
        """Returns the ID of the instance."""
        return self.post("register", dict(service=service, **fields))["instance_id"]

    def login(self, user, password="pw"):
        """Returns a token."""
        return self.post("login", {"user": user, "password": password})["token"]

    def metric(self, name):
        """The name includes the labels, if there are any."""
        lines = self.get("/metrics").splitlines()
        values = [float(line.rsplit(" ", 1)[1]) for line in lines if line.startswith(name + " ")]
        assert values, "there is no metric " + name
        return values[0]


class ConsulClient(Http):
    token_header, token_prefix = "x-consul-token", ""

    def register(self, name, **fields):
        answer = self.expect(200, "PUT", "agent/service/register", dict(Name=name, **fields))
        assert answer.body == b"", answer


class VaultClient(Http):
    token_header, token_prefix = "x-vault-token", ""


class EurekaClient(Http):
    base = "/eureka/"

    def register(self, app, host, **fields):
        """Returns the path of the instance."""
        instance = info(app, host, **fields)
        self.expect(204, "POST", "apps/" + app.upper(), dict(instance=instance))
        return "apps/%s/%s" % (app.upper(), instance["instanceId"])
