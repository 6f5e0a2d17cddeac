"""Policies, tokens, logins, wrapping, mounts and transit keys at the door for Vault's clients.

vault_clients.py holds the same against a real Vault."""
import base64
import json
import os
import socket
import ssl
import subprocess
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

import hvac
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305

import pytest

from lib import http2
from lib.connections import frames_of
from lib.issuer import Issuer
from lib.node import confman_bin, confman_only, make_certificate, peak_memory_kib, wait_until
from lib.release import RELEASES
from lib.sink_targets import Web
from lib.vault_servers import Client, Confman

SELF = "auth/token/lookup-self"


def b64(data):
    return base64.b64encode(data).decode()


def rule(path, *capabilities):
    return 'path "%s" { capabilities = %s }\n' % (path, json.dumps(capabilities))


@confman_only
class Case(unittest.TestCase):
    root: Confman
    nobody: Client

    @classmethod
    def setUpClass(cls):
        cls.root = Confman()
        cls.addClassCleanup(cls.root.close)
        cls.nobody = Client(cls.root.port)
        for path in ("app/a", "app/hidden", "other"):
            cls.root.write("secret/data/" + path, data=dict(k="v"))
        cls.root.write("sys/policy/app", policy=rule("secret/data/app/*", "read"))

    def holder(self, policy):
        self.root.write("sys/policy/" + self._testMethodName, policy=policy)
        return self.root.login("token/create", policies=[self._testMethodName])

    def refused(self, client, path, text, /, **body):
        status, answer = client.ask("PUT", path, body)
        self.assertGreaterEqual(status, 400, answer)
        self.assertIn(text, answer["errors"][0])

    def successes(self, client, *request):
        with ThreadPoolExecutor(12) as pool:
            return sum(pool.map(lambda _: client.ask(*request)[0] == 200, range(12)))

    def stored(self, prefix):
        return self.root.native("POST", "/v3/kv/range", key=b64(prefix),
                                range_end=b64(prefix + b"\xff")).get("kvs", [])


class PolicyTest(Case):
    def test_the_most_specific_rule_decides(self):
        client = self.holder(rule("secret/*", "list") + rule("secret/+/app/*", "deny") +
                             rule("secret/data/app/*", "read", "create") +
                             rule("secret/data/app/hidden", "deny"))
        self.assertEqual([client.status("secret/" + path) for path in (
            "data/app/a", "data/app/hidden", "data/app/hidden/", "data/app/%68idden", "data/other",
            "metadata?list=true", "metadata/app/a")], [200, 403, 403, 403, 403, 200, 403])
        client.write("secret/data/app/new", data={})
        self.refused(client, "secret/data/app/new", "permission denied", data={})
        self.assertEqual(client.write("sys/capabilities-self", path="secret/data/app/a")[
            "capabilities"], ["create", "read"])
        self.holder("# nothing")
        self.assertEqual(client.status("secret/data/app/a"), 403)

    def test_kept_as_written(self):
        text = '\ufeff// é\r\n/* x */ path "secret/data/other" {\r\n policy = "read",\r\n}\r\n'
        self.assertEqual(self.holder(text).status("secret/data/other"), 200)
        self.assertEqual(self.stored(b"confman/policy/test_kept")[0]["value"], b64(text.encode()))
        for bad, why in (('\npath "a" {', "line 2"), (rule("a", "reed"), "reed"),
                         ('path "a" { control_group = {} }', "control_group"),
                         (rule("{{identity.groups.ids.x.name}}", "deny"), "not supported"),
                         ("a = " + "[" * 99, "deeply"), ("#" * 300000, "at most")):
            self.refused(self.root, "sys/policy/bad", why, policy=bad)

    def test_roles_and_policies_have_one_judge(self):
        self.root.native("PUT", "roles/dev",
                         grants=[dict(namespace="secret", prefix="app/", verbs=["reveal"])])
        self.root.native("PUT", "users/ann", roles=["dev"])
        self.root.native("POST", "users/ann?action=password", password="pw")
        ann = self.nobody.login("userpass/login/ann", password="pw")
        child = ann.login("token/create", policies=["dev"])
        paths = ["secret/data/" + path for path in ("app/a", "app/hidden", "other")]
        self.assertEqual([child.status(path) for path in paths], [200, 200, 403])
        self.refused(ann, "auth/token/create", "subset", policies=["app"])
        self.root.write("sys/policy/dev", policy=rule(paths[1], "deny") + rule(paths[2], "read"))
        self.assertEqual([ann.status(path) for path in paths], [200, 403, 200])
        self.root.native("PUT", "users/ann", roles=[])
        self.assertEqual([child.status(path) for path in paths], [403] * 3)

    def test_no_policy_leads_to_root(self):
        admin = self.holder(rule("*", "create", "read", "update", "sudo"))
        self.refused(admin, "auth/token/create", "root", policies=["ROOT"])
        self.refused(admin, "auth/approle/role/r", "root", policies="root")
        self.refused(admin, "auth/userpass/users/root", "user of this name", password="x")
        self.refused(admin, "sys/policy/root", "cannot update", policy="#")
        for client in (self.nobody.login("approle/login", **admin.approle("root")),
                       admin.login("token/create"), self.root.login("token/create", num_uses=9)):
            status, _ = Client(self.root.node.port).ask(
                "GET", "users", None, {"Authorization": "Bearer " + client.token})
            self.assertEqual(status, 401)

    def test_parameters_have_no_other_spelling(self):
        client = self.holder('path "auth/approle/role/*" {\npolicy = "write"\n'
                             'allowed_parameters = { token_policies = ["app*"], token_ttl = [] }\n'
                             'denied_parameters = { token_policies = ["app-admin"] }\n}')
        client.write("auth/approle/role/p", token_policies="app,app2", token_ttl=5)
        for body in (dict(token_policies="app,admin"), dict(token_policies=["app", "app-Admin"]),
                     dict(policies="app")):
            self.refused(client, "auth/approle/role/p", "permission denied", **body)

    def test_the_native_address_gives_no_tokens(self):
        native = Client(self.root.node.port, self.root.token)
        self.assertEqual(native.read("vault/sys/policy/app")["name"], "app")
        self.refused(native, "vault/auth/token/create", "--vault-listen")
        self.assertEqual(Client(native.port).status("vault/sys/policy/app"), 403)

    def test_quotas_hold_for_policies(self):
        self.root.native("PUT", "quotas/prefix/confman/secret/small/", max_keys=1)
        client = self.holder(rule("small/*", "create"))
        client.write("small/data/a", data={})
        self.refused(client, "small/data/b", "quota", data={})

    def test_passwords(self):
        self.root.write("sys/policies/password/p", policy='length = 8\nrule "charset" {\n'
                        'charset = "ab"\n}\nrule "charset" {\ncharset = "é"\nmin-chars = 6\n}')
        made = self.root.read("sys/policies/password/p/generate")["password"]
        self.assertRegex(made, "^[abé]{8}$")
        self.assertGreaterEqual(made.count("é"), 6)


