"""Backups that leave the machine: --backup-url, --backup-command, and reading such backups."""
import glob
import json
import os
import pathlib
import re
import tempfile
import time
import unittest
from unittest import mock

import pytest

from lib.backups import SECONDS, ask, attempt, confman, raw_get, raw_put
from lib.cloud_kms import ARN, SECRET, Aws
from lib.cluster import Cluster
from lib.flaky_proxy import FlakyProxy
from lib.node import Node, confman_only, free_port, wait_until
from lib.s3 import S3, error
from lib.seal import make_key, seal_args, write_private
from lib.transit import Transit
from lib.upgrade import started_old

DAMAGED, KEY_MISSING, KEY_WRONG = 1, 4, 5
PREFIX = "shop & co/prod+ü/"
URL = "s3://backups/" + PREFIX
UPLOADS, OVERDUE = "confman_backup_uploads_total", "confman_backup_overdue"
OFTEN = ["--backup-interval-s", "1"]


def await_metric(node, name, more=1):
    count = node.rest.metric(name) + more
    wait_until(lambda: node.rest.metric(name) >= count, SECONDS, name)


def await_fresh_upload(node):
    """The first upload may have begun before the caller's last write."""
    await_metric(node, UPLOADS, 2)


def await_recovery(node):
    wait_until(lambda: node.rest.metric(UPLOADS), SECONDS, "an upload")
    wait_until(lambda: not node.rest.metric(OVERDUE), SECONDS, "nothing is overdue")


def await_failure(node, cause):
    """A slow attempt is overdue too, so this first waits for the cause."""
    wait_until(lambda: cause in node.log_tail(), SECONDS, cause)
    assert node.rest.metric(OVERDUE) == 1


def flip(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1:]


def dated(name: str, seconds: int) -> str:
    """The name of the same cluster's backup so many seconds from now."""
    return "%s-%s.snap" % (name.rsplit("-", 1)[0],
                           time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(time.time() + seconds)))


def findings(node):
    done = attempt("doctor", "--json", "--endpoint", node.endpoint)
    return {f["title"]: f["severity"] for f in json.loads(done.stdout or "{}").get("findings", [])}


class UploadCase(unittest.TestCase):
    def setUp(self):
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.s3 = self.enterContext(S3())
        self.enterContext(mock.patch.dict(os.environ, self.s3.environment(), clear=True))
        self.key = make_key(self.top)
        self.args = ["--seal-key-file", self.key, "--backup-url", URL]

    def fails(self, status, text, *words):
        done = attempt(*words)
        self.assertEqual(done.returncode, status, done)
        self.assertIn(text, done.stderr)
        self.assertNotIn("/proc/", done.stderr)

    def restored(self, backup, *options):
        node = Node(args=["--seal-key-file", self.key])
        confman("snapshot", "restore", backup, "--data-dir", node.data, *options)
        return self.enterContext(node)


