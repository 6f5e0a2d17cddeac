#!/usr/bin/python3
"""One server with much in it: keys, flags, permissions.

    tests/perf/large.py [--only keys,freed,flags,rights] [--keys N] [--flags N] [--ranges N]
                        [--runs N]

keys    memory a key of 32 + 256 bytes; the start from a checkpoint, and after kill -9
freed   memory that is left when all keys are deleted and compacted, and a reader's waits
flags   all values of one environment by OFREP, and of two in turn
rights  the next request of a user with many ranges after a change of users or roles

CONFMAN_BIN chooses the build; `make build/release/perf` makes the load generator.
"""
import argparse
import collections
import http.client
import json
import re
import statistics
import time

from stall import TARGETING, Cluster, load, pb


def say(**fields):
    print(" ".join("%s=%s" % (k, "%.2f" % v if isinstance(v, float) else v)
                   for k, v in fields.items()), flush=True)


def cpu_ms(member):
    """Of the thread that began the process."""
    with open("/proc/%d/schedstat" % member.process.pid, encoding="ascii") as f:
        return int(f.read().split()[0]) / 1e6


def restart(member, runs):
    """Medians of the seconds until it is ready, and of its core thread's CPU by then."""
    took = []
    for _ in range(runs):
        began = time.monotonic()
        member.start()
        while not member.ready():
            time.sleep(0.005)
        took.append((time.monotonic() - began, cpu_ms(member) / 1000))
        rss = member.memory_kib()
        member.kill()
    start_s, cpu_s = map(statistics.median, zip(*took))
    with open(member.log_path, encoding="utf-8") as log:
        replayed = re.findall(r"log_entries=(\d+)", log.read())[-1]
    return {"start_s": start_s, "cpu_s": cpu_s, "rss_mb": rss >> 10, "replayed": replayed}


