"""An HTTP proxy on loopback that fails some of the requests to a server on loopback."""
import collections
import http.client
import http.server
import itertools
import threading
from collections.abc import Callable
from typing import Self

FAULTS = ("503", "cut response", "429", "cut request", "500")
Chooser = Callable[[str, str], str | None]


def every(nth: int) -> Chooser:
    """Chooses each of FAULTS in turn, for one request in `nth`."""
    count, faults = itertools.count(1), itertools.cycle(FAULTS)
    return lambda method, path: next(faults) if next(count) % nth == 0 else None


class FlakyProxy:
    """`choose(method, path)` returns one of FAULTS, or None. `faults` counts those that happened.
    The Host header is passed on as it is, so signatures stay valid."""

    def __init__(self, port: int, choose: Chooser) -> None:
        self.choose = choose
        self.faults: collections.Counter[str] = collections.Counter()
        proxy = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                fault = proxy.choose(self.command, self.path)
                proxy.faults.update([fault] if fault else [])
                length = int(self.headers.get("content-length", 0))
                body = self.rfile.read(length // 2 if fault == "cut request" else length)
                self.close_connection = True
                if fault and fault.isdigit():
                    self.respond(int(fault), [("Retry-After", "1")] * (fault == "429"), b"", False)
                elif fault != "cut request":
                    server = http.client.HTTPConnection("127.0.0.1", port)
                    server.request(self.command, self.path, body,
                                   {k: v for k, v in self.headers.items() if k != "Expect"})
                    answer = server.getresponse()
                    self.respond(answer.status, answer.getheaders(), answer.read(), bool(fault))
                    server.close()

            do_POST = do_PUT = do_DELETE = do_GET

            def respond(self, status: int, headers: list[tuple[str, str]], body: bytes,
                        cut: bool) -> None:
                if cut and not body:
                    return
                self.send_response_only(status)
                for name, value in headers:
                    if name.lower() not in ("content-length", "transfer-encoding"):
                        self.send_header(name, value)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body[:len(body) // 2] if cut else body)

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = "http://127.0.0.1:%d" % self.server.server_port

    def __enter__(self) -> Self:
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *unused: object) -> None:
        self.server.shutdown()
        self.server.server_close()
