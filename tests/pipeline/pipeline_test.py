"""Rate limits, the audit log and the commit loop hold for the APIs of service discovery too."""
import base64
import itertools
import json
import os
import tempfile
import time

import grpc
import pytest

from lib.discovery import SECONDS, DiscoveryTest
from lib.grpc_client import pb
from lib.http_client import b64
from lib.node import free_port, wait_until
from lib.vault_servers import Client
from lib.web import curl

EUREKA = {"instance": {"app": "PAY", "instanceId": "p1", "hostName": "h", "ipAddr": "127.0.0.1",
                       "status": "UP", "dataCenterInfo": {"name": "MyOwn"}}}
WRITES = [
    ("consul", "PUT", "kv/a", b"1"),
    ("consul", "DELETE", "kv/a", None),
    ("consul", "PUT", "txn", [{"KV": {"Verb": "set", "Key": "a", "Value": b64("2")}}]),
    ("consul", "PUT", "session/create", None),
    ("consul", "PUT", "event/fire/deploy", b"1"),
    ("consul", "PUT", "agent/service/register", {"Name": "pay"}),
    ("consul", "PUT", "catalog/register",
     {"Node": "db", "Address": "10.0.0.1", "Service": {"Service": "db"}}),
    ("eureka", "POST", "/eureka/apps/PAY", EUREKA),
    ("rest", "POST", "/v1/register", {"service": "pay", "port": 80}),
    ("rest", "PUT", "/v1/config/a", {"value": 1}),
]
READS = ["kv/a", "kv/?keys", "session/list", "event/list", "health/service/pay", "catalog/services",
         "agent/services", "/eureka/apps", "/v1/services", "/v1/conflicts"]


