"""Flags against a scripted server: denials, outages, the cache file, types and hooks."""
import asyncio
import datetime
import json
import os
import queue
import subprocess
import sys
import threading
import types
from unittest import mock

import confman
import confman.flags
from openfeature import api
from openfeature.event import ProviderEvent

from scripted import SECONDS, WELCOME, Case, flag, flags

REMOTE = flag("remote", rule=["remote"])


class FlagsTest(Case):
    def load(self, *items):
        self.send = self.open_script(WELCOME, flags(*items))
        return self.client.flags(on_error=self.errors.put)

    def offline(self, **options):
        client = self.enterContext(confman.Client(self.unreachable(), timeout=0.01, **options))
        self.reports = []   # The failure of a connection may come before or after the start's.
        return client.flags(on_error=self.reports.append)

    def cache(self):
        path = self.folder() / "cache"
        os.environ["CONFMAN_CACHE_FILE"] = str(path)
        self.addCleanup(self.client.close)      # before the folder is removed
        return path.with_suffix(".flags")

    def test_types(self):
        loaded = self.load(flag("yes", True), flag("one", 1), flag("two", 2.0), flag("half", 0.5),
                           flag("map", {"a": []}))
        self.assertIs(self.client.flags(), loaded)
        self.assertEqual(repr([loaded.value("yes", 7), loaded.enabled("one"),
                               loaded.value("one", 0.5), loaded.value("two", 7),
                               loaded.value("half", 7), loaded.value("map", [])]),
                         "[7, False, 1.0, 2, 7, []]")
        loaded.value("map", {})["a"].append("changed")
        loaded.evaluate("map").metadata["changed"] = True
        result = loaded.evaluate("map")
        self.assertEqual((result.value, result.metadata), ({"a": []}, {}))
        self.assertTrue(loaded.enabled("yes", types.MappingProxyType({})))
        self.assertEqual(loaded.evaluate("yes", "user-7").error_code, "INVALID_CONTEXT")

    def test_hook_sees_what_the_caller_gets_and_cannot_change_it(self):
        loaded, seen = self.load(flag("a", True)), []
        loaded.on_evaluation(lambda result, context: 1 / 0)
        loaded.on_evaluation(lambda result, context: seen.append((result.error_code, context)))
        self.assertEqual((loaded.enabled("a", {"n": 1}), loaded.value("a", "no")), (True, "no"))
        self.assertEqual(seen, [(None, {"n": 1}), ("TYPE_MISMATCH", {})])
        self.assertRegex(str(self.errors.get_nowait()), "hook .* ZeroDivisionError")
        self.assertTrue(self.errors.empty())

    def test_missing_flag_is_reported_once(self):
        loaded = self.load()
        self.assertEqual([loaded.enabled("a", default=True) for _ in range(2)], [True, True])
        self.assertRegex(str(self.errors.get_nowait()), "flag a does not exist in default")
        self.assertTrue(self.errors.empty() and self.server.posts.empty())

    def test_parts_of_a_change_apply_together_after_the_cache_file(self):
        path, seen = self.cache(), queue.Queue()
        loaded = self.load(flag("a", 1), flag("b", 1), flag("c", 1))
        loaded.on_change(lambda names: seen.put(
            (names, loaded.evaluate("a").value, len(json.loads(path.read_text())["flags"]))))
        self.send(flags(flag("a", 1), flag("b", 1), flag("c", 1)))
        self.send(flags(flag("a", True), more=True))
        self.send(flags(flag("c", 1)))
        self.assertEqual(repr(seen.get(timeout=SECONDS)), "(('a', 'b'), True, 2)")

    def test_counts_are_kept_until_a_server_takes_them(self):
        loaded = self.load(flag("a", True), flag("b", True, rule=["if", ["variant", "a"], 0, 0]))
        for self.server.post_status, name in (503, "a"), (200, "b"), (200, "a"):
            loaded.enabled(name)
            loaded._subscription.usage.report()
        loaded.enabled("b")
        self.client.close()
        self.assertEqual([post["counts"] for post in self.posts(4)],
                         [{"a": 1}, {"a": 2, "b": 1}, {"a": 1}, {"a": 1, "b": 1}])

    def test_results_after_a_denied_subscription_survive_a_restart(self):
        path, paths = self.cache(), []
        self.server.on_post = lambda handler: paths.append(handler.path)
        self.serve(403)
        when = datetime.datetime(2030, 1, 2, tzinfo=datetime.UTC)
        result = self.client.flags(on_error=self.errors.put).evaluate(
            "a%41?b#c", {"email": "ann@example.com", "at": when})
        self.assertEqual((result.value, result.source), (True, "server"))
        self.assertEqual(paths, ["/ofrep/v1/evaluate/flags/a%2541%3Fb%23c"])
        self.assertEqual(self.posts(1)[0]["context"]["at"], "2030-01-02T00:00:00+00:00")
        self.client.close()
        self.assertTrue(self.errors.empty())
        self.assertNotIn("ann@", path.read_text())
        restarted = self.offline()
        result = restarted.evaluate("a%41?b#c", {"at": when, "email": "ann@example.com"})
        self.assertEqual((result.value, result.source), (True, "cache"))
        self.assertEqual(restarted.evaluate("a%41?b#c").error_code, "GENERAL")
        self.assertEqual(self.offline(environment="other").evaluate("a").error_code,
                         "PROVIDER_NOT_READY")

    def test_kept_results_are_limited_and_end_with_their_flag(self):
        def source(n):
            return loaded.evaluate("remote", {"n": n}).source
        self.enterContext(mock.patch("confman._remote._KEPT_MAX", 2))
        loaded, changes = self.load(REMOTE), queue.Queue()
        loaded.on_change(changes.put)
        self.assertEqual(list(map(source, (1, 2, 1, 3))), ["server"] * 4)
        self.server.post_status = 503
        self.assertEqual(list(map(source, (1, 2, 3))), ["cache", "local", "cache"])
        self.send(flags(REMOTE, full=False))
        changes.get(timeout=SECONDS)
        self.assertEqual(loaded.evaluate("remote", {"n": 1}).error_code, "GENERAL")

    def test_server_that_is_too_old_is_reported(self):
        self.server.refusal = b'{"detail": "topic must be drafts, deliveries or services"}'
        self.serve(*[400] * 100)
        loaded = self.enterContext(confman.Client(timeout=1)).flags(on_error=self.errors.put)
        while "is older than release 0.5" not in str(self.errors.get(timeout=SECONDS)):
            pass
        self.assertEqual(loaded.evaluate("a").error_code, "PROVIDER_NOT_READY")

    def test_error_result_is_kept(self):
        self.serve(403)
        loaded = self.client.flags(on_error=self.errors.put)
        self.server.post_body = b'{"errorCode": "FLAG_NOT_FOUND"}'
        for self.server.post_status, source in (404, "server"), (503, "cache"):
            result = loaded.evaluate("a")
            self.assertEqual((result.error_code, result.source), ("FLAG_NOT_FOUND", source))

    def test_stalled_member_blocks_only_one_evaluation(self):
        self.enterContext(mock.patch("confman._flag_subscription._SAVE_INTERVAL_S", SECONDS * 60))
        loaded = self.load(REMOTE)
        remote = loaded._subscription.remote
        self.assertEqual(loaded.evaluate("remote").source, "server")
        with mock.patch("confman._remote.time") as clock, mock.patch.object(
                self.client._transport, "post", side_effect=confman.UnavailableError) as post:
            clock.monotonic.side_effect = lambda: post.call_count * SECONDS
            for requests in 1, 2:
                self.assertEqual([loaded.evaluate("remote").source for _ in "12"], ["cache"] * 2)
                self.assertEqual(post.call_count, requests)
                remote.probe()
        remote.probe()
        self.assertEqual(loaded.evaluate("remote").source, "server")

    def test_flags_outlast_a_token_but_not_a_permission(self):
        path, denied = self.cache(), {"type": "denied", "detail": "no"}
        loaded = self.load(flag("a", 1))
        self.serve(401)
        self.send(denied)
        self.assertIsInstance(self.errors.get(timeout=SECONDS), confman.AuthError)
        self.assertEqual(loaded.evaluate("a").source, "local")
        self.assertIsNotNone(json.loads(path.read_text())["flags"])
        loaded._subscription._answered.clear()
        self.serve([WELCOME, denied])
        while loaded.evaluate("a").source != "server":
            self.assertTrue(loaded._subscription._answered.wait(SECONDS))

    def test_member_without_a_leader_evaluates_the_flags(self):
        self.serve(401)
        loaded = self.client.flags(on_error=self.errors.put)
        self.serve([WELCOME, {"type": "error", "id": 0, "detail": "no leader"}])
        while "no leader" not in str(self.errors.get(timeout=SECONDS)):
            pass
        self.assertEqual(loaded.evaluate("a").source, "server")

    def test_error_listener_can_use_the_flags_during_the_start(self):
        self.serve([WELCOME, flags(flag("a", True))])
        self.client.flags(cache_file=self.folder() / "missing" / "cache",
                          on_error=lambda _: self.errors.put(self.client.flags().enabled("a")))
        self.assertIs(self.errors.get_nowait(), True)

    def test_script_that_never_closes_its_client_reports_its_evaluations(self):
        self.serve([WELCOME, flags(flag("a", True))])
        script = "import confman; confman.Client().flags().enabled('a')"
        subprocess.run([sys.executable, "-Bc", script], cwd=os.path.dirname(confman.__path__[0]),
                       check=True, timeout=SECONDS)
        self.assertEqual(self.posts(1), [{"counts": {"a": 1}}])

    def test_refused_credentials_do_not_start_from_the_cache_file(self):
        self.cache()
        self.load(flag("a", True))
        self.assertTrue(self.offline().enabled("a"))
        self.assertIn("started from", str(self.reports))
        self.serve(401)
        refused = self.enterContext(confman.Client()).flags(on_error=self.errors.put)
        self.assertEqual(refused.evaluate("a").error_code, "PROVIDER_NOT_READY")
        self.assertIsInstance(self.errors.get_nowait(), confman.AuthError)
        changes = queue.Queue()
        refused.on_change(changes.put)
        self.serve([WELCOME, flags(flag("a", True))])
        self.assertEqual((changes.get(timeout=SECONDS), refused.enabled("a")), (("a",), True))

    def test_damaged_cache_file_is_named(self):
        self.cache().write_text('{"format": 1, "environment": "default", "prefix": null}')
        self.assertEqual(self.offline().evaluate("a").error_code, "PROVIDER_NOT_READY")
        self.assertIn("cache.flags is damaged", str(self.reports))

    def test_denied_flag_is_logged_once_for_each_outage(self):
        self.serve([WELCOME, {"type": "denied", "detail": "no"}])
        client = confman.flags.setup(self.client)
        with self.assertLogs("confman") as logs:
            for self.server.post_status in 403, 403, 200, 401:
                self.assertIs(client.get_boolean_value("a", False), self.server.post_status == 200)
        self.assertEqual(len(logs.output), 2)
        self.assertRegex(logs.output[0], "flag a in environment default: .*403")

    def test_openfeature_gets_results_and_changes(self):
        self.load(flag("a", [1]), {"name": "off", "rule": 0, "results": [{"reason": "DISABLED"}]})
        client, events = confman.flags.setup(self.client, "test"), queue.Queue()
        self.addCleanup(api.shutdown)
        client.add_handler(ProviderEvent.PROVIDER_CONFIGURATION_CHANGED, events.put)
        self.assertEqual(client.get_object_value("a", {}), [1])
        self.assertEqual(client.get_string_details("a", "").error_code, "TYPE_MISMATCH")
        off = client.get_integer_details("off", 3)
        self.assertEqual((off.value, off.reason, off.error_code), (3, "DISABLED", None))
        self.send(flags(flag("a", 2), full=False))
        self.assertEqual(events.get(timeout=SECONDS).flags_changed, ["a"])
        self.assertEqual(asyncio.run(client.get_integer_value_async("a", 0)), 2)

    def test_openfeature_is_ready_if_the_flags_are_too_many_to_send(self):
        self.serve([WELCOME, {"type": "denied", "code": "answer_too_large", "detail": "too many"}])
        client = confman.flags.setup(self.client, "test")
        self.addCleanup(api.shutdown)
        self.assertEqual((client.get_provider_status().name, client.get_boolean_value("a", False)),
                         ("READY", True))

    def test_asyncio_is_not_blocked_by_a_request_or_its_own_error_listener(self):
        async def main():
            errors = asyncio.Queue()
            async with confman.AsyncClient() as client:
                loaded = await client.flags(on_error=errors.put)
                self.assertEqual(await loaded.value("missing", 3), 3)
                await asyncio.wait_for(errors.get(), SECONDS)
                asyncio.get_running_loop().call_soon(loop_ran.set)
                return await loaded.enabled("remote")
        loop_ran, waits = threading.Event(), []
        self.server.on_post = lambda handler: waits.append(loop_ran.wait(SECONDS))
        self.serve([WELCOME, flags(REMOTE)])
        self.assertEqual((asyncio.run(main()), waits), (True, [True]))

    def test_requests_skip_an_endpoint_that_is_down(self):
        self.serve(403)
        with mock.patch("random.sample", lambda given, count: given):
            client = self.enterContext(confman.Client([self.unreachable(), self.endpoint]))
        self.assertTrue(client.flags().enabled("a"))
