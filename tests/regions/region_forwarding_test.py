"""Requests that are forwarded to another region: which ones, to which member, within which limits,
and in every API."""
import base64
import contextlib
import http.client
import json
import os
import pathlib
import resource
import socket
import subprocess
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from lib import http2
from lib.cluster import Member
from lib.grpc_client import put_op
from lib.etcd_api import pb
from lib.grpc_client import Service
from lib.http_client import b64
from lib.node import confman_bin, confman_only
from lib.region_secrets import put, reads, take_home, vault
from lib.regions import PATIENCE, Federation, Region, eventually, request
from lib.vault_servers import Client

pytestmark = [pytest.mark.cluster, pytest.mark.check]

HOME = [("consistency", "home")]
GLOBAL = [("consistency", "GLOBAL_QUORUM")]


# A request is forwarded only if the other region can serve all of it, and that region's refusals
# reach the client and the audit log unchanged.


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
        cases = [(HOME, [shared], [put_op(key)]) for key in (b"local", b"r/a", b"us/a")]
        cases += [(HOME, [b"us/a"], [put_op(shared)]), (HOME, [], [get(b"local"), get(shared)])]
        for level in HOME, GLOBAL:
            cases += [(level, [b"local"], [put_op(shared)]), (level, [], [put_op(shared), nested])]
        for level, compared, ops in cases:
            txn = pb.TxnRequest(compare=[modified_at(k, 0) for k in compared], success=ops)
            with self.assertRaisesRegex(grpc.RpcError, "has its home in eu", msg=(level, txn)):
                self.kv.Txn(txn, metadata=level)
        for level, compared, written in (([], shared, b"local"), (GLOBAL, shared, b"local"),
                                         (HOME, b"us/a", b"local"), (HOME, b"r/a", shared)):
            txn = pb.TxnRequest(compare=[modified_at(compared, 0)], success=[put_op(written)])
            self.assertTrue(self.kv.Txn(txn, metadata=level).succeeded)

    def test_a_transaction_does_not_read_keys_that_this_region_must_not_have(self):
        txn = pb.TxnRequest(success=[get(b"app/eu/a"), get(b"people/a")])
        with self.assertRaisesRegex(grpc.RpcError, "region"):
            self.kv.Txn(txn, metadata=HOME)

    def test_a_forwarded_transaction_compares_the_revisions_of_the_home(self):
        key = b"app/eu/swap"

        def swap(revision, level):
            txn = pb.TxnRequest(compare=[modified_at(key, revision)], success=[put_op(key)])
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
        grant = "--environment", "prod", "--verbs", "read"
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
        self.assertNotRegex(us.cli("config", "set", "k", "v", "-e", "prod2", "--dry-run"),
                            "no environment|does not exist")
        self.assertIn("deleted in the home region", us.cli("flag", "disable", "gone", status=1))
        eu.cli("export", "--dir", flags.parent / "exported")
        self.assertIn("No changes", us.cli("plan", flags.parent / "exported"))
        with ThreadPoolExecutor(8) as pool:
            preview = pool.submit(us.do, "POST", "txn?dry_run=true",
                                  dict(changes=[dict(key="k", value=1)]))
            for output in pool.map(lambda line: us.cli(*line.split()), (
                    "flag disable f --environment prod", "flag disable new", "config set n 6",
                    "service-account set ci --disabled", "role add r",
                    "role revoke r2 %s ac" % " ".join(grant))):
                self.assertIn("still serves the old state", output)
        self.assertNotIn("x-confman-replication", preview.result().headers)
        for path in "f?environment=prod", "new":
            self.assertEqual(eu.get("flags/" + path)["definition"],
                             dict(percentage=5, kill=True, enabled=False))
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
                                    (kv.Txn, pb.TxnRequest(success=[put_op(b"h/txn")]))):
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


def unseal_only(region: Region, chosen: Member | None) -> None:
    for m in region.members:
        request(m.port, "POST", "/v1/seal/" + ("unseal" if m is chosen else "seal"), {})
        assert request(m.port, "GET", "/v1/seal").json["sealed"] == (m is not chosen)


def connected_member(caller: Region, home: Region) -> Member:
    last = [line for line in caller.door.log().splitlines() if "connected to a region" in line][-1]
    return next(m for m in home.members if ":%d" % m.known_port in last)


