"""Vault Agent, OpenTofu and cert-manager's client get certificates from three members, with the
leader killed in between, and PKI mounts move from a real Vault. `make conformance` runs it."""
import json
import os
import pathlib
import subprocess
import unittest
from typing import Any

from lib.as_code import TOFU, Project
from lib.node import ROOT, confman_bin, wait_until
from lib.pki import Openssl
from lib.vault_servers import VAULT, Client, Confman, ConfmanCluster, Vault

CERT_MANAGER = os.path.join(ROOT, "build/clients/bin/cert-manager")
ROLE = dict(allowed_domains="example.com", allow_subdomains=True, key_type="ec", ttl="1h")
AGENT = """
auto_auth {
  method "approle" {
    config = { role_id_file_path = "role_id", secret_id_file_path = "secret_id" }
  }
}
template {
  destination = "web.pem"
  contents = <<END
{{ with pkiCert "pki/issue/web" "common_name=web.example.com" "ttl=6s" }}
{{ .Cert }}{{ .CA }}{{ .Key }}{{ end }}
END
}
"""


def set_up_ca(server: Client) -> tuple[str, dict[str, str]]:
    """Returns the root, and the login of an application that may use the role "web"."""
    server.write("sys/mounts/pki", type="pki")
    root = server.write("pki/root/generate/internal", common_name="Root", key_type="ec")
    server.write("pki/roles/web", **ROLE)
    server.write("sys/auth/approle", type="approle")
    server.write("sys/policy/web", policy='path "pki/+/web" { capabilities = ["update"] }')
    return root["certificate"], server.approle("web", token_policies="web")


class ClientsTest(unittest.TestCase):
    def setUp(self) -> None:
        self.server = ConfmanCluster()
        self.addCleanup(self.server.close)
        self.openssl = Openssl(self.server.folder)

    @unittest.skipUnless(os.path.exists(VAULT), "vault is not installed")
    def test_vault_agent_renews(self) -> None:
        root, login = set_up_ca(self.server)
        folder = pathlib.Path(self.server.folder)
        for name, text in dict(login, agent=AGENT, **{"web.pem": ""}).items():
            (folder / name).write_text(text)
        agent = subprocess.Popen([VAULT, "agent", "-config=agent"], cwd=folder,
                                 env=dict(HOME=str(folder), VAULT_ADDR=self.server.url))
        self.addCleanup(agent.wait)
        self.addCleanup(agent.kill)
        for before_kill in (True, False):
            old = (folder / "web.pem").read_text()
            wait_until(lambda: (folder / "web.pem").read_text() != old, 120, "a new certificate")
            pem = (folder / "web.pem").read_text()
            self.assertIn("OK", self.openssl.run("verify", "-no_check_time", "-CAfile",
                                                 self.openssl.file(root), text=pem))
            self.assertEqual(self.openssl.run("x509", "-noout", "-pubkey", text=pem),
                             self.openssl.run("pkey", "-pubout", text=pem))
            if before_kill:
                self.server.kill_leader()

    @unittest.skipUnless(TOFU.exists(), "OpenTofu is not installed")
    def test_opentofu_applies_changes_and_destroys(self) -> None:
        project = Project(self.server, pathlib.Path(__file__).with_name("vault_pki.tf"), {},
                          VAULT_ADDR=self.server.url, VAULT_TOKEN=self.server.token)
        serials = []
        for number in (1, 2):
            project.run("apply", "-auto-approve", f"-var=round={number}")
            self.server.kill_leader()
            project.run("plan", "-detailed-exitcode", f"-var=round={number}")
            issued = json.loads(project.run("output", "-json"))["issued"]["value"]
            self.assertEqual(self.openssl.verify(issued, issued["root"]), "OK")
            serials.append(issued["serial"])
        self.assertEqual(self.server.must("LIST", "pki-issuing/certs/revoked")["keys"], serials[:1])
        project.run("destroy", "-auto-approve", "-var=round=2")
        self.assertEqual(self.server.native("GET", "pki")["cas"], [])

    @unittest.skipUnless(os.path.exists(CERT_MANAGER), "cert-manager's client is not built")
    def test_cert_manager_signs_also_after_the_ca_is_replaced(self) -> None:
        root, login = set_up_ca(self.server)

        def sign(name: str) -> Any:
            return subprocess.run(
                [CERT_MANAGER, self.server.url, "pki/sign/web", login["role_id"],
                 login["secret_id"]], input=self.openssl.request(name, "DNS:" + name)[0],
                capture_output=True, text=True, env=dict(HOME=self.server.folder), check=False)

        self.assertIn("web.example.org", sign("web.example.org").stderr)
        for step in (lambda: None, self.server.kill_leader,
                     lambda: self.server.native("PUT", "pki/pki", replace=True)):
            step()
            done = sign("web.example.com")
            self.assertEqual(done.stderr, "")
            issued = json.loads(done.stdout)
            for trust in (root, issued["ca"]):
                self.assertEqual(
                    self.openssl.verify(dict(issued, chain=issued["certificate"]), trust), "OK")


