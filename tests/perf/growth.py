"""Checks that ten times as many objects cost ten times as much.

    tests/py tests/perf/growth.py [--size N] [--runs R] [--only KIND,...]

For each kind of object, a new server creates N of them, reads each, changes each and deletes each.
Another server does the same with 10 N. The table shows the ratios of the server's CPU time for each
step, and of the memory that the objects added; 10 is linear. Ratios above 12 are marked. Each
figure is the median of R runs. CONFMAN_BIN chooses the build. `--only 0.5` selects the kinds of
that release.
"""
import argparse
import base64
import glob
import json
import resource
import socket
import statistics
from typing import Any, Callable, Iterable, Iterator, Optional

from lib.eureka import info
from lib.node import free_port, wait_until
from lib.pki import Openssl
from lib.receivers import HttpReceiver
from lib.vault import vault_node

CONNECTIONS, RATIO_MAX, SECONDS = 16, 12, 300
# A tenth of what the server allows.
SIZE_MAX = {"environments": 19, "schemas": 100, "guards": 100, "quotas": 400,
            "guarded-configs": 100, "guarded-envs": 19, "vault-secret-ids": 1000, "projects": 30,
            "members": 100, "previews": 100, "shares": 100, "segments": 300, "locks": 100,
            "certificates": 200, "targets": 50, "metrics": 50, "undone-changes": 300}
STEPS = ("create", "read", "change", "delete")
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")

Request = tuple[str, str, Any]   # method, path, body


class Connection:
    """HTTP/1.1 with little work for the client, which shares the processors with the server."""

    def __init__(self, port: int, token: str) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), SECONDS)
        self.file = self.socket.makefile("rb")
        self.headers = "host: 127.0.0.1\r\naccept: application/json\r\n" \
                       "content-type: application/json\r\nauthorization: Bearer %s\r\n" % token
        if not token:
            self.headers = self.headers[:self.headers.index("authorization")]
        self.request: Optional[Request] = None

    def send(self, request: Request) -> None:
        method, path, body = self.request = request
        data = "" if body is None else json.dumps(body)
        self.socket.sendall(("%s %s HTTP/1.1\r\n%scontent-length: %d\r\n\r\n%s" % (
            method, path, self.headers, len(data), data)).encode())

    def receive(self) -> bytes:
        """Returns the body, or nothing for a stream. A refusal ends the benchmark."""
        status, length = int(self.file.readline().split()[1]), 0
        while line := self.file.readline().strip():
            if line.lower().startswith(b"content-length:"):
                length = int(line[15:])
        body = self.file.read(length)
        assert status < 300, (self.request, status, body)
        return body

    def close(self) -> None:
        self.file.close()
        self.socket.close()


class Server:
    """One server with all protocols, and authentication turned on."""

    def __init__(self) -> None:
        self.node = vault_node(kind="confman")
        self.ports = dict(rest=self.node.port, vault=self.node.vault_port, consul=free_port())
        self.node.args += ["--listen-consul", "127.0.0.1:%d" % self.ports["consul"],
                           "--subscribe-rate", "1000000"]
        self.token = ""

    def log_in(self) -> None:
        root = dict(name="root", password="secret")
        for path, body in (("user/add", root), ("role/add", dict(name="root")),
                           ("user/grant", dict(user="root", role="root")), ("enable", {})):
            self.ask("rest", [("POST", "/v3/auth/" + path, body)])
        answer, = self.ask("rest", [("POST", "/v3/auth/authenticate", root)])
        self.token = json.loads(answer)["token"]

    def connect(self, protocol: str) -> Connection:
        return Connection(self.ports[protocol], self.token)

    def ask(self, protocol: str, requests: Iterable[Request]) -> list[bytes]:
        waiting, answers = list(requests), []
        connections = [self.connect(protocol) for _ in waiting[:CONNECTIONS]]
        for first in range(0, len(waiting), CONNECTIONS):
            turn = list(zip(connections, waiting[first:first + CONNECTIONS]))
            for connection, request in turn:
                connection.send(request)
            answers += [connection.receive() for connection, _ in turn]
        for connection in connections:
            connection.close()
        return answers

    def cpu_ms(self) -> float:
        """Of the core thread. The other threads mostly wait for the disk."""
        with open("/proc/%d/schedstat" % self.node.process.pid, encoding="ascii") as f:
            return int(f.read().split()[0]) / 1e6

    def memory_kib(self) -> int:
        with open("/proc/%d/status" % self.node.process.pid, encoding="ascii") as f:
            return next(int(line.split()[1]) for line in f if line.startswith("RssAnon:"))

    def descriptors(self) -> int:
        return len(glob.glob("/proc/%d/fd/*" % self.node.process.pid))


