"""Requests with placeholders, and an HTTP client that is cheap enough for thousands of them."""
import json
import re
import socket
import time
from typing import Any, Iterator, Mapping, NamedTuple

from lib.route_client import REUSE_SECONDS, SECONDS

_PLACEHOLDER = re.compile(r"{(\w+)}")


def fill(value: Any, words: Mapping[str, Any]) -> Any:
    """Replaces each {NAME} in the strings and keys of a JSON value. A string that is nothing else
    takes the type of its replacement."""
    if isinstance(value, dict):
        return {fill(name, words): fill(item, words) for name, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [fill(item, words) for item in value]
    if not isinstance(value, str) or "{" not in value:
        return value
    if _PLACEHOLDER.fullmatch(value):
        return words[value[1:-1]]
    return _PLACEHOLDER.sub(lambda found: str(words[found[1]]), value)


class Request(NamedTuple):
    method: str
    path: str                   # A path without a leading slash is below /v1/.
    body: Any = None
    headers: Mapping[str, str] = {}
    listener: str = "rest"

    def filled(self, words: Mapping[str, Any]) -> "Request":
        return Request(*fill(self, words))


class Response(NamedTuple):
    status: int                 # of HTTP, or of a command's exit
    text: str
    headers: str = ""

    @property
    def is_success(self) -> bool:
        return self.status == 0 or 200 <= self.status < 300

    @property
    def json(self) -> Any:
        return json.loads(self.text)

    def __str__(self) -> str:
        return f"{self.status} {self.text[:400]}"


class Connection:
    """HTTP/1.1 to a port of 127.0.0.1. It takes a quarter of the CPU that http.client takes."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), SECONDS)
        self.file = self.socket.makefile("rb")
        self.head, self.used = "", time.monotonic()

    @property
    def is_reusable(self) -> bool:
        return (time.monotonic() - self.used < REUSE_SECONDS and
                "connection: close" not in self.head.lower())

    def send(self, token: str, request: Request) -> None:
        headers, body = {"Authorization": "Bearer " + token, **request.headers}, ""
        if request.body is not None:
            patch = "merge-patch+" * (request.method == "PATCH")
            headers["Content-Type"], body = f"application/{patch}json", json.dumps(request.body)
        path = request.path if request.path.startswith("/") else "/v1/" + request.path
        self.socket.sendall("\r\n".join([
            f"{request.method} {path} HTTP/1.1", "Host: 127.0.0.1", f"Content-Length: {len(body)}",
            *map(": ".join, headers.items()), "", body]).encode())
        self.used = time.monotonic()

    def read_head(self) -> int:
        """Returns the status."""
        self.head = b"".join(iter(self._line, b"\r\n")).decode("latin-1")
        return int(self.head.split()[1])

    def _line(self) -> bytes:
        line = self.file.readline()
        if not line:
            raise ConnectionError("the server has closed the connection")
        return line

    def pieces(self) -> Iterator[str]:
        """The body, as it arrives."""
        length = re.search(r"(?im)^content-length: (\d+)", self.head)
        if length:
            yield self.file.read(int(length[1])).decode("utf-8", "replace")
        elif "chunked" in self.head:
            while size := int(self._line(), 16):
                yield self.file.read(size + 2)[:-2].decode("utf-8", "replace")
            while self._line() != b"\r\n":      # the trailers
                pass
        elif "connection: close" in self.head.lower():
            yield from (line.decode("utf-8", "replace") for line in self.file)

    def close(self) -> None:
        self.file.close()
        self.socket.close()
