"""Each setting that the cluster can store takes effect without a restart."""
import contextlib
import os
import pathlib
import re
import signal
import socket
import threading
import time
import urllib.parse
from typing import Any
from unittest import mock

import dns.rcode
import grpc
import pytest

from lib import routes
from lib.agent import Agent
from lib.clock import fake_clock
from lib.databases import Postgres
from lib.dns_client import free_both
from lib.etcd_api import Api, pb
from lib.events import Events
from lib.fleet import Gates, Program, vector
from lib.http_client import Answer, RestClient
from lib.issuer import Issuer
from lib.live_settings import COVERED, SECONDS, LiveCase, follows
from lib.node import ROOT, Node, confman_only, free_port
from lib.projects import Team, add_user, enable_auth
from lib.regions import Federation
from lib.s3 import S3
from lib.seal import sealed_node
from lib.targets import Hook
from lib.vault_databases import issue, mount
from lib.vault_servers import Confman


def test_every_storable_setting_has_a_test() -> None:
    source = pathlib.Path(ROOT, "src/node/params/param_scope.c").read_text()
    listed = source.split("stored[] =")[1].split(";")[0]
    assert set(re.findall(r"[a-z][a-z-]+", listed)) == COVERED


class OpenCase(LiveCase):
    args: tuple[str, ...] = ()

    @classmethod
    def setUpClass(cls) -> None:
        os.environ["no_proxy"] = "*"
        cls.node = sealed_node(args=cls.args)
        cls.node.args += ["--audit-log", cls.node.folder + "/audit",
                          "--listen-dns", "127.0.0.1:%d" % free_both(),
                          "--listen-consul", "127.0.0.1:%d" % free_port()]
        cls.root = cls.enterClassContext(cls.node).rest

    def subscribe(self, query: str = "prefix=") -> Events:
        events = Events(self.node.port, "/v1/subscribe?" + query)
        self.addCleanup(events.close)
        return events

    def compact(self) -> None:
        self.node.etcd.must("Compact", revision=self.node.etcd.put("compact"), physical=True)

    def compacted(self) -> float:
        return self.root.metric("etcd_debugging_mvcc_compact_revision")

    def log(self) -> str:
        return pathlib.Path(self.node.log_path).read_text()


