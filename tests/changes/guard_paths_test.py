"""Guards hold on the less common paths of a write, also when they are inherited or set late, and
the work to check them is bounded."""
import base64
import contextlib
import http.client
import json
import os
import signal
import time
import unittest

import grpc
import pytest

from lib.cluster import Cluster
from lib.command import run
from lib.fleet import QUICK, SECONDS, Program, ask
from lib.node import Node, confman_only, wait_until
from lib.regions import Federation

FLAG = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}
OFF_FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
ON = dict(OFF_FLAG, defaultVariant="on")
PLAN = {"waves": [{"percent": 1}], "bake_s": 0, "gates": [{"person": 1}]}


# Inherited guards hold on the less common paths of a write, and the work to check them is bounded.


def b64(text):
    return base64.b64encode(text.encode()).decode()


def raw_put(key, value, **more):
    return dict(more, key=b64("confman/" + key), value=b64(value))


def together(node, *requests):
    """Sends the requests to the stopped server, so that it checks all before it applies one."""
    with contextlib.ExitStack() as stack:
        connections = [http.client.HTTPConnection(node.endpoint, timeout=SECONDS) for _ in requests]
        node.process.send_signal(signal.SIGSTOP)
        try:
            for connection, (method, path, body) in zip(connections, requests):
                stack.callback(connection.close)
                connection.request(method, path, body and json.dumps(body),
                                   {"Content-Type": "application/json"})
        finally:
            node.process.send_signal(signal.SIGCONT)
        return [connection.getresponse().status for connection in connections]


@confman_only
class Base(unittest.TestCase):
    user = None

    @classmethod
    def setUpClass(cls):
        cls.node = Node(args=[*QUICK, "--bcrypt-cost", "4"])
        cls.node.args += ["--audit-log", os.path.join(cls.node.folder, "audit")]
        cls.node.start()
        cls.addClassCleanup(cls.node.close)

    def setUp(self):
        self.p = self._testMethodName[5:30] + "/"
        self.call("PUT", "/v1/environments/prod", {"parent": "default"})

    def call(self, method, path, body=None, code=None, user=None):
        status, answer, _ = ask(self.node.endpoint, method, path, body, user=user or self.user)
        self.assertEqual(answer["code"] if status >= 400 else None, code, answer)
        return answer

    def put(self, key, value, environment="default", code=None):
        return self.call("PUT", f"/v1/config/{self.p}{key}?environment={environment}",
                         {"value": value}, code)

    def value(self, key):
        return self.call("GET", f"/v1/config/{self.p}{key}?environment=prod&resolve=true")["value"]

    def guard(self, name="", code=None, **fields):
        return self.call("PUT", "/v1/guards/" + self.p + name, dict(fields, environments=["prod"]),
                         code)

    def put_raw(self, pairs):
        puts = [{"request_put": raw_put(*pair)} for pair in pairs]
        for i in range(0, len(puts), 100):
            self.call("POST", "/v3/kv/txn", {"success": puts[i:i + 100]})

    def until(self, path, condition):
        return wait_until(lambda: (lambda r: condition(r) and r)(self.call("GET", path)), SECONDS,
                          path)


