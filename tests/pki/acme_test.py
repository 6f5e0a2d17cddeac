"""ACME, as the holders of projects' keys use it. Root only makes CAs and grants."""
import concurrent.futures
import datetime
import ipaddress
import json
import pathlib
import tempfile
import unittest
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from lib.acme import AcmeClient, encode, lego, make_csr, make_key
from lib.clock import fake_clock
from lib.http_client import Answer
from lib.node import wait_until
from lib.pki import Openssl
from lib.projects import ProjectTest, Team, enable_auth
from lib.routes import table
from lib.seal import sealed_node

HOST = "api.shop.svc"
GRANT = dict(project="shop", environment="prod", names=["*.shop.svc"])


def check_problem(answer: Answer, status: int, kind: str, says: str = "") -> None:
    assert answer.status == status, answer.body
    assert answer.json["type"] == "urn:ietf:params:acme:error:" + kind, answer.body
    assert says in answer.json["detail"], answer.body
    assert answer.headers["content-type"] == "application/problem+json", answer
    assert answer.headers["replay-nonce"], answer


class AcmeTest(ProjectTest):
    """Each test has a CA of its own, and an account of shop's key for prod."""
    is_audited = True
    count = 0

    def setUp(self) -> None:
        AcmeTest.count += 1
        self.ca = "ca%d" % self.count
        self.root.put("pki/" + self.ca, {})
        self.allow()
        self.binding = self.bind(self.shop.tokens["prod"])
        self.client = self.register(self.binding)

    def allow(self, **fields: Any) -> None:
        self.root.post("pki/%s/grants" % self.ca, {**GRANT, **fields})

    def bind(self, key: str) -> Any:
        return self.root.using(token=key).post("certificates/acme", dict(ca=self.ca))

    def stranger(self, algorithm: str = "ES256", key: Any = None) -> AcmeClient:
        return AcmeClient(self.binding["directory"], algorithm, key)

    def register(self, binding: Any, algorithm: str = "ES256") -> AcmeClient:
        client = self.stranger(algorithm)
        answer = client.register(binding)
        self.assertEqual(answer.status, 201, answer.body)
        return client

    def records(self) -> list[Any]:
        return [c for c in self.root.get("certificates")["certificates"] if c["ca"] == self.ca]

    def revision(self) -> str:
        return self.root.post("/v3/kv/range", dict(key="AA=="))["header"]["revision"]

    def test_each_account_is_a_holder_of_its_own(self) -> None:
        for client in self.client, self.client, self.register(self.binding):
            client.obtain(HOST)
        self.assertEqual(len({c["instance"] for c in self.records()}), 2)

    def test_an_order_leads_to_one_certificate(self) -> None:
        self.allow(wildcards=True, ips=["10.0.0.0/8"])
        end = datetime.datetime.utcnow().replace(microsecond=0) + datetime.timedelta(hours=2)
        made = self.client.order("API.shop.svc", HOST, "*.shop.svc", "10.1.2.3",
                                 notAfter=end.isoformat() + "Z", status="", authorizations=None)
        self.assertEqual((made.status, made.json["status"]), (201, "ready"), made.body)
        told = [self.client.post(url).json for url in made.json["authorizations"]]
        self.assertEqual([(a["status"], a["identifier"]["value"], "wildcard" in a) for a in told],
                         [("valid", HOST, False), ("valid", "shop.svc", True),
                          ("valid", "10.1.2.3", False)])
        names = "*.shop.svc", x509.IPAddress(ipaddress.ip_address("10.1.2.3"))
        url = made.json["finalize"]
        request = self.client.sign(url, dict(csr=make_csr(*names, common_name=HOST)))
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            answers = list(pool.map(lambda _: self.client.send(url, request).json, range(4)))
        order = self.client.post(made.headers["location"]).json
        self.assertEqual((order["status"], answers), ("valid", [order] * 4))
        check_problem(self.client.post(url, dict(csr=make_csr(HOST, *names))), 403, "orderNotReady")
        chain = self.client.post(order["certificate"])
        self.assertEqual(chain.headers["content-type"], "application/pem-certificate-chain")
        self.assertEqual(x509.load_pem_x509_certificate(chain.body).not_valid_after, end)
        trust = self.root.must("GET", "pki/%s/trust" % self.ca)
        issued = dict(certificate=chain.text, chain="")
        self.assertEqual(Openssl(self.node.folder).verify(issued, trust), "OK")
        record, = self.records()
        self.assertEqual((record["user"], record["client"]), ("service:shop--prod", "tester"))
        log = pathlib.Path(self.node.folder, "audit.log")
        line = wait_until(lambda: next((x for x in log.read_text().splitlines(True)
                                        if record["serial"] in x and x[-1] == "\n"), None),
                          60, "the audit record is written")
        told_of = set(map(str, json.loads(line).values()))
        self.assertLessEqual({"acme", "service:shop--prod", "certificate.issue"}, told_of)
        self.assertEqual(json.loads(line)["names"], record["names"])

    def test_each_kind_of_account_key(self) -> None:
        for algorithm in ("RS256", "ES384", "EdDSA"):
            self.register(self.binding, algorithm).obtain(HOST)
        self.assertEqual(len(self.records()), 3)

    def test_wrong_orders_and_csrs_issue_nothing(self) -> None:
        self.allow(environment="dev", names=["dev.example.com"])
        order, before = self.client.order, self.revision()
        for name in ("example.org", "dev.example.com", "*.shop.svc", "10.0.0.1", "a b.shop.svc"):
            check_problem(order(HOST, name), 400, "rejectedIdentifier", name)
        check_problem(order(HOST, notAfter="2999-01-01T00:00:00Z"), 400, "rejectedIdentifier")
        check_problem(order("me@api.shop.svc"), 400, "unsupportedIdentifier")
        check_problem(order(identifiers=[7]), 400, "unsupportedIdentifier")
        for answer in (order(), order(*("h%d.shop.svc" % i for i in range(101))),
                       order(HOST, notAfter="soon"), order(HOST, profile="short"),
                       order(HOST, notBefore="2999-01-01T00:00:00Z")):
            check_problem(answer, 400, "malformed")
        self.assertEqual(self.revision(), before)
        url = order(HOST, "b.shop.svc").json["finalize"]
        for csr, says in ((make_csr(HOST), "b.shop.svc"), (make_csr(HOST, "x.org"), "x.org"),
                          (make_csr(HOST, "b.shop.svc", "c.shop.svc"), "c.shop.svc"),
                          (make_csr(HOST, "b.shop.svc", common_name="d.shop.svc"), "d.shop.svc"),
                          (make_csr(HOST, "b.shop.svc", key=make_key("RS256", 1024)), "2048"),
                          (encode(b"nonsense"), ""), ("?", "base64url")):
            check_problem(self.client.post(url, dict(csr=csr)), 400, "badCSR", says)
        good = dict(csr=make_csr(HOST, "b.shop.svc"))
        check_problem(self.register(self.binding).post(url, good), 404, "malformed", "order")
        self.allow(names=[HOST])
        check_problem(self.client.post(url, good), 400, "badCSR", "b.shop.svc")
        self.assertEqual(self.records(), [])

    def test_wrong_requests_store_nothing(self) -> None:
        c, other, before = self.client, self.stranger(), self.revision()
        url, body = c.urls["newOrder"], dict(identifiers=[dict(type="dns", value=HOST)])
        good, nonce = c.sign(url, body), c.nonce()
        for jws, status, kind in (
                (c.sign(url, body, url=c.urls["revokeCert"]), 403, "unauthorized"),
                (c.sign(url, body, nonce=None), 400, "badNonce"),
                (c.sign(url, body, nonce=nonce[:16] + "0" * 16 + nonce[32:]), 400, "badNonce"),
                (c.sign(url, body, alg="none"), 400, "badSignatureAlgorithm"),
                (c.sign(url, body, alg="HS256"), 400, "badSignatureAlgorithm"),
                (c.sign(url, body, kid=c.kid + "x"), 400, "accountDoesNotExist"),
                (c.sign(url, body, jwk=c.jwk), 400, "malformed"),
                (c.sign(url, body, jwk=c.jwk, kid=None), 400, "malformed"),
                (c.sign(url, body, crit=["x"]), 400, "malformed"),
                (other.sign(url, body, kid=c.kid, jwk=None), 400, "malformed"),
                (dict(good, payload=encode(dict(body, a=1))), 400, "malformed"),
                (dict(good, signature=""), 400, "malformed"),
                (dict(good, header={}), 400, "malformed"),
                (c.sign(url), 400, "malformed"), (c.sign(url, [1]), 400, "malformed"),
                ("{", 400, "malformed"), (dict(good, more="x" * 70000), 413, "malformed")):
            check_problem(c.send(url, jws), status, kind)
        path = "/v1/pki/%s/acme/" % self.ca
        check_problem(c.http.ask("POST", path + "new-order", good), 415, "malformed")
        check_problem(c.http.ask("GET", path + "new-order"), 405, "malformed")
        check_problem(c.http.ask("GET", path + "key-change"), 404, "malformed")
        c.http.expect(404, "GET", "/v1/pki/missing/acme/directory")

        url, second = c.urls["newAccount"], self.bind(self.shop.tokens["prod"])
        renamed = self.binding["key_id"].replace("shop--prod", "shop--dev")
        for fields, status, kind in (
                ({}, 400, "externalAccountRequired"),
                (dict(onlyReturnExisting=True), 400, "accountDoesNotExist"),
                (other.bind(dict(self.binding, hmac_key=second["hmac_key"])), 403, "unauthorized"),
                (other.bind(self.binding, kid=renamed), 403, "unauthorized"),
                (other.bind(self.binding, kid=""), 403, "unauthorized"),
                (other.bind(self.binding, jwk=c.jwk), 400, "malformed"),
                (other.bind(self.binding, url=url + "x"), 400, "malformed"),
                (dict(other.bind(self.binding), contact=["tel:1"]), 400, "unsupportedContact"),
                (dict(other.bind(self.binding), contact=["mailto:a@b"] * 11), 400, "malformed")):
            check_problem(other.post(url, fields), status, kind)
        weak = self.stranger("RS256", make_key("RS256", 1024))
        check_problem(weak.register(self.binding), 400, "badPublicKey")
        check_problem(other.post(url, {}, jwk=dict(kty="oct", k="AA")), 400, "badPublicKey")
        self.assertEqual(self.revision(), before)

    def test_a_repeated_request_undoes_nothing(self) -> None:
        c = self.stranger()
        creation = c.sign(c.urls["newAccount"], c.bind(self.binding))
        c.kid = c.send(c.urls["newAccount"], creation).headers["location"]
        found = c.post(c.urls["newAccount"], dict(onlyReturnExisting=True), kid=None, jwk=c.jwk)
        self.assertEqual((found.status, found.headers["location"]), (200, c.kid))
        order = c.sign(c.urls["newOrder"], dict(identifiers=[dict(type="dns", value=HOST)]))
        self.assertEqual(*(c.send(c.urls["newOrder"], order).json for _ in range(2)))
        old = c.sign(c.kid, dict(contact=["mailto:old@example.com"]))
        self.assertEqual(c.send(c.kid, old).json["contact"], ["mailto:old@example.com"])
        self.assertEqual(c.post(c.kid, dict(contact=["mailto:new@example.com"])).status, 200)
        check_problem(c.send(c.kid, old), 400, "badNonce")
        self.assertEqual(c.post(c.kid).json,
                         dict(status="valid", contact=["mailto:new@example.com"]))
        check_problem(self.client.post(c.kid, dict(status="deactivated")), 403, "unauthorized")
        self.assertEqual(c.post(c.kid, dict(status="deactivated")).json["status"], "deactivated")
        check_problem(c.send(c.urls["newAccount"], creation), 401, "unauthorized", "deactivated")
        check_problem(c.order(HOST), 401, "unauthorized", "deactivated")

    def test_who_may_revoke(self) -> None:
        key = make_key()
        first, second = self.client.obtain(HOST), self.client.obtain(HOST, key)
        self.allow(environment="dev")
        dev = self.register(self.bind(self.shop.tokens["dev"]))
        check_problem(dev.revoke(first), 403, "unauthorized")
        url = self.binding["directory"].replace("directory", "certificate/%x" % first.serial_number)
        check_problem(dev.post(url), 404, "malformed")
        holder = self.stranger(key=key)
        check_problem(holder.revoke(first), 403, "unauthorized")
        same_serial = x509.CertificateBuilder(
            first.issuer, first.subject, key.public_key(), first.serial_number,
            first.not_valid_before, first.not_valid_after).sign(key, hashes.SHA256())
        check_problem(holder.revoke(same_serial), 404, "malformed")
        check_problem(self.client.revoke(first, reason=6), 400, "badRevocationReason")
        check_problem(holder.post(holder.urls["revokeCert"], {}), 400, "malformed")
        self.assertFalse([c for c in self.records() if "revoked_at" in c])
        self.assertEqual(self.client.revoke(first, reason=4).status, 200)
        self.assertEqual(holder.revoke(second).status, 200)
        check_problem(self.client.revoke(second), 400, "alreadyRevoked")
        crl = x509.load_pem_x509_crl(self.root.must("GET", "pki/%s/crl" % self.ca).encode())
        self.assertEqual({r.serial_number for r in crl},
                         {first.serial_number, second.serial_number})

    def test_only_an_application_key_gets_a_binding(self) -> None:
        ask = "POST", "certificates/acme", dict(ca=self.ca)
        for client in (self.root, self.shop.rest["owner"], self.shop.rest["ci"]):
            self.assertIn("key", self.refused(400, "bad_request", client, *ask))
        self.node.rest.expect(401, *ask)
        self.refused(403, "no_grant", self.shop.rest["dev"], *ask)
        app = self.shop.rest["prod"]
        self.refused(400, "bad_request", app, "POST", "certificates/acme?environment=dev", ask[2])
        self.root.put("pki/spare", {})
        self.root.post("pki/spare/grants", GRANT)
        self.assertIn("--ca", self.refused(400, "bad_request", app, *ask[:2], {}))
        proxied = app.using(headers={"X-Forwarded-Proto": "https"})
        self.assertEqual(proxied.must(*ask)["directory"],
                         "https://%s/v1/pki/%s/acme/directory" % (self.node.endpoint, self.ca))

    def test_an_account_ends_with_its_key(self) -> None:
        owner, keys = self.shop.rest["owner"], self.shop.path + "/keys"
        first = self.bind(owner.post(keys, dict(environment="prod", name="web"))["key"])
        c = self.register(first)
        owner.post(keys + "?key=web&action=rotate", dict(grace_s=600))
        url = c.order(HOST).json["finalize"]
        key = owner.post(keys + "?key=web&action=rotate", dict(grace_s=0))["key"]
        check_problem(c.post(url, dict(csr=make_csr(HOST))), 400, "accountDoesNotExist", "rotated")
        check_problem(c.register(first), 403, "unauthorized", "rotated")
        self.assertEqual(c.register(self.bind(key)).status, 201)
        c.obtain(HOST)
        owner.delete(keys + "?key=web")
        check_problem(c.order(HOST), 400, "accountDoesNotExist")

    def test_orders_are_limited(self) -> None:
        most = int(table("src/node/acme/acme.h", r"ACME_ORDERS_MAX = (\d+)")[0])
        c = self.client
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            made = set(pool.map(lambda i: c.order("h%d.shop.svc" % i).status, range(most)))
        self.assertEqual(made, {201})
        check_problem(c.order(HOST), 429, "rateLimited")

    @pytest.mark.soak
    def test_accounts_are_limited(self) -> None:
        most = int(table("src/node/acme/acme.h", r"ACME_ACCOUNTS_MAX = (\d+)")[0])
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda _: self.register(self.binding).kid, range(most - 1)))
        check_problem(self.stranger().register(self.binding), 429, "rateLimited")

    def test_a_rate_limit_counts_the_key(self) -> None:
        self.root.put("quotas/user/service:shop--prod", dict(rate=1, burst=1))
        self.addCleanup(self.root.delete, "quotas/user/service:shop--prod")
        answer = wait_until(lambda: (a := self.client.order(HOST)).status != 201 and a, 60,
                            "the limit is reached")
        check_problem(answer, 429, "rateLimited")


