"""How long a login lasts, what replaces it, and what never logs in."""
import os
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from lib.clock import fake_clock
from lib.node import Node, confman_only, wait_until
from lib.projects import ProjectTest, enable_auth

ROOT = dict(user="root", password="pw")
PERSON = {"x-confman-login": "session"}


def cookie_of(answer: Any) -> dict[str, str]:
    return {"cookie": answer.headers["set-cookie"].partition(";")[0]}


@confman_only
class Lifetime(unittest.TestCase):
    def start(self, *options: str) -> Node:
        node = self.enterContext(Node(args=["--bcrypt-cost", "4", *options]))
        enable_auth(node)
        return node

    def test_only_a_person_gets_a_working_day(self) -> None:
        for options, person, program in ((), 43200, 300), (("--auth-token-ttl", "600"), 600, 600):
            rest = self.start(*options).rest
            self.assertEqual(rest.post("login", ROOT)["ttl_s"], program)
            self.assertEqual(rest.post("login", dict(ROOT, cookie=True))["ttl_s"], person)
            self.assertEqual(rest.post("login", ROOT, headers=PERSON)["ttl_s"], person)

    @pytest.mark.check
    def test_a_stored_login_survives_hours_without_use(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        with fake_clock(folder), mock.patch.dict(os.environ, FAKETIME_DONT_FAKE_MONOTONIC="0"):
            node = self.start()
        cli = node.cli.using(env=dict(CONFMAN_SESSIONS=str(folder / "sessions")))
        cli.must("login", user="root:pw")
        cookie = cookie_of(node.rest.expect(200, "POST", "login", dict(ROOT, cookie=True)))
        programs = [node.rest.login("root"),
                    node.rest.post("/v3/auth/authenticate",
                                   dict(name="root", password="pw"))["token"]]
        cli.must("user", "list", user="root:pw")

        def advance(offset: str, tokens: int) -> None:
            (folder / "new").write_text(offset)
            (folder / "new").rename(folder / "clock")
            wait_until(lambda: node.rest.metric("confman_tokens") == tokens, 60,
                       "the expired tokens are freed")

        advance("+11h", 2)
        for token in programs:
            node.rest.expect(401, "GET", "users", token=token)
        cli.must("user", "list")
        node.rest.get("users", headers=cookie)
        advance("+13h", 0)
        cli.expect(1, "user", "list")
        node.rest.expect(401, "GET", "users", headers=cookie)


@confman_only
class Logins(ProjectTest):
    def test_a_second_sign_in_ends_the_session_that_it_replaces(self) -> None:
        rest, body = self.node.rest, dict(ROOT, cookie=True)
        first = cookie_of(rest.expect(200, "POST", "login", body))
        rest.expect(401, "POST", "login", dict(body, password="no"), headers=first)
        rest.get("users", headers=first)
        second = cookie_of(rest.expect(200, "POST", "login", body, headers=first))
        rest.get("users", headers=second)
        rest.post("logout", {}, headers=second)
        for cookie in first, second:
            rest.expect(401, "GET", "users", headers=cookie)

    def test_an_empty_password_is_refused_and_never_logs_in(self) -> None:
        for verb in "add", "passwd":
            done = self.node.cli.expect(2, "user", verb, "shop-viewer:", user="root:pw")
            self.assertIn("is empty", done.stderr)
        self.root.expect(400, "POST", "users/shop-viewer?action=password", dict(password=""))
        # As in etcd, its own API adds such a user, who can still use a certificate.
        self.root.post("/v3/auth/user/add", dict(name="blank", password=""))
        rest = self.node.rest
        rest.expect(401, "POST", "login", dict(user="blank", password=""))
        rest.expect(401, "GET", "me", user="blank:")
        rest.expect(400, "POST", "/v3/auth/authenticate", dict(name="blank", password=""))

    def test_who_can_omits_an_account_without_a_key(self) -> None:
        def listed() -> bool:
            found = self.root.get("who-can?verb=read&resource=shop/x&environment=dev")
            return any(s["name"] == "service:reader" for s in found["subjects"])

        self.root.put("service-accounts/reader", dict(roles=["viewer@shop"]))
        self.root.post("service-accounts/reader?action=key", {})
        self.assertTrue(listed())
        key, = self.root.get("service-accounts/reader")["keys"]
        self.root.delete("service-accounts/reader?key=" + key["id"])
        self.assertFalse(listed())
        self.root.post("service-accounts/reader?action=key", dict(ttl_s=1))
        wait_until(lambda: not listed(), 20, "its key has expired")
