"""The topic `flags`: which compiled flags a subscriber gets, and that they give OFREP's results."""
import asyncio
import json
import socket
import unittest

import websockets

from lib.cluster import Cluster
from lib.compiled_flags import REMOTE, FlagSubscriber, served
from lib.node import Node, ServerTest, confman_only, peak_memory_kib, wait_until
from lib.projects import ProjectTest, Team, add_user
from lib.random_flags import HASHES, RandomFlags

SECONDS = 60
ON = dict(enabled=True)
STAFF = {"ends_with": [{"var": "email"}, "@example.com"]}


def var(name):
    return dict(var=name)


def when(condition, **more):
    return dict(variants=dict(on=True, off=False), defaultVariant="off",
                targeting={"if": [condition, "on", None]}, **more)


def needs(*names):
    return dict(ON, prerequisites=[dict(flag=name, variant="on") for name in names])


def write(rest, environment, flags=(), shared=None):
    changes = [dict(kind="flag", key=name, value=flag) for name, flag in dict(flags).items()]
    if shared is not None:
        changes.insert(0, dict(kind="flagset", value={"$evaluators": shared}))
    for start in range(0, len(changes), 50):
        rest.post("txn?force=true&environment=" + environment,
                  dict(changes=changes[start:start + 50]))


@confman_only
class Case(ServerTest):
    def setUp(self):
        self.env, self.rest = self._testMethodName[5:45], self.node.rest
        self.node.add_environments(self.env)

    def subscribe(self, flags=(), shared=None):
        write(self.rest, self.env, flags, shared)
        subscriber = self.enterContext(FlagSubscriber(self.node, self.env))
        subscriber.update()
        return subscriber


