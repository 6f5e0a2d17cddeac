"""Regions of real processes under faults.

`make test` runs the class Quick, `make check` all of them. Clocks needs libfaketime.
"""
import contextlib
import glob
import os
import struct
import subprocess
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import dns.message
import dns.query
import pytest

from lib.backups import copy_disk
from lib.cluster import TOKEN, Member, free_port
from lib.etcd_api import pb
from lib.node import confman_bin, make_certificate
from lib.regions import PATIENCE, Federation, eventually, request, shared

pytestmark = pytest.mark.cluster


def fill(region, name, count, value=b"v"):
    """So many keys below r/NAME, a hundred a transaction."""
    with contextlib.closing(region.door.api()) as api:
        for first in range(0, count, 100):
            api.Txn(pb.TxnRequest(success=[
                pb.RequestOp(request_put=pb.PutRequest(key=b"r/%s%d" % (name, i), value=value))
                for i in range(first, min(count, first + 100))]), timeout=60)


def put(region, key, value="v"):
    region.do("PUT", "keys/r/" + key, value)


def alarm(region, kind):
    return eventually(lambda: "".join(a["text"] for a in region.get("regions")["alarms"]
                                      if a["kind"] == kind), "%s raises %s" % (region.name, kind))


def metric(region, name):
    return sum(m.metrics()["confman_region_" + name] for m in region.members if m.process)


def leader(region):
    return eventually(lambda: next((m for m in region.members if m.process
                                    and m.metrics()["etcd_server_is_leader"]), None))


def home(region):
    return next(p["home"] for p in region.get("regions")["prefixes"] if p["prefix"] == "confman/")


def losers(region):
    return {(c["key"], c["why"]) for c in region.get("conflicts")["items"]}


def start(member):
    member.start().wait_ready()


class Regions(unittest.TestCase):
    def clusters(self, *args, **sizes):
        self.all = self.enterContext(Federation(args, **sizes))
        self.addCleanup(self.explain)
        return self.all.ready()

    def join(self):
        regions = self.all.join()
        regions[0].cli("region", "share", "r/", "replicated")
        self.all.settle()
        return regions

    def regions(self, *args, **sizes):
        self.clusters(*args, **sizes)
        return self.join()

    def explain(self):
        """Prints the members' logs, which pytest shows if the test has failed."""
        for m in self.all.members:
            if os.path.exists(m.log_path):
                print(m.name, m.log_tail(), sep="\n")

    def cut(self, one, other):
        for a in one.members:
            for b in other.members:
                self.all.proxy.tell("cut", a.number, b.number)
                self.all.proxy.tell("cut", b.number, a.number)
                self.all.proxy.tell("reset", a.number, b.number)

    def equal(self):
        """Heals the network. All members must come to the same shared keys, which are returned."""
        self.all.proxy.tell("heal")
        for r in self.all.regions:
            eventually(lambda: len(r.get("regions")["regions"]) == len(self.all.regions))
        self.all.settle()
        eventually(lambda: len({str(r.get("regions")["groups"]) for r in self.all.regions}) == 1)
        contents = [shared(m) for r in self.all.regions for m in r.members if m.process]
        for content in contents:
            self.assertEqual(content, contents[0])
        return contents[0]


class Quick(Regions):
    def test_a_stream_resumes_from_disk_and_what_if_lost_names_it(self):
        eu, us = self.regions(eu=1, us=1)
        put(us, "first")
        eu.sees("r/first", "v")
        us.door.kill()
        fill(eu, b"a", 3000, b"x" * 100)
        self.assertEqual(eu.door.stop(), 0)     # these come from the outbox's files
        start(eu.door)
        fill(eu, b"b", 100)
        eu.door.kill()                          # and these are made again from the log
        start(eu.door)
        named = eu.get("regions/eu:what-if-lost?limit=5000")
        self.assertEqual({w["key"][2:] for w in named["writes"] if w["key"][:2] == "r/"},
                         set(shared(eu.door)) - {"first"})
        self.assertFalse(eu.get("regions/eu:what-if-lost?limit=10")["complete"])
        start(us.door)
        self.assertEqual(len(self.equal()), 3101)
        self.assertEqual(metric(us, "comparisons_total"), 0)
        eventually(lambda: eu.get("regions/eu:what-if-lost")["records"] == 0)
        self.assertEqual(eu.door.metrics()['confman_region_up{peer="us"}'], 1)

    def test_a_region_of_another_federation_is_refused(self):
        eu, us = self.clusters(eu=1, us=1)
        for r in eu, us:
            r.cli("region", "add", r.name)
        self.assertIn("another federation",
                      eu.cli("region", "add", "us", "--peer", us.peers[0], status=1))
        self.assertIn("host:port", eu.cli("region", "add", "us", "--peer", "0.0.0.0:1", status=1))
        self.assertEqual([r["name"] for r in eu.get("regions")["regions"]], ["eu"])


