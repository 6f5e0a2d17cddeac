"""A flag that is switched off serves its off variant, and gets its rules back when it is on."""
import json
import pty
import subprocess

import pytest

from lib.node import Node, confman_bin, target
from lib.web import curl

pytestmark = pytest.mark.skipif(target() != "confman", reason="etcd has no flags")

ON_OFF = {"on": True, "off": False}
STAFF = {"if": [{"var": "guest"}, "off", None]}
COLORS = {"variants": {"red": "r", "blue": "b"}, "defaultVariant": "red"}
# Name: the definition, and what it serves when it is off.
FLAGS = {
    "share": ({"percentage": 10, "target_users": ["ann"]}, False),
    "bare": ({"enabled": True}, False),
    "static": ({"state": "ENABLED", "variants": ON_OFF, "defaultVariant": "on"}, False),
    "ruled": ({"variants": ON_OFF, "defaultVariant": "on", "targeting": STAFF,
               "metadata": {"owner": "shop"}}, False),
    "no-default": ({"variants": {"yes": True, "no": False}, "defaultVariant": None}, False),
    "dependent": ({"variants": ON_OFF, "defaultVariant": "on",
                   "prerequisites": [{"flag": "bare", "variant": "on"}]}, False),
    "named": (dict(COLORS, metadata={"offVariant": "blue"}), "b"),
    "called-off": ({"variants": {"on": 5, "off": 0}, "percentage": 100}, 0),
}


@pytest.fixture(scope="module")
def node():
    with Node() as server:
        yield server


def cli(node, *words, status=0):
    done = subprocess.run([confman_bin(), *words, "--endpoint", node.endpoint], text=True,
                          input="", capture_output=True, check=False, timeout=120)
    assert done.returncode == status, done
    return done


def http(node, method, path, body=None, *more):
    return curl(node.url + path, "-X", method, "-H", "Content-Type: application/json", *more,
                body=None if body is None else json.dumps(body).encode())


def switch(node, op, name, query="", *more, **fields):
    return http(node, "POST", "/v1/txn" + query, [dict(op=op, kind="flag", key=name, **fields)],
                *more)


def served(node, name, environment="default"):
    """Returns what Go's OFREP provider uses: it ignores a value whose reason is DISABLED."""
    one, every = (http(node, "POST", "/ofrep/v1/evaluate/flags" + rest,
                       {"context": {"targetingKey": "ann"}},
                       "-H", "X-Confman-Environment: " + environment).json
                  for rest in ("/" + name, ""))
    assert one in every["flags"]
    return None if one["reason"] == "DISABLED" else one["value"]


def stored(node, name, environment="default"):
    return http(node, "GET", f"/v1/flags/{name}?environment={environment}").json["definition"]


def is_inherited(node, name, environment):
    return "from" in http(node, "GET", f"/v1/flags/{name}?environment={environment}").json


def family(node, name, definition):
    """Writes the flag in the environment `name`, and returns the name of a new child of that."""
    http(node, "PUT", f"/v1/environments/{name}-prod", {"parent": name})
    http(node, "PUT", f"/v1/flags/{name}?environment={name}", definition)
    return name + "-prod"


@pytest.mark.parametrize("name", FLAGS)
def test_off_and_on_again_in_a_guarded_environment_that_inherits_the_flag(node, name):
    definition, off = FLAGS[name]
    base, prod = "base-" + name, "prod-" + name
    http(node, "PUT", "/v1/environments/" + prod, {"parent": base})
    assert http(node, "PUT", f"/v1/flags/{name}?environment={base}", definition).status == 201
    guard = {"flags": True, "approvals": 1, "environments": [prod]}
    assert http(node, "PUT", "/v1/guards/" + name, guard).status == 201

    cli(node, "flag", "disable", name, "-e", prod, "--dry-run")
    assert stored(node, name, prod) == definition
    assert cli(node, "flag", "disable", name, "-e", prod).stderr == ""
    assert json.dumps(served(node, name, prod)) == json.dumps(off)
    assert "KILLED" in cli(node, "flag", "list", "-e", prod).stdout
    assert switch(node, "switch_off", name, environment=prod).json["changed"] == 0
    assert stored(node, name, base) == definition

    assert switch(node, "switch_on", name, environment=prod).json["code"] == "guard_approvals"
    http(node, "DELETE", "/v1/guards/" + name)
    cli(node, "flag", "enable", name, "-e", prod)
    assert stored(node, name, prod) == definition
    cli(node, "flag", "delete", name, "-e", prod)
    assert is_inherited(node, name, prod)


