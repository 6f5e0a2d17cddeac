"""Consul's API says so if the outcome of a write is unknown."""
import select

import pytest

from lib.cluster import Cluster
from lib.discovery import Request
from lib.node import confman_only, wait_until
from lib.protocols import add_listeners

UNKNOWN = (500, "No cluster leader: the write may still have been applied")


def lose_the_quorum_during_a_write(cluster: Cluster) -> object:
    """Returns the write's response. The followers may stop too early or too late for UNKNOWN."""
    leader, followers = cluster.leader(), cluster.followers()
    cluster.delay([leader.number], 500)
    write = Request(leader.ports["consul"], "PUT", "/v1/kv/a", b"1")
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
@pytest.mark.check
def test_a_proposed_write_may_still_have_been_applied() -> None:
    # The long election timeout keeps the leader in office while its links are slow.
    cluster = Cluster(3, proxied=True, args=("--election-timeout-ms", "3000"))
    for member in cluster.members.values():
        add_listeners(member)
    with cluster:
        wait_until(lambda: lose_the_quorum_during_a_write(cluster) == UNKNOWN, 120,
                   "a write has an unknown outcome")
