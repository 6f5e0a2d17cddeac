"""Calls that are sent at once and answered later, without threads.

The checks make tens of thousands of calls, and must know that each has left before they go on.
So these clients write to plain sockets.
"""
import json
import re
import select
import signal
import socket
import subprocess
from typing import Any, NamedTuple

from google.protobuf import json_format

from lib import etcd_api, grpc_client, http2

SECONDS = 120   # This only ends a hang.


class Answer(NamedTuple):
    accepted: bool
    status: int     # of HTTP, or of the command's exit; 0 for gRPC
    text: str

    def __str__(self) -> str:
        return f"{'accepted' if self.accepted else 'refused'} ({self.status} {self.text[:400]})"


class Call:
    pid = 0     # of the client, if that is a process

    def is_answered(self) -> bool:
        raise NotImplementedError

    def answer(self) -> Answer:
        raise NotImplementedError

    def signal(self, number: signal.Signals) -> None:
        """Signals the client, if that is a process."""


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.socket()
        self.socket.settimeout(SECONDS)
        self.socket.connect(("127.0.0.1", port))
        self.data = b""

    def receive(self) -> None:
        data = self.socket.recv(1 << 18)
        assert data, "the server has closed the connection"
        self.data += data

    def has_more(self) -> bool:
        return bool(select.select([self.socket], [], [], 0)[0])

    def take(self, count: int) -> bytes:
        while len(self.data) < count:
            self.receive()
        taken, self.data = self.data[:count], self.data[count:]
        return taken

    def until(self, end: bytes) -> bytes:
        while end not in self.data:
            self.receive()
        return self.take(self.data.index(end) + len(end))

    def chunk(self) -> bytes:
        return self.take(int(self.until(b"\r\n"), 16) + 2)[:-2]


class HttpCall(Call):
    """`idle` has the open connections to the port, and gets this one back with the answer."""

    def __init__(self, idle: list[Connection], port: int, method: str, path: str, body: str,
                 token: str, headers: str = "") -> None:
        self.idle, self.connection = idle, idle.pop() if idle else Connection(port)
        data = body.encode()
        if token:
            headers += f"Authorization: Bearer {token}\r\n"
        self.connection.socket.sendall(
            f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n{headers}"
            f"Content-Type: application/{'merge-patch+' * (method == 'PATCH')}json\r\n"
            f"Content-Length: {len(data)}\r\n\r\n".encode() + data)

    def is_answered(self) -> bool:
        return self.connection.has_more()

    def answer(self) -> Answer:
        return self._rest(self.connection.until(b"\r\n\r\n").lower())

    def _rest(self, head: bytes) -> Answer:
        if b"transfer-encoding: chunked" in head:
            body = b"".join(iter(self.connection.chunk, b""))
        else:
            length = re.search(rb"content-length: (\d+)", head)
            body = self.connection.take(int(length[1]) if length else 0)
        if b"connection: close" in head:
            self.connection.socket.close()
        else:
            self.idle.append(self.connection)
        status = int(head[9:12])
        # Consul and MCP report some refusals with the status 200.
        refused = status >= 300 or body.strip() == b"false" or b'"isError":true' in body
        return Answer(not refused, status, body.decode(errors="replace"))

    def first_event(self) -> dict[str, Any]:
        """The message of a subscription that follows its welcome."""
        head = self.connection.until(b"\r\n\r\n").lower()
        if head[9:12] != b"200":
            return dict(json.loads(self._rest(head).text), type="error")
        data = b""
        while not (found := re.search(rb'data: ({"type":"(?!welcome|subscribed).*)\n\n', data)):
            data += self.connection.chunk()
        return dict(json.loads(found[1]))

    def close(self) -> None:
        if self.connection not in self.idle:
            self.connection.socket.close()


class GrpcCall(Call):
    """A refusal has headers but no message. They are compressed, and are not read."""

    def __init__(self, port: int, path: str, fields: str, token: str) -> None:
        service, name = path.split(".")[-1].split("/")
        module = grpc_client.pb if path.startswith("/confman.") else etcd_api.pb
        method = module.DESCRIPTOR.services_by_name[service].methods_by_name[name]
        request = json_format.Parse(fields, getattr(module, method.input_type.name)())
        self.response = getattr(module, method.output_type.name)()
        self.message: bytes | None = None
        self.has_ended, self.connection = False, Connection(port)
        credential = [(b"token", token.encode())] if token else []
        self.connection.socket.sendall(
            http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) +
            http2.frame(http2.HEADERS, http2.END_HEADERS, 1,
                        http2.call_headers(path.encode(), *credential)) +
            http2.frame(http2.DATA, http2.END_STREAM, 1,
                        http2.grpc_message(request.SerializeToString())))

    def _read_frame(self) -> None:
        head = self.connection.take(9)
        payload = self.connection.take(int.from_bytes(head[:3], "big"))
        if head[3] == http2.DATA:
            self.message = (self.message or b"") + payload
        self.has_ended = head[3] == http2.HEADERS and bool(head[4] & http2.END_STREAM)

    def is_answered(self) -> bool:
        while not self.has_ended and (self.connection.data or self.connection.has_more()):
            self._read_frame()
        return self.has_ended

    def answer(self) -> Answer:
        with self.connection.socket:
            while not self.has_ended:
                self._read_frame()
        if self.message is None:
            return Answer(False, 0, "")
        self.response.ParseFromString(self.message[5:])
        return Answer(True, 0, json.dumps(json_format.MessageToDict(
            self.response, preserving_proto_field_name=True)))


class CommandCall(Call):
    """The text of its answer is the standard output, or after a failure the error output."""

    def __init__(self, words: list[str], folder: str, variables: dict[str, str],
                 stdin: str) -> None:
        with open(stdin, "rb") as source:
            self.process = subprocess.Popen(words, cwd=folder, env=variables, stdin=source,
                                            stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.pid = self.process.pid

    def is_answered(self) -> bool:
        return self.process.poll() is not None

    def signal(self, number: signal.Signals) -> None:
        self.process.send_signal(number)

    def answer(self) -> Answer:
        output, errors = self.process.communicate(timeout=SECONDS)
        status = self.process.returncode
        assert status >= 0, (self.process.args, status, errors)
        return Answer(not status, status, (errors if status else output).decode(errors="replace"))
