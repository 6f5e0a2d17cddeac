"""The manual's recipes for CoreDNS, and for delegating a zone to GeoDNS: unbound follows the
delegation from a parent zone that CoreDNS serves. `make conformance` runs it.

The recipes use port 53 and addresses of their own, so it runs in a network namespace.
"""
import os
import re
import subprocess
import sys
import tempfile
import unittest

import dns.edns
import dns.rcode

from lib.dns_client import Daemon, addresses, answers, ask
from lib.node import ROOT, Node
from lib.regions import Federation, eventually

COREDNS = [os.environ.get("CONFMAN_PEERS", ROOT + "/build/peers") + "/coredns/bin/coredns",
           "-conf", "%(folder)s/Corefile"]
SERVERS = {"eu": "192.0.2.10", "us": "198.51.100.10"}
HOSTS = {"eu": "203.0.113.1", "us": "203.0.113.2"}
PARENT = """example.com:53 {
    bind 127.0.0.2
    file %(folder)s/zone
}
"""
APEX = """example.com. 3600 IN SOA ns.example.com. admin.example.com. 1 3600 600 86400 60
example.com. 3600 IN NS ns.example.com.
ns.example.com. 3600 IN A 127.0.0.2
"""
UNBOUND = """server:
  interface: 127.0.0.1@%(port)d
  directory: "%(folder)s"
  pidfile: ""
  chroot: ""
  username: ""
  use-syslog: no
  do-not-query-localhost: no
  module-config: "subnetcache iterator"
  send-client-subnet: 0.0.0.0/0
  qname-minimisation-strict: yes
remote-control:
  control-enable: no
stub-zone:
  name: "example.com"
  stub-addr: 127.0.0.2
"""


def block(page, start):
    """The manual's code block that begins with `start`."""
    with open(os.path.join(ROOT, "docs", page), encoding="utf-8") as f:
        return re.search(r"^```\w*\n(%s.*?)^```" % re.escape(start), f.read(), re.M | re.S)[1]


class Recipes(unittest.TestCase):
    def test_coredns_forwards_while_one_member_answers(self):
        corefile = block("services/dns.md", "consul:53")
        with Node(args=["--listen-dns", "10.0.0.2:8600"]) as node:
            node.rest.register("ready", host="10.1.0.1", port=80)
            for i in range(100):
                node.rest.register("web", host="10.1.0.%d" % i, port=80, id="web-%d" % i)
            with Daemon(COREDNS, dict(Corefile=corefile), lambda _: answers(53)):
                self.assertEqual(len(addresses(ask(53, "web.service.consul", tcp=True))), 100)
                self.assertIn(" 80 ", ask(53, "ready.service.consul", "SRV").answer[0].to_text())
                self.assertEqual(ask(53, "new.service.consul").rcode(), dns.rcode.NXDOMAIN)
                node.rest.register("new", host="10.1.0.2", port=80)
                self.assertEqual(addresses(ask(53, "new.service.consul")), ["10.1.0.2"])

    def test_a_resolver_follows_the_delegation(self):
        geo = self.enterContext(tempfile.NamedTemporaryFile("w"))
        geo.write("default us eu\n81.2.0.0/16 eu\n")
        geo.flush()
        both = self.enterContext(Federation(eu=1, us=1, args=[
            "--geo-map", geo.name, "--dns-domains", "consul,lb.example.com",
            "--dns-allow", "0.0.0.0/0,::/0"]))
        for region in both.ready():
            args = region.door.args
            args[args.index("--listen-dns") + 1] = SERVERS[region.name] + ":53"
            region.door.stop()
            region.door.start()
        regions = both.join()
        for region in regions:
            region.do("POST", "register", dict(service="web", host=HOSTS[region.name], port=80,
                                               ttl_s=3600))
        for region in regions:
            eventually(lambda: region.ask("GET", "regions:explain?address=::1&service=web")
                       .body.count(b"serving") == 2)
        zone = APEX + block("regions/geodns.md", "lb.example.com.")

        def resolve(port, subnet):
            answer = ask(port, "www.example.com", use_edns=0,
                         options=[dns.edns.ECSOption.from_text(subnet)])
            return addresses(answer)

        def listens(address):
            return lambda _: address in subprocess.check_output(["ss", "-Hlun"], text=True)
        self.enterContext(Daemon(COREDNS, dict(Corefile=PARENT, zone=zone),
                                 listens("127.0.0.2:53")))
        port = self.enterContext(Daemon(
            ["/usr/sbin/unbound", "-d", "-p", "-c", "%(folder)s/conf"], dict(conf=UNBOUND),
            lambda port: listens(":%d" % port)(port))).port
        self.assertEqual(resolve(port, "81.2.3.0/24"), [HOSTS["eu"]])
        # The members' own NS records name an address where no DNS server listens.
        self.assertTrue(ask(port, "lb.example.com", "NS").answer)
        self.assertEqual(resolve(port, "9.9.9.0/24"), [HOSTS["us"]])


def main():
    if sys.argv[1:] == ["--alone"]:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        for address in (*SERVERS.values(), "10.0.0.1", "10.0.0.2", "10.0.0.3"):
            subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
        result = unittest.main(argv=sys.argv[:1], exit=False).result
        failed = len(result.failures + result.errors)
        print("%d passed, %d failed" % (result.testsRun - failed, failed))
        sys.exit(failed > 0)
    if os.getuid() or subprocess.run(["unshare", "--net", "true"], check=False).returncode:
        print("dns_delegation: skipped; it needs root and namespaces")
        print("0 passed, 0 failed, 1 skipped")
        return
    sys.exit(subprocess.run(["unshare", "--net", sys.executable, __file__, "--alone"],
                            check=False).returncode)


if __name__ == "__main__":
    main()
