"""A request is forwarded only if the other region can serve all of it, and that region's refusals
reach the client and the audit log unchanged."""
import base64
import contextlib
import http.client
import json
import pathlib
import subprocess
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from lib.discovery import b64
from lib.etcd_api import pb
from lib.node import confman_bin, confman_only
from lib.regions import Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]

HOME = [("consistency", "home")]
GLOBAL = [("consistency", "GLOBAL_QUORUM")]


def put(key):
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"v"))


def get(key):
    return pb.RequestOp(request_range=pb.RangeRequest(key=key))


def modified_at(key, revision):
    return pb.Compare(key=key, target="MOD", mod_revision=revision)


@confman_only
class Placement(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.all = cls.enterClassContext(Federation(["--consul-config-prefix=configs"], eu=1, us=1))
        cls.eu, cls.us = cls.all.join()
        for region, words in ((cls.eu, "app/eu/ home"), (cls.eu, "r/ replicated"),
                              (cls.us, "us/ home"), (cls.eu, "people/ home eu")):
            region.cli("region", "share", *words.split())
            cls.all.settle()
        cls.kv = cls.enterClassContext(contextlib.closing(cls.us.door.api()))

    def test_a_wide_range_does_not_reach_the_local_keys_of_the_home(self):
        self.eu.do("PUT", "keys/app/local", "1")
        self.us.do("PUT", "keys/app/eu/wide", "1")
        for level in (), ("--consistency", "GLOBAL_QUORUM"):
            self.assertIn("is local", self.us.cli("del", "app/", "--prefix", *level, status=1))
        for key, end in ((b"app/eu/", b"app0"), (b"app/eu/", b"\0"), (b"confman/", b"confman0")):
            with self.assertRaisesRegex(grpc.RpcError, "is local"):
                self.kv.Range(pb.RangeRequest(key=key, range_end=end), metadata=HOME)
        self.kv.Range(pb.RangeRequest(key=b"confman/config/", range_end=b"confman/config0"),
                      metadata=HOME)
        self.us.get("keys?prefix=app/eu/&consistency=home")
        self.us.cli("del", "app/eu/", "--prefix")
        self.assertEqual(self.eu.cli("del", "app/", "--prefix"), "1\n")

    def test_a_large_forwarded_response_in_json(self):
        values = [bytes([i]) * 400000 for i in range(4)]
        for i, value in enumerate(values):
            self.kv.Put(pb.PutRequest(key=b"app/eu/large/%d" % i, value=value), metadata=HOME)
        deleted = request(self.us.door.port, "POST", "/v3/kv/deleterange", dict(
            key=b64("app/eu/large/"), range_end=b64("app/eu/large0"), prev_kv=True),
            {"Grpc-Metadata-Consistency": "home"})
        self.assertEqual(deleted.status, 200)
        self.assertTrue([kv["value"] for kv in deleted.json["prev_kvs"]] == list(map(b64, values)))

    def test_compares_and_reads_count(self):
        shared = b"app/eu/mixed"
        nested = pb.RequestOp(request_txn=pb.TxnRequest(failure=[get(b"local")]))
        cases = [(HOME, [shared], [put(key)]) for key in (b"local", b"r/a", b"us/a")]
        cases += [(HOME, [b"us/a"], [put(shared)]), (HOME, [], [get(b"local"), get(shared)])]
        for level in HOME, GLOBAL:
            cases += [(level, [b"local"], [put(shared)]), (level, [], [put(shared), nested])]
        for level, compared, ops in cases:
            txn = pb.TxnRequest(compare=[modified_at(k, 0) for k in compared], success=ops)
            with self.assertRaisesRegex(grpc.RpcError, "has its home in eu", msg=(level, txn)):
                self.kv.Txn(txn, metadata=level)
        for level, compared, written in (([], shared, b"local"), (GLOBAL, shared, b"local"),
                                         (HOME, b"us/a", b"local"), (HOME, b"r/a", shared)):
            txn = pb.TxnRequest(compare=[modified_at(compared, 0)], success=[put(written)])
            self.assertTrue(self.kv.Txn(txn, metadata=level).succeeded)

    def test_a_transaction_does_not_read_keys_that_this_region_must_not_have(self):
        txn = pb.TxnRequest(success=[get(b"app/eu/a"), get(b"people/a")])
        with self.assertRaisesRegex(grpc.RpcError, "region"):
            self.kv.Txn(txn, metadata=HOME)

    def test_a_forwarded_transaction_compares_the_revisions_of_the_home(self):
        key = b"app/eu/swap"

        def swap(revision, level):
            txn = pb.TxnRequest(compare=[modified_at(key, revision)], success=[put(key)])
            return self.kv.Txn(txn, metadata=level).succeeded
        self.assertTrue(swap(0, GLOBAL))
        for level in HOME, GLOBAL:
            revision = self.kv.Range(pb.RangeRequest(key=key), metadata=HOME).kvs[0].mod_revision
            self.assertEqual([swap(revision, level), swap(revision, level)], [True, False])

    def test_a_mixed_transaction_is_refused_even_if_one_part_changes_nothing(self):
        web = dict(kind="register", service="web", port=80, ttl_s=0)
        self.us.do("PUT", "config/joint", dict(value="old"))
        self.us.do("POST", "txn", dict(changes=[web]))
        for value, port in ("new", 80), ("old", 81), ("old", 80):
            body = dict(changes=[dict(key="joint", value=value), dict(web, port=port)])
            a = self.us.ask("POST", "txn", body)
            self.assertEqual((a.status, a.json.get("code")), (409, "region_mixed"))
        self.assertEqual(self.eu.count("confman/service/default/web/"), 0)
        self.eu.do("POST", "txn", body)
        a = self.eu.ask("POST", "txn?consistency=global_quorum", body)
        self.assertEqual(a.json["code"], "quorum_keys")

    def test_a_blocking_query_ends_when_its_client_leaves(self):
        def wait_for(count):
            line = b"\nconfman_config_polls_waiting %d\n" % count
            eventually(lambda: line in request(self.eu.door.port, "GET", "/metrics").body, line)
        self.eu.do("PUT", "config/polled", dict(value=1))
        path = "/v1/kv/configs/default/polled?dc=eu"
        eventually(lambda: request(self.us.consul, "GET", path).status == 200)
        index = request(self.us.consul, "GET", path).headers["x-consul-index"]
        clients = [http.client.HTTPConnection("127.0.0.1", self.us.consul, 90) for _ in range(2)]
        for c in clients:
            self.addCleanup(c.close)
            c.request("GET", path + "&wait=10m&index=" + index)
        wait_for(2)
        clients[0].close()
        wait_for(1)
        self.eu.do("PUT", "config/polled", dict(value=2))
        self.assertEqual(clients[1].getresponse().status, 200)

    def test_a_linearizable_read_in_the_home_region_meets_a_staleness_limit_of_zero(self):
        self.eu.do("PUT", "config/fresh", dict(value=1))
        path = "config/fresh?max_staleness_ms=0&consistency="
        self.us.do("GET", path + "home")
        with self.all.without(self.us):
            eventually(lambda: self.eu.ask("GET", "config?max_staleness_ms=50").status == 503)
            for level in "linearizable", "home":
                self.eu.do("GET", path + level)

    def test_linearizable_routes_honor_the_maximum_staleness(self):
        with self.all.without(self.us):
            eventually(lambda: self.us.ask("GET", "config?max_staleness_ms=600").status == 503)
            for path in "changes?", "changes?consistency=bounded&", "me?":
                self.assertEqual(self.us.ask("GET", path + "max_staleness_ms=50").status, 503)
                self.assertEqual(self.us.ask("GET", path + "max_staleness_ms=0").status, 503)
                self.us.do("GET", path + "max_staleness_ms=900000")


@confman_only
class Shutdown(unittest.TestCase):
    def test_a_stopping_member_answers_its_forwarded_blocking_queries(self):
        flags = ["--consul-config-prefix=configs"]
        eu, us = self.enterContext(Federation(flags, eu=1, us=1)).join()
        eu.do("PUT", "config/polled", dict(value=1))
        path = "/v1/kv/configs/default/polled?dc=eu"
        eventually(lambda: request(us.consul, "GET", path).status == 200)
        index = request(us.consul, "GET", path).headers["x-consul-index"]
        client = http.client.HTTPConnection("127.0.0.1", us.consul, 90)
        self.addCleanup(client.close)
        client.request("GET", path + "&wait=10m&index=" + index)
        eventually(lambda: eu.door.metrics()["confman_config_polls_waiting"] == 1)
        us.door.stop()
        self.assertGreaterEqual(client.getresponse().status, 500)
        eventually(lambda: eu.door.metrics()["confman_config_polls_waiting"] == 0)


@confman_only
class FullStore(unittest.TestCase):
    def test_a_repeated_flag_override_leaves_space_for_another(self):
        regions = self.enterContext(Federation(["--quota-backend-bytes=2000000"], eu=1, us=1))
        eu, us = regions.join()
        flag = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on",
                    metadata=dict(padding="x" * 240000))
        off = dict(flag, state="DISABLED")
        for name in "ab":
            eu.do("PUT", "flags/" + name, flag)
        eventually(lambda: us.ask("GET", "flags/b").status == 200)
        with regions.without(eu):
            eventually(lambda: us.ask("PUT", "keys/fill", "x" * 500000).status == 507)
            while (answer := us.ask("PUT", "flags/a", off)).status < 300:
                pass
            self.assertEqual(answer.status, 507)
            us.do("PUT", "flags/b", off)


