"""A bad config is stopped in its first wave by each kind of gate, on three members with twelve
programs and a real Prometheus; then the same with the leader killed after every step; then a good
config with the leader killed after every step. Prints how long the canary had the bad value.

    rollouts.py [--gate-interval-ms N] [--no-kills]     PROMETHEUS names that program
"""
import argparse
import contextlib
import http.client
import os
import resource
import socket
import subprocess
import sys
import tempfile
import time

from lib.cluster import Cluster, free_port
from lib.fleet import Gates, Program, ask
from lib.node import confman_bin, wait_until

SECONDS = 120
QUERY = 'max(shop_errors{host=~"$in"}) - max(shop_errors{host=~"$out"})'
# name: the value, the plan's gates, what the reason has to say
CASES = {"clients": ("bad", [], "cannot parse it"),
         "health": ("sick", [], "turned critical"),
         "query": ("slow", [dict(query=QUERY, max=0.01)], "0.5 is above 0.01"),
         "hook": ("wrong", [dict(hook="smoke")], "hook smoke"),
         "person": ("ugly", [dict(person=1)], "aborted")}


@contextlib.contextmanager
def prometheus(target):
    with tempfile.TemporaryDirectory() as folder:
        address = "127.0.0.1:%d" % free_port()
        with open(os.path.join(folder, "prometheus.yml"), "w") as f:
            f.write("scrape_configs: [{job_name: shop, scrape_interval: 1s, static_configs: "
                    "[{targets: ['127.0.0.1:%d']}]}]" % target.server_address[1])
        with subprocess.Popen([os.environ.get("PROMETHEUS", "prometheus"), "--log.level=error",
                               "--config.file=prometheus.yml", "--storage.tsdb.path=data",
                               "--web.listen-address=" + address], cwd=folder) as process:
            try:
                yield address
            finally:
                process.kill()


def scraped(address):
    """Whether Prometheus has the programs' metrics, and they are all well."""
    with contextlib.suppress(OSError, ValueError):
        found = ask(address, "GET", "/api/v1/query?query=max(shop_errors)")[1]["data"]["result"]
        return found and found[0]["value"][1] == "0"


class Shop:
    def __init__(self, cluster, gates):
        self.cluster, self.kills = cluster, 0
        ends = [m.endpoint for m in cluster.members.values()]
        self.call("PUT", "/v1/environments/prod", {})
        self.call("PUT", "/v1/config/a?environment=prod", dict(value="old"))
        self.programs = [Program(ends[i % 3:] + ends[:i % 3], "prod",
                                 "shop; instance=i%d; host=h%d.lan; zone=%s" % (i, i, "abb"[i % 3]))
                         for i in range(12)]
        for i, p in enumerate(self.programs):
            p.instance = self.call("POST", "/v1/register", dict(
                service="shop", port=80 + i, ttl_s=3600), p.who)["instance_id"]
            p.on_change = lambda p=p: self.changed(p)
        gates.metrics = lambda: "".join('shop_errors{host="h%d.lan"} %s\n' % (
            i, 0.5 * (p.values["a"] == "slow")) for i, p in enumerate(self.programs))
        gates.hook = lambda body: (200, dict(go=all(
            p.values["a"] != "wrong" for p in self.programs)))

    def changed(self, p):
        p.times += [time.monotonic()] * (len(p.history) - 1 - len(p.times))
        self.call("POST", "/v1/heartbeat", dict(
            instance_id=p.instance, status="critical" if p.values["a"] == "sick" else "passing"))

    def call(self, method, path, body=None, who=None):
        def once():
            for m in self.cluster.members.values():
                with contextlib.suppress(OSError, http.client.HTTPException):
                    status, told, _ = ask(m.endpoint, method, path, body, who)
                    assert status < 400 or status >= 500 or status == 409, told
                    if status < 500:
                        return [told]
        return wait_until(once, SECONDS, path)[0]

    def kill_leader(self):
        leader = self.cluster.leader()
        leader.kill()
        self.kills += 1
        self.cluster.leader()
        leader.start()
        leader.wait_ready()

    def roll(self, value, gates, bake_s, kills):
        """Follows it to its end. Every start, wave and end is a step."""
        for p in self.programs:
            p.history, p.times = [p.values], []
        plan = dict(changes=[dict(key="a", value=value)], gates=gates, bake_s=bake_s)
        wait_until(lambda: self.call("GET", "/v1/deliveries")["counts"]["running"] == 12, SECONDS,
                   "all programs are connected")
        r = self.call("POST", "/v1/rollouts?environment=prod", plan)
        path = "/v1/rollouts/%d" % r["id"]

        def stepped():
            time.sleep(0.05)
            now = self.call("GET", path)
            return (now["wave"] > r["wave"] or now["state"] in ("done", "undone")) and now
        while True:
            if kills:
                self.kill_leader()
            if r["state"] in ("done", "undone"):
                return r
            if value == "ugly":
                self.call("POST", path + (":abort" if r["wave"] else ":approve"), {})
            r = wait_until(stepped, SECONDS, "a step after %s" % r)

    def version(self):
        return self.call("GET", "/v1/config/a?environment=prod&consistency=linearizable")["version"]

    def bad(self, name, kills):
        value, gates, why = CASES[name]
        r = self.roll(value, gates, 300, kills)
        assert (r["state"], r["wave"]) == ("undone", 1) and why in r["why"], r
        wait_until(lambda: any(len(p.times) == 2 for p in self.programs), SECONDS, "it is back")
        (canary,) = [p for p in self.programs if p.times]
        assert canary.values["a"] == "old" and self.version() == 1
        print("%-8s %-15s 1 of 12 had it, for %5.1f s  %s" % (
            name, "leader killed" * kills, canary.times[1] - canary.times[0], r["why"]), flush=True)

    def good(self, kills):
        r = self.roll("new", CASES["query"][1] + CASES["hook"][1], 1, kills)
        wait_until(lambda: all(p.values["a"] == "new" for p in self.programs), SECONDS, "all")
        assert r["state"] == "done" and self.version() == 2, r
        assert all(len(p.history) == 2 for p in self.programs)
        print("a good value: %d waves, each program changed once, the key was written once; "
              "%d leaders were killed in all" % (r["wave"], self.kills))


