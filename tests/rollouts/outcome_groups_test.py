"""A watch compares only the users whose variant the rollout alters."""
from typing import Any

from lib.compiled_flags import FlagSubscriber, rules
from lib.node import confman_only, wait_until
from lib.outcomes import METRIC, Reporter, counted
from lib.projects import ProjectTest

SECONDS = 60
USERS = [dict(targetingKey=f"u{i}", plan="free" if i % 4 else "pro") for i in range(1000)]
PRO = {"==": [{"var": "plan"}, "pro"]}
NONE, ALL = dict(percentage=0), dict(percentage=100)


def ruled(rule: Any) -> dict[str, Any]:
    return dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="off",
                targeting=rule)


def on_if(condition: Any) -> dict[str, Any]:
    return ruled({"if": [condition, "on", None]})


@confman_only
class AlteredUsersTest(ProjectTest):
    args = ("--rollout-step-ms", "20", "--outcome-interval-ms", "50")
    owner: Any
    app: Reporter

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.owner, cls.app = cls.shop.rest["owner"], Reporter(cls.shop.rest["dev"])
        cls.owner.post("projects/shop/metrics", dict(METRIC, margin=0.02))

    def put(self, **flags: Any) -> None:
        for name, definition in flags.items():
            self.owner.put(f"flags/shop.{name}?environment=dev", definition)

    def values(self, names: Any) -> list[tuple[bool, ...]]:
        with FlagSubscriber(self.node, "dev", self.shop.tokens["dev"]) as served:
            served.update()
            return [tuple(bool(served.value("shop." + name, **user)) for name in names)
                    for user in USERS]

    def start(self, **flags: Any) -> str:
        changes = [dict(kind="flag", key="shop." + name, value=new) for name, new in flags.items()]
        rollout = "rollouts/%d" % self.owner.post("rollouts?environment=dev", dict(
            changes=changes, gates=[dict(metric="failed")], bake_s=3600,
            waves=[dict(percent=50)]))["id"]
        self.addCleanup(self.root.ask, "POST", rollout + ":abort", {})
        wait_until(lambda: self.owner.get(rollout)["wave"] == 1, SECONDS, "wave 1")
        return rollout

    def check(self, **flags: tuple[Any, Any]) -> None:
        """Takes each flag's old and new definition. At 50%, every altered user is in a group."""
        new = {name: both[1] for name, both in flags.items()}
        self.put(**new)
        after = self.values(flags)
        self.put(**{name: both[0] for name, both in flags.items()})
        before = self.values(flags)
        rollout = self.start(**new)
        (watch,) = self.app.watches()
        compiled = rules.FlagSet([watch["flag"]])
        groups = [compiled.evaluate("group", user)["variant"] for user in USERS]
        for user, group, old, final, now in zip(USERS, groups, before, after, self.values(flags)):
            self.assertEqual(
                group, "none" if old == final else "new" if now == final else "control", user)
        self.assertEqual(set(groups), {"none", "new", "control"})
        self.app.rest.post("outcomes", dict(
            events=[dict(metric="failed", context=user, value=0) for user in USERS]))
        expected = groups.count("new"), groups.count("control")
        wait_until(lambda: counted(self.owner, rollout) == expected, SECONDS, "they are stored")
        self.owner.post(rollout + ":abort", {})

    def test_percentages_keep_their_own_hash(self) -> None:
        self.check(a=(NONE, dict(percentage=5)))
        for how in "flagd3", "unleash", dict(algorithm="launchdarkly", seed="s", salt="t"):
            self.check(a=(dict(percentage=40, bucketing=how), dict(percentage=20, bucketing=how)))
        key = {"cat": [{"var": "$flagd.flagKey"}, {"var": "targetingKey"}]}
        self.check(a=(NONE, ruled({"fractional": [key, ["on", 1], ["off", 4]]})))

    def test_disabled_and_scheduled_flags(self) -> None:
        self.check(b=(dict(ALL, state="DISABLED"), dict(percentage=10, state="ENABLED")))
        self.check(s=(NONE, dict(percentage=10, schedule={"from": "2020-01-01T00:00:00Z"})))

    def test_a_user_counts_if_any_flag_changes(self) -> None:
        self.check(c=(NONE, dict(percentage=10)), d=(NONE, on_if(PRO)))

    def test_segments_and_prerequisites(self) -> None:
        self.owner.post("txn?environment=dev",
                        [dict(kind="segment", key="shop.pro", value=dict(condition=PRO))])
        self.root.post("txn?environment=dev",
                       [dict(kind="flagset", value={"$evaluators": dict(paying=PRO)})])
        self.check(e=(NONE, on_if({"$ref": "paying"})))
        self.check(e=(NONE, on_if({"$ref": "shop.pro"})))
        self.put(e=on_if({"$ref": "shop.pro"}))
        needs = dict(prerequisites=[dict(flag="shop.e", variant="on")])
        self.check(f=(NONE | needs, ALL | needs))

    def test_there_is_no_watch_that_is_diluted_or_tells_too_much(self) -> None:
        self.put(g=NONE)
        rollout = self.start(g=on_if({"<": [{"random": []}, 1000]}))
        self.assertEqual(self.app.watches(), [])
        self.owner.post(rollout + ":abort", {})
        self.root.put("flags/hidden?environment=dev", dict(target_users=["secret"]))
        needs = dict(prerequisites=[dict(flag="hidden", variant="on")])
        self.root.put("flags/shop.h?environment=dev", NONE | needs)
        self.owner = self.root.using(headers={"x-confman-project": "shop"})
        self.start(h=ALL | needs)
        self.assertIn("secret", str(Reporter(self.owner, "?environment=dev").watches()))
        self.assertEqual(self.app.watches(), [])

    def test_harm_to_a_few_users_is_not_diluted(self) -> None:
        self.put(i=NONE)
        rollout = self.start(i=dict(percentage=10))
        events = [dict(metric="failed", context=user, value=int(on and i % 4 == 0))
                  for i, (user, (on,)) in enumerate(zip(USERS, self.values("i")))]
        for _ in range(4):
            self.app.rest.post("outcomes", dict(events=events))
        wait_until(lambda: sum(counted(self.owner, rollout)), SECONDS, "outcomes are stored")
        figures = self.owner.get(rollout)["outcomes"][0]
        self.assertGreater(figures["new"]["mean"], 0.05)
        self.assertNotEqual(figures["verdict"], "good")
