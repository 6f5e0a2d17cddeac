"""The lists of the REST API: their shape, paging and ETags, also at large sizes."""
import base64
import json
import operator
import subprocess
import unittest

from lib import routes
from lib.discovery import DiscoveryTest
from lib.node import Node, confman_bin, confman_only, peak_memory_kib, wait_until
from lib.pipelined import pipelined
from lib.rest import Rest
from lib.samples import FLAG, add_samples, sample_node
from lib.seal import sealed_node
from lib.web import curl

# The path of each list that has several items in the samples, and its array without page_size.
LISTS = dict(
    CONFIG_LIST=("config?prefix=shop/", "items"), KEYS=("keys?", "items"),
    HISTORY=("history/shop/timeout?", "items"),
    DRAFTS=("drafts?", "items"), ROLLOUTS=("rollouts?", "items"),
    TIMELINE=("timeline?prefix=shop/", "items"), AUDIT=("audit?prefix=jobs/", "items"),
    SEARCH=("search?q=shop/", "items"),
    FLAGS=("flags?", "flags"), SEGMENTS=("segments?", "segments"),
    SECRETS=("secrets?", "names"),
    ENVIRONMENTS=("environments?", "items"), SCHEMAS=("schemas?", "items"),
    GUARDS=("guards?", "items"), QUOTAS=("quotas?", "quotas"),
    ACCOUNTS=("service-accounts?", "service_accounts"), USERS=("users?", "users"),
    PROJECTS=("projects?", "projects"), CAS=("pki?", "cas"),
    CERTIFICATES=("certificates?", "certificates"),
    ROLES=("roles?", "roles"), SERVICES=("services?counts=true", None),
    SERVICE=("services/web?", None), SERVICE_EXPLAIN=("services/web:explain?", None))
EMPTY = dict(CONFLICTS="conflicts", DELIVERIES="deliveries", SINKS="sinks",
             ROLLOUT_CLIENTS="rollouts/{id}/clients", JOIN_TOKENS="cluster/tokens",
             DATABASES="databases", ROTATIONS="rotations", ISSUERS="issuers",
             LOCKS="locks", NOTIFICATIONS="notifications")
SECONDS = 60
LIST = "/v1/config?environment=prod&prefix=shop/&resolve=true"
MANY = 1100


# Every list of the REST API has the same shape and paging with page_size and page_token.


def identify(item):
    """Leaves out what changes with time."""
    if isinstance(item, dict) and ("id" in item or "name" in item):
        return str(item.get("id", item.get("name")))
    return str(item)


@confman_only
class PagingTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = cls.enterClassContext(sample_node())
        add_samples(cls.node)

    def get(self, path, status=200):
        answer = curl(self.node.url + "/v1/" + path)
        self.assertEqual(answer.status, status, answer)
        return answer.json

    def pages(self, path, size):
        pages = [self.get("%s&page_size=%d" % (path, size))]
        while "next_page_token" in pages[-1]:
            self.assertLess(len(pages), 100)
            pages.append(self.get("%s&page_size=%d&page_token=%s" % (
                path, size, pages[-1]["next_page_token"])))
        return [page["items"] for page in pages]

    def test_these_are_all_lists(self):
        self.assertEqual(set(routes.table("src/api/rest/list.def", r"^LIST\((\w+)")),
                         {*LISTS, *EMPTY})

    def test_the_pages_add_up_to_the_whole_list(self):
        for route, (path, field) in LISTS.items():
            whole = self.get(path)[field] if field else self.get(path)
            self.assertGreater(len(whole), 2, route)
            for size in (1, 2, 1000):
                with self.subTest(route, size=size):
                    pages = self.pages(path, size)
                    self.assertCountEqual([identify(item) for page in pages for item in page],
                                          map(identify, whole))
                    if route != "AUDIT":    # Its pages do not end within a millisecond.
                        self.assertEqual(max(map(len, pages)), min(size, len(whole)))

    def test_empty_lists(self):
        rollout = self.get("rollouts")["items"][0]
        for path in EMPTY.values():
            self.assertEqual(self.pages(path.format(**rollout) + "?", 1), [[]], path)

    def test_locks_of_one_project(self):
        with Node() as node:
            node.rest.put("projects/shop", dict(environments=["dev", "prod"]))
            locks = [(environment, name) for environment in ("dev", "prod") for name in "ab"]
            for environment, name in locks:
                node.rest.post(f"locks/{name}:acquire?project=shop&environment={environment}",
                               dict(id="0123456789abcdef", ttl_ms=600000))
            listed, token = [], ""
            while token is not None:
                page = node.rest.get("locks?page_size=1&page_token=" + token)
                listed += [(lock["environment"], lock["name"]) for lock in page["items"]]
                token = page.get("next_page_token")
            self.assertEqual(listed, locks)

    def test_a_name_prefix_selects_by_name_or_is_refused(self):
        for route, (path, field) in LISTS.items():
            if route in ("FLAGS", "SECRETS", "USERS", "PROJECTS"):
                names = sorted(map(identify, self.get(path)[field]))
                prefix = names[0]
                pages = self.pages(f"{path}&name_prefix={prefix}", 1)
                self.assertEqual([list(map(identify, page)) for page in pages],
                                 [[name] for name in names if name.startswith(prefix)], route)
        for path in "locks", "rotations", "quotas", "certificates":
            self.get(path + "?page_size=1&name_prefix=a", 400)

    def test_the_items_are_not_sent_twice(self):
        page = self.get("flags?page_size=1")
        self.assertEqual(set(page) - {"$evaluators"}, {"items", "revision", "next_page_token"})
        self.assertNotIn("items", self.get("flags"))

    def test_a_deletion_between_pages_skips_nothing(self):
        def role(method, name):
            self.assertEqual(curl(self.node.url + "/v1/roles/" + name, "-X", method,
                                  body=b"{}" if method == "PUT" else None).status, 200)
        role("PUT", "0")
        first = self.get("roles?page_size=1")
        role("DELETE", "0")
        second = self.get("roles?page_token=" + first["next_page_token"])
        self.assertEqual([page["items"][0]["name"] for page in (first, second)], ["0", "a"])

    def test_every_list_refuses_an_invalid_token(self):
        rollout = self.get("rollouts")["items"][0]
        for path in [*(path for path, _ in LISTS.values()),
                     *(path.format(**rollout) + "?" for path in EMPTY.values())]:
            for token in ("!", "garbage", "0"):
                with self.subTest(path, token=token):
                    self.assertIn("page_token",
                                  self.get(path + "&page_token=" + token, 400)["detail"])
        self.get("conflicts?page_token={0}-{0}-1f-{0}".format("0" * 16))

    def test_refusals(self):
        for query in ("users?page_size=0", "users?page_size=1001", "users?page_size=x",
                      "users?page_token=!", "users?page_token=YQ", "drafts?page_token=Png",
                      "config?page_size=1&limit=1", "audit?format=lines&page_size=1",
                      "secrets?metadata=true&page_size=1", "status?page_size=1"):
            self.assertEqual(self.get(query, 400)["code"], "bad_request", query)


