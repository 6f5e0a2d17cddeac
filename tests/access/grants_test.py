"""What a grant allows: its reach, the spelling of names, the server's own keys, what a denial
reveals, and the cost of checks."""
import base64
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import pathlib
import re
import socket
import unittest

import grpc
import pytest

from lib.cluster import Cluster
from lib.command import run
from lib.consul import consul_node
from lib.discovery import SECONDS, DiscoveryTest
from lib.etcd_api import Api, pb
from lib.fleet import ask
from lib.http_client import b64
from lib.node import confman_only, peak_memory_kib, wait_until
from lib.pipelined import pipelined
from lib.vault_servers import Confman
from lib.web import curl


def shared_rules(environment):
    return {"changes": [{"kind": "flagset", "environment": environment,
                         "value": {"$evaluators": {"all": {"==": [1, 1]}}}}]}


@confman_only
class GrantScopeTest(unittest.TestCase):
    """How far a grant reaches, and what the help and can-i say about it."""

    @classmethod
    def setUpClass(cls):
        cls.node = cls.enterClassContext(consul_node(args=["--bcrypt-cost", "4"]))
        for line in ("environment set staging", "environment set prod", "role add admin",
                     "role add many", "role add few",
                     "role grant admin --environment staging --verbs admin", "role add web",
                     "role grant web web --services default --verbs write", "role add narrow",
                     "role grant narrow --environment staging --verbs read",
                     "role grant-permission narrow readwrite confman/env/staging",
                     "role grant-permission narrow readwrite confman/flagset/staging"):
            cls.cli(line)
        for user in ("root", "admin", "narrow", "web", "many", "few"):
            answer = ask(cls.node.endpoint, "POST", "/v3/auth/user/add",
                         {"name": user, "password": "pw"})
            assert answer[0] == 200, answer
            cls.cli(f"user grant-role {user} {user}")
        cls.cli("auth enable")

    @classmethod
    def cli(cls, line):
        return " ".join(cls.node.cli.must(*line.split()).split())

    def test_the_admin_of_one_environment(self):
        for path, body, users in (
                ("schemas/pay/", {}, []), ("guards/pay/", {}, []),
                ("environments/prod", {"parent": "default"}, []),
                ("environments/staging", {"parent": "default"}, ["admin", "narrow"]),
                ("txn", shared_rules("prod"), []),
                ("txn", shared_rules("staging"), ["admin", "narrow"])):
            for user in ("admin", "narrow"):
                method = "POST" if path == "txn" else "PUT"
                status, answer, _ = ask(self.node.endpoint, method, "/v1/" + path, body, user=user)
                self.assertIn(status, (200, 201) if user in users else (403,), (path, user, answer))
        self.assertIn("the schema also applies in the environment prod", self.node.cli.expect(
            1, *"auth can-i admin admin pay/a --environment staging".split(),
            user="admin:pw").stdout)

    def test_a_revocation_says_that_a_wider_grant_remains(self):
        def change(action, prefix, verb):
            grant = dict(environment="prod", prefix=prefix, verbs=[verb])
            status, answer, _ = ask(self.node.endpoint, "POST", "/v1/roles/nested?action=" + action,
                                    grant, user="root")
            self.assertEqual(status, 200, answer)
            return "wider permission" in answer.get("warning", "")
        for wide, narrow, remains in (("read", "write", False), ("write", "write", True),
                                      ("write", "put", True), ("put", "read", True)):
            change("grant", "app/", wide)
            change("grant", "app/db/", narrow)
            self.assertEqual(change("revoke", "app/db/", narrow), remains, (wide, narrow))
            self.assertFalse(change("revoke", "app/", wide))

    def test_a_revocation_removes_what_the_grant_added(self):
        def change(action, environment, verb):
            status, answer, _ = ask(self.node.endpoint, "POST", "/v1/roles/undo?action=" + action,
                                    dict(environment=environment, prefix="", verbs=[verb]),
                                    user="root")
            self.assertEqual(status, 200, answer)
            return ask(self.node.endpoint, "GET", "/v1/roles/undo", user="root")[1]["permissions"]
        verbs = ("read", "propose", "approve", "put", "publish", "write", "override")
        for kept, added in itertools.product(("read", "propose", "put"), (*verbs, "admin")):
            before = change("grant", "prod", kept)
            change("grant", "staging", added)
            self.assertEqual(change("revoke", "staging", added), before, (kept, added))
            self.assertEqual(change("revoke", "prod", kept), [], (kept, added))

    def test_a_star_is_pointed_out(self):
        path = self.node.folder + "/empty.json"
        with open(path, "w") as f:
            f.write("{}")
        for line, status in (("guard set %s " + path, 1), ("schema check %s " + path, 1),
                             ("quota set prefix %s --max-keys 9", 1),
                             ("role grant-permission star read %s", 0),
                             ("role grant star %s --environment prod --verbs read", 0)):
            self.cli("role grant star --environment prod --verbs read --user root:pw")
            for name in "star/*", "star/":
                done = run(self.node.endpoint, self.node.folder, *(line % name).split(),
                           "--user", "root:pw")
                self.assertEqual((done.returncode, "not a wildcard" in done.stderr),
                                 (status, True) if "*" in name else (0, False), done)

    def raw_puts(self, user, pairs):
        """Writes the server's records in the name of a user who is not root."""
        self.cli(f"role grant-permission {user} readwrite confman/ --prefix --user root:pw")
        for at in range(0, len(pairs), 125):
            puts = [{"request_put": {"key": b64(key), "value": b64(value)}}
                    for key, value in pairs[at:at + 125]]
            answer = ask(self.node.endpoint, "POST", "/v3/kv/txn", {"success": puts}, user=user)
            self.assertEqual(answer[0], 200, answer)

    @pytest.mark.check
    def test_one_user_gets_half_of_the_sessions(self):
        def create(user):
            return self.node.consul_api.ask("PUT", "session/create", user=user + ":pw").status
        self.raw_puts("many", [("confman/session/%d" % i, "") for i in range(49999)])
        self.raw_puts("few", [])
        self.assertEqual([create(user) for user in ("many", "many", "few", "root")],
                         [200, 429, 200, 200])

    def test_a_new_consul_node_needs_its_own_permission(self):
        entry = {"Node": "db-7", "Address": "127.0.0.1", "Service": {"Service": "web"}}

        def register():
            return self.node.consul_api.ask("PUT", "catalog/register", entry, user="web:pw").status
        self.assertEqual(register(), 403)
        for kind in ("service", "health", "maintenance"):
            self.cli(f"role grant-permission web readwrite confman/{kind}/default// --prefix "
                     "--user root:pw")
        self.assertEqual(register(), 200)

    def test_run_needs_only_its_prefix(self):
        for line in ("role add part", "role grant part app/ --environment prod --verbs read",
                     "user grant-role web part"):
            self.cli(line + " --user root:pw")
        done = run(self.node.endpoint, self.node.folder,
                   *"run --user web:pw --environment prod --prefix app/ -- true".split())
        self.assertEqual(done.returncode, 0, done)
        self.assertNotIn("last known good", done.stderr)

    def test_help_lists_every_verb_and_no_default_environment(self):
        _, refusal, _ = ask(self.node.endpoint, "POST", "/v1/roles/web?action=grant",
                            {"environment": "prod", "verbs": ["unknown"]}, user="root")
        verbs = re.search("one of ([a-z, ]+)", str(refusal)).group(1).split(", ")
        for line in ("help role", "role grant --help"):
            text = self.cli(line)
            self.assertNotIn("(default)", text.split("--environment NAME")[1].split(" --")[0])
            for verb in verbs:
                self.assertIn(verb, text.split("--verbs VERB,...")[1].split(";")[0])


