"""Runs a stage of tests/steps/table.txt: tests/py -m steps STAGE [STEP...].

Each step leaves its log and its result in build/steps/STAGE. The last line is "N passed, N failed,
N skipped". `tests/py -m steps totals STAGE...` prints that line for stages that have run."""
import argparse
import fnmatch
import json
import os
import re
import shutil
import signal
import sys
import time

from steps import plan, table
from steps.pool import COUNTS, Job, Pool, Result
from steps.table import ROOT, SHARES, STAGES, Step

RESULTS = ROOT / "build/steps"
BUILDS = ("quick", "lto", "asan", "tsan", "cov")
SECONDS_IN_CI, SECONDS_ELSEWHERE = 20, 90
ROTATION_SECONDS = 900      # from the start of the first test of CI's share and of recent changes
CHECK_SECONDS = 3000        # On a very slow machine, they end this long after the stage began.
TAIL_LINES = 150


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/py -m steps", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stage", choices=(*STAGES, "totals"))
    parser.add_argument("names", nargs="*", metavar="STEP", help="only these; * matches anything")
    parser.add_argument("--part", type=int, help="only this part of the stage")
    parser.add_argument("--resume", action="store_true", help="skip the steps that have passed")
    parser.add_argument("--list", action="store_true", help="print the steps, and run none")
    parser.add_argument("--share", type=int, choices=SHARES, help="instead of the commit's")
    parser.add_argument("--seed", type=int, help="instead of the commit's, or the clock's")
    parser.add_argument("--seconds", type=int, help="the length of each random run")
    return parser.parse_intermixed_args()


def is_large_tmpfs(folder: str) -> bool:
    """True if it has 8 GiB free, and programs may run from it."""
    with open("/proc/mounts", encoding="utf-8") as f:
        mounts = re.findall(rf"^\S+ {folder} tmpfs (\S+)", f.read(), re.M)
    return bool(mounts) and "noexec" not in mounts[-1] and shutil.disk_usage(folder).free >= 8 << 30


def base_environment(stage: str) -> dict[str, str]:
    # Without PYTHONDONTWRITEBYTECODE, the workers of pytest share the compiled tests.
    environment = {name: value for name, value in os.environ.items() if name not in (
        "MAKEFLAGS", "MFLAGS", "MAKELEVEL", "PYTHONDONTWRITEBYTECODE")}
    if "TMPDIR" not in environment and is_large_tmpfs("/dev/shm"):
        environment["TMPDIR"] = "/dev/shm"      # Thousands of servers sync a new log.
    if stage != "test":
        environment["WERROR"] = "-Werror"
    if os.path.isdir("/usr/lib/ccache"):
        environment.update(PATH="/usr/lib/ccache:" + environment["PATH"], CCACHE_NOHASHDIR="1")
    return environment


def read_results(stage: str) -> dict[str, tuple[Result, str]]:
    """The result of each step that has run, and its commit."""
    rows = {path.stem: json.loads(path.read_text())
            for path in (RESULTS / stage).glob("*.json")}
    return {name: (Result(**row["result"]), row["commit"]) for name, row in rows.items()}


def counts(results: list[Result]) -> str:
    return ", ".join(f"{sum(getattr(result, outcome) for result in results)} {outcome}"
                     for outcome in ("passed", "failed", "skipped"))


