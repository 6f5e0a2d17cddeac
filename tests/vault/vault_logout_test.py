"""A JWT that a logout has revoked cannot be exchanged for a Vault token."""
import json
import unittest
from contextlib import closing

from lib.issuer import Issuer
from lib.node import confman_only, free_port
from lib.oidc import ask, start
from lib.web import curl


@confman_only
class VaultLogoutTest(unittest.TestCase):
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
