"""What a compaction leaves of the history of configs; by curl, beside etcdctl, which sees none of
it. Each test has a server of its own, for all of its store is compacted."""
import json
import os
import subprocess
import unittest

import pytest

from lib.node import Node, confman_bin, confman_only, wait_until
from lib.seal import sealed_node
from lib.web import curl

FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")


@confman_only
class Retention(unittest.TestCase):
    def serve(self, node):
        self.addCleanup(node.close)
        return node.start()

    def put(self, node, key, value, why=None):
        told = node.rest.post("txn", dict(changes=[dict(key=key, value=value)],
                                          **({"change_log": why} if why else {})))
        return told["revision"]

    def etcdctl(self, node, *args, code=0):
        done = subprocess.run(["etcdctl", "--endpoints", node.endpoint, *args],
                              env=dict(os.environ, ETCDCTL_API="3"), capture_output=True,
                              timeout=60)
        self.assertEqual(done.returncode, code, done)
        return done.stdout if code == 0 else done.stderr

    def compact(self, node):
        revision = node.rest.get("status")["revision"]
        self.etcdctl(node, "compact", "--physical", str(revision))
        return revision

    def history(self, node, key):
        return [(i.get("version"), i.get("value"), i.get("change_log"))
                for i in node.rest.get("history/" + key)["items"]]

    def restored(self, node):
        """Another server, from a backup of this one."""
        file = os.path.join(node.folder, "backup")
        other = Node(args=node.args)
        for args in (("save", file, "--endpoint", node.endpoint),
                     ("restore", file, "--data-dir", other.data)):
            done = subprocess.run([confman_bin(), "snapshot", *args], capture_output=True,
                                  text=True, timeout=60)
            self.assertEqual(done.returncode, 0, done.stderr)
        return self.serve(other)


