"""Resolved configs as one document, and below a prefix of Consul's KV, at one member and at
several."""
import base64
import concurrent.futures
import json
import os
import re
import subprocess
import tempfile
import unittest

import pytest
import yaml

from lib.cluster import Cluster
from lib.consul import consul_node
from lib.fleet import ask
from lib.node import confman_only, free_port, wait_until
from lib.seal import make_key
from lib.sink_targets import Web, cli, private_file
from lib.web import curl

SECONDS = 60
TEXTS = ["no", "1e3", "0x10", "null", "", " a ", "a\nb=c", "#x: [y", "it's \"$HOME\" `id` \\n",
         "é\u2028\x85😀"]
ROOT = ("-u", "root:pw")


# Resolved configs as one document, and below a prefix of Consul's KV.


def start_node(*args):
    node = consul_node(args=["--consul-config-prefix", "configs", *args])
    node.audit = os.path.join(node.folder, "audit.log")
    node.args += ["--seal-key-file", make_key(node.folder), "--audit-log", node.audit]
    return node.start()


@confman_only
class Case(unittest.TestCase):
    user = None

    def setUp(self):
        self.app = self._testMethodName
        self.pool = self.enterContext(concurrent.futures.ThreadPoolExecutor())

    def call(self, method, path, body=None):
        status, answer, _ = ask(self.node.endpoint, method, path, body, user=self.user)
        self.assertLess(status, 300, answer)
        return answer

    def path(self, key, environment):
        """A key that starts with - is outside the test's prefix."""
        return f"/v1/config/{self.app}{'' if key[0] == '-' else '/'}{key}?environment={environment}"

    def put(self, key, value, environment="default"):
        self.call("PUT", self.path(key, environment), {"value": value})

    def delete(self, key, environment="default"):
        self.call("DELETE", self.path(key, environment))

    def rotate(self, password):
        self.call("PUT", "/v1/secrets/" + self.app, {"data": {"password": password}})
        return "${secret:secret/%s#password}" % self.app

    def document(self, query="", *args):
        return curl(f"{self.node.url}/v1/document?prefix={self.app}&{query}", *args,
                    seconds=2 * SECONDS)

    def kv(self, path, *args, body=None):
        return curl(f"{self.node.consul}kv/configs/{path}", *args, body=body, seconds=2 * SECONDS)

    def metric(self, name):
        text = curl(self.node.url + "/metrics").body.decode()
        return int(re.search(rf"\nconfman_{name} (\d+)", text)[1])

    def park(self, request, *args):
        """Returns the future of a request once it waits at the server."""
        waiting = self.metric("config_polls_waiting")
        future = self.pool.submit(request, *args)
        wait_until(lambda: future.done() or self.metric("config_polls_waiting") > waiting, SECONDS,
                   "the request waits")
        self.assertFalse(future.done() and future.result())
        return future

    def poll(self, last, query="", *args):
        return self.park(self.document, query + "&wait_ms=60000", "-H",
                         "If-None-Match: " + last.headers["etag"], *args)

    def block(self, last, path, *args):
        return self.park(self.kv, f"{path}&wait=60s&index={last.headers['x-consul-index']}", *args)

    def assert_refused(self, answer, status, *words):
        self.assertEqual(answer.status, status, answer)
        for word in words:
            self.assertIn(word, answer.body.decode())