@confman_only
class UploadTest(UploadCase):
    def test_upload_prune_and_restore(self):
        with Node(args=self.args + OFTEN + ["--backup-keep", "2"]) as node:
            first = wait_until(lambda: list(self.s3.objects), SECONDS, "an upload")[0]
            front = first.rsplit("-", 1)[0]
            others = [PREFIX + "confman-0000000000000001-20200101T000000Z.snap",
                      front + "-20200101T000000Z.snap.keep", front + "-29990101T000000Z.snap",
                      front.replace("/confman", "/older/confman") + "-20200101T000000Z.snap"]
            old = [front + "-2020010%dT000000Z.snap" % day for day in range(1, 6)]
            self.s3.objects.update(dict.fromkeys(others + old, b"other"))
            raw_put(node, "plain", b"readable-value")
            ask(node, "secret", "put", "db", "password=hunter2")
            await_fresh_upload(node)
            self.s3.refuses = lambda method, query: method == "PUT" and error(403, "AccessDenied")
            await_failure(node, "S3 returned HTTP status 403: AccessDenied")
            self.assertEqual(findings(node)["The backup is overdue"], "warning")
            self.assertNotIn(SECRET, node.log_tail())
        ours = sorted(set(self.s3.objects) - set(others))
        self.assertEqual((len(ours), len(self.s3.objects)), (2, 6), self.s3.objects.keys())
        self.assertFalse(set(ours) & set(old))
        self.assertNotIn(b"readable-value", self.s3.objects[ours[-1]])

        listed = json.loads(confman("snapshot", "list", URL, "--json"))["backups"]
        self.assertEqual([(b["url"], b["size_bytes"]) for b in listed],
                         [("s3://backups/" + key, len(self.s3.objects[key]))
                          for key in (others[0], *ours, others[2])])
        done = attempt("snapshot", "verify", URL.rstrip("/"), "--seal-key", self.key)
        self.assertIn(ours[-1] + " restores, and all", done.stdout)
        self.assertIn("backups of several clusters", done.stderr)
        self.assertIn("revision", confman("snapshot", "status", "--seal-key-file", self.key,
                                          listed[1]["url"]))
        self.fails(DAMAGED, "several clusters", "snapshot", "restore", URL, "--seal-key", self.key,
                   "--data-dir", str(self.top / "data"))
        node = self.restored(listed[2]["url"], "--seal-key", self.key)
        self.assertFalse([title for title in findings(node) if "only on the members" in title])
        self.assertEqual(raw_get(node, "plain"), b"readable-value")
        self.assertIn("hunter2", ask(node, "secret", "get", "db"))

        self.fails(KEY_MISSING, "is encrypted, and its seal needs a key", "snapshot", "status", URL)
        self.fails(KEY_WRONG, "does not open", "snapshot", "verify", URL, "--seal-key",
                   make_key(self.top, "other.key"))
        self.fails(1, "not the cluster's current seal key", "seal", "confirm-copy",
                   str(self.top / "other.key"), "--endpoint", node.endpoint)
        self.fails(DAMAGED, "no scheduled backup", "snapshot", "status", URL + "none")
        self.fails(DAMAGED, "NoSuchKey", "snapshot", "status", URL + "none.snap")
        self.fails(DAMAGED, "is not a backup", "snapshot", "status", listed[0]["url"],
                   "--backup-unencrypted")
        self.fails(DAMAGED, "NoSuchBucket", "snapshot", "list", "s3://none")
        self.assertIn(ours[-1], confman("snapshot", "list", URL + "?region=us-east-2"))

    def test_settings_that_cannot_work_are_refused(self):
        server = ["server", "--data-dir", str(self.top / "data"), "--listen",
                  "127.0.0.1:%d" % free_port()]
        for text, args in (("s3://BUCKET/PREFIX", ["--backup-url", "backups/prod"]),
                           ("s3://BUCKET/PREFIX", ["--backup-url", "s3://id:secret@backups"]),
                           ("only parameters", ["--backup-url", URL + "?access_key=1"]),
                           ("the endpoint must", ["--backup-url", URL + "?endpoint=127.0.0.1:9"]),
                           ("without arguments", self.args[:2] + ["--backup-command", "cp -a"])):
            with self.subTest(args):
                self.fails(1, text, *server, *args)
        self.assertEqual(self.s3.objects, {})

    def test_a_program_gets_the_file_until_it_succeeds(self):
        program, target = self.top / "copy", self.top / "target"
        program.write_text('#!/bin/sh\nseq 100000\nexec cp "$1" %s/\n' % target)
        program.chmod(0o700)
        with Node(args=self.args[:2] + OFTEN + ["--backup-command", str(program)]) as node:
            await_failure(node, "exit status 1: cp: ")
            raw_put(node, "large", os.urandom(600000))
            await_metric(node, "confman_backups_failed_total")
            target.mkdir()
            await_recovery(node)
            node.stop()
            self.assertEqual(glob.glob(node.data + "/outgoing*"), [])
        backup = min(target.iterdir())
        verify = ["snapshot", "verify", str(backup), "--seal-key", self.key]
        confman(*verify)
        whole, box = backup.read_bytes(), (256 << 10) + 28
        head = 28 + int.from_bytes(whole[8:12], "little")
        header, one, two, rest = (whole[:head], whole[head:head + box],
                                  whole[head + box:head + 2 * box], whole[head + 2 * box:])
        self.assertTrue(rest)
        for damaged in (header + one + two, header + two + one + rest, header, whole[:6],
                        whole + b"\n", flip(whole, 12), flip(whole, 20), flip(whole, 46),
                        whole[:4] + b"\1" + whole[5:12] + whole[28:]):    # without its name
            backup.write_bytes(damaged)
            self.fails(DAMAGED, "is damaged or truncated", *verify)