class AuditTest(DiscoveryTest):
    def setUp(self):
        self.log = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "audit.log")
        self.vault_port = free_port()
        self.args = ("--audit-log", self.log, "--vault-listen", "127.0.0.1:%d" % self.vault_port)
        super().setUp()

    def refusals(self):
        """The lines of all refusals so far. A last write shows that the file is up to date."""
        revision = self.must("POST", "/v3/kv/put", {"key": b64("end")})["header"]["revision"]

        def text():
            with open(self.log) as f:
                return f.read()
        wait_until(lambda: '"revision":%s,"put":["end"]}\n' % revision in text(), SECONDS, "audit")
        return [line for line in map(json.loads, text().splitlines()) if line["result"] != "ok"]

    def test_each_denied_write_has_one_line(self):
        self.enable_auth()
        token = self.add_reader("ann", "confman/")
        more = [("rest", "PUT", "/v1/users/ann", {"roles": ["root"]}),
                ("rest", "PUT", "/v1/regions/west", {"peers": ["127.0.0.1:1"]})]
        for _, method, path, body in WRITES + more:
            self.assertEqual(self.call(method, path, body, token)[0], 403, path)
        self.assertEqual(self.call("GET", "/v1/users/root", token=token)[0], 403)
        lines = self.refusals()
        self.assertEqual([(line["door"], line["user"], line["result"]) for line in lines],
                         [(write[0], "ann", "permission_denied") for write in WRITES + more])
        self.assertEqual(lines[0]["asked"], ["confman/kv/a"])

    def test_a_token_in_the_path_of_a_consul_acl_route_is_not_logged(self):
        for path in ("acl/destroy/s3cret", "acl/clone/s3cret", "acl/bootstrap"):
            self.assertEqual(self.call("PUT", path)[0], 501)
        self.assertEqual([line["path"] for line in self.refusals()],
                         ["/v1/acl/destroy", "/v1/acl/clone", "/v1/acl/bootstrap"])

    def test_a_denied_change_of_several_keys_is_logged_with_them(self):
        self.must("PUT", "/v1/config/app/a", {"value": 0})
        self.enable_auth()
        changes = [{"key": "app/a", "value": 1}]
        draft = {"title": "t", "changes": changes}
        writes = [("/v1/txn", changes), ("/v1/drafts", draft),
                  ("/v1/import?format=json&prefix=app/", {"a": 1}),
                  ("/v1/rollback", {"revision": 1, "key": "app/a"}),
                  ("/v1/rollback", {"revision": 1, "prefix": "app/"}),
                  ("/v1/rollouts", {"changes": changes})]
        tool = dict(jsonrpc="2.0", id=1, method="tools/call",
                    params=dict(name="propose_change", arguments=draft))
        for token in self.add_reader("reader", "confman/"), self.add_reader("other", "other/"):
            for path, body in writes:
                self.assertEqual(self.call("POST", path, body, token)[0], 403, path)
            self.must("POST", "/mcp", tool, token)
        lines = [line for line in self.refusals() if line["request"] != "tool"]
        self.assertEqual(len(lines), 2 * (len(writes) + 1))
        prefix = "confman/config/default/app/"
        self.assertEqual([line for line in lines
                          if not {prefix, prefix + "a"} & set(line.get("asked", ()))], [])

    def test_an_error_of_a_handler_is_logged_with_the_keys(self):
        self.assertEqual(self.call("PUT", "session/create", {"Node": "missing"})[0], 500)
        self.assertEqual([line["asked"] for line in self.refusals()], [["confman/session/"]])

    def test_a_search_by_user_finds_the_requests_of_its_vault_tokens(self):
        self.enable_auth()
        ann = Client(self.vault_port, self.add_reader("ann", "confman/"))
        child = ann.login("token/create", policies=["ann"], display_name="other")
        self.assertEqual(child.ask("PUT", "sys/policy/p", {"policy": "#"})[0], 403)
        self.assertEqual([(line["user"], line["token_owner"]) for line in self.refusals()],
                         [("vault:token-other:ann", "ann")])
        for user, found in (("ann", True), ("root", False), ("", False)):
            records = self.must("GET", "/v1/audit?user=" + user)["items"]
            self.assertEqual(any("token_owner" in record for record in records), found, user)

    def test_deleting_what_does_not_exist_has_a_line(self):
        paths = ["kv/none", "session/destroy/11111111-1111-1111-1111-111111111111"]
        self.must("DELETE", paths[0])
        self.must("PUT", paths[1])
        self.must("PUT", "txn", [{"KV": {"Verb": "get-tree", "Key": "none"}}])
        self.assertEqual(self.refusals(), [])
        with open(self.log) as f:
            self.assertEqual([line["path"] for line in map(json.loads, f) if "path" in line],
                             ["/v1/" + path for path in paths])

    def test_a_refused_session_leaves_no_lease(self):
        session = self.must("PUT", "session/create")["ID"]
        self.must("PUT", "/v1/quotas/prefix/confman/session/", {"max_keys": 1})
        self.assertNotEqual(self.call("PUT", "session/create")[0], 200)
        wait_until(lambda: len(self.must("POST", "/v3/lease/leases", {})["leases"]) == 1, SECONDS,
                   "the lease is revoked")
        self.assertEqual([s["ID"] for s in self.must("GET", "session/list")], [session])

    def test_writes_that_fail_validation_have_a_line(self):
        self.must("PUT", "/v1/schemas/port", {"type": "integer"})
        self.assertEqual(self.call("PUT", "/v1/config/port", {"value": "x"})[0], 422)
        self.assertEqual(self.call("PUT", "/v1/config/port?dry_run=true", {"value": "x"})[0], 422)
        self.assertEqual(self.call("POST", "/v1/flags/none:evaluate", {})[0], 404)
        self.assertEqual([(line["method"], line["path"]) for line in self.refusals()],
                         [("PUT", "/v1/config/port")])

    def test_early_refusals_and_failed_conditions_have_a_line(self):
        self.enable_auth()
        ann = self.add_reader("ann")
        for expected, *request in [
                (413, "PUT", "kv/a", b"x" * 600000), (200, "PUT", "kv/a?cas=7", b"1"),
                (400, "POST", "/eureka/apps/PAY", {}),
                (400, "POST", "/v3/kv/put", {"key": b64("a"), "value": b64("x" * 1600000)}),
                (403, "GET", "/v1/snapshot", None, ann),
                (403, "POST", "/v3/maintenance/defragment", {}, ann),
                (409, "PUT", "txn", [{"KV": {"Verb": "get", "Key": "only-a-read"}}])]:
            self.assertEqual(self.call(*request)[0], expected, request[1])
        self.assertEqual(["%(door)s %(user)s %(request)s" % line for line in self.refusals()],
                         ["consul root write", "consul root write", "eureka root write",
                          "gateway root oversized", "rest ann snapshot", "gateway ann defragment"])

    def test_a_failed_condition_is_not_logged_as_a_success(self) -> None:
        self.assertEqual(self.call("DELETE", "/v1/config/a")[0], 404)
        with grpc.insecure_channel(self.node.endpoint) as channel:
            with self.assertRaisesRegex(grpc.RpcError, "NOT_FOUND"):
                channel.unary_unary("/confman.v1.Configs/Delete")(b"\x0a\x01a", timeout=SECONDS)
        self.must("POST", "/v3/kv/txn", {"compare": [{"key": b64("a"), "version": 7}],
                                         "success": [{"request_put": {"key": b64("a")}}]})
        self.refusals()
        with open(self.log) as f:
            self.assertEqual(["%(door)s %(result)s" % json.loads(line) for line in f],
                             ["rest config_not_found", "grpc config_not_found", "gateway ok",
                              "gateway ok"])

    def test_a_retried_raw_write_has_one_line(self) -> None:
        """Under such a guard, concurrent raw writes of references conflict with each other."""
        self.must("PUT", "/v1/config/host", {"value": "db"})
        self.must("PUT", "/v1/guards/guarded/", {"refuse_raw": True})
        keys = [b64(f"confman/config/default/raw/{i}") for i in range(100)]
        sent = [self.send("POST", "/v3/kv/put", {"key": key, "value": b64("${host}")})
                for key in keys]
        self.assertEqual({request.result()[0] for request in sent}, {200})
        self.refusals()
        with open(self.log) as f:
            self.assertEqual([json.loads(line)["result"] for line in f if "/raw/" in line],
                             ["ok"] * len(keys))

    def test_denied_renewals_have_a_line(self) -> None:
        self.enable_auth()
        ann = self.add_reader("ann")
        session = self.must("PUT", "session/create", {"TTL": "1h"})["ID"]
        lease = self.must("POST", "/v3/lease/grant", {"TTL": 3600})["ID"]
        self.must("POST", "/v3/kv/put", {"key": b64("a"), "lease": lease})
        ended = self.must("PUT", "session/create", {"TTL": "1h"})["ID"]
        self.must("PUT", "session/destroy/" + ended)
        self.assertEqual(self.call("PUT", "session/renew/" + ended, token=self.root)[0], 404)
        self.call("POST", "/v3/lease/keepalive", {"ID": 1}, self.root)
        for token in (self.root, ann):
            self.call("PUT", "session/renew/" + session, token=token)
            self.call("POST", "/v3/lease/keepalive", {"ID": lease}, token)
        self.assertEqual(["%(door)s %(user)s %(result)s" % line for line in self.refusals()],
                         ["consul ann permission_denied", "gateway ann permission_denied"])

    def test_a_failed_tool_call_has_its_own_error(self):
        self.must("POST", "/mcp", dict(jsonrpc="2.0", id=1, method="tools/call",
                                       params=dict(name="read_config", arguments=dict(key="no"))))
        self.assertEqual([line["result"] for line in self.refusals()], ["config_not_found"])

    def test_refusals_before_decoding_or_authentication_have_a_line(self):
        self.enable_auth()
        for expected, *request in [
                (413, "PUT", "/v1/config/a", b"x" * 5000000), (413, "PUT", "kv/a", b"x" * 5000000),
                (400, "POST", "/v3/kv/put", b"{"), (400, "POST", "/v3/kv/range", b"{"),
                (401, "PUT", "/v1/config/a", {"value": "x" * 100000}, "invalid"),
                (401, "GET", "/v1/secrets/app/db", None, "invalid"),
                (404, "DELETE", "/v1/config/a")]:
            self.assertEqual(self.call(*request)[0], expected, request[1])
        self.assertEqual(["%(door)s %(request)s" % line for line in self.refusals()],
                         ["rest oversized", "consul oversized", "gateway write", "rest write",
                          "rest secret_read", "rest write"])

    def test_a_denied_secret_read_has_one_line_in_each_api(self) -> None:
        self.enable_auth()
        ann = self.add_reader("ann")
        wrong_password = "Basic " + b64("ann:wrong")
        with grpc.insecure_channel(self.node.endpoint) as channel:
            get = channel.unary_unary("/confman.v1.Secrets/Get")
            request = pb.GetSecretRequest(path="app/db").SerializeToString()
            for credential in ("Bearer invalid", wrong_password, "Bearer " + ann, None):
                header = ("-H", "Authorization: " + credential) if credential else ()
                self.assertIn(curl(self.node.url + "/v1/secrets/app/db", *header).status,
                              (401, 403))
                with self.assertRaises(grpc.RpcError):
                    get(request, timeout=SECONDS,
                        metadata=[("authorization", credential)] if credential else [])
        self.assertEqual(["%(door)s %(path)s" % line for line in self.refusals()
                          if line["request"] == "secret_read"], ["rest app/db", "grpc app/db"] * 4)

    def test_a_write_that_changes_nothing_has_a_line(self) -> None:
        writes = [("POST", "/v1/txn", {"changes": [{"key": "a", "value": 1}]}),
                  ("POST", "/v1/import?format=json", {"b": 1}),
                  ("POST", "/v1/import?format=json", {"k%d" % i: 1 for i in range(3000)}),
                  ("PUT", "/v1/roles/r", {"permissions": []}),
                  ("PUT", "/v1/users/u", {"roles": ["r"]})]
        for method, path, body in writes:
            for prefix in "", "", "/dry-run":
                self.must(method, prefix + path, body)
        self.must("POST", "/v1/txn?dry_run=true", writes[0][2])
        self.must("GET", "/v1/drafts")
        self.assertEqual(self.refusals(), [])
        with open(self.log) as f:
            paths = [line["path"] for line in map(json.loads, f) if line["request"] == "write"]
        self.assertEqual(paths, [path.split("?")[0] for _, path, _ in writes])

    def test_an_oversized_request_has_its_user_and_path(self) -> None:
        self.enable_auth()
        for size in (2200000, 5000000):     # refused after and before the body is read
            for path in ("/v1/config/a", "kv/a", "/v1/auth/token/revoke/TOKEN"):
                self.assertEqual(self.call("PUT", path, b"x" * size)[0], 413)
        self.assertEqual([(line["user"], line.get("path")) for line in self.refusals()],
                         [("root", "/v1/config/a"), ("root", "/v1/kv/a"), ("root", None)] * 2)

    def test_an_early_refusal_has_the_format_and_name_of_its_api(self) -> None:
        url, local = self.node.url, "http://127.0.0.1:%d"
        apis = [("vault", local % self.vault_port + "/v1/secret/data/a", rb'^{"errors":\['),
                ("consul", local % self.node.consul_port + "/v1/kv/a", rb"^\w"),
                ("vault", url + "/v1/vault/sys/mounts/a", rb'^{"errors":\['),
                ("mcp", url + "/mcp", rb'^{"jsonrpc":"2.0","id":null,"error":{"code":-32600,'),
                ("rest", url + "/ofrep/v1/evaluate/flags", rb'"errorCode":"GENERAL"'),
                ("eureka", url + "/eureka/apps/PAY", rb'"detail":'),
                ("gateway", url + "/v3/kv/put", rb'"detail":')]
        expected = []
        for status, size, args in [(413, 2200000, list[str]()), (413, 3000000, list[str]()),
                                   (413, 3000000, ["--http2-prior-knowledge"]),
                                   (403, 1, ["-H", "Origin: http://other.example"])]:
            for name, address, pattern in apis:
                if (name, size) == ("gateway", 2200000):    # Its limit allows for base64.
                    continue
                answer = curl(address, "-X", "POST", *args, body=b"x" * size)
                self.assertEqual(answer.status, status, (address, size, args))
                self.assertRegex(answer.body, pattern if status == 413 else b'"code":"origin"')
                expected.append(name)
        self.assertCountEqual([line["door"] for line in self.refusals()], expected)

    def test_a_cross_origin_write_has_a_line(self):
        curl(self.node.url + "/v1/config/a", "-X", "DELETE", "-H", "Origin: http://other.example")
        self.assertEqual([line["path"] for line in self.refusals()], ["/v1/config/a"])


