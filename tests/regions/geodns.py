"""GeoDNS in three regions, beside gdnsd; and the anycast recipe between two BIRDs:
geodns.py [Geo.test]."""
import ipaddress
import os
import random
import subprocess
import tempfile
import unittest

import dns.edns
import dns.message
import dns.query

from lib.cluster import free_port
from lib.node import ROOT
from lib.regions import PATIENCE, Federation, eventually

HOSTS = {"us": "192.0.2.1", "eu": "192.0.2.2", "ap": "192.0.2.3"}
MAP = """default us eu ap
10.1.0.0/16 us
10.2.0.0/16 eu  # with a hole
"10.2.128.0/17",AP
10.3.0.0/16 ap
127.0.0.0/8 eu
81.0.0.0/16 us
country:JP ap
continent:EU eu
"""
WRITE_DATABASE = """
use MaxMind::DB::Writer::Tree;
my $t = MaxMind::DB::Writer::Tree->new(ip_version => 6, record_size => 24, alias_ipv6_to_ipv4 => 1,
    database_type => "Test", languages => ["en"], description => {en => "test"},
    map_key_type_callback => sub { $_[0] =~ /code/ ? "utf8_string" : "map" });
$t->insert_network($$_[0], {country => {iso_code => $$_[1]}, continent => {code => $$_[2]}})
    for ["80.0.0.0/8", "DE", "EU"], ["81.0.0.0/8", "FR", "EU"], ["126.0.0.0/8", "JP", "AS"],
        ["2a00::/12", "DE", "EU"], ["82.0.0.0/8", "IT", "EU"], ["83.0.0.0/8", "ES", "EU"];
$t->write_tree(*STDOUT);
"""
GDNSD = """options => { listen => 127.0.0.1:%d, run_dir => %s/run, state_dir => %s/state }
plugins => { geoip => {
  maps => { m => { datacenters => [us, eu, ap], nets => { %s } } }
  resources => { web => { map => m, service_types => up, dcmap => { %s } } } } }
"""
UPSTREAM = """router id 192.0.2.1; protocol device {}
protocol bgp { local 192.0.2.1 as 64513; neighbor 192.0.2.10 as 64512;
               ipv4 { import all; export none; }; }
"""


def look(port, subnet=None, way=dns.query.udp):
    """(region, scope, TTL), or None without an answer."""
    options = [dns.edns.ECSOption.from_text(subnet)] if subnet else []
    a = way(dns.message.make_query("web.geo.consul", "A", use_edns=0, options=options),
            "127.0.0.1", port=port, timeout=PATIENCE)
    regions = [r for r, host in HOSTS.items() if a.answer and a.answer[0][0].address == host]
    scope = a.options[0].scopelen if subnet else 0
    return (regions[0], scope, a.answer[0].ttl) if regions else None


