"""Programs that find services through Consul's API, unmodified, on the door for Consul's clients;
`make conformance` calls it. Each finds a service, hears of a change, and goes on through a restart.
Others read resolved configs from the KV.

Set-ups are those of docs/services/proxies.md. tools/clients.sh installs what Debian does not have.
"""
import json
import os
import pathlib
import shutil
import subprocess
import unittest

from lib.consul import consul_node
from lib.dns_client import Daemon, connects, prometheus_ready
from lib.node import ROOT, free_port, wait_until
from lib.npm import install
from lib.setups import Backend, setup
from lib.web import curl

HERE = os.path.dirname(os.path.abspath(__file__))
CLIENTS = os.path.join(ROOT, "build", "clients", "bin")
SECONDS = 30


VAULT = """
storage "consul" {
  address = "127.0.0.1:%(consul)d"
  path = "vault/"
}
service_registration "consul" {
  address = "127.0.0.1:%(consul)d"
}
listener "tcp" {
  address = "127.0.0.1:%(port)d"
  tls_disable = true
}
api_addr = "http://127.0.0.1:%(port)d"
cluster_addr = "http://127.0.0.1:%(cluster)d"
disable_mlock = true
"""


def program(name):
    path = shutil.which(name, path=CLIENTS)
    if not path:
        raise unittest.SkipTest("%s is not installed" % name)
    return path


class ClientTest(unittest.TestCase):
    def setUp(self):
        self.node = consul_node().start()
        self.addCleanup(self.node.close)
        self.backends = [Backend(), Backend()]
        for b in self.backends:
            self.addCleanup(b.close)

    def put(self, path, body=None):
        answer = curl(self.node.consul + path, "-X", "PUT",
                      body=json.dumps(body).encode() if body else b"")
        self.assertEqual(answer.status, 200, answer.body)

    def register(self, backend, **more):
        self.put("agent/service/register", dict(
            Name="shop", ID="shop-%d" % backend.port, Port=backend.port,
            Check=dict(TTL="1h", Status="passing"), **more))

    def deregister(self, backend):
        self.put("agent/service/deregister/shop-%d" % backend.port)

    def story(self, sees, **more):
        """sees(): the ports that the program sends requests to now."""
        one, two = self.backends
        self.register(one, **more)
        wait_until(lambda: sees() == {one.port}, SECONDS, "it finds the service")
        self.register(two, **more)
        wait_until(lambda: sees() == {one.port, two.port}, SECONDS, "it hears of a second one")
        self.node.stop()
        self.assertEqual(sees(), {one.port, two.port}, "it keeps what it knows")
        self.node.start()
        self.deregister(one)
        wait_until(lambda: sees() == {two.port}, SECONDS, "it goes on after a restart")

    def asked(self, port, *args):
        """Who answers behind a proxy: it takes turns."""
        def ask():
            answer = curl("http://127.0.0.1:%d/" % port, *args)
            return int(answer.body.rsplit(b":")[-1]) if answer.status == 200 else 0

        return lambda: {ask() for _ in range(4)}

    def test_traefik(self):
        port = free_port()
        conf = setup("services/proxies.md", "traefik.yml", consul=self.node.consul_port,
                     listen=port)
        conf += "global: {checkNewVersion: false, sendAnonymousUsage: false}\n"
        command = [program("traefik"), "--configfile", "%(folder)s/traefik.yml"]
        with Daemon(command, {"traefik.yml": conf}, lambda _: connects(port)):
            self.story(self.asked(port, "-H", "Host: shop.example"),
                       Tags=["traefik.enable=true",
                             "traefik.http.routers.shop.rule=Host(`shop.example`)"])

    def test_haproxy_by_consul_template(self):
        port = free_port()
        haproxy = ["/usr/sbin/haproxy", "-W", "-db", "-f", "%(folder)s/haproxy.cfg"]
        files = {"haproxy.ctmpl": setup("services/proxies.md", "haproxy.ctmpl", listen=port),
                 "haproxy.cfg": "defaults\n  mode http\n  timeout connect 1s\n  timeout client 1s\n"
                                "  timeout server 1s\nlisten none\n  bind 127.0.0.1:%d\n" % port}
        # HAProxy ignores SIGUSR2 (mask 0x800) until shortly after its new worker starts to serve.
        files["reload"] = ("while grep -q '^SigCgt.*[0-7]..$' /proc/$1/status; do sleep .01; done\n"
                           "kill -USR2 $1\n")
        files = {name: text.replace("%", "%%") for name, text in files.items()}
        with Daemon(haproxy, files, lambda _: connects(port)) as proxy:
            folder = proxy.folder.name
            reload = "sh %s/reload %d" % (folder, proxy.process.pid)
            template = "%s/haproxy.ctmpl:%s/haproxy.cfg:%s" % (folder, folder, reload)
            command = [program("consul-template"), "-consul-addr",
                       "127.0.0.1:%d" % self.node.consul_port, "-kill-signal", "SIGTERM",
                       "-template", template]
            with Daemon(command, {}, lambda _: True):
                self.story(self.asked(port))

    def test_prometheus(self):
        port = free_port()
        conf = ("global: {scrape_interval: 1s}\nscrape_configs:\n- job_name: all\n"
                "  consul_sd_configs: [{server: '127.0.0.1:%d', services: [shop],"
                " refresh_interval: 1s}]\n" % self.node.consul_port)
        command = [program("prometheus"), "--config.file=%(folder)s/conf",
                   "--storage.tsdb.path=%(folder)s/data",
                   "--web.listen-address=127.0.0.1:" + str(port)]

        def targets():
            found = curl("http://127.0.0.1:%d/api/v1/targets" % port).json
            return {int(t["discoveredLabels"]["__meta_consul_service_port"])
                    for t in found["data"]["activeTargets"]}

        with Daemon(command, dict(conf=conf), lambda _: prometheus_ready(port)):
            self.story(targets)

    def test_vault_keeps_its_data_here(self):
        port = free_port()
        conf = VAULT % dict(consul=self.node.consul_port, port=port, cluster=free_port())
        url = "http://127.0.0.1:%d/v1/" % port

        def ask(method, path, body=None, token=""):
            answer = curl(url + path, "-X", method, "-H", "X-Vault-Token: " + token,
                          body=json.dumps(body or {}).encode() if method == "PUT" else None)
            return answer if answer.status in (200, 204) else None

        def passing():
            found = curl(self.node.consul + "health/service/vault?passing&tag=active").json
            return [one["Service"]["Port"] for one in found] == [port]

        command = [program("vault"), "server", "-config", "%(folder)s/vault.hcl"]
        with Daemon(command, {"vault.hcl": conf}, lambda _: connects(port)):
            made = wait_until(lambda: ask("PUT", "sys/init", dict(secret_shares=1,
                                                                  secret_threshold=1)),
                              SECONDS, "it makes its seal").json
            self.assertFalse(ask("PUT", "sys/unseal", dict(key=made["keys"][0])).json["sealed"])
            token = made["root_token"]
            wait_until(passing, SECONDS, "it leads, and says so")
            self.assertTrue(ask("PUT", "cubbyhole/a", dict(x="1"), token))
            self.node.stop()
            self.node.start()
            wait_until(lambda: ask("PUT", "cubbyhole/b", dict(x="2"), token), SECONDS, "it writes")
            self.assertEqual(ask("GET", "cubbyhole/a", token=token).json["data"], dict(x="1"))

    def test_npm(self):
        folder = os.path.join(HERE, "node_consul")
        install(folder, "npm's consul")
        with subprocess.Popen(["node", "client_test.js"], cwd=folder, text=True,
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              env=dict(os.environ, PORT=str(self.node.consul_port))) as client:
            said = []
            for line in client.stdout:
                said.append(line)
                if line == "restart\n":
                    self.node.stop()
                    self.node.start()
                    client.stdin.write("done\n")
                    client.stdin.flush()
        self.assertEqual(client.returncode, 0, "".join(said))


