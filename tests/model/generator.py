"""Draws the steps of a seed. Most random steps would fail for lack of a permission, so it asks the
model about several, and takes one that succeeds or that exactly one rule refuses."""
import collections
import random

from model.state import (PROJECTS, REFUSED_SIZE, UNKNOWN, Absent, Skip, Unwanted, existing,
                         is_bulk, own_secret, reference_to)
from model.step import OPERATIONS

CANDIDATES = 12
ACCEPTED_SHARE = 0.5
URGENCY = 4
SEQUEL_SHARE = 0.85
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

# Names that need quoting or escaping somewhere, begin like another, or are to be refused.
AWKWARD_NAMES = ("odd name", "odd-größe", "odd50%25", "odd?a=1&b", "odd+one", "odd:port",
                 "odd.v2", "odd/../up", "odd'\"\\", "odd" + "n" * 240, "odd ", "odd//twice",
                 "size2")
# Only a project's configs are known to be loaded together.
COLLIDING_NAMES = ("cache", "mode/x", "Size", "odd_one")
AWKWARD_FLAGS = ("cart.v2", "Cart", "cart-2_b")


class Draw(random.Random):
    """The argument of each operation's pick(). `m` is the state, and `area` a project or misc."""

    def __init__(self, seed, only=(), large_size=LARGE_SIZE, awkward=False):
        super().__init__(seed)
        self.large_size = large_size
        self.m, self.area, self.number = None, "shop", 0
        self.last = None
        self.seen = collections.Counter()
        # Each seed stresses other operations and areas, so that rare combinations meet.
        self.weights = {op: op.weight * self.choice((0.2, 1, 1, 4))
                        for name, op in sorted(OPERATIONS.items()) if name in only or not only}
        self.areas = ["shop"] * self.choice((2, 8)) + ["misc"] * self.choice((1, 5)) + ["shop-eu"]
        self.odd_names = self.sample(AWKWARD_NAMES + COLLIDING_NAMES, 5) if awkward else []
        self.odd_flags = [self.choice(AWKWARD_FLAGS)] if awkward else []

    def chance(self, share):
        return self.random() < share

    def one(self, items):
        ordered = sorted(items, key=repr)
        return existing(ordered, self.randrange(len(ordered) or 1))

    def project(self):
        self.area = self.area if self.area in PROJECTS else "shop"
        return self.area

    def note(self):
        return f"step {self.number}"

    def who(self):
        return self.choice(EVERYBODY if self.chance(0.1) else USERS[self.area])

    def env(self):
        if self.chance(0.06):
            return self.choice((UNKNOWN, "qa"))
        return self.choice(("default", "dev", "prod", "dev" if self.area in PROJECTS else "qa"))

    def key(self):
        odd = [name for name in self.odd_names
               if self.area in PROJECTS or name not in COLLIDING_NAMES]
        return f"{self.area}/{self.choice(('size', *USUAL_VALUES, *odd))}"

    def flag(self):
        return f"{self.area}.{self.choice(('cart', 'cart', 'sale', *self.odd_flags))}"

    def stored(self, wanted=lambda name: True):
        """Returns the (environment, name) of a config or flag of the area."""
        return self.one([key for key in self.m.values if wanted(key[1]) and
                         key[1].startswith((self.area + "/", self.area + ".")) and
                         not is_bulk(key[1])])

    def secret(self):
        return own_secret(self.area, self.choice(("dev", "prod")))

    def value(self, key):
        usual = USUAL_VALUES.get(key.split("/", 1)[1], NUMBERS)
        if self.chance(0.1):
            return self.choice((*NUMBERS, *WORDS, True))
        if usual and not (usual is WORDS and self.chance(0.2)):
            return self.choice(usual)
        secret = "${secret:%s#%s}" % (own_secret(self.area, self.choice(("@env", "@env", "dev"))),
                                      self.choice(("password", "user")))
        return "x" + self.choice((reference_to(self.key()), reference_to(self.key()), secret,
                                  secret, reference_to("shop-eu/size"),
                                  reference_to(self.key(), self.choice(("dev", "prod")))))

    def draft(self, share=0.35):
        """Returns the name of a new draft, or None for a direct change."""
        return f"d{self.number}" if self.chance(share) else None

    def draw(self, operation, api=None, tolerated=None):
        """Returns a random step, and the state that it predicts."""
        self.area = self.choice(self.areas)
        api = api or self.choice(operation.apis())
        fields = operation.pick(self, api)
        step = operation(**{"who": self.who(), "api": api, **fields})
        return step, step.predict(self.m, tolerated)

    def candidates(self, operation, tolerated, api=None):
        for _ in range(CANDIDATES // 2 if tolerated else CANDIDATES):
            try:
                yield self.draw(operation, api, tolerated)
            except (Skip, Absent, Unwanted):
                continue

    def operations(self, has_succeeded):
        """Yields the operations to try, each with whether its step is to succeed. A sequel gets
        both chances, because a fault may need a long chain of steps that are each rare."""
        sequels = self.last.sequels if has_succeeded else ()
        if has_succeeded and getattr(self.last, "draft", None) in self.m.awaiting_review():
            sequels = ("Approve",)
        if sequels and self.chance(SEQUEL_SHARE):
            operation = OPERATIONS[self.choice(sequels)]
            if operation in self.weights:
                succeeds = self.chance(SEQUEL_SHARE)
                yield from ((operation, succeeds), (operation, not succeeds))
        weights = [w * (URGENCY if op.is_urgent(self.m) else 1) for op, w in self.weights.items()]
        while True:
            yield self.choices(list(self.weights), weights)[0], self.chance(ACCEPTED_SHARE)

    def choose(self, operation, wants_success):
        found = {}
        for step, after in self.candidates(operation, 0 if wants_success else 1):
            if wants_success:
                return step
            if after.refusals:
                found.setdefault((operation.__name__, after.refusals[0]), step)
        if found:
            rarest = min(found, key=lambda kind: (self.seen[kind], "permission" in kind[1]))
            if self.chance(1 / (1 + self.seen[rarest])):
                self.seen[rarest] += 1
                return found[rarest]
        return None

    def next_step(self, m, wanted=()):
        """Prefers a step that succeeds with one of the `wanted` pairs of operation and API."""
        has_succeeded = self.last is not None and m is not self.m
        self.m, self.number = m, self.number + 1
        sure = (step for name, api in self.sample(sorted(wanted), min(len(wanted), CANDIDATES))
                for step, _ in self.candidates(OPERATIONS[name], 0, api))
        usual = (self.choose(*choice) for choice in self.operations(has_succeeded))
        self.last = next(sure, None) or next(filter(None, usual))
        return self.last
