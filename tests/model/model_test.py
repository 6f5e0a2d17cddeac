"""Random everyday operations, by the roles of real projects, against a model of the promises:

- A change is whole or absent, and a refused one changes nothing.
- A write changes only what it names.
- Off stays off, and revoked stays revoked.
- Schemas, types, references, reviews, quotas and `deny` hold in every API.
- A certificate has only names that its grant allowed at the time, and a revoked one is in the CRL.
- Exit statuses, `deliveries` and `who-can` are true.
- After every accepted change, each environment's applications can load their configs.

For each step, the model (state.py, rules.py, drafts.py) says whether the server must refuse it, may
refuse it or must accept it, and what the state is afterwards. The checks of promises.py then
compare the server and six subscribed applications with that state. A failure is shrunk to a short
script. run.py replays a script, and plays other seeds, also on three members with failures.py.

To add an operation, add a subclass of Step to a file in operations/:

    class Touch(Step):
        key: str                    # The fields are what a script shows.

        @staticmethod
        def pick(d, api):           # Draws the fields; `d` is the Draw of generator.py.
            return dict(key=d.key())

        def model(self, m):         # Changes the State. rules.change() judges writes of configs.
            m.refuse(not m.may(self.who, "write", "dev", self.key), "permission")

        def cli(self, c):           # One method for each API: rest, cli, etcd or vault.
            return c.cli("touch", self.key, environment="dev")

Give a definite answer wherever you can. m.doubt() lets the server refuse a step, and m.skip()
leaves it out. Both need an Excuse, which quotes the manual or is a known fault. A seed must repeat
its run, so draw only from `d`, and never depend on the order of a set.

To add a promise, add a function with @promise() to promises.py. `run.py --counts` shows how often
each operation met each rule, and tests/sim/model/mutants has faults that the test must find.
"""
import collections

import pytest

from lib.node import confman_only
from model import run
from model.generator import Draw
from model.player import STEPS, Setup, play, play_seed
from model.step import OPERATIONS, parse


def check(seed, result, setup=Setup()):
    if result.violation:
        pytest.fail(run.report(seed, result, setup), pytrace=False)


@confman_only
@pytest.mark.parametrize("seed", (1, 2))
def test_seed(seed):
    result = play_seed(seed)
    check(seed, result)
    assert result.reads["root"] < result.reads["others"]


@confman_only
def test_every_operation_succeeds_in_each_of_its_apis():
    """It prefers the steps that have not succeeded yet, and takes seeds until none is left."""
    counts = collections.Counter()

    def missing():
        return {(name, api) for name, op in OPERATIONS.items() for api in op.apis()} - {
            (name, api) for name, api, outcome in counts if outcome.startswith("accepted")}

    def steps(world):
        while missing() and draw.number < 2 * STEPS:
            step = draw.next_step(world.m, missing())
            assert parse(repr(step)) == [step]
            yield step
    for seed in range(10):
        draw = Draw(seed)
        check(seed, play(steps, counts=counts))
        if not missing():
            return
    pytest.fail(f"these have never succeeded: {sorted(missing())}")


@confman_only
@pytest.mark.check
@pytest.mark.cluster
def test_three_members_with_failures_and_awkward_names():
    """The seed ends once each kind of failure has struck."""
    setup, draw = Setup(members=3, faults=True), Draw(1, awkward=True)
    counts = collections.Counter()

    def missing():
        return {"kill leader", "cut own", "cut leader", "repeat"} - {
            kind[1] for kind in counts if kind[0] == "fault"}

    def steps(world):
        while missing() and draw.number < 4 * STEPS:
            yield draw.next_step(world.m)
    result = play(steps, setup, counts)
    check(1, result, setup)
    assert not missing() or result.is_abandoned
