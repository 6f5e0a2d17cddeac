"""The model: what is stored, who may do what, and what each application must see.

It restates the manual, and knows nothing of the server or its APIs. The projects shop and shop-eu
review prod and leave dev open. The names that begin with misc belong to no project.
"""
import functools
import itertools
import json
import re
from typing import Any, NamedTuple

from model.excuses import Excuse

PROJECTS = ("shop", "shop-eu")
AREAS = (*PROJECTS, "misc")
PROJECT_ENVIRONMENTS = ("default", "dev", "prod")
UNKNOWN = "prdo"        # an environment that does not exist
REFERENCE = re.compile(r"\$\{(?:(\w*):)?([^}#]+)(?:#(\w+))?\}")
REFUSED_SIZE = 13       # A picky application refuses this value of `size`.

ALL = "read propose approve publish write"
# What a project's role allows on configs and flags: in dev, and in the reviewed environments.
ROLES = dict(viewer=("read", "read"), auditor=("read", "read"),
             developer=(ALL, "read propose"), approver=(ALL, ALL),
             owner=(ALL, ALL), ci=("read propose publish write", "read propose publish"))
SCHEMAS = {     # Each has its JSON Schema, and the same test in Python.
    "small": (dict(type="integer", maximum=50), lambda v: type(v) is int and v <= 50),
    "short": (dict(maxLength=8), lambda v: type(v) is not str or len(v) <= 8),
    "no-90": ({"not": dict(enum=[90, "90"])}, lambda v: v not in (90, "90"))}


class Skip(Exception):
    """The step is left out. Only State.skip() raises it, with an Excuse."""


class Absent(Exception):
    """There is no request to send, because no step has made the draft, certificate, directory or
    change that it would name. Only existing() raises it."""


class Unwanted(Exception):
    """A candidate has more refusals than the generator wants, so the rest need not be judged."""


def existing(made, name):
    try:
        return made[name]
    except LookupError:
        raise Absent(name) from None


class Broken(Exception):
    """A reference cannot be resolved."""


class Flag(NamedTuple):
    percentage: int = 0     # 0 or 100, so that the model needs no hash
    users: tuple = ()
    off: bool = False       # by its switch
    public: bool = False
    declared_off: bool = False
    # With these two, flags are equal here exactly if their definitions are.
    note: str = ""          # the description, which names the step that wrote it
    has_enabled: bool = False   # whether the definition has a field `enabled` besides its switch

    def rules(self):
        return self.percentage, self.users, self.public

    def switched(self, on):
        return self._replace(off=not on, declared_off=False)

    def is_off(self):
        return self.off or self.declared_off

    def serves(self, user):
        return not self.is_off() and (self.percentage == 100 or user in self.users)


class User(NamedTuple):
    """A person, or the user of a key. `life` changes whenever its approvals must end."""
    roles: frozenset
    life: int = 0
    disabled: bool = False
    holders: frozenset = frozenset()    # who has seen the key
    expires: bool = False
    bound: bool = False     # The key has no secret, but takes an issuer's tokens.


class Draft(NamedTuple):
    author: str
    authors: frozenset      # also the holders of the author's key
    writes: dict
    history: dict           # of the written keys, when it was proposed
    enables: bool
    proposed: Any           # the State of that time
    approvals: frozenset = frozenset()      # (user, life)
    state: str = "open"
    scheduler: str | None = None    # until its time has come
    turn: int = 0           # orders the scheduled drafts by their times
    unreviewed: bool = False    # It records an emergency that no second person has reviewed.


class Rollout(NamedTuple):
    starter: str
    writes: dict
    draft: str | None
    reaches_all: bool = False   # or only the canaries


class Change(NamedTuple):
    """One revision that wrote configs or flags."""
    keys: frozenset
    values: dict            # all of them, before it
    schemas: dict


class Preview(NamedTuple):
    """A short-lived or personal environment of shop. Its parent is dev."""
    creator: str
    personal: bool


