"""The catalog's nodes follow the membership at once."""
import contextlib
import json
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock
from urllib.request import urlopen

import pytest

from lib.cluster import Cluster, Member
from lib.discovery import DiscoveryTest
from lib.node import confman_only, free_port, wait_until
from lib.web import curl

pytestmark = pytest.mark.cluster

# Replaces the C library's lookup of two names. One fails slowly, and the other resolves once the
# file $RELEASE exists.
SLOW_RESOLVER = b"""
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
int getaddrinfo(const char *name, const char *port, const struct addrinfo *hints,
                struct addrinfo **out)
{
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    if (name && strcmp(name, "held.invalid") == 0) {
        while (access(getenv("RELEASE"), F_OK) != 0)
            usleep(1000);
        name = "127.0.0.7";
    }
    if (!name || strcmp(name, "slow.invalid") != 0)
        return real(name, port, hints, out);
    sleep(4);
    return EAI_AGAIN;
}
"""


def restart_with_host_name(member: Member, name: str, tmp_path: Path) -> None:
    library = str(tmp_path / "slow.so")
    subprocess.run(["gcc", "-D_GNU_SOURCE", "-shared", "-fPIC", "-o", library, "-x", "c", "-"],
                   input=SLOW_RESOLVER, check=True)
    member.kill()
    member.args += ["--advertise-client", "http://%s:%d" % (name, member.port)]
    asan = "verify_asan_link_order=0:" + os.getenv("ASAN_OPTIONS", "")
    with mock.patch.dict(os.environ, LD_PRELOAD=library, ASAN_OPTIONS=asan,
                         RELEASE=str(tmp_path / "release")):
        member.start()
    wait_until(member.status, 30, "it answers")


def listen_for_consul(member: Member) -> str:
    address = "127.0.0.1:%d" % free_port()
    member.args = ["--listen-consul", address]
    return "http://%s/v1/" % address


@confman_only
def test_the_first_answer_of_a_new_member_names_the_nodes() -> None:
    with Cluster(3) as cluster:
        leader, new = cluster.leader(), cluster.add(4)
        consul = listen_for_consul(new)
        new.joins = leader.peer
        cluster.etcdctl("member", "add", new.name, "--peer-urls", "http://" + new.peer)
        new.start()

        def first_answer() -> bytes | None:
            with contextlib.suppress(OSError), urlopen(consul + "catalog/nodes?stale") as answer:
                return bytes(answer.read())
            return None

        nodes = json.loads(wait_until(first_answer, 30, "it answers"))
        assert [node["Node"] for node in nodes] in [[m.name] for m in cluster.members.values()]


@confman_only
def test_a_change_of_the_members_reaches_cached_and_blocking_queries() -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    with cluster, ThreadPoolExecutor(1) as pool, socket.socket() as unused:
        def addresses(query: str = "") -> list[str]:
            return sorted(node["Address"] for node in curl(consul + "catalog/nodes" + query).json)

        unused.bind(("127.0.0.2", 0))
        index = curl(consul + "catalog/nodes").headers["x-consul-index"]
        calls = first.metrics()["confman_calls"]
        waiting = pool.submit(addresses, "?wait=45s&index=" + index)
        wait_until(lambda: first.metrics()["confman_calls"] > calls, 30, "the query waits")
        assert addresses() == ["127.0.0.1"]
        cluster.etcdctl("member", "add", "n2", "--learner",
                        "--peer-urls", "http://%s:%d" % unused.getsockname())
        assert addresses() == ["127.0.0.1", "127.0.0.2"]
        assert waiting.result(30) == ["127.0.0.1", "127.0.0.2"]


@confman_only
def test_a_ready_member_has_looked_up_its_host_name() -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    # Only the lowercase spelling needs no lookup.
    first.args += ["--advertise-client", "http://LOCALHOST:%d" % first.port]
    with cluster:
        assert curl(consul + "catalog/node/n1").json["Node"]["Address"] == "127.0.0.1"


