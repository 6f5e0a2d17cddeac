"""An option, parameter or header of a request takes effect or is refused, also when the request is
translated or forwarded."""
import contextlib
import json
import os
import shlex
import unittest

import grpc

from lib.agent import Agent
from lib.discovery import SECONDS, DiscoveryTest
from lib.etcd_api import Api, pb
from lib.eureka import info
from lib.http_client import b64
from lib.node import confman_only, free_port
from lib.regions import request
from lib.seal import sealed_node
from lib.vault import vault_node
from lib.verbs import Fixture
from lib.web import curl


@confman_only
class ScopeTest(unittest.TestCase):
    """A parameter or header that narrows a request, or asks for a guarantee, is honoured or
    refused."""

    @classmethod
    def setUpClass(cls):
        cls.node, cls.consul_port = vault_node(), free_port()
        cls.node.args += ["--listen-consul", "127.0.0.1:%d" % cls.consul_port]
        cls.addClassCleanup(cls.node.start().close)

    def consul(self, method, path, body=None, headers=None):
        return request(self.consul_port, method, "/v1/" + path, body, headers)

    def test_consul_keys_have_one_namespace(self):
        self.consul("PUT", "kv/db?ns=default&partition=default&peer=", "prod")
        delete = dict(Verb="delete", Key="db")
        for query, headers in (("ns=test", {}), ("ns=test&ns=default", {}), ("partition=p", {}),
                               ("peer=p", {}), ("consistency=GLOBAL_QUORUM", {}),
                               ("", {"X-Consul-Namespace": "test"}),
                               ("", {"X-Consul-Partition": "p"})):
            for method, path, body in (("PUT", "kv/db?", "test"), ("GET", "kv/db?", None),
                                       ("DELETE", "kv/?recurse&", None),
                                       ("PUT", "txn?", json.dumps([dict(KV=delete)])),
                                       ("PUT", "session/create?", None),
                                       ("PUT", "event/fire/e?", None)):
                a = self.consul(method, path + query, body, headers)
                self.assertEqual(a.status, 400, (method, path, query, headers))
        for field in ("Namespace", "Partition"):
            body = json.dumps([dict(KV={**delete, field: "test"})])
            self.assertEqual(self.consul("PUT", "txn", body).status, 400)
            for session in ({field: "test"}, dict(ServiceChecks=[{"ID": "c", field: "test"}])):
                self.assertEqual(self.consul("PUT", "session/create", session).status, 400)
        self.assertEqual(self.consul("GET", "kv/db?raw").body, b"prod")

    def test_consul_services(self):
        team = {"X-Consul-Namespace": "team"}
        self.consul("PUT", "agent/service/register", dict(Name="web", Port=80), team)
        for query, headers, count in (("", team, 1), ("ns=team", {}, 1), ("", {}, 0),
                                      ("ns=default", team, 0)):
            found = self.consul("GET", "health/service/web?" + query, None, headers).json
            self.assertEqual(len(found), count, (query, headers))
        for query in ("peer=p", "partition=p", "sameness-group=g", "ns=*"):
            self.assertEqual(self.consul("GET", "health/service/web?" + query).status, 400)
        elsewhere = dict(Node="n", Address="127.0.0.1", Datacenter="")
        self.assertEqual(self.consul("PUT", "catalog/register?dc=far", elsewhere).status, 500)

    def test_consul_scope_aliases(self):
        self.consul("PUT", "kv/aliased", "here")
        for query, status in (("datacenter=far", 500), ("datacenter=far&dc=", 500),
                              ("dc=far&datacenter=", 500), ("namespace=test", 400),
                              ("ap=p", 400), ("sg=g", 400)):
            self.assertEqual(self.consul("DELETE", "kv/aliased?" + query).status, status, query)
        local = "kv/aliased?raw&datacenter=dc1&namespace=default&ap=default"
        self.assertEqual(self.consul("GET", local).body, b"here")

    def test_consul_event_filters(self):
        for name in ("node", "service", "tag"):
            self.assertEqual(self.consul("PUT", "event/fire/e?%s=x" % name).status, 400)

    def test_consul_filters_of_events_and_members(self):
        for name in ("deploy", "restart"):
            self.consul("PUT", "event/fire/" + name, "x" * 60000)
        for path, query, count in (("event/list", "Name==deploy", 1), ("event/list", "Name==x", 0),
                                   ("agent/members", "Tags.role==consul", 1),
                                   ("agent/members", "Name==x", 0)):
            self.assertEqual(len(self.consul("GET", path + "?filter=" + query).json), count, query)
            self.assertEqual(self.consul("GET", path + "?filter=Odd==x").status, 500)

    def test_consistency_levels_that_are_met(self):
        self.consul("PUT", "kv/level", "v")
        request(self.node.vault_port, "PUT", "/v1/secret/data/level", dict(data=dict(a=1)))
        for level in ("linearizable", "serializable", "default"):
            query = "level?consistency=" + level
            self.assertEqual(self.consul("GET", "kv/" + query + "&raw").body, b"v")
            a = request(self.node.vault_port, "GET", "/v1/secret/data/" + query)
            self.assertEqual(a.json["data"]["data"], dict(a=1))
        a = self.consul("GET", "catalog/nodes?consistency=linearizable")
        self.assertEqual(a.headers["x-consul-effective-consistency"], "consistent")

    def test_vault_cas_in_the_query(self):
        for method, path, options, status in (
                ("PUT", "data/c?cas=0", None, 200), ("PUT", "data/c?cas=0", {}, 400),
                ("PUT", "data/c?cas=1", dict(cas=None, max_versions=0), 200),
                ("PUT", "data/c?cas=7", dict(cas=2), 200), ("DELETE", "data/c?cas=3", None, 400)):
            a = request(self.node.vault_port, method, "/v1/secret/" + path,
                        dict(data=dict(a=1), options=options))
            self.assertEqual(a.status, status, (path, a))

    def test_consul_segments(self):
        for segment, status in (("", 200), ("_all", 200), ("alpha", 400)):
            self.assertEqual(self.consul("GET", "agent/members?segment=" + segment).status, status)

    def test_vault(self):
        for query, headers in (("", {"X-Vault-Namespace": "team"}),
                               ("?consistency=GLOBAL_QUORUM", {})):
            a = request(self.node.vault_port, "PUT", "/v1/secret/data/s" + query,
                        dict(data=dict(a=1)), headers)
            self.assertEqual(a.status, 400, a)

    def test_vault_snapshots_and_deletes_of_a_version(self):
        def status(method, path, headers=None):
            body = dict(data=dict(a=1)) if method == "PUT" else None
            return request(self.node.vault_port, method, "/v1/secret/" + path, body, headers).status

        self.assertEqual(status("PUT", "data/v"), 200)
        for case in (("GET", "data/v?read_snapshot_id=a"), ("LIST", "metadata?read_snapshot_id=a"),
                     ("PUT", "data/v?recover_snapshot_id=a"),
                     ("PUT", "data/v", {"X-Vault-Recover-Snapshot-Id": "a"}),
                     ("DELETE", "data/v?versions=1"), ("DELETE", "data/v?version=1"),
                     ("DELETE", "metadata/v?versions=1"), ("PUT", "data/v?cas=7")):
            self.assertEqual(status(*case), 400, case)
        self.assertEqual(status("GET", "data/v?version=1&read_snapshot_id="), 200)
        self.assertEqual(status("DELETE", "data/v?versions="), 204)

    def test_the_gateway_takes_metadata_in_the_query(self):
        for name, value, status in (("consistency", "nonsense", 400), ("consistency", "local", 200),
                                    ("max_staleness_ms", "soon", None),
                                    ("confirm_deletions", "all", 400)):
            by_query, by_header = (
                request(self.node.port, "POST", "/v3/kv/range" + query, dict(key="YQ=="), headers)
                for query, headers in ((f"?a=b&{name}={value}", {}),
                                       ("", {"Grpc-Metadata-" + name: value})))
            self.assertEqual(by_query.status, status or by_header.status, name)

    def test_an_env_export_leaves_references_to_secrets(self):
        request(self.node.port, "PUT", "/v1/config/app/key?force=true",
                dict(value="${secret:secret/missing#k}"))
        a = request(self.node.port, "GET", "/v1/export?format=env&prefix=app/")
        self.assertEqual([line for line in a.body.splitlines() if not line.startswith(b"#")],
                         [b"KEY='${secret:secret/missing#k}'"])


