"""`confman run` writes files from templates, with modes and owners, and follows instances."""
import json
import os
import shutil
import signal
import subprocess
import tempfile
import unittest

import pytest

from lib.node import Node, confman_bin, free_port, wait_until
from lib.seal import make_key
from lib.secret_kit import SecretsCase, read_lines
from lib.web import curl

NGINX = shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin")
NGINX_CONF = """daemon off; pid nginx.pid; user nobody nogroup; events {}
http {
    access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp;
    uwsgi_temp_path tmp; scgi_temp_path tmp;
    upstream web {
        {{#service.WEB}}
        server {{address}} {{#weight}}weight={{.}}{{/weight}}{{^weight}}down{{/weight}};
        {{/service.WEB}}
        {{^service.WEB}}
        server 127.0.0.1:1 down;
        {{/service.WEB}}
    }
    server { listen 127.0.0.1:{{config.port}}; root .; location /web { proxy_pass http://web; } }
    server { listen 127.0.0.1:%d; return 200 first; }
    server { listen 127.0.0.1:%d; return 200 second; }
}"""
PORTS = "{{config.host}}{{#service.WEB}} {{port}}{{/service.WEB}}\n"
NOBODY = 65534
as_root = unittest.skipUnless(os.geteuid() == 0, "only root can give files away")


class TemplateCase(SecretsCase):
    def setUp(self):
        super().setUp()
        self.memory = tempfile.mkdtemp(dir="/dev/shm")
        self.addCleanup(shutil.rmtree, self.memory)
        self.out = os.path.join(self.memory, "out")
        self.cache = os.path.join(self.folder, "cache")

    def template(self, text, out=None, encoding="utf-8"):
        """Returns the option. WEB in the text stands for this test's service."""
        handle, source = tempfile.mkstemp(dir=self.folder, suffix=".tpl")
        with open(handle, "wb") as f:
            f.write(text.replace("WEB", self.id_).encode(encoding))
        return "--template=%s=%s" % (source, out or self.out)

    def register(self, port, **fields):
        return self.call("POST", "/v1/register", {
            "service": self.id_, "host": "127.0.0.1", "port": port, "ttl_s": 0,
            **fields})["instance_id"]

    def command(self, *options, endpoint=None):
        return [confman_bin(), "run", "--endpoint", endpoint or self.node.endpoint,
                "--prefix", self.id_ + "/", *options]

    def once(self, *options, status=0, offline=False):
        """Returns the messages."""
        words = self.command("--once", *options, *("--timeout", "1") * offline,
                             endpoint="127.0.0.1:%d" % free_port() if offline else None)
        done = subprocess.run(words, env=dict(os.environ, NAME="app"), capture_output=True,
                              text=True, timeout=60)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr

    def follow(self, *options, endpoint=None):
        """Starts `confman run` without a program. Its messages go to the log."""
        with open(self.log, "a", encoding="utf-8") as log:
            process = subprocess.Popen(self.command(*options, endpoint=endpoint), stdout=log,
                                       stderr=log)
        self.addCleanup(process.wait, 60)
        self.addCleanup(process.terminate)
        return process

    def await_output(self, *lines):
        wait_until(lambda: read_lines(self.out) == list(lines), 60, "the file has %r" % (lines,))

    def await_message(self, part):
        wait_until(lambda: any(part in line for line in read_lines(self.log)), 60, part)

    def picky_reload(self):
        """Logs the file that it loads, and refuses the word "bad" and the port 666."""
        return ("--on-change=exec:! grep -qE 'bad|666' %s && echo \"loaded $(cat %s)\""
                % (self.out, self.out))