# A kind is a generator that yields after its preparation and after each of the four steps.
Kind = Callable[[Server, int], Iterator[Any]]


def names_of(size: int) -> list[str]:
    return ["n%06d" % (i * 7919 % 1000003) for i in range(size)]


def kind(protocol: str, *steps: Callable[[Any], Request], first: Iterable[Request] = (),
         identify: Optional[Callable[[Any], Any]] = None) -> Kind:
    """Each step turns an object's name into a request. If the server chooses the names, `identify`
    finds one in the answer to the creation."""
    def run(server: Server, size: int) -> Iterator[Any]:
        yield server.ask(protocol, first)
        names = names_of(size)
        for step in steps:
            answers = server.ask(protocol, map(step, names))
            if identify and step is steps[0]:
                names = [identify(json.loads(answer)) for answer in answers]
            yield None
    return run


def at(protocol: str, path: str, body: Any, changed: Any, first: Iterable[Request] = ()) -> Kind:
    """Objects that PUT, GET and DELETE of one path manage."""
    return kind(protocol, lambda n: ("PUT", path % n, body), lambda n: ("GET", path % n, None),
                lambda n: ("PUT", path % n, changed), lambda n: ("DELETE", path % n, None),
                first=first)


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def instances(service: Callable[[str], str]) -> Kind:
    def register(n: str, port: int) -> Request:
        return "POST", "/v1/register", dict(service=service(n), id=n, port=port, ttl_s=3600)

    def named(n: str) -> dict[str, str]:
        return dict(instance_id="default/%s/127.0.0.1/%s" % (service(n), n))

    return kind("rest", lambda n: register(n, 80), lambda n: ("POST", "/v1/heartbeat", named(n)),
                lambda n: register(n, 81), lambda n: ("POST", "/v1/deregister", named(n)))


def consul_instances(service: Callable[[str], str]) -> Kind:
    def register(n: str, port: int) -> Request:
        return "PUT", "/v1/agent/service/register", dict(
            Name=service(n), ID=n, Port=port, Check=dict(TTL="1h"))

    return kind("consul", lambda n: register(n, 80),
                lambda n: ("GET", "/v1/agent/service/" + n, None),
                lambda n: ("PUT", "/v1/agent/check/pass/service:" + n, None),
                lambda n: ("PUT", "/v1/agent/service/deregister/" + n, None))


def consul_node(n: str, port: int) -> Request:
    return "PUT", "/v1/catalog/register", dict(
        Node=n, Address="192.0.2.1", Service=dict(Service="shop", Port=port))


def eureka_instances(app: Callable[[str], str]) -> Kind:
    def path(n: str) -> str:
        return "/eureka/apps/%s/%s:%s:8080" % (app(n), n, app(n))

    lease = dict(durationInSecs=3600)
    return kind("rest",
                lambda n: ("POST", "/eureka/apps/" + app(n),
                           dict(instance=info(app(n), n, leaseInfo=lease))),
                lambda n: ("GET", path(n), None),
                lambda n: ("PUT", path(n) + "/metadata?zone=b", None),
                lambda n: ("DELETE", path(n), None))


def by_accessor(verb: str) -> Callable[[str], Request]:
    return lambda n: ("POST", "/v1/auth/token/%s-accessor" % verb, dict(accessor=n))


def secret_id(verb: str) -> Callable[[str], Request]:
    return lambda n: ("POST", "/v1/auth/approle/role/r/secret-id-accessor/" + verb,
                      dict(secret_id_accessor=n))


def draft(n: str, value: int) -> dict[str, Any]:
    return dict(changes=[dict(key=n, value=value)])


