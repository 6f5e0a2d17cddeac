"""Operations on configs. Those that take a list of names also take flags."""
import json
import re
from typing import Any

from lib.http_client import b64
from model.rules import change, differing, keep_type, switches_on, written
from model.state import Flag, Skip, area_of, as_text, is_bulk, is_flag, same
from model.step import Step
from model.world import Caller, expect_equal, store_key

TYPES = {bool: "boolean", int: "number", str: "string"}


def as_draft(step):
    """Returns the parameters of a REST request."""
    return {"as": "draft"} if step.draft else {}


def to_change(name, value):
    kind = dict(kind="flag") if is_flag(name) else {}
    if value is None:
        return dict(kind, key=name, op="delete")
    return dict(kind, key=name, value=dict(percentage=value) if kind else value)


class Set(Step):
    key: str
    env: str
    value: Any
    typed: bool = False     # whether it names the type
    draft: str | None = None
    weight, previews = 8, True

    @staticmethod
    def pick(d, api):
        key = d.key()
        fields = dict(key=key, env=d.env(), value=d.value(key))
        if api == "etcd":
            return dict(fields, who="root" if d.chance(0.1) else d.who())
        is_new = d.m.effective(fields["env"], key) is None
        return dict(fields, typed=d.chance(0.8 if is_new else 0.1), draft=d.draft())

    def model(self, m):
        value = self.value if self.typed else keep_type(
            m, self.who, self.env, self.key,
            self.value if self.api == "rest" else as_text(self.value))
        change(m, self.who, {(self.env, self.key): value}, self.draft, raw=self.api == "etcd")

    def rest(self, c):
        body = dict(value=self.value, **(dict(type=TYPES[type(self.value)]) if self.typed else {}))
        if self.draft:
            return c.rest("POST", "drafts", dict(changes=[dict(body, key=self.key)]),
                          environment=self.env)
        return c.rest("PUT", "config/" + self.key, body, environment=self.env)

    def cli(self, c):
        return c.cli("config", "set", self.key, as_text(self.value), environment=self.env,
                     type=self.typed and TYPES[type(self.value)], draft=bool(self.draft))

    def etcd(self, c):
        return c.etcd("put", key=b64(store_key(self.env, self.key)), value=b64(as_text(self.value)))


class Delete(Step):
    name: str       # In etcd's API, it can be a prefix.
    env: str
    draft: str | None = None
    weight, previews = 3, True

    @staticmethod
    def is_urgent(m):
        return bool(m.rollout)

    @staticmethod
    def pick(d, api):
        env, name = d.stored()
        if api == "etcd" and d.chance(0.3):
            name = d.area + d.choice(("/", "/cache/"))
        return dict(name=name, env=env, draft=None if api == "etcd" else d.draft(0.2))

    def model(self, m):
        writes = {(env, name): None for env, name in m.values
                  if env == self.env and name.startswith(self.name)}
        if not writes:
            raise Skip
        change(m, self.who, writes, self.draft, raw=self.api == "etcd")

    def has_dry_run(self):
        return super().has_dry_run() and not (self.api == "rest" and is_flag(self.name))

    def rest(self, c):
        if self.draft:
            return c.rest("POST", "drafts", dict(changes=[to_change(self.name, None)]),
                          environment=self.env)
        return c.rest("DELETE", ("flags/" if is_flag(self.name) else "config/") + self.name,
                      environment=self.env)

    def cli(self, c):
        return c.cli("flag" if is_flag(self.name) else "config", "delete", self.name,
                     environment=self.env, draft=bool(self.draft))

    def etcd(self, c):
        key = store_key(self.env, self.name)
        return c.etcd("deleterange", key=b64(key),
                      range_end=b64(key[:-1] + "0" if key.endswith("/") else ""))


