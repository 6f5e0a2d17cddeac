"""The set-ups that docs/ shows, as files to start the real programs with; and what stands behind
them: small web servers that tell their port."""
import http.server
import os
import re
import threading

from lib.node import ROOT

BLOCK = re.compile(r"^```\n# (\S+)\n(.*?)^```$", re.M | re.S)


def setup(page, name, **places):
    """The block of that page that begins with "# name"; each place, written HOST:PORT there with
    the port of this name in PORTS, is replaced."""
    with open(os.path.join(ROOT, "docs", page), encoding="utf-8") as f:
        text = dict(BLOCK.findall(f.read()))[name]
    for place, port in places.items():
        was = "127.0.0.1:%d" % PORTS[place]
        assert was in text, "%s of %s names no %s" % (name, page, was)
        text = text.replace(was, "127.0.0.1:%d" % port)
    return text


PORTS = dict(dns=8600, consul=8500, listen=8080)


class Backend:
    """Answers everything with its own address."""

    class Page(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.server.asked += 1
            body = ("%s:%d" % self.server.server_address).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *unused):
            pass

    def __init__(self, host="127.0.0.1", port=0):
        self.server = http.server.ThreadingHTTPServer((host, port), self.Page)
        self.server.asked = 0
        self.port = self.server.server_port
        self.body = b"%s:%d" % (host.encode(), self.port)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    @property
    def asked(self):
        return self.server.asked

    def close(self):
        self.server.shutdown()
        self.server.server_close()
