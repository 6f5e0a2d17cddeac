"""Consul's KV store, transactions, sessions, locks and events; the keys also through etcd."""
import base64
import collections

from lib.http_client import b64
from lib.node import wait_until

from .client import FOUND_OR_NOT, SECONDS, quote
from .run import Family, same, step, view

KEYS = ("app/a", "app/a/b", "app/é \"%?#&+", "app/" + "k" * 1000, "other")
TREES = ("app/", "app/a", "o")
EVENTS = ("deploy", "é \"%?#&+")
EVENTS_KEPT = 256


def decode(entries):
    return {entry["Key"]: base64.b64decode(entry["Value"] or "") for entry in entries}


class ConsulKv(Family):
    share = 2

    def __init__(self, run):
        super().__init__(run)
        self.values = {}
        self.holders = {}       # key: session
        self.sessions = {}      # ID: what happens to its keys when it ends
        self.events = {name: collections.deque(maxlen=EVENTS_KEPT) for name in EVENTS}

    def subjects(self):
        return [(key,) for key in KEYS]

    def new_value(self):
        return b"%d" % self.run.fresh() + self.pick((b"", b"\0\xff", bytes(3000)))

    def kv(self, method, key, body=None, **more):
        return self.client.consul(method, "kv/" + quote(key), body, **more)

    def index_of(self, key):
        return self.kv("GET", key).json[0]["ModifyIndex"] if key in self.values else 0

    def drop(self, keys):
        for key in list(keys):
            self.values.pop(key, None)
            self.holders.pop(key, None)

    def tree(self, prefix):
        return {key: value for key, value in self.values.items() if key.startswith(prefix)}

    @step(5)
    def put(self):
        key, value = self.pick(KEYS), self.new_value()
        if key not in self.holders and self.chance(0.3):
            self.client.etcd("Put", key=f"confman/kv/{key}".encode(), value=value)
        else:
            same(self.kv("PUT", key, value, flags=self.pick((None, (1 << 64) - 1))).json, True)
        self.values[key] = value
        self.check(key)

    @step(2)
    def compare_and_set(self):
        key, value, stale = self.pick(KEYS), self.new_value(), self.chance(0.3)
        same(self.kv("PUT", key, value, cas=self.index_of(key) + stale).json, not stale)
        if not stale:
            self.values[key] = value
        self.check(key)

    @step(3)
    def delete(self):
        key = self.pick(KEYS + TREES)
        self.kv("DELETE", key, recurse="" if key in TREES else None)
        self.drop(self.tree(key) if key in TREES else [key])
        self.look()

    @step(4)
    def transaction(self):
        """Each operation must see the effect of those before it."""
        operations, reads = [], []
        for _ in range(self.pick((1, 2, 3, 5, 12))):
            verb = self.pick(("set", "set", "delete", "delete-tree", "get"))
            key = self.pick(TREES if verb == "delete-tree" else KEYS)
            operation = dict(Verb=verb, Key=key)
            if verb == "set":
                self.values[key] = self.new_value()
                operation["Value"] = b64(self.values[key])
                reads.append({key: b""})
            elif verb != "get":
                self.drop(self.tree(key) if verb == "delete-tree" else [key])
            elif key in self.values:
                reads.append({key: self.values[key]})
            else:
                operation["Verb"] = "check-not-exists"
            operations.append({"KV": operation})
        results = self.client.consul("PUT", "txn", operations).json["Results"] or []
        same([decode([result["KV"]]) for result in results], reads)
        self.look()

    @step(2)
    def create_or_destroy_session(self):
        if len(self.sessions) < self.random.randint(1, 3):
            behavior = self.pick(("release", "delete"))
            # Its host is one that no step deregisters, which would end the session.
            answer = self.client.consul("PUT", "session/create", dict(
                Name="é\"", TTL="24h", LockDelay="0s", Behavior=behavior),
                headers={"X-Forwarded-For": "192.0.2.99"})
            self.sessions[answer.json["ID"]] = behavior
        else:
            self.destroy_session(self.pick(list(self.sessions)))
        same({s["ID"]: s["Behavior"] for s in self.client.consul("GET", "session/list").json},
             self.sessions)
        self.look()

    def destroy_session(self, session):
        held = {key: self.index_of(key) for key, s in self.holders.items() if s == session}
        self.client.consul("PUT", "session/renew/" + session)
        self.client.consul("PUT", "session/destroy/" + session)
        if self.sessions.pop(session) == "delete":
            self.drop(held)
            return
        for key, index in held.items():
            # The lock is free at once, but the key gets its new index after the answer.
            wait_until(lambda: self.index_of(key) != index, SECONDS, "the key is released")
            del self.holders[key]

    @step(5)
    def lock_or_unlock(self):
        if not self.sessions:
            return
        key, value, session = self.pick(KEYS), self.new_value(), self.pick(list(self.sessions))
        verb = self.pick(("acquire", "acquire", "release"))
        allowed = self.holders.get(key, session if verb == "acquire" else None) == session
        same(self.kv("PUT", key, value, **{verb: session}).json, allowed)
        if allowed:
            self.values[key], self.holders[key] = value, session
            if verb == "release":
                del self.holders[key]
        self.check(key)

    @step(1)
    def fire_event(self):
        name, payload = self.pick(EVENTS), b"%d\0" % self.run.fresh()
        self.client.consul("PUT", "event/fire/" + quote(name), payload)
        self.events[name].append(b64(payload))
        events = self.client.consul("GET", "event/list", name=name).json
        same([event["Payload"] for event in events], list(self.events[name]))

    @step(2)
    def blocking_query(self):
        """A query that waits through a change of users or roles gets the old or the new keys."""
        index = self.kv("GET", "app/", recurse="", expect=FOUND_OR_NOT).headers["X-Consul-Index"]
        before = self.tree("app/")
        query = self.client.send("consul", "GET", "/v1/kv/app/", recurse="", index=index,
                                 wait="10m")
        self.run.families["Access"].take_step()
        self.values["app/a"] = self.new_value()
        self.kv("PUT", "app/a", self.values["app/a"])
        answer = self.client.receive(query, FOUND_OR_NOT)
        found = decode(answer.json) if answer.status == 200 else {}
        if found != before:
            same(found, self.tree("app/"))

    @view
    def by_key(self, key):
        answer = self.kv("GET", key, raw="", expect=FOUND_OR_NOT)
        same(answer.body if answer.status == 200 else None, self.values.get(key))

    @view
    def by_tree(self, _):
        answer = self.kv("GET", "", recurse="", expect=FOUND_OR_NOT)
        entries = answer.json if answer.status == 200 else []
        same(decode(entries), self.values)
        same({e["Key"]: e["Session"] for e in entries if e.get("Session")}, self.holders)

    @view
    def by_transaction(self, _):
        prefix = self.pick(TREES)
        answer = self.client.consul("PUT", "txn", [{"KV": dict(Verb="get-tree", Key=prefix)}])
        same(decode(result["KV"] for result in answer.json["Results"] or []), self.tree(prefix))

    @view
    def by_etcd(self, _):
        same(self.client.etcd_prefix("confman/kv/"), self.values)
