"""Moves five hosts from a real Consul with ACLs to confman, as docs/migrate/consul.md says.

    tests/py tests/consul/consul_move.py [guide] [standby-first] [primary-first]

The hosts run Patroni, `consul lock`, web servers and HAProxy, under load. There must never be two
primaries or two holders of the lock. By the guide, no lookup may be empty and no request may fail
either. The other two orders move a database host too early. `make conformance` runs this as root.
"""
import collections
import contextlib
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import uuid

import psycopg2

from lib.cluster import Cluster
from lib.consul_servers import CONSUL
from lib.consul_sync import Sync
from lib.dns_client import free_both
from lib.http_client import Http
from lib.node import confman_bin, free_port, wait_until

SECONDS = 180
MASTER = str(uuid.uuid4())
READ = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }'
HAPROXY = """
defaults
  mode http
  timeout connect 5s
  timeout client 30s
  timeout server 30s
resolvers agent
  nameserver local 127.0.0.1:%d
  accepted_payload_size 8192
listen web
  bind 127.0.0.1:%d
  server-template web 6 _web._tcp.service.consul resolvers agent init-addr none
"""
# The job takes a lock of the kernel, which a second holder of Consul's lock would not get.
JOB = "exec 9>held; flock -n 9 || echo %s >>overlaps; echo %s >>holders; exec sleep 3600"


def ask(port, method, path, body=None, token=MASTER):
    status, answer = Http(port).ask(method, path, body, token=token).outcome
    assert status in (200, 201), (method, path, status, answer)
    return answer


def until(what, condition):
    def met():
        try:
            return condition()
        except (OSError, AssertionError, psycopg2.Error):
            return False
    wait_until(met, SECONDS, what)


class World(contextlib.ExitStack):
    """The servers of both sides, and the processes and files of a run."""

    def __init__(self):
        super().__init__()
        self.folder = tempfile.mkdtemp(prefix="confman-move-")
        os.chmod(self.folder, 0o755)
        self.port, self.serf = free_port(), free_port()
        self.url = "http://127.0.0.1:%d" % self.port

    def write(self, name, content):
        path = os.path.join(self.folder, name)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "w") as f:
            f.write(content if isinstance(content, str) else json.dumps(content))
        return path

    def lines(self, name):
        with open(os.path.join(self.folder, name), "a+") as f:
            f.seek(0)
            return f.read().splitlines()

    def spawn(self, name, *command):
        with open(os.path.join(self.folder, name + ".log"), "a") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.folder)
        self.callback(process.wait)
        self.callback(process.terminate)
        return process

    def consul(self, name, ports, tokens, *more):
        settings = dict(
            node_name=name, node_id=str(uuid.uuid4()), bind_addr="127.0.0.1",
            data_dir=os.path.join(self.folder, name + ".consul"), disable_update_check=True,
            primary_datacenter="dc1", ports={"serf_wan": -1, "server": free_port(), **ports},
            acl=dict(enabled=True, default_policy="deny", tokens=tokens))
        return self.spawn(name + "-consul", CONSUL, "agent", "-config-file",
                          self.write(name + ".json", settings), *more)

    def token(self, rules):
        policy = ask(self.port, "PUT", "acl/policy", dict(Name=uuid.uuid4().hex, Rules=rules))
        return ask(self.port, "PUT", "acl/token",
                   dict(Policies=[dict(ID=policy["ID"])]))["SecretID"]

    def start(self):
        self.consul("server", dict(http=self.port, dns=-1, serf_lan=self.serf),
                    dict(master=MASTER, agent=MASTER), "-server", "-bootstrap")
        until("Consul leads", lambda: ask(self.port, "GET", "catalog/service/consul"))
        self.reader = self.token(READ)
        cluster = Cluster(3)
        self.members = list(cluster.members.values())
        for m in self.members:
            m.consul_port, m.dns_port = free_port(), free_both()
            m.args += ["--listen-consul", "127.0.0.1:%d" % m.consul_port, "--bcrypt-cost", "4",
                       "--listen-dns", "127.0.0.1:%d" % m.dns_port, "--dns-user", "dns"]
        self.enter_context(cluster)
        self.node = self.members[0]
        for path, body in (("user/add", dict(name="root", password="pw")),
                           ("user/add", dict(name="dns", password="pw")),
                           ("user/grant", dict(user="root", role="root")), ("enable", {})):
            ask(self.node.port, "POST", "/v3/auth/" + path, body, None)
        self.confman("role", "grant", "dns", "--services", "default", "--verbs", "read")
        self.confman("user", "grant-role", "dns", "dns")
        self.confman("role", "grant", "agent", "--services", "default", "--verbs", "read,write")
        self.confman("service-account", "set", "agent", "--roles", "agent")
        self.key = self.confman("service-account", "key", "add", "agent").stdout.strip()
        self.source = ["--source-password-file", self.write("management.token", MASTER)]

    def confman(self, *words):
        done = subprocess.run([confman_bin(), *words, "--endpoint", self.node.endpoint,
                               "--user", "root:pw"], capture_output=True, text=True)
        assert done.returncode == 0, done
        return done

    def bring(self, *more):
        """Imports, and returns the warnings about locks."""
        said = self.confman("import", "consul", self.url, *self.source, "--to",
                            "127.0.0.1:%d" % self.node.consul_port, *more).stderr
        return [line for line in said.splitlines() if "warning: lock " in line]