# Permissions and lookups agree on names that have capitals or need escaping.

USERS = "auth/userpass/users/"
POLICY = """path "auth/userpass/users/*" { capabilities = ["create", "read", "update"] }
path "auth/userpass/users/Admin*" { capabilities = ["deny"] }
path "auth/userpass/users/Bob" { capabilities = ["read", "delete"] }"""


@confman_only
def test_a_vault_rule_with_capitals_restricts_access():
    with contextlib.closing(Confman()) as root:
        root.write("sys/policies/acl/desk", policy=POLICY)
        root.native("PUT", "users/Alice", roles=[])
        desk = root.login("token/create", policies=["desk"])
        expected = {"Admin": 403, "admin": 403, "Bob": 403, "Carl": 204, "Alice": 400}
        assert {name: desk.ask("POST", USERS + name, dict(password="pw"))[0]
                for name in expected} == expected
        for name, capabilities in ("ADMIN", ["deny"]), ("Bob", ["read"]):
            answer = desk.must("POST", "sys/capabilities-self", dict(path=USERS + name))
            assert answer["capabilities"] == capabilities


class GrantTest(DiscoveryTest):
    def test_a_grant_is_revoked_by_the_name_that_is_shown(self):
        def role(verb, name):
            done = run(self.node.endpoint, self.node.folder, "role", verb, "r", name,
                       "--services", "Team:A", "--verbs", "read")
            self.assertNotIn("no grant", done.stderr)
            return self.must("GET", "/v1/roles/r")["grants"]

        grant, = role("grant", "Orders:v2/")
        self.assertEqual((grant["services"], grant["prefix"]), ("team:a", "orders:v2/"))
        self.assertEqual(role("revoke", grant["prefix"]), [])

    def test_writing_a_role_back_does_not_widen_it(self):
        self.must("PUT", "/v1/roles/r",
                  {"permissions": [{"right": "readwrite", "prefix": "confman/config/prod/app"}]})
        before = self.must("GET", "/v1/roles/r")
        self.must("PUT", "/v1/roles/r", before)
        self.assertEqual(self.must("GET", "/v1/roles/r"), before)