class PathsTest(Base):
    @pytest.mark.check
    def test_a_scheduled_draft_meets_a_newer_guard(self):
        self.put("a", 1)
        draft = self.call("POST", "/v1/drafts", {"changes": [{"key": self.p + "a", "value": 2}]})
        path = "/v1/drafts/%d" % draft["id"]
        self.call("POST", path + ":schedule", {"at": int(time.time() + 3600) * 1000})
        self.guard(approvals=1)
        # Moves the time into the past, which the API refuses.
        state = raw_put("draft/%016d/state" % draft["id"], '{"state":"scheduled","at_ms":1}')
        self.call("POST", "/v3/kv/put", state)
        self.put_raw([("draft-due/%016d/%016d" % (1, draft["id"]), "{}")])
        self.assertIn("0 of 1 approvals", str(self.until(path, lambda d: d["state"] == "failed")))
        self.assertEqual(self.value("a"), 1)

    def test_mcp_and_grpc(self):
        self.put("a", 1)
        self.guard(approvals=1)
        arguments = {"title": "t", "changes": [{"key": self.p + "a", "value": 2}]}
        draft = self.call("POST", "/mcp", {
            "jsonrpc": "2.0", "id": 1, "method": "tools/call",
            "params": {"name": "propose_change", "arguments": arguments}})
        path = "/v1/drafts/%d" % draft["result"]["structuredContent"]["id"]
        self.assertEqual(self.call("GET", path)["approvals"]["needed"], 1)
        self.call("POST", path + ":publish", {}, "draft_state")
        key = (self.p + "a").encode()
        with grpc.insecure_channel(self.node.endpoint) as channel:
            delete = channel.unary_unary("/confman.v1.Configs/Delete")
            with self.assertRaises(grpc.RpcError) as refusal:
                delete(bytes([10, len(key)]) + key, timeout=SECONDS)
        self.assertIn("needs a review", refusal.exception.details())
        self.assertEqual(self.value("a"), 1)

    @pytest.mark.check
    def test_a_running_rollout_meets_a_new_guard(self):
        client = Program([self.node.endpoint], "default", "app; instance=i1")
        self.addCleanup(client.close)
        for name, fields, why in (("a", {"approvals": 1}, "approvals"),
                                  ("g", {"rollout": {"gates": [{"person": 2}]}}, "gates"),
                                  ("b", {"rollout": {"bake_s": 600}}, "bake time")):
            self.put(name, 1)
            wait_until(lambda name=name: self.p + name in client.values, SECONDS, "the client")
            path = "/v1/rollouts/%d" % self.call("POST", "/v1/rollouts", {
                "changes": [{"key": self.p + name, "value": 2}], "waves": [{}], "bake_s": 0,
                "gates": [{"person": 1}]})["id"]
            self.until(path, lambda r: r["state"] == "held")
            self.guard(name, **fields)
            self.call("POST", path + ":approve", {})
            self.until(path, lambda r, why=why: why in r.get("why", ""))
            self.assertEqual(self.value(name), 1)
            self.call("POST", path + ":abort", {})

    def test_a_new_guard_holds_the_next_wave(self):
        self.call("PUT", "/v1/flags/late", FLAG)
        path = "/v1/rollouts/%d" % self.call("POST", "/v1/rollouts", {
            "changes": [{"kind": "flag", "key": "late", "value": dict(FLAG, defaultVariant="off")}],
            "waves": [{"percent": 1}], "bake_s": 0, "gates": [{"person": 1}]})["id"]
        wave = self.until(path, lambda r: r["state"] == "held")["wave"]
        self.call("PUT", "/v1/guards/late",
                  {"flags": True, "approvals": 1, "environments": ["default"]})
        self.call("POST", path + ":approve", {})
        held = self.until(path, lambda r: "approvals it lacks" in r.get("why", ""))
        self.assertEqual(held["wave"], wave)
        self.call("POST", path + ":abort", {})

    def test_guarded_values_do_not_depend_on_leases(self):
        lease = self.call("POST", "/v3/lease/grant", {"TTL": 3600})["ID"]
        self.call("POST", "/v3/kv/put", raw_put(f"config/default/{self.p}n", "1", lease=lease))
        self.put("g/a", "${%sn}" % self.p)
        refusal = self.guard("g/", "guard_invalid", refuse_raw=True)
        self.assertIn(self.p + "n has a lease", str(refusal))
        self.put("g/a", "plain")
        self.guard("g/", refuse_raw=True)
        self.assertIn("lease", self.put("g/a", "${%sn}" % self.p, code="guard_raw")["detail"])
        self.put("n", "2")
        self.put("g/a", "${%sn}" % self.p)
        self.call("POST", "/v3/lease/revoke", {"ID": lease})
        self.assertEqual(self.value("g/a"), "2")

    def test_an_equal_value_does_not_hide_a_lease(self):
        lease = self.call("POST", "/v3/lease/grant", {"TTL": 3600})["ID"]
        self.call("POST", "/v3/kv/put", raw_put(f"config/default/{self.p}n", "1", lease=lease))
        self.put("far", "1")
        self.put("near", "${%sfar}" % self.p)
        self.put("g/a", "${%snear}" % self.p)
        self.guard("g/", refuse_raw=True)
        self.put("far", "${%sn}" % self.p, code="guard_raw")
        self.call("POST", "/v3/lease/revoke", {"ID": lease})

    def test_many_references_do_not_hide_a_lease(self):
        lease = self.call("POST", "/v3/lease/grant", {"TTL": 3600})["ID"]
        self.put_raw((f"config/default/{self.p}{i}", "1") for i in range(600))
        self.call("POST", "/v3/kv/put", raw_put(f"config/default/{self.p}n", "1", lease=lease))
        self.guard("g/", refuse_raw=True)
        many = "".join("${%s%s}" % (self.p, key) for key in (*range(600), "n"))
        self.put("g/a", many, "prod", "reference_limit")
        self.call("POST", "/v3/lease/revoke", {"ID": lease})

    def test_guarded_flags_do_not_depend_on_leases(self):
        def put(name, needs=None, code=None):
            more = {"prerequisites": [{"flag": needs, "variant": "on"}]} if needs else {}
            self.call("PUT", "/v1/flags/" + name, dict(FLAG, **more), code)
        lease = self.call("POST", "/v3/lease/grant", {"TTL": 3600})["ID"]
        self.call("POST", "/v3/kv/put", raw_put("flag/default/temp", json.dumps(FLAG), lease=lease))
        put("middle", "temp")
        self.call("PUT", "/v1/guards/pay",
                  {"flags": True, "refuse_raw": True, "environments": ["prod"]})
        put("pay", "temp", "guard_raw")
        put("pay", "middle", "guard_raw")
        put("middle")
        put("pay", "middle")
        put("middle", "temp", "guard_raw")

    def test_a_new_flag_must_serve_nothing(self):
        self.call("PUT", "/v1/guards/new-",
                  {"flags": True, "rollout": True, "environments": ["default"]})
        for flag in (dict(FLAG, kill=True, metadata={"offVariant": "on"}),
                     {"enabled": False, "variants": {"off": "new"}}):
            self.call("PUT", "/v1/flags/new-a", flag, "guard_rollout")
        for i, flag in enumerate((dict(FLAG, state="DISABLED"), {"enabled": False},
                                  dict(FLAG, kill=True), {"enabled": False, "defaultVariant": "on"},
                                  {"enabled": False, "variants": {"off": True}})):
            self.call("PUT", "/v1/flags/new-%d" % i, flag)

    def test_a_kill_switch_stops_a_scheduled_draft(self):
        off = dict(FLAG, state="DISABLED")

        def changes(value):
            return {"changes": [{"kind": "flag", "key": "launch", "value": value}]}

        def version_after(path, body):
            self.call("POST", path, body)
            return self.call("GET", "/v1/flags/launch")["version"]
        self.call("POST", "/v1/txn", changes(off))
        path = "/v1/drafts/%d" % self.call("POST", "/v1/drafts", changes(FLAG))["id"]
        self.assertEqual(version_after("/v1/txn", changes(off)), 1)
        self.call("POST", path + ":schedule", {"at": "2099-01-01T00:00:00Z"})
        self.assertEqual(version_after("/v1/import?format=flags", {"flags": {"launch": off}}), 1)
        self.call("PUT", "/v1/guards/launch", {"flags": True, "approvals": 1})
        for _ in range(2):
            self.assertEqual(version_after("/v1/txn", changes(off)), 2)
        self.call("DELETE", "/v1/guards/launch")
        self.assertIn("changed since", str(self.call("POST", path + ":publish", {}, "conflict")))

    def test_a_kill_switch_on_an_inherited_flag_that_is_stored_as_off(self):
        def disable(name):
            done = run(self.node.endpoint, self.node.folder, "flag", "disable", name, "-e", "prod")
            self.assertEqual(done.returncode, 0, done.stderr)

        def count_on(name):
            path = "/v1/flags/%s:evaluate?environment=prod" % name
            answers = (ask(self.node.endpoint, "POST", path, {"context": {"targetingKey": str(i)}})
                       for i in range(20))
            return sum(answer[1].get("value") is True for answer in answers)

        def launch(name, **fields):
            return {"changes": [dict(kind="flag", key=name, value=dict(FLAG, **fields))]}
        for name in "held-rolling", "held-due":
            self.call("POST", "/v1/txn", launch(name, state="DISABLED"))
        self.call("POST", "/v1/txn", launch("base", defaultVariant="off", kill=True, enabled=False))
        self.call("PUT", "/v1/flags/held-dependent", dict(
            FLAG, defaultVariant="off", targeting={"if": [True, "on"]},
            prerequisites=[{"flag": "base", "variant": "on"}]))
        for name in "held-rolling", "base":
            rollout = self.call("POST", "/v1/rollouts", dict(
                changes=[dict(op="switch_on", kind="flag", key=name, value=FLAG)],
                waves=[{"percent": 50}, {"percent": 100}], bake_s=3600, beside=True))
            self.addCleanup(self.call, "POST", "/v1/rollouts/%d:abort" % rollout["id"], {})
        draft = self.call("POST", "/v1/drafts?environment=prod", launch("held-due"))
        path = "/v1/drafts/%d" % draft["id"]
        self.call("POST", path + ":schedule", {"at": "2099-01-01T00:00:00Z"})
        # The guard would hold back a wave that has not started yet.
        wait_until(lambda: count_on("held-rolling") and count_on("held-dependent"), SECONDS,
                   "the first waves")
        self.call("PUT", "/v1/guards/held", dict(flags=True, approvals=1, environments=["prod"]))
        for name, affected in ("held-rolling", "held-rolling"), ("base", "held-dependent"):
            self.assertGreater(count_on(affected), 0)
            disable(name)
            self.assertEqual(count_on(affected), 0)
        disable("held-due")
        self.assertIn("changed since", str(self.call("POST", path + ":publish", {}, "conflict")))
        self.call("DELETE", "/v1/flags/held-rolling?environment=prod", code="guard_approvals")
        self.call("DELETE", "/v1/flags/base?environment=prod", code="rollout_overlaps")
        # The same definition in other bytes.
        self.call("PUT", "/v1/flags/base?environment=prod",
                  dict(FLAG, defaultVariant="off", kill=True))
        self.call("DELETE", "/v1/flags/base?environment=prod", code="rollout_overlaps")
        self.call("POST", "/v1/txn?environment=prod",
                  [dict(op="switch_on", kind="flag", key="held-due")], "guard_approvals")

    def test_every_way_to_switch_a_flag_off_ends_its_rollout(self):
        off = dict(FLAG, state="DISABLED")
        many = {"many-%d" % i: off for i in range(200)}
        where = "environment=ending"
        self.node.add_environments("ending")
        disable = ("/v1/txn?" + where, {"changes": [dict(kind="flag", key="ending", value=off)]})
        before = self.call("POST", *disable)["revision"]
        back = ("/v1/rollback", dict(kind="flag", environment="ending", prefix="", revision=before))
        for path, body in (
                disable, ("/v1/import?format=flags&" + where, {"flags": {"ending": off}}), back,
                ("/v1/import?format=flags&" + where, {"flags": dict(many, ending=off)}), back):
            rollout = self.call("POST", "/v1/rollouts?" + where, {
                "changes": [dict(kind="flag", key="ending", value=FLAG)],
                "waves": [{"percent": 50}, {"percent": 100}], "bake_s": 3600})
            self.call("PUT", "/v1/guards/ending", {"flags": True, "approvals": 1})
            self.call("POST", path, body)
            self.until("/v1/rollouts/%d" % rollout["id"], lambda r: r["state"] == "undone")
            self.call("DELETE", "/v1/guards/ending")

    def test_a_kill_switch_cannot_fall_back_to_on(self):
        ruled = dict(FLAG, targeting={"if": [{"var": "beta"}, "on", "off"]})
        flags = {"fall-on": ruled, "fall-off": dict(ruled, defaultVariant="off"),
                 "fall-static": FLAG, "ground": dict(ruled, defaultVariant="off"),
                 "fall-needs": dict(ruled, prerequisites=[{"flag": "ground", "variant": "on"}])}

        def put(name, code=None, **fields):
            self.call("PUT", "/v1/flags/" + name, dict(flags[name], **fields), code)
        for name in flags:
            put(name)
        self.call("PUT", "/v1/guards/fall-",
                  {"flags": True, "approvals": 1, "environments": ["prod"]})
        put("fall-on", "guard_approvals", kill=True, metadata={"offVariant": "on"})
        put("fall-on", kill=True)
        self.assertIs(self.call("POST", "/v1/flags/fall-on:evaluate", {})["value"], False)
        put("ground", kill=True)
        put("ground", kill=True, state="DISABLED")
        put("fall-off", kill=True)
        put("fall-static", kill=True)

    def test_the_kill_switch_of_a_prerequisite_is_immediate(self):
        def put(name, code=None, needs=None, **fields):
            more = {"prerequisites": [dict(zip(("flag", "variant"), needs))]} if needs else {}
            self.call("PUT", "/v1/flags/" + name, {"enabled": True, **more, **fields}, code)
        for name in ("legacy", "root", "basis"):
            put(name)
        put("stem", needs=("root", "on"))
        for i, needs in enumerate((("legacy", "off"), ("stem", "off"), ("basis", "on"))):
            put("leaf-%d" % i, needs=needs)
        self.call("PUT", "/v1/guards/leaf-",
                  {"flags": True, "approvals": 1, "environments": ["prod"]})
        for name in ("legacy", "root", "basis"):
            put(name, enabled=False)
            put(name, "guard_approvals")

    def test_an_inner_plan_cannot_loosen_the_outer(self):
        def plan(outer, inner):
            for name, fields in (("wave-", outer), ("wave-a", inner)):
                self.call("PUT", "/v1/guards/" + name,
                          {"flags": True, "rollout": fields, "environments": ["default"]})
            answer = self.call("POST", "/v1/rollouts?dry_run=true", {"changes": [
                {"kind": "flag", "key": "wave-a", "value": dict(FLAG, defaultVariant="off")}]})
            return dict(answer, waves=[w.get("percent") for w in answer["waves"]])

        def waves(*percents):
            return {"waves": [{"percent": p} for p in percents]}
        self.call("PUT", "/v1/flags/wave-a", FLAG)
        loose = {"bake_s": 0, "errors_max": 9, "restarts_percent": 100, "unhealthy_s": 99,
                 "away_s": 99, "beside": True, "by": ["region"], "reporters": ["x"], "waves": [{}]}
        default, merged = plan({}, {}), plan({}, loose)
        for field in loose:
            self.assertEqual(merged.get(field), default.get(field), field)
        self.assertEqual(plan({}, {"bake_s": 301})["bake_s"], 301)
        self.assertEqual(plan({"bake_s": 1}, {})["bake_s"], 1)
        self.assertEqual(plan(waves(20), waves(98, 99))["waves"], [20, None])
        self.assertEqual(plan(waves(20), waves(5, 30))["waves"], [5, 30, None])
        self.assertEqual(plan(waves(20), {})["waves"], [20, None])

    def test_a_plan_for_another_environment_cannot_loosen_a_guard(self):
        def start(prod, other, code=None):
            for name, plan, environment in (("two-a", prod, "prod"), ("two-", other, "default")):
                self.call("PUT", "/v1/guards/" + name,
                          {"flags": True, "rollout": plan, "environments": [environment]})
            change = {"kind": "flag", "key": "two-a", "value": dict(FLAG, defaultVariant="off")}
            return self.call("POST", "/v1/rollouts?dry_run=true", {"changes": [change]}, code)
        self.call("PUT", "/v1/flags/two-a", FLAG)
        loose = {"waves": [{}], "bake_s": 0, "errors_max": 9}
        half = {"waves": [{"percent": 50}], "bake_s": 20}
        for prod, expected in ((True, (4, 10, 0)), (half, (2, 20, 0)), ({}, (4, 300, 0))):
            plan = start(prod, loose)
            self.assertEqual((len(plan["waves"]), plan["bake_s"], plan["errors_max"]), expected)
        labeled = {"waves": [{"percent": 1, "where": {"tier": "test"}}]}
        for prod, other in ((half, labeled), (True, labeled), (True, {"waves": [{"percent": 51}]}),
                            (half, {}), ({"reporters": ["a"]}, {}), (True, {"reporters": ["a"]}),
                            ({}, {"by": ["zone"]}), ({"hours": "mon"}, {"hours": "tue"})):
            refusal = str(start(prod, other, "guard_rollout"))
            self.assertIn('"two-a" in prod', refusal)
            self.assertIn('"two-" in default', refusal)

    def test_size_of_the_value_behind_an_override(self):
        self.guard(max_value_bytes=10)
        self.put("a", 1, "prod")
        self.put("a", "x" * 11)
        self.call("DELETE", f"/v1/config/{self.p}a?environment=prod", code="guard_size")

    def test_one_branch_of_a_raw_transaction_cannot_hide_another(self):
        self.call("PUT", "/v1/environments/base", {"parent": "default"})
        self.put("a", 1)
        self.put("a", 2, "base")
        self.guard(refuse_raw=True)
        self.call("POST", "/v3/kv/txn", {
            "success": [{"request_put": raw_put("env/prod", '{"parent":"base"}')}],
            "failure": [{"request_delete_range": {"key": b64(f"confman/config/base/{self.p}a")}}]},
            code=9)
        self.assertEqual(self.value("a"), 1)

    def test_racing_raw_writes_are_checked_again(self):
        self.call("PUT", "/v1/environments/base", {"parent": "default"})
        self.call("PUT", "/v1/environments/prod", {"parent": "base"})
        self.put_raw([(f"config/{e}/{self.p}{i}", "1") for e in ("default", "base", "dev")
                      for i in range(12)])
        self.addCleanup(self.call, "DELETE", "/v1/guards/" + self.p)
        self.guard(approvals=1, refuse_raw=True)
        for i in range(12):
            key = f"config/default/{self.p}{i}"
            put = raw_put(key, "2")
            raw = [("POST", "/v3/kv/put", put),
                   ("POST", "/v3/kv/txn", {"success": [{"request_put": put}]}),
                   ("POST", "/v3/kv/deleterange", {"key": put["key"]})][i % 3]
            native = ("DELETE", f"/v1/config/{self.p}{i}?environment=base", None)
            statuses = together(self.node, *[raw, native][::1 if i % 2 else -1])
            self.assertEqual(sum(status < 300 for status in statuses), 1, (i, statuses))
            self.assertEqual(str(self.value(i)), "1")
        harmless = [("POST", "/v3/kv/deleterange", {"key": b64(f"confman/config/dev/{self.p}{i}")})
                    for i in range(12)]
        self.assertEqual(together(self.node, *harmless), [200] * 12)

    def test_a_rollout_start_races_a_deleted_override(self):
        off = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
        names = [f"raced{i}" for i in range(7)]
        self.node.add_environments("top")
        self.call("PUT", "/v1/environments/middle", {"parent": "top"})
        self.call("PUT", "/v1/environments/live", {"parent": "middle"})
        self.put_raw([(f"flag/{e}/{n}", json.dumps(off)) for e in ("top", "middle") for n in names])
        self.call("PUT", "/v1/guards/raced", {"flags": True, "environments": ["live"],
                                              "rollout": {"waves": [{"percent": 1}]}})
        self.addCleanup(self.call, "DELETE", "/v1/guards/raced")
        for i, name in enumerate(names):
            change = {"kind": "flag", "key": name, "value": dict(off, defaultVariant="on")}
            plan = {"waves": [{"percent": 99}], "changes": [change]}
            # A start first counts clients. Conflicting writes delay the deletion by varying times.
            delays = [("PUT", f"/v1/environments/delay{k}", {"parent": ("top", "middle")[i % 2]})
                      for k in range(i)]
            started, *_, deleted = together(
                self.node, ("POST", "/v1/rollouts?environment=top", plan), *delays,
                ("DELETE", f"/v1/flags/{name}?environment=middle", None))
            for r in self.call("GET", "/v1/rollouts?state=active")["items"]:
                if r["changes"][0]["key"] == name:
                    self.call("POST", "/v1/rollouts/%d:abort" % r["id"], {})
            self.assertEqual((started == 201) + (deleted == 200), 1, (i, started, deleted))

    def test_a_rollout_step_races_a_new_guard(self):
        off = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
        self.call("PUT", "/v1/flags/stepped", off)
        change = {"kind": "flag", "key": "stepped", "value": dict(off, defaultVariant="on")}
        path = "/v1/rollouts/%d" % self.call("POST", "/v1/rollouts", {"changes": [change]})["id"]
        self.addCleanup(self.call, "POST", path + ":abort", {})
        self.addCleanup(self.call, "DELETE", "/v1/guards/stepped")
        wait_until(lambda: self.call("GET", path)["wave"], SECONDS, "the first wave")

        def last_record(start, end="", revision=0):
            body = {"key": b64(start), "range_end": b64(end), "revision": revision}
            return self.call("POST", "/v3/kv/range", body)["kvs"][-1]
        states = "confman/rollout-state/", "confman/rollout-state0"
        before = last_record(*states)
        _, skipped = together(
            self.node, ("PUT", "/v1/guards/stepped", {"flags": True, "approvals": 1}),
            ("POST", path + ":next", {"wave": 1}))
        guarded = last_record("confman/guard/stepped")["mod_revision"]
        self.assertIn(skipped, (200, 409))
        if skipped == 200:  # only if it was written before the guard
            self.assertNotEqual(last_record(*states, guarded), before)

    def test_a_write_that_changes_nothing_takes_no_revision(self):
        self.guard(max_value_bytes=100)
        revision = self.call("POST", "/v3/kv/range", {"key": "AA=="})["header"]["revision"]
        self.call("DELETE", f"/v1/config/{self.p}none", code="config_not_found")
        for path in ("/v1/environments/none", "/v1/flags/none"):
            self.assertEqual(ask(self.node.endpoint, "DELETE", path)[0], 404)
        self.assertEqual(self.call("POST", "/v3/kv/range", {"key": "AA=="})["header"]["revision"],
                         revision)

    def test_the_fence_key_is_not_shown_as_a_change(self):
        self.guard(max_value_bytes=100)
        self.put("n", 1)
        self.put("a", "${%sn}" % self.p)
        self.assertIn("kvs", self.call("POST", "/v3/kv/range", {"key": b64("confman/fence")}))
        for path in ("/v1/keys", "/v1/config", "/v1/export?format=json", "/v1/timeline",
                     "/v1/audit"):
            self.assertNotIn("confman/fence", json.dumps(self.call("GET", path)), path)

    def import_after(self, meanwhile, query=""):
        """Returns the response to a large import that changes z after `meanwhile` has run."""
        self.put("z", "ok")
        self.put("user", "${%sz}" % self.p, "prod")
        meanwhile()
        values = dict({"k%d" % i: 1 for i in range(130)}, z="too long")
        return self.node.rest.using(user=self.user and self.user + ":pw").ask(
            "POST", f"import?format=json&prefix={self.p}{query}", values)

    def test_a_large_import_meets_a_rollout_guard(self):
        answer = self.import_after(lambda: self.guard("z", rollout=True))
        self.assertEqual((answer.json["code"], self.value("z")), ("guard_rollout", "ok"))

    def test_a_large_import_meets_a_running_rollout(self):
        program = Program([self.node.endpoint], "prod", "shop; instance=1")
        self.addCleanup(program.close)

        def roll_out():
            self.guard("url", rollout={"waves": [{}], "bake_s": 3600})
            changes = [{"key": self.p + "url", "value": "${%sz}" % self.p}]
            started = self.call("POST", "/v1/rollouts?environment=prod", {"changes": changes})
            self.addCleanup(self.call, "POST", "/v1/rollouts/%d:abort" % started["id"], {})
        self.assertIn("is delivering", self.import_after(roll_out).text)

    def test_a_large_import_with_now_passes_a_rollout_guard(self):
        answer = self.import_after(lambda: self.guard("z", rollout=True), "&now=true")
        self.assertEqual((answer.status, self.value("z")), (200, "too long"))

    def test_a_large_import_meets_a_schema_of_a_dependent(self):
        answer = self.import_after(
            lambda: self.call("PUT", f"/v1/schemas/{self.p}user", {"maxLength": 3}))
        self.assertEqual((answer.json["code"], self.value("z")), ("schema_violated", "ok"))


