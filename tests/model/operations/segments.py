"""Operations on segments."""
from model.rules import check_permission
from model.step import Step


class SegmentSet(Step):
    """Creates a segment, which the permissions and reviews of a flag with its name must cover. Root
    then tries a flag that uses it and deletes it, so that the model need not keep it."""
    name: str
    env: str
    weight, previews = 0.5, True

    @staticmethod
    def pick(d, api):
        return dict(name=d.flag(), env=d.env())

    def model(self, m):
        check_permission(m, self.who, "write", [(self.env, self.name)])
        heirs = [env for env in m.parents if self.env in m.chain(env)]
        m.refuse(any(m.approvals_for(env, self.name) for env in heirs), "review")
        m.refuse(any("max_value_bytes" in guard for env in heirs
                     for guard in m.guards_of(env, self.name)), "size")
        m.refuse(any(self.name.startswith(prefix) and m.usage(prefix) >= quota["max_keys"]
                     for prefix, quota in m.quotas.items() if quota.get("max_keys")), "quota")

    def rest(self, c):
        update = dict(op="update", kind="segment", key=self.name, users=["ann"])
        return c.rest("POST", "txn", dict(changes=[update]), environment=self.env)

    def cli(self, c):
        return c.cli("segment", "set", self.name, environment=self.env, users="ann")

    def accepted(self, world, reply):
        flag = dict(variants=dict(on=True, off=False), defaultVariant="off",
                    targeting={"if": [{"$ref": self.name}, "on", None]})
        values = [world.root.post(f"flags/{self.name}:explain?environment={self.env}",
                                  dict(definition=flag, context=dict(targetingKey=user)))["value"]
                  for user in ("ann", "bob")]
        assert values == [True, False], values
        world.root.post(f"txn?environment={self.env}&confirm=true",
                        [dict(op="delete", kind="segment", key=self.name)])
