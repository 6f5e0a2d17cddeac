"""For tests of rollouts: programs that follow /v1/subscribe, and a server for gates."""
import base64
import http.client
import http.server
import json
import socket
import threading
import urllib.parse

from lib.http_client import Http
from lib.node import wait_until

SECONDS = 60
QUICK = ("--rollout-step-ms", "10", "--rollout-gate-interval-ms", "20")


def ask(endpoint, method, path, body=None, who=None, user=None, **headers):
    """(status, JSON or None, headers) of one request."""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    if who:
        headers["x-confman-client"] = who
    client = Http(endpoint).using(user=user and user + ":pw", headers=headers, seconds=SECONDS)
    answer = client.ask(method, path, body)
    return answer.status, answer.json if answer.body else None, answer.headers


class Program:
    """Reads the configs of an environment, follows them, and acknowledges; it reports the value
    "bad" as an error. When its stream breaks it goes on at the next endpoint."""

    def __init__(self, endpoints, environment, who, acks=True, user=None):
        self.endpoints, self.environment, self.who = list(endpoints), environment, who
        self.acks, self.user = acks, user
        self.on_change = lambda: None
        self.handling = threading.Lock()    # held until a message has been acknowledged
        first = ask(self.endpoints[0], "GET", "/v1/config?consistency=linearizable&environment="
                    + environment, who=who, user=user)[1]
        self.values = {item["key"]: item["value"] for item in first["items"]}
        self.revision = first["revision"]
        self.history = [self.values]
        self.connect()

    def connect(self):
        self.closed, self.subscribed = threading.Event(), False
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()
        wait_until(lambda: self.subscribed, SECONDS, "the program has subscribed")

    def close(self):
        self.closed.set()
        while self.thread.is_alive() and self.thread is not threading.current_thread():
            try:
                self.socket.shutdown(socket.SHUT_RDWR)
            except (OSError, AttributeError):
                pass
            self.thread.join(0.05)

    def run(self):
        while not self.closed.is_set():
            self.link = http.client.HTTPConnection(self.endpoints[0])
            try:
                self.follow()
            except (OSError, http.client.HTTPException):
                pass
            self.link.close()
            self.endpoints.append(self.endpoints.pop(0))
            self.closed.wait(0.05)

    def follow(self):
        headers = {"x-confman-client": self.who} if self.who else {}
        if self.user:
            headers["authorization"] = "Basic " + base64.b64encode(
                self.user.encode() + b":pw").decode()
        self.link.request("GET", "/v1/subscribe?prefix=&environment=%s&revision=%d%s" % (
            self.environment, self.revision, "" if self.who else "&client=old"), headers=headers)
        self.socket = self.link.sock
        for line in self.link.getresponse():
            if line.startswith(b"data: ") and line.endswith(b"\n"):
                with self.handling:
                    self.take(json.loads(line[6:]))
            if self.closed.is_set():
                return

    def take(self, message):
        if message["type"] == "welcome":
            self.welcome = message
        self.subscribed |= message["type"] == "subscribed"
        if message["type"] != "changes":
            return
        values = {**self.values, **{c["key"]: c.get("value") for c in message["changes"]}}
        self.revision = message["revision"]
        self.values = {key: value for key, value in values.items() if value is not None}
        if self.values != self.history[-1]:
            self.history.append(self.values)
        self.on_change()
        if self.acks and not self.closed.is_set():
            self.ack()

    def ack(self):
        error = dict(error="cannot parse it") if "bad" in self.values.values() else {}
        ask(self.endpoints[0], "POST", "/v1/subscribe/" + self.welcome["stream"],
            dict(type="ack", revision=self.revision, **error), user=self.user)


def vector(*values):
    """What Prometheus answers to an instant query."""
    return 200, dict(status="success", data=dict(resultType="vector", result=[
        dict(metric={}, value=[1, str(value)]) for value in values]))


class Gates(http.server.ThreadingHTTPServer):
    """Answers as self.query(text) and self.hook(body) say: (status, JSON); /metrics as
    self.metrics() does."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"])).decode()
            if self.path == "/api/v1/query":
                self.server.query_headers = self.headers
                status, told = self.server.query(urllib.parse.parse_qs(body)["query"][0])
            else:
                status, told = self.server.hook(json.loads(body))
            self.reply(status, json.dumps(told))

        def do_GET(self):
            self.reply(200, self.server.metrics())

        def reply(self, status, text):
            self.send_response(status)
            self.send_header("content-type", "text/plain")
            self.end_headers()
            self.wfile.write(text.encode())

        def log_message(self, *unused):
            pass

    def __init__(self):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.url = "http://127.0.0.1:%d" % self.server_address[1]
        self.reset()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def reset(self):
        self.query = lambda text: vector(0)
        self.hook = lambda body: (200, dict(go=True))
        self.metrics = lambda: ""

    def handle_error(self, *unused):
        pass    # a member has given up a request
