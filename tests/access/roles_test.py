"""A role can be written back as it was read, and no revocation or old body reports the untrue."""
import random
from typing import Any

from lib.node import confman_only
from lib.projects import ProjectTest

PLACES = dict(environment="read propose approve put delete publish write admin override",
              namespace="reveal write admin", services="read write")
RANGES = ("confman/config/prod/a/", "confman/flag/prod/a/", "confman/put/prod/a/", "confman/env/",
          "confman/secret/prod/a/", "confman/draft/", "confman/schema/a/", "plain/")


def grant(prefix: str, *verbs: str, **place: str) -> dict[str, Any]:
    return dict(place or dict(environment="prod"), prefix=prefix, verbs=list(verbs))


@confman_only
class Roles(ProjectTest):
    def ranges(self, role: str) -> list[Any]:
        return list(self.root.post("/v3/auth/role/get", dict(role=role)).get("perm", []))

    def random_role(self, rng: random.Random) -> dict[str, Any]:
        grants = [grant(rng.choice(("", "a/", "b/")), *rng.sample(PLACES[kind].split(), 2),
                        **{kind: rng.choice(("prod", "dev"))})
                  for kind in rng.choices(list(PLACES), k=rng.randrange(4))]
        return dict(grants=grants, permissions=[
            dict(prefix=prefix, right=rng.choice(("read", "write", "readwrite")))
            for prefix in rng.sample(RANGES, rng.randrange(4))])

    def test_writing_back_changes_nothing_and_each_entry_counts(self) -> None:
        rng = random.Random(1)
        for _ in range(60):
            self.root.put("roles/r", self.random_role(rng))
            read, before = self.root.get("roles/r"), self.ranges("r")
            self.root.put("roles/r", read)
            self.assertEqual(self.ranges("r"), before, read)
            self.root.put("roles/r", self.root.get("roles/r?ranges=true"))
            self.assertEqual(self.ranges("r"), before, read)
            del read["version"]
            for field in "grants", "permissions":
                for entry in read[field]:
                    rest = [x for x in read[field] if x is not entry]
                    self.root.put("roles/r", dict(read, **{field: rest}))
                    if entry.get("verbs") != ["admin"]:  # Other grants can add up to that one.
                        self.assertNotEqual(self.ranges("r"), before, (entry, read))

    def test_a_put_without_one_verb_revokes_it(self) -> None:
        self.root.put("roles/v", dict(grants=[
            grant(prefix, "write", "admin", namespace="team") for prefix in ("a/", "b/")]))
        read = self.root.get("roles/v")
        self.assertEqual([g["verbs"] for g in read["grants"]],
                         [["reveal", "admin", "write"], ["reveal", "write"]])
        read["grants"][0]["verbs"] = ["write"]
        self.assertIn("other verbs include that",
                      self.refused(400, "bad_request", self.root, "PUT", "roles/v", read))
        read["grants"][0]["verbs"] = ["reveal"]
        self.assertEqual(self.root.put("roles/v", read)["grants"], read["grants"])

    def test_revoking_nothing_fails(self) -> None:
        self.root.put("roles/n", dict(grants=[grant("app/", "read"), grant("e/", "put", "delete")],
                                      permissions=[dict(right="read", prefix="k/")]))
        before = self.ranges("n")
        for missing in (grant("app", "read"), grant("app/", "write"), grant("app/", "admin"),
                        grant("e/", "approve"), grant("app/", "read", environment="dev"),
                        grant("app/", "reveal", namespace="prod")):
            self.assertIn("it has read on app/ in prod", self.refused(
                409, "permission_not_granted", self.root, "POST", "roles/n?action=revoke", missing))
        done = self.node.cli.expect(1, "role", "revoke", "n", "app", "-e", "prod",
                                    "--verbs", "read", user="root:pw")
        self.assertIn("nothing was revoked", done.stderr)
        self.refused(409, "permission_not_granted", self.root, "POST", "roles/n?action=update",
                     dict(remove_permissions=[dict(right="read", prefix=p) for p in ("k/", "x")]))
        self.assertEqual(self.ranges("n"), before)
        self.refused(409, "role_not_granted", self.root, "POST", "users/shop-viewer?action=update",
                     dict(remove_roles=["n"]))
        self.node.cli.expect(1, "user", "revoke-role", "shop-viewer", "n", user="root:pw")

    def test_revoking_approve_leaves_put_and_delete(self) -> None:
        self.root.put("roles/p", dict(grants=[grant("a/", "put", "delete", "approve")]))
        left = self.root.post("roles/p?action=revoke", grant("a/", "approve"))
        self.assertEqual(left["grants"], [grant("a/", "read", "put", "delete")])

    def test_an_old_body_undoes_no_revocation(self):
        self.root.put("roles/s", dict(grants=[grant("a/", "read"), grant("b/", "read")]))
        for path, revoke in (("users/u", dict(remove_roles=["s"])),
                             ("users/w", dict(disabled=True)),
                             ("service-accounts/a", dict(disabled=True)),
                             ("roles/s", grant("a/", "read"))):
            if path != "roles/s":
                self.root.put(path, dict(roles=["s"]))
            old = self.root.get(path)
            self.root.put(path, old)
            self.root.post(path + ("?action=revoke" if "verbs" in revoke else "?action=update"),
                           revoke)
            now = self.root.get(path)
            self.refused(412, "precondition", self.root, "PUT", path, old)
            self.assertEqual(self.root.get(path), now)
        self.root.put("roles/copy", old)
        self.root.delete("roles/s")
        self.refused(412, "precondition", self.root, "PUT", "roles/s", now)
