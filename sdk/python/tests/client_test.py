"""The client against a scripted server, for what the scenarios in tests/sdk cannot cause."""
import asyncio
import base64
import json
import os
import queue
import socket
import sys
import tempfile
import threading
from unittest import mock

import confman
from confman.settings import ConfmanSource
from pydantic import Field
from pydantic_settings import BaseSettings

from scripted import SECONDS, WELCOME, Case, view


class ConfigTest(Case):
    def test_listener_that_raises_restores_the_old_value(self):
        def on_change(value):
            if value["n"] == 2:
                raise SystemExit("no\0" + "\U0001f600" * 5000)
        self.serve([WELCOME, view(1, n=1), {"type": "new"}, view(2, False, n=2)])
        config = self.client.config("app", dict, on_change=on_change, on_error=self.errors.put)
        accepted, refused = self.posts(2)
        self.assertEqual(accepted, {"type": "ack", "revision": 1})
        self.assertRegex(refused["error"], "^SystemExit: no ")
        self.assertLess(len(json.dumps(refused)), 4096)
        self.assertEqual((config.value, config.revision), ({"n": 1}, 1))
        self.assertIsInstance(self.errors.get_nowait(), confman.ConfigError)

    def test_refusal_hides_the_secrets_of_other_configs(self):
        def refuse(document):
            raise ValueError("not hunter2")
        self.serve([WELCOME, view(1, secret=["p"], p="hunter2")], [WELCOME, view(1)])
        self.client.config("app/", dict)
        with self.assertRaisesRegex(confman.ConfigError, "may quote a secret"):
            self.client.config("other/", refuse)
        self.assertRegex(self.posts(2)[1]["error"], "^ValueError at .* may quote a secret")

    def test_listener_runs_only_for_other_values(self):
        seen = []
        self.serve([WELCOME, view(1, n=1), view(2, n=1), view(3, False), view(4, n=True)])
        self.client.config("app/", dict, on_change=seen.append)
        self.assertEqual([ack["revision"] for ack in self.posts(4)], [1, 2, 3, 4])
        self.assertEqual(repr(seen), "[{'n': 1}, {'n': True}]")

    def test_reconnects_and_says_what_it_runs(self):
        self.serve(307, [{**WELCOME, "digest": False}], [WELCOME, {"type": "goodbye"}],
                   [WELCOME, view(1, n=1), {"type": "error", "detail": "sealed"}],
                   [{**WELCOME, "ping_ms": 10}], [WELCOME, view(2, m=2)])
        with mock.patch("random.uniform", return_value=0):
            config = self.client.config("app/", dict, on_error=self.errors.put)
            self.posts(2)
        self.assertEqual(config.value, {"m": 2})
        self.assertEqual([path[-6:] for path, _ in self.requests(6)],
                         ["runs=0"] * 4 + ["runs=1"] * 2)
        self.assertRegex(str(self.errors.get_nowait()), "sealed")
        self.assertRegex(str(self.errors.get_nowait()), "timed out")

    def test_start_from_a_cache_that_lacks_a_required_secret(self):
        path = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "cache")
        self.serve([WELCOME, view(1, secret=["pin"], pin="1")], [WELCOME, view(2)])
        self.client.config("app/", lambda d: d["pin"], cache_file=path).close()
        with self.assertRaisesRegex(confman.ConfigError, "does not keep the secrets in app/pin"):
            self.client.config("app/", lambda d: d["pin"], cache_file=path)

    def test_start_from_a_cache_names_the_missing_secrets(self):
        path = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "cache")
        self.serve([WELCOME, view(1, secret=["pin"], pin="1", n=1)], [WELCOME, view(2)])
        self.client.config("app/", lambda d: d["n"], cache_file=path).close()
        self.client.config("app/", lambda d: d["n"], cache_file=path, on_error=self.errors.put)
        self.assertRegex(str(self.errors.get_nowait()), "started from .* the secrets in app/pin")

    def test_cache_that_cannot_be_written_refuses_nothing(self):
        self.serve([WELCOME, view(1, n=1)])
        path = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "no", "cache")
        self.client.config("app/", dict, cache_file=path, on_error=self.errors.put)
        self.assertEqual(self.posts(1), [{"type": "ack", "revision": 1}])
        self.assertIsInstance(self.errors.get_nowait(), confman.CacheError)
        with self.assertRaisesRegex(ValueError, "another config uses the cache file"):
            self.client.config("other/", dict, cache_file=path)

    def test_each_config_has_its_own_instance(self):
        self.serve([WELCOME, view(1)], [WELCOME, view(1)])
        with confman.Client(name="my app", instance="i", labels={"zone": "a;b"}) as client:
            client.config("app/", dict)
            client.config("app/", dict)
        for (_, headers), instance in zip(self.requests(2), ("i", "i.2")):
            self.assertRegex(headers["X-Confman-Client"],
                             f"^my%20app; host=.*; boot_id=.*; zone=a%3Bb; instance={instance}$")

    def test_only_an_orderly_end_is_announced(self):
        for exception, count in ((KeyboardInterrupt(), 2), (SystemExit(0), 2), (SystemExit(1), 1),
                                 (OSError(), 1)):
            self.serve([WELCOME, view(1)])
            with self.assertRaises(type(exception)), confman.Client() as client:
                client.config("app/", dict)
                raise exception
            self.assertEqual([post["type"] for post in self.posts(count)], ["ack", "leave"][:count])
            self.assertTrue(self.server.posts.empty())

    def test_start_from_a_cache_without_its_secrets_runs_no_revision(self):
        path = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "cache")
        self.serve([WELCOME, view(1, secret=["pin"], pin="1", n=1)], [WELCOME, view(2)])
        self.client.config("app/", dict, cache_file=path).close()
        config = self.client.config("app/", lambda d: d["n"], cache_file=path,
                                    on_error=self.errors.put)
        self.assertEqual((config.value, config.revision), (1, 0))

    def test_server_that_is_too_old_is_reported(self):
        self.serve([WELCOME, view(1, n=1), {"type": "goodbye"}],
                   [{**WELCOME, "digest": False}, view(2, n=2)])
        config = self.client.config("app/", dict, on_error=self.errors.put)
        self.assertIn("is older than release 0.5", str(self.errors.get(timeout=SECONDS)))
        self.assertEqual(config.value, {"n": 1})

    def test_coroutines_that_nobody_would_await_are_refused(self):
        async def function(value):
            pass
        for schema, listener in (dict, function), (function, None):
            with self.assertRaises(TypeError):
                self.client.config("app/", schema, on_change=listener)

    def test_listeners_cannot_end_the_thread(self):
        def on_change(value):
            if value["n"] == 2:
                raise asyncio.CancelledError
        self.serve([WELCOME, view(1, n=1), view(2, n=2), view(3, n=3)])
        with self.assertLogs("confman"):
            self.client.config("app/", dict, on_change=on_change, on_error=sys.exit)
            self.assertEqual(["error" in ack for ack in self.posts(3)], [False, True, False])

    def test_invalid_subscription_fails_at_once(self):
        self.serve(400)
        with self.assertRaisesRegex(confman.ConfmanError, "^http.* answered 400"):
            self.client.config("app/", dict)

    def test_closing_ends_a_start_that_is_still_waiting(self):
        self.serve([])
        threading.Thread(target=lambda: (self.requests(1), self.client.close())).start()
        with self.assertRaisesRegex(confman.ConfmanError, "the client is closed"):
            self.client.config("app/", dict)

    def test_cancelled_load_ends_its_subscription(self):
        async def main():
            load = asyncio.create_task(client.config("app/", dict))
            await asyncio.to_thread(self.requests, 1)
            load.cancel()
        client = confman.AsyncClient()
        self.serve([])
        with mock.patch.object(confman.Config, "close", autospec=True,
                               side_effect=confman.Config.close) as close:
            asyncio.run(main())     # waits for the thread of the load
        close.assert_called_once()

    def test_password_file_as_editors_save_it(self):
        file = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        client = self.enterContext(confman.Client(self.endpoint + ",", user="a",
                                                  password_file=file.name))
        with self.assertRaisesRegex(confman.AuthError, "password file .* is empty"):
            client.config("app/", dict)
        file.write(b"b\r\nmore\r\n")
        self.serve([WELCOME, view(1)])
        client.config("app/", dict)
        self.assertEqual(self.requests(1)[0][1]["Authorization"], "Basic YTpi")

    def test_refused_password_is_paused(self):
        file = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        file.write(b"old")
        client = self.enterContext(confman.Client(user="a", password_file=file.name))
        clock = self.enterContext(mock.patch("confman._transport.time")).monotonic
        clock.return_value = 0

        def expect(status, requests, code=b"auth_failed"):
            """Makes five calls, and checks how many requests reach the server."""
            self.server.post_status, self.server.posts = status, queue.Queue()
            self.server.post_body = b'{"code":"%s","detail":"no"}' % code
            for _ in range(5):
                client._transport.post_to(client._transport.endpoints[0], "/", {})
            self.assertEqual(self.server.posts.qsize(), requests)
        expect(403, 5)
        expect(401, 5, b"auth_old_revision")
        expect(401, 3)
        with self.assertRaisesRegex(confman.AuthError, r"\(401\): no"):
            client.config("app/", dict)
        expect(200, 0)
        clock.return_value += 10
        expect(503, 5)
        expect(401, 1)
        clock.return_value += 10
        expect(200, 5)
        expect(401, 3)
        file.write(b" and new")
        expect(200, 5)

    def test_byte_order_mark_is_part_of_the_password_as_on_the_command_line(self):
        file = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        file.write(b"\xef\xbb\xbfb\xff\r\r\n")
        self.serve([WELCOME, view(1)])
        self.enterContext(confman.Client(user="a", password_file=file.name)).config("app/", dict)
        self.assertEqual(base64.b64decode(self.requests(1)[0][1]["Authorization"].split()[1]),
                         b"a:\xef\xbb\xbfb\xff\r")

    def test_denial_names_what_was_denied(self):
        self.serve([WELCOME, {"type": "denied", "detail": "no"}])
        with self.assertRaisesRegex(confman.AuthError, 'prefix "app/" in environment default: no'):
            self.client.config("app/", dict)

    def test_heartbeat_does_not_wait_for_the_timeout_of_a_silent_member(self):
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        endpoints = [self.endpoint, f"127.0.0.1:{silent.getsockname()[1]}"]
        with mock.patch("random.sample", lambda given, count: given):
            client = self.enterContext(confman.Client(endpoints, timeout=100 * SECONDS))
        self.addCleanup(silent.close)
        registration = client.register("web", "127.0.0.1", 80, ttl=1, on_error=self.errors.put)
        with registration._lock:
            client._transport._preferred = 1
            self.server.posts = queue.Queue()
        self.assertEqual(self.posts(1), [{"instance_id": "i"}])

    def test_malformed_token_is_not_quoted(self):
        with confman.Client(token="hunter2\nx") as client:
            with self.assertRaises(confman.AuthError) as caught:
                client.config("app/", dict)
        self.assertNotIn("hunter2", str(caught.exception))

    def test_coroutine_listener_runs_on_the_loop_and_can_refuse(self):
        async def on_change(value):
            await asyncio.sleep(0)
            if value["n"] == 2:
                raise ValueError(threading.current_thread().name)

        async def main():
            errors = asyncio.Queue()
            async with confman.AsyncClient() as client:
                config = await client.config("app/", dict, on_change=on_change,
                                             on_error=errors.put)
                return await asyncio.wait_for(errors.get(), SECONDS), config.value
        self.serve([WELCOME, view(1, n=1), view(2, n=2)])
        error, value = asyncio.run(main())
        self.assertEqual(value, {"n": 1})
        self.assertIn("ValueError: MainThread", str(error))

    def test_requests_follow_the_configs_to_another_member(self):
        endpoints = [self.endpoint, f"localhost:{self.server.server_port}"]
        with mock.patch("random.sample", lambda given, count: given):
            client = self.enterContext(confman.Client(endpoints))
        self.serve([WELCOME, {"type": "error", "detail": "no leader"}], [WELCOME, view(1, n=1)])
        client.config("app/", dict, on_error=self.errors.put)
        self.assertEqual(client._transport.post("/ofrep", {}).endpoint.host, "localhost")

    def test_late_response_does_not_undo_a_move_to_another_member(self):
        endpoints = [self.endpoint, f"localhost:{self.server.server_port}"]
        transport = self.enterContext(confman.Client(endpoints))._transport
        self.server.on_post = lambda handler: transport.prefer(transport.endpoints[1])
        self.assertEqual([transport.post("/", {}).endpoint for _ in range(2)], transport.endpoints)

    def test_truncated_response_is_a_failure_of_the_member(self):
        def truncate(handler):
            handler.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n")
            handler.close_connection = True
        self.server.on_post = truncate
        with self.assertRaises(confman.UnavailableError):
            self.client._transport.post("/", {})

    def test_registration_and_deregistration_are_retried(self):
        statuses = [503, 429, 200, 429, 200, 403]
        self.server.on_post = lambda handler: setattr(self.server, "post_status", statuses.pop(0))
        with mock.patch("random.uniform", return_value=0):
            self.client.register("web", "127.0.0.1", 80, ttl=3600).close()
            with self.assertRaises(confman.AuthError):
                self.client.register("web", "127.0.0.1", 80)


