"""The REST request in each verb's row exists in the API: its method, path, parameters and fields.
src/cli/request.h has the syntax of the rows."""
import json
import re
import subprocess

import pytest

from lib import routes
from lib.node import confman_bin
from lib.verbs import verbs

APPROLE = "/v1/auth/approle/"
# What the server accepts from these verbs, although the OpenAPI document does not list it. Remove
# an entry when you describe it in api/rest/spec, and add none.
UNDOCUMENTED = {
    **{"draft " + verb: ["revision"]
       for verb in ("show", "comment", "reject", "publish", "schedule", "cancel", "delete")},
    "draft propose": ["confirm", "force"],
    "draft edit": ["confirm", "force", "revision"],
    "quota set user": ["max_keys", "max_bytes"],
    "region share": ["force"],
    "region home": ["force"],
    "seal init": ["type"],
    "seal migrate": ["renew"],
}


def docs(topic):
    return subprocess.check_output([confman_bin(), "docs", topic], text=True, timeout=60)


@pytest.fixture(scope="module", name="api")
def api_document():
    return json.loads(docs("openapi"))


@pytest.fixture(scope="module", name="rows")
def request_rows():
    return [line.split("\t") for line in docs("requests").splitlines()]


def resolve(api, item):
    while "$ref" in item:
        _, _, kind, name = item["$ref"].split("/")
        item = api["components"][kind][name]
    return item


def properties(api, schema):
    """The fields of an object, or of all objects of a choice."""
    schema = resolve(api, schema)
    return set(schema.get("properties", ())).union(
        *(properties(api, choice) for choice in schema.get("anyOf", ())))


def rest_operation(api, method, path):
    """The names of the query parameters and the fields, or None if there is no such operation."""
    for template, methods in api["paths"].items():
        if re.sub(r"{\w+}", "{}", template) == path and method.lower() in methods:
            operation = methods[method.lower()]
            parameters = [resolve(api, one) for one in operation.get("parameters", ())]
            body = operation.get("requestBody", {}).get("content", {}).get("application/json", {})
            return ({one["name"] for one in parameters if one["in"] == "query"},
                    properties(api, body.get("schema", {})))
    return None


def approle_operation(method, path):
    """The OpenAPI document leaves out Vault's API, so this reads the server's table instead."""
    for methods, template, fields in routes.table(
            "src/api/vault/path.def", r'^VAULT\(\w+, "(.*?)", APPROLE, "(.*?)",([^)]*)\)'):
        if APPROLE + template == path and method in methods.split():
            if "VAULT_APPROLE_FIELDS" in fields:
                fields += " ".join(routes.table("src/api/vault/vault.h",
                                                r"#define VAULT_TOKEN_FIELDS((?:.*\\\n)*.*)"))
            return set(), set(re.findall(r"(\w+):", fields))
    return None


def lease_operation(method, path):
    for methods, template, fields in routes.table(
            "src/api/vault/path.def", r'^VAULT\(LEASE_\w+, "(.*?)", SYS, "(.*?)",([^)]*)\)'):
        if "/v1/vault/sys/" + template.replace("{*}", "{}") == path and method == methods:
            return set(), set(re.findall(r"(\w+):", fields))
    return None


def entries(path, body):
    """The query parameters and the fields of a row, each as its name and its source."""
    lists = path.partition("?")[2].split("&"), body.strip("{}?").split(", ")
    return [[one.partition("|")[0].partition("=")[::2] for one in items if one] for items in lists]


def unknown(api, method, path, body):
    """What a row uses that the API does not have."""
    route = re.sub(r"[$#]\d\*?", "{}", path.partition("?")[0])
    known = (approle_operation(method, route) if route.startswith(APPROLE)
             else rest_operation(api, method, route) or lease_operation(method, route))
    if not known:
        return [f"{method} {route}"]
    return [name for used, names in zip(entries(path, body), known) for name, _ in used
            if name not in names]


def test_every_request_is_in_the_api(api, rows):
    assert {verb: unknown(api, *row) for verb, *row in rows if unknown(api, *row)} == UNDOCUMENTED


def test_every_option_of_a_request_is_declared(rows):
    table = verbs()
    for verb, _, path, body in rows:
        for name, source in sum(entries(path, body), []):
            if not source or source.startswith("--"):
                assert (source[2:] or name).replace("_", "-") in table[verb].options, verb


@pytest.mark.parametrize("method, path, body, expected", [
    ("POST", "/v1/regions/$1:drown", "", "POST /v1/regions/{}:drown"),
    ("PUT", "/v1/regions/$1:drain", "", "PUT /v1/regions/{}:drain"),
    ("POST", "/v1/regions/$1:drain?force&gently", "", "gently"),
    ("POST", "/v1/regions:home", "{prefix=$1, town=$2}?", "town"),
    ("POST", APPROLE + "role/$1", "{token_ttl=--ttl, colour}", "colour"),
    ("LIST", APPROLE + "role/$1", "", f"LIST {APPROLE}role/{{}}"),
])
def test_a_wrong_row_is_found(api, method, path, body, expected):
    assert unknown(api, method, path, body) == [expected]
