"""certbot, lego and Caddy against three members, with the leader killed in between. HAProxy ends
TLS, and sends each request to another member."""
import pathlib
import shutil
import socket
import ssl
import subprocess
import tempfile
import unittest

from cryptography import x509

from lib.acme import lego, run_client
from lib.cluster import Cluster, Member
from lib.http_client import RestClient
from lib.node import free_port, make_certificate, wait_until
from lib.pki import Openssl
from lib.projects import Team, enable_auth
from lib.seal import make_key

SECONDS = 120
HAPROXY = """
defaults
  mode http
  timeout connect 5s
  timeout client 60s
  timeout server 60s
  retries 3
  option redispatch 1
listen confman
  bind 127.0.0.1:%d ssl crt %s
  http-request set-header X-Forwarded-Proto https
  balance roundrobin
"""
CADDY = """{
  admin off
  auto_https disable_redirects
  skip_install_trust
  renew_interval 1s
  http_port %(http_port)d
}
%(name)s:%(port)d {
  bind 127.0.0.1
  tls {
    issuer acme {
      dir %(directory)s
      test_dir %(directory)s
      eab %(key_id)s %(hmac_key)s
      trusted_roots %(trust)s
    }
  }
  respond ok
}
"""


class ClientsTest(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.cluster = self.enterContext(Cluster(3, args=(
            "--seal-key-file", make_key(self.folder), "--bcrypt-cost", "4", "--auth-token-ttl",
            "3600")))
        first = self.cluster.leader()
        self.token = enable_auth(first).login("root")
        self.shop = Team(first.rest.using(token=self.token), "shop")
        self.cert, key = make_certificate(self.folder)
        both = "".join(pathlib.Path(path).read_text() for path in (self.cert, key))
        port = free_port()
        config = HAPROXY % (port, self.write("both.pem", both)) + "".join(
            "  server %s %s\n" % (m.name, m.endpoint) for m in self.cluster.running())
        self.start("haproxy", "-db", "-f", self.write("haproxy.cfg", config))
        wait_until(lambda: self.served(port, "localhost", pathlib.Path(self.cert).read_text()),
                   SECONDS, "HAProxy listens")
        self.root = RestClient("127.0.0.1:%d" % port, self.cert).using(token=self.token)
        self.root.put("pki/internal", {})
        self.trust = self.root.must("GET", "pki/internal/trust")

    def leader(self) -> Member:
        return wait_until(lambda: next(
            (m for m in self.cluster.running()
             if m.rest.using(token=self.token).metric("etcd_server_is_leader")), None),
            SECONDS, "there is a leader")

    def write(self, name: str, text: str) -> str:
        (self.folder / name).write_text(text)
        return str(self.folder / name)

    def start(self, *words: str) -> subprocess.Popen[bytes]:
        process = self.enterContext(subprocess.Popen(
            words, env=dict(PATH="/usr/sbin:/usr/bin", HOME=str(self.folder))))
        self.addCleanup(process.kill)
        return process

    @staticmethod
    def served(port: int, name: str, trust: str) -> x509.Certificate | None:
        context = ssl.create_default_context(cadata=trust)
        try:
            with socket.create_connection(("127.0.0.1", port), SECONDS) as plain, \
                    context.wrap_socket(plain, server_hostname=name) as tls:
                return x509.load_der_x509_certificate(tls.getpeercert(True) or b"")
        except OSError:
            return None

    def allow(self, environment: str, ttl_s: int) -> dict[str, str]:
        self.root.post("pki/internal/grants", dict(project="shop", environment=environment,
                                                   names=["*.example.com"], ttl_s=ttl_s))
        return self.root.using(token=self.shop.tokens[environment]).post("certificates/acme", {})

    def certbot(self, binding: dict[str, str], *words: str) -> None:
        folder = str(self.folder / "certbot")
        run_client("certbot", *words, "--server", binding["directory"], "--non-interactive",
                   "--config-dir", folder, "--work-dir", folder, "--logs-dir", folder,
                   REQUESTS_CA_BUNDLE=self.cert)

    def start_all(self, binding: dict[str, str], for_caddy: dict[str, str], port: int,
                  name: str) -> subprocess.Popen[bytes]:
        """Each client registers and gets a certificate. Returns Caddy."""
        self.certbot(binding, "certonly", "--eab-kid", binding["key_id"], "--eab-hmac-key",
                     binding["hmac_key"], "--register-unsafely-without-email", "--agree-tos",
                     "--webroot", "-w", str(self.folder), "-d", "certbot.example.com",
                     "--force-renewal")
        lego(binding, str(self.folder), self.cert, "lego.example.com", "run")
        config = CADDY % dict(for_caddy, name=name, port=port, http_port=free_port(),
                              trust=self.cert)
        caddy = self.start("caddy", "run", "--config", self.write("Caddyfile", config))
        wait_until(lambda: self.served(port, name, self.trust), SECONDS, "Caddy has a certificate")
        return caddy

    def verify(self, pem: str) -> str:
        return Openssl(str(self.folder)).verify(dict(certificate=pem, chain=""), self.trust,
                                                self.root.must("GET", "pki/internal/crl"))

    def test_issue_renew_and_revoke(self) -> None:
        prod, brief, port = self.allow("prod", 86400), self.allow("dev", 20), free_port()
        by_lego = prod, str(self.folder), self.cert, "lego.example.com"
        files = [self.folder / "certbot/live/certbot.example.com/cert.pem",
                 self.folder / "certificates/lego.example.com.crt"]
        caddy = self.start_all(prod, brief, port, "caddy.example.com")
        first = [f.read_text() for f in files]

        self.leader().kill()
        self.leader()
        self.allow("dev", 86400)
        self.certbot(prod, "renew", "--force-renewal", "--no-random-sleep-on-renew")
        lego(*by_lego, "renew", "--no-random-sleep")
        wait_until(lambda: (c := self.served(port, "caddy.example.com", self.trust))
                   and (c.not_valid_after - c.not_valid_before).days, SECONDS, "Caddy has renewed")
        caddy.kill()
        files += self.folder.glob("**/caddy.example.com.crt")
        renewed = [f.read_text() for f in files]
        self.assertEqual(len(set(first + renewed)), 5)
        self.assertEqual([self.verify(pem) for pem in renewed], ["OK"] * 3)

        self.certbot(prod, "revoke", "--cert-path", str(files[0]), "--no-delete-after-revoke")
        lego(*by_lego, "revoke")
        # Caddy has no command to revoke, so certbot does it with the certificate's key.
        self.certbot(brief, "revoke", "--cert-path", str(files[2]), "--key-path",
                     str(files[2].with_suffix(".key")), "--no-delete-after-revoke")
        for pem in renewed:
            self.assertIn("certificate revoked", self.verify(pem))
        self.assertEqual([self.verify(pem) for pem in first], ["OK"] * 2)

        # After a rotation, a user removes the client's account, and starts as at first.
        self.shop.tokens["prod"] = self.root.post(
            self.shop.path + "/keys?key=prod&action=rotate", dict(grace_s=0))["key"]
        with self.assertRaisesRegex(AssertionError, "shop--prod was rotated"):
            lego(*by_lego, "run")
        for accounts in ("accounts", "certbot/accounts", ".local/share/caddy/acme"):
            shutil.rmtree(self.folder / accounts)
        prod = self.allow("prod", 86400)
        self.start_all(prod, prod, free_port(), "second.example.com")
        self.certbot(prod, "renew", "--force-renewal", "--no-random-sleep-on-renew")
        self.assertEqual([self.verify(f.read_text()) for f in files[:2]], ["OK"] * 2)
        self.certbot(prod, "update_account", "--email", "ops@example.com", "--no-eff-email")
        self.certbot(prod, "unregister")
