"""Each listed difference has its entry in the changelog, and the list does what its head says."""
import pathlib

import pytest

from compat import differences
from lib.node import ROOT

LIST = '''
# a comment
"needs an environment"
@ page.md
- set a
- set b
+ create
+ set a b
@ answers
- * .strict
'''


@pytest.mark.check
def test_each_difference_has_its_entry_in_the_changelog():
    changelog = pathlib.Path(ROOT, "CHANGELOG.md").read_text(encoding="utf-8")
    missing = differences.not_in_changelog(differences.read(), changelog)
    assert not missing, "\n".join(["CHANGELOG.md lacks these phrases:", *missing])


def test_a_phrase_is_found_across_lines():
    listed = differences.parse(LIST)
    assert differences.not_in_changelog(listed, "- A write needs an\n  environment.") == []
    assert differences.not_in_changelog(listed, "- A write needs a key.") == [
        "needs an environment"]


def test_a_step_edits_its_file_and_must_match(tmp_path):
    page = tmp_path / "page.md"
    page.write_text("start\nset a\nset b\n")
    differences.take_upgrade_steps(differences.parse(LIST), tmp_path)
    assert page.read_text() == "start\ncreate\nset a b\n"
    with pytest.raises(ValueError, match="page.md does not have this text: set a"):
        differences.take_upgrade_steps(differences.parse(LIST), tmp_path)


@pytest.mark.parametrize("text", ["@ page.md", '"a"\n- b', '"a"\n@ page.md\n"b"\n- c', "a"])
def test_a_step_without_a_phrase_or_a_file_is_refused(text):
    with pytest.raises(ValueError, match="out of place"):
        differences.parse(text)
