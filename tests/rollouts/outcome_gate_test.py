"""Rollouts that a project's metric watches: what starts, what is decided, and what people see."""
import contextlib
import datetime
import itertools
import json
import pathlib
from typing import Any

from lib.fleet import QUICK, Program
from lib.node import wait_until
from lib.outcomes import METRIC, Reporter, cells
from lib.projects import ProjectTest, Team
from lib.targets import Hook

SECONDS = 60
NUMBERS = itertools.count()
ON = dict(percentage=100)


class Case(ProjectTest):
    """Each test has a project with the rate `failed`, and a flag that nobody gets."""
    args = (*QUICK, "--outcome-interval-ms", "20")

    def setUp(self) -> None:
        self.team = Team(self.root, "p%d" % next(NUMBERS), review=[])
        self.owner, self.developer = self.team.rest["owner"], self.team.rest["developer"]
        self.flag, self.metrics = self.team.name + ".checkout", self.team.path + "/metrics"
        self.owner.post(self.metrics, METRIC)
        for environment in "dev", "prod":
            self.developer.put(f"flags/{self.flag}?environment={environment}", dict(percentage=0))
        self.cli = self.node.cli.using(self.team.tokens["developer"],
                                       env=dict(CONFMAN_PROJECT=self.team.name))
        self.app = Reporter(self.team.rest["prod"])

    def plan(self, **fields: Any) -> dict[str, Any]:
        return dict(changes=[dict(kind="flag", key=self.flag, value=ON)], bake_s=0,
                    gates=[dict(metric="failed")]) | fields

    def start(self, **fields: Any) -> None:
        self.rid = str(self.developer.post("rollouts?environment=prod", self.plan(**fields))["id"])

    def status(self) -> dict[str, Any]:
        return self.team.rest["viewer"].get("rollouts/" + self.rid)

    def reach(self, state: str, wave: int, says: str = "") -> dict[str, Any]:
        def reached() -> Any:
            r = self.status()
            is_there = (r["state"], r["wave"]) == (state, wave)
            return is_there and says in r["outcomes"][0]["why"] and r
        return wait_until(reached, SECONDS, f"{state} in wave {wave}, with {says!r}")

    def report(self, **groups: list) -> None:
        watch, = self.app.watches()
        self.assertGreater(self.app.send(watch, **groups), 0)


