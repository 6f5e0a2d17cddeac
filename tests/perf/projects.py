"""The CPU time of a team's daily work, at a usual size and at ten times that size.

    tests/py tests/perf/projects.py [--rounds R] [--only WORK,...]

The two sizes take turns on two servers, and each figure is the median of R rounds. A ratio of 10 is
linear, and higher ratios than 12 are marked. No peer has these features, so the last column shows
the nearest way to do the same work, at the usual size. CONFMAN_BIN and VAULT_BIN name the programs.
"""
import argparse
import contextlib
import functools
import os
import resource
import shutil
import statistics
import subprocess

from lib.cpu import cpu_ms
from lib.http_client import b64
from lib.node import Node
from lib.pipelined import pipelined
from lib.projects import enable_auth
from lib.vault_servers import VAULT, Vault

PROJECTS, MEMBERS, RESOLVED, PROMOTED, RECORDS = 30, 20, 200, 5000, 10000
RATIO_MAX, ETCD_TXN_MAX = 12, 128


def send(node, requests):
    for at in range(0, len(requests), 100):
        answers = pipelined(node, *requests[at:at + 100])
        assert all(status < 300 for status, _ in answers), answers


def cpu_ms_each(node, requests):
    return cpu_ms(node, lambda: send(node, requests)) / len(requests)


def bearer(token):
    return {"Authorization": "Bearer " + token}