class ResultTest(Case):
    def expect_local(self, flags, contexts, shared=None):
        """Each flag must give OFREP's results without the server, and more than one of them."""
        sdk = self.subscribe(flags, shared)
        for name in flags:
            expected = [served(self.rest, self.env, name, context) for context in contexts]
            self.assertEqual([sdk.evaluate(name, c) for c in contexts], expected, name)
            self.assertGreater(len(set(map(json.dumps, expected))), 1, name)
        return sdk

    def test_random_flags(self):
        source = RandomFlags(82)
        write(self.rest, self.env, shared=source.shared)
        for name, flag in source.flags(250).items():
            self.rest.expect((201, 400, 422), "PUT",
                             f"flags/{name}?environment={self.env}&force=true", flag)
        sdk, local = self.subscribe(), 0
        for context in (source.context() for _ in range(40)):
            for expected in self.rest.post("/ofrep/v1/evaluate/flags?environment=" + self.env,
                                           dict(context=context))["flags"]:
                name = expected.pop("key")
                result = sdk.evaluate(name, context)
                self.assertIn(result, (expected, REMOTE), (sdk.flags[name], context))
                local += result is not REMOTE
        self.assertGreater(local, 0.8 * 40 * 220)

    def test_every_hash(self):
        flags = {}
        for algorithm in HASHES:
            hashing = dict(bucketing=dict(algorithm=algorithm, seed="sëed", salt="salt"))
            flags[algorithm] = dict(percentage=33.33, **hashing)
            flags[algorithm + "-by"] = when(
                dict(fractional=[var("org"), [True, 2], [None, 0], [False, 5]]), **hashing)
        users = [dict(targetingKey=f"u{i}", org=f"ö{i}") for i in range(25)]
        self.expect_local(flags, [*users, {}, dict(targetingKey=""), dict(targetingKey="no-org")])

    def test_forms_of_imported_flags(self):
        age = var("age")
        self.expect_local(dict(
            lenient=when({"try": [{">=": [age, 18]}, False]}),
            typed=when({"some": [{"merge": [age]}, {"===": [{"type": [var("")]}, "number"]}]}),
            fallback=when({"===": [{"??": [{"val": ["age"]}, None, 18]}, 18]}),
        ), [{}, *(dict(age=age) for age in (None, 17, 18, "18", "old", "", True, [7, "x"], {}))])

    def test_large_lists(self):
        users = [f"user-{i}" for i in range(15000)]
        self.expect_local(dict(users=dict(target_users=users),
                               listed=when({"in": [var("targetingKey"), users]}),
                               shared=when({"in": [var("targetingKey"), {"$ref": "users"}]})),
                          [dict(targetingKey=key) for key in ("user-14999", "user-15000")],
                          dict(users=users))

    def test_large_shared_rules_are_sent_once_unless_they_depend_on_the_flag(self):
        staff = {"in": [var("targetingKey"), [f"{i:0100}" for i in range(1000)] + ["u1"]]}
        shared = dict(staff=staff, half={"or": [dict(fractional=[[True, 1], [False, 1]]), staff]})
        rule = {"or": [{"$ref": "staff"}, {"$ref": "half"}]}
        sdk = self.expect_local(dict(a=when(rule), b=when(rule, bucketing="unleash"), c=when(rule)),
                                [dict(targetingKey=f"u{i}") for i in range(20)], shared)
        self.assertEqual(list(sdk.shared), ["staff"])

    def test_patterns(self):
        patterns = (r"^\w+-\d{2,}@", r"@example\.(com|org)$", r"^([a-z]+\.)*b\b", r"[^\s\d@-]{9}")
        texts = "qa-17@example.org", "a.b@example.com.", "b", "", 7
        sdk = self.expect_local({f"p{i}": when({"matches": [var("s"), pattern]})
                                 for i, pattern in enumerate(patterns)}, [dict(s=s) for s in texts])
        self.assertIs(sdk.value("p2", s="a." * 400 + "b"), REMOTE)
        unsafe = "(a+)+$", "^(a|a)*b", "a*a*a*a*a*b", "(?=a)", r"(a)\1", r"\p{L}"
        write(self.rest, self.env, {f"u{i}": when({"matches": [var("s"), pattern]})
                                    for i, pattern in enumerate(unsafe)})
        self.assertEqual([sdk.value(name, s="a") for name in sdk.update()], [REMOTE] * len(unsafe))

    def test_only_the_part_that_cannot_be_compiled_is_remote(self):
        def flag(prefix):
            return when({"or": [STAFF, {"==": [{"substr": [var("email"), 0, 1]}, prefix]}]})
        before = self.rest.metric("confman_flag_rules_compiled_total")
        sdk = self.subscribe(dict(f=flag("a")))
        self.assertEqual([sdk.value("f", email=e) for e in ("b@example.com", "a")], [True, REMOTE])
        self.assertEqual(self.rest.metric("confman_flag_rules_compiled_total"), before + 1)
        self.assertGreater(self.rest.metric("confman_flag_rules_remote"), 0)
        # An SDK must learn that the results that it has kept are outdated.
        write(self.rest, self.env, dict(f=flag("b")))
        self.assertEqual(sdk.update(), ["f"])

    def test_what_could_exceed_a_limit_is_remote(self):
        groups = dict(groups=list(range(200)))
        sdk = self.subscribe(dict(
            steps=when({"some": [{"merge": [var("groups")]},
                                 {"or": [{"===": [var(""), -i]} for i in range(1, 300)]}]}),
            memory=when({"cat": [var("text")] * 80}),
            deep=dict(variants=dict(a=json.loads("[" * 58 + "]" * 58)), defaultVariant="a"),
            variants=dict(variants={str(i): i for i in range(1001)}, defaultVariant="7")))
        for name, context in ("steps", groups), ("memory", dict(text="x" * 1000)):
            self.assertIn("limit", served(self.rest, self.env, name, context)["errorDetails"])
        self.assertEqual([sdk.value(name, **groups) for name in sdk.flags], [REMOTE] * 4)
        self.assertIs(sdk.value("steps", groups=-7), True)

    def test_small_definitions_do_not_take_much_memory(self):
        """Each would need far more memory if a part of it were expanded for every use."""
        text = {"$ref": "text"}
        node = self.enterContext(Node())
        shared = {f"s{i}": dict(cat=[text]) for i in range(4000)}
        write(node.rest, "default", shared=dict(shared, text="x" * 60000))
        flags = dict(
            first=when({"??": [var("a")] * 15000}),
            names=when({"or": [var(text)] * 8000}),
            seed=when({"or": [dict(fractional=[[0, 1], [1, 1]])] * 4000},
                      bucketing=dict(algorithm="unleash", seed="x" * 100000)),
            variants=dict(variants={str(i): i for i in range(1000)}, defaultVariant="0",
                          targeting={"if": [var("a")] * 10000}))
        for name, flag in flags.items():
            node.rest.put("flags/" + name, flag)
        before = peak_memory_kib(node)
        with FlagSubscriber(node) as sdk:
            self.assertEqual(sdk.update(), sorted(flags))
        self.assertLess(peak_memory_kib(node) - before, 500_000)

    def test_chains_of_prerequisites(self):
        flags = dict(long0=ON, wide0=ON, loop=needs("loop"))
        flags.update({f"long{i}": needs(f"long{i - 1}") for i in range(1, 10)})
        flags.update({f"wide{i}": needs(*[f"wide{i - 1}"] * 30) for i in range(1, 4)})
        sdk = self.subscribe(flags)
        for name in "long9", "wide3", "loop":
            self.assertEqual(served(self.rest, self.env, name, {})["errorCode"], "GENERAL")
            self.assertIs(sdk.value(name), REMOTE)
        self.assertEqual((sdk.value("long7"), sdk.value("wide2")), (True, True))

    def test_values_stay_as_they_were_written(self):
        self.rest.put("flags/f?environment=" + self.env, b'''{"defaultVariant": "a", "variants":
            {"a": {"id": 9007199254740993,\r\n "text": "a \\" b\\n"}}, "metadata": {\n"n": 1}}''')
        self.assertEqual(self.subscribe().evaluate("f", {}), served(self.rest, self.env, "f", {}))


