"""The stories of the mesh across two regions."""
import base64
import pathlib
import re
import shutil
import subprocess
import tempfile

from lib.mesh_kit import Api
from lib.node import make_certificate
from lib.regions import Federation, request
from mesh.stage import PLAIN, Mesh, get


def subject(sidecar, *what):
    return subprocess.run(["openssl", "x509", "-noout", *what, "-in",
                           sidecar.dir / "now/identity.pem"], capture_output=True, text=True).stdout


class Regions(Mesh):
    def begin(self, *options):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="confman-mesh-"))
        self.addCleanup(shutil.rmtree, self.folder)
        self.federation = self.enterContext(Federation(eu=1, us=1))
        self.eu, self.us = self.federation.join()
        self.processes, self.cert = [], None
        self.addCleanup(self.end_processes)
        self.us.cli("mesh", "init", "--ttl", "12", *map(self.path, options))
        self.until(lambda: self.us.ask("GET", "mesh/trust").status == 200)
        print("\n" + self._testMethodName, flush=True)

    def path(self, word):
        return str(self.folder / word) if word.endswith(".key") else word

    def at(self, region):
        self.api, self.members = Api(region.door), region.members
        return self

    def authority(self, region, what):
        regions = region.get("mesh")["authority"]["regions"]
        return {r["region"]: r[what] for r in regions}

    def wait_for_issuers(self, **sidecars):
        for region, p in sidecars.items():
            self.until(lambda: f"OU = {region}," in subject(p, "-issuer"))

    def test_calls_go_to_another_region(self):
        self.begin()
        self.at(self.eu).api.configure("traffic", "payment", connection_ms=1000)
        far = self.at(self.us).server("far")
        self.until(lambda: b"far" in self.eu.ask("GET", "services/payment").body)
        web = self.at(self.eu).load()
        self.wait_for_issuers(eu=web, us=far)
        self.reach([web], "far")
        near = self.server("near")
        self.reach([web], "near")
        near.stop()
        self.reach([web], "far")
        self.eu.door.kill()     # a member that starts must not take the other region's away
        self.eu.door.start().wait_ready()
        self.federation.settle()
        self.api.configure("traffic", "payment", connection_ms=1000,
                           subsets=dict(far=dict(tag="far")), routes=[dict(to=dict(far=100))])
        self.until(lambda: "far 100% (1 healthy)" in self.eu.cli("mesh", "status"))
        roots = (web.dir / "now/roots.pem").read_text()
        self.us.cli("mesh", "rotate")
        self.until(lambda: all(roots not in (p.dir / "now/roots.pem").read_text()
                               for p in (web, far)))
        self.wait_for_issuers(eu=web, us=far)
        self.none_failed([web])

    def test_an_issuer_that_no_root_signed_is_replaced(self):
        """Below level 9, users other than root could store a region's record."""
        def ask(what, **fields):
            body = {k: base64.b64encode(v).decode()
                    for k, v in dict(fields, key=b"confman/mesh/ca/eu").items()}
            answer = request(self.eu.door.port, "POST", "/v3/kv/" + what, body)
            self.assertEqual(answer.status, 200, answer)
            return answer.json

        def record():
            return b"".join(base64.b64decode(kv["value"]) for kv in ask("range").get("kvs", []))
        self.begin()
        self.until(lambda: b"BEGIN CERTIFICATE" in record())
        stored = record()
        real = re.search(rb"-----BEGIN CERTIFICATE.*?END CERTIFICATE-----\n", stored, re.S)[0]
        forged = pathlib.Path(make_certificate(self.folder)[0]).read_bytes()
        self.assertLessEqual(len(forged), len(real))
        ask("put", value=stored.replace(real, forged.ljust(len(real), b"\n")))
        self.until(lambda: forged not in record() and b"BEGIN CERTIFICATE" in record())

    def test_a_region_that_is_cut_off(self):
        def step():
            return self.eu.get("mesh")["authority"]["step"]
        self.begin()
        self.at(self.eu).api.configure("traffic", "payment", connection_ms=1000)
        server, web = self.at(self.us).server("v1"), self.caller()
        self.wait_for_issuers(us=web)
        token = self.us.cli("mesh", "admit", "web").strip()
        with self.federation.without(self.eu):
            self.eu.cli("mesh", "rotate")
            for _ in "joins", "renews":
                self.api.cli("service", "certificate", "--service", "web", "--once", "--dir",
                             self.folder / "once", env=dict(PLAIN, CONFMAN_MESH_JOIN=token),
                             check=True)
            self.assertEqual(get(web.port), (200, "v1"))
            # A renewal may come between the two steps, so every serial is revoked as it appears.
            serials = set()
            while "was revoked" not in web.log.read_text():
                serial = subject(web, "-serial").strip().partition("=")[2]
                serials.add(serial)
                self.us.cli("mesh", "revoke", serial, "--local")
            self.until(lambda: get(web.port)[0] == 503)
            self.assertIn(serial, subprocess.run(
                f"openssl storeutl -noout -text -crls {server.dir}/now/crl.pem".split(),
                capture_output=True, text=True).stdout)
            self.until(lambda: self.authority(self.eu, "behind") == dict(eu=False, us=True))
            self.assertIn("us signs with its own issuer; the rotation waits for it",
                          self.eu.cli("mesh", "status"))
            self.assertEqual(step(), "announced")
        self.until(lambda: self.eu.get("mesh")["authority"]["revoked"] == len(serials))
        self.until(lambda: self.authority(self.us, "revoked_locally") == dict(eu=0, us=0))
        self.until(lambda: step() != "announced")

    def test_a_root_key_outside(self):
        self.begin("--root-key-out", "root.key")
        self.until(lambda: set(self.authority(self.us, "issuer").values()) == {"needs_root_key"})
        web = self.at(self.us).join("certificate", "web")
        self.until((web.dir / "now").exists)
        self.assertNotIn("OU =", subject(web, "-issuer"))
        renew = ["mesh", "renew", "--local", "--root-key"]
        self.assertIn("needs root_key", self.us.cli(*renew[:-1], status=1))
        self.assertIn("not the private key",
                      self.us.cli(*renew, str(web.dir / "now/identity.key"), status=1))
        self.assertIn("Done in us", self.us.cli(*renew, self.path("root.key")))
        self.wait_for_issuers(us=web)
        self.until(lambda: self.authority(self.eu, "issuer") == dict(eu="needs_root_key", us="own"))

    def test_a_removed_region_counts_no_more(self):
        def trust():
            return self.eu.get("mesh/trust")
        self.begin()
        self.until(lambda: trust()["crl"].count("BEGIN") == 3)
        web = self.at(self.eu).join("certificate", "web")
        self.until((web.dir / "now").exists)
        self.eu.cli("region", "remove", "us", "--force")
        self.until(lambda: (web.dir / "now/crl.pem").read_text().count("BEGIN") == 2)
