"""Changes of users, roles and passwords that overlap with each other or with requests."""
import itertools
import unittest

import grpc
import pytest

from lib.cluster import Cluster
from lib.discovery import SECONDS, DiscoveryTest
from lib.etcd_api import pb
from lib.fleet import ask
from lib.http_client import Http, b64
from lib.node import confman_only, target, wait_until
from lib.races import http, race, server

GRANT, REVOKE = "roles/r?action=grant", "roles/r?action=revoke"


# Changes of users and roles that are planned before an earlier change has been applied.


@pytest.fixture(name="member", scope="module")
def start_server():
    with server() as member:
        yield member


def grant(prefix):
    return {"environment": "default", "prefix": f"{prefix}/", "verbs": ["write"]}


def set_role(member, *prefixes):
    return http(member, "PUT", "roles/r", {"grants": [grant(p) for p in prefixes]})


@pytest.mark.skipif(target() != "confman", reason="uses the REST API")
@pytest.mark.parametrize("change", [{"add_roles": ["root"]}, {"remove_roles": ["r"]},
                                    {"roles": []}])
@pytest.mark.parametrize("path", ["users/u", "service-accounts/u"])
def test_an_update_does_not_undo_a_deletion(member, path, change):
    set_role(member)
    http(member, "PUT", path, {"roles": ["r"]})
    assert race(member, ("DELETE", path, None),
                ("POST", path + "?action=update", change)) == [200, 404]
    http(member, "GET", path, status=404)


@pytest.mark.skipif(target() != "confman", reason="uses the REST API")
def test_a_revocation_does_not_undo_a_deletion(member):
    set_role(member, "a", "b")
    assert race(member, ("DELETE", "roles/r", None), ("POST", REVOKE, grant("a"))) == [200, 404]
    http(member, "GET", "roles/r", status=404)


@pytest.mark.skipif(target() != "confman", reason="uses the REST API")
def test_a_revocation_does_not_undo_a_removal(member):
    def ranges(*prefixes):
        if prefixes:
            set_role(member, *prefixes)
        return http(member, "GET", "roles/r?ranges=true")["permissions"]

    implied, *_ = (p for p in ranges("a") if "a/" not in str(p))
    assert race(member, ("POST", GRANT, grant("b")), ("POST", REVOKE, grant("a")),
                ("POST", "roles/r?action=update", {"remove_permissions": [implied]})) == [200] * 3
    assert ranges() == [p for p in ranges("b") if p != implied]


@pytest.mark.skipif(target() != "confman", reason="uses the REST API")
def test_two_revocations_leave_no_implied_permission(member):
    set_role(member, "a", "b")
    assert race(member, *(("POST", REVOKE, grant(p)) for p in "ab")) == [200] * 2
    assert http(member, "GET", "roles/r?ranges=true")["permissions"] == []


@pytest.mark.skipif(target() != "confman", reason="uses the REST API")
def test_the_last_attempt_of_a_revocation_succeeds(member):
    expected = set_role(member, "kept")
    for n in range(34):
        http(member, "POST", GRANT, grant(n))
    assert race(member, *(("POST", REVOKE, grant(n)) for n in range(34))) == [200] * 34
    assert http(member, "GET", "roles/r") == expected


@pytest.mark.cluster
@pytest.mark.soak
class ConcurrentRolesTest(unittest.TestCase):
    """One role that is replaced at several members at once."""

    def test_one_of_the_requests_wins(self):
        with Cluster(3) as cluster:
            ports = [member.port for member in cluster.members.values()]
            wanted = [[{"right": "read", "prefix": "%s%02d/" % (p, i)} for i in range(30)]
                      for p in "abc"]
            sent = [
                Http(port).send("PUT", "roles/r", {"permissions": permissions})
                for port, permissions in zip(ports, wanted)]
            self.assertEqual([request.result()[0] for request in sent], [200] * 3)
            role = Http(ports[0]).ask("GET", "roles/r").parsed
            self.assertIn(role["permissions"], wanted)


@confman_only
@pytest.mark.check
class RecentGrantTest(unittest.TestCase):
    """A follower that has not applied a grant yet catches up before it denies an etcd request."""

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


@pytest.mark.check
class ResetTest(DiscoveryTest):
    """A change of one's own password does not undo a reset that happens while it is being
    hashed."""

    def test_a_recreated_user_does_not_get_the_password(self):
        self.enable_auth()
        self.add_reader("ann")
        self.node.stop()
        self.node.args[self.node.args.index("--bcrypt-cost") + 1] = "15"  # takes seconds
        self.node.start()
        self.root = self.login("root")
        logins = self.metric("confman_logins_total")
        change = self.node.rest.send("POST", "users/ann?action=password",
                                     dict(password="own", old_password="pw"))
        wait_until(lambda: self.metric("confman_logins_total") > logins, SECONDS,
                   "the old password is verified")
        self.must("DELETE", "/v1/users/ann")
        self.must("PUT", "/v1/users/ann", dict(roles=[]))
        change.result()
        self.assertIn(self.call("POST", "/v1/login", dict(user="ann", password="own"))[0],
                      (400, 401))
