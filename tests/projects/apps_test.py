"""An application key alone is enough for every protocol of configs and flags."""
import asyncio
import json
import os
import subprocess

import grpc
import pytest
import websockets

from lib.etcd_api import load
from lib.events import Events
from lib.libconfman import OK, Driver
from lib.node import ROOT, Node
from lib.npm import install
from lib.projects import FLAG, ProjectTest, Team

pb = load(os.path.join(ROOT, "proto", "flagd.proto"))
OFF = dict(FLAG, defaultVariant="off")
BULK = "/ofrep/v1/evaluate/flags"


class AppTest(ProjectTest):
    """`app` is the key of web in staging. No environment of web or pay is reviewed."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.web, cls.pay = Team(cls.root, "web", review=[]), Team(cls.root, "pay", review=[])
        cls.app, cls.key = cls.web.rest["staging"], cls.web.tokens["staging"]
        for environment in ("default", "staging", "prod"):
            cls.root.set_config("web/where", environment, environment)
        cls.root.set_config("pay/hidden", 1, "staging")
        for name, flag, environment in (("web.on", OFF, "default"), ("web.on", FLAG, "staging"),
                                        ("web.inherited", FLAG, "default"),
                                        ("pay.hidden", FLAG, "staging")):
            cls.set_flag(name, flag, environment)

    @classmethod
    def set_flag(cls, name, flag, environment="staging"):
        return cls.root.put("flags/%s?environment=%s&force=true" % (name, environment),
                            flag)["definition"]

    def temporary_flag(self, name, flag):
        self.addCleanup(self.root.delete, "flags/%s?environment=staging&force=true" % name)
        self.set_flag(name, flag)

    def events(self, path, key=None):
        headers = {} if "access=" in path else {"Authorization": "Bearer " + (key or self.key)}
        events = Events(self.node.port, path, headers)
        self.addCleanup(events.close)
        self.assertEqual(events.answer.status, 200)
        return events


class ConfigTest(AppTest):
    args = ("--network-threads", "1")   # They parse a request before its caller is known.

    def test_reads(self):
        for path in ("config/web/where", "config", "config?resolve=true&prefix=", "document",
                     "history/web/where", "export?format=json", "/spring/web/default",
                     "/spring/web-default.properties"):
            for environment, other in (("staging", "prod"), ("prod", "staging")):
                text = self.web.rest[environment].expect(200, "GET", path).text
                self.assertRegex(text, r'(value|where)"?: ?"?' + environment, path)
                self.assertNotRegex(text, other + "|hidden", path)
        self.assertEqual(self.app.get("document"), dict(where="staging"))
        self.assertEqual(self.app.get("config/web/where?environment=default")["value"], "default")
        self.app.expect(403, "GET", "config/web/where?environment=prod")

    def test_other_callers_get_default(self):
        for who in ("owner", "ci"):
            self.assertEqual(self.web.rest[who].get("config/web/where")["value"], "default")

    def test_grpc_and_mcp(self):
        self.assertIn('"staging"', str(self.node.grpc.using(self.key).must(
            "Configs/Get", key="web/where")))
        result = self.app.post("/mcp", dict(
            jsonrpc="2.0", id=1, method="tools/call",
            params=dict(name="read_config", arguments=dict(key="web/where"))))["result"]
        self.assertEqual(json.loads(result["content"][0]["text"])["value"], "staging")

    def test_a_write_does_not_ignore_the_header(self):
        self.refused(400, "bad_request", self.app, "PUT", "config/web/where", dict(value="x"),
                     headers={"X-Confman-Environment": "dev"})

    def test_streams_and_deliveries(self):
        streams = {environment: self.events("/v1/subscribe?prefix=&resolve=true&client=web",
                                            self.web.tokens[environment])
                   for environment in ("staging", "prod")}
        for environment, stream in streams.items():
            view = next(e for e in iter(stream.next, None) if e["event"] == "view")
            self.assertIn(("web/where", environment),
                          [(c["key"], c["value"]) for c in json.loads(view["data"])["configs"]])
        clients = self.app.get("deliveries")["clients"]
        self.assertEqual([s["environment"] for c in clients for s in c["subscriptions"]],
                         ["staging"])
        watch = self.events("/v1/watch?key=web/watched")
        for environment in ("default", "staging"):
            self.root.set_config("web/watched", 1, environment)
        self.assertEqual(json.loads(watch.next()["data"])["environment"], "staging")

    def test_websocket(self):
        async def first_view():
            url, key = "ws://%s/v1/subscribe" % self.node.endpoint, "Bearer " + self.key
            async with websockets.connect(url, extra_headers={"Authorization": key}) as socket:
                self.assertEqual(json.loads(await socket.recv())["project"], "web")
                await socket.send('{"type":"subscribe","id":1,"key":"web/where","resolve":true}')
                async for text in socket:
                    if json.loads(text)["type"] != "subscribed":
                        return json.loads(text)
        self.assertEqual(asyncio.run(first_view())["configs"][0]["value"], "staging")

    def test_spring_profiles(self):
        def names(profiles):
            sources = self.app.get("/spring/web/" + profiles)["propertySources"]
            return [s["name"] for s in sources if s["source"]]
        both = ["confman:web-staging", "confman:web (inherited)"]
        self.assertEqual(names("staging,default"), both)
        self.assertEqual(names("default"), [name + " (by key)" for name in both])
        self.app.expect(403, "GET", "/spring/web/prod,default")

    def test_libconfman(self):
        self.temporary_flag("web.needs", dict(
            percentage=100, prerequisites=[dict(flag="pay.hidden", variant="on")]))
        driver = Driver(self.node.endpoint, DRIVER_TOKEN=self.key)
        self.addCleanup(driver.close)
        self.assertRegex(driver.ask("get", "-", "web/where"), "^%s .* staging$" % OK)
        driver.ask("copy", "-", "-", 1)
        self.assertEqual(driver.ask("wait", 2, 60000), OK)
        self.assertRegex(driver.ask("cget", "web/where"), " staging$")
        self.assertEqual(driver.ask("flag", "boolean", "web.on"), OK + " 1 on STATIC ")
        self.assertIn("FLAG_NOT_FOUND", driver.ask("flag", "boolean", "pay.hidden"))
        self.assertIn("ERROR GENERAL", driver.ask("flag", "boolean", "web.needs", "targetingKey=a"))
        self.temporary_flag("web.later", OFF)
        driver.until(OK + " 0 off STATIC ", "flag", "boolean", "web.later")

    def test_without_authentication(self):
        with Node() as node:
            node.rest.put("projects/web", {})
            key = node.rest.post("projects/web/keys", dict(environment="prod"))["key"]
            node.rest.set_config("web/where", "prod", "prod")
            self.assertEqual(node.rest.get("config/web/where", token=key)["value"], "prod")
            self.assertIn('"prod"', str(node.grpc.using(key).must("Configs/Get", key="web/where")))


class FlagTest(AppTest):
    def flagd(self, method, response, request=pb.EventStreamRequest(), token=None, selector=None):
        channel = self.enterContext(grpc.insecure_channel(self.node.endpoint))
        service = "sync.v1.FlagSyncService" if "Flags" in method else "evaluation.v1.Service"
        kind = channel.unary_stream if method in ("SyncFlags", "EventStream") else (
            channel.unary_unary)
        metadata = [("authorization", "Bearer " + (token or self.key))]
        return kind("/flagd.%s/%s" % (service, method), type(request).SerializeToString,
                    response.FromString)(
            request, timeout=60, metadata=metadata + [("flagd-selector", selector or "")])

    def sync(self, **options):
        return (json.loads(m.flag_configuration)
                for m in self.flagd("SyncFlags", pb.SyncFlagsResponse, **options))

    def test_single_flags(self):
        self.assertTrue(self.app.post(BULK + "/web.on", {})["value"])
        self.assertTrue(self.app.post("flags/web.on:evaluate", {})["value"])
        for header, value, expected in (("X-Confman-Environment", "default", False),
                                        ("Flagd-Selector", "flagSetId=default", False),
                                        ("Flagd-Selector", "bucketing=flagd3", True)):
            result = self.app.post(BULK + "/web.on", {}, headers={header: value})
            self.assertEqual(result["value"], expected, value)
        request = pb.ResolveBooleanRequest(flag_key="web.on")
        for selector, expected in ((None, True), ("default", False)):
            result = self.flagd("ResolveBoolean", pb.ResolveBooleanResponse, request,
                                selector=selector)
            self.assertEqual(result.value, expected)

    def test_all_flags_are_the_projects(self):
        own = {"web.on", "web.inherited"}
        fetched = self.flagd("FetchAllFlags", pb.FetchAllFlagsResponse).flag_configuration
        self.assertEqual(set(json.loads(fetched)["flags"]), own)
        self.assertEqual(set(self.flagd("ResolveAll", pb.ResolveAllResponse).flags), own)
        self.assertEqual({f["key"] for f in self.app.post(BULK, {})["flags"]}, own)
        self.assertEqual({f["name"] for f in self.app.get("flags")["flags"]}, own)
        member = self.sync(token=self.web.tokens["viewer"], selector="staging")
        self.assertEqual(set(next(member)["flags"]), own)
        self.assertEqual(set(next(self.sync(token=self.pay.tokens["staging"]))["flags"]),
                         {"pay.hidden"})
        with self.assertRaises(grpc.RpcError) as caught:
            next(self.sync(selector="prod"))
        self.assertEqual(caught.exception.code().name, "PERMISSION_DENIED")

    @pytest.mark.check
    def test_the_providers_of_flagd(self):
        folder = os.path.join(ROOT, "tests", "flags", "openfeature")
        install(folder, "OpenFeature's providers")
        self.temporary_flag("web.half", dict(percentage=50, bucketing="flagd2"))
        done = subprocess.run(["node", "project_key.js"], cwd=folder, timeout=120, text=True,
                              capture_output=True,
                              env=dict(os.environ, PORT=str(self.node.port), KEY=self.key))
        self.assertEqual(done.returncode, 0, done.stderr)
        remote, local, with_hash = json.loads(done.stdout)
        self.assertEqual(remote[:3], [True, True, False])
        self.assertEqual(set(remote[3:]), {True, False})
        self.assertEqual(local[:3], remote[:3])
        self.assertEqual(with_hash, remote)

    def test_streams_report_only_the_projects_changes(self):
        def names():
            return set(next(events).data.fields["flags"].struct_value.fields)
        sync, events = self.sync(), self.flagd("EventStream", pb.EventStreamResponse)
        ofrep = self.events(self.app.post(BULK, {})["eventStreams"][0]["endpoint"]["requestUri"])
        next(sync), next(events), ofrep.next()
        self.assertEqual(names(), {"web.on", "web.inherited"})
        self.temporary_flag("pay.new", FLAG)
        self.temporary_flag("web.share", dict(percentage=10))
        self.assertIn("fractional", next(sync)["flags"]["web.share"]["targeting"])
        self.assertEqual(names(), {"web.share"})
        written = self.root.get("flags/web.share?environment=staging")["revision"]
        self.assertEqual(ofrep.next()["id"], str(written))
        rules = {"$evaluators": dict(staff={"var": "staff"})}
        self.root.post("txn?environment=default", [dict(kind="flagset", value=rules)])
        self.assertEqual(next(sync)["$evaluators"], rules["$evaluators"])
        self.assertEqual(self.app.get("flags")["$evaluators"], rules["$evaluators"])

    def test_a_prerequisite_of_another_project(self):
        self.temporary_flag("pay.gate", FLAG)
        self.temporary_flag("web.gated", dict(
            enabled=True, prerequisites=[dict(flag="pay.gate", variant="on")]))
        self.assertNotIn("web.gated", next(self.sync())["flags"])
        ofrep = self.events("/ofrep/v1/events")
        ofrep.next()
        self.set_flag("pay.gate", OFF)
        self.assertIn("refetchEvaluation", ofrep.next()["data"])
        self.assertFalse(self.app.post(BULK + "/web.gated", {})["value"])

    def test_a_change_of_permissions_ends_streams(self):
        key = self.root.post("projects/web/keys", dict(environment="staging", name="more"))
        sync = self.sync(token=key["key"])
        next(sync)
        self.root.put("roles/pay-flags", dict(grants=[
            dict(environment="staging", prefix="pay.", verbs=["read"])]))
        self.root.post("/v3/auth/user/grant", dict(user=key["user"], role="pay-flags"))
        with self.assertRaises(grpc.RpcError) as caught:
            next(sync)
        self.assertEqual(caught.exception.code().name, "UNAVAILABLE")
        sync = self.sync(token=key["key"])
        self.assertIn("pay.hidden", next(sync)["flags"])
        self.root.delete("projects/web/keys?key=more")
        with self.assertRaises(grpc.RpcError):
            next(sync)

    def test_a_rollout_reaches_only_its_project(self):
        self.temporary_flag("web.wave", dict(percentage=0))
        own, other = self.sync(), self.sync(token=self.pay.tokens["staging"])
        before = next(own)["flags"]["web.wave"]
        next(other)
        rollout = self.root.post("rollouts?environment=staging", dict(
            changes=[dict(kind="flag", key="web.wave", value=dict(percentage=50))],
            waves=[dict(percent=50), dict(percent=100)], bake_s=600))
        self.addCleanup(self.root.post, "rollouts/%d:abort" % rollout["id"], {})
        self.assertTrue(any(document["flags"]["web.wave"] != before for document in own))
        self.temporary_flag("pay.next", FLAG)
        self.assertIn("pay.next", next(other)["flags"])

    def test_other_teams_flags_do_not_count_against_the_limit(self):
        self.root.post("import?format=flags&environment=dev",
                       dict(flags={"many%d" % i: dict(enabled=True) for i in range(10001)}))
        self.assertNotEqual(self.root.ask("POST", BULK + "?environment=dev", {}).status, 200)
        key, own = self.web.tokens["dev"], {"web.on", "web.inherited"}
        self.assertEqual(set(next(self.sync(token=key))["flags"]), own)
        self.assertEqual(set(self.flagd("ResolveAll", pb.ResolveAllResponse, token=key).flags), own)
        self.assertEqual({f["key"] for f in self.app.post(BULK, {}, token=key)["flags"]}, own)


class HashTest(ProjectTest):
    def hash_of(self, name, environment="dev"):
        flag = self.root.get("flags/%s?environment=%s" % (name, environment))
        return flag["definition"].get("bucketing")

    def test_every_write_gives_a_new_flag_the_current_hash(self):
        def change(name, environment="dev"):
            return dict(kind="flag", key=name, environment=environment, value=dict(percentage=10))
        developer = self.shop.rest["developer"]
        developer.put("flags/shop.put?environment=dev", dict(percentage=10))
        developer.post("txn", [change("shop.txn")])
        self.shop.publish(change("shop.draft", "prod"))
        for count in (1, 130):  # The second import is large.
            flags = {"shop.i%d-%d" % (count, i): dict(percentage=10) for i in range(count)}
            for _ in range(2):
                developer.post("import?format=flags&environment=dev", dict(flags=flags))
            imported = self.root.get("flags/shop.i%d-0?environment=dev" % count)
            self.assertEqual(imported["version"], 1)
        for name in ("put", "txn", "i1-0", "i130-129"):
            self.assertEqual(self.hash_of("shop." + name), "flagd3", name)
        self.assertEqual(self.hash_of("shop.draft", "prod"), "flagd3")

    def test_an_existing_flag_keeps_its_hash(self):
        def put(name, environment, **fields):
            self.root.put("flags/%s?environment=%s" % (name, environment),
                          dict(percentage=10, **fields))
            return self.hash_of(name, environment)
        self.assertIsNone(put("old.f", "default"))
        self.root.put("projects/old", {})
        self.assertIsNone(put("old.f", "default"))
        self.assertIsNone(put("old.f", "dev"))
        self.assertEqual(put("old.new", "default"), "flagd3")
        self.assertEqual(put("old.new", "dev"), "flagd3")
        self.assertEqual(put("old.new", "dev", bucketing="flagd1"), "flagd1")
        self.assertEqual(put("old.new", "dev"), "flagd1")

    def test_a_definition_without_room_for_the_hash_is_refused(self):
        flag = b'{"enabled":true,"description":"%s"}' % (b"x" * (256 * 1024 - 40))
        self.root.put("flags/other?environment=dev", flag)
        self.assertIn("bucketing", self.refused(422, "flag_invalid", self.root, "PUT",
                                                "flags/shop.large?environment=dev", flag))
