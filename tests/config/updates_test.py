"""What an update keeps: the fields that it does not name, concurrent changes, a config's type and
its environment."""
import json
import signal
from base64 import b64decode as unb64
from contextlib import closing

import grpc
import pytest

from lib.command import CommandTest
from lib.config_history import History
from lib.discovery import DiscoveryTest
from lib.eureka import info
from lib.events import Events
from lib.fleet import ask
from lib.grpc_client import Service
from lib.http_client import b64
from lib.node import Node, target, wait_until
from lib.seal import sealed_node

APP = "/eureka/apps/SHOP"
INSTANCE = APP + "/one"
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
    "/v1/projects/{name}": ("projects/p", {"environments": ["lab"], "approvals": 2},
                            "environments review approvals services service_environment strict"),
    "/v1/users/{name}": ("users/u", {"roles": ["root"]}, "roles"),
    "/v1/service-accounts/{name}": ("service-accounts/s", {"roles": [], "disabled": True},
                                    "roles disabled"),
}
# A plain key has no fields, the GET of a region returns the state of all regions, and that of a
# rotation its progress. A database needs PostgreSQL, so database_rotation_test.py sends it back.
# The PUT of a CA creates or replaces its key, and edits no fields.
EXEMPT = {"/v1/keys/{key}", "/v1/regions/{name}", "/v1/rotations/{path}", "/v1/databases/{key}",
          "/v1/pki/{name}"}
# These fields are writable or refused on purpose, or appear only in the response to a write or
# to ?summary=true.
NOT_READ_ONLY = {"change_log", "secret", "template_hash", "created", "warning", "summary",
                 "other_permissions", "project", "description", "emergencies", "git_review",
                 "git_key"}
HEADER = ("-H", "X-Confman-Environment: prod")


class PartialUpdates(CommandTest):
    """An update keeps the fields that it does not name, and one that is refused changes nothing."""

    def account(self):
        account = self.http("GET", "/v1/service-accounts/ci").json
        return account["roles"], account["disabled"]

    def test_service_account_set_changes_only_what_it_names(self):
        self.cli("role", "add", "a")
        self.cli("role", "add", "b")
        for options, expected in (((), ([], False)),
                                  (("--roles", "a,b"), (["a", "b"], False)),
                                  (("--disabled",), (["a", "b"], True)),
                                  (("--roles", "b"), (["b"], True)),
                                  ((), (["b"], True)),
                                  (("--disabled=false",), (["b"], False)),
                                  (("--roles", ""), ([], False))):
            self.cli("service-account", "set", "ci", *options)
            self.assertEqual(self.account(), expected, options)

    def test_disabling_a_missing_account_is_refused(self):
        before = self.state()
        done = self.attempt("service-account", "set", "ci", "--disabled", status=1)
        self.assertIn("ci does not exist", done.stderr)
        done = self.attempt("service-account", "set", "ci", "--disabled=false", status=1)
        self.assertIn("nothing was enabled", done.stderr)
        self.assertEqual(self.state(), before)
        done = self.attempt("service-account", "set", "ci", "--disabled", "--roles", "", status=0)
        self.assertIn("ci does not exist; creating it disabled", done.stderr)
        self.assertEqual(self.account(), ([], True))

    def test_a_user_with_an_unsupported_field_is_refused(self):
        before = self.state()
        for field in ({"password": "pw"}, {"locked": True}):
            answer = self.http("PUT", "/v1/users/bo", {"roles": [], **field})
            self.assertEqual(answer.status, 400)
            self.assertIn("action=password", answer.json["detail"])
        self.assertEqual(self.state(), before)
        self.assertLess(self.http("PUT", "/v1/users/bo", {"name": "bo", "roles": []}).status, 300)

    def test_a_missing_role_changes_nothing(self):
        self.cli("role", "add", "a")
        self.cli("service-account", "set", "ci", "--roles", "a")
        self.http("PUT", "/v1/users/ann", {"roles": ["a"]})
        before = self.state()
        for name in ("ci", "new"):
            done = self.attempt("service-account", "set", name, "--roles", "missing", "--disabled",
                                status=1)
            self.assertIn("role missing not found", done.stderr)
        for name in ("ann", "new"):
            self.assertEqual(self.http("PUT", "/v1/users/" + name, {"roles": ["missing"]}).status,
                             404)
        self.assertEqual(self.state(), before)

    def test_a_mistyped_request_changes_no_account(self):
        self.cli("service-account", "set", "ci")
        self.cli("service-account", "key", "add", "ci")
        before = self.state()
        for method, path, body in (("DELETE", "service-accounts/ci?key=", None),
                                   ("DELETE", "users/service:ci?key=1", None),
                                   ("POST", "service-accounts/ci?action=key", {"ttl": 60}),
                                   ("POST", "service-accounts/ci?action=rotate", {"grace": 60}),
                                   ("PUT", "service-accounts/ci", {"roles": [], "disable": True})):
            self.assertEqual(self.http(method, "/v1/" + path, body).status, 400, path)
        self.assertEqual(self.state(), before)
        shown = self.http("GET", "/v1/service-accounts/ci").json
        self.http("PUT", "/v1/service-accounts/ci", dict(shown, disabled=True))
        self.assertEqual(self.account(), ([], True))

    def test_an_invalid_permission_changes_nothing(self):
        self.http("PUT", "/v1/roles/a", {"permissions": [{"right": "read", "key": "k"}]})
        before = self.state()
        for name in ("a", "new"):
            for wrong in ({"key": "z", "range_end": "a"}, {"key": ""}, {"key": "k" * 70000}):
                answer = self.http("PUT", "/v1/roles/" + name,
                                   {"permissions": [dict(wrong, right="read")]})
                self.assertGreaterEqual(answer.status, 400)
        for body in ({"permission": []}, {"grants": {"environment": "e", "verbs": ["read"]}}):
            self.assertEqual(self.http("PUT", "/v1/roles/a", body).status, 400)
        self.assertEqual(self.state(), before)

    def test_secret_settings_and_approles_keep_other_fields(self):
        self.cli("secret", "put", "s", "a=b")
        self.cli("secret", "configure", "s", "max_versions=3")
        self.cli("secret", "configure", "s", "delete_after_s=600")
        self.assertEqual(self.http("GET", "/v1/secrets/s?metadata=true").json["max_versions"], 3)
        self.cli("user", "add", "app", "--no-password")
        self.http("POST", "/v1/auth/approle/role/app", {"secret_id_num_uses": 2})
        self.cli("approle", "put", "app", "--ttl", "60")
        self.assertIn("secret_id_num_uses  2\n", self.cli("approle", "get", "app"))


