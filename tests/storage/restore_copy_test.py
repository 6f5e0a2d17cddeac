"""`snapshot restore --copy` and `--dry-run`."""
import http.server
import json
import os
import threading
import unittest

import pytest

from lib.backups import SECONDS, ask, attempt, confman, save
from lib.node import Node, confman_only, free_port, wait_until
from lib.seal import KEY, seal_args, sealed_node, write_private
from lib.web import curl

pytestmark = pytest.mark.check


class Recorder(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.paths.append(self.path)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_POST = do_GET

    def log_message(self, *unused):
        pass


@confman_only
class Copy(unittest.TestCase):
    def setUp(self):
        outside = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Recorder))
        self.paths = outside.paths = []
        self.url = "http://127.0.0.1:%d" % outside.server_port
        threading.Thread(target=outside.serve_forever, args=(0.05,), daemon=True).start()
        self.addCleanup(outside.shutdown)

    def talkative(self, name):
        """An unstarted server whose settings make it call paths that begin with /name."""
        node = Node()
        node.consul = "127.0.0.1:%d" % free_port()
        for folder in ("sinks", "backups"):
            os.mkdir(os.path.join(node.folder, folder))
        write_private(node.folder + "/secret", "s" * 40)
        write_private(node.folder + "/sinks/hook.yaml",
                      "to: %s/%s/sink\nsecret_file: %s/secret\noverwrite: true"
                      % (self.url, name, node.folder))
        node.args += ["--sinks", node.folder + "/sinks", "--backup-dir", node.folder + "/backups",
                      "--listen-consul", node.consul, "--probe-allow", "127.0.0.1",
                      "--oidc-issuer", "%s/%s" % (self.url, name), "--oidc-client-id", "confman"]
        return node

    def test_a_copy_calls_nobody_and_says_what_it_is(self):
        live, copy = self.enterContext(self.talkative("live")), self.talkative("copy")
        ask(live, "config", "set", "saved", "yes")
        curl("http://%s/v1/agent/service/register" % live.consul, "-X", "PUT", body=json.dumps(
            {"Name": "web", "Check": {"HTTP": self.url + "/check", "Interval": "1s"}}).encode())
        backup = save(live, "backup.snap")
        restore = ("snapshot", "restore", backup, "--data-dir", copy.data, "--copy")
        self.assertIn("would create", confman(*restore, "--dry-run"))
        self.assertFalse(os.path.exists(copy.data))
        self.assertIn("test copy", confman(*restore))
        self.assertIn("is not empty", attempt(*restore, "--dry-run").stderr)
        self.enterContext(copy).stop()
        copy.start()
        curl(copy.url + "/v1/status", "-H", "Authorization: Bearer a.b.c")
        runner = attempt("sink", "run", "hook", "--file", copy.folder + "/sinks/hook.yaml",
                         "--until-caught-up", "--endpoint", copy.endpoint)
        self.assertEqual(runner.returncode, 1, runner)
        self.assertIn("test copy", runner.stderr)
        checks = self.paths.count("/check")
        wait_until(lambda: self.paths.count("/check") >= checks + 3 and
                   {"/live/sink", "/live/.well-known/openid-configuration"} <= set(self.paths) and
                   os.listdir(live.folder + "/backups"), SECONDS, "the original has called out")
        self.assertEqual([p for p in self.paths if p.startswith("/copy")], [])
        self.assertEqual(os.listdir(copy.folder + "/backups"), [])
        metrics = curl(copy.url + "/metrics").body.decode()
        self.assertIn("\nconfman_service_probes_total 0\n", metrics)
        self.assertIn("\nconfman_test_copy 1\n", metrics)
        self.assertEqual(ask(copy, "config", "get", "saved"), "yes\n")
        for verb in ("status", "doctor"):
            self.assertIn("test copy", attempt(verb, "--endpoint", copy.endpoint).stdout)
            self.assertNotIn("test copy", attempt(verb, "--endpoint", live.endpoint).stdout)

    def test_a_copy_takes_its_peer_addresses_from_the_command_line(self):
        live = self.enterContext(Node())
        settings = live.folder + "/production.yaml"
        write_private(settings, "name: a\ninitial-cluster: a=127.0.0.1:1,b=127.0.0.1:2\n")
        restore = ("snapshot", "restore", save(live, "backup.snap"), "--copy", "--config-file",
                   settings, "--data-dir")
        self.assertIn("production's members", attempt(*restore, live.folder + "/no").stderr)
        refused = attempt(*restore[:4], "--name", "a", "--data-dir", live.folder + "/no",
                          env=dict(os.environ, CONFMAN_INITIAL_CLUSTER="a=127.0.0.1:1"))
        self.assertIn("production's members", refused.stderr)
        self.assertIn("of 2", confman(*restore, live.folder + "/own", "--settings-for-copy"))
        copy, peer = Node(), "127.0.0.1:%d" % free_port()
        confman(*restore, copy.data, "--initial-cluster=", "--advertise-peer", peer)
        self.assertIn(peer, ask(self.enterContext(copy), "member", "list"))

        peer = "127.0.0.1:%d" % free_port()
        copy = Node(args=["--listen-peers", peer])
        attempt(*restore[:4], "--data-dir", copy.data,
                env=dict(os.environ, CONFMAN_LISTEN_PEERS="127.0.0.1:1")).check_returncode()
        self.enterContext(copy)
        wait_until(lambda: peer in ask(copy, "member", "list"), SECONDS, "its own peer address")

    def test_a_member_that_joins_a_copy_avoids_productions_settings(self):
        live = self.enterContext(Node())
        first, second = ("127.0.0.1:%d" % free_port() for _ in range(2))
        copy = Node(args=["--listen-peers", first])
        confman("snapshot", "restore", save(live, "backup.snap"), "--data-dir", copy.data, "--copy",
                "--advertise-peer", first)
        ask(self.enterContext(copy), "member", "add", "b", "--peer", second)
        joined = self.enterContext(Node(args=[
            "--name", "b", "--listen-peers", second, "--join", first,
            "--advertise-client", live.url, "--audit-log", live.folder + "/audit.log",
            "--managed-tls-dir", live.folder, "--log-outputs", live.folder + "/server.log"]))
        self.assertFalse(os.path.exists(live.folder + "/audit.log"))
        wait_until(lambda: joined.url in ask(copy, "member", "list"), SECONDS, "its own address")
        with open(joined.log_path, encoding="utf-8") as log:
            self.assertIn("managed-tls-dir may belong to production", log.read())

    def test_a_copy_of_a_region_calls_no_other_region(self):
        peers = ["127.0.0.1:%d" % free_port() for _ in range(3)]
        eu, us = (self.enterContext(Node(args=["--listen-peers", p])) for p in peers[:2])
        ask(eu, "region", "add", "eu", "--peer", peers[0])
        ask(eu, "region", "add", "us", "--peer", peers[1])
        copy = Node(args=["--listen-peers", peers[2]])
        confman("snapshot", "restore", save(eu, "backup.snap"), "--data-dir", copy.data, "--copy")
        self.enterContext(copy)
        wait_until(lambda: b"calls no region" in curl(copy.url + "/v1/regions").body, SECONDS,
                   "the copy says why it has no connection")
        wait_until(lambda: "so it stays on standby" in copy.log_tail(), SECONDS, "the alarm")
        self.assertNotIn(b"duplicate", curl(us.url + "/v1/regions").body)

    def test_a_copy_and_verify_open_a_transit_seal(self):
        url = "http://127.0.0.1:%d" % free_port()
        transit = self.enterContext(sealed_node(args=["--vault-listen", url]))
        curl("%s/v1/transit/keys/%s" % (url, KEY), "-X", "POST", "-H", "X-Vault-Token: x")
        write_private(transit.folder + "/token", "any")
        args = seal_args(url, "--seal-transit-token-file", transit.folder + "/token")
        live, copy = self.enterContext(Node(args=args)), Node(args=args)

        def succeeds(node, *words):
            wait_until(lambda: not attempt(*words, "--endpoint", node.endpoint).returncode, SECONDS,
                       "the seal is open")
        succeeds(live, "secret", "put", "s", "k=v")
        backup = save(live, "backup.snap")
        self.assertRegex(confman("snapshot", "verify", backup, *args), "secret_versions +1")
        confman("snapshot", "restore", backup, "--data-dir", copy.data, "--copy")
        succeeds(self.enterContext(copy), "secret", "get", "s")
