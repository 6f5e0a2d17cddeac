"""Sealed members and changes of the seal's keys: secrets stay readable, and rotations arrive."""
import contextlib
import subprocess
import tempfile
import unittest

import pytest

from lib.cluster import Cluster
from lib.discovery import SECONDS, DiscoveryTest
from lib.etcd_api import pb
from lib.mesh_kit import seal_options
from lib.node import confman_bin, confman_only, wait_until
from lib.region_secrets import new_shares, put, reads, unseal
from lib.regions import PATIENCE, Federation, Region, eventually
from lib.seal import make_key
from lib.secret_kit import SecretsCase

IS_LEADER = "etcd_server_is_leader"


# A rotated secret reaches applications whose member is sealed. A new key file seals no member.


@pytest.mark.cluster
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
            alone = self.start("--spread", "0", *options, name=name,
                               endpoint=endpoint)
        for name in instances:
            self.await_line("start %s - first" % name)
        self.sealed.cli.must("seal", "seal")
        self.rotate("second")
        self.await_line("start reference - second")
        self.await_line("start option - second")
        self.assertIn("sealed", alone.stderr.readline())
        self.await_states(*sorted([("running", False)] * 2 + [("behind", True)]))
        self.sealed.cli.must("seal", "unseal")
        self.await_line("start alone - second")

    def test_a_change_that_cannot_be_applied_is_shown(self):
        self.call("PUT", "/v1/environments/child", {"parent": "default"})
        self.rotate("first")
        self.config("password", self.reference())
        runs = [self.start("--environment", name, name=name, endpoint=self.sealed.endpoint)
                for name in ("default", "child")]
        self.await_states(*[("running", False)] * 2)
        self.sealed.cli.must("seal", "seal")
        self.config("host", "plain")    # It needs no secret, so it arrives.
        for name in "default", "child":
            self.await_line("start %s plain first" % name)
        self.config("host", "new-" + self.reference())
        for run in runs:  # They report this after they have subscribed again.
            self.assertIn("sealed", run.stderr.readline())
        self.await_states(*[("behind", False)] * 2)
        self.sealed.cli.must("seal", "unseal")
        self.await_line("start child new-first first")
        self.await_states(*[("running", False)] * 2)

    def states(self):
        return sorted(super().states())


@pytest.mark.cluster
@confman_only
@pytest.mark.check
class NewKeyFileTest(unittest.TestCase):
    def secret(self, member, *args):
        """Retries, because an election may follow a restart."""
        command = [confman_bin(), "secret", *args, "--endpoint", member.endpoint]
        wait_until(lambda: subprocess.run(command, stdin=subprocess.DEVNULL).returncode == 0,
                   30, "secret %s succeeds" % args[0])

    def restart(self, member, key, previous=None):
        member.stop()
        member.args = [*member.args, "--seal-key-file", key,
                       "--seal-key-file-previous", previous or ""]
        member.start().wait_ready()

    def test_the_documented_steps_seal_no_member(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        old, new = make_key(folder), make_key(folder, "new.key")
        a, b = self.enterContext(Cluster(2, args=["--seal-key-file", old])).members.values()
        self.secret(a, "put", "before", "k=v")
        for keys in ((old, new), (new, old), (new,)):
            if keys == (new,):
                self.secret(a, "rotate")
            for member in (a, b):
                self.restart(member, *keys)
                for writer, reader in ((a, b), (b, a)):
                    self.secret(writer, "put", "during", "k=v")
                    self.secret(reader, "get", "during")
        self.secret(b, "get", "before")


@pytest.mark.cluster
@confman_only
@pytest.mark.check
class SealedLeaderTest(unittest.TestCase):
    def test_a_rotation_is_reported_as_waiting_until_the_leader_is_unsealed(self) -> None:
        region, = self.enterContext(Federation(eu=2)).ready()
        leader = wait_until(lambda: next((m for m in region.members if m.metrics()[IS_LEADER]),
                                         None), PATIENCE, "a leader is elected")
        region.door, = (m for m in region.members if m is not leader)

        secrets = [put(region, "first")]
        for kind in "seal", "secret":
            leader.cli.run("seal", "seal")
            region.cli(kind, "rotate")
            secrets.append(put(region, "during-" + kind))
            eventually(lambda: leader.metrics()["confman_secrets_rewrap_waiting"])
            for status in region.cli("seal", "status"), leader.cli.run("seal", "status").stdout:
                self.assertIn("not done", status)
            self.assertIn("key rotations wait", leader.cli.run("doctor").stdout)
            self.assertTrue(all(reads(region, path) for path in secrets))

            leader.cli.run("seal", "unseal")
            eventually(lambda: not leader.metrics()["confman_secrets_rewrap_waiting"]
                       and region.get("seal")["root_keys"] == 1)
            self.assertTrue(all(reads(region, path) for path in secrets))
        self.assertEqual(region.get("secrets/first")["key_version"], 2)


def local_seal_config(region: Region) -> bytes:
    with contextlib.closing(region.door.api()) as api:
        return api.Range(pb.RangeRequest(key=b"confman/seal-config"), timeout=60).kvs[0].value


@pytest.mark.cluster
@confman_only
@pytest.mark.check
class RegionsTest(unittest.TestCase):
    def test_new_shares_replace_those_already_entered(self) -> None:
        eu, us = self.enterContext(Federation(eu=1, us=1)).join()
        put(eu, "db")
        old = eu.do("POST", "seal/init", dict(shares=5, threshold=3, renew=True)).json["keys"]
        eventually(lambda: us.get("seal").get("threshold") == 3)
        for share in old[:2]:
            us.do("POST", "seal/unseal", dict(share=share))
        new = new_shares(eu, renew=True)
        eventually(lambda: us.get("seal")["threshold"] == 2)
        unseal(us, new)
        self.assertTrue(reads(us, "db"))

    def test_a_removed_region_shows_the_last_seal(self) -> None:
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        put(eu, "db")
        shares = new_shares(eu, renew=True)
        eventually(lambda: us.get("seal").get("threshold") == 2)
        unseal(us, shares)
        eu.cli("region", "home", "confman/", "us")
        us.do("POST", "seal/init", dict(shares=5, threshold=3, renew=True))
        eventually(lambda: local_seal_config(eu) == local_seal_config(us))
        us.cli("region", "remove", "eu")
        eventually(lambda: not eu.get("seal").get("root_keys"))
        self.assertEqual(eu.get("seal")["threshold"], 3)


WAITING = "confman_secrets_rewrap_waiting"


class RewrapTest(DiscoveryTest):
    """A key is not dropped while a secret still needs it."""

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
