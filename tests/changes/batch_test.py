"""Changes that take more than one transaction, such as imports and rollbacks: their undoing,
validation, quotas, rate limits and permissions."""
import concurrent.futures
import itertools
import json
import pathlib
import re
import subprocess
import tempfile
import unittest

import pytest

from lib.node import Node, confman_bin, confman_only, wait_until
from lib.pipelined import pipelined
from lib.rest import Rest

MANY = 1000
IMPORT = "/v1/import?format=json&prefix=app/&replace=true"
QUOTA = "/v1/quotas/prefix/confman/config/default/app/"
FILLER = {"k%04d" % i: i for i in range(9000)}
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")
FLAGS = dict.fromkeys(["a", "z", *list(FILLER)[:400]], FLAG)
AT_MOST_10 = dict(properties=dict(p=dict(maximum=10)))
TEAM_IMPORT = "/v1/import?format=json&prefix=team/&replace=true"
ROLLBACK = "/v1/rollback?force=false"
TEAM = "confman/config/default/team/"
RATE_QUOTA = "/v1/quotas/prefix/confman/config/default/slow."
PASSWORD = "long enough"


# Changes that take more than one transaction: imports, rollbacks, their undoing; each is one
# request to who asks, and goes on by itself.


class Batches(Rest):
    environments = ("batch", "digits")

    def bring(self, document, query="", environment="batch", prefix=""):
        return self.call("POST", "/v1/import?format=json&environment=%s&prefix=%s%s" % (
            environment, self.name(prefix), query), body=document)

    def done(self, answer):
        self.assertEqual(answer.status, 200, answer)
        return answer.json

    def names(self, environment="batch", prefix=""):
        told = self.call("GET", "/v1/export?format=json&environment=%s&prefix=%s" % (
            environment, self.name(prefix)))
        return json.loads(told.body)

    def many(self, word="v", count=MANY):
        return dict(("k%05d" % i, "%s %d" % (word, i)) for i in range(count))


