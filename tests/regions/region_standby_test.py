"""A restored backup does not take the place of a region that is still running."""
import contextlib
import itertools
import os
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.backups import copy_disk
from lib.region_secrets import TEXT, decrypts, encrypt, transit, vault
from lib.regions import PATIENCE, Federation, eventually, request

pytestmark = pytest.mark.cluster


def alarm(region, kind):
    return eventually(lambda: "".join(a["text"] for a in region.get("regions")["alarms"]
                                      if a["kind"] == kind), "%s raises %s" % (region.name, kind))


@contextlib.contextmanager
def cut_off(f, region):
    """Like Federation.without, but does not wait for the regions to agree afterwards."""
    for other in set(f.regions) - {region}:
        for a, b in itertools.product(region.members, other.members):
            f.proxy.tell("cut", a.number, b.number)
            f.proxy.tell("cut", b.number, a.number)
    yield
    f.proxy.tell("heal")


@pytest.mark.check
class Standby(unittest.TestCase):
    def assert_on_standby(self, region):
        self.assertIn("Two clusters run as eu", alarm(region, "duplicate"))
        for path, body in (("keys/r/refused", "v"), ("config/refused", dict(value=1))):
            answer = region.ask("PUT", path, body)
            self.assertEqual(answer.status, 503)
            self.assertIn("on standby", answer.json["detail"])
        for level in ("home", "bounded&max_staleness_ms=600000", "GLOBAL_QUORUM"):
            answer = region.ask("GET", "config?consistency=" + level)
            self.assertEqual(answer.status, 503)
            self.assertIn("on standby", answer.json["detail"])
        self.assertEqual(region.do("GET", "config").headers["x-confman-age-ms"], str(2**31 - 1))
        answer = vault(region, "sys/auth/missing", "DELETE")
        self.assertEqual(answer.status, 503)
        self.assertIn("on standby", answer.json["errors"][0])
        self.assertFalse(region.get("doctor")["writable"])
        self.assertIn("rejoin --force", region.cli("region", "rejoin", status=1))
        region.do("PUT", "keys/local", "v")

    def test_only_an_operator_moves_a_running_region_to_a_copy_and_back(self):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        eu.cli("region", "share", "r/", "replicated")
        f.settle()
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        epoch = us.get("regions")["epoch"]

        copy = f.restore_elsewhere(f.folder + "/backup.snap")
        self.assert_on_standby(copy)
        alarm(us, "duplicate")
        eu.do("PUT", "keys/r/original", "v")
        us.sees("r/original", "v")

        # An outage of the original does not hand the region to the copy, even if that restarts.
        with f.without(eu):
            alarm(us, "away")
            copy.door.stop()
            copy.door.start().wait_ready(PATIENCE)
            alarm(copy, "duplicate")
            eu.do("PUT", "keys/r/outage", "v")
            eventually(lambda: "silent for 3 s" not in alarm(us, "away"))
        us.sees("r/outage", "v")
        self.assertEqual(us.get("regions")["epoch"], epoch)

        copy.cli("region", "rejoin", "--force")
        us.cli("region", "add", "eu", "--peer", copy.peers[0])
        copy.sees("r/outage", "v")
        eventually(lambda: copy.ask("PUT", "keys/r/copy", "v").status < 300)
        us.sees("r/copy", "v")
        self.assert_on_standby(eu)
        self.assertEqual(us.get("regions")["epoch"], epoch + 2)

        eu.cli("region", "rejoin", "--force")
        us.cli("region", "add", "eu", "--peer", eu.peers[0])
        eu.sees("r/copy", "v")
        self.assert_on_standby(copy)
        self.assertEqual(us.get("regions")["epoch"], epoch + 4)
        self.assertEqual([r.get("conflicts")["items"] for r in (eu, us)], [[], []])

    def assert_only_decrypts(self, region, text):
        requests = {"encrypt/k": dict(plaintext=TEXT), "rewrap/k": dict(ciphertext=text[1]),
                    "datakey/wrapped/k": {}, "hmac/k": dict(input=TEXT),
                    "sign/signer": dict(input=TEXT)}
        for path, body in requests.items():
            answer = vault(region, "transit/" + path, **body)
            self.assertEqual(answer.status, 503, (path, answer))
            self.assertIn("on standby", answer.json["errors"][0])
        self.assertTrue(decrypts(region, *text))
        self.assertEqual(vault(region, "sys/health?standbyok=true", "GET").status, 474)
        eventually(lambda: region.ask("GET", "regions:health").status == 503)

    def test_a_replaced_cluster_stops_using_its_keys_and_reports_its_last_writes(self):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        encrypt(eu, "k")
        transit(eu, "keys/signer", type="ed25519")
        signature = transit(eu, "sign/signer", input=TEXT)["signature"]
        eu.do("POST", "mesh/init", dict(domain="example.org"))
        eu.cli("mesh", "admit", "web")
        eu.cli("flag", "set", "sale", '{"enabled": true}')
        csr = subprocess.run(["openssl", "req", "-new", "-newkey", "ec", "-pkeyopt",
                              "ec_paramgen_curve:P-256", "-nodes", "-keyout", f.folder + "/web.key",
                              "-subj", "/CN=web"], check=True, capture_output=True, text=True)
        order = dict(service="web", csr=csr.stdout)
        eu.do("POST", "mesh/certificate", order)
        f.settle()
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        copy = f.restore_elsewhere(f.folder + "/backup.snap")
        alarm(copy, "duplicate")

        with cut_off(f, eu):
            transit(eu, "keys/k/rotate")
            text = encrypt(eu, "k")
            copy.cli("region", "rejoin", "--force")
            us.cli("region", "add", "eu", "--peer", copy.peers[0])
        lost = alarm(eu, "lost")
        for part in "1 of this cluster's writes", "Keep its disks", "zero lag", "rejoin --force":
            self.assertIn(part, lost)
        self.assertFalse(decrypts(us, *text))
        self.assert_only_decrypts(eu, text)
        self.assertTrue(transit(eu, "verify/signer", input=TEXT, signature=signature)["valid"])
        self.assertIn("on standby", eu.ask("POST", "mesh/certificate", order).json["detail"])
        self.assertIn("on standby", eu.cli("flag", "disable", "sale", status=1))
        self.assertIn("region: this cluster is on standby",
                      request(eu.door.port, "GET", "/health/ready").body.decode())

        eu.cli("region", "rejoin", "--force")
        us.cli("region", "add", "eu", "--peer", eu.peers[0])
        eventually(lambda: decrypts(us, *text))
        self.assertEqual(vault(eu, "sys/health", "GET").status, 200)
        text = encrypt(eu, "k")
        eventually(lambda: decrypts(us, *text))
        self.assertNotIn("Keep its disks", str(eu.get("regions")["alarms"]))
        alarm(copy, "duplicate")
        self.assertNotIn("Keep its disks", str(copy.get("regions")["alarms"]))

    def replace(self, f, eu, us):
        """Restores eu's backup elsewhere, and makes the copy the region's active cluster."""
        copy = f.restore_elsewhere(f.folder + "/backup.snap")
        copy.cli("region", "rejoin", "--force")
        us.cli("region", "add", "eu", "--peer", copy.peers[0])
        return copy

    def test_a_replaced_cluster_stays_on_standby_when_it_restarts_while_cut_off(self):
        f = self.enterContext(Federation(eu=3, us=1))
        eu, us = f.join()
        eu.cli("snapshot", "save", f.folder + "/backup.snap")

        def restart():
            for m in eu.members:
                m.kill()
            for m in eu.members:
                m.start()
            for m in eu.members:
                m.wait_ready(PATIENCE)

        with cut_off(f, eu):
            restart()
            eventually(lambda: eu.ask("PUT", "config/k", dict(value=1)).status < 300)
            self.replace(f, eu, us)
        lost = alarm(eu, "lost")
        self.assertRegex(lost, "[1-9] of this cluster's writes")
        with cut_off(f, eu):
            restart()
            for m in eu.members:
                answer = request(m.port, "PUT", "/v1/config/k", dict(value=2))
                self.assertEqual(answer.status, 503)
                self.assertIn("on standby", answer.json["detail"])
            self.assertEqual(alarm(eu, "lost"), lost)
            # An operator can still end the standby if the other regions are lost.
            eu.cli("region", "remove", "us", "--force")
            eventually(lambda: eu.ask("PUT", "config/k", dict(value=3)).status < 300)

    def test_a_cluster_that_was_replaced_while_it_was_down_acknowledges_no_write(self):
        f = self.enterContext(Federation(eu=3, us=1))
        eu, us = f.join()
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        # After a clean stop, each member loads the region table without needing a leader.
        epoch = eu.get("regions")["epoch"]
        for m in eu.members:
            eventually(lambda m=m: request(m.port, "GET", "/v1/regions").json.get("epoch") == epoch)
        for m in eu.members:
            m.stop()
        self.replace(f, eu, us)

        def hears_us(member):
            with contextlib.suppress(ConnectionError):
                regions = request(member.port, "GET", "/v1/regions").json.get("regions", [])
                return any(r["name"] == "us" and r["state"] == "up" for r in regions)
            return False

        def refuses_as_standby(member):
            answer = request(member.port, "PUT", "/v1/config/k", dict(value=1))
            self.assertIn(answer.status, (503, 504))
            return b"on standby" in answer.body

        # A home region waits only 2 s for the others, so delay the election until it has contact.
        for a, b in itertools.permutations(eu.members, 2):
            f.proxy.tell("cut", a.number, b.number)
        for m in eu.members:
            m.start()
        eventually(lambda: all(hears_us(m) for m in eu.members))
        f.proxy.tell("heal")
        with ThreadPoolExecutor(len(eu.members)) as pool:
            list(pool.map(lambda m: eventually(lambda: refuses_as_standby(m)), eu.members))
        alarm(eu, "duplicate")
        # A member that installs a checkpoint does lose its links for a moment.
        log = next(m.log() for m in eu.members if "loading a checkpoint" not in m.log())
        self.assertNotIn("Check the link to", log)

    def take_the_region_back(self, unreplicated):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        eu.cli("region", "share", "r/", "replicated")
        eventually(lambda: eu.ask("PUT", "keys/r/common", "v").status < 300)
        f.settle()
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        with cut_off(f, eu):
            for key in unreplicated:
                eu.do("PUT", "keys/" + key, "v")
            copy = self.replace(f, eu, us)
            eventually(lambda: copy.ask("PUT", "keys/r/copy", "v").status < 300)
            us.sees("r/copy", "v")
            eventually(lambda: not any(r.door.metrics()["confman_region_outbox_bytes"]
                                       for r in (copy, us)))
        alarm(eu, "duplicate")
        eu.cli("region", "rejoin", "--force")
        us.cli("region", "add", "eu", "--peer", eu.peers[0])
        eu.sees("r/copy", "v")
        eventually(lambda: [c["key"] for c in eu.get("conflicts")["items"]] == unreplicated)
        eventually(lambda: eu.ask("PUT", "keys/r/back", "v").status < 300)
        self.assertEqual(eu.count("confman/failover/lost/"), 0, eu.get("regions")["alarms"])
        self.assertIn("conflicts: %d stored in this region" % len(unreplicated),
                      eu.cli("region", "status"))

    def test_recovering_unreplicated_writes_is_not_reported_as_a_disk_rollback(self):
        self.take_the_region_back(["r/mine"])

    def test_taking_the_region_back_is_not_reported_as_a_disk_rollback(self):
        self.take_the_region_back([])

    def test_a_disk_image_from_before_a_takeover_is_reported_as_a_rollback(self):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        eu.door.stop()
        copy_disk(eu.door.data, eu.door.data + ".old")
        eu.door.start().wait_ready(PATIENCE)
        eventually(lambda: eu.ask("PUT", "config/k", dict(value=1)).status < 300)
        f.settle()
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        eu.door.kill()
        self.replace(f, eu, us).door.kill()
        eu.door.wipe()
        os.rename(eu.door.data + ".old", eu.door.data)
        eu.door.start().wait_ready(PATIENCE)
        self.assertIn("set back", alarm(eu, "lost"))

    def test_a_follower_that_lags_behind_a_new_writer_id_is_not_on_standby(self):
        f = self.enterContext(Federation(eu=3, us=1))
        eu, us = f.join()
        follower = next(m for m in eu.members[1:] if not m.metrics()["etcd_server_is_leader"])
        epoch = us.get("regions")["epoch"]
        for m in set(eu.members) - {follower}:
            f.proxy.tell("delay", m.number, follower.number, 700)
        eu.cli("region", "restamp")
        eventually(lambda: us.get("regions")["epoch"] > epoch)
        new_epoch = us.get("regions")["epoch"]
        eventually(lambda: request(follower.port, "GET", "/v1/regions").json["epoch"] == new_epoch)
        self.assertNotIn("standby", follower.log())
        eventually(lambda: eu.ask("PUT", "config/k", dict(value=1)).status < 300)

    def test_a_rejoin_from_a_region_says_when_it_changes_nothing(self):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        self.assertIn("nothing was changed", us.cli("region", "rejoin", "--from", "eu"))
        with cut_off(f, eu):
            alarm(us, "away")
            us.cli("region", "remove", "eu", "--force")
        alarm(eu, "removed")
        self.assertIn("run confman region recover there",
                      us.cli("region", "rejoin", "--from", "eu", status=1))
        eu.cli("region", "rejoin", "--from", "us")
        f.settle()

    def test_a_removed_region_issues_nothing_until_it_rejoins(self):
        f = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, _, ap = f.join()
        encrypt(eu, "k")
        eu.do("POST", "mesh/init", dict(domain="example.org"))
        eu.cli("mesh", "admit", "web")
        f.settle()
        with cut_off(f, ap):
            alarm(eu, "away")
            eu.cli("region", "remove", "ap", "--force")
        alarm(ap, "removed")
        self.assertEqual(vault(ap, "transit/encrypt/k", plaintext=TEXT).status, 421)
        self.assertEqual(vault(ap, "sys/health", "GET").status, 474)
        refusal = ap.ask("POST", "mesh/certificate", dict(service="web", csr="x"))
        self.assertIn("have removed this region", refusal.json["detail"])
        ap.cli("region", "rejoin")
        eventually(lambda: vault(ap, "sys/health", "GET").status == 200)
        self.assertTrue(decrypts(eu, *encrypt(ap, "k")))

    def test_a_region_that_has_left_sends_vault_clients_away(self):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        us.cli("region", "drain", "us")
        self.assertEqual(vault(us, "sys/health", "GET").status, 200)
        eu.cli("region", "remove", "us")
        eventually(lambda: vault(us, "sys/health", "GET").status == 474)
        self.assertEqual(vault(us, "transit/encrypt/k", plaintext=TEXT).status, 421)
        self.assertEqual(vault(eu, "sys/health", "GET").status, 200)

    def test_an_earlier_list_of_a_prefix_is_no_loss_after_a_removal(self):
        f = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, ap = f.join()
        self.assertIn("region share p/ replicated eu ap:",
                      us.cli("region", "share", "p/", "replicated", "eu", "ap", status=1))
        eu.cli("region", "share", "p/", "replicated", "eu", "ap")
        for key in "p/deleted", "p/kept":
            eventually(lambda key=key: ap.ask("PUT", "keys/" + key, "v").status < 300)
        ap.do("DELETE", "keys/p/deleted")
        eu.sees("p/kept", "v")
        eventually(lambda: not any(r.get("regions")["tombstones"] for r in (eu, ap)))
        eu.cli("region", "share", "p/", "replicated", "*", "--force")
        us.sees("p/kept", "v")
        f.settle()
        with cut_off(f, us):
            alarm(us, "away")
            us.cli("region", "remove", "eu", "--force", status=1)  # waits for ap
            us.cli("region", "remove", "ap", "--force")
        for region in eu, ap:
            alarm(region, "removed")
            self.assertNotIn("lost", [a["kind"] for a in region.get("regions")["alarms"]])

    def test_a_lost_increment_is_added_and_overwrites_nothing(self):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        eu.cli("region", "share", "n/", "counter")
        f.settle()
        us.do("PUT", "keys/n/k", '{"add": 10}')
        eu.sees("n/k", "10")
        with cut_off(f, us):
            us.do("PUT", "keys/n/k", '{"add": 100}')
            alarm(eu, "away")
            eu.cli("region", "remove", "us", "--force")
        alarm(us, "removed")
        us.cli("region", "rejoin")
        eventually(lambda: us.get("conflicts")["items"])
        eventually(lambda: us.ask("PUT", "keys/n/k", '{"add": 1}').status < 300)
        path = "conflicts/%s:restore" % us.get("conflicts")["items"][0]["id"]
        us.do("POST", path)
        eu.sees("n/k", "111")

    def test_outdated_keys_of_a_backup_are_no_conflicts(self):
        f = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, _ = f.join()
        gone = "own/deleted", "their/k", "count/k", "foreign/k"
        for key in "own/same", "own/changed", "own/standby", *gone:
            eu.do("PUT", "keys/" + key, "old")
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        f.regions.pop().door.kill()
        us.cli("region", "remove", "ap", "--force")
        f.settle()
        for key in gone:
            eu.do("DELETE", "keys/" + key)
        eu.cli("region", "share", "own/", "replicated")
        for line in "their/ home", "count/ counter", "foreign/ replicated us":
            us.cli("region", "share", *line.split())
        eu.do("PUT", "keys/own/changed", "new")
        eventually(lambda: us.ask("PUT", "keys/own/last", "v").status < 300)
        us.sees("own/changed", "new")
        f.settle()

        with f.without(us):
            f.proxy.tell("cut", 31, us.door.number)  # keeps the copy on standby
            copy = f.restore_elsewhere(f.folder + "/backup.snap")
            written = "own/standby", "their/standby", "count/standby"
            for key in written:
                copy.do("PUT", "keys/" + key, "only here")
            eventually(lambda: copy.count("confman/failover/backup"))
            copy.door.kill()
            copy.door.start().wait_ready(PATIENCE)
            eu.door.kill()
            f.proxy.tell("heal")
            copy.cli("region", "rejoin", "--force")
            us.cli("region", "add", "eu", "--peer", copy.peers[0])
            f.regions[0] = copy
        copy.sees("own/changed", "new")
        copy.sees("own/same", "old")
        self.assertEqual([copy.ask("GET", "keys/" + k).status for k in gone], [404, 404, 404, 421])
        self.assertCountEqual([c["key"] for c in copy.get("conflicts")["items"]], written)

    def test_an_override_in_a_backup_does_not_disable_a_flag_again(self):
        f = self.enterContext(Federation(us=1, eu=1))
        us, eu = f.join()
        on = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")
        us.do("PUT", "flags/f", on)
        f.settle()
        with f.without(eu):
            alarm(eu, "home_away")
            eu.cli("flag", "disable", "f")
            eu.cli("snapshot", "save", f.folder + "/backup.snap")
        eventually(lambda: not eu.get("flags/f").get("local_override"))
        eu.door.kill()
        us.cli("flag", "enable", "f")
        copy = f.restore_elsewhere(f.folder + "/backup.snap")
        copy.cli("region", "rejoin", "--force")
        us.cli("region", "add", "eu", "--peer", copy.peers[0])
        eventually(lambda: not copy.get("flags/f").get("local_override"))
        for r in us, copy:
            self.assertIs(r.do("POST", "flags/f:evaluate", {}).json.get("value"), True)

    def test_resolved_conflicts_do_not_return_with_a_backup(self):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        eu.cli("region", "share", "r/", "replicated")
        f.settle()
        with f.without(us):
            for r in eu, us:
                for key in "resolved", "open":
                    r.do("PUT", "keys/r/" + key, r.name)
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        for r, key in (eu, "resolved"), (us, "open"):
            [conflict] = r.get("conflicts?prefix=r/" + key)["items"]
            r.do("DELETE", "conflicts/" + conflict["id"])
        eventually(lambda: us.count("confman/resolved/") == 2)
        eu.door.kill()
        copy = f.restore_elsewhere(f.folder + "/backup.snap")
        copy.cli("region", "rejoin", "--force")
        us.cli("region", "add", "eu", "--peer", copy.peers[0])
        eventually(lambda: [c["key"] for c in copy.get("conflicts")["items"]] == ["r/open"])

    def test_a_resolved_conflict_returns_if_the_backup_has_the_only_copy(self) -> None:
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        eu.cli("region", "share", "only/", "replicated", "eu")
        for prefix in "narrowed/", "unshared/", "all/":
            eu.cli("region", "share", prefix, "replicated")
        f.settle()
        returning = ["only/k", "narrowed/k", "unshared/k"]
        for a, b in (eu, us), (us, eu):
            f.proxy.tell("cut", a.door.number, b.door.number)
        for key in *returning, "all/k":
            eu.do("PUT", "keys/" + key, "v")
        us.cli("region", "remove", "eu", "--force")
        f.proxy.tell("heal")
        alarm(eu, "removed")
        eu.cli("region", "rejoin")
        f.settle()
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        self.assertIn("restored: 4", eu.cli("region", "restore-all", "eu"))
        eu.cli("region", "share", "narrowed/", "replicated", "eu", "--force")
        eu.cli("region", "unshare", "unshared/")
        eu.door.kill()
        copy = f.restore_elsewhere(f.folder + "/backup.snap")
        copy.cli("region", "rejoin", "--force")
        us.cli("region", "add", "eu", "--peer", copy.peers[0])
        eventually(lambda: copy.count("confman/conflict/") < 4)
        self.assertCountEqual([c["key"] for c in copy.get("conflicts")["items"]], returning)
        eventually(lambda: copy.ask("PUT", "keys/narrowed/ready", "v").status < 300)
        copy.cli("region", "restore-all", "eu")
        for key in returning:
            copy.do("GET", "keys/" + key)

    def test_a_resolved_conflict_returns_if_no_holder_has_the_restored_value(self) -> None:
        f = self.enterContext(Federation(ap=1, eu=1, us=1))
        ap, eu, us = f.join()
        eu.cli("region", "share", "r/", "replicated", "eu", "us")
        f.settle()
        with f.without(us):
            for r in eu, us:
                for key in "restored", "discarded":
                    r.do("PUT", "keys/r/" + key, r.name)
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        us.door.kill()  # Like a restored region, it will lack the restored value.
        ids = {c["key"]: c["id"] for c in eu.get("conflicts")["items"]}
        eu.cli("region", "restore", ids["r/restored"])
        eu.do("DELETE", "conflicts/" + ids["r/discarded"])
        eventually(lambda: ap.count("confman/resolved/") == 2)
        eu.door.kill()
        us.door.start().wait_ready(PATIENCE)
        copy = f.restore_elsewhere(f.folder + "/backup.snap", number=41)
        copy.cli("region", "rejoin", "--force")
        ap.cli("region", "add", "eu", "--peer", copy.peers[0])
        eventually(lambda: copy.count("confman/conflict/") < 2)
        self.assertEqual([c["key"] for c in copy.get("conflicts")["items"]], ["r/restored"])

    def test_lost_regions_can_be_removed_in_any_order(self) -> None:
        f = self.enterContext(Federation(eu=1, ap=1, us=1))
        f.join()[0].cli("snapshot", "save", f.folder + "/backup.snap")
        for m in f.members:
            m.kill()
        copy = f.restore_elsewhere(f.folder + "/backup.snap", number=41)
        self.assertIn("waits for ap", copy.cli("region", "remove", "us", "--force", status=1))
        copy.cli("region", "remove", "ap", "--force")
        copy.cli("region", "rejoin", "--force")
        copy.do("PUT", "config/k", dict(value=1))

    def test_discard_all_includes_conflicts_whose_value_is_current(self) -> None:
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        eu.cli("region", "share", "r/", "replicated")
        f.settle()
        with f.without(us):
            for r in eu, us:
                r.do("PUT", "keys/r/k", r.name)
        lost = eventually(lambda: eu.get("conflicts")["items"])[0]["lost"]["region"]
        eu.do("PUT", "keys/r/k", lost)
        self.assertEqual(eu.get("conflicts?region=*")["items"], [])
        eu.cli("region", "discard-all", lost, "--reason", "concurrent")
        self.assertEqual([r.count("confman/conflict/") for r in (eu, us)], [0, 0])

    def test_a_backup_of_a_new_standby_keeps_its_writes(self):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        with f.without(us):
            alarm(us, "away")  # By now, eu's journal has its cluster ID.
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        us.cli("region", "share", "r/", "replicated")
        f.proxy.tell("cut", 31, us.door.number)
        standby = f.restore_elsewhere(f.folder + "/backup.snap")
        standby.do("PUT", "keys/r/mine", "v")
        standby.cli("snapshot", "save", f.folder + "/standby.snap")
        for region in standby, eu:
            region.door.kill()
        copy = f.restore_elsewhere(f.folder + "/standby.snap", number=32)
        copy.cli("region", "rejoin", "--force")
        us.cli("region", "add", "eu", "--peer", copy.peers[0])
        eventually(lambda: [c["key"] for c in copy.get("conflicts")["items"]] == ["r/mine"])

    def test_a_backup_keeps_the_keys_of_a_region_that_missed_a_share(self):
        f = self.enterContext(Federation(eu=1, us=1))
        eu, us = f.join()
        eu.do("PUT", "keys/r/mine", "v")
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        eu.door.kill()
        us.cli("region", "remove", "eu", "--force")
        us.cli("region", "share", "r/", "replicated")
        copy = f.restore_elsewhere(f.folder + "/backup.snap")
        alarm(copy, "removed")
        copy.cli("region", "rejoin")
        eventually(lambda: [c["key"] for c in copy.get("conflicts")["items"]] == ["r/mine"])

    def test_a_copy_of_a_home_is_not_told_to_remove_the_other_regions(self):
        failover = "--region-failover-seconds=600"
        f = self.enterContext(Federation([failover], eu=1, us=1, ap=1))
        eu = f.join()[0]
        eu.cli("flag", "set", "sale", '{"enabled": true}')
        f.settle()
        eu.cli("snapshot", "save", f.folder + "/backup.snap")
        copy = f.restore_elsewhere(f.folder + "/backup.snap", failover)
        eventually(lambda: copy.door.metrics()["confman_region_fenced"] == 1)
        alarm(copy, "duplicate")
        self.assertIn("on standby", copy.cli("flag", "disable", "sale", status=1))
        self.assertIn("on standby", copy.ask("PUT", "config/k", dict(value=1)).json["detail"])
        self.assertNotIn("fenced", [a["kind"] for a in copy.get("regions")["alarms"]])
