"""libconfman recovers if a request to subscribe or an acknowledgement is lost."""
import contextlib
import queue
import select
import socket
import threading

from lib.discovery import SECONDS, DiscoveryTest
from lib.libconfman import OK, Driver
from lib.node import wait_until

SUBSCRIBE = b'{"type":"subscribe"'
FRAME_HEADER_BYTES = 9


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
