"""Plays seeds or a script against the server, and shrinks what fails.

    tests/py tests/model/run.py 7 20-29     seeds; --fresh N draws new ones
    tests/py tests/model/run.py FILE        replays a script that a failure has printed
"""
import argparse
import collections
import concurrent.futures
import itertools
import os
import pathlib
import sys
import time
import zlib
from typing import NamedTuple

if __name__ == "__main__":
    del sys.path[0]     # This folder's modules are imported as the package `model`.

from lib.node import WAIT_MIN_SECONDS
from model.generator import LARGE_SIZE, Draw
from model.operations.waiting import Wait
from model.promises import PROMISES, Outcome, a_refusal_writes_nothing, read_keys
from model.rules import settle
from model.state import Skip
from model.step import parse
from model.world import Abandon, Violation, World

STEPS = 150
SHRINK_PATIENCE_SECONDS = 2     # A wrong guess costs only a longer script.


class Result(NamedTuple):
    lines: list             # (step, what it sent)
    counts: collections.Counter     # of (operation, API, outcome)
    violation: Violation | None = None

    @property
    def kind(self):
        """Two failures of the same kind probably have the same cause."""
        return self.violation and (type(self.lines[-1][0]).__name__, self.violation.promise)

    @property
    def script(self):
        return "".join(f"{step}\n" + "".join(f"    # {line[:400]}\n" for line in trace)
                       for step, trace in self.lines) + f"# {self.violation or 'passed'}\n"


class Player:
    def __init__(self, world):
        self.world, self.checked = world, {}
        self.revision, self.keys = read_keys(world)
        self.check(Outcome(True, world.m, world.m, self.keys, self.keys))

    def check(self, outcome):
        for promise in PROMISES:
            reads = promise.reads and promise.reads(self.world.m, outcome.new_keys)
            if not reads or reads != self.checked.get(promise):
                promise.check(self.world, outcome)
            self.checked[promise] = reads

    def preview(self, step):
        """Sends a dry run before a third of the steps that have one."""
        if not step.has_dry_run() or zlib.crc32(repr(step).encode()) % 3:
            return None
        reply = step.send(self.world, dry_run=True)
        a_refusal_writes_nothing(self.world, Outcome(False, self.world.m, self.world.m, self.keys,
                                                     read_keys(self.world)[1]))
        return reply

    def play(self, step, after):
        """`after` is the model's prediction. Returns the outcome in words."""
        world, before = self.world, self.world.m
        preview = self.preview(step)
        reply = step.send(world)
        if preview and preview.ok != reply.ok:
            raise Violation("the dry run was wrong", f"{preview.text} and then {reply.text}")
        if reply.ok and after.refusals:
            raise Violation("accepted in spite of: " + ", ".join(after.refusals), reply.text)
        if not reply.ok and not after.refusals and not after.doubts:
            raise Violation("refused without a reason", reply.text)
        if reply.ok:
            for name in after.drafts.keys() - before.drafts.keys():
                ids = {draft["id"] for draft in world.root.get("drafts")["items"]}
                if not ids - set(world.drafts.values()):
                    raise Violation("accepted without making a draft", reply.text)
                world.drafts[name] = max(ids)
            step.accepted(world, reply)
            world.m = settle(after)
            world.revisions += [self.revision] * (len(world.m.past) - len(before.past))
            world.start_applications()
        if world.m.rollout != after.rollout and reply.ok:
            world.until("the rollback of a refused value",
                        lambda: not world.root.get("rollouts?state=active")["items"])
        keys, (self.revision, self.keys) = self.keys, read_keys(world)
        self.check(Outcome(reply.ok, before, after if reply.ok else before, keys, self.keys))
        return "accepted" if reply.ok else (after.refusals or ["in doubt: " + after.doubts[0]])[0]


