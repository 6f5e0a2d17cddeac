"""Work on a config or flag is not repeated without limit for each environment, draft or key."""
import itertools

from lib.discovery import DiscoveryTest

ENVIRONMENTS = [f"e{i}" for i in range(198)]
LARGE_FLAG = {"variants": {"a": [1.5] * 40_000}, "defaultVariant": "a"}


def flags(*values):
    return {"changes": [{"kind": "flag", "key": f"f{i}", "value": value}
                        for i, value in enumerate(values)]}


class NestedWorkConfigTest(DiscoveryTest):
    def add_environments(self):
        self.put_raw({"confman/env/" + name: {"parent": "default"} for name in ENVIRONMENTS})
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
        self.must("PUT", "/v1/config/b", {"value": 1})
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
        self.put_raw({"confman/flagset/" + name: {"metadata": {}} for name in ENVIRONMENTS[20:]})
        self.must("POST", "/v1/rollouts", change(False, 100_000))

    def test_a_flag_is_switched_off_again_if_scheduled_drafts_are_too_large_to_read(self):
        off = flags({"enabled": False})
        self.must("POST", "/v1/txn", off)
        for changed in 0, 0, 0, 1:
            draft = self.must("POST", "/v1/drafts", {
                "title": "t", "changes": [{"key": "a", "value": "x" * 1_100_000}]})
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
