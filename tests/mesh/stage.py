"""What the stories of the mesh run on: three members, sidecars, and programs that call."""
import collections
import contextlib
import http.client
import math
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest

from lib.cluster import Cluster, free_port
from lib.mesh_kit import Api, seal_options
from lib.node import ROOT, confman_bin, make_certificate

HERE = pathlib.Path(__file__).resolve().parent

PEERS = pathlib.Path(os.environ.get("MESH_PEERS", ROOT + "/build/mesh-peers"))
APP, RPC = [sys.executable, HERE / "app.py"], [PEERS / "v/bin/python", HERE / "rpc.py"]
CLIENTS = dict(python=RPC + ["call"], go=[PEERS / "go/call"], node=["node", HERE / "call.js"])
SUBSETS = dict(v1=dict(tag="v1"), v2=dict(tag="v2"))
PLAIN = {k: v for k, v in os.environ.items() if not k.lower().endswith("_proxy")}


def get(to, path="/", **headers):
    """to: a port, or an open connection."""
    link = http.client.HTTPConnection("127.0.0.1", to, timeout=60) if isinstance(to, int) else to
    try:
        link.request("GET", path, headers={k.replace("_", "-"): v for k, v in headers.items()})
        answer = link.getresponse()
        return answer.status, answer.read().decode()
    except (OSError, http.client.HTTPException) as e:
        return 0, repr(e)
    finally:
        if link is not to:
            link.close()


def listens(port):
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", port)) == 0


class Process:
    def __init__(self, name, folder, command, **env):
        self.name, self.command, self.env = name, [str(w) for w in command], dict(PLAIN, **env)
        self.out, self.log = folder / (name + ".out"), folder / (name + ".log")
        self.start()

    def start(self):
        with self.out.open("w") as out, self.log.open("a") as log:
            self.popen = subprocess.Popen(self.command, env=self.env, stdout=out, stderr=log)

    def lines(self):
        return self.out.read_text().split("\n")[:-1]

    def stop(self):
        self.popen.terminate()
        self.popen.wait(120)

    def children(self, word):
        pid = self.popen.pid
        return [int(c) for c in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
                if word in pathlib.Path(f"/proc/{c}/cmdline").read_text()]


def megabytes(pid):
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"VmRSS:\s*(\d+)", status)[1]) >> 10


def metric(sidecar, name):
    """The sum of Envoy's series whose line has this text."""
    lines = get(sidecar.status, "/metrics")[1].splitlines()
    return sum(int(line.split()[-1]) for line in lines if name in line and line[0] != "#")


