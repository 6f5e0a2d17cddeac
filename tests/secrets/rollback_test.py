"""The rollback of one secret, and secrets in transactions."""
import json
import os
import tempfile

from lib.node import wait_until
from lib.projects import ProjectTest


class Case(ProjectTest):
    @classmethod
    def setUpClass(cls):
        cls.audit = os.path.join(cls.enterClassContext(tempfile.TemporaryDirectory()), "audit")
        cls.args = ("--audit-log", cls.audit)
        super().setUpClass()

    def setUp(self):
        self.path = "dev/" + self._testMethodName
        self.url = "secrets/%s?namespace=shop" % self.path
        self.key = "shop/" + self._testMethodName
        self.developer = self.shop.rest["developer"]

    def secret(self, status, verb, *words, role="developer", **options):
        return self.node.cli.expect(status, "secret", verb, self.path, *words, "--project", "shop",
                                    token=self.shop.tokens[role], **options)

    def stored(self):
        found = self.developer.get(self.url)
        return found["version"], found["data"]

    def audited(self, action):
        """Waits for a record of this action on the test's secret, and returns the whole log."""
        def read():
            with open(self.audit, encoding="utf-8") as log:
                return log.read()
        wait_until(lambda: any(self.path in line and '"action":"%s"' % action in line
                               for line in read().splitlines()), 10, action)
        return read()


class RollbackTest(Case):
    def test_it_writes_a_new_version_with_the_old_fields(self):
        self.secret(0, "put", "password=hunter1")
        self.assertIn("no previous version", self.secret(1, "rollback").stderr)
        self.secret(0, "put", "password=hunter2", "user=x")
        self.secret(1, "rollback", role="viewer")
        self.secret(0, "rollback", "--dry-run")
        self.assertEqual(self.secret(0, "rollback").stdout,
                         "version 3 has the fields of version 1\n")
        self.assertEqual(self.stored(), (3, dict(password="hunter1")))
        self.assertIn("name a version", self.secret(1, "rollback").stderr)
        self.assertIn("already", self.secret(0, "rollback", "v1").stderr)
        self.assertIn("no such version", self.secret(1, "rollback", "9").stderr)
        self.secret(2, "rollback", "0")
        self.developer.expect(412, "POST", self.url + "&action=rollback&to=2&version=2")
        self.developer.expect(400, "PUT", self.url + "&to=2", dict(data={}))
        self.assertEqual(self.stored()[0], 3)
        self.audited("secret.read")
        self.assertNotIn("hunter", self.audited("secret.roll_back"))

    def test_a_deleted_version_returns_and_a_destroyed_one_does_not(self):
        for number in range(1, 4):
            self.secret(0, "put", "a=%d" % number)
        self.secret(0, "delete", "--versions", "1,3")
        self.assertIn("name the one", self.secret(1, "rollback").stderr)
        self.secret(0, "destroy", "--versions", "2")
        self.assertIn("destroyed", self.secret(1, "rollback").stderr)
        self.secret(0, "rollback", "1")
        self.assertEqual(self.stored(), (4, dict(a="1")))

    def test_a_field_that_is_in_use_stays(self):
        self.secret(0, "put", "a=1")
        self.secret(0, "put", "b=1")
        self.developer.set_config(self.key, "${secret:shop/%s#b}" % self.path, "dev")
        self.assertIn(self.key, self.secret(1, "rollback").stderr)
        self.secret(0, "rollback", "--force")

    def test_a_namespace_can_require_a_reason(self):
        url = "secrets/db?namespace=strict"
        for value in "12":
            self.root.put(url, dict(data=dict(a=value)))
        self.root.post("secrets?action=configure&namespace=strict", dict(reason_required=True))
        self.refused(400, "reason_required", self.root, "POST", url + "&action=rollback")
        self.assertEqual(self.root.post(url + "&action=rollback&reason=typo")["restores"], 1)

    def test_put_takes_the_output_of_get(self):
        self.secret(0, "put", "a=1")
        self.secret(0, "put", "-", stdin=self.secret(0, "get", "--json").stdout)
        self.assertEqual(self.stored(), (2, dict(a="1")))
        self.secret(0, "put", "-", stdin='{"data": {"a": "1"}}')
        self.assertEqual(self.stored(), (3, dict(data=dict(a="1"))))


