"""Rolls values out to 20 real programs on hosts of their own, with the default waves and a bake
time of 30 s.

    tests/py tests/rollouts/rollout_crashes.py [--clients run,python,go,java,node,dotnet]
                                              [--only TEXT] [--jobs N]

A value that crashes the program must reach at most two of them, and be rolled back for that reason.
A good value must finish during a rolling restart. Each scenario has an environment of its own, and
takes up to four minutes, most of which it waits. The programs are in tests/sdk/crashing.
"""
import argparse
import concurrent.futures
import functools
import itertools
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
import time

from lib.fleet import ask
from lib.node import ROOT, Node, confman_bin
from lib.sdk import BUILD

INSTANCES = 20
SECONDS = 600   # only ends a scenario that would hang
SOURCES = os.path.join(ROOT, "tests", "sdk", "crashing")
AT_ONCE, AFTER_20_S, OLD, GOOD = 0, 1, 5, 7     # values of app/timeout
SUPERVISORS = {
    "no supervisor": lambda: iter(()),
    "immediate restarts": lambda: itertools.repeat(0),
    "growing delays": lambda: itertools.chain([0], (10 * 2 ** i for i in itertools.count())),
}
TRUE_REASON = re.compile("ended soon|crash loop|have disconnected|the program has ended")
SHELL_PROGRAM = """echo timeout $TIMEOUT
[ $TIMEOUT -le 1 ] || exec sleep 3600
sleep $((20 * TIMEOUT)); exit 1"""


# ---- the programs: each function builds one, and returns its command ----

def install(language, *arguments):
    folder = os.path.join(BUILD, language)
    subprocess.run([os.path.join(ROOT, "sdk", language, "build.sh"), *arguments], check=True)
    return folder


def build_run(unused):
    script = ('exec "$0" run --environment "$CONFMAN_ENVIRONMENT" --client "$CONFMAN_CLIENT" '
              '--prefix app/ -- sh -c "$1"')
    return ["sh", "-c", script, confman_bin(), SHELL_PROGRAM]


def build_python(unused):
    return [install("python") + "/venv/bin/python", SOURCES + "/app.py"]


def build_go(folder):
    shutil.copy(SOURCES + "/main.go", folder)
    for words in (["mod", "init", "crashing"],
                  ["mod", "edit", "-replace", "confman.invalid/confman=%s/sdk/go" % ROOT],
                  ["mod", "tidy"], ["build", "-buildvcs=false"]):
        subprocess.run(["go", *words], cwd=folder, check=True)
    return [folder + "/crashing"]


def build_java(folder):
    with open(install("java") + "/example") as f:
        java, *options, path = shlex.split(f.read().splitlines()[1])[1:-2]
    subprocess.run(["javac", "-cp", path, "-d", folder, SOURCES + "/Crashing.java"], check=True)
    return [java, *options, path + ":" + folder, "Crashing"]


def build_node(unused):
    return ["node", shutil.copy(SOURCES + "/app.mjs", install("node") + "/crashing.mjs")]


def build_dotnet(unused):
    return [install("dotnet", "crashing=%s/Crashing.cs" % SOURCES) + "/crashing"]


CLIENTS = dict(run=build_run, python=build_python, go=build_go, java=build_java, node=build_node,
               dotnet=build_dotnet)


class Instance(threading.Thread):
    """Runs the program, and starts it again after each of the delays."""

    def __init__(self, fleet, host, delays):
        super().__init__(daemon=True)
        self.fleet, self.host, self.delays = fleet, host, delays
        self.stopping, self.lock = threading.Event(), threading.Lock()
        self.process = self.spawn()
        self.start()

    def spawn(self):
        variables = dict(os.environ, CONFMAN_ENDPOINT=self.fleet.node.url, CONFMAN_CLIENT="shop",
                         CONFMAN_ENVIRONMENT=self.fleet.env, CONFMAN_LABELS="host=" + self.host,
                         CONFMAN_TIMEOUT="60s")
        with open(os.path.join(self.fleet.folder, self.host), "a") as log:
            return subprocess.Popen(self.fleet.command, env=variables, stdin=subprocess.DEVNULL,
                                    stdout=log, stderr=log)

    def run(self):
        for delay in self.delays:
            self.process.wait()
            self.stopping.wait(delay)
            with self.lock:
                if self.stopping.is_set():
                    return
                self.process = self.spawn()

    def stop(self):
        with self.lock:
            self.stopping.set()
            self.process.terminate()


