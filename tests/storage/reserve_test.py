"""A full store refuses ordinary writes, but keeps a reserve for emergencies in every protocol."""
import datetime
import json
import resource
import shutil
import subprocess
import tempfile

import pytest

from lib.cluster import Cluster
from lib.command import CommandTest
from lib.eureka import info
from lib.http_client import Http, b64
from lib.isolated import isolated
from lib.node import confman_only, wait_until
from lib.protocols import add_listeners
from lib.seal import sealed_node

FLAG = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}
ACCOUNT = "/v1/service-accounts/ci"
EUREKA = "/eureka/apps/SHOP"
SECONDS = 30
SEGMENT_BYTES = 64 << 20


@pytest.mark.check
class Reserve(CommandTest):
    """A full store refuses ordinary writes, but keeps a reserve for emergencies in every
    protocol."""

    def setUp(self):
        self.headers = {}

    def start(self, *args):
        node = sealed_node(args=args)
        add_listeners(node)
        self.node = self.enterContext(node)

    def ask(self, api, method, path, body=None, **headers):
        return Http(self.node.ports[api]).ask(method, path, body, headers=headers or self.headers)

    def ok(self, *request, **headers):
        answer = self.ask(*request, **headers)
        self.assertLess(answer.status, 300, (request, answer.body))
        return answer

    def refused(self, *request):
        answer = self.ask(*request)
        self.assertEqual(answer.status, 507, (request, answer.body))

    def metric(self, name):
        lines = self.ok("rest", "GET", "/metrics").body.decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(name + " "))

    def login(self):
        answer = self.ok("rest", "POST", "/v1/login", dict(user="root", password="secret"))
        return {"Authorization": "Bearer " + answer.json["token"]}

    def register(self, service, ttl_s=0):
        body = dict(service=service, port=80, ttl_s=ttl_s)
        return self.ok("rest", "POST", "/v1/register", body).json["instance_id"]

    def instances(self, service):
        return len(self.ok("rest", "GET", "/v1/services/" + service).json)

    def fill(self):
        wait_until(lambda: self.ask("rest", "PUT", "/v1/keys/fill", bytes(500000)).status == 507,
                   SECONDS, "the store is full")
        self.assertEqual(self.metric("confman_nospace"), 1)

    def prepare_services(self):
        self.ok("rest", "PUT", "/v1/flags/checkout", FLAG)
        self.ids = {name: self.register(name, 600) for name in ("fails", "leaves", "rests")}
        self.ok("consul", "PUT", "/v1/agent/service/register",
                dict(Name="web", Check=dict(TTL="600s", Status="passing")))
        self.ok("rest", "POST", EUREKA, dict(instance=dict(
            instanceId="one", hostName="one", app="SHOP", ipAddr="127.0.0.1", status="UP",
            dataCenterInfo=dict(name="MyOwn"))))

    def check_services(self):
        self.ok("rest", "POST", "/v1/txn", dict(change_log="outage", changes=[
            dict(kind="flag", key="checkout", value=dict(FLAG, state="DISABLED"))]))
        self.assertIn(b"DISABLED", self.ok("rest", "GET", "/v1/flags/checkout").body)
        self.ok("rest", "POST", "/v1/heartbeat",
                dict(instance_id=self.ids["fails"], status="critical"))
        self.ok("rest", "POST", "/v1/deregister", dict(instance_id=self.ids["leaves"]))
        self.ok("rest", "PUT", "/v1/maintenance", dict(instance_id=self.ids["rests"], on=True))
        self.ok("consul", "PUT", "/v1/agent/check/fail/service:web")
        self.assertEqual([self.instances(name) for name in (*self.ids, "web")], [0] * 4)
        self.ok("consul", "PUT", "/v1/agent/service/deregister/web")
        self.ok("rest", "DELETE", EUREKA + "/one")
        self.refused("rest", "POST", "/v1/register", dict(service="new", port=80))

    def prepare_the_rest(self):
        self.cli("mesh", "init")
        self.draft = self.ok("rest", "POST", "/v1/drafts", dict(changes=[dict(key="d", value=1)]))
        self.cli("secret", "put", "db", "password=x")
        self.ok("rest", "PUT", "/v1/config/old", dict(value=1))
        self.ok("rest", "PUT", "/v1/users/root", dict(roles=["root"]))
        self.ok("rest", "POST", "/v1/users/root?action=password", dict(password="secret"))
        self.cli("auth", "enable")
        self.headers = self.login()
        self.ok("rest", "PUT", "/v1/service-accounts/ci", dict(roles=[]))
        self.sessions = [self.ok("consul", "PUT", "/v1/session/create", {}).json["ID"]
                         for _ in range(2)]
        for i, session in enumerate(self.sessions):
            self.assertTrue(self.ok("consul", "PUT", f"/v1/kv/lock{i}?acquire={session}").json)
        self.token = self.ok("vault", "POST", "/v1/auth/token/create",
                             dict(ttl="1h")).json["auth"]["client_token"]
        self.ok("vault", "POST", "/v1/auth/approle/role/r", dict(token_policies="app"))
        ids = [self.ok("vault", method, "/v1/auth/approle/role/r/" + path).json["data"]
               for method, path in (("GET", "role-id"), ("POST", "secret-id"))]
        self.role_token = self.ok("vault", "POST", "/v1/auth/approle/login", dict(
            role_id=ids[0]["role_id"], secret_id=ids[1]["secret_id"])).json["auth"]["client_token"]

    def check_the_rest(self):
        lookup = ("vault", "POST", "/v1/auth/token/lookup", dict(token=self.role_token))
        self.ok(*lookup)
        for method in ("approle", "userpass"):
            self.ok("vault", "DELETE", "/v1/sys/auth/" + method)
        self.assertEqual(self.ask(*lookup).status, 403)
        self.ok("rest", "POST", "/v1/drafts/%d:reject" % self.draft.json["id"], {})
        self.assertTrue(self.ok("consul", "PUT", "/v1/kv/lock0?release=" + self.sessions[0]).json)
        self.ok("consul", "PUT", "/v1/session/destroy/" + self.sessions[1])
        for key in ("lock0", "lock1"):
            self.assertFalse(self.ok("consul", "GET", "/v1/kv/" + key).json[0].get("Session"))
        self.ok("vault", "POST", "/v1/auth/token/renew", dict(token=self.token))
        self.ok("vault", "POST", "/v1/auth/token/revoke", dict(token=self.token))
        self.ok("vault", "POST", "/v1/secret/delete/db", dict(versions=[1]))
        self.ok("vault", "POST", "/v1/secret/destroy/db", dict(versions=[1]))
        self.ok("rest", "PUT", "/v1/service-accounts/ci", dict(roles=[], disabled=True))
        self.ok("rest", "POST", "/v1/mesh/revoke", dict(serial="4" * 32))
        self.ok("rest", "POST", "/v1/txn", dict(change_log="make room",
                                                changes=[dict(op="delete", key="old")]))
        other = self.login()
        self.ok("rest", "POST", "/v1/logout", **other)
        self.assertEqual(self.ask("rest", "GET", "/v1/config", **other).status, 401)

    def check_refusals(self):
        self.refused("rest", "PUT", "/v1/flags/checkout", FLAG)
        self.refused("rest", "PUT", "/v1/config/new", dict(value=1))
        self.refused("rest", "PUT", "/v1/service-accounts/new", dict(roles=[]))
        for api, method, path, body in (
                ("vault", "POST", "/v1/secret/data/db", dict(data=dict(password="y"))),
                ("consul", "PUT", "/v1/kv/lock0", b"x"),
                # etcd's clients get no reserve, whichever keys they write.
                ("rest", "POST", "/v3/kv/txn", dict(success=[dict(request_put=dict(
                    key=b64("confman/health/x"), value=b64("{}")))]))):
            self.assertRegex(self.ask(api, method, path, body).body, b"space exceeded", path)

    def check_emergencies(self):
        self.prepare_services()
        self.prepare_the_rest()
        self.fill()
        self.ok("consul", "PUT", "/v1/agent/maintenance?enable=true")
        self.assertEqual(self.instances("web"), 0)
        self.ok("consul", "PUT", "/v1/agent/maintenance?enable=false")
        self.check_services()
        self.check_the_rest()
        self.check_refusals()
        self.assertGreater(self.metric("confman_reserve_used_bytes"), 0)

    def test_at_the_memory_limit(self):
        self.start("--store-bytes-max", "8000000")
        self.check_emergencies()

    @isolated
    def test_on_a_full_disk_after_useless_deletes(self):
        disk = self.enterContext(tempfile.TemporaryDirectory())
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=300m", "tmpfs", disk], check=True)
        self.addCleanup(subprocess.run, ["umount", "-l", disk], check=True)
        self.start("--data-dir", disk + "/data")
        self.prepare_services()
        self.prepare_the_rest()
        size = shutil.disk_usage(disk).used + (8 << 20)
        subprocess.run(["mount", "-o", "remount,size=%d" % size, disk], check=True)
        self.fill()
        for key in ("x" * 500000, "x"):
            while (answer := self.ask("rest", "POST", "/v3/kv/deleterange",
                                      dict(key=b64(key)))).status == 200:
                pass
            self.assertIn(b"space exceeded", answer.body)
        self.check_services()
        self.check_the_rest()
        self.check_refusals()
        while self.ask("rest", "PUT", ACCOUNT, dict(roles=[], disabled=True)).status < 300:
            pass
        self.ok("rest", "DELETE", ACCOUNT)

    def test_disabling_an_auth_method_again_is_no_emergency(self):
        self.start("--quota-backend-bytes", "2000000")
        disable = ("vault", "DELETE", "/v1/sys/auth/approle")
        self.prepare_the_rest()
        self.ok(*disable)
        self.ok("vault", "POST", "/v1/auth/approle/role/r", dict(token_policies="app"))
        self.fill()
        self.ok("vault", "DELETE", "/v1/sys/auth/userpass")
        self.ok("vault", "DELETE", "/v1/sys/auth/userpass")
        for i in range(80):  # These exceed the share of the lowest class.
            self.ok("rest", "PUT", "/v1/flags/f%d" % i,
                    dict(FLAG, state="DISABLED", metadata=dict(padding="x" * 60000)))
        self.ok(*disable)
        self.refused(*disable)

    def test_repeated_maintenance_leaves_space_for_a_kill_switch(self):
        self.start("--quota-backend-bytes", "2000000")
        instance = self.register("web")
        self.ok("rest", "PUT", "/v1/flags/kill", FLAG)
        self.fill()
        for i in range(206):  # Use most of the share first, to need fewer toggles.
            self.ok("rest", "PUT", "/v1/flags/f%d" % i,
                    dict(FLAG, state="DISABLED", metadata=dict(padding="x" * 60000)))
        mode = dict(instance_id=instance, on=True, reason="x" * 200)
        while self.ask("rest", "PUT", "/v1/maintenance", mode).status < 300:
            mode["on"] = not mode["on"]
        self.refused("rest", "PUT", "/v1/maintenance", mode)
        self.ok("rest", "PUT", "/v1/flags/kill",
                dict(FLAG, state="DISABLED", metadata=dict(padding="x" * 1000)))

    def use_reserve(self, flags):
        for i in flags:
            self.ok("rest", "PUT", "/v1/flags/f%d" % i,
                    dict(FLAG, state="DISABLED", metadata=dict(padding="x" * 60000)))

    def test_only_account_edits_that_reduce_access_are_emergencies(self):
        self.start("--quota-backend-bytes", "2000000")
        for role in "ab":
            self.cli("role", "add", role)
        self.ok("rest", "PUT", ACCOUNT, dict(roles=["a"]))
        self.ok("rest", "POST", ACCOUNT + "?action=key", {})
        rotate = ("rest", "POST", ACCOUNT + "?action=rotate", dict(grace_s=0))
        self.fill()
        self.ok("rest", "PUT", ACCOUNT, dict(roles=["a"]))
        self.use_reserve(range(80))
        for roles in ["a"], ["a", "b"]:
            self.refused("rest", "PUT", ACCOUNT, dict(roles=roles))
        self.ok("rest", "PUT", ACCOUNT, dict(roles=["b"]))
        key_id = self.ok(*rotate).json["key"].split("_")[2]
        self.use_reserve(range(80, 220))
        self.refused("rest", "PUT", ACCOUNT, dict(roles=["a"]))
        self.refused(*rotate)
        self.ok("rest", "DELETE", ACCOUNT + "?key=" + key_id)
        for body in dict(roles=[]), dict(roles=[], disabled=True):
            self.ok("rest", "PUT", ACCOUNT, body)
            self.refused("rest", "PUT", ACCOUNT, body)
        self.ok("rest", "DELETE", ACCOUNT)

    def test_edits_of_vault_access_leave_space_for_emergencies(self):
        self.start("--quota-backend-bytes", "2000000")
        self.prepare_the_rest()
        user, policy = "/v1/auth/userpass/users/u", "/v1/sys/policy/app"
        deny = dict(policy='path "secret/*" { capabilities = ["deny"] }')
        self.ok("vault", "POST", user, dict(password="x"))
        self.ok("vault", "POST", policy, dict(policy=deny["policy"].replace("deny", "read")))
        read, token = ("vault", "GET", "/v1/secret/data/db"), {"X-Vault-Token": self.role_token}
        self.fill()
        self.ok(*read, **token)
        edits = {user: dict(password="y"), policy: deny,
                 "/v1/auth/approle/role/r": dict(secret_id_bound_cidrs="127.0.0.1/32")}
        for path, body in edits.items():
            self.ok("vault", "POST", path, body)
            self.refused("vault", "POST", path + "-new", body)
        self.assertEqual(self.ask(*read, **token).status, 403)
        self.ok("vault", "POST", "/v1/auth/userpass/login/u", dict(password="y"))
        self.ok("vault", "POST", "/v1/sys/policy/default", deny)
        self.use_reserve(range(80))
        for path, body in edits.items():
            self.refused("vault", "POST", path, body)
            self.ok("vault", "DELETE", path)

    def test_only_secret_edits_that_withdraw_a_version_are_emergencies(self):
        self.start("--quota-backend-bytes", "2000000")
        self.cli("secret", "put", "db", "password=x")
        first = dict(versions=[1])
        self.fill()
        self.ok("vault", "POST", "/v1/secret/metadata/db", dict(max_versions=5))
        self.use_reserve(range(80))
        self.refused("vault", "POST", "/v1/secret/metadata/db", dict(max_versions=6))
        self.ok("vault", "POST", "/v1/secret/delete/db", first)
        for verb in "delete", "undelete":
            self.refused("vault", "POST", "/v1/secret/%s/db" % verb, first)
        self.ok("vault", "POST", "/v1/secret/destroy/db", first)

    def test_under_the_nospace_alarm_and_after_replaying_the_log(self):
        self.start("--quota-backend-bytes", "2000000")
        self.check_emergencies()
        self.node.kill()
        self.node.start()
        self.headers = self.login()
        self.assertIn(b"DISABLED", self.ok("rest", "GET", "/v1/flags/checkout").body)
        self.assertEqual(self.metric("confman_nospace"), 1)

    def test_under_a_quota_on_all_keys(self):
        self.start()
        self.prepare_services()
        self.cli("quota", "set", "prefix", "", "--max-bytes", "1")
        self.check_services()

    def test_withdrawals_over_a_quota_on_their_own_keys(self):
        self.start()
        self.ok("rest", "PUT", "/v1/flags/ramped", dict(FLAG, state="DISABLED"))
        rollout = self.ok("rest", "POST", "/v1/rollouts", dict(changes=[
            dict(kind="flag", key="ramped", value=FLAG)])).json["id"]
        self.prepare_the_rest()
        self.ok("vault", "POST", "/v1/secret/data/other", dict(data=dict(a="1")))
        for prefix in ("", "confman/secret/", "confman/draft/", "confman/rollout"):
            self.ok("rest", "PUT", "/v1/quotas/prefix/" + prefix, dict(max_keys=1, max_bytes=1))
        self.ok("vault", "DELETE", "/v1/secret/data/other")
        self.refused("vault", "POST", "/v1/secret/metadata/other",
                     dict(custom_metadata=dict(a="b")))
        self.ok("rest", "POST", "/v1/rollouts/%d:pause" % rollout, {})
        self.ok("rest", "POST", "/v1/rollouts/%d:abort" % rollout, {})
        self.ok("rest", "POST", "/v1/drafts/%d:reject" % self.draft.json["id"], dict(text="no"))
        self.ok("vault", "POST", "/v1/secret/delete/db", dict(versions=[1]))

    def test_a_eureka_client_reports_its_status_over_a_quota(self):
        self.start()
        self.ok("rest", "POST", EUREKA, dict(instance=info("shop", "one", lastDirtyTimestamp="1")))
        self.cli("quota", "set", "prefix", "", "--max-bytes", "1", "--max-keys", "1")
        for status in ("DOWN", "UP", "STARTING", "OUT_OF_SERVICE", "UP", "DOWN"):
            self.ok("rest", "POST", EUREKA, dict(instance=info("shop", "one", status=status)))
            self.assertEqual(self.instances("shop"), status == "UP", status)
        self.ok("rest", "PUT", EUREKA + "/one:shop:8080/status?value=UP")
        self.assertEqual(self.instances("shop"), 1)
        for grown in (info("shop", "two"), info("shop", "one", metadata=dict(a="x" * 500))):
            self.refused("rest", "POST", EUREKA, dict(instance=grown))

    def test_maintenance_over_a_quota_needs_a_short_reason(self):
        self.start()
        mode = dict(instance_id=self.register("web"), on=True)
        self.ok("consul", "PUT", "/v1/agent/service/register", dict(Name="db"))
        self.ok("consul", "PUT", "/v1/agent/maintenance?enable=true")
        self.ok("rest", "PUT", "/v1/maintenance", dict(mode, reason="x" * 60000))
        self.cli("quota", "set", "prefix", "confman/maintenance/", "--max-bytes", "1")
        self.ok("rest", "PUT", "/v1/maintenance", dict(mode, on=False))
        self.refused("rest", "PUT", "/v1/maintenance", dict(mode, reason="x" * 4096))
        self.ok("rest", "PUT", "/v1/maintenance", dict(mode, reason="x" * 4000))
        self.assertEqual(self.instances("web"), 0)
        for path in ("/v1/agent/service/maintenance/db", "/v1/agent/maintenance"):
            self.refused("consul", "PUT", path + "?enable=true&reason=" + "x" * 4096)
            self.ok("consul", "PUT", path + "?enable=true&reason=" + "x" * 4000)

    def test_the_reserve_is_limited_and_compaction_refills_it(self):
        self.start("--quota-backend-bytes", "2000000")
        self.ok("rest", "PUT", "/v1/flags/checkout", FLAG)
        self.ok("rest", "PUT", "/v1/flags/ramped", dict(FLAG, state="DISABLED"))
        self.cli("rollout", "start", "ramped", json.dumps(FLAG), "--flag", "--waves", "10%,50%")
        self.fill()

        def switch_off(name):
            padding = datetime.datetime.now().isoformat() + "x" * 60000
            flag = dict(FLAG, state="DISABLED", metadata=dict(padding=padding))
            return self.ask("rest", "PUT", "/v1/flags/" + name, flag).status
        edits = [switch_off("edited") for _ in range(80)]
        self.assertEqual((edits[1], edits[60], edits[-1]), (200, 200, 507))
        self.assertLessEqual(self.metric("confman_reserve_used_bytes"), 4 << 20)
        # A real kill switch still works, also in a transaction with a flag that is off already.
        self.ok("rest", "POST", "/v1/txn", dict(changes=[
            dict(kind="flag", key=key, value=dict(FLAG, state="DISABLED", metadata=dict(
                padding="x" * 60000))) for key in ("edited", "checkout")]))
        self.assertEqual(switch_off("ramped"), 200)  # It is stored as off, but partly on.
        statuses = [switch_off("new%d" % i) for i in range(220)]
        self.assertEqual((statuses[180], statuses[-1]), (201, 507))
        self.assertLessEqual(self.metric("confman_reserve_used_bytes"), 16 << 20)
        revision = self.metric("etcd_debugging_mvcc_current_revision")
        self.cli("compact", "%d" % revision)
        wait_until(lambda: switch_off("last") == 201, SECONDS, "the reserve has room again")


# The reserve also exists if the log cannot grow although the file system reports free space.


@pytest.mark.cluster
@confman_only
@pytest.mark.check
def test_emergency_writes_when_no_segment_can_be_allocated() -> None:
    with Cluster(2) as cluster:
        def put(path: str, body: object) -> int:
            return cluster.leader().rest.ask("PUT", path, body).status

        def limit_files(size: int) -> None:
            for member in cluster.running():
                resource.prlimit(member.process.pid, resource.RLIMIT_FSIZE,
                                 (size, resource.RLIM_INFINITY))

        assert put("/v1/flags/f", dict(enabled=True)) == 201
        limit_files(SEGMENT_BYTES - 1)
        for _ in range(70):  # a little more than one segment, so that the spare is in use
            if put("/v1/keys/fill", bytes(1 << 20)) == 507:
                break
        wait_until(lambda: all(m.metrics()["confman_nospace"] for m in cluster.running()),
                   SECONDS, "the disks count as full")
        assert put("/v1/keys/a", b"a") == 507
        assert put("/v1/flags/f", dict(enabled=False)) == 200
        limit_files(resource.RLIM_INFINITY)
        wait_until(lambda: put("/v1/keys/a", b"a") < 300, SECONDS, "writes resume")
