"""The keys of service accounts: what a rotation passes on, and what ends them for good."""
import unittest
from typing import Any

import pytest

from lib.node import Node, confman_only, wait_until
from lib.projects import ProjectTest, enable_auth
from lib.upgrade import started_old

DAY_MS = 86400000


def lifetime_ms(key: dict[str, Any]) -> int | None:
    return key["expires_at_ms"] - key["created_at_ms"] if "expires_at_ms" in key else None


def add_account(root: Any, name: str) -> Any:
    """Returns a client with the new account's key."""
    root.put("service-accounts/" + name, dict(roles=["root"]))
    return root.using(token=root.post("service-accounts/%s?action=key" % name, {})["key"])


@confman_only
class Keys(ProjectTest):
    def cli(self, *words: str, user: str = "root:pw") -> None:
        self.node.cli.must(*words, user=user)

    def test_a_rotated_key_inherits_its_lifetime(self) -> None:
        def rotated(*options: str) -> int | None:
            self.cli("service-account", "key", "rotate", "job", *options)
            return lifetime_ms(self.root.get("service-accounts/job")["keys"][-1])

        def revoke_newest() -> None:
            self.cli("service-account", "key", "revoke", "job",
                     self.root.get("service-accounts/job")["keys"][-1]["id"])

        self.cli("service-account", "set", "job")
        self.cli("service-account", "key", "add", "job", "--key-ttl", "90d")
        self.assertEqual(rotated(), 90 * DAY_MS)
        self.assertEqual(rotated("--grace", "1h"), 90 * DAY_MS)
        revoke_newest()
        self.assertEqual(rotated(), 90 * DAY_MS)
        revoke_newest()
        self.assertEqual(rotated(), 90 * DAY_MS)
        self.assertEqual(rotated("--key-ttl", "1d"), DAY_MS)
        self.assertIsNone(rotated("--key-ttl", "0"))
        self.assertIsNone(rotated("--grace", "1h"))

    def test_a_revoked_key_passes_no_lifetime_on_while_another_remains(self) -> None:
        def key(*words: str) -> dict[str, Any]:
            self.cli("service-account", "key", *words)
            return dict(self.root.get("service-accounts/" + words[1])["keys"][-1])

        for i, second in enumerate((("add", "--key-ttl", "1h"), ("add",),
                                    ("rotate", "--grace", "1h", "--key-ttl", "2h"),
                                    ("rotate", "--grace", "1h", "--key-ttl", "0"))):
            with self.subTest(second):
                name = "second%d" % i
                self.cli("service-account", "set", name)
                first = key("add", name, "--key-ttl", "90d")
                remaining = key("revoke", name, key(second[0], name, *second[1:])["id"])
                self.assertEqual(remaining["id"], first["id"])
                self.assertEqual(remaining["expires_at_ms"] < first["expires_at_ms"],
                                 "--grace" in second)
                self.assertEqual(lifetime_ms(key("rotate", name)), 90 * DAY_MS)

    def test_a_projects_rotated_key_inherits_its_lifetime(self) -> None:
        def rotated(*options: str) -> int | None:
            self.cli("project", "key", "rotate", "shop", "web", *options, user="shop-owner:pw")
            return lifetime_ms(next(k for k in owner.get("projects/shop")["keys"]
                                    if k["name"] == "web"))

        owner = self.shop.rest["owner"]
        owner.post("projects/shop/keys", dict(name="web", environment="dev", ttl_s=86400))
        self.assertEqual(rotated(), DAY_MS)
        self.assertIn("expires_at_ms", owner.post("projects/shop/keys?key=web&action=rotate", {}))
        self.assertIsNone(rotated("--ttl", "0"))

    def test_deleting_the_user_ends_its_keys(self) -> None:
        for delete in (lambda: self.root.delete("users/service:gone"),
                       lambda: self.root.post("/v3/auth/user/delete", dict(name="service:gone"))):
            old = add_account(self.root, "gone")
            old.get("users")
            delete()
            self.root.expect(404, "GET", "service-accounts/gone")
            self.root.put("users/service:gone", dict(roles=["root"]))
            old.expect(401, "GET", "users")
            add_account(self.root, "gone")
            old.expect(401, "GET", "users")

    def test_a_put_without_the_field_leaves_an_account_disabled(self) -> None:
        key = add_account(self.root, "off")
        self.cli("service-account", "set", "off", "--disabled")
        self.root.put("service-accounts/off", dict(roles=["root"]))
        self.cli("service-account", "set", "off", "--roles", "root")
        key.expect(401, "GET", "users")
        self.root.put("service-accounts/off", dict(roles=["root"], disabled=False))
        key.get("users")


@confman_only
class Upgrade(unittest.TestCase):
    @pytest.mark.check
    def test_the_keys_of_a_user_that_was_deleted_before_end(self) -> None:
        with started_old(Node(args=["--bcrypt-cost", "4"])) as node:
            root = enable_auth(node)
            gone, kept = add_account(root, "gone"), add_account(root, "kept")
            root.delete("users/service:gone")
            node.stop()
            node.start()
            wait_until(lambda: kept.get("cluster")["migrated"], 20, "the migration has ended")
            kept.put("users/service:gone", dict(roles=["root"]))
            gone.expect(401, "GET", "users")