class Host:
    def __init__(self, world, name, services=()):
        self.world, self.name, self.port, self.dns = world, name, free_port(), free_both()
        self.token = world.token(READ + """ service_prefix "" { policy = "write" }
            key_prefix "" { policy = "write" } session "%s" { policy = "write" }
            agent_prefix "" { policy = "read" }""" % name)
        definitions = []
        for service in services:
            port = free_port()
            world.spawn(name + "-" + service, sys.executable, "-m", "http.server", "--bind",
                        "127.0.0.1", "--directory", os.path.dirname(world.write("www/ok", "")),
                        str(port))
            definitions.append(dict(name=service, port=port, token=self.token, check=dict(
                http="http://127.0.0.1:%d/ok" % port, interval="5s")))
        self.definitions = os.path.dirname(world.write(name + ".d/services.json",
                                                       dict(services=definitions)))
        self.agent = world.consul(
            name, dict(http=self.port, dns=self.dns, serf_lan=free_port()),
            dict(agent=world.token('node "%s" { policy = "write" }' % name), default=world.reader),
            "-retry-join", "127.0.0.1:%d" % world.serf, "-config-dir", self.definitions)
        until(name + " joins", lambda: ask(world.port, "GET", "health/node/" + name))
        self.moved = False

    def move(self):
        w = self.world
        if self.moved:
            return
        self.moved = True
        self.agent.kill()
        self.agent.wait()
        w.spawn(self.name + "-confman", confman_bin(), "agent", "--node-name", self.name,
                "--servers", ",".join("127.0.0.1:%d" % m.consul_port for m in w.members),
                "--dns-servers", ",".join("127.0.0.1:%d" % m.dns_port for m in w.members),
                "--listen", "127.0.0.1:%d" % self.port, "--listen-dns", "127.0.0.1:%d" % self.dns,
                "--config-dir", self.definitions, "--token-file", w.write("agent.token", w.key),
                "--default-token-file", w.write("default.token", w.reader))
        until("Consul misses " + self.name, lambda: any(
            c["Status"] == "critical" for c in ask(w.port, "GET", "health/node/" + self.name)))


