"""confman import from other systems. Apollo and Nacos are mocks of their documented answers;
tests/sink/real_peers.py reads a real Consul, and compares with Spring Cloud Config's server."""
import json
import subprocess
import unittest
import urllib.parse

import pytest

from lib.consul import consul_node
from lib.node import confman_bin, confman_only, wait_until
from lib.sink_targets import SECONDS, Postgres, Redis, Web, ask, cli, put
from lib.spring_repository import REPOSITORY, configs, properties, write_repository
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

    def test_consul(self):
        url = "http://127.0.0.1:%d/" % self.node.consul_port
        for key, value in (("app/", b""), ("app/a", b"1"), ("app/empty", b""), ("other", b"2")):
            curl(url + "v1/kv/" + key, "-X", "PUT", body=value)
        self.bring("consul", url, "--source-prefix", "app/", "--environment", "prod")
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
        for source.version, name, count in ((1, "dev", 202), (3, "prod", 2)):
            source.ids = Nacos.ids[-count:]
            said = self.bring("nacos", source.url + "/nacos", "--source-user", "ann:p&",
                              "--source-namespace", name, "--environment", name,
                              "--until-caught-up")
            self.assertIn("secret put %s/G/cipher-db" % name, said)
            found = configs(self.node, name)
            self.assertEqual((len(found), found["G/c200.yaml"]), (count, name))
        args = ("nacos", source.url + "/nacos", "--source-user", "ann:p&", "--source-namespace=n")
        source.ids = ["cipher-a:b"]
        self.assertIn("secret put default/G/cipher-a_b", self.bring(*args))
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
        self.assertIn("secret put default/shop/key", self.bring("spring", folder))
        write_repository(folder, {"a.yml": "a: 1\n---\nspring: {profiles: '!prod'}"})
        self.assertIn("a.yml: document 2: conditions", self.bring("spring", folder, status=1))