@confman_only
@pytest.mark.races
class LimitsTest(OpenCase):
    args = ("--network-threads", "2")

    def api(self, *options: Any) -> Any:
        return self.enterContext(contextlib.closing(Api(self.node.endpoint, options)))

    @follows("request-bytes-max")
    def test_the_size_of_requests_changes_on_open_connections(self) -> None:
        api, http = self.api(), self.enterContext(contextlib.closing(self.root.connect()))
        body = b'{"key":"YQ==","value":"%s"}' % (b"QUFB" * (1 << 20))

        def put(size: int) -> None:
            api.Put(pb.PutRequest(key=b"a", value=b"x" * size), timeout=SECONDS)

        def post(data: bytes) -> int:
            http.request("POST", "/v3/kv/put", data)
            with http.getresponse() as response:
                response.read()
                return response.status
        self.assertEqual(post(b'{"key":"YQ=="}'), 200)
        self.assertRaises(grpc.RpcError, put, 3 << 20)
        self.change(request_bytes_max="4MiB")
        put(3 << 20)
        self.assertEqual(post(body), 200)
        self.change(request_bytes_max=1024)
        self.assertRaises(grpc.RpcError, put, 2000)
        self.assertIn("at most 525312 bytes", self.root.ask("PUT", "config/a", body).text)
        self.node.etcd.delete("a")
        self.compact()

    @follows("store-bytes-max", "quota-backend-bytes")
    def test_a_full_store_takes_writes_once_its_limit_is_raised(self) -> None:
        def is_refused() -> Any:
            return self.node.etcd.refusal("Put", key=b"big", value=b"x" * 500000)
        for name in ("store_bytes_max", "quota_backend_bytes"):
            used = int(self.root.metric("etcd_mvcc_db_total_size_in_bytes"))
            self.change(**{name: used + (4 << 20)})
            self.assertIn("space exceeded", self.until("the store is full", is_refused)[1])
            self.change(**{name: "1GiB"})
            for alarm in self.node.etcd.must("Alarm").alarms:
                self.node.etcd.must("Alarm", action=2, alarm=alarm.alarm, memberID=alarm.memberID)
            self.until("there is room", lambda: not is_refused())
            self.compact()

    @follows("lock-waiters-max")
    def test_waiters_above_a_lowered_limit_keep_their_place(self) -> None:
        api = self.api()

        def lock() -> Any:
            lease = self.node.etcd.must("LeaseGrant", TTL=600).ID
            return api.Lock.future(pb.LockRequest(name=b"lock", lease=lease), timeout=SECONDS)
        held, waiters = lock().result(), []
        for count in (1, 2):
            waiters.append(lock())
            self.until("it waits", lambda: self.root.metric("confman_lock_waiters") == count)
        self.change(lock_waiters_max=1)
        self.assertIn("too many requests", lock().exception().details())
        for waiter in waiters:
            api.Unlock(pb.UnlockRequest(key=held.key), timeout=SECONDS)
            held = waiter.result()

    @follows("range-streams-max")
    def test_range_streams(self) -> None:
        for i in range(40):
            self.node.etcd.put("s/%02d" % i, b"v" * 200000)
        api = self.api(("grpc.http2.lookahead_bytes", 65536), ("grpc.http2.bdp_probe", 0))
        request = pb.RangeRequest(key=b"s/", range_end=b"s0")
        streams = [api.RangeStream(request, timeout=SECONDS) for _ in range(2)]
        firsts = [next(stream) for stream in streams]
        self.change(range_streams_max=1)
        with self.assertRaisesRegex(grpc.RpcError, "too many requests"):
            next(self.api().RangeStream(request, timeout=SECONDS))
        for first, stream in zip(firsts, streams):
            self.assertEqual(sum(len(x.range_response.kvs) for x in (first, *stream)), 40)

    @follows("subscribe-rate", "rate-limit-streams")
    def test_rates_of_streams(self) -> None:
        self.root.put("quotas/prefix/confman/config/default/slow/", dict(rate=1, burst=1))
        self.assertEqual({self.subscribe("prefix=slow/").answer.status for _ in range(5)}, {200})
        self.change(rate_limit_streams="true")
        self.until("a refusal", lambda: self.subscribe("prefix=slow/").answer.status == 429)
        self.change(subscribe_rate=1)
        self.until("a refusal", lambda: self.subscribe().answer.status == 503)

    @follows("deliveries-max", "deliveries-keep-ms")
    def test_deliveries(self) -> None:
        def clients() -> set[str]:
            return {x["client"] for x in self.root.get("deliveries?prefix=")["clients"]}

        def connect(name: str) -> Program:
            program = Program([self.node.endpoint], "default", name + "; instance=1")
            self.addCleanup(program.close)
            return program
        self.root.set_config("delivered", 1)
        stays = connect("stays")
        for name in ("a", "b", "c"):
            connect(name).close()
        self.until("they are gone", lambda: self.root.metric("confman_push_streams") == 1)
        self.assertLessEqual({"stays", "a", "b", "c"}, clients())
        self.change(deliveries_max=2)
        last = connect("last")
        self.assertEqual(clients(), {"stays", "last"})
        last.close()
        self.change(deliveries_keep_ms=0)
        self.until("it is forgotten", lambda: clients() == {"stays"})
        self.root.set_config("delivered", 2)
        self.until("the change", lambda: stays.values["delivered"] == 2)

    @follows("log-level", "slow-request-us")
    def test_log(self) -> None:
        self.refuses("log-level must be", log_level="loud")
        self.change(log_level="error", slow_request_us=1)
        slow, lines = self.root.metric("confman_requests_slow_total"), self.log()
        self.root.set_config("slow", 1)
        self.assertGreater(self.root.metric("confman_requests_slow_total"), slow)
        self.assertEqual(self.log(), lines)
        self.change(log_level="warn")
        self.until("a line", lambda: self.root.set_config("slow", time.time()) and
                   "slow request" in self.log()[len(lines):])

    @follows("audit-log-bytes", "audit-log-files")
    def test_the_audit_log_is_rotated(self) -> None:
        def files() -> list[str]:
            return sorted(p.name for p in pathlib.Path(self.node.folder).glob("audit.*"))
        self.assertEqual(files(), [])
        self.change(audit_log_bytes=4096, audit_log_files=6)
        self.until("a sixth file", lambda: [self.node.etcd.put("k" * 500) for _ in range(3)] and
                   "audit.6" in files())