class Geo(unittest.TestCase):
    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        self.database = subprocess.check_output(["perl", "-e", WRITE_DATABASE])
        self.all = self.enterContext(Federation(eu=1, us=1, ap=1, args=[
            "--geo-map", self.write("map", MAP.replace("\n", "\r\n").encode("utf-16")),
            "--geo-database", self.write("mmdb", self.database)]))
        self.eu, self.us, self.ap = self.all.join()
        self.ids = {r: r.do("POST", "register", dict(service="web", host=HOSTS[r.name], port=80,
                                                     ttl_s=3600)).json["instance_id"]
                    for r in self.all.regions}
        eventually(lambda: self.eu.ask("GET", "regions:explain?address=::1&service=web")
                   .body.count(b"serving") == 3)

    def write(self, name, data):
        with open(os.path.join(self.folder, name), "wb") as f:
            f.write(data if isinstance(data, bytes) else data.encode())
        return f.name

    def start(self, *command):
        process = self.enterContext(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        self.addCleanup(process.terminate)
        return process

    def goes(self, subnet, region):
        eventually(lambda: look(self.eu.dns, subnet)[0] == region, "%s: %s" % (subnet, region))

    def test_regions_and_scopes(self):
        for subnet, *expected in (
                ("10.1.5.0/24", "us", 15), ("10.2.5.0/24", "eu", 17), ("10.2.200.0/24", "ap", 17),
                ("10.3.1.0/24", "ap", 16), ("11.0.0.0/24", "us", 8), ("10.2.0.0/16", "eu", 17),
                ("0.0.0.0/0", "eu", 0), (None, "eu", 0), ("83.1.2.0/24", "eu", 7),
                ("81.0.2.0/24", "us", 16), ("126.1.0.0/24", "ap", 8), ("2a01::/48", "eu", 12)):
            for way in (dns.query.udp, dns.query.tcp):
                self.assertEqual(list(look(self.eu.dns, subnet, way)[:2]), expected, subnet)
        self.assertIn("goes to ap, by line 8", self.eu.cli("region", "explain", "126.0.0.1", "web"))

    def test_health(self):
        self.us.cli("service", "maintenance", self.ids[self.us], "on")
        self.goes("10.1.5.0/24", "eu")
        with self.all.without(self.ap):
            self.goes("10.3.1.0/24", "eu")
            self.assertEqual(look(self.eu.dns, "10.3.1.0/24")[2], 5)
        self.goes("10.3.1.0/24", "ap")
        for r in (self.eu, self.ap):
            r.cli("service", "maintenance", self.ids[r], "on")
        self.goes("10.1.5.0/24", "us")      # all fail, and the answer is not empty

    def test_bad_files_leave_the_map_in_force(self):
        for name, data, why in (("mmdb", self.database[:-200], "mmdb"),
                                ("map", MAP + "10.3.0.0/16 eu", "line 10: line 5 has other"),
                                ("map", MAP + "10.3.0.1/16 eu", "line 10: expected a network")):
            self.write(name, data)
            eventually(lambda: any("GeoDNS is refused" in x and why in x
                                   for x in self.eu.door.log().splitlines()), why)
            self.goes("126.1.0.0/24", "ap")
        self.write("mmdb", self.database)
        self.write("map", "default eu")
        self.goes("126.1.0.0/24", "eu")

    def test_beside_gdnsd(self):
        draw, port = random.Random(1), free_port()

        def network(bits):
            return str(ipaddress.ip_network((10 << 24 | draw.getrandbits(24), bits), strict=False))
        nets = {network(draw.randint(12, 24)): draw.sample(list(HOSTS), 3) for _ in range(1000)}
        self.write("map", "default us eu ap\n"
                   + "".join("%s %s\n" % (n, " ".join(r)) for n, r in nets.items()))
        self.write("config", GDNSD % (
            port, self.folder, self.folder,
            ", ".join("%s => [%s]" % (n, ", ".join(r)) for n, r in nets.items()),
            ", ".join("%s => %s" % pair for pair in HOSTS.items())))
        os.mkdir(self.folder + "/zones")
        self.write("zones/consul", "@ SOA ns host 1 7200 1800 259200 900\n@ NS ns\n"
                   "ns A 127.0.0.1\nweb.geo 30 DYNA geoip!web\n")
        self.start("gdnsd", "-c", self.folder, "start")
        eventually(lambda: subprocess.run(["gdnsdctl", "-c", self.folder, "status"],
                                          capture_output=True).returncode == 0)
        self.goes("126.1.0.0/24", "us")
        for _ in range(10000):
            subnet = network(24)
            self.assertEqual(look(self.eu.dns, subnet)[:2], look(port, subnet)[:2], subnet)

    @unittest.skipUnless(os.geteuid() == 0, "network namespaces need root")
    def test_anycast(self):
        spaces = ["anycast-%d-%s" % (os.getpid(), x) for x in "ab"]
        for space in spaces:
            subprocess.check_call(["ip", "netns", "add", space])
            self.addCleanup(subprocess.call, ["ip", "netns", "del", space])
        subprocess.check_call(["ip", "-n", spaces[0], "link", "add", "wan", "type", "veth", "peer",
                               "wan", "netns", spaces[1]])
        recipe = os.path.join(ROOT, "contrib/anycast/")
        sockets = [os.path.join(self.folder, space) for space in spaces]
        for space, socket, host, config in zip(spaces, sockets, (10, 1), (
                recipe + "bird.conf", self.write("upstream", UPSTREAM))):
            subprocess.run(["ip", "-n", space, "-batch", "-"], check=True, text=True,
                           input="addr add 192.0.2.%d/24 dev wan\nlink set wan up\n" % host)
            self.start("ip", "netns", "exec", space, "bird", "-f", "-c", config, "-s", socket)
        self.start(recipe + "follow-health", self.us.door.url, sockets[0])

        def announced():
            return b"198.51.100.53/32" in subprocess.run(
                ["birdc", "-s", sockets[1], "show", "route"], capture_output=True).stdout
        eventually(announced)
        self.eu.cli("region", "drain", "us")
        eventually(lambda: not announced())
        self.goes("10.1.5.0/24", "eu")
        self.us.cli("region", "rejoin")
        eventually(announced)