@pytest.mark.check
class LimitsTest(Base):
    def test_work_is_bounded(self):
        self.put_raw([("env/e%d" % i, '{"parent":"default"}') for i in range(190)])
        guard = json.dumps({"environments": ["e"] * 1000}, separators=(",", ":"))
        self.put_raw([("guard/" + "g/" * i, guard) for i in range(1, 121)])
        changes = [{"key": "g/" * 120 + str(i), "value": 1} for i in range(100)]
        for path in ("/v1/txn", "/v1/drafts", "/v1/rollouts"):
            status, answer, _ = ask(self.node.endpoint, "POST", path, {"changes": changes})
            self.assertGreaterEqual(status, 400)
            self.assertIn("change fewer keys at once", str(answer))
        self.call("POST", "/v1/txn", {"changes": changes[:1]})


@pytest.mark.check
class UsersTest(Base):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        steps = [("PUT", "/v1/roles/" + name, {"grants": [
            {"environment": e, "prefix": "", "verbs": verbs} for e in ("default", "prod")]})
            for name, verbs in (("writer", ["write"]), ("rescuer", ["write", "override"]))]
        users = dict({"u%d" % i: "writer" for i in range(10)}, root="root", eve="rescuer")
        steps.append(("POST", "/v3/auth/role/add", {"name": "root"}))
        for name, role in users.items():
            steps += [("POST", "/v3/auth/user/add", {"name": name, "password": "pw"}),
                      ("POST", "/v3/auth/user/grant", {"user": name, "role": role})]
        for step in steps + [("POST", "/v3/auth/enable", {})]:
            ask(cls.node.endpoint, *step)
        cls.user = "root"

    def raw_as(self, user, put):
        token = ask(self.node.endpoint, "POST", "/v3/auth/authenticate",
                    {"name": user, "password": "pw"})[1]["token"]
        return ask(self.node.endpoint, "POST", "/v3/kv/put", put, authorization=token)[0]

    def test_the_largest_draft_with_the_most_approvals(self):
        self.guard(approvals=10)
        changes = [{"key": self.p + str(i), "value": i} for i in range(120)]
        path = "/v1/drafts/%d" % self.call("POST", "/v1/drafts", {"changes": changes})["id"]
        for i in range(10):
            self.call("POST", path + ":publish", {}, "draft_state")
            self.call("POST", path + ":approve", {}, user="u%d" % i)
        self.call("POST", path + ":publish", {}, user="u0")
        self.assertEqual(self.value("119"), 119)

    def test_only_required_approvals_forbid_new_prerequisites_in_one_wave(self):
        for name in ("needs", "needed"):
            self.call("PUT", "/v1/flags/" + name, FLAG)
        value = dict(FLAG, prerequisites=[{"flag": "needed", "variant": "on"}])
        body = {"changes": [{"kind": "flag", "key": "needs", "value": value}]}
        start = {"draft": self.call("POST", "/v1/drafts", body)["id"], "waves": [{}]}
        approve = "/v1/drafts/%d:approve" % start["draft"]
        self.call("POST", approve, {}, user="u0")
        self.call("POST", "/v1/rollouts?dry_run=true", start)
        self.call("PUT", "/v1/guards/needs",
                  {"flags": True, "approvals": 1, "environments": ["prod"]})
        self.call("POST", approve, {}, user="u1")
        self.call("POST", "/v1/rollouts", start, "rollout_invalid")

    def test_an_override_is_audited(self):
        self.guard(refuse_raw=True)
        put = raw_put(f"config/default/{self.p}a", "1")
        self.assertEqual([self.raw_as(user, put) for user in ("u0", "eve")], [400, 200])

        def overrides():
            with open(os.path.join(self.node.folder, "audit"), encoding="utf-8") as log:
                return [line for line in log if '"override":true' in line]
        [record] = wait_until(overrides, SECONDS, "the audit record")
        self.assertIn('"eve"', record)

    def test_a_deletion_limit_reveals_no_hidden_count(self):
        self.call("PUT", "/v1/environments/hidden", {"parent": "default"})
        for key, environment in (("a", "default"), ("b", "default"), ("c", "hidden")):
            self.put(key, 1, environment)
        self.call("PUT", "/v1/guards/" + self.p,
                  {"max_deleted_percent": 10, "environments": ["hidden"]})
        body = {"changes": [{"key": self.p + key, "op": "delete"} for key in "ab"]}
        self.assertIn("2 of 3", str(self.call("POST", "/v1/txn", body, "guard_deletes")))
        self.assertNotIn("2 of 3", str(self.call("POST", "/v1/txn", body, "guard_deletes", "u0")))

    def test_a_dry_run_reveals_no_hidden_inherited_value(self):
        self.put("a", "classified", "hidden")
        self.put("a", 1, "prod")
        self.call("PUT", "/v1/environments/hidden", {})
        self.call("PUT", "/v1/environments/prod", {"parent": "hidden"})
        self.addCleanup(self.call, "PUT", "/v1/environments/prod", {"parent": "default"})
        self.guard(max_value_bytes=100)
        path = f"/v1/config/{self.p}a?environment=prod&dry_run=true"
        self.assertIn("classified", str(self.call("DELETE", path)))
        reached, = self.call("DELETE", path, user="u0")["reaches"]
        self.assertEqual((reached["inherited"], reached["more_inherited"]), ([], True))

    def test_can_i_knows_whether_an_approval_counts(self):
        self.call("PUT", "/v1/environments/far", {"parent": "default"})
        path = f"/v1/can-i?user=u0&verb=approve&resource={self.p}a"
        self.guard(approvals=1)
        self.assertTrue(self.call("GET", path)["allowed"])
        self.call("PUT", "/v1/guards/" + self.p, {"approvals": 1, "environments": ["far"]})
        answer = self.call("GET", path)
        self.assertEqual((answer["allowed"], answer["decided_by"]), (False, "guard"))

    def test_users_cannot_put_the_fence_key(self):
        self.assertEqual(self.raw_as("u0", raw_put("fence", "")), 403)


