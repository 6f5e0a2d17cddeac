"""Which events a write gives to a project's target, and what they hide."""
import json

from lib.node import wait_until
from lib.projects import FLAG, Team
from lib.targets import SECONDS
from notify.targets_test import Case


class DerivedTest(Case):
    bank: Team

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.bank = Team(cls.root, "bank")

    def sentences(self, last: str) -> list[str]:
        wait_until(lambda: any(last in e["sentence"] for e in self.hook.events()), SECONDS, last)
        return [e["sentence"] for e in self.hook.events()]

    def test_a_reader_is_told_of_what_is_shared_with_it(self) -> None:
        bank = self.bank.rest["owner"]

        def write(value: str) -> None:
            for name in "hidden", "hmac":
                bank.put(f"secrets/dev/{name}?namespace=bank", dict(data=dict(key=value)))
            for name in "private", "url":
                bank.set_config("bank/" + name, value, "dev")
        write("first")
        for kind, name in ("secret", "hmac"), ("config", "bank/url"):
            bank.post("projects/bank/shares", {"kind": kind, "name": name, "with": "shop"})
        self.add()
        write("s3cond")
        self.assertEqual(self.sentences("bank/url"), [
            f"The {name} of project bank, which is shared with shop, was changed in dev by "
            "bank-owner" for name in ("secret dev/hmac", "config bank/url")])
        self.assertNotIn("s3cond", json.dumps(self.hook.events()))
        for client in self.root, self.owner:
            items = client.get("timeline?project=shop&kind=config,secret&by=bank-owner")["items"]
            self.assertEqual({c["name"] for item in items for c in item["changes"]},
                             {"dev/hmac", "bank/url"})
            self.assertFalse(any("undo" in item for item in items))
        self.assertEqual(self.shop.rest["viewer"].get("timeline?project=shop&kind=secret")["items"],
                         [])
        self.node.cli.using(self.bank.tokens["owner"]).must(
            "project", "unshare", "bank", "secret", "hmac", "--with", "shop", "--force")
        self.assertEqual(self.sentences("ended")[2:], [
            "The sharing of hmac was ended by bank-owner: a secret of project bank, with project "
            "shop"])

    def test_a_project_is_told_of_another_projects_draft_that_it_must_review(self) -> None:
        mint = Team(self.root, "mint", review=[])
        for name in "mint/rate", "mint/unused":
            mint.rest["owner"].set_config(name, "a", "prod")
            mint.rest["owner"].post("projects/mint/shares",
                                    {"kind": "config", "name": name, "with": "shop"})
        self.shop.publish(dict(key="shop/rate", environment="prod", value="${mint/rate}"))
        self.add()
        for names in ["unused"], ["own"], ["rate", "own"], ["rate"]:
            number = mint.rest["developer"].post("drafts", dict(changes=[
                dict(key="mint/" + name, environment="prod", value="b") for name in names]))["id"]
        refused = mint.rest["approver"].ask("POST", f"drafts/{number}:approve", {})
        self.assertIn("needs the review of project shop", refused.json["detail"])
        self.shop.rest["approver"].post(f"drafts/{number}:approve", {})
        self.assertEqual(self.sentences("approved"), [
            f"Draft {number} by mint-developer waits for review in prod: mint/rate",
            f"Draft {number} was approved in prod by shop-approver: mint/rate"])
        self.assertEqual(self.hook.events()[0]["page"], f"#/drafts?id={number}&project=shop")
        self.assertEqual(json.loads(self.hook.posts[0].body)["ui_url"], self.node.url + "/ui/")

    def test_a_draft_of_two_projects_names_only_the_own_objects(self) -> None:
        self.add()
        number = self.root.post("drafts", dict(title="For bank/b", changes=[
            dict(key=key, value=1, environment="prod") for key in ("bank/b", "shop/a")]))["id"]
        self.assertEqual(self.sentences("shop/a"),
                         [f"Draft {number} by root waits for review in prod: shop/a"])
        self.assertNotIn("bank", json.dumps(self.hook.events()))

    def test_a_rollout_tells_its_end_once_and_dev_switches_off_silently(self) -> None:
        self.add()
        self.owner.put("flags/shop.quiet?environment=dev", FLAG)
        self.node.cli.using(self.shop.tokens["owner"]).must("flag", "disable", "shop.quiet",
                                                            "-e", "dev")
        self.owner.put("flags/shop.new?environment=dev", FLAG)
        change = dict(kind="flag", key="shop.new", environment="dev",
                      value=dict(FLAG, defaultVariant="off"))
        number = self.owner.post("rollouts", dict(changes=[change], bake_s=3600))["id"]
        self.owner.post(f"rollouts/{number}:abort", {})
        self.sentences("rolled back")
        self.owner.post("rollouts", dict(changes=[change], bake_s=0, waves=[{}]))
        self.sentences("is done")
        self.assertEqual([e["type"] for e in self.hook.events() if e["type"] != "rollout.held"],
                         ["rollout.undone", "rollout.done"])
