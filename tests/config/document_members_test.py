"""Documents and Consul's view of configs agree across the members of a cluster."""
import concurrent.futures
import tempfile
import unittest

import pytest

from lib.cluster import Cluster
from lib.fleet import ask
from lib.node import confman_only, free_port, wait_until
from lib.seal import make_key
from lib.sink_targets import cli
from lib.web import curl

pytestmark = pytest.mark.cluster

ROOT = ("-u", "root:pw")


@confman_only
@pytest.mark.soak
class MembersTest(unittest.TestCase):
    def test_a_client_moves_between_members(self):
        key = make_key(self.enterContext(tempfile.TemporaryDirectory()))
        cluster = Cluster(3, args=["--seal-key-file", key, "--consul-config-prefix", "configs"])
        members = list(cluster.members.values())
        for m in members:
            m.consul = f"127.0.0.1:{free_port()}"
            m.args += ["--listen-consul", m.consul]
        self.enterContext(cluster)
        pool = self.enterContext(concurrent.futures.ThreadPoolExecutor())
        leader, follower = cluster.leader(), cluster.followers()[0]
        for words in "user add root:pw", "user grant-role root root", "auth enable":
            cli(leader, *words.split())

        def write(method, path, body=None):
            self.assertLess(ask(leader.endpoint, method, "/v1/" + path, body, user="root")[0], 300)

        def document(m, query="", *args):
            return curl(f"{m.url}/v1/document?prefix=app&{query}", *ROOT, *args, seconds=90)

        def index(m, query=""):
            answer = curl(f"http://{m.consul}/v1/kv/configs/default/app/?recurse{query}", *ROOT)
            return int(answer.headers["x-consul-index"])

        write("PUT", "secrets/db", {"data": {"password": "first"}})
        write("PUT", "config/app/password", {"value": "${secret:secret/db#password}"})
        write("PUT", "config/app/gone", {"value": 1})
        before = index(follower)
        write("DELETE", "config/app/gone")
        write("PUT", "config/other", {"value": 1})
        self.assertEqual({index(m) for m in members}, {before + 1})
        tag, = {document(m).headers["etag"] for m in members}
        poll = pool.submit(document, follower, "wait_ms=60000", "-H", "If-None-Match: " + tag)
        wait_until(lambda: follower.metrics()["confman_config_polls_waiting"], 60, "it waits")
        write("PUT", "secrets/db", {"data": {"password": "second"}})
        self.assertEqual(poll.result().json, {"password": "second"})

        cli(leader, "--user", "root:pw", "compact", str(before + 2))
        follower.stop()
        follower.start()
        follower.wait_ready()
        self.assertEqual({index(m) for m in members}, {before + 1})
        for m in members:
            if m is not follower:
                m.kill()
        self.assertEqual(index(follower, "&stale"), before + 1)
        self.assertGreaterEqual(document(follower).status, 500)  # no secret without a quorum
