"""hvac's own integration tests, unchanged, against confman; `make conformance` calls it.

Only their server manager is replaced: each class gets a new confman with auth enabled. A test may
fail only if it is listed in EXPECTED. tools/clients.sh fetches hvac's source.
"""
import logging
import os
import re
import sys
import unittest
from unittest import mock

from lib.node import ROOT

SOURCE = os.environ.get("HVAC_SOURCE", os.path.join(ROOT, "build", "clients", "hvac-2.4.0"))
sys.path[:0] = [SOURCE, os.path.join(SOURCE, "needs")]

import hvac

from lib.vault_servers import Confman, ConfmanCluster

SUITES = (("api/secrets_engines", "test_kv_v[12].py"), ("api/secrets_engines", "test_transit.py"),
          ("api/auth_methods", "test_approle.py"), ("api/auth_methods", "test_token.py"),
          ("api/system_backend", "test_*.py"), ("v1", "test_*.py"))
EXPECTED = {
    "test_rekey_|root_with_completion": "fails on Vault 2.0.1 too",
    "TestLease|test_read_lease": "expects a certificate to have a lease",
    "test_sign_verbatim|test_sign_self_issued|test_revoke_issuer": "the route is not supported",
    "test_submit_ca_information": "imports a CA that has expired",
    "test_audit_backend|hash_returned": "enables an audit device",
    "test_auth_backend_manipulation|test_auth_gcp": "enables the GitHub or GCP auth method",
    "generate_root_then_cancel": "generates a root token",
    "test_generic_secret_backend|test_list_directory|test_write_data|test_gh51":
        "expects secret/ to be absent, and makes it version 1",
}


class Manager:
    def __init__(self, **unused):
        self.server = self.client = self.keys = self.root_token = None

    def start(self):
        self.server = Confman(seal=False)
        self.root_token = self.server.token
        self.client = hvac.Client(url=self.server.url, token=self.root_token)

    def initialize(self):
        self.keys = self.client.sys.initialize(secret_shares=5, secret_threshold=3)["keys"]

    def unseal(self):
        self.client.sys.submit_unseal_keys(self.keys)

    def get_active_vault_addresses(self):
        return [self.server.url]

    def stop(self):
        self.server.close()


class ClusterManager(Manager):
    """For the PKI tests: three members, whose leader is killed halfway."""
    running: ConfmanCluster

    def start(self):
        self.server = ClusterManager.running = ConfmanCluster()
        self.root_token = self.server.token
        self.client = hvac.Client(url=self.server.url, token=self.root_token)

    def initialize(self):
        self.keys = []

    def unseal(self):
        """The members have a key file."""


class PkiResult(unittest.TestResult):
    def startTest(self, test):
        super().startTest(test)
        if self.testsRun == 16:
            ClusterManager.running.kill_leader()


def main():
    if not os.path.isdir(SOURCE):
        print("hvac's source is not installed\n0 passed, 0 failed, 1 skipped")
        return 0
    from tests.utils import get_vault_version_string, hvac_integration_test_case
    get_vault_version_string.cache = "2.0.1"    # decides which tests are skipped
    hvac_integration_test_case.shutil = mock.Mock(which=lambda name: None)    # no HA by Consul
    logging.disable()
    result = PkiResult()
    hvac_integration_test_case.ServerManager = ClusterManager
    unittest.TestLoader().discover(
        os.path.join(SOURCE, "tests/integration_tests/api/secrets_engines"), "test_pki.py",
        SOURCE).run(result)
    print("PKI: %d of %d passed" % (
        result.testsRun - len(result.failures + result.errors + result.skipped), result.testsRun))
    hvac_integration_test_case.ServerManager = Manager
    for folder, pattern in SUITES:
        unittest.TestLoader().discover(os.path.join(SOURCE, "tests/integration_tests", folder),
                                       pattern, SOURCE).run(result)
    failed = {test.id(): trace for test, trace in result.failures + result.errors}
    unexpected = 0
    for name, trace in sorted(failed.items()):
        why = next((why for names, why in EXPECTED.items() if re.search(names, name)), None)
        unexpected += not why
        print("%s: %s" % (name.partition("integration_tests.")[2], why or "\n" + trace))
    print("%d skipped, %d expected to fail" % (len(result.skipped), len(failed) - unexpected))
    print("%d passed, %d failed" % (result.testsRun - len(failed) - len(result.skipped),
                                    unexpected))
    return 1 if unexpected else 0


if __name__ == "__main__":
    sys.exit(main())