@pytest.mark.check
class BackgroundQuotaTest(DiscoveryTest):
    args = ("--quota-backend-bytes", "500000")
    large = "x" * 50000

    def nearly_fill_the_store(self):
        while int(self.must("POST", "/v3/maintenance/status", {})["dbSizeInUse"]) < 460000:
            self.must("PUT", "/v1/config/filler", {"value": os.urandom(5000).hex()})

    def assert_fails_when_due(self, value, why):
        path = "/v1/drafts/%s" % self.must(
            "POST", "/v1/drafts", {"changes": [{"key": "a", "value": value}]})["id"]
        self.must("POST", path + ":schedule",
                  {"at": time.strftime("%FT%TZ", time.gmtime(time.time() + 4))})
        self.nearly_fill_the_store()
        wait_until(lambda: self.must("GET", path)["state"] != "scheduled", 20, "the draft is due")
        self.assertIn(why, self.must("GET", path).get("why", ""))

    def test_a_scheduled_draft_over_a_prefix_quota(self):
        self.must("PUT", "/v1/quotas/prefix/confman/config/", {"max_keys": 1})
        self.assert_fails_when_due(1, "quota")

    def test_a_scheduled_draft_over_the_backend_quota(self):
        self.assert_fails_when_due(self.large, "space")

    def test_a_rollout_over_the_backend_quota(self):
        flag = {"variants": {"a": "small", "b": self.large}, "defaultVariant": "a"}
        self.must("PUT", "/v1/flags/f", flag)
        change = {"kind": "flag", "key": "f", "value": dict(flag, defaultVariant="b")}
        path = "/v1/rollouts/%s" % self.must(
            "POST", "/v1/rollouts", {"changes": [change], "bake_s": 1})["id"]
        self.nearly_fill_the_store()
        wait_until(lambda: "space" in self.must("GET", path).get("why", ""), 20, "it is held")