class Mesh(unittest.TestCase):
    envoy = PEERS / "v/bin/envoy"

    @classmethod
    def setUpClass(cls):
        subprocess.run([HERE / "peers.sh", PEERS], check=True)

    def begin(self, ttl_s=86400, before=(), args=()):
        """before: words in front of the members' command. args: further parameters."""
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="confman-mesh-"))
        self.processes = []
        self.cert, key = make_certificate(self.folder)
        self.cluster = Cluster(3, args=["--cert-file", self.cert, "--key-file", key,
                                        *seal_options(self.folder), *args])
        self.members = list(self.cluster.members.values())
        self.addCleanup(self.end)
        for m in self.members:
            m.cert = self.cert
            m.command = [*before, *m.command()].copy
            m.start()
        for m in self.members:
            m.wait_ready()
        self.api = Api(self.members[0])
        self.until(lambda: self.api.cli("mesh", "init", "--ttl", str(ttl_s)).returncode == 0)
        self.api.enable_auth()
        self.api.configure("callers", "*", allow=[{"from": ["default/*"]}])
        print("\n" + self._testMethodName, flush=True)

    def end_processes(self):
        for p in self.processes:
            for number in (signal.SIGCONT, signal.SIGTERM, signal.SIGINT):
                p.popen.send_signal(number)
        for p in self.processes:
            p.popen.wait(120)

    def end(self):
        self.end_processes()
        codes = [m.stop() for m in self.members]
        logs = self.logs()
        for folder in [self.folder] + [m.folder for m in self.members]:
            shutil.rmtree(folder)
        self.assertEqual(codes, [0, 0, 0])
        self.assertNotIn("Sanitizer", logs)

    def logs(self):
        return "".join(f"\n== {p.name} {p.lines()[-1:]}\n{p.log.read_text()[-1200:]}"
                       for p in self.processes)

    def until(self, condition, seconds=90):
        end = time.monotonic() + seconds
        while not (value := condition()):
            if time.monotonic() > end:
                self.fail("not in time" + self.logs())
            time.sleep(0.1)
        return value

    def spawn(self, name, command, **env):
        self.processes.append(Process(f"{name}-{len(self.processes)}", self.folder, command, **env))
        return self.processes[-1]

    def join(self, verb, service, *more):
        folder = self.folder / f"{service}{len(self.processes)}"
        token = self.api.cli("mesh", "admit", service, check=True).stdout.strip()
        p = self.spawn(service, [confman_bin(), "service", verb, "--service", service,
                                 "--endpoint", ",".join(m.url for m in self.members),
                                 *(["--cacert", self.cert] if self.cert else []),
                                 "--dir", folder, *more],
                       CONFMAN_MESH_JOIN=token, ENVOY_CONCURRENCY="1")
        p.dir = folder
        return p

    def sidecar(self, service, *more):
        status = free_port()
        p = self.join("sidecar", service, "--envoy", self.envoy,
                      "--status", f"127.0.0.1:{status}", *more)
        p.status = status
        self.until(lambda: get(status, "/ready")[0] == 200 or p.popen.poll() is not None)
        self.assertIsNone(p.popen.poll(), self.logs())
        return p

    def server(self, name, *more, program=APP + ["serve"], service="payment"):
        port = free_port()
        return self.sidecar(service, "--host", "127.0.0.1", "--port", port, "--only-mesh",
                            "--tags", name, *more, "--", *program, name, port)

    def plain(self, name, program=APP + ["serve"], service="payment", checked=False, **record):
        port = free_port()
        if checked:
            record["checks"] = [dict(tcp=f"127.0.0.1:{port}", interval_s=1)]
        p = self.spawn(name, program + [name, port])
        self.until(lambda: listens(port))
        p.id = self.api.register(service, port, tags=[name], **record)
        return p

    def caller(self, service="web", *more):
        port = free_port()
        p = self.sidecar(service, "--upstream", f"payment=127.0.0.1:{port}", *more)
        p.port = port
        return p

    def load(self):
        return self.caller("web", "--", *APP, "call", "http://payment/")

    def identity(self, service):
        p = self.join("certificate", service)
        self.until((p.dir / "now").exists)
        return dict(GRPC_XDS_BOOTSTRAP=str(p.dir / "grpc.json"),
                    NODE_PATH=str(PEERS / "node_modules"))

    def clients(self, service):
        env = self.identity("web")
        return [self.spawn(name, command + [service], **env) for name, command in CLIENTS.items()]

    def answers(self, callers, count):
        """The next so many of each."""
        starts = {p: len(p.lines()) for p in callers}
        self.until(lambda: all(len(p.lines()) >= starts[p] + count for p in callers), 300)
        return [collections.Counter(p.lines()[starts[p]:][:count]) for p in callers]

    def count(self, caller, requests):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", caller.port)) as link:
            return collections.Counter(get(link)[1] for _ in range(requests))

    def settle(self, caller, routes=(), **traffic):
        """Sets the traffic config and waits until the caller's Envoy has its routes."""
        mark = str(time.time_ns())
        self.api.configure("traffic", "payment", **traffic,
                           routes=[dict(headers=dict(mark=mark), timeout_ms=1), *routes])
        self.until(lambda: get(caller.port, "/slow", mark=mark)[0] == 504)

    def reach(self, callers, *names):
        self.until(lambda: all(set(p.lines()[-50:]) == set(names) for p in callers))

    def split(self, percent, **more):
        self.api.configure("traffic", "payment", subsets=SUBSETS,
                           routes=[dict(to=dict(v1=100 - percent, v2=percent))], **more)

    def measure(self, callers, percent, count):
        for p, got in zip(callers, self.answers(callers, count)):
            print(f"  {p.name}: a split of {percent}% gave {got['v2']} of {count}")
            spread = math.sqrt(count * percent * (100 - percent)) / 100
            self.assertAlmostEqual(got["v2"], count * percent / 100, delta=5 * spread)

    def none_failed(self, callers):
        self.answers(callers, 50)
        failed = {p.name: [line for line in p.lines() if line[:1] == "!"] for p in callers}
        for p in callers:
            print(f"  {p.name}: {len(p.lines())} requests, {len(failed[p.name])} failed")
        self.assertFalse({name: f[:3] for name, f in failed.items() if f}, self.logs())
        self.assertEqual(self.api.overview()["rejections"], [])

    def roll_out(self, callers, old, **more):
        """Replaces the instances one by one; each member in turn is dead meanwhile."""
        steps = max(len(old), len(self.members))
        for i in range(steps):
            member = self.members[i % 3]
            member.kill()
            self.api.node = self.members[i % 3 - 1]
            self.until(lambda: self.api.ask("PUT", "/v1/keys/a", 1)[0] < 300)
            new = self.server(f"new{i}", **more)
            self.until(lambda: all(f"new{i}" in p.lines()[-50:] for p in callers))
            old.pop(0).stop()
            old.append(new)
            member.start().wait_ready()
        self.reach(callers, *[f"new{i}" for i in range(steps)][-len(old):])
