"""The timeline's events of drafts, rollouts and settings, as each role of a project sees them."""
import time
from typing import Any

from lib.http_client import RestClient
from lib.node import wait_until
from lib.projects import FLAG, MEMBERS, ProjectTest, Team


def config(key: str, environment: str = "prod", value: int = 1) -> dict[str, Any]:
    return dict(key=key, value=value, environment=environment)


def told(rest: RestClient, query: str) -> list[tuple[str, str, str]]:
    """Returns the sentence, the actor and the reason of each event, oldest first."""
    return [(c["sentence"], item.get("by", ""), item.get("change_log", ""))
            for item in reversed(rest.get("timeline?" + query)["items"]) for c in item["changes"]]


class EventsTest(ProjectTest):
    bank: Team

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.bank = Team(cls.root, "bank")

    def propose(self, rest: RestClient, title: str, *changes: dict[str, Any]) -> tuple[str, str]:
        """Returns the draft's path, and the query for its events."""
        number = rest.post("drafts", dict(title=title, changes=changes))["id"]
        return f"drafts/{number}", f"kind=draft&name={number}"

    def assert_told(self, query: str, *expected: tuple[str, str, str]) -> None:
        """The members of shop see exactly this, and nobody of another project sees anything."""
        for who in MEMBERS:
            for more in "", "&project=shop":
                self.assertEqual(told(self.shop.rest[who], query + more), list(expected), who)
        for more in "", "&project=shop", "&project=bank":
            self.assertEqual(told(self.bank.rest["owner"], query + more), [])

    def test_a_draft_is_published(self) -> None:
        rest = self.shop.rest
        draft, query = self.propose(rest["developer"], "More", config("shop/limit"))
        name = draft.replace("drafts/", "Draft ")
        rest["approver"].post(draft + ":approve", dict(text="Fine"))
        rest["approver"].post(draft + ":publish", {})
        events = ((f"{name} waits for review in prod: shop/limit", "shop-developer", "More"),
                  (f"{name} was approved in prod: shop/limit", "shop-approver", "Fine"),
                  (f"{name} was published in prod: shop/limit", "shop-approver", "More"))
        self.assert_told(query, *events)
        # An application reads the config, but no draft. The publication stays one change.
        self.assertEqual(told(rest["prod"], query), [])
        item = rest["viewer"].get("timeline?prefix=shop/limit")["items"][0]
        self.assertEqual([c["page"] for c in item["changes"]],
                         ["#/configs?key=shop%2Flimit&environment=prod&tab=history"])
        self.assertEqual(item["author"], "shop-developer")
        self.root.post("/v3/kv/compaction", dict(revision=item["revision"], physical=True))
        self.assert_told(query, *events)

    def test_a_draft_has_its_authors_reason(self) -> None:
        number = self.shop.rest["developer"].post("txn?as=draft", dict(
            change_log="Traffic", changes=[config("shop/pool")]))["id"]
        for verb in "approve", "publish":
            self.shop.rest["approver"].post(f"drafts/{number}:{verb}", {})
        events = told(self.shop.rest["viewer"], f"kind=draft&name={number}")
        self.assertEqual([reason for _, _, reason in events], ["Traffic", "", "Traffic"])

    def test_a_title_that_the_server_made_up_is_no_reason(self) -> None:
        for count in 1, 2:
            number = self.shop.rest["developer"].post("txn?as=draft", dict(
                changes=[config(f"shop/plain/{i}") for i in range(count)]))["id"]
            self.assertEqual(told(self.root, f"kind=draft&name={number}")[0][2], "")

    def test_a_draft_is_rejected_or_withdrawn(self) -> None:
        for who, method, verb, action in (("approver", "POST", ":reject", "rejected"),
                                          ("developer", "POST", ":reject", "withdrawn"),
                                          ("developer", "DELETE", "", "withdrawn")):
            draft, query = self.propose(self.shop.rest["developer"], "No", config("shop/never"))
            self.shop.rest[who].must(method, draft + verb, {} if verb else None)
            name = draft.replace("drafts/", "Draft ")
            self.assert_told(
                query, (f"{name} waits for review in prod: shop/never", "shop-developer", "No"),
                (f"{name} was {action} in prod: shop/never", "shop-" + who, ""))

    def test_a_scheduled_draft_fails(self) -> None:
        rest = self.shop.rest["developer"]
        drafts = [self.propose(rest, "Later", config("shop/late", "dev"))]

        def schedule() -> bool:
            """The write must come between the scheduling and the due time, so this may repeat."""
            at_ms = int(time.time() * 1000) + 500 * 2 ** len(drafts)
            path = drafts[-1][0]
            if rest.ask("POST", path + ":schedule", dict(at=at_ms)).status == 200:
                rest.put("config/shop/late?environment=dev", dict(value=-len(drafts)))
                wait_until(lambda: rest.get(path)["state"] != "scheduled", 60, "it is due")
            if rest.get(path)["state"] == "failed":
                return True
            drafts.append(self.propose(rest, "Later", config("shop/late", "dev")))
            return False
        wait_until(schedule, 60, "a draft has failed")
        draft, query = drafts[-1]
        self.assertEqual(told(self.shop.rest["viewer"], query)[-1], (
            draft.replace("drafts/", "Scheduled draft ") +
            " could not be published in dev: shop/late", "schedule", rest.get(draft)["why"]))
        self.assertEqual(told(self.bank.rest["owner"], query), [])

    def test_each_project_sees_its_own_part_of_a_draft(self) -> None:
        draft, query = self.propose(self.root, "Tie shop/a to bank/b", config("shop/a"),
                                    config("bank/b"), config("shop/c", "dev"))
        waits = draft.replace("drafts/", "Draft ") + " waits for review in "
        self.assertEqual(told(self.shop.rest["viewer"], query), [
            (waits + "dev: shop/c", "root", ""), (waits + "prod: shop/a", "root", "")])
        self.assertEqual(told(self.bank.rest["viewer"], query),
                         [(waits + "prod: bank/b", "root", "")])
        self.assertEqual(told(self.root, query + "&environment=dev"),
                         [(waits + "dev: shop/c", "root", "Tie shop/a to bank/b")])

    def test_an_owner_sees_no_reason_that_concerns_another_projects_secret(self) -> None:
        _, query = self.propose(self.root, "Tie shop/d to bank's", config("shop/d"), dict(
            kind="secret", namespace="bank", path="prod/db", data=dict(key="p")))
        self.assertEqual([e[2] for e in told(self.shop.rest["owner"], query + "&project=shop")],
                         [""])

    def test_large_drafts_are_listed_whole(self) -> None:
        changes = [config(f"shop/many/{i}", "dev") for i in range(400)]
        numbers = [self.propose(self.root, "Many", *changes)[0].split("/")[1] for _ in range(3)]
        events = told(self.shop.rest["viewer"], "kind=draft&prefix=shop/many/")
        self.assertEqual([sentence.split()[1] for sentence, _, _ in events], numbers)

    def test_a_rollout_is_held(self) -> None:
        self.root.put("flags/shop.held?environment=dev", FLAG)
        number = self.root.post("rollouts", dict(
            change_log="Slowly", bake_s=0, waves=[dict(percent=10), {}], gates=[dict(person=1)],
            changes=[dict(kind="flag", key="shop.held", environment="dev",
                          value=dict(FLAG, defaultVariant="off"))]))["id"]
        path, owner = f"rollouts/{number}", self.shop.rest["owner"]
        wait_until(lambda: self.root.get(path)["state"] == "held", 60, "it is held")
        query, subject = f"kind=rollout&name={number}", "The rollout of shop.held"
        self.assert_told(query, (
            f"{subject} was started in dev (rollout {number})", "root", "Slowly"), (
            f"{subject} is held in dev (rollout {number})", "rollout",
            "wave 1 has 0 of 1 approvals"))
        owner.post(path + ":approve", {})
        advanced = f"{subject} has advanced in dev (rollout {number}, wave 1 of 2)", "rollout", ""
        wait_until(lambda: advanced in told(owner, query), 60, "it has advanced")

    def test_each_project_sees_its_own_part_of_a_rollout(self) -> None:
        names = "bank.new", "shop.new"
        for name in names:
            self.root.put(f"flags/{name}?environment=dev", FLAG)
        number = self.root.post("rollouts", dict(change_log="Both", bake_s=0, waves=[{}], changes=[
            dict(kind="flag", key=name, environment="dev", value=dict(FLAG, defaultVariant="off"))
            for name in names]))["id"]
        for team in self.shop, self.bank:
            events = told(team.rest["viewer"], f"kind=rollout&name={number}")
            self.assertIn((f"The rollout of {team.name}.new was started in dev (rollout {number})",
                           "root", ""), events)
            self.assertTrue(all(f" of {team.name}.new " in e[0] for e in events), events)

    def test_an_emergency(self) -> None:
        for value in 8, 0:
            self.shop.publish(config("shop/workers", value=value))
        number = self.shop.rest["approver"].post("rollback?emergency=down", dict(
            key="shop/workers", version="previous", environment="prod"))["emergency_draft"]
        self.assert_told(f"kind=draft&name={number}", (
            f"An emergency change was made in prod, and waits for review as draft {number}: "
            "shop/workers", "shop-approver", "down"))
        self.shop.rest["owner"].post(f"drafts/{number}:approve", {})
        self.assertEqual(told(self.root, f"kind=draft&name={number}")[1:], [(
            f"The emergency change of draft {number} was reviewed in prod: shop/workers",
            "shop-owner", "")])

    def test_settings_are_not_for_members(self) -> None:
        self.node.cli.must("settings", "set", "drafts-keep=77", "--reason", "Room",
                           user="root:pw")
        self.node.cli.must("settings", "unset", "drafts-keep", user="root:pw")
        self.assertEqual(told(self.root, "kind=setting"), [
            ("Setting drafts-keep was set to 77", "root", "Room"),
            ("Setting drafts-keep was unset", "root", "")])
        self.assert_told("kind=setting")
        self.node.cli.must("settings", "set", "rollout-hooks=ci=http://127.0.0.1:1/s3cret",
                           user="root:pw")
        item = self.root.get("timeline?kind=setting")["items"][0]
        self.assertEqual(item["changes"], [dict(
            kind="setting", action="set", name="rollout-hooks", page="#/settings",
            sentence="Setting rollout-hooks was set")])

    def test_members_and_keys(self) -> None:
        query = "project=shop&kind=user,service%20account"
        sentences = [e[0] for e in told(self.shop.rest["viewer"], query)]
        self.assertIn("User shop-owner was given a role: owner@shop", sentences)
        self.assertIn("Service account shop--ci was created", sentences)
        self.assertEqual([s for s in sentences if "bank" in s], [])
        self.assertEqual(told(self.bank.rest["owner"], query), [])

    def test_an_owner_finds_members_and_keys_on_the_projects_page(self) -> None:
        for kind, sentence in (("member", "User shop-owner was given a role: owner@shop"),
                               ("key", "Service account shop--ci was created")):
            for more in "", "&project=shop":
                items = self.shop.rest["owner"].get(f"timeline?kind={kind}{more}")["items"]
                pages = {c["sentence"]: c["page"] for item in items for c in item["changes"]}
                self.assertIn(sentence, pages)
                self.assertEqual(set(pages.values()), {"#/project?project=shop"})
            self.assertEqual(told(self.shop.rest["prod"], "kind=" + kind), [])
        self.assertEqual([e for e in told(self.root, "kind=member") if "User" in e[0]], [])

    def test_no_link_names_a_project_that_does_not_exist(self) -> None:
        self.node.cli.must("service-account", "set", "no--body", user="root:pw")
        item, = self.root.get("timeline?name=no--body")["items"]
        self.assertEqual(item["changes"][0]["page"], "#/access")

    def test_no_undo_is_offered_for_a_projects_environment(self) -> None:
        self.node.cli.must("environment", "set", "spare", user="root:pw")
        for name, is_offered in ("dev", False), ("spare", True):
            item, = self.root.get("timeline?kind=environment&name=" + name)["items"]
            self.assertEqual("undo" in item, is_offered)

    def test_maintenance_names_the_instance(self) -> None:
        instance = self.root.post("register", dict(service="web", port=1, ttl_s=0))["instance_id"]
        self.root.put("maintenance", dict(instance_id=instance))
        (sentence, _, _), = told(self.root, "kind=maintenance")
        self.assertRegex(sentence, "^Maintenance of instance [^/]+ of service web was begun")
        for on in False, True, False:
            self.root.put("maintenance", dict(instance_id=instance, on=on))
        self.root.post("deregister", dict(instance_id=instance))
        actions = [x.split(" was ")[1][:5] for x, _, _ in told(self.root, "kind=maintenance")]
        self.assertEqual(actions, ["begun", "ended"] * 2)

    def test_the_server_lists_the_kinds(self) -> None:
        rest = self.shop.rest["viewer"]
        kinds = rest.get("timeline?limit=1")["kinds"]
        self.assertLessEqual({"config", "draft", "rotation", "region", "member"}, set(kinds))
        self.assertEqual(len(kinds), len(set(kinds)))
        rest.get("timeline?kind=" + ",".join(kinds).replace(" ", "%20"))
        self.assertIn(", ".join(kinds),
                      self.refused(400, "bad_request", rest, "GET", "timeline?kind=drafts"))
