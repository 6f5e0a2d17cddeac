"""Three regions of three members over an emulated WAN, with mutual TLS: region_wan.py. Needs root.

Round trips are 80, 150 and 180 ms. It measures how long a write takes to be seen elsewhere, and
cuts links while all regions write. Then it cuts one region off, asks it what only it has, and kills
it: the acknowledged writes that are lost must be the ones it named. The region returns from its
disks, and once more with empty ones. `region_wan.py quorum` only measures GLOBAL_QUORUM, and
`region_wan.py latency` that and the replication lag.
"""
import contextlib
import itertools
import json
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

import grpc

from lib import wan
from lib.cluster import Member
from lib.etcd_api import pb
from lib.node import confman_bin
from lib.regions import PATIENCE, eventually, shared

ONE_WAY_MS = {("eu", "us"): 40, ("us", "ap"): 75, ("eu", "ap"): 90}
NAMES = ("eu", "us", "ap")
HOSTS = {"%s%d" % (name, i): name for name in NAMES for i in (1, 2, 3)}
LAG_SAMPLES, PACE_SECONDS = 300, 0.005


class Host(Member):
    def __init__(self, net, name, tls):
        super().__init__("confman", int(name[-1]), args=tls)
        self.net, self.name = net, name

    @property
    def endpoint(self):
        return self.net.address(self.name) + ":2379"

    @property
    def peer(self):
        return self.net.address(self.name) + ":2380"

    def command(self):
        first = ",".join("%s=%s:2380" % (h, self.net.address(h))
                         for h in self.net.hosts(HOSTS[self.name]))
        return [*self.net.inside(self.name), confman_bin(), "server", "--name", self.name,
                "--data-dir", self.data, "--listen", self.endpoint, "--initial-cluster", first,
                "--allow-insecure-listen", *self.args]

    def get(self, path):
        with urllib.request.urlopen(self.url + "/v1/" + path, timeout=PATIENCE) as answer:
            return json.load(answer)

    def region(self, *words):
        subprocess.run([confman_bin(), "region", *words, "--endpoint", self.endpoint,
                        "--timeout", str(PATIENCE)], check=True, stdout=subprocess.DEVNULL)


def certificate(net, folder):
    cert, key = folder + "/cert.pem", folder + "/key.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", key,
                    "-out", cert, "-subj", "/CN=peer", "-addext",
                    "subjectAltName=" + ",".join("IP:" + net.address(h) for h in HOSTS)],
                   check=True, capture_output=True)
    return ["--peer-cert-file", cert, "--peer-key-file", key, "--peer-trusted-ca-file", cert]


