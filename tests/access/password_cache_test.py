"""A password is checked once for concurrent logins, and again only when it has changed."""
import collections
import contextlib
import http.client
import resource
import secrets
import socket
import struct
import tempfile

import pytest

from lib.discovery import SECONDS, DiscoveryTest
from lib.http_client import b64
from lib.hung_disk import cpu_ticks, find_thread, hung_thread
from lib.node import wait_until

CHECKS = "confman_password_checks_total"
QUEUE_MAX = 1000


def statuses(requests):
    return collections.Counter(request.read().status for request in requests)


def cancel(request):
    """Resets the connection, because a client that only stops sending is still answered."""
    request.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    request.close()


class PasswordTest(DiscoveryTest):
    args: tuple[str, ...] = ("--login-threads", "1")

    def setUp(self):
        super().setUp()
        self.enable_auth()
        self.add_reader("ann", "confman/")

    def start(self, password="pw", scheme="Basic", user="ann"):
        headers = {"Authorization": scheme + " " + b64(user + ":" + password)}
        return self.node.rest.send("GET", "services", headers=headers)

    def status(self, *args, **more):
        return self.start(*args, **more).read().status


class PasswordCacheTest(PasswordTest):
    def test_changes_to_roles_and_other_users_keep_the_cache(self):
        self.assertEqual(self.status(), 200)
        self.add_reader("bob")
        self.must("DELETE", "/v1/users/bob")
        checks = self.metric(CHECKS)
        self.assertEqual(self.status(), 200)
        self.assertEqual(self.metric(CHECKS), checks)

    def test_a_new_password_or_a_deletion_counts_at_once(self):
        self.assertEqual(self.status(), 200)
        self.must("POST", "/v1/users/ann?action=password", {"password": "new"})
        self.assertEqual([self.status(), self.status(scheme="Bearer"), self.status("new")],
                         [401, 401, 200])
        self.must("DELETE", "/v1/users/ann")
        self.assertEqual(self.status("new"), 401)
        self.must("PUT", "/v1/users/ann", {"roles": ["ann"]})
        self.assertEqual(self.status("new"), 401)
        self.must("POST", "/v1/users/ann?action=password", {"password": "third"})
        self.assertEqual([self.status("new"), self.status("third")], [401, 200])

    def test_a_password_that_changes_while_authentication_is_disabled(self):
        self.assertEqual([self.status(), self.status(user="root")], [200, 200])
        self.must("POST", "/v3/auth/disable", {})
        self.root = None
        self.must("POST", "/v1/users/ann?action=password", {"password": "new"})
        self.must("POST", "/v3/auth/enable", {})
        self.root = self.login("root")
        checks = self.metric(CHECKS)
        self.assertEqual([self.status(user="root"), self.status()], [200, 401])
        self.assertEqual(self.metric(CHECKS), checks + 1)

    def test_a_connection_does_not_accept_its_cached_password_as_a_token(self):
        with contextlib.closing(http.client.HTTPConnection(self.node.endpoint)) as connection:
            for scheme, status in ("Basic ", 200), ("Bearer ", 401):
                connection.request("GET", "/v1/services",
                                   headers={"Authorization": scheme + b64("ann:pw")})
                response = connection.getresponse()
                response.read()
                self.assertEqual(response.status, status)

    def test_a_ready_made_hash_is_refused(self):
        hashed = {"hashedPassword": b64("$2a$04$" + "a" * 53)}
        self.assertEqual(self.call("POST", "/v3/auth/user/changepw", {"name": "ann", **hashed})[0],
                         501)
        self.assertEqual(self.call("POST", "/v3/auth/user/add", {"name": "bob", **hashed})[0], 501)
        self.assertEqual([self.status(""), self.status()], [401, 200])


class ThrottledCacheTest(PasswordTest):
    args = ("--login-failures-max", "3")

    def test_a_blocked_caller_cannot_tell_the_cached_password_from_a_guess(self):
        self.assertEqual(self.status(), 200)
        for guess in "ab":
            self.assertEqual([self.status(guess), self.status()], [401, 200])
        self.assertEqual([self.status("c"), self.status("d"), self.status()], [401, 429, 429])
        self.assertEqual(self.status(user="root"), 200)


