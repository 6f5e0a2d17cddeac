"""TLS with ALPN on the one port: curl by both HTTP versions, etcdctl, python3-etcd3."""
import datetime
import os
import re
import signal
import socket
import ssl
import subprocess
import tempfile
import unittest

import etcd3
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from lib.node import (Node, ServerTest, confman_bin, confman_only, free_port, make_certificate,
                      target, wait_until)
from lib.web import curl


class TlsTest(ServerTest):
    tls = True

    def get(self, *args):
        path = "/health" if target() == "etcd" else "/health/ready"
        return curl(self.node.url + path, "--cacert", self.node.cert, *args)

    @confman_only
    def test_files_that_cannot_be_used(self):
        for cert, why in (("/nowhere.pem", "No such file or directory"),
                          (__file__, "no start line")):
            done = subprocess.run(
                [confman_bin(), "server", "--data-dir", os.path.join(self.node.folder, "none"),
                 "--listen", "127.0.0.1:0", "--cert-file", cert, "--key-file", cert],
                capture_output=True, text=True, timeout=60)
            self.assertEqual(done.returncode, 1)
            self.assertIn("certificate %s: %s" % (cert, why), done.stderr)

    @confman_only
    def test_no_certificate_is_trusted_without_a_ca_file(self):
        for side in "", "peer-":
            done = subprocess.run(
                [confman_bin(), "server", "--data-dir", os.path.join(self.node.folder, side + "x"),
                 "--listen", "127.0.0.1:0", "--listen-peers", "127.0.0.1:%d" % free_port(),
                 f"--{side}cert-file", self.node.cert, f"--{side}key-file", self.node.key,
                 f"--{side}client-cert-auth"],
                capture_output=True, text=True, timeout=60, check=False)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(f"{side}client-cert-auth needs {side}trusted-ca-file", done.stderr)

    def test_alpn(self):
        for flag, version in (("--http1.1", "1.1"), ("--http2", "2")):
            answer = self.get(flag)
            self.assertEqual((answer.status, answer.version), (200, version))

    def negotiated(self, **versions):
        context = ssl.create_default_context(cafile=self.node.cert)
        context.set_alpn_protocols(["h2", "http/1.1"])
        for name, value in versions.items():
            setattr(context, name, value)
        with socket.create_connection(("127.0.0.1", self.node.port), 10) as raw:
            with context.wrap_socket(raw, server_hostname="localhost") as s:
                return s.selected_alpn_protocol(), s.version()

    def test_versions(self):
        self.assertEqual(self.negotiated(), ("h2", "TLSv1.3"))
        self.assertEqual(self.negotiated(maximum_version=ssl.TLSVersion.TLSv1_2),
                         ("h2", "TLSv1.2"))
        if target() == "confman":   # Debian's etcd still takes it
            old = subprocess.run(["openssl", "s_client", "-connect", self.node.endpoint,
                                  "-tls1_1", "-cipher", "DEFAULT:@SECLEVEL=0"],
                                 stdin=subprocess.DEVNULL, capture_output=True, timeout=60)
            self.assertNotEqual(old.returncode, 0)

    def test_plain_text_is_refused(self):
        with socket.create_connection(("127.0.0.1", self.node.port), 10) as s:
            s.sendall(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n")
            s.settimeout(10)
            answer = s.recv(4096)
        self.assertNotIn(b" 200 ", answer[:20])

    def test_wrong_authority(self):
        with self.assertRaises(subprocess.CalledProcessError):
            curl(self.node.url + "/health")

    def test_half_a_handshake(self):
        """A client that never finishes does not keep others out."""
        silent = [socket.create_connection(("127.0.0.1", self.node.port)) for _ in range(20)]
        for s in silent:
            s.sendall(b"\x16\x03\x01\x02\x00\x01")
        self.assertEqual(self.get().status, 200)
        for s in silent:
            s.close()

    def test_etcdctl(self):
        def ctl(*args):
            return subprocess.run(
                ["etcdctl", "--endpoints", self.node.url, "--cacert", self.node.cert, *args],
                env=dict(os.environ, ETCDCTL_API="3"), check=True, capture_output=True, text=True,
                timeout=60).stdout
        self.assertEqual(ctl("put", self.name("k"), "v"), "OK\n")
        self.assertEqual(ctl("get", "--print-value-only", self.name("k")), "v\n")
        self.assertIn("version", ctl("endpoint", "status", "-w", "json"))

    def test_python(self):
        client = etcd3.client(host="127.0.0.1", port=self.node.port, ca_cert=self.node.cert,
                              timeout=60)
        client.put(self.name("k"), b"x" * 1_000_000)
        self.assertEqual(len(client.get(self.name("k"))[0]), 1_000_000)


@confman_only
class ResumptionTest(unittest.TestCase):
    """Which sessions hold at another server, and so also after a restart."""

    def serve(self, cert, key, *args):
        node = Node(args=("--cert-file", cert, "--key-file", key, *args))
        node.cert, node.key, node.shows_certificate = cert, key, True
        return self.enterContext(node)

    def connect(self, context, *ports):
        """Returns for each port whether it resumed the session of the one before."""
        session, reused = None, []
        for port in ports:
            with socket.create_connection(("127.0.0.1", port), 60) as raw:
                with context.wrap_socket(raw, server_hostname="localhost", session=session) as s:
                    s.sendall(b"GET /health/live HTTP/1.1\r\nHost: x\r\n\r\n")
                    self.assertIn(b" 200 ", s.recv(4096))
                    session = s.session
                    reused.append(s.session_reused)
        return reused

    def resumes(self, first, second, version=ssl.TLSVersion.TLSv1_3):
        context = ssl.create_default_context(cafile=first.cert)
        context.load_verify_locations(second.cert)
        context.load_cert_chain(first.cert, first.key)
        context.maximum_version = version
        reused = self.connect(context, first.port, first.port, second.port)
        self.assertEqual(reused[:2], [False, True])
        return reused[2]

    def certificate(self):
        return make_certificate(self.enterContext(tempfile.TemporaryDirectory()))

    def test_only_with_the_same_certificate_and_tls_1_3(self):
        files = self.certificate()
        first, second = self.serve(*files), self.serve(*files)
        self.assertTrue(self.resumes(first, second))
        self.assertFalse(self.resumes(first, second, ssl.TLSVersion.TLSv1_2))
        self.assertFalse(self.resumes(first, self.serve(*self.certificate())))

    def test_not_after_the_servers_certificate_has_expired(self):
        node, port = Node(), free_port()
        both = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "both.pem")
        Signer("ca").client(both, -1)
        node.args += ["--listen", "http://%s,https://127.0.0.1:%d" % (node.endpoint, port),
                      "--cert-file", both, "--key-file", both]
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        with node:
            self.assertEqual(self.connect(context, port, port), [False, False])

    def test_never_in_place_of_a_client_certificate(self):
        cert, key = self.certificate()
        strict = [self.serve(cert, key, "--trusted-ca-file", cert) for _ in range(2)]
        self.assertFalse(self.resumes(*strict))
        self.assertFalse(self.resumes(self.serve(cert, key), strict[0]))


