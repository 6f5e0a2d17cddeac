"""The items of a request share one budget, so its work is not the product of their limits."""
import json

import pytest

from lib.eureka import info
from lib.node import ServerTest, confman_only
from lib.protocols import Exchange, b64


@confman_only
@pytest.mark.check
class RequestBudget(ServerTest):
    args = ("--trusted-proxies", "127.0.0.1")

    def ask(self, method, path, body=None, host="10.0.0.5"):
        return Exchange(self.node.port, method, path, body, {"X-Forwarded-For": host}, 120).read()

    def must(self, *request):
        answer = self.ask(*request)
        self.assertLess(answer.status, 300, answer.body)
        return answer

    def put_raw(self, pairs):
        for key, value in pairs:
            self.must("POST", "/v3/kv/put", dict(key=b64(key), value=b64(value)))

    def test_compiling_more_schemas_than_the_cache_holds_is_refused(self):
        schema = b64(json.dumps(dict(allOf=[dict(pattern="(?:abcdefgh){2000}")] * 16)))
        self.must("POST", "/v3/kv/txn", dict(success=[
            dict(request_put=dict(key=b64("confman/schema/s/" + "s/" * i), value=schema))
            for i in range(70)]))
        changes = [dict(key="s/" * 100 + str(i), value=True) for i in range(10)]
        self.must("POST", "/v1/txn?dry_run=true", dict(changes=changes[:1]))
        refused = self.ask("POST", "/v1/txn?dry_run=true", dict(changes=changes))
        self.assertIn(b"change fewer keys at once", refused.body)

    def test_diffs_become_coarse(self):
        for environment, period in (("one", 97), ("two", 101)):
            text = "".join("a\n" if i % period else "b\n" for i in range(9900))
            self.put_raw(("confman/config/%s/t%02d" % (environment, i), text) for i in range(20))
        diff = self.must("GET", "/v1/diff?prefix=t&environment=one&to_environment=two").json
        removed = [item["text"].count("\n-") for item in diff["items"]]
        self.assertEqual(len(removed), 20)
        self.assertLess(removed[0], 200)
        self.assertGreater(removed[-1], 9000)

    def test_a_long_eureka_delta_omits_deletions_of_instances_that_moved(self):
        def register(host, address):
            self.must("POST", "/eureka/apps/SHOP", dict(instance=info("shop", host)), address)

        hosts = ["h%d" % i for i in range(100)]
        for host in hosts:
            register(host, "10.0.0.5")
            self.must("DELETE", "/eureka/apps/SHOP/%s:shop:8080" % host)
        for host in hosts[::2]:
            register(host, "10.0.0.6")
        self.assertIn(b"10.0.0.6", self.must("GET", "/v1/services/shop").body)
        apps = self.must("GET", "/eureka/apps/delta").json["applications"]["application"]
        self.assertCountEqual(
            [(one["hostName"], one["actionType"]) for app in apps for one in app["instance"]],
            [(host, "DELETED" if i % 2 else "ADDED") for i, host in enumerate(hosts)])
