"""Creates the users and resources that the rows of lib.routes refer to."""
import base64
import contextlib
import itertools
import json
import re

from lib.http_client import b64
from lib.node import wait_until
from lib.route_client import SECONDS, SERVED, Client, substitute
from lib.routes import E, FLAG, VERBS

OWN, FOREIGN, ABSENT = "app.k", "hid.k", "hid.none"     # only root has a permission on "hid."
HIDDEN = "not-for-you"      # the value of every foreign resource
DNS_OWN, DNS_FOREIGN = dict(t="app-dns", a=7), dict(t="hid-dns", a=8)
# What the leader writes by itself, and the keys of locks, whose leases expire after a minute.
LEADER_KEYS = re.compile(r"confman/(services/|probes|mesh/)|.*[./]\d+/[0-9a-f]+$")


def key_range(prefix):
    return dict(key=b64(prefix), range_end=b64(prefix[:-1] + chr(ord(prefix[-1]) + 1)))


def create_account(client, name, roles):
    """Returns the key."""
    client.root("PUT", "/v1/service-accounts/" + name, dict(roles=roles))
    return client.root("POST", "/v1/service-accounts/%s?action=key" % name, {})["key"]


def create_users(client):
    for verb, (on_configs, on_secrets) in VERBS.items():
        grants = [dict(environment="prod", prefix="app.", verbs=[on_configs])]
        if verb == "write":     # the source of a promotion
            grants += [dict(environment="default", prefix="app.", verbs=["read"])]
        if on_secrets:
            grants += [dict(namespace="team", prefix="app.", verbs=[on_secrets]),
                       dict(services="default", prefix="app.", verbs=[on_configs])]
        client.root("PUT", "/v1/roles/" + verb, dict(grants=grants))
    for role, permission in (("read", "READ"), ("write", "READWRITE")):
        for prefix in ("app.", "confman/kv/app.", "confman/event/app."):
            client.root("POST", "/v3/auth/role/grant",
                        dict(name=role, perm=dict(permType=permission, **key_range(prefix))))
    client.root("PUT", "/v1/roles/dns",
                dict(grants=[dict(services="default", prefix="app-", verbs=["read"])]))
    for user, roles in dict(root=["root"], person=[], some=[], dns=["dns"]).items():
        client.root("PUT", "/v1/users/" + user, dict(roles=roles))
        client.root("POST", "/v1/users/%s?action=password" % user, dict(password="pw"))
    accounts = dict(root="root", limited="root", none="write", **{verb: verb for verb in VERBS})
    client.keys.update({name: create_account(client, name, [role])
                        for name, role in accounts.items()})


MOUNTS = ("mounts/kv", "mounts/database", "mounts/pki", "auth/jwt", "auth/kubernetes")


def create_resources(client):
    for path, body in (("roles/some", {}), ("environments/prod", {}), ("schemas/app.s", {}),
                       ("guards/g", {}), ("service-accounts/ci", dict(roles=[])),
                       ("environments/many", {})):
        client.root("PUT", "/v1/" + path, body)
    for name, value in ((OWN, "yours"), (FOREIGN, HIDDEN)):
        client.root("PUT", "/v1/config/%s?%s" % (name, E), dict(value=value))
        client.root("PUT", "/v1/flags/%s?%s" % (name, E),
                    dict(FLAG, variants=dict(on=value, off="")))
        client.root("PUT", "/v1/secrets/%s?namespace=team" % name, dict(data=dict(a=value)))
        client.root("POST", "/v1/drafts", dict(title=value, changes=[
            dict(key=name, environment="prod", value=value + "!")]))
        client.root("PUT", "/v1/kv/" + name, value, "consul")
        client.root("PUT", "/v1/agent/service/register", dict(
            Name=name, Meta=dict(a=value), Check=dict(TTL="1h", Notes=value)), "consul")
        client.root("POST", "/v1/register", dict(service=name, host="10.0.0.6", port=80, ttl_s=0,
                                                 metadata=dict(word=value)))
    for words in (DNS_OWN, DNS_FOREIGN):
        client.root("PUT", "/v1/catalog/register", dict(
            Node=words["t"] + "-host", Address="10.0.0.%d" % words["a"],
            Service=dict(Service=words["t"], Port=80, Tags=["blue"], Meta=dict(a="b"))), "consul")
    client.root("POST", "/v1/import?format=json&environment=many",     # a large change
                {"k%d" % i: HIDDEN for i in range(121)})
    client.root("POST", "/v1/mesh/init", {})
    for path in MOUNTS:
        client.root("POST", "/v1/sys/" + path, dict(type=path.split("/")[1]), "vault")


