"""Direct writes to the keys of a rollout that is starting or has ended."""
import itertools

import pytest

from lib.fleet import SECONDS, Gates, ask
from lib.node import Node, confman_only, wait_until
from lib.races import http, race, server

OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
RULES = {"$evaluators": {"vip": {"==": [{"var": "targetingKey"}, "ann"]}}}
NEEDS_RULE = dict(OFF, targeting={"if": [{"$ref": "vip"}, "on", "off"]})


# A rollout starts from the current values if its keys are written while it is starting.


def flag(n):
    """Returns a flag that serves n, or one that is switched off if n is 0."""
    return {"variants": {"v0": 0, "v1": 1, "v2": 2, "v3": 3}, "defaultVariant": f"v{n}",
            "state": "ENABLED" if n else "DISABLED", "metadata": {"offVariant": "v0"}}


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


# A rollout that a direct write has ended blocks no write, even before its end is recorded.


@confman_only
@pytest.mark.parametrize("method, path, body", [
    ("PUT", "/v1/environments/child", {"parent": "other"}),
    ("POST", "/v1/txn", {"changes": [
        {"kind": "flagset", "environment": "base", "value": {"$evaluators": {}}}]}),
])
def test_a_shared_rule_is_free_once_its_rollout_is_overwritten(method, path, body):
    # The leader takes its first step at once, and its second one after a minute.
    with Node(args=["--rollout-step-ms", "60000"]) as node:
        def call(*request, refusal=None):
            status, answer, _ = ask(node.endpoint, *request)
            assert (answer["code"] if status >= 400 else None) == refusal, answer
            return answer

        node.add_environments("base", "other")
        call("PUT", "/v1/environments/child", {"parent": "base"})
        call("POST", "/v1/txn",
             {"changes": [{"kind": "flagset", "environment": "base", "value": RULES}]})
        call("PUT", "/v1/flags/f?environment=child", OFF)
        rollout = call("POST", "/v1/rollouts?environment=child", {
            "changes": [{"kind": "flag", "key": "f", "value": NEEDS_RULE}], "bake_s": 3600})
        wait_until(lambda: call("GET", f"/v1/rollouts/{rollout['id']}")["wave"], SECONDS,
                   "the first wave")
        call(method, path, body, refusal="rollout_overlaps")
        call("DELETE", "/v1/flags/f?environment=child&now=true")
        call(method, path, body)


@confman_only
def test_an_overwritten_rollout_is_undone_and_frees_its_draft():
    with Node(args=["--rollout-step-ms", "60000"]) as node:
        def call(*request, refusal=None):
            status, answer, _ = ask(node.endpoint, *request)
            assert (answer["code"] if status >= 400 else None) == refusal, answer
            return answer

        def start():
            path = "/v1/rollouts/%d" % call("POST", "/v1/rollouts", {"draft": number})["id"]
            wait_until(lambda: call("GET", path)["wave"], SECONDS, "the first wave")
            return path

        def overwrite(version):
            call("PUT", "/v1/flags/f?now=true", dict(OFF, metadata={"version": version}))

        overwrite(1)
        proposal = {"title": "on", "changes": [
            {"kind": "flag", "key": "f", "value": dict(OFF, defaultVariant="on")}]}
        number = call("POST", "/v1/drafts", proposal)["id"]
        draft, first = f"/v1/drafts/{number}", start()
        overwrite(2)
        for shown in call("GET", first), call("GET", "/v1/rollouts?state=undone")["items"][0]:
            assert (shown["state"], shown["why"]) == ("undone", "f was written for all clients")
        assert call("GET", "/v1/rollouts?state=going")["items"] == []
        for verb in "next", "pause", "resume":
            call("POST", f"{first}:{verb}", {}, refusal="rollout_state")
        assert call("GET", draft)["state"] == "rejected"

        # Recording the end of the first rollout must not affect the draft's second one.
        call("PUT", draft, proposal)
        second = start()
        call("POST", first + ":abort", {})
        assert call("GET", draft)["state"] == "rolling"
        overwrite(3)
        call("DELETE", draft)
        assert call("POST", second + ":abort", {})["state"] == "undone"


@confman_only
def test_recording_the_end_keeps_a_concurrent_edit_of_the_draft():
    proposal = {"title": "on", "changes": [
        {"kind": "flag", "key": "f", "value": dict(OFF, defaultVariant="on")}]}
    with server("--rollout-step-ms", "60000") as member:
        http(member, "PUT", "flags/f", OFF, 201)
        number = http(member, "POST", "drafts", proposal, 201)["id"]
        rollout = "rollouts/%d" % http(member, "POST", "rollouts", {"draft": number}, 201)["id"]
        wait_until(lambda: http(member, "GET", rollout)["wave"], SECONDS, "the first wave")
        http(member, "PUT", "flags/f?now=true", OFF)
        draft = f"drafts/{number}"
        assert race(member, ("PUT", draft, proposal), ("POST", rollout + ":abort", {})) == [200] * 2
        assert http(member, "GET", draft)["state"] == "open"
