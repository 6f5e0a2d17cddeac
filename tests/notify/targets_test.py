"""Owners manage their project's targets, and the server delivers to them."""
import base64
import json
import pathlib
from typing import Any

import pytest

from lib.http_client import b64
from lib.node import wait_until
from lib.projects import FLAG, ProjectTest, Team
from lib.targets import SECONDS, Hook

TARGETS = "notifications?project=shop"


class Case(ProjectTest):
    def setUp(self) -> None:
        self.owner = self.shop.rest["owner"]
        self.hooks: list[Hook] = []
        self.hook = self.permitted_hook()
        self.addCleanup(self.remove_targets)

    def permit(self, hosts: str) -> None:
        self.root.post("settings", dict(settings={"notify-allow": hosts}))

    def permitted_hook(self) -> Hook:
        self.hooks.append(self.enterContext(Hook()))
        self.permit(",".join(hook.host for hook in self.hooks))
        return self.hooks[-1]

    def remove_targets(self) -> None:
        for query in ("?project=shop", ""):
            for target in self.root.get("notifications" + query)["targets"]:
                self.root.delete("notifications/" + target["name"] + query)

    def add(self, hook: Hook | None = None, **fields: Any) -> dict[str, Any]:
        return self.owner.post(TARGETS, dict(url=(hook or self.hook).url, **fields))

    def write(self, name: str, environment: str = "dev") -> str:
        self.shop.rest["developer"].set_config("shop/" + name, 1, environment)
        return "shop/" + name

    def await_status(self, **wanted: Any) -> dict[str, Any]:
        def matches() -> Any:
            target = self.shop.rest["viewer"].get(TARGETS)["targets"][0]
            return all(target.get(k) == v for k, v in wanted.items()) and target
        return wait_until(matches, SECONDS, "the target has %r" % wanted)