class FallbackTest(unittest.TestCase):
    """A request from another region succeeds if some member of the home region can serve it."""

    def test_one_unsealed_member_is_enough(self) -> None:
        eu, us = self.enterContext(Federation(eu=3, us=1)).join()
        write = "PUT", "secrets/db?consistency=GLOBAL_QUORUM", dict(data=dict(k="v"))
        put(us, "db")
        for m in eu.members:
            unseal_only(eu, m)
            put(us, "db")
            us.do(*write, Idempotency_Key=m.name)
            self.assertEqual(us.ask(*write, Idempotency_Key=m.name).status, 409)
            version = us.get("secrets/db?consistency=home")["version"]
        self.assertEqual(version, 7)

        unseal_only(eu, None)
        refused = us.ask(*write)
        self.assertRegex(refused.json["detail"], "sealed on member .* of region eu")
        self.assertNotIn("x-confman-declined", refused.headers)

    def test_a_relay_tries_the_other_members(self) -> None:
        f = self.enterContext(Federation(eu=2, us=1, ap=1))
        eu, us, _ = f.join()
        put(us, "db")
        for m in eu.members:
            f.proxy.tell("cut", m.number, us.door.number)
            f.proxy.tell("cut", us.door.number, m.number)
        eventually(lambda: any("through ap" in a["text"] for a in us.get("regions")["alarms"]))
        for m in eu.members:
            unseal_only(eu, m)
            put(us, "db")

    def test_keys_are_merged_and_conflicts_restored_with_sealed_members(self) -> None:
        f = self.enterContext(Federation(us=1, eu=2))
        us, eu = f.join()
        with f.without(us):
            take_home(eu)
            for m in eu.members:
                put(us, m.name)
                eu.do("PUT", "secrets/" + m.name, dict(data=dict(k="v")))
            put(us, "merged")
            unseal_only(eu, None)
        eventually(lambda: eu.count("confman/keyring/"), "the sealed leader keeps the lost keys")
        for m in eu.members:
            unseal_only(eu, m)
            eventually(lambda: us.ask("GET", "secrets/merged?consistency=home").status == 200)
            found = [c for c in us.get("conflicts")["items"] if c["key"].endswith("/" + m.name)]
            us.do("POST", "conflicts/%s:restore?force=true" % found[0]["id"])
            eventually(lambda: reads(us, m.name))

    def test_a_member_that_stops_or_loses_its_cluster(self) -> None:
        f = self.enterContext(Federation(eu=3, us=1))
        eu, us = f.join()
        put(us, "db")
        stopped = connected_member(us, eu)
        stopped.stop()
        put(us, "db")
        stopped.start().wait_ready(PATIENCE)
        f.settle()

        lost = connected_member(us, eu)
        for m in set(eu.members) - {lost}:
            f.proxy.tell("cut", m.number, lost.number)
            f.proxy.tell("cut", lost.number, m.number)
        us.get("secrets/db?consistency=home")
        eventually(lambda: put(us, "db") and connected_member(us, eu) is not lost)


# Limits on the requests that a member forwards to another region, and on their responses.

LOGIN_CALLS_MAX = 1000


def test_a_forwarded_grpc_response_reserves_memory() -> None:
    size, read = 800_000, pb.RangeRequest(key=b"h/a")
    with Federation(["--answer-bytes-max", str(size * 2)], eu=1, us=1) as federation:
        eu, us = federation.join()
        eu.cli("region", "share", "h/", "home")
        federation.settle()
        kv = federation.enter_context(contextlib.closing(us.door.api()))
        kv.Put(pb.PutRequest(key=b"h/a", value=bytes(size)), metadata=HOME)
        headers = http2.call_headers() + http2.literal(b"consistency", b"home")
        with socket.create_connection(("127.0.0.1", us.door.port)) as unread:
            unread.sendall(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) +
                           http2.frame(http2.HEADERS, http2.END_HEADERS, 1, headers) +
                           http2.frame(http2.DATA, http2.END_STREAM, 1,
                                       http2.grpc_message(read.SerializeToString())))
            with unread.makefile("rb") as response:
                response.read(10_000)
            with pytest.raises(grpc.RpcError, match="too many"):
                kv.Range(read, metadata=HOME)
            with pytest.raises(grpc.RpcError, match="was executed"):
                kv.Put(pb.PutRequest(key=b"h/a", value=b"x" * size, prev_kv=True), metadata=HOME)
        eventually(lambda: not us.door.metrics()["confman_answer_bytes"])
        assert kv.Range(read, metadata=HOME).kvs[0].value == b"x" * size