class RateTest(DiscoveryTest):
    def assert_limited(self, method, path, body=None, token=None):
        wait_until(lambda: self.call(method, path, body, token)[0] == 429, SECONDS, path)

    def test_the_rate_of_a_user(self):
        self.enable_auth()
        self.must("PUT", "agent/service/register", {"Name": "web", "Check": {"TTL": "1h"}})
        self.must("PUT", "agent/check/pass/service:web")
        session = self.must("PUT", "session/create", {"TTL": "1h"})["ID"]
        self.must("PUT", "/v1/quotas/user/root", {"rate": 1, "burst": 1})
        for _, method, path, body in WRITES:
            self.assert_limited(method, path, body)
        for path in READS:
            self.assert_limited("GET", path)
        for _ in range(5):
            self.must("PUT", "agent/check/pass/service:web")
            self.must("PUT", "session/renew/" + session)
            self.must("GET", "status/leader")

    def test_the_rate_of_a_prefix(self):
        for prefix in ("confman/kv/slow/", "confman/service/default/slow/"):
            self.must("PUT", "/v1/quotas/prefix/" + prefix, {"rate": 1, "burst": 1})
        self.assert_limited("PUT", "kv/slow/a", b"1")
        self.assert_limited("POST", "/v3/kv/put", {"key": b64("confman/kv/slow/b")})
        self.assert_limited("GET", "health/service/slow")
        self.assert_limited("PUT", "agent/service/register", {"Name": "slow"})
        for _ in range(5):
            self.must("PUT", "kv/fast/a", b"1")
            self.must("GET", "health/service/fast")

    def test_an_import_counts_against_the_prefixes_that_it_writes(self):
        self.must("PUT", "/v1/quotas/prefix/confman/config/default/slow.", {"rate": 1, "burst": 1})
        values = itertools.count()

        def status_of_import(key):
            return self.call("POST", "/v1/import?format=json", {key: next(values)})[0]
        wait_until(lambda: status_of_import("slow.a") == 429, SECONDS, "the limit applies")
        self.assertEqual([status_of_import("fast.a") for _ in range(5)], [200] * 5)

    def test_requests_that_reach_a_prefix_indirectly(self):
        self.must("PUT", "agent/service/register", {"Name": "Slow", "ID": "S:1"})
        self.must("POST", "query", {"Name": "q", "Service": {"Service": "slow"}})
        for prefix in ("slow/", "confman/service/default/slow/"):
            self.must("PUT", "/v1/quotas/prefix/" + prefix, {"rate": 1, "burst": 1})
        for path in ("agent/service/S:1", "agent/health/service/id/S:1", "query/q/execute",
                     "agent/health/service/name/Slow"):
            self.assert_limited("GET", path)
        self.assert_limited("POST", "/v3/kv/txn", {"compare": [{"key": b64("slow/a")}]})
        fast, slow = ({"request_range": {"key": b64(key)}} for key in ("fast/a", "slow/a"))
        self.assert_limited("POST", "/v3/kv/txn",
                            {"success": [{"request_txn": {"success": [fast] * 60}}] * 9 + [slow]})
        self.must("PUT", "/v1/quotas/prefix/", {"rate": 1, "burst": 1})
        self.assert_limited("GET", "/v1/drafts")

    def test_a_lookup_by_id_in_a_namespace_that_needs_escaping(self):
        self.must("PUT", "agent/service/register?ns=team:a", {"Name": "slow", "ID": "one"})
        self.must("GET", "agent/service/one?ns=team:a")
        self.must("PUT", "/v1/quotas/prefix/confman/service/team%253Aa/slow/",
                  {"rate": 1, "burst": 1})
        self.assert_limited("GET", "agent/service/one?ns=team:a")

    def test_lists_of_services_count_against_their_namespace(self):
        self.must("PUT", "/v1/quotas/prefix/confman/service/default/", {"rate": 1, "burst": 1})
        for path in ("/v1/services", "/sd/prometheus", "catalog/services", "health/state/any"):
            self.assert_limited("GET", path)
            for _ in range(3):
                self.must("GET", path + "?ns=other")
        self.assert_limited("GET", "/eureka/apps")

    def test_keys_that_the_server_derives_from_a_name(self):
        query = {"Name": "q", "Service": {"Service": "web"}}
        path = "query/" + self.must("POST", "query", query)["ID"]
        lease = self.must("POST", "/v3/lease/grant", {"TTL": 3600})["ID"]
        for prefix in ("job/", "confman/query/q/"):
            self.must("PUT", "/v1/quotas/prefix/" + prefix, {"rate": 1, "burst": 1})
        self.assert_limited("PUT", path, query)
        self.assert_limited("GET", path)
        for route in ("/v3/lock/lock", "/v3/election/campaign"):
            self.assert_limited("POST", route, {"name": b64("job"), "lease": lease})

    def test_only_permitted_callers_use_up_a_prefix(self):
        self.enable_auth()
        outsider = self.add_reader("outsider", "other/")
        narrow = self.add_reader("narrow", "confman/config/default/a", "confman/kv/a",
                                 "confman/service/default/pay/")
        self.must("PUT", "/v1/quotas/prefix/confman/", {"rate": 1, "burst": 1})
        requests = [write[1:] for write in WRITES] + [
            ("GET", path, None) for path in READS + ["/v1/config", "/v1/config/a"]] + [
            ("POST", "/v3/kv/range", {"key": b64("confman/a")}),
            ("POST", "/v3/lock/lock", {"name": b64("confman/a")})]
        for request in requests * 2:
            self.assertNotEqual(self.call(*request, outsider)[0], 429, request)
        self.must("GET", "/v1/config")
        for path in ("/v1/config", "kv/?keys", "catalog/services"):
            self.assert_limited("GET", path, token=narrow)

    def test_a_request_for_two_prefixes_uses_up_only_the_permitted_one(self):
        self.enable_auth()
        base = "confman/config/default/"
        other = self.add_reader("other", base + "other/", base + "application/")
        self.must("PUT", "/v1/config/team/a", {"value": 1})
        self.must("PUT", "/v1/quotas/prefix/%steam/" % base, {"rate": 1, "burst": 1})
        changes = {"changes": [{"key": key, "value": 2} for key in ("other/a", "team/a")]}
        for request in [("GET", "/spring/team/default", None), ("POST", "/v1/txn", changes),
                        ("GET", "/spring/other,team/default", None),
                        ("POST", "/v1/drafts", changes)] * 3:
            self.assertEqual(self.call(*request, other)[0], 403, request)
        self.must("GET", "/v1/config/team/a")
        self.must("PUT", "/v1/quotas/prefix/%sother/" % base, {"rate": 1, "burst": 1})
        wait_until(lambda: self.call("GET", "/spring/other,team/default", token=other)[0] == 429,
                   SECONDS, "the permitted prefix is charged")

    def test_a_lock_is_released_over_the_rate(self):
        session = self.must("PUT", "session/create")["ID"]
        for key in "abc":
            self.must("PUT", "kv/%s?acquire=%s" % (key, session), b"")
        self.must("PUT", "/v1/quotas/prefix/confman/kv/", {"rate": 1, "burst": 1})
        for key in "abc":
            self.assertIs(self.must("PUT", "kv/%s?release=%s" % (key, session), b""), True)


