"""Programs that register and find services through Eureka's API, unmodified; `make conformance`
calls it. Each registers itself, finds a service, hears of changes, and goes on through a restart.

tools/clients.sh installs what Debian does not have; spring.py has Java's clients.
"""
import os

from lib.dns_client import Daemon, prometheus_ready
from lib.eureka_story import StoryTest
from lib.node import ROOT, free_port
from lib.npm import install
from lib.web import curl

HERE = os.path.dirname(os.path.abspath(__file__))
PYTHON = os.path.join(ROOT, "build", "clients", "python")


class EurekaTest(StoryTest):
    def test_npm(self):
        folder = os.path.join(HERE, "eureka_js")
        install(folder, "npm's eureka-js-client")
        self.run_client(["env", "EUREKA=" + self.eureka, "PORT={own}", "node",
                         os.path.join(folder, "client.js")], "npm")

    def test_python(self):
        if not os.path.isdir(PYTHON):
            self.skipTest("py-eureka-client is not installed")
        self.run_client(["env", "PYTHONPATH=" + PYTHON, "/usr/bin/python3",
                         os.path.join(HERE, "eureka_python.py"), self.eureka, "{own}"], "python")

    def prometheus(self, discovery, label):
        port = free_port()
        conf = ("global: {scrape_interval: 1s}\nscrape_configs:\n- job_name: all\n"
                "  %s\n  relabel_configs:\n  - {source_labels: [%s], regex: '(?i)shop', action:"
                " keep}\n" % (discovery, label))
        command = ["/usr/bin/prometheus", "--config.file=%(folder)s/conf",
                   "--storage.tsdb.path=%(folder)s/data",
                   "--web.listen-address=127.0.0.1:" + str(port)]

        def targets():
            found = curl("http://127.0.0.1:%d/api/v1/targets" % port).json
            return sorted(int(t["discoveredLabels"]["__address__"].rsplit(":")[-1])
                          for t in found["data"]["activeTargets"])

        with Daemon(command, dict(conf=conf), lambda _: prometheus_ready(port)):
            self.story(targets)

    def test_prometheus_by_eureka(self):
        self.prometheus("eureka_sd_configs: [{server: '%s', refresh_interval: 1s}]" % self.eureka,
                        "__meta_eureka_app_name")

    def test_prometheus_by_http(self):
        self.prometheus("http_sd_configs: [{url: '%s/sd/prometheus', refresh_interval: 1s}]"
                        % self.node.url, "__meta_confman_service")