@confman_only
@pytest.mark.check
class ClusterTest(unittest.TestCase):
    def test_a_lagging_follower_refuses_a_raw_write(self):
        with Cluster(3, proxied=True) as cluster:
            leader, follower = cluster.leader(), cluster.followers()[0]
            cluster.proxy.tell("delay", leader.number, follower.number, 300)
            self.assertEqual(ask(leader.endpoint, "PUT", "/v1/guards/a", {"refuse_raw": True})[0],
                             201)
            put = raw_put("config/default/a", "1")
            self.assertIn("a guard refuses",
                          str(ask(follower.endpoint, "POST", "/v3/kv/put", put)[1]))
            put = raw_put("config/default/b", "1")
            self.assertEqual(ask(follower.endpoint, "POST", "/v3/kv/put", put)[0], 200)

    def test_forwarded_writes_and_restored_conflicts(self):
        with Federation(eu=1, us=1) as regions:
            eu, us = regions.join()
            eu.do("PUT", "environments/prod", {"parent": "default"})
            regions.settle()
            with regions.without(eu):
                us.cli("region", "home", "confman/", "us", "--force")
                us.do("PUT", "config/k", {"value": "reviewed"})
                eu.do("PUT", "config/k", {"value": "late"})
            us.do("PUT", "guards/k", {"approvals": 1, "refuse_raw": True, "environments": ["prod"]})
            self.assertEqual(eu.ask("PUT", "config/k", {"value": "1"}).json["code"],
                             "guard_approvals")
            eu.do("PUT", "config/other", {"value": "${k}"})
            answer = ask(eu.door.endpoint, "POST", "/v3/kv/put", raw_put("config/default/k", "1"))
            self.assertGreaterEqual(answer[0], 400)
            [conflict] = eu.get("conflicts")["items"]
            self.assertIn("guard", eu.cli("region", "restore", conflict["id"], status=1))
            self.assertEqual(us.get("config/k?environment=prod")["value"], "reviewed")
            # These conflict on the fence. Their retries are not a mass deletion.
            puts = [{"request_put": raw_put(f"config/dev/{i // 30}/{i}", "1")} for i in range(900)]
            for i in range(0, 900, 100):
                ask(us.door.endpoint, "POST", "/v3/kv/txn", {"success": puts[i:i + 100]})
            deletes = [("POST", "/v3/kv/deleterange",
                        {"key": b64(f"confman/config/dev/{i}/"),
                         "range_end": b64(f"confman/config/dev/{i}0")})
                       for i in range(30)]
            self.assertEqual(together(us.door, *deletes), [200] * 30)


