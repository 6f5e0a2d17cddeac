"""What a writer waits while thousands of TLS clients connect to the leader of three at once.

    tests/perf/handshakes.py [CLIENTS]        5,000; the certificate has an RSA key of 2,048 bits
"""
import http.client
import multiprocessing
import os
import resource
import socket
import ssl
import subprocess
import sys
import tempfile
import time

from lib.cluster import Cluster, free_port


def storm(port, clients):
    """All say hello before any goes on."""
    os.nice(10)     # real clients have processors of their own
    context = ssl._create_unverified_context()
    hellos, sockets = [], []
    for _ in range(clients):
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        hellos.append((context.wrap_bio(incoming, outgoing), incoming, outgoing))
        finished(hellos[-1][0])
    for _, _, outgoing in hellos:
        sockets.append(socket.create_connection(("127.0.0.1", port), 60))
        sockets[-1].sendall(outgoing.read())
    for (tls, incoming, outgoing), s in zip(hellos, sockets):
        while not finished(tls):
            incoming.write(s.recv(65536) or sys.exit("the server closed a connection"))
        s.sendall(outgoing.read())


def finished(tls):
    try:
        tls.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True


def main():
    clients = int(sys.argv[1]) if sys.argv[1:] else 5000
    resource.setrlimit(resource.RLIMIT_NOFILE, (clients + 1000,) * 2)
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run("openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out cert "
                       "-subj /CN=localhost".split(), cwd=folder, check=True, capture_output=True)
        cluster = Cluster(3, "confman")
        for m in cluster.members.values():
            m.tls_port = free_port()
            m.args += ["--listen", "%s,https://127.0.0.1:%d" % (m.url, m.tls_port),
                       "--cert-file", folder + "/cert", "--key-file", folder + "/key",
                       "--head-timeout-ms", "120000"]     # one process plays all clients
        with cluster:
            leader, waits = cluster.leader(), []
            term = leader.status().raftTerm
            writer = http.client.HTTPConnection(leader.endpoint)
            others = multiprocessing.get_context("spawn").Process(
                target=storm, args=(leader.tls_port, clients))
            others.start()
            while others.is_alive():
                began = time.monotonic()
                writer.request("POST", "/v3/kv/put", b'{"key":"aw==","value":"dg=="}')
                assert b"revision" in writer.getresponse().read()
                waits.append((time.monotonic() - began) * 1000)
                others.join(0.01)
            waits.sort()
            print("%d puts: p50 %.1f ms, p99 %.1f ms, longest %.1f ms; %d elections" % (
                len(waits), waits[len(waits) // 2], waits[len(waits) * 99 // 100], waits[-1],
                leader.status().raftTerm - term))
    sys.exit(others.exitcode)


if __name__ == "__main__":
    main()
