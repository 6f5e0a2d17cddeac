"""Programs that know nothing of a mesh.

    app.py serve NAME PORT   answers with its name; with status 500 if that begins with "bad".
                             With the header x-echo, answers with the path. Accepts any upgrade
    app.py call URL          calls for ever; prints each answer, or "!" and the error
"""
import http.client
import http.server
import sys
import time
import urllib.request


class Named(http.server.BaseHTTPRequestHandler):
    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_GET(self):
        name = sys.argv[2]
        if "upgrade" in self.headers:
            self.send_response_only(101)
            self.send_header("connection", "upgrade")
            self.send_header("upgrade", self.headers["upgrade"])
            return self.end_headers()
        if self.path == "/slow":
            print(self.path, file=sys.stderr, flush=True)
            time.sleep(8)
        if self.path == "/mirrored":
            print(self.path, flush=True)
        body = self.headers["x-forwarded-client-cert"] if self.path == "/v1/who" else name
        if "x-echo" in self.headers:
            body = self.requestline.split()[1]
        self.send_response_only(500 if name.startswith("bad") else 200)
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body.encode())


if sys.argv[1] == "serve":
    http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[3])), Named).serve_forever()
while True:
    time.sleep(0.005)
    try:
        print(urllib.request.urlopen(sys.argv[2], timeout=30).read().decode(), flush=True)
    except (OSError, http.client.HTTPException) as e:
        print("!", e, getattr(e, "read", str)(), flush=True)
