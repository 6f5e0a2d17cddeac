"""`vault login -method=oidc`: the requests auth/oidc/oidc/auth_url and callback."""
import contextlib
import hashlib
import json
import os
import pathlib
import tempfile
import unittest
from unittest import mock

import pytest

from lib.cluster import Cluster
from lib.issuer import Issuer
from lib.node import confman_only, free_port, wait_until
from lib.oidc import ask
from lib.users import Users
from lib.vault_oidc import REDIRECT, begin, finish
from lib.vault_servers import Client, Confman
from lib.web import curl

SELF = "auth/token/lookup-self"


def options(issuer):
    return ["--oidc-issuer", issuer.url, "--oidc-client-id", "confman",
            "--oidc-map", "groups=dev:dev"]


@confman_only
class LoginTest(unittest.TestCase):
    issuer: Issuer
    server: Confman
    log: pathlib.Path

    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(mock.patch.dict(os.environ, no_proxy="127.0.0.1"))
        cls.issuer = cls.enterClassContext(contextlib.closing(Issuer()))
        cls.log = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()), "audit")
        cls.server = cls.enterClassContext(contextlib.closing(Confman(args=[
            *options(cls.issuer), "--oidc-require", "org=shop", "--audit-log", str(cls.log)])))
        cls.server.native("PUT", "roles/dev", permissions=[])
        cls.server.write("sys/policy/dev", policy='path "secret/*" { capabilities = ["read"] }')
        cls.server.write("secret/data/db", data={"a": "b"})

    def begin(self, mount="oidc", **claims):
        self.issuer.claims = {"org": "shop", **claims}
        return begin(self.server.port, mount)

    def log_in(self, mount="oidc", **claims):
        status, answer = finish(self.server.port, self.begin(mount, **claims), mount)
        self.assertEqual(status, 200, answer)
        self.assertFalse(answer["warnings"])
        return Client(self.server.port, answer["auth"]["client_token"])

    def refused(self, back, words):
        status, answer = finish(self.server.port, back)
        self.assertEqual(status, 400, answer)
        self.assertIn(words, answer["errors"][0])

    def test_the_token_has_the_users_roles_and_ends_with_the_session(self):
        ann = self.log_in(groups=["dev"])
        self.assertEqual(ann.read("secret/data/db")["data"], {"a": "b"})
        self.assertEqual(ann.read(SELF)["policies"], ["dev"])
        self.assertEqual(ask(self.server.node, "GET", "me", token=ann.token).json["user"],
                         "oidc:ann")
        for made in (ann.write("auth/token/renew-self", increment="24h"),
                     ann.write("auth/token/create", ttl="24h")):
            self.assertLessEqual(made["lease_duration"], 360)
        self.log_in(groups=[])
        self.assertEqual(ann.status("secret/data/db"), 403)

    def test_the_token_follows_the_roles_of_a_stored_group(self):
        group = "users/group:oidc:platform"
        self.server.native("PUT", group, roles=["dev"])
        gil = self.log_in(sub="gil", groups=["platform"])
        self.assertEqual(gil.status("secret/data/db"), 200)
        self.server.native("PUT", group, roles=[])
        self.assertEqual(gil.status("secret/data/db"), 403)

    def test_disabling_the_user_ends_the_tokens_for_good(self):
        token = self.log_in(sub="hal")
        child = Client(token.port, token.write("auth/token/create")["client_token"])
        self.server.native("POST", "users/oidc:hal?action=update", disabled=True)
        self.assertEqual([one.status(SELF) for one in (token, child)], [403, 403])
        self.refused(self.begin(sub="hal"), "disabled")
        self.server.native("POST", "users/oidc:hal?action=update", disabled=False)
        again = self.log_in(sub="hal")
        self.assertEqual([one.status(SELF) for one in (token, child, again)], [403, 403, 200])

    def test_the_audit_log(self):
        def actions():
            records = map(json.loads, self.log.read_text(encoding="utf-8").split("\n")[:-1])
            return [one["action"] for one in records if one.get("user") == "oidc:fay"]

        self.log_in(sub="fay")
        wait_until(lambda: "user.log_in" in actions(), 30, "the login's record")
        self.assertEqual(set(actions()), {"session.update", "user.log_in"})

    def test_a_logout_at_the_issuer_revokes_the_token(self):
        token, other = self.log_in(sub="bob", sid="1"), self.log_in(sub="bob", sid="2")
        child = Client(token.port, token.write("auth/token/create")["client_token"])
        form = "logout_token=" + self.issuer.logout_token(sub="bob", sid="1")
        answer = curl(self.server.node.url + "/v1/logout/oidc", body=form.encode())
        self.assertEqual(answer.status, 200, answer)
        self.assertEqual([one.status(SELF) for one in (token, child, other)], [403, 403, 200])

    @pytest.mark.check
    def test_the_token_is_extended_with_the_session(self):
        token = self.log_in(sub="cat", ttl=0)   # The session is renewed every second.
        self.addCleanup(token.write, "auth/token/revoke-self")
        tokens = self.issuer.tokens
        with mock.patch.object(self.issuer, "tokens", lambda c: tokens(dict(c, ttl=7200))):
            wait_until(lambda: token.read(SELF)["ttl"] > 3600, 30, "the renewal")

    def test_a_mount_limits_and_revokes_its_tokens(self):
        self.server.write("sys/auth/sso", type="oidc", config={"default_lease_ttl": "100s"})
        token = self.log_in("sso", sub="dan")
        self.assertLessEqual(
            token.write("auth/token/renew-self", increment="1h")["lease_duration"], 100)
        self.server.must("DELETE", "sys/auth/sso")
        self.assertEqual(token.status(SELF), 403)

    def test_a_code_belongs_to_one_login(self):
        back, other = self.begin(sub="eve"), self.begin(sub="eve")
        asked = self.issuer.count("/token")
        for change in ({"client_nonce": "theirs"}, {"client_nonce": ""}, {"state": ""},
                       {"state": back["state"] + "A"}, {"nonce": "other"}):
            self.refused({**back, **change}, "belong")
        self.refused({**back, "code": ""}, "no code")
        self.assertEqual(self.issuer.count("/token"), asked)
        self.refused({**back, "code": other["code"]}, "invalid_grant")    # PKCE
        self.assertEqual(finish(self.server.port, back)[0], 200)
        self.refused(back, "invalid_grant")

    def test_an_old_login(self):
        back = self.begin()
        _, random, _, redirect = back["state"].split(".")
        body = "%s.1000.%s" % (random, redirect)
        check = hashlib.sha256(b"check auth/oidc %d %s mine" % (len(body), body.encode()))
        self.refused({**back, "state": check.hexdigest()[:16] + "." + body}, "minutes ago")

    def test_the_id_token_is_checked(self):
        back = self.begin(sub="stranger")
        self.issuer.codes[back["code"]][2]["nonce"] = "other"
        self.refused(back, "nonce")
        self.refused(self.begin(sub="stranger", org="other"), "claim org")
        self.assertNotIn("stranger", str(self.server.native("GET", "users")))

    def test_requests_that_are_refused(self):
        self.server.write("sys/auth/jwt", type="jwt")
        cases = [("oidc", {"redirect_uri": url}, "redirect_uri") for url in (
            "", "https://vault.example/callback", "http://localhost.example/",
            "http://localhost:1@example.com/", "http://127.0.0.1:80\\.example/")]
        cases += [("oidc", {"redirect_uri": REDIRECT, "role": "dev"}, "role="),
                  ("jwt", {"redirect_uri": REDIRECT}, "type oidc")]
        for mount, body, words in cases:
            status, answer = Client(self.server.port).ask(
                "PUT", "auth/%s/oidc/auth_url" % mount, body)
            self.assertEqual(status, 400, body)
            self.assertIn(words, answer["errors"][0])


@pytest.mark.cluster
@confman_only
class MembersTest(unittest.TestCase):
    def test_the_requests_reach_different_members(self):
        self.enterContext(mock.patch.dict(os.environ, no_proxy="127.0.0.1"))
        issuer = self.enterContext(contextlib.closing(Issuer()))
        cluster = Cluster(2, args=["--bcrypt-cost", "4", *options(issuer)])
        ports = [free_port(), free_port()]
        for member, port in zip(cluster.members.values(), ports):
            member.args = [*member.args, "--vault-listen", "127.0.0.1:%d" % port]
        self.enterContext(cluster)
        Users(cluster.leader().endpoint)
        for first, second in (ports, ports[::-1]):
            issuer.claims = {"sub": str(first)}
            status, answer = finish(second, begin(first))
            self.assertEqual(status, 200, answer)
            token = Client(first, answer["auth"]["client_token"])
            self.assertEqual(token.read(SELF)["meta"], {"username": "oidc:%d" % first})
