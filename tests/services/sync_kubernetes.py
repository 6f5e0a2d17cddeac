"""`confman sync kubernetes` against the real kube-apiserver and EndpointSlice controller.
`make conformance` calls it. It prints the delays from the API server's response to the registry."""
import ipaddress
import signal
import statistics
import sys
import threading
import time
import unittest

import consul

from lib.cluster import Cluster
from lib.control_plane import ControlPlane, program
from lib.dns_client import free_both
from lib.node import Node, free_port, wait_until
from lib.sync import SECONDS, Sync, endpoint_slice, hosts

CORE = "/api/v1/namespaces/default/"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
SERVICES, SLICE_COUNT, SLICE_SIZE = 10, 250, 4  # The list has three pages.


class Observer(threading.Thread):
    """Notes when each address first appears in the registry, and the smallest size of a service."""

    def __init__(self, rest):
        super().__init__(daemon=True)
        self.rest, self.seen, self.fewest, self.ends = rest, {}, sys.maxsize, False

    def run(self):
        while not self.ends:
            for number in range(SERVICES):
                found = hosts(self.rest, "s%d" % number)
                now = time.monotonic()
                self.fewest = min(self.fewest, len(found))
                for host in found:
                    self.seen.setdefault(host, now)
            time.sleep(0.01)


