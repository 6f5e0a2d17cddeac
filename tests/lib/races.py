"""Has writes planned before an earlier write has been applied."""
import contextlib

from lib.cluster import Cluster
from lib.hung_disk import hung_disk
from lib.node import wait_until


@contextlib.contextmanager
def server(*args):
    # The election timeout also determines how long a proposal waits for the disk.
    with Cluster(1, args=["--election-timeout-ms", "50000", *args]) as cluster:
        yield cluster.leader()


def http(member, method, path, body=None, status=200):
    return member.rest.expect(status, method, path, body).parsed


def race(member, *requests):
    """Has the requests proposed in order before any is applied, and returns their statuses."""
    def pending():
        return member.metrics()["etcd_server_proposals_pending"]
    sent = []
    wait_until(lambda: not pending(), 60, "no write is pending")
    with hung_disk(member):
        for method, path, body in requests:
            sent.append(member.rest.send(method, path, body))
            wait_until(lambda: pending() >= len(sent), 60, "the request is proposed")
    return [request.result()[0] for request in sent]
