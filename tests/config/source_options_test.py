"""The options with which `mirror` and `import` reach their source: each of them is needed."""
import json
import os
import socket
import ssl
import subprocess
import unittest

import pytest

from lib.node import Node, confman_bin, confman_only, free_port, make_certificate
from lib.seal import write_private
from lib.sink_targets import SECONDS, Redis, Web
from lib.verbs import Fixture


class NodeForCertificates(Node):
    """Accepts only clients that show its own certificate."""

    def __init__(self):
        super().__init__(tls=True)
        self.args += ["--trusted-ca-file", self.cert]

    def cli(self, *words):
        return subprocess.run([confman_bin(), *words, "--endpoint", self.endpoint, "--cacert",
                               self.cert, "--cert", self.cert, "--key", self.key],
                              capture_output=True, text=True, timeout=SECONDS, check=False)

    def ready(self):
        return self.cli("status").returncode == 0


class RefusingWeb(Web):
    """Serves HTTPS, and records each request before it refuses it."""

    def __init__(self, cert, key):
        super().__init__()
        self.requests = []
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(cert, key)

    def start(self):
        super().start()
        accept = self.process.get_request

        def accept_tls():
            connection, address = accept()
            return self.context.wrap_socket(connection, server_side=True), address
        self.process.get_request = accept_tls

    def answer(self, request, body):
        self.requests.append(str(request.headers) + body.decode())
        return 403, {}


@confman_only
@pytest.mark.check
class SourceOptions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.fixture = Fixture(cls.enterClassContext(Node()))
        cls.cert, cls.key = make_certificate(cls.fixture.folder)
        cls.password = os.path.join(cls.fixture.folder, "source-password")
        write_private(cls.password, "hunter2")

    def attempt(self, *words):
        return self.fixture.run(words, start_new_session=True)  # no terminal to prompt on

    def test_mirror_and_import_etcd(self):
        source = self.enterContext(NodeForCertificates())
        for line in ("put k v", "user add root:hunter2", "user grant-role root root",
                     "service-account set copy --roles root", "service-account key add copy"):
            key = source.cli(*line.split()).stdout.strip()
        source.cli("auth", "enable").check_returncode()
        ca, cert, private = (["--source-cacert", source.cert], ["--source-cert", source.cert],
                             ["--source-key", source.key])
        user, password = ["--source-user", "root"], ["--source-password-file", self.password]
        needed = [ca, cert, private, user, password]
        others = [["--source-insecure-skip-tls-verify"], cert, private, ["--source-token", key]]
        cases = [(needed, True), (others, True)]
        cases += [([x for x in needed if x is not missing], False) for missing in needed]
        for i, (options, works) in enumerate(cases):
            for verb in (["mirror", source.endpoint, "--until-caught-up"],
                         ["import", "etcd", "--from-endpoint", source.endpoint,
                          "--data-dir", "imported%d" % i]):
                with self.subTest(verb[0], options=options):
                    done = self.attempt(*verb, *sum(options, []))
                    self.assertEqual(done.returncode == 0, works, done)
        self.assertEqual(self.fixture.output("get k"), "k\nv\n")

    def test_consul_apollo_and_nacos(self):
        source = self.enterContext(RefusingWeb(self.cert, self.key))
        for kind, more in ("consul", []), ("apollo", []), ("nacos", ["--source-user", "ann"]):
            with self.subTest(kind):
                source.requests.clear()
                words = ["import", kind, "https://127.0.0.1:%d" % source.port, *more,
                         "--source-password-file", self.password]
                self.assertIn("certificate", self.attempt(*words).stderr)
                self.assertEqual(source.requests, [])
                self.assertIn("403", self.attempt(*words, "--source-cacert", self.cert).stderr)
                self.assertIn("hunter2", source.requests[0])

    def test_redis(self):
        port = free_port()
        source = self.enterContext(Redis("--tls-port", str(port), "--tls-cert-file", self.cert,
                                         "--tls-key-file", self.key, "--tls-auth-clients", "no"))
        source.client.set("from-redis", "1")
        source.client.config_set("requirepass", "hunter2")
        words = ["import", "redis", "rediss://127.0.0.1:%d" % port]
        ca, password = ["--source-cacert", self.cert], ["--source-password-file", self.password]
        self.assertNotEqual(self.attempt(*words, *ca).returncode, 0)
        self.assertNotEqual(self.attempt(*words, *password).returncode, 0)
        self.attempt(*words, *ca, *password).check_returncode()
        self.assertEqual(json.loads(self.fixture.output("export --json")), {"from-redis": "1"})

    def test_postgres(self):
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        listener.settimeout(SECONDS)
        url = "postgres://ann@127.0.0.1:%d/db?sslmode=disable" % listener.getsockname()[1]
        with subprocess.Popen([confman_bin(), "import", "postgres", url, "--source-password-file",
                               self.password, "--endpoint", self.fixture.node.endpoint],
                              stderr=subprocess.DEVNULL), \
                listener.accept()[0] as connection, connection.makefile("rb") as stream:
            stream.read(int.from_bytes(stream.read(4), "big") - 4)
            connection.sendall(b"R\0\0\0\x08\0\0\0\x03")  # AuthenticationCleartextPassword
            self.assertEqual(stream.read(13), b"p\0\0\0\x0chunter2\0")
