"""Evaluation counts, and the flags that nobody evaluates."""
import os
import tempfile
import unittest
import urllib.request
from pathlib import Path

import grpc
import pytest

from lib import backups
from lib.clock import fake_clock
from lib.cluster import Cluster
from lib.etcd_api import load
from lib.node import ROOT, Node, confman_only, wait_until
from lib.projects import FLAG, ProjectTest
from lib.regions import Federation

pb = load(os.path.join(ROOT, "proto", "flagd.proto"))
SAVED = "confman_flag_usage_saved_records"


def usage(client, environment="default"):
    flags = client.get("flags?usage=true&environment=" + environment)["flags"]
    return {flag["name"]: flag.get("usage", {}) for flag in flags}


def totals(client, environment="default"):
    return {name: sum(x.get("hours", [])) for name, x in usage(client, environment).items()}


def unused(client, environment="default", duration="1ms"):
    """None if the server does not know."""
    answer = client.ask("GET", f"flags?unused_for={duration}&environment={environment}")
    return [flag["name"] for flag in answer.json["flags"]] if answer.status == 200 else None


def evaluate(client, name, environment="default"):
    client.post(f"/ofrep/v1/evaluate/flags/{name}?environment={environment}", {})


def await_saved(node, count):
    wait_until(lambda: node.rest.metric(SAVED) == count, 60, f"{count} times are saved")


def open_sync(test, node, environment, token=None):
    """Connects as flagd's in-process provider does, and waits for the flags."""
    channel = test.enterContext(grpc.insecure_channel(node.endpoint))
    stream = channel.unary_stream(
        "/flagd.sync.v1.FlagSyncService/SyncFlags", pb.SyncFlagsRequest.SerializeToString)(
        pb.SyncFlagsRequest(selector=environment),
        metadata=[("authorization", "Bearer " + token)] if token else [])
    next(stream)
    return stream


@confman_only
class ReportTest(ProjectTest):
    def test_a_key_reports_its_own_flags_in_its_own_environment(self):
        for name in "shop.cart", "shop.idle", "other.cart":
            self.root.put(f"flags/{name}?environment=dev", FLAG)
        counts = {"shop.cart": 17, "shop.idle": 0, "other.cart": 3, "shop.gone": 1, "": 1}
        for _ in range(2):
            self.assertEqual(self.shop.rest["dev"].post("flag-usage", dict(counts=counts)),
                             dict(counted=1))
        self.assertEqual(self.shop.rest["staging"].post(
            "flag-usage?environment=dev", dict(counts=counts)), dict(counted=0))
        self.assertEqual(totals(self.root, "dev"),
                         {"shop.cart": 34, "shop.idle": 0, "other.cart": 0})

    def test_malformed_reports_are_refused(self):
        for body in {}, dict(counts=[]), dict(counts={}, more=1), *(
                dict(counts=dict(a=count)) for count in (-1, 1.5, "1", None)):
            self.refused(400, "bad_request", self.root, "POST", "flag-usage", body)
        for query in "environment=a/b", "environment=", "since=1":
            self.refused(400, "bad_request", self.root, "POST", "flag-usage?" + query,
                         dict(counts={}))
        many = dict(counts={str(i): 1 for i in range(20001)})
        self.root.expect(413, "POST", "flag-usage", many)

    def test_an_in_process_provider_hides_only_the_flags_of_its_project(self):
        for name in "shop.held", "other.idle":
            self.root.put(f"flags/{name}?environment=staging", FLAG)
        stream = open_sync(self, self.node, "staging", self.shop.tokens["staging"])
        wait_until(lambda: unused(self.root, "staging") == ["other.idle"], 60, "one is unused")
        self.assertIn("flagd's providers",
                      self.root.get("flags?unused_for=1ms&environment=staging")["warning"])
        self.assertEqual(unused(self.shop.rest["developer"], "staging"), [])
        stream.cancel()


