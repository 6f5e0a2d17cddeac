"""An issuer of OpenID Connect for tests: discovery, keys, the code flow with PKCE, userinfo, logins
of devices, signing out; and what a bad or a slow one does. Tokens are signed by python3-jwt and
python3-cryptography.

    issuer = Issuer(); issuer.url, issuer.token(sub="ann"), issuer.rotate("two"), issuer.close()
"""
import base64
import hashlib
import json
import secrets
import threading
import time
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from jwt.algorithms import RSAAlgorithm


def b64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def jwk_of(kid, key):
    if isinstance(key, rsa.RSAPrivateKey):
        out = json.loads(RSAAlgorithm.to_jwk(key.public_key()))
        out.pop("key_ops", None)
        return dict(out, kid=kid, use="sig")
    if isinstance(key, ec.EllipticCurvePrivateKey):
        n = key.public_key().public_numbers()
        return {"kty": "EC", "crv": "P-256", "kid": kid, "use": "sig", "alg": "ES256",
                "x": b64(n.x.to_bytes(32, "big")), "y": b64(n.y.to_bytes(32, "big"))}
    raw = key.public_key().public_bytes(serialization.Encoding.Raw,
                                        serialization.PublicFormat.Raw)
    return {"kty": "OKP", "crv": "Ed25519", "kid": kid, "x": b64(raw)}