@pytest.mark.check
class Streams(Regions):
    def test_a_third_region_relays(self):
        eu, us, ap = self.regions(eu=1, us=1, ap=1)
        self.cut(eu, ap)
        put(eu, "cause")
        us.sees("r/cause", "v")
        put(us, "effect")
        ap.sees("r/effect", "v")
        self.assertIn("cause", shared(ap.door))

    def test_a_hub_carries_all_records(self):
        hub, *spokes = self.regions("--region-hubs", "hub", hub=1, **dict.fromkeys("abcdefg", 1))
        for r in spokes:
            for i in range(20):
                put(r, r.name + str(i))
        self.assertEqual(len(self.equal()), 140)
        self.assertGreater(metric(hub, "records_sent_total"),
                           sum(metric(r, "records_sent_total") for r in spokes))

    def test_more_than_the_credit_and_large_values(self):
        eu, us = self.regions(eu=1, us=1)
        us.door.kill()
        for i in range(30):
            put(eu, "large", os.urandom(500000).hex())
        start(us.door)
        self.equal()
        self.assertEqual(metric(us, "comparisons_total"), 0)
        eventually(lambda: not glob.glob(eu.door.data + "/outbox/*.records.*"), "the files go")

    def test_an_emptied_outbox_leads_to_a_comparison(self):
        eu, us = self.regions("--region-log-bytes", "4096", eu=1, us=1)
        fill(eu, b"a", 1000)
        self.equal()
        us.door.kill()
        eu.do("DELETE", "keys/r/a7")
        fill(eu, b"b", 1000)
        eventually(lambda: metric(eu, "outbox_bytes") <= 4096)
        start(us.door)
        self.assertEqual(len(self.equal()), 1999)
        self.assertGreater(metric(us, "comparisons_total"), 0)
        eventually(lambda: metric(eu, "tombstones") + metric(us, "tombstones") == 0)

    def test_leaders_die_while_both_regions_write(self):
        regions = self.regions(eu=3, us=3)
        self.restart_under_load((leader(r) for r in regions * 3), Member.kill)

    def test_a_rolling_restart_region_by_region(self):
        self.regions(eu=3, us=3)
        self.restart_under_load(reversed(self.all.members), lambda m: self.assertEqual(m.stop(), 0))

    def restart_under_load(self, victims, end):
        acknowledged, stop = set(), threading.Event()

        def write(m):
            for i in range(1 << 30):
                key = "%s-%d" % (m.name, i)
                with contextlib.suppress(OSError):
                    if request(m.port, "PUT", "/v1/keys/r/" + key, "v").status < 300:
                        acknowledged.add(key)
                if stop.wait(0.02):
                    return
        writers = [threading.Thread(target=write, args=[m]) for m in self.all.members]
        self.addCleanup(stop.set)
        for w in writers:
            w.start()
        for victim in victims:
            enough = len(acknowledged) + 100
            end(victim)
            for r in self.all.regions:
                leader(r)
            eventually(lambda: len(acknowledged) > enough)
            start(victim)
        stop.set()
        for w in writers:
            w.join()
        self.assertEqual(acknowledged - set(self.equal()), set())
        self.assertEqual(losers(self.all.regions[0]), set())

    def test_a_member_that_got_a_checkpoint_leads(self):
        eu, us = self.regions(eu=3, us=1)
        late = eu.members[2]
        late.stop()
        fill(us, b"a", 500)
        self.equal()
        for m in eu.members[:2] * 2:    # each stop writes a checkpoint and lets the log go
            fill(eu, m.name.encode(), 100)
            m.stop()
            start(m)
        late.args += ["--leader-priority", "1"]
        start(late)
        eventually(lambda: leader(eu) is late)
        self.assertIn("installed", late.log())
        put(us, "there")
        put(eu, "here")
        self.assertEqual(len(self.equal()), 702)

    def test_repairs_run_by_themselves_and_conflicts_are_bounded(self):
        eu, us = self.regions("--region-repair-seconds=1", "--region-conflicts-max=10", eu=1, us=1)
        self.cut(eu, us)
        fill(eu, b"k", 30, b"eu")
        fill(us, b"k", 30, b"us")
        self.equal()
        eventually(lambda: metric(eu, "conflicts") == 10)
        self.assertIn("10 conflicts", alarm(eu, "conflicts"))
        self.assertGreaterEqual(metric(eu, "conflicts_dropped_total"), 20)
        eventually(lambda: metric(eu, "comparisons_total") >= 3)
        self.assertEqual(metric(eu, "repaired_total"), 0)


def crc32c(data):
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82f63b78 if crc & 1 else 0)
    return crc ^ 0xffffffff


def change_checkpoint(member, old, new):
    """With good checksums, as after a change in memory (docs/internals/formats/disk.md)."""
    with open(max(glob.glob(member.data + "/checkpoint-*")), "r+b") as f:
        f.seek(44)
        pieces = []
        while (head := f.read(16))[:4] == b"CNFP":
            size, = struct.unpack("<I", head[8:12])
            pieces.append([head[8:], f.read(size).replace(old, new)])
        pieces[-1][1] = pieces[-1][1][:-4] + struct.pack(
            "<I", crc32c(b"".join(data for _, data in pieces[:-1])))
        f.seek(44)
        for head, data in pieces:
            f.write(b"CNFP" + struct.pack("<I", crc32c(head + data)) + head + data)


@pytest.mark.check
class BadInput(Regions):
    def serve_changed(self, place, byte, checksums=True):
        """eu serves a record with one byte changed, and a good one behind it."""
        eu, us = self.regions(eu=1, us=1)
        eventually(lambda: metric(eu, "outbox_bytes") == 0)
        us.door.stop()
        put(eu, "odd")
        put(eu, "next")
        eu.door.stop()
        path, = glob.glob(eu.door.data + "/outbox/*.records.*")
        with open(path, "r+b") as f:
            head, entries = f.read(32), bytearray(f.read())
            entries[place(entries)] = byte
            if checksums:
                head = head[:24] + struct.pack("<I", crc32c(entries))
                head += struct.pack("<I", crc32c(head))
            f.seek(0)
            f.write(head + entries)
        start(eu.door)
        start(us.door)
        return eu, us

    def test_an_unknown_epoch_pauses_the_stream(self):
        _, us = self.serve_changed(lambda entries: 2, 99)
        self.assertIn("needs epoch 99", alarm(us, "epoch"))
        self.assertEqual(shared(us.door), {})

    def test_an_unknown_kind_pauses_the_stream(self):
        _, us = self.serve_changed(lambda entries: entries.index(b"r/odd") - 3, 200)
        self.assertRegex(alarm(us, "release"), "kind 200.*Upgrade")
        self.assertEqual(shared(us.door), {})

    def test_a_damaged_record_pauses_the_stream_and_is_lost_with_its_region(self):
        eu, us = self.serve_changed(lambda entries: 1, 99)
        self.assertIn("cannot be read", alarm(us, "damaged"))
        eu.door.kill()
        us.cli("region", "remove", "eu", "--force")
        if len(shared(us.door)) < 2:    # A comparison may have fetched both before the kill.
            self.assertIn("At least 2 writes of eu", alarm(us, "lost"))

    def test_a_damaged_outbox_is_replaced_by_a_comparison(self):
        eu, _ = self.serve_changed(lambda entries: -1, 0, checksums=False)
        self.assertEqual(self.equal(), dict(odd="v", next="v"))
        self.assertIn("checksum", alarm(eu, "outbox"))

    def test_another_seal_key_is_refused(self):
        eu, us = self.clusters(eu=1, us=1)
        us.door.stop()
        with open(us.door.args[us.door.args.index("--seal-key-file") + 1], "w") as f:
            f.write(os.urandom(32).hex())
        start(us.door)
        eu.cli("region", "add", "eu")
        self.assertIn("seal key", eu.cli("region", "add", "us", "--peer", us.peers[0], status=1))

    def test_regions_must_trust_each_other_s_certificates(self):
        eu, us = self.clusters(eu=1, us=1)
        files = {r: make_certificate(r.door.folder) for r in (eu, us)}

        def trust(region, other):
            region.door.stop()
            region.door.args += ["--peer-cert-file", files[region][0], "--peer-key-file",
                                 files[region][1], "--peer-trusted-ca-file", files[other][0]]
            start(region.door)
        trust(eu, us)
        trust(us, us)
        eu.cli("region", "add", "eu")
        self.assertEqual(eu.ask("PUT", "regions/us?wait_ms=2000", dict(peers=us.peers)).status, 504)
        self.assertEqual(us.get("regions")["self"], "")
        trust(us, eu)
        self.equal()

    def test_an_unreachable_region_waits_until_it_is_withdrawn(self):
        eu, us = self.clusters(eu=1, us=1)
        us.door.kill()
        eu.cli("region", "add", "eu")
        self.assertEqual(eu.ask("PUT", "regions/us?wait_ms=500", dict(peers=us.peers)).status, 504)
        self.assertIn("withdraw", alarm(eu, "pending"))
        eu.cli("region", "withdraw")
        self.assertEqual(eu.get("regions")["alarms"], [])