# What the clients of each HTTP API look for in the body of a refusal.
REFUSAL_FORMATS = dict(rest='"code":', eureka='"detail":', gateway='"message":', consul=r"^\w",
                       vault=r'^{"errors":\[', ofrep='"errorCode":',
                       mcp='^{"jsonrpc":|"status":401')   # MCP authenticates at the HTTP level
REFUSAL_FORMATS.update(etcd="", grpc="", flagd="", xds="")  # gRPC clients use the status


def placeholders_in(result):
    """The values that the answer to one of a row's `first` requests gives to placeholders."""
    result = result if isinstance(result, dict) else {}
    fields = (("id", "id"), ("id", "ID"), ("id", "serial"), ("held", "key"),
              ("lease", "ID"), ("leader", "leader"))
    return dict({word: result[field] for word, field in fields if field in result},
                token=(result.get("auth") or {}).get("client_token"))


class RowSender:
    client: Client
    numbers = itertools.count(100)

    @staticmethod
    def words(name, number):
        place = "confman/config/prod/"
        return dict(t=name, p=name[:4], n=number, k=b64(place + name),
                    plain=b64("%s-%d" % (name, number)),
                    lock=b64("%s%s%d" % (place, name[:4], number)))

    def prepare(self, one, name=OWN):
        """Sends the row's `first` requests, and returns the values of its placeholders."""
        words = self.words(name, next(self.numbers))
        if one.route == "ROLLBACK":
            words["r"] = self.client.root("GET", "/v1/status")["revision"]
        for method, path, body in one.first:
            result = self.client.root(method, substitute(path, words), substitute(body, words),
                                      one.protocol)
            words.update(placeholders_in(result))
        return words

    def request(self, one, user, words):
        """Sends a row, checks the format of a refusal, and undoes effects on later rows."""
        answer = self.client.request(one, user, words)
        if answer.status >= 400 and answer.verdict != SERVED and answer.text:
            api = "ofrep" if one.route.startswith("OFREP") else one.protocol
            assert re.search(REFUSAL_FORMATS[api], answer.text), (one, str(answer))
        if answer.status == 200 and one.route == "/auth/disable":
            self.client.root("POST", "/v3/auth/enable", {})
        if answer.status < 300 and (one.protocol, one.route) == ("vault", "SEAL"):
            self.client.root("POST", "/v1/seal/unseal")
        if answer.status < 300 and (one.protocol, one.route) == ("vault", "ROTATE"):
            wait_until(lambda: self.client.root("GET", "/v1/seal")["root_keys"] == 1, SECONDS,
                       "the leader has rewrapped all keys and deleted the old root key")
        return answer

    def revisions(self):
        status = self.client.root("POST", "/v3/auth/status", {})
        return int(status["header"]["revision"]), status["authRevision"]

    def changed_keys(self, after, until):
        """The keys that changed between two revisions, without those that the leader maintains."""
        if after == until:
            return []
        request = dict(create_request=dict(key="AA==", range_end="AA==", start_revision=after + 1))
        with contextlib.closing(self.client.http("root", "POST", "/v3/watch", request)) as call:
            keys = []
            for line in call.connection.getresponse():
                for event in json.loads(line)["result"].get("events", []):
                    keys.append(base64.b64decode(event["kv"]["key"]).decode())
                    after = int(event["kv"]["mod_revision"])
                if after >= until:
                    return [key for key in keys if not LEADER_KEYS.match(key)]
        raise AssertionError("the watch ended")
