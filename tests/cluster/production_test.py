"""The life of a production cluster, on machines in network namespaces. Every step runs the
commands of the manual as they stand, with only the token and the host names filled in.

CONFMAN_TRANSCRIPT names a file that gets these commands and their output.
"""
import json
import os
import re
import shutil
import signal
import textwrap
import time
import unittest

import pytest

from lib import manual
from lib.hosts import Network
from lib.isolated import isolated
from lib.node import confman_only, wait_until

pytestmark = pytest.mark.cluster

SETUP = ("start/production.md", "Set up a production cluster")
TOKENS = ("start/production.md", "Add a machine with a join token")
REPLACING = ("runbooks/lost-member.md", "Steps")
REUSING = ("runbooks/lost-member.md", "Reuse a machine")
REGIONS = ("start/production.md", "A second region")
CERTIFICATES = ("start/production.md", "Rotate certificates and the CA")
LOST_QUORUM = ("runbooks/lost-quorum.md", "Steps")
NO_QUORUM = ("runbooks/lost-quorum.md", "The quorum is lost")
NO_LOGIN = ("runbooks/README.md", "Without a login")
SEALED = ("runbooks/sealed.md", "A member is sealed")
EXPIRED_CA = ("runbooks/expired-ca.md", "It has expired")
LOST_CLUSTER = ("runbooks/lost-cluster.md", "From a file")
LOST_PASSWORD = ("runbooks/root-password.md", "Steps")
LOST_PASSWORD_BY_HAND = ("runbooks/root-password.md", "In a cluster that was set up by hand")
SEALED_AND_EXPIRED = ("runbooks/sealed.md", "If its certificate has expired")
CORRUPT = ("runbooks/corruption.md", "Replace it")
REGION_AWAY = ("runbooks/lost-region.md", "Make writes work again")
REGION_BACK = ("runbooks/lost-region.md", "When the region is back")
REGION_GONE = ("runbooks/lost-region.md", "If it is gone for good")
BACKUPS = ("operate/backup.md", "Take a backup")

SECONDS = 120
POLL_SECONDS = 0.3  # Each poll starts a process.
CAUSED_BY_THE_TEST_MACHINE = ("load", "space")


