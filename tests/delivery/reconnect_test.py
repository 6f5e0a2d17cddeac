"""The delay that a member gives its clients for their next connection."""
import json

from lib.cluster import Cluster
from lib.node import confman_only

CLIENTS = 60


@confman_only
def test_the_delays_let_each_other_member_admit_clients_at_the_full_rate():
    with Cluster(3, args=("--subscribe-rate", str(CLIENTS))) as cluster:
        member, streams = cluster.leader(), []

        def welcome():
            streams.append(member.rest.send("GET", "subscribe?prefix=a/"))
            lines = streams[-1].connection.getresponse()
            streams.append(lines)
            return json.loads(next(line for line in lines if line.startswith(b"data:"))[5:])

        cluster.settle()
        told = [welcome() for _ in range(CLIENTS)]
        for stream in streams:
            stream.close()
        assert max(w["reconnect_ms"] * len(w["endpoints"]) for w in told) <= 1000
