"""`confman run`: programs with their configs as variables and files, told of changes."""
import json
import os
import select
import signal
import socket
import subprocess
import sys
import unittest

from lib.fleet import ask
from lib.node import Node, ServerTest, confman_bin, free_port, target, wait_until
from lib.web import curl

# Writes its variables and a file to a log, a line a start or HUP; ends with 7 when told to.
PROGRAM = r'''
file=$1  # A trap can run inside say(), where $1 is the function's argument.
say() { echo "$1 ${DB_HOST-none} ${LIMIT-none} ${OTHER-none} $(cat "$file" 2>/dev/null)" >>"$LOG"; }
trap 'say hup' HUP
trap 'say term; exit 7' TERM
say start
while :; do sleep 0.05; done
'''


@unittest.skipIf(target() != "confman", "a command of confman's")
class RunTest(ServerTest):
    def setUp(self):
        self.folder = os.path.join(self.node.folder, self._testMethodName)
        os.mkdir(self.folder)
        self.log = os.path.join(self.folder, "log")
        self.environment = self._testMethodName.replace("_", "-")
        self.node.add_environments(self.environment)
        self.put("app/db-host", '"one"')
        self.put("app/limit", "5")

    def put(self, key, value, **more):
        """Starts no process, so that two writes fit into the time in which they count as one."""
        answer = ask(self.node.endpoint, "PUT",
                     "/v1/config/%s?environment=%s" % (key, self.environment),
                     dict(value=json.loads(value), **more))
        self.assertIn(answer[0], (200, 201), answer)

    def run_it(self, *words, command=None, endpoint=None, program=()):
        process = subprocess.Popen(
            [confman_bin(), "run", "--endpoint", endpoint or self.node.endpoint, "--environment",
             self.environment, "--prefix", "app/", *words, "--",
             *(command or ["sh", "-c", PROGRAM, "sh", *program])],
            env=dict(os.environ, LOG=self.log), stderr=subprocess.PIPE, stdout=subprocess.DEVNULL)
        self.addCleanup(self.end, process)
        return process

    def end(self, process):
        if process.poll() is None:
            process.kill()
        process.communicate()

    def lines(self):
        if not os.path.exists(self.log):
            return []
        with open(self.log) as f:
            return f.read().splitlines()

    def deliveries(self, client):
        found = curl("%s/v1/deliveries?client=%s" % (self.node.url, client)).json["clients"]
        return [(s["state"], s.get("revision")) for c in found for s in c["subscriptions"]]

    def see(self, line):
        wait_until(lambda: line in self.lines(), 20, line + " in " + repr(self.lines()))

    def test_restart(self):
        process = self.run_it("--map", "app/other=OTHER")
        self.see("start one 5 none ")
        self.put("app/other", '"x"')
        self.put("app/db-host", '"two"')
        self.see("start two 5 x ")
        # Both changes were one restart.
        self.assertEqual(self.lines(), ["start one 5 none ", "term one 5 none ",
                                        "start two 5 x "])
        process.send_signal(signal.SIGTERM)
        self.assertEqual(process.wait(20), 7)

    def test_a_longer_wait_for_a_restart_is_logged(self):
        process = self.run_it()
        self.see("start one 5 none ")
        limits = iter(range(6, 10000))

        def change_and_look():
            if not select.select([process.stderr], [], [], 0.7)[0]:
                self.put("app/limit", str(next(limits)))
                return False
            return b"run: changes wait" in os.read(process.stderr.fileno(), 4096)
        wait_until(change_and_look, 60, "the wait is logged")
        process.send_signal(signal.SIGTERM)
        process.wait(20)

    def test_signal_and_file(self):
        path = os.path.join(self.folder, "limit")
        self.addCleanup(signal.signal, signal.SIGHUP,
                        signal.signal(signal.SIGHUP, signal.SIG_IGN))     # as under nohup
        process = self.run_it("--on-change", "signal:HUP", "--file", "app/limit=" + path,
                              program=(path,))
        self.see("start one none none 5")
        self.assertEqual(os.stat(path).st_mode & 0o777, 0o600)
        self.put("app/limit", '{"a":1}', type="json")
        self.see('hup one none none {"a":1}')
        process.send_signal(signal.SIGHUP)
        wait_until(lambda: self.lines().count('hup one none none {"a":1}') == 2, 20, "passed on")
        process.send_signal(signal.SIGTERM)
        self.assertEqual(process.wait(20), 7)

    def test_exec(self):
        mark = os.path.join(self.folder, "mark")
        self.run_it("--on-change", 'exec:echo "$LIMIT" >' + mark, "--client", "run-exec")
        self.see("start one 5 none ")
        wait_until(lambda: [s for s, _ in self.deliveries("run-exec")] == ["running"], 20, "runs")
        self.put("app/limit", "6")

        def marked():
            if not os.path.exists(mark):
                return False
            with open(mark) as f:
                return f.read() == "6\n"
        wait_until(marked, 20, "the command ran")
        self.assertEqual(self.lines(), ["start one 5 none "])
        self.node.rest.put("config/app/db_host?force=true&environment=" + self.environment,
                           dict(value=1))               # a second one for DB_HOST
        wait_until(lambda: [s for s, _ in self.deliveries("run-exec")] == ["failed"], 20, "told")

    def test_service(self):
        """Found when it takes connections, not when it has stopped doing so, nor after its end."""
        port = free_port()
        program = ("import os, signal, socket, sys, time\n"
                   "s = socket.create_server(('127.0.0.1', %d))\n"
                   "signal.signal(signal.SIGUSR1, lambda *_: s.close())\n"
                   "while True: time.sleep(1)\n" % port)

        def seen():
            found = curl(self.node.url + "/v1/services/ran?health=any").json
            return [(i["host"], i["port"], i["health"], i["tags"]) for i in found]
        for end in signal.SIGTERM, signal.SIGUSR1:
            process = self.run_it("--service", "ran", "--port", str(port), "--tags", "a",
                                  command=[sys.executable, "-c", program])
            wait_until(lambda: seen() == [("127.0.0.1", port, "passing", ["a"])], 20, "it is found")
            process.send_signal(end)
            if end == signal.SIGUSR1:
                wait_until(lambda: seen()[0][2] == "critical", 20, "it is ill")
                process.send_signal(signal.SIGTERM)
            self.assertEqual(process.wait(20), 128 + signal.SIGTERM)
            self.assertEqual(seen(), [])
        for words in ("--service", "a"), ("--port", "80"), ("--service", "a", "--port", "65536"):
            process = self.run_it(*words, command=["true"])
            self.assertEqual((process.wait(20), b"--port N" in process.stderr.read()), (2, True))

    def test_service_check(self):
        """Found when its own check has passed; taken out while it still serves."""
        port, flag = free_port(), os.path.join(self.folder, "well")
        program = ("import http.server, os\n"
                   "class H(http.server.BaseHTTPRequestHandler):\n"
                   "    def do_GET(self):\n"
                   "        ok = self.path == '/health' and os.path.exists(%r)\n"
                   "        self.send_response(200 if ok else 503)\n"
                   "        self.end_headers()\n"
                   "http.server.HTTPServer(('127.0.0.1', %d), H).serve_forever()\n" % (flag, port))

        def is_up():
            with socket.socket() as s:
                return s.connect_ex(("127.0.0.1", port)) == 0

        def seen():
            return len(ask(self.node.endpoint, "GET", "/v1/services/checked")[1])
        for check in ("/health", "http://127.0.0.1:%d/health" % port,
                      "http://localhost:%d/health" % port, "exec:test -e " + flag):
            process = self.run_it("--service", "checked", "--port", str(port), "--check", check,
                                  command=[sys.executable, "-c", program])
            wait_until(is_up, 20, "it is up")
            self.assertEqual(curl("http://127.0.0.1:%d/health" % port).status, 503)
            self.assertEqual(seen(), 0)
            with open(flag, "w", encoding="ascii"):
                pass
            wait_until(lambda: seen() == 1, 20, "it is found")
            process.send_signal(signal.SIGTERM)
            wait_until(lambda: seen() == 0, 20, "it is taken out")
            # It drains for one second, which starting curl can take on a busy machine.
            self.assertEqual(ask("127.0.0.1:%d" % port, "GET", "/health")[0], 200)
            self.assertEqual(process.wait(20), 128 + signal.SIGTERM)
            os.remove(flag)
        for check in "health", "https://a/", "exec:", "/a b", "http:///x", "http://a.invalid/":
            process = self.run_it("--service", "a", "--port", "1", "--check", check,
                                  command=["true"])
            self.assertEqual((process.wait(20), b"--check" in process.stderr.read()), (2, True))

    def test_last_known_good(self):
        cache = os.path.join(self.folder, "cache")
        process = self.run_it("--cache-file", cache)
        self.see("start one 5 none ")
        wait_until(lambda: os.path.exists(cache), 20, "the file is there")
        process.send_signal(signal.SIGTERM)
        self.assertEqual(process.wait(20), 7)
        os.remove(self.log)
        nobody = "127.0.0.1:%d" % free_port()
        process = self.run_it("--cache-file", cache, "--timeout", "1", endpoint=nobody)
        self.see("start one 5 none ")
        process.send_signal(signal.SIGTERM)
        _, errors = process.communicate(timeout=60)
        self.assertEqual(process.returncode, 7)
        self.assertIn(b"with the last known good, of revision", errors)
        process = self.run_it("--timeout", "1", endpoint=nobody)
        _, errors = process.communicate(timeout=60)
        self.assertEqual((process.returncode, errors.count(b"\n")), (3, 1))

    def test_status(self):
        for command, status in ((["sh", "-c", "exit 5"], 5), (["sh", "-c", "kill -KILL $$"], 137),
                                (["/nowhere"], 127)):
            self.assertEqual(self.run_it(command=command).wait(20), status)

    def test_code_is_not_chosen(self):
        """Who may write a config does not choose what runs, unless it was mapped."""
        for key in ("ld-preload", "path", "bash-env", "python-startup", "node-options", "git-dir",
                    "ifs", "java-tool-options", "rubyopt", "perl5lib"):
            self.put("app/" + key, '"/nonexistent"')
        process = self.run_it("--map", "app/node-options=NODE_OPTIONS",
                              command=["sh", "-c", 'env >"$LOG"'])
        _, errors = process.communicate(timeout=60)
        self.assertEqual(process.returncode, 0, errors)
        set_ = [line.split("=")[0] for line in self.lines() if line.endswith("=/nonexistent")]
        self.assertEqual(set_, ["NODE_OPTIONS"])
        self.assertIn(b"--map app/ld-preload=LD_PRELOAD", errors)

    def test_file_of_a_deleted_config(self):
        """It goes, at a change and at a start; a file that is not ours stays."""
        file, theirs = os.path.join(self.folder, "limit"), os.path.join(self.folder, "theirs")
        with open(theirs, "w", encoding="utf-8") as f:
            f.write("a default")
        words = ("--file", "app/limit=" + file, "--file", "app/nothing=" + theirs)
        config = "%s/v1/config/app/limit?environment=%s" % (self.node.url, self.environment)
        self.run_it("--on-change", "signal:HUP", *words, program=[file])
        self.see("start one none none 5")
        curl(config, "-X", "DELETE")
        self.see("hup one none none ")
        self.assertFalse(os.path.exists(file))
        os.close(os.open(file, os.O_CREAT | os.O_WRONLY, 0o600))
        process = self.run_it(*words, command=["true"])
        _, errors = process.communicate(timeout=60)
        self.assertIn(b"no config is called app/limit", errors)
        self.assertEqual(sorted(os.listdir(self.folder)), ["log", "theirs"])

    def test_refused(self):
        self.node.rest.put("config/app/db.host?force=true&environment=" + self.environment,
                           dict(value="x"))
        for words, said in (((), b"would both be the variable DB_HOST"),
                            (("--on-change", "signal:NOPE"), b"--on-change wants"),
                            (("--map", "app/limit"), b"KEY=VARIABLE"),
                            (("--map", "app/db-host=A-B"), b"no name of a variable"),
                            (("--map", "app/db.host=", "--secret", "x=Y"), b"PATH#NAME=VARIABLE"),
                            (("--map", "app/db.host=", "--secret", "a#b=/var/tmp/x"),
                             b"file system in memory")):
            process = self.run_it(*words)
            _, errors = process.communicate(timeout=60)
            self.assertEqual(process.returncode, 2, (words, errors))
            self.assertIn(said, errors)
        self.assertEqual(self.lines(), [])


