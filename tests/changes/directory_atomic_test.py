"""An `apply` is one revision, whatever happens to the command line or beside it."""
import base64
import json
import os
import pathlib
import random
import subprocess
import threading
import time

import pytest
import yaml

from lib.directories import FLAG, PARTLY_APPLIED, POLICY, DirectoryTest, Tripwire, numbered
from lib.node import confman_bin

CHANGED_MEANWHILE = 4


class AtomicTest(DirectoryTest):
    def revision(self) -> int:
        return self.node.rest.get("status")["revision"]

    def define(self, number: int, configs: int = 300) -> None:
        """Writes a directory in which every object depends on the number."""
        self.write(
            owns={kind: ["*"] for kind in ("configs", "roles", "members", "user_quotas")},
            configs={**numbered(configs, number), "only%d" % number: 1},
            flags={"f": dict(FLAG, metadata={"round": number})},
            schemas={"app/": {"const": number}}, guards={"g/": {"max_value_bytes": 100 + number}},
            policies={"p": POLICY + "# %d\n" % number},
            projects={"shop": {"environments": ["prod"], "services": ["s%d" % number]}},
            members={"shop/own": "owner", "shop/u%d" % (number % 3): "developer"},
            roles={"r%d-%d" % (number, i): {} for i in range(5)},
            user_quotas={"q%d" % number: {"rate": 1000 + number}})

    def add_users(self) -> None:
        for user in "own", "u0", "u1", "u2":
            self.node.rest.put("users/" + user, {"roles": []})

    def differing(self) -> set[str]:
        done = self.node.cli.run("plan", str(self.dir), "--json")
        self.assertIn(done.returncode, (0, 4), done.stderr)
        return {change["kind"] for change in json.loads(done.stdout)["changes"]}


class OneRevision(AtomicTest):
    def test_all_kinds_of_key_and_the_record(self):
        self.add_users()
        for number, configs in (1, 3), (2, 300), (3, 3):
            self.define(number, configs)
            before = self.revision()
            self.cli("apply", "tree")
            # The record changes again once the deleted roles, members and quotas are gone.
            self.assertEqual(self.revision(), before + (1 if number == 1 else 2))
            self.assertEqual(self.differing(), set())
            for key in ("config/prod/app/k000", "flag/prod/f", "schema/app/", "guard/g/",
                        "policy/p", "project/shop"):
                stored = self.node.rest.post("/v3/kv/range", {
                    "key": base64.b64encode(b"confman/" + key.encode()).decode()})["kvs"][0]
                self.assertEqual(int(stored["mod_revision"]), before + 1)

    def test_an_invalid_role_keeps_the_keys_unchanged(self):
        self.write(configs={"a": 1},
                   roles={"root": {"permissions": [{"right": "read", "key": ""}]}})
        self.assertIn("line 5, column 3: role root", self.refused("apply", "tree", status=2))

    def test_a_deleted_policy_keeps_its_restrictions(self):
        self.write(owns={"policies": ["*"]}, policies={"p": POLICY.replace("read", "deny")})
        self.cli("apply", "tree")
        self.write(owns={"policies": ["*"]})
        self.cli("apply", "tree")
        self.assertIn("deny", self.cli("get", "confman/vault/deleted-policy/p"))

    def test_one_changed_value_logs_one_value(self):
        self.write(owns={"configs": ["prod/*"]}, configs=numbered(2000))
        self.cli("apply", "tree")
        self.write(owns={"configs": ["prod/*"]}, configs={**numbered(2000), "app/k007": 2})
        logged, before = self.node.rest.metric("confman_log_bytes_total"), self.revision()
        for _ in range(2):
            self.cli("apply", "tree")
        self.assertEqual(self.revision(), before + 1)
        self.assertLess(self.node.rest.metric("confman_log_bytes_total") - logged, 2000)

    def test_past_the_limit(self):
        self.write("confman.json", json.dumps(dict(environment="prod", configs=numbered(25001))))
        before = self.revision()
        self.assertIn("--parts", self.attempt("apply", "tree", status=1).stderr)
        self.assertEqual(self.revision(), before)
        self.cli("apply", "tree", "--parts")
        self.plan(status=0)

    def test_the_api_without_the_command_line(self):
        body = {"name": "d", "owns": {"configs": ["prod/*"]},
                "objects": {"configs": {"prod/a": 1}, "roles": {"r": {}}}}
        answer = self.node.rest.post("apply", body)
        self.assertEqual((answer["applied"], answer["plan"]["added"]), (True, 2))
        state = self.node.rest.get("state?kinds=configs,roles")
        self.assertEqual(state["revision"], answer["revision"])
        self.assertEqual(state["objects"], body["objects"])
        for wrong in ([], {"object": {}}, {"objects": {"config": {}}}, {"owns": {"configs": [1]}},
                      {"objects": {"configs": {"a": 1}}}, {"name": "a\n"}):
            self.node.rest.expect(400, "POST", "apply", wrong)


