"""Programs under `confman run --certificate` with a project's key, judged by TLS handshakes."""
import os
import pathlib
import socket
import ssl
import subprocess
import tempfile
from typing import Any

from lib.node import confman_bin, free_port, wait_until
from lib.projects import ProjectTest

SECONDS = 60


def handshake(port: int, host: str, context: ssl.SSLContext) -> str:
    """Returns the serial number that is served. Raises OSError if the client refuses it."""
    with socket.create_connection(("127.0.0.1", port), SECONDS) as plain, \
            context.wrap_socket(plain, server_hostname=host) as secure:
        return str((secure.getpeercert() or {})["serialNumber"]).lower()


class RunCase(ProjectTest):
    """Each test has a CA, a host name, a client name, a port and a folder of its own."""
    is_audited = True
    count = 0

    def setUp(self) -> None:
        RunCase.count += 1
        self.name = "ca%d" % RunCase.count
        self.host, self.port = "api.%s.svc" % self.name, free_port()
        self.folder = pathlib.Path(tempfile.mkdtemp(dir=self.node.folder))
        self.dir, self.log = self.folder / "tls", self.folder / "log"
        self.app = self.shop.rest["prod"]
        self.admin = self.node.cli.using(token=self.root.login("root"))
        self.cli = self.node.cli.using(token=self.shop.tokens["prod"])
        self.admin.must("pki", "create", self.name)
        self.allow()

    def allow(self, *options: str) -> str:
        return self.admin.must("pki", "allow", self.name, "--project", "shop", "-e", "prod",
                               "--names", "*.%s.svc" % self.name, *options)

    def words(self, *more: Any) -> list[str]:
        return ["run", "--client", self.name, "--certificate", self.host, "--certificate-dir",
                str(self.dir), *map(str, more)]

    def start(self, *more: Any, endpoint: str = "") -> subprocess.Popen[bytes]:
        env = dict(os.environ, CONFMAN_ENDPOINT=endpoint or self.node.endpoint,
                   CONFMAN_TOKEN=self.shop.tokens["prod"])
        with open(self.log, "ab") as log:
            process = subprocess.Popen([confman_bin(), *self.words(*more)], env=env, stderr=log,
                                       stdin=subprocess.DEVNULL, cwd=self.folder)
        self.addCleanup(self.stop, process)
        return process

    @staticmethod
    def stop(process: subprocess.Popen[bytes]) -> int:
        process.terminate()
        return process.wait(SECONDS)

    def until(self, condition: Any, what: str) -> Any:
        try:
            return wait_until(condition, SECONDS, what)
        except AssertionError as e:
            raise AssertionError("%s\n%s" % (e, self.log.read_text())) from None

    def trust(self) -> ssl.SSLContext:
        return ssl.create_default_context(cadata=self.cli.must("certificate", "trust", self.name))

    def served(self, context: ssl.SSLContext, other_than: str = "") -> str:
        """Waits for a handshake that the client accepts."""
        def attempt() -> str:
            try:
                serial = handshake(self.port, self.host, context)
            except OSError:
                return ""
            return "" if serial == other_than else serial
        return str(self.until(attempt, "a handshake with another serial than " + other_than))

    def delivery(self, state: str, says: str = "") -> Any:
        def find() -> Any:
            clients = self.shop.rest["owner"].get("deliveries?client=" + self.name)["clients"]
            return [s for client in clients for s in client["subscriptions"]
                    if s["state"] == state and says in s.get("restart", "")]
        return self.until(find, "the state %s %s" % (state, says))[0]

    def records(self) -> dict[str, Any]:
        return {c["serial"]: c for c in self.app.get("certificates")["certificates"]
                if c.get("ca") == self.name}
