"""POST /v1/outcomes: who gets a watch, what is counted, and what survives."""
import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tempfile

import pytest

from lib.cluster import Cluster
from lib.compiled_flags import FlagSubscriber, rules
from lib.fleet import Program
from lib.http_client import b64
from lib.node import ROOT, confman_bin, confman_only, wait_until
from lib.outcomes import METRIC, Reporter, cells, counted, start_flag_rollout
from lib.projects import ENVIRONMENTS, ProjectTest, Team, enable_auth
from lib.routes import table

SECONDS = 60
QUICK = ("--rollout-step-ms", "20", "--outcome-interval-ms", "50")


def await_counts(rest, rollout, expected, *groups):
    wait_until(lambda: counted(rest, rollout, *groups) == expected, SECONDS,
               f"{expected} outcomes are stored")


def await_watch(reporter, other_than=None):
    def fresh():
        return [watch for watch in reporter.watches() if watch != other_than]
    (watch,) = wait_until(fresh, SECONDS, "there is a watch")
    return watch


def stored_records(root):
    return int(root.post("/v3/kv/range", dict(
        key=b64("confman/outcome/"), range_end=b64("confman/outcome0"),
        count_only=True)).get("count", 0))


class OutcomeTest(ProjectTest):
    args = (*QUICK, "--rollouts-keep", "1")
    is_audited = True

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.owner = cls.shop.rest["owner"]
        cls.owner.post("projects/shop/metrics", METRIC)
        cls.app = Reporter(cls.shop.rest["dev"])

    def watched(self, rollout):
        self.addCleanup(self.root.ask, "POST", rollout + ":abort", {})
        return rollout

    def start(self, *waves, **plan):
        return self.watched(start_flag_rollout(self.owner, "shop.cart", "dev", *waves, **plan))