class ConfigTest(unittest.TestCase):
    """The environment prod inherits app/db/url, which refers to a config that prod overrides."""

    def setUp(self):
        self.node = consul_node(args=["--consul-config-prefix", "configs"]).start()
        self.addCleanup(self.node.close)
        self.address = "127.0.0.1:%d" % self.node.consul_port
        self.put("environments/prod", parent="default")
        self.put("config/shared/host", value="localhost")
        self.put("config/shared/host?environment=prod", value="db1")
        self.put("config/app/db/url", value="postgres://${shared/host}")
        self.put("config/app/db/password?force=true", value="${secret:secret/db#password}")
        self.put("config/app/timeout", value=5)

    def put(self, path, **body):
        answer = curl(self.node.url + "/v1/" + path, "-X", "PUT", "-H",
                      "content-type: application/json", body=json.dumps(body).encode())
        self.assertLess(answer.status, 300, answer)

    def story(self, sees):
        """sees(url, timeout) is true if the program has exactly these values."""
        wait_until(lambda: sees("postgres://db1", 5), SECONDS, "it reads the configs")
        self.put("config/shared/host?environment=prod", value="db2")
        wait_until(lambda: sees("postgres://db2", 5), SECONDS, "it follows a reference")
        self.node.stop()
        self.node.start()
        self.put("config/app/timeout", value=6)
        wait_until(lambda: sees("postgres://db2", 6), SECONDS, "it follows the parent")

    def test_consul_template(self):
        template = ('{{ key "configs/prod/app/db/url" }}'
                    '{{ range tree "configs/prod/app" }} {{ .Key }}={{ .Value }}{{ end }} '
                    '{{ (key "configs/prod:json/app" | parseJSON).timeout }}')
        command = [program("consul-template"), "-consul-addr", self.address, "-kill-signal",
                   "SIGTERM", "-template", "%(folder)s/in:%(folder)s/out"]
        with Daemon(command, {"in": template}, lambda _: True) as daemon:
            out = pathlib.Path(daemon.folder.name, "out")
            self.story(lambda url, timeout: out.exists() and out.read_text() ==
                       f"{url} db/url={url} timeout={timeout} {timeout}")

    def check_viper(self, form):
        with subprocess.Popen([program("viper"), self.address, f"configs/prod:{form}/app", form],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as viper:
            viper.stdout.readline()

            def sees(url, timeout):
                print(file=viper.stdin, flush=True)
                return json.loads(viper.stdout.readline()) == dict(db=dict(url=url),
                                                                   timeout=timeout)
            self.story(sees)

    def test_viper_with_json(self):
        self.check_viper("json")

    def test_viper_with_yaml(self):
        self.check_viper("yaml")
