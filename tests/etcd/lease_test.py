"""Leases in a cluster: renewals, and locks and campaigns that are retried at another member."""
import contextlib
import time
import unittest
from collections.abc import Iterator
from contextlib import closing

import grpc
import pytest

from lib.cluster import Cluster
from lib.discovery import SECONDS
from lib.etcd_api import pb
from lib.fleet import ask
from lib.node import confman_only, wait_until


@confman_only
class UnknownLeaseTest(unittest.TestCase):
    """A keep-alive for a lease that does not exist is answered with the TTL 0 by every member."""

    def test_the_id_zero_is_an_unknown_lease(self):
        cluster = self.enterContext(Cluster(3))
        for member in cluster.leader(), cluster.followers()[0]:
            api = member.api()
            self.addCleanup(api.close)
            lease = api.LeaseGrant(pb.LeaseGrantRequest(TTL=3600), timeout=SECONDS).ID
            requests = (pb.LeaseKeepAliveRequest(ID=i) for i in (0, lease, 5, 0))
            answers = api.LeaseKeepAlive(requests, timeout=SECONDS)
            self.assertCountEqual([(answer.ID, answer.TTL) for answer in answers],
                                  [(0, 0), (lease, 3600), (5, 0), (0, 0)])
            status, answer, _ = ask(member.endpoint, "POST", "/v3/lease/keepalive", dict(ID=0))
            self.assertEqual((status, list(answer["result"])), (200, ["header"]))


# A leader renews a lease only after a quorum has confirmed that it still leads.


@pytest.mark.cluster
@confman_only
@pytest.mark.check
def test_a_leader_without_followers_renews_nothing() -> None:
    with Cluster(3) as cluster, contextlib.closing(cluster.leader().api()) as api:
        lease = api.LeaseGrant(pb.LeaseGrantRequest(TTL=600), timeout=60).ID

        def renew() -> int:
            requests = iter([pb.LeaseKeepAliveRequest(ID=lease)])
            return next(api.LeaseKeepAlive(requests, timeout=60)).TTL

        assert renew() == 600
        for member in cluster.followers():
            member.kill()
        with pytest.raises(grpc.RpcError) as error:
            renew()
        assert error.value.code() == grpc.StatusCode.UNAVAILABLE


@pytest.mark.cluster
@confman_only
@pytest.mark.check
def test_a_pause_of_the_leader_does_not_count_against_a_lease() -> None:
    with Cluster(1) as cluster, contextlib.closing(cluster.leader().api()) as api:
        leader = cluster.leader()
        lease = api.LeaseGrant(pb.LeaseGrantRequest(TTL=6), timeout=60).ID
        leader.pause()
        time.sleep(7)  # A paused server shows no event when the TTL has passed.
        leader.resume()
        requests = iter([pb.LeaseKeepAliveRequest(ID=lease)])
        assert next(api.LeaseKeepAlive(requests, timeout=60)).TTL == 6
        expired = "etcd_debugging_server_lease_expired_total"
        wait_until(lambda: leader.metrics()[expired], 60, "it still expires")


@pytest.mark.cluster
@confman_only
def test_repeated_pauses_do_not_keep_a_lease_alive() -> None:
    with Cluster(1) as cluster, contextlib.closing(cluster.leader().api()) as api:
        leader = cluster.leader()
        api.LeaseGrant(pb.LeaseGrantRequest(TTL=2), timeout=60)
        for _ in range(10):
            leader.pause()
            time.sleep(2.1)  # A shorter gap does not count as a pause.
            leader.resume()
            if leader.metrics()["etcd_debugging_server_lease_expired_total"]:
                return
        pytest.fail("the lease has not expired")


# A client abandons a Lock or Campaign call at one member, and retries it with the same lease.


@pytest.fixture(name="cluster", scope="module")
def three_members() -> Iterator[Cluster]:
    cluster = Cluster(3, proxied=True)
    for member in cluster.members.values():
        member.args = [*member.args, "--election-timeout-ms", "3000"]
    with cluster:
        yield cluster


@pytest.mark.cluster
@pytest.mark.check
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


@pytest.mark.cluster
@pytest.mark.check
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


@pytest.mark.cluster
@pytest.mark.check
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
