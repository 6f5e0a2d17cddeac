"""The mesh with the real Envoy and with gRPC in Python, Go and Node.js, on three members with TLS
and authentication. Each story prints what it measured.

MESH_PEERS: where peers.sh installs them (build/mesh-peers). MESH_TTL: the seconds that certificates
last in test_short_certificates (20), which runs ten times as long. Clocks needs libfaketime.
"""
import collections
import concurrent.futures
import glob
import http.client
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import time

from lib.cluster import free_port
from lib.libconfman import Driver
from lib.node import ROOT
from mesh.stage import APP, PEERS, RPC, SUBSETS, Mesh, get, megabytes, metric


class Stories(Mesh):
    def test_two_unchanged_programs(self):
        self.begin()
        self.server("v1", "--health", "/")
        self.server("v2")
        web = self.load()
        self.assertRegex(get(web.port, "/v1/who")[1], "URI=spiffe://.*/ns/default/svc/web$")
        self.split(0)
        self.reach([web], "v1")
        self.split(10)
        self.reach([web], "v1", "v2")
        self.measure([web], 10, 3000)
        self.split(100)
        self.reach([web], "v2")
        self.none_failed([web])
        print("  resident MB: member %d, supervisor %d, relay %d, Envoy %d" % tuple(map(megabytes, (
            self.members[0].process.pid, web.popen.pid, *web.children("sidecar"),
            *web.children("envoy.json")))))

    def test_a_service_without_a_list_refuses_every_caller(self):
        self.begin()
        self.api.must("DELETE", "/v1/config/mesh/callers/default/*?environment=mesh")
        self.server("v1")
        web = self.load()
        self.until(lambda: "refused" in self.api.cli("mesh", "callers", "payment").stdout)
        self.assertEqual(get(web.port, "/")[0], 403)
        self.assertEqual(self.api.cli("mesh", "explain", "web", "payment").returncode, 1)
        self.api.configure("callers", "payment", allow=[{"from": ["web"]}])
        self.reach([web], "v1")

    def test_rollout(self):
        self.begin()
        old = [self.server(f"old{i}") for i in range(10)]
        web = self.load()
        self.roll_out([web], old)
        self.none_failed([web])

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
        self.api.configure("traffic", "payment", connection_ms=2000)
        self.server("v1")
        web = self.load()
        roots = (web.dir / "now/roots.pem").read_text()
        idle = self.server("idle", service="idle")
        behind = re.search("registered as (.*),", idle.log.read_text())[1]
        idle.popen.send_signal(signal.SIGSTOP)
        self.api.cli("mesh", "rotate", check=True)
        while authority()["next_step_at"] >= time.strftime("%FT%T", time.gmtime(time.time() - 4)):
            self.api.post("/v1/heartbeat", instance_id=behind)     # or it would count as dead
            self.answers([web], 50)
        self.assertIn("waits for " + behind, self.api.cli("mesh", "status").stdout)
        self.assertEqual((authority()["step"], authority()["waiting_for"]), ("announced", [behind]))
        idle.popen.send_signal(signal.SIGCONT)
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
        self.api.configure("traffic", "payment", connection_ms=2000)
        server, web = self.server("v1"), self.load()
        for m in self.members[1:]:
            m.kill()
        seen = set()
        self.until(lambda: seen.add(os.readlink(web.dir / "now")) or len(seen) > 5)
        self.assertGreater(seconds(web), 0)
        print("  five renewals without a quorum")
        self.none_failed([web])
        self.members[0].kill()
        self.until(lambda: seconds(web) < -12 and seconds(server) < -12)
        self.assertEqual(get(web.port)[0], 503)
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

    def test_a_stop_during_a_hot_restart(self):
        self.begin()
        server, web = self.server("v1"), self.caller()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            slow = pool.submit(get, web.port, "/slow")
            self.until(lambda: "/slow" in server.log.read_text())
            server.popen.send_signal(signal.SIGHUP)
            self.until(lambda: re.search(r"hot_restart_epoch\S* 1",
                                         get(server.status, "/metrics")[1]))
            envoys = server.children("envoy.json")
            server.stop()
        self.assertEqual(slow.result(), (200, "v1"))
        self.assertEqual([os.path.exists(f"/proc/{pid}") for pid in envoys], [False, False])
        self.assertNotRegex(server.log.read_text(), "assert|critical")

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


