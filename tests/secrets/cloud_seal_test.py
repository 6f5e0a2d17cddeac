"""Seals in AWS KMS and Azure Key Vault, and recovery keys. All endpoints are on loopback."""
import os
import subprocess
import tempfile
import unittest
from unittest import mock

import pytest

from lib.backups import attempt, save
from lib.cloud_kms import (ACCESS_KEY, ARN, BEARER, CLIENT_SECRET, IDENTITY, KEY_ID, ROLE, SECRET,
                           SESSION, Aws, Azure)
from lib.machines import Site
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.sink_targets import SECONDS, ask, cli, files_with, private_file

AWS_KEYS = dict(AWS_ACCESS_KEY_ID=KEY_ID, AWS_SECRET_ACCESS_KEY=ACCESS_KEY + "\n",
                AWS_SESSION_TOKEN=SESSION)
AZURE_APP = dict(AZURE_TENANT_ID="tenant", AZURE_CLIENT_ID="app")


class CloudCase(unittest.TestCase):
    def begin(self, cloud):
        self.cloud = self.enterContext(cloud)
        self.enterContext(mock.patch.dict(os.environ, cloud.environment(), clear=True))
        self.node = self.enterContext(Node())
        # Kubernetes mounts tokens with this mode.
        self.token_file = private_file(self.new_folder(), "token", "\ufeff" + IDENTITY + "\r")
        os.chmod(self.token_file, 0o644)

    def new_folder(self):
        return self.enterContext(tempfile.TemporaryDirectory())

    def restart(self, *args, waits_for=None, **variables):
        """Restarts the server, and waits until it is unsealed or reports this error."""
        def reached():
            seal = ask(self.node, "/v1/seal")
            self.assertNotIn(SECRET, str(seal))
            return waits_for in seal.get("waits_for", "") if waits_for else not seal["sealed"]
        self.node.stop()
        self.assertEqual(files_with(self.node.folder, SECRET), [])
        self.node.args = list(args)
        self.cloud.seen.clear()
        with mock.patch.dict(os.environ, self.cloud.environment(**variables), clear=True):
            self.node.start()
        wait_until(reached, SECONDS, waits_for or "the seal is open")

    def write(self):
        cli(self.node, "secret", "put", "db", "password=hunter2")

    def read(self):
        self.assertIn("hunter2", cli(self.node, "secret", "get", "db"))

    def opens_with(self, source, *args, **variables):
        self.restart(*args, **variables)
        self.read()
        self.assertEqual(set(self.cloud.seen), {source} if source else set())


