"""Two projects with marked data, and the rows of lib.routes aimed at that data.

A mark, such as "name-b-prod-secret", is part of every name and value. It says whose data it is, so
any response can be searched for what its caller may not read.
"""
import base64
import binascii
import contextlib
import itertools
import json
import re
from typing import Any, Iterator

from lib import routes
from lib.http_client import b64
from lib.node import Node
from lib.project_model import (A, APPS, B, CONFIG_KINDS, KINDS, OPEN, PEOPLE, PLACES, REVIEWED,
                               SEGMENT_SET, UNLISTED, Action, Place)
from lib.projects import MEMBERS, Team, add_user
from lib.route_client import GRPC_PROTOCOLS, Answer, Client, GrpcCall, etcd_message, substitute
from lib.route_setup import create_account, create_resources, create_users, placeholders_in
from lib.routes import Row

LETTERS = {A: "a", B: "b"}
MARK = re.compile(r"(?:name|value)-([ab])-([a-z]+)-(%s)" % "|".join(KINDS))
# B's roles, guard, keys and members.
OBJECTS_OF_B = re.compile(r"@{0}|project:{0}|{0}--|{0}-(?:{1})".format(B, "|".join(MEMBERS)))

# The rows of lib.routes spell out one environment and their namespaces. These replacements, in a
# row's JSON, turn them into placeholders, and mark the values that the row writes.
AIMS = ((r"\bprod\b", "{environment}"), (r"\bteam\b", "{project}"), ('"default/', '"{ns}/'),
        ('"service": "{t}"', '"ns": "{ns}", "service": "{project}"'), ("of-{t}", "of-{project}"),
        (r"/id/hid\.k", "/id/{t}-0"), (r"hid\.k", "{t}"), ("/spring/{p}", "/spring/{project}"),
        ('/metadata/"', '/metadata/{p}"'), ('"n": "{n}"', '"n": "v{n}"'),
        (r"\b[vw]{n}", "{value}-{n}"))
# These come first if the request is to leave its environment and namespace to the caller's key.
OMISSIONS = (('[?&]environment=prod(?=")|environment=prod&', ""), ('^"prod"$', '""'),
             (', "environment": "prod"|"environment": "prod",? ?', ""),
             ("(/spring/.*/)prod", r"\1default"), ('"service": "{t}"', '"service": "{project}"'))


def mark(part: str, kind: str, place: Place) -> str:
    kind = "config" if kind == "raw" else kind
    return "-".join((part, LETTERS[place.project], place.environment, kind))


def marks_in(text: str) -> dict[str, tuple[str, Place]]:
    """Maps each mark to its kind and place. It also looks into base64, and ignores case."""
    for encoded in re.findall(r'"([A-Za-z0-9+/]{20,}=*)"', text):
        with contextlib.suppress(binascii.Error):
            text += " " + base64.b64decode(encoded).decode("latin-1")
    return {**{name: ("project", Place(B, OPEN)) for name in OBJECTS_OF_B.findall(text)},
            **{found[0]: (found[3], Place(A if found[1] == "a" else B, found[2]))
               for found in MARK.finditer(text.lower())}}


def prefix_of(kind: str, place: Place) -> str:
    if kind == "secret":
        return place.environment + "/"
    return place.project + ("." if kind in ("flag", "event") else "/")


def name_of(kind: str, place: Place) -> str:
    if kind in ("service", "project"):      # so that A's service is a prefix of B's, too
        return place.project
    return prefix_of(kind, place) + mark("name", kind, place)


def aim(value: Any, words: dict) -> Any:
    text = json.dumps(value)
    for old, new in (*OMISSIONS * words["omits"], *AIMS):
        text = re.sub(old, new, text)
    return substitute(json.loads(text), words)


def aim_message(message: bytes, words: dict) -> bytes:
    """As aim(), for a protobuf message whose fields are all short strings."""
    if not message:
        return b""
    end = 2 + message[1]
    return (routes.field(message[0] >> 3, aim(message[2:end].decode(), words)) +
            aim_message(message[end:], words))


