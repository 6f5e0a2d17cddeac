"""Random flags and evaluation contexts, to compare two evaluators.

    cases = RandomFlags(seed); cases.shared; cases.flags(500); cases.context()

Most flags have rules such as people and the importers write. One in five is *wild*: any operation
with any arguments. The server refuses some of those.
"""
import random

HASHES = ("flagd1", "flagd2", "flagd3", "unleash", "unleash-variant", "launchdarkly",
          "growthbook1", "growthbook2", "goff", "flipt")
VALUES = dict(
    country=["DE", "US", "FR", "de", "", "日本"],
    email=["ann@example.com", "Bob@Example.com", "qa-1@example.org", "jörg@example.com", "qa-"],
    age=[0, 17, 18, 18.5, 65, -3, "18", " 7", "1e2", "old", 2 ** 53 + 1],
    version=["1.2.3", "1.2", "2", "v2.0.0", "1.10.0", "1.2.3-rc.1", "1.2.3-rc.10", "1.2.3-rc.a",
             "1.2.3+b7", "1.2-rc", "01.2.3", "x", 2],
    signup=["2024-02-29T12:00:00Z", "2024-02-29T13:00:00.25+01:00", "2031-01-01T00:00:00Z",
            "2024-02-29", "2023-02-29T00:00:00Z", 1709208000000],
    address=["10.0.0.1", "10.0.1.255", "192.168.0.1", "10.0.0.01", "::1"],
    beta=[True, False, "true", 1],
    groups=[[], ["staff"], ["staff", "qa"], ["qa", 7, None], "staff"],
    org=[dict(id="acme"), dict(id=42), dict(id="globex", tier="pro"), {}])
ODD: list[object] = [
    None, True, False, 0, 1, -1, 0.1, 1e21, "", "0", "1", "a", "on", "off", "\U0001f600",
    "\uffff", "7\n", "٣", [], [1], ["a", "b"], {}]
PATTERNS = ["^qa-", r"@example\.(com|org)$", "^[bB]ob@", r"^\w+-\d+@", "^[^@]{3}@", "j.rg",
            r"\bqa\b", "(a+)+$"]
VARIANTS = [dict(on=True, off=False), dict(on="new", off="old", third="ü"),
            dict(on=1, off=0, third=2.5), dict(on=dict(a=[1]), off={}), dict(true=1, false=0)]
OPERATIONS = """var missing missing_some if and or ?? try ! !! == != === !== < <= > >= + - * / % max
    min cat substr in merge map filter reduce all some none starts_with ends_with val exists lower
    time ipv4 type""".split()


def var(name):
    return dict(var=name)


