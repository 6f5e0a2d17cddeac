"""Consul's API and the other registry APIs say so if the outcome of a write is unknown."""
import itertools
import os
import select
from collections.abc import Callable, Iterator

import pytest

from lib.cluster import Cluster, Member
from lib.http_client import Pending
from lib.node import confman_only, wait_until
from lib.protocols import add_listeners

UNKNOWN = (500, "No cluster leader: the write may still have been applied")
UNSAVED = ("this member cannot write its journal of provisional writes, so check its disk and its "
           "log; the write may still have been applied")
REGISTER = "/v1/agent/service/register"
LOADING = "loading a checkpoint"
Attempt = tuple[object, bool]  # a write's response, and whether the intended fault preceded it

pytestmark = [pytest.mark.cluster, pytest.mark.check]


@pytest.fixture(name="cluster")
def start_cluster() -> Iterator[Cluster]:
    # The long election timeout keeps the leader in office while its links are slow.
    cluster = Cluster(3, proxied=True,
                      args=("--election-timeout-ms", "3000", "--raft-keep-bytes", str(1 << 20)))
    for member in cluster.members.values():
        add_listeners(member)
    with cluster:
        yield cluster


def lose_the_quorum_during_a_write(cluster: Cluster) -> object:
    """Returns the write's response. The followers may stop too early or too late for UNKNOWN."""
    leader, followers = cluster.leader(), cluster.followers()
    cluster.delay([leader.number], 500)
    write = leader.consul_api.send("PUT", "kv/a", b"1")
    wait_until(lambda: leader.metrics()["etcd_server_proposals_pending"]
               or select.select([write.connection.sock], [], [], 0)[0], 30, "a proposal")
    for member in followers:
        member.pause()
    try:
        return write.result()
    finally:
        cluster.delay([leader.number], 0)
        for member in followers:
            member.resume()


@confman_only
def test_a_proposed_write_may_still_have_been_applied(cluster: Cluster) -> None:
    wait_until(lambda: lose_the_quorum_during_a_write(cluster) == UNKNOWN, 120,
               "a write has an unknown outcome")


def register(member: Member, name: str) -> Pending:
    """All services use one check ID. A registration that moves it cannot be provisional."""
    return member.consul_api.send("PUT", REGISTER,
                                  dict(Name=name, Check=dict(CheckID="shared", TTL="1h")))


def is_registered(member: Member, name: str) -> bool:
    status, names = member.consul_api.ask("GET", "catalog/services").outcome
    return status == 200 and name in names


def register_without_replies(cluster: Cluster, name: str) -> Attempt:
    """The follower can forward the write, but receives nothing from the other members."""
    follower = cluster.followers()[0]
    cluster.cut(cluster.members, [follower.number])
    answer = register(follower, name).result()
    cluster.proxy.tell("heal")
    return answer, True


def register_before_a_checkpoint(cluster: Cluster, name: str) -> Attempt:
    """The follower forwards the write, and then has to catch up by loading a checkpoint."""
    leader, follower = cluster.leader(), cluster.followers()[0]
    loads = follower.log().count(LOADING)
    cluster.cut([leader.number], [follower.number])
    for _ in range(64):  # more than the entries in flight plus the log that the leader keeps
        leader.consul_api.ask("PUT", "kv/fill", os.urandom(400 << 10))
    write = register(follower, name)
    wait_until(lambda: is_registered(leader, name)
               or select.select([write.connection.sock], [], [], 0)[0], 60, "a commit")
    cluster.proxy.tell("heal")
    return write.result(), follower.log().count(LOADING) > loads


@confman_only
@pytest.mark.parametrize("attempt", [
    register_without_replies, pytest.param(register_before_a_checkpoint, marks=pytest.mark.soak)])
def test_an_applied_registration_is_not_refused(
        cluster: Cluster, attempt: Callable[[Cluster, str], Attempt]) -> None:
    names = ("new%d" % i for i in itertools.count())

    def reaches_the_fault() -> bool:
        wait_until(lambda: register(cluster.leader(), "old").result()[0] == 200, 60,
                   "a registration")
        cluster.settle()
        name = next(names)
        answer, interrupted = attempt(cluster, name)
        cluster.settle()
        # On a slow machine the follower may lose its leader first, and rightly refuse the write.
        if not is_registered(cluster.leader(), name):
            return False
        assert answer in (UNKNOWN, (200, ""))
        return interrupted and answer == UNKNOWN

    wait_until(reaches_the_fault, 240, "an applied registration is interrupted")


@confman_only
def test_a_provisional_write_that_cannot_be_saved_may_still_be_applied(cluster: Cluster) -> None:
    alone = cluster.leader()
    for member in cluster.members.values():
        if member is not alone:
            member.kill()
    os.mkdir(alone.data + "/provisional.new")  # The journal file cannot be created.
    wait_until(lambda: not alone.metrics()["etcd_server_has_leader"], 60, "there is no leader")
    eureka = dict(instance=dict(hostName="h", app="b", ipAddr="127.0.0.1",
                                dataCenterInfo=dict(name="MyOwn")))
    for path, body in (("/v1/register", dict(service="a", port=80)), ("/eureka/apps/b", eureka)):
        status, text = alone.rest.ask("POST", path, body).outcome
        assert status == 504 and UNSAVED in str(text), path
    assert register(alone, "c").result() == (500, UNSAVED)
    assert all(is_registered(alone, name) for name in "abc")
