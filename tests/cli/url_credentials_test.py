"""A password in a URL reaches no log, audit record, metric, error message or status answer."""
import json
import os
import subprocess
import unittest

import pytest

from lib.command import run
from lib.node import confman_bin, confman_only, free_port, wait_until
from lib.vault import vault_node
from lib.web import curl

MARKER = "m4rker"


@confman_only
class UrlCredentialsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.closed = "127.0.0.1:%d" % free_port()
        cls.with_user = "http://ann:%s@%s" % (MARKER, cls.closed)
        cls.with_query = "http://%s/x?token=%s" % (cls.closed, MARKER)
        cls.urls = [cls.with_user, cls.with_query, cls.with_user.replace("http", "ftp"),
                    cls.with_user.replace(MARKER, "a/" + MARKER)]
        cls.node = node = vault_node()
        cls.audit = os.path.join(node.folder, "audit")
        cls.peer = "127.0.0.1:%d" % node.peer_port
        node.args += ["--listen-peers", cls.peer]
        node.args += ["--audit-log", cls.audit, "--log-level", "debug",
                      "--rollout-metrics", cls.with_user, "--rollout-hooks", "h=" + cls.with_query]
        cls.enterClassContext(node)

    def http(self, method, path, body=None, base=None):
        answer = curl((base or self.node.url) + path, "-X", method,
                      "-H", "Content-Type: application/json",
                      body=None if body is None else json.dumps(body).encode())
        self.assertNotIn(MARKER.encode(), answer.body, path)
        return answer

    def cli(self, *words):
        done = run(self.node.endpoint, self.node.folder, *words)
        self.assertNotIn(MARKER, done.stdout + done.stderr, words)
        return done

    def tearDown(self):
        for path in "/metrics", "/v1/status", "/v1/timeline", "/v1/regions", "/v1/sinks":
            self.http("GET", path)
        last = self.id().rpartition(".")[2]
        self.assertEqual(self.cli("config", "set", last, "1").returncode, 0)

        def text_of(path):
            with open(path, encoding="utf-8") as f:
                return f.read()
        wait_until(lambda: last in text_of(self.audit), 20, "the audit log is written")
        self.assertNotIn(MARKER, text_of(self.audit) + text_of(self.node.log_path))

    def test_regions(self):
        done = self.cli("region", "add", "eu", "--peer", self.peer)
        self.assertEqual(done.returncode, 0, done)
        for url in self.urls:
            done = self.cli("region", "share", "m/", "siblings", "--webhook", url)
            self.assertEqual(done.returncode == 0, url in self.urls[:2], done)
            self.http("POST", "/v1/regions:add", dict(name="us", peers=[url]))

    def test_rollout_gates(self):
        self.cli("config", "set", "gated", "1")
        for gate in ["--hook", "h"], ["--query", "up", "--max", "1"]:
            done = self.cli("rollout", "start", "gated", "2", "--dry-run", *gate)
            self.assertIn("connect", done.stdout + done.stderr)

    def test_auth_methods(self):
        for method in "jwt", "kubernetes":
            self.http("PUT", "/v1/sys/auth/" + method, dict(type=method), self.node.vault)
        for url in self.urls:
            for field in "jwks_url", "oidc_discovery_url":
                answer = self.http("PUT", "/v1/auth/jwt/config", {field: url}, self.node.vault)
                self.assertGreaterEqual(answer.status, 400)
            self.http("PUT", "/v1/auth/kubernetes/config", dict(kubernetes_host=url),
                      self.node.vault)

    def test_checks(self):
        for url in self.urls:
            answer = self.http("POST", "/v1/register", dict(
                service="web", host="127.0.0.1", port=1, checks=[dict(http=url, interval_s=1)]))
            self.assertEqual(answer.status < 300, url in self.urls[:2], answer.body)
            if answer.status < 300:
                wait_until(lambda: (b"/x?" in self.explain()) == (url == self.with_query) and
                           b"HTTP GET" in self.explain(), 20, "the check has a result")

    def explain(self):
        return self.http("GET", "/v1/services/web:explain").body

    @pytest.mark.check
    def test_commands(self):
        for url in self.urls + ["ann:%s,x@%s" % (MARKER, self.closed)]:
            commands = [("get", "a", "--endpoint", url), ("mirror", url, "--until-caught-up")]
            if "://" in url:
                commands += [("import", url), ("import", "consul", url),
                             ("import", "redis", url.replace("http", "redis")),
                             ("import", "postgres", url.replace("http", "postgres")),
                             ("sink", "run", "s", "--to", "x" + url)]
            for words in commands:
                self.assertNotEqual(self.cli(*words).returncode, 0, words)
        self.assertNotEqual(self.cli("run", "--service", "web", "--port", "1", "--check",
                                     self.with_user, "--", "true").returncode, 0)

    def test_refused_parameters(self):
        for words in (["--oidc-audience", "a", "--oidc-issuer"], ["--seal-transit-address"],
                      ["--reference-vault-address"], ["--rollout-hooks"], ["--vault-listen"], []):
            done = subprocess.run(
                [confman_bin(), "server", "--data-dir", os.path.join(self.node.folder, "other"),
                 "--listen", "127.0.0.1:%d" % free_port(), *words, self.with_user],
                capture_output=True, text=True, timeout=60, check=False)
            self.assertNotEqual(done.returncode, 0, words)
            self.assertNotIn(MARKER, done.stdout + done.stderr, words)
