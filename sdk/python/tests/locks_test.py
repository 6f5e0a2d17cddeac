"""Locks, elections and projects, against the fake server."""
import asyncio
import queue
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import confman
from confman import _locks
from confman.testing import AsyncFakeServer, FakeServer


class LockTest(unittest.TestCase):
    def setUp(self):
        self.server = FakeServer()
        self.one, self.two = (self.enterContext(self.server.client()) for _ in range(2))

    def test_one_holder_at_a_time(self):
        with self.one.lock("job") as first, ThreadPoolExecutor() as pool:
            self.assertIsNone(self.two.try_lock("job"))
            self.assertRaises(confman.LockBusyError, self.two.lock, "job", timeout=0.01)
            waiter = pool.submit(self.two.lock, "job")
            first.release()
            self.assertGreater(waiter.result(10).token, first.token)
        self.assertEqual((first.held, first.lost.is_set()), (False, False))
        self.two.close()
        self.assertTrue(self.one.try_lock("job").held)

    def test_a_loss_is_signalled_once(self):
        lock, calls = self.one.lock("job"), []
        lock.on_lost(lambda: calls.append(lock.held))
        self.server.lose_lock("job")
        lock.on_lost(lambda: calls.append("late"))
        self.assertEqual(calls, [False, "late"])
        self.assertTrue(self.two.try_lock("job").held)

    def test_the_clock_ends_a_lock_whose_renewal_hangs(self):
        lock = self.one.lock("job")
        with mock.patch.object(_locks, "_now", lambda now=_locks._now: now() + 14):
            self.assertFalse(lock.held)
            self.assertTrue(lock.lost.wait(10))
        self.assertFalse(lock.held)

    def test_an_election(self):
        seen = queue.Queue()
        self.two.observe_leader("job", seen.put)
        self.assertIsNone(seen.get(timeout=10))
        with self.one.campaign("job", "host-1") as lock:
            self.assertEqual(seen.get(timeout=10), confman.Leader("host-1", lock.token))
            self.assertEqual(self.two.leader("job").value, "host-1")
        self.assertIsNone(seen.get(timeout=10))

    def test_bad_arguments(self):
        for name, options in ("", {}), ("job", dict(ttl=1)), ("job", dict(timeout=-1)):
            self.assertRaises(ValueError, self.one.lock, name, **options)


class AsyncLockTest(unittest.IsolatedAsyncioTestCase):
    async def test_more_waiters_than_the_loop_has_threads(self):
        server, tokens = AsyncFakeServer(), []

        async def work(client):
            async with await client.lock("job") as lock:
                tokens.append(lock.token)
        async with server.client() as client:
            await asyncio.wait_for(asyncio.gather(*(work(client) for _ in range(40))), 30)
            lock, threads = await client.lock("job"), []
            lock.on_lost(lambda: threads.append(threading.current_thread()))
            await server.lose_lock("job")
        self.assertEqual((tokens, threads), (list(range(1, 41)), [threading.current_thread()]))


class ProjectTest(unittest.TestCase):
    def test_short_and_full_names(self):
        server = FakeServer(configs={"db/host": "a"}, flags={"fast": True}, project="shop")
        with server.client() as client:
            self.assertEqual(client.config(dict).value, {"db": {"host": "a"}})
            self.assertEqual(client.get("shop/db/host").value, "a")
            for name in "fast", "shop.fast":
                result = client.flags().evaluate(name)
                self.assertEqual((result.flag, result.value), ("shop.fast", True))
            self.assertRaises(TypeError, client.config, "shop/")
