"""Subscribers of flags cost what changes for them, and get what a new subscriber would get."""
import random
import socket
import unittest

from lib.compiled_flags import FlagSubscriber
from lib.node import Node, confman_only, wait_until
from lib.projects import ProjectTest, Team, add_user

ON = dict(enabled=True)


def needs(name, **more):
    return dict(ON, prerequisites=[dict(flag=name, variant="on")], **more)


def uses(segment):
    return dict(variants=dict(on=True, off=False), defaultVariant="off",
                targeting={"if": [{"$ref": segment}, "on", None]})


def put_segment(rest, name, condition):
    rest.post("txn?environment=dev",
              [dict(kind="segment", key=name, value=dict(condition=condition))])


@confman_only
class Case(ProjectTest):
    def subscribe(self, token, environment=None, digest=None):
        sdk = self.enterContext(
            FlagSubscriber(self.node, environment, token, "&digest=" + digest if digest else ""))
        sdk.update()
        return sdk


class Digest(Case):
    def test_a_client_with_the_current_digest_gets_no_flags(self):
        key = self.shop.tokens["dev"]
        self.shop.rest["developer"].put("flags/shop.a?environment=dev", ON)
        digest = self.subscribe(key).digest
        self.node.stop()
        self.node.start()
        sdk = self.subscribe(key, digest=digest)
        self.assertEqual((sdk.messages[0]["full"], sdk.flags, sdk.digest), (False, {}, digest))
        developer = self.node.rest.using(user="shop-developer:pw")
        developer.put("flags/shop.b?environment=dev", ON)
        self.assertEqual(sdk.update(), ["shop.b"])
        self.assertEqual(self.subscribe(key, digest=sdk.digest).flags, {})
        for other in digest, "0000000000000000", "x", sdk.digest + "0":
            self.assertEqual(list(self.subscribe(key, digest=other).flags), ["shop.a", "shop.b"])
        self.assertTrue(self.subscribe(self.shop.tokens["prod"], digest=digest).messages[0]["full"])


class FlagCosts(Case):
    def test_a_segment_costs_only_those_whose_flags_use_it(self):
        bank, shop = Team(self.root, "bank"), self.shop.rest["developer"]
        put_segment(shop, "shop.staff", True)
        shop.put("flags/shop.a?environment=dev", uses("shop.staff"))
        shop.put("flags/shop.b?environment=dev", needs("shop.a"))
        sdk = self.subscribe(self.shop.tokens["dev"])
        put_segment(shop, "shop.unused", True)
        put_segment(bank.rest["developer"], "bank.staff", True)
        # A segment empties the flag cache, so looking at shop.b again would compile it.
        before = self.root.metric("confman_flags_compiled_total")
        put_segment(bank.rest["developer"], "bank.staff", False)
        shop.put("flags/shop.c?environment=dev", ON)
        self.assertEqual((sdk.update(), sdk.messages[0]["full"]), (["shop.c"], False))
        self.assertEqual(self.root.metric("confman_flags_compiled_total"), before + 1)
        put_segment(shop, "shop.staff", False)
        self.assertEqual((sdk.update(), sdk.value("shop.a")), (["shop.a"], False))

    def add_reader(self, name, *prefixes):
        add_user(self.root, name)
        self.root.post("/v3/auth/role/add", dict(name=name))
        for prefix in prefixes:
            self.node.cli.must("role", "grant-permission", name, "read", prefix, "--prefix",
                               "--user", "root:pw")
        self.root.put("users/" + name, dict(roles=[name]))
        return self.root.login(name)

    def test_random_changes_give_what_a_new_subscriber_gets(self):
        source = random.Random(102)
        self.node.add_environments("base", "heir", rest=self.root)
        self.root.put("environments/heir", dict(parent="base"))
        # The heir's "b." hides what the users may read in its base, and they may not read "c.".
        readable = ["confman/flag/" + end for end in ("heir/a.", "base/a.", "base/b.")]
        sdk = self.subscribe(self.add_reader("ann", *readable), "heir")
        # Other permissions keep the server from giving this user the flags that it has for ann.
        other = self.add_reader("bob", *readable, "confman/flag/none/")
        names = [owner + name for owner in ("a.", "b.", "c.") for name in "xyz"]
        accepted = dict(flag=0, segment=0)
        for step in range(70):
            for _ in range(source.randint(1, 3)):
                kind, value = source.choice([
                    ("segment", dict(condition=source.random() < 0.5)),
                    ("flag", needs(source.choice(names))), ("flag", uses(source.choice(names))),
                    *[("flag", dict(percentage=step))] * 2])
                change = dict(value=value) if source.random() < 0.7 else dict(op="delete")
                accepted[kind] += self.root.ask(
                    "POST", "txn?force=true&environment=" + source.choice(("base", "heir")),
                    [dict(change, kind=kind, key=source.choice(names))]).status == 200
            self.root.put("flags/a.last?environment=heir",
                          dict(variants=dict(a=step), defaultVariant="a"))
            while "a.last" not in sdk.update():
                pass
            with FlagSubscriber(self.node, "heir", other) as new:
                new.update()
            self.assertEqual((sdk.flags, sdk.digest), (new.flags, new.digest), step)
        self.assertGreater(min(accepted.values()), 10, accepted)


@confman_only
class SlowReaders(unittest.TestCase):
    def test_new_subscribers_that_read_nothing_leave_memory_for_changes(self):
        limit, count = 16 << 20, 80
        node = self.enterContext(Node(args=["--queue-bytes-max", str(limit),
                                            "--network-threads", "0"]))
        for i in range(10):
            node.rest.put(f"flags/f{i}", dict(variants=dict(a="x" * 140000), defaultVariant="a"))
        sdk = self.enterContext(FlagSubscriber(node))
        sdk.update()
        before = node.rest.metric("confman_memory_bytes")
        for _ in range(count):
            slow = self.enterContext(socket.socket())
            slow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            slow.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 536)
            slow.connect(("127.0.0.1", node.port))
            slow.sendall(b"GET /v1/subscribe?topic=flags HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        wait_until(lambda: node.rest.metric("confman_push_flag_subscriptions") == count + 1, 60,
                   "all have subscribed")
        node.rest.put("flags/new", ON)
        self.assertEqual((sdk.update(), sdk.messages[0]["full"]), (["new"], False))
        self.assertLess(node.rest.metric("confman_memory_bytes") - before, 1.5 * limit)
