"""Operations on users, members, keys, roles and policies."""
import re

from model.state import User
from model.step import Step
from model.world import expect_equal, user_name

PEOPLE = dict(vera="viewer@shop", dan="developer@shop", amy="approver@shop", olga="owner@shop",
              oscar="ops", rita="oncall")
KEYS = {"shop--ci": "ci@shop", "shop--job": "app-dev@shop"}
RANKS = (None, "viewer", "auditor", "developer", "approver", "owner")
OWN_ROLES = ("ops", "oncall")


def needs_owner(m, who):
    m.refuse(not m.roles(who) & {"root", "owner@shop"}, "permission")


def owners(m):
    return [who for who, user in m.users.items() if "owner@shop" in user.roles]


def pick_involved(d):
    """Prefers somebody on whom a draft or rollout relies."""
    drafts = [draft for draft in d.m.drafts.values() if draft.state in ("open", "scheduled")]
    approvers = {who for draft in drafts[-1:] for who, _ in draft.approvals} & PEOPLE.keys()
    involved = {who for draft in drafts for who in (draft.author, *dict(draft.approvals))}
    involved = approvers if approvers and d.chance(0.8) else involved & PEOPLE.keys()
    return d.one(involved if involved and d.chance(0.85) else PEOPLE)


def has_approvals(m):
    return any(draft.approvals for draft in m.awaiting_review().values())


class Member(Step):
    """Gives a user a role in shop, or without `role` removes the member."""
    user: str
    role: str | None = None
    weight, sequels = 2, ("Publish", "Member", "Set")

    @staticmethod
    def pick(d, api):
        d.area, user = "shop", pick_involved(d)
        usual = PEOPLE[user].split("@")[0] if "@" in PEOPLE[user] else None
        lacks_it = usual and PEOPLE[user] not in d.m.roles(user)
        return dict(user=user, role=usual if lacks_it else d.choice(
            (None, None, "viewer", "auditor", "developer", "approver", "owner")))

    def model(self, m):
        needs_owner(m, self.who)
        if self.user not in m.users:
            m.refuse(True, "no such user")
            return
        user, before = m.users[self.user], owners(m)
        roles = {role for role in user.roles if not role.endswith("@shop")}
        m.refuse(not self.role and roles == user.roles, "no member")
        m.users[self.user] = user._replace(
            roles=frozenset(roles | ({self.role + "@shop"} if self.role else set())))
        m.refuse(before and not owners(m), "last owner")
        loses = any(f"{role}@shop" in user.roles for role in RANKS[RANKS.index(self.role) + 1:])
        self.seen = {key[6:] for key in KEYS if loses and key in m.users and
                     self.user in m.users[key].holders}

    def rest(self, c):
        if self.role:
            return c.rest("POST", "projects/shop/members", dict(user=self.user, role=self.role))
        return c.rest("DELETE", "projects/shop/members", user=self.user)

    def cli(self, c):
        return c.cli("project", "member", "add" if self.role else "remove", "shop", self.user,
                     **{"as": self.role})

    def accepted(self, world, reply):
        named = ({key["name"] for key in reply.json["seen_keys"]} if self.api == "rest" else
                 set(re.findall(r"has (?:seen|bound) the key ([\w-]+)", reply.text)))
        expect_equal("the keys that a leaver has seen", named & {key[6:] for key in KEYS},
                     self.seen)


class EndUser(Step):
    """Deletes or disables a person, or deletes the user of a key."""
    user: str
    disable: bool = False
    sequels = ("RestoreUser", "RestoreUser", "RestoreUser", "Publish")
    is_urgent = staticmethod(has_approvals)

    @staticmethod
    def pick(d, api):
        if d.chance(0.2):
            return dict(who="root", user=d.one(KEYS))
        return dict(who="root" if d.chance(0.9) else d.who(), user=pick_involved(d),
                    disable=d.chance(0.4))

    def model(self, m):
        m.refuse(self.who != "root", "permission")
        if self.user not in m.users:
            m.refuse(True, "no such user")
        elif self.disable:
            m.users[self.user] = m.users[self.user]._replace(disabled=True, life=m.clock + 1)
        else:
            m.refuse(owners(m) == [self.user], "last owner")
            del m.users[self.user]

    def rest(self, c):
        if self.disable:
            return c.rest("POST", "users/" + self.user, dict(disabled=True), action="update")
        return c.rest("DELETE", "users/" + user_name(self.user))

    def cli(self, c):
        return c.cli("user", "disable" if self.disable else "delete", user_name(self.user))

    def accepted(self, world, reply):
        world.revoke(self.user)


class RestoreUser(Step):
    """Enables a person again, or creates one of the same name, password and role."""
    user: str
    weight, sequels = 6, ("Publish",)

    @staticmethod
    def pick(d, api):
        return dict(who="root", user=d.one([who for who in PEOPLE if who not in d.m.users or
                                            d.m.users[who].disabled]))

    def model(self, m):
        user = m.users.get(self.user, User(frozenset([PEOPLE[self.user]]), m.clock + 1))
        m.users[self.user] = user._replace(disabled=False)

    def rest(self, c):
        if self.user in c.world.m.users:
            return c.rest("POST", "users/" + self.user, dict(disabled=False), action="update")
        c.rest("PUT", "users/" + self.user, dict(roles=[PEOPLE[self.user]], disabled=False))
        return c.rest("POST", "users/" + self.user, dict(password="pw"), action="password")

    def accepted(self, world, reply):
        world.log_in(self.user)


