"""Operations on configs. Those that take a list of names also take flags."""
import json
import re
from typing import Any

from lib.http_client import b64
from model.connection import compact
from model.excuses import Excuse
from model.rules import (BROKEN_REFERENCES, change, check_environment, check_permission,
                         check_schema_permission, completed, differing, keep_type, restores,
                         stays_off)
from model.state import (REFERENCE, Flag, area_of, as_text, covers, existing, is_bulk, is_flag,
                         reference_to, same)
from model.step import Step
from model.world import expect_equal, store_key

TYPES = {bool: "boolean", int: "number", str: "string"}


def as_draft(step):
    """Returns the parameters of a REST request."""
    return {"as": "draft"} if step.draft else {}


def to_change(name, value, note=""):
    kind = dict(kind="flag") if is_flag(name) else {}
    if value is None:
        return dict(kind, key=name, op="delete")
    return dict(kind, key=name, value=dict(percentage=value, description=note) if kind else value)


def scope(env, name):
    """Returns a test for the keys that a name or prefix covers."""
    return lambda key: key[0] == env and (key[1] == name or name.endswith("/") and
                                          key[1].startswith(name))


def check_raw_deletion(m, env, name):
    """A guard may refuse it without looking at what is stored."""
    m.doubt(any(guard.get("approvals") for guard in m.guards.values()) or
            m.approvals_for(env, name), Excuse.RAW_WRITE)


def propose_one(m, who, key, value, draft, is_explicit):
    """A request that can only make a draft is refused if there is nothing to propose."""
    if same(value, m.values.get(key)) and not restores(m, key):
        m.refuse(is_explicit, "it would change nothing")
    change(m, who, differing(m, who, {key: value}, listed=True, draft=draft), draft)


def restore(m, step, values, is_covered, listed=False):
    """Writes earlier values again."""
    values = {key: value for key, value in values.items()
              if value is not None or not stays_off(m, key)}
    m.doubt(m.rollout and any(map(is_covered, m.rollout.writes)), Excuse.ROLLED_OUT_KEY)
    change(m, step.who, differing(m, step.who, values, listed=listed and not step.draft),
           step.draft)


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
        if self.draft:
            propose_one(m, self.who, (self.env, self.key), value, self.draft, self.api == "rest")
        else:
            change(m, self.who, {(self.env, self.key): value}, raw=self.api == "etcd")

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
        env, name = d.stored() if d.chance(0.95) else (d.env(), d.key())
        if api == "etcd" and d.chance(0.3):
            name = d.area + d.choice(("/", "/cache/"))
        return dict(name=name, env=env, draft=None if api == "etcd" else d.draft(0.2))

    def model(self, m):
        is_covered = scope(self.env, self.name)
        writes = dict.fromkeys(filter(is_covered, m.values))
        m.doubt(m.rollout and any(map(is_covered, m.rollout.writes)), Excuse.ROLLED_OUT_KEY)
        if not writes:
            m.refuse(self.api != "etcd", "no such config")
            m.refuse(not m.may(self.who, "write", self.env, self.name), "permission")
            check_raw_deletion(m, self.env, self.name)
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
        m.refuse(not any(self.old == name for _, name in m.values), "no such config")
        m.refuse(any(self.new == name for _, name in m.values), "the new name exists")
        m.refuse(m.rollout and {self.old, self.new} & {name for _, name in m.rollout.writes},
                 "being rolled out")
        schemas = m.schemas.copy()
        if self.leaves(m.schemas) == [self.old] and self.new not in m.schemas:
            m.schemas[self.new] = m.schemas.pop(self.old)
            check_schema_permission(m, self.who, self.old)
        m.refuse(self.leaves(m.schemas) or self.leaves(m.guards), "it leaves a schema or guard")

        def follow(match):
            is_moved = match[1] != "secret" and match[2] == self.old
            return reference_to(self.new, match[1] or "") if is_moved else match[0]
        writes = {}
        for (env, name), value in m.values.items():
            moved = REFERENCE.sub(follow, value) if isinstance(value, str) else value
            if name == self.old:
                writes.update({(env, name): None, (env, self.new): moved})
            elif moved != value:
                writes[env, name] = moved
        change(m, self.who, writes)
        if writes:
            m.past = (*m.past[:-1], m.past[-1]._replace(schemas=schemas))

    def leaves(self, rules):
        """The schemas or guards of the old name that have no equal for the new one."""
        kept = [rule for name, rule in rules.items() if covers(name, self.new)]
        return [name for name, rule in rules.items() if covers(name, self.old) and rule not in kept]

    def rest(self, c):
        return c.rest("POST", "rename", {"from": self.old, "to": self.new})

    def cli(self, c):
        return c.cli("config", "rename", self.old, self.new)


