"""Rollouts to real processes under a supervisor with a liveness probe, on three members whose
leader is killed. With -s, prints how many units got each bad value, and for how long."""
import contextlib
import http.client
import itertools
import os
import subprocess
import sys
import tempfile
import time
import unittest

import pytest

from lib.cluster import Cluster
from lib.fleet import Gates, ask, vector
from lib.node import ROOT, confman_only, wait_until
from lib.supervised import Supervised

pytestmark = pytest.mark.cluster

SECONDS = 180


@confman_only
@pytest.mark.soak
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("client", ["run", "python", "go", "java", "node"])
def test_crashes_and_rolling_restarts_of_twenty_instances(client):
    subprocess.run([sys.executable, os.path.join(ROOT, "tests", "rollouts", "rollout_crashes.py"),
                    "--clients", client], check=True)


@confman_only
class SupervisedTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.gates = Gates()
        cls.cluster = cls.enterClassContext(Cluster(3, args=[
            "--rollout-metrics", cls.gates.url, "--rollout-gate-interval-ms", "1000"]))
        cls.endpoints = cls.cluster.endpoints

    def setUp(self):
        self.env = self._testMethodName[5:50]
        self.log = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "values")
        self.fleet, self.hosts, self.kills = [], itertools.count(), 0
        self.gates.query = lambda text: vector(self.running("raises-a-metric"))
        self.addCleanup(self.stop_fleet)
        self.call("PUT", "/v1/environments/" + self.env, {})
        self.call("PUT", "/v1/config/web/mode?environment=" + self.env, dict(value="good"))

    def stop_fleet(self):
        self.gates.reset()
        for unit in self.fleet:
            unit.stopping.set()
        for unit in self.fleet:
            unit.stop()

    def call(self, method, path, body=None):
        def once():
            for m in self.cluster.running():
                with contextlib.suppress(OSError, http.client.HTTPException):
                    status, answer, _ = ask(m.endpoint, method, path, body)
                    if status < 500:
                        self.assertLess(status, 400, answer)
                        return answer
        return wait_until(once, SECONDS, path)

    def poll(self, path, condition):
        def look():
            time.sleep(0.2)
            answer = self.call("GET", path)
            return condition(answer) and answer
        return wait_until(look, SECONDS, path)

    def add_units(self, count, reloads=False):
        self.fleet += [Supervised(self.endpoints, self.env, "h%d" % next(self.hosts), self.log,
                                  reloads) for _ in range(count)]

    def values(self):
        with open(self.log) as f:
            return [line.split() for line in f if line.endswith("\n")]

    def running(self, value):
        return list({host: v for host, v, _ in self.values()}.values()).count(value)

    def kill_leader(self):
        leader = self.cluster.leader()
        leader.kill()
        self.kills += 1
        self.cluster.leader()
        leader.start()
        leader.wait_ready()

    def start(self, value, **plan):
        self.poll("/v1/deliveries?environment=" + self.env,
                  lambda d: d["counts"]["running"] == len(self.fleet))
        return "/v1/rollouts/%d" % self.call("POST", "/v1/rollouts?environment=" + self.env, dict(
            changes=[dict(key="web/mode", value=value)], gates=[dict(query="errors", max=0)],
            **plan))["id"]

    def outcome(self, path):
        return self.poll(path, lambda r: r["state"] in ("done", "undone"))

    def roll_back(self, value, units=4):
        """The leader is killed as soon as the first wave has begun."""
        self.add_units(units, reloads=value == "fails-its-reload")
        path = self.start(value, bake_s=20)
        self.poll(path, lambda r: r["wave"])
        self.kill_leader()
        r = self.outcome(path)
        self.assertEqual((r["state"], r["wave"]), ("undone", 1), r)
        wait_until(lambda: self.running("good") == units, SECONDS, "all have the old value again")
        got = [(host, float(at)) for host, v, at in self.values() if v == value]
        (canary,) = {host for host, _ in got}
        back = min(float(at) for host, v, at in self.values()
                   if (host, v) == (canary, "good") and float(at) > got[-1][1])
        print("\n%-17s rolled back: 1 of %d units had it, for %4.1f s; %d restarts; %s" % (
            value, units, back - got[0][1], r["restarts"], r["why"]))
        return r["why"]

    @pytest.mark.check
    def test_fails_its_reload(self):
        self.assertIn("--on-change command", self.roll_back("fails-its-reload", units=2))

    @pytest.mark.soak
    def test_crashes_at_once(self):
        self.roll_back("crashes-at-once")

    @pytest.mark.soak
    def test_crashes_after_3s(self):
        self.assertIn("crash loop", self.roll_back("crashes-after-3s"))

    @pytest.mark.soak
    def test_hangs(self):
        self.roll_back("hangs")

    @pytest.mark.soak
    def test_answers_500(self):
        self.roll_back("answers-500")

    @pytest.mark.soak
    def test_raises_a_metric(self):
        self.assertIn("1 is above 0", self.roll_back("raises-a-metric"))

    @pytest.mark.soak
    def test_a_good_value_passes_while_the_fleet_changes(self):
        """The oldest instance is removed just as the leader is killed, in either wave."""
        self.add_units(4)
        for i in range(10):
            path = self.start("good-%d" % i, bake_s=2, waves=[dict(count=1)], restarts_percent=100)
            self.poll(path, lambda r: r["wave"] > i % 2)
            self.add_units(1)
            removed = self.fleet.pop(0)
            removed.stopping.set()
            self.kill_leader()
            removed.stop()
            r = self.outcome(path)
            self.assertEqual((r["state"], r["restarts"]), ("done", 0), r)
        print("\na good value      done 10 times of 10; 10 instances added, 10 removed, "
              "%d leaders killed" % self.kills)
