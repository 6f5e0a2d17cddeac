"""Reads table.txt, whose head explains its format."""
import fnmatch
import pathlib
import re
from typing import Iterable, NamedTuple

ROOT = pathlib.Path(__file__).resolve().parents[2]
STAGES = ("test", "check", "soak", "conformance", "mutants", "compat", "cover", "arm64")
SHARES = (1, 2, 3, 4)
TIMES = {*STAGES, *(f"share{share}" for share in SHARES), "quarters", "changed", "needed",
         "alone"}


class Step(NamedTuple):
    name: str
    when: frozenset[str]
    needs: tuple[str, ...]
    cpu: float
    wall: float
    command: str
    share: int = 0      # which quarter of its row it is

    def follows(self, paths: Iterable[str]) -> list[str]:
        """The paths that its command or the command's comment names, also by folder or pattern."""
        text = self.command.rpartition("#")[2] if "changed" in self.when else self.command
        named = [word for word in re.split(r"[\s=\"']+|::\S*", text) if "/" in word]
        return [path for path in paths if any(
            fnmatch.fnmatchcase(path, name) or path.startswith(name + "/") for name in named)]


class Table(NamedTuple):
    steps: dict[str, Step]
    variables: dict[str, str]   # in the order of their definitions

    def script(self, step: Step) -> str:
        """The step as a script for sh."""
        return "".join(f'{name}="{value}"\n' for name, value in self.variables.items()) + \
            step.command

    def with_needs(self, steps: Iterable[Step]) -> list[Step]:
        """The steps and all that they need, in the table's order."""
        names = {step.name for step in steps}
        for step in reversed(self.steps.values()):
            if step.name in names:
                names.update(step.needs)
        return [step for step in self.steps.values() if step.name in names]


def parse_row(line: str) -> list[Step]:
    name, when, needs, cpu, wall, command = line.split(None, 5)
    step = Step(name, frozenset(when.split(",")), () if needs == "-" else tuple(needs.split(",")),
                float(cpu), float(wall), command)
    if step.when - TIMES:
        raise ValueError(f"{name} runs at an unknown time: {', '.join(step.when - TIMES)}")
    if "quarters" not in step.when:
        return [step]
    return [step._replace(name=f"{name}_{share}", share=share, cpu=step.cpu / len(SHARES),
                          wall=step.wall / len(SHARES),
                          when=step.when - {"quarters"} | {f"share{share}"}) for share in SHARES]


def parse(text: str) -> Table:
    table = Table({}, {})
    for line in re.sub(r"\n +", " ", text).splitlines():
        if variable := re.match(r"(\w+) += (.*)", line):
            table.variables[variable[1]] = variable[2]
        elif line and not line.startswith("#"):
            for step in parse_row(line):
                if step.name in table.steps:
                    raise ValueError(f"two steps are named {step.name}")
                if missing := set(step.needs) - table.steps.keys():
                    raise ValueError(f"{step.name} needs {', '.join(missing)}: no row above it")
                table.steps[step.name] = step
    return table


def read() -> Table:
    return parse((ROOT / "tests/steps/table.txt").read_text())
