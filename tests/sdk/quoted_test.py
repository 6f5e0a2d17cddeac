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
    "dotnet": "sdk/dotnet/examples/Example.cs",
}
CODE_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.M | re.S)


def read(path):
    return pathlib.Path(ROOT, path).read_text(encoding="utf-8")


@pytest.mark.parametrize("language", [name for name in LANGUAGES if name in EXAMPLES])
def test_example_is_the_first_of_the_readme(language):
    blocks = CODE_BLOCK.findall(read(f"sdk/{language}/README.md"))
    assert next(code for kind, code in blocks if kind != "sh") == read(EXAMPLES[language])


def test_the_tutorial_quotes_an_example():
    assert ("python", read(EXAMPLES["python"])) in CODE_BLOCK.findall(read("docs/start/start.md"))
