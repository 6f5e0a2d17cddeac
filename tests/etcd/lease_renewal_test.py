"""A leader renews a lease only after a quorum has confirmed that it still leads."""
import contextlib
import time

import grpc
import pytest

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.node import confman_only, wait_until

pytestmark = pytest.mark.cluster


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