class SurvivalTest(Retention):
    def fill(self, node):
        """Three versions of things that a rollback reads; the revision of the first ones."""
        self.put(node, "limit", 1, "first")
        self.put(node, "gone", "there")
        node.add_environments("staging")
        node.rest.put("environments/prod", dict(parent="staging"))
        node.rest.put("config/inherited?environment=staging", dict(value="from staging"))
        node.rest.put("flags/f", FLAG)
        first = node.rest.get("status")["revision"]
        self.put(node, "limit", 2, "second")
        node.rest.delete("config/gone")
        node.rest.put("environments/prod", dict(parent=None))
        node.rest.put("flags/f", dict(FLAG, defaultVariant="off"))
        self.put(node, "limit", 3, "third")
        return first

    def check(self, node, first):
        """The past is there for configs, and for nobody else."""
        self.assertEqual(self.history(node, "limit"),
                         [(3, 3, "third"), (2, 2, "second"), (1, 1, "first")])
        self.assertEqual(self.history(node, "gone"), [(None, None, None), (1, "there", None)])
        old = node.rest.get("config/limit?revision=%d" % first)
        self.assertEqual((old["version"], old["value"]), (1, 1))
        old = node.rest.get("config/inherited?environment=prod&revision=%d" % first)
        self.assertEqual(old["value"], "from staging")
        node.rest.expect(404, "GET", "config/inherited?environment=prod")
        page = node.rest.get("config?revision=%d" % first)["items"]
        self.assertEqual([i["key"] for i in page], ["gone", "limit"])
        told = node.rest.get("diff?prefix=&from=%d" % first)["items"]
        self.assertEqual([(i["key"], i["change"]) for i in told],
                         [("gone", "removed"), ("limit", "changed")])
        for key in ("confman/config/default/limit", "plain"):
            self.assertIn(b"has been compacted",
                          self.etcdctl(node, "get", key, "--rev", str(first), code=1))
        self.assertIn(b"has been compacted",
                      self.etcdctl(node, "watch", "confman/config/default/limit", "--rev",
                                   str(first), code=5))

    def test_compact_restart_restore_rollback(self):
        node = self.serve(Node())
        first = self.fill(node)
        self.etcdctl(node, "put", "plain", "1")
        self.etcdctl(node, "put", "plain", "2")
        self.compact(node)
        self.check(node, first)
        self.put(node, "other", 1)
        self.compact(node)
        self.assertEqual(node.stop(), 0)
        self.serve(node)
        node.rest.delete("config/other")
        self.check(node, first)
        other = self.restored(node)
        self.check(other, first)
        for server in (node, other):
            done = server.rest.post("rollback", dict(revision=first, everything=True))
            self.assertEqual(sorted((i["kind"], i["key"], i["change"]) for i in done["items"]), [
                ("config", "gone", "added"), ("config", "limit", "changed"),
                ("environment", "prod", "changed"), ("flag", "f", "changed")])
            self.assertEqual(server.rest.get("config/limit")["value"], 1)
            self.assertEqual(server.rest.get("config/gone")["version"], 2)
            self.assertEqual(server.rest.get("flags/f")["definition"], FLAG)

    def test_a_past_read_is_complete_or_refused(self):
        node = self.serve(Node(args=["--history-keep", "2"]))

        def set_rules(n):
            subprocess.run(["etcdctl", "--endpoints", node.endpoint, "put",
                            "confman/flagset/default", '{"$evaluators":{"r":{"var":"%d"}}}' % n],
                           check=True, capture_output=True)

        node.rest.put("environments/prod", dict(parent="default"))
        node.rest.put("flags/f", FLAG)
        set_rules(1)
        then = self.put(node, "app/limit", 1)
        query = "?environment=prod&revision=%d" % then
        flags = "flags" + query
        before = node.rest.get(flags + "&rules=true")
        node.rest.delete("flags/f")
        set_rules(2)
        self.compact(node)
        self.assertEqual(node.rest.get(flags + "&rules=true"), before)
        set_rules(3)
        self.compact(node)
        node.rest.expect(410, "GET", flags + "&rules=true")
        self.assertEqual(node.rest.get(flags)["flags"], before["flags"])
        for parent in "a", "b":
            node.rest.put("environments/" + parent, dict(parent="default"))
            node.rest.put("environments/prod", dict(parent=parent))
        self.compact(node)
        for path, own in ("config", 200), ("config/app/limit", 404), ("flags", 200):
            node.rest.expect(410, "GET", path + query)
            node.rest.expect(own, "GET", path + query + "&own=true")
        self.assertEqual(curl(f"{node.url}/spring/app/prod/{then}").status, 410)

    def test_as_many_as_are_asked_for(self):
        node = self.serve(Node(args=["--history-keep", "2"]))
        revisions = [self.put(node, "limit", i) for i in range(1, 6)]
        self.compact(node)
        self.assertEqual([v[0] for v in self.history(node, "limit")], [5, 4])
        self.assertEqual(node.rest.get("config/limit?revision=%d" % revisions[3])["value"], 4)
        for at in (revisions[0], revisions[2]):
            for method, path, body in (
                    ("GET", "config/limit?revision=%d" % at, None),
                    ("GET", "config?revision=%d" % at, None),
                    ("GET", "diff?key=limit&from=%d" % at, None),
                    ("POST", "rollback", dict(revision=at, key="limit")),
                    ("POST", "rollback", dict(revision=at, prefix=""))):
                self.assertEqual(node.rest.expect(410, method, path, body).json["code"],
                                 "compacted")


