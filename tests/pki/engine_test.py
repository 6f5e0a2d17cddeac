"""The CAs for projects, through confman's own API. Root only makes CAs and grants."""
import concurrent.futures
import contextlib
import json
import os
import pathlib
import select
import signal
import socket
import ssl
import struct
from collections.abc import Iterator
from typing import Any

from lib import backups
from lib.http_client import Http, Pending, RestClient, b64
from lib.node import Node, free_port, wait_until
from lib.pki import Openssl
from lib.projects import ProjectTest, Team
from lib.seal import make_key

SECONDS = 60
DAY_S = 86400


@contextlib.contextmanager
def paused(node: Node) -> Iterator[None]:
    """The server then finds all the requests at once."""
    node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


class Case(ProjectTest):
    """Each test has a CA of its own, with a grant of `*.NAME.svc` to shop's prod."""
    is_audited = True
    billing: Team
    openssl: Openssl
    key_file: str
    more_args: tuple[str, ...] = ()
    count = 0

    @classmethod
    def setUpClass(cls) -> None:
        cls.args = ("--vault-listen", "127.0.0.1:%d" % free_port(), *cls.more_args)
        super().setUpClass()
        cls.billing = Team(cls.root, "billing")
        cls.openssl = Openssl(cls.node.folder)
        cls.key_file = os.path.join(cls.node.folder, "seal.key")

    def setUp(self) -> None:
        Case.count += 1
        self.name = "ca%d" % Case.count
        self.path, self.host = "pki/" + self.name, "api.%s.svc" % self.name
        self.app = self.shop.rest["prod"]
        self.created = self.root.expect(201, "PUT", self.path, {}).json
        self.allow()

    def allow(self, ca: str = "", **fields: Any) -> Any:
        grant = dict(project="shop", environment="prod", names=["*.%s.svc" % self.name])
        return self.root.post("pki/%s/grants" % (ca or self.name), {**grant, **fields})

    def issue(self, client: RestClient | None = None, query: str = "", **fields: Any) -> Any:
        csr, key = self.openssl.request(self.host)
        answer = (client or self.app).expect(201, "POST", "certificates" + query,
                                             dict(fields, csr=csr))
        return dict(answer.json, key=key)

    def pem(self, what: str, node: Node | None = None) -> str:
        return (node or self.node).rest.expect(200, "GET", "%s/%s" % (self.path, what)).text

    def listed(self, client: RestClient, query: str = "") -> list[str]:
        return [c["serial"] for c in client.get("certificates" + query)["certificates"]
                if c.get("ca") == self.name]

    def stored(self, kind: str) -> int:
        key = "confman/pki/%s/%s" % (kind, self.name)
        body = dict(key=b64(key + "/"), range_end=b64(key + "0"), count_only=True)
        return int(self.root.post("/v3/kv/range", body).get("count", 0))

    def vault(self) -> Http:
        return self.node.vault_api.using(token=self.root.login("root"))