@confman_only
@pytest.mark.check
class Production(unittest.TestCase):
    token = password_file = None
    typed = not_run = ()

    @isolated
    def test_by_the_manual(self):
        network = self.enterContext(Network("host1", "host2", "host3", "host4", "us1"))
        self.password_file, self.typed = network.folder / "password", []
        # runbooks_test.py runs the commands that need a bucket.
        self.not_run = {line for line in manual.commands_for_hosts() if "s3://" not in line}
        self.addCleanup(self.write_transcript)
        one, two, three, four, abroad = network.hosts

        self.set_up_cluster(one, two, three)
        seal_key = shutil.copy(one.member / "seal.key", network.folder)
        self.replace_member(two, four, survivors=(one, three))
        self.rotate_ca(one, three, four)
        ca = self.recover_quorum(four, lost=(one, three))
        self.restore_backup(two, seal_key, lost=(four, one, three))
        two.run("curl --silent --show-error --fail --noproxy '*' --cacert %s "
                "https://host3:2379/health" % ca)
        self.recover_password(three)
        self.add_region(three, (two, one, three), abroad, four)
        self.remove_member(two, survivors=(three, one))
        self.lose_region(abroad, lost=(one, three))
        self.unseal_without_verification(abroad)
        self.recover_password_by_hand(two)
        self.assertEqual(self.not_run, set())

    # ---- the steps ----

    def set_up_cluster(self, first, *others):
        printed = self.follow(first, manual.commands(*SETUP, "init"))
        self.password_file.write_text(re.search(r"password.*:\n +(\S+)\n", printed)[1])
        refused = others[0].run("confman join %s --advertise host2 --server 10.0.0.1:2379"
                                % self.token, status=3).stderr
        self.assertIn("IP address mismatch", refused)
        self.assertNotRegex(refused, "--cacert|--endpoint")     # join has no such options
        self.join(*others)
        self.assertEqual([host.name for host, _, _ in self.typed],
                         ["host1", "host1", "host2", "host2", "host3", "host3"])
        self.assert_healthy(others[-1], first, *others)
        self.assertRegex(first.run("confman get k --token ''", status=1).stderr,
                         "log in|authenticat")
        self.assertNotEqual(first.run("curl --fail --noproxy '*' http://host2:2379/health",
                                      status=None).returncode, 0)
        others[-1].run("confman secret put db password=kept")
        others[-1].run("confman member add absent --peer host4:2380")
        absent = self.wait(lambda: re.search(r"(\w+) .* learner +https://host4",
                                             others[-1].run("confman member list").stdout),
                           "a member that has not caught up is listed without a vote")
        others[-1].run("confman member remove " + absent[1])

    def replace_member(self, dead, new, survivors):
        dead.stop(signal.SIGKILL)
        self.await_voters(survivors[-1], *survivors)
        self.follow(survivors[-1], manual.commands(*TOKENS, "create"))
        self.follow(survivors[-1], manual.commands(*REPLACING, "create"))
        self.follow(new, manual.commands(*REPLACING, "--replace"))
        self.assert_healthy(new, new, *survivors)
        self.assert_has_secret(new)
        self.assertRegex(new.run("confman timeline").stdout, "host2 removed(?!.*host4)")

    def rotate_ca(self, host, *others):
        former = shutil.copy(host.member / "tls/ca.pem", host.home / "former.pem")
        *rotate, finish = manual.commands(*CERTIFICATES, "rotate")
        self.log_in(host)
        others[-1].stop()
        self.await_voters(host, host, *others[:-1])
        self.follow(host, rotate)
        self.assertIn("no certificate of the new CA", host.run(finish, status=1).stderr)
        others[-1].systemctl("start confman")
        self.wait(lambda: {"current"} == {
            m.get("signed_by") for m in self.ask(host, "ca status").get("members", [])
        }, "all members have new certificates")
        request = "curl --silent --noproxy '*' --cacert %s https://%s:2379/health/live"
        host.run(request % (former, others[0].name))
        self.follow(host, [finish])
        self.wait(lambda: host.run(request % (former, others[0].name), status=None).returncode
                  == 60, "the former CA is no longer enough")
        self.assert_healthy(others[0], host, *others)

    def recover_quorum(self, survivor, lost):
        """Also replaces the CA as if it had expired. Returns the file with the new one."""
        self.log_in(survivor)
        for host in lost:
            host.stop(signal.SIGKILL)
        self.wait(lambda: "--force-new-cluster" in survivor.run("confman doctor", None).stdout,
                  "doctor says how to recover")
        survivor.run("confman logout --timeout 1s", None)   # There is no leader for a new login.
        self.assertIn("lost-quorum.md", survivor.run("confman doctor", status=1).stdout)
        for page in (NO_LOGIN, SEALED, NO_QUORUM):
            self.assertIn("\nleader: 0\n", self.follow(survivor, manual.commands(*page, "curl")))
        self.assertRegex(self.follow(survivor, manual.commands(*LOST_QUORUM, "curl")),
                         r"_last_term [1-9]\d*\n.*_last_index [1-9]")
        self.follow(survivor, manual.commands(*LOST_QUORUM, "--force-new-cluster"))
        survivor.stop(signal.SIGINT)
        start, log_in, create_token = manual.commands(*LOST_QUORUM, "systemctl start")
        self.follow(survivor, [start, *manual.commands(*EXPIRED_CA, "rotate"), log_in])
        self.wait(lambda: "waits_for" not in self.ask(survivor, "ca status"), "a new certificate")
        self.follow(survivor, [*manual.commands(*CERTIFICATES, "rotate")[1:], create_token])
        self.empty(*lost)
        self.join(*lost)
        self.assert_healthy(lost[0], survivor, *lost)
        self.assert_has_secret(lost[0])
        return survivor.home / "ca.pem"

    def restore_backup(self, new, seal_key, lost):
        self.log_in(lost[0])
        self.follow(lost[0], manual.commands(*BACKUPS, "snapshot save"))
        lost[0].run("confman secret put db password=later")
        shutil.copy(lost[0].home / "backup.snap", new.home)
        shutil.copy(seal_key, new.home)
        self.empty(new, *lost)
        self.follow(new, manual.commands(*LOST_CLUSTER, "verify"))
        self.follow(new, manual.commands(*LOST_CLUSTER, "--restore"), host1=new.name)
        self.join(*lost[1:])
        self.assert_healthy(lost[-1], new, *lost[1:])
        self.assert_has_secret(lost[-1])

    def recover_password(self, host):
        password = self.follow(host, manual.commands(*LOST_PASSWORD, "reset-root"))
        host.run("confman login", status=1, CONFMAN_PASSWORD_FILE=str(self.password_file))
        self.password_file.write_text(password)
        self.log_in(host)
        self.assert_has_secret(host)

    def add_region(self, host, members, first, second):
        self.follow(host, manual.commands(*REGIONS, "--region"))
        self.follow(first, manual.commands(*REGIONS, "join TOKEN"))
        self.follow(first, manual.commands(*REGIONS, "region status"))
        self.join(second)
        self.assert_healthy(second, first, second)
        self.assert_has_secret(second)
        host.run("confman config set app/port 8080")
        self.wait(lambda: "8080" in second.run("confman config get app/port", None).stdout,
                  "a write reaches the new region")
        self.assert_healthy(host, *members)

    def remove_member(self, corrupt, survivors):
        corrupt.stop()
        self.await_voters(survivors[0], *survivors)
        self.follow(survivors[0], manual.commands(*CORRUPT, "remove"))
        self.assertCountEqual([m["name"] for m in self.ask(survivors[0], "member list")["members"]],
                              [host.name for host in survivors])

    def lose_region(self, host, lost):
        for other in lost:
            other.stop(signal.SIGKILL)
        self.follow(host, manual.commands(*REGION_AWAY, "failover"))
        host.run("confman config set app/port 8081")
        self.follow(host, manual.commands(*REGION_GONE, "--force"))
        self.assertIn("eu is removed", self.follow(host, manual.commands(*REGION_BACK, "recover")))
        self.assertEqual([r["name"] for r in self.ask(host, "region status")["regions"]], ["us"])
        self.assert_has_secret(host)

    def unseal_without_verification(self, host):
        shares = self.ask(host, "seal migrate shamir --shares 2 --threshold 2")["keys"]
        host.run("confman seal seal")
        self.assertTrue(self.ask(host, "seal status")["sealed"])
        unseal, = manual.commands(*SEALED_AND_EXPIRED, "unseal")
        for share in shares:    # The pipe stands in for the terminal.
            host.run("echo %s | %s --share-file -" % (share, unseal))
        self.not_run.discard(unseal)
        self.assertFalse(self.ask(host, "seal status")["sealed"])

    def recover_password_by_hand(self, host):
        host.run("rm -r .config/confman")   # A server that is set up by hand has no context.
        options = "--data-dir by-hand --listen 127.0.0.1:2379"
        host.start("confman server " + options)
        host.run("echo lost | confman user add root --new-password-file - && "
                 "confman user grant-role root root && confman auth enable")
        host.stop()
        self.follow(host, manual.commands(*LOST_PASSWORD_BY_HAND, "openssl"))
        server, passwd = manual.commands(*LOST_PASSWORD_BY_HAND, "passwd")
        host.start(server.replace("...", options))
        host.run("echo found | %s --new-password-file -" % passwd)
        self.not_run -= {server, passwd}
        host.stop()
        host.start("confman server " + options)
        host.run("confman user list --user root:lost", status=1)
        host.run("confman user list --user root:found")

    # ---- commands from the manual ----

    def follow(self, host, lines, **names):
        """Runs the lines, remembers the join token that they print, and returns their output."""
        printed = ""
        for line in lines:
            values = dict(names, TOKEN=self.token)
            command = re.sub(r"\w+", lambda word, values=values: values.get(word[0], word[0]), line)
            output = self.execute(host, command)
            self.not_run.discard(line)
            self.typed.append((host, command, output))
            printed += output
        self.token = next(iter(re.findall(r"\bcm[a-z]+_[\w-]{40,}", printed)), self.token)
        return printed

    def execute(self, host, command):
        if command.startswith("systemctl "):
            host.systemctl(command.removeprefix("systemctl "))
        elif command.startswith("confman server "):
            host.start(command)
        elif command.startswith("curl "):
            return host.run(command, no_proxy="*").stdout
        elif command == "confman login" or "--user root" in command:
            # The file stands in for the terminal.
            return host.run(command, CONFMAN_PASSWORD_FILE=str(self.password_file)).stdout
        else:   # assert_healthy examines what doctor finds.
            return host.run(command, status=None if command == "confman doctor" else 0).stdout
        return ""

    def join(self, *hosts):
        for host in hosts:
            self.follow(host, manual.commands(*SETUP, "join"), host2=host.name)

    def empty(self, *hosts):
        for host in hosts:
            self.follow(host, manual.commands(*REUSING, "-delete"))

    def log_in(self, host):
        self.follow(host, manual.commands(*SETUP, "login")[:1])

    def write_transcript(self):
        if os.environ.get("CONFMAN_TRANSCRIPT"):
            with open(os.environ["CONFMAN_TRANSCRIPT"], "w", encoding="utf-8") as f:
                for number, (host, command, output) in enumerate(self.typed, 1):
                    f.write("%2d  %s# %s\n" % (number, host.name, command))
                    f.write(textwrap.indent(output, " " * 8))

    # ---- checks ----

    @staticmethod
    def wait(condition, what):
        return wait_until(lambda: condition() or time.sleep(POLL_SECONDS), SECONDS, what)

    @staticmethod
    def ask(host, words):
        """The answer is empty if the command fails, as it may during an election."""
        return json.loads(host.run("confman %s --json" % words, status=None).stdout or "{}")

    def await_voters(self, host, *voters):
        def are_up():
            members = self.ask(host, "member list").get("members", [])
            return "leader" in [m.get("role") for m in members] and sorted(
                m["name"] for m in members if m.get("state") == "up" and m["role"] != "learner"
            ) == sorted(voter.name for voter in voters)
        self.wait(are_up, "the voters are up")

    def assert_healthy(self, host, *members):
        self.log_in(host)
        self.await_voters(host, *members)
        self.assertEqual(len(self.ask(host, "member list")["members"]), len(members))
        problems = []

        def finds_nothing():
            report = self.ask(host, "doctor")
            problems[:] = report["not_checked"] + [
                f for f in report["findings"] if f["check"] not in CAUSED_BY_THE_TEST_MACHINE
                and "exist only on the members" not in f["title"]]  # see lib/lost_cluster.py
            return not problems
        try:    # The first backup and the members' reports follow the start by a moment.
            self.wait(finds_nothing, "doctor finds nothing")
        finally:
            self.assertEqual(problems, [])
        self.follow(host, manual.commands(*SETUP, "doctor")[1:])

    def assert_has_secret(self, host):
        self.assertEqual(host.run("confman secret get db").stdout, "password=kept\n")