class Issuer:
    def __init__(self):
        self.keys = {"one": rsa.generate_private_key(65537, 2048)}
        self.current = "one"
        self.codes = {}     # code -> (challenge, redirect_uri, claims)
        self.gate = threading.Event()   # cleared: no request is answered
        self.gate.set()
        self.waiting = 0
        self.asked = []     # paths
        self.huge = False
        self.claims = {}    # of who logs in next
        self.refresh = {}   # refresh token -> claims
        self.refuses = False    # to renew anything
        self.info = {}      # claims that userinfo alone tells
        self.secret = None  # of the client: it has to come in the head
        self.nameless = False   # keys have no kid
        self.devices = {}   # device code -> None, or the claims of who has agreed
        self.signed_out = []    # queries of the page that signs out
        self.metadata = {}      # more fields of the discovery document
        self.reader = None      # the bearer token that a request for the keys needs
        issuer = self

        class Handler(BaseHTTPRequestHandler):
            def log_message(self, *unused):
                pass

            def do_GET(self):
                issuer.answer(self, None)

            def do_POST(self):
                body = self.rfile.read(int(self.headers["content-length"])).decode()
                form = dict(urllib.parse.parse_qsl(body))
                issuer.answer(self, form if issuer.knows(self, form) else None)

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.url = "http://127.0.0.1:%d/realm" % self.server.server_address[1]
        self.name = self.url
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.gate.set()
        self.server.shutdown()
        self.server.server_close()

    def rotate(self, kid, key=None):
        self.keys = {kid: key or rsa.generate_private_key(65537, 2048)}
        self.current = kid

    def count(self, end):
        return sum(path.endswith(end) for path in self.asked)

    def knows(self, request, form):
        """Whether the client has shown its secret (RFC 6749 2.3.1)."""
        if not self.secret:
            return True
        shown = base64.b64encode(("confman:" + urllib.parse.quote(self.secret, "")).encode())
        return (request.headers["authorization"] == "Basic " + shown.decode() and
                "client_secret" not in form)

    # ---- tokens ----

    def all_claims(self, claims):
        now = int(time.time())
        out = {"iss": self.name, "aud": "confman", "sub": "ann", "iat": now, "exp": now + 300}
        out.update(claims)
        return {k: v for k, v in out.items() if v is not None}

    def token(self, kid=None, alg="RS256", key=None, headers=None, **claims):
        kid = kid or self.current
        heads = {"kid": kid} if headers is None else headers
        return jwt.encode(self.all_claims(claims), key or self.keys[kid], alg, headers=heads)

    def logout_token(self, **claims):
        event = {"http://schemas.openid.net/event/backchannel-logout": {}}
        return self.token(events=event, jti="1",
                          headers={"kid": self.current, "typ": "logout+jwt"}, **claims)

    def by_hand(self, head, sign=lambda data: b"", **claims):
        data = "%s.%s" % (b64(json.dumps(head).encode()),
                          b64(json.dumps(self.all_claims(claims)).encode()))
        return "%s.%s" % (data, b64(sign(data.encode())))

    # ---- answers ----

    def answer(self, request, form):
        path, _, query = request.path.partition("?")
        self.asked.append(path)
        self.waiting += 1
        self.gate.wait(60)
        self.waiting -= 1
        query = dict(urllib.parse.parse_qsl(query))
        status, headers, body = 404, {}, {}
        if path.endswith("/.well-known/openid-configuration"):
            status, body = 200, {
                "issuer": self.name, "jwks_uri": self.url + "/keys",
                "authorization_endpoint": self.url + "/authorize?x=1",
                "token_endpoint": self.url + "/token",
                "userinfo_endpoint": self.url + "/userinfo",
                "end_session_endpoint": self.url + "/logout",
                "device_authorization_endpoint": self.url + "/device", **self.metadata}
            if self.secret:
                body["token_endpoint_auth_methods_supported"] = ["client_secret_basic"]
        elif path.endswith("/keys") and self.reader and (
                request.headers["authorization"] != "Bearer " + self.reader):
            status = 401 if request.headers["authorization"] else 403
        elif path.endswith("/keys"):
            status = 200
            body = {"keys": [jwk_of(*item) for item in self.keys.items()] +
                    [{"kty": "oct", "kid": "s", "k": b64(b"shared")}]}
            if self.nameless:
                for key in body["keys"]:
                    key.pop("kid")
            if self.huge:
                body["more"] = "x" * (300 << 10)
        elif path.endswith("/authorize"):
            code = secrets.token_urlsafe(16)
            assert query["response_type"] == "code" and query["code_challenge_method"] == "S256"
            self.codes[code] = (query["code_challenge"], query["redirect_uri"],
                                dict({"aud": query["client_id"]}, **self.claims,
                                     nonce=query["nonce"]))
            back = {"code": code, "state": query["state"]}
            status, headers = 302, {"location": query["redirect_uri"] + "?" +
                                    urllib.parse.urlencode(back)}
        elif path.endswith("/userinfo"):
            status, body = self.tell(request.headers["authorization"])
        elif path.endswith("/logout"):
            self.signed_out.append(query)
            status, body = 200, "signed out"
        elif path.endswith(("/token", "/device")) and form is None:
            status, body = 401, {"error": "invalid_client", "error_description": "wrong secret"}
        elif path.endswith("/device"):
            code = secrets.token_urlsafe(16)
            self.devices[code] = None
            status, body = 200, {"device_code": code, "user_code": "WDJB-MJHT", "interval": 1,
                                 "expires_in": 60, "verification_uri": self.url + "/activate"}
        elif path.endswith("/token"):
            status, body = self.exchange(form)
        self.send(request, status, headers, json.dumps(body).encode())

    def tell(self, shown):
        """To who has an access token: "x." and the subject. The others are programs."""
        kind, _, subject = (shown or "").removeprefix("Bearer ").partition(".")
        if kind == "x":
            return 200, dict(self.info, sub=subject)
        if subject and self.info.get("of_programs"):
            return 200, dict(self.info, sub=jwt.decode(
                shown.removeprefix("Bearer "), options={"verify_signature": False})["sub"])
        return 401, {"error": "invalid_token"}

    def exchange(self, form):
        if form.get("grant_type", "").endswith("device_code"):
            claims = self.devices.get(form["device_code"])
            return self.tokens(claims) if claims else (400, {"error": "authorization_pending"})
        if form.get("grant_type") == "refresh_token":
            claims = self.refresh.pop(form["refresh_token"], None)
            good = claims and not self.refuses
            return self.tokens(claims) if good else (400, {"error": "invalid_grant"})
        challenge, redirect, claims = self.codes.pop(form.get("code"), (None, None, None))
        proof = b64(hashlib.sha256(form.get("code_verifier", "").encode()).digest())
        if challenge != proof or redirect != form.get("redirect_uri"):
            return 400, {"error": "invalid_grant"}
        return self.tokens(claims)

    def tokens(self, claims):
        more = {}
        if "ttl" in claims:
            claims = dict(claims, exp=int(time.time()) + claims["ttl"])
            more = {"refresh_token": secrets.token_urlsafe(16)}
            self.refresh[more["refresh_token"]] = claims
        return 200, dict(more, id_token=self.token(**claims), token_type="Bearer",
                         access_token="x.%s" % claims.get("sub", "ann"))

    @staticmethod
    def send(request, status, headers, body):
        try:
            request.send_response(status)
            for name, value in dict(headers, **{"content-type": "application/json",
                                                "content-length": str(len(body))}).items():
                request.send_header(name, value)
            request.end_headers()
            request.wfile.write(body)
        except OSError:
            pass    # it did not wait


def other_keys():
    return {"ES256": ec.generate_private_key(ec.SECP256R1()),
            "EdDSA": ed25519.Ed25519PrivateKey.generate()}
