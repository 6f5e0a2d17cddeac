"""A base class for tests of `confman agent`, and servers that stand around it."""
import http.client
import http.server
import subprocess
import threading

from lib.agent import Agent
from lib.discovery import SECONDS, DiscoveryTest
from lib.node import free_port, wait_until

WEB = {"web.json": {"service": {"name": "web", "port": 80}}}
TTL_SERVICE = {"Name": "shop", "Port": 81, "Check": {"TTL": "1h", "Status": "passing"}}


def https_options(agent):
    """Gives the agent a TLS listener. Returns its port and certificate."""
    port, cert, key = free_port(), agent.folder + "/cert.pem", agent.folder + "/key.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=root", "-addext",
                    "subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", key],
                   check=True, capture_output=True)
    agent.args += ["--listen-https", "127.0.0.1:%d" % port, "--https-cert", cert,
                   "--https-key", key]
    return port, cert


class Health(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        moved = self.path == "/moved"
        self.send_response(302 if moved else self.server.status if self.headers["X-Key"] else 401)
        self.send_header("Location", "/health")
        self.send_header("Content-Length", "9" if self.path == "/open" else "0")
        self.end_headers()
        if self.path == "/open":
            self.rfile.read()

    def log_message(self, *unused):
        pass


class Forwarder(http.server.BaseHTTPRequestHandler):
    """A proxy that makes its clients appear to be at 192.0.2.9."""

    def do_GET(self):
        member = http.client.HTTPConnection("127.0.0.1", self.server.member_port, timeout=SECONDS)
        member.request(self.command, self.path,
                       self.rfile.read(int(self.headers["Content-Length"])),
                       {**self.headers, "X-Forwarded-For": "192.0.2.9"})
        response = member.getresponse()
        self.send_response_only(response.status)
        for header in response.getheaders():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(response.read())
        member.close()

    do_PUT = do_GET
    log_message = Health.log_message


class Member(Forwarder):
    """Reports `server.quorum`. If `server.stuck`, it never answers a blocking query."""

    def do_GET(self):
        if "index=" in self.path:
            self.server.queries.append(self.path)
            if self.server.stuck:
                self.rfile.read()
                return
        super().do_GET()

    def send_header(self, keyword, value):
        super().send_header(keyword, self.server.quorum if "quorum" in keyword.lower() else value)


class AgentTest(DiscoveryTest):
    def serve(self, handler, kind=http.server.ThreadingHTTPServer):
        server = kind(("127.0.0.1", 0), handler)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def agent(self, name="host-a", args=(), files=None, start=True):
        agent = Agent("127.0.0.1:%d" % self.node.consul_port, name, args, files)
        self.addCleanup(agent.close)
        return agent.start() if start else agent

    def checks(self, node="host-a"):
        return {c["CheckID"]: c for c in self.must("GET", "health/node/" + node)}

    def wait_for_checks(self, wanted):
        def statuses():
            return {id: c["Status"] for id, c in self.checks().items() if id != "serfHealth"}
        try:
            wait_until(lambda: statuses() == wanted, SECONDS, "the checks")
        except AssertionError:
            self.assertEqual(statuses(), wanted)

    def services(self, node="host-a"):
        return (self.must("GET", "catalog/node/" + node) or {}).get("Services", {})

    def wait_for_services(self, *ids):
        wait_until(lambda: sorted(self.services()) == sorted(ids), SECONDS, "services %s" % (ids,))

    def lose_the_member(self, agent):
        self.node.kill()
        wait_until(lambda: not agent.metric("connected"), SECONDS, "the agent notices")
