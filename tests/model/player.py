"""Sends steps to the servers, and compares each outcome with the model's prediction."""
import collections
import itertools
import math
import time
import traceback
import zlib
from typing import Any, Callable, Iterable, NamedTuple

from lib.node import WAIT_MIN_SECONDS
from model.drafts import settle
from model.excuses import Excuse
from model.failures import Failure
from model.generator import Draw
from model.operations.waiting import Wait
from model.promises import Outcome, check_promises
from model.state import Absent, Skip, State, area_of
from model.step import Step
from model.world import Abandon, Violation, World, expect_equal

STEPS = 150


class Setup(NamedTuple):
    patience: float = WAIT_MIN_SECONDS
    members: int = 1
    faults: bool = False
    unexcused: Excuse | None = None


class Result(NamedTuple):
    lines: list             # (step, what it sent)
    counts: collections.Counter     # of (operation, API, outcome), and ("fault", its kind)
    reads: collections.Counter      # direct ones, by "root" and "others"
    denied: list            # each use of Setup.unexcused
    violation: Violation | None = None
    is_abandoned: bool = False

    @property
    def kind(self) -> Any:
        """Two failures of the same kind probably have the same cause."""
        return self.violation and (type(self.lines[-1][0]).__name__, self.violation.promise)

    @property
    def script(self) -> str:
        return "".join(f"{step}\n" + "".join(f"    # {line[:400]}\n" for line in trace)
                       for step, trace in self.lines) + "".join(
            f"# {line}\n" for line in str(self.violation or "passed").splitlines())


class Player:
    def __init__(self, world: World) -> None:
        self.world, self.keys = world, world.read_keys()
        self.checked: dict = {}
        check_promises(world, Outcome(True, world.m, self.keys, self.keys), self.checked)

    def preview(self, step: Step) -> Any:
        """Sends a dry run before a third of the steps that have one."""
        if not step.has_dry_run() or zlib.crc32(repr(step).encode()) % 3:
            return None
        reply = step.send(self.world, dry_run=True)
        expect_equal("a dry run has written keys", self.world.written_since(self.keys), set())
        return reply

    def accept(self, step: Step, reply: Any, after: State, revision: int) -> None:
        world, before = self.world, self.world.m
        for name in after.drafts.keys() - before.drafts.keys():
            area = area_of(next(iter(after.drafts[name].writes))[1])
            world.drafts[name] = world.new_draft(area, reply)
        step.accepted(world, reply)
        world.m = settle(after)
        world.revisions += [revision] * (len(world.m.past) - len(before.past))
        world.start_applications()
        if after.rollout and not world.m.rollout:
            reader = world.reader(area_of(next(iter(after.rollout.writes))[1]))
            world.until("the rollback of a refused value",
                        lambda: not reader.get("rollouts?state=active")["items"])
            world.servers.catch_up(world.tokens["root"])

    def play(self, step: Step, after: State, fault: Failure | None) -> str:
        """`after` is the model's prediction. Returns the outcome in words."""
        world, revision = self.world, self.world.revision
        if fault:
            world.servers.move(fault.member)
        preview = self.preview(step)
        reply = step.send(world, fault=fault)
        if preview and preview.ok != reply.ok:
            raise Violation("the dry run was wrong", f"{preview.text} and then {reply.text}")
        if reply.ok and after.refusals:
            raise Violation("accepted in spite of: " + ", ".join(after.refusals), reply.text)
        if not reply.ok and not after.refusals and not after.doubts:
            raise Violation("refused without a reason", reply.text)
        if reply.ok:
            self.accept(step, reply, after, revision)
        if fault:
            fault.finish()
        if isinstance(step, Wait) or fault and fault.has_killed:
            self.checked.clear()
        keys, self.keys = self.keys, world.read_keys()
        check_promises(world, Outcome(reply.ok, after, keys, self.keys), self.checked)
        if after.doubts and not after.refusals:
            return f"{'accepted' if reply.ok else 'refused'} in doubt: {after.doubts[0].name}"
        return "accepted" if reply.ok else after.refusals[0]


def play(steps: Callable[[World], Iterable[Step]], setup: Setup = Setup(),
         counts: collections.Counter | None = None) -> Result:
    result = Result([], collections.Counter() if counts is None else counts, collections.Counter(),
                    [])
    with World(setup.patience, setup.members) as world:
        world.start()
        world.m.unexcused, world.m.denied = setup.unexcused, result.denied
        player = Player(world)
        for step in steps(world):
            try:
                after = step.predict(world.m)
            except (Skip, Absent):
                continue
            world.trace, world.n_steps = [], world.n_steps + 1
            result.lines.append((step, world.trace))
            fault = Failure(world, step) if setup.faults else None
            try:
                result.counts[type(step).__name__, step.api, player.play(step, after, fault)] += 1
            except Abandon as e:
                result.counts[type(step).__name__, step.api, str(e)] += 1
                result = result._replace(is_abandoned=True)
                break
            except Violation as e:
                return result._replace(violation=e)
            except (AssertionError, LookupError, OSError):
                return result._replace(violation=Violation("a request of the checks failed",
                                                           traceback.format_exc(-3)))
            if fault and fault.has_struck:
                result.counts["fault", fault.kind] += 1
        for token, count in world.servers.reads.items():
            result.reads["root" if token == world.tokens["root"] else "others"] += count
    return result


def play_seed(seed: int, n_steps: int = STEPS, setup: Setup = Setup(), deadline: float = math.inf,
              **options: Any) -> Result:
    """The options are those of Draw."""
    draw = Draw(seed, **options)
    return play(lambda world: itertools.chain(
        (draw.next_step(world.m) for _ in range(n_steps) if time.monotonic() < deadline),
        [Wait("root", "rest")]), setup)