class SharedServerTest(Case):
    @classmethod
    def setUpClass(cls):
        cls.node = start_node()
        cls.addClassCleanup(cls.node.close)

    def test_long_field_names_are_valid_yaml(self):
        fields = {"k" * 1024: 1, "k" * 1025: {"a": 1}, "é" * 1023: [1], "\x85" * 200: "x"}
        self.put("a", [fields])
        for path in (f"/v1/document?prefix={self.app}/&format=yaml",
                     f"/v1/export?prefix={self.app}/&format=yaml",
                     f"/spring/{self.app}-default.yml"):
            self.assertEqual(yaml.safe_load(curl(self.node.url + path).body)["a"], [fields], path)

    def test_deep_values_are_valid_yaml(self):
        value = {"yes": ["no", "a, b", "\x7f\u2028", 1e-05, {}, None, "$x"]}
        for _ in range(20):
            value = {"k": [value]}
        self.put("a", value)
        for path in (f"/v1/document?prefix={self.app}/&format=yaml",
                     f"/v1/export?prefix={self.app}/&format=yaml"):
            self.assertEqual(yaml.safe_load(curl(self.node.url + path).body), {"a": value}, path)

    def test_nesting(self):
        self.assertEqual(self.document().json, {})
        self.assertEqual(yaml.safe_load(self.document("format=yaml").body), {})
        self.call("PUT", "/v1/environments/" + self.app, {"parent": "default"})
        self.put("-host", "parent")
        self.put("-host", "child", self.app)
        self.put("db", {"host": "x", "pool": 1, "tls": {"on": True}, "ports": [1, {"n": None}]})
        self.put("db-old", 2**63)
        self.put("db/host", "${%s-host}" % self.app)
        self.put("db/pool/max", 5, self.app)
        self.put("db/tls/ca", "$${ca}")
        nested = {"db": {"host": "child", "pool": {"max": 5}, "tls": {"on": True, "ca": "${ca}"},
                         "ports": [1, {"n": None}]}, "db-old": 2**63}
        query = f"environment={self.app}&format="
        self.assertEqual(self.document(query + "json").json, nested)
        self.assertEqual(yaml.safe_load(self.document(query + "yaml").body), nested)
        self.assertEqual(self.document(query + "properties").body.decode().split(), [
            "db.host=child", "db.pool.max=5", "db.tls.on=true", "db.tls.ca=${ca}", "db.ports[0]=1",
            "db.ports[1].n=", f"db-old={2**63}"])
        self.assertIn(b"\nDB_POOL_MAX=5\n", self.document(query + "env").body)
        for form in "json", "yaml", "properties", "env":
            self.assertEqual(self.kv(f"{self.app}:{form}/{self.app}?raw").body,
                             self.document(query + form).body)

    def test_command(self):
        self.call("PUT", "/v1/environments/" + self.app, {"parent": "default"})
        self.put("db/port", 5432)
        self.put("db/password", self.rotate("é x"), self.app)
        command = ("config", "document", self.app, "-e", self.app)
        self.assertEqual(json.loads(cli(self.node, *command)),
                         {"db": {"password": "é x", "port": 5432}})
        for form in "yaml", "properties", "env":
            self.assertEqual(cli(self.node, *command, "--format", form),
                             self.document(f"environment={self.app}&format={form}").body.decode())
        self.assertIn("must be json, yaml", cli(self.node, *command, "--format", "xml", status=1))
        cli(self.node, *command, "--format", "env", "--output", "json", status=2)
        self.put("db", 1)
        self.assertIn(f"{self.app}/db is not a JSON object", cli(self.node, *command, status=1))

    def test_text_stays_text(self):
        for i, text in enumerate(TEXTS):
            self.put(f"v{i}", text)
        values = {f"v{i}": text for i, text in enumerate(TEXTS)}
        script = self.document("format=env").body + b"printf '%s\\0'" + b"".join(
            b' "$V%d"' % i for i in range(len(TEXTS)))
        shown = subprocess.run(["sh"], input=script, capture_output=True, check=True).stdout
        self.assertEqual(shown.decode().split("\0")[:-1], TEXTS)
        self.put("names", {text: text for text in TEXTS})
        values["names"] = {text: text for text in TEXTS}
        self.assertEqual(self.document().json, values)
        self.assertEqual(yaml.safe_load(self.document("format=yaml").body), values)
        lines = self.document("format=properties").body.decode("ascii").split("\n")
        for line in (r"names.\ a\ =\ a ", r"names.a\u000ab\=c=a\u000ab=c", r"v7=\#x: [y",
                     r"""v8=it's "$HOME" `id` \\n""", r"v9=\u00e9\u2028\u0085\ud83d\ude00"):
            self.assertIn(line, lines)

    def test_numbers_stay_numbers(self):
        self.put("rate", 1e-05)
        self.put("list", [1e+30, {"n": -1.5e-07}, 2, 0.5, True])
        query = f"?prefix={self.app}/&format=yaml"
        for path in "/v1/document" + query, "/v1/export" + query, f"/spring/{self.app}-default.yml":
            self.assertEqual(yaml.safe_load(curl(self.node.url + path).body), self.document().json)
        before = self.document().body
        imported = curl(self.node.url + "/v1/import" + query, "-X", "POST",
                        "-H", "Content-Type: application/yaml",
                        body=curl(self.node.url + "/v1/export" + query).body)
        self.assertEqual((imported.status, self.document().body), (200, before), imported)

    def test_collisions_name_both_configs(self):
        self.put("a.b", 1)
        self.call("PUT", self.path("a/b", "default") + "&force=true", {"value": 2})
        self.assertEqual(self.document().json, {"a": {"b": 2}, "a.b": 1})
        for form in "properties", "env":
            self.assert_refused(self.document("format=" + form), 409, "/a.b ", "/a/b ")
        self.delete("a/b")
        self.put("a", {"b": 3})
        self.assert_refused(self.document("format=properties"), 409, "/a.b ", "/a ")
        self.put("a.b/c", 4)
        self.assert_refused(self.document(), 409, "/a.b ", "/a.b/c ")
        self.assert_refused(self.kv("default:yaml/" + self.app), 409, "/a.b ", "/a.b/c ")

    def test_binary_values(self):
        key = base64.b64encode(f"confman/config/default/{self.app}/raw".encode()).decode()
        self.call("POST", "/v3/kv/put", {"key": key, "value": "/w=="})
        self.assertEqual(self.document().json, {"raw": {"$bytes": "/w=="}})
        self.assertEqual(self.kv(f"default/{self.app}/raw?raw").body, b"\xff")
        for form in "properties", "env":
            self.assert_refused(self.document("format=" + form), 409, "/raw is not text")

    def test_bad_requests(self):
        for query in ("format=toml", "environment=a/b", "wait_ms=600001", "revision=1",
                      "wait_ms=1&consistency=home", "consistency=some"):
            self.assert_refused(self.document(query), 400)
        for path in "?recurse", "?keys", "default:toml/app", "a%20b/key":
            self.assert_refused(self.kv(path), 400, "ENVIRONMENT")
        self.put("-gone", 1)
        self.put("a", "${%s-gone}" % self.app)
        self.call("DELETE", self.path("-gone", "default") + "&force=true")
        for answer in self.document(), self.kv(f"default/{self.app}/?recurse"):
            self.assert_refused(answer, 422, self.app + "/a ")

    def test_long_poll(self):
        query = "environment=" + self.app
        self.node.add_environments(self.app)
        self.put("-host", "one")
        self.put("url", "${%s-host}" % self.app)
        last = self.document(query)
        tag = "If-None-Match: \"other\", W/" + last.headers["etag"]
        self.assertEqual(self.document(query, "-H", tag).status, 304)
        self.assertEqual(self.document(query + "&wait_ms=20", "-H", tag).status, 304)
        self.assertEqual(self.document(query + "&format=yaml", "-H", tag).status, 200)
        for change, expected in (
                (lambda: self.call("PUT", "/v1/environments/" + self.app, {"parent": "default"}),
                 {"url": "one"}),
                (lambda: self.put("-host", "two"), {"url": "two"}),
                (lambda: self.put("-host", "three", self.app), {"url": "three"}),
                (lambda: (self.put("-host", "hidden"), self.delete("url")), {})):
            future = self.poll(last, query)
            reads = self.metric("push_resolved_reads_total")
            self.put("-unrelated", reads)
            self.assertEqual(self.metric("push_resolved_reads_total"), reads)
            change()
            last = future.result()
            self.assertEqual(last.json, expected)

    def test_secrets(self):
        self.put("plain", 1)
        self.assertEqual(self.document().headers["cache-control"], "no-cache")
        self.put("password", self.rotate("same"))
        self.put("indirect", ["${%s/password}" % self.app])
        first = self.document()
        self.assertEqual(first.json, {"plain": 1, "password": "same", "indirect": ["same"]})
        unchanged = self.document("", "-H", "If-None-Match: " + first.headers["etag"])
        self.assertEqual((unchanged.status, unchanged.headers["cache-control"],
                          first.headers["cache-control"]), (304, "no-store", "no-store"))
        future = self.poll(first)
        self.rotate("same")  # the tag does not show whether two versions are equal
        self.assertEqual(future.result().json, first.json)
        self.assertNotEqual(future.result().headers["etag"], first.headers["etag"])
        reads = self.metric("secrets_read_total")
        self.assertEqual(self.kv(f"default/{self.app}/?keys").json,
                         [f"configs/default/{self.app}/plain"])
        self.assertEqual(self.kv(f"default/{self.app}/indirect").status, 404)
        self.assertEqual(self.kv(f"default:json/{self.app}/?raw").json, {"plain": 1})
        self.assertEqual(self.metric("secrets_read_total"), reads)

    def test_rollout_waves(self):
        self.put("a", "old")
        who = {tier: ("-H", f"X-Confman-Client: {self.app}; instance={tier}; tier={tier}")
               for tier in ("canary", "rest")}
        polls = {tier: self.poll(self.document("", *who[tier]), "", *who[tier]) for tier in who}
        rollout = "/v1/rollouts/%d" % self.call("POST", "/v1/rollouts", {
            "changes": [{"key": self.app + "/a", "value": "new"}],
            "waves": [{"where": {"tier": "canary"}}]})["id"]
        self.assertEqual(polls["canary"].result().json, {"a": "new"})
        self.assertEqual(self.kv(f"default/{self.app}/a?raw").body, b"old")
        wait_until(lambda: "canary" in json.dumps(self.call("GET", rollout + "/clients")), SECONDS,
                   "the rollout lists the client")
        back = self.poll(polls["canary"].result(), "", *who["canary"])
        self.call("POST", rollout + ":abort")
        self.assertEqual(back.result().json, {"a": "old"})
        self.put("b", 1)
        self.assertEqual(polls["rest"].result().json, {"a": "old", "b": 1})

    def test_consul_blocking_queries(self):
        self.call("PUT", "/v1/environments/" + self.app, {"parent": "default"})
        self.put("-host", "one")
        self.put("db/url", "${%s-host}" % self.app)
        folder = f"{self.app}/{self.app}/"
        self.assertEqual(self.kv(folder + "?keys&separator=/").json, [f"configs/{folder}db/"])
        paths = folder + "db/url?", folder + "?recurse", f"{self.app}:json/{self.app}?"
        last = [self.kv(path) for path in paths]
        self.assertEqual([(e["Key"], e["Value"]) for e in last[1].json],
                         [(f"configs/{folder}db/url", "b25l")])
        for change in (lambda: self.put("-host", "two"),
                       lambda: self.put("db/url", "own", self.app),
                       lambda: self.delete("db/url", self.app), lambda: self.delete("db/url")):
            self.put("-unrelated", last[0].headers["x-consul-index"])
            futures = [self.block(answer, path) for answer, path in zip(last, paths)]
            change()
            for i, path in enumerate(paths):
                old, last[i] = int(last[i].headers["x-consul-index"]), futures[i].result()
                self.assertGreater(int(last[i].headers["x-consul-index"]), old)
                # A client that was not waiting gets the same at once.
                self.assertEqual(self.kv(f"{path}&index={old}").body, last[i].body)
        self.assertEqual([answer.status for answer in last], [404, 404, 200])
        index = last[1].headers["x-consul-index"]
        for query in f"&index={index}&wait=10ms", "&index=99999999&stale":
            self.assertEqual(self.kv(paths[1] + query).headers["x-consul-index"], index)

    def test_large_consul_responses(self):
        text, tree = "é" * 250000, f"{self.node.consul}kv/{self.app}/"
        self.put("k", text)
        entry = self.kv("default:json/" + self.app).json[0]
        self.assertEqual(json.loads(base64.b64decode(entry["Value"])), {"k": text})
        for i in range(9):
            curl(f"{tree}{i}?flags={i}", "-X", "PUT", body=text.encode())
        entries = [curl(f"{tree}{i}").json[0] for i in range(9)]
        for query in "?recurse", "?recurse&pretty":
            answer = curl(tree + query)
            self.assertEqual(answer.json, entries)
            self.assertIn("x-consul-index", answer.headers)

    def test_consul_writes_are_refused(self):
        session = curl(self.node.consul + "session/create", "-X", "PUT").json["ID"]
        for method, query in ("PUT", ""), ("PUT", "?acquire=" + session), ("DELETE", "?recurse"):
            self.assert_refused(self.kv("default/a" + query, "-X", method), 403, "config set")
        for verb in "set", "get", "delete-tree":
            ops = [{"KV": {"Verb": "set", "Key": "configs2/a"}},
                   {"KV": {"Verb": verb, "Key": "configs/default/a"}}]
            self.assert_refused(curl(self.node.consul + "txn", "-X", "PUT",
                                     body=json.dumps(ops).encode()), 403, "transaction")
        self.assertEqual(curl(self.node.consul + "kv/configs2/a").status, 404)
        self.assertIs(curl(self.node.consul + "kv/configs2/a", "-X", "PUT").json, True)


