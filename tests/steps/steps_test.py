"""The runner of steps, on small tables of its own, and the rules that the real table must keep."""
import os
import subprocess
import sys
import textwrap

import pytest

from steps import plan, table
from steps.pool import Job, Pool, Result
from steps.table import ROOT, SHARES

pytestmark = pytest.mark.check


def run(text, folder, late=()):
    """Returns the results, and the names of the steps in the order of their starts."""
    steps = table.parse(textwrap.dedent(text))
    started = []

    def prepare(step):
        started.append(step.name)
        return Job(steps.script(step), dict(os.environ, folder=str(folder)), folder / step.name)
    pool = Pool(prepare, lambda step, result: None, processors=2)
    pool.run(list(steps.steps.values()), set(late))
    return pool.results, started


def test_a_failure_stops_only_the_steps_that_need_it(tmp_path):
    results, _ = run("""
        broken   needed  -        1 1  false
        missing  needed  -        1 1  echo no such program; exit 77
        first    test    broken   1 1  touch $folder/ran
        second   test    missing  1 1  touch $folder/ran
        counted  test    -        1 1  echo 3 passed, 0 failed, 1 skipped
        lying    test    -        1 1  echo 3 passed, 0 failed; exit 1
        silent   test    counted  1 1  true
        """, tmp_path)
    assert {name: result._replace(cpu=0, wall=0) for name, result in results.items()} == dict(
        broken=Result(failed=1), missing=Result(skipped=1, note="no such program"),
        first=Result(failed=1, note="needs broken"), second=Result(skipped=1, note="needs missing"),
        counted=Result(3, 0, 1), lying=Result(3, 1), silent=Result(1))
    assert not (tmp_path / "ran").exists()


def test_work_that_waits_runs_beside_work_that_computes(tmp_path):
    os.mkfifo(tmp_path / "pipe")    # neither end opens without the other
    results, _ = run("""
        computes  test  -  200 100  echo done >$folder/pipe
        waits     test  -    1  50  grep done $folder/pipe
        """, tmp_path)
    assert [result.passed for result in results.values()] == [1, 1]


def test_a_step_that_needs_an_idle_machine_overlaps_with_no_other(tmp_path):
    results, started = run("""
        first   test        -  1 30  touch $folder/first-ended
        lonely  test,alone  -  1 20  test -e $folder/first-ended -a -e $folder/last-ended
        last    test        -  1 10  touch $folder/last-ended
        """, tmp_path)
    assert started == ["first", "last", "lonely"] and results["lonely"].passed


def test_the_longest_step_starts_first_and_the_rotation_last(tmp_path):
    _, started = run("""
        short     test  -   2  1  true
        rotating  test  -  60 30  true
        long      test  -  20 10  true
        """, tmp_path, late=["rotating"])
    assert started == ["long", "short", "rotating"]


@pytest.mark.parametrize("text, message", [
    ("a test - 1 1 true\na check - 1 1 true", "two steps are named a"),
    ("a nightly - 1 1 true", "unknown time: nightly"),
    ("a test b 1 1 true\nb needed - 1 1 true", "a needs b")])
def test_a_wrong_table_is_refused(text, message):
    with pytest.raises(ValueError, match=message):
        table.parse(text)


def test_changed_steps_run_as_far_as_the_budget_goes():
    steps = table.parse(textwrap.dedent("""
        build   needed       -      900 450  true
        files   changed      -       10  10  run tests/a.py $changed  # tests/*/*_test.py
        pages   changed      -       10  10  run $changed  # tests/web/*_test.js
        cheap   soak         -      130 130  run tests/a.py
        costly  soak         build    1   1  run tests/a.py
        java    conformance  -      140 140  run  # sdk/java
        third   soak         -      150 150  run tests/a.py
        other   soak         -        1   1  run tests/b.py
        """))
    paths = ["tests/a.py", "sdk/java/pom.xml", "tests/x/y_test.py"]
    taken, left = plan.changed_steps(steps, [], paths)
    assert [step.name for step in taken] == ["files", "cheap", "java"]
    assert [step.name for step in left] == ["third", "costly"]
    assert taken[0].follows(paths) == ["tests/x/y_test.py"]


@pytest.mark.parametrize("stage", ["soak", "conformance", "mutants"])
def test_the_parts_of_a_stage_are_short_and_hold_each_step_once(stage):
    steps = table.read()
    parts = plan.parts(steps, stage)
    assert [step for part in parts for step in part] == plan.at(steps, stage)
    assert max(map(plan.seconds, parts)) <= plan.PART_SECONDS


SAMPLE = """
import os, unittest, pytest
@pytest.fixture(scope="module")
def server(): pass
def note(name):
    with open("ran", "a") as f: print(name, os.getpid(), file=f)
class Shared(unittest.TestCase):
    @classmethod
    def setUpClass(cls): pass
class Apart(unittest.TestCase): pass
class Derived(Shared): pass
for n in range(20):
    setattr(Apart, f"test_{n}", lambda self: note("apart"))
    setattr(Derived, f"test_{n}", lambda self: note("class"))
@pytest.mark.parametrize("n", range(20))
def test_with_a_fixture(server, n): note("module")
"""


def run_sample(folder, *options, **variables):
    """Returns the kind and the process of each test that ran."""
    (folder / "sample_test.py").write_text(SAMPLE)
    (folder / "ran").write_text("")
    subprocess.run([sys.executable, "-m", "pytest", "-p", "steps.selection", *options], cwd=folder,
                   env=dict(PYTHONPATH=str(ROOT / "tests"), **variables), check=True)
    return [tuple(line.split()) for line in (folder / "ran").read_text().splitlines()]


def test_only_tests_that_share_a_fixture_stay_with_one_worker(tmp_path):
    ran = set(run_sample(tmp_path, "-n", "3", "--dist", "loadgroup"))
    kinds = [kind for kind, _ in ran]
    assert kinds.count("class") == kinds.count("module") == 1 < kinds.count("apart")


def test_each_test_is_in_one_share_and_none_starts_after_the_deadline(tmp_path):
    sizes = [len(run_sample(tmp_path, "--share", str(share))) for share in SHARES]
    assert sum(sizes) == 60 and all(sizes)
    assert run_sample(tmp_path, CONFMAN_DEADLINE="1") == []