def waiters(protocol: str, write: Callable[[str, int], Request],
            wait: Callable[[str, int], Request], streams: bool) -> Kind:
    """Each client waits for its own prefix. Reading is a write that wakes nobody, changing is one
    that wakes one client, and deleting closes the connections."""
    def run(server: Server, size: int) -> Iterator[Any]:
        names = ["n%06d" % i for i in range(size)]
        server.ask(protocol, (write(n, 1) for n in names))
        status, = server.ask("rest", [("POST", "/v3/maintenance/status", {})])
        revision, idle = int(json.loads(status)["header"]["revision"]), server.descriptors()
        yield None
        connections = []
        for name in names:
            connections.append(server.connect(protocol))
            connections[-1].send(wait(name, revision))
            if streams:
                connections[-1].receive()
        yield server.ask(protocol, [write("last", 1)])
        yield server.ask(protocol, (write("other" + n, 1) for n in names))
        server.ask(protocol, (write(n, 2) for n in names))
        for connection in connections:
            connection.file.read(1)
        yield None
        for connection in connections:
            connection.close()
        yield wait_until(lambda: server.descriptors() <= idle + CONNECTIONS, SECONDS, "all close")
    return run


def put_config(n: str, value: int) -> Request:
    return "PUT", "/v1/config/%s.k" % n, dict(value=value)


def guarded_configs(server: Server, size: int) -> Iterator[Any]:
    """Configs beside as many guards and schemas, which the first step creates too."""
    rules = [("PUT", "/v1/%s/g%d" % (path, i), body) for i in range(size) for path, body in (
        ("guards", dict(approvals=1, environments=["e%d" % (i % 3)])),
        ("schemas", dict(type="number")))]
    steps = KINDS["configs"](server, size)
    server.ask("rest", [("PUT", "/v1/environments/e%d" % i, {}) for i in range(3)])
    yield next(steps, None)
    server.ask("rest", rules)
    yield from steps


def owned(run: Kind, projects: Callable[[int], Iterable[str]] = lambda _: ["shop"],
          first: Callable[[Server, int], Iterable[Request]] = lambda *_: ()) -> Kind:
    """Runs the steps as the owner of the projects. Root sends the requests of `first`."""
    def as_owner(server: Server, size: int) -> Iterator[Any]:
        server.ask("rest", [("PUT", "/v1/users/ann", dict(roles=[]))])
        server.ask("rest", [("POST", "/v1/users/ann?action=password", dict(password="pw"))])
        server.ask("rest", (("PUT", "/v1/projects/" + name, dict(owner="ann"))
                            for name in projects(size)))
        for request in first(server, size):
            server.ask("rest", [request])
        answer, = server.ask("rest", [("POST", "/v1/login", dict(user="ann", password="pw"))])
        server.token = json.loads(answer)["token"]
        yield from run(server, size)
    return as_owner


def put_in_shop(n: str, value: int) -> Request:
    return "PUT", "/v1/config/shop/%s?environment=dev" % n, dict(value=value)


def member(role: str) -> Callable[[str], Request]:
    return lambda n: ("POST", SHOP + "/members", dict(user=n, role=role))


def previews(server: Server, size: int) -> Iterator[Any]:
    """Ten projects have a tenth each. The second step reads an inherited config, and the third
    overrides it."""
    places = [("p%d" % (i % 10), "pr-%d" % i) for i in range(size)]
    yield server.ask("rest", (("PUT", "/v1/config/p%d/k?environment=dev" % i, dict(value=1))
                              for i in range(10)))
    yield server.ask("rest", (("POST", "/v1/projects/%s/environments" % p,
                               dict(name=e, parent="dev", ttl_s=3600)) for p, e in places))
    for method, body in ("GET", None), ("PUT", dict(value=2)):
        yield server.ask("rest", ((method, "/v1/config/%s/k?environment=%s.%s" % (p, p, e), body)
                                  for p, e in places))
    yield server.ask("rest", (("DELETE", "/v1/projects/%s/environments?name=%s" % place, None)
                              for place in places))


def segment(**fields: Any) -> Callable[[str], Request]:
    return lambda n: ("POST", "/v1/txn?environment=dev", dict(
        changes=[dict(kind="segment", key="shop." + n, **fields)]))


