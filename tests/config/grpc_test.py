"""confman's own gRPC services, by Debian's grpc and protoc: what REST says, as messages."""
import json
import os
import subprocess
import sys
import unittest

import grpc
import pytest

from lib.grpc_client import Service
from lib.node import ROOT, confman_only
from lib.threads import thread_names
from lib.vault import vault_node
from lib.web import curl


@confman_only
class GrpcTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = vault_node()
        cls.node.start()
        cls.channel = grpc.insecure_channel(cls.node.endpoint,
                                            [("grpc.max_receive_message_length", -1)])
        cls.configs, cls.secrets = (Service(cls.channel, s) for s in ("Configs", "Secrets"))

    @classmethod
    def tearDownClass(cls):
        cls.channel.close()
        cls.node.close()

    @pytest.mark.check
    def test_generated_stubs(self):
        program = f"""
import grpc, confman_pb2 as pb, confman_pb2_grpc as stubs
channel = grpc.insecure_channel("{self.node.endpoint}")
configs = stubs.ConfigsStub(channel)
events = configs.Watch(pb.WatchConfigsRequest(prefix="stub/"))
next(events)
configs.Set(pb.SetConfigRequest(key="stub/a", value=b"1", type="number"))
stubs.SecretsStub(channel).List(pb.ListSecretsRequest())
print(next(events).item.key, configs.List(pb.ListConfigsRequest(prefix="stub/")).items[0].type)
"""
        subprocess.run(["protoc", "-I", os.path.join(ROOT, "proto"), "--python_out=.",
                        "--grpc_out=.", "--plugin=protoc-gen-grpc=/usr/bin/grpc_python_plugin",
                        "confman.proto"], cwd=self.node.folder, check=True)
        said = subprocess.check_output([sys.executable, "-c", program], cwd=self.node.folder,
                                       text=True, timeout=120)
        self.assertEqual(said, "stub/a number\n")

    def refused(self, code, words, call, **fields):
        with self.assertRaises(grpc.RpcError) as told:
            list(call(**fields)) if call == self.configs.Watch else call(**fields)
        self.assertEqual(told.exception.code(), code, told.exception.details())
        self.assertIn(words, told.exception.details())

    def test_configs(self):
        made = self.configs.Set(key="a/limit", value=b"30.50", type="number", change_log="slow")
        self.assertEqual((made.key, made.value, made.type, made.version, made.change_log),
                         ("a/limit", b"30.50", "number", 1, "slow"))
        self.assertEqual(self.node.rest.ask("GET", "config/a/limit").json["created_at"],
                         made.created_at)
        values = {"a/text": (b"x \xc3\xa4\n", "string"), "a/raw": (b"\0\xff", "bytes"),
                  "a/json": (b'{"b":[1,2.0]}', "json"), "a/yes": (b"true", "boolean")}
        for key, (value, kind) in values.items():
            given = kind if kind in ("json", "boolean") else ""
            self.configs.Set(key=key, value=value, type=given)
            got = self.configs.Get(key=key, linearizable=True)
            self.assertEqual((got.value, got.type), (value, kind))
        first = self.configs.List(prefix="a/", limit=3)
        second = self.configs.List(prefix="a/", limit=3, page_token=first.next_page_token)
        self.assertEqual(sorted([*values, "a/limit"]),
                         [c.key for c in [*first.items, *second.items]])
        self.assertEqual((second.next_page_token, second.revision), ("", first.revision))
        self.node.rest.ask("PUT", "environments/prod", dict(parent="default"))
        self.assertEqual(self.configs.Get(key="a/yes", environment="prod").inherited_from,
                         "default")
        self.assertGreater(self.configs.Delete(key="a/yes", change_log="x").revision, 0)
        self.refused(grpc.StatusCode.NOT_FOUND, "", self.configs.Get, key="a/yes")

    def test_large_list_is_converted_on_a_worker_thread(self):
        value = b"[" + b"1.0," * 40000 + b"2]"
        for i in range(3):
            self.configs.Set(key=f"large/{i}", value=value, type="json")
        first = self.configs.List(prefix="large/", limit=2)
        second = self.configs.List(prefix="large/", page_token=first.next_page_token)
        self.assertEqual([*first.items, *second.items],
                         [self.configs.Get(key=f"large/{i}") for i in range(3)])
        self.assertIn("confman-encode", thread_names(self.node))

    def test_every_stored_value_is_returned_unchanged(self):
        deep = 1
        for _ in range(510):
            deep = [deep]
        values = dict(big="x" * 9 * 10**6, deep=deep, empty="", many=[0] * 300000, null=None,
                      quotes='\\"},\\', tricky={"value": '"]\\', "type": "bytes", "from": "\n"})
        expected = [(v if isinstance(v, str) else json.dumps(v, separators=",:")).encode()
                    for v in values.values()]
        live = self.configs.Watch(prefix="any/")
        before = next(live).revision
        for name, value in values.items():
            imported = curl(f"{self.node.url}/v1/import?format=json&prefix=any/", "-H",
                            "content-type: application/json",
                            body=json.dumps({name: value}).encode())
            self.assertEqual(imported.status, 200, name)
        resumed = self.configs.Watch(prefix="any/", revision=before)
        next(resumed)
        for items in ([self.configs.Get(key="any/" + name) for name in values],
                      self.configs.List(prefix="any/").items,
                      [next(live).item for _ in values], [next(resumed).item for _ in values]):
            self.assertEqual([name for name, item, value in
                              zip(values, items, expected, strict=True) if item.value != value], [])
        live.cancel()
        resumed.cancel()

    def test_watchers_with_overlapping_prefixes_get_their_own_events(self):
        expected = {"sh/": ["sh/a", "sh/b"], "sh/a": ["sh/a"], "sh/b": ["sh/b"]}
        watches = {prefix: self.configs.Watch(prefix=prefix) for prefix in expected}
        for watch in watches.values():
            self.addCleanup(watch.cancel)
            next(watch)
        for n in "123":
            self.node.rest.ask("POST", "txn", [dict(key=k, value=k + n) for k in expected["sh/"]])
            for prefix, keys in expected.items():
                self.assertEqual([next(watches[prefix]).item.value.decode() for _ in keys],
                                 [k + n for k in keys])

    def test_conditions_and_bad_input(self):
        bad, failed = grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.FAILED_PRECONDITION
        self.configs.Set(key="c", value=b"1", if_version=0)
        self.refused(failed, "version", self.configs.Set, key="c", value=b"2", if_version=0)
        self.refused(failed, "version", self.configs.Delete, key="c", if_version=7)
        self.assertEqual(self.configs.Set(key="c", value=b"2", if_version=1).version, 2)
        self.refused(bad, "the key is empty", self.configs.Get)
        self.refused(bad, "not JSON", self.configs.Set, key="c", type="json",
                     value=b'1,"change_log":"x"')
        self.refused(bad, "too many values", self.configs.Set, key="c", type="json",
                     value=json.dumps([0] * 300000).encode())
        self.refused(bad, "type", self.configs.Set, key="c", type="colour", value=b"1")
        self.refused(bad, "not UTF-8", self.configs.Set, key="c", type="string", value=b"\xff")
        self.refused(bad, "JSON object", self.secrets.Set, path="c", data="[]")

    def test_schemas_hold(self):
        self.node.rest.ask("PUT", "schemas/s/", dict(type="number", maximum=5))
        self.configs.Set(key="s/a", value=b"5", type="number")
        self.refused(grpc.StatusCode.INVALID_ARGUMENT, "", self.configs.Set, key="s/a",
                     value=b"6", type="number")
        self.assertEqual(self.configs.Get(key="s/a").value, b"5")

    def test_errors_have_their_details(self):
        bad, write = grpc.StatusCode.INVALID_ARGUMENT, self.configs.Set
        self.node.rest.ask("PUT", "schemas/e/", dict(additionalProperties=dict(maximum=5)))
        write(key="e/a", value=b"{}", type="json")
        self.refused(grpc.StatusCode.FAILED_PRECONDITION, "; version: 1", write, key="e/a",
                     value=b"{}", type="json", if_version=7)
        self.refused(bad, '"pointer":"/n"', write, key="e/a", value=b'{"n":6}', type="json")
        many = json.dumps({"\u20ac" * (200 + i): 6 for i in range(20)}).encode()
        self.refused(bad, "...", write, key="e/a", value=many, type="json")
        self.refused(bad, "type: must be", write, key="e/a", value=b"a", type="yaml")

    def test_a_write_with_conditional_metadata_is_refused(self):
        self.configs.Set(key="m/a", value=b"old")
        for headers in [("if-match", '"7"')], [("if-none-match", "*")]:
            for call, fields in ((self.configs.Set, dict(key="m/a", value=b"new")),
                                 (self.configs.Delete, dict(key="m/a")),
                                 (self.secrets.Set, dict(path="m", data="{}"))):
                self.refused(grpc.StatusCode.INVALID_ARGUMENT, "if_version", call,
                             headers=headers, **fields)
            self.assertEqual(self.configs.Get(key="m/a", headers=headers).value, b"old")

    def test_a_write_with_its_environment_only_in_metadata_is_refused(self):
        headers = [("x-confman-environment", "prod")]
        self.configs.Set(key="m/b", value=b"old", environment="default", headers=headers)
        for call in self.configs.Set, self.configs.Delete:
            self.refused(grpc.StatusCode.INVALID_ARGUMENT, "the field environment", call,
                         key="m/b", headers=headers)
        self.assertEqual(self.configs.Get(key="m/b").value, b"old")

    def test_watch(self):
        events = self.configs.Watch(prefix="w/")
        self.assertEqual(next(events).type, "ready")
        revision = self.configs.Set(key="w/a", value=b"1", type="number").revision
        self.configs.Delete(key="w/a")
        told = [next(events), next(events)]
        self.assertEqual([(e.type, e.item.key, e.item.value) for e in told],
                         [("put", "w/a", b"1"), ("delete", "w/a", b"")])
        self.assertEqual(told[0].revision, revision)
        events.cancel()
        past = self.configs.Watch(key="w/a", revision=revision - 1)
        while next(past).type != "delete":
            pass
        past.cancel()
        self.refused(grpc.StatusCode.INVALID_ARGUMENT, "key", self.configs.Watch, key="a",
                     prefix="b")

    def test_secrets(self):
        made = self.secrets.Set(path="db/main", data='{"password": "s3cret", "port": 5432}')
        self.assertEqual((made.path, made.version, made.data), ("db/main", 1, ""))
        got = self.secrets.Get(path="db/main", reason="a test")
        self.assertEqual(json.loads(got.data), dict(password="s3cret", port=5432))
        self.assertEqual(list(self.secrets.List(prefix="db/").names), ["main"])
        self.refused(grpc.StatusCode.FAILED_PRECONDITION, "", self.secrets.Set, path="db/main",
                     data="{}", if_version=7)
        self.secrets.Delete(path="db/main", all=True)
        self.refused(grpc.StatusCode.NOT_FOUND, "", self.secrets.Get, path="db/main")
