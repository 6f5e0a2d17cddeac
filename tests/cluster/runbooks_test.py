"""The runbooks for moving a member, a lost cluster, and an expired CA with regions.
Needs libfaketime."""
import glob
import os
import pathlib
import re
import subprocess
import time
import unittest

import pytest

from lib.lost_cluster import lose_and_restore_cluster
from lib.machines import Site
from lib.node import ROOT, confman_only, wait_until
from lib.s3 import S3

pytestmark = pytest.mark.cluster

SECONDS = 120
NEW_HOST = "127.0.12.9"


def command(page, start, **values):
    """The words of the page's first command that starts this way, with placeholders filled in."""
    text = pathlib.Path(ROOT, "docs/runbooks", page).read_text(encoding="utf-8")
    words = re.search(r"confman (%s[^`\n]*)" % start, text)[1].split()
    return [values.get(word.split(":")[0], word) for word in words]


def retry(machine, *words):
    """Repeats a command until it succeeds, and returns its output."""
    deadline = time.monotonic() + SECONDS
    while (done := machine.root(*words, status=None)).returncode:
        assert time.monotonic() < deadline, done
        time.sleep(0.2)
    return done.stdout


@pytest.mark.check
@confman_only
class Runbooks(unittest.TestCase):
    def machines(self, *names):
        self.site = self.enterContext(Site())
        self.site.variables = dict(CONFMAN_TIMEOUT="60s")
        return map(self.site.machine, names)

    def move(self, m, through):
        page, peer = "move-member.md", "%s:%d" % (NEW_HOST, m.peer_port)
        retry(through, *command(page, "member update", host3=m.name, host9=peer))
        m.stop()
        settings = pathlib.Path(m.path("confman.yaml"))
        settings.write_text(re.sub(r"127.0.0.1(?=:(%d|%d)\b)" % (m.port, m.peer_port), NEW_HOST,
                                   settings.read_text(encoding="utf-8")), encoding="utf-8")
        m.start()
        self.assertGreater(m.metric("confman_tls_reloads_total"), 0)
        m.run(*command(page, "context add", host3=m.name, host9="%s:%d" % (NEW_HOST, m.port),
                       **{"/var/lib/confman/tls/ca.pem": m.path("tls/ca.pem")}))

    def test_move_a_member(self):
        a, b, c = self.machines("a", "b", "c")
        a.init()
        a.start().root("secret", "put", "db", "k=v")
        self.move(a, through=a)
        for m in b, c:
            m.join(a.token())
            m.start()
        for peer in "0.0.0.0:%d" % c.peer_port, "[::]:%d" % c.peer_port, "127.0.0.1:%d" % b.port:
            wait_until(lambda peer=peer: "invalid" in a.root(
                "member", "update", "c", "--peer", peer, "--dry-run", status=None).stderr,
                SECONDS, "the address is refused")
        self.move(c, through=a)
        b.stop()    # The quorum now needs both moved members.
        self.assertEqual(retry(c, "secret", "get", "db"), "k=v\n")

    def test_an_expired_ca_with_regions(self):
        eu, eu2, us, new = self.machines("eu1", "eu2", "us1", "us2")
        today, page = self.site.variables, "expired-ca.md"
        self.site.variables = dict(
            today, FAKETIME="-2d", FAKETIME_DONT_FAKE_MONOTONIC="1",
            LD_PRELOAD=glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0],
            ASAN_OPTIONS="verify_asan_link_order=0:" + os.getenv("ASAN_OPTIONS", ""))
        subprocess.run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
                       "-days 1 -subj /CN=own -keyout ca.key -out ca.pem "
                       "-addext keyUsage=critical,keyCertSign".split(),
                       cwd=eu.home, env=eu.env(), capture_output=True, check=True)
        token = eu.init("--ca-cert", "ca.pem", "--ca-key", "ca.key")
        eu.start().root("secret", "put", "db", "k=v")
        eu.root("seal", "rotate")
        eu2.join(token)
        eu2.start()
        us.join(eu.token("--region", "us", "--this-region", "eu"))
        retry(us.start(), "put", "local", "kept")
        for m in us, eu2, eu:
            m.stop()
        self.site.variables = today

        def rotate(m):
            return command(page, "ca rotate", **{"127.0.0.1": m.endpoint})
        self.assertIn("expired", us.start().root("get", "local", status=3).stderr)
        self.assertIn("kept", retry(us, "get", "local", *rotate(us)[2:]))
        us.stop()
        eu.start("--force-new-cluster").stop()
        eu.start()
        for step in "region remove", "region rejoin":
            retry(eu, *command(page, step, NAME="us"), *rotate(eu)[2:])
        retry(eu, *rotate(eu))
        retry(eu, "ca", "finish")
        new.join(retry(eu, "join-token", "create", "--region", "us").strip())
        self.assertEqual(retry(new.start(), "secret", "get", "db"), "k=v\n")

    def test_all_machines_are_lost(self):
        s3 = self.enterContext(S3())
        lose_and_restore_cluster(self, s3.environment())