class TokenTest(Case):
    def test_uses_are_counted_once(self):
        limited = self.root.login("token/create", num_uses=3)
        self.assertEqual(self.successes(limited, "GET", SELF), 3)
        role = self.root.approle("few", policies="app", secret_id_num_uses=4)
        self.assertEqual(self.successes(self.nobody, "PUT", "auth/approle/login", role), 4)

    def test_a_secret_id_cannot_ask_for_no_limit_if_its_role_has_one(self) -> None:
        self.root.approle("bounded", policies="app", secret_id_num_uses=3, secret_id_ttl="1h")
        self.root.approle("unbounded", policies="app")
        path = "auth/approle/role/%s/secret-id"
        for field in "num_uses", "ttl":
            self.refused(self.root, path % "bounded", "cannot be higher", **{field: 0})
            self.root.write(path % "unbounded", **{field: 0})
        bodies: list[dict[str, None]] = [{}, {"num_uses": None, "ttl": None}]
        for body in bodies:
            data = self.root.write(path % "bounded", **body)
            self.assertEqual((data["secret_id_num_uses"], data["secret_id_ttl"]), (3, 3600))

    def test_a_rate_limited_request_is_no_use_of_the_token(self) -> None:
        def limited_token() -> Client | None:
            once = self.root.login("token/create", num_uses=1, policies=["app"])
            return once if once.status("secret/data/app/a") == 429 else None
        self.root.native("PUT", "quotas/prefix/confman/secret/", rate=1, burst=1)
        once = wait_until(limited_token, 30, "a request is rate limited")
        self.root.native("DELETE", "quotas/prefix/confman/secret/")
        self.assertEqual(self.successes(once, "GET", "secret/data/app/a"), 1)

    def test_a_child_token_shares_the_rate_limit_of_its_creator(self) -> None:
        self.root.write("sys/policy/maker", policy=rule("auth/token/create", "update"))
        role = self.root.approle("maker", policies="app,maker")
        creators = {"root": self.root,
                    "vault:approle:maker": self.nobody.login("approle/login", **role)}
        for user, creator in creators.items():
            child = creator.login("token/create", policies=["app", "maker"], display_name="other")
            grandchild = child.login("token/create", policies=["app"])
            self.root.native("PUT", "quotas/user/" + user, rate=1, burst=1)
            for token in child, grandchild:
                wait_until(lambda: token.status("secret/data/app/a") == 429, 30, user)
            self.root.native("DELETE", "quotas/user/" + user)
            self.assertEqual(grandchild.status("secret/data/app/a"), 200)

    def limit(self, user: str) -> None:
        self.root.native("PUT", "quotas/user/" + user, rate=1, burst=1)
        self.addCleanup(self.root.native, "DELETE", "quotas/user/" + user)

    def test_only_successful_logins_count_against_the_users_rate_limit(self) -> None:
        self.root.native("PUT", "users/rated", roles=[])
        self.root.native("POST", "users/rated?action=password", password="pw")
        self.root.write("auth/userpass/users/bob", password="pw")
        role = self.root.approle("often", policies="app")
        for user, path, body, secret in (
                ("rated", "userpass/login/rated", {"password": "pw"}, "password"),
                ("vault:userpass-bob:bob", "userpass/login/bob", {"password": "pw"}, "password"),
                ("vault:approle:often", "approle/login", role, "secret_id")):
            def log_in(**changes: str) -> int:
                return int(self.nobody.ask("PUT", "auth/" + path, body | changes)[0])
            self.limit(user)
            self.assertEqual([log_in(**{secret: "wrong"}) for _ in range(2)], [400, 400])
            self.assertEqual(log_in(), 200)
            wait_until(lambda: log_in() == 429, 30, user + " is rate limited")

    def test_a_rate_limited_login_is_no_use_of_the_secret_id(self) -> None:
        def limited_login() -> dict[str, str] | None:
            role = self.root.approle("single", policies="app", secret_id_num_uses=1)
            return role if self.nobody.ask("PUT", "auth/approle/login", role)[0] == 429 else None
        self.limit("vault:approle:single")
        role = wait_until(limited_login, 30, "a login is rate limited")
        wait_until(lambda: self.nobody.ask("PUT", "auth/approle/login", role)[0] == 200, 30,
                   "the retry succeeds")

    def test_the_list_of_visible_mounts_is_rate_limited(self) -> None:
        token = self.nobody.login("approle/login", **self.root.approle("lister", policies="app"))
        self.assertEqual(token.status("sys/internal/ui/mounts"), 200)
        self.root.native("PUT", "quotas/user/vault:approle:lister", rate=1, burst=1)
        wait_until(lambda: token.status("sys/internal/ui/mounts") == 429, 30, "it is refused")
        self.root.native("DELETE", "quotas/user/vault:approle:lister")

    def test_other_failed_requests_are_uses_of_the_token(self) -> None:
        for path in "secret/data/other", "secret/data/app/absent", "no/such/route":
            once = self.root.login("token/create", num_uses=1, policies=["app"])
            self.assertIn(once.status(path), (403, 404))
            self.assertEqual(once.status("secret/data/app/a"), 403, path)

    def test_a_login_over_the_quota_is_no_use_of_the_secret_id(self) -> None:
        role = self.root.approle("once", policies="app", secret_id_num_uses=1)
        self.root.native("PUT", "quotas/prefix/confman/", max_bytes=1)
        status = self.nobody.ask("PUT", "auth/approle/login", role)[0]
        self.root.native("DELETE", "quotas/prefix/confman/")
        self.assertEqual(status, 507)
        self.assertEqual(self.successes(self.nobody, "PUT", "auth/approle/login", role), 1)

    def test_a_wrapping_error_says_whether_a_write_was_applied(self) -> None:
        wrap = {"X-Vault-Wrap-TTL": "60"}
        self.root.write("secret/data/full", data=dict(k="old"))
        token = self.root.login("token/create", policies="app", ttl="1h")
        counted = self.root.login("token/create", policies="app", num_uses=5)
        self.root.native("PUT", "quotas/prefix/confman/", max_keys=1)
        self.addCleanup(self.root.native, "DELETE", "quotas/prefix/confman/")
        for client, path, body in ((self.root, "secret/data/full", {"data": {"k": "new"}}),
                                   (token, "auth/token/renew-self", {"increment": "9h"})):
            status, answer = client.ask("PUT", path, body, wrap)
            self.assertEqual(status, 400, answer)
            self.assertRegex(answer["errors"][0], "was applied.*quota")
        self.assertEqual(self.root.read("secret/data/full")["data"], {"k": "new"})
        self.assertGreater(token.read(SELF)["ttl"], 3600)
        for status, answer in (
                self.root.ask("PUT", "secret/data/unwritten", {"data": {"k": "v"}}, wrap),
                self.root.ask("PUT", "sys/wrapping/wrap", {"k": "v"}, wrap),
                counted.ask("GET", "secret/data/app/a", None, wrap)):
            self.assertEqual(status, 507, answer)
            self.assertNotIn("was applied", answer["errors"][0])

    def test_a_response_is_unwrapped_once(self):
        self.root.write("secret/data/w", data=dict(k="in clear"))
        wrapped = self.root.ask("GET", "secret/data/w", None, {"X-Vault-Wrap-TTL": "1h"})[1]
        self.assertIsNone(wrapped["data"])
        self.assertEqual({b"in clear" in base64.b64decode(kv["value"])
                          for kv in self.stored(b"confman/cubbyhole/")}, {False})
        holder = Client(self.root.port, wrapped["wrap_info"]["token"])
        self.assertEqual(holder.status("secret/data/w"), 403)
        self.assertEqual(self.successes(holder, "PUT", "sys/wrapping/unwrap"), 1)

    def test_cubbyholes_end_with_their_tokens(self):
        parent = self.root.login("token/create")
        child = parent.login("token/create", policies="app")
        for i in range(100):
            child.write("cubbyhole/%d" % i, k=i)
        self.refused(child, "cubbyhole/more", "at most 100", k=1)
        self.assertEqual((child.read("cubbyhole/7"), parent.status("cubbyhole/7")), ({"k": 7}, 404))
        parent.write("auth/token/revoke-self")
        wait_until(lambda: not self.stored(b"confman/cubbyhole/"), 30, "it is swept")

    def test_orphans(self):
        parent = self.root.login("token/create")
        children = [parent.login("token/create", policies="app") for _ in range(40)]
        self.root.write("auth/token/revoke-orphan", token=parent.token)
        self.assertEqual(parent.status(SELF), 403)
        self.assertEqual({child.read(SELF)["orphan"] for child in children}, {True})

    def test_bounds_of_a_role(self):
        self.root.write("sys/auth/apps", type="approle")
        near, far = (self.nobody.login("apps/login", **self.root.approle(
            name, "apps", token_bound_cidrs=block, period="1h"))
            for name, block in (("near", "127.0.0.0/9"), ("far", "127.128.0.0/9")))
        self.assertEqual((near.status(SELF), far.status(SELF)), (200, 403))
        self.assertEqual(near.write("auth/token/renew-self", increment=5)["lease_duration"], 3600)
        self.root.must("DELETE", "auth/apps/role/near")
        self.refused(near, "auth/token/renew-self", "no longer exists")
        self.root.must("DELETE", "sys/auth/apps")
        self.root.write("sys/auth/apps", type="approle")
        self.assertEqual((near.status(SELF), self.root.status("auth/apps/role/far")), (403, 404))

    def test_users_of_a_mount(self):
        self.root.write("sys/auth/people", type="userpass")
        self.root.write("auth/people/users/Bob", password="one", policies="app")
        bob = self.nobody.login("people/login/BOB", password="one")
        self.assertEqual(bob.status("secret/data/app/a"), 200)
        self.refused(self.nobody, "auth/people/login/bob", "invalid username", password="two")
        self.refused(self.nobody, "auth/people/login/root", "invalid username", password="pw")