class RandomFlags:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.shared = {}
        for number in range(8):
            self.shared["segment-%d" % number] = self.condition(2)

    def chance(self, share):
        return self.random.random() < share

    def some(self, make, least, most):
        return [make() for _ in range(self.random.randint(least, most))]

    def user(self):
        number = self.random.randrange(self.pick([9, 9999]))
        return self.pick(["user-%d", "%d", "üser-%d"]) % number

    def context(self):
        context = {name: self.pick(ODD if self.chance(0.1) else values)
                   for name, values in VALUES.items() if self.chance(0.8)}
        return dict(context, targetingKey=self.user()) if self.chance(0.9) else context

    def comparison(self):
        pick = self.pick
        order = pick(["<", "<=", ">", ">="])
        name = pick(["country", "email", "age", "beta", "signup"])
        return pick([
            {pick(["==", "!=", "===", "!==", order]): [var(name), pick(VALUES[name])]},
            {"in": [var(name), self.some(lambda: pick(VALUES[name]), 0, 4)]},
            {"in": [var("targetingKey"), self.some(self.user, 1, 20)]},
            {"in": [pick(["staff", "example", 7]), var(pick(["groups", "email"]))]},
            {pick(["starts_with", "ends_with"]): [
                pick([var("email"), dict(lower=var("email"))]), pick(["qa-", "example.com", ""])]},
            {"sem_ver": [var("version"), pick(["=", "!=", "^", "~", order]),
                         pick(VALUES["version"][:9])]},
            {"version": [pick(["launchdarkly", "growthbook", "strict"]), var("version"),
                         pick(["=", order]), pick(VALUES["version"][:9])]},
            {pick(["some", "all", "none"]): [
                pick([var("groups"), dict(merge=[var("groups")])]), {"==": [var(""), "staff"]}]},
            {"==": [var(["org.id", "nobody"]), pick(["acme", 42, "nobody"])]},
            {"matches": [var("email"), pick(PATTERNS)]},
            {order: [dict(time=var("signup")), 1709208000000]},
            {"<=": [167772160, dict(ipv4=var("address")), 167772415]},
            {order: [var("$flagd.timestamp"), pick([1500000000, 4000000000])]},
            {"==": [{"%": [var("age"), 2]}, 0]},
            {"try": [{order: [var("age"), 18]}, False]},
            var("beta")])

    def condition(self, depth):
        if self.shared and self.chance(0.1):
            return {"$ref": self.pick(sorted(self.shared))}
        if not depth or self.chance(0.6):
            return self.comparison()
        if self.chance(0.2):
            return {"!": [self.condition(depth - 1)]}
        return {self.pick(["and", "or"]): self.some(lambda: self.condition(depth - 1), 1, 3)}

    def outcome(self, variants):
        if self.chance(0.5):
            return self.pick([*variants, None])
        by = self.pick([[], [], [var("email")], [var("org.id")],
                        [dict(cat=[var("$flagd.flagKey"), var("targetingKey")])],
                        [{"or": [var("targetingKey"), var("country")]}]])
        shares = [[name, self.random.randint(1, self.pick([3, 100, 100000]))] for name in variants]
        return dict(fractional=by + shares)

    def wild(self, depth):
        if not depth or self.chance(0.2):
            return var(self.pick([*VALUES, "org.id", "groups.0"])) if self.chance(0.6) else \
                self.pick(ODD)
        return {self.pick(OPERATIONS): self.some(lambda: self.wild(depth - 1), 1, 3)}

    def targeting(self, variants):
        if self.chance(0.25):
            rule = self.wild(3)
            return {"if": [rule, *list(variants)[:2]]} if self.chance(0.8) else {"or": [rule]}
        if "true" in variants and self.chance(0.7):
            return {"or": [self.condition(2)]}
        steps = self.some(lambda: [self.condition(2), self.outcome(variants)], 1, 3)
        return {"if": sum(steps, []) + self.some(lambda: self.outcome(variants), 0, 1)}

    def flag(self, earlier):
        """A definition, whose prerequisites are among the names in `earlier`, or do not exist."""
        if self.chance(0.2):
            flag = dict(percentage=self.pick([0, 0.5, 10, 33.33, 50, 100]),
                        target_users=self.some(self.user, 0, 5))
        else:
            variants = self.pick(VARIANTS)
            flag = dict(state="ENABLED", variants=variants,
                        defaultVariant=self.pick([*variants, *variants, None]))
            if self.chance(0.95):
                flag["targeting"] = self.targeting(variants)
        hashing = dict(algorithm=self.pick(HASHES), seed=self.pick(["group", "sëed"]))
        if hashing["algorithm"] == "launchdarkly":
            hashing["salt"] = "salt"
        for share, more in (
                (0.7, dict(bucketing=self.pick([hashing, hashing["algorithm"]]))),
                (0.03, dict(state="DISABLED")), (0.03, dict(kill=True)),
                (0.1, dict(metadata=dict(owner="ann", ticket=7))),
                (0.05, dict(schedule={self.pick(["from", "until"]):
                                      self.pick(["2020", "2999"]) + "-01-01T00:00:00Z"})),
                (0.15, dict(prerequisites=self.some(lambda: dict(
                    flag=self.pick([*earlier[-30:], "absent"]),
                    variant=self.pick(["on", "off"])), 1, 2)))):
            if self.chance(share):
                flag.update(more)
        return flag

    def flags(self, count):
        names = ["flag-%d" % number for number in range(count)]
        return {name: self.flag(names[max(0, i - 30):i]) for i, name in enumerate(names)}
