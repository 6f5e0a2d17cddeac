"""Reads differences.txt, whose head explains its format."""
import dataclasses
import pathlib

from lib.node import ROOT

FILE = pathlib.Path(ROOT, "tests", "compat", "differences.txt")
ANSWERS = "answers"


@dataclasses.dataclass
class Difference:
    phrase: str     # of its entry in the changelog
    file: str       # in the last release's tree, or ANSWERS
    old: list[str] = dataclasses.field(default_factory=list)
    new: list[str] = dataclasses.field(default_factory=list)


def parse(text: str) -> list[Difference]:
    found: list[Difference] = []
    phrase = ""
    for line in text.splitlines():
        mark, rest = line[:1], line[2:]
        if mark == '"' and line.endswith('"'):
            phrase = line[1:-1]
        elif mark == "@" and phrase:
            found.append(Difference(phrase, rest))
        elif mark in ("-", "+") and found and found[-1].phrase == phrase:
            (found[-1].old if mark == "-" else found[-1].new).append(rest)
        elif mark not in ("#", ""):
            raise ValueError(f"{FILE.name}: this line is out of place: {line}")
    return found


def read() -> list[Difference]:
    return parse(FILE.read_text(encoding="utf-8"))


def not_in_changelog(differences: list[Difference], changelog: str) -> list[str]:
    """Returns the phrases that it lacks. Line breaks do not count."""
    text = " ".join(changelog.split())
    return sorted({d.phrase for d in differences if d.phrase not in text})


def take_upgrade_steps(differences: list[Difference], tree: pathlib.Path) -> None:
    """Edits a copy of the release's tree."""
    for d in differences:
        if d.file != ANSWERS:
            text, old = (tree / d.file).read_text(encoding="utf-8"), "\n".join(d.old)
            if not old or old not in text:
                raise ValueError(f"{FILE.name}: {d.file} does not have this text: {old}")
            (tree / d.file).write_text(text.replace(old, "\n".join(d.new)), encoding="utf-8")
