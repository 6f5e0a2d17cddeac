"""What is accepted loads: after every accepted write, each environment's applications can still
load their configs and flags, with the types that they had. `doctor` complains exactly when they
cannot, which a forced write may bring about.

The writes of writes/clashes.py are aimed to hurt, and go through each of writes/doors.py. All other
writes are those of writes/subjects.txt. One of those that changes what applications get must be
aimed too. tests/known_faults/loads.txt lists what fails.
"""
import contextlib
import datetime
import functools
import itertools
import re
from pathlib import Path
from typing import Callable, Generator, Iterable, Iterator, Sequence

import pytest

from generated import coverage
from generated.writes import applications, clashes, doors, lines, lockstep, results, rows, subjects
from generated.writes.cell import Cell, Server, running_server
from generated.writes.clashes import EXISTING, HARMLESS, Clash, Course
from generated.writes.doors import PREVIEW, Change
from generated.writes.excuses import EXCUSES
from generated.writes.subjects import SUBJECTS, Subject, Write
from lib.clock import fake_clock
from lib.node import wait_until

pytestmark = pytest.mark.check

COURSES = {name: one for name, one in clashes.courses().items() if not one.clash.only_at_once}
DOCTOR, FORCE, SCHEDULE = "doctor", "force", "schedule"
QUICK_ROLLOUTS = ("--rollout-step-ms", "10")
# The project in which the writes of subjects.txt are made.
FURNISHED = Clash("", {}, [
    clashes.config("default", "host", "a"), clashes.config("default", "url", clashes.ref("host")),
    clashes.secret("dev", "db", clashes.DB), clashes.config("dev", "user", clashes.USER),
    clashes.segment("default", "testers", clashes.TESTERS),
    clashes.flag("default", "base", clashes.FOR_TESTERS),
    clashes.flag("dev", "more", clashes.needs("base"))], applications=(PREVIEW, "prod"))
LOADED_KEYS = re.compile("confman/(config|flag|flagset|secret|share|env|env-own)/")
# These change such keys, but there is no way to aim them.
BLUNT = {
    "It changes only a flag's switch or its hash.": coverage.named(
        cli="flag disable, flag enable, flag fix"),
    "It changes only a secret's settings.": coverage.named(
        vault="METADATA:POST, METADATA:PATCH", cli="secret configure"),
    "It adds or removes a share or an environment that no application uses.": coverage.named(
        rest="addProjectShare, addProjectEnvironment, removeProjectEnvironment",
        cli="project share, environment add, environment remove"),
    "Its changes are those of a file, as with importFile.": coverage.named(cli="import spring"),
}


class Findings(dict[str, str]):
    """What went wrong in each case, or ""."""

    def __init__(self, name: str) -> None:
        self.name = name

    def note(self, how: str, problems: Iterable[str]) -> None:
        case = rows.case(self.name, how)
        self[case] = self.get(case) or "; ".join(problems)

    def examine(self, how: str, cell: Cell, actors: Sequence[str],
                types: dict[str, dict[str, str]] | None = None, may_stop: bool = False) -> None:
        """Looks at the applications and at `doctor` after an accepted write."""
        loaded = {actor: applications.load(cell, actor) for actor in actors}
        self.note(DOCTOR, applications.doctor_faults(
            cell, {actor: one.problem for actor, one in loaded.items()}))
        if not may_stop:
            self.note(how, (f"{actor}: {one.problem}" for actor, one in loaded.items()
                            if one.problem))
            self.note(how, (f"{actor}: {name} was {kind}, and is {loaded[actor].types[name]}"
                            for actor, old in (types or {}).items() for name, kind in old.items()
                            if loaded[actor].types.get(name, kind) != kind))


def prepared(server: Server, clash: Clash) -> Cell:
    cell = Cell(server)
    clash.prepare(cell)
    for actor in clash.applications:
        cell.token(actor)
    return cell


def all_accepted(cell: Cell, texts: Iterable[str]) -> bool:
    return all(cell.run(text).accepted for text in texts)


def first_lines(course: Course) -> list[str]:
    return [course.first.line] if course.first else []


def types_before(server: Server, course: Course) -> dict[str, dict[str, str]]:
    """Also makes sure that the first side is accepted, and harmless."""
    cell = prepared(server, course.clash)
    cell.prepare(first_lines(course))
    loaded = {actor: applications.load(cell, actor) for actor in course.clash.applications}
    assert not any(one.problem for one in loaded.values()), loaded
    assert not list(applications.doctor_faults(cell, dict.fromkeys(loaded, "")))
    return {actor: one.types for actor, one in loaded.items()}


