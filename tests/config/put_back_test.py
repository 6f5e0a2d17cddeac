"""Every native route with GET and PUT accepts the object that its GET returned."""
import pytest

from lib.fleet import ask
from lib.node import target
from lib.seal import sealed_node

pytestmark = pytest.mark.skipif(target() != "confman", reason="only confman has this API")
FLAG = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}

# Each route has an example path, the body that creates the object, and its writable fields.
ROUTES = {
    "/v1/config/{key}": ("config/a?environment=prod", {"value": {"version": 1.50}}, "value type"),
    "/v1/environments/{name}": ("environments/qa", {"parent": "default"}, "parent"),
    "/v1/schemas/{key}": ("schemas/s/", {"required": ["key", "version"]}, "schema"),
    "/v1/guards/{key}": ("guards/g/", {"approvals": 1}, "guard"),
    "/v1/flags/{name}": ("flags/f", FLAG, "definition"),
    "/v1/drafts/{id}": ("drafts", {"title": "t", "changes": [{"key": "d", "value": 1}]},
                        "title changes change_log"),
    "/v1/secrets/{path}": ("secrets/db?namespace=n", {"data": {"path": "\u0000é"}}, "data"),
    "/v1/roles/{name}": ("roles/r", {"grants": [{"environment": "prod", "verbs": ["read"]}]},
                         "permissions grants"),
    "/v1/users/{name}": ("users/u", {"roles": ["root"]}, "roles"),
    "/v1/service-accounts/{name}": ("service-accounts/s", {"roles": [], "disabled": True},
                                    "roles disabled"),
}
# A plain key has no fields, and the GET of a region returns the state of all regions.
EXEMPT = {"/v1/keys/{key}", "/v1/regions/{name}"}
# These fields are writable or refused on purpose, or appear only in the response to a write.
NOT_READ_ONLY = {"change_log", "secret", "template_hash", "created", "warning"}


@pytest.fixture(scope="module", name="call")
def call_fixture():
    with sealed_node() as node:
        def call(method, path, body=None, status=(200, 201)):
            answer = ask(node.endpoint, method, "/v1/" + path, body)
            assert answer[0] in status, answer[1]
            return answer[1]
        yield call


def create(call, route):
    path, body, _ = ROUTES[route]
    if path == "drafts":
        return "drafts/%d" % call("POST", "drafts?environment=prod", body)["id"]
    call("PUT", path, body)
    return path


def declared_fields(api, schema):
    """Returns the fields of a response, or of its first alternative."""
    if "$ref" in schema:
        return declared_fields(api, api["components"]["schemas"][schema["$ref"].split("/")[-1]])
    choices = schema.get("oneOf") or schema.get("anyOf")
    return declared_fields(api, choices[0]) if choices else set(schema["properties"])


def test_the_table_has_every_route(call):
    paths = call("GET", "openapi.json")["paths"]
    assert {p for p in paths if {"get", "put"} <= set(paths[p])} == set(ROUTES) | EXEMPT


@pytest.mark.parametrize("route", ROUTES)
def test_get_then_put(call, route):
    path, writable = create(call, route), ROUTES[route][2].split()
    read = call("GET", path)
    api = call("GET", "openapi.json")
    response = api["paths"][route]["get"]["responses"]["200"]["content"]["application/json"]
    optional = declared_fields(api, response["schema"]) - NOT_READ_ONLY
    # The second and third bodies have an outdated version, which must not act as a condition.
    for body in read, read, dict(dict.fromkeys(optional, True), **read):
        call("PUT", path, body)
        again = call("GET", path)
        assert [again[name] for name in writable] == [read[name] for name in writable]
    call("PUT", path, dict(read, colour="red"), status=(400,))


def test_read_only_fields_change_nothing(call):
    path = create(call, "/v1/drafts/{id}")
    call("PUT", path, dict(call("GET", path), state="published", author="x", environment="qa"))
    draft = call("GET", path)
    assert (draft["state"], draft["author"], draft["environment"]) == ("open", "anonymous", "prod")
    call("PUT", "config/from", {"value": 1})
    copy = call("PUT", "config/to?environment=qa", dict(call("GET", "config/from"), version=9))
    assert (copy["key"], copy["environment"], copy["version"]) == ("to", "qa", 1)


def test_a_body_that_would_do_harm_is_refused(call):
    for route in "/v1/config/{key}", "/v1/secrets/{path}":
        path = create(call, route)
        refusal = call("PUT", path.split("?")[0], call("GET", path), status=(400,))
        assert "select the one to change" in refusal["detail"]
        call("PUT", path, dict(ROUTES[route][1], version=1), status=(400,))
    call("PUT", "secrets/plain", {"data": {"word": "hidden"}})
    call("PUT", "config/ref", {"value": "${secret:secret/plain#word}"})
    refusal = call("PUT", "config/ref", call("GET", "config/ref?resolve=true"), status=(400,))
    assert "resolved secret" in refusal["detail"]


@pytest.mark.parametrize("path, body", [
    ("config/asked", {"value": 1, "rollout": {"waves": "1,all"}}),
    ("secrets/asked", {"data": {"a": "b"}, "deletes_at_ms": 4000000000000}),
    ("quotas/prefix/asked", {"keys": 100, "rate": 5}),
    ("drafts", {"changes": [{"key": "d", "value": 1}], "publish_at": "2100-01-01T00:00:00Z"})])
def test_a_field_that_asks_for_something_is_not_ignored(call, path, body):
    call("PUT", create(call, "/v1/drafts/{id}") if path == "drafts" else path, body, status=(400,))


def test_quotas_and_settings_of_secrets(call):
    call("PUT", "quotas/prefix/q", {"max_keys": 3})
    call("PUT", "quotas/user/q", {"rate": 5})
    quotas = call("GET", "quotas")["quotas"]
    for quota in quotas:
        call("PUT", "quotas/prefix/q" if "prefix" in quota else "quotas/user/q", quota)
    assert len(quotas) == 2 and call("GET", "quotas")["quotas"] == quotas
    call("PUT", "secrets/set", {"data": {"a": "b"}})
    for path in "secrets/set", "secrets":
        settings = dict(call("GET", path + "?metadata=true"), max_versions=7)
        assert call("POST", path + "?action=configure", settings)["max_versions"] == 7


def test_harmless_fields_of_other_writes(call):
    call("PUT", "config/gone", {"value": 1})
    call("DELETE", "config/gone", {"change_log": "unused", "if_version": 1}, status=(400,))
    call("DELETE", "config/gone", {"change_log": "unused"})
    assert call("GET", "history/gone")["items"][0]["change_log"] == "unused"
    path = create(call, "/v1/drafts/{id}")
    for unset in None, "", 0:
        call("POST", path + ":comment", {"text": "fine", "at": unset})
    call("POST", path + ":publish", {"at": 4000000000000}, status=(400,))
