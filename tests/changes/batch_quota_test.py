"""A batch that would exceed a storage quota is refused before it writes anything."""
import unittest

from lib.node import Node, confman_only
from lib.protocols import Exchange

IMPORT = "/v1/import?format=json&prefix=team/&replace=true"
ROLLBACK = "/v1/rollback?force=false"
TEAM = "confman/config/default/team/"


def configs(name, count, value="v"):
    return {"%s%03d" % (name, i): value for i in range(count)}


@confman_only
class BatchQuota(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(Node())

    def call(self, method, path, body=None, status=200):
        answer = Exchange(self.node.port, method, path, body, {}, 60).read()
        self.assertEqual(answer.status, status, (path, answer.body[:300]))
        return answer.json

    def limit(self, prefix, **limits):
        self.call("PUT", "/v1/quotas/prefix/" + prefix, limits)

    def accepted(self, path, body):
        self.call("POST", path + "&dry_run=true", body)
        return self.call("POST", path, body)

    def refused(self, path, body):
        def state():
            return [self.call("GET", "/v1/" + x) for x in ("export?format=json", "batches")]
        before = state()
        for query in "&dry_run=true", "":
            self.assertEqual(self.call("POST", path + query, body, 507)["code"], "quota_exceeded")
        self.assertEqual(state(), before)

    def test_keys(self):
        self.limit(TEAM, max_keys=200)
        self.refused(IMPORT, configs("k", 201))
        self.accepted(IMPORT, configs("k", 200))

    def test_bytes(self):
        self.accepted(IMPORT, configs("k", 200))
        self.limit(TEAM, max_bytes=200 * len(TEAM + "k000vv"))
        self.refused(IMPORT, dict(configs("k", 200, "vv"), k199="vvv"))
        self.accepted(IMPORT, configs("k", 200, "vv"))

    def test_every_step_must_fit(self):
        self.accepted(IMPORT, configs("k", 300))
        self.limit(TEAM, max_keys=450)
        self.refused(IMPORT, configs("a", 300))
        self.accepted(IMPORT, configs("z", 300))

    def test_steps_that_do_not_grow_pass_an_exceeded_quota(self):
        self.accepted(IMPORT, {key + "b": 1 for key in configs("k", 300)})
        self.limit(TEAM, max_keys=10)
        self.accepted(IMPORT, configs("k", 300))
        self.accepted(IMPORT, configs("k", 20))

    def test_rollback_and_undo(self):
        revision = self.accepted(IMPORT, configs("k", 200))["revision"]
        batch = self.accepted(IMPORT, configs("k", 1))["batch"]
        self.limit(TEAM, max_keys=199)
        self.refused(ROLLBACK, dict(batch=batch))
        self.refused(ROLLBACK, dict(revision=revision, prefix="team/"))

    def test_the_records_of_a_batch_count(self):
        """The batch needs a head, five steps, the fence key and a message for each config."""
        self.limit("confman/", max_keys=406)
        self.refused(IMPORT + "&change_log=why", configs("k", 200))
        self.limit("confman/", max_keys=407)
        self.accepted(IMPORT + "&change_log=why", configs("k", 200))
        self.refused(IMPORT, configs("k", 1))

    def test_the_bytes_of_its_records_count(self):
        self.limit("confman/", max_bytes=10 ** 9)
        self.accepted(IMPORT, configs("k", 200))
        peak = self.call("GET", "/v1/quotas")["quotas"][0]["bytes"] + len("running") - len("done")
        self.setUp()
        self.limit("confman/", max_bytes=peak - 1)
        self.refused(IMPORT, configs("k", 200))
        self.limit("confman/", max_bytes=peak)
        self.accepted(IMPORT, configs("k", 200))
