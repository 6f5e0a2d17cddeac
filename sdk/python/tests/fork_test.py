"""What the child of a fork does with the client of its parent."""
import asyncio
import multiprocessing
import queue
import threading
from unittest import mock

import confman

from scripted import SECONDS, WELCOME, Case, flag, flags, view

FORK = multiprocessing.get_context("fork")


def services(port):
    return {"type": "services", "full": True, "down": [], "changed": [],
            "up": [{"id": "i", "host": "h", "port": port}]}


class ForkTest(Case):
    def in_child(self, function):
        reading, writing = FORK.Pipe(False)
        child = FORK.Process(target=lambda: writing.send(function()))
        with reading:
            with writing:
                child.start()
            result = reading.recv()
        child.join()
        return result

    def test_first_use_catches_up_as_a_passive_instance(self):
        self.serve([WELCOME, view(1, n=1)], [WELCOME, services(1)], [WELCOME, view(2, n=2)],
                   [WELCOME, services(2)])
        config, service = self.client.config("app/", dict), self.client.service("web")
        self.assertEqual(self.in_child(lambda: (config.value, service.pick().port)), ({"n": 2}, 2))
        parent, _, child, _ = (headers["X-Confman-Client"] for _, headers in self.requests(4))
        self.assertEqual(("passive=true" in parent, "passive=true" in child), (False, True))
        self.assertNotEqual(parent.split("instance=")[1], child.split("instance=")[1])
        self.assertEqual(config.value, {"n": 1})

    def test_child_may_load_the_configs_again_with_the_same_cache_file(self):
        def load():
            return self.client.config("app/", dict, cache_file=path).value
        path = self.folder() / "cache"
        self.serve([WELCOME, view(1, n=1)], [WELCOME, view(2, n=2)])
        self.assertEqual((load(), self.in_child(load)), ({"n": 1}, {"n": 2}))

    def test_child_that_uses_nothing_sends_nothing(self):
        self.serve([WELCOME, view(1, n=1)], [WELCOME, flags(flag("a", True))])
        self.client.config("app/", dict)
        self.client.flags().enabled("a")
        self.client.register("web", "127.0.0.1", 80, ttl=3600)
        self.posts(2), self.requests(2)
        self.assertEqual(self.in_child(lambda: (self.client.close(), threading.active_count())),
                         (None, 1))
        self.assertTrue(self.server.posts.empty() and self.server.requests.empty())

    def test_listener_follows_without_a_read(self):
        def on_change(value):
            seen[0].put(value)
        self.enterContext(mock.patch("confman._subscription._CHILD_LISTENS_AFTER_S", 0))
        self.serve([WELCOME, view(1, n=1)], [WELCOME, view(2, n=2)])
        seen = [queue.Queue()]
        self.client.config("app/", dict, on_change=on_change)
        self.assertEqual(self.in_child(lambda: [seen[0].get(timeout=SECONDS) for _ in range(2)]),
                         [{"n": 1}, {"n": 2}])

    def test_each_process_reports_its_own_evaluations(self):
        self.serve([WELCOME, flags(flag("a", 1))], [WELCOME, flags(flag("a", 2))])
        loaded = self.client.flags()
        self.assertEqual([loaded.value("a", 0) for _ in range(3)], [1] * 3)
        self.assertEqual(self.in_child(lambda: loaded.value("a", 0)), 2)
        self.client.close()
        self.assertEqual(self.posts(2), [{"counts": {"a": 1}}, {"counts": {"a": 3}}])

    def test_locks_and_connections_of_the_parent_are_not_used(self):
        def port():     # The server answers with the client's port as the variant.
            return loaded.evaluate("a").variant

        def hold():
            with loaded._subscription._lock, loaded._subscription.remote.lock:
                with self.client._lock, self.client._transport._lock:
                    held.set()
                    done.wait(SECONDS)
        self.serve(*[[WELCOME, flags(flag("a", rule=["remote"]))]] * 2)
        loaded, held, done = self.client.flags(), threading.Event(), threading.Event()
        parents = port()
        threading.Thread(target=hold).start()
        held.wait(SECONDS)
        self.assertNotIn(self.in_child(lambda: self.client.flags() and port()), (parents, None))
        done.set()
        self.assertEqual(port(), parents)

    def test_child_without_a_server_keeps_the_inherited_values(self):
        self.serve([WELCOME, view(1, n=1)], 503)
        config = self.client.config("app/", dict, on_error=self.errors.put)
        self.assertEqual(self.in_child(lambda: (config.value, self.errors.qsize())), ({"n": 1}, 1))

    def test_asyncio_listener_moves_to_the_loop_of_the_child(self):
        async def on_change(value):
            if value["n"] == 2:
                changed.set()

        async def work():
            config.value
            await asyncio.wait_for(changed.wait(), SECONDS)
            return config.value
        self.serve([WELCOME, view(1, n=1)], [WELCOME, view(2, n=2)])
        client, changed = confman.AsyncClient(), asyncio.Event()
        config = asyncio.run(client.config("app/", dict, on_change=on_change))
        self.addCleanup(config.close)
        self.assertEqual(self.in_child(lambda: asyncio.run(work())), {"n": 2})