class LoginTest(Case):
    def issuer(self):
        issuer = Issuer()
        self.addCleanup(lambda: threading.Thread(target=issuer.close).start())
        return issuer

    def test_jwt_of_several_issuers(self):
        one, two = self.issuer(), self.issuer()
        pem = two.keys["one"].public_key().public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode()
        for mount, issuer, other, config in (("a", one, two, dict(oidc_discovery_url=one.url)),
                                             ("b", two, one, dict(jwks_url=two.url + "/keys")),
                                             ("c", two, one, dict(jwt_validation_pubkeys=pem))):
            self.root.write("sys/auth/" + mount, type="jwt")
            self.root.write("auth/%s/config" % mount, default_role="ci", **config)
            self.root.write("sys/policy/own", policy=rule(
                "secret/data/{{identity.entity.aliases.%s.metadata.team}}/*"
                % self.root.read("sys/auth/" + mount)["accessor"], "read"))
            self.root.write("auth/%s/role/ci" % mount, role_type="jwt", user_claim="sub",
                            bound_audiences="confman", bound_claims=dict(sub=["a*"]),
                            bound_claims_type="glob", claim_mappings={"/of/team": "team"},
                            token_policies="own")
            for team, status in (("app", 200), ("web", 403), ("+", 403)):
                client = self.nobody.login(mount + "/login", jwt=issuer.token(of=dict(team=team)))
                self.assertEqual(client.status("secret/data/app/a"), status)
            for token, why in ((other.token(), "signature"), (issuer.token(aud="x"), "audience"),
                               (issuer.token(sub="bob"), "sub"), (issuer.token(exp=5), "expired"),
                               (issuer.token(nbf=time.time() + 9999), "not yet"),
                               (issuer.token(exp="5"), "must be numbers"),
                               (issuer.token(nbf="99999999999"), "must be numbers"),
                               (issuer.logout_token(), "proves nobody"), ("x", "not a JWT"),
                               (issuer.by_hand(dict(alg="none"), lambda _: b"x"), "signature")):
                self.refused(self.nobody, "auth/%s/login" % mount, why, jwt=token)
        self.refused(self.nobody, "auth/a/login", "issuer", jwt=one.token(iss="other"))
        one.rotate("two")
        wait_until(lambda: self.nobody.ask("PUT", "auth/a/login", dict(jwt=one.token()))[0] == 200,
                   30, "the new key is fetched")

    def test_bearer_tokens_of_several_issuers(self):
        own, ci, stranger = self.issuer(), self.issuer(), self.issuer()
        path = self.root.folder + "/issuers.json"
        with open(path, "w", encoding="utf-16") as f:
            json.dump(dict(ci=dict(issuer=ci.url, audience="confman", map="sub=ann:root")), f)
        for more in ([], ["--oidc-issuer", own.url, "--oidc-audience", "confman"]):
            server = Confman(args=["--oidc-issuers-file", path, *more])
            self.addCleanup(server.close)
            seen = [Client(server.port, token).ask("GET", SELF)[1].get("data") for token in (
                ci.token(), own.token(), own.token(iss=ci.url), ci.token(iss=own.url),
                ci.token(aud="other"), stranger.token())]
            self.assertEqual([one and (one["display_name"], one["policies"]) for one in seen], [
                ("oidc-ci:ann", ["root"]), ("oidc:ann", []) if more else None, *[None] * 4])

    def test_a_newer_job_does_not_decide_the_roles_of_an_older_one(self):
        ci = self.issuer()
        path = self.root.folder + "/issuers.json"
        with open(path, "w", encoding="utf-8") as f:
            json.dump(dict(ci=dict(issuer=ci.url, audience="confman", map="ref=main:root")), f)
        server = Confman(args=["--oidc-issuers-file", path])
        self.addCleanup(server.close)
        for age, ref, roles in (0, "main", ["root"]), (10, "pull", []), (20, "main", ["root"]):
            client = Client(server.port, ci.token(ref=ref, iat=int(time.time()) - age))
            self.assertEqual(client.ask("GET", SELF)[1]["data"]["policies"], roles)

    def api_server(self, valid):
        class Handler(BaseHTTPRequestHandler):
            def log_message(self, *unused):
                pass

            def do_POST(self):
                spec = json.loads(self.rfile.read(int(self.headers["content-length"])))["spec"]
                user = dict(username=valid.get(spec["token"]), uid="1")
                allowed = self.headers["authorization"] == "Bearer the-reviewer"
                verdict = dict(status=dict(authenticated=spec["token"] in valid, user=user))
                Issuer.send(self, 201 if allowed else 403, {}, json.dumps(verdict).encode())
        cert, key = make_certificate(self.root.folder)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(cert, key)
        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        with open(cert, encoding="ascii") as f:
            return dict(kubernetes_host="https://127.0.0.1:%d" % server.server_port,
                        kubernetes_ca_cert=f.read(), disable_local_ca_jwt=True)

    def test_kubernetes(self):
        issuer, login = self.issuer(), "auth/kubernetes/login"
        valid = {issuer.token(sub=name): name
                 for name in ("system:serviceaccount:shop:web", "system:serviceaccount:lab:web")}
        shop, lab = valid
        self.root.write("sys/auth/kubernetes", type="kubernetes")
        self.root.write("auth/kubernetes/config", token_reviewer_jwt="the-reviewer\n",
                        **self.api_server(valid))
        self.root.write("auth/kubernetes/role/web", bound_service_account_names="w*",
                        bound_service_account_namespaces="shop", policies="app")
        client = hvac.Client(url=self.root.url)
        self.addCleanup(client.adapter.close)
        client.auth.kubernetes.login("web", shop)
        self.assertEqual(client.read("secret/data/app/a")["data"]["data"], dict(k="v"))
        self.refused(self.nobody, login, "namespace not authorized", role="web", jwt=lab)
        valid.clear()
        self.refused(self.nobody, login, "permission denied", role="web", jwt=shop)
        for kv in self.stored(b"confman/"):
            self.assertNotIn(b"the-reviewer", base64.b64decode(kv.get("value", "")))

    def prepare_logins(self, root):
        """Returns the path and body of a login for each auth method and kind of token."""
        issuer, account = self.issuer(), "system:serviceaccount:shop:web"
        jwt = issuer.token(sub=account)
        for kind in "jwt", "kubernetes", "approle", "userpass":
            root.write("sys/auth/my-" + kind, type=kind)
        root.write("auth/my-jwt/config", jwks_url=issuer.url + "/keys")
        root.write("auth/my-kubernetes/config", token_reviewer_jwt="the-reviewer",
                   **self.api_server({jwt: account}))
        logins = [("userpass/login/root", dict(password="pw"))]
        for name, value in dict(token_num_uses=9, token_type="batch", token_period=600,
                                token_bound_cidrs="127.0.0.0/8").items():
            fields = {name: value, "token_policies": "app"}
            root.write("auth/my-jwt/role/" + name, user_claim="sub", bound_audiences="confman",
                       **fields)
            root.write("auth/my-kubernetes/role/" + name, bound_service_account_names="web",
                       bound_service_account_namespaces="shop", **fields)
            root.write("auth/my-userpass/users/" + name, password="x", **fields)
            logins += [("my-jwt/login", dict(role=name, jwt=jwt)),
                       ("my-kubernetes/login", dict(role=name, jwt=jwt)),
                       ("my-userpass/login/" + name, dict(password="x"))]
            logins += [(mount + "/login",
                        root.approle(name + str(uses), mount, secret_id_num_uses=uses, **fields))
                       for mount in ("approle", "my-approle") for uses in (0, 2, 5)]
        return logins

    def test_logins_in_a_full_store(self):
        root = Confman(args=["--quota-backend-bytes", "2000000"])
        self.addCleanup(root.close)
        nobody, wrap = Client(root.port), {"X-Vault-Wrap-TTL": "60"}
        logins = self.prepare_logins(root)
        wait_until(lambda: root.ask("PUT", "cubbyhole/a", dict(a="x" * 60000))[0] == 507, 30,
                   "the store is full")
        for path, body in logins:
            nobody.login(path, **body).read(SELF)
            status, answer = nobody.ask("PUT", "auth/" + path, body, wrap)
            self.assertEqual(status, 200, (path, answer))
            wrapped = dict(token=answer["wrap_info"]["token"])
            self.refused(root, "sys/wrapping/rewrap", "space exceeded", **wrapped)
            auth = nobody.write("sys/wrapping/unwrap", **wrapped)
            for verb in ("renew", "revoke") if auth["renewable"] else ():
                Client(root.port, auth["client_token"]).write("auth/token/%s-self" % verb)
        parent = root.login("token/create-orphan")
        child = parent.login("token/create")
        root.write("auth/token/revoke-orphan", token=parent.token)
        root.write("auth/token/revoke-accessor", accessor=child.read(SELF)["accessor"])
        self.assertEqual([parent.status(SELF), child.status(SELF)], [403, 403])
        self.assertEqual(root.ask("PUT", "sys/wrapping/wrap", dict(a="x" * 9000), wrap)[0], 507)
        self.assertEqual(root.ask("PUT", "sys/wrapping/wrap", dict(a="x" * 7000), wrap)[0], 507)
        self.refused(root, "cubbyhole/response", "space exceeded", a="x")
        self.refused(root, "auth/approle/role/token_type5/secret-id", "space exceeded")


