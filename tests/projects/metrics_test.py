"""Owners define their project's metrics, and members and keys read them."""
import json
import pathlib
from typing import Any

from lib.http_client import b64
from lib.node import wait_until
from lib.projects import ProjectTest, Team

RATE = dict(name="failed", kind="rate", margin=0.005)
STORED = dict(RATE, better="lower", always=False)


class MetricsTest(ProjectTest):
    is_audited = True

    def setUp(self) -> None:
        self.team = Team(self.root, "p%d" % len(self.root.get("projects")["projects"]))
        self.owner, self.path = self.team.rest["owner"], self.team.path + "/metrics"
        self.cli = self.node.cli.using(self.team.tokens["owner"],
                                       env=dict(CONFMAN_PROJECT=self.team.name))

    def listed(self) -> list[dict[str, Any]]:
        return self.team.rest["viewer"].get(self.path)["metrics"]

    def test_only_owners_write_and_only_members_and_keys_read(self) -> None:
        self.assertEqual(self.owner.post(self.path, RATE), STORED)
        stranger = self.shop.rest["owner"]
        for client in self.team.rest["approver"], self.team.rest["ci"], stranger:
            for method, query, body in ("POST", "", RATE), ("DELETE", "?metric=failed", None):
                self.assertIn("only an owner", self.refused(403, "permission_denied", client,
                                                            method, self.path + query, body))
        self.refused(403, "permission_denied", stranger, "GET", self.path)
        for client in self.team.rest.values():
            self.assertEqual(client.get(self.path)["metrics"], [STORED])
        self.owner.delete(self.path + "?metric=failed")
        self.assertEqual(self.listed(), [])
        self.refused(404, "metric_not_found", self.owner, "DELETE", self.path + "?metric=failed")

    def test_bad_input_and_dry_runs_change_nothing(self) -> None:
        faults: list[dict] = [dict(name="a,b"), dict(kind="sum"), dict(margin=0), dict(limit=3),
                              dict(kind="share"), dict(always=["qa"]), dict(colour="red")]
        for wrong in faults:
            self.refused(400, "bad_request", self.owner, "POST", self.path, RATE | wrong)
        self.refused(400, "bad_request", self.owner, "DELETE", self.path)
        for status, words, hint in ((2, "--rate", "--margin 0.5%"), (2, "--margin 1%", "--rate"),
                                    (2, "--mean --margin 5%", "no percentage"),
                                    (2, "--rate --margin 0.5", "the % sign"),
                                    (2, "--mean --margin nan", "a finite number"),
                                    (2, "--above 3ms --margin 1%", "--above takes a number"),
                                    (1, "--rate --margin 500%", "margin must be below 1 (100%)"),
                                    (0, "--rate --margin 5% --dry-run", "would set the metric")):
            done = self.cli.expect(status, "project", "metric", "set", "failed", *words.split())
            self.assertIn(hint, done.output)
        self.assertEqual(self.listed(), [])

    def test_the_command_line_keeps_always_until_it_is_told_otherwise(self) -> None:
        def set_metric(words: str) -> None:
            self.cli.must("project", "metric", "set", *words.split())
        set_metric("failed --rate --margin 0.5% --always-in prod,staging")
        set_metric("failed --rate --margin 0.7%")
        set_metric("basket --mean --margin 2.5 --higher-is-better --always")
        set_metric("slow --above 300 --margin 2% --always")
        set_metric("slow --above 250 --margin 2% --no-always")
        self.assertEqual(self.listed()[1], dict(STORED, margin=0.007, always=["prod", "staging"]))
        self.assertEqual(self.cli.must("project", "metric", "list").splitlines(), [
            "basket\tmean\thigher\t2.5\teverywhere", "failed\trate\tlower\t0.7%\tprod staging",
            "slow\tshare above 250\tlower\t2%\t-"])
        self.cli.must("project", "metric", "remove", "slow")
        for words in ("project metric remove", "flag set f --rollout --watch"):
            self.assertEqual(self.cli.must("__complete", *words.split(), "").split()[:2],
                             ["basket", "failed"])

    def test_omitted_fields_keep_their_values(self) -> None:
        def change(words: str, status: int = 0) -> dict[str, Any]:
            self.cli.expect(status, "project", "metric", "set", "m", *words.split())
            return self.listed()[0]
        m = change("--mean --margin 2 --higher-is-better --always")
        self.assertEqual(change("--mean --margin 5"), m := m | dict(margin=5, better="higher"))
        self.assertEqual(change("--no-always"), m := m | dict(always=False))
        self.assertEqual(change("--margin 4%", 2), m)
        self.assertEqual(change("--rate", 1), m)
        self.assertEqual(change("--above 3 --margin 1% --lower-is-better"),
                         m := m | dict(kind="share", limit=3, margin=0.01, better="lower"))
        self.assertEqual(change("--margin 0.5", 2), m)
        self.assertEqual(change("--margin 4%"), m := m | dict(margin=0.04))
        self.assertEqual(change("--above 7"), m | dict(limit=7))
        self.assertEqual(self.owner.post(self.path, dict(RATE, name="m")), dict(STORED, name="m"))
        self.refused(400, "bad_request", self.owner, "POST", self.path, dict(name="n", margin=0.1))

    def test_the_limits(self) -> None:
        for i in range(50):
            self.owner.post(self.path, dict(RATE, name=f"m{i}", always=i < 4))
        self.refused(409, "metrics_too_many", self.owner, "POST", self.path, RATE)
        self.assertIn("at most 4", self.refused(409, "metrics_too_many", self.owner, "POST",
                                                self.path, dict(RATE, name="m4", always=True)))
        self.owner.post(self.path, dict(RATE, name="m3", always=["prod"]))

    def test_changes_are_in_the_timeline_and_the_audit_log(self) -> None:
        self.owner.post(self.path, RATE)
        self.owner.post(self.path, dict(RATE, margin=0.01))
        self.owner.delete(self.path + "?metric=failed")
        query = f"timeline?project={self.team.name}&kind=metric"
        items = self.team.rest["viewer"].get(query)["items"]
        self.assertEqual([(c["name"], c["action"]) for item in items for c in item["changes"]],
                         [("failed", action) for action in ("deleted", "changed", "created")])
        self.assertEqual(self.shop.rest["owner"].ask("GET", query).json.get("items", []), [])

        def audited() -> list[str]:
            lines = pathlib.Path(self.node.folder, "audit.log").read_text().split("\n")[:-1]
            return [r["action"] for r in map(json.loads, lines)
                    if r.get("project") == self.team.name and r["action"].startswith("metric.")]
        wait_until(lambda: len(audited()) == 3, 20, "three audit records")
        self.assertEqual(audited(), ["metric.set", "metric.set", "metric.delete"])

    def test_a_malformed_record_is_left_out_and_all_go_with_the_project(self) -> None:
        self.owner.post(self.path, RATE)
        key = f"confman/metric/{self.team.name}/broken"
        self.root.post("/v3/kv/put", dict(key=b64(key), value=b64("[1")))
        self.assertEqual(self.listed(), [STORED])
        for found in self.root.get(self.team.path)["keys"]:
            self.root.delete(self.team.path + "/keys?key=" + found["name"])
        self.root.delete(self.team.path)
        self.root.put(self.team.path, dict(environments=["dev"]))
        self.assertEqual(self.root.get(self.path)["metrics"], [])