# Writes that are derived from stored state lose nothing when they arrive together.


def registration(port=80, **more):
    return {"instance": {**info("SHOP", "h1"), "instanceId": "one",
                         "port": {"$": port, "@enabled": "true"}, **more}}


class ConcurrentCase(DiscoveryTest):
    def together(self, *requests):
        """Sends the requests while the server is stopped, so that it plans them from one state."""
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            sent = [self.send(*request) for request in requests]
        finally:
            self.node.process.send_signal(signal.SIGCONT)
        return [request.result()[0] for request in sent]


class ConcurrentUpdatesTest(ConcurrentCase):
    def instances(self, service="shop"):
        return self.must("GET", "/v1/services/%s?health=any" % service)

    def test_eureka_metadata(self):
        self.must("POST", APP, registration())
        names = ["k%d" % i for i in range(10)]
        updates = [("PUT", "%s/metadata?%s=v" % (INSTANCE, name)) for name in names]
        self.assertEqual(self.together(*updates), [200] * len(names))
        self.assertLessEqual(set(names), set(self.instances()[0]["metadata"]))

        self.together(("POST", APP, registration(81)), ("PUT", INSTANCE + "/metadata?a=1"))
        self.assertEqual(self.instances()[0]["port"], 81)

        self.together(("DELETE", INSTANCE), ("PUT", INSTANCE + "/metadata?a=2"))
        self.assertEqual(self.instances(), [])

    def test_eureka_override_and_registration(self):
        self.must("POST", APP, registration(status="OUT_OF_SERVICE"))
        self.together(("PUT", INSTANCE + "/status?value=UP"),
                      ("POST", APP, registration(81, status="OUT_OF_SERVICE")))
        self.assertEqual([(i["port"], i["health"]) for i in self.instances()], [(81, "passing")])

    def test_registration_keeps_a_concurrent_maintenance(self):
        web = {"service": "web", "id": "w", "port": 80}
        name = self.must("POST", "/v1/register", web)["instance_id"]
        statuses = self.together(("PUT", "/v1/maintenance", {"instance_id": name, "on": True}),
                                 ("POST", "/v1/register", {**web, "port": 81}),
                                 ("POST", "/v1/register", {**web, "port": 82}))
        self.assertEqual(statuses, [204, 200, 200])
        self.assertEqual(self.instances("web")[0]["health"], "maintenance")

    def test_registration_during_maintenance_replaces_the_checks(self):
        web = {"service": "web", "id": "w", "port": 80, "ttl_s": 600}
        name = {"instance_id": self.must("POST", "/v1/register", web)["instance_id"]}
        self.must("PUT", "/v1/maintenance", {**name, "on": True})
        self.must("POST", "/v1/register", {**web, "ttl_s": 0})
        self.assertEqual(list(self.must("GET", "agent/checks")), ["_service_maintenance:w"])

    def test_a_moving_node_restores_no_deregistered_service(self):
        move = ("PUT", "catalog/register", {"Node": "db", "Address": "127.0.0.3"})
        remove = ("PUT", "catalog/deregister", {"Node": "db", "ServiceID": "pg"})
        for requests in ((move, remove), (remove, move)):
            self.must("PUT", "catalog/register",
                      {"Node": "db", "Address": "127.0.0.2", "Service": {"Service": "pg"}})
            self.assertEqual(self.together(*requests), [200, 200])
            self.assertEqual(self.instances("pg"), [])

    def test_consul_catalog(self):
        node = {"Node": "db", "Address": "127.0.0.2"}
        for name in "abc":
            self.must("PUT", "catalog/register", {**node, "Service": {"Service": name}})
        uuid = "40e4a748-2192-161a-0510-9bf59fe950b5"
        self.together(("PUT", "catalog/register", {**node, "ID": uuid}),
                      ("PUT", "catalog/register", {**node, "NodeMeta": {"a": "b"}}))
        self.assertEqual(self.must("GET", "catalog/node/db")["Node"]["ID"], uuid)

        self.assertEqual(
            self.together(("PUT", "catalog/deregister", {"Node": "db", "ServiceID": "a"}),
                          ("PUT", "catalog/deregister", {"Node": "db"})), [200, 200])
        self.assertEqual(list(self.must("GET", "catalog/services")), ["consul"])

        self.together(*[("PUT", "agent/service/register", {"Name": n, "ID": "x"}) for n in "ab"])
        self.must("PUT", "agent/service/deregister/x")
        self.assertEqual(list(self.must("GET", "catalog/services")), ["consul"])

        # Raw writes and merges after a partition can still leave one ID under two services.
        self.must("PUT", "catalog/register", {**node, "Service": {"Service": "a", "ID": "x"}})
        prefix = "confman/service/default/"
        key = next(kv["key"] for kv in self.raw_range(prefix + "a/") if b"db" in unb64(kv["key"])
                   and b"node-address" in unb64(kv["value"]))
        self.put_raw({unb64(key).replace(b"/a/", b"/b/"): {"name": "b", "address": "127.0.0.9"}})
        self.assertEqual(len(self.must("GET", "catalog/service/b")), 1)
        self.must("PUT", "catalog/register", {**node, "Address": "127.0.0.3"})

    def raw_range(self, prefix):
        found = self.must("POST", "/v3/kv/range",
                          {"key": b64(prefix), "range_end": b64(prefix[:-1] + "0")})
        return found.get("kvs", [])

    def test_consul_sessions_and_keys(self):
        session = self.must("PUT", "session/create", {})["ID"]
        self.assertTrue(self.must("PUT", "kv/k?flags=7&acquire=" + session, b"v"))
        self.must("POST", "/v3/kv/deleterange", {"key": b64("confman/kv/k")})
        wait_until(lambda: not self.raw_range("confman/kv-about/"), 60, "the flags are deleted")
        self.assertEqual(self.raw_range("confman/kv-lock/"), [])
        self.assertEqual(self.together(*[("PUT", "session/destroy/" + session)] * 2), [200, 200])

    def test_roles_and_users(self):
        wanted = [[{"right": "read", "prefix": "%s%d/" % (p, i)} for i in range(3)] for p in "ab"]
        puts = [("PUT", "/v1/roles/r", {"permissions": permissions}) for permissions in wanted]
        self.assertEqual(self.together(*puts), [200, 200])
        self.assertIn(self.must("GET", "/v1/roles/r")["permissions"], wanted)

        self.together(*[("PUT", "/v1/roles/" + name, {"permissions": []}) for name in "abcdef"])
        wanted = [list("abc"), list("def")]
        puts = [("PUT", "/v1/users/u", {"roles": roles}) for roles in wanted]
        self.assertEqual(self.together(*puts), [200, 200])
        self.assertIn(self.must("GET", "/v1/users/u")["roles"], wanted)

    def test_a_right_in_the_old_and_the_new_list_is_not_interrupted(self):
        """A watch ends as soon as its user may not read the key, so it notices any gap."""
        def role(prefix):
            return {"permissions": [{"right": "read", "prefix": prefix}]}

        self.enable_auth()
        tokens = [self.add_reader("old", "app/")]
        self.must("PUT", "/v1/roles/new", role("app/"))
        self.must("PUT", "/v1/service-accounts/ci", {"roles": ["old"]})
        tokens.append(self.must("POST", "/v1/service-accounts/ci?action=key", {})["key"])
        watches = []
        for token in tokens:
            sent = self.send("POST", "/v3/watch", {"create_request": {"key": b64("app/k")}}, token)
            self.addCleanup(sent.connection.close)
            watches.append(sent.connection.getresponse())

        def assert_watches_report(field):
            for watch in watches:
                self.assertIn(field, json.loads(watch.readline())["result"])

        assert_watches_report("created")
        for path, body in (("roles/old", role("app/k")), ("users/old", {"roles": ["new"]}),
                           ("service-accounts/ci", {"roles": ["new"]})):
            self.must("PUT", "/v1/" + path, body)
            self.put_raw({"app/k": b"v"})
            assert_watches_report("events")
        self.must("PUT", "/v1/roles/new", role("other/"))
        assert_watches_report("canceled")

    def test_concurrent_grants_add_up(self):
        grants = [("POST", "/v1/roles/r?action=grant", {"services": "default", "verbs": [verb]})
                  for verb in ("write", "read")]
        for request in grants:
            self.must(*request)
        wanted = self.must("GET", "/v1/roles/r")
        self.must("DELETE", "/v1/roles/r")
        self.assertEqual(self.together(*grants), [200, 200])
        self.assertEqual(self.must("GET", "/v1/roles/r"), wanted)

    def test_environments(self):
        puts = [("PUT", "/v1/environments/e%d" % i, {"parent": "default"}) for i in range(8)]
        self.assertEqual(self.together(*puts), [200] * 8)
        cycle = self.together(("PUT", "/v1/environments/e0", {"parent": "e1"}),
                              ("PUT", "/v1/environments/e1", {"parent": "e0"}))
        self.assertEqual(sorted(cycle), [200, 409])
        self.assertEqual(self.together(*[("DELETE", "/v1/environments/e%d" % i) for i in (2, 3)]),
                         [200, 200])


