"""Servers on loopback that receive notifications: one for HTTP, and one for mail."""
import base64
import collections
import http.server
import socketserver
import ssl
import threading
from typing import Any

Request = collections.namedtuple("Request", "path headers body")
Mail = collections.namedtuple("Mail", "sender recipients data")


class Receiver(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, handler: Any) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.port = self.server_address[1]
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_: Any) -> None:
        self.shutdown()
        self.server_close()


class HttpHandler(http.server.BaseHTTPRequestHandler):
    server: Any

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        status = 404 if self.path.startswith("/gone") else 200
        if status == 200:
            headers = {name.lower(): value for name, value in self.headers.items()}
            self.server.requests.append(Request(self.path, headers, body))
        self.send_response(status)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


class HttpReceiver(Receiver):
    """Accepts every POST, except below /gone."""

    def __init__(self) -> None:
        self.requests: list[Request] = []
        super().__init__(HttpHandler)
        self.endpoint = "127.0.0.1:%d" % self.port
        self.url = "http://" + self.endpoint

    def at(self, path: str) -> list[Request]:
        return [r for r in list(self.requests) if r.path.split("?")[0] == path]


def tls_context(certificate: tuple[str, str]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificate)
    return context


class MailHandler(socketserver.BaseRequestHandler):
    server: Any

    def secure(self) -> None:
        self.request = self.server.tls.wrap_socket(self.request, server_side=True)
        self.lines = self.request.makefile("rb")

    def ask(self, reply: str) -> bytes:
        self.request.sendall(reply.encode() + b"\r\n")
        return self.lines.readline()

    def converse(self) -> None:
        server, reply, addresses = self.server, "220 ready", []
        while line := self.ask(reply).decode():
            verb, reply = line[:4].upper(), "250 OK"
            if verb == "EHLO":
                upgrades = server.tls and not isinstance(self.request, ssl.SSLSocket)
                reply = "250-hello\r\n" + "250-STARTTLS\r\n" * bool(upgrades) + "250 AUTH PLAIN"
            elif verb == "STAR":
                self.request.sendall(b"220 go ahead\r\n")
                self.secure()
                self.lines.readline()
                reply = "250-hello\r\n250 AUTH PLAIN"
            elif verb == "AUTH":
                login = base64.b64decode(self.ask("334 ")).decode().split("\0")[1:]
                server.logins.append(login)
                reply = "235 OK" if login == server.login else "535 wrong password"
            elif verb in ("MAIL", "RCPT"):
                addresses.append(line[line.index("<") + 1:line.index(">")])
                reply = server.refusals.pop(0) if server.refusals else reply
            elif verb == "DATA":
                data = [self.ask("354 go ahead")]
                while data[-1] not in (b".\r\n", b""):
                    data.append(self.lines.readline())
                text = b"".join(x.removeprefix(b".") for x in data[:-1])
                server.mails.append(Mail(addresses[0], addresses[1:], text))

    def handle(self) -> None:
        self.lines = self.request.makefile("rb")
        try:
            if self.server.implicit_tls:
                self.secure()
            self.converse()
        except OSError:
            pass    # A client that distrusts the certificate hangs up.
        self.request.close()


class MailReceiver(Receiver):
    """With a certificate, it offers STARTTLS or speaks only TLS. It records every login, and gives
    each reply in `refusals` once."""
    login = ["me@example.test", "p:/?# ;w"]
    url_login = "me%40example.test:p%3A%2F%3F%23%20;w@"

    def __init__(self, certificate: tuple[str, str] | None = None,
                 implicit_tls: bool = False) -> None:
        self.tls = certificate and tls_context(certificate)
        self.implicit_tls = implicit_tls
        self.mails: list[Mail] = []
        self.logins: list[list[str]] = []
        self.refusals: list[str] = []
        super().__init__(MailHandler)
