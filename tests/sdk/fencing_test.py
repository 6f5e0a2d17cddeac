"""No write with an old fencing token succeeds, while leaders die and processes are paused.

Drivers in three languages compete for one lock with the application's key. A writer at each member
uses their fences as badly as a holder can: it ignores the loss of the lock, and goes on with those
of the last turns. FENCING_SEED chooses other faults; `pytest -s` prints the figures.
"""
import collections
import contextlib
import itertools
import os
import pathlib
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Callable, NamedTuple

import pytest

from lib.http_client import RestClient
from lib.sdk import SDKS, Driver, SecureCluster, poll

HOLDERS = [language for language in SDKS if language in ("python", "node", "go")]
TTL_S = 2
FAULTS = ("kill_leader", "pause_holder", "pause_leader", "pause_follower", "force_release")
LOCK = "/v1/locks/job?project=shop&environment=dev"


class Turn(NamedTuple):
    driver: Driver
    token: int
    fence: str


class Write(NamedTuple):
    token: int
    newest: int     # the highest token that had been granted when the write was sent
    status: int     # 0 without a response
    revision: int


class Contest:
    def __init__(self, cluster: SecureCluster, folder: pathlib.Path, seed: int,
                 stack: contextlib.ExitStack) -> None:
        self.cluster, self.random = cluster, random.Random(seed)
        cluster.call("PUT", "/v1/projects/shop", {})
        cluster.call("PUT", "/v1/config/shop/timeout?environment=dev", dict(value=1))
        key, self.ci_key = (cluster.call("POST", "/v1/projects/shop/keys", body)["key"]
                            for body in (dict(environment="dev"), dict(role="ci")))
        for member in cluster.running():
            cluster.call("GET", "/v1/config?limit=1&consistency=linearizable", member=member)
        variables = dict(CONFMAN_ENDPOINT=cluster.urls, CONFMAN_CACERT=cluster.cert,
                         CONFMAN_TOKEN=key, DRIVER_PREFIX="-", CONFMAN_TIMEOUT="20")
        self.drivers = {language: Driver(language, folder, variables) for language in HOLDERS}
        for driver in self.drivers.values():
            stack.callback(driver.kill)
            driver.expect("config")
        self.turns: list[Turn] = []
        self.writes: list[Write] = []
        self.overlaps = 0
        self.kept: Turn | None = None
        self.forced: set[int] = set()   # These holders learn of their loss only afterwards.
        self.keeps, self.ended = threading.Event(), threading.Event()

    def contend(self, driver: Driver) -> None:
        """Holds the lock until a write has succeeded, or while a fault wants it kept."""
        while not self.ended.is_set():
            held = driver.ask("locked", "lock", "job", TTL_S)
            turn = Turn(driver, held["token"], held["fence"])
            self.turns.append(turn)
            while not self.ended.is_set():
                has_successor = self.newest().token > turn.token
                if not driver.ask("held", "held", "job")["held"]:
                    break
                self.overlaps += has_successor and turn.token not in self.forced
                if self.keeps.is_set():
                    self.kept = turn
                elif self.has_written(turn):
                    break
                self.ended.wait(0.05)
            driver.ask("released", "release", "job")

    def newest(self) -> Turn:
        return max(self.turns, key=lambda turn: turn.token)

    def has_written(self, turn: Turn) -> bool:
        return any(write.token == turn.token and write.revision for write in self.writes[-200:])

    def write_at(self, member_url: str, seed: int) -> None:
        client = RestClient(member_url, self.cluster.cert).using(token=self.ci_key, seconds=20)
        choices = random.Random(seed)
        for number in itertools.takewhile(lambda _: not self.ended.wait(0.01), itertools.count()):
            newest = self.newest()
            turn = choices.choice((newest, choices.choice(self.turns[-4:])))
            status = revision = 0
            with contextlib.suppress(OSError):
                answer = client.ask("PUT", "config/shop/cursor?environment=dev",
                                    dict(value=f"{turn.token} {seed} {number}"),
                                    headers={"x-confman-fence": turn.fence})
                status = answer.status
                revision = answer.json["revision"] if status < 300 else 0
            self.writes.append(Write(turn.token, newest.token, status, revision))

    def await_new_writer(self) -> None:
        token = self.newest().token
        poll(self.newest, lambda turn: turn.token > token and self.has_written(turn),
             "a later holder writes")

    def kill_leader(self) -> None:
        self.cluster.leader().kill()
        self.await_new_writer()
        self.cluster.start_stopped_members()

    def pause_member(self, leads: bool) -> None:
        leader = self.cluster.leader()
        member = leader if leads else self.random.choice(
            [m for m in self.cluster.running() if m is not leader])
        member.pause()
        try:
            self.await_new_writer()
        finally:
            member.resume()

    def pause_leader(self) -> None:
        self.pause_member(True)

    def pause_follower(self) -> None:
        self.pause_member(False)

    def keep_holder(self) -> Turn:
        self.kept = None
        self.keeps.set()
        return poll(lambda: self.kept, bool, "somebody keeps the lock")

    def pause_holder(self) -> None:
        process = self.keep_holder().driver.process
        process.send_signal(signal.SIGSTOP)
        try:
            self.keeps.clear()
            self.await_new_writer()
        finally:
            process.send_signal(signal.SIGCONT)

    def force_release(self) -> None:
        token = self.keep_holder().token
        self.forced.add(token)
        with contextlib.suppress(AssertionError):   # The holder may have lost it already.
            self.cluster.call("DELETE", f"{LOCK}&token={token}")
        self.keeps.clear()
        self.await_new_writer()

    def run(self, goes_on: Callable[[int], bool]) -> collections.Counter:
        faults: collections.Counter = collections.Counter()
        with ThreadPoolExecutor(len(HOLDERS) + 3) as pool:
            try:
                jobs = [pool.submit(self.contend, driver) for driver in self.drivers.values()]
                poll(lambda: self.turns, bool, "somebody gets the lock")
                jobs += [pool.submit(self.write_at, member.url, self.random.getrandbits(30))
                         for member in self.cluster.running()]
                while goes_on(faults.total()):
                    for fault in self.random.sample(FAULTS, len(FAULTS)):
                        getattr(self, fault)()
                        faults[fault] += 1
                poll(lambda: {turn.driver for turn in self.turns if self.has_written(turn)},
                     lambda drivers: len(drivers) == len(HOLDERS), "each language writes")
            finally:
                self.ended.set()
        for job in jobs:
            job.result()
        return faults


