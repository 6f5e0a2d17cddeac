"""confman import consul --to, from a mock of Consul. consul_acl_differ.py uses a real one."""
import base64
import hashlib
import json
import unittest
import uuid

from lib.agent import Agent
from lib.discovery import SECONDS, DiscoveryTest
from lib.http_client import b64
from lib.node import Node, confman_only, free_port, wait_until
from lib.regions import Federation, request
from lib.sink_targets import Web, cli

NODES = 'node_prefix "" { policy = "read" }\n'
ANONYMOUS = "00000000-0000-0000-0000-000000000002"


def entries(values):
    return [dict(Key=key, Flags=0, Value=b64(value)) for key, value in values.items()]


class Consul(Web):
    def __init__(self):
        super().__init__()
        self.config = dict(ACLsEnabled=True, ACLDefaultPolicy="deny")
        self.paths = {"agent/self": dict(Config=dict(Datacenter="dc1"), DebugConfig=self.config),
                      "catalog/services": {}, "acl/tokens": [], "query": []}

    def answer(self, request, body):
        found = self.paths.get(request.path.partition("?")[0][len("/v1/"):])
        if isinstance(found, int):
            return found, None
        return 404 if found is None else 200, found

    def policy(self, name, rules, **more):
        self.paths["acl/policy/" + name] = dict(ID=name, Name=name, Rules=rules, **more)
        return dict(ID=name)

    def token(self, name, *policies, **more):
        token = {"AccessorID": name, "SecretID": str(uuid.uuid4()), "Policies": policies, **more}
        self.paths["acl/tokens"].append(dict(AccessorID=name))
        self.paths["acl/token/" + name] = token
        return token["SecretID"]

    def instance(self, node, address, name, *checks, **more):
        self.paths["catalog/services"][name] = []
        self.paths.setdefault("health/service/" + name, []).append(dict(
            Node=dict(Node=node, Address=address, Meta=dict(rack="r1")),
            Service={"ID": name, "Service": name, "Port": 80, **more},
            Checks=[dict(CheckID=id, Name=id, Status=status, ServiceID=name * (id != "serfHealth"))
                    for id, status in checks]))