def forced(course: Course) -> str:
    if isinstance(course.second, Change):
        return doors.transaction(course.second, query="?force=true")
    path = lines.parse(course.second[0]).target
    consent = " --force" if " confman " in course.second[0] else "?&"["?" in path] + "force=true"
    return course.second[0].replace(path, path + consent)


def rollouts(course: Course) -> list[Write]:
    if not isinstance(course.second, Change) or course.clash.only_direct:
        return []
    found = doors.rollouts(course.second)
    return [one for one in found if (course.first or not one.before) and
            lines.parse(one.line).protocol != "cli"]    # The commands only send these requests.


def roll_out(cell: Cell, actors: Sequence[str], texts: Sequence[str]) -> bool:
    """Runs lines that start a rollout, and brings that to its end. Returns whether it is done."""
    def state() -> str:
        return str(cell.get("root", "/v1/rollouts/{rollout}")["state"])

    with contextlib.ExitStack() as clients:
        for actor in actors:
            clients.enter_context(applications.subscribed(cell, actor))
        for text in texts:
            if not cell.run(text).accepted:
                break
            if "rollout" in cell.words:
                wait_until(lambda: state() != "waiting", 60, "the rollout has begun")
        if "rollout" not in cell.words:
            return False
        # This is refused once the rollout is done, or if its values may not be written.
        wait_until(lambda: not cell.run("root POST /v1/rollouts/{rollout}:next {}").accepted, 60,
                   "the rollout has no next step")
        cell.run("root POST /v1/rollouts/{rollout}:abort {}")
    return state() == "done"


def try_doors(server: Server, course: Course, found: Findings) -> None:
    actors, types = course.clash.applications, types_before(server, course)
    cell, preparation = None, None
    for write in (*course.writes, Write(FORCE, forced(course))):
        found.note(write.label, ())
        files = [text for text in write.before if text.startswith("file ")]
        before = [text for text in write.before if text not in files]
        if before != preparation:   # After a refusal, the next door can use the same cell.
            cell, preparation = prepared(server, course.clash), before
            cell = cell if all_accepted(cell, before + first_lines(course)) else None
        if cell and all_accepted(cell, files) and (answer := cell.run(write.line)).accepted:
            preparation, is_new = None, "new" in cell.words
            is_told = is_new and re.search(r'"warning"|"missing_secrets":\s*\[\s*"', answer.text)
            found.examine(write.label, cell, [*actors, *["new"] * is_new], types,
                          may_stop=write.label == FORCE or bool(is_told))
    for write in rollouts(course):
        found.note(write.label, ())
        cell = prepared(server, course.clash)
        if roll_out(cell, actors, [*write.before, *first_lines(course), write.line]):
            found.examine(write.label, cell, actors, types)


@pytest.mark.parametrize("name", COURSES)
def test_aimed_write(name: str) -> None:
    found = Findings(name)
    found.note(DOCTOR, ())
    with running_server(*QUICK_ROLLOUTS) as server:
        try_doors(server, COURSES[name], found)
    rows.judge("loads", found)


@contextlib.contextmanager
def server_with_schedules(folder: Path) -> Iterator[tuple[Server, Callable[[list[Cell]], None]]]:
    """Also yields a function that lets the time {soon} pass, and awaits the cells' drafts."""
    with running_server(*QUICK_ROLLOUTS) as server:
        soon = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(hours=12)
        server.words["soon"] = soon.strftime("%Y-%m-%dT%H:%M:%SZ")

        def publish(cells: list[Cell]) -> None:
            server.disconnect()
            server.node.stop()  # A running server would not trust a clock that jumps.
            with fake_clock(folder) as set_clock:
                set_clock(1)
                server.node.start()
            for cell in cells:
                wait_until(lambda: cell.get("root", "/v1/drafts/{draft}")["state"] != "scheduled",
                           60, "the draft is due")
        yield server, publish


SCHEDULED = [name for name, one in COURSES.items() if one.first and
             isinstance(one.second, Change) and doors.schedules(one.second)]
PARTS = 3