class BatchTest(Batches):
    def test_one_request(self):
        """All of it is told in one answer; what is so already is not written again."""
        told = self.done(self.bring(self.many(), "&change_log=why"))
        self.assertEqual((told["changed"], told["unchanged"], told["change_log"]), (MANY, 0, "why"))
        self.assertEqual(len(told["items"]), MANY)
        self.assertEqual(told["items"][0]["version"], 1)
        self.assertEqual(self.names(), self.many())
        again = self.done(self.bring(dict(self.many(), k00003="other")))
        self.assertEqual((again["changed"], again["unchanged"]), (1, MANY - 1))
        newest = self.call("GET", "/v1/history/%s?environment=batch" % self.name("k00004")).json
        self.assertEqual(newest["items"][0]["change_log"], "why")

    def test_undone_as_one(self):
        """Exactly what was before: values, types, and what was not there."""
        self.done(self.bring(dict(k00001=5, k00002=dict(a=[1, 2.50]), gone="x")))
        before = self.names()
        told = self.done(self.bring(self.many(), "&replace=true&force=true"))
        self.assertEqual(self.names(), self.many())
        plan = self.done(self.call("POST", "/v1/rollback?dry_run=true",
                                   body=dict(batch=told["batch"])))
        self.assertEqual((plan["changed"], self.names()), (MANY + 1, self.many()))
        self.done(self.call("POST", "/v1/rollback", body=dict(batch=told["batch"])))
        self.assertEqual(self.names(), before)

    def test_replace_spares_what_it_is_told_to_keep(self):
        self.done(self.bring(dict(spared=1, gone=1)))
        for file in (dict(a=1), self.many()):
            self.done(self.bring(file, "&replace=true&keep=spa"))
            self.assertEqual(self.names(), dict(file, spared=1))

    def test_undo_spares_what_came_later(self):
        told = self.done(self.bring(self.many()))
        self.call("PUT", self.config("k00007") + "?environment=batch", body=dict(value="later"))
        undo = dict(batch=told["batch"])
        problem = self.problem(self.call("POST", "/v1/rollback", body=undo), 409, "conflict")
        self.assertIn("k00007 in batch was changed since", problem["detail"])
        self.done(self.call("POST", "/v1/rollback?force=true", body=undo))
        self.assertEqual(self.names(), {})

    def test_judged_as_one(self):
        """A schema, a guard and a reference find the one name of many, and nothing is written."""
        place = self.name("")
        self.call("PUT", "/v1/schemas/" + place, body=dict(type="string"))
        for wrong in (7, "${nowhere/%s}" % place):
            for dry in ("true", "false"):
                told = self.bring(dict(self.many(), k00900=wrong), "&dry_run=" + dry)
                self.assertEqual(told.status, 422, told)
                self.assertEqual(told.json["errors"][0]["key"], self.name("k00900"))
        self.assertEqual(self.names(), {})
        # What it refers to may come with it, however far behind.
        self.done(self.bring(dict(self.many(), a="${%s}" % self.name("k00999"))))
        self.call("PUT", "/v1/guards/" + place, body=dict(max_deleted_percent=20))
        for dry in ("true", "false"):
            told = self.bring(dict(a="x"), "&replace=true&dry_run=" + dry)
            self.problem(told, 409, "guard_deletes")
        self.assertEqual(len(self.names()), MANY + 1)
        for rules in ("guards", "schemas"):
            self.call("DELETE", "/v1/%s/%s" % (rules, place))

    def test_stopped_and_resumed(self):
        """A schema that comes between two steps stops it; it tells how much is written."""
        place = self.name("")
        path = "/v1/import?format=json&environment=batch&wait=false&prefix=" + place
        (status, batch), schema = pipelined(self.node, ("POST", path, self.many("v", MANY * 9)),
                                            ("PUT", "/v1/schemas/" + place, dict(type="number")))
        self.assertEqual((status, schema[0]), (202, 201), (batch, schema))
        one = "/v1/batches/%d" % batch["id"]
        state = wait_until(lambda: (lambda b: b["state"] != "running" and b)(
            self.call("GET", one).json), 20, "it ends")
        self.assertEqual(state["state"], "stopped", state)
        self.assertIn(self.name("k"), state["why"])
        self.assertEqual(len(self.names()), state["changed"])
        self.assertEqual(state["changed"] + state["left"], MANY * 9)
        self.call("DELETE", "/v1/schemas/" + place)
        sent = [self.node.rest.send("POST", one + ":resume") for _ in range(8)]
        answers = [exchange.read() for exchange in sent]
        self.assertEqual({answer.status for answer in answers}, {200})
        self.assertIn("running", [answer.json["state"] for answer in answers])
        wait_until(lambda: self.call("GET", one).json["state"] == "done", 20, "it ends")
        self.assertEqual(len(self.names()), MANY * 9)

    def test_long_numbers(self):
        """The command line shows a plan with the digits that the file has."""
        told = subprocess.run([confman_bin(), "import", "-", "--format", "json", "--dry-run",
                               "--endpoint", self.node.endpoint], capture_output=True, check=True,
                              input=b'{"long": 1234567890123456789012, "rate": 19.99}').stdout
        self.assertIn(b"+ 1234567890123456789012\n", told)
        self.assertIn(b"+ 19.99\n", told)

    def test_long_numbers_of_an_undo(self):
        numbers = ",".join('"k%d": 1234567890123456789012.50' % i for i in range(121))
        subprocess.run([confman_bin(), "import", "-", "--format", "json", "--environment", "digits",
                        "--endpoint", self.node.endpoint], capture_output=True, check=True,
                       input=b"{%s}" % numbers.encode())
        newest = self.call("GET", "/v1/batches").json["items"][0]["id"]
        for more in [], ["--output", "json"]:
            self.assertIn(b"1234567890123456789012.50", subprocess.check_output(
                [confman_bin(), "batch", "undo", str(newest), "--dry-run", *more,
                 "--endpoint", self.node.endpoint]))

    def test_it_pauses_for_other_clients(self):
        def pauses():
            return int(re.search(rb"^confman_large_change_pauses_total (\d+)",
                                 self.call("GET", "/metrics").body, re.M).group(1))
        before, rounds = pauses(), itertools.count()

        def import_beside_reads():
            """Returns false if the import ended before any read reached the server."""
            with concurrent.futures.ThreadPoolExecutor() as pool:
                answer = pool.submit(self.bring, self.many("round %d" % next(rounds)))
                while not answer.done():
                    self.call("GET", "/v1/config/absent")
            self.assertEqual(self.done(answer.result())["changed"], MANY)
            return pauses() > before
        wait_until(import_beside_reads, 60, "an import pauses")

    def test_what_is_asked(self):
        for method, path, status in (
                ("GET", "/v1/batches/99999", 404), ("GET", "/v1/batches/x", 400),
                ("POST", "/v1/batches/1", 400), ("GET", "/v1/batches?a=1", 400)):
            self.assertEqual(self.call(method, path).status, status, path)
        self.problem(self.call("POST", "/v1/rollback", body=dict(batch=1, key="a")), 400)
        self.problem(self.call("POST", "/v1/rollback", body=dict(batch=99999)), 404,
                     "batch_not_found")


