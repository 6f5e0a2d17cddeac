"""The ETag of a list of configs changes whenever the list does, and otherwise saves the answer."""
import unittest

from lib.node import confman_only, wait_until
from lib.protocols import Exchange
from lib.seal import sealed_node

SECONDS = 60
LIST = "/v1/config?environment=prod&prefix=shop/&resolve=true"


@confman_only
class ListTags(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(sealed_node(args=["--bcrypt-cost", "4"]))
        self.root = {}
        for name, body in (("base", {}), ("other", {}), ("prod", dict(parent="base"))):
            self.call("PUT", "/v1/environments/" + name, body)
        self.put("base", "shop/a", "one")

    def call(self, method, path, body=None):
        answer = Exchange(self.node.port, method, path, body, self.root, SECONDS).read()
        self.assertLess(answer.status, 300, answer.body)
        return answer

    def put(self, environment, key, value):
        self.call("PUT", "/v1/config/%s?environment=%s" % (key, environment), dict(value=value))

    def poll(self, last=None, path=LIST, **headers):
        if last:
            headers["If-None-Match"] = last.headers["etag"]
        return Exchange(self.node.port, "GET", path, None, headers, SECONDS).read()

    def unchanged(self, last, path=LIST, **headers):
        """The second poll may be answered from the cache of tags."""
        for _ in range(2):
            answer = self.poll(last, path, **headers)
            self.assertEqual((answer.status, answer.body, answer.headers["etag"]),
                             (304, b"", last.headers["etag"]))

    def changed(self, last, values, path=LIST, **headers):
        answer = self.poll(last, path, **headers)
        self.assertEqual(answer.status, 200, answer.body)
        self.assertEqual([item["value"] for item in answer.json["items"]], values)
        self.unchanged(answer, path, **headers)
        for _ in range(2):  # The first request fills the cache of bodies, and the second uses it.
            again = self.poll(None, path, **headers)
            self.assertEqual((again.json["items"], again.headers["etag"]),
                             (answer.json["items"], answer.headers["etag"]))
        return answer

    def test_writes_parents_and_references(self):
        last = self.changed(None, ["one"])
        self.put("base", "cart/a", "x")
        self.put("other", "shop/a", "of other")
        self.unchanged(last)
        last = self.changed(None, ["one"])
        self.call("PUT", "/v1/keys/k", "v")
        self.unchanged(last)
        self.assertGreater(self.poll().json["revision"], last.json["revision"])
        self.put("base", "shop/a", "${cart/a}")
        last = self.changed(last, ["x"])
        self.put("base", "cart/a", "y")
        last = self.changed(last, ["y"])
        self.put("prod", "cart/a", "z")
        last = self.changed(last, ["z"])
        self.put("prod", "shop/b", 1)
        last = self.changed(last, ["z", 1])
        self.call("DELETE", "/v1/config/shop/b?environment=prod")
        last = self.changed(last, ["z"])
        self.call("PUT", "/v1/environments/prod", dict(parent="other"))
        self.changed(last, ["of other"])

    def test_each_query_has_its_own_tag(self):
        self.put("base", "shop/b", "${shop/a}")
        last = self.changed(None, ["one", "one"])
        self.changed(last, ["one", "${shop/a}"], LIST.replace("resolve=true", "resolve=false"))
        self.changed(last, [], LIST + "&own=true")
        self.changed(last, [], LIST.replace("shop/", "cart/"))
        self.changed(last, ["one", "one"], LIST.replace("prod", "base"))
        first = self.changed(last, ["one"], LIST + "&limit=1")
        self.call("PUT", "/v1/keys/k", "v")  # the page token names a revision
        self.changed(first, ["one"], LIST + "&limit=1")
        tags = '"other", ' + last.headers["etag"].removeprefix("W/")
        self.assertEqual(self.poll(**{"If-None-Match": tags}).status, 304)

    def test_secrets(self):
        self.put("base", "shop/a", "${secret:team/db#password}")
        last = self.changed(None, ["${secret:team/db#password}"])
        for password in ("first", "second"):
            self.call("PUT", "/v1/secrets/db?namespace=team",
                      dict(data=dict(password=password)))
            last = self.changed(last, [password])
            self.assertEqual(last.headers["cache-control"], "no-store")
        self.node.stop()
        self.node.start()
        self.changed(last, ["second"])  # the hash has a key that only the process knows

    def test_rollouts(self):
        canary, rest = ({"X-Confman-Client": "shop; instance=%s; tier=%s" % (tier, tier)}
                        for tier in ("canary", "rest"))
        old = self.changed(None, ["one"], **canary)
        rollout = self.call("POST", "/v1/rollouts?environment=base", dict(
            changes=[dict(key="shop/a", value="two")], waves=[dict(where=dict(tier="canary"))]))
        wait_until(lambda: b'"two"' in self.poll(**canary).body, SECONDS, "the wave begins")
        new = self.changed(old, ["two"], **canary)
        self.changed(new, ["one"], **rest)
        self.changed(new, ["one"], LIST + "&stable=true", **canary)
        self.call("POST", "/v1/rollouts/%d:abort" % rollout.json["id"], {})
        wait_until(lambda: b'"rollout"' not in self.poll(**canary).body, SECONDS, "it has ended")
        self.changed(new, ["one"], **canary)

    def log_in(self, name):
        answer = self.call("POST", "/v3/auth/authenticate", dict(name=name, password="pw"))
        return dict(Authorization="Bearer " + answer.json["token"])

    def permit(self, action, prefix):
        for environment in ("base", "prod"):
            self.call("POST", "/v1/roles/shop?action=" + action,
                      dict(environment=environment, prefix=prefix, verbs=["read"]))

    def test_permissions(self):
        self.put("base", "cart/a", "x")
        self.put("base", "shop/a", "${cart/a}")
        for name in ("root", "shop"):
            self.call("POST", "/v3/auth/user/add", dict(name=name, password="pw"))
            self.call("POST", "/v3/auth/role/add", dict(name=name))
            self.call("POST", "/v3/auth/user/grant", dict(user=name, role=name))
        self.permit("grant", "shop/")
        last = self.changed(None, ["x"])
        self.call("POST", "/v3/auth/enable", {})
        self.root, shop = self.log_in("root"), self.log_in("shop")
        self.assertEqual(self.poll(last).status, 401)
        self.unchanged(last, **self.root)
        last = self.changed(last, ["${cart/a}"], **shop)
        self.permit("grant", "cart/")
        last = self.changed(last, ["x"], **shop)
        self.permit("revoke", "cart/")
        last = self.changed(last, ["${cart/a}"], **shop)
        self.permit("revoke", "shop/")
        self.assertEqual(self.poll(last, **shop).status, 403)
