"""`confman run` keeps a working application up, stops all of it, and caches only what ran well."""
import os
import shutil
import socket
import subprocess
import tempfile

import pytest

from lib.node import Node, confman_bin, free_port, wait_until
from lib.seal import make_key
from lib.secret_kit import APPLICATION, SecretsCase, read_lines
from lib.web import curl

PRINT = 'echo "$HOST $PASSWORD"'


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
        self.config("password", self.reference())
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
            self.start(*options, "--timeout", "1")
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
        self.assertIn("password may refer to a secret", message)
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
        self.await_states(("running", False))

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
                (("--file", file + path, "--file", file + path + "2"), 0, "file2 has no effect"),
                (("--file", file + path, "--file", "b=" + path), 0, "is named twice"),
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

    def test_unknown_environment(self):
        self.call("PUT", "/v1/environments/empty", {"parent": "default"})
        self.call("PUT", "/v1/config/elsewhere?environment=implicit", {"value": 1})
        self.assertIn('there is no environment "prd"', self.once("--environment", "prd")[2])
        for name in "empty", "implicit", "default":
            self.assertEqual(self.once("--environment", name), (0, "- -", ""))

    def test_a_probe_reads_the_whole_response(self):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(60)
            self.start("--service", "probed", "--port", str(listener.getsockname()[1]),
                       "--check", "/health", "--drain", "0")
            with listener.accept()[0] as probe:
                probe.settimeout(60)
                probe.recv(4096)
                probe.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n" + b"x" * 500)
                probe.shutdown(socket.SHUT_WR)
                self.assertEqual(probe.recv(1), b"")  # raises if the connection was reset

    def test_options_that_would_do_nothing(self):
        for options in (("--spread", "1s"), ("--follow-secrets", "--on-change", "none"),
                        ("--follow-secrets", "--spread", "169h"), ("--cache-key-file", self.log),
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
