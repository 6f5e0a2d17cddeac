"""What clients get of resolved configs: in subscriptions, when a reference is broken, on lagging
members, in a second region, and after a restore."""
import asyncio
import base64
import concurrent.futures
import json
import os
import re
import shutil
import subprocess
import threading
import unittest

import grpc
import pytest
import websockets

from lib.backups import confman, save
from lib.cluster import Cluster
from lib.events import Events, read_until
from lib.fleet import ask
from lib.grpc_client import Service
from lib.libconfman import OK, Driver
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.regions import Federation
from lib.rest import Rest
from lib.sdk import Relay
from lib.seal import sealed_node
from lib.sink_targets import Web, cli, private_file
from lib.upgrade import at_version_32, upgrade
from lib.web import curl

SECONDS = 60
# Name of the application: its broken value.
BROKEN = {
    "no-secret": "${secret:secret/team/absent#value}",
    "no-field": "${secret:secret/team/db#absent}",
    "no-config": "${absent}",
    "not-allowed": "${env:HOME}",
    "indirect": "${no-secret/broken}",
    "behind-another": "${absent}:${secret:secret/team/db#password}",
    "cycle": "${cycle/broken}",
    "indirect-behind-another": "${absent}:${password}",
    "indirect-before-another": "${password}:${absent}",
    "indirect-behind-cycle": "${cycle/broken}:${password}",
}
WITHOUT_SECRET = ("no-config", "cycle")
WAIT = "&wait_ms=600000"


# A subscription with resolve always has what a resolved list returns.


class Subscriber:
    """A resolved subscription as server-sent events, and the state that its views add up to."""

    def __init__(self, test, query, who=None, user=None, **headers):
        self.test, self.query, self.who, self.user = test, query, who, user
        if who:
            headers["X-Confman-Client"] = who
        if user:
            headers["Authorization"] = "Basic " + base64.b64encode(user.encode() + b":pw").decode()
        self.events = Events(test.node.port, "/v1/subscribe?resolve=true&" + query, headers)
        test.addCleanup(self.events.close)
        self.welcome = self.next("welcome")
        self.configs, self.revision = None, 0

    def next(self, kind):
        event = self.events.next()
        while event.get("event") in (None, "progress", "subscribed"):
            event = self.events.next()
        self.test.assertEqual(event["event"], kind, event)
        return json.loads(event["data"])

    def view(self):
        """Returns the next view's values by the last part of their keys; None if deleted."""
        view = self.next("view")
        self.test.assertEqual(view["full"], self.configs is None)
        self.configs = dict(self.configs or {}, **{c["key"]: c for c in view["configs"]})
        self.configs = {key: c for key, c in self.configs.items() if not c.get("deleted")}
        self.revision = view["revision"]
        return {c["key"].rpartition("/")[2]: c.get("value") for c in view["configs"]}

    def expect(self, **values):
        self.test.assertEqual(self.view(), values)
        listed = ask(self.test.node.endpoint, "GET", "/v1/config?resolve=true&" +
                     re.sub("&runs=.*", "", self.query), user=self.user)[1]["items"]
        self.test.assertEqual(self.configs, {c["key"]: c for c in listed})

    def ack(self, **more):
        status = ask(self.test.node.endpoint, "POST", "/v1/subscribe/" + self.welcome["stream"],
                     dict(type="ack", revision=self.revision, **more), user=self.user)[0]
        self.test.assertEqual(status, 204)


