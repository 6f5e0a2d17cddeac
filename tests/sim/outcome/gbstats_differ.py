"""Compares the interval of core/outcome with that of gbstats, GrowthBook's library.
`make conformance` runs it, after tools/clients.sh and `make build/release/sim_outcome`.

gbstats has only the two-sided sequence, and only the variance over events. So the buckets here are
all alike, which makes the variance over events the larger one. The one-sided sequence differs by
one term: it has ln(1 + y) where the two-sided one has ln(y).
"""
import importlib
import math
import os
import random
import subprocess
import sys
from typing import Any, NamedTuple

import pytest

from lib.node import ROOT

PACKAGES = os.path.join(ROOT, "build", "clients", "gbstats")
SIMULATOR = os.path.join(ROOT, "build", "release", "sim_outcome")
BUCKETS = 64
CASES = 1000


class Bucket(NamedTuple):
    size: int
    total: float
    squares: float


def draw_bucket(rng: random.Random, is_rate: bool) -> Bucket:
    size = round(10 ** rng.uniform(1, 5))
    if is_rate:
        bad = max(1, round(size * 10 ** rng.uniform(-3, -0.1)))
        return Bucket(size, bad, bad)
    mean, deviation = rng.uniform(50, 150), rng.uniform(10, 300)
    return Bucket(size, size * mean, size * (mean**2 + deviation**2))


def gbstats_test(metrics: int, new: Bucket, control: Bucket) -> Any:
    tests = importlib.import_module("gbstats.frequentist.tests")
    statistics = importlib.import_module("gbstats.models.statistics")
    groups = [statistics.SampleMeanStatistic(n=BUCKETS * b.size, sum=BUCKETS * b.total,
                                             sum_squares=BUCKETS * b.squares)
              for b in (control, new)]
    config = tests.SequentialConfig(alpha=0.05 / metrics, difference_type="absolute")
    return tests.SequentialTwoSidedTTest(*groups, config)


@pytest.mark.filterwarnings("ignore:overflow")  # in the p-value, which is not used
def test_the_interval_agrees_with_gbstats() -> None:
    if not os.path.isdir(PACKAGES):
        pytest.skip("gbstats is not installed; run tools/clients.sh")
    sys.path.insert(0, PACKAGES)
    rng = random.Random(1)
    cases = [(rng.randint(1, 8), draw_bucket(rng, i % 2 == 0), draw_bucket(rng, i % 2 == 0))
             for i in range(CASES)]
    lines = [" ".join(map(repr, (metrics, *new * BUCKETS, *control * BUCKETS)))
             for metrics, new, control in cases]
    output = subprocess.check_output([SIMULATOR, "--interval"], input="\n".join(lines), text=True)
    errors, ratios = [], []
    for case, line in zip(cases, output.splitlines(), strict=True):
        low, high = map(float, line.split())
        theirs = gbstats_test(*case)
        their_low, their_high = theirs.compute_result().ci
        half = (their_high - their_low) / 2
        y = math.sqrt(1 + (theirs.stat_a.n + theirs.stat_b.n) * theirs.rho**2) / theirs.alpha
        one_sided = half * math.sqrt(math.log(1 + y) / math.log(y))
        errors += [abs(low - (theirs.point_estimate - one_sided)) / half,
                   abs(high - (theirs.point_estimate + one_sided)) / half]
        ratios.append((high - low) / 2 / half)
    print(f"largest error {max(errors):.1e} of the half-width; "
          f"as shipped, {min(ratios):.6f} to {max(ratios):.6f} times as wide")
    assert max(errors) < 1e-10
    assert 1 <= min(ratios) <= max(ratios) < 1.01
