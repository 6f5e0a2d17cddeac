"""A base class for tests of the REST API."""
import json
import os
import subprocess
import unittest

from lib.node import ServerTest, target
from lib.web import curl


@unittest.skipIf(target() != "confman", "a door that only confman has")
class Rest(ServerTest):
    flags: tuple[str, ...] = ("--http1.1",)

    def call(self, method, path, *args, body=None):
        if body is not None and not isinstance(body, bytes):
            body = json.dumps(body).encode()
        if body is not None and not any("Content-Type" in a for a in args):
            args += ("-H", "Content-Type: application/json")
        return curl(self.node.url + path, *self.flags, "-X", method, *args, body=body)

    def config(self, rest="k"):
        return "/v1/config/" + self.name(rest)

    def put(self, rest, value, *args, **more):
        answer = self.call("PUT", self.config(rest), *args, body=dict(more, value=value))
        self.assertIn(answer.status, (200, 201), answer)
        return answer

    def problem(self, answer, status, code=None):
        self.assertEqual(answer.status, status, answer)
        self.assertEqual(answer.headers["content-type"], "application/problem+json")
        told = answer.json
        self.assertEqual(told["status"], status)
        for field in ("type", "title", "code"):
            self.assertTrue(told[field], told)
        self.assertIn("detail", told)
        if code:
            self.assertEqual(told["code"], code)
        return told

    def etcdctl(self, *args):
        return subprocess.run(["etcdctl", "--endpoints", self.node.endpoint, *args], check=True,
                              env=dict(os.environ, ETCDCTL_API="3"), capture_output=True,
                              text=True, timeout=60).stdout
