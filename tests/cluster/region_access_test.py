"""Revoked tokens and certificates stay revoked, and a cut-off region stops trusting its users."""
import base64
import contextlib
import http.client
import os
import tempfile
import unittest

import pytest

from lib.regions import PATIENCE, Federation, Region, eventually

pytestmark = pytest.mark.check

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
    def test_cut_off_regions_accept_only_root_until_one_is_made_the_home(self) -> None:
        eu, us = self.start(*STRICT)
        watch = self.enterContext(contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", eu.door.port, timeout=PATIENCE)))
        eventually(lambda: status(eu) == 200)
        watch.request("GET", "/v1/watch?prefix=app/", headers=dict(authorization=basic("dev")))
        events = watch.getresponse()
        self.assertEqual(events.status, 200)
        with self.all.without(eu):
            for r in eu, us:
                eventually(lambda r=r: "trust" in alarms(r))
            self.assertIn(b"denied", events.read())
            for r in eu, us:
                restart(r)
                self.assertEqual(status(r), 403)
            us.cli("region", "home", "confman/", "us", "--force", *AS_ROOT)
            eventually(lambda: status(us) == 200)
            restart(us)
            eventually(lambda: "away" in alarms(us))
            self.assertEqual((status(eu), status(us)), (403, 200))
        eventually(lambda: status(eu) == 200)

    def test_a_region_that_is_cut_off_together_with_the_home(self) -> None:
        eu, us, ap, sa = self.start(*STRICT, names="eu us ap sa")
        ap.door.kill()
        sa.door.kill()
        eventually(lambda: status(eu) == status(us) == 403)
        ap.door.start()
        eventually(lambda: status(eu) == status(us) == 200)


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
