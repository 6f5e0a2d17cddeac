"""The public mark of a flag, and what a public key sees."""
from typing import Any

from model.operations.configs import as_draft
from model.operations.flags import current
from model.promises import flags_of, promise
from model.rules import change
from model.state import Flag, State, is_flag
from model.step import Step
from model.world import Caller, Reply, World, expect_equal


class MarkPublic(Step):
    name: str
    env: str
    public: bool
    draft: str | None = None
    note: str = ""
    weight, previews = 2, True

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return dict(name=d.stored(is_flag)[1], env=d.env(), public=d.chance(0.8), draft=d.draft(),
                    note=d.note())

    def model(self, m: State) -> None:
        flag: Flag = current(m, self.who, self.env, self.name) or Flag()
        flag = flag._replace(public=self.public, note=self.note)
        change(m, self.who, {(self.env, self.name): flag}, self.draft)

    def rest(self, c: Caller) -> Reply:
        update = dict(op="update", kind="flag", key=self.name, public=self.public,
                      description=self.note)
        return c.rest("POST", "txn", dict(changes=[update]), environment=self.env, **as_draft(self))

    def cli(self, c: Caller) -> Reply:
        return c.cli("flag", "set", self.name, environment=self.env, public=self.public,
                     no_public=not self.public, description=self.note, draft=bool(self.draft))


@promise(lambda m: flags_of(m, "shop"), keys=["flag/"])
def a_public_key_sees_only_public_flags(world: World, step: Any) -> None:
    for env, key in world.public_keys.items():
        found = world.rest.post("/ofrep/v1/evaluate/flags", dict(context=dict(targetingKey="ann")),
                                token=key)["flags"]
        flags = {name: world.m.effective(env, name) for name in world.m.names(env)
                 if name.startswith("shop.") and is_flag(name)}
        expect_equal("the flags of a public key", {x["key"]: x.get("value") for x in found},
                     {name: flag.serves("ann") for name, flag in flags.items() if flag.public})
