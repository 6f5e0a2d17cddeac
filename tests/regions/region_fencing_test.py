"""Automatic failover: a healthy home keeps writing, a cut-off one stops, and a minority can go on
after its operator has removed the others."""
import contextlib
import datetime
import socket
import struct
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.etcd_api import pb
from lib.events import Events
from lib.regions import PATIENCE, Federation, eventually, request

pytestmark = pytest.mark.cluster

FAILOVER = ["--region-failover-seconds=3"]


def home(region):
    return next(p["home"] for p in region.get("regions")["prefixes"] if p["prefix"] == "confman/")


def writes(region):
    return region.ask("PUT", "config/pool", dict(value=region.name)).status < 300


def is_fenced(region):
    return region.door.metrics()["confman_region_fenced"] == 1


def await_fencing(regions):
    for region in regions:
        with contextlib.closing(region.door.api()) as api:
            eventually(lambda: api.Range(pb.RangeRequest(key=b"confman/failover")).count)


def geo_answer(region):
    """The last byte of the address that GeoDNS gives for the service web, or None."""
    question = struct.pack(">6H", 1, 0, 1, 0, 0, 0) + b"\3web\3geo\6consul\0\0\1\0\1"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
        s.settimeout(PATIENCE)
        s.sendto(question, ("127.0.0.1", region.dns))
        answer = s.recv(512)
    at = answer.find(b"\0\4\xc0\0\2")
    return answer[at + 5] if at > 0 else None