class Fleet:
    numbers = itertools.count()
    # Programs that all start at once can miss their deadline for the first load.
    starting = threading.Semaphore(4)

    def __init__(self, node, command, folder):
        self.node, self.command, self.folder = node, command, folder
        self.env, self.instances = "e%d" % next(self.numbers), []

    def call(self, method, path, body=None):
        status, answer, _ = ask(self.node.endpoint, method, path, body)
        assert status < 400, answer
        return answer

    def poll(self, path, condition, interval=0.5):
        end = time.monotonic() + SECONDS
        while not condition(answer := self.call("GET", path)):
            assert time.monotonic() < end, answer
            time.sleep(interval)
        return answer

    def add(self, host, delays):
        """Starts an instance, and waits until it runs."""
        def runs(deliveries):
            assert instance.process.poll() is None, "the program on %s does not start" % host
            return any(c["labels"]["host"] == host and s["state"] == "running"
                       for c in deliveries["clients"] for s in c["subscriptions"])
        with self.starting:
            instance = Instance(self, host, delays)
            self.instances.append(instance)
            self.poll("/v1/deliveries?environment=" + self.env, runs, 0.1)

    def start_rollout(self, value, delays):
        self.node.add_environments(self.env)
        self.call("PUT", "/v1/config/app/timeout?environment=" + self.env, dict(value=OLD))
        for i in range(INSTANCES):
            self.add("h%d" % i, delays())
        self.path = "/v1/rollouts/%d" % self.call(
            "POST", "/v1/rollouts?environment=" + self.env,
            dict(changes=[dict(key="app/timeout", value=value)], bake_s=30))["id"]

    def outcome(self):
        return self.poll(self.path, lambda r: r["state"] in ("done", "undone"))

    def count_hosts(self, value):
        def got_it(host):
            with open(os.path.join(self.folder, host)) as f:
                return "timeout %d" % value in f.read().splitlines()
        return sum(map(got_it, os.listdir(self.folder)))

    def close(self):
        for instance in self.instances:
            instance.stop()
        for instance in self.instances:
            instance.process.wait()


def crash(fleet, value, delays):
    fleet.start_rollout(value, delays)
    r = fleet.outcome()
    reached = fleet.count_hosts(value)
    summary = "reached %d, %s: %s" % (reached, r["state"], r.get("why"))
    assert 1 <= reached <= 2 and r["state"] == "undone" and TRUE_REASON.search(r["why"]), summary
    return summary


def rolling_restart(fleet, wave, moves):
    fleet.start_rollout(GOOD, SUPERVISORS["no supervisor"])
    fleet.poll(fleet.path, lambda r: r["wave"] >= wave)
    for old in random.sample(fleet.instances, INSTANCES):
        old.stop()
        old.process.wait()
        fleet.add(old.host + ("-new" if moves else ""), iter(()))
        time.sleep(2)   # the pace of the deployment
    r = fleet.outcome()
    assert r["state"] == "done", r.get("why")
    return "done, with %d restarts counted" % r["restarts"]


def scenarios():
    for wave, moves in (1, False), (1, True), (3, True):
        hosts = "new" if moves else "the same"
        yield ("good value, restart from wave %d on %s hosts" % (wave, hosts),
               functools.partial(rolling_restart, wave=wave, moves=moves))
    for when, value in ("after 20 s", AFTER_20_S), ("at once", AT_ONCE):
        for supervisor, delays in SUPERVISORS.items():
            yield ("crash %s, %s" % (when, supervisor),
                   functools.partial(crash, value=value, delays=delays))


def play(node, command, name, scenario):
    with tempfile.TemporaryDirectory() as folder:
        fleet = Fleet(node, command, folder)
        try:
            print("ok   %s: %s" % (name, scenario(fleet)), flush=True)
            return True
        except AssertionError as e:
            print("FAIL %s: %s" % (name, e), flush=True)
            return False
        finally:
            fleet.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--clients", default=",".join(CLIENTS))
    parser.add_argument("--only", default="", help="run the scenarios whose name has this text")
    parser.add_argument("--jobs", type=int, default=9, help="scenarios at a time")
    args = parser.parse_args()
    if not set(args.clients.split(",")) <= set(CLIENTS):
        parser.error("the clients are " + ", ".join(CLIENTS))
    with tempfile.TemporaryDirectory() as folder, Node() as node:
        commands = {client: CLIENTS[client](folder) for client in args.clients.split(",")}
        with concurrent.futures.ThreadPoolExecutor(args.jobs) as pool:
            runs = [pool.submit(play, node, command, "%s, %s" % (client, name), scenario)
                    for client, command in commands.items()
                    for name, scenario in scenarios() if args.only in name]
        passed = sum(run.result() for run in runs)
    print("%d passed, %d failed" % (passed, len(runs) - passed))
    return 0 if runs and passed == len(runs) else 1


if __name__ == "__main__":
    sys.exit(main())