# Every native route with GET and PUT accepts the object that its GET returned.


@pytest.fixture(scope="module", name="call")
def call_fixture():
    with sealed_node() as node:
        node.add_environments("prod", "qa")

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


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
def test_the_table_has_every_route(call):
    paths = call("GET", "openapi.json")["paths"]
    assert {p for p in paths if {"get", "put"} <= set(paths[p])} == set(ROUTES) | EXEMPT


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
@pytest.mark.parametrize("route", ROUTES)
def test_get_then_put(call, route):
    path, writable = create(call, route), ROUTES[route][2].split()
    read = call("GET", path)
    api = call("GET", "openapi.json")
    response = api["paths"][route]["get"]["responses"]["200"]["content"]["application/json"]
    optional = declared_fields(api, response["schema"]) - NOT_READ_ONLY
    # The second and third bodies have an outdated version, which is a condition only for a secret.
    for body in read, read, dict(dict.fromkeys(optional, True), **read):
        current = {"version": call("GET", path)["version"]} if "secrets" in route else {}
        call("PUT", path, {**body, **current})
        again = call("GET", path)
        assert [again[name] for name in writable] == [read[name] for name in writable]
    call("PUT", path, dict(read, colour="red"), status=(400,))


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
def test_read_only_fields_change_nothing(call):
    path = create(call, "/v1/drafts/{id}")
    call("PUT", path, dict(call("GET", path), state="published", author="x", environment="qa"))
    draft = call("GET", path)
    assert (draft["state"], draft["author"], draft["environment"]) == ("open", "anonymous", "prod")
    call("PUT", "config/from", {"value": 1})
    copy = call("PUT", "config/to?environment=qa", dict(call("GET", "config/from"), version=9))
    assert (copy["key"], copy["environment"], copy["version"]) == ("to", "qa", 1)


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
def test_a_body_that_would_do_harm_is_refused(call):
    for route in "/v1/config/{key}", "/v1/secrets/{path}":
        path = create(call, route)
        refusal = call("PUT", path.split("?")[0], call("GET", path), status=(400,))
        assert "select the one to change" in refusal["detail"]
        call("PUT", path, dict(ROUTES[route][1], version=9), status=(400, 412))
    call("PUT", "secrets/plain", {"data": {"word": "hidden"}})
    call("PUT", "config/ref", {"value": "${secret:secret/plain#word}"})
    refusal = call("PUT", "config/ref", call("GET", "config/ref?resolve=true"), status=(400,))
    assert "resolved secret" in refusal["detail"]


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
@pytest.mark.parametrize("path, body", [
    ("config/asked", {"value": 1, "rollout": {"waves": "1,all"}}),
    ("secrets/asked", {"data": {"a": "b"}, "deletes_at_ms": 4000000000000}),
    ("quotas/prefix/asked", {"keys": 100, "rate": 5}),
    ("drafts", {"changes": [{"key": "d", "value": 1}], "publish_at": "2100-01-01T00:00:00Z"})])
