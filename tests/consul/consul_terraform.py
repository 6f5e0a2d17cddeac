"""Terraform's Consul provider on confman and on a real Consul; `make conformance` calls it.

OpenTofu applies, changes and destroys consul_terraform.tf on both, and keeps its state and its
lock there. After each step the test compares what the servers hold and what the data sources read.
"""
import http.server
import json
import os
import pathlib
import re
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from lib.as_code import TOFU, Project
from lib.consul_servers import CONSUL, Confman, Consul, consul_differences
from lib.http_client import Http

HERE = pathlib.Path(__file__).resolve().parent
PATHS = """kv/billing/?recurse catalog/node/ledger-1 catalog/node/archive-1 catalog/service/ledger
    health/service/ledger health/checks/checked agent/services query/books/execute
    query/any-archive/execute""".split()


def without(value, field):
    """`value` without `field` wherever that is empty."""
    if isinstance(value, dict):
        return {name: without(v, field) for name, v in value.items() if v or name != field}
    return [without(v, field) for v in value] if isinstance(value, list) else value


class Relay(http.server.BaseHTTPRequestHandler):
    """Stands before Consul 1.7, which refuses the newer fields that the provider sends empty."""

    def relay(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        refused = set()
        while True:
            request = Http(self.server.consul_port).send(self.command, self.path, body)
            response = request.connection.getresponse()
            answer = response.read()
            request.connection.close()
            field = re.search(rb'unknown field "(\w+)"', answer)
            if response.status != 400 or not field or field[1] in refused:
                break
            refused.add(field[1])
            body = json.dumps(without(json.loads(body), field[1].decode())).encode()
        self.send_response(response.status)
        for name, value in response.getheaders():
            if name.startswith("X-Consul-"):
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer)

    do_GET = do_PUT = do_POST = do_DELETE = relay

    def log_message(self, *_):
        pass


def step(project, verb, number):
    """Runs `verb`, and returns what the server then holds."""
    project.run(verb, "-auto-approve", f"-var=round={number}")
    if verb == "apply":
        project.run("plan", "-detailed-exitcode", f"-var=round={number}")
    found = {path: project.server.read(path) for path in PATHS}
    found["query"] = sorted(project.server.read("query"), key=lambda query: query["Name"])
    found["state"] = project.server.read("kv/states/?keys")
    found["output"] = json.loads(project.run("output", "-json")).get("read", {}).get("value")
    return found


@unittest.skipUnless(os.path.exists(CONSUL) and TOFU.exists(),
                     "consul or OpenTofu is not installed")
class TerraformTest(unittest.TestCase):
    maxDiff = None

    def test_apply_change_and_destroy(self):
        servers = []
        for kind in (Consul, Confman):
            servers.append(kind())
            self.addCleanup(servers[-1].close)
        relay = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Relay)
        relay.consul_port = servers[0].port
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        self.addCleanup(relay.server_close)
        self.addCleanup(relay.shutdown)
        variables = dict(target="127.0.0.1:%d" % servers[0].port)
        projects = [Project(server, HERE / "consul_terraform.tf", variables,
                            CONSUL_HTTP_ADDR="127.0.0.1:%d" % port)
                    for server, port in zip(servers, (relay.server_port, servers[1].port))]
        found = []
        for verb, number in (("apply", 1), ("apply", 2), ("destroy", 2)):
            with ThreadPoolExecutor() as pool:
                held = pool.map(step, projects, [verb] * 2, [number] * 2)
            found += consul_differences(*held, f"{verb} {number}:")
        self.assertFalse(found, "\n".join(found))
