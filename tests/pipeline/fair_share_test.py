"""One user cannot fill a table that all users need, and an application that uses up its rate limit
can still register."""
import concurrent.futures
import threading

import pytest

from lib.agent import Agent
from lib.discovery import SECONDS, DiscoveryTest
from lib.node import confman_only, wait_until
from lib.oidc import Shared


# One user cannot fill a table that all users need.


@confman_only
@pytest.mark.soak
class RenewalTest(Shared):
    def login(self, user: str) -> None:
        answer = self.node.rest.ask("POST", "login", dict(device_code=user)).outcome
        self.assertEqual(answer[0], 200, answer)

    def test_oidc_renewals(self) -> None:
        issuer = self.issuer
        issuer.devices["busy"] = dict(sub="busy", ttl=3600)
        self.login("busy")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(self.login, ["busy"] * 9999))
        issuer.refresh.clear()
        for user in "busy", "other":
            issuer.devices[user] = dict(sub=user, ttl=0)    # due for renewal at once
            self.login(user)
        beyond_share = next(iter(issuer.refresh))
        before = issuer.count("/token")
        wait_until(lambda: issuer.count("/token") >= before + 3, SECONDS, "a session is renewed")
        self.assertEqual(issuer.refresh[beyond_share]["sub"], "busy")


class TablesTest(DiscoveryTest):
    def add_users(self, prefix: str) -> list[str]:
        self.enable_auth()
        tokens = [self.add_reader(user) for user in ("busy", "other")]
        for user in "busy", "other":
            self.must("PUT", "/v1/roles/" + user,
                      dict(permissions=[dict(right="readwrite", prefix=prefix)]))
        return tokens

    def test_prepared_queries(self) -> None:
        self.put_raw({"confman/query/%d/" % i: b"x" for i in range(4092)})
        busy, other = self.add_users("confman/query/")
        statuses = [self.call("POST", "query", dict(Name="q%d" % i, Service=dict(Service="web")),
                              token)[0] for i, token in enumerate((busy, busy, busy, other))]
        self.assertEqual(statuses, [200, 200, 500, 200])

    @pytest.mark.soak
    def test_revoked_tokens(self) -> None:
        self.put_raw({"confman/revoked/%064x" % i: 2 ** 43 for i in range(65536 - 256)})
        busy, other = self.add_users("unused/")
        for _ in range(256):
            self.must("POST", "/v1/logout", {}, self.login("busy"))
        self.assertEqual(self.call("POST", "/v1/logout", {}, busy)[0], 503)
        self.must("POST", "/v1/logout", {}, other)
        self.assertEqual(self.call("GET", "/v1/me", token=other)[0], 401)

    @pytest.mark.check
    def test_streamed_exports(self) -> None:
        for i in range(160):    # more than the kernel buffers
            self.must("PUT", "/v1/config/k%d" % i, dict(value="x" * 100_000))
        busy, other = self.add_users("confman/config/")

        def begin(token: str) -> int:
            connection = self.send("GET", "/v1/export?format=json", token=token).connection
            self.addCleanup(connection.close)
            return int(self.enterContext(connection.getresponse()).status)
        self.assertEqual([begin(busy) for _ in range(65)], [200] * 64 + [429])
        self.assertEqual(begin(other), 200)


class RateReservationTest(DiscoveryTest):
    """An application that uses up its rate limit can still register and report its health."""

    def setUp(self):
        super().setUp()
        self.enable_auth()
        self.token = self.add_reader("app", "confman/")
        self.must("PUT", "/v1/users/app", {"roles": ["root"]})
        self.must("PUT", "/v1/quotas/user/app", {"rate": 5, "burst": 1})

    def is_limited(self, method="GET", path="kv/a", body=None):
        status, answer = self.call(method, path, body, self.token)
        self.assertIn(status, (404, 429) if path == "kv/a" else (200, 201, 204, 429), answer)
        return status == 429

    def use_up_the_limit(self):
        wait_until(lambda: not self.is_limited(), SECONDS, "a read is served")
        while not self.is_limited():
            pass

    def test_other_requests_leave_room_for_the_retry(self):
        for request in (("POST", "/v1/register", {"service": "a", "port": 1}),
                        ("PUT", "agent/service/register", {"Name": "b", "Check": {"TTL": "1h"}}),
                        ("PUT", "catalog/register",
                         {"Node": "n", "Address": "192.0.2.1", "Service": {"Service": "c"}}),
                        ("GET", "agent/checks")):
            with self.subTest(request[1]):
                self.use_up_the_limit()
                wait_until(lambda r=request: any(self.is_limited(*r) for _ in range(5)), SECONDS,
                           "the request is refused")
                self.use_up_the_limit()
                self.assertFalse(self.is_limited(*request))

    def test_new_check_output_leaves_room_for_the_retry(self):
        request = "GET", "agent/checks"
        self.must("PUT", "agent/check/register", {"Name": "c", "TTL": "1h", "Status": "passing"})
        self.use_up_the_limit()
        while not self.is_limited(*request):
            pass
        self.use_up_the_limit()
        self.must("PUT", "agent/check/pass/c?note=new", token=self.token)
        self.assertFalse(self.is_limited(*request))

    @pytest.mark.check
    def test_an_agent_reports_a_failed_check(self):
        done = threading.Event()

        def flood():
            while not done.wait(0.002):
                self.is_limited()

        agent = Agent("127.0.0.1:%d" % self.node.consul_port, files={"web.json": {
            "service": {"name": "web", "check": {"ttl": "1h", "status": "passing"}}}})
        self.addCleanup(agent.close)
        agent.args += ["--token-file", agent.write("token", self.token)]
        flooding = self.enterContext(concurrent.futures.ThreadPoolExecutor()).submit(flood)
        self.addCleanup(done.set)
        agent.start()
        wait_until(lambda: self.must("GET", "health/service/web?passing"), SECONDS, "web passes")
        wait_until(lambda: agent.call("PUT", "agent/check/fail/service:web",
                                      token=self.token)[0] == 200, SECONDS, "the check is set")
        wait_until(lambda: not self.must("GET", "health/service/web?passing"), SECONDS, "web fails")
        done.set()
        flooding.result()
