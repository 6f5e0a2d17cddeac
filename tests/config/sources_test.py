"""`confman import` from other systems, and the options with which it and `mirror` reach them.

Apollo and Nacos are mocks of their documented answers."""
import json
import os
import re
import socket
import ssl
import subprocess
import unittest
import urllib.parse

import pytest

from lib.consul import consul_node
from lib.node import (Node, ServerTest, confman_bin, confman_only, free_port, make_certificate,
                      wait_until)
from lib.seal import write_private
from lib.sink_targets import SECONDS, Postgres, Redis, Web, ask, cli, put
from lib.spring_repository import REPOSITORY, configs, properties, write_repository
from lib.verbs import Fixture
from lib.web import curl


class Apollo(Web):
    def answer(self, request, body):
        at = "envs/PRO/apps/shop/clusters/%s/namespaces"
        latest = at + "/%s/releases/latest"
        namespaces = [dict(namespaceName=name, format=form, items=[dict(key="k", value="draft")])
                      for name, form in (("application", "properties"), ("FX.db", "properties"),
                                         ("a.yml", "yml"))]
        answers = {
            "apps": [dict(appId="shop")], at % "default": namespaces, at % "SH": namespaces,
            "apps/shop/envclusters": [dict(env="PRO", clusters=["default", "SH"])],
            latest % ("default", "application"): dict(configurations={"a.b": "1", "c": "2"}),
            latest % ("default", "a.yml"): dict(configurations=dict(content="x: 1")),
            latest % ("SH", "application"): dict(configurations={"a.b": "3"}),
            latest % ("SH", "FX.db"): dict(configurations=dict(url="u"))}
        status = 200 if request.headers["authorization"] == "token" else 401
        return status, answers.get(request.path[len("/openapi/v1/"):])


class Nacos(Web):
    version = 1
    ids = ["c%d.yaml" % i for i in range(201)] + ["cipher-db"]

    def answer(self, request, body):
        path, _, query = request.path.partition("?")
        query = dict(urllib.parse.parse_qsl(query))
        if not path.startswith("/nacos/v%d/" % self.version):
            return 410, {}
        if body == b"username=ann&password=p%26":
            return 200, dict(accessToken="t")
        if request.headers["authorization"] != "Bearer t":
            return 403, {}
        if path.endswith("/config"):
            return 200, dict(data=dict(content=query["namespaceId"]))
        size = int(query["pageSize"])
        more = dict(group="G", content=query["tenant"]) if "tenant" in query else {"groupName": "G"}
        page = dict(totalCount=len(self.ids), pageItems=[
            dict(dataId=i, **more) for i in self.ids[(int(query["pageNo"]) - 1) * size:][:size]])
        return 200, page if self.version == 1 else dict(data=page)


