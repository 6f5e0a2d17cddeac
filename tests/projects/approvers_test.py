"""Whose approval counts: a second person's, and only for as long as that user lasts."""
import base64
import json
import time
import unittest
from typing import Any

import pytest

from lib.events import Events
from lib.http_client import b64
from lib.node import wait_until
from lib.projects import ProjectTest, Team, add_user, enable_auth
from lib.seal import sealed_node
from lib.upgrade import started_old

PROD = "?environment=prod"


def propose(rest: Any, key: str) -> str:
    return "drafts/%d" % rest.post("drafts" + PROD, dict(changes=[dict(key=key, value=1)]))["id"]


def add_member(team: Team, name: str, role: str) -> Any:
    add_user(team.root, name)
    team.root.post(team.path + "/members", dict(user=name, role=role))
    return team.root.using(token=team.root.login(name))


def rotate(team: Team, by: Any, **body: int) -> Any:
    key = by.post(team.path + "/keys?key=ci&action=rotate", body)["key"]
    return team.root.using(token=key)


def rewrite(root: Any, key: str, change: Any) -> None:
    """Changes a stored JSON record, to give it the form that release 0.4 wrote."""
    stored = root.post("/v3/kv/range", dict(key=b64(key)))["kvs"][0]["value"]
    record = json.loads(base64.b64decode(stored))
    change(record)
    root.post("/v3/kv/put", dict(key=b64(key), value=b64(json.dumps(record))))


class Approvers(ProjectTest):
    def follow(self, team: Team, environment: str) -> None:
        stream = Events(self.node.port,
                        "/v1/subscribe?environment=%s&prefix=%s/" % (environment, team.name),
                        {"authorization": "Bearer " + team.tokens[environment],
                         "x-confman-client": "%s; instance=%s" % (team.name, environment)})
        self.addCleanup(stream.close)
        wait_until(lambda: team.name in json.dumps(
            self.root.get("deliveries?environment=" + environment)), 10, "it is listed")

    def given(self, draft: str) -> list[str]:
        return list(self.root.get(draft)["approvals"]["given"])

    def cannot_approve(self, rest: Any, path: str, why: str) -> None:
        self.assertIn(why, self.refused(403, "permission_denied", rest, "POST", path + ":approve",
                                        {}))


class RolledBackDrafts(Approvers):
    def roll_out(self, key: str) -> tuple[str, int]:
        approver, draft = self.shop.rest["approver"], propose(self.shop.rest["developer"], key)
        approver.post(draft + ":approve", {})
        self.follow(self.shop, "prod")
        rollout = approver.post("rollouts", dict(draft=int(draft[7:]), bake_s=3600))["id"]
        self.assertEqual(approver.get(draft)["rollout"], rollout)
        return draft, rollout

    def assert_rejected(self, draft: str) -> None:
        approver = self.shop.rest["approver"]
        self.assertEqual(approver.get(draft)["state"], "rejected")
        self.assertIn("rolled back", approver.expect(409, "POST", draft + ":publish", {}).text)
        approver.expect(409, "POST", draft + ":schedule", dict(at=4102444800000))
        approver.expect(409, "POST", "rollouts", dict(draft=int(draft[7:])))
        approver.expect(409, "POST", draft + ":approve", {})

    def test_an_abort_rejects_the_draft(self) -> None:
        draft, rollout = self.roll_out("shop/aborted")
        self.shop.rest["owner"].post("rollouts/%d:abort" % rollout, dict(why="slow"))
        self.assert_rejected(draft)
        shown = self.shop.rest["viewer"].get(draft)
        self.assertEqual((shown["rollout"], shown["rolled_back"], shown["why"]),
                         (rollout, dict(by="shop-owner"), "slow"))
        self.assertIn("rollout %d was rolled back by shop-owner" % rollout,
                      self.node.cli.must("draft", "show", draft[7:], user="root:pw"))
        self.shop.rest["developer"].put(draft, dict(changes=[dict(key="shop/aborted", value=2)]))
        shown = self.root.get(draft)
        self.assertEqual((shown["state"], shown["approvals"]["given"]), ("open", []))
        self.assertNotIn("rolled_back", shown)

    def test_a_failed_gate_rejects_the_draft(self) -> None:
        approver, draft = self.shop.rest["approver"], propose(self.shop.rest["ci"], "shop/bad")
        approver.post(draft + ":approve", {})
        client = self.shop.rest["prod"]
        stream = Events(self.node.port, "/v1/subscribe?environment=prod&prefix=shop/bad",
                        {"authorization": "Bearer " + self.shop.tokens["prod"],
                         "x-confman-client": "picky; instance=one"})
        self.addCleanup(stream.close)
        first = json.loads(stream.next()["data"])
        path = "subscribe/" + first["stream"]
        client.post(path, dict(type="ack", revision=first["revision"]))
        approver.post("rollouts", dict(draft=int(draft[7:]), bake_s=3600, waves=[dict(count=1)]))
        while (message := json.loads(stream.next()["data"]))["type"] != "changes":
            pass
        client.post(path, dict(type="ack", revision=message["revision"], error="refused"))
        wait_until(lambda: approver.get(draft)["state"] != "rolling", 20, "it is rolled back")
        self.assert_rejected(draft)
        self.assertEqual(approver.get(draft)["rolled_back"], dict(gate="clients"))

    def test_a_rollback_that_release_0_4_stored_as_a_failure(self) -> None:
        draft, rollout = self.roll_out("shop/old")
        self.root.post("rollouts/%d:abort" % rollout, {})
        key = "confman/draft/%016d/state" % int(draft[7:])
        self.root.post("/v3/kv/put", dict(key=b64(key),
                                          value=b64('{"state":"failed","why":"aborted"}')))
        self.assert_rejected(draft)


