"""Sends the same requests to release 0.2 and to this build, and compares the responses, the
stored records and the metric names. This build may add to them, but must change nothing else."""
import contextlib
import os
import re
import subprocess
import unittest
from unittest import mock

from lib.node import ROOT, Node, confman_bin
from lib.protocols import LISTEN_FLAGS, add_listeners
from lib.recording import STABLE_ROWS, TEXT_ROWS, Recording, differences
from lib.regions import Federation
from lib.release import RELEASES
from lib.route_client import SECONDS, Client
from lib.route_setup import MOUNTS, REFUSAL_FORMATS
from lib.seal import sealed_node
from lib.web import curl

RELEASE = RELEASES["0.2"]

# Patterns for the lines of differences(), each with its reason. Unless a difference only adds
# something, it also belongs in the upgrade docs.
INTENDED = [
    (r"[vV]ersion.*0\.1\.0.* -> |0\.1\.0.* -> .*\d\.\d+\.\d", "The release's number has risen."),
    (r"\.detail: '.*' -> ['\"]|^grpc .* body: 'etcdserver: ", "Error texts were reworded."),
    (r"(drafts|propose_change) read .*pointer: '' -> '/changes/0'", "It names the refused change."),
    (r"PUT /v1/drafts/{id} read body\$\.errors.* -> missing", "The list only repeated the detail."),
    (r"/v1/cluster root body\$\.level: 9 -> \d", "The cluster version has risen."),
    (r"login/callback root status: 503 -> 404", "Without an issuer, a retry cannot succeed."),
    (r"logged_out: True -> False", "A logout never revoked a service account's key."),
    (r"action=configure malformed status: 200 -> 400", "The body was ignored."),
    (r"\.perm\w*\.(\w+,confman/log/(prod|default|mesh|e\d+)/|Y29uZm1hbi9sb2cv).* -> missing",
     "A grant no longer covers confman/log/ENVIRONMENT/, which could be another environment's."),
    (r"propertySources\[\d\]\.name: .* -> 'confman:", "Sources are named as in Spring's server."),
    (r"sys/unseal \w+ header\.x-confman-age-ms", "Unsealing is not a read."),
    (r"sys/plugins/catalog root body\$\.data\.(secret|detailed)", "The database engine is new."),
    (r"login/.*mount_type: 'userpass' -> ''", "As in Vault, a login has no mount type."),
    (r"TaggedAddresses: {} -> missing", "As in Consul, the field is omitted when empty."),
    (r"^consul \w+ /v1/agent/.* read status: (404|500) -> 403",
     "A caller that may read a service is no longer told that it does not exist."),
    (r"'(far)?' -> '10\.0\.0\.9'|^record confman/service/.*/far/\S+ bytes: .* -> .*10\.0\.0\.9",
     "SkipNodeUpdate no longer drops the address of a new node."),
    (r"apps/delta root body\.versions__delta.*'1' -> '\d+'", "It is now a hash of the delta."),
    (r"^metric type etcd_server_proposals_\w+: 'counter' -> 'gauge'", "They are gauges in etcd."),
    (r"^record confman/catalog/\S+ bytes: '(.*)' -> '\1\\t127\.0\.0\.1\\x00",
     "Nodes follow the instances. The release stops reading at their empty ID."),
    (r"^record confman/token/.*'format 2, .* -> 'format 3, ", "A token names its credential."),
    (r"^record confman/vault/accessor/\S+ bytes: '' -> '", "An accessor names its mount."),
    (r"^record confman/(batch|draft|rollout-state|session)/\S+ bytes: .* -> '{",
     "These records have new fields. The released fields are compared one by one."),
]

NEW_LISTENERS = set(LISTEN_FLAGS) - {"consul", "vault", "dns"}     # The release lacks these.


def released_rows():
    tables = {protocol: subprocess.check_output(
        ["git", "show", f"{RELEASE.commit}:src/api/{protocol}/{name}.def"], cwd=ROOT, text=True)
        for protocol, name in dict(rest="route", consul="route", vault="path", mcp="tool").items()}
    return [one for one in STABLE_ROWS if one.protocol not in NEW_LISTENERS
            and (one.protocol not in tables or f"({one.route}," in tables[one.protocol])]


class ReleasedRoutes(Recording):
    """Runs one binary. `seen` maps each request, record and metric to its fields."""

    def __init__(self, binary):
        super().__init__()
        node = sealed_node()
        add_listeners(node, omit=NEW_LISTENERS)
        # The release refuses an OFREP request in the format of the REST API.
        with mock.patch.dict(os.environ, CONFMAN_BIN=binary), node, \
                mock.patch.dict(REFUSAL_FORMATS, ofrep=""), \
                contextlib.closing(Client(node, {})) as self.client:
            self.populate(mounts=[path for path in MOUNTS if path != "mounts/database"])
            for one in TEXT_ROWS + released_rows():
                self.record_row(one)
                self.record_store()
            self.record_metrics()
        with mock.patch.dict(os.environ, CONFMAN_BIN=binary), Federation(eu=1, us=1) as regions:
            self.record_catalog(regions.join()[0])

    def refused_cases(self, one, words):
        """The release aborts on a flag import that is not a JSON object."""
        return [case for case in super().refused_cases(one, words)
                if case[0] != "malformed" or "=flags" not in one.path]


class CurrentCommandLine(unittest.TestCase):
    def test_service_account_set_works_with_the_released_server(self):
        """The release refuses ?action=update, which the CLI recognizes by DOOR_UNKNOWN_ACTION."""
        with mock.patch.dict(os.environ, CONFMAN_BIN=RELEASE.binary()):
            node = self.enterContext(Node())
        for role in "a", "b":
            curl(node.url + "/v3/auth/role/add", body=b'{"name": "%s"}' % role.encode())
        for option, expected in (("--roles=a", (["a"], False)), ("--disabled", (["a"], True)),
                                 ("--roles=b", (["b"], True))):
            subprocess.run([confman_bin(), "service-account", "set", "ci", option,
                            "--endpoint", node.endpoint], check=True, timeout=SECONDS)
            account = curl(node.url + "/v1/service-accounts/ci").json
            self.assertEqual((account["roles"], account["disabled"]), expected)


class Release(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.found = list(differences(ReleasedRoutes(RELEASE.binary()).seen,
                                     ReleasedRoutes(confman_bin()).seen))

    def test_every_difference_is_intended(self):
        lines = [line for line in self.found
                 if not any(re.search(pattern, line) for pattern, _ in INTENDED)]
        if lines:
            self.fail("changed since %s:\n%s" % (RELEASE.name, "\n".join(lines)))

    def test_every_intended_difference_occurs(self):
        self.assertEqual([reason for pattern, reason in INTENDED
                          if not any(re.search(pattern, line) for line in self.found)], [])