class OverlapTest(Batches):
    """Imports and rollbacks of the same keys take effect one after the other."""

    def path(self, query="", prefix=""):
        return "/v1/import?format=json&environment=batch&prefix=" + self.name(prefix) + query

    def at_once(self, files, query):
        sent = [self.node.rest.send("POST", self.path(query), file) for file in files]
        self.assertEqual([exchange.read().status for exchange in sent], [200] * len(files))
        self.assertTrue(self.names() in files, "the result is a mixture of the files")

    def test_replacing_batches(self):
        files = [{f"{word}{i}": i for i in range(MANY * 2)} for word in "abcd"]
        self.at_once(files, "&replace=true")
        states = {batch["state"] for batch in self.call("GET", "/v1/batches").json["items"]}
        self.assertEqual(states, {"done"})

    def test_merging_batches(self):
        self.done(self.bring(self.many("old")))
        halves = [dict(self.many("old"), **dict(list(self.many().items())[i::2])) for i in (0, 1)]
        self.at_once(halves, "")

    def test_a_small_change_waits_for_a_batch(self):
        revision = self.done(self.bring(dict(a=1)))["revision"]
        batch = ("POST", self.path("&wait=false"), self.many("v", MANY * 3))
        rollback = dict(revision=revision, environment="batch", prefix=self.name(""))
        for request in (("POST", "/v1/rollback", rollback),
                        ("POST", self.path("&replace=true"), dict(a=1))):
            (status, stored), answer = pipelined(self.node, batch, request)
            self.assertEqual((status, answer[0]), (202, 200), answer)
            self.assertEqual(self.call("GET", "/v1/batches/%d" % stored["id"]).json["left"], 0)
            self.assertEqual(self.names(), dict(a=1))

    def test_small_replacing_imports_that_waited_together(self):
        """Each file needs a batch at first, and one transaction after the first of them."""
        self.assertEqual(self.bring(self.many("v", MANY * 3), "&wait=false").status, 202)
        self.at_once([{word: 1} for word in "abcd"], "&replace=true")

    def test_another_prefix_does_not_wait(self):
        big = ("POST", self.path("&wait=false", "big/"), self.many("v", MANY * 9))
        answers = pipelined(self.node, big, ("POST", self.path("", "small/"), dict(a=1)))
        one = "/v1/batches/%d" % answers[0][1]["id"]
        wait_until(lambda: self.call("GET", one).json["state"] == "done", 60, "it ends")
        self.assertLess(answers[1][1]["revision"], self.call("GET", one).json["revision"])