@confman_only
class ListsLargerThanTheResponseLimit(unittest.TestCase):
    def check_pages(self, route, field, count, body):
        self.node = self.enterContext(Node(args=["--answer-bytes-max", "100000"]))
        self.node.add_environments(*body.get("environments", ()))
        names, listed, token = ["n%03d" % i for i in range(count)], [], ""
        for name in names:
            self.node.rest.put(f"{route}/{name}", body)
        while token is not None:
            page = self.node.rest.get(f"{route}?page_size=2&page_token={token}")
            listed += [item[field] for item in page["items"]]
            token = page.get("next_page_token")
        self.assertEqual(listed, names)
        whole = self.node.rest.send("GET", f"/v1/{route}?page_size=1000")
        self.assertEqual(whole.read().status, 413)

    def test_flags(self):
        self.check_pages("flags", "name", 7, dict(variants=dict(a="x" * 40000), defaultVariant="a"))

    def test_guards(self):
        environments = ["e%029d" % i for i in range(16)]
        self.check_pages("guards", "key", 250, dict(environments=environments))


class PagesOfServices(DiscoveryTest):
    def register(self, node, service, instance, **more):
        self.must("PUT", "catalog/register", dict(Node=node, Address="10.0.0.1", **more,
                                                  Service=dict(Service=service, ID=instance)))

    def read_pages(self, path, size):
        items, token = [], ""
        while token is not None:
            page = self.must("GET", f"{path}&page_size={size}&page_token={token}")
            items += page["items"]
            token = page.get("next_page_token")
            self.assertTrue(token is None or len(page["items"]) == size)
        return items

    def test_pages_are_sorted_by_key_and_not_in_the_order_of_the_catalog(self):
        for node in ("db", "db-1", "db.1", "db1"):
            for instance in ("b", 'a"', "é"):
                self.register(node, "web", instance)
        for service in ("Zoo", "api", "Web-2", "web 3", "web.4"):
            self.register("db", service, service)
        self.assertEqual(self.read_pages("/v1/services?", 2),
                         ["Web-2", "Zoo", "api", "web", "web 3", "web.4"])
        for path, key, count in (("/v1/services/web?", "id", 12),
                                 ("/v1/services/web:explain?", "id", 12),
                                 ("/v1/services?counts=true", "name", 6)):
            whole = sorted(self.must("GET", path), key=operator.itemgetter(key))
            self.assertEqual(len(whole), count)
            for size in (1, 5, 12):
                self.assertEqual(self.read_pages(path, size), whole)

    def test_a_page_or_a_refusal_does_not_build_the_whole_list(self):
        """The whole list has 100 MB, because it repeats the host's checks for each instance."""
        for i in range(1000):
            self.register("big", "web", "i%d" % i)
        self.register("big", "web", "first", Checks=[
            dict(CheckID="c%d" % i, Name="c", Status="passing", Output="x" * 4000)
            for i in range(25)])
        before = peak_memory_kib(self.node)

        def explain(**arguments):
            params = dict(name="explain_service", arguments=dict(arguments, name="web"))
            return self.must("POST", "/mcp", dict(jsonrpc="2.0", id=1, method="tools/call",
                                                  params=params))["result"]

        self.assertEqual(len(self.must("GET", "/v1/services/web:explain?page_size=1")["items"]), 1)
        # Two items fit into a tool's result, although a third shows that another page follows.
        self.assertEqual(len(explain(page_size=2)["structuredContent"]["items"]), 2)
        for refused in (explain(), explain(page_size=1000)):
            self.assertTrue(refused["isError"])
            self.assertIn("page_size", refused["content"][0]["text"])
        self.assertLess(peak_memory_kib(self.node) - before, 40_000)


