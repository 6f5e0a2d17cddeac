"""Commands that run for a long time survive temporary failures and report final ones."""
import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import threading

import pytest

from lib.discovery import SECONDS, DiscoveryTest
from lib.events import Events
from lib.http_client import b64
from lib.mesh_kit import FAKE_ENVOY, seal_options
from lib.node import Node, confman_bin, free_port, wait_until
from lib.relay import tapped_relay
from lib.sink_targets import Receiver
from lib.web import curl

RENEWALS = "etcd_debugging_lease_renewed_total"


class LongRunningTest(DiscoveryTest):
    args = ("--watch-progress-interval-ms", "100")

    def setUp(self):
        super().setUp()
        self.enable_auth()
        self.add_reader("ann")
        self.must("PUT", "/v1/users/ann", {"roles": ["root"]})

    def start(self, *args, command=(), endpoint=None):
        endpoint = endpoint or self.node.endpoint
        process = self.enterContext(subprocess.Popen(
            [confman_bin(), *args, "--endpoint", endpoint, "--user", "ann:pw", *command],
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True))
        self.addCleanup(process.kill)
        return process

    def end_tokens(self):
        self.must("POST", "/v1/users/ann?action=password", {"password": "pw"})

    def test_service_watch_reports_a_lost_or_missing_permission(self):
        running = self.start("service", "watch", "web")
        self.assertEqual(running.stdout.readline(), "none\n")
        self.end_tokens()
        self.assertEqual(running.stdout.readline(), "none\n")  # after a new login
        self.must("PUT", "/v1/users/ann", {"roles": []})
        for process in running, self.start("service", "watch", "web"):
            self.assertIn("permission denied", process.communicate(timeout=SECONDS)[1])
            self.assertEqual(process.returncode, 1)

    def start_with_stored_login(self, *args):
        password = pathlib.Path(self.node.folder, "password")
        password.write_text("pw", encoding="ascii")
        env = dict(os.environ, CONFMAN_CONTEXTS=str(password.with_name("contexts")))
        for words in (("context", "add", "c", "--endpoint", self.node.endpoint, "--user", "ann",
                       "--password-file", password), ("context", "use", "c"), ("login",)):
            subprocess.run([confman_bin(), *words], env=env, check=True, capture_output=True)
        process = self.enterContext(subprocess.Popen(
            [confman_bin(), *args], env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            text=True))
        self.addCleanup(process.kill)
        return process

    def change_password(self):
        self.must("POST", "/v1/users/ann?action=password", {"password": "changed"})

    def assert_retries_omit_the_password(self, requests=4):
        """Each retry presents the stored login's token before it would send the password."""
        self.change_password()
        wait_until(lambda: self.metric("confman_tokens_refused_total") >= requests, SECONDS,
                   "the command retries")
        self.assertIn(self.metric("confman_logins_failed_total"), (1, 2))

    def admit_to_mesh(self):
        """Returns the options for the admitted service."""
        self.node.stop()
        self.node.args += seal_options(self.node.folder)
        self.node.start()
        self.root = self.login("root")
        self.must("POST", "/v1/mesh/init", {"domain": "test.confman"})
        self.must("POST", "/v1/mesh/admit", {"service": "web"})
        return "--service", "web", "--dir", self.node.folder + "/web"

    @pytest.mark.check
    def test_a_sidecar_does_not_keep_trying_a_changed_password(self):
        envoy, mesh_port = pathlib.Path(self.node.folder, "envoy"), free_port()
        envoy.write_text(FAKE_ENVOY % (sys.executable, mesh_port), encoding="utf-8")
        envoy.chmod(0o700)
        sidecar = self.start_with_stored_login(
            "service", "sidecar", *self.admit_to_mesh(), "--host", "127.0.0.1", "--envoy", envoy,
            "--port", str(self.node.port), "--mesh-port", str(mesh_port))
        self.addCleanup(sidecar.wait, SECONDS)
        self.addCleanup(sidecar.terminate)
        self.assertTrue(any("registered as" in line for line in sidecar.stderr))
        # Certificate polls present the token too, but need no login.
        self.assert_retries_omit_the_password(requests=8)

    @pytest.mark.check
    def test_an_import_does_not_keep_trying_a_changed_password(self):
        folder = pathlib.Path(self.node.folder, "source")
        folder.mkdir()
        (folder / "shop.yml").write_text("a: 1", encoding="ascii")
        follower = self.start_with_stored_login(
            "import", "spring", folder, "--follow", "--below", "@follow/")
        self.assertTrue(any("following" in line for line in follower.stderr))
        self.assert_retries_omit_the_password()

    @pytest.mark.check
    def test_a_sink_does_not_keep_trying_a_changed_password(self):
        target = self.enterContext(Receiver())
        self.must("PUT", "/v1/config/a", {"value": 1})
        self.start_with_stored_login("sink", "run", "hook", "--to", target.url, *target.options)
        wait_until(target.content, SECONDS, "the config is copied")
        self.assert_retries_omit_the_password()

    @pytest.mark.check
    def test_run_recovers_when_the_password_is_restored(self):
        self.must("PUT", "/v1/config/app/a", {"value": "old"})
        run = self.start("run", "--prefix", "app/", "--on-change", "restart",
                         command=("--", "sh", "-c", "echo $A; exec sleep 600"))
        self.addCleanup(run.wait, SECONDS)
        self.addCleanup(run.terminate)
        self.assertEqual(run.stdout.readline(), "old\n")
        self.change_password()
        wait_until(lambda: self.metric("confman_logins_failed_total") >= 3, SECONDS, "the pause")
        self.end_tokens()
        self.must("PUT", "/v1/config/app/a", {"value": "new"})
        self.assertEqual(run.stdout.readline(), "new\n")
        self.assertEqual(self.metric("confman_logins_limited_total"), 0)

    def test_a_rollout_wait_does_not_keep_trying_a_changed_password(self):
        self.change_password_during_rollout(self.start, "user ann at")

    def test_a_rollout_wait_does_not_keep_renewing_a_stored_login(self):
        self.change_password_during_rollout(self.start_with_stored_login, "current password")

    def test_a_rollout_wait_ends_with_its_token(self):
        self.change_password_during_rollout(
            lambda *args: self.start(*args, "--token", self.login("ann")), "confman login")

    def test_a_rollout_wait_retries_its_token_while_another_member_is_down(self):
        both = "127.0.0.1:%d,%s" % (free_port(), self.node.endpoint)
        self.start_rollout(
            lambda *args: self.start(*args, "--token", self.login("ann"), endpoint=both))
        self.end_tokens()
        wait_until(lambda: self.metric("confman_tokens_refused_total") >= 6, SECONDS, "more polls")

    def test_a_rollout_wait_survives_a_restart_and_an_expired_token(self):
        stored = self.start_rollout(self.start_with_stored_login)
        number = str(self.must("GET", "/v1/rollouts")["items"][0]["id"])
        typed = self.start("rollout", "status", number, "--wait")
        self.assertTrue(typed.stdout.readline())
        self.end_tokens()
        wait_until(lambda: self.metric("confman_tokens_refused_total") >= 2, SECONDS,
                   "both tokens are refused")
        self.node.kill()
        self.node.start()
        self.assertEqual(self.start("rollout", "abort", number).wait(SECONDS), 0)
        for wait in stored, typed:
            self.assertEqual(wait.communicate(timeout=SECONDS)[1], "")
            self.assertEqual(wait.returncode, 1)

    def start_rollout(self, start):
        self.must("PUT", "/v1/config/app/a", {"value": "old"})
        self.enterContext(contextlib.closing(Events(
            self.node.port, "/v1/subscribe?prefix=app/",
            {"Authorization": "Bearer " + self.login("root"), "X-Confman-Client": "app"}))).next()
        wait = start("rollout", "start", "app/a", "new", "--bake", "10m", "--wait")
        self.assertTrue(wait.stdout.readline())  # The first poll has succeeded.
        return wait

    def change_password_during_rollout(self, start, reason):
        wait = self.start_rollout(start)
        self.change_password()
        self.assertRegex(wait.communicate(timeout=SECONDS)[1],
                         "(?s)%s.*may still be running" % reason)
        self.assertEqual(wait.returncode, 1)
        # A request that overlaps the change of the password may count as a failure too.
        self.assertLessEqual(self.metric("confman_logins_failed_total"), 2)
        self.assertLessEqual(self.metric("confman_tokens_refused_total"), 4)

    def test_service_watch_reports_a_removal_during_a_reconnect(self):
        ids = [self.must("POST", "/v1/register", dict(service="web", port=port, ttl_s=0))
               ["instance_id"] for port in (80, 81)]
        watch = self.start("service", "watch", "web")
        self.assertEqual([watch.stdout.readline().split()[0] for _ in ids], ["up", "up"])
        watch.send_signal(signal.SIGSTOP)
        self.node.kill()
        self.node.start()
        self.must("POST", "/v1/deregister", dict(instance_id=ids[0]), self.login("root"))
        watch.send_signal(signal.SIGCONT)
        self.assertEqual(watch.stdout.readline().split(), ["down", ids[0]])
        self.assertEqual(watch.stdout.readline().split()[0], "up")

    @pytest.mark.check
    def test_lock_and_keep_alive_log_in_again(self):
        def await_renewals(count):
            wait_until(lambda: self.metric(RENEWALS) >= count, SECONDS, "the lease is renewed")

        lease = "%x" % int(self.must("POST", "/v3/lease/grant", {"TTL": 9})["ID"])
        for args in ("lease", "keep-alive", lease), ("lock", "a", "--ttl", "9"):
            before = self.metric(RENEWALS)
            process = self.start(*args)
            process.stdout.readline()
            await_renewals(before + 1)
            self.end_tokens()
            await_renewals(self.metric(RENEWALS) + 1)
            self.assertIsNone(process.poll())
            process.terminate()
            process.wait()

    def test_a_lock_survives_a_token_that_ends_before_its_first_use(self):
        ended = threading.Lock()

        def before_forwarding(data):
            if b"LeaseKeepAlive" in data and ended.acquire(blocking=False):
                self.end_tokens()

        with tapped_relay(self.node.port, before_forwarding) as endpoint:
            with self.start("lock", "a", endpoint=endpoint) as process:
                self.assertTrue(process.stdout.readline())
                wait_until(lambda: process.poll() is not None or self.metric(RENEWALS) >= 2,
                           SECONDS, "the command and its keeper renew the lease")
                self.assertTrue(ended.locked())
                process.terminate()
                self.assertEqual(process.wait(), 0, process.stderr.read())

    @pytest.mark.check
    def test_mirror_logs_in_again(self):
        source = self.enterContext(Node())
        mirror = self.start("mirror", source.endpoint, "--source-prefix", "a")
        self.assertTrue(any("following" in line for line in mirror.stdout))
        self.end_tokens()
        curl(source.url + "/v1/keys/a", "-X", "PUT", body=b"1")
        wait_until(lambda: self.call("GET", "/v1/keys/a")[0] == 200, SECONDS, "the key is copied")

    @pytest.mark.check
    def test_mirror_logs_in_again_at_its_source(self):
        target = self.enterContext(Node())
        mirror = self.enterContext(subprocess.Popen(
            [confman_bin(), "mirror", self.node.endpoint, "--source-prefix", "a",
             "--source-user", "ann:pw", "--endpoint", target.endpoint], stdout=subprocess.PIPE))
        self.addCleanup(mirror.kill)
        self.assertTrue(any(b"following" in line for line in mirror.stdout))
        for value in b"1", b"2":
            self.put_raw({"a": value})
            wait_until(lambda: curl(target.url + "/v1/keys/a").body == value, SECONDS, "the copy")
            if value == b"1":
                self.end_tokens()
        self.must("DELETE", "/v1/users/ann")
        self.assertEqual(mirror.wait(SECONDS), 1)

    def test_watch_reconnects_under_a_rate_limit(self):
        self.add_reader("ann", "a")
        self.put_raw({"a": b"first"})
        watch = self.start("watch", "a", "--revision", "1")
        self.assertTrue(any("first" in line for line in watch.stdout))
        watch.send_signal(signal.SIGSTOP)
        self.node.kill()
        self.node.args.append("--rate-limit-streams")
        self.node.start()
        self.root = self.login("root")
        self.put_raw({"a": b"second"})
        self.must("PUT", "/v1/quotas/user/ann", {"rate": 1, "burst": 1})
        ann = self.login("ann")
        wait_until(lambda: self.call("GET", "/v1/keys/a", token=ann)[0] == 429, SECONDS,
                   "the limit is reached")
        watch.send_signal(signal.SIGCONT)
        self.assertTrue(any("second" in line for line in watch.stdout))

    def test_a_quiet_watch_resumes_after_a_compaction(self):
        watch = self.start("watch", "a", "--progress", "--revision", "1")
        revision = self.must("POST", "/v3/kv/put", {"key": b64("b")})["header"]["revision"]
        self.assertTrue(any(int(line.split()[1]) >= int(revision) for line in watch.stdout))
        self.must("POST", "/v3/kv/compaction", {"revision": revision})
        self.node.stop()
        self.node.start()
        self.must("POST", "/v3/kv/put", {"key": b64("a")}, self.login("root"))
        self.assertIn("PUT\n", watch.stdout)

    @pytest.mark.check
    def test_mirror_waits_for_a_rate_limit(self):
        source = self.enterContext(Node())
        curl(source.url + "/v1/keys/a", "-X", "PUT", body=b"1")
        self.must("PUT", "/v1/roles/ann", {"permissions": [{"right": "readwrite", "prefix": ""}]})
        self.must("PUT", "/v1/users/ann", {"roles": ["ann"]})
        self.must("PUT", "/v1/quotas/user/ann", {"rate": 2, "burst": 2})
        mirror = self.start("mirror", source.endpoint, "--source-prefix", "a", "--until-caught-up")
        output = mirror.communicate(timeout=SECONDS)
        self.assertEqual((mirror.returncode, self.call("GET", "/v1/keys/a")[0]), (0, 200), output)

    def test_mirror_needs_to_read_only_its_prefix(self):
        self.add_reader("bob", "a")
        self.put_raw({"a": b"1"})
        with Node() as target:
            subprocess.run([confman_bin(), "mirror", self.node.endpoint, "--source-prefix", "a",
                            "--source-user", "bob:pw", "--until-caught-up",
                            "--endpoint", target.endpoint], check=True, timeout=SECONDS)
            self.assertEqual(curl(target.url + "/v1/keys/a").body, b"1")

    def test_lock_stops_the_children_of_its_command(self):
        lock = self.start("lock", "a", command=("--", "sh", "-c", "sleep 100 & echo running; wait"))
        self.assertEqual(lock.stdout.readline(), "running\n")
        lock.terminate()
        lock.communicate(timeout=SECONDS)  # A surviving child would keep the pipes open.
        self.assertEqual(lock.returncode, 128 + signal.SIGTERM)

    def test_lock_does_not_start_its_command_after_losing_the_lock(self):
        def queue():
            return self.must("POST", "/v3/kv/range", dict(
                key=b64("a/"), range_end=b64("a0")))["kvs"]

        holder = self.start("lock", "a", command=("--", "sh", "-c", "echo held; exec sleep 100"))
        self.assertEqual(holder.stdout.readline(), "held\n")
        renewals = self.metric(RENEWALS)
        waiter = self.start("lock", "a", command=("--", "echo", "started"))
        wait_until(lambda: len(queue()) == 2 and self.metric(RENEWALS) > renewals,
                   SECONDS, "the waiter is in the queue")
        waiter.send_signal(signal.SIGSTOP)
        holder.terminate()
        holder.wait(SECONDS)
        self.must("POST", "/v3/lease/revoke", {"ID": queue()[0]["lease"]})
        waiter.send_signal(signal.SIGCONT)
        self.assertEqual((waiter.communicate(timeout=SECONDS)[0], waiter.returncode), ("", 1))
