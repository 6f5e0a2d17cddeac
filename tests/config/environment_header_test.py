"""A write of configs that relies on X-Confman-Environment does not go to `default`."""
from lib.config_history import History

HEADER = ("-H", "X-Confman-Environment: prod")


class EnvironmentHeaderTest(History):
    def test_a_write_with_the_header_must_name_its_environment(self):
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
            refused = self.call(method, path, *HEADER, body=body)
            self.assertEqual(refused.status, 400, (path, refused))
            self.assertIn(b"X-Confman-Environment", refused.body)
            answer = self.call(method, path + "environment=prod", *HEADER, body=body)
            if "rollouts" in path:
                self.problem(answer, 422, "rollout_reaches_nobody")
            else:
                self.assertLess(answer.status, 300, (path, answer))
        self.assertEqual(self.value(), 1)
        for environment in ("prod", "default"):
            path = self.config("k") + "?environment=" + environment
            self.assertLess(self.call("PUT", path, *HEADER, body=dict(value=6)).status, 300)
            body = dict(changes=[self.change("k", 5, environment=environment)])
            self.assertEqual(self.call("POST", "/v1/txn", *HEADER, body=body).status, 200)
        self.assertEqual(self.call("POST", "/v1/txn", *HEADER, body=dict(changes=[7])).status, 400)
        self.assertEqual((self.value(), self.value("k", "prod")), (5, 5))
