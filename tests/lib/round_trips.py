"""A TCP relay on loopback that counts what a command sends and waits for."""
import contextlib
import select
import socket
import socketserver
import threading
from collections.abc import Iterator

from lib import http2


class Traffic:
    """`sent` has the client's bytes of each connection."""

    def __init__(self) -> None:
        self.endpoint = ""
        self.sent: list[bytearray] = []
        self.received = bytearray()
        self.round_trips = 0    # with those of TCP's handshakes

    def requests(self) -> int:
        """Counts the requests of HTTP/2 connections without TLS."""
        count = 0
        for data in self.sent:
            at = len(http2.PREFACE)
            while at + 9 <= len(data):
                count += data[at + 3] == http2.HEADERS
                at += 9 + int.from_bytes(data[at:at + 3])
        return count


@contextlib.contextmanager
def counted(port: int, quiet_s: float = 0, cut_at: bytes | None = None) -> Iterator[Traffic]:
    """The server's bytes are held until both sides have been silent for quiet_s, which makes one
    round trip. A response that repeats `cut_at` from the request ends the connection instead."""
    traffic = Traffic()

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            sent, held = bytearray(), b""
            traffic.sent.append(sent)
            traffic.round_trips += 1
            with (socket.create_connection(("127.0.0.1", port)) as server,
                  contextlib.suppress(OSError)):
                for side in server, self.request:
                    side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while True:
                    ready = select.select([server, self.request], [], [],
                                          quiet_s if held else None)[0]
                    if not ready:
                        traffic.round_trips += 1
                        traffic.received += held
                        self.request.sendall(held)
                        held = b""
                    elif not (data := ready[0].recv(1 << 20)):
                        return
                    elif ready[0] is not server:
                        sent += data
                        server.sendall(data)
                    elif cut_at and cut_at in sent and cut_at in data:
                        return
                    else:
                        held += data

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        traffic.endpoint = "127.0.0.1:%d" % relay.server_address[1]
        threading.Thread(target=relay.serve_forever, args=(0.01,)).start()
        try:
            yield traffic
        finally:
            relay.shutdown()
