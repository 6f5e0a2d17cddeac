"""confman init and join: a secure cluster on loopback, its certificates, and bad input."""
import base64
import glob
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import ssl
import subprocess
import unittest
from unittest import mock

import pytest

from lib.machines import PASSWORD, Site
from lib.node import ROOT, confman_only, free_port, wait_until

pytestmark = pytest.mark.cluster

P256 = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"
NEW_CERTIFICATE = "openssl req -x509 %s -nodes -days 30" % P256


def signers(machine):
    return [m.get("signed_by") for m in machine.json("ca", "status")["members"]]


def kill(machine):
    machine.process.kill()
    machine.process.wait()
    machine.process = None


def make_certificate(folder, name, more=""):
    start = NEW_CERTIFICATE.replace(P256, "") if "-newkey" in more else NEW_CERTIFICATE
    subprocess.run((start + " -subj /CN={0} -keyout {0}.key -out {0}.pem ".format(name)
                    + more).split(), cwd=folder, check=True, capture_output=True)
    return os.path.join(folder, name + ".pem"), os.path.join(folder, name + ".key")


def peer_port_accepts(machine, certificate, key):
    context = ssl.create_default_context(cafile=machine.path("tls/ca.pem"))
    context.maximum_version = ssl.TLSVersion.TLSv1_2    # reports a refusal in the handshake
    context.load_cert_chain(certificate, key)
    try:
        with socket.create_connection(("127.0.0.1", machine.peer_port), 30) as s:
            context.wrap_socket(s, server_hostname="127.0.0.1").close()
    except (ssl.SSLError, ConnectionError):
        return False
    return True


@confman_only
@pytest.mark.soak
class ThreeMembers(unittest.TestCase):
    def test_from_nothing_through_a_rotation_and_a_replacement(self):
        site = self.enterContext(Site())
        a, b, c = map(site.machine, "abc")
        token = a.init("--uses", 2, "--ttl", "1h")
        a.start()
        b.join(token, "--json")
        c.run("join", "--token-file", "-", *c.options(), "--bind", "127.0.0.1", text=token + "\n")
        self.assertEqual(a.voters(), ["a"])     # machines that have not started cost nothing
        for machine in (b.launch(), c.launch()):
            machine.await_ready()
        wait_until(lambda: a.voters() == list("abc") and signers(a) == ["current"] * 3, 30, "votes")
        a.root("secret", "put", "s", "k=v")
        self.assertIn("v", c.root("secret", "get", "s").stdout)
        self.assertEqual([f for f in b.json("doctor")["findings"]
                          if f["check"] not in ("load", "space")], [])  # those depend on the host

        # A rotation cuts off neither a member that is down nor a client with the old CA.
        old_ca = shutil.copy(a.path("tls/ca.pem"), site.folder)
        with_old_ca = ("get", "k", "--endpoint", a.endpoint, "--cacert", old_ca, "--user", "root")
        c.stop()
        wait_until(lambda: a.root("put", "k", "v", status=None).returncode == 0, 30, "a leader")
        a.root("ca", "rotate")
        wait_until(lambda: signers(a).count("current") == 2, 30, "new certificates")
        self.assertIn("(c) has no certificate of the new CA",
                      a.root("ca", "finish", status=1).stderr)
        self.assertIn("rotation of the cluster CA", a.root("doctor", status=None).stdout)
        a.root(*with_old_ca)
        c.start()
        wait_until(lambda: signers(a) == ["current"] * 3, 30, "c renews its certificate")
        a.run("ca", "export", "new.pem")
        a.root("ca", "finish")
        wait_until(lambda: a.root(*with_old_ca, status=None).returncode == 3, 30, "old CA ends")
        a.root("get", "k", "--endpoint", a.endpoint, "--cacert", "new.pem", "--user", "root")

        # The new machine has the name and the address of the dead one.
        new = site.machine("c")
        token = a.token()
        self.assertIn("is running", new.join(token, "--replace", "c", status=1).stderr)
        probe, spare = site.machine("d"), a.json("join-token", "create")
        extra = site.machine("e")
        self.assertIn("must be within 7 days", extra.join(a.token()).stdout)
        c.process.send_signal(signal.SIGSTOP)   # It keeps its connections.
        wait_until(lambda: probe.join(spare["token"], "--replace", "c", "--server", a.endpoint,
                                      status=None).returncode == 0, 30, "c counts as down")
        a.root("join-token", "revoke", spare["id"])
        c.process.send_signal(signal.SIGCONT)
        c.stop()
        new.peer_port = c.peer_port
        wait_until(lambda: a.voters() == list("ab"), 30, "c is seen to be down")
        self.assertIn("--replace", new.join(token, status=1).stderr)
        leader, follower = (a, b) if a.metric("etcd_server_is_leader") else (b, a)
        self.assertIn("member c is down", site.machine("f").join(token, status=3).stderr)
        extra.launch("--join", "127.0.0.1:%d" % leader.peer_port)
        wait_until(lambda: "(c) is away" in extra.log(), 30, "e logs why it is not added")
        kill(extra)
        new.join(token, "--replace", "c")
        new.launch("--join", "127.0.0.1:%d" % follower.peer_port)
        wait_until(lambda: "the leader decides" in new.log(), 30, "a follower removes nobody")
        kill(new)
        self.assertIn("c", [m["name"] for m in a.json("member", "list")["members"]])
        new.start()
        wait_until(lambda: a.voters() == list("abc"), 30, "the new c votes")
        self.assertEqual(len(a.json("member", "list")["members"]), 3)
        self.assertIn("v", new.root("secret", "get", "s").stdout)

        password = b.run("reset-root", "--dir", b.dir, "--wait", "60s").stdout
        a.root("get", "k", status=1)
        a.run("get", "k", "--password-file", "-", text=password)
        wait_until(lambda: b'"door":"reset-root"' in b.read("audit.log"), 30, "the audit record")
        a.run("reset-root", "--dir", a.dir, "--wait", "60s", "--root-password-file", "-",
              text=PASSWORD)
        a.root("get", "k")