@confman_only
class ServicesTest(OpenCase):
    @follows("dns-answer-limit", "dns-service-ttl", "dns-node-ttl", "dns-only-passing")
    def test_dns_answers(self) -> None:
        for i, status in enumerate(("passing", "passing", "warning")):
            self.node.consul_api.put("catalog/register", dict(
                Node="n%d" % i, Address="192.0.2.%d" % i, Service=dict(Service="web"),
                Check=dict(Name="c", ServiceID="web", Status=status)))

        def look(name: str = "web.svc") -> tuple[int, int]:
            records = self.node.resolver.ask(name).answer[0]
            return len(records), records.ttl
        self.assertEqual((look(), look("n1.node.consul")), ((3, 0), (1, 0)))
        self.change(dns_only_passing="true", dns_service_ttl="1m", dns_node_ttl=7)
        self.assertEqual((look(), look("n1.node.consul")), ((2, 60), (1, 7)))
        self.change(dns_answer_limit=1)
        self.assertEqual(look(), (1, 60))

    @follows("rate-limit-dns")
    def test_rate_of_dns(self) -> None:
        def is_refused() -> bool:
            return self.node.resolver.ask("none.svc").rcode() == dns.rcode.REFUSED
        self.root.put("quotas/user/service:dns", dict(rate=1, burst=1))
        self.assertFalse(any(is_refused() for _ in range(5)))
        self.change(rate_limit_dns="true")
        self.until("a refusal", is_refused)

    @follows("probe-allow")
    def test_addresses_of_health_checks(self) -> None:
        target = self.enterContext(socket.create_server(("127.0.0.2", 0), backlog=1024))
        self.node.consul_api.register("db", Check=dict(TCP="%s:%d" % target.getsockname(),
                                                       Interval="100ms"))

        def says(words: str) -> None:
            self.until(words, lambda: words in str(self.node.consul_api.get("health/checks/db")))
        says("probe-allow")
        self.refuses("probe-allow", probe_allow="127.0.0.2/99")
        self.change(probe_allow="127.0.0.2/32")
        says("Success")
        self.change(probe_allow=None)
        says("probe-allow")

    @follows("certificates-max")
    def test_a_grant_gets_fewer_certificates(self) -> None:
        self.node = self.enterContext(sealed_node())
        self.root = self.node.rest
        for method, path, body in (routes.PROJECT, routes.CA, routes.GRANT):
            self.root.must(method, path.format(n=1), body)
        issue_one = "POST", routes.CERTIFICATE[1], dict(csr=routes.CSR)
        self.root.expect(201, *issue_one)
        self.change(certificates_max=1)
        self.root.expect(409, *issue_one)

    @pytest.mark.check
    @follows("problem-delay")
    def test_problems_are_told_sooner(self) -> None:
        self.node = self.enterContext(sealed_node(args=["--problem-delay", "1d"]))
        self.root, hook = self.node.rest, self.enterContext(Hook())
        self.root.post("notifications", dict(url=hook.url, kind="webhook"))
        instance = self.root.register("down", port=1, ttl_s=3600)
        self.root.post("heartbeat", dict(instance_id=instance, status="critical"))
        self.change(problem_delay=1)
        self.until("the news", lambda: any(b"down is down" in r.body for r in list(hook.posts)))

    @pytest.mark.check
    @follows("dead-node-timeout-s")
    def test_dead_nodes(self) -> None:
        def health() -> Any:
            return [c["Status"] for c in self.node.consul_api.get("health/node/host")]
        agent = Agent(self.node.address_of("--listen-consul"), "host", ["--heartbeat-ttl", "1s"])
        self.addCleanup(agent.close)
        agent.start()
        self.until("its node", health)
        agent.stop(signal.SIGKILL)
        self.until("it is dead", lambda: health() == ["critical"])
        self.change(dead_node_timeout_s=1)
        self.until("it is removed", lambda: not health())


