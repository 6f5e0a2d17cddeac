"""The log of slow requests. With a threshold of one microsecond, every request is slow."""
import base64
import contextlib
import json
import subprocess
import unittest

import pytest

from lib.etcd_api import Api, pb
from lib.events import read_until
from lib.node import Node, confman_bin, confman_only, free_port, wait_until
from lib.web import curl


@confman_only
@pytest.mark.check
class SlowLogTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        consul = "127.0.0.1:%d" % free_port()
        cls.consul = "http://" + consul
        cls.node = cls.enterClassContext(Node(args=[
            "--slow-request-us", "1", "--slow-apply-us", "1", "--log-format", "json",
            "--listen-consul", consul, "--bcrypt-cost", "4"]))

    def text(self):
        with open(self.node.log_path, encoding="utf-8") as f:
            return f.read()

    def lines(self, message="slow request stats"):
        lines = map(json.loads, self.text().split("\n")[:-1])
        return [line for line in lines if line["msg"] == message]

    def logged(self, send, **fields):
        """Repeats the request, because only some lines are logged each second."""
        def found():
            send()
            return [line for line in self.lines() if fields.items() <= line.items()]
        return wait_until(found, 30, "a line with %s" % fields)[0]

    def count(self):
        page = curl(self.node.url + "/metrics").body.decode()
        return int(page.split("\nconfman_requests_slow_total ")[1].split()[0])

    def test_every_protocol_is_logged_without_values(self):
        api = self.enterContext(contextlib.closing(Api(self.node.endpoint)))
        line = self.logged(lambda: api.Put(pb.PutRequest(key=b"k\xff\"", value=b"hunter2")),
                           protocol="etcd", request="/etcdserverpb.KV/Put")
        self.assertEqual((line["key"], line["status"]), ("k%FF%22", "OK"))
        self.assertRegex(line["remote"], r"^127\.0\.0\.1:\d+$")
        self.logged(lambda: curl(self.node.url + "/v3/kv/range", body=b'{"key":"YQ=="}'),
                    protocol="gateway", key="a")
        self.logged(lambda: curl(self.node.url + "/v1/config/a/b/c?env=hunter2"),
                    protocol="rest", request="GET /v1/config/a/b/c")
        self.logged(lambda: curl(self.consul + "/v1/kv/a?token=hunter2"),
                    protocol="consul", request="GET /v1/kv/a", status=404)
        self.logged(lambda: curl(self.node.url + "/v1/auth/token/lookup/hunter2"),
                    request="GET /v1/auth/token")
        self.assertNotIn("hunter2", self.text())
        self.assertTrue(self.lines("apply request took too long"))

    def test_blocking_queries_and_streams_are_not_slow(self):
        index = curl(self.consul + "/v1/kv/none").headers["x-consul-index"]
        before = self.count()
        self.assertEqual(curl(self.consul + "/v1/kv/none?wait=20ms&index=" + index).status, 404)
        read_until(self.node.url + "/v1/watch?prefix=a", b"ready")
        curl(self.node.url + "/v3/lease/keepalive", body=b'{"ID":"1"}')
        self.assertEqual(self.count(), before + 1)  # the first request for /metrics

    def test_the_rate_of_lines_is_limited(self):
        def omitted():
            for _ in range(20):
                curl(self.node.url + "/v1/config/a")
            return self.lines("further slow requests were not logged")
        self.assertGreater(wait_until(omitted, 30, "a count of further requests")[0]["count"], 0)

    def test_the_user_is_named(self):
        def cli(*words):
            subprocess.run([confman_bin(), *words, "--endpoint", self.node.endpoint], check=True,
                           capture_output=True, timeout=60)
        cli("user", "add", "root:hunter2")
        cli("user", "grant-role", "root", "root")
        cli("auth", "enable")
        self.addCleanup(cli, "auth", "disable", "--user", "root:hunter2")
        header = "Authorization: Basic " + base64.b64encode(b"root:hunter2").decode()
        self.logged(lambda: curl(self.node.url + "/v1/config/mine", "-H", header),
                    user="root", request="GET /v1/config/mine")
        self.assertNotIn("hunter2", self.text())