class Traffic(Mesh):
    """Instances outside the mesh, behind one Envoy."""

    def test_splits(self):
        self.begin()
        self.plain("v1")
        v2 = self.plain("v2", checked=True)
        web = self.caller()
        for percent, count in ((0, 1000), (10, 20000), (50, 50000), (100, 1000), (0, 1000)):
            self.settle(web, subsets=SUBSETS, routes=[dict(to=dict(v1=100 - percent, v2=percent))])
            got = self.count(web, count)
            print(f"  a split of {percent}% gave {100 * got['v2'] / count:.2f}% of {count}")
            self.assertEqual(got["v1"] + got["v2"], count)
            self.assertAlmostEqual(100 * got["v2"] / count, percent, delta=min(percent % 100, 1))
        self.split(50)
        self.until(lambda: get(web.port)[1] == "v2")
        v2.popen.kill()
        self.until(lambda: self.count(web, 100) == dict(v1=100))
        self.assertIn("v2 50% (0 healthy)", self.api.cli("mesh", "status").stdout)

    def test_ejection(self):
        def ejected():
            return metric(web, 'outlier_detection_ejections_active{envoy_cluster_name="default/pay')
        self.begin()
        self.api.configure("traffic", "payment", eject=dict(for_ms=300000))
        instances = [self.plain(name) for name in ("bad", "v1", "v2")]
        web = self.caller()
        got = self.count(web, 300)
        print(f"  one of three answers 500: {dict(got)}")
        # Envoy's worker learns of the ejection from its main thread, maybe some requests later.
        self.assertGreaterEqual(got["bad"], 5)
        self.assertEqual((ejected(), set(self.count(web, 300))), (1, {"v1", "v2"}))
        for name in ("bad1", "bad2", "bad3"):
            self.plain(name)
        for p in instances:
            self.api.post("/v1/deregister", instance_id=p.id)
        self.until(lambda: set(self.count(web, 300)) < {"bad1", "bad2", "bad3"})
        got = self.count(web, 300)
        print(f"  all three do: {dict(got)}")
        self.assertEqual((ejected(), len(got)), (1, 2))

    def test_zones(self):
        self.begin()
        home = [self.plain(name, zone=name[0], ttl_s=3600) for name in ("a1", "a2", "b1")][0]
        web = self.caller("web", "--zone", "a")
        self.assertEqual(set(self.count(web, 500)), {"a1", "a2"})
        self.api.post("/v1/heartbeat", instance_id=home.id, status="critical")
        self.until(lambda: get(web.port)[1] == "b1")
        got = self.count(web, 5000)
        print(f"  the home zone has lost half: {dict(got)}")
        self.assertEqual(set(got), {"a2", "b1"})
        self.assertAlmostEqual(got["a2"] / 50, 70, delta=3)
        self.api.post("/v1/heartbeat", instance_id=home.id, status="passing")
        self.until(lambda: get(web.port)[1] == "a1")
        self.assertEqual(set(self.count(web, 500)), {"a1", "a2"})

    def test_host_names(self):
        self.begin()
        self.plain("named", host="localhost")
        web = self.load()
        self.plain("rpc", RPC + ["plain"], service="ledger", host="localhost")
        clients = self.clients("ledger")
        self.reach([web], "named")
        self.reach(clients, "rpc")
        for member in self.members:     # the next member has yet to look the name up
            member.kill()
            self.answers([web, *clients], 100)
            member.start().wait_ready()
        self.none_failed([web, *clients])

    def test_only_tls(self):
        self.begin()
        self.plain("plain")
        server, web = self.server("v1"), self.caller()
        self.until(lambda: set(self.count(web, 50)) == {"plain", "v1"})
        self.settle(web, tls="only")
        self.until(lambda: self.count(web, 100) == dict(v1=100))
        server.stop()
        self.assertEqual({get(web.port)[0] for _ in range(30)}, {503})


