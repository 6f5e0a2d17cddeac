"""`confman run --certificate`, `confman certificate` and `confman pki`."""
import json
import os
import pathlib
import ssl
import subprocess
import sys
from typing import Any

from lib.certificate_runs import SECONDS, RunCase, handshake
from lib.clock import fake_clock
from lib.node import free_port
from lib.pki import Openssl

# It loads its files at the start and on SIGHUP, unless the file "broken" exists.
SERVER = """
import os, signal, socket, ssl, sys
def load(*_):
    global context
    if not (_ and os.path.exists("broken")):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(os.environ["CONFMAN_CERTIFICATE_FILE"],
                                os.environ["CONFMAN_CERTIFICATE_KEY_FILE"])
signal.signal(signal.SIGHUP, load)
load()
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    try:
        context.wrap_socket(listener.accept()[0], server_side=True).close()
    except OSError:
        pass
"""
HUP = ("--on-change", "signal:HUP")
SHORT = ("--certificate-ttl", "40")  # Its CRL is read every two seconds.


class Case(RunCase):
    def server(self) -> tuple[str, ...]:
        return "--", os.path.realpath(sys.executable), "-SI", "-c", SERVER, str(self.port)

    def serve(self, *options: Any, **more: Any) -> subprocess.Popen[bytes]:
        return self.start("--certificate-port", self.port, *options, *self.server(), **more)

    def written(self) -> str:
        said = Openssl.run("x509", "-noout", "-serial", "-in", str(self.dir / "cert.pem"))
        return said.strip().lower().removeprefix("serial=")

    def servers_of(self, serial: str) -> list[Any]:
        return list(self.until(lambda: self.records()[serial]["served_by"], "a sighting"))


class RenewalTest(Case):
    def test_it_renews_with_a_new_key_and_proves_it(self) -> None:
        trust = self.trust()
        self.serve("--certificate-ttl", "6", *HUP)
        first = self.served(trust)
        key = (self.dir / "key.pem").read_text()
        second = self.served(trust, first)
        self.assertNotEqual((self.dir / "key.pem").read_text(), key)
        self.until(lambda: "serves certificate " + second in self.log.read_text(), "the proof")
        self.delivery("running")
        self.assertEqual({c["client"] for c in self.records().values()}, {self.name})

    def test_a_service_is_restarted_after_a_revocation(self) -> None:
        trust = self.trust()
        self.start(*SHORT, "--service", "shop", "--port", self.port, "--host", "127.0.0.1",
                   "--drain", "0", *self.server())
        first = self.served(trust)
        self.delivery("running")
        self.cli.must("certificate", "revoke", first)
        second = self.served(trust, first)
        self.assertEqual(self.servers_of(second)[0]["service"], "shop")
        self.delivery("running")

    def test_a_replaced_ca_is_taken_up_and_old_clients_still_connect(self) -> None:
        old_trust = self.trust()
        self.serve(*SHORT, *HUP)
        first = self.served(old_trust)
        self.admin.must("pki", "replace", self.name)
        second = self.served(old_trust, first)
        bundle = (self.dir / "trust.pem").read_text()
        self.assertEqual(bundle.count("BEGIN"), 2)
        new_root = self.root.get("pki/" + self.name)["certificate"]
        self.assertEqual(
            handshake(self.port, self.host, ssl.create_default_context(cadata=new_root)), second)

    def test_it_renews_with_a_wrong_clock_and_after_that_is_set_back(self) -> None:
        def renewals() -> int:
            return self.log.read_text().count(" expires ")

        with fake_clock(self.folder) as set_clock:
            set_clock(-1)
            self.start("--certificate-ttl", "2", "--on-change", "none", "--", "sleep", "600")
        self.until(lambda: renewals() >= 2, "a renewal")
        set_clock(-2)
        before = renewals()
        self.until(lambda: renewals() >= before + 2, "further renewals")


