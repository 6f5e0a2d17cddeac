"""Operations on a flag in all environments."""
from model.rules import change
from model.state import is_flag
from model.step import Step


class FlagDeleteEverywhere(Step):
    """Only root may read all environments. Reviews and rollouts hold for it too."""
    name: str
    weight, previews = 0.5, True

    @staticmethod
    def pick(d, api):
        return dict(who="root", name=d.stored(is_flag)[1])

    def model(self, m):
        writes = {(env, name): None for env, name in m.values if name == self.name}
        m.refuse(self.who != "root", "permission")
        m.refuse(not writes, "no such flag")
        change(m, self.who, writes)

    def cli(self, c):
        return c.cli("flag", "delete", self.name, all_environments=True)
