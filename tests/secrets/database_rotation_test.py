"""Passwords rotate in a real PostgreSQL, and the old one is retired only with proof."""
import contextlib
import json
import pathlib
import secrets
import shutil
import socket
import unittest

import pytest

from lib.cluster import TOKEN, Cluster
from lib.databases import ADMIN, ADMIN_PASSWORD, Postgres
from lib.events import Events
from lib.node import confman_only, free_port, wait_until
from lib.projects import Team, enable_auth
from lib.receivers import HttpReceiver
from lib.regions import Federation, eventually
from lib.seal import make_key, sealed_node


class Instance:
    """A subscriber that uses the secret db, and acknowledges only when it is told to."""

    def __init__(self, node, name, uses=("secret/db",), proves=True, prefix="app/"):
        self.rest = node.rest
        self.events = Events(node.port, "/v1/subscribe?client=shop&instance=" + name,
                             {"X-Confman-Acks": "applied"} if proves else {})
        assert self.events.answer.status == 200
        self.stream = self.next("welcome")["stream"]
        self.say(type="subscribe", id=1, prefix=prefix, secrets=True, uses_secrets=uses)
        self.say(type="ack", revision=self.next("subscribed")["revision"])

    def next(self, kind):
        while (event := self.events.next()).get("event") != kind:
            pass
        return json.loads(event["data"])

    def say(self, **message):
        self.rest.must("POST", "/v1/subscribe/" + self.stream, message)

    def apply(self, **more):
        self.say(type="ack", revision=self.next("secrets")["revision"], **more)


@confman_only
@pytest.mark.check
class RotationCase(unittest.TestCase):
    database: Postgres

    @classmethod
    def setUpClass(cls):
        cls.database = cls.enterClassContext(Postgres())

    def setUp(self):
        self.a, self.b = ("app_" + secrets.token_hex(4) for _ in range(2))
        for name in self.a, self.b:
            self.database.add_account(name, "first")
        self.node = self.start()
        self.node.cli.run("database", "set", "main", "--url", self.database.url, "--admin", ADMIN,
                          "--admin-password-file", "-", stdin=ADMIN_PASSWORD).check_returncode()
        self.node.rest.must("PUT", "/v1/secrets/db",
                            dict(data=dict(username=self.a, password="first", host="h")))

    def start(self):
        node = sealed_node()
        node.args += ["--audit-log", node.folder + "/audit.log",
                      "--vault-listen", f"127.0.0.1:{free_port()}"]
        return self.enterContext(node)

    def instance(self, *args, node=None, **options):
        made = Instance(node or self.node, *args, **options)
        self.addCleanup(made.events.close)
        return made

    def begin(self, *more, accounts=None, grace="0s"):
        return self.node.cli.run("rotation", "set", "db", "--database", "main", "--accounts",
                                 accounts or f"{self.a},{self.b}", "--grace", grace, *more)

    def status(self):
        return self.node.rest.must("GET", "/v1/rotations/db")

    def await_status(self, **wanted):
        try:
            wait_until(lambda: wanted.items() <= self.status().items(), 120, f"it has {wanted}")
        except AssertionError as e:
            self.fail(f"{e}, but {self.status()}")

    def login(self):
        data = self.node.rest.must("GET", "/v1/secrets/db")["data"]
        return data["username"], data["password"]

    def works(self, login):
        return self.database.logs_in(*login)


