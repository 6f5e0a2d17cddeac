"""Lists stay complete and valid beyond the sizes at which the server reads them differently."""
import base64
import json
import subprocess

from lib.node import confman_bin
from lib.pipelined import pipelined
from lib.rest import Rest
from lib.samples import FLAG

MANY = 1100


class LargeListsTest(Rest):
    args = ("--history-keep", "1")

    def put_all(self, items):
        for at in range(0, len(items), 50):
            answers = pipelined(self.node, *(("PUT", *item) for item in items[at:at + 50]))
            self.assertLess(max(status for status, _ in answers), 300, answers)

    def test_a_sorted_range_with_a_limit(self):
        """The response is sent in pieces, so its length is computed in advance."""
        keys = [self.name(f"{i:04}") for i in range(MANY)]
        self.put_all([("/v1/keys/" + key, "x" * (2000 + i)) for i, key in enumerate(keys)])
        found = json.loads(self.etcdctl("get", self.name(), "--prefix", "--sort-by=MODIFY",
                                        "--order=DESCEND", "--limit=500", "-w", "json"))
        self.assertEqual([base64.b64decode(pair["key"]).decode() for pair in found["kvs"]],
                         keys[::-1][:500])

    def test_all_service_accounts_are_listed(self):
        self.put_all([(f"/v1/service-accounts/a{i}", dict(roles=[])) for i in range(MANY)])
        self.assertEqual(len(self.call("GET", "/v1/service-accounts").json["service_accounts"]),
                         MANY)

    def test_a_shortened_list_of_rollouts_says_so(self):
        for name in "ab":
            self.call("PUT", "/v1/flags/" + name, body=FLAG)
            change = dict(kind="flag", key=name, value=dict(FLAG, defaultVariant="on"))
            self.call("POST", "/v1/rollouts", body=dict(changes=[change], gates=[dict(person=2)]))
        for limit in "12":
            done = subprocess.run([confman_bin(), "rollout", "list", "--limit", limit, "--endpoint",
                                   self.node.endpoint], capture_output=True, text=True, check=True)
            self.assertEqual("raise --limit" in done.stderr, limit == "1", done)

    def test_a_large_rollback_warns_of_its_deletions(self):
        then = str(self.put("k", 1).json["revision"])
        self.call("POST", "/v1/import?format=json&prefix=p/", body=dict.fromkeys(range(130), 1))
        done = subprocess.run([confman_bin(), "rollback", then, "p/", "--prefix", "--endpoint",
                               self.node.endpoint], stdin=subprocess.DEVNULL, capture_output=True,
                              text=True, check=True)
        self.assertIn("deletions: 130", done.stderr)

    def test_an_export_is_refused_if_a_late_key_is_not_utf8(self):
        query = "?environment=binary&format="
        self.call("POST", f"/v1/import{query}json", body=dict.fromkeys(range(250), 1))
        key = base64.b64encode(b"confman/config/binary/\xff").decode()
        self.call("POST", "/v3/kv/put", body=dict(key=key))
        for form in "json", "yaml":
            self.problem(self.call("GET", "/v1/export" + query + form), 409)

    def test_an_export_is_refused_if_a_late_page_is_compacted(self):
        query, file = "?format=json&prefix=" + self.name(), {f"{i:03}": i for i in range(500)}
        then = self.call("POST", "/v1/import" + query, body=file).json["revision"]
        path = f"/v1/export{query}&revision={then}"
        now = self.put("499", 0).json["revision"]
        self.assertEqual(self.call("GET", path).json, file)
        self.etcdctl("compact", str(now), "--physical")
        self.problem(self.call("GET", path), 410)