@confman_only
class QuotaTest(unittest.TestCase):
    @pytest.mark.check
    def test_a_paused_batch_is_not_awaited_for_ever(self):
        path = "/v1/import?format=json&prefix=&replace=true&wait=false"
        with Node() as node:
            answers = pipelined(node, ("POST", path, {f"k{i}": i for i in range(MANY * 9)}),
                                ("POST", "/v3/maintenance/alarm", dict(action=1, alarm=1)),
                                ("POST", path, {}))
        self.assertEqual([status for status, _ in answers], [202, 200, 409], answers)
        self.assertIn("batch 1 changes the same prefix", answers[2][1]["detail"])

    def test_a_write_over_the_backend_quota_is_refused_and_audited(self):
        many = {"k%d" % i: "x" * 3000 for i in range(MANY)}
        for method, path, body in (("POST", "/v1/import?format=json", many),
                                   ("PUT", "/v1/keys/large", bytes(900000)),
                                   ("POST", "/v3/kv/put", dict(key="AAAA", value="AAAA" * 300000))):
            log = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()), "audit.log")
            with Node(args=["--quota-backend-bytes", "800000", "--audit-log", str(log)]) as node:
                answer = node.rest.ask(method, path, body)
                self.assertIn(b"database space exceeded", answer.body[:500], path)
                wait_until(lambda: '"result":"nospace"' in log.read_text(), 20,
                           "the refusal of %s is audited" % path)

    def test_a_stored_batch_stops_at_the_backend_quota(self):
        many = {"k%d" % i: "x" * 1000 for i in range(3 * MANY)}
        with Node(args=["--quota-backend-bytes", "4500000"]) as node:
            def call(method, path, body=None):
                return node.rest.ask(method, path, body).json
            answer = call("POST", "/v1/import?format=json", many)
            self.assertEqual(answer.get("code"), "batch_stopped")
            self.assertIn("space", answer["detail"])
            path = "/v1/batches/" + re.search(r"batch (\d+)", answer["detail"])[1]
            self.assertGreater(call("GET", path)["left"], MANY)
            metrics = node.rest.ask("GET", "/metrics").body
            self.assertEqual(re.findall(rb"batches_stopped_total (\d+)", metrics), [b"1"])
            node.stop()
            node.args[node.args.index("4500000")] = "9000000"
            node.start()
            call("POST", path + ":resume")
            wait_until(lambda: call("GET", path)["state"] == "done", 60, "the batch ends")


@confman_only
class KilledTest(unittest.TestCase):
    def test_it_goes_on(self):
        """The process dies in the middle of it; the next one ends what it had begun."""
        node = Node()
        self.addCleanup(node.close)
        node.start()
        body = json.dumps(dict(("k%05d" % i, i) for i in range(MANY * 9))).encode()

        def ask(path, data=None):
            done = subprocess.run(["curl", "-s", node.url + path, *(
                ["--data-binary", "@-"] if data else [])], input=data, capture_output=True,
                                  check=False)
            return json.loads(done.stdout or b"{}")
        one = "/v1/batches/%d" % ask("/v1/import?format=json&wait=false", body)["id"]
        wait_until(lambda: ask(one)["changed"], 10, "a step")
        node.kill()
        node.start()
        self.assertGreater(ask(one)["changed"], 0)
        wait_until(lambda: ask(one)["state"] == "done", 30, "its end")
        self.assertEqual(len(ask("/v1/export?format=json&environment=default")), MANY * 9)


