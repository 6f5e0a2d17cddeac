"""The CAs through Vault's API: for tokens with policies, for projects' keys, and for anyone."""
import base64
import json
import pathlib
from typing import Any

import hvac
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from lib.http_client import b64
from lib.node import free_port
from lib.pki import Openssl
from lib.projects import ProjectTest, Team
from lib.vault_servers import Client

PORT = free_port()
ROLE = dict(allowed_domains="example.com", allow_subdomains=True, key_type="ec", ttl="1h")


class VaultPkiTest(ProjectTest):
    """Each test has a mount of its own with a root, the role "web" and an operator's token."""
    is_audited = True
    args = ("--vault-listen", "127.0.0.1:%d" % PORT, "--answer-bytes-max", "70000")
    count = 0

    def setUp(self) -> None:
        VaultPkiTest.count += 1
        self.ca, self.openssl = "ca%d" % self.count, Openssl(self.node.folder)
        self.admin, self.nobody = Client(PORT, self.root.login("root")), Client(PORT)
        self.admin.write("sys/mounts/" + self.ca, type="pki", config=dict(max_lease_ttl="1000h"))
        self.operator = self.token(self.ca + "/*", "read update patch delete list sudo")
        self.made = self.write("root/generate/internal", common_name="Root", key_type="ec",
                               ttl="1000h", issuer_name="first")
        self.write("roles/web", **ROLE)

    def token(self, path: str, capabilities: str, **rule: Any) -> Client:
        name = "policy%d" % len(self.admin.must("LIST", "sys/policies/acl")["keys"])
        self.admin.write("sys/policies/acl/" + name, policy=json.dumps(
            dict(path={path: dict(rule, capabilities=capabilities.split())})))
        return self.admin.login("token/create", policies=name)

    def write(self, path: str, /, **body: Any) -> Any:
        return self.operator.write("%s/%s" % (self.ca, path), **body)

    def status(self, client: Client, path: str, /, **body: Any) -> int:
        return client.ask("PUT", "%s/%s" % (self.ca, path), body)[0]

    def raw(self, path: str) -> bytes:
        return self.node.vault_api.expect(200, "GET", "%s/%s" % (self.ca, path)).body

    def verify(self, issued: dict[str, Any]) -> str:
        return self.openssl.verify(dict(issued, chain="\n".join(issued["ca_chain"])),
                                   self.made["certificate"], self.raw("crl/pem").decode())

    def test_hvac_issues_lists_and_revokes(self) -> None:
        pki = hvac.Client(url=self.operator.url, token=self.operator.token).secrets.pki
        issued = pki.generate_certificate("web", "a.example.com", mount_point=self.ca)["data"]
        serial = issued["serial_number"]
        self.assertEqual((self.verify(issued), issued["private_key_type"]), ("OK", "ec"))
        self.openssl.handshake(dict(certificate=issued["certificate"] + "\n", chain="",
                                    key=issued["private_key"], names=["a.example.com"]),
                               pki.read_ca_certificate(mount_point=self.ca))
        self.assertCountEqual(pki.list_certificates(mount_point=self.ca)["data"]["keys"],
                              [self.made["serial_number"], serial])
        revoked = pki.revoke_certificate(serial, mount_point=self.ca)["data"]
        self.assertIn("certificate revoked", self.verify(issued))
        read = self.nobody.read("%s/cert/%s" % (self.ca, serial.replace(":", "-")))
        self.assertEqual((read["certificate"], read["revocation_time"]),
                         (issued["certificate"], revoked["revocation_time"]))
        self.assertEqual(self.operator.must("LIST", self.ca + "/certs/revoked")["keys"], [serial])

    def test_formats(self) -> None:
        der = self.write("issue/web", common_name="a.example.com", format="der",
                         private_key_format="pkcs8")
        leaf: Any = x509.load_der_x509_certificate(base64.b64decode(der["certificate"]))
        key: Any = serialization.load_der_private_key(base64.b64decode(der["private_key"]), None)
        self.assertEqual(leaf.public_key().public_numbers(), key.public_key().public_numbers())
        self.assertEqual(int(der["serial_number"].replace(":", ""), 16), leaf.serial_number)
        self.assertEqual(self.raw("ca"), base64.b64decode(der["issuing_ca"]))
        self.assertEqual(self.raw("cert/%s/raw" % self.made["serial_number"]), self.raw("ca"))
        self.assertEqual(self.raw("issuer/first/der"), self.raw("ca"))
        self.assertEqual(x509.load_der_x509_crl(self.raw("crl")).issuer, leaf.issuer)
        bundle = self.write("issue/web", common_name="a.example.com", format="pem_bundle")
        self.assertRegex(bundle["certificate"], "(?s)^-----BEGIN EC PRIVATE.*END CERTIFICATE-----$")

    def test_private_keys_are_kept_nowhere(self) -> None:
        keys = [self.write("issue/web", common_name="a.example.com")["private_key"],
                self.write("intermediate/generate/exported", common_name="Next",
                           key_type="ec")["private_key"]]
        certificate, key = self.openssl.root("Imported")
        self.write("config/ca", pem_bundle=key + certificate)
        files = [path for path in pathlib.Path(self.node.folder).rglob("*")
                 if path.is_file() and path.suffix != ".pem"]
        kept = b"".join(path.read_bytes().rstrip(b"\0") for path in files)
        self.assertIn(certificate.splitlines()[1].encode(), kept)
        for pem in (*keys, key):
            loaded: Any = serialization.load_pem_private_key(pem.encode(), None)
            self.assertNotIn(loaded.private_numbers().private_value.to_bytes(32, "big"), kept)
            self.assertNotIn(pem.splitlines()[1].encode(), kept)

    def test_a_key_that_the_caller_knows_is_not_cross_signed(self) -> None:
        def replace(kind: str) -> Any:
            outside = self.openssl.root(kind, days=10)
            if kind == "imported":
                return self.write("config/ca", pem_bundle="".join(outside))
            made = self.write("intermediate/generate/" + kind, common_name=kind, key_type="ec")
            return self.write("intermediate/set-signed",
                              certificate=self.openssl.sign(made["csr"], outside, is_ca=True))

        for kind in "internal", "exported", "imported":
            old = self.raw("ca/pem").decode()
            replace(kind)
            issued = self.write("issue/web", common_name="a.example.com")
            verdicts = [self.openssl.run(
                "verify", "-partial_chain", "-CAfile", self.openssl.file(old), "-untrusted",
                self.openssl.file(link), text=issued["certificate"], check=False)
                for link in issued["ca_chain"]]
            self.assertEqual(any(": OK" in v for v in verdicts), kind == "internal", verdicts)

    def test_a_crl_counts_against_the_memory_for_responses(self) -> None:
        value = b64("99999999999000 1000 " + self.made["issuer_id"].replace("-", ""))
        for batch in range(16):
            self.root.post("/v3/kv/txn", dict(success=[dict(request_put=dict(value=value, key=b64(
                "confman/pki/revoked/%s/web/%032x" % (self.ca, 2**126 + 100 * batch + i))))
                for i in range(100)]))
        for path in "crl/pem", "cert/crl", "issuer/default/crl":
            self.node.vault_api.expect(413, "GET", "%s/%s" % (self.ca, path))

    def test_policies_decide(self) -> None:
        app = self.token(self.ca + "/issue/web", "update", denied_parameters=dict(ttl=[]))
        name = dict(common_name="a.example.com")
        serial = app.write(self.ca + "/issue/web", **name)["serial_number"]
        for client, path, body in (
                (app, "issue/web", dict(name, ttl="2h")), (app, "roles/web", {}),
                (app, "revoke", dict(serial_number=serial)), (self.nobody, "issue/web", name),
                (Client(PORT, self.shop.tokens["prod"]), "issue/web", name)):
            self.assertEqual(client.ask("PUT", "%s/%s" % (self.ca, path), body)[0], 403, path)
        self.assertEqual(self.token(self.ca + "/*", "delete").ask("DELETE", self.ca + "/root")[0],
                         403)

    def test_a_key_uses_its_own_grant_and_no_other(self) -> None:
        billing = Team(self.root, "billing")
        for project in ("shop", "billing"):
            self.root.post("pki/%s/grants" % self.ca,
                           dict(project=project, environment="prod", names=["*.svc"]))
        app, csr = Client(PORT, self.shop.tokens["prod"]), self.openssl.request("a.svc")[0]
        signed = app.write(self.ca + "/sign/shop--prod", csr=csr, exclude_cn_from_sans="true")
        issued = app.write(self.ca + "/issue/shop--prod", common_name="a.svc")
        serial = dict(serial_number=issued["serial_number"])
        for token in (billing.tokens["prod"], self.shop.tokens["dev"], self.shop.tokens["viewer"]):
            other = Client(PORT, token)
            self.assertEqual([self.status(other, "sign/shop--prod", csr=csr),
                              self.status(other, "revoke", **serial),
                              self.status(other, "revoke", certificate=signed["certificate"])],
                             [403] * 3)
        self.assertEqual(self.verify(issued), "OK")
        app.write(self.ca + "/revoke", **serial)
        app.write(self.ca + "/revoke", certificate=signed["certificate"])
        for one in (issued, signed):
            self.assertIn("certificate revoked", self.verify(one))

    def test_what_is_not_enforced_is_refused(self) -> None:
        name = dict(common_name="a.example.com")
        for path, body, says in (
                ("issue/web", dict(common_name="a.example.org"), "example.org"),
                ("issue/web", dict(name, ttl="1001h"), "too long"),
                ("issue/web", dict(name, not_after="tomorrow"), "not_after"),
                ("issue/web", dict(name, other_sans="1.2;UTF8:a"), "other_sans"),
                ("issue/web", dict(name, key_type="rsa"), "type ec"),
                ("issue/none", name, "unknown role"), ("sign/web", name, "csr"),
                ("sign/web", dict(csr="no"), "CSR"),
                ("roles/web", dict(no_store=True), "no_store"),
                ("roles/shop--prod", {}, "confman pki allow"),
                ("revoke", dict(serial_number="01"), "not found"),
                ("config/crl", dict(disable=True), "disable"),
                ("config/urls", dict(ocsp_servers="{{cluster_path}}/ocsp"), "ocsp_servers"),
                ("root/generate/internal", name, "has an issuer"),
                ("root/sign-intermediate", dict(csr="a", ttl="1001h"), "maximum"),
                ("issuer/default", dict(usage="read-only"), "usage")):
            status, answer = self.operator.ask("PUT", "%s/%s" % (self.ca, path), body)
            self.assertEqual(status, 400, (path, body, answer))
            self.assertIn(says, answer["errors"][0])
        self.assertEqual(self.operator.must("LIST", self.ca + "/certs")["keys"],
                         [self.made["serial_number"]])

    def test_roles(self) -> None:
        path = self.ca + "/roles/web"
        patched = self.operator.ask("PATCH", path, dict(max_ttl=7200), {
            "content-type": "application/merge-patch+json"})[1]["data"]
        self.assertEqual([patched[f] for f in ("ttl", "max_ttl", "allowed_domains")],
                         [3600, 7200, ["example.com"]])
        self.assertEqual(self.operator.read(path), patched)
        self.assertEqual(self.write("roles/web")["allowed_domains"], [])
        self.operator.must("DELETE", path)
        self.assertEqual(self.operator.ask("LIST", self.ca + "/roles")[0], 404)

    def test_an_intermediate_and_its_deletion(self) -> None:
        root, self.ca = self.ca, self.ca + "-below"
        signer, self.operator = self.operator, self.admin
        self.admin.write("sys/mounts/" + self.ca, type="pki")
        csr = self.write("intermediate/generate/internal", common_name="Sub", key_type="ec")["csr"]
        signed = signer.write(root + "/root/sign-intermediate", csr=csr, ttl="1000h")
        issuer, = self.write("intermediate/set-signed",
                             certificate="\n".join(signed["ca_chain"]))["imported_issuers"]
        self.write("roles/web", **ROLE)
        self.write("config/urls", crl_distribution_points="http://ca.example.com/crl")
        issued = self.write("issue/web", common_name="a.example.com")
        self.assertEqual((self.verify(issued), issued["ca_chain"]), ("OK", signed["ca_chain"]))
        self.assertIn("URI:http://ca.example.com/crl",
                      self.openssl.run("x509", "-noout", "-text", text=issued["certificate"]))
        self.assertEqual(self.nobody.must("LIST", self.ca + "/issuers")["keys"], [issuer])
        self.admin.must("DELETE", "%s/issuer/%s" % (self.ca, issuer))
        self.assertEqual(self.status(self.admin, "issue/web", common_name="a.example.com"), 400)
