"""Logins by an OpenID Connect issuer as it is met in the field, and the roles that its tokens give
at several members."""
import concurrent.futures
import contextlib
import os
import subprocess
import time
import unittest
import urllib.parse
from unittest import mock

import grpc
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from lib.cluster import Cluster, Member
from lib.etcd_api import pb
from lib.events import read_until
from lib.hung_disk import hung_disk
from lib.issuer import Issuer
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.oidc import Shared, ask, start
from lib.users import PASSWORD, Users
from lib.web import curl

PAGE = ("-H", "accept: text/html,*/*;q=0.8")


@confman_only
class IssuerTest(Shared):
    """Logins by an issuer, as it is met in the field: a client with a secret, claims that only
    userinfo tells, keys without names, tabs, devices, signing out at either end, and why a login
    fails."""

    @classmethod
    def setUpClass(cls):
        cls.issuer = Issuer()
        cls.issuer.secret = "p&ss:wörd"
        path = os.path.join(os.environ.get("TMPDIR", "/tmp"), "secret-%d" % os.getpid())
        with open(path, "w", encoding="utf-8") as f:
            f.write(cls.issuer.secret + "\n")
        try:
            cls.node = start(cls.issuer, "--oidc-client-secret-file", path,
                             "--oidc-logout-url", "https://confman.example/ui/")
        finally:
            os.unlink(path)
        wait_until(lambda: ask(cls.node, "GET", "login/oidc").status == 302, 20, "it is known")

    def setUp(self):
        self.issuer.nameless = False
        self.issuer.claims = {"sub": self._testMethodName}
        self.issuer.info = {}
        self.jar = os.path.join(self.node.folder, "jar-" + self._testMethodName)

    def browse(self, path, *args):
        url = path if path.startswith("http") else self.node.url + "/v1/" + path
        return curl(url, "-b", self.jar, "-c", self.jar, *PAGE, *args)

    def log_in(self):
        a = self.browse("login/oidc", "-L", "--max-redirs", "3")
        return a

    def me(self, *args):
        a = self.browse("me", *args)
        return a.json["user"], [r["name"] for r in a.json["roles"]]

    def test_claims_at_userinfo(self):
        self.issuer.info = {"groups": ["g-dev"]}
        self.log_in()
        self.assertEqual(self.me(), ("oidc:test_claims_at_userinfo", ["dev"]))
        # A program's token is shown there itself; what tells nothing is not asked again.
        self.issuer.info["of_programs"] = True
        self.assertEqual(self.roles(self.issuer.token(sub="program")), ["dev"])
        self.issuer.info = {}
        token, asked = self.issuer.token(sub="quiet"), self.issuer.count("/userinfo")
        for _ in range(3):
            self.assertEqual(self.roles(token), [])
        self.assertEqual(self.issuer.count("/userinfo"), asked + 1)

    def test_tabs(self):
        there = [self.browse("login/oidc").headers["location"] for _ in range(3)]
        back = [curl(url).headers["location"] for url in there]
        for url in back:
            self.assertEqual(self.browse(url).headers["location"], "/ui/")
        again = self.browse(back[0])
        self.assertIn(again.status, (400, 401))     # it is over, but the person sees no JSON
        self.assertEqual(again.headers["content-type"], "text/html; charset=utf-8")
        for _ in range(12):     # nobody ends these
            self.browse("login/oidc")
        with open(self.jar, encoding="ascii") as f:
            self.assertLess(f.read().count("confman_login_"), 12)

    def test_why_it_fails(self):
        for claims, reason, words in (
                ({"aud": "account"}, "audience", b"audience &quot;account&quot;"),
                ({"iat": 2000000000000}, "clock", b"clocks"),
                ({"iss": "https://<b>"}, "issuer", b"&lt;b&gt;"),
                ({"sub": None}, "user", b"no claim sub")):
            name = 'confman_oidc_faults_total{reason="%s"}' % reason
            before = self.metric(name)
            self.issuer.claims = claims
            a = self.log_in()
            self.assertEqual(a.status, 401, a)
            self.assertIn(words, a.body)
            self.assertEqual(self.metric(name), before + 1)
        self.assertIn(b"/v1/login/oidc", a.body)

    def test_keys_without_names(self):
        issuer = self.issuer
        issuer.nameless = True
        issuer.keys = {"one": issuer.keys["one"], "two": rsa.generate_private_key(65537, 2048)}
        try:
            wait_until(lambda: ask(self.node, "GET", "me", token=issuer.token(
                kid="two", headers={})).status == 200, 20, "the new key is known")
            self.ask("GET", "me", token=issuer.token(headers={}, n=1))
        finally:
            issuer.nameless = False

    def test_the_name_by_which_one_comes(self):
        """The cookie is for the host that the issuer sends the browser back to."""
        with Node(args=["--oidc-issuer", self.issuer.url, "--oidc-client-id", "confman",
                        "--oidc-redirect-url", "http://127.0.0.2:1/v1/login/callback"]) as node:
            wait_until(lambda: ask(node, "GET", "login/oidc").status == 302, 20, "it is known")
            there = ask(node, "GET", "login/oidc").headers["location"]
            self.assertEqual(there, "http://127.0.0.2:1/v1/login/oidc?moved=1")
            here = ask(node, "GET", "login/oidc?moved=1").headers["location"]   # a proxy's name
            self.assertIn(urllib.parse.quote("http://127.0.0.2:1/v1/login/callback", ""), here)

    def cli(self, *args):
        env = dict(os.environ, CONFMAN_SESSIONS=self.jar, CONFMAN_ENDPOINT=self.node.endpoint)
        return subprocess.Popen([confman_bin(), *args], env=env, text=True, stdout=subprocess.PIPE,
                                stderr=subprocess.PIPE)

    def test_a_device(self):
        login = self.cli("login", "--device")
        self.assertIn("WDJB-MJHT", login.stderr.readline())
        self.assertIn("/activate", login.stderr.readline())
        code = list(self.issuer.devices)[-1]
        self.issuer.devices[code] = {"sub": "far", "groups": ["g-dev"], "aud": "confman"}
        out, err = login.communicate(timeout=30)
        self.assertEqual((login.returncode, out), (0, "user:  oidc:far\nrole:  dev\n"), err)
        out, err = self.cli("logout").communicate(timeout=30)
        self.assertIn(self.issuer.url + "/logout?client_id=confman", err)

    def test_a_refusal_ends_the_wait(self):
        login = self.cli("login")
        login.stderr.readline()
        query = urllib.parse.parse_qs(urllib.parse.urlsplit(login.stderr.readline()).query)
        curl(query["redirect_uri"][0] + "?error=access_denied&error_description=not+you&state=" +
             query["state"][0])
        out, err = login.communicate(timeout=30)
        self.assertEqual((login.returncode, out), (1, ""))
        self.assertIn("access_denied not you", err)

    def test_signing_out_there(self):
        self.log_in()
        self.assertEqual(self.me()[0], "oidc:test_signing_out_there")
        done = self.browse("logout", "-X", "POST").json
        self.assertTrue(done["issuer_logout_url"].startswith(self.issuer.url + "/logout?"))
        self.assertEqual(self.browse("me").status, 401)
        query = urllib.parse.parse_qs(urllib.parse.urlsplit(
            self.browse("logout/oidc").headers["location"]).query)
        self.assertEqual(query["post_logout_redirect_uri"], ["https://confman.example/ui/"])
        self.assertEqual(query["id_token_hint"][0].count("."), 2)
        hint = "Authorization: Bearer " + query["id_token_hint"][0]
        self.assertEqual(self.browse("me", "-H", hint).status, 401)
        self.assertNotIn("id_token_hint", self.browse("logout/oidc").headers["location"])

    def told(self, token):
        return curl(self.node.url + "/v1/logout/oidc",
                    body=urllib.parse.urlencode({"logout_token": token}).encode()).status

    def test_signed_out_there(self):
        sessions = []
        for sid in ("s1", "s2", "s3"):
            self.issuer.claims = {"sub": "leaver", "sid": sid}
            self.jar += sid
            self.log_in()
            sessions.append(self.jar)

        def who():
            return [curl(self.node.url + "/v1/me", "-b", jar).status for jar in sessions]
        self.assertEqual(who(), [200, 200, 200])
        self.assertEqual(self.told(self.issuer.token(sub="leaver")), 400)
        self.assertEqual(self.told(self.issuer.logout_token(sub="leaver", aud="other")), 400)
        self.assertEqual(self.told(self.issuer.logout_token(sub="other", sid="s1")), 200)
        self.assertEqual(who(), [200, 200, 200])
        self.assertEqual(self.told(self.issuer.logout_token(sub="leaver", sid="s2")), 200)
        self.assertEqual(who(), [200, 401, 200])
        self.assertEqual(self.told(self.issuer.logout_token(sub=None, sid="s3")), 200)
        self.assertEqual(who(), [200, 401, 401])
        self.assertEqual(self.told(self.issuer.logout_token(sub="leaver")), 200)
        self.assertEqual(who(), [401, 401, 401])

    def test_an_event_source_has_its_right_in_the_address(self):
        token = self.issuer.token(sub="browser", groups=["g-dev"])
        admin = ("-u", "root:root")
        self.ask("PUT", "roles/flags", {"permissions": [
            {"right": "read", "prefix": "confman/"}]}, args=admin)
        self.ask("GET", "me", token=token)
        self.ask("PUT", "users/oidc:browser", {"roles": ["dev", "flags"]}, args=admin)

        def bulk():
            return curl(self.node.url + "/ofrep/v1/evaluate/flags", "-H", "authorization: Bearer " +
                        token, "-H", "content-type: application/json", body=b'{"context": {}}')
        stream = bulk().json["eventStreams"][0]["endpoint"]["requestUri"]
        self.assertEqual(bulk().headers["etag"], bulk().headers["etag"])

        def status(path):
            return read_until(self.node.url + path).status
        self.assertEqual(status(stream), 200)
        for bad in (stream[:-3] + "abc", stream.split("&")[0],
                    stream.replace("environment=default", "environment=other"),
                    "/v1/watch?prefix=&" + stream.split("&")[1]):
            self.assertIn(status(bad), (400, 401), bad)
        self.ask("PUT", "users/oidc:browser", {"roles": ["dev"]}, args=admin)
        self.assertEqual(status(stream), 403)       # dev reads configs, and no flags


del Shared      # its own tests are elsewhere


# How OIDC bearer tokens set a user's roles at several members, and without a quorum.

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


@pytest.mark.cluster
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


@pytest.mark.cluster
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
                return member.rest.ask("GET", "services", token=known).status == 200
            return False

        roles(member, known)
        self.follower.kill()
        with contextlib.closing(member.rest.send("GET", "services", token=new).connection):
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
