"""Uploads to S3 servers that others wrote: MinIO, which checks signatures, and moto. For
`make conformance`; tools/clients.sh installs both."""
import datetime
import json
import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import unittest
from unittest import mock

import botocore.session

from lib.backups import SECONDS, ask, attempt, confman, raw_get, raw_put
from lib.flaky_proxy import FAULTS, FlakyProxy, every
from lib.lost_cluster import lose_and_restore_cluster
from lib.node import ROOT, Node, free_port, wait_until
from lib.s3 import BUCKET, REGION, S3, environment
from lib.seal import make_key

CLIENTS = pathlib.Path(ROOT, "build/clients")
USER, PASSWORD = "operator", "a/secret+key"
PREFIX = "shop & co/prod+ü/"


class Drills:
    def serve(self, folder, port):
        """Returns the server's command line and variables."""
        raise NotImplementedError

    def setUp(self):
        self.top, port = self.enterContext(tempfile.TemporaryDirectory()), free_port()
        self.port, url = port, "http://127.0.0.1:%d" % port
        self.environment = environment(url, AWS_ACCESS_KEY_ID=USER, AWS_SECRET_ACCESS_KEY=PASSWORD)
        self.enterContext(mock.patch.dict(os.environ, self.environment, clear=True))
        command, variables = self.serve(self.top + "/server", port)
        server = self.enterContext(subprocess.Popen(
            command, env=dict(self.environment, HOME=self.top, **variables),
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.addCleanup(server.kill)

        def listens():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0
        wait_until(listens, SECONDS, "the S3 server")
        self.s3 = botocore.session.get_session().create_client("s3", REGION, endpoint_url=url)
        self.s3.create_bucket(Bucket=BUCKET,
                              CreateBucketConfiguration=dict(LocationConstraint=REGION))

    def keys(self):
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
        return [one["Key"] for page in pages for one in page.get("Contents", [])]

    def test_all_machines_are_lost(self):
        lose_and_restore_cluster(self, self.environment)

    def test_parts_pages_and_retention(self):
        url, key = "s3://%s/%s" % (BUCKET, PREFIX), pathlib.Path(self.top, "seal.key")
        key.touch(0o600)
        key.write_bytes(os.urandom(32))
        others = ["%sconfman-%016x-20200101T000000Z.snap" % (PREFIX, n) for n in range(1010)]
        for name in others:
            self.s3.put_object(Bucket=BUCKET, Key=name, Body=b"other")
        with Node(args=["--seal-key-file", str(key)]) as node:
            for name in range(20):
                raw_put(node, str(name), value := os.urandom(1 << 20))
            node.stop()
            node.args += ["--backup-url", url, "--backup-interval-s", "1", "--backup-keep", "2"]
            node.start()
            wait_until(lambda: node.rest.metric("confman_backup_uploads_total") >= 4, SECONDS,
                       "uploads")
            wait_until(lambda: len(self.keys()) == len(others) + 2, SECONDS, "old ones are deleted")
            self.assertEqual(node.rest.metric("confman_backups_failed_total"), 0)
        self.assertLessEqual(set(others), set(self.keys()))
        own = json.loads(confman("snapshot", "list", url, "--json"))["backups"][len(others)]
        self.assertGreater(own["size_bytes"], 20 << 20)
        restored = Node()
        confman("snapshot", "restore", own["url"], "--seal-key", str(key),
                "--data-dir", restored.data)
        with restored:
            self.assertEqual(raw_get(restored, "19"), value)


@unittest.skipUnless((CLIENTS / "minio/bin/minio").exists(), "needs MinIO")
class MinioTest(Drills, unittest.TestCase):
    def serve(self, folder, port):
        return ([CLIENTS / "minio/bin/minio", "server", folder, "--address", "127.0.0.1:%d" % port],
                dict(MINIO_ROOT_USER=USER, MINIO_ROOT_PASSWORD=PASSWORD, MINIO_SITE_REGION=REGION,
                     MINIO_BROWSER="off", MINIO_UPDATE="off"))

    def test_200_mb_while_every_fifth_request_fails(self) -> None:
        key, values = make_key(self.top), [os.urandom(1 << 20) for _ in range(200)]
        proxy = self.enterContext(FlakyProxy(self.port, every(5)))
        url = "s3://%s/%s?endpoint=%s" % (BUCKET, PREFIX, proxy.url)
        with Node(args=["--seal-key-file", key]) as node:
            for name, value in enumerate(values):
                raw_put(node, str(name), value)
            node.stop()
            node.args += ["--backup-url", url]
            node.start()
            wait_until(lambda: node.rest.metric("confman_backup_uploads_total"), SECONDS, "upload")
            self.assertEqual(node.rest.metric("confman_backups_failed_total"), 0)
        uploading = proxy.faults.copy()
        restored = Node()
        confman("snapshot", "restore", url, "--seal-key", key, "--data-dir", restored.data)
        print("faults of the backup:", uploading, "and the restore:", proxy.faults - uploading)
        self.assertEqual([set(uploading), set(proxy.faults - uploading)], [set(FAULTS)] * 2)
        with restored:
            for name, value in enumerate(values):
                self.assertTrue(raw_get(restored, str(name)) == value, name)

    def test_object_lock_in_another_region(self) -> None:
        def versions() -> list[str]:
            found = self.s3.list_object_versions(Bucket="locked")
            return [one["Key"] for one in found["Versions"] + found.get("DeleteMarkers", [])]
        self.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        with Node(args=["--seal-key-file", make_key(self.top), "--backup-keep", "1", "--backup-url",
                        "s3://locked/%s?region=us-east-2" % PREFIX]) as node:
            wait_until(lambda: node.rest.metric("confman_backup_uploads_total"), SECONDS, "upload")
            front = versions()[0].rsplit("-", 1)[0]
            held, locked, *old = ["%s-%d0101T000000Z.snap" % (front, y) for y in range(2001, 2005)]
            other = PREFIX + "confman-0000000000000001-20010101T000000Z.snap"
            until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
            self.s3.put_object(Bucket="locked", Key=locked, Body=b"old",
                               ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
            hold = self.s3.put_object(Bucket="locked", Key=held, Body=b"old",
                                      ObjectLockLegalHoldStatus="ON")["VersionId"]
            for name in old + [other] * 600 + [other.replace("01-", "02-")] * 600:  # two pages
                self.s3.put_object(Bucket="locked", Key=name, Body=b"old")
            ask(node, "snapshot", "upload")
            self.assertIn("old backups cannot be deleted", node.log_tail())
            self.s3.put_object_legal_hold(Bucket="locked", Key=held, VersionId=hold,
                                          LegalHold=dict(Status="OFF"))
            ask(node, "snapshot", "upload")
        left = [one["Key"] for page in self.s3.get_paginator("list_object_versions").paginate(
            Bucket="locked") for one in page.get("Versions", []) + page.get("DeleteMarkers", [])]
        self.assertEqual([left.count(name) for name in (held, *old, locked, other)],
                         [0, 0, 0, 2, 600])

    @unittest.skipUnless((CLIENTS / "libcurl/lib/libcurl.so.4").exists(), "needs libcurl 8.14")
    def test_signatures_with_the_libcurl_of_debian_13(self) -> None:
        names = ["%sconfman-%016x-20200101T000000Z.snap" % (PREFIX, n) for n in range(3)]
        for name in names:
            self.s3.put_object(Bucket=BUCKET, Key=name, Body=b"old")
        judge = self.enterContext(S3())     # botocore checks its signatures
        judge.objects.update(dict.fromkeys(names, b"old"))
        library = str(CLIENTS / "libcurl/lib")
        for variables in self.environment, judge.environment():
            with mock.patch.dict(os.environ, variables, LD_LIBRARY_PATH=library, LD_DEBUG="files"):
                done = attempt("snapshot", "list", "s3://%s/%s" % (BUCKET, PREFIX), "--json")
            self.assertIn("calling init: %s/libcurl.so.4" % library, done.stderr)
            self.assertEqual(len(json.loads(done.stdout)["backups"]), len(names))


@unittest.skipUnless((CLIENTS / "moto/moto").exists(), "needs moto")
class MotoTest(Drills, unittest.TestCase):
    def serve(self, folder, port):
        return ([sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)],
                dict(PYTHONPATH=str(CLIENTS / "moto")))