class Apply(Step):
    """One transaction. The value of a flag is its percentage, and None deletes."""
    env: str
    changes: dict
    draft: str | None = None
    note: str = ""
    weight, previews = 3, True

    @staticmethod
    def pick(d, api):
        env, changes = d.env(), {}
        for _ in range(d.choice((2, 3))):
            name = d.flag() if d.chance(0.2) else d.key()
            deletes = (env, name) in d.m.values and d.chance(0.3)
            changes[name] = (None if deletes else d.choice((0, 100)) if is_flag(name) else
                             d.value(name))
        return dict(env=env, changes=changes, draft=None if api == "etcd" else d.draft(),
                    note=d.note() * any(map(is_flag, changes)))

    def model(self, m):
        writes, raw = {}, self.api == "etcd"
        for name, value in self.changes.items():
            if value is None and (self.env, name) not in m.values:
                m.refuse(not raw, "no such config")
                m.doubt(m.rollout and (self.env, name) in m.rollout.writes, Excuse.ROLLED_OUT_KEY)
                check_raw_deletion(m, self.env, name)
                continue
            if value is not None:
                value = Flag(value, note=self.note) if is_flag(name) else keep_type(
                    m, self.who, self.env, name, as_text(value) if raw else value)
            writes[self.env, name] = value
        if not raw:
            writes = differing(m, self.who, writes, listed=True, draft=self.draft)
        change(m, self.who, writes, self.draft, raw)

    def body(self):
        return dict(changes=[to_change(*item, self.note) for item in self.changes.items()])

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
            text = compact(to_change(name, value, self.note)["value"])
            text = text if is_flag(name) else as_text(value)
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
        is_plain = all(re.fullmatch(r"[a-zA-Z0-9_]+", name) and "$" not in as_text(value)
                       for name, value in entries.items())
        return dict(env=d.env(), below=below, entries=entries, replace=d.chance(0.5),
                    format="env" if is_plain and d.chance(0.5) else "json", draft=d.draft(0.2))

    def model(self, m):
        prefix, writes = self.below or "", {}
        check_environment(m, self.env, prefix)
        m.refuse(not m.may(self.who, "read", self.env, prefix), "permission")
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
        m.refuse(self.source == self.target, "one environment")
        m.refuse(not names and not (self.prune and any(map(is_named, m.names(self.target)))),
                 "nothing to promote")
        for env in (self.source, self.target):
            check_permission(m, self.who, "read", [(env, self.name)])
        m.refuse(not all(m.may(self.who, "read", m.source(self.source, name), name)
                         for name in names), "permission on the source")
        writes = {}
        for name in names:
            value, old = m.effective(self.source, name), m.effective(self.target, name)
            if not is_flag(name) and old is not None and type(old) is not type(value):
                m.skip(not m.refusals, Excuse.PROMOTED_TYPE)
                value = keep_type(m, self.who, self.target, name, value)
            key = self.target, name
            if not same(completed(m, {key: value})[key], old):
                writes[key] = value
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
        check_permission(m, self.who, "read", [(self.env, self.name)])
        versions = m.history.get((self.env, self.name), ())
        is_covered = scope(self.env, self.name)
        if self.changes_ago:
            old = existing(m.past, -self.changes_ago).values
            restore(m, self, {key: old.get(key) for key in filter(is_covered, (*old, *m.values))},
                    is_covered)
        elif len(versions) < 2:
            m.refuse(True, "no previous version")
        else:
            m.refuse(versions[-1] is not None and any(same(versions[-1], v) for v in versions[:-2]),
                     "already rolled back")
            restore(m, self, {(self.env, self.name): versions[-2]}, is_covered, listed=True)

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
        ago = d.choice((1, 1, 2, 4))
        env, name = d.one([key for key in existing(d.m.past, -ago).keys if not is_flag(key[1])])
        d.area = area_of(name)
        return dict(area=d.area, env=env, changes_ago=ago, force=d.chance(0.3), draft=d.draft(0.2))

    def model(self, m):
        undone = existing(m.past, -self.changes_ago)
        result = m.values if self.changes_ago == 1 else m.past[1 - self.changes_ago].values
        keys = [key for key in undone.keys
                if key[0] == self.env and key[1].startswith(self.area + "/")]
        existing(keys, 0)
        m.refuse(not self.force and any(
            not same(m.values.get(key), result.get(key)) and
            not same(m.values.get(key), undone.values.get(key)) for key in keys), "changed since")
        restore(m, self, {key: undone.values.get(key) for key in sorted(keys)}, keys.count)
        if self.force and set(m.refusals) <= set(BROKEN_REFERENCES):
            trial = m.copy()
            trial.write(m.drafts[self.draft].writes if self.draft in m.drafts else {})
            m.skip(m.refusals or trial.with_rollout().unloadable(), Excuse.FORCED_UNDO)

    def revision(self, c):
        events = c.world.reader(self.area, self.env).get(
            f"timeline?prefix={self.area}/&environment={self.env}&kind=config&limit=100")["items"]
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

    @staticmethod
    def pick(d, api):
        return dict(key=d.stored(lambda name: not is_flag(name))[1], env=d.choice(("dev", "prod")))

    def model(self, m):
        used = set()
        m.refuse(m.effective(self.env, self.key) is None, "no such config")
        if not m.refusals:
            m.resolve(self.env, self.key, used=used)
        for env, name in sorted(used):
            m.refuse(not m.may(self.who, "read", env, name),
                     "deny" if m.is_denied(self.who, name) else "permission")
        m.doubt(not all(m.may(self.who, "read", e, self.key) for e in m.chain(self.env)),
                Excuse.UNREADABLE_ANCESTOR)

    def rest(self, c):
        return c.rest("GET", "config/" + self.key, environment=self.env, resolve=True)

    def accepted(self, world, reply):
        expect_equal("the resolved value", reply.json["value"], world.m.resolve(self.env, self.key))
