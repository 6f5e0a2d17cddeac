"""A project's locks and elections, through REST and the command line."""
import os
import secrets
import signal
import subprocess
from typing import Any

from lib.http_client import RestClient, b64
from lib.node import confman_bin, confman_only, wait_until
from lib.projects import FLAG, ProjectTest, Team

LONG_MS = 300000    # A TTL that no test outlasts. A fifth of it allows the longest wait.


class Contender:
    def __init__(self, client: RestClient, name: str, query: str = "") -> None:
        self.client, self.id = client, secrets.token_hex(16)
        self.path = "locks/%s:%%s?%s" % (name, query)

    def send(self, action: str, **fields: Any) -> Any:
        if action == "acquire":
            fields.setdefault("ttl_ms", LONG_MS)
        return self.client.send("POST", self.path % action, dict(id=self.id, **fields))

    def ask(self, action: str, **fields: Any) -> dict:
        answer = self.send(action, **fields).read()
        assert answer.status == 200, answer
        return answer.json


class LockTest(ProjectTest):
    def setUp(self) -> None:
        self.name = self._testMethodName
        self.app = self.shop.rest["prod"]

    def contender(self, who: str = "prod", query: str = "") -> Contender:
        return Contender(self.shop.rest[who], self.name, query)

    def await_waiters(self, n: int) -> None:
        wait_until(lambda: self.app.get("locks/" + self.name)["waiting"] == n, 20, "the queue")


