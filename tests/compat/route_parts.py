"""The parts of compare.py that send the rows of lib.routes."""
import collections
import contextlib
import json
import os
import re
import time

from lib import dns_client, routes
from lib.protocols import add_listeners
from lib.recording import STABLE_ROWS, TEXT_ROWS, Recording
from lib.regions import Federation
from lib.response_fields import flatten, response_fields
from lib.route_client import GRPC_PROTOCOLS, LIMITED, Answer, Client, GrpcCall
from lib.route_setup import DNS_FOREIGN, DNS_OWN, FOREIGN
from lib.routes import label
from lib.seal import sealed_node

FAMILIES = dict(rest=("rest",), etcd=("etcd", "gateway"), vault=("vault",), consul=("consul",),
                others=("eureka", "grpc", "flagd", "xds", "health", "mcp"))
assert {one.protocol for one in STABLE_ROWS} == {name for names in FAMILIES.values()
                                                 for name in names}
# The counters that depend only on the requests.
COUNTERS = re.compile(r"(?m)^(confman_(?:requests_(?:refused|denied|limited)|logins\w*|watch_denied"
                      r"|secrets_(?:read|written|refused)|vault_\w+)_total) (\d+)$")
# A member audits 100 refusals of anonymous requests in a second, and drops the rest.
ANONYMOUS_PER_SECOND = 80


class Stalled(Exception):
    """A rate limit may have gained a token, because the machine was busy for a second."""


class FullClient(Client):
    """Also returns the headers and trailers of gRPC."""

    def request(self, one, user, words):
        with contextlib.closing(self.send(one, user, words)) as call:
            answer = call.read()
            if not isinstance(call, GrpcCall):
                return answer
            metadata = [*(call.call.initial_metadata() or ())]
            if answer.status != 200:
                metadata += call.call.trailing_metadata() or ()
            return Answer(answer.status, answer.text, {**answer.headers, **dict(metadata)})

    def send(self, one, user, words):
        if not words.get("dry"):
            return super().send(one, user, words)
        if one.protocol not in GRPC_PROTOCOLS:
            return super().send(one._replace(path="/dry-run" + one.path), user, words)
        return GrpcCall(self.channel, "/dry-run" + one.path, self.message(one, words),
                        self.keys.get(user))


def audit_records(path):
    """A slow write also gets a record "asked" before its outcome, which is left out."""
    with open(path, encoding="utf-8") as f:
        records = [json.loads(line) for line in f]
    decided = {(record.get("request_id"), record["request"]) for record in records
               if record["result"] != "asked"}
    return [record for record in records if record["result"] != "asked"
            or (record.get("request_id"), record["request"]) not in decided]


