"""The mesh's CA while a region is drained, unreachable or rejoining."""
import re
import unittest
from concurrent.futures import ThreadPoolExecutor

import pytest
from cryptography import x509

from lib.regions import Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]
SERIAL = "1a" * 16


def revoked(region, after=0):
    """For each revocation list that a sidecar would get, whether it contains SERIAL."""
    text = region.ask("GET", f"mesh/trust?after={after}").json.get("crl", "")
    return [int(SERIAL, 16) in [r.serial_number for r in x509.load_pem_x509_crl(pem.encode())]
            for pem in re.findall("-----BEGIN.*?END X509 CRL-----", text, re.S)]


class Revocation(unittest.TestCase):
    def setUp(self):
        self.all = self.enterContext(Federation(eu=1, us=1))
        self.eu, self.us = self.all.join()
        self.eu.cli("mesh", "init")
        eventually(lambda: revoked(self.eu) == revoked(self.us) == [False] * 3)

    def test_a_drained_region_revokes_and_rotates(self):
        self.eu.cli("region", "drain", "us")
        self.assertIn("drained", self.us.cli("mesh", "revoke", SERIAL, "--local", status=1))
        self.eu.cli("mesh", "revoke", SERIAL)
        eventually(lambda: revoked(self.eu) == revoked(self.us) == [True] * 3)
        self.eu.cli("mesh", "rotate")
        eventually(lambda: revoked(self.eu) == [True] * 6)

    def test_the_issuing_region_is_down(self):
        self.eu.door.kill()
        version = self.us.get("mesh/trust")["version"]
        self.us.cli("mesh", "revoke", SERIAL, "--local")
        self.assertEqual(revoked(self.us, version), [True] * 3)

    def test_a_conflict_on_the_record_of_a_region_can_be_discarded(self):
        with self.all.without(self.us):
            self.us.cli("mesh", "revoke", SERIAL, "--local")
            self.eu.cli("region", "remove", "us", "--force")
            self.all.proxy.tell("heal")
            eventually(lambda: self.us.ask("GET", "config/k").status == 421)
            self.us.cli("region", "rejoin")
        eventually(lambda: revoked(self.eu) == revoked(self.us) == [True] * 3)
        eventually(lambda: self.us.get("conflicts?prefix=confman/mesh/ca/")["items"][0]
                   ["superseded"])
        self.assertIn("discard the conflict", self.eu.cli("region", "restore-all", "us", status=1))

    def test_a_rejoining_region_brings_back_no_old_list(self):
        def is_back():
            lists = revoked(self.eu)
            self.assertNotIn(False, lists)
            return len(lists) == 3
        self.eu.cli("region", "drain", "us")
        self.eu.cli("region", "remove", "us")
        eventually(lambda: len(revoked(self.eu)) == 2)
        self.eu.cli("mesh", "revoke", SERIAL)
        with ThreadPoolExecutor() as pool:
            rejoin = pool.submit(self.us.cli, "region", "rejoin")
            eventually(is_back)
            rejoin.result()
