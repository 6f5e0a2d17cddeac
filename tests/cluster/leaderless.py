"""What a node without a leader says: leaderless.py [--target etcd].

Two of three members are killed. The third still serves what needs no leader, and tells those who
asked to be told ("hasleader") that there is none, but not before an election would be over: a watch
that begins just after the leader's death is taken as one that was open before.
"""
import argparse
import os
import queue

import grpc

from lib.cluster import Cluster, target
from lib.etcd_api import pb
from lib.node import wait_until

TOLD = ("UNAVAILABLE", "etcdserver: no leader")
HAS_LEADER = (("hasleader", "true"),)
WATCH_SECONDS = 120     # the deadline of a stream that is never ended


def refused(call):
    """(code, text), or None."""
    try:
        call()
        return None
    except grpc.RpcError as e:
        return e.code().name, e.details()


def watch(api, metadata):
    """A stream with one watcher, created."""
    asks = queue.SimpleQueue()
    asks.put(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k")))
    stream = api.Watch(iter(asks.get, None), metadata=metadata, timeout=WATCH_SECONDS)
    assert next(stream).created
    return asks, stream


def ending(stream):
    return refused(lambda: next(stream))


def faults_of(left, others):
    api = left.api()
    api.Put(pb.PutRequest(key=b"k", value=b"v"), timeout=5)
    wait_until(lambda: api.Range(pb.RangeRequest(key=b"k", serializable=True)).count, 5, "applied")
    _, told = watch(api, HAS_LEADER)
    asks, untold = watch(api, ())
    for m in others:
        m.kill()
    wait_until(lambda: left.status().leader == 0, 10, "it knows no leader")
    faults = []
    late = None
    if target() != "etcd":      # which itself learns of the death only when an election is due
        _, late = watch(api, HAS_LEADER)
    get = pb.RangeRequest(key=b"k", serializable=True)
    if api.Range(get, timeout=5).count != 1:
        faults.append("a serializable read does not find what was written")
    put = pb.PutRequest(key=b"k", value=b"w")
    answer = refused(lambda: api.Put(put, timeout=5, metadata=HAS_LEADER))
    if answer != TOLD:
        faults.append("a put that needs a leader: %s" % (answer,))
    answer = ending(told)
    if answer != TOLD:
        faults.append("a watch that needs a leader: %s" % (answer,))
    if late and ending(late) != TOLD:
        faults.append("a watch that was opened without a leader, and needs one, was not told")
    for m in others:
        m.start()
    wait_until(lambda: refused(lambda: api.Put(put, timeout=2)) is None, 30, "writes again")
    if not next(untold).events:
        faults.append("a watch that needs no leader did not go on")
    # Two members are a quorum, so the third may still be starting and not yet handle SIGTERM.
    for m in others:
        m.wait_ready()
    asks.put(None)
    api.close()
    return faults


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--target")
    options = parser.parse_args()
    if options.target:
        os.environ["CONFMAN_TARGET"] = options.target
    with Cluster(3) as cluster:
        cluster.leader()
        left, *others = cluster.members.values()
        faults = faults_of(left, others)
    for fault in faults:
        print("%s: %s" % (target(), fault))
    print("%d passed, %d failed" % (not faults, bool(faults)))
    raise SystemExit(bool(faults))


if __name__ == "__main__":
    main()