class ManagingTest(Case):
    is_audited = True

    def test_only_owners_manage_and_only_members_see(self) -> None:
        other = Team(self.root, "mall")
        self.add()
        for client in (*(self.shop.rest[who] for who in ("approver", "ci")), other.rest["owner"]):
            for method, path, body in (("POST", TARGETS, dict(url=self.hook.url, name="x")),
                                       ("POST", "notifications/webhook:test?project=shop", None),
                                       ("DELETE", "notifications/webhook?project=shop", None)):
                self.assertIn("only an owner", self.refused(403, "permission_denied", client,
                                                            method, path, body))
        self.refused(403, "permission_denied", other.rest["owner"], "GET", TARGETS)
        self.refused(403, "permission_denied", self.owner, "GET", "notifications")
        self.refused(403, "permission_denied", self.owner, "POST", "notifications",
                     dict(url=self.hook.url))
        target, = self.shop.rest["viewer"].get(TARGETS)["targets"]
        self.assertEqual((target["host"], target["created_by"]), (self.hook.host, "shop-owner"))
        self.assertEqual(self.hook.posts, [])

    def test_bad_input_changes_nothing(self) -> None:
        url = self.hook.url
        for body in (dict(), dict(url=1), dict(url=url, kind="irc"), dict(url=url, name="a/b"),
                     dict(url=url, events=["confi"]), dict(url=url, events=["user"]),
                     dict(url=url, events="config"), dict(url=url, environments=["qa"]),
                     dict(url=url, secret="x"), dict(url=url, name=url), dict(url=url + "#"),
                     dict(url=url, events=[url]), dict(url=url, environments=[url]),
                     dict(url=url.replace("//", "//a:b@"))):
            self.assertNotIn("T0PSECRET",
                             self.refused(400, "bad_request", self.owner, "POST", TARGETS, body))
        self.owner.post("/dry-run/v1/" + TARGETS, dict(url=url))
        self.assertEqual(self.owner.get(TARGETS)["targets"], [])
        self.refused(404, "not_found", self.owner, "DELETE", "notifications/a?project=shop")
        self.add()
        self.refused(409, "target_exists", self.owner, "POST", TARGETS, dict(url=url))
        for i in range(9):
            self.add(name="t%d" % i)
        self.refused(409, "targets_too_many", self.owner, "POST", TARGETS, dict(url=url, name="x"))

    def test_the_host_is_checked_when_adding_and_when_sending(self) -> None:
        self.add(events=["config"])
        self.permit("vendors")
        command = "confman settings set notify-allow=vendors," + self.hook.host
        self.assertIn(command, self.refused(403, "target_host", self.owner, "POST", TARGETS,
                                            dict(url=self.hook.url, name="second")))
        self.assertIn(command, self.refused(502, "target_failed", self.owner, "POST",
                                            "notifications/webhook:test?project=shop"))
        name = self.write("held")
        self.assertIn(command, self.await_status(state="failing", waiting=1)["error"])
        self.assertEqual(self.hook.posts, [])
        self.permit(command.split("=")[1])
        self.hook.await_name(name)
        self.await_status(state="ok", waiting=0, lost=0)

    def test_a_host_without_a_port_permits_no_mail(self) -> None:
        self.permit("localhost")
        for scheme, port in ("smtp", 25), ("smtps", 465):
            body = dict(url=scheme + "://localhost?from=a@b.c&to=d@e.f")
            self.assertIn("localhost,localhost:%d" % port,
                          self.refused(403, "target_host", self.owner, "POST",
                                       "/dry-run/v1/" + TARGETS, body))

    def test_a_test_has_the_true_outcome(self) -> None:
        path, elsewhere = "notifications/webhook:test?project=shop", self.permitted_hook()
        self.add()
        self.hook.answers = [(202, {}), (404, {}), (307, dict(location=elsewhere.url))]
        self.assertEqual(self.owner.post(path), dict(sent=True))
        for status in ("404", "307"):
            reason = self.refused(502, "target_failed", self.owner, "POST", path)
            self.assertIn(status, reason)
            self.assertNotIn("private", reason)
            self.await_status(state="failing", error=reason.split("failed: ")[1])
        event, = self.hook.events()
        self.assertEqual((event["type"], event["by"]), ("notification.test", "shop-owner"))
        self.assertEqual(elsewhere.posts, [])

    def test_a_removal_says_what_it_drops(self) -> None:
        self.add(events=["config"])
        self.hook.status = 503
        self.write("dropped")
        self.await_status(waiting=1)
        self.assertIn("dropped: 1", self.node.cli.using(self.shop.tokens["owner"]).must(
            "project", "notify", "remove", "shop", "webhook"))
        wait_until(lambda: "shop-owner deleted notification webhook" in json.dumps(
            self.owner.get("audit?project=shop&limit=1")), SECONDS, "the removal is audited")

    def test_the_url_and_the_key_appear_nowhere(self) -> None:
        watcher = self.permitted_hook()
        self.add(watcher, name="watcher", events=["notification"])
        secret = self.add(events=["config"])["secret"]
        self.hook.answers = [(500, {})]
        self.hook.await_name(self.write("a"))
        self.root.post("seal/rotate", {})
        wait_until(lambda: self.root.get("seal")["root_keys"] == 1, SECONDS, "keys are rewrapped")
        self.owner.post("notifications/webhook:test?project=shop")
        raw = self.root.post("/v3/kv/range", dict(key=b64("confman/"), range_end=b64("confman0")))
        texts = [base64.b64decode(kv.get("value", "")) for kv in raw["kvs"]]
        self.owner.delete("notifications/webhook?project=shop")
        timeline = self.shop.rest["viewer"].get("timeline?project=shop")
        wait_until(lambda: len(watcher.events()) == 2, SECONDS, "the removal is told")
        self.assertEqual([(e["type"], e["by"]) for e in watcher.events()],
                         [("notification." + a, "shop-owner") for a in ("created", "deleted")])
        texts += [post.body for post in watcher.posts]
        audit = self.root.get("audit")
        self.assertIn("notifications/webhook:test", json.dumps(audit))
        texts += [json.dumps(one).encode() for one in (timeline, audit)]
        texts += [f.read_bytes() for f in pathlib.Path(self.node.folder).rglob("*") if f.is_file()]
        for hidden in (b"T0PSECRET", secret[6:].encode()):
            self.assertFalse(any(hidden in text for text in texts))

    def test_targets_go_with_their_project(self) -> None:
        def keys(prefix: str) -> int:
            return int(self.root.post("/v3/kv/range", dict(
                key=b64(prefix), range_end=b64(prefix + "~"))).get("count", 0))
        self.root.put("projects/brief", dict(environments=["dev"]))
        self.root.post("notifications?project=brief", dict(url=self.hook.url, events=["config"]))
        self.root.set_config("brief/a", 1, "dev")
        wait_until(lambda: self.root.get("notifications?project=brief")["targets"][0].get(
            "last_success"), SECONDS, "the progress is stored")
        self.root.delete("config/brief/a?environment=dev")
        self.root.delete("projects/brief")
        self.assertEqual(keys("confman/target/"), 0)
        self.root.put("projects/brief", dict(environments=["dev"]))
        self.root.post("notifications?project=brief", dict(url=self.hook.url, events=["config"]))
        self.assertNotIn("last_success", self.root.get("notifications?project=brief")["targets"][0])
        self.root.delete("projects/brief")
        wait_until(lambda: keys("confman/notified/") <= 1, SECONDS, "the progress is deleted")


