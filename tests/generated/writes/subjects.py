"""The subjects of subjects.txt: for each kind of object, all the writes that concern it."""
import os
from typing import NamedTuple

from generated.writes import lines


class Write(NamedTuple):
    label: str                      # unique among the writes that it is listed with
    line: str
    before: tuple[str, ...] = ()    # lines that prepare for it, and change nothing that it hurts


class Subject(NamedTuple):
    name: str
    options: list[str]
    given: list[str]
    reads: list[str]
    writes: list[Write]

    @property
    def arguments(self) -> list[str]:
        return [option for option in self.options if option.startswith("--")]


def _read() -> dict[str, Subject]:
    with open(os.path.join(os.path.dirname(__file__), "subjects.txt"), encoding="utf-8") as f:
        texts = [text for text in f.read().splitlines() if text and not text.startswith("#")]
    subjects = {}
    for text in texts:
        mark, _, rest = text.partition(" ")
        if mark == "==":
            name, _, options = rest.partition(": ")
            assert name not in subjects, name
            subject = subjects[name] = Subject(name, options.split(), [], [], [])
        elif mark in "+?":
            (subject.given if mark == "+" else subject.reads).append(rest)
        else:
            variant, _, text = text[1:].partition(") ") if text[0] == "(" else ("", "", text)
            for line in lines.with_twin(text):
                label = f"{lines.label(line)} {variant}".strip()
                assert label not in (write.label for write in subject.writes), (name, label)
                subject.writes.append(Write(label, line))
    return subjects


SUBJECTS = _read()


def operations() -> set[str]:
    return {lines.operation(write.line) for one in SUBJECTS.values() for write in one.writes}
