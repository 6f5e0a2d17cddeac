"""Sends HTTP/1.1 requests back to back, so that a slow test process cannot delay the later ones."""
import http.client
import json
import socket


def encode(method, path, body, headers=None):
    text = json.dumps(body)
    fields = {"Host": "localhost", "Content-Type": "application/json", "Content-Length": len(text),
              **(headers or {})}
    head = "".join("%s: %s\r\n" % field for field in fields.items())
    return f"{method} {path} HTTP/1.1\r\n{head}\r\n{text}".encode()


def read_answer(stream):
    status = int(stream.readline().split()[1])
    length = int(http.client.parse_headers(stream)["Content-Length"])
    return status, json.loads(stream.read(length))


def pipelined(node, *requests):
    """Each request holds the arguments of encode(). Returns each answer's status and JSON."""
    with socket.create_connection(("127.0.0.1", node.port), 60) as s, s.makefile("rb") as stream:
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        s.sendall(b"".join(encode(*request) for request in requests))
        return [read_answer(stream) for _ in requests]