class Signer:
    """An authority without key identifiers, as older scripts make them."""

    def __init__(self, name, by=None):
        self.name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.cert = (by or self).sign(self.name, self.key.public_key(), 3600, authority=True)
        self.pem = self.cert.public_bytes(serialization.Encoding.PEM)

    def sign(self, name, key, seconds, authority=False):
        now = datetime.datetime.utcnow()
        return x509.CertificateBuilder(
            self.name, name, key, x509.random_serial_number(), now - datetime.timedelta(minutes=1),
            now + datetime.timedelta(seconds=seconds)).add_extension(
                x509.BasicConstraints(authority, None), True).sign(self.key, hashes.SHA256())

    def client(self, path, seconds=3600):
        """Writes a certificate and its key to one file, and returns the certificate."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "client")])
        cert = self.sign(name, key.public_key(), seconds)
        with open(path, "wb") as f:
            f.write(cert.public_bytes(serialization.Encoding.PEM) + key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption()))
        return cert

    def revoke(self, path, *certs):
        now = datetime.datetime.utcnow()
        crl = x509.CertificateRevocationListBuilder(
            self.name, now, now + datetime.timedelta(hours=1))
        for cert in certs:
            crl = crl.add_revoked_certificate(x509.RevokedCertificateBuilder(
                cert.serial_number, now).build())
        with open(path + ".new", "wb") as f:
            f.write(crl.sign(self.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
        os.replace(path + ".new", path)


@confman_only
class TrustTest(unittest.TestCase):
    """Whose certificates let a client in, and for how long."""

    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = folder.name

    def path(self, name):
        return os.path.join(self.folder, name)

    def serve(self, *trusted, crl=None):
        with open(self.path("trusted"), "wb") as f:
            f.write(b"".join(ca.pem for ca in trusted))
        node = Node(tls=True)
        node.args = ["--trusted-ca-file", self.path("trusted"), "--listen",
                     node.url + ",http://127.0.0.1:%d" % node.peer_port]
        node.args += ["--client-crl-file", crl] if crl else []
        node.ready = lambda: plain(node) == 200
        def plain(node):
            try:
                return curl("http://127.0.0.1:%d/health/ready" % node.peer_port).status
            except subprocess.CalledProcessError:
                return 0
        self.addCleanup(node.close)
        self.node = node.start()

    def visit(self, client, session=None, version=None):
        """(whether it was let in, whether by the session, the session to come with next time)"""
        context = self.context if session else ssl.create_default_context(cafile=self.node.cert)
        self.context = context
        if not session:
            context.load_cert_chain(self.path(client))
            context.maximum_version = version or context.maximum_version
        with socket.create_connection(("127.0.0.1", self.node.port), 10) as raw:
            try:
                with context.wrap_socket(raw, server_hostname="localhost", session=session) as s:
                    s.sendall(b"GET /health/live HTTP/1.1\r\nHost: x\r\n\r\n")
                    return b" 200 " in s.recv(4096), s.session_reused, s.session
            except OSError:
                return False, False, None

    def test_authority_that_another_has_signed(self):
        root = Signer("root")
        below = Signer("below", root)
        self.serve(below)
        below.client(self.path("a"))
        root.client(self.path("b"))
        self.assertTrue(self.visit("a")[0])
        self.assertFalse(self.visit("b")[0])

    def test_refusals_are_logged(self):
        """Who came, and why not; not a line for each when there are many."""
        ca = Signer("site")
        self.serve(ca)
        Signer("stranger").client(self.path("client"))
        self.assertFalse(self.visit("client")[0])
        # The limit is a rate, so the other 59 must arrive at once, however slow the machine is.
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            for _ in range(59):
                raw = self.enterContext(socket.create_connection(("127.0.0.1", self.node.port)))
                raw.sendall(b"\x16\x03\x01\x00\x04\xff\x00\x00\x00")    # no ClientHello
        finally:
            self.node.process.send_signal(signal.SIGCONT)

        def log():
            with open(self.node.log_path, encoding="utf-8") as f:
                return f.read()
        told = r'refused a client: its TLS handshake failed" address="127\.0\.0\.1:\d+" error="'
        def all_told():
            further = [int(n) for n in re.findall(r'handshakes failed" count=(\d+)', log())]
            return further and len(re.findall(told, log())) + sum(further) == 60
        wait_until(all_told, 60, "all are told, one by one or counted")
        self.assertRegex(log(), told + ".*unable to get local issuer certificate")

    def test_authorities_of_one_name(self):
        old, new, stranger = (Signer("site") for _ in range(3))
        self.serve(old, new)
        for signer, good in ((old, True), (new, True), (stranger, False)):
            signer.client(self.path("client"))
            self.assertEqual(self.visit("client")[0], good)

    def test_session_of_a_certificate_that_ends(self):
        """Also one that was taken up before and has got a new ticket since."""
        ca = Signer("site")
        self.serve(ca)
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            end = ca.client(self.path("client"), 4).not_valid_after
            good, _, session = self.visit("client", version=version)
            self.assertTrue(good)
            good, reused, session = self.visit("client", session)
            self.assertEqual((good, reused), (True, True))
            second = datetime.timedelta(seconds=1)      # the resolution of a certificate's times
            while good:
                expired = datetime.datetime.utcnow() > end + second
                good, _, session = self.visit("client", session)
                self.assertFalse(good and expired, "it was let in after its certificate expired")
            self.assertGreater(datetime.datetime.utcnow(), end - second, "it was refused before")

    def test_session_of_a_certificate_that_is_revoked(self):
        ca = Signer("site")
        crl = self.path("crl")
        ca.revoke(crl)
        self.serve(ca, crl=crl)
        cert = ca.client(self.path("client"))
        good, _, session = self.visit("client")
        self.assertTrue(good)
        context = self.context
        ca.revoke(crl, cert)
        wait_until(lambda: not self.visit("client")[0], 10, "the list was read again")
        self.context = context
        self.assertFalse(self.visit("client", session)[0])
