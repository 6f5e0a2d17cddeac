"""Imports a real Consul with ACLs, and sends the same requests with each token to both servers.

    tests/py tests/consul/consul_acl_differ.py [--seed N] [--tokens M]

confman must never allow what Consul refuses. For tokens whose rules can all be expressed, it must
also allow everything that Consul allows. Prepared queries must give the same results.
tests/sink/peers.sh installs Consul; `make conformance` runs this.
"""
import argparse
import collections
import json
import random
import subprocess
import uuid
from urllib.parse import quote

from lib.consul import consul_node
from lib.http_client import Http
from lib.node import confman_bin, free_port, wait_until
from lib.sink_targets import PEERS, SECONDS, Server

MASTER = str(uuid.uuid4())
NAMES = dict(key=["a", "a/", "a/b", "a/b/c", "a/bc", "ab", "b", "\u00ff", "\u00ffx"],
             service=["web", "web-2", "web.x", "webs", "db"], event=["up", "update", "down"],
             query=["geo", "geo-db", "near"], node=["n1", "n2"], session=["n1", "n2"])
QUERIES = [
    dict(Name="geo", Service=dict(Service="web", Tags=["V1", "!old"]), DNS=dict(TTL="9s")),
    dict(Name="near", Service=dict(Service="web", OnlyPassing=True, NodeMeta=dict(rack="n1"),
                                   Failover=dict(NearestN=2, Datacenters=["none"]))),
    dict(Name="geo-", Template=dict(Type="name_prefix_match"),
         Service=dict(Service="${name.suffix}", ServiceMeta=dict(on="n2")))]


class Consul(Server):
    def start(self):
        self.spawn([PEERS + "/consul/bin/consul", "agent", "-dev", "-bind=127.0.0.1",
                    "-log-level=err", "-node=own", "-hcl",
                    'disable_update_check = true primary_datacenter = "dc1" '
                    'acl { enabled = true default_policy = "%s" tokens { master = "%s" } } '
                    "ports { http = %d dns = -1 grpc = -1 serf_wan = -1 serf_lan = %d server = %d }"
                    % (self.args[0], MASTER, self.port, free_port(), free_port())])
        wait_until(self.ready, SECONDS, "Consul has registered itself")

    def ready(self):
        try:
            return (call(self.port, "GET", "acl/policies")[0] == 200 and
                    call(self.port, "GET", "catalog/service/consul")[1])
        except OSError:
            return False


def call(port, method, path, body=None, token=MASTER):
    return Http(port).ask(method, path, body, token=token).outcome


def must(*request):
    status, answer = call(*request)
    assert status == 200, (request[1:3], status, answer)
    return answer


def fill(port):
    for key in NAMES["key"]:
        must(port, "PUT", "kv/%s?flags=18446744073709551615" % quote(key), b"\xff" + key.encode())
    for node, service in ((n, s) for n in NAMES["node"] for s in NAMES["service"]):
        must(port, "PUT", "catalog/register", dict(
            Node=node, Address="10.0.0." + node[1], NodeMeta=dict(rack=node),
            Service=dict(Service=service, Port=80, Meta=dict(on=node),
                         Tags=["v1"] + ["old"] * (node == "n2")),
            Check=dict(Name=service, ServiceID=service, Status="passing")))
    for query in QUERIES:
        must(port, "POST", "query", query)


def add_policy(port, rng, kinds):
    rules = collections.defaultdict(dict)
    for kind in rng.choices(kinds, k=rng.randint(1, 6)):
        name, prefix = rng.choice(NAMES[kind]), rng.random() < .6
        name = name[:rng.randint(0, len(name))] if prefix else name
        rules[kind + "_prefix" * prefix][name] = dict(policy=rng.choice(
            ["read", "write", "write", "deny"] + ["list"] * (kind == "key" and prefix)))
    text = json.dumps(rules) if rng.random() < .5 else "\n".join(
        '%s "%s" { policy = "%s" }' % (kind, name, body["policy"])
        for kind in rules for name, body in rules[kind].items())
    return dict(ID=must(port, "PUT", "acl/policy", dict(
        Name="p%x" % rng.getrandbits(48), Rules=text,
        Datacenters=rng.choice([[], [], [], ["dc1"], ["dc2"]])))["ID"])


def add_tokens(port, rng, count):
    """Returns {secret: whether all its rules can be expressed}."""
    nodes = must(port, "PUT", "acl/policy", dict(
        Name="nodes", Rules='node_prefix "" { policy = "read" }'))
    legacy = must(port, "PUT", "acl/create", dict(
        Type="client", Rules='key "a" { policy = "write" } key "a/b" { policy = "deny" }'))
    tokens = {MASTER: True, legacy["ID"]: True}
    for number in range(count):
        exact = number % 2 == 0
        kinds = ["key", "key", "service", "event", "query", "session"] + ["node"] * (not exact)
        role = must(port, "PUT", "acl/role", dict(
            Name="r%d" % number, Policies=[add_policy(port, rng, kinds)],
            ServiceIdentities=[dict(ServiceName="web")] * (rng.random() < .3)))
        token = must(port, "PUT", "acl/token", dict(
            Policies=[add_policy(port, rng, kinds)] + [dict(ID=nodes["ID"])] * exact,
            Roles=[dict(ID=role["ID"])], Local=rng.random() < .2))
        tokens[token["SecretID"]] = exact
    return tokens


