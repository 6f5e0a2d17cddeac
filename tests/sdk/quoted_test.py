"""The examples in the READMEs and in the manual are the files that the scenarios run."""
import pathlib
import re

import pytest

from lib.node import ROOT
from lib.sdk import LANGUAGES

EXAMPLES = {
    "python": "sdk/python/examples/example.py",
    "go": "sdk/go/example/main.go",
    "java": "sdk/java/example/Example.java",
    "node": "sdk/node/examples/example.mjs",
}
CODE_BLOCK = re.compile(r"^```\w*\n(.*?)^```$", re.M | re.S)


def read(path):
    return pathlib.Path(ROOT, path).read_text(encoding="utf-8")


@pytest.mark.parametrize("page", ["sdk/{}/README.md", "docs/start/start.md"])
@pytest.mark.parametrize("language", [name for name in LANGUAGES if name in EXAMPLES])
def test_example_is_quoted(language, page):
    assert read(EXAMPLES[language]) in CODE_BLOCK.findall(read(page.format(language)))