@pytest.mark.check
class Alarms(Regions):
    def over(self, region, kind):
        eventually(lambda: kind not in [a["kind"] for a in region.get("regions")["alarms"]])

    def test_an_address_leads_to_another_federation(self):
        eu, us = self.regions(eu=1, us=1)
        for r in eu, us:
            r.door.stop()
        us.door.wipe()
        start(us.door)
        us.cli("region", "add", "us")
        start(eu.door)
        self.assertIn("another federation", alarm(eu, "refused"))

    def test_authentication_is_on_in_one_region(self):
        eu, us = self.regions(eu=1, us=1)
        eu.do("PUT", "users/root", dict(roles=["root"]))
        eu.do("POST", "users/root?action=password", dict(password="root"))
        self.all.settle()
        us.cli("auth", "enable")
        self.assertIn("Authentication is on in us", alarm(eu, "auth"))
        us.cli("auth", "disable", "--user", "root:root")
        self.over(eu, "auth")
        eu.cli("auth", "enable")
        for path, body in (("sys/policies/acl/all", dict(policy='path "*" {policy="sudo"}')),
                           ("auth/approle/role/all", dict(token_policies="all"))):
            self.assertIn(b"authentication is off",
                          request(us.vault, "POST", "/v1/" + path, body).body)

    def test_a_region_starts_with_another_seal_key(self):
        eu, us = self.regions(eu=1, us=1)
        us.door.stop()
        with open(us.door.args[us.door.args.index("--seal-key-file") + 1], "w") as f:
            f.write(os.urandom(32).hex())
        start(us.door)
        self.assertIn("us has another seal key", alarm(eu, "seal"))

    def test_a_fork_lasts_until_all_regions_can_be_reached(self):
        eu, us, ap = self.regions(eu=1, us=1, ap=1)
        eu.door.stop()
        copy_disk(eu.door.data, eu.door.data + ".old")
        start(eu.door)
        put(eu, "old")
        self.equal()
        for r in eu, us, ap:
            r.door.stop()
        eu.door.wipe()
        os.rename(eu.door.data + ".old", eu.door.data)
        start(eu.door)
        put(eu, "new")
        start(us.door)
        self.assertIn("eu has other records", alarm(us, "forked"))
        start(ap.door)
        eu.sees("r/old", "v")
        self.assertEqual(set(self.equal()), {"old", "new"})
        self.over(us, "forked")

    def test_a_new_region_loses_its_only_source(self):
        eu, us = self.clusters(eu=1, us=1)
        eu.cli("region", "add", "eu", "--peer", "127.0.0.1:%d" % free_port())   # us cannot call it
        eu.cli("region", "add", "us", "--peer", us.peers[0])
        eu.door.kill()
        self.assertIn("none can serve it", alarm(us, "no_source"))

    def test_a_repair_finds_a_changed_value(self):
        eu, us = self.regions(eu=1, us=1)
        put(eu, "k", "the right value")
        self.equal()
        us.door.stop()
        change_checkpoint(us.door, b"the right value", b"a damaged value")
        start(us.door)
        self.assertEqual(shared(us.door), dict(k="a damaged value"))
        self.all.settle()
        eu.cli("region", "repair")
        self.assertIn("1 entries that differed", alarm(us, "repaired"))
        self.assertEqual(self.equal(), dict(k="the right value"))

    def test_kill_switches_and_revocations_reach_a_full_region(self):
        eu, us = self.regions(eu=1, us=1)
        flag = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}
        eu.do("PUT", "flags/checkout", flag)
        eu.do("PUT", "service-accounts/ci", dict(roles=[]))
        eu.do("PUT", "secrets/db", dict(data=dict(p="leaked")))
        self.all.settle()
        us.door.stop()
        us.door.args.append("--store-bytes-max=1")
        us.door.start()
        eventually(lambda: "no space" in us.door.log())
        put(eu, "before")
        alarm(us, "no_space")
        eu.do("PUT", "flags/checkout", dict(flag, state="DISABLED"))
        put(eu, "after")
        eventually(lambda: b"DISABLED" in us.ask("GET", "flags/checkout").body)
        alarm(us, "no_space")
        self.assertEqual([us.ask("GET", "keys/r/" + key).status for key in ("before", "after")],
                         [200, 404])

        # These records have changed since the region last stored them.
        eu.do("POST", "service-accounts/ci?action=key", {})
        eu.do("PUT", "service-accounts/ci", dict(roles=[], disabled=True))
        eventually(lambda: us.ask("GET", "service-accounts/ci").json.get("disabled"))
        eu.do("PUT", "secrets/db", dict(data=dict(p="new")))
        eu.do("DELETE", "secrets/db?versions=1")
        eventually(lambda: us.ask("GET", "secrets/db?version=1").status != 200)

        self.assertEqual(us.ask("GET", "secrets/db").status, 200)
        eu.do("DELETE", "secrets/db?all=true")
        eventually(lambda: us.ask("GET", "secrets/db").status == 404)

        def vault(region, method, path, body=None):
            return request(region.vault, method, "/v1/" + path, body, {"X-Vault-Token": "any"})

        def read(region, path):
            return vault(region, "GET", path).json.get("data")

        def replicates(method, path, body=None, shown_at=None):
            shown_at = shown_at or path
            before = read(eu, shown_at)
            self.assertLess(vault(eu, method, path, body).status, 300, path)
            self.assertNotEqual(read(eu, shown_at), before)
            eventually(lambda: read(us, shown_at) == read(eu, shown_at), path)

        vault(eu, "POST", "sys/auth/userpass", dict(type="userpass"))
        vault(eu, "POST", "sys/mounts/transit", dict(type="transit"))
        policy, rule = "sys/policies/acl/p", 'path "secret/*" {capabilities = ["%s"]}'
        for word in ("read", "deny"):
            replicates("PUT", policy, dict(policy=rule % word))
            replicates("POST", "auth/userpass/users/u", dict(password=word, token_policies=word))
            replicates("POST", "auth/approle/role/app", dict(token_policies=word))
        replicates("POST", "transit/keys/k", {})
        replicates("POST", "transit/keys/k/config", dict(deletion_allowed=True), "transit/keys/k")

        # Repeatable edits stop at 4 MiB, and leave the rest of the reserve for deletions.
        for i in range(4):
            put(eu, "large", "x" * 1000000)
            replicates("PUT", policy, dict(policy=rule % "deny" + " # %d" % i))
        put(eu, "large", "y" * 300000)
        vault(eu, "PUT", policy, dict(policy=rule % "list"))
        us.sees("r/large", "y" * 300000)
        alarm(us, "no_space")
        self.assertNotEqual(read(us, policy), read(eu, policy))
        self.assertIn(b"this region has no space", vault(us, "DELETE", policy).body)
        replicates("DELETE", "transit/keys/k")
        replicates("DELETE", "sys/mounts/transit", shown_at="sys/mounts")

        # The heartbeat that confirms these records also reports the lack of space.
        eventually(lambda: not any(r.get("unconfirmed") for r in eu.get("regions")["regions"]))
        self.assertIn("us is out of space", eu.cli("region", "home", "confman/", "us", status=1))

    def test_emergency_commands_reach_a_full_home(self):
        eu, us = self.regions(eu=1, us=1)
        eu.cli("flag", "set", "checkout", '{"percentage": 100}')
        eu.cli("service-account", "set", "ci")
        eu.cli("secret", "put", "db", "p=leaked")
        self.all.settle()
        eu.door.stop()
        eu.door.args.append("--store-bytes-max=1")
        eu.door.start()
        eventually(lambda: "no space" in eu.door.log())
        put(us, "before")
        alarm(eu, "no_space")
        put(us, "after")
        eventually(lambda: us.ask("GET", "flags/checkout?consistency=home").status == 200)
        disable = ("flag", "disable", "checkout")
        self.assertIn("the session has seen",
                      us.cli(*disable, "--session", self.all.folder + "/session", status=1))
        us.cli(*disable)
        us.cli("service-account", "set", "ci", "--disabled")
        us.cli("secret", "destroy", "db", "--versions", "1")
        self.assertTrue(eu.get("flags/checkout")["definition"]["kill"])
        self.assertTrue(eu.get("service-accounts/ci")["disabled"])
        self.assertIn("destroyed", eu.cli("secret", "versions", "db"))

        # The full region learns of the new home, and forwards its emergency commands there.
        eu.cli("region", "home", "confman/", "us")
        self.assertEqual(home(eu), "us")
        eu.do("DELETE", "service-accounts/ci")
        self.assertEqual(us.ask("GET", "service-accounts/ci").status, 404)


