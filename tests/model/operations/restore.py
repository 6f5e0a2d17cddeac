"""Rollbacks of a whole project and of a secret, and secrets in a transaction."""
from model.operations.configs import as_draft, restore
from model.operations.secrets import OnSecret
from model.rules import change, check_loads, check_schema_permission, differing, written
from model.state import PROJECT_ENVIRONMENTS, area_of, existing
from model.step import Step


class ProjectRollback(Step):
    """Restores a project, or one of its environments, as it was some changes ago. 0 stands for
    the first revision, which is older than the project. Root deletes a draft that has schemas at
    once, so the model need not keep it."""
    project: str
    changes_ago: int
    env: str | None = None
    draft: str | None = None
    weight, previews = 2, True

    @staticmethod
    def pick(d, api):
        return dict(project=d.project(), changes_ago=d.choice((1, 1, 2, 2, 5, 0)), draft=d.draft(),
                    env=d.choice((None, None, "dev", "prod")))

    def model(self, m):
        if not self.changes_ago:
            m.refuse(True, "the project did not exist yet")
            return
        old = existing(m.past, -self.changes_ago)
        covered = [self.env] if self.env else PROJECT_ENVIRONMENTS
        m.refuse(not all(m.may(self.who, "read", env, self.project + "/") for env in covered),
                 "permission")
        before, schemas = m.copy(), self.restored_schemas(m)
        for name, schema in schemas.items():
            m.schemas[name] = schema
            if not schema:
                del m.schemas[name]
            if not self.draft:
                check_schema_permission(m, self.who, name)

        def is_covered(key):
            return key[0] in covered and area_of(key[1]) == self.project
        restore(m, self, {key: old.values.get(key)
                          for key in filter(is_covered, (*old.values, *m.values))}, is_covered)
        if self.draft and schemas:
            m.refuse(not m.may(self.who, "propose", "default", self.project + "/"), "permission")
            m.schemas, m.drafts = before.schemas, before.drafts
        elif len(m.past) > len(before.past):
            m.past = (*m.past[:-1], m.past[-1]._replace(schemas=before.schemas))

    def restored_schemas(self, m):
        old = m.past[-self.changes_ago].schemas
        return {name: old.get(name) for name in sorted({*old, *m.schemas}) if not self.env and
                area_of(name) == self.project and old.get(name) != m.schemas.get(name)}

    def accepted(self, world, reply):
        if self.draft and self.restored_schemas(world.m):
            world.root.delete(f"drafts/{world.new_draft(self.project, reply)}")

    def revision(self, c):
        return c.world.revisions[-self.changes_ago] if self.changes_ago else 1

    def rest(self, c):
        body = dict(project=self.project, revision=self.revision(c))
        return c.rest("POST", "rollback", body, environment=self.env, **as_draft(self))

    def cli(self, c):
        return c.cli("project", "rollback", self.project, self.revision(c),
                     environment=self.env, draft=bool(self.draft))


class SecretRollback(OnSecret):
    version: int

    @staticmethod
    def pick(d, api):
        secret = d.secret()
        return dict(secret=secret,
                    version=max(len(d.m.secrets.get(secret, ())) - d.choice((-1, 0, 1, 1, 2)), 1))

    def model(self, m):
        versions = self.versions(m, "write")
        m.refuse(self.version > len(versions), "no such version")
        if m.refusals:
            return
        fields = versions[self.version - 1] or m.deleted.get((self.secret, self.version))
        m.refuse(not fields, "destroyed")
        if fields and fields != versions[-1]:
            self.store(m, (*versions, fields))

    def rest(self, c):
        return self.ask_rest(c, "POST", action="rollback", to=self.version)

    def cli(self, c):
        return self.ask_cli(c, "rollback", self.version)


class SecretWithConfig(OnSecret):
    """Replaces a secret's fields, and makes a config refer to the new one, in one transaction."""
    key: str
    field: str
    value: str
    previews = True

    @staticmethod
    def pick(d, api):
        d.project()
        return dict(secret=f"{d.area}/dev/db", key=f"{d.area}/url", value=f"both{d.number}",
                    field=d.choice(("password", "user")))

    @property
    def reference(self):
        return "${secret:%s/@env/db#%s}" % (self.namespace, self.field)

    def model(self, m):
        before = m.copy()
        m.secrets[self.secret] = (*self.versions(m, "write"), {self.field: self.value})
        writes = {("dev", self.key): self.reference}
        check_loads(m, before, written(m, writes))
        change(m, self.who, differing(m, self.who, writes))

    def rest(self, c):
        return c.rest("POST", "txn", [
            dict(kind="secret", namespace=self.namespace, path=self.path,
                 data={self.field: self.value}),
            dict(key=self.key, environment="dev", value=self.reference, type="string")])