@confman_only
class Rest(LockTest):
    def test_turns_come_in_order_with_rising_tokens(self) -> None:
        first, second, third = (self.contender() for _ in range(3))
        held = first.ask("acquire", value="one")
        self.assertEqual(held, dict(held=True, token=held["token"], ttl_ms=LONG_MS,
                                    fence="shop/prod/%s:%d" % (self.name, held["token"])))
        self.assertEqual(first.ask("acquire", value="one"), held)   # as after a lost response
        self.assertEqual(second.ask("acquire")["holder"]["value"], "one")
        waits = third.send("acquire", wait_ms=60000)
        self.await_waiters(2)
        self.assertEqual(first.ask("release"), dict(held=False))
        token = second.ask("acquire")["token"]
        second.ask("release")
        self.assertTrue(held["token"] < token < waits.read().json["token"])
        self.assertEqual([first.ask("renew"), first.ask("release")], [dict(held=False)] * 2)

    def test_a_lock_that_is_not_renewed_passes_on(self) -> None:
        crashed, heir = self.contender(), self.contender()
        crashed.ask("acquire", ttl_ms=2000)
        self.assertTrue(heir.ask("acquire", wait_ms=60000)["held"])
        self.assertEqual(crashed.ask("renew"), dict(held=False))

    def test_a_forced_release_tells_the_holder_and_observers(self) -> None:
        holder, path = self.contender(), "locks/%s?environment=prod" % self.name
        elected = self.app.send("GET", path + "&token=0&wait_ms=60000")
        token = holder.ask("acquire", value="host-1")["token"]
        self.assertEqual(elected.read().json["holder"]["user"], "service:shop--prod")
        renewal = holder.send("renew", wait_ms=60000)
        observer = self.app.send("GET", path + "&token=%d&wait_ms=60000" % token)
        approver = self.shop.rest["approver"]
        self.refused(412, "precondition", approver, "DELETE", path + "&token=%d" % (token - 1))
        self.assertIn("without a review", self.refused(
            403, "permission_denied", self.shop.rest["developer"], "DELETE", path))
        before = self.root.metric("confman_locks_forced_total")
        approver.delete(path + "&token=%d" % token)
        self.assertEqual(renewal.read().json, dict(held=False))
        self.assertIsNone(observer.read().json["holder"])
        self.assertEqual(self.root.metric("confman_locks_forced_total"), before + 1)
        self.refused(404, "not_found", approver, "DELETE", path)

    def test_projects_and_environments_never_meet(self) -> None:
        other = Team(self.root, "shop-eu")
        ours = self.contender()
        ours.ask("acquire")
        for client in self.shop.rest["dev"], other.rest["prod"]:
            self.assertTrue(Contender(client, self.name).ask("acquire")["held"])
        listed = self.shop.rest["viewer"].get("locks")["locks"]
        self.assertEqual([(one["project"], one["environment"]) for one in listed
                          if one["name"] == self.name], [("shop", "dev"), ("shop", "prod")])
        path = "locks/%s%%s?project=shop&environment=prod" % self.name
        prefix = "confman/lock/shop/prod/%s/" % self.name
        lease = self.root.post("/v3/kv/range", dict(key=b64(prefix + ours.id)))["kvs"][0]["lease"]
        for client in other.rest["prod"], other.rest["owner"], self.shop.rest["dev"]:
            client.expect(403, "GET", path % "")
            client.expect(403, "POST", path % ":release", dict(id=ours.id))
        # Not even its own project reaches a lock's key or lease through etcd's API.
        for client in other.rest["owner"], self.app:
            client.expect(403, "POST", "/v3/lease/revoke", dict(ID=lease))
            client.expect(403, "POST", "/v3/kv/put", dict(key=b64(prefix + "0")))
        self.assertTrue(ours.ask("renew")["held"])

    def test_a_preview_has_locks_of_its_own(self) -> None:
        ci = self.shop.rest["ci"]
        ci.post("projects/shop/environments", dict(name="pr-1", parent="dev", ttl_s=3600))
        key = ci.post("projects/shop/keys", dict(environment="pr-1"))["key"]
        holder = Contender(self.root.using(token=key), self.name)
        self.assertTrue(self.contender("dev").ask("acquire")["held"])
        token = holder.ask("acquire")["token"]
        lock, = self.shop.rest["developer"].get("locks?environment=pr-1")["locks"]
        self.assertEqual((lock["environment"], lock["holder"]["token"]), ("pr-1", token))
        self.assertFalse(self.contender("developer", "environment=pr-1").ask("acquire")["held"])

    def test_a_write_with_an_old_token_is_refused(self) -> None:
        developer = self.shop.rest["developer"]
        old, new = (self.contender("developer", "environment=dev") for _ in range(2))
        writes = (("PUT", "config/shop/owner", dict(value=1)),
                  ("PUT", "flags/shop.owned", FLAG),
                  ("POST", "txn", dict(changes=[dict(key="shop/cursor", value=1)])),
                  ("DELETE", "config/shop/owner", None))

        def write(fence: str, statuses: tuple) -> None:
            for method, path, body in writes:
                answer = developer.expect(statuses, method, path + "?environment=dev", body,
                                          headers={"x-confman-fence": fence})
                self.assertEqual(answer.json.get("code") == "lock_lost", answer.status == 412)
        fence = old.ask("acquire")["fence"]
        write(fence, (200, 201))
        old.ask("release")
        write(fence, (412,))
        newer = new.ask("acquire")["fence"]
        write(fence, (412,))
        write(newer, (200, 201))
        write("nonsense", (400,))
        self.refused(400, "bad_request", developer, "PUT", "secrets/dev/a?namespace=shop",
                     dict(data=dict(a="b")), headers={"x-confman-fence": newer})

    def test_one_run_in_each_period(self) -> None:
        day = dict(once_per_ms=86400000)
        blocker, gives_up, runs, late = (self.contender() for _ in range(4))
        blocker.ask("acquire")
        self.assertNotIn("skipped", gives_up.ask("acquire", **day))
        gives_up.ask("release")     # It has not run, so the period is free again.
        blocker.ask("release")
        self.assertTrue(runs.ask("acquire", **day)["held"])
        self.assertTrue(runs.ask("acquire", **day)["held"])
        runs.ask("release")
        self.assertEqual(late.ask("acquire", **day), dict(held=False, skipped=True))
        self.app.delete("locks/%s?last_run=true" % self.name)
        self.assertTrue(late.ask("acquire", **day)["held"])

    def test_bad_requests_change_nothing(self) -> None:
        good, before = dict(id="a" * 16), self.root.get("status")["revision"]
        for path, body, said in (("a%2Fb:acquire", good, "name"),
                                 ("a" * 129 + ":acquire", good, "name"),
                                 ("a:acquire", {}, "id"),
                                 ("a:acquire", dict(id="../" * 9), "id"),
                                 ("a:acquire", dict(good, ttl_ms=2500), "whole seconds"),
                                 ("a:acquire", dict(good, value="v" * 1025), "1024"),
                                 ("a:acquire", dict(good, lease=1), "lease"),
                                 ("a:renew", dict(good, ttl_ms=5000), "ttl_ms"),
                                 ("a:acquire?token=1", good, "token")):
            self.assertIn(said, self.refused(400, "bad_request", self.app, "POST", "locks/" + path,
                                             body))
        self.assertIn("environment", self.refused(400, "bad_request", self.shop.rest["owner"],
                                                  "POST", "locks/a:acquire", good))
        self.root.expect(404, "POST", "locks/a:acquire?project=none&environment=dev", good)
        self.root.expect(400, "POST", "locks/a:acquire?project=shop&environment=none", good)
        self.assertEqual(self.root.get("status")["revision"], before)

    def test_a_full_environment_leaves_room_in_the_others(self) -> None:
        for _ in range(20):
            for sent in [self.contender("staging").send("acquire") for _ in range(50)]:
                self.assertEqual(sent.read().status, 200)
        self.assertEqual(self.contender("staging").send("acquire").read().json["code"],
                         "locks_too_many")
        self.assertTrue(self.contender().ask("acquire")["held"])


