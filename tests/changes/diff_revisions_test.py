"""A diff of two revisions looks only at what was written between them."""
import random
import unittest

from lib.node import Node, confman_only
from lib.projects import Team, enable_auth


@confman_only
class DiffOfRevisions(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(Node(args=("--bcrypt-cost", "4")))
        self.root = enable_auth(self.node)
        self.team = Team(self.root, "shop", review=[])
        self.rest = self.team.rest["developer"]

    def diff(self, **query):
        path = "diff?" + "&".join("%s=%s" % (name.rstrip("_"), query[name]) for name in query)
        return [(item["key"], item.get("from", {}).get("value"), item.get("to", {}).get("value"))
                for item in self.rest.get(path)["items"]]

    def compact(self, revision):
        self.root.post("/v3/kv/compaction", dict(revision=revision, physical=True))

    def test_two_changes_among_many(self):
        for start in range(0, 10_200, 5100):
            old = self.rest.post("txn?environment=dev", dict(changes=[
                dict(key="shop/k%d" % i, value=0) for i in range(start, start + 5100)]))["revision"]
        self.rest.delete("config/shop/k7?environment=dev")
        new = self.rest.set_config("shop/k9", 1, "dev")["revision"]
        for _ in "from the history", "from the keys":
            self.assertEqual(self.diff(prefix="shop/", environment="dev", from_=old),
                             [("shop/k7", 0, None), ("shop/k9", 0, 1)])
            self.compact(self.rest.set_config("shop/k9", 1, "staging")["revision"])
        self.assertEqual(self.diff(prefix="shop/", environment="dev", from_=new), [])

    def test_random_writes_against_a_model(self):
        rng, states = random.Random(102), {}
        self.root.put("environments/dev", dict(parent="staging"))
        stored: dict[str, dict[str, int]] = dict(dev={}, staging={})
        for _ in range(60):
            environment, changes = rng.choice(list(stored)), []
            for i in rng.sample(range(12), 3):
                key = "shop/%s/%d" % ("ab"[i % 2], i)
                if key in stored[environment] and rng.random() < 0.4:
                    del stored[environment][key]
                    changes.append(dict(key=key, op="delete"))
                else:
                    stored[environment][key] = rng.randrange(3)
                    changes.append(dict(key=key, value=stored[environment][key]))
            done = self.rest.post("txn?environment=" + environment, dict(changes=changes))
            states[done["revision"]] = dict(true=dict(stored["dev"]),
                                            false={**stored["staging"], **stored["dev"]})
        for i in range(120):
            if i == 60:
                self.compact(sorted(states)[len(states) // 2])
            a, b = rng.choices(sorted(states), k=2)
            own = rng.choice(("true", "false"))
            prefix = rng.choice(("shop/", "shop/a/", "shop/b/1"))
            x, y = states[a][own], states[b][own]
            self.assertEqual(self.diff(prefix=prefix, environment="dev", from_=a, to=b, own=own),
                             [(key, x.get(key), y.get(key)) for key in sorted({*x, *y})
                              if key.startswith(prefix) and x.get(key) != y.get(key)], (a, b, own))
