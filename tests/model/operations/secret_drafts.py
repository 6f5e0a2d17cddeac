"""A secret that is proposed in a draft."""
from model.operations.secrets import OnSecret
from model.state import area_of
from model.world import Violation, expect_equal


class SecretPropose(OnSecret):
    """Root then publishes the draft if `publishes` is set and it has enough reviewers, and
    deletes it."""
    fields: dict
    publishes: bool = False

    @staticmethod
    def pick(d, api):
        names = d.choice((["password", "user"], ["password"], ["user"]))
        return dict(secret=d.secret(), fields={name: f"{name}{d.number}" for name in names},
                    publishes=d.chance(0.7))

    def model(self, m):
        project = area_of(self.secret)
        is_member = m.roles(self.who) & {f"{role}@{project}" for role in (
            "developer", "approver", "owner", "ci")}
        m.refuse(not is_member and not m.may(self.who, "write", "secret", self.secret),
                 "permission")
        m.refuse(m.is_denied(self.who, self.secret), "deny")
        if m.refusals:
            return
        authors = {self.who, *m.users[self.who].holders}
        self.needed = 0 if "/prod/" not in self.secret else m.approvals if project == "shop" else 1
        self.reviewers = [who for who in sorted(m.users.keys() - authors)
                          if m.may(who, "write", "secret", self.secret)][:self.needed]
        trial = m.copy()
        self.store(trial, (*m.secrets.get(self.secret, ()), self.fields))
        m.adopt(trial)
        if self.publishes and len(self.reviewers) == self.needed:
            m.secrets = trial.secrets

    def rest(self, c):
        change = dict(kind="secret", namespace=self.namespace, path=self.path, data=self.fields)
        return c.rest("POST", "drafts", dict(changes=[change]))

    def cli(self, c):
        return self.ask_cli(c, "put", *map("=".join, self.fields.items()), draft=True, json=True)

    def accepted(self, world, reply):
        path = f"drafts/{reply.json['id']}"
        expect_equal("the proposed fields", reply.json["items"][0]["fields"], list(self.fields))
        expect_equal("the needed approvals", reply.json["approvals"]["needed"], self.needed)
        if any(value in reply.text for value in self.fields.values()):
            raise Violation("a draft shows no secret", reply.text)
        if self.publishes and len(self.reviewers) == self.needed:
            for who in self.reviewers:
                world.rest.post(path + ":approve", {}, token=world.tokens[who])
            world.root.post(path + ":publish", {})
        world.root.delete(path)