class DecisionTest(Case):
    is_audited = True

    def test_harm_rolls_back_even_while_paused_and_everybody_gets_the_figures(self) -> None:
        hook = self.enterContext(Hook())
        self.root.post("settings", dict(settings={"notify-allow": hook.host}))
        self.owner.post("notifications?project=" + self.team.name, dict(url=hook.url))
        said = self.cli.must(*"flag set checkout --percentage 100 -e prod --rollout".split(),
                             "--watch", "failed")
        self.assertIn("watched by failed", said)
        self.rid = said.split(":")[0]
        self.reach("going", 1)
        self.cli.must("rollout", "pause", self.rid)
        self.report(new=cells(100, 3), control=cells(100, 1))
        r = self.reach("undone", 1)
        outcome, = r["outcomes"]
        self.assertEqual((r["gate"], outcome["verdict"], outcome["new"], outcome["control"]), (
            "metric", "breaks", dict(count=6400, mean=0.03), dict(count=6400, mean=0.01)))
        sentence = outcome["why"]
        self.assertRegex(sentence, r"^failed is 3.0% with the new value .* 1.0% in the control")
        self.assertEqual(self.cli.expect(1, "rollout", "status", self.rid, "--wait").output.count(
            sentence), 1)
        self.assertEqual(self.cli.must("rollout", "status", self.rid).count(sentence), 2)
        self.assertIn(sentence, self.cli.must("timeline"))
        event, = wait_until(hook.events, SECONDS, "a notification")
        self.assertEqual((event["action"], event["reason"]), ("undone", sentence))
        flag = self.developer.get(f"flags/{self.flag}?environment=prod")
        self.assertEqual((flag["version"], flag.get("rollout")), (1, None))

    def test_a_harmless_flag_finishes_but_each_wave_needs_its_own_outcomes(self) -> None:
        self.start()
        for wave in 1, 2, 3:
            self.reach("held", wave)
            self.report(new=cells(400, 4), control=cells(400, 4))
        r = self.reach("done", 4)
        self.assertEqual([w["compares"] for w in r["waves"]], ["users"] * 3 + ["nothing"])
        outcome, = r["outcomes"]
        self.assertEqual((outcome["verdict"], outcome["new"]["count"]), ("good", 76800))
        self.assertIn(outcome["why"], self.cli.must("rollout", "status", self.rid, "--wait"))

    def test_too_little_traffic_holds_and_says_how_much_more_without_new_log_entries(self) -> None:
        self.start()
        log = self.reach("held", 1, "no outcomes yet")["log"]
        self.assertIn("no outcomes yet", log[-1]["why"])
        few = [[0, 10, 5, 5], *cells(10)[1:]]
        for count in "(640 outcomes)", "(1,280 outcomes)":
            self.report(new=few, control=few)
            self.reach("held", 1, count)
        r = self.status()
        outcome, = r["outcomes"]
        self.assertEqual((r["why"], r["log"]), ("metric: failed needs more outcomes", log))
        self.assertEqual((outcome["verdict"], r["gates"][-1]["verdict"]), ("holds", "holds"))
        self.assertGreater(outcome["more"], 1280)
        self.assertRegex(self.cli.must("rollout", "status", self.rid),
                         r"metric +holds +failed .* more")
        self.cli.must("rollout", "next", self.rid)
        self.reach("held", 2)
        self.cli.must("rollout", "abort", self.rid)
        self.assertNotIn("more", str(self.reach("undone", 2, "too early to tell")["outcomes"]))

    def test_waves_that_are_skipped_end_without_a_verdict(self) -> None:
        self.start(waves=[dict(percent=10), dict(percent=50)])
        self.reach("held", 1, "`rollout next` widens")
        self.cli.must("rollout", "next", self.rid)
        self.reach("held", 2, "`rollout next` ends the judging")
        self.cli.must("rollout", "next", self.rid)
        log = self.reach("done", 3, "ended without a verdict")["log"]
        self.assertEqual([e["wave"] for e in log if e["what"] == "unjudged"], [1, 2])

    def test_the_hints_for_a_reviewed_change_lead_to_the_publication_of_a_draft(self) -> None:
        self.root.put(self.team.path, dict(review=["prod"]))
        change = "flag set checkout --percentage 100 -e prod".split()
        for status, words in ((1, "--rollout --watch failed"), (2, "--draft --watch failed"),
                              (2, "--draft --rollout --watch failed")):
            self.assertRegex(self.cli.expect(status, *change, *words.split()).output,
                             r"draft publish ID --rollout \[?--watch")

    def test_nothing_holds_before_the_bake_time_is_over(self) -> None:
        self.start(bake_s=3600)
        self.assertEqual(self.reach("going", 1)["outcomes"][0]["verdict"], "pending")
        self.report(new=cells(20), control=cells(400))
        self.reach("going", 1, "equally often")
        self.report(new=cells(100, 50), control=cells(1))
        self.assertEqual([e["what"] for e in self.reach("undone", 1)["log"]],
                         ["started", "wave", "undone"])

    def test_groups_of_unequal_size_hold(self) -> None:
        self.start(bake_s=1)
        wait_until(self.app.watches, SECONDS, "the first wave")
        self.report(new=cells(200, 2), control=cells(400, 4))
        self.assertIn("crashes", self.reach("held", 1, "equally often")["outcomes"][0]["why"])

    def test_a_wave_without_a_control_passes_and_says_so(self) -> None:
        waves = [dict(where=dict(plan="staff")), dict(percent=10), dict(percent=60)]
        said = self.cli.must("rollout", "start", "checkout", json.dumps(ON), "--flag", "-e", "prod",
                             "--waves", "plan=staff,10%,60%", "--watch", "failed", "--dry-run")
        self.assertEqual(["no control group" in line for line in said.splitlines()[1:5]],
                         [True, False, True, True])
        self.start(waves=waves, bake_s=3600)
        self.assertEqual(self.reach("going", 1, "control")["outcomes"][0]["verdict"], "unused")
        self.assertEqual(self.app.watches(), [])
        self.cli.must("rollout", "abort", self.rid)
        self.start(waves=waves)
        self.reach("held", 2)
        self.report(new=cells(400, 4), control=cells(400, 4))
        self.reach("done", 4)

    def test_a_config_waits_for_the_past_and_is_rolled_back_if_its_canary_gets_worse(self) -> None:
        key = self.team.name + "/pool"
        self.developer.set_config(key, 1, "prod")
        hosts = [self.team.rest["prod"].using(
            headers={"x-confman-client": f"web; instance=i{i}; host=h{i}"}) for i in range(4)]

        def read() -> list[int]:
            return [host.get(f"config/{key}?environment=prod")["value"] for host in hosts]
        read()
        self.start(changes=[dict(key=key, value=2)], bake_s=3600)
        r = wait_until(lambda: (r := self.status()).get("why") and r, SECONDS, "a reason")
        self.assertEqual((r["state"], r["wave"]), ("waiting", 0))
        self.assertIn("outcomes with the old values", r["why"])
        self.assertGreater(r["bake_left_ms"], 0)
        self.cli.must("rollout", "abort", self.rid)

        self.start(changes=[dict(key=key, value=2)])
        self.reach("held", 0, "no outcomes yet")
        reporters = [Reporter(host) for host in hosts]

        def report_until(done: Any) -> None:
            def once() -> Any:
                # The watches come first, so that none of a new wave gets an old value's outcomes.
                watches = [reporter.watches() for reporter in reporters]
                for value, reporter, own in zip(read(), reporters, watches, strict=True):
                    failed = 200 if value == 2 else 20
                    for watch in own:
                        reporter.send(watch, host=[[0, 2000, failed, failed]])
                return done(self.status())
            wait_until(once, SECONDS, "a verdict")
        report_until(lambda r: r["state"] == "undone")
        r = self.status()
        outcome, = r["outcomes"]
        self.assertEqual((r["wave"], outcome["compares"], outcome["past"]["mean"]),
                         (1, "hosts", 0.01))
        self.assertNotIn("confidence", outcome)
        self.assertEqual(read(), [1] * 4)

    def test_a_canary_that_shuts_down_during_a_hold_is_replaced(self) -> None:
        key = self.team.name + "/pool"
        self.developer.set_config(key, 1, "prod")
        programs = [self.enterContext(contextlib.closing(
            Program([self.node.endpoint], "prod", f"web; host=h{i}", user="root")))
            for i in range(2)]
        self.start(changes=[dict(key=key, value=2)], waves=[dict(count=1)])
        self.reach("held", 0)
        self.cli.must("rollout", "next", self.rid)
        self.reach("held", 1)
        wait_until(lambda: self.status()["gate"] == "metric", SECONDS, "the metric's hold")
        other, canary = sorted(programs, key=lambda p: p.values[key])
        self.root.post("subscribe/" + canary.welcome["stream"], dict(type="leave"))
        canary.close()
        wait_until(lambda: other.values[key] == 2, SECONDS, "another canary")


