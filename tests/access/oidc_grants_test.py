"""Which grants of single sign-on carry the client secret, and which claims are required."""
import base64
import hashlib
import json
import os
import tempfile
import unittest
import urllib.parse

from lib.issuer import Issuer, b64
from lib.node import confman_only, wait_until
from lib.oidc import ask, start
from lib.web import curl

LOOPBACK = "http://127.0.0.1:4000/callback"


class Entra(Issuer):
    """Wants the client secret for the web UI's grants, and refuses it for all others."""

    def __init__(self):
        super().__init__()
        self.refused = 0

    def answer(self, request, form):
        if request.path.endswith("/token"):
            has_secret = "client_secret" in form or "authorization" in request.headers
            claims = self.refresh.get(form.get("refresh_token"), {})
            is_web = claims.get("sub") == "web" or "/v1/login/" in form.get("redirect_uri", "")
            if has_secret != is_web:
                self.refused += 1
                code = "AADSTS700025" if has_secret else "AADSTS7000218"
                self.send(request, 401, {}, json.dumps(
                    {"error": "invalid_client", "error_description": code}).encode())
                return
        super().answer(request, form)


class Logins(unittest.TestCase):
    def start(self, issuer, *more, encoding="ascii", newline="\n"):
        self.issuer = issuer
        self.addCleanup(issuer.close)
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        secret = os.path.join(self.folder, "secret")
        with open(secret, "w", encoding=encoding, newline=newline) as f:
            f.write("secret\n")
        self.node = start(issuer, "--oidc-client-secret-file", secret, *more)
        self.addCleanup(self.node.close)
        wait_until(lambda: ask(self.node, "GET", "login/oidc").status == 302, 20, "discovery")

    def web(self, **claims):
        self.issuer.claims = claims
        jar = os.path.join(self.folder, "jar")
        return curl(self.node.url + "/v1/login/oidc", "-L", "-b", jar, "-c", jar)

    def loopback(self, **claims):
        self.issuer.claims = claims
        verifier = base64.b16encode(os.urandom(32)).decode()
        back = curl(self.issuer.url + "/authorize?" + urllib.parse.urlencode(dict(
            response_type="code", client_id="confman", redirect_uri=LOOPBACK, state="s", nonce="n",
            code_challenge=b64(hashlib.sha256(verifier.encode()).digest()),
            code_challenge_method="S256"))).headers["location"]
        code = dict(urllib.parse.parse_qsl(back.partition("?")[2]))["code"]
        return ask(self.node, "POST", "login",
                   dict(code=code, code_verifier=verifier, redirect_uri=LOOPBACK, nonce="n"))

    def device(self, **claims):
        code = ask(self.node, "POST", "login", dict(device=True), status=200).json["device_code"]
        self.issuer.devices[code] = claims
        return ask(self.node, "POST", "login", dict(device_code=code))


@confman_only
class SecretTest(Logins):
    def log_in_and_renew(self):
        """A token with a TTL of 0 is renewed every second."""
        renewals, tokens = [], self.issuer.tokens
        self.issuer.tokens = lambda claims: (renewals.append(claims["sub"]), tokens(claims))[1]
        ways = ["web", "loopback", "device"]
        for way in ways * 2:
            answer = getattr(self, way)(sub=way, ttl=0)
            self.assertEqual(answer.status, 200, answer)
        wait_until(lambda: all(renewals.count(way) > 2 for way in ways), 30, "renewals")

    def test_entra(self):
        issuer = Entra()
        issuer.metadata = {"cloud_instance_name": "microsoftonline.com"}
        self.start(issuer)
        self.log_in_and_renew()
        self.assertEqual(issuer.refused, 0)

    def test_each_kind_of_grant_is_refused_at_most_once(self):
        issuer = Entra()
        self.start(issuer)
        self.log_in_and_renew()
        self.assertEqual(issuer.refused, 2)

    def test_a_confidential_client_always_sends_its_secret(self):
        issuer = Issuer()
        issuer.secret = "secret"
        issuer.metadata = {"cloud_instance_name": "a wrong guess is corrected"}
        self.start(issuer)
        self.log_in_and_renew()
        issuer.secret = "another"
        self.assertIn(b"its secret", self.loopback().body)

    def test_a_secret_file_from_windows(self):
        for encoding in "utf-8-sig", "utf-16":
            issuer = Issuer()
            issuer.secret = "secret"
            self.start(issuer, encoding=encoding, newline="\r\n")
            self.assertEqual(self.loopback().status, 200, encoding)


@confman_only
class RequiredClaimsTest(Logins):
    def test_a_stranger_gets_no_user(self):
        self.start(Issuer(), "--oidc-require", "hd=shop,groups=g-dev,groups=g-ops")

        def bearer(**claims):
            return ask(self.node, "GET", "me", token=self.issuer.token(**claims))

        for way in (self.web, self.loopback, self.device, bearer):
            self.assertEqual(way(sub="ann", hd="shop", groups=["g-ops"]).status, 200)
            self.assertEqual(way(sub="stranger", hd="other", groups=["g-ops"]).status, 401)
            self.assertEqual(way(sub="stranger", hd="shop").status, 401)
        self.assertEqual(self.node.rest.metric('confman_oidc_faults_total{reason="claim"}'), 8)
        self.assertIn(b"its claim groups", self.loopback(sub="stranger", hd="shop").body)
        self.issuer.info = {"groups": ["g-dev"], "of_programs": True}
        self.assertEqual(self.loopback(sub="bob", hd="shop").status, 200)
        self.assertEqual(bearer(sub="bob", hd="shop").status, 200)
        users = ask(self.node, "GET", "users", args=("-u", "root:root"), status=200).body
        self.assertIn(b"oidc:bob", users)
        self.assertNotIn(b"stranger", users)
