"""A follower that has not yet applied a revocation must not act on the old credentials."""
import base64
import time
import unittest

import grpc
import pytest

from lib.cluster import Cluster
from lib.discovery import SECONDS
from lib.etcd_api import pb
from lib.http_client import Http, b64
from lib.hung_disk import hung_disk
from lib.node import free_port, wait_until
from lib.users import PASSWORD, Users

pytestmark = pytest.mark.cluster

COMMITTED = "etcd_server_proposals_committed_total"


class AuthenticatedCluster(unittest.TestCase):
    election_ms = "2000"

    def setUp(self):
        self.cluster = Cluster(3, proxied=True, args=["--bcrypt-cost", "4",
                                                      "--election-timeout-ms", self.election_ms])
        for member in self.cluster.members.values():
            member.consul_port, member.vault_port = free_port(), free_port()
            member.args = [*member.args, "--listen-consul", "127.0.0.1:%d" % member.consul_port,
                           "--vault-listen", "127.0.0.1:%d" % member.vault_port]
        self.enterContext(self.cluster)
        self.leader, self.follower = self.cluster.leader(), self.cluster.followers()[0]
        self.root = None
        self.must("POST", "/v3/auth/role/add", {"name": "root"})
        for user in ("root", "app"):
            self.must("POST", "/v3/auth/user/add", {"name": user, "password": "pw"})
            self.must("POST", "/v3/auth/user/grant", {"user": user, "role": "root"})
        self.must("POST", "/v3/auth/enable", {})
        self.root = self.login("root", "pw")

    def must(self, method, path, body=None, token=None, port=None):
        status, answer = Http(port or self.leader.port).ask(method, path, body, token=token
                                                            or self.root).outcome
        self.assertLess(status, 300, (path, answer))
        return answer

    def login(self, user, password):
        return self.must("POST", "/v1/login", {"user": user, "password": password})["token"]


@pytest.mark.check
class ExpiredTokenTest(AuthenticatedCluster):
    def check_after_absence(self, leave, come_back):
        self.follower.stop()
        self.follower.args += ["--auth-token-ttl", "2"]
        self.follower.start().wait_ready()
        leave()
        token = self.login("app", "pw")
        time.sleep(2.1)  # The absent member cannot be asked whether the token has expired.
        come_back()
        self.follower.wait_ready()
        self.must("POST", "/v1/login", {"user": "app", "password": "pw"}, port=self.follower.port)
        self.assertEqual(self.follower.rest.ask("GET", "me", token=token).status, 401)

    def test_a_member_that_was_down(self):
        self.check_after_absence(self.follower.kill, self.follower.start)

    def test_a_member_that_was_paused(self):
        self.check_after_absence(self.follower.pause, self.follower.resume)


@pytest.mark.check
def test_a_higher_ttl_does_not_bring_back_an_expired_token():
    with Cluster(1, args=["--bcrypt-cost", "4"]) as cluster:
        member = cluster.leader()

        def login():
            body = {"user": "root", "password": PASSWORD}
            return member.rest.ask("POST", "login", body).parsed["token"]

        def restart(ttl_s):
            member.kill()
            member.args = ["--auth-token-ttl", str(ttl_s)]
            member.start().wait_ready()
        Users(member.endpoint)
        restart(3000)
        valid = login()
        restart(1)
        expired = login()
        time.sleep(1.1)  # Asking whether the token has expired would renew it.
        restart(3600)
        assert [
            member.rest.ask("GET", "me", token=token).status
            for token in (valid, expired)] == [200, 401]