@pytest.mark.parametrize("part", range(PARTS))
def test_scheduled_write(part: int, tmp_path: Path) -> None:
    """The second side of a clash is scheduled before the first one is written."""
    with server_with_schedules(tmp_path) as (server, publish):
        waiting, failures = {}, {}
        for name in SCHEDULED[part::PARTS]:
            course, cell = COURSES[name], prepared(server, COURSES[name].clash)
            assert isinstance(course.second, Change)
            write = doors.schedules(course.second)[0]
            failures[rows.case(name, SCHEDULE)] = ""
            if all_accepted(cell, [*write.before, write.line, *first_lines(course)]):
                waiting[name] = cell, {actor: applications.load(cell, actor).types
                                       for actor in course.clash.applications}
        publish([cell for cell, _ in waiting.values()])
        for name, (cell, types) in waiting.items():
            found = Findings(name)
            found.examine(SCHEDULE, cell, list(types), types)
            if not found[rows.case(name, DOCTOR)]:  # It may fail after another door.
                del found[rows.case(name, DOCTOR)]
            failures.update(found)
    rows.judge("loads", failures)


@pytest.mark.parametrize("name", HARMLESS)
def test_each_door_lets_a_harmless_change_through(name: str, tmp_path: Path) -> None:
    change, found, cells = HARMLESS[name], Findings("harmless " + name), {}
    with server_with_schedules(tmp_path) as (server, publish):
        clash = Clash(name, {}, EXISTING)
        old = results.response(prepared(server, clash).run(change.reading))
        for write in doors.doors(change, EXISTING) + doors.schedules(change):
            cells[write.label] = cell = prepared(server, clash)
            cell.prepare((*write.before, write.line))
        for write in doors.rollouts(change):
            cells[write.label] = cell = prepared(server, clash)
            assert roll_out(cell, ["dev"], [*write.before, write.line]), write
        publish([cells[write.label] for write in doors.schedules(change)])
        for label, cell in cells.items():
            assert results.response(cell.run(change.reading)) != old, label + " has no effect"
            found.examine(label, cell, ["dev"])
    rows.judge("loads", found)


@functools.cache
def aimed() -> set[str]:
    writes = [write for course in COURSES.values() for write in course.writes + rollouts(course)]
    writes += [write for change in HARMLESS.values()
               for write in doors.doors(change, EXISTING) + doors.schedules(change)]
    return {lines.operation(write.line) for write in writes}


def cells_of(subject: Subject) -> Generator[tuple[Cell, Cell], None, None]:
    """Without end: a prepared cell, and the one whose applications are looked at."""
    while "alone" in subject.options:
        with running_server(*subject.arguments) as server:
            cell = prepared(server, FURNISHED)
            yield cell, cell
    with running_server() as server:
        bystander = None if "project" in subject.options else prepared(server, FURNISHED)
        while True:
            cell = Cell(server) if bystander else prepared(server, FURNISHED)
            yield cell, bystander or cell


def loaded_keys(cell: Cell) -> list[tuple[str, int, bytes]]:
    return [one for one in results.stored(cell, min_create_revision=int(cell.words["since"]))
            if LOADED_KEYS.match(one[0])]


@pytest.mark.parametrize("name", SUBJECTS)
def test_other_write(name: str) -> None:
    subject, found = SUBJECTS[name], Findings(name)
    unaimed = subjects.operations() - aimed() - set(itertools.chain(*BLUNT.values()))
    with contextlib.closing(cells_of(subject)) as cells:
        for write, (cell, watched) in zip(subject.writes, cells):
            cell.words["since"] = str(results.revision(cell))
            cell.prepare(subject.given)
            lockstep.settle(cell.server)
            is_watched = "project" in subject.options and lines.operation(write.line) in unaimed
            old = loaded_keys(cell) if is_watched else []
            cell.must(write.line)
            assert not is_watched or loaded_keys(cell) == old, (
                f"{write.label} changes what applications get; give it a door in writes/doors.py")
            found.examine(write.label, watched, FURNISHED.applications,
                          may_stop=write.label.endswith(" stop"))
    rows.judge("loads", found)


def test_every_write_is_covered_or_excused() -> None:
    coverage.require("loads", coverage.writes(), subjects.operations(), EXCUSES)
    print(f"loads: {len(aimed())} of the covered operations are aimed to hurt")
    assert set(itertools.chain(*BLUNT.values())) <= subjects.operations() - aimed()


def test_known_faults_are_cases() -> None:
    labels = {name: [write.label for write in (*course.writes, *rollouts(course))] +
              [SCHEDULE] * (name in SCHEDULED) for name, course in COURSES.items()}
    labels |= {name: [write.label for write in one.writes] for name, one in SUBJECTS.items()}
    rows.require_real("loads", (rows.case(name, how) for name in labels
                                for how in (*labels[name], DOCTOR)))
