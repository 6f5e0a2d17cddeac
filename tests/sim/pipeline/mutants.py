"""Builds the server with each bug of the table `mutants`, and runs the black-box test that the
table names for it. The test must pass without the bug, and fail with it.

    mutants.py [NAME...]      MODE names the build whose objects are used (default: quick)
"""
import concurrent.futures
import os
import pathlib
import re
import subprocess
import sys
import tempfile

from lib.node import ROOT
from sim.mutant_table import find_test, mutate, read_table

MODE = os.environ.get("MODE", "quick")
OUT = "build/" + MODE
SERVER = OUT + "/confman"


def run(*command, **variables):
    return subprocess.run(command, cwd=ROOT, text=True, stdout=subprocess.PIPE, check=False,
                          stderr=subprocess.STDOUT, env={**os.environ, **variables})


def must_run(*command):
    done = run(*command)
    if done.returncode:
        raise SystemExit(done.stdout)
    return done.stdout


def link_command():
    """Builds the server, and returns the words of the command that links it."""
    make = ("make", "--no-print-directory", "MODE=" + MODE, SERVER)
    must_run(*make, f"-j{os.cpu_count()}")
    lines = must_run(*make, "-n", "-W", OUT + "/src/main.o", "V=1").splitlines()
    return next(line for line in lines if f"-o {SERVER} " in line).split()


def build(mutant, link, work):
    """Compiles only the changed files, outside the source tree. Returns the binary."""
    words = [word for word in link if not word.startswith("-M")]
    for number, (path, text) in enumerate(mutate(mutant).items()):
        source = work / f"{number}.c"
        source.write_text(text)
        must_run(words[0], "-std=c11", "-D_GNU_SOURCE", "-O0", "-w", "-Isrc", f"-I{OUT}/gen", "-c",
                 "-o", f"{work}/{number}.o", source)
        words[words.index(f"{OUT}/{path.relative_to(ROOT).with_suffix('.o')}")] = \
            f"{work}/{number}.o"
    words[words.index("-o") + 1] = f"{work}/confman"
    must_run(*words)
    return f"{work}/confman"


def run_test(name, binary):
    """Returns pytest's exit status and the first line of the failure."""
    done = run(sys.executable, "-m", "pytest", "-q", "-m", "", find_test(name),
               CONFMAN_BIN=binary)
    lines = re.findall(r"(?m)^E +(.*)", done.stdout) or done.stdout.splitlines()[-1:]
    return done.returncode, " ".join(lines)[:160]


def try_mutant(mutant, link):
    with tempfile.TemporaryDirectory() as work:
        return run_test(mutant.test, build(mutant, link, pathlib.Path(work)))


def main():
    table = [m for m in read_table("pipeline") if m.name in sys.argv[1:] or not sys.argv[1:]]
    link, caught = link_command() if table else [], 0
    # Many tests fail by waiting for a deadline, so there are more workers than processors.
    with concurrent.futures.ThreadPoolExecutor((os.cpu_count() or 1) + 3) as pool:
        unmutated = {name: pool.submit(run_test, name, SERVER) for name in {m.test for m in table}}
        for mutant, job in [(m, pool.submit(try_mutant, m, link)) for m in table]:
            (before, why), (after, seen) = unmutated[mutant.test].result(), job.result()
            if before != 0:
                print(f"{mutant.name:28} NOT TRIED: {mutant.test} fails without it: {why}")
            elif after != 1:    # Another status means that pytest could not run the test.
                print(f"{mutant.name:28} NOT FOUND by {mutant.test}: {seen}")
            else:
                print(f"{mutant.name:28} found by {mutant.test}: {seen}")
                caught += 1
            sys.stdout.flush()
    print(f"{caught} passed, {len(table) - caught} failed")
    return caught != len(table)


if __name__ == "__main__":
    sys.exit(main())