class Interference(AtomicTest):
    def apply(self, action, status: int, **more) -> str:
        with Tripwire(self.node.port, b'"prod/app/k000"', action, **more) as wire:
            return self.attempt("apply", "tree", "--endpoint", wire.endpoint, status=status).stderr

    def test_a_write_after_the_plan_is_not_overwritten(self):
        self.write(configs=numbered(300))
        errors = self.apply(lambda: self.set("app/k290", 7), CHANGED_MEANWHILE)
        self.assertIn("somebody else", errors)
        self.assertEqual(self.configs(), {"app/k290": 7})

    def test_what_others_add_meanwhile_is_no_conflict(self):
        self.write(owns={"configs": ["prod/*"]}, configs=numbered(300))
        self.apply(lambda: self.set("theirs", 7), 0)
        self.assertEqual(self.configs(), {**numbered(300), "theirs": 7})

    def test_a_lost_response(self):
        self.write(configs=numbered(300))
        self.assertIn("outcome is unknown", self.apply(lambda: None, PARTLY_APPLIED,
                                                       loses_response=True))
        self.cli("apply", "tree")
        self.assertEqual(self.configs(), numbered(300))

    def test_steps_that_remain_are_named(self):
        """The new project's key cannot be a member, which shows only once the project exists."""
        self.node.rest.put("projects/pay", {"environments": ["prod"]})
        self.node.rest.post("projects/pay/keys", {"role": "ci", "name": "k"})
        self.write(configs={"a": 1}, projects={"shop": {"environments": ["prod"]}},
                   members={"shop/service:pay--k": "owner"}, roles={"r": {}})
        errors = self.attempt("apply", "tree", status=PARTLY_APPLIED).stderr
        self.assertIn("remains: member", errors)
        self.assertEqual(self.configs(), {"a": 1})

    def test_an_export_is_one_revision(self):
        self.write(configs=numbered(5000))
        self.cli("apply", "tree")
        done = threading.Event()

        def write() -> None:
            rest, value = self.node.rest.using(), 1
            while not done.is_set():
                value += 1
                rest.post("txn?environment=prod", [{"key": key, "value": value}
                                                   for key in ("app/k000", "app/k999")])

        writer = threading.Thread(target=write)
        writer.start()
        try:
            for i in range(3):
                self.cli("export", "--dir", "out%d" % i)
                text = pathlib.Path(self.root, "out%d/configs/prod.yaml" % i).read_text()
                configs = yaml.load(text, yaml.CSafeLoader)["configs"]
                self.assertEqual(configs["app/k000"], configs["app/k999"])
        finally:
            done.set()
            writer.join()


class Killed(AtomicTest):
    def kill(self, rounds: int) -> None:
        keys = {"configs", "flags", "schemas", "guards", "policies", "projects"}
        seed = int(os.environ.get("SEED", random.randrange(1 << 32)))
        chance, outcomes = random.Random(seed), []
        self.add_users()
        self.define(0, 2000)
        began = time.monotonic()
        self.cli("apply", "tree")
        duration = time.monotonic() - began
        for number in range(1, rounds + 1):
            self.define(number, 2000)
            with subprocess.Popen([confman_bin(), "apply", self.dir, "--endpoint",
                                   self.node.endpoint], stdout=subprocess.DEVNULL) as process:
                time.sleep(chance.uniform(0, 1.5 * duration))
                process.kill()
            left = self.differing()
            self.assertIn(left & keys, (keys, set()), "SEED=%d" % seed)
            outcomes.append("nothing" if left & keys else "steps remain" if left else "all")
            # The killed command's change may be committed between this one's two requests.
            if self.node.cli.run("apply", str(self.dir)).returncode == CHANGED_MEANWHILE:
                self.cli("apply", "tree")
            self.assertEqual(self.plan("--prune", status=0)["changes"], [], "SEED=%d" % seed)
        print({outcome: outcomes.count(outcome) for outcome in set(outcomes)})

    def test_a_signal_while_the_server_does_not_answer(self):
        self.write(configs={"a": 1})
        sent, ended = threading.Event(), threading.Event()

        def hold() -> None:
            sent.set()
            ended.wait(60)

        with Tripwire(self.node.port, b'"prod/a"', hold) as wire, subprocess.Popen(
                [confman_bin(), "apply", self.dir, "--endpoint", wire.endpoint],
                stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
            self.assertTrue(sent.wait(60))
            process.terminate()
            errors = process.communicate()[1]
            ended.set()
        self.assertEqual(process.returncode, PARTLY_APPLIED)
        self.assertIn("outcome is unknown", errors)

    def test_a_few_times(self):
        self.kill(3)

    @pytest.mark.soak
    def test_fifty_times(self):
        self.kill(50)
