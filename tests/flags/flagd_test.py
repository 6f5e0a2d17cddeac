"""flagd's gRPC doors: messages made by Debian's protoc, calls by Debian's grpc."""
import base64
import json
import os
import re
import socket
import time
import unittest
import urllib.request

import grpc
import pytest

from lib import http2
from lib.etcd_api import load
from lib.events import Events
from lib.node import ROOT, Node, ServerTest, target, wait_until
from lib.upgrade import started_old, upgrade
from lib.web import curl


pb = load(os.path.join(ROOT, "proto", "flagd.proto"))
FLAGS = {
    "yes": {"variants": {"on": True, "off": False}, "defaultVariant": "on",
            "metadata": {"owner": "shop", "n": 2, "b": True}},
    "text": {"variants": {"a": "A"}, "defaultVariant": "a"},
    "half": {"variants": {"a": 0.5, "b": 3}, "defaultVariant": "a",
             "targeting": {"if": [{"==": [{"var": "plan.name"}, "gold"]}, "b"]}},
    "tree": {"variants": {"a": {"l": [1, "x", None, {"deep": True}]}}, "defaultVariant": "a"},
    "none": {"variants": {"on": True}, "defaultVariant": None},
    "zero": {"variants": {"off": False}, "defaultVariant": "off"},
}


def struct(value):
    def one(v):
        if v is None:
            return pb.Value(null_value=0)
        if isinstance(v, bool):
            return pb.Value(bool_value=v)
        if isinstance(v, (int, float)):
            return pb.Value(number_value=v)
        if isinstance(v, str):
            return pb.Value(string_value=v)
        if isinstance(v, list):
            return pb.Value(list_value=pb.ListValue(values=[one(x) for x in v]))
        return pb.Value(struct_value=struct(v))
    out = pb.Struct()
    for k, v in value.items():
        out.fields[k].CopyFrom(one(v))
    return out


def plain(s):
    def one(v):
        kind = v.WhichOneof("kind")
        if kind == "null_value":
            return None
        if kind == "list_value":
            return [one(x) for x in v.list_value.values]
        return plain(v.struct_value) if kind == "struct_value" else getattr(v, kind)
    return {k: one(v) for k, v in s.fields.items()}


