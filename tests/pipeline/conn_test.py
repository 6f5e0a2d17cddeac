"""Connections as clients really have them: reset, half closed, silent, vanished, many at once, or
with bodies and TLS keys that are not supported."""
import contextlib
import email.utils
import gzip
import os
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import unittest

import pytest

from lib.connections import ConnTest, frames_of
from lib.discovery import DiscoveryTest
from lib.etcd_api import pb
from lib.http2 import (DATA, END_HEADERS, GOAWAY, HEADERS, PING, PREFACE, SETTINGS, call_headers,
                       frame, grpc_message)
from lib.node import Node, confman_bin, confman_only, free_port
from lib.web import curl


# Connections as clients really have them: reset, half closed, silent, vanished.


@confman_only
class EndTest(ConnTest):
    def test_reset_while_its_input_waits(self):
        """More than a watch takes beside its request: the rest waits unread, and then a reset."""
        self.wait_for_connections(0)
        s = self.connect()
        body = b'{"create_request": {"key": "YQ=="}}'
        s.sendall(b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s" %
                  (len(body), body))
        self.assertIn(b" 200 ", s.recv(4096))
        s.settimeout(0.2)
        with self.assertRaises(TimeoutError):
            s.sendall(b"x" * 50_000_000)
        self.wait_for_connections(1)
        self.assertGreaterEqual(self.metric("confman_connections"), 2)
        self.reset(s)
        self.wait_for_connections(0)

    def test_answer_to_what_is_refused_early(self):
        """One who sends all of it before it reads still sees why it was refused."""
        for head, status in ((b"Content-Length: 20000000\r\n", 413),
                             (b"Transfer-Encoding: gzip\r\nX-Length: 20000000\r\n", 501)):
            s = self.connect()
            s.sendall(b"PUT /v1/config/k HTTP/1.1\r\nHost: x\r\n%s\r\n" % head)
            for _ in range(20):
                s.sendall(b"x" * 1_000_000)
            self.assertEqual(self.ask(b"", s)[0], status)
            self.assertEqual(s.recv(100), b"")

    def test_date_and_cache_control(self):
        """On every answer, early refusals too; a cache asks again by the ETag."""
        self.put("dated", 1)
        for version in ("--http1.1", "--http2-prior-knowledge"):
            before = time.time()
            got = curl(self.node.url + "/v1/config/dated", version)
            date = email.utils.parsedate_to_datetime(got.headers["date"])
            self.assertTrue(before - 2 <= date.timestamp() <= time.time(), date)  # whole seconds
            self.assertEqual(got.headers["cache-control"], "no-cache")
            again = curl(self.node.url + "/v1/config/dated", version, "-H",
                         "If-None-Match: " + got.headers["etag"])
            self.assertEqual(again.status, 304)
            self.assertIn("date", again.headers)
        self.assertIn("date", self.ask(b"GET / HTTP/1.1\r\n\r\n")[1])

    def test_client_that_closed_its_half(self):
        """It gets all its answers, but a watch ends: nothing could tell that nobody hears it."""
        before = self.metric("confman_connections") - 1
        s = self.connect()
        put = b"PUT /v1/config/half%d HTTP/1.1\r\nHost: x\r\nContent-Length: 11\r\n\r\n" \
              b'{"value":1}'
        s.sendall(b"".join(put % i for i in range(5)))
        s.shutdown(socket.SHUT_WR)
        answers = b"".join(iter(lambda: s.recv(65536), b""))
        self.assertEqual(answers.count(b"HTTP/1.1 20"), 5, answers)
        s = self.connect()
        s.sendall(b"GET /v1/watch?prefix=x HTTP/1.1\r\nHost: x\r\n\r\n")
        s.shutdown(socket.SHUT_WR)
        while s.recv(65536):
            pass
        self.wait_for_connections(before)


def open_watch(s, key):
    """A gRPC watch whose client answers nothing from now on."""
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)).SerializeToString()
    s.sendall(PREFACE + frame(SETTINGS, 0, 0) +
              frame(HEADERS, END_HEADERS, 1, call_headers(b"/etcdserverpb.Watch/Watch")) +
              frame(DATA, 0, 1, grpc_message(request)))


@confman_only
class PingTest(ConnTest):
    """The flags are those of `confman etcd` too, which has its own tests."""
    args = ("--grpc-keepalive-interval-ms", "1000", "--grpc-keepalive-timeout-ms", "1000")

    def test_client_that_answers_no_ping(self):
        """It takes all it is sent, as the system of a frozen process or a proxy does."""
        before = self.metric("etcd_debugging_mvcc_watch_stream_total")
        s = self.connect()
        open_watch(s, b"k")
        kinds = [kind for kind, _ in frames_of(s)]
        self.assertIn(PING, kinds)
        self.assertEqual(self.metric("etcd_debugging_mvcc_watch_stream_total"), before)

    def test_client_that_pings_too_often(self):
        s = self.connect()
        s.sendall(PREFACE + frame(SETTINGS, 0, 0) + frame(PING, 0, 0, b"12345678") * 10)
        last = [payload for kind, payload in frames_of(s) if kind == GOAWAY]
        self.assertEqual([(p[4:8], p[8:]) for p in last], [(b"\0\0\0\x0b", b"too_many_pings")])


