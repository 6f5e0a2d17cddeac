"""Writes that are derived from stored state lose nothing when they arrive together."""
import json
import signal
from base64 import b64decode as unb64

from lib.discovery import DiscoveryTest, b64
from lib.eureka import info
from lib.node import wait_until

APP = "/eureka/apps/SHOP"
INSTANCE = APP + "/one"


def registration(port=80, **more):
    return {"instance": {**info("SHOP", "h1"), "instanceId": "one",
                         "port": {"$": port, "@enabled": "true"}, **more}}


class ConcurrentCase(DiscoveryTest):
    def together(self, *requests):
        """Sends the requests while the server is stopped, so that it plans them from one state."""
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            sent = [self.send(*request) for request in requests]
        finally:
            self.node.process.send_signal(signal.SIGCONT)
        return [request.result()[0] for request in sent]


class ConcurrentUpdatesTest(ConcurrentCase):
    def instances(self, service="shop"):
        return self.must("GET", "/v1/services/%s?health=any" % service)

    def test_eureka_metadata(self):
        self.must("POST", APP, registration())
        names = ["k%d" % i for i in range(10)]
        updates = [("PUT", "%s/metadata?%s=v" % (INSTANCE, name)) for name in names]
        self.assertEqual(self.together(*updates), [200] * len(names))
        self.assertLessEqual(set(names), set(self.instances()[0]["metadata"]))

        self.together(("POST", APP, registration(81)), ("PUT", INSTANCE + "/metadata?a=1"))
        self.assertEqual(self.instances()[0]["port"], 81)

        self.together(("DELETE", INSTANCE), ("PUT", INSTANCE + "/metadata?a=2"))
        self.assertEqual(self.instances(), [])

    def test_eureka_override_and_registration(self):
        self.must("POST", APP, registration(status="OUT_OF_SERVICE"))
        self.together(("PUT", INSTANCE + "/status?value=UP"),
                      ("POST", APP, registration(81, status="OUT_OF_SERVICE")))
        self.assertEqual([(i["port"], i["health"]) for i in self.instances()], [(81, "passing")])

    def test_registration_keeps_a_concurrent_maintenance(self):
        web = {"service": "web", "id": "w", "port": 80}
        name = self.must("POST", "/v1/register", web)["instance_id"]
        statuses = self.together(("PUT", "/v1/maintenance", {"instance_id": name, "on": True}),
                                 ("POST", "/v1/register", {**web, "port": 81}),
                                 ("POST", "/v1/register", {**web, "port": 82}))
        self.assertEqual(statuses, [204, 200, 200])
        self.assertEqual(self.instances("web")[0]["health"], "maintenance")

    def test_registration_during_maintenance_replaces_the_checks(self):
        web = {"service": "web", "id": "w", "port": 80, "ttl_s": 600}
        name = {"instance_id": self.must("POST", "/v1/register", web)["instance_id"]}
        self.must("PUT", "/v1/maintenance", {**name, "on": True})
        self.must("POST", "/v1/register", {**web, "ttl_s": 0})
        self.assertEqual(list(self.must("GET", "agent/checks")), ["_service_maintenance:w"])

    def test_a_moving_node_restores_no_deregistered_service(self):
        move = ("PUT", "catalog/register", {"Node": "db", "Address": "127.0.0.3"})
        remove = ("PUT", "catalog/deregister", {"Node": "db", "ServiceID": "pg"})
        for requests in ((move, remove), (remove, move)):
            self.must("PUT", "catalog/register",
                      {"Node": "db", "Address": "127.0.0.2", "Service": {"Service": "pg"}})
            self.assertEqual(self.together(*requests), [200, 200])
            self.assertEqual(self.instances("pg"), [])

    def test_consul_catalog(self):
        node = {"Node": "db", "Address": "127.0.0.2"}
        for name in "abc":
            self.must("PUT", "catalog/register", {**node, "Service": {"Service": name}})
        uuid = "40e4a748-2192-161a-0510-9bf59fe950b5"
        self.together(("PUT", "catalog/register", {**node, "ID": uuid}),
                      ("PUT", "catalog/register", {**node, "NodeMeta": {"a": "b"}}))
        self.assertEqual(self.must("GET", "catalog/node/db")["Node"]["ID"], uuid)

        self.assertEqual(
            self.together(("PUT", "catalog/deregister", {"Node": "db", "ServiceID": "a"}),
                          ("PUT", "catalog/deregister", {"Node": "db"})), [200, 200])
        self.assertEqual(list(self.must("GET", "catalog/services")), ["consul"])

        self.together(*[("PUT", "agent/service/register", {"Name": n, "ID": "x"}) for n in "ab"])
        self.must("PUT", "agent/service/deregister/x")
        self.assertEqual(list(self.must("GET", "catalog/services")), ["consul"])

        # Raw writes and merges after a partition can still leave one ID under two services.
        self.must("PUT", "catalog/register", {**node, "Service": {"Service": "a", "ID": "x"}})
        prefix = "confman/service/default/"
        key = next(kv["key"] for kv in self.raw_range(prefix + "a/") if b"db" in unb64(kv["key"])
                   and b"node-address" in unb64(kv["value"]))
        self.put_raw({unb64(key).replace(b"/a/", b"/b/"): {"name": "b", "address": "127.0.0.9"}})
        self.assertEqual(len(self.must("GET", "catalog/service/b")), 1)
        self.must("PUT", "catalog/register", {**node, "Address": "127.0.0.3"})

    def raw_range(self, prefix):
        found = self.must("POST", "/v3/kv/range",
                          {"key": b64(prefix), "range_end": b64(prefix[:-1] + "0")})
        return found.get("kvs", [])

    def test_consul_sessions_and_keys(self):
        session = self.must("PUT", "session/create", {})["ID"]
        self.assertTrue(self.must("PUT", "kv/k?flags=7&acquire=" + session, b"v"))
        self.must("POST", "/v3/kv/deleterange", {"key": b64("confman/kv/k")})
        wait_until(lambda: not self.raw_range("confman/kv-about/"), 60, "the flags are deleted")
        self.assertEqual(self.raw_range("confman/kv-lock/"), [])
        self.assertEqual(self.together(*[("PUT", "session/destroy/" + session)] * 2), [200, 200])

    def test_roles_and_users(self):
        wanted = [[{"right": "read", "prefix": "%s%d/" % (p, i)} for i in range(3)] for p in "ab"]
        puts = [("PUT", "/v1/roles/r", {"permissions": permissions}) for permissions in wanted]
        self.assertEqual(self.together(*puts), [200, 200])
        self.assertIn(self.must("GET", "/v1/roles/r")["permissions"], wanted)

        self.together(*[("PUT", "/v1/roles/" + name, {"permissions": []}) for name in "abcdef"])
        wanted = [list("abc"), list("def")]
        puts = [("PUT", "/v1/users/u", {"roles": roles}) for roles in wanted]
        self.assertEqual(self.together(*puts), [200, 200])
        self.assertIn(self.must("GET", "/v1/users/u")["roles"], wanted)

    def test_a_right_in_the_old_and_the_new_list_is_not_interrupted(self):
        """A watch ends as soon as its user may not read the key, so it notices any gap."""
        def role(prefix):
            return {"permissions": [{"right": "read", "prefix": prefix}]}

        self.enable_auth()
        tokens = [self.add_reader("old", "app/")]
        self.must("PUT", "/v1/roles/new", role("app/"))
        self.must("PUT", "/v1/service-accounts/ci", {"roles": ["old"]})
        tokens.append(self.must("POST", "/v1/service-accounts/ci?action=key", {})["key"])
        watches = []
        for token in tokens:
            sent = self.send("POST", "/v3/watch", {"create_request": {"key": b64("app/k")}}, token)
            self.addCleanup(sent.connection.close)
            watches.append(sent.connection.getresponse())

        def assert_watches_report(field):
            for watch in watches:
                self.assertIn(field, json.loads(watch.readline())["result"])

        assert_watches_report("created")
        for path, body in (("roles/old", role("app/k")), ("users/old", {"roles": ["new"]}),
                           ("service-accounts/ci", {"roles": ["new"]})):
            self.must("PUT", "/v1/" + path, body)
            self.put_raw({"app/k": b"v"})
            assert_watches_report("events")
        self.must("PUT", "/v1/roles/new", role("other/"))
        assert_watches_report("canceled")

    def test_concurrent_grants_add_up(self):
        grants = [("POST", "/v1/roles/r?action=grant", {"services": "default", "verbs": [verb]})
                  for verb in ("write", "read")]
        for request in grants:
            self.must(*request)
        wanted = self.must("GET", "/v1/roles/r")["permissions"]
        self.must("DELETE", "/v1/roles/r")
        self.assertEqual(self.together(*grants), [200, 200])
        self.assertEqual(self.must("GET", "/v1/roles/r")["permissions"], wanted)

    def test_environments(self):
        puts = [("PUT", "/v1/environments/e%d" % i, {"parent": "default"}) for i in range(8)]
        self.assertEqual(self.together(*puts), [200] * 8)
        cycle = self.together(("PUT", "/v1/environments/e0", {"parent": "e1"}),
                              ("PUT", "/v1/environments/e1", {"parent": "e0"}))
        self.assertEqual(sorted(cycle), [200, 409])
        self.assertEqual(self.together(*[("DELETE", "/v1/environments/e%d" % i) for i in (2, 3)]),
                         [200, 200])


class ClusterVersion12Test(ConcurrentCase):
    """Before the atomic command exists, users and roles are changed in steps."""
    args = ("--hold-level", "12")

    def test_roles_users_and_accounts(self):
        wanted = [[{"right": "read", "prefix": "%s%d/" % (p, i)} for i in range(3)] for p in "abc"]
        puts = [("PUT", "/v1/roles/r", {"permissions": permissions}) for permissions in wanted]
        self.assertEqual(self.together(*puts), [200] * 3)
        self.assertIn(self.must("GET", "/v1/roles/r")["permissions"], wanted)

        self.together(*[("PUT", "/v1/roles/" + name, {"permissions": []}) for name in "abcdef"])
        wanted = [list("abc"), list("def")]
        puts = [("PUT", "/v1/service-accounts/ci", {"roles": roles}) for roles in wanted]
        self.assertEqual(self.together(*puts), [200, 200])
        self.assertIn(self.must("GET", "/v1/users/service:ci")["roles"], wanted)
        self.must("DELETE", "/v1/service-accounts/ci")
        self.assertEqual(self.call("GET", "/v1/users/service:ci")[0], 404)
        self.assertEqual(self.must("GET", "/v1/cluster")["level"], 12)