@confman_only
class AwsTest(CloudCase):
    KEY = ("--seal-aws-kms-key", ARN)

    def setUp(self):
        self.begin(Aws())
        self.restart(*self.KEY, **AWS_KEYS)
        self.write()

    @pytest.mark.check
    def test_each_source_of_credentials(self):
        web = dict(AWS_WEB_IDENTITY_TOKEN_FILE=self.token_file, AWS_ROLE_ARN=ROLE)
        container = dict(AWS_CONTAINER_CREDENTIALS_FULL_URI=self.cloud.url + "/container")
        self.opens_with(None, *self.KEY, **AWS_KEYS, **web, **container)
        self.opens_with("web identity", *self.KEY, **web, **container)
        self.opens_with("container", *self.KEY, **container,
                        AWS_CONTAINER_AUTHORIZATION_TOKEN=IDENTITY)
        self.opens_with("container", *self.KEY, **container,
                        AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=self.token_file)
        self.opens_with("instance", *self.KEY)
        self.cloud.session = None
        self.opens_with(None, *self.KEY, **dict(AWS_KEYS, AWS_SESSION_TOKEN=""))

    @pytest.mark.check
    def test_errors_name_the_cause(self):
        self.cloud.has_role = False
        wrong = private_file(self.new_folder(), "token", SECRET + "-expired")
        for cause, variables in (
                ("no AWS credentials, and the EC2 instance has no IAM role", {}),
                ("AWS_EC2_METADATA_DISABLED", dict(AWS_EC2_METADATA_DISABLED="True")),
                ("must both be set", dict(AWS_ACCESS_KEY_ID=KEY_ID)),
                ("AWS_PROFILE is not supported", dict(AWS_PROFILE="prod")),
                ("InvalidSignatureException: Signed with ***",
                 dict(AWS_KEYS, AWS_SECRET_ACCESS_KEY=SECRET)),
                ("control character", dict(AWS_KEYS, AWS_SESSION_TOKEN=SECRET + "\nsecond")),
                ("AWS STS returned HTTP status 400: InvalidIdentityToken: Not ***",
                 dict(AWS_WEB_IDENTITY_TOKEN_FILE=wrong, AWS_ROLE_ARN=ROLE)),
                ("No such file", dict(AWS_WEB_IDENTITY_TOKEN_FILE=wrong + "x", AWS_ROLE_ARN=ROLE))):
            self.restart(*self.KEY, waits_for=cause, **variables)

    @pytest.mark.check
    def test_outage_and_another_key(self):
        self.cloud.refusal = 200, "<html>a proxy's page</html>"
        second = ("--seal-aws-kms-key", "alias/two")
        self.restart(*second, waits_for="wrong length", AWS_REGION="eu-west-1")
        self.cloud.refusal = None
        wait_until(lambda: not ask(self.node, "/v1/seal")["sealed"], SECONDS, "it retries")
        cli(self.node, "seal", "rewrap")
        del self.cloud.keys[ARN]
        self.opens_with("instance", *second, AWS_DEFAULT_REGION="eu-west-1")

    def test_throttling_is_outlasted(self) -> None:
        backup, kms = save(self.node, "backup.snap"), self.cloud.kms
        refusals = [(400, {"__type": "ThrottlingException"})]
        self.cloud.kms = lambda *request: refusals.pop() if refusals else kms(*request)
        done = attempt("snapshot", "verify", backup, *self.KEY)
        self.assertEqual((done.returncode, refusals), (0, []), done)

    def test_recovery_key(self):
        def verify(status, *options):
            done = attempt("snapshot", "verify", backup, *options)
            self.assertEqual(done.returncode, status, done)
            return done.stderr

        def create_key(name):
            return private_file(self.new_folder(), name, self.node.cli.must(
                "seal", "migrate", "kms", "--recovery-key").strip())
        self.assertIn("migrate kms --recovery-key", self.node.cli.run("doctor").output)
        self.assertIn("only a kms", cli(self.node, "seal", "migrate", "shamir", "--recovery-key",
                                        status=1))
        with open("/dev/full", "w") as full:
            lost = subprocess.run([confman_bin(), "seal", "migrate", "kms", "--recovery-key",
                                   "--endpoint", self.node.endpoint], stdin=subprocess.DEVNULL,
                                  stdout=full, stderr=subprocess.PIPE, text=True, check=False)
        self.assertEqual(lost.returncode, 1)
        self.assertIn("run the command again", lost.stderr)
        revoked, key = create_key("revoked"), create_key("key")
        cli(self.node, "seal", "rewrap")
        cli(self.node, "seal", "rotate")
        self.assertNotIn("recovery", self.node.cli.run("doctor").output)
        self.assertNotIn("recovery_key", ask(self.node, "/v1/seal"))
        with open(key) as f:
            self.assertEqual(files_with(self.node.folder, f.read().strip()), [])
        backup = save(self.node, "backup.snap")
        verify(0, *self.KEY)
        self.cloud.keys.clear()
        self.assertIn("InvalidCiphertextException", verify(4, *self.KEY))
        self.assertIn("or its recovery key", verify(4))
        self.assertIn("not its recovery key", verify(5, "--seal-key", revoked))
        verify(0, "--seal-key", key)
        self.cloud.keys[ARN] = os.urandom(32)
        self.restart(*self.KEY, "--seal-key-file", key)
        self.read()
        cli(self.node, "seal", "migrate", "kms")
        self.assertIn("no recovery key", self.node.cli.run("doctor").output)
        self.opens_with("instance", *self.KEY)