class Certificate(NamedTuple):
    project: str
    env: str
    names: tuple
    revoked: bool = False


class App(NamedTuple):
    name: str
    kind: str               # sdk; or `confman run`, which does a restart or a reload
    area: str
    env: str
    user: str
    canary: bool = False
    picky: bool = False


APPS = (App("web-1", "sdk", "shop", "prod", "shop--prod", canary=True, picky=True),
        App("web-2", "sdk", "shop", "prod", "shop--prod"),
        App("proxy", "reload", "shop", "dev", "shop--dev", canary=True),
        App("job", "sdk", "shop", "dev", "shop--job"),      # Steps rotate and remove its key.
        App("cron", "restart", "shop-eu", "dev", "shop-eu--dev"),
        App("tool", "sdk", "misc", "prod", "tool", canary=True))


@functools.cache
def area_of(name):
    """Returns the project of a config or flag, or "misc"."""
    return name.partition("/")[0].partition(".")[0]


def is_flag(name):
    return "/" not in name


def is_bulk(name):
    """Whether it is one of the many configs that large changes write."""
    return "/bulk/" in name


def as_text(value):
    return value if isinstance(value, str) else json.dumps(value)


def same(a, b):
    return type(a) is type(b) and a == b


def covers(rule, name):
    """Whether the name of a schema or guard includes this config or flag."""
    is_prefix = rule == "" or rule.endswith("/") or is_flag(name)
    return name.startswith(rule) if is_prefix else name == rule


def variable_of(name):
    return re.sub(rb"[^A-Z0-9]", b"_", name.encode().upper()).decode()


def reference_to(name, env=""):
    return "${%s%s}" % (env + ":" if env or ":" in name else "", name)


def own_secret(area, env):
    return f"{area}/{env}/db" if area in PROJECTS else "secret/misc/db"


