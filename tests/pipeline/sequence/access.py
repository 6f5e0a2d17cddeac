"""Users and roles: changed over REST or etcd's API, and enforced by every protocol."""
from lib.http_client import b64

from .client import basic, quote
from .run import Family, same, step, view

USERS = ("ann", "é \"%?#&+", "u" * 1024)
ROLES = ("dev", "é \"%?#&+", "r" * 1024)
ROOT_PASSWORD = "sequence"

# What a role can be allowed to read, and requests that need exactly that permission.
PROBES = {
    "confman/config/": [("rest", "GET", "/v1/config/shop/a?own=true", None),
                        ("rest", "POST", "/v3/kv/range", {"key": b64("confman/config/prod/a")})],
    "confman/secret/": [("rest", "GET", "/v1/secrets/db", None)],
    "confman/kv": [("consul", "GET", "/v1/kv/app/a", None)],
    "plain/": [("rest", "GET", "/v1/keys/plain/a", None),
               ("rest", "POST", "/v3/kv/range", {"key": b64("plain/a")})],
}


class Access(Family):
    def __init__(self, run):
        super().__init__(run)
        self.roles = {}         # name: readable prefixes
        self.users = {}         # name: roles
        self.passwords = {}
        self.tokens = {}

    def subjects(self):
        return [(user,) for user in USERS]

    def auth(self, path, **body):
        return self.client.rest("POST", "/v3/auth/" + path, body)

    def started(self):
        if not self.client.token:
            self.auth("user/add", name="root", password=ROOT_PASSWORD)
            self.auth("role/add", name="root")
            self.auth("user/grant", user="root", role="root")
            self.client.rest("PUT", "/v1/roles/dns", {
                "grants": [dict(services="default", prefix="", verbs=["read"])]})
            self.client.rest("PUT", "/v1/users/dns", {"roles": ["dns"]})
            self.auth("enable")
        self.client.token = None
        self.tokens.clear()
        self.log_root_in()

    @step(1)
    def log_root_in(self):
        """A user's Vault token is valid for every protocol."""
        self.client.token = self.client.receive(self.client.send(
            "vault", "POST", "/v1/auth/userpass/login/root",
            {"password": ROOT_PASSWORD})).json["auth"]["client_token"]

    @step(4)
    def set_role(self):
        role = self.pick(ROLES)
        prefixes = self.random.sample(list(PROBES), self.random.randint(0, 3))
        self.client.rest("PUT", "/v1/roles/" + quote(role), {
            "permissions": [dict(right="read", prefix=prefix) for prefix in prefixes]})
        self.roles[role] = prefixes
        self.look()

    @step(1)
    def delete_role(self):
        if self.roles:
            role = self.pick(list(self.roles))
            if self.chance(0.5):
                self.auth("role/delete", role=role)
            else:
                self.client.rest("DELETE", "/v1/roles/" + quote(role))
            del self.roles[role]
            self.users = {u: [r for r in roles if r != role] for u, roles in self.users.items()}
            self.look()

    @step(4)
    def set_user(self):
        user = self.pick(USERS)
        if user not in self.users:
            self.passwords[user] = f"pw{self.run.fresh()}"
            self.auth("user/add", name=user, password=self.passwords[user])
        self.users[user] = [role for role in self.roles if self.chance(0.6)]
        self.client.rest("PUT", "/v1/users/" + quote(user), {"roles": self.users[user]})
        self.check(user)

    @step(2)
    def end_login(self):
        """Deleting a user, changing the password and logging out each revoke the token."""
        if not self.users:
            return
        user, how = self.pick(list(self.users)), self.pick(("delete", "password", "logout"))
        bearer = {"Authorization": "Bearer " + self.token_of(user)}
        if how == "delete":
            self.auth("user/delete", name=user)
            del self.users[user]
        elif how == "password":
            self.passwords[user] = f"pw{self.run.fresh()}".ljust(72, "x")
            self.auth("user/changepw", name=user, password=self.passwords[user])
        else:
            self.client.rest("POST", "/v1/logout", {}, headers=bearer)
        del self.tokens[user]
        self.client.rest("GET", "/v1/me", headers=bearer, expect=(401,))
        self.client.consul("GET", "kv/app/a", headers=bearer, expect=(403,))
        self.check(user)

    def token_of(self, user):
        if user not in self.tokens:
            self.tokens[user] = self.auth("authenticate", name=user,
                                          password=self.passwords[user]).json["token"]
        return self.tokens[user]

    @view
    def listed(self, user):
        answer = self.client.rest("GET", "/v1/users/" + quote(user),
                                  expect=(200,) if user in self.users else (404,))
        if user in self.users:
            same(sorted(answer.json["roles"]), sorted(self.users[user]))

    @view
    def enforced(self, user):
        if user not in self.users:
            return
        for prefix, probes in PROBES.items():
            api, method, path, body = self.pick(probes)
            login = (basic(user, self.passwords[user]) if api == "rest" and self.chance(0.2)
                     else "Bearer " + self.token_of(user))
            allowed = any(prefix in self.roles[role] for role in self.users[user])
            exchange = self.client.send(api, method, path, body, {"Authorization": login})
            self.client.receive(exchange, (200, 404) if allowed else (403,))