@unittest.skipIf(target() != "confman", "a command of confman's")
class SecretTest(unittest.TestCase):
    def test_secret(self):
        node = Node()
        self.addCleanup(node.close)
        seal = os.path.join(node.folder, "seal")
        with open(os.open(seal, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as f:
            f.write(os.urandom(32))
        node.args = ["--seal-key-file", seal]
        node.start()
        env = dict(os.environ, CONFMAN_ENDPOINT=node.endpoint)
        subprocess.run([confman_bin(), "secret", "put", "db/main", "password=hunter2", "user=app"],
                       env=env, check=True, stdout=subprocess.DEVNULL)
        cache = os.path.join(node.folder, "cache")
        path = "/dev/shm/confman-run-test-%d" % os.getpid()
        self.addCleanup(os.remove, path)
        out = subprocess.run(
            [confman_bin(), "run", "--prefix", "app/", "--cache-file", cache,
             "--secret", "db/main#password=PASSWORD", "--secret", "db/main#user=" + path,
             "--", "sh", "-c", 'echo "$PASSWORD $(cat %s)"; stat -c %%a %s' % (path, path)],
            env=env, check=True, stdout=subprocess.PIPE, timeout=30).stdout
        self.assertEqual(out, b"hunter2 app\n600\n")
        for name in os.listdir(node.folder):
            if os.path.isfile(os.path.join(node.folder, name)):
                with open(os.path.join(node.folder, name), "rb") as f:
                    self.assertNotIn(b"hunter2", f.read(), name)
        # One that a config refers to, also by way of another, is kept off the disk as well.
        for key, value in (("app/x", "${secret:secret/db/main#password}"), ("app/y", "<${app/x}>"),
                           ("app/plain", "nothing")):
            subprocess.run([confman_bin(), "config", "set", key, value], env=env, check=True,
                           stdout=subprocess.DEVNULL)
            file = os.path.join("/var/tmp", "confman-run-test-%d" % os.getpid())
            done = subprocess.run([confman_bin(), "run", "--prefix=", "--file",
                                   "%s=%s" % (key, file), "--",
                                   "true"], env=env, stderr=subprocess.PIPE, timeout=30)
            there = os.path.exists(file)
            if there:
                os.remove(file)
            self.assertEqual((done.returncode, there), (0, True) if value == "nothing"
                             else (2, False), done.stderr)
        missing = subprocess.run(
            [confman_bin(), "run", "--prefix", "none/", "--secret", "db/main#nothing=X", "--",
             "true"], env=env,
            stderr=subprocess.PIPE, timeout=30)
        self.assertEqual(missing.returncode, 1)
        self.assertIn(b"no such member", missing.stderr)
