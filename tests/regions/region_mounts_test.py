"""The Vault mount table keeps its invariants (src/core/mount/mount.h) after two homes have changed
it. MOUNT_SEEDS=7,20-29 selects the random runs of the soak test."""
import base64
import contextlib
import dataclasses
import itertools
import json
import os
import random
import re
import unittest

import pytest

from lib.node import confman_only
from lib.region_secrets import TEXT, vault
from lib.regions import Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]
FIXED = ("system", "cubbyhole", "token")
AUTH_TYPES = ("userpass", "approle")
BOOKKEEPING = ("confman/vault/mounts", "confman/vault/store/")


def call(region, path, method="POST", **body):
    a = vault(region, path, method, **body)
    assert a.status < 300, (region.name, method, path, a)
    return a.json if a.body else None


def route(path):
    return "sys/" + path if path.startswith("auth/") else "sys/mounts/" + path


def enable(region, path, kind):
    return vault(region, route(path), type="kv-v2" if kind == "kv" else kind)


def move(region, source, target):
    return vault(region, "sys/remount", **{"from": source, "to": target})


def mounts(region):
    """Returns the descriptions of all mounts that can be disabled, by path."""
    found = {prefix + path[:-1]: m
             for prefix, listing in (("", "sys/mounts"), ("auth/", "sys/auth"))
             for path, m in call(region, listing, "GET")["data"].items()}
    return {path: m for path, m in found.items() if m["type"] not in FIXED and path != "secret"}


def is_displaced(path):
    return "displaced:" in path


def record(region, path):
    key = base64.b64encode(b"confman/mount/%s/" % path.encode()).decode()
    found = request(region.door.port, "POST", "/v3/kv/range", dict(key=key)).json.get("kvs")
    return json.loads(base64.b64decode(found[0]["value"])) if found else None


def store_of(region, path, kind):
    if is_displaced(path):
        return path.split("displaced:%s:" % kind)[1]
    stored = record(region, path)
    return stored["store"] if stored and stored["type"] == kind else path.replace("/", ":")


@dataclasses.dataclass
class Item:
    """An acknowledged secret, ciphertext, user or AppRole."""
    name: str
    kind: str
    store: str = ""
    ciphertext: str = ""

    def write(self, region, path):
        if self.kind == "kv":
            call(region, "%s/data/%s" % (path, self.name), data=dict(v=self.name))
        elif self.kind == "transit":
            a = call(region, "%s/encrypt/%s" % (path, self.name), plaintext=TEXT)
            self.ciphertext = a["data"]["ciphertext"]
        elif self.kind == "userpass":
            call(region, "%s/users/%s" % (path, self.name), password="pw")
        else:
            call(region, "%s/role/%s" % (path, self.name))
        self.store = store_of(region, path, self.kind)
        return self

    def is_at(self, region, path):
        if self.kind == "kv":
            a = vault(region, "%s/data/%s" % (path, self.name), "GET")
            return a.status == 200 and a.json["data"]["data"] == dict(v=self.name)
        if self.kind == "transit":
            a = vault(region, "%s/decrypt/%s" % (path, self.name), ciphertext=self.ciphertext)
            return a.status == 200 and a.json["data"]["plaintext"] == TEXT
        folder = "users" if self.kind == "userpass" else "role"
        return vault(region, "%s/%s/%s" % (path, folder, self.name), "GET").status == 200


class Homes(unittest.TestCase):
    """eu is the old home, and us the new one."""

    @classmethod
    def setUpClass(cls):
        cls.all = Federation(eu=1, us=1)
        cls.addClassCleanup(cls.all.close)
        cls.eu, cls.us = cls.all.join()
        eventually(lambda: all(r.get("regions")["upgraded"] for r in cls.all.regions))
        call(cls.eu, "secret/data/first", data=dict(v=1))   # both homes get the same root key

    def setUp(self):
        self.all.settle()
        if self.us.ask("POST", "regions:home", dict(prefix="confman/", region="eu")).status == 200:
            self.all.settle()
        for c in self.conflicts():
            self.us.do("DELETE", "conflicts/%s?region=*" % c["id"])
        while mounts(self.eu):
            call(self.eu, route(min(mounts(self.eu))), "DELETE")

    def conflicts(self):
        return self.us.get("conflicts?region=*&limit=1000")["items"]

    @contextlib.contextmanager
    def two_homes(self, expel=False):
        self.all.settle()
        with self.all.without(self.eu):
            self.us.cli("region", "home", "confman/", "us", "--force")
            yield
            if expel:
                self.us.cli("region", "remove", "eu", "--force")
                self.all.proxy.tell("heal")
                eventually(lambda: any(a["kind"] == "removed"
                                       for a in self.eu.get("regions")["alarms"]))
                self.eu.cli("region", "rejoin")

    def restore_all(self, force):
        """Restores what `region restore-all` would, and accepts refusals."""
        for c in self.conflicts():
            if c["why"] in ("moved", "expelled"):
                a = self.us.ask("POST", "conflicts/%s:restore?region=*&force=%s"
                                % (c["id"], str(force).lower()))
                self.assertIn(a.status, (200, 412), (c, a))
        self.all.settle()