@confman_only
class UsersTest(OutcomeTest):
    def test_each_hash_sorts_users_as_the_served_flag_does(self):
        users = [dict(targetingKey=i if i % 3 == 0 else f"u{i}", plan="free" if i % 10 else "staff")
                 for i in range(1, 1001)]
        for name in table("src/core/flag/bucketing.def", r'^BUCKETING\(\w+, "(.*?)"'):
            rollout = self.start(dict(where=dict(plan="staff")), dict(percent=20), bucketing=name)
            wait_until(lambda: self.owner.get(rollout)["wave"] == 1, SECONDS, "wave 1")
            self.assertEqual(self.app.watches(), [])
            self.owner.post(rollout + ":next", {})
            watch = rules.FlagSet([await_watch(self.app)["flag"]])
            groups = [watch.evaluate("group", user)["variant"] for user in users]
            with FlagSubscriber(self.node, "dev", self.shop.tokens["dev"]) as served:
                served.update()
                for user, group in zip(users, groups):
                    has_new = served.value("shop.cart", **user)
                    if user["plan"] == "staff":
                        self.assertEqual((has_new, group), (True, "none"), name)
                    else:
                        self.assertEqual(has_new, group == "new", name)
            self.app.rest.post("outcomes", dict(
                events=[dict(metric="failed", context=user, value=0) for user in users]))
            await_counts(self.owner, rollout, (groups.count("new"), groups.count("control")))
            self.owner.post(rollout + ":abort", {})

    def test_nothing_of_a_bad_report_is_counted(self):
        rollout = self.start()
        watch = await_watch(self.app)
        good = self.app.report(watch, new=cells(1))
        (count,) = good["counts"]
        event = dict(metric="failed", context=dict(targetingKey="u"), value=1)
        bad_counts = [
            (400, "unknown field", dict(count, more=1)), (400, "group", dict(count, group="old")),
            (400, "needs \"group\"", {k: v for k, v in count.items() if k != "group"}),
            (404, "no metric \"other\"", dict(count, metric="other")),
            (413, "20,000", dict(count, cells=cells(1) * 312)),
            *((400, "/counts/1/cells/0", dict(count, cells=[cell])) for cell in (
                [64, 1, 0, 0], [0, -1, 0, 0], [0, 1.5, 0, 0], [0, 1, 2, 2], [0, 1, 2, 4], [0, 1, 0],
                [0, 0, 1, 1], [0, 1, "1", 1], [0, 10**10, 0, 0], [0, 1, 10**350, 1]))]
        bad_events = [
            (404, "no metric \"other\"", dict(event, metric="other")),
            (400, "0 or 1", dict(event, value=2)), (400, "finite", dict(event, value=None)),
            (400, "targetingKey", dict(event, context={})),
            (400, "targetingKey", dict(metric="failed", value=1)),
            (400, "object", dict(event, context=1))]
        for status, why, body in (
                *((s, why, dict(good, counts=[count, bad])) for s, why, bad in bad_counts),
                *((s, why, dict(good, events=[event, bad])) for s, why, bad in bad_events),
                (413, "1,000", dict(good, events=[event] * 1001)), (400, "object", []),
                (400, "unknown field", dict(good, user="x")), (400, "array", dict(good, events={})),
                (400, "process", dict(counts=[count])),
                (400, "process", dict(good, process="x" * 65)),
                (400, "sequence", dict(good, sequence=-1))):
            answer = self.app.rest.expect(status, "POST", "outcomes", body)
            self.assertIn(why, answer.json["detail"])
        self.assertIn("project", self.refused(400, "bad_request", self.owner, "POST",
                                              "outcomes?environment=dev", good))
        self.assertEqual(self.app.rest.post("outcomes", good)["accepted"], 64)
        await_counts(self.owner, rollout, (64, 0))

    def test_only_those_who_get_the_flag_from_the_rollout_can_report(self):
        for child in "heir", "own":
            self.root.put("environments/" + child, dict(parent="dev"))
        self.root.put("projects/shop", dict(environments=[*ENVIRONMENTS, "heir", "own"]))
        self.root.put("flags/shop.cart?environment=own", dict(percentage=0))
        other = Team(self.root, "pay")
        selects = {"x-confman-project": "shop"}
        root = self.root.using(headers=selects)
        rollout = self.start()
        watch = await_watch(self.app)
        for outsider in (Reporter(self.shop.rest["staging"]), Reporter(other.rest["dev"]),
                         Reporter(self.shop.rest["staging"], "?environment=dev"),
                         Reporter(other.rest["owner"].using(headers=selects), "?environment=dev"),
                         Reporter(root, "?environment=own")):
            self.assertEqual((outsider.watches(), outsider.send(watch, new=cells(9))), ([], 0))
        self.assertEqual(other.rest["owner"].post("outcomes", {}, headers=selects)["metrics"], [])
        self.assertEqual(self.shop.rest["staging"].post("outcomes", {})["metrics"],
                         [dict(name="failed", kind="rate")])
        public = self.owner.post("projects/shop/keys", dict(role="public", environment="dev"))
        refusal = self.node.rest.expect(403, "POST", "outcomes",
                                        self.app.report(watch, new=cells(9)), token=public["key"])
        self.assertIn("public keys cannot report", refusal.json["detail"])
        self.assertEqual(Reporter(root, "?environment=heir").send(watch, new=cells(1)), 64)
        await_counts(self.owner, rollout, (64, 0))
        self.owner.post(rollout + ":abort", {})

        self.start(reporters=["shop-owner"])
        watch = await_watch(Reporter(self.owner.using(headers=selects), "?environment=dev"))
        self.assertEqual((self.app.watches(), self.app.send(watch, new=cells(1))), ([], 0))

    def test_a_late_report_counts_while_there_is_a_control_group(self):
        rollout = self.start(dict(percent=10), dict(percent=50), dict(percent=90))
        first = await_watch(self.app)
        self.owner.post(rollout + ":next", {})
        second = await_watch(self.app, other_than=first)
        self.assertEqual(self.app.send(first, new=cells(1), control=cells(2)), 192)
        await_counts(self.owner, rollout, (64, 128))
        self.owner.post(rollout + ":next", {})
        wait_until(lambda: not self.app.watches(), SECONDS, "the watch has ended")
        self.assertEqual(self.app.send(second, new=cells(1)), 0)
        self.assertEqual(self.app.send(dict(watch="no such watch"), new=cells(1)), 0)

    def test_reports_are_counted_once_in_any_order(self):
        rollout = self.start()
        watch = await_watch(self.app)
        reports = [self.app.report(watch, new=cells(1)) for _ in range(3)]
        self.assertEqual([self.app.rest.post("outcomes", reports[i])["accepted"]
                          for i in (2, 0, 2, 1, 0)], [64, 64, 0, 64, 0])
        same_name = self.owner.post("outcomes?environment=dev", reports[0],
                                    headers={"x-confman-project": "shop"})
        self.assertEqual(same_name["accepted"], 64)
        await_counts(self.owner, rollout, (256, 0))

    def test_a_full_store_takes_reports_and_stores_them_later(self):
        rollout = self.start()
        watch = await_watch(self.app)
        member = self.root.post("/v3/maintenance/status", {})["header"]["member_id"]
        alarm = dict(memberID=member, alarm="NOSPACE")
        self.root.post("/v3/maintenance/alarm", dict(alarm, action="ACTIVATE"))
        try:
            self.assertEqual(self.app.send(watch, new=cells(1)), 64)
        finally:
            self.root.post("/v3/maintenance/alarm", dict(alarm, action="DEACTIVATE"))
        await_counts(self.owner, rollout, (64, 0))

    def test_malformed_records_are_passed_over(self):
        rollout = self.start()
        number = "%016d" % int(rollout.split("/")[1])
        keys = [b64("confman/outcome/" + rest) for rest in ("", "x", "x/" + number, "/" + number)]
        for key in keys:
            self.root.post("/v3/kv/put", dict(key=key, value=b64("nonsense")))
            self.addCleanup(self.root.post, "/v3/kv/deleterange", dict(key=key))
        self.app.send(await_watch(self.app), new=cells(1))
        await_counts(self.owner, rollout, (64, 0))

    @pytest.mark.soak
    def test_a_member_remembers_only_the_latest_processes(self):
        self.start()
        report = self.app.report(await_watch(self.app), new=[[0, 1, 0, 0]])
        link = self.enterContext(contextlib.closing(self.app.rest.connect()))

        def send(process):
            body = json.dumps(dict(report, process=str(process))).encode()
            link.request("POST", "/v1/outcomes", body, self.app.rest.headers)
            return json.load(link.getresponse())["accepted"]
        self.assertTrue(all(send(process) for process in range(200_001)))
        self.assertLessEqual(self.node.rest.metric("confman_outcome_processes"), 200_000)
        self.assertEqual((send(100_001), send(0)), (0, 1))

    def test_the_record_is_not_audited_and_ends_with_its_rollout(self):
        log = pathlib.Path(self.node.folder, "audit.log")
        rollout = self.start()
        self.app.send(await_watch(self.app), new=cells(1))
        await_counts(self.owner, rollout, (64, 0))
        self.owner.post(rollout + ":abort", {})
        self.assertEqual(counted(self.owner, rollout), (64, 0))
        self.owner.post(self.start() + ":abort", {})
        wait_until(lambda: not stored_records(self.root), SECONDS, "the record is deleted")
        lines = [json.loads(line) for line in log.read_text().splitlines()]
        self.assertIn("shop.cart", str(lines))
        self.assertLessEqual({line["user"] for line in lines if "confman/outcome" in str(line)},
                             {"root"}, "only another test's raw writes")


