"""A confman and a real Vault behind one small client, for the tests that use either."""
import json
import os
import shutil
import subprocess
import tempfile

from lib.as_code import ABSENT, differences
from lib.cluster import Cluster
from lib.http_client import VaultClient
from lib.node import ROOT, free_port, make_certificate, wait_until
from lib.seal import make_key
from lib.vault import vault_node

VAULT = os.environ.get("VAULT_BIN", os.path.join(ROOT, "build", "clients", "bin", "vault"))
RAFT = """
storage "raft" { path = "%(folder)s" }
listener "tcp" {
  address = "127.0.0.1:%(port)d"
  cluster_address = "127.0.0.1:%(cluster)d"
  tls_cert_file = "%(folder)s/cert.pem"
  tls_key_file = "%(folder)s/key.pem"
}
api_addr = "https://127.0.0.1:%(port)d"
cluster_addr = "https://127.0.0.1:%(cluster)d"
disable_mlock = true
"""
# Only the type of these fields is compared.
VARYING = {"accessor", "uuid", "created_time", "updated_time", "deletion_time", "creation_time",
           "last_updated_time", "expiration_time", "expire_time", "issue_time", "public_key", "ttl",
           "secret_id_accessor", "running_plugin_version", "request_id", "client_token",
           "entity_id", "id"}
# For the intended differences: confman's value, given Vault's.
DOCUMENTED = {
    **dict.fromkeys(("audit_non_hmac_request_keys", "audit_non_hmac_response_keys",
                     "passthrough_request_headers", "allowed_response_headers"), lambda _: ABSENT),
    **dict.fromkeys(("created_by", "deleted_by", "last_updated_by"), lambda _: None),
    "options": lambda value: value or {},
}


def vault_differences(theirs, ours, where):
    return differences(theirs, ours, where, VARYING, DOCUMENTED)


class Client:
    def __init__(self, port, token="", cert=None):
        self.port, self.token, self.cert = port, token, cert
        self.url = "%s://127.0.0.1:%d" % ("https" if cert else "http", port)

    def ask(self, method, path, body=None, headers=None):
        """The status and the JSON of the answer."""
        client = VaultClient(self.port, self.cert).using(token=self.token)
        answer = client.ask(method, path, body, headers=headers)
        return answer.status, json.loads(answer.body or "{}")

    def must(self, method, path, body=None):
        status, answer = self.ask(method, path, body)
        assert status < 300, (method, path, status, answer)
        return answer.get("auth") or answer.get("data") or answer

    def read(self, path):
        return self.must("GET", path)

    def write(self, path, /, **body):
        return self.must("PUT", path, body)

    def status(self, path):
        try:
            return self.ask("GET", path)[0]
        except OSError:
            return 0

    def login(self, path, /, **body):
        """A client with the token that this request returns."""
        return Client(self.port, self.write("auth/" + path, **body)["client_token"], self.cert)

    def approle(self, name, mount="approle", **fields):
        """Makes the role; returns what logs in with it."""
        path = "auth/%s/role/%s" % (mount, name)
        self.write(path, **fields)
        return dict(self.read(path + "/role-id"),
                    secret_id=self.write(path + "/secret-id")["secret_id"])


class Confman(Client):
    """With auth enabled, logged in as root, whose password is "pw"."""

    def __init__(self, seal=True, args=(), tls=False):
        self.node = vault_node(seal, tls=tls, args=["--bcrypt-cost", "4", *args]).start()
        super().__init__(self.node.vault_port, cert=self.node.cert)
        self.folder, self.close = self.node.folder, self.node.close
        self.log_in_as_root()

    def log_in_as_root(self):
        try:
            self.native("PUT", "users/root", roles=["root"])
            self.native("POST", "users/root?action=password", password="pw")
            self.native("POST", "/v3/auth/enable")
            self.token = self.login("userpass/login/root", password="pw").token
        except BaseException:
            self.close()
            raise

    @property
    def process(self):
        return self.node.process

    def native(self, method, path, /, **body):
        status, answer = Client(self.node.port, cert=self.cert).ask(
            method, path, None if method == "GET" else body,
            {"Authorization": "Bearer " + self.token} if self.token else {})
        assert status < 300, (path, status, answer)
        return answer


class ConfmanCluster(Confman):
    """Three members. The client talks to one that follows at first."""

    def __init__(self):
        self.cluster = Cluster(3)
        self.close, members = self.cluster.close, list(self.cluster.members.values())
        key = make_key(members[0].folder)
        for m in members:
            m.vault_port = free_port()
            m.args = ["--bcrypt-cost", "4", "--seal-key-file", key,
                      "--vault-listen", "127.0.0.1:%d" % m.vault_port]
        try:
            self.node = self.cluster.start().followers()[0]
        except BaseException:
            self.close()
            raise
        Client.__init__(self, self.node.vault_port)
        self.folder = self.node.folder
        self.log_in_as_root()

    def leader(self):
        return wait_until(lambda: next((m for m in self.cluster.running() if Client(
            m.vault_port).ask("GET", "sys/leader")[1].get("is_self")), None), 30, "a member leads")

    def kill_leader(self):
        """Starts it again once another member leads."""
        leader = self.leader()
        leader.kill()
        self.leader()
        leader.start()
        leader.wait_ready()


class Vault(Client):
    """In development mode, or with integrated storage and TLS."""

    def __init__(self, raft=False):
        self.folder = tempfile.mkdtemp(prefix="confman-test-")
        super().__init__(free_port(), "root", make_certificate(self.folder)[0] if raft else None)
        config = os.path.join(self.folder, "vault.hcl")
        with open(config, "w", encoding="utf-8") as f:
            f.write(RAFT % dict(folder=self.folder, port=self.port, cluster=free_port()))
        args = ["-config", config] if raft else [
            "-dev", "-dev-no-store-token", "-dev-root-token-id=root",
            "-dev-listen-address=127.0.0.1:%d" % self.port]
        self.process = subprocess.Popen([VAULT, "server", *args], env=dict(HOME=self.folder),
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            if raft:
                self.initialize()
            wait_until(lambda: self.status("secret/config") == 200, 120, "Vault is ready")
        except BaseException:
            self.close()
            raise

    def initialize(self):
        wait_until(lambda: self.status("sys/health"), 120, "Vault listens")
        made = self.write("sys/init", secret_shares=1, secret_threshold=1)
        self.token = made["root_token"]
        self.write("sys/unseal", key=made["keys"][0])
        wait_until(lambda: self.status("sys/mounts") == 200, 120, "Vault leads")
        self.write("sys/mounts/secret", type="kv-v2")

    def close(self):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)