@confman_only
class LateGuardTest(unittest.TestCase):
    """A guard's rollout plan holds for rollouts that are running and for drafts that are
    scheduled."""

    @classmethod
    def setUpClass(cls):
        cls.node = Node(args=[*QUICK])
        cls.node.start()
        cls.addClassCleanup(cls.node.close)
        cls.node.add_environments("top", "next", "base")

    def call(self, method, path, body=None, code=None):
        status, answer, _ = ask(self.node.endpoint, method, "/v1/" + path, body)
        self.assertEqual(answer["code"] if status >= 400 else None, code, answer)
        return answer

    def until(self, path, condition):
        return wait_until(lambda: (lambda r: condition(r) and r)(self.call("GET", path)), SECONDS,
                          path)

    def change_guard_in_first_wave(self, name, before, after):
        self.call("PUT", "flags/" + name, OFF_FLAG)
        if before:
            self.call("PUT", "guards/" + name, {"flags": True, "rollout": before})
        body = dict({} if before else PLAN, changes=[{"kind": "flag", "key": name, "value": ON}])
        path = "rollouts/%d" % self.call("POST", "rollouts", body)["id"]
        wave = self.until(path, lambda r: r["state"] == "held")["wave"]
        self.call("PUT", "guards/" + name, {"flags": True, "rollout": after})
        self.call("POST", path + ":approve", {})
        return path, wave

    def test_a_new_or_stricter_plan_holds_the_next_wave(self):
        for name, before, change, why in (
                ("new", None, {"gates": [{"person": 2}]}, "gates it lacks"),
                ("longer", PLAN, {"bake_s": 600}, "longer bake time"),
                ("slower", PLAN, {"waves": [{"percent": 1}, {"percent": 5}]}, "more waves")):
            with self.subTest(name):
                path, wave = self.change_guard_in_first_wave(name, before, dict(PLAN, **change))
                held = self.until(path, lambda r, why=why: why in r.get("why", ""))
                self.assertEqual(held["wave"], wave)
                self.call("POST", path + ":next", {}, "rollout_state")
                self.call("DELETE", "guards/" + name)
                # May be refused because the rollout has advanced by itself, but not for the guard.
                answer = ask(self.node.endpoint, "POST", f"/v1/{path}:next", {"wave": wave})
                self.assertIn(answer[0], (200, 409), answer)
                self.assertNotIn("next step is refused", str(answer))
                self.until(path, lambda r, wave=wave: r["wave"] > wave)

    def start_with_config(self, name, query="", **plan):
        program = Program([self.node.endpoint], "default", name + "; instance=1; tier=canary")
        self.addCleanup(program.close)
        changes = [{"kind": "flag", "key": name, "value": ON}, {"key": "c" + name, "value": 1}]
        return self.call("POST", "rollouts" + query, dict(plan, changes=changes))

    def test_flags_beside_configs_keep_a_small_first_wave(self):
        plan = {"waves": [{"where": {"tier": "canary"}}, {"percent": 90}]}
        self.call("PUT", "flags/mixed", OFF_FLAG)
        self.call("PUT", "guards/mixed", {"flags": True, "rollout": plan})
        waves = self.start_with_config("mixed", "?dry_run=true")["waves"]
        self.assertEqual([w["name"] for w in waves[3:]],
                         ["1% of users", "90% of users", "all users"])

    def test_flags_keep_a_first_wave_below_one_percent(self):
        labeled = {"where": {"tier": "canary"}, "percent": 0.1}
        self.call("PUT", "flags/tiny", OFF_FLAG)
        self.call("PUT", "guards/tin", {"flags": True, "rollout": {"waves": [{"percent": 0.1}]}})
        for inner in ([{"count": 1}], [labeled], [labeled, {"count": 5}]):
            self.call("PUT", "guards/tiny", {"flags": True, "rollout": {"waves": inner}})
            names = [w["name"] for w in self.start_with_config("tiny", "?dry_run=true")["waves"]]
            self.assertEqual(next(n for n in names if "users" in n), "0.1% of users", inner)

    def test_the_waves_of_configs_and_flags_count_separately(self):
        self.call("PUT", "flags/sum", OFF_FLAG)
        path = "rollouts/%d" % self.start_with_config("sum", **dict(PLAN, waves=[{}]))["id"]
        self.call("PUT", "guards/sum", {"flags": True, "rollout": PLAN})
        self.call("POST", path + ":approve", {})
        held = self.until(path, lambda r: r["wave"] or "more waves" in r.get("why", ""))
        self.assertEqual(held["wave"], 0)

    def test_conflicting_plans_hold_the_next_wave(self):
        self.call("PUT", "environments/child", {"parent": "top"})
        self.call("PUT", "flags/both?environment=top", OFF_FLAG)
        body = dict(PLAN, changes=[{"kind": "flag", "key": "both", "value": ON}])
        path = "rollouts/%d" % self.call("POST", "rollouts?environment=top", body)["id"]
        self.until(path, lambda r: r["state"] == "held")
        for name, environment, by in (("bot", "top", "host"), ("both", "child", "zone")):
            self.call("PUT", "guards/" + name, {"flags": True, "environments": [environment],
                                                "rollout": dict(PLAN, by=[by])})
        self.call("POST", path + ":approve", {})
        self.until(path, lambda r: "require different" in r.get("why", ""))

    def test_a_plan_that_the_rollout_meets_lets_it_continue(self):
        path, wave = self.change_guard_in_first_wave("met", None, PLAN)
        self.until(path, lambda r: r["state"] == "done" or r["wave"] > wave)

    def test_a_guarded_rollout_with_one_wave_adds_no_prerequisite(self):
        for name in ("needs", "needed"):
            self.call("PUT", "flags/" + name, OFF_FLAG)
        self.call("PUT", "guards/needs", {"flags": True, "rollout": {"waves": [{}]}})
        value = dict(ON, prerequisites=[{"flag": "needed", "variant": "on"}])
        body = {"changes": [{"kind": "flag", "key": "needs", "value": value}]}
        self.assertIn("prerequisites", str(self.call("POST", "rollouts", body, "rollout_invalid")))

    def test_a_draft_that_needs_a_rollout_is_scheduled_only_as_one(self):
        self.call("PUT", "guards/s-", {"flags": True, "rollout": True})
        self.call("PUT", "guards/s/", {"rollout": True})
        for change, code in (
                ({"key": "s/a", "value": 1}, "guard_rollout"), ({"key": "free", "value": 1}, None),
                ({"kind": "flag", "key": "s-off", "value": dict(OFF_FLAG, state="DISABLED")},
                 None)):
            path = "drafts/%d" % self.call("POST", "drafts", {"changes": [change]})["id"]
            answer = self.call("POST", path + ":schedule", {"at": "2099-01-01T00:00:00Z"}, code)
            self.assertEqual("with --rollout" in str(answer), bool(code), answer)
            self.assertEqual(self.call("GET", path)["state"], "open" if code else "scheduled")

    def test_a_kill_switch_in_an_ancestor_stops_a_draft(self):
        off = dict(ON, state="DISABLED")
        self.call("PUT", "flags/launch?environment=next", ON)
        self.call("PUT", "environments/live", {"parent": "base"})
        override = {"kind": "flag", "key": "launch", "environment": "live",
                    "value": dict(ON, state="ENABLED")}
        parent = {"kind": "environment", "key": "live", "value": {"parent": "next"}}

        def write(value):
            self.call("POST", "txn", {"changes": [dict(override, environment="base", value=value)]})
        for change, before in ((override, OFF_FLAG), (override, off), (parent, OFF_FLAG)):
            write(dict({"state": "ENABLED"}, **before))
            path = "drafts/%d" % self.call("POST", "drafts", {"changes": [change]})["id"]
            self.call("POST", path + ":schedule", {"at": "2099-01-01T00:00:00Z"})
            write(off)
            self.assertEqual(len(self.call("GET", path)["conflicts"]), 1)
            self.assertIn("switched off", str(self.call("POST", path + ":publish", {}, "conflict")))
            self.call("POST", path + ":cancel", {})
        self.call("POST", "drafts", {"changes": [parent]}, "flag_off")
        self.call("PUT", path, {"changes": [override]})
        self.call("POST", path + ":publish", {})

    def test_a_draft_that_deletes_too_much_cannot_be_scheduled(self):
        for key in "ab":
            self.call("PUT", "config/d/" + key, {"value": 1})
        self.call("PUT", "guards/d/", {"max_deleted_percent": 20})
        changes = [{"op": "delete", "key": "d/" + key} for key in "ab"]
        path = "drafts/%d" % self.call("POST", "drafts?confirm=true", {"changes": changes})["id"]
        answer = self.call("POST", path + ":schedule", {"at": "2099-01-01T00:00:00Z"},
                           "bad_request")
        self.assertIn("publish --confirm", str(answer))
        self.call("POST", path + ":publish?confirm=true", {})