class TransactionTest(Case):
    def change(self, **fields):
        return dict(dict(kind="secret", namespace="shop", path=self.path), **fields)

    def refer(self, field):
        return dict(key=self.key, environment="dev",
                    value="${secret:shop/%s#%s}" % (self.path, field))

    def test_a_secret_and_its_config_change_together(self):
        first = [self.change(data=dict(a="hunter1"), if_version=0), self.refer("a")]
        self.assertNotIn("hunter", json.dumps(self.developer.post("txn?dry_run=true", first)))
        self.developer.expect(404, "GET", self.url)
        before = self.developer.post("txn", first)["revision"]
        self.refused(412, "precondition", self.developer, "POST", "txn", first)
        for breaking in self.change(data=dict(b="x")), self.change(op="delete"):
            self.refused(409, "referred", self.developer, "POST", "txn", [breaking])
        path = os.path.join(self.node.folder, "both.json")
        with open(path, "w", encoding="ascii") as file:
            json.dump([self.change(data=dict(b="hunter2"), if_version=1), self.refer("b")], file)
        told = self.node.cli.must("apply", path, "--project", "shop", "--change-log", "new field",
                                  token=self.shop.tokens["developer"])
        self.assertIn("changed: 2, revision %d" % (before + 1), told)
        self.assertEqual(self.shop.rest["dev"].get("config/%s?resolve=true" % self.key)["value"],
                         "hunter2")
        gone = self.developer.post("txn", [self.change(op="delete", if_version=2),
                                           dict(op="delete", key=self.key, environment="dev")])
        self.assertEqual(gone["removed"], 2)
        self.developer.expect(404, "GET", self.url)
        self.assertNotIn("hunter", told + self.audited("object.set"))

    def test_a_new_namespace_gets_its_key_only_from_a_real_write(self):
        changes = [self.change(namespace="fresh", data=dict(a="1")),
                   dict(key="misc/fresh", value="${secret:fresh/%s#a}" % self.path)]
        before = self.root.post("txn?dry_run=true", changes)["revision"]
        self.developer.expect(403, "POST", "txn", changes)
        self.assertEqual(self.root.post("txn", [])["revision"], before)
        self.root.post("txn", changes)
        self.assertEqual(self.root.get("config/misc/fresh?resolve=true")["value"], "1")

    def test_many_secrets_are_one_revision(self):
        changes = [self.change(namespace="many", path=f"s{i}", data=dict(a=i)) for i in range(250)]
        before = self.root.post("txn", [])["revision"]
        done = self.root.post("txn", [*changes, dict(key="misc/many", value="${secret:many/s9#a}")])
        # The namespace's encryption key comes first, and so may the root key.
        self.assertIn((done["changed"], done["revision"] - before), ((251, 2), (251, 3)))
        for i in 0, 249:
            self.assertEqual(self.root.get("secrets/s%d?namespace=many" % i)["data"], dict(a=i))

    def test_a_full_transaction_has_room_for_all_namespaces(self):
        changes = [self.change(namespace=f"w{i % 10}", path=f"s{i}", data={}) for i in range(120)]
        self.assertEqual(self.root.post("txn", changes)["changed"], 120)

    def test_refusals_write_nothing(self):
        config, good = dict(key=self.key, environment="dev", value=1), self.change(data=dict(a="1"))
        many = [dict(good, namespace="n%d" % i) for i in range(11)]
        for status, client, path, changes in (
                (403, self.developer, "txn", [dict(good, path="prod/db")]),
                (403, self.shop.rest["ci"], "txn", [good]),
                (400, self.root, "txn", [dict(good, path="db")]),
                (400, self.root, "txn", [dict(good, data="x")]),
                (400, self.root, "txn", [dict(good, environment="dev")]),
                (400, self.root, "txn", [good, good]),
                (400, self.root, "txn", many),
                (413, self.root, "txn", [dict(good, data=dict(a="x" * 70000))]),
                (412, self.root, "txn", [self.change(op="delete")]),
                (400, self.root, "txn?as=rollout", [good]),
                (400, self.root, "txn?parts=true", [good]),
                (400, self.root, "rollouts", [good])):
            client.expect(status, "POST", path, dict(changes=[config, *changes]))
        self.root.expect(404, "GET", self.url)
        self.root.expect(404, "GET", "config/%s?environment=dev" % self.key)