class RenderingTest(TemplateCase):
    def test_configs_secrets_and_variables(self):
        self.rotate("<p&{{env.NAME}}>")
        self.config("db/host", "h")
        self.config("db/password", self.reference())
        self.config("log.level", "info")
        self.config("pool", {"sizes": [1, 2], "on": False})
        self.once("--secret", self.id_ + "#password=PW", self.template(
            "{{#config.db.*}}\r\n{{@key}}={{.}}\r\n{{/config.db.*}}\r\n"
            "{{config.[log.level]}} {{config.pool.on}} {{secret.PW}} {{env.NAME}}\r\n"
            "{{#config.pool.sizes}}{{.}}{{^@last}},{{/@last}}{{/config.pool.sizes}}\r\n",
            encoding="utf-8-sig"))
        with open(self.out, "rb") as f:
            self.assertEqual(f.read(), b"host=h\npassword=<p&{{env.NAME}}>\n"
                                       b"info false <p&{{env.NAME}}> app\n1,2\n")
        self.assertEqual(os.stat(self.out).st_mode & 0o777, 0o600)

    def test_what_a_template_uses_is_no_variable(self):
        self.config("host", "h")
        self.config("password", "p")
        process = self.start(self.template("{{config.host}}"), script='echo "$HOST $PASSWORD"')
        self.assertEqual(process.communicate(timeout=60)[0], "- p\n")

    def test_instances(self):
        self.register(2, id="b", host="::1", zone="z", tags=["v2", "a b"], metadata={"path": "/b"})
        self.register(1, id="a", weights={"passing": 5, "warning": 1})
        self.register(3, ns="other")
        text = self.template(
            "{{#service.WEB}}\n{{address}} {{weight}} {{zone}}{{#tags}} +{{.}}{{/tags}}"
            "{{#tag.v2}} new{{/tag.v2}}{{#metadata.path}} {{.}}{{/metadata.path}}\n"
            "{{/service.WEB}}")
        self.once(text)
        self.assertEqual(read_lines(self.out), ["127.0.0.1:1 5 ", "[::1]:2 1 z +v2 new /b"])
        self.assertEqual(self.once(text, "--ns", "other"), "")
        self.assertEqual(read_lines(self.out), ["127.0.0.1:3 1 "])

    def test_an_instance_cannot_add_syntax(self):
        self.register(1, metadata={"path": "/a", "note": "never printed; so harmless"})
        self.register(2, metadata={"path": "/b;\nroot /"})
        self.register(3)
        messages = self.once(self.template(
            "{{#service.WEB}}{{metadata.path}}{{^@last}},{{/@last}}{{/service.WEB}}"))
        self.assertEqual(read_lines(self.out), ["/a"])
        self.assertEqual(messages.count("is left out, because its metadata.path"), 2, messages)

    def test_errors_name_the_line_and_write_nothing(self):
        self.config("db", "x")
        self.config("db/host", "x")
        self.register(1)
        for text, message in (
                ("\n{{config.port}}", ".tpl:2: config.port has no value"),
                ("{{#service.WEB}}{{prot}}{{/service.WEB}}", ".tpl:1: prot has no value"),
                ("{{config}}", "config needs a name after it"),
                ("{{#services.a}}{{/services.a}}", "must start with config"),
                ("{{#service.a.b}}{{/service.a.b}}", "service.[a.b]"),
                ("{{#secret.PW}}{{/secret.PW}}", "needs --secret"),
                ("{{config.db}}{{config.db.host}}", "db/host collides"),
                ("\n\n{{#config.db}}", ".tpl:3: config.db is a section that is never closed"),
                ("".join("{{service.s%d}}" % i for i in range(257)), "256 services"),
                ("x" * (2 ** 20 + 1), "larger than 1 MiB")):
            self.assertIn(message, self.once(self.template(text), status=2))
            self.assertEqual(os.listdir(self.memory), [])

    def test_encodings(self):
        self.config("host", "h")
        text = "caf\u00e9 {{config.host}}\r\n"
        self.assertIn(".tpl: line 1, column 4: this is not UTF-8",
                      self.once(self.template(text, encoding="cp1252"), status=2))
        self.once(self.template(text, encoding="utf-16"))
        self.assertEqual(read_lines(self.out), ["caf\u00e9 h"])

    def test_a_service_without_instances_is_named(self):
        self.assertIn("service %s has no healthy instance" % self.id_,
                      self.once(self.template("{{#service.WEB}}{{port}}{{/service.WEB}}")))

    def test_a_key_with_an_equals_sign(self):
        self.config("a=b", "x")
        self.once("--file", "%s/a=b=%s" % (self.id_, self.out))
        self.assertEqual(read_lines(self.out), ["x"])

    def test_options_are_checked(self):
        good = self.template("x")
        source = good.split("=")[1]
        for options, message in (
                ((), "wants a program after --, or files"),
                (("--template", "x"), "wants SOURCE=PATH"),
                (("--template", source + "2=x"), "No such file"),
                (("--template", source + "=" + source), "is also a template"),
                ((good, "--file-mode", "4755"), "octal mode"),
                ((good, "--file-mode", "other=0644"), "names other"),
                ((good, "--file-owner", "no-such-user"), "there is no user"),
                ((good, "--file-owner", ":no-such-group"), "there is no group"),
                ((good, "--on-change", "exec:true"), "cannot be used with --once"),
                ((good, good), "is named twice"),
                ((good, "--"), "wants a program after --"),
                ((good, "--", "true"), "--once starts no program")):
            self.assertIn(message, self.once(*options, status=2))
        self.assertEqual(self.follow(good, "--on-change", "signal:HUP").wait(60), 2)

    def test_a_secret_stays_in_memory_and_private(self):
        self.rotate("p")
        self.config("password", self.reference())
        self.config("host", "h")
        self.assertIn("opens it to every user",
                      self.once(self.template("{{config.password}}"), "--file-mode", "644"))
        with tempfile.TemporaryDirectory(dir="/var/tmp") as disk:
            if subprocess.check_output(["stat", "-fc", "%T", disk]).strip() == b"tmpfs":
                self.skipTest("/var/tmp is in memory")
            path = os.path.join(disk, "out")
            self.assertIn("uses password, which contains a secret",
                          self.once(self.template("{{config.password}}", path), status=2))
            self.once(self.template("{{config.host}}", path), self.template("{{config.password}}"))
            self.assertEqual(read_lines(path), ["h"])

    def test_starts_from_the_cache(self):
        self.rotate("p")
        self.config("host", self.reference())
        self.register(1)
        key = make_key(self.folder)
        options = ("--cache-file", self.cache, "--cache-key-file", key, self.template(PORTS))
        self.once(*options)
        os.remove(self.out)
        self.once(*options, offline=True)
        self.assertEqual(read_lines(self.out), ["p 1"])
        os.remove(self.cache + ".service-" + self.id_)
        self.assertIn("service " + self.id_, self.once(*options, offline=True, status=3))


