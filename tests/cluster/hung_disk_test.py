"""A member whose disk hangs must not act on its old data while the others go on."""
import json
import os
import unittest

import pytest

from lib.cluster import Cluster
from lib.hung_disk import hung_disk
from lib.machines import Site
from lib.node import confman_only, wait_until
from lib.protocols import Exchange

SECONDS = 60


def ask(member, method, path, body=None):
    return Exchange(member.port, method, path, body, {}, SECONDS).read()


@pytest.mark.check
@confman_only
class HungDisk(unittest.TestCase):
    def test_the_leader_stops_serving_and_hands_over(self):
        cluster = self.enterContext(Cluster(3))
        leader, follower = cluster.leader(), cluster.followers()[0]
        self.assertEqual(ask(leader, "PUT", "/v1/config/a", dict(value=1)).status, 201)
        with hung_disk(leader):
            self.assertEqual(ask(follower, "PUT", "/v1/config/a", dict(value=2)).status, 200)
            wait_until(lambda: not leader.ready(), SECONDS, "the member is not ready")
            wait_until(lambda: ask(leader, "GET", "/v1/config/a").status == 503, SECONDS,
                       "the member refuses reads")
            wait_until(lambda: not leader.metrics()["etcd_server_is_leader"], SECONDS,
                       "another member leads")
        wait_until(leader.ready, SECONDS, "the member is ready again")
        wait_until(lambda: ask(leader, "GET", "/v1/config/a").json.get("value") == 2, SECONDS,
                   "it serves the new value")

    def test_a_lease_that_the_leader_has_not_applied_is_not_reported_as_expired(self):
        def ttl(lease):
            answer = ask(follower, "POST", "/v3/lease/timetolive", dict(ID=lease))
            return answer.status == 200 and int(answer.json["TTL"])  # The leader may change.

        cluster = self.enterContext(Cluster(3))
        leader, follower = cluster.leader(), cluster.followers()[0]
        self.assertEqual(ask(leader, "PUT", "/v1/config/a", dict(value=1)).status, 201)
        with hung_disk(leader):
            granted = ask(follower, "POST", "/v3/lease/grant", dict(ID=7, TTL=3600))
            self.assertEqual(granted.status, 200)
            self.assertIn(wait_until(lambda: ttl(7), SECONDS, "a TTL"), range(1, 3700))
            self.assertEqual(wait_until(lambda: ttl(8), SECONDS, "a TTL"), -1)

    def test_a_lease_does_not_expire_while_its_renewal_waits_for_the_leaders_disk(self):
        def leases():
            answer = ask(follower, "POST", "/v3/lease/leases", {})
            return answer.status == 200 and [x["ID"] for x in answer.json.get("leases", [])]

        cluster = self.enterContext(Cluster(3))
        leader, follower = cluster.leader(), cluster.followers()[0]
        for lease in 7, 8:
            ask(leader, "POST", "/v3/lease/grant", dict(ID=lease, TTL=4))
        with hung_disk(leader):
            self.assertEqual(ask(follower, "PUT", "/v1/config/a", dict(value=1)).status, 201)
            renewal = Exchange(follower.port, "POST", "/v3/lease/keepalive", dict(ID=7), {},
                               SECONDS)
            wait_until(lambda: leases() == ["7"], SECONDS, "only the other lease expires")
        renewal.read()

    def test_a_stalled_follower_records_its_certificate_only_after_it_has_caught_up(self):
        a, b, c = map(self.enterContext(Site()).machine, "abc")
        a.init()
        a.start()
        for m, options in (b, ()), (c, ("--managed-tls-ttl", "9")):
            m.join(a.token())
            m.start(*options)
        wait_until(lambda: a.voters() == list("abc"), SECONDS, "all members vote")

        def records():
            done = a.root("get", "confman/cluster/member/", "--prefix", "--json", status=None)
            answer = json.loads(done.stdout)
            self.assertIn("header", answer)
            return answer.get("kvs", [])  # before the first record, the exit status is 1

        wait_until(lambda: len(records()) == 3, SECONDS, "each member has a record")
        with hung_disk(c):
            a.root("put", "k", "v")
            wait_until(lambda: c.metric("confman_stalled"), SECONDS, "the member is stalled")
            before = records()
            os.remove(c.path("tls/member.pem"))
            wait_until(lambda: c.metric("confman_certificate_renewals_total") >= 2, SECONDS,
                       "it has used the first new certificate and renewed it")
            self.assertEqual(records(), before)
        wait_until(lambda: records() != before, SECONDS, "it records its certificate")
