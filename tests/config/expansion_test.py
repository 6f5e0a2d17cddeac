"""Small requests and small stored values that would take unlimited memory or time to answer."""
import base64
import json

from lib.rest import Rest

ON_OFF = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}


def b64(text):
    return base64.b64encode(text.encode()).decode()


class ExpansionTest(Rest):
    flags = ()

    def ok(self, method, path, body=None):
        answer = self.call(method, path, body=body)
        self.assertIn(answer.status, (200, 201, 202), answer)
        return answer.json

    def test_spring_stops_flattening_at_the_limit(self):
        self.ok("PUT", "/v1/config/shop/list", {"value": {"n" * 100000: [0] * 50000}})
        self.problem(self.call("GET", "/spring/shop/default"), 413, "answer_too_large")
        self.problem(self.call("GET", "/spring/shop-default.yml"), 413, "answer_too_large")

    def test_many_configs_that_refer_to_a_large_one(self):
        self.ok("PUT", "/v1/config/large", {"value": "x" * 1000000})
        puts = [{"request_put": {"key": b64("confman/config/default/fan/c%d" % i),
                                 "value": b64("${large}" * 3)}} for i in range(100)]
        self.ok("POST", "/v3/kv/txn", {"success": puts})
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
        self.problem(answer, 413, "request_too_large")
        self.ok("POST", "/v1/rollback", {"revision": revision, "prefix": self.name()})
        self.assertEqual(len(self.ok("GET", "/v1/config/" + keys[-1])["value"]), 1450000)