@confman_only
class RetentionTest(OpenCase):
    def versions(self, key: str) -> list[int]:
        return [x["value"] for x in self.root.get("history/" + key)["items"]]

    def publish_draft(self, value: int) -> str:
        path = "drafts/%d" % self.root.post("txn?as=draft", [dict(key="d", value=value)])["id"]
        self.root.post(path + ":publish", {})
        return path

    @follows("auto-compaction-mode", "auto-compaction-retention")
    def test_compaction(self) -> None:
        self.refuses("number of revisions", auto_compaction_mode="revision",
                     auto_compaction_retention="1h")
        for mode, retention in (("revision", "1"), ("periodic", "1s")):
            revision = self.node.etcd.put("a")
            self.change(auto_compaction_mode=mode, auto_compaction_retention=retention)
            self.until("a compaction", lambda: self.compacted() >= revision)
            self.change(auto_compaction_retention="0")

    def test_a_restart_does_not_compact_by_the_overridden_retention(self) -> None:
        self.node = self.enterContext(Node(args=["--auto-compaction-mode", "revision",
                                                 "--auto-compaction-retention", "1"]))
        self.root = self.node.rest
        self.change(auto_compaction_retention=20)
        revisions = [self.node.etcd.put("a") for _ in range(10)]
        self.node.kill()
        self.node.start()
        revisions += [self.node.etcd.put("a") for _ in range(20)]
        self.until("a compaction", lambda: self.compacted() >= revisions[0])
        self.assertLessEqual(self.compacted(), self.root.get("status")["revision"] - 20)

    @follows("sink-hold-revisions", "sink-hold-s")
    def test_a_sink_holds_compaction_back(self) -> None:
        def holds() -> float:
            return self.root.metric("confman_sink_compactions_held_total")
        self.change(auto_compaction_mode="revision", auto_compaction_retention=1)
        self.addCleanup(self.node.etcd.delete, "confman/sink/s/status")
        for name in ("sink_hold_revisions", "sink_hold_s"):
            self.change(auto_compaction_retention=0)
            status = '{"revision":%d,"state":"failing"}' % self.node.etcd.put("a")
            self.node.etcd.put("confman/sink/s/status", status)
            revision, before = self.root.set_config("unread", name)["revision"], holds()
            self.change(auto_compaction_retention=1)
            self.until("it is held", lambda: holds() > before)
            self.assertLess(self.compacted(), revision)
            self.change(**{name: 0})
            self.until("a compaction", lambda: self.compacted() >= revision)
            self.change(**{name: None})

    @follows("history-keep", "drafts-keep")
    def test_counts(self) -> None:
        drafts = [self.publish_draft(value) for value in range(4)]
        self.compact()
        self.assertEqual(self.versions("d"), [3, 2, 1, 0])
        self.change(history_keep=2, drafts_keep=1)
        self.compact()
        self.assertEqual(self.versions("d"), [3, 2])
        self.until("one draft", lambda: [self.root.ask("GET", path).status for path in drafts] ==
                   [404, 404, 404, 200])

    @pytest.mark.check
    @follows("history-keep-days", "drafts-keep-days")
    def test_ages(self) -> None:
        set_clock = self.enterContext(fake_clock(pathlib.Path(self.node.folder)))
        self.node = self.enterContext(Node())
        self.root = self.node.rest
        draft = [self.publish_draft(value) for value in range(2)][0]
        self.node.stop()    # A server distrusts a clock that jumps while it runs.
        set_clock(3)
        self.node.start()
        self.compact()
        self.assertEqual(self.versions("d"), [1, 0])
        self.change(history_keep_days=1, drafts_keep_days=1)
        self.until("no draft", lambda: self.root.ask("GET", draft).status == 404)
        self.compact()
        self.assertEqual(self.versions("d"), [1])


