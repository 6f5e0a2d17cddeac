"""A client of server-sent events."""
import http.client
import queue
import threading

SECONDS = 10


class Events:
    """An open stream of server-sent events over HTTP/1.1, read in a thread."""

    def __init__(self, port, path, headers=()):
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        self.connection.request("GET", path, headers=dict(headers, Accept="text/event-stream"))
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
