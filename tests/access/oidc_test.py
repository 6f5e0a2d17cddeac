"""Callers whom an issuer of OpenID Connect vouches for, at every door; and tokens that prove
nothing. The issuer is a program of ours (issuer.py), its tokens are python3-jwt's."""
import base64
import concurrent.futures
import hashlib
import hmac
import json
import os
import subprocess
import tempfile
import time
import unittest
import urllib.parse

import grpc
import pytest
from cryptography.hazmat.primitives import serialization

from lib.etcd_api import pb
from lib.issuer import Issuer, other_keys
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.oidc import Shared, ask, start
from lib.web import curl


@confman_only
class TokenTest(Shared):
    def refused(self, token):
        before = self.metric("confman_oidc_refused_total")
        a = self.ask("GET", "me", token=token, status=401)
        self.assertEqual(a.json["code"], "auth_token")
        self.assertGreater(self.metric("confman_oidc_refused_total"), before)

    def test_a_stream_with_an_expired_token_is_counted_once(self):
        before = self.metric("confman_oidc_refused_total")
        curl(self.node.url + "/v3/maintenance/snapshot", "-H",
             "authorization: Bearer " + self.issuer.token(sub="late", exp=1), body=b"{}")
        self.assertEqual(self.metric("confman_oidc_refused_total"), before + 1)

    def test_every_door(self):
        token = self.issuer.token(sub="doors", groups=["g-dev", "else"])
        me = self.ask("GET", "me", token=token).json
        self.assertEqual((me["user"], me["admin"], [r["name"] for r in me["roles"]]),
                         ("oidc:doors", False, ["dev"]))
        put = self.ask("PUT", "config/app/a", {"value": "x"}, token, 201).json
        self.assertEqual(put["updated_by"], "oidc:doors")
        self.ask("PUT", "config/b", {"value": "x"}, token, 403)
        key = base64.b64encode(b"confman/config/default/app/a").decode()
        a = curl(self.node.url + "/v3/kv/range", "-H", "authorization: Bearer " + token,
                 body=json.dumps({"key": key}).encode())
        self.assertEqual(a.json["count"], "1", a)
        with grpc.insecure_channel(self.node.endpoint) as channel:
            get = channel.unary_unary("/etcdserverpb.KV/Range",
                                      request_serializer=pb.RangeRequest.SerializeToString,
                                      response_deserializer=pb.RangeResponse.FromString)
            for head in (("token", token), ("authorization", "Bearer " + token)):
                got = get(pb.RangeRequest(key=b"confman/config/default/app/a"), timeout=60,
                          metadata=(head,))
                self.assertEqual(got.count, 1)
            with self.assertRaises(grpc.RpcError) as refusal:
                get(pb.RangeRequest(key=b"other"), timeout=60, metadata=(("token", token),))
            self.assertEqual(refusal.exception.code(), grpc.StatusCode.PERMISSION_DENIED)

    def test_roles_come_and_go_with_the_claims(self):
        self.assertEqual(self.roles(self.issuer.token(sub="r", groups=["g-dev", "g-ops"])),
                         ["dev", "ops"])
        self.assertEqual(self.roles(self.issuer.token(sub="r", groups=["g-ops"], n=1)), ["ops"])
        self.assertEqual(self.roles(self.issuer.token(sub="r", groups="g-dev", n=2)), ["dev"])
        self.assertEqual(self.roles(self.issuer.token(sub="r", groups=[], roles=["Admin"], n=3)),
                         ["root"])
        self.assertEqual(self.roles(self.issuer.token(sub="r", groups=[], roles=[], n=4)), [])
        # A user here of that name is somebody else.
        self.assertEqual(self.ask("GET", "me", token=self.issuer.token(sub="root")).json["admin"],
                         False)

    def test_a_token_without_the_claim_takes_nothing(self):
        """As long as one counts that has it; one that has ended speaks for nobody."""
        full = self.issuer.token(sub="part", groups=["g-dev"])
        self.assertEqual(self.roles(full), ["dev"])
        self.roles(self.issuer.token(sub="part", n=1))
        self.assertEqual(self.roles(full), ["dev"])
        self.assertEqual(self.roles(self.issuer.token(sub="part", groups=["else"], n=2)), [])

    @pytest.mark.check
    def test_the_roles_of_a_missing_claim_end_with_the_token_that_had_it(self):
        """Tokens that match another claim do not prolong them."""
        old = self.issuer.token(sub="gone", groups=["g-dev"], exp=int(time.time()) - 54)
        self.assertEqual(self.roles(old), ["dev"])
        new = self.issuer.token(sub="gone", roles=["Admin"])
        wait_until(lambda: self.roles(new) == ["root"], 20, "the role is revoked")

    def test_an_older_token_does_not_undo_a_newer_one(self):
        now = int(time.time())
        for age, group, role in (9, "dev", "dev"), (5, "ops", "ops"), (7, "dev", "ops"):
            token = self.issuer.token(sub="order", groups=["g-" + group], iat=now - age)
            self.assertEqual(self.roles(token), [role])
        # The newer tokens said nothing about this claim.
        token = self.issuer.token(sub="order", roles=["Admin"], iat=now - 20)
        self.assertEqual(self.roles(token), ["ops", "root"])
        # Userinfo is current even for an old token.
        self.addCleanup(self.issuer.info.clear)
        self.issuer.info.update(of_programs=True, groups=[], roles=[])
        self.assertEqual(self.roles(self.issuer.token(sub="order", iat=now - 30)), [])
        # The token that userinfo has overruled does not restore its role.
        self.assertEqual(self.roles(self.issuer.token(sub="order", groups="g-ops", iat=now - 5)),
                         [])

    def test_a_login_overrules_a_token_from_a_clock_that_was_ahead(self):
        token = self.issuer.token(sub="ahead", roles=["Admin"], iat=int(time.time()) + 55)
        self.assertEqual(self.roles(token), ["root"])
        self.addCleanup(self.issuer.claims.clear)
        self.issuer.claims.update(sub="ahead", roles=[])
        jar = self.node.folder + "/ahead"
        curl(self.node.url + "/v1/login/oidc", "-b", jar, "-c", jar, "-L", "--max-redirs", "3")
        self.assertEqual(self.ask("GET", "me", args=("-b", jar)).json["roles"], [])

    def test_the_record_of_an_earlier_release_does_not_prevent_a_demotion(self):
        node = start(self.issuer, "--oidc-map", "groups=a:root,roles=a:root,team=a:dev")
        self.addCleanup(node.close)

        def is_admin(**claims):
            return ask(node, "GET", "me", token=self.issuer.token(**claims)).json["admin"]

        self.assertTrue(is_admin(groups=["a"]))
        subprocess.run([confman_bin(), "put", "confman/revoked/oidc:ann", str(2 ** 43),
                        "--endpoint", node.url, "--user", "root:root"], check=True)
        self.assertTrue(is_admin(team="a"))  # rewrites the record in the current format
        self.assertFalse(is_admin(groups=[]))
        # A match by a token without "iat" is not mistaken for one of the earlier release.
        self.assertTrue(is_admin(roles=["a"], iat=None))
        self.assertTrue(is_admin(groups=["b"]))

    def test_the_record_of_an_earlier_release_keeps_roles(self):
        self.roles(self.issuer.token(sub="upgraded", groups=["g-dev"]))
        for expiry_ms, roles in (2 ** 43, ["dev"]), (1, []):
            subprocess.run([confman_bin(), "put", "confman/revoked/oidc:upgraded", str(expiry_ms),
                            "--endpoint", self.node.url, "--user", "root:root"], check=True)
            self.assertEqual(self.roles(self.issuer.token(sub="upgraded", n=expiry_ms)), roles)

    def test_a_cached_refusal_by_userinfo_is_not_a_credential(self):
        key = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        key.write(os.urandom(32).hex().encode())
        node = start(self.issuer, "--auth-token", "jwt,sign-method=HS256,priv-key=" + key.name)
        self.addCleanup(node.close)
        token = self.issuer.token()
        ask(node, "GET", "me", token=token, status=200)
        ask(node, "GET", "me", token="userinfo " + token, status=401)

    def test_other_kinds_of_tokens(self):
        """What an issuer signs to tell of a logout, or for another server, is nobody's proof."""
        event = {"http://schemas.openid.net/event/backchannel-logout": {}}
        for kind in ("logout+jwt", "Application/Logout+JWT", "dpop+jwt"):
            self.refused(self.issuer.token(headers={"kid": self.issuer.current, "typ": kind}))
        self.refused(self.issuer.token(events=event))
        for kind in ("at+jwt", "application/at+jwt", "JWT"):
            self.ask("GET", "me", token=self.issuer.token(
                headers={"kid": self.issuer.current, "typ": kind}))

    def test_roles_given_by_hand_stay(self):
        self.roles(self.issuer.token(sub="hand"))
        admin = self.issuer.token(sub="boss", roles=["Admin"])
        self.ask("PUT", "roles/extra", {"permissions": []}, admin)
        self.ask("PUT", "users/oidc:hand", {"roles": ["extra"]}, admin)
        self.assertEqual(self.roles(self.issuer.token(sub="hand", groups=["g-dev"])),
                         ["dev", "extra"])

    def test_many_at_once_are_one_user(self):
        token = self.issuer.token(sub="many", groups=["g-dev", "g-ops"])
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            got = list(pool.map(lambda i: self.roles(token), range(16)))
        self.assertEqual(got, [["dev", "ops"]] * 16)

    def test_audiences(self):
        for audience in ("api://confman", ["x", "confman"]):
            self.ask("GET", "me", token=self.issuer.token(aud=audience))
        for audience in ("other", ["a", "b"], None, "api://confman,confman", ""):
            self.refused(self.issuer.token(aud=audience))

    def test_times(self):
        now = int(time.time())
        for good in ({"exp": now - 30}, {"nbf": now + 30}, {"iat": now + 30}):
            self.ask("GET", "me", token=self.issuer.token(**good))
        for bad in ({"exp": now - 90}, {"exp": None}, {"nbf": now + 120}, {"iat": now + 120},
                    {"exp": str(now + 300)}):
            self.refused(self.issuer.token(**bad) if not isinstance(bad.get("exp"), str) else
                         self.signed(bad))

    def signed(self, claims):
        key = self.issuer.keys[self.issuer.current]
        from cryptography.hazmat.primitives import hashes
        from cryptography.hazmat.primitives.asymmetric import padding
        return self.issuer.by_hand(
            {"alg": "RS256", "kid": self.issuer.current},
            lambda data: key.sign(data, padding.PKCS1v15(), hashes.SHA256()), **claims)

    def test_other_issuers_and_users(self):
        self.ask("GET", "me", token=self.signed({}))
        self.refused(self.issuer.token(iss=self.issuer.url + "/"))
        self.refused(self.issuer.token(iss=None))
        for user in (None, "", "a\nb", "x" * 201, 7):
            self.refused(self.signed({"sub": user}))

    def test_none_and_confused_methods(self):
        kid = self.issuer.current
        public = self.issuer.keys[kid].public_key().public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
        for alg in ("none", "None", "NONE", ""):
            self.refused(self.issuer.by_hand({"alg": alg, "kid": kid}))
            self.refused(self.issuer.by_hand({"alg": alg}))
        for secret in (public, public.strip(), b"", b"shared"):
            def sign(data, secret=secret):
                return hmac.new(secret, data, hashlib.sha256).digest()
            for name in (kid, "s"):
                self.refused(self.issuer.by_hand({"alg": "HS256", "kid": name}, sign))
        self.refused(self.issuer.by_hand({"alg": "ES256", "kid": kid}, lambda data: b"\0" * 64))
        good = self.issuer.token()
        self.refused(good[:-4] + ("AAAA" if good[-4:] != "AAAA" else "BBBB"))
        self.refused(self.issuer.token(key=other_keys()["ES256"], alg="ES256"))
        head, _, rest = good.partition(".")
        self.refused("%s.%s.%s" % (head, rest.split(".")[0], ""))
        self.refused(self.issuer.by_hand({"alg": "RS256", "kid": kid, "crit": ["exp"]}))
        self.refused(self.issuer.by_hand({"alg": "RS256", "kid": 7}))

    def test_a_token_is_not_believed_when_auth_remembers_another(self):
        bearer = self.issuer.token(sub="a1", groups=["g-ops"])
        self.ask("GET", "config?prefix=", token=bearer)
        self.ask("GET", "config?prefix=", token=self.issuer.token(sub="a2"), status=403)
        self.ask("GET", "config?prefix=", token=bearer[:-3] + "abc", status=401)
        self.ask("GET", "config?prefix=", status=401)