@confman_only
class GatesTest(OpenCase):
    args = ("--rollout-step-ms", "10")

    def setUp(self) -> None:
        super().setUp()
        self.root.set_config("a", 0)
        self.addCleanup(Program([self.node.endpoint], "default", "app; instance=1").close)

    def serve(self) -> Gates:
        gates = Gates()
        self.addCleanup(gates.server_close)
        self.addCleanup(gates.shutdown)
        return gates

    def start(self, **plan: Any) -> Answer:
        changes = [dict(key="a", value=self.root.get("config/a")["value"] + 1)]
        return self.root.ask("POST", "rollouts", dict(dict(changes=changes, bake_s=0), **plan))

    def ends(self, started: Answer) -> str:
        self.assertLess(started.status, 300, started)
        path = "rollouts/%d" % started.json["id"]
        self.until("its end", lambda: self.root.get(path)["state"] in ("done", "undone"))
        return path

    @follows("rollout-metrics", "rollout-hooks", "rollout-gate-interval-ms")
    def test_a_running_rollout_asks_the_new_servers(self) -> None:
        old, new = self.serve(), self.serve()
        new.query = mock.Mock(return_value=vector(0))
        new.hook = mock.Mock(return_value=(200, dict(go=True)))
        plan = dict(bake_s=600, gates=[dict(query="errors", max=1), dict(hook="smoke")])
        self.assertIn("no parameter rollout-metrics", self.start(**plan).text)
        self.change(rollout_metrics=old.url, rollout_hooks="smoke=" + old.url,
                    rollout_gate_interval_ms="1h")
        started = self.start(**plan)
        self.change(rollout_metrics=new.url, rollout_hooks="smoke=" + new.url,
                    rollout_gate_interval_ms=10)
        self.until("many queries", lambda: min(new.query.call_count, new.hook.call_count) > 10)
        self.root.post("rollouts/%d:abort" % started.json["id"], {})
        self.ends(started)

    @follows("rollout-metrics-insecure")
    def test_plain_http_needs_consent(self) -> None:
        """The server takes gates.localhost for another machine, but libcurl knows better."""
        url = self.serve().url.replace("127.0.0.1", "gates.localhost")
        self.refuses("must be an https URL", rollout_hooks="smoke=" + url)
        self.change(rollout_hooks="smoke=" + url, rollout_metrics_insecure="true",
                    rollout_gate_interval_ms=10)
        self.assertEqual(self.root.get(self.ends(self.start(gates=[dict(hook="smoke")])))["state"],
                         "done")

    @follows("rollouts-keep")
    def test_finished_rollouts(self) -> None:
        first, last = self.ends(self.start()), self.ends(self.start())
        self.change(rollouts_keep=1)
        self.until("it is removed", lambda: self.root.ask("GET", first).status == 404)
        self.root.get(last)


@confman_only
@pytest.mark.races
class BackupsTest(OpenCase):
    s3: S3

    @classmethod
    def setUpClass(cls) -> None:
        cls.s3 = cls.enterClassContext(S3())
        with mock.patch.dict(os.environ, cls.s3.environment(), clear=True):
            super().setUpClass()

    def uploaded(self, prefix: str) -> list[str]:
        return sorted(key for key in list(self.s3.objects) if key.startswith(prefix + "/"))

    @follows("backup-url", "backup-interval-s", "backup-keep")
    def test_backups_start_change_and_stop(self) -> None:
        self.refuses("must have the form s3://", backup_url="ftp://backups")
        self.change(backup_url="s3://backups/a")
        first, = self.until("an upload", lambda: self.uploaded("a"))
        self.change(backup_interval_s=1, backup_keep=1)
        self.until("it is replaced", lambda: first not in self.uploaded("a"))
        self.change(backup_url=None, backup_interval_s=None)
        self.assertIn("neither backup-url", self.root.ask("POST", "snapshot:upload").text)

    def test_an_upload_in_flight_moves_to_the_new_bucket(self) -> None:
        began, may_end = threading.Event(), threading.Event()
        self.addCleanup(may_end.set)

        def hang_once(method: str, query: Any) -> None:
            if method == "PUT" and not began.is_set():
                began.set()
                may_end.wait()
        self.enterContext(mock.patch.object(self.s3, "refuses", hang_once))
        self.change(backup_url="s3://backups/hangs")
        self.assertTrue(began.wait(SECONDS))
        requested = self.root.send("POST", "snapshot:upload")
        self.change(backup_url="s3://backups/b")
        answer = requested.read()
        self.assertEqual(answer.status, 200, answer)
        self.assertIn("b/" + answer.json["bucket_file"], self.uploaded("b"))
        self.assertEqual(self.root.metric("confman_backups_failed_total"), 0)


@confman_only
class AuditTest(LiveCase):
    @follows("audit-required")
    def test_secrets_need_a_working_log(self) -> None:
        self.node = sealed_node()
        pipe = self.node.folder + "/pipe"
        os.mkfifo(pipe)
        self.node.args += ["--audit-log", pipe]
        with open(pipe, "rb+", buffering=0):
            self.root = self.enterContext(self.node).rest
        self.root.put("secrets/db", dict(data=dict(a="b")))
        self.change(audit_required="true")
        self.root.expect(503, "GET", "secrets/db")
        self.change(audit_required="false")
        self.root.get("secrets/db")


