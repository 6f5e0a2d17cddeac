"""The oracle of the guard property test: what an environment reads, what a user may do, and which
changes a guard permits. It follows the manual and uses only the stored keys and values."""
import collections
import dataclasses
import json
import re

ENVIRONMENTS = ("default", "base", "stage", "prod")
REFERENCE = re.compile(r"\$\{(?:(\w+):)?([^}]*)\}")
INVALID = "bad"     # Every schema of the test refuses the strings that contain this word.
# The verbs that include each verb (docs/operate/login.md).
INCLUDED_IN = dict(
    read={"read", "propose", "approve", "put", "delete", "publish", "write"},
    propose={"propose", "approve", "put", "delete", "publish", "write"},
    approve={"approve", "write"}, publish={"publish", "write"}, put={"put", "write"},
    delete={"delete", "write"}, override={"override"}, admin={"admin"}, write={"write"})

# `kind` is config, flag, flagset, env, schema, secret, service or kv. `scope` is the environment.
Item = collections.namedtuple("Item", "kind scope name")
Unresolved = collections.namedtuple("Unresolved", "text")
Flag = collections.namedtuple("Flag", "definition rule prerequisites")


def item_of(key):
    """The item that a stored key holds."""
    kind, _, rest = key.removeprefix("confman/").partition("/")
    if kind in ("config", "flag"):
        return Item(kind, *rest.partition("/")[::2])
    if kind in ("env", "flagset"):
        return Item(kind, rest, "")
    if kind in ("secret", "service"):
        return Item(kind, "", rest.partition("/")[2])
    return Item(kind, "", rest)


def key_of(item):
    scope = dict(secret="team", service="default").get(item.kind, item.scope)
    return "/".join(filter(None, ("confman", item.kind, scope, item.name)))


@dataclasses.dataclass(eq=False)
class User:
    """`grants` holds (scope, prefix, verb). A scope is an environment, secret, service or kv."""
    name: str
    grants: list
    sessions: bool = False

    def verbs(self, scope, name):
        verbs = {v for s, prefix, v in self.grants if s == scope and name.startswith(prefix)}
        return verbs | {"approve", "publish"} if {"put", "delete"} <= verbs else verbs

    def may(self, verb, item):
        if self.name == "root":
            return True
        if item.kind in ("config", "flag"):
            return bool(self.verbs(item.scope, item.name) & INCLUDED_IN[verb])
        if item.kind in ("secret", "service", "kv"):
            verbs = self.verbs(item.kind, item.name)
            return bool(verbs) if verb == "read" else "write" in verbs
        if item.kind in ("env", "flagset"):
            verbs = {v for scope, _, v in self.grants if scope == item.scope}
            return bool(verbs) if verb == "read" else "admin" in verbs
        return item.kind == "schema" and any("admin" in self.verbs(e, item.name)
                                             for e in ENVIRONMENTS)

    def may_all(self, verb, items):
        return all(self.may(verb, item) for item in items)

    def may_review(self, items):
        """An approver of the guarded values that a change reaches can review it too. Change.check
        decides whether the approval counts."""
        approves = any(self.verbs(scope, prefix) & INCLUDED_IN["approve"]
                       for scope, prefix, _ in self.grants if scope in ENVIRONMENTS)
        visible = self.may_all("read", [item for item in items if item.kind != "env"])
        return self.may_all("approve", items) or (approves and visible)


@dataclasses.dataclass
class Intent:
    """What the test knows about a request, apart from its effect."""
    user: User
    raw: bool = False           # It uses etcd's API.
    now: bool = False
    confirm: bool = False
    dry_run: bool = False
    records: tuple = ()         # prefixes of the server's records that it is entitled to change
    draft: object = None        # the draft that it publishes
    wave_approvers: set | None = None  # who approved the rollout that it completes


@dataclasses.dataclass
class Draft:
    id: int
    author: User
    items: list
    changes: list
    approvers: dict = dataclasses.field(default_factory=dict)   # the states that each approved in
    rejected: bool = False


