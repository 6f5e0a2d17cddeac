"""A server that answers from a script, and a test case with a client of it."""
import contextlib
import http.server
import itertools
import json
import os
import pathlib
import queue
import socket
import tempfile
import threading
import unittest
from unittest import mock

import confman

SECONDS = 60    # only ends a test that would hang
WELCOME = {"type": "welcome", "stream": "s", "ping_ms": SECONDS * 1000, "digest": True}


def view(revision, full=True, secret=(), **values):
    return {"type": "view", "revision": revision, "full": full, "configs": [
        {"key": "app/" + k, "value": v, "secret": k in secret} for k, v in values.items()]}


def flag(name, *values, rule=0):
    return {"name": name, "rule": rule,
            "results": [{"value": value, "variant": "v", "reason": "STATIC"} for value in values]}


def flags(*items, full=True, **fields):
    return {"type": "flags", "full": full, "flags": list(items), **fields}


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self):
        if not self.path.startswith("/v1/subscribe?"):
            return self.do_POST()
        self.server.requests.put((self.path, self.headers))
        script = self.server.scripts.get(timeout=SECONDS)
        self.send_response(script if isinstance(script, int) else 200)
        self.send_header("Location", "/redirected")
        self.send_header("Connection", "close")
        self.end_headers()
        if isinstance(script, int):
            self.wfile.write(self.server.refusal)
            return
        with contextlib.suppress(ConnectionError):
            for message in script:
                self.wfile.write(b": ping\n\ndata: %s\n\n" % json.dumps(message).encode())
            self.rfile.read()
        self.server.ended.put(self.headers)

    def do_POST(self):
        content = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
        self.server.on_post(self)
        self.server.posts.put(content)
        body = b'{"value": true, "variant": "%d", "reason": "STATIC", "instance_id": "i"}' % (
            self.client_address[1])
        body = self.server.post_body or body
        self.send_response(self.server.post_status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_DELETE = do_POST

    def log_message(self, *unused):
        pass


class Case(unittest.TestCase):
    def setUp(self):
        self.server = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        self.server.scripts, self.server.requests, self.server.posts, self.server.ended = (
            queue.Queue() for _ in range(4))
        self.server.post_status, self.server.on_post = 200, lambda handler: None
        self.server.post_body, self.server.refusal = None, b""
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(self.server.shutdown)
        self.endpoint = f"127.0.0.1:{self.server.server_port}"
        self.enterContext(mock.patch.dict(os.environ, clear=True, CONFMAN_ENDPOINT=self.endpoint,
                                          CONFMAN_TIMEOUT=str(SECONDS)))
        self.client = self.enterContext(confman.Client())
        self.errors = queue.Queue()

    def serve(self, *scripts):
        """For each connection, an HTTP status or the messages to send."""
        for script in scripts:
            self.server.scripts.put(script)

    def open_script(self, *first):
        """Serves one connection, and returns a function that sends it a further message."""
        messages = queue.Queue()
        self.serve(itertools.chain(first, iter(messages.get, None)))
        self.addCleanup(messages.put, None)
        return messages.put

    def folder(self):
        return pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def unreachable(self):
        unused = self.enterContext(socket.socket())
        unused.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{unused.getsockname()[1]}"

    def posts(self, count):
        return [self.server.posts.get(timeout=SECONDS) for _ in range(count)]

    def requests(self, count):
        return [self.server.requests.get(timeout=SECONDS) for _ in range(count)]