@pytest.mark.check
class Origins(Regions):
    def test_one_region_is_restored_from_a_backup(self):
        self.restore(elsewhere=False)

    def test_one_region_is_restored_at_another_address(self):
        self.restore(elsewhere=True)

    def restore(self, elsewhere):
        eu, us, ap = self.regions(eu=1, us=1, ap=1)
        backup, m = self.all.folder + "/backup.snap", eu.door
        put(eu, "deleted")
        eu.cli("snapshot", "save", backup)
        put(eu, "after")
        eu.do("DELETE", "keys/r/deleted")
        self.equal()
        m.kill()
        m.wipe()
        if elsewhere:
            m.known_port = m.peer_port = free_port()
            m.first_members = [(m.name, m.peer)]
        subprocess.run([confman_bin(), "snapshot", "restore", backup, "--data-dir", m.data,
                        "--name", m.name, "--initial-cluster", "%s=%s" % (m.name, m.peer),
                        "--initial-cluster-token", TOKEN], check=True, capture_output=True)
        start(m)
        if elsewhere:
            us.cli("region", "add", "eu", "--peer", m.peer)
        self.assertEqual(set(self.equal()), {"after"})
        put(eu, "again")
        ap.do("PUT", "config/pool", dict(value=1))
        self.assertEqual(set(self.equal()), {"after", "again"})

    def test_a_region_loses_all_its_disks(self):
        eu, us = self.regions(eu=1, us=1)
        put(us, "old")
        self.equal()
        us.door.kill()
        us.door.wipe()
        start(us.door)
        eventually(lambda: "has no data" in alarm(eu, "away"))
        eu.cli("region", "remove", "us", "--force")
        eu.cli("region", "add", "us", "--peer", us.peers[0])
        self.equal()
        put(us, "new")
        self.assertEqual(set(self.equal()), {"old", "new"})

    def set_back(self, new_writes):
        eu, us = self.regions(eu=1, us=1)
        put(eu, "common")
        eu.door.stop()
        copy_disk(eu.door.data, eu.door.data + ".old")
        start(eu.door)
        for i in range(10):
            put(eu, "old%d" % i)
        self.equal()
        eventually(lambda: metric(us, "outbox_bytes") == 0)
        us.door.stop()
        eu.door.kill()
        eu.door.wipe()
        os.rename(eu.door.data + ".old", eu.door.data)
        start(eu.door)
        for i in range(new_writes):
            put(eu, "new%d" % i)
        start(us.door)
        eu.sees("r/old9", "v")
        self.assertEqual(len(self.equal()), 11 + new_writes)
        self.assertIn("set back", alarm(eu, "lost"))

    def test_a_disk_is_set_back_and_forgets_only_a_deletion_of_another_region(self):
        eu, us = self.regions(eu=1, us=1)
        put(eu, "k")
        self.equal()
        us.door.stop()
        copy_disk(us.door.data, us.door.data + ".old")
        start(us.door)
        eu.do("DELETE", "keys/r/k")
        self.equal()
        eventually(lambda: metric(eu, "outbox_bytes") == 0)
        self.assertNotIn("lost", [a["kind"] for a in us.get("regions")["alarms"]])
        eu.door.stop()
        us.door.kill()
        us.door.wipe()
        os.rename(us.door.data + ".old", us.door.data)
        start(us.door)
        put(us, "k")
        start(eu.door)
        self.assertIn("set back", alarm(us, "lost"))
        self.equal()

    def test_a_disk_is_set_back_and_stays_behind(self):
        self.set_back(5)

    def test_a_disk_is_set_back_and_overtakes(self):
        self.set_back(20)

    def test_full_tombstones_expel_a_region_that_then_returns(self):
        eu, us, ap = self.regions("--region-tombstones-max=4", "--region-expel-seconds=5",
                                  eu=1, us=1, ap=1)
        fill(eu, b"k", 6)
        self.equal()
        self.cut(ap, eu)
        self.cut(ap, us)
        for key in "k0", "k1", "unwanted":
            put(ap, key, "late")
        for i in range(6):
            eu.do("DELETE", "keys/r/k%d" % i)
        eventually(lambda: len(eu.get("regions")["regions"]) == 2, "ap is expelled")
        eventually(lambda: metric(eu, "tombstones") == 0)
        self.assertIn("kind=tombstones", eu.door.log())
        self.assertEqual(self.equal(), {})
        self.assertIn(("r/k0", "expelled"), losers(ap))
        self.assertIn("discarded: 1,", ap.cli("region", "discard-all", "ap", "r/un"))
        put(ap, "k1", "newer")
        self.assertIn("restored: 1, left: 1", ap.cli("region", "restore-all", "ap", status=1))
        self.assertEqual(self.equal(), dict(k0="late", k1="newer"))

    def test_a_removed_region_s_operations_and_configs_are_replayed(self):
        eu, us = self.regions(eu=1, us=1)
        eu.cli("region", "share", "carts/", "set")
        self.equal()
        self.cut(eu, us)
        eu.cli("value", "add", "carts/ann", "book", "lamp")
        eu.do("PUT", "config/pool", dict(value=1))
        us.cli("region", "remove", "eu", "--force")
        eventually(lambda: home(us) == "us")
        alarm(eu, "away")
        self.assertIn(b"cannot tell", eu.ask("POST", "regions:rejoin?wait_ms=1").body)
        self.all.proxy.tell("heal")
        alarm(eu, "removed")
        eu.cli("region", "rejoin")
        self.equal()
        eu.cli("region", "restore-all", "eu", "--force")
        us.sees("carts/ann", '["book","lamp"]')
        self.assertEqual(us.get("config/pool")["value"], 1)

    def test_two_regions_remove_each_other(self):
        eu, us = self.regions(eu=1, us=1)
        self.cut(eu, us)
        for one, other in (eu, us), (us, eu):
            one.cli("region", "remove", other.name, "--force")
            put(one, one.name)
        self.all.proxy.tell("heal")
        self.assertIn("recover --from", alarm(us, "split"))
        us.cli("region", "rejoin", "--from", "eu")
        self.assertEqual(set(self.equal()), {"eu"})
        self.assertIn(("r/us", "expelled"), losers(us))

    def test_a_side_that_forgot_deletions_cannot_be_given_up(self):
        eu, us = self.regions(eu=1, us=1)
        self.cut(eu, us)
        for one, other in (eu, us), (us, eu):
            one.cli("region", "remove", other.name, "--force")
        for name in b"a b c d e f".split():  # more deletions than a region remembers
            fill(us, name, 8400)
            us.cli("del", "r/" + name.decode(), "--prefix", "--confirm-deletions", "8400")
        eventually(lambda: not us.get("regions")["tombstones"])
        self.all.proxy.tell("heal")
        alarm(us, "split")
        self.assertIn("remembers", us.cli("region", "rejoin", "--from", "eu", "--force", status=1))
        alarm(eu, "split")
        eu.cli("region", "rejoin", "--from", "us")
        self.equal()


