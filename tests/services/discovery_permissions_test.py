"""Requests are authorized by the caller's current permissions, also after they have waited."""
import concurrent.futures

from lib.discovery import DiscoveryTest

LISTS = ("health/service/web", "catalog/service/web", "catalog/services", "catalog/nodes",
         "health/state/any", "kv/app/a", "kv/app?recurse", "session/list", "event/list")


class PermissionTest(DiscoveryTest):
    def setUp(self):
        super().setUp()
        self.change_all(1)

    def change_all(self, n):
        self.must("PUT", "agent/service/register", {"Name": "web", "Port": n, "Tags": [str(n)]})
        self.must("PUT", "kv/app/a", n)
        self.must("PUT", "session/create")
        self.must("PUT", "event/fire/deploy", n)

    def assert_refused(self, queries):
        self.assertEqual([query.result()[0] for query in queries], [403] * len(queries))

    def test_blocking_queries_outlast_a_new_role(self):
        self.enable_auth()
        queries = self.block(LISTS, self.add_reader("reader", "confman/"))
        self.must("PUT", "/v1/roles/unrelated", {})
        self.change_all(2)
        for path, query in zip(LISTS, queries):
            self.assertEqual(query.result(), (200, self.must("GET", path)), path)

    def test_a_deleted_user_is_refused(self):
        self.enable_auth()
        queries = self.block(LISTS, self.add_reader("reader", "confman/"))
        self.must("DELETE", "/v1/users/reader")
        self.assert_refused(queries)

    def test_a_changed_password_is_refused(self):
        self.enable_auth()
        queries = self.block(LISTS, self.add_reader("reader", "confman/"))
        self.must("POST", "/v1/users/reader?action=password", {"password": "new"})
        self.assert_refused(queries)

    def test_a_revoked_key_is_refused(self):
        self.enable_auth()
        self.must("PUT", "/v1/service-accounts/app", {"roles": ["root"]})
        key = self.must("POST", "/v1/service-accounts/app?action=key", {})
        queries = self.block(LISTS, key["key"])
        self.must("DELETE", "/v1/service-accounts/app?key=" + key["key"].split("_")[2])
        self.change_all(2)
        self.assert_refused(queries)

    def test_enabling_authentication_ends_anonymous_queries(self):
        queries = self.block(LISTS)
        self.enable_auth()
        self.assert_refused(queries)

    def test_a_revoked_permission_counts_at_once(self):
        self.enable_auth()
        token = self.add_reader("reader", "confman/")
        queries = self.block(["kv/app/a"], token)
        self.assertEqual(len(self.must("GET", "health/service/web", token=token)), 1)
        self.must("PUT", "/v1/users/reader", {"roles": []})
        self.assertEqual(self.must("GET", "health/service/web", token=token), [])
        self.change_all(2)
        self.assert_refused(queries)

    def test_lists_have_what_the_caller_may_read(self):
        self.must("PUT", "kv/apple", 1)
        self.must("PUT", "event/fire/secret")
        self.enable_auth()
        token = self.add_reader("reader", "confman/kv/app/", "confman/event/deploy/")
        for prefix in ("app/", "app", ""):
            self.assertEqual(self.must("GET", "kv/%s?keys" % prefix, token=token), ["app/a"])
        events = self.must("GET", "event/list", token=token)
        self.assertEqual([event["Name"] for event in events], ["deploy"])

    def test_writes_are_not_refused_while_roles_are_added(self):
        self.enable_auth()
        writes = (lambda n: ("POST", "/v3/auth/role/add", {"name": "r%d" % n}),
                  lambda n: ("PUT", "/v1/config/a", {"value": n}),
                  lambda n: ("PUT", "agent/service/register", {"Name": "web", "Port": n}))
        with concurrent.futures.ThreadPoolExecutor(len(writes)) as pool:
            statuses = pool.map(lambda w: {self.call(*w(n))[0] for n in range(100)}, writes)
        self.assertLessEqual(set().union(*statuses), {200, 201})
