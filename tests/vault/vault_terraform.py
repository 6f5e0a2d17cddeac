"""Terraform's Vault provider on confman and on a real Vault; `make conformance` calls it.

OpenTofu applies, changes and destroys vault_terraform.tf on both. The provider hides some errors,
so an empty plan is not enough: the test also compares what the servers hold.
"""
import json
import os
import pathlib
import subprocess
import tempfile
import unittest

from lib.as_code import TOFU, Project
from lib.node import free_port, make_certificate
from lib.vault_servers import VAULT, Confman, Vault, vault_differences

HERE = pathlib.Path(__file__).resolve().parent
MOUNTS = ["mounts/units/billing", "mounts/legacy", "mounts/keys", "auth/machines", "auth/staff",
          "auth/pipelines", "auth/clusters/east"]
PATHS = [f"sys/{mount}{tune}" for mount in MOUNTS for tune in ("", "/tune")] + """
    units/billing/config units/billing/data/mail/smtp units/billing/metadata/mail/smtp
    units/billing/subkeys/mail/smtp legacy/licence keys/keys/aes256-gcm96
    keys/keys/chacha20-poly1305 keys/keys/ed25519 keys/keys/ecdsa-p256 keys/keys/rsa-2048
    keys/keys/tenant keys/keys/digest sys/policies/acl/mailer sys/policy/mailer
    sys/policies/password/pin auth/token/roles/nightly auth/machines/role/mailer
    auth/machines/role/mailer/role-id auth/staff/users/kim auth/pipelines/config
    auth/pipelines/role/deploy auth/clusters/east/config auth/clusters/east/role/mailer""".split()


def holds(project):
    found = {path: project.server.ask("GET", path) for path in PATHS}
    found = {path: answer.get("data") if status == 200 else "none" if status < 500 else status
             for path, (status, answer) in found.items()}
    for one in json.loads((project.folder / "terraform.tfstate").read_text())["resources"]:
        state = one["instances"][0]["attributes"]
        if one["type"] == "vault_token":
            found["token"] = project.server.write("auth/token/lookup-accessor",
                                                  accessor=state["id"])
        if one["type"] == "vault_approle_auth_backend_role_secret_id":
            found["secret ID"] = project.server.write(
                "auth/machines/role/mailer/secret-id-accessor/lookup",
                secret_id_accessor=state["accessor"])
    return found


@unittest.skipUnless(os.path.exists(VAULT) and TOFU.exists(), "vault or OpenTofu is not installed")
class TerraformTest(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.servers = []
        for kind in (Vault, Confman):
            self.servers.append(kind())
            self.addCleanup(self.servers[-1].close)
        with tempfile.TemporaryDirectory() as folder:
            self.certificate = pathlib.Path(make_certificate(folder)[0]).read_text()
        self.public_key = subprocess.check_output(["openssl", "x509", "-noout", "-pubkey"],
                                                  input=self.certificate, text=True).strip()
        self.kubernetes = f"https://127.0.0.1:{free_port()}"    # never called

    def test_apply_change_and_destroy(self):
        variables = dict(certificate=self.certificate, public_key=self.public_key,
                         kubernetes=self.kubernetes)
        projects = [Project(server, HERE / "vault_terraform.tf", variables, VAULT_ADDR=server.url,
                            VAULT_TOKEN=server.token) for server in self.servers]
        found = []
        for verb, number in (("apply", 1), ("apply", 2), ("destroy", 2)):
            for project in projects:
                project.run(verb, "-auto-approve", f"-var=round={number}")
            if verb == "apply":
                projects[1].run("plan", "-detailed-exitcode", f"-var=round={number}")
            found += vault_differences(*map(holds, projects), f"{verb} {number}:")
        self.assertEqual(found, [])

    def test_fields_that_were_never_written(self):
        records = {
            "auth/a/role/r": dict(bind_secret_id=True),
            "auth/u/users/u": dict(password="pw"),
            "auth/token/roles/r": {},
            "auth/token/roles/empty": dict(allowed_entity_aliases=[]),
            "auth/j/config": dict(jwt_validation_pubkeys=[self.public_key]),
            "auth/j/role/r": dict(role_type="jwt", user_claim="sub", bound_subject="s"),
            "auth/k/config": dict(kubernetes_host=self.kubernetes,
                                  kubernetes_ca_cert=self.certificate, disable_local_ca_jwt=True),
            "auth/k/role/r": dict(bound_service_account_names="a",
                                  bound_service_account_namespaces="a"),
            "secret/metadata/m": dict(max_versions=1)}
        held = []
        for server in self.servers:
            for kind in ("approle", "userpass", "jwt", "kubernetes"):
                server.write("sys/auth/" + kind[0], type=kind)
            for path, fields in records.items():
                server.write(path, **fields)
            held.append({path: server.read(path) for path in records})
        self.assertEqual(list(vault_differences(*held, "")), [])