@pytest.mark.check
class RenewedTokenTest(AuthenticatedCluster):
    def test_a_member_that_has_missed_a_renewal_does_not_call_the_token_invalid(self):
        def vault(action, **body):
            return self.must("POST", "/v1/auth/token/" + action, body,
                             port=self.leader.vault_port)["auth"]["client_token"]

        def read(member, token):
            return member.rest.ask("GET", "me", token=token).status

        member, lock = self.follower, {"name": b64("lock")}
        self.must("POST", "/v3/lock/lock", lock)
        renewed, expired = vault("create", ttl="1h"), vault("create", ttl="1h")
        requests = [
            member.rest.send("GET", path, token=renewed)
            for path in ("/v1/watch?prefix=a", "/v1/subscribe?prefix=a")]
        streams = [request.connection.getresponse() for request in requests]
        self.assertEqual([stream.status for stream in streams], [200, 200])
        waiter = member.rest.send("POST", "/v3/lock/lock", lock, token=renewed)
        keys = {"key": b64("lock/"), "range_end": b64("lock0")}
        wait_until(lambda: len(self.must("POST", "/v3/kv/range", keys)["kvs"]) == 2, SECONDS,
                   "the second contender waits")
        flags = self.must("POST", "/ofrep/v1/evaluate/flags", {"context": {}}, renewed)
        ticket = flags["eventStreams"][0]["endpoint"]["requestUri"]
        for token in renewed, expired:
            vault("renew", token=token, increment="6s")
        self.must("POST", "/v3/kv/range", keys, port=member.port)
        self.cluster.separate([member.number], self.cluster.members)
        vault("renew", token=renewed, increment="30m")
        wait_until(lambda: read(self.leader, expired) == 401, SECONDS, "the expiry")
        self.assertEqual(waiter.result()[0], 503)
        for stream in streams:
            self.assertNotIn(b"denied", stream.read())
        self.assertEqual(read(member, renewed), 503)
        self.assertEqual(member.rest.ask("GET", ticket).status, 503)
        self.cluster.proxy.tell("heal")
        wait_until(lambda: read(member, renewed) == 200, SECONDS, "the member catches up")
        wait_until(lambda: read(member, expired) == 401, SECONDS, "the other token is refused")


