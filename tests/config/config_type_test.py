"""A write that names no type does not change a config's type unnoticed."""
import json
import subprocess
from contextlib import closing

import grpc
import pytest

from lib.events import Events
from lib.grpc_client import Service
from lib.node import Node, confman_bin, target
from lib.web import curl

pytestmark = pytest.mark.skipif(target() != "confman", reason="etcd has no types")


@pytest.fixture(scope="module")
def node():
    with Node() as server:
        cli(server, "environment", "set", "prod", "--parent", "default")
        yield server


def cli(node, *words, stdin=""):
    done = subprocess.run([confman_bin(), *words, "--endpoint", node.endpoint], text=True,
                          input=stdin, capture_output=True, check=False, timeout=120)
    assert done.returncode == 0, done
    return done.stderr


def http(node, method, path, body=None):
    answer = curl(node.url + "/v1/" + path, "-X", method, "-H", "Content-Type: application/json",
                  body=None if body is None else json.dumps(body).encode())
    assert answer.status < 300, answer
    return answer.json


def by_put(node, key, text):
    return http(node, "PUT", f"config/{key}?environment=prod", {"value": text}).get("warning", "")


def by_txn(node, key, text):
    changes = [dict(key=key, value=text)]
    return http(node, "POST", "txn?environment=prod", changes).get("warning", "")


def by_grpc(node, key, text):
    with grpc.insecure_channel(node.endpoint) as channel:
        return Service(channel, "Configs").Set(key=key, environment="prod",
                                               value=text.encode()).warning


def by_set(node, key, text):
    return cli(node, "config", "set", key, text, "-e", "prod")


def by_import(node, key, text):
    return cli(node, "import", "-", "--format", "json", "-e", "prod", stdin=json.dumps({key: text}))


def by_draft(node, key, text):
    said = cli(node, "draft", "propose", "-", "-e", "prod",
               stdin=json.dumps({"title": "t", "changes": [dict(key=key, value=text)]}))
    http(node, "POST", "drafts/%d:publish" % http(node, "GET", "drafts")["items"][0]["id"], {})
    return said


@pytest.mark.parametrize("environment", ["prod", "default"])
@pytest.mark.parametrize("write", [by_put, by_txn, by_grpc, by_set, by_import, by_draft])
def test_every_way_of_writing(node, write, environment):
    for n, (before, text, after, warning) in enumerate((
            (True, "False", False, ""), (False, "TRUE", True, ""), ("a", "False", "False", ""),
            (True, "no", "no", "from boolean to string"), (30, "3O", "3O", "from number to string"),
            ({"a": 5}, '{"a": 6,}', '{"a": 6,}', "from json to string"))):
        key = f"{write.__name__}/{environment}/{n}"
        http(node, "PUT", f"config/{key}?environment={environment}", {"value": before})
        said = write(node, key, text)
        assert warning in said and bool(said) == bool(warning)
        value = http(node, "GET", f"config/{key}?environment=prod")["value"]
        assert json.dumps(value) == json.dumps(after)


def test_a_named_type_is_stored_without_a_warning(node):
    http(node, "PUT", "config/named", {"value": True})
    assert cli(node, "config", "set", "named", "False", "--type", "string") == ""
    assert http(node, "GET", "config/named")["value"] == "False"


@pytest.mark.parametrize("environment", ["prod", "default"])
@pytest.mark.parametrize("kind, value, typo", [("boolean", False, "flase"), ("number", 30, "3O")])
def test_a_typo_and_its_correction_name_the_way_back(node, environment, kind, value, typo):
    key = f"typo/{environment}/{kind}"
    http(node, "PUT", f"config/{key}?environment={environment}", {"value": value})
    for text in typo, json.dumps(value):
        assert "--type " + kind in cli(node, "config", "set", key, text, "-e", "prod")
    assert cli(node, "config", "set", key, json.dumps(value), "-e", "prod", "--type", kind) == ""
    assert http(node, "GET", f"config/{key}?environment=prod")["type"] == kind


def test_a_dry_run_warns(node):
    http(node, "PUT", "config/dry", {"value": 30})
    assert "from number to string" in cli(node, "config", "set", "dry", "3O", "--dry-run")
    assert http(node, "GET", "config/dry")["value"] == 30


def test_rollouts(node):
    for key, before in ("rolled/debug", True), ("rolled/size", 30):
        http(node, "PUT", "config/" + key, {"value": before})
    labels = {"X-Confman-Client": "shop; instance=1; host=a"}
    with closing(Events(node.port, "/v1/subscribe?prefix=rolled/", labels)) as events:
        events.next()
        said = cli(node, "rollout", "start", "rolled/size", "3O", "--dry-run")
        plan = http(node, "POST", "rollouts?dry_run=true",
                    {"changes": [dict(key="rolled/debug", value="False")]})
    assert "from number to string" in said
    assert "warning" not in plan and plan["changes"][0]["to"] is False


@pytest.mark.parametrize("count", [2, 300])
def test_a_file_of_strings_keeps_inherited_types(node, count):
    prefix = f"file{count}/"
    http(node, "POST", f"import?format=json&prefix={prefix}",
         {"SIZE": 1, "DEBUG": True, **{f"N{i}": i for i in range(count)}})
    text = "SIZE=2\nDEBUG=False\n" + "".join(f"N{i}=x\n" for i in range(count))
    said = cli(node, "import", "-", "--format", "env", "--below", prefix, "-e", "prod", stdin=text)
    assert "from number to string" in said and f"({count} configs have such a warning)" in said
    assert [http(node, "GET", f"config/{prefix}{key}?environment=prod")["type"]
            for key in ("SIZE", "DEBUG")] == ["number", "boolean"]
