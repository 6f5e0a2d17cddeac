"""Reads commands from the manual's pages, so that a test runs what the reader would."""
import os
import pathlib
import re

from lib.node import ROOT

BLOCK = re.compile(r"^```sh(?: hosts)?\n(.*?)^```$|(?<=\n\n)((?: {4}[^\n]+\n)+)", re.M | re.S)


def commands(page, heading, word):
    """The lines of the first code block that has `word`, in the section with this heading."""
    with open(os.path.join(ROOT, "docs", page), encoding="utf-8") as f:
        section = re.search(r"^#+ %s\n(.*?)(?=^#+ |\Z)" % re.escape(heading), f.read(), re.M | re.S)
    assert section, "%s has no section %r" % (page, heading)
    for fenced, indented in BLOCK.findall(section[0]):
        if word in fenced + indented:
            return [line.strip() for line in (fenced + indented).replace("\\\n", "").splitlines()]
    raise AssertionError("%s, %r has no code block with %r" % (page, heading, word))


def recipes():
    """The page and the commands of each block that is marked `sh recipe`. In a block that also
    shows output, the commands are the lines after "$ "."""
    docs = pathlib.Path(ROOT, "docs")
    for page in docs.rglob("*.md"):
        text = page.read_text(encoding="utf-8").replace("\\\n", "")
        for block in re.findall(r"^```sh recipe\n(.*?)^```$", text, re.M | re.S):
            yield (str(page.relative_to(docs)),
                   "".join(re.findall(r"^\$ (.*\n)", block, re.M)) or block)


def commands_for_hosts():
    """The lines of all blocks that are marked `sh hosts`."""
    return {line.strip() for page in pathlib.Path(ROOT, "docs").rglob("*.md")
            for block in re.findall(r"^```sh hosts\n(.*?)^```$", page.read_text(encoding="utf-8"),
                                    re.M | re.S)
            for line in block.replace("\\\n", "").splitlines()}