class DeliveryTest(Case):
    def test_the_default_events(self) -> None:
        cluster = self.enterContext(Hook())
        self.shop.publish(dict(key="shop.cart", kind="flag", environment="prod", value=FLAG))
        self.add()
        self.root.post("notifications", dict(url=cluster.url, events=["default", "schema"]))
        self.write("quiet")
        self.shop.publish(dict(key="shop/limit", environment="prod", value=5))
        self.node.cli.using(self.shop.tokens["approver"]).run(
            "flag", "disable", "shop.cart", "-e", "prod").check_returncode()
        self.hook.await_name("shop.cart")
        events = self.hook.events()
        self.assertEqual([e["type"] for e in events], ["draft.proposed", "draft.approved",
                                                       "draft.published", "flag.switched_off"])
        self.assertEqual((events[0]["by"], events[0]["environment"]), ("shop-developer", "prod"))
        self.assertEqual(len({e["id"] for e in events}), 4)
        self.owner.put("schemas/shop/limit", dict(type="integer"))
        cluster.await_name("shop/limit")
        self.assertEqual([e["type"] for e in cluster.events() if e["kind"] != "problem"],
                         ["schema.created"])

    def test_filters(self) -> None:
        self.write("before")
        self.add(events=["config.created"], environments=["dev"])
        self.write("elsewhere", "staging")
        self.root.set_config("other/a", 1, "dev")
        self.shop.rest["developer"].set_config("shop/before", 2, "dev")
        self.assertEqual(self.hook.await_name(self.write("wanted")), ["shop/wanted"])

    def test_a_large_change_is_one_line(self) -> None:
        chat = self.permitted_hook()
        self.add(events=["config"])
        self.add(chat, kind="slack", events=["config"])
        self.owner.post("import?format=json&environment=dev&prefix=shop/bulk/",
                        dict.fromkeys(range(2000), 1))
        self.hook.await_name(self.write("after"))
        self.assertEqual([e.get("count") for e in self.hook.events()], [2000, None])
        wait_until(lambda: b"shop/after" in b"".join(p.body for p in chat.posts), SECONDS, "chat")
        self.assertIn(b"and 1999 more", chat.posts[0].body)
        self.assertIn(self.node.url.encode() + b"/ui/#/", chat.posts[0].body)
        self.assertNotIn(b"shop/bulk/999", chat.posts[0].body)

    def test_a_burst_is_merged(self) -> None:
        self.add(kind="slack", events=["config"])
        self.hook.open.clear()
        self.write("first")
        self.assertTrue(self.hook.arrived.wait(SECONDS))
        names = [self.write("burst-%d" % i) for i in range(5)]
        self.hook.open.set()
        wait_until(lambda: len(self.hook.posts) == 2, SECONDS, "the second message")
        first, second = self.hook.posts
        self.assertTrue(all(name.encode() in second.body for name in names))
        self.assertGreater(second.at - first.at, 0.9)

    def test_a_retry_waits_as_asked_and_keeps_its_id(self) -> None:
        self.add(events=["config"])
        self.hook.answers = [(429, {"retry-after": "1"}), (500, {})]
        self.assertEqual(self.hook.await_name(self.write("retried")), ["shop/retried"])
        posts = self.hook.posts
        self.assertGreater(posts[1].at - posts[0].at, 0.9)
        self.assertEqual(len({post.headers["webhook-id"] for post in posts}), 1)
        self.await_status(state="ok", waiting=0, error="the target answered with status 500")

    def test_a_refusal_is_shown_and_blocks_nothing(self) -> None:
        self.add(events=["config"])
        self.hook.status = 410
        self.write("refused")
        self.assertIn("410", self.await_status(state="failing", waiting=0, lost=1)["error"])
        self.assertEqual(self.root.metric("confman_notification_targets_failing"), 1)
        self.assertIn("confman project notify test shop webhook",
                      json.dumps(self.root.get("doctor")))
        self.hook.status = 200
        self.owner.post("notifications/webhook:test?project=shop")
        self.assertEqual(self.await_status(lost=1)["state"], "ok")
        self.assertEqual(self.hook.await_name(self.write("next")),
                         ["webhook", "notification.lost", "shop/next"])
        self.assertEqual(self.hook.await_name(self.write("last"))[3:], ["shop/last"])

    @pytest.mark.check
    def test_a_hanging_target_holds_up_nobody_and_misses_nothing(self) -> None:
        """It gets more events than the leader keeps in memory."""
        slow = self.permitted_hook()
        slow.open.clear()
        self.add(slow, name="slow", events=["config"])
        self.add(events=["config"])
        names = ["shop/many/%02d/%02d" % (i, k) for i in range(25) for k in range(100)]
        for i in range(0, len(names), 100):
            self.owner.post("txn", dict(changes=[dict(key=name, environment="dev", value=1)
                                                 for name in names[i:i + 100]]))
        self.assertEqual(self.hook.await_name(self.write("end"))[:-1], names)
        slow.open.set()
        self.assertEqual(list(dict.fromkeys(slow.await_name("shop/end")))[:-1], names)