class Run:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options, self.table, self.commit = options, table.read(), plan.head()
        self.folder = RESULTS / options.stage
        self.in_ci = options.stage in ("test", "check")
        self.share = options.share or self.commit.share
        self.seed = options.seed or (self.commit.seed if self.in_ci else int(time.time()))
        self.parts = [] if self.in_ci else plan.parts(self.table, options.stage)
        self.late: set[str] = set()
        self.deadline = time.time() + CHECK_SECONDS

    def choose(self) -> list[Step]:
        options = self.options
        steps = plan.at(self.table, options.stage)
        if options.names:
            steps = [step for step in self.table.steps.values()
                     if any(fnmatch.fnmatchcase(step.name, name) for name in options.names)]
            if not steps:
                sys.exit(f"steps: no step is named {' or '.join(options.names)}; see --list")
        elif options.part is not None:
            if not 1 <= options.part <= len(self.parts):
                sys.exit(f"steps: {options.stage} has {len(self.parts)} parts; see --list")
            steps = self.parts[options.part - 1]
        elif options.stage == "check":
            steps += self.rotation(steps)
        if options.resume:
            passed = {name for name, (result, _) in read_results(options.stage).items()
                      if not result.failed and not result.note}
            steps = [step for step in steps if step.name not in passed]
        return self.table.with_needs(steps)

    def rotation(self, always: list[Step]) -> list[Step]:
        share = plan.at(self.table, f"share{self.share}")
        changed, left = plan.changed_steps(self.table, always + share, self.commit.changed)
        print(f"This is share {self.share} of {len(SHARES)}.")
        if left:
            print("Changed lately, but beyond the budget:", *(step.name for step in left))
        self.late = {step.name for step in share + changed}
        return share + changed

    def prepare(self, step: Step) -> Job | Result:
        environment = base_environment(self.options.stage)
        if step.name in self.late:
            self.deadline = min(self.deadline, time.time() + ROTATION_SECONDS)
            if time.time() > self.deadline:
                return Result(skipped=1, note="the rotation's time is over")
            environment["CONFMAN_DEADLINE"] = str(int(self.deadline))
        if step.needs and step.needs[0] in BUILDS:
            build = "build/" + step.needs[0]
            environment["CONFMAN_BIN"] = build + "/confman"
            if step.needs[0] != "lto":      # With that build, the tests install the library.
                environment["CONFMAN_DRIVER"] = build + "/driver"
            if step.needs[0] == "quick":
                environment["LINEAR_BIN"] = build + "/linear"
        seconds = self.options.seconds or (SECONDS_IN_CI if self.in_ci else SECONDS_ELSEWHERE)
        environment.update(seed=str(self.seed), seconds=str(seconds), share=str(step.share),
                           cores=str(os.cpu_count()),
                           changed=" ".join(step.follows(self.commit.changed)))
        return Job(self.table.script(step), environment, self.folder / f"{step.name}.log")

    def report(self, step: Step, result: Result) -> None:
        (self.folder / f"{step.name}.json").write_text(json.dumps(
            {"result": result._asdict(), "commit": self.commit.name}))
        print(f"{step.name:24}{result.wall:5.0f} s, CPU {result.cpu:4.0f} s   {counts([result])}" +
              (f": {result.note}." if result.note else "."), flush=True)
        if result.failed and not result.note:
            log = self.folder / f"{step.name}.log"
            lines = [line for line in log.read_text(errors="replace").splitlines()
                     if not COUNTS.match(line) and not line.startswith(("  CC ", "  LD "))]
            print(*("    " + line for line in lines[-TAIL_LINES:]),
                  f"    (the whole output is in {log.relative_to(ROOT)})", sep="\n", flush=True)

    def print_steps(self, steps: list[Step]) -> None:
        part_of = {step: f"part {n}" for n, part in enumerate(self.parts, 1) for step in part}
        for step in steps:
            print(f"{step.name:24}{step.wall:5.0f} s, CPU {step.cpu:4.0f} s   "
                  f"{part_of.get(step, '')}".rstrip())
        print(f"about {plan.seconds(steps) / 60:.0f} minutes on {plan.PROCESSORS} processors")

    def print_parts(self) -> None:
        """What is known of each part, from this run and from earlier ones."""
        known = read_results(self.options.stage)
        for number, part in enumerate(self.parts, 1):
            ran = [known[step.name] for step in part if step.name in known]
            commits = ", ".join(sorted({commit for _, commit in ran}))
            print(f"Part {number}: {len(ran)} of {len(part)} steps have run" +
                  (f", at {commits}: {counts([result for result, _ in ran])}." if ran else "."))

    def run(self) -> list[Result]:
        options, steps = self.options, self.choose()
        if options.list:
            self.print_steps(steps)
            sys.exit(0)
        if not (options.resume or options.names or options.part):
            shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True, exist_ok=True)
        print(f"Stage {options.stage} of commit {self.commit.name}, with seed {self.seed}.",
              flush=True)
        started, pool = time.monotonic(), Pool(self.prepare, self.report, os.cpu_count() or 1)
        pool.run(steps, self.late)
        results = list(pool.results.values())
        self.print_parts()
        print(f"Stage {options.stage} took {time.monotonic() - started:.0f} s, "
              f"CPU {sum(result.cpu for result in results):.0f} s.")
        return results


def main() -> int:
    options = parse_options()
    # The pool ends its steps on the way out. Under nohup, they would inherit an ignored SIGHUP.
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, lambda *_: sys.exit("steps: interrupted; --resume continues"))
    if options.stage == "totals":
        results = [result for stage in options.names for result, _ in read_results(stage).values()]
    else:
        results = Run(options).run()
    print(counts(results))
    return int(any(result.failed for result in results))


if __name__ == "__main__":
    sys.exit(main())
