"""Contexts, the variables of connection options, and where a stored login is sent."""
import concurrent.futures
import json
import os
import pathlib
import re
import select
import socket
import socketserver
import subprocess
import tempfile
import threading
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import Node, confman_bin, confman_only, wait_until


class SlowAtFirst(socketserver.BaseRequestHandler):
    """Relays connections to `server.port`, but never answers the first."""

    def handle(self):
        answers, self.server.answers = self.server.answers, True
        with socket.create_connection(("127.0.0.1", self.server.port)) as member:
            peers = {self.request: member, member: self.request}
            while data := (ready := select.select(peers, [], [])[0][0]).recv(65536):
                if answers or ready is self.request:
                    peers[ready].sendall(data)


class HangsUp(socketserver.BaseRequestHandler):
    """Relays probes of readiness to `server.port`, and hangs up on a command's requests."""

    def handle(self):
        request = self.request.recv(65536)
        if request.startswith(b"GET "):
            with socket.create_connection(("127.0.0.1", self.server.port)) as member:
                member.sendall(request)
                self.request.sendall(member.recv(65536))


class Home(unittest.TestCase):
    def setUp(self):
        self.home = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.folder = self.home / ".config" / "confman"

    def attempt(self, *words, cwd=None, **variables):
        env = {k: v for k, v in os.environ.items() if not k.startswith(("CONFMAN_", "XDG_"))}
        env.update({"CONFMAN_" + k: v for k, v in variables.items()}, HOME=str(self.home))
        return subprocess.run([os.path.abspath(confman_bin()), *words], env=env, text=True,
                              cwd=cwd or self.home, stdin=subprocess.DEVNULL, capture_output=True,
                              start_new_session=True, timeout=120, check=False)

    def cli(self, *words, status=0, **more):
        done = self.attempt(*words, **more)
        self.assertEqual(done.returncode, status, done)
        return done.stderr if status else done.stdout

    def enable_auth(self, *options):
        for words in ("user add root:pw", "user grant-role root root", "user add ann:pw",
                      "auth enable"):
            self.cli(*words.split(), *options)

    def who(self, *words, **more):
        """The user's name; None if no credentials were sent."""
        done = self.attempt("whoami", "--json", *words, **more)
        if done.returncode:
            self.assertIn("log in with", done.stderr)
            return None
        return json.loads(done.stdout).get("user")