class Run:
    """Random mount operations in both homes, and then the checks."""

    def __init__(self, homes, seed):
        self.homes, self.eu, self.us = homes, homes.eu, homes.us
        self.random = random.Random(seed)
        self.names = ("n%d-%d" % (seed, n) for n in itertools.count())
        self.paths = ["s%d%s" % (seed, p) for p in ("a", "b", "c", "a/x", "a/y")]
        self.items = []
        self.disabled = set()   # the stores that either home disabled during the split
        self.claimed = {}       # the paths that the new home gave to stores during the split
        self.split = False
        self.expel = self.random.random() < 0.25

    def enable(self, region, _):
        kind = self.random.choice(("kv", "kv", "transit") + AUTH_TYPES)
        path = self.pick_path(kind)
        if self.accepted(region, "enable", path, kind, answer=enable(region, path, kind)):
            self.claim(region, path, kind)
            self.write(region, (path, kind))

    def write_built_in(self, region, _):
        path, kind = self.random.choice([(self.paths[0], "kv"), (self.paths[1], "kv"),
                                         ("transit", "transit"), ("auth/approle", "approle")])
        found = vault(region, "sys/internal/ui/mounts/" + path, "GET")
        if found.status == 200 and found.json["data"]["type"] == kind:
            self.write(region, (path, kind))

    def write(self, region, mount):
        self.items.append((region if self.split else None,
                           Item(next(self.names), mount[1]).write(region, mount[0])))
        print(region.name, "write", mount[0], self.items[-1][1])

    def move(self, region, mount):
        target = self.pick_path(mount[1])
        if self.accepted(region, "move", mount[0], target, answer=move(region, mount[0], target)):
            self.claim(region, target, mount[1])

    def tune(self, region, mount):
        a = vault(region, route(mount[0]) + "/tune", description=next(self.names))
        if self.accepted(region, "tune", mount[0], answer=a):
            self.claim(region, *mount)

    def disable(self, region, mount):
        store = store_of(region, *mount)
        print(region.name, "disable", mount[0])
        call(region, route(mount[0]), "DELETE")
        self.items = [(r, x) for r, x in self.items if x.store != store or r not in (None, region)]
        if self.split:
            self.disabled.add(store)

    def pick_path(self, kind):
        if kind in AUTH_TYPES:
            return "auth/" + self.random.choice(self.paths + ["approle"])
        return self.random.choice(self.paths + ["transit"])

    def accepted(self, region, *what, answer):
        assert answer.status in (200, 204, 400), (what, answer)
        if answer.status < 300:
            print(region.name, *what)
        return answer.status < 300

    def claim(self, region, path, kind):
        if self.split and region is self.us:
            self.claimed[store_of(region, path, kind)] = path, kind

    def step(self, region):
        table = mounts(region)
        assert not any(map(is_displaced, table)), table
        operations = [self.enable] * 3 + [self.write_built_in]
        if table:
            operations += [self.move] * 4 + [self.tune, self.write] * 2 + [self.disable]
        mount = self.random.choice(sorted((p, m["type"]) for p, m in table.items()) or [None])
        self.random.choice(operations)(region, mount)

    def check_table(self):
        """Returns the live mounts."""
        self.homes.all.settle()
        table = mounts(self.us)
        assert table == mounts(self.eu)
        stores = [(store_of(self.us, p, m["type"]), m["type"]) for p, m in table.items()]
        assert len(set(stores)) == len(stores), table
        assert len({m["accessor"] for m in table.values()}) == len(table), table
        live = {p: s for p, s in zip(table, stores) if not is_displaced(p)}
        recorded = [p for p in live if (record(self.us, p) or {}).get("store") == live[p][0]]
        assert not [(a, b) for a in recorded for b in live if b.startswith(a + "/")], live
        return live

    def check_data(self):
        """Moves the displaced mounts, and returns the readable items with their paths."""
        before, table = self.check_table(), mounts(self.us)
        for path in filter(is_displaced, table):
            prefix = "auth/" if path.startswith("auth/") else ""
            a = move(self.us, path, prefix + next(self.names))
            if other := re.search(r"shares its storage with (.+)/;", a.text):
                assert move(self.us, other[1], next(self.names)).status == 200
                a = move(self.us, path, next(self.names))
            assert a.status == 200 or b"shares its roles" in a.body, (path, a)
        live = self.check_table()
        assert set(before.values()) <= set(live.values()), (before, live)
        in_conflict = {c["key"].split("/")[-1] for c in self.homes.conflicts()}
        readable = []
        for region, item in self.items:
            # Auth methods that share a store also share their users and roles.
            places = [(dataclasses.replace(item, kind=kind), p) for p, (store, kind) in live.items()
                      if store == item.store and (kind == item.kind or kind in AUTH_TYPES)]
            found = [(x, p) for x, p in places if x.is_at(self.eu, p)]
            if found:
                readable.append(found[0])
            elif (item.store, item.kind) == ("transit", "kv") and self.expel:
                # Until its record is restored, only confman's own API serves this namespace.
                a = self.us.ask("GET", "secrets/%s?namespace=transit" % item.name)
                assert a.status == 200 or item.name in in_conflict, item
            else:
                excused = item.store in self.disabled or (self.expel and region is self.eu)
                assert excused and item.name in in_conflict, (item, live, in_conflict)
        return readable

    def play(self):
        for _ in range(self.random.randint(0, 6)):
            self.step(self.eu)
        with self.homes.two_homes(self.expel):
            print("split; expel:", self.expel)
            self.split = True
            for _ in range(self.random.randint(6, 20)):
                self.step(self.random.choice((self.eu, self.us)))
        live = self.check_table()
        for store, (path, kind) in self.claimed.items():
            assert store in self.disabled or live.get(path) == (store, kind), (path, store, live)
        keys = [c["key"] for c in self.homes.conflicts()]
        assert not [k for k in keys if k.startswith(BOOKKEEPING)]
        if self.random.random() < 0.6:
            force = self.random.random() < 0.3
            print("restore all; force:", force)
            self.homes.restore_all(force)
            after = self.check_table()
            assert live.items() <= after.items(), (live, after)
        readable = self.check_data()
        paths = sorted(mounts(self.us))
        self.random.shuffle(paths)
        for path in paths:
            print("disable", path)
            call(self.us, route(path), "DELETE")
            readable = [(item, p) for item, p in readable if p != path]
            assert not [x for x, p in readable if not x.is_at(self.us, p)]
        assert not self.check_table()


