"""A wrong clock deletes, publishes and rotates nothing. Needs libfaketime. With -s, the tests print
what they measured."""
import datetime
import glob
import os
import tempfile
import time
import unittest

import pytest

from lib.cluster import Cluster
from lib.command import run
from lib.http_client import Http
from lib.node import confman_only, wait_until
from lib.protocols import add_listeners
from lib.seal import make_key

pytestmark = pytest.mark.cluster

DAY = 86400
SECONDS = 60


def set_clock(member, seconds):
    with open(member.folder + "/clock.new", "w", encoding="ascii") as f:
        f.write("%+d\n" % seconds)
    os.rename(f.name, member.folder + "/clock")


def await_event(condition, what):
    start = time.monotonic()
    wait_until(condition, SECONDS, what)
    print("%5.1f s until %s" % (time.monotonic() - start, what))


def seconds_from_now(text):
    return datetime.datetime.fromisoformat(text).timestamp() - time.time()


@pytest.mark.check
@confman_only
class WrongClock(unittest.TestCase):
    def start(self, size, *args):
        library, = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        key = make_key(self.enterContext(tempfile.TemporaryDirectory()))
        cluster = Cluster(size, args=["--seal-key-file", key, *args])
        for m in cluster.members.values():
            add_listeners(m)
            set_clock(m, 0)
            m.command = ([
                "env", "LD_PRELOAD=" + library, "FAKETIME_DONT_FAKE_MONOTONIC=1",
                "FAKETIME_NO_CACHE=1", "FAKETIME_TIMESTAMP_FILE=%s/clock" % m.folder,
                "ASAN_OPTIONS=verify_asan_link_order=0:" + os.getenv("ASAN_OPTIONS", "")
            ] + m.command()).copy
        self.cluster = self.enterContext(cluster)
        self.member, self.headers = cluster.leader(), {}
        self.ok("POST", "/v1/mesh/init", {})
        self.ok("PUT", "/v1/users/root", dict(roles=["root"]))
        self.ok("POST", "/v1/users/root?action=password", dict(password="secret"))
        self.assertEqual(run(self.member.endpoint, self.member.folder, "auth", "enable").stderr, "")
        self.ok("PUT", "/v1/service-accounts/admin", dict(roles=["root"]),
                **self.login())
        key = self.ok("POST", "/v1/service-accounts/admin?action=key", {}, **self.login())["key"]
        self.headers = {"Authorization": "Bearer " + key}
        self.token = self.create_token()
        for value in range(3):
            self.ok("PUT", "/v1/config/limit", dict(value=value))
        self.draft = self.schedule("sale", 30 * DAY)
        self.mesh = self.ok("GET", "/v1/mesh/trust")["version"]

    def ask(self, method, path, body=None, api="rest", **headers):
        return Http(self.member.ports[api]).ask(method, path, body, headers=headers or self.headers)

    def ok(self, *request, **more):
        answer = self.ask(*request, **more)
        self.assertLess(answer.status, 300, (request, answer.body))
        return answer.json if answer.body else None

    def login(self):
        token = self.ok("POST", "/v1/login", dict(user="root", password="secret"))["token"]
        return {"Authorization": "Bearer " + token}

    def create_token(self):
        answer = self.ok("POST", "/v1/auth/token/create", dict(ttl="1h"), api="vault")
        return answer["auth"]["client_token"]

    def token_ends_in(self, token):
        answer = self.ok("POST", "/v1/auth/token/lookup", dict(token=token), api="vault")
        return seconds_from_now(answer["data"]["expire_time"])

    def schedule(self, key, seconds):
        draft = self.ok("POST", "/v1/drafts", dict(title=key, changes=[dict(key=key, value=1)]))
        at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + seconds))
        self.ok("POST", "/v1/drafts/%s:schedule" % draft["id"], dict(at=at))
        return "/v1/drafts/%s" % draft["id"]

    def await_suspect(self, value):
        await_event(lambda: self.member.metrics()["confman_clock_suspect"] == value,
                    "confman_clock_suspect is %d" % value)

    def provoke(self):
        """Compacts, and gives the periodic tasks time to do harm."""
        revision = int(self.member.metrics()["etcd_debugging_mvcc_current_revision"])
        self.ok("POST", "/v3/kv/compaction", dict(revision=revision, physical=True))
        self.assertEqual(self.ask("POST", "/v1/mesh/renew", {}).json["code"], "clock_untrusted")
        time.sleep(3)

    def check_unharmed(self):
        set_clock(self.member, 0)
        self.await_suspect(0)
        self.assertEqual(self.ok("GET", self.draft)["state"], "scheduled")
        self.assertGreater(self.token_ends_in(self.token), 0)
        self.assertEqual(self.ok("GET", "/v1/mesh/trust")["version"], self.mesh)
        self.assertEqual(self.ask("GET", "/v1/history/limit").body.count(b'"value"'), 3)
        due = self.schedule("soon", 5)
        await_event(lambda: self.ok("GET", due)["state"] == "published", "a due draft is published")

    def check_uses_the_right_time(self):
        seconds = self.token_ends_in(self.create_token())
        print("a token for 1 h from the member with the wrong clock ends in %d s" % seconds)
        self.assertTrue(0 < seconds < 2 * 3600, seconds)

    def test_the_leader_of_three_uses_the_time_of_the_majority_and_hands_over(self):
        self.start(3)
        set_clock(self.member, 400 * DAY)
        self.check_uses_the_right_time()
        await_event(lambda: any(m.metrics()["etcd_server_is_leader"] for m in self.cluster.running()
                                if m is not self.member), "another member leads")
        self.await_suspect(1)
        self.provoke()
        self.assertIn("ahead of", self.ask("GET", "/v1/doctor").body.decode())
        set_clock(self.member, -400 * DAY)
        self.check_uses_the_right_time()
        self.check_unharmed()

    @pytest.mark.soak
    def test_two_members_know_whose_clock_has_jumped(self):
        self.start(2)
        set_clock(self.member, 400 * DAY)
        self.await_suspect(1)
        self.check_uses_the_right_time()
        self.provoke()
        self.check_unharmed()

    def test_a_new_login_works_at_a_member_whose_clock_is_ahead(self):
        self.start(2)
        leader = self.member
        follower, = (m for m in self.cluster.running() if m is not leader)
        self.member = follower
        self.login()  # The follower has now caught up.
        set_clock(follower, DAY)
        self.member = leader
        headers = self.login()
        self.member = follower
        self.ok("GET", "/v1/me", **headers)

    def test_a_jump_does_not_revive_a_signed_token(self):
        key = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        key.write(os.urandom(32).hex().encode())
        self.start(1, "--auth-token", "jwt,sign-method=HS256,ttl=1h,priv-key=" + key.name)
        revoked, self.headers = self.login(), {}
        self.ok("POST", "/v3/auth/disable", {}, **revoked)
        self.ok("POST", "/v3/auth/enable", {})
        for days in 500, 0:  # The first change drops all earlier ones from the journal.
            self.member.stop()
            set_clock(self.member, days * DAY)
            self.member.start().wait_ready()
            self.ok("POST", "/v3/auth/role/add", dict(name="r%d" % days), **self.login())
        self.assertEqual(self.ask("GET", "/v1/users", **revoked).status, 401)

    def test_a_single_server_pauses_after_a_jump(self):
        self.start(1)
        set_clock(self.member, 400 * DAY)
        self.await_suspect(1)
        self.provoke()
        self.assertIn("has jumped", self.ask("GET", "/v1/doctor").body.decode())
        late = {"X-Vault-Token": self.create_token()}
        self.ok("GET", "/v1/auth/token/lookup-self", api="vault", **late)
        self.check_unharmed()
        answer = self.ask("GET", "/v1/auth/token/lookup-self", api="vault", **late)
        self.assertEqual(answer.status, 403)