@confman_only
class AzureTest(CloudCase):
    def setUp(self):
        self.begin(Azure())
        self.key = ("--seal-azure-key", self.cloud.key_url)

    @pytest.mark.check
    def test_each_source_of_credentials(self):
        self.restart(*self.key)
        self.write()
        workload = dict(AZURE_APP, AZURE_FEDERATED_TOKEN_FILE=self.token_file)
        self.opens_with("secret", *self.key, **workload, AZURE_CLIENT_SECRET=CLIENT_SECRET)
        self.opens_with("workload", *self.key, **workload)
        self.opens_with("system", *self.key)
        self.opens_with("user", *self.key, AZURE_CLIENT_ID="app")
        self.opens_with("app service", *self.key, IDENTITY_ENDPOINT=self.cloud.url + "/msi",
                        IDENTITY_HEADER=IDENTITY)

    @pytest.mark.check
    def test_errors_name_the_cause(self):
        self.cloud.refusal = 403, dict(error=dict(code="Forbidden", message=BEARER + " may not"))
        for cause, variables in (
                ("Key Vault returned HTTP status 403: Forbidden: *** may not", {}),
                ("no Azure credentials, and the managed identity", dict(AZURE_CLIENT_ID="other")),
                ("Azure Arc are not supported",
                 dict.fromkeys(("IDENTITY_ENDPOINT", "IMDS_ENDPOINT"), self.cloud.url)),
                ("Service Fabric are not supported",
                 dict(IDENTITY_ENDPOINT=self.cloud.url, IDENTITY_HEADER=IDENTITY,
                      IDENTITY_SERVER_THUMBPRINT="00")),
                ("set AZURE_TENANT_ID", dict(AZURE_CLIENT_SECRET=CLIENT_SECRET)),
                ("invalid_client", dict(AZURE_APP, AZURE_CLIENT_SECRET=SECRET + "&old"))):
            self.restart(*self.key, waits_for=cause, **variables)

    def test_key_rotation(self):
        self.restart(*self.key)
        self.write()
        first, = self.cloud.versions
        before = save(self.node, "before.snap")
        self.cloud.rotate()
        self.opens_with("system", *self.key)
        cli(self.node, "seal", "rewrap")
        self.assertEqual(attempt("snapshot", "verify", before, *self.key).returncode, 0)
        del self.cloud.versions[first]
        self.opens_with("system", *self.key)
        self.assertIn("KeyNotFound", attempt("snapshot", "verify", before, *self.key).stderr)

    @pytest.mark.check
    def test_migration_goes_both_ways(self):
        file = ("--seal-key-file", private_file(self.new_folder(), "key", os.urandom(32).hex()))
        self.node.stop()
        self.node = self.enterContext(Node(args=[*file, *self.key]))
        self.write()
        cli(self.node, "seal", "migrate", "kms")
        self.restart(*file, waits_for="seal-azure-key")
        self.restart("--seal-aws-kms-key", ARN, waits_for="not wrapped by AWS KMS")
        self.opens_with("system", *file, *self.key)
        cli(self.node, "seal", "migrate", "static")
        self.opens_with(None, *file)

    @pytest.mark.check
    def test_settings_are_checked_at_the_start(self):
        for cause, args in (("URL of a key", ("--seal-azure-key", self.cloud.url + "/secrets/a")),
                            ("set AWS_REGION", ("--seal-aws-kms-key", "alias/two")),
                            ("ARN of a key", ("--seal-aws-kms-key", 'a"b')),
                            ("only one of", (*self.key, "--seal-aws-kms-key", ARN))):
            with self.assertRaisesRegex(AssertionError, cause):
                self.restart(*args)
            self.node.kill()


@confman_only
@pytest.mark.check
class ClusterTest(unittest.TestCase):
    def test_init_join_and_a_restore_without_the_kms(self):
        cloud = self.enterContext(Aws())
        self.enterContext(mock.patch.dict(os.environ, cloud.environment(), clear=True))
        first, second, restored = map(self.enterContext(Site()).machine, "abc")
        setting = "--set=seal-aws-kms-key=" + ARN
        token = first.init(setting)
        first.timeout = second.timeout = restored.timeout = "60s"
        first.start().root("secret", "put", "db", "password=hunter2")
        second.join(token, setting)
        second.start()
        key = first.root("seal", "migrate", "kms", "--recovery-key").stdout
        wait_until(lambda: "hunter2" in second.root("secret", "get", "db", status=None).stdout,
                   SECONDS, "the second member has the new seal key")
        first.root("snapshot", "save", "backup")
        second.stop()
        first.stop()
        cloud.keys.clear()
        restored.run("init", *restored.options("--restore", first.path("../backup")),
                     "--seal-key", "-", text=key)
        self.assertIn("hunter2", restored.start().root("secret", "get", "db").stdout)
        restored.root("seal", "migrate", "static")
        self.assertEqual(restored.json("seal", "status")["type"], "static")