def test_a_field_that_asks_for_something_is_not_ignored(call, path, body):
    call("PUT", create(call, "/v1/drafts/{id}") if path == "drafts" else path, body, status=(400,))


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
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


@pytest.mark.skipif(target() != "confman", reason="only confman has this API")
def test_harmless_fields_of_other_writes(call):
    call("PUT", "config/gone", {"value": 1})
    call("DELETE", "config/gone", {"change_log": "unused", "if_version": 1}, status=(400,))
    call("DELETE", "config/gone", {"change_log": "unused"})
    assert call("GET", "history/gone")["items"][0]["change_log"] == "unused"
    path = create(call, "/v1/drafts/{id}")
    for unset in None, "", 0:
        call("POST", path + ":comment", {"text": "fine", "at": unset})
    call("POST", path + ":publish", {"at": 4000000000000}, status=(400,))


# A write that names no type does not change a config's type.


@pytest.fixture(scope="module")
def node():
    with Node() as server:
        server.cli.must("environment", "set", "prod", "--parent", "default")
        yield server


def by_put(node, key, text):
    return node.rest.put(f"config/{key}?environment=prod", {"value": text}).get("warning", "")


def by_txn(node, key, text):
    changes = [dict(key=key, value=text)]
    return node.rest.post("txn?environment=prod", changes).get("warning", "")


