"""A rollout starts from the current values if its keys are written while it is starting."""
import itertools

import pytest

from lib.fleet import Gates, ask
from lib.node import Node, confman_only
from lib.races import http, race, server


def flag(n):
    """Returns a flag that serves n, or one that is switched off if n is 0."""
    return {"variants": {"v0": 0, "v1": 1, "v2": 2, "v3": 3}, "defaultVariant": f"v{n}",
            "state": "ENABLED" if n else "DISABLED"}


@confman_only
@pytest.mark.parametrize("written, condition, status, old_values", [
    ([3], {}, 201, [3, 1]),
    ([2], {}, 201, [1]),    # The key has its new value already, so the plan loses it.
    ([2, 3], {}, 429, []),
    ([0], {}, 409, []),
    ([2, 0, 0], {}, 409, []),
    ([3], {"if_version": 1}, 412, []),
])
def test_a_key_is_written_during_the_gate_trial(written, condition, status, old_values):
    values = itertools.cycle(written)
    with Gates() as gates, Node(args=["--rollout-hooks", f"deploy={gates.url}/hook"]) as node:
        def hook(_):
            ask(node.endpoint, "POST", "/v1/txn",
                {"changes": [{"kind": "flag", "key": "a", "value": flag(next(values))}]})
            return 200, {"go": True}

        gates.hook = hook
        for name in "ab":
            ask(node.endpoint, "PUT", "/v1/flags/" + name, flag(1))
        got, answer, _ = ask(node.endpoint, "POST", "/v1/rollouts", {
            "changes": [dict(condition, kind="flag", key=name, value=flag(2)) for name in "ab"],
            "gates": [{"hook": "deploy"}]})
        gates.shutdown()
        assert got == status and "superseded" not in answer, answer
        assert [c["from"] for c in answer.get("changes", [])] == [flag(n) for n in old_values]


@confman_only
@pytest.mark.parametrize("written, status", [(3, 201), (0, 409)])
def test_a_key_is_written_just_before_the_commit(written, status):
    start = "POST", "rollouts", {"changes": [{"kind": "flag", "key": "a", "value": flag(2)}]}
    with server() as member:
        http(member, "PUT", "flags/a", flag(1), 201)
        assert race(member, ("PUT", "flags/a", flag(written)), start) == [200, status]
        if status == 409:
            http(member, *start, 201)   # A flag that was off before the request is no obstacle.
        rollout, = http(member, "GET", "rollouts")["items"]
        assert rollout["state"] != "undone"


@confman_only
def test_a_key_is_written_just_after_the_start_is_proposed():
    def change(n):
        return {"changes": [{"kind": "flag", "key": "a", "value": flag(n)}]}

    with server() as member:
        http(member, "PUT", "flags/a", flag(1), 201)
        assert race(member, ("POST", "rollouts", change(2)), ("PUT", "flags/a", flag(3)),
                    ("DELETE", "flags/a", None), ("POST", "txn", change(3)),
                    ("PUT", "config/other", {"value": 1})) == [201, 409, 409, 409, 201]
        rollout, = http(member, "GET", "rollouts")["items"]
        assert rollout["state"] != "undone"


@confman_only
@pytest.mark.parametrize("written, retries", [(3, 1), (0, 0)])
def test_a_start_does_not_make_a_kill_switch_retry(written, retries):
    def change(key, n):
        return {"changes": [{"kind": "flag", "key": key, "value": flag(n)}]}

    with server() as member:
        for name in "ab":
            http(member, "PUT", "flags/" + name, flag(1), 201)
        assert race(member, ("POST", "rollouts", change("a", 2)),
                    ("POST", "txn", change("b", written))) == [201, 200]
        assert member.metrics()["confman_changes_repeated_total"] == retries
