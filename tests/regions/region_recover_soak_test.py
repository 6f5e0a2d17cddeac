"""Random losses and splits of three regions, repaired with `region failover` and `region recover`.

After each recovery every stop holds, the counters are exact, and every acknowledged write is
present, in a draft or in a conflict. A rollout finishes during each outage, and afterwards a
rollback to a time inside it restores what the new home served then. RECOVER_SEED and RECOVER_ROUNDS
choose the run, and RECOVER_FENCED=1 keeps the default of fencing."""
import collections
import datetime
import json
import os
import random
import re
import subprocess
import time

import pytest

from lib.fleet import QUICK, Program
from lib.node import confman_bin
from lib.regions import Federation, eventually, now

pytestmark = [pytest.mark.cluster, pytest.mark.soak, pytest.mark.timeout(7200)]

FAULTS = ("cut", "crash", "removal", "split")


def succeeds(region, *words):
    return subprocess.run([confman_bin(), *words, "--endpoint", region.door.endpoint,
                           "--timeout", "30"], capture_output=True).returncode == 0


def set_flag(region, name, note):
    value = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on",
                 metadata=dict(note=note))
    return region.ask("POST", "txn", dict(changes=[dict(kind="flag", key=name, value=value)]))


def schedule(region, draft, seconds):
    at = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=seconds)
    return region.ask("POST", draft + ":schedule", dict(at=at.strftime("%Y-%m-%dT%H:%M:%S.%fZ")))