class Routes(Recording):
    """One server, which gets the rows of one family of protocols."""

    def __init__(self):
        super().__init__()
        self.by_request_id, self.counters = {}, {}
        self.anonymous = collections.deque([0.0], maxlen=ANONYMOUS_PER_SECOND)

    def run(self, scenario, family):
        node = sealed_node(args=["--dns-user", "dns", "--rate-limit-streams"])
        audit = os.path.join(node.folder, "audit")
        node.args += ["--audit-log", audit]
        add_listeners(node)
        rows = [one for one in STABLE_ROWS if one.protocol in FAMILIES[family]]
        with node:
            with contextlib.closing(FullClient(node, {})) as self.client:
                self.populate(authentication=scenario is not Routes.without_authentication)
                for one in TEXT_ROWS * (scenario is Routes.permissions):
                    self.record("root", one, "root", self.prepare(one))
                for one in rows:
                    scenario(self, one)
                    self.record_store()
                    self.record_counters(one)
                self.record_dns()
                self.record_metrics()
            assert node.stop() == 0, node.log_tail()    # This completes the audit log.
            self.record_audit(audit)
        return self.seen

    def record(self, case, one, user, words):
        if user in ("", "nobody", "stranger") or "dry" in words:
            if len(self.anonymous) == ANONYMOUS_PER_SECOND:
                time.sleep(max(0, self.anonymous[0] + 1 - time.monotonic()))
            self.anonymous.append(time.monotonic())
        answer = self.request(one, user, words)
        # The report of a dry run is JSON in every protocol.
        form = one._replace(protocol="rest") if "dry" in words else one
        fields = self.add(f"{label(one)} {case}", response_fields(form, answer))
        if "header.x-request-id" in fields:
            self.by_request_id[fields["header.x-request-id"]] = fields, []
        return answer

    def record_counters(self, one):
        text = self.client.http("root", "GET", "/metrics").read().text
        before, self.counters = self.counters, {
            name: int(value) for name, value in COUNTERS.findall(text)}
        self.add(label(one) + " counts", {
            name: value - before.get(name, 0) for name, value in self.counters.items()})

    def record_dns(self):
        for words in DNS_OWN, DNS_FOREIGN:
            for name, kind in routes.DNS:
                reply = dns_client.ask(self.client.ports["dns"], name.format(**words), kind,
                                       tcp=True)
                self.add(f"dns {kind} {name}", dict(reply=reply.to_text().split("\n", 1)[1]))

    def record_audit(self, path):
        """A record goes with its request. The others are of the set-up, or the server's own."""
        for record in audit_records(path):
            if record.get("request_id") in self.by_request_id:
                self.by_request_id[record["request_id"]][1].append(record)
            else:
                self.add("audit {door} {request}".format(**record), dict(flatten("audit", record)))
        for fields, records in self.by_request_id.values():
            fields.update(flatten("audit", records))

    def refused_cases(self, one, words):
        cases = super().refused_cases(one, words)
        cases.append(("wrong key", one, "stranger", words))
        if isinstance(one.body, dict) and one.protocol != "etcd":     # Which error comes first?
            cases.append(("malformed none", one._replace(body="x"), "none", words))
        if "{t}" in repr(one) and "write" in one.may and not one.first:
            cases.append(("foreign", one, "write", self.words(FOREIGN, words["n"])))
        return cases

    def permissions(self, one):
        self.client.keys["stranger"] = self.client.keys["root"][:-8] + "00000000"
        if allowed := [user for user in one.may if user != "nobody"]:
            self.record(allowed[0], one, allowed[0], self.prepare(one))
        self.record_row(one)

    def without_authentication(self, one):
        if one.route not in ("/auth/enable", "/auth/disable"):
            self.record("open", one, "", self.prepare(one))

    def dry_runs(self, one):
        words = dict(self.prepare(one), dry=True)
        for user in "none", "root":
            self.record("dry run " + user, one, user, words)

    def limits(self, one, quota, probe, users):
        """Sends the row at an exhausted limit, and with one token left. A probe then shows whether
        the row has taken the token, and one that takes two is refused."""
        for case, user in users[:1 if one.route == "ROTATE" else None]:     # It takes seconds.
            words = self.prepare(one)
            start = time.monotonic()
            self.client.root("PUT", quota, dict(rate=1, burst=1))
            if case == "exhausted":
                self.client.http("limited", "GET", probe).read()
            served = self.record(f"{case} {user}", one, user, words).verdict != LIMITED
            left = self.client.http("limited", "GET", probe).read().verdict != LIMITED
            if (left or served and case == "exhausted") and time.monotonic() - start > 0.99:
                raise Stalled(label(one))
            self.add(f"{label(one)} {case} {user} limit", dict(has_a_token=left))
            self.client.root("DELETE", quota)

    def user_limit(self, one):
        user = json.loads(self.client.http("limited", "GET", "/v1/me").read().text)["user"]
        self.limits(one, "/v1/quotas/user/" + user, "/v1/keys/k",
                    (("exhausted", "limited"), ("last token", "limited")))

    def prefix_limit(self, one):
        user = "write" if "write" in one.may else "root"
        self.limits(one, "/v1/quotas/prefix/confman/", "/v1/config/k",
                    (("exhausted", user), ("last token", "none"), ("last token", user)))


def record_family(scenario, family):
    """A stalled run says nothing about the binary, so it starts again."""
    for _ in range(5):
        with contextlib.suppress(Stalled):
            return Routes().run(scenario, family)
    return Routes().run(scenario, family)


def record_catalog():
    recording = Recording()
    with Federation(eu=1, us=1) as regions:
        recording.record_catalog(regions.join()[0])
    return recording.seen


SCENARIOS = {"permissions": Routes.permissions, "open": Routes.without_authentication,
             "dry-run": Routes.dry_runs, "user-limit": Routes.user_limit,
             "prefix-limit": Routes.prefix_limit}
PARTS: dict = {f"routes/{family}/{name}": (record_family, scenario, family)
               for family in FAMILIES for name, scenario in SCENARIOS.items()}
PARTS["routes/catalog"] = (record_catalog,)
