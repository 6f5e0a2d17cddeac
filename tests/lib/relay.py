"""A TCP relay on loopback that shows a test the bytes before it passes them on."""
import contextlib
import selectors
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator


@contextlib.contextmanager
def tapped_relay(port: int, tap: Callable[[bytes], bytes | None]) -> Iterator[str]:
    """Yields the relay's endpoint. If `tap` returns bytes, they replace those that it has got."""
    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with (socket.create_connection(("127.0.0.1", port)) as server,
                  selectors.DefaultSelector() as both, contextlib.suppress(OSError)):
                both.register(server, selectors.EVENT_READ, (server, self.request))
                both.register(self.request, selectors.EVENT_READ, (self.request, server))
                while True:
                    for source, other in (key.data for key, _ in both.select()):
                        if not (data := source.recv(1 << 20)):
                            return
                        other.sendall(tap(data) or data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        threading.Thread(target=relay.serve_forever, args=(0.01,)).start()
        try:
            yield "127.0.0.1:%d" % relay.server_address[1]
        finally:
            relay.shutdown()
