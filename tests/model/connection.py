"""A client that keeps its connection, and reads only what the model needs of a response. With a
connection for each request, http.client would take a third of a step's time."""
import json
import socket
import time
from typing import Any, BinaryIO

from lib.http_client import SECONDS, Answer, Headers, RestClient

IDLE_SECONDS = 2    # far less than the time after which a server closes a connection


def compact(value: Any) -> str:
    """The server stores a flag's definition as it is sent, and compares definitions as text."""
    return json.dumps(value, separators=(",", ":"))


class Connection:
    def __init__(self, port: int) -> None:
        self.port, self.used = port, 0.0
        self.stream: Any = None

    def close(self) -> None:
        if self.stream:
            self.stream.close()
            self.socket.close()
        self.stream = None

    def send(self, method: str, path: str, headers: dict[str, str], body: bytes) -> None:
        if not self.stream or time.monotonic() - self.used > IDLE_SECONDS:
            self.close()
            self.socket = socket.create_connection(("127.0.0.1", self.port), SECONDS)
            self.stream = self.socket.makefile("rb")
        head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        self.socket.sendall(f"{method} {path} HTTP/1.1\r\nhost: 127.0.0.1:{self.port}\r\n{head}"
                            f"content-length: {len(body)}\r\n\r\n".encode() + body)

    def receive(self) -> Answer:
        first = self.stream.readline()
        if not first:
            raise ConnectionError("the server has closed the connection")
        headers = Headers()
        while line := self.stream.readline().strip():
            name, _, value = line.decode().partition(":")
            headers[name.lower()] = value.strip()
        body = (read_chunks(self.stream) if "transfer-encoding" in headers else
                self.stream.read(int(headers.get("content-length", 0))))
        self.used = time.monotonic()
        if headers.get("connection") == "close":
            self.close()
        return Answer(int(first.split()[1]), "1.1", headers, body)


def read_chunks(stream: BinaryIO) -> bytes:
    parts = []
    while size := int(stream.readline(), 16):
        parts.append(stream.read(size + 2)[:-2])
    stream.readline()
    return b"".join(parts)


class Client(RestClient):
    """Asks the member that is `servers.node` at the time. A path must be quoted already."""

    def __init__(self, servers: Any, is_vault: bool = False) -> None:
        self.servers, self.is_vault = servers, is_vault
        if is_vault:
            self.token_header, self.token_prefix = "x-vault-token", ""

    def start(self, method: str, path: str, body: Any = None, **options: Any) -> Connection:
        headers = self.using(**options).headers if options else self.headers
        if not isinstance(body, bytes):
            body = b"" if body is None else compact(body).encode()
        connection: Connection = self.servers.connections[self.servers.node][self.is_vault]
        if method == "GET" or path.endswith("/range"):
            self.servers.reads[headers.get(self.token_header, "").removeprefix("Bearer ")] += 1
        connection.send(method, path if path.startswith("/") else self.base + path, headers, body)
        return connection

    def ask(self, method: str, path: str, body: Any = None, **options: Any) -> Answer:
        return self.start(method, path, body, **options).receive()
