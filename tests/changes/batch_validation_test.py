"""A batch validates each step again, so other clients' writes cannot make its result invalid."""
import unittest

import pytest

from lib.node import Node, confman_only, wait_until
from lib.pipelined import pipelined
from lib.protocols import Exchange

IMPORT = "/v1/import?format=json&prefix=app/&replace=true"
QUOTA = "/v1/quotas/prefix/confman/config/default/app/"
FILLER = {"k%04d" % i: i for i in range(9000)}
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")
FLAGS = dict.fromkeys(["a", "z", *list(FILLER)[:400]], FLAG)
AT_MOST_10 = dict(properties=dict(p=dict(maximum=10)))


@confman_only
class BatchValidation(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(Node())

    def call(self, method, path, body=None, status=(200, 201, 204)):
        answer = Exchange(self.node.port, method, path, body, {}, 60).read()
        self.assertIn(answer.status, status, (path, answer.body[:300]))
        return answer.json if answer.body else None

    def put(self, key, value):
        self.call("PUT", "/v1/config/" + key, dict(value=value))

    def resolved(self, key):
        return self.call("GET", "/v1/config/%s?resolve=true" % key)["value"]

    def ended(self, batch=1):
        path = "/v1/batches/%d" % batch
        wait_until(lambda: self.call("GET", path)["state"] != "running", 60, "the batch ends")
        return self.call("GET", path)

    def interrupt(self, query="", after=8000, **configs):
        """Starts an import, and stops it with a quota among the keys that begin with "k"."""
        pipelined(self.node, ("POST", IMPORT + "&wait=false" + query, dict(FILLER, **configs)),
                  ("PUT", QUOTA, dict(max_keys=after)))
        self.assertEqual(self.ended()["state"], "stopped")
        self.call("DELETE", QUOTA)

    def resume(self, why=None):
        self.call("POST", "/v1/batches/1:resume")
        batch = self.ended()
        self.assertEqual(batch["state"], "stopped" if why else "done", batch)
        self.assertIn(why or "", batch.get("why", ""))

    def test_a_target_changes(self):
        self.put("other", 5)
        self.call("PUT", "/v1/schemas/app/y", AT_MOST_10)
        self.interrupt(y=dict(p="${other}"))
        self.put("other", 50)
        self.resume("app/y")
        self.call("GET", "/v1/config/app/y", status=[404])
        self.put("other", 7)
        self.resume()
        self.assertEqual(self.resolved("app/y"), dict(p=7))

    def test_an_imported_config_may_exceed_the_limits_of_a_single_write(self):
        configs = dict(a="x" * (3 << 20), z=[0] * 300000)
        self.call("POST", IMPORT, configs)
        for name, value in configs.items():
            self.assertTrue(self.resolved("app/" + name) == value, name)

    def test_a_target_is_deleted(self):
        self.put("other", 5)
        self.interrupt(y="${other}")
        self.call("DELETE", "/v1/config/other")
        self.resume("is no config")

    def test_a_cycle_is_closed(self):
        self.put("other", 5)
        self.put("app/y", 1)
        self.interrupt(y="${other}")
        self.put("other", "${app/y}")
        self.resume("app/y")

    def test_a_write_in_flight_cannot_close_a_cycle(self):
        for i in range(1, 41):
            self.put("other%d" % i, 1)
            self.put("app/%d/z" % i, 1)
            configs = dict.fromkeys(list(FILLER)[:130 + 40 * (i % 4)], 1)
            self.call("POST", "/v1/import?format=json&wait=false&prefix=app/%d/" % i,
                      dict(configs, z="${other%d}" % i), status=[202])
            self.call("PUT", "/v1/config/other%d" % i, dict(value="${app/%d/z}" % i),
                      status=[200, 409])
            self.ended(i)
            self.assertEqual(str(self.resolved("other%d" % i)), "1")

    def test_a_key_to_delete_gets_a_referrer(self):
        for query, why in ("", "refers to it"), ("&force=true", None):
            self.setUp()
            self.put("app/z", 1)
            self.interrupt(query)
            self.put("other", "${app/z}")
            self.resume(why)

    def test_a_value_that_is_invalid_between_steps_must_end_valid(self):
        self.put("other", 5)
        self.put("app/z", dict(p=50))
        self.call("PUT", "/v1/schemas/app/a", dict(properties=dict(z=AT_MOST_10)))
        self.interrupt(a=dict(z="${app/z}"), z=dict(p="${other}"))
        self.assertEqual(self.resolved("app/a"), dict(z=dict(p=50)))
        self.put("other", 60)
        self.resume("app/a")
        self.put("other", 6)
        self.resume()
        self.assertEqual(self.resolved("app/a"), dict(z=dict(p=6)))

    def test_a_write_breaks_a_value_that_is_invalid_between_steps(self):
        for compacts in False, True:
            self.setUp()
            self.put("app/z", 50)
            self.put("other", dict(p="${app/z}"))
            self.call("PUT", "/v1/schemas/app/b", dict(items=AT_MOST_10))
            valid = {"a%d" % i: "${other}" for i in range(300)}
            self.interrupt(b=["${other}"], z=5, **valid)
            self.put("other", dict(p=60))
            if compacts:
                revision = self.call("PUT", "/v1/config/x", dict(value=1))["revision"]
                self.call("POST", "/v3/kv/compaction", dict(revision=revision))
            for _ in range(2):
                self.resume("app/b in default violates its schema")
            self.put("other", dict(p=6))
            self.resume()

    def test_a_write_breaks_the_result_in_an_inheriting_environment(self):
        for name, parent in ("a", "default"), ("b", "a"):
            self.call("PUT", "/v1/environments/" + name, dict(parent=parent))
        self.put("app/z", 50)
        self.put("other", dict(p="${app/z}"))
        self.call("PUT", "/v1/schemas/app/b", dict(items=AT_MOST_10))
        self.interrupt(b=["${other}"], z=5)
        self.put("other?environment=b", dict(p=60))
        self.resume("app/b in b violates its schema")

    @pytest.mark.check
    def test_an_unrelated_write_does_not_start_a_verification(self):
        self.call("POST", "/v1/import?format=json", dict(dict.fromkeys(FILLER, "${t}"), t=1))
        # Verifying every config in all of these environments would take many minutes.
        for k in range(8):
            names = ["/v1/environments/e%d" % (100 * k + i) for i in range(100)]
            pipelined(self.node, *[("PUT", name, dict(parent="default")) for name in names])
        pipelined(self.node, ("POST", IMPORT + "&wait=false", dict.fromkeys(list(FILLER)[:900], 1)),
                  ("PUT", "/v1/config/unrelated", dict(value=1)))
        self.assertEqual(self.ended(2)["state"], "done")

    def test_force_does_not_excuse_a_config_of_the_batch(self):
        self.put("app/z", 1)
        self.put("other", 1)
        self.interrupt("&force=true", a="${other}")
        self.put("other", "${app/z}")
        self.resume("app/a in default has a reference that does not resolve")
        self.call("POST", "/v1/rollback", dict(batch=1))
        self.assertEqual(str(self.resolved("other")), "1")

    def test_a_value_that_was_invalid_before_does_not_stop_the_batch(self):
        self.call("POST", IMPORT, dict(a=50, z=5))
        self.put("other", ["${app/a}", "${app/z}"])
        self.call("PUT", "/v1/schemas/other", dict(items=dict(maximum=10)))
        self.interrupt(a=5, z=60)
        self.call("PUT", "/v1/schemas/other", dict(items=dict(maximum=10)))  # changes nothing
        self.resume()
        self.assertEqual(self.resolved("other"), [5, 60])

    def test_thousands_of_validated_configs_refer_to_a_later_key(self):
        hosts = ["h%d.example" % i for i in range(100)]
        self.call("PUT", "/v1/schemas/app/s/", dict(properties=dict(
            hosts=dict(type="array", items=dict(type="string", pattern="^[a-z0-9.]+$")))))
        services = {"s/%d" % i: dict(hosts="${app/z}") for i in range(2500)}
        self.call("POST", IMPORT, dict(services, z=hosts))
        self.assertEqual(self.resolved("app/s/0"), dict(hosts=hosts))

    def test_a_rollback_restores_a_flag_whose_prerequisite_was_missing(self):
        self.call("PUT", "/v1/flags/a", dict(FLAG, prerequisites=[dict(flag="z", variant="on")]))
        revision = self.call("PUT", "/v1/config/other", dict(value=1))["revision"]
        self.call("POST", "/v1/import?format=flags", dict(flags=FLAGS))
        done = self.call("POST", "/v1/rollback", dict(everything=True, revision=revision))
        self.assertEqual(done["changed"], len(FLAGS))

    def test_an_undo_that_a_rollout_would_override_is_refused(self):
        old = dict(FLAG, defaultVariant="off")
        for flags in dict(a=old), FLAGS, dict(a=old):
            self.call("POST", "/v1/import?format=flags", dict(flags=flags))
        self.call("POST", "/v1/rollouts", dict(changes=[dict(kind="flag", key="a", value=FLAG)],
                                               waves=[dict(percent=50)], bake_s=3600))
        refusal = self.call("POST", "/v1/rollback", dict(batch=1), status=[409])
        self.assertEqual(refusal["code"], "rollout_under_way")

    def test_references_to_every_later_key(self):
        values = {"z%03d" % i: i for i in range(333)}
        references = {"a%03d" % i: dict(p="${app/z%03d}" % (332 - i)) for i in range(333)}
        self.call("POST", IMPORT, dict(values, **references))
        self.assertEqual(self.resolved("app/a000"), dict(p=332))
        # Reversing the references creates cycles between the steps, but none in the result.
        self.call("POST", IMPORT, {**dict.fromkeys(references, 1),
                                   **{key: "${app/a%s}" % key[1:] for key in values}})
        self.call("POST", "/v1/rollback", dict(batch=2))
        self.assertEqual(self.call("POST", IMPORT, dict(only=1))["changed"], 667)

    def test_an_undone_batch_cannot_be_resumed(self):
        for after in 40, 8000:
            self.setUp()
            self.put("app/k0001", "1")  # The batch changes only its type.
            self.interrupt(after=after)
            undo = self.call("POST", "/v1/rollback", dict(batch=1))
            refusal = self.call("POST", "/v1/batches/1:resume", status=[409])
            self.assertIn("undone", refusal["detail"])
        self.call("POST", "/v1/rollback", dict(batch=undo["batch"]))
        self.resume()
