"""A batch validates each step again, so other clients' writes cannot make its result invalid."""
import unittest

from lib.node import Node, confman_only, wait_until
from lib.pipelined import pipelined
from lib.protocols import Exchange

IMPORT = "/v1/import?format=json&prefix=app/&replace=true"
QUOTA = "/v1/quotas/prefix/confman/config/default/app/"
FILLER = {"k%04d" % i: i for i in range(9000)}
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

    def ended(self):
        wait_until(lambda: self.call("GET", "/v1/batches/1")["state"] != "running", 60,
                   "the batch ends")
        return self.call("GET", "/v1/batches/1")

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

    def test_a_value_that_was_invalid_before_does_not_stop_the_batch(self):
        self.put("app/z", 50)
        self.put("other", dict(p="${app/z}"))
        self.call("PUT", "/v1/schemas/other", AT_MOST_10)
        self.call("POST", IMPORT, dict(FILLER, z=60))
        self.assertEqual(self.resolved("other"), dict(p=60))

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
            self.interrupt(after=after)
            undo = self.call("POST", "/v1/rollback", dict(batch=1))
            refusal = self.call("POST", "/v1/batches/1:resume", status=[409])
            self.assertIn("undone", refusal["detail"])
        self.call("POST", "/v1/rollback", dict(batch=undo["batch"]))
        self.resume()
