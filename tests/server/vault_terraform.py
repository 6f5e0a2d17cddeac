"""Terraform's Vault provider on confman and on a real Vault; `make conformance` calls it.

OpenTofu applies, changes and destroys vault_terraform.tf on both. The provider hides some errors,
so an empty plan is not enough: the test also compares what the servers hold. tools/clients.sh
installs the programs; TOFU_PREFIX names another installation.
"""
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import unittest

from lib.node import ROOT, free_port, make_certificate
from lib.vault_servers import VAULT, Confman, Vault

HERE = pathlib.Path(__file__).resolve().parent
PREFIX = pathlib.Path(os.environ.get("TOFU_PREFIX", ROOT + "/build/clients/opentofu"))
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
# Only the type of these fields is compared.
VARYING = {"accessor", "uuid", "created_time", "updated_time", "deletion_time", "creation_time",
           "last_updated_time", "expiration_time", "expire_time", "issue_time", "public_key", "ttl",
           "secret_id_accessor", "running_plugin_version"}
# For the differences that docs/secrets/secrets.md lists: confman's value, given Vault's.
ABSENT = object()
DOCUMENTED = {
    **dict.fromkeys(("audit_non_hmac_request_keys", "audit_non_hmac_response_keys",
                     "passthrough_request_headers", "allowed_response_headers"), lambda _: ABSENT),
    **dict.fromkeys(("created_by", "deleted_by", "last_updated_by"), lambda _: None),
    "allowed_entity_aliases": lambda value: value or None,
    "options": lambda value: value or {},
}


def differences(theirs, ours, where):
    """Yields each field of Vault's answer that confman's lacks or has with another value."""
    if isinstance(theirs, dict) and isinstance(ours, dict) and theirs:
        for name, value in theirs.items():
            if name in DOCUMENTED and DOCUMENTED[name](value) == ours.get(name, ABSENT):
                continue
            if name not in ours:
                yield f"{where} {name}: Vault has {value!r}, confman has no such field"
            elif not isinstance(ours[name], type(value)) or not (
                    name in VARYING or name.isdigit() and isinstance(value, int)):
                yield from differences(value, ours[name], f"{where} {name}")
    elif json.dumps(theirs) != json.dumps(ours):
        yield f"{where}: Vault has {theirs!r}, confman has {ours!r}"


class Project:
    """A working directory of OpenTofu for one server."""

    def __init__(self, server, source, variables):
        self.server, self.folder = server, pathlib.Path(server.folder, "project")
        self.folder.mkdir()
        shutil.copy(source, self.folder)
        settings = self.folder / "settings.tfrc"
        settings.write_text('provider_installation {\nfilesystem_mirror { path = "%s" }\n}\n'
                            % (PREFIX / "plugins"))
        self.env = dict(HOME=server.folder, TF_CLI_CONFIG_FILE=settings, VAULT_ADDR=server.url,
                        VAULT_TOKEN=server.token,
                        **{"TF_VAR_" + name: value for name, value in variables.items()})

    def run(self, *words):
        done = subprocess.run([PREFIX / "bin/tofu", *words, "-no-color", "-input=false"],
                              cwd=self.folder, env=self.env, capture_output=True, text=True)
        assert done.returncode == 0, (
            f"{type(self.server).__name__}: {words}\n{done.stdout[-3000:]}{done.stderr}")

    def holds(self):
        found = {path: self.server.ask("GET", path) for path in PATHS}
        found = {path: answer.get("data") if status == 200 else "none" if status < 500 else status
                 for path, (status, answer) in found.items()}
        for one in json.loads((self.folder / "terraform.tfstate").read_text())["resources"]:
            state = one["instances"][0]["attributes"]
            if one["type"] == "vault_token":
                found["token"] = self.server.write("auth/token/lookup-accessor",
                                                   accessor=state["id"])
            if one["type"] == "vault_approle_auth_backend_role_secret_id":
                found["secret ID"] = self.server.write(
                    "auth/machines/role/mailer/secret-id-accessor/lookup",
                    secret_id_accessor=state["accessor"])
        return found


@unittest.skipUnless(os.path.exists(VAULT) and (PREFIX / "bin/tofu").exists(),
                     "vault or OpenTofu is not installed")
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
        projects = [Project(server, HERE / "vault_terraform.tf", variables)
                    for server in self.servers]
        found = []
        for project in projects:
            project.run("init")
        for verb, number in (("apply", 1), ("apply", 2), ("destroy", 2)):
            for project in projects:
                project.run(verb, "-auto-approve", f"-var=round={number}")
            if verb == "apply":
                projects[1].run("plan", "-detailed-exitcode", f"-var=round={number}")
            found += differences(*(project.holds() for project in projects), f"{verb} {number}:")
        self.assertEqual(found, [])

    def test_fields_that_were_never_written(self):
        records = {
            "auth/a/role/r": dict(bind_secret_id=True),
            "auth/u/users/u": dict(password="pw"),
            "auth/token/roles/r": {},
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
        self.assertEqual(list(differences(*held, "")), [])
