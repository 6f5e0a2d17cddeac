"""Random everyday operations, by the roles of real projects, against a model of the promises:

- A change is whole or absent, and a refused one changes nothing.
- A write changes only what it names.
- Off stays off, and revoked stays revoked.
- Schemas, types, references, reviews, quotas and `deny` hold in every API.
- A certificate has only names that its grant allowed at the time, and a revoked one is in the CRL.
- Exit statuses, `deliveries` and `who-can` are true.
- After every accepted change, each environment's applications can load their configs.

For each step, the model (state.py, rules.py) says whether the server must refuse it, may refuse it
or must accept it, and what the state is afterwards. The checks of promises.py then compare the
server and six subscribed applications with that state. A failure is shrunk to a short script.
run.py replays a script, and plays other seeds; `make soak` gives it new ones.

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

Call m.doubt() where either answer is right, and raise Skip where the step does not apply. A seed
must repeat its run, so draw only from `d`, and never depend on the order of a set.

To add a promise, add a function with @promise() to promises.py. `run.py --counts` shows how often
each operation met each rule, and tests/sim/model/mutants has faults that the test must find.
"""
import pytest

from lib.node import confman_only
from model import run
from model.generator import Draw
from model.step import OPERATIONS, parse
from model.world import World


@confman_only
@pytest.mark.parametrize("seed", (1, 2, 3))
def test_seed(seed):
    result = run.play_seed(seed)
    if result.violation:
        pytest.fail(run.report(seed, result), pytrace=False)


def first_state():
    with World() as world:
        world.start()
        return world.m


@confman_only
def test_every_operation_is_drawn_and_its_script_can_be_read():
    """It plays the model alone, as if the server accepted every step that it may."""
    first, missing = first_state(), {(name, api) for name, op in OPERATIONS.items()
                                     for api in op.apis()}
    for seed in range(200):
        draw, m = Draw(seed), first
        for name, _ in missing if len(missing) < 30 else ():    # The last few are rare.
            draw.weights[OPERATIONS[name]] = max(draw.weights.values())
        for _ in range(run.STEPS if missing else 0):
            step = draw.next_step(m)
            assert parse(repr(step)) == [step]
            after = step.predict(m)
            if not after.refusals:
                missing.discard((type(step).__name__, step.api))
                m = run.settle(after)
    assert not missing