@unittest.skipIf(target() != "confman", "a door that only confman has")
class FlagdTest(ServerTest):
    def setUp(self):
        super().setUp()
        self.environment = self.name("e").replace("/", "-")
        self.node.add_environments(self.environment)
        self.channel = grpc.insecure_channel(self.node.endpoint)
        self.addCleanup(self.channel.close)
        for name, flag in FLAGS.items():
            self.put(name, flag)

    def put(self, name, flag):
        self.node.rest.put("flags/%s?environment=%s" % (name, self.environment), flag)

    def put_key(self, key, value):
        body = {"key": base64.b64encode(key.encode()).decode(),
                "value": base64.b64encode(value.encode()).decode()}
        answer = curl(self.node.url + "/v3/kv/put", body=json.dumps(body).encode())
        self.assertEqual(answer.status, 200, answer)

    def evaluate(self, kind, name, version=2, selector="flagSetId=%s", **context):
        prefix = "V2" if version == 2 else ""
        request = getattr(pb, "%sResolve%sRequest" % (prefix, kind))
        response = getattr(pb, "%sResolve%sResponse" % (prefix, kind))
        call = self.channel.unary_unary(
            "/flagd.evaluation.v%d.Service/Resolve%s" % (version, kind),
            request_serializer=request.SerializeToString,
            response_deserializer=response.FromString)
        metadata = [("flagd-selector", selector % self.environment)]
        return call(request(flag_key=name, context=struct(context)), timeout=60,
                    metadata=metadata)

    def refused(self, *args, **context):
        with self.assertRaises(grpc.RpcError) as caught:
            self.evaluate(*args, **context)
        return caught.exception.code().name

    def test_types(self):
        for version in (1, 2):
            yes = self.evaluate("Boolean", "yes", version)
            self.assertEqual((yes.value, yes.variant, yes.reason), (True, "on", "STATIC"))
            self.assertEqual(plain(yes.metadata), {"owner": "shop", "n": 2, "b": True})
            self.assertEqual(self.evaluate("String", "text", version).value, "A")
            self.assertEqual(self.evaluate("Float", "half", version, "%s").value, 0.5)
            gold = self.evaluate("Int", "half", version, plan={"name": "gold"})
            self.assertEqual((gold.value, gold.reason), (3, "TARGETING_MATCH"))
            self.assertEqual(plain(self.evaluate("Object", "tree", version).value),
                             FLAGS["tree"]["variants"]["a"])
        zero = self.evaluate("Boolean", "zero")
        self.assertTrue(zero.HasField("value") and zero.HasField("variant"))

    def test_no_default_variant_is_not_a_zero_value(self):
        for fields in ({}, {"targeting": {"if": [{"var": "staff"}, "on"]}},
                       {"schedule": {"until": "2020-01-01T00:00:00Z"}}):
            self.put("none", {**FLAGS["none"], **fields})
            self.assertEqual(self.refused("Boolean", "none", 1), "NOT_FOUND", fields)
            none = self.evaluate("Boolean", "none", 2)
            self.assertEqual(none.reason, "DEFAULT", fields)
            self.assertFalse(none.HasField("value") or none.HasField("variant"))

    def test_integers_are_exact(self):
        for value in (2**53 + 1, -2**53 - 1, 2**63 - 1, -2**63, 0, 2.0, 1e18):
            self.put("n", dict(variants=dict(a=value), defaultVariant="a"))
            self.assertEqual(self.evaluate("Int", "n").value, value)
        for value in (2**63, -2**63 - 1, 2**64 + 1):
            self.put("n", dict(variants=dict(a=value), defaultVariant="a"))
            self.assertEqual(self.refused("Int", "n"), "INVALID_ARGUMENT")

    def test_ofrep_accepts_the_selector(self):
        for selector, query, status in (("flagSetId=", "", 200), ("", "", 200),
                                        ("source=a,flagSetId=", "", 200), ("flagSetId=/", "", 400),
                                        ("source=a, flagSetId=", "", 200),
                                        ("", "?environment=default", 404)):
            answer = curl(self.node.url + "/ofrep/v1/evaluate/flags/text" + query, "-H",
                          "Flagd-Selector: " + selector + self.environment, body=b"{}")
            self.assertEqual(answer.status, status, answer)

    def test_ignored_selectors(self):
        for selector in ("source=flags.json", "config/flags.json", "flagSetId="):
            answer = curl(self.node.url + "/ofrep/v1/evaluate/flags", "-H",
                          "Flagd-Selector: " + selector, body=b"{}")
            self.assertEqual(answer.status, 200, answer)
            self.assertIn(b"environment=default", answer.body)

    def test_invalid_staleness(self):
        with self.assertRaises(grpc.RpcError) as caught:
            self.sync("FetchAllFlags", pb.FetchAllFlagsResponse,
                      metadata=[("max_staleness_ms", "x")])
        self.assertEqual(caught.exception.code().name, "INVALID_ARGUMENT")

    def test_an_invalid_selector_is_named(self):
        with self.assertRaisesRegex(grpc.RpcError, "the selector .* flagSetId="):
            self.evaluate("Boolean", "yes", 2, "source=%s")

    def test_refused(self):
        self.assertEqual(self.refused("Boolean", "nothing"), "NOT_FOUND")
        self.assertEqual(self.refused("Boolean", ""), "NOT_FOUND")
        self.assertEqual(self.refused("Boolean", "text"), "INVALID_ARGUMENT")
        self.assertEqual(self.refused("Int", "half"), "INVALID_ARGUMENT")
        self.assertEqual(self.refused("Boolean", "yes", 2, "source=%s"), "INVALID_ARGUMENT")
        self.assertEqual(self.refused("Boolean", "yes", big="x" * 300000), "RESOURCE_EXHAUSTED")
        self.put("bad", {"variants": {"a": True}, "targeting": {"cat": ["b"]}})
        self.assertEqual(self.refused("Boolean", "bad"), "UNKNOWN")

    def resolve_all(self, **context):
        call = self.channel.unary_unary(
            "/flagd.evaluation.v1.Service/ResolveAll",
            request_serializer=pb.ResolveAllRequest.SerializeToString,
            response_deserializer=pb.ResolveAllResponse.FromString)
        return call(pb.ResolveAllRequest(context=struct(context)), timeout=60,
                    metadata=[("x-confman-environment", self.environment)]).flags

    @pytest.mark.check
    def test_an_old_flag_that_is_not_json_fails_alone(self):
        self.node = self.enterContext(started_old(Node()))
        self.node.etcd.put("confman/flag/%s/broken" % self.environment, "{")
        upgrade(self.node)
        self.setUp()
        self.assertEqual(self.refused("Boolean", "broken"), "DATA_LOSS")
        flags = self.resolve_all()
        self.assertEqual(plain(flags["broken"].metadata)["errorCode"], "PARSE_ERROR")
        self.assertTrue(flags["yes"].bool_value)

    def test_all_reports_flags_that_fail(self):
        inner = {"some": [list(range(400)), {"==": [{"var": ""}, -1]}]}
        rule = {"if": [{"some": [{"var": "items"}, inner]}, "on", "off"]}
        heavy = ["heavy%02d" % i for i in range(20)]
        for name in heavy:
            self.put(name, {"variants": {"on": True, "off": False}, "targeting": rule})
        self.put("a-list", {"variants": {"a": [1]}, "defaultVariant": "a"})

        def error(flag):
            self.assertEqual((flag.reason, flag.WhichOneof("value")), ("ERROR", None))
            return "%(errorCode)s: %(errorDetails)s" % plain(flag.metadata)

        flags = self.resolve_all(items=[1] * 50)
        self.assertEqual(set(flags), {*FLAGS, *heavy, "a-list"})
        self.assertEqual(flags[heavy[0]].variant, "off")
        self.assertRegex(error(flags[heavy[-1]]), "GENERAL: .* limit of 1,000,000 steps")
        self.assertIn("cannot return a list", error(flags["a-list"]))
        self.assertTrue(flags["yes"].bool_value)
        self.assertIn("limit of 100,000 steps", error(self.resolve_all(items=[1] * 2000)[heavy[0]]))
        self.put("big", {"variants": {"a": 1}, "targeting": {"cat": [{"var": "s"}] * 2}})
        self.assertIn("limit of 64 KiB", error(self.resolve_all(s="x" * 40000)["big"]))

    def test_all(self):
        flags = self.resolve_all(plan={"name": "gold"})
        self.assertEqual(set(flags), set(FLAGS))
        self.assertEqual((flags["half"].double_value, flags["text"].string_value), (3, "A"))
        self.assertTrue(flags["yes"].bool_value and "deep" in str(flags["tree"].object_value))
        self.assertIsNone(flags["none"].WhichOneof("value"))

    def test_event_stream(self):
        for version in (1, 2):
            prefix = "V2" if version == 2 else ""
            call = self.channel.unary_stream(
                "/flagd.evaluation.v%d.Service/EventStream" % version,
                request_serializer=getattr(pb, prefix + "EventStreamRequest").SerializeToString,
                response_deserializer=getattr(pb, prefix + "EventStreamResponse").FromString)
            stream = call(getattr(pb, prefix + "EventStreamRequest")(), timeout=60,
                          metadata=[("flagd-selector", self.environment)])
            self.assertEqual(next(stream).type, "provider_ready")
            begun = next(stream)    # it may have been away
            self.assertEqual((begun.type, set(plain(begun.data)["flags"])),
                             ("configuration_change", set(FLAGS)))
            self.put("text", FLAGS["text"])
            change = next(stream)
            self.assertEqual((change.type, plain(change.data)),
                             ("configuration_change",
                              {"flags": {"text": {"type": "write", "source": "confman",
                                                  "flagKey": "text"}}}))
            stream.cancel()

    @pytest.mark.check
    def test_schedules_send_events(self):
        def open_ofrep(headers=()):
            events = Events(self.node.port, "/ofrep/v1/events?environment=" + self.environment,
                            headers)
            self.addCleanup(events.close)
            return events

        def date(seconds):
            return time.strftime("%FT%TZ", time.gmtime(seconds))

        ofrep = open_ofrep()
        ofrep.next()  # the initial event
        stream = self.channel.unary_stream(
            "/flagd.evaluation.v1.Service/EventStream",
            response_deserializer=pb.EventStreamResponse.FromString)(
                b"", timeout=60, metadata=[("flagd-selector", self.environment)])
        self.addCleanup(stream.cancel)
        for _ in ("ready", "all flags"):
            next(stream)
        for name, value, define in (
                ("from", True, lambda t: dict(enabled=True, schedule={"from": date(t)})),
                ("until", False, lambda t: dict(enabled=True, schedule={"until": date(t)})),
                ("rule", True, lambda t: dict(
                    variants=dict(on=True, off=False),
                    targeting={"if": [{">=": [{"var": "$flagd.timestamp"}, t]}, "on", "off"]}))):
            self.put(name, define(int(time.time()) + 1))
            for _ in ("the write", "the schedule"):
                self.assertEqual(set(plain(next(stream).data)["flags"]), {name})
                last = ofrep.next()
            self.assertEqual(self.evaluate("Boolean", name).value, value)
            if name == "from":
                self.assertEqual(open_ofrep({"Last-Event-ID": last["id"]}).next(), last)

    def sync(self, name, response, **more):
        path = "/flagd.sync.v1.FlagSyncService/" + name
        kind = self.channel.unary_stream if name == "SyncFlags" else self.channel.unary_unary
        call = kind(path, request_serializer=pb.SyncFlagsRequest.SerializeToString,
                    response_deserializer=response.FromString)
        return call(pb.SyncFlagsRequest(selector=self.environment), timeout=60, **more)

    def test_sync(self):
        stream = self.sync("SyncFlags", pb.SyncFlagsResponse)
        first = json.loads(next(stream).flag_configuration)
        self.assertEqual(set(first["flags"]), set(FLAGS))
        self.assertEqual(first["flags"]["text"], dict(
            FLAGS["text"], state="ENABLED", metadata=dict(offVariant="a")))
        self.assertEqual(first["metadata"]["flagSetId"], self.environment)
        self.put("new", {"percentage": 10})
        then = json.loads(next(stream).flag_configuration)
        self.assertEqual(then["flags"]["new"]["targeting"],
                         {"fractional": [["on", 1000], ["off", 9000]]})
        self.put_key("confman/flagset/" + self.environment,
                     json.dumps({"$evaluators": {"staff": {"==": [1, 1]}}}))
        self.assertEqual(json.loads(next(stream).flag_configuration)["$evaluators"],
                         {"staff": {"==": [1, 1]}})
        all_flags = self.sync("FetchAllFlags", pb.FetchAllFlagsResponse)
        self.assertIn("new", json.loads(all_flags.flag_configuration)["flags"])
        stream.cancel()

    def test_a_percentage_without_a_default_is_sent(self):
        self.put("f", {"percentage": 5, "defaultVariant": None})
        sent = json.loads(self.sync("FetchAllFlags", pb.FetchAllFlagsResponse).flag_configuration)
        split = {"fractional": [["on", 500], ["off", 9500]]}
        self.assertEqual(sent["flags"]["f"]["targeting"],
                         {"if": [{"==": [split, "on"]}, "on", None]})

    def test_sync_is_decodable(self):
        self.put("no-off", {"percentage": 5, "variants": {"on": 1}, "metadata": {"": 1, "a": 2}})
        self.put_key("confman/flagset/" + self.environment,
                     json.dumps({"$evaluators": {"nobody": [], "age": 18, "limit": 100}}))
        sent = json.loads(self.sync("FetchAllFlags", pb.FetchAllFlagsResponse).flag_configuration)
        self.assertIsNone(sent["flags"]["no-off"]["defaultVariant"])
        self.assertEqual(sent["flags"]["no-off"]["metadata"], {"a": 2})
        self.assertEqual(sent["$evaluators"], {"nobody": {"if": [True, [], None]},
                                               "age": {"if": [True, 18, None]}, "limit": 100})

    def test_inherited(self):
        heir = self.environment + "-heir"
        record = self.node.url + "/v1/environments/" + heir
        self.node.add_environments(self.environment + "-none")
        for parent in (self.environment, self.environment + "-none"):
            answer = curl(record, "-X", "PUT", "-H", "Content-Type: application/json",
                          body=json.dumps({"parent": parent}).encode())
            self.assertIn(answer.status, (200, 201), answer)
            if parent == self.environment:
                base, self.environment = self.environment, heir
                name = next(n for n, f in FLAGS.items() if True in f["variants"].values())
                self.assertIs(type(self.evaluate("Boolean", name, now="x").value), bool)
                stream = self.sync("SyncFlags", pb.SyncFlagsResponse)
                self.assertIn(name, json.loads(next(stream).flag_configuration)["flags"])
                self.environment = base
                self.put("of-parent", FLAGS[name])
                self.assertIn("of-parent", json.loads(next(stream).flag_configuration)["flags"])
                self.environment = heir
        # Another parent: the stream ends, to be opened anew.
        with self.assertRaises(grpc.RpcError) as caught:
            while next(stream):
                pass
        self.assertEqual(caught.exception.code().name, "UNAVAILABLE")
        self.assertEqual(self.refused("Boolean", name), "NOT_FOUND")

    def test_sync_too_much(self):
        for i in range(18):
            self.put("long%d" % i, {"variants": {"a": "x" * 240000}})
        with self.assertRaises(grpc.RpcError) as caught:
            next(self.sync("SyncFlags", pb.SyncFlagsResponse))
        self.assertEqual(caught.exception.code().name, "RESOURCE_EXHAUSTED")
        self.assertIn("resolve single flags", caught.exception.details())


