"""A target of notifications on loopback, whose answers a test controls."""
import http.server
import json
import threading
import time
from typing import Any, NamedTuple

from lib.node import wait_until

SECONDS = 60


class Post(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes
    at: float


class Handler(http.server.BaseHTTPRequestHandler):
    server: "Hook"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        if len(body) < int(self.headers["content-length"]):
            return      # The sender was killed.
        self.server.arrived.set()
        self.server.open.wait()
        status, headers = self.server.answers.pop(0) if self.server.answers else (
            self.server.status, {})
        self.server.posts.append(Post(status, {k.lower(): v for k, v in self.headers.items()},
                                      body, time.monotonic()))
        self.send_response(status)
        for name, value in {"content-length": "7", **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"private")

    def log_message(self, *_: Any) -> None:
        pass


class Hook(http.server.ThreadingHTTPServer):
    """It gives each of `answers` once, and then `status`. It hangs while `open` is clear."""
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.posts: list[Post] = []
        self.answers: list[tuple[int, dict[str, str]]] = []
        self.status = 200
        self.open, self.arrived = threading.Event(), threading.Event()
        self.open.set()
        self.host = "127.0.0.1:%d" % self.server_address[1]
        self.url = "http://%s/T0PSECRET" % self.host
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_: Any) -> None:
        self.open.set()
        self.shutdown()
        self.server_close()

    def handle_error(self, *_: Any) -> None:
        pass    # A sender may hang up.

    def events(self) -> list[dict[str, Any]]:
        """Those of the webhook's accepted requests."""
        return [event for post in list(self.posts) if post.status < 300
                for event in json.loads(post.body)["events"]]

    def names(self) -> list[str]:
        return [event.get("name", event["type"]) for event in self.events()]

    def await_name(self, name: str) -> list[str]:
        """Events arrive in order, so the result has all earlier ones that will ever arrive."""
        wait_until(lambda: name in self.names(), SECONDS, "the target is told of " + name)
        return self.names()