@confman_only
class HostsTest(OutcomeTest):
    def start_config(self, **plan):
        body = dict(changes=[dict(key="shop/a", value="new")], gates=[dict(metric="failed")],
                    bake_s=3600, **plan)
        return self.watched("rollouts/%d" % self.owner.post("rollouts?environment=dev", body)["id"])

    def reporter(self, who):
        return Reporter(self.app.rest.using(headers={"x-confman-client": who}))

    def test_a_host_counts_as_changed_only_if_it_reads_the_config_and_has_switched(self):
        self.owner.set_config("shop/a", "old", "dev")
        names = ["shop; host=h1; zone=a", "shop; host=h2; zone=b"]
        for who in names:
            self.enterContext(contextlib.closing(
                Program([self.node.endpoint], "dev", who, user="root")))
        rollout = self.start_config(waves=[dict(where=dict(zone="a"))])
        canary, other, stranger = map(self.reporter, [*names, "billing; host=h1; zone=a"])
        self.assertEqual(self.app.watches(), [], "it has no labels")
        past = await_watch(canary)
        for one in canary, other, stranger:
            self.assertEqual(one.send(past, host=[[0, 1000, 0, 0]]), 1000)
        for bad in dict(new=[[0, 1, 0, 0]]), dict(host=[[1, 1, 0, 0]]):
            canary.rest.expect(400, "POST", "outcomes", canary.report(past, **bad))
        self.owner.post(rollout + ":next", {})
        watch = await_watch(canary, other_than=past)
        self.assertEqual(canary.send(past, host=[[0, 5, 0, 0]]), 0)
        stranger.send(await_watch(stranger), host=[[0, 700, 700, 700]])
        other.send(await_watch(other), host=[[0, 200, 0, 0]])
        canary.send(watch, host=[[0, 300, 0, 0]])
        await_counts(self.owner, rollout, (300, 200, 1000), "new", "control", "past")

    def test_the_program_of_confman_run_reports_for_it_across_a_restart(self):
        program = """if True:
            import os, signal, confman
            with confman.Client(name="inner") as client:
                for _ in range(dict(old=500, new=300)[os.environ["A"]]):
                    client.track("failed", 0)
            signal.pause()"""
        self.owner.set_config("shop/a", "old", "dev")
        env = dict(os.environ, CONFMAN_ENDPOINT=self.node.url, CONFMAN_LABELS="tier=x",
                   CONFMAN_TOKEN=self.shop.tokens["dev"],
                   PYTHONPATH=os.path.join(ROOT, "sdk/python/src"))
        go = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "go")
        os.mkfifo(go)
        run = self.enterContext(subprocess.Popen(
            [confman_bin(), "run", "--client", "the, shop", "--label", "zone=a", "--", "sh", "-c",
             'test "$A" = new || read x < "$0"; exec "$@"', go, sys.executable, "-c", program],
            env=env))
        self.addCleanup(run.terminate)
        before = self.node.rest.metric("confman_outcomes_total")
        with open(go, "r+b", buffering=0) as started:
            wait_until(lambda: self.owner.get("deliveries?environment=dev&prefix=shop/")
                       ["counts"]["running"], SECONDS, "confman run has subscribed")
            rollout = self.start_config(waves=[dict(where=dict(zone="a", tier="x"))])
            started.write(b"\n")
            wait_until(lambda: self.node.rest.metric("confman_outcomes_total") > before, SECONDS,
                       "the program has reported")
        self.owner.post(rollout + ":next", {})
        await_counts(self.owner, rollout, (300, 0, 500), "new", "control", "past")


