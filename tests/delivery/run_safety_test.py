"""`confman run` keeps a working application up: checks, the return to the last good values, the
cache, stopping, and warnings."""
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import unittest

import pytest

from lib.discovery import DiscoveryTest
from lib.node import Node, ServerTest, confman_bin, free_port, target, wait_until
from lib.seal import make_key
from lib.secret_kit import APPLICATION, SecretsCase, read_lines
from lib.web import curl

PRINT = 'echo "$HOST $PASSWORD"'
PICKY = '[ "$HOST" != bad ] || exit 1;' + APPLICATION
RELOADS = 'trap "echo hup >>$LOG" HUP; echo start >>$LOG; while :; do sleep 600 & wait; done'
NGINX = shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin")
NGINX_CONF = """daemon off; pid nginx.pid; events {}
http {
    access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp;
    uwsgi_temp_path tmp; scgi_temp_path tmp;
    server { listen 127.0.0.1:%d; %s; }
}"""


# `confman run` keeps a working application up, stops all of it, and caches only what ran well.


@pytest.mark.check
class RunSafetyTest(SecretsCase):
    def once(self, *options, script=PRINT, offline=False):
        """Returns the exit status, the output and the messages."""
        process = self.start(*options, *(("--timeout", "1") if offline else ()), script=script,
                             endpoint="127.0.0.1:%d" % free_port() if offline else None)
        output, messages = process.communicate(timeout=60)
        return process.returncode, output.strip(), messages

    def test_a_value_that_fails_is_not_cached(self):
        cache = ("--cache-file", os.path.join(self.folder, "cache"))
        self.config("host", "good")
        process = self.start(*cache, script='[ "$HOST" = good ] || exit 1;' + APPLICATION)
        wait_until(lambda: os.path.exists(cache[1]), 60, "the values are cached")
        self.config("host", "bad")
        self.assertEqual(process.wait(60), 1)
        self.assertEqual(self.once(*cache, script="exit 1")[0], 1)
        self.assertEqual(self.once(*cache, offline=True)[:2], (0, "good -"))

    def test_starts_from_the_cache_during_the_corrupt_alarm(self):
        def alarm(action):
            body = b'{"alarm": "CORRUPT", "memberID": "1", "action": "%s"}' % action
            self.assertEqual(curl(self.node.url + "/v3/maintenance/alarm", body=body).status, 200)
        cache = ("--cache-file", os.path.join(self.folder, "cache"))
        self.config("host", "cached")
        self.assertEqual(self.once(*cache)[0], 0)
        self.config("host", "new")
        alarm(b"ACTIVATE")
        self.addCleanup(alarm, b"DEACTIVATE")
        process = self.start(*cache, "--timeout", "1", script='echo "$HOST"; exec sleep 600')
        self.assertEqual(process.stdout.readline(), "cached\n")
        alarm(b"DEACTIVATE")
        self.assertEqual(process.stdout.readline(), "new\n")

    def test_a_throttled_login_is_named_as_the_cause(self):
        with Node(args=["--login-failures-max", "1"]) as node:
            for words in "user add root:pw", "user grant-role root root", "auth enable":
                subprocess.run([confman_bin(), *words.split(), "--endpoint", node.endpoint],
                               check=True, capture_output=True)
            self.assertIn(429, (curl(node.url + "/v1/config", "-u", "root:%d" % i).status
                                for i in range(5)))
            process = self.start("--user", "root:pw", "--timeout", "2", endpoint=node.endpoint)
            self.assertIn("too many", process.communicate(timeout=60)[1])
            self.assertEqual(process.returncode, 3)

    def test_a_null_field_is_missing(self):
        self.rotate(None)
        direct = self.once("--secret", self.id_ + "#password=PASSWORD")
        self.config("password", self.reference(), "?force=true")
        for status, output, messages in direct, self.once():
            self.assertEqual((status, output), (1, ""))
            self.assertIn("no such member", messages)

    def test_secrets_in_the_cache(self):
        path = os.path.join(self.folder, "cache")
        cache = ("--cache-file", path)
        keyed = (*cache, "--cache-key-file", make_key(self.folder, "key"))
        self.rotate("hunter2")
        self.config("password", self.reference())
        self.config("host", "db")
        self.assertEqual(self.once(*keyed)[:2], (0, "db hunter2"))
        for name in path, path + ".secrets":
            self.assertEqual(os.stat(name).st_mode & 0o777, 0o600)
            with open(name, "rb") as f:
                self.assertNotIn(b"hunter2", f.read())
        self.assertEqual(self.once(*keyed, offline=True)[:2], (0, "db hunter2"))
        status, output, messages = self.once(
            *cache, "--cache-key-file", make_key(self.folder, "other"), offline=True)
        self.assertEqual((status, output), (3, ""))
        self.assertIn("another key", messages)
        self.assertIn("contains a secret", messages)
        self.assertEqual(self.once(*cache, "--map", self.id_ + "/password=", offline=True)[0], 0)
        self.assertTrue(os.path.exists(path + ".secrets"), "a start from the cache keeps it")
        self.config("host", "new")
        self.once(*cache)
        self.assertFalse(os.path.exists(path + ".secrets"), "it would be out of date")
        self.assertEqual(self.once(*cache, "--map", self.id_ + "/password=", offline=True)[:2],
                         (0, "new -"))

    def test_a_cached_secret_is_used_during_a_corrupt_alarm(self):
        options = ("--cache-file", os.path.join(self.folder, "cache"),
                   "--cache-key-file", make_key(self.folder))
        alarm = dict(alarm="CORRUPT", memberID="1")
        self.rotate("cached")
        self.config("password", self.reference())
        self.assertEqual(self.once(*options)[:2], (0, "- cached"))
        self.rotate("newer")
        self.call("POST", "/v3/maintenance/alarm", dict(alarm, action="ACTIVATE"))
        try:
            self.start(*options, "--timeout", "1", "--spread", "0")
            self.await_line("start app - cached")
        finally:
            self.call("POST", "/v3/maintenance/alarm", dict(alarm, action="DEACTIVATE"))
        self.await_line("start app - newer")

    def test_a_cached_secret_is_kept_when_the_config_that_leads_to_it_is_deleted(self):
        options = ("--cache-file", os.path.join(self.folder, "cache"),
                   "--cache-key-file", make_key(self.folder))
        self.rotate("hunter2")
        self.call("PUT", "/v1/config/link", {"value": self.reference()})
        self.config("password", "${link}")
        self.assertEqual(self.once(*options)[:2], (0, "- hunter2"))
        self.call("DELETE", "/v1/config/link?force=true")
        self.node.stop()
        try:
            process = self.start(*options, "--timeout", "1")
            self.await_line("start app - hunter2")
        finally:
            self.node.start()
        message = next(line for line in process.stderr if "cannot be resolved" in line)
        self.assertIn("password cannot be resolved", message)
        self.call("PUT", "/v1/config/link", {"value": "repaired"})
        self.await_line("start app - repaired")
        self.assertNotIn("start app - ${link}", read_lines(self.log))

    def test_a_failed_write_changes_nothing(self):
        first, folder = os.path.join(self.folder, "first"), os.path.join(self.folder, "etc")
        os.mkdir(folder)
        self.config("a", "old")
        self.config("b", "old")
        self.start("--file", "%s/a=%s" % (self.id_, first),
                   "--file", "%s/b=%s/second" % (self.id_, folder))
        self.await_states(("running", False))
        self.await_line("start app - -")
        shutil.rmtree(folder)
        self.config("a", "new")
        self.await_states(("failed", False))
        self.assertEqual((read_lines(self.log), read_lines(first)), (["start app - -"], ["old"]))
        wait_until(lambda: sorted(os.listdir(self.folder)) == ["first", "log"], 60,
                   "no temporary file is left between two attempts")
        os.mkdir(folder)
        self.await_states(("running", False))
        self.assertEqual(read_lines(first), ["new"])

    def test_reload_commands_run_one_at_a_time(self):
        """The second command starts only when the first, which hangs, has been killed."""
        lock = os.path.join(self.folder, "lock")
        self.config("host", "old")
        self.start("--reload-timeout", "2", "--on-change",
                   'exec:flock -w 30 %s sh -c \'echo "reload $HOST" >>"$LOG"; '
                   '[ "$HOST" != slow ] || sleep 600\' || echo overlap >>"$LOG"' % lock)
        self.await_line("start app old -")
        self.config("host", "slow")
        self.await_line("reload slow")
        self.config("host", "new")
        wait_until(lambda: len(read_lines(self.log)) == 3, 60, "the next command")
        self.assertEqual(read_lines(self.log)[1:], ["reload slow", "reload new"])
        self.await_states(("needs_restart", False))  # The program still has the old variable.

    def test_an_unrelated_change_leaves_it_running(self):
        self.config("host", "old")
        self.start()
        self.await_line("start app old -")
        self.await_states(("running", False))
        self.call("PUT", "/v1/config/unrelated", dict(value=1))
        self.await_states(("running", False))
        self.assertEqual(read_lines(self.log), ["start app old -"])

    def test_files_that_cannot_be_replaced_are_refused(self):
        pipe, path = os.path.join(self.folder, "pipe"), os.path.join(self.folder, "file")
        os.mkfifo(pipe)
        self.config("a", "x")
        file = "%s/a=" % self.id_
        for options, status, message in (
                (("--file", file + pipe), 2, "name a regular file"),
                (("--cache-file", pipe), 0, "nothing is cached"),
                (("--file", file + path, "--cache-file", path), 2, "is also the --cache-file"),
                (("--file", file + path, "--file", file + path + "2"), 2, "the same config"),
                (("--map", file + "A", "--map", file + "B"), 2, "the same config"),
                (("--file", file + path, "--file", "b=" + path), 2, "is named twice"),
                (("--on-change", "exec:true", "--reload-timeout", "0"), 2, "between 1 second"),
                (("--reload-timeout", "1"), 2, "needs --on-change exec")):
            result = self.once(*options)
            self.assertEqual(result[0], status, result)
            self.assertIn(message, result[2])

    def test_all_processes_stop_before_the_next_start(self):
        server = os.path.join(self.folder, "server")
        with open(server, "w", encoding="utf-8") as f:
            f.write(APPLICATION.replace("trap '", "trap 'sleep 0.3; "))
        self.config("host", "old")
        process = self.start(script='sh %s; echo "the server has ended"' % server)
        self.await_line("start app old -")
        self.config("host", "new")
        self.await_line("start app new -")
        process.terminate()
        process.wait(60)
        self.assertEqual(read_lines(self.log),
                         ["start app old -", "stop app", "start app new -", "stop app"])

    def test_a_process_that_was_started_before_survives_a_restart(self):
        logger = 'exec > >(cat >>"$LOG"); exec "$@"'
        self.config("host", "old")
        self.start(script='echo "$HOST"; exec sleep 600', wrapper=("bash", "-c", logger, "bash"))
        self.await_line("old")
        self.config("host", "new")
        self.await_line("new")

    def test_a_cached_secret_is_not_written_to_a_disk(self):
        memory = self.enterContext(tempfile.TemporaryDirectory(dir="/dev/shm"))
        disk = self.enterContext(tempfile.TemporaryDirectory(dir="/var/tmp"))
        link = os.path.join(self.folder, "mount")
        options = ("--cache-file", os.path.join(self.folder, "cache"), "--cache-key-file",
                   make_key(self.folder), "--secret", "%s#password=%s/password" % (self.id_, link))
        self.rotate("hunter2")
        os.symlink(memory, link)
        self.assertEqual(self.once(*options)[0], 0)
        os.unlink(link)
        os.symlink(disk, link)
        self.assertEqual((self.once(*options, offline=True)[0], os.listdir(disk)), (2, []))

    def test_a_probe_reads_the_whole_response(self):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(60)
            self.start("--service", "probed", "--port", str(listener.getsockname()[1]),
                       "--check", "/health", "--drain", "0")
            with listener.accept()[0] as probe:
                probe.settimeout(60)
                probe.recv(4096)
                probe.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 99000\r\n\r\n" + b"x" * 99000)
                probe.shutdown(socket.SHUT_WR)
                self.assertEqual(probe.recv(1), b"")  # raises if the connection was reset

    def test_options_that_would_do_nothing(self):
        for options in (("--spread", "169h"), ("--cache-key-file", self.log),
                        ("--cache-file", self.log, "--cache-key-file", self.log)):
            self.assertEqual(self.once(*options)[:2], (2, ""), options)