@confman_only
class ListTags(unittest.TestCase):
    """The ETag of a list of configs changes whenever the list does, and otherwise saves the
    answer."""

    def setUp(self):
        self.node = self.enterContext(sealed_node(args=["--bcrypt-cost", "4"]))
        self.root = {}
        for name, body in (("base", {}), ("other", {}), ("prod", dict(parent="base"))):
            self.call("PUT", "/v1/environments/" + name, body)
        self.put("base", "shop/a", "one")

    def call(self, method, path, body=None):
        answer = self.node.rest.ask(method, path, body, headers=self.root)
        self.assertLess(answer.status, 300, answer.body)
        return answer

    def put(self, environment, key, value):
        self.call("PUT", "/v1/config/%s?environment=%s" % (key, environment), dict(value=value))

    def poll(self, last=None, path=LIST, **headers):
        if last:
            headers["If-None-Match"] = last.headers["etag"]
        return self.node.rest.ask("GET", path, headers=headers)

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
        self.call("PUT", "/v1/config/shop/a?environment=base&force=true",
                  dict(value="${secret:team/db#password}"))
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


class LargeListsTest(Rest):
    """Lists stay complete and valid beyond the sizes at which the server reads them differently."""
    args = ("--history-keep", "1")

    def put_all(self, items):
        for at in range(0, len(items), 50):
            answers = pipelined(self.node, *(("PUT", *item) for item in items[at:at + 50]))
            self.assertLess(max(status for status, _ in answers), 300, answers)

    def test_a_sorted_range_with_a_limit(self):
        """The response is sent in pieces, so its length is computed in advance."""
        keys = [self.name(f"{i:04}") for i in range(MANY)]
        self.put_all([("/v1/keys/" + key, "x" * (2000 + i)) for i, key in enumerate(keys)])
        found = json.loads(self.etcdctl("get", self.name(), "--prefix", "--sort-by=MODIFY",
                                        "--order=DESCEND", "--limit=500", "-w", "json"))
        self.assertEqual([base64.b64decode(pair["key"]).decode() for pair in found["kvs"]],
                         keys[::-1][:500])

    def test_all_service_accounts_are_listed(self):
        self.put_all([(f"/v1/service-accounts/a{i}", dict(roles=[])) for i in range(MANY)])
        self.assertEqual(len(self.call("GET", "/v1/service-accounts").json["service_accounts"]),
                         MANY)

    def test_a_shortened_list_of_rollouts_says_so(self):
        for name in "ab":
            self.call("PUT", "/v1/flags/" + name, body=FLAG)
            change = dict(kind="flag", key=name, value=dict(FLAG, defaultVariant="on"))
            self.call("POST", "/v1/rollouts", body=dict(changes=[change], gates=[dict(person=2)]))
        for limit in "12":
            done = subprocess.run([confman_bin(), "rollout", "list", "--limit", limit, "--endpoint",
                                   self.node.endpoint], capture_output=True, text=True, check=True)
            self.assertEqual("raise --limit" in done.stderr, limit == "1", done)

    def test_a_large_rollback_warns_of_its_deletions(self):
        then = str(self.put("k", 1).json["revision"])
        self.call("POST", "/v1/import?format=json&prefix=p/", body=dict.fromkeys(range(130), 1))
        done = subprocess.run([confman_bin(), "rollback", then, "p/", "--prefix", "--endpoint",
                               self.node.endpoint], stdin=subprocess.DEVNULL, capture_output=True,
                              text=True, check=True)
        self.assertIn("deletions: 130", done.stderr)

    def test_an_export_is_refused_if_a_late_key_is_not_utf8(self):
        query = "?environment=binary&format="
        self.node.add_environments("binary")
        self.call("POST", f"/v1/import{query}json", body=dict.fromkeys(range(250), 1))
        key = base64.b64encode(b"confman/config/binary/\xff").decode()
        self.call("POST", "/v3/kv/put", body=dict(key=key))
        for form in "json", "yaml":
            self.problem(self.call("GET", "/v1/export" + query + form), 409)

    def test_an_export_is_refused_if_a_late_page_is_compacted(self):
        query, file = "?format=json&prefix=" + self.name(), {f"{i:03}": i for i in range(500)}
        then = self.call("POST", "/v1/import" + query, body=file).json["revision"]
        path = f"/v1/export{query}&revision={then}"
        now = self.put("499", 0).json["revision"]
        self.assertEqual(self.call("GET", path).json, file)
        self.etcdctl("compact", str(now), "--physical")
        self.problem(self.call("GET", path), 410)
