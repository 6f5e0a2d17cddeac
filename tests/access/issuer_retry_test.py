"""Logins and renewals with an issuer that throttles, and with one that behaves as Google's does."""
import json
import unittest
import urllib.parse
from typing import Any

import pytest

from lib.issuer import Issuer
from lib.node import confman_only, wait_until
from lib.oidc import ask, start
from lib.web import curl


class BusyIssuer(Issuer):
    """`busy` maps the last part of a path to the statuses of its next responses."""

    def __init__(self) -> None:
        self.busy: dict[str, list[int]] = {}
        self.forms: list[dict[str, str]] = []
        super().__init__()

    def answer(self, request: Any, form: dict[str, str] | None) -> None:
        self.forms += [form] if form else []
        if statuses := self.busy.get(request.path.rsplit("/", 1)[-1]):
            self.send(request, statuses.pop(0), {}, b'{"error": "busy"}')
        else:
            super().answer(request, form)


class GoogleIssuer(BusyIssuer):
    @staticmethod
    def send(request: Any, status: int, headers: dict[str, str], body: bytes) -> None:
        Issuer.send(request, 428 if b"authorization_pending" in body else status, headers,
                    body.replace(b"verification_uri", b"verification_url"))


@confman_only
class IssuerRetryTest(unittest.TestCase):
    def begin(self, issuer: BusyIssuer, *args: str) -> str:
        """Returns the address at which a browser would log in."""
        self.issuer = issuer
        self.addCleanup(issuer.close)
        self.node = start(issuer, *args)
        self.addCleanup(self.node.close)
        return wait_until(lambda: ask(self.node, "GET", "login/oidc").headers.get("location"), 20,
                          "the issuer is known")

    def log_in(self) -> Any:
        there = ask(self.node, "GET", "login/oidc")
        return curl(curl(there.headers["location"]).headers["location"],
                    "-b", there.headers["set-cookie"].split(";")[0])

    @pytest.mark.check
    def test_a_code_is_sent_again_only_if_it_was_not_used(self) -> None:
        self.begin(BusyIssuer())
        self.issuer.busy["token"] = [429]
        self.assertEqual(self.log_in().status, 302)
        self.issuer.busy["token"] = [500]
        self.assertEqual(self.log_in().status, 401)
        self.assertEqual(len(self.issuer.forms), 3)

    @pytest.mark.check
    def test_renewals_outlast_throttling(self) -> None:
        self.begin(BusyIssuer())
        self.issuer.claims, self.issuer.info = {"ttl": 0}, {"groups": ["g-dev"]}
        self.assertEqual(self.log_in().status, 302)     # It is renewed every second.
        for path, statuses in ("token", [429, 408]), ("userinfo", [429] * 2):
            self.issuer.busy[path] = statuses
            wait_until(lambda: not statuses, 20, "the issuer has refused")
            before = self.issuer.count("token")
            wait_until(lambda: self.issuer.count("token") > before + 1, 20, "it is renewed again")

    def test_google(self) -> None:
        """Nothing requests the authorization endpoint. Its address only identifies the issuer."""
        issuer = GoogleIssuer()
        issuer.metadata["authorization_endpoint"] = "https://accounts.google.com/o/oauth2/v2/auth"
        page = self.begin(issuer, "--oidc-scopes", "openid offline_access email")
        method = json.dumps(ask(self.node, "GET", "login").json)
        self.assertIn("auth?access_type=offline&prompt=consent", method)
        self.assertNotIn("offline_access", method)
        query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(page).query))
        self.assertEqual([query["scope"], query["access_type"], query["prompt"]],
                         ["openid email", "offline", "consent"])
        device = ask(self.node, "POST", "login", {"device": True}, status=200).json
        self.assertEqual([issuer.forms[0]["scope"], device["verification_uri"]],
                         ["openid email", issuer.url + "/activate"])
        poll = {"device_code": device["device_code"]}
        self.assertFalse(ask(self.node, "POST", "login", poll, status=202).json["slow_down"])
        issuer.busy["token"] = [429]
        self.assertTrue(ask(self.node, "POST", "login", poll, status=202).json["slow_down"])
        issuer.devices[device["device_code"]] = {"sub": "far", "aud": "confman"}
        token = ask(self.node, "POST", "login", poll, status=200).json["token"]
        self.assertIn(b"oidc:far", ask(self.node, "GET", "me", token=token, status=200).body)