class ModeTest(TemplateCase):
    def test_files_of_several_modes(self):
        other = self.out + "2"
        self.config("host", "h")
        self.follow("--file", "%s/host=%s" % (self.id_, self.out), self.template("x", other),
                    "--file-mode", other + "=0444", "--file-mode", "640")
        self.await_states(("running", False))
        self.assertEqual([os.stat(p).st_mode & 0o777 for p in (self.out, other)], [0o640, 0o444])
        self.call("DELETE", "/v1/config/%s/host" % self.id_)
        wait_until(lambda: not os.path.exists(self.out), 60, "the file is deleted")

    def test_only_a_written_file_is_deleted(self):
        for mode in ("644", "640"):
            options = ("--file", "%s/host=%s" % (self.id_, self.out), "--file-mode", mode)
            with open(self.out, "w", encoding="utf-8") as f:
                f.write("shipped")
            os.chmod(self.out, int(mode, 8))
            os.utime(self.out, (1, 1))
            self.assertIn("did not write it", self.once(*options))
            self.assertEqual(read_lines(self.out), ["shipped"])
            self.config("host", "h")
            self.once(*options)
            self.call("DELETE", "/v1/config/%s/host" % self.id_)
            self.once(*options)
            self.assertFalse(os.path.exists(self.out))

    @as_root
    def test_owner(self):
        self.once(self.template("x"), "--file-owner", "nobody:12")
        self.assertEqual((os.stat(self.out).st_uid, os.stat(self.out).st_gid), (NOBODY, 12))

    @as_root
    @pytest.mark.check
    @unittest.skipUnless(NGINX, "needs nginx")
    def test_nginx(self):
        def await_answer(path, text):
            command = ["curl", "-s", "http://127.0.0.1:%d/%s" % (port, path)]
            wait_until(lambda: text in subprocess.run(command, capture_output=True).stdout, 60,
                       "nginx answers %r" % text)
        port, first, second = free_port(), free_port(), free_port()
        os.chmod(self.memory, 0o755)
        page = os.path.join(self.memory, "page")
        nginx = "%s -p %s -e stderr -c %s" % (NGINX, self.memory, self.out)
        self.config("port", str(port))
        self.config("page", "hello")
        self.follow(self.template(NGINX_CONF % (first, second)), "--file",
                    "%s/page=%s" % (self.id_, page), "--file-owner", page + "=nobody",
                    "--on-change", "exec:%s -t && %s -s reload" % (nginx, nginx),
                    "--", *nginx.split())
        await_answer("page", b"hello")
        await_answer("web", b"502")
        instance = self.register(first)
        await_answer("web", b"first")
        self.config("port", "no port")
        self.await_states(("failed", False))
        self.register(second)
        self.call("POST", "/v1/deregister", {"instance_id": instance})
        await_answer("web", b"second")