class Identities(Approvers):
    def test_a_recreated_user_revives_no_approval(self) -> None:
        for name, delete in (("cyd", lambda: self.root.delete("users/cyd")),
                             ("dan", lambda: self.root.post("/v3/auth/user/delete",
                                                            dict(name="dan")))):
            draft = propose(self.shop.rest["developer"], "shop/" + name)
            add_member(self.shop, name, "approver").post(draft + ":approve", {})
            self.assertEqual(self.given(draft), [name])
            delete()
            # This record outlasts the history of users, which is limited.
            self.assertTrue(self.root.post("/v3/kv/range",
                                           dict(key=b64("confman/disabled/" + name)))["kvs"])
            again = add_member(self.shop, name, "approver")
            self.assertIn("deleted", self.root.get(draft)["reviews"][0]["not_counted"])
            again.expect(409, "POST", draft + ":publish", {})
            again.post(draft + ":approve", {})
            again.post(draft + ":publish", {})

    def test_deleting_an_uninvolved_user_writes_no_key(self) -> None:
        add_user(self.root, "visitor")
        before = self.root.post("/v3/kv/range", dict(key=b64("a")))["header"]["revision"]
        deleted = self.root.post("/v3/auth/user/delete", dict(name="visitor"))
        self.assertEqual(deleted["header"]["revision"], before)

    def test_an_account_that_is_enabled_or_created_again_revives_none(self) -> None:
        account, body = "service-accounts/bot", dict(roles=["approver@shop"], disabled=False)
        for end in (lambda: self.root.put(account, dict(body, disabled=True)),
                    lambda: self.root.delete(account)):
            self.root.put(account, body)
            bot = self.root.using(token=self.root.post(account + "?action=key", {})["key"])
            draft = propose(self.shop.rest["developer"], "shop/bot")
            bot.post(draft + ":approve", {})
            self.assertEqual(self.given(draft), ["service:bot"])
            end()
            self.root.put(account, body)
            self.assertEqual(self.given(draft), [])

    @pytest.mark.check
    def test_a_schedule_ends_with_its_user(self) -> None:
        draft = propose(self.shop.rest["developer"], "shop/later")
        self.shop.rest["approver"].post(draft + ":approve", {})
        eve = add_member(self.shop, "eve", "approver")
        eve.post(draft + ":schedule", dict(at=int(time.time() * 1000) + 2000))
        self.root.delete("users/eve")
        add_member(self.shop, "eve", "approver")
        self.assertEqual(self.root.get(draft)["state"], "failed")
        wait_until(lambda: self.root.get(draft)["state_by"] == "schedule", 20, "it is due")
        self.assertIn("deleted or disabled", self.root.get(draft)["why"])

    def test_a_void_schedule_blocks_no_other(self) -> None:
        gil, later = add_member(self.shop, "gil", "approver"), int(time.time() * 1000) + 3600000
        first, second = (propose(self.shop.rest["developer"], "shop/twice") for _ in range(2))
        for draft in first, second:
            self.shop.rest["approver"].post(draft + ":approve", {})
        gil.post(first + ":schedule", dict(at=later))
        self.root.delete("users/gil")
        self.shop.rest["approver"].post(second + ":schedule", dict(at=later))
        listed = self.root.get("drafts?state=scheduled")["items"]
        self.assertEqual(["drafts/%d" % item["id"] for item in listed], [second])

    def test_a_recreated_user_revives_no_approval_of_a_wave(self) -> None:
        self.follow(self.shop, "dev")
        rollout = "rollouts/%d" % self.shop.rest["developer"].post(
            "rollouts?environment=dev", dict(changes=[dict(key="shop/wave", value=1)],
                                             gates=[dict(person=2)]))["id"]
        fay = add_member(self.shop, "fay", "approver")
        fay.post(rollout + ":approve", {})
        fay.expect(409, "POST", rollout + ":approve", {})
        self.root.delete("users/fay")
        add_member(self.shop, "fay", "approver").post(rollout + ":approve", {})
        self.root.post(rollout + ":abort", {})

    def test_put_and_delete_do_not_approve(self) -> None:
        for name, verbs in (("edits", ["put", "delete"]), ("writes", ["write"])):
            self.root.put("roles/" + name, dict(grants=[
                dict(environment=e, prefix="shop/", verbs=verbs) for e in ("prod", "default")]))
            add_user(self.root, name)
            self.root.put("users/" + name, dict(roles=[name]))
            draft = propose(self.shop.rest["developer"], "shop/" + name)
            rest, allowed = self.root.using(token=self.root.login(name)), name == "writes"
            rest.expect(200 if allowed else 403, "POST", draft + ":approve", {})
            self.assertEqual(self.given(draft), [name] * allowed)
            asked = rest.get("can-i?verb=approve&resource=shop/x&environment=prod")
            self.assertEqual(asked["allowed"], allowed)

    def test_an_approval_that_cannot_count_is_refused(self) -> None:
        draft = propose(self.shop.rest["approver"], "shop/own")
        self.cannot_approve(self.shop.rest["approver"], draft, "own draft")
        done = self.node.cli.expect(1, "draft", "approve", draft[7:], user="shop-approver:pw")
        self.assertIn("own draft", done.stderr)
        self.assertEqual(self.root.get(draft)["reviews"], [])