@pytest.mark.check
class RunAccessTest(SecretsCase):
    def confman(self, *words):
        subprocess.run([confman_bin(), *words, "--endpoint", self.node.endpoint, *self.root],
                       check=True, stdout=subprocess.DEVNULL)

    def test_a_refusal_is_reported(self):
        self.root = ()
        self.config("host", "db")
        self.confman("user", "add", "root:password")
        self.confman("user", "grant-role", "root", "root")
        self.confman("user", "add", "app:password")
        self.confman("user", "grant-role", "app", "root")
        self.confman("auth", "enable")
        self.root = ("--user", "root:password")
        process = self.start("--user", "app:password", "--timeout", "60")
        self.await_line("start app db -")
        self.confman("user", "revoke-role", "app", "root")
        self.assertIn("refuses access", process.stderr.readline())
        self.confman("user", "grant-role", "app", "root")
        self.assertIn("allows access again", process.stderr.readline())
        self.assertEqual(read_lines(self.log), ["start app db -"])
        # This ends the token as its expiry would. Logging in again is not a refusal.
        self.confman("user", "passwd", "app:password")
        self.confman("config", "set", self.id_ + "/host", "new")
        self.await_line("start app new -")
        process.terminate()
        self.assertNotIn("refuses access", process.stderr.read())