@pytest.mark.check
class Homes(Regions):
    def test_a_region_hands_over_drains_and_leaves(self):
        eu, us = self.regions(eu=1, us=3)
        put(eu, "stays")
        self.assertIn("home", eu.cli("region", "remove", "eu", status=1))
        us.cli("region", "home", "confman/", "us")
        us.cli("region", "drain", "eu")
        self.assertEqual(eu.ask("PUT", "keys/r/no", "v").status, 503)
        eu.cli("region", "rejoin")
        put(eu, "too")
        us.cli("region", "remove", "eu")
        eventually(lambda: len(us.get("regions")["regions"]) == 1)
        self.assertEqual(set(shared(us.door)), {"stays", "too"})
        us.do("PUT", "config/pool", dict(value=1))

    def test_refusals_name_the_drained_region(self) -> None:
        eu, us = self.regions(eu=1, us=1)
        eu.cli("region", "share", "h/", "home")
        self.all.settle()
        eu.cli("region", "drain", "eu")
        self.assertIn("region is eu, the home of h/", us.cli("put", "h/a", "1", status=3))
        refusal = us.ask("PUT", "config/pool", dict(value=1)).json
        self.assertEqual(refusal["code"], "region_drained")
        self.assertIn("region is eu, the home of confman/", refusal["detail"])
        us.cli("region", "home", "h/", "us")
        us.cli("put", "h/a", "1")
        self.assertIn("eu is drained and cannot become the home",
                      us.cli("region", "home", "h/", "eu", status=1))

    def test_a_home_that_cannot_reach_its_successor_suggests_a_forced_move(self) -> None:
        eu, us = self.regions(eu=1, us=1)
        self.cut(eu, us)
        alarm(eu, "away")
        refusal = eu.cli("region", "home", "confman/", "us", status=1)
        self.assertIn("eu cannot reach us", refusal)
        self.assertIn("confman region failover us --from eu --force", refusal)
        self.assertNotIn("region remove", refusal)

    def test_a_home_moves_by_itself_only_when_a_majority_misses_it(self):
        eu, us, ap = self.regions("--region-failover-seconds=5", eu=1, us=1, ap=1)
        self.cut(eu, us)
        eventually(lambda: next(r["silent_ms"] for r in us.get("regions")["regions"]
                                if r["name"] == "eu") > 7000)
        self.assertEqual(home(us), "eu")
        self.cut(eu, ap)
        self.assertIn("configs, flags and secrets", alarm(us, "home_away"))
        eventually(lambda: home(ap) == "us", "us takes over")
        eventually(lambda: ap.ask("PUT", "config/pool", dict(value="new home")).status < 300)
        self.assertEqual(eu.ask("PUT", "config/pool", dict(value="old home")).status, 503)
        self.equal()
        self.assertEqual((home(eu), eu.get("config/pool")["value"]), ("us", "new home"))

    def test_a_home_that_is_heard_but_cannot_be_dialed_raises_alarms(self):
        eu, us = self.regions("--region-trust=3", eu=1, us=1)
        us.cli("region", "add", "eu", "--peer", "127.0.0.1:%d" % free_port())
        alarm(us, "one_way")
        put(eu, "stuck")
        alarm(us, "trust")

    def test_late_writes_of_a_home_that_was_moved_by_force_become_conflicts(self):
        eu, us = self.regions("--region-trust=3", eu=1, us=1)
        self.cut(eu, us)
        alarm(us, "trust")
        us.cli("region", "home", "confman/", "us", "--force")
        us.do("PUT", "config/pool", dict(value="new home"))
        for value in "old home", "old home again":
            eu.do("PUT", "config/pool", dict(value=value))
        self.equal()
        self.assertEqual((home(eu), eu.get("config/pool")["value"]), ("us", "new home"))
        self.assertIn("moved", {why for key, why in losers(us) if key.endswith("pool")})
        us.cli("region", "restore-all", "eu", "confman/config/", "--force")
        self.assertEqual(us.get("config/pool")["value"], "old home again")