def play(steps, patience=WAIT_MIN_SECONDS):
    """`steps` is a function of the World that returns an iterator."""
    result = Result([], collections.Counter())
    with World(patience) as world:
        world.start()
        player = Player(world)
        for step in steps(world):
            try:
                after = step.predict(world.m)
            except Skip:
                continue
            world.trace = []
            result.lines.append((step, world.trace))
            try:
                result.counts[type(step).__name__, step.api, player.play(step, after)] += 1
            except Abandon as e:
                result.counts[type(step).__name__, step.api, str(e)] += 1
                break
            except Violation as e:
                return result._replace(violation=e)
    return result


def play_seed(seed, n_steps=STEPS, only=(), patience=WAIT_MIN_SECONDS, large_size=LARGE_SIZE):
    draw = Draw(seed, only, large_size)
    return play(lambda world: itertools.chain((draw.next_step(world.m) for _ in range(n_steps)),
                                              [Wait("root", "rest")]), patience)


def shrink(failed):
    """Removes ever shorter runs of steps, as long as the rest fails in the same way."""
    size = max(len(failed.lines) - 1, 1)
    while size:
        end = len(failed.lines) - 1
        while end > 0:
            steps, start = [step for step, _ in failed.lines], max(end - size, 0)
            result = play(lambda _: steps[:start] + steps[end:], SHRINK_PATIENCE_SECONDS)
            failed = result if result.kind == failed.kind else failed
            end = min(start, len(failed.lines) - 1)
        size = min(size // 2, len(failed.lines) - 1)
    return failed


def report(seed, result):
    return (f"# Seed {seed} failed at step {len(result.lines)}. To replay this shortened script, "
            f"run tests/py tests/model/run.py FILE\n{shrink(result).script}")


def try_seed(seed, options):
    result = play_seed(seed, options.steps, options.only, options.patience, options.large_size)
    if not result.violation:
        return result.counts, None
    return result.counts, (report(seed, result) if options.shrink else
                           f"# Seed {seed} failed at step {len(result.lines)}: "
                           f"{result.lines[-1][0]}: {result.violation}")


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", nargs="*", help="seeds, ranges of seeds, or a script")
    parser.add_argument("--fresh", type=int, default=0, metavar="N", help="play N new seeds")
    parser.add_argument("--steps", type=int, default=STEPS, help="the length of each seed")
    parser.add_argument("--only", type=lambda text: text.split(","), default=(),
                        help="draw only these operations, such as Set,Rollback")
    parser.add_argument("--large-size", type=int, default=LARGE_SIZE, metavar="N",
                        help="the most configs in a large change")
    parser.add_argument("--jobs", type=int, default=(os.cpu_count() or 1) + 1)
    parser.add_argument("--patience", type=float, default=WAIT_MIN_SECONDS, metavar="SECONDS",
                        help="how long to wait for an event")
    parser.add_argument("--no-shrink", dest="shrink", action="store_false")
    parser.add_argument("--counts", action="store_true", help="print how often each outcome came")
    return parser.parse_args()


def main():
    options = parse_arguments()
    os.environ.setdefault("CONFMAN_SPARSE_LOG", "1")
    if options.what and os.path.isfile(options.what[0]):
        steps = parse(pathlib.Path(options.what[0]).read_text())
        result = play(lambda _: steps, options.patience)
        print(result.script, end="")
        return bool(result.violation)
    first = int(time.time()) * 1000
    ranges = [[int(end) for end in word.split("-")] for word in options.what]
    seeds = [seed for ends in (*ranges, [first, first + options.fresh - 1])
             for seed in range(ends[0], ends[-1] + 1)]
    totals, failed = collections.Counter(), 0
    with concurrent.futures.ProcessPoolExecutor(options.jobs) as pool:
        for counts, text in pool.map(try_seed, seeds, [options] * len(seeds)):
            totals += counts
            failed += bool(text)
            print(text + "\n" if text else "", end="", flush=True)
    for kind, count in sorted(totals.items()) if options.counts else ():
        print(f"{count:6}", *kind)
    print(f"{totals.total()} steps of {len(seeds)} seeds, beginning with {seeds[:1]}")
    print(f"{len(seeds) - failed} passed, {failed} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
