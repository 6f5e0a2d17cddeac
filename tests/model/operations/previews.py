"""Operations on the short-lived and personal environments of shop, and on their keys."""
import re

from model.state import Preview, User
from model.step import Step

NAMES = ("pr-1", "pr-2")
PATH = "projects/shop/environments"


def holds(m, who, *kinds):
    return who == "root" or any(f"{kind}@shop" in m.roles(who) for kind in kinds)


def needs_developer(m, who):
    m.refuse(not holds(m, who, "developer", "approver", "owner", "ci"), "permission")


def needs_user_or_approver(m, who, preview):
    m.refuse(not preview, "no such environment")
    m.refuse(preview and preview.personal and preview.creator != who and
             not holds(m, who, "approver", "owner"), "another's personal environment")


class PreviewAdd(Step):
    """Adds or renews a short-lived environment, or without a name a personal one."""
    name: str | None
    parent: str

    @staticmethod
    def pick(d, api):
        d.area = "shop"
        return dict(name=d.choice((*NAMES, None)),
                    parent=d.choice(("dev", "dev", "dev", "prod", "default", "qa")))

    def model(self, m):
        name = self.name or self.who
        m.refuse(not self.name and "--" in name, "a key is no person")
        needs_developer(m, self.who)
        m.refuse(self.parent != "dev", "a reviewed or foreign parent")
        m.previews.setdefault(name, Preview(self.who, not self.name))

    def rest(self, c):
        kind = dict(name=self.name, ttl_s=86400) if self.name else dict(personal=True)
        return c.rest("POST", PATH, dict(kind, parent=self.parent))

    def cli(self, c):
        kind = (self.name, "--ttl", "1d") if self.name else ("--personal",)
        return c.cli("environment", "add", *kind, parent=self.parent, project="shop")


class OnPreview(Step):
    name: str

    @property
    def key(self):
        return "shop--" + self.name

    @staticmethod
    def draw(d):
        d.area = "shop"
        return dict(name=d.one(d.m.previews))


class PreviewKey(OnPreview):
    @staticmethod
    def pick(d, api):
        return OnPreview.draw(d)

    def model(self, m):
        m.refuse(self.key in m.users, "the key exists")
        needs_developer(m, self.who)
        needs_user_or_approver(m, self.who, m.previews.get(self.name))
        m.users[self.key] = User(frozenset([f"app-shop.{self.name}@shop"]), m.clock + 1,
                                 holders=frozenset([self.who]))

    def rest(self, c):
        return c.rest("POST", "projects/shop/keys", dict(environment=self.name))

    def cli(self, c):
        return c.cli("project", "key", "add", "shop", environment=self.name)

    def accepted(self, world, reply):
        world.keep_token(self.key, re.search(r"cmk_[\w-]+", reply.text)[0])


class PreviewRemove(OnPreview):
    weight = 1

    @staticmethod
    def pick(d, api):
        return OnPreview.draw(d)

    def model(self, m):
        needs_developer(m, self.who)
        needs_user_or_approver(m, self.who, m.previews.pop(self.name, None))
        m.users.pop(self.key, None)

    def rest(self, c):
        return c.rest("DELETE", PATH, name=self.name)

    def cli(self, c):
        return c.cli("environment", "remove", self.name, project="shop")

    def accepted(self, world, reply):
        if self.key in world.tokens:
            world.revoke(self.key)