class State:
    """Its dictionaries hold values that never change, so a copy is cheap."""

    def __init__(self) -> None:
        self.parents: dict = dict(default=None, dev="default", prod="default", qa="default")
        self.values: dict[tuple[str, str], Any] = {}    # by (environment, name)
        self.history: dict[tuple[str, str], tuple] = {}     # None stands for a deletion
        self.past: tuple[Change, ...] = ()
        self.secrets: dict[str, tuple] = {}     # versions, by NAMESPACE/PATH
        self.deleted: dict[tuple[str, int], dict] = {}  # versions that are not destroyed
        self.schemas: dict[str, str] = {}
        self.guards: dict[str, dict] = {}
        self.approvals = 1      # that the review of shop needs
        self.quotas: dict[str, dict] = {}
        self.stored_settings: dict[str, str] = {}
        self.users: dict[str, User] = {}
        self.grants: dict[tuple, str] = {}  # on misc, by (role, environment or "secret")
        self.denies: dict[str, str] = {}    # the secret that a role's Vault policy denies
        self.drafts: dict[str, Draft] = {}
        self.rollout: Rollout | None = None
        self.previews: dict[str, Preview] = {}
        self.directories: dict[str, Any] = {}
        self.managed: frozenset = frozenset()   # (key, directory), if that has ever applied it
        self.ca_grants: dict[tuple, tuple] = {}     # names, by (project, environment)
        self.certificates: dict[str, Certificate] = {}
        self.aborted: frozenset = frozenset()   # the keys of rollouts that were rolled back
        self.raw_notes: frozenset = frozenset()     # of the flags that etcd's API has written
        self.clock = 0          # counts the accepted steps
        self.refusals: list[str] = []
        self.doubts: list[Excuse] = []
        self.tolerated = 99     # refusals, before the step is Unwanted
        self.unexcused: Excuse | None = None    # the known fault that a script is to show
        self.denied: list[Excuse] = []  # each use of it; all copies share the list

    def copy(self):
        other = object.__new__(State)
        other.__dict__ = {k: v.copy() if type(v) is dict else v for k, v in vars(self).items()}
        other.refusals, other.doubts, other.tolerated = [], [], 99
        return other

    def refuse(self, condition, why):
        """If the condition holds, the server must refuse the step."""
        if condition and why not in self.refusals:
            self.refusals.append(why)
            if len(self.refusals) > self.tolerated:
                raise Unwanted

    def doubt(self, condition, excuse):
        """If the condition holds, the server may refuse the step."""
        if self.is_excused(condition, excuse):
            self.doubts.append(excuse)

    def skip(self, condition, excuse):
        """If the condition holds, the server may accept the step with another result."""
        if self.is_excused(condition, excuse):
            raise Skip(excuse)

    def is_excused(self, condition, excuse):
        if Excuse(excuse) is self.unexcused and condition:
            self.denied.append(excuse)
        return condition and excuse is not self.unexcused

    def adopt(self, trial, without=()):
        """Takes over the reasons that were found in a copy."""
        for why in trial.refusals:
            self.refuse(why not in without, why)
        self.doubts += trial.doubts

    # ---- values ----

    def chain(self, env):
        return [env, *self.chain(self.parents.get(env))] if env else []

    def source(self, env, name):
        while env and (env, name) not in self.values:
            env = self.parents.get(env)
        return env

    def effective(self, env, name):
        return self.values.get((self.source(env, name), name))

    def names(self, env):
        chain = self.chain(env)
        return sorted({name for e, name in self.values if e in chain})

    def write(self, writes):
        self.past += (Change(frozenset(writes), dict(self.values), dict(self.schemas)),)
        for key, value in writes.items():
            self.history[key] = (*self.history.get(key, ()), value)
            self.values[key] = value
            if value is None:
                del self.values[key]

    def with_rollout(self):
        """The state as the clients see it that a running rollout has reached."""
        if not self.rollout:
            return self
        other = self.copy()
        other.write(self.rollout.writes)
        return other

    def resolve(self, env, name, secrets=True, used=None, path=()):
        """Adds to `used` each (environment, name) and ("secret", name) that it reads."""
        used = set() if used is None else used
        value = self.effective(env, name)
        used.add((self.source(env, name), name))
        if value is None or (env, name) in path:
            raise Broken(name)

        def replace(match):
            where, target, field = match.groups()
            if where != "secret":
                return as_text(self.resolve(where or env, target, secrets, used,
                                            (*path, (env, name))))
            target = target.replace("@env", env)
            used.add(("secret", target))
            fields = self.secrets.get(target, (None,))[-1] or {}
            if secrets and field not in fields:
                raise Broken(target)
            return fields[field] if secrets else match[0]
        return REFERENCE.sub(replace, value) if isinstance(value, str) else value

    def related(self, writes):
        """The written names, and those that references connect with them in any environment."""
        values = (*self.values.items(), *writes.items(),
                  *(self.rollout.writes.items() if self.rollout else ()))
        links = [{name, target} for (_, name), value in values
                 if type(value) is str and "${" in value
                 for where, target, _ in REFERENCE.findall(value) if where != "secret"]
        names = {name for _, name in writes}
        while more := [link for link in links if link & names and link - names]:
            names = names.union(*more)
        return names

    def readings(self, names):
        """Maps (environment, name) to the value that is read there, with references to secrets as
        written or None if it is broken, and to the keys that this value is made of."""
        found = {}
        for key in itertools.product(self.parents, names):
            source = self.source(*key)
            if source:
                found[key] = self.values[source, key[1]], {(source, key[1])}
        for key, (value, used) in found.items():
            if isinstance(value, str) and "${" in value:
                try:
                    found[key] = self.resolve(*key, secrets=False, used=used), used
                except Broken:
                    found[key] = None, used
        return found

    def unloadable(self):
        """The (environment, name) of each config that an application could not load."""
        found = set()
        referring = {name for (_, name), value in self.values.items()
                     if type(value) is str and "${" in value}
        for env, name in itertools.product(self.parents, referring):
            area, used = area_of(name), set()
            has_app = area in PROJECTS and env in ("dev", "prod")
            try:
                if self.source(env, name):
                    self.resolve(env, name, has_app or area not in PROJECTS, used)
            except Broken:
                found.add((env, name))
            if has_app and not all(self.allows(f"app-{env}@{area}", "read", *u) for u in used):
                found.add((env, name))
        return found

    def guards_of(self, env, name):
        """The guards that cover what this environment reads under the name."""
        found = [guard for rule, guard in self.guards.items()
                 if covers(rule, name) and env in guard.get("environments", [env])]
        is_reviewed = area_of(name) in PROJECTS and env in ("default", "prod")
        approvals = self.approvals if area_of(name) == "shop" else 1
        return found + [dict(approvals=approvals)] * is_reviewed

    def approvals_for(self, env, name):
        if not self.guards and env not in ("default", "prod"):
            return 0
        return max((guard.get("approvals", 0) for guard in self.guards_of(env, name)), default=0)

    def awaiting_review(self):
        """The newest drafts that are open and need approvals."""
        return {name: draft for name, draft in list(self.drafts.items())[-3:]
                if draft.state == "open" and any(self.approvals_for(*key) for key in draft.writes)}

    def usage(self, prefix):
        return sum(name.startswith(prefix) for _, name in self.values)

    # ---- permissions ----

    def allows(self, role, verb, env, name):
        """For a secret, `env` is "secret", and the verb is read or write."""
        kind, _, project = role.partition("@")
        if not project:
            level = self.grants.get((role, env), "")
            is_misc = name.removeprefix("secret/").startswith("misc")
            return role == "root" or is_misc and level in ("write", verb)
        if kind.startswith("app-shop."):    # A preview reads what its parent does.
            kind = "app-dev"
        if area_of(name) != project:
            return False
        if env == "secret":
            env = name.split("/")[1]
            if (role, env, verb) == ("ci@shop", "dev", "read"):     # It can have a preview's key.
                return bool(self.previews)
            return (kind in ("approver", "owner") or (kind, env) == ("developer", "dev") or
                    (kind, verb) == ("app-" + env, "read"))
        if kind.startswith("app-"):
            return verb == "read" and env in self.chain(kind[4:])
        return env in PROJECT_ENVIRONMENTS and verb in ROLES[kind][env != "dev"].split()

    def roles(self, who):
        user = self.users.get(who)
        return user.roles if user and not user.disabled else frozenset()

    def is_denied(self, who, secret):
        return any(self.denies.get(role) == secret for role in self.roles(who))

    def may(self, who, verb, env, name):
        return (any(self.allows(role, verb, env, name) for role in self.roles(who)) and
                not (env == "secret" and self.is_denied(who, name)))

    # ---- applications ----

    def view(self, app):
        """The configs that the application must get, without their prefix."""
        seen = self.with_rollout() if self.reaches(app) else self
        return {name.split("/", 1)[1]: seen.resolve(app.env, name) for name in seen.names(app.env)
                if name.startswith(app.area + "/")}

    def reaches(self, app):
        return bool(self.rollout) and (app.canary or self.rollout.reaches_all)

    def is_refused_by(self, app):
        return app.picky and same(self.view(app).get("size"), REFUSED_SIZE)

    def end_rollout(self, done):
        rollout, self.rollout = self.rollout, None
        self.aborted |= frozenset(() if done else rollout.writes)
        if rollout.draft:
            self.drafts[rollout.draft] = self.drafts[rollout.draft]._replace(
                state="published" if done else "rejected", scheduler=None)

    def is_in_rollout(self, app):
        """Whether the application reads one of the rollout's keys, before it or afterwards."""
        names = [name for name in self.related(self.rollout.writes) if area_of(name) == app.area]
        return self.reaches(app) and any(
            env == app.env and not is_flag(name) and used & self.rollout.writes.keys()
            for state in (self, self.with_rollout())
            for (env, name), (_, used) in state.readings(names).items())