@confman_only
class SourceTest(unittest.TestCase):
    """confman import from other systems. Apollo and Nacos are mocks of their documented answers;
    tests/sink/real_peers.py reads a real Consul, and compares with Spring Cloud Config's server."""

    def setUp(self):
        self.node = self.enterContext(consul_node())

    def bring(self, *words, status=0):
        return cli(self.node, "import", *words, status=status)

    @pytest.mark.check
    def test_postgres(self):
        source = self.enterContext(Postgres("-F"))
        source.sql("""
            CREATE TABLE configurations (key, environment, version, value, value_type) AS VALUES
                ('a', 'prod', 2, '1.50', 'NUMBER'), ('a', 'prod', 1, 'old', 'string'),
                ('b', 'dev', 1, '{"${k}": "$${v}"}', 'json'), ('z', 'not valid', 1, '', NULL);
            CREATE TABLE feature_flags (flag_name, environment, version, enabled, percentage,
                target_users) AS VALUES ('f', 'prod', 1, true, 0, '{ann}'::text[])""")
        self.assertIn("not valid", self.bring("postgres", source.url, status=1))
        source.sql("DELETE FROM configurations WHERE key = 'z'")
        self.assertIn("would be changed: 1", self.bring("postgres", source.url, "--dry-run"))
        self.assertEqual(configs(self.node, "prod"), {})
        self.assertIn("caught up", self.bring("postgres", source.url, "--until-caught-up"))
        self.assertEqual(configs(self.node, "prod"), dict(a=1.5))
        self.assertEqual(configs(self.node, "dev"), dict(b={"${k}": "$${v}"}))
        for user in ("ann", "bob"):
            answer = ask(self.node, "/v1/flags/f:evaluate?environment=prod",
                         dict(context=dict(targetingKey=user)))
            self.assertEqual(answer["value"], user == "ann")
        source.sql("DELETE FROM configurations WHERE key = 'b'")
        self.bring("postgres", source.url, "--until-caught-up")
        self.assertEqual(configs(self.node, "dev"), {})
        self.bring("postgres", source.url, "--source-query", "SELECT 'q', 7", "--below", "x/")
        self.assertEqual(configs(self.node), {"x/q": "7"})
        flag = dict(enabled=True, target_users=["a\0b"])
        source.sql("ALTER TABLE feature_flags ADD definition json; "
                   "UPDATE feature_flags SET definition = %s; "
                   "INSERT INTO configurations VALUES ('nul', 'dev', 1, %s, 'json')",
                   json.dumps(flag), json.dumps(["a\0b"]))
        self.bring("postgres", source.url)
        self.assertEqual(configs(self.node, "dev"), dict(nul=["a\0b"]))
        self.assertIn(json.dumps("a\0b"),
                      json.dumps(ask(self.node, "/v1/flags/f?environment=prod")))

    @pytest.mark.check
    def test_redis_until_cut_over(self):
        source = self.enterContext(Redis())
        source.client.mset({"a*:text": "${x}", "a*:bytes": b"\xff",
                            "config:k:l:prod": '{"value": [1]}', "config:version:k:l:prod": 1})
        source.client.hset("a*:hash", "field", "")
        source.client.rpush("ab:list", 1)
        self.assertIn("ab:list", self.bring("redis", source.url, status=1))
        lookalikes = dict(a={"$bytes": "YQ=="}, b={"$json": {"$bytes": "!"}})
        for key, value in lookalikes.items():
            source.client.set(f"config:{key}:dev", json.dumps(dict(value=value)))
        self.bring("redis", source.url, "--format", "cache")
        self.assertEqual(configs(self.node, "dev"), lookalikes)
        self.assertEqual(configs(self.node, "prod"), {"k:l": [1]})
        words = ("redis", source.url, "--source-prefix", "a*:", "--below", "app/")
        put(self.node, "app/ours", 1)
        self.assertIn("--overwrite", self.bring(*words, "--follow", status=1))
        wanted = {"app/text": "${x}", "app/bytes": "/w==", "app/hash/field": ""}
        with subprocess.Popen([confman_bin(), "import", *words, "--follow", "--overwrite",
                               "--endpoint", self.node.endpoint], stdout=subprocess.DEVNULL,
                              stderr=subprocess.DEVNULL) as follower:
            try:
                wait_until(lambda: configs(self.node) == wanted, SECONDS, "the first pass")
                source.client.delete("a*:bytes")
                wait_until(lambda: len(configs(self.node)) == 2, SECONDS, "the deletion")
            finally:
                follower.kill()
        source.client.delete("a*:hash")
        self.bring(*words, "--until-caught-up")
        source.client.flushall()
        self.assertIn("nothing to import", self.bring(*words, "--until-caught-up", status=1))
        self.assertEqual(configs(self.node), {"app/text": "${x}"})

    def test_a_second_import_keeps_what_was_changed_here(self):
        def bring(value, *words, names="abcd", status=0):
            files = {"shop.properties": "".join("%s=%s\n" % (name, value) for name in names)}
            return self.bring("spring", write_repository(self.node.folder + "/repo", files),
                              *words, status=status)

        bring("one", "--until-caught-up", "--change-log", "first")
        put(self.node, "shop/a", "newer")
        put(self.node, "shop/ours", "mine")
        cli(self.node, "config", "delete", "shop/b", "--yes")
        said = bring("two")
        self.assertIn("left out: shop/a in default was written here", said)
        self.assertIn("left out: shop/b in default was deleted here", said)
        wanted = {"shop/a": "newer", "shop/c": "two", "shop/d": "two", "shop/ours": "mine"}
        self.assertEqual(configs(self.node), wanted)
        bring("two", "--replace", "--below", "", names="abc")
        self.assertNotIn("shop/d", configs(self.node))
        self.assertIn("3 configs differ", bring("two", "--until-caught-up", status=1))
        self.assertEqual(configs(self.node), wanted)
        bring("two", "--until-caught-up", "--overwrite")
        self.assertEqual(configs(self.node), {"shop/" + name: "two" for name in "abcd"})

    def test_an_import_in_several_transactions_is_recognized_too(self):
        for value in ("one", "two"):
            files = {"shop.properties": "".join("k%d=%s\n" % (i, value) for i in range(400))}
            self.bring("spring", write_repository(self.node.folder + "/repo", files),
                       "--below", "x/", "--until-caught-up")

    def test_only_a_wiped_source_needs_confirmation(self):
        def catch_up(numbers, *words, status=0):
            files = {"shop.properties": "".join("k%d=1\n" % i for i in numbers)}
            return self.bring("spring", write_repository(self.node.folder + "/repo", files),
                              "--until-caught-up", *words, status=status)

        catch_up(range(8))
        self.assertIn("no longer has 7 of 8 values", catch_up([0]))
        catch_up(range(4))
        catch_up(range(4, 8))  # Every key is renamed.
        for words in (), ("--overwrite",):
            self.assertIn("lacks 4 of 4 values", catch_up([9], *words, status=1))
        self.assertEqual(len(configs(self.node)), 4)
        catch_up([9], "--confirm")
        self.assertEqual(configs(self.node), {"shop/k9": "1"})

    def test_environments_are_created_only_by_an_import_that_passes(self):
        def environments():
            return {e["name"] for e in ask(self.node, "/v1/environments")["items"]} - {"default"}

        apollo = self.enterContext(Apollo())
        files = {"shop-dev.properties": "".join("k%d=1\n" % i for i in range(400)),
                 "shop-prod.properties": "a=1", "shop.properties": "a=0"}
        imports = (("spring", write_repository(self.node.folder + "/repo", files),
                    "--source-profiles", "dev,prod"),
                   ("apollo", apollo.url, "--source-token", "token"))
        for words in imports:
            self.assertIn("would be", self.bring(*words, "--dry-run"))
        self.node.rest.put("schemas/shop/", dict(type="boolean"))
        for words in imports:
            self.assertIn("schema", self.bring(*words, status=1))
        self.assertEqual(environments(), set())
        self.node.rest.delete("schemas/shop/")
        self.bring(*imports[0], "--environment", "prod")
        self.assertEqual(environments(), {"prod"})
        for words in imports:
            self.bring(*words, "--until-caught-up")
        self.assertEqual(environments(), {"dev", "prod", "pro", "pro.sh"})
        self.assertEqual(ask(self.node, "/v1/environments/dev")["parent"], "default")

    def test_consul(self):
        url = "http://127.0.0.1:%d/" % self.node.consul_port
        for key, value in (("app/", b""), ("app/a", b"1"), ("app/empty", b""), ("other", b"2")):
            curl(url + "v1/kv/" + key, "-X", "PUT", body=value)
        words = "consul", url, "--source-prefix", "app/", "--environment", "prod"
        self.assertIn("there is no environment prod", self.bring(*words, status=1))
        self.node.add_environments("prod")
        self.bring(*words)
        self.assertEqual(configs(self.node, "prod"), {"app/a": "1", "app/empty": ""})
        self.assertIn("does not support --nested", self.bring("consul", url, "--nested", status=2))

    def test_apollo(self):
        source = self.enterContext(Apollo())
        self.assertIn("credentials", self.bring("apollo", source.url, status=1))
        self.bring("apollo", source.url, "--source-token", "token")
        self.assertEqual(configs(self.node, "pro"),
                         {"shop/a.b": "1", "shop/c": "2", "shop/a.yml": "x: 1"})
        self.assertEqual(configs(self.node, "pro.sh"),
                         {"shop/a.b": "3", "shop/FX.db/url": "u", "shop/a.yml": "x: 1"})

    def test_nacos(self):
        source = self.enterContext(Nacos())
        self.node.add_environments("dev", "prod")
        for source.version, name, count in ((1, "dev", 202), (3, "prod", 2)):
            source.ids = Nacos.ids[-count:]
            said = self.bring("nacos", source.url + "/nacos", "--source-user", "ann:p&",
                              "--source-namespace", name, "--environment", name,
                              "--until-caught-up", "--force")
            self.assertIn("secret put %s/G/cipher-db" % name, said)
            found = configs(self.node, name)
            self.assertEqual((len(found), found["G/c200.yaml"]), (count, name))
        args = ("nacos", source.url + "/nacos", "--source-user", "ann:p&", "--source-namespace=n")
        source.ids = ["cipher-a:b"]
        self.assertIn("secret put default/G/cipher-a_b", self.bring(*args, status=1))
        self.bring(*args, "--force")
        for source.ids in (["cipher-a:b", "cipher-a_b"], ["cipher-ä", "cipher-ö"]):
            self.assertIn("would share a secret", self.bring(*args, status=1))

    def test_spring(self):
        folder = write_repository(self.node.folder + "/repo", REPOSITORY, encoding="utf-8-sig",
                                  newline="\r\n")
        self.bring("spring", folder)
        base = {"log.level": "DEBUG", "only": "shared", "hosts[0]": "a", "hosts[1].b": 2,
                "url": "http://${host:here}/", "none": "", "port": "2", "cors[/**]": "all"}
        for profile, more in (("default", {}), ("test", {"hosts[0]": "c", "hosts[1].b": 3}),
                              ("prod", {"log.level": "WARN", "a b:c": "grü😀n und\t", "bare": "",
                                        "cors[/api]": "x"})):
            self.assertEqual(properties(self.node.url + "/spring/order-service/" + profile),
                             base | more)
        write_repository(folder + "/shop", {"application.yml": "key: '{cipher}AB'"})
        self.assertIn("secret put default/shop/key", self.bring("spring", folder, status=1))
        self.bring("spring", folder, "--force")
        write_repository(folder, {"a.yml": "a: 1\n---\nspring: {profiles: '!prod'}"})
        self.assertIn("a.yml: document 2: conditions", self.bring("spring", folder, status=1))