@confman_only
class Case(unittest.TestCase):
    user = None

    def setUp(self):
        self.id_ = self._testMethodName
        self.prefix = "prefix=%s/" % self.id_

    def call(self, method, path, body=None):
        status, answer, _ = ask(self.node.endpoint, method, path, body, user=self.user)
        self.assertLess(status, 300, answer)
        return answer

    def put(self, key, value, environment="default"):
        """A key that starts with - is outside the test's prefix."""
        path = self.id_ + (key if key[0] == "-" else "/" + key)
        self.call("PUT", "/v1/config/%s?environment=%s" % (path, environment), {"value": value})

    def rotate(self, password):
        self.call("PUT", "/v1/secrets/" + self.id_, {"data": {"password": password}})
        return "${secret:secret/%s#password}" % self.id_

    def metric(self, name):
        text = curl(self.node.url + "/metrics").body.decode()
        return int(re.search(r"\nconfman_push_resolved_%s (\d+)" % name, text)[1])

    def states(self):
        clients = self.call("GET", "/v1/deliveries?" + self.prefix)["clients"]
        return [(s["state"], s.get("old_secret", False))
                for c in clients if c["connected"] for s in c["subscriptions"]]

    def copy(self, flags=0):
        driver = Driver(self.node.endpoint, DRIVER_RESOLVE="1")
        self.addCleanup(driver.close)
        cache = os.path.join(self.node.folder, self.id_)
        self.assertEqual(driver.ask("copy", "default", self.id_ + "/", flags, cache),
                         "CONFMAN_OK CONFMAN_OK")
        return driver

    def await_copy(self, driver, key, text):
        wait_until(lambda: text in driver.ask("cget", self.id_ + "/" + key), SECONDS, text)
        wait_until(lambda: set(self.states()) == {("running", False)}, SECONDS,
                   "it is acknowledged")