def lock(method: str, verb: str, **fields: Any) -> Callable[[str], Request]:
    return lambda n: (method, "/v1/locks/%s%s?project=shop&environment=dev" % (n, verb),
                      dict(id="%016d" % int(n[1:]), **fields) if verb else None)


def certificates(server: Server, size: int) -> Iterator[Any]:
    """Reading is one list of all, changing issues as many again, and deleting revokes the first."""
    csr, _ = Openssl(server.node.folder).request("a.shop.test")
    path = "/v1/certificates?project=shop&environment=dev"
    yield None
    issued = server.ask("rest", [("POST", path, dict(csr=csr))] * size)
    yield None
    yield server.ask("rest", [("GET", path, None)])
    yield server.ask("rest", [("POST", path, dict(csr=csr))] * size)
    yield server.ask("rest", (("POST", "/v1/certificates/%s/revoke" % json.loads(x)["serial"], None)
                              for x in issued))


def targets(server: Server, size: int) -> Iterator[Any]:
    """Each project has one target of notifications. Changing is a write that none is told of."""
    with HttpReceiver() as receiver:
        allow = "POST", "/v1/settings", dict(settings={"notify-allow": receiver.endpoint})
        yield from owned(kind(
            "rest", lambda n: ("POST", "/v1/notifications?project=" + n, dict(url=receiver.url)),
            lambda n: ("GET", "/v1/notifications?project=" + n, None),
            lambda n: ("PUT", "/v1/config/%s/k?environment=dev" % n, dict(value=1)),
            lambda n: ("DELETE", "/v1/notifications/webhook?project=" + n, None)),
            names_of, lambda *_: [allow])(server, size)


def metric(margin: float) -> Callable[[str], Request]:
    return lambda n: ("POST", "/v1/projects/%s/metrics" % n,
                      dict(name="failed", kind="rate", margin=margin))


def undone_changes(server: Server, size: int) -> Iterator[Any]:
    """Reading is a page of the timeline for each config, and deleting undoes the last changes."""
    names = names_of(size)
    yield None
    yield server.ask("rest", (put_in_shop(n, 1) for n in names))
    yield server.ask("rest", (("GET", "/v1/timeline?project=shop&limit=10", None) for _ in names))
    written = server.ask("rest", (put_in_shop(n, 2) for n in names))
    yield None
    yield server.ask("rest", (("POST", "/v1/rollback", dict(undo=json.loads(x)["revision"]))
                              for x in written))


def at_once(write: Callable[[list[str], Optional[int]], Request]) -> Kind:
    """Each step is one request for all configs. A value of None deletes them."""
    def run(server: Server, size: int) -> Iterator[Any]:
        names = ["shop/" + n for n in names_of(size)]
        yield None
        for request in (write(names, 1), ("GET", "/v1/state?project=shop", None), write(names, 2),
                        write(names, None)):
            yield server.ask("rest", [request])
    return owned(run)


SHOP = "/v1/projects/shop"
KINDS_OF_0_5: dict[str, Kind] = {
    "projects": at("rest", "/v1/projects/%s", {}, dict(review=["prod"])),
    "members": owned(
        kind("rest", member("viewer"), lambda n: ("GET", SHOP + "/environments", None),
             member("developer"), lambda n: ("DELETE", SHOP + "/members?user=" + n, None)),
        first=lambda _, size: (("PUT", "/v1/users/" + n, dict(roles=[])) for n in names_of(size))),
    "previews": owned(previews, lambda _: ("p%d" % i for i in range(10))),
    "shares": owned(
        kind("rest",
             lambda n: ("POST", SHOP + "/shares", {"kind": "config", "name": n, "with": "mall"}),
             lambda n: ("GET", put_in_shop(n, 1)[1], None), lambda n: put_in_shop(n, 2),
             lambda n: ("DELETE", SHOP + "/shares?kind=config&with=mall&name=" + n, None)),
        lambda _: ["shop", "mall"], lambda _, size: (put_in_shop(n, 1) for n in names_of(size))),
    "segments": owned(kind(
        "rest", segment(op="update", users=["ann"]),
        lambda n: ("GET", "/v1/segments/shop.%s?environment=dev" % n, None),
        segment(op="update", users=["ann", "bob"]), segment(op="delete"))),
    "locks": owned(kind("rest", lock("POST", ":acquire", ttl_ms=3600000), lock("GET", ""),
                        lock("POST", ":renew"), lock("POST", ":release"))),
    "certificates": owned(certificates, first=lambda *_: [
        ("PUT", "/v1/pki/internal", {}),
        ("POST", "/v1/pki/internal/grants",
         dict(project="shop", environment="dev", names=["*.shop.test"]))]),
    "targets": targets,
    "metrics": owned(kind(
        "rest", metric(0.01), lambda n: ("GET", "/v1/projects/%s/metrics" % n, None), metric(0.02),
        lambda n: ("DELETE", "/v1/projects/%s/metrics?metric=failed" % n, None)), names_of),
    "undone-changes": owned(undone_changes),
    "large-changes": at_once(lambda names, value: ("POST", "/v1/txn?environment=dev", dict(
        changes=[dict(key=n, value=value) if value else dict(key=n, op="delete") for n in names]))),
    "directories": at_once(lambda names, value: ("POST", "/v1/apply?confirm=true", dict(
        name="shop", project="shop",
        objects=dict(configs={"dev/" + n: value for n in names if value})))),
}

