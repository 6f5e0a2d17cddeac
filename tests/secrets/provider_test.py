"""A seal by a KMS, and references to an outside Vault and the environment.
tests/sink/real_vault.py asks a real Vault."""
import os
import subprocess
import threading
import unittest
from unittest import mock

import pytest

from lib.node import Node, confman_only, wait_until
from lib.sink_targets import SECONDS, Web, ask, cli, files_with, private_file, put
from lib.vault import vault_node
from lib.web import curl

MARKER = "marker-5d20e7b4"
COMMAND = """#!/bin/sh
cd "$(dirname "$0")"
[ ! -e away ] || { echo "no route to the KMS for $(cat)" >&2; exit 7; }
case "$1" in
wrap) openssl enc -aes-256-cbc -iter 1 -k kms -a ;;
unwrap) openssl enc -aes-256-cbc -iter 1 -k kms -a -d ;;
esac"""


def seal_becomes(node, waits_for=None):
    def reached():
        seal = ask(node, "/v1/seal")
        return waits_for in seal.get("waits_for", "") if waits_for else not seal["sealed"]
    wait_until(reached, SECONDS, waits_for or "the seal is open")


@confman_only
class KmsTest(unittest.TestCase):
    def test_command(self):
        node = vault_node()
        command = private_file(node.folder, "kms", "#!/bin/sh\ncat")
        node.args += ["--seal-command", command]
        with node:
            cli(node, "secret", "put", "a", "v=" + MARKER)
            self.assertIn("Permission denied", cli(node, "seal", "migrate", "kms", status=1))
            os.chmod(command, 0o700)
            self.assertIn("without encrypting", cli(node, "seal", "migrate", "kms", status=1))
            private_file(node.folder, "kms", COMMAND)
            self.assertIn("kms", cli(node, "seal", "migrate", "kms"))
            away = private_file(node.folder, "away", "")
            self.assertIn("KMS for " + "*" * 43, cli(node, "seal", "rewrap", status=1))
            node.stop()
            node.args = ["--seal-command", command]
            seal_becomes(node.start(), "exit status 7: no route")
            os.remove(away)
            cli(node, "seal", "unseal")
            seal_becomes(node)
            self.assertIn(MARKER, cli(node, "secret", "get", "a"))

    def node_with_softhsm(self):
        node = Node()
        settings = private_file(node.folder, "hsm", "directories.tokendir = " + node.folder + "/t")
        os.mkdir(node.folder + "/t")
        self.enterContext(mock.patch.dict(os.environ, SOFTHSM2_CONF=settings))

        def hsm(*words):
            subprocess.run(["softhsm2-util", "--pin", "1234", *words], check=True,
                           capture_output=True)
        hsm("--init-token", "--free", "--label", "t", "--so-pin", "5678")
        for label in ("01", "02"):
            key = private_file(node.folder, "key", os.urandom(16).hex()[1:])
            hsm("--import", key, "--aes", "--token", "t", "--label", label, "--id", label)
        node.args = ["--seal-pkcs11-module", "/usr/lib/softhsm/libsofthsm2.so",
                     "--seal-pkcs11-pin-file", private_file(node.folder, "pin", "1234"),
                     "--seal-pkcs11-token", "t", "--seal-pkcs11-key", "01"]
        return node

    @pytest.mark.check
    def test_pkcs11_module_that_generates_the_nonce(self):
        node = self.node_with_softhsm()
        node.args[1] = node.folder + "/shim.so"
        source = os.path.join(os.path.dirname(__file__), "hsm_shim.c")
        subprocess.run(["gcc", "-shared", "-fPIC", "-o", node.args[1], source], check=True)
        with node:
            seal_becomes(node)
            cli(node, "secret", "put", "a", "v=" + MARKER)
            node.stop()
            with mock.patch.dict(os.environ, SHIM_KEEPS_ZEROS=node.folder + "/zeros"):
                seal_becomes(node.start())
            self.assertIn("nor generates one", cli(node, "seal", "rewrap", status=1))
            with open(node.folder + "/zeros") as f:
                self.assertEqual(len(f.readlines()), 1, "only the probe was encrypted")
            self.assertIn(MARKER, cli(node, "secret", "get", "a"))

    @pytest.mark.check
    def test_pkcs11(self):
        node = self.node_with_softhsm()
        with node:
            seal_becomes(node)
            cli(node, "secret", "put", "a", "v=" + MARKER)
            node.kill()
            node.args[-1] = "02"
            private_file(node.folder, "pin", "4321")
            seal_becomes(node.start(), "the PIN is wrong")
            self.assertIn("again_ms=-1", node.log_tail())
            private_file(node.folder, "pin", "1234")
            cli(node, "seal", "unseal")
            seal_becomes(node)
            cli(node, "seal", "rewrap")
            node.stop()
            seal_becomes(node.start())
            self.assertIn(MARKER, cli(node, "secret", "get", "a"))


