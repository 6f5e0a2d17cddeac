"""A key is not dropped while a secret still needs it."""
import tempfile

import pytest

from lib.discovery import SECONDS, DiscoveryTest
from lib.mesh_kit import seal_options
from lib.node import wait_until

WAITING = "confman_secrets_rewrap_waiting"


class RewrapTest(DiscoveryTest):
    def setUp(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        self.args = ("--rewrap-rate", "1", *seal_options(folder))  # scans 100 secrets a second
        super().setUp()

    @pytest.mark.check
    def test_a_second_rotation_restarts_the_scan(self):
        def revision():
            return self.must("GET", "/v1/status")["revision"]

        for i in range(201):
            self.must("PUT", f"/v1/secrets/z{i}", dict(data=dict(k="v")))
            self.must("POST", f"/v1/secrets/z{i}?action=destroy&versions=1")
        before = revision()
        self.must("POST", "/v1/secrets?action=rotate")
        wait_until(lambda: self.metric(WAITING) or revision() > before + 1, SECONDS,
                   "the scan has passed the name a, or has finished")
        self.must("PUT", "/v1/secrets/a", dict(data=dict(k="v")))
        self.must("POST", "/v1/secrets?action=rotate")
        wait_until(lambda: not self.metric(WAITING), SECONDS, "the older keys are dropped")
        self.assertEqual(self.must("GET", "/v1/secrets/a")["data"], dict(k="v"))
