"""The mesh with the real Envoy and with gRPC in Python, Go and Node.js, on three members with TLS
and authentication. Each story prints what it measured.

    run.py [Stories.test_NAME]      MESH_PEERS: where peers.sh installs them (build/mesh-peers)
"""
import collections
import http.client
import json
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

HERE = pathlib.Path(__file__).resolve().parent
sys.path += [str(HERE.parent / "server"), str(HERE.parent / "cluster")]
from cluster import Cluster, free_port
from mesh_kit import Api, seal_options
from node import ROOT, confman_bin, main, make_certificate
from regions import Federation, eventually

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


class Stories(unittest.TestCase):
    def begin(self, ttl_s=86400):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="confman-mesh-"))
        self.processes = []
        self.cert, key = make_certificate(self.folder)
        self.cluster = Cluster(3, args=["--cert-file", self.cert, "--key-file", key,
                                        *seal_options(self.folder)])
        self.members = list(self.cluster.members.values())
        self.addCleanup(self.end)
        for m in self.members:
            m.cert = self.cert
            m.start()
        for m in self.members:
            m.wait_ready()
        self.api = Api(self.members[0])
        self.until(lambda: self.api.cli("mesh", "init", "--ttl", str(ttl_s)).returncode == 0)
        self.api.enable_auth()
        print("\n" + self._testMethodName, flush=True)

    def end(self):
        for p in self.processes:
            for number in (signal.SIGCONT, signal.SIGTERM, signal.SIGINT):
                p.popen.send_signal(number)
        for p in self.processes:
            p.popen.wait(120)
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
                                 "--cacert", self.cert, "--dir", folder, *more],
                       CONFMAN_MESH_JOIN=token, ENVOY_CONCURRENCY="1")
        p.dir = folder
        return p

    def sidecar(self, service, *more):
        status = free_port()
        p = self.join("sidecar", service, "--envoy", PEERS / "v/bin/envoy",
                      "--status", f"127.0.0.1:{status}", *more)
        p.status = status
        self.until(lambda: get(status, "/ready")[0] == 200 or p.popen.poll() is not None)
        self.assertIsNone(p.popen.poll(), self.logs())
        return p

    def server(self, name, *more, program=APP + ["serve"]):
        port = free_port()
        return self.sidecar("payment", "--host", "127.0.0.1", "--port", port, "--only-mesh",
                            "--tags", name, *more, "--", *program, name, port)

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
        for i, member in enumerate(self.members):
            member.kill()
            self.api.node = self.members[i - 1]
            self.until(lambda: self.api.ask("PUT", "/v1/keys/a", 1)[0] < 300)
            new = self.server(f"new{i}", **more)
            self.until(lambda: all(f"new{i}" in p.lines()[-50:] for p in callers))
            old.pop(0).stop()
            old.append(new)
            member.start().wait_ready()
        self.reach(callers, "new1", "new2")

    def test_split_and_rollout(self):
        self.begin()
        old = [self.server("v1", "--health", "/"), self.server("v2")]
        web = self.load()
        self.assertRegex(get(web.port, "/v1/who")[1], "URI=spiffe://.*/ns/default/svc/web$")
        self.split(0)
        self.reach([web], "v1")
        self.split(10)
        self.reach([web], "v1", "v2")
        self.measure([web], 10, 3000)
        self.split(100)
        self.reach([web], "v2")
        self.api.configure("traffic", "payment")
        self.roll_out([web], old)
        self.none_failed([web])
        print("  resident MB: member %d, supervisor %d, relay %d, Envoy %d" % tuple(map(megabytes, (
            self.members[0].process.pid, web.popen.pid, *web.children("sidecar"),
            *web.children("envoy.json")))))

    def test_grpc_in_three_languages(self):
        self.begin(ttl_s=40)
        self.api.configure("traffic", "payment", protocol="grpc")
        old = [self.server(name, program=RPC + ["plain"]) for name in SUBSETS]
        self.split(10, protocol="grpc")
        clients = self.clients("payment")
        self.reach(clients, "v1", "v2")
        self.measure(clients, 10, 1500)
        self.api.configure("traffic", "payment", protocol="grpc")
        self.roll_out(clients, old, program=RPC + ["plain"])
        self.none_failed(clients)

    def test_grpc_server_and_a_wrong_name(self):
        self.begin()
        port = free_port()
        self.spawn("ledger", RPC + ["xds", "ledger", port], **self.identity("ledger"))
        for service in ("ledger", "payment"):
            self.api.register(service, 0, metadata=dict(mesh_port=str(port)))
        self.api.configure("callers", "ledger",
                           allow=[{"from": ["web"], "paths": ["/test.Instance/*"]}])
        self.api.configure("traffic", "payment", protocol="grpc")
        right = self.clients("ledger")
        self.reach(right, "ledger")
        wrong, web = self.clients("payment"), self.caller()
        for p, got in zip(wrong, self.answers(wrong, 3)):
            print(f"  {p.name}: {next(iter(got))[:250]}")
            self.assertNotIn("ledger", p.lines())
        self.assertEqual(get(web.port)[0], 503)
        self.assertRegex(get(web.status, "/metrics")[1], r"ssl_fail_verify_san\S* [1-9]")
        self.api.configure("callers", "ledger", allow=[])
        self.until(lambda: all(re.search("(?i)permission_?denied", p.lines()[-1]) for p in right))

    def test_rules(self):
        self.begin()
        rule = {"from": ["web"], "methods": ["GET"], "paths": ["/v1/*"]}
        self.api.configure("callers", "payment", allow=[rule])
        log, traces, otlp = self.folder / "access.log", self.folder / "traces", free_port()
        self.spawn("collector", RPC + ["collect", traces, otlp])
        self.server("v1", "--access-log", log, "--otlp", f"127.0.0.1:{otlp}")
        web, batch = self.caller(), self.caller("batch")
        self.assertEqual(get(web.port, "/v1/pay"), (200, "v1"))
        for path in ("/admin", "/v1/../admin", "/v1/%2e%2e/admin", "//admin", "/v1/..%2fadmin",
                     "/v1/..;/admin"):
            self.assertIn(get(web.port, path)[0], (307, 403), path)
        self.assertNotIn("forged", get(web.port, "/v1/who", x_forwarded_client_cert="forged")[1])
        link = http.client.HTTPConnection("127.0.0.1", batch.port)
        self.addCleanup(link.close)
        self.assertRegex("%d %s" % get(link, "/v1/pay"), "403 .*/svc/batch GET /v1/pay")
        self.api.configure("callers", "payment", allow=[{"from": ["default/*"]}], **{"try": [rule]})
        self.until(lambda: get(link, "/v1/pay")[0] == 200)
        self.assertEqual({get(web.port, "/old" if i < 3 else "/v1/a")[0] for i in range(1000)},
                         {200})
        for self.api.node in self.members:
            self.until(lambda: "default/web  would_refuse  3 x GET /old"
                       in self.api.cli("mesh", "callers", "payment").stdout)
        print(self.api.cli("mesh", "callers", "payment").stdout
              + self.api.cli("mesh", "status").stdout, end="")
        self.until(lambda: get(link) and traces.exists() and b"payment" in traces.read_bytes())
        self.api.cli("mesh", "revoke", json.loads(log.read_text().split("\n")[0])["serial"],
                     check=True)
        self.server("v2")
        self.api.configure("traffic", "payment", subsets=SUBSETS, routes=[dict(to=dict(v2=100))])
        self.until(lambda: get(link) == (200, "v2"))
        self.processes[1].stop()
        self.assertEqual(get(web.port, "/v1/pay")[0], 503)

    def test_traffic(self):
        self.begin()
        ports = {name: free_port() for name in ("v1", "bad")}
        for name, port in ports.items():        # outside the mesh
            self.spawn(name, APP + ["serve", name, port])
            self.until(lambda: get(port)[0])
            self.api.register("payment", port, tags=[name])
        v2, web = self.server("v2"), self.caller()
        got = collections.Counter(get(web.port)[1] for _ in range(300))
        print(f"  one of three answers 500: {dict(got)}")
        self.assertEqual(set(got), {"v1", "v2", "bad"})
        self.assertLess(got["bad"], 30)
        proxy = int((web.dir / "port.proxy").read_text())
        self.assertEqual(get(proxy, f"http://127.0.0.1:{ports['v1']}/"), (200, "v1"))
        self.api.configure("traffic", "payment", pick="hash", subsets=SUBSETS, routes=[
            dict(headers={"X-Beta": "1"}, to=dict(v2=100)), dict(path="/slow", timeout_ms=100),
            dict(path="/m*", to=dict(v1=100), mirror=dict(v2=100)), dict(to=dict(v1=50, v2=50))])
        self.until(lambda: {get(web.port, x_beta="1")[1] for _ in range(30)} == {"v2"})
        self.assertEqual(get(web.port, "/slow")[0], 504)
        self.assertEqual(get(proxy, "http://payment.svc:8080/mirrored"), (200, "v1"))
        self.until(v2.lines)
        self.split(100, protocol="tcp")
        self.until(lambda: get(web.port) == (200, "v2")
                   and "envoy_tcp_downstream_cx_total" in get(v2.status, "/metrics")[1])
        self.api.configure("callers", "payment", allow=[{"from": ["batch"]}])
        self.until(lambda: get(web.port)[0] == 0)
        self.split(50)
        v2.stop()
        self.until(lambda: {get(web.port) for _ in range(30)} == {(200, "v1")})
        self.assertEqual(self.api.overview()["rejections"], [])

    def test_rotation(self):
        def authority():
            return self.api.overview()["authority"]
        self.begin(ttl_s=20)
        self.server("v1")
        web = self.load()
        roots = (web.dir / "now/roots.pem").read_text()
        behind = self.api.register("idle", 1, metadata=dict(mesh_trust="0"))
        self.api.cli("mesh", "rotate", check=True)
        self.until(lambda: authority()["next_step_at"]
                   < time.strftime("%FT%T", time.gmtime(time.time() - 4)))
        self.assertEqual((authority()["step"], authority()["waiting_for"]), ("announced", [behind]))
        self.api.post("/v1/deregister", instance_id=behind)
        self.until(lambda: authority()["step"] == "switched")
        self.server("v2")
        self.until(lambda: roots not in (web.dir / "now/roots.pem").read_text())
        self.server("v3")
        self.reach([web], "v1", "v2", "v3")
        self.none_failed([web])

    def test_restarts(self):
        self.begin()
        one, two, web = self.server("v1"), self.server("v2"), self.load()
        one.popen.send_signal(signal.SIGHUP)
        self.until(lambda: re.search(r"hot_restart_epoch\S* 1", get(one.status, "/metrics")[1]))
        self.answers([web], 300)
        self.none_failed([web])
        program = two.children("app.py")[-1]
        for word in ("envoy.json", "sidecar"):
            os.kill(two.children(word)[0], signal.SIGKILL)
        self.until(lambda: "envoy_restarts_total 1" in get(two.status, "/metrics")[1])
        self.until(lambda: get(web.port) == (200, "v2"))
        self.assertIn(program, two.children("app.py"))
        for m in self.members:
            m.kill()
        for p in (one, two, web):
            p.stop()
        for p in (one, two, web):
            p.start()
        self.reach([web], "v1", "v2")
        print("  all sidecars started and served while no member ran")

    def test_outages(self):
        def seconds(p):
            return int(re.search(r"certificate_seconds (-?\d+)", get(p.status, "/metrics")[1])[1])
        self.begin(ttl_s=12)
        server, web = self.server("v1"), self.load()
        for m in self.members[1:]:
            m.kill()
        seen = set()
        self.until(lambda: seen.add(os.readlink(web.dir / "now")) or len(seen) > 5)
        self.assertGreater(seconds(web), 0)
        print("  five renewals without a quorum")
        self.none_failed([web])
        self.members[0].kill()
        self.until(lambda: seconds(web) < -2 and seconds(server) < -2)
        began = time.monotonic()
        for m in self.members:
            m.start()
        self.until(lambda: seconds(web) > 0 and seconds(server) > 0 and get(web.port)[0] == 200)
        print(f"  expired certificates renewed {time.monotonic() - began:.1f} s after the start")

    def test_a_stop_waits_for_requests(self):
        self.begin()
        server = self.server("v1")
        web = self.join("sidecar", "web", "--envoy", PEERS / "v/bin/envoy", "--upstream", "payment",
                        "--", "curl", "-fsS", "http://payment/slow")
        self.until(lambda: "/slow" in server.log.read_text())
        server.stop()
        self.assertEqual((web.popen.wait(60), web.out.read_text()), (0, "v1"))

    def test_grpc_through_two_envoys(self):
        self.begin()
        self.api.configure("traffic", "payment", protocol="grpc")
        self.server("v1", program=RPC + ["plain"])
        web = self.caller("web", "--", RPC[0], "-c", """if 1:
            import grpc, os, signal
            channel = grpc.insecure_channel(os.environ["CONFMAN_UPSTREAM_PAYMENT"])
            print(channel.unary_unary("/test.Instance/Name")(b"").decode(), flush=True)
            signal.pause()""")
        self.reach([web], "v1")

    def test_a_rejection_by_envoy(self):
        self.begin()
        web = self.caller()
        os.kill(web.popen.pid, signal.SIGSTOP)
        os.kill(web.children("envoy.json")[0], signal.SIGKILL)
        self.until(lambda: "Refused" in get(web.port)[1])
        with socket.create_server(("127.0.0.1", web.port)):
            os.kill(web.popen.pid, signal.SIGCONT)
            for self.api.node in self.members:
                shown, = self.until(lambda: self.api.overview()["rejections"])
        print(f"  {shown}")
        self.assertEqual(shown["config"], "mesh/traffic/default/payment")


class Regions(unittest.TestCase):
    def test_one_authority_for_all(self):
        with Federation(eu=1, us=1) as f:
            eu, us = f.join()
            api = Api(us.door)
            api.cli("mesh", "init", check=True)
            eventually(lambda: api.ask("GET", "/v1/mesh/trust")[0] == 200)
            env = dict(PLAIN, CONFMAN_MESH_JOIN=us.cli("mesh", "admit", "web").strip())
            with f.without(eu):
                for _ in "joins", "renews":
                    done = api.cli("service", "certificate", "--service", "web", "--once",
                                   "--dir", f.folder + "/web", env=env)
                    self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(pathlib.Path(f.folder, "web/now/roots.pem").read_text(),
                             eu.get("mesh/trust")["roots"])
            us.cli("mesh", "rotate")
            us.cli("mesh", "remove", "web")
            self.assertEqual(eu.get("mesh")["authority"]["step"], "announced")


if __name__ == "__main__":
    subprocess.run([HERE / "peers.sh", PEERS], check=True)
    main()