class ImportTest(DiscoveryTest):
    def setUp(self):
        super().setUp()
        self.enable_auth()
        self.source = self.enterContext(Consul())

    def bring(self, *more, status=0):
        return cli(self.node, "import", "consul", self.source.url, "--token", self.root,
                   "--to", "127.0.0.1:%d" % self.node.consul_port, *more, status=status)

    def report(self, *more):
        return json.loads(self.bring("--output", "json", *more).splitlines()[0])

    def rights(self, token, key):
        reads = self.call("GET", "kv/" + key, token=token)[0] != 403
        return "r" * reads + "w" * (self.call("PUT", "kv/" + key, b"v", token)[0] == 200)

    def finds(self, token, service):
        return len(self.must("GET", "health/service/" + service, token=token))

    def registers(self, token, service):
        return self.call("PUT", "agent/service/register", dict(Name=service), token)[0] == 200

    def test_the_most_specific_rule_of_all_policies_decides(self):
        s = self.source
        wide = s.policy("wide", '''key_prefix "a/" { policy = "write" }
            key "a/ro" { policy = "read" }  key_prefix "a/no/" { policy = "write" }
            key "a/no/but" { policy = "write" }  operator = "read"''')
        narrow = s.policy("narrow", json.dumps({"key_prefix": {"a/no/": {"policy": "deny"}}}))
        far = s.policy("far", 'key_prefix "" { policy = "write" }', Datacenters=["dc2"])
        s.paths["acl/role/r"] = dict(Policies=[narrow])
        token = s.token("t", wide, far, Roles=[dict(ID="r")])
        legacy = s.token("old", Rules='key "a/r" { policy = "read" }')
        s.paths["acl/auth-methods"] = [dict(Name="k8s")]
        s.paths["acl/binding-rules"] = [dict(ID="b", AuthMethod="k8s")]
        s.paths["connect/intentions"] = [dict(SourceName="web", DestinationName="db")]
        said = self.bring()
        for item in ("rule operator of policy wide", "auth method k8s", "binding rule b of k8s",
                     "intention web to db"):
            self.assertIn("left out: " + item, said)
        self.assertEqual({key: self.rights(token, key) for key in (
            "a", "a/x", "a/ro", "a/rox", "a/no/x", "a/no/but", "a/no/butx", "a/no0")}, {
            "a": "", "a/x": "rw", "a/ro": "r", "a/rox": "rw", "a/no/x": "", "a/no/but": "rw",
            "a/no/butx": "", "a/no0": "rw"})
        self.assertEqual(self.call("DELETE", "kv/a/?recurse", token=token)[0], 403)
        self.assertEqual(self.rights(legacy, "a/rox"), "r")
        for path, headers in (("?token=" + token, {}), ("", {"X-Consul-Token": token})):
            self.assertEqual(request(self.node.consul_port, "GET", "/v1/kv/a/x" + path, None,
                                     headers).status, 200)
        self.assertEqual(self.call("GET", "kv/a/x", token=str(uuid.uuid4())),
                         (403, "ACL not found"))

    def test_a_secret_is_not_kept_and_opens_no_other_api(self):
        token = self.source.token("t", self.source.policy("p", 'key "a" { policy = "write" }'))
        said = self.bring()
        stored = self.must("POST", "/v3/kv/range", dict(key=b64("\0"), range_end=b64("\0")))["kvs"]
        self.assertNotIn(token, said + str([base64.b64decode(kv[part]) for kv in stored
                                            for part in ("key", "value") if part in kv]))
        secret = base64.urlsafe_b64encode(
            hashlib.sha256(b"confman consul token:" + token.encode()).digest())[:43]
        key = "cmk_consul-%s_00000000_%s" % (hashlib.sha256(secret).hexdigest()[:20],
                                             secret.decode())
        self.assertEqual(self.rights(key, "a"), "rw")
        self.assertEqual([self.call("GET", "/v1/me", token=t)[0] for t in (token, key)], [401, 401])

    def test_services_nodes_and_sessions(self):
        s = self.source
        web = s.policy("web", '''service "web" { policy = "write" }
            service_prefix "" { policy = "read" }  session "n1" { policy = "write" }''')
        blind = s.token("blind", web)
        seeing = s.token("seeing", web, s.policy("more", NODES + '''
            service "DB" { policy = "deny" }  session_prefix "" { policy = "write" }'''))
        identity = s.token("id", ServiceIdentities=[dict(ServiceName="db")])
        upper = s.token("upper", s.policy("upper", NODES + 'service "WEB" { policy = "write" }'))
        s.paths["catalog/services"]["web"] = []
        said = self.bring("--only", "acls")
        self.assertIn('left out: rule service_prefix "" read of policy web', said)
        self.assertEqual([[self.registers(token, name) for name in ("web", "web2", "db")]
                          for token in (blind, identity, upper)],
                         [[True, False, False], [False, False, True], [False] * 3])
        self.assertEqual([[self.finds(token, name) for name in ("web", "db")]
                          for token in (blind, seeing, identity)], [[0, 0], [1, 0], [1, 1]])
        self.assertEqual([self.call("PUT", "session/create", {}, token)[0]
                          for token in (blind, seeing)], [403, 200])

    def test_a_token_registers_a_prefix_of_services_without_finding_them(self):
        s = self.source
        token = s.token("t", s.policy("p", '''service_prefix "web" { policy = "write" }
            service "web-admin" { policy = "read" }'''))
        self.bring()
        self.assertEqual([self.registers(token, name) for name in ("web-1", "web-admin", "db")],
                         [True, False, False])
        self.must("PUT", "agent/service/register", dict(Name="web-2", Check=dict(TTL="1h")), token)
        self.assertEqual(sorted(self.must("GET", "agent/services", token=token)),
                         ["web-1", "web-2"])
        self.assertEqual([self.finds(t, "web-2") for t in (token, self.root)], [0, 1])
        self.assertEqual(self.must("GET", "catalog/nodes", token=token), [])
        for path in ("check/pass/service:web-2", "service/maintenance/web-2?enable=true",
                     "service/deregister/web-2"):
            self.must("PUT", "agent/" + path, token=token)

    def test_a_session_rule_covers_all_sessions_of_its_nodes_and_no_others(self):
        def create(token, node):
            return self.call("PUT", "session/create", dict(Node=node, TTL="1h"), token)

        s = self.source
        host, reader, operator = (s.token(name, s.policy(name, rules)) for name, rules in (
            ("host", 'session "n1" { policy = "write" } key "lock" { policy = "write" }'),
            ("reader", 'session "n1" { policy = "read" }'),
            ("operator", 'session_prefix "" { policy = "write" }')))
        self.assertNotIn("left out", self.bring().replace("0 left out", ""))
        for node in ("n1", "n10"):
            self.must("PUT", "catalog/register", dict(Node=node, Address="192.0.2.1"))
        self.assertEqual([create(host, "n10")[0], create(reader, "n1")[0]], [403, 403])
        own, other = create(host, "n1")[1]["ID"], create(self.root, "n10")[1]["ID"]
        self.assertIs(self.must("PUT", "kv/lock?acquire=" + own, b"", host), True)
        for token in (host, reader):
            self.assertEqual([e["ID"] for e in self.must("GET", "session/list", token=token)],
                             [own])
        self.assertEqual([[self.call(method, "session/%s/%s" % (verb, id), token=token)[0]
                           for token, id in ((host, own), (host, other), (reader, own))]
                          for method, verb in (("GET", "info"), ("PUT", "renew"))],
                         [[200, 403, 200], [200, 403, 403]])
        self.assertEqual(self.call("PUT", "session/destroy/" + other, token=host)[0], 403)
        self.must("PUT", "session/destroy/" + own, token=operator)
        self.assertEqual(self.call("PUT", "session/renew/" + own, token=host)[0], 404)

    def test_a_node_identity_writes_only_its_node(self):
        token = self.source.token("t", NodeIdentities=[dict(NodeName="n1", Datacenter="dc1")])
        far = self.source.token("far", NodeIdentities=[dict(NodeName="n1", Datacenter="dc2")])
        self.assertIn('left out: rule service_prefix "" read of node identity n1', self.bring())
        self.assertEqual([self.call("PUT", "catalog/register",
                                    dict(Node=node, Address="192.0.2.1"), secret)[0]
                          for node, secret in (("n1", far), ("n10", token), ("n1", token))],
                         [403, 403, 200])
        self.assertFalse(self.registers(token, "web"))
        self.assertEqual(self.call("PUT", "catalog/deregister", dict(Node="n1"), token)[0], 200)

    def test_an_agent_takes_over_with_a_node_identity_and_the_tokens_of_its_services(self):
        s = self.source
        node = s.token("node", NodeIdentities=[dict(NodeName="host", Datacenter="dc1")])
        web = s.token("web", s.policy("web", 'service "web" { policy = "write" }'))
        for name in ("web", "db"):
            s.instance("host", "127.0.0.1", name, ("serfHealth", "passing"))
            s.paths["health/service/" + name][0]["Service"]["Port"] = self.node.consul_port
        self.bring()
        agent = Agent("127.0.0.1:%d" % self.node.consul_port, "host", files={"web.json": {
            "service": {"name": "web", "token": web, "check": {"id": "own", "ttl": "1h"}}}})
        self.addCleanup(agent.close)
        agent.args += ["--token-file", agent.write("token", node)]
        agent.start().wait_for_log("the agent's token cannot read service")
        wait_until(lambda: [c["CheckID"] for c in self.must("GET", "health/checks/web")] == ["own"],
                   SECONDS, "the imported check is removed")
        # A token that may register a service sees its instances at the agent, and nothing else.
        self.assertEqual([list(agent.must("GET", "agent/" + what, token=web))
                          for what in ("services", "checks")], [["web"], ["own"]])
        agent.must("PUT", "agent/check/register", dict(Name="of the node", TTL="1h"), node)
        status, health = agent.call("GET", "agent/health/service/id/web", token=web)
        self.assertEqual((status, [c["CheckID"] for c in health["Checks"]]), (503, ["own"]))
        self.assertEqual(agent.must("GET", "agent/services", token=node), {})
        self.assertEqual(self.finds(web, "web"), 0)

    def test_a_token_of_one_service_uses_every_agent_endpoint(self):
        s = self.source
        policy = s.policy("web", 'service "web" { policy = "write" }')
        web = s.token("web", policy)
        both = s.token("both", policy, NodeIdentities=[dict(NodeName="host", Datacenter="dc1")])
        self.bring()
        agent = Agent("127.0.0.1:%d" % self.node.consul_port, "host", ["--node-meta", "a=b"], {
            "all.json": {"check": {"name": "disk", "ttl": "1h", "status": "passing"}, "services": [
                {"name": name, "check": {"ttl": "1h", "status": "passing"}}
                for name in ("web", "db")]}})
        self.addCleanup(agent.close)
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        wait_until(lambda: len(self.must("GET", "health/node/host")) == 4, SECONDS, "the checks")
        for path in ("service/", "health/service/id/", "health/service/name/"):
            self.assertEqual([agent.call("GET", "agent/" + path + name, token=web)[0]
                              for name in ("web", "db")], [200, 404], path)
        for token, checks in ((web, ["service:web"]), (both, ["disk", "service:web"])):
            [health] = agent.must("GET", "agent/health/service/name/web", token=token)
            self.assertEqual([c["CheckID"] for c in health["Checks"]], checks)
            self.assertEqual(list(agent.must("GET", "agent/checks", token=token)), checks)
        host = agent.must("GET", "agent/self", token=web)
        self.assertEqual((host["Member"]["Addr"], host["Member"]["Status"], host["Meta"]),
                         ("127.0.0.1", 1, {}))
        agent.must("PUT", "agent/check/register", dict(Name="c", TTL="1h", ServiceID="web"), web)
        for path in ("check/warn/service:web", "check/deregister/c",
                     "service/maintenance/web?enable=true", "service/deregister/web"):
            agent.must("PUT", "agent/" + path, token=web)

    def test_consuls_settings_count(self):
        s = self.source
        s.config.update(ACLResolverSettings=dict(ACLDefaultPolicy="allow"),
                        ACLEnableKeyListPolicy=True)
        token = s.token("t", s.policy("p", '''key_prefix "r/" { policy = "read" }
            key_prefix "l/" { policy = "list" }'''))
        self.assertIn('rule key_prefix "r/" read of policy p', self.bring())
        self.assertEqual([self.rights(token, key) for key in ("x", "r/x", "l/x")], ["rw", "", "r"])

    def test_many_rules_take_several_roles(self):
        token = self.source.token("t", self.source.policy("p", "\n".join(
            'key "k%d" { policy = "write" }' % i for i in range(300))))
        self.assertEqual(self.bring().count("create role"), 2)
        self.assertEqual([self.rights(token, k) for k in ("k0", "k99", "k300")], ["rw", "rw", ""])

    def test_tokens_that_are_left_out(self):
        s = self.source
        everything = s.policy("all", 'key_prefix "" { policy = "write" }')
        tokens = dict(
            expired=s.token("expired", everything, ExpirationTime="2020-01-01T00:00:00.5+01:00"),
            short=s.token("short", everything, SecretID="root"),
            template=s.token("template", everything, TemplatedPolicies=[{}]),
            unknown=s.token("unknown", everything, s.policy("ns", 'namespace "a" {}')),
            broken=s.token("broken", everything, s.policy("cut", 'key "a" {')),
            nul=s.token("nul", s.policy("nul", r'key "a\u0000" { policy = "write" }')),
            huge=s.token("huge", everything, s.policy("huge", 'key "a" {policy="deny"}\n' * 4097)))
        tokens[ANONYMOUS] = s.token(ANONYMOUS, everything, SecretID="anonymous")
        s.token("later", everything, ExpirationTime="2200-01-01T00:00:00Z")
        said = self.bring()
        for name, secret in tokens.items():
            self.assertIn("left out: token " + name, said)
            self.assertEqual(self.rights(secret, "a"), "", name)
        self.assertEqual(self.node.consul_api.ask("GET", "kv/a").status, 403)
        [account] = self.must("GET", "/v1/service-accounts")["service_accounts"]
        self.assertEqual(account["keys"][0]["expires_at_ms"], 7258118400000)
        s.token("hidden", SecretID="<hidden>")
        self.assertIn('acl = "write"', self.bring(status=1))

    def test_a_second_run_follows_consul_but_undoes_no_revocation(self):
        s = self.source
        token = s.token("t", s.policy("p", 'key "a" { policy = "write" }'))
        self.bring()
        [account] = self.must("GET", "/v1/service-accounts")["service_accounts"]
        s.policy("p", 'key "a" { policy = "read" }')
        self.bring()
        self.assertEqual(self.rights(token, "a"), "r")
        s.policy("p", "not understood")
        self.bring()
        self.assertEqual(self.rights(token, "a"), "")
        self.must("DELETE", "/v1/service-accounts/%s?key=00000000" % account["name"])
        s.policy("p", 'key "a" { policy = "write" }')
        self.bring()
        self.assertEqual(self.rights(token, "a"), "")
        s.paths["acl/tokens"].clear()
        self.assertIn("service-account delete " + account["name"], self.bring())

    def account_of(self, token, report):
        name, = (c["name"] for c in report["changes"] if " for token %s " % token in c["name"])
        return "/v1/service-accounts/" + name.split()[0]

    def test_a_second_run_revives_no_token(self):
        s = self.source
        names = ("deleted", "revoked", "narrowed", "roleless", "untouched")
        tokens = [s.token(name, s.policy(name, 'key "a" { policy = "write" }')) for name in names]
        first = self.report()
        roles = {name: self.must("GET", self.account_of(name, first))["roles"][0] for name in names}
        self.must("DELETE", self.account_of("deleted", first))
        self.must("POST", self.account_of("revoked", first) + "?action=update",
                  dict(remove_roles=[roles["revoked"]]))
        self.must("PUT", "/v1/roles/" + roles["narrowed"],
                  dict(permissions=[dict(right="read", key="confman/kv/a")]))
        self.must("DELETE", "/v1/roles/" + roles["roleless"])
        # Neither a policy that is unreadable for a while nor a new one resets these changes.
        for rules in ('key "a" { policy = "write" }', 'key_prefix "a" { policy = "write" }'):
            for name in names:
                s.policy(name, rules)
            said = self.bring()
            self.assertEqual([self.rights(token, "a") for token in tokens], ["", "", "r", "", "rw"])
            for reason in ("deleted .*: it was deleted here", "revoked .*: it was changed here",
                           "narrowed.*was changed here", "roleless .*: it was changed here"):
                self.assertRegex(said, "left out: .*%s; --overwrite" % reason)
            s.policy("revoked", "not understood")
            self.bring()
        s.policy("revoked", 'key "a" { policy = "write" }')
        self.bring("--overwrite")
        self.assertEqual([self.rights(token, "a") for token in tokens], ["rw"] * 5)
        self.assertIn("0 changed, 0 left out", self.bring())

    def test_a_token_stays_deleted_after_an_import_that_left_no_records(self):
        s = self.source
        policy = s.policy("p", 'key "a" { policy = "write" }')
        tokens = [s.token(name, policy, CreateTime="2020-01-01T00:00:00Z")
                  for name in ("deleted", "kept")]
        self.must("DELETE", self.account_of("deleted", self.report()))
        self.must("POST", "/v3/kv/deleterange",
                  dict(key=b64("confman/imported/"), range_end=b64("confman/imported0")))
        tokens.append(s.token("later", policy, CreateTime="2200-01-01T00:00:00Z"))
        for _ in range(2):
            self.assertRegex(self.bring(), "token deleted .*: it was deleted here")
            self.assertEqual([self.rights(token, "a") for token in tokens], ["", "rw", "rw"])

    def test_a_second_run_keeps_newer_keys_queries_and_deregistrations(self):
        def values():
            return {e["Key"]: base64.b64decode(e["Value"]).decode()
                    for e in self.must("GET", "kv/?recurse") if e["Key"][0] != "k"}

        s = self.source
        many = {"k%d" % i: "v" for i in range(120)}
        names = ("changed", "deleted", "followed", "ours")
        s.paths["kv/"] = entries({**dict.fromkeys(names, "1"), **many})
        s.instance("db-7", "192.0.2.7", "db")
        s.paths["query"] = [dict(ID=str(uuid.uuid4()), Name=name, Service=dict(Service="db"))
                            for name in ("changed", "deleted")]
        changed, deleted = ("query/" + query["ID"] for query in s.paths["query"])
        self.must("PUT", "kv/ours", b"mine")
        self.assertEqual(list(self.report()["left_out"]), ["key ours"])
        self.must("PUT", "kv/changed", b"newer")
        self.must("DELETE", "kv/deleted")
        self.must("DELETE", "kv/k?recurse")
        self.must("PUT", "catalog/deregister", dict(Node="db-7"))
        self.must("PUT", changed, dict(Name="changed", Service=dict(Service="other")))
        self.must("DELETE", deleted)
        s.paths["kv/"] = entries({**dict.fromkeys(names, "2"), **many})
        dry = self.report("--dry-run")
        self.assertEqual(self.report(), dict(dry, dry_run=False))
        self.assertEqual([c["name"] for c in dry["changes"]], ["followed"])
        self.assertEqual([name for name in dry["left_out"] if name[4:] not in many], [
            "key changed", "key deleted", "key ours", "instance db on db-7", "query changed",
            "query deleted"])
        self.assertEqual(values(), dict(changed="newer", followed="2", ours="mine"))
        self.assertEqual(self.report("--overwrite")["left_out"], {})
        self.assertEqual(values(), dict.fromkeys(names, "2"))
        self.assertEqual(len(self.must("GET", changed + "/execute")["Nodes"]), 1)

    def test_a_held_key_keeps_a_value_that_was_written_here(self):
        self.must("PUT", "kv/lock", b"newer")
        self.source.paths["kv/"] = [dict(Key="lock", Flags=0, Value=b64("old"), Session="s")]
        for held in (True, False):
            self.bring()
            [lock] = self.must("GET", "kv/lock")
            self.assertEqual((lock["Value"], "Session" in lock), (b64("newer"), held))
            self.source.paths["kv/"] = entries(dict(lock="old"))

    def test_a_semaphore_is_held_while_it_has_a_holder_in_consul(self):
        session, flags = str(uuid.uuid4()), 0xe0f69a2baa414de0
        holders = b64(json.dumps(dict(Limit=1, Holders={session: True})))
        self.source.paths["kv/"] = [dict(Key="job/.lock", Flags=flags, Value=holders),
                                    dict(Key="job/" + session, Flags=flags, Session=session)]
        self.assertIn("lock job/.lock: a client holds it", self.bring())
        self.assertEqual(self.must("GET", "kv/job/.lock")[0]["Value"], b64("held in Consul"))
        self.source.paths["kv/"].pop()
        self.bring()
        [left] = self.must("GET", "kv/?recurse")
        self.assertEqual((left["Value"], "Session" in left), (holders, False))

    def test_everything_with_a_dry_run_and_twice(self):
        s = self.source
        s.token("t", s.policy("p", 'key_prefix "\u00ff" { policy = "write" }'))
        s.paths["kv/"] = [dict(Key="a//b ?", Flags=2 ** 64 - 1, Value=b64(b"\xff")),
                          dict(Key="folder/", Flags=0, Value=None),
                          dict(Key="lock", Flags=0, Value=None, Session="s")]
        s.instance("db-7", "192.0.2.7", "db", ("disk", "warning"))
        s.instance("host", "192.0.2.5", "web", ("serfHealth", "passing"), Address="127.0.0.1",
                   Port=s.port)
        s.instance("dead", "192.0.2.6", "web", ("serfHealth", "critical"))
        s.instance("db-7", "192.0.2.7", "proxy", Kind="connect-proxy")
        query = dict(ID=str(uuid.uuid4()), Name="q", Service=dict(Service="db"))
        s.paths["query"] = [query, dict(query, Name="own", Token="hidden-secret")]
        dry = self.report("--dry-run")
        self.assertEqual([c["kind"] for c in dry["changes"]],
                         "role account key key key instance instance query".split())
        self.assertEqual(list(dry["left_out"]),
                         ["instance web on dead", "instance proxy on db-7", "query own"])
        self.assertRegex("\n".join(dry["warnings"]), "lock lock: .*second holder")
        self.assertEqual(self.report(), dict(dry, dry_run=False))
        *keys, lock = self.must("GET", "kv/?recurse")
        self.assertTrue(lock["Session"])
        self.assertEqual([(e["Key"], e["Flags"], e["Value"]) for e in keys],
                         [(e["Key"], e["Flags"], e["Value"]) for e in s.paths["kv/"][:2]])
        [db] = self.must("GET", "query/%s/execute" % query["ID"])["Nodes"]
        self.assertEqual((db["Node"]["Node"], db["Node"]["Meta"], db["Checks"][-1]["Status"]),
                         ("db-7", dict(rack="r1"), "warning"))
        # An agent takes over its instance, and a second run leaves that alone.
        self.assertEqual(request(
            self.node.consul_port, "PUT", "/v1/agent/service/register",
            dict(Name="web", Port=81, Check=dict(TTL="1h")),
            {"X-Consul-Token": self.root, "X-Confman-Node": "host"}).status, 200)
        self.assertIn("0 changed, 3 left out", self.bring())
        [web] = self.must("GET", "health/service/web")
        self.assertEqual((web["Service"]["Port"], [c["Type"] for c in web["Checks"]
                                                   if c["ServiceID"]]), (81, ["ttl"]))
        query["DNS"] = dict(TTL="5s")
        s.paths["kv/"][1]["Flags"] = 1
        self.assertIn("update key folder/\nupdate query q\n", self.bring())

    def test_a_lock_has_no_holder_here_until_it_is_free_in_consul(self):
        def acquires(key):
            return self.must("PUT", "kv/%s?acquire=%s" % (key, session), b"mine")

        s = self.source
        s.paths["session/info/s"] = [dict(Node="db-1")]
        s.paths["kv/"] = [dict(Key=key, Flags=7, Value=b64("db-1"), Session="s")
                          for key in ("both", "deleted", "kept", "released")]
        session = self.must("PUT", "session/create", {})["ID"]
        self.assertTrue(acquires("both"))
        self.assertRegex("\n".join(self.report()["warnings"]),
                         "^lock both has TWO HOLDERS: db-1.*\n"
                         "(lock [a-z]+: db-1 holds it in Consul.*second holder.*\n?){3}$")
        self.assertEqual([acquires(key) for key in ("deleted", "kept", "released")], [False] * 3)
        [kept] = self.must("GET", "kv/kept")
        self.assertEqual((kept["Flags"], kept["Value"]), (7, b64("held in Consul")))
        self.assertEqual(self.report()["changes"], [])
        s.paths["kv/"] = [dict(Key="kept", Flags=7, Value=b64("db-2"), Session="other"),
                          dict(Key="released", Flags=7, Value=None)]
        s.paths["acl/token/self"] = 403
        self.assertIn("lock deleted stays held", self.bring("--dry-run"))
        del s.paths["acl/token/self"]
        self.assertIn("release lock deleted\nrelease lock released\n", self.bring())
        self.assertEqual(self.call("GET", "kv/deleted")[0], 404)
        self.assertEqual([acquires(key) for key in ("deleted", "kept", "released")],
                         [True, False, True])
        self.must("DELETE", "kv/kept")
        self.assertTrue(acquires("kept"))
        s.paths["kv/"] = []
        self.bring()
        self.assertEqual([e["ID"] for e in self.must("GET", "session/list")], [session])

    def test_replace_deletes_the_keys_that_consul_no_longer_has(self):
        s = self.source
        keys = ("app/gone", "app/same", "app/edited", "other")
        s.paths["kv/"] = entries(dict.fromkeys(keys, "v"))
        self.bring()
        for key in ("app/edited", "app/ours"):
            self.must("PUT", "kv/" + key, b"new")
        s.paths["kv/app%2F"] = entries({"app/same": "v"})
        replace = ("--source-prefix", "app/", "--replace")
        self.assertIn("0 changed", self.bring(*replace[:2]))
        self.assertIn("add them to --only", self.bring("--replace", "--only", "acls", status=2))
        paths = s.paths
        # With no paths, the source answers 404 to everything, as under a wrong URL.
        for s.paths in {**paths, "acl/token/self": 403}, {**paths, "acl/token/self": 500}, {}:
            self.assertIn("management token", self.bring(*replace, "--only", "keys", status=1))
        s.paths = paths
        self.assertIn("delete key app/gone\nleft out: key app/edited: it was changed here",
                      self.bring(*replace))
        self.assertEqual(self.must("GET", "kv/app/?keys"), ["app/edited", "app/ours", "app/same"])
        self.bring(*replace, "--overwrite")
        self.assertEqual(self.must("GET", "kv/?keys"), ["app/same", "other"])

    def test_what_will_fail_later_gets_a_warning(self):
        s = self.source
        for name, status, definition in (
                ("own", "passing", dict(HTTP="http://192.0.2.7/")),
                ("far", "passing", dict(HTTP="http://192.0.2.8/")),
                ("named", "passing", dict(TCP="db.test:1")),
                ("local", "passing", dict(TCP="localhost:1")),
                ("script", "passing", dict(ScriptArgs=["x"])),
                ("broken", "passing", dict(TCP="no port"))):
            s.instance("db-7", "192.0.2.7", name, (name, status))
            s.paths["health/service/" + name][0]["Checks"][0]["Definition"] = dict(
                definition, Interval="1h", DeregisterCriticalServiceAfter="1m")
        s.instance("dev", "127.0.0.1", "web", ("serfHealth", "passing"))
        s.instance("ip-192-0-2-1", "192.0.2.2", "moved")
        s.paths["query"] = [dict(ID=str(uuid.uuid4()), Name="q", Service=dict(
            Service="db", Failover=dict(Datacenters=["west"])))]
        s.paths["agent/self"]["Config"]["Datacenter"] = "east"
        report = self.report("--dry-run")
        self.assertEqual(list(report["left_out"]), ["instance moved on ip-192-0-2-1"])
        wanted = ("--datacenter east", "far on.*192.0.2.8 unless --probe-allow",
                  "named on.*db.test unless it resolves", "local on.*192.0.2.7 instead of loopback",
                  "script on.*--check-scripts", "broken on.*cannot read",
                  "web on dev.*--probe-allow has that address$",
                  "web on dev.*127.0.0.1:80 accepts TCP", "node dev.*: web$", 'query q.*"west"')
        self.assertEqual(len(report["warnings"]), len(wanted), report["warnings"])
        for warning, pattern in zip(report["warnings"], wanted):
            self.assertRegex(warning, pattern)
        self.assertIn("warning: instance far on db-7", self.bring("--dry-run"))

    def test_a_template_that_takes_over_a_name_gets_a_warning(self):
        def query(name, near="", **more):
            return dict(ID=str(uuid.uuid4()), Name=name, Service=dict(Service="db", Near=near),
                        **more)
        template = dict(Type="name_prefix_match")
        self.source.paths["query"] = [
            query("Geo-db", "_agent"), query("g", Template=template), query("other", "_agent"),
            query("geo-", Template=template), query("geo-web")]
        warning, = self.report("--dry-run")["warnings"]
        self.assertRegex(warning, 'query Geo-db: .*template "geo-"')

    def test_what_changes_with_the_agent_gets_a_warning(self):
        s = self.source
        for name, status, output in (
                ("open", "passing", "HTTP GET http://192.0.2.7:80/health: 200 OK"),
                ("local", "passing", "TCP connect localhost:80: Success"),
                ("other", "passing", "TCP connect 192.0.2.7:8080: Success"),
                ("slow", "warning", "TCP connect 192.0.2.7:80: Success")):
            s.instance("h", "192.0.2.7", name, ("serfHealth", "passing"), (name, status))
            s.paths["health/service/" + name][0]["Checks"][1]["Output"] = output
        self.assertRegex("\n".join(self.report("--dry-run")["warnings"]),
                         "^instance local on h.*loopback.*\ninstance other on h.*\n"
                         "instance slow on h: its warning ends.*\n"
                         "node h.*register again.*: open, local, other, slow$")

    def test_odd_bytes_are_copied_or_reported(self):
        s = self.source
        keys = ["k", "k\0x", "k\n%00?#", "k/../\x7f"]
        s.paths["kv/"] = [dict(Key=key, Flags=0, Value=b64(key)) for key in keys + ["k\ufffd", ""]]
        s.instance("n", "192.0.2.7", "web", ("serfHealth", "passing"), Address="192.0.2.8\0x")
        s.instance("n", "192.0.2.7", "db", ID="db\0x", Tags=["a\0b"])
        s.paths["catalog/services"]["lost"] = s.paths["health/service/lost"] = []
        s.paths["catalog/services"]["s\0x"] = []
        report = self.report()
        self.assertEqual(list(report["left_out"]), [
            "key k\ufffd", "key ", "instance web on n", "service lost", "service s\\x00x"])
        self.assertIn("k\\x00x", [change["name"] for change in report["changes"]])
        self.assertEqual({e["Key"]: e["Value"] for e in self.must("GET", "kv/?recurse")},
                         {key: b64(key) for key in keys})
        [db] = self.must("GET", "catalog/service/db")
        self.assertEqual((db["ServiceID"], db["ServiceTags"]), ("db\0x", ["a\0b"]))
        self.assertEqual(self.report()["changes"], [])
        as_configs = ("import", "consul", s.url, "--token", self.root)
        self.assertIn("k\\x00x: a name must be", cli(self.node, *as_configs, status=1))
        s.paths["kv/"] = [dict(Key=key, Flags=0, Value=b64("v")) for key in ("k", "k\ufffd")]
        self.assertIn("k\ufffd: is left out", cli(self.node, *as_configs))

    def test_a_token_from_which_consul_hides_data_gets_a_warning(self):
        s = self.source
        management = [dict(ID="00000000-0000-0000-0000-000000000001")]
        s.paths["acl/role/r"] = dict(Policies=management)
        for answer, warns in ((401, False), (403, True),
                              (dict(AccessorID="t", Policies=[dict(ID="p")]), True),
                              (dict(AccessorID="t", Policies=management), False),
                              (dict(AccessorID="t", Roles=[dict(ID="r")]), False)):
            s.paths["acl/token/self"] = answer
            s.paths["kv/"] = [dict(Key="a", Flags=0, Value=b64("v"))]
            for said in (self.bring("--only", "keys"),
                         cli(self.node, "import", "consul", s.url, "--token", self.root)):
                self.assertEqual("warning: Consul has ACLs and hides" in said, warns, said)

    def test_an_agent_beside_a_member_takes_its_instances_over(self):
        s = self.source
        member = self.must("GET", "agent/self")["Config"]["NodeName"]
        s.instance(member, "127.0.0.1", "web", ("serfHealth", "passing"))
        s.token("node", NodeIdentities=[dict(NodeName=member, Datacenter="dc1")])
        said = self.bring()
        self.assertIn("create instance web on %s-agent" % member, said)
        self.assertIn('an agent needs write on the node "%s-agent"' % member, said)
        agent = Agent("127.0.0.1:%d" % self.node.consul_port, member,
                      files={"web.json": {"service": {"name": "web", "port": 81}}})
        self.addCleanup(agent.close)
        agent.args += ["--token-file", agent.write("token", self.root)]
        agent.start()
        self.assertIn("0 changed", self.bring())
        self.assertEqual([e["ServicePort"] for e in self.must("GET", "catalog/service/web")], [81])

    def test_refusals(self):
        self.source.paths["kv/"] = [dict(Key="a", Flags=0, Value=None)]
        self.assertIn("--follow", self.bring("--follow", status=2))
        self.assertIn("--only takes", self.bring("--only", "locks", status=2))
        self.assertIn("needs --to", cli(self.node, "import", "consul", self.source.url,
                                        "--only", "keys", status=2))
        self.assertIn("--listen-consul", cli(
            self.node, "import", "consul", self.source.url, "--token", self.root,
            "--to", self.node.endpoint, status=2))
        del self.source.paths["query"]
        self.assertIn("/v1/query", self.bring(status=1))
        self.assertEqual(self.call("GET", "kv/a")[0], 404)
        self.root = self.add_reader("ann", "confman/")
        self.assertIn("the role root", self.bring("--dry-run", status=1))

    def test_what_holds_in_one_datacenter_is_not_given_to_all_regions(self):
        s = self.source
        everything = s.policy("all", 'key_prefix "" { policy = "write" }')
        s.token("global", everything)
        s.token("local", everything, Local=True)
        s.token("scoped", everything, s.policy("far", "", Datacenters=["dc2"]))
        eu, us = self.enterContext(Federation(eu=1, us=1)).join()
        said = us.cli("import", "consul", s.url, "--to", "127.0.0.1:%d" % us.consul)
        for words in ("for token global", "left out: token local", "left out: token scoped",
                      "authentication is off"):
            self.assertIn(words, said)
        [account] = eu.get("service-accounts")["service_accounts"]
        self.assertEqual((len(account["keys"]), len(account["roles"])), (1, 1))


@confman_only
class TlsTest(unittest.TestCase):
    def test_a_member_with_tls_may_serve_the_consul_api_without_it(self):
        def bring(to, status):
            return cli(node, "import", "consul", source.url, "--cacert", node.cert,
                       "--only", "services", "--to", to, status=status)

        address = "127.0.0.1:%d" % free_port()
        node = Node(tls=True, args=["--listen-consul", "http://" + address])
        self.addCleanup(node.close)
        node.start()
        source = self.enterContext(Consul())
        source.instance("db-7", "192.0.2.7", "db")
        self.assertIn("write --to http://HOST:PORT", bring(address, 3))
        self.assertIn("create instance db on db-7", bring("http://" + address, 0))