class DeliveryTest(Case):
    def test_only_changes_are_sent(self):
        sdk = self.subscribe(dict(a=ON, b=needs("c")))
        self.assertTrue(sdk.welcome["flags"])
        self.assertIs(sdk.value("b"), False)
        write(self.rest, self.env, dict(a=dict(ON, description="no other result")))
        self.node.add_environments(self.env + "-other")
        write(self.rest, self.env + "-other", dict(a=ON))
        write(self.rest, self.env, dict(c=ON))
        self.assertEqual((sdk.update(), sdk.messages[0]["full"]), (["b", "c"], False))
        self.assertIs(sdk.value("b"), True)
        self.rest.delete("flags/c?force=true&environment=" + self.env)
        self.assertEqual(sdk.update(), ["b", "c"])
        self.assertEqual((sdk.value("b"), sorted(sdk.flags)), (False, ["a", "b"]))

    def test_shared_rules_and_inheritance(self):
        sdk = self.subscribe(dict(f=when({"$ref": "staff"})), dict(staff=STAFF))
        write(self.rest, self.env, shared=dict(staff=var("staff")))
        self.assertEqual((sdk.update(), sdk.value("f", staff=True)), (["f"], True))
        self.node.add_environments("parent")
        write(self.rest, "parent", dict(inherited=ON))
        self.rest.put("environments/" + self.env, dict(parent="parent"))
        self.assertEqual(sdk.update(), ["inherited"])
        write(self.rest, "parent", dict(inherited=dict(enabled=False)))
        self.assertEqual((sdk.update(), sdk.value("inherited")), (["inherited"], False))

    def test_a_change_is_compiled_once(self):
        subscribers = [self.subscribe(dict(a=ON, b=ON)) for _ in range(20)]
        before = self.rest.metric("confman_flag_rules_compiled_total")
        write(self.rest, self.env, dict(a=dict(percentage=5)))
        self.assertEqual([sdk.update() for sdk in subscribers], [["a"]] * 20)
        self.assertEqual(self.rest.metric("confman_flag_rules_compiled_total"), before + 1)

    def test_a_websocket(self):
        write(self.rest, self.env, dict(a=ON))

        async def talk():
            async with websockets.connect(f"ws://{self.node.endpoint}/v1/subscribe") as ws:
                async def receive():
                    return json.loads(await asyncio.wait_for(ws.recv(), SECONDS))

                async def ask(**message):
                    await ws.send(json.dumps(message))
                    return await receive()
                wanted = dict(type="subscribe", id=1, topic="flags", environment=self.env)
                self.assertTrue((await receive())["flags"])
                await ws.send(json.dumps(dict(type="hello", client=self.env)))
                for wrong in dict(flags=""), dict(revision=1), dict(runs=0), dict(resolve=True):
                    self.assertEqual((await ask(**wanted, **wrong))["code"], "bad_request")
                self.assertEqual((await ask(**wanted))["type"], "subscribed")
                self.assertEqual((await receive())["flags"][0]["name"], "a")
                self.assertEqual((await ask(**wanted))["code"], "conflict")
                clients = self.rest.get("deliveries?client=" + self.env)["clients"]
                self.assertFalse([s for client in clients for s in client["subscriptions"]])
                self.assertEqual((await ask(type="unsubscribe", id=1))["type"], "unsubscribed")
                write(self.rest, self.env, dict(b=ON))
                self.assertEqual((await ask(type="ping"))["type"], "pong")
        asyncio.run(talk())

    def test_ten_thousand_flags(self):
        sdk = self.subscribe({f"f{i}": dict(percentage=i % 100) for i in range(10000)})
        self.assertEqual(len(sdk.flags), 10000)
        self.assertGreater(len(sdk.messages), 2)
        write(self.rest, self.env, dict(f7=ON))
        self.assertEqual(sdk.update(), ["f7"])
        write(self.rest, self.env, dict(another=ON))
        self.assertIn("at most 10,000 flags", sdk.next("denied")["detail"])

    def test_flags_beyond_64_mib_are_remote(self):
        large = when({"or": [{"==": [var("a"), {"$ref": "text"}]}] * 5})  # 1 MB when compiled
        sdk = self.subscribe(dict(z=ON), dict(text="x" * 200000))
        write(self.rest, self.env, {f"f{i}": large for i in range(68)})
        while len(sdk.flags) < 69:
            sdk.update()
        self.assertEqual((sdk.value("f0"), sdk.value("z")), (False, REMOTE))
        self.rest.delete("flags/f0?force=true&environment=" + self.env)
        self.assertEqual((sdk.update(), sdk.value("z")), (["f0", "z"], True))

    def test_a_slow_reader_skips_changes(self):
        def flag(version):
            return dict(variants=dict(a=f"<{version}>" + "x" * 200000), defaultVariant="a")
        slow = self.enterContext(socket.socket())
        slow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        slow.settimeout(SECONDS)
        slow.connect(("127.0.0.1", self.node.port))
        slow.sendall(f"GET /v1/subscribe?topic=flags&environment={self.env} HTTP/1.1\r\n"
                     f"Host: {self.node.endpoint}\r\n\r\n".encode())
        fast = self.subscribe()
        for version in range(100):
            write(self.rest, self.env, dict(f=flag(version)))
            fast.update()
        versions = 0
        with slow.makefile("rb") as lines:
            for line in lines:
                versions += b'"value":"<' in line
                if b"<99>" in line:
                    break
            else:
                self.fail("the stream has ended")
        self.assertLess(versions, 100)


