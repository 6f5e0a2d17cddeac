"""Everything that was changed around a moment: GET /v1/timeline and `confman timeline`."""
import http.client
import itertools
import json
import os
import shutil
import subprocess
import tempfile
import unittest
import urllib.parse

import pytest

from lib.node import Node, ServerTest, confman_bin, confman_only, wait_until
from lib.seal import make_key
from lib.web import curl


def kinds(events):
    """"config created, user added": of each event its changes."""
    return [", ".join("%s %s" % (c["kind"], c["action"]) for c in e["changes"]) for e in events]


@confman_only
class TimelineTest(ServerTest):
    environments = ("prod",)

    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.args = ("--seal-key-file", make_key(folder))
        super().setUpClass()

    def timeline(self, **query):
        return self.node.rest.get("timeline?" + urllib.parse.urlencode(query))

    def test_versions_of_a_secret(self):
        path = self.name("db")
        for value in "abc":
            self.node.cli.must("secret", "put", path, "password=" + value)
        for verb, versions in (("delete", "1,2"), ("undelete", "1"), ("destroy", "2")):
            self.node.cli.must("secret", verb, path, "--versions", versions)
        self.node.cli.must("secret", "configure", path, "max_versions=5")
        changes = [e["changes"][0] for e in self.timeline(prefix=path)["items"]]
        self.assertEqual([(c.get("about"), c.get("version")) for c in changes], [
            ("settings", 3), ("version 2 destroyed", 3), ("version 1 undeleted", 3),
            ("version 1 deleted, version 2 deleted", 3), (None, 3), (None, 2), (None, 1)])

    def test_events_and_undo(self):
        for value, why in (("1", "begin"), ("2", "more")):
            self.node.cli.must("config", "set", self.name("a"), value, "--type", "number",
                               "--environment", "prod", "--change-log", why)
        found = self.timeline(prefix=self.name())["items"]
        self.assertEqual(kinds(found), ["config changed", "config created"])
        self.assertEqual([e["change_log"] for e in found], ["more", "begin"])
        self.assertEqual(found[0]["changes"][0]["version"], 2)
        self.assertNotIn("undo", found[1])
        undone = curl(self.node.url + "/v1/rollback", "-d", json.dumps(found[0]["undo"]))
        self.assertEqual(undone.status, 200, undone.body)
        self.assertEqual(self.node.cli.must("config", "get", self.name("a"), "--environment",
                                            "prod"), "1\n")
        self.assertEqual(self.timeline(prefix=self.name(), environment="dev")["items"], [])

    def test_one_transaction_is_one_event(self):
        changes = [dict(key=self.name("c%02d" % i), value=i) for i in range(30)]
        curl(self.node.url + "/v1/txn", "-d", json.dumps(dict(changes=changes)))
        (event,) = self.timeline(prefix=self.name())["items"]
        self.assertEqual((len(event["changes"]), event["more"]), (20, 10))

    def test_kinds(self):
        self.node.cli.must("config", "set", self.name("a"), "x")
        self.node.cli.must("role", "add", self.name("role"))
        self.node.cli.must("user", "add", self.name("user"), "--no-password")
        for kind in "config", "role", "config,user":
            found = self.timeline(kind=kind, limit=500)["items"]
            self.assertEqual({c["kind"] for e in found for c in e["changes"]}, set(kind.split(",")))
        self.assertEqual(curl(self.node.url + "/v1/timeline?kind=config,configs").status, 400)

    def test_pages_have_each_event_once(self):
        for i in range(7):
            self.node.cli.must("config", "set", self.name("p%d" % i), "x")
        seen, before = [], {}
        while before is not None:
            page = self.timeline(prefix=self.name(), limit=2, **before)
            seen += [e["changes"][0]["name"] for e in page["items"]]
            before = {"before": page["next_before"]} if "next_before" in page else None
        self.assertEqual(seen, [self.name("p%d" % i) for i in range(6, -1, -1)])

    def test_pages_end_between_events_of_one_millisecond(self):
        permissions = [{"right": "read", "prefix": "p%d" % i} for i in range(5)]
        answer = curl(self.node.url + "/v1/roles/paged", "-X", "PUT",
                      body=json.dumps({"permissions": permissions}).encode())
        self.assertEqual(answer.status, 200)
        self.node.cli.must("role", "grant", "paged", "app/", "-e", "prod", "--verbs", "write")
        whole = self.timeline(kind="role", limit=500)["items"]
        self.assertLess(len({(e["time"], e.get("revision")) for e in whole}), len(whole))
        self.assert_pages_equal(whole, kind="role")

    def test_pages_end_at_events_of_rollouts(self):
        client = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=30)
        self.addCleanup(client.close)
        client.request("GET", "/v1/subscribe?prefix=", None, {"X-Confman-Client": "app"})
        events = self.enterContext(client.getresponse())
        self.assertTrue(any(line.startswith(b"event: subscribed") for line in events))
        for i in range(6):
            self.node.cli.must("config", "set", self.name("r%d" % i), "old")
            body = dict(changes=[dict(key=self.name("r%d" % i), value="new")], waves=[{}],
                        bake_s=3600)
            started = curl(self.node.url + "/v1/rollouts", "--json", json.dumps(body))
            self.assertEqual(started.status, 201, started.body)
            url = "%s/v1/rollouts/%s:abort" % (self.node.url, started.json["id"])
            self.assertEqual(curl(url, "--json", "{}").status, 200)
        query = dict(kind="rollout", prefix=self.name())
        whole = self.timeline(limit=500, **query)["items"]
        self.assertGreaterEqual(len(whole), 12)
        self.assert_pages_equal(whole, **query)

    def assert_pages_equal(self, whole, **query):
        for size in (1, 2):
            page = self.timeline(page_size=size, **query)
            seen = page["items"]
            while "next_page_token" in page:
                page = self.timeline(page_size=size, page_token=page["next_page_token"], **query)
                seen += page["items"]
            self.assertEqual(seen, whole)

    def test_a_key_never_becomes_an_option_of_the_undo_command(self):
        curl(self.node.url + "/v1/config/--prefix", "-X", "PUT", "-d", '{"value": 1}')
        out = self.node.cli.must("timeline", "--limit", "1")
        self.assertIn("default/--prefix created", out)
        self.assertRegex(out, r"undo: confman undo \d+\n")

    def test_the_undo_of_a_large_change(self):
        prefix = self.name("large")
        changes = [{"key": "%s/%d" % (prefix, i), "value": 1} for i in range(21)]
        done = curl(self.node.url + "/v1/txn", "-d", json.dumps({"changes": changes}))
        self.assertIn("undo: confman undo %d %s" % (json.loads(done.body)["revision"], prefix),
                      self.node.cli.must("timeline", prefix))

    def test_command(self):
        odd = self.name("it's $HOME")
        self.node.cli.must("config", "set", odd, "x")
        self.node.cli.must("role", "add", self.name("role"))
        out = self.node.cli.must("timeline", odd)
        self.assertIn("config default/%s created, version 1" % odd, out)
        undo = next(line for line in out.splitlines() if "undo: " in line).split("undo: ")[1]
        script = "%s --endpoint %s" % (undo.replace("confman", confman_bin(), 1),
                                       self.node.endpoint)
        subprocess.run(["sh", "-c", script], check=True, stdout=subprocess.DEVNULL)
        self.assertIn("deleted", self.node.cli.must("timeline", odd).splitlines()[0])
        self.assertIn("role %s added" % self.name("role"), self.node.cli.must("timeline"))
        roles = self.node.cli.must("timeline", "--kind", "role,service account")
        self.assertIn("role %s added" % self.name("role"), roles)
        self.assertNotIn(odd, roles)
        self.assertIn("nothing was changed", self.node.cli.must("timeline", self.name("none")))

    def test_figures_of_the_last_hour(self):
        """None yet: a step takes 20 s. The shape is there from the start on."""
        figures = curl(self.node.url + "/v1/figures").json
        self.assertEqual(figures["step_ms"], 20000)
        self.assertEqual(set(figures["series"]), {"writes", "reads", "events", "log_sync_p99_s",
                                                  "memory_bytes", "lag_entries"})
        self.assertEqual(len({len(s) for s in figures["series"].values()}), 1)

    def test_bad_questions(self):
        for query, said in (("around=noon", "must be times"), ("limit=0", "1 to 500"),
                            ("before=x", "next_before"), ("what=1", "known are")):
            answer = curl(self.node.url + "/v1/timeline?" + query)
            self.assertEqual(answer.status, 400, query)
            self.assertIn(said, answer.json["detail"])