class NodeForCertificates(Node):
    """Accepts only clients that show its own certificate."""

    def __init__(self):
        super().__init__(tls=True)
        self.args += ["--trusted-ca-file", self.cert]

    def cli(self, *words):
        return subprocess.run([confman_bin(), *words, "--endpoint", self.endpoint, "--cacert",
                               self.cert, "--cert", self.cert, "--key", self.key],
                              capture_output=True, text=True, timeout=SECONDS, check=False)

    def ready(self):
        return self.cli("status").returncode == 0


class RefusingWeb(Web):
    """Serves HTTPS, and records each request before it refuses it."""

    def __init__(self, cert, key):
        super().__init__()
        self.requests = []
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(cert, key)

    def start(self):
        super().start()
        accept = self.process.get_request

        def accept_tls():
            connection, address = accept()
            return self.context.wrap_socket(connection, server_side=True), address
        self.process.get_request = accept_tls

    def answer(self, request, body):
        self.requests.append(str(request.headers) + body.decode())
        return 403, {}


@confman_only
@pytest.mark.check
class SourceOptions(unittest.TestCase):
    """The options with which `mirror` and `import` reach their source: each of them is needed."""

    @classmethod
    def setUpClass(cls):
        cls.fixture = Fixture(cls.enterClassContext(Node()))
        cls.cert, cls.key = make_certificate(cls.fixture.folder)
        cls.password = os.path.join(cls.fixture.folder, "source-password")
        write_private(cls.password, "hunter2")

    def attempt(self, *words):
        return self.fixture.run(words, start_new_session=True)  # no terminal to prompt on

    def test_mirror_and_import_etcd(self):
        source = self.enterContext(NodeForCertificates())
        for line in ("put k v", "user add root:hunter2", "user grant-role root root",
                     "service-account set copy --roles root", "service-account key add copy"):
            key = source.cli(*line.split()).stdout.strip()
        source.cli("auth", "enable").check_returncode()
        ca, cert, private = (["--source-cacert", source.cert], ["--source-cert", source.cert],
                             ["--source-key", source.key])
        user, password = ["--source-user", "root"], ["--source-password-file", self.password]
        needed = [ca, cert, private, user, password]
        others = [["--source-insecure-skip-tls-verify"], cert, private, ["--source-token", key]]
        cases = [(needed, True), (others, True)]
        cases += [([x for x in needed if x is not missing], False) for missing in needed]
        for i, (options, works) in enumerate(cases):
            for verb in (["mirror", source.endpoint, "--until-caught-up"],
                         ["import", "etcd", "--from-endpoint", source.endpoint,
                          "--data-dir", "imported%d" % i]):
                with self.subTest(verb[0], options=options):
                    done = self.attempt(*verb, *sum(options, []))
                    self.assertEqual(done.returncode == 0, works, done)
        self.assertEqual(self.fixture.output("get k"), "k\nv\n")

    def test_consul_apollo_and_nacos(self):
        source = self.enterContext(RefusingWeb(self.cert, self.key))
        for kind, more in ("consul", []), ("apollo", []), ("nacos", ["--source-user", "ann"]):
            with self.subTest(kind):
                source.requests.clear()
                words = ["import", kind, "https://127.0.0.1:%d" % source.port, *more,
                         "--source-password-file", self.password]
                self.assertIn("certificate", self.attempt(*words).stderr)
                self.assertEqual(source.requests, [])
                self.assertIn("403", self.attempt(*words, "--source-cacert", self.cert).stderr)
                self.assertIn("hunter2", source.requests[0])

    def test_redis(self):
        port = free_port()
        source = self.enterContext(Redis("--tls-port", str(port), "--tls-cert-file", self.cert,
                                         "--tls-key-file", self.key, "--tls-auth-clients", "no"))
        source.client.set("from-redis", "1")
        source.client.config_set("requirepass", "hunter2")
        words = ["import", "redis", "rediss://127.0.0.1:%d" % port]
        ca, password = ["--source-cacert", self.cert], ["--source-password-file", self.password]
        self.assertNotEqual(self.attempt(*words, *ca).returncode, 0)
        self.assertNotEqual(self.attempt(*words, *password).returncode, 0)
        self.attempt(*words, *ca, *password).check_returncode()
        self.assertEqual(json.loads(self.fixture.output("export --json")), {"from-redis": "1"})

    def test_postgres(self):
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        listener.settimeout(SECONDS)
        url = "postgres://ann@127.0.0.1:%d/db?sslmode=disable" % listener.getsockname()[1]
        with subprocess.Popen([confman_bin(), "import", "postgres", url, "--source-password-file",
                               self.password, "--endpoint", self.fixture.node.endpoint],
                              stderr=subprocess.DEVNULL), \
                listener.accept()[0] as connection, connection.makefile("rb") as stream:
            stream.read(int.from_bytes(stream.read(4), "big") - 4)
            connection.sendall(b"R\0\0\0\x08\0\0\0\x03")  # AuthenticationCleartextPassword
            self.assertEqual(stream.read(13), b"p\0\0\0\x0chunter2\0")


