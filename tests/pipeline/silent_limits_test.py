"""Input that exceeds an internal limit is handled whole or refused, and never cut silently."""
import subprocess

from lib.command import run
from lib.discovery import SECONDS, DiscoveryTest, b64
from lib.node import Node
from lib.seal import make_key


class SilentLimitsTest(DiscoveryTest):
    def test_both_lists_of_checks_count_toward_the_limit(self):
        def register(count):
            own = [{"CheckID": "own%d" % i, "TTL": "1h"} for i in range(16)]
            more = [{"Name": "more%d" % i, "ServiceID": "web"} for i in range(count - 16)]
            return self.call("PUT", "catalog/register", {
                "Node": "a", "Address": "10.0.0.1", "Checks": more,
                "Service": {"Service": "web", "Checks": own}})[0]

        self.assertEqual((register(33), register(32)), (400, 200))
        self.assertEqual(len(self.must("GET", "health/checks/web")), 32)

    def test_a_lookup_by_a_long_tag(self):
        tag = "t" * 300
        self.must("POST", "/v1/register", dict(service="web", port=8123, tags=[tag]))
        done = run(self.node.endpoint, self.node.folder, "service", "list", "web", "--tags", tag)
        self.assertIn("8123", done.stdout, done.stderr)

    def test_the_newest_draft_is_listed_after_many_older_keys(self):
        draft = self.must("POST", "/v1/drafts", {"changes": [{"key": "a", "value": 1}]})["id"]
        self.put_raw({"confman/draft/%016d/%016d" % (draft - 1, i): {} for i in range(10000)})
        self.assertEqual([d["id"] for d in self.must("GET", "/v1/drafts")["items"]], [draft])

    def test_a_missing_keyring_is_noticed_after_many_unreadable_secrets(self):
        self.node.stop()
        self.node.args += ["--seal-key-file", make_key(self.node.folder)]
        self.node.start()
        self.must("PUT", "/v1/secrets/last?namespace=team", {"data": {}})
        self.put_raw({"confman/secret/team/%d" % i: b"" for i in range(10000)})
        self.must("POST", "/v3/kv/deleterange", {"key": b64("confman/seal/team")})
        _, answer = self.call("PUT", "/v1/secrets/new?namespace=team", {"data": {}})
        self.assertEqual(answer.get("code"), "corrupt")

    def test_too_many_log_outputs(self):
        files = ",".join("%s/%d" % (self.node.folder, i) for i in range(17))
        node = Node(args=["--log-outputs", files])
        self.addCleanup(node.close)
        done = subprocess.run(node.command(), capture_output=True, text=True, timeout=SECONDS,
                              check=False)
        self.assertIn("at most 16 destinations", done.stderr)
