"""A region catches up from a third region that has lost its outbox."""
import contextlib
import os
import shutil
import unittest

import pytest

from lib.etcd_api import pb
from lib.regions import PATIENCE, Federation, eventually, shared

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def start(region):
    region.door.start().wait_ready(PATIENCE)


class Fork(unittest.TestCase):
    def test_a_value_replaced_after_a_disk_revert_becomes_a_conflict(self):
        f = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        eu.cli("region", "share", "r/", "replicated")
        f.settle()
        eu.door.stop()
        ap.door.stop()
        shutil.copytree(ap.door.data, ap.door.data + ".old")
        start(ap)
        ap.do("PUT", "keys/r/k", "lost")
        us.sees("r/k", "lost")
        us.door.stop()

        ap.door.kill()
        ap.door.wipe()
        os.rename(ap.door.data + ".old", ap.door.data)
        start(ap)
        start(eu)
        keys = ["a", "b", "c", "d", "k"]
        for key in keys:
            ap.do("PUT", "keys/r/" + key, "new")
        eu.sees("r/k", "new")
        ap.door.stop()
        eu.door.stop()
        shutil.rmtree(eu.door.data + "/outbox")

        start(eu)
        start(us)
        eventually(lambda: shared(us.door) == dict.fromkeys(keys, "new"), "us has caught up")
        eventually(lambda: "without verifying" in str(us.get("regions")["alarms"]))
        with contextlib.closing(us.door.api()) as api:
            alarm, replaced = (api.Range(pb.RangeRequest(key=key), timeout=PATIENCE).kvs[0]
                               for key in (b"confman/failover/lost/us/4", b"r/k"))
        self.assertLess(alarm.create_revision, replaced.mod_revision)
        conflict, = eventually(lambda: us.get("conflicts")["items"], "the conflict")
        us.cli("region", "restore", conflict["id"])
        eu.sees("r/k", "lost")
