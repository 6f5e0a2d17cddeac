"""`confman help TERM`: the basic terms, their examples, and their entries in the glossary."""
import os
import re
import subprocess
from pathlib import Path

import pytest

from lib.node import ROOT, confman_bin
from lib.seal import sealed_node

DOCS = Path(ROOT, "docs")
TERMS = ("project config environment flag secret service version schema guard draft rollout "
         "user role").split()


def told(*words):
    return subprocess.run([confman_bin(), *words], check=True, text=True,
                          capture_output=True).stdout


def one_line(text):
    return " ".join(text.split())


def test_help_lists_the_terms():
    assert ", ".join(TERMS) + "." in one_line(told("help"))


@pytest.mark.parametrize("term", TERMS)
def test_a_term_is_explained_before_its_command(term):
    text, _, more, command = told("help", term).split("\n\n", 3)
    assert command == told(term, "--help")
    assert told("help", term + "s") == told("help", term)
    page = re.findall(r"\?page=(\S+)", more)[0]
    assert (DOCS / page).exists()
    entry = r"### %s %s See \[[^]]+\]\(%s\)" % (term.title(), re.escape(one_line(text)), page)
    assert re.search(entry, one_line((DOCS / "glossary.md").read_text()))


def test_the_help_of_a_verb_has_no_explanation():
    assert told("help", "flags", "set") == told("flag", "set", "--help")


def test_the_examples_run_in_their_order():
    # A rollout needs a running application, and a new user would be asked for a password.
    around = {"rollout": "confman run -e dev -- sleep 60 >/dev/null 2>&1 & trap 'kill $!' EXIT\n"
                         "until confman deliveries -e dev | grep -q running; do sleep .1; done\n%s",
              "user": "%s --no-password"}
    with sealed_node() as node:
        os.symlink(confman_bin(), Path(node.folder, "confman"))
        for term in TERMS:
            script = around.get(term, "%s") % told("help", term).split("\n\n")[1]
            env = dict(os.environ, PATH=node.folder + ":" + os.environ["PATH"], HOME=node.folder,
                       CONFMAN_ENDPOINT=node.endpoint,
                       CONFMAN_PROJECT="" if term == "project" else "shop")
            done = subprocess.run(["sh", "-c", script], env=env, text=True, capture_output=True,
                                  stdin=subprocess.DEVNULL, timeout=60)
            assert done.returncode == 0, script + "\n" + done.stderr
