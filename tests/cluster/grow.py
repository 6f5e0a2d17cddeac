"""From one member to three and back under load: grow.py [--rounds N] [--seed N].

Members are changed with etcdctl while clients write, swap and read. With one of three stopped, a
voter is refused at once, with a log line that names who is away, and taken when that one is back. A
voter that nobody starts stops nothing. A change that cannot go through is taken back. Two changes
at the same moment, and one right after leadership has moved, are both made. At the end one member
is left that was not there at the beginning, and the history of all must be linearizable.
"""
import argparse
import concurrent.futures
import os
import random
import subprocess

from lib.cluster import Cluster, free_port
from lib.history import PROBE
from lib.node import confman_bin, wait_until
from lib.witness import Witness, show

CLIENTS, WATCHERS, PACE_SECONDS = 6, 2, 0.003


def add(cluster, name):
    """A voter that nobody starts; its id."""
    told = cluster.etcdctl("member", "add", name, "--peer-urls",
                           "http://127.0.0.1:%d" % free_port())
    assert 'ETCD_INITIAL_CLUSTER="' in told, told
    return told.split()[1]


def at_once(*calls):
    with concurrent.futures.ThreadPoolExecutor(len(calls)) as pool:
        return [f.result() for f in [pool.submit(*call) for call in calls]]


def added_again(cluster):
    try:
        return add(cluster, "back")
    except AssertionError as e:
        assert "unhealthy cluster" in str(e), e
        return None


def join(cluster, witness, number):
    m = cluster.join_member(number)
    m.wait_ready()
    m.id = m.status(10).header.member_id
    witness.endpoints[number] = m.endpoint


def leave(cluster, m):
    """It is told so, and ends. Others are asked: who ends may close the connection first."""
    del cluster.members[m.number]
    try:
        cluster.etcdctl("member", "remove", "%x" % m.id)
    except AssertionError:
        cluster.members[m.number] = m   # to be ended with the others
        raise
    m.process.wait(60)
    m.process = None
    m.remove_folder()


def beside_a_dead_one(cluster):
    away = cluster.followers()[0]
    away.kill()
    refusal = ""
    try:
        add(cluster, "refused")
    except AssertionError as e:
        refusal = str(e)
    assert refusal.rstrip().endswith("Error: etcdserver: unhealthy cluster"), refusal
    assert any("member %x " % away.id in m.log() for m in cluster.running()), "who is away"
    away.start()
    away.wait_ready()
    guest = wait_until(lambda: added_again(cluster), 30, "a voter is taken")
    cluster.etcdctl("member", "remove", guest)


def is_stuck(cluster, halted, gone):
    """A member is removed, and one who has to agree does not answer any more; unless the leader has
    noticed, and refuses."""
    halted.pause()
    try:
        cluster.etcdctl("--command-timeout=1s", "member", "remove", "%x" % gone.id)
    except AssertionError as e:
        if "unhealthy cluster" not in str(e):
            return True
        halted.resume()
        return False
    raise AssertionError("removed without a majority")


def taken_back(cluster):
    leader, (halted, gone) = cluster.leader(), cluster.followers()
    wait_until(lambda: is_stuck(cluster, halted, gone), 30, "a change cannot go through")
    subprocess.run([confman_bin(), "member", "cancel", "--endpoint", leader.endpoint], check=True)
    cluster.etcdctl("put", PROBE, "without the one who is halted")
    halted.resume()
    assert "%x" % gone.id in cluster.etcdctl("member", "list")


def two_at_once(cluster):
    guests = at_once((add, cluster, "a"), (add, cluster, "b"))
    at_once(*((cluster.etcdctl, "member", "remove", guest) for guest in guests))


def right_after_a_move(cluster):
    follower = cluster.followers()[0]
    cluster.etcdctl("move-leader", "%x" % follower.id)
    assert follower.status(10).leader == follower.id
    cluster.etcdctl("member", "remove", add(cluster, "after"))


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 31))
    options = parser.parse_args()
    with Cluster(1, "confman") as cluster:
        witness = Witness(cluster, options.seed, CLIENTS, WATCHERS, PACE_SECONDS).start()
        newest = 1
        for _ in range(options.rounds):
            for _ in range(2):
                newest += 1
                join(cluster, witness, newest)
            beside_a_dead_one(cluster)
            taken_back(cluster)
            two_at_once(cluster)
            right_after_a_move(cluster)
            leave(cluster, cluster.leader())
            leave(cluster, min(cluster.members.values(), key=lambda m: m.number))
        witness.stop()
        good = show("grow", cluster, witness.verify(), ", seed %d" % options.seed)
    os._exit(0 if good else 1)


if __name__ == "__main__":
    main()
