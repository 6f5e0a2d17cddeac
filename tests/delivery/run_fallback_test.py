"""`confman run` returns to the last good values, and reports only what the program has got."""
import os
import shutil
import signal
import subprocess

import pytest

from lib.node import free_port, wait_until
from lib.seal import make_key
from lib.secret_kit import APPLICATION, SecretsCase, read_lines
from lib.web import curl

PICKY = '[ "$HOST" != bad ] || exit 1;' + APPLICATION
RELOADS = 'trap "echo hup >>$LOG" HUP; echo start >>$LOG; while :; do sleep 600 & wait; done'
NGINX = shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin")
NGINX_CONF = """daemon off; pid nginx.pid; events {}
http {
    access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp;
    uwsgi_temp_path tmp; scgi_temp_path tmp;
    server { listen 127.0.0.1:%d; %s; }
}"""


class RunFallbackTest(SecretsCase):
    def setUp(self):
        super().setUp()
        self.cache = os.path.join(self.folder, "cache")

    def subscription(self):
        """That of the client that connected last."""
        clients = self.call("GET", "/v1/deliveries?prefix=%s/" % self.id_)["clients"]
        return max(clients, key=lambda c: c.get("connected_at") or c["gone_at"])["subscriptions"][0]

    def fill_cache(self, *options):
        self.config("host", "good")
        self.assertEqual(self.start("--cache-file", self.cache, *options, script=":").wait(60), 0)

    @pytest.mark.check
    @pytest.mark.skipif(not NGINX, reason="needs nginx")
    def test_nginx_survives_a_refused_file(self):
        port, path = free_port(), os.path.join(self.folder, "nginx.conf")
        nginx = "%s -p %s -e stderr -c %s" % (NGINX, self.folder, path)

        def start():
            return self.start("--file", "%s/conf=%s" % (self.id_, path), "--cache-file", self.cache,
                              "--on-change", "exec:%s -t && %s -s reload" % (nginx, nginx),
                              script="exec " + nginx)

        def await_answer(text):
            command = ["curl", "-s", "http://127.0.0.1:%d/" % port]
            wait_until(lambda: subprocess.run(command, capture_output=True).stdout == text, 60,
                       "nginx answers %r" % text)
        good = NGINX_CONF % (port, "return 200 one")
        self.config("conf", good)
        process = start()
        await_answer(b"one")
        wait_until(lambda: os.path.exists(self.cache), 60, "the values are cached")
        self.config("conf", NGINX_CONF % (port, "retrun 200 two"))
        self.await_states(("failed", False))
        wait_until(lambda: read_lines(path) == good.splitlines(), 60, "the good file is back")
        self.stop(process)
        start()
        await_answer(b"one")
        self.await_states(("failed", False))
        self.config("conf", NGINX_CONF % (port, "return 200 three"))
        await_answer(b"three")
        self.await_states(("running", False))

    def test_a_failed_reload_is_undone(self):
        path = os.path.join(self.folder, "host")
        self.config("host", "good")
        self.start("--file", "%s/host=%s" % (self.id_, path), "--on-change",
                   'exec:echo "reload $(cat %s)" >>"$LOG"; ! grep -q bad %s' % (path, path))
        self.await_line("start app - -")
        for attempts in 1, 2:
            self.config("host", "bad")
            wait_until(lambda: read_lines(self.log)[1:] == ["reload bad", "reload good"] * attempts,
                       60, "the good file is reloaded")
            self.await_states(("failed", False))
        self.config("host", "good")
        self.await_states(("running", False))
        self.assertEqual(read_lines(path), ["good"])

    @pytest.mark.soak
    def test_a_failed_check_is_undone(self):
        path = os.path.join(self.folder, "host")
        self.config("host", "good")
        self.start("--file", "%s/host=%s" % (self.id_, path), "--map", self.id_ + "/host=HOST",
                   "--service", "picky", "--port", str(free_port()), "--drain", "0",
                   "--check", "exec:grep -q good " + path)
        self.await_states(("running", False))
        self.config("host", "bad")
        self.await_states(("failed", False))
        wait_until(lambda: read_lines(self.log)[2:] ==
                   ["start app bad -", "stop app", "start app good -"], 60, "the second restart")
        wait_until(lambda: curl(self.node.url + "/v1/services/picky").json, 60, "it serves again")
        self.assertEqual(self.states(), [("failed", False)])

    def test_a_daemon_starts_from_the_cache_when_it_refuses_its_values(self):
        key = ("--cache-key-file", make_key(self.folder))
        self.rotate("hunter2")
        self.config("password", self.reference())
        self.fill_cache(*key)
        self.config("host", "bad")
        self.start("--cache-file", self.cache, *key, "--on-change", "exec:true", script=PICKY)
        self.await_line("start app good hunter2")
        self.await_states(("failed", False))
        self.assertIn("ended with status 1", self.subscription()["error"])

    def test_a_job_does_not_run_twice(self):
        self.fill_cache()
        self.config("host", "bad")
        for _ in range(2):
            job = self.start("--cache-file", self.cache, script='echo "$HOST"; exit 4')
            self.assertEqual((job.communicate(timeout=60)[0], job.returncode), ("bad\n", 4))

    def test_the_start_after_a_crash_uses_the_cache(self):
        self.fill_cache()
        process = self.start("--cache-file", self.cache, script=PICKY)
        self.await_line("start app good -")
        self.config("host", "bad")
        self.assertEqual(process.wait(60), 1)
        # The good values fail too, so the current ones get another attempt.
        for host in "good\n", "bad\n":
            process = self.start("--cache-file", self.cache, script='echo "$HOST"; exit 1')
            self.assertEqual(process.communicate(timeout=60)[0], host)

    @pytest.mark.check
    def test_a_late_crash_does_not_bring_the_refused_values_back(self):
        self.fill_cache()
        process = self.start("--cache-file", self.cache, script=PICKY)
        self.await_line("start app good -")
        self.config("host", "bad")
        self.assertEqual(process.wait(60), 1)
        for script in 'echo "$HOST"; sleep 9; exit 1', 'echo "$HOST"':
            process = self.start("--cache-file", self.cache, script=script)
            self.assertEqual(process.communicate(timeout=60)[0], "good\n")

    def test_a_changed_variable_needs_a_restart(self):
        self.config("host", "old")
        self.config("port", 1)
        self.start("--on-change", "signal:HUP", script=RELOADS)
        self.await_line("start")
        self.config("host", "new")
        self.await_states(("needs_restart", False))
        self.assertEqual(self.subscription()["restart"], "HOST")
        self.node.stop()
        self.node.start()
        self.await_states(("needs_restart", False))
        self.config("host", "old")
        self.await_states(("running", False))

    def test_an_ignored_change_needs_a_restart(self):
        self.config("host", "old")
        self.start("--on-change", "none")
        self.await_states(("running", False))
        self.config("host", "new")
        self.await_states(("needs_restart", False))

    def test_a_crash_that_signals_its_parent_is_a_failure(self):
        self.config("host", "bad")
        self.assertEqual(self.start(script='trap "" TERM; kill $PPID; exit 3').wait(60), 3)
        wait_until(lambda: "status 3" in self.subscription().get("error", ""), 60, "the report")

    def test_a_crash_just_before_a_stop_is_a_failure(self):
        self.config("host", "bad")
        process = self.start(script="echo $$; exec sleep 600")
        child = int(process.stdout.readline())
        self.await_states(("running", False))
        process.send_signal(signal.SIGSTOP)
        os.kill(child, signal.SIGKILL)
        wait_until(lambda: ") Z" in read_lines("/proc/%d/stat" % child)[0], 60, "it is dead")
        process.terminate()
        process.send_signal(signal.SIGCONT)
        self.assertEqual(process.wait(60), 137)
        wait_until(lambda: "status 137" in self.subscription().get("error", ""), 60, "the report")

    @pytest.mark.soak
    def test_a_slow_reload_is_no_failure(self):
        mark = os.path.join(self.folder, "done")
        self.config("host", "old")
        process = self.start("--on-change", "exec:until test -e %s; do sleep 0.1; done" % mark)
        self.await_states(("running", False))
        self.config("host", "new")
        self.assertIn("has run for a minute", process.stderr.readline())
        self.assertEqual(self.states(), [("behind", False)])
        open(mark, "w").close()
        self.await_states(("running", False))

    def test_skipped_verification_takes_several_endpoints(self):
        """Both mean TLS, which this server does not speak: status 3, not a usage error."""
        process = self.start("--insecure-skip-tls-verify", "--timeout", "1",
                             endpoint=",".join([self.node.endpoint] * 2))
        self.assertEqual(process.wait(60), 3, process.stderr.read())
