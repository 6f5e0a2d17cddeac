"""Builds the server with each bug of the table `mutants`. The model must find it by the script of
its name in scripts/, or else by one of the first seeds.

    mutants.py [NAME...]      MODE names the build whose objects are used (default: quick)
"""
import concurrent.futures
import os
import pathlib
import sys
import tempfile

from model.player import Setup, play, play_seed
from model.step import parse
from sim.mutant_table import read_table
from sim.pipeline.mutants import SERVER, build, link_command

SEEDS = 10
SCRIPTS = pathlib.Path(__file__).parent / "scripts"
PATIENCE_SECONDS = 20   # for a mutant, which may never do what is awaited


def failure(binary, source, setup):
    """Plays a script or a seed. Returns what went wrong, or an empty text."""
    os.environ.update(CONFMAN_BIN=binary, CONFMAN_SPARSE_LOG="1")
    result = (play_seed(source, setup=setup) if isinstance(source, int) else
              play(lambda _: parse(source.read_text()), setup))
    return result.violation and f"{result.lines[-1][0]}: {result.violation}".splitlines()[0][:200]


def try_mutant(mutant, link):
    """Returns whether it was found, and how."""
    with tempfile.TemporaryDirectory() as work:
        binary = build(mutant, link, pathlib.Path(work))
        for source in (*SCRIPTS.glob(mutant.name), *range(1, SEEDS + 1)):
            if seen := failure(binary, source, Setup(PATIENCE_SECONDS)):
                name = f"seed {source}" if isinstance(source, int) else "its script"
                if failure(SERVER, source, Setup()):
                    return False, f"NOT TRIED: {name} fails without it"
                return True, f"found by {name}: {seen}"
    return False, f"NOT FOUND in {SEEDS} seeds"


def report(mutant, link):
    try:
        return try_mutant(mutant, link)
    except (Exception, SystemExit) as e:    # The other mutants are still tried.
        return False, f"NOT TRIED: {e}"


def main():
    table = [m for m in read_table("model") if m.name in sys.argv[1:] or not sys.argv[1:]]
    link, caught = link_command() if table else [], 0
    with concurrent.futures.ProcessPoolExecutor((os.cpu_count() or 1) + 1) as pool:
        for mutant, (found, text) in zip(table, pool.map(report, table, [link] * len(table))):
            print(f"{mutant.name:28} {text}", flush=True)
            caught += found
    print(f"{caught} passed, {len(table) - caught} failed")
    return caught != len(table)


if __name__ == "__main__":
    sys.exit(main())