class KeyHolders(Approvers):
    def team(self, name: str) -> tuple[Team, Any, Any]:
        team = Team(self.root, name)
        return team, team.rest["owner"], add_member(team, name + "-second", "owner")

    def test_whoever_has_seen_the_key_is_an_author(self) -> None:
        team, ann, bob = self.team("seen")
        ci = rotate(team, ann)
        draft = propose(ci, "seen/a")
        self.assertEqual(ann.get(draft)["key_holders"], ["seen-owner"])
        self.cannot_approve(ann, draft, "created or rotated the key")
        # A later rotation changes neither who could have proposed it, nor who could not.
        ci = rotate(team, bob)
        self.cannot_approve(ann, draft, "created or rotated the key")
        bob.post(draft + ":approve", {})
        ci.post(draft + ":publish", {})
        ann.post(propose(ci, "seen/b") + ":approve", {})

    def test_the_grace_period_and_edits_keep_earlier_holders(self) -> None:
        team, ann, bob = self.team("grace")
        draft = propose(rotate(team, ann), "grace/a")
        ci = rotate(team, bob, grace_s=3600)
        listed = next(k for k in ann.get(team.path)["keys"] if k["name"] == "ci")
        self.assertEqual(listed["holders"], ["grace-owner", "grace-second"])
        self.cannot_approve(ann, propose(ci, "grace/b"), "created or rotated")
        rotate(team, bob).put(draft, dict(changes=[dict(key="grace/a", value=2)]))
        for holder in ann, bob:
            self.cannot_approve(holder, draft, "created or rotated")

    def test_a_key_that_was_made_with_another_key(self) -> None:
        team = Team(self.root, "chain")
        self.root.put("service-accounts/robot", dict(roles=["owner@chain"]))
        key = self.root.post("service-accounts/robot?action=key", {})["key"]
        draft = propose(rotate(team, self.root.using(token=key)), "chain/a")
        self.assertEqual(self.root.get(draft)["key_holders"], ["service:robot", "root"])

    def test_a_key_of_release_0_4(self) -> None:
        team = Team(self.root, "old")
        ann = team.rest["owner"]
        ci = self.root.using(token=ann.post(team.path + "/keys", dict(role="ci", name="k"))["key"])
        rewrite(self.root, "confman/account/old--k", lambda a: a["keys"][0].pop("holders"))
        draft = propose(ci, "old/a")
        self.cannot_approve(ann, draft, "created or rotated")
        # The next change of the account stores what was found.
        self.root.post("service-accounts/old--k?action=update", dict(disabled=False))
        revision = self.root.post("/v3/kv/range", dict(key=b64("a")))["header"]["revision"]
        self.root.post("/v3/kv/compaction", dict(revision=revision, physical=True))
        self.cannot_approve(ann, propose(ci, "old/b"), "created or rotated")

    def test_waves(self) -> None:
        team, ann, bob = self.team("waves")
        self.follow(team, "dev")
        rollout = "rollouts/%d" % rotate(team, ann).post(
            "rollouts?environment=dev", dict(changes=[dict(key="waves/a", value=1)],
                                             gates=[dict(person=2)]))["id"]
        self.cannot_approve(ann, rollout, "created or rotated")
        rotate(team, bob)
        revision = self.root.post("/v3/kv/range", dict(key=b64("a")))["header"]["revision"]
        self.root.post("/v3/kv/compaction", dict(revision=revision, physical=True))
        self.cannot_approve(ann, rollout, "created or rotated")
        bob.post(rollout + ":approve", {})


class BeforeTheUpgrade(unittest.TestCase):
    @pytest.mark.check
    def test_a_deletion_that_left_no_record_ends_approvals(self) -> None:
        with started_old(sealed_node(args=("--bcrypt-cost", "4"))) as node:
            root = enable_auth(node)
            shop = Team(root, "shop")
            draft = propose(shop.rest["developer"], "shop/a")
            shop.rest["approver"].post(draft + ":approve", {})
            root.delete("users/shop-approver")
            node.stop()
            node.start()
            shop.root = node.rest.using(token=node.rest.login("root"))
            add_member(shop, "shop-approver", "approver").expect(409, "POST", draft + ":publish",
                                                                 {})