class DatabaseHost(Host):
    def __init__(self, world, name):
        super().__init__(world, name)
        self.postgres, rest = free_port(), "127.0.0.1:%d" % free_port()
        home, listen = os.path.join(world.folder, name), "127.0.0.1:%d" % self.postgres
        self.settings = world.write(name + "/patroni.yml", dict(
            scope="pg", name=name, restapi=dict(listen=rest, connect_address=rest),
            consul=dict(host="127.0.0.1:%d" % self.port, token=self.token, register_service=True),
            bootstrap=dict(dcs=dict(ttl=30, loop_wait=5, retry_timeout=10)),
            postgresql=dict(
                listen=listen, connect_address=listen, bin_dir="/usr/lib/postgresql/15/bin",
                data_dir=home + "/data", pgpass=home + "/pgpass",
                parameters=dict(unix_socket_directories=home, fsync="off"),
                pg_hba=["host all all 127.0.0.1/32 trust",
                        "host replication all 127.0.0.1/32 trust"],
                authentication=dict(superuser=dict(username="postgres"),
                                    replication=dict(username="replicator", password="r")))))
        shutil.chown(home, "postgres")
        self.start_patroni()
        until(name + " runs PostgreSQL", lambda: self.sql("select 1"))
        self.start_lock()
        until("the job runs", lambda: world.lines("holders"))

    def start_patroni(self):
        self.patroni = self.world.spawn(self.name + "-patroni", "setpriv", "--reuid=postgres",
                                        "--regid=postgres", "--init-groups", "patroni",
                                        self.settings)

    def start_lock(self):
        self.lock = self.world.spawn(
            self.name + "-lock", CONSUL, "lock", "-http-addr", "127.0.0.1:%d" % self.port,
            "-token", self.token, "job", JOB % (self.name, self.name))

    def stop_lock(self):
        self.lock.terminate()
        self.lock.wait()

    def patronictl(self, verb):
        subprocess.run(["patronictl", "-c", self.settings, verb, "--wait", "pg"], check=True,
                       capture_output=True, timeout=SECONDS)

    def sql(self, text):
        with contextlib.closing(psycopg2.connect(host="127.0.0.1", port=self.postgres,
                                                 user="postgres", connect_timeout=10)) as c:
            c.autocommit = True
            cursor = c.cursor()
            cursor.execute(text)
            return cursor.fetchone()[0]

    def is_primary(self):
        try:
            return not self.sql("select pg_is_in_recovery()")
        except psycopg2.Error:
            return False


class Load:
    """Repeats each probe in a thread of its own, and counts what they see."""

    def __init__(self, world, databases, balancer):
        self.world, self.databases, self.balancer = world, databases, balancer
        self.seen, self.ending = collections.Counter(), threading.Event()
        self.twice_since, self.longest_twice = {}, 0.0
        probes = [(self.look_up, "Consul", world.port),
                  (self.look_up, "confman", world.members[1].consul_port),
                  (self.request,), (self.write,)]
        self.threads = [threading.Thread(target=self.repeat, args=p) for p in probes]
        for thread in self.threads:
            thread.start()
        world.callback(self.stop)

    def repeat(self, probe, *args):
        while not self.ending.wait(0.02):
            try:
                probe(*args)
            except (OSError, AssertionError, http.client.HTTPException, psycopg2.Error) as e:
                self.seen["failed: %s, %r" % (probe.__name__, e)] += 1

    def look_up(self, side, port):
        for query in ("web?", "single?", "pg?tag=primary&"):
            ports = [e["Service"]["Port"] for e in ask(
                port, "GET", "health/service/%spassing" % query, token=self.world.reader)]
            self.seen["lookups"] += 1
            if not ports:
                self.seen["failed: empty lookup of %s in %s" % (query, side)] += 1
            if len(ports) == len(set(ports)):
                self.twice_since.pop((side, query), None)
                continue
            self.seen["lookups with an instance twice"] += 1
            since = self.twice_since.setdefault((side, query), time.monotonic())
            self.longest_twice = max(self.longest_twice, time.monotonic() - since)

    def request(self):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.balancer, 30)) as c:
            c.request("GET", "/ok")
            assert c.getresponse().status == 200
        self.seen["requests through HAProxy"] += 1

    def write(self):
        primaries = [d for d in self.databases if d.is_primary()]
        self.seen["two primaries"] += len(primaries) > 1
        assert primaries, "no primary"
        primaries[0].sql("insert into t values (1) returning 1")
        self.seen["rows written"] += 1
        self.ending.wait(0.1)

    def stop(self):
        self.ending.set()
        for thread in self.threads:
            thread.join()