class State:
    """The store at one revision: `values` maps keys to text, `revisions` to their last write."""

    def __init__(self, values, revisions):
        self.values, self.revisions, self.views = values, revisions, {}

    def below(self, prefix):
        return {k[len(prefix):]: v for k, v in self.values.items() if k.startswith(prefix)}

    def chain(self, environment):
        chain = []
        while environment and environment not in chain:
            chain.append(environment)
            record = self.values.get("confman/env/" + environment, "{}")
            environment = json.loads(record).get("parent")
        return chain

    def inherited(self, kind, environment, name=""):
        keys = (key_of(Item(kind, e, name)) for e in self.chain(environment))
        return next((self.values[key] for key in keys if key in self.values), None)

    def resolve(self, environment, name, path=()):
        """Raises LookupError for a missing target or a cycle."""
        text = self.inherited("config", environment, name)
        if text is None or (environment, name) in path:
            raise LookupError(name)
        path = (*path, (environment, name))
        return REFERENCE.sub(lambda m: self.resolve(m[1] or environment, m[2], path), text)

    def sources(self, item, path=()):
        """The stored keys that provide a config or flag, and those that it depends on."""
        keys = (key_of(item._replace(scope=e)) for e in self.chain(item.scope))
        key = next((key for key in keys if key in self.values), None)
        if key is None or item in path:
            return set()
        text = self.values[key]
        targets = ([(m[1] or item.scope, m[2]) for m in REFERENCE.finditer(text)]
                   if item.kind == "config" else
                   [(item.scope, p["flag"]) for p in json.loads(text).get("prerequisites", ())])
        return {key}.union(*(self.sources(Item(item.kind, *target), (*path, item))
                             for target in targets))

    def staged(self, changes):
        """The state as the clients of a rollout see it. `changes` maps keys to text or None."""
        return State({k: v for k, v in (self.values | changes).items() if v is not None}, {})

    def config(self, environment, name):
        try:
            return self.resolve(environment, name)
        except LookupError:
            return Unresolved(self.inherited("config", environment, name))

    def flag(self, environment, name, path=()):
        text = self.inherited("flag", environment, name)
        if text is None or name in path:
            return None
        definition = json.loads(text)
        rule = self.inherited("flagset", environment) if "$ref" in text else None
        return Flag(definition, rule and json.loads(rule),
                    [self.flag(environment, p["flag"], (*path, name))
                     for p in definition.get("prerequisites", ())])

    def view(self, environment):
        """Everything that the environment reads, by item."""
        if environment not in self.views:
            self.views[environment] = {
                Item(kind, environment, name): read(environment, name)
                for kind, read in (("config", self.config), ("flag", self.flag))
                for name in {n for e in self.chain(environment)
                             for n in self.below(f"confman/{kind}/{e}/")}}
        return self.views[environment]

    def guards(self):
        return {name: json.loads(text) for name, text in self.below("confman/guard/").items()}


def names_config(rule, name):
    return name == rule or (rule[-1:] in ("", "/") and name.startswith(rule))


def covers(name, guard, item):
    if item.scope not in guard.get("environments", ENVIRONMENTS):
        return False
    if item.kind == "flag":
        return guard.get("flags", True) and item.name.startswith(name)
    return names_config(name, item.name)


def only_switched_off(old, new, or_created_off=False):
    """Whether a flag differs only by kill switches: its own, or those of its prerequisites."""
    if old is None or new is None:
        return old == new or (or_created_off and old is None and
                              new.definition["state"] == "DISABLED")
    return (new.definition in (old.definition, dict(old.definition, state="DISABLED")) and
            new.rule == old.rule and
            all(only_switched_off(*pair, or_created_off)
                for pair in zip(old.prerequisites, new.prerequisites)))


