"""Builds the server with each bug of the table `mutants`, and plays seeds of tests/model until one
fails. Prints how many seeds that took.

    mutants.py [NAME...]      MODE names the build whose objects are used (default: quick)
"""
import concurrent.futures
import os
import pathlib
import sys
import tempfile

from model.run import play_seed
from sim.mutant_table import read_table
from sim.pipeline.mutants import SERVER, build, link_command

SEEDS = 100
PATIENCE_SECONDS = 20


def first_failure(binary, seeds):
    os.environ.update(CONFMAN_BIN=binary, CONFMAN_SPARSE_LOG="1")
    for seed in seeds:
        result = play_seed(seed, patience=PATIENCE_SECONDS)
        if result.violation:
            return seed, f"{result.lines[-1][0]}: {result.violation}".splitlines()[0][:160]
    return None, ""


def try_mutant(mutant, link):
    """Returns whether it was found, and how."""
    with tempfile.TemporaryDirectory() as work:
        seed, seen = first_failure(build(mutant, link, pathlib.Path(work)), range(1, SEEDS + 1))
    if seed is None:
        return False, f"NOT FOUND in {SEEDS} seeds"
    if first_failure(SERVER, [seed])[0]:
        return False, f"NOT TRIED: seed {seed} fails without it"
    return True, f"found by seed {seed}: {seen}"


def main():
    table = [m for m in read_table("model") if m.name in sys.argv[1:] or not sys.argv[1:]]
    link, caught = link_command() if table else [], 0
    with concurrent.futures.ProcessPoolExecutor((os.cpu_count() or 1) + 1) as pool:
        for mutant, (found, text) in zip(table, pool.map(try_mutant, table, [link] * len(table))):
            print(f"{mutant.name:28} {text}", flush=True)
            caught += found
    print(f"{caught} passed, {len(table) - caught} failed")
    return caught != len(table)


if __name__ == "__main__":
    sys.exit(main())
