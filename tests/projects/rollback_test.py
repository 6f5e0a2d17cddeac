"""`confman project rollback`, from the history and from backups, as a project's roles."""
import base64
import json
import os
import pathlib
import pty
import re
import subprocess
import time
from unittest import mock

import hvac

from compat import stored
from lib import backups
from lib.events import Events
from lib.node import Node, confman_bin, free_port, wait_until
from lib.projects import FLAG, ProjectTest, Team, enable_auth
from lib.release import RELEASES
from lib.s3 import BUCKET, S3
from lib.seal import sealed_node


def b64(text):
    return base64.b64encode(text.encode()).decode()


class Case(ProjectTest):
    """Each test has a project of its own, whose prod is reviewed only if the test says so."""
    count = 0

    @classmethod
    def setUpClass(cls):
        cls.args += ("--vault-listen", "127.0.0.1:%d" % free_port())
        super().setUpClass()

    def begin(self, review=()):
        Case.count += 1
        self.name = "team%d" % Case.count
        self.team = Team(self.root, self.name, review=list(review))
        self.owner = self.team.rest["owner"]

    def setUp(self):
        self.begin()

    def run_as(self, role, status, *words):
        return self.node.cli.expect(status, *words, token=self.team.tokens[role],
                                    env=dict(CONFMAN_PROJECT=self.name))

    def roll_back(self, *words, role="owner", status=0):
        return self.run_as(role, status, "project", "rollback", *words)

    def config(self, name, value, environment="dev"):
        return dict(key=f"{self.name}/{name}", value=value, environment=environment)

    def write(self, *changes):
        return self.owner.post("txn", list(changes))["revision"]

    def value(self, name, environment="dev"):
        path = f"config/{self.name}/{name}?environment={environment}"
        return self.owner.expect((200, 404), "GET", path).json.get("value")

    def secret(self, path, **data):
        return dict(kind="secret", namespace=self.name, path=path, data=data)

    def fields(self, path):
        """Reads a secret with Vault's client."""
        client = hvac.Client(url=self.node.vault_api.url, token=self.team.tokens["owner"])
        return client.secrets.kv.v2.read_secret_version(path, mount_point=self.name)["data"]["data"]

    def revision(self):
        return self.root.post("txn", [])["revision"]

    def moment(self):
        """Returns a time after all writes so far, and before any later one."""
        now = time.time_ns() // 10**6
        wait_until(lambda: time.time_ns() // 10**6 > now + 1, 5, "the clock advances")
        return "%s.%03dZ" % (time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now // 1000)),
                             now % 1000)

    def save(self, *options):
        path = os.path.join(self.node.folder, self.name + ".snap")
        self.node.cli.must("snapshot", "save", path, *options, user="root:pw")
        return path


class HistoryTest(Case):
    def test_everything_of_the_project_is_one_revision(self):
        flag, segment = self.name + ".cart", self.name + ".staff"
        schema = dict(kind="schema", key=self.name + "/pool")
        self.write(self.config("pool", 80), self.config("pool", 90, "prod"),
                   self.config("gone", "x", "default"), dict(schema, value=dict(maximum=100)),
                   dict(kind="flag", key=flag, environment="dev", value=dict(percentage=10)),
                   dict(kind="segment", op="set", key=segment, environment="dev",
                        value=dict(condition={"in": [{"var": "targetingKey"}, ["ann"]]})))
        then = self.moment()
        self.write(self.config("pool", 5), self.config("pool", 6, "prod"), self.config("new", 1),
                   dict(op="delete", key=self.name + "/gone", environment="default"),
                   dict(schema, value=dict(maximum=10)),
                   dict(kind="flag", key=flag, environment="dev", value=dict(percentage=50)),
                   dict(op="delete", kind="segment", key=segment, environment="dev"))
        self.root.set_config(self.name + "-eu/pool", 1, "dev")
        before = self.revision()
        preview = self.roll_back(then, "--dry-run").stdout
        self.assertIn("would be changed: 7", preview)
        self.assertEqual(self.revision(), before)
        done = json.loads(self.roll_back(then, "--json").stdout)
        self.assertEqual((done["changed"], done["revision"]), (7, before + 1))
        self.assertEqual([self.value("pool"), self.value("pool", "prod"), self.value("gone"),
                          self.value("new")], [80, 90, "x", None])
        self.assertEqual(self.root.get(f"config/{self.name}-eu/pool?environment=dev")["value"], 1)
        read = backups.etcdctl("--endpoints", self.node.endpoint, "--user",
                               self.team.user("viewer") + ":pw", "get", "--print-value-only",
                               f"confman/config/prod/{self.name}/pool")
        self.assertEqual(read, b"90\n")
        self.assertIn("changed: 0", self.roll_back(then).stdout)

    def test_a_flag_that_was_switched_off_stays_off(self):
        flag = dict(kind="flag", key=self.name + ".cart", environment="dev")
        then = self.write(dict(flag, value=FLAG), self.config("pool", 1))
        self.write(dict(flag, op="switch_off"))
        self.write(self.config("pool", 2))
        for source in (then,), ("--from", self.save(), then):
            self.assertIn("stays switched off", self.roll_back(*source).stderr)
            served = self.team.rest["dev"].post(f"/ofrep/v1/evaluate/flags/{flag['key']}",
                                                dict(context=dict(targetingKey="ann")))
            self.assertEqual((served["value"], self.value("pool")), (False, 1))

    def test_one_environment_obeys_the_present_schema(self):
        then = self.write(self.config("pool", 80), self.config("pool", 8, "prod"))
        self.write(self.config("pool", 5), self.config("pool", 6, "prod"),
                   dict(kind="schema", key=self.name + "/pool", value=dict(maximum=10)))
        self.assertIn("schema", self.roll_back(then, "-e", "dev", status=1).stderr)
        self.roll_back(then, "-e", "prod", role="developer")
        self.assertEqual([self.value("pool"), self.value("pool", "prod")], [5, 8])
        refusal = self.roll_back(then, role="approver", status=1).stderr
        self.assertRegex(refusal, f"{self.name}/pool.*needs an owner")
        self.assertEqual(self.value("pool"), 5)
        self.assertIn("has no environment", self.roll_back(then, "-e", "qa", status=1).stderr)

    def test_a_reviewed_environment_needs_a_draft(self):
        self.begin(review=["prod"])
        self.team.publish(self.config("pool", 1, "prod"), self.config("pool", 1))
        then = self.revision()
        self.team.publish(self.config("pool", 2, "prod"), self.config("pool", 2))
        for role in "owner", "developer":
            self.assertIn("--draft", self.roll_back(then, role=role, status=1).stderr)
        self.assertEqual(self.value("pool"), 2)
        self.assertIn("the draft of a rollback",
                      self.roll_back(then, "--draft", "--secrets", status=1).stderr)
        draft = json.loads(self.roll_back(then, "--draft", "--json", role="developer").stdout)
        for verb in "approve", "publish":
            self.run_as("approver", 0, "draft", verb, draft["id"])
        self.assertEqual([self.value("pool"), self.value("pool", "prod")], [1, 1])

    def test_it_can_roll_out(self):
        then = self.write(self.config("pool", 1))
        self.write(self.config("pool", 2))
        client = Events(self.node.port, "/v1/subscribe?prefix=",
                        {"Authorization": "Bearer " + self.team.tokens["dev"],
                         "X-Confman-Client": "web; instance=1"})
        self.addCleanup(client.close)
        self.assertEqual(client.answer.status, 200)
        while client.next().get("event") != "subscribed":
            pass
        rollout = json.loads(self.roll_back(then, "--rollout", "--json").stdout)
        self.assertEqual([x["key"] for x in rollout["changes"]], [self.name + "/pool"])
        self.run_as("owner", 0, "rollout", "abort", rollout["id"])

    def test_outsiders_and_viewers_change_nothing(self):
        then = self.write(self.config("pool", 1))
        self.write(self.config("pool", 2))
        self.assertIn(f"{self.name}/pool", self.roll_back(then, role="viewer", status=1).stderr)
        self.assertIn("may not read", self.roll_back(then, role="dev", status=1).stderr)
        for name in self.name, "none":
            self.refused(404, "project_not_found", self.shop.rest["owner"], "POST", "rollback",
                         dict(project=name, revision=then))
        self.assertEqual(self.value("pool"), 2)

    def test_a_point_before_the_project_is_refused(self):
        before = self.revision()
        self.begin()
        empty = self.moment(), self.revision()
        self.write(self.config("pool", 1))
        for point in "1h", before:
            self.assertRegex(self.roll_back(point, status=1).stderr,
                             rf"did not exist yet .* created at 2\S+Z, at revision {before + 1}")
        self.assertEqual(self.value("pool"), 1)
        for point in empty:
            self.assertIn("would be changed: 1", self.roll_back(point, "--dry-run").stdout)

    def test_a_printed_time_is_accepted_in_its_zone(self):
        self.write(self.config("pool", 1))
        second = int(time.time())
        wait_until(lambda: time.time() > second + 1.01, 5, "the next second begins")
        self.write(self.config("pool", 2))
        cli = self.node.cli.using(token=self.team.tokens["owner"])
        env = dict(CONFMAN_PROJECT=self.name, TZ="XST-9")
        printed = re.search(r"\d{4}-\S+ \S+", cli.must("timeline", env=env))[0]
        for words in (("project", "rollback", printed), ("project", "rollback", printed + " XST"),
                      ("rollback", printed, "pool", "-e", "dev")):
            self.assertIn("would be changed: 1", cli.must(*words, "--dry-run", env=env))
        self.assertIn("the argument must be a time",
                      cli.expect(1, "project", "rollback", printed + " YST", env=env).stderr)

    def test_a_truncated_preview_counts_each_environment(self):
        then = self.write(self.config("pool", 1, "prod"))
        self.owner.post(f"import?format=json&environment=dev&prefix={self.name}/",
                        {f"k{i}": 1 for i in range(1100)})
        self.write(self.config("pool", 2, "prod"),
                   dict(kind="flag", key=self.name + ".cart", environment="dev", value=FLAG))
        for words, advice in ((["--dry-run"], "with --draft"),
                              (["--dry-run", "--draft"], "with --draft"),
                              (["--draft"], "all changes: confman draft show")):
            shown = self.roll_back(then, "--confirm", *words).stdout
            self.assertIn("in dev: 0 added, 0 changed, 1101 deleted\n"
                          "in prod: 0 added, 1 changed, 0 deleted\n", shown)
            self.assertIn(advice, shown)

    def test_bad_requests(self):
        for more in (dict(), dict(revision=1, prefix=""), dict(version=1), dict(time=1, kind="x"),
                     dict(revision=1, backup={}), dict(revision=1, secrets="yes")):
            self.owner.expect(400, "POST", "rollback", dict(more, project=self.name))
        self.owner.expect(400, "POST", "rollback", dict(revision=1, key="k", secrets=True))
        for words in (), (self.name,), (self.name, "v3"), ("1h", "--seal-key", "k"):
            self.roll_back(*words, status=2)

    def test_a_terminal_shows_the_changes_and_asks(self):
        then = self.write(self.config("pool", 1))
        self.write(self.config("pool", 2))
        for answer, value in (b"n\n", 2), (b"y\n", 1):
            ours, theirs = pty.openpty()
            os.write(ours, answer)
            subprocess.run([confman_bin(), "project", "rollback", self.name, str(then),
                            "--endpoint", self.node.endpoint, "--token", self.team.tokens["owner"]],
                           stdin=theirs, stdout=theirs, stderr=theirs, timeout=60, check=False)
            seen = os.read(ours, 65536).decode()
            os.close(ours)
            os.close(theirs)
            self.assertRegex(seen, r"(?s)2 → 1.*0 added, 1 changed, 0 deleted\. Continue")
            self.assertEqual(self.value("pool"), value)

    def test_each_item_of_a_large_change_can_name_its_environment(self):
        changes = [self.config(f"k{i}", 1) for i in range(200)]
        unnamed = dict(key=self.name + "/pool", value=1)
        self.refused(400, "environment_missing", self.owner, "POST", "txn", [*changes, unnamed])
        self.owner.post("drafts", dict(title="Many", changes=changes))
        self.owner.post("txn?as=draft", changes)
        self.assertEqual(self.owner.post("txn", changes)["added"], 200)

    def test_a_large_project_is_one_revision(self):
        def load(value):
            for environment in "dev", "prod":
                self.owner.post(f"import?format=json&environment={environment}&prefix={self.name}/",
                                {"k%d" % i: value * 2000 for i in range(700)})
        load("a")
        schema = dict(kind="schema", key=self.name + "/")
        self.write(self.secret("dev/db", password="old"), dict(schema, value=dict(pattern="a|b")))
        then, backup = self.moment(), self.save()
        for source in (then,), ("--from", backup):
            load("b")
            before = self.write(self.secret("dev/db", password="new"),
                                dict(schema, value=dict(pattern="b")))
            done = json.loads(self.roll_back(*source, "--secrets", "--json").stdout)
            self.assertEqual((done["changed"], done["revision"]), (1402, before + 1))
            self.assertEqual((self.value("k699", "prod"), self.fields("dev/db")),
                             ("a" * 2000, dict(password="old")))


class SecretsTest(Case):
    def test_secrets_come_only_on_request_and_in_the_same_revision(self):
        url = "${secret:%s/@env/db#%%s}" % self.name
        revision = self.write(self.secret("dev/db", password="old"), self.secret("dev/same", a="1"),
                              self.secret("dev/gone", a="1"), self.config("url", url % "password"))
        then = self.moment()
        for target in then, revision:
            self.write(self.secret("dev/db", token="new"), self.secret("dev/new", a="1"),
                       dict(op="delete", kind="secret", namespace=self.name, path="dev/gone"),
                       self.config("url", url % "token"))
            self.assertIn("has no field", self.roll_back(target, status=1).stderr)
            before = self.revision()
            preview = self.roll_back(target, "--secrets", "--dry-run", "--json").stdout
            done = self.owner.post("rollback?if_plan=" + json.loads(preview)["plan"], dict(
                project=self.name, secrets=True,
                **{"time" if target == then else "revision": target}))
            self.assertEqual((done["changed"], done["removed"], done["revision"]),
                             (4, 1, before + 1))
            self.assertNotRegex(preview + json.dumps(done), '"old"|"new"')
            self.assertEqual([self.fields("dev/db"), self.fields("dev/gone")],
                             [dict(password="old"), dict(a="1")])
            self.assertRaises(hvac.exceptions.InvalidPath, self.fields, "dev/new")
            self.assertIn("changed: 0", self.roll_back(target, "--secrets").stdout)

    def test_destroyed_and_dropped_versions_are_named(self):
        self.write(self.secret("dev/leaked", a="old"), self.secret("dev/busy", a="old"))
        then, backup = self.moment(), self.save()
        self.run_as("owner", 0, "secret", "configure", "dev/busy", "max_versions=1")
        self.write(self.secret("dev/leaked", a="new"), self.secret("dev/busy", a="new"))
        self.run_as("owner", 0, "secret", "destroy", "dev/leaked", "--versions", "1")
        told = self.roll_back(then, "--secrets").stderr
        self.assertRegex(told, r"dev/busy stays .* no longer kept\n.*dev/leaked .* destroyed")
        told = self.roll_back("--from", backup, "--secrets").stderr
        self.assertRegex(told, "dev/leaked .* destroyed")
        self.assertEqual([self.fields("dev/leaked"), self.fields("dev/busy")],
                         [dict(a="new"), dict(a="old")])

    def test_a_destroyed_version_stays_away_after_its_record_has_dropped_it(self):
        self.write(self.secret("dev/leaked", a="old"))
        backup = self.save()
        self.run_as("owner", 0, "secret", "destroy", "dev/leaked", "--versions", "1")
        self.run_as("owner", 0, "secret", "configure", "dev/leaked", "max_versions=1")
        self.write(self.secret("dev/leaked", a="new"))
        self.assertIn("is destroyed", self.roll_back("--from", backup, "--secrets").stderr)
        self.root.post("/v3/kv/compaction", dict(revision=self.revision(), physical=True))
        self.assertIn("destroyed", self.roll_back("--from", backup, "--secrets").stderr)
        self.assertEqual(self.fields("dev/leaked"), dict(a="new"))

    def test_a_secret_that_was_created_again_is_not_taken_for_a_new_one(self):
        self.write(self.secret("dev/db", a="old"))
        then = self.moment()
        self.run_as("owner", 0, "secret", "remove", "dev/db")
        self.write(self.secret("dev/db", a="new"))
        self.assertIn("no longer kept", self.roll_back(then, "--secrets").stderr)
        self.assertEqual(self.fields("dev/db"), dict(a="new"))

    def test_an_expired_secret_stays_expired(self):
        self.run_as("owner", 0, "secret", "configure", "dev/token", "delete_after_s=1")
        then = self.write(self.secret("dev/token", a="1"))
        path = f"secrets/dev/token?namespace={self.name}"
        wait_until(lambda: self.owner.ask("GET", path).status == 404, 10, "it expires")
        self.assertIn("has expired", self.roll_back(then, "--secrets").stderr)
        self.owner.expect(404, "GET", path)

    def test_the_way_through_a_review(self):
        self.begin(review=["prod"])
        self.write(self.secret("prod/db", password="first"))
        self.write(self.secret("prod/db", password="old"), self.secret("prod/api", a="old"))
        url = "${secret:%s/@env/db#password}" % self.name
        self.team.publish(self.config("url", url, "prod"))
        then = self.revision()
        self.team.publish(self.config("url", "none", "prod"))
        self.write(dict(op="delete", kind="secret", namespace=self.name, path="prod/db"),
                   self.secret("prod/api", a="new"))
        told = self.roll_back(then, "--dry-run", "--secrets", status=1).stderr
        self.assertRegex(told, r"(?s)prod/\S+/url\n.*secret \S+/prod/api.*in place of --secrets")
        told = self.roll_back(then, "--draft", status=1).stderr
        self.assertIn("confman secret rollback db 2 -e prod", told)
        self.run_as("owner", 0, "secret", "rollback", "db", "2", "-e", "prod")
        self.assertEqual(self.fields("prod/db"), dict(password="old"))
        draft = json.loads(self.roll_back(then, "--draft", "--json").stdout)
        for verb in "approve", "publish":
            self.run_as("approver", 0, "draft", verb, draft["id"])
        self.roll_back(then, "--secrets")
        self.assertEqual(self.fields("prod/api"), dict(a="old"))

    def test_a_secret_out_of_reach_refuses_everything(self):
        self.begin(review=["prod"])
        then = self.write(self.secret("dev/db", a="old"), self.config("pool", 1))
        self.write(self.secret("dev/db", a="new"), self.config("pool", 2))
        refusal = self.roll_back(then, "--secrets", role="developer", status=1).stderr
        self.assertIn("may not read all secrets", refusal)
        self.node.vault_api.using(token=self.root.login("root")).post(
            "sys/policy/approver@" + self.name,
            dict(policy='path "%s/data/dev/db" { capabilities = ["deny"] }' % self.name))
        self.roll_back(then, "--secrets", role="approver", status=1)
        self.assertEqual((self.value("pool"), self.fields("dev/db")), (2, dict(a="new")))
        self.roll_back(then, "--secrets", "-e", "dev", role="developer")
        self.assertEqual((self.value("pool"), self.fields("dev/db")), (1, dict(a="old")))


class BackupTest(Case):
    args = ("--history-keep", "1")

    def test_a_backup_outlives_the_history_and_the_keys(self):
        self.write(self.config("pool", 1), self.secret("dev/db", a="first"))
        then = self.moment()
        self.write(self.config("pool", 2), self.secret("dev/db", a="second"))
        backup = self.save()
        self.write(self.config("pool", 3), self.config("new", 1))
        self.run_as("owner", 0, "secret", "remove", "dev/db")
        self.root.post("/v3/kv/compaction", dict(revision=self.revision(), physical=True))
        self.assertIn("--from", self.roll_back(then, status=1).stderr)
        self.root.post(f"secrets?action=rotate&namespace={self.name}", {})
        self.root.post("seal/rotate", {})
        wait_until(lambda: (seal := self.root.get("seal"))["root_keys"] == 1 and
                   not seal["rewrap_waiting"], 30, "the old keys are gone")
        self.roll_back("--from", backup, "--secrets", role="approver")
        self.assertEqual((self.value("pool"), self.value("new"), self.fields("dev/db")),
                         (2, None, dict(a="second")))
        self.roll_back(then, "--from", backup, "--secrets")
        self.assertEqual((self.value("pool"), self.fields("dev/db")), (1, dict(a="first")))

    def test_force_restores_a_name_that_a_new_config_cannot_have(self):
        keys = [dict(key=f"confman/config/dev/{self.name}/a//b", type="number", value=b64("1"))]
        body = dict(project=self.name, backup=dict(keys=keys))
        self.owner.expect(400, "POST", "rollback", body)
        self.owner.post("rollback?force=true", body)
        self.assertEqual(self.value("a%2F%2Fb"), 1)

    def test_an_unfit_backup_changes_nothing(self):
        empty = self.save("--etcd")
        self.write(self.config("pool", 1))
        self.assertIn("nothing of this project", self.roll_back("--from", empty, status=1).stderr)
        self.assertIn("no-such-file", self.roll_back("--from", "no-such-file", status=1).stderr)
        self.assertEqual(self.value("pool"), 1)

    def test_a_forged_backup_passes_no_rule(self):
        self.begin(review=["prod"])
        self.write(dict(kind="schema", key=self.name + "/pool", value=dict(maximum=10)))
        schema = dict(key=f"confman/schema/{self.name}/pool", type="json",
                      value=b64('{"maximum":10}'))
        for status, key, kind, value in (
                (400, "confman/config/dev/shop/pool", "number", "1"),
                (400, "confman/guard/project:NAME", "json", "{}"),
                (400, "confman/secret/NAME/dev/db", "bytes", "x"),
                (400, "confman/config/dev/NAME/pool", "number", "many"),
                (400, "confman/flag/dev/NAME.cart", "json", "[]"),
                (400, "confman/flag/dev/NAME.cart", "number", '{"percentage":5}'),
                (422, "confman/config/dev/NAME/pool", "number", "11"),
                (409, "confman/config/prod/NAME/pool", "number", "1")):
            forged = dict(key=key.replace("NAME", self.name), type=kind, value=b64(value))
            before = self.revision()
            answer = self.owner.ask("POST", "rollback",
                                    dict(project=self.name, backup=dict(keys=[forged, schema])))
            self.assertEqual((answer.status, self.revision()), (status, before), answer)

    def restore_from(self, node, url, *options, stdin=""):
        """Expects a backup with a pool of 1, which cannot be read without the options."""
        words = ("project", "rollback", "shop", "--from", url)
        node.rest.set_config("shop/pool", 2, "dev")
        self.assertIn("encrypted", node.cli.expect(1, *words).stderr)
        node.cli.must(*words, *options, stdin=stdin)
        self.assertEqual(node.rest.get("config/shop/pool?environment=dev")["value"], 1)

    def test_backups_in_a_bucket(self):
        def upload(node):
            node.cli.must("project", "create", "shop")
            node.rest.set_config("shop/pool", 1, "dev")
            node.cli.must("snapshot", "upload")
        s3, url = self.enterContext(S3()), f"s3://{BUCKET}/"
        self.enterContext(mock.patch.dict(os.environ, s3.environment()))
        with sealed_node(args=("--backup-url", url + "key")) as node:
            upload(node)
            self.restore_from(node, url + "key", "--seal-key", node.key_file)
            settings = pathlib.Path(node.folder, "settings.yaml")
            settings.write_text(f"seal-key-file: {node.key_file}\n", encoding="utf-8")
            self.restore_from(node, url + "key", "--config-file", settings)
        with Node(args=("--backup-url", url + "shares")) as node:
            shares = node.rest.post("seal/init", dict(shares=2, threshold=2))["keys"]
            upload(node)
            self.restore_from(node, url + "shares", "--share-file", "-", stdin="\n".join(shares))
        with Node(args=("--backup-url", url + "plain", "--backup-unencrypted=true")) as node:
            upload(node)
            self.restore_from(node, url + "plain", "--backup-unencrypted")

    def test_a_backup_of_release_0_4(self):
        top = pathlib.Path(self.node.folder, "0.4")
        stored.unpack(RELEASES["0.4"], top)
        words = ("project", "rollback", "store", "--from", top / "alone" / "backup", "--secrets")
        Team(self.root, "store")
        self.assertIn("another seal key", self.node.cli.expect(1, *words, user="root:pw").stderr)
        node = sealed_node(args=("--bcrypt-cost", "4"))
        pathlib.Path(node.key_file).write_bytes((top / "seal.key").read_bytes())
        with node:
            team = Team(enable_auth(node), "store")
            node.cli.must(*words, token=team.tokens["owner"])
            self.assertEqual(team.rest["dev"].get("config/store/workers")["value"], 3)
            self.assertEqual(team.rest["dev"].get("secrets/dev/db?namespace=store")["data"],
                             dict(password="store"))
