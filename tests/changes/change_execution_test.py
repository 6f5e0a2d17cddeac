"""Drafts, undos and rollouts obey their options, the caller's permissions and earlier writes. A
change that loses a conflict is planned again."""
import contextlib
import datetime
import json
import signal

import pytest

from lib import races
from lib.discovery import SECONDS, DiscoveryTest
from lib.fleet import QUICK, Program
from lib.hung_disk import hung_disk
from lib.node import confman_only, wait_until
from lib.rest import Rest


# Drafts, undos and rollouts obey their options, the caller's permissions and earlier writes.


def soon():
    at = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=10)
    return {"at": at.strftime("%FT%TZ")}


class ChangeExecutionTest(DiscoveryTest):
    args = tuple(QUICK)

    def draft(self, query="", **change):
        return self.must("POST", "/v1/drafts" + query, {"changes": [change]})["id"]

    @pytest.mark.check
    def test_due_drafts_see_earlier_ones_and_keep_their_options(self):
        for key, value in dict(x=1, y="${x}", a=1, b="${a}", c=1, d="${c}").items():
            self.must("PUT", "/v1/config/" + key, {"value": value})
        drafts = [self.draft(key="y", value="2"),
                  *(self.draft("?force=true", op="delete", key=key) for key in "xca"),
                  self.draft(key="guarded", value=1)]
        self.must("PUT", "/v1/guards/guarded", {"rollout": True})
        at = soon()
        for number, query in zip(drafts, ("", "", "", "?force=true", "?now=true"), strict=True):
            self.must("POST", f"/v1/drafts/{number}:schedule{query}", at)
        wait_until(lambda: not self.must("GET", "/v1/drafts?state=scheduled")["items"], SECONDS,
                   "the drafts are due")
        self.assertEqual([self.must("GET", f"/v1/drafts/{n}")["state"] for n in drafts],
                         ["published", "published", "failed", "published", "published"])
        self.assertEqual(self.metric("confman_drafts_due_total"), 4)
        self.assertEqual(self.metric("confman_drafts_failed_total"), 1)

    def test_a_draft_is_not_applied_to_another_environment_than_the_requested_one(self):
        self.node.add_environments("prod", "test")
        number = self.draft("?environment=prod", key="x", value=1)
        other = self.draft(key="x", value=1, environment="test")
        for path, body in ((f"drafts/{number}:publish", {}), ("rollouts", {"draft": number}),
                           (f"drafts/{number}:schedule", {"at": "2099-01-01T00:00:00Z"})):
            status, answer = self.call("POST", f"/v1/{path}?environment=test", body)
            self.assertEqual(status, 400, answer)
            self.assertIn("another environment", answer["detail"])
        self.assertEqual(self.must("GET", "/v1/drafts?environment=default")["items"], [])
        listed = self.must("GET", "/v1/drafts?environment=test")["items"]
        self.assertEqual([d["id"] for d in listed], [other])
        self.must("POST", f"/v1/drafts/{number}:publish?environment=prod", {})
        self.must("POST", f"/v1/drafts/{other}:publish?environment=test", {})

    def test_a_kill_switch_beside_a_service_change_stops_a_scheduled_draft(self):
        off = {"kind": "flag", "key": "f", "value": {"enabled": False}}
        self.must("POST", "/v1/txn", [off])
        number = self.draft(**off | {"value": {"enabled": True}})
        self.must("POST", f"/v1/drafts/{number}:schedule", {"at": "2099-01-01T00:00:00Z"})
        self.must("POST", "/v1/txn", [
            off, {"kind": "register", "service": "web", "host": "127.0.0.1", "port": 80}])
        conflicts = self.must("GET", f"/v1/drafts/{number}")["conflicts"]
        self.assertEqual([c["key"] for c in conflicts], ["f"])

    def test_every_list_accepts_a_consistency_level(self):
        for path in "drafts", "rollouts", "users", "secrets", "config", "services":
            for level, status in ("linearizable", 200), ("serializable", 200), ("strong", 400):
                self.assertEqual(self.call("GET", f"/v1/{path}?consistency={level}")[0], status)

    def test_a_page_token_cannot_contradict_the_revision(self):
        self.put_raw({"a": 1, "b": 1})
        revisions = [self.must("PUT", "/v1/config/" + k, {"value": 1})["revision"] for k in "abc"]
        for route in "config?", "keys?":
            token = self.must("GET", f"/v1/{route}limit=1")["next_page_token"]
            self.assertEqual([self.call("GET", f"/v1/{route}page_token={token}&revision={r}")[0]
                              for r in revisions], [400, 400, 200])

    def test_an_undo_needs_read_permission(self):
        done = self.must("POST", "/v1/import?format=json", {f"k{i}": i for i in range(130)})
        undo = {"undo": done["revision"]}
        self.must("PUT", "/v1/config/k1", {"value": 4711})
        self.enable_auth()
        ann = self.add_reader("ann")
        self.assertEqual(self.call("POST", "/v1/rollback", undo, ann)[0], 403)
        for right, status in ("write", 403), ("readwrite", 200):
            self.must("PUT", "/v1/roles/ann",
                      {"permissions": [{"right": right, "prefix": "confman/config/"}]})
            self.assertEqual(self.call("POST", "/v1/rollback?dry_run=true&force=true", undo,
                                       self.login("ann"))[0], status)

    def test_a_flag_import_cannot_confirm_a_guess_of_an_unreadable_flag(self):
        hidden = {"x": {"percentage": 25}}
        readable = {f"a{i:03}": {"percentage": 1} for i in range(128)}
        self.must("POST", "/v1/import?format=flags", {"flags": readable | hidden})
        self.enable_auth()
        ann = self.add_reader("ann", "confman/flag/default/a")
        for padding in b"", b" " * 66000:
            for flags, status in (readable, 200), (hidden, 403), (readable | hidden, 403):
                body = json.dumps({"flags": flags}).encode() + padding
                self.assertEqual(self.call("POST", "/v1/import?format=flags&dry_run=true", body,
                                           ann)[0], status, (len(flags), len(padding)))

    def test_a_refusal_does_not_describe_an_unreadable_draft(self):
        opened, published = self.draft(key="x", value=1), self.draft(key="y", value=1)
        self.must("POST", f"/v1/drafts/{published}:publish", {})
        self.enable_auth()
        ann = self.add_reader("ann", "confman/draft")
        for action in "publish", "approve", "reject", "cancel":
            for number in opened, published:
                status, answer = self.call("POST", f"/v1/drafts/{number}:{action}", {}, ann)
                self.assertEqual((status, answer.get("errors")), (403, None), answer)

    def test_a_refusal_does_not_quote_hidden_rules_or_count_hidden_keys(self):
        self.must("PUT", "/v1/environments/dev", {"parent": "default"})
        self.must("POST", "/v1/import?format=flags", {"flags": {}, "$evaluators": {
            "r": {"if": [{"var": "x"}, "hidden", "on"]}}})
        self.must("POST", "/v1/import?format=json&environment=dev&prefix=app/",
                  dict.fromkeys(("mine1", "mine2", "other"), 1))
        self.must("PUT", "/v1/guards/app/", {"max_deleted_percent": 0})
        self.enable_auth()
        self.add_reader("ann")
        self.must("PUT", "/v1/roles/ann", {"permissions": [
            {"right": "readwrite", "prefix": "confman/" + prefix}
            for prefix in ("flag/dev/", "flagset/dev", "config/dev/app/mine")]})
        ann = self.login("ann")
        status, answer = self.call("PUT", "/v1/flags/f?environment=dev", {
            "variants": {"on": True}, "defaultVariant": "on", "targeting": {"$ref": "r"}}, ann)
        self.assertEqual(status, 403)
        self.assertNotIn("hidden", str(answer))
        rules = "/v1/import?format=flags&environment=dev"
        self.must("POST", rules, {"$evaluators": {"r": {"if": [True, "on"]}}, "flags": {"f": {
            "variants": {"on": True}, "defaultVariant": "on", "targeting": {"$ref": "r"}}}})
        for token, quoted in (ann, False), (self.root, True):
            status, answer = self.call("POST", "/v1/txn?environment=dev", [
                {"kind": "flagset", "value": {"$evaluators": {"other": True}}}], token)
            self.assertGreaterEqual(status, 400)
            self.assertEqual("hidden" in str(answer), quoted, answer)
        deletes = [{"op": "delete", "key": "app/mine" + i} for i in "12"]
        for token, text in (ann, "too many"), (self.root, "2 of 3"):
            self.assertIn(text, str(self.call("POST", "/v1/txn?environment=dev", deletes, token)))

    def test_inheritance_errors_need_permission(self):
        self.must("PUT", "/v1/environments/base", {})
        self.must("PUT", "/v1/environments/prod", {"parent": "base"})
        self.enable_auth()
        ann = self.add_reader("ann")
        for method, body in ("DELETE", None), ("PUT", {"parent": "prod"}):
            self.assertEqual(self.call(method, "/v1/environments/base", body, ann)[0], 403)
        self.assertIn("prod inherits", self.call("DELETE", "/v1/environments/base")[1]["detail"])

    def test_a_count_cannot_make_the_first_required_wave_reach_everybody(self):
        self.must("PUT", "/v1/config/app/x", {"value": 1})
        self.must("PUT", "/v1/guards/app/", {"rollout": True})
        self.enable_auth()
        self.add_reader("ann")
        self.must("PUT", "/v1/roles/ann",
                  {"permissions": [{"right": "readwrite", "prefix": "confman/config/"}]})
        ann = self.login("ann")
        for i in range(4):
            self.addCleanup(Program([self.node.endpoint], "default",
                                    f"shop; instance={i}; host=h{i}", user="root").close)
        for count, token, code in (3, ann, "guard_rollout"), (2, ann, None), (4, self.root, None):
            plan = {"changes": [{"key": "app/x", "value": 2}], "waves": [{"count": count}]}
            _, answer = self.call("POST", "/v1/rollouts?dry_run=true", plan, token)
            self.assertEqual(answer.get("code"), code, answer)