class CommitTest(DiscoveryTest):
    def at_once(self, requests):
        results = [r.result() for r in [self.send(*request) for request in requests]]
        self.assertEqual({status for status, _ in results}, {200})
        return [answer for _, answer in results]

    def test_concurrent_writes_never_conflict(self):
        self.at_once([("PUT", "kv/a", b"%d" % i) for i in range(48)])
        self.at_once([("PUT", "kv/a?flags=%d" % i, b"%d" % i) for i in range(48)])
        entry = self.must("GET", "kv/a")[0]
        self.assertEqual(int(base64.b64decode(entry["Value"])), entry["Flags"])
        won = self.at_once([("PUT", "kv/a?cas=%d" % entry["ModifyIndex"], b"x%d" % i)
                            for i in range(16)])
        self.assertEqual(won.count(True), 1)

    def test_the_newest_events_are_listed(self):
        for _ in range(6):
            self.at_once([("PUT", "event/fire/e", b"old")] * 32)
        fired = []
        for _ in range(8):
            fired += self.at_once([("PUT", "event/fire/e", b"new")] * 32)
        self.assertEqual({event["ID"] for event in self.must("GET", "event/list")},
                         {event["ID"] for event in fired})

    def test_each_key_of_a_tree_is_taken_once(self):
        self.at_once([("PUT", "kv/jobs/%d" % i, b"1") for i in range(8)])
        take = [{"KV": {"Verb": verb, "Key": "jobs/"}} for verb in ("get-tree", "delete-tree")]
        answers = self.at_once([("PUT", "txn", take)] * 16)
        self.assertEqual(sorted(r["KV"]["Key"] for a in answers for r in a["Results"] or []),
                         ["jobs/%d" % i for i in range(8)])

    def test_a_transaction_of_64_locks(self):
        sessions = [self.must("PUT", "session/create")["ID"] for _ in range(64)]
        for verb, holders in (("lock", sessions), ("unlock", [None] * 64)):
            self.must("PUT", "txn", [{"KV": {"Verb": verb, "Key": "l/%02d" % i, "Session": s}}
                                     for i, s in enumerate(sessions)])
            self.assertEqual([e.get("Session") for e in self.must("GET", "kv/l/?recurse")], holders)

    def test_a_lock_of_another_user_does_not_stop_renewals(self):
        self.enable_auth()
        token = self.add_reader("ann")
        self.must("PUT", "/v1/roles/ann",
                  {"permissions": [{"right": "readwrite", "prefix": "confman/session/"}]})
        session = self.must("PUT", "session/create", {"TTL": "1h"}, token)["ID"]
        self.must("PUT", "kv/theirs?acquire=" + session, b"1")
        self.must("PUT", "session/renew/" + session, token=token)


class FixedLimitTest(DiscoveryTest):
    def test_the_error_does_not_advise_a_parameter(self) -> None:
        for path, body, text in [("/v1/import?format=json", {"a": "x" * (30 << 20)}, "30 MiB"),
                                 ("/v1/txn", {"changes": [0] * 300000}, "values")]:
            request = self.send("POST", path, body)
            request.connection.sock.settimeout(300)  # Under a sanitizer, 30 MiB take long to parse.
            status, problem = request.result()
            self.assertEqual(status, 413)
            self.assertIn(text, problem["detail"])
            self.assertNotIn("request-bytes-max", problem["detail"])
