"""Vault's sys/health at a member that cannot serve requests."""
import tempfile
import unittest

import pytest

from lib.cluster import Cluster
from lib.dns_client import connects
from lib.node import free_port, wait_until
from lib.seal import make_key
from lib.web import curl

pytestmark = pytest.mark.cluster


@pytest.mark.check
class VaultHealthTest(unittest.TestCase):
    def test_it_follows_the_quorum(self):
        cluster, port = Cluster(2), free_port()
        for member in cluster.members.values():
            self.addCleanup(member.close)
        first, second = cluster.members.values()
        first.args = ["--vault-listen", "127.0.0.1:%d" % port,
                      "--seal-key-file", make_key(self.enterContext(tempfile.TemporaryDirectory()))]
        health = "http://127.0.0.1:%d/v1/sys/health" % port
        first.start()
        wait_until(lambda: connects(port) and first.status(), 60, "the member runs")
        self.assertEqual(curl(health).status, 474)
        self.assertEqual(curl(health + "?haunhealthycode=299").status, 299)
        second.start()
        wait_until(lambda: curl(health).status == 200, 60, "it has a leader")
        second.kill()
        wait_until(lambda: curl(health).status == 474, 60, "it has lost its leader")
