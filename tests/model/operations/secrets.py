"""Operations on secrets, which are named NAMESPACE/PATH."""
from model.rules import check_loads
from model.step import Step
from model.world import expect_equal


class OnSecret(Step):
    secret: str

    @staticmethod
    def is_urgent(m):
        return "${secret:" in repr(m.rollout)

    @property
    def namespace(self):
        return self.secret.split("/", 1)[0]

    @property
    def path(self):
        return self.secret.split("/", 1)[1]

    def versions(self, m, verb, in_data=True):
        m.refuse(not any(m.allows(role, verb, "secret", self.secret) for role in m.roles(self.who)),
                 "permission")
        # The policies deny data/, and Vault's API has other paths for some operations.
        m.refuse(m.is_denied(self.who, self.secret) and (self.api != "vault" or in_data), "deny")
        return m.secrets.get(self.secret, ())

    def store(self, m, versions):
        before = m.copy()
        m.secrets[self.secret] = versions
        check_loads(m, before, m)

    def ask_rest(self, c, method, body=None, **query):
        return c.rest(method, "secrets/" + self.path, body, namespace=self.namespace, **query)

    def ask_cli(self, c, verb, *words, **options):
        return c.cli("secret", verb, self.path, *words, namespace=self.namespace, **options)

    def ask_vault(self, c, method, kind, body=None):
        return c.vault(method, f"{self.namespace}/{kind}/{self.path}", body)


class SecretPut(OnSecret):
    """With `version`, it writes back what it has read at that version."""
    fields: dict
    version: int | None = None
    weight = 2

    @staticmethod
    def pick(d, api):
        secret, names = d.secret(), d.choice((["password", "user"], ["password"], ["user"]))
        newest = len(d.m.secrets.get(secret, ()))
        return dict(secret=secret, fields={name: f"{name}{d.number}" for name in names},
                    version=d.choice((None, None, newest, max(newest - 1, 1))))

    def model(self, m):
        versions = self.versions(m, "write")
        m.refuse(self.version not in (None, len(versions)), "outdated version")
        self.store(m, (*versions, self.fields))

    def rest(self, c):
        read = {} if self.version is None else dict(version=self.version)
        return self.ask_rest(c, "PUT", dict(read, data=self.fields))

    def cli(self, c):
        return self.ask_cli(c, "put", *map("=".join, self.fields.items()), version=self.version)

    def vault(self, c):
        read = {} if self.version is None else dict(options=dict(cas=self.version))
        return self.ask_vault(c, "POST", "data", dict(read, data=self.fields))


class SecretRotate(OnSecret):
    password: str
    weight = 1.5

    @staticmethod
    def pick(d, api):
        return dict(secret=d.secret(), password=f"password{d.number}")

    def model(self, m):
        versions = self.versions(m, "write")
        m.refuse(not versions or not versions[-1], "no such secret")
        if not m.refusals:
            self.store(m, (*versions, dict(versions[-1], password=self.password)))

    def rest(self, c):
        return self.ask_rest(c, "POST", dict(data=dict(password=self.password)), action="patch")

    def cli(self, c):
        return self.ask_cli(c, "patch", "password=" + self.password)

    def vault(self, c):
        return self.ask_vault(c, "PATCH", "data", dict(data=dict(password=self.password)))


class SecretDelete(OnSecret):
    """Deletes the newest version, or with `whole` all versions and the metadata."""
    whole: bool = False

    @staticmethod
    def pick(d, api):
        return dict(secret=d.secret(), whole=d.chance(0.3))

    def model(self, m):
        versions = self.versions(m, "write", in_data=not self.whole)
        is_there = versions and (self.whole or versions[-1])
        m.refuse(not is_there and self.api != "vault", "no such secret")    # Vault ignores it.
        if versions and versions[-1]:
            m.deleted[self.secret, len(versions)] = versions[-1]
            self.store(m, (*versions[:-1], None))
        if versions and self.whole:
            del m.secrets[self.secret]
            m.deleted = {key: fields for key, fields in m.deleted.items() if key[0] != self.secret}

    def rest(self, c):
        return self.ask_rest(c, "DELETE", all=self.whole)

    def cli(self, c):
        return self.ask_cli(c, "remove" if self.whole else "delete")

    def vault(self, c):
        return self.ask_vault(c, "DELETE", "metadata" if self.whole else "data")


class SecretDestroy(OnSecret):
    """Destroys a version, or names one that does not exist."""
    version: int
    weight = 0.5

    @staticmethod
    def pick(d, api):
        secret = d.secret()
        return dict(secret=secret,
                    version=max(len(d.m.secrets.get(secret, ())) + d.choice((0, 0, -1, 5)), 1))

    def model(self, m):
        versions = list(self.versions(m, "write", in_data=False))
        exists = 0 < self.version <= len(versions) and (
            m.deleted.pop((self.secret, self.version), None) or versions[self.version - 1])
        m.refuse(not exists and self.api != "vault", "no such version")     # Vault ignores it.
        if exists:
            versions[self.version - 1] = None
            self.store(m, tuple(versions))

    def rest(self, c):
        return self.ask_rest(c, "POST", action="destroy", versions=self.version)

    def cli(self, c):
        return self.ask_cli(c, "destroy", versions=self.version)

    def vault(self, c):
        return self.ask_vault(c, "POST", "destroy", dict(versions=[self.version]))


class Reveal(OnSecret):
    @staticmethod
    def pick(d, api):
        return dict(secret=d.secret())

    def model(self, m):
        versions = self.versions(m, "read")
        m.refuse(not versions or not versions[-1], "no such secret")

    def rest(self, c):
        return self.ask_rest(c, "GET")

    def cli(self, c):
        return self.ask_cli(c, "get", json=True)

    def vault(self, c):
        return self.ask_vault(c, "GET", "data")

    def accepted(self, world, reply):
        data = reply.json["data"]
        expect_equal("the secret", data["data"] if self.api == "vault" else data,
                     world.m.secrets[self.secret][-1])
