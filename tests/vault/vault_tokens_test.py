"""How long Vault tokens and stream tickets live: no longer than the credential that created them,
also if it changes while a login or the sweep is under way."""
import base64
import datetime
import http.client
import json
import os
import pathlib
import socket
import ssl
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from unittest import mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from lib.discovery import SECONDS
from lib.http_client import b64
from lib.issuer import Issuer
from lib.mesh_kit import Api
from lib.node import confman_only, free_port, wait_until
from lib.oidc import ask, start
from lib.release import RELEASES
from lib.vault_servers import Client, Confman
from lib.web import curl

SELF = "auth/token/lookup-self"
YEARS = "87600h"
HOUR, DAY = 3600, 86400
PEM = serialization.Encoding.PEM


# A Vault token or a stream ticket is valid no longer than the credential that created it.


class Case(unittest.TestCase):
    """Users have the role "app". Its policy lets them create every kind of token."""

    def start(self, **options):
        root = self.root = Confman(**options)
        self.addCleanup(root.close)
        root.native("PUT", "roles/app", permissions=[dict(right="read", prefix="confman/flag")],
                    grants=[dict(environment="default", prefix="", verbs=["read"])])
        root.write("sys/policy/app", policy='path "auth/token/*" { policy = "sudo" }')

    def restart(self, *more):
        self.root.node.stop()
        self.root.node.args += more
        self.root.node.start()

    def using(self, token):
        return Client(self.root.port, token, self.root.cert)

    def native(self, token, method, path, body=None):
        return Client(self.root.node.port, cert=self.root.cert).ask(
            method, path, body, {"Authorization": "Bearer " + token} if token else {})

    def key(self, account, role="app", **options):
        self.root.native("PUT", "service-accounts/" + account, roles=[role])
        return self.root.native("POST", f"service-accounts/{account}?action=key", **options)["key"]

    def revoke_key(self, key):
        self.root.native("DELETE", "service-accounts/%s?key=%s" % tuple(key.split("_")[1:3]))

    def set_password(self, user, password="pw"):
        self.root.native("PUT", "users/" + user, roles=["app"])
        self.root.native("POST", f"users/{user}?action=password", password=password)

    def session(self, user):
        return self.native("", "POST", "login", dict(user=user, password="pw"))[1]["token"]

    def family(self, first):
        """The token and one descendant of each kind."""
        return [first, first.login("token/create", ttl=YEARS),
                first.login("token/create-orphan", ttl=YEARS),
                first.login("token/create-orphan", period="720h")]

    def family_of(self, credential):
        return self.family(self.using(credential).login("token/create", ttl=YEARS))

    def assert_valid(self, tokens, at_most_s=None):
        for token in tokens:
            self.assertEqual(self.native(token.token, "GET", "me")[0], 200)
            granted = [token.read(SELF)["ttl"],
                       token.write("auth/token/renew-self", increment=YEARS)["lease_duration"]]
            if at_most_s:
                self.assertLessEqual(max(granted), at_most_s)

    def assert_revoked(self, tokens):
        for token in tokens:
            self.assertEqual(token.status(SELF), 403)
            self.assertEqual(self.native(token.token, "GET", "me")[0], 401)
            self.assertEqual(self.native(token.token, "POST", "/v3/kv/range",
                                         dict(key="YQ=="))[0], 401)

    def await_revoked(self, tokens):
        wait_until(lambda: tokens[0].status(SELF) == 403, 60, "the token is revoked")
        self.assert_revoked(tokens)


