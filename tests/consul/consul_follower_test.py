"""Consul transactions that a follower forwards to the leader."""
import unittest

import pytest

from lib.cluster import Cluster
from lib.consul_model import compare
from lib.node import free_port, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.check]


class FollowerTest(unittest.TestCase):
    def test_random_transactions_match_the_model(self):
        cluster = Cluster(3)
        for member in cluster.members.values():
            member.consul_port = free_port()
            member.args = ["--listen-consul", "127.0.0.1:%d" % member.consul_port]
        with cluster:
            follower = cluster.followers()[0]
            wait_until(lambda: follower.metrics()["confman_level"] >= 10, 60, "cluster version 10")
            compare(self, follower.consul_port, seed=2, rounds=100)
            cluster.settle()