@confman_only
class LaggingRegion(unittest.TestCase):
    def test_commands_use_the_state_of_the_home_and_warn_of_the_lag(self):
        eu, us = self.enterContext(Federation(eu=1, us=2)).join()
        eu.do("PUT", "environments/prod", dict(parent="default"))
        eu.do("PUT", "roles/r2", {})
        grant = "--environment", "prod", "--verbs", "read", "--prefix"
        for prefix in "a", "ab":
            eu.cli("role", "grant", "r2", *grant, prefix)
        eu.do("PUT", "flags/gone", {"percentage": 100})
        self.assertNotIn("warning", us.cli("flag", "set", "f", '{"percentage": 100}'))
        next(m for m in us.members if m is not us.door).kill()
        for name in "f", "new":
            eu.do("PUT", "flags/" + name, dict(percentage=5))
        eu.do("PUT", "config/n", dict(value=5))
        eu.do("PUT", "service-accounts/ci", dict(roles=[]))
        eu.cli("role", "revoke", "r2", *grant, "a")
        eu.cli("role", "grant", "r2", *grant, "ac")
        eu.do("PUT", "environments/prod2", dict(parent="default"))
        eu.do("DELETE", "flags/gone")
        eu.do("POST", "import?format=flags", {"flags": {}, "$evaluators": {"all": {"==": [1, 1]}}})
        flags = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()), "flags.json")
        flags.write_text(json.dumps(dict(flags=dict(ruled=dict(
            state="ENABLED", variants=dict(on=True, off=False), defaultVariant="off",
            targeting={"if": [{"$ref": "all"}, "on", "off"]})))))
        self.assertIn("1 flags", us.cli("flag", "import", flags, "-e", "prod", "--dry-run"))
        self.assertNotIn("spelling", us.cli("config", "set", "k", "v", "-e", "prod2", "--dry-run"))
        self.assertIn("deleted in the home region", us.cli("flag", "disable", "gone", status=1))
        with ThreadPoolExecutor(8) as pool:
            eu.cli("export", "--dir", flags.parent / "exported")
            plan = pool.submit(us.cli, "plan", flags.parent / "exported", status=3)
            preview = pool.submit(us.do, "POST", "txn?dry_run=true",
                                  dict(changes=[dict(key="k", value=1)]))
            for output in pool.map(lambda line: us.cli(*line.split()), (
                    "flag disable f --environment prod", "flag disable new", "config set n 6",
                    "service-account set ci --disabled", "role add r",
                    "role revoke r2 %s ac" % " ".join(grant))):
                self.assertIn("still serves the old state", output)
        self.assertIn("has not received the home region's", plan.result())
        self.assertNotIn("x-confman-replication", preview.result().headers)
        for path in "f?environment=prod", "new":
            self.assertEqual(eu.get("flags/" + path)["definition"], dict(percentage=5, kill=True))
        self.assertEqual(eu.get("config/n")["value"], 6)
        self.assertTrue(eu.get("service-accounts/ci")["disabled"])

    def test_the_read_does_not_make_the_write_exceed_a_rate_limit(self):
        eu, = self.enterContext(Federation(eu=1)).ready()
        eu.do("PUT", "flags/f", dict(percentage=5))
        eu.cli("quota", "set", "prefix", "confman/flag/", "--rate", "1", "--burst", "1")
        self.assertEqual(eu.cli("flag", "disable", "f"), "OK\n")


