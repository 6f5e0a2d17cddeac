"""The server's CPU time for batches of transit signatures beside Vault's, and for who-can on a
Vault path beside who-can on the same secret.

    tests/py tests/perf/vault_work.py       # CONFMAN_BIN and VAULT_BIN choose the programs

The two take turns, and each figure is the median of seven rounds. tools/clients.sh installs Vault.
"""
import contextlib
import json
import statistics
import subprocess

from lib.cpu import cpu_ms
from lib.http_client import Http, b64
from lib.vault_servers import Confman, Vault

ROUNDS, BATCH, PROJECTS = 7, 101, 1000


def in_turns(*works):
    """Each work is a server and a function. Returns the median CPU milliseconds of each."""
    rounds = [[cpu_ms(*work) for work in works] for _ in range(ROUNDS)]
    return [statistics.median(column) for column in zip(*rounds)]


def keep_connection(port, server):
    """Returns a function that sends a request over one connection, and returns the answer."""
    connection = Http(port, server.cert).connect()

    def ask(method, path, **body):
        connection.request(method, "/v1/" + path, json.dumps(body) if body else None,
                           {"Authorization": "Bearer " + server.token,
                            "Content-Type": "application/json"})
        answer = connection.getresponse()
        assert answer.status < 300, answer.read()
        return json.load(answer)
    return ask


def batches(server, kind):
    """Returns the works that sign and verify five batches with a new key."""
    server.write("transit/keys/" + kind, type=kind)
    items = [dict(input=b64("message %d" % i)) for i in range(BATCH)]
    results = server.write("transit/sign/" + kind, batch_input=items)["batch_results"]
    signed = [dict(item, signature=r["signature"]) for item, r in zip(items, results)]
    ask = keep_connection(server.port, server)

    def run(verb, batch):
        for _ in range(5):
            answer = ask("PUT", "transit/%s/%s" % (verb, kind), batch_input=batch)
            got = answer["data"]["batch_results"]
            assert all(r.get("signature") or r["valid"] for r in got), got
    return dict(sign=(server, lambda: run("sign", items)),
                verify=(server, lambda: run("verify", signed)))


def openssl_us(algorithm):
    """Returns the CPU time of OpenSSL's own benchmark to sign and to verify, which is our limit."""
    said = subprocess.check_output(["openssl", "speed", "-mr", "-seconds", "1", algorithm],
                                   stderr=subprocess.DEVNULL, text=True)
    return [1e6 / float(rate) for rate in said.strip().split(":")[-2:]]


def transit(ours, theirs):
    for server in (ours, theirs):
        if "transit/" not in server.read("sys/mounts"):
            server.write("sys/mounts/transit", type="transit")
    for kind, algorithm in ("ecdsa-p256", "ecdsap256"), ("ed25519", "ed25519"):
        works = [batches(server, kind) for server in (ours, theirs)]
        for verb, least in zip(("sign", "verify"), openssl_us(algorithm)):
            a, b = (ms * 200 / BATCH for ms in in_turns(*(w[verb] for w in works)))
            print("| transit: %s, %s, CPU beside Vault | %.2f (%.0f / %.0f us each; OpenSSL alone "
                  "%.0f) | 0.5 |" % (verb, kind, a / b, a, b, least))


def who_can(ours):
    send = keep_connection(ours.node.port, ours)
    send("PUT", "users/sre", roles=[])
    for i in range(PROJECTS):
        send("PUT", "projects/p%d" % i, review=["prod"])
        send("POST", "projects/p%d/members" % i, user="sre", role="approver")

    def ask(query):
        return ours, lambda: send("GET", "who-can?" + query)
    path, secret = in_turns(ask("verb=read&kind=vault&resource=p1/data/dev/db"),
                            ask("verb=reveal&kind=secret&namespace=p1&resource=dev/db"))
    print("| who-can on a Vault path beside a secret, user of %d projects | %.2f (%.1f / %.1f ms) "
          "| 1 |" % (PROJECTS, path / secret, path, secret))


def main():
    with contextlib.closing(Confman(tls=True)) as ours:
        with contextlib.closing(Vault(raft=True)) as theirs:
            transit(ours, theirs)
        who_can(ours)


if __name__ == "__main__":
    main()