class RotationTest(RotationCase):
    def test_no_rollback_restores_a_rotated_password(self):
        cli, where = self.node.cli, ("dev/db", "--namespace", "shop")
        cli.must("project", "create", "shop")
        cli.must("secret", "put", *where, "username=" + self.a, "password=first")
        then = self.node.rest.post("txn", [])["revision"]
        cli.must("rotation", "set", *where, "--database", "main",
                 "--accounts", f"{self.a},{self.b}")
        rotated = cli.must("secret", "get", *where)
        self.assertIn("a rotation manages", cli.expect(1, "secret", "rollback", *where).stderr)
        told = cli.expect(0, "project", "rollback", "shop", then, "--secrets").stderr
        self.assertIn("secret shop/dev/db stays as it is, because a rotation manages", told)
        for change in dict(op="delete"), dict(data=dict(username=self.a, password="first")):
            self.node.rest.expect(409, "POST", "txn",
                                  [dict(change, kind="secret", namespace="shop", path="dev/db")])
        self.assertEqual(cli.must("secret", "get", *where), rotated)

    def test_the_timeline_shows_it_to_those_who_may_read_the_secret(self) -> None:
        root = enable_auth(self.node)
        shop, bank = Team(root, "shop"), Team(root, "bank")
        where = ("prod/db", "--namespace", "shop")
        self.node.cli.must("secret", "put", *where, "username=" + self.a, "password=first",
                           user="root:pw")
        self.node.cli.must("rotation", "set", *where, "--database", "main",
                           "--accounts", f"{self.a},{self.b}", user="root:pw")

        def told(team: Team, who: str) -> list[str]:
            page = team.rest[who].get("timeline?kind=rotation&project=shop")
            return [item["changes"][0]["sentence"] for item in page["items"]]
        wait_until(lambda: told(shop, "owner"), 60, "the rotation is recorded")
        self.assertEqual(told(shop, "approver"), ["Secret shop/prod/db was rotated: version 2"])
        self.assertEqual(told(shop, "viewer") + told(shop, "developer") + told(bank, "owner"), [])

    def test_the_old_password_is_retired_after_every_instance_runs_the_new_one(self):
        self.node.rest.set_config("app/url", "${secret:secret/db#password}")
        fast, slow = self.instance("fast"), self.instance("slow", uses=())
        self.instance("unrelated", uses=(), prefix="other/")
        said = self.begin().stdout
        self.assertIn(f"account {self.b} in version 2", said)
        self.assertNotIn("has not reported", said)
        self.assertEqual(self.node.rest.must("GET", "/v1/secrets/db")["data"]["host"], "h")
        second = self.login()
        fast.apply()
        self.await_status(waiting_for=["shop/slow is behind"])
        self.assertIn("may still use the old", self.node.cli.run("rotation", "stop", "db").stderr)
        self.assertIn("is requested", self.node.cli.run("rotation", "run", "db").stdout)
        self.assertTrue(self.works((self.a, "first")) and self.works(second))
        slow.apply()
        self.await_status(rotations=2, account=self.a, state="waiting")
        self.assertEqual([self.works(x) for x in ((self.a, "first"), second, self.login())],
                         [False, True, True])
        fast.apply()
        slow.say(type="leave")
        self.await_status(state="idle")
        self.assertFalse(self.works(second))
        with open(self.node.folder + "/audit.log", encoding="utf-8") as f:
            log = f.read()
        for action in "database.set", "rotation.set", "rotation.run", '"retiring"':
            self.assertIn(action, log)
        for password in second[1], ADMIN_PASSWORD:
            self.assertNotIn(password, log + self.node.log_tail())

    def test_an_operator_confirms_what_instances_cannot_prove(self):
        old, stuck, broken, gone = (self.instance(name, proves=name != "old")
                                    for name in ("old", "stuck", "broken", "gone"))
        self.begin().check_returncode()
        old.apply()
        stuck.apply(restart="the pool")
        broken.apply(error="no")
        gone.events.socket.shutdown(socket.SHUT_RDWR)
        self.await_status(waiting_for=[
            "shop/broken has failed", "shop/gone is disconnected",
            "shop/old uses an SDK before 0.4, whose acknowledgements prove nothing",
            "shop/stuck needs a restart"])
        self.assertIn("shop/old uses an SDK before 0.4", self.node.cli.run("doctor").stdout)
        self.assertIn('confman_rotation_waiting{rotation="secret/secret/db",client="shop/stuck"',
                      self.node.rest.ask("GET", "/metrics").text)
        self.assertTrue(self.works((self.a, "first")))
        self.node.cli.run("rotation", "confirm", "db").check_returncode()
        self.await_status(state="idle")
        self.assertFalse(self.works((self.a, "first")))

    def test_the_grace_period_and_the_schedule(self):
        self.node.cli.run("rotation", "set", "db", "--database", "main", "--accounts",
                          f"{self.a},{self.b}", "--every", "30d").check_returncode()
        self.await_status(state="waiting", waiting_for=[], grace_seconds=3600)
        self.assertTrue(self.works((self.a, "first")))
        self.node.cli.run("rotation", "set", "db", "--every", "5s", "--grace", "0s")
        wait_until(lambda: self.status()["rotations"] >= 2, 120, "the period has passed")

    def test_the_login_cannot_be_changed_by_hand(self):
        self.begin(accounts=self.a).check_returncode()
        login = self.login()
        self.assertEqual((self.works(login), self.works((self.a, "first"))), (True, False))
        for words in ("put db password=x", "patch db username=x", "delete db", "remove db",
                      "destroy db --versions 2"):
            self.assertIn("a rotation manages", self.node.cli.run("secret", *words.split()).stderr)
        other = dict(current_version=1, versions={"1": dict(data=dict(password="x"))})
        for method, path, body in (
                ("DELETE", "mounts/secret", None),
                ("POST", "import/secret", dict(overwrite=True, secrets=dict(db=other)))):
            self.assertIn("a rotation manages",
                          self.node.vault_api.ask(method, "/v1/sys/" + path, body).text)
        self.node.cli.run("secret", "patch", "db", "host=other").check_returncode()
        self.assertIn("still used by", self.node.cli.run("database", "delete", "main").stderr)
        for words in "rotation stop db", "database delete main":
            self.node.cli.run(*words.split()).check_returncode()
        self.assertEqual(self.node.cli.run("rotation", "get", "db").stderr.count("; see "), 1)
        self.assertEqual(self.login(), login)
        self.node.cli.run("secret", "delete", "db").check_returncode()

    def test_a_database_can_be_read_and_written_back(self):
        read = self.node.rest.must("GET", "/v1/databases/main")
        changed = dict(read, allow={"shop": [self.a]})
        self.node.rest.must("PUT", "/v1/databases/main", changed)
        self.node.rest.expect(412, "PUT", "/v1/databases/main", read)
        self.assertEqual(self.node.rest.must("GET", "/v1/databases/main"),
                         {**changed, "version": read["version"] + 1})

    def test_the_account_in_use_must_be_known(self):
        self.node.rest.must("PUT", "/v1/secrets/db", dict(data=dict(DB_USER=self.a, DB_PW="first")))
        self.assertIn("has no field username", self.begin().stderr)

    def test_a_mariadb_url_selects_its_driver(self):
        answer = self.node.rest.ask("PUT", "/v1/databases/main", dict(url="mariadb://127.0.0.1/?x"))
        self.assertIn("MySQL takes tls", answer.text)

    def test_a_failing_step_is_reported_and_repeated(self):
        done = self.begin(accounts=f"{self.a},{self.b}_late")
        self.assertEqual(done.returncode, 1)
        self.assertIn(f"cannot set the password of {self.b}_late", done.stdout)
        self.assertIn("is failing", self.node.cli.run("doctor").stdout)
        self.assertEqual(self.login(), (self.a, "first"))
        self.database.add_account(self.b + "_late", "first")
        self.await_status(state="idle", account=self.b + "_late")
        self.assertTrue(self.works(self.login()))

    def test_a_target_is_told_of_a_stuck_rotation(self):
        self.node.stop()
        self.node.args += ["--problem-delay", "1"]
        self.node.start()
        hook = self.enterContext(HttpReceiver())
        self.node.rest.post("notifications", dict(url=hook.url, kind="webhook"))
        self.begin(accounts=f"{self.a},{self.b}_late")
        told = wait_until(lambda: [r.body for r in hook.requests if b"rotation.stuck" in r.body],
                          60, "the target is told")
        self.assertIn(b"The rotation of secret secret/db is stuck", told[0])
        self.assertNotIn(self.b.encode(), told[0])

    def test_the_administrative_password(self):
        admin = self.a + "_admin"
        self.database.sql(f"CREATE ROLE {admin} LOGIN CREATEROLE PASSWORD 'known'")
        self.node.rest.expect(424, "PUT", "/v1/databases/main", dict(user=admin, password="wrong"))
        self.node.rest.must("PUT", "/v1/databases/main", dict(user=admin, password="known"))
        self.node.cli.run("database", "rotate", "main").check_returncode()
        self.assertFalse(self.works((admin, "known")))
        self.assertEqual(self.node.rest.metric("confman_rotations_total"), 0)
        self.assertIn("administrative account", self.begin(accounts=admin).stderr)
        self.begin().check_returncode()

    def test_a_password_that_an_administrator_has_changed_is_replaced(self):
        self.begin(grace="1h").check_returncode()
        leaked = self.login()
        self.database.sql(f"ALTER ROLE {self.b} PASSWORD 'by hand'")
        self.node.cli.run("rotation", "run", "db").check_returncode()
        self.await_status(rotations=2, account=self.b, state="waiting", requested=True)
        self.assertEqual([self.works(x) for x in (leaked, self.login(), (self.a, "first"))],
                         [False, True, True])
        self.node.cli.run("rotation", "confirm", "db").check_returncode()
        self.await_status(rotations=3, account=self.a)
        self.node.cli.run("rotation", "confirm", "db").check_returncode()
        # A new leader checks the password at once, and not after five minutes.
        leaked = self.login()
        for account in self.a, self.b:
            self.database.sql(f"ALTER ROLE {account} PASSWORD 'by hand'")
        self.node.stop()
        self.node.start()
        self.await_status(rotations=4, account=self.b)
        self.assertEqual((self.works(leaked), self.works(self.login())), (False, True))

    def test_a_rejected_host_does_not_cost_the_password(self) -> None:
        self.begin(grace="1h").check_returncode()
        login, rules = self.login(), pathlib.Path(self.database.folder, "hba.conf")
        rules.write_text(f"host all {self.b} 127.0.0.1/32 reject\n" + rules.read_text())
        self.database.stop()
        self.database.start()
        self.node.cli.run("rotation", "run", "db")
        # A repair would follow the first failure.
        wait_until(lambda: self.node.rest.metric("confman_rotation_failures_total") >= 3, 60,
                   "three logins have failed")
        self.assertIn("pg_hba.conf", self.status()["error"])
        self.assertEqual(self.login(), login)

    def test_confirm_ends_a_session_that_locks_its_account(self) -> None:
        self.begin(grace="1h").check_returncode()
        with self.database.session(self.a, "first") as session:
            self.assertTrue(session.runs(f"BEGIN; ALTER ROLE {self.a} PASSWORD 'own'"))
            self.node.cli.run("rotation", "confirm", "db").check_returncode()
            self.assertFalse(session.runs("SELECT 1") or self.works((self.a, "first")))

    def test_a_failed_confirm_holds_up_the_next_rotation(self) -> None:
        self.begin(grace="1h").check_returncode()
        # The manager cannot join a role that is its own member.
        self.database.sql(f"GRANT {ADMIN} TO {self.a}")
        self.node.cli.run("rotation", "run", "db")
        with self.database.session(self.a, "first") as leaked, \
                self.database.session(*self.login()) as application:
            for _ in range(3):
                self.assertIn("GRANT pg_signal_backend",
                              self.node.cli.run("rotation", "confirm", "db").stderr)
            self.await_status(state="retiring", account=self.b, requested=True)
            self.database.sql(f"REVOKE {ADMIN} FROM {self.a}")
            self.await_status(state="waiting", account=self.a)
            self.assertIn(f"the old account is {self.b}, not {self.a}",
                          self.node.cli.run("rotation", "confirm", "db", self.a).stderr)
            for account in "", "stranger":
                self.assertTrue(self.node.cli.run("rotation", "confirm", "db", account).returncode)
            self.node.rest.expect(400, "POST", "/v1/rotations/db?action=rotate&account=" + self.b)
            self.assertEqual((leaked.runs("SELECT 1"), application.runs("SELECT 1")), (False, True))

    def test_a_restarted_member_waits_for_the_instances_that_it_has_forgotten(self):
        self.node.stop()
        self.node.args += ["--deliveries-keep-ms", "20000"]
        self.node.start()
        self.begin().check_returncode()
        wait_until(lambda: "may not know all instances" in str(self.status()["waiting_for"]), 60,
                   "the member is awaited")
        self.assertTrue(self.works((self.a, "first")))
        self.await_status(state="idle")

    def test_the_databases_of_a_server_share_its_accounts(self):
        rest, cli, admin = self.node.rest, self.node.cli, self.a + "_admin"
        self.database.sql(f"CREATE ROLE {admin} LOGIN CREATEROLE PASSWORD 'known'")
        self.database.sql(f"GRANT {self.a}, {self.b} TO {admin} WITH ADMIN OPTION")
        other = self.database.url.replace("/postgres?", "/template1?")
        rest.must("PUT", "/v1/databases/main", dict(user=admin, password="known"))
        rest.must("PUT", "/v1/databases/billing", dict(url=other, user=admin, password="known"))
        vault = self.node.vault_api
        vault.must("POST", "/v1/sys/mounts/database", dict(type="database"))
        for name, password in ("same", "known"), ("guess", "wrong"):
            vault.must("POST", "/v1/database/config/" + name, dict(
                plugin_name=self.database.plugin, connection_url=self.database.vault_url,
                username=admin, password=password, verify_connection=False))
        cli.run("database", "rotate", "billing").check_returncode()
        self.assertFalse(self.works((admin, "known")))
        self.begin().check_returncode()
        vault.must("POST", "/v1/database/reset/same")
        vault.expect(400, "POST", "/v1/database/reset/guess")
        self.assertIn(f"as {admin}", cli.run("database", "set", "third", "--url", other).stdout)
        for account, why in (self.a, "already managed by"), (ADMIN, "account of database fourth"):
            rest.must("PUT", "/v1/databases/fourth",
                      dict(url=other, user=ADMIN, password=ADMIN_PASSWORD))
            self.assertIn(why, rest.ask("PUT", "/v1/rotations/other",
                                        dict(database="third", accounts=[account])).text)
        self.assertIn("already managed by", rest.ask("PUT", "/v1/databases/fifth", dict(
            url=other, user=self.b, password=self.login()[1])).text)
        # After a reset by hand, one database gets the password, and the others borrow it.
        self.database.sql(f"ALTER ROLE {admin} PASSWORD 'reset'")
        rest.expect(424, "PUT", "/v1/databases/billing", {})
        rest.must("PUT", "/v1/databases/main", dict(password="reset"))
        cli.run("database", "set", "billing").check_returncode()

    def test_dry_runs_change_nothing(self):
        def state():
            return self.status(), self.node.cli.run("database", "get", "main").stdout
        self.begin("--dry-run").check_returncode()
        self.node.rest.expect(404, "GET", "/v1/rotations/db")
        self.begin("--namespace", "secret", grace="1h").check_returncode()
        self.await_status(waiting_for=[])
        before = state()
        for words in ("database set main --allow a=b", "database rotate main", "rotation run db",
                      "database resume main", "rotation confirm db", "rotation stop db --force"):
            self.assertIn("would", self.node.cli.run(*words.split(), "--dry-run").stdout)
        self.assertEqual(self.node.cli.run("database", "delete", "main", "--dry-run").returncode, 1)
        self.assertEqual(state(), before)
        self.assertIn("waiting", self.node.cli.run("rotation", "get", "db").stdout)
        self.assertTrue(self.works((ADMIN, ADMIN_PASSWORD)))

    def test_who_may_rotate_which_accounts(self):
        cli = self.node.cli
        for words in ("user add root:p", "user grant-role root root", "user add owner:p",
                      "user add dev:p", "project create shop --review prod",
                      "project member add shop owner --as owner",
                      "project member add shop dev --as developer",
                      f"database set main --allow shop={self.a},{self.b}", "auth enable"):
            done = cli.run(*words.split())
            self.assertEqual(done.returncode, 0, done)
        owner, dev = (self.node.rest.using(user=name + ":p") for name in ("owner", "dev"))
        body = dict(database="main", accounts=[self.a, self.b])
        for method, query in (("GET", ""), ("PUT", ""), ("DELETE", ""), ("POST", "?action=rotate")):
            owner.expect(403, method, "/v1/databases/main" + query, {} if method == "PUT" else None)
        dev.expect(403, "PUT", "/v1/rotations/dev/db?namespace=shop", body)
        path = "/v1/rotations/prod/db?namespace=shop"
        owner.expect(403, "PUT", path, dict(body, accounts=["postgres"]))
        done = cli.run("rotation", "set", "db", "--project", "shop", "--environment", "prod",
                       "--database", "main", "--accounts", f"{self.a},{self.b}",
                       user="owner:p")
        self.assertIn(f"shop/prod/db: waiting, database main, account {self.a}", done.stdout, done)
        owner.expect(409, "PUT", "/v1/rotations/dev/db?namespace=shop", body)
        for method, query in ("GET", ""), ("DELETE", ""), ("POST", "&action=confirm"):
            dev.expect(403, method, path + query)
        self.assertEqual([len(who.must("GET", "/v1/rotations")["rotations"])
                          for who in (owner, dev)], [1, 0])
        root = self.node.rest.using(user="root:p")
        root.must("PUT", "/v1/databases/main", dict(allow={"shop/prod": [self.a, self.b]}))
        withdrawal = dict(allow={"shop/prod": [self.a], "shop/dev": [self.b]})
        self.assertIn(f"shop/prod/db uses account {self.b}",
                      root.ask("PUT", "/v1/databases/main", withdrawal).text)
        owner.must("DELETE", path + "&force=true")
        root.must("PUT", "/v1/databases/main", withdrawal)

    def add_static_role(self):
        """Adds a second connection to the same server. Returns the role's account."""
        account, vault = self.a + "_static", self.node.vault_api
        self.database.add_account(account, "first")
        vault.must("POST", "/v1/sys/mounts/database", dict(type="database"))
        vault.must("POST", "/v1/database/config/shop", dict(
            plugin_name="postgresql-database-plugin", connection_url=self.database.url,
            username=ADMIN, password=ADMIN_PASSWORD, allowed_roles="*"))
        vault.must("POST", "/v1/database/static-roles/app",
                   dict(db_name="shop", username=account, rotation_period="1h"))
        return account

    def test_what_root_and_a_reader_see(self):
        account, cli = self.add_static_role(), self.node.cli
        self.begin(accounts=f"{self.a},missing")
        for words in ("user add root:p", "user grant-role root root", "user add reader:p",
                      "role add reader", "user grant-role reader reader",
                      "role grant-permission reader read confman/ --prefix", "auth enable"):
            cli.run(*words.split()).check_returncode()
        seen = cli.run("rotation", "list", user="root:p").stdout
        self.assertIn(f"vault/database/app: idle, database vault/database/shop, account {account}",
                      seen)
        self.assertIn("cannot set the password of missing: ", seen)
        seen = self.node.rest.using(user="reader:p").must("GET", "/v1/rotations")["rotations"]
        self.assertEqual([r.get("error") for r in seen], ["cannot set the password of missing"])

    def test_a_restored_cluster_pauses_until_it_is_resumed(self):
        static = self.add_static_role()
        self.node.rest.set_config("app/url", "${secret:secret/db#password}")
        self.begin().check_returncode()
        self.await_status(state="idle")
        saved, backup = self.login(), self.node.folder + "/backup"
        self.node.cli.run("snapshot", "save", backup).check_returncode()
        self.assertRegex(self.node.cli.run("snapshot", "verify", backup, "--seal-key-file",
                                           self.node.key_file).stdout, "database_logins +5")
        self.node.cli.run("rotation", "run", "db").check_returncode()
        self.await_status(state="idle", rotations=2)
        later = self.login()
        self.node.stop()
        shutil.rmtree(self.node.data)
        self.assertIn("confman database resume", self.node.cli.run(
            "snapshot", "restore", backup, "--data-dir", self.node.data).stdout)
        self.node.start()
        self.await_status(state="paused")
        self.assertIn("is paused", self.node.cli.run("rotation", "run", "db").stderr)
        self.assertFalse(self.works(saved))
        self.assertIn("confman database resume main", self.node.cli.run("doctor").stdout)
        for client, path in ((self.node.rest, "secrets/db"),
                             (self.node.vault_api, "secret/data/db"),
                             (self.node.vault_api, "database/static-creds/app")):
            answer = client.ask("GET", "/v1/" + path)
            self.assertEqual((answer.status, "database resume" in answer.text), (503, True), path)
        viewer = self.instance("viewer", uses=(), prefix="other/")
        viewer.say(type="subscribe", id=2, prefix="app/", resolve=True)
        self.assertEqual(viewer.next("error")["code"], "rotation_paused")
        viewer.say(type="leave")
        self.instance("lagging")
        self.assertIn("resume first", self.node.cli.run("rotation", "stop", "db").stderr)
        self.database.add_account("stranger", "x")
        self.database.sql("CREATE ROLE boss LOGIN SUPERUSER")
        wait_until(lambda: self.node.cli.run("database", "resume", "main").returncode == 0, 60,
                   "the database is resumed")
        self.assertEqual((self.works(saved), self.works(self.login())), (False, True))
        resumed = self.node.rest.must("POST", "/v1/databases/vault/database/shop?action=resume")
        self.assertEqual({"stranger", "boss", self.a, static, ADMIN}
                         & {*resumed["unknown_accounts"]}, {"stranger"})
        self.node.vault_api.must("GET", "/v1/database/static-creds/app")
        self.await_status(version=3, waiting_for_count=2)
        self.assertIn("shop/lagging is behind", self.status()["waiting_for"])
        self.assertTrue(self.works(later))


