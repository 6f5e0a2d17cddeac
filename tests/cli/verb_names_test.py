"""What all nouns share: verbs, option names, input, suggestions, and warnings of dropped data."""
import json
import re
import shlex

import pytest

from lib.node import Node, confman_only
from lib.seal import sealed_node
from lib.verbs import Fixture, verbs

COMMON = ("list", "get", "set", "delete", "history")
# For each noun, the verb that each common verb runs; after "!", the advice that replaces it.
NOUNS = {
    **dict.fromkeys(("config", "flag", "environment", "schema", "guard"), COMMON),
    "secret": ("list", "get", "put", "delete", "versions"),
    **dict.fromkeys(("project", "service-account"), ("list", "show", "set", "delete", "history")),
    **dict.fromkeys(("user", "role"), ("list", "get", "add", "delete", "history")),
    "draft": ("list", "show", "propose", "delete", "show"),
    "rollout": ("list", "status", "!rollout start", "!abort", "history"),
    "service": ("list", "list", "register", "deregister", "!explain"),
    "quota": ("list", "!verb list", "set", "delete", "history"),
    "context": ("list", "show", "set", "delete", "!verb get"),
}


@pytest.fixture(scope="module")
def cli():
    with sealed_node() as node:
        yield Fixture(node).populate()


def said(cli, line, status=0, **more):
    done = cli.run(shlex.split(line), **more)
    assert done.returncode == status, done
    return done.stderr


@pytest.mark.parametrize("noun", NOUNS)
def test_every_noun_takes_the_common_verbs(cli, noun):
    for word, verb in zip(COMMON, NOUNS[noun]):
        if verb[0] == "!":
            assert verb[1:] in said(cli, f"{noun} {word} x", 2)
        else:
            assert re.search(rf"^confman {noun} {verb}\b|Verbs\n  {verb} ",
                             cli.output(f"{noun} {word} --help"))
    listed = re.findall(r"^  (\S+)", cli.output("help " + noun).split("Verbs\n")[1], re.M)
    offered = [word for word, verb in zip(COMMON, NOUNS[noun]) if verb[0] != "!"]
    assert list(dict.fromkeys(listed))[:len(offered)] == offered


@pytest.mark.parametrize("noun, create", [
    ("environment", "set {} --parent default"), ("schema", "set {} schema.json"),
    ("guard", "set {} guard.json"), ("user", "set {} --no-password"), ("role", "set {}"),
    ("service-account", "set {}"), ("quota", "set prefix {} --rate 9"), ("project", "create {}")])
def test_history_is_that_of_one_object(cli, noun, create):
    name = noun[:3] + str(len(noun))
    for each in name, name + "x":
        cli.output(f"{noun} {create.format(each)}")
    events = json.loads(cli.output(f"{noun} history {name} --json"))["items"]
    assert {change["name"] for event in events for change in event["changes"]} == {name}


@pytest.mark.parametrize("write, read, document", [
    ("guard set in", "guard get in", '{"max_value_bytes": 7N}'),
    ("schema set of", "schema get of", '{"maximum": 7N}'), ("put in", "get in", '{"a": 7N}'),
    ("config set in", "config get in", '{"a": 7N}'),
    ("secret set in", "secret get in", '{"a": 7N}'),
    ("draft set", "draft list", '{"title": "t7N", "changes": [{"key": "d", "value": 1}]}')])
def test_input_is_inline_a_file_or_standard_input(cli, write, read, document):
    for i, way in enumerate(("{}", "--file in.json", "-", "--file -")):
        text = document.replace("N", str(i))
        with open(cli.folder + "/in.json", "w", encoding="utf-8") as f:
            f.write(text)
        said(cli, f"{write} {way.format(shlex.quote(text))}", stdin=None,
             input=text if way[-1] == "-" else "")
        assert re.search(rf"[ =:t]7{i}\b", cli.output(read))
    assert "only one of them" in said(cli, f"{write} x --file in.json", 2)


def test_get_of_members(cli):
    assert cli.output("member get").split()[0] == cli.output("member list").split()[0]


def test_the_timeline_names_a_switch(cli):
    for line in "set lit --percentage 5", "disable lit", "enable lit", "set lit --percentage 6":
        cli.output("flag " + line)
    assert re.findall(r"lit was (.*) in default", cli.node.cli.on_terminal("timeline", "lit")) == [
        "changed", "switched on", "switched off", "created"]
    assert re.findall(r"switched \w+", cli.output("timeline lit")) == [
        "switched on", "switched off"]


def test_options_have_common_names(cli):
    cli.output("service set db 127.0.0.1:5 --ttl 600 --namespace east")
    assert "127.0.0.1:5" in cli.output("service get db --ns east")
    cli.output("config set why 1 --reason slow")
    assert "slow" in cli.output("config history why --json")
    assert "does not support --change-log" in said(cli, "secret put s a=1 --change-log x", 2)
    granted = cli.output("role grant east --kind service --namespace east --verbs read --json")
    assert json.loads(granted)["grants"][0]["services"] == "east"
    assert "use --file" in said(cli, "config set at @guard.json", 2)
    assert "wants NAME" in said(cli, "guard set --file guard.json", 2)


