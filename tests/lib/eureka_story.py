"""A base class for tests in which a third-party client registers itself and follows a service."""
import json
import unittest

from lib.dns_client import Daemon
from lib.node import Node, free_port, wait_until
from lib.web import curl

SECONDS = 60
START_SECONDS = 180    # Java's on a busy machine


class StoryTest(unittest.TestCase):
    def setUp(self):
        self.node = Node(args=self.arguments()).start()
        self.addCleanup(self.node.close)
        self.eureka = self.node.url + "/eureka/"

    def arguments(self):
        return ()

    def post(self, path, **body):
        return self.node.rest.post(path, body)

    def register(self, port):
        return self.post("/v1/register", service="shop", host="127.0.0.1", port=port,
                         ttl_s=0)["instance_id"]

    def found(self, service):
        return {one["port"]: one["id"] for one in
                curl(self.node.url + "/v1/services/" + service).json}

    def story(self, sees):
        """sees(): the ports of the service that the program knows now."""
        wait_until(lambda: sees() == [], SECONDS, "it asks")
        one = self.register(81)
        wait_until(lambda: sees() == [81], SECONDS, "it finds the service")
        self.register(82)
        wait_until(lambda: sees() == [81, 82], SECONDS, "it hears of a second one")
        self.node.stop()
        self.node.start()
        self.post("/v1/deregister", instance_id=one)
        wait_until(lambda: sees() == [82], SECONDS, "it goes on after a restart")

    def run_client(self, command, name, again=True):
        """A program that registers itself by that name at the port {own}, and prints what it
        knows, as JSON."""
        own = free_port()
        command = [part.replace("{own}", str(own)) for part in command]
        with Daemon(command, {}, lambda _: True) as client:
            def sees():
                with open(client.log.name, encoding="utf-8") as f:
                    lines = [line for line in f if line.startswith("[") and line.endswith("]\n")]
                return json.loads(lines[-1]) if lines else None

            try:
                wait_until(lambda: own in self.found(name), START_SECONDS, "it registers itself")
                self.story(sees)
                if again:
                    self.post("/v1/deregister", instance_id=self.found(name)[own])
                wait_until(lambda: own in self.found(name), SECONDS, "it registers itself again")
            except AssertionError as e:
                with open(client.log.name, encoding="utf-8") as f:
                    raise AssertionError("%s\n%s" % (e, f.read()[-3000:])) from e
        self.assertEqual(self.found(name), {}, "it takes itself out")