@confman_only
@pytest.mark.check
class OneMember(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.site = cls.enterClassContext(Site())
        cls.first = cls.site.machine("first")
        cls.first.init()
        cls.first.start()

    def state(self):
        return self.first.json("get", "--prefix", "confman/cluster/token/", "--keys-only")["kvs"]

    def assert_refused(self, token, text, *words, status=1):
        machine, before = self.site.machine("new"), self.state()
        self.assertIn(text, machine.join(token, *words, status=status).stderr)
        self.assertEqual((os.listdir(machine.home), self.state()), ([], before))

    def test_bad_tokens_change_nothing(self):
        token, short = self.first.token(), self.first.json("join-token", "create", "--ttl", "1s")
        for mistyped in (token[:-3], token[:20] + "AB"[token[20] == "A"] + token[21:], "x"):
            self.assert_refused(mistyped, "mistyped", status=2)
        self.site.machine("once").join(token)
        self.assert_refused(token, "already been used")
        wait_until(lambda: (short["id"], "expired") in [
            (t["id"], t["state"]) for t in self.first.json("join-token", "list")["tokens"]],
            30, "the token expires")
        self.assert_refused(short["token"], "has expired")
        self.first.root("join-token", "revoke", short["id"])
        self.assert_refused(short["token"], "revoked")
        wait_until(lambda: b'"result":"join_token"' in self.first.read("audit.log"), 30, "audit")

    def test_bad_addresses_and_settings_change_nothing(self):
        token = self.first.token()
        self.assert_refused(token, "cannot listen", "--port", self.first.port)
        self.assert_refused(token, "1 to 65535", "--port", 0)
        self.assert_refused(token, "without a port", "--advertise", "127.0.0.1:1", status=2)
        self.assert_refused(token, "already has this name", "--name", "first")
        self.assert_refused(token, "no member is named", "--replace", "nobody")
        self.assert_refused(token, "unknown parameter", "--set", "bakup-dir=b", status=2)
        self.assert_refused(token, "cannot connect", "--server", "127.0.0.1:%d" % free_port(),
                            status=3)
        for port in (self.first.peer_port, self.first.metrics_port):
            self.assert_refused(token, "--server needs a client address",
                                "--server", "127.0.0.1:%d" % port, status=3)
        for words in (["init"], ["join", token]):
            self.assertIn("in use", self.first.run(*words, *self.first.options(), status=1).stderr)

    def test_a_join_whose_answer_was_lost_can_be_repeated(self):
        machine, token = self.site.machine("again"), self.first.token()
        # A link keeps the file with the key, which a join that is interrupted leaves behind.
        kept = os.path.join(machine.home, "kept")
        open(kept, "wb").close()
        for _ in range(2):
            os.makedirs(machine.dir)
            os.link(kept, machine.path("unfinished"))
            machine.join(token)
            shutil.rmtree(machine.dir)
        machine.join(token, status=1)
        waiting = [x for x in self.first.json("join-token", "list")["unstarted"]
                   if x["name"] == "again"]
        self.assertEqual(self.first.json("join-token", "revoke", waiting[0]["token_id"])
                         ["withdrawn"], 1)

    def test_a_join_replaces_what_earlier_ones_have_left(self):
        machine, token = self.site.machine("former"), self.first.token("--uses", 2)
        machine.join(token)
        os.rename(machine.path("confman.yaml"), machine.path("confman.yaml.new"))
        os.rename(machine.path("seal.key"), machine.path("seal.key.a1B2c3"))
        open(machine.path("unfinished"), "wb").close()
        self.assertIn("now uses the context latter", machine.join(token, "--name", "latter").stdout)
        self.assertEqual(sorted(os.listdir(machine.dir)), ["confman.yaml", "seal.key", "tls"])

    def test_a_join_that_was_killed_at_its_first_write_can_be_repeated(self):
        machine = self.site.machine("killed")
        os.makedirs(machine.dir)
        for name in ("unfinished", "confman.yaml.new.a1B2c3"):
            open(machine.path(name), "wb").close()
        machine.join(self.first.token())
        self.assertEqual(sorted(os.listdir(machine.dir)), ["confman.yaml", "seal.key", "tls"])

    def test_a_ca_that_tls_cannot_use_is_refused(self):
        folder, before = self.site.folder, self.first.json("ca", "status")["ca"]
        make_certificate(folder, "issuer")
        for reason, more in (("key too small", "-newkey rsa:1024"),
                             ("too weak", "-sha1 -CA issuer.pem -CAkey issuer.key"),
                             ("curve", "-pkeyopt ec_paramgen_curve:secp256k1")):
            certificate, key = make_certificate(folder, "weak", more)
            words = ("--ca-cert", certificate, "--ca-key", key)
            self.assertIn(reason, self.first.root("ca", "rotate", *words, status=1).stderr)
        self.assertEqual(self.first.json("ca", "status")["ca"], before)
        new = self.site.machine("new")
        self.assertIn("TLS does not work", new.run("init", *new.options(*words), status=1).stderr)
        self.assertEqual(os.listdir(new.home), [])

    def test_the_way_from_an_intermediate_ca_to_a_generated_one(self):
        folder, a = self.site.folder, self.site.machine("intermediate")
        root = pathlib.Path(make_certificate(folder, "root")[0]).read_text()

        def intermediate(pathlen, chain):
            certificate, key = make_certificate(
                folder, "sub%d" % pathlen, "-CA root.pem -CAkey root.key -addext "
                "basicConstraints=critical,CA:TRUE,pathlen:%d" % pathlen)
            with open(certificate, "a", encoding="ascii") as f:
                f.write(chain)
            return "--ca-cert", certificate, "--ca-key", key
        self.assertIn("append", a.run("init", *a.options(*intermediate(0, "")), status=1).stderr)
        a.init(*intermediate(0, root))
        self.assertIn("pathlen:1", a.start().root("ca", "rotate", status=1).stderr)
        for words in (intermediate(1, root), ()):
            a.root("ca", "rotate", *words)
            wait_until(lambda: not a.root("ca", "finish", status=None).returncode, 60, "finish")
        wait_until(lambda: root.encode() not in a.read("tls/ca.pem"), 60, "the root is dropped")

    def test_the_way_from_a_self_signed_ca_that_cannot_sign_another(self):
        folder, a = pathlib.Path(self.site.folder), self.site.machine("selfsigned")
        limit = "basicConstraints=critical,CA:TRUE,pathlen:"
        ca, key = make_certificate(folder, "self", "-config /dev/null -addext " + limit + "0")
        a.init("--ca-cert", ca, "--ca-key", key)
        self.assertIn("docs/start/production.md", a.start().root("ca", "rotate", status=1).stderr)
        (folder / "ca.ext").write_text(limit + "1")
        subprocess.run(["openssl", "x509", "-in", ca, "-key", key, "-days", "365", "-extfile",
                        "ca.ext", "-out", "reissued.pem"], cwd=folder, check=True)
        for words in (("--ca-cert", str(folder / "reissued.pem"), "--ca-key", key), ()):
            a.root("ca", "rotate", *words)
            wait_until(lambda: not a.root("ca", "finish", status=None).returncode, 60, "finish")

    def test_name_constraints_are_checked_and_can_be_corrected(self):
        folder, a, b = self.site.folder, self.site.machine("limited"), self.site.machine("second")

        def permitting(*names, more=""):
            limits = ",".join("permitted;DNS:" + name for name in names)
            certificate, key = make_certificate(
                folder, "corp", more + " -addext nameConstraints=critical," + limits)
            return "--ca-cert", certificate, "--ca-key", key

        def init_error(*words):
            words = a.options("--advertise", "a.test", "--bind", "127.0.0.1", *words)
            return a.run("init", *words, status=1).stderr
        self.assertIn("for localhost: permitted", init_error(*permitting("a.test")))
        self.assertIn("for a.test: permitted", init_error(*permitting("localhost")))
        certificate, key = make_certificate(folder, "below", "-CA corp.pem -CAkey corp.key")
        with open(certificate, "a", encoding="ascii") as f:
            f.write(pathlib.Path(folder, "corp.pem").read_text())
        self.assertIn("for a.test", init_error("--ca-cert", certificate, "--ca-key", key))

        # The quorum needs both members, so a stall of either must not start an election.
        patient = ("--set", "election-timeout-ms=30000")
        a.timeout = b.timeout = "60s"
        token = a.init("--uses", 1, "--set", "managed-tls-hosts=a.test", *patient,
                       *permitting("localhost", "a.test", "b.test"))
        a.start()
        refused = b.join(token, "--advertise", "c.test", "--bind", "127.0.0.1", status=1)
        self.assertIn("for c.test", refused.stderr)
        b.join(token, "--set", "managed-tls-hosts=b.test", *patient)
        b.start()
        wait_until(lambda: signers(a) == ["current"] * 2, 30, "both have reported")
        self.assertIn("for a.test",
                      a.root("ca", "rotate", *permitting("localhost"), status=1).stderr)

        a.root("ca", "rotate", *permitting("localhost", "a.test"))  # a does not know of b.test
        wait_until(lambda: set(signers(a)) == {"current", "previous"}, 30, "only a renews")
        certificate, key = make_certificate(folder, "other")
        other = a.root("ca", "rotate", "--ca-cert", certificate, "--ca-key", key, status=1)
        self.assertRegex(other.stderr, "same subject and key")
        a.root("ca", "rotate", *permitting("localhost", "test", more="-key corp.key"))
        wait_until(lambda: signers(a) == ["current"] * 2, 30, "b renews too")
        without_b = permitting("localhost", "a.test", more="-key corp.key")
        self.assertIn("narrower", a.root("ca", "rotate", *without_b, status=1).stderr)
        b.stop()
        b.start()   # needs new peer handshakes
        wait_until(lambda: not a.root("ca", "finish", status=None).returncode, 60, "finish")
        b.root("put", "k", "v")

    def test_a_reissued_ca_cannot_narrow_its_name_constraints(self):
        a = self.site.machine("reissued")
        a.timeout = "60s"

        def ca(limits, key="-key wide.key"):
            files = make_certificate(self.site.folder, "wide",
                                     key + " -addext nameConstraints=" + limits)
            return "--ca-cert", files[0], "--ca-key", files[1]
        limits = ("permitted;DNS:localhost,permitted;DNS:corp.test,"
                  "excluded;IP:10.1.0.0/255.255.0.0")
        a.init(*ca(limits, key=""))
        a.start()
        for change in (("corp", "a.corp"), ("corp", "orp"), ("corp", ".corp"), ("10.1", "10.2"),
                       ("255.255", "255.0"), ("excluded", "permitted;email:test,excluded")):
            refused = a.root("ca", "rotate", *ca(limits.replace(*change)), status=1)
            self.assertIn("narrower", refused.stderr, change)
        a.root("ca", "rotate", *ca(limits.replace("corp.test", ".TEST").replace("5.0", "5.255")))
        a.root("ca", "rotate", *ca("excluded;IP:10.1.0.0/255.255.255.0"))

    def test_an_unfinished_move_keeps_the_registered_host_and_is_reported(self):
        a = self.site.machine("moved")
        a.timeout = "60s"
        a.init()
        old, new = ("%s.test:%d" % (host, a.peer_port) for host in ("old", "new"))

        def hosts():
            return subprocess.check_output(["openssl", "x509", "-in", a.path("tls/member.pem"),
                                            "-noout", "-ext", "subjectAltName"], text=True)
        a.start("--advertise-peer", old)
        a.root("member", "update", "moved", "--peer", old)
        wait_until(lambda: "old.test" in hosts(), 60, "the first renewal")
        a.stop()
        a.start("--advertise-peer", new)
        wait_until(lambda: "new.test" in hosts(), 60, "the second renewal")
        self.assertIn("old.test", hosts())
        self.assertIn("is registered at " + old, a.root("doctor", status=1).stdout)
        a.root("member", "update", "moved", "--peer", "https://" + new)
        self.assertRegex(a.root("doctor", status=None).stdout, "passed +quorum, members")
        a.stop()

    def test_keys_stay_private(self):
        first, token = self.first, self.first.token()
        files = [path for path in glob.glob(first.dir + "/**", recursive=True)
                 if os.path.isfile(path)]
        self.assertEqual({os.stat(path).st_mode & 0o077 for path in files}, {0})
        first.root("snapshot", "save", "backup")
        seal_key = first.read("seal.key")
        secret = base64.urlsafe_b64decode(token[len("cmjoin_"):][:40])[2:26]
        for content in (first.read("../backup"), first.read("audit.log")):
            for hidden in (seal_key, seal_key.hex().encode(), secret, token.encode(),
                           b"PRIVATE KEY", PASSWORD.encode()):
                self.assertNotIn(hidden, content)
        first.root("user", "add", "ann:p")
        first.root("role", "add", "r")
        first.root("role", "grant-permission", "r", "readwrite", "confman/cluster/", "--prefix")
        first.root("user", "grant-role", "ann", "r")
        for line in ("get confman/cluster/ca", "put confman/cluster/token/x y", "ca rotate"):
            self.assertIn("permission", first.run(*line.split(), "--user=ann:p", status=1).stderr)

    def test_a_restored_backup_issues_certificates(self):
        first, restored = self.first, self.site.machine("restored")
        first.root("snapshot", "save", "whole")
        words = ("init", *restored.options(), "--restore", first.path("../whole"), "--seal-key")
        self.assertIn("this seal", restored.run(*words, "-", text="00" * 32, status=1).stderr)
        self.assertEqual(os.listdir(restored.home), [])
        restored.run(*words, first.path("seal.key"))
        self.assertEqual(restored.read("tls/ca.pem"), first.read("tls/ca.pem"))
        self.site.machine("second").join(restored.start().token())

    def test_a_backup_in_etcds_format_is_restored(self):
        first, restored = self.first, self.site.machine("from-etcd")
        first.root("snapshot", "save", "whole", "--etcd")
        done = restored.run("init", *restored.options(), "--restore", first.path("../whole"),
                            "--seal-key", first.path("seal.key"))
        self.assertNotIn("warning", done.stderr)


@confman_only
@pytest.mark.soak
class Outages(unittest.TestCase):
    def test_a_rotation_waits_until_every_member_uses_its_certificate(self):
        site = self.enterContext(Site())
        a, b = map(site.machine, "ab")
        a.init()
        b.join(a.start().token())
        unused = a.json("join-token", "create")
        trust = shutil.copy(b.path("tls/ca.pem"), b.home)
        own = shutil.copy(b.path("tls/member.pem"), b.home)
        b.start("--cert-file", own, "--key-file", own)
        wait_until(lambda: signers(a) == ["current"] * 2, 30, "both report")

        def await_finding(title):
            wait_until(lambda: title in a.root("doctor", status=None).stdout
                       and set(signers(a)) == {"current", None}, 30, title)
            self.assertEqual(b.metric("confman_certificate_renewal_failing"), 1)
            self.assertIn("(b) has no certificate", a.root("ca", "finish", status=1).stderr)

        def repair():
            shutil.copy(b.path("tls/member.pem"), own)
            wait_until(lambda: signers(a) == ["current"] * 2, 30, "b uses the new certificate")

        a.root("ca", "rotate")
        await_finding("b cannot renew its certificate")
        repair()
        shutil.copy(trust, own)         # It has no key.
        await_finding("b cannot load its changed TLS files")
        self.assertEqual(b.metric("confman_tls_reload_failing"), 1)
        repair()
        self.assertEqual(b.metric("confman_tls_reload_failing"), 0)
        a.root("ca", "finish")
        self.assertIn((unused["id"], "revoked"),
                      [(t["id"], t["state"]) for t in a.json("join-token", "list")["tokens"]])

    def test_a_backup_with_a_weak_ca_is_refused(self):
        site = self.enterContext(Site())
        a, new = site.machine("a"), site.machine("new")
        lenient, backup = os.path.join(site.folder, "weak.cnf"), os.path.join(site.folder, "backup")
        page = pathlib.Path(ROOT, "docs/runbooks/expired-ca.md").read_text(encoding="utf-8")
        pathlib.Path(lenient).write_text(page.split("```")[-2].removeprefix("ini"), "utf-8")
        ca, key = make_certificate(site.folder, "weak", "-newkey rsa:1024")
        with mock.patch.dict(os.environ, OPENSSL_CONF=lenient):
            a.init("--ca-cert", ca, "--ca-key", key)
            a.start().root("snapshot", "save", backup)
            a.root("ca", "rotate")
            wait_until(lambda: signers(a) == ["current"], 30, "a new certificate")
            a.stop()
        a.start().root("ca", "finish")
        seal = a.path("seal.key")
        for words in (("snapshot", "verify", backup, "--seal-key-file", seal),
                      ("init", *new.options("--restore", backup, "--seal-key", seal))):
            self.assertIn("ca key too small", new.run(*words, status=1).stderr)
        self.assertEqual(os.listdir(new.home), [])

    def test_a_full_store_rotates_its_ca_and_admits_a_member(self):
        a = self.enterContext(Site()).machine("a")
        a.init("--set", "quota-backend-bytes=200000")
        a.start()
        wait_until(lambda: "space exceeded" in a.root("put", "k", "v" * 100000, status=None).stderr,
                   30, "the store is full")
        a.root("ca", "rotate")
        wait_until(lambda: signers(a) == ["current"], 30, "the new certificate is recorded")
        a.root("ca", "finish")
        b = a.site.machine("b")
        b.join(a.token())
        b.start()
        wait_until(lambda: a.voters() == ["a", "b"], 60, "b votes")

    def test_an_expired_certificate_and_a_lost_quorum(self):
        site = self.enterContext(Site())
        a, b, c = map(site.machine, "abc")
        token = a.init("--set", "managed-tls-ttl=12s")
        a.start()
        self.assertIn("must be before its certificate expires at 2",
                      b.join(token, "--set", "managed-tls-ttl=12s").stdout)
        b.start()
        wait_until(lambda: a.voters() == list("ab") and signers(a) == ["current"] * 2, 30, "votes")
        a.root("ca", "rotate")
        wait_until(lambda: signers(a) == ["current"] * 2, 30, "new certificates")
        index = int(a.json("status")["raft_index"])
        wait_until(lambda: not a.root("ca", "finish", status=None).returncode, 60, "finish")
        wait_until(lambda: any(int(i) > index
                               for i in re.findall(r'"checkpoint" index=(\d+)', b.log())),
                   30, "a checkpoint with the new CA")
        b.process.kill()
        b.process.wait()
        b.process = None
        member = b.path("tls/member.pem")
        wait_until(lambda: subprocess.run(["openssl", "x509", "-checkend", "0", "-in", member],
                                          capture_output=True, check=False).returncode,
                   60, "the certificate expires")
        b.start("--managed-tls-ttl=1h").root("put", "k", "v")
        a.stop()
        b.stop()
        b.start("--force-new-cluster").stop()
        self.assertIn("now uses cluster", b.start().root("login").stderr)
        self.assertNotIn(a.endpoint, b.run("context", "show").stdout)
        c.join(b.token())
        self.assertIn("v", c.start().root("get", "k").stdout)


@confman_only
@pytest.mark.soak
class OwnKeys(unittest.TestCase):
    def test_own_ca_and_seal(self):
        site = self.enterContext(Site())
        a, b, other = map(site.machine, ("a", "b", "other"))
        ca, ca_key = make_certificate(site.folder, "ca")
        user = make_certificate(site.folder, "root",
                                "-CA ca.pem -CAkey ca.key -extensions usr_cert")
        seal = os.path.join(site.folder, "seal")
        with open(seal, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as f:
            f.write(os.urandom(32))
        done = a.run("init", *a.options(), "--ca-cert", ca, "--ca-key", user[1], status=1)
        self.assertIn("do not match", done.stderr)
        self.assertEqual(os.listdir(a.home), [])
        token = a.init("--ca-cert", ca, "--ca-key", ca_key, "--set", "seal-key-file=" + seal,
                       "--set", "managed-tls-ttl=9s")
        a.start()
        for name in ("seal-key-file", "oidc-ca-file"):
            self.assertIn("/absent", b.join(token, "--set", name + "=/absent", status=2).stderr)
        site.machine("later").join(
            a.token(), "--set", "seal-key-file=/run/credentials/confman.service/seal.key",
            "--set", "reference-vault-address=https://127.0.0.1:1",
            "--set", "reference-vault-token-file=/absent")
        b.join(token, "--set", "seal-key-file=" + seal)
        self.assertEqual(glob.glob(site.folder + "/*/member/seal.key"), [])
        wait_until(lambda: a.metric("confman_certificate_renewals_total"), 30, "a renewal")

        # A token is not sent to a cluster with another CA.
        password = json.loads(other.run("init", *other.options(), "--json").stdout)["root_password"]
        other.start().run("user", "list", "--password-file", "-", text=password)
        done = site.machine("new").join(token, "--server", other.endpoint, status=3)
        self.assertIn("does not have the CA", done.stderr)
        self.assertEqual(other.metric("confman_joins_refused_total"), 0)

        # Although one CA has signed both, a user is no member and a member is no user.
        member = a.path("tls/member.pem")
        a.stop()
        a.start("--managed-tls-ttl=1h", "--trusted-ca-file", ca, "--client-cert-auth")
        wait_until(lambda: a.metric("confman_tls_reloads_total"), 30, "a lasting certificate")
        self.assertTrue(peer_port_accepts(a, member, member))
        self.assertFalse(peer_port_accepts(a, *user))

        def with_certificate(certificate, key, *words, status=0):
            return b.run(*words, "--endpoint", a.endpoint, "--cacert", ca, "--cert", certificate,
                         "--key", key, "--token", "", status=status)
        with_certificate(*user, "user", "add", "confman-member", "--no-password")
        with_certificate(*user, "user", "grant-role", "confman-member", "root")
        with_certificate(member, member, "user", "list", status=1)
        second, second_key = make_certificate(site.folder, "second")
        with_certificate(*user, "ca", "rotate", "--ca-cert", second, "--ca-key", second_key)
        wait_until(lambda: a.read("tls/ca.pem").count(b"BEGIN") == 2, 30, "both CAs are trusted")