class Portal(Web):
    """The first request hits a rate limit. The token has no role for the application "hr"."""
    clusters = {"shop": ["default", "SH"], "web": ["default"], "pay": ["default", "sh"],
                "hr": ["default"]}
    authorized = ["shop", "web", "pay"]
    limited = True
    reads_of_web = 0

    def answer(self, request, body):
        path = request.path[len("/openapi/v1/"):]
        if self.limited:
            self.limited = False
            return 429, {}
        if path in ("apps", "apps/authorized"):
            return 200, [dict(appId=app)
                         for app in (self.clusters if path == "apps" else self.authorized)]
        app = re.search(r"apps/(\w+)", path)[1]
        if path.endswith("envclusters"):
            return 200, [dict(env="PRO", clusters=self.clusters[app])]
        if path.endswith("namespaces"):
            return 200, [dict(namespaceName=name, format="properties")
                         for name in ("application", "db")]
        cluster, namespace = re.search(r"clusters/(\w+)/namespaces/(\w+)", path).groups()
        self.reads_of_web += app == "web"
        return 403 if app == "hr" else 200, dict(configurations={namespace + ".in": cluster})


@confman_only
class ApolloTest(ServerTest):
    """`confman import apollo` against a mock of the portal's Open API."""

    def test_import(self):
        portal = self.enterContext(Portal())
        words = ("import", "apollo", portal.url, "--source-token", "t")
        said = cli(self.node, *words)
        self.assertIn("hr: is left out", said)
        self.assertEqual(configs(self.node, "pro.sh"), {
            "shop/application.in": "SH", "shop/db/db.in": "SH",
            "pay/application.in": "sh", "pay/db/db.in": "sh",
            "web/application.in": "default", "web/db/db.in": "default"})
        self.assertEqual(portal.reads_of_web, 2, "one for each namespace")
        names = re.search(r"spring.cloud.config.name=(shop\S+)", said)[1]
        self.assertEqual(properties("%s/spring/%s/pro.sh" % (self.node.url, names))["db.in"], "SH")
        self.assertIn("hr: the token is not authorized",
                      cli(self.node, *words, "--replace", status=1))
        portal.authorized = list(portal.clusters)
        self.assertIn("HTTP 403", cli(self.node, *words, status=1))