class ViewTest(Case):
    @classmethod
    def setUpClass(cls):
        cls.node = sealed_node(args=["--watch-queue-bytes", "4096",
                                     "--websocket-ping-interval-ms", "2000"])
        cls.addClassCleanup(cls.node.close)
        cls.node.start()

    def test_an_unknown_environment_is_refused(self):
        def subscribe(environment):
            return Subscriber(self, self.prefix + "&environment=" + environment)
        self.call("PUT", "/v1/environments/declared", {})
        self.node.etcd.put("confman/config/implicit/elsewhere", "1")
        for environment in "default", "declared", "implicit":
            self.assertNotIn("warning", subscribe(environment).next("view"))
        self.assertIn("there is no environment implici;",
                      subscribe("implici").next("error")["detail"])

    def test_inheritance_and_references(self):
        env, other = self.id_, self.id_ + "2"
        self.call("PUT", "/v1/environments/" + env, {"parent": "default"})
        self.call("PUT", "/v1/environments/" + other, {})
        self.put("-host", "db1")
        self.put("-port", 1, other)
        self.put("url", "${%s-host}:${%s:%s-port}" % (self.id_, other, self.id_))
        s = Subscriber(self, self.prefix + "&environment=" + env, **{"Last-Event-ID": "1"})
        self.assertTrue(s.welcome["resolve"])
        s.expect(url="db1:1")
        self.put("-host", "db2")
        s.expect(url="db2:1")
        self.put("-host", "db3", env)
        s.expect(url="db3:1")
        self.put("-host", "hidden")
        self.put("-port", 2, other)
        s.expect(url="db3:2")
        self.call("POST", "/v1/txn", {"changes": [
            {"key": self.id_ + "/" + key, "value": 1} for key in "ab"]})
        s.expect(a=1, b=1)
        self.put("a", 2, env)
        s.expect(a=2)
        self.call("DELETE", "/v1/config/%s-port?force=true&environment=%s" % (self.id_, other))
        s.view()
        self.assertIn("is no config", s.configs[self.id_ + "/url"]["unresolved"])
        self.put("-port", 3, other)
        s.expect(url="db3:3")
        self.call("PUT", "/v1/environments/" + env, {"parent": other})
        s.expect(b=None, url=None)

    def test_every_small_change_of_a_short_value_arrives(self):
        self.put("ratio", 100)
        s = Subscriber(self, "prefix=%s/" % self.id_)
        s.expect(ratio=100)
        for value in range(101, 141):
            self.put("ratio", value)
            s.expect(ratio=value)

    def test_one_key(self):
        s = Subscriber(self, "key=%s/a" % self.id_)
        self.assertEqual(s.view(), {})
        self.put("ab", 1)
        self.put("a", ["${%s/ab}" % self.id_])
        self.assertEqual(s.view(), {"a": [1]})

    def test_secrets_and_deliveries(self):
        self.put("password", self.rotate("first"))
        s = Subscriber(self, self.prefix + "&runs=0", "app; instance=1")
        s.expect(password="first")
        self.assertTrue(s.configs[self.id_ + "/password"]["secret"])
        self.assertEqual(self.states(), [("silent", False)])
        s.ack()
        self.assertEqual(self.states(), [("running", False)])
        for password, sent in ("second", {"password": "second"}), ("second", {}):
            self.rotate(password)
            s.expect(**sent)
            self.assertEqual(self.states(), [("behind", True)])
            s.ack()
            self.assertEqual(self.states(), [("running", False)])
        self.put("a", 1)
        s.expect(a=1)
        s.ack(error="no")
        self.assertEqual(self.states(), [("failed", False)])

    def test_a_revision_from_before_a_restore(self):
        s = Subscriber(self, self.prefix + "&runs=1000000000", "app; instance=restored")
        s.expect()
        s.ack(error="no")
        self.assertEqual(self.states(), [("failed", False)])

    def test_a_current_digest_spares_the_configs(self):
        def resume(digest):
            s = Subscriber(self, self.prefix + "&runs=0&digest=" + digest, "app; instance=1")
            return s, s.next("view")
        self.put("password", self.rotate("first"))
        digest = Subscriber(self, self.prefix).next("view")["digest"]
        s, view = resume(digest)
        self.assertEqual((view["full"], view["configs"], view["digest"]), (False, [], digest))
        self.assertEqual(self.states(), [("silent", False)])
        s.revision = view["revision"]
        s.ack()
        self.assertEqual(self.states(), [("running", False)])
        self.rotate("second")
        view = s.next("view")
        self.assertEqual([c["value"] for c in view["configs"]], ["second"])
        for sent, full in (digest, True), ("other", True), (view["digest"], False):
            self.assertEqual(resume(sent)[1]["full"], full)
        late = Subscriber(self, "%s&runs=%d&digest=%s" % (self.prefix, s.revision, view["digest"]),
                          "app; instance=1")
        self.assertFalse(late.next("view")["full"])
        self.assertEqual(self.states(), [("behind", True)])
        for query in "digest=a", "resolve=true&digest=" + "a" * 65:
            self.assertEqual(curl(self.node.url + "/v1/subscribe?key=a&" + query).status, 400)

    def test_reads_are_shared_and_only_made_when_needed(self):
        self.put("a", 1)
        many = [Subscriber(self, self.prefix) for _ in range(10)]
        for s in many:
            s.view()
        reads = self.metric("reads_total")
        self.put("-other", 1)
        self.rotate("unused")
        self.put("a", 2)
        for s in many:
            s.expect(a=2)
        self.assertEqual(self.metric("reads_total"), reads + 1)

    def test_an_idle_stream_is_pinged(self):
        answer = read_until(self.node.url + "/v1/subscribe?resolve=true&" + self.prefix,
                            b"\n\n: ping\n\n")
        self.assertEqual(answer.status, 200)

    def test_refused(self):
        for query in "prefix=a&revision=1", "flags=", "topic=drafts", "client=a", "key=a&runs=x":
            self.assertEqual(curl(self.node.url + "/v1/subscribe?resolve=true&" + query).status,
                             400, query)

    @pytest.mark.check
    def test_too_large(self):
        self.put("-big", "")
        for i in range(17):
            self.put(str(i), "${%s-big}" % self.id_)
        s = Subscriber(self, self.prefix)
        s.view()
        self.put("-big", "x" * 1000000)
        self.assertEqual(s.next("error")["code"], "view_too_large")

    @pytest.mark.check
    def test_a_slow_websocket_gets_the_newest_state(self):
        async def scene():
            async with websockets.connect("ws://%s/v1/subscribe" % self.node.endpoint,
                                          max_size=None, compression=None) as socket:
                await socket.send(json.dumps(
                    dict(type="subscribe", id=3, prefix=self.id_ + "/", resolve=True)))
                while json.loads(await socket.recv())["type"] != "view":
                    pass
                socket.transport.pause_reading()
                for i in range(40):     # more than the sockets' buffers hold
                    self.put("a", "%d:${%s-big}" % (i, self.id_))
                socket.transport.resume_reading()
                seen = []
                while "39" not in seen:
                    for config in json.loads(await socket.recv()).get("configs", ()):
                        seen.append(config["value"].partition(":")[0])
                self.assertLess(len(seen), 40)
        self.put("-big", "x" * 500000)
        asyncio.run(asyncio.wait_for(scene(), 2 * SECONDS))

    @pytest.mark.check
    def test_libconfman(self):
        self.node.add_environments(self.id_)
        self.put("-host", "db1", self.id_)
        self.put("url", "%s@${%s:%s-host}" % (self.rotate("first"), self.id_, self.id_))
        self.put("gone", 1)
        driver = self.copy()
        self.await_copy(driver, "url", "first@db1")
        self.put("-host", "db2", self.id_)
        self.await_copy(driver, "url", "first@db2")
        self.rotate("second")
        self.await_copy(driver, "url", "second@db2")
        self.call("DELETE", "/v1/config/%s/gone" % self.id_)
        self.await_copy(driver, "gone", "CONFMAN_NOT_FOUND")

    @pytest.mark.check
    def test_libconfman_beyond_the_limit(self):
        self.put("-big", "small")
        for i in range(9):
            self.put(str(i), "${%s-big}" % self.id_)
        driver = self.copy()
        self.await_copy(driver, "0", "small")
        self.put("-big", "x" * 1000000)
        self.put("a", "later")
        self.await_copy(driver, "a", "later")

    def roll_out(self, value):
        """Rolls out a config that the subscribers only refer to, to the canary first."""
        self.put("-shared", "old")
        self.put("a", "${%s-shared}" % self.id_)
        canary, rest = (Subscriber(self, self.prefix + "&runs=0",
                                   "%s; instance=%s; tier=%s" % (self.id_, tier, tier))
                        for tier in ("canary", "rest"))
        for s in canary, rest:
            s.expect(a="old")
            s.ack()
        started = self.call("POST", "/v1/rollouts", {
            "changes": [{"key": self.id_ + "-shared", "value": value}], "bake_s": 0,
            "waves": [{"where": {"tier": "canary"}}], "beside": True})
        self.rollout = "/v1/rollouts/%d" % started["id"]
        return canary, rest

    def await_rollout(self, state):
        wait_until(lambda: self.call("GET", self.rollout)["state"] == state, SECONDS, state)

    @pytest.mark.check
    def test_a_good_rollout(self):
        self.put("-same", "old")
        for s in self.roll_out("${%s-same}" % self.id_):
            self.assertEqual(s.view(), {})
            s.ack()
        self.await_rollout("done")

    @pytest.mark.check
    def test_a_bad_rollout(self):
        canary, rest = self.roll_out("new")
        self.assertEqual(canary.view(), {"a": "new"})
        canary.ack(error="refused")
        canary.expect(a="old")
        self.await_rollout("undone")
        self.put("b", 1)
        rest.expect(b=1)


