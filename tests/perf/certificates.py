"""Certificates signed through Vault's API: confman beside Vault with integrated storage.

    tests/perf/certificates.py [COUNT [CASE...]]     # VAULT_BIN chooses Vault's program

Both store each certificate on disk before they answer. A case names the route and the type of the
CA's and the leaf's keys. h2load keeps 8 requests in flight on each of 4 connections.
"""
import json
import os
import re
import subprocess
import sys

from lib.pki import P256, Openssl
from lib.vault_servers import VAULT, Confman, Vault

# The slower cases sign this many times fewer certificates.
CASES = {"sign-ec": 1, "issue-ec": 1, "sign-rsa": 3, "issue-rsa": 100}


def cpu_seconds(server: Confman | Vault) -> float:
    with open("/proc/%d/stat" % server.process.pid, encoding="ascii") as f:
        return sum(map(int, f.read().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def measure(server: Confman | Vault, case: str, count: int) -> tuple[float, float]:
    """Certificates a second, and microseconds of the server's CPU for each."""
    route, kind = case.split("-")
    server.write("sys/mounts/" + case, type="pki")
    server.write(case + "/root/generate/internal", common_name="Root", key_type=kind)
    server.write(case + "/roles/web", allowed_domains="example.com", allow_subdomains=True,
                 key_type=kind, ttl="1h")
    server.write("sys/policy/app", policy='path "+/+/web" { capabilities = ["update"] }')
    token = server.login("token/create", policies="app").token
    openssl, body = Openssl(server.folder), dict(common_name="a.example.com")
    if route == "sign":
        body["csr"] = openssl.request("a.example.com",
                                      key=P256 if kind == "ec" else ("rsa:2048",))[0]
    amount = ("-c4", "-m8", "-n%d" % max(4, count // CASES[case]))
    before = cpu_seconds(server)
    said = subprocess.check_output(
        ["h2load", *amount, "-H", "x-vault-token: " + token, "-d", openssl.file(json.dumps(body)),
         "%s/v1/%s/%s/web" % (server.url, case, route)], text=True)
    used = cpu_seconds(server) - before
    done = re.search(r"(?s)([\d.]+) req/s.*codes: ([1-9]\d*) 2xx, 0 3xx, 0 4xx, 0 5xx", said)
    assert done, said
    return float(done[1]), used * 1e6 / int(done[2])


def measure_all(server: Confman | Vault, count: int) -> dict[str, tuple[float, float]]:
    try:
        return {case: measure(server, case, count) for case in sys.argv[2:] or CASES}
    finally:
        server.close()


def main() -> None:
    count = int(sys.argv[1]) if sys.argv[1:] else 6000
    ours = measure_all(Confman(tls=True, args=("--certificates-max", "1000000")), count)
    theirs = measure_all(Vault(raft=True), count) if os.path.exists(VAULT) else {}
    for case, (rate, cpu) in ours.items():
        line = "%-9s confman %5.0f/s %6.0f us" % (case, rate, cpu)
        if theirs:
            line += "   Vault %5.0f/s %6.0f us   %4.1fx the rate, %4.1fx less CPU" % (
                *theirs[case], rate / theirs[case][0], theirs[case][1] / cpu)
        print(line)
    print("load average: %.1f" % os.getloadavg()[0])


if __name__ == "__main__":
    main()
