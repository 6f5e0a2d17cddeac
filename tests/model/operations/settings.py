"""Operations on schemas, guards, projects, quotas, environments and stored settings. An omitted
field stays, and None, which is JSON's null, clears it."""
from model.connection import compact
from model.excuses import Excuse
from model.rules import check_content, check_schema_permission
from model.state import PROJECTS, SCHEMAS, UNKNOWN, area_of
from model.step import Step


def merged(old, fields):
    return {name: value for name, value in {**old, **fields}.items() if value is not None}


def pick_root(d):
    return "root" if d.chance(0.9) else d.who()


class Schema(Step):
    """Without `schema`, it deletes."""
    name: str
    schema: str | None = None
    weight = 2

    @staticmethod
    def pick(d, api):
        name, schema = d.choice((("/size", "small"), ("/", "no-90"), ("/mode", "short"),
                                 ("/url", "short"), ("/*", "no-90")))
        name = d.area + name
        return dict(who=d.who() if d.area in PROJECTS else pick_root(d), name=name,
                    schema=None if name in d.m.schemas else schema)

    def model(self, m):
        check_schema_permission(m, self.who, self.name)
        m.refuse("*" in self.name, "wildcard")
        if self.schema:
            m.schemas[self.name] = self.schema
        else:
            m.refuse(not m.schemas.pop(self.name, None), "no such schema")

    def rest(self, c):
        return c.rest("PUT" if self.schema else "DELETE", "schemas/" + self.name,
                      self.schema and SCHEMAS[self.schema][0])

    def cli(self, c):
        if self.schema:
            return c.cli("schema", "set", self.name, compact(SCHEMAS[self.schema][0]))
        return c.cli("schema", "delete", self.name)


class Guard(Step):
    """Without `fields`, it deletes."""
    name: str
    fields: dict | None = None
    weight = 2

    @staticmethod
    def pick(d, api):
        if d.chance(0.3):
            return dict(who=pick_root(d), name=d.one(d.m.guards))
        names = ("", "misc/", "misc/", "misc/mode", "misc.", "shop/mode", "misc/*", *d.m.guards)
        fields = d.choice((dict(approvals=1, environments=["prod"]), dict(approvals=1),
                           dict(approvals=1, environments=["prod"]), dict(max_value_bytes=20),
                           dict(environments=["dev"]), dict(approvals=None),
                           dict(environments=[UNKNOWN])))
        return dict(who=pick_root(d), name=d.choice(names), fields=fields)

    def model(self, m):
        m.refuse(self.who != "root", "permission")
        m.refuse("*" in self.name, "wildcard")
        if self.fields:
            m.refuse(UNKNOWN in self.fields.get("environments", ()), "unknown environment")
            m.guards[self.name] = merged(m.guards.get(self.name, {}), self.fields)
        else:
            m.refuse(m.guards.pop(self.name, None) is None, "no such guard")

    def rest(self, c):
        return c.rest("PUT" if self.fields else "DELETE", "guards/" + self.name, self.fields)

    def cli(self, c):
        if self.fields:
            return c.cli("guard", "set", self.name, compact(self.fields))
        return c.cli("guard", "delete", self.name)


class Approvals(Step):
    """Changes one setting of the project shop."""
    number: int
    weight = 0.5

    @staticmethod
    def pick(d, api):
        return dict(who=pick_root(d), number=d.choice((1, 1, 2)))

    def model(self, m):
        m.refuse(self.who != "root", "permission")
        m.approvals = self.number

    def rest(self, c):
        return c.rest("PUT", "projects/shop", dict(approvals=self.number))

    def cli(self, c):
        return c.cli("project", "set", "shop", approvals=self.number)


class Quota(Step):
    """Without `fields`, it deletes. No step comes near max_bytes."""
    prefix: str
    fields: dict | None = None

    @staticmethod
    def pick(d, api):
        prefix = d.choice(("misc", "shop/", *d.m.quotas))
        fields = d.choice((dict(max_keys=d.m.usage(prefix) + d.choice((0, 1))),) * 2 +
                          (dict(max_bytes=1 << 20), None))
        return dict(who=pick_root(d), prefix=prefix, fields=fields)

    def model(self, m):
        m.refuse(self.who != "root", "permission")
        if self.fields:
            m.quotas[self.prefix] = merged(m.quotas.get(self.prefix, {}), self.fields)
            m.refuse(not any(m.quotas[self.prefix].values()), "no limit")
        else:
            m.refuse(not m.quotas.pop(self.prefix, None), "no such quota")

    def rest(self, c):
        return c.rest("PUT" if self.fields else "DELETE", "quotas/prefix/" + self.prefix,
                      self.fields)

    def cli(self, c):
        return c.cli("quota", "set" if self.fields else "delete", "prefix", self.prefix,
                     **self.fields or {})


class ClusterSetting(Step):
    """Without `value`, it unsets. No step comes near these limits."""
    name: str
    value: str | None = None

    @staticmethod
    def pick(d, api):
        return dict(who=pick_root(d), name=d.choice(("drafts-keep", "rollouts-keep", "audit-log")),
                    value=d.choice(("900", "901", "many", None)))

    def model(self, m):
        m.refuse(self.who != "root", "permission")
        m.refuse(self.name == "audit-log", "stays in the file")
        m.refuse(self.value == "many", "not a number")
        if self.value:
            m.stored_settings[self.name] = self.value
        else:
            m.stored_settings.pop(self.name, None)

    def rest(self, c):
        return c.rest("POST", "settings", dict(settings={self.name: self.value}))

    def cli(self, c):
        if self.value:
            return c.cli("settings", "set", self.name + "=" + self.value)
        return c.cli("settings", "unset", self.name)


class Environment(Step):
    """Sets qa, which no project uses."""
    fields: dict
    weight = 0.5

    @staticmethod
    def pick(d, api):
        return dict(who=pick_root(d),
                    fields=d.choice(({}, dict(parent=None), dict(parent="default"))))

    def model(self, m):
        m.refuse(self.who != "root", "permission")
        before = m.copy()
        m.parents["qa"] = self.fields.get("parent", m.parents["qa"])
        guarded, near = check_content(m, before, m)
        m.refuse(guarded, "review")
        m.doubt(near, Excuse.GUARD_REACH)
        m.doubt(m.rollout and m.parents != before.parents and any(
            area_of(name) == "misc" for _, name in m.rollout.writes), Excuse.ROLLED_OUT_NEIGHBOR)

    def rest(self, c):
        return c.rest("PUT", "environments/qa", self.fields)