class Vault(Web):
    password = "first"

    def answer(self, request, body):
        if not self.password:
            return 500, {}
        return 200, dict(data=dict(data=dict(password=self.password), metadata=dict(version=1)))


class SlowVault(Vault):
    def __init__(self):
        self.asked, self.may_answer = threading.Event(), threading.Event()
        super().__init__()

    def answer(self, request, body):
        self.asked.set()
        self.may_answer.wait(SECONDS)
        return super().answer(request, body)


@pytest.mark.check
class OwnServerTest(Case):
    def test_permissions_and_audit(self):
        self.node = sealed_node()
        audit = os.path.join(self.node.folder, "audit.log")
        self.node.args += ["--audit-log", audit]
        self.enterContext(self.node)
        self.put("-host", "db")
        self.put("url", "${%s-host}" % self.id_)
        self.put("password", self.rotate("first"))
        own, secret = "confman/config/default/" + self.id_, "confman/secret/secret/" + self.id_
        cli(self.node, "user", "add", "root:pw")
        cli(self.node, "user", "grant-role", "root", "root")
        for user in "app", "other":
            cli(self.node, "user", "add", user + ":pw")
            cli(self.node, "role", "add", user)
            cli(self.node, "user", "grant-role", user, user)
            cli(self.node, "role", "grant-permission", user, "read", own + "/", "--prefix")
        for key in own + "-host", secret:
            cli(self.node, "role", "grant-permission", "app", "read", key)
        cli(self.node, "auth", "enable")
        self.user = "root"

        first, second, other = (Subscriber(self, self.prefix, user=user)
                                for user in ("app", "app", "other"))
        for s in first, second:
            self.assertEqual(s.view(), {"url": "db", "password": "first"})
        self.assertNotIn("first", other.view().values())
        self.assertTrue(all(c["unresolved"] for c in other.configs.values()))
        self.rotate("second")
        for s in first, second:
            self.assertEqual(s.view(), {"password": "second"})
        self.put("a", 1)
        for s in first, second, other:
            self.assertEqual(s.view(), {"a": 1})
        Subscriber(self, "prefix=", user="app").next("denied")
        cli(self.node, "role", "revoke-permission", "app", secret, "--user", "root:pw")
        self.assertNotEqual(first.view()["password"], "second")
        second.view()
        cli(self.node, "user", "revoke-role", "app", "app", "--user", "root:pw")
        first.next("denied")
        self.assertEqual(self.node.stop(), 0)
        with open(audit, encoding="utf-8") as f:
            reads = [(r["user"], r["version"], r["result"] == "ok") for r in map(json.loads, f)
                     if r["request"] == "secret_read"]
        self.assertEqual(sorted(reads), sorted(
            [("app", 1, True), ("app", 2, True), ("app", 0, False)] * 2 + [("other", 0, False)]))

    def test_a_sealed_member(self):
        self.node = self.enterContext(sealed_node())
        reference = self.rotate("first")
        self.node.stop()
        self.node.args = []
        self.node.start()
        self.put("-shared", "plain")
        self.put("password", "${%s-shared}" % self.id_)
        s = Subscriber(self, self.prefix, "app; instance=1")
        s.expect(password="plain")
        s.ack()
        self.put("-shared", reference)
        self.assertEqual(s.next("error")["code"], "sealed")
        self.assertEqual(self.states(), [("behind", False)])

    def test_libconfman_keeps_its_secrets_while_the_server_is_sealed(self):
        self.node = self.enterContext(sealed_node())
        self.put("password", self.rotate("first"))
        driver, unsealing = self.copy(), self.node.args

        def restart(args):
            self.node.stop()
            self.node.args = args
            self.node.start()

        self.await_copy(driver, "password", "first")
        restart([])
        wait_until(lambda: self.states() and not self.metric("subscriptions"), SECONDS,
                   "the copy was loaded again, and has subscribed without resolve")
        self.assertIn("first", driver.ask("cget", self.id_ + "/password"))
        self.put("password", "${secret:secret/%s#password}!" % self.id_)
        wait_until(lambda: "CONFMAN_INVALID" in driver.ask("cget", self.id_ + "/password"), SECONDS,
                   "the old value is not passed off as the new one")
        restart(unsealing)
        self.await_copy(driver, "password", "first!")

    def test_an_outside_vault(self):
        vault = self.enterContext(Vault())
        self.node = self.enterContext(Node(args=[
            "--reference-vault-address", vault.url, "--reference-vault-cache-s", "1",
            "--reference-vault-token-file", private_file(vault.folder, "token", "token")]))
        self.put("password", "${vault:kv/data/a#password}")
        s = Subscriber(self, self.prefix)
        s.expect(password="first")
        vault.password = "second"
        s.expect(password="second")
        vault.password = None
        self.assertEqual(s.next("error")["code"], "provider")

    def test_libconfman_holds_flags_back_until_the_view_of_their_transaction(self):
        vault = self.enterContext(SlowVault())
        self.addCleanup(vault.may_answer.set)
        self.node = self.enterContext(Node(args=[
            "--reference-vault-address", vault.url,
            "--reference-vault-token-file", private_file(vault.folder, "token", "token")]))

        def write_flag(variant, *configs):
            self.call("POST", "/v1/txn", {"changes": [*configs, {
                "kind": "flag", "key": "f", "value": {
                    "state": "ENABLED", "variants": {variant: variant},
                    "defaultVariant": variant}}]})

        def flag():
            return driver.ask("flag", "string", "f").split()[1]

        write_flag("one")
        driver = self.copy(flags=1)
        self.assertEqual(driver.ask("wait", 2, SECONDS * 1000), "CONFMAN_OK")
        self.put("password", "plain")
        self.await_copy(driver, "password", "plain")
        write_flag("two")
        wait_until(lambda: flag() == "two", SECONDS, "a flag arrives without a view")
        write_flag("three", {"key": self.id_ + "/password", "value": "${vault:kv/data/a#password}"})
        self.assertTrue(vault.asked.wait(SECONDS))
        driver.ask("get", "default", "none")    # Its response follows the flag on the connection.
        self.assertEqual(flag(), "two")
        vault.may_answer.set()
        self.await_copy(driver, "password", "first")
        self.assertEqual(flag(), "three")


