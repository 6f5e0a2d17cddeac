"""Types of TLS keys and cipher suites that clients or the server do not support."""
import os
import socket
import ssl
import subprocess
import tempfile
import unittest

from lib.node import Node, confman_bin, confman_only


@confman_only
class KeyTypesTest(unittest.TestCase):
    def test_a_key_on_an_unusual_curve_is_refused_at_the_start(self):
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="confman-test-"))
        cert, key, data = (os.path.join(folder, name) for name in ("cert", "key", "data"))
        for curve, prefix in (("secp256k1", "--"), ("secp224r1", "--peer-")):
            subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                            "ec_paramgen_curve:" + curve, "-nodes", "-subj", "/CN=a", "-keyout",
                            key, "-out", cert], check=True, capture_output=True)
            done = subprocess.run(
                [confman_bin(), "server", "--data-dir", data, "--listen", "127.0.0.1:0",
                 "--listen-peers", "127.0.0.1:0", "--peer-trusted-ca-file" if "peer" in prefix
                 else "--trusted-ca-file", cert, prefix + "cert-file", cert, prefix + "key-file",
                 key], capture_output=True, text=True, timeout=60)
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertIn("do not support its type or curve", done.stderr)

    def test_retired_cipher_suites_are_left_out_of_the_list(self):
        suites = "TLS_RSA_WITH_3DES_EDE_CBC_SHA,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
        with Node(tls=True, args=["--cipher-suites", suites]) as node:
            context = ssl.create_default_context(cafile=node.cert)
            context.maximum_version = ssl.TLSVersion.TLSv1_2
            with context.wrap_socket(socket.create_connection(("127.0.0.1", node.port), 60),
                                     server_hostname="localhost") as s:
                self.assertEqual(s.cipher()[0], "ECDHE-ECDSA-AES128-GCM-SHA256")