class EngineTest(Case):
    def test_mounts(self):
        self.root.write("sys/mounts/team/old", type="kv")
        self.root.write("team/old/a", k=1)
        self.refused(self.root, "sys/mounts/team", "in use", type="kv")
        self.refused(self.root, "sys/mounts/secret", "in use", type="transit")
        self.root.write("sys/remount", **{"from": "team/old", "to": "new"})
        self.root.write("sys/mounts/team/old", type="kv")
        self.assertEqual([self.root.status(path) for path in (
            "new/a", "team/old/a", "team:old/data/a")], [200, 404, 404])
        self.root.write("sys/mounts/new/tune", options=dict(version="2"))
        self.assertEqual(self.root.read("new/data/a")["data"], dict(k=1))

    def test_others_can_decrypt_and_verify(self):
        for kind, cipher in (("aes128-gcm96", AESGCM), ("chacha20-poly1305", ChaCha20Poly1305)):
            self.root.write("transit/keys/" + kind, type=kind, exportable=True)
            key = self.root.read("transit/export/encryption-key/" + kind)["keys"]["1"]
            box = base64.b64decode(self.root.write(
                "transit/encrypt/" + kind, plaintext=b64(b"m"),
                associated_data=b64(b"a"))["ciphertext"][9:])
            self.assertEqual(cipher(base64.b64decode(key)).decrypt(box[:12], box[12:], b"a"), b"m")
        sha = hashes.SHA256()
        for kind, how in (("ed25519", ()), ("ecdsa-p384", (ec.ECDSA(sha),)), ("rsa-2048", (
                padding.PSS(padding.MGF1(sha), padding.PSS.MAX_LENGTH), sha))):
            text = self.root.write("transit/keys/" + kind, type=kind)["keys"]["1"]["public_key"]
            key = (serialization.load_pem_public_key(text.encode()) if how else
                   ed25519.Ed25519PublicKey.from_public_bytes(base64.b64decode(text)))
            signed = self.root.write("transit/sign/" + kind, input=b64(b"m"))["signature"]
            key.verify(base64.b64decode(signed[9:]), b"m", *how)
            self.assertEqual([self.root.write("transit/verify/" + kind, signature=signed,
                                              input=b64(m))["valid"] for m in (b"m", b"x")],
                             [True, False])

    def test_keys_rotate_by_count_and_by_age(self):
        def encrypt(name):
            return self.root.write("transit/encrypt/" + name, plaintext="")["key_version"]
        self.root.write("transit/keys/busy", exportable=True, allow_plaintext_backup=True,
                        auto_rotate_period="1h")
        self.assertEqual([encrypt("busy") for _ in range(3)], [1] * 3)
        usage = self.root.read("transit/keys/busy/usage")
        self.assertEqual(usage["encryptions"], {"1": 3})
        backup = json.loads(base64.b64decode(self.root.read("transit/backup/busy")["backup"]))
        backup["policy"]["keys"]["1"]["creation_time"] -= 3600
        self.root.write("transit/restore/aged", backup=b64(json.dumps(backup).encode()))
        self.root.native("POST", "/v3/kv/put", value=b64(b"%d" % usage["rotates_at"]),
                         key=self.stored(b"confman/transit-count/busy/")[0]["key"])
        self.assertEqual([encrypt(name) for name in ("busy", "aged") * 2], [2] * 4)

    def test_many_keys_outlive_a_root_rotation(self):
        root = Confman(args=["--rewrap-rate", "10000"])
        self.addCleanup(root.close)
        sealed = root.write("transit/encrypt/z", plaintext=b64(b"m"))["ciphertext"]
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(root.write, ("transit/keys/%d" % i for i in range(1000))))
        self.assertEqual(len(root.must("LIST", "transit/keys")["keys"]), 1001)
        root.write("sys/rotate")
        wait_until(lambda: root.native("GET", "seal")["root_keys"] == 1, 60, "the old one is gone")
        self.assertEqual(root.write("transit/decrypt/z", ciphertext=sealed)["plaintext"], b64(b"m"))