class Site:
    """A server with `scale` times the usual number of projects. Each work adds its own data."""

    def __init__(self, stack, scale):
        self.scale, self.turn = scale, 0
        node = self.node = Node()
        self.log = os.path.join(node.folder, "audit.log")
        node.args += ["--audit-log", self.log, "--auth-token-ttl", "3600"]
        stack.enter_context(node)
        self.names = ["team-%d" % i for i in range(PROJECTS * scale)]
        self.keys = {name: self.add_project(name) for name in self.names}
        owner = self.names[0] + "-0"
        node.rest.post("users/%s?action=password" % owner, dict(password="pw"))
        self.root = enable_auth(node)
        self.owner = self.root.login(owner)

    def add_project(self, name):
        """Returns the key of its application."""
        path, users = "/v1/projects/" + name, ["%s-%d" % (name, i) for i in range(MEMBERS)]
        send(self.node,
             [("PUT", "/v1/users/" + user, dict(roles=[])) for user in users]
             + [("PUT", path, dict(owner=users[0])),
                ("PUT", "/v1/config/%s/workers?environment=default" % name, dict(value=8)),
                ("PUT", path, dict(review=["prod"]))]
             + [("POST", path + "/members", dict(user=user, role="developer"))
                for user in users[1:]])
        return self.node.rest.post(path + "/keys", dict(environment="prod"))["key"]

    def load(self, prefix, environment, values):
        self.root.post("import?format=json&prefix=%s/&environment=%s" % (prefix, environment),
                       values)

    def read(self):
        """Every application reads an inherited config."""
        names = self.names * (6000 // len(self.names))
        return cpu_ms_each(self.node, [("GET", "/v1/config/%s/workers?environment=prod" % name, {},
                                        bearer(self.keys[name])) for name in sorted(names)])

    def add_member(self):
        path = "/v1/projects/%s/members" % self.names[0]
        users = ["%s-%d" % (name, i) for name in self.names[1:11] for i in range(MEMBERS)]
        used = cpu_ms_each(self.node, [
            ("POST", path, dict(user=user, role="viewer"), bearer(self.owner)) for user in users])
        send(self.node, [("DELETE", path + "?user=" + user, {}, bearer(self.owner))
                         for user in users])
        return used

    @functools.cached_property
    def application(self):
        """Its configs are inherited, and each has a reference to one that prod overrides."""
        self.root.put("projects/shop", {})
        self.root.set_config("shop/host", "localhost", "default")
        self.root.set_config("shop/host", "db", "prod")
        self.load("shop", "default", {"k%d" % i: "${shop/host}/%d" % i
                                      for i in range(1, RESOLVED * self.scale)})
        key = self.root.post("projects/shop/keys", dict(environment="prod"))["key"]
        return self.root.using(token=key)

    def resolved(self):
        """An application reads all its configs after a change, so that no cache helps."""
        application, self.turn = self.application, self.turn + 1
        self.root.set_config("shop/host", "db%d" % self.turn, "prod")

        def work():
            items, token = [], ""
            while not items or token:
                page = application.get("config?prefix=shop/&environment=prod&resolve=true"
                                       "&page_size=1000" + (token and "&page_token=" + token))
                items, token = items + page["items"], page.get("next_page_token")
            assert len(items) == RESOLVED * self.scale
            assert items[1]["value"] == "db%d/1" % self.turn, items[1]
        return cpu_ms(self.node, work)

    def promote(self):
        """Every config differs between staging and prod."""
        count, self.turn = PROMOTED * self.scale, self.turn + 1
        self.root.put("projects/big", {})
        self.load("big", "staging", {"k%d" % i: self.turn for i in range(count)})

        def work():
            done = self.root.post("promote", {"from": "staging", "to": "prod", "project": "big",
                                              "configs": ["big/"]})
            assert done["changed"] == count, done
        return cpu_ms(self.node, work)

    def who_can(self):
        def work():
            found = self.root.get("who-can?verb=read&kind=config&environment=prod"
                                  "&resource=team-1/workers")
            assert len(found["subjects"]) > MEMBERS, found
        return cpu_ms(self.node, work)

    @functools.cached_property
    def since(self):
        """Writes the records to search, and returns the time of the first, which alone matches."""
        headers = bearer(self.root.login("root"))
        self.root.set_config("team-2/rare", 1, "dev")
        send(self.node, [("PUT", "/v1/config/team-2/k%d?environment=dev" % (i % 1000),
                          dict(value=i), headers) for i in range(1, RECORDS * self.scale)])
        first, = self.root.get("audit?prefix=team-2/rare&brief=true&page_size=10")["items"]
        return first["time"]

    def audit(self):
        path = "audit?prefix=team-2/rare&brief=true&page_size=10&since=" + self.since

        def work():
            assert len(self.root.get(path)["items"]) == 1
        return cpu_ms(self.node, work)


class Peers:
    """Each method returns a function that measures one round, or None if the peer is missing."""

    def __init__(self, stack, site):
        self.stack, self.site = stack, site

    def etcd(self, count):
        """Returns a server with `count` keys, and functions that read them and write others."""
        node = self.stack.enter_context(Node(kind="etcd"))

        def write(prefix, values):
            puts = [dict(request_put=dict(key=b64("%s/k%d" % (prefix, i)), value=value))
                    for i, value in enumerate(values)]
            for at in range(0, len(puts), ETCD_TXN_MAX):
                node.rest.post("/v3/kv/txn", dict(success=puts[at:at + ETCD_TXN_MAX]))

        def read():
            found = node.rest.post("/v3/kv/range", dict(key=b64("a/"), range_end=b64("a0")))
            return [item["value"] for item in found["kvs"]]
        write("a", [b64("db/%d" % i) for i in range(count)])
        return node, read, write

    def resolved(self):
        """etcd: a range of plain keys, as JSON"""
        node, read, _ = self.etcd(RESOLVED)
        return lambda: cpu_ms(node, read)

    def promote(self):
        """etcd: a range, and transactions that copy it, as JSON"""
        node, read, write = self.etcd(PROMOTED)
        return lambda: cpu_ms(node, lambda: write("b", read()))

    def who_can(self):
        """Vault: the capabilities of one token for each user"""
        if not os.path.exists(VAULT):
            return None
        vault = self.stack.enter_context(contextlib.closing(Vault()))
        for name in self.site.names:
            vault.write("sys/policy/" + name,
                        policy='path "secret/data/%s/*" { capabilities = ["read"] }' % name)
            for _ in range(MEMBERS):
                vault.write("auth/token/create", policies=[name])

        def work():
            for accessor in vault.read("auth/token/accessors?list=true")["keys"]:
                vault.write("sys/capabilities-accessor", accessor=accessor,
                            paths=["secret/data/team-1/workers"])
        return lambda: cpu_ms(vault, work)

    def audit(self):
        """jq on the same records"""
        since = self.site.since
        with open(self.site.log, "rb") as f:
            records = b"".join(f.readlines()[-RECORDS:])

        def measure():
            before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            found = subprocess.check_output(["jq", "-c", 'select(.object == "team-2/rare")'],
                                            input=records)
            assert since.encode() in found
            return (sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before) * 1000
        return measure if shutil.which("jq") else None


# What is ten times as large for each work. The first two must not depend on it at all.
WORKS = dict(read=(PROJECTS, "projects"), add_member=(PROJECTS, "projects"),
             who_can=(PROJECTS * MEMBERS, "users"), resolved=(RESOLVED, "configs"),
             audit=(RECORDS, "records"), promote=(PROMOTED, "configs"))


def compare(name, sites, rounds):
    with contextlib.ExitStack() as stack:
        prepare = getattr(Peers(stack, sites[0]), name, None)
        peer = prepare and prepare()
        turns = [getattr(site, name) for site in sites] + ([peer] if peer else [])
        few, many, *other = map(statistics.median,
                                zip(*([turn() for turn in turns] for _ in range(rounds))))
    print("%-10s %6d %-8s %9.3f %9.3f %6.1f%s %s" % (
        name, *WORKS[name], few, many, many / few, "!" if many / few > RATIO_MAX else " ",
        "%.1f ms, %s" % (other[0], prepare.__doc__) if prepare and other else ""), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--only", default=",".join(WORKS))
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        sites = [Site(stack, scale) for scale in (1, 10)]
        print("%-10s %6s %-8s %9s %9s %6s  peer" % ("", "N", "", "ms at N", "at 10 N", "ratio"))
        for name in options.only.split(","):
            compare(name, sites, options.rounds)


if __name__ == "__main__":
    main()
