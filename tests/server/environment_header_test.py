"""A write of configs does not go to another environment than X-Confman-Environment names."""
from lib.config_history import History

HEADER = ("-H", "X-Confman-Environment: prod")


class EnvironmentHeaderTest(History):
    def test_the_header_must_agree_with_the_write(self):
        revision = self.put("k", 1).json["revision"]
        changes = dict(changes=[self.change("k", 3)])
        for method, path, body in (
                ("PUT", self.config("k") + "?", dict(value=2)),
                ("DELETE", self.config("k") + "?", None),
                ("POST", "/v1/txn?", changes),
                ("POST", "/v1/import?format=json&", {self.name("k"): 4}),
                ("POST", "/v1/rollback?", dict(revision=revision, key=self.name("k"))),
                ("POST", "/v1/drafts?", dict(changes, title="t")),
                ("POST", "/v1/rollouts?", changes)):
            for query in ("", "environment=test"):
                refused = self.call(method, path + query, *HEADER, body=body)
                self.assertEqual(refused.status, 400, (path, refused))
                self.assertIn(b"X-Confman-Environment", refused.body)
            answer = self.call(method, path + "environment=prod", *HEADER, body=body)
            if "rollouts" in path:
                self.problem(answer, 422, "rollout_reaches_nobody")
            else:
                self.assertLess(answer.status, 300, (path, answer))
        for environment, status in (("prod", 200), ("default", 400)):
            body = dict(changes=[self.change("k", 5, environment=environment)])
            self.assertEqual(self.call("POST", "/v1/txn", *HEADER, body=body).status, status)
        self.assertEqual(self.call("POST", "/v1/txn", *HEADER, body=dict(changes=[7])).status, 400)
        self.assertEqual((self.value(), self.value("k", "prod")), (1, 5))