def by_grpc(node, key, text):
    with grpc.insecure_channel(node.endpoint) as channel:
        return Service(channel, "Configs").Set(key=key, environment="prod",
                                               value=text.encode()).warning


def by_set(node, key, text):
    return node.cli.expect(0, "config", "set", key, text, "-e", "prod").stderr


def by_import(node, key, text):
    return node.cli.expect(0, "import", "-", "--format", "json", "-e", "prod",
                           stdin=json.dumps({key: text})).stderr


def by_draft(node, key, text):
    said = node.cli.expect(0, "draft", "propose", "-", "-e", "prod", stdin=json.dumps(
        {"title": "t", "changes": [dict(key=key, value=text)]})).stderr
    node.rest.post("drafts/%d:publish" % node.rest.get("drafts")["items"][0]["id"], {})
    return "".join(line for line in said.splitlines() if "(inherited from default) →" not in line)


@pytest.mark.skipif(target() != "confman", reason="etcd has no types")
@pytest.mark.parametrize("environment", ["prod", "default"])
@pytest.mark.parametrize("write", [by_put, by_txn, by_grpc, by_set, by_import, by_draft])
def test_every_way_of_writing(node, write, environment):
    for n, (before, text, after) in enumerate((
            (True, "False", False), (False, "TRUE", True), ("a", "False", "False"), (30, "31", 31),
            ({"a": 5}, '{\n"a": 6}', {"a": 6}), (True, "no", None), (30, "3O", None),
            ({"a": 5}, '{"a": 6,}', None))):
        key = f"{write.__name__}/{environment}/{n}"
        node.rest.put(f"config/{key}?environment={environment}", {"value": before})
        if after is None:
            with pytest.raises((AssertionError, grpc.RpcError), match="does not fit"):
                write(node, key, text)
        else:
            assert not write(node, key, text)
        value = node.rest.get(f"config/{key}?environment=prod")["value"]
        assert json.dumps(value) == json.dumps(before if after is None else after)


