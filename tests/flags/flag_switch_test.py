"""A flag that is off stays off through every other write, and is off in its export."""
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from lib.node import Node, target
from lib.upgrade import started_old, upgrade

pytestmark = pytest.mark.skipif(target() != "confman", reason="etcd has no flags")

ON = dict(variants=dict(on=True, off=False), defaultVariant="on")
COLORS = dict(variants=dict(red="r", blue="b"), defaultVariant="red")
GOLD = dict(ON, state="ENABLED", defaultVariant="off",
            targeting={"if": [{"==": [{"var": "plan"}, "gold"]}, "on", "off"]})
STAYS = "stays switched off"


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    with Node() as server:
        server.rest.ask("PUT", "environments/prod", dict(parent="default"))
        server.add_environments("staging", "source", "copy")
        yield server


def put(node: Node, name: str, definition: Any, environment: str = "default") -> str:
    """Returns the warning."""
    answer = node.rest.ask("PUT", f"flags/{name}?environment={environment}", definition)
    assert answer.status < 300, answer.text
    return answer.json.get("warning", "")


def gets(node: Node, name: str, environment: str = "default") -> Any:
    context = dict(context=dict(targetingKey="ann", plan="gold"))
    return node.rest.post(f"flags/{name}:evaluate?environment={environment}", context).get("value")


def stored(node: Node, name: str, environment: str = "default") -> Any:
    return node.rest.get(f"flags/{name}?environment={environment}")["definition"]


def flag(node: Node, line: str, *more: str, status: int = 0, stdin: str = "") -> str:
    """Returns what the command writes to standard error."""
    return node.cli.expect(status, "flag", *line.split(), *more, stdin=stdin).stderr


def test_only_enable_clears_the_switch(node: Node) -> None:
    put(node, "a", dict(percentage=100))
    put(node, "a", ON, "staging")
    flag(node, "disable a")
    opposites: list[Any] = [{}, dict(enabled=True), dict(kill=False), dict(state="ENABLED")]
    for said in opposites:
        assert STAYS in put(node, "a", dict(ON, **said))
        assert STAYS in flag(node, "import", stdin=json.dumps(dict(flags=dict(a=GOLD | said))))
        assert gets(node, "a") is False
    assert STAYS in flag(node, "rollback v1 a")
    assert STAYS in flag(node, "set a --users bob")
    done = node.cli.expect(0, *"promote --flag a --from staging --to default --yes".split())
    assert STAYS in done.stdout + done.stderr
    assert "switched off" in node.cli.expect(1, "put", "confman/flag/default/a",
                                             json.dumps(ON)).stderr
    assert gets(node, "a") is False
    flag(node, "enable a")
    assert stored(node, "a") == ON


@pytest.mark.parametrize("field, off, on", [("enabled", False, True), ("kill", True, False),
                                            ("state", "DISABLED", "ENABLED")])
def test_a_definition_is_off_until_one_says_the_opposite(node: Node, field: str, off: Any,
                                                         on: Any) -> None:
    put(node, field, ON | {field: on}, "staging")
    put(node, field, ON | {field: off})
    assert not gets(node, field)
    assert STAYS in put(node, field, GOLD if field == "kill" else ON)
    node.cli.must("promote", "--flag", field, *"--from staging --to default --yes".split())
    assert not gets(node, field)
    assert put(node, field, stored(node, field) | {field: on}) == ""
    assert gets(node, field) is True


def test_a_child_inherits_the_switch_and_cannot_drop_its_own(node: Node) -> None:
    put(node, "b", ON)
    flag(node, "disable b")
    assert STAYS in put(node, "b", GOLD, "prod")
    flag(node, "enable b")
    assert "flag enable" in flag(node, "delete b -e prod", status=1)
    node.cli.expect(1, "del", "confman/flag/prod/b")
    assert STAYS in flag(node, "rollback 1 b -e prod")
    assert gets(node, "b", "prod") is False
    flag(node, "delete b -e prod --force")
    assert gets(node, "b", "prod") is True


def test_a_new_parent_does_not_switch_on(node: Node) -> None:
    for name, parent in ("base", None), ("middle", "base"), ("other", None), ("kid", "base"):
        node.rest.put("environments/" + name, dict(parent=parent))
    for name in "base", "middle", "other":
        put(node, "n", ON, name)
    flag(node, "disable n -e base")
    for parent in "middle", "other":
        done = node.cli.expect(1, "environment", "set", "kid", "--parent", parent)
        assert "is off" in done.stderr
    assert gets(node, "n", "kid") is False
    node.cli.must("environment", "set", "kid", "--parent", "other", "--force")
    assert gets(node, "n", "kid") is True


def test_a_rollback_says_that_it_switches_off(node: Node) -> None:
    put(node, "back", ON)
    flag(node, "disable back")
    flag(node, "enable back")
    assert "switches flag back off" in flag(node, "rollback back")


def test_exchanging_the_values_of_variants_does_not_switch_on(node: Node) -> None:
    put(node, "swap", dict(variants=dict(a=False, b=True), defaultVariant="a"))
    flag(node, "disable swap")
    put(node, "swap", stored(node, "swap") | dict(variants=dict(a=True, b=False)))
    assert gets(node, "swap") is False


def test_a_flag_near_the_size_limit_serves_its_off_variant(node: Node) -> None:
    put(node, "many", dict(target_users=[str(10 ** 7 + i) for i in range(20000)]))
    flag(node, "disable many")
    assert gets(node, "many") is False


