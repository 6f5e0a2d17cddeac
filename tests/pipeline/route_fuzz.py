"""Sends changed requests to every route of a cluster: route_fuzz.py [--seed N] [--seconds S].

Users without a permission on "hid." go first, and must neither read nor change it. Root follows,
with and then without a quorum. No member may crash, report an internal error or send invalid JSON,
and each must restart from what it stored. An odd seed adds a second region. Threads send the
requests, so a seed does not repeat a run exactly.

A request can make the server connect to any address, so this runs in its own network namespace.
"""
import argparse
import collections
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import os
import random
import subprocess
import sys
import time
import types
import urllib.parse

import grpc

from lib.regions import Federation
from lib.route_client import GRPC_PROTOCOLS, Client, etcd_message, substitute
from lib.route_mutator import Mutator, Request
from lib.route_setup import FOREIGN, HIDDEN, RowSender, create_resources, create_users
from lib.routes import DOWNLOADS, ROWS, STREAMS, Selection, label

THREADS = 6
WAIT_SECONDS = 0.5      # The client then leaves, which the server must survive too.
BURST = 25              # requests to one row at a time
# Vault answers these with 500.
NOT_FOUND = ("failed to find entry for connection", "unable to find PKI issuer")
# Root could end the run with these.
NOT_FOR_ROOT = Selection(
    rest="CLUSTER_CHANGE QUOTA_.*:PUT SEAL_ACTION REGIONS_ACTION:POST REGION:(PUT|POST|DELETE)",
    etcd="/cluster/.* /maintenance/alarm /auth/disable /kv/(put|deleterange)", vault="SEAL")


def original(one, words):
    if one.protocol == "etcd":
        body = etcd_message(one.path, substitute(one.body, words))
    elif one.protocol in GRPC_PROTOCOLS:
        body = one.body(words["t"]) if callable(one.body) else one.body
    else:
        body = substitute(one.body, words)
    path, _, query = substitute(one.path, words).partition("?")
    return Request(one.method, path, dict(urllib.parse.parse_qsl(query, True)), {}, body)


def send_grpc(client, request, key):
    metadata = {"x-confman-environment": "prod", "token": key, **request.headers, **request.query}
    call = client.channel.unary_stream(request.path)(request.body, timeout=WAIT_SECONDS, metadata=[
        (name.lower(), urllib.parse.quote(value)) for name, value in metadata.items() if value])
    try:
        return 200, next(call, b"").decode("latin-1")
    except grpc.RpcError as e:
        return 400, e.details() or ""
    finally:
        call.cancel()


def send_http(connection, one, request, key):
    headers = {"content-type": "application/%sjson" % ("merge-patch+" * (one.method == "PATCH")),
               **({"authorization": "Bearer " + key} if key else {}), **request.headers}
    try:
        connection.request(one.method, request.path + "?" + urllib.parse.urlencode(request.query),
                           None if request.body is None else json.dumps(request.body).encode(),
                           headers)
        response = connection.getresponse()
        if one in STREAMS or one in DOWNLOADS or response.length is None:
            with contextlib.closing(connection):
                return response.status, response.read1(65536).decode("latin-1")
        data = response.read()
    except (OSError, http.client.IncompleteRead):
        connection.close()
        return 499, ""
    if data and "json" in response.getheader("content-type", "") and \
            not response.getheader("content-encoding"):
        try:
            json.loads(data.decode())
        except ValueError as e:
            return 599, "invalid JSON (%s): %r" % (e, data)
    return response.status, data.decode("latin-1")