@confman_only
class WriteOptions(unittest.TestCase):
    """An option of a write takes effect or is refused, even if it is empty, zero or repeated."""

    @classmethod
    def setUpClass(cls):
        cls.consul_port = free_port()
        cls.node = cls.enterClassContext(
            sealed_node(args=["--listen-consul", "127.0.0.1:%d" % cls.consul_port]))
        cls.fixture = Fixture(cls.node)
        cls.node.add_environments("test", "bulk", "zero")

    def cli(self, line, status=0, text=""):
        done = self.fixture.run(shlex.split(line), stdin=None, input=text)
        self.assertEqual(done.returncode, status, done)
        return done

    def rest(self, status, method, path, body=None, *more):
        answer = curl(self.node.url + "/v1/" + path, "-X", method, "-H",
                      "Content-Type: application/json", *more,
                      body=None if body is None else json.dumps(body).encode())
        self.assertEqual(answer.status, status, (method, path, answer))
        return answer.json

    def test_parameters_of_another_secret_action(self):
        self.cli("secret put db user=u password=p")
        for request_ in (("PUT", "secrets/db?action=patch", dict(data=dict(user="v"))),
                         ("PUT", "secrets/db?metadata=true", dict(data={})),
                         ("DELETE", "secrets/db?action=destroy&versions=1"),
                         ("DELETE", "secrets/db?all=1"),
                         ("POST", "secrets/db?action=destroy&versions=1&all=true"),
                         ("POST", "secrets?action=configure&prefix=a/", dict(max_versions=1)),
                         ("POST", "seal/seal?namespace=test")):
            self.rest(400, *request_)
        self.assertEqual(self.rest(200, "GET", "secrets/db")["data"], dict(user="u", password="p"))
        self.cli("secret patch db user=v")
        self.rest(200, "DELETE", "secrets/db?all=false&versions=1&versions=2")

    def test_redundant_parameters_of_a_secret(self):
        self.rest(200, "PUT", "secrets/plain?action=put", dict(data=dict(k="v")))
        self.rest(200, "POST", "seal/seal")
        self.rest(200, "POST", "seal/unseal?namespace=test")
        self.rest(200, "DELETE", "secrets/plain?action=delete")
        self.rest(200, "DELETE", "secrets/plain?all=true&metadata=true")
        self.rest(404, "GET", "secrets/plain?metadata=true")

    def test_a_null_field_is_not_printed_as_text(self):
        self.rest(200, "PUT", "secrets/unset", dict(data=dict(k=None)))
        self.assertEqual(self.cli("secret get unset --field k", 1).stdout, "")

    def test_repeated_parameters(self):
        self.cli("config set twice/a 1")
        self.rest(400, "POST", "import?format=json&prefix=twice/&replace=true&keep=a&keep=b", {})
        self.rest(400, "DELETE", "config/twice/a?dry_run=true&dry_run=false")
        self.rest(400, "DELETE", "config/twice/a?environment=test&environment=default")
        self.rest(400, "POST", "rollback?environment=test",
                  dict(revision=1, key="twice/a", environment="default"))
        self.rest(200, "DELETE", "config/twice/a?environment=default&environment=default")

    def test_version_beside_if_match(self):
        self.cli("config set both 1")
        self.rest(400, "DELETE", "config/both?version=7", None, "-H", 'If-Match: "1"')
        self.rest(200, "DELETE", "config/both?version=1", None, "-H", 'If-Match: "1"')

    def test_empty_lease(self):
        self.rest(400, "PUT", "keys/temporary?lease=", 1)

    def test_flag_limit_is_named(self):
        large = dict(context=dict(a="x" * 300000))
        for method, path in ("POST", "flags/f:evaluate"), ("PUT", "flags/f"):
            self.assertIn("256 KiB", self.rest(413, method, path, large)["detail"])

    def test_consul_acquire_with_release(self):
        session = request(self.consul_port, "PUT", "/v1/session/create").json["ID"]
        path = f"/v1/kv/lock?acquire={session}&release={session}"
        self.assertEqual(request(self.consul_port, "PUT", path).status, 400)

    def draft(self, line):
        text = json.dumps(dict(changes=[dict(key="drafted", value=1)]))
        return json.loads(self.cli(f"draft {line} - --json", text=text).stdout)

    def test_draft_edit_keeps_the_environment(self):
        number = self.draft("propose -e test")["id"]
        self.assertEqual(self.draft(f"edit {number}")["environment"], "test")
        self.assertEqual(self.draft(f"edit {number} -e default")["environment"], "default")

    def test_put_of_a_draft_keeps_the_environment(self):
        path = "drafts/%d" % self.draft("propose -e test")["id"]
        body = dict(changes=[dict(key="edited", value=2)])
        self.rest(400, "PUT", path, body, "-H", "X-Confman-Environment: other")
        self.rest(200, "PUT", path + "?dry_run=true", body)
        self.assertEqual(self.rest(200, "PUT", path, body)["environment"], "test")
        self.rest(200, "POST", path + ":publish", {})
        self.rest(200, "GET", "config/edited?environment=test")
        self.rest(404, "GET", "config/edited")

    def test_undo_in_another_environment(self):
        body = dict(undo=self.rest(200, "POST", "import?format=json&environment=bulk",
                                   {f"k{i}": i for i in range(200)})["revision"])
        for other in "default", "bul":
            self.rest(404, "POST", "rollback?force=true&environment=" + other, body)
        for query in "dry_run=true", "environment=bulk":
            self.assertEqual(self.rest(200, "POST", "rollback?" + query, body)["changed"], 200)

    def test_deleted_parameters_are_refused(self):
        draft = self.rest(201, "POST", "import?format=json&as=draft", dict(deleted=1))["id"]
        for path, body in (("import?format=json&partial=true", dict(deleted=1)),
                           ("import?format=json&wait=true", dict(deleted=1)),
                           ("rollback?wait=false", dict(key="deleted", version=1)),
                           ("promote?wait=false", {"from": "default", "to": "bulk"}),
                           (f"drafts/{draft}:publish?wait=false", {})):
            self.assertIn("unknown query parameter", self.rest(400, "POST", path, body)["detail"])
        self.rest(404, "GET", "config/deleted")
        self.rest(404, "GET", "batches")

    def test_keys_of_a_lease_as_json(self):
        lease = json.loads(self.cli("lease grant 1h --json").stdout)["id"]
        self.cli(f"put leased 1 --lease {lease}")
        answer = json.loads(self.cli(f"lease timetolive {lease} --keys --json").stdout)
        self.assertEqual((answer["id"], answer["keys"]), (lease, ["leased"]))

    def test_draft_revision_zero(self):
        self.cli("draft publish %d --revision 0" % self.draft("propose -e zero")["id"], 1)

    def test_draft_list_has_all_pages(self):
        body = dict(changes=[dict(key="listed", value=1)])
        numbers = {self.rest(201, "POST", "drafts", body)["id"] for _ in range(101)}
        lines = self.cli("draft list").stdout.splitlines()
        self.assertLessEqual(numbers, {int(line.split()[0]) for line in lines})

    def test_rollout_restarts_percent_zero(self):
        done = self.cli("rollout start k 1 --restarts-percent 0 --dry-run", 1)
        self.assertIn("restarts_percent", done.stderr)

    def test_approle_ttl_zero(self):
        self.cli("user add app --no-password")
        self.cli("approle put app --ttl 77777")
        self.cli("approle put app --ttl 0")
        self.assertNotIn("77777", self.cli("approle get app").stdout)

    def test_a_quota_loses_only_a_limit_that_is_set_to_zero(self):
        self.cli("quota set prefix q/ --max-keys 5")
        preview = self.cli("quota set prefix q/ --max-keys 0 --rate 1 --dry-run")
        self.assertIn("--max-keys 0", preview.stdout)
        for options, limits in ("--rate 9", (5, 9)), ("--max-keys 0", (0, 9)):
            self.cli("quota set prefix q/ " + options)
            quota, = self.rest(200, "GET", "quotas")["quotas"]
            self.assertEqual((quota.get("max_keys", 0), quota["rate"]), limits)

    def test_dry_run_of_a_cut_over_needs_overwrite_too(self):
        os.mkdir(self.fixture.folder + "/checkout")
        with open(self.fixture.folder + "/checkout/shop.properties", "w", encoding="utf-8") as f:
            f.write("a=1\n")
        self.cli("config set cut/other 1")
        line = "import spring checkout --below cut/ --until-caught-up "
        for more in "", "--dry-run":
            self.assertIn("--overwrite deletes", self.cli(line + more, 1).stderr)
        self.cli(line + "--dry-run --overwrite")
        self.cli("config get cut/other")

    def test_txn_prints_what_its_options_ask_for(self):
        def run(more):
            self.cli("put t/a first")
            self.cli("put t/b second")
            text = "\nget t/ --prefix --count-only\nput t/a x --prev-kv\ndel t/b --prev-kv\n"
            return self.cli("txn " + more, text=text).stdout
        self.assertEqual(run("").split(), "SUCCESS 2 OK t/a first 1 t/b second".split())
        _, put, delete = json.loads(run("--json"))["responses"]
        self.assertEqual((put["prev_kv"]["value"], delete["prev_kvs"][0]["value"]),
                         ("first", "second"))

    def test_txn_does_not_cut_a_line(self):
        for byte in "\r\0":
            self.cli("txn", 2, f"\nput cut a{byte}b\n")
        self.cli("txn", 0, "\r\nput cut a\r\n")

    def mirror(self, words, status):
        return self.cli(f"mirror {self.node.endpoint} --until-caught-up {words}", status).stderr

    def test_mirror_of_a_key_that_has_the_name_of_the_mark(self):
        self.cli("put from/state precious")
        with sealed_node() as target:
            self.assertIn("except", self.cli(
                f"mirror {self.node.endpoint} --endpoint {target.endpoint} --until-caught-up "
                "--source-prefix from/ --mark from/state").stdout)

    def test_mirror_of_its_own_mark(self):
        self.assertIn("--mark", self.mirror("--source-prefix s/ --target-prefix d/ --mark s/m", 1))

    def test_mirror_to_an_empty_key(self):
        self.cli("put folder/ 1")
        with sealed_node() as target:
            self.assertIn("source's key folder/", self.mirror(
                f"--endpoint {target.endpoint} --source-prefix folder/ --target-prefix ''", 1))