def test_switching_off_names_the_environments_where_the_flag_stays_on(node):
    prod = family(node, "wide", {"percentage": 100})
    for child, parent, definition in (("wide-eu", prod, {"percentage": 1}),
                                      ("wide-off", "wide", {"enabled": False}),
                                      ("unrelated", None, {"percentage": 1})):
        http(node, "PUT", "/v1/environments/" + child, {"parent": parent})
        http(node, "PUT", "/v1/flags/wide?environment=" + child, definition)
    for _ in "changed", "unchanged":
        assert "stays on in wide-eu, which has" in cli(node, "flag", "disable", "wide",
                                                       "-e", "wide").stderr
    for i in range(9):
        http(node, "PUT", f"/v1/environments/{i}{'x' * 49}", {"parent": "wide"})
        http(node, "PUT", f"/v1/flags/wide?environment={i}{'x' * 49}", {"percentage": 1})
    http(node, "PUT", "/v1/flags/wide?environment=wide", COLORS)
    warning = switch(node, "switch_off", "wide", environment="wide").json["warning"]
    assert "offVariant" in warning and " more, which have their own" in warning


@pytest.mark.parametrize("name, own", [("asked", False), ("asked-own", True)])
def test_a_guarded_flag_is_switched_on_by_a_draft(node, name, own):
    prod = family(node, name, FLAGS["static"][0])
    where = name if own else prod
    http(node, "PUT", "/v1/guards/" + name,
         {"flags": True, "approvals": 1, "author_may_approve": True, "environments": [prod]})
    enable = "flag", "enable", name, "-e", where
    cli(node, "flag", "disable", name, "-e", where)
    assert "add --draft" in cli(node, *enable, status=1).stderr
    drafts = http(node, "GET", "/v1/drafts").json
    cli(node, *enable, "--draft", "--dry-run")
    assert http(node, "GET", "/v1/drafts").json == drafts
    draft = cli(node, *enable, "--draft").stdout.split()[-1]
    assert served(node, name, prod) is False
    for verb in "approve", "publish":
        cli(node, "draft", verb, draft)
    assert served(node, name, prod) is True
    assert stored(node, name, prod) == FLAGS["static"][0]


def test_a_guard_that_requires_a_rollout_gets_a_draft_that_can_be_rolled_out(node):
    prod = family(node, "waves", FLAGS["static"][0])
    http(node, "PUT", "/v1/guards/waves", {"flags": True, "rollout": True, "environments": [prod]})
    cli(node, "flag", "disable", "waves", "-e", prod)
    assert "rollout start --draft" in cli(node, "flag", "enable", "waves", "-e", prod,
                                          status=1).stderr
    draft = cli(node, "flag", "enable", "waves", "-e", prod, "--draft").stdout.split()[-1]
    cli(node, "rollout", "start", "--draft", draft, "--dry-run")


def test_a_killed_flag_whose_default_is_on_is_not_presented_as_off(node):
    definition = {"variants": ON_OFF, "defaultVariant": "on", "enabled": False}
    assert "flag disable" in cli(node, "flag", "set", "f", json.dumps(definition),
                                 "-e", "seeming").stderr
    assert "flag disable" in switch(node, "set", "g", value=definition).json["warning"]
    assert served(node, "f", "seeming") is True
    assert "KILLED" in cli(node, "flag", "list", "-e", "seeming").stdout
    ours, theirs = pty.openpty()
    with open(ours, "rb", buffering=0) as screen, open(theirs, "wb") as terminal:
        subprocess.run([confman_bin(), "flag", "list", "-e", "seeming", "--own", "--endpoint",
                        node.endpoint], stdout=terminal, check=True, timeout=120)
        assert b"STATE" in screen.readline() and b"ON FOR ALL" in screen.readline()
    assert cli(node, "flag", "disable", "f", "-e", "seeming").stderr == ""
    assert served(node, "f", "seeming") is False


