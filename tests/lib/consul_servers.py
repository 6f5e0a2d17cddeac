"""A confman and a real Consul behind one small client, for the tests that use either."""
import os
import re
import shutil
import subprocess
import tempfile

from lib.as_code import ABSENT, differences
from lib.consul import consul_node
from lib.http_client import Http
from lib.node import ROOT, free_port, wait_until

CONSUL = os.path.join(os.environ.get("CONFMAN_PEERS", ROOT + "/build/peers"), "consul/bin/consul")
UUID = re.compile(r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b")
# Only the type of these fields is compared.
VARYING = {"CreateIndex", "ModifyIndex", "create_index", "modify_index", "index", "Output",
           "ContentHash"}
# For the differences that src/api/consul/answer.c lists: confman's value, given Consul's.
DOCUMENTED = dict.fromkeys(("Index", "LastContact", "KnownLeader", "ConsistencyLevel"),
                           lambda _: ABSENT)


def comparable(value):
    """Removes generated IDs, the order of checks, and the difference between null and empty."""
    if isinstance(value, dict):
        # Consul leaves out the definitions of an agent's checks, which confman has.
        return {name: comparable(v) for name, v in value.items()
                if v or name != "Definition"} or None
    if isinstance(value, list):
        if value and isinstance(value[0], dict) and "CheckID" in value[0]:
            value = sorted(value, key=lambda check: check["CheckID"])
        return [comparable(v) for v in value] or None
    return UUID.sub("", value) if isinstance(value, str) else value


def consul_differences(theirs, ours, where):
    return differences(comparable(theirs), comparable(ours), where, VARYING, DOCUMENTED)


class Client:
    def __init__(self, port, folder):
        self.port, self.folder, self.url = port, folder, "http://127.0.0.1:%d" % port

    def read(self, path):
        """The answer, or None for 404."""
        status, answer = Http(self.port).ask("GET", path).outcome
        assert status in (200, 404), (path, status, answer)
        return answer if status == 200 else None


class Confman(Client):
    def __init__(self):
        node = consul_node(args=["--name", "own", "--probe-allow", "127.0.0.1/32"])
        super().__init__(node.consul_port, node.folder)
        self.close = node.close
        node.start()


class Consul(Client):
    """In development mode."""

    def __init__(self):
        super().__init__(free_port(), tempfile.mkdtemp(prefix="confman-test-"))
        self.process = subprocess.Popen(
            [CONSUL, "agent", "-dev", "-bind=127.0.0.1", "-node=own", "-hcl",
             "disable_update_check = true ports { http = %d dns = -1 grpc = -1 serf_wan = -1 "
             "serf_lan = %d server = %d }" % (self.port, free_port(), free_port())],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            wait_until(self.ready, 120, "Consul has registered itself")
        except BaseException:
            self.close()
            raise

    def ready(self):
        try:
            return self.read("catalog/service/consul")
        except (OSError, AssertionError):
            return False

    def close(self):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)
