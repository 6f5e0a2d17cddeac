"""The ways to write a whole definition. None of them clears a flag's switch."""
import json
import shutil
from typing import Any

from lib.http_client import b64
from model.connection import compact
from model.operations.configs import as_draft
from model.rules import change, differing
from model.state import PROJECTS, Flag, State, area_of, is_flag
from model.step import Step
from model.world import Caller, Reply, Violation, store_key


class Definition(Step):
    name: str
    env: str
    percentage: int
    enabled: bool | None = None     # None leaves the field out.
    draft: str | None = None
    note: str = ""

    @staticmethod
    def is_urgent(m: State) -> bool:
        return any(is_flag(name) and flag.is_off() for (_, name), flag in m.values.items())

    @staticmethod
    def fields(d: Any, drafts: bool = True) -> dict[str, Any]:
        return dict(name=d.flag(), env=d.env(), percentage=d.choice((0, 100)),
                    enabled=d.choice((None, None, True, True, False)),
                    draft=d.draft(0.3) if drafts else None, note=d.note())

    def definition(self) -> dict[str, Any]:
        said = {} if self.enabled is None else dict(enabled=self.enabled)
        return dict(said, percentage=self.percentage, description=self.note)

    def writes(self) -> dict:
        return {(self.env, self.name): Flag(self.percentage, declared_off=self.enabled is False,
                                            note=self.note, has_enabled=self.enabled is not None)}

    def model(self, m: State) -> None:
        says_on = self.enabled is True
        if self.api == "etcd":
            change(m, self.who, self.writes(), raw=True, says_on=says_on)
        else:
            change(m, self.who, differing(m, self.who, self.writes(), says_on=says_on), self.draft,
                   says_on=says_on)

    def accepted(self, world: Any, reply: Reply) -> None:
        was = world.m.effective(self.env, self.name)
        stays_off = was and was.is_off() and (was.off or self.enabled is None)
        if stays_off and self.api != "etcd" and "stays switched off" not in reply.text:
            raise Violation("the write did not say that the flag stays off", reply.text)


class Define(Definition):
    weight = 2

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return Definition.fields(d, api == "cli")

    def rest(self, c: Caller) -> Reply:
        return c.rest("PUT", "flags/" + self.name, self.definition(), environment=self.env)

    def cli(self, c: Caller) -> Reply:
        return c.cli("flag", "set", self.name, compact(self.definition()), environment=self.env,
                     draft=bool(self.draft))

    def etcd(self, c: Caller) -> Reply:
        return c.etcd("put", key=b64(store_key(self.env, self.name)),
                      value=b64(compact(self.definition())))


class ImportFlag(Definition):
    previews = True

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return Definition.fields(d)

    def file(self) -> dict[str, Any]:
        return dict(flags={self.name: self.definition()})

    def rest(self, c: Caller) -> Reply:
        return c.rest("POST", "import", self.file(), format="flags", environment=self.env,
                      **as_draft(self))

    def cli(self, c: Caller) -> Reply:
        return c.cli("flag", "import", c.file("flags.json", json.dumps(self.file())),
                     environment=self.env, draft=bool(self.draft))


class ApplyFlag(Definition):
    """Applies a directory that has one flag."""

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return Definition.fields(d, drafts=False)

    def cli(self, c: Caller) -> Reply:
        folder = f"git-{self.env}-{self.name}"
        shutil.rmtree(c.world.folder / folder, ignore_errors=True)
        c.file(folder + "/confman.yaml", json.dumps(dict(owns=dict(
            flags=[f"{self.env}/{self.name}"]))))
        c.file(folder + "/flags.json", json.dumps(dict(
            environment=self.env, flags={self.name: self.definition()})))
        return c.cli("apply", folder)


class RollOutFlag(Definition):
    """Rolls a definition out to the end, in one step. In a project, a metric watches it."""

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        env, name = d.stored(is_flag)
        return dict(Definition.fields(d, drafts=False), env=env, name=name)

    def model(self, m: State) -> None:
        old = m.values.get((self.env, self.name))
        m.refuse(not old, "it would create the flag")
        m.refuse(old and old.public, "the definition would make the flag private")
        super().model(m)

    def rest(self, c: Caller) -> Reply:
        changes = [dict(kind="flag", key=self.name, value=self.definition())]
        gates = [dict(metric="errors")] * (area_of(self.name) in PROJECTS)
        return c.rest("POST", "rollouts", dict(changes=changes, bake_s=3600, gates=gates),
                      environment=self.env)

    def report(self, world: Any, path: str) -> None:
        """The outcomes count only if they are for the flag's own project."""
        for project in sorted(PROJECTS, key=lambda p: p != area_of(self.name)):
            app = world.root.using(headers={"x-confman-project": project})
            route = "outcomes?environment=" + self.env
            if project == area_of(self.name):
                world.until("the watch", lambda: app.post(route, {})["watches"])
                watch, = app.post(route, {})["watches"]
            app.post(route, dict(process=f"{path} {project}", sequence=1, counts=[dict(
                watch=watch["watch"], metric="errors", group="new", cells=[[0, 5, 1, 1]])]))
        world.until("the stored outcomes", lambda: world.reader(area_of(self.name)).get(path)[
            "outcomes"][0].get("new") == dict(count=5, mean=0.2))

    def accepted(self, world: Any, reply: Reply) -> None:
        super().accepted(world, reply)
        path = f"rollouts/{reply.json['id']}"
        if area_of(self.name) in PROJECTS:
            self.report(world, path)

        def has_ended() -> bool:
            world.root.ask("POST", path + ":next", {})
            return world.reader(area_of(self.name)).get(path)["state"] == "done"
        world.until("the end of the flag's rollout", has_ended)
