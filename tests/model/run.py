"""Plays seeds or a script against the server, and shrinks what fails.

    tests/py tests/model/run.py 7 20-29     seeds; --fresh N draws new ones
    tests/py tests/model/run.py --first 7 --seconds 60 --members 3 --faults --awkward
    tests/py tests/model/run.py FILE        replays a script that a failure has printed
"""
import argparse
import collections
import concurrent.futures
import itertools
import math
import os
import pathlib
import sys
import time

if __name__ == "__main__":
    del sys.path[0]     # This folder's modules are imported as the package `model`.

from model.generator import LARGE_SIZE
from model.player import STEPS, Setup, play, play_seed
from model.step import parse

SHRINK_PATIENCE_SECONDS = 5     # A wrong guess costs only a longer script.
SHRINK_SECONDS = 120


def shrink(failed, setup):
    """Removes ever shorter runs of steps, as long as the rest fails in the same way."""
    size, deadline = max(len(failed.lines) - 1, 1), time.monotonic() + SHRINK_SECONDS
    while size:
        end = len(failed.lines) - 1
        while end > 0 and time.monotonic() < deadline:
            steps, start = [step for step, _ in failed.lines], max(end - size, 0)
            result = play(lambda _: steps[:start] + steps[end:],
                          setup._replace(patience=SHRINK_PATIENCE_SECONDS))
            failed = result if result.kind == failed.kind else failed
            end = min(start, len(failed.lines) - 1)
        size = min(size // 2, len(failed.lines) - 1)
    return failed


def report(seed, result, setup=Setup()):
    options = f" --members {setup.members}" * (setup.members > 1) + " --faults" * setup.faults
    return (f"# Seed {seed} failed at step {len(result.lines)}. To replay this shortened script, "
            f"run tests/py tests/model/run.py{options} FILE\n{shrink(result, setup).script}")


def try_seed(seed, options, deadline):
    result = play_seed(seed, options.steps, options.setup, deadline, only=options.only,
                       large_size=options.large_size, awkward=options.awkward)
    if not result.violation:
        return result.counts, result.reads, None
    return result.counts, result.reads, (
        report(seed, result, options.setup) if options.shrink else
        f"# Seed {seed} failed at step {len(result.lines)}: {result.lines[-1][0]}: "
        f"{result.violation}")


def try_seeds(seeds, options):
    """Yields the result of each seed. When the time is up, those under way end early."""
    deadline, seeds, running = time.monotonic() + options.seconds, iter(seeds), set()
    with concurrent.futures.ProcessPoolExecutor(options.jobs) as pool:
        while True:
            free = (options.jobs - len(running)) * (time.monotonic() < deadline)
            running |= {pool.submit(try_seed, seed, options, deadline)
                        for seed in itertools.islice(seeds, free)}
            if not running:
                return
            done, running = concurrent.futures.wait(running, return_when="FIRST_COMPLETED")
            yield from (job.result() for job in done)


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", nargs="*", help="seeds, ranges of seeds, or a script")
    parser.add_argument("--fresh", type=int, default=0, metavar="N", help="play N new seeds")
    parser.add_argument("--first", type=int, metavar="SEED",
                        help="play this seed and the following ones, for --seconds")
    parser.add_argument("--seconds", type=float, default=math.inf, metavar="N",
                        help="draw no further step after this time")
    parser.add_argument("--members", type=int, choices=(1, 3), default=1)
    parser.add_argument("--faults", action="store_true",
                        help="kill members and lose responses; it needs --members 3")
    parser.add_argument("--awkward", action="store_true", help="also draw awkward names")
    parser.add_argument("--steps", type=int, default=STEPS, help="the length of each seed")
    parser.add_argument("--only", type=lambda text: text.split(","), default=(),
                        help="draw only these operations, such as Set,Rollback")
    parser.add_argument("--large-size", type=int, default=LARGE_SIZE, metavar="N",
                        help="the most configs in a large change")
    parser.add_argument("--jobs", type=int, default=(os.cpu_count() or 1) + 1)
    parser.add_argument("--patience", type=float, default=Setup().patience, metavar="SECONDS",
                        help="how long to wait for an event")
    parser.add_argument("--no-shrink", dest="shrink", action="store_false")
    parser.add_argument("--counts", action="store_true", help="print how often each outcome came")
    options = parser.parse_args()
    if options.faults and options.members == 1:
        parser.error("--faults needs --members 3")
    if options.first is not None and (options.seconds == math.inf or options.what or options.fresh):
        parser.error("--first needs --seconds, and excludes other seeds")
    options.setup = Setup(options.patience, options.members, options.faults)
    return options


def main():
    options = parse_arguments()
    os.environ.setdefault("CONFMAN_SPARSE_LOG", "1")
    if options.what and os.path.isfile(options.what[0]):
        steps = parse(pathlib.Path(options.what[0]).read_text())
        result = play(lambda _: steps, options.setup)
        print(result.script, end="")
        return bool(result.violation)
    first = int(time.time()) * 1000
    ranges = [[int(end) for end in word.split("-")] for word in options.what]
    seeds = [seed for ends in (*ranges, [first, first + options.fresh - 1])
             for seed in range(ends[0], ends[-1] + 1)]
    seeds = seeds if options.first is None else range(options.first, 1 << 62)
    totals, reads, played, failed = collections.Counter(), collections.Counter(), 0, 0
    for counts, readers, text in try_seeds(seeds, options):
        totals, reads = totals + counts, reads + readers
        played, failed = played + 1, failed + bool(text)
        print(text + "\n" if text else "", end="", flush=True)
    for kind, count in sorted(totals.items()) if options.counts else ():
        print(f"{count:6}", *kind)
    print(f"{sum(count for kind, count in totals.items() if kind[0] != 'fault')} steps of {played} "
          f"seeds, beginning with {list(seeds[:1])}; root sent {reads['root']} of {reads.total()} "
          "reads")
    print(f"{played - failed} passed, {failed} failed")
    return bool(failed or not played)


if __name__ == "__main__":
    sys.exit(main())
