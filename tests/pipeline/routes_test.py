"""Tries every route of every protocol under the conditions that the request pipeline handles.

The requests and what is expected of each are in lib/routes.py. They go to a follower of one
cluster. checkpoint_load_test.py sends them while a member loads a checkpoint.
"""
import collections
import concurrent.futures
import contextlib
import itertools
import json
import os
import pathlib
import re
import tempfile
import time
import unittest

import dns.rcode
import pytest

from lib import dns_client, routes
from lib.cluster import Cluster
from lib.http_client import Http, b64
from lib.node import ROOT, Node, confman_only, free_port, wait_until
from lib.protocols import add_listeners
from lib.route_client import (DENIED, LIMITED, SECONDS, SERVED, UNAVAILABLE, UNKNOWN, Client,
                              substitute)
from lib.route_setup import (ABSENT, DNS_FOREIGN, DNS_OWN, FOREIGN, HIDDEN, OWN, RowSender,
                             create_account, create_resources, create_users)
from lib.route_tables import declared_routes, routes_of
from lib.routes import ANY, ROWS, VERBS, Selection, label
from lib.seal import make_key

pytestmark = pytest.mark.cluster

HAS_LEVELS = Selection(rest="(?!SAY).*", grpc=".*", flagd=".*", xds=".*",
                       etcd="/watch /maintenance/snapshot")
LEVEL_READS = [one for one in ROWS
               if one in HAS_LEVELS and not routes.writes(one) and "consistency" not in one.path]

# Rows that are known to fail, by test. A row that passes fails the test until it is removed here.
KNOWN_GAPS: dict = {}


def names_a_resource(one):
    return callable(one.body) or re.search(r"\{(t|p|k|lock|plain)\}", repr(one))


def resolve_all(member, words):
    """The response code and the number of records for each form of name."""
    replies = (dns_client.ask(member.ports["dns"], name.format(**words), kind, tcp=True)
               for name, kind in routes.DNS)
    return [(dns.rcode.to_text(reply.rcode()), len(reply.answer)) for reply in replies]