@confman_only
@pytest.mark.cluster
def test_outcomes_survive_repeats_a_new_leader_and_a_restart() -> None:
    with Cluster(3, "confman", args=(*QUICK, "--bcrypt-cost", "4")) as cluster:
        leader, (second, third) = cluster.leader(), cluster.followers()
        team = Team(enable_auth(leader), "shop")
        team.rest["owner"].post("projects/shop/metrics", METRIC)
        rollout = start_flag_rollout(team.rest["owner"], "shop.cart", "dev")
        for m in second, third:
            wait_until(lambda m=m: m.rest.ask("GET", rollout, user="shop-viewer:pw").status == 200,
                       SECONDS, "the follower has the rollout")
        apps = {m: m.rest.using(token=team.tokens["dev"]) for m in (leader, second, third)}
        process = Reporter(apps[second])
        watch = await_watch(process)
        await_watch(Reporter(apps[third]))

        def send(member, report):
            def answered():
                answer = apps[member].expect((200, 503), "POST", "outcomes", report)
                return answer.status == 200 and answer.json
            return wait_until(answered, SECONDS, "the report is answered")["accepted"]

        def await_all(total):
            for m in cluster.running():
                await_counts(m.rest.using(user="shop-viewer:pw"), rollout, (total, total))

        first = process.report(watch, new=cells(1), control=cells(1))
        assert send(second, first) == 128
        await_all(64)
        assert [send(m, first) for m in (second, leader, third)] == [0, 0, 0]

        # The frozen leader cannot store this report, so only the followers have it.
        unstored = process.report(watch, new=cells(2), control=cells(2))
        leader.pause()
        assert send(second, unstored) == 256
        leader.kill()
        await_all(192)
        assert send(third, unstored) == 0

        third.kill()
        wait_until(lambda: not second.rest.metric("etcd_server_has_leader"), SECONDS, "no leader")
        last = process.report(watch, new=cells(4), control=cells(4))
        apps[second].expect(503, "POST", "outcomes", last)
        second.kill()
        for m in apps:
            m.start()
        for m in apps:
            m.wait_ready()
        assert send(third, last) == 512
        await_all(448)