VANISH = r"""
import fcntl, socket, struct, subprocess, sys, time
sys.path.insert(0, sys.argv[1])
from conn_test import open_watch
from lib.node import wait_until
binary, folder, port = sys.argv[2:]

def loopback(up):
    with socket.socket() as s:  # SIOCSIFFLAGS, IFF_UP
        fcntl.ioctl(s, 0x8914, struct.pack("16sH14x", b"lo", up))

def metric(name):
    with socket.socket(socket.AF_UNIX) as s:
        s.connect(folder + "/door")
        s.sendall(b"GET /metrics HTTP/1.0\r\nHost: x\r\n\r\n")
        text = b"".join(iter(lambda: s.recv(65536), b"")).decode()
    return float([line.split()[1] for line in text.splitlines() if line.startswith(name + " ")][0])

loopback(True)
server = subprocess.Popen([binary, "server", "--data-dir", folder + "/data", "--client-silence-ms",
                           "2000", "--listen", "unix:%s/door,127.0.0.1:%s" % (folder, port)])
try:
    def connects():
        try:
            return socket.create_connection(("127.0.0.1", int(port)))
        except OSError:
            return None
    idle = wait_until(connects, 30, "the server listens")
    busy = connects()
    open_watch(idle, b"idle")
    open_watch(busy, b"busy")
    wait_until(lambda: metric("etcd_debugging_mvcc_watch_stream_total") == 2, 10, "both watch")
    loopback(False)
    subprocess.run([binary, "put", "busy", "1", "--endpoint", "unix:%s/door" % folder], check=True)
    wait_until(lambda: metric("etcd_debugging_mvcc_watch_stream_total") == 0, 30, "both are gone")
    print("noticed")
finally:
    server.kill()
    server.wait()
"""


@confman_only
class VanishTest(ConnTest):
    def test_machine_that_is_gone(self):
        """The network of a namespace goes down: one client is owed an event, one nothing."""
        alone = ["unshare", "--user", "--map-root-user", "--net"]
        if subprocess.run(alone + ["true"], capture_output=True, check=False).returncode:
            self.skipTest("no namespaces here")
        with tempfile.TemporaryDirectory() as folder:
            done = subprocess.run(
                alone + [sys.executable, "-c", VANISH, os.path.dirname(os.path.abspath(__file__)),
                         confman_bin(), folder, str(free_port())],
                capture_output=True, text=True, timeout=90, check=False)
        self.assertIn("noticed", done.stdout, done.stderr[-2000:])


@pytest.mark.check
class BusyMemberTest(DiscoveryTest):
    """Many clients that connect at once are all served, however long they keep the member busy."""
    args = ("--head-timeout-ms", "100")

    def send_together(self, count, *request):
        with contextlib.ExitStack() as stack:
            self.node.process.send_signal(signal.SIGSTOP)
            stack.callback(self.node.process.send_signal, signal.SIGCONT)
            return [self.send(*request) for _ in range(count)]

    def test_an_unread_request_does_not_time_out(self):
        costly = dict(schema=dict(pattern="^(x+)+$"), value="x" * 40 + "!")
        requests = self.send_together(150, "POST", "/v1/schemas/x", costly)
        self.assertEqual(len({request.result()[0] for request in requests}), 1)


# A partial body is refused, and so is a compressed one that the server would have to parse.


@confman_only
def test_content_range_is_refused():
    with Node() as node:
        url = node.url + "/v1/keys/a"
        curl(url, "-X", "PUT", body=b"abc")
        assert curl(url, "-X", "PUT", "-H", "Content-Range: bytes 1-1/3", body=b"x").status == 400
        assert curl(url).body == b"abc"


@confman_only
def test_a_compressed_body_is_refused():
    with Node() as node:
        put = node.url + "/v1/config/b", "-X", "PUT", "-H", "Content-Type: application/json", "-H"
        answer = curl(*put, "Content-Encoding: GZIP", body=gzip.compress(b'{"value": 1}'))
        assert answer.status == 415 and b"Content-Encoding" in answer.body
        assert curl(*put, "Content-Encoding: UTF-8", body=b'{"value": 1}').status == 201
        assert curl(*put, "Content-Encoding: gzip", body=b'{"value": 2}').status == 200


@confman_only
def test_a_plain_key_stores_compressed_bytes_as_they_are():
    with Node() as node:
        url, value = node.url + "/v1/keys/a", gzip.compress(b"abc")
        assert curl(url, "-X", "PUT", "-H", "Content-Encoding: gzip", body=value).status == 201
        assert curl(url).body == value


@confman_only
class KeyTypesTest(unittest.TestCase):
    """Types of TLS keys and cipher suites that clients or the server do not support."""

    def test_a_key_on_an_unusual_curve_is_refused_at_the_start(self):
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="confman-test-"))
        cert, key, data = (os.path.join(folder, name) for name in ("cert", "key", "data"))
        for curve, prefix in (("secp256k1", "--"), ("secp224r1", "--peer-")):
            subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                            "ec_paramgen_curve:" + curve, "-nodes", "-subj", "/CN=a", "-keyout",
                            key, "-out", cert], check=True, capture_output=True)
            done = subprocess.run(
                [confman_bin(), "server", "--data-dir", data, "--listen", "127.0.0.1:0",
                 "--listen-peers", "127.0.0.1:0", "--peer-trusted-ca-file" if "peer" in prefix
                 else "--trusted-ca-file", cert, prefix + "cert-file", cert, prefix + "key-file",
                 key], capture_output=True, text=True, timeout=60)
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertIn("do not support its type or curve", done.stderr)

    def test_retired_cipher_suites_are_left_out_of_the_list(self):
        suites = "TLS_RSA_WITH_3DES_EDE_CBC_SHA,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
        with Node(tls=True, args=["--cipher-suites", suites]) as node:
            context = ssl.create_default_context(cafile=node.cert)
            context.maximum_version = ssl.TLSVersion.TLSv1_2
            with context.wrap_socket(socket.create_connection(("127.0.0.1", node.port), 60),
                                     server_hostname="localhost") as s:
                self.assertEqual(s.cipher()[0], "ECDHE-ECDSA-AES128-GCM-SHA256")
