"""Stand-ins on loopback for AWS KMS and Azure Key Vault, and for their sources of credentials.

A server that is started with Cloud.environment() reaches nothing else: every endpoint is
overridden, also where a test provides no credentials."""
import base64
import http.server
import json
import os
import re
import threading
import urllib.parse

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

# Every credential contains this word, so that a test can search for leaks.
SECRET = "c0nf1dential"
KEY_ID, ACCESS_KEY, SESSION = "ASIAEXAMPLE", SECRET + "/key+", SECRET + "/session=="
IDENTITY, CLIENT_SECRET, BEARER = SECRET + ".jwt", SECRET + "~&=+ %", SECRET + ".bearer"
ARN, ROLE = "arn:aws:kms:eu-west-1:111122223333:key/one", "arn:aws:iam::111122223333:role/confman"
RESOURCE = "https://vault.azure.net"
OAEP = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)


class Cloud:
    """`seen` lists the credential sources that were used. `refusal` replaces the KMS's answer."""

    def __init__(self):
        self.seen, self.refusal = [], None
        cloud = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                # The handler's own `path` may have had slashes removed.
                url = urllib.parse.urlsplit(self.requestline.split()[1])
                status, answer = cloud.answer(self.command, url, self.headers, body)
                self.send_response(status)
                self.end_headers()
                self.wfile.write((answer if isinstance(answer, str)
                                  else json.dumps(answer)).encode())

            do_POST = do_PUT = do_GET

            def log_message(self, *unused):
                pass

        self.server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
        self.url = "http://127.0.0.1:%d" % self.server.server_port

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *unused):
        self.server.shutdown()
        self.server.server_close()

    def answer(self, method, url, headers, body):
        raise NotImplementedError

    def environment(self, **credentials):
        kept = {name: value for name, value in os.environ.items()
                if not name.startswith(("AWS_", "AZURE_", "IDENTITY_"))}
        endpoints = ("AWS_ENDPOINT_URL", "AWS_EC2_METADATA_SERVICE_ENDPOINT",
                     "AZURE_AUTHORITY_HOST", "AZURE_POD_IDENTITY_AUTHORITY_HOST")
        return {**kept, **dict.fromkeys(endpoints, self.url + "/"),
                "AWS_ENDPOINT_URL_STS": self.url + "/sts", **credentials}


def fields(text):
    return dict(urllib.parse.parse_qsl(text))


class Aws(Cloud):
    def __init__(self):
        super().__init__()
        self.keys = {ARN: os.urandom(32), "alias/two": os.urandom(32)}
        self.has_role, self.session = True, SESSION

    def answer(self, method, url, headers, body):
        credentials = dict(AccessKeyId=KEY_ID, SecretAccessKey=ACCESS_KEY, Token=SESSION)
        roles = "/latest/meta-data/iam/security-credentials/"
        if (method, url.path) == ("POST", "/"):
            return self.refusal or self.kms(headers, body)
        if (method, url.path) == ("POST", "/sts/"):
            return self.sts(fields(body.decode()))
        if (method, url.path, headers["authorization"]) == ("GET", "/container", IDENTITY):
            self.seen.append("container")
            return 200, credentials
        if (method, url.path) == ("PUT", "/latest/api/token"):
            return (200, BEARER) if headers["x-aws-ec2-metadata-token-ttl-seconds"] else (400, "")
        if method != "GET" or headers["x-aws-ec2-metadata-token"] != BEARER:
            return 401, ""
        self.seen.append("instance")
        found = {roles: "web-role", roles + "web-role": credentials}.get(url.path)
        return (200, found) if found and self.has_role else (404, "")

    def sts(self, form):
        if form != dict(Action="AssumeRoleWithWebIdentity", Version="2011-06-15", RoleArn=ROLE,
                        RoleSessionName="confman", WebIdentityToken=IDENTITY):
            return 400, ("<ErrorResponse><Error><Code>InvalidIdentityToken</Code><Message>Not %s"
                         "</Message></Error></ErrorResponse>" % form.get("WebIdentityToken"))
        self.seen.append("web identity")
        return 200, f"""<{form["Action"]}Response xmlns="urn:sts"><{form["Action"]}Result>
            <Credentials><SessionToken>{SESSION}</SessionToken><AccessKeyId>{KEY_ID}</AccessKeyId>
            <SecretAccessKey>{ACCESS_KEY}</SecretAccessKey></Credentials>
            </{form["Action"]}Result></{form["Action"]}Response>"""

    def is_signed(self, headers, body):
        """botocore signs the request again. It must have the same headers and signature."""
        names = ["content-type", "host", "x-amz-date", "x-amz-target"]
        names += ["x-amz-security-token"] if self.session else []
        request = AWSRequest("POST", self.url + "/", {n: headers.get(n, "") for n in names}, body)
        request.context["timestamp"] = headers["x-amz-date"]
        signer = SigV4Auth(Credentials(KEY_ID, ACCESS_KEY), "kms", "eu-west-1")
        text = signer.string_to_sign(request, signer.canonical_request(request))
        return headers["x-amz-security-token"] == self.session and headers["authorization"] == (
            "AWS4-HMAC-SHA256 Credential=%s, SignedHeaders=%s, Signature=%s"
            % (signer.scope(request), ";".join(sorted(names)), signer.signature(text, request)))

    def kms(self, headers, body):
        if headers["content-type"] != "application/x-amz-json-1.1":
            return 404, "<UnknownOperationException/>"
        if not self.is_signed(headers, body):
            return 400, {"__type": "InvalidSignatureException",
                         "message": "Signed with %s" % headers["x-amz-security-token"]}
        ask = json.loads(body)
        context = json.dumps(ask["EncryptionContext"]).encode()
        if headers["x-amz-target"] == "TrentService.Encrypt":
            if ask["KeyId"] not in self.keys:
                return 400, {"__type": "NotFoundException", "message": "No such key"}
            nonce, plain = os.urandom(12), base64.b64decode(ask["Plaintext"], validate=True)
            blob = nonce + AESGCM(self.keys[ask["KeyId"]]).encrypt(nonce, plain, context)
            return 200, dict(CiphertextBlob=base64.b64encode(blob).decode())
        assert headers["x-amz-target"] == "TrentService.Decrypt"
        blob = base64.b64decode(ask["CiphertextBlob"], validate=True)
        for key in self.keys.values():
            try:
                plain = AESGCM(key).decrypt(blob[:12], blob[12:], context)
                return 200, dict(Plaintext=base64.b64encode(plain).decode())
            except InvalidTag:
                continue
        return 400, {"__type": "InvalidCiphertextException"}