class Requests(Mesh):
    """A request reaches the program as it was sent."""

    def test_paths(self):
        def echo(path):
            return get(web.port, path, x_echo="1")
        self.begin()
        server, web = self.server("v1"), self.caller()
        rule = {"from": ["web"], "paths": ["/v1/*"]}
        self.api.configure("callers", "payment", allow=[{"from": ["web"]}], **{"try": [rule]})
        self.until(lambda: echo("/old")[0] == 200
                   and "would_refuse" in self.api.cli("mesh", "callers", "payment").stdout)
        for path in ("/projects/group%2Fapp", "/queues/%2F/q", "/a//b", "/a/../b", "/a%5cb?c=//"):
            self.assertEqual(echo(path), (200, path))

        # A connection that is older than the first rule with paths does not normalize them.
        # Envoy closes it after its next request, so each path needs its own.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(web.dir / "now/roots.pem")
        context.load_cert_chain(web.dir / "now/identity.pem", web.dir / "now/identity.key")
        port = int((server.dir / "port.mesh").read_text())
        old = {path: http.client.HTTPSConnection("127.0.0.1", port, context=context) for path in (
            "/v1/../admin", "/v1/%2e%2E/admin", "/v1/..%2Fadmin", "/v1/..\\admin", "/v1/..%5cadmin",
            "/v1/..;/admin", "/v1/..", "/v1/..?a", "/v1//a", "/admin", "/v1/..a/b.?c=/../")}
        for link in old.values():
            self.addCleanup(link.close)
            self.assertEqual(get(link)[0], 200)
        self.api.configure("callers", "payment", allow=[rule])
        self.until(lambda: echo("/admin")[0] == 403)
        self.assertEqual({path: status for path, link in old.items()
                          if (status := get(link, path)[0]) != 403}, {"/v1/..a/b.?c=/../": 200})
        self.until(lambda: echo("/v1/.//a") == (200, "/v1/a"))
        self.api.configure("callers", "payment", allow=[{"from": ["web"]}])
        self.until(lambda: echo("/v1/.//a") == (200, "/v1/.//a"))
        self.assertEqual(self.api.overview()["rejections"], [])

    def test_tunnels_and_upgrades(self):
        def tunnel(host, port):
            link = http.client.HTTPConnection("127.0.0.1", proxy, timeout=60)
            link.set_tunnel(host, port)
            self.addCleanup(link.close)
            return link
        self.begin()
        for name in SUBSETS:
            self.server(name)
        web = self.caller()
        proxy = int((web.dir / "port.proxy").read_text())
        for name in ("TLS/1.2", "SPDY/3.1", "h2c", "web", "websockets", "websocket", "WebSocket"):
            for to, url in ((web.port, "/"), (proxy, "http://payment/"),
                            (tunnel("payment", 80), "/")):
                self.assertEqual(get(to, url, connection="Upgrade", upgrade=name)[0],
                                 101 if name.lower() == "websocket" else 200, name)
        self.settle(web, subsets=SUBSETS, routes=[dict(path="/b", to=dict(v2=100)),
                                                  dict(to=dict(v1=100))])
        link = tunnel("payment.svc", 8080)
        self.assertEqual([get(link, path)[1] for path in ("/a", "/b", "/a")], ["v1", "v2", "v1"])
        self.assertRegex(get(tunnel("payment.default", 80), "/v1/who")[1], "/svc/web$")
        self.assertEqual(get(tunnel("127.0.0.1", web.status), "/ready")[0], 200)
        self.api.configure("callers", "payment", allow=[])
        self.until(lambda: get(link)[0] == 403)
        self.assertEqual(self.api.overview()["rejections"], [])