@confman_only
class File(Home):
    def names(self):
        return [c["name"] for c in json.loads(self.cli("context", "ls", "--json"))["items"]]

    def test_add_use_delete(self):
        (self.home / "ca.pem").write_text("")
        self.cli("context", "add", "a", "--endpoint", "unix:sock", "--cacert", "ca.pem",
                 "--token", "hidden")
        self.assertEqual(self.folder.stat().st_mode & 0o777, 0o700)
        self.assertEqual((self.folder / "contexts").stat().st_mode & 0o777, 0o600)
        self.cli("context", "show", status=1)
        self.cli("context", "use", "a")
        self.assertEqual(json.loads(self.cli("context", "show", "--json")), {
            "name": "a", "current": True, "logged_in": True,
            "endpoint": "unix:%s/sock" % self.home, "cacert": "%s/ca.pem" % self.home})
        self.assertNotIn("hidden", self.cli("context", "show") + self.cli("context", "list"))
        self.assertEqual(self.cli("context", "list"), "a\t*\tyes\tunix:%s/sock\n" % self.home)
        again = ("context", "add", "a", "--endpoint", "unix:other")
        self.assertIn("--overwrite", self.cli(*again, status=1))
        self.cli(*again, "--overwrite")
        self.assertNotIn("hidden", (self.folder / "contexts").read_text())
        for words in (("context", "use", ""), ("get", "--context", ""), ("--context", "")):
            self.assertEqual(self.cli("__complete", *words), "a\n")
        self.assertIn("no context is current", self.cli("context", "rm", "a"))
        self.assertEqual(self.names(), [])

    def test_a_timeout_may_be_below_a_second(self):
        for typed, field, stored in ("500ms", "timeout_ms", 500), ("1m", "timeout", 60):
            self.cli("context", "add", typed, "--endpoint", "unix:sock", "--timeout", typed)
            self.assertEqual(json.loads(self.cli("context", "show", typed, "--json"))[field],
                             stored)

    def test_mistakes_store_nothing(self):
        for words, said in (("add a", "--endpoint"), ("add a/b --endpoint unix:s", "a name has"),
                            ("add a --endpoint localhost", "has no port"),
                            ("add a --endpoint unix:s --user ann:pw", "stores no password"),
                            ("add a --endpoint unix:s --cacert none", "cannot be read"),
                            ("add a --endpoint unix:s --cert c", "--cert and --key"),
                            ("add a --endpoint unix:s --consistency home", "does not store"),
                            ("use a --endpoint unix:s", "does not support")):
            self.assertIn(said, self.cli("context", *words.split(), status=2))
        self.assertIn('no context "a"', self.cli("context", "use", "a", status=1))
        self.assertIn('no context "a"', self.cli("get", "k", "--context", "a", status=2))
        self.assertIn('no context "a"', self.cli("get", "k", CONTEXT="a", status=2))
        self.assertIn("CONFMAN_TIMEOUT", self.cli("get", "k", TIMEOUT="soon", status=2))
        self.assertIn("localhost:2379", self.cli("get", "k", "--endpoint", "localhost", status=2))
        self.assertIn("CONFMAN_ENDPOINT", self.cli("get", "k", ENDPOINT="localhost", status=2))
        self.assertIn("did you mean CONFMAN_CONTEXT?",
                      self.cli("get", "k", ENDPOINT="unix:none", CONTXT="a", status=3))
        self.assertNotIn("did you mean", self.cli("get", "k", ENDPOINT="unix:none", CERT="",
                                                  PORT="1", CONTEXTS="none", status=3))
        self.assertFalse(self.folder.exists())

    def test_concurrent_changes_are_all_kept(self):
        names = ["c%02d" % i for i in range(16)]
        with concurrent.futures.ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(lambda n: self.cli("context", "add", n, "--endpoint", "unix:s"), names))
        self.assertEqual(sorted(self.names()), names)

    def test_a_damaged_or_unsafe_file_is_refused(self):
        self.cli("context", "add", "a", "--endpoint", "unix:s")
        self.cli("context", "use", "a")
        path = self.folder / "contexts"
        path.chmod(0o666)
        self.assertIn("chmod 600", self.cli("get", "k", status=1))
        path.chmod(0o600)
        for text in ("{", "[]", '{"contexts":{"a":{"endpoint":"unix:s","cacrt":"x"}}}'):
            path.write_text(text)
            self.assertIn(str(path), self.cli("get", "k", status=1))
            self.cli("context", "add", "b", "--endpoint", "unix:s", status=1)
            self.assertEqual(path.read_text(), text)