@pytest.mark.check
class UnresolvedReferenceTest(Rest):
    """A reference that cannot be resolved never reaches a client as an ordinary value."""
    flags = ()

    @classmethod
    def setUpClass(cls):
        """Only old data can have a cycle."""
        with at_version_32():
            cls.node = sealed_node().__enter__()
        cls.node.rest.put("secrets/team/db", {"data": {"password": "hunter2"}})
        cls.node.etcd.put("confman/config/default/password", "${secret:secret/team/db#password}")
        for application, value in BROKEN.items():
            cls.node.etcd.put(f"confman/config/default/{application}/port", "80")
            cls.node.etcd.put(f"confman/config/default/{application}/broken", value)
        upgrade(cls.node)

    def store(self, key, value):
        self.node.rest.put(f"config/{key}?force=true", {"value": value})

    def test_no_reader_gets_the_reference_as_a_value(self):
        with grpc.insecure_channel(self.node.endpoint) as channel:
            configs = Service(channel, "Configs")
            for application, value in BROKEN.items():
                with self.subTest(application):
                    self.check_spring(application)
                    self.check_list(application, value)
                    self.check_run(application)
                    with self.assertRaises(grpc.RpcError) as refused:
                        configs.List(prefix=application + "/", resolve=True)
                    self.assertIn(application + "/broken", refused.exception.details())
        for application in WITHOUT_SECRET:
            answer = self.call("GET", "/v1/export?format=env&prefix=%s/" % application)
            self.assertIn(application + "/broken", self.problem(answer, answer.status)["detail"])

    def check_spring(self, application):
        answer = self.call("GET", "/spring/%s/default" % application)
        # Spring's client takes 404 for an application without configs, and starts.
        self.assertNotIn(answer.status, (200, 404), answer)
        self.assertIn(application + "/broken", answer.json["detail"])

    def check_list(self, application, value):
        answer = self.call("GET", "/v1/config?resolve=true&prefix=%s/" % application)
        broken, port = answer.json["items"]
        self.assertTrue(broken["unresolved"])
        self.assertEqual((broken["value"], port["value"]), (value, "80"))

    def run_command(self, application, *words):
        return [confman_bin(), "run", "--endpoint", self.node.url, "--prefix", application + "/",
                *words]

    def run_once(self, application, *words):
        return subprocess.run(self.run_command(application, *words), capture_output=True,
                              text=True, timeout=60, check=False)

    def check_run(self, application):
        done = self.run_once(application, "--", "printenv", "BROKEN")
        self.assertEqual((done.returncode, done.stdout), (1, ""), done.stderr)
        self.assertIn(application + "/broken", done.stderr)

    def test_run_ignores_a_broken_config_that_is_left_out(self):
        done = self.run_once("no-secret", "--map", "no-secret/broken=", "--", "printenv", "PORT")
        self.assertEqual((done.returncode, done.stdout), (0, "80\n"), done.stderr)

    def test_run_reports_a_secret_that_breaks_and_follows_its_repair(self):
        self.store("live/key", "first")
        command = self.run_command("live", "--", "sh", "-c", "printenv KEY; exec sleep 600")
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                              text=True) as run:
            try:
                self.assertEqual(run.stdout.readline(), "first\n")
                self.store("live/key", BROKEN["no-secret"])
                self.assertIn("live/key cannot be resolved", run.stderr.readline())
                self.store("live/key", "${secret:secret/team/db#password}")
                self.assertEqual(run.stdout.readline(), "hunter2\n")
            finally:
                run.terminate()

    def test_run_keeps_a_secret_when_the_config_that_leads_to_it_is_deleted(self):
        self.store("link", "${secret:secret/team/db#password}")
        self.store("linked/key", "${link}")
        command = self.run_command("linked", "--", "sh", "-c", "printenv KEY; exec sleep 600")
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                              text=True) as run:
            try:
                self.assertEqual(run.stdout.readline(), "hunter2\n")
                self.node.rest.delete("config/link?force=true")
                self.assertIn("linked/key cannot be resolved", run.stderr.readline())
                self.store("link", "repaired")
                self.assertEqual(run.stdout.readline(), "repaired\n")
            finally:
                run.terminate()

    def test_run_refuses_a_reference_to_an_unreadable_config(self):
        with sealed_node() as node:
            def confman(line):
                return subprocess.run([confman_bin(), "--endpoint", node.url, *line.split()],
                                      capture_output=True, text=True, timeout=60, check=False)

            for line in ("secret put team/db password=hunter2",
                         "config set lib/key ${secret:secret/team/db#password}",
                         "config set app/key ${lib/key}",
                         "role grant app app/ --environment default --verbs read",
                         "user add app:app-password", "user grant-role app app",
                         "user add root:root-password", "user grant-role root root",
                         "auth enable"):
                confman(line).check_returncode()
            done = confman("run --user app:app-password --prefix app/ -- printenv KEY")
            self.assertEqual((done.returncode, done.stdout), (1, ""), done.stderr)
            self.assertIn("app/key cannot be resolved", done.stderr)

    def test_a_list_resolves_more_references_than_one_config_may_have(self):
        values = {"c%03d" % i: "${many-base}" * 3 for i in range(400)}
        self.store("many-base", "x")
        self.call("POST", "/v1/import?format=json&prefix=many/&parts=true",
                  body=json.dumps(values).encode())
        found, token = [], ""
        while token is not None:
            page = self.call("GET", "/v1/config?resolve=true&prefix=many/&limit=1000"
                             + (token and "&page_token=" + token)).json
            found += [item["value"] for item in page["items"]]
            token = page.get("next_page_token")
        self.assertEqual(found, ["xxx"] * 400)
        source = self.call("GET", "/spring/many/default").json["propertySources"][0]["source"]
        self.assertEqual(list(source.values()), ["xxx"] * 400)