@confman_only
class KeysTest(Shared):
    def test_keys_change(self):
        issuer = self.issuer
        self.ask("GET", "me", token=issuer.token(headers={}))  # no name: the only one there is
        old = issuer.token(sub="old")
        self.ask("GET", "me", token=old)
        others = other_keys()
        issuer.rotate("two", others["ES256"])
        wait_until(lambda: ask(self.node, "GET", "me", token=issuer.token(
            alg="ES256", sub="two")).status == 200, 20, "the new key is known")
        # What the issuer has taken back counts no more, but for what was seen a moment ago.
        self.ask("GET", "me", token=issuer.token(kid="one", key=others["EdDSA"], alg="EdDSA"),
                 status=401)
        # Keys without a name in the token: only when there is one.
        issuer.keys["three"] = others["EdDSA"]
        asked = issuer.count("/keys")
        for i in range(20):
            self.ask("GET", "me", token=issuer.by_hand({"alg": "RS256", "kid": "made-up-%d" % i}),
                     status=401)
        self.assertLess(issuer.count("/keys") - asked, 20, "each token caused a fetch")
        wait_until(lambda: ask(self.node, "GET", "me", token=issuer.token(
            kid="three", alg="EdDSA")).status == 200, 20, "the third key is known")
        self.ask("GET", "me", token=issuer.token(alg="ES256", headers={}, n=1), status=401)

        # A key set that is too large is none; what was known stays.
        issuer.huge = True
        errors = self.metric("confman_oidc_fetch_errors_total")
        wait_until(lambda: ask(self.node, "GET", "me", token=issuer.by_hand(
            {"alg": "RS256", "kid": "unknown"})).status == 401 and
            self.metric("confman_oidc_fetch_errors_total") > errors, 20, "it is refused")
        self.ask("GET", "me", token=issuer.token(alg="ES256", sub="still"))
        issuer.huge = False

        # An issuer that does not answer holds up who waits for it, and nobody else.
        issuer.gate.clear()
        errors = self.metric("confman_oidc_fetch_errors_total")
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            late = self.one_that_waits(pool)
            self.ask("GET", "me", token=issuer.token(alg="ES256", sub="quick"))
            for _ in range(3):
                a = curl(self.node.url + "/v1/me", "-u", "root:root")
                self.assertEqual(a.status, 200)
            self.assertFalse(late.done(), "the others waited for the issuer, too")
            self.assertEqual(late.result(30).status, 401)
        self.assertGreater(self.metric("confman_oidc_fetch_errors_total"), errors)
        issuer.gate.set()

    def one_that_waits(self, pool):
        """A call that is held up by the issuer: asked again while keys may not be asked for."""
        token = self.issuer.by_hand({"alg": "RS256", "kid": "x"})
        for _ in range(1000):
            call = pool.submit(ask, self.node, "GET", "me", None, token)
            wait_until(lambda: self.issuer.waiting or call.done(), 20, "it is asked, or answered")
            if self.issuer.waiting:
                return call
        raise AssertionError("the issuer is not asked")


