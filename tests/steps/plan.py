"""Chooses the steps of one run: a stage, a part of it, or CI's share and recent changes."""
import subprocess
from typing import Iterable, NamedTuple

from lib.release import LAST
from steps.table import ROOT, SHARES, Step, Table

RECENT_COMMITS = 100        # since the last release
CHANGED_CPU_SECONDS = 300   # for the steps that recent commits changed, with what they need
CHANGED_WALL_SECONDS = 300  # for each of them
PART_SECONDS = 20 * 60      # by the table's costs; the rest of 25 minutes is their error
PROCESSORS = 2              # of the machine that the costs are for


class Commit(NamedTuple):
    name: str
    share: int
    seed: int
    changed: list[str]


def git(*arguments: str) -> str:
    """What git prints; nothing in a tree without git."""
    if not (ROOT / ".git").exists():
        return ""
    return subprocess.run(["git", *arguments], cwd=ROOT, text=True, check=True,
                          stdout=subprocess.PIPE).stdout.strip()


def head() -> Commit:
    name = git("rev-parse", "HEAD") or "0" * 40
    count = int(git("rev-list", "--count", "HEAD") or 0)
    paths = git("diff", "--name-only", "HEAD").split() + git(
        "log", f"-{RECENT_COMMITS}", "--format=", "--name-only", "--ignore-missing", "HEAD",
        "^" + LAST.commit).split()
    return Commit(name[:9], SHARES[count % len(SHARES)], int(name[:7], 16) + 1,
                  [path for path in dict.fromkeys(paths) if (ROOT / path).exists()])


def at(table: Table, time: str) -> list[Step]:
    return [step for step in table.steps.values() if time in step.when]


def seconds(steps: Iterable[Step]) -> float:
    """How long the steps take together, at best."""
    steps = list(steps)
    return max([sum(step.cpu for step in steps) / PROCESSORS, *(step.wall for step in steps)])


def changed_steps(table: Table, chosen: list[Step],
                  paths: list[str]) -> tuple[list[Step], list[Step]]:
    """Further steps whose tests have changed: the cheapest that fit the budget, and the others."""
    def cost(steps: list[Step]) -> float:
        return sum(step.cpu for step in table.with_needs(steps))

    taken = [step for step in at(table, "changed") if step.follows(paths)]
    left: list[Step] = []
    budget = cost(chosen + taken) + CHANGED_CPU_SECONDS
    candidates = [step for step in table.steps.values() if step not in chosen and not step.share
                  and step.when & {"soak", "conformance", "mutants"} and step.follows(paths)
                  and "alone" not in step.when]
    for step in sorted(candidates, key=lambda step: cost([*chosen, step])):
        fits = step.wall <= CHANGED_WALL_SECONDS and cost([*chosen, *taken, step]) <= budget
        (taken if fits else left).append(step)
    return taken, left


def parts(table: Table, stage: str) -> list[list[Step]]:
    """The stage's steps in their order, divided so that each part fits its time with the builds
    that no part before it needs."""
    result: list[list[Step]] = [[]]
    built: set[Step] = set()
    for step in at(table, stage):
        if result[-1] and seconds({*table.with_needs([*result[-1], step])} - built) > PART_SECONDS:
            built.update(table.with_needs(result[-1]))
            result.append([])
        result[-1].append(step)
    return result
