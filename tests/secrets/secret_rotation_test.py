"""A rotated secret is shown in the deliveries, and reaches the applications that ask for it."""
import base64
import json
import os
import subprocess

import grpc
import pytest

from lib.events import Events
from lib.libconfman import Driver
from lib.mesh_kit import field
from lib.node import confman_bin, free_port, wait_until
from lib.secret_kit import SecretsCase, read_lines
from lib.web import curl


class Streams(SecretsCase):
    def stream(self, path, headers=()):
        events = Events(self.node.port, path, headers)
        self.addCleanup(events.close)
        self.assertEqual(events.answer.status, 200)
        return events

    def next(self, events, kind):
        event = events.next()
        while "event" not in event or event["event"] == "progress":
            event = events.next()
        self.assertEqual(event["event"], kind, event)
        self.assertNotIn("hunter", event["data"])
        self.assertFalse(kind == "secrets" and "id" in event, "it is no point to resume from")
        return json.loads(event["data"])

    def subscribe(self, query="", headers=()):
        events = self.stream("/v1/subscribe?prefix=%s/&%s" % (self.id_, query), headers)
        events.name = self.next(events, "welcome")["stream"]
        events.revision = self.next(events, "subscribed")["revision"]
        return events

    def say(self, events, **message):
        return curl("%s/v1/subscribe/%s" % (self.node.url, events.name), "-H",
                    "Content-Type: application/json", body=json.dumps(message).encode()).status

    def assert_not_notified(self, *streams):
        self.config("marker", os.urandom(4).hex())
        for events in streams:
            self.next(events, "changes")

    def version(self, number):
        return [{"namespace": "secret", "path": self.id_, "version": number}]


class SubscriberTest(Streams):
    def setUp(self):
        super().setUp()
        self.rotate("hunter1")
        self.call("PUT", "/v1/config/shared-" + self.id_, {"value": self.reference()})
        self.config("url", "pg://app:${shared-%s}@db" % self.id_)

    def test_behind_until_acknowledged(self):
        asks, plain = self.subscribe("secrets=true&client=a"), self.subscribe("client=b")
        for events in asks, plain:
            self.say(events, type="ack", revision=events.revision)
        self.rotate("hunter2")
        told = self.next(asks, "secrets")
        self.assertEqual(told["secrets"], self.version(2))
        self.assertEqual(self.states(), [("behind", True)] * 2)
        self.assertIn(b"\nconfman_deliveries_old_secrets 2\n",
                      self.node.rest.ask("GET", "/metrics").body)
        table = subprocess.check_output(
            [confman_bin(), "deliveries", "--endpoint", self.node.endpoint, "--client", "b"])
        self.assertIn(b"runs an old version of a secret", table)
        self.say(asks, type="ack", revision=told["revision"])
        self.assertEqual(self.states(), [("running", False), ("behind", True)])
        self.assert_not_notified(asks, plain)

    def test_resume(self):
        before = self.subscribe().revision
        self.rotate("hunter2")
        late = self.subscribe("secrets=true&client=late&revision=%d" % before)
        told = self.next(late, "secrets")
        self.assertEqual((told["secrets"], self.states()), (self.version(2), [("behind", True)]))
        self.assert_not_notified(self.subscribe("secrets=true&revision=%d" % told["revision"]))

    def test_what_counts_as_a_change(self):
        self.call("PUT", "/v1/environments/" + self.id_, {"parent": "default"})
        self.config("url", "overridden", "?environment=" + self.id_)
        events = self.subscribe("secrets=true")
        overrides = self.subscribe("secrets=true&environment=" + self.id_)
        curl("http://%s/v1/secret/data/%s" % (self.vault, self.id_),
             body=b'{"data": {"password": "hunter2"}}')
        self.assertEqual(self.next(events, "secrets")["secrets"], self.version(2))
        self.rotate("hunter3", "unrelated")
        self.call("POST", "/v1/secrets/%s?action=configure" % self.id_, {"custom": {"a": "b"}})
        self.call("POST", "/v1/secrets/%s?action=destroy&versions=1" % self.id_, {})
        self.call("POST", "/v1/secrets?action=rotate", {})
        self.assert_not_notified(events, overrides)
        self.call("DELETE", "/v1/secrets/%s?force=true" % self.id_)
        self.assertTrue(self.next(events, "secrets")["secrets"][0]["deleted"])

    def test_guards_do_not_block_it(self):
        events = self.subscribe("secrets=true")
        self.call("PUT", "/v1/guards/%s/" % self.id_,
                  {"approvals": 2, "rollout": True, "environments": ["default"]})
        self.rotate("hunter2")
        self.assertEqual(self.next(events, "secrets")["secrets"], self.version(2))

    def test_staggers_are_spaced_evenly(self):
        streams = [self.subscribe("secrets=true", {
            "X-Confman-Client": "%s; instance=%d" % (name, i)}) for i, name in enumerate("abab")]
        self.rotate("hunter2")
        staggers = [self.next(x, "secrets")["stagger"] for x in streams]
        self.assertEqual([sorted(staggers[::2]), sorted(staggers[1::2])], [[0, 500], [0, 500]])

    def test_watch(self):
        path = "/v1/watch?secrets=true&prefix=%s/" % self.id_
        before, events = self.subscribe().revision, self.stream(path)
        with grpc.insecure_channel(self.node.endpoint) as channel:
            watch = channel.unary_stream("/confman.v1.Configs/Watch")(
                field(2, self.id_ + "/") + b"\x28\x01", timeout=60)
            self.assertIn(field(1, "ready"), next(watch))
            self.rotate("hunter2")
            event = next(watch)
        self.assertIn(field(1, "secrets"), event)
        self.assertIn(field(4, field(1, "secret"), field(2, self.id_), b"\x18\x02"), event)
        for x in events, self.stream(path + "&revision=%d" % before):
            self.assertEqual(self.next(x, "secrets")["secrets"], self.version(2))

    def test_refused(self):
        events = self.subscribe()
        for fields in ({"flags": "", "secrets": True}, {"topic": "drafts", "secrets": True},
                       {"prefix": "", "secrets": 1}, {"prefix": "", "uses_secrets": "a/b"},
                       {"prefix": "", "uses_secrets": ["no-namespace"]},
                       {"prefix": "", "uses_secrets": [1]},
                       {"prefix": "", "uses_secrets": ["a/b"] * 101}):
            self.assertEqual(self.say(events, type="subscribe", id=1, **fields), 400, fields)
        for path in "subscribe?secrets=true&client=a", "config?secrets=true":
            self.assertEqual(self.node.rest.ask("GET", path).status, 400)


