"""Configs, flags and environments that are written as plain keys obey the usual rules."""
import json

import pytest

from lib.etcd_api import pb, prefix_end
from lib.events import Events
from lib.grpc_client import put_op
from lib.http_client import b64
from lib.node import Node
from lib.projects import FLAG, ProjectTest, add_user
from lib.upgrade import started_old, upgrade


class RawWriteTest(ProjectTest):
    """Root writes, because no permission skips these checks."""

    def setUp(self):
        self.name = self._testMethodName
        self.key = self.name + "/n"
        self.stored = b"confman/config/dev/" + self.key.encode()
        self.etcd = self.node.etcd.using(token=self.root.login("root"))

    def reason(self, method, etcd=None, **fields):
        refusal = (etcd or self.etcd).refusal(method, **fields)
        self.assertIsNotNone(refusal, fields)
        return refusal[1]

    def read(self, environment="dev"):
        found = self.root.get("config/%s?environment=%s" % (self.key, environment))
        return found["value"], found["type"]

    def subscribe(self):
        path = "/v1/subscribe?environment=dev&runs=0&key=" + self.key
        events = Events(self.node.port, path, {**self.root.headers, "X-Confman-Client": "app"})
        self.addCleanup(events.close)
        next(e for e in iter(events.next, None) if '"subscribed"' in e["data"])
        return events

    def test_a_schema_holds_in_every_api(self):
        self.root.put("schemas/" + self.key, dict(enum=["on", "off"]))
        self.assertIn(self.key + " in dev", self.reason("Put", key=self.stored, value=b"oops"))
        gateway = self.root.ask("POST", "/v3/kv/put", dict(key=b64(self.stored), value=b64("oops")))
        self.assertIn(self.key + " in dev", gateway.json["message"])
        done = self.node.cli.expect(1, "put", self.stored.decode(), "oops", user="root:pw")
        self.assertIn(self.key + " in dev", done.stderr)
        self.assertIsNone(self.etcd.get(self.stored))
        self.etcd.put(self.stored, "on")

    def test_every_branch_is_checked(self):
        self.root.put("schemas/" + self.key, dict(enum=["on", "off"]))
        absent = [pb.Compare(key=self.stored, target="VERSION", version=0)]
        on, off, bad = ([put_op(self.stored, value)] for value in (b"on", b"off", b"oops"))
        nested = [pb.RequestOp(request_txn=pb.TxnRequest(compare=absent, success=on, failure=bad))]
        for success, failure in (on, bad), (bad, on), (on, nested):
            self.reason("Txn", compare=absent, success=success, failure=failure)
        for value in "on", "off":
            self.etcd.must("Txn", compare=absent, success=on, failure=off)
            self.assertEqual(self.read()[0], value)

    def test_the_type_stays(self):
        self.root.set_config(self.key, 30, "default")
        self.assertIn("type number", self.reason("Put", key=self.stored, value=b"3O"))
        self.etcd.put(self.stored, "31\n")
        self.assertEqual(self.read(), (31, "number"))
        self.etcd.must("Txn", success=[put_op(self.stored, b"32")])
        self.assertEqual(self.read(), (32, "number"))

    def test_json_with_line_breaks_reaches_subscribers(self):
        self.root.set_config(self.key, {}, "dev")
        events = self.subscribe()
        self.etcd.put(self.stored, json.dumps(dict(a=[1]), indent=2))
        data = next(e["data"] for e in iter(events.next, None) if '"value"' in e["data"])
        self.assertIn('"value":{"a":[1]}', data)

    def test_references_hold(self):
        self.assertIn("missing", self.reason("Put", key=self.stored, value=b"${missing}"))
        self.etcd.put(self.stored, "a")
        self.root.set_config(self.name + "/user", "${%s}" % self.key, "dev")
        self.assertIn(self.name + "/user", self.reason("DeleteRange", key=self.stored))
        folder = self.stored[:-1]
        self.assertEqual(self.etcd.delete(folder, range_end=prefix_end(folder)), 2)

    def test_a_flag_and_an_environment_must_be_valid(self):
        flag = b"confman/flag/dev/" + self.name.encode()
        self.reason("Put", key=flag, value=b"oops")
        self.etcd.put(flag, json.dumps(FLAG))
        self.reason("Put", key=b"confman/env/dev", value=b'{"parent": "dev"}')
        self.reason("Put", key=b"confman/env/dev", value=b"oops")

    def test_limits_hold(self):
        self.root.put("guards/%s/" % self.name, dict(max_value_bytes=4, max_deleted_percent=50))
        self.reason("Put", key=self.stored, value=b"too long")
        for suffix in b"1", b"2", b"3":
            self.etcd.put(self.stored + suffix, "ok")
        self.reason("DeleteRange", key=self.stored, range_end=prefix_end(self.stored))

    def test_only_a_guard_can_be_overridden(self):
        self.root.put("guards/%s/" % self.name, dict(approvals=1))
        self.root.put("schemas/" + self.key, dict(enum=["on"]))
        self.root.post("roles/writer?action=grant",
                       dict(prefix=self.name, environment="dev", verbs=["write"]))
        add_user(self.root, "writer")
        self.root.put("users/writer", dict(roles=["writer"]))
        writer = self.node.etcd.using(token=self.root.login("writer"))
        self.assertIn("guard", self.reason("Put", writer, key=self.stored, value=b"on"))
        self.reason("Put", key=self.stored, value=b"oops")
        self.etcd.put(self.stored, "on")
        self.root.put("guards/%s/" % self.name, dict(refuse_raw=False))
        writer.put(self.stored, "on")
        self.reason("Put", writer, key=self.stored, value=b"oops")

    def test_a_denied_caller_learns_no_rule(self):
        self.root.put("schemas/" + self.key, False)
        viewer = self.node.etcd.using(token=self.shop.tokens["viewer"])
        self.assertEqual(viewer.refusal("Put", key=self.stored)[0], "PERMISSION_DENIED")

    def test_a_running_rollout_is_not_ended(self):
        self.root.set_config(self.key, "old", "dev")
        self.subscribe()
        self.root.post("rollouts?environment=dev", dict(
            changes=[dict(key=self.key, value="new")], waves=[dict(percent=1)], bake_s=3600))
        self.assertIn("rollout", self.reason("Put", key=self.stored, value=b"other"))


@pytest.mark.check
def test_invalid_old_data_stays_readable_and_can_be_repaired():
    with started_old(Node()) as node:
        node.rest.put("schemas/n", dict(enum=["on"]))
        for key in "confman/config/default/n", "confman/flag/default/f", "confman/config/a b/n":
            node.etcd.put(key, "oops")
        upgrade(node)
        assert node.rest.get("config/n")["value"] == "oops"
        assert node.etcd.refusal("Put", key=b"confman/config/default/n", value=b"oops")
        node.etcd.put("confman/config/default/n", "on")
        assert node.etcd.delete("\0", range_end=b"\0") >= 3