class Run:
    def __init__(self, federation, seed):
        self.federation, self.random = federation, random.Random(seed)
        self.keys, self.faults, self.statuses = {}, {}, collections.Counter()
        self.mutators = [Mutator(self.random) for _ in ROWS]
        self.recent = collections.deque(maxlen=3 * THREADS)
        self.numbers, self.originals, self.has_quorum = itertools.count(100), {}, True

    def connect(self, region):
        region.door.ports = dict(rest=region.door.port, consul=region.consul, vault=region.vault)
        return contextlib.closing(Client(region.door, self.keys))

    def is_up(self):
        return all(m.alive() for m in self.federation.members if m.process)

    def prepare(self, client, i):
        """Returns the row's request, or None if what it needs could never be created."""
        if self.has_quorum:
            with contextlib.suppress(AssertionError, OSError):
                self.originals[i] = original(ROWS[i], RowSender.prepare(types.SimpleNamespace(
                    client=client, words=RowSender.words, numbers=self.numbers), ROWS[i]))
        return self.originals.get(i)

    def burst(self, client, one, mutator, user, first):
        key = self.keys.get(user)
        port = client.ports.get(one.protocol, client.ports["rest"])
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, WAIT_SECONDS)) as c:
            for i in range(BURST):
                request = mutator.next(first) if i or not self.has_quorum else first
                self.recent.append((user, one.protocol, request))
                status, text = (send_grpc(client, request, key) if one.protocol in GRPC_PROTOCOLS
                                else send_http(c, one, request, key))
                self.statuses[status] += 1
                if status == 599 or (user != "root" and HIDDEN in text) or \
                        (status == 500 and one.protocol not in ("consul", "gateway")
                         and not any(words in text for words in NOT_FOUND)):
                    self.faults[label(one), status] = "%s %.700r\n  %.500s" % (user, request, text)
                if status == 499 or text == "Deadline Exceeded" or not self.is_up():
                    return
                mutator.learn(request, status, text)

    def work(self, region, users, end):
        with self.connect(region) as client:
            while time.monotonic() < end and self.is_up():
                i, user = self.random.randrange(len(ROWS)), self.random.choice(users)
                if user == "root" and ROWS[i] in NOT_FOR_ROOT:
                    continue
                if first := self.prepare(client, i):
                    self.burst(client, ROWS[i], self.mutators[i], user, first)

    def phase(self, users, seconds):
        end = time.monotonic() + seconds
        with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(lambda region: self.work(region, users, end),
                          itertools.islice(itertools.cycle(self.federation.regions), THREADS)))
        assert self.is_up(), "a crash after:" + "".join("\n%.900r" % (r,) for r in self.recent)


def foreign_values(client):
    return [HIDDEN in client.http("root", "GET", path % FOREIGN, None, protocol).read().text
            for protocol, path in (
                ("rest", "/v1/config/%s?environment=prod"), ("consul", "/v1/agent/service/%s"),
                ("rest", "/v1/flags/%s?environment=prod"), ("consul", "/v1/kv/%s?raw"),
                ("rest", "/v1/secrets/%s?namespace=team"))]


def fuzz(run, seconds):
    federation = run.federation
    for region in federation.ready():
        region.door.stop()
        region.door.args += ["--audit-log", os.path.join(region.door.folder, "audit")]
        region.door.start()
    regions = federation.join() if len(federation.regions) > 1 else federation.ready()
    with run.connect(regions[0]) as client:
        create_resources(client)
        create_users(client)
        if len(regions) > 1:
            federation.settle()
        for region in regions:
            with run.connect(region) as local:
                local.root("POST", "/v3/auth/enable", {})
        run.phase(["nobody", "none", "read", "propose", "write", "write", "write"], seconds / 4)
        assert all(foreign_values(client)), "a resource was changed without permission"
    run.phase(["root"], seconds / 2)
    run.has_quorum = False
    federation.members[1].kill()
    run.phase(["root"], seconds / 4)
    federation.members[1].start()
    federation.ready()
    for m in federation.members:
        assert m.stop() == 0, m.log_tail()
        m.start().wait_ready(300)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 31))
    parser.add_argument("--seconds", type=int, default=300)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.isolated:
        os.execvp("unshare", ["unshare", "-rn", sys.executable, *sys.argv, "--isolated"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with Federation(eu=2, **({"us": 1} if options.seed % 2 else {})) as f:
        run = Run(f, options.seed)
        try:
            fuzz(run, options.seconds)
        finally:
            for (name, status), text in run.faults.items():
                print("FAIL %s: %d: %s" % (name, status, text))
            print("seed %d, answers by status: %s" % (options.seed, sorted(run.statuses.items())))
    return 1 if run.faults else 0


if __name__ == "__main__":
    sys.exit(main())
