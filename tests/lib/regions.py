"""Clusters on this machine that are joined as regions, with a proxy between them that can cut."""
import contextlib
import datetime
import os
import subprocess
import tempfile
import time

from lib.cluster import TOKEN, Member, free_port
from lib.etcd_api import pb
from lib.http_client import Http
from lib.node import confman_bin, wait_until
from lib.proxy import Proxy

PATIENCE = 90   # seconds


def eventually(condition, what="the condition holds"):
    return wait_until(condition, PATIENCE, what)


def request(port, method, path, body=None, headers=None):
    """Sends text as it is, and no content type unless the headers have one."""
    body = body.encode() if isinstance(body, str) else body
    untyped = Http(port).using(headers={"content-type": None}, seconds=PATIENCE)
    return untyped.ask(method, path, body, headers=headers)


def wait_for_next_millisecond():
    """Regions order concurrent writes by their millisecond, and break a tie by a random ID. After
    this wait, a test's next write is the later one in every region."""
    started_ms = time.time_ns() // 10 ** 6
    while time.time_ns() // 10 ** 6 == started_ms:
        time.sleep(0.0002)


def now() -> str:
    """Returns a time that is after all earlier writes, and before all later ones."""
    wait_for_next_millisecond()
    at = datetime.datetime.now(datetime.timezone.utc)
    wait_for_next_millisecond()
    return at.isoformat(timespec="milliseconds").replace("+00:00", "Z")


class Region:
    """One cluster. Requests go to its member `door`."""

    def __init__(self, name, numbers, proxy, args):
        self.name, self.headers = name, {}
        self.consul, self.dns, self.vault = free_port(), free_port(), free_port()
        self.members = [Member("confman", n, proxied=True, args=args) for n in numbers]
        self.door = self.members[0]
        self.door.args += ["--listen-consul", "127.0.0.1:%d" % self.consul,
                           "--vault-listen", "127.0.0.1:%d" % self.vault,
                           "--listen-dns", "127.0.0.1:%d" % self.dns]
        self.peers = [m.peer for m in self.members]
        for m in self.members:
            m.first_members, m.proxy = [(x.name, x.peer) for x in self.members], proxy
            proxy.tell("route", m.number, m.known_port, m.peer_port)

    def ask(self, method, path, body=None, **headers):
        headers = {k.replace("_", "-"): v for k, v in {**self.headers, **headers}.items() if v}
        answer = request(self.door.port, method, "/v1/" + path, body, headers)
        if method != "GET":
            wait_for_next_millisecond()
        return answer

    def do(self, method, path, body=None, **headers):
        a = self.ask(method, path, body, **headers)
        assert a.status < 300, (self.name, method, path, a)
        return a

    def get(self, path, **headers):
        return self.do("GET", path, **headers).json

    def sees(self, key, value):
        eventually(lambda: self.ask("GET", "keys/" + key).body == value.encode(),
                   "%s has %s = %s" % (self.name, key, value))

    def count(self, prefix):
        """Returns the number of keys below the prefix, which may be one of the server's own."""
        key = prefix.encode()
        with contextlib.closing(self.door.api()) as api:
            return api.Range(pb.RangeRequest(key=key, range_end=key + b"\xff"), timeout=60).count

    def cli(self, *words, status=0):
        done = subprocess.run([confman_bin(), *words, "--endpoint", self.door.endpoint,
                               "--timeout", str(PATIENCE)], capture_output=True, text=True)
        assert done.returncode == status, (words, done.returncode, done.stdout, done.stderr)
        return done.stdout + done.stderr


class Federation(contextlib.ExitStack):
    """Federation(eu=1, us=3) starts clusters of so many members; join() makes regions of them."""

    def __init__(self, args=(), sealed=False, **sizes):
        super().__init__()
        self.folder = self.enter_context(tempfile.TemporaryDirectory())
        self.proxy = self.enter_context(contextlib.closing(Proxy()))
        key = os.path.join(self.folder, "seal.key")
        with open(os.open(key, os.O_CREAT | os.O_WRONLY, 0o600), "w") as f:
            f.write(os.urandom(32).hex())
        args = ["--bcrypt-cost", "4", *args] + ([] if sealed else ["--seal-key-file", key])
        self.regions = [Region(name, range(10 * i + 1, 10 * i + 1 + n), self.proxy, args)
                        for i, (name, n) in enumerate(sizes.items())]
        self.members = [m for r in self.regions for m in r.members]
        for m in self.members:
            self.callback(m.start().close)

    def ready(self):
        for m in self.members:
            m.wait_ready(PATIENCE)
        return self.regions

    def join(self, fenced=False):
        """Most tests make two homes write at once, so they turn off the default of fencing."""
        for r in self.ready():
            self.regions[0].cli("region", "add", r.name, "--peer", ",".join(r.peers))
            if r is self.regions[0] and not fenced and \
                    r.get("regions").get("failover", {}).get("mode") == "manual":
                r.do("POST", "regions:failover-mode", dict(mode="unfenced"))
        # Leaders write these keys on their own, which would disturb a test that counts writes.
        if all(r.get("cluster")["level"] >= 33 for r in self.regions):
            eventually(lambda: self.regions[0].count("confman/migrated"), "the key is written")
            eventually(lambda: all(r.count("confman/timeline/seen/region/") == len(self.regions)
                                   for r in self.regions), "each region has noted the others")
        self.settle()
        return self.regions

    def settle(self):
        """Until all regions are up and have applied the same."""
        def same():
            views = [r.get("regions") for r in self.regions]
            return all(v["epoch"] == views[0]["epoch"] and v["groups"][0] == views[0]["groups"][0]
                       and all(r["state"] == "up" and (r["self"] or r["connected"])
                               for r in v["regions"]) for v in views)
        eventually(same, "the regions agree")

    def restore_elsewhere(self, backup, *flags, number=31):
        """Starts a new cluster from a backup of the region eu, and returns it."""
        copy = Region("eu", [number], self.proxy,
                      ["--seal-key-file", self.folder + "/seal.key", *flags])
        m = copy.door
        self.callback(m.close)
        subprocess.run([confman_bin(), "snapshot", "restore", backup, "--data-dir", m.data,
                        "--name", m.name, "--initial-cluster", "%s=%s" % (m.name, m.peer),
                        "--initial-cluster-token", TOKEN], check=True, capture_output=True)
        m.start().wait_ready(PATIENCE)
        return copy

    @contextlib.contextmanager
    def without(self, region):
        """The region and the others do not hear each other meanwhile."""
        for a in region.members:
            for b in set(self.members) - set(region.members):
                self.proxy.tell("cut", a.number, b.number)
                self.proxy.tell("cut", b.number, a.number)
        try:
            yield
        finally:
            self.proxy.tell("heal")
        self.settle()


SESSION = "x-confman-session"


def shared(member):
    with contextlib.closing(member.api()) as api:
        found = api.Range(pb.RangeRequest(key=b"r/", range_end=b"r0"), timeout=60)
    return {kv.key.decode()[2:]: kv.value.decode() for kv in found.kvs}
