"""References, imports and sinks against programs that peers.sh installs, and Redis Cluster;
`make conformance` calls it."""
import os
import signal
import sys
import unittest
import urllib.request

import hvac
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

from lib.node import Node, free_port, wait_until
from lib.sink_case import SinkCase, values
from lib.sink_targets import (PEERS, SECONDS, Kafka, Postgres, Receiver, Redis, Runner, Server, ask,
                              cli, files_with, private_file, put)
from lib.spring_repository import REPOSITORY, configs, properties, write_repository
from lib.web import curl

sys.path.append(PEERS + "/webhooks")
from standardwebhooks import Webhook


class Peer(Server):
    """Its arguments: a path that answers when it is ready, then its command, with PORT in it."""

    def start(self):
        self.url = "http://127.0.0.1:%d" % self.port
        self.spawn([word.replace("PORT", str(self.port)) for word in self.args[1:]])
        wait_until(self.ready, 2 * SECONDS, "it is ready")

    def ready(self):
        with open(self.folder + "/output") as f:
            assert self.process.poll() is None, f.read()[-3000:]
        try:
            return urllib.request.urlopen(self.url + self.args[0], timeout=SECONDS).read()
        except OSError:
            return False


class VaultTest(unittest.TestCase):
    def test_kv_and_leases(self):
        server = self.enterContext(Peer(
            "/v1/sys/health", PEERS + "/vault/bin/vault", "server", "-dev", "-dev-no-store-token",
            "-dev-root-token-id=root", "-dev-listen-address=127.0.0.1:PORT"))
        database = self.enterContext(Postgres("-F"))
        vault = hvac.Client(server.url, "root")
        wait_until(vault.is_authenticated, SECONDS, "the root token exists")
        vault.sys.enable_secrets_engine("database")
        vault.sys.enable_secrets_engine("kv", path="old")
        vault.write("old/app", key="one")
        vault.write("database/config/db", plugin_name="postgresql-database-plugin",
                    allowed_roles="*", connection_url=database.url + "?sslmode=disable")
        vault.write("database/roles/app", db_name="db", default_ttl="9s", max_ttl="20s",
                    creation_statements="""CREATE ROLE "{{name}}" PASSWORD '{{password}}'""")
        vault.write("secret/data/app", data=dict(key="two"))
        vault.sys.create_or_update_policy("app", 'path "*" { capabilities = ["read"] }')
        token = vault.write("auth/token/create", policies=["app"], period="12s")["auth"]
        node = self.enterContext(Node(args=[
            "--reference-vault-address", server.url, "--reference-vault-cache-s", "1",
            "--reference-vault-token-file",
            private_file(server.folder, "token", token["client_token"])]))
        put(node, "kv", "${vault:old/app#key} ${vault:secret/data/app#key}")
        put(node, "db", "${vault:database/creds/app}", type="json")
        first = configs(node)
        self.assertEqual(first["kv"], "one two")
        self.assertTrue(database.sql("SELECT 1 FROM pg_roles WHERE rolname = %s",
                                     first["db"]["username"]))
        (lease,) = vault.list("sys/leases/lookup/database/creds/app/")["data"]["keys"]
        wait_until(lambda: vault.sys.read_lease("database/creds/app/" + lease)["data"]
                   ["last_renewal"], SECONDS, "the lease is renewed")
        self.assertEqual(configs(node), first)
        vault.write("secret/data/app", data=dict(key="three"))
        wait_until(lambda: configs(node)["db"] != first["db"], SECONDS, "new credentials")
        self.assertEqual(configs(node)["kv"], "one three")      # after the token's first period
        self.assertEqual(node.stop(), 0)
        self.assertEqual(files_with(node.folder, first["db"]["username"]), [])


