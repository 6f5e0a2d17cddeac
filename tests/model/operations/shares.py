"""Sharing a config or secret with the other project."""
from typing import Any

from lib.http_client import b64
from model.excuses import Excuse
from model.state import PROJECTS, State
from model.step import Step
from model.world import Caller, Reply, World, expect_equal


class Share(Step):
    """Root checks who gains access, and then ends the share, so that the model need not keep it."""
    project: str
    kind: str
    name: str
    weight = 0.5

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        d.project()
        if d.chance(0.5):
            return dict(project=d.area, kind="secret", name=d.choice(("db", "db", "d")))
        return dict(project=d.area, kind="config", name=d.key())

    @property
    def reader(self) -> str:
        return next(project for project in PROJECTS if project != self.project)

    def model(self, m: State) -> None:
        m.refuse(not m.roles(self.who) & {"root", "owner@" + self.project}, "not an owner")
        if self.kind == "secret":
            m.refuse(self.name != "db", "no such object")
            m.refuse(not any(name.startswith(self.project + "/") for name in m.secrets),
                     "no such object")
            return
        values = [value for (env, name), value in m.values.items() if name == self.name]
        m.refuse(not values, "no such object")
        m.refuse(any("${" in str(m.effective(env, self.name)) for env in ("dev", "prod")),
                 "it refers to what is not shared")
        m.doubt("${" in repr(values), Excuse.SHARED_REFERENCE)

    def rest(self, c: Caller) -> Reply:
        return c.rest("POST", f"projects/{self.project}/shares",
                      {"kind": self.kind, "name": self.name, "with": self.reader})

    def cli(self, c: Caller) -> Reply:
        return c.cli("project", "share", self.project, self.kind, self.name,
                     **{"with": self.reader})

    def check_readers(self, world: World, is_shared: bool) -> None:
        """Whoever reads the reader's own objects in an environment reads the shared one there."""
        m = world.m
        request: tuple[str, str, Any]
        for env in ("dev", "prod"):
            if self.kind == "secret":
                place, name, own = "secret", f"{self.project}/{env}/db", f"{self.reader}/{env}/db"
                request = ("GET", f"secrets/{env}/db?namespace={self.project}", None)
            else:
                place, name, own = env, self.name, self.reader + "/size"
                request = ("POST", "/v3/kv/range", dict(key=b64(f"confman/config/{env}/{name}")))
            for who in (who for who in sorted(m.users) if m.roles(who) and who in world.tokens):
                gains = is_shared and not m.is_denied(who, name) and any(
                    m.allows(role, "read", place, own) for role in m.roles(who))
                status = world.rest.ask(*request, token=world.tokens[who]).status
                if status != 401:
                    expect_equal(f"whether {who} reads {name} in {env}", status != 403,
                                 gains or m.may(who, "read", place, name))

    def accepted(self, world: World, reply: Reply) -> None:
        self.check_readers(world, True)
        world.root.delete(f"projects/{self.project}/shares?kind={self.kind}&name={self.name}"
                          f"&with={self.reader}")
        self.check_readers(world, False)
