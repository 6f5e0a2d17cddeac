"""Changes that take more than one transaction: imports, rollbacks, their undoing; each is one
request to who asks, and goes on by itself."""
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
from lib.protocols import Exchange
from lib.rest import Rest

MANY = 1000


class Batches(Rest):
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
        told = self.done(self.bring(self.many(), "&replace=true"))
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
            told = self.bring(dict(a=1), "&replace=true&dry_run=" + dry)
            self.assertEqual(told.status, 422, told)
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
        sent = [Exchange(self.node.port, "POST", one + ":resume", None, {}, 60) for _ in range(8)]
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
        sent = [Exchange(self.node.port, "POST", self.path(query), file, {}, 120) for file in files]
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
        path = "/v1/import?format=json&replace=true&wait=false"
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
                answer = Exchange(node.port, method, path, body, {}, 60).read()
                self.assertIn(b"database space exceeded", answer.body[:500], path)
                wait_until(lambda: '"result":"nospace"' in log.read_text(), 20,
                           "the refusal of %s is audited" % path)

    def test_a_stored_batch_stops_at_the_backend_quota(self):
        many = {"k%d" % i: "x" * 1000 for i in range(3 * MANY)}
        with Node(args=["--quota-backend-bytes", "4500000"]) as node:
            def call(method, path, body=None):
                return Exchange(node.port, method, path, body, {}, 60).read().json
            answer = call("POST", "/v1/import?format=json", many)
            self.assertEqual(answer.get("code"), "batch_stopped")
            self.assertIn("space", answer["detail"])
            path = "/v1/batches/" + re.search(r"batch (\d+)", answer["detail"])[1]
            self.assertGreater(call("GET", path)["left"], MANY)
            metrics = Exchange(node.port, "GET", "/metrics", None, {}, 60).read().body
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
