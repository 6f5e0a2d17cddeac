"""The metrics that etcd's stock dashboard and alerts (contrib/mixin in its repository) read."""
import contextlib
import re
import unittest

import grpc
import pytest

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.node import confman_only, wait_until
from lib.web import curl

pytestmark = pytest.mark.cluster

GRPC = {"grpc_type", "grpc_service", "grpc_method"}
COMMITTED, APPLIED, FAILED, PENDING = ("etcd_server_proposals_" + name for name in (
    "committed_total", "applied_total", "failed_total", "pending"))
# The type and the labels that each has in etcd.
MIXIN = {
    "etcd_disk_backend_commit_duration_seconds": ("histogram", {"le"}),
    "etcd_disk_wal_fsync_duration_seconds": ("histogram", {"le"}),
    "etcd_mvcc_db_total_size_in_bytes": ("gauge", set()),
    "etcd_mvcc_db_total_size_in_use_in_bytes": ("gauge", set()),
    "etcd_network_client_grpc_received_bytes_total": ("counter", set()),
    "etcd_network_client_grpc_sent_bytes_total": ("counter", set()),
    "etcd_network_peer_received_bytes_total": ("counter", {"From"}),
    "etcd_network_peer_round_trip_time_seconds": ("histogram", {"To", "le"}),
    "etcd_network_peer_sent_bytes_total": ("counter", {"To"}),
    "etcd_network_peer_sent_failures_total": ("counter", {"To"}),
    "etcd_server_has_leader": ("gauge", set()),
    "etcd_server_leader_changes_seen_total": ("counter", set()),
    APPLIED: ("gauge", set()),
    COMMITTED: ("gauge", set()),
    FAILED: ("counter", set()),
    PENDING: ("gauge", set()),
    "etcd_server_quota_backend_bytes": ("gauge", set()),
    "grpc_server_handled_total": ("counter", GRPC | {"grpc_code"}),
    "grpc_server_handling_seconds": ("histogram", GRPC | {"le"}),
    "grpc_server_started_total": ("counter", GRPC),
    "process_resident_memory_bytes": ("gauge", set()),
}
PUT = 'grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"'


@confman_only
@pytest.mark.check
class MixinTest(unittest.TestCase):
    def check_types_and_labels(self, member):
        page = curl(member.url + "/metrics").body.decode()
        for name, (kind, labels) in MIXIN.items():
            self.assertIn("# TYPE %s %s\n" % (name, kind), page)
            series = name + "_bucket" if kind == "histogram" else name
            first = re.search(r"^%s(\{.*\})? \S+$" % series, page, re.M)
            self.assertTrue(first, name)
            self.assertEqual(set(re.findall(r'(\w+)="', first[0])), labels, name)

    def check_a_write(self, leader, api):
        before = leader.metrics()
        api.Put(pb.PutRequest(key=b"k", value=bytes(500000)), timeout=60)
        first, after, last = leader.status(60), leader.metrics(), leader.status(60)
        for name in ("grpc_server_started_total{%s}" % PUT,
                     'grpc_server_handled_total{%s,grpc_code="OK"}' % PUT,
                     "grpc_server_handling_seconds_count{%s}" % PUT):
            self.assertEqual(after[name], before[name] + 1, name)
        for name in ("etcd_network_client_grpc_received_bytes_total",
                     "etcd_mvcc_db_total_size_in_bytes"):
            self.assertGreater(after[name], before[name] + 400000, name)
        self.assertTrue(first.raftAppliedIndex <= after[APPLIED] <= after[COMMITTED] <=
                        last.raftIndex)
        self.assertEqual(after["etcd_server_quota_backend_bytes"], 1 << 30)
        self.assertEqual(after["etcd_server_has_leader"], 1)

    def test_values(self):
        args = ["--metrics", "extensive", "--quota-backend-bytes", str(1 << 30),
                "--election-timeout-ms", "2000"]
        with Cluster(2, args=args) as cluster:
            leader, follower = cluster.leader(), cluster.followers()[0]
            api = self.enterContext(contextlib.closing(leader.api()))
            self.check_a_write(leader, api)
            self.check_types_and_labels(leader)

            before = leader.metrics()
            failures = 'etcd_network_peer_sent_failures_total{To="%x"}' % follower.id
            follower.kill()
            write = api.Put.future(pb.PutRequest(key=b"k"), timeout=60)
            wait_until(lambda: leader.metrics()[PENDING] or write.done(), 30, "a pending write")
            self.assertEqual(write.code(), grpc.StatusCode.UNAVAILABLE)
            wait_until(lambda: not leader.metrics()["etcd_server_has_leader"], 30, "no leader")
            after = leader.metrics()
            self.assertGreater(after[FAILED], before[FAILED])
            self.assertGreater(after[failures], before[failures])