class Rename(Step):
    """Moves a config in all environments. The references to it change too."""
    old: str
    new: str
    previews = True

    @staticmethod
    def pick(d, api):
        return dict(old=d.stored(lambda name: not is_flag(name))[1], new=d.key())

    def model(self, m):
        if self.old == self.new or m.rollout or not any(self.old == x for _, x in m.values):
            raise Skip
        m.refuse(any(self.new == name for _, name in m.values), "the new name exists")
        m.doubt(not m.may(self.who, "read", "default", self.old), "permission")
        m.doubt(m.schemas or m.guards, "it may leave a schema or guard")
        if any(name in m.schemas for name in (self.old, self.new)):
            raise Skip      # The schema moves too.
        writes = {}
        for (env, name), value in m.values.items():
            moved = value if not isinstance(value, str) else re.sub(
                r"(\$\{(?:(?!secret:)[-\w]+:)?)%s\}" % re.escape(self.old), r"\g<1>%s}" % self.new,
                value)
            if name == self.old:
                writes.update({(env, name): None, (env, self.new): moved})
            elif moved != value:
                writes[env, name] = moved
        change(m, self.who, writes)

    def rest(self, c):
        return c.rest("POST", "rename", {"from": self.old, "to": self.new})

    def cli(self, c):
        return c.cli("config", "rename", self.old, self.new)


class Apply(Step):
    """One transaction. The value of a flag is its percentage, and None deletes."""
    env: str
    changes: dict
    draft: str | None = None
    weight, previews = 3, True

    @staticmethod
    def pick(d, api):
        env, changes = d.env(), {}
        for _ in range(d.choice((2, 3))):
            name = d.flag() if d.chance(0.2) else d.key()
            deletes = (env, name) in d.m.values and d.chance(0.3)
            changes[name] = (None if deletes else d.choice((0, 100)) if is_flag(name) else
                             d.value(name))
        return dict(env=env, changes=changes, draft=None if api == "etcd" else d.draft())

    def model(self, m):
        writes, raw = {}, self.api == "etcd"
        for name, value in self.changes.items():
            if value is None and (self.env, name) not in m.values:
                raise Skip
            if value is not None:
                value = Flag(value) if is_flag(name) else keep_type(
                    m, self.who, self.env, name, as_text(value) if raw else value)
            writes[self.env, name] = value
        change(m, self.who, writes if raw else differing(m, self.who, writes), self.draft, raw)

    def body(self):
        return dict(changes=[to_change(*item) for item in self.changes.items()])

    def rest(self, c):
        return c.rest("POST", "txn", self.body(), environment=self.env, **as_draft(self))

    def cli(self, c):
        return c.cli("apply", c.file("changes.json", json.dumps(self.body())),
                     environment=self.env, draft=bool(self.draft))

    def etcd(self, c):
        """The writes are in the branch of a comparison that fails."""
        def operation(name, value):
            key = b64(store_key(self.env, name))
            if value is None:
                return dict(request_delete_range=dict(key=key))
            text = as_text(to_change(name, value)["value"])
            return dict(request_put=dict(key=key, value=b64(text)))
        never = dict(key=b64(store_key(self.env, next(iter(self.changes)))), target="VERSION",
                     result="LESS", version=0)
        return c.etcd("txn", compare=[never],
                      failure=[operation(*item) for item in self.changes.items()])


class Import(Step):
    env: str
    below: str | None
    entries: dict
    format: str = "json"
    replace: bool = False
    draft: str | None = None
    weight, previews = 3, True

    @staticmethod
    def pick(d, api):
        below = d.choice((d.area + "/", d.area + "/", d.area + "/cache/", None))
        keys = [d.key() for _ in range(d.choice((0, 1, 2, 4)))]
        entries = {key.removeprefix(below or ""): d.value(key) for key in keys
                   if key.startswith(below or "")}
        is_plain = not any("/" in name or "$" in as_text(v) for name, v in entries.items())
        return dict(env=d.env(), below=below, entries=entries, replace=d.chance(0.5),
                    format="env" if is_plain and d.chance(0.5) else "json", draft=d.draft(0.2))

    def model(self, m):
        prefix, writes = self.below or "", {}
        m.doubt(not self.below, "it needs permission on all configs")
        if self.replace:
            m.refuse(self.below is None, "replace without a prefix")
            m.refuse(self.format == "env" and not self.entries, "replace by an empty file")
            writes = {(env, name): None for env, name in m.values if env == self.env and
                      name.startswith(prefix) and not is_flag(name) and self.below}
        for name, value in self.entries.items():
            writes[self.env, prefix + name] = keep_type(
                m, self.who, self.env, prefix + name,
                as_text(value) if self.format == "env" else value)
        change(m, self.who, differing(m, self.who, writes), self.draft)

    def text(self):
        if self.format == "json":
            return json.dumps(self.entries)
        return "# settings\n" + "".join(f'{n}="{as_text(v)}"\n' for n, v in self.entries.items())

    def rest(self, c):
        return c.rest("POST", "import", self.text().encode(), format=self.format,
                      environment=self.env, prefix=self.below, replace=self.replace,
                      **as_draft(self))

    def cli(self, c):
        return c.cli("import", c.file("app." + self.format, self.text()), environment=self.env,
                     below=self.below, replace=self.replace, draft=bool(self.draft))