class TargetTest(Retention):
    """Back to a time, or to a version, after a compaction."""

    def rollback(self, node, status=(200,), **body):
        return node.rest.expect(status, "POST", "rollback", body).json

    def test_time_and_version(self):
        node = self.serve(Node())
        self.put(node, "app/a", 1)
        self.put(node, "app/gone", "x")
        then = node.rest.get("config/app/gone")["updated_at"]
        wait_until(lambda: node.rest.put("config/clock", dict(value=1))["updated_at"] > then, 5,
                   "the clock goes on")
        self.put(node, "app/a", 2)
        self.put(node, "app/new", 1)
        node.rest.delete("config/app/gone")
        self.compact(node)
        done = self.rollback(node, time=then, prefix="app/")
        self.assertEqual([(i["key"], i["change"]) for i in done["items"]],
                         [("app/a", "changed"), ("app/gone", "added"), ("app/new", "removed")])
        self.assertEqual(node.rest.get("config/app/a")["value"], 1)
        self.rollback(node, version=2, key="app/a")
        self.assertEqual(node.rest.get("config/app/a")["value"], 2)
        node.cli.must("rollback", "v1", "app/a")
        self.assertEqual(node.rest.get("config/app/a")["value"], 1)
        node.cli.must("rollback", then, "app/new", "app/gone")
        self.rollback(node, time="1999-01-01T00:00:00Z", key="app/a")
        node.rest.expect(404, "GET", "config/app/a")
        self.rollback(node, version=77, key="app/a", status=410)
        for body in (dict(time="soon", key="k"), dict(time=then, revision=3, key="k"),
                     dict(version=1, prefix="app/"), dict(version=1, keys=["a"]), dict(key="k")):
            self.rollback(node, status=400, **body)

    @pytest.mark.check
    def test_time_with_more_keys_than_one_page(self):
        node = self.serve(Node())
        values = {f"k{i}": i for i in range(1001)}
        node.rest.post("import?format=json&prefix=app/", values)
        then = node.rest.put("config/clock", dict(value=1))["updated_at"]
        wait_until(lambda: node.rest.put("config/clock", dict(value=1))["updated_at"] > then, 5,
                   "the clock advances")
        for scope, edits in ((dict(prefix="app/"), 1), (dict(everything=True), 200)):
            node.rest.post("import?format=json&prefix=app/", {f"k{i}": -1 for i in range(edits)})
            self.put(node, "app/new", 1)
            self.compact(node)
            self.assertEqual(self.rollback(node, time=then, **scope)["changed"], edits + 1)
            self.assertEqual(node.rest.get("export?format=json&prefix=app/"), values)
        plan = node.rest.post("rollback?dry_run=true",
                              dict(time="1999-01-01T00:00:00Z", prefix="app/"))
        self.assertEqual(plan["removed"], len(values))


class SecretTest(Retention):
    def test_destroyed_is_gone(self):
        """What a destroyed secret was, sealed as it is, leaves the store with the next
        compaction."""
        node = self.serve(sealed_node())
        node.rest.put("secrets/s", dict(data=dict(a="x" * 100)))
        (key,) = self.etcdctl(node, "get", "--prefix", "confman/secret/", "--keys-only").split()
        record = self.etcdctl(node, "get", key.decode(), "--print-value-only")
        sealed = record[-80:-8]
        file = os.path.join(node.folder, "backup")

        def in_backup():
            subprocess.run(["curl", "-s", "-o", file, node.url + "/v1/snapshot"], check=True)
            with open(file, "rb") as f:
                return sealed in f.read()

        self.assertTrue(in_backup())
        node.rest.post("secrets/s?action=destroy&versions=1", {})
        self.compact(node)
        self.assertFalse(in_backup())


class VersionTest(Retention):
    """A version of a name never comes twice."""

    def check(self, node, path, body):
        self.assertEqual(node.rest.put(path, body)["version"], 1)
        self.assertEqual(node.rest.put(path, body)["version"], 2)
        node.rest.delete(path)
        again = node.rest.expect(201, "PUT", path, body).json
        self.assertEqual(again["version"], 3)
        for old in ("1", "2"):
            node.rest.expect(412, "PUT", path, body, headers={"If-Match": '"%s"' % old})
        node.rest.expect((200, 201), "PUT", path, body, headers={"If-Match": '"3"'})
        return again["revision"]

    def test_deleted_and_made_again(self):
        node = self.serve(Node())
        paths = {"config/c": dict(value=1), "flags/f": FLAG, "environments/e": {},
                 "schemas/s": dict(type="object"), "guards/g": dict(approvals=0)}
        for path, body in paths.items():
            if not path.startswith("environments"):
                self.check(node, path, body)
        node.rest.expect(412, "POST", "txn", dict(changes=[dict(key="c", value=5, if_version=1)]))
        node.rest.post("txn", dict(changes=[dict(key="c", value=5, if_version=4)]))
        self.assertEqual([v[0] for v in self.history(node, "c")], [5, 4, 3, None, 2, 1])
        # etcd's clients see etcd's count.
        kv = json.loads(self.etcdctl(node, "get", "confman/config/default/c", "-w", "json"))
        self.assertEqual(kv["kvs"][0]["version"], 3)
        self.compact(node)
        self.assertEqual(node.stop(), 0)
        self.serve(node)
        self.assertEqual(node.rest.get("config/c")["version"], 5)
        node.rest.delete("config/c")
        self.compact(node)
        self.assertEqual(node.rest.put("config/c", dict(value=1))["version"], 6)
