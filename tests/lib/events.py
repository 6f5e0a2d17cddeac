"""A client of server-sent events."""
import contextlib
import http.client
import queue
import threading
import urllib.parse

from lib.web import Answer

SECONDS = 60


def read_until(url, marker=b"", headers=()):
    """GETs a URL whose body may never end, and returns once the marker has arrived."""
    parts = urllib.parse.urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=SECONDS)
    with contextlib.closing(connection):
        connection.request("GET", url.partition(parts.netloc)[2], headers=dict(headers))
        with connection.getresponse() as response:
            body = b""
            while marker not in body:
                piece = response.read1(65536)
                assert piece, "%s ended without %r: %r" % (url, marker, body)
                body += piece
            fields = {name.lower(): value for name, value in response.getheaders()}
            return Answer(response.status, "1.1", fields, body)


class Events:
    """An open stream of server-sent events over HTTP/1.1, read in a thread."""

    def __init__(self, port, path, headers=()):
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        self.connection.request("GET", path, headers=dict(headers, Accept="text/event-stream"))
        self.socket = self.connection.sock  # The connection forgets it at "Connection: close".
        self.answer = self.connection.getresponse()
        self.queue = queue.Queue()
        if self.answer.status == 200:
            threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        event = {}
        try:
            while True:
                line = self.answer.readline()
                if not line:
                    break
                line = line.decode().rstrip("\n")
                if not line:
                    if event and event.get("event") != "ready":
                        self.queue.put(event)
                    event = {}
                elif not line.startswith(":"):
                    name, _, value = line.partition(": ")
                    event[name] = value
        except (OSError, ValueError, AttributeError, http.client.HTTPException):
            pass
        self.queue.put(None)

    def next(self):
        return self.queue.get(timeout=SECONDS)

    def close(self):
        sock = self.connection.sock
        if sock:
            sock.shutdown(2)
        self.connection.close()
