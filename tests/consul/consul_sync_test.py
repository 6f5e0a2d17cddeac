"""confman sync consul, with a second confman in place of Consul. consul_move.py uses a real one."""
import pytest

from lib.agent import Agent
from lib.consul import consul_node
from lib.consul_sync import Sync
from lib.discovery import SECONDS, DiscoveryTest
from lib.http_client import Http
from lib.node import wait_until
from lib.sink_targets import cli


class SyncTest(DiscoveryTest):
    def setUp(self):
        super().setUp()
        self.enable_auth()
        self.other = self.enterContext(consul_node(args=["--bcrypt-cost", "4"]))
        self.url = "http://127.0.0.1:%d" % self.other.consul_port

    def consul(self, method, path, body=None):
        status, answer = Http(self.other.consul_port).ask(method, path, body).outcome
        self.assertEqual(status, 200, answer)
        return answer

    def start(self):
        sync = Sync(self.node, self.url, "--user", "root:pw")
        self.addCleanup(sync.stop)
        return sync.wait_for_log("both sides have all services")

    def register(self, side, node, status="passing", agent=None, name="web", **more):
        checks = [dict(CheckID="c-" + name, Name="c", ServiceID=name, Status=status)]
        checks += [dict(CheckID="serfHealth", Name="serf", Status=agent)] * bool(agent)
        side("PUT", "catalog/register", dict(
            Node=node, Address="192.0.2." + node[-1], NodeMeta=dict(rack=node), Checks=checks,
            Service={"Service": name, "Port": 80, **more}))

    def finds(self, side, name="web", query=""):
        return sorted(e["Node"]["Node"] for e in side("GET", "health/service/" + name + query))

    def wait_for(self, side, nodes, name="web", query="?passing"):
        wait_until(lambda: self.finds(side, name, query) == nodes, SECONDS, str(nodes))

    def test_each_side_finds_the_instances_of_the_other(self):
        service = dict(Tags=["v1"], Meta=dict(a="b"), Weights=dict(Passing=5, Warning=2))
        self.register(self.consul, "n1", **service)
        self.register(self.must, "n2", "warning")
        sync = self.start()
        self.assertEqual([self.finds(self.must), self.finds(self.consul)],
                         [["n1-via-consul", "n2"], ["n1", "n2-via-confman"]])
        [copy] = self.must("GET", "health/service/web?passing&node-meta=rack:n1")
        self.assertEqual({name: copy["Service"][name] for name in (*service, "Address")},
                         dict(service, Address="192.0.2.1"))
        self.assertEqual([c["Status"] for c in self.consul("GET", "health/node/n2-via-confman")],
                         ["warning"])
        self.assertNotIn("via-confman", cli(self.node, "import", "consul", self.url, "--token",
                                            self.root, "--to", sync.to, "--dry-run",
                                            "--only", "services"))
        self.register(self.consul, "n1", agent="critical", **service)
        self.wait_for(self.must, [])
        self.must("PUT", "catalog/deregister", dict(Node="n2"))
        sync.wait_for_log("n2-via-confman: removed")
        self.assertNotIn("n2-via-confman", str(self.consul("GET", "catalog/nodes")))
        self.assertEqual([line for line in sync.log().splitlines() if "web on" in line], [
            "confman: web on n1-via-consul: passing", "Consul: web on n2-via-confman: warning",
            "confman: web on n1-via-consul: critical", "Consul: web on n2-via-confman: removed"])

    def test_copies_stay_while_a_side_is_away_or_hides_its_services(self):
        self.register(self.consul, "n1")
        self.register(self.consul, "n3", name="..")
        sync = self.start()
        self.other.stop()
        sync.wait_for_log("stay as they are until Consul answers")
        self.other.start()
        sync.wait_for_log("both sides have all services", 2)
        self.other.rest.post("/v3/auth/user/add", dict(name="root", password="pw"))
        self.other.rest.post("/v3/auth/user/grant", dict(user="root", role="root"))
        self.other.rest.post("/v3/auth/enable", {})
        sync.wait_for_log("the token needs write on all services")
        self.assertEqual(self.finds(self.must, query="?passing"), ["n1-via-consul"])
        self.assertNotIn(": removed", sync.log())

    def test_instances_that_share_a_node_address_are_all_copied(self) -> None:
        self.register(self.consul, "a1", Address="192.0.2.7")
        self.register(self.consul, "b1", Address="192.0.2.8")
        self.register(self.consul, "c1", "critical", Address="192.0.2.8")
        self.register(self.must, "d1", Address="192.0.2.9")
        self.start()
        self.assertEqual(self.finds(self.must),
                         ["a1-via-consul", "b1-via-consul", "c1-via-consul", "d1"])
        self.assertEqual(self.finds(self.consul), ["a1", "b1", "c1", "d1-via-confman"])

    @pytest.mark.check
    def test_the_sync_reports_its_health(self) -> None:
        def health() -> str:
            return str(self.must("GET", "health/checks/confman-sync"))
        sync = self.start()
        self.assertIn("passing", health())
        self.other.stop()
        wait_until(lambda: "cannot read Consul" in health(), SECONDS, "the sync warns")
        wait_until(lambda: self.node.rest.metric("confman_syncs_down"), SECONDS, "it is counted")
        self.other.start()
        wait_until(lambda: "passing" in health(), SECONDS, "the sync recovers")
        self.assertEqual(self.finds(self.consul, "confman-sync"), [])
        sync.stop()
        self.assertEqual(sync.remove().returncode, 0)
        self.assertEqual(self.finds(self.must, "confman-sync"), [])

    def test_a_cluster_is_not_copied_to_itself(self):
        sync = Sync(self.other, self.url)
        self.addCleanup(sync.stop)
        sync.wait_for_log("its URL leads to confman")

    def test_a_host_changes_sides(self):
        self.register(self.consul, "n1", agent="passing")
        sync = self.start()
        agent = Agent("127.0.0.1:%d" % self.node.consul_port, "n1", ["--advertise", "192.0.2.1"], {
            "web.json": {"service": {"name": "web", "port": 80, "check": {"ttl": "1h"}}}})
        self.addCleanup(agent.close)
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        self.wait_for(self.consul, ["n1", "n1-via-confman"])
        # As long as Consul's agent is alive, its instance stays.
        self.register(self.consul, "n3", name="earlier")
        self.wait_for(self.must, ["n3-via-consul"], "earlier")
        self.assertNotIn(": removed", sync.log())
        self.register(self.consul, "n1", agent="critical")
        sync.wait_for_log("Consul: web on n1: removed")
        # The service has not reported to its new agent yet. It is still found after later changes.
        self.register(self.consul, "n2", name="later")
        self.wait_for(self.must, ["n2-via-consul"], "later")
        self.assertEqual([self.finds(side, query="?passing") for side in (self.must, self.consul)],
                         [["n1-via-consul"], ["n1-via-confman"]])
        agent.must("PUT", "agent/check/pass/service:web", token=self.root)
        self.wait_for(self.must, ["n1"], query="")
        self.wait_for(self.consul, ["n1-via-confman"], query="")
        self.assertNotIn("critical", sync.log())
        agent.must("PUT", "agent/check/fail/service:web", token=self.root)
        self.wait_for(self.consul, [])

    def test_the_copies_are_removed_when_the_move_is_over(self):
        self.register(self.consul, "n1")
        self.register(self.must, "n2")
        sync = self.start()
        sync.stop()
        refused = sync.remove()
        self.assertEqual((refused.returncode, self.finds(self.must)), (1, ["n1-via-consul", "n2"]))
        self.assertIn("web on n1-via-consul is registered only in Consul", refused.stderr)
        cli(self.node, "import", "consul", self.url, "--token", self.root, "--to", sync.to,
            "--only", "services")
        self.assertEqual(sync.remove().returncode, 0)
        self.assertEqual([self.finds(self.must), self.finds(self.consul)], [["n1", "n2"], ["n1"]])
