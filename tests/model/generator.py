"""Draws the steps of a seed. Most random steps would fail for lack of a permission, so it asks the
model about several, and takes one that succeeds or that exactly one rule refuses."""
import collections
import random

from model.state import PROJECTS, REFUSED_SIZE, UNKNOWN, Skip, is_bulk, own_secret
from model.step import OPERATIONS

CANDIDATES = 12
ACCEPTED_SHARE = 0.5
URGENCY = 4
LARGE_SIZE = 140    # the most configs in a large change
USERS = {   # who works in each area; the others are outsiders there
    "shop": ("vera", "dan", "amy", "olga", "olga", "shop--ci", "shop--ci", "shop--job"),
    "shop-eu": ("eve", "dan"),
    "misc": ("oscar", "rita")}
EVERYBODY = sorted({who for users in USERS.values() for who in users})
NUMBERS = (2, 7, REFUSED_SIZE, 30, 90)
WORDS = ("calm", "fast", "a long value", "3O", "30", "true")
USUAL_VALUES = {"size": NUMBERS, "mode": WORDS, "url": None, "cache/on": (True, False),
                "cache/ttl": NUMBERS}


class Draw(random.Random):
    """The argument of each operation's pick(). `m` is the state, and `area` a project or misc."""

    def __init__(self, seed, only=(), large_size=LARGE_SIZE):
        super().__init__(seed)
        self.large_size = large_size
        self.m, self.area, self.number = None, "shop", 0
        self.seen = collections.Counter()
        # Each seed stresses other operations and areas, so that rare combinations meet.
        self.weights = {op: op.weight * self.choice((0.2, 1, 1, 4))
                        for name, op in sorted(OPERATIONS.items()) if name in only or not only}
        self.areas = ["shop"] * self.choice((2, 8)) + ["misc"] * self.choice((1, 5)) + ["shop-eu"]

    def chance(self, share):
        return self.random() < share

    def one(self, items):
        if not items:
            raise Skip
        return self.choice(sorted(items, key=repr))

    def who(self):
        return self.choice(EVERYBODY if self.chance(0.1) else USERS[self.area])

    def env(self):
        if self.chance(0.06):
            return self.choice((UNKNOWN, "qa"))
        return self.choice(("default", "dev", "prod", "dev" if self.area in PROJECTS else "qa"))

    def key(self):
        return f"{self.area}/{self.choice(('size', *USUAL_VALUES))}"

    def flag(self):
        return f"{self.area}.{self.choice(('cart', 'cart', 'sale'))}"

    def stored(self, wanted=lambda name: True):
        """Returns the (environment, name) of a config or flag of the area."""
        return self.one([key for key in self.m.values if wanted(key[1]) and
                         key[1].startswith((self.area + "/", self.area + ".")) and
                         not is_bulk(key[1])])

    def secret(self):
        return own_secret(self.area, self.choice(("dev", "prod")))

    def value(self, key):
        usual = NUMBERS if is_bulk(key) else USUAL_VALUES[key.split("/", 1)[1]]
        if self.chance(0.1):
            return self.choice((*NUMBERS, *WORDS, True))
        if usual and not (usual is WORDS and self.chance(0.2)):
            return self.choice(usual)
        secret = "secret:%s#%s" % (own_secret(self.area, self.choice(("@env", "@env", "dev"))),
                                   self.choice(("password", "user")))
        return "x${%s}" % self.choice((self.key(), self.key(), secret, secret, "shop-eu/size",
                                       self.choice(("dev:", "prod:")) + self.key()))

    def draft(self, share=0.35):
        """Returns the name of a new draft, or None for a direct change."""
        return f"d{self.number}" if self.chance(share) else None

    def draw(self, operation):
        """Returns a random step, and the state that it predicts."""
        self.area = self.choice(self.areas)
        api = self.choice(operation.apis())
        fields = operation.pick(self, api)
        step = operation(**{"who": self.who(), "api": api, **fields})
        return step, step.predict(self.m)

    def next_step(self, m):
        self.m, self.number = m, self.number + 1
        weights = [w * (URGENCY if op.is_urgent(m) else 1) for op, w in self.weights.items()]
        while True:
            operation, = self.choices(list(self.weights), weights)
            wants_success, found = self.chance(ACCEPTED_SHARE), {}
            for _ in range(CANDIDATES):
                try:
                    step, after = self.draw(operation)
                except Skip:
                    continue
                if wants_success and not after.refusals:
                    return step
                if len(after.refusals) == 1:
                    found.setdefault((operation.__name__, after.refusals[0]), step)
            if found and not wants_success:
                rarest = min(found, key=lambda kind: (self.seen[kind], "permission" in kind[1]))
                if self.chance(1 / (1 + self.seen[rarest])):
                    self.seen[rarest] += 1
                    return found[rarest]
