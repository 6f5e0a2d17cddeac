"""Loads an environment with a project's key, as an SDK and `confman run` do, and asks `doctor`."""
import contextlib
import json
import os
import re
import sys
from typing import Any, Callable, Iterable, Iterator, NamedTuple

from generated.writes.cell import Cell
from generated.writes.doors import PREVIEW
from lib.node import ROOT

sys.path.insert(0, os.path.join(ROOT, "sdk", "python", "src"))
from confman import ConfmanError
from confman._binding import Tree

CONFIGS, FLAGS = "prefix=&resolve=true&runs=0", "topic=flags"
CLIENT = "X-Confman-Client: check; instance=one\r\n"


class Loaded(NamedTuple):
    problem: str            # empty if the application runs
    types: dict[str, str]   # of the configs and flags, by their names without the cell's


# What a client does depends only on what it gets, and most applications get the same.
_verdicts: dict[str, Loaded] = {}


def _once(cell: Cell, content: Any, judge: Callable[[], Loaded]) -> Loaded:
    key = json.dumps(content).replace(cell.name, "")
    if key not in _verdicts:
        _verdicts[key] = judge()
    return _verdicts[key]


@contextlib.contextmanager
def subscribed(cell: Cell, actor: str, query: str = CONFIGS) -> Iterator[dict[str, Any]]:
    """Yields the first message that has content."""
    with contextlib.closing(cell.server.http(cell.token(actor), "GET", "/v1/subscribe?" + query,
                                             headers=CLIENT)) as call:
        yield call.first_event()


def _configs(cell: Cell, token: str, items: list[dict[str, Any]]) -> Loaded:
    types = {item["key"].replace(cell.name, ""): item["type"] for item in items}
    try:
        Tree(items[0]["key"].partition("/")[0] + "/" if items else "", items).document()
    except ConfmanError as e:
        return Loaded(f"the SDK says: {e}", types)
    started = cell.server.command(token, ["run", "--", "true"], cell.folder).answer()
    return Loaded("" if started.accepted else f"confman run is {started}", types)


def _flag_problems(results: list[dict[str, Any]], flags: list[dict[str, Any]]) -> Iterator[str]:
    for result in results:
        if "errorCode" in result:
            yield f"the flag {result['key']} fails: {result['errorDetails']}"
    names = {one["name"] for one in flags}
    for one in flags:   # Without its prerequisite, a flag ignores its rules.
        for needed in one["definition"].get("prerequisites", ()):
            if needed["flag"] not in names:
                yield f"the flag {one['name']} lacks {needed['flag']}"


def _flags(cell: Cell, actor: str) -> Loaded:
    answer = cell.run(actor + ' POST /ofrep/v1/evaluate/flags {"context": {"targetingKey": "a"}}')
    if not answer.accepted:
        return Loaded(f"evaluating the flags is {answer}", {})
    results = json.loads(answer.text)["flags"]
    flags = cell.get(actor, "/v1/flags?page_size=100")["items"]
    return Loaded(next(_flag_problems(results, flags), ""),
                  {one["key"].replace(cell.name, ""): type(one["value"]).__name__
                   for one in results if "value" in one})


def load(cell: Cell, actor: str) -> Loaded:
    with subscribed(cell, actor) as view, subscribed(cell, actor, FLAGS) as compiled:
        if refusal := view.get("detail") or compiled.get("detail"):
            return Loaded("a subscription is refused: " + refusal, {})
    configs = _once(cell, [[item.get(field) for field in ("key", "type", "value", "unresolved")]
                           for item in view["configs"]],
                    lambda: _configs(cell, cell.token(actor), view["configs"]))
    flags = _once(cell, dict(flags=compiled["flags"], shared=compiled.get("shared")),
                  lambda: _flags(cell, actor))
    return Loaded(configs.problem or flags.problem, configs.types | flags.types)


def doctor_faults(cell: Cell, problems: dict[str, str]) -> Iterator[str]:
    """`problems` has that of each application of one project, or "". The project's owner must be
    told of each environment that does not load, and of no other. Naming the environment from which
    it inherits the problem is enough, and so is an error of the seal, which stops all of them."""
    is_partner = any(actor.startswith("their_") for actor in problems)
    project = cell.words["q" if is_partner else "p"]
    findings = [one for one in cell.get("partner" if is_partner else "owner", "/v1/doctor")[
        "findings"] if one["severity"] != "advice" and one["check"] != "services"]
    texts = [text for one in findings
             if re.search(project + r"\b", text := json.dumps(one))]

    def is_named(environments: Iterable[str]) -> bool:
        return any(re.search(rf"\b{name}\b", text) for name in environments for text in texts)

    broken = {dict(new="dev").get(actor, actor.removeprefix("their_"))
              for actor, problem in problems.items() if problem}
    for name in sorted(broken):
        sources = [name, "default"] + ["dev"] * (name == PREVIEW and "dev" in broken)
        if not is_named(sources) and not any(one["check"] == "seal" for one in findings):
            yield f"it says nothing of {name}, which does not load"
    for name in sorted({actor.removeprefix("their_") for actor in problems} - broken - {"new"}):
        if is_named([name]) and not (name == "dev" and PREVIEW in broken):
            yield f"it names {name}, which loads: {texts}"