class Settings(BaseSettings):
    timeout: int
    name: str
    pool: int = Field(1, alias="pool-size")

    @classmethod
    def settings_customise_sources(cls, settings_cls, init_settings, env_settings, **others):
        return init_settings, env_settings, ConfmanSource(settings_cls, "app/")


class SettingsTest(Case):
    def test_loads_once_behind_other_sources(self):
        self.serve([WELCOME, view(1, timeout=5, unknown=1, **{"pool-size": 3})])
        os.environ["TIMEOUT"] = "6"
        self.assertEqual(Settings(name="a").model_dump(), {"timeout": 6, "name": "a", "pool": 3})
        self.assertEqual(self.posts(2), [{"type": "ack", "revision": 1}, {"type": "leave"}])

    def test_source_has_its_own_cache_file(self):
        path = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "cache")

        class Cached(BaseSettings):
            @classmethod
            def settings_customise_sources(cls, settings_cls, **others):
                return (ConfmanSource(settings_cls, "app/", cache_file=path),)
        self.serve([WELCOME, view(1)])
        Cached()
        self.assertTrue(os.path.exists(path))

    def test_invalid_configs_are_refused(self):
        self.serve([WELCOME, view(1, secret=["timeout"], timeout="hunter2", name="a")])
        with self.assertRaisesRegex(confman.ConfigError, r"^app/timeout: int_parsing \("):
            Settings()
        self.assertIn("error", self.posts(1)[0])

    def test_follows_changes(self):
        self.serve([WELCOME, view(1, timeout=5, name="a"), view(2, False, timeout=6)])
        config = self.client.config("app/", Settings)
        self.posts(2)
        self.assertEqual((config.value.timeout, self.server.requests.qsize()), (6, 1))

    def test_class_without_a_matching_source(self):
        class Plain(BaseSettings):
            timeout: int = 1
        self.serve([WELCOME, view(1)], [WELCOME, view(1)])
        with self.assertRaisesRegex(confman.ConfigError, "does not read a ConfmanSource"):
            self.client.config("app/", Plain)
        with self.assertRaisesRegex(confman.ConfigError, "use one prefix"):
            self.client.config("other/", Settings)
