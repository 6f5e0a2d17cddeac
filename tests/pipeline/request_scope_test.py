"""A parameter or header that narrows a request, or asks for a guarantee, is honoured or refused."""
import json
import unittest

from lib.node import confman_only, free_port
from lib.regions import request
from lib.vault import vault_node


@confman_only
class ScopeTest(unittest.TestCase):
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
        request(self.node.port, "PUT", "/v1/config/app/key",
                dict(value="${secret:secret/missing#k}"))
        a = request(self.node.port, "GET", "/v1/export?format=env&prefix=app/")
        self.assertEqual(a.body, b"KEY='${secret:secret/missing#k}'\n")
