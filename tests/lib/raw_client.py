"""A client that speaks HTTP/2 frame by frame."""
import socket

from lib.node import ServerTest

SECONDS = 30


class Raw(ServerTest):
    def connect(self):
        s = socket.create_connection(("127.0.0.1", self.node.port), SECONDS)
        self.addCleanup(s.close)
        return s

    def ask(self, data, s=None):
        """(status, headers, body) of one request over a socket of our own."""
        s = s or self.connect()
        try:
            s.sendall(data)
        except OSError:
            pass    # refused before all of it was sent
        answer = b""
        while b"\r\n\r\n" not in answer:
            answer += s.recv(65536) or self.fail("no answer: %r" % answer)
        head, _, body = answer.partition(b"\r\n\r\n")
        lines = head.decode("latin-1").split("\r\n")
        headers = {}
        for line in lines[1:]:
            name, _, value = line.partition(": ")
            headers.setdefault(name, []).append(value)
        while len(body) < int(headers.get("content-length", "0")[0]):
            body += s.recv(65536) or self.fail("the body is cut: %r" % body)
        return int(lines[0].split()[1]), headers, body

    def put(self, key, value):
        return self.node.rest.set_config(key, value)