@confman_only
class CredentialTest(Case):
    def test_service_account(self):
        self.start()
        keys = self.key("ci", ttl_s=HOUR), self.key("ci")
        first, second = map(self.family_of, keys)
        self.assert_valid(first, HOUR)
        self.restart()
        self.revoke_key(keys[0])
        self.assert_revoked(first)
        self.assert_valid(second)
        self.root.native("POST", "service-accounts/ci?action=rotate", grace_s=600)
        self.assert_valid(second, 600)
        self.root.native("PUT", "service-accounts/ci", roles=["app"], disabled=True)
        self.assert_revoked(second)

    def test_password_and_session(self):
        self.start(args=["--auth-token-ttl", "900"])
        self.set_password("ann")
        sessions = self.session("ann"), self.session("ann")
        logged_out, other = map(self.family_of, sessions)
        basic = {"Authorization": "Basic " + base64.b64encode(b"ann:pw").decode()}
        made = self.using("").ask("PUT", "auth/token/create", {}, basic)[1]["auth"]
        by_password = [*self.family(self.using("").login("userpass/login/ann", password="pw")),
                       *self.family(self.using(made["client_token"]))]
        self.assert_valid(logged_out, 900)
        self.native(sessions[0], "POST", "logout", {})
        self.assert_revoked(logged_out)
        self.assert_valid(other + by_password)
        self.set_password("ann", "new")
        self.assert_revoked(other + by_password)

    def test_token_of_an_issuer(self):
        issuer = Issuer()
        self.addCleanup(issuer.close)
        self.start(args=["--oidc-issuer", issuer.url, "--oidc-audience", "confman",
                         "--oidc-map", "sub=ann:app"])
        jwt = issuer.token(exp=int(time.time()) + HOUR)
        tokens = self.family_of(jwt)
        self.assert_valid(tokens, HOUR + 60)
        self.native(jwt, "POST", "logout", {})
        self.assert_revoked(tokens)

    def test_a_wrapped_token_keeps_its_origin(self):
        self.start()
        key = self.key("ci")
        wrapped = self.using(key).ask("PUT", "auth/token/create", {}, {"X-Vault-Wrap-TTL": "1h"})
        made = self.using(wrapped[1]["wrap_info"]["token"]).write("sys/wrapping/unwrap")
        self.revoke_key(key)
        self.assert_revoked([self.using(made["client_token"])])

    def test_wrapping_tokens(self):
        def wrap(client):
            return client.ask("PUT", "sys/wrapping/wrap", dict(k="v"),
                              {"X-Vault-Wrap-TTL": "24h"})[1]["wrap_info"]

        def lookups(*wrapped):
            return [self.using("").ask("PUT", "sys/wrapping/lookup", dict(token=w["token"]))[0]
                    for w in wrapped]

        self.start()
        key, admin = self.key("ci", ttl_s=HOUR), self.key("admin", "root", ttl_s=HOUR)
        child = self.using(key).login("token/create")
        direct, by_child, first, by_admin = map(
            wrap, (self.using(key), child, self.using(key), self.using(admin)))
        self.assertLessEqual(max(direct["ttl"], by_child["ttl"]), HOUR)
        self.assertEqual(by_admin["ttl"], DAY)
        rewrapped = self.root.write("sys/wrapping/rewrap", token=first["token"])["wrap_info"]
        child.write("auth/token/revoke-self")
        self.assertEqual(lookups(direct, by_child, rewrapped), [200] * 3)
        self.revoke_key(key)
        self.revoke_key(admin)
        self.assertEqual(lookups(direct, by_child, rewrapped, by_admin), [400, 400, 400, 200])
        self.set_password("ann")
        by_password = wrap(self.using("").login("userpass/login/ann", password="pw"))
        self.set_password("ann", "new")
        self.assertEqual(lookups(by_password), [400])

    def test_a_deleted_approle_renews_nothing(self):
        self.start()
        self.root.native("PUT", "users/billing", roles=["app"])
        token = self.using("").login("approle/login", **self.root.approle("billing"))
        self.assert_valid([token])
        self.root.must("DELETE", "auth/approle/role/billing")
        self.assertEqual(token.ask("PUT", "auth/token/renew-self")[0], 400)

    def test_administrators(self):
        self.start()
        session, key = self.session("root"), self.key("admin", "root", ttl_s=HOUR)
        bound, orphan = (self.using(session).login("token/create", ttl=YEARS, no_parent=flag)
                         for flag in (False, True))
        self.assert_valid([bound], 300)
        self.assertGreater(orphan.read(SELF)["ttl"], 3000 * DAY)
        self.native(session, "POST", "logout", {})
        self.assert_revoked([bound])
        self.assert_valid([orphan])

        run = self.using(key).login("token/create", ttl="20m")     # as Terraform's provider does
        copy = run.login("token/create-orphan")
        for_app = run.login("token/create-orphan", policies=["app"], ttl="720h")
        self.revoke_key(key)
        self.assert_revoked([run, copy])
        self.assertGreater(for_app.read(SELF)["ttl"], 29 * DAY)
        self.root.native("PUT", "service-accounts/admin", roles=["root"], disabled=True)
        self.assert_revoked([for_app])

    def test_an_orphan_is_independent_only_with_sudo(self):
        self.start()
        self.root.native("PUT", "roles/plain", grants=[])
        self.root.write("sys/policy/plain", policy='path "auth/token/*" { policy = "write" }')
        keys = self.key("ci", ttl_s=HOUR), self.key("job", "plain", ttl_s=HOUR)
        free = self.using(keys[0]).login("token/create", policies=["app"], no_parent=True)
        bound = self.using(keys[1]).login("token/create-orphan", policies=["plain"])
        for key in keys:
            self.revoke_key(key)
        self.assertGreater(free.read(SELF)["ttl"], DAY)
        self.assert_revoked([bound])
        self.root.native("PUT", "service-accounts/ci", roles=["app"], disabled=True)
        self.assert_revoked([free])

    def test_stream_tickets(self):
        self.start()
        self.set_password("ann")
        key, session = self.key("web"), self.session("ann")
        token = self.using("").login("userpass/login/ann", password="pw")
        for credential, revoke in ((key, lambda: self.revoke_key(key)),
                                   (session, lambda: self.native(session, "POST", "logout", {})),
                                   (token.token, lambda: token.write("auth/token/revoke-self"))):
            flags = self.native(credential, "POST", "/ofrep/v1/evaluate/flags", dict(context={}))[1]
            url = flags["eventStreams"][0]["endpoint"]["requestUri"]
            stream = self.open_stream(url)
            self.assertEqual(stream.status, 200)
            revoke()
            stream.read()   # returns when the server closes the stream
            self.assertEqual(self.open_stream(url).status, 401)

    def open_stream(self, url):
        connection = http.client.HTTPConnection(self.root.node.endpoint, timeout=60)
        self.addCleanup(connection.close)
        connection.request("GET", url)
        return connection.getresponse()


