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

JSON = ("-H", "content-type: application/json")
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")


@confman_only
class Retention(unittest.TestCase):
    def serve(self, node):
        self.addCleanup(node.close)
        return node.start()

    def ask(self, node, method, path, body=None, status=(200, 201), headers=()):
        a = curl(node.url + "/v1/" + path, *JSON, *headers, "-X", method,
                 body=None if body is None else json.dumps(body).encode())
        self.assertIn(a.status, status if isinstance(status, tuple) else (status,), a)
        return a.json if a.body else None

    def put(self, node, key, value, why=None):
        told = self.ask(node, "POST", "txn", dict(changes=[dict(key=key, value=value)],
                                                  **({"change_log": why} if why else {})))
        return told["revision"]

    def etcdctl(self, node, *args, code=0):
        done = subprocess.run(["etcdctl", "--endpoints", node.endpoint, *args],
                              env=dict(os.environ, ETCDCTL_API="3"), capture_output=True,
                              timeout=60)
        self.assertEqual(done.returncode, code, done)
        return done.stdout if code == 0 else done.stderr

    def compact(self, node):
        revision = self.ask(node, "GET", "status")["revision"]
        self.etcdctl(node, "compact", "--physical", str(revision))
        return revision

    def history(self, node, key):
        return [(i.get("version"), i.get("value"), i.get("change_log"))
                for i in self.ask(node, "GET", "history/" + key)["items"]]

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
        self.ask(node, "PUT", "environments/prod", dict(parent="staging"))
        self.ask(node, "PUT", "config/inherited?environment=staging", dict(value="from staging"))
        self.ask(node, "PUT", "flags/f", FLAG)
        first = self.ask(node, "GET", "status")["revision"]
        self.put(node, "limit", 2, "second")
        self.ask(node, "DELETE", "config/gone")
        self.ask(node, "PUT", "environments/prod", {})
        self.ask(node, "PUT", "flags/f", dict(FLAG, defaultVariant="off"))
        self.put(node, "limit", 3, "third")
        return first

    def check(self, node, first):
        """The past is there for configs, and for nobody else."""
        self.assertEqual(self.history(node, "limit"),
                         [(3, 3, "third"), (2, 2, "second"), (1, 1, "first")])
        self.assertEqual(self.history(node, "gone"), [(None, None, None), (1, "there", None)])
        old = self.ask(node, "GET", "config/limit?revision=%d" % first)
        self.assertEqual((old["version"], old["value"]), (1, 1))
        old = self.ask(node, "GET", "config/inherited?environment=prod&revision=%d" % first)
        self.assertEqual(old["value"], "from staging")
        self.ask(node, "GET", "config/inherited?environment=prod", status=404)
        page = self.ask(node, "GET", "config?revision=%d" % first)["items"]
        self.assertEqual([i["key"] for i in page], ["gone", "limit"])
        told = self.ask(node, "GET", "diff?prefix=&from=%d" % first)["items"]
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
        self.ask(node, "DELETE", "config/other")
        self.check(node, first)
        other = self.restored(node)
        self.check(other, first)
        for server in (node, other):
            done = self.ask(server, "POST", "rollback", dict(revision=first, everything=True))
            self.assertEqual(sorted((i["kind"], i["key"], i["change"]) for i in done["items"]), [
                ("config", "gone", "added"), ("config", "limit", "changed"),
                ("environment", "prod", "changed"), ("flag", "f", "changed")])
            self.assertEqual(self.ask(server, "GET", "config/limit")["value"], 1)
            self.assertEqual(self.ask(server, "GET", "config/gone")["version"], 2)
            self.assertEqual(self.ask(server, "GET", "flags/f")["definition"], FLAG)

    def test_a_past_read_is_complete_or_refused(self):
        node = self.serve(Node(args=["--history-keep", "2"]))

        def set_rules(n):
            subprocess.run(["etcdctl", "--endpoints", node.endpoint, "put",
                            "confman/flagset/default", '{"$evaluators":{"r":{"var":"%d"}}}' % n],
                           check=True, capture_output=True)

        self.ask(node, "PUT", "environments/prod", dict(parent="default"))
        self.ask(node, "PUT", "flags/f", FLAG)
        set_rules(1)
        then = self.put(node, "app/limit", 1)
        query = "?environment=prod&revision=%d" % then
        flags = "flags" + query
        before = self.ask(node, "GET", flags + "&rules=true")
        self.ask(node, "DELETE", "flags/f")
        set_rules(2)
        self.compact(node)
        self.assertEqual(self.ask(node, "GET", flags + "&rules=true"), before)
        set_rules(3)
        self.compact(node)
        self.ask(node, "GET", flags + "&rules=true", status=410)
        self.assertEqual(self.ask(node, "GET", flags)["flags"], before["flags"])
        for parent in "a", "b":
            self.ask(node, "PUT", "environments/" + parent, dict(parent="default"))
            self.ask(node, "PUT", "environments/prod", dict(parent=parent))
        self.compact(node)
        for path, own in ("config", 200), ("config/app/limit", 404), ("flags", 200):
            self.ask(node, "GET", path + query, status=410)
            self.ask(node, "GET", path + query + "&own=true", status=own)
        self.assertEqual(curl(f"{node.url}/spring/app/prod/{then}").status, 410)

    def test_as_many_as_are_asked_for(self):
        node = self.serve(Node(args=["--history-keep", "2"]))
        revisions = [self.put(node, "limit", i) for i in range(1, 6)]
        self.compact(node)
        self.assertEqual([v[0] for v in self.history(node, "limit")], [5, 4])
        self.assertEqual(self.ask(node, "GET", "config/limit?revision=%d" % revisions[3])["value"],
                         4)
        for at in (revisions[0], revisions[2]):
            for method, path, body in (
                    ("GET", "config/limit?revision=%d" % at, None),
                    ("GET", "config?revision=%d" % at, None),
                    ("GET", "diff?key=limit&from=%d" % at, None),
                    ("POST", "rollback", dict(revision=at, key="limit")),
                    ("POST", "rollback", dict(revision=at, prefix=""))):
                self.assertEqual(self.ask(node, method, path, body, status=410)["code"],
                                 "compacted")