class Promote(Step):
    name: str       # a key, a prefix or a flag
    source: str
    target: str
    prune: bool = False
    draft: str | None = None
    weight, previews = 3, True

    @staticmethod
    def pick(d, api):
        name, source, target = d.choice((d.key(), d.area + "/", d.flag())), d.env(), d.env()
        return dict(name=name, source=source, target=target, draft=d.draft(),
                    prune=name.endswith("/") and d.chance(0.4))

    def model(self, m):
        def is_named(name):
            return name.startswith(self.name) if self.name.endswith("/") else name == self.name
        names = list(filter(is_named, m.names(self.source)))
        if not names or self.source == self.target or is_flag(self.name) and (
                m.effective(self.source, self.name) == m.effective(self.target, self.name)):
            raise Skip
        m.refuse(not all(m.may(self.who, "read", m.source(self.source, name), name)
                         for name in names), "permission on the source")
        m.doubt(not all(m.may(self.who, "read", env, self.name) for env in m.chain(self.source)),
                "unreadable source")
        if not all(m.may(self.who, "read", e, self.name) for e in m.chain(self.target)[1:]):
            raise Skip      # Which values count as equal depends on what the user can read.
        writes = {(self.target, name): m.effective(self.source, name) for name in names
                  if not same(m.effective(self.source, name), m.effective(self.target, name))}
        if self.prune:
            writes.update(((env, name), None) for env, name in m.values
                          if env == self.target and is_named(name) and name not in names)
        change(m, self.who, writes, self.draft)

    def rest(self, c):
        body = {"from": self.source, "to": self.target, "prune": self.prune,
                "flags" if is_flag(self.name) else "configs": [self.name]}
        return c.rest("POST", "promote", body, **as_draft(self))

    def cli(self, c):
        return c.cli("promote", *["--flag"] * is_flag(self.name), self.name, "--from", self.source,
                     to=self.target, prune=self.prune, draft=bool(self.draft))


class Rollback(Step):
    """Restores the previous version of a key, or a prefix as it was some changes ago."""
    name: str
    env: str
    changes_ago: int = 0
    draft: str | None = None
    weight, previews = 3, True

    @staticmethod
    def pick(d, api):
        if d.chance(0.3):
            return dict(name=d.area + "/", env=d.env(), changes_ago=d.choice((1, 2, 5)),
                        draft=d.draft())
        env, name = d.one([key for key, versions in d.m.history.items()
                           if len(versions) > 1 and not is_bulk(key[1])])
        d.area = name.replace(".", "/").split("/")[0]
        return dict(name=name, env=env, draft=d.draft(0.2))

    def model(self, m):
        if self.changes_ago > len(m.past):
            raise Skip
        if self.changes_ago:
            old = m.past[-self.changes_ago]
            writes = {(env, name): old.get((env, name)) for env, name in (*old, *m.values)
                      if env == self.env and name.startswith(self.name)}
        else:
            versions = m.history.get((self.env, self.name), ())
            if len(versions) < 2:
                raise Skip
            is_back = versions[-1] is not None and any(same(versions[-1], v) for v in versions[:-2])
            (m.doubt if is_flag(self.name) else m.refuse)(is_back, "already rolled back")
            writes = {(self.env, self.name): versions[-2]}
            now = m.values.get((self.env, self.name))
            if is_flag(self.name) and now and not versions[-2] and (
                    now.off or switches_on(m, written(m, writes))):
                writes = {}     # The flag is not deleted, so that it stays off.
        change(m, self.who, differing(m, self.who, writes), self.draft)

    def rest(self, c):
        point = (dict(prefix=self.name, revision=c.world.revisions[-self.changes_ago])
                 if self.changes_ago else dict(key=self.name, version="previous"))
        body = dict(point, kind="flag" if is_flag(self.name) else "config")
        return c.rest("POST", "rollback", body, environment=self.env, **as_draft(self))

    def cli(self, c):
        point = [c.world.revisions[-self.changes_ago], "--prefix"] if self.changes_ago else []
        return c.cli(*["flag"] * is_flag(self.name), "rollback", *point, self.name,
                     environment=self.env, draft=bool(self.draft))


