"""The fake server, and through it the choice of instances."""
import asyncio
import os
import unittest
from unittest import mock

import confman
from confman.testing import AsyncFakeServer, FakeServer
from pydantic import BaseModel


class Settings(BaseModel):
    timeout: int


class Case(unittest.TestCase):
    def setUp(self):
        self.enterContext(mock.patch("socket.socket", side_effect=AssertionError))
        self.enterContext(mock.patch.dict(os.environ, CONFMAN_TIMEOUT="wrong",
                                          CONFMAN_CACHE_FILE="/no/such/folder"))
        self.server = FakeServer({"app/timeout": 5}, {"new": True}, {"db": ["[::1]:5432"]})
        self.client, self.errors = self.enterContext(self.server.client()), []


class FakeServerTest(Case):
    def test_changes_are_validated_before_the_setter_returns(self):
        seen = []
        config = self.client.config("app/", Settings, on_change=seen.append,
                                    on_error=self.errors.append)
        self.server.set_config("app/timeout", 6)
        self.server.set_config("app/timeout", "soon")
        self.assertEqual(([s.timeout for s in seen], config.value.timeout), ([5, 6], 6))
        self.assertEqual([type(error) for error in self.errors], [confman.ConfigError])

    def test_listener_can_write(self):
        def on_change(settings):
            if settings.timeout == 6:
                self.client.put("app/timeout", 7)
        config = self.client.config("app/", Settings, on_change=on_change)
        self.server.set_config("app/timeout", 6)
        self.assertEqual(config.value.timeout, 7)

    def test_writes(self):
        self.assertEqual(self.client.put("a/b?", b"\xff", if_version=0), 1)
        with self.assertRaises(confman.ConflictError):
            self.client.transact([confman.Delete("a/b?"), confman.Put("app/timeout", 1, 2)])
        self.assertEqual(self.client.get("a/b?"), confman.Entry(b"\xff", 1))
        self.assertEqual([self.client.delete("a/b?") for _ in range(2)], [True, False])
        with self.assertRaises(confman.ConflictError):
            self.client.delete("a/b?", if_version=1)
        self.assertIsNone(self.client.get("a/b?"))

    def test_flags(self):
        flags, changes = self.client.flags(on_error=self.errors.append), []
        flags.on_change(changes.append)
        self.assertTrue(flags.enabled("new"))
        self.server.set_flag("limit", 3)
        self.server.set_flag("new", None)
        self.assertEqual((flags.value("limit", 0), flags.evaluate("new").reason), (3, "DISABLED"))
        self.assertEqual((changes, self.errors), ([("limit",), ("new",)], []))

    def test_services(self):
        self.assertEqual(self.client.service("db").pick().address, "[::1]:5432")
        web = self.client.service("web")
        registration = self.client.register("web", "10.0.0.5", 80, tags=["a"], weight=3)
        instance, = self.server.registrations("web")
        self.assertEqual((instance.tags, instance.weight, web.instances), (("a",), 3, (instance,)))
        registration.close()
        self.assertEqual((self.server.registrations("web"), web.instances), ((), ()))


class BalancerTest(Case):
    def picks(self, service, count):
        return "".join(sorted(service.pick().id for _ in range(count)))

    def service(self, weights, **options):
        self.server.set_instances("web", [confman.Instance(name, "h", 80, weight=weight)
                                          for name, weight in weights.items()])
        return self.client.service("web", **options)

    def test_weight_zero_is_the_last_resort(self):
        self.assertEqual(self.picks(self.service(dict(a=0, b=1, c=2), weighted=True), 3), "bcc")
        self.assertEqual(self.picks(self.service(dict(a=0, b=0), weighted=True), 2), "ab")

    def test_avoidance_ends(self):
        clock = self.enterContext(mock.patch("confman._services.time")).monotonic
        clock.return_value = 0
        service = self.service(dict(a=1, b=9), avoid_for=10)
        service.report_failure(service.instances[0])
        for clock.return_value, wanted in (9, "bb"), (10, "ab"):
            self.assertEqual(self.picks(service, 2), wanted)


class AsyncFakeServerTest(unittest.TestCase):
    def test_coroutine_listener_can_write(self):
        async def main():
            async def on_change(settings):
                await client.put("seen", settings.timeout)
            server = AsyncFakeServer({"app/timeout": 5})
            async with server.client() as client:
                await client.config("app/", Settings, on_change=on_change)
                flags = await client.flags()
                await server.set_config("app/timeout", 6)
                await server.set_flag("new", True)
                return (await client.get("seen")).value, await flags.enabled("new")
        self.assertEqual(asyncio.run(main()), (6, True))
