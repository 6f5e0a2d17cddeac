"""Real applications in three languages report outcomes to three members, whose leader is killed
during every rollout. With `pytest -s` it prints how each rollout has ended.

The applications are in tests/sdk/shop. 2% of their checkouts fail, and three times as many with the
flag `harmful`, or with the config `risk` at 3. Ten hosts make 20,000 checkouts a second.
"""
import contextlib
import os
import pathlib
import shutil
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import pytest

from lib.node import ROOT
from lib.sdk import SecureCluster, poll

pytestmark = [pytest.mark.soak, pytest.mark.cluster, pytest.mark.timeout(1800)]

SOURCES = pathlib.Path(ROOT, "tests", "sdk", "shop")
HOSTS, HARMLESS = 10, 10
SECONDS = 600   # only ends a rollout that would hang
# The judge may roll back 2.5% of harmless changes. Three in one run point to a fault.
FALSE_ROLLBACKS_MAX = 2


def build_applications(folder: pathlib.Path) -> list[list[Any]]:
    for language in "python", "node":
        subprocess.run([os.path.join(ROOT, "sdk", language, "build.sh")], check=True,
                       env=dict(os.environ, SDK_BUILD=str(folder)))
    shutil.copy(SOURCES / "main.go", folder)
    for words in (["mod", "init", "shop"],
                  ["mod", "edit", "-replace", f"confman.invalid/confman={ROOT}/sdk/go"],
                  ["mod", "tidy"], ["build", "-buildvcs=false"]):
        subprocess.run(["go", *words], cwd=folder, check=True)
    return [[folder / "shop"], [folder / "python/venv/bin/python", SOURCES / "app.py"],
            ["node", shutil.copy(SOURCES / "app.mjs", folder / "node/shop.mjs")]]


def flag(name: str, is_on: bool) -> dict[str, Any]:
    return dict(kind="flag", key="shop." + name, environment="prod", value=dict(
        state="ENABLED", variants=dict(on=True, off=False),
        defaultVariant="on" if is_on else "off"))


def config(name: str, value: int) -> dict[str, Any]:
    return dict(key="shop/" + name, environment="prod", value=value)


class Shop:
    def __init__(self, cluster: SecureCluster, folder: pathlib.Path) -> None:
        self.cluster, self.call = cluster, cluster.call
        self.logs = [folder / f"host-{number}" for number in range(HOSTS)]
        self.processes: list[subprocess.Popen[bytes]] = []
        self.call("PUT", "/v1/projects/shop", {})
        self.call("POST", "/v1/projects/shop/metrics",
                  dict(name="checkout-failed", kind="rate", margin=0.01))
        self.call("POST", "/v1/txn", dict(changes=[
            config("risk", 1), config("colour", 0), flag("harmful", False),
            flag("harmless", False)]))
        self.key = self.call("POST", "/v1/projects/shop/keys", dict(environment="prod"))["key"]

    def start(self, commands: list[list[Any]]) -> None:
        for number, log in enumerate(self.logs):
            variables = dict(
                os.environ, CONFMAN_ENDPOINT=self.cluster.urls, CONFMAN_CACERT=self.cluster.cert,
                CONFMAN_TOKEN=self.key, CONFMAN_CLIENT="shop", CONFMAN_LABELS="host=" + log.name,
                CONFMAN_TIMEOUT="20s", SEED=str(number))
            with log.open("w") as file:
                self.processes.append(subprocess.Popen(commands[number % len(commands)],
                                                       env=variables, stdout=file, stderr=file))
        poll(lambda: self.hosts_that_ran(1), HOSTS.__eq__, "all applications run")

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def hosts_that_ran(self, risk: int) -> int:
        return sum(f"risk {risk}" in log.read_text().splitlines() for log in self.logs)

    def roll_out(self, change: dict[str, Any]) -> Any:
        """Uses the default waves, and kills the leader once the first wave has begun."""
        began, has_killed = time.monotonic(), False
        path = "/v1/rollouts/%d" % self.call("POST", "/v1/rollouts", dict(
            changes=[change], bake_s=2, gates=[dict(metric="checkout-failed")]))["id"]
        while (rollout := self.call("GET", path))["state"] not in ("done", "undone"):
            assert time.monotonic() - began < SECONDS, rollout
            if rollout["wave"] and not has_killed:
                self.cluster.kill_leader()
                self.cluster.start_stopped_members()
                has_killed = True
            time.sleep(0.2)
        print(f"{change['key']}: {rollout['state']} in wave {rollout['wave']} after "
              f"{time.monotonic() - began:.0f} s; {rollout['outcomes'][0]['why']}", flush=True)
        assert has_killed and all(process.poll() is None for process in self.processes)
        assert not [log for log in self.logs if "cannot track" in log.read_text()]
        assert rollout["state"] == "done" or rollout["outcomes"][0]["verdict"] == "breaks", rollout
        return rollout


@pytest.fixture
def shop(tmp_path: pathlib.Path) -> Iterator[Shop]:
    commands = build_applications(tmp_path)
    options = ["--rollout-step-ms", "200", "--outcome-interval-ms", "500"]
    with SecureCluster(tmp_path, options) as cluster:
        with contextlib.closing(Shop(cluster, tmp_path)) as shop:
            shop.start(commands)
            yield shop


@pytest.mark.parametrize("kind", ["flag", "config"])
def test_harm_is_rolled_back_early_and_harmless_changes_finish(shop: Shop, kind: str) -> None:
    rollout = shop.roll_out(flag("harmful", True) if kind == "flag" else config("risk", 3))
    assert rollout["state"] == "undone", rollout
    # The second wave of a flag has 10% of the users.
    assert rollout["wave"] <= 2 and shop.hosts_that_ran(3) == (kind == "config"), rollout
    states: list[str] = []
    while (done := states.count("done")) < HARMLESS:
        change = flag("harmless", done % 2 == 0) if kind == "flag" else config("colour", done + 1)
        states.append(shop.roll_out(change)["state"])
        assert states.count("undone") <= FALSE_ROLLBACKS_MAX, states