@pytest.mark.skipif(target() != "confman", reason="etcd has no types")
def test_a_named_type_is_stored_without_a_warning(node):
    node.rest.put("config/named", {"value": True})
    assert node.cli.expect(0, "config", "set", "named", "False", "--type", "string").stderr == ""
    assert node.rest.get("config/named")["value"] == "False"


@pytest.mark.skipif(target() != "confman", reason="etcd has no types")
def test_rollouts(node):
    for key, before in ("rolled/debug", True), ("rolled/size", 30):
        node.rest.put("config/" + key, {"value": before})
    labels = {"X-Confman-Client": "shop; instance=1; host=a"}
    with closing(Events(node.port, "/v1/subscribe?prefix=rolled/", labels)) as events:
        events.next()
        said = node.cli.expect(1, "rollout", "start", "rolled/size", "3O", "--dry-run").stderr
        plan = node.rest.post("rollouts?dry_run=true",
                              {"changes": [dict(key="rolled/debug", value="False")]})
    assert "has the type number" in said
    assert "warning" not in plan and plan["changes"][0]["to"] is False


@pytest.mark.skipif(target() != "confman", reason="etcd has no types")
@pytest.mark.parametrize("count", [2, 300])
def test_a_file_of_strings_keeps_inherited_types(node, count):
    prefix = f"file{count}/"
    node.rest.post(f"import?format=json&prefix={prefix}",
                   {"SIZE": 1, "DEBUG": True, **{f"N{i}": i for i in range(count)}})
    text = "SIZE=2\nDEBUG=False\n" + "".join(f"N{i}=x\n" for i in range(count))
    words = ("import", "-", "--format", "env", "--below", prefix, "-e", "prod")
    assert "has the type number" in node.cli.expect(1, *words, stdin=text).stderr
    node.cli.must(*words, "--force", stdin=text)
    assert [node.rest.get(f"config/{prefix}{key}?environment=prod")["type"]
            for key in ("SIZE", "DEBUG", "N0")] == ["number", "boolean", "string"]


class EnvironmentHeaderTest(History):
    """A write of configs that relies on X-Confman-Environment does not go to `default`."""
    environments = ("prod",)

    def test_a_write_with_the_header_must_name_its_environment(self):
        revision = self.put("k", 1).json["revision"]
        changes = dict(changes=[self.change("k", 3)])
        for method, path, body in (
                ("PUT", self.config("k") + "?", dict(value=2)),
                ("DELETE", self.config("k") + "?", None),
                ("POST", "/v1/txn?", changes),
                ("POST", "/v1/import?format=json&", {self.name("k"): 4}),
                ("POST", "/v1/rollback?", dict(revision=revision, key=self.name("k"))),
                ("POST", "/v1/drafts?", dict(changes, title="t")),
                ("POST", "/v1/rollouts?", changes)):
            refused = self.call(method, path, *HEADER, body=body)
            self.assertEqual(refused.status, 400, (path, refused))
            self.assertIn(b"X-Confman-Environment", refused.body)
            answer = self.call(method, path + "environment=prod", *HEADER, body=body)
            if "rollouts" in path:
                self.problem(answer, 422, "rollout_reaches_nobody")
            else:
                self.assertLess(answer.status, 300, (path, answer))
        self.assertEqual(self.value(), 1)
        for environment in ("prod", "default"):
            path = self.config("k") + "?environment=" + environment
            self.assertLess(self.call("PUT", path, *HEADER, body=dict(value=6)).status, 300)
            body = dict(changes=[self.change("k", 5, environment=environment)])
            self.assertEqual(self.call("POST", "/v1/txn", *HEADER, body=body).status, 200)
        self.assertEqual(self.call("POST", "/v1/txn", *HEADER, body=dict(changes=[7])).status, 400)
        self.assertEqual((self.value(), self.value("k", "prod")), (5, 5))