@confman_only
class CommandLine(LockTest):
    def variables(self, who: str) -> dict:
        return dict(CONFMAN_TOKEN=self.shop.tokens.get(who, who),
                    CONFMAN_ENDPOINT=self.node.endpoint,
                    CONFMAN_CONTEXTS=os.path.join(self.node.folder, "no-contexts"))

    def run_as(self, who: str, *words: str, status: int = 0) -> Any:
        return self.node.cli.expect(status, *words, env=self.variables(who))

    def start(self, who: str, *words: str) -> Any:
        process = self.enterContext(subprocess.Popen(
            [confman_bin(), *words], env={**os.environ, **self.variables(who)}, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE))
        self.addCleanup(process.kill)
        return process

    def test_a_cron_job_runs_once(self) -> None:
        line = ("lock", self.name, "--once-per", "1d", "--", "echo", "ran")
        hosts = [self.start("prod", *line) for _ in range(3)]
        self.assertEqual(sorted((host.stdout.read(), host.wait()) for host in hosts),
                         [("", 0), ("", 0), ("ran\n", 0)])
        self.assertEqual(self.run_as("dev", *line).stdout, "ran\n")
        self.run_as("approver", "lock", self.name, "--forget-run", "-e", "prod")
        self.assertEqual(self.run_as("prod", *line).stdout, "ran\n")

    def test_the_command_gets_a_token_that_ends_with_the_lock(self) -> None:
        write = ("config", "set", "shop/cursor", "1", "-e", "dev", "--fence")
        script = '"$@" "$CONFMAN_LOCK_FENCE" >&2 && echo $CONFMAN_LOCK_TOKEN $CONFMAN_LOCK_FENCE'
        token, fence = self.run_as("ci", "lock", self.name, "-e", "dev", "--", "sh", "-c", script,
                                   "sh", confman_bin(), *write).stdout.split()
        self.assertEqual(fence, "shop/dev/%s:%s" % (self.name, token))
        self.assertIn("no longer holds", self.run_as("ci", *write, fence, status=1).stderr)
        self.run_as("ci", *write, "", status=1)

    def test_a_stuck_holder_is_listed_and_released(self) -> None:
        holder = self.start("prod", "lock", self.name, "--", "sh", "-c",
                            "echo $CONFMAN_LOCK_TOKEN; sleep 100")
        token = holder.stdout.readline().strip()
        self.assertRegex(self.run_as("viewer", "lock", "--list", "--project", "shop").stdout,
                         r"shop\tprod\t%s\t\S+:%d\t%s\t0\n" % (self.name, holder.pid, token))
        self.assertIn("not free", self.run_as("prod", "lock", self.name, "--timeout", "300ms", "--",
                                              "true", status=1).stderr)
        self.run_as("viewer", "lock", self.name, "--release", "-e", "prod", status=1)
        self.run_as("owner", "lock", self.name, "--release", "-e", "prod")
        self.assertEqual(holder.wait(30), 1)
        self.assertIn("is lost", holder.stderr.read())

    def test_an_election(self) -> None:
        observer = self.start("prod", "elect", self.name)
        first = self.start("prod", "elect", self.name, "one")
        elected = first.stdout.readline(), first.stdout.readline()
        self.assertEqual((observer.stdout.readline(), observer.stdout.readline()), elected)
        leaves = self.start("prod", "elect", self.name, "two")
        self.await_waiters(1)
        self.start("prod", "elect", self.name, "three")
        self.await_waiters(2)
        for candidate in leaves, first:
            candidate.send_signal(signal.SIGINT)
            candidate.wait(30)
        observer.stdout.readline()
        self.assertEqual((elected[1], observer.stdout.readline()), ("one\n", "three\n"))

    def test_a_role_for_the_plain_keys_keeps_their_lock(self) -> None:
        key = self.root.post("projects/shop/keys", dict(environment="prod", name="old"))["key"]
        root = self.root.login("root")
        for line in ("role add locks", "user grant-role service:shop--old locks",
                     "role grant-permission locks readwrite %s/ --prefix" % self.name):
            self.run_as(root, *line.split())
        self.assertRegex(self.start(key, "lock", self.name).stdout.readline(), "^%s/" % self.name)
        self.assertRegex(self.start(key, "lock", self.name, "-e", "prod").stdout.readline(),
                         "^shop/prod/")

    def test_mistakes(self) -> None:
        for line, status, said in (("lock a -- true", 1, "-e"),
                                   ("lock a -e prod -- true", 1, "cannot use the locks of shop"),
                                   ("lock a/b -e dev -- true", 1, "letters"),
                                   ("lock a -e dev --ttl 1 -- true", 2, "--ttl"),
                                   ("lock a --list", 2, "no name"),
                                   ("lock a --release -- true", 2, "no command"),
                                   ("lock", 2, "NAME")):
            self.assertIn(said, self.run_as("developer", *line.split(), status=status).stderr)
