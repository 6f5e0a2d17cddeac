"""Counts the Python tests of each stage and share, and fails if a test or a test program is in
none: tests/py -m steps.census."""
import argparse
import collections
import contextlib
import io
import re
import subprocess
import sys

import pytest
from _pytest.mark import KeywordMatcher, MarkMatcher
from _pytest.mark.expression import Expression

from steps import table
from steps.selection import share_of
from steps.table import ROOT, SHARES, STAGES, Step, Table

# Files that look like tests or test programs, and why no step names them.
NOT_STEPS = {
    "tests/perf/": "benchmarks, which need an idle machine: make bench",
    "tests/sdk/bench/": "benchmarks",
    "tests/lib/": "shared code, whose classes are bases of tests",
    "tests/cover/table.py": "the report of make cover",
    "tests/steps/__main__.py": "the runner",
    "tests/compat/compare.py": "needs a second build: make compare",
    "tests/compat/write_data.py": "writes a release's data",
    "tests/web/demo.py": "a server to try the web UI on",
}
# Files that another one runs.
RUN_BY = {
    "tests/compat/old_logs.py": "tests/compat/run.py",
    "tests/compat/pages.py": "tests/compat/run.py",
    "tests/compat/rolling_upgrade.py": "tests/compat/run.py",
    "tests/notify/judges/read.py": "tests/notify/judged_messages.py",
    "tests/pipeline/openapi/fuzz.py": "tests/pipeline/openapi_test.py",
    "tests/rollouts/rollout_crashes.py": "tests/rollouts/rollout_supervised_test.py",
    "tests/sdk/drivers/python/driver.py": "sdk/python/build.sh",
    "tests/services/eureka_differ.py": "tests/services/spring.py",
    "tests/services/eureka_python.py": "tests/services/eureka_clients.py",
}


class Collector:
    items: list[pytest.Item]
    testpaths: list[str]

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.items, self.testpaths = session.items, session.config.getini("testpaths")


def collect() -> Collector:
    collector, output = Collector(), io.StringIO()
    files = sorted(map(str, ROOT.glob("tests/**/*_test.py")))
    with contextlib.redirect_stdout(output):
        status = pytest.main(["--collect-only", "-qq", "-m", "",
                              *(file for file in files if "node_modules" not in file)], [collector])
    if status:
        sys.exit(output.getvalue())
    return collector


def words_of(steps: Table, step: Step) -> list[str]:
    """The words of its command, as the shell expands them."""
    script = steps.script(step._replace(command='printf "%s\\0" ' + re.sub(
        r"&&|\|\||[;|<>]", " ", step.command)))
    return subprocess.run(["sh", "-c", script], text=True, stdout=subprocess.PIPE, check=True,
                          env=dict(cores="2", seed="1", seconds="1", share=str(step.share)),
                          cwd=ROOT).stdout.split("\0")


def selected(words: list[str], tests: Collector) -> set[str]:
    """The tests that the command runs, if it calls pytest."""
    if "tests/sdk/run.sh" in words:
        words = ["pytest", "tests/sdk", *words[words.index("tests/sdk/run.sh") + 1:]]
    if "pytest" not in words:
        return set()
    parser = argparse.ArgumentParser()
    parser.add_argument("-m", default="not soak")
    parser.add_argument("-k", default="")
    parser.add_argument("--share", type=int)
    options, rest = parser.parse_known_args(words[words.index("pytest") + 1:])
    paths = [word for word in rest if word.startswith("tests/")] or tests.testpaths
    starts = tuple(path + end for path in paths for end in ("/", "::", "["))
    marks, names = Expression.compile(options.m), Expression.compile(options.k)
    return {item.nodeid for item in tests.items
            if (item.nodeid.startswith(starts) or item.nodeid in paths)
            and options.share in (None, share_of(item))
            and (not options.m or marks.evaluate(MarkMatcher.from_item(item)))
            and (not options.k or names.evaluate(KeywordMatcher.from_item(item)))}


def stray_files(named: set[str]) -> list[str]:
    """Programs and suites that pytest does not collect by itself, and that nothing runs."""
    stray = [f"{name} is gone" for name in [*NOT_STEPS, *RUN_BY] if not (ROOT / name).exists()]
    for path in sorted(ROOT.glob("tests/**/*.py")):
        name = str(path.relative_to(ROOT))
        if name.endswith("_test.py") or "node_modules" in name or name in named or \
                name.startswith(tuple(NOT_STEPS)):
            continue
        if name in RUN_BY and path.stem in (ROOT / RUN_BY[name]).read_text():
            continue
        if re.search(r"^if __name__ ==|^\s*def test_", path.read_text(), re.M):
            stray.append(name)
    return stray


def main() -> int:
    steps, tests = table.read(), collect()
    found: dict[str, set[str]] = collections.defaultdict(set)
    rows: collections.Counter[str] = collections.Counter()
    named = {"tests/steps/census.py"}
    for step in steps.steps.values():
        words = words_of(steps, step)
        named.update(words)
        rows.update(step.when)
        # A run on etcd tests the tests, and `make cover` only measures.
        if "CONFMAN_TARGET=etcd" not in words and not step.when <= {"changed", "cover"}:
            ids = selected(words, tests)
            for time in step.when:
                found[time] |= ids
    for time in (*STAGES, *(f"share{share}" for share in SHARES)):
        print(f"{time:12}{rows[time]:4} steps, {len(found[time]):5} tests of files *_test.py")
    everywhere = set().union(*found.values())
    stray = [item.nodeid for item in tests.items if item.nodeid not in everywhere]
    stray += stray_files(named)
    for name in stray:
        print(f"in no stage: {name}; see tests/steps/table.txt")
    print(f"{len(everywhere)} of {len(tests.items)} tests are in a stage")
    return int(bool(stray))


if __name__ == "__main__":
    sys.exit(main())
