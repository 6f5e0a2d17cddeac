"""A rollout that a direct write has ended blocks no write, even before its end is recorded."""
import pytest

from lib.fleet import SECONDS, ask
from lib.node import Node, confman_only, wait_until

OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
RULES = {"$evaluators": {"vip": {"==": [{"var": "targetingKey"}, "ann"]}}}
NEEDS_RULE = dict(OFF, targeting={"if": [{"$ref": "vip"}, "on", "off"]})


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