@unittest.skipUnless(os.path.exists(VAULT), "vault is not installed")
class ImportTest(unittest.TestCase):
    maxDiff = None

    def setUp(self) -> None:
        self.theirs = Vault()
        self.addCleanup(self.theirs.close)
        self.ours = Confman()
        self.addCleanup(self.ours.close)
        self.root, self.login = set_up_ca(self.theirs)

    def run_import(self, *more: str) -> Any:
        done = subprocess.run(
            [confman_bin(), "secret", "import", "--from-vault", self.theirs.url, "--output", "json",
             "--endpoint", self.ours.node.endpoint, "--user", "root:pw", *more],
            env=dict(VAULT_TOKEN=self.theirs.token), capture_output=True, text=True, check=False)
        self.assertEqual(done.stderr, "")
        return json.loads(done.stdout)

    def test_roles_and_urls_come_and_the_ca_follows_as_an_intermediate(self) -> None:
        theirs, ours = self.theirs, self.ours
        theirs.write("pki/config/urls", issuing_certificates="http://ca.example.com/ca")
        for name, fields in {"plain": {}, "unstored": dict(no_store=True), "shop--prod": {},
                             "own": dict(allowed_domains_template=True)}.items():
            theirs.must("PUT", "pki/roles/" + name, fields)
        planned, done = self.run_import("--dry-run"), self.run_import()
        self.assertEqual(done, dict(planned, dry_run=False))
        self.assertEqual(sorted(done["left_behind"]), [
            "auth/approle/role/web/secret-id", "pki/issuer/default", "pki/roles/own",
            "pki/roles/shop--prod", "pki/roles/unstored: no_store"], done)
        self.assertEqual(ours.must("LIST", "pki/roles")["keys"], ["plain", "unstored", "web"])
        for path in ("pki/roles/web", "pki/roles/plain", "pki/config/urls"):
            self.assertEqual(ours.read(path), theirs.read(path))

        csr = ours.write("pki/intermediate/generate/internal", common_name="Next")["csr"]
        signed = theirs.write("pki/root/sign-intermediate", csr=csr, ttl="100h")
        ours.write("pki/intermediate/set-signed",
                   certificate=signed["certificate"] + "\n" + self.root)
        ours.write("auth/approle/role/web/custom-secret-id", secret_id=self.login["secret_id"])
        issued = ours.login("approle/login", **self.login).write(
            "pki/issue/web", common_name="web.example.com")
        self.assertEqual(Openssl(ours.folder).verify(
            dict(issued, chain=issued["issuing_ca"]), self.root), "OK")

        theirs.write("pki/roles/plain", ttl="2h")
        again = self.run_import()
        self.assertEqual(again["imported"]["PKI roles"], dict(created=0, updated=1, unchanged=2))
        self.assertNotIn("pki/issuer/default", again["left_behind"])

    def test_no_role_reaches_a_ca_of_confmans_own(self) -> None:
        self.ours.native("PUT", "pki/pki")
        left = self.run_import()["left_behind"]
        self.assertIn("another CA", left["pki/"])
        self.assertIn("gives access to pki/", left["auth/approle/role/web"])
        self.assertEqual(self.ours.ask("LIST", "pki/roles")[0], 404)
