"""glibc, musl, Go and Java resolve services of 1, 30 and 3,000 instances, and one whose address is
a host name, behind dnsmasq and unbound. `make conformance` runs it.

It needs port 53 and its own /etc/resolv.conf, so it runs in network and mount namespaces.
"""
import json
import os
import subprocess
import sys
import tempfile

from lib.dns_client import HOST, SECONDS, Daemon, answers, free_both
from lib.dns_recursor import Recursor, reply_to
from lib.etcd_api import Api, pb
from lib.node import ROOT, Node

SOURCES = os.path.join(ROOT, "tests", "services", "resolvers")
SIZES = (1, 30, 3000)
LIMIT = 8
FIT_UDP = 28            # addresses in 512 bytes, which is all that musl before 1.2.4 takes
SRV_OVER_TCP = 900      # at least so many SRV records fit into one message
DNSMASQ = """listen-address=127.0.0.1
bind-interfaces
no-resolv
no-hosts
pid-file=
user=
group=
server=/consul/127.0.0.1#{port}
server=127.0.0.1#{recursor}
"""
UNBOUND = """server:
  interface: 127.0.0.1
  directory: "%(folder)s"
  pidfile: ""
  chroot: ""
  username: ""
  use-syslog: no
  do-not-query-localhost: no
  domain-insecure: "consul"
  module-config: "iterator"
remote-control:
  control-enable: no
forward-zone:
  name: "consul"
  forward-addr: 127.0.0.1@{port}
forward-zone:
  name: "."
  forward-addr: 127.0.0.1@{recursor}
"""
FRONTS = dict(
    dnsmasq=(["/usr/sbin/dnsmasq", "--keep-in-foreground", "--conf-file=%(folder)s/conf"], DNSMASQ),
    unbound=(["/usr/sbin/unbound", "-d", "-p", "-c", "%(folder)s/conf"], UNBOUND))


def run(*command, **options):
    return subprocess.run(command, check=True, text=True, timeout=300, **options)


def build_clients(folder):
    for name, compiler in (("glibc", "gcc"), ("musl", "musl-gcc")):
        run(compiler, "-o", folder + "/" + name, SOURCES + "/resolve.c")
    run("go", "build", "-o", folder + "/go", SOURCES + "/resolve.go",
        env=dict(os.environ, CGO_ENABLED="0"))
    run("javac", "-d", folder, SOURCES + "/Resolve.java")
    clients = {name: [folder + "/" + name] for name in ("glibc", "musl", "go")}
    return dict(clients, java=["java", "-cp", folder, "Resolve"])


def use_local_resolver(folder):
    run("ip", "link", "set", "lo", "up")
    for name, text in (("resolv.conf", "nameserver %s\n" % HOST),
                       ("nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")):
        with open(os.path.join(folder, name), "w", encoding="utf-8") as f:
            f.write(text)
        run("mount", "--bind", f.name, "/etc/" + name)


def addresses_of(size):
    return ["127.1.%d.%d" % (i // 250, i % 250 + 1) for i in range(size)]


def register(node):
    records = [("s%d" % size, address, {}) for size in SIZES for address in addresses_of(size)]
    records += [("ready", HOST, {}), ("with.some.dots", "127.3.0.1", {}),
                ("named", HOST, dict(address="db.example"))]
    puts = [pb.RequestOp(request_put=pb.PutRequest(
        key=("confman/service/default/%s/%s/x" % (name, agent)).encode(),
        value=json.dumps(dict(name=name, port=80, **more)).encode()))
        for name, agent, more in records]
    api = Api(node.endpoint)
    for i in range(0, len(puts), 100):
        api.Txn(pb.TxnRequest(success=puts[i:i + 100]), timeout=SECONDS)
    api.close()


def expectations(client, limit):
    """{name: (what may be found, the least and the most that must be found)}"""
    want = {"named.service.consul": ({"127.2.0.1"}, 1, 1),
            "with.some.dots.service.consul": ({"127.3.0.1"}, 1, 1)}
    for size in SIZES:
        addresses = addresses_of(size)
        want["s%d.service.consul" % size] = (
            set(addresses), min(size, limit or FIT_UDP), min(size, limit or FIT_UDP + 1))
        if client in ("go", "java"):
            targets = {"%s.addr.dc1.consul." % bytes(map(int, a.split("."))).hex()
                       for a in addresses}
            want["_s%d._tcp.service.consul" % size] = (targets, min(size, SRV_OVER_TCP), size)
    return want


def check(label, command, want):
    """Returns the number of names that were not resolved as expected."""
    out = subprocess.run(command + list(want), stdout=subprocess.PIPE, text=True, timeout=300,
                         check=False).stdout
    got = {line.split()[0]: set(line.split()[1:]) for line in out.splitlines()}
    failed = 0
    for name, (allowed, least, most) in want.items():
        found = got.get(name, set())
        good = found <= allowed and least <= len(found) <= most
        print("%s %s %s: %d" % ("ok  " if good else "FAIL", label, name, len(found)), flush=True)
        failed += not good
    return failed


def script(query, _):
    wanted = query.question[0].to_text() == "db.example. IN A"
    return [reply_to(query, "@ A 127.2.0.1") if wanted else reply_to(query)]


def alone(folder):
    use_local_resolver(folder)
    clients, recursor, total, failed = build_clients(folder), Recursor(script), 0, 0
    for limit in (0, LIMIT):
        port = free_both()
        with Node(args=["--listen-dns", "%s:%d" % (HOST, port), "--dns-answer-limit", str(limit),
                        "--dns-recursors", recursor.address]) as node:
            register(node)
            for front, (command, conf) in FRONTS.items():
                conf = conf.format(port=port, recursor=recursor.address.split(":")[1])
                with Daemon(command, dict(conf=conf), lambda _: answers(53)):
                    for client, program in clients.items():
                        want = expectations(client, limit)
                        total += len(want)
                        failed += check("limit %d, %s, %s," % (limit, front, client), program, want)
    recursor.close()
    print("%d passed, %d failed" % (total - failed, failed))
    return failed > 0


def main():
    unshare = ["unshare", "--net", "--mount"]
    if sys.argv[1:2] == ["--alone"]:
        sys.exit(alone(sys.argv[2]))
    if os.getuid() or subprocess.run(unshare + ["true"], check=False).returncode:
        print("dns_resolvers: skipped; it needs root and namespaces")
        print("0 passed, 0 failed, 1 skipped")
        return
    with tempfile.TemporaryDirectory(prefix="confman-resolvers-") as folder:
        command = unshare + [sys.executable, __file__, "--alone", folder]
        sys.exit(subprocess.run(command, check=False).returncode)


if __name__ == "__main__":
    main()