def keys(member, options):
    before = member.memory_kib()
    load(member, "fill", "--fill", options.keys, "-c", 8, "-s", 32)
    say(keys=options.keys, bytes_a_key=(member.memory_kib() - before) * 1024 // options.keys,
        in_the_store=member.status(10).dbSize // options.keys)
    member.kill()
    killed = restart(member, options.runs)
    say(after="kill", **killed)
    member.start().wait_ready(120)
    member.process.terminate()
    member.process.wait()
    member.process = None
    stopped = restart(member, options.runs)
    say(after="stop", **stopped)
    say(kill_to_stop=killed["start_s"] / stopped["start_s"])


def freed(member, options):
    api = member.api()
    for value_bytes, count in ((256, options.keys), (8000, options.keys // 25)):
        before = member.memory_kib()
        load(member, "fill", "--fill", count, "--value-bytes", value_bytes, "-c", 8, "-s", 32)
        full = member.memory_kib()
        api.DeleteRange(pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
        revision = api.Put(pb.PutRequest(key=b"x")).header.revision
        api.Compact(pb.CompactionRequest(revision=revision))
        waits, busy, end = [], [], time.monotonic() + 4
        while time.monotonic() < end:
            if len(waits) % 100 == 0 and member.status(10).dbSize > 16 << 20:
                end = time.monotonic() + 4  # a checkpoint holds the compaction up
            began, cpu = time.monotonic(), cpu_ms(member)
            api.Range(pb.RangeRequest(key=b"x", serializable=True))
            waits.append((time.monotonic() - began) * 1000)
            busy.append(cpu_ms(member) - cpu)
            time.sleep(0.002)
        say(keys=count, value_bytes=value_bytes, before_mb=before >> 10, full_mb=full >> 10,
            left_mb=member.memory_kib() >> 10, read_p99_ms=sorted(waits)[len(waits) * 99 // 100],
            read_worst_ms=max(waits), most_cpu_in_a_read_ms=max(busy))


def all_values(member, connection, environments, rounds):
    """Each request has a context of its own, so no answer is shared."""
    took, compiled, cpu = [], member.metrics()["confman_flags_compiled_total"], cpu_ms(member)
    for i in range(rounds):
        body = json.dumps({"context": {"targetingKey": "u%d" % time.time_ns(), "plan": "gold"}})
        began = time.monotonic()
        connection.request("POST", "/ofrep/v1/evaluate/flags?environment=" +
                           environments[i % len(environments)], body)
        answer = connection.getresponse()
        answer.read()
        took.append((time.monotonic() - began) * 1000)
        assert answer.status == 200, answer.status
    return {"median_ms": statistics.median(took), "cpu_ms": (cpu_ms(member) - cpu) / rounds,
            "compiled": int(member.metrics()["confman_flags_compiled_total"] - compiled)}


def flags(member, options):
    api, connection = member.api(), http.client.HTTPConnection("127.0.0.1", member.port)
    for environment, targeting in (("a", TARGETING), ("b", TARGETING),
                                   ("split", {"fractional": [["on", 25], ["off", 75]]})):
        flag = json.dumps({"state": "ENABLED", "variants": {"on": True, "off": False},
                           "defaultVariant": "off", "targeting": targeting}).encode()
        for first in range(0, options.flags, 100):
            txn = pb.TxnRequest()
            for i in range(first, min(first + 100, options.flags)):
                put = txn.success.add().request_put
                put.key, put.value = b"confman/flag/%s/f%05d" % (environment.encode(), i), flag
            api.Txn(txn)
    for environments in (["a"], ["a", "b"], ["split"]):
        before = member.memory_kib()
        first = all_values(member, connection, environments, len(environments))
        say(flags=options.flags, environments=",".join(environments), first_ms=first["median_ms"],
            **all_values(member, connection, environments, 200),
            more_mb=(member.memory_kib() - before) >> 10)


def rights(member, options):
    """The user's ranges stand in 10 roles, and alternate between them."""
    api, calls = member.api(), collections.deque()

    def auth(method, message, token=None):
        call = api.channel.unary_unary("/etcdserverpb.Auth/" + method)
        return call.future(message.SerializeToString(), metadata=token and [("token", token)])

    def login(user):
        answer = auth("Authenticate", pb.AuthenticateRequest(name=user, password="secret")).result()
        return pb.AuthenticateResponse.FromString(answer).token

    def grant(i):
        return pb.AuthRoleGrantPermissionRequest(name="r%d" % (i % 10), perm={
            "permType": 2, "key": b"p/%07d/" % i, "range_end": b"p/%07d0" % i})

    for user in ("root", "many"):
        auth("UserAdd", pb.AuthUserAddRequest(name=user, password="secret")).result()
    for role in ("root", *("r%d" % i for i in range(11))):
        auth("RoleAdd", pb.AuthRoleAddRequest(name=role)).result()
    for user, role in (("root", "root"), *(("many", "r%d" % i) for i in range(10))):
        auth("UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role)).result()
    for i in range(options.ranges):
        calls.append(auth("RoleGrantPermission", grant(i)))
        while len(calls) > (64 if i + 1 < options.ranges else 0):
            calls.popleft().result()
    auth("AuthEnable", pb.AuthEnableRequest()).result()
    root, many = login("root"), [("token", login("many"))]
    api.Range(pb.RangeRequest(key=b"p/0000000/a"), metadata=many)
    for name, method, message in (
            ("another_user", "UserAdd", lambda i: pb.AuthUserAddRequest(
                name="u%d" % i, options={"no_password": True})),
            ("own_role", "RoleGrantPermission", lambda i: grant(options.ranges + i))):
        took = []
        for i in range(options.runs):
            auth(method, message(i), root).result()
            began, cpu = time.monotonic(), cpu_ms(member)
            api.Range(pb.RangeRequest(key=b"p/0000000/a"), metadata=many)
            took.append(((time.monotonic() - began) * 1000, cpu_ms(member) - cpu))
        next_ms, cpu = map(statistics.median, zip(*took))
        say(ranges=options.ranges, changed=name, next_request_ms=next_ms, cpu_ms=cpu)


def main():
    parts = {f.__name__: f for f in (keys, freed, flags, rights)}
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("--only", default=",".join(parts))
    parser.add_argument("--keys", type=int, default=1000000)
    parser.add_argument("--flags", type=int, default=10000)
    parser.add_argument("--ranges", type=int, default=100000)
    parser.add_argument("--runs", type=int, default=5)
    options = parser.parse_args()
    for name in options.only.split(","):
        cluster = Cluster(1)
        try:
            parts[name](cluster.start().leader(), options)
        finally:
            for m in cluster.members.values():
                if m.process:
                    m.kill()
                m.remove_folder()


if __name__ == "__main__":
    main()