@confman_only
class OneMemberTest(unittest.TestCase):
    def start(self, *names, **options):
        node = self.enterContext(Node(**options))
        for name in names:
            node.rest.put("flags/" + name, FLAG)
        return node

    def test_counts_include_heirs_and_outlive_changes_but_not_the_flag(self):
        node = self.start("cart")
        rest = node.rest
        for name in "dev", "prod":
            rest.put("environments/" + name, dict(parent="default"))
        for environment in "default", "prod", "prod":
            evaluate(rest, "cart", environment)
        rest.post("txn", dict(changes=[dict(kind="flagset", value={"$evaluators": {"a": True}})]))
        self.assertEqual([totals(rest, x)["cart"] for x in ("default", "dev", "prod")], [3, 0, 2])
        rest.put("flags/cart?environment=prod", FLAG)
        self.assertEqual([totals(rest, x)["cart"] for x in ("default", "prod")], [1, 2])
        await_saved(node, 2)
        rest.delete("flags/cart")
        rest.put("flags/cart", FLAG)
        self.assertNotIn("last", usage(rest)["cart"])
        rest.delete("flags/cart")
        rest.delete("flags/cart?environment=prod")
        self.assertEqual([rest.metric(x) for x in (SAVED, "confman_flag_usage_records")], [0, 0])

    def test_saving_is_rare_and_makes_no_revision(self):
        node = self.start("cart")
        before = node.rest.get("flags"), node.rest.get("timeline")
        evaluate(node.rest, "cart")
        await_saved(node, 1)
        saves = node.rest.metric("confman_flag_usage_saves_total")
        for _ in range(20):
            evaluate(node.rest, "cart")
            node.rest.post("flag-usage", dict(counts=dict(cart=1)))
        self.assertEqual(node.rest.metric("confman_flag_usage_saves_total"), saves)
        self.assertEqual((node.rest.get("flags"), node.rest.get("timeline")), before)

    def test_a_restore_keeps_the_times_but_knows_nothing_after_the_backup(self):
        node = self.start("cart", "idle")
        evaluate(node.rest, "cart")
        await_saved(node, 1)
        before = usage(node.rest)
        restored = Node()
        backups.confman("snapshot", "restore", backups.save(node, "backup"),
                        "--data-dir", restored.data)
        after = usage(self.enterContext(restored).rest)
        for field in "since", "last":
            self.assertEqual(after["cart"][field], before["cart"][field])
        self.assertGreater(after["idle"]["unused_since"], before["cart"]["last"])

    def test_a_subscriber_to_definitions_hides_its_flags(self):
        node = self.start("shop.cart", "idle")
        for prefix, left in ("&own=true", ["idle", "shop.cart"]), ("shop.", ["idle"]), ("", []):
            with urllib.request.urlopen(node.url + "/v1/subscribe?flags=" + prefix, timeout=60):
                wait_until(lambda: unused(node.rest) == left, 60, f"{left} are unused")

    def test_a_provider_that_caches_results_hides_its_flags(self):
        node = self.start("cart")
        wait_until(lambda: unused(node.rest) == ["cart"], 60, "the flag is unused")
        channel = self.enterContext(grpc.insecure_channel(node.endpoint))
        events = channel.unary_stream("/flagd.evaluation.v1.Service/EventStream")(b"")
        next(events)
        self.assertNotIn("unused_since", usage(node.rest)["cart"])
        events.cancel()

    def test_the_command_line(self):
        node = self.start("cart", "idle")
        piped = node.cli.must("flag", "list")
        evaluate(node.rest, "cart")
        self.assertEqual(node.cli.must("flag", "list"), piped)
        self.assertRegex(node.cli.on_terminal("flag", "list"),
                         r"LAST USED.*\ncart .*everyone +\d.*\nidle .*everyone +- ")
        young = node.cli.expect(0, "flag", "list", "--unused", "30d")
        self.assertNotIn("idle", young.stdout)
        self.assertIn("evaluations are known only since", young.stderr)
        for duration in "30", "0d", "soon":
            self.assertIn("such as 30d",
                          node.cli.run("flag", "list", "--unused", duration).stderr)

    def test_pages(self):
        node = self.start()
        names = [f"f{i:04}" for i in range(1100)]
        node.rest.post("import?format=flags", dict(flags=dict.fromkeys(names, FLAG)))
        node.rest.post("flag-usage?environment=default", dict(counts={names[-1]: 3}))

        def listed():
            lines = node.cli.must("flag", "list", "--unused", "1ms").splitlines()
            return [line.split()[0] for line in lines[1:]]
        wait_until(lambda: listed() == names, 60, "all pages are listed")
        last, = node.rest.get("flags?usage=true&after=" + names[-2])["flags"]
        self.assertEqual(sum(last["usage"]["hours"]), 3)


