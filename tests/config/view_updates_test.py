"""A subscription of resolved configs rereads only what a write may have changed, and ends up with
what a new subscription gets."""
import contextlib
import json
import random

from lib.events import Events
from lib.node import confman_only
from lib.projects import ProjectTest, add_user

NAMES = "abcde"
LEVELS = ("child", "parent")


class Follower:
    def __init__(self, node, token, query, who=None):
        headers = {"Authorization": "Bearer " + token, **({"X-Confman-Client": who} if who else {})}
        self.events = Events(node.port, "/v1/subscribe?resolve=true&" + query, headers)
        self.configs = {}
        self.first = self.next()

    def next(self):
        while (event := self.events.next()).get("event") != "view":
            assert event.get("event") not in ("error", "denied"), event
        self.view = json.loads(event["data"])
        self.configs.update({c["key"]: c for c in self.view["configs"]})
        self.configs = {key: c for key, c in self.configs.items() if not c.get("deleted")}
        return self.view

    def close(self):
        self.events.close()


@confman_only
class ViewUpdatesTest(ProjectTest):
    seed, steps = 102, 40

    def follow(self, *arguments):
        return self.enterContext(contextlib.closing(Follower(self.node, *arguments)))

    def counts(self):
        return [self.root.metric("confman_%s_total" % name)
                for name in ("push_resolved_reads", "secrets_read")]

    def test_a_change_and_a_reconnect_reread_no_other_config(self):
        owner, query = self.shop.rest["owner"], "prefix=shop/&environment=dev"
        owner.put("secrets/dev/db?namespace=shop", dict(data=dict(password="first")))
        owner.set_config("shop/password", "${secret:shop/@env/db#password}", "dev")
        owner.set_config("shop/host", "db1", "dev")
        owner.set_config("shop/url", "//${shop/host}", "dev")
        keys = [owner.post(self.shop.path + "/keys", dict(environment="dev", name="app%d" % i))
                for i in range(12)]
        followers = [self.follow(key["key"], query) for key in keys]
        reads, secrets = self.counts()
        owner.set_config("shop/host", "db2", "dev")
        for f in followers:
            self.assertEqual([c["value"] for c in f.next()["configs"]], ["db2", "//db2"])
        self.assertEqual(self.counts(), [reads + 1, secrets])
        again = self.follow(keys[5]["key"], query + "&digest=" + followers[5].view["digest"])
        self.assertEqual((again.first["full"], again.configs), (False, {}))
        self.assertEqual(self.counts()[1], secrets)

    def grant(self, user, outside, secrets):
        prefixes = ["in/"] + ["out/"] * outside
        grants = [dict(environment=level, prefix=prefix, verbs=["read"])
                  for level in LEVELS for prefix in prefixes]
        grants += [dict(namespace="secret", prefix="", verbs=["reveal"])] * secrets
        self.root.put("roles/" + user, dict(grants=grants))

    def change_something(self, draw):
        """The server may refuse a step, such as one that would leave a cycle."""
        def key():
            return draw.choice(("in/", "in/", "out/")) + draw.choice(NAMES)

        def value():
            return draw.choice(("x", "y", "${%s}" % key(), "${%s}${parent:%s}" % (key(), key()),
                                "${secret:secret/%s#v}" % draw.choice("st")))
        kind, level = draw.random(), draw.choice(LEVELS)
        if kind < 0.5:
            self.root.ask("PUT", "config/%s?environment=%s" % (key(), level), dict(value=value()))
        elif kind < 0.7:
            self.root.ask("DELETE", "config/%s?environment=%s" % (key(), level))
        elif kind < 0.8:
            self.root.put("secrets/" + draw.choice("st"), dict(data=dict(v=draw.choice("12"))))
        elif kind < 0.87:
            self.grant(draw.choice(("ann", "bob")), draw.randrange(2), draw.randrange(2))
        elif kind < 0.98 and self.rollout:
            action = draw.choice(("abort", "next"))
            self.root.ask("POST", "rollouts/%d:%s" % (self.rollout, action), {})
            self.rollout = self.rollout if action == "next" else None
        elif kind < 0.98:
            self.rollout = self.root.ask("POST", "rollouts?environment=" + level, dict(
                changes=[dict(key=key(), value=value())], bake_s=3600, beside=True,
                waves=[dict(where=dict(tier="canary"))])).json.get("id")
        else:
            self.root.put("environments/child", draw.choice(({}, dict(parent="parent"))))

    def test_updates_add_up_to_a_full_read(self):
        draw, query = random.Random(self.seed), "prefix=in/&environment=child"
        self.rollout = None
        self.root.put("environments/parent", {})
        self.root.put("environments/child", dict(parent="parent"))
        for name in NAMES:
            self.root.set_config("in/" + name, name, "parent")
            self.root.set_config("out/" + name, name, "parent")
        clients = []
        for user in "ann", "bob":
            add_user(self.root, user)
            self.grant(user, True, True)
            self.root.put("users/" + user, dict(roles=[user]))
            token = self.root.login(user)
            for tier in "canary", "rest":
                who = "app; tier=%s; instance=%s-%s" % (tier, user, tier)
                clients.append((token, who, self.follow(token, query, who)))
        for step in range(self.steps):
            for _ in range(draw.randint(1, 4)):
                self.change_something(draw)
            revision = self.root.set_config("in/step", step, "child")["revision"]
            for _, _, f in clients:
                while f.view["revision"] < revision:
                    f.next()
            # Another client's digest must count only where the configs are the same.
            token, who, f = draw.choice(clients)
            other = draw.choice(clients)[2]
            for digest in "0", other.view["digest"]:
                with contextlib.closing(Follower(self.node, token, query + "&digest=" + digest,
                                                 who + "-new")) as new:
                    if new.view["revision"] != f.view["revision"]:    # A rollout has moved on.
                        break
                    self.assertEqual(new.configs if new.view["full"] else other.configs, f.configs,
                                     step)
                    self.assertEqual(new.view["digest"], f.view["digest"], step)
                    self.assertEqual(new.view["full"], digest != f.view["digest"], step)
