"""A project's metrics."""
from typing import Any

from model.state import PROJECTS, State
from model.step import Step
from model.world import Caller, Reply, World, expect_equal


class SetMetric(Step):
    """Its author removes it at once, so the model need not keep it."""
    project: str
    margin: float = 0.005
    weight = 0.5

    def has_dry_run(self) -> bool:
        return self.api == "cli"    # The route has no parameter for it.

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return dict(project=d.project(), margin=0.005 if d.chance(0.8) else 5)

    def model(self, m: State) -> None:
        m.refuse(not m.roles(self.who) & {"root", "owner@" + self.project}, "permission")
        m.refuse(self.margin >= 1, "margin")

    def rest(self, c: Caller) -> Reply:
        return c.rest("POST", f"projects/{self.project}/metrics",
                      dict(name="failed", kind="rate", margin=self.margin))

    def cli(self, c: Caller) -> Reply:
        return c.cli("project", "metric", "set", self.project, "failed", "--rate",
                     margin=f"{100 * self.margin}%")

    def accepted(self, world: World, reply: Reply) -> None:
        listed = {p: [m["name"] for m in world.reader(p).get(f"projects/{p}/metrics")[
            "metrics"]] for p in PROJECTS}
        expect_equal("the metrics", listed,
                     {p: ["errors"] + ["failed"] * (p == self.project) for p in PROJECTS})
        path = f"projects/{self.project}/metrics"
        for who in (who for who in sorted(world.m.users) if who in world.tokens):
            roles = world.m.roles(who)
            status = world.rest.ask("GET", path, token=world.tokens[who]).status
            if status != 401 and all(role == "root" or "@" in role for role in roles):
                expect_equal(f"whether {who} reads the metrics", status == 200,
                             any(r == "root" or r.endswith("@" + self.project) for r in roles))
        world.rest.using(token=world.tokens[self.who]).delete(path + "?metric=failed")
