"""Error messages name the subject and the next step, and never show a password."""
import json
import os
import socket
import subprocess
import tempfile
import unittest

import pytest

from lib.cluster import Cluster
from lib.command import run
from lib.node import Node, confman_bin, confman_only, free_port, wait_until
from lib.vault import vault_node
from lib.web import curl

MARKER = "m4rker"


@confman_only
class Messages(unittest.TestCase):
    """Error messages of the command line and the REST API name the subject and the next step, and
    only the compatible APIs use etcd's wording."""

    @classmethod
    def setUpClass(cls):
        cls.node = cls.enterClassContext(Node())

    def refused(self, *words, status=1, node=None):
        node = node or self.node
        done = run(node.endpoint, node.folder, *words)
        self.assertEqual(done.returncode, status, done)
        self.assertNotRegex(done.stderr, "etcdserver|mvcc|rpc error")
        return done.stderr

    def test_the_subject_and_the_next_step_are_named(self):
        self.assertEqual(self.refused("config", "set", "c", "1", "-e", "prod"),
                         "confman: config set c in environment prod: there is no environment "
                         "prod; correct the name, or create it with: confman environment set "
                         "prod\n")
        self.node.add_environments("prod")
        self.assertEqual(self.refused("config", "get", "a/b", "-e", "prod"),
                         "confman: config get a/b in environment prod: there is no config with "
                         "this key\nconfman: `confman config list --environment prod` shows the "
                         "configs\n")
        self.assertIn("flag get f in environment default: ", self.refused("flag", "get", "f"))
        self.assertIn("lease revoke 7b: requested lease not found",
                      self.refused("lease", "revoke", "7b"))
        self.assertIn("rollback 999 k: ", self.refused("rollback", "999", "k"))

    def test_the_mistake_is_named_in_the_terms_of_the_command_line(self):
        self.assertIn("; correct --type", self.refused("config", "set", "n", "5", "--type", "int"))
        self.assertIn("name a KEY", self.refused("diff", status=2))
        run(self.node.endpoint, self.node.folder, "config", "set", "one", "1")
        self.assertEqual(self.refused("rollback", "v9", "one").count("version 9 is not"), 1)
        self.assertIn("--nodes must be", self.refused("cluster", "up", "--nodes", "0",
                                                      "--base-port", "65535", status=2))
        self.assertIn("No such file", self.refused("import", "missing.yaml", status=2))

    def test_habits_from_other_commands_are_redirected(self):
        for line, said in (("config rollback k", "use confman rollback"),
                           ("status -w table", "--output"), ("status --write-out=json", "--output"),
                           ("endpoint health", "confman status"),
                           ("config set k=1", "replace the = by a space"),
                           ("flag rollback v1", "requires the version"),
                           ("role grant r p/ --verbs read", "exactly one of --environment"),
                           ("role grant r p/ --environment e", "--verbs read"),
                           ("config set k 1 --change-log --dry-run=true", "nothing was done"),
                           ("flag diff f --from v1", "requires a revision")):
            self.assertIn(said, self.refused(*line.split(), status=2))

    def test_a_surprising_success_is_explained(self):
        self.refused("flag", "set", "slip", '{"percentage": 10}', status=0)
        self.assertIn("with itself", self.refused("flag", "diff", "slip", status=0))
        self.assertRegex(self.refused("flag", "rollback", "1", "slip", status=0),
                         "(?s)deletes flag slip.*with v1")
        self.assertEqual(self.refused("flag", "rollback", "v1", "slip", status=0), "")
        self.refused("flag", "get", "slip", status=0)
        self.assertIn("part of the user's name",
                      self.refused("user", "add", "u:pw", "--no-password", status=0))
        self.assertIn("percentage",
                      run(self.node.endpoint, self.node.folder, "flag", "set", "--help").stdout)

    def test_values_and_passwords_are_not_repeated(self):
        run(self.node.endpoint, self.node.folder, "user", "add", "ann:first")
        for words in (("user", "add", "ann:hidden"), ("put", "k", "hidden", "--lease", "7b"),
                      ("secret", "put", "a=hidden", "b=hidden")):
            self.assertNotIn("hidden", self.refused(*words))

    def test_only_compatible_apis_use_the_texts_of_etcd(self):
        with Node() as node:
            for words in (("user", "add", "root:pw"), ("user", "grant-role", "root", "root"),
                          ("user", "add", "ann:pw"), ("auth", "enable")):
                self.assertEqual(run(node.endpoint, node.folder, *words).returncode, 0)
            problem = curl(node.url + "/v1/config/k").json
            self.assertEqual((problem["status"], problem["code"]), (401, "user_empty"))
            self.assertIn("authentication is required", problem["detail"])
            self.assertNotIn("etcdserver", problem["detail"])
            gateway = curl(node.url + "/v3/kv/range", body=json.dumps({"key": "aw=="}).encode())
            self.assertEqual(gateway.json["message"], "etcdserver: user name is empty")
            self.assertEqual(curl(node.url + "/eureka/apps/A").json["detail"],
                             "etcdserver: user name is empty")
            self.assertIn("confman login", self.refused("get", "k", node=node))
            self.assertRegex(self.refused("role", "rm", "root", "--user", "root:pw", node=node),
                             "run confman auth disable first$")
            self.assertIn("confman: the source: ", self.refused(
                "import", "etcd", "--from-endpoint", node.endpoint, "--data-dir", "imported",
                node=node))
            self.assertIn("watch k: permission denied",
                          self.refused("watch", "k", "--user", "ann:pw", node=node))