class Change:
    """The effect of one request. The checks return the legal ways that it used."""

    def __init__(self, before, after, intent):
        self.before, self.after, self.intent = before, after, intent
        self.values = {}
        for environment in ENVIRONMENTS:
            old, new = before.view(environment), after.view(environment)
            self.values.update({item: (old.get(item), new.get(item)) for item in {*old, *new}
                                if old.get(item) != new.get(item)})

    def check(self):
        ways = self.check_guards()
        self.check_schemas()
        return ways

    def check_staged(self, changes):
        """What a rollout's clients read is checked like what all others read."""
        staged = Change(self.before.staged(changes), self.after.staged(changes),
                        dataclasses.replace(self.intent, confirm=True))
        try:
            staged.check()
        except AssertionError as error:
            raise AssertionError(f"for the clients of the rollout of {changes}, {error}") from None

    def check_guards(self):
        ways = set()
        for name, guard in self.before.guards().items():
            for item in sorted(self.values):
                if covers(name, guard, item):
                    old, new = self.values[item]
                    what = f"{item} changed from {old} to {new} under guard {name!r} {guard}"
                    ways |= self.check_guard(name, guard, item, what)
        return ways

    def check_guard(self, name, guard, item, what):
        if self.intent.raw:
            if not guard.get("refuse_raw", guard.get("approvals") or guard.get("rollout")):
                return {"raw"}
            assert self.intent.user.may("override", item), what + " by a raw write"
            return {"override"}
        if item.kind == "flag" and only_switched_off(*self.values[item]):
            return {"kill switch"} if guard.get("approvals") or guard.get("rollout") else set()
        ways = set()
        if guard.get("approvals"):
            ways.add(self.check_approvals(guard, item, what))
        if guard.get("rollout"):
            ways.add(self.check_rollout(guard["rollout"], item, what))
        if "max_deleted_percent" in guard and not self.intent.confirm:
            covered = [i for i in self.before.view(item.scope)
                       if i.kind == item.kind and covers(name, guard, i)]
            lost = sum(i not in self.after.view(item.scope) for i in covered)
            assert lost <= 1 or lost * 100 <= guard["max_deleted_percent"] * len(covered), (
                f"{what}: {lost} of {len(covered)} are deleted")
        return ways

    def check_approvals(self, guard, item, what):
        draft = self.intent.draft
        assert draft, what + " without a draft"
        new = self.after.sources(item) - self.before.sources(item) - set(map(key_of, draft.items))
        valid = [u.name for u, states in draft.approvers.items() if u.may("approve", item) and
                 (u is not draft.author or guard.get("author_may_approve")) and
                 any(all(s.values.get(k) == self.after.values[k] for k in new) for s in states)]
        assert len(valid) >= guard["approvals"], f"{what} with the approvals of {valid}"
        return "draft"

    def check_rollout(self, plan, item, what):
        intent = self.intent
        if intent.wave_approvers is not None:
            gates = [] if plan is True else plan.get("gates", [])
            valid = [u.name for u in intent.wave_approvers if u.may("approve", item)]
            assert all(len(valid) >= gate["person"] for gate in gates), (
                f"{what} by a rollout with the approvals of {valid}")
            return "approved rollout" if gates else "rollout"
        if item.kind == "flag" and only_switched_off(*self.values[item], or_created_off=True):
            return "new flag"
        assert intent.now and intent.user.may("approve", item), what + " without a rollout"
        return "now"

    def check_schemas(self):
        def invalid(value):
            return isinstance(value, str) and INVALID in value
        for item, (old, new) in self.values.items():
            # A value that was already invalid may stay so, and more environments may inherit it.
            earlier = [old] if old else [self.before.view(e).get(item._replace(scope=e))
                                         for e in ENVIRONMENTS]
            if invalid(new) and not any(invalid(v) or isinstance(v, Unresolved) for v in earlier):
                for name in self.before.below("confman/schema/"):
                    assert not names_config(name, item.name), (
                        f"{item} became {new!r}, which violates the schema {name!r}")


def may_change(intent, key, deleted):
    """Whether the grants of the request's user allow it to put or delete a stored key."""
    user = intent.user
    if user.name == "root" or key.startswith(intent.records):
        return True
    if key.startswith("confman/log/"):
        item = item_of(key.replace("/log/", "/", 1))
        return any(user.may(verb, item) for verb in ("put", "delete", "publish"))
    item = item_of(key)
    if intent.raw and item.kind not in ("config", "flag", "flagset"):
        return False
    if item.kind == "kv-about":
        item = item._replace(kind="kv")
    return user.may("delete" if deleted else "put", item) or bool(
        intent.draft and item in intent.draft.items and user.may("publish", item))
