"""Drafts that exceed one ordinary transaction, and the room that drafts take."""
import json
import unittest

import pytest
from lib.cluster import Cluster
from lib.drafts import FAR_MS, approved, make_due, outcome
from lib.node import Node, confman_only, wait_until
from lib.pipelined import pipelined
from lib.projects import ProjectTest, Team, enable_auth

VALUES = {"k%04d" % i: i for i in range(2500)}
IMPORT = "import?format=json&environment=prod&as=draft&prefix="
EXPORT = "export?format=json&environment=prod&prefix="


def changes(prefix: str, count: int, *more: dict) -> dict:
    return dict(changes=[dict(key="%sk%04d" % (prefix, i), environment="prod", value=i)
                         for i in reversed(range(count))] + list(more))


class LargeDraftTest(ProjectTest):
    def setUp(self) -> None:
        self.prefix = "shop/%s/" % self._testMethodName[5:25]
        self.dev, self.approver = self.shop.rest["developer"], self.shop.rest["approver"]
        self.ci = self.shop.rest["ci"]

    def assert_one_revision(self, published: dict, count: int) -> None:
        self.assertEqual(published["state"], "published", published.get("why"))
        revision = published["published_revision"]
        before, after = (self.root.get("%s%s&revision=%d" % (EXPORT, self.prefix, r))
                         for r in (revision - 1, revision))
        self.assertEqual((len(before), len(after)), (0, count))

    def test_an_import_is_reviewed_published_and_rolled_back(self) -> None:
        draft = "drafts/%d" % self.dev.post(IMPORT + self.prefix, VALUES)["id"]
        self.refused(409, "draft_state", self.ci, "POST", draft + ":publish")
        self.approver.post(draft + ":approve", {})
        self.refused(403, "permission_denied", self.dev, "POST", draft + ":publish")
        self.node.cli.must("draft", "publish", draft[7:], "--dry-run", user="root:pw")
        published = self.ci.post(draft + ":publish", {})
        self.assert_one_revision(published, len(VALUES))
        undo = approved(self.shop, "rollback?as=draft", dict(
            prefix=self.prefix, environment="prod", revision=published["published_revision"] - 1))
        for verb, text in (("show", "is ready"), ("publish", "is published")):
            self.assertIn(text, self.node.cli.on_terminal("draft", verb, undo[7:], user="root:pw"))
        self.assertEqual(self.root.get(EXPORT + self.prefix), {})

    def test_scheduled_with_schemas(self) -> None:
        schemas = [dict(kind="schema", key="%sk%04d" % (self.prefix, i), value=dict(type="number"))
                   for i in range(30)]
        draft = "drafts/%d" % self.dev.post("drafts", changes(self.prefix, 500, *schemas))["id"]
        owner = self.shop.rest["owner"]
        owner.post(draft + ":approve", {})
        make_due(owner, draft)
        self.assert_one_revision(outcome(owner, draft), 500)
        owner.get("schemas/%sk0029" % self.prefix)

    @pytest.mark.soak
    def test_at_the_limit(self) -> None:
        draft = approved(self.shop, IMPORT + self.prefix, dict.fromkeys(range(25000), "x" * 700))
        make_due(self.approver, draft)
        self.assert_one_revision(outcome(self.approver, draft), 25000)

    def test_a_body_may_exceed_the_limit_of_other_requests(self) -> None:
        body = dict(changes=[dict(x, value="x" * 10000)
                             for x in changes(self.prefix, 200)["changes"]])
        draft = self.dev.post("drafts", body)["id"]
        self.assertEqual(self.dev.put("drafts/%d" % draft, body)["edit"], 2)

    def test_refusals(self) -> None:
        draft = approved(self.shop, "drafts", changes(self.prefix, 200))
        text = dict(key=self.prefix + "z", environment="prod", value="x")
        self.shop.publish(dict(text, key=self.prefix + "k0007", value=1))
        other = approved(self.shop, "drafts", changes(self.prefix, 200))
        doomed = approved(self.shop, "drafts", changes(self.prefix, 200, text))
        self.root.put("schemas/" + self.prefix, dict(type="number"))
        for status, path, body in ((413, IMPORT + self.prefix, dict.fromkeys(range(25001), 1)),
                                   (422, "drafts", changes(self.prefix, 200, text)),
                                   (422, doomed + ":schedule", dict(at=FAR_MS)),
                                   (413, other + ":schedule", dict(at=FAR_MS, rollout=True)),
                                   (413, "rollouts", dict(draft=int(other[7:]))),
                                   (409, draft + ":schedule", dict(at=FAR_MS)),
                                   (409, draft + ":publish", {})):
            self.approver.expect(status, "POST", path, body)
        self.assertIn("needs read", self.dev.expect(
            403, "POST", "drafts", changes("shop/", 200, dict(text, key="z"))).json["detail"])
        self.assertEqual(self.root.get(EXPORT + self.prefix), dict(k0007=1))

    def test_a_quota_refuses_all_of_it(self) -> None:
        draft = approved(self.shop, "drafts", changes(self.prefix, 500))
        quota = "quotas/prefix/confman/config/prod/" + self.prefix
        self.root.put(quota, dict(max_keys=100))
        self.refused(507, "quota_exceeded", self.ci, "POST", draft + ":publish")
        make_due(self.ci, draft)
        self.assertEqual(outcome(self.ci, draft)["state"], "failed")
        self.root.delete(quota)
        self.assert_one_revision(self.ci.post(draft + ":publish", {}), 500)

    def test_a_later_change_of_a_dependency_ends_the_approval(self) -> None:
        self.root.put("config/application/x?environment=prod", dict(value="reviewed"))
        draft = approved(self.shop, "drafts", changes(self.prefix, 500, dict(
            key=self.prefix + "z", environment="prod", value="${application/x}")))
        self.root.put("config/application/x?environment=prod", dict(value="later"))
        self.assertIn("refers to", self.refused(409, "draft_state", self.ci, "POST",
                                                draft + ":publish"))

    def test_every_change_can_be_read(self) -> None:
        values = dict(VALUES, **{"big%d" % i: str(i) * 900_000 for i in range(7)})
        draft = self.dev.post(IMPORT + self.prefix, values)
        path, seen, page = "drafts/%d?offset=" % draft["id"], {}, draft
        while True:
            seen.update({x["key"][len(self.prefix):]: x["to"]["value"] for x in page["items"]})
            if "next_offset" not in page:
                break
            page = self.approver.get(path + str(page["next_offset"]))
        self.assertEqual(seen, values)
        self.shop.rest["dev"].expect(403, "GET", path + "1000")
        show = ("draft", "show", str(draft["id"]))
        text = self.node.cli.must(*show, user="shop-approver:pw")
        self.assertEqual(text.count("+ prod/" + self.prefix), len(values))
        whole = json.loads(self.node.cli.must(*show, "--json", user="shop-approver:pw"))
        self.assertEqual((len(whole["items"]), whole.get("truncated")), (len(values), None))

    def test_a_draft_says_that_its_author_has_left(self) -> None:
        left = Team(self.root, "left")
        draft = left.rest["developer"].post("drafts", changes("left/", 200))["id"]
        self.assertEqual([d["id"] for d in left.rest["viewer"].get("drafts")["items"]], [draft])
        self.assertNotIn(draft, [d["id"] for d in self.dev.get("drafts")["items"]])
        self.root.delete("users/left-developer")
        self.assertIn("blocked", self.root.get("drafts/%d" % draft)["approvals"])


