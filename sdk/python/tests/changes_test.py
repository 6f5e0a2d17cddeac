"""Single reads and writes, when a server fails."""
import select
import socket
from unittest import mock

import confman

from scripted import SECONDS, WELCOME, Case, view


class ChangesTest(Case):
    def client_of(self, *endpoints):
        with mock.patch("random.sample", lambda given, count: given):
            return self.enterContext(confman.Client(endpoints))

    def test_write_fails_over_if_nothing_was_sent(self):
        self.assertTrue(self.client_of(self.unreachable(), self.endpoint).delete("a"))

    def test_write_with_an_unknown_outcome_is_not_repeated(self):
        def hang_up(handler):
            calls.append(handler.path)
            handler.connection.shutdown(socket.SHUT_WR)
        client = self.client_of(self.endpoint, f"localhost:{self.server.server_port}")
        for self.server.post_status, self.server.on_post in (
                (504, lambda handler: calls.append(handler.path)), (200, hang_up)):
            calls = []
            with self.assertRaisesRegex(confman.OutcomeUnknownError, "may have been applied"):
                client.transact([confman.Put("a", 1)])
            self.assertEqual(calls, ["/v1/txn"])

    def test_writes_share_a_connection_that_is_open(self):
        self.enterContext(mock.patch("confman._transport._IDLE_BEFORE_WRITE_MAX_S", SECONDS))
        connections = []
        self.server.on_post = lambda handler: connections.append(handler.connection)
        for _ in range(3):
            self.client.delete("a")
        connections[0].shutdown(socket.SHUT_WR)
        (idle, _), = self.client._transport._idle[self.client._transport.preferred]
        select.select([idle.sock], [], [], SECONDS)
        self.client.delete("a")
        self.assertEqual([c is connections[0] for c in connections], [True, True, True, False])

    def test_write_on_a_kept_connection_is_not_repeated(self):
        self.enterContext(mock.patch("confman._transport._IDLE_BEFORE_WRITE_MAX_S", SECONDS))
        self.client.delete("a")
        self.server.on_post = lambda handler: handler.connection.shutdown(socket.SHUT_WR)
        with self.assertRaises(confman.OutcomeUnknownError):
            self.client.transact([confman.Put("a", 1)])
        self.server.on_post = lambda handler: None
        self.client.delete("a")
        self.assertEqual(sum(map(bool, self.posts(3))), 1)
        self.assertTrue(self.server.posts.empty())

    def test_write_leaves_a_member_without_a_leader(self):
        def answer(handler):
            self.server.post_status = statuses.pop(0)
        statuses, self.server.on_post = [503, 200], answer
        self.server.post_body = b'{"code": "no_leader", "version": 1}'
        client = self.client_of(self.endpoint, f"localhost:{self.server.server_port}")
        self.assertEqual((client.put("a", 1), statuses), (1, []))

    def test_read_after_a_write_is_linearizable(self):
        paths = []
        self.server.on_post = lambda handler: paths.append(handler.path)
        self.server.post_body = b'{"value": 1, "version": 2, "environment": "default"}'
        self.assertEqual(self.client.get("a"), confman.Entry(1, 2))
        self.client.put("a", 1)
        self.client.get("a")
        self.assertEqual(["linearizable" in path for path in paths], [False, False, True])

    def test_only_a_missing_config_is_none(self):
        self.server.post_status, self.server.post_body = 404, b"<html>"
        with self.assertRaisesRegex(confman.ConfmanError, "not one of confman"):
            self.client.get("a")

    def test_strict_snapshot_outlasts_a_short_outage_only(self):
        client = self.enterContext(confman.Client(strict_reads=True))
        self.serve([WELCOME, view(1, n=1), {"type": "error", "detail": "no leader"}])
        config = client.config("app/", dict, on_error=self.errors.put)
        self.errors.get(timeout=SECONDS)
        with mock.patch("confman._config.time") as clock:
            clock.monotonic.return_value = config._lost_at + SECONDS - 1
            self.assertEqual(config.value, {"n": 1})
            clock.monotonic.return_value += 2
            with self.assertRaisesRegex(confman.UnavailableError, "strict reads"):
                config.value
            self.serve([WELCOME, view(2, n=2)])
            self.posts(2)
            self.assertEqual(config.value, {"n": 2})
