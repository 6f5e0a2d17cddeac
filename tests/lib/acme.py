"""An ACME client that can also send wrong requests, and the command line of lego."""
import base64
import hashlib
import hmac
import json
import os
import subprocess
import urllib.parse
from typing import Any

import jwt.algorithms
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from lib.http_client import Answer, Http

DER = serialization.Encoding.DER


def encode(data: Any) -> str:
    raw = data if isinstance(data, bytes) else json.dumps(data).encode()
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


def make_key(algorithm: str = "ES256", bits: int = 2048) -> Any:
    if algorithm == "EdDSA":
        return ed25519.Ed25519PrivateKey.generate()
    if algorithm == "RS256":
        return rsa.generate_private_key(65537, bits)
    return ec.generate_private_key(ec.SECP256R1() if algorithm == "ES256" else ec.SECP384R1())


def make_csr(*names: str | x509.GeneralName, key: Any = None, common_name: str = "") -> str:
    subject = [x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)] if common_name else []
    others = x509.SubjectAlternativeName(
        x509.DNSName(name) if isinstance(name, str) else name for name in names)
    csr = x509.CertificateSigningRequestBuilder().subject_name(x509.Name(subject))
    return encode(csr.add_extension(others, False).sign(key or make_key(), hashes.SHA256())
                  .public_bytes(DER))


class AcmeClient:
    def __init__(self, directory: str, algorithm: str = "ES256", key: Any = None) -> None:
        self.http = Http(urllib.parse.urlsplit(directory).netloc)
        self.urls = self.http.get(urllib.parse.urlsplit(directory).path)
        self.algorithm, self.key, self.kid = algorithm, key or make_key(algorithm), ""
        self.method = jwt.algorithms.get_default_algorithms()[algorithm]
        public = self.key.public_key()
        if algorithm.startswith("ES"):  # PyJWT drops leading zeros.
            point = public.public_bytes(serialization.Encoding.X962,
                                        serialization.PublicFormat.UncompressedPoint)[1:]
            self.jwk = dict(kty="EC", crv="P-" + algorithm[2:], x=encode(point[:len(point) // 2]),
                            y=encode(point[len(point) // 2:]))
        else:
            self.jwk = json.loads(self.method.to_jwk(public))

    def nonce(self) -> str:
        path = urllib.parse.urlsplit(self.urls["newNonce"]).path
        return self.http.expect(200, "HEAD", path).headers["replay-nonce"]

    def sign(self, to: str, payload: Any = b"", **changes: Any) -> dict[str, Any]:
        """A header field that is changed to None is left out."""
        signer: dict[str, Any] = dict(kid=self.kid) if self.kid else dict(jwk=self.jwk)
        header = {"alg": self.algorithm, "url": to, "nonce": self.nonce(), **signer, **changes}
        kept = {name: value for name, value in header.items() if value is not None}
        jws: dict[str, Any] = dict(protected=encode(kept), payload=encode(payload))
        content = "{protected}.{payload}".format(**jws).encode()
        return dict(jws, signature=encode(self.method.sign(content, self.key)))

    def send(self, to: str, jws: Any) -> Answer:
        jose = self.http.using(headers={"Content-Type": "application/jose+json",
                                        "User-Agent": "tester/1.0 (linux)"})
        return jose.ask("POST", urllib.parse.urlsplit(to).path, jws)

    def post(self, to: str, payload: Any = b"", **changes: Any) -> Answer:
        return self.send(to, self.sign(to, payload, **changes))

    def bind(self, binding: dict[str, str], jwk: Any = None, **changes: Any) -> dict[str, Any]:
        header = {"alg": "HS256", "kid": binding["key_id"], "url": self.urls["newAccount"],
                  **changes}
        jws: dict[str, Any] = dict(protected=encode(header), payload=encode(jwk or self.jwk))
        mac = hmac.digest(base64.urlsafe_b64decode(binding["hmac_key"] + "="),
                          "{protected}.{payload}".format(**jws).encode(), hashlib.sha256)
        return dict(externalAccountBinding=dict(jws, signature=encode(mac)))

    def register(self, binding: dict[str, str], **fields: Any) -> Answer:
        self.kid = ""
        answer = self.post(self.urls["newAccount"], dict(self.bind(binding), **fields))
        self.kid = answer.headers.get("location", "")
        return answer

    def order(self, *names: str, **fields: Any) -> Answer:
        listed = [dict(type="ip" if n[0].isdigit() else "dns", value=n) for n in names]
        return self.post(self.urls["newOrder"], {"identifiers": listed, **fields})

    def obtain(self, name: str, key: Any = None) -> x509.Certificate:
        order = self.post(self.order(name).json["finalize"], dict(csr=make_csr(name, key=key)))
        assert order.status == 200, order
        return x509.load_pem_x509_certificate(self.post(order.json["certificate"]).body)

    def revoke(self, certificate: x509.Certificate, **fields: Any) -> Answer:
        return self.post(self.urls["revokeCert"],
                         dict(fields, certificate=encode(certificate.public_bytes(DER))))


def run_client(*words: str, **environment: str) -> None:
    """The client gets no proxy or other setting from the test's environment."""
    done = subprocess.run(words, env=dict(environment, PATH=os.environ["PATH"]), text=True,
                          capture_output=True, timeout=180, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def lego(binding: dict[str, str], folder: str, trust_file: str, name: str, *words: str) -> None:
    run_client("lego", "--server", binding["directory"], "--eab", "--kid", binding["key_id"],
               "--hmac", binding["hmac_key"], "--email", "ops@example.com", "--accept-tos",
               "--http", "--http.webroot", folder, "--path", folder, "--domains", name, *words,
               LEGO_CA_CERTIFICATES=trust_file)