@confman_only
@pytest.mark.check
class SlowUploadTest(UploadCase):
    def test_any_member_uploads_on_request(self):
        with Cluster(3, args=self.args) as cluster:
            leader, follower = cluster.leader(), cluster.followers()[0]
            wait_until(lambda: self.s3.objects, SECONDS, "the scheduled upload")
            ask(leader, "secret", "put", "db", "password=hunter2")
            name = json.loads(ask(follower, "snapshot", "upload", "--json"))["bucket_file"]
            self.assertIn("secret_versions   1",
                          confman("snapshot", "verify", URL + name, "--seal-key", self.key))
            self.fails(KEY_MISSING, "is encrypted", "snapshot", "status", URL + name)
            self.s3.refuses = lambda method, query: error(404, "NoSuchBucket")
            self.fails(1, "NoSuchBucket", "snapshot", "upload", "--endpoint", leader.endpoint)
            for member in leader, follower:
                self.assertRegex(attempt("doctor", "--json", "--endpoint", member.endpoint).stdout,
                                 "backup-url: .*NoSuchBucket.*last good backup there is .* old")
            self.s3.refuses = lambda method, query: None
            self.assertIn("uploaded confman-", ask(leader, "snapshot", "upload"))
            self.assertNotIn("The backup is overdue", findings(follower))
        self.fails(2, "confman snapshot upload", "snapshot", "save", URL + "manual.snap")
        with Node() as node:
            self.fails(1, "neither backup-url", "snapshot", "upload", "--endpoint", node.endpoint)

    def test_unencrypted_by_choice(self):
        with Node(args=["--backup-url", URL, "--backup-unencrypted"]) as node:
            wait_until(lambda: node.rest.metric(UPLOADS), SECONDS, "an upload")
        restore = ("restore", "--data-dir", str(self.top / "data"))
        for verb, *more in ("status",), ("verify",), restore:
            self.fails(DAMAGED, "is not encrypted", "snapshot", verb, URL, *more)
            confman("snapshot", verb, "--backup-unencrypted", URL, *more)

    def test_uploads_on_request_push_no_backup_out(self) -> None:
        with Node(args=self.args + ["--backup-keep", "2", "--backup-interval-s", "1h"]) as node:
            first = wait_until(lambda: list(self.s3.objects), SECONDS, "an upload")[0]
            young, old = dated(first, -6000), dated(first, -7300)
            self.s3.objects.update({young: b"scheduled", old: b"scheduled"})
            while len(set(self.s3.objects) - {young, old}) < 3:
                ask(node, "snapshot", "upload")
        self.assertEqual(set(self.s3.objects) & {first, young, old}, {first, young})

    @pytest.mark.check
    def test_a_renamed_backup_is_refused(self) -> None:
        verify = ("snapshot", "verify", "--seal-key", self.key)
        with started_old(Node(args=self.args)) as node:
            undated = wait_until(lambda: list(self.s3.objects), SECONDS, "an upload")[0]
            self.fails(0, "time cannot be verified", *verify, URL)
            node.stop()
            node.args = self.args + OFTEN
            node.start()
            await_fresh_upload(node)
        genuine, newest = dict(self.s3.objects), dated(undated, 60)
        self.assertEqual(attempt(*verify, URL).stderr.count("warning"), 0)
        self.restored("s3://backups/" + undated, "--seal-key", self.key)
        other = re.sub("-[0-9a-f]{16}-", "-0000000000000001-", undated)
        for source, name, cause in ((max(genuine), newest, "was uploaded as"),
                                    (undated, newest, "is older than its name says"),
                                    (undated, other, "is from another cluster")):
            self.s3.objects[name] = genuine[source]
            self.fails(DAMAGED, cause, *verify, URL if name == newest else "s3://backups/" + name)
        self.s3.objects[PREFIX + "archived.snap"] = genuine[max(genuine)]
        confman(*verify, URL + "archived.snap")

    def test_a_cluster_that_starts_empty_again_leaves_the_old_backups(self):
        with Cluster(1, args=self.args + OFTEN + ["--backup-keep", "1"]) as cluster:
            member = cluster.leader()
            await_fresh_upload(member)
            member.stop()
            old = set(self.s3.objects)
            member.wipe()
            member.start().wait_ready()
            await_fresh_upload(member)
        self.assertLess(old, set(self.s3.objects))
        self.fails(DAMAGED, "several clusters", "snapshot", "restore", URL, "--seal-key", self.key,
                   "--data-dir", str(self.top / "data"))

    def test_a_new_seal_key_opens_the_newest_backup(self):
        transit = Transit()
        self.addCleanup(transit.close)
        write_private(str(self.top / "token"), "any")
        seal = seal_args(transit.url, "--seal-transit-token-file", str(self.top / "token"))
        with Node(args=self.args + seal) as node:
            wait_until(lambda: node.rest.metric(UPLOADS), SECONDS, "an upload")
            ask(node, "secret", "put", "db", "password=hunter2")
            ask(node, "seal", "migrate", "transit", "--yes")
            wait_until(lambda: node.rest.metric(UPLOADS) > 1, SECONDS, "another upload")
        self.assertIn("secret_versions   1", confman("snapshot", "verify", URL, *seal))

    def test_a_large_backup_goes_in_parts(self):
        with Node(args=self.args[:2]) as node:
            for key in range(9):
                raw_put(node, str(key), value := os.urandom(1 << 20))
            node.stop()
            node.args = self.args + OFTEN
            self.s3.refuses = lambda method, query: (
                method == "POST" and "uploadId" in query and error(200, "InternalError"))
            node.start()
            await_failure(node, "did not complete the upload: InternalError")
            wait_until(lambda: not self.s3.uploads, SECONDS, "the parts are removed")
            self.assertEqual(self.s3.objects, {})
            self.s3.refuses = lambda method, query: None
            await_recovery(node)
        self.assertEqual(raw_get(self.restored(URL, "--seal-key", self.key), "8"), value)

    def test_temporary_refusals_are_repeated(self) -> None:
        with Node(args=self.args) as node:
            wait_until(lambda: node.rest.metric(UPLOADS), SECONDS, "an upload")
            faults = [error(400, "RequestTimeout"), error(503, "SlowDown")]
            self.s3.refuses = lambda method, query: faults and faults.pop()
            confman("snapshot", "verify", URL, "--seal-key", self.key)
            faults += [error(500, "InternalError")] * 6
            self.fails(DAMAGED, "HTTP status 500: InternalError", "snapshot", "list", URL)
            faults += [error(403, "AccessDenied")]
            self.fails(DAMAGED, "AccessDenied", "snapshot", "list", URL)
            self.assertEqual(len(faults), 1)

    def test_a_pause_does_not_hold_up_the_server(self) -> None:
        asked: list[str] = []

        def throttle(method: str, query: object) -> object:
            asked.append(method)
            return method == "PUT" and error(429, "SlowDown")
        self.s3.refuses = throttle
        with Node(args=self.args) as node:
            wait_until(lambda: "PUT" in asked, SECONDS, "an upload")
            raw_put(node, "key", b"value")
            self.assertEqual((node.stop(), asked.count("PUT")), (0, 1))

    def test_an_upload_whose_last_response_is_lost(self) -> None:
        faults = ["cut response"]
        proxy = self.enterContext(FlakyProxy(self.s3.server.server_port, lambda method, path: (
            faults.pop() if faults and method == "POST" and "uploadId" in path else None)))
        self.s3.url = proxy.url
        with Node(args=self.args[:2]) as node:
            for key in range(9):
                raw_put(node, str(key), os.urandom(1 << 20))
            node.stop()
            node.args += ["--backup-url", URL + "?region=us-east-2&endpoint=" + proxy.url]
            node.start()
            wait_until(lambda: node.rest.metric(UPLOADS), SECONDS, "an upload")
            self.assertEqual((faults, node.rest.metric("confman_backups_failed_total")), ([], 0))

    def test_a_held_backup_keeps_no_other(self) -> None:
        with Node(args=self.args + ["--backup-keep", "1", "--backup-interval-s", "1h"]) as node:
            first = wait_until(lambda: list(self.s3.objects), SECONDS, "an upload")[0]
            held, old = dated(first, -9000), dated(first, -8000)
            self.s3.objects.update({held: b"old", old: b"old"})
            self.s3.held.add(held)
            ask(node, "snapshot", "upload")
            self.assertIn("RetentionPolicyNotMet", node.log_tail())
        self.assertEqual(set(self.s3.objects) & {first, held, old}, {first, held})

    def test_backups_have_credentials_of_their_own(self) -> None:
        aws = self.enterContext(Aws())
        own = {"CONFMAN_BACKUP_" + name: os.environ["AWS_" + name]
               for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN")}
        url = "%s?region=eu-west-1&endpoint=%s" % (URL, self.s3.url)
        with mock.patch.dict(os.environ, own, AWS_SECRET_ACCESS_KEY="of the seal"):
            confman("snapshot", "list", url)
        with mock.patch.dict(os.environ, CONFMAN_BACKUP_SECRET_ACCESS_KEY="alone"):
            self.fails(DAMAGED, "must both be set", "snapshot", "list", url)
        self.enterContext(mock.patch.dict(os.environ, aws.environment(**own), clear=True))
        with Node(args=["--seal-aws-kms-key", ARN, "--backup-url", url]) as node:
            wait_until(lambda: node.rest.metric(UPLOADS), SECONDS, "an upload")
            self.assertNotIn("CONFMAN_BACKUP", node.log_tail())
        self.assertEqual(set(aws.seen), {"instance"})

    def test_a_new_leader_uploads_what_is_missing_and_no_more(self):
        self.s3.refuses = lambda method, query: method == "PUT" and error(403, "AccessDenied")
        with Cluster(3, args=self.args + ["--backup-dir", str(self.top / "shared")]) as cluster:
            def member_with(metric):
                return wait_until(lambda: next(
                    (m for m in cluster.running() if m.rest.metric(metric)), None), SECONDS, metric)
            first = member_with(OVERDUE)
            self.s3.refuses = lambda method, query: None
            first.stop()
            second = member_with(UPLOADS)
            first.start().wait_ready()
            second.stop()
            member_with("confman_backup_newest_timestamp_seconds")
            self.assertEqual(len(self.s3.objects), 1)
            second.args = self.args[:2] + ["--backup-dir", str(self.top / "shared")]
            second.start()
            title = "Backups are not sent off the machine by " + second.name
            wait_until(lambda: findings(first).get(title) == "warning", SECONDS, title)

    def test_shares_open_a_backup(self):
        with Node(args=["--backup-url", URL]) as node:
            await_failure(node, "backup-unencrypted")
            shares = re.findall(r"share \d +(\w+)",
                                ask(node, "seal", "init", "--shares", "3", "--threshold", "2"))
            ask(node, "secret", "put", "db", "password=hunter2")
            await_recovery(node)
            node.stop()
            self.s3.objects.clear()
            node.start()
            await_failure(node, "is sealed, so it cannot encrypt")
            self.assertEqual(self.s3.objects, {})
            for share in shares[:2]:
                attempt("seal", "unseal", "--share-file", "-", "--endpoint", node.endpoint,
                        input=share)
            await_recovery(node)
        for verb, given, status in (("verify", shares[1:], 0), ("status", shares[1:], 0),
                                    ("verify", shares[:1], KEY_MISSING)):
            done = attempt("snapshot", verb, URL, "--share-file", "-", input="\n".join(given))
            self.assertEqual(done.returncode, status, done)

    def test_the_kms_or_the_recovery_key_opens_a_backup(self):
        aws = self.enterContext(Aws())
        self.enterContext(mock.patch.dict(os.environ, aws.environment(), clear=True))
        url = "%s?region=eu-west-1&endpoint=%s" % (URL, self.s3.url)
        with Node(args=["--seal-aws-kms-key", ARN, "--backup-url", url, *OFTEN]) as node:
            wait_until(lambda: node.rest.metric(UPLOADS), SECONDS, "an upload")
            ask(node, "secret", "put", "db", "password=hunter2")
            pathlib.Path(self.key).write_text(ask(node, "seal", "migrate", "kms", "--recovery-key",
                                                  "--yes"), encoding="ascii")
            await_fresh_upload(node)
        self.assertEqual(set(aws.seen), {"instance"})
        self.assertIn("secret_versions   1",
                      confman("snapshot", "verify", url, "--seal-aws-kms-key", ARN))
        aws.keys.clear()
        self.fails(KEY_MISSING, "InvalidCiphertext", "snapshot", "verify", url,
                   "--seal-aws-kms-key", ARN)
        self.assertIn("secret_versions   1",
                      confman("snapshot", "verify", url, "--seal-key", self.key))
