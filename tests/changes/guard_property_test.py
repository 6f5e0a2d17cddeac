"""Random operations by random users through every protocol, on random guards and roles.

After each request:
- what a guarded environment reads has changed only in a way that its guards permit, also for the
  clients of a running rollout, and approvals were given for the values that it now depends on;
- the user has changed and read nothing beyond their grants;
- a refused request or a dry run has changed nothing.

GUARD_SEEDS=7,20-29 chooses the seeds and GUARD_STEPS the number of operations for each.
"""
import collections
import contextlib
import os

import pytest

from lib.guard_steps import WEIGHTS, Steps
from lib.guard_world import World
from lib.node import confman_only

SEEDS = os.environ.get("GUARD_SEEDS", "1-4")
STEPS = int(os.environ.get("GUARD_STEPS", "400"))
LEGAL_WAYS = ("draft", "rollout", "now", "kill switch", "raw", "override")
REFUSALS = ("guard_approvals", "guard_rollout", "schema_violated", "rollout_overlaps")
STEPS_FOR_COVERAGE = 1500


def parse_seeds(text):
    ranges = [[int(n) for n in part.split("-")] for part in text.split(",")]
    return [seed for ends in ranges for seed in range(ends[0], ends[-1] + 1)]


def play(seed, counts):
    world, done = World(seed, counts), 0
    with world.node, contextlib.closing(world):
        try:
            steps = Steps(world)
            steps.set_up()
            for done in range(1, STEPS + 1):
                steps.step()
        except Exception as error:
            raise AssertionError(f"GUARD_SEEDS={seed} GUARD_STEPS={done} fails: {error}\n" +
                                 world.describe()) from error


@confman_only
@pytest.mark.check
def test_guards_and_grants_hold():
    seeds, counts = parse_seeds(SEEDS), collections.Counter()
    for seed in seeds:
        play(seed, counts)
    # A server that refuses everything must not pass. A short replay is too small for these counts.
    served, refused = (sum(counts[name, outcome] for name in WEIGHTS)
                       for outcome in ("served", "refused"))
    if len(seeds) * STEPS >= STEPS_FOR_COVERAGE:
        assert served > refused / 2 and counts["marker read"] > 100, counts
        frequent = {name for name in WEIGHTS if WEIGHTS[name] >= 1} - {"raw_write_of_record"}
        expected = [*LEGAL_WAYS, *REFUSALS, *((name, "served") for name in frequent)]
        assert not [name for name in expected if not counts[name]], counts