class TranslatedRequestsTest(DiscoveryTest):
    """A layer that translates or forwards a request keeps its meaning, or refuses it."""

    def test_eurekas_status_up_fails_if_a_check_keeps_the_instance_down(self):
        for health, status in ("critical", 409), ("passing", 200):
            self.must("PUT", "catalog/register", {
                "Node": "ext", "Address": "127.0.0.1", "Service": {"Service": "pay", "Port": 1},
                "Check": {"Name": "c", "ServiceID": "pay", "Status": health}})
            path = "/eureka/apps/PAY/ext:pay/status?value="
            self.must("PUT", path + "OUT_OF_SERVICE")
            self.assertEqual(self.call("PUT", path + "UP")[0], status)
            self.must("DELETE", path + "UP")

    def test_eurekas_status_up_fails_during_node_maintenance(self):
        self.must("POST", "/eureka/apps/SHOP",
                  {"instance": info("shop", "one", instanceId="one", status="STARTING")})
        for maintenance, status in ("true", 409), ("false", 200):
            self.must("PUT", "agent/maintenance?enable=" + maintenance)
            self.assertEqual(self.call("PUT", "/eureka/apps/SHOP/one/status?value=UP")[0], status)

    def test_a_dry_run_header_deletes_nothing(self):
        self.must("PUT", "kv/a", 1)
        agent = Agent("127.0.0.1:%d" % self.node.consul_port)
        self.addCleanup(agent.close)
        agent.start()
        self.assertEqual(curl("http://127.0.0.1:%d/v1/kv/a" % agent.port, "-X", "DELETE",
                              "-H", "Dry-Run: true").status, 400)
        self.assertEqual(curl(self.node.url + "/v3/kv/deleterange",
                              "-H", "Grpc-Metadata-dry_run: true",
                              body=json.dumps({"key": b64("confman/kv/a")}).encode()).status, 400)
        with contextlib.closing(Api(self.node.endpoint)) as api:
            with self.assertRaisesRegex(grpc.RpcError, "has no dry_run"):
                api.DeleteRange(pb.DeleteRangeRequest(key=b"confman/kv/a"), timeout=SECONDS,
                                metadata=[("dry_run", "true")])
        self.must("GET", "kv/a")

    def test_the_agent_refuses_a_dry_run_of_a_reload(self):
        agent = Agent("127.0.0.1:%d" % self.node.consul_port)
        self.addCleanup(agent.close)
        agent.start().define("web.json", {"service": {"name": "web"}})
        self.assertEqual(curl("http://127.0.0.1:%d/v1/agent/reload" % agent.port, "-X", "PUT",
                              "-H", "Dry-Run: true").status, 400)
        self.assertEqual(agent.must("GET", "agent/services"), {})

    def test_the_url_of_mcp_cannot_select_an_environment(self):
        answer = self.must("POST", "/mcp?environment=prod", dict(
            jsonrpc="2.0", id=1, method="tools/call", params=dict(name="list_configs")))
        self.assertIn("cannot select an environment", answer["error"]["message"])