class RoomTest(ProjectTest):
    def comment(self, who: str, draft: str, count: int) -> set[int]:
        login = {"Authorization": "Bearer " + (self.shop.tokens.get(who) or self.root.login(who))}
        request = ("POST", "/v1/%s:comment" % draft, dict(text="x"), login)
        return {status for status, _ in pipelined(self.node, *[request] * count)}

    def test_a_full_draft_can_be_rejected(self) -> None:
        dev, body = self.shop.rest["developer"], changes("shop/full/", 1)
        draft = "drafts/%d" % dev.post("drafts", body)["id"]
        self.assertEqual(self.comment("root", draft, 201), {200, 409})
        rejected = self.shop.rest["approver"].post(draft + ":reject", dict(text="enough"))
        self.assertEqual(rejected["state"], "rejected")
        self.assertEqual(rejected["reviews"][-1]["text"], "enough")
        self.refused(409, "draft_state", dev, "PUT", draft, body)

    @pytest.mark.soak
    def test_finished_drafts_make_room(self) -> None:
        dev, drafts = self.shop.rest["developer"], []
        for _ in range(110):
            drafts.append("drafts/%d" % dev.post("drafts", changes("shop/room/", 1))["id"])
            self.assertEqual(self.comment("developer", drafts[-1], 95), {200})
            dev.post(drafts[-1] + ":reject", {})
        wait_until(lambda: self.root.ask("GET", drafts[0]).status == 404, 30, "its removal")
        dev.get(drafts[20])


@confman_only
class ServersTest(unittest.TestCase):
    def test_a_later_kill_switch_stops_all_of_it(self) -> None:
        rest = self.enterContext(Node()).rest
        rest.put("environments/prod", dict(parent="default"))
        for name, where in (("own", "prod"), ("inherited", "default")):
            rest.put("flags/%s?environment=%s" % (name, where), dict(percentage=1))
            flag = dict(kind="flag", key=name, environment="prod", value=dict(percentage=50))
            draft = rest.post("drafts", changes(name + "/", 500, flag))["id"]
            rest.post("txn", [dict(op="switch_off", kind="flag", key=name, environment=where)])
            rest.expect(409, "POST", "drafts/%d:publish" % draft)
            self.assertEqual(rest.get(EXPORT + name + "/"), {})

    def test_the_leader_fails_around_the_scheduled_time(self) -> None:
        cluster = self.enterContext(Cluster(3, args=("--bcrypt-cost", "4")))
        leader, shop = cluster.leader(), Team(enable_auth(cluster.followers()[0]), "shop")
        ci, ends = shop.rest["ci"], dict.fromkeys(VALUES, -1)
        start, end = (approved(shop, IMPORT + "shop/", x) for x in (VALUES, ends))
        ci.post(end + ":schedule", dict(at=FAR_MS))
        make_due(ci, start)
        make_due(ci, end)
        leader.kill()
        wait_until(lambda: ci.ask("GET", EXPORT + "shop/none").status == 200, 60, "a new leader")
        self.assertEqual([outcome(ci, x)["state"] for x in (start, end)], ["published"] * 2)
        self.assertEqual(ci.get(EXPORT + "shop/"), ends)
        self.assertEqual(len(ci.get("history/shop/k0007?environment=prod")["items"]), 2)