class TargetTest(Retention):
    """Back to a time, or to a version, after a compaction."""

    def rollback(self, node, status=(200,), **body):
        return self.ask(node, "POST", "rollback", body, status=status)

    def cli(self, node, *args):
        done = subprocess.run([confman_bin(), "rollback", *args, "--endpoint", node.endpoint],
                              capture_output=True, text=True, timeout=30)
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_time_and_version(self):
        node = self.serve(Node())
        self.put(node, "app/a", 1)
        self.put(node, "app/gone", "x")
        then = self.ask(node, "GET", "config/app/gone")["updated_at"]
        wait_until(lambda: self.ask(node, "PUT", "config/clock", dict(value=1))["updated_at"]
                   > then, 5, "the clock goes on")
        self.put(node, "app/a", 2)
        self.put(node, "app/new", 1)
        self.ask(node, "DELETE", "config/app/gone")
        self.compact(node)
        done = self.rollback(node, time=then, prefix="app/")
        self.assertEqual([(i["key"], i["change"]) for i in done["items"]],
                         [("app/a", "changed"), ("app/gone", "added"), ("app/new", "removed")])
        self.assertEqual(self.ask(node, "GET", "config/app/a")["value"], 1)
        self.rollback(node, version=2, key="app/a")
        self.assertEqual(self.ask(node, "GET", "config/app/a")["value"], 2)
        self.cli(node, "v1", "app/a")
        self.assertEqual(self.ask(node, "GET", "config/app/a")["value"], 1)
        self.cli(node, then, "app/new", "app/gone")
        self.rollback(node, time="1999-01-01T00:00:00Z", key="app/a")
        self.ask(node, "GET", "config/app/a", status=404)
        self.rollback(node, version=77, key="app/a", status=410)
        for body in (dict(time="soon", key="k"), dict(time=then, revision=3, key="k"),
                     dict(version=1, prefix="app/"), dict(version=1, keys=["a"]), dict(key="k")):
            self.rollback(node, status=400, **body)

    @pytest.mark.check
    def test_time_with_more_keys_than_one_page(self):
        node = self.serve(Node())
        values = {f"k{i}": i for i in range(1001)}
        self.ask(node, "POST", "import?format=json&prefix=app/", values)
        then = self.ask(node, "PUT", "config/clock", dict(value=1))["updated_at"]
        wait_until(lambda: self.ask(node, "PUT", "config/clock", dict(value=1))["updated_at"]
                   > then, 5, "the clock advances")
        for scope, edits in ((dict(prefix="app/"), 1), (dict(everything=True), 200)):
            self.ask(node, "POST", "import?format=json&prefix=app/",
                     {f"k{i}": -1 for i in range(edits)})
            self.put(node, "app/new", 1)
            self.compact(node)
            self.assertEqual(self.rollback(node, time=then, **scope)["changed"], edits + 1)
            self.assertEqual(self.ask(node, "GET", "export?format=json&prefix=app/"), values)
        plan = self.ask(node, "POST", "rollback?dry_run=true",
                        dict(time="1999-01-01T00:00:00Z", prefix="app/"))
        self.assertEqual(plan["removed"], len(values))