def test_logins_do_not_ask_the_home_region_while_many_requests_are_forwarded() -> None:
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with Federation(eu=1, us=1) as federation:
        eu, us = federation.join()
        vault(eu, "auth/approle/role/app", role_id="app")
        known = vault(eu, "auth/approle/role/app/secret-id").json["data"]["secret_id"]
        federation.settle()
        index = int(request(us.consul, "GET", "/v1/kv/a?dc=eu").headers["x-consul-index"])

        def forwarded() -> float:
            return float(us.door.metrics()["confman_region_requests_sent_total"])

        def start_blocking_queries(count: int) -> None:
            before = forwarded()
            for _ in range(count):
                s = federation.enter_context(socket.create_connection(("127.0.0.1", us.consul)))
                s.sendall(b"GET /v1/kv/a?dc=eu&index=%d HTTP/1.1\r\nHost: localhost\r\n\r\n"
                          % index)
            eventually(lambda: forwarded() >= before + count)

        def login_asks_home() -> bool:
            before = forwarded()
            assert vault(us, "auth/approle/login", role_id="app", secret_id="new").status == 400
            return forwarded() > before

        start_blocking_queries(LOGIN_CALLS_MAX - 1)
        assert login_asks_home()
        start_blocking_queries(1)
        assert not login_asks_home()
        assert vault(us, "auth/approle/login", role_id="app", secret_id=known).status == 200


class Forwarding(unittest.TestCase):
    """A request that is forwarded to the home region keeps its ID, and its list is paged only
    once."""

    @classmethod
    def setUpClass(cls):
        cls.federation = federation = cls.enterClassContext(Federation(eu=1, us=1))
        home = federation.ready()[0].door
        home.stop()
        home.args += ["--audit-log", os.path.join(federation.folder, "audit.log")]
        home.start()
        cls.eu, cls.us = federation.join()

    def test_the_home_region_logs_the_generated_id(self):
        mine = self.us.do("PUT", "config/a", dict(value=1)).headers["x-request-id"]
        eventually(lambda: mine in [one.get("request_id")
                                    for one in self.eu.get("audit?local=true")["items"]],
                   "the home region logs the ID")

    def test_a_write_whose_response_cannot_be_forwarded(self):
        self.eu.cli("region", "share", "big/", "home")
        self.federation.settle()
        for i in range(8):
            self.eu.do("PUT", "keys/big/%d" % i, bytes(1000000))
        self.federation.settle()
        write = pb.RequestOp(request_put=pb.PutRequest(key=b"big/written", value=b"yes"))
        read = pb.RequestOp(request_range=pb.RangeRequest(key=b"big/", range_end=b"big0"))
        with contextlib.closing(self.us.door.api()) as api, \
                self.assertRaises(grpc.RpcError) as refused:
            api.Txn(pb.TxnRequest(success=[write] + [read] * 10), timeout=PATIENCE,
                    metadata=[("consistency", "home")])
        self.assertIn("was executed", refused.exception.details())
        self.eu.sees("big/written", "yes")

    def test_a_list_from_the_home_region(self):
        for name in "abc":
            self.eu.do("PUT", "flags/" + name, dict(enabled=True))
        path = "flags?consistency=home&page_size=2"
        first = self.us.get(path)
        second = self.us.get(path + "&page_token=" + first["next_page_token"])
        self.assertEqual([[flag["name"] for flag in page["items"]] for page in (first, second)],
                         [["a", "b"], ["c"]])
        self.assertNotIn("next_page_token", second)


# Vault's API, Consul's API and etcd's JSON gateway outside the home region.

SELF = "auth/token/lookup-self"