def check(folder: pathlib.Path, goes_on: Callable[[int], bool]) -> None:
    seed = int(os.environ.get("FENCING_SEED", "1"))
    with contextlib.ExitStack() as stack:
        contest = Contest(stack.enter_context(SecureCluster(folder)), folder, seed, stack)
        faults = contest.run(goes_on)
        accepted = sorted((w for w in contest.writes if w.revision), key=lambda w: w.revision)
        stale = [write for write in contest.writes if write.token < write.newest]
        tokens = [turn.token for turn in contest.turns]
        print(f"seed {seed}: {dict(faults)}; {len(tokens)} turns, "
              f"{sum(len(d.events('lost')) for d in contest.drivers.values())} lost; "
              f"{len(accepted)} writes accepted; {len(stale)} sent with an old token, by status "
              f"{dict(collections.Counter(write.status for write in stale))}")
    assert any(write.status == 412 for write in stale)
    assert not [write for write in stale if write.revision]
    assert [w.token for w in accepted] == sorted(w.token for w in accepted)
    assert len(set(tokens)) == len(tokens)
    assert not contest.overlaps, "a holder has not noticed its loss before the next one's turn"


@pytest.mark.skipif(len(HOLDERS) < 2, reason="it needs the drivers of two languages")
class TestFencing:
    def test_one_of_each_fault(self, tmp_path: pathlib.Path) -> None:
        check(tmp_path, lambda faults: not faults)

    @pytest.mark.soak
    def test_many_faults(self, tmp_path: pathlib.Path) -> None:
        end = time.monotonic() + int(os.environ.get("CONFMAN_SOAK_SECONDS", "600"))
        check(tmp_path, lambda _: time.monotonic() < end)
