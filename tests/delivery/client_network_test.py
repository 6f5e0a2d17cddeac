"""How libconfman resolves host names, and recovers from lost requests."""
import contextlib
import json
import os
import queue
import select
import socket
import tempfile
import threading

import pytest

from lib.discovery import SECONDS, DiscoveryTest
from lib.libconfman import NO, OK, Driver
from lib.node import ServerTest, confman_only, wait_until
from lib.web import curl

SUBSCRIBE = b'{"type":"subscribe"'
FRAME_HEADER_BYTES = 9


@confman_only
@pytest.mark.check
class NamesTest(ServerTest):
    """How libconfman resolves host names. The driver reads them from files instead of from DNS."""
    args = ("--host-whitelist", "db.test,127.0.0.1")

    def setUp(self):
        self.hosts = self.enterContext(tempfile.TemporaryDirectory())

    def resolve(self, name, addresses):
        """Without addresses, lookups of the name block."""
        with open(os.path.join(self.hosts, "new"), "w") as f:
            f.write(addresses)
        os.replace(f.name, os.path.join(self.hosts, name))

    def driver(self, **env):
        d = Driver(f"db.test:{self.node.port}", DRIVER_HOSTS=self.hosts, DRIVER_STAY="1",
                   **{"DRIVER_TIMEOUT_MS": "20000", **env})
        self.addCleanup(d.close)  # fails if closing waits for a blocked lookup
        return d

    def test_every_address_is_tried(self):
        refusing = self.enterContext(socket.socket())
        refusing.bind(("127.0.0.2", self.node.port))
        self.resolve("db.test", "127.0.0.2 127.0.0.1")
        self.assertIn("CONFMAN_NOT_FOUND", self.driver().ask("get", "default", "absent"))
        refusing.listen()  # now it accepts connections, but never answers
        self.assertIn("CONFMAN_NOT_FOUND", self.driver().ask("get", "default", "absent"))

    def test_errors_name_the_cause(self):
        d = self.driver(DRIVER_TIMEOUT_MS="200")
        wait_until(lambda: "not known" in d.ask("get", "default", "absent"), 15, "the error")
        self.resolve("db.test", "")
        wait_until(lambda: "not resolved in time" in d.ask("get", "default", "absent"), 15,
                   "the error of a blocked lookup")
        self.assertIn(NO, d.ask("get", "default", "absent"))
        self.assertEqual(d.ask("fork"), "CONFMAN_MISUSE")

    def test_a_blocked_resolver_does_not_stop_renewals(self):
        self.resolve("db.test", "127.0.0.1")
        self.resolve("slow.test", "")
        answer = curl(self.node.url + "/v1/register", "-H", "content-type: application/json",
                      body=json.dumps({"service": "slow", "host": "slow.test", "port": 80,
                                       "ttl_s": 0}).encode())
        self.assertEqual(answer.status, 200, answer)
        drivers = [self.driver(), self.driver(DRIVER_OWN_LOOP="1")]
        for d in drivers:
            self.assertEqual(d.ask("service", "slow", 0), OK + " " + OK)
            d.until(OK, "swait", 50)
        self.resolve("db.test", "")
        self.node.stop()  # the clients must reconnect to the address that they know
        self.node.start()
        for d in drivers:
            self.assertEqual(d.ask("lease", 3000), OK)
        for d in drivers:
            left = []

            def renewed():
                left.append(int(d.ask("left").split()[1]))
                return left[-1] > min(left)
            wait_until(renewed, 15, "a renewal")
        self.resolve("slow.test", "127.0.0.9")
        for d in drivers:
            self.assertEqual(d.ask("swait", 15000), OK)
            self.assertIn("127.0.0.9", d.ask("pick"))
            d.ask("done", 0, 100)


class LossyRelay:
    """Forwards one HTTP/2 connection at a time, and drops one request that starts with `drop`."""

    def __init__(self, port):
        self.port, self.listener = port, socket.create_server(("127.0.0.1", 0))
        self.lost, self.cut_after, self.client = queue.Queue(), None, None
        self.drop = SUBSCRIBE
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        with contextlib.suppress(OSError):
            while True:
                self.client = self.listener.accept()[0]
                with self.client, socket.create_connection(("127.0.0.1", self.port)) as server:
                    self.forward(server)

    def forward(self, server):
        while data := (source := select.select([self.client, server], [], [])[0][0]).recv(65536):
            if source is self.client:
                server.sendall(self.drop_request(data))
                continue
            self.client.sendall(data)
            if self.cut_after and self.cut_after in data:
                self.cut_after = None
                return

    def drop_request(self, data):
        if not self.drop or self.drop not in data:
            return data
        body, self.drop = data.index(self.drop), None
        frame = body - FRAME_HEADER_BYTES
        self.lost.put(data[body - 4:body])  # the stream ID
        return data[:frame] + data[body + int.from_bytes(data[frame:frame + 3], "big"):]

    def reset_stream(self, stream_id):
        self.client.sendall(b"\0\0\4\3\0" + stream_id + b"\0\0\0\2")  # RST_STREAM

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


class LostSubscribeTest(DiscoveryTest):
    """libconfman recovers if a request to subscribe or an acknowledgement is lost."""
    args = ("--watch-progress-interval-ms", "100")

    def setUp(self):
        super().setUp()
        self.relay = self.enterContext(contextlib.closing(LossyRelay(self.node.port)))
        self.driver = self.enterContext(contextlib.closing(
            Driver("127.0.0.1:%d" % self.relay.listener.getsockname()[1])))
        self.driver.ask("copy", "default", "k/", 1)  # Its second subscription, to flags, works.
        self.stream_id = self.relay.lost.get(timeout=SECONDS)
        self.revision = self.must("PUT", "/v1/config/k/a", dict(value="new"))["revision"]

    def test_progress_does_not_cover_an_unconfirmed_subscription(self):
        self.relay.cut_after = b'"progress","revision":%d' % self.revision
        self.driver.until(OK + " 1 k/a=new", "clist", "k/")

    def test_a_failed_request_is_repeated_on_the_same_stream(self):
        self.relay.reset_stream(self.stream_id)
        self.driver.until(OK + " 1 k/a=new", "clist", "k/")

    def test_a_failed_acknowledgement_is_repeated(self):
        def is_running():
            clients = self.must("GET", "/v1/deliveries?key=k/a")["clients"]
            return [s["state"] for c in clients for s in c["subscriptions"]] == ["running"]

        self.relay.reset_stream(self.stream_id)
        wait_until(is_running, SECONDS, "the first value is acknowledged")
        self.relay.drop = b'{"type":"ack"'
        self.must("PUT", "/v1/config/k/a", dict(value="newer"))
        self.relay.reset_stream(self.relay.lost.get(timeout=SECONDS))
        wait_until(is_running, SECONDS, "the second value is acknowledged")
