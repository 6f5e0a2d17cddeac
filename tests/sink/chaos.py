"""Kills real targets and their sinks under load; `make soak` calls it.

    chaos.py [--rounds 20] [postgres redis kafka webhook backlog patroni sentinel members regions]

In the end the target must have what confman has, every version of every key once and in order,
and nothing of the secrets that were written all along."""
import argparse
import collections
import contextlib
import os
import random
import signal
import sys
import threading
import time

from lib.cluster import Cluster
from lib.consul import consul_node
from lib.node import wait_until
from lib.regions import Federation
from lib.sink_targets import (SECONDS, Kafka, Postgres, Receiver, Redis, Runner, Server, ask, cli,
                              files_with, private_file, put, status_of)
from lib.vault import vault_node

from services import failover_postgres

MARKER = "marker-0b6e41d9"
KEYS = ["app/k%d" % i for i in range(100)]
QUICK = ("--set", "lease_s=2", "--set", "interval_ms=5")


@contextlib.contextmanager
def load(nodes):
    stop = threading.Event()
    ask(nodes[0], "/v1/secrets/db", dict(data=dict(password=MARKER)), "PUT")

    def write():
        while not stop.wait(0.02):
            node = random.choice(nodes)
            changes = [dict(key=key, value="${secret:secret/db#password} %f" % random.random())
                       for key in random.sample(KEYS, 20)]
            with contextlib.suppress(OSError):      # a member is down
                ask(node, "/v1/txn", dict(changes=changes))
                ask(node, "/v1/config/" + changes[0]["key"], method="DELETE")
                if random.random() < 0.1:
                    ask(node, "/v1/secrets/db", dict(data=dict(password=MARKER)), "PUT")

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def poll(condition, what):
    return wait_until(lambda: condition() or time.sleep(0.2), 3 * SECONDS, what)


def catch_up(node):
    revision = put(node, "probe", 0)["revision"]
    poll(lambda: status_of(node, "s").get("revision", 0) >= revision, "the sink catches up")


def stored(node):
    return {("config", "default", item["key"]): (item["version"], item["value"])
            for item in ask(node, "/v1/config?limit=1000")["items"]}


def verify(node, target):
    catch_up(node)
    poll(lambda: target.content() == stored(node), "the contents are equal")
    ask(node, "/v1/txn", dict(changes=[dict(key=key, value="last") for key in KEYS]))
    catch_up(node)
    poll(lambda: target.content() == stored(node), "the contents are equal again")
    versions = collections.defaultdict(list)
    for _, key, version in target.journal():
        versions[key].append(version)
    for (_, _, key), (newest, _) in stored(node).items():
        assert versions[key] == list(range(1, newest + 1)), (key, newest, versions[key])
    assert MARKER in cli(node, "secret", "get", "db")
    if isinstance(target, Receiver):
        private_file(target.folder, "received", str(target.received))
    assert files_with(target.folder, "secret/db#password"), "the search cannot see the data"
    assert not files_with(target.folder, MARKER)
    return "%d versions; equal, no repeats, no gaps, no secret" % sum(map(len, versions.values()))


@contextlib.contextmanager
def sink(node, target, *more):
    with Runner(node, "s", target, *QUICK, *more) as runner:
        try:
            poll(lambda: status_of(node, "s").get("state") == "running", "the sink runs")
            if isinstance(target, Postgres):
                target.keep_journal()
            yield runner
            runner.stop()
        except BaseException:
            print(runner.output()[-3000:])
            raise


def kills(target, rounds, *more):
    with target, vault_node() as node, sink(node, target, *more) as runner:
        with load([node]):
            for _ in range(rounds):
                for victim in (target, runner):
                    catch_up(node)
                    time.sleep(random.random() / 10)    # so that it dies at any step
                    victim.kill()
                    victim.start()
        return "%d kills of it and of its sink; %s" % (rounds, verify(node, target))


def backlog(unused):
    """The target dies while the sink has read ahead."""
    with Redis() as target, vault_node() as node, sink(node, target, "--set", "ttl_s=0"):
        target.kill()
        cli(node, "secret", "put", "db", "password=" + MARKER)
        for i in range(400):
            value = "${secret:secret/db#password} %d" % i
            ask(node, "/v1/txn", dict(changes=[dict(key=key, value=value) for key in KEYS]))
        target.start()
        deaths, key = 0, "config:version:%s:default" % KEYS[0]
        while (seen := target.client.get(key)) != "400":
            wait_until(lambda: target.client.get(key) != seen, SECONDS, "a batch is written")
            target.kill()
            target.start()
            deaths += 1
        return "%d kills; %s" % (deaths, verify(node, target))


class Patroni(Postgres):
    url = None