class Vault(Web):
    password = "first"

    def answer(self, request, body):
        return 200, dict(data=dict(data=dict(password=self.password), metadata=dict(version=1)))


@pytest.mark.check
class OwnServerTest(Case):
    def test_permissions_and_audit(self):
        self.node = start_node()
        self.addCleanup(self.node.close)
        self.put("-host", "db")
        self.put("url", "${%s-host}" % self.app)
        self.put("password", self.rotate("first"))
        own, secret = "confman/config/default/" + self.app, "confman/secret/secret/" + self.app
        for words in ("user add root:pw", "user grant-role root root", "user add app:pw",
                      "role add app", "user grant-role app app",
                      f"role grant-permission app read {own}/ --prefix",
                      f"role grant-permission app read {own}-host",
                      f"role grant-permission app read {secret}", "auth enable"):
            cli(self.node, *words.split())
        self.user, app, tree = "root", ("-u", "app:pw"), f"default/{self.app}/?recurse"
        for answer in self.kv(tree), self.kv("default:json", *app), self.kv("default/x?keys", *app):
            self.assert_refused(answer, 403)
        self.assert_refused(self.kv("default/x", *app), 403)
        self.put("-hidden", "h")
        self.put("-hidden-reference", "${%s-hidden}" % self.app)
        self.assertEqual([entry["Key"] for entry in self.kv("default/?recurse", *app).json],
                         [f"configs/default/{self.app}{key}" for key in ("-host", "/url")])
        self.assert_refused(self.document(), 401)
        document = self.poll(self.document("", *app), "", *app)
        keys = self.block(self.kv(tree, *app), tree, *app)
        cli(self.node, "--user", "root:pw", "role", "revoke-permission", "app", secret)
        self.assert_refused(document.result(), 403, "/password ")
        cli(self.node, "--user", "root:pw", "role", "revoke-permission", "app", own + "-host")
        self.assert_refused(keys.result(), 403, "/url ")
        self.assert_refused(self.kv(f"default/{self.app}/url", *app), 403, "/url ")
        waiting = self.poll(self.document("", "-u", "root:pw"), "", "-u", "root:pw")
        self.poll(self.document("", "-u", "root:pw"), "", "-u", "root:pw",
                  "--http2-prior-knowledge")
        self.node.stop()
        self.assert_refused(waiting.result(), 503)
        with open(self.node.audit, encoding="utf-8") as f:
            reads = [line for line in f if "a reference in a config" in line and '"app"' in line]
        self.assertEqual(["denied" in line for line in reads], [False, True], reads)

    def test_an_external_vault(self):
        vault = self.enterContext(Vault())
        token = private_file(vault.folder, "token", "token")
        self.node = start_node("--reference-vault-address", vault.url,
                               "--reference-vault-token-file", token,
                               "--reference-vault-cache-s", "1")
        self.addCleanup(self.node.close)
        self.put("password", "${vault:secret/data/app#password}")
        first = self.document()
        self.assertEqual((first.json, first.headers["cache-control"]),
                         ({"password": "first"}, "no-store"))
        self.assertEqual(self.kv(f"default/{self.app}/password").status, 404)
        future = self.poll(first)
        vault.password = "second"
        self.assertEqual(future.result().json, {"password": "second"})


