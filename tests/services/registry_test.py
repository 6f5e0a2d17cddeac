"""Registry requests that overlap with changes: they obey current permissions, and IDs stay
unique."""
import concurrent.futures
from base64 import b64decode

from lib.discovery import SECONDS, DiscoveryTest
from lib.eureka import info
from lib.http_client import b64
from lib.hung_disk import hung_disk
from lib.node import wait_until

LISTS = ("health/service/web", "catalog/service/web", "catalog/services", "catalog/nodes",
         "health/state/any", "kv/app/a", "kv/app?recurse", "session/list", "event/list")


class PermissionTest(DiscoveryTest):
    """Requests are authorized by the caller's current permissions, also after they have waited."""

    def setUp(self):
        super().setUp()
        self.change_all(1)

    def change_all(self, n):
        self.must("PUT", "agent/service/register", {"Name": "web", "Port": n, "Tags": [str(n)]})
        self.must("PUT", "catalog/register", {"Node": "n%d" % n, "Address": "192.0.2.1",
                                              "Check": {"Name": "c"}})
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


class ContentTypeTest(DiscoveryTest):
    def test_a_form_is_refused_for_its_content_type(self):
        answer = self.node.rest.expect(415, "POST", "register", {"service": "web"}, headers={
            "content-type": "application/x-www-form-urlencoded"})
        self.assertIn("Content-Type: application/json", answer.json["detail"])


def service(name, check="X", **more):
    return "agent/service/register", {"Name": name, "Check": {"CheckID": check, "TTL": "1h"},
                                      **more}


class RegistryRaces(DiscoveryTest):
    """Instance IDs and check IDs stay unique on a host when registrations are concurrent."""
    args = ("--election-timeout-ms", "50000")

    def race(self, *requests, method="PUT"):
        """Has the requests proposed in order before any is applied, and returns their statuses."""
        def pending():
            return self.metric("etcd_server_proposals_pending")
        sent = []
        wait_until(lambda: not pending(), SECONDS, "no write is pending")
        with hung_disk(self.node):
            for request in requests:
                before = pending()
                sent.append(self.send(method, *request))
                wait_until(lambda: pending() > before, SECONDS, "the request is proposed")
        return [request.result()[0] for request in sent]

    def owners(self, check="X"):
        return sorted(c["ServiceName"] for c in self.must("GET", "health/state/any")
                      if c["CheckID"] == check)

    def add_writers(self, *names):
        self.enable_auth()
        for name in names:
            self.add_reader(name)
            self.must("PUT", "/v1/roles/" + name, {"permissions": [
                {"right": "readwrite", "prefix": "confman/%s/default/%s/" % (kind, name)}
                for kind in ("service", "health", "maintenance")]})
        return [self.login(name) for name in names]

    def test_one_owner_keeps_a_check_id(self):
        node = self.must("GET", "agent/self")["Config"]["NodeName"]
        catalog = "catalog/register", {
            "Node": node, "SkipNodeUpdate": True, "Service": {"Service": "c"},
            "Check": {"Name": "Z", "ServiceID": "c"}}
        for check, later in (("X", service("b")),
                             ("Y", ("agent/check/register", {"Name": "Y", "TTL": "1h"})),
                             ("Z", catalog),
                             ("service:d", service("d", ""))):
            self.assertEqual(self.race(service("a", check), later), [200, 200])
            self.assertEqual(len(self.owners(check)), 1, check)

    def test_a_eureka_instance_does_not_replace_another(self):
        for pair in (("a", "a:b"), ("b", "a:b")), (("c", "h"), ("c", "c:h")):
            requests = [("/eureka/apps/" + app, {"instance": info(app, "h", instanceId=id)})
                        for app, id in pair]
            self.assertEqual(self.race(*requests, method="POST"), [204, 409])
            self.assertEqual([self.call("PUT", "/eureka/apps/%s/%s" % one)[0] for one in pair],
                             [200, 404])

    def test_the_registration_of_a_second_user_is_reverted(self):
        a, b = self.add_writers("a", "b")
        self.assertEqual(self.race((*service("a"), a), (*service("b"), b)), [200, 403])
        self.assertEqual(self.owners(), ["a"])
        self.assertEqual(self.race((*service("a", "", ID="i"), a), (*service("b", "", ID="i"), b)),
                         [200, 403])
        self.assertEqual(self.must("GET", "catalog/service/b"), [])
        self.must("PUT", *service("b", "own", Port=1), b)
        self.assertEqual(self.race((*service("a", "Y"), a), (*service("b", "Y", Port=2), b)),
                         [200, 403])
        self.assertEqual((self.owners("Y"), self.owners("own")), (["a"], ["b"]))
        self.assertEqual(self.must("GET", "agent/service/b")["Port"], 1)

    def test_a_revert_does_not_undo_or_fail_a_third_request(self):
        a, b = self.add_writers("a", "b")
        for check, third, status in (("X", (*service("b"), b), 403),
                                     ("Y", (*service("a", "Y", ID="a2"), a), 200),
                                     ("Z", service("b", "Z"), 200)):
            self.assertEqual(self.race((*service("a", check), a), (*service("b", check), b), third),
                             [200, 403, status])
            self.assertEqual(self.owners(check), ["b" if check == "Z" else "a"])

    def test_registering_again_removes_stored_duplicates(self):
        a, = self.add_writers("a")
        self.must("PUT", *service("a"))
        stored, = self.must("POST", "/v3/kv/range", {
            "key": b64("confman/service/default/a/"),
            "range_end": b64("confman/service/default/a0")})["kvs"]
        key, value = b64decode(stored["key"]).decode(), b64decode(stored["value"])
        self.put_raw({key.replace("/a", "/b%d" % i): value.replace(b'"a"', b'"b%d"' % i)
                      for i in range(80)})
        self.must("PUT", *service("a", Port=1), a)
        self.assertEqual(len(self.owners()), 81)
        self.must("PUT", *service("a", Port=1))
        self.assertEqual(self.owners(), ["a"])