@confman_only
class DatabaseTest(LiveCase):
    @pytest.mark.check
    @follows("vault-leases-max")
    def test_leases(self) -> None:
        database = self.enterContext(Postgres())
        server = self.enterContext(contextlib.closing(Confman()))
        self.root = server.node.rest.using(user="root:pw")
        mount(server, database)
        issue(server)
        self.change(vault_leases_max=1)
        self.assertIn("--vault-leases-max", str(server.ask("GET", "database/creds/app")))
        self.change(vault_leases_max=2)
        issue(server)


@confman_only
@pytest.mark.check
@pytest.mark.cluster
class RegionsTest(LiveCase):
    def setUp(self) -> None:
        super().setUp()
        self.both = self.enterContext(Federation(eu=1, us=1))
        self.eu, self.us = self.both.join()
        self.root = self.us.door.rest

    @follows("region-log-bytes", "region-conflicts-max")
    def test_what_a_partition_leaves_behind(self) -> None:
        self.eu.cli("region", "share", "r/", "replicated")
        self.both.settle()
        with self.both.without(self.eu):
            for region in (self.eu, self.us):
                for i in range(20):
                    region.do("PUT", "keys/r/%d" % i, region.name * 500)
            self.until("a log", lambda: self.root.metric("confman_region_outbox_bytes") > 4096)
            self.change(region_log_bytes=4096)
            self.until("less", lambda: self.root.metric("confman_region_outbox_bytes") <= 4096)
        self.until("conflicts", lambda: self.eu.count("confman/conflict/") > 5)
        self.root = self.eu.door.rest
        self.change(region_conflicts_max=5)
        self.until("five conflicts", lambda: self.root.metric("confman_region_conflicts") == 5)

    @follows("region-trust", "region-trust-strict")
    def test_trust_in_the_users_of_an_absent_home(self) -> None:
        add_user(self.eu.door.rest, "dev")
        add_user(self.eu.door.rest, "root")
        self.eu.door.rest.put("users/root", dict(roles=["root"]))
        self.both.settle()
        for region in (self.us, self.eu):
            region.cli("auth", "enable")
        self.root, dev = (self.us.door.rest.using(user=name + ":pw") for name in ("root", "dev"))
        for region in (self.eu, self.us):
            region.headers["authorization"] = self.root.headers["authorization"]
        with self.both.without(self.eu):
            self.change(region_trust=3)
            self.until("the alarm", lambda: "trust" in [
                alarm["kind"] for alarm in self.root.get("regions")["alarms"]])
            dev.get("regions")
            self.change(region_trust_strict="true")
            self.assertEqual(dev.ask("GET", "regions").json["code"], "region_distrust")


