"""What a writer waits while thousands of TLS clients connect to the leader of three at once.

    tests/perf/handshakes.py [CLIENTS]        5,000; the certificate has an RSA key of 2,048 bits

The writer first runs alone: while the new members preallocate their logs, and when they are idle.
To explain the longest put, each line shows the longest log sync of each member, and how long the
leader's core thread ran and waited for a processor during that put.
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

from syncs import LogSyncs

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


def clocks_ms(member):
    """The time, and how long the core thread has run and has waited for a processor."""
    with open("/proc/%d/schedstat" % member.process.pid, encoding="ascii") as f:
        return [time.monotonic() * 1000, *(int(ns) / 1e6 for ns in f.read().split()[:2])]


def measure(cluster, name, goes_on):
    leader, waits = cluster.leader(), []
    term = leader.status().raftTerm
    syncs = [LogSyncs(m.port) for m in (leader, *cluster.followers())]
    writer = http.client.HTTPConnection(leader.endpoint)
    while not waits or goes_on():
        before = clocks_ms(leader)
        writer.request("POST", "/v3/kv/put", b'{"key":"aw==","value":"dg=="}')
        assert b"revision" in writer.getresponse().read()
        waits.append([b - a for a, b in zip(before, clocks_ms(leader))])
        time.sleep(0.01)
    waits.sort()
    print("%s, %d puts: p50 %.1f ms, p99 %.1f ms, longest %.1f ms (core ran %.1f, waited %.1f); "
          "syncs at most %s ms; %d elections" % (
              name, len(waits), waits[len(waits) // 2][0], waits[len(waits) * 99 // 100][0],
              *waits[-1], ", ".join("%g" % s.bound_ms() for s in syncs),
              leader.status().raftTerm - term), flush=True)


def for_seconds(seconds):
    end = time.monotonic() + seconds
    return lambda: time.monotonic() < end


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
            measure(cluster, "just started", for_seconds(3))
            measure(cluster, "idle", for_seconds(8))
            others = multiprocessing.get_context("spawn").Process(
                target=storm, args=(cluster.leader().tls_port, clients))
            others.start()
            measure(cluster, "beside %d handshakes" % clients, others.is_alive)
    sys.exit(others.exitcode)


if __name__ == "__main__":
    main()