@pytest.mark.check
class PermissionTest(Streams):
    def test_only_readers_are_notified(self):
        self.rotate("hunter1")
        self.config("password", self.reference())
        self.node.cli.must("user", "add", "root:password")
        self.node.cli.must("user", "grant-role", "root", "root")
        for user in "reader", "other":
            self.node.cli.must("user", "add", user + ":password")
            self.node.cli.must("role", "add", user)
            self.node.cli.must("user", "grant-role", user, user)
            self.node.cli.must("role", "grant-permission", user, "read", "confman/config/",
                               "--prefix")
        secret = "confman/secret/secret/" + self.id_
        self.node.cli.must("role", "grant-permission", "reader", "read", secret)
        self.node.cli.must("auth", "enable")

        def basic(user):
            return "Basic " + base64.b64encode(user.encode() + b":password").decode()
        self.login = ("-H", "Authorization: " + basic("root"))
        reader, other = (self.subscribe("secrets=true", {"Authorization": basic(user)})
                         for user in ("reader", "other"))
        watch = self.stream("/v1/watch?secrets=true&prefix=", {"Authorization": basic("other")})
        self.rotate("hunter2")
        self.assertEqual(self.next(reader, "secrets")["secrets"], self.version(2))
        self.node.cli.must("role", "revoke-permission", "reader", secret, "--user", "root:password")
        self.rotate("hunter3")
        self.assert_not_notified(reader, other)
        self.next(watch, "put")


@pytest.mark.check
class LibraryTest(SecretsCase):
    def copy(self, endpoint, cache, **variables):
        driver = Driver(endpoint, DRIVER_RESOLVE="1", **variables)
        self.addCleanup(driver.close)
        self.assertEqual(driver.ask("copy", "default", self.id_ + "/", 0, cache),
                         "CONFMAN_OK CONFMAN_OK")
        return driver

    def test_follow_and_cache(self):
        cache, snapshot = (os.path.join(self.folder, name) for name in ("cache", "snapshot"))
        self.rotate("hunter1")
        self.config("password", self.reference())
        self.config("host", "db.example")
        driver = self.copy(self.node.endpoint, cache, DRIVER_FOLLOW_SECRETS="1")
        self.await_states(("running", False))
        self.rotate("hunter2")
        wait_until(lambda: "hunter2" in driver.ask("cget", self.id_ + "/password"), 60, "it has it")
        self.await_states(("running", False))
        self.assertEqual(driver.ask("stagger"), "CONFMAN_OK 0")
        self.assertEqual(driver.ask("snapshot", snapshot), "CONFMAN_OK")
        wait_until(lambda: os.path.exists(cache), 60, "the cache file is written")
        for path in cache, snapshot:
            self.assertNotIn("hunter", "".join(read_lines(path)))
            offline = self.copy("127.0.0.1:%d" % free_port(), path)
            self.assertIn("db.example", offline.ask("cget", self.id_ + "/host"))
            self.assertIn("CONFMAN_INVALID", offline.ask("cget", self.id_ + "/password"))