class RealApiServer(unittest.TestCase):
    def setUp(self):
        store = self.enterContext(Node(kind="confman"))
        self.plane = ControlPlane([store.endpoint], "endpointslice,serviceaccount")
        self.addCleanup(self.plane.close)
        self.wanted, self.written = {}, {}

    def start(self, node, *words):
        return Sync(node, "kubernetes", "east", "--kubeconfig", self.plane.path("config"), *words)

    def put_pod(self, number, ready):
        name, address = "web-%d" % number, "10.1.0.%d" % number
        if name not in self.plane.list(CORE + "pods")[0]:
            self.plane.ask(CORE + "pods", {
                "metadata": {"name": name, "labels": {"app": "web"}},
                "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "none"}]}})
        pod = self.plane.ask(CORE + "pods/" + name)
        pod["status"].update(phase="Running", podIP=address, podIPs=[{"ip": address}],
                             conditions=[{"type": "Ready", "status": str(ready)}])
        self.plane.ask(CORE + "pods/%s/status" % name, pod, "PUT")

    def label_service(self, labels):
        service = self.plane.ask(CORE + "services/web")
        service["metadata"]["labels"] = labels
        self.plane.ask(CORE + "services/web", service, "PUT")

    def test_a_labelled_service_is_found_from_outside(self):
        port = free_port()
        node = self.enterContext(Node(kind="confman", args=[
            "--listen-dns", "127.0.0.1:%d" % free_both(),
            "--listen-consul", "127.0.0.1:%d" % port]))
        plane = self.plane
        refused = node.cli.expect(2, "sync", "kubernetes", "east", "--selector", "a b",
                                  "--kubeconfig", plane.path("config"))
        self.assertIn("--selector", refused.stderr)
        sync = self.enterContext(self.start(node))

        def expect(*addresses):
            sync.wait(lambda: node.resolver.addresses("web-default.service.consul") ==
                      list(addresses), str(addresses))
        plane.wait("the account", lambda: plane.ask(CORE + "serviceaccounts/default"))
        plane.ask("/api/v1/nodes", {"metadata": {
            "name": "n1", "labels": {"topology.kubernetes.io/zone": "z1"}}})
        plane.ask(CORE + "services", {"metadata": {"name": "web"}, "spec": {
            "selector": {"app": "web"},
            "ports": [{"name": "metrics", "port": 9090},
                      {"name": "http", "port": 80, "targetPort": 8080}]}})
        self.put_pod(1, True)
        self.put_pod(2, False)
        self.label_service({"confman/sync": "true"})
        expect("10.1.0.1")
        self.assertEqual(node.rest.get("services"), ["confman-sync", "web-default"])
        self.assertEqual(node.rest.get("services/web-default")[0]["zone"], "z1")
        entry, = consul.Consul(port=port).health.service("web-default", passing=True)[1]
        self.assertEqual((entry["Service"]["Address"], entry["Service"]["Port"]),
                         ("10.1.0.1", 8080))
        self.put_pod(2, True)
        self.put_pod(1, False)
        expect("10.1.0.2")
        self.label_service({"confman/sync": "true", "confman/port": "metrics"})
        sync.wait(lambda: [i["port"] for i in node.rest.get("services/web-default")] == [9090],
                  "the chosen port")
        self.label_service({})
        expect()

    def put_slices(self, numbers, generation):
        for number in numbers:
            first = ipaddress.ip_address("10.%d.0.1" % generation) + number * SLICE_SIZE
            addresses = [str(first + i) for i in range(SLICE_SIZE)]
            body = endpoint_slice("s%d" % (number % SERVICES), "e%d" % number, addresses, "default")
            if number in self.wanted:
                self.plane.ask("%s/e%d" % (SLICES, number), body, "PUT")
            else:
                self.plane.ask(SLICES, body)
            self.wanted[number] = addresses
            self.written.update(dict.fromkeys(addresses, time.monotonic()))

    def is_equal(self, rest):
        return all(hosts(rest, "s%d" % service) == sorted(
            a for number, addresses in self.wanted.items() if number % SERVICES == service
            for a in addresses) for service in range(SERVICES))

    def report(self, what, observer, numbers):
        addresses = [a for number in numbers for a in self.wanted[number]]
        wait_until(lambda: all(a in observer.seen for a in addresses), SECONDS, "the observer")
        delays = [1000 * (observer.seen[a] - self.written[a]) for a in addresses]
        print("%s: %d endpoints, delay median %.0f ms, longest %.0f ms" % (
            what, len(delays), statistics.median(delays), max(delays)))

    def test_a_thousand_endpoints_change_across_a_restart(self):
        cluster = self.enterContext(Cluster(3))
        node = cluster.leader()
        rest, half = node.rest, SLICE_COUNT // 2
        rest.register("other", host="10.9.9.9", port=1, ttl_s=0)
        self.put_slices(range(SLICE_COUNT), 1)
        began = time.monotonic()
        with self.start(node, "--from-namespace", "default") as sync:
            sync.wait(lambda: self.is_equal(rest), "the first copy")
            print("first copy: %.0f ms" % (1000 * (time.monotonic() - began)))
            observer = Observer(rest)
            observer.start()
            self.put_slices(range(half), 2)
            self.report("before the restart", observer, range(half))
            self.plane.kill_api_server()
            sync.wait_for_log("the instances stay as they are")
            sync.wait(lambda: self.is_equal(rest), "the registry without the API server")
            self.plane.restart_api_server()
            self.put_slices(range(half, SLICE_COUNT), 2)
            self.report("right after the restart", observer, range(half, SLICE_COUNT))
            sync.wait(lambda: self.is_equal(rest), "the registry after the restart")
            observer.ends = True
            observer.join()
            self.assertGreaterEqual(observer.fewest, SLICE_COUNT * SLICE_SIZE // SERVICES)
            sync.process.send_signal(signal.SIGKILL)
            sync.process.wait()

        for number in [n for n in self.wanted if n % SERVICES == 0 or n < 30]:
            self.plane.ask("%s/e%d" % (SLICES, number), method="DELETE")
            del self.wanted[number]
        with self.start(node, "--from-namespace", "default") as sync:
            sync.wait(lambda: self.is_equal(rest), "what went away meanwhile is removed")
            self.assertNotRegex(sync.log, "[1-9][0-9]* registered")
        node.cli.must("sync", "remove", "east")
        self.assertEqual(rest.get("services"), ["other"])


def main():
    if not program("kube-apiserver"):
        print("sync_kubernetes: skipped; it needs kube-apiserver")
        print("0 passed, 0 failed, 1 skipped")
        return 0
    result = unittest.main(exit=False, warnings="ignore").result
    failed = len(result.failures) + len(result.errors)
    print("%d passed, %d failed" % (max(result.testsRun - failed, 0), failed))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