def test_switching_respects_permissions_on_other_definitions():
    with Node() as node:
        prod = family(node, "f", {"percentage": 100})
        http(node, "PUT", "/v1/environments/secret", {"parent": prod})
        http(node, "PUT", "/v1/flags/f?environment=secret", {"percentage": 100})
        for line in ("role add ops", "user add ann:pw", "user grant-role ann ops",
                     "role grant ops -e f-prod --verbs read,put",
                     "role grant ops -e f --verbs read",
                     "user add root:pw", "user grant-role root root", "auth enable"):
            cli(node, *line.split())
        for op, change in ("switch_off", "added"), ("switch_on", "changed"):
            answer = switch(node, op, "f", "?environment=" + prod, "-u", "ann:pw").json
            assert answer["items"][0]["change"] == change and "warning" not in answer


def test_a_flag_without_an_off_variant_is_disabled_with_a_warning(node):
    http(node, "PUT", "/v1/flags/color?environment=none", COLORS)
    for more in ["--dry-run"], []:
        assert "offVariant" in cli(node, "flag", "disable", "color", "-e", "none", *more).stderr
    assert stored(node, "color", "none") == dict(COLORS, state="DISABLED")
    assert "DISABLED" in cli(node, "flag", "list", "-e", "none").stdout
    typo = dict(COLORS, metadata={"offVariant": "green"})
    assert "offVariant" in http(node, "PUT", "/v1/flags/typo", typo).json["detail"]


def test_disable_keeps_its_meaning(node):
    http(node, "PUT", "/v1/flags/old", {"percentage": 100})
    for op, value in (("disable", None), ("switch_off", False), ("disable", None),
                      ("switch_on", True)):
        assert switch(node, op, "old").status == 200
        assert served(node, "old") is value


@pytest.mark.parametrize("name, definition", [
    ("hidden", dict(COLORS, state="DISABLED", metadata={"offVariant": "blue"})),
    ("launch", {"percentage": 0, "metadata": {"offVariant": "on"}}),
    ("yes", {"variants": {"a": True, "b": False}, "defaultVariant": "b",
             "metadata": {"offVariant": "a"}}),
])
def test_switching_off_cannot_turn_a_guarded_feature_on(node, name, definition):
    http(node, "PUT", "/v1/flags/" + name, definition)
    http(node, "PUT", "/v1/guards/" + name, {"flags": True, "approvals": 1})
    assert switch(node, "switch_off", name).json["code"] == "guard_approvals"
    assert switch(node, "disable", name).status == 200


def test_removing_kill_alone_is_refused_if_the_default_was_replaced(node):
    assert switch(node, "switch_off", "by-hand", value=FLAGS["static"][0]).status == 200
    answer = http(node, "PUT", "/v1/flags/by-hand", dict(stored(node, "by-hand"), kill=False))
    assert "confman flag enable" in answer.json["detail"]


def test_an_inherited_flag_needs_read_in_its_environment():
    with Node() as node:
        http(node, "PUT", "/v1/environments/prod", {"parent": "default"})
        http(node, "PUT", "/v1/flags/f", {"percentage": 5})
        for line in ("role add ops", "user add ann:pw", "user grant-role ann ops",
                     "role grant-permission ops readwrite confman/flag/prod/ --prefix",
                     "user add root:pw", "user grant-role root root", "auth enable"):
            cli(node, *line.split())
        assert switch(node, "switch_off", "f", "?environment=prod", "-u", "ann:pw").status == 403
        cli(node, *"role grant-permission ops read confman/flag/default/f --user root:pw".split())
        assert switch(node, "switch_off", "f", "?environment=prod", "-u", "ann:pw").status == 200


def test_an_older_cluster_version_disables_the_flag_with_a_warning():
    with Node(args=["--hold-level", "31"]) as node:
        http(node, "PUT", "/v1/flags/f", {"percentage": 100})
        assert "release 0.4" in cli(node, "flag", "disable", "f").stderr
        assert stored(node, "f") == {"percentage": 100, "state": "DISABLED"}
        cli(node, "flag", "enable", "f")
        assert served(node, "f") is True
