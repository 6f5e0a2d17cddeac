"""Runs steps side by side, so that work which waits leaves the processors to work which computes.

A step's load is its CPU time divided by its wall time. Of the steps whose needs are met, the one
with the longest chain behind it starts first. A failure stops only the steps that need it."""
import contextlib
import os
import pathlib
import re
import signal
import subprocess
import time
from typing import Callable, NamedTuple

from steps.table import ROOT, Step

SKIPPED_STATUS = 77     # as in automake: the step cannot run on this machine
LOAD_MIN = 0.15
OVERLOAD = 1.25         # Steps start below this load, so that no pause idles a processor.
LIMIT_MIN_SECONDS = 1800
COUNTS = re.compile(r"^(\d+) passed, (\d+) failed(?:, (\d+) skipped)?$", re.M)


class Result(NamedTuple):
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    cpu: float = 0
    wall: float = 0
    note: str = ""      # why it did not run to its end


class Job(NamedTuple):
    script: str
    environment: dict[str, str]
    log: pathlib.Path


def judge(status: int, output: str) -> Result:
    """The counts of the last line "N passed, N failed". A command without one is one test."""
    if status == SKIPPED_STATUS:
        return Result(skipped=1, note=output.strip().rpartition("\n")[2] or "skipped")
    lines = COUNTS.findall(output)
    passed, failed, skipped = (int(n or 0) for n in lines[-1]) if lines else (status == 0, 0, 0)
    return Result(int(passed), failed or int(status != 0), skipped)


class Pool:
    def __init__(self, prepare: Callable[[Step], Job | Result],
                 report: Callable[[Step, Result], None], processors: int) -> None:
        """prepare() returns how to run a step, or the result of a step that is not to run."""
        self.prepare, self.report, self.processors = prepare, report, processors
        self.results: dict[str, Result] = {}
        self.running: dict[int, tuple[Step, Job, float, subprocess.Popen[bytes]]] = {}

    def load(self, step: Step) -> float:
        return min(max(step.cpu / step.wall, LOAD_MIN), self.processors)

    def has_room(self, step: Step) -> bool:
        running = [other for other, *_ in self.running.values()]
        if running and any("alone" in one.when for one in (step, *running)):
            return False
        return sum(map(self.load, running)) < self.processors * OVERLOAD

    def finish(self, step: Step, result: Result) -> None:
        self.results[step.name] = result
        self.report(step, result)

    def try_start(self, step: Step) -> bool:
        """Returns false if the step has to wait."""
        if not self.results.keys() >= set(step.needs):
            return False
        for need in step.needs:
            result = self.results[need]
            if result.failed or result.note:
                self.finish(step, Result(failed=int(result.failed > 0), note=f"needs {need}",
                                         skipped=int(not result.failed)))
                return True
        if not self.has_room(step):
            return False
        job = self.prepare(step)
        if isinstance(job, Result):
            self.finish(step, job)
            return True
        limit = str(int(max(LIMIT_MIN_SECONDS, 4 * step.wall)))
        with job.log.open("wb") as log:
            process = subprocess.Popen(
                ["timeout", "--verbose", "--kill-after=10", limit, "sh", "-c", job.script],
                cwd=ROOT, env=job.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                process_group=0)
        self.running[process.pid] = step, job, time.monotonic(), process
        return True

    def wait_for_one(self) -> None:
        pid, status, usage = os.wait4(-1, 0)
        if pid not in self.running:     # an orphan, if this process is a container's first
            return
        step, job, started, process = self.running.pop(pid)
        process.returncode = os.waitstatus_to_exitcode(status)
        end_group(pid)
        result = judge(process.returncode, job.log.read_text(errors="replace"))
        self.finish(step, result._replace(cpu=usage.ru_utime + usage.ru_stime,
                                          wall=time.monotonic() - started))

    def run(self, steps: list[Step], late: set[str]) -> None:
        """The steps are listed after those that they need. Those named in `late` have a deadline,
        so they start after all others, and the cheapest first."""
        chain: dict[str, float] = {}
        for step in reversed(steps):
            chain[step.name] = step.wall + max(
                (chain[other.name] for other in steps if step.name in other.needs), default=0)
        waiting = sorted(steps, key=lambda x: x.cpu if x.name in late else -chain[x.name])
        try:
            while waiting or self.running:
                due = [step for step in waiting if step.name not in late] or waiting
                started = next((step for step in due if self.try_start(step)), None)
                if started:
                    waiting.remove(started)
                else:
                    self.wait_for_one()
        finally:
            for pid in self.running:
                end_group(pid)


def end_group(pid: int) -> None:
    """Ends what a step has left running."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)