class SecretTest(Retention):
    def test_destroyed_is_gone(self):
        """What a destroyed secret was, sealed as it is, leaves the store with the next
        compaction."""
        node = self.serve(sealed_node())
        self.ask(node, "PUT", "secrets/s", dict(data=dict(a="x" * 100)))
        (key,) = self.etcdctl(node, "get", "--prefix", "confman/secret/", "--keys-only").split()
        record = self.etcdctl(node, "get", key.decode(), "--print-value-only")
        sealed = record[-80:-8]
        file = os.path.join(node.folder, "backup")

        def in_backup():
            subprocess.run(["curl", "-s", "-o", file, node.url + "/v1/snapshot"], check=True)
            with open(file, "rb") as f:
                return sealed in f.read()

        self.assertTrue(in_backup())
        self.ask(node, "POST", "secrets/s?action=destroy&versions=1", {})
        self.compact(node)
        self.assertFalse(in_backup())


class VersionTest(Retention):
    """A version of a name never comes twice."""

    def check(self, node, path, body):
        self.assertEqual(self.ask(node, "PUT", path, body)["version"], 1)
        self.assertEqual(self.ask(node, "PUT", path, body)["version"], 2)
        self.ask(node, "DELETE", path)
        again = self.ask(node, "PUT", path, body, status=201)
        self.assertEqual(again["version"], 3)
        for old in ("1", "2"):
            self.ask(node, "PUT", path, body, status=412, headers=("-H", 'If-Match: "%s"' % old))
        self.ask(node, "PUT", path, body, headers=("-H", 'If-Match: "3"'))
        return again["revision"]

    def test_deleted_and_made_again(self):
        node = self.serve(Node())
        paths = {"config/c": dict(value=1), "flags/f": FLAG, "environments/e": {},
                 "schemas/s": dict(type="object"), "guards/g": dict(approvals=0)}
        for path, body in paths.items():
            if not path.startswith("environments"):
                self.check(node, path, body)
        self.ask(node, "POST", "txn", dict(changes=[dict(key="c", value=5, if_version=1)]),
                 status=412)
        self.ask(node, "POST", "txn", dict(changes=[dict(key="c", value=5, if_version=4)]))
        self.assertEqual([v[0] for v in self.history(node, "c")], [5, 4, 3, None, 2, 1])
        # etcd's clients see etcd's count.
        kv = json.loads(self.etcdctl(node, "get", "confman/config/default/c", "-w", "json"))
        self.assertEqual(kv["kvs"][0]["version"], 3)
        self.compact(node)
        self.assertEqual(node.stop(), 0)
        self.serve(node)
        self.assertEqual(self.ask(node, "GET", "config/c")["version"], 5)
        self.ask(node, "DELETE", "config/c")
        self.compact(node)
        self.assertEqual(self.ask(node, "PUT", "config/c", dict(value=1))["version"], 6)
