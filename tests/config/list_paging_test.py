"""Every list of the REST API has the same shape and paging with page_size and page_token."""
import operator
import unittest

from lib import routes
from lib.discovery import DiscoveryTest
from lib.node import Node, confman_only, peak_memory_kib
from lib.protocols import Exchange
from lib.samples import add_samples, sample_node
from lib.web import curl

# The path of each list that has several items in the samples, and its array without page_size.
LISTS = dict(
    CONFIG_LIST=("config?prefix=shop/", "items"), KEYS=("keys?", "items"),
    HISTORY=("history/shop/timeout?", "items"), BATCHES=("batches?", "items"),
    DRAFTS=("drafts?", "items"), ROLLOUTS=("rollouts?", "items"),
    TIMELINE=("timeline?prefix=shop/", "items"), AUDIT=("audit?prefix=jobs/", "items"),
    SEARCH=("search?q=shop/", "items"),
    FLAGS=("flags?", "flags"), SECRETS=("secrets?", "names"),
    ENVIRONMENTS=("environments?", "items"), SCHEMAS=("schemas?", "items"),
    GUARDS=("guards?", "items"), QUOTAS=("quotas?", "quotas"),
    ACCOUNTS=("service-accounts?", "service_accounts"), USERS=("users?", "users"),
    ROLES=("roles?", "roles"), SERVICES=("services?counts=true", None),
    SERVICE=("services/web?", None), SERVICE_EXPLAIN=("services/web:explain?", None))
EMPTY = dict(CONFLICTS="conflicts", DELIVERIES="deliveries", SINKS="sinks",
             ROLLOUT_CLIENTS="rollouts/{id}/clients", JOIN_TOKENS="cluster/tokens")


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
    def ask(self, method, path, body=None):
        answer = Exchange(self.node.port, method, "/v1/" + path, body, {}, 60).read()
        self.assertLess(answer.status, 300, (path, answer.body[:300]))
        return answer.json

    def check_pages(self, route, field, count, body):
        self.node = self.enterContext(Node(args=["--answer-bytes-max", "100000"]))
        names, listed, token = ["n%03d" % i for i in range(count)], [], ""
        for name in names:
            self.ask("PUT", f"{route}/{name}", body)
        while token is not None:
            page = self.ask("GET", f"{route}?page_size=2&page_token={token}")
            listed += [item[field] for item in page["items"]]
            token = page.get("next_page_token")
        self.assertEqual(listed, names)
        whole = Exchange(self.node.port, "GET", f"/v1/{route}?page_size=1000", None, {}, 60)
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
