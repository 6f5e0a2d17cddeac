"""Revoked tokens and certificates stay revoked, and a cut-off region stops trusting its users."""
import base64
import contextlib
import http.client
import os
import subprocess
import tempfile
import unittest
from unittest import mock

import pytest

from lib import vault_oidc
from lib.cluster import TOKEN
from lib.issuer import Issuer
from lib.node import confman_bin
from lib.regions import PATIENCE, Federation, Region, eventually
from lib.vault_servers import Client
from lib.web import curl

pytestmark = [pytest.mark.cluster, pytest.mark.check]

AS_ROOT = "--user", "root:root"
STRICT = "--region-trust=3", "--region-trust-strict"


def basic(user: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{user}".encode()).decode()


def login(region: Region) -> str:
    return "Bearer " + region.do("POST", "login", dict(user="dev", password="dev")).json["token"]


def status(region: Region, credential: str = basic("dev")) -> int:
    return region.ask("GET", "me", authorization=credential).status


def alarms(region: Region) -> set[str]:
    return {a["kind"] for a in region.get("regions")["alarms"]}


def restart(region: Region) -> None:
    region.door.kill()
    region.door.start().wait_ready(PATIENCE)


class Regions(unittest.TestCase):
    def start(self, *args: str, names: str = "eu us") -> list[Region]:
        self.all = self.enterContext(Federation(args, **dict.fromkeys(names.split(), 1)))
        regions = self.all.join()
        for words in ("user add root:root", "user grant-role root root", "user add dev:dev",
                      "role add dev", "role grant-permission dev read confman/ --prefix",
                      "user grant-role dev dev"):
            regions[0].cli(*words.split())
        self.all.settle()
        for r in regions:
            r.cli("auth", "enable")
            r.headers["authorization"] = basic("root")
        return regions

    def rejoin(self, region: Region) -> None:
        self.all.proxy.tell("heal")
        eventually(lambda: "removed" in alarms(region))
        region.cli("region", "rejoin", *AS_ROOT)


class Trust(Regions):
    def test_a_cut_off_region_accepts_only_root_unless_it_is_the_home(self) -> None:
        eu, us = self.start(*STRICT)
        watch = self.enterContext(contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", us.door.port, timeout=PATIENCE)))
        eventually(lambda: status(us) == 200)
        watch.request("GET", "/v1/watch?prefix=app/", headers=dict(authorization=basic("dev")))
        events = watch.getresponse()
        self.assertEqual(events.status, 200)
        with self.all.without(eu):
            eventually(lambda: "trust" in alarms(us))
            self.assertIn(b"denied", events.read())
            for r in eu, us:
                restart(r)
            self.assertEqual((status(eu), status(us)), (200, 403))
            self.assertNotIn("trust", alarms(eu))
            us.cli("region", "home", "confman/", "us", "--force", *AS_ROOT)
            eventually(lambda: status(us) == 200)

    def test_a_restored_home_distrusts_an_old_backup_until_it_has_caught_up(self) -> None:
        eu, us = self.start(*STRICT)
        m, backup = eu.door, self.all.folder + "/backup.snap"
        eu.do("PUT", "config/k", dict(value=1))
        eventually(lambda: "trust" in eu.cli("get", "confman/", "--prefix", "--keys-only",
                                             *AS_ROOT))
        eu.cli("snapshot", "save", backup, *AS_ROOT)
        m.kill()
        eventually(lambda: status(us) == 403)
        us.door.kill()
        m.wipe()
        subprocess.run([confman_bin(), "snapshot", "restore", backup, "--data-dir", m.data,
                        "--name", m.name, "--initial-cluster", f"{m.name}={m.peer}",
                        "--initial-cluster-token", TOKEN], check=True, capture_output=True)
        m.start().wait_ready(PATIENCE)
        eventually(lambda: status(eu) == 403)
        us.door.start().wait_ready(PATIENCE)
        eventually(lambda: status(eu) == status(us) == 200)

    def test_a_region_that_is_cut_off_together_with_a_fenced_home(self) -> None:
        eu, us, ap, sa = self.start(*STRICT, "--region-failover-seconds=60", names="eu us ap sa")
        eventually(lambda: all(r.get("regions")["upgraded"] for r in (eu, us)))
        ap.door.kill()
        sa.door.kill()
        eventually(lambda: status(eu) == status(us) == 403)
        ap.door.start()
        eventually(lambda: status(eu) == status(us) == 200)


class Messages(Regions):
    def test_refusals_name_their_cause(self) -> None:
        eu, us = self.start()
        eventually(lambda: all(r.get("regions")["upgraded"] for r in (eu, us)))
        eu.cli("region", "share", "p/", "home", *AS_ROOT)
        for prefix, cause in ("p/", "include the home region, eu"), ("q/", "is not in the list"):
            self.assertIn(cause, eu.cli("region", "share", prefix, "home", "us", "--force",
                                        *AS_ROOT, status=1))
        us.cli("auth", "disable", *AS_ROOT)
        self.assertIn("access denied by region eu", us.cli("region", "conflicts"))


class Denylists(Regions):
    def test_logouts_survive_a_removal(self) -> None:
        key = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        key.write(os.urandom(32).hex().encode())
        eu, us = self.start("--auth-token", "jwt,sign-method=HS256,ttl=1h,priv-key=" + key.name)
        token = login(us)
        with self.all.without(us):
            eu.cli("region", "remove", "us", "--force", *AS_ROOT)
            eu.cli("user", "add", "new:new", *AS_ROOT)
            unknown = "Bearer " + eu.do("POST", "login",
                                        dict(user="new", password="new")).json["token"]
            for t in token, unknown:
                us.do("POST", "logout", authorization=t)
                self.assertEqual(status(eu, t), 200)
            self.rejoin(us)
            self.assertEqual(status(us, token), 401)
        self.assertEqual({status(r, t) for r in (eu, us) for t in (token, unknown)}, {401})
        self.assertEqual(us.get("conflicts?prefix=confman/revoked/")["items"], [])

    def test_a_simple_token_is_logged_out_in_another_region(self) -> None:
        eu, us = self.start()
        token = login(us)
        eu.do("POST", "logout", authorization=token)
        self.all.settle()
        self.assertEqual(status(us, token), 401)

    def test_a_drained_region_logs_out_through_the_home(self) -> None:
        eu, us = self.start()
        token = login(us)
        us.cli("region", "drain", "us", *AS_ROOT)
        us.do("POST", "logout", authorization=token)
        self.assertEqual(status(us, token), 401)
        self.assertTrue(eu.cli("get", "confman/revoked/", "--prefix", *AS_ROOT))

    def test_a_vault_login_by_single_sign_on_outside_the_home(self) -> None:
        issuer = self.enterContext(contextlib.closing(Issuer()))
        self.enterContext(mock.patch.dict(os.environ, no_proxy="127.0.0.1"))
        eu, us = self.start("--oidc-issuer", issuer.url, "--oidc-client-id", "confman",
                            "--oidc-map", "sub=ann:dev")
        code, answer = vault_oidc.finish(us.vault, vault_oidc.begin(us.vault))
        self.assertEqual(code, 200, answer)
        token = Client(us.vault, answer["auth"]["client_token"])
        self.assertEqual(token.read("auth/token/lookup-self")["policies"], ["dev"])
        eu.do("POST", "logout/oidc", "logout_token=" + issuer.logout_token(), authorization="")
        self.all.settle()
        eventually(lambda: token.status("auth/token/lookup-self") == 403, "the revocation")

    def test_a_back_channel_logout_reaches_the_sessions_of_a_cut_off_region(self) -> None:
        issuer = self.enterContext(contextlib.closing(Issuer()))
        self.enterContext(mock.patch.dict(os.environ, no_proxy="127.0.0.1"))
        eu, us = self.start("--oidc-issuer", issuer.url, "--oidc-client-id", "confman")

        def browse(session: str, path: str, *args: str) -> int:
            jar = f"{self.all.folder}/{session}"
            return curl(f"{us.door.url}/v1/{path}", "-b", jar, "-c", jar, *args).status

        def sign_in(*sessions: str) -> None:
            for session in sessions:
                issuer.claims = dict(sub=session[0], sid=session)
                browse(session, "login/oidc", "-L", "--max-redirs", "3")
                self.assertEqual(browse(session, "me"), 200)

        def sign_out(region: Region, **claims: str | None) -> None:
            region.do("POST", "logout/oidc", "logout_token=" + issuer.logout_token(**claims),
                      authorization="")

        sign_in("a0", "b0")
        with self.all.without(us):
            sign_in("a1", "a2", "a3", "b1")
            sign_out(eu, sub="a", sid="a1")
            sign_out(eu, sub=None, sid="a2")
            sign_out(eu, sub="b")
            sign_in("b2")
        eventually(lambda: {browse(s, "me") for s in ("a1", "a2", "b0", "b1")} == {401})
        self.assertEqual({browse(s, "me") for s in ("a0", "a3", "b2")}, {200})
        us.cli("region", "drain", "us", *AS_ROOT)
        sign_out(us, sub="a")
        self.assertEqual(browse("a3", "me"), 401)

    def test_groups_and_disabled_users_reach_other_regions(self) -> None:
        issuer = self.enterContext(contextlib.closing(Issuer()))
        self.enterContext(mock.patch.dict(os.environ, no_proxy="127.0.0.1"))
        eu, us = self.start("--oidc-issuer", issuer.url, "--oidc-client-id", "confman")
        token = "Bearer " + issuer.token(sub="bob", groups=["admins"])

        def list_users(region: Region) -> int:
            return curl(region.door.url + "/v1/users", "-H", "authorization: " + token).status

        for verb, expected in ("grant-role", 200), ("revoke-role", 403), ("grant-role", 200):
            us.cli("user", verb, "--group", "admins", "root", *AS_ROOT)
            eventually(lambda: list_users(us) == expected)
        eventually(lambda: eu.cli("get", "confman/confirmed/groups/oidc:bob", *AS_ROOT))
        us.cli("user", "disable", "oidc:bob", *AS_ROOT)
        eventually(lambda: list_users(us) == list_users(eu) == 401)

    def test_a_logout_wins_against_a_later_extension_of_the_session(self) -> None:
        eu, us = self.start()
        key, far_ms = "confman/revoked/" + "a" * 64, str(2 ** 43)
        with self.all.without(us):
            eu.cli("put", key, far_ms, *AS_ROOT)
            us.cli("put", key, f"{far_ms} {far_ms}", *AS_ROOT)
        for r in eu, us:
            eventually(lambda r=r: not r.get("conflicts?prefix=" + key)["items"]
                       and r.cli("get", key, *AS_ROOT).count(far_ms) == 1)

    def test_the_certificates_that_either_home_revoked_stay_revoked(self) -> None:
        eu, us = self.start()
        eu.do("POST", "mesh/init", dict(domain="example.org"))
        self.all.settle()
        with self.all.without(eu):
            us.cli("region", "home", "confman/", "us", "--force", *AS_ROOT)
            eu.cli("mesh", "revoke", "a" * 32, *AS_ROOT)
            us.cli("mesh", "revoke", "b" * 32, *AS_ROOT)
        eventually(lambda: eu.get("mesh")["authority"]["revoked"] == 2)
        with self.all.without(eu):
            us.cli("region", "remove", "eu", "--force", *AS_ROOT)
            eu.cli("mesh", "revoke", "c" * 32, "--local", *AS_ROOT)
            self.rejoin(eu)
        eventually(lambda: eu.get("mesh")["authority"]["revoked"] == 3)
