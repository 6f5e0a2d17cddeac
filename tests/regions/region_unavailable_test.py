"""A region that cannot vouch for its copy says so in every API, and recovery undoes no deletion."""
import base64
import contextlib
import json
import os
import pathlib
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import grpc
import pytest

from lib.etcd_api import pb
from lib.events import Events
from lib.issuer import Issuer
from lib.libconfman import Driver
from lib.mesh_kit import CLUSTERS, Stream
from lib.node import confman_bin
from lib.region_secrets import new_shares, put, reads, rotate_all, vault
from lib.regions import PATIENCE, Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]
ROOT = "Basic cm9vdDpyb290"   # root:root


def enable_auth(region):
    region.do("PUT", "users/root", dict(roles=["root"]))
    region.do("POST", "users/root?action=password", dict(password="root"))
    region.cli("auth", "enable")
    region.headers["authorization"] = ROOT


def watch(test, region, key, range_end=b"", start=0):
    api = test.enterContext(contextlib.closing(region.door.api()))
    create = pb.WatchCreateRequest(key=key, range_end=range_end, start_revision=start)
    return api.Watch(iter([pb.WatchRequest(create_request=create)]), timeout=PATIENCE)


def events(test, region, path):
    return test.enterContext(contextlib.closing(Events(region.door.port, "/v1/" + path)))


def xds(test, region):
    channel = test.enterContext(grpc.insecure_channel(region.door.endpoint))
    return test.enterContext(contextlib.closing(Stream(channel)))


def seal_alarms(region):
    return "".join(a["text"] for a in region.get("regions")["alarms"] if a["kind"] == "seal")


