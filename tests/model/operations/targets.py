"""A project's targets of notifications."""
from typing import Any

from model.state import PROJECTS, State
from model.step import Step
from model.world import Caller, Reply, World, expect_equal


class AddTarget(Step):
    """Its author tests and removes it at once, so the model need not keep it."""
    project: str
    permitted: bool = True
    weight = 0.5

    def has_dry_run(self) -> bool:
        return self.api == "cli"    # The route has no parameter dry_run.

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return dict(project=d.project(), permitted=d.chance(0.8))

    def model(self, m: State) -> None:
        m.refuse(not m.roles(self.who) & {"root", "owner@" + self.project}, "permission")
        m.refuse(not self.permitted, "host")

    def url(self, c: Caller) -> str:
        url = c.world.hook.url
        return url if self.permitted else url.replace("127.0.0.1", "localhost")

    def rest(self, c: Caller) -> Reply:
        return c.rest("POST", "notifications", dict(url=self.url(c)), project=self.project)

    def cli(self, c: Caller) -> Reply:
        return c.cli("project", "notify", "add", self.project, self.url(c))

    def accepted(self, world: World, reply: Reply) -> None:
        author = world.rest.using(token=world.tokens[self.who])
        listed = {p: [t["name"] for t in world.root.get("notifications?project=" + p)["targets"]]
                  for p in PROJECTS}
        expect_equal("the targets", listed,
                     {p: ["webhook"] * (p == self.project) for p in PROJECTS})
        world.hook.posts.clear()
        author.post("notifications/webhook:test?project=" + self.project)
        expect_equal("the projects that a test names",
                     [e["project"] for e in world.hook.events() if e["action"] == "test"],
                     [self.project])
        author.delete("notifications/webhook?project=" + self.project)