class IssueTest(Case):
    def test_a_key_gets_a_certificate_that_clients_accept(self) -> None:
        labelled = self.app.using(headers={"X-Confman-Client": "web; instance=web-1"})
        issued = self.issue(labelled)
        self.assertEqual(self.openssl.verify(issued, self.pem("trust"), self.pem("crl")), "OK")
        self.openssl.handshake(issued, issued["trust"])
        serial = self.openssl.run("x509", "-noout", "-serial", text=issued["certificate"])
        self.assertEqual(serial.strip().lower(), "serial=" + issued["serial"])
        record, = (c for c in self.app.get("certificates")["certificates"] if c["ca"] == self.name)
        self.assertEqual([record[f] for f in ("names", "project", "environment", "client",
                                              "instance")],
                         [[self.host], "shop", "prod", "web", "web-1"])
        self.assertIn("shop--", record["user"])

    def test_the_ca_that_permits_the_names_says_why_it_refuses(self) -> None:
        for other in "a-" + self.name, "z-" + self.name:
            self.root.put("pki/" + other, {})
            self.addCleanup(self.root.delete, "pki/" + other)
            self.allow(other, names=["other.example.com"])
        body = dict(csr=self.openssl.request(self.host)[0], ttl_s=900 * DAY_S)
        self.assertIn("lifetime", self.app.expect(422, "POST", "certificates", body).text)
        self.root.put(self.path, dict(replace=True, ttl_s=3 * DAY_S - 60))
        for names, days, says in (
                ((self.host,), 100, "100d is too long; ask for at most 90d"),
                ((self.host,), 5, "5d would outlive its CA, which expires in 2d23h;"),
                ((self.host, "DNS:other.example.com"), 1,
                 "%s belongs to the CA %s, and other.example.com to " % (self.host, self.name)),
                ((self.host, "DNS:other.example.com,DNS:x.org"), 1, "x.org"),
                (("other.example.com", "DNS:%s,IP:10.0.0.1" % self.host), 1, "10.0.0.1")):
            body = dict(csr=self.openssl.request(*names)[0], ttl_s=days * DAY_S)
            self.assertIn(says, self.refused(422, "certificate_refused", self.app, "POST",
                                             "certificates", body))

    def test_a_name_is_listed_once_in_lower_case(self) -> None:
        csr = self.openssl.request(self.host.upper(), "DNS:" + self.host.title())[0]
        self.assertEqual(self.app.post("certificates", dict(csr=csr))["names"], [self.host])

    def test_what_the_grant_does_not_permit_is_refused(self) -> None:
        self.allow(ips=["10.0.0.0/8"], max_ttl_s=10 * DAY_S)
        self.allow(environment="dev", names=["dev.example.com"])
        self.allow(project="billing", names=["billing.example.com"])
        request, good = self.openssl.request, self.openssl.request(self.host, "IP:10.1.2.3")[0]
        lines = good.splitlines(True)
        forged = "".join(lines[:-3] + [lines[-3].swapcase()] + lines[-2:])
        more: Any
        for csr, more, status, code, says in (
                (request("example.org")[0], {}, 422, "certificate_refused", "example.org"),
                (request(self.host, "DNS:x.org")[0], {}, 422, "certificate_refused", "x.org"),
                (request("dev.example.com")[0], {}, 422, "certificate_refused", "dev.example"),
                (request("billing.example.com")[0], {}, 422, "certificate_refused", "billing"),
                (request("*.%s.svc" % self.name)[0], {}, 422, "certificate_refused", "wildcard"),
                (request(self.host, "IP:11.0.0.1")[0], {}, 422, "certificate_refused", "11.0.0.1"),
                (good, dict(ttl_s=11 * DAY_S), 422, "certificate_refused", "lifetime"),
                (request(self.host, key=("rsa:1024",))[0], {}, 400, "csr_invalid", "2048"),
                ("nonsense", {}, 400, "csr_invalid", "PEM"), ("", {}, 400, "csr_invalid", "PEM"),
                (forged, {}, 400, "csr_invalid", ""),
                (good, dict(names=["a"]), 400, "bad_request", "names is not a field"),
                (good, dict(ttl_s="1h"), 400, "bad_request", "ttl_s must be")):
            with self.subTest(code=code, says=says):
                self.assertIn(says, self.refused(status, code, self.app, "POST", "certificates",
                                                 dict(more, csr=csr, ca=self.name)))
        self.assertEqual(self.stored("cert"), 0)
        self.assertEqual(self.app.post("certificates", dict(csr=good))["names"],
                         [self.host, "10.1.2.3"])

    def test_who_may_issue_revoke_and_list(self) -> None:
        body = dict(csr=self.openssl.request(self.host)[0])
        path, serial = "certificates?project=shop&environment=prod", self.issue()["serial"]
        callers = {**self.shop.rest, **{"billing " + k: v for k, v in self.billing.rest.items()}}
        for who, client in callers.items():
            with self.subTest(who=who):
                may = who in ("approver", "owner", "prod")
                client.expect(201 if may else 403, "POST", path, body)
                client.expect(200 if may else 403, "POST", "certificates/%s/revoke" % serial)
                sees = who in self.shop.rest and who not in ("dev", "staging")
                self.assertEqual(serial in self.listed(client), sees)
                self.assertEqual(self.name in [c["name"] for c in client.get("pki")["cas"]], sees)
                client.expect(200 if sees else 404, "GET", self.path)
                client.expect(403, "PUT", self.path, dict(replace=True))
                client.expect(403, "POST", self.path + "/grants", dict(project="shop"))
                client.expect(403, "DELETE", self.path + "?force=true")
        self.node.rest.expect(401, "POST", path, body)
        self.assertIn("confman pki allow", self.refused(403, "no_grant", self.shop.rest["staging"],
                                                        "POST", "certificates", body))
        self.assertEqual(len(self.listed(self.root)), 4)
        self.assertEqual(self.listed(self.root, "?project=shop&environment=dev"), [])

    def test_the_names_choose_the_ca(self) -> None:
        other = self.name + "-b"
        self.root.put("pki/" + other, {})
        self.allow(other, names=["other.example.com"])
        self.assertEqual(self.issue()["ca"], self.name)
        self.allow(other)
        body = dict(csr=self.openssl.request(self.host)[0])
        self.assertIn("both", self.refused(400, "bad_request", self.app, "POST", "certificates",
                                           body))
        self.assertEqual(self.issue(ca=other)["ca"], other)

    def test_a_certificate_does_not_outlive_its_ca(self) -> None:
        ends = self.root.put(self.path, dict(replace=True, ttl_s=3600))["expires"]
        body = dict(csr=self.openssl.request(self.host)[0], ca=self.name, ttl_s=7200)
        self.refused(422, "certificate_refused", self.app, "POST", "certificates", body)
        self.assertLess(self.issue(ttl_s=600)["expires"], ends)
        issued = self.issue()
        self.assertEqual(issued["expires"], ends)
        self.openssl.handshake(issued, issued["trust"])
        vault = self.vault()
        vault.post(self.name + "/roles/plain", dict(allow_any_name=True, key_type="ec"))
        self.assertIn("outlive", vault.expect(400, "POST", self.name + "/issue/plain",
                                              dict(common_name=self.host)).text)

    def test_records_are_limited_and_expire(self) -> None:
        self.allow(environment="dev")
        self.root.post("settings", dict(settings={"certificates-max": 2}))
        self.addCleanup(self.root.post, "settings", dict(settings={"certificates-max": None}))
        self.issue()
        self.issue(ttl_s=2)
        body = dict(csr=self.openssl.request(self.host)[0])
        self.refused(409, "certificates_too_many", self.app, "POST", "certificates", body)
        self.issue(self.shop.rest["dev"])
        old = "confman/pki/revoked/%s/shop--prod/01" % self.name
        self.root.post("/v3/kv/put", dict(key=b64(old), value=b64("5000 4000 x")))
        wait_until(lambda: (self.stored("cert"), self.stored("revoked")) == (2, 0), SECONDS,
                   "the expired records are gone")
        self.issue()

    def test_a_withdrawn_grant_stops_requests_that_are_under_way(self) -> None:
        body = dict(csr=self.openssl.request(self.host)[0], ca=self.name)

        def ask() -> None:
            while (answer := self.app.ask("POST", "certificates", body)).status == 201:
                pass
            self.assertEqual(answer.json["code"], "no_grant")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            askers = [pool.submit(ask) for _ in range(8)]
            wait_until(lambda: self.stored("cert") > 20, SECONDS, "certificates are issued")
            self.root.delete(self.path + "/grants?project=shop&environment=prod")
            at_withdrawal = self.stored("cert")
        self.assertEqual([a.result() for a in askers], [None] * 8)
        self.assertEqual(self.stored("cert"), at_withdrawal)

    def test_dry_runs_change_nothing(self) -> None:
        serial, before = self.issue()["serial"], self.root.get("pki")
        csr = self.openssl.request(self.host)[0]
        for client, method, path, body in (
                (self.root, "PUT", "pki/dry", {}),
                (self.root, "PUT", self.path, dict(replace=True)),
                (self.root, "DELETE", self.path + "?force=true", None),
                (self.app, "POST", "certificates", dict(csr=csr)),
                (self.app, "POST", "certificates/%s/revoke" % serial, None)):
            self.assertNotIn("BEGIN", client.expect(200, method, "/dry-run/v1/" + path, body).text)
        self.assertEqual((self.root.get("pki"), self.stored("cert"), self.stored("revoked")),
                         (before, 1, 0))

    def test_the_timeline_and_the_audit_log(self) -> None:
        serial = self.issue()["serial"]
        self.app.post("certificates/%s/revoke" % serial)

        def events(client: RestClient, query: str = "") -> list[tuple[str, str]]:
            return [(e["kind"], e["action"]) for item in client.get("timeline" + query)["items"]
                    for e in item["changes"]
                    if self.name in (e.get("name"), e.get("about", "")[3:])]
        self.assertEqual(events(self.root),
                         [("certificate", "revoked"), ("ca role", "created"), ("ca", "created")])
        self.assertEqual(events(self.shop.rest["viewer"]), events(self.root)[:2])
        self.assertEqual(events(self.root, "?project=shop"), events(self.root)[:2])
        self.assertEqual(events(self.billing.rest["owner"]), [])
        owner, other = self.shop.rest["owner"], self.host + ".org"
        body = dict(csr=self.openssl.request(self.host, "DNS:" + other)[0])
        self.app.expect(422, "POST", "certificates", body)
        self.vault().expect(400, "POST", self.name + "/sign/shop--prod", body)
        self.shop.rest["viewer"].expect(403, "POST", "certificates/%s/revoke" % serial)

        def audited(client: RestClient, query: str) -> list[Any]:
            return list(client.get("audit?%s&prefix=%s" % (query, self.host))["items"])
        wait_until(lambda: len(audited(owner, "project=shop")) == 5, SECONDS, "all are audited")
        records = audited(owner, "project=shop")
        self.assertCountEqual([(r["action"], r["result"] == "ok", r["names"]) for r in records], [
            ("certificate.issue", True, [self.host]), ("certificate.revoke", True, [self.host]),
            *[("certificate.issue", False, [self.host, other])] * 2,
            ("certificate.revoke", False, [self.host])])
        said = " certificate %s/shop--prod/%s in prod for %s" % (self.name, serial, self.host)
        self.assertCountEqual([r["summary"].split(" ", 1)[1] for r in records
                               if r["result"] == "ok"], ["issued" + said, "revoked" + said])
        self.assertEqual(audited(self.billing.rest["owner"], "project=billing"), [])