@confman_only
class RefusalTest(unittest.TestCase):
    def test_an_unread_refusal_keeps_no_parsed_body(self):
        """Each body has 15 kB, and takes over 1 MB when it is parsed."""
        reuse_memory = os.getenv("ASAN_OPTIONS", "") + ":quarantine_size_mb=0"
        with mock.patch.dict(os.environ, ASAN_OPTIONS=reuse_memory):
            root = Confman()
        self.addCleanup(root.close)
        fields = {":method": "PUT", ":scheme": "http", ":path": "/v1/secret/data/a",
                  ":authority": "localhost",
                  "x-vault-token": root.login("token/create", policies=["default"]).token}
        head = b"".join(http2.literal(k.encode(), v.encode()) for k, v in fields.items())
        body = b'{"data":{"a":[%s{}]}}' % (b"{}," * 5000)
        no_window = http2.frame(http2.SETTINGS, 0, 0, b"\x00\x04" + bytes(4))
        before = peak_memory_kib(root)
        for _ in range(60):
            s = self.enterContext(socket.create_connection(("127.0.0.1", root.port), 60))
            s.sendall(http2.PREFACE + no_window +
                      http2.frame(http2.HEADERS, http2.END_HEADERS, 1, head) +
                      http2.frame(http2.DATA, http2.END_STREAM, 1, body))
            self.assertIn(http2.HEADERS, (kind for kind, _ in frames_of(s)))
        self.assertLess(peak_memory_kib(root) - before, 30_000)
        self.assertEqual(root.node.rest.metric("confman_vault_denied_total"), 60)


