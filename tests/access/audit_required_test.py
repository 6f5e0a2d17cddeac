"""--audit-required: the first request after the log has broken gets no secret."""
import contextlib
import json
import os
import urllib.error
import urllib.request

import pytest

from lib.node import wait_until
from lib.seal import sealed_node

DATA = dict(data=dict(a="hunter2"))


class Pipe:
    """A named pipe for the log, whose reader can stall or leave."""

    def __init__(self, path):
        os.mkfifo(path)
        self.path, self.text = path, b""
        self.open()

    def open(self):
        self.fd = os.open(self.path, os.O_RDWR | os.O_NONBLOCK)

    def close(self):
        os.close(self.fd)

    def fill(self):
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(self.fd, b"\n" * 4096)

    def records(self):
        with contextlib.suppress(BlockingIOError):
            while True:
                self.text += os.read(self.fd, 65536)
        return [json.loads(x) for x in self.text.split(b"\n")[:-1] if x]


def ask(node, name, method, path, body=None):
    """Returns the response's body, or a stream's first value or error."""
    request = urllib.request.Request(
        f"{node.url}/v1/{path}", json.dumps(body).encode() if body is not None else None,
        {"Content-Type": "application/json", "X-Request-Id": name}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=30) as r:
            if path.startswith("subscribe"):
                return next(x for x in r if b'"code"' in x or b'"value"' in x).decode()
            return r.read().decode()
    except urllib.error.HTTPError as e:
        assert e.code == 503, e.read()
        return e.read().decode()


@pytest.mark.parametrize("fault", ["full", "closed"])
def test_no_secret_is_served_without_its_record(fault):
    node = sealed_node()
    pipe = Pipe(os.path.join(node.folder, "pipe"))
    node.args += ["--audit-log", pipe.path, "--audit-required", "--log-level", "info"]
    with contextlib.closing(pipe), node:
        node.rest.put("secrets/db", DATA)
        node.rest.put("config/url", dict(value="${secret:secret/db#a}"))
        node.rest.post("vault/sys/mounts/transit", dict(type="transit"))
        sealed = node.rest.post("vault/transit/encrypt/k", dict(plaintext="aHVudGVyMg=="))["data"]
        for i, request in enumerate([
                ("GET", "secrets/db"), ("PUT", "secrets/b", DATA), ("GET", "vault/secret/data/db"),
                ("POST", "vault/secret/data/b", DATA), ("GET", "config/url?resolve=true"),
                ("GET", "config?resolve=true"), ("GET", "document"),
                ("GET", "subscribe?key=url&resolve=true"),
                ("POST", "vault/transit/decrypt/k", dict(ciphertext=sealed["ciphertext"])),
                ("POST", "vault/transit/keys/k/rotate", {})]):
            def results(name):
                return [r["result"] for r in pipe.records() if r.get("request_id") == name]
            assert "audit" not in ask(node, f"good{i}", *request), request
            assert results(f"good{i}"), request
            wait_until(lambda: "ok" in results(f"good{i}"), 30, "the outcome is logged")
            revision = node.rest.get("config")["revision"]
            pipe.fill() if fault == "full" else pipe.close()
            for name in f"first{i}", f"second{i}":
                answer = ask(node, name, *request)
                assert "--audit-required" in answer and "hunter2" not in answer, request
            assert node.rest.get("config")["revision"] == revision, request
            if fault == "closed":
                pipe.open()
            wait_until(lambda: results(f"second{i}"), 30, f"the refusal is logged: {request}")
            assert results(f"first{i}")[-1] == "audit_failing", request
            assert results(f"second{i}") == ["audit_failing"], request
            wait_until(lambda: not node.rest.metric("confman_audit_failing"), 30, "it recovers")
        assert "the audit log can be written again" in node.log_tail()


def test_a_full_device_refuses_the_first_write():
    with sealed_node(args=["--audit-log", "/dev/full", "--audit-required"]) as node:
        assert "audit_failing" in ask(node, "first", "PUT", "secrets/db", DATA)


def test_a_file_can_be_searched_and_has_one_row_for_a_write():
    node = sealed_node()
    node.args += ["--audit-log", os.path.join(node.folder, "audit"), "--audit-required"]
    with node:
        node.rest.put("secrets/db", DATA)
        node.rest.get("secrets/db")
        rows = node.rest.get("audit?brief=true&prefix=secret/db")["items"]
        assert [r["action"] for r in rows] == ["secret.read", "secret.set"]
        assert node.rest.get("audit?prefix=confman/secret/")["items"][-1]["result"] == "asked"