def test_a_promotion_says_that_it_switches_off(node: Node) -> None:
    put(node, "p", ON)
    put(node, "p", ON, "staging")
    flag(node, "disable p -e staging")
    done = node.cli.expect(0, *"promote --flag p --from staging --to default --yes".split())
    assert "switches it off" in done.stdout + done.stderr
    assert gets(node, "p") is False


def test_a_concurrent_write_does_not_undo_the_switch(node: Node) -> None:
    switch = [dict(op="switch_off", kind="flag", key="race")]
    with ThreadPoolExecutor(5) as pool:
        for _ in range(20):
            put(node, "race", ON)
            jobs = [pool.submit(put, node, "race", ON) for _ in range(2)]
            jobs.append(pool.submit(node.rest.post, "txn", switch))
            jobs += [pool.submit(put, node, "race", ON) for _ in range(2)]
            for job in jobs:
                job.result()
            assert gets(node, "race") is False
            node.rest.ask("DELETE", "flags/race")


def test_a_large_import_and_its_rollback_name_the_flags_that_stay_off(node: Node) -> None:
    node.add_environments("many")
    names = [f"f{i:03}" for i in range(300)]

    def load(share: int) -> Any:
        return node.rest.post("import?format=flags&environment=many",
                              dict(flags=dict.fromkeys(names, dict(percentage=share))))
    revision = load(100)["revision"]
    node.rest.post("txn?environment=many",
                   [dict(op="switch_off", kind="flag", key=name) for name in names[:100]])
    assert " more stay switched off" in load(99)["warning"]
    assert " more stay switched off" in flag(node, f"rollback {revision} f --prefix -e many")
    assert [gets(node, name, "many") for name in names[99:101]] == [False, True]


def test_a_write_does_not_end_the_rollout_that_switches_a_flag_on(node: Node) -> None:
    put(node, "waves", GOLD)
    flag(node, "disable waves")
    change = dict(op="switch_on", kind="flag", key="waves", value=stored(node, "waves"))
    rollout = node.rest.post("rollouts", dict(changes=[change], bake_s=3600))["id"]
    assert node.rest.ask("PUT", "flags/waves", GOLD).json["code"] == "rollout_under_way"
    node.rest.post(f"rollouts/{rollout}:abort", {})


def test_apply_leaves_the_flag_off_and_finds_no_drift(node: Node, tmp_path: Path) -> None:
    def apply(color: str) -> str:
        (tmp_path / "flags.json").write_text(json.dumps(dict(
            environment="default", flags=dict(paint=dict(COLORS, defaultVariant=color)))))
        done = node.cli.expect(0, "apply", str(tmp_path))
        node.cli.must("plan", str(tmp_path))
        return done.stdout + done.stderr
    (tmp_path / "confman.yaml").write_text('owns:\n  flags: ["default/paint"]\n')
    apply("red")
    flag(node, "disable paint")
    for color in "red", "blue":
        assert STAYS in apply(color)
        assert gets(node, "paint") == "r"
    flag(node, "enable paint")
    assert gets(node, "paint") == "b"


def test_a_new_flag_gets_an_off_variant_and_keeps_it(node: Node) -> None:
    assert 'the off variant of color is "red"' in put(node, "color", COLORS)
    assert put(node, "color", dict(COLORS, defaultVariant="blue")) == ""
    flag(node, "disable color")
    assert gets(node, "color") == "r"
    assert "one of the flag's variants" in flag(node, "disable color --off-variant x", status=1)
    flag(node, "disable color --off-variant blue")
    assert gets(node, "color") == "b"
    assert '"low"' in put(node, "size", dict(variants=dict(on=9, low=1), defaultVariant="on"))


@pytest.mark.check
def test_old_flags_serve_what_they_served() -> None:
    old = dict(color=COLORS, killed=dict(COLORS, kill=True), seeming=dict(ON, enabled=False))
    with started_old(Node()) as node:
        for name, definition in old.items():
            node.cli.must("put", "confman/flag/default/" + name, json.dumps(definition))
        upgrade(node)
        for name, definition in old.items():
            put(node, name, definition)
            assert stored(node, name) == definition
        assert [gets(node, name) for name in old] == ["r", "r", True]
        assert "everyone gets on" in node.cli.on_terminal("flag", "list")
        report = node.cli.run("doctor").stdout
        assert "color in default, killed in default" in report and "seeming in default" in report
        assert "--off-variant" in flag(node, "disable color")
        assert gets(node, "color") is None
        assert flag(node, "disable seeming") == ""
        assert gets(node, "seeming") is False
        flag(node, "disable color --off-variant blue")
        assert gets(node, "color") == "b"
        flag(node, "enable color")
        assert gets(node, "color") == "r"


def test_an_export_is_off_for_flagd_and_keeps_the_rules(node: Node) -> None:
    flags = dict(gold=GOLD, plain=GOLD, split=dict(percentage=5, bucketing="flagd3"))
    for name, definition in flags.items():
        put(node, name, definition, "source")
    flag(node, "disable gold -e source")
    done = node.cli.expect(0, *"flag export -e source".split())
    file = json.loads(done.stdout)
    assert file["flags"] == dict(plain=GOLD, gold=dict(ON, state="ENABLED", defaultVariant="off"))
    assert "split is left out" in done.stderr
    assert flag(node, "export -e source --bucketing flagd3") == ""
    node.rest.post("import?format=flags&environment=copy", file)
    flag(node, "enable gold -e copy")
    assert {name: stored(node, name, "copy") for name in flags} == flags
    file["flags"]["gold"]["defaultVariant"] = "on"
    assert "gold was edited" in flag(node, "import -e copy", stdin=json.dumps(file), status=2)
