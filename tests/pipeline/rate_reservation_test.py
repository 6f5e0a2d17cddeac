"""An application that uses up its rate limit can still register and report its health."""
import concurrent.futures
import threading

import pytest

from lib.agent import Agent
from lib.discovery import SECONDS, DiscoveryTest
from lib.node import wait_until


class RateReservationTest(DiscoveryTest):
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
