"""What a follower counts of the writes that it forwards."""
import contextlib
import unittest

import pytest

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.node import confman_only

pytestmark = pytest.mark.cluster

FAILED = "etcd_server_proposals_failed_total"


@confman_only
class FollowerMetricsTest(unittest.TestCase):
    def test_a_forwarded_write_is_not_counted_as_failed(self):
        with Cluster(2, args=["--election-timeout-ms", "2000"]) as cluster:
            follower = cluster.followers()[0]
            before = follower.metrics()[FAILED]
            with contextlib.closing(follower.api()) as api:
                for _ in range(10):
                    api.Put(pb.PutRequest(key=b"k", value=b"v"), timeout=60)
            self.assertEqual(follower.metrics()[FAILED], before)