class BrokenReloadTest(Case):
    def test_it_is_named_until_the_reload_works_again(self) -> None:
        trust = self.trust()
        (self.folder / "broken").touch()
        process = self.serve(*SHORT, *HUP, "--map", self.name + "=")
        first = self.served(trust)
        self.delivery("running")
        self.cli.must("certificate", "revoke", first)
        self.delivery("needs_restart", "still serves certificate " + first)
        self.assertIn("still serves certificate " + first, self.log.read_text())
        self.assertEqual(self.servers_of(first)[0]["client"], self.name)
        self.assertRegex(self.cli.must("certificate", "list"),
                         first + ".*revoked.*still .*" + self.name)
        self.assertEqual(handshake(self.port, self.host, trust), first)

        # A change of configs is not blamed, which would roll it back.
        revision = self.delivery("needs_restart")["restart_revision"]
        self.shop.publish(dict(environment="prod", key="shop/" + self.name, value=1))
        self.until(lambda: self.delivery("needs_restart")["restart_revision"] > revision, "it")

        (self.folder / "broken").unlink()
        second = self.served(trust, first)
        self.delivery("running")
        self.servers_of(second)
        self.stop(process)
        self.assertEqual([c["served_by"] for c in self.records().values()], [[], []])

    def test_a_refused_renewal_shows_its_cause_until_it_works_again(self) -> None:
        self.serve("--certificate-ttl", "6", *HUP)
        self.delivery("running")
        self.admin.must("pki", "disallow", self.name, "--project", "shop", "-e", "prod")
        shown = self.delivery("needs_restart", "expired, and a restart would not renew it: ")
        cause = shown["restart"].partition("renew it: ")[2]
        self.assertTrue(cause and cause in self.log.read_text(), shown)
        self.assertIn(cause[:30], self.admin.must("deliveries", "--client", self.name))
        self.allow()
        self.delivery("running")

    def test_a_sidecar_repeats_a_failed_command_and_claims_no_sighting(self) -> None:
        self.start(*SHORT, "--on-change", "exec:test ! -e broken && cp -L tls/cert.pem loaded")
        loaded = self.folder / "loaded"
        self.until(loaded.exists, "the first reload")
        self.delivery("running")
        (self.folder / "broken").touch()
        self.cli.must("certificate", "revoke", self.written())
        self.delivery("needs_restart", "has failed")
        (self.folder / "broken").unlink()
        self.delivery("running")
        self.assertEqual(loaded.read_text(), (self.dir / "cert.pem").read_text())
        self.assertIn("nothing checks", self.log.read_text())
        self.assertEqual([c["served_by"] for c in self.records().values()], [[], []])


class StartTest(Case):
    args = ("--vault-listen", "127.0.0.1:%d" % free_port())

    def test_a_certificate_is_kept_for_the_same_options(self) -> None:
        for _ in range(3):
            self.cli.expect(7, *self.words("--", "sh", "-c", "exit 7"))
        first, = self.records()
        self.cli.must(*self.words("--once"))
        self.assertEqual(self.written(), first)
        self.cli.must("certificate", "revoke", first)
        self.cli.must(*self.words("--once"))
        other = self.words("--once", "--certificate-ttl", "1h", "--certificate-ca", self.name)
        self.cli.must(*other)
        (self.dir / "key.pem").write_text(Openssl(str(self.folder)).request("other")[1])
        self.cli.must(*other, "--file-mode", "%s/key.pem=0640" % self.dir)
        self.assertEqual(len(self.records()), 4)
        self.assertEqual({p.name: p.stat().st_mode & 0o777 for p in self.dir.glob("*.pem")},
                         {"key.pem": 0o640, "both.pem": 0o600, "cert.pem": 0o644,
                          "trust.pem": 0o644})

    def test_a_ca_with_a_slash_in_its_name(self) -> None:
        vault = self.node.vault_api.using(token=self.root.login("root"))
        vault.post("sys/remount", {"from": self.name, "to": "team/" + self.name})
        self.addCleanup(vault.ask, "DELETE", "sys/mounts/team/" + self.name)
        for _ in range(2):
            self.cli.must(*self.words("--once"))
        self.name = "team/" + self.name
        self.assertEqual(len(self.records()), 1)
        self.assertIn("slash",
                      self.cli.expect(1, "certificate", "acme", "--ca", self.name).stderr)

    def test_the_cron_job_of_the_manual_reloads_once_for_each_certificate(self) -> None:
        manual = pathlib.Path(__file__).parents[2] / "docs/secrets/certificates.md"
        line, = (x for x in manual.read_text().splitlines() if x.startswith("cmp "))

        def reloads(status: int = 0) -> bool:
            self.cli.must(*self.words("--once"))
            done = subprocess.run(["sh", "-c", "nginx() { echo; return %d; }; %s" % (status, line)],
                                  cwd=self.folder, capture_output=True, check=False)
            return bool(done.stdout)
        self.assertEqual([reloads(), reloads()], [True, False])
        self.cli.must("certificate", "revoke", self.written())
        self.assertEqual([reloads(1), reloads(), reloads()], [True, True, False])

    def test_it_starts_when_no_server_answers(self) -> None:
        trust, nobody = self.trust(), "127.0.0.1:%d" % free_port()
        self.assertEqual(self.serve("--timeout", "1", endpoint=nobody).wait(SECONDS), 3)
        self.cli.must(*self.words("--once"))
        self.serve("--timeout", "1", endpoint=nobody)
        self.assertEqual([self.served(trust)], list(self.records()))

    def test_it_is_not_running_before_a_handshake(self) -> None:
        self.start("--certificate-port", self.port, "--", "sh", "-c", "touch up; exec sleep 600")
        self.until((self.folder / "up").exists, "the program")
        self.assertIn("another confman", self.cli.expect(1, *self.words("--once")).stderr)
        self.delivery("silent")

    def test_refusals_start_nothing(self) -> None:
        program = ("--", "touch", str(self.folder / "up"))
        for status, says, words in (
                (1, "example.org", ("--certificate", "example.org")),
                (1, "lifetime", ("--certificate", self.host, "--certificate-ttl", "900d")),
                (2, "not a list", ("--certificate", "1.2.3")),
                (2, "not a list", ("--certificate", "")),
                (2, "65535", ("--certificate", self.host, "--certificate-port", "70000")),
                (2, "no effect", ())):
            with self.subTest(says):
                done = self.cli.expect(status, "run", "--certificate-dir", self.dir, *words,
                                       *program)
                self.assertIn(says, done.stderr)
        self.node.cli.expect(1, *self.words("--project", "shop", "-e", "prod", *program),
                             token=self.shop.tokens["viewer"])
        (self.dir / "key.pem").write_text("mine")
        self.assertIn("not written by confman", self.cli.expect(1, *self.words(*program)).stderr)
        self.assertFalse((self.folder / "up").exists() or self.records())