class TransactionTest(DiscoveryTest):
    def register(self, *namespaces, **fields):
        return self.call("POST", "/v1/txn", {"changes": [
            dict(kind="register", service="web", ns=ns, port=80, ttl_s=0, **fields)
            for ns in namespaces]})

    def test_a_registration_keeps_check_results_in_an_escaped_namespace(self):
        application = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        checks = [dict(tcp="%s:%d" % application.getsockname(), interval_s=1)]
        self.assertEqual(self.register("team:a", checks=checks)[0], 200)
        wait_until(lambda: self.must("GET", "/v1/services/web?ns=team:a"), SECONDS,
                   "the check passes")
        self.assertFalse(self.register("team:a", checks=checks)[1]["services"][0]["changed"])

    def test_two_spellings_of_a_namespace_name_one_instance(self):
        self.assertIn("this instance is changed twice", str(self.register("Team", "team")))


# Narrow roles reach the server's own records only through the APIs that validate them.

ROOT = pathlib.Path(__file__).resolve().parents[2]
ROWS = re.findall(r"^\| `(confman/[^`]+)` \| .* \| (\w+) \| (\w+) \|$",
                  (ROOT / "docs/reference/keys.md").read_text(), re.M)
# The permissions for a raw read and a raw write. They are written out here, because the page is
# generated from the table that the server obeys, and would follow a mistake in it.
NEEDS = {
    ("key", "key"): """
        config/ flag/ flagset/ log/ seal-config sink/""",
    ("key", "all"): """
        approve/ audit/ delete/ env/ event/ failover fence guard/ health/ identity/ kv-about/
        kv/ legacy-environments maintenance/ mesh/issuer mesh/revoked/ namespace/ outside/
        override/ probes propose/ publish/ put/ query/ schema/ secret/ services/ session-node/""",
    ("key", "root"): """
        env-own/ metric/ migrated policy/ project/ region-failover revoked/ share/""",
    ("all", "all"): """
        batch/ catalog/ conflict/ draft-due/ draft/ emergency/ kv-lock/ lock/ mesh/seen/
        revocation/ seal service/ session/ transit/""",
    ("all", "root"): """
        account/ approle/ cluster/ca cluster/join/ cluster/member/ cluster/region/
        cluster/token/ confirmed/ cubbyhole/ database-seen/ database/ directory/ disabled/
        issuer/ keyring-new/ keyring/ login/ mesh/ca/ mesh/join/ mesh/ring/ mesh/root mount/
        pending/ problem/ resolved/ rollout-seen/ rollout-state/ rollout/ token/
        transit-count/ vault/ timeline/ notified/ outcome/ target/ setting/
        pki/acme/ pki/ca/ pki/cert/ pki/revoked/ pki/role/ pki/seen/""",
}
ALLOWED = {"key": {"narrow", "broad", "root"}, "all": {"broad", "root"}, "root": {"root"}}
FLAG = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}


