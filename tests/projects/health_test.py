"""What `doctor` and `status` say about limits, quotas and services, to root and to a team."""
import json
import shlex

from lib.node import Node, confman_only, wait_until
from lib.projects import ProjectTest, Team, add_user


class HealthTest(ProjectTest):
    other: Team

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.other = Team(cls.root, "bank")
        cls.token = cls.root.login("root")

    def cli(self, *words, status=0):
        done = self.node.cli.run(*words, token=self.token)
        self.assertEqual(done.returncode, status, done)
        return done.stdout + done.stderr

    def doctor(self):
        """Only a busy or full test machine may make the command fail."""
        done = self.node.cli.run("doctor", "--json", token=self.token)
        report = json.loads(done.stdout)
        of_machine = any(f["check"] in ("load", "space") for f in report["findings"])
        self.assertEqual(done.returncode, int(of_machine), done)
        return report["verdict"]

    def titles(self, rest, check):
        return [f["title"] for f in rest.get("doctor")["findings"] if f["check"] == check]

    def quota(self, prefix, **limits):
        path = "quotas/prefix/" + prefix.replace("/", "%2F")
        self.root.put(path, limits)
        self.addCleanup(self.root.delete, path)

    def test_status_shows_the_main_limits_and_on_request_all(self):
        short, full = self.cli("status"), self.cli("status", "--all")
        self.assertRegex(short, r"limit +store: [\d.]+ KiB of [\d.]+ .iB; trend: not known yet")
        self.assertRegex(short, r"limit +disk: .* free")
        self.assertNotIn("projects", short)
        self.assertIn("projects: 2 of 1000;", full)
        limits = {x["name"]: x for x in json.loads(self.cli("status", "--json"))["limits"]}
        self.assertEqual((limits["projects"]["used"], limits["projects"]["free"]), (2, 998))
        self.assertGreaterEqual(limits["connections"]["used"], 1)
        self.assertNotIn("change", limits["store"])

    def test_a_full_quota_is_named_to_its_team_and_leaves_the_exit_status(self):
        self.quota("bank/", max_keys=1)
        self.assertEqual(self.root.get("doctor")["writes"], "Reads and writes work.")
        self.other.rest["developer"].set_config("bank/a", 1, "dev")
        self.refused(507, "quota_exceeded", self.other.rest["developer"], "PUT",
                     "config/bank/b?environment=dev", dict(value=1))
        token = self.other.tokens["developer"]
        for more in (), ("--dry-run",):
            said = self.node.cli.run("config", "set", "bank/b", "1", "-e", "dev", *more,
                                     token=token)
            self.assertIn("confman status --all", said.stderr)
            self.assertIn("quota of bank/, at most 1 keys", said.stderr)
        self.assertIn("quota of bank/", self.node.cli.run("status", "--all", token=token).stdout)
        title = "The quota of bank/ is full: 1 of 1 keys"
        for rest in self.root, self.other.rest["developer"]:
            self.assertEqual(self.titles(rest, "limits"), [title])
        outsider = self.shop.rest["developer"].get("doctor")
        self.assertNotIn("bank", json.dumps(outsider))
        self.assertNotEqual(outsider["summary"], "All is well")
        self.assertEqual(outsider["writes"], "Reads and writes work, except where a quota is full.")
        self.assertEqual(self.titles(self.other.rest["dev"], "limits"), [])
        for text in self.doctor(), self.cli("status"):
            self.assertIn("Writes work, except where a quota is full", text)
        self.assertIn("quota of bank/: 1 of 1 keys", self.cli("status"))
        self.assertEqual(self.root.metric("confman_quotas_full"), 1)

    def test_a_byte_quota_is_full_once_another_key_does_not_fit(self):
        self.quota("plain/", max_bytes=1000)
        for i in range(4):
            self.assertNotIn("except", self.root.get("doctor")["writes"])
            self.root.put("keys/plain/%d" % i, b"x" * 220)
        refusal = self.root.expect(507, "PUT", "keys/plain/4", b"x" * 220)
        self.assertIn("quota of plain/, at most 1000 bytes", refusal.text)
        self.assertIn("The quota of plain/ is full", self.titles(self.root, "limits")[0])

    def test_a_full_quota_on_all_keys_stops_writes(self):
        self.quota("", max_keys=1)
        self.assertIn("writes fail. The quota of all keys is full", self.cli("status", status=1))
        self.assertNotIn("Writes work", self.cli("doctor", status=1))
        self.assertFalse(self.shop.rest["developer"].get("doctor")["writable"])

    def test_a_service_without_a_healthy_instance(self):
        app, developer = self.shop.rest["dev"], self.shop.rest["developer"]
        one = dict(instance_id=app.register("shop", ns="dev", port=1, ttl_s=3600))
        self.assertEqual(self.titles(self.root, "services"), [])
        add_user(self.root, "stranger")
        stranger = self.root.using(token=self.root.login("stranger"))

        def expect(state):
            for rest in self.root, developer:
                self.assertEqual(self.titles(rest, "services"),
                                 ["The service shop in dev " + state])
            self.assertNotIn("shop", json.dumps(stranger.get("doctor")))
            self.assertNotEqual(self.root.get("doctor")["summary"], "All is well")
            self.assertNotIn("is healthy", self.doctor())
        self.root.put("maintenance", one)
        expect("has no instance in service")
        self.root.put("maintenance", dict(one, on=False))
        app.post("heartbeat", dict(one, status="critical"))
        expect("is down")
        app.post("deregister", one)
        expect("has no instance")
        app.register("shop", ns="dev", port=1, ttl_s=3600)
        self.assertEqual(self.titles(self.root, "services"), [])

    def test_the_outage_of_another_project_is_no_problem_of_a_member(self):
        self.root.put("roles/monitor", dict(grants=[dict(services="default", verbs=["read"])]))
        add_user(self.root, "monitor")
        self.root.put("users/monitor", dict(roles=["monitor"]))
        for name in "bank", "shared":
            one = dict(instance_id=self.root.register(name, port=1, ttl_s=3600))
            self.addCleanup(self.root.post, "deregister", one)
            self.root.post("heartbeat", dict(one, status="critical"))

        def down(rest):
            return [x.split()[2] for x in self.titles(rest, "services") if x.endswith("is down")]
        monitor = self.root.using(token=self.root.login("monitor"))
        for rest in self.root, monitor, self.other.rest["developer"]:
            self.assertEqual(down(rest), ["bank", "shared"])
        self.assertEqual(down(self.shop.rest["developer"]), ["shared"])

    def test_what_doctor_advises_for_a_service_works_as_printed(self):
        for name, title, token in (("bank", "bank in prod", self.other.tokens["developer"]),
                                   ("it's $x", "it's $x", self.token)):
            one = dict(instance_id=self.root.register(name, port=1, ttl_s=3600))
            self.root.post("heartbeat", dict(one, status="critical", output="no database"))
            found, = (f for f in self.root.get("doctor")["findings"]
                      if f["title"] == "The service %s is down" % title)
            words = shlex.split(found["action"].partition(": confman ")[2])
            for project in "", "bank":
                cli = self.node.cli.using(token=token, env={"CONFMAN_PROJECT": project})
                self.assertIn("no database", cli.run(*words).stdout)
            self.root.post("deregister", one)


@confman_only
def test_many_services_are_counted_and_the_worst_named() -> None:
    with Node() as node:
        for i in range(23):
            one = node.rest.register("s%02d" % i, port=1, ttl_s=3600)
            node.rest.post("heartbeat", dict(instance_id=one,
                                             status="critical" if i == 22 else "warning"))
        titles = [f["title"] for f in node.rest.get("doctor")["findings"]
                  if f["check"] == "services"]
        assert (titles[0], titles[-1], len(titles)) == (
            "The service s22 is down", "3 more services are down or degraded", 21)


@confman_only
def test_a_store_over_a_lowered_limit_is_unwritable_before_any_alarm() -> None:
    with Node() as node:
        node.rest.put("keys/large", b"x" * 1200000)
        node.stop()
        node.args += ["--quota-backend-bytes", "1MiB"]
        node.start()
        wait_until(lambda: not node.rest.get("doctor")["writable"], 60, "the store is full")
        assert node.cli.run("status").returncode == 1