@confman_only
class LevelTest(unittest.TestCase):
    @pytest.mark.soak
    @pytest.mark.old_release
    def test_the_level_rises_with_auth_enabled(self):
        """And what was stored in the formats of before stays good."""
        with RELEASES["0.1"].running():
            root = Confman()
        self.addCleanup(root.close)
        role = root.approle("root", secret_id_num_uses=2)
        child = root.login("approle/login", **role).login("token/create")
        bound = dict(associated_data=b64(b"a"))
        sealed = root.write("transit/encrypt/k", plaintext=b64(b"m"), **bound)["ciphertext"]
        policy = ("PUT", "sys/policy/p", dict(policy="#"))
        root.node.stop()
        root.node.start()
        wait_until(lambda: root.ask(*policy)[0] == 204, 30, "the level rises")
        self.assertEqual([root.ask("PUT", "auth/approle/login", role)[0] for _ in range(2)],
                         [200, 400])
        child.write("transit/keys/k/rotate")
        self.assertEqual(child.write("transit/decrypt/k", ciphertext=sealed, **bound),
                         dict(plaintext=b64(b"m")))


class OddVault(Web):
    def answer(self, request, body):
        data = {"sys/mounts": {"odd/": dict(type="kv"), "cut/": dict(type="kv", description="\0")},
                "sys/auth": {},
                "odd/?list=true": dict(keys=["k", "k\0x"]), "odd/k": dict(v="a\0b"),
                "sys/policies/acl/?list=true": dict(keys=["cut"]),
                "sys/policies/acl/cut": dict(policy='path "a" { capabilities = ["read"] }\0 x'),
                }.get(request.path[len("/v1/"):])
        return (404, dict(errors=[])) if data is None else (200, dict(data=data))


