"""Configs from before release 0.3 keep the meaning of text that looks like a reference."""
import json
import subprocess
from contextlib import closing

import grpc
import pytest

from lib.grpc_client import Service
from lib.libconfman import OK, Driver
from lib.node import confman_bin, target
from lib.seal import sealed_node
from lib.web import curl

pytestmark = pytest.mark.skipif(target() != "confman", reason="etcd has no references")

TEXTS = {"greeting": "Hello ${user}", "open": "${x", "pattern": "${a b}"}


def cli(node, *words):
    subprocess.run([confman_bin(), *words, "--endpoint", node.endpoint], input="", text=True,
                   capture_output=True, check=True, timeout=120)


def put(node, key, value):
    cli(node, "put", "confman/config/default/" + key, value)


@pytest.fixture(scope="module")
def node():
    server = sealed_node()
    server.args += ["--hold-level", "9"]
    with server:
        for key, value in TEXTS.items():
            put(server, "shop/" + key, value)
        put(server, "vault/key", "${user}:${secret:secret/db#password}")
        curl(server.url + "/v1/secrets/db", "-X", "PUT", "-H", "Content-Type: application/json",
             body=json.dumps({"data": {"password": "p", "unset": None}}).encode())
        cli(server, "config", "set", "db", '{"a": "${secret:secret/db#unset}"}', "--type", "json")
        server.stop()
        del server.args[-2:]
        server.start()
        yield server


def spring(node, application, *more):
    return curl(f"{node.url}/spring/{application}/default", *more)


def test_every_reader_gets_the_text(node):
    put(node, "shop/greeting", TEXTS["greeting"])  # The old program still writes its key.
    assert spring(node, "shop").json["propertySources"][0]["source"] == TEXTS
    assert b"Hello ${user}" in curl(node.url + "/v1/export?format=env&prefix=shop/").body
    with grpc.insecure_channel(node.endpoint) as channel:
        items = Service(channel, "Configs").List(prefix="shop/", resolve=True).items
    assert [x.value.decode() for x in items] == list(TEXTS.values())
    items = curl(node.url + "/v1/config?resolve=true&prefix=shop/").json["items"]
    assert [x["as_text"] and bool(x["unresolved"]) for x in items] == [True] * len(TEXTS)


@pytest.mark.check
def test_libconfman_gets_the_text(node):
    with closing(Driver(node.endpoint, DRIVER_RESOLVE="1")) as driver:
        driver.ask("copy", "default", "shop/", 0)
        assert driver.ask("wait", 2, 60000) == OK
        answer = driver.ask("cget", "shop/greeting")
    assert answer.startswith(OK) and answer.endswith(TEXTS["greeting"])


def test_a_value_that_leads_to_a_secret_is_never_text(node):
    assert spring(node, "vault").json["code"] == "reference_unknown"


def test_a_json_config_gets_a_null_field(node):
    assert curl(node.url + "/v1/config/db?resolve=true").json["value"] == {"a": None}


def test_a_reader_with_a_narrow_grant_gets_only_text_that_names_nothing(node):
    for line in ("role grant app shop/ --environment default --verbs read",
                 "role grant app application/ --environment default --verbs read",
                 "user add app:pw", "user grant-role app app", "user add root:pw",
                 "user grant-role root root", "auth enable"):
        cli(node, *line.split())
    try:
        assert spring(node, "shop", "-u", "app:pw").json["propertySources"][0]["source"] == TEXTS
        cli(node, "config", "set", "user", "ann", "--user", "root:pw")
        assert spring(node, "shop", "-u", "app:pw").status == 403
    finally:
        cli(node, "auth", "disable", "--user", "root:pw")
    cli(node, "config", "delete", "user", "--force")