@pytest.mark.cluster
@confman_only
@pytest.mark.soak
class MembersTest(unittest.TestCase):
    """Documents and Consul's view of configs agree across the members of a cluster."""

    def test_a_client_moves_between_members(self):
        key = make_key(self.enterContext(tempfile.TemporaryDirectory()))
        cluster = Cluster(3, args=["--seal-key-file", key, "--consul-config-prefix", "configs"])
        members = list(cluster.members.values())
        for m in members:
            m.consul = f"127.0.0.1:{free_port()}"
            m.args += ["--listen-consul", m.consul]
        self.enterContext(cluster)
        pool = self.enterContext(concurrent.futures.ThreadPoolExecutor())
        leader, follower = cluster.leader(), cluster.followers()[0]
        for words in "user add root:pw", "user grant-role root root", "auth enable":
            cli(leader, *words.split())

        def write(method, path, body=None):
            self.assertLess(ask(leader.endpoint, method, "/v1/" + path, body, user="root")[0], 300)

        def document(m, query="", *args):
            return curl(f"{m.url}/v1/document?prefix=app&{query}", *ROOT, *args, seconds=90)

        def index(m, query=""):
            answer = curl(f"http://{m.consul}/v1/kv/configs/default/app/?recurse{query}", *ROOT)
            return int(answer.headers["x-consul-index"])

        write("PUT", "secrets/db", {"data": {"password": "first"}})
        write("PUT", "config/app/password", {"value": "${secret:secret/db#password}"})
        write("PUT", "config/app/gone", {"value": 1})
        before = index(follower)
        write("DELETE", "config/app/gone")
        write("PUT", "config/other", {"value": 1})
        self.assertEqual({index(m) for m in members}, {before + 1})
        tag, = {document(m).headers["etag"] for m in members}
        poll = pool.submit(document, follower, "wait_ms=60000", "-H", "If-None-Match: " + tag)
        wait_until(lambda: follower.metrics()["confman_config_polls_waiting"], 60, "it waits")
        write("PUT", "secrets/db", {"data": {"password": "second"}})
        self.assertEqual(poll.result().json, {"password": "second"})

        cli(leader, "--user", "root:pw", "compact", str(before + 2))
        follower.stop()
        follower.start()
        follower.wait_ready()
        self.assertEqual({index(m) for m in members}, {before + 1})
        for m in members:
            if m is not follower:
                m.kill()
        self.assertEqual(index(follower, "&stale"), before + 1)
        self.assertGreaterEqual(document(follower).status, 500)  # no secret without a quorum
