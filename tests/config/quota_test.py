"""A quota's prefix covers the configs and flags of that name, in all environments."""
import json
import pathlib

import pytest

from lib.command import CommandTest
from lib.node import Node, wait_until
from lib.projects import FLAG
from lib.upgrade import started_old, upgrade


def used(node):
    return {quota["prefix"]: quota["keys"] for quota in node.rest.get("quotas")["quotas"]}


class QuotaTest(CommandTest):
    def test_configs_flags_and_plain_keys_count(self):
        rest = self.node.rest
        rest.put("environments/prod", {})
        rest.set_config("team/a", 1)
        for prefix in "team", "team/", "":
            rest.put("quotas/prefix/" + prefix, dict(max_keys=4 if prefix else 100))
        before = used(self.node)[""]
        rest.set_config("team/a", 1, "prod")
        rest.put("flags/team.f", FLAG)
        self.node.etcd.put("team/plain")
        self.assertEqual(used(self.node), {"team": 4, "team/": 3, "": before + 3})
        for dry_run in (), ("--dry-run",):
            self.assertIn("quota", self.attempt("config", "set", "team/b", "1", *dry_run,
                                                status=1).stderr)
        self.assertIsNotNone(self.node.etcd.refusal("Put", key=b"confman/config/prod/team/b"))
        rest.set_config("other/team/b", 1)
        rest.delete("config/team/a")
        rest.set_config("team/b", 1)

    def test_a_rate_covers_reads_and_writes(self):
        rest = self.node.rest
        rest.set_config("team/a", 1)
        rest.put("quotas/prefix/team/", dict(rate=1))
        for request in (("GET", "config/team/a"), ("GET", "config?prefix=team/"),
                        ("PUT", "config/team/a", dict(value=2))):
            wait_until(lambda r=request: rest.ask(*r).status == 429, 10, request)
        rest.set_config("other", 1)

    def test_a_plan_counts_all_its_changes(self):
        self.node.rest.put("quotas/prefix/team/", dict(max_keys=200))
        folder = pathlib.Path(self.node.folder, "d")
        folder.mkdir()
        (folder / "confman.yaml").write_text("owns: {}\n")
        configs = {"team/%d" % i: 1 for i in range(201)}
        (folder / "a.json").write_text(json.dumps(dict(environment="default", configs=configs)))
        self.assertIn("quota", self.attempt("plan", "d", status=1).stderr)


@pytest.mark.check
def test_an_older_quota_counts_from_the_upgrade_on():
    with started_old(Node()) as node:
        node.rest.put("quotas/prefix/team/", dict(max_keys=2))
        for name in "abcd":
            node.rest.set_config("team/" + name, 1)
        assert used(node) == {"team/": 0}
        upgrade(node)
        node.rest.delete("config/team/d")
        for end in node.kill, node.stop:     # The log is replayed, and then a checkpoint is read.
            end()
            node.start()
            assert used(node) == {"team/": 3}
            assert node.rest.ask("PUT", "config/team/e", dict(value=1)).status >= 400
            node.rest.set_config("team/a", 2)