@confman_only
def test_sessions_wait_for_the_catalog_during_a_slow_lookup(tmp_path: Path) -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)

    def put(path: str, **body: object) -> None:
        answer = curl(consul + path, "-X", "PUT", body=json.dumps(body).encode())
        assert answer.status == 200, answer

    with cluster, ThreadPoolExecutor(1) as pool:
        put("catalog/register", Node="db", Address="127.0.0.9",
            Check=dict(Name="disk", Status="passing"))
        put("session/create", Node="db", NodeChecks=["disk"])
        restart_with_host_name(first, "slow.invalid", tmp_path)
        listed = pool.submit(curl, consul + "session/node/db")
        put("session/create", Node="db", NodeChecks=["disk"])
        assert listed.result(30).json[0]["Node"] == "db"
        first.wait_ready()


@confman_only
@pytest.mark.check
def test_a_request_that_waits_for_the_lookup_belongs_to_the_member(tmp_path: Path) -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    with cluster, ThreadPoolExecutor(1) as pool:
        restart_with_host_name(first, "held.invalid", tmp_path)
        calls = first.metrics()["confman_calls"]
        created = pool.submit(curl, consul + "session/create", "-X", "PUT")
        wait_until(lambda: created.done() or first.metrics()["confman_calls"] > calls, 30,
                   "the request waits")
        waited = not created.done()
        (tmp_path / "release").touch()
        if not waited:
            pytest.skip("the member has stopped waiting for the lookup")
        assert created.result(30).status == 200
        assert [s["Node"] for s in curl(consul + "session/list").json] == ["n1"]


@confman_only
@pytest.mark.check
def test_a_registration_during_the_lookup_of_a_new_url_belongs_to_the_member(
        tmp_path: Path) -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    with cluster, socket.socket() as unused:
        unused.bind(("127.0.0.2", 0))
        restart_with_host_name(first, "127.0.0.7", tmp_path)
        first.wait_ready()
        cluster.etcdctl("member", "update", "%x" % first.status().header.member_id,
                        "--peer-urls", "http://held.invalid:%d" % free_port())
        # With a second member, the node's address comes from the peer URL.
        cluster.etcdctl("member", "add", "n2", "--learner",
                        "--peer-urls", "http://%s:%d" % unused.getsockname())
        curl(consul + "agent/service/register", "-X", "PUT", body=b'{"Name": "web"}')
        waited = curl(consul + "catalog/node/n1").json
        (tmp_path / "release").touch()
        if not waited:
            pytest.skip("the member has stopped waiting for the lookup")
        assert "web" in waited["Services"]


@confman_only
@pytest.mark.check
def test_a_change_of_the_members_raises_the_index() -> None:
    cluster = Cluster(1)
    first = cluster.members[1]
    consul = listen_for_consul(first)
    paths = "catalog/nodes", "health/service/consul"

    def index(path: str) -> int:
        return int(curl(consul + path).headers["x-consul-index"])

    with cluster, ThreadPoolExecutor(2) as pool, socket.socket() as unused:
        unused.bind(("127.0.0.2", 0))
        before = [index(path) for path in paths]
        cluster.etcdctl("member", "add", "n2", "--learner",
                        "--peer-urls", "http://%s:%d" % unused.getsockname())
        queries = ["%s?wait=45s&index=%d" % pair for pair in zip(paths, before)]
        after = list(pool.map(index, queries, timeout=30))
        assert min(after) > max(before)
        first.kill()
        first.start()
        first.wait_ready()
        assert min(map(index, paths)) >= max(after)


class ChangeBeforeTheStart(DiscoveryTest):
    def test_the_write_that_raises_the_index_wakes_a_restarted_member(self) -> None:
        """The raw write stands for that of a member which has seen the membership change."""
        self.node.stop()
        self.node.start()
        self.put_raw({"confman/services/default/floor": b""})  # as replayed for an older change
        query, = self.block(["catalog/nodes"])
        self.put_raw({"confman/services/default/floor": b""})
        self.assertEqual(query.result()[0], 200)
