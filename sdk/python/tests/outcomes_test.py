"""What only Python's reporter does: threads, forks and exits. tests/sdk has the rest."""
import asyncio
import json
import multiprocessing
import subprocess
import sys
import threading
import uuid

import confman
from confman.testing import FakeServer

from scripted import SECONDS, WELCOME, Case, flags

EVERYBODY = {"name": "w", "rule": 0, "results": [{"variant": "new"}]}


class OutcomesTest(Case):
    def setUp(self):
        super().setUp()
        metrics = [{"name": "load", "kind": "mean"}]
        self.server.post_body = json.dumps({"interval_ms": SECONDS * 1000, "metrics": metrics,
                                            "watches": [{"watch": "w", "metrics": metrics,
                                                         "flag": EVERYBODY}]}).encode()
        self.serve([WELCOME, flags()])
        self.flags = self.client.flags(on_error=self.errors.put)

    def await_watches(self):
        self.flags.track("unknown", {}, 1)
        self.assertIn("does not exist", str(self.errors.get(timeout=SECONDS)))
        self.posts(1)

    def cells(self, report):
        return [cell[1:] for count in report["counts"] for cell in count["cells"]]

    def test_threads_lose_no_outcome(self):
        def work():
            for _ in range(2000):
                self.flags.track("load", {"targetingKey": "ann"}, 2)
        self.await_watches()
        self.addCleanup(sys.setswitchinterval, sys.getswitchinterval())
        sys.setswitchinterval(1e-5)
        threads = [threading.Thread(target=work) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.client.close()
        self.assertEqual(self.cells(*self.posts(1)), [[8000, 16000, 32000]])
        self.flags.track("load", {"targetingKey": "ann"}, 2)
        self.assertIn("closed", str(self.errors.get(timeout=SECONDS)))

    def test_child_of_a_fork_reports_only_its_own_outcomes(self):
        self.await_watches()
        self.flags.track("load", {"targetingKey": "ann"}, 2)
        child = multiprocessing.get_context("fork").Process(
            target=self.flags.track, args=("load", {"targetingKey": "ann"}, 3))
        child.start()
        child.join()
        self.client.close()
        _, childs, parents = self.posts(3)
        self.assertEqual((self.cells(childs), self.cells(parents)), ([[1, 3, 9]], [[1, 2, 4]]))
        self.assertNotEqual(childs["process"], parents["process"])

    def test_script_that_never_closes_reports_at_its_exit(self):
        self.serve([WELCOME, flags()])
        subprocess.run([sys.executable, "-c", "import confman; confman.Client().flags().track("
                        "'load', {'targetingKey': 7}, True)"], check=True, timeout=SECONDS,
                       cwd=confman.__path__[0] + "/..")
        self.assertEqual(self.cells(self.posts(2)[1]), [[1, 1, 1]])

    def test_keys_are_read_as_in_an_evaluation_and_early_contexts_are_copied(self):
        user = uuid.UUID(int=7)
        context = {}
        for context["targetingKey"] in user, str(user), 42, 42.0, "42":
            self.flags.track("load", context, 1)
        self.client.close()
        self.assertEqual(self.cells(self.posts(2)[1]), [[2, 2, 2], [3, 3, 3]])

    def test_asyncio_client_tracks_without_await_and_gets_errors_on_its_loop(self):
        async def main():
            errors = asyncio.Queue()
            async with confman.AsyncClient() as client:
                loaded = await client.flags(on_error=errors.put)
                loaded.track("load", {"targetingKey": "ann"}, 2)
                loaded.track("load", {}, 2)
                return await asyncio.wait_for(errors.get(), SECONDS)
        self.serve([WELCOME, flags()])
        self.assertIn("targetingKey", str(asyncio.run(main())))
        self.assertEqual(self.cells(self.posts(2)[1]), [[1, 2, 4]])

    def test_nothing_is_raised(self):
        self.await_watches()
        for outcome in ("load", {}, "1"), ([], {}, 1), ("load", 7, 1), ("huge", {}, 10 ** 400):
            self.flags.track(*outcome)
            self.assertIn("cannot track", str(self.errors.get_nowait()))

    def test_refusal_is_reported_once(self):
        self.server.post_status, self.server.post_body = 403, b'{"detail": "no grant"}'
        self.flags.track("load", {}, 1)
        self.assertIn("no grant", str(self.errors.get(timeout=SECONDS)))
        self.flags.track("load", {}, 1)
        self.client.close()
        self.assertTrue(self.errors.empty())

    def test_double_records_outcomes(self):
        server = FakeServer()
        with server.client() as client:
            client.flags().track("failed", {"targetingKey": "ann"}, 1)
            client.config("app/", dict).track("latency", 2.5)
        self.assertEqual(server.tracked,
                         [("failed", {"targetingKey": "ann"}, 1), ("latency", None, 2.5)])