class ChangesTest(TemplateCase):
    def test_instances_arrive_while_configs_are_refused_or_unusable(self):
        self.config("host", "good")
        process = self.follow(self.template(PORTS), self.picky_reload())
        self.await_states(("running", False))
        self.config("host", "bad")
        self.await_states(("failed", False))
        self.register(1)
        self.await_line("loaded good 1")
        self.call("DELETE", "/v1/config/%s/host" % self.id_)
        self.await_message("config.host has no value")
        self.register(2)
        self.await_line("loaded good 1 2")
        self.await_states(("failed", False))
        self.config("host", "better")
        self.await_line("loaded better 1 2")
        self.await_states(("running", False))
        process.send_signal(signal.SIGTERM)
        self.assertEqual(process.wait(60), 0)

    def test_refused_instances_are_not_blamed_on_configs(self):
        self.config("host", "old")
        self.register(1)
        self.follow(self.template(PORTS), self.picky_reload(), "--cache-file", self.cache)
        self.await_line("loaded old 1")
        instance = self.register(666)
        self.await_message("after a change of instances")
        self.config("host", "new")
        self.await_line("loaded new 1")
        self.await_states(("running", False))
        self.assertFalse(os.path.exists(self.cache + ".refused"))
        self.register(2)
        self.call("POST", "/v1/deregister", {"instance_id": instance})
        self.await_line("loaded new 1 2")

    def test_the_same_output_is_not_reloaded(self):
        self.config("host", "h")
        self.register(1)
        self.follow(self.template(PORTS), self.picky_reload())
        self.await_line("loaded h 1")
        self.register(1, tags=["unused"])
        self.config("unused", "x")
        self.await_states(("running", False))
        self.register(2)
        self.await_line("loaded h 1 2")
        self.assertEqual(read_lines(self.log), ["loaded h 1", "loaded h 1 2"])

    def test_constant_changes_and_a_waiting_secret_delay_no_instance(self):
        self.rotate("old")
        self.config("host", self.reference())
        self.start(self.template(PORTS), script='cat %s >>"$LOG"; exec sleep 600' % self.out)
        self.await_line("old")
        self.rotate("new")
        turns = iter(range(10 ** 6))

        def restarted():
            self.register(1, metadata={"turn": str(next(turns))})
            return "old 1" in read_lines(self.log)
        wait_until(restarted, 60, "the program restarts with the instance")

    def test_a_signal_follows_secrets_and_instances(self):
        self.rotate("old")
        self.start(self.template("{{secret.PW}}{{#service.WEB}} {{port}}{{/service.WEB}}\n"),
                   "--secret", self.id_ + "#password=PW", "--spread", "0",
                   "--on-change", "signal:HUP",
                   script='show() { cat %s >>"$LOG"; }; trap show HUP; show; '
                          'while :; do sleep 600 & wait; done' % self.out)
        self.await_line("old")
        self.register(1)
        self.await_line("old 1")
        self.rotate("new")
        self.await_line("new 1")
        self.await_states(("running", False))

    def test_an_outage_keeps_the_instances(self):
        with Node() as node:
            def register(port):
                body = {"service": self.id_, "host": "127.0.0.1", "port": port, "ttl_s": 0}
                answer = curl(node.url + "/v1/register", "-H", "Content-Type: application/json",
                              body=json.dumps(body).encode())
                self.assertLess(answer.status, 300, answer)
            register(1)
            self.follow(self.template("{{#service.WEB}}{{port}}{{/service.WEB}}"),
                        self.picky_reload(), endpoint=node.endpoint)
            self.await_line("loaded 1")
            node.stop()
            node.start()
            register(2)
            self.await_line("loaded 12")
            self.assertEqual([line for line in read_lines(self.log) if line.startswith("loaded")],
                             ["loaded 1", "loaded 12"])
