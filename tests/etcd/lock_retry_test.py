"""A client abandons a Lock or Campaign call at one member, and retries it with the same lease."""
from collections.abc import Iterator
from contextlib import closing

import pytest

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.node import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.check]
SECONDS = 60


@pytest.fixture(name="cluster", scope="module")
def three_members() -> Iterator[Cluster]:
    cluster = Cluster(3, proxied=True)
    for member in cluster.members.values():
        member.args = [*member.args, "--election-timeout-ms", "3000"]
    with cluster:
        yield cluster


@pytest.mark.parametrize("method", ["Lock", "Campaign"])
@pytest.mark.parametrize("retry", ["waits", "is granted at once", "is abandoned too"])
def test_only_the_last_call_deletes_the_key(cluster: Cluster, method: str, retry: str) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    name = f"{method} {retry}".encode()
    with closing(leader.api()) as api, closing(follower.api()) as slow:
        holder, waiter = (api.LeaseGrant(pb.LeaseGrantRequest(TTL=600)).ID for _ in range(2))

        def contend(at, lease):
            request = getattr(pb, method + "Request")(name=name, lease=lease)
            return getattr(at, method).future(request, timeout=SECONDS)

        def versions(at=api):
            found = at.Range(pb.RangeRequest(key=b"%s/%x" % (name, waiter)), timeout=SECONDS)
            return [kv.version for kv in found.kvs]

        contend(api, holder).result()
        first = contend(slow, waiter)
        wait_until(lambda: versions(slow), SECONDS, "the first call waits")
        if retry == "is granted at once":  # The follower must not grant the first call too.
            cluster.proxy.tell("delay", leader.number, follower.number, 500)
            api.LeaseRevoke(pb.LeaseRevokeRequest(ID=holder))
        second = contend(api, waiter)
        wait_until(lambda: second.done() or versions() == [2], SECONDS, "the retry has arrived")
        first.cancel()
        cluster.proxy.tell("delay", leader.number, follower.number, 0)
        slow.Put(pb.PutRequest(key=b"applied after the cleanup"), timeout=SECONDS)
        assert versions() == [2]
        if retry == "is abandoned too":
            second.cancel()
            wait_until(lambda: not versions(), SECONDS, "the key is deleted")
            return
        if retry == "waits":
            api.LeaseRevoke(pb.LeaseRevokeRequest(ID=holder))
        second.result()
        assert versions() == [2]


def test_a_retry_is_abandoned_while_it_rewrites_the_key(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    with closing(leader.api()) as api, closing(follower.api()) as slow:
        holder, waiter = (slow.LeaseGrant(pb.LeaseGrantRequest(TTL=600)).ID for _ in range(2))
        read = pb.RangeRequest(key=b"rewrite/%x" % waiter)
        request = pb.LockRequest(name=b"rewrite", lease=waiter)
        api.Lock(pb.LockRequest(name=b"rewrite", lease=holder), timeout=SECONDS)
        first = api.Lock.future(request, timeout=SECONDS)
        wait_until(lambda: api.Range(read).kvs, SECONDS, "the first call waits")
        cluster.proxy.tell("delay", leader.number, follower.number, 500)
        second = slow.Lock.future(request, timeout=SECONDS)
        wait_until(lambda: api.Range(read).kvs[0].version == 2, SECONDS, "the key is rewritten")
        second.cancel()
        first.cancel()
        cluster.proxy.tell("delay", leader.number, follower.number, 0)
        wait_until(lambda: not api.Range(read).kvs, SECONDS, "the key is deleted")


def test_a_lost_deletion_is_repeated(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    with closing(follower.api()) as api:
        holder, waiter = (api.LeaseGrant(pb.LeaseGrantRequest(TTL=600)).ID for _ in range(2))
        read = pb.RangeRequest(key=b"lost/%x" % waiter, serializable=True)
        api.Lock(pb.LockRequest(name=b"lost", lease=holder), timeout=SECONDS)
        call = api.Lock.future(pb.LockRequest(name=b"lost", lease=waiter), timeout=SECONDS)
        wait_until(lambda: api.Range(read).kvs, SECONDS, "the call waits")
        cluster.cut([follower.number], [leader.number])
        call.cancel()
        api.Range(read)  # The follower has now seen the cancellation.
        leader.kill()
        wait_until(lambda: not api.Range(read).kvs, SECONDS, "the key is deleted")
        cluster.proxy.tell("heal")
        leader.start().wait_ready()
