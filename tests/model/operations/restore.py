"""Rollbacks of a whole project and of a secret, and secrets in a transaction."""
from model.operations.configs import as_draft
from model.operations.secrets import OnSecret
from model.rules import change, differing, switches_on, written
from model.state import PROJECT_ENVIRONMENTS, PROJECTS, Skip, area_of, is_flag
from model.step import Step


class ProjectRollback(Step):
    """Restores a project, or one of its environments, as it was some changes ago. 0 stands for
    the first revision, which is older than the project."""
    project: str
    changes_ago: int
    env: str | None = None
    draft: str | None = None
    weight, previews = 2, True

    @staticmethod
    def pick(d, api):
        if d.area not in PROJECTS:
            raise Skip
        return dict(project=d.area, changes_ago=d.choice((1, 1, 2, 2, 5, 0)), draft=d.draft(),
                    env=d.choice((None, None, "dev", "prod")))

    def model(self, m):
        if not self.changes_ago:
            m.refuse(True, "the project did not exist yet")
            return
        if self.changes_ago > len(m.past) - (0 if self.env else m.schemas_since):
            raise Skip      # The model keeps no history of schemas.
        if any(m.parents.get(env) != "default" for env in ("dev", "prod")):
            raise Skip      # The project then reaches other environments.
        old, covered = m.past[-self.changes_ago], [self.env] if self.env else PROJECT_ENVIRONMENTS
        m.refuse(not all(m.may(self.who, "read", env, self.project + "/") for env in covered),
                 "permission")
        writes = {(env, name): old.get((env, name)) for env, name in (*old, *m.values)
                  if env in covered and area_of(name) == self.project}
        for key, value in list(writes.items()):
            now = m.values.get(key)
            if is_flag(key[1]) and m.history[key][-1] is value:
                del writes[key]
            elif is_flag(key[1]) and now and not value and (
                    now.off or switches_on(m, written(m, {key: None}))):
                del writes[key]     # The flag is not deleted, so that it stays off.
        change(m, self.who, differing(m, self.who, writes), self.draft)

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
        if not versions[self.version - 1]:
            raise Skip      # The model does not tell a deleted version from a destroyed one.
        if versions[self.version - 1] != versions[-1]:
            self.store(m, (*versions, versions[self.version - 1]))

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
        if d.area not in PROJECTS:
            raise Skip
        return dict(secret=f"{d.area}/dev/db", key=f"{d.area}/url", value=f"both{d.number}",
                    field=d.choice(("password", "user")))

    @property
    def reference(self):
        return "${secret:%s/@env/db#%s}" % (self.namespace, self.field)

    def model(self, m):
        if m.rollout:
            raise Skip
        broken = m.unloadable()
        m.secrets[self.secret] = (*self.versions(m, "write"), {self.field: self.value})
        writes = {("dev", self.key): self.reference}
        m.refuse(written(m, writes).unloadable() - broken, "reference")
        m.doubt("${secret:" in repr({**m.values, **dict.fromkeys(writes)}), "a hidden reference")
        change(m, self.who, differing(m, self.who, writes))

    def rest(self, c):
        return c.rest("POST", "txn", [
            dict(kind="secret", namespace=self.namespace, path=self.path,
                 data={self.field: self.value}),
            dict(key=self.key, environment="dev", value=self.reference, type="string")])
