"""Operations that only flags have."""
from model.excuses import Excuse
from model.operations.configs import as_draft
from model.rules import change, differing
from model.state import Flag, is_flag
from model.step import Step


def current(m, who, env, name):
    source = m.source(env, name)
    m.refuse(source and not m.may(who, "read", source, name), "permission")
    return m.effective(env, name)


class FlagSet(Step):
    """Changes one part of a flag."""
    name: str
    env: str
    percentage: int | None = None
    user: str | None = None
    draft: str | None = None
    note: str = ""
    weight, previews = 2, True

    @staticmethod
    def pick(d, api):
        part = d.choice((dict(percentage=0), dict(percentage=100), dict(user="ann")))
        return dict(part, name=d.flag(), env=d.env(), draft=d.draft(), note=d.note())

    def model(self, m):
        flag = current(m, self.who, self.env, self.name) or Flag()
        flag = (flag._replace(users=(self.user,)) if self.user else
                flag._replace(percentage=self.percentage))
        change(m, self.who, {(self.env, self.name): flag._replace(note=self.note)}, self.draft)

    def rest(self, c):
        part = dict(users=[self.user]) if self.user else dict(percentage=self.percentage)
        update = dict(part, op="update", kind="flag", key=self.name, description=self.note)
        return c.rest("POST", "txn", dict(changes=[update]), environment=self.env, **as_draft(self))

    def cli(self, c):
        return c.cli("flag", "set", self.name, environment=self.env, percentage=self.percentage,
                     users=self.user, description=self.note, draft=bool(self.draft))


class Switch(Step):
    name: str
    env: str
    on: bool
    draft: str | None = None
    weight, previews = 2, True

    @staticmethod
    def pick(d, api):
        return dict(name=d.stored(is_flag)[1], env=d.env(), on=d.chance(0.4), draft=d.draft(0.2))

    def model(self, m):
        flag = current(m, self.who, self.env, self.name)
        key = self.env, self.name
        m.refuse(not flag, "no such flag")
        writes = {key: flag.switched(self.on)} if flag else {}
        if self.on and flag and not flag.is_off() and key not in m.values:
            m.skip(not m.refusals, Excuse.ENABLE_COPIES)
            writes = {}
        change(m, self.who, differing(m, self.who, writes, self.on, listed=True, draft=self.draft),
               self.draft, enables=self.on)

    def rest(self, c):
        switch = dict(op="switch_on" if self.on else "switch_off", kind="flag", key=self.name)
        return c.rest("POST", "txn", dict(changes=[switch]), environment=self.env, **as_draft(self))

    def cli(self, c):
        return c.cli("flag", "enable" if self.on else "disable", self.name, environment=self.env,
                     draft=bool(self.draft))