@confman_only
@pytest.mark.check
def test_the_figures_count_a_write_once() -> None:
    with Node() as node:
        def write_and_read():
            node.rest.post("txn", dict(changes=[dict(key=k, value=next(values)) for k in "ab"]))
            figures = node.rest.get("figures")
            return sum(x or 0 for x in figures["series"]["writes"]) * figures["step_ms"] / 1000
        values = itertools.count()
        wait_until(write_and_read, 120, "the first sample")
        assert write_and_read() < node.rest.get("config/a")["revision"]


def settled(node, *lines):
    """Whether the timeline begins with these: the leader tells some of them a moment later."""
    return lambda: kinds(curl(node.url + "/v1/timeline").json["items"])[:len(lines)] == list(lines)


@confman_only
class ClusterLinesTest(unittest.TestCase):
    """Of members, and of a cluster that was restored."""

    def run_cli(self, *words):
        subprocess.run([confman_bin(), *words], check=True, stdout=subprocess.DEVNULL, timeout=30)

    def test_members_and_a_restore(self):
        node = Node()
        node.args += ["--listen-peers", "127.0.0.1:%d" % node.peer_port]
        with tempfile.TemporaryDirectory() as folder, node, Node() as other:
            backup = os.path.join(folder, "backup")
            self.run_cli("config", "set", "a", "1", "--endpoint", node.endpoint)
            self.run_cli("member", "add", "b", "--peer", "127.0.0.1:1", "--learner", "--endpoint",
                         node.endpoint)
            wait_until(settled(node, "member added"), 10, "a line for the member")
            (event,) = curl(node.url + "/v1/timeline?limit=1").json["items"]
            self.assertEqual(event["changes"][0]["about"], "127.0.0.1:1")
            self.run_cli("snapshot", "save", backup, "--endpoint", node.endpoint)
            other.stop()
            shutil.rmtree(other.data)
            self.run_cli("snapshot", "restore", backup, "--data-dir", other.data)
            other.start()
            wait_until(settled(other, "cluster restored", "member added"), 10, "a line for it")
            (event,) = curl(other.url + "/v1/timeline?limit=1").json["items"]
            self.assertRegex(event["changes"][0]["about"], r"^continues at revision \d+$")