def prefix_range(prefix):
    return {"key": b64(prefix), "range_end": b64(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


def nested(operation):
    """A transaction that has the operation in a nested branch that is not taken."""
    return {"failure": [{"request_txn": {"success": [operation]}}]}


class UsersTest(DiscoveryTest):
    def setUp(self):
        super().setUp()
        self.enable_auth()

    def add_user(self, name, *prefixes, grants=()):
        self.must("PUT", "/v1/roles/" + name, {"grants": list(grants), "permissions": [
            {"right": "readwrite", "prefix": p} for p in prefixes]})
        self.must("PUT", "/v1/users/" + name, {"roles": [name]})
        self.must("POST", "/v1/users/%s?action=password" % name, {"password": "pw"})
        return self.login(name)

    def allowed(self, token, path, body, method="POST"):
        status, answer = self.call(method, path, body, token)
        self.assertIn(status, (200, 201, 403), (path, body, answer))
        return status != 403


# Raw puts below these prefixes are validated.
VALID_RECORDS = {"confman/config/": ("zz/k", ""), "confman/flag/": ("zz/k", '{"percentage": 1}'),
                 "confman/flagset/": ("zz", '{"$evaluators": {}}'),
                 "confman/env/": ("zz", "{}")}


@pytest.mark.check
class RawAccessTest(UsersTest):
    def may_watch(self, token, keys):
        connection = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=SECONDS)
        try:
            connection.request("POST", "/v3/watch", json.dumps({"create_request": keys}),
                               {"Authorization": "Bearer " + token})
            return not json.loads(connection.getresponse().readline())["result"].get("canceled")
        finally:
            connection.close()

    def deletion(self, token, put, keys):
        """The status of deleting a range with one key; None if the server's own clean-up of
        invalid records came first, because anybody may delete an empty range."""
        self.must("POST", "/v3/kv/put", put)
        status, answer = self.call("POST", "/v3/kv/deleterange", keys, token)
        return status if status != 200 or answer.get("deleted") else None

    def test_every_prefix_behaves_as_documented(self):
        self.assertCountEqual(ROWS, [("confman/" + name, *needs) for needs, names in NEEDS.items()
                                     for name in names.split()])
        table = (ROOT / "src/core/keys/keys.def").read_text()
        prefixes = [row[0] for row in ROWS]
        self.assertEqual(prefixes, re.findall(r'^KEYS\(\w+, "([^"]+)"', table, re.M))
        tokens = {"narrow": self.add_user("narrow", *prefixes),
                  "broad": self.add_user("broad", "confman/"), "root": self.root}
        for (prefix, read, write), (user, token) in itertools.product(ROWS, tokens.items()):
            name, value = VALID_RECORDS.get(prefix, ("zz", ""))
            key, keys = {"key": b64(prefix + name)}, prefix_range(prefix + "z")
            put = dict(key, value=b64(value))
            for need, path, body in (
                    (read, "range", key), (read, "range", prefix_range(prefix)),
                    (read, "txn", {"compare": [dict(key, target="VALUE", value="")]}),
                    (read, "txn", nested({"request_range": keys})),
                    (write, "txn", nested({"request_put": put})), (write, "put", put),
                    (write, "txn", nested({"request_delete_range": key}))):
                self.assertEqual(self.allowed(token, "/v3/kv/" + path, body),
                                 user in ALLOWED[need], (prefix, user, path, body))
            self.assertEqual(self.may_watch(token, keys), user in ALLOWED[read], (prefix, user))
            self.assertEqual(wait_until(lambda: self.deletion(token, put, keys), SECONDS, prefix),
                             200 if user in ALLOWED[write] else 403, (prefix, user))

    def test_locks_and_elections(self):
        token = self.add_user("web", "confman/service/", "confman/event/", "app/")
        for prefix in ("confman/service/default/web", "confman/event/e", "app/lock"):
            name, key = {"name": b64(prefix)}, b64(prefix + "/1")
            leader = {"leader": dict(name, key=key, rev=1)}
            for path, body in (("lock/lock", name), ("lock/unlock", {"key": key}),
                               ("election/campaign", {"name": b64(prefix + "2")}),
                               ("election/resign", leader)):
                self.assertEqual(self.allowed(token, "/v3/" + path, body), prefix == "app/lock",
                                 (prefix, path))
        self.assertFalse(self.allowed(token, "/v3/election/leader",
                                      {"name": b64("confman/service/default/web")}))

    def test_the_lease_of_a_session(self):
        token = self.add_user("app", "confman/session/", "app/")
        session = self.must("PUT", "session/create", {}, token)["ID"]
        record = self.must("POST", "/v3/kv/range", {"key": b64("confman/session/" + session)})
        own = self.must("POST", "/v3/lease/grant", {"TTL": 600}, token)["ID"]
        for lease in (record["kvs"][0]["lease"], own):
            for method, path, body in (
                    ("POST", "/v3/kv/put", {"key": b64("app/a"), "lease": lease}),
                    ("PUT", "/v1/keys/app/b?lease=%x" % int(lease), b"x"),
                    ("POST", "/v3/lease/timetolive", {"ID": lease, "keys": True}),
                    ("POST", "/v3/lease/revoke", {"ID": lease})):
                self.assertEqual(self.allowed(token, path, body, method), lease == own, path)
        self.must("PUT", "session/renew/" + session, token=token)
        self.must("PUT", "session/destroy/" + session, token=token)

    def test_records_that_contradict_their_key(self):
        check = {"id": "c", "type": "http", "interval_ms": 1000, "method": "GET /\r\nX:",
                 "target": "http://127.0.0.1:%d/health" % self.node.port}
        self.put_raw({"confman/service/default/web/127.0.0.1/a": {"name": "payment"},
                      "confman/service/default/web/127.0.0.1/b": {"name": "Web", "checks": [check]},
                      "confman/event/a/000": {"Name": "deploy"}})
        self.assertEqual([i["ServiceID"] for i in self.must("GET", "catalog/service/web")], ["b"])
        self.assertEqual(self.must("GET", "event/list"), [])
        output = wait_until(lambda: self.must("GET", "health/checks/web")[0]["Output"], SECONDS,
                            "the check has run")
        self.assertIn("target is invalid", output)


@pytest.mark.check
class VerbTest(UsersTest):
    def test_verbs_include_each_other(self):
        includes = {"read": {"read"}, "propose": {"read", "propose"},
                    "approve": {"read", "propose", "approve"}, "put": {"read", "propose", "put"},
                    "delete": {"read", "propose", "delete"},
                    "publish": {"read", "propose", "publish"},
                    "write": {"read", "propose", "approve", "put", "delete", "publish"}}
        for verbs in itertools.combinations_with_replacement(includes, 2):
            name = "-".join(verbs)
            token = self.add_user(name, grants=[
                {"environment": "default", "prefix": name + "/", "verbs": list(set(verbs))}])
            config, new = "/v1/config/%s/a" % name, {"changes": [{"key": name + "/b", "value": 1}]}
            self.must("PUT", config, {"value": 1})
            draft = "/v1/drafts/%d" % self.must("POST", "/v1/drafts", new)["id"]
            can = {verb for verb, method, path, body in (
                ("read", "GET", config, None), ("propose", "POST", "/v1/drafts", new),
                ("approve", "POST", draft + ":approve", {}),
                ("publish", "POST", draft + ":publish", {}), ("put", "PUT", config, {"value": 2}),
                ("delete", "DELETE", config, None)) if self.allowed(token, path, body, method)}
            expected = includes[verbs[0]] | includes[verbs[1]]
            self.assertEqual(can, expected | {"publish"} if {"put", "delete"} <= expected
                             else expected, verbs)
            self.assertFalse(self.allowed(token, "/v3/kv/range", prefix_range("confman/draft/")))
            self.assertFalse(self.allowed(token, "/v1/drafts",
                                          {"changes": [{"key": "other", "value": 1}]}))

    def test_a_prerequisite_needs_permission_to_read_it(self):
        token = self.add_user("dev", grants=[
            {"environment": "default", "prefix": "own-", "verbs": ["write"]}])
        for name in ("hidden", "own-base"):
            self.must("PUT", "/v1/flags/" + name, FLAG)

        def needing(other, variant="on"):
            return dict(FLAG, prerequisites=[{"flag": other, "variant": variant}])

        def change(flag):
            return {"changes": [{"kind": "flag", "key": "own-b", "value": flag}]}

        def put(flag):
            return {"key": b64("confman/flag/default/own-c"),
                    "value": b64(json.dumps(flag))}

        for other in ("hidden", "own-base"):
            flag = needing(other)
            for method, path, body in (
                    ("PUT", "/v1/flags/own-a", flag), ("POST", "/v1/drafts", change(flag)),
                    ("POST", "/v1/txn", change(flag)), ("POST", "/v3/kv/put", put(flag)),
                    ("POST", "/v3/kv/txn", nested({"request_put": put(flag)})),
                    ("POST", "/v1/import?format=flags", {"flags": {"own-d": flag}})):
                self.assertEqual(self.allowed(token, path, body, method), other != "hidden", path)
        # A prerequisite that somebody else added does not stop the owner from switching it off.
        self.must("PUT", "/v1/flags/own-a", needing("hidden"))
        self.must("PUT", "/v1/flags/own-a", dict(needing("hidden"), state="DISABLED"), token)
        self.assertFalse(self.allowed(token, "/v1/flags/own-a", needing("hidden", "off"), "PUT"))


# A denied request reveals nothing about the data that it would have read or changed.

PASSWORD = "a long password"
LONG_READS = "confman_long_reads_total"
PADDING = bytes(200000)  # A long range end makes each scanned key count as 400.


def enable_auth(node):
    """Returns the metadata of root's calls, and of those of a user without roles."""
    root, nobody = (dict(name=name, password=PASSWORD) for name in ("root", "nobody"))
    steps = (("user/add", root), ("user/add", nobody), ("role/add", dict(name="root")),
             ("user/grant", dict(user="root", role="root")), ("enable", {}),
             ("authenticate", root), ("authenticate", nobody))
    answers = pipelined(node, *(("POST", "/v3/auth/" + path, body) for path, body in steps))
    return [[("token", answer["token"])] for _, answer in answers[-2:]]


def txn(guess, prefix, padding, *writes):
    scan = pb.RequestOp(request_range=pb.RangeRequest(key=prefix, range_end=prefix + b"~" + padding,
                                                      keys_only=True))
    compare = pb.Compare(key=b"private", target=pb.Compare.VALUE, value=guess)
    return pb.TxnRequest(compare=[compare], success=[scan] * 3 + list(writes))


def error(method, request, metadata):
    with pytest.raises(grpc.RpcError) as caught:
        method(request, metadata=metadata)
    return caught.value.details()


@confman_only
@pytest.mark.parametrize("size", [1, 3])
def test_errors_and_metrics_do_not_depend_on_unreadable_data(size):
    write = pb.RequestOp(request_put=pb.PutRequest(key=b"w"))
    with Cluster(size) as cluster:
        node = (cluster.followers() or [cluster.leader()])[0]
        api = Api(node.endpoint)
        api.Put(pb.PutRequest(key=b"private", value=b"right"))
        for i in range(20):
            api.Txn(pb.TxnRequest(success=[
                pb.RequestOp(request_put=pb.PutRequest(key=b"full/%d/%d" % (i, j)))
                for j in range(100)]))
        root, nobody = enable_auth(node)
        before = node.metrics()[LONG_READS]
        errors = {error(api.Txn, txn(guess, prefix, padding, *writes), nobody)
                  for guess in (b"right", b"wrong") for prefix in (b"full/", b"empty/")
                  for padding in (b"", PADDING) for writes in ([], [write])}
        errors.add(error(api.Range, pb.RangeRequest(key=b"full/", range_end=b"full0"), nobody))
        assert errors == {"etcdserver: permission denied"}
        assert node.metrics()[LONG_READS] == before

        assert "scan too many keys" in error(api.Txn, txn(b"wrong", b"full/", PADDING), root)
        assert api.Txn(txn(b"right", b"full/", b""), metadata=root).succeeded
        assert node.metrics()[LONG_READS] == before + 1


@confman_only
def test_a_denied_write_never_reaches_the_log():
    """Validation depends on stored data, so the Raft index would otherwise reveal that data."""
    with Cluster(3) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        pipelined(leader, ("PUT", "/v1/config/base", dict(value=7)),
                  ("PUT", "/v1/config/user", dict(value="${base}")))
        root, nobody = enable_auth(leader)
        bearer = "Authorization: Bearer " + nobody[0][1]
        put = pb.RequestOp(request_put=pb.PutRequest(key=b"w"))

        def log_index():
            return Api(leader.endpoint).Status(pb.StatusRequest(), metadata=root).raftIndex

        def denials_add_no_entry():
            before = log_index()
            for node in (leader, follower):
                api = Api(node.endpoint)
                for method, request in ((api.Put, put.request_put),
                                        (api.DeleteRange, pb.DeleteRangeRequest(key=b"w")),
                                        (api.Txn, txn(b"guess", b"empty/", b"", put))):
                    assert error(method, request, nobody) == "etcdserver: permission denied"
                for method, path in (("PUT", "config/base"), ("DELETE", "config/base"),
                                     ("DELETE", "config/user"), ("PUT", "keys/w")):
                    answer = curl(node.url + "/v1/" + path, "-X", method, "-H", bearer,
                                  body=b'{"value": "7"}' if method == "PUT" else None)
                    assert answer.status == 403, (method, path)
            return log_index() == before

        # A new cluster's leader logs the cluster's ID within a second, which spoils one round. A
        # denied write that reached the log would spoil every round.
        wait_until(denials_add_no_entry, 30, "the denied writes leave the log unchanged")


@confman_only
def test_a_lagging_follower_does_not_deny_a_write_that_was_just_permitted():
    with Cluster(3, proxied=True) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        root, nobody = enable_auth(leader)
        api = Api(follower.endpoint)

        def administer(path, **body):
            assert curl(leader.url + "/v3/auth/" + path, "-H", "Authorization: " + root[0][1],
                        body=json.dumps(body).encode()).status == 200

        administer("role/add", name="writer")
        administer("user/grant", user="nobody", role="writer")
        assert error(api.Put, pb.PutRequest(key=b"a"), nobody) == "etcdserver: permission denied"
        cluster.delay([follower.number], 200)

        def grant(key):
            administer("role/grant", name="writer",
                       perm=dict(permType="READWRITE", key=base64.b64encode(key).decode()))

        grant(b"a")
        api.Put(pb.PutRequest(key=b"a"), metadata=nobody)
        grant(b"b")
        assert curl(follower.url + "/v1/keys/b", "-X", "PUT", "-H",
                    "Authorization: Bearer " + nobody[0][1], body=b'{"value": "7"}').status < 300

        cluster.separate([follower.number], [n for n in cluster.members if n != follower.number])
        grant(b"c")
        assert "permission" not in error(api.Put, pb.PutRequest(key=b"c"), nobody)


@confman_only
def test_a_leader_that_is_cut_off_does_not_deny_a_write():
    """Its successor may have granted the permission."""
    with Cluster(3, proxied=True) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        leader, others = cluster.leader(), cluster.followers()
        _, nobody = enable_auth(leader)
        cluster.separate([leader.number], [m.number for m in others])
        rest = pool.submit(curl, leader.url + "/v1/config/a", "-X", "PUT", "-H",
                           "Authorization: Bearer " + nobody[0][1], body=b'{"value": 1}')
        assert "permission" not in error(Api(leader.endpoint).Put, pb.PutRequest(key=b"a"), nobody)
        assert rest.result().status in (503, 504)


def names(n, form="n%d"):
    return [form % i for i in range(n)]


@confman_only
class NestedAccessWorkTest(unittest.TestCase):
    """Queries, logins and access checks avoid or refuse work that multiplies two parts of the
    input."""

    def setUp(self):
        self.root = self.enterContext(contextlib.closing(Confman()))

    def test_a_query_is_not_copied_for_each_repeated_parameter(self):
        before = peak_memory_kib(self.root)
        for repeated in "region=*&" * 3500, "consistency=serializable&" * 1250:
            self.root.native("GET", "conflicts?" + "&" * 32_000 + repeated)
        self.assertLess(peak_memory_kib(self.root) - before, 30 << 10)

    def test_many_policy_names_get_the_case_of_their_roles(self):
        for role in "Ops", "Dev", "DEV", "Qa", "qa":
            self.root.native("PUT", "roles/" + role)
        token = self.root.write("auth/token/create", policies=["ops", "dev", "qa", *names(990)])
        self.assertCountEqual(token["policies"], ["Ops", "dev", "qa", "default", *names(990)])

    def test_a_list_of_secret_ids_does_not_parse_their_settings(self):
        path = "auth/approle/role/r/secret-id"
        self.root.write("auth/approle/role/r", token_policies="p")
        settings = {"cidr_list": ["::1"] * 1000, "token_bound_cidrs": ["::1"] * 1000}
        created = [self.root.write(path, **settings) for _ in range(200)]
        created.append(self.root.write(path, metadata={"a": "b", "secret_id_accessor": "c"}))
        before = peak_memory_kib(self.root)
        self.assertCountEqual(self.root.read(path + "?list=true")["keys"],
                              [one["secret_id_accessor"] for one in created])
        self.assertLess(peak_memory_kib(self.root) - before, 20 << 10)

    def test_policies_are_parsed_once_for_all_ancestors(self):
        if not self.reuses_memory():
            self.skipTest("the peak memory of a sanitized build includes freed memory")
        for name in names(22):
            self.root.write("sys/policies/acl/" + name, policy="".join(
                'path "%s" { capabilities = ["update"] }\n' % path
                for path in ["auth/token/create", *names(240, name + "x" * 1000 + "%d")]))
        user = self.root.login("token/create", policies=names(22) + names(12, "x%d"))
        before = peak_memory_kib(self.root)
        for n in range(11, 0, -1):
            user = user.login("token/create", policies=names(22) + names(n, "x%d"))
        self.assertLess(peak_memory_kib(self.root) - before, 40 << 10)

    def reuses_memory(self):
        """AddressSanitizer holds freed memory back."""
        with open(f"/proc/{self.root.process.pid}/exe", "rb") as program:
            return b"__asan_init" not in program.read()

    def test_metadata_is_parsed_once_for_all_templates(self):
        self.root.write("sys/auth/a", type="approle")
        accessor = self.root.read("sys/auth")["a/"]["accessor"]
        self.root.write("sys/policies/acl/p", policy="".join(
            'path "%s/{{identity.entity.aliases.%s.metadata.team}}" { capabilities = ["read"] }\n'
            % (name, accessor) for name in names(1500)))
        self.root.write("auth/a/role/r", token_policies="p", role_id="r")
        secret = self.root.write("auth/a/role/r/secret-id",
                                 metadata=dict.fromkeys(names(60), "x" * 512) | {"team": "t"})
        user = self.root.login("a/login", role_id="r", secret_id=secret["secret_id"])
        before = peak_memory_kib(self.root)
        self.assertEqual(user.write("sys/capabilities-self", paths=["n7/t", "n7/u"]),
                         {"n7/t": ["read"], "n7/u": ["deny"]})
        self.assertLess(peak_memory_kib(self.root) - before, 40 << 10)

    def test_policy_names_times_globs(self):
        self.root.write("auth/token/roles/r",
                        disallowed_policies_glob=names(1000, "b*" * 60 + "%d"))
        self.root.write("auth/token/create/r", policies=names(100))
        status, answer = self.root.ask("PUT", "auth/token/create/r", {"policies": names(1000)})
        self.assertEqual(status, 400)
        self.assertIn("too many claims or policies", answer["errors"][0])

    def watch(self, key, end, **options):
        connection = http.client.HTTPConnection("127.0.0.1", self.root.node.port, timeout=60)
        self.addCleanup(connection.close)
        connection.request("POST", "/v3/watch", json.dumps({"create_request": {
            "key": b64(key), "range_end": b64(end), **options}}),
            {"Authorization": "Bearer " + self.root.token})
        stream = self.enterContext(connection.getresponse())
        self.assertTrue(json.loads(stream.readline())["result"]["created"])
        return stream

    def test_overlapping_watches_share_the_changes_of_a_deletion(self):
        keys = names(6000, "k%04d")
        for at in range(0, len(keys), 100):
            self.root.native("POST", "/v3/kv/txn", success=[
                {"request_put": {"key": b64(key)}} for key in keys[at:at + 100]])
        for end in names(400):
            self.watch("k", end, filters=["NODELETE"])
        streams = {at: self.watch(keys[at], keys[at + 200]) for at in (0, 10, 150, 5700)}
        before = peak_memory_kib(self.root)
        self.root.native("POST", "/v3/kv/deleterange", key=b64("k"), range_end=b64("l"))
        for at, stream in streams.items():
            events = json.loads(stream.readline())["result"]["events"]
            self.assertEqual([e["kv"]["key"] for e in events], list(map(b64, keys[at:at + 200])))
        self.assertLess(peak_memory_kib(self.root) - before, 30 << 10)
