"""Regions that join with a token: their members, users, secrets, certificates, and bad input."""
import json
import os
import shutil
import ssl
import unittest
from contextlib import closing
from http.client import HTTPSConnection

import pytest

from lib.machines import Machine, Site
from lib.node import confman_only, wait_until
from lib.regions import Federation

pytestmark = pytest.mark.cluster

WAIT_S = 60


def regions(machine):
    return {r["name"]: r for r in machine.json("region", "status").get("regions", [])}


def certificates(machine):
    return [r.get("state") for r in machine.json("ca", "status")["regions"]]


def findings(machine):
    report = json.loads(machine.root("doctor", "--json", status=None).stdout)
    return {f["check"] for f in report["findings"]} - {"load", "space"}  # those depend on the host


def post_token(machine, token):
    """Sends a join request without the command line's check of the pin, and with an invalid CSR."""
    context = ssl.create_default_context(cafile=machine.path("tls/ca.pem"))
    body = {"token": token, "csr": "x", "name": "new", "host": "127.0.0.1", "peer_port": 1}
    with closing(HTTPSConnection("127.0.0.1", machine.port, timeout=WAIT_S,
                                 context=context)) as connection:
        connection.request("POST", "/v1/cluster/join", json.dumps(body),
                           {"content-type": "application/json"})
        return connection.getresponse().status


def succeeds(machine, *words):
    return machine.root(*words, status=None).returncode == 0


