"""A project's locks."""
from typing import Any

from model.state import PROJECTS, State
from model.step import Step
from model.world import Caller, Reply, World, expect_equal


class TakeLock(Step):
    """Root checks whom the lock excludes, and then releases it, so the model need not keep it."""
    project: str
    env: str
    weight = 0.5

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        return dict(project=d.project(), env=d.choice(("dev", "prod")))

    def model(self, m: State) -> None:
        kinds = ["app-" + self.env, "approver", "owner"]
        kinds += ["developer", "ci"] if self.env == "dev" else []
        allowed = {"root", *(f"{kind}@{self.project}" for kind in kinds)}
        m.refuse(not m.roles(self.who) & allowed, "may not write there")

    def rest(self, c: Caller) -> Reply:
        return c.rest("POST", "locks/job:acquire", dict(id="a" * 16, ttl_ms=600000),
                      project=self.project, environment=self.env)

    def accepted(self, world: World, reply: Reply) -> None:
        def ask(action: str, project: str, env: str) -> Any:
            return world.root.post(f"locks/job:{action}?project={project}&environment={env}",
                                   dict(id="b" * 16))
        places = [(project, env) for project in PROJECTS for env in ("dev", "prod")]
        expect_equal("where the lock is taken",
                     [place for place in places if not ask("acquire", *place)["held"]],
                     [(self.project, self.env)])
        token = world.root.delete(f"locks/job?project={self.project}&environment={self.env}")[
            "holder"]["token"]
        expect_equal("whether the token has risen", token > reply.json["token"], True)
        for place in places:
            ask("release", *place)