@confman_only
class Refusals(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.all = cls.enterClassContext(Federation(eu=1, us=1))
        cls.logs = [folder / r.name for r in cls.all.ready()]
        for m, log in zip(cls.all.members, cls.logs):
            m.kill()
            m.args += ["--audit-log", str(log)]
            m.start()
        cls.eu, cls.us = cls.all.join()
        for words in "user add root:root", "user grant-role root root", "region share h/ home":
            cls.eu.cli(*words.split())
        cls.eu.do("PUT", "service-accounts/app", dict(roles=["root"]))
        cls.key = cls.eu.do("POST", "service-accounts/app?action=key", {}).json["key"]
        cls.all.settle()
        for r in cls.all.regions:
            r.cli("auth", "enable")
            r.headers["authorization"] = "Basic " + base64.b64encode(b"root:root").decode()

    def test_a_wrong_password_is_sent_once_and_reported(self):
        folder = self.all.folder + "/exported"
        self.us.cli("export", "--dir", folder, "--token", self.key)
        for line in "flag disable f", "config set k 1 --environment prod", "plan " + folder:
            before = self.us.door.metrics()["confman_logins_failed_total"]
            self.assertIn("user nobody at",
                          self.us.cli(*line.split(), "--user", "nobody:wrong", status=1))
            self.assertEqual(self.us.door.metrics()["confman_logins_failed_total"], before + 1)

    def limit(self, what, **limits):
        self.eu.do("PUT", "quotas/" + what, limits)
        self.addCleanup(self.eu.do, "DELETE", "quotas/" + what)

    def vault(self, path="secret/data/a", token=None, **body):
        return request(self.us.vault, "POST", "/v1/" + path, body or dict(data=dict(a="1")),
                       {"X-Vault-Token": token or self.key})

    def rest(self):
        return self.us.ask("PUT", "config/a", dict(value=1), authorization="Bearer " + self.key)

    def consul(self):
        return request(self.us.consul, "PUT", "/v1/kv/a?dc=eu", "1", {"X-Consul-Token": self.key})

    def records(self, log, **fields):
        records = map(json.loads, log.read_text().split("\n")[:-1])
        return [r for r in records if all(r.get(k) == v for k, v in fields.items())]

    def assert_audited(self, answer, result):
        def results(log):
            return {r["result"]
                    for r in self.records(log, request_id=answer.headers["x-request-id"])}
        for log in self.logs:
            eventually(lambda log=log: results(log), log.name + " has logged the request")
            self.assertEqual(results(log), {result}, (log.name, answer))

    def assert_limited(self, write):
        a = next((a for a in (write() for _ in range(30)) if a.status >= 300), None)
        self.assertIsNotNone(a)
        self.assertEqual((a.status, a.headers.get("retry-after")), (429, "1"), a)
        self.assert_audited(a, "rate_limited")

    def test_a_refused_consul_transaction_is_audited_only_if_it_writes(self):
        def refused(*verbs):
            ops = json.dumps([dict(KV=dict(Verb=verb, Key="a")) for verb in verbs])
            a = request(self.us.consul, "PUT", "/v1/txn?dc=eu", ops, {"X-Consul-Token": "wrong"})
            self.assertEqual(a.status, 403)
            return a.headers["x-request-id"]
        read, write = refused("get", "check-not-exists"), refused("get", "delete")
        eventually(lambda: write in self.logs[1].read_text())
        self.assertNotIn(read, self.logs[1].read_text())

    def test_the_rate_limit_of_a_user(self):
        self.vault("sys/policy/p", policy='path "secret/*" {capabilities = ["create", "update"]}')
        child = self.vault("auth/token/create", policies=["p"]).json["auth"]["client_token"]
        self.limit("user/service:app", rate=1, burst=1)
        for write in self.rest, self.consul, self.vault, lambda: self.vault(token=child):
            self.assert_limited(write)
        with contextlib.closing(self.us.door.api()) as kv, self.assertRaises(grpc.RpcError) as e:
            for _ in range(30):
                kv.Put(pb.PutRequest(key=b"h/a"), metadata=HOME + [("token", self.key)])
        self.assertIn("grpc-retry-pushback-ms", dict(e.exception.trailing_metadata()))
        for log in self.logs:
            eventually(lambda log=log: self.records(log, door="etcd", result="rate_limited"))

    def test_a_failed_condition_in_consuls_api(self):
        txn = json.dumps([dict(KV=dict(Verb="cas", Key="a", Index=9999))])
        for path, status in ("kv/a?dc=eu&cas=9999", 200), ("txn?dc=eu", 409):
            a = request(self.us.consul, "PUT", "/v1/" + path, txn, {"X-Consul-Token": self.key})
            self.assertEqual(a.status, status)
            self.assert_audited(a, "precondition")

    def test_every_write_of_a_vault_request_names_the_owner_of_the_token(self):
        self.vault("sys/mounts/owned", type="kv")
        self.vault("sys/policy/o", policy='path "owned/*" {capabilities = ["create"]}')
        child = self.vault("auth/token/create", policies=["o"]).json["auth"]["client_token"]
        self.vault("owned/a", child)  # The first write creates the mount's encryption key.
        eventually(lambda: self.records(self.logs[0], put=["confman/secret/owned/a"],
                                        token_owner="service:app"))

    def test_a_vault_deletion_is_logged_once_even_if_it_changes_nothing(self):
        def results(answer):
            return [r["result"] for log in self.logs
                    for r in self.records(log, request_id=answer.headers["x-request-id"])]

        for region in self.eu, self.us:
            self.vault("secret/data/there")
            for path in ("secret/metadata/there", "secret/data/none", "secret/metadata/none",
                         "sys/mounts/none", "sys/policy/none"):
                a = request(region.vault, "DELETE", "/v1/" + path, None,
                            {"X-Vault-Token": self.key})
                self.assertEqual(a.status, 204)
                self.assertEqual(eventually(lambda a=a: results(a), path + " is logged"), ["ok"])

    def test_the_rate_limit_of_a_prefix(self):
        self.limit("prefix/confman/secret/", rate=1, burst=1)
        self.assertEqual(self.vault().status, 200)
        self.assert_limited(self.vault)

    def test_catching_up_counts_against_no_limit(self):
        self.limit("user/root", rate=1, burst=1)
        self.limit("prefix/confman/env/", rate=1, burst=1)
        self.assertEqual([self.vault().status for _ in range(5)], [200] * 5)

    def in_context(self, name, *words):
        return subprocess.run([confman_bin(), *words], capture_output=True, text=True, check=False,
                              env=dict(HOME=self.all.folder, CONFMAN_CONTEXT=name))

    @contextlib.contextmanager
    def outage_with_pending_commands(self):
        """Cuts the link, and checks commands that start before the region has noticed that."""
        for name, more in ("plain", ()), ("brief", ("--timeout", "1")):
            self.eu.do("PUT", "flags/" + name, dict(percentage=5))
            self.in_context("", "context", "add", name, "--endpoint", self.us.door.endpoint,
                            "--token", self.key, *more).check_returncode()
        self.all.settle()
        with self.all.without(self.us), ThreadPoolExecutor(3) as pool:
            plain, brief = (pool.submit(self.in_context, name, "flag", "disable", name)
                            for name in ("plain", "brief"))
            unknown = pool.submit(self.us.cli, "config", "set", "lost", "v", "--token", self.key,
                                  status=3)
            yield
        unknown.result()
        self.assertIn("in region us only", plain.result().stdout)
        self.assertIn("no answer in time", brief.result().stderr)
        self.assertIn("may still take effect", brief.result().stderr)
        eventually(lambda: self.us.door.metrics()["confman_flag_overrides"] == 0)

    def test_an_outdated_region_does_not_deny_that_a_mount_exists(self):
        with self.outage_with_pending_commands():
            request(self.eu.vault, "POST", "/v1/sys/mounts/new", dict(type="kv"),
                    {"X-Vault-Token": self.key})
            eventually(lambda: not any(r["connected"] for r in self.us.get("regions")["regions"]
                                       if not r["self"]))
            # All requests wait for the other region, so they share one outage.
            with ThreadPoolExecutor(2) as pool:
                forwarded = pool.submit(self.consul)
                known = pool.submit(self.vault, "secret/data/unreachable")
                self.assertEqual(self.vault("new/a").status, 503)
            self.assertEqual(known.result().status, 503)
            eventually(lambda: self.records(self.logs[1],
                                            asked=["confman/secret/secret/unreachable"]))
            request_id = forwarded.result().headers["x-request-id"]
            record, = eventually(lambda: self.records(self.logs[1], request_id=request_id))
            self.assertIn(record["result"], ("region_unreachable", "home_silent"))
        self.assertEqual([self.vault(p).status for p in ("new/a", "none/a")], [204, 404])

    def test_a_full_quota(self):
        self.limit("prefix/confman/", max_keys=1)
        for write in self.rest, self.consul, self.vault:
            self.assert_audited(write(), "quota_exceeded")

    def test_both_regions_log_the_keys_of_a_refused_write(self):
        for prefix in "confman/", "h/":
            self.limit("prefix/" + prefix, max_bytes=1)
        self.consul()
        self.vault("sys/policy/named", policy='path "a" {capabilities = ["read"]}')
        with contextlib.closing(self.us.door.api()) as kv:
            for method, message in ((kv.Put, pb.PutRequest(key=b"h/put")),
                                    (kv.Txn, pb.TxnRequest(success=[put(b"h/txn")]))):
                with self.assertRaises(grpc.RpcError):
                    method(message, metadata=HOME + [("token", self.key)])
        for log in self.logs:
            eventually(lambda log=log: self.records(log, asked=["h/txn"]))
            self.assertTrue(self.records(log, key="h/put", result="quota_exceeded"))
            for key in "confman/kv/a", "confman/policy/named":
                self.assertTrue(self.records(log, asked=[key], result="quota_exceeded"), key)

    def test_a_vault_write_keeps_its_reason(self):
        def write(token=self.key):
            return request(self.us.vault, "POST", "/v1/secret/data/why", dict(data=dict(a="1")),
                           {"X-Vault-Token": token, "X-Confman-Reason": "ticket 7"})

        def results(log):
            records = map(json.loads, log.read_text().split("\n")[:-1])
            return {r["result"] for r in records if r.get("reason") == "ticket 7"}
        self.assertEqual(write().status, 200)
        weak = self.vault("auth/token/create", policies=["none"]).json["auth"]["client_token"]
        self.assertEqual(write(weak).status, 403)
        self.limit("prefix/confman/", max_bytes=1)
        self.assert_audited(write(), "quota_exceeded")
        self.assertEqual([results(log) for log in self.logs],
                         [{"ok", "quota_exceeded"}, {"permission_denied", "quota_exceeded"}])