@confman_only
class BatchValidation(unittest.TestCase):
    """A batch validates each step again, so other clients' writes cannot make its result
    invalid."""

    def setUp(self):
        self.node = self.enterContext(Node())

    def call(self, method, path, body=None, status=(200, 201, 204)):
        answer = self.node.rest.ask(method, path, body)
        self.assertIn(answer.status, status, (path, answer.body[:300]))
        return answer.json if answer.body else None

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
        self.node.rest.set_config("other", 5)
        self.call("PUT", "/v1/schemas/app/y", AT_MOST_10)
        self.interrupt(y=dict(p="${other}"))
        self.node.rest.set_config("other", 50)
        self.resume("app/y")
        self.call("GET", "/v1/config/app/y", status=[404])
        self.node.rest.set_config("other", 7)
        self.resume()
        self.assertEqual(self.resolved("app/y"), dict(p=7))

    def test_an_imported_config_may_exceed_the_limits_of_a_single_write(self):
        configs = dict(a="x" * (3 << 20), z=[0] * 300000)
        self.call("POST", IMPORT, configs)
        for name, value in configs.items():
            self.assertTrue(self.resolved("app/" + name) == value, name)

    def test_a_target_is_deleted(self):
        self.node.rest.set_config("other", 5)
        self.interrupt(y="${other}")
        self.call("DELETE", "/v1/config/other")
        self.resume("is no config")

    def test_a_cycle_is_closed(self):
        self.node.rest.set_config("other", "5")
        self.node.rest.set_config("app/y", "1")
        self.interrupt(y="${other}")
        self.node.rest.set_config("other", "${app/y}")
        self.resume("app/y")

    def test_a_write_in_flight_cannot_close_a_cycle(self):
        for i in range(1, 41):
            self.node.rest.set_config("other%d" % i, "1")
            self.node.rest.set_config("app/%d/z" % i, "1")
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
            self.node.rest.set_config("app/z", 1)
            self.interrupt(query)
            self.node.rest.set_config("other", "${app/z}")
            self.resume(why)

    def test_a_value_that_is_invalid_between_steps_must_end_valid(self):
        self.node.rest.set_config("other", 5)
        self.node.rest.set_config("app/z", dict(p=50))
        self.call("PUT", "/v1/schemas/app/a", dict(properties=dict(z=AT_MOST_10)))
        self.interrupt(a=dict(z="${app/z}"), z=dict(p="${other}"))
        self.assertEqual(self.resolved("app/a"), dict(z=dict(p=50)))
        self.node.rest.set_config("other", 60)
        self.resume("app/a")
        self.node.rest.set_config("other", 6)
        self.resume()
        self.assertEqual(self.resolved("app/a"), dict(z=dict(p=6)))

    def test_a_write_breaks_a_value_that_is_invalid_between_steps(self):
        for compacts in False, True:
            self.setUp()
            self.node.rest.set_config("app/z", 50)
            self.node.rest.set_config("other", dict(p="${app/z}"))
            self.call("PUT", "/v1/schemas/app/b", dict(items=AT_MOST_10))
            valid = {"a%d" % i: "${other}" for i in range(300)}
            self.interrupt(b=["${other}"], z=5, **valid)
            self.node.rest.set_config("other", dict(p=60))
            if compacts:
                revision = self.call("PUT", "/v1/config/x", dict(value=1))["revision"]
                self.call("POST", "/v3/kv/compaction", dict(revision=revision))
            for _ in range(2):
                self.resume("app/b in default violates its schema")
            self.node.rest.set_config("other", dict(p=6))
            self.resume()

    def test_a_write_breaks_the_result_in_an_inheriting_environment(self):
        for name, parent in ("a", "default"), ("b", "a"):
            self.call("PUT", "/v1/environments/" + name, dict(parent=parent))
        self.node.rest.set_config("app/z", 50)
        self.node.rest.set_config("other", dict(p="${app/z}"))
        self.call("PUT", "/v1/schemas/app/b", dict(items=AT_MOST_10))
        self.interrupt(b=["${other}"], z=5)
        self.node.rest.set_config("other?environment=b", dict(p=60))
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
        self.node.rest.set_config("app/z", 1)
        self.node.rest.set_config("other", "1")
        self.interrupt("&force=true", a="${other}")
        self.node.rest.set_config("other", "${app/z}")
        self.resume("app/a in default has a reference that does not resolve")
        self.call("POST", "/v1/rollback", dict(batch=1))
        self.assertEqual(str(self.resolved("other")), "1")

    def test_a_value_that_was_invalid_before_does_not_stop_the_batch(self):
        self.call("POST", IMPORT, dict(a=50, z=5))
        self.node.rest.set_config("other", ["${app/a}", "${app/z}"])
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
        self.call("PUT", "/v1/flags/a?force=true",
                  dict(FLAG, prerequisites=[dict(flag="z", variant="on")]))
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
        self.call("POST", IMPORT + "&force=true", {
            **dict.fromkeys(references, 1), **{key: "${app/a%s}" % key[1:] for key in values}})
        self.call("POST", "/v1/rollback", dict(batch=2))
        self.assertEqual(self.call("POST", IMPORT, dict(only=1))["changed"], 667)

    def test_an_undone_batch_cannot_be_resumed(self):
        for after in 40, 8000:
            self.setUp()
            self.node.rest.set_config("app/k0001", "1")  # The batch changes only its type.
            self.interrupt("&force=true", after=after)
            undo = self.call("POST", "/v1/rollback", dict(batch=1))
            refusal = self.call("POST", "/v1/batches/1:resume", status=[409])
            self.assertIn("undone", refusal["detail"])
        self.call("POST", "/v1/rollback", dict(batch=undo["batch"]))
        self.resume()