def move_too_early(world, host, other):
    """The host's Patroni and `consul lock` restart on confman, while the other's use Consul."""
    def cycles():
        return sum("Lock owner: held in Consul" in line or "leader (held in Consul)" in line
                   for line in world.lines(host.name + "-patroni.log"))

    host.move()
    host.stop_lock()
    host.start_lock()
    host.patroni.terminate()
    host.patroni.wait()
    host.start_patroni()
    before = cycles()
    until("Patroni keeps finding the lock taken", lambda: cycles() >= before + 3)
    until("the host on Consul has the primary", other.is_primary)
    assert ask(host.port, "GET", "kv/job/.lock")[0]["Session"] in [
        s["ID"] for s in ask(host.port, "GET", "session/list") if s["Name"] == "held in Consul"]


def move_keys_and_locks(world, databases):
    databases[0].patronictl("pause")
    for d in databases:
        d.stop_lock()
    world.bring("--only", "keys", "--replace")
    for d in databases:
        d.move()
    until("no lock is held in Consul", lambda: not world.bring("--only", "keys"))
    holders = len(world.lines("holders"))
    for d in databases:
        d.start_lock()
    until("the job runs again", lambda: len(world.lines("holders")) > holders)
    until("the primary has its lock", lambda: ask(
        databases[0].port, "GET", "kv/service/pg/leader?raw") == databases[0].name)
    databases[0].patronictl("resume")


def finish(world, sync, hosts, load):
    until("Consul has only copies", lambda: all(
        e["Node"].endswith("-via-confman") for name in ("web", "single", "pg")
        for e in ask(world.port, "GET", "catalog/service/" + name)))
    until("confman has no copies", lambda: not any(
        n["Node"].endswith("-via-consul") for n in ask(hosts[0].port, "GET", "catalog/nodes")))
    load.stop()
    sync.stop()
    assert sync.remove().returncode == 0
    assert list(ask(world.port, "GET", "catalog/services")) == ["consul"]
    assert len(ask(hosts[0].port, "GET", "health/service/web?passing")) == 2


def story(world, order):
    world.start()
    hosts = [Host(world, "web1", ["web", "single"]), Host(world, "lb"),
             Host(world, "web2", ["web"])]
    databases = [DatabaseHost(world, "db1"), DatabaseHost(world, "db2")]
    databases[0].sql("create table t (n int); select 1")
    # Patroni does not promote a standby that is behind.
    until("the standby streams", lambda: databases[1].sql("select count(*) + 1 from t"))
    balancer = free_port()
    world.spawn("haproxy", "haproxy", "-db", "-f",
                world.write("haproxy.cfg", HAPROXY % (hosts[1].dns, balancer)))
    until("HAProxy serves", lambda: Http(balancer).ask("GET", "/ok").status == 200)
    until("all pass", lambda: [len(ask(world.port, "GET", "health/service/%s?passing" % name))
                               for name in ("web", "single", "pg")] == [2, 1, 2])

    warnings = world.bring("--only", "acls,keys,queries")
    for lock in ("job/.lock: db1", "service/pg/leader: db1"):
        assert any(lock in line for line in warnings), warnings
    sync = Sync(world.node, world.url, *world.source, "--token", world.key)
    world.callback(lambda: world.write("sync.log", sync.log()))
    world.callback(sync.stop)
    sync.wait_for_log("both sides have all services")
    load, began = Load(world, databases, balancer), time.monotonic()
    if order == "guide":
        for host in hosts:
            host.move()
        move_keys_and_locks(world, databases)
        rows = load.seen["rows written"]
        until("the standby follows", lambda: databases[1].sql("select count(*) from t") > rows)
        finish(world, sync, hosts, load)
    else:
        move_too_early(world, *(databases if order == "primary-first" else databases[::-1]))
        load.stop()
    print("%s: %.0f s, %s, holders of the lock: %s" % (
        order, time.monotonic() - began, dict(load.seen), world.lines("holders")))
    print("An instance was listed twice for at most %.2f s." % load.longest_twice)
    assert not load.seen["two primaries"] and not world.lines("overlaps")
    assert order != "guide" or not any(what.startswith("failed") for what in load.seen)


def main():
    orders = sys.argv[1:] or ["guide", "standby-first", "primary-first"]
    for order in orders:
        with World() as world:
            print("The logs are in %s until the run succeeds." % world.folder, flush=True)
            story(world, order)
        shutil.rmtree(world.folder)
    print("%d passed, 0 failed" % len(orders))


if __name__ == "__main__":
    main()