class Azure(Cloud):
    def __init__(self):
        super().__init__()
        self.versions = {}
        self.key_url = self.url + "/keys/seal"
        self.rotate()

    def rotate(self):
        version = os.urandom(16).hex()
        self.versions[version] = rsa.generate_private_key(65537, 2048)
        return version

    def answer(self, method, url, headers, body):
        if url.path.startswith("/keys/") and method == "POST":
            return self.refusal or self.vault(url, headers, json.loads(body))
        client = dict(grant_type="client_credentials", client_id="app",
                      scope=RESOURCE + "/.default")
        assertion = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
        entra, imds = ("POST", "/tenant/oauth2/v2.0/token"), "/metadata/identity/oauth2/token"
        query = {"resource": RESOURCE, "api-version": "2018-02-01"}
        sources = {
            "secret": (*entra, None, dict(client, client_secret=CLIENT_SECRET)),
            "workload": (*entra, None, dict(client, client_assertion=IDENTITY,
                                            client_assertion_type=assertion)),
            "system": ("GET", imds, "true", query),
            "user": ("GET", imds, "true", dict(query, client_id="app")),
            "app service": ("GET", "/msi", IDENTITY, {**query, "api-version": "2019-08-01"})}
        given = (method, url.path, headers["metadata"] or headers["x-identity-header"],
                 fields(url.query or body.decode()))
        for name, request in sources.items():
            if given == request:
                self.seen.append(name)
                return 200, dict(access_token=BEARER, token_type="Bearer")
        return 400, dict(error="invalid_client",
                         error_description="Not %s %s\r\nTrace ID: 1" % (given[3], body.decode()))

    def vault(self, url, headers, ask):
        path = re.fullmatch(r"/keys/seal/(\w*)/(wrap|unwrap)key", url.path)
        if headers["authorization"] != "Bearer " + BEARER:
            return 401, dict(error=dict(code="Unauthorized", message="No token"))
        version = path and (path[1] or list(self.versions)[-1])
        if not path or version not in self.versions:
            return 404, dict(error=dict(code="KeyNotFound", message="No such key"))
        assert (url.query, ask["alg"]) == ("api-version=7.4", "RSA-OAEP-256")
        assert re.fullmatch(r"[\w-]+", ask["value"])
        key, value = self.versions[version], base64.urlsafe_b64decode(ask["value"] + "==")
        result = (key.public_key().encrypt if path[2] == "wrap" else key.decrypt)(value, OAEP)
        return 200, dict(kid=self.key_url + "/" + version,
                         value=base64.urlsafe_b64encode(result).decode().rstrip("="))