class Key(Step):
    """Adds, rotates or removes a key of shop."""
    verb: str
    key: str
    expires: bool = False
    weight = 2

    @staticmethod
    def pick(d, api):
        d.area, missing = "shop", KEYS.keys() - d.m.users.keys()
        verb = "add" if missing else d.choice(("rotate", "rotate", "remove"))
        verb = verb if d.chance(0.9) else d.choice(("add", "rotate", "remove"))
        return dict(verb=verb, key=d.one(missing or KEYS)[6:],
                    expires=verb != "remove" and d.chance(0.4))

    def model(self, m):
        needs_owner(m, self.who)
        name = "shop--" + self.key
        old = m.users.pop(name, None)
        m.refuse((old is None) != (self.verb == "add"), "the key exists" if old else "no such key")
        m.refuse(self.verb == "rotate" and old and old.bound, "no secret")
        if self.verb != "remove":
            m.users[name] = User(frozenset([KEYS[name]]), old.life if old else m.clock + 1,
                                 holders=frozenset([self.who]),
                                 expires=self.expires or bool(old and old.expires))

    def rest(self, c):
        path, body = "projects/shop/keys", dict(ttl_s=86400) if self.expires else {}
        if self.verb == "add":
            kind = dict(role="ci") if self.key == "ci" else dict(environment="dev")
            return c.rest("POST", path, dict(body, name=self.key, **kind))
        if self.verb == "rotate":
            return c.rest("POST", path, dict(body, grace_s=0), action="rotate", key=self.key)
        return c.rest("DELETE", path, key=self.key)

    def cli(self, c):
        words = dict(add=("--name", self.key, *(["--ci"] if self.key == "ci" else ["-e", "dev"])),
                     rotate=(self.key, "--grace", "0s"), remove=(self.key,))[self.verb]
        return c.cli("project", "key", self.verb, "shop", *words, ttl=self.expires and "1d")

    def accepted(self, world, reply):
        world.revoke("shop--" + self.key)
        if self.verb != "remove":
            world.keep_token("shop--" + self.key, re.search(r"cmk_[\w-]+", reply.text)[0])


class OnGrant(Step):
    """A grant on misc: on its configs and flags in an environment, or on its secrets."""
    role: str
    place: str

    def grant(self, prefix, level):
        if self.place == "secret":
            return dict(namespace="secret", prefix=prefix, verbs=[level.replace("read", "reveal")])
        return dict(environment=self.place, prefix=prefix, verbs=[level])

    def ask_cli(self, c, verb, prefix, level):
        grant = self.grant(prefix, level)
        return c.cli("role", verb, self.role, grant.pop("prefix"), verbs=grant.pop("verbs")[0],
                     **grant)


class Grant(OnGrant):
    level: str
    weight = 2

    @staticmethod
    def pick(d, api):
        role, place = d.one([(role, place) for role in OWN_ROLES
                             for place in (*d.m.parents, "secret")
                             if d.m.grants.get((role, place)) != "write"])
        return dict(who="root" if d.chance(0.9) else d.who(), role=role, place=place,
                    level=d.choice(("read", "write", "write")))

    def model(self, m):
        m.refuse(self.who != "root", "permission")
        key = self.role, self.place
        m.grants[key] = max(self.level, m.grants.get(key, ""))

    def rest(self, c):
        return c.rest("POST", "roles/" + self.role, self.grant("misc", self.level), action="grant")

    def cli(self, c):
        return self.ask_cli(c, "grant", "misc", self.level)


class Revoke(OnGrant):
    """With `edit`, it reads the role, removes the grant, and writes the role back."""
    prefix: str = "misc"
    edit: bool = False

    @staticmethod
    def pick(d, api):
        role, place = d.one([key for key in d.m.grants if key[0] in OWN_ROLES])
        how = d.choice(({}, {}, dict(prefix="mis"), dict(edit=api == "rest")))
        return dict(how, who="root", role=role, place=place)

    def model(self, m):
        level = m.grants.pop((self.role, self.place), None)
        m.refuse(self.prefix != "misc" or not level and not self.edit, "no such grant")

    def rest(self, c):
        path = "roles/" + self.role
        if not self.edit:
            return c.rest("POST", path, self.grant(self.prefix, "read"), action="revoke")
        role = c.rest("GET", path).json
        role["grants"] = [grant for grant in role["grants"]
                          if self.place not in (grant.get("environment"), grant.get("namespace"))]
        return c.rest("PUT", path, role)

    def cli(self, c):
        return self.ask_cli(c, "revoke", self.prefix, "read")


class Deny(Step):
    """Writes the Vault policy of a role's name. Without `secret`, it denies nothing."""
    role: str
    secret: str | None = None

    @staticmethod
    def pick(d, api):
        role, secret = d.choice((("ops", "secret/misc/db"), ("developer@shop", "shop/dev/db"),
                                 ("approver@shop", "shop/prod/db")))
        return dict(who="root", role=role, secret=None if d.m.denies.get(role) else secret)

    def model(self, m):
        m.denies[self.role] = self.secret

    def vault(self, c):
        rule = 'path "%s/data/%s" { capabilities = ["deny"] }'
        policy = rule % tuple(self.secret.split("/", 1)) if self.secret else "# nothing"
        return c.vault("PUT", "sys/policies/acl/" + self.role, dict(policy=policy))
