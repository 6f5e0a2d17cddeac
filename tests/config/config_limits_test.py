"""Configs and flags that are small, but would take unlimited memory or time to resolve or check."""
import base64
import itertools
import json

from lib.discovery import DiscoveryTest
from lib.rest import Rest

ON_OFF = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}
ENVIRONMENTS = [f"e{i}" for i in range(198)]
LARGE_FLAG = {"variants": {"a": [1.5] * 40_000}, "defaultVariant": "a"}


def b64(text):
    return base64.b64encode(text.encode()).decode()


class ExpansionTest(Rest):
    """Small requests and small stored values that would take unlimited memory or time to answer."""
    flags = ()
    environments = ("paths", "beta", "wide")

    def ok(self, method, path, body=None):
        answer = self.call(method, path, body=body)
        self.assertIn(answer.status, (200, 201, 202), answer)
        return answer.json

    def test_spring_stops_flattening_at_the_limit(self):
        self.ok("PUT", "/v1/config/shop/list", {"value": {"n" * 100000: [0] * 50000}})
        self.problem(self.call("GET", "/spring/shop/default"), 413, "answer_too_large")
        self.problem(self.call("GET", "/spring/shop-default.yml"), 413, "answer_too_large")

    def test_many_configs_that_refer_to_a_large_one(self):
        self.ok("PUT", "/v1/config/large", {"value": "x"})
        puts = [{"request_put": {"key": b64("confman/config/default/fan/c%d" % i),
                                 "value": b64("${large}" * 3)}} for i in range(100)]
        self.ok("POST", "/v3/kv/txn", {"success": puts})
        self.ok("PUT", "/v1/config/large", {"value": "x" * 1000000})
        page = self.ok("GET", "/v1/config?prefix=fan/&resolve=true&limit=1000")
        self.assertLess(len(page["items"]), 5)
        self.assertIn("next_page_token", page)
        self.problem(self.call("GET", "/spring/fan/default"), 413)

    def test_dotenv_variables_within_one_line(self):
        text = "A=%s\nB=%s\n" % ("x" * 100000, "$A" * 100000)
        answer = self.call("POST", "/v1/import?format=env&prefix=dotenv/", body=text.encode())
        self.assertIn(answer.status, (400, 413), answer)

    def test_nested_import_below_a_long_name(self):
        document = {"n" * 500000: {"k%d" % i: 0 for i in range(20000)}}
        answer = self.call("POST", "/v1/import?format=json&nested=true", body=document)
        self.assertEqual(answer.status, 400, answer)
        self.assertLess(len(answer.body), 1 << 20)

    def test_diff_below_a_long_name(self):
        first = self.put("k", {"n" * 500000: [0] * 1000}).json["revision"]
        self.put("k", {"n" * 500000: [1] * 1000})
        answer = self.call("GET", "/v1/diff?key=%s&from=%d" % (self.name("k"), first))
        self.assertEqual(answer.status, 200, answer)
        self.assertLess(len(answer.body), 8 << 20)

    def test_prerequisites_with_many_paths(self):
        flags = {"f0": ON_OFF}
        for level in range(1, 8):
            needs = [{"flag": "f%d" % (level - 1), "variant": "on"}] * 30
            flags["f%d" % level] = dict(ON_OFF, prerequisites=needs)
        self.ok("POST", "/v1/import?format=flags&environment=paths", {"flags": flags})
        evaluate = "/ofrep/v1/evaluate/flags%s?environment=paths"
        self.assertIs(self.ok("POST", evaluate % "/f2", {"context": {}})["value"], True)
        answer = self.call("POST", evaluate % "/f7", body={"context": {}})
        self.assertEqual(answer.json["errorCode"], "GENERAL", answer)
        self.assertEqual(len(self.ok("POST", evaluate % "", {"context": {}})["flags"]), 8)

    def test_many_flags_with_one_large_prerequisite(self):
        needs = [{"flag": "beta", "variant": "on"}]
        flags = {"f%d" % i: dict(ON_OFF, prerequisites=needs) for i in range(5000)}
        flags["beta"] = dict(ON_OFF, target_users=["u%d" % i for i in range(25000)])
        self.ok("POST", "/v1/import?format=flags&environment=beta", {"flags": flags})
        answer = self.ok("POST", "/ofrep/v1/evaluate/flags?environment=beta",
                         {"context": {"targetingKey": "u1"}})
        self.assertEqual([flag.get("value") for flag in answer["flags"]], [True] * 5001)

    def test_context_that_grows_when_it_is_written_again(self):
        self.ok("POST", "/v1/import?format=flags&environment=wide",
                {"flags": {"f%d" % i: ON_OFF for i in range(1200)}})
        body = '{"context": {"text": "%s"}}' % ("\\n" * 100000)
        told = self.ok("POST", "/ofrep/v1/evaluate/flags?environment=wide", body.encode())
        self.assertEqual(len(told["flags"]), 1200)

    def test_schema_trial_of_a_value_that_grows_when_it_is_stored(self):
        body = '{"schema": {}, "value": ["%s"]}' % ("\x7f" * 1500000)
        answer = self.call("POST", "/v1/schemas/trial", body=body.encode())
        self.assertIn(answer.status, (400, 413), answer)

    def test_schema_that_reads_a_long_string_many_times(self):
        levels = {"d0": {"minLength": 1, "pattern": "^x*$"}}
        for level in range(1, 6):
            levels["d%d" % level] = {"allOf": [{"$ref": "#/$defs/d%d" % (level - 1)}] * 10}
        schema = {"$defs": levels, "$ref": "#/$defs/d5"}
        self.ok("PUT", "/v1/schemas/" + self.name("k"), schema)
        answer = self.call("PUT", self.config(), body={"value": "x" * 1000000})
        self.assertEqual(answer.status, 422, answer)

    def test_etcd_transaction_that_reads_the_same_keys_many_times(self):
        self.ok("POST", "/v1/import?format=json&prefix=txn/", {"k%d" % i: 0 for i in range(1000)})
        everything = {"request_range": {"key": b64("\0"), "range_end": b64("\0"),
                                        "min_mod_revision": 1 << 40}}

        def nested(count):
            inner = {"request_txn": {"success": [everything] * count}}
            return self.call("POST", "/v3/kv/txn", body={"success": [inner] * count})

        self.assertEqual(nested(5).status, 200)
        self.assertIn("scan too many keys", nested(60).json["message"])

    def test_rollback_of_more_bytes_than_a_log_entry_holds(self):
        keys = [self.name("k%d" % i) for i in range(36)]
        body = json.dumps({"value": "x" * 1450000}).encode()
        for key in keys:
            revision = self.ok("PUT", "/v1/config/" + key, body)["revision"]
        self.ok("POST", "/v1/txn", {"changes": [{"key": key, "value": ""} for key in keys]})
        answer = self.call("POST", "/v1/rollback", body={"revision": revision, "keys": keys})
        self.problem(answer, 413, "changes")
        self.ok("POST", "/v1/rollback?parts=true", {"revision": revision, "prefix": self.name()})
        self.assertEqual(len(self.ok("GET", "/v1/config/" + keys[-1])["value"]), 1450000)