class Vault(Web):
    def __init__(self):
        super().__init__()
        self.asked, self.open = [], threading.Event()
        self.open.set()

    def answer(self, request, body):
        self.asked.append(request.path)
        self.open.wait()
        if request.headers["x-vault-token"] != "token":
            return 403, {}
        if request.path.startswith("/v1/kv/data/"):
            return 200, dict(data=dict(data=dict(key=MARKER, n=7, unset=None),
                                       metadata=dict(version=1)))
        return 404, {}


@confman_only
class ReferenceTest(unittest.TestCase):
    def setUp(self):
        self.vault = self.enterContext(Vault())
        self.addCleanup(self.vault.open.set)
        self.enterContext(mock.patch.dict(os.environ, APP_ZONE='a"b', OTHER="x"))
        self.node = self.enterContext(Node(args=[
            "--reference-vault-address", self.vault.url, "--reference-env", "APP_*",
            "--reference-vault-token-file", private_file(self.vault.folder, "token", "token")]))

    def read(self, text, *args):
        if text:
            put(self.node, "a", text)
        return curl(self.node.url + "/v1/config/a?resolve=true", *args)

    def test_resolved_cached_and_never_stored(self):
        value = ["${vault:kv/data/a#key}@${env:APP_ZONE}", "${vault:kv/data/b c?#n}"]
        for _ in range(2):
            answer = self.read(value)
            self.assertEqual(answer.json["value"], [MARKER + '@a"b', 7])
        self.assertEqual(answer.headers["cache-control"], "no-store")
        self.assertEqual([p for p in self.vault.asked if "/kv/" in p],
                         ["/v1/kv/data/a", "/v1/kv/data/b%20c%3F"])
        put(self.node, "app/key", "${vault:kv/data/run#key}")
        put(self.node, "shop/key", "${vault:kv/data/spring#key}")
        self.assertIn(MARKER, cli(self.node, "run", "--prefix", "app/", "--endpoint",
                                  self.node.endpoint, "--", "sh", "-c", "echo $KEY"))
        self.assertIn(MARKER, str(ask(self.node, "/spring/shop/default")))
        self.assertNotIn(MARKER, cli(self.node, "export", "--format", "env"))
        self.assertEqual(self.node.stop(), 0)
        self.assertEqual(files_with(self.node.folder, MARKER), [])

    def test_refusals(self):
        for text, said in (("vault:none#a", "no such secret"), ("vault:kv/data/a#x", "no such mem"),
                           ("vault:kv/../sys#a", '".."'), ("env:OTHER", "--reference-env"),
                           ("vault:ns/auth/token/lookup-self#id", "may not read"),
                           ("env:APP_NONE", "not set"), ("vault:kv/data/a#unset", "no such mem")):
            self.assertIn(said, self.read("${%s}" % text).json["detail"])
        private_file(self.vault.folder, "token", "old")
        self.assertEqual(self.read("${vault:kv/data/b#n}").status, 503)
        put(self.node, "shop/key", "${a}")
        for path in ("/v1/config?resolve=true", "/spring/shop/default"):
            self.assertEqual(curl(self.node.url + path).json["code"], "provider")

    def test_rights(self):
        self.assertEqual(self.read("${vault:kv/data/a#key}").status, 200)
        for words in ("user add root:p", "role add root", "user grant-role root root", "role add r",
                      "user add ann:p", "user grant-role ann r",
                      "role grant r --environment default --verbs read", "auth enable"):
            cli(self.node, *words.split())
        self.assertEqual(self.read(None, "-u", "ann:p").status, 403)
        cli(self.node, "role", "grant-permission", "r", "read", "confman/outside/vault/kv/data/a",
            "--user", "root:p")
        self.assertEqual(self.read(None, "-u", "ann:p").json["value"], MARKER)

    def test_reader_leaves_while_vault_is_slow(self):
        put(self.node, "a", "${vault:kv/data/a#key}")
        self.vault.open.clear()
        with self.assertRaises(subprocess.CalledProcessError):
            self.read(None, "-m", "0.1", "--http2-prior-knowledge", "--fail")
        put(self.node, "b", "the server goes on")
        self.vault.open.set()
        wait_until(lambda: self.read(None).status == 200, SECONDS, "it is resolved")