KINDS: dict[str, Kind] = {
    "keys": at("rest", "/v1/keys/%s", "a", "b"),
    "leases": kind(
        "rest", lambda n: ("POST", "/v3/lease/grant", dict(TTL=3600)),
        lambda n: ("POST", "/v3/lease/timetolive", dict(ID=n)),
        lambda n: ("POST", "/v3/kv/put", dict(key=b64(n), lease=n)),
        lambda n: ("POST", "/v3/lease/revoke", dict(ID=n)), identify=lambda a: a["ID"]),
    "configs": at("rest", "/v1/config/%s", dict(value=1), dict(value=2)),
    "references": at("rest", "/v1/config/%s", dict(value="${base}"), dict(value="a${base}"),
                     first=[("PUT", "/v1/config/base", dict(value="b"))]),
    "environments": at("rest", "/v1/environments/%s", {}, dict(parent="base"),
                       first=[("PUT", "/v1/environments/base", {})]),
    "flags": at("rest", "/v1/flags/%s", FLAG, dict(FLAG, defaultVariant="off")),
    "schemas": at("rest", "/v1/schemas/%s", dict(type="string"), dict(type="number")),
    "guards": at("rest", "/v1/guards/%s", {}, dict(approvals=2)),
    "guarded-configs": guarded_configs,
    "guarded-envs": at("rest", "/v1/environments/%s", {}, dict(parent="base"),
                       first=[("PUT", "/v1/environments/base", {}), ("PUT", "/v1/guards/g", {})]),
    "drafts": kind(
        "rest", lambda n: ("POST", "/v1/drafts", draft(n, 1)),
        lambda n: ("GET", "/v1/drafts/" + n, None),
        lambda n: ("PUT", "/v1/drafts/" + n, draft(n, 2)),
        lambda n: ("DELETE", "/v1/drafts/" + n, None), identify=lambda a: str(a["id"])),
    "secrets": at("rest", "/v1/secrets/%s", dict(data=dict(a="1")), dict(data=dict(a="2"))),
    "quotas": kind(
        "rest", lambda n: ("PUT", "/v1/quotas/prefix/" + n, dict(max_keys=1)),
        lambda n: ("PUT", "/v1/keys/" + n, "a"),
        lambda n: ("PUT", "/v1/quotas/prefix/" + n, dict(max_keys=2)),
        lambda n: ("DELETE", "/v1/quotas/prefix/" + n, None)),
    "users": at("rest", "/v1/users/%s", dict(roles=[]), dict(roles=["r"]),
                first=[("PUT", "/v1/roles/r", {})]),
    "roles": kind(
        "rest", lambda n: ("PUT", "/v1/roles/" + n, {}), lambda n: ("GET", "/v1/roles/" + n, None),
        lambda n: ("POST", "/v3/auth/role/grant", dict(name=n, perm=dict(key=b64(n)))),
        lambda n: ("DELETE", "/v1/roles/" + n, None)),
    "accounts": at("rest", "/v1/service-accounts/%s", dict(roles=[]), dict(roles=["r"]),
                   first=[("PUT", "/v1/roles/r", {})]),
    "services": instances(lambda n: n),
    "instances": instances(lambda n: "shop"),
    "consul-keys": at("consul", "/v1/kv/%s", "a", "b"),
    "consul-sessions": kind(
        "consul", lambda n: ("PUT", "/v1/session/create", dict(TTL="1h")),
        lambda n: ("GET", "/v1/session/info/" + n, None),
        lambda n: ("PUT", "/v1/kv/%s?acquire=%s" % (n, n), "a"),
        lambda n: ("PUT", "/v1/session/destroy/" + n, None), identify=lambda a: a["ID"]),
    "consul-services": consul_instances(lambda n: n),
    "consul-instances": consul_instances(lambda n: "shop"),
    "consul-nodes": kind(
        "consul", lambda n: consul_node(n, 80), lambda n: ("GET", "/v1/catalog/node/" + n, None),
        lambda n: consul_node(n, 81), lambda n: ("PUT", "/v1/catalog/deregister", dict(Node=n))),
    "eureka-apps": eureka_instances(lambda n: n),
    "eureka-instances": eureka_instances(lambda n: "shop"),
    "vault-tokens": kind(
        "vault", lambda n: ("POST", "/v1/auth/token/create", dict(ttl="1h", policies=["default"])),
        by_accessor("lookup"), by_accessor("renew"), by_accessor("revoke"),
        identify=lambda a: a["auth"]["accessor"]),
    "vault-policies": at("vault", "/v1/sys/policies/acl/%s",
                         dict(policy='path "a" { capabilities = ["read"] }'),
                         dict(policy='path "b" { capabilities = ["read"] }')),
    "vault-roles": at("vault", "/v1/auth/approle/role/%s", dict(token_ttl=60), dict(token_ttl=90)),
    "vault-secret-ids": kind(
        "vault", lambda n: ("POST", "/v1/auth/approle/role/r/secret-id", {}), secret_id("lookup"),
        secret_id("lookup"), secret_id("destroy"), first=[("PUT", "/v1/auth/approle/role/r", {})],
        identify=lambda a: a["data"]["secret_id_accessor"]),
    "watches": waiters("rest", put_config, lambda n, _: ("GET", "/v1/watch?prefix=%s." % n, None),
                       streams=True),
    "subscriptions": waiters(
        "rest", put_config, lambda n, _: ("GET", "/v1/subscribe?resolve=true&prefix=%s." % n, None),
        streams=True),
    "consul-waiters": waiters(
        "consul", lambda n, value: ("PUT", "/v1/kv/%s/k" % n, value),
        lambda n, revision: ("GET", "/v1/kv/%s/?recurse&index=%d" % (n, revision), None),
        streams=False),
    **KINDS_OF_0_5,
}


