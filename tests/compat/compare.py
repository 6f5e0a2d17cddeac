"""Sends the same requests and commands to this build and to another, and fails on any difference.

It checks a change that must not alter behaviour. CONFMAN_BIN names this build. The parts are
routes/FAMILY/SCENARIO (route_parts.py) and verbs/SCENARIO (verb_parts.py)."""
import argparse
import concurrent.futures
import glob
import os
import re
import subprocess
import sys

from compat import route_parts, verb_parts
from lib.node import ROOT, confman_bin
from lib.recording import all_differences
from lib.release import Release

PARTS: dict = {**route_parts.PARTS, **verb_parts.PARTS}
ENVIRONMENT = dict(CONFMAN_SPARSE_LOG="1", CONFMAN_BCRYPT_COST="4")


def binary_of(against):
    if os.path.isfile(against):
        return os.path.abspath(against)
    commit = subprocess.check_output(["git", "rev-parse", "--verify", against + "^{commit}"],
                                     cwd=ROOT, text=True).strip()
    return Release(commit[:12], commit, 0, 0).build("confman")


def every_route_has_a_row():
    test, = glob.glob(os.path.join(ROOT, "tests", "*", "routes_test.py"))
    done = subprocess.run([sys.executable, "-m", "pytest", "-q", test + "::Tables"], cwd=ROOT,
                          capture_output=True, text=True, check=False)
    print(done.stdout * (done.returncode != 0), end="")
    return done.returncode == 0


def record(part, binary):
    os.environ.update(ENVIRONMENT, CONFMAN_BIN=binary)
    function, *arguments = PARTS[part]
    return function(*arguments)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", required=True, metavar="COMMIT_OR_BINARY")
    parser.add_argument("-k", default="", metavar="REGEX", help="selects among " + " ".join(PARTS))
    parser.add_argument("--lines", type=int, default=30, help="differences to print for each part")
    options = parser.parse_args()
    parts = [part for part in PARTS if re.search(options.k, part)]
    if not parts:
        parser.error("no part matches " + options.k)
    binaries = binary_of(options.against), confman_bin()
    results = [] if options.k else [every_route_has_a_row()]
    with concurrent.futures.ProcessPoolExecutor(max(2, os.cpu_count() or 2)) as pool:
        jobs = {part: [pool.submit(record, part, binary) for binary in binaries] for part in parts}
        for part, (old, new) in jobs.items():
            if error := old.exception() or new.exception():
                lines = [f"{binaries[not old.exception()]}: {error.__cause__ or error}"]
                print(f"{part}: could not be recorded")
            else:
                lines = list(all_differences(old.result(), new.result()))
                print(f"{part}: {len(old.result())} compared, {len(lines)} differences")
            print("".join(f"    {line}\n" for line in lines[:options.lines]), end="", flush=True)
            results.append(not lines)
    print(f"{sum(results)} passed, {results.count(False)} failed")
    return not all(results)


if __name__ == "__main__":
    sys.exit(main())
