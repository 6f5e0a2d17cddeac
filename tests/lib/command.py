"""The command line as a client (node.cli), and a base class for tests of commands."""
import base64
import contextlib
import os
import pty
import subprocess
import unittest

from lib.node import confman_bin, confman_only
from lib.seal import sealed_node


def run(endpoint, folder, *words, text=""):
    return subprocess.run([confman_bin(), *words], input=text, text=True, capture_output=True,
                          cwd=folder, env=dict(os.environ, CONFMAN_ENDPOINT=endpoint),
                          timeout=60, check=False)


class Done(subprocess.CompletedProcess):
    @property
    def output(self):
        return self.stdout + self.stderr


class Cli:
    """Runs confman in the node's folder. Each command takes the options of using()."""

    def __init__(self, node, flags=(), env=None):
        self.node, self.flags, self.env = node, flags, env or {}

    def using(self, token=None, user=None, env=None):
        """A copy with a token, a "NAME:PASSWORD" or further environment variables."""
        flags = (*(("--token", token) if token else ()), *(("--user", user) if user else ()))
        return Cli(self.node, flags or self.flags, {**self.env, **(env or {})})

    def run(self, *words, stdin="", **options):
        """Returns the ended process, whatever its status."""
        cli, node = self.using(**options), self.node
        trust = ("--cacert", node.cert) if node.cert else ()
        env = {**os.environ, "CONFMAN_ENDPOINT": node.url if node.cert else node.endpoint}
        done = subprocess.run([confman_bin(), *trust, *cli.flags, *map(str, words)],
                              input=stdin or "", text=True, capture_output=True, cwd=node.folder,
                              env={**env, **cli.env}, timeout=120, check=False)
        return Done(done.args, done.returncode, done.stdout, done.stderr)

    def on_terminal(self, *words, **options):
        """Returns what a person sees of a command, with its error output."""
        cli = self.using(**options)
        ours, theirs = pty.openpty()
        env = {**os.environ, "CONFMAN_ENDPOINT": self.node.endpoint, **cli.env}
        seen = b""
        with subprocess.Popen([confman_bin(), *cli.flags, *map(str, words)], env=env,
                              stdin=subprocess.DEVNULL, stdout=theirs, stderr=theirs):
            os.close(theirs)
            with contextlib.suppress(OSError):     # The command has closed the terminal.
                while data := os.read(ours, 65536):
                    seen += data
        os.close(ours)
        return seen.decode().replace("\r\n", "\n")

    def expect(self, status, *words, **options):
        """Returns the ended process, which must have this exit status."""
        done = self.run(*words, **options)
        assert done.returncode == status, ("expected", status, done)
        return done

    def must(self, *words, **options):
        """Returns the standard output of a command, which must succeed."""
        return self.expect(0, *words, **options).stdout


@confman_only
class CommandTest(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(sealed_node())

    def attempt(self, *words, status, node=None, text=""):
        node = node or self.node
        done = run(node.endpoint, node.folder, *words, text=text)
        self.assertEqual(done.returncode, status, done)
        return done

    def cli(self, *words, node=None, text=""):
        return self.attempt(*words, status=0, node=node, text=text).stdout

    def http(self, method, path, body=None):
        return self.node.rest.ask(method, path, body)

    def state(self):
        """All keys, users, roles and quotas, without the keys that the server writes by itself
        some time after a registration."""
        pairs = self.http("POST", "/v3/kv/range", {"key": "AA==", "range_end": "AA=="}).json
        keys = {base64.b64decode(kv["key"]): kv["mod_revision"] for kv in pairs.get("kvs", [])}
        return ({key: revision for key, revision in keys.items()
                 if not key.startswith((b"confman/probes", b"confman/services/"))},
                *(self.http("GET", "/v1/" + name).json for name in ("users", "roles", "quotas")))