@pytest.mark.cluster
@confman_only
class ResolvedMembersTest(unittest.TestCase):
    """Views and documents on lagging members, in a second region, and after a restore."""

    def setUp(self):
        self.pool = concurrent.futures.ThreadPoolExecutor()
        self.addCleanup(self.pool.shutdown)

    def put(self, member, value, key="app/a"):
        wait_until(lambda: ask(member.endpoint, "PUT", "/v1/config/" + key,
                               {"value": value})[0] < 300, SECONDS, "the write succeeds")

    def copy(self, member, endpoints, **env):
        driver = Driver(endpoints, DRIVER_RESOLVE="1", **env)
        self.addCleanup(driver.close)
        driver.ask("copy", "default", "app/", 1, os.path.join(member.folder, "copy"))
        self.assertEqual(driver.ask("wait", 2, SECONDS * 1000), OK)
        return driver

    def await_copy(self, driver, text):
        wait_until(lambda: text in driver.ask("cget", "app/a"), SECONDS, text)

    def subscribe(self, member, runs=0):
        events = Events(member.port, f"/v1/subscribe?prefix=app/&resolve=true&runs={runs}")
        self.addCleanup(events.close)
        return events

    def next_message(self, events):
        event = events.next()
        while event.get("event") not in ("view", "error"):
            event = events.next()
        return json.loads(event["data"])

    def next_values(self, events):
        return [config["value"] for config in self.next_message(events)["configs"]]

    def document(self, member, query="", *args):
        return curl(f"{member.url}/v1/document?prefix=app{query}", *args, seconds=SECONDS)

    def poll(self, member):
        tag = self.document(member).headers["etag"]
        poll = self.pool.submit(self.document, member, WAIT, "-H", "If-None-Match: " + tag)
        wait_until(lambda: member.metrics()["confman_config_polls_waiting"], SECONDS, "it waits")
        return poll

    def test_clients_leave_a_member_that_is_cut_off(self):
        cluster = self.enterContext(Cluster(3, proxied=True))
        leader = cluster.leader()   # asked once, so that the three differ even after an election
        alone, other = (member for member in cluster.running() if member is not leader)
        self.put(leader, "before")
        relay = Relay(leader)   # closed, so that the copy begins at the other endpoint
        self.addCleanup(relay.close)
        driver = self.copy(alone, f"{alone.endpoint},127.0.0.1:{relay.port}")
        self.await_copy(driver, "before")
        events = self.subscribe(alone)
        self.assertEqual(self.next_values(events), ["before"])
        relay.open()
        cluster.separate([alone.number], [leader.number, other.number])
        self.put(leader, "after")
        self.assertEqual(self.next_message(events)["code"], "no_leader")
        self.await_copy(driver, "after")
        # A client that finds no other member is still served.
        self.assertEqual(self.next_values(self.subscribe(alone)), ["before"])

    @pytest.mark.soak
    def test_no_client_goes_back_on_a_member_without_a_quorum(self):
        cluster = self.enterContext(Cluster(3))
        leader, (lagging, other) = cluster.leader(), cluster.followers()
        self.put(leader, "older")
        self.assertEqual(self.document(lagging).json, {"a": "older"})
        lagging.stop()
        self.put(leader, "newer")
        driver = self.copy(leader, f"{leader.endpoint},{lagging.endpoint}", DRIVER_REPORTS="1")
        revision = leader.revision()
        for member in leader, other:
            member.kill()
        lagging.start()
        wait_until(lagging.status, SECONDS, "it has started")
        wait_until(lambda: lagging.metrics()["confman_push_resolved_views_total"], SECONDS,
                   "the copy is sent the older view")
        self.assertEqual(self.next_message(self.subscribe(lagging, revision))["code"], "no_leader")
        self.assertIn("newer", driver.ask("cget", "app/a"))
        other.start().wait_ready()
        self.put(other, "newest")
        self.await_copy(driver, "newest")

    @pytest.mark.soak
    def test_a_second_region(self):
        federation = self.enterContext(Federation(eu=1, us=1))
        eu, us = federation.join()
        eu.do("PUT", "secrets/db", {"data": {"password": "first"}})
        self.put(eu.door, "db1", "host")
        self.put(eu.door, "${secret:secret/db#password}@${host}")
        wait_until(lambda: self.document(us.door).json == {"a": "first@db1"}, SECONDS, "it arrives")
        events, driver = self.subscribe(us.door), self.copy(us.door, us.door.endpoint)
        self.assertEqual(self.next_values(events), ["first@db1"])
        poll = self.poll(us.door)
        eu.do("PUT", "secrets/db", {"data": {"password": "second"}})
        self.assertEqual(self.next_values(events), ["second@db1"])
        self.assertEqual(poll.result().json, {"a": "second@db1"})
        poll = self.poll(us.door)
        with federation.without(us):
            self.put(eu.door, "db2", "host")
            self.assertEqual(self.next_values(self.subscribe(us.door)), ["second@db1"])
        self.assertEqual(self.next_values(events), ["second@db2"])
        self.assertEqual(poll.result().json, {"a": "second@db2"})
        self.await_copy(driver, "second@db2")

    @pytest.mark.check
    def test_a_restore(self):
        node = self.enterContext(Node())
        self.put(node, "saved")
        backup = save(node, "backup")
        driver = self.copy(node, node.endpoint)
        for value in "one", "two", "lost":
            self.put(node, value)
        self.await_copy(driver, "lost")
        tag = self.document(node).headers["etag"]
        node.stop()
        shutil.rmtree(node.data)
        confman("snapshot", "restore", backup, "--data-dir", node.data)
        node.start()
        self.await_copy(driver, "saved")
        self.assertEqual(self.document(node, WAIT, "-H", "If-None-Match: " + tag).json,
                         {"a": "saved"})
        self.assertEqual(self.next_values(self.subscribe(node, runs=5)), ["saved"])
        self.put(node, "later")
        self.await_copy(driver, "later")

        def states():
            clients = ask(node.endpoint, "GET", "/v1/deliveries?prefix=app/")[1]["clients"]
            return {s["state"] for c in clients for s in c["subscriptions"]}
        wait_until(lambda: states() == {"running"}, SECONDS, "the copy is acknowledged")
