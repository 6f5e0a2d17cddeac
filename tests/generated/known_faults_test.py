"""The lists of known faults only shrink."""
import os
import subprocess

import pytest

from lib import known_faults
from lib.node import ROOT

pytestmark = pytest.mark.check


def git(*arguments):
    return subprocess.run(["git", *arguments], cwd=ROOT, text=True, capture_output=True).stdout


def test_no_fault_was_listed_after_this_test_was_added():
    if git("rev-parse", "--is-shallow-repository") != "false\n":
        pytest.skip("it needs a clone with the full history")
    closed = git("log", "--diff-filter=A", "--format=%H", "--", __file__).split()[0]
    added = []
    for name in os.listdir(known_faults.FOLDER):
        then = known_faults.parse(git("show", f"{closed}:tests/known_faults/{name}"))
        added += known_faults.load(name.removesuffix(".txt")).keys() - then.keys()
    assert not added, "fix these faults instead of listing them"