class Leaving(unittest.TestCase):
    def assert_canceled(self, stream):
        answer = next(stream)
        self.assertTrue(answer.canceled and not answer.events, answer)
        self.assertIn("does not share these keys", answer.cancel_reason)

    def test_streams_end_without_reporting_the_deletion_of_the_copy(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        eu.do("PUT", "config/k", dict(value="first"))
        put(eu, "db")
        eu.cli("region", "share", "r/", "replicated", "eu", "us")
        eu.do("PUT", "keys/r/k", "v")
        us.sees("r/k", "v")
        both.settle()
        # This may have to build the library, which can take longer than the watches last.
        library = self.enterContext(contextlib.closing(Driver(us.door.endpoint)))
        listed, configs, local = (watch(self, us, *keys) for keys in (
            (b"r/", b"r0"), (b"confman/config/", b"confman/config0"), (b"local",)))
        for stream in (listed, configs, local):
            self.assertTrue(next(stream).created)
        streams = [events(self, us, path) for path in ("subscribe?prefix=", "watch?prefix=")]
        library.ask("copy", "default", "-", 0)
        eventually(lambda: "first" in library.ask("cget", "k"))
        proxy = xds(self, us)
        proxy.fetch(CLUSTERS)

        eu.cli("region", "share", "r/", "replicated", "eu", "--force")
        self.assert_canceled(listed)
        eu.cli("region", "remove", "us")
        self.assert_canceled(configs)
        for stream in streams:
            self.assertNotIn("delete", json.dumps(list(iter(stream.next, None))))

        self.assert_canceled(watch(self, us, b"confman/config/", b"confman/config0"))
        self.assertEqual(events(self, us, "subscribe?flags=").answer.status, 421)
        self.assertEqual(vault(us, "secret/data/db", "GET").status, 421)
        for path in ("health/service/s", "catalog/services", "catalog/nodes", "kv/k"):
            answer = request(us.consul, "GET", f"/v1/{path}?dc=eu")
            self.assertEqual((answer.status, answer.body), (500, b"No path to datacenter"))
        # A sink would empty its target, and a proxy would drop its rules for callers.
        self.assertEqual(us.ask("GET", "changes").status, 421)
        with self.assertRaisesRegex(grpc.RpcError, "does not share these keys"):
            list(proxy.call)
        with self.assertRaisesRegex(grpc.RpcError, "does not share these keys"):
            xds(self, us).fetch(CLUSTERS)
        us.do("PUT", "keys/local", "v")
        self.assertEqual(next(local).events[0].kv.value, b"v")

        self.assertIn("first", library.ask("cget", "k"))
        us.cli("region", "rejoin")
        eventually(lambda: eu.ask("PUT", "config/k", dict(value="second")).status == 200)
        eventually(lambda: "second" in library.ask("cget", "k"))
        us.do("GET", "changes")
        xds(self, us).fetch(CLUSTERS)

    def test_a_prefix_of_another_region_is_never_read_as_empty(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        eu.cli("region", "share", "people/", "home", "eu")
        eu.do("PUT", "keys/people/a1", "v")
        both.settle()
        api = self.enterContext(contextlib.closing(us.door.api()))
        people = pb.RangeRequest(key=b"people/", range_end=b"people0")
        missing = pb.TxnRequest(compare=[pb.Compare(key=b"people/a1", version=0)])
        for read in (lambda: api.Range(people), lambda: list(api.RangeStream(people)),
                     lambda: api.Txn(missing)):
            self.assertRaisesRegex(grpc.RpcError, "does not share these keys", read)

        eu.cli("user", "add", "ann:pw")
        eu.cli("role", "add", "narrow")
        eu.cli("role", "grant-permission", "narrow", "read", "people/a", "--prefix")
        eu.cli("user", "grant-role", "ann", "narrow")
        enable_auth(eu)
        eventually(lambda: "root" in us.ask("GET", "users/root").json.get("roles", ()))
        us.cli("auth", "enable")
        ann = "Basic " + base64.b64encode(b"ann:pw").decode()
        self.assertIn(b"people/a1", eu.do("GET", "keys?prefix=people/", authorization=ann).body)
        self.assertEqual(us.ask("GET", "keys?prefix=people/", authorization=ann).status, 421)

    def test_nothing_is_derived_from_the_deleted_copy(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        eu.cli("mesh", "init")
        eu.do("PUT", "config/k", dict(value=1))
        both.settle()
        eu.cli("region", "remove", "us")
        eventually(lambda: us.ask("GET", "mesh/trust").status != 200)
        shared = ("mesh/explain?from=a&service=b", "mesh", "mesh/trust", "search",
                  "can-i?verb=put&resource=a", "history/k")
        for path in shared:
            self.assertEqual(us.ask("GET", path).status, 421, path)
        for verb, body in dict(admit=dict(service="a"), certificate=dict(service="a", csr="x"),
                               revoke=dict(serial="4" * 32, local=True)).items():
            self.assertEqual(us.ask("POST", "mesh/" + verb, body).status, 421, verb)
        for path in ("search?kind=service", "can-i?kind=key&verb=read&resource=a", "timeline"):
            us.do("GET", path)
        us.cli("region", "rejoin")
        both.settle()
        for path in shared:
            us.do("GET", path)

    def test_a_resume_from_before_a_rejoin_is_compacted(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        eu.cli("region", "share", "r/", "replicated")
        eventually(lambda: eu.ask("PUT", "keys/r/k", "v").status == 200)
        eu.do("PUT", "config/k", dict(value="first"))
        both.settle()
        before = us.get("config")["revision"]
        us.do("PUT", "keys/local", "v")
        eu.cli("region", "remove", "us")
        eventually(lambda: us.count("confman/failover/rejoin"))
        removed = next(watch(self, us, b"local")).header.revision
        us.cli("region", "rejoin")
        both.settle()
        us.door.stop()
        us.door.start()
        both.ready()
        after = us.get("config")["revision"]
        us.do("PUT", "config/k", dict(value="second"))

        def resumed(revision, *keys):
            stream = watch(self, us, *keys, start=revision + 1)
            self.assertTrue(next(stream).created)
            return next(stream)

        def first_events(revision):
            for path in ("watch?prefix=&revision=%d", "subscribe?prefix=&revision=us:%d"):
                yield next(e for e in iter(events(self, us, path % revision).next, None)
                           if e.get("event") not in (None, "welcome", "subscribed"))

        for revision in (before, removed):
            self.assertEqual([e["event"] for e in first_events(revision)], ["compacted"] * 2)
            for keys in ([b"confman/config/default/k"], [b"r/", b"r0"], [b"\0", b"\0"]):
                answer = resumed(revision, *keys)
                self.assertTrue(answer.canceled and not answer.events, answer)
                self.assertTrue(removed < answer.compact_revision <= after, answer)
        self.assertEqual(resumed(before, b"l", b"m").events[0].kv.value, b"v")
        self.assertTrue(resumed(answer.compact_revision - 1, b"confman/config/default/k").events)
        for event in first_events(after):
            self.assertIn("second", event["data"])

    def test_a_prefix_received_after_a_rejoin_compacts_nothing(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        eu.cli("region", "share", "r/", "replicated", "eu")
        eventually(lambda: eu.ask("PUT", "keys/r/k", "v").status == 200)
        both.settle()
        eu.cli("region", "remove", "us")
        eventually(lambda: us.count("confman/failover/rejoin"))
        us.cli("region", "rejoin")
        both.settle()
        revision = us.get("config")["revision"]
        eu.do("PUT", "config/k", dict(value=1))
        both.settle()
        eu.cli("region", "share", "r/", "replicated", "eu", "us")
        eventually(lambda: us.ask("PUT", "keys/r/other", "v").status == 200)
        stream = watch(self, us, b"confman/config/default/k", start=revision + 1)
        self.assertTrue(next(stream).created)
        answer = next(stream)
        self.assertTrue(answer.events, answer)

    def test_run_warns_that_its_region_was_removed(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        log = pathlib.Path(both.folder, "run.log")
        process = self.enterContext(subprocess.Popen(
            [confman_bin(), "run", "--endpoint", us.door.endpoint, "--prefix=", "--", "sh", "-c",
             "echo running >&2; exec sleep 600"], stderr=self.enterContext(log.open("w"))))
        self.addCleanup(process.terminate)
        eventually(lambda: "running" in log.read_text())
        eu.cli("region", "remove", "us", "--force")
        eventually(lambda: "changes may not arrive" in log.read_text())
        us.cli("region", "rejoin")
        eventually(lambda: "allows access again" in log.read_text())

    def test_account_keys_work_during_a_rejoin(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.ready()
        eu.do("PUT", "roles/app", dict(permissions=[dict(right="read", prefix="local/")]))
        eu.do("PUT", "service-accounts/ci", dict(roles=["app"]))
        key = "Bearer " + eu.cli("service-account", "key", "add", "ci").split()[0]
        for r in (eu, us):
            enable_auth(r)
            eu.do("PUT", "regions/" + r.name, dict(peers=r.peers))
        both.settle()
        eu.do("DELETE", "regions/us")
        eventually(lambda: us.ask("GET", "config/k").status == 421)
        both.proxy.tell("delay", eu.door.number, us.door.number, 100)
        with ThreadPoolExecutor() as pool:
            rejoin = pool.submit(us.do, "POST", "regions:rejoin")
            while not rejoin.done():
                us.do("GET", "keys?prefix=local/", authorization=key)
            rejoin.result()

    def test_a_recreated_account_does_not_get_its_old_roles_during_a_rejoin(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.ready()
        eu.do("PUT", "roles/app", dict(permissions=[dict(right="read", prefix="local/")]))
        eu.do("PUT", "service-accounts/ci", dict(roles=["app"]))
        us.do("PUT", "keys/local/k", "private")
        for n in range(40):  # The copy of these separates the account from its user.
            eu.do("POST", "txn", dict(changes=[dict(key=f"{n}/{i}", value="x" * 1000)
                                               for i in range(100)]))
        for r in (eu, us):
            enable_auth(r)
            eu.do("PUT", "regions/" + r.name, dict(peers=r.peers))
        both.settle()
        eu.do("DELETE", "regions/us")
        eventually(lambda: us.ask("GET", "config/k").status == 421)
        eu.do("DELETE", "service-accounts/ci")
        eu.do("PUT", "service-accounts/ci", dict(roles=[]))
        key = eu.cli("service-account", "key", "add", "ci", "--user", "root:root").split()[0]
        both.proxy.tell("delay", eu.door.number, us.door.number, 100)
        with ThreadPoolExecutor() as pool:
            rejoin = pool.submit(us.do, "POST", "regions:rejoin")
            while not rejoin.done():
                self.assertIn(us.ask("GET", "keys/local/k", authorization="Bearer " + key).status,
                              (401, 403, 503))
            rejoin.result()

    def test_revoked_access_stays_revoked(self):
        issuer = self.enterContext(contextlib.closing(Issuer()))
        self.enterContext(mock.patch.dict(os.environ, no_proxy="127.0.0.1"))
        both = self.enterContext(Federation(eu=1, us=1, args=[
            "--oidc-issuer", issuer.url, "--oidc-client-id", "confman",
            "--oidc-map", "groups=g:app"]))
        eu, us = both.ready()
        for r in (eu, us):
            enable_auth(r)
            eu.do("PUT", "regions/" + r.name, dict(peers=r.peers))
        eu.do("PUT", "roles/app", dict(permissions=[dict(right="read", prefix="local/")]))
        eu.do("PUT", "service-accounts/ci", dict(roles=["app"]))
        account = eu.get("service-accounts/ci")["user"]
        eu.do("POST", f"users/{account}?action=password", dict(password="pw"))
        both.settle()
        token = "Bearer " + issuer.token(groups=["g"])

        def admitted():
            login = us.ask("POST", "login", dict(user=account, password="pw"), authorization="")
            callers = (token, "Bearer " + login.json.get("token", "none"))
            return [us.ask("GET", "keys?prefix=local/", authorization=caller).status == 200
                    for caller in callers]
        self.assertEqual(admitted(), [True, True])
        us.do("POST", "logout", authorization=token)
        us.do("PUT", "service-accounts/ci", dict(roles=["app"], disabled=True))
        us.do("PUT", "config/k", dict(value=1))
        both.settle()

        def has_copy():
            everything = dict(key="AA==", range_end="AA==", keys_only=True)
            found = request(us.door.port, "POST", "/v3/kv/range", everything, us.headers).json
            return any(b"confman/config/" in base64.b64decode(kv["key"]) for kv in found["kvs"])
        self.assertTrue(has_copy())
        eu.do("DELETE", "regions/us")
        eventually(lambda: not has_copy())
        self.assertEqual(admitted(), [False, False])

        eu.do("DELETE", "service-accounts/ci")
        us.do("POST", "regions:rejoin")
        both.settle()
        self.assertEqual(us.ask("GET", "service-accounts/ci").status, 404)
        self.assertEqual(admitted(), [False, False])
        self.assertEqual(us.get("conflicts")["items"], [])


class Joining(unittest.TestCase):
    def test_nothing_is_read_before_the_first_copy_is_complete(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.ready()
        eu.cli("region", "add", "eu")
        eu.do("PUT", "config/k", dict(value=1))
        put(eu, "db")
        both.proxy.tell("delay", eu.door.number, us.door.number, 300)

        def watched():
            try:
                revision = next(watch(self, us, b"confman/config/default/k")).header.revision
            except grpc.RpcError as e:
                return e.code() == grpc.StatusCode.UNAVAILABLE
            return revision >= eventually(config)["revision"]

        def subscribed():
            stream = events(self, us, "subscribe?key=k")
            if stream.answer.status != 200:
                return stream.answer.status == 503
            first = next(e for e in iter(stream.next, None) if e.get("event") == "subscribed")
            return json.loads(first["data"])["revision"] >= eventually(config)["revision"]

        def config():
            answer = us.ask("GET", "config/k")
            return answer.status == 200 and answer.json

        with ThreadPoolExecutor(4) as pool:
            added = pool.submit(eu.cli, "region", "add", "us", "--peer", us.peers[0])
            eventually(lambda: us.get("regions").get("epoch"))
            streams = pool.submit(watched), pool.submit(subscribed)
            self.assertIn(vault(us, "secret/data/db", "GET").status, (200, 503))
            self.assertEqual([stream.result() for stream in streams], [True, True])
            added.result()


class Trust(unittest.TestCase):
    def test_vault_tokens_are_refused_while_the_home_is_silent(self):
        both = self.enterContext(Federation(eu=1, us=1, args=["--region-trust", "3",
                                                              "--region-trust-strict"]))
        eu, us = both.ready()

        def ask(token, path, body=None):
            return request(us.vault, "POST" if body else "GET", "/v1/" + path, body,
                           {"X-Vault-Token": token})

        def login():
            answer = ask("", "auth/userpass/login/root", dict(password="root"))
            return answer.json["auth"]["client_token"]

        for r in (eu, us):
            enable_auth(r)
        orphan = ask(login(), "auth/token/create-orphan", dict(ttl="1h")).json["auth"]
        for r in (eu, us):
            eu.do("PUT", "regions/" + r.name, dict(peers=r.peers))
        both.settle()
        put(us, "db")
        self.assertEqual(ask(orphan["client_token"], "secret/data/db").status, 403)

        root = login()
        ask(root, "sys/policies/acl/app", dict(policy='path "*" { capabilities = ["read"] }'))
        app = ask(root, "auth/token/create", dict(policies=["app"])).json["auth"]["client_token"]
        eventually(lambda: ask(app, "secret/data/db").status == 200)
        with both.without(eu):
            eventually(lambda: any(a["kind"] == "trust" for a in us.get("regions")["alarms"]))
            self.assertIn("region-trust", ask(app, "secret/data/db").json["errors"][0])
            self.assertEqual(ask(root, "secret/data/db").status, 200)
        eventually(lambda: ask(app, "secret/data/db").status == 200)

        # A holder of a share needs no account, and the alarm names the sealed region.
        shares = new_shares(eu, renew=True)
        eventually(lambda: "us has another seal key" in seal_alarms(eu))
        eventually(lambda: "The leader of us is sealed" in seal_alarms(us))
        for share in shares:
            subprocess.run([confman_bin(), "seal", "unseal", "--share-file", "-", "--endpoint",
                            us.door.endpoint], input=share, text=True, check=True)
        self.assertTrue(reads(us, "db"))

        # A removed region learns of no more revocations.
        eu.do("PUT", "users/bob", dict(roles=[]))
        us.do("POST", "users/bob?action=password", dict(password="bob"))
        bob = "Basic " + base64.b64encode(b"bob:bob").decode()
        eventually(lambda: us.ask("GET", "regions", authorization=bob).status == 200)
        eu.do("DELETE", "regions/us")
        eventually(lambda: us.ask("GET", "config/k").status == 421)
        self.assertEqual(us.ask("GET", "regions", authorization=bob).json["code"],
                         "region_distrust")


class Recovery(unittest.TestCase):
    def test_a_rotation_at_the_old_home_undoes_nothing(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.join()
        for path in ("deleted", "removed", "configured"):
            put(eu, path)
        both.settle()
        with both.without(eu):
            us.cli("region", "remove", "eu", "--force")
            rotate_all(eu)
            us.do("DELETE", "secrets/deleted")
            us.do("DELETE", "secrets/removed?all=true")
            us.do("POST", "secrets/configured?action=configure", dict(max_versions=3))
            both.proxy.tell("heal")
            eventually(lambda: eu.ask("GET", "config/k").status == 421)
            self.assertFalse(eu.get("doctor")["writable"])
            eu.cli("region", "rejoin")
        self.assertIn("an encrypted secret with the versions 1\n", eu.cli("region", "conflicts"))
        self.assertIn("left: 3", eu.cli("region", "restore-all", "eu", status=1))
        for path in ("deleted", "removed"):
            self.assertEqual(us.ask("GET", "secrets/" + path).status, 404)
        self.assertEqual(us.get("secrets/configured?metadata=true")["max_versions"], 3)
        eu.cli("region", "restore-all", "eu", "--force")
        eventually(lambda: reads(us, "deleted") and reads(us, "removed"))

        backup = both.folder + "/backup.snap"
        self.assertEqual(vault(us, "auth/token/create", policies=["app"]).status, 200)
        us.cli("snapshot", "save", backup)
        restored = subprocess.run([confman_bin(), "snapshot", "restore", backup, "--data-dir",
                                   both.folder + "/restored"], capture_output=True, text=True)
        self.assertIn("confman del --prefix confman/token/", restored.stdout)

    def test_a_flag_write_whose_answer_is_lost_does_not_fail_its_own_condition(self):
        three = self.enterContext(Federation(eu=1, us=1, ap=1))
        eu, us, _ = three.join()
        flag = dict(variants=dict(on=True, off=False), defaultVariant="on")
        version = us.do("PUT", "flags/f", flag).json["version"]
        three.settle()
        three.proxy.tell("cut", eu.door.number, us.door.number)
        answer = us.ask("PUT", "flags/f", dict(flag, state="DISABLED"), if_match='"%d"' % version)
        self.assertIn(answer.status, (200, 202, 504), answer)