@confman_only
@pytest.mark.races
class AccessTest(LiveCase):
    issuer: Issuer
    team: Team

    @classmethod
    def setUpClass(cls) -> None:
        os.environ["no_proxy"] = "127.0.0.1"
        cls.issuer = cls.enterClassContext(contextlib.closing(Issuer()))
        cls.node = cls.enterClassContext(sealed_node(args=["--oidc-fetch-gap", "100"]))
        cls.root = enable_auth(cls.node)
        cls.team = Team(cls.root, "shop")
        for role in ("dev", "ops"):
            cls.root.put("roles/" + role, dict(grants=[
                dict(environment="default", prefix="", verbs=["read"])]))

    def use(self, issuer: Issuer, **more: Any) -> None:
        self.change(**dict(dict(oidc_issuer=issuer.url, oidc_client_id="confman"), **more))
        self.until("discovery", lambda: self.node.rest.ask("GET", "login/oidc").status == 302)

    def user(self, token: str) -> str | None:
        answer = self.node.rest.expect((200, 401), "GET", "me", token=token)
        return answer.json.get("user") if answer.status == 200 else None

    def roles(self, user: str) -> list[str]:
        return self.root.get("users/oidc:" + user)["roles"]

    def begin_login(self) -> tuple[str, dict[str, str]]:
        """Returns the issuer's page, and the header that the callback needs."""
        headers = self.node.rest.expect(302, "GET", "login/oidc").headers
        return headers["location"], dict(cookie=headers["set-cookie"].split(";")[0])

    def callback(self, page: str) -> str:
        origin, _, path = page.partition("/realm")
        url = RestClient(origin).ask("GET", "/realm" + path).headers["location"]
        return url.partition("/v1/")[2]

    def log_in(self) -> RestClient:
        page, cookie = self.begin_login()
        answer = self.node.rest.expect(302, "GET", self.callback(page), headers=cookie)
        cookies = re.findall(r"confman_\w+=[^;,]+", answer.headers["set-cookie"])
        return self.node.rest.using(headers=dict(cookie="; ".join(cookies)))

    @follows("oidc-issuer", "oidc-client-id")
    def test_the_issuer_starts_changes_and_stops(self) -> None:
        other = self.enterContext(contextlib.closing(Issuer()))
        tokens = self.issuer.token(), other.token(), other.token(aud="new")

        def accepted() -> list[bool]:
            return [self.user(token) == "oidc:ann" for token in tokens]
        self.assertEqual(accepted(), [False, False, False])
        self.refuses("https", oidc_issuer="ftp://127.0.0.1", oidc_client_id="confman")
        self.use(self.issuer)
        self.assertEqual(accepted(), [True, False, False])
        self.use(other)
        self.assertEqual(accepted(), [False, True, False])
        self.use(other, oidc_client_id="new")
        self.assertEqual(accepted(), [False, False, True])
        self.change(oidc_issuer=None, oidc_client_id=None)
        self.assertEqual(accepted(), [False, False, False])
        self.node.rest.expect(404, "GET", "login/oidc")

    def test_a_login_in_flight_ends_with_its_issuer(self) -> None:
        self.use(self.issuer)
        self.assertTrue(self.user(self.issuer.token()))     # No fetch of keys is running any more.
        page, cookie = self.begin_login()
        callback = self.callback(page)
        self.issuer.gate.clear()
        self.addCleanup(self.issuer.gate.set)
        login = self.node.rest.send("GET", callback, headers=cookie)
        self.until("the exchange", lambda: self.issuer.waiting)
        self.change(oidc_issuer=None, oidc_client_id=None)
        self.issuer.gate.set()
        self.assertGreaterEqual(login.read().status, 400)

    @pytest.mark.check
    def test_a_refresh_token_never_goes_to_another_issuer(self) -> None:
        other = self.enterContext(contextlib.closing(Issuer()))
        self.use(self.issuer)
        # Its ID token has nearly used up the minute that clocks may differ by.
        self.enterContext(mock.patch.object(self.issuer, "claims", dict(ttl=-55)))
        session = self.log_in()
        self.use(other)
        self.until("the session ends", lambda: session.ask("GET", "me").status == 401)
        self.assertEqual(other.count("/token"), 0)

    @follows("oidc-audience", "oidc-user-claim", "oidc-require")
    def test_cached_tokens_are_judged_again(self) -> None:
        token = self.issuer.token(aud="api", oid="7", team="a")
        self.use(self.issuer)
        for user, change in (("oidc:ann", dict(oidc_audience="api")),
                             ("oidc:7", dict(oidc_user_claim="oid")),
                             (None, dict(oidc_require="team=b")),
                             ("oidc:7", dict(oidc_require="team=a")),
                             (None, dict(oidc_audience="other"))):
            self.change(**change)
            self.assertEqual(self.user(token), user, change)

    @follows("oidc-map")
    def test_the_map_applies_to_sessions_and_streams(self) -> None:
        self.refuses("claim=value:role", oidc_issuer=self.issuer.url, oidc_client_id="confman",
                     oidc_map="groups")
        self.use(self.issuer, oidc_map="groups=a:dev,groups=b:ops")
        self.enterContext(mock.patch.object(self.issuer, "claims", dict(sub="web", groups=["b"])))
        session = self.log_in()
        session.get("config")
        token = self.issuer.token(sub="job", groups=["a"])
        stream = Events(self.node.port, "/v1/subscribe?prefix=",
                        dict(authorization="Bearer " + token))
        self.addCleanup(stream.close)
        self.assertEqual((stream.answer.status, self.roles("job")), (200, ["dev"]))
        self.change(oidc_map="groups=c:dev")
        events: list[Any] = list(iter(stream.next, None))
        self.assertNotIn("auth_token", str(events))     # The client may present its token again.
        self.assertTrue(self.user(token))
        self.assertEqual(self.roles("job"), [])
        self.until("the session loses its role", lambda: self.roles("web") == [])

    @follows("oidc-groups-claim", "oidc-role-ttl")
    def test_groups(self) -> None:
        self.use(self.issuer)
        self.root.post(self.team.path + "/members", dict(user="group:oidc:staff", role="viewer"))
        token = self.issuer.token(sub="bob", teams=["staff"], groups=[])
        self.assertEqual((self.user(token), self.roles("bob")), ("oidc:bob", []))
        self.change(oidc_groups_claim="teams")
        self.assertTrue(self.user(token))
        self.assertEqual(self.roles("bob"), ["group:oidc:staff"])
        self.change(oidc_role_ttl=1)
        self.until("the group expires", lambda: not self.roles("bob"))

    @follows("oidc-tenants")
    def test_tenants(self) -> None:
        self.enterContext(mock.patch.object(self.issuer, "name", self.issuer.url + "/{tenantid}"))
        tokens = [self.issuer.token(iss=self.issuer.url + "/" + x, tid=x) for x in "ab"]
        for tenant, users in (("a", ["oidc:ann", None]), ("b", [None, "oidc:ann"])):
            self.use(self.issuer, oidc_tenants=tenant)
            self.assertEqual([self.user(token) for token in tokens], users)

    @follows("oidc-scopes", "oidc-redirect-url", "oidc-logout-url", "oidc-session-ttl")
    def test_logins(self) -> None:
        back = self.node.url + "/v1/login/callback?via=settings"
        self.use(self.issuer)
        self.change(oidc_scopes="openid email", oidc_redirect_url=back,
                    oidc_logout_url=self.node.url + "/ui/bye")
        query = dict(urllib.parse.parse_qsl(self.begin_login()[0].partition("?")[2]))
        self.assertEqual((query["scope"], query["redirect_uri"]), ("openid email", back))
        self.assertIn("bye", self.node.rest.ask("GET", "logout/oidc").headers["location"])
        self.change(oidc_redirect_url=None)
        lasting = self.log_in()
        self.change(oidc_session_ttl=1)
        brief = self.log_in()
        self.until("the session ends", lambda: brief.ask("GET", "me").status == 401)
        lasting.get("me")

    @follows("notify-allow", "ui-url")
    def test_notifications(self) -> None:
        hook, owner = self.enterContext(Hook()), self.team.rest["owner"]
        path, target = "notifications?project=shop", dict(url=hook.url, kind="slack")
        self.assertIn("notify-allow", owner.ask("POST", path, target).text)
        self.change(notify_allow=hook.host,
                    ui_url="https://confman.example/ui/")
        owner.post(path, target)
        self.team.rest["developer"].post("drafts", dict(changes=[
            dict(key="shop/a", value=1, environment="prod")]))
        self.assertIn(b"https://confman.example/ui/",
                      self.until("a message", lambda: hook.posts)[0].body)

    @follows("login-failures-max")
    def test_failed_logins(self) -> None:
        def log_in(password: str) -> int:
            return self.node.rest.ask("POST", "login", dict(user="eve", password=password)).status
        add_user(self.root, "eve")
        self.change(login_failures_max=1)
        self.assertIn(429, [log_in("wrong") for _ in range(5)])
        self.change(login_failures_max=0)
        self.assertEqual([log_in("wrong"), log_in("pw")], [401, 200])

    @follows("public-rate")
    def test_rate_of_public_keys(self) -> None:
        key = self.root.post(self.team.path + "/keys", dict(
            role="public", environment="dev", origins=["https://shop.example"]))["key"]

        def stream() -> int:
            events = Events(self.node.port, "/ofrep/v1/events?access=" + key)
            self.addCleanup(events.close)
            return events.answer.status
        self.assertEqual({stream() for _ in range(11)}, {200})
        self.change(public_rate=1)
        self.assertEqual(stream(), 429)

    def test_a_member_without_an_audit_log_cannot_require_one(self) -> None:
        self.refuses("--audit-required needs --audit-log", audit_required="true")