class CaTest(Case):
    def test_handshakes_work_across_a_replacement(self) -> None:
        old, old_trust = self.issue(), self.pem("trust")
        self.refused(409, "ca_exists", self.root, "PUT", self.path, {})
        replaced = self.root.put(self.path, dict(replace=True, key_type="rsa"))
        self.assertEqual([f["subject"] for f in replaced["former"]], [self.created["subject"]])
        new, both = self.issue(), self.pem("trust")
        for issued, trust in ((old, old_trust), (old, both), (new, old_trust), (new, both),
                              (new, replaced["certificate"])):
            self.openssl.handshake(issued, trust)
        with self.assertRaises(ssl.SSLCertVerificationError):
            self.openssl.handshake(old, replaced["certificate"])
        self.root.put(self.path, dict(replace=True))
        self.openssl.handshake(self.issue(), old_trust)
        self.app.post("certificates/%s/revoke" % old["serial"])
        self.assertIn("revoked", self.openssl.verify(old, both, self.pem("crl")))
        self.assertEqual(self.openssl.verify(new, both, self.pem("crl")), "OK")

    def test_a_former_issuer_goes_with_its_last_certificate(self) -> None:
        old = self.issue(ttl_s=2)
        root = self.root.put(self.path, dict(replace=True))["certificate"]
        wait_until(lambda: self.pem("trust") == root, SECONDS, "the old root is gone")
        self.assertIn("expired", self.openssl.verify(old, old["trust"]))
        self.openssl.handshake(self.issue(), old["trust"])

    def test_a_new_root_may_have_the_old_subject(self) -> None:
        self.root.put(self.path, dict(replace=True, common_name="same"))
        old = self.issue()
        self.root.put(self.path, dict(replace=True, common_name="same"))
        new = self.issue()
        for issued, trust in ((new, old["trust"]), (old, new["trust"]), (new, new["trust"])):
            self.openssl.handshake(issued, trust)
        self.app.post("certificates/%s/revoke" % old["serial"])
        self.assertIn("revoked", self.openssl.verify(old, new["trust"], self.pem("crl")))
        self.assertEqual(self.openssl.verify(new, new["trust"], self.pem("crl")), "OK")
        self.assertIn("confman pki", self.openssl.run("x509", "-text", text=new["chain"]))

    def test_a_new_certificate_for_the_same_key(self) -> None:
        certificate, key = self.openssl.root("mine")
        self.root.put(self.path, dict(certificate=certificate, key=key, replace=True))
        old = self.issue()

        def again(name: str, *more: str) -> Any:
            made = self.openssl.run("req", "-x509", "-key", self.openssl.file(key), "-subj",
                                    "/CN=" + name, "-days", "60", "-addext",
                                    "keyUsage=keyCertSign,cRLSign", *more)
            return dict(certificate=made, key=key, replace=True)
        self.root.put(self.path, again("mine"))
        self.openssl.handshake(old, self.pem("trust"))
        for trust in (self.created["certificate"], certificate, self.pem("trust")):
            self.openssl.handshake(self.issue(), trust)
        company = self.openssl.root("company")
        below = again("mine", "-CA", self.openssl.file(company[0]), "-CAkey",
                      self.openssl.file(company[1]))
        below["certificate"] += company[0]
        for body in (again("renamed"), below):
            self.assertIn("new key", self.refused(409, "ca_in_use", self.root, "PUT", self.path,
                                                  body))

    def test_a_new_root_keeps_the_name_constraints(self) -> None:
        _, key = self.openssl.root("unused")
        narrow = self.openssl.run("req", "-x509", "-key", self.openssl.file(key), "-subj",
                                  "/CN=narrow", "-days", "60", "-addext",
                                  "keyUsage=keyCertSign,cRLSign", "-addext",
                                  "nameConstraints=critical,permitted;DNS:" + self.host)
        self.root.put(self.path, dict(certificate=narrow, key=key, replace=True))
        new = self.root.put(self.path, dict(replace=True))["certificate"]
        self.openssl.handshake(self.issue(), new)
        self.assertIn("name constraints", self.refused(
            422, "certificate_refused", self.app, "POST", "certificates",
            dict(csr=self.openssl.request("other.%s.svc" % self.name)[0], ca=self.name)))

    def test_a_replacement_that_cuts_off_clients_needs_force(self) -> None:
        company = self.openssl.root("company")
        self.issue()
        csr = self.root.put(self.path, dict(replace=True, kind="intermediate"))["csr"]
        body = dict(certificate=self.openssl.sign(csr, company, is_ca=True) + company[0])
        self.assertIn("--force", self.refused(409, "ca_in_use", self.root, "PUT", self.path, body))
        self.openssl.handshake(self.issue(), self.created["certificate"])
        self.root.put(self.path + "?force=true", body)
        self.openssl.handshake(self.issue(), company[0])

    def test_the_limits_of_issuers_and_of_a_record(self) -> None:
        first = self.issue()
        for _ in range(7):
            self.root.put(self.path, dict(replace=True))
        self.assertIn("7 former", self.refused(409, "ca_in_use", self.root, "PUT", self.path,
                                               dict(replace=True)))
        self.openssl.handshake(self.issue(), first["trust"])
        self.assertEqual(self.pem("crl").count("BEGIN"), 8)
        names = ["DNS:n%d.%s" % (i, ("x" * 55 + ".") * 4 + self.host) for i in range(99)]
        self.assertIn("16 KiB", self.refused(
            422, "certificate_refused", self.app, "POST", "certificates",
            dict(csr=self.openssl.request(self.host, *names)[0], ca=self.name)))
        self.assertEqual(self.stored("cert"), 2)

    def test_the_longest_chain_of_large_keys_fits(self) -> None:
        key = self.openssl.run("genrsa", "-primes", "4", "4096")
        path, chain = self.openssl.file(key), list[str]()
        for depth in range(11):
            above = ("-CA", self.openssl.file(chain[0]), "-CAkey", path) if chain else ()
            chain.insert(0, self.openssl.run("req", "-x509", "-key", path, "-subj",
                                             "/CN=level %d" % depth, "-days", "20", "-addext",
                                             "keyUsage=keyCertSign,cRLSign", *above))
        self.assertIn("at most 10", self.refused(
            422, "ca_invalid", self.root, "PUT", self.path,
            dict(certificate="".join(chain), key=key, replace=True)))
        self.root.put(self.path, dict(certificate="".join(chain[1:]), key=key, replace=True))
        csr = self.openssl.run("req", "-new", "-key", path, "-subj", "/CN=" + self.host)
        issued = self.app.post("certificates", dict(csr=csr))
        self.openssl.handshake(dict(issued, key=key), chain[-1])

    def test_requests_for_a_crl_share_one_job(self) -> None:
        issued = self.issue()
        self.app.post("certificates/%s/revoke" % issued["serial"])
        with paused(self.node):
            pending = [self.node.rest.send("GET", self.path + "/crl") for _ in range(120)]
        answers = [p.read() for p in pending]
        self.assertEqual({a.status for a in answers}, {200})
        crls = {a.text for a in answers}    # Each signature with an EC key is different.
        self.assertEqual(len(crls), 1)
        self.assertIn("revoked", self.openssl.verify(issued, issued["trust"], crls.pop()))

    def test_a_full_queue_refuses_and_a_stop_ends_it(self) -> None:
        node = Node(args=["--seal-key-file", self.key_file])
        self.addCleanup(node.close)
        node.start()
        node.rest.put("pki/first", {})
        with paused(node):
            pending = [node.rest.send("PUT", "pki/slow%d" % i, dict(key_type="rsa"))
                       for i in range(200)]

        def is_refused(p: Pending) -> bool:
            has_answer = p.answer or select.select([p.connection.sock], [], [], 0)[0]
            return bool(has_answer) and p.read().json.get("code") == "overloaded"
        wait_until(lambda: any(map(is_refused, pending)), SECONDS, "the queue is full")
        self.assertGreater(node.rest.metric("confman_pki_jobs_full_total"), 0)
        for p in pending:   # A reset ends the calls before their jobs have run.
            if not p.answer:
                p.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER,
                                             struct.pack("ii", 1, 0))
            p.close()
        wait_until(lambda: node.rest.ask("PUT", "pki/last", {}).status == 201, SECONDS,
                   "the queue has room")
        self.assertEqual(node.stop(), 0)

    def test_an_import_does_not_bring_a_removed_ca_back(self) -> None:
        vault, mount = self.vault(), "sys/mounts/" + self.name
        vault.post("sys/import-records", dict(path=mount, fingerprint="1"))
        self.root.delete(self.path)
        self.assertEqual(vault.get("sys/import-records")["data"][mount], "deleted")

    def test_a_grant_that_was_left_behind_is_not_inherited(self) -> None:
        role = self.root.post("/v3/kv/range", dict(
            key=b64("confman/pki/role/%s/shop--prod" % self.name)))["kvs"][0]["value"]
        project = "projects/heir"
        for environment, method, path, body in (
                ("dev", "PUT", project, dict(environments=["dev"])),
                ("prod", "PUT", project, dict(environments=["dev", "prod"])),
                ("qa", "POST", project + "/environments", dict(name="qa", parent="dev"))):
            key = "confman/pki/role/%s/heir--%s" % (self.name, environment)
            self.root.post("/v3/kv/put", dict(key=b64(key), value=role))
            self.root.must(method, path, body)
            self.assertEqual(self.stored("role"), 1)
        self.allow(project="heir")
        self.root.put(project, dict(environments=["dev", "prod", "staging"]))
        self.assertEqual(self.stored("role"), 2)

    def test_an_intermediate(self) -> None:
        company = self.openssl.root("company")
        self.root.delete(self.path)
        pending = self.root.put(self.path, dict(kind="intermediate"))
        self.assertEqual(pending["kind"], "pending")
        self.allow()
        self.refused(409, "ca_not_ready", self.app, "POST", "certificates",
                     dict(csr=self.openssl.request(self.host)[0], ca=self.name))
        self.refused(422, "ca_invalid", self.root, "PUT", self.path, dict(certificate=company[0]))
        signed = self.openssl.sign(pending["csr"], company, is_ca=True)
        done = self.root.put(self.path, dict(certificate=signed + company[0]))
        self.assertEqual((done["kind"], done.get("csr")), ("intermediate", None))
        self.assertEqual(self.pem("trust"), company[0])
        self.openssl.handshake(self.issue(), company[0])
        self.refused(400, "bad_request", self.root, "PUT", self.path, dict(replace=True, ttl_s=60))
        csr = self.root.put(self.path, dict(replace=True))["csr"]
        self.assertEqual(self.issue()["chain"], signed)
        signed = self.openssl.sign(csr, company, is_ca=True)
        self.root.put(self.path, dict(certificate=signed + company[0]))
        self.assertEqual(self.issue()["chain"], signed)

    def test_an_import_says_what_it_lacks(self) -> None:
        company = self.openssl.root("company")
        csr, key = self.openssl.request("middle")
        middle = self.openssl.sign(csr, company, is_ca=True)
        csr, own_key = self.openssl.request("own")
        own = self.openssl.sign(csr, (middle, key), is_ca=True)
        for chain, missing in (own, "middle"), (own + company[0], "middle"), (own + middle, "comp"):
            self.assertIn('lacks its issuer "CN=' + missing, self.refused(
                422, "ca_invalid", self.root, "PUT", "pki/new",
                dict(certificate=chain, key=own_key)))
        whole = dict(certificate=own + middle + company[0])
        self.assertIn("--key-file", self.refused(404, "ca_not_found", self.root, "PUT", "pki/new",
                                                 whole))
        self.assertIn("--key-file and --replace",
                      self.refused(422, "ca_invalid", self.root, "PUT", self.path, whole))
        self.assertIn("import --replace", self.refused(409, "ca_exists", self.root, "PUT",
                                                       self.path, dict(whole, key=own_key)))
        self.root.put(self.path, dict(whole, key=own_key, replace=True))
        self.assertIn("csr", self.root.put(self.path, dict(replace=True)))
        self.assertEqual(self.openssl.verify(self.issue(), company[0]), "OK")
        self.assertEqual(self.root.put(self.path, dict(replace=True, kind="root"))["kind"], "root")

    def test_an_imported_key_is_stored_and_shown_nowhere(self) -> None:
        certificate, key = self.openssl.root("imported")
        self.refused(422, "ca_invalid", self.root, "PUT", "pki/wrong",
                     dict(certificate=certificate, key=self.openssl.root("other")[1]))
        self.root.expect(404, "GET", "pki/wrong")
        shown = self.root.put(self.path, dict(certificate=certificate, key=key, replace=True))
        self.openssl.handshake(self.issue(), certificate)
        files = [*pathlib.Path(self.node.data).rglob("*"), pathlib.Path(self.node.log_path),
                 pathlib.Path(self.node.folder, "audit.log")]
        for text in (json.dumps(shown).encode(), *(f.read_bytes() for f in files if f.is_file())):
            self.assertNotIn(key.splitlines()[2].encode(), text)

    def test_sealing_and_new_seal_keys(self) -> None:
        self.issue()
        self.root.post("seal/seal", {})
        try:
            self.refused(503, "sealed", self.app, "POST", "certificates",
                         dict(csr=self.openssl.request(self.host)[0], ca=self.name))
            self.node.rest.expect(503, "GET", self.path + "/crl")
            self.assertEqual(self.pem("trust"), self.created["certificate"])
        finally:
            self.root.post("seal/unseal", {})
        self.root.post("seal/rotate", {})
        self.root.put(self.path + "-b", {})     # It empties the cache of signers.
        self.openssl.handshake(self.issue(), self.created["certificate"])

    def test_a_revocation_survives_a_restore_and_a_new_key_file(self) -> None:
        revoked, kept, before = self.issue(), self.issue(), self.pem("crl")
        colons = ":".join(revoked["serial"][i:i + 2] for i in range(0, len(revoked["serial"]), 2))
        self.assertIn("revoked_at", self.app.post("certificates/%s/revoke" % colons.upper()))
        self.assertGreater(*map(self.openssl.crl_number, (self.pem("crl"), before)))
        backup = backups.save(self.node, "backup", "--user", "root:pw")
        self.assertRegex(backups.confman("snapshot", "verify", backup, "--seal-key-file",
                                         self.key_file), "pki_ca_keys +[1-9]")
        copy = Node(args=["--seal-key-file", self.key_file])
        self.addCleanup(copy.close)
        backups.confman("snapshot", "restore", backup, "--data-dir", copy.data)
        new_key = make_key(copy.folder)
        old_key = self.key_file
        for keys in ([old_key], [new_key, "--seal-key-file-previous", old_key], [new_key]):
            copy.args = ["--seal-key-file", *keys]
            copy.start()
            for node in (self.node, copy):
                crl = self.pem("crl", node)
                self.assertIn("revoked", self.openssl.verify(revoked, kept["trust"], crl))
                self.assertEqual(self.openssl.verify(kept, kept["trust"], crl), "OK")
            self.issue(copy.rest.using(token=self.shop.tokens["prod"]))
            root = copy.rest.using(token=copy.rest.login("root"))
            root.put("secrets/written", dict(data=dict(a="b")))     # It takes up the new key file.
            copy.stop()

    def test_removing_a_ca_needs_force_and_leaves_nothing(self) -> None:
        serial = self.issue()["serial"]
        self.app.post("certificates/%s/revoke" % serial)
        self.refused(409, "ca_in_use", self.root, "DELETE", self.path)
        self.root.delete(self.path + "?force=true")
        self.assertEqual(self.root.put(self.path, {})["grants"], [])
        self.assertEqual(self.listed(self.root), [])
        wait_until(lambda: not any(map(self.stored, ("cert", "revoked", "role"))), SECONDS,
                   "its records are gone")

    def test_a_ca_is_a_vault_mount(self) -> None:
        vault, issued = self.vault(), self.issue()
        self.assertEqual(vault.get("sys/mounts")["data"][self.name + "/"]["type"], "pki")
        vault.post("sys/mounts/kv-" + self.name, dict(type="kv"))
        for taken in ("shop", "kv-" + self.name):
            self.refused(409, "ca_exists", self.root, "PUT", "pki/" + taken, {})
        for bad in ("sys", "secret", "a/b", "A"):
            self.refused(400, "bad_request", self.root, "PUT", "pki/" + bad, {})
        self.root.expect(409, "PUT", "projects/" + self.name, dict(environments=["prod"]))
        vault.expect(400, "POST", "sys/mounts/shop", dict(type="pki"))
        vault.post("sys/remount", {"from": self.name, "to": "moved/" + self.name})
        self.assertEqual((self.issue()["ca"], self.issue()["trust"]),
                         ("moved/" + self.name, issued["trust"]))
        self.assertNotEqual(self.root.put(self.path, {})["certificate"], issued["trust"])
        vault.delete("sys/mounts/moved/" + self.name)
        wait_until(lambda: not self.stored("cert") + self.stored("role"), SECONDS, "it is empty")
        vault.post("sys/mounts/new-" + self.name, dict(type="pki"))
        self.assertEqual(self.root.get("pki/new-" + self.name)["kind"], "pending")
        self.assertEqual(self.root.put("pki/new-" + self.name, {})["kind"], "root")

    def test_grants_go_with_their_environment_or_project(self) -> None:
        project = "projects/brief"
        self.root.put(project, dict(environments=["dev", "prod"]))
        self.root.post(project + "/environments", dict(name="qa", parent="dev"))
        self.refused(400, "unknown_environment", self.root, "POST", self.path + "/grants",
                     dict(project="brief", environment="staging", names=["a.example.com"]))
        for environment in ("dev", "prod", "qa"):
            self.allow(project="brief", environment=environment)
        key = self.root.post(project + "/keys", dict(environment="qa"))["key"]
        self.assertEqual(self.issue(self.root.using(token=key))["environment"], "qa")

        def granted() -> list[str]:
            return [g["environment"] for g in self.root.get(self.path)["grants"]
                    if g["project"] == "brief"]
        self.root.delete(project + "/environments?name=qa&force=true")
        self.assertEqual(granted(), ["dev", "prod"])
        self.root.put(project + "?force=true", dict(environments=["prod"]))
        self.assertEqual(granted(), ["prod"])
        self.root.delete(project)
        self.assertEqual((granted(), self.stored("role")), ([], 1))

    def test_damaged_records_harm_nothing_else(self) -> None:
        for key in ("cert/%s/shop--prod/01", "cert/%s/x", "role/%s/shop--dev", "revoked/%s/x"):
            self.root.post("/v3/kv/put", dict(key=b64("confman/pki/" + key % self.name),
                                              value=b64("99999999999999 \1\2")))
        issued = self.issue()
        self.assertEqual(self.listed(self.root), [issued["serial"]])
        self.assertEqual(len(self.root.get(self.path)["grants"]), 1)
        self.app.post("certificates/%s/revoke" % issued["serial"])
        self.assertIn("revoked", self.openssl.verify(issued, issued["trust"], self.pem("crl")))