def patroni(unused):
    target = Patroni()
    os.chmod(target.folder, 0o755)
    with contextlib.ExitStack() as stack:
        stack.callback(target.__exit__)
        node, consul = stack.enter_context(vault_node()), stack.enter_context(consul_node())
        members = [failover_postgres.Member(n, target.folder, consul.consul_port) for n in "ab"]
        for m in members:
            stack.callback(m.process.wait)
            stack.callback(m.process.terminate)
        first = failover_postgres.leader_of(members)
        second = members[members[0] is first]
        target.url = ("postgres://postgres@127.0.0.1:%d,127.0.0.1:%d/postgres"
                      "?target_session_attrs=read-write" % (second.port, first.port))
        stack.enter_context(sink(node, target))
        count = "SELECT count(*) FROM journal"
        poll(lambda: second.sql(count), "the replica follows")
        with load([node]):
            catch_up(node)
            catch_up(node)
            os.kill(int(first.sql("SELECT pid FROM pg_stat_replication")), signal.SIGSTOP)
            put(node, "lost", 1)
            poll(lambda: first.sql(count + " WHERE key = 'lost'") == "1", "the primary has it")
            first.kill()
            assert second.sql(count + " WHERE key = 'lost'") == "0"
            catch_up(node)
        assert second.leads()
        return "a failover that lost commits; " + verify(node, target)


class Sentinel(Redis):
    @property
    def url(self):
        return "redis+sentinel://127.0.0.1:%d/main" % self.port

    def command(self):
        return ["redis-server", private_file(self.folder, "conf", ""), "--sentinel"]


def sentinel(unused):
    with Redis() as first, Redis("--replicaof", "127.0.0.1", str(first.port)) as second, \
            Sentinel() as watcher, vault_node() as node:
        poll(lambda: second.client.info()["master_link_status"] == "up", "the replica follows")
        watcher.client.sentinel_monitor("main", "127.0.0.1", first.port, 1)
        watcher.client.sentinel_set("main", "down-after-milliseconds", 3000)
        poll(lambda: watcher.client.sentinel_slaves("main"), "the sentinel knows the replica")
        with sink(node, watcher, "--set", "ttl_s=0"):
            with load([node]):
                catch_up(node)
                second.client.config_set("masterauth", "stops the replication")
                first.client.client_kill_filter(_type="slave")
                put(node, "lost", 1)
                catch_up(node)
                first.kill()
                assert not second.client.exists("config:lost:default")
                catch_up(node)
            return "a failover that lost writes; " + verify(node, second)


def members(rounds):
    """Sinks inside three members that compact; the one that runs it, or the leader, is killed."""
    with Redis() as target, Folder() as own:
        private_file(own.folder, "s.yaml", "{to: '%s', ttl_s: 0, lease_s: 2}" % target.url)
        key = private_file(own.folder, "key", os.urandom(32).hex())
        with Cluster(3, args=["--sinks", own.folder, "--seal-key-file", key,
                              "--auto-compaction-mode", "revision",
                              "--auto-compaction-retention", "10"]) as cluster:
            catch_up(cluster.leader())
            with load(cluster.running()):
                for i in range(rounds):
                    victim = cluster.leader()
                    if i % 2 == 0:
                        name = poll(lambda: status_of(victim, "s")["runner"], "a runner")
                        victim = next(m for m in cluster.running() if m.name == name)
                    victim.kill()
                    catch_up(cluster.leader())
                    victim.start().wait_ready()
            return "%d kills of members; %s" % (rounds, verify(cluster.leader(), target))


def regions(unused):
    """A sink in a region that is not the home of its configs, also while it is cut off."""
    with Federation(eu=1, us=1) as federation, Redis() as target:
        eu, us = federation.join()
        put(eu.door, "a", {"b": 1})
        with sink(us.door, target):
            put(us.door, "c", 2, change_log="why")
            wanted = stored(eu.door)
            poll(lambda: target.content() == wanted, "the contents are equal")
            assert "why" in target.client.get("config:c:default")
            with federation.without(us):
                target.client.flushall()
                poll(lambda: target.content() == wanted, "it is filled without the home")
        return "equal in another region, also while that is cut off"


class Folder(Server):
    def start(self):
        pass


STORIES = dict(
    postgres=lambda rounds: kills(Postgres(), rounds),
    redis=lambda rounds: kills(Redis(), rounds, "--set", "ttl_s=0"),
    kafka=lambda rounds: kills(Kafka(), rounds, "--set", "kafka.compression.type=none"),
    webhook=lambda rounds: kills(Receiver(), rounds),
    backlog=backlog, patroni=patroni, sentinel=sentinel, members=members, regions=regions)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("stories", nargs="*", default=list(STORIES))
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *unused: sys.exit("terminated"))
    for name in args.stories:
        started = time.monotonic()
        said = STORIES[name](args.rounds)
        print("%-9s %s (%.0f s)" % (name, said, time.monotonic() - started), flush=True)
    print("%d passed, 0 failed" % len(args.stories))


if __name__ == "__main__":
    main()