@unittest.skipIf(target() != "confman", "a door that only confman has")
class FlagdRightsTest(unittest.TestCase):
    """With authentication: who may read the keys, and nobody else; streams end with the right."""

    def setUp(self):
        self.node = Node()
        self.node.start()
        self.addCleanup(self.node.close)
        self.channel = grpc.insecure_channel(self.node.endpoint)
        self.addCleanup(self.channel.close)
        self.root = None
        for environment in ("ours", "theirs"):
            self.ask("/v3/kv/put", key=self.text("confman/flag/%s/f" % environment),
                     value=self.text('{"variants": {"on": true}, "defaultVariant": "on"}'))
        for user, role in (("root", "root"), ("app", "app")):
            self.ask("/v3/auth/user/add", name=user, password="secret")
            self.ask("/v3/auth/role/add", name=role)
            self.ask("/v3/auth/user/grant", user=user, role=role)
        self.grant("confman/flag/ours/", "confman/flag/ours0")
        self.ask("/v3/auth/enable")
        self.root, self.app = self.login("root"), self.login("app")

    @staticmethod
    def text(s):
        return base64.b64encode(s.encode()).decode()

    def ask(self, path, **body):
        token = ("-H", "Authorization: " + self.root) if self.root else ()
        answer = curl(self.node.url + path, *token, body=json.dumps(body).encode())
        self.assertEqual(answer.status, 200, answer)
        return answer.json

    def login(self, user):
        return self.ask("/v3/auth/authenticate", name=user, password="secret")["token"]

    def grant(self, key, end):
        self.ask("/v3/auth/role/grant", name="app", perm={
            "permType": "READ", "key": self.text(key), "range_end": self.text(end)})

    def call(self, name, environment, token, version=2):
        service = "flagd.sync.v1.FlagSyncService" if "Flags" in name else (
            "flagd.evaluation.v%d.Service" % version)
        kind = self.channel.unary_stream if name in ("SyncFlags", "EventStream") else (
            self.channel.unary_unary)
        metadata = [("flagd-selector", environment)] + ([("token", token)] if token else [])
        message = pb.ResolveBooleanRequest(flag_key="f") if "Boolean" in name else (
            pb.EventStreamRequest())
        return kind("/%s/%s" % (service, name),
                    request_serializer=lambda m: m.SerializeToString(),
                    response_deserializer=lambda b: b)(message, metadata=metadata, timeout=60)

    def code(self, *args):
        try:
            answer = self.call(*args)
            if not isinstance(answer, bytes):
                next(answer)
            return "OK"
        except grpc.RpcError as e:
            return e.code().name

    def test_rights(self):
        for name, version in (("ResolveBoolean", 2), ("ResolveBoolean", 1), ("ResolveAll", 1),
                              ("EventStream", 1), ("EventStream", 2), ("SyncFlags", 1),
                              ("FetchAllFlags", 1)):
            self.assertEqual(self.code(name, "ours", self.app, version), "OK", name)
            self.assertEqual(self.code(name, "theirs", self.app, version), "PERMISSION_DENIED",
                             name)
            self.assertEqual(self.code(name, "ours", "x.1", version), "UNAUTHENTICATED", name)
            self.assertEqual(self.code(name, "ours", None, version), "INVALID_ARGUMENT", name)
            self.assertEqual(self.code(name, "theirs", self.root, version), "OK", name)

    def test_a_right_that_is_taken_ends_streams(self):
        streams = [self.call(name, "ours", self.app) for name in ("SyncFlags", "EventStream")]
        for stream in streams:
            next(stream)
        self.ask("/v3/auth/role/revoke", role="app", key=self.text("confman/flag/ours/"),
                 range_end=self.text("confman/flag/ours0"))
        for stream in streams:
            with self.assertRaises(grpc.RpcError) as caught:
                list(stream)
            self.assertEqual(caught.exception.code().name, "PERMISSION_DENIED")

    def write(self, *pairs):
        self.ask("/v3/kv/txn", success=[
            dict(request_put=dict(key=self.text("confman/" + key),
                                  value=self.text(json.dumps(value)))) for key, value in pairs])

    def events(self, path):
        events = Events(self.node.port, path + "environment=ours", {"Authorization": self.app})
        self.addCleanup(events.close)
        return events

    def assert_denied(self, stream):
        with self.assertRaises(grpc.RpcError) as caught:
            next(stream)
        self.assertEqual(caught.exception.code().name, "PERMISSION_DENIED")

    def test_sync_sends_nothing_from_an_unreadable_parent(self):
        for parent, change in (("a", ("flag/a/hidden", FLAGS["yes"])),
                               ("b", ("flagset/b", {"$evaluators": {"hidden": {"var": "x"}}}))):
            self.write(("env/ours", dict(parent=parent)), (f"flag/{parent}/f", FLAGS["yes"]))
            stream = self.call("SyncFlags", "ours", self.app)
            next(stream)    # Nothing is inherited yet.
            self.write(change)
            self.assert_denied(stream)
            self.assert_denied(self.call("SyncFlags", "ours", self.app))

    def test_one_transaction_changes_the_parent_and_a_flag(self):
        self.write(("flag/theirs/hidden", FLAGS["yes"]))
        stream = self.call("SyncFlags", "ours", self.app)
        next(stream)
        self.write(("env/ours", dict(parent="theirs")), ("flag/ours/f", FLAGS["yes"]))
        self.assert_denied(stream)

    def test_events_name_only_readable_flags(self):
        def names():
            return set(plain(pb.EventStreamResponse.FromString(next(stream)).data)["flags"])

        both = [("flag/theirs/" + name, FLAGS["yes"]) for name in ("hidden", "public")]
        self.write(("env/ours", dict(parent="theirs")), *both)
        self.grant("confman/flag/theirs/p", "confman/flag/theirs/q")
        stream, ofrep = self.call("EventStream", "ours", self.app), self.events("/ofrep/v1/events?")
        ofrep.next()  # the initial event
        next(stream)
        self.assertEqual(names(), {"f", "public"})
        self.ask("/v3/auth/role/add", name="unrelated")
        self.write(*both)
        self.assertEqual(names(), {"public"})
        self.assertIn("refetchEvaluation", ofrep.next()["data"])
        self.grant("confman/flag/theirs/", "confman/flag/theirs0")
        self.write(*both)
        self.assertEqual(names(), {"hidden", "public"})
        self.assertIn("refetchEvaluation", ofrep.next()["data"])
        self.ask("/v3/auth/role/revoke", role="app", key=self.text("confman/flag/theirs/"),
                 range_end=self.text("confman/flag/theirs0"))
        self.assert_denied(stream)
        self.assertIsNone(ofrep.next())

    def test_a_websocket_skips_an_unreadable_parent(self):
        def read_until(marker):
            data = b""
            while marker not in data:
                piece = s.recv(65536)
                self.assertTrue(piece, data)
                data += piece
            return data

        self.write(("env/ours", dict(parent="theirs")))
        s = self.enterContext(socket.create_connection(("127.0.0.1", self.node.port), 30))
        s.sendall(b"GET /ofrep/v1/events?environment=ours HTTP/1.1\r\nHost: localhost\r\n"
                  b"Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
                  b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
                  b"Authorization: %s\r\n\r\n" % self.app.encode())
        read_until(b"ready")
        self.write(("flag/theirs/f", dict(enabled=True, description="hidden")))
        self.write(("flag/ours/f", dict(enabled=True, description="visible")))
        self.assertNotIn(b"hidden", read_until(b"visible"))