@pytest.mark.check
class Health(Regions):
    def becomes(self, seen_from, region, health):
        return eventually(lambda: [r["reason"] for r in seen_from.get("regions")["regions"]
                                   if (r["name"], r["health"]) == (region.name, health)],
                          "%s is %s" % (region.name, health))[0]

    def test_a_region_over_its_backend_quota_is_degraded(self):
        eu, us = self.regions("--quota-backend-bytes", "2000000", eu=1, us=1)
        eventually(lambda: us.ask("PUT", "keys/big", "x" * 400000).status == 507)
        for seen_from in eu, us:
            self.assertIn("no space", self.becomes(seen_from, us, "degraded"))
        self.assertEqual(us.ask("GET", "export?format=json").status, 200)
        us.do("DELETE", "keys/big")

    def test_a_majority_decides_that_a_region_is_down(self):
        eu, us, ap = self.regions(eu=1, us=1, ap=1)
        self.becomes(eu, ap, "up")
        self.cut(eu, ap)
        eventually(lambda: "some regions do not hear it" in self.becomes(eu, ap, "up"))
        self.cut(us, ap)
        self.becomes(eu, ap, "down")
        self.becomes(ap, ap, "up")
        self.equal()
        self.assertIn("ap is recovering", alarm(eu, "health"))
        self.becomes(eu, ap, "up")

    def test_a_drill_ends_by_itself_and_reports(self):
        eu, us = self.regions(eu=1, us=3)
        self.assertIn("1 to 300", eu.cli("region", "drill", "us", "301", status=1))
        with ThreadPoolExecutor() as pool:
            report = pool.submit(eu.cli, "region", "drill", "us", "20")
            for r in eu, us:
                self.assertIn("drill", alarm(r, "away"))
                put(r, "k", r.name)
            for m in us.members:
                self.assertEqual(request(m.port, "PUT", "/v1/config/a", dict(value=1)).status, 503)
            self.assertEqual(shared(eu.door), dict(k="eu"))
        self.assertIn("only it had: 1; requests that it refused: 3; new conflicts: 1; "
                      "it could not write confman/", report.result())
        self.assertEqual(self.equal(), dict(k="us"))

    def test_a_degraded_region_sheds_bulk_work(self):
        eu, us = self.regions(eu=3, us=1)
        for i in range(101):
            eu.do("PUT", "config/k%d" % i, dict(value=i))
        eu.do("POST", "register", dict(service="web", host="127.0.0.1", port=80, ttl_s=3600))
        eu.members[2].stop()
        self.assertIn("member is down", self.becomes(us, eu, "degraded"))
        eventually(lambda: b"region_degraded" in eu.ask("GET", "export?format=json").body)
        self.assertEqual(len(eu.get("config?limit=1000")["items"]), 100)
        self.assertEqual(eu.cli("config", "list").count("k100"), 1)
        question = dns.message.make_query("web.service.consul", "A")
        eventually(lambda: dns.query.tcp(question, "127.0.0.1", 30, eu.dns).answer[0].ttl == 5)
        start(eu.members[2])
        self.becomes(eu, eu, "up")
        eventually(lambda: eu.ask("GET", "export?format=json").status == 200)