def abilities(port, token):
    """The set of things that a token can see and do. It leaves the keys as they were."""
    def get(path):
        status, answer = call(port, "GET", path, None, token)
        return answer if status == 200 else []

    def does(*request):
        return call(port, *request, token)[0] == 200

    can = {("list", key) for key in get("kv/?keys")}
    for key in NAMES["key"]:
        path = "kv/" + quote(key)
        can |= {("read", key, e["Value"], e["Flags"]) for e in get(path)}
        can |= {("write", key)} if does("PUT", path + "?cas=0", b"") else set()
        # The first operation fails, after all have been authorized.
        tree = [dict(KV=dict(Verb="delete-cas", Key=key, Index=1)),
                dict(KV=dict(Verb="delete-tree", Key=key))]
        if "denied" not in str(call(port, "PUT", "txn", tree, token)[1]):
            can.add(("delete tree", key))
    for name in NAMES["service"]:
        can |= {("instance", name, e["Node"]["Node"]) for e in get("health/service/" + name)
                if e["Service"]["ID"] == name}
        if does("PUT", "agent/service/register", dict(Name=name, ID="new", Check=dict(TTL="1h"))):
            can |= {("register", name, does("PUT", "agent/check/pass/service:new", None),
                     does("PUT", "agent/service/deregister/new", None))}
    can |= {("node", n["Node"]) for n in get("catalog/nodes") if n["Node"] in NAMES["node"]}
    for name in NAMES["node"]:
        node = dict(Node=name, Address="10.0.0." + name[1],
                    NodeMeta=dict(rack=name, change=str(uuid.uuid4())))
        can |= {("write node", name)} if does("PUT", "catalog/register", node) else set()
    can |= {("fire", name) for name in NAMES["event"] if does("PUT", "event/fire/" + name, b"")}
    for name in NAMES["session"]:
        session = dict(Node=name, Checks=[], TTL="1h")
        can |= {("session", name)} if does("PUT", "session/create", session) else set()
        other = must(port, "PUT", "session/create", session)["ID"]
        can |= {("see session", name) for path in ("list", "info/" + other)
                for s in get("session/" + path) or [] if s["ID"] == other}
        if does("PUT", "session/destroy/" + other, None):
            can.add(("destroy session", name))
    for query in must(port, "GET", "query"):
        query = {k: v for k, v in query.items() if not k.endswith("Index")}
        if get("query/" + query["ID"]):
            can.add(("read query", json.dumps(query)))
        if does("PUT", "query/" + query["ID"], query):
            can.add(("write query", query["Name"]))
    for name in NAMES["query"]:
        result = get("query/%s/execute" % name)
        can |= {("execute", name, result["Service"], result["DNS"]["TTL"], result["Failovers"],
                 e["Node"]["Node"]) for e in result["Nodes"]}
    return can


def run(default, rng, count):
    with Consul(default) as consul, consul_node(args=["--bcrypt-cost", "4"]) as node:
        fill(consul.port)
        tokens = add_tokens(consul.port, rng, count)
        wait_until(lambda: all(t["AccessorID"] for t in must(consul.port, "GET", "acl/tokens")), 60,
                   "Consul has given the legacy tokens their accessors")
        for path, body in (("user/add", dict(name="root", password="pw")),
                           ("user/grant", dict(user="root", role="root")), ("enable", {})):
            must(node.port, "POST", "/v3/auth/" + path, body, None)
        command = [confman_bin(), "import", "consul", "http://127.0.0.1:%d" % consul.port,
                   "--source-token", MASTER, "--to", "127.0.0.1:%d" % node.consul_port,
                   "--endpoint", node.endpoint, "--user", "root:pw"]
        dry, real, again = (subprocess.check_output(command + more, text=True)
                            for more in (["--dry-run"], [], []))
        assert dry.replace("dry run: ", "") == real, (dry, real)
        assert again.splitlines()[-1].startswith("0 changed"), again
        assert not any(secret in real for secret in tokens)
        total = 0
        for number, (secret, exact) in enumerate(tokens.items()):
            theirs, ours = abilities(consul.port, secret), abilities(node.consul_port, secret)
            assert ours == theirs if exact else ours <= theirs, (
                default, number, "only confman", ours - theirs, "only Consul", theirs - ours)
            kept = ("register", "session", "see session", "destroy session")
            assert not [a for a in theirs - ours if a[0] in kept], (default, number, theirs - ours)
            total += len(ours)
        print("default %s: %d tokens have %d abilities, and none beyond Consul's"
              % (default, len(tokens), total))


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--tokens", type=int, default=40)
    options = parser.parse_args()
    print("seed", options.seed)
    for policy in ("deny", "allow"):
        run(policy, random.Random(options.seed), options.tokens)
