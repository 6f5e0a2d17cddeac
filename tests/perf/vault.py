"""Reads of a KV secret and AppRole logins: confman beside Vault with integrated storage.

    tests/perf/vault.py [SECONDS]       # CONFMAN_BIN and VAULT_BIN choose the programs

h2load keeps 32 requests in flight on each of 8 connections, over HTTP/2 with TLS. tools/clients.sh
installs Vault; without it, confman is measured alone.
"""
import json
import os
import re
import subprocess
import sys

from lib.vault_servers import VAULT, Confman, Vault


def cpu_seconds(server):
    with open("/proc/%d/stat" % server.process.pid, encoding="ascii") as f:
        return sum(map(int, f.read().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def load(server, seconds, path, *options):
    """Requests a second, and microseconds of the server's CPU for each."""
    before = cpu_seconds(server)
    said = subprocess.check_output(["h2load", "-c8", "-m32", "-D%d" % seconds, *options,
                                    server.url + "/v1/" + path], text=True)
    used = cpu_seconds(server) - before
    done = re.search(r"status codes: ([1-9]\d*) 2xx, 0 3xx, 0 4xx, 0 5xx", said)
    assert done and "protocol: h2" in said, said
    return int(done[1]) / seconds, used * 1e6 / int(done[1])


def measure(server, seconds):
    try:
        server.write("sys/auth/approle", type="approle")
        server.write("sys/policy/app", policy='path "secret/data/*" { capabilities = ["read"] }')
        server.write("secret/data/db", data=dict(user="app", password="x" * 32))
        role = server.approle("app", token_policies="app")
        token = server.login("approle/login", **role).token
        body = os.path.join(server.folder, "login.json")
        with open(body, "w", encoding="ascii") as f:
            json.dump(role, f)
        return dict(read=load(server, seconds, "secret/data/db", "-H", "x-vault-token: " + token),
                    login=load(server, seconds, "auth/approle/login", "-d", body))
    finally:
        server.close()


def main():
    seconds = int(sys.argv[1]) if sys.argv[1:] else 8
    ours = measure(Confman(tls=True), seconds)
    theirs = measure(Vault(raft=True), seconds) if os.path.exists(VAULT) else {}
    for name, (rate, cpu) in ours.items():
        line = "%-6s confman %6.0f/s %5.1f us" % (name, rate, cpu)
        if theirs:
            line += "   Vault %5.0f/s %6.1f us   %5.1fx the rate, %5.1fx less CPU" % (
                *theirs[name], rate / max(1, theirs[name][0]), theirs[name][1] / cpu)
        print(line)
    print("load average: %.1f" % os.getloadavg()[0])


if __name__ == "__main__":
    main()