@confman_only
@pytest.mark.check
class TwoServers(Home):
    """Both have the same cluster ID, users and passwords; `secure` has TLS."""

    @classmethod
    def setUpClass(cls):
        cls.secure = cls.enterClassContext(Node(tls=True))
        cls.plain = cls.enterClassContext(Node())
        cls.prepared = False

    def setUp(self):
        super().setUp()
        self.cli("context", "add", "secure", "--endpoint", self.secure.endpoint,
                 "--cacert", "cert.pem", cwd=self.secure.folder)
        self.cli("context", "add", "plain", "--endpoint", self.plain.endpoint)
        if not self.prepared:
            for name in ("secure", "plain"):
                self.cli("config", "set", "where", name, "--context", name)
                self.cli("put", name + "/k", "v", "--context", name)
                self.enable_auth("--context", name)
            type(self).prepared = True
        self.cli("context", "use", "secure")
        self.cli("login", "--user", "root:pw")

    def test_precedence(self):
        self.cli("login", "--user", "ann:pw", "--context", "plain")
        self.assertEqual(self.who(), "root")
        self.assertEqual(self.who(CONTEXT="plain"), "ann")
        self.assertEqual(self.who("--context", "secure", CONTEXT="plain"), "root")
        self.assertEqual(self.who(USER="ann:pw"), "ann")
        self.assertEqual(self.who("--user", "root:pw", USER="ann:pw", TOKEN="bad"), "root")
        self.assertEqual(self.who("--context", "secure", ENDPOINT=self.plain.endpoint,
                                  USER="ann:pw"), "root")
        self.assertEqual(self.who("--context", "secure", CONTEXT="plain", USER="ann:pw"), "root")
        self.assertEqual(self.who("--context", "secure", CONTEXT="secure", USER="ann:pw"), "ann")
        self.cli("logout")
        self.assertEqual((self.who(), self.who(CONTEXT="plain")), (None, "ann"))

    def test_a_password_file_from_windows(self):
        words = ("--endpoint", self.plain.endpoint, "--user", "ann", "--password-file", "pw")
        (self.home / "pw").write_text("pw\r\n", encoding="utf-8-sig")
        self.assertEqual(self.who(*words), "ann")
        (self.home / "pw").write_text("pw\r\n", encoding="utf-16")
        self.assertIn("this file is UTF-16", self.cli("whoami", *words, status=2))

    def test_a_stored_login_does_not_silently_override_an_option(self):
        (self.home / "pw").write_text("pw\n")
        (self.home / "wrong").write_text("wrong\n")
        self.cli("context", "add", "ann", "--endpoint", self.plain.endpoint, "--user", "ann")
        self.cli("login", "--user", "root:pw", CONTEXT="ann")
        self.assertEqual(self.who("--password-file", "pw", CONTEXT="ann"), "ann")
        self.assertEqual(self.who(CONTEXT="ann", PASSWORD_FILE="pw"), "root")
        self.cli("whoami", "--password-file", "wrong", CONTEXT="ann", status=1)
        mirror = "mirror ann --until-caught-up --source-prefix none/ --source-password-file none"
        self.assertIn("cannot be read", self.cli(*mirror.split(), status=2))
        self.assertIn("--password-file has no effect with CONFMAN_TOKEN", self.attempt(
            "whoami", "--password-file", "pw", CONTEXT="ann", TOKEN="t").stderr)
        self.assertIn("no effect without --user",
                      self.attempt("whoami", "--password-file", "pw").stderr)
        cert = ("whoami", "--cert", "cert.pem", "--key", "key.pem")
        self.assertIn("the stored login identifies you, not --cert",
                      self.attempt(*cert, cwd=self.secure.folder).stderr)
        self.assertIn("log in with", self.cli(*cert, "--token", "", cwd=self.secure.folder,
                                              status=1))

    def test_a_failed_login_names_the_user_and_the_cluster(self):
        said = self.cli("login", "--user", "ann:hidden", status=1)
        self.assertIn("user ann at " + self.secure.endpoint, said)
        self.assertNotIn("hidden", said)

    def test_a_dry_run_variable_stops_writes(self):
        for words in "put dry v", "config set dry v", "rollback 1 where":
            self.assertIn("CONFMAN_DRY_RUN", self.cli(*words.split(), DRY_RUN="true", status=2))
            self.cli(*words.split(), "--dry-run", DRY_RUN="true")
        self.cli("config", "get", "where", DRY_RUN="true")
        self.cli("put", "dry", "v", DRY_RUN="false")

    def test_credentials_stay_with_their_cluster(self):
        (self.home / "pw").write_text("pw\n")
        self.cli("context", "add", "ann", "--endpoint", self.secure.endpoint, "--cacert",
                 self.secure.cert, "--user", "ann", "--password-file", "pw")
        for name, user in (("secure", "root"), ("ann", "ann")):
            self.assertEqual(self.who("--endpoint", self.secure.url, CONTEXT=name), user)
            self.assertIsNone(self.who("--endpoint", self.plain.endpoint, CONTEXT=name))
            self.assertIsNone(self.who(ENDPOINT=self.plain.endpoint + "," + self.secure.endpoint,
                                       CONTEXT=name))
            self.assertIn("not a known member", self.cli(
                "whoami", "--context", name, "--endpoint", self.plain.endpoint, status=2))

    def test_a_loopback_address_of_a_tunnelled_server_gets_no_login(self):
        """The server advertises a port at which this machine has another server."""
        far = self.enterContext(Node(args=["--advertise-client", self.plain.url]))
        self.enable_auth("--endpoint", far.endpoint)
        self.cli("context", "add", "far", "--endpoint", far.endpoint)
        self.cli("context", "use", "far")
        self.cli("login", "--user", "root:pw")
        self.assertIsNone(self.who("--endpoint", self.plain.endpoint))

    def test_a_mirror_sends_each_password_to_its_own_cluster(self):
        for name in "secure", "plain":
            (self.home / name).write_text(name + "\n")
            root = ("--context", name, "--user", "root:pw")
            self.cli("user", "add", "copier:" + name, *root)
            self.cli("user", "grant-role", "copier", "root", *root)
        self.cli("mirror", "plain", "--source-user", "copier", "--source-password-file", "plain",
                 "--user", "copier", "--password-file", "secure", "--source-prefix", "empty/",
                 "--mark", "mark-of-empty", "--until-caught-up")

    def test_http_with_a_ca_is_pointed_out(self):
        done = self.attempt("whoami", "--endpoint", "http://" + self.secure.endpoint)
        self.assertEqual(done.returncode, 0, done)
        self.assertIn("is contacted with TLS", done.stderr)
        self.assertEqual(self.attempt("whoami", "--endpoint", self.secure.url).stderr, "")

    def test_a_context_without_a_login_says_how_to_log_in(self):
        self.cli("context", "add", "ann", "--endpoint", self.plain.endpoint, "--user", "ann")
        self.assertIn("run `confman login`", self.cli("status", CONTEXT="ann", status=2))
        self.assertIn("no terminal", self.cli("login", CONTEXT="ann", status=2))

    def test_a_context_with_a_ca_fails_over_to_its_members(self):
        path = self.folder / "contexts"
        stored = json.loads(path.read_text())
        for name, node in ("secure", self.secure), ("plain", self.plain):
            stored["contexts"][name].update(endpoint="unix:down", members=node.url)
        path.write_text(json.dumps(stored))
        self.assertEqual(self.who(), "root")
        for _ in range(2):  # A login at another member keeps the list of members.
            self.cli("login", "--user", "ann:pw")
        self.assertEqual(self.who(), "ann")
        for line in "whoami --endpoint unix:down", "seal status", "whoami --context plain":
            self.assertIn("cannot connect", self.cli(*line.split(), status=3))
        self.assertIn("applies to the member at " + self.secure.url, self.attempt(
            "seal", "status", ENDPOINT="unix:down," + self.secure.url).stderr)

    def test_an_ended_login_is_renewed_only_for_the_same_user(self):
        (self.home / "pw").write_text("pw\n")
        self.cli("context", "add", "own", "--endpoint", self.plain.endpoint, "--user", "root",
                 "--password-file", "pw")
        self.cli("context", "use", "own")
        path = self.folder / "contexts"

        def end_login(*options):
            self.cli("login", *options)
            token = json.loads(path.read_text())["contexts"]["own"]["token"]
            path.write_text(path.read_text().replace(token, "ended.1"))

        end_login()
        self.assertEqual(self.who(), "root")
        for line in "put k v", "get k --stream", "hash", "approle list", "run --prefix a/ -- true":
            self.cli(*line.split())
        end_login("--user", "ann:pw")
        self.assertIn("session has ended", self.cli("put", "k", "v", status=1))
        end_login()
        (self.home / "pw").write_text("wrong\n")
        for line in "put k v", "config list":
            self.assertIn("/pw has the current password of user root",
                          self.cli(*line.split(), status=1))
        self.assertIn("correct --token", self.cli("put", "k", "v", "--token", "ended.2", status=1))
        self.assertIn("still run as root", self.attempt("logout").stderr)
        end_login("--user", "root:pw")
        self.cli("context", "delete", "own")
        self.assertNotIn("ended.1", path.read_text())

    def test_a_missing_object_is_named(self):
        for line, said in (("guard delete none --dry-run", "there is no guard"),
                           ("schema delete none --dry-run", "there is no schema"),
                           ("-e prod flag delete none --dry-run", "prod: there is no such flag"),
                           ("service-account delete none", "no such service account")):
            self.assertIn(said, self.cli(*line.split(), status=1))

    def test_a_failed_handshake_does_not_spoil_the_next_endpoint(self):
        broken = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        broken.settimeout(60)
        both = "127.0.0.1:%d,%s" % (broken.getsockname()[1], self.secure.endpoint)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            user = pool.submit(self.who, "--user", "ann:pw", ENDPOINT=both, CACERT=self.secure.cert)
            with broken.accept()[0] as connection:
                connection.sendall(b"\x16\x03\x03\x00\x04\xff\0\0\0")  # It provokes an alert.
                self.assertEqual(user.result(), "ann")

    def test_contradictory_consistency_is_refused(self):
        self.assertIn("exclude each other", self.cli("get", "k", "--serializable", "--consistency",
                                                     "linearizable", status=2))

    def test_variables(self):
        self.cli("context", "unset")
        (self.home / "pw").write_text("pw\n")
        login = {"ENDPOINT": self.secure.endpoint, "USER": "ann", "PASSWORD_FILE": "pw"}
        self.assertEqual(self.who(CACERT=self.secure.cert, TIMEOUT="1m", **login), "ann")
        self.assertEqual(self.who(INSECURE_SKIP_TLS_VERIFY="true", **login), "ann")
        self.assertIn("no-cert", self.cli("whoami", CACERT=self.secure.cert, CERT="no-cert",
                                          KEY=self.secure.key, status=3, **login))

    def test_a_session_of_an_earlier_release(self):
        self.cli("login", "--user", "ann:pw", "--endpoint", self.plain.endpoint)
        sessions = self.folder / "sessions"
        sessions.write_text("%s %s\n" % (self.plain.endpoint, sessions.read_text().split()[1]))
        self.assertEqual(self.who(ENDPOINT=self.plain.endpoint), "ann")
        self.assertEqual(self.who(ENDPOINT="unix:none," + self.plain.url), "ann")
        self.cli("context", "unset")
        self.assertIsNone(self.who(ENDPOINT=self.secure.endpoint + "," + self.plain.endpoint,
                                   CACERT=self.secure.cert))

    def test_a_context_does_not_use_a_login_made_outside_of_it(self):
        self.cli("login", "--user", "root:pw", "--endpoint", self.plain.endpoint)
        self.assertIsNone(self.who("--context", "plain"))
        self.cli("login", "--user", "ann:pw", "--context", "plain")
        self.cli("logout", "--context", "plain")
        self.assertIsNone(self.who("--context", "plain"))
        self.attempt("logout", "--context", "plain")
        self.assertEqual(self.who("--endpoint", self.plain.endpoint), "root")

    def test_run_completion_and_mirror(self):
        self.cli("login", "--user", "root:pw", "--context", "plain")
        self.assertEqual(self.cli("run", "--prefix=", "--", "printenv", "WHERE"), "secure\n")
        self.assertEqual(self.cli("run", "--prefix=", "--context", "plain", "--", "printenv",
                                  "WHERE"), "plain\n")
        self.assertEqual(self.cli("__complete", "config", "get", "--context=plain", "wh"),
                         "where\n")
        mirror = ("--source-prefix", "plain/", "--until-caught-up")
        self.assertIn("log in with", self.cli("mirror", self.plain.endpoint, *mirror, status=1))
        self.cli("mirror", "plain", *mirror)
        self.assertIn("plain/k", self.cli("get", "plain/k"))