@pytest.mark.check
class RunTest(SecretsCase):
    def test_a_secret_that_a_rollout_refers_to_is_not_deleted(self):
        path = "/v1/secrets/" + self.id_
        self.rotate("first")
        self.rotate("first", "unused")
        self.config("password", "plain")
        self.start()
        self.await_states(("running", False))
        rollout = self.call("POST", "/v1/rollouts", dict(
            changes=[dict(key=self.id_ + "/password", value=self.reference())], bake_s=600))["id"]
        answer = curl(self.node.url + path, "-X", "DELETE")
        self.assertEqual(answer.status, 409)
        self.assertEqual(answer.json["errors"][0]["referred_by"], "rollout %d" % rollout)
        self.call("DELETE", "/v1/secrets/unused")
        self.call("POST", "/v1/rollouts/%d:abort" % rollout, {})
        self.call("DELETE", path)

    def test_a_program_that_ignores_changes_is_behind(self):
        self.rotate("first")
        self.rotate("first", "named")
        self.config("password", self.reference())
        self.start("--client", "a", "--on-change", "none", name="a")
        self.start("--client", "b", "--on-change", "none", "--map", self.id_ + "/password=",
                   "--secret", "named#password=PASSWORD", name="b")
        self.await_states(("running", False), ("running", False))
        self.rotate("second", "named")
        self.await_states(("running", False), ("behind", True))
        self.rotate("second")
        self.await_states(("behind", True), ("behind", True))

    def test_a_secret_that_is_deleted_and_written_again_is_followed(self):
        self.rotate("first")
        shared = "/v1/config/shared-" + self.id_
        self.call("PUT", shared, {"value": "@one"})
        self.config("password", self.reference() + "${shared-%s}" % self.id_)
        process = self.start()
        self.await_line("start app - first@one")
        self.await_states(("running", False))
        self.call("DELETE", "/v1/secrets/%s?force=true" % self.id_)
        self.assertIn("cannot be resolved", process.stderr.readline())
        self.rotate("second")
        self.await_line("start app - second@one")
        self.assertEqual(len(read_lines(self.log)), 3)

    def test_a_config_change_does_not_wait(self):
        self.rotate("first")
        shared = "/v1/config/shared-" + self.id_
        self.call("PUT", shared, {"value": "@one"})
        self.config("password", self.reference() + "${shared-%s}" % self.id_)
        for name in "ab":
            self.start("--spread", "24h", name=name)
        self.await_states(*[("running", False)] * 2)
        self.rotate("second")
        wait_until(lambda: sorted(self.states()) == [("behind", True), ("running", False)], 60,
                   "one has the new version, and the other waits")
        self.call("PUT", shared, {"value": "@two"})
        self.await_line("start a - second@two")
        self.await_line("start b - second@two")

    def test_a_signal_does_not_deliver_a_variable(self):
        self.rotate("first")
        self.config("password", self.reference())
        process = self.start("--on-change", "signal:HUP", script=(
            'trap "echo hup >>$LOG" HUP; echo start >>$LOG; while :; do sleep 600 & wait; done'))
        self.await_states(("running", False))
        self.await_line("start")
        self.rotate("second")
        self.await_line("hup")
        self.config("host", "db")
        wait_until(lambda: read_lines(self.log).count("hup") == 2, 60, "the second signal")
        self.await_states(("needs_restart", True))
        self.assertIn("a reload cannot deliver it", process.stderr.readline())

    def test_a_version_with_the_same_value_restarts_nothing(self):
        self.rotate("first")
        self.start("--secret", self.id_ + "#password=PASSWORD")
        self.await_states(("running", False))
        self.await_line("start app - first")
        self.rotate("first")
        self.await_states(("running", False))
        self.assertEqual(read_lines(self.log), ["start app - first"])

    def test_ten_applications(self):
        self.rotate("hunter1")
        self.config("password", self.reference())
        by_option = ("--map", self.id_ + "/password=", "--secret", self.id_ + "#password=PASSWORD")
        for i in range(10):
            self.start("--spread", "8s", *(by_option if i % 2 else ()),
                       "--cache-file", os.path.join(self.folder, "cache%d" % i), name=str(i))
        self.await_states(*[("running", False)] * 10)
        wait_until(lambda: len(read_lines(self.log)) == 10, 60, "all have started")
        self.rotate("hunter2")
        self.assertIn(("behind", True), self.states())
        for i in range(10):
            self.await_line("start %d - hunter2" % i)
        self.await_states(*[("running", False)] * 10)
        events = [line.split()[0] for line in read_lines(self.log)[10:]]
        self.assertEqual(events.count("stop"), 10)
        down = [events[:i].count("stop") - events[:i].count("start") for i in range(len(events))]
        self.assertLess(max(down), 10, events)
        found = subprocess.run(["grep", "-rl", "hunter", self.node.folder], text=True,
                               stdout=subprocess.PIPE, check=False).stdout
        self.assertEqual(found.split(), [self.log])