@confman_only
class PermissionTest(ProjectTest):
    def subscribe(self, token, environment=None):
        return self.enterContext(FlagSubscriber(self.node, environment, token))

    def grant(self, role, key, verb="grant-permission"):
        self.node.cli.must("role", verb, role, *["read"] * (verb[0] == "g"), key, "--prefix",
                           "--user", "root:pw")

    def test_a_key_gets_the_flags_of_its_project(self):
        Team(self.root, "bank")
        self.shop.publish(dict(kind="flag", key="shop.inherited", environment="default", value=ON))
        write(self.root, "dev", {"shop.own": when({"$ref": "staff"}), "bank.own": ON,
                                 "shop.present": needs("bank.own"),
                                 "shop.absent": needs("bank.later")}, dict(staff=STAFF))
        sdk = self.subscribe(self.shop.tokens["dev"])
        self.assertEqual(sdk.update(),
                         ["shop.absent", "shop.inherited", "shop.own", "shop.present"])
        self.assertEqual(sdk.messages[0]["environment"], "dev")
        self.assertEqual([sdk.value(name, email="a@example.com") for name in sdk.flags],
                         [REMOTE, True, True, REMOTE])
        self.assertNotIn("bank", json.dumps(sdk.messages))
        write(self.root, "dev", {"bank.later": ON})
        write(self.root, "dev", {"shop.later": ON})
        self.assertEqual(sdk.update(), ["shop.later"])

    def test_no_form_of_reference_reveals_a_shared_rule(self):
        ceo = {"$ref": "ceo"}
        flags = dict(item=when({"in": [var("email"), [ceo]]}),
                     entry=when({"==": [dict(fractional=[[ceo, 1], ["", 1]]), var("email")]}),
                     plain=when({"==": [var("name"), "jörg"]}),
                     stopped=when(ceo, kill=True), early=when({"$ref": "later"}))
        self.node.add_environments("hidden", rest=self.root)
        write(self.root, "hidden", flags, dict(ceo="eve@example.com", later=STAFF))
        self.root.post("txn?environment=hidden&force=true",
                       [dict(kind="flagset", value={"$evaluators": dict(ceo="eve@example.com")})])
        self.root.put("flags/escaped?environment=hidden",
                      json.dumps(flags["item"]).replace("$", "\\u0024").encode())
        add_user(self.root, "bob")
        self.node.cli.must("role", "add", "hidden", "--user", "root:pw")
        self.root.put("users/bob", dict(roles=["hidden"]))
        self.grant("hidden", "confman/flag/hidden/")
        sdk = self.subscribe(self.root.login("bob"), "hidden")
        self.assertEqual([name for name in sdk.update() if sdk.value(name) is REMOTE],
                         ["entry", "escaped", "item"])
        self.assertNotIn("eve", json.dumps(sdk.messages))
        self.assertEqual(sdk.evaluate("early", {})["errorCode"], "PARSE_ERROR")
        write(self.root, "hidden", shared=dict(ceo="eve@example.com", later=STAFF))
        self.assertEqual((sdk.update(), sdk.value("early")), (["early"], REMOTE))

    def test_changes_of_permissions(self):
        self.node.add_environments("lab", rest=self.root)
        write(self.root, "lab", {"a.f": when({"$ref": "staff"}), "b.f": ON}, dict(staff=STAFF))
        add_user(self.root, "ann")
        self.node.cli.must("role", "add", "lab", "--user", "root:pw")
        self.root.put("users/ann", dict(roles=["lab"]))
        token = self.root.login("ann")
        self.assertIn("ann", self.subscribe(token, "lab").next("denied")["detail"])
        self.grant("lab", "confman/flag/lab/a.")
        sdk = self.subscribe(token, "lab")
        self.assertEqual((sdk.update(), sdk.value("a.f")), (["a.f"], REMOTE))
        self.assertNotIn("example.com", json.dumps(sdk.messages))
        self.grant("lab", "confman/flagset/")
        self.assertEqual((sdk.update(), sdk.value("a.f")), (["a.f"], False))
        self.grant("lab", "confman/flag/lab/b.")
        self.assertEqual(sdk.update(), ["b.f"])
        self.grant("lab", "confman/flag/lab/a.", "revoke-permission")
        self.assertEqual((sdk.update(), list(sdk.flags)), (["a.f"], ["b.f"]))
        self.grant("lab", "confman/flag/lab/b.", "revoke-permission")
        sdk.next("denied")