@confman_only
def test_a_small_undo_keeps_a_concurrent_write():
    with races.server() as member:
        done = races.http(member, "POST", "import?format=json", {f"k{i}": i for i in range(70)})
        assert races.race(member, ("PUT", "config/k1", {"value": 4711}),
                          ("POST", "rollback", {"undo": done["revision"]})) == [200, 409]
        assert races.http(member, "GET", "config/k1")["value"] == 4711


def overtake(member, log, door, path):
    """Has a POST committed just before the next background write of `door`, and returns that
    write's audit record."""
    def records():
        found = map(json.loads, log.read_text().split("\n")[:-1])
        return [r for r in found if r["door"] == door]
    with hung_disk(member):
        request = member.rest.send("POST", "/v1/" + path, {})
        wait_until(lambda: any(r["result"] == "asked" for r in records()), SECONDS,
                   "the background write is logged as slow")
    assert request.result()[0] in (200, 504)    # It is committed even if it has timed out.
    wait_until(lambda: records()[-1]["result"] != "asked", SECONDS, "its outcome is logged")
    return records()[-1]


@confman_only
@pytest.mark.check
def test_a_canceled_publication_is_not_logged_or_counted_as_a_success(tmp_path):
    log = tmp_path / "audit"
    with races.server("--audit-log", str(log)) as member:
        draft = races.http(member, "POST", "drafts", {"changes": [{"key": "x", "value": 1}]}, 201)
        races.http(member, "POST", "drafts/%d:schedule" % draft["id"], soon())
        record = overtake(member, log, "schedule", "drafts/%d:cancel" % draft["id"])
        assert record["result"] == "conflict"
        assert "confman/config/default/x" in record["asked"]
        assert member.metrics()["confman_drafts_due_total"] == 0


