"""Scheduled drafts that follow each other, and those that start a rollout."""
import time
import unittest
from contextlib import closing
from typing import Any

from lib.drafts import FAR_MS, approved, make_due, outcome
from lib.node import Node, confman_only, wait_until
from lib.projects import ProjectTest


class SaleTest(ProjectTest):
    def setUp(self) -> None:
        self.key, self.flag = ("shop%s%s" % (x, self._testMethodName[5:]) for x in "/.")
        self.approver = self.shop.rest["approver"]
        self.shop.publish(dict(key=self.key, value=5, environment="default"))

    def draft(self, at: int | None = None, **change: Any) -> str:
        change = dict(dict(key=self.key, environment="prod"), **change)
        draft = approved(self.shop, "txn?as=draft", [change])
        if at is not None:
            self.approver.post(draft + ":schedule", dict(at=FAR_MS + at))
        return draft

    def switch(self, op: str, at: int | None = None) -> str:
        return self.draft(at, op=op, kind="flag", key=self.flag)

    def due(self, draft: str) -> str:
        make_due(self.approver, draft)
        ended = outcome(self.approver, draft)
        return ended.get("why", ended["state"])

    def value(self) -> Any:
        return self.approver.get("config/%s?environment=prod" % self.key)["value"]

    def test_the_end_restores_todays_value(self) -> None:
        for where in ("default", "prod"):
            start, end = (self.draft(i, value=x, environment=where) for i, x in enumerate((50, 5)))
            self.assertEqual(self.approver.get(end)["follows"], [int(start[7:])])
            self.assertIn("before it", self.approver.expect(409, "POST", end + ":publish").text)
            self.assertEqual((self.due(start), self.value()), ("published", 50))
            self.assertEqual((self.due(end), self.value()), ("published", 5))

    def test_the_end_deletes_the_override(self) -> None:
        start, end = self.draft(1, value=50), self.draft(op="delete")
        self.assertEqual(self.approver.get(end)["approvals"]["needed"], 1)
        for verb, body in ((":schedule", dict(at=FAR_MS)), (":publish", {})):
            refusal = self.approver.expect(409, "POST", end + verb, body)
            self.assertIn("change nothing", refusal.text)
        self.approver.post(end + ":schedule", dict(at=FAR_MS + 2))
        self.assertEqual([self.due(start), self.due(end), self.value()], ["published"] * 2 + [5])

    def test_a_reviewer_sees_all_that_the_approval_covers(self) -> None:
        start, end = self.draft(1, value=50), self.draft(op="delete")
        self.approver.post(start + ":cancel", {})
        self.assertEqual([x["key"] for x in self.approver.get(end)["items"]], [self.key])

    def test_canceled_and_moved(self) -> None:
        end, middle, start = (self.draft(at, value=x) for at, x in ((3, 0), (2, 20), (1, 50)))
        self.approver.post(middle + ":cancel", {})
        self.approver.post(start + ":publish", {})
        self.approver.expect(409, "POST", middle + ":schedule", dict(at=FAR_MS))
        self.assertEqual(self.approver.post(end + ":cancel", {})["conflicts"], [])
        self.assertEqual((self.due(end), self.value()), ("published", 0))

    def assert_stays(self, draft: str, at: int, other: str, harm: str) -> None:
        before = self.approver.get(draft)["publish_at"]
        refusal = self.approver.expect(409, "POST", draft + ":schedule", dict(at=FAR_MS + at))
        self.assertIn("draft %s would then %s: move that draft first" % (other[7:], harm),
                      refusal.text)
        self.assertEqual(self.approver.get(draft)["publish_at"], before)

    def test_a_start_cannot_pass_its_end(self) -> None:
        self.shop.publish(dict(key=self.key, value=110, environment="prod"))
        start, end, again, last = (self.draft(at, value=x) for at, x in
                                   ((1, 70), (3, 110), (5, 60), (7, 110)))
        self.assert_stays(start, 4, end, "change nothing")
        self.assert_stays(again, 8, last, "change nothing")
        for draft, at in ((start, 2), (last, 9), (again, 8)):
            self.approver.post(draft + ":schedule", dict(at=FAR_MS + at))

    def test_a_move_cannot_make_a_flag_draft_fail(self) -> None:
        flag: dict[str, Any] = dict(kind="flag", key=self.flag, environment="prod")
        self.shop.publish(dict(flag, value=dict(percentage=10)))
        wider, off = self.draft(2, **flag, value=dict(percentage=50)), self.switch("switch_off", 3)
        self.assert_stays(off, 1, wider, "fail")
        child = self.draft(4, **dict(flag, key=self.flag + "2"), value=dict(percentage=1))
        parent = self.draft(5, **dict(flag, key=self.flag + "2", environment="default"),
                            value=dict(percentage=2))
        self.assert_stays(parent, 1, child, "fail")

    def cli(self, *words: str) -> str:
        return self.node.cli.must("draft", *words, user="shop-approver:pw")

    def test_the_end_shows_the_value_that_it_will_find(self) -> None:
        start, end = self.draft(1, value=50, environment="default"), self.draft(
            value=5, environment="default")
        self.assertIn("50 (after draft %s) → 5\n" % start[7:], self.cli("show", end[7:]))
        start, end = self.draft(2, value=70), self.draft(3, op="delete")
        self.assertIn("70 (after draft %s) → 5 (inherited" % start[7:], self.cli("show", end[7:]))
        flag: dict[str, Any] = dict(kind="flag", key=self.flag, environment="prod")
        self.shop.publish(dict(flag, value=dict(percentage=100)))
        self.approver.post("txn", [dict(flag, op="switch_off")])
        on, off = self.switch("switch_on", 1), self.switch("switch_off")
        self.assertIn("(after draft %s) → off" % on[7:], self.cli("show", off[7:]))

    def test_the_value_of_a_hidden_draft_is_not_shown(self) -> None:
        self.root.put("config/%s?environment=dev" % self.key, dict(value=5))
        changes = [dict(key=x, value=4711, environment="dev") for x in (self.key, "hidden/x")]
        start = "drafts/%d" % self.root.post("txn?as=draft", changes)["id"]
        self.approver.expect(403, "GET", start)
        self.root.post(start + ":schedule", dict(at=FAR_MS))
        shown = self.cli("show", self.draft(value=5, environment="dev")[7:])
        self.assertIn("  + 5\n", shown)
        self.assertNotIn("4711", shown)

    def test_the_list_has_times_and_a_cancel_names_the_end(self) -> None:
        start, end = self.draft(1, value=50), self.draft(2, op="delete")
        self.assertRegex(self.cli("list", "--state", "scheduled"),
                         r"(?m)^%s\tscheduled\t.*\t2096-10-02T07:06:40" % end[7:])
        self.assertIn("draft %s is still scheduled" % end[7:],
                      self.approver.post(start + ":cancel", {})["warning"])
        self.assertNotIn("warning", self.approver.post(end + ":cancel", {}))

    def test_another_write_is_a_conflict(self) -> None:
        start, end = self.draft(1, value=50), self.draft(3, value=0)
        self.due(start)
        self.shop.publish(dict(key=self.key, value=40, environment="prod"))
        self.assertEqual(self.due(self.draft(value=30)), "published")
        self.refused(409, "conflict", self.approver, "POST", end + ":publish")

    def test_a_flag_stays_off_unless_that_is_undone(self) -> None:
        flag: dict[str, Any] = dict(kind="flag", key=self.flag, environment="prod")
        self.shop.publish(dict(flag, value=dict(percentage=10)))
        wider = self.draft(5, **flag, value=dict(percentage=50))
        off = self.switch("switch_off")
        scheduled = self.approver.post(off + ":schedule", dict(at=FAR_MS))
        self.assertIn("will fail", scheduled["warning"])
        late = self.draft(**flag, value=dict(percentage=60))
        self.assertIn("switch it on again", self.approver.expect(
            409, "POST", late + ":schedule", dict(at=FAR_MS + 9)).text)
        on = self.switch("switch_on", 2)
        self.assertEqual(self.due(off), "published")
        self.assertTrue(self.approver.get(wider)["conflicts"])
        self.assertEqual(self.approver.get(on)["conflicts"], [])
        self.approver.post("txn", [dict(flag, op="switch_off")])
        self.refused(409, "conflict", self.approver, "POST", on + ":publish")

    def test_a_later_edit_keeps_an_earlier_one(self) -> None:
        flag: dict[str, Any] = dict(kind="flag", key=self.flag, environment="prod")
        self.shop.publish(dict(flag, value=dict(percentage=10)))
        wider = self.draft(2, **flag, value=dict(percentage=50))
        described = self.draft(**flag, value=dict(percentage=10, description="sale"))
        for at, field in ((3, "percentage"), (1, "description")):
            refusal = self.approver.expect(409, "POST", described + ":schedule",
                                           dict(at=FAR_MS + at))
            self.assertRegex(refusal.text, "draft %s .* change of ..%s" % (wider[7:], field))
        both = self.draft(3, **flag, value=dict(percentage=50, description="sale"))
        restored = self.draft(4, **flag, value=dict(percentage=10))
        last = self.draft(5, **flag, value=dict(percentage=20))
        self.assertEqual([self.due(x) for x in (wider, both, restored, last)], ["published"] * 4)

    def test_a_flag_is_on_for_the_sale(self) -> None:
        self.shop.publish(dict(kind="flag", key=self.flag, environment="prod",
                               value=dict(percentage=100, kill=True)))
        on, off = self.switch("switch_on", 1), self.switch("switch_off", 2)
        self.assertEqual([self.due(on), self.due(off)], ["published"] * 2)
        path = "flags/%s?environment=prod" % self.flag
        self.assertTrue(self.approver.get(path)["definition"]["kill"])

    def test_a_switch_keeps_what_the_earlier_draft_has_set(self) -> None:
        flag = dict(kind="flag", key=self.flag, environment="prod")
        self.shop.publish(dict(flag, environment="default", value=dict(percentage=100)))
        for percentage, op in (20, "switch_off"), (5, "switch_on"):
            drafts = self.draft(1, **flag, value=dict(percentage=percentage)), self.switch(op, 2)
            self.assertEqual([self.due(x) for x in drafts], ["published"] * 2)
            stored = self.approver.get("flags/%s?environment=prod" % self.flag)["definition"]
            self.assertEqual((stored["percentage"], "kill" in stored),
                             (percentage, op == "switch_off"))

    def test_a_schema_refuses_the_schedule(self) -> None:
        draft = self.draft(value=50)
        self.shop.rest["owner"].put("schemas/" + self.key, dict(maximum=10))
        self.assertIn("would fail", self.approver.expect(
            422, "POST", draft + ":schedule", dict(at=FAR_MS)).text)

    def test_the_rollout_of_a_config_reaches_its_client(self) -> None:
        draft = self.draft(value=50)
        make_due(self.approver, draft, rollout=True)
        self.assertEqual(outcome(self.approver, draft)["state"], "failed")    # It has no client.
        path = "subscribe?environment=prod&key=" + self.key
        app = self.shop.rest["prod"].using(headers={"X-Confman-Client": "app/1"})
        with closing(app.send("GET", path)) as stream:
            events = stream.connection.getresponse()
            self.assertEqual(events.status, 200, events.status == 200 or events.read())
            while not events.readline().startswith(b"data:"):
                pass
            make_due(self.approver, draft, rollout=True)
            rolling = outcome(self.approver, draft)
            self.assertEqual(rolling["state"], "rolling", rolling.get("why"))
            rollout = self.approver.get("rollouts/%d" % rolling["rollout"])
            self.assertEqual((rollout["clients"]["units"], self.value()), (1, 5))
            self.approver.post("rollouts/%d:abort" % rollout["id"], {})

    def test_a_rollout_is_scheduled_and_awaited(self) -> None:
        flag: dict[str, Any] = dict(kind="flag", key=self.flag, environment="prod")
        self.shop.publish(dict(flag, value=dict(percentage=10)))
        self.root.put("guards/" + self.flag, dict(rollout=True, flags=True))
        start, end = (self.draft(**flag, value=dict(percentage=x)) for x in (50, 20))
        self.assertIn("--rollout", self.approver.expect(
            409, "POST", start + ":schedule", dict(at=FAR_MS)).text)
        self.assertIn("to be rolled out at", self.node.cli.must(
            "draft", "schedule", end[7:], "2099-01-01T00:00:00Z", "--rollout",
            user="shop-approver:pw"))
        make_due(self.approver, start, rollout=True)
        make_due(self.approver, end, rollout=True)
        for draft, other in ((start, "scheduled"), (end, "rolling")):
            rolling = outcome(self.approver, draft)
            self.assertEqual(rolling["state"], "rolling", rolling.get("why"))
            path = "rollouts/%d" % rolling["rollout"]
            self.assertEqual(self.approver.get(path)["started_by"], "shop-approver")
            self.assertEqual(self.approver.get(end)["state"], other)
            wait_until(lambda path=path: self.root.ask("POST", path + ":next", {}) and
                       self.root.get(path)["state"] == "done", 30, "the last wave")
        self.assertEqual(self.approver.get(end)["state"], "published")

    def test_switching_off_does_not_wait_for_a_rollout(self) -> None:
        flag = dict(kind="flag", key=self.flag, environment="prod")
        self.shop.publish(dict(flag, value=dict(percentage=10)))
        start, end = self.draft(1, **flag, value=dict(percentage=50)), self.switch("switch_off", 2)
        make_due(self.approver, start, rollout=True)
        self.assertEqual(outcome(self.approver, start)["state"], "rolling")
        self.assertEqual(self.due(end), "published")
        self.assertEqual(self.approver.get(start)["state"], "rejected")


@confman_only
class DowntimeTest(unittest.TestCase):
    def test_overdue_drafts_keep_their_order(self) -> None:
        node = self.enterContext(Node(args=("--drafts-keep", "0")))
        node.rest.put("config/k", dict(value=5))
        at = int(time.time() * 1000) + 2000
        for delay, value in ((2, 0), (0, 50), (1, 5)):
            draft = node.rest.post("txn?as=draft", [dict(key="k", value=value)])["id"]
            node.rest.post("drafts/%d:schedule" % draft, dict(at=at + delay))
        node.stop()
        wait_until(lambda: time.time() * 1000 > at + 2, 10, "their time")
        node.start()
        wait_until(lambda: not node.rest.get("drafts")["items"], 30, "their publication")
        self.assertEqual([x["value"] for x in node.rest.get("history/k")["items"]], [0, 5, 50, 5])