class TunedVault(Web):
    ttl = 600

    def answer(self, request, body):
        data = {"sys/mounts": {},
                "sys/auth": {"token/": dict(type="token", config=dict(max_lease_ttl=self.ttl))},
                "identity/entity/id/?list=true": dict(keys=["off", "plain", "ruled"]),
                "identity/entity/id/off": dict(disabled=True),
                "identity/entity/id/plain": dict(policies=[]),
                "identity/entity/id/ruled": dict(policies=["deny"]),
                }.get(request.path[len("/v1/"):])
        return (404, dict(errors=[])) if data is None else (200, dict(data=data))


class GuardedVault(Web):
    def answer(self, request, body):
        data = {"sys/mounts": {}, "sys/auth": {},
                "sys/policies/acl/?list=true": dict(keys=["kept"]),
                "sys/policies/acl/kept": dict(policy="# there"),
                "sys/policies/password/?list=true": dict(keys=[]),
                "identity/entity/id/?list=true": dict(keys=["hidden"]),
                }.get(request.path[len("/v1/"):])
        return (403, dict(errors=["permission denied"])) if data is None else (200, dict(data=data))


class ImportTest(Case):
    def test_a_failed_read_is_not_taken_for_absence(self):
        target, path = Confman(), "sys/policies/acl/kept"
        self.addCleanup(target.close)
        target.write(path, policy="# here")
        target.write("sys/policy/blind", policy="""
            path "sys/*" { capabilities = ["read"] }
            path "sys/import-records" { capabilities = ["read", "update", "sudo"] }
            path "sys/policies/*" { capabilities = ["create", "update", "sudo"] }""")
        token = target.login("token/create", policies=["blind"]).token
        done = subprocess.run(
            [confman_bin(), "secret", "import", "--from-vault",
             self.enterContext(GuardedVault()).url, "--endpoint", target.node.endpoint,
             "--output", "json"], check=False, text=True, capture_output=True,
            env=dict(VAULT_TOKEN="t", CONFMAN_TOKEN=token))
        self.assertEqual(target.read(path)["policy"], "# here")
        left = json.loads(done.stdout)["left_behind"]
        self.assertEqual(list(left), [path, "identity/group/name", "identity/entity/id/hidden"],
                         done)
        self.assertIn("cannot read it in confman", left[path])

    def test_limits_on_logins_are_copied_or_reported(self):
        source, target, tune = self.enterContext(TunedVault()), Confman(), "sys/auth/token/tune"
        self.addCleanup(target.close)
        for source.ttl, more, kept, conflicts in (
                (600, ["--dry-run"], 768 * 3600, []), (600, [], 600, []), (0, [], 600, []),
                (800, [], 800, []), (900, [], 700, [tune]), (900, ["--overwrite"], 900, [])):
            if conflicts:
                target.write(tune, max_lease_ttl=kept)
            done = subprocess.run(
                [confman_bin(), "secret", "import", "--from-vault", source.url, "--endpoint",
                 target.node.endpoint, "--user", "root:pw", "--output", "json", *more],
                check=False, text=True, env=dict(VAULT_TOKEN="t"), capture_output=True)
            self.assertEqual(target.read(tune)["max_lease_ttl"], kept, done)
            self.assertEqual(list(json.loads(done.stdout)["left_behind"]),
                             conflicts + ["identity/entity/id/off", "identity/entity/id/ruled"])

    def test_zero_bytes_are_copied_or_reported(self):
        done = subprocess.run(
            [confman_bin(), "secret", "import", "--from-vault", self.enterContext(OddVault()).url,
             "--endpoint", self.root.node.endpoint, "--user", "root:pw", "--output", "json"],
            check=False, text=True, env=dict(VAULT_TOKEN="t"), capture_output=True)
        self.assertEqual(list(json.loads(done.stdout)["left_behind"]),
                         ["odd/k\\x00x", "sys/mounts/cut/", "sys/policies/acl/cut"], done)
        self.assertEqual(self.root.read("odd/k"), dict(v="a\0b"))

    def test_a_replaced_default_policy_is_named(self):
        source, target, path = Confman(), Confman(), "sys/policies/acl/default"
        self.addCleanup(source.close)
        self.addCleanup(target.close)

        def run():
            return subprocess.run(
                [confman_bin(), "secret", "import", "--from-vault", source.url, "--endpoint",
                 target.node.endpoint, "--user", "root:pw"], check=False, text=True,
                env=dict(VAULT_TOKEN=source.token), capture_output=True).stdout
        self.assertIn("policies: 0 created, 0 updated", run())
        source.write(path, policy="# first")
        printed = run()
        self.assertIn("policies: 0 created, 1 updated", printed)
        self.assertIn(f"Updated {path}, which still had confman's default values.", printed)
        self.assertIn("policies: 0 created, 0 updated", run())
        source.write(path, policy="# second")
        target.write(path, policy="# here")
        self.assertIn(path + ": it was changed in confman", run())
        self.assertEqual(target.read(path)["policy"], "# here")

    def test_repeated_import(self):
        """From another confman, which speaks Vault's API."""
        target = Confman()
        self.addCleanup(target.close)
        self.root.write("sys/mounts/old", type="kv")
        self.root.write("old/a", k="v")
        self.root.write("auth/approle/role/root")
        target.write("auth/approle/role/other")

        def run(*more):
            return subprocess.run(
                [confman_bin(), "secret", "import", "--from-vault", self.root.url, "--endpoint",
                 target.node.endpoint, "--user", "root:pw", *more], check=False, text=True,
                env=dict(VAULT_TOKEN=self.root.token), capture_output=True)
        for more in (["--dry-run"], []):
            self.assertEqual(target.status("secret/data/other"), 404)
            done = run(*more)
            self.assertIn("secrets: 4 created", done.stdout, done)
            self.assertEqual(done.returncode, 0, done)
        self.root.write("secret/data/other", data=dict(k="there"))
        target.write("secret/data/app/a", data=dict(k="here"))
        done = run()
        self.assertIn("secrets: 0 created, 1 updated, 2 unchanged", done.stdout)
        self.assertIn("secret/app/a: it was written or removed in confman", done.stdout)
        self.assertEqual((done.returncode, run("--overwrite").returncode), (1, 0))
        for path in ("secret/data/app/a", "secret/metadata/other", "sys/policy/app"):
            self.assertEqual(target.read(path), self.root.read(path))
        imported = target.login("approle/login", **target.approle("root"))
        self.assertEqual(imported.read(SELF)["policies"], ["default"])