@confman_only
class ConnectionMessages(unittest.TestCase):
    """What the command line says about credentials without effect and connections that fail."""

    def setUp(self):
        self.home = self.enterContext(tempfile.TemporaryDirectory())

    def said(self, *words, status=3):
        env = {k: v for k, v in os.environ.items() if not k.startswith(("CONFMAN_", "XDG_"))}
        done = subprocess.run([os.path.abspath(confman_bin()), *words], cwd=self.home, text=True,
                              env={**env, "HOME": self.home}, stdin=subprocess.DEVNULL,
                              capture_output=True, timeout=120, check=False)
        self.assertEqual(done.returncode, status, done)
        return done.stderr

    def silent_server(self):
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        return "127.0.0.1:%d" % listener.getsockname()[1]

    def test_credentials_without_effect(self):
        get = ("get", "k", "--endpoint", "unix:none")
        for options, warning in (("--password-file f", "without --user"),
                                 ("--cacert a --cert c", "without --key"),
                                 ("--cert c --key k", "without TLS")):
            self.assertIn("has no effect " + warning, self.said(*get, *options.split()))
        for options in "--user ann --password-file f", "--cacert a --cert c --key k":
            self.assertNotIn("warning", self.said(*get, *options.split()))

    def test_a_handshake_without_an_answer(self):
        self.assertIn("no answer to the handshake", self.said(
            "get", "k", "--endpoint", self.silent_server(), "--insecure-skip-tls-verify",
            "--timeout", "1"))

    def test_a_missing_ca_file(self):
        self.assertIn("--cacert must name", self.said(
            "get", "k", "--endpoint", self.silent_server(), "--cacert", "none"))

    def test_an_abbreviated_option(self):
        self.assertIn("did you mean --environment?", self.said(
            "config", "get", "k", "--env", "prod", "--endpoint", "unix:none", status=2))

    @pytest.mark.check
    def test_a_dry_run_without_a_leader_cannot_take_effect(self):
        cluster = self.enterContext(Cluster(2))
        one, two = cluster.leader(), cluster.followers()[0]
        two.kill()
        self.said("config", "set", "k", "v", "--dry-run", "--endpoint", one.endpoint,
                  "--timeout", "2")
        put = ("put", "k", "v", "--endpoint", one.endpoint, "--timeout", "2")

        def without_leader():
            said = self.said(*put, "--dry-run")
            return "no leader" in said and said

        said = wait_until(without_leader, 30, "the leader to step down")
        self.assertIn("nothing was changed", said)
        self.assertNotIn("may still take effect", said)


@confman_only
class UrlCredentialsTest(unittest.TestCase):
    """A password in a URL reaches no log, audit record, metric, error message or status answer."""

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
        self.assertNotEqual(self.cli("run", "--prefix=a/", "--service", "web", "--port", "1",
                                     "--check", self.with_user, "--", "true").returncode, 0)

    def test_refused_parameters(self):
        for words in (["--oidc-audience", "a", "--oidc-issuer"], ["--seal-transit-address"],
                      ["--reference-vault-address"], ["--rollout-hooks"], ["--vault-listen"], []):
            done = subprocess.run(
                [confman_bin(), "server", "--data-dir", os.path.join(self.node.folder, "other"),
                 "--listen", "127.0.0.1:%d" % free_port(), *words, self.with_user],
                capture_output=True, text=True, timeout=60, check=False)
            self.assertNotEqual(done.returncode, 0, words)
            self.assertNotIn(MARKER, done.stdout + done.stderr, words)
