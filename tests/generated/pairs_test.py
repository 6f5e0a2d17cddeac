"""Concurrent pairs: two writes at once give the result of one of their two orders.

The result is both responses and the state. One write may also be refused for the conflict, if the
result is then that of the other alone. writes/lockstep.py makes the two overlap: the second is
planned before the first is applied, so it is the second that must notice.

The pairs are the writes of each subject of writes/subjects.txt, and the two sides of each clash of
writes/clashes.py. CI tries each write after its subject's rival, and each clash by its direct
doors. The soak tries all the others. A case is named "SUBJECT: FIRST / SECOND", or "CLASH: SIDE /
DOOR". tests/known_faults/pairs.txt lists what fails.
"""
import contextlib
import functools
from typing import Any, Callable, Iterator, NamedTuple, Sequence

import pytest

from generated import coverage
from generated.writes import clashes, lines, lockstep, results, rows, subjects
from generated.writes.cell import Cell, Server, running_server
from generated.writes.excuses import EXCUSES
from generated.writes.subjects import SUBJECTS, Subject, Write
from generated.writes.wire import Answer
from lib import known_faults

# How the protocols refuse a write that has lost a race: HTTP, commands, and gRPC.
CONFLICTS = (409, 412, 1, 0)
KNOWN = known_faults.load("pairs")


class Pair(NamedTuple):
    case: str
    writes: tuple[Write, Write]
    prepare: Callable[[Cell], None]
    reads: Sequence[str] = ()
    own_server: Sequence[str] | None = None     # the arguments of one, if each cell needs it


class Trial:
    """The runs of one pair, each in a new cell."""

    def __init__(self, server: Server, pair: Pair) -> None:
        self.server, self.pair, self.accepted = server, pair, set[Write]()

    def run(self, act: Callable[[Cell], dict[int, Answer]]) -> tuple[dict[int, Answer], Any]:
        """Returns the answers by the index of their write, and the result."""
        with (contextlib.nullcontext(self.server) if self.pair.own_server is None else
              running_server(*self.pair.own_server)) as server:
            cell = Cell(server)
            since = results.revision(cell)
            self.pair.prepare(cell)
            for write in self.pair.writes:
                cell.token(lines.parse(write.line).actor)
            if not all(cell.run(text).accepted for one in self.pair.writes for text in one.before):
                return {}, None
            answers = act(cell)
            lockstep.settle(server)
            for n in answers:   # What a command prints may come from a later read.
                if lines.parse(self.pair.writes[n].line).protocol == "cli" and answers[n].accepted:
                    answers[n] = answers[n]._replace(text="")
            self.accepted |= {self.pair.writes[n] for n, one in answers.items() if one.accepted}
            return answers, dict(state=results.state(cell, since, self.pair.reads), responses=[
                results.response(answers[n]) if n in answers else None for n in (0, 1)])

    def in_order(self, *order: int) -> Any:
        def act(cell: Cell) -> dict[int, Answer]:
            answers = {}
            for n in order:
                lockstep.settle(cell.server)
                answers[n] = cell.start(self.pair.writes[n].line).answer()
            return answers
        return self.run(act)[1]

    def fault(self) -> str:
        """A periodic clean-up of the server is a third writer, which can fall into any of the runs.
        A fault of the pair shows every time, so a new difference must show three times."""
        seen = ""
        for _ in range(1 if self.pair.case in KNOWN else 3):
            if not (seen := self.difference()):
                break
        return seen

    def difference(self) -> str:
        answers, seen = self.run(lambda cell: dict(enumerate(lockstep.overlap(cell.server, *(
            functools.partial(cell.start, write.line) for write in self.pair.writes)))))
        if not answers:     # The preparation of a door is refused.
            return ""
        orders = [(0, 1), (1, 0), *((1 - n,) for n, one in answers.items()
                                    if not one.accepted and one.status in CONFLICTS)]
        differences = []
        for order in orders:
            if not (found := list(results.differences(seen, self.in_order(*order)))):
                return ""
            differences.append(f"unlike in the order {order}, {'; '.join(found[:3])}")
        return "\n    ".join([f"{answers[0]} and {answers[1]}", *differences])


def prepare_subject(subject: Subject, cell: Cell) -> None:
    cell.prepare(["root PUT /v1/projects/{p} {}"] * ("project" in subject.options) + subject.given)


def subject_pairs(subject: Subject, first: Write) -> list[Pair]:
    return [Pair(rows.case(f"{subject.name}: {first.label}", second.label), (first, second),
                 functools.partial(prepare_subject, subject), subject.reads,
                 subject.arguments if "alone" in subject.options else None)
            for second in subject.writes]


def clash_pairs(course: clashes.Course) -> list[Pair]:
    return [Pair(rows.case(course.name, write.label), (course.first, write), course.clash.prepare)
            for write in course.writes if course.first]


def groups() -> Iterator[tuple[str, bool, list[Pair]]]:
    """The name of each test, whether CI runs it, and its pairs."""
    for subject in SUBJECTS.values():
        for first in subject.writes:
            is_rival = first == subject.writes[0]
            # As the first write, a command or a call of gRPC only repeats a request's effect.
            if is_rival or lines.parse(first.line).protocol not in ("cli", "grpc"):
                yield f"{subject.name}: {first.label}", is_rival, subject_pairs(subject, first)
    for course in clashes.courses().values():
        pairs = clash_pairs(course)
        yield course.name, True, pairs[:1]
        yield course.name + " by other doors", False, pairs[1:]


GROUPS = {name: (in_ci, pairs) for name, in_ci, pairs in groups() if pairs}
RIVALS = {f"{subject.name}: {subject.writes[0].label}": subject for subject in SUBJECTS.values()}


@pytest.mark.parametrize("name", [
    pytest.param(name, marks=pytest.mark.check if in_ci else pytest.mark.soak)
    for name, (in_ci, _) in GROUPS.items()])
def test_pairs(name: str) -> None:
    found = {}
    with running_server() as server:
        for pair in GROUPS[name][1]:
            trial = Trial(server, pair)
            found[pair.case] = trial.fault()
            write = pair.writes[1]
            if name in RIVALS and write not in trial.accepted:
                # To count as covered, a write must be accepted in a pair. So it now comes first.
                trial = Trial(server, subject_pairs(RIVALS[name], write)[0])
                found[trial.pair.case] = trial.fault()
                assert write in trial.accepted, write.line + " is never accepted"
    rows.judge("pairs", found)


@pytest.mark.check
def test_every_write_is_covered_or_excused() -> None:
    coverage.require("pairs", coverage.writes(), subjects.operations(), EXCUSES)


@pytest.mark.check
def test_known_faults_are_cases() -> None:
    pairs = [pair for _, pairs in GROUPS.values() for pair in pairs]
    pairs += [subject_pairs(one, write)[0] for one in SUBJECTS.values() for write in one.writes]
    rows.require_real("pairs", (pair.case for pair in pairs))