class Undo(Step):
    """Undoes an earlier change, as far as it concerns the configs of one area and environment."""
    area: str
    env: str
    changes_ago: int = 1
    force: bool = False
    draft: str | None = None
    weight, previews = 3, True

    @staticmethod
    def pick(d, api):
        states, ago = (*d.m.past, d.m.values), d.choice((1, 1, 2, 4))
        old, new = states[-ago - 1:][0], states[-ago:][0]
        env, name = d.one([key for key in (*old, *new)
                           if not is_flag(key[1]) and not same(old.get(key), new.get(key))])
        return dict(area=area_of(name), env=env, changes_ago=ago, force=d.chance(0.2),
                    draft=d.draft(0.2))

    def model(self, m):
        if self.changes_ago > len(m.past):
            raise Skip
        old, new = (*m.past, m.values)[-self.changes_ago - 1:][:2]
        keys = [(env, name) for env, name in {**old, **new, **m.values}
                if env == self.env and name.startswith(self.area + "/")]
        writes = {key: old.get(key) for key in keys if not same(old.get(key), new.get(key))}
        since = [key for key in keys if not same(m.values.get(key), new.get(key))]
        # Force also waives other checks, and the change may have written equal values too.
        if not writes or self.force and (None in writes.values() or set(since) - set(writes)):
            raise Skip
        m.refuse(not self.force and any(not same(m.values.get(key), writes[key])
                                        for key in since if key in writes), "changed since")
        m.doubt(set(since) - set(writes), "an equal value has changed since")
        change(m, self.who, differing(m, self.who, writes), self.draft)

    def revision(self, c):
        events = Caller(c.world, "root", False).rest(
            "GET", "timeline", prefix=self.area + "/", environment=self.env, kind="config",
            limit=100).json["items"]
        return min(event["revision"] for event in events
                   if event["revision"] > c.world.revisions[-self.changes_ago])

    def rest(self, c):
        body = dict(undo=self.revision(c), prefix=self.area + "/", kind="config")
        return c.rest("POST", "rollback", body, environment=self.env, force=self.force,
                      **as_draft(self))

    def cli(self, c):
        return c.cli("undo", self.revision(c), self.area + "/", kind="config",
                     environment=self.env, force=self.force, draft=bool(self.draft))


class Export(Step):
    """Reads an environment's own configs, as they are written."""
    area: str
    env: str
    outdates = False

    @staticmethod
    def pick(d, api):
        return dict(area=d.area, env=d.choice(sorted(d.m.parents)))

    def model(self, m):
        m.refuse(not m.may(self.who, "read", self.env, self.area + "/"), "permission")

    def rest(self, c):
        return c.rest("GET", "export", format="json", prefix=self.area + "/", environment=self.env)

    def cli(self, c):
        return c.cli("export", self.area + "/", format="json", environment=self.env)

    def accepted(self, world, reply):
        expect_equal("the export", reply.json, {
            name.split("/", 1)[1]: value for (env, name), value in world.m.values.items()
            if env == self.env and name.startswith(self.area + "/")})


class Resolve(Step):
    """Reads a config with its references and secrets."""
    key: str
    env: str
    outdates = False

    @staticmethod
    def pick(d, api):
        return dict(key=d.stored(lambda name: not is_flag(name))[1], env=d.choice(("dev", "prod")))

    def model(self, m):
        used = set()
        if m.effective(self.env, self.key) is None:
            raise Skip
        m.resolve(self.env, self.key, used=used)
        for env, name in sorted(used):
            m.refuse(not m.may(self.who, "read", env, name),
                     "deny" if m.is_denied(self.who, name) else "permission")
            m.doubt(not all(m.may(self.who, "read", e, self.key) for e in m.chain(self.env)),
                    "unreadable environment")

    def rest(self, c):
        return c.rest("GET", "config/" + self.key, environment=self.env, resolve=True)

    def accepted(self, world, reply):
        expect_equal("the resolved value", reply.json["value"], world.m.resolve(self.env, self.key))