@confman_only
@pytest.mark.check
def test_an_aborted_rollout_is_not_logged_or_counted_as_done(tmp_path):
    log = tmp_path / "audit"
    with (races.server("--audit-log", str(log), *QUICK) as member,
          contextlib.closing(Program([member.endpoint], "default", "shop; instance=1"))):
        plan = {"changes": [{"key": "x", "value": 1}], "waves": [{}], "bake_s": 10}
        path = "rollouts/%d" % races.http(member, "POST", "rollouts", plan, 201)["id"]
        wait_until(lambda: races.http(member, "GET", path)["wave"] == 1, SECONDS, "the first wave")
        record = overtake(member, log, "rollout", path + ":abort")
        assert member.metrics()["confman_rollouts_done_total"] == 0
        assert "state=done" not in member.log()
        assert record["result"] == "conflict"
        assert "confman/config/default/x" in record["asked"]


class ReplanTest(Rest):
    """Concurrent changes conflict, and the loser is planned again with nothing of its first
    plan."""

    def send_together(self, *requests):
        """The server is paused, so that it plans all requests from the same state."""
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            sent = [self.node.rest.send("POST", *request) for request in requests]
        finally:
            self.node.process.send_signal(signal.SIGCONT)
        return [exchange.read() for exchange in sent]

    def post_together(self, path, *bodies):
        for answer in self.send_together(*((path, body) for body in bodies)):
            self.assertEqual(answer.status, 200, answer.body)

    def test_an_import_deletes_only_what_its_file_lacks(self):
        query = "?format=json&prefix=" + self.name()
        self.put("a", 1)
        self.post_together(f"/v1/import{query}&replace=true", dict(b=2), dict(b=2))
        self.assertEqual(self.call("GET", "/v1/export" + query).json, dict(b=2))

    def test_if_version_stays_with_its_key(self):
        self.post_together("/v1/txn", *(
            dict(changes=[dict(key=self.name(own), value=1, if_version=0),
                          dict(key=self.name("a"), value=own)]) for own in "xy"))

    def crossed_changes(self, **fields):
        """Two requests that set both keys. Each changes the key that the other leaves as it is."""
        self.put("a", 1)
        self.put("b", 1)
        return [dict(changes=[dict(key=self.name(key), value=1 + (key == own), **fields)
                              for key in "ab"]) for own in "ab"]

    def assert_not_mixed(self):
        stored = self.call("GET", "/v1/export?format=json&prefix=" + self.name()).json
        self.assertEqual(sorted(stored.values()), [1, 2])

    def test_transactions_do_not_mix(self):
        self.post_together("/v1/txn", *self.crossed_changes())
        self.assert_not_mixed()

    def test_if_version_holds_for_an_unchanged_value(self):
        bodies = self.crossed_changes(if_version=1)
        answers = self.send_together(*(("/v1/txn", body) for body in bodies))
        self.assertEqual(sorted(answer.status for answer in answers), [200, 412])

    def test_drafts_do_not_mix(self):
        ids = [self.call("POST", "/v1/drafts", body=dict(body, title="t")).json["id"]
               for body in self.crossed_changes()]
        answers = self.send_together(*((f"/v1/drafts/{id}:publish", {}) for id in ids))
        self.assertEqual(sorted(answer.status for answer in answers), [200, 409])
        self.assert_not_mixed()
