"""Random sequences of valid requests across all protocols, compared with a model.

SEQUENCE_SEEDS=7,20-29 chooses the seeds and SEQUENCE_STEPS the length of each long run. The same
seed sends the same requests, and a longer run begins with those of a shorter one.
"""
import os

import pytest

from lib.node import confman_only
from pipeline.sequence.access import Access
from pipeline.sequence.configs import Configs
from pipeline.sequence.consul_kv import ConsulKv
from pipeline.sequence.flags import Flags
from pipeline.sequence.keys import Keys
from pipeline.sequence.run import Run
from pipeline.sequence.secrets import Secrets
from pipeline.sequence.services import Services

FAMILIES = (Access, Configs, Flags, Secrets, Keys, ConsulKv, Services)
SEEDS = os.environ.get("SEQUENCE_SEEDS", "1-4")
STEPS = int(os.environ.get("SEQUENCE_STEPS", "600"))


def parse_seeds(text):
    ranges = [[int(n) for n in part.split("-")] for part in text.split(",")]
    return [seed for ends in ranges for seed in range(ends[0], ends[-1] + 1)]


@confman_only
def test_short():
    Run(0, FAMILIES).play(400)


@confman_only
@pytest.mark.soak
@pytest.mark.parametrize("seed", parse_seeds(SEEDS))
def test_long(seed):
    Run(seed, FAMILIES).play(STEPS)