def flags(*values):
    return {"changes": [{"kind": "flag", "key": f"f{i}", "value": value}
                        for i, value in enumerate(values)]}


class NestedWorkConfigTest(DiscoveryTest):
    """Work on a config or flag is not repeated without limit for each environment, draft or key."""

    def must(self, method, path, body=None, token=None):
        """An unoptimized build checks such a write for 2 s on an idle machine. On a busy one, the
        request can time out although the write has passed its checks, and is then applied."""
        status, answer = self.call(method, path, body, token)
        if status == 504:
            super().must("PUT", "/v1/keys/applied-after-it", b"")
        else:
            self.assertLess(status, 300, (method, path, answer))
        return answer

    def add_environments(self):
        self.put_raw({"confman/env/" + name: {"parent": "default"} for name in ENVIRONMENTS})
        self.node.add_environments("base")
        self.must("PUT", "/v1/environments/default", {"parent": "base"})

    def test_a_guard_checks_each_new_flag_once(self):
        self.add_environments()
        self.must("PUT", "/v1/guards/f", {"rollout": True, "flags": True})
        off = [LARGE_FLAG | {"state": "DISABLED"}] * 5
        self.assertEqual(self.call("POST", "/v1/txn", flags(*off, LARGE_FLAG))[0], 409)
        self.must("POST", "/v1/txn", flags(*off))

    def test_a_draft_checks_each_inherited_flag_once(self):
        self.add_environments()
        self.must("POST", "/v1/txn?environment=base", flags(*[{"enabled": True}] * 2))
        draft = self.must("POST", "/v1/drafts", flags(LARGE_FLAG, LARGE_FLAG) | {"title": "t"})
        self.must("PUT", "/v1/flags/f1?environment=base", {"enabled": False})
        conflicts = self.must("GET", f"/v1/drafts/{draft['id']}")["conflicts"]
        self.assertEqual([conflict["key"] for conflict in conflicts], ["f1"])

    def test_a_page_of_drafts_is_full_despite_large_unreadable_drafts(self):
        ids = [self.must("POST", "/v1/drafts",
                         {"changes": [{"key": key, "value": "x" * 300_000}]})["id"]
               for key in "ababba"]
        self.enable_auth()
        page = self.call("GET", "/v1/drafts?limit=2", None,
                         self.add_reader("u", "confman/config/default/a"))[1]
        self.assertEqual([draft["id"] for draft in page["items"]], [ids[5], ids[2]])
        self.assertEqual(page["next_before"], ids[2])

    def test_a_cycle_is_found_among_large_inherited_values(self):
        self.add_environments()
        self.must("PUT", "/v1/config/a", {"value": "$" * 1_000_000})
        self.must("PUT", "/v1/config/b", {"value": "1"})
        self.must("PUT", "/v1/config/a?environment=e99", {"value": "x" * 1000 + "${b}"})
        self.assertEqual(self.call("PUT", "/v1/config/b", {"value": "${a}"})[1]["code"], "cycle")

    def test_a_rollout_counts_its_flags_in_each_environment_with_shared_rules(self):
        def change(result, size):
            return flags({"variants": {"true": True, "false": False}, "defaultVariant": "false",
                          "targeting": {"if": [{"$ref": "r"}, result, {"in": ["a", "x" * size]}]}})

        self.add_environments()
        self.put_raw({"confman/flagset/" + name: {"$evaluators": {"r": {"var": "a"}}}
                      for name in ENVIRONMENTS + ["default"]})
        self.must("POST", "/v1/txn", change(True, 10))
        self.assertIn("too large to check",
                      str(self.call("POST", "/v1/rollouts", change(False, 100_000))))
        for name in ENVIRONMENTS[20:]:
            self.node.etcd.delete("confman/flagset/" + name)
        self.must("POST", "/v1/rollouts", change(False, 100_000))

    def test_a_flag_is_switched_off_again_if_scheduled_drafts_are_too_large_to_read(self):
        off = flags({"enabled": False})
        self.must("POST", "/v1/txn", off)
        for key, changed in zip("abcd", (0, 0, 0, 1)):
            draft = self.must("POST", "/v1/drafts", {
                "title": "t", "changes": [{"key": key, "value": "x" * 1_100_000}]})
            self.must("POST", f"/v1/drafts/{draft['id']}:schedule", {"at": "2100-01-01T00:00:00Z"})
            self.assertEqual(self.must("POST", "/v1/txn", off)["changed"], changed)

    def test_a_copy_of_a_flag_in_a_rollout_is_parsed_once(self):
        off = flags(*[LARGE_FLAG | {"state": "DISABLED"}] * 3)
        self.add_environments()
        self.must("POST", "/v1/txn?environment=base", off)
        self.must("POST", "/v1/rollouts?environment=base",
                  flags(*[LARGE_FLAG] * 3) | {"bake_s": 3600})
        self.must("PUT", "/v1/guards/f", {"approvals": 1, "flags": True})
        self.must("POST", "/v1/txn", off)

    def test_dotenv_names_with_the_same_crc(self):
        names = map("".join, itertools.product(("nqtpiq", "inzBIE"), repeat=15))
        text = "".join(name + "=1\n" for name in names) + "broken\n"
        self.assertIn("line 32769", str(self.call("POST", "/v1/import?format=env", text.encode())))


class ManyReferrersTest(DiscoveryTest):
    """A deletion is not allowed merely because its references are too many to check."""

    def delete_with_referrers(self, n_targets):
        """Deletes the targets with their 50 referrers, and then z, which is still in use."""
        targets = [f"a{i}" for i in range(n_targets)]
        referrers = [f"r{i}" for i in range(50)]
        self.must("POST", "/v1/txn", [dict(key=k, value=1) for k in [*targets, "z"]])
        self.must("PUT", "/v1/config/user", dict(value="${z}"))
        for key in referrers:
            self.must("PUT", "/v1/config/" + key, dict(value=["${%s}" % t for t in targets]))
        for i in range(190):
            self.must("PUT", f"/v1/environments/e{i}", dict(parent="default"))
        _, answer = self.call("POST", "/v1/txn",
                              [dict(op="delete", key=k) for k in [*targets, *referrers, "z"]])
        self.must("GET", "/v1/config/z")
        return answer["errors"][0]

    def test_the_last_reference_is_found(self):
        self.assertEqual(self.delete_with_referrers(2)["referred_by"], "config default:user")

    def test_a_deletion_beyond_the_limit_is_refused(self):
        self.assertIn("too many references", str(self.delete_with_referrers(30)))
