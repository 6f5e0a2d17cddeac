"""A member whose disk hangs must not act on its old data while the others go on."""
import json
import os
import time
import unittest

import pytest

from lib.cluster import Cluster
from lib.hung_disk import hung_disk
from lib.machines import Site
from lib.node import confman_only, wait_until
from lib.protocols import add_listeners

pytestmark = pytest.mark.cluster

SECONDS = 60


@pytest.mark.check
@confman_only
class HungDisk(unittest.TestCase):
    def test_the_leader_stops_serving_and_hands_over(self):
        cluster = self.enterContext(Cluster(3))
        leader, follower = cluster.leader(), cluster.followers()[0]
        self.assertEqual(leader.rest.ask("PUT", "config/a", dict(value=1)).status, 201)
        with hung_disk(leader):
            self.assertEqual(follower.rest.ask("PUT", "config/a", dict(value=2)).status, 200)
            wait_until(lambda: not leader.ready(), SECONDS, "the member is not ready")
            wait_until(lambda: leader.rest.ask("GET", "config/a").status == 503, SECONDS,
                       "the member refuses reads")
            wait_until(lambda: not leader.metrics()["etcd_server_is_leader"], SECONDS,
                       "another member leads")
        wait_until(leader.ready, SECONDS, "the member is ready again")
        wait_until(lambda: leader.rest.ask("GET", "config/a").json.get("value") == 2, SECONDS,
                   "it serves the new value")

    def test_a_lease_that_the_leader_has_not_applied_is_not_reported_as_expired(self):
        def ttl(lease):
            answer = follower.rest.ask("POST", "/v3/lease/timetolive", dict(ID=lease))
            return answer.status == 200 and int(answer.json["TTL"])  # The leader may change.

        cluster = self.enterContext(Cluster(3))
        leader, follower = cluster.leader(), cluster.followers()[0]
        self.assertEqual(leader.rest.ask("PUT", "config/a", dict(value=1)).status, 201)
        with hung_disk(leader):
            granted = follower.rest.ask("POST", "/v3/lease/grant", dict(ID=7, TTL=3600))
            self.assertEqual(granted.status, 200)
            self.assertIn(wait_until(lambda: ttl(7), SECONDS, "a TTL"), range(1, 3700))
            self.assertEqual(wait_until(lambda: ttl(8), SECONDS, "a TTL"), -1)

    def test_a_lease_does_not_expire_while_its_renewal_waits_for_the_leaders_disk(self):
        def leases():
            answer = follower.rest.ask("POST", "/v3/lease/leases", {})
            return answer.status == 200 and [x["ID"] for x in answer.json.get("leases", [])]

        cluster = self.enterContext(Cluster(3))
        leader, follower = cluster.leader(), cluster.followers()[0]
        for lease in 7, 8:
            leader.rest.ask("POST", "/v3/lease/grant", dict(ID=lease, TTL=4))
        with hung_disk(leader):
            self.assertEqual(follower.rest.ask("PUT", "config/a", dict(value=1)).status, 201)
            renewal = follower.rest.send("POST", "/v3/lease/keepalive", dict(ID=7))
            wait_until(lambda: leases() == ["7"], SECONDS, "only the other lease expires")
        renewal.read()

    def test_a_stalled_follower_refuses_registry_writes_while_the_others_have_a_quorum(self):
        def register(member, name, **more):
            return member.rest.ask("POST", "register", dict(service=name, id=name, port=80, **more))

        def passing(name):
            return bool(leader.rest.ask("GET", "services/" + name).json)

        def only_the_failing_instance_has_expired():
            for body in alive, dict(failing, status="critical"):
                # Do not wait for the response, which is slow until the stall is detected.
                sent.append(stalled.rest.send("POST", "heartbeat", body))
            time.sleep(0.3)  # Paces the heartbeats.
            self.assertTrue(passing("alive"))
            return not passing("failing")

        cluster, sent = Cluster(3), []
        for m in cluster.members.values():
            add_listeners(m)
        self.enterContext(cluster)
        leader, (stalled, other) = cluster.leader(), cluster.followers()
        register(stalled, "plain")
        web, alive, failing = (
            dict(instance_id=register(stalled, name, ttl_s=ttl).json["instance_id"])
            for name, ttl in (("web", 60), ("alive", 4), ("failing", 5)))
        with hung_disk(stalled):
            self.assertEqual(leader.rest.ask("POST", "deregister", web).status, 204)
            new = dict(instance_id=register(leader, "new", ttl_s=60).json["instance_id"])
            # After this change, the stalled member's writes of the instance fail their compares.
            register(leader, "failing", ttl_s=5, tags=["changed"])
            wait_until(only_the_failing_instance_has_expired, SECONDS, "the TTL runs out")
            self.assertEqual([x.read().status for x in sent][-2:], [503, 503])
            for request in (("POST", "/v1/heartbeat", web), ("POST", "/v1/heartbeat", new),
                            ("POST", "/v1/deregister", new), ("PUT", "/eureka/apps/WEB/web"),
                            ("PUT", "/eureka/apps/PLAIN/plain"), ("DELETE", "/eureka/apps/NEW/new"),
                            ("DELETE", "/eureka/apps/WEB/web/status")):
                self.assertEqual(stalled.rest.ask(*request).status, 503, request)
            for name in "web", "late":
                self.assertEqual(register(stalled, name, ttl_s=60).status, 503)
            for path in ("check/pass/service:web", "service/deregister/new",
                         "service/maintenance/web?enable=false"):
                answer = stalled.consul_api.ask("PUT", "agent/" + path)
                self.assertEqual((answer.status, answer.body), (500, b"No cluster leader"), path)
            other.kill()
            wait_until(lambda: register(stalled, "late").status < 300, SECONDS,
                       "the member accepts registrations without a quorum")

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
