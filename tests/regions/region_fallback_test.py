"""A request from another region succeeds if some member of the home region can serve it."""
import unittest

import pytest

from lib.cluster import Member
from lib.region_secrets import put, reads, take_home
from lib.regions import PATIENCE, Federation, Region, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]


def unseal_only(region: Region, chosen: Member | None) -> None:
    for m in region.members:
        request(m.port, "POST", "/v1/seal/" + ("unseal" if m is chosen else "seal"), {})
        assert request(m.port, "GET", "/v1/seal").json["sealed"] == (m is not chosen)


def connected_member(caller: Region, home: Region) -> Member:
    last = [line for line in caller.door.log().splitlines() if "connected to a region" in line][-1]
    return next(m for m in home.members if ":%d" % m.known_port in last)


class FallbackTest(unittest.TestCase):
    def test_one_unsealed_member_is_enough(self) -> None:
        eu, us = self.enterContext(Federation(eu=3, us=1)).join()
        write = "PUT", "secrets/db?consistency=GLOBAL_QUORUM", dict(data=dict(k="v"))
        put(us, "db")
        for m in eu.members:
            unseal_only(eu, m)
            put(us, "db")
            us.do(*write, Idempotency_Key=m.name)
            self.assertEqual(us.ask(*write, Idempotency_Key=m.name).status, 409)
            version = us.get("secrets/db?consistency=home")["version"]
        self.assertEqual(version, 7)

        unseal_only(eu, None)
        refused = us.ask(*write)
        self.assertRegex(refused.json["detail"], "sealed on member .* of region eu")
        self.assertNotIn("x-confman-declined", refused.headers)

    def test_a_relay_tries_the_other_members(self) -> None:
        f = self.enterContext(Federation(eu=2, us=1, ap=1))
        eu, us, _ = f.join()
        put(us, "db")
        for m in eu.members:
            f.proxy.tell("cut", m.number, us.door.number)
            f.proxy.tell("cut", us.door.number, m.number)
        eventually(lambda: any("through ap" in a["text"] for a in us.get("regions")["alarms"]))
        for m in eu.members:
            unseal_only(eu, m)
            put(us, "db")

    def test_keys_are_merged_and_conflicts_restored_with_sealed_members(self) -> None:
        f = self.enterContext(Federation(us=1, eu=2))
        us, eu = f.join()
        with f.without(us):
            take_home(eu)
            for m in eu.members:
                put(us, m.name)
                eu.do("PUT", "secrets/" + m.name, dict(data=dict(k="v")))
            put(us, "merged")
            unseal_only(eu, None)
        eventually(lambda: eu.count("confman/keyring/"), "the sealed leader keeps the lost keys")
        for m in eu.members:
            unseal_only(eu, m)
            eventually(lambda: us.ask("GET", "secrets/merged?consistency=home").status == 200)
            found = [c for c in us.get("conflicts")["items"] if c["key"].endswith("/" + m.name)]
            us.do("POST", "conflicts/%s:restore?force=true" % found[0]["id"])
            eventually(lambda: reads(us, m.name))

    def test_a_member_that_stops_or_loses_its_cluster(self) -> None:
        f = self.enterContext(Federation(eu=3, us=1))
        eu, us = f.join()
        put(us, "db")
        stopped = connected_member(us, eu)
        stopped.stop()
        put(us, "db")
        stopped.start().wait_ready(PATIENCE)
        f.settle()

        lost = connected_member(us, eu)
        for m in set(eu.members) - {lost}:
            f.proxy.tell("cut", m.number, lost.number)
            f.proxy.tell("cut", lost.number, m.number)
        us.get("secrets/db?consistency=home")
        eventually(lambda: put(us, "db") and connected_member(us, eu) is not lost)
