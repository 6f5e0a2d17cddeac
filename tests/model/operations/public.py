"""The public mark of a flag, and what a public key sees."""
from typing import Any

from model.operations.configs import as_draft
from model.operations.flags import current
from model.promises import promise, stored
from model.rules import change
from model.state import Skip, State, is_flag
from model.step import Step
from model.world import Caller, Reply, World, expect_equal


class MarkPublic(Step):
    name: str
    env: str
    public: bool
    draft: str | None = None
    weight, previews = 2, True

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return dict(name=d.stored(is_flag)[1], env=d.env(), public=d.chance(0.8), draft=d.draft())

    def model(self, m: State) -> None:
        flag = current(m, self.who, self.env, self.name)
        if not flag or flag.public == self.public:
            raise Skip
        change(m, self.who, {(self.env, self.name): flag._replace(public=self.public)}, self.draft)

    def rest(self, c: Caller) -> Reply:
        update = dict(op="update", kind="flag", key=self.name, public=self.public)
        return c.rest("POST", "txn", dict(changes=[update]), environment=self.env, **as_draft(self))

    def cli(self, c: Caller) -> Reply:
        return c.cli("flag", "set", self.name, environment=self.env, public=self.public,
                     no_public=not self.public, draft=bool(self.draft))


@promise(stored("values", prefixes=["flag/"]))
def a_public_key_sees_only_public_flags(world: World, step: Any) -> None:
    for env, key in world.public_keys.items():
        found = world.rest.post("/ofrep/v1/evaluate/flags", dict(context=dict(targetingKey="ann")),
                                token=key)["flags"]
        flags = {name: world.m.effective(env, name) for name in world.m.names(env)
                 if name.startswith("shop.") and is_flag(name)}
        expect_equal("the flags of a public key", {x["key"]: x.get("value") for x in found},
                     {name: flag.serves("ann") for name, flag in flags.items() if flag.public})
