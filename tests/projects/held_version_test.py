"""While members of release 0.4 can apply the log, what they would not understand is refused."""
import json

from lib.projects import ProjectTest, Team

KEYS = json.dumps(dict(keys=[dict(kty="OKP", crv="Ed25519",
                                  x="11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo")]))


class HeldVersionTest(ProjectTest):
    args = ("--hold-level", "32")

    def test_new_features_are_refused(self):
        Team(self.root, "pay")
        for value in 1, 2:
            self.shop.publish(dict(key="shop/a", environment="prod", value=value))
        owner, app = self.shop.rest["owner"], self.shop.rest["prod"]
        before = self.root.get("status")["revision"]
        for client, method, path, body in (
                (owner, "POST", "projects/shop/environments", dict(name="qa", parent="dev")),
                (owner, "POST", "projects/shop/shares", {"kind": "config", "name": "a",
                                                         "with": "pay"}),
                (owner, "POST", "rollback?emergency=down",
                 dict(key="shop/a", version=1, environment="prod")),
                (owner, "POST", "projects/shop/metrics", dict(name="m", kind="mean", margin=1)),
                (app, "POST", "locks/nightly:acquire", dict(id="5f2c1d0e9b8a7c6d")),
                (self.root, "PUT", "projects/shop", dict(git_review=["prod"])),
                (self.root, "PUT", "issuers/k8s", dict(url="https://k8s.example", keys=KEYS))):
            self.assertEqual(client.ask(method, path, body).json.get("code"), "level", path)
        guard = dict(rollout=dict(gates=[dict(metric="m")]))
        self.assertIn("needs release 0.5", self.root.ask("PUT", "guards/shop/", guard).text)
        self.assertEqual(self.root.get("status")["revision"], before)