def never_ready(shop):
    """A service under `confman run` whose check does not pass again after its restart."""
    member = shop.cluster.leader()
    mark = os.path.join(member.folder, "value")
    shop.call("PUT", "/v1/environments/web", {})
    shop.call("PUT", "/v1/config/web/a?environment=web", dict(value="old"))
    with subprocess.Popen(
            [confman_bin(), "run", "--endpoint", member.endpoint, "--environment", "web",
             "--prefix", "web/", "--service", "web", "--port", str(free_port()),
             "--check", "exec:sleep 1; grep -q old " + mark, "--",
             "sh", "-c", 'echo "$A" | tee "$0"; exec sleep 120', mark],
            stdout=subprocess.PIPE, text=True) as run:
        try:
            wait_until(lambda: shop.call("GET", "/v1/deliveries?environment=web")["counts"][
                "running"], SECONDS, "it runs")
            began = time.monotonic()
            r = shop.call("POST", "/v1/rollouts?environment=web", dict(
                changes=[dict(key="web/a", value="sick")], bake_s=0))
            assert [run.stdout.readline() for _ in range(3)] == ["old\n", "sick\n", "old\n"]
            print("confman run had it for %.1f s  %s" % (
                time.monotonic() - began, shop.call("GET", "/v1/rollouts/%d" % r["id"])["why"]))
        finally:
            run.terminate()


def count_many(cluster, count=2100):
    """More clients at one member than fit one page of a census: all members count them all."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    port = cluster.leader().port
    with contextlib.ExitStack() as sockets:
        for i in range(count):
            sockets.enter_context(socket.create_connection(("127.0.0.1", port))).sendall(
                b"GET /v1/subscribe?key=many HTTP/1.1\r\nhost: localhost\r\n"
                b"x-confman-client: many; host=h%d\r\n\r\n" % i)
        for m in cluster.members.values():
            wait_until(lambda: ask(m.endpoint, "POST", "/v1/rollouts?dry_run=true", dict(changes=[
                dict(key="many", value=1)]))[1].get("clients", {}).get("units") == count, SECONDS,
                "all clients are counted")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gate-interval-ms", default="1000")
    parser.add_argument("--no-kills", action="store_true")
    options, gates, passed = parser.parse_args(), Gates(), 3
    with prometheus(gates) as metrics, Cluster(3, args=[
            "--rollout-metrics", "http://" + metrics, "--rollout-hooks", "smoke=" + gates.url,
            "--subscribe-rate", "10000",
            "--rollout-gate-interval-ms", options.gate_interval_ms]) as cluster:
        shop = Shop(cluster, gates)
        for kills in (False,) if options.no_kills else (False, True):
            for name in CASES:
                wait_until(lambda: scraped(metrics), SECONDS, "Prometheus has scraped")
                shop.bad(name, kills)
                passed += 1
        shop.good(not options.no_kills)
        for p in shop.programs:
            p.close()
        never_ready(shop)
        count_many(cluster)
    print("%d passed, 0 failed" % passed)


if __name__ == "__main__":
    sys.exit(main())