class FirstReportTest(Case):
    args = (*QUICK, "--outcome-interval-ms", "60000")

    def test_nothing_holds_before_a_first_report_can_arrive(self) -> None:
        self.start()
        self.reach("going", 1)
        wait_until(lambda: self.status().get("bake_left_ms") == 0, SECONDS, "the bake time's end")
        self.report(new=cells(100, 50), control=cells(100))
        self.assertEqual([e["what"] for e in self.reach("undone", 1)["log"]],
                         ["started", "wave", "undone"])

    def test_a_canary_is_not_blamed_before_the_other_hosts_can_report(self) -> None:
        key = self.team.name + "/pool"
        self.developer.set_config(key, 1, "prod")
        hosts = [self.team.rest["prod"].using(
            headers={"x-confman-client": f"web; instance=i{i}; host=h{i}"}) for i in range(2)]
        for i in range(2):  # These keep both hosts in the census, however late their polls are.
            self.enterContext(contextlib.closing(
                Program([self.node.endpoint], "prod", f"web; host=h{i}", user="root")))

        def report(failed: int, value: int) -> None:
            for host in hosts:
                if host.get(f"config/{key}?environment=prod")["value"] == value:
                    reporter = Reporter(host)
                    for watch in reporter.watches():
                        reporter.send(watch, host=[[0, 20000, failed, failed]])
        report(0, 1)
        self.start(changes=[dict(key=key, value=2)], waves=[dict(count=1)], bake_s=3600)
        report(200, 1)
        self.cli.must("rollout", "next", self.rid)
        wait_until(lambda: self.status()["wave"] == 1, SECONDS, "the first wave")
        report(4000, 2)
        wait_until(lambda: "from unchanged hosts: worse" in self.status()["outcomes"][0]["why"],
                   SECONDS, "the canary's harm is stored")
        first = self.rid
        self.start()    # Its progress shows that the leader has looked at the rollouts again.
        self.reach("going", 1)
        self.rid = first
        self.assertNotEqual((status := self.status())["state"], "undone", status)