@confman_only
@pytest.mark.check
class Routes(RowSender, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.cluster = Cluster(3, args=["--seal-key-file", make_key(folder), "--dns-user", "dns",
                                       "--bcrypt-cost", "4", "--rate-limit-streams",
                                       "--rate-limit-dns"])
        for member in cls.cluster.members.values():
            add_listeners(member)
            member.args += ["--audit-log", os.path.join(member.folder, "audit")]
        cls.enterClassContext(cls.cluster)
        cls.member, keys = cls.cluster.followers()[0], {}
        cls.client, cls.at_leader = (cls.enterClassContext(contextlib.closing(Client(m, keys)))
                                     for m in (cls.member, cls.cluster.leader()))
        create_resources(cls.client)
        create_users(cls.client)
        cls.client.root("POST", "/v3/auth/enable", {})
        # The key of "none" has been used with a role, which must not outlast its removal.
        cls.client.http("none", "GET", "/v1/keys/" + OWN).read()
        cls.client.root("PUT", "/v1/service-accounts/none", dict(roles=[]))

    def setUp(self):
        self.failures = collections.defaultdict(list)

    def expect(self, one, holds, text):
        if not holds:
            self.failures[label(one)].append(text)

    def report(self, check):
        gaps = KNOWN_GAPS.get(check, Selection()).labels
        lines = ["%s: %s" % (name, "; ".join(texts)) for name, texts in self.failures.items()
                 if name not in gaps]
        lines += [name + ": passes, so remove it from KNOWN_GAPS"
                  for name in gaps - set(self.failures)]
        if lines:
            self.fail("\n" + "\n".join(lines))

    def test_an_unknown_field_is_refused(self):
        """Except where the body is the user's own document, or another standard defines it."""
        open_bodies = Selection(rest="KEY:PUT SCHEMA:PUT IMPORT OFREP_.* LOGOUT_OIDC")
        actions = [routes.row("rest", "SEAL_ACTION", "POST", "/v1/" + path, body, ())
                   for path, body in (
                       ("seal/init", dict(shares=1, threshold=1)), ("seal/unseal", {}),
                       ("seal/seal", {}), ("seal/rotate", {}), ("seal/export", {}),
                       ("seal/migrate", dict(type="static")), ("seal/import", dict(config="x")),
                       ("secrets?namespace=team&action=rotate", {}),
                       ("secrets/{t}?namespace=team&action=destroy&versions=1", {}))]
        for one in routes.REST + actions:
            if one.method in ("GET", "HEAD") or one in open_bodies:
                continue
            body = dict(one.body or {}, no_such_field=1)
            answer = self.client.http("root", one.method, *substitute(
                [one.path, body], self.prepare(one))).read()
            self.expect(one, answer.status in (400, 422), str(answer))
        self.report("unknown field")

    def test_a_read_refuses_a_selector_that_it_does_not_support(self) -> None:
        for path in ("config/a?version=1", "keys/a?version=1", "history/a?version=1",
                     "config?key=a", "keys?key=a", "schemas?prefix=a", "quotas?prefix=a",
                     "guards/a?revision=1", "environments?revision=1", "snapshot?revision=1",
                     "secrets/a?versions=1"):
            answer = self.client.http("root", "GET", "/v1/" + path).read()
            self.assertEqual(answer.status, 400, path)

    def test_a_flag_subscription_follows_the_environment_header(self):
        headers = {"Authorization": "Bearer " + self.client.keys["read"],
                   "X-Confman-Environment": "prod"}     # The user cannot read "default".
        with contextlib.closing(
                Http(self.client.ports["rest"]).send("GET", "subscribe?flags=app.",
                                                     headers=headers)) as call:
            types = (json.loads(line[5:])["type"] for line in call.connection.getresponse()
                     if line.startswith(b"data:"))
            self.assertEqual([next(types), next(types)], ["welcome", "subscribed"])

    def test_an_empty_environment_header_is_ignored(self):
        headers = {"Authorization": "Bearer " + self.client.keys["root"],
                   "X-Confman-Environment": ""}
        with contextlib.closing(
                Http(self.client.ports["rest"]).send("GET", "subscribe?flags=",
                                                     headers=headers)) as call:
            self.assertEqual(call.connection.getresponse().status, 200)

    def test_a_concurrent_write_does_not_revive_a_disabled_mount(self):
        for number in range(20):
            # An import uses a nested mount, because it would create a missing top-level one.
            name = ("raced%d" if number % 2 else "imported/raced%d") % number
            path = ("/v1/%s/a" if number % 2 else "/v1/sys/import/%s") % name
            mount = "/v1/sys/mounts/" + name
            before = self.client.root("GET", "/v1/sys/mounts", None, "vault")["data"].keys()
            self.client.root("POST", mount, dict(type="kv"), "vault")
            calls = (self.client.http("root", "DELETE", mount, None, "vault"),
                     self.client.http("root", "POST", path, dict(secrets={}), "vault"))
            self.assertEqual([call.read() for call in calls][0].status, 204)
            after = self.client.root("GET", "/v1/sys/mounts", None, "vault")["data"].keys()
            self.assertEqual(after, before)

    def test_concurrently_written_metadata_does_not_outlive_its_mount(self):
        for number in range(10):
            mount, base = "/v1/sys/mounts/raced/%d" % number, "/v1/raced/%d" % number
            metadata = base + "/metadata/b"
            self.client.root("POST", mount, dict(type="kv-v2"), "vault")
            self.client.root("POST", base + "/data/a", dict(data=dict(a=1)), "vault")
            calls = (self.client.http("root", "DELETE", mount, None, "vault"),
                     self.client.http("root", "POST", metadata, dict(max_versions=3), "vault"))
            self.assertEqual([call.read() for call in calls][0].status, 204)
            self.client.root("POST", mount, dict(type="kv-v2"), "vault")
            answer = self.client.http("root", "GET", metadata, None, "vault").read()
            self.assertEqual(answer.status, 404)

    def mark_audit_log(self, number):
        """Ends a section of the audit log, which records a refused read of a secret."""
        self.client.http("none", "GET", "/v1/secrets/mark/%d" % number).read()

    def audit_sections(self, last):
        def lines():
            with open(os.path.join(self.member.folder, "audit"), encoding="utf-8") as f:
                return [line for line in f if line.endswith("\n")]
        wait_until(lambda: any('"mark/%d"' % last in line for line in lines()), SECONDS,
                   "the audit log is written")
        sections, section = {}, []
        for line in lines():
            if mark := re.search(r'"mark/(\d+)"', line):
                sections[int(mark[1])], section = section, []
            else:
                section.append(json.loads(line))
        return sections

    def refusal_counters(self):
        metrics = self.member.metrics()
        return {name: metrics["confman_requests_%s_total" % name] for name in ("refused", "denied")}

    def try_without_permission(self, one):
        """Returns the users who were denied."""
        own, denied = self.prepare(one), []
        attempts = [(user, own) for user in ANY if user not in one.may]
        if names_a_resource(one):
            foreign = self.prepare(one, FOREIGN)
            attempts += [(user, foreign) for user in VERBS]
        before, counters = self.revisions(), self.refusal_counters()
        for user, words in attempts:
            answer = self.request(one, user, words)
            refusals = (DENIED, UNKNOWN) if user == "nobody" else (DENIED,)
            self.expect(one, answer.verdict in refusals, "%s, %s: %s" % (user, words["t"], answer))
            self.expect(one, HIDDEN not in answer.text, "%s sees a foreign value" % user)
            denied += [user] * (user != "nobody")
            counters["refused"] += 1
            counters["denied"] += answer.status not in (404, 500)   # Consul hides the resource
        # A refusal inside a stream has a metric of its own.
        self.expect(one, one in routes.STREAMS or counters == self.refusal_counters(),
                    "does not count each refusal once")
        if names_a_resource(one) and one not in routes.IDEMPOTENT:
            absent = self.request(one, "write", {**foreign, **self.words(ABSENT, foreign["n"])})
            self.expect(one, (absent.status, absent.text.replace(ABSENT, FOREIGN)) == answer[:2],
                        "reveals whether the resource exists: %s, %s" % (answer, absent))
        after = self.revisions()
        changed = self.changed_keys(before[0], after[0])
        self.expect(one, not changed and before[1] == after[1], "changes %s" % (changed or "roles"))
        return denied

    def test_requests_without_permission_are_refused_and_audited(self):
        denied = {}
        self.mark_audit_log(0)
        for number, one in enumerate(ROWS, 1):
            denied[number] = self.try_without_permission(one)
            self.mark_audit_log(number)
        sections = self.audit_sections(len(ROWS))
        for number, one in enumerate(ROWS, 1):
            lines = [line for line in sections[number] if not line["user"].endswith("root")]
            done = {line["request"] for line in lines if line["result"] in ("ok", "asked")}
            # Any user may be granted a lease, as a lock begins by doing.
            self.expect(one, done <= {"lease_grant"}, "has done %s" % done)
            logged = {(line["door"], line["user"].split(":")[-1]) for line in lines}
            missing = {(one.protocol, user) for user in denied[number]} - logged
            self.expect(one, not (routes.writes(one) and missing),
                        "no audit line for %s, only %s" % (sorted(missing)[:1], sorted(logged)[:2]))
        self.report("permission")

    def test_dns_hides_services_that_its_user_may_not_read(self):
        absent = resolve_all(self.member, dict(t="app-none", a=99))
        self.assertEqual([records for _, records in absent], [0] * len(routes.DNS))
        self.assertEqual(resolve_all(self.member, DNS_FOREIGN), absent)

    def test_requests_with_permission_are_served(self):
        for one in ROWS:
            words = None
            for user in one.may or ("root",):
                words = self.prepare(one) if not words or routes.writes(one) else words
                answer = self.request(one, user, words)
                self.expect(one, answer.verdict == SERVED, "%s: %s" % (user, answer))
                self.expect(one, user == "root" or HIDDEN not in answer.text,
                            "%s sees a foreign value" % user)
        self.report("served")
        self.assertEqual(resolve_all(self.member, DNS_OWN), [("NOERROR", 1)] * len(routes.DNS))

    def test_role_changes_fail_no_other_request(self):
        changes = itertools.cycle((("/v3/auth/role/add", dict(name="unrelated")),
                                   ("/v3/auth/role/delete", dict(role="unrelated"))))

        def essence(answer):
            return answer.status, OWN in answer.text.lower(), FOREIGN in answer.text.lower()
        for one in ROWS:
            user, words = "write" if one.may == routes.WRITE else "root", self.prepare(one)
            calm = None if routes.writes(one) else self.request(one, user, words)
            change = self.at_leader.http("root", "POST", *next(changes))
            answer = self.request(one, user, words)
            self.assertEqual(change.read().status, 200)
            self.client.root("GET", "/v1/roles/some")   # The follower applies the change first.
            self.expect(one, answer.verdict == SERVED, str(answer))
            self.expect(one, not calm or essence(calm) == essence(answer),
                        "%s instead of %s" % (answer, calm))
        self.report("role change")

    def is_rate_limited(self, one):
        """The limit is one request a second, so each second that passes allows another one. An
        earlier refusal may have reserved one more."""
        start = time.monotonic()
        for served in itertools.count(1):
            words = self.prepare(one)
            if one in routes.HEARTBEATS:
                self.request(one, "root", words)
            # Before every attempt, because one that is served can take over a second.
            while self.client.http("limited", "GET", "/v1/keys/k").read().verdict != LIMITED:
                pass
            if self.request(one, "limited", words).verdict == LIMITED:
                return True
            if one in routes.NOT_RATE_LIMITED or served > 2 + time.monotonic() - start:
                return False

    def test_rate_limits(self):
        path = "/v1/quotas/user/" + json.loads(
            self.client.http("limited", "GET", "/v1/me").read().text)["user"]
        self.client.root("PUT", path, dict(rate=1, burst=1))
        self.addCleanup(self.client.root, "DELETE", path)
        for one in ROWS:
            exempt = one in routes.NOT_RATE_LIMITED
            self.expect(one, self.is_rate_limited(one) != exempt,
                        "is limited" if exempt else "is not limited")
        self.report("rate limit")

    def test_reads_count_against_the_reserved_prefix(self) -> None:
        path = "/v1/quotas/prefix/confman/"
        for one in ROWS:
            if routes.writes(one) or one in routes.NOT_RATE_LIMITED or one in routes.NO_PREFIX:
                continue
            words = self.prepare(one)
            user = "write" if one.protocol == "rest" and "write" in one.may else "root"
            self.client.root("PUT", path, dict(rate=1, burst=1))
            start, served = time.monotonic(), 0
            while self.request(one, user, words).verdict != LIMITED:
                served += 1
                if served > 1 + time.monotonic() - start:
                    self.expect(one, False, "is not limited")
                    break
            self.client.root("DELETE", path)
        self.report("rate limit of a prefix")

    def test_rate_limit_of_dns(self):
        self.client.root("PUT", "/v1/quotas/user/dns", dict(rate=1, burst=1))
        self.addCleanup(self.client.root, "DELETE", "/v1/quotas/user/dns")
        for (name, kind), tcp in itertools.product(routes.DNS, (False, True)):
            wait_until(lambda: dns_client.ask(self.member.ports["dns"], name.format(**DNS_OWN),
                                              kind, tcp=tcp).rcode() == dns.rcode.REFUSED,
                       SECONDS, "%s is refused" % name)

    def test_a_watch_counts_against_its_prefix(self):
        self.client.root("PUT", "/v1/quotas/prefix/busy", dict(rate=1, burst=1))
        self.addCleanup(self.client.root, "DELETE", "/v1/quotas/prefix/busy")

        def watch(key):
            body = dict(create_request=dict(key=b64(key)))
            with contextlib.closing(self.client.http("root", "POST", "/v3/watch", body,
                                                     stream=True)) as call:
                return call.read().verdict
        wait_until(lambda: watch("busy/k") == LIMITED, SECONDS, "the watch is refused")
        self.assertEqual(watch("idle/k"), SERVED)

    def begin_wait(self, one):
        """Returns a call that waits for a change, or None if the route never waits."""
        if one in routes.NEVER_BLOCKS:
            return None
        if one in routes.STREAMS:
            call = self.client.send(one, "waiter", self.prepare(one))
            self.assertEqual(call.read().verdict, SERVED, one)
            return call
        if one in routes.LOCKS:
            words = self.prepare(one)
            holder, waiter = (one._replace(body=dict(
                one.body, lease=self.client.root(*routes.GRANTED)["ID"])) for _ in range(2))
            self.assertEqual(self.request(holder, "root", words).status, 200)
            return self.client.send(waiter, "waiter", words)
        if one.route == "DOCUMENT":     # The waits for locks write below the usual prefix.
            words = dict(self.prepare(one), p="quiet/")
            etag = self.request(one, "root", words).headers["ETag"]
            poll = one._replace(path=one.path + "&wait_ms=%d" % (SECONDS * 1000))
            return self.client.send(poll, "waiter", dict(words, etag=etag))
        if one.protocol == "consul" and not routes.writes(one):
            words = self.prepare(one)
            if self.request(one, "root", words).headers.get("X-Consul-Index"):
                return words
        return None

    def test_waits_end_with_their_credential(self):
        self.client.keys["waiter"] = create_account(self.client, "waiter", ["root"])
        begun = [(one, call) for one in ROWS if (call := self.begin_wait(one))]

        def block(one, words):
            index = self.request(one, "root", words).headers["X-Consul-Index"]
            path = one.path + "&?"["?" not in one.path] + "wait=%ds&index=" % SECONDS + index
            return self.client.send(one._replace(path=path), "waiter", words)

        def end_of(one, call):
            """The answer of a wait, or the error that ends a stream. None: it ends without one."""
            if one not in routes.STREAMS:
                return call.read()
            return next((answer for answer in iter(call.more, None)
                         if answer.status != 200 or answer.verdict != SERVED), None)

        waits = [(one, block(one, call) if isinstance(call, dict) else call) for one, call in begun]
        self.assertGreater(len(waits), 30)
        with concurrent.futures.ThreadPoolExecutor(len(waits)) as pool:
            ends = [pool.submit(end_of, *wait) for wait in waits]
            self.client.root("PUT", "/v1/roles/new%d" % next(self.numbers), {})
            self.client.root("GET", "/v1/roles")
            for (one, _), end in zip(waits, ends):
                self.expect(one, not end.done(), "ends when another role changes")
            self.at_leader.root("PUT", "/v1/service-accounts/waiter",
                                dict(roles=["root"], disabled=True))
            for (one, call), end in zip(waits, ends):
                answer = end.exception() or end.result()
                self.expect(one, not answer or getattr(answer, "verdict", "") in (DENIED, UNKNOWN),
                            "is not refused: %s" % (answer,))
                self.expect(one, "user name is empty" not in getattr(answer, "text", ""),
                            "does not report the revoked credential")
                call.close()
        self.report("revocation")

    def send_all(self, client, prepared):
        """All at once, because each may wait for a leader until it times out."""
        calls = [client.send(one, "root", words) for one, words in prepared]
        for (one, _), call in zip(prepared, calls):
            with contextlib.closing(call):
                yield one, call.read()

    def test_a_member_that_has_not_caught_up_is_unavailable(self):
        prepared = [(one, self.prepare(one)) for one in ROWS]
        new = self.cluster.add(4)
        add_listeners(new)
        new.joins, new.peer_port = self.member.peer, free_port()    # nobody can send to it
        added = self.client.root("POST", "/v3/cluster/member/add",
                                 dict(peerURLs=["http://" + new.peer], isLearner=True))
        self.addCleanup(self.client.root, "POST", "/v3/cluster/member/remove",
                        dict(ID=added["member"]["ID"]))
        self.addCleanup(self.cluster.members.pop(4).close)
        new.start()
        wait_until(new.status, SECONDS, "the new member listens")
        with contextlib.closing(Client(new, self.client.keys)) as client:
            for one, answer in self.send_all(client, prepared):
                wanted = SERVED if one in routes.STATELESS else UNAVAILABLE
                self.expect(one, answer.verdict == wanted, str(answer))
        self.report("not caught up")
        self.assertEqual(resolve_all(new, DNS_OWN), [("SERVFAIL", 0)] * len(routes.DNS))

    @pytest.mark.soak
    def test_without_a_quorum(self):
        prepared = [(one, self.prepare(one)) for one in ROWS]
        for other in self.cluster.running():
            if other is not self.member:
                other.pause()
                self.addCleanup(other.resume)
        wait_until(lambda: not self.member.metrics()["etcd_server_has_leader"], SECONDS,
                   "the member has lost its leader")
        self.assertEqual(resolve_all(self.member, DNS_OWN), [("NOERROR", 1)] * len(routes.DNS))
        # These rows share one instance, and deregistering an unknown one needs a quorum. So each is
        # sent alone, after the instance was registered again.
        removals = [one for one in ROWS if (one.protocol, one.route) in (
            ("consul", "SERVICE_DEREGISTER"), ("consul", "CHECK_DEREGISTER"), ("eureka", "CANCEL"))]
        together = [(one, words) for one, words in prepared if one not in removals]
        for one, answer in self.send_all(self.client, together):
            self.expect(one, (answer.verdict == UNAVAILABLE) != routes.is_available(one),
                        str(answer))
            self.expect(one, answer.status < 400 or "X-Confman-Provisional" not in answer.headers,
                        "a refusal is marked as provisional")
        for removal in removals:
            for one, answer in self.send_all(self.client, [(removal, self.prepare(removal))]):
                self.expect(one, answer.status == 200, str(answer))
        self.report("no quorum")
        strict = [(one, dict(words, consistency=level)) for one, words in prepared
                  for level in ("linearizable", "home") if one in LEVEL_READS]
        strict += [(one, dict(words, max_staleness_ms="1")) for one, words in prepared
                   if one in LEVEL_READS and one.protocol != "rest"]
        for one, answer in self.send_all(self.client, strict):
            self.expect(one, answer.verdict == UNAVAILABLE or answer.status == 400, str(answer))
        self.report("no quorum for a level")

    def test_with_the_corrupt_alarm(self):
        prepared = [(one, self.prepare(one)) for one in ROWS if not routes.writes(one)]
        path, alarm = "/v3/maintenance/alarm", dict(alarm="CORRUPT", memberID="1")
        self.client.root("POST", path, dict(alarm, action="ACTIVATE"))
        self.addCleanup(self.client.root, "POST", path, dict(alarm, action="DEACTIVATE"))
        for one, words in prepared:
            answer = self.request(one, "root", words)
            refused = "corrupt cluster" in answer.text or (answer.status, answer.text) == (500, "")
            self.expect(one, refused != (one in routes.WITH_CORRUPT_ALARM), str(answer))
        self.report("corrupt")
        for filtered in "/v1/keys", "/v1/config?environment=prod", "/v1/secrets?namespace=team":
            self.assertIn("corrupt cluster", self.client.http("read", "GET", filtered).read().text)
        view = self.client.http("root", "GET", "/v1/subscribe?prefix=&resolve=true", stream=True)
        with contextlib.closing(view):
            self.assertIn("corrupt cluster", view.read().text)
        self.assertEqual(resolve_all(self.member, DNS_OWN), [("NOERROR", 1)] * len(routes.DNS))

    def test_a_consistency_level_changes_no_permission(self) -> None:
        for one in LEVEL_READS:
            words = self.prepare(one)
            for user in "nobody", "none", "root":
                before = self.client.request(one, user, words)
                after = self.client.request(one, user, dict(words, consistency="local"))
                self.expect(one, before.status == after.status, f"{user}: {after}")
        self.report("a level with a quorum")

    def test_a_staleness_limit_is_met_or_refused(self) -> None:
        """The limit makes a follower wait for a read index where it would not otherwise."""
        for one in ROWS:
            if not routes.writes(one):
                words = self.prepare(one)
                after = self.client.request(one, "root", dict(words, max_staleness_ms="0"))
                self.expect(one, after.verdict == SERVED or after.status == 400, str(after))
        self.report("a staleness limit")


@confman_only
class Defaults(unittest.TestCase):
    def test_streams_and_dns_are_not_rate_limited(self):
        node = Node()
        add_listeners(node)
        with node, contextlib.closing(Client(node, {})) as client:
            client.root("PUT", "/v1/quotas/user/", dict(rate=1, burst=1))
            wait_until(lambda: client.http("", "GET", "/v1/keys/k").read().verdict == LIMITED,
                       SECONDS, "a read is refused")
            for one in (one for one in ROWS if one in routes.STREAMS and not one.first):
                self.assertEqual(client.request(one, "", Routes.words(OWN, 1)).verdict, SERVED, one)
                self.assertEqual(dns_client.ask(node.ports["dns"], "a.service.consul", "A").rcode(),
                                 dns.rcode.NXDOMAIN)


@confman_only
class Tables(unittest.TestCase):
    """Every route and method in the server's tables has a row."""

    def test_every_protocol_has_rows(self):
        sources = pathlib.Path(ROOT, "src", "node").rglob("*.c")
        names = {name for path in sources
                 for name in re.findall(r'\.protocol = "(\w+)"', path.read_text(encoding="utf-8"))}
        self.assertIn("consul", names)
        self.assertEqual(names - {one.protocol for one in ROWS}, set())

    def test_every_route_has_a_row(self):
        self.assertEqual(declared_routes(), routes_of(ROWS))