@confman_only
class OwnServerTest(unittest.TestCase):
    def test_the_memory_of_all_subscriptions_is_limited(self):
        node = self.enterContext(Node(args=["--flag-cache-bytes", str(1 << 20)]))
        large = dict(variants=dict(a="x" * 200000), defaultVariant="a")
        for i in range(6):
            write(node.rest, "default", {f"f{i}": large})
        with FlagSubscriber(node) as first, FlagSubscriber(node) as second:
            self.assertEqual((len(first.update()), len(second.update())), (6, 6))
            with FlagSubscriber(node, "other") as third:
                self.assertIn("--flag-cache-bytes", third.next("denied")["detail"])
        wait_until(lambda: not node.rest.metric("confman_flag_rules_bytes"), SECONDS, "it is freed")

    def test_flags_are_followed_after_they_leave_the_flag_cache(self):
        node = self.enterContext(Node())
        sdk = self.enterContext(FlagSubscriber(node))
        sdk.update()
        for i in range(257):
            node.rest.post(f"/ofrep/v1/evaluate/flags?environment=e{i}", dict(context={}))
        self.assertGreater(node.rest.metric("confman_flag_sets_evicted_total"), 0)
        write(node.rest, "default", dict(f=ON))
        self.assertEqual(sdk.update(), ["f"])

    def test_clients_leave_a_member_that_is_cut_off(self):
        cluster = self.enterContext(Cluster(3, proxied=True))
        leader = cluster.leader()
        alone, other = (member for member in cluster.running() if member is not leader)
        write(leader.rest, "default", dict(f=ON))
        sdk = self.enterContext(FlagSubscriber(alone))
        while not sdk.flags:
            sdk.update()
        cluster.separate([alone.number], [leader.number, other.number])
        self.assertEqual(sdk.next("error")["code"], "no_leader")
        # A client that finds no other member is still served.
        self.assertEqual(self.enterContext(FlagSubscriber(alone)).update(), ["f"])