@confman_only
@pytest.mark.check
class RegionsByToken(unittest.TestCase):
    def test_a_region_joins_grows_and_follows_a_rotation(self):
        site = self.enterContext(Site())
        eu, us, us2 = map(site.machine, ("eu1", "us1", "us2"))
        eu.init()
        eu.start()
        eu.root("secret", "put", "s", "k=from-eu")
        eu.root("service", "register", "web", "127.0.0.1:8099")
        token = eu.token("--region", "us", "--this-region", "eu")
        self.assertEqual(json.loads(us.join(token, "--json").stdout)["region"], "us")
        self.assertEqual(regions(eu), {})   # a machine that has not started changes nothing
        own = shutil.copy(us.path("tls/member.pem"), us.home)
        us.start("--cert-file", own, "--key-file", own)
        self.assertEqual(us.root("get", "confman/catalog/eu/", "--prefix", "--keys-only")
                         .stdout.count("/web/"), 1)
        self.assertIn("from-eu", us.root("secret", "get", "s").stdout)

        # A TLS file that cannot be reloaded does not take the region out of service.
        shutil.copy(us.path("tls/ca.pem"), own)     # It has no key.
        wait_until(lambda: "signed_by" not in us.json("ca", "status")["members"][0], WAIT_S,
                   "the member no longer counts as current")
        self.assertIsNotNone(us.probe("/health/ready"))
        shutil.copy(us.path("tls/member.pem"), own)

        self.assertIn("home region", us.run("reset-root", "--dir", us.dir, status=1).stderr)
        us.root("config", "set", "greeting", "hello")
        self.assertIn("hello", eu.root("config", "get", "greeting").stdout)
        self.assertIn("already a region named us",
                      eu.root("join-token", "create", "--region", "us", status=1).stderr)

        us2.join(us.token())
        us2.start()
        self.assertIn("from-eu", us2.root("secret", "get", "s").stdout)
        wait_until(lambda: "127.0.0.1:%d" % us2.peer_port in json.dumps(regions(eu)["us"]), WAIT_S,
                   "the table lists the new member")
        wait_until(lambda: certificates(eu) == ["current"] * 2, WAIT_S, "both regions report")

        # A rotation waits for a region that is down, and does not cut it off.
        self.assertIn("member of eu", us.root("ca", "rotate", status=1).stderr)
        old_ca = shutil.copy(eu.path("tls/ca.pem"), site.folder)
        us2.stop()
        us.stop()
        former_token = eu.token()
        eu.root("ca", "rotate")
        wait_until(lambda: certificates(eu) == ["current", "waiting"], WAIT_S, "eu has renewed")
        self.assertIn("region us has not reported", eu.root("ca", "finish", status=1).stderr)
        for machine in (us.launch(), us2.launch()):
            machine.await_ready()
        wait_until(lambda: certificates(eu) == ["current"] * 2, WAIT_S, "us has renewed")
        self.assertEqual(post_token(eu, former_token), 400)     # only the CSR is refused
        eu.root("ca", "finish")
        self.assertEqual(post_token(eu, former_token), 403)
        self.assertEqual({t["state"] for t in eu.json("join-token", "list")["tokens"]},
                         {"revoked", "used"})
        wait_until(lambda: not succeeds(us2, "get", "k", "--endpoint", us2.endpoint, "--cacert",
                                        old_ca, "--user", "root"), WAIT_S, "the old CA ends in us")
        eu.stop()
        eu.start()
        wait_until(lambda: succeeds(us2, "config", "set", "greeting", "again"), WAIT_S,
                   "the regions connect with the new CA")

        eu.root("region", "remove", "us", "--yes")
        wait_until(lambda: "was removed" in us.root("ca", "status", status=None).stderr, WAIT_S,
                   "the removed region says why it has no CA")
        wait_until(lambda: us.metric("confman_certificate_renewal_failing"), WAIT_S,
                   "it reports that it cannot renew")
        wait_until(lambda: "no longer has the cluster CA" in us.root("doctor", status=None).stdout,
                   WAIT_S, "doctor reports it")

    def test_undoing_changes_from_before_the_join(self) -> None:
        site = self.enterContext(Site())
        eu, us = map(site.machine, ("eu1", "us1"))
        eu.init()
        eu.start()

        def import_many(value: str) -> None:
            path = os.path.join(site.folder, "configs.json")
            with open(path, "w", encoding="utf-8") as file:
                json.dump({f"k{i}": value for i in range(130)}, file)
            eu.root("import", path, "--below", "many/")

        for value in "good", "bad":
            eu.root("config", "set", "one", value)
            import_many(value)
            eu.root("secret", "put", "one", "v=" + value)
        eu.root("flag", "set", "one", '{"enabled": true}')

        def histories() -> list[object]:
            return [eu.json(*words.split(), "one")
                    for words in ("timeline", "config history", "flag history")]

        before = histories()
        us.join(eu.token("--region", "us", "--this-region", "eu"))
        us.start()
        self.assertEqual(histories(), before)

        def undo_of_newest_import(member: Machine) -> list[str]:
            shown = member.root("timeline", "many/").stdout
            return shown.split("undo: confman ")[1].splitlines()[0].split()

        at_home = undo_of_newest_import(eu)
        self.assertIn("changed: 130", eu.root(*at_home, "--dry-run").stdout)
        self.assertIn("its own revisions", us.root(*at_home, status=1).stderr)
        import_many("later")
        wait_until(lambda: us.root("config", "get", "many/k0").stdout == "later\n", WAIT_S,
                   "us has the import")
        self.assertIn("changed: 130", us.root(*undo_of_newest_import(us)).stdout)
        self.assertEqual(eu.root("config", "get", "many/k0").stdout, "bad\n")

        eu.root("region", "home", "confman/", "us")
        wait_until(lambda: succeeds(us, "config", "set", "one", "us"), WAIT_S, "us is the home")
        self.assertIn("changed: 130", eu.root(*undo_of_newest_import(eu)).stdout)
        self.assertEqual(us.root("config", "get", "many/k0").stdout, "later\n")

    def test_a_former_home_rolls_back_to_a_revision_from_before_the_join(self) -> None:
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.ready()
        revision = eu.do("PUT", "config/k", dict(value="good")).json["revision"]
        both.join()
        eu.do("PUT", "config/k", dict(value="bad"))
        eu.cli("region", "home", "confman/", "us")
        both.settle()
        eu.do("POST", "rollback?consistency=local", dict(keys=["k"], revision=revision))
        self.assertEqual(us.get("config/k")["value"], "good")

    def test_restoring_a_conflict_does_not_replace_the_ca(self):
        site = self.enterContext(Site())
        eu, us = map(site.machine, ("eu1", "us1"))
        eu.init()
        eu.start()
        us.join(eu.token("--region", "us", "--this-region", "eu"))
        us.start()
        for machine in eu, us:
            wait_until(lambda: certificates(machine) == ["current"] * 2, WAIT_S, "both report")
        us.stop()
        eu.root("ca", "rotate")
        eu.stop()
        us.start()
        wait_until(lambda: succeeds(us, "region", "home", "confman/", "us", "--force"), WAIT_S,
                   "us takes over")
        wait_until(lambda: succeeds(us, "ca", "rotate"), WAIT_S, "us rotates too")
        ca = us.root("ca", "status").stdout.splitlines()[0]
        eu.start()
        wait_until(lambda: certificates(us) == ["current"] * 2, WAIT_S, "eu follows the CA of us")
        for force in [], ["--force"]:
            self.assertIn("would replace the cluster CA",
                          us.root("region", "restore-all", "eu", *force, status=1).stderr)
        self.assertIn(ca, us.root("ca", "status").stdout)

    def test_refusals_and_a_join_that_is_not_started_change_nothing(self):
        site = self.enterContext(Site())
        eu, us, other = map(site.machine, ("eu1", "us1", "other"))
        eu.init()
        eu.start()
        for words, status, text in (("--region us", 1, "--this-region"),
                                    ("--this-region eu", 2, "needs --region"),
                                    ("--region eu --this-region eu", 1, "different names"),
                                    ("--region U_S --this-region eu", 1, "name"),
                                    ("--region us --this-region eu --uses 2", 1, "one machine")):
            self.assertIn(text, eu.root("join-token", "create", *words.split(),
                                        status=status).stderr)
        token, second = (eu.token("--region", "us", "--this-region", "eu") for _ in range(2))
        self.assertIn("cannot replace", us.join(token, "--replace", "eu1", status=1).stderr)
        us.join(token)
        self.assertIn("already been used", other.join(token, status=1).stderr)
        self.assertIn("joined as the region us", other.join(second, status=1).stderr)
        self.assertFalse(os.path.exists(other.dir))

        # A machine whose token was revoked is never added, and lets nobody in.
        waiting, = eu.json("join-token", "list")["unstarted"]
        self.assertEqual(waiting["region"], "us")
        eu.root("ca", "rotate")
        wait_until(lambda: "us1 has joined but" in eu.root("ca", "status").stdout, WAIT_S,
                   "the rotation names what it waits for")
        admissions = ("get", "--prefix", "--keys-only", "confman/cluster/join/")
        self.assertTrue(succeeds(eu, *admissions))
        eu.root("join-token", "revoke", waiting["token_id"])
        wait_until(lambda: not succeeds(eu, *admissions), WAIT_S,
                   "the leader deletes the admission")
        us.launch()
        wait_until(lambda: "not yet received" in us.root("get", "k", status=None).stderr, WAIT_S,
                   "the login is refused")
        self.assertGreater(us.metric("confman_logins_failed_total"), 0)
        self.assertIsNone(us.probe("/health/ready"))
        self.assertEqual(regions(eu), {})

    @pytest.mark.soak
    def test_a_third_region_joins_through_the_second_and_renews_its_certificates(self):
        site = self.enterContext(Site())
        eu, us, ap, ap2, ap3 = map(site.machine, ("eu1", "us1", "ap1", "ap2", "ap3"))
        eu.init()
        eu.start()
        us.join(eu.token("--region", "us", "--this-region", "eu"))
        us.start()
        ap.join(us.token("--region", "ap"))
        ap.start()
        ap.root("secret", "put", "s", "k=from-ap")
        self.assertIn("from-ap", eu.root("secret", "get", "s").stdout)
        self.assertIn("a home that is cut off stops writing", eu.root("region", "status").stdout)
        token = ap.token("--uses", 2)
        for machine in (ap2, ap3):
            machine.join(token)
            machine.start()
        wait_until(lambda: not findings(ap), WAIT_S, "doctor finds nothing")
        ap3.stop()
        ap3.start("--managed-tls-hosts", "ap.example")
        wait_until(lambda: "renewed this member's certificate" in ap3.log(), WAIT_S, "a renewal")

    @pytest.mark.soak
    def test_a_region_with_a_seal_in_shares_is_added_once_it_is_unsealed(self):
        site = self.enterContext(Site())
        eu, us = map(site.machine, ("eu1", "us1"))
        eu.init()
        eu.start()
        eu.root("secret", "put", "s", "k=from-eu")
        shares = eu.json("seal", "migrate", "shamir")["keys"]
        us.join(eu.token("--region", "us", "--this-region", "eu"))
        us.launch()
        wait_until(lambda: "same seal key" in eu.log(), WAIT_S, "the sealed region is refused")
        for share in shares[:3]:
            us.root("seal", "unseal", "--share-file", "-", text=share + "\n")
        self.assertIn("from-eu", us.await_ready().root("secret", "get", "s").stdout)

    @pytest.mark.soak
    def test_revoking_the_token_withdraws_a_pending_proposal(self):
        site = self.enterContext(Site())
        eu, us = map(site.machine, ("eu1", "us1"))
        eu.init()
        eu.start()
        eu.json("seal", "migrate", "shamir")     # us stays sealed, so it cannot confirm
        us.join(eu.token("--region", "us", "--this-region", "eu"))
        waiting, = eu.json("join-token", "list")["unstarted"]
        us.launch()
        wait_until(lambda: "us" in regions(eu), WAIT_S, "the region is proposed")
        eu.root("join-token", "revoke", waiting["token_id"])
        wait_until(lambda: not succeeds(eu, "get", "--prefix", "--keys-only",
                                        "confman/cluster/join/"), WAIT_S, "the admission ends")
        self.assertEqual(list(regions(eu)), ["eu"])