def configs(name, count, value="v"):
    return {"%s%03d" % (name, i): value for i in range(count)}


@confman_only
class BatchQuota(unittest.TestCase):
    """A batch that would exceed a storage quota is refused before it writes anything."""

    def setUp(self):
        self.node = self.enterContext(Node())

    def call(self, method, path, body=None, status=200):
        answer = self.node.rest.ask(method, path, body)
        self.assertEqual(answer.status, status, (path, answer.body[:300]))
        return answer.json

    def limit(self, prefix, **limits):
        self.call("PUT", "/v1/quotas/prefix/" + prefix, limits)

    def accepted(self, path, body):
        self.call("POST", path + "&dry_run=true", body)
        return self.call("POST", path, body)

    def refused(self, path, body):
        def state():
            return [self.call("GET", "/v1/" + x) for x in ("export?format=json", "batches")]
        before = state()
        for query in "&dry_run=true", "":
            self.assertEqual(self.call("POST", path + query, body, 507)["code"], "quota_exceeded")
        self.assertEqual(state(), before)

    def test_keys(self):
        self.limit(TEAM, max_keys=200)
        self.refused(TEAM_IMPORT, configs("k", 201))
        self.accepted(TEAM_IMPORT, configs("k", 200))

    def test_bytes(self):
        self.accepted(TEAM_IMPORT, configs("k", 200))
        self.limit(TEAM, max_bytes=200 * len(TEAM + "k000vv"))
        self.refused(TEAM_IMPORT, dict(configs("k", 200, "vv"), k199="vvv"))
        self.accepted(TEAM_IMPORT, configs("k", 200, "vv"))

    def test_every_step_must_fit(self):
        self.accepted(TEAM_IMPORT, configs("k", 300))
        self.limit(TEAM, max_keys=450)
        self.refused(TEAM_IMPORT, configs("a", 300))
        self.accepted(TEAM_IMPORT, configs("z", 300))

    def test_steps_that_do_not_grow_pass_an_exceeded_quota(self):
        self.accepted(TEAM_IMPORT, {key + "b": 1 for key in configs("k", 300)})
        self.limit(TEAM, max_keys=10)
        self.accepted(TEAM_IMPORT, configs("k", 300))
        self.accepted(TEAM_IMPORT, configs("k", 20))

    def test_rollback_and_undo(self):
        revision = self.accepted(TEAM_IMPORT, configs("k", 200))["revision"]
        batch = self.accepted(TEAM_IMPORT, configs("k", 1))["batch"]
        self.limit(TEAM, max_keys=199)
        self.refused(ROLLBACK, dict(batch=batch))
        self.refused(ROLLBACK, dict(revision=revision, prefix="team/"))

    def test_the_records_of_a_batch_count(self):
        """The batch needs a head, five steps, the fence key and a message for each config."""
        self.limit("confman/", max_keys=406)
        self.refused(TEAM_IMPORT + "&change_log=why", configs("k", 200))
        self.limit("confman/", max_keys=407)
        self.accepted(TEAM_IMPORT + "&change_log=why", configs("k", 200))
        self.refused(TEAM_IMPORT, configs("k", 1))

    def test_the_bytes_of_its_records_count(self):
        self.limit("confman/", max_bytes=10 ** 9)
        self.accepted(TEAM_IMPORT, configs("k", 200))
        peak = self.call("GET", "/v1/quotas")["quotas"][0]["bytes"] + len("running") - len("done")
        self.setUp()
        self.limit("confman/", max_bytes=peak - 1)
        self.refused(TEAM_IMPORT, configs("k", 200))
        self.limit("confman/", max_bytes=peak)
        self.accepted(TEAM_IMPORT, configs("k", 200))