class OwnServerTest(unittest.TestCase):
    def start(self, **more: Any) -> None:
        self.node = self.enterContext(sealed_node(args=("--bcrypt-cost", "4"), **more))
        root = enable_auth(self.node)
        self.shop = Team(root, "shop")
        root.put("pki/internal", {})
        root.post("pki/internal/grants", GRANT)

    def test_lego_over_tls(self) -> None:
        self.start(tls=True)
        binding = self.shop.rest["prod"].post("certificates/acme", {})
        lego(binding, self.node.folder, self.node.cert, HOST, "run")
        lego(binding, self.node.folder, self.node.cert, HOST, "revoke")
        record, = self.shop.rest["prod"].get("certificates")["certificates"]
        self.assertEqual((record["names"], "revoked_at" in record), ([HOST], True))

    def test_nonces_orders_accounts_and_keys_expire(self) -> None:
        with fake_clock(pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))) as set_day:
            self.start()
        brief = self.shop.rest["owner"].post(self.shop.path + "/keys",
                                             dict(environment="prod", name="brief", ttl_s=3600))
        bindings = [self.node.rest.using(token=key).post("certificates/acme", {})
                    for key in (self.shop.tokens["prod"], self.shop.tokens["prod"], brief["key"])]
        used, idle, ending = clients = [AcmeClient(b["directory"]) for b in bindings]
        for client, binding in zip(clients, bindings):
            self.assertEqual(client.register(binding).status, 201)
        used.obtain(HOST)
        order, nonce = used.order(HOST).headers["location"], used.nonce()
        set_day(1)
        check_problem(used.post(order), 404, "malformed", "expired")
        check_problem(used.post(used.kid, nonce=nonce), 400, "badNonce")
        check_problem(ending.order(HOST), 400, "accountDoesNotExist", "brief")
        set_day(93)
        check_problem(idle.order(HOST), 400, "accountDoesNotExist")
        self.assertEqual(used.order(HOST).status, 201)
