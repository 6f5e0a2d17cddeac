"""Work that multiplies two parts of the input is avoided, or counted against the request's budget
and refused."""
import contextlib
import fnmatch
import itertools
import json
import random
import select
import unittest

import pytest

from lib.discovery import DiscoveryTest
from lib.eureka import info
from lib.http_client import b64
from lib.node import ServerTest, confman_only, peak_memory_kib, wait_until
from lib.vault_servers import Confman


# Work that multiplies two parts of the input is avoided, or counted and refused.


def names(n):
    return [f"n{i}" for i in range(n)]


class NestedWorkTest(DiscoveryTest):
    def add_environments(self):
        self.put_raw({"confman/env/" + name: {"parent": "default"} for name in names(199)})

    def test_every_part_of_a_rule_counts_as_steps(self):
        for rule in ({"!": {"missing": [[1.2345678901234567e-300] * 10]}},
                     {"!": {"missing": [names(1500)]}}, {"fractional": [[False, 1]]}):
            for rounds, fits in (2, True), (400, False):
                answer = self.must("POST", "/v1/flags/f:explain", {
                    "context": {"targetingKey": "x" * 100_000}, "definition": {
                        "variants": {"true": True, "false": False}, "defaultVariant": "false",
                        "bucketing": "flagd3", "targeting": {"some": [[0] * rounds, rule]}}})
                self.assertEqual("100,000 steps" not in str(answer), fits, answer)

    def test_hashing_for_prerequisites_counts_as_steps(self):
        self.must("PUT", "/v1/flags/p", {"percentage": 99.99, "bucketing": "flagd3"})
        for name in "ab":
            self.must("PUT", "/v1/flags/" + name, {
                "enabled": True, "prerequisites": [{"flag": "p", "variant": "on"}] * 600})
        a, b, _ = self.must("POST", "/ofrep/v1/evaluate/flags",
                            {"context": {"targetingKey": "x" * 250_000}})["flags"]
        self.assertTrue(a["value"])
        self.assertIn("1,000,000 steps", b["errorDetails"])

    def test_a_large_flag_is_parsed_once_for_all_environments(self):
        flag = {"enabled": True, "metadata": dict.fromkeys(names(18_000), 0)}
        self.must("PUT", "/v1/flags/large", flag)
        self.add_environments()
        self.must("PUT", "/v1/guards/large", {"approvals": 1, "flags": True})
        self.must("PUT", "/v1/flags/large", flag | {"enabled": False})
        self.assertEqual(self.call("PUT", "/v1/flags/large", flag)[0], 409)

    def test_removed_rules_count_for_the_whole_transaction(self):
        def set_rules(count, environments, query=""):
            rules = {"$evaluators": dict.fromkeys(names(count), {"var": "a"})}
            return self.call("POST", "/v1/txn" + query, {"changes": [
                {"kind": "flagset", "environment": e, "value": rules}
                for e in names(environments)]})[0]

        self.add_environments()
        self.must("PUT", "/v1/config/a", {"value": 1})
        self.must("PUT", "/v1/config/b", {"value": "${a}"})
        self.assertEqual([set_rules(400, 3), set_rules(1, 3), set_rules(1, 1),
                          set_rules(1, 3, "?force=true")], [200, 422, 200, 200])

    def test_a_quota_counts_a_key_once_when_deletions_overlap(self):
        for seed in range(10):
            keys = [f"q{seed}/{i:02}" for i in range(31)]
            self.put_raw(dict.fromkeys(keys, 1))
            self.must("PUT", f"/v1/quotas/prefix/q{seed}/", {"max_keys": len(keys)})
            generator = random.Random(seed)
            ranges = [(a, a + generator.randrange(1, 10)) for a in generator.sample(range(21), 6)]
            freed = len({i for a, b in ranges for i in range(a, b)})
            deletes = [{"request_delete_range": {"key": b64(keys[a].encode()),
                                                 "range_end": b64(keys[b].encode())}}
                       for a, b in ranges]
            for added in freed + 1, freed:
                puts = [{"request_put": {"key": b64(f"q{seed}/{n}".encode())}}
                        for n in names(added)]
                status, _ = self.call("POST", "/v3/kv/txn", {"success": deletes + puts})
                self.assertEqual(status == 200, added == freed)

    def test_the_query_is_decoded_once_for_all_token_fields(self):
        before = peak_memory_kib(self.node)
        self.must("PUT", "agent/service/register?" + "a&" * 30_000, {"Name": "web"} | {
            "_" * a + "to" + "_" * b + "ken": "x" for a in range(20) for b in range(20)})
        self.assertLess(peak_memory_kib(self.node) - before, 60_000)


@confman_only
class NestedPolicyWorkTest(unittest.TestCase):
    def setUp(self):
        self.root = self.enterContext(contextlib.closing(Confman()))

    def assert_refused(self, answer, text):
        self.assertEqual(answer[0], 400)
        self.assertIn(text, answer[1]["errors"][0])

    def test_parameters_times_constraints(self):
        self.root.write("sys/policies/acl/p", policy="""path "secret/*" {
            capabilities = ["create", "update"]
            denied_parameters = {%s} }""" % ",".join(f'"no{n}" = []' for n in names(1000)))
        user, body = self.root.login("token/create", policies=["p"]), {"data": {"a": "1"}}
        user.must("PUT", "secret/data/x", body | dict.fromkeys(names(100), 0))
        self.assert_refused(user.ask("PUT", "secret/data/x", body | dict.fromkeys(names(6000), 0)),
                            "too many")

    def test_a_label_times_its_blocks(self):
        policy = '{"path": {"%s": [%s{}]}}'
        self.root.write("sys/policies/acl/p", policy=policy % ("a" * 1000, "{}," * 100))
        self.assert_refused(self.root.ask("PUT", "sys/policies/acl/p", {
            "policy": policy % ("a" * 1000, "{}," * 300)}), "labels")

    def test_mounts_times_policies(self):
        user = self.root.login("token/create", policies=names(1000))
        user.read("sys/internal/ui/mounts")
        for name in names(70):
            self.root.write("sys/mounts/" + name, type="transit")
        self.assert_refused(user.ask("GET", "sys/internal/ui/mounts"), "too many mounts")

    def test_globs_match_as_in_a_shell(self):
        for glob in "ab", "*", "a*a", "*ab*b", "a**b*", "*a*a*":
            self.root.write("auth/token/roles/r", allowed_policies_glob=[glob])
            for size in 1, 2, 3:
                for name in map("".join, itertools.product("ab", repeat=size)):
                    status, _ = self.root.ask("PUT", "auth/token/create/r", {"policies": [name]})
                    self.assertEqual(status == 200, fnmatch.fnmatch(name, glob), (glob, name))


@confman_only
@pytest.mark.check
class RequestBudget(ServerTest):
    """The items of a request share one budget, so its work is not the product of their limits."""
    args = ("--trusted-proxies", "127.0.0.1")

    def ask(self, method, path, body=None, host="10.0.0.5"):
        return self.node.rest.ask(method, path, body, headers={"X-Forwarded-For": host})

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
            large, served = self.node.rest.send("GET", path), 0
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
            abandoned = [self.node.rest.send("GET", case[0]) for _ in range(4)]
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

    @pytest.mark.soak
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