class Run:
    def __init__(self, net, hosts):
        self.net, self.hosts = net, hosts
        self.acknowledged = {}      # key: when
        self.numbers = itertools.count()

    def of(self, *names):
        return [h for h in self.hosts if HOSTS[h.name] in names]

    def door(self, name):
        return self.of(name)[0]

    def start(self, *names):
        for h in [h.start() for h in self.of(*names)]:
            h.wait_ready()

    def add(self, name):
        self.door("eu").region("add", name, "--peer", ",".join(h.peer for h in self.of(name)))

    def settle(self, *names):
        """The shared keys, once those regions have the same."""
        def same():
            views = [self.door(name).get("regions") for name in names]
            return all(v["groups"] == views[0]["groups"] and v["epoch"] == views[0]["epoch"]
                       and [r["state"] for r in v["regions"]].count("up") == len(names)
                       for v in views)
        eventually(same, "%s agree" % (names,))
        contents = [shared(h) for h in self.of(*names)]
        assert all(c == contents[0] for c in contents), "equal vectors, different keys"
        return set(contents[0])

    def write(self, name, stop, pace):
        with contextlib.closing(self.door(name).api()) as api:
            while not stop.wait(pace):
                key = "%s-%d" % (name, next(self.numbers))
                with contextlib.suppress(grpc.RpcError):
                    api.Put(pb.PutRequest(key=b"r/" + key.encode(), value=b"v"), timeout=10)
                    self.acknowledged[key] = time.monotonic()

    @contextlib.contextmanager
    def writing(self, *names, pace=4 * PACE_SECONDS):
        stop = threading.Event()
        writers = [threading.Thread(target=self.write, args=(n, stop, pace)) for n in names]
        for w in writers:
            w.start()
        try:
            yield
        finally:
            stop.set()
            for w in writers:
                w.join()

    def each_writes(self, count):
        begin = len(self.acknowledged)
        for name in NAMES:
            eventually(lambda: sum(k[:2] == name for k in list(self.acknowledged)[begin:]) >= count,
                       name + " goes on writing")

    def lag(self, source, target):
        """From a write's answer in one region to its event at a watcher in the other."""
        seen = {}
        watch = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"r/", range_end=b"r0"))
        with contextlib.closing(self.door(target).api()) as api:
            answers = api.Watch(iter([watch]), timeout=PATIENCE)
            next(answers)
            with self.writing(source, pace=PACE_SECONDS):
                while len(seen) < LAG_SAMPLES:
                    for event in next(answers).events:
                        seen[event.kv.key.decode()[2:]] = time.monotonic()
        ms = [1000 * (at - self.acknowledged[k]) for k, at in seen.items()
              if k in self.acknowledged]
        print("lag %s to %s, %d ms one way: median %.1f ms, 99th percentile %.1f ms" % (
            source, target, ONE_WAY_MS[source, target], statistics.median(ms),
            statistics.quantiles(ms, n=100)[-1]))
        self.settle(*NAMES)

    def quorum(self):
        """Through every member, while the other regions write another key of the group."""
        level = [("consistency", "GLOBAL_QUORUM")]
        for name in NAMES:
            took = {"write": [], "read": []}
            with self.writing(*(n for n in NAMES if n != name), pace=0.05):
                for host in self.of(name):
                    with contextlib.closing(host.api()) as api:
                        for kind, call, request in [
                                ("write", api.Put, pb.PutRequest(key=b"r/quorum")),
                                ("read", api.Range, pb.RangeRequest(key=b"r/quorum"))] * 7:
                            began = time.monotonic()
                            call(request, metadata=level, timeout=PATIENCE)
                            took[kind].append(1000 * (time.monotonic() - began))
            near = 2 * min(ms for pair, ms in ONE_WAY_MS.items() if name in pair)
            print("GLOBAL_QUORUM in %s, %d ms from the median region" % (name, near))
            for kind, ms in took.items():
                print("  %s: median %.0f ms, from %.0f to %.0f" % (
                    kind, statistics.median(ms), min(ms), max(ms)))

    def cuts(self):
        with self.writing(*NAMES):
            for fault in (lambda: self.net.cut("eu", "ap"),
                          lambda: self.net.cut("us", "eu", both=False),
                          lambda: [self.net.cut(*pair) for pair in ONE_WAY_MS],
                          lambda: [self.net.lose(*pair, 0.02) for pair in ONE_WAY_MS]):
                fault()
                self.each_writes(150)
                self.net.heal()
                self.each_writes(50)
        assert self.settle(*NAMES) >= set(self.acknowledged), "a write is lost"
        print("cuts: all %d acknowledged writes are on all nine members" % len(self.acknowledged))

    def lose_ap(self, under_load):
        """A write that arrived while its confirmation was cut off is named, though it is safe."""
        before = set(self.acknowledged)
        eventually(lambda: not self.door("ap").get("regions/ap:what-if-lost")["records"])
        with self.writing(*NAMES if under_load else ()):
            self.each_writes(30 if under_load else 0)
            self.net.cut("ap", "eu")
            self.net.cut("ap", "us")
        with self.writing(*NAMES):
            self.each_writes(100)
        answer = self.door("ap").get("regions/ap:what-if-lost?limit=10000")
        named = {w["key"][2:] for w in answer["writes"]} & set(self.acknowledged)
        for h in self.of("ap"):
            h.kill()
        self.door("eu").region("remove", "ap", "--force")
        lost = set(self.acknowledged) - before - self.settle("eu", "us")
        print("ap cut off %s and killed: %d writes named, %d lost" % (
            "under load" if under_load else "at rest", len(named), len(lost)))
        assert answer["complete"] and lost and (lost <= named if under_load else lost == named)
        self.net.heal()
        return lost

    def return_from_disk(self, lost):
        self.start("ap")
        eventually(lambda: "removed" in [a["kind"] for a in
                                         self.door("ap").get("regions")["alarms"]])
        self.door("ap").region("rejoin")
        assert self.settle(*NAMES).isdisjoint(lost)
        review = {c["key"][2:] for c in self.door("ap").get("conflicts?limit=1000")["items"]}
        assert review >= lost, lost - review
        print("ap is back from its disks: its %d lost writes are among the conflicts" % len(lost))

    def return_empty(self):
        for h in self.of("ap"):
            h.wipe()
        self.start("ap")
        with self.writing("eu", "us"):
            self.add("ap")
        print("ap is back with empty disks: %d keys on all members" % len(self.settle(*NAMES)))

    def join(self):
        self.start(*NAMES)
        for name in NAMES:
            self.add(name)
        self.door("eu").region("share", "r/", "replicated")
        self.settle(*NAMES)
        return self

    def latency(self):
        for pair in ONE_WAY_MS:
            self.lag(*pair)
        self.quorum()

    def everything(self):
        self.latency()
        self.cuts()
        self.return_from_disk(self.lose_ap(under_load=False))
        self.lose_ap(under_load=True)
        self.return_empty()


def main(scenario):
    wan.isolate()
    with contextlib.ExitStack() as stack:
        net = stack.enter_context(wan.Wan(HOSTS, ONE_WAY_MS))
        tls = certificate(net, stack.enter_context(tempfile.TemporaryDirectory()))
        hosts = [stack.enter_context(contextlib.closing(Host(net, h, tls))) for h in HOSTS]
        try:
            scenario(Run(net, hosts).join())
        except Exception:
            print("".join("%s:\n%s" % (h.name, h.log_tail()) for h in hosts))
            raise
    print("1 passed, 0 failed")


if __name__ == "__main__":
    main({"quorum": Run.quorum, "latency": Run.latency, "": Run.everything}["".join(sys.argv[1:])])