@pytest.mark.check
class NewCredentialTest(AuthenticatedCluster):
    def test_a_member_that_cannot_catch_up_is_unavailable(self):
        member = self.follower
        self.must("PUT", "/v1/service-accounts/ci", {"roles": ["root"]}, port=member.port)
        with hung_disk(member):
            key = self.must("POST", "/v1/service-accounts/ci?action=key", {})["key"]
            wait_until(lambda: member.rest.ask("GET", "me", token=key).status == 503, SECONDS,
                       "the member knows that it is behind")
            status, _ = Http(member.consul_port).ask("GET", "kv/a", token=key).outcome
            self.assertEqual(status, 500)  # Consul's status for an unavailable server
            channel = self.enterContext(grpc.insecure_channel(member.endpoint))
            for method, message in (("Watch/Watch", pb.WatchRequest(create_request={"key": b"a"})),
                                    ("Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=1))):
                with self.assertRaises(grpc.RpcError) as failed:
                    next(channel.stream_stream("/etcdserverpb." + method)(
                        iter([message.SerializeToString()]), SECONDS, [("token", key)]))
                self.assertEqual(failed.exception.code(), grpc.StatusCode.UNAVAILABLE)


class LogoutTest(AuthenticatedCluster):
    def test_a_member_that_has_forgotten_the_token_revokes_it(self):
        token = self.login("app", "pw")
        self.must("PUT", "/v1/config/a", {"value": 1}, token, self.follower.port)
        self.assertEqual(self.follower.stop(), 0)
        self.follower.start().wait_ready()
        self.must("PUT", "/v1/config/a", {"value": 2}, token)
        self.must("POST", "/v1/logout", None, token, self.follower.port)
        status, _ = self.leader.rest.ask("PUT", "config/a", {"value": 3}, token=token).outcome
        self.assertEqual(status, 401)

    @pytest.mark.check
    def test_a_leader_with_a_slow_disk_refuses_a_token_that_a_follower_revoked(self):
        token = self.login("app", "pw")
        self.must("PUT", "/v1/config/a", {"value": 1}, token)
        with hung_disk(self.leader):
            self.must("POST", "/v1/logout", None, token, self.follower.port)
            writes = [
                self.leader.rest.send("PUT", "config/a", {"value": 2}, token=token),
                self.leader.rest.send("POST", "/v3/kv/put", {"key": b64("b")}, token=token)]
            self.must("GET", "/version")  # By now the leader has read the writes.
        for write in writes:
            self.assertIn(write.result()[0], (401, 503))  # 503 if it gave up its leadership
        self.assertEqual(self.must("GET", "/v1/config/a")["value"], 1)


@pytest.mark.check
class MissedChangeTest(AuthenticatedCluster):
    def test_logout_fails_at_a_member_that_has_missed_auth_enable(self):
        self.must("POST", "/v3/auth/disable", {}, port=self.follower.port)
        self.root = None
        self.must("POST", "/v1/logout", token="old", port=self.follower.port)
        self.cluster.separate([self.follower.number], list(self.cluster.members))
        self.must("POST", "/v3/auth/enable", {})
        logout = self.follower.rest.send("POST", "logout", token=self.login("app", "pw"))
        self.assertEqual(logout.result()[0], 503)

    def test_a_password_change_does_not_overwrite_a_reset(self):
        # The follower learns of the login, and of the reset that follows it, half a second late.
        self.must("PUT", "/v1/config/a", {"value": 1}, port=self.follower.port)
        self.cluster.proxy.tell("delay", self.leader.number, self.follower.number, 500)
        before = self.leader.metrics()[COMMITTED]
        change = self.follower.rest.send("POST", "users/app?action=password",
                                         {"password": "own", "old_password": "pw"})
        wait_until(lambda: self.leader.metrics()[COMMITTED] > before, SECONDS, "the login")
        self.must("POST", "/v3/auth/user/changepw", {"name": "app", "password": "reset"})
        change.result()
        self.login("app", "reset")


class FrozenLeaderTest(AuthenticatedCluster):
    election_ms = "1000"

    def test_writes_that_wait_for_a_read_index_ask_the_next_leader(self):
        for member in self.cluster.members.values():
            self.must("PUT", "/v1/config/a", {"value": "before"}, port=member.port)
        ports = [m.port for m in self.cluster.members.values() if m is not self.leader]
        self.leader.pause()     # Its connections stay open.
        self.addCleanup(self.leader.resume)
        writes = [
            Http(port).send("POST", "/v3/kv/put", {"key": b64("a")}, token=self.root)
            for port in ports]
        self.assertEqual([write.result()[0] for write in writes], [200, 200])


class StaleCredentialsTest(AuthenticatedCluster):
    def new_key(self):
        self.must("PUT", "/v1/service-accounts/ci", {"roles": ["root"], "disabled": False})
        return self.must("POST", "/v1/service-accounts/ci?action=rotate", {})["key"]

    def vault(self, path, token):
        return self.must("POST", "/v1/auth/token/" + path, {}, token, self.leader.vault_port)

    def send_all(self, token, value):
        rest, consul = self.follower.port, self.follower.consul_port
        vault, policy = self.follower.vault_port, 'path "%s" { capabilities = ["read"] }' % value
        return [
            Http(rest).send("PUT", "config/a", {"value": value}, token=token),
            Http(rest).send("POST", "/v3/kv/put", {"key": b64("a"), "value": b64(value)},
                            token=token),
            Http(rest).send("PUT", "roles/" + value, {"permissions": []}, token=token),
            Http(consul).send("PUT", "kv/a", value.encode(), token=token),
            Http(vault).send("PUT", "sys/policies/acl/a", {"policy": policy}, token=token),
            Http(rest).send("GET", "config/a?consistency=linearizable", token=token),
            Http(rest).send("POST", "/v3/kv/range", {"key": b64("a")}, token=token),
            Http(consul).send("GET", "kv/a?consistent", token=token),
            Http(vault).send("GET", "sys/policies/acl/a", token=token)]

    def wait_until_served(self, token):
        wait_until(lambda: max([r.result()[0] for r in self.send_all(token, "good")]) < 300,
                   SECONDS, "the follower serves the user")

    def heal(self):
        self.follower.rest.ask("GET", "/health/live")     # It has read all by now.
        self.cluster.proxy.tell("heal")

    def check_refused(self, token, revoke):
        self.wait_until_served(token)
        self.cluster.cut([self.leader.number], [self.follower.number])
        revoke()
        requests = self.send_all(token, "stale")
        requests.append(
            self.follower.rest.send("POST", "/v3/cluster/member/add", {
                "peerURLs": ["http://127.0.0.1:%d" % free_port()], "isLearner": True}, token=token))
        self.heal()
        self.assertEqual([r.result()[0] >= 400 for r in requests], [True] * len(requests))
        self.assertEqual(self.must("GET", "/v1/config/a")["value"], "good")
        for key in ("a", "confman/kv/a"):
            stored = self.must("POST", "/v3/kv/range", {"key": b64(key)})["kvs"][0]
            self.assertEqual(base64.b64decode(stored["value"]), b"good")
        self.assertNotIn("stale", self.must("POST", "/v3/auth/role/list", {})["roles"])
        self.assertEqual(len(self.must("POST", "/v3/cluster/member/list", {})["members"]), 3)

    def test_a_token_of_the_old_password_is_refused(self):
        self.check_refused(self.login("app", "pw"), lambda: self.must(
            "POST", "/v1/users/app?action=password", {"password": "new"}))
        self.wait_until_served(self.login("app", "new"))

    def test_ended_keys_and_tokens_are_refused(self):
        with self.subTest("rotated key"):
            self.check_refused(self.new_key(), self.new_key)
        with self.subTest("disabled account"):
            self.check_refused(self.new_key(), lambda: self.must(
                "PUT", "/v1/service-accounts/ci", {"roles": ["root"], "disabled": True}))
        with self.subTest("Vault token of a rotated key"):
            token = self.vault("create", self.new_key())["auth"]["client_token"]
            self.check_refused(token, self.new_key)
        with self.subTest("revoked Vault token"):
            token = self.vault("create", self.root)["auth"]["client_token"]
            self.check_refused(token, lambda: self.vault("revoke-self", token))
        with self.subTest("logout"):
            token = self.login("app", "pw")
            self.check_refused(token, lambda: self.must("POST", "/v1/logout", {}, token))

    def test_a_former_administrator_cannot_change_the_members(self):
        token = self.login("app", "pw")
        self.wait_until_served(token)
        self.cluster.cut([self.leader.number], [self.follower.number])
        self.must("POST", "/v3/auth/user/revoke", {"name": "app", "role": "root"})
        add = self.follower.rest.send("POST", "/v3/cluster/member/add", {
            "peerURLs": ["http://127.0.0.1:%d" % free_port()], "isLearner": True}, token=token)
        self.heal()
        self.assertGreaterEqual(add.result()[0], 400)
        self.assertEqual(len(self.must("POST", "/v3/cluster/member/list", {})["members"]), 3)

    def test_a_new_key_is_accepted_at_once(self):
        for _ in range(20):
            self.must("GET", "/v1/users/app", token=self.new_key(), port=self.follower.port)

    def test_without_a_quorum_keys_are_judged_by_the_local_state(self):
        key = self.new_key()
        self.wait_until_served(key)
        others = [n for n in self.cluster.members if n != self.follower.number]
        self.cluster.separate([self.follower.number], others)
        wrong = key[:-1] + ("a" if key[-1] != "a" else "b")
        self.assertEqual(self.follower.rest.ask("GET", "services", token=wrong).status, 401)
        self.must("GET", "/v1/services", token=key, port=self.follower.port)
        self.must("PUT", "/v1/agent/service/register", {"Name": "web"}, key,
                  self.follower.consul_port)
        self.must("POST", "/v3/kv/range", {"key": b64("a"), "serializable": True}, key,
                  self.follower.port)