@confman_only
class ClusterTest(unittest.TestCase):
    def start(self, *names):
        self.cluster = self.enterContext(Cluster(3))
        self.members = list(self.cluster.members.values())
        for name in names:
            self.members[0].rest.put("flags/" + name, FLAG)
        self.everywhere(lambda rest: list(usage(rest)), sorted(names))

    def everywhere(self, read, expected):
        for member in self.members:
            wait_until(lambda: read(member.rest) == expected, 60, f"{member.name}: {expected}")

    def restart(self):
        for member in self.members:
            member.kill()
        self.cluster.start()

    def test_every_member_gives_the_sum_and_the_times_survive_a_restart(self):
        self.start("cart", "idle")
        a, b, c = self.members
        evaluate(a.rest, "cart")
        first = usage(a.rest)["cart"]
        for member in self.members:
            await_saved(member, 1)
        evaluate(b.rest, "cart")
        c.rest.post("flag-usage", dict(counts=dict(cart=40)))
        self.everywhere(totals, dict(cart=42, idle=0))
        self.restart()
        self.everywhere(lambda rest: [usage(rest)["cart"].get(x) for x in ("since", "last")],
                        [first["since"], first["last"]])

    def test_nothing_is_unused_while_a_member_is_missing(self):
        self.start("cart")
        a, b, c = self.members
        self.everywhere(unused, ["cart"])
        b.pause()
        c.kill()
        self.assertRegex(a.rest.expect(409, "GET", "flags?unused_for=1ms").json["detail"],
                         "member n[23] did not answer")
        b.kill()
        self.assertEqual(a.rest.post("flag-usage", dict(counts=dict(cart=5))), dict(counted=1))
        self.assertEqual(totals(a.rest), dict(cart=5))
        self.assertNotIn("unused_since", usage(a.rest)["cart"])
        for member in b, c:
            member.start()
        for member in b, c:
            member.wait_ready()
            await_saved(member, 1)

    @pytest.mark.check
    def test_unused_for_30_days(self):
        def month(rest):
            return unused(rest, duration="30d")
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        set_clock = self.enterContext(fake_clock(folder))
        self.start("early", "held", "idle", "inherited", "late")
        a, b, c = self.members
        a.rest.put("environments/prod", dict(parent="default"))
        a.rest.put("environments/edge", {})
        a.rest.put("environments/spare", {})
        a.rest.put("flags/synced?environment=edge", FLAG)
        a.rest.put("flags/synced?environment=spare", FLAG)
        evaluate(a.rest, "early")
        stream = open_sync(self, a, "edge")
        set_clock(20)
        self.everywhere(lambda rest: "idle" in (unused(rest, duration="19d") or []), True)
        self.everywhere(month, [])
        a.rest.put("flags/held", dict(FLAG, defaultVariant="off"))
        evaluate(a.rest, "inherited", "prod")
        b.rest.post("flag-usage", dict(counts=dict(late=1)))
        await_saved(c, 4)
        set_clock(40)
        self.everywhere(lambda rest: unused(rest, "spare", "30d"), ["synced"])
        self.everywhere(lambda rest: unused(rest, "edge"), [])
        stream.cancel()
        self.restart()
        self.everywhere(month, ["early", "idle"])


@confman_only
@pytest.mark.check
class RegionsTest(unittest.TestCase):
    def test_a_region_counts_its_own_and_claims_nothing(self):
        eu, _ = self.enterContext(Federation(eu=1, us=1)).join()
        member, = eu.members
        member.rest.put("flags/cart", FLAG)
        evaluate(member.rest, "cart")
        await_saved(member, 1)
        self.assertEqual(totals(member.rest), dict(cart=1))
        self.assertIn("each region",
                      member.rest.expect(409, "GET", "flags?unused_for=1ms").json["detail"])
