"""What a server needs in a container: mounted key files, a plain probe address, few libraries."""
import os
import re
import subprocess
import unittest

import pytest

from lib.isolated import isolated
from lib.node import Node, confman_only, free_port
from lib.web import curl


def mount_secret(folder, **files):
    """Writes files as a kubelet does: root's, mode 0440, behind two symbolic links."""
    os.makedirs(folder + "/..2026_01_01")
    os.symlink("..2026_01_01", folder + "/..data")
    for name, content in files.items():
        with open("%s/..data/%s" % (folder, name), "wb") as f:
            f.write(content)
            os.fchmod(f.fileno(), 0o440)
        os.symlink("..data/" + name, "%s/%s" % (folder, name))


class ProbedNode(Node):
    """A server whose readiness is read from a plain address on all interfaces."""

    def __init__(self, **options):
        super().__init__(kind="confman", **options)
        port = free_port()
        self.probes = "http://127.0.0.1:%d" % port
        self.args += ["--listen-metrics", "http://0.0.0.0:%d" % port]

    def ready(self):
        assert self.alive(), "the server has exited"
        probe = ["curl", "-sf", "--noproxy", "*", self.probes + "/health/ready"]
        return subprocess.run(probe, capture_output=True, check=False).returncode == 0


@confman_only
@pytest.mark.check
class ContainerTest(unittest.TestCase):
    @isolated
    def test_probes_need_no_certificate_and_reach_no_data(self):
        node = ProbedNode(tls=True)
        node.args += ["--trusted-ca-file", node.cert]
        with node:
            for path in ("/metrics", "/health", "/health/live", "/readyz"):
                self.assertEqual(curl(node.probes + path, "-H", "Host: a.b.svc").status, 200, path)
            for path in ("/v1/config", "/v1/cluster", "/ui/", "/v3/kv/range", "/v1/sys/health"):
                self.assertEqual(curl(node.probes + path).status, 404, path)
            put = subprocess.run(["etcdctl", "--endpoints", node.probes, "put", "a", "b"],
                                 capture_output=True, text=True, check=False)
            self.assertIn("Unimplemented", put.stderr)

    @isolated
    def test_public_probes_keep_the_host_check_of_loopback_listeners(self):
        with ProbedNode() as node:
            self.assertEqual(curl(node.url + "/v1/config", "-H", "Host: a.example").status, 421)

    @isolated
    def test_seal_key_of_a_mounted_secret(self):
        node = Node(kind="confman")
        mount_secret(node.folder + "/mount", seal=os.urandom(32))
        node.args += ["--seal-key-file", node.folder + "/mount/seal"]
        with node:
            written = curl(node.url + "/v1/secrets/a", "-X", "PUT", body=b'{"data": {"b": "c"}}')
            self.assertEqual(written.json["version"], 1)
            node.stop()
            for mode in (0o444, 0o460):
                os.chmod(node.folder + "/mount/seal", mode)
                done = subprocess.run(node.command(), capture_output=True, text=True, check=False)
                self.assertIn("other users can access it", done.stderr)

    @isolated
    def test_runs_without_libcurl(self):
        listed = subprocess.run(["ldconfig", "-p"], capture_output=True, text=True, check=True)
        for path in re.findall(r"libcurl\.so\.4 .* => (.*)", listed.stdout):
            subprocess.run(["mount", "--bind", "/dev/null", path], check=True)
        with Node(kind="confman") as node:
            node.stop()
            issuer = "http://127.0.0.1:%d" % free_port()
            for command in (node.command() + ["--oidc-issuer", issuer, "--oidc-audience", "a"],
                            node.command() + ["--reference-vault-address", issuer,
                                              "--reference-vault-token-file", "token"]):
                done = subprocess.run(command, capture_output=True, text=True, check=False)
                self.assertEqual(done.returncode, 1)
                self.assertIn("install the package libcurl4", done.stderr)