class StartTest(Case):
    def watching(self, environment: str = "prod", **fields: Any) -> list[tuple[str, bool]]:
        r = self.developer.post("rollouts?dry_run=true&environment=" + environment,
                                self.plan(**fields))
        return [(g["metric"], g.get("always", False)) for g in r["gates"] if "metric" in g]

    def refusal(self, status: int, code: str, **fields: Any) -> str:
        return self.refused(status, code, self.developer, "POST", "rollouts?environment=prod",
                            self.plan(**fields))

    def test_a_watch_that_could_judge_nothing_is_refused(self) -> None:
        self.assertIn(f"confman project metric set {self.team.name} typo",
                      self.refusal(422, "rollout_gate", gates=[dict(metric="typo")]))
        self.refusal(400, "bad_request", gates=[dict(metric="failed", margin=1)])
        self.assertIn("no wave has a control group",
                      self.refusal(422, "rollout_invalid", waves=[dict(percent=60)]))
        self.root.put("flags/loose?environment=prod", dict(percentage=0))
        self.assertIn("belongs to a project", self.refused(
            422, "rollout_gate", self.root, "POST", "rollouts?environment=prod",
            self.plan(changes=[dict(kind="flag", key="loose", value=ON)])))
        for way in (), ("--draft",):
            words = "flag set checkout --percentage 100 -e prod --watch failed".split()
            self.assertIn(" --rollout", self.cli.expect(2, *words, *way).output)
        self.refused(400, "bad_request", self.developer, "POST",
                     "txn?environment=prod&watch=failed", dict(changes=self.plan()["changes"]))
        self.assertEqual(self.developer.get("rollouts")["items"], [])

    def test_flags_that_hash_differently_cannot_share_a_watch(self) -> None:
        other = self.team.name + ".other"
        self.developer.put(f"flags/{other}?environment=prod", dict(percentage=0, bucketing="flipt"))
        changes = [*self.plan()["changes"],
                   dict(kind="flag", key=other, value=dict(ON, bucketing="flipt"))]
        self.assertIn("hash their users differently",
                      self.refusal(422, "rollout_invalid", changes=changes))
        self.assertEqual(self.watching(changes=changes, gates=[]), [])

    def test_every_way_of_starting_takes_watch_and_gets_the_metrics_that_always_watch(self) -> None:
        self.owner.post(self.metrics, dict(METRIC, name="errors", always=["prod"]))
        self.developer.put(f"flags/{self.flag}?environment=dev", ON)
        folder = pathlib.Path(self.node.folder, self.team.name)
        self.cli.must("export", "--dir", str(folder))
        for file in folder.rglob("*.yaml"):
            file.write_text(file.read_text().replace("percentage: 0", "percentage: 100"))

        def draft() -> str:
            return str(self.developer.post("drafts?environment=prod",
                                           dict(changes=self.plan()["changes"]))["id"])

        def started() -> list[str]:
            r, = wait_until(lambda: self.developer.get("rollouts?state=active")["items"], SECONDS,
                            "a rollout")
            self.rid = str(r["id"])
            self.cli.must("rollout", "abort", self.rid)
            return [outcome["metric"] for outcome in self.status()["outcomes"]]
        for words in ("flag set checkout --percentage 100 -e prod --rollout",
                      'rollout start checkout {"percentage":100} --flag -e prod',
                      "promote --flag checkout --from dev --to prod --rollout",
                      f"apply {folder} --rollout", f"draft publish {draft()} --rollout"):
            with self.subTest(words):
                self.cli.must(*words.split(), "--watch", "failed", "--watch", "failed")
                self.assertEqual(started(), ["failed", "errors"])
        path = f"drafts/{draft()}:schedule"
        soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=2)
        self.developer.post(path, dict(at=soon.strftime("%Y-%m-%dT%H:%M:%SZ"), rollout=True))
        self.assertEqual(started(), ["errors"])

    def test_always_follows_the_environments_and_cannot_be_escaped(self) -> None:
        self.owner.post(self.metrics, dict(METRIC, always=["prod"]))
        self.assertEqual(self.watching(gates=[]), [("failed", True)])
        self.assertEqual(self.watching(), [("failed", False)])
        self.assertEqual(self.watching("dev", gates=[]), [])
        self.assertEqual(self.watching(gates=[], waves=[dict(percent=60)]), [("failed", True)])
        inherited = dict(kind="flag", key=self.team.name + ".inherited", value=ON)
        for name in inherited["key"], self.flag, "other":
            self.root.put(f"flags/{name}?environment=default", dict(percentage=0))
        self.assertEqual(self.watching("default", gates=[], changes=[inherited]),
                         [("failed", True)])
        self.assertEqual(self.watching("default", gates=[]), [])
        both = self.plan(gates=[], changes=[inherited, dict(inherited, key="other")])
        self.assertIn("separately", self.refused(422, "rollout_gate", self.root, "POST",
                                                 "rollouts?environment=default", both))

    def test_a_guard_takes_a_metric_for_a_check_and_can_require_it(self) -> None:
        guard = f"guards/{self.team.name}."
        self.root.put(guard, dict(rollout=True, flags=True))
        self.assertIn("add a gate", self.refusal(409, "guard_rollout", gates=[]))
        self.assertEqual(self.watching(), [("failed", False)])
        self.root.put(guard, dict(rollout=dict(gates=[dict(metric="failed")]), flags=True))
        removal = (self.owner, "DELETE", self.metrics + "?metric=failed")
        self.assertIn("the plan of guard", self.refused(409, "project_conflict", *removal))
        for watch in "", "&watch=failed":
            r = self.developer.post("txn?environment=prod&as=rollout&dry_run=true" + watch,
                                    dict(changes=self.plan()["changes"]))
            self.assertEqual([g.get("metric") for g in r["gates"]], [None, None, "failed"])

    def test_a_running_rollout_keeps_its_metric(self) -> None:
        self.start()
        for request in (("DELETE", self.metrics + "?metric=failed"),
                        ("POST", self.metrics, dict(METRIC, kind="mean"))):
            self.assertIn(f"rollout {self.rid} watches",
                          self.refused(409, "project_conflict", self.owner, *request))
        self.owner.post(self.metrics, dict(METRIC, margin=0.5))
        self.cli.must("rollout", "abort", self.rid)
        self.owner.delete(self.metrics + "?metric=failed")
        self.assertEqual(self.status()["outcomes"][0]["margin"], METRIC["margin"])