class Round:
    """One fault, with its own flags, drafts, rollouts and keys."""

    def __init__(self, world, number):
        self.world, self.random, self.regions = world, world.random, world.federation.regions
        self.names = [f"r{number}x{i}" for i in range(3)]
        home = world.home()
        self.drafts, self.rollouts = {}, {}
        self.stops, self.writes, self.secrets, self.log = set(), {}, [], []
        for name in self.names:
            assert set_flag(home, name, "first").status == 200
            for kind in "draft", "rollout":
                home.do("PUT", f"config/{name}/{kind}", dict(value="old"))
            self.drafts[name] = "drafts/%d" % home.do("POST", "drafts", dict(
                changes=[dict(key=name + "/draft", value="new")])).json["id"]
            assert schedule(home, self.drafts[name], 3600).status < 300
            self.rollouts[name] = "rollouts/%d" % home.do("POST", "rollouts", dict(
                changes=[dict(key=name + "/rollout", value="new")], bake_s=600,
                waves=[{}])).json["id"]
        self.put_secret(home, self.names[0])
        self.timed, self.moments = f"r{number}t/", []
        for name in "abc":
            self.put_timed(home, name)
        world.federation.settle()

    def stopped(self, acknowledged, kind, name):
        if acknowledged:
            self.stops.add((kind, name))

    def disable_flag(self, region, name):
        self.stopped(succeeds(region, "flag", "disable", name), "flag", name)

    def wrote(self, acknowledged, region, kind, name, value):
        """A region's later write of a key replaces its earlier one."""
        if acknowledged:
            self.writes[region, kind, name] = value
            self.world.counts["acknowledged writes"] += 1

    def edit_flag(self, region, name):
        if self.is_on(region, name):
            note = self.world.unique()
            self.wrote(set_flag(region, name, note).status < 300, region, "flag", name, note)

    def enable_flag(self, region, name):
        if not self.is_on(region, name) and succeeds(region, "flag", "enable", name):
            self.stops.discard(("flag", name))
            self.world.counts["flags enabled"] += 1

    def cancel_draft(self, region, name):
        self.stopped(succeeds(region, "draft", "cancel", self.drafts[name][7:]), "draft", name)

    def reject_draft(self, region, name):
        self.stopped(succeeds(region, "draft", "reject", self.drafts[name][7:]), "draft", name)

    def publish_draft(self, region, name):
        draft = self.drafts[name]
        if region.get(draft)["state"] == "scheduled" and schedule(region, draft, 0.5).status < 300:
            self.finish(lambda: region.get(draft)["state"] != "scheduled")
            self.wrote(region.get(draft)["state"] == "published", region, "draft", name, "new")

    def abort_rollout(self, region, name):
        answer = region.ask("POST", self.rollouts[name] + ":abort", {})
        self.stopped(answer.status < 300, "rollout", name)

    def finish_rollout(self, region, name):
        rollout = self.rollouts[name]
        self.finish(lambda: region.ask("POST", rollout + ":next", {}).status >= 300)
        self.wrote(region.get(rollout)["state"] == "done", region, "rollout", name, "new")

    def finish(self, is_over):
        """A home that cannot write never finishes, which is no fault."""
        deadline = time.monotonic() + 3
        while not is_over() and time.monotonic() < deadline:
            time.sleep(0.05)

    def put_config(self, region, name):
        value = self.world.unique()
        answer = region.ask("PUT", f"config/{name}/value", dict(value=value))
        self.wrote(answer.status < 300, region, "value", name, value)

    def put_secret(self, region, name):
        path = f"{name}/{self.world.unique()}"
        if succeeds(region, "secret", "put", path, "password=" + path):
            self.secrets.append(path)
            self.world.counts["acknowledged writes"] += 1

    def rotate_secrets(self, region, _):
        self.world.counts["key rotations"] += succeeds(region, "secret", "rotate")

    def put_timed(self, region, name):
        region.ask("PUT", f"config/{self.timed}{name}", dict(value=self.world.unique()))

    def read_timed(self, region):
        return {c["key"]: c["value"] for c in region.get("config?prefix=" + self.timed)["items"]}

    def outlast(self, home, old_homes):
        """Finishes a rollout in the new home, and notes what it serves between the writes."""
        self.moments.append((now(), self.read_timed(home)))
        value = self.world.unique()
        rollout = "rollouts/%d" % home.do("POST", "rollouts", dict(
            changes=[dict(key=self.timed + "a", value=value)], bake_s=0)).json["id"]
        eventually(lambda: home.get(rollout)["state"] == "done", rollout + " is done")
        assert self.read_timed(home)[self.timed + "a"] == value
        self.world.counts["rollouts finished in an outage"] += 1
        for _ in range(3):
            self.moments.append((now(), self.read_timed(home)))
            self.put_timed(self.random.choice([home, *old_homes]), self.random.choice("abcd"))

    def check_rollbacks(self, home):
        for at, served in self.random.sample(self.moments, 2):
            home.cli("rollback", at, self.timed, "--prefix")
            assert self.read_timed(home) == served, at
            self.world.counts["rollbacks into an outage"] += 1

    def work(self, homes, counting):
        """Writes in each of the homes, and counts in the other regions too."""
        actions = [self.disable_flag, self.edit_flag, self.cancel_draft, self.reject_draft,
                   self.publish_draft, self.publish_draft, self.abort_rollout, self.finish_rollout,
                   self.finish_rollout, self.put_config, self.put_config, self.put_secret,
                   self.rotate_secrets, self.disable_flag, self.edit_flag, self.enable_flag]
        for _ in range(12 * len(homes)):
            action, home, name = map(self.random.choice, (actions, homes, self.names))
            self.log.append(f"{home.name}: {action.__name__} {name}")
            action(home, name)
            self.world.count(self.random.choice(counting))

    def is_on(self, region, name):
        return "true" in region.cli("flag", "eval", name).split()[:2]

    def holds(self, region, kind, name):
        if kind == "flag":
            return not self.is_on(region, name)
        states = ("open", "rejected") if kind == "draft" else ("undone",)
        path = (self.drafts if kind == "draft" else self.rollouts)[name]
        return region.get(path)["state"] in states and region.get(
            f"config/{name}/{kind}?stable=true")["value"] == "old"

    def read(self, region, kind, name):
        path = f"flags/{name}" if kind == "flag" else f"config/{name}/{kind}?stable=true"
        return region.ask("GET", path).json.get("definition" if kind == "flag" else "value")

    def check_writes(self, home, conflicts):
        drafts = [home.get(f"drafts/{d['id']}") for d in home.get("drafts?limit=1000")["items"]
                  if d["title"].startswith("Lost in")]
        self.world.counts["recovered drafts"] += len(drafts)
        for (_, kind, name), value in self.writes.items():
            if kind != "flag" and (kind, name) in self.stops:
                continue
            key = name if kind == "flag" else f"{name}/{kind}"
            present = self.read(home, kind, name)
            eventually(lambda: all(self.read(r, kind, name) == present for r in self.regions))
            places = dict(
                present=[present],
                drafted=[c.get("value") for d in drafts for c in d["changes"] if c["key"] == key],
                conflict=[c.get("value") for c in conflicts if c["key"].endswith("/" + key)])
            found = [place for place in places if f'"{value}"' in json.dumps(places[place])]
            assert found, (kind, name, value, places)
            self.world.counts["writes " + found[0]] += 1

    def check_secrets(self, home, conflicts):
        """A secret in a conflict counts only if it can be restored and decrypted."""
        for path in self.secrets:
            present = succeeds(home, "secret", "get", path)
            if not present:
                lost = [c for c in conflicts if c["key"].endswith("/" + path)]
                assert lost, path
                home.cli("region", "restore", lost[-1]["id"], "--force")
            for region in self.regions:
                eventually(lambda: succeeds(region, "secret", "get", path), path + " is readable")
                assert path in region.cli("secret", "get", path, "--field", "password")
            self.world.counts["secrets " + ("present" if present else "conflict")] += 1

    def check(self):
        home, counts = self.world.home(), self.world.counts
        conflicts = home.get("conflicts?region=*&limit=1000")["items"]
        assert not [c for c in conflicts if c.get("internal")]
        for region in self.regions:
            for kind, name in self.stops:
                eventually(lambda: self.holds(region, kind, name), f"{kind} {name} is stopped")
            for key, total in self.world.totals.items():
                assert region.ask("GET", "keys/" + key).body == b"%d" % total, (region.name, key)
        counts.update(kind + " stops" for kind, _ in self.stops)
        counts["conflicts left"] += len({c["id"] for c in conflicts} - self.world.conflicts)
        self.world.conflicts |= {c["id"] for c in conflicts}
        self.check_writes(home, conflicts)
        self.check_secrets(home, conflicts)
        self.check_rollbacks(home)
        for name in self.names:
            home.ask("POST", self.rollouts[name] + ":abort", {})
        for draft in home.get("drafts?limit=1000")["items"]:
            home.ask("DELETE", f"drafts/{draft['id']}")