@pytest.mark.check
class Minority(unittest.TestCase):
    def test_the_last_of_three_regions_goes_on(self):
        f = self.enterContext(Federation(FAILOVER, eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        await_fencing([us])
        eu.door.kill()
        ap.door.kill()
        eventually(lambda: [r["state"] for r in us.get("regions")["regions"]].count("away") == 2)
        self.assertIn("region remove NAME --force",
                      us.cli("region", "home", "confman/", "us", "--force", status=1))
        self.assertEqual(home(us), "eu")
        self.assertIn("waits for ap", us.cli("region", "remove", "eu", "--force", status=1))
        us.cli("region", "remove", "ap", "--force")
        eventually(lambda: writes(us))

        eu.door.start().wait_ready(PATIENCE)
        self.assertFalse(writes(eu))


@pytest.mark.check
class SlowLinks(unittest.TestCase):
    def test_a_home_with_late_confirmations_reports_that_it_is_fenced(self) -> None:
        f = self.enterContext(Federation(["--region-failover-seconds=600"], eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        await_fencing([eu])
        for other in (us, ap):
            f.proxy.tell("delay", eu.door.number, other.door.number, 2600)
        eventually(lambda: not writes(eu) and is_fenced(eu))
        eventually(lambda: eu.ask("GET", "regions:health").status == 503)
        f.proxy.tell("heal")
        eventually(lambda: writes(eu))


@pytest.mark.check
class StrictTrust(unittest.TestCase):
    def test_a_fenced_home_accepts_only_root(self):
        args = FAILOVER + ["--region-trust=3", "--region-trust-strict"]
        f = self.enterContext(Federation(args, eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        await_fencing([eu])
        eu.cli("user", "add", "dev:dev")
        eu.cli("user", "add", "root:root")
        eu.cli("user", "grant-role", "root", "root")
        eu.cli("auth", "enable")

        def as_dev():
            return eu.ask("GET", "regions", authorization="Basic ZGV2OmRldg==")
        stream = Events(eu.door.port, "/v1/subscribe?client=a",
                        {"authorization": "Basic ZGV2OmRldg=="})
        self.assertEqual(stream.next()["event"], "welcome")
        us.door.kill()
        ap.door.kill()
        eventually(lambda: as_dev().json.get("code") == "region_distrust")
        eu.get("regions", authorization="Basic cm9vdDpyb290")
        self.assertIsNone(stream.next())
        us.door.start()
        eventually(lambda: as_dev().status == 200)


@pytest.mark.check
class WithoutAuthentication(unittest.TestCase):
    def test_a_region_with_authentication_off_does_not_take_over(self):
        f = self.enterContext(Federation(FAILOVER, eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        eu.cli("user", "add", "root:root")
        eu.cli("user", "grant-role", "root", "root")
        f.settle()
        for r in (eu, ap):
            r.cli("auth", "enable")
            r.headers["authorization"] = "Basic cm9vdDpyb290"
        eventually(lambda: [a["kind"] for a in us.get("regions")["alarms"]].count("auth") == 2)
        for change in (("add", "new", "--peer", us.peers[0]), ("add", "ap", "--peer", us.peers[0]),
                       ("share", "r/", "replicated")):
            self.assertIn("authentication is off", us.cli("region", *change, status=1))
        eu.door.kill()
        eventually(lambda: home(us) != "eu")
        eventually(lambda: writes(ap))
        self.assertEqual(home(us), "ap")   # although us comes first in the table
        self.assertNotIn("taking over", us.door.log())


@pytest.mark.check
class HealthyHome(unittest.TestCase):
    @pytest.mark.soak
    def test_a_drill_counts_fenced_writes(self):
        f = self.enterContext(Federation(["--region-failover-seconds=600"], eu=1, us=1, ap=1))
        eu = f.join()[0]
        await_fencing([eu])
        with ThreadPoolExecutor() as pool:
            report = pool.submit(eu.cli, "region", "drill", "eu", "15")
            eventually(lambda: eu.door.metrics()["confman_region_fenced"] == 1)
            self.assertEqual([writes(eu), writes(eu)], [False, False])
        self.assertIn("requests that it refused: 2;", report.result())

    def test_writes_wait_for_the_lease_after_a_restart(self):
        """With a region down, a restarted home has no lease for three seconds."""
        f = self.enterContext(Federation(["--region-failover-seconds=600"], eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        await_fencing([eu])
        ap.door.kill()
        eu.door.kill()
        eu.door.start().wait_ready(PATIENCE)
        eventually(lambda: eu.get("regions")["regions"][1]["connected"])
        with contextlib.closing(eu.door.api()) as api:
            raw = api.Put.future(pb.PutRequest(key=b"confman/config/default/raw", value=b"1"))
            policy = request(eu.vault, "PUT", "/v1/sys/policies/acl/p",
                             dict(policy='path "secret/*" { capabilities = ["read"] }'))
            raw.result(PATIENCE)
        self.assertEqual(policy.status, 204, policy)
        eventually(lambda: request(us.vault, "GET", "/v1/sys/policies/acl/p").status == 200)


@pytest.mark.soak
class ThreeMembers(unittest.TestCase):
    def test_leader_changes_and_a_one_way_cut(self):
        geo = self.enterContext(tempfile.NamedTemporaryFile("w", buffering=1))
        geo.write("default eu us ap\n")
        f = self.enterContext(Federation(["--region-failover-seconds=8", "--geo-map", geo.name],
                                         eu=3, us=1, ap=1))
        eu, us, ap = f.join()
        await_fencing([eu])
        for i, r in enumerate(f.regions):
            r.do("POST", "register", dict(service="web", host="192.0.2.%d" % (i + 1), port=80,
                                          ttl_s=3600))
        eventually(lambda: geo_answer(eu) == 1)

        for _ in range(2):
            leader = eventually(lambda: next(
                (m for m in eu.members if (s := m.status()) and s.leader == s.header.member_id),
                None))
            leader.kill()
            eu.door = next(m for m in eu.members if m is not leader)
            eventually(lambda: writes(eu))
            leader.start().wait_ready(PATIENCE)
            for eu.door in eu.members:
                self.assertTrue(writes(eu))
                self.assertEqual(eu.door.metrics()["confman_region_writes_fenced_total"], 0)
        eu.door = eu.members[0]

        draft = eu.do("POST", "drafts", dict(changes=[dict(key="due", value=1)])).json["id"]
        at = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=7)
        eu.do("POST", "drafts/%d:schedule" % draft, dict(at=at.strftime("%Y-%m-%dT%H:%M:%SZ")))
        f.settle()
        for m in eu.members:   # eu hears nothing, but is still heard
            for other in us, ap:
                f.proxy.tell("cut", other.door.number, m.number)
        eventually(lambda: is_fenced(eu))
        eventually(lambda: home(ap) == "us" and writes(ap))
        for eu.door in eu.members:
            self.assertFalse(writes(eu))
            self.assertEqual(eu.ask("GET", "regions:health").status, 503)
            self.assertEqual(eu.ask("GET", "config/due").status, 404)
        eventually(lambda: us.ask("GET", "config/due").status == 200)
        eventually(lambda: geo_answer(us) == 2)

        f.proxy.tell("heal")
        f.settle()
        self.assertEqual(eu.get("config/due")["version"], us.get("config/due")["version"])
        self.assertEqual([r.get("conflicts")["items"] for r in f.regions], [[], [], []])
