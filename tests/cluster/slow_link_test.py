"""The age of a follower's state includes the delay on the link from its leader."""
import http.client
import json
import time
from collections.abc import Iterator
from contextlib import closing

import pytest

from lib.cluster import Cluster, Member
from lib.discovery import Request
from lib.node import free_port, wait_until


@pytest.fixture(name="cluster")
def proxied_cluster() -> Iterator[Cluster]:
    cluster = Cluster(3, proxied=True)
    for member in cluster.members.values():
        member.consul_port = free_port()
        member.args = [*member.args, "--listen-consul", "127.0.0.1:%d" % member.consul_port]
    with cluster:
        yield cluster


def get(port: int, path: str) -> tuple[int, http.client.HTTPMessage, bytes]:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=20)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.headers, response.read()


def write(leader: Member, value: int) -> None:
    assert Request(leader.port, "PUT", "/v1/config/a", {"value": value}).result()[0] < 300
    assert Request(leader.consul_port, "PUT", "/v1/kv/a", value).result()[0] == 200


def slow_down(cluster: Cluster, follower: Member, delay_ms: int) -> None:
    """Raises the delay in steps, so that the follower never misses its leader's heartbeats."""
    leader = cluster.leader()
    for step_ms in range(250, delay_ms + 1, 250):
        cluster.proxy.tell("delay", leader.number, follower.number, step_ms)
        time.sleep(0.3)     # Paces the fault: the link gets slower while heartbeats flow.
    Request(leader.port, "PUT", "/v1/config/marker", {"value": 1}).result()
    wait_until(lambda: get(follower.port, "/v1/config/marker")[0] != 404, 30,
               "a write has crossed the slow link, or the follower is stalled")


def test_a_read_with_a_staleness_limit_waits_for_a_delayed_write(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    write(leader, 1)
    assert get(follower.port, "/v1/config/a?max_staleness_ms=1")[0] == 200
    slow_down(cluster, follower, 1500)

    headers = get(follower.port, "/v1/config/a")[1]
    assert int(headers["x-confman-age-ms"]) >= 1250
    write(leader, 2)
    status, _, body = get(follower.port, "/v1/config/a?max_staleness_ms=500")
    assert (status, json.loads(body)["value"]) == (200, 2)
    write(leader, 3)
    assert get(follower.consul_port, "/v1/kv/a?raw&max_stale=500ms")[2] == b"3"


@pytest.mark.check
def test_a_follower_behind_a_slow_link_is_stalled(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    slow_down(cluster, follower, 6000)
    wait_until(lambda: follower.metrics()["confman_stalled"] == 1, 30, "the follower is stalled")
    assert get(follower.port, "/health/ready")[0] == 503
    cluster.proxy.tell("delay", leader.number, follower.number, 0)
    wait_until(lambda: get(follower.port, "/health/ready")[0] == 200, 30, "the follower recovers")
