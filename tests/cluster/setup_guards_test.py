"""Mistakes around init, join and --force-new-cluster that must cost neither data nor keys."""
import fcntl
import glob
import json
import os
import ssl
import signal
import subprocess
import unittest
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.backups import SECONDS, ask, attempt, confman
from lib.hung_disk import hung_disk
from lib.machines import Site
from lib.node import ROOT, Node, confman_bin, confman_only, free_port, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.check]

FORCE = "--force-new-cluster"


def init_in_shell(machine, script, stdout=subprocess.DEVNULL):
    """Runs a shell script in which "$@" is the machine's init command."""
    command = ["sh", "-c", script, "sh", confman_bin(), "init", *map(str, machine.options())]
    return subprocess.run(command, cwd=machine.home, env=machine.env(), stdout=stdout,
                          stderr=subprocess.PIPE, text=True, timeout=SECONDS, check=False)


@confman_only
class SetupGuards(unittest.TestCase):
    def test_a_forgotten_force_drops_no_members(self):
        node = self.enterContext(Node(args=["--listen-peers", "127.0.0.1:%d" % free_port()]))

        def restart_and_count(*words):
            node.stop()
            node.args[2:] = words
            node.start()
            return len(json.loads(ask(node, "member", "list", "--json"))["members"])
        restart_and_count(FORCE)
        ask(node, "member", "add", "new", "--peer", "127.0.0.1:%d" % free_port(), "--learner")
        beside = subprocess.run([w for w in node.command() if w != FORCE], capture_output=True,
                                text=True, timeout=SECONDS, check=False)
        self.assertIn("in use", beside.stderr)
        self.assertEqual(restart_and_count(FORCE), 2)
        with open(node.log_path, encoding="utf-8") as log:
            self.assertIn("was already carried out", log.read())
        self.assertEqual(restart_and_count(), 2)
        self.assertEqual(restart_and_count(FORCE), 1)

    def test_a_failed_join_does_not_claim_later_files(self):
        site = self.enterContext(Site())
        first, second = site.machine("first"), site.machine("second")
        token = first.init()
        second.join(token, status=3)    # no server runs
        os.makedirs(second.dir, exist_ok=True)
        open(second.path("unfinished"), "ab").close()   # as after an answer that was lost
        with Node() as node:
            ask(node, "snapshot", "save", os.path.join(site.folder, "backup"))
        confman("snapshot", "restore", os.path.join(site.folder, "backup"),
                "--data-dir", second.path("data"))
        identity = second.read("data/identity")
        for words in (["init"], ["join", token]):
            self.assertIn("in use", second.run(*words, *second.options(), status=1).stderr)
        self.assertEqual(second.read("data/identity"), identity)

    def test_a_repeated_init_does_not_delete_its_inputs(self):
        machine = self.enterContext(Site()).machine("first")
        names = ("unfinished", "confman.yaml.new", "seal.key", "seal.key.backup", "data/backup",
                 "tls/ca.pem", "tls/member.pem", "tls/own.pem", "audit.log")
        for name in names:
            os.makedirs(os.path.dirname(machine.path(name)), exist_ok=True)
            open(machine.path(name), "wb").close()
        os.symlink(machine.dir, os.path.join(machine.home, "link"))
        for words in ("--seal-key member/seal.key", "--seal-key link/seal.key.backup",
                      "--set seal-key-file=member/seal.key", "--restore member/data/backup",
                      "--set trusted-ca-file=member/tls/own.pem"):
            done = machine.run("init", *machine.options(*words.split()), status=2)
            self.assertIn("would be deleted", done.stderr)
        self.assertTrue(all(os.path.exists(machine.path(name)) for name in names))
        self.assertTrue(machine.init("--set", "trusted-ca-file=member/tls/ca.pem"))

    def test_a_missing_input_in_the_directory_gets_a_warning(self):
        site = self.enterContext(Site())
        first = site.machine("first")
        token = first.init()
        first.start()
        for words in (["init"], ["join", token]):
            machine = site.machine(words[0])
            done = machine.run(*words, *machine.options("--set", "trusted-ca-file=member/no.pem"))
            self.assertIn("no.pem does not exist", done.stderr)
            self.assertEqual(done.stderr.count("does not exist"), 1)

    def test_the_context_gets_only_a_reusable_password_file(self):
        site = self.enterContext(Site())
        for file, stored in (("/proc/self/fd/3", False), ("pw.fifo", False), ("pw.txt", True)):
            machine = site.machine("first")
            writer = "mkfifo pw.fifo; echo p >pw.fifo &" if file == "pw.fifo" else ""
            done = init_in_shell(machine, f'{writer} echo p >pw.txt; CONFMAN_CONTEXTS=contexts '
                                          f'"$@" --root-password-file {file} 3<pw.txt')
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(file.encode() in machine.read("../contexts"), stored, file)

    def test_init_reports_a_password_that_it_cannot_print(self):
        site = self.enterContext(Site())
        reader, broken_pipe = os.pipe()
        os.close(reader)
        self.addCleanup(os.close, broken_pipe)
        for rest in (">/dev/full", "--json >/dev/full", ">&-", ""):
            done = init_in_shell(site.machine("first"), '"$@" ' + rest, broken_pipe)
            self.assertEqual(done.returncode, 1, rest)
            self.assertIn("root password is lost", done.stderr)

    def test_an_interrupted_init_can_be_repeated(self):
        machine = self.enterContext(Site()).machine("first")
        os.makedirs(machine.path("data"))
        for name in ("unfinished", "confman.yaml.new", "seal.key", "data/identity"):
            open(machine.path(name), "wb").close()
        machine.run("init", *machine.options(), "--set", "force-new-cluster=true", status=2)
        self.assertTrue(machine.init())

    def test_init_refuses_settings_that_the_server_would_refuse(self):
        machine = self.enterContext(Site()).machine("first")
        client = "127.0.0.1:%d" % machine.port
        other = "127.0.0.1:%d" % free_port()
        for name, value in (("auto-join", "true"), ("listen-metrics", "http://" + client),
                            ("vault-listen", client), ("listen-consul", "nonsense"),
                            ("log-level", "loud"), ("log-format", "xml"), ("tls-min-version", "9"),
                            ("auth-token", "jwt"), ("trusted-proxies", "x"), ("metrics", "all"),
                            ("client-cert-user", "x"), ("consul-config-prefix", "/x"),
                            ("rollout-hooks", "x"), ("peer-cert-allowed-cn", "x"),
                            ("listen-dns", "unix:/x"), ("seal-command", "missing"),
                            ("listen", other), ("listen", "http://" + client),
                            ("listen-peers", other), ("listen-http", other),
                            ("initial-root-password-file", machine.site.password_file),
                            ("backup-dir", machine.site.password_file),
                            ("backup-dir", machine.site.password_file + "/backups"),
                            ("audit-log", machine.home), ("audit-log", "missing/audit.log"),
                            ("managed-tls-hosts", "a.test,b.test:1"), ("managed-tls-hosts", "a b"),
                            ("log-outputs", machine.home), ("log-outputs", "stderr,missing/log")):
            done = machine.run("init", *machine.options(), "--set", name + "=" + value, status=2)
            self.assertIn(name, done.stderr)
            self.assertFalse(os.path.exists(machine.dir))

    def test_init_waits_for_the_server_of_a_killed_init(self):
        machine = self.enterContext(Site()).machine("first")
        os.makedirs(machine.path("data"))
        for name in ("unfinished", "confman.yaml.new"):
            open(machine.path(name), "wb").close()
        words = map(str, machine.options("--set", "bcrypt-cost=4"))
        with open(machine.path("data/LOCK"), "wb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            init = self.enterContext(subprocess.Popen(
                [confman_bin(), "init", *words], env=machine.env(), text=True,
                stdout=subprocess.DEVNULL, stderr=subprocess.PIPE))
            self.assertIn("earlier attempt", init.stderr.readline())
            open(machine.path("data/late"), "wb").close()
        self.assertEqual(init.wait(120), 0)
        self.assertFalse(os.path.exists(machine.path("data/late")))

    def test_make_secrets_accepts_ip_addresses(self):
        folder = os.path.join(self.enterContext(Site()).folder, "secrets")
        subprocess.run([os.path.join(ROOT, "contrib/make-secrets"), folder, "n1", "10.0.0.1",
                        "fd00::1"], check=True, capture_output=True)
        text = subprocess.check_output(["openssl", "x509", "-text", "-in", "tls.crt"], cwd=folder)
        self.assertIn(b"DNS:n1, IP Address:10.0.0.1, IP Address:FD00:", text)

    def test_init_applies_its_settings(self):
        machine = self.enterContext(Site()).machine("first")
        settings = ("hold-level=33", "log-outputs=member/log", "check-scripts=scripts",
                    "audit-log=audit.log", "managed-tls-hosts=*.a.test,::2",
                    "listen=127.0.0.1:%d,127.0.0.1:%d" % (free_port(), machine.port))
        machine.dir += "/"
        machine.init(*("--set=" + one for one in settings))
        self.assertIn(b'check-scripts: "/', machine.read("confman.yaml"))
        self.assertEqual(machine.start().metric("confman_level"), 33)

    def test_none_turns_a_path_off(self):
        a = self.enterContext(Site()).machine("a")
        a.init("--set=backup-dir=none", "--set=audit-log=none", "--set=seal-command=none")
        self.assertIn(b'backup-dir: ""\naudit-log: ""\n', a.read("confman.yaml"))
        self.assertTrue(a.read("seal.key"))

    def test_join_with_a_client_certificate(self):
        site = self.enterContext(Site())
        a, b, c = map(site.machine, "abc")
        cert, key = (os.path.join(site.folder, name) for name in ("client.pem", "client.key"))
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                        "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=installer",
                        "-keyout", key, "-out", cert], check=True, capture_output=True)
        settings = ("--set=trusted-ca-file=" + cert, "--set=client-cert-auth=true")
        token = a.init(*settings)
        a.start()
        refused = c.join(token, "--set=cert-file=" + cert, "--set=key-file=" + key, status=3)
        self.assertIn("--set cert-file replaces a file that the cluster manages", refused.stderr)
        b.join(token, "--cert", cert, status=2)
        b.join(token, *settings, "--cert", cert, "--key", key)
        b.start()
        wait_until(lambda: "members: 2" in (b.probe("/health/ready") or ""), 60, "b is a member")

    def test_peer_files_of_another_ca_are_refused(self):
        site = self.enterContext(Site())
        a, b = map(site.machine, "ab")
        other = site.machine("other")
        other.init()
        trust = ["--set=peer-trusted-ca-file=" + other.path("tls/ca.pem")]
        server, client = (["--set=%s-%s-file=%s" % (side, part, other.path("tls/member.pem"))
                           for part in ("cert", "key")] for side in ("peer", "peer-client"))
        self.assertIn("could not connect", a.run("init", *a.options(*trust), status=2).stderr)
        token = a.init()
        a.start()
        for wrong in trust, server, client, trust + server:
            self.assertIn("could not connect", b.join(token, *wrong, status=2).stderr)
        b.join(token)
        site.machine("own").init(*trust, *server)

    def test_join_right_after_a_rotation(self):
        a, b = map(self.enterContext(Site()).machine, "ab")
        a.init()
        a.start()
        wait_until(lambda: not a.root("ca", "rotate", status=None).returncode, 60, "a rotation")
        b.join(a.token())

    def test_init_shows_why_it_waits(self):
        a = self.enterContext(Site()).machine("a")
        kms = os.path.join(a.home, "kms")
        with open(os.open(kms, os.O_WRONLY | os.O_CREAT, 0o700), "wb") as f:
            f.write(b'#!/bin/sh\ntest -e "%s.up" && exec tr A-Za-z N-ZA-Mn-za-m' % kms.encode())
        words = map(str, a.options("--set=seal-command=" + kms, "--set=bcrypt-cost=4"))
        with subprocess.Popen([confman_bin(), "init", *words], env=a.env(), text=True,
                              stderr=subprocess.PIPE) as init:
            first = init.stderr.readline()
            open(kms + ".up", "wb").close()
            init.stderr.read()
        self.assertIn("waiting for the server", first)
        self.assertEqual(init.returncode, 0)

    def test_an_expired_certificate_of_the_previous_ca_is_renewed(self):
        a, b = map(self.enterContext(Site()).machine, "ab")
        token = a.init("--set=managed-tls-ttl=6s")
        member = a.path("tls/member.pem")
        old = a.read("tls/member.pem")
        wait_until(lambda: subprocess.run(["openssl", "x509", "-checkend", "0"], input=old,
                                          capture_output=True, check=False).returncode,
                   60, "the certificate expires")
        a.start("--managed-tls-ttl=1h")
        wait_until(lambda: not b.join(token, status=None).returncode, 60, "b joins")
        b.start()
        wait_until(lambda: a.voters() == ["a", "b"], 60, "b votes")
        wait_until(lambda: not a.root("ca", "rotate", status=None).returncode, 60, "a rotation")
        a.stop()
        with open(member, "wb") as f:   # as if it had been sealed since before the rotation
            f.write(old)
        a.start("--managed-tls-ttl=1h")
        self.assertNotEqual(a.read("tls/member.pem"), old)

    def test_a_short_certificate_that_renews_itself_causes_no_warning(self):
        a = self.enterContext(Site()).machine("a")
        a.init("--set", "managed-tls-ttl=24h")
        self.assertNotIn("expires in", a.start().root("doctor", status=None).stdout)
        self.assertNotIn("expires soon", a.log())

    def test_a_backup_from_a_pipe_is_refused_clearly(self):
        a = self.enterContext(Site()).machine("a")
        self.assertIn("is a pipe", a.run("snapshot", "verify", "/dev/stdin", status=1).stderr)

    def test_a_long_certificate_is_replaced_and_a_lost_seal_key_is_reported(self):
        a, b = map(self.enterContext(Site()).machine, "ab")
        token = a.init("--set", "managed-tls-ttl=8760h")
        a.start()
        b.join(token, "--set", "managed-tls-ttl=60s")
        b.start()
        check = ["openssl", "x509", "-checkend", "3600", "-in", b.path("tls/member.pem")]
        wait_until(lambda: subprocess.run(check, capture_output=True, check=False).returncode,
                   SECONDS, "a certificate within the TTL")
        wait_until(lambda: "expires in" not in a.root("doctor", status=None).stdout,
                   SECONDS, "a short certificate that renews itself causes no warning")
        key = b.read("seal.key")

        def reports(machine):
            text = machine.root("doctor", "--endpoint", machine.endpoint, status=None).stdout
            self.assertNotIn("a has an unreadable", text)
            return "b has an unreadable or wrong seal key file" in text
        with open(b.path("seal.key"), "wb") as f:
            f.write(os.urandom(32))
        wait_until(lambda: reports(a) and reports(b), SECONDS, "both report the wrong key")
        with open(b.path("seal.key"), "wb") as f:
            f.write(key)
        self.assertFalse(reports(b))
        os.remove(b.path("seal.key"))
        wait_until(lambda: reports(a) and reports(b), SECONDS, "both members report it")

    def test_join_tries_its_own_seal_and_can_be_repeated(self):
        site = self.enterContext(Site())

        def setting(name, file, text):
            path = os.path.join(site.folder, file)
            with open(path, "wb", opener=lambda path, flags: os.open(path, flags, 0o700)) as f:
                f.write(text)
            return "--set", name + "=" + path
        keys = [setting("seal-key-file", name, os.urandom(32)) for name in ("key", "other")]
        kms = setting("seal-command", "kms", b"#!/bin/sh\nexec tr A-Za-z N-ZA-Mn-za-m")
        other_kms = setting("seal-command", "cat", b"#!/bin/sh\nexec cat")
        for right in keys[0], kms:
            a, b, c = map(site.machine, "abc")
            a.init(*right)
            token = a.start().token()
            for wrong in keys[1], other_kms:
                self.assertIn("cluster's seal", b.join(token, *wrong, status=2).stderr)
                self.assertFalse(os.path.exists(b.path("confman.yaml")))
            self.assertIn("already been used", c.join(token, *right, status=1).stderr)
            b.join(token, *right)

    def test_a_watch_reports_that_its_key_was_revoked(self):
        a = self.enterContext(Site()).machine("a")
        a.init()
        a.start().root("service-account", "set", "ci", "--roles", "root")
        rotate = "service-account", "key", "rotate", "ci"
        key = a.root(*rotate).stdout.strip()
        a.root("put", "k", "v")
        watch = self.enterContext(subprocess.Popen(
            [confman_bin(), "watch", "k", "--revision", "1", "--token", key], env=a.env(),
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True))
        self.addCleanup(watch.kill)
        self.assertTrue(watch.stdout.readline())
        a.root(*rotate)
        self.assertIn("credential was revoked", watch.communicate(timeout=SECONDS)[1])

    def test_reset_root_reports_a_deleted_root(self):
        a = self.enterContext(Site()).machine("a")
        a.init()
        a.start().root("auth", "disable")
        a.root("user", "delete", "root")
        self.assertIn("does not exist", a.run("reset-root", "--dir", a.dir, status=1).stderr)

    def test_doctor_reports_deleted_encryption_keys(self):
        a = self.enterContext(Site()).machine("a")
        a.init()
        a.start()
        self.assertNotIn("root key", a.root("doctor", status=None).stdout)
        for namespace in "a", "a-b", "b":
            a.root("secret", "put", "--namespace", namespace, "db", "k=v")
        for key in "confman/seal/b", "confman/mesh/ring/authority":
            a.root("del", key)
            a.root("secret", "put", "--namespace", "b", "new", "k=v", status=1)
            self.assertIn("(%s) is missing" % key, a.root("doctor", status=1).stdout)
        a.root("del", "confman/seal")
        for words in ("secret", "put", "--namespace", "fresh", "db", "k=v"), ("secret", "rotate"):
            self.assertIn("damaged", a.root(*words, status=None).stderr)
        self.assertIn("The root key (confman/seal) is missing", a.root("doctor", status=1).stdout)

    def test_ca_keys_created_after_a_seal_rotation_need_a_new_encryption_key(self):
        a = self.enterContext(Site()).machine("a")
        a.timeout = "60s"
        a.init()
        a.start()
        a.root("mesh", "init")

        def raw(*words, data=b""):
            return subprocess.check_output(
                [confman_bin(), *words, "--password-file", a.site.password_file],
                cwd=a.home, env=a.env(), input=data, timeout=120)
        leaked = {key: raw("get", key, "--print-value-only")[:-1]
                  for key in ("confman/seal", "confman/mesh/ring/authority")}

        def verify(name, status):
            a.root("snapshot", "save", a.path(name))
            done = a.run("snapshot", "verify", a.path(name), "--seal-key", a.path("seal.key"),
                         status=status)
            return done.stdout + done.stderr
        a.root("seal", "rotate")
        wait_until(lambda: a.json("seal", "status")["root_keys"] == 1, SECONDS, "the rewrap")
        a.root("ca", "rotate")
        a.root("mesh", "rotate")
        verify("current.snap", 0)
        for key, value in leaked.items():
            raw("put", key, "-", data=value)
        report = verify("leaked.snap", 1)
        self.assertIn("confman/cluster/ca", report)
        self.assertIn("confman/mesh/root", report)

    def test_a_join_is_used_up_before_the_member_reports_its_certificate(self):
        a, b = map(self.enterContext(Site()).machine, "ab")
        token = a.init()
        a.start()
        b.join(token)
        self.assertIn("has not started", a.root("join-token", "list").stderr)
        b.start("--managed-tls-dir=")    # it never reports
        wait_until(lambda: "has not started" not in a.root("join-token", "list").stderr,
                   SECONDS, "the pending join is gone")

    def test_a_join_that_is_revoked_between_two_attempts(self):
        a, b, c, new = map(self.enterContext(Site()).machine, "abcd")
        quick = "--election-timeout-ms", "500"
        a.init()
        a.start(*quick)
        for m in b, c:
            m.join(a.token())
            m.start(*quick)
        wait_until(lambda: a.voters() == list("abc"), SECONDS, "three voters")
        token = a.json("join-token", "create")
        new.join(token["token"], "--server", a.endpoint)

        def size():
            return len(a.json("member", "list")["members"])

        def ask_to_be_added(answered):
            process = new.launch("--join", "127.0.0.1:%d" % a.peer_port).process
            try:
                wait_until(answered, SECONDS, "the request to join is answered")
            finally:
                new.process = None
                process.kill()
                process.wait()

        # The follower a forwards its first attempt to a leader that never reads it.
        a, b, c = sorted((a, b, c), key=lambda m: m.metric("etcd_server_is_leader"))
        a.root("join-token", "list")
        for m in b, c:
            m.process.send_signal(signal.SIGSTOP)
        ask_to_be_added(lambda: "has refused us" in new.log())
        a.process.send_signal(signal.SIGSTOP)
        try:
            for m in b, c:
                m.process.kill()
                m.process.wait()
            c.launch(*quick)
            b.start(*quick)
            b.root("join-token", "revoke", token["id"], "--endpoint", b.endpoint,
                   "--cacert", b.path("tls/ca.pem"), "--user", "root")
        finally:
            a.process.send_signal(signal.SIGCONT)
        a.await_ready()
        ask_to_be_added(lambda: "no member of the cluster has" in new.log() or size() > 3)
        self.assertEqual(size(), 3)

    def test_concurrent_joins_cannot_share_a_name(self):
        def pending():
            return int(a.probe("/metrics").split("\netcd_server_proposals_pending ")[1].split()[0])

        a, *others = map(self.enterContext(Site()).machine, "abcde")
        a.init()
        a.start()
        tokens = [a.token() for _ in others]
        with ThreadPoolExecutor(4) as pool, hung_disk(a):
            joins = [pool.submit(machine.join, token, "--name", "same", status=None)
                     for machine, token in zip(others, tokens)]
            wait_until(lambda: pending() >= 4, SECONDS, "the joins are proposed")
        self.assertEqual(sum("has joined as same" in j.result().stderr for j in joins), 3)

    def test_verify_reports_an_expired_ca(self):
        machine = self.enterContext(Site()).machine("first")
        machine.init()
        machine.start().root("snapshot", "save", machine.path("backup"))
        words = ["snapshot", "verify", machine.path("backup"),
                 "--seal-key-file", machine.path("seal.key")]
        confman(*words)
        later = dict(os.environ, FAKETIME="+11y", FAKETIME_DONT_FAKE_MONOTONIC="1",
                     ASAN_OPTIONS="verify_asan_link_order=0",
                     LD_PRELOAD=glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0])
        done = attempt(*words, env=later)
        self.assertEqual((done.returncode, "it has expired" in done.stderr), (1, True), done)

    def test_a_server_without_managed_tls_keeps_its_seal_key(self):
        site = self.enterContext(Site())
        seal = os.path.join(site.folder, "seal")
        with open(seal, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as f:
            f.write(os.urandom(32))
        node = Node(tls=True)
        node.args = ["--seal-key-file", seal, "--advertise-client", node.url,
                     "--listen-peers", "127.0.0.1:%d" % free_port()]
        self.enterContext(node)

        def post(route, **body):
            request = urllib.request.Request(node.url + "/v1/cluster/" + route,
                                             json.dumps(body).encode(),
                                             {"content-type": "application/json"})
            try:
                answer = urllib.request.urlopen(
                    request, timeout=SECONDS, context=ssl.create_default_context(cafile=node.cert))
            except urllib.error.HTTPError as refusal:
                answer = refusal
            with answer:
                return json.load(answer)
        csr = subprocess.run("openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
                             "-subj /CN=new -keyout key".split(), cwd=site.folder, check=True,
                             capture_output=True, text=True).stdout
        post("ca")
        join = {"token": post("tokens")["token"], "csr": csr, "name": "new", "host": "127.0.0.1",
                "peer_port": free_port()}
        for bad in ({"csr": "x"}, {"csr": "x" * 200000}, {"token": "x" * 5000}, {"host": "a,b"},
                    {"host": ":::"}, {"peer_port": 65536}, {"name": "a\n"}):
            self.assertIn(post("join", **{**join, **bad})["status"], (400, 401, 403), bad.keys())
        answer = post("join", **join)
        self.assertNotIn("seal_key", list(answer))
        self.assertIn("--managed-tls-dir", answer["detail"])
        self.assertIn("certificate", post("join", **join, own_seal=True))