@pytest.mark.check
class Quorum(Regions):
    KEY = "keys/r/k?consistency=GLOBAL_QUORUM"

    def test_a_write_outlives_its_region(self):
        eu, us, ap = self.regions(eu=1, us=3, ap=1)
        self.assertEqual(eu.ask("PUT", self.KEY.replace("r/", ""), "v").json["code"], "quorum_keys")
        us.do("PUT", "config/pool?consistency=GLOBAL_QUORUM", dict(value=1))
        ap.door.kill()
        eu.cli("put", "r/k", "safe", "--consistency", "GLOBAL_QUORUM")
        eu.door.kill()
        eventually(lambda: not any(r["connected"] for r in us.get("regions")["regions"]
                                   if not r["self"]))
        self.assertEqual(us.ask("PUT", self.KEY, "alone").json["code"], "quorum_unreachable")
        us.cli("user", "list", "--consistency", "GLOBAL_QUORUM", status=3)
        start(ap.door)
        self.assertEqual(ap.do("GET", self.KEY).body, b"safe")
        self.assertEqual(ap.get("config/pool?consistency=GLOBAL_QUORUM")["value"], 1)

    def test_which_writes_skip_the_first_round(self):
        eu, us, _ = self.regions(eu=1, us=1, ap=1)
        eu.cli("region", "share", "counter/", "counter")

        def early(region, method, path, body=None, **headers):
            before = metric(region, "quorums_early_total")
            region.do(method, path + "?consistency=GLOBAL_QUORUM", body, **headers)
            return metric(region, "quorums_early_total") > before
        eventually(lambda: early(eu, "PUT", "config/pool", dict(value=1)))
        self.assertFalse(early(us, "PUT", "keys/r/k", "v"))
        self.assertFalse(early(us, "PUT", "keys/counter/k", dict(add=1)))
        self.assertFalse(early(us, "PUT", "keys/r/k", "v", if_match="*"))
        self.assertFalse(early(us, "DELETE", "keys/r/k"))

    def test_a_sale_sees_the_share_that_was_just_given(self):
        """The gift's way to ap is slow, so the sale is refused there at first."""
        eu, us, ap = self.regions(eu=1, us=1, ap=1)
        eu.cli("region", "share", "stock/", "bounded-counter")
        stock = "keys/stock/lamp?consistency=GLOBAL_QUORUM"
        eu.do("PUT", stock, dict(add=5))
        self.all.proxy.tell("delay", eu.door.number, ap.door.number, 300)
        for left in range(4, -1, -1):
            eu.do("PUT", stock, dict(give=1, to="ap"))
            self.assertEqual(ap.do("PUT", stock, dict(add=-1)).json["value"]["value"], left)
        self.assertEqual(ap.ask("PUT", stock, dict(add=-1)).json["code"], "region_bound")

    def test_an_unknown_outcome_can_be_asked_for(self):
        eu, us = self.regions(eu=1, us=1)
        eventually(lambda: us.count("confman/migrated"), "the home's own write has arrived")
        us.door.stop()
        us.door.args.append("--store-bytes-max=1")  # it answers, and takes no record
        us.door.start()
        eventually(lambda: "no space" in us.door.log())
        self.all.settle()
        unknown = eu.ask("PUT", self.KEY, "v")
        self.assertEqual((unknown.status, unknown.json["code"]), (504, "quorum_unknown"))
        key = unknown.json["detail"].split("Idempotency-Key: ")[1].rstrip(")")
        alarm(us, "no_space")
        self.assertEqual(eu.ask("PUT", self.KEY, "v", idempotency_key=key).status, 504)
        self.assertEqual(eu.ask("GET", self.KEY).status, 503)
        us.door.stop()
        us.door.args.pop()
        start(us.door)
        self.all.settle()
        for r in eu, us:
            self.assertEqual(r.ask("PUT", self.KEY, "v", idempotency_key=key).json["code"],
                             "region_repeated")

    def test_a_retry_does_not_confirm_a_write_that_lost(self):
        eu, us = self.regions(eu=1, us=1)
        lost, kept = ("config/%s?consistency=GLOBAL_QUORUM" % k for k in ("lost", "kept"))
        with self.all.without(eu), ThreadPoolExecutor() as pool:
            first = pool.map(lambda p: eu.ask("PUT", p, dict(value=1), idempotency_key="k").status,
                             (lost, kept))
            us.cli("region", "home", "confman/", "us", "--force")
            us.do("PUT", "config/lost", dict(value=2))
            self.assertEqual(list(first), [504, 504])
        for r in eu, us:
            self.assertIn("lost a conflict",
                          r.ask("PUT", lost, dict(value=1), idempotency_key="k").json["detail"])
            self.assertEqual(r.ask("PUT", kept, dict(value=1), idempotency_key="k").status, 409)

    def test_a_retry_after_a_rejoin_is_not_applied_again(self):
        eu, us = self.regions(eu=1, us=1)
        paths = "config/quorum?consistency=GLOBAL_QUORUM", "config/plain"

        def attempt(path):
            return eu.ask("PUT", path, dict(value=1), idempotency_key="k")

        for a, b in (eu, us), (us, eu):
            self.all.proxy.tell("cut", a.door.number, b.door.number)
        with ThreadPoolExecutor() as pool:
            first = pool.map(attempt, paths)
            us.cli("region", "remove", "eu", "--force")
            self.assertEqual([a.status for a in first], [504, 201])
        self.all.proxy.tell("heal")
        eventually(lambda: eu.ask("GET", "config/plain").status == 421)
        eu.cli("region", "rejoin")
        self.all.settle()
        self.assertIn("lost a conflict", attempt(paths[0]).json["detail"])
        self.assertEqual(attempt(paths[1]).json["code"], "region_repeated")
        self.assertEqual([us.ask("GET", p).status for p in paths], [404, 404])
        # Only eu has these writes now.
        self.assertEqual(us.get("regions/eu:what-if-lost")["conflicts"], 2)
        self.assertRegex(us.cli("region", "what-if-lost", "eu"),
                         r"(?s)default/plain.*conflicts that only eu has: 2")
        with self.all.without(eu):
            self.assertIn("are not counted", us.cli("region", "what-if-lost", "eu"))
            self.assertIn("no answer from", us.cli("region", "restore-all", "eu", status=1))

    def test_one_key_is_linearizable_while_links_are_cut(self):
        """Numbers are written in turn through all regions; no read may go back."""
        regions = self.regions(eu=1, us=1, ap=1)
        regions[0].do("PUT", self.KEY, "0")
        known, stale, stop = [0], [], threading.Event()

        def read(r):
            while not stop.wait(0.02):
                least, answer = max(known), r.ask("GET", self.KEY)
                if answer.status == 200:
                    (known if int(answer.body) >= least else stale).append(int(answer.body))
        readers = [threading.Thread(target=read, args=[r]) for r in regions]
        self.addCleanup(stop.set)
        for t in readers:
            t.start()
        for number in range(1, 61):
            away = regions[number // 10 % 3]
            others = [r for r in regions if r is not away]
            if number % 10 == 0:
                self.all.proxy.tell("heal")
                for r in others[:1 + number // 10 % 2]:
                    self.cut(away, r)
            eventually(lambda: others[number % 2].ask("PUT", self.KEY, str(number)).status < 300)
            known.append(number)
            count = len(known)
            eventually(lambda: stale or len(known) > count, "a read follows the write")
        stop.set()
        for t in readers:
            t.join()
        self.assertEqual(stale, [])
        self.assertGreater(len(known), 100)


@pytest.mark.check
class Clocks(Regions):
    def regions(self, *args, faked=1, **sizes):
        """The members of the first `faked` regions get clocks that set_clock moves."""
        library, = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        members = [m for r in self.clusters(*args, **sizes)[:faked] for m in r.members]
        for m in members:
            m.kill()
            self.set_clock(m, 0)
            words = ["env", "LD_PRELOAD=" + library, "FAKETIME_DONT_FAKE_MONOTONIC=1",
                     "FAKETIME_NO_CACHE=1", "FAKETIME_TIMESTAMP_FILE=%s/clock" % m.folder]
            # The sanitizer's runtime otherwise insists on being the first library.
            words.append("ASAN_OPTIONS=verify_asan_link_order=0:" + os.getenv("ASAN_OPTIONS", ""))
            m.command = (words + m.command()).copy
            m.start()
        return self.join()

    @staticmethod
    def set_clock(member, seconds):
        with open(member.folder + "/clock.new", "w") as f:
            f.write("%+g\n" % seconds)
        os.rename(f.name, member.folder + "/clock")

    def write_ahead(self, seconds):
        eu, us = self.regions(eu=1, us=1)
        self.set_clock(eu.door, seconds)
        put(eu, "ahead")
        self.set_clock(eu.door, 0)
        self.assertRegex(alarm(us, "clock_ahead"), r"\d+ s ahead.*accept-clock.*restamp")
        self.assertEqual(shared(us.door), {})
        return eu, us

    def test_a_rotated_key_stays_revoked_when_the_clock_is_corrected(self):
        eu, _ = self.regions(eu=1, us=1)
        eu.cli("service-account", "set", "ci")
        eu.cli("service-account", "key", "add", "ci")
        self.set_clock(eu.door, 3600)
        eu.do("POST", "service-accounts/ci?action=rotate", {})
        self.set_clock(eu.door, 0)
        self.assertEqual(len(eu.get("service-accounts/ci")["keys"]), 1)

    def test_a_deleted_secret_stays_deleted_when_the_clock_is_corrected(self):
        eu, us = self.regions(eu=1, us=1)
        eu.do("PUT", "secrets/db", dict(data=dict(password="one")))
        self.set_clock(eu.door, 3600)
        eu.do("DELETE", "secrets/db")
        self.set_clock(eu.door, 0)
        self.assertEqual(eu.ask("GET", "secrets/db").status, 404)
        eu.do("PUT", "secrets/db", dict(data=dict(password="two")))
        eu.cli("region", "restamp")
        self.all.settle()
        self.assertEqual(us.ask("GET", "secrets/db?version=1").status, 404)
        eu.do("POST", "secrets/db?action=undelete&versions=1")
        self.assertEqual(eu.get("secrets/db?version=1")["data"], dict(password="one"))

    def test_the_old_homes_deletion_holds_although_its_clock_was_ahead(self):
        eu, us = self.regions(eu=1, us=1)
        eu.do("PUT", "secrets/db", dict(data=dict(password="one")))
        self.all.settle()
        with self.all.without(eu):
            self.set_clock(eu.door, 3600)
            eu.do("DELETE", "secrets/db")
            self.set_clock(eu.door, 0)
            us.cli("region", "home", "confman/", "us", "--force")
            us.do("PUT", "secrets/db", dict(data=dict(password="two")))
            self.all.proxy.tell("heal")
            alarm(us, "clock_ahead")
            eu.cli("region", "restamp")
        for r in eu, us:
            self.assertEqual(r.ask("GET", "secrets/db?version=1").status, 404)
            self.assertEqual(r.get("secrets/db")["data"], dict(password="two"))

    def test_a_restore_does_not_turn_a_deletion_into_a_scheduled_one(self):
        eu, us = self.regions(faked=0, eu=1, us=1)
        eu.do("POST", "secrets/db?action=configure", dict(delete_after_s=3600))
        eu.do("PUT", "secrets/db", dict(data=dict(password="one")))
        self.all.settle()
        with self.all.without(eu):
            eu.do("PUT", "secrets/db", dict(data=dict(password="two")))
            us.cli("region", "home", "confman/", "us", "--force")
            us.do("DELETE", "secrets/db")
        conflict, = us.get("conflicts")["items"]
        self.assertIn("deleted version", us.cli("region", "restore", conflict["id"], status=1))

    def test_a_clock_that_is_ahead_does_not_expire_logouts(self):
        eu, = self.regions("--auth-token-ttl=1", eu=1)
        eu.cli("put", "confman/revoked/" + "a" * 64, str(int(time.time() + 3600) * 1000))
        eu.door.kill()
        self.set_clock(eu.door, 7200)
        eu.door.start().wait_ready(PATIENCE)
        eu.cli("put", "confman/revoked/b", "1")
        eventually(lambda: not eu.count("confman/revoked/b"))
        self.assertEqual(eu.count("confman/revoked/"), 1)

    @pytest.mark.check
    def test_a_clock_that_is_ahead_keeps_new_logouts_and_revoked_certificates(self) -> None:
        eu, = self.regions(eu=1)
        eu.do("POST", "mesh/init", dict(domain="example.org"))
        eu.cli("mesh", "revoke", "a" * 32)
        eu.door.kill()
        self.set_clock(eu.door, 40 * 86400)
        eu.door.start().wait_ready(PATIENCE)
        eu.cli("put", "confman/revoked/" + "a" * 64, str(int(time.time() + 300) * 1000))
        for count, letter in enumerate("bcde", 2):  # Each waits for another periodic scan.
            eu.cli("put", "confman/revoked/signout:" + letter, "1")
            eventually(lambda: not eu.count("confman/revoked/signout:"))
            eu.cli("mesh", "revoke", letter * 32)
            self.assertEqual(eu.get("mesh")["authority"]["revoked"], count)
        self.assertEqual((eu.count("confman/mesh/revoked/"), eu.count("confman/revoked/")), (5, 1))

    @pytest.mark.soak
    def test_a_revocation_that_arrives_during_a_restamp_wins(self):
        eu, us = self.regions(eu=1, us=1)

        def vault(region, method, path, body=None):
            a = request(region.vault, method, "/v1/" + path, body)
            self.assertLess(a.status, 300, a)

        eventually(lambda: all(r.get("regions")["upgraded"] for r in (eu, us)))
        vault(eu, "POST", "auth/approle/role/app", {})
        eu.cli("region", "home", "confman/", "us")
        self.all.settle()
        with ThreadPoolExecutor() as pool, self.all.without(eu):
            eu.cli("region", "home", "confman/", "eu", "--force")
            vault(us, "DELETE", "auth/approle/role/app")
            self.set_clock(eu.door, 3600)
            vault(eu, "POST", "auth/approle/role/app/secret-id", {})
            self.set_clock(eu.door, 0)
            restamp = pool.submit(eu.cli, "region", "restamp", status=1)
            eventually(lambda: restamp.done() or eu.ask("PUT", "keys/r/k", "v").status == 503)
            self.all.proxy.tell("heal")
            # A restamping home holds revocations back, so it cannot catch up.
            self.assertIn("cancelled and changed nothing", restamp.result())
            eventually(lambda: not eu.count("confman/vault/secret-id/"))
            eu.cli("region", "restamp")
        self.assertEqual(eu.count("confman/vault/secret-id/"), 0)

    def test_waiting(self):
        self.write_ahead(10)
        self.assertEqual(set(self.equal()), {"ahead"})

    def test_accepting(self):
        _, us = self.write_ahead(3600)
        us.cli("region", "accept-clock")
        us.sees("r/ahead", "v")
        put(us, "ahead", "later")
        self.assertEqual(self.equal(), {"ahead": "later"})

    def test_restamping_is_refused_after_all_clocks_were_ahead(self):
        eu, us = self.regions(faked=2, eu=1, us=1)
        for seconds, value in (3600, "ahead"), (0, "back"):
            self.equal()
            for r in eu, us:
                self.set_clock(r.door, seconds)
            eventually(lambda: eu.ask("PUT", "keys/r/k", value).status < 300)
        alarm(us, "clock_ahead")
        self.assertIn("accept-clock", eu.cli("region", "restamp", status=1))
        us.cli("region", "accept-clock")
        self.assertEqual(self.equal(), {"k": "back"})

    def test_restamping(self):
        eu, us = self.write_ahead(3600)
        self.set_clock(eu.door, 3600)
        self.assertIn("still ahead of the clock in us", eu.cli("region", "restamp", status=1))
        self.set_clock(eu.door, 0)
        put(eu, "both", "earlier")
        put(us, "both", "later")
        eu.cli("region", "restamp")
        self.assertEqual(self.equal(), {"ahead": "v", "both": "later"})
        self.assertEqual([c["lost"]["region"] for c in eu.get("conflicts")["items"]], ["eu"])
        eventually(lambda: {a["kind"] for a in us.get("regions")["alarms"]} <= {"health"})

    @pytest.mark.check
    def test_restamping_with_a_prefix_that_no_other_region_has(self) -> None:
        eu, us, ap = self.regions(eu=1, us=1, ap=1)
        eu.cli("region", "share", "pair/", "replicated", "eu", "ap")
        eventually(lambda: ap.ask("PUT", "keys/pair/k", "old").status < 300)
        eu.sees("pair/k", "old")
        eu.cli("region", "remove", "ap")
        self.set_clock(eu.door, 3600)
        for key in "r/ahead", "pair/k":
            eventually(lambda: eu.ask("PUT", "keys/" + key, "v").status < 300)
        self.set_clock(eu.door, 0)
        alarm(us, "clock_ahead")
        eu.cli("region", "restamp")
        us.sees("r/ahead", "v")
        eu.cli("region", "share", "pair/", "replicated", "eu", "us")
        us.sees("pair/k", "v")

    def test_quorum_writes_stay_in_order_whichever_way_a_clock_is_wrong(self):
        eu, us, ap = self.regions(eu=1, us=1, ap=1)
        self.cut(eu, ap)
        for seconds in -0.7, 0.7:
            self.set_clock(eu.door, seconds)
            for i, r in enumerate([eu, ap] * 3):
                r.do("PUT", Quorum.KEY, str(i))
                self.assertEqual(us.get(Quorum.KEY), i)

    def test_an_outvoted_leader_refuses_shared_writes(self):
        eu, _, _ = self.regions(eu=1, us=1, ap=1)
        self.set_clock(eu.door, 3600)
        alarm(eu, "clock_skew")
        self.assertEqual(eu.ask("PUT", "keys/r/no", "v").json["code"].lower(), "region_clock_skew")
        eu.do("PUT", "keys/local", "v")
        self.set_clock(eu.door, 0)
        put(eu, "yes")
        self.assertEqual(set(self.equal()), {"yes"})

    def test_an_outvoted_leader_hands_over_and_its_clock_stamps_nothing(self):
        eu, us = self.regions(eu=3, us=1)
        eu.door = leader(eu)
        self.set_clock(eu.door, 3600)
        eventually(lambda: leader(eu) is not eu.door, "another member leads")
        self.assertIn("clock is wrong", eu.door.log())
        put(eu, "through-the-follower")
        self.assertEqual(len(self.equal()), 1)