class RunFallbackTest(SecretsCase):
    """`confman run` returns to the last good values, and reports only what the program has got."""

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
        self.assertIn("start it again to use those values", process.stderr.read())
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
        process = self.start("--file", "%s/host=%s/host" % (self.id_, self.folder), "--on-change",
                             "exec:until test -e %s; do sleep 0.1; done" % mark)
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


@unittest.skipIf(target() != "confman", "a command of confman's")
class RunCheckIpv6Test(ServerTest):
    """`confman run --check` with an IPv6 address."""

    def command(self, check, *program):
        return [confman_bin(), "run", "--endpoint", self.node.endpoint, "--prefix=a/",
                "--service", "a", "--port", str(free_port()), "--check", check, "--", *program]

    def test_a_long_path_is_refused(self):
        done = subprocess.run(self.command("/" + "a" * 5000, "true"),
                              capture_output=True, check=False)
        self.assertIn(b"this path is too long", done.stderr)

    def test_the_host_header_has_brackets(self):
        try:
            listener = socket.create_server(("::1", 0), family=socket.AF_INET6)
        except OSError:
            self.skipTest("the machine has no IPv6 loopback address")
        self.addCleanup(listener.close)
        listener.settimeout(60)
        address = "[::1]:%d" % listener.getsockname()[1]
        with subprocess.Popen(self.command("http://%s/" % address, "sleep", "600")) as process:
            try:
                connection, _ = listener.accept()
                with connection, connection.makefile() as request:
                    self.assertEqual([request.readline(), request.readline()],
                                     ["GET / HTTP/1.1\n", "Host: %s\n" % address])
            finally:
                process.terminate()


class RunWarningsTest(DiscoveryTest):
    """`confman run` warns when it does not register a service."""

    def run_command(self, *args):
        process = self.enterContext(subprocess.Popen(
            [confman_bin(), "run", "--endpoint", self.node.endpoint, "--prefix", "", *args, "--",
             "sleep", "60"], stderr=subprocess.PIPE, text=True))
        self.addCleanup(process.terminate)
        return process.stderr

    def test_a_refused_registration_is_reported(self):
        self.enable_auth()
        errors = self.run_command("--token", self.add_reader("app", "confman/"), "--drain", "0",
                                  "--service", "web", "--port", str(self.node.port))
        self.assertIn("permission", next(line for line in errors if "is not registered" in line))

    @pytest.mark.check
    def test_a_check_that_never_passes_is_reported(self):
        errors = self.run_command("--drain", "0", "--service", "web", "--port",
                                  str(self.node.port), "--check", "/missing")
        self.assertIn("until its check passes: HTTP status 404", errors.readline())

    def test_options_that_need_a_service_are_refused(self):
        for option in "--tags", "--ns", "--drain":
            done = self.node.cli.expect(2, "run", "--prefix", "", option, "1", "--", "true")
            self.assertIn(option + " has no effect without --service", done.stderr)