class World:
    """It also has the users and resources of lib.route_setup, which belong to no project."""

    def __init__(self, node: Node, client: Client) -> None:
        self.client, self.root, self.numbers = client, client.root, itertools.count(100)
        create_resources(client)
        create_users(client)
        self.root("POST", "/v3/auth/enable", {})
        self.rest = node.rest.using(token=client.keys["root"])
        client.keys["reviewer"] = create_account(client, "reviewer", ["root"])
        team, other = (Team(self.rest, project, environments=[OPEN, REVIEWED], services=[
            project, *(mark("name", "service", Place(project, e)) for e in (OPEN, REVIEWED))])
            for project in (A, B))
        add_user(self.rest, team.user("auditor"))
        self.rest.post(team.path + "/members", dict(user=team.user("auditor"), role="auditor"))
        self.users = dict({role: team.user(role) for role in PEOPLE}, stranger="person")
        for caller, key in dict(APPS, ci="ci").items():
            client.keys[caller], self.users[caller] = team.tokens[key], f"service:{A}--{key}"
        for place in PLACES:
            client.keys[place] = (team if place.project == A else other).tokens[place.environment]
        self.log_in()
        self.root("PUT", "/v1/environments/" + UNLISTED, {})

    def log_in(self) -> None:
        for caller in ("stranger", *PEOPLE):
            self.client.keys[caller] = self.rest.login(self.users[caller])

    @contextlib.contextmanager
    def without_rules(self, place: Place) -> Iterator[None]:
        """The guard and the list of environments bind root too."""
        path, listed = "/v1/projects/%s?force=true" % place.project, [OPEN, REVIEWED]
        more = [UNLISTED] if place.environment == UNLISTED else []
        self.root("PUT", path, dict(review=[], environments=listed + more))
        yield
        self.root("PUT", path, dict(review=[REVIEWED], environments=listed))

    def words(self, kind: str, place: Place) -> dict:
        kind, number = kind or "config", next(self.numbers)
        name, prefix = name_of(kind, place), prefix_of(kind, place)
        stored = "confman/config/%s/" % place.environment
        return dict(t=name, p=prefix, n=number, k=b64(stored + name), kind=kind,
                    plain=b64("%s-%d" % (name, number)),
                    lock=b64("%s%s%d" % (stored, prefix, number)), value=mark("value", kind, place),
                    project=place.project, environment=place.environment,
                    ns=place.service_namespace, omits=False)

    def plant(self, place: Place) -> None:
        """Gives every kind of data a marked value, or restores it."""
        def put(kind: str, method: str, path: str, body: Any, protocol: str = "rest") -> None:
            self.step("root", protocol, (method, path, body), self.words(kind, place))
        with self.without_rules(place):
            put("config", *routes.CONFIG)
            put("config", *routes.PROPOSE[:2], dict(routes.PROPOSE[2], title="v{n}"))
            put("flag", *routes.FLAG_PUT[:2], dict(routes.FLAG, metadata=dict(a="v{n}")))
            put("flag", *SEGMENT_SET)
            if place not in PLACES:
                return
            put("secret", *routes.SECRET)
            put("secret", "PUT", "/v1/secrets/{p}linked?namespace=team", routes.SECRET[2])
            put("secret", "PUT", "/v1/config/{project}.link?" + routes.E,
                dict(value="${secret:team/@env/linked#a}"))
        put("key", *routes.PLAIN)
        put("consul", *routes.CONSUL_KEY, "consul")
        for name in (place.project, mark("name", "service", place)):
            put("service", "PUT", "/v1/agent/service/register",
                dict(Name=name, ID=name + "-0", Tags=["v{n}"], Meta=dict(a="v{n}")), "consul")
        put("service", *routes.OTHER, "consul")

    def step(self, user: str | Place, protocol: str, request: tuple, words: dict) -> dict:
        """A request that must succeed. Returns the placeholders that its answer gives."""
        method, path, body = request
        answer = self.http(user, protocol, method, path, body, words).read()
        assert answer.status < 300, (method, path, words["value"], answer.text)
        return placeholders_in(json.loads(answer.text or "{}"))

    def http(self, user: str | Place, protocol: str, method: str, path: str, body: Any,
             words: dict, stream: bool = False) -> Any:
        path, body = aim([path, body], words)
        names_namespace = words["kind"] == "service" and not words["omits"]
        if names_namespace and protocol == "mcp":
            body["params"]["arguments"]["ns"] = words["ns"]
        elif names_namespace and (protocol == "consul" or protocol == "rest" and body is None):
            path += "&?"["?" not in path] + "ns=" + words["ns"]
        return self.client.http(user, method, path, body, protocol, stream)

    def prepare(self, action: Action, place: Place) -> dict:
        """Sends the row's `first` requests, and returns the values of its placeholders."""
        one, words = action.row, self.words(action.kind, place)
        if one.route == "ROLLBACK":
            words["r"] = self.root("GET", "/v1/status")["revision"]
        is_ruled = one.first and place.environment != OPEN and action.kind in CONFIG_KINDS
        with self.without_rules(place) if is_ruled else contextlib.nullcontext():
            # In Eureka, only a key reaches another namespace than "default".
            user: str | Place = place if one.protocol == "eureka" else "root"
            for request in one.first:
                words.update(self.step(user, one.protocol, request, words))
        if action.verb == "publish" and one.route != "DIRECTORY":
            self.step("reviewer", "rest", ("POST", routes.ONE + ":approve", {}), words)
        return words

    def request(self, one: Row, caller: str, words: dict) -> Answer:
        if one.protocol not in GRPC_PROTOCOLS:
            call = self.http(caller, one.protocol, one.method, one.path, one.body, words,
                             one in routes.STREAMS or one in routes.DOWNLOADS)
        else:
            call = GrpcCall(self.client.channel, one.path, self.message(one, words),
                            self.client.keys[caller], environment=aim("prod", words))
        with contextlib.closing(call):
            return call.read()

    @staticmethod
    def message(one: Row, words: dict) -> bytes:
        if one.protocol == "etcd":
            return etcd_message(one.path, aim(one.body, words))
        if not callable(one.body):
            return one.body
        return aim_message(one.body("{p}" if one.route.endswith("/List") else "{t}"), words)