class ImportTest(unittest.TestCase):
    def test_consul(self):
        with Node() as node, Peer(
                "/v1/catalog/nodes?consistent", PEERS + "/consul/bin/consul", "agent", "-dev",
                "-bind=127.0.0.1", "-hcl", "disable_update_check = true ports { http = PORT "
                "dns = -1 grpc = -1 serf_wan = -1 serf_lan = %d server = %d }"
                % (free_port(), free_port())) as consul:
            for key, value in (("a%20b/", b""), ("a%20b/x", b"${y}"), ("a%20b/e", b""),
                               ("a%20b/raw", b"\xff"), ("c", b"1")):
                curl(consul.url + "/v1/kv/" + key, "-X", "PUT", body=value)
            cli(node, "import", "consul", consul.url, "--source-prefix", "a b/",
                "--until-caught-up")
            self.assertEqual(configs(node), {"a b/x": "${y}", "a b/e": "", "a b/raw": "/w=="})

    def test_spring_serves_the_same(self):
        node = self.enterContext(Node())
        folder = write_repository(node.folder + "/repo", REPOSITORY)
        cli(node, "import", "spring", folder)
        with Peer("/a/default", "java", "-XX:TieredStopAtLevel=1", "-cp", PEERS + "/config/*",
                  "org.springframework.cloud.config.server.ConfigServerApplication",
                  "--spring.config.name=none", "--spring.profiles.active=native",
                  "--server.address=127.0.0.1", "--server.port=PORT",
                  "--spring.cloud.config.server.native.search-locations=file:%s/" % folder) as real:
            for path in ("/order-service/default", "/order-service/prod", "/order-service/test",
                         "/other/prod"):
                theirs = properties(real.url + path)
                theirs.pop("spring.config.activate.on-profile", None)
                self.assertEqual(properties(node.url + "/spring" + path), theirs, path)


class Verified(Receiver):
    def signed(self, headers, body):
        return Webhook(self.secret).verify(body, dict(headers))


class SinkTest(SinkCase):
    def test_kafka(self):
        self.target = self.enterContext(Kafka())
        self.story()
        self.assertIn("another sink", self.sync(name="two", status=1))
        large = os.urandom(700000).hex()
        put(self.node, "large", large)
        self.sync()
        self.arrives("large", large)

    def test_kafka_topic_is_recreated(self):
        self.target = self.enterContext(Kafka())
        admin = AdminClient({"bootstrap.servers": "127.0.0.1:%d" % self.target.port})
        put(self.node, "a", 1)
        self.assertIn("missing", self.verify(status=1))
        self.assertNotIn("changes", admin.list_topics(timeout=SECONDS).topics)
        with Runner(self.node, "one", self.target, "--set", "check_s=0") as runner:
            wait_until(lambda: "running" in runner.output(), SECONDS, "it runs")
            runner.process.send_signal(signal.SIGSTOP)
            admin.delete_topics(["changes"])["changes"].result(SECONDS)
            admin.create_topics([NewTopic("changes", 6)])["changes"].result(SECONDS)
            runner.process.send_signal(signal.SIGCONT)
            self.arrives("a", 1)
            self.verify()
            runner.stop()
        for value in (2, 3):
            ask(self.node, "/v1/txn", dict(changes=[dict(key=k, value=value) for k in "abcdefgh"]))
            self.sync()
            self.verify()
            more = NewPartitions("changes", 5 + value)
            admin.create_partitions([more])["changes"].result(SECONDS)

    def test_standard_webhooks(self):
        self.target = self.enterContext(Verified())
        self.story()

    def test_redis_cluster(self):
        buses = free_port(), free_port()
        self.target, owner = [self.enterContext(Redis("--cluster-enabled", "yes", "--cluster-port",
                                                      str(bus))) for bus in buses]
        owner.client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        owner.client.execute_command("CLUSTER", "MEET", "127.0.0.1", self.target.port, buses[0])
        for one in (owner, self.target):
            wait_until(lambda: one.client.cluster("info")["cluster_state"] == "ok", SECONDS, "ok")
        ask(self.node, "/v1/txn", dict(changes=[dict(key=k, value=1) for k in "ab"]))
        self.assertIn("hash tag", self.sync(status=1))
        self.sync("--set", "key_prefix={c}")
        self.assertEqual(values(owner), dict(a=1, b=1))