class World:
    def __init__(self, federation, seed):
        self.federation, self.random = federation, random.Random(seed)
        self.counts, self.totals, self.serial = collections.Counter(), collections.Counter(), 0
        self.conflicts = set()

    def unique(self):
        self.serial += 1
        return f"v{self.serial}"

    def home(self):
        prefixes = self.federation.regions[0].get("regions")["prefixes"]
        name, = (p["home"] for p in prefixes if p["prefix"] == "confman/")
        return next(r for r in self.federation.regions if r.name == name)

    def count(self, region):
        key, amount = self.random.choice(["n/a", "n/b"]), self.random.randint(1, 100)
        status = region.ask("PUT", "keys/" + key, '{"add": %d}' % amount).status
        assert status != 504
        if status < 300:
            self.totals[key] += amount
            self.counts["increments"] += 1

    def play(self, number):
        fault, one = self.random.choice(FAULTS), Round(self, number)
        lost, proxy = self.home(), self.federation.proxy
        rest = [r for r in self.federation.regions if r is not lost]
        self.random.shuffle(rest)
        print(f"round {number}: {fault} of {lost.name}, to {rest[0].name}", flush=True)
        self.counts[fault] += 1
        for other in rest:
            proxy.tell("cut", lost.door.number, other.door.number)
            proxy.tell("cut", other.door.number, lost.door.number)
        one.put_timed(lost, self.random.choice("bcd"))
        if fault == "crash":
            one.work([lost], [lost])
            lost.door.kill()
        rest[0].cli("region", "failover", rest[0].name)
        if fault in ("removal", "split"):
            rest[0].cli("region", "remove", lost.name, "--force")
        if fault == "split":
            lost.ask("DELETE", f"regions/{rest[0].name}?force=true&wait_ms=4000")
            lost.cli("region", "remove", rest[1].name, "--force")
        alive = [] if fault == "crash" else [lost]
        one.outlast(rest[0], alive)
        one.work(alive + rest[:1], alive + rest)
        proxy.tell("heal")
        if fault == "crash":
            lost.door.start().wait_ready()
        if fault in ("removal", "split"):
            eventually(lambda: re.search("ALARM (split|removed)", lost.cli("region", "status")))
        eventually(lambda: succeeds(lost, "region", "recover"), "the recovery is complete")
        self.federation.settle()
        try:
            one.check()
        except AssertionError:
            print(*one.log, *map(self.home().get, ("rollouts?limit=3", "drafts")), sep="\n")
            raise


def test_two_commands_repair_random_losses_and_splits() -> None:
    seed = int(os.environ.get("RECOVER_SEED", time.time()))
    print("RECOVER_SEED=%d" % seed)
    with Federation(args=QUICK, eu=1, us=1, ap=1) as federation:
        regions = federation.join(fenced=bool(os.environ.get("RECOVER_FENCED")))
        eventually(lambda: all(r.get("regions")["upgraded"] for r in regions))
        regions[0].cli("region", "share", "n/", "counter")
        for region in regions:
            client = Program([region.door.endpoint], "default", "shop; host=" + region.name)
            federation.callback(client.close)
        world = World(federation, seed)
        for number in range(int(os.environ.get("RECOVER_ROUNDS", 50))):
            world.play(number)
        print(dict(sorted(world.counts.items())))
        assert all(world.counts[c] for c in ("increments", "flag stops", "secrets present"))
