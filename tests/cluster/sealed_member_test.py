"""A rotated secret reaches applications whose member is sealed."""
import subprocess
import tempfile

import pytest

from lib.cluster import Cluster
from lib.node import confman_bin, confman_only
from lib.seal import make_key
from lib.secret_kit import SecretsCase


@confman_only
@pytest.mark.check
class SealedMemberTest(SecretsCase):
    @classmethod
    def setUpClass(cls):
        key = make_key(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cluster = cls.enterClassContext(Cluster(2, args=["--seal-key-file", key]))
        cls.node, cls.sealed = cluster.members.values()

    def test_rotation(self):
        both = "%s,%s" % (self.sealed.endpoint, self.node.endpoint)
        by_option = ("--map", self.id_ + "/password=", "--secret", self.id_ + "#password=PASSWORD")
        self.rotate("first")
        self.config("password", self.reference())
        instances = {"reference": (both, ()), "option": (both, by_option),
                     "alone": (self.sealed.endpoint, ())}
        for name, (endpoint, options) in instances.items():
            alone = self.start("--follow-secrets", "--spread", "0", *options, name=name,
                               endpoint=endpoint)
        for name in instances:
            self.await_line("start %s - first" % name)
        self.seal("seal")
        self.rotate("second")
        self.await_line("start reference - second")
        self.await_line("start option - second")
        self.assertIn("sealed", alone.stderr.readline())
        self.await_states(*sorted([("running", False)] * 2 + [("behind", True)]))
        self.seal("unseal")
        self.await_line("start alone - second")

    def states(self):
        return sorted(super().states())

    def seal(self, verb):
        subprocess.run([confman_bin(), "seal", verb, "--endpoint", self.sealed.endpoint],
                       check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