class Connections(Mesh):
    def test_a_revoked_certificate_loses_its_connections(self):
        self.begin()
        log = self.folder / "access.log"
        for protocol in ("http", "tcp"):
            self.api.configure("traffic", "payment", protocol=protocol, connection_ms=2000)
            server = self.server("v1", "--access-log", log)
            web = self.caller()
            link = http.client.HTTPConnection("127.0.0.1", web.port)
            self.addCleanup(link.close)
            if protocol == "http":      # connections end, and requests do not notice
                self.until(lambda: self.assertEqual(self.count(web, 100), dict(v1=100))
                           or metric(web, "cluster_ssl_handshake") > 3)
            self.until(lambda: get(link)[0] == 200 or link.close())
            serial = subprocess.run(["openssl", "x509", "-noout", "-serial", "-in",
                                     web.dir / "now/identity.pem"], capture_output=True, text=True)
            self.api.cli("mesh", "revoke", serial.stdout.strip().partition("=")[2], check=True)
            began = time.monotonic()
            self.until(lambda: get(link)[0] != 200)
            self.until(lambda: get(web.port)[0] != 200)
            print(f"  {protocol}: refused {time.monotonic() - began:.1f} s after the revocation")
            self.assertEqual(get(self.caller().port), (200, "v1"))
            server.stop()

    def test_short_certificates(self):
        ttl_s = int(os.environ.get("MESH_TTL", 20))
        self.begin(ttl_s)
        self.api.configure("traffic", "payment", connection_ms=2000)
        self.api.configure("traffic", "ledger", protocol="grpc", connection_ms=2000)
        server = self.server("v1")
        self.server("v1", program=RPC + ["plain"], service="ledger")
        callers = [self.load(), *self.clients("ledger")]
        seen = set()
        self.until(lambda: seen.add(os.readlink(server.dir / "now")) or len(seen) > 20, 30 * ttl_s)
        print(f"  20 renewals of certificates of {ttl_s} s")
        self.none_failed(callers)


class OldestEnvoy(Mesh):
    """Four minor versions before the newest."""
    envoy = PEERS / "oldest/bin/envoy"
    test_rules, test_traffic = Stories.test_rules, Stories.test_traffic
    test_paths, test_tunnels = Requests.test_paths, Requests.test_tunnels_and_upgrades
    test_revocation = Connections.test_a_revoked_certificate_loses_its_connections


class Clocks(Mesh):
    """The members' clocks are moved, because Envoy does not start under libfaketime."""

    def call_with_clock(self, minutes):
        library, = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        self.begin(before=["env", "LD_PRELOAD=" + library, f"FAKETIME={-minutes:+}m",
                           "FAKETIME_DONT_FAKE_MONOTONIC=1"])
        self.server("v1")
        web = self.caller()
        said = re.search("this host's clock is (.*)", web.log.read_text())[1]
        return get(web.port)[0], said

    def test_9_minutes_ahead(self):
        self.assertEqual(self.call_with_clock(9), (200, "9 minutes ahead of the server's"))

    def test_9_minutes_behind(self):
        self.assertEqual(self.call_with_clock(-9), (200, "9 minutes behind the server's"))

    def test_20_minutes_behind(self):
        self.assertEqual(self.call_with_clock(-20), (
            503, "20 minutes behind the server's: "
                 "it will refuse new certificates as not yet valid"))


class Library(Mesh):
    """libconfman under the sanitizers; tests/perf/pick.py has its times."""

    def test_a_changing_table(self):
        self.begin()
        for mode in ("asan", "tsan"):
            driver = os.environ["CONFMAN_DRIVER"] = f"build/{mode}/driver"
            subprocess.run(["make", "-s", "-j2", "MODE=" + mode, driver], cwd=ROOT, check=True)
            for way in range(4):
                self.change_under_calls(f"{mode}{way}", way)

    def change_under_calls(self, service, way):
        def picks():
            return {(d.ask("pick", i), d.ask("done", 0, 1))[0] for i in range(50)}
        last = self.api.register(service, 1)
        d = Driver(self.api.node.url, DRIVER_CA=self.cert, DRIVER_TOKEN=self.api.token)
        self.assertRegex(d.ask("service", service, way) + d.ask("swait", 60000),
                         "^CONFMAN_OK CONFMAN_OK ?CONFMAN_OK")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            calls, port = pool.submit(d.ask, "calls", 4, 1000), 1
            while not calls.done():
                port += 1
                old, last = last, self.api.register(service, port)
                self.api.post("/v1/deregister", instance_id=old)
        self.assertIn(" 0 failed", calls.result())
        self.until(lambda: picks() == {f"CONFMAN_OK 127.0.0.1:{port}"})
        d.close()       # fails if a sanitizer has spoken