@confman_only
class BatchRate(unittest.TestCase):
    """Prefix rate limits apply to changes that are too large for one transaction."""

    def test_a_large_import_counts_once_against_the_prefixes_that_it_writes(self):
        node, numbers = self.enterContext(Node()), itertools.count()

        def send(method, path, body=None):
            return node.rest.send(method, path, body)

        def start_import(name, prefix=""):
            return send("POST", "/v1/import?format=json&prefix=" + prefix,
                        {name + str(i): i for i in range(1100)})

        def refusals():
            names = ["slow.%d." % next(numbers) for _ in range(3)]
            sent = [(name, start_import(name)) for name in names]
            return [(name, one.read()) for name, one in sent if one.read().status != 200]

        send("PUT", RATE_QUOTA, dict(rate=1, burst=1)).read()
        self.assertIn("batch", start_import("first.", prefix="slow.").read().json)
        name, refused = wait_until(refusals, 10, "an import is over the rate")[0]
        self.assertEqual((refused.status, refused.headers["Retry-After"]), (429, "1"))
        self.assertEqual(start_import("free.").read().status, 200)
        send("DELETE", RATE_QUOTA).read()
        self.assertEqual(send("GET", "/v1/config?prefix=" + name).read().json["items"], [])


class BatchRolesTest(Rest):
    """A batch needs only the permissions on the configs that it changes."""
    args = ("--bcrypt-cost", "4")

    def test_a_narrow_role_imports_and_undoes(self):
        self.call("PUT", "/v1/roles/ann", body=dict(grants=[
            dict(environment="default", prefix="app/", verbs=["write"])]))
        for name in ("root", "ann"):
            self.call("PUT", "/v1/users/" + name, body=dict(roles=[name]))
            self.call("POST", f"/v1/users/{name}?action=password", body=dict(password=PASSWORD))
        self.assertEqual(self.call("POST", "/v3/auth/enable", body={}).status, 200)
        ann = ("-u", "ann:" + PASSWORD)
        values = {f"k{n}": n for n in range(130)}
        values.update(k0="${app/k98}", k99="${app/k1}")
        self.problem(self.call("POST", "/v1/import?format=json&prefix=x/", *ann, body=values), 403)
        done = self.call("POST", "/v1/import?format=json&prefix=app/", *ann, body=values)
        self.assertEqual((done.status, done.json.get("changed")), (200, 130), done)
        undone = self.call("POST", "/v1/rollback", *ann, body=dict(batch=done.json["batch"]))
        self.assertEqual((undone.status, undone.json.get("changed")), (200, 130), undone)
        self.assertEqual(self.call("GET", "/v1/config?prefix=app/", *ann).json["items"], [])
