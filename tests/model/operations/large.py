"""Changes on both sides of 120 configs, where the server begins to plan them in steps. They write
the configs below AREA/bulk/, and are judged like the small ones."""
import collections
from typing import Any

from model.generator import NUMBERS, Draw
from model.operations.configs import Promote, Rollback
from model.state import State, is_bulk
from model.step import OPERATIONS, Step
from model.world import Caller, Reply

ORDINARY_MAX = 120


def crowded(values: dict[tuple[str, str], Any]) -> list[tuple[str, str]]:
    """Returns each (environment, area) that has more bulk configs than an ordinary change."""
    sizes = collections.Counter((env, name.split("/")[0]) for env, name in values if is_bulk(name))
    return [place for place, size in sizes.items() if size > ORDINARY_MAX]


class Many(Step):
    """Stands for a step with `count` configs, which would not fit on a line of a script."""
    env: str
    area: str
    count: int
    value: int
    draft: str | None = None
    previews = True

    def entries(self) -> dict[str, int]:
        return {f"k{i}": self.value for i in range(self.count)}

    def as_step(self, operation: str, **fields: Any) -> Step:
        fields.update(env=self.env, draft=self.draft)
        return OPERATIONS[operation](self.who, self.api, **fields)

    def expanded(self) -> Any:
        raise NotImplementedError

    def model(self, m: State) -> None:
        self.expanded().model(m)

    def rest(self, c: Caller) -> Reply:
        return self.expanded().rest(c)

    def cli(self, c: Caller) -> Reply:
        return self.expanded().cli(c)


def pick_many(d: Draw) -> dict[str, Any]:
    count = d.choice((ORDINARY_MAX, ORDINARY_MAX + 1, d.large_size, d.large_size))
    return dict(env=d.env(), area=d.area, count=count, value=d.choice(NUMBERS), draft=d.draft())


class ImportMany(Many):
    """It replaces the bulk configs. Removing them again keeps the later steps quick."""
    weight = 1.5

    @staticmethod
    def pick(d: Draw, api: str) -> dict[str, Any]:
        if len(crowded(d.m.values)) > d.choice((0, 1, 1)):
            env, d.area = d.one(crowded(d.m.values))
            return dict(pick_many(d), env=env, count=d.choice((0, 3)))
        return pick_many(d)

    def expanded(self) -> Step:
        return self.as_step("Import", below=self.area + "/bulk/", entries=self.entries(),
                            replace=True)


class ApplyMany(Many):
    weight = 0.7

    @staticmethod
    def pick(d: Draw, api: str) -> dict[str, Any]:
        return dict(pick_many(d), draft=d.draft(0.6))

    def expanded(self) -> Step:
        changes = {f"{self.area}/bulk/{name}": value for name, value in self.entries().items()}
        return self.as_step("Apply", changes=changes)


class PromoteMany(Promote):
    weight = 5

    @staticmethod
    def pick(d: Draw, api: str) -> dict[str, Any]:
        source, d.area = d.one(crowded(d.m.values))
        return dict(name=d.area + d.choice(("/", "/bulk/")), source=source, target=d.env(),
                    prune=d.chance(0.4), draft=d.draft())


class RollbackMany(Rollback):
    """Goes back to before the bulk configs came or went."""
    weight = 5

    @staticmethod
    def pick(d: Draw, api: str) -> dict[str, Any]:
        now = set(crowded(d.m.values))
        ago, (env, d.area) = d.one([
            (ago, place) for ago, old in enumerate(reversed(d.m.past[-8:]), 1)
            for place in now.symmetric_difference(crowded(old.values))])
        return dict(name=d.area + "/", env=env, changes_ago=ago, draft=d.draft())
