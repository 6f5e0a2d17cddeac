"""A project's secrets through Vault's API and its clients."""
import os
import subprocess
import unittest

import hvac
import pytest

from lib.node import free_port, wait_until
from lib.projects import ENVIRONMENTS, ProjectTest, Team
from lib.secret_kit import read_lines
from lib.vault_servers import VAULT

READS_PAY = 'path "pay/data/*" { capabilities = ["read"] }'
AGENT = """
vault { address = "%s" }
auto_auth {
  method "token_file" { config = { token_file_path = "key" } }
}
template {
  contents = "{{ with secret \\"shop/prod/db\\" }}{{ .Data.data.password }}{{ end }}"
  destination = "rendered"
}
"""


class VaultMountTest(ProjectTest):
    @classmethod
    def setUpClass(cls):
        cls.args = ("--vault-listen", "127.0.0.1:%d" % free_port())
        super().setUpClass()
        cls.vault = {who: cls.node.vault_api.using(token=token)
                     for who, token in cls.shop.tokens.items()}
        cls.admin = cls.node.vault_api.using(token=cls.root.login("root"))
        for environment in ENVIRONMENTS:  # The developer's is the server's first secret.
            writer = cls.vault["approver" if environment == "prod" else "developer"]
            writer.post("shop/data/%s/db" % environment, dict(data=dict(password=environment)))
        cls.admin.post("pay/data/db", dict(data=dict(password="pay")))

    def child(self, parent, *policies):
        created = parent.post("auth/token/create", dict(policies=policies))
        return parent.using(token=created["auth"]["client_token"])

    def test_hvac_with_a_key_and_with_userpass(self):
        app = hvac.Client(self.admin.url, self.shop.tokens["prod"])
        developer = hvac.Client(self.admin.url, "")
        developer.auth.userpass.login(self.shop.user("developer"), "pw")
        self.assertTrue(app.is_authenticated())
        for client, folders, other in ((app, ["prod/"], "dev/"),
                                       (developer, ["dev/", "staging/"], "prod/")):
            kv = client.secrets.kv.v2
            self.assertEqual(kv.list_secrets("", "shop")["data"]["keys"], folders)
            self.assertIn("db", kv.list_secrets(folders[0], "shop")["data"]["keys"])
            read = kv.read_secret_version(folders[0] + "db", mount_point="shop")
            self.assertEqual(read["data"]["data"], dict(password=folders[0][:-1]))
            self.assertRaises(hvac.exceptions.Forbidden, kv.list_secrets, other, "shop")
            self.assertRaises(hvac.exceptions.Forbidden, kv.read_secret_version, other + "db",
                              mount_point="shop")
        self.vault["viewer"].expect(403, "LIST", "shop/metadata")
        self.assertEqual(self.shop.rest["developer"].get("secrets?namespace=shop")["names"],
                         ["dev/", "staging/"])

    @pytest.mark.check
    @unittest.skipUnless(os.path.exists(VAULT), "vault is not installed")
    def test_vaults_command_and_agent(self):
        folder, key = self.node.folder, self.shop.tokens["prod"]
        env = dict(HOME=folder, VAULT_ADDR=self.admin.url)
        for words, output in (("get -field=password -mount=shop prod/db", "prod"),
                              ("list shop", "Keys\n----\nprod/\n")):
            self.assertEqual(subprocess.check_output([VAULT, "kv", *words.split()], text=True,
                                                     env=dict(env, VAULT_TOKEN=key)), output)
        for name, text in (("key", key), ("agent.hcl", AGENT % self.admin.url)):
            with open(os.path.join(folder, name), "w", encoding="utf-8") as f:
                f.write(text)
        agent = subprocess.Popen([VAULT, "agent", "-config=agent.hcl"], cwd=folder, env=env)
        self.addCleanup(agent.wait)
        self.addCleanup(agent.kill)
        wait_until(lambda: read_lines(folder + "/rendered") == ["prod"], 120, "it is rendered")

    def test_the_rules_of_a_strict_project(self):
        developer, path = self.vault["developer"], "dev/used"
        developer.post("shop/data/" + path, dict(data=dict(a="1")))
        self.root.set_config("shop/a", "${secret:shop/@env/used#a}", "dev")
        merge = {"content-type": "application/merge-patch+json"}
        developer.expect(409, "PATCH", "shop/data/" + path, dict(data=dict(a=None)), headers=merge)
        for method, route, body in (("POST", "data", dict(data=dict(b="1"))),
                                    ("DELETE", "data", None), ("DELETE", "metadata", None),
                                    ("POST", "destroy", dict(versions=[1]))):
            answer = developer.expect(409, method, "shop/%s/%s" % (route, path), body)
            self.assertIn("--force", answer.json["errors"][0])
        for route in ("data", "metadata"):
            answer = self.admin.expect(400, "POST", "shop/%s/loose" % route,
                                       dict(data=dict(a="1")) if route == "data" else {})
            self.assertIn("dev/, staging/ or prod/", answer.text)

    def test_the_mount_stays_in_place(self):
        self.root.put("projects/empty", {})
        self.assertEqual(self.admin.get("sys/mounts")["empty/"]["options"], dict(version="2"))
        for method, path, body in (("DELETE", "mounts/empty", None),
                                   ("POST", "remount", {"from": "empty", "to": "moved"}),
                                   ("POST", "remount", {"from": "pay", "to": "empty"}),
                                   ("POST", "mounts/empty", dict(type="kv-v1")),
                                   ("POST", "mounts/empty", dict(type="transit")),
                                   ("POST", "mounts/empty/prod", dict(type="kv-v2")),
                                   ("POST", "mounts/empty/tune", dict(options=dict(version="1")))):
            self.admin.expect(400, method, "sys/" + path, body)
        self.root.delete("projects/empty")
        self.admin.delete("sys/mounts/empty")

    def test_a_mount_takes_a_name(self):
        for path, kind in (("old", "kv-v1"), ("keys", "transit"), ("team/a", "kv-v2"),
                           ("before", "kv-v2"), ("fits", "kv-v2")):
            self.admin.post("sys/mounts/" + path, dict(type=kind))
        self.admin.post("sys/remount", {"from": "before", "to": "after"})
        for name in ("old", "keys", "team", "before", "after"):
            self.assertIn("mount", self.refused(409, "project_conflict", self.root, "PUT",
                                                "projects/" + name, {}))
        self.root.put("projects/fits", {})

    def test_a_policy_named_like_a_role_grants_nothing(self):
        web = Team(self.root, "web")
        self.admin.post("web/data/dev/db", dict(data=dict(a="1")))
        written = self.admin.post("sys/policy/developer@web", dict(policy=READS_PAY))
        self.assertIn("grants nothing", written["warnings"][0])
        member = self.admin.using(token=web.tokens["developer"])
        for client in (member, self.child(member, "developer@web")):
            client.expect(403, "GET", "pay/data/db")
            client.get("web/data/dev/db")
        given = self.child(self.admin, "developer@web")
        given.get("pay/data/db")
        given.expect(403, "GET", "web/data/dev/db")
        self.admin.post("sys/policy/developer@web",
                        dict(policy='path "web/*" { capabilities = ["deny"] }'))
        member.expect(403, "GET", "web/data/dev/db")

    def test_a_policy_name_gives_no_role(self):
        created = self.admin.post("auth/token/create", dict(policies=["owner@shop"]))
        self.assertIn("does not exist", created["warnings"][0])
        self.admin.expect(403, "GET", "shop/data/prod/db", token=created["auth"]["client_token"])