@pytest.mark.check
class BusyThreadTest(PasswordTest):
    """The server has one login thread, and the slow check of an unknown user occupies it until
    the test calls resume."""

    def setUp(self):
        super().setUp()
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        # The cost applies to checks of unknown users. The stored hashes keep their low cost.
        self.node.stop()
        self.node.args += ["--bcrypt-cost", "15"]
        self.node.start()
        self.root = self.login("root")
        self.assertEqual(self.status(user="root"), 200)  # caches the password
        self.before = self.metric(CHECKS)
        self.slow = self.start(user="slow")
        self.pause = self.enterContext(contextlib.ExitStack())
        self.pause_in_check(1)

    def pause_in_check(self, number):
        """Stops the thread while it computes a hash, when it holds no lock."""
        wait_until(lambda: self.metric(CHECKS) >= self.before + number, SECONDS, "the check starts")
        thread = find_thread(self.node, "confman-login")
        ticks = cpu_ticks(thread)
        wait_until(lambda: cpu_ticks(thread) > ticks + 1, SECONDS, "the thread is busy")
        self.pause.enter_context(hung_thread(thread))

    def resume(self, waiting_calls):
        self.await_calls(waiting_calls)
        self.pause.close()

    def checks(self):
        """Counts the checks after the slow one."""
        self.assertEqual(self.slow.read().status, 401)
        return self.metric(CHECKS) - self.before - 1

    def await_calls(self, count):
        """Waits until the server has this many calls, besides the slow one and the scrape."""
        wait_until(lambda: self.metric("confman_calls") == count + 2, SECONDS, "the calls wait")


class GuessTest(BusyThreadTest):
    args = (*BusyThreadTest.args, "--login-failures-max", "3")

    def start_in_order(self, user, passwords):
        requests = []
        for password in passwords:
            requests.append(self.start(password, user=user))
            self.await_calls(len(requests))
        return requests

    def test_canceled_guesses_turn_the_cache_off(self):
        for request in self.start_in_order("root", "abc"):
            cancel(request)
        self.resume(0)
        self.assertEqual((self.status(user="root"), self.checks()), (200, 1))

    def test_parallel_guesses_are_limited(self):
        requests = [*self.start_in_order("root", "abcd"), self.start(user="root")]
        self.resume(5)
        self.assertEqual([r.read().status for r in requests], [401, 401, 401, 429, 429])

    def test_retries_of_the_right_password_are_not_limited(self):
        for request in self.start_in_order("ann", ["pw"] * 5):
            cancel(request)
        self.resume(0)
        self.assertEqual((self.status(), self.status(), self.checks()), (200, 200, 1))


class SharedCheckTest(BusyThreadTest):
    def test_duplicates_do_not_fill_the_queue(self):
        requests = [self.start() for _ in range(QUEUE_MAX + 100)]
        self.resume(len(requests))
        self.assertEqual(statuses(requests), {200: len(requests)})
        self.assertEqual(self.checks(), 1)

    def test_each_wrong_password_counts_whether_or_not_the_user_exists(self):
        requests = [self.start("wrong", user=user) for user in ["ann", "nobody"] * 3]
        right = self.start()
        self.resume(7)
        self.assertEqual((statuses(requests), right.read().status), ({401: 6}, 200))
        self.assertEqual(self.checks(), 3)
        self.assertEqual(self.metric("confman_logins_failed_total"), 6 + 1)

    def test_logins_for_tokens_share_the_check(self):
        basic = self.start()
        logins = [self.send("POST", "/v1/login", {"user": "ann", "password": "pw"})
                  for _ in range(5)]
        self.resume(6)
        for token in [login.result()[1]["token"] for login in logins]:
            self.assertEqual(self.must("GET", "/v1/me", token=token)["user"], "ann")
        self.assertEqual((basic.read().status, self.checks()), (200, 1))

    def test_duplicates_outlive_the_request_that_they_wait_for(self):
        requests = []
        for user in "slow", "ann", "ann", "ann", "ann":
            requests.append(self.start(user=user))
            self.await_calls(len(requests))
        for request in self.slow, requests[1], requests[3]:
            cancel(request)
        self.await_calls(2)
        last = self.start("wrong")
        self.resume(3)
        self.assertEqual([r.read().status for r in (*requests[::2], last)], [401, 200, 200, 401])
        self.assertEqual(self.metric(CHECKS) - self.before, 3)


class SharedCheckWithSignedTokensTest(SharedCheckTest):
    def setUp(self):
        key = tempfile.NamedTemporaryFile()
        self.addCleanup(key.close)
        key.write(secrets.token_hex(32).encode())
        key.flush()
        self.args += ("--auth-token", "jwt,sign-method=HS256,priv-key=" + key.name)
        super().setUp()

    def test_duplicates_that_wait_for_signing_do_not_fill_the_queue(self):
        logins = [self.send("POST", "/v1/login", {"user": "ann", "password": "pw"})
                  for _ in range(QUEUE_MAX + 100)]
        self.await_calls(len(logins))
        second_slow = self.start(user="slow2")
        self.resume(len(logins) + 1)
        self.pause_in_check(3)
        logins.append(self.send("POST", "/v1/login", {"user": "root", "password": "pw"}))
        self.resume(len(logins) - 1)  # The login that made the check has been answered.
        self.assertEqual({login.result()[0] for login in logins}, {200})
        self.assertEqual(statuses([self.slow, second_slow]), {401: 2})
