"""Reads of a KV secret and AppRole logins: confman beside Vault with integrated storage.

    tests/perf/vault.py [SECONDS]       # CONFMAN_BIN and VAULT_BIN choose the programs

wrk keeps 256 requests in flight: as 8 connections with 32 pipelined requests each, and as 256
connections, where a server can sync the writes of all of them at once. tools/clients.sh installs
Vault; without it, confman is measured alone.
"""
import json
import os
import re
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "server"))

from vault_servers import VAULT, Client, Confman, Vault

SCRIPT = """
init = function() all = wrk.format("%s", "/v1/%s", {["X-Vault-Token"] = %s}, %s):rep(%d) end
request = function() return all end
"""


def cpu_seconds(server):
    with open("/proc/%d/stat" % server.process.pid, encoding="ascii") as f:
        return sum(map(int, f.read().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def load(server, request, connections, seconds):
    """Requests a second, and microseconds of the server's CPU for each."""
    script = os.path.join(server.folder, "load.lua")
    with open(script, "w", encoding="ascii") as f:
        f.write(SCRIPT % (*request, 256 // connections))
    before = cpu_seconds(server)
    said = subprocess.check_output(["wrk", "-t1", "-c%d" % connections, "-d%d" % seconds,
                                    "--timeout", "60", "-s", script, server.url], text=True)
    used = cpu_seconds(server) - before
    assert "Non-2xx" not in said, said
    return (float(re.search(r"Requests/sec: *(\S+)", said)[1]),
            used * 1e6 / max(1, int(re.search(r"(\d+) requests in", said)[1])))


def measure(server, seconds):
    try:
        server.write("sys/auth/approle", type="approle")
        server.write("sys/policy/app", policy='path "secret/data/*" { capabilities = ["read"] }')
        server.write("secret/data/db", data=dict(user="app", password="x" * 32))
        role = server.approle("app", token_policies="app")
        token = Client(server.port).login("approle/login", **role).token
        requests = dict(read=("GET", "secret/data/db", '"%s"' % token, "nil"),
                        login=("PUT", "auth/approle/login", "nil", "'%s'" % json.dumps(role)))
        return {"%s, %d x %d" % (name, n, 256 // n): load(server, request, n, seconds)
                for name, request in requests.items() for n in (8, 256)}
    finally:
        server.close()


def main():
    seconds = int(sys.argv[1]) if sys.argv[1:] else 4
    ours = measure(Confman(), seconds)
    theirs = measure(Vault(raft=True), seconds) if os.path.exists(VAULT) else {}
    for name, (rate, cpu) in ours.items():
        line = "%-15s confman %6.0f/s %5.1f us" % (name, rate, cpu)
        if theirs:
            line += "   Vault %5.0f/s %6.1f us   %5.1fx the rate, %5.1fx less CPU" % (
                *theirs[name], rate / max(1, theirs[name][0]), theirs[name][1] / cpu)
        print(line)
    print("load average: %.1f" % os.getloadavg()[0])


if __name__ == "__main__":
    main()
