"""Every excuse of the model holds: its quote is in the manual, or its fault is in the server."""
import ast
import pathlib

import pytest

from lib import known_faults
from lib.node import ROOT, confman_only
from model.excuses import Excuse, Fault, Manual
from model.player import Setup, play
from model.state import State
from model.step import parse

HERE = pathlib.Path(__file__).parent
FAULTS = {excuse.value.case: excuse for excuse in Excuse if isinstance(excuse.value, Fault)}
SOURCES = {path: path.read_text() for path in HERE.rglob("*.py") if "_test" not in path.name}


def test_each_quote_is_in_the_manual() -> None:
    for excuse in set(Excuse) - set(FAULTS.values()):
        assert isinstance(excuse.value, Manual)
        page, quote = excuse.value
        assert not page.startswith("internals/") and len(quote.split()) > 3, excuse
        assert quote in " ".join(pathlib.Path(ROOT, "docs", page).read_text().split()), excuse


def test_each_fault_has_a_row_and_a_script() -> None:
    assert FAULTS.keys() == known_faults.load("model").keys()
    assert FAULTS.keys() == {path.name for path in HERE.glob("faults/*")}


def test_each_excuse_is_used() -> None:
    text = "".join(SOURCES.values())
    assert not [excuse for excuse in Excuse if f"Excuse.{excuse.name}" not in text]


def test_nothing_else_excuses_a_step() -> None:
    for method in (State.doubt, State.skip):
        with pytest.raises(ValueError):
            method(State(), False, "the server does that")
    raised = sorted((name, path.name) for path, text in SOURCES.items()
                    for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Raise)
                    for name in ("Abandon", "Absent", "Skip", "Unwanted")
                    if name in ast.unparse(node))
    assert raised == [("Abandon", "reviews.py"), ("Absent", "state.py"), ("Skip", "state.py"),
                      ("Unwanted", "state.py")]
    assert [path.name for path, text in SOURCES.items()
            if "doubts.append" in text or "doubts +=" in text] == ["state.py"]


@confman_only
@pytest.mark.check
@pytest.mark.parametrize("case", FAULTS)
def test_the_server_has_the_known_fault(case: str) -> None:
    """The script needs the excuse, and without it fails at its last step."""
    steps = parse((HERE / "faults" / case).read_text())
    result = play(lambda _: steps, Setup(unexcused=FAULTS[case]))
    assert [step for step, _ in result.lines] == steps, result.script
    known_faults.judge("model", [case], {case: result.script} if result.violation else {})
    assert FAULTS[case] in result.denied, result.script
