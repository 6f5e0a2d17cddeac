"""The items of a request share one budget, so its work is not the product of their limits."""
import json
import select

import pytest

from lib.eureka import info
from lib.node import ServerTest, confman_only, wait_until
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

    def test_other_clients_are_served_while_a_large_file_is_encoded(self):
        name = "é" * 20
        self.must("PUT", "/v1/config/wide/k", dict(value={name: [7] * 40000}))
        for i in range(3):
            self.must("PUT", "/v1/config/deep/k%d" % i,
                      dict(value=json.loads("[" * 30 + "7," * 49999 + "7" + "]" * 30)))

        def overtaken(path, ending, count):
            large, served = Exchange(self.node.port, "GET", path, None, {}, 120), 0
            while served < 5 and not select.select([large.connection.sock], [], [], 0)[0]:
                self.must("GET", "/spring/small-default.yml")
                served += 1
            self.assertEqual(large.read().body.count(ending), count)
            return served == 5

        for case in (("/spring/wide/default", b'":7', 40000),
                     ("/spring/wide-default.yml", b" 7\n", 40000),
                     ("/v1/document?prefix=wide&format=properties", b"=7\n", 40000),
                     ("/v1/export?prefix=deep/&format=yaml", b" 7\n", 150000)):
            wait_until(lambda case=case: overtaken(*case), 60, case[0])
            # Clients give up while their files are being encoded or are waiting for that.
            abandoned = [Exchange(self.node.port, "GET", case[0], None, {}, 120) for _ in range(4)]
            self.must("GET", "/version")
            for exchange in abandoned:
                exchange.close()

    def test_a_streamed_yaml_export_with_large_values(self):
        values = {"k%03d" % i: ["x" * (1 if i % 125 else 70000)] for i in range(251)}
        self.must("POST", "/v1/import?format=json&prefix=mixed/", values)
        self.assertEqual(self.must("GET", "/v1/export?format=yaml&prefix=mixed/").body.decode(),
                         "".join('%s:\n  - "%s"\n' % (k, v[0]) for k, v in values.items()))

    def test_a_page_of_large_values_ends_early(self):
        for route in "/v1/config", "/v1/keys":
            for i in range(18):
                self.must("PUT", "%s/page/%d" % (route, i), dict(value="x" * (1 << 20)))
            first = self.must("GET", route + "?prefix=page/").json
            last = self.must("GET", route + "?prefix=page/&page_token=" + first["next_page_token"])
            self.assertEqual((len(first["items"]), len(last.json["items"])), (16, 2))

    def test_parsing_the_configs_that_refer_to_a_changed_one_is_limited(self):
        self.must("PUT", "/v1/config/target", dict(value=1))
        for i in range(18):
            self.must("PUT", "/v1/config/refer/%d" % i, dict(value=["${target}"] + [0] * 250000))
        self.must("PUT", "/v1/schemas/refer/", dict(type="array"))
        refused = self.ask("PUT", "/v1/config/target", dict(value=2))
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
