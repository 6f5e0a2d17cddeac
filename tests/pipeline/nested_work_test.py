"""Work that multiplies two parts of the input is avoided, or counted and refused."""
import contextlib
import fnmatch
import itertools
import random
import unittest

from lib.discovery import DiscoveryTest, b64
from lib.node import confman_only, peak_memory_kib
from lib.vault_servers import Confman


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
        self.must("PUT", "/v1/flags/p", {"percentage": 100, "bucketing": "flagd3"})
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
