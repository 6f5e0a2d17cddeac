"""Rollouts to several applications, to recycled workers and to jobs, and with several queries."""
import contextlib
import json
import subprocess
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from lib.fleet import QUICK, SECONDS, Gates, Program
from lib.node import Node, confman_bin, wait_until

CHANGE = dict(changes=[dict(key="app/a", value="new")])


@pytest.fixture(name="node")
def own_node() -> Iterator[Node]:
    with Node(args=[*QUICK, "--rollout-metrics", Gates().url]) as node:
        node.rest.put("config/app/a", dict(value="old"))
        yield node


def connect(node: Node, request: pytest.FixtureRequest, who: str) -> Program:
    program = Program([node.endpoint], "default", who)
    request.addfinalizer(program.close)
    return program


def await_end(node: Node, rollout: int) -> dict[str, Any]:
    def ended() -> Any:
        found = node.rest.get(f"rollouts/{rollout}")
        return found["state"] in ("done", "undone") and found
    return dict(wait_until(ended, SECONDS, "the rollout ends"))


@contextlib.contextmanager
def repeating(act: Callable[[int], None], hosts: int) -> Iterator[None]:
    stop = threading.Event()

    def repeat(host: int) -> None:
        while not stop.is_set():
            act(host)
    threads = [threading.Thread(target=repeat, args=(i,)) for i in range(hosts)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def start_when_connected(node: Node, **plan: Any) -> int:
    def start() -> Any:
        answer = node.rest.ask("POST", "rollouts", dict(CHANGE, **plan))
        return answer.status == 201 and answer.json["id"]
    return int(wait_until(start, SECONDS, "a client is connected"))


def test_the_first_wave_has_a_canary_of_each_application(node: Node,
                                                         request: pytest.FixtureRequest) -> None:
    programs = {f"{name} ({name}{i})": connect(node, request, f"{name}; host={name}{i}")
                for name in ("web", "worker") for i in range(3)}
    shown = node.cli.must("rollout", "start", "app/a", "new", "--dry-run")
    named = sorted(name for name in programs if name in shown)
    assert [name.split()[0] for name in named] == ["web", "worker"], shown
    rollout = node.rest.post("rollouts", dict(CHANGE, bake_s=600))["id"]
    wait_until(lambda: node.rest.get(f"rollouts/{rollout}")["clients"]["running"] == 2, SECONDS,
               "both canaries run it")
    assert sorted(name for name, p in programs.items() if p.values["app/a"] == "new") == named


def test_each_query_is_a_gate_with_its_own_bounds(node: Node,
                                                  request: pytest.FixtureRequest) -> None:
    connect(node, request, "web; host=a")
    start = ("rollout", "start", "app/a", "new", "--dry-run", "--json")
    plan = json.loads(node.cli.must(*start, "--query", "a", "--max", "5", "--query=b", "--min=-1",
                                    "--query", "c", "--max", "7", "--min", "-2"))
    assert [(g["query"], g.get("min"), g.get("max")) for g in plan["gates"][2:]] == [
        ("a", None, 5), ("b", -1, None), ("c", -2, 7)]
    for options in ("--query a --query b --max 1", "--query a --query b --max 1 --max 2",
                    "--query a --max 1 --max 2", "--max 1 --query a --max 2 --query b", "--max 1"):
        assert "each --query" in node.cli.expect(2, *start, *options.split()).stderr, options


@pytest.mark.check
@pytest.mark.parametrize("script, outcome", [("sleep 0.3", "done"),
                                             ('sleep 0.3; [ "$A" = old ]', "undone")])
def test_only_a_job_that_fails_rolls_back(node: Node, script: str, outcome: str) -> None:
    def job(host: int) -> None:
        subprocess.run([confman_bin(), "run", "--endpoint", node.endpoint, "--prefix", "app/",
                        "--label", f"host=h{host}", "--", "sh", "-c", script], check=False)
    with repeating(job, 2):
        ended = await_end(node, start_when_connected(node, bake_s=2))
    assert ended["state"] == outcome, ended


@pytest.mark.check
@pytest.mark.parametrize("crashes", [False, True])
def test_recycled_workers_pass_unless_they_end_much_sooner(node: Node, crashes: bool) -> None:
    boots = iter(range(1 << 30))

    def worker(host: int) -> None:
        boot = next(boots)
        program = Program([node.endpoint], "default",
                          f"web; host=h{host}; instance={boot}; boot_id={boot}")
        threading.Event().wait(0.05 if crashes and program.values["app/a"] == "new" else 1.1)
        node.rest.post("subscribe/" + program.welcome["stream"], dict(type="leave"))
        program.close()
    with repeating(worker, 2):
        wait_until(lambda: len(node.rest.get("deliveries?state=gone")["clients"]) >= 6, SECONDS,
                   "the workers have a habit")
        ended = await_end(node, start_when_connected(node, bake_s=5))
    assert (ended["state"], "crash loop" in ended.get("why", "")) == (
        ("undone", True) if crashes else ("done", False)), ended
