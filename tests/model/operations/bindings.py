"""Keys that are bound to the subject of an issuer's tokens."""
from typing import Any

from model.issuer import ISSUER, token_for
from model.operations.access import KEYS, needs_owner
from model.state import State, User
from model.step import Step
from model.world import Caller, Reply, World


class Bind(Step):
    """Adds a key of shop without a secret. Its user then sends the issuer's token."""
    key: str
    issuer: str = ISSUER
    weight = 6

    @staticmethod
    def pick(d: Any, api: str) -> dict[str, Any]:
        d.area = "shop"
        return dict(key=d.one(KEYS.keys() - d.m.users.keys())[6:],
                    issuer=ISSUER if d.chance(0.9) else "unknown")

    def model(self, m: State) -> None:
        needs_owner(m, self.who)
        name = "shop--" + self.key
        m.refuse(name in m.users, "the key exists")
        m.refuse(self.issuer != ISSUER, "no such issuer")
        m.users[name] = User(frozenset([KEYS[name]]), m.clock + 1, holders=frozenset([self.who]),
                             bound=True)

    def subject(self, world: World) -> str:
        """It differs each time, because the tokens of a removed key must stay refused."""
        return f"{self.key}-{len(world.revoked)}"

    def rest(self, c: Caller) -> Reply:
        kind = dict(role="ci") if self.key == "ci" else dict(environment="dev")
        return c.rest("POST", "projects/shop/keys",
                      dict(kind, name=self.key, issuer=self.issuer, subject=self.subject(c.world)))

    def cli(self, c: Caller) -> Reply:
        kind = ["--ci"] if self.key == "ci" else ["-e", "dev"]
        return c.cli("project", "key", "add", "shop", *kind,
                     name=self.key, issuer=self.issuer, subject=self.subject(c.world))

    def accepted(self, world: World, reply: Reply) -> None:
        world.keep_token("shop--" + self.key, token_for(self.subject(world)))