@confman_only
@pytest.mark.check
class Members(Home):
    def test_a_login_holds_for_all_members_and_without_a_leader(self):
        # With this option a login is not stored, so a member that restarts forgets it.
        cluster = self.enterContext(Cluster(3, args=["--auth-token-ttl", "3600"]))
        one, two, three = cluster.members.values()
        self.enable_auth("--endpoint", one.endpoint)
        self.cli("login", "--user", "ann:pw", "--endpoint", one.endpoint)
        self.assertEqual(self.who("--endpoint", two.endpoint), "ann")
        self.assertNotIn("log in with",
                         self.attempt("audit", ENDPOINT=one.endpoint).stderr)
        self.cli("logout", "--endpoint", three.endpoint)
        self.assertEqual((self.folder / "sessions").read_text(), "")

        self.cli("context", "add", "c", "--endpoint", one.endpoint)
        self.cli("context", "use", "c")
        self.assertEqual(self.who("--context", "c", "--endpoint", two.endpoint,
                                  "--user", "ann:pw"), "ann")
        self.cli("login", "--user", "root:pw")
        self.cli("put", "k", "v", "--endpoint", three.endpoint)
        self.cli("get", "k")

        lease = json.loads(self.cli("lease", "grant", "600", "--json"))["id"]
        three.stop()  # It writes a checkpoint, so the login is not replayed from the log.
        three.start().wait_ready()
        self.assertIn("confman login", self.cli("get", "k", ENDPOINT=three.endpoint, status=1))
        both = three.endpoint + "," + two.endpoint
        for line in ("put other v", "config set a 1", "get k --stream", "snapshot save backup",
                     "lease keep-alive --once " + lease, "approle list"):
            self.cli(*line.split(), ENDPOINT=both)
        for line in ("seal status", "seal seal", "seal init", "seal rotate", "hash", "defrag"):
            self.assertIn("confman login", self.cli(*line.split(), ENDPOINT=both, status=1))
        self.cli("compact", "2")
        self.assertIn("is compacted",
                      self.cli("watch", "k", "--revision", "1", ENDPOINT=both, status=1))
        token = json.loads((self.folder / "contexts").read_text())["contexts"]["c"]["token"]
        self.cli("logout", ENDPOINT=both)
        self.cli("get", "k", "--token", token, ENDPOINT=two.endpoint, status=1)
        self.cli("login", "--user", "root:pw")

        two.kill()
        wait_until(lambda: ") is away" in self.attempt(
            "member", "lead", "%x" % two.id, "--dry-run").stderr, 60, "a dry run names the member")
        three.kill()
        self.assertRegex(self.cli("get", "k", ENDPOINT=two.endpoint, status=3),
                         "cannot connect: Connection refused\n.*of context c .*" + one.endpoint)
        stale = ("get", "k", "--consistency", "serializable")
        wait_until(lambda: "has no leader" in self.attempt("put", "k", "w", TIMEOUT="2").stderr,
                   60, "a write names the cause")
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            login, key, *strict = pool.map(
                lambda line: self.cli(*line.split(), TIMEOUT="2", status=3),
                (" ".join(stale) + " --user root:pw", "get k", "secret get s",
                 "auth can-i root read k"))
        self.assertIn("password needs a leader", login)
        self.assertIn("--consistency serializable", key)
        self.assertNotIn("--consistency serializable", "".join(strict))
        self.assertEqual(self.cli(*stale), "k\nv\n")

    def test_commands_skip_an_endpoint_that_never_answers(self):
        node = self.enterContext(Node())
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        both = "127.0.0.1:%d,%s" % (silent.getsockname()[1], node.endpoint)
        done = self.attempt("config", "set", "k", "1", ENDPOINT=both, TIMEOUT="4")
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("does not answer; using " + node.endpoint, done.stderr)

    def test_a_read_moves_on_when_its_member_hangs_up(self):
        node = self.enterContext(Node())
        self.cli("config", "set", "k", "7", ENDPOINT=node.endpoint)
        self.cli("put", "k", "8", ENDPOINT=node.endpoint)
        dying = self.enterContext(socketserver.ThreadingTCPServer(("127.0.0.1", 0), HangsUp))
        dying.port = node.port
        threading.Thread(target=dying.serve_forever, args=(0.05,), daemon=True).start()
        self.addCleanup(dying.shutdown)
        both = "127.0.0.1:%d,%s" % (dying.server_address[1], node.endpoint)
        self.assertEqual(self.cli("config", "get", "k", ENDPOINT=both), "7\n")
        self.assertEqual(self.cli("get", "k", ENDPOINT=both), "k\n8\n")
        self.assertIn("the connection broke", self.cli("put", "k", "9", ENDPOINT=both, status=3))

    def test_a_slow_member_is_not_left_for_one_without_a_leader(self):
        node = self.enterContext(Node())
        cluster = Cluster(2)
        self.addCleanup(cluster.close)
        alone = cluster.members[1].start()
        wait_until(lambda: self.attempt("status", ENDPOINT=alone.endpoint).stdout, 30, "n1 answers")
        slow = self.enterContext(socketserver.ThreadingTCPServer(("127.0.0.1", 0), SlowAtFirst))
        slow.port, slow.answers = node.port, False
        threading.Thread(target=slow.serve_forever, args=(0.05,), daemon=True).start()
        self.addCleanup(slow.shutdown)
        both = "127.0.0.1:%d,%s" % (slow.server_address[1], alone.endpoint)
        self.cli("put", "k", "v", ENDPOINT=both, TIMEOUT="30")

    @pytest.mark.soak
    def test_commands_pass_over_a_member_that_is_cut_off(self):
        cluster = self.enterContext(Cluster(3, proxied=True))
        one, two, three = cluster.members.values()
        self.enable_auth("--endpoint", one.endpoint)
        self.cli("context", "add", "c", "--endpoint",
                 ",".join(m.endpoint for m in (one, two, three)))
        self.cli("context", "use", "c")
        self.cli("login", "--user", "root:pw")
        cluster.separate([1], [2, 3])
        wait_until(lambda: re.search(r"(?m)^leader +0$", self.attempt(
            "status", ENDPOINT=one.endpoint).stdout), 60, "n1 has no leader")
        for member in (two, three):
            wait_until(lambda m=member: not self.attempt(
                "put", "k", "v", ENDPOINT=m.endpoint).returncode, 60, "the others have a leader")

        self.assertIn("reaches no leader; using " + two.endpoint,
                      self.attempt("put", "grpc", "1").stderr)
        self.assertEqual(self.cli("get", "grpc", "--user", "root:pw"), "grpc\n1\n")
        self.cli("config", "set", "rest", "1")
        self.cli("config", "get", "rest", ENDPOINT=three.endpoint)
        for words in (["status"], ["member", "list"], ["doctor"]):
            report = json.loads(self.attempt(*words, "--json").stdout)
            self.assertEqual([m["name"] for m in report["members"] if m["state"] != "up"], ["n1"])
            self.assertNotIn("force-new-cluster", str(report))
        self.cli("status")
        self.assertNotIn("using", self.attempt("seal", "status").stderr)
        self.assertRegex(self.attempt("doctor", ENDPOINT=one.endpoint).stdout,
                         "First check /health/ready on each other member.*--force-new-cluster")
