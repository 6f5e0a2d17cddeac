"""Durations, dates and numbers that users write: what is accepted, and what it means."""
import json

from lib.command import CommandTest

FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


class InputFormats(CommandTest):
    def test_rollout_durations(self):
        self.cli("flag", "set", "f", json.dumps(FLAG))
        start = ("rollout", "start", "f", json.dumps(dict(FLAG, defaultVariant="on")), "--flag",
                 "--dry-run", "--output", "json", "--bake")
        for text, seconds in (("1h30m", 5400), ("90", 90), ("5M", 300), ("1d", 86400)):
            self.assertEqual(json.loads(self.cli(*start, text))["bake_s"], seconds, text)
        for text in ("1h30", "1500ms", "1x"):
            self.assertIn("requires a duration", self.attempt(*start, text, status=2).stderr)

    def test_a_schedule_needs_dates_that_exist(self):
        for day, status in (("2027-02-29", 422), ("2027-04-31", 422), ("2028-02-29", 201)):
            flag = dict(FLAG, schedule={"until": day + "T00:00:00Z"})
            change = {"kind": "flag", "key": "g", "value": flag}
            answer = self.http("PUT", "/v1/flags/f", flag)
            self.assertEqual(answer.status, status, answer.body)
            answer = self.http("POST", "/v1/txn", {"changes": [change]})
            self.assertEqual(b"not a date" in answer.body, status == 422, answer.body)

    def test_imported_percentages_out_of_range(self):
        features = [{"name": name, "enabled": True, "strategies": [
            {"name": "flexibleRollout", "parameters": {"rollout": share, "stickiness": "userId"},
             "constraints": constraints}]} for name, share, constraints in (
                ("huge", 1e300, []), ("negative", -1e300, []), ("nan", "nan", []),
                ("unlisted", 100, [{"contextName": "plan", "operator": "NOT_IN"}]))]
        self.cli("flag", "import", "-", "--format", "unleash",
                 text=json.dumps({"features": features}))
        values = self.http("POST", "/ofrep/v1/evaluate/flags", {"context": {"targetingKey": "u"}})
        self.assertEqual({f["key"]: f["value"] for f in values.json["flags"]},
                         {"huge": True, "negative": False, "nan": False, "unlisted": True})
        split = {"variations": {"a": 1, "b": 2, "c": 3},
                 "defaultRule": {"percentage": {"a": 1e300, "b": -1e300, "c": 100}}}
        done = self.attempt("flag", "import", "-", "--format", "goff", status=1,
                            text=json.dumps({"split": split}))
        self.assertIn("do not add up to 100", done.stderr)
