"""How OIDC bearer tokens set a user's roles at several members, and without a quorum."""
import concurrent.futures
import contextlib
import os
import time
import unittest
from unittest import mock

import grpc
import pytest

from lib.cluster import Cluster, Member
from lib.discovery import Request
from lib.etcd_api import pb
from lib.hung_disk import hung_disk
from lib.issuer import Issuer
from lib.node import confman_only, wait_until
from lib.oidc import ask
from lib.users import PASSWORD, Users

pytestmark = pytest.mark.cluster

STREAMS = {
    "/flagd.sync.v1.FlagSyncService/SyncFlags": b"",
    "/etcdserverpb.Watch/Watch": pb.WatchRequest(create_request=dict(key=b"a")).SerializeToString(),
    "/etcdserverpb.Lease/LeaseKeepAlive": pb.LeaseKeepAliveRequest(ID=1).SerializeToString(),
}


def roles(member: Member, token: str) -> list[str]:
    return [r["name"] for r in ask(member, "GET", "me", token=token, status=200).json["roles"]]


def open_stream(member: Member, method: str, token: str) -> object:
    """Returns the stream's first message, or the code of its error."""
    with grpc.insecure_channel(member.endpoint) as channel:
        try:
            return next(channel.stream_stream(method)(iter([STREAMS[method]]), timeout=30,
                                                      metadata=[("token", token)]))
        except grpc.RpcError as error:
            return error.code()


class RolesCase(unittest.TestCase):
    members = 2

    def setUp(self) -> None:
        self.enterContext(mock.patch.dict(os.environ, no_proxy="127.0.0.1"))
        self.issuer = self.enterContext(contextlib.closing(Issuer()))
        self.cluster = self.enterContext(Cluster(self.members, args=[
            "--bcrypt-cost", "4", "--oidc-issuer", self.issuer.url, "--oidc-client-id", "confman",
            "--oidc-map", "groups=admin:root,groups=dev:dev"]))
        self.pool = self.enterContext(concurrent.futures.ThreadPoolExecutor(8))
        self.leader, self.follower = self.cluster.leader(), self.cluster.followers()[0]
        Users(self.leader.endpoint)
        ask(self.leader, "PUT", "roles/dev", {"permissions": []}, args=("-u", "root:" + PASSWORD))
        wait_until(lambda: ask(self.follower, "GET", "me").status == 401, 30, "auth is enabled")


@confman_only
@pytest.mark.check
class StalledMemberTest(RolesCase):
    members = 3

    def test_a_token_first_used_at_a_lagging_follower_gets_its_roles(self) -> None:
        member, now = self.follower, int(time.time())
        first, second, newest = (self.issuer.token(groups=groups, iat=now - age)
                                 for groups, age in (([], 600), (["dev"], 300), ([], 0)))
        self.assertEqual(roles(member, first), [])
        with hung_disk(member):
            self.assertEqual(roles(self.leader, second), ["dev"])
            ask(member, "GET", "services", token=newest, status=200)
        ask(member, "PUT", "config/caught-up", {"value": 1}, status=201,
            args=("-u", "root:" + PASSWORD))
        wait_until(lambda: roles(member, newest) == [], 30, "the newest token revokes the role")
        # The second token is still cached, so the newest one did not have to wait for its expiry.
        verified = self.leader.metrics()["confman_oidc_tokens_total"]
        self.assertEqual(roles(self.leader, second), [])
        self.assertEqual(self.leader.metrics()["confman_oidc_tokens_total"], verified)

    def test_a_grant_is_postponed(self) -> None:
        member = self.follower
        known, more = (self.issuer.token(groups=g) for g in (["admin"], ["admin", "dev"]))
        roles(member, known)
        with hung_disk(member):
            ask(self.leader, "PUT", "config/a", {"value": 1}, known, 201)
            wait_until(lambda: member.metrics()["confman_stalled"], 60, "the member is stalled")
            ask(member, "GET", "services", token=more, status=200)
        wait_until(member.ready, 60, "the member has caught up")
        self.assertEqual(roles(member, more), ["dev", "root"])


@confman_only
@pytest.mark.check
class RolesTest(RolesCase):
    def test_an_older_token_at_another_member_changes_nothing(self) -> None:
        old = self.issuer.token(groups=["admin"], iat=int(time.time()) - 30)
        self.assertEqual(roles(self.follower, self.issuer.token(groups=["dev"])), ["dev"])
        self.assertEqual(roles(self.leader, old), ["dev"])

    def test_an_uncommitted_new_user_does_not_block_a_restarted_member(self) -> None:
        member = self.leader
        known, new = (self.issuer.token(sub=user, groups=["admin"]) for user in ("known", "new"))

        def serves_lookups() -> bool:
            with contextlib.suppress(ConnectionError):
                return Request(member.port, "GET", "/v1/services", None, known).result()[0] == 200
            return False

        roles(member, known)
        self.follower.kill()
        with contextlib.closing(Request(member.port, "GET", "/v1/services", None, new).connection):
            wait_until(lambda: not member.metrics()["etcd_server_has_leader"], 30, "no leader")
        member.stop()
        member.start()
        wait_until(serves_lookups, 30, "the member answers lookups")

    def test_without_a_quorum(self) -> None:
        member = self.follower
        for user in "less", "more":
            roles(member, self.issuer.token(sub=user, groups=["admin"]))
        less = self.issuer.token(sub="less", groups=[])
        more = self.issuer.token(sub="more", groups=["admin", "dev"])
        new = self.issuer.token(sub="new", groups=["admin"])
        self.leader.kill()
        wait_until(lambda: not member.metrics()["etcd_server_has_leader"], 30, "no leader")
        lookup = self.pool.submit(ask, member, "GET", "services", token=more)
        streams = [self.pool.submit(open_stream, member, method, token)
                   for method in STREAMS for token in (less, new)]
        self.assertEqual([s.result() for s in streams], [grpc.StatusCode.UNAVAILABLE] * 6)
        self.assertEqual(lookup.result().status, 200)
        ask(member, "POST", "register", {"service": "web", "port": 80}, more, 200)
        self.leader.start().wait_ready()
        wait_until(lambda: member.metrics()["etcd_server_has_leader"], 30, "a leader")
        self.assertEqual([roles(member, t) for t in (less, more, new)],
                         [[], ["dev", "root"], ["root"]])