@pytest.mark.check
@unittest.skipIf(target() != "confman", "only confman has flags")
class ManyFlagsTest(unittest.TestCase):
    """Schedules in an environment that does not fit into the flag cache."""

    def setUp(self):
        self.node = self.enterContext(Node(args=("--flag-cache-bytes", "1048576")))
        for first in range(0, 10000, 125):
            self.write(range(first, first + 125))

    def request(self, path, body=None):
        with urllib.request.urlopen(self.node.url + path, body, timeout=60) as answer:
            return answer.read()

    def write(self, numbers, **fields):
        text = FlagdRightsTest.text
        value = text(json.dumps(dict(fields, enabled=True)))
        puts = [dict(request_put=dict(key=text(f"confman/flag/default/f{i}"), value=value))
                for i in numbers]
        self.request("/v3/kv/txn", json.dumps(dict(success=puts)).encode())

    def test_requests_are_served_while_schedules_are_checked(self):
        def loads():
            return 1 + int(re.search(rb"sets_evicted_total (\d+)", self.request("/metrics"))[1])

        def is_partly_checked():
            self.write([0])
            return loads() % streams

        streams = 50    # Each loads the flags once when it opens, and once after a write.
        for _ in range(streams):
            self.addCleanup(Events(self.node.port, "/ofrep/v1/events").close)
        wait_until(lambda: loads() >= streams, 30, "all streams are checked")
        wait_until(is_partly_checked, 30, "a request is served between two streams")

    def test_a_schedule_names_its_flag(self):
        channel = self.enterContext(grpc.insecure_channel(self.node.endpoint))
        stream = channel.unary_stream(
            "/flagd.evaluation.v1.Service/EventStream",
            response_deserializer=pb.EventStreamResponse.FromString)(b"", timeout=60)
        for _ in ("ready", "all flags"):
            next(stream)
        self.write([0], schedule={"from": time.strftime("%FT%TZ", time.gmtime(time.time() + 1))})
        for _ in ("the write", "the schedule"):
            self.assertEqual(set(plain(next(stream).data)["flags"]), {"f0"})