class CommandTest(Case):
    def test_issue_writes_a_private_key_and_a_chain_that_verifies(self) -> None:
        self.assertIn("/8, with wildcards", self.allow("--ips", "10.0.0.0/8", "--wildcards"))
        names = [self.host, "*.%s.svc" % self.name, "10.1.2.3"]
        words = ("certificate", "issue", ",".join(names), "--dir", self.dir, "--ttl", "1h")
        self.assertIn("would issue", self.cli.must(*words, "--dry-run"))
        self.assertFalse(self.dir.exists() or self.records())
        self.assertIn("no CA named none", self.cli.expect(1, *words, "--ca", "none").stderr)
        issued = json.loads(self.cli.must(*words, "--json"))
        self.assertEqual(issued["names"], names)
        self.assertEqual((self.dir / "key.pem").stat().st_mode & 0o777, 0o600)
        Openssl(str(self.folder)).handshake(dict(issued, key=(self.dir / "key.pem").read_text()),
                                            (self.dir / "trust.pem").read_text())
        owner = self.node.cli.using(token=self.shop.tokens["owner"])
        owner.must(*words, "--project", "shop", "--environment", "prod")
        self.assertIn(issued["serial"], owner.must("certificate", "list", "--project", "shop"))
        self.cli.expect(1, "pki", "disallow", self.name, "--project", "shop", "-e", "prod")
        self.admin.must("pki", "disallow", self.name, "--project", "shop", "-e", "prod")
        self.cli.expect(1, *words)
        self.assertIn("--force", self.admin.expect(1, "pki", "remove", self.name).stderr)
        self.admin.must("pki", "remove", self.name, "--force")

    def test_acme_prints_the_binding_of_the_key(self) -> None:
        said = self.cli.must("certificate", "acme", "--ca", self.name, "--environment", "prod")
        self.assertRegex(said, r"/%s/acme/directory\nkey ID +\S+\nHMAC key +\S+" % self.name)

    def test_an_intermediate_is_completed_and_replaced_by_an_import(self) -> None:
        openssl = Openssl(str(self.folder))
        own, self.name = openssl.root("own"), self.name + "-below"
        csr = self.admin.must("pki", "create", self.name, "--kind", "intermediate")
        self.assertTrue(csr.startswith("-----BEGIN CERTIFICATE REQUEST-----"), csr)
        self.assertIn(self.name + "\tpending", self.admin.must("pki", "list"))
        self.admin.must("pki", "import", self.name,
                        openssl.file(openssl.sign(csr, own, is_ca=True) + own[0]))
        self.allow()
        self.assertRegex(self.cli.must("pki", "show", self.name),
                         "(?s)intermediate.*shop in prod.*for 7d, at most 90d")
        self.cli.must("certificate", "issue", "a.%s.svc" % self.name, "--dir", self.dir)
        chain = pathlib.Path(self.dir, "cert.pem").read_text()
        self.assertEqual(openssl.verify(dict(certificate=chain, chain=chain), own[0]), "OK")
        self.assertTrue(self.admin.must("pki", "replace", self.name).startswith("-----BEGIN"))
        other = openssl.root("other")
        said = self.admin.must("pki", "import", self.name, openssl.file(other[0]), "--key-file",
                               "-", "--replace", stdin=other[1])
        self.assertIn("CN=other", said)