@confman_only
class PageTest(Shared):
    """The login of the page: as a browser does it, redirection by redirection."""

    def begin(self):
        a = self.ask("GET", "login/oidc", status=302)
        cookie, rest = a.headers["set-cookie"].split(";", 1)
        self.assertIn("HttpOnly", rest)
        self.assertIn("SameSite=Lax", rest)
        return a.headers["location"], cookie

    def back(self, url, cookie, status):
        a = curl(url, *(("-b", cookie) if cookie else ()))
        self.assertEqual(a.status, status, a)
        return a

    def test_cli(self):
        self.issuer.claims = {"sub": "cli", "groups": ["g-dev"]}
        sessions = os.path.join(self.node.folder, "sessions")
        env = dict(os.environ, CONFMAN_SESSIONS=sessions, no_proxy="127.0.0.1",
                   CONFMAN_ENDPOINT=self.node.endpoint)

        def cli(*args, code=0):
            done = subprocess.run([confman_bin(), *args], env=env, text=True, capture_output=True,
                                  timeout=30)
            self.assertEqual(done.returncode, code, done)
            return done.stdout
        login = subprocess.Popen([confman_bin(), "login"], env=env, text=True,
                                 stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.assertIn("Open this page", login.stderr.readline())
        back = curl(login.stderr.readline().strip()).headers["location"]
        self.assertEqual(curl(back.replace("state=", "state=x")).status, 400)
        self.assertEqual(curl(back).status, 200)
        out, err = login.communicate(timeout=30)
        self.assertEqual((login.returncode, out), (0, "user:  oidc:cli\nrole:  dev\n"), err)
        self.assertEqual(os.stat(sessions).st_mode & 0o777, 0o600)
        self.assertEqual(json.loads(cli("whoami", "--output", "json"))["user"], "oidc:cli")
        cli("config", "set", "app/cli", "x")
        cli("config", "set", "other/cli", "x", code=1)
        self.assertIn("user:  root", cli("whoami", "--user", "root:root"))
        with open(sessions, encoding="ascii") as f:
            token = f.read().split()[1]
        cli("logout")
        self.assertEqual(os.path.getsize(sessions), 0)
        cli("whoami", "--token", token, code=1)     # the issuer's token has ended here, too
        cli("whoami", code=1)
        self.assertIn("user:  root", cli("login", "--user", "root:root"))
        self.assertIn("user:  root", cli("whoami"))
        with open(sessions, encoding="ascii") as f:
            token = f.read().split()[1]
        cli("logout")
        cli("whoami", "--token", token, code=1)
        cli("login", "--user", "root:wrong", code=1)

    def test_login(self):
        self.assertIn("oidc", [m["type"] for m in self.ask("GET", "login").json["methods"]])
        wait_until(lambda: ask(self.node, "GET", "login/oidc").status == 302, 20,
                   "the issuer is known")
        self.issuer.claims = {"sub": "page", "groups": ["g-dev"]}
        there, cookie = self.begin()
        at_issuer = curl(there)
        here = at_issuer.headers["location"]
        a = self.back(here, cookie, 302)
        self.assertEqual(a.headers["location"], "/ui/")
        session = a.headers["set-cookie"].split(";")[0]
        self.assertIn("SameSite=Strict", a.headers["set-cookie"])
        me = self.ask("GET", "me", args=("-b", session)).json
        self.assertEqual((me["user"], me["roles"][0]["name"]), ("oidc:page", "dev"))
        self.ask("PUT", "config/app/page", {"value": 1}, args=("-b", session), status=201)
        self.back(here, cookie, 401)    # a code is for one login
        # Another browser's login, none, or one that the issuer does not know.
        there, cookie = self.begin()
        here = curl(there).headers["location"]
        other = self.begin()[1]
        self.assertEqual(self.back(here, other, 400).json["code"], "oidc_state")
        self.back(here, None, 400)
        state = urllib.parse.parse_qs(urllib.parse.urlsplit(here).query)["state"][0]
        back = self.node.url + "/v1/login/callback?state=" + state
        told = self.back(back + "&error=access_denied&error_description=not+assigned", cookie, 401)
        self.assertEqual(told.json["detail"], "the issuer says: access_denied not assigned")
        self.back(back + "&code=guessed", cookie, 401)
        self.back(back + "&code=%zz", cookie, 400)
        # The verifier must be the one of this login, and the nonce too.
        state, nonce, verifier = cookie.split("=", 1)[1].split(".")
        self.back(here, cookie.replace(verifier, other[-43:]), 401)
        there, cookie = self.begin()
        state, nonce, verifier = cookie.split("=", 1)[1].split(".")
        self.back(curl(there).headers["location"], cookie.replace(nonce, "wrong"), 401)
        # A login's token is good as a bearer's; one of another audience is no login.
        self.issuer.claims = {"sub": "page", "azp": "someone-else"}
        there, cookie = self.begin()
        self.back(curl(there).headers["location"], cookie, 401)
        self.ask("POST", "logout", args=("-b", session))
        self.ask("GET", "me", args=("-b", session), status=401)


@confman_only
class SessionTest(PageTest):
    """A session ends at its time, however much it is used; and a start loses no login."""
    test_cli = test_login = None

    @classmethod
    def setUpClass(cls):
        cls.issuer = Issuer()
        cls.node = start(cls.issuer, "--oidc-session-ttl", "2")

    def test_it_ends(self):
        wait_until(lambda: ask(self.node, "GET", "login/oidc").status == 302, 20,
                   "the issuer is known")
        there, cookie = self.begin()
        here = curl(there).headers["location"]
        self.node.stop()
        self.node.start()
        session = self.back(here, cookie, 302).headers["set-cookie"].split(";")[0]
        self.ask("GET", "me", args=("-b", session))
        wait_until(lambda: ask(self.node, "GET", "me", args=("-b", session)).status == 401, 20,
                   "it is over")
        self.node.stop()
        self.node.start()
        self.ask("GET", "me", args=("-b", session), status=401)


@confman_only
class RenewTest(PageTest):
    """A session goes on while the issuer renews it, and ends soon after it does not."""
    test_cli = test_login = None

    def test_it_is_renewed(self):
        wait_until(lambda: ask(self.node, "GET", "login/oidc").status == 302, 20,
                   "the issuer is known")
        # It has expired within the minute that clocks may differ by: the session has 4 s left.
        self.issuer.claims = {"sub": "tab", "groups": ["g-dev"], "ttl": -56}
        there, cookie = self.begin()
        session = self.back(curl(there).headers["location"], cookie, 302).headers["set-cookie"]
        session = session.split(";")[0]

        def still():
            return ask(self.node, "GET", "me", args=("-b", session)).status == 200
        until = time.monotonic() + 7
        wait_until(lambda: not still() or time.monotonic() > until, 20, "it is used for a while")
        self.assertTrue(still())
        self.issuer.refuses = True      # the account is disabled
        wait_until(lambda: not still(), 20, "it ends")


@confman_only
@pytest.mark.check
class RenewAfterRotationTest(PageTest):
    test_cli = test_login = None

    def test_renewals_continue_with_a_new_key(self):
        wait_until(lambda: ask(self.node, "GET", "login/oidc").status == 302, 20,
                   "the issuer is known")
        self.issuer.claims = {"sub": "tab", "groups": ["g-dev"], "ttl": 0}  # renews every second
        there, cookie = self.begin()
        self.back(curl(there).headers["location"], cookie, 302)
        self.issuer.rotate("two")
        before = self.issuer.count("token")
        # Without the new key, the session would end after at most 7 attempts.
        wait_until(lambda: self.issuer.count("token") > before + 7, 60, "it is renewed")


@confman_only
class StartTest(unittest.TestCase):
    def test_what_cannot_be(self):
        for args, word in ((("--oidc-issuer", "http://login.example"), "https"),
                           (("--oidc-issuer", "https://login.example"), "oidc-client-id"),
                           (("--oidc-issuer", "https://login.example", "--oidc-client-id", "c",
                             "--oidc-map", "x"), "oidc-map"),
                           (("--oidc-issuer", "https://login.example", "--oidc-client-id", "c",
                             "--oidc-require", "x"), "oidc-require"),
                           (("--oidc-require", "a=b"), "needs oidc-issuer")):
            node = Node(args=args)
            with self.assertRaises(AssertionError) as told:
                node.start()
            self.assertIn(word, str(told.exception))
            node.process = None

    def test_a_member_without_the_issuers_keys_is_unavailable(self):
        issuer = Issuer()
        self.addCleanup(issuer.close)
        issuer.huge = True
        node = start(issuer)
        self.addCleanup(node.close)
        ask(node, "GET", "me", token=issuer.token(), status=503)
        ask(node, "POST", "logout", {}, issuer.token(), 503)
        ask(node, "GET", "me", token=issuer.token(iss=None), status=401)

    def test_many_tenants(self):
        issuer = Issuer()
        issuer.name = issuer.url + "/{tenantid}/v2.0"
        node = start(issuer, "--oidc-tenants", "t1,t2", "--oidc-user-claim", "oid")
        try:
            of = issuer.url + "/%s/v2.0"
            for tenant in ("t1", "t2"):     # one name in two tenants is two users
                me = ask(node, "GET", "me", token=issuer.token(
                    iss=of % tenant, tid=tenant, oid="7"), status=200).json
                self.assertEqual(me["user"], "oidc:7@" + tenant)
            for iss, tid in (("t3", "t3"), ("t3", "t2"), ("t2", "t3"), ("t2", None)):
                ask(node, "GET", "me", token=issuer.token(iss=of % iss, tid=tid, oid="7"),
                    status=401)
        finally:
            node.close()
            issuer.close()
