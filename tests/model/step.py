"""The table of operations, and the scripts that are made of their steps."""
import ast
import dataclasses
from typing import ClassVar

from model.world import Caller

OPERATIONS: dict[str, type["Step"]] = {}
APIS = ("rest", "cli", "etcd", "vault")


@dataclasses.dataclass(repr=False)
class Step:
    """One request or command. model_test.py says how to add an operation."""
    who: str
    api: str
    weight = 1.0        # how often it is drawn
    sequels: ClassVar[tuple[str, ...]] = ()     # operations that are likely to follow its success
    previews = False    # whether REST and the command line can try it as a dry run

    def __init_subclass__(cls):
        dataclasses.dataclass(cls, repr=False)
        if hasattr(cls, "pick"):
            OPERATIONS[cls.__name__] = cls

    def __repr__(self):
        words = [repr(self.who), repr(self.api)]
        words += [f"{field.name}={getattr(self, field.name)!r}"
                  for field in dataclasses.fields(self)[2:]
                  if repr(getattr(self, field.name)) != repr(field.default)]
        return f"{type(self).__name__}({', '.join(words)})"

    @classmethod
    def apis(cls):
        return [api for api in APIS if hasattr(cls, api)]

    @staticmethod
    def is_urgent(m):
        """Whether to draw it more often, because it could interfere with something under way."""
        return False

    def has_dry_run(self):
        """That of a proposal is stricter than the proposal: it tries the publication."""
        return self.previews and self.api in ("rest", "cli") and not getattr(self, "draft", None)

    def predict(self, before, tolerated=None):
        """Returns the state if the step is accepted, with the reasons to refuse it."""
        m = before.copy()
        m.tolerated = m.tolerated if tolerated is None else tolerated
        m.refuse(self.who not in m.users or m.users[self.who].disabled, "no such user")
        self.model(m)
        m.clock += 1
        return m

    def send(self, world, dry_run=False, fault=None):
        """Returns the Reply."""
        return getattr(self, self.api)(Caller(world, self.who, dry_run, fault))

    def needs_reply(self):
        return type(self).accepted is not Step.accepted

    def accepted(self, world, reply):
        """Does what the user does next, such as keeping a new key."""


def parse(script):
    """Reads steps as they are printed, one on each line."""
    def read(node):
        if not isinstance(node, ast.Call):
            return ast.literal_eval(node)
        return OPERATIONS[node.func.id](*map(read, node.args),
                                        **{word.arg: read(word.value) for word in node.keywords})
    return [read(line.value) for line in ast.parse(script).body]
