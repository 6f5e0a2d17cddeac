"""How far a grant reaches, and what the help and can-i say about it."""
import itertools
import json
import re
import unittest

import pytest

from lib.command import run
from lib.consul import consul_node
from lib.fleet import ask
from lib.node import confman_only
from lib.protocols import b64
from lib.web import curl


def shared_rules(environment):
    return {"changes": [{"kind": "flagset", "environment": environment,
                         "value": {"$evaluators": {"all": {"==": [1, 1]}}}}]}


@confman_only
class GrantScopeTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = cls.enterClassContext(consul_node(args=["--bcrypt-cost", "4"]))
        for line in ("environment set staging", "environment set prod", "role add admin",
                     "role add many", "role add few",
                     "role grant admin --environment staging --verbs admin", "role add web",
                     "role grant web web --services default --verbs write", "role add narrow",
                     "role grant narrow --environment staging --verbs read",
                     "role grant-permission narrow readwrite confman/env/staging",
                     "role grant-permission narrow readwrite confman/flagset/staging"):
            cls.cli(line)
        for user in ("root", "admin", "narrow", "web", "many", "few"):
            answer = ask(cls.node.endpoint, "POST", "/v3/auth/user/add",
                         {"name": user, "password": "pw"})
            assert answer[0] == 200, answer
            cls.cli(f"user grant-role {user} {user}")
        cls.cli("auth enable")

    @classmethod
    def cli(cls, line):
        done = run(cls.node.endpoint, cls.node.folder, *line.split())
        assert done.returncode == 0, done
        return " ".join(done.stdout.split())

    def test_the_admin_of_one_environment(self):
        for path, body, users in (
                ("schemas/pay/", {}, ["admin"]), ("guards/pay/", {}, []),
                ("environments/prod", {"parent": "default"}, []),
                ("environments/staging", {"parent": "default"}, ["admin", "narrow"]),
                ("txn", shared_rules("prod"), []),
                ("txn", shared_rules("staging"), ["admin", "narrow"])):
            for user in ("admin", "narrow"):
                method = "POST" if path == "txn" else "PUT"
                status, answer, _ = ask(self.node.endpoint, method, "/v1/" + path, body, user=user)
                self.assertIn(status, (200, 201) if user in users else (403,), (path, user, answer))
        self.assertIn("the schema, which all environments share",
                      self.cli("auth can-i admin admin pay/a --environment prod --user admin:pw"))

    def test_a_revocation_says_that_a_wider_grant_remains(self):
        def change(action, prefix, verb):
            grant = dict(environment="prod", prefix=prefix, verbs=[verb])
            status, answer, _ = ask(self.node.endpoint, "POST", "/v1/roles/nested?action=" + action,
                                    grant, user="root")
            self.assertEqual(status, 200, answer)
            return "wider permission" in answer.get("warning", "")
        for wide, narrow, remains in (("read", "write", False), ("write", "write", True),
                                      ("write", "put", True), ("put", "read", True)):
            change("grant", "app/", wide)
            change("grant", "app/db/", narrow)
            self.assertEqual(change("revoke", "app/db/", narrow), remains, (wide, narrow))
            self.assertFalse(change("revoke", "app/", wide))

    def test_a_revocation_removes_what_the_grant_added(self):
        def change(action, environment, verb):
            status, answer, _ = ask(self.node.endpoint, "POST", "/v1/roles/undo?action=" + action,
                                    dict(environment=environment, prefix="", verbs=[verb]),
                                    user="root")
            self.assertEqual(status, 200, answer)
            return ask(self.node.endpoint, "GET", "/v1/roles/undo", user="root")[1]["permissions"]
        verbs = ("read", "propose", "approve", "put", "publish", "write", "override")
        for kept, added in itertools.product(("read", "propose", "put"), (*verbs, "admin")):
            before = change("grant", "prod", kept)
            change("grant", "staging", added)
            self.assertEqual(change("revoke", "staging", added), before, (kept, added))
            self.assertEqual(change("revoke", "prod", kept), [], (kept, added))

    def test_a_star_is_pointed_out(self):
        path = self.node.folder + "/empty.json"
        with open(path, "w") as f:
            f.write("{}")
        for line in ("guard set %s " + path, "schema check %s " + path,
                     "quota set prefix %s --max-keys 9", "role grant-permission star read %s",
                     "role grant star %s --environment prod --verbs read"):
            self.cli("role grant star --environment prod --verbs read --user root:pw")
            for name in "star/*", "star/":
                done = run(self.node.endpoint, self.node.folder, *(line % name).split(),
                           "--user", "root:pw")
                self.assertEqual((done.returncode, "not a wildcard" in done.stderr),
                                 (0, "*" in name), done)

    def raw_puts(self, user, pairs):
        """Writes the server's records in the name of a user who is not root."""
        self.cli(f"role grant-permission {user} readwrite confman/ --prefix --user root:pw")
        for at in range(0, len(pairs), 125):
            puts = [{"request_put": {"key": b64(key), "value": b64(value)}}
                    for key, value in pairs[at:at + 125]]
            answer = ask(self.node.endpoint, "POST", "/v3/kv/txn", {"success": puts}, user=user)
            self.assertEqual(answer[0], 200, answer)

    @pytest.mark.check
    def test_one_user_gets_half_of_the_sessions(self):
        def create(user):
            return curl(self.node.consul + "session/create", "-X", "PUT", "-u", user + ":pw").status
        self.raw_puts("many", [("confman/session/%d" % i, "") for i in range(49999)])
        self.raw_puts("few", [])
        self.assertEqual([create(user) for user in ("many", "many", "few", "root")],
                         [200, 429, 200, 200])

    def test_one_user_gets_half_of_the_batches(self):
        def start(user):
            return ask(self.node.endpoint, "POST", "/v1/import?format=json&environment=" + user,
                       {"k%d" % i: 1 for i in range(200)}, user=user)[0]
        self.raw_puts("few", [])
        self.raw_puts("many", [("confman/batch/head/%010d" % i, '{"state":"storing"}')
                               for i in range(1, 33)])
        self.assertEqual(start("many"), 429)
        self.assertIn(start("few"), (200, 202))

    def test_a_new_consul_node_needs_its_own_permission(self):
        entry = {"Node": "db-7", "Address": "127.0.0.1", "Service": {"Service": "web"}}

        def register():
            return curl(self.node.consul + "catalog/register", "-X", "PUT", "-u", "web:pw",
                        body=json.dumps(entry).encode()).status
        self.assertEqual(register(), 403)
        for kind in ("service", "health", "maintenance"):
            self.cli(f"role grant-permission web readwrite confman/{kind}/default// --prefix "
                     "--user root:pw")
        self.assertEqual(register(), 200)

    def test_run_needs_only_its_prefix(self):
        for line in ("role add part", "role grant part app/ --environment prod --verbs read",
                     "user grant-role web part"):
            self.cli(line + " --user root:pw")
        done = run(self.node.endpoint, self.node.folder,
                   *"run --user web:pw --environment prod --prefix app/ -- true".split())
        self.assertEqual(done.returncode, 0, done)
        self.assertNotIn("last known good", done.stderr)

    def test_help_lists_every_verb_and_no_default_environment(self):
        _, refusal, _ = ask(self.node.endpoint, "POST", "/v1/roles/web?action=grant",
                            {"environment": "prod", "verbs": ["unknown"]}, user="root")
        verbs = re.search("one of ([a-z, ]+)", str(refusal)).group(1).split(", ")
        for line in ("help role", "role grant --help"):
            text = self.cli(line)
            self.assertNotIn("(default)", text.split("--environment NAME")[1].split(" --")[0])
            for verb in verbs:
                self.assertIn(verb, text.split("--verbs VERB,...")[1].split(";")[0])