class ClusterTest(RotationCase):
    def start(self):
        self.cluster = Cluster(3)
        key = make_key(self.cluster.members[1].folder)
        for member in self.cluster.members.values():
            member.args += ["--seal-key-file", key]
        self.enterContext(self.cluster)
        return self.cluster.followers()[0]

    def test_a_lost_member_and_its_instances_keep_the_old_password_valid(self):
        leader = self.cluster.leader()
        self.instance("paused", node=leader)
        here = self.instance("here")
        self.begin().check_returncode()
        self.await_status(waiting_for=["shop/here is behind", "shop/paused is behind"])
        leader.kill()
        here.apply()
        self.cluster.leader()
        self.await_status(waiting_for=[f"member {leader.name} has not reported its instances",
                                       "shop/paused is disconnected"])
        self.assertTrue(self.works((self.a, "first")) and self.works(self.login()))


class RegionsTest(RotationCase):
    def start(self):
        self.all = self.enterContext(Federation(eu=1, us=1))
        self.eu, self.us = self.all.join()
        eventually(lambda: all(r.get("regions")["upgraded"] for r in self.all.regions))
        return self.eu.door

    @contextlib.contextmanager
    def two_homes(self):
        self.all.settle()
        with self.all.without(self.eu):
            self.us.cli("region", "home", "confman/", "us", "--force")
            yield

    def test_only_the_home_rotates_and_it_waits_for_all_regions(self):
        self.all.settle()
        far = self.instance("far", node=self.us.door)
        self.us.cli("rotation", "set", "db", "--database", "main", "--accounts",
                    f"{self.a},{self.b}", "--grace", "0s")
        self.await_status(waiting_for=["shop/far is behind"])
        self.assertTrue(self.works((self.a, "first")))
        far.apply()
        self.await_status(state="idle")
        self.assertFalse(self.works((self.a, "first")))
        self.assertEqual(self.us.door.metrics()["confman_database_jobs_total"], 0)
        self.assertEqual(len(self.eu.get("timeline?kind=rotation")["items"]), 1)

    def test_the_secret_and_the_record_come_from_different_homes(self):
        self.begin().check_returncode()
        self.await_status(state="idle")
        before = self.login()
        with self.two_homes():
            self.eu.cli("rotation", "run", "db")
            self.await_status(waiting_for=["region us has not reported its instances"])
            meanwhile = self.login()
            self.us.cli("rotation", "set", "db", "--every", "30d")
            self.instance("behind")
        self.node = self.us.door
        self.await_status(state="waiting", waiting_for=["shop/behind is behind"])
        self.assertEqual((self.status()["account"], self.login()), (self.b, before))
        self.assertTrue(self.works(before) and self.works(meanwhile))

    def test_a_restored_region_that_has_caught_up_is_not_paused(self):
        self.begin().check_returncode()
        self.await_status(state="idle")
        self.all.settle()
        login, backup = self.login(), self.all.folder + "/backup"
        self.eu.cli("snapshot", "save", backup)
        self.eu.door.kill()
        self.us.cli("region", "failover", "us")
        eu = self.all.restore_elsewhere(backup)
        self.us.cli("region", "add", "eu", "--peer", eu.peers[0])
        eventually(lambda: eu.ask("PUT", "config/probe", dict(value=1)).status < 300)
        eventually(lambda: "paused" not in eu.cli("rotation", "list"))
        eu.cli("region", "failover", "eu")
        self.node = eu.door
        self.assertEqual(self.login(), login)
        self.await_status(state="idle")

    def test_a_restored_home_releases_no_password_to_a_restored_region(self) -> None:
        self.begin().check_returncode()
        self.await_status(state="idle")
        self.all.settle()
        for r in self.all.regions:
            r.cli("snapshot", "save", f"{self.all.folder}/{r.name}.snap")
        for r in self.all.regions:
            r.door.kill()
        for r in self.all.regions:
            m = r.door
            m.wipe()
            m.cli.run("snapshot", "restore", f"{self.all.folder}/{r.name}.snap", "--data-dir",
                      m.data, "--name", m.name, "--initial-cluster", f"{m.name}={m.peer}",
                      "--initial-cluster-token", TOKEN).check_returncode()
            m.start().wait_ready()
        eventually(lambda: self.us.ask("PUT", "config/probe", dict(value=1)).status < 300)
        self.all.settle()
        self.us.cli("region", "failover", "us")
        self.assertIn("database resume", self.us.cli("secret", "get", "db", status=1))
        self.us.cli("database", "resume", "main")
        self.node = self.us.door
        self.assertTrue(self.works(self.login()))

    def test_conflicts_of_a_rotation_are_not_restored(self):
        self.begin().check_returncode()
        self.await_status(state="idle")
        with self.two_homes():
            self.eu.cli("rotation", "run", "db")
            self.us.cli("secret", "patch", "db", "host=other")
            self.us.cli("rotation", "set", "db", "--every", "30d")
        conflicts = self.us.get("conflicts")["items"]
        self.assertEqual({c["key"] for c in conflicts},
                         {"confman/secret/secret/db", "confman/database/rotation/secret/secret/db"})
        for c in conflicts:
            self.assertIn("never restored" if c.get("internal") else "confman rotation",
                          self.us.cli("region", "restore", c["id"], "--force", status=1))
        self.assertTrue(self.works(self.login()))