@confman_only
class CertificateTest(Case):
    def family_by(self, certificate, key):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.root.cert)
        context.load_cert_chain(certificate, key)
        connection = http.client.HTTPSConnection("127.0.0.1", self.root.port, context=context)
        self.addCleanup(connection.close)
        connection.request("PUT", "/v1/auth/token/create", json.dumps(dict(ttl=YEARS)))
        made = json.load(connection.getresponse())["auth"]
        return self.family(self.using(made["client_token"]))

    def test_mesh_certificate(self):
        self.start(tls=True)
        folder = pathlib.Path(self.root.folder)
        self.root.native("POST", "mesh/init", domain="test.confman")
        join = self.root.native("POST", "mesh/admit", service="web")["token"]
        self.root.native("PUT", "users/mesh:default%2Fweb", roles=["app"])
        Api(self.root.node).cli("service", "certificate", "--service", "web", "--once", "--dir",
                                folder / "web", env=dict(os.environ, CONFMAN_MESH_JOIN=join),
                                check=True)
        certificate = folder / "web/now/identity.pem"
        tokens = self.family_by(certificate, folder / "web/now/identity.key")
        self.assert_valid(tokens, DAY)
        serial = x509.load_pem_x509_certificate(certificate.read_bytes()).serial_number
        root = Api(self.root.node, self.root.token)
        connection = root.connect()
        self.addCleanup(connection.close)
        connection.request("GET", "/v1/watch?prefix=a",
                           headers={"Authorization": "Bearer " + tokens[0].token})
        watch = connection.getresponse()
        self.assertEqual(watch.status, 200)
        root.must("PUT", "/v1/config/a", dict(value="earlier"))
        self.assertTrue(any(b"earlier" in line for line in watch))
        root.cli("mesh", "revoke", f"{serial:X}", check=True)
        root.must("PUT", "/v1/config/a", dict(value="withheld"))
        self.assertNotIn(b"withheld", watch.read())
        self.assert_revoked(tokens)

    def test_intermediate_ca(self):
        self.start(tls=True)
        self.set_password("ann")
        folder, now = pathlib.Path(self.root.folder), datetime.datetime.utcnow()
        day = datetime.timedelta(days=1)
        keys = [ec.generate_private_key(ec.SECP256R1()) for _ in range(3)]
        names = [x509.Name.from_rfc4514_string(n) for n in ("CN=anchor", "CN=team", "CN=ann")]
        anchor, team, ann = (
            x509.CertificateBuilder(
                names[issuer], names[i], keys[i].public_key(), i + 1, now - day, now + days * day)
            .add_extension(x509.BasicConstraints(i < 2, None), True)
            .sign(keys[issuer], hashes.SHA256()).public_bytes(PEM)
            for i, issuer, days in ((0, 0, 9), (1, 0, 1), (2, 1, 9)))
        crl = x509.CertificateRevocationListBuilder(names[0], now, now + day)
        crl = crl.add_revoked_certificate(x509.RevokedCertificateBuilder(2, now).build())
        (folder / "crl.pem").write_bytes(crl.sign(keys[0], hashes.SHA256()).public_bytes(PEM))
        (folder / "ca.pem").write_bytes(anchor + pathlib.Path(self.root.cert).read_bytes())
        (folder / "ann.pem").write_bytes(ann + team + keys[2].private_bytes(
            PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
        own, others = (ssl.create_default_context(cafile=self.root.cert) for _ in range(2))
        own.load_cert_chain(folder / "ann.pem")
        others.load_cert_chain(self.root.cert, self.root.node.key)
        self.enterContext(mock.patch("ssl.create_default_context", return_value=others))
        self.restart("--client-cert-auth", "--trusted-ca-file", folder / "ca.pem")
        tokens, session, address = [], None, ("127.0.0.1", self.root.port)
        for resumed in (False, True, True):
            connection = http.client.HTTPConnection(*address)
            self.addCleanup(connection.close)
            connection.sock = own.wrap_socket(
                socket.create_connection(address), server_hostname=address[0], session=session)
            connection.request("POST", "/v1/auth/token/create", json.dumps({"ttl": YEARS}))
            tokens.append(self.using(json.load(connection.getresponse())["auth"]["client_token"]))
            self.assertEqual(connection.sock.session_reused, resumed)
            session = connection.sock.session
        self.assert_valid(tokens, DAY)
        self.restart("--client-crl-file", folder / "crl.pem")
        self.assert_revoked(tokens)

    def test_client_certificate(self):
        self.start(tls=True)
        self.set_password("ann")
        folder, now = pathlib.Path(self.root.folder), datetime.datetime.utcnow()
        key, day = ec.generate_private_key(ec.SECP256R1()), datetime.timedelta(days=1)
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "ann")])
        certificate = x509.CertificateBuilder(
            name, name, key.public_key(), 7, now - day, now + day).sign(key, hashes.SHA256())
        crl = x509.CertificateRevocationListBuilder(name, now, now + day).add_revoked_certificate(
            x509.RevokedCertificateBuilder(7, now).build()).sign(key, hashes.SHA256())
        (folder / "ann.pem").write_bytes(certificate.public_bytes(PEM))
        (folder / "crl.pem").write_bytes(crl.public_bytes(PEM))
        (folder / "ann.key").write_bytes(key.private_bytes(
            PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
        (folder / "ca.pem").write_bytes(
            certificate.public_bytes(PEM) + pathlib.Path(self.root.cert).read_bytes())
        # From here on every connection needs a certificate. The server's own names no user.
        context = ssl.create_default_context(cafile=self.root.cert)
        context.load_cert_chain(self.root.cert, self.root.node.key)
        self.enterContext(mock.patch("ssl.create_default_context", return_value=context))
        self.restart("--client-cert-auth", "--trusted-ca-file", folder / "ca.pem")
        tokens = self.family_by(folder / "ann.pem", folder / "ann.key")
        self.assert_valid(tokens, DAY)
        self.set_password("ann", "another")
        self.assert_revoked(tokens)
        tokens = self.family_by(folder / "ann.pem", folder / "ann.key")
        self.assert_valid(tokens, DAY)
        self.restart("--client-crl-file", folder / "crl.pem")
        self.assert_revoked(tokens)


@confman_only
class UpgradeTest(Case):
    def key_of_old_account(self, account):
        """Stores an account as release 0.2 did, since a PUT needs a newer cluster version."""
        self.root.native("PUT", "users/service:" + account, roles=["app"])
        self.root.native("POST", "/v3/kv/put", key=b64("confman/account/" + account),
                         value=b64('{"disabled": false, "keys": []}'))
        return self.root.native("POST", f"service-accounts/{account}?action=key")["key"]

    @pytest.mark.soak
    @pytest.mark.old_release
    def test_tokens_from_before_version_10(self):
        with RELEASES["0.2"].running():
            self.start()
        self.set_password("ann")
        key = self.key_of_old_account("ci")
        by_key = [self.using(key).login("token/create", ttl=YEARS)]
        child = by_key[0].login("token/create")
        by_password = self.family(self.using("").login("userpass/login/ann", password="pw"))
        orphan = self.root.login("token/create-orphan", ttl=YEARS)
        self.assertEqual(set(self.formats()), {2})

        self.restart()
        # All have an origin but root's orphan and the two children, which end with their parents.
        wait_until(lambda: self.formats().count(2) == 3, 60, "the tokens get their origins")
        self.assert_valid(by_key + by_password)
        self.key("ci")
        # A new orphan depends on the old key, although the account has a newer one by now.
        by_key += [child, *(one.login("token/create-orphan") for one in (by_key[0], child))]
        self.assert_valid(by_key)
        self.revoke_key(key)
        self.set_password("ann", "new")
        self.assert_revoked(by_key + by_password)
        self.root.native("POST", "users/root?action=password", password="new")
        self.assert_valid([orphan])

    @pytest.mark.soak
    @pytest.mark.old_release
    def test_old_tokens_end_with_their_key(self):
        def rotate(account, **options):
            self.root.native("POST", f"service-accounts/{account}?action=rotate", **options)

        with RELEASES["0.2"].running():
            self.start()
        keys = {name: self.key_of_old_account(name) for name in ("ci", "leaked")}
        old = {name: [self.using(key).login("token/create")] for name, key in keys.items()}
        self.restart()
        wait_until(lambda: 2 not in self.formats(), 60, "the tokens get their origins")
        new = [self.using(keys["ci"]).login("token/create")]
        self.assert_valid(old["ci"] + new)
        rotate("ci")
        self.restart()
        self.assert_revoked(old["ci"] + new)
        rotate("leaked", grace_s=600)
        self.assert_valid(old["leaked"])
        self.revoke_key(keys["leaked"])
        self.assert_revoked(old["leaked"])

    def formats(self):
        stored = self.root.native("POST", "/v3/kv/range",
                                  key=base64.b64encode(b"confman/token/").decode(),
                                  range_end=base64.b64encode(b"confman/token0").decode())
        values = [base64.b64decode(one["value"]) for one in stored["kvs"]]
        # Format 5 puts the user's roles before a token in another format.
        return [v[2 + v[1]] if v[0] == 5 else v[0] for v in values]


@confman_only
class VaultLogoutTest(unittest.TestCase):
    """A JWT that a logout has revoked cannot be exchanged for a Vault token."""

    def setUp(self):
        self.address = "127.0.0.1:%d" % free_port()
        self.issuer = self.enterContext(closing(Issuer()))
        self.node = self.enterContext(closing(start(self.issuer, "--vault-listen", self.address)))
        self.root = ask(self.node, "POST", "login", dict(user="root", password="root")).json

    def post(self, path, status, **body):
        token = () if path.endswith("login") else ("-H", "X-Vault-Token: " + self.root["token"])
        answer = curl(f"http://{self.address}/v1/{path}", *token, body=json.dumps(body).encode())
        self.assertEqual(answer.status, status, answer)
        return answer

    def log_out(self, jwt):
        self.assertTrue(ask(self.node, "POST", "logout", {}, jwt).json["logged_out"])

    def test_jwt_login(self):
        self.post("sys/auth/jwt", 204, type="jwt")
        self.post("auth/jwt/config", 204, jwks_url=self.issuer.url + "/keys")
        self.post("auth/jwt/role/r", 204, user_claim="sub", bound_audiences=["confman"])
        jwt = self.issuer.token()
        self.post("auth/jwt/login", 200, role="r", jwt=jwt)
        self.log_out(jwt)
        for text in jwt, jwt + "\n", jwt + " a.b":
            self.assertIn(b"revoked", self.post("auth/jwt/login", 400, role="r", jwt=text).body)
        for text in jwt + "==", jwt + ".", jwt + "\t", " " + jwt, jwt.replace(".", "=.", 1):
            self.post("auth/jwt/login", 400, role="r", jwt=text)
        self.post("auth/jwt/login", 200, role="r", jwt=self.issuer.token(jti="another"))

    def test_kubernetes_login_is_refused_before_the_token_review(self):
        self.post("sys/auth/kubernetes", 204, type="kubernetes")
        self.post("auth/kubernetes/config", 204, disable_local_ca_jwt=True,
                  kubernetes_host=self.issuer.url)
        self.post("auth/kubernetes/role/r", 204, bound_service_account_names="web",
                  bound_service_account_namespaces="shop")
        jwt = self.issuer.token(sub="system:serviceaccount:shop:web")
        self.log_out(jwt)
        self.post("auth/kubernetes/login", 403, role="r", jwt=jwt)
        self.assertEqual(self.issuer.count("tokenreviews"), 0)


# Vault's logins and the token sweep do not act on state that may have changed meanwhile.


@pytest.mark.check
@confman_only
def test_keys_of_the_former_issuer_are_not_cached_for_the_new_one():
    with closing(Confman()) as root, closing(Issuer()) as old, closing(Issuer()) as new:
        def login(issuer):
            return root.ask("PUT", "auth/jwt/login", dict(role="r", jwt=issuer.token()))[0]

        root.write("sys/auth/jwt", type="jwt")
        root.write("auth/jwt/config", jwks_url=old.url + "/keys")
        root.write("auth/jwt/role/r", user_claim="sub", bound_audiences=["confman"])
        root.node.stop()  # empties the cache of keys
        root.node.start()
        old.gate.clear()
        with ThreadPoolExecutor(1) as pool:
            before = old.waiting
            pending = pool.submit(login, old)
            wait_until(lambda: old.waiting > before, SECONDS, "the login fetches the old keys")
            root.write("auth/jwt/config", jwks_url=new.url + "/keys")
            old.gate.set()
            assert [pending.result(), login(old), login(new)] == [400, 400, 200]


@pytest.mark.check
@confman_only
def test_a_child_is_swept_only_after_its_expired_parent():
    """Until the parent is deleted, a renewal of it may still commit."""
    with closing(Confman()) as root:
        def tokens(revision=0):
            found = root.native("POST", "/v3/kv/range", key=b64("confman/token/"),
                                range_end=b64("confman/token0"), revision=revision)
            return int(found.get("count", 0)), int(found["header"]["revision"])

        before = tokens()[0]
        parent = root.login("token/create", ttl="1h")
        parent.login("token/create", ttl="1h")
        first = tokens()[1]
        parent.write("auth/token/renew-self", increment=1)
        wait_until(lambda: tokens()[0] == before, SECONDS, "both tokens are swept")
        assert {tokens(r)[0] - before for r in range(first, tokens()[1] + 1)} == {2, 1, 0}