@unittest.skipIf(target() != "confman", "etcd has no flagd API")
class ResponseMemoryTest(unittest.TestCase):
    def check(self, threads):
        size = 800_000  # The limit leaves room for /metrics, but not for a second response.
        node = self.enterContext(Node(args=["--answer-bytes-max", str(size * 2),
                                            "--network-threads", str(threads)]))
        flag = {"variants": {"a": "x" * (size // 4)}, "defaultVariant": "a"}
        for name in "abcd":
            answer = curl(node.url + "/v1/flags/" + name, "-X", "PUT",
                          "-H", "Content-Type: application/json", body=json.dumps(flag).encode())
            self.assertEqual(answer.status, 201)
        channel = self.enterContext(grpc.insecure_channel(node.endpoint))

        def held():
            text = curl(node.url + "/metrics").body.decode()
            return float(re.search(r"^confman_answer_bytes (\S+)$", text, re.M).group(1))

        for path in ("/flagd.sync.v1.FlagSyncService/FetchAllFlags",
                     "/flagd.evaluation.v1.Service/ResolveAll"):
            call = channel.unary_unary(path)
            headers = http2.call_headers(path.encode())
            with socket.create_connection(("127.0.0.1", node.port)) as unread:
                unread.sendall(
                    http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) +
                    http2.frame(http2.HEADERS, http2.END_HEADERS, 1, headers) +
                    http2.frame(http2.DATA, http2.END_STREAM, 1, http2.grpc_message(b"")))
                wait_until(lambda: held() >= size, 20, path + " holds memory")
                self.assertEqual(call.future(b"", timeout=60).code(),
                                 grpc.StatusCode.RESOURCE_EXHAUSTED)
            wait_until(lambda: held() == 0, 20, "the unread response is released")
            self.assertGreater(len(call(b"", timeout=60)), size)
            wait_until(lambda: held() == 0, 20, "the sent response is released")

    def test_without_network_threads(self):
        self.check(0)

    def test_with_network_threads(self):
        self.check(2)
