"""Settings of all groups change on three members while clients write."""
import contextlib
import itertools
import os
import pathlib
import tempfile
import threading
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest

from lib.cluster import Cluster, Member
from lib.etcd_api import prefix_end
from lib.fleet import Gates, Program
from lib.http_client import RestClient, b64
from lib.issuer import Issuer
from lib.live_settings import SECONDS, LiveCase
from lib.node import confman_only, wait_until
from lib.projects import add_user, enable_auth
from lib.s3 import S3
from lib.seal import make_key

pytestmark = [pytest.mark.check, pytest.mark.cluster, pytest.mark.races]


class Writer(threading.Thread):
    """Writes new keys through one member, as fast as they are acknowledged."""

    def __init__(self, client: RestClient, prefix: str) -> None:
        super().__init__(daemon=True)
        self.client, self.prefix = client, prefix
        self.acknowledged: list[str] = []
        self.failures: list[int] = []
        self.done = threading.Event()
        self.start()

    def run(self) -> None:
        for i in itertools.takewhile(lambda _: not self.done.is_set(), itertools.count()):
            key = "%s%d" % (self.prefix, i)
            status = self.client.ask("POST", "/v3/kv/put", dict(key=b64(key))).status
            if status == 200:
                self.acknowledged.append(key)
            else:
                self.failures.append(status)

    def finish(self) -> None:
        self.done.set()
        self.join()


@pytest.mark.soak
@confman_only
class UnderLoadTest(LiveCase):
    def setUp(self) -> None:
        super().setUp()
        self.s3 = self.enterContext(S3())
        self.issuer = self.enterContext(contextlib.closing(Issuer()))
        self.gates = Gates()
        self.addCleanup(self.gates.server_close)
        self.addCleanup(self.gates.shutdown)
        self.enterContext(mock.patch.dict(os.environ, self.s3.environment(), clear=True,
                                          no_proxy="*"))
        key = make_key(self.enterContext(tempfile.TemporaryDirectory()))
        self.cluster = Cluster(3, args=["--seal-key-file", key, "--network-threads", "1"])
        self.members = list(self.cluster.members.values())
        for m in self.members:
            m.args += ["--audit-log", m.folder + "/audit"]
        self.enterContext(self.cluster)
        self.root = enable_auth(self.members[0])
        self.token = self.root.login("root")
        add_user(self.root, "eve")
        self.root.put("roles/dev", dict(grants=[]))

    def at(self, m: Member) -> RestClient:
        return m.rest.using(token=self.token)

    def shows(self, effect: Callable[[Member], Any], **values: Any) -> None:
        """No member has the effect before the change, and all have it afterwards."""
        self.assertFalse(any(effect(m) for m in self.members), values)
        began = time.monotonic()
        self.change(**values)
        print("%s: applied in %.0f ms" % (list(values), (time.monotonic() - began) * 1000))
        for m in self.members:
            self.until("%s on %s" % (values, m.name), lambda: effect(m))

    def refuses_large_writes(self, m: Member) -> bool:
        refusal = m.etcd.using(self.token).refusal("Put", key=b"large", value=b"x" * 200000)
        return bool(refusal and "too large" in refusal[1])

    def limits_logins(self, m: Member) -> bool:
        return 429 in [m.rest.ask("POST", "login", dict(user="eve", password="wrong")).status
                       for _ in range(4)]

    def me(self, m: Member) -> Any:
        answer = m.rest.ask("GET", "me", token=self.bearer)
        return answer.json if answer.status == 200 else {}

    def uploads(self, m: Member) -> bool:
        answer = self.at(m).ask("POST", "snapshot:upload")
        return answer.status == 200 and "prod/" + answer.json["bucket_file"] in self.s3.objects

    def asks_the_hook(self, m: Member) -> bool:
        self.gates.hook = lambda body: (418, {})
        plan = dict(changes=[dict(key="a", value=99)], gates=[dict(hook="smoke")])
        answer = self.at(m).ask("POST", "rollouts", plan)
        self.assertTrue(answer.status in (503, 504) or "rollout_gate" in answer.text, answer)
        return "the hook returned status 418" in answer.text

    def compacts(self, m: Member) -> bool:
        return self.at(m).metric("etcd_debugging_mvcc_compact_revision") > 1

    def versions(self, m: Member) -> int:
        return len(self.at(m).ask("GET", "history/a").json.get("items", []))

    def counts_all_as_slow(self, m: Member) -> bool:
        before = self.at(m).metric("confman_requests_slow_total")
        for _ in range(20):
            self.at(m).ask("GET", "config/a")
        return self.at(m).metric("confman_requests_slow_total") >= before + 20

    def test_ten_settings(self) -> None:
        for value in range(5):
            self.root.set_config("a", value)
        self.bearer = self.issuer.token(groups=["team"])
        self.addCleanup(Program([self.members[0].endpoint], "default", "app; instance=1",
                                user="root").close)
        writers = [Writer(self.at(m), "load/%s/" % m.name) for m in self.members]
        for writer in writers:
            self.addCleanup(writer.finish)
        began = time.monotonic()

        self.shows(self.refuses_large_writes, request_bytes_max="100KiB")
        self.shows(self.limits_logins, login_failures_max=1)
        self.shows(self.me, oidc_issuer=self.issuer.url, oidc_client_id="confman")
        self.shows(lambda m: "dev" in str(self.me(m).get("roles")), oidc_map="groups=team:dev")
        self.shows(self.asks_the_hook, rollout_hooks="smoke=" + self.gates.url)
        self.shows(self.uploads, backup_url="s3://backups/prod")
        self.shows(lambda m: pathlib.Path(m.folder, "audit.1").exists(), audit_log_bytes="64KiB")
        self.shows(self.compacts, auto_compaction_retention="1s")
        self.shows(lambda m: self.versions(m) == 2, history_keep=2)
        self.shows(self.counts_all_as_slow, slow_request_us=1)

        for writer in writers:
            count = len(writer.acknowledged)
            wait_until(lambda: len(writer.acknowledged) > count, SECONDS, "a further write")
            writer.finish()
        acknowledged = {key.encode() for writer in writers for key in writer.acknowledged}
        failures = [status for writer in writers for status in writer.failures]
        print("%d acknowledged writes in %.1f s, %d failed" % (
            len(acknowledged), time.monotonic() - began, len(failures)))
        self.assertLessEqual(set(failures), {503, 504})
        for m in self.members:
            found = m.etcd.using(self.token).must("Range", key=b"load/",
                                                  range_end=prefix_end(b"load/")).kvs
            self.assertEqual(acknowledged - {kv.key for kv in found}, set())
