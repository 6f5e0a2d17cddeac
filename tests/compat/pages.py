"""Types the examples of each page, as tests/cli/docs_test.py does. run.py puts this file into the
release's tree, so it imports the release's pages and test code.

A failing block does not end its page, so that one run shows all examples that differ."""
import os

import pytest

from cli import docs_test
from lib.node import ROOT

# As with `set -e`, the block's status is that of the first command that fails. But the others run.
GO_ON = """first=0
trap 'status=$?; first=$((first ? first : status))
      echo "^^^ exit status $status of: $BASH_COMMAND"' ERR
trap 'exit $((first ? first : $?))' EXIT
"""


class Page(docs_test.Page):
    def type(self, mark, script, env, folder):
        try:
            # A block that must be refused or be interrupted runs as it is.
            super().type(mark, script if mark else GO_ON + script.replace("set -e", "set", 1),
                         env, folder)
        except AssertionError as error:
            self.wrong.append("This block%s:\n%sgave %s" % (
                " must be refused" * (mark == ["refused"]), script[len(docs_test.HEAD):],
                str(error).partition("\nassert ")[0]))


PAGES = [os.path.relpath(path, ROOT) for path in docs_test.pages()
         if any(mark in docs_test.RUN_HERE
                for mark, _ in docs_test.FENCE.findall(docs_test.text_of(path)))]


@pytest.mark.parametrize("path", PAGES)
def test_page(path):
    wrong = Page(os.path.join(ROOT, path)).run().wrong
    if wrong:
        pytest.fail("\n\n".join(wrong), pytrace=False)
