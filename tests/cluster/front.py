"""HAProxy in front of three members, as in docs/operate/clusters.md, and stale reads.

Requests through it succeed, also after the leader was killed. Then two members are dead: the
third answers with an age that grows, and refuses who wants a newer state.
"""
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

import grpc

from lib.cluster import Cluster, free_port
from lib.etcd_api import pb
from lib.events import Events
from lib.machines import Site
from lib.node import ROOT, wait_until

HAPROXY = "/usr/sbin/haproxy"
AGE = "x-confman-age-ms"


def ask(url, method="GET", body=None):
    """(status, headers, body)"""
    request = urllib.request.Request(url, body, {"content-type": "application/json"}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            return answer.status, answer.headers, answer.read()
    except urllib.error.HTTPError as e:
        return e.code, e.headers, e.read()


def settings(members, http, tcp, interval, ca_file):
    """The manual's, with our addresses. With a CA file, its variant for TLS."""
    with open(os.path.join(ROOT, "docs", "operate/clusters.md"), encoding="utf-8") as f:
        text, tls = (block.split("```")[0] for block in f.read().split("```haproxy\n")[1:])
    if ca_file:
        tls = tls.replace("/etc/haproxy/ca.pem", ca_file).replace("bind :", "bind 127.0.0.1:")
        text = text.split("listen ")[0] + tls
    for number, m in enumerate(members, 1):
        text = text.replace("10.0.0.%d:2379" % number, m.endpoint.removeprefix("https://"))
    text = text.replace("inter 1s", "inter " + interval)
    return text.replace(":8080", ":%d" % http).replace(":8081", ":%d" % tcp)


class Front:
    def __init__(self, members, interval="1s", ca_file=None):
        self.http, self.tcp = free_port(), free_port()
        self.file = tempfile.NamedTemporaryFile("w", suffix=".cfg")
        self.file.write(settings(members, self.http, self.tcp, interval, ca_file))
        self.file.flush()
        self.process = subprocess.Popen([HAPROXY, "-db", "-q", "-f", self.file.name],
                                        stdin=subprocess.DEVNULL)
        self.url, self.grpc = "http://127.0.0.1:%d" % self.http, "127.0.0.1:%d" % self.tcp

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        self.process.kill()
        self.process.wait()
        self.file.close()


def writes(front, value):
    """Who took it, when it went well."""
    try:
        answer = ask(front.url + "/v1/config/a", "PUT", json.dumps({"value": value}).encode())
    except OSError:
        return None
    return answer[0] in (200, 201)


def forwarded(members):
    return sum(m.metrics().get("confman_writes_forwarded_total", 0) for m in members)


def leads(m):
    return ask(m.url + "/health/leader")[0] == 200


def check_acknowledgements(port):
    """Each is sent on a new connection, which round robin gives to another member."""
    for _ in range(3):
        events = Events(port, "/v1/subscribe?resolve=true&prefix=a&client=shop")
        url = "http://127.0.0.1:%d/v1/subscribe/" % port
        url += json.loads(events.next()["data"])["stream"]
        while (view := events.next()).get("event") != "view":
            pass
        ack = {"type": "ack", "revision": json.loads(view["data"])["revision"]}
        wait_until(lambda: ask(url, "POST", json.dumps(ack).encode())[0] == 204, 30, "accepted")
        events.close()


def check_front(cluster):
    members = list(cluster.members.values())
    leader = cluster.leader()
    assert [m for m in members if leads(m)] == [leader], "/health/leader"
    told = ask(cluster.followers()[0].url + "/health/leader")[2].decode()
    assert "%x" % leader.id in told, told
    wait_until(lambda: all(ask(m.url + "/health/ready")[0] == 200 for m in members), 30, "ready")
    with Front(members) as front, Front(members, "1h") as unaware:
        for proxy in front, unaware:
            wait_until(lambda: writes(proxy, 1), 10, "a write through HAProxy")
        before = [m.metrics()["etcd_server_proposals_committed_total"] for m in members]
        assert all(before)
        api = grpc.insecure_channel(front.grpc)
        get = api.unary_unary("/etcdserverpb.KV/Range", pb.RangeRequest.SerializeToString,
                              pb.RangeResponse.FromString)
        assert get(pb.RangeRequest(key=b"x"), timeout=5, wait_for_ready=True).header.revision > 1
        api.close()
        check_acknowledgements(front.http)
        check_acknowledgements(front.tcp)
        assert any(m.metrics()["confman_push_forwarded_total"] for m in members)
        leader.kill()
        for _ in range(2 * len(members)):   # before a health check has noticed
            assert ask(unaware.url + "/ofrep/v1/evaluate/flags", "POST", b"{}")[0] == 200
        wait_until(lambda: writes(front, 2), 15, "a write after the leader's death")
        second = cluster.leader()
        assert second is not leader and leads(second)
    return second


def age(m, query=""):
    status, headers, _ = ask(m.url + "/v1/config/a" + query)
    return status, int(headers[AGE])


def check_ages(cluster, second):
    last, = (m for m in cluster.running() if m is not second)
    assert age(last)[0] == 200 and age(last)[1] < 1000, age(last)
    assert age(last, "?max_staleness_ms=0")[0] == 200       # the leader is asked
    second.kill()
    wait_until(lambda: age(last)[1] > 600, 10, "it grows")
    assert age(last, "?max_staleness_ms=60000")[0] == 200
    wait_until(lambda: last.status().leader == 0, 10, "it knows no leader")
    status, old = age(last, "?max_staleness_ms=100")
    assert status == 503 and old > 600, (status, old)
    api = last.api()
    get = pb.RangeRequest(key=b"k", serializable=True)
    trailers = dict(api.Range.with_call(get, timeout=5)[1].trailing_metadata())
    assert int(trailers[AGE]) > 600, trailers
    try:
        api.Range(get, timeout=5, metadata=(("max_staleness_ms", "100"),))
        raise AssertionError("an old state was given")
    except grpc.RpcError as e:
        assert e.code() == grpc.StatusCode.UNAVAILABLE, e
    api.close()
    last.kill()
    time.sleep(0.3)
    last.start()        # alone: it has yet to hear of anything
    wait_until(lambda: last.status(), 10, "it answers")
    assert age(last)[1] > 300, age(last)


def check_tls():
    """A TLS client reaches a member that `confman init` has set up."""
    with Site() as site:
        member = site.machine("n1")
        member.init()
        member.start()
        ca_file = member.path("tls/ca.pem")
        with Front([member] * 3, ca_file=ca_file) as front:
            put = "put", "a", "1", "--endpoint", front.grpc, "--cacert", ca_file, "--user", "root"
            wait_until(lambda: member.root(*put, status=None).returncode == 0, 60, "a TLS write")


def main():
    check_tls()
    with Cluster(3) as cluster:
        second = check_front(cluster)
        check_ages(cluster, second)
    print("1 passed, 0 failed")


if __name__ == "__main__":
    sys.exit(main())