@confman_only
class TwoHomes(Homes):
    def test_the_new_home_keeps_its_paths(self):
        eu, us = self.eu, self.us

        def add(region, path, kind):
            self.assertEqual(enable(region, path, kind).status, 204)
            return Item(region.name + "-" + kind, kind).write(region, path)

        twice, tuned = add(eu, "app", "kv"), add(eu, "auth/staff", "userpass")
        with self.two_homes():
            for region, source, target in ((eu, "app", "app-old"), (us, "app", "app-new"),
                                           (eu, "auth/staff", "auth/people")):
                self.assertEqual(move(region, source, target).status, 200)
            call(us, "sys/auth/staff/tune", description="tuned")
            above, below = add(eu, "team", "kv"), add(us, "team/t", "transit")
            secret, text = add(eu, "pay", "kv"), add(us, "pay", "transit")
        table = mounts(eu)
        self.assertEqual(set(table), {"app-new", "auth/staff", "team/t", "pay", "displaced:kv:team",
                                      "displaced:kv:pay"})
        self.assertEqual(table["app-new"]["confman_lost_paths"], ["app-old/"])
        self.assertEqual({c["key"] for c in self.conflicts()},
                         {"confman/mount/pay/", "confman/mount/auth/staff/"})
        for more in ((), ("--force",)):
            self.assertIn("would displace the mount pay/",
                          us.cli("region", "restore-all", "eu", *more, status=1))
        self.assertEqual(mounts(us), table)

        self.assertIn(b"displaced:kv:team", enable(us, "team/u", "kv").body)
        self.assertEqual(vault(us, "displaced:kv:pay/data/x", data=dict(v=1)).status, 404)
        for name in ("team", "pay"):
            self.assertEqual(move(us, "displaced:kv:" + name, name + "2").status, 200)
        for path in ("app-old", "auth/people"):
            call(us, route(path), "DELETE")
        for item, path in ((twice, "app-new"), (tuned, "auth/staff"), (above, "team2"),
                           (below, "team/t"), (secret, "pay2"), (text, "pay")):
            self.assertTrue(item.is_at(us, path), path)
        call(us, "sys/mounts/pay2", "DELETE")
        self.assertTrue(text.is_at(us, "pay"))

    def test_tuning_a_built_in_mount_displaces_nothing(self):
        self.assertEqual(enable(self.eu, "top/below", "kv").status, 204)
        call(self.eu, "top/data/x", data=dict(v=1))
        self.assertEqual(vault(self.eu, "sys/mounts/top/tune", description="x").status, 400)

    def test_a_reviewer_token_is_no_transit_mount(self):
        path = "auth/" + "k" * 70
        call(self.eu, "sys/" + path, type="kubernetes")
        call(self.eu, path + "/config", kubernetes_host="https://127.0.0.1:1",
             token_reviewer_jwt="token")
        self.assertNotIn(b"displaced:", vault(self.eu, "sys/mounts", "GET").body)

    def test_random_operations(self):
        Run(self, 0).play()

    def test_moving_a_displaced_mount_hides_no_built_in_one(self):
        Run(self, 707200).play()


@confman_only
@pytest.mark.soak
class Soak(Homes):
    def test_random_operations(self):
        first = random.randrange(10 ** 6)
        for part in os.environ.get("MOUNT_SEEDS", "%d-%d" % (first, first + 39)).split(","):
            ends = [int(n) for n in part.split("-")]
            for seed in range(ends[0], ends[-1] + 1):
                print("MOUNT_SEEDS=%d" % seed)
                if seed % 10 == 0:   # stays below the limit on mass deletions
                    self.all.close()
                    self.setUpClass()
                self.setUp()
                Run(self, seed).play()