def test_no_suggestion_is_destructive(cli):
    names = {name for name, verb in verbs().items() if len(name.split()) < 3 and (
        verb.effect == "destroys" or re.search(r"\b(del|delete|remove|abort|revoke)$", name))}
    for name in {"del", "secret destroy", *names}:
        assert f'mean "{name.split()[-1]}"' not in said(cli, name + name[-1], 2)


@pytest.mark.parametrize("before, write, warning", [
    ("flag set few --users a,b,c", "flag set few --users b,d", "drops a, c"),
    ("flag set ruled --users a,b --rule 'x = 1'", "flag set ruled --users b", "drops a"),
    ("flag set two --rule 'a = 1' --rule 'b in x,y' --rule 'c = 1'", "flag set two --rule c=1",
     "drops 'a = 1', 'b in x, y'"),
    ("secret put two a=1 b=2", "secret put two a=2", "drops 1 field"),
    ("service-account set ci --roles r", "service-account set ci --roles root", "the role r"),
    *((f"role grant w a/ {scope} --verbs write", f"role revoke w a/ {scope} --verbs write", lost)
      for scope, lost in (("-e qa", "loses read"), ("--namespace n", "loses reveal")))])
def test_a_write_says_what_it_drops(cli, before, write, warning):
    cli.output("environment set qa")
    assert "warning" not in said(cli, before)
    if write.startswith("service-account"):
        assert warning in said(cli, write + " --dry-run")
    assert warning in said(cli, write)
    if not write.startswith("role"):  # A repeated revocation fails.
        assert warning not in said(cli, write)


@pytest.mark.parametrize("before, write, removal, path, field, value", [
    ("environment set heir --parent default", "environment set heir",
     "environment set heir --parent ''", "environments/heir", "parent", "default"),
    ("guard set g/ guard.json", "guard set g/ '{\"flags\": false}'",
     "guard set g/ '{\"approvals\": null}'", "guards/g/", "approvals", 1)])
def test_a_write_keeps_what_it_omits(cli, before, write, removal, path, field, value):
    def stored():
        answer = cli.node.rest.get(path)
        return answer.get("guard", answer).get(field)

    cli.output(before)
    assert "warning" not in said(cli, write)
    assert stored() == value
    cli.output(removal)
    assert not stored()


@pytest.mark.parametrize("word, field", [('{"x=1', '{"x'), ('{"y": "a=b"}', "y")])
def test_a_secrets_field_may_start_with_a_brace(cli, word, field):
    said(cli, "secret put brace " + shlex.quote(word))
    said(cli, "secret get brace --field " + shlex.quote(field))


def test_a_raw_write_says_that_it_changed_no_config(cli):
    cli.output("config set app/limit 1 -e child")
    for line in "del app/limit", "put app/limit 2":
        assert "changed no config" in said(cli, line)
    assert said(cli, "put app/other 2") == ""


@pytest.mark.parametrize("key", ["v2/url", "2fa-required", "404/page"])
def test_a_rollback_tells_a_key_from_a_time(cli, key):
    for value in "old", "new":
        cli.output(f"config set {key} {value}")
    cli.output("rollback " + key)
    assert cli.output("config get " + key) == "old\n"


def test_a_pipe_gets_the_whole_values_of_a_promotion(cli):
    cli.output("environment set source")
    cli.output("config set long %s -e source" % ("x" * 80))
    assert "x" * 80 in cli.output("promote --from source --to default")


@confman_only
def test_a_terminal_names_a_mistake():
    with Node() as node:
        for line, text in (
                ("config set workers 8", "created workers in default"),
                ("config set workers 4", "changed workers in default"),
                ("config set workers 0 --dry-run", '"4" → "0"'),
                ("config get wokers", "did you mean workers?"),
                ("flag set checkout --percentage 1", ""), ("flag get chekout", "mean checkout?"),
                ("config set workers 1 -e prdo", "there is no environment prdo"),
                ("promote beta --from prdo --to default", "there is no environment prdo"),
                ("environment set qa", ""), ("promote beta --from qa --to default", "--flag NAME"),
                ("user add dan --no-password", ""), ("user grant-role dan x", "user comes first"),
                ("apply -f x.yaml", "it wants FILE"), ("rollback k --to 9", "it wants REVISION"),
                ("snapshot get backup.snap", "is none of save"),
                ("server -dev", "unknown parameter --dev")):
            assert text in node.cli.on_terminal(*line.split()), line
        assert "does not exist" not in node.cli.on_terminal("config", "get", "a", "-e", "mesh")


@confman_only
def test_a_new_server_guides_a_beginner():
    with Node(args=["--log-level", "info"]) as node:
        assert "--seal-key-file seal.key" in node.log_tail()
        assert "--seal-key-file seal.key" in node.cli.on_terminal("secret", "set", "s", "a=1")
        first, whole = (re.findall(r"^  ([a-z-]+)  ", node.cli.on_terminal("help", *more), re.M)
                        for more in ((), ("--all",)))
        assert len(first) <= 16 and "config" in first and "put" not in first
        assert {name.split()[0] for name in verbs()} <= set(whole)