class OutsideTheHome(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.all = cls.enterClassContext(Federation(eu=1, us=1))
        cls.eu, cls.us = cls.all.join()
        cls.eu.cli("region", "share", "carts/", "replicated")
        cls.eu.do("PUT", "roles/app", dict(permissions=[
            dict(right="readwrite", prefix="confman/secret/secret/app/")]))
        for user, role in (("root", "root"), ("ann", "app")):
            cls.eu.do("PUT", "users/" + user, dict(roles=[role]))
            cls.eu.do("POST", f"users/{user}?action=password", dict(password="pw"))
        cls.all.settle()
        for r in (cls.us, cls.eu):
            r.cli("auth", "enable")
            session = r.do("POST", "login", dict(user="root", password="pw")).json
            r.headers["authorization"] = "Bearer " + session["token"]

    def login(self, user):
        return Client(self.us.vault).login("userpass/login/" + user, password="pw")

    def test_a_user_writes_secrets(self):
        ann = self.login("ann")
        for n in range(2):
            ann.write("secret/data/app/db", data=dict(n=n))
            self.assertEqual(self.eu.get("secrets/app/db")["data"], dict(n=n))
            self.eu.do("POST", "secrets?action=rotate")
        self.assertEqual(ann.ask("PUT", "secret/data/other", dict(data=dict(n=1)))[0], 403)

    def test_revoked_tokens_stay_revoked(self):
        root = self.login("root")
        self.eu.do("PUT", "users/billing", dict(roles=["app"]))
        self.eu.do("PUT", "service-accounts/ci", dict(roles=["app"]))
        key = self.eu.do("POST", "service-accounts/ci?action=key", {}).json["key"]
        self.all.settle()
        of_user = root.login("approle/login", **root.approle("billing"))
        of_mount = root.login("approle/login", **root.approle("shop", token_policies="app"))
        of_account = Client(self.us.vault, key).login("token/create")
        with self.all.without(self.us):
            for disabled in (True, False):
                self.eu.do("PUT", "service-accounts/ci", dict(roles=["app"], disabled=disabled))
        self.us.do("DELETE", "users/billing")
        self.us.do("PUT", "users/billing", dict(roles=["app"]))
        self.assertEqual([t.status(SELF) for t in (of_user, of_account, of_mount)], [403, 403, 200])
        root.must("DELETE", "sys/auth/approle")
        self.assertEqual(of_mount.status(SELF), 403)

    def test_guarantees_fail_without_the_home(self):
        def put():
            return request(self.us.door.port, "POST", "/v3/kv/put?consistency=GLOBAL_QUORUM",
                           dict(key="Y2FydHMvNA==", value="MQ=="), self.us.headers)

        def services(query):
            return request(self.us.consul, "GET", "/v1/catalog/services?dc=eu" + query, None,
                           self.us.headers)
        eventually(lambda: put().status == 200)
        eventually(lambda: services("&consistent").headers.get(
            "x-consul-effective-consistency") == "consistent")
        for name in "first", "second":
            registered = request(self.eu.consul, "PUT", "/v1/agent/service/register",
                                 dict(Name=name, Port=80), self.eu.headers)
            self.assertEqual(registered.status, 200)
            self.assertIn(name, services("&consistent").json)
            for path in "health/service/", "catalog/service/":
                found = request(self.us.consul, "GET", f"/v1/{path}{name}?dc=eu&consistent", None,
                                self.us.headers)
                self.assertEqual(len(found.json), 1)
        eventually(lambda: services("&leader").status == services("&max_stale=1s").status == 200)
        with self.all.without(self.eu):
            self.assertEqual(services("&consistent").status, 500)
            self.assertEqual(services("").status, 200)
            self.assertEqual(services("&max_stale=1ms").status, 500)
            self.assertIn(put().status, (503, 504))

    def test_consul_forwards_the_namespace_header(self):
        headers = {**self.us.headers, "X-Consul-Namespace": "staging"}
        self.assertEqual(request(self.eu.consul, "PUT", "/v1/agent/service/register?ns=staging",
                                 dict(Name="staged"), self.eu.headers).status, 200)
        path = "/v1/catalog/service/staged?dc=eu&consistent"
        eventually(lambda: request(self.us.consul, "GET", path, None, headers).status == 200)
        self.assertEqual(len(request(self.us.consul, "GET", path, None, headers).json), 1)


def test_a_forwarded_grpc_write_keeps_its_consistency_level():
    with Federation(eu=1, us=1, ap=1, sa=1) as federation:
        _, us, ap, sa = federation.join()
        with grpc.insecure_channel(us.door.endpoint) as channel:
            configs, quorum = Service(channel, "Configs"), [("consistency", "GLOBAL_QUORUM")]
            configs.Set(key="a", value=b"1", headers=quorum)
            for headers in quorum, [("consistency", "home")]:
                assert configs.Get(key="a", linearizable=True, headers=headers).value == b"1"
            for region in ap, sa:
                region.door.kill()
            configs.Set(key="a", value=b"2")
            with pytest.raises(grpc.RpcError, match="majority"):
                configs.Set(key="a", value=b"3", headers=quorum)
