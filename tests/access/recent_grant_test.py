"""A follower that has not applied a grant yet catches up before it denies an etcd request."""
import itertools
import unittest

import grpc
import pytest

from lib.cluster import Cluster
from lib.discovery import SECONDS, b64
from lib.etcd_api import pb
from lib.fleet import ask
from lib.node import confman_only, wait_until


@confman_only
@pytest.mark.check
class RecentGrantTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(3, proxied=True, args=["--bcrypt-cost", "4"]))
        self.leader, self.follower = self.cluster.leader(), self.cluster.followers()[0]
        self.numbers = itertools.count()
        self.root = {}
        self.admin("POST", "/v3/auth/user/add", dict(name="root", password="pw"))
        self.admin("POST", "/v3/auth/role/add", dict(name="root"))
        self.admin("POST", "/v3/auth/user/grant", dict(user="root", role="root"))
        self.admin("POST", "/v3/auth/enable", {})
        self.root = self.login("root")

    def admin(self, method, path, body):
        status, answer, _ = ask(self.leader.endpoint, method, path, body, **self.root)
        self.assertLess(status, 300, answer)
        return answer

    def login(self, user):
        token = self.admin("POST", "/v1/login", dict(user=user, password="pw"))["token"]
        return dict(authorization=token)

    def new_user(self):
        """Returns the name and headers of a user without roles, whom the follower knows."""
        user = "u%d" % next(self.numbers)
        self.cluster.proxy.tell("heal")
        self.admin("PUT", "/v1/users/" + user, dict(roles=[]))
        self.admin("POST", f"/v1/users/{user}?action=password", dict(password="pw"))
        headers = self.login(user)
        wait_until(lambda: ask(self.follower.endpoint, "POST", "/v3/lease/timetolive", dict(ID=1),
                               **headers)[0] == 200, SECONDS, "the follower knows the user")
        return user, headers

    def grant_while_follower_lags(self, user):
        self.cluster.proxy.tell("delay", self.leader.number, self.follower.number, 200)
        self.admin("PUT", "/v1/users/" + user, dict(roles=["root"]))

    def lease_with_key(self):
        lease = self.admin("POST", "/v3/lease/grant", dict(TTL=3600))["ID"]
        self.admin("POST", "/v3/kv/put", dict(key=b64("e/" + lease), value=b64("v"), lease=lease))
        return lease

    def test_a_denial_waits_for_the_grant(self):
        lease = self.lease_with_key()
        member = self.admin("POST", "/v3/cluster/member/list", {})["members"][0]
        member = dict(ID=member["ID"], peerURLs=member["peerURLs"])
        for path, body in (("lock/lock", dict(name=b64("l"))),
                           ("election/campaign", dict(name=b64("c"))),
                           ("election/leader", dict(name=b64("e"))),
                           ("lease/keepalive", dict(ID=lease)),
                           ("lease/timetolive", dict(ID=lease, keys=True)),
                           ("maintenance/defragment", {}),
                           ("cluster/member/update", member),
                           ("kv/compaction", dict(revision=1))):
            with self.subTest(path):
                user, headers = self.new_user()
                endpoint = self.follower.endpoint
                self.assertEqual(ask(endpoint, "POST", "/v3/" + path, body, **headers)[0], 403)
                self.grant_while_follower_lags(user)
                status, answer, _ = ask(endpoint, "POST", "/v3/" + path, body, **headers)
                self.assertEqual(status, 200, (path, answer))

    def test_streams(self):
        leases = [int(self.lease_with_key()) for _ in range(3)]
        api = self.follower.api()
        self.addCleanup(api.close)

        def renew(**options):
            requests = (pb.LeaseKeepAliveRequest(ID=lease) for lease in leases)
            return sorted(answer.ID for answer in api.LeaseKeepAlive(requests, **options))

        def observe(**options):
            return next(api.Observe(pb.LeaderRequest(name=b"e"), **options)).kv.value

        for call, expected in ((renew, sorted(leases)), (observe, b"v")):
            user, headers = self.new_user()
            options = dict(metadata=[("token", headers["authorization"])], timeout=SECONDS)
            with self.assertRaises(grpc.RpcError) as denied:
                call(**options)
            self.assertEqual(denied.exception.code(), grpc.StatusCode.PERMISSION_DENIED)
            self.grant_while_follower_lags(user)
            self.assertEqual(call(**options), expected)

    def test_a_member_without_a_quorum_still_denies(self):
        _, headers = self.new_user()
        others = [m.number for m in self.cluster.running() if m is not self.follower]
        self.cluster.separate([self.follower.number], others)
        for path in ("lock/lock", "maintenance/defragment"):
            self.assertEqual(ask(self.follower.endpoint, "POST", "/v3/" + path,
                                 dict(name=b64("l")), **headers)[0], 403)
        self.cluster.proxy.tell("heal")