def measure(run: Kind, size: int) -> list[float]:
    """Returns the CPU time of each step, and the memory that the first one added."""
    server = Server()
    with server.node:
        server.log_in()
        marks = [(server.cpu_ms(), server.memory_kib()) for _ in run(server, size)]
    return [b[0] - a[0] for a, b in zip(marks, marks[1:])] + [marks[1][1] - marks[0][1]]


def medians(rows: list[list[float]]) -> list[float]:
    return [statistics.median(column) for column in zip(*rows)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("--size", type=int, default=1000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--only", default=",".join(KINDS))
    options = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    print("%-18s %6s %s  us each at 10 N" % (
        "", "N", "".join("%7s " % name for name in (*STEPS, "memory"))))
    for name in options.only.replace("0.5", ",".join(KINDS_OF_0_5)).split(","):
        size = min(options.size, SIZE_MAX.get(name, options.size))
        # The two sizes alternate, so that a change in the machine's speed affects both.
        pairs = [[measure(KINDS[name], n) for n in (size, 10 * size)] for _ in range(options.runs)]
        ratios = medians([[b / max(a, 1) for a, b in zip(*pair)] for pair in pairs])
        large = medians([pair[1] for pair in pairs])
        print("%-18s %6d %s  %s" % (
            name, size, "".join("%7.1f%s" % (r, "!" if r > RATIO_MAX else " ") for r in ratios),
            " ".join("%.0f" % (ms * 100 / size) for ms in large[:len(STEPS)])), flush=True)


if __name__ == "__main__":
    main()
