"""How far a grant reaches, and what the help and can-i say about it."""
import json
import re
import unittest

from lib.command import run
from lib.consul import consul_node
from lib.fleet import ask
from lib.node import confman_only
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
                     "role grant admin --environment staging --verbs admin", "role add web",
                     "role grant web web --services default --verbs write", "role add narrow",
                     "role grant narrow --environment staging --verbs read",
                     "role grant-permission narrow readwrite confman/env/staging",
                     "role grant-permission narrow readwrite confman/flagset/staging"):
            cls.cli(line)
        for user in ("root", "admin", "narrow", "web"):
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