class SeparationTest(Case):
    """The operator points the server's own trust at a CA that also issues for projects."""

    def test_its_certificates_are_neither_users_nor_members(self) -> None:
        company = self.openssl.root("company")
        self.root.put(self.path, dict(certificate=company[0], key=company[1], replace=True))
        self.allow(names=["root", "localhost"], ips=["127.0.0.1"])
        csr, key = self.openssl.request("root", "DNS:localhost", "IP:127.0.0.1")
        ours = self.openssl.file(self.app.post("certificates", dict(csr=csr))["certificate"] + key)
        theirs = self.openssl.file(self.openssl.sign(csr, company) + key)
        trusted = self.openssl.file(company[0])
        node = Node(args=["--seal-key-file", self.key_file])
        self.addCleanup(node.close)
        peer, secure = "https://127.0.0.1:%d" % node.peer_port, free_port()
        node.args += ["--listen", "http://%s,https://127.0.0.1:%d" % (node.endpoint, secure),
                      "--cert-file", theirs, "--key-file", theirs, "--trusted-ca-file", trusted,
                      "--client-cert-auth", "--peer-cert-file", theirs, "--peer-key-file", theirs,
                      "--peer-trusted-ca-file", trusted, "--listen-peers", peer,
                      "--advertise-peer", peer]
        node.start()
        for port in (secure, node.peer_port):
            for certificate, is_accepted in ((theirs, True), (ours, False)):
                said = self.openssl.run("s_client", "-tls1_2", "-connect", "127.0.0.1:%d" % port,
                                        "-CAfile", trusted, "-cert", certificate, check=False)
                self.assertEqual("alert" not in said, is_accepted, said)
        csr, key = self.openssl.request("below")
        for certificate, its_key in (company, (self.openssl.sign(csr, company, True), key)):
            self.assertIn("separate CA", self.refused(422, "ca_invalid", node.rest, "PUT", "pki/x",
                                                      dict(certificate=certificate, key=its_key)))

    def test_its_certificates_are_no_mesh_services(self) -> None:
        mesh = self.root.post("mesh/init", dict(domain="mesh.test", export_root=True))
        its_root = dict(certificate=self.root.get("mesh/trust")["roots"], key=mesh["root_key"])
        self.assertIn("separate CA", self.refused(422, "ca_invalid", self.root, "PUT", "pki/x",
                                                  its_root))
        uri = "spiffe://mesh.test/ns/default/svc/web"
        self.allow(names=[self.host, uri])
        csr, key = self.openssl.request(self.host, "URI:" + uri)
        chain = self.app.post("certificates", dict(csr=csr, ca=self.name))["certificate"]
        signature = os.path.join(self.node.folder, "signature")
        self.openssl.run("dgst", "-sha256", "-sign", self.openssl.file(key), "-out", signature,
                         text=csr)
        old = dict(chain=chain, signature=b64(pathlib.Path(signature).read_bytes()))
        refusal = self.node.rest.ask("POST", "mesh/certificate",
                                     dict(service="web", csr=csr, old=old)).json
        self.assertEqual(refusal["code"], "mesh_proof", refusal)
