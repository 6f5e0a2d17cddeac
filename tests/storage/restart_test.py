"""What a server makes of its data at a restart: a torn log, a damaged directory, uncommitted
entries, and no quorum."""
import contextlib
import http.client
import json
import os
import pathlib
import re
import select
import subprocess
import time
import unittest

import pytest

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.node import Node, confman_only, target, wait_until
from lib.users import PASSWORD, Users
from lib.web import curl

VALUE = b"the last write " * 1000
LAST_INDEX = "confman_raft_last_index"
WRITES = 40
ACCOUNT = "service-accounts/app"
ARGS = ["--bcrypt-cost", "4", "--election-timeout-ms", "1000"]


@confman_only
class TornLog(unittest.TestCase):
    """A server that drops the incomplete end of its log says so, with the size."""

    def test_the_warning_has_the_size(self):
        self.tear_and_start()

    def test_a_forced_cluster_warns_too(self):
        self.tear_and_start("--force-new-cluster")

    def tear_and_start(self, *args):
        with Node() as node:
            self.assertLess(curl(node.url + "/v1/keys/k", "-X", "PUT", body=VALUE).status, 300)
            node.kill()
            with open(max(pathlib.Path(node.data).glob("log-*")), "r+b") as f:
                f.seek(f.read(1 << 20).index(VALUE))
                f.write(b"T")
            node.args = [*node.args, *args]
            for _ in range(2):  # the second start finds nothing to drop
                node.start()
                self.assertEqual(curl(node.url + "/v1/keys/k").status, 404)
                node.kill()
            size, = re.findall(r"end of the log.*dropped_bytes\W+(\d+)", node.log_tail())
            self.assertTrue(len(VALUE) < int(size) < len(VALUE) + 1000, size)


# A server with a damaged data directory gives the same advice as the manual.


@pytest.mark.skipif(target() != "confman", reason="these are confman's own files")
@pytest.mark.parametrize("pattern, marker", [("identity", b""), ("log-*", b"first value")])
def test_a_member_is_replaced_and_only_a_single_server_is_restored(pattern, marker):
    with Node() as node:
        for value in b"first value", b"second", b"third":
            assert curl(node.url + "/v1/keys/k", "-X", "PUT", body=value).status < 300
        node.kill()
        with min(pathlib.Path(node.data).glob(pattern)).open("r+b") as f:
            f.seek(f.read(1 << 20).index(marker))
            f.write(b"XX")
        said = subprocess.run(node.command(), capture_output=True, text=True, timeout=60).stderr
    assert "in a cluster, replace this member" in said
    assert "for a single server, keep a copy of the directory and restore a backup" in said


@pytest.mark.cluster
@confman_only
class DiscardedEntriesTest(unittest.TestCase):
    """A former leader restarts with uncommitted entries, which the new leader discards."""

    def test_the_member_becomes_ready_without_further_writes(self):
        with Cluster(3, args=["--election-timeout-ms", "1000"]) as cluster:
            old, others = cluster.leader(), cluster.followers()
            api = old.api()
            self.addCleanup(api.close)
            api.Put(pb.PutRequest(key=b"committed"), timeout=30)
            committed = old.metrics()[LAST_INDEX]
            for member in others:
                member.kill()
            calls = [api.Put.future(pb.PutRequest(key=b"k%d" % i)) for i in range(WRITES // 2)]
            # A member also waits for the last change of users and roles in its log.
            add_role = api.channel.unary_unary("/etcdserverpb.Auth/RoleAdd")
            calls += [add_role.future(pb.AuthRoleAddRequest(name="r%d" % i).SerializeToString())
                      for i in range(WRITES // 2)]
            wait_until(lambda: all(call.done() for call in calls) or
                       old.metrics()[LAST_INDEX] >= committed + WRITES, 30, "the writes are logged")
            api.close()
            old.stop()
            for member in others:
                member.start()
            for member in others:
                member.wait_ready()
            old.start().wait_ready()
            restarted = old.api()
            self.addCleanup(restarted.close)
            found = restarted.Range(pb.RangeRequest(key=b"a", range_end=b"z"), timeout=30)
            self.assertEqual([kv.key for kv in found.kvs], [b"committed"])


@pytest.mark.cluster
@confman_only
class LongLogTest(unittest.TestCase):
    """The log after a checkpoint is read on another thread, into memory that Raft takes over."""

    def test_killed_members_apply_it_and_send_it_to_a_lagging_one(self):
        values = {b"k%03d" % i: b"%03d" % i * 10000 for i in range(100)}
        with Cluster(3, args=ARGS) as cluster:
            for member in cluster.members.values():
                member.stop()  # writes a checkpoint
            for member in cluster.members.values():
                member.start()
            leader = cluster.leader()
            current, lagging = (m for m in cluster.members.values() if m is not leader)
            lagging.kill()
            with contextlib.closing(leader.api()) as api:
                for key, value in values.items():
                    api.Put(pb.PutRequest(key=key, value=value), timeout=30)
            leader.kill()
            current.kill()
            for member in cluster.members.values():
                member.start()
            for member in cluster.members.values():
                member.wait_ready()
                with contextlib.closing(member.api()) as api:
                    found = api.Range(pb.RangeRequest(key=b"k", range_end=b"l"), timeout=30)
                self.assertTrue({kv.key: kv.value for kv in found.kvs} == values, member.name)
            self.assertRegex(leader.log(), r"checkpoint_index=[1-9]")


# A member that crashes and restarts without a quorum serves the state that it had before.


@pytest.mark.cluster
@confman_only
@pytest.mark.check
class RestartWithoutQuorumTest(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster(2, args=ARGS))
        self.member, self.other = self.cluster.leader(), self.cluster.followers()[0]
        Users(self.member.endpoint)
        self.root = self.member.rest.using(user="root:" + PASSWORD)
        self.root.ask("PUT", ACCOUNT, {"roles": ["root"]})
        self.key = self.root.ask("POST", ACCOUNT + "?action=key", {}).json["key"]

    def restart_alone(self) -> None:
        def serves() -> bool:
            with contextlib.suppress(OSError, http.client.HTTPException):  # starting
                return self.root.ask("GET", "services").status == 200
            return False

        self.other.kill()
        # Stepping down takes an election timeout, which is longer than a commit record's delay.
        wait_until(lambda: not self.member.metrics()["etcd_server_has_leader"], 30, "no leader")
        self.member.kill()
        self.member.start()
        wait_until(serves, 30, "the member answers lookups")

    def test_a_revoked_key_stays_revoked(self) -> None:
        new = self.root.ask("POST", ACCOUNT + "?action=rotate", {"grace_s": 0}).json["key"]
        self.root.ask("PUT", "config/a", {"value": 1})
        self.restart_alone()
        self.assertEqual(self.member.rest.ask("GET", "config/a", token=self.key).status, 401)
        self.assertEqual(self.member.rest.ask("GET", "config/a", token=new).json["value"], 1)

    def test_an_auth_command_that_changes_nothing(self) -> None:
        self.assertEqual(self.root.ask("PUT", ACCOUNT, {"roles": ["root"]}).status, 200)
        self.restart_alone()
        answer = self.member.rest.ask("POST", "register", {"service": "web", "port": 80},
                                      token=self.key)
        self.assertEqual(answer.status, 200)


@pytest.mark.cluster
@confman_only
@pytest.mark.check
class SlowStartTest(unittest.TestCase):
    def test_a_slow_start_is_not_a_partition(self) -> None:
        cluster = self.enterContext(Cluster(3, args=ARGS))
        leader, member = cluster.leader(), cluster.followers()[0]
        pipe = os.path.join(member.folder, "pipe")
        os.mkfifo(pipe)
        member.args += ["--oidc-issuers-file", pipe]

        def serves_lookups(link: http.client.HTTPConnection) -> bool:
            with contextlib.suppress(ConnectionError), contextlib.closing(link):
                link.request("GET", "/eureka/apps")
                return link.getresponse().status == 200
            return False

        def first_heartbeat(name: str) -> int:
            member.stop()
            instance = dict(instanceId=name, app="WEB", hostName="localhost", ipAddr="127.0.0.1",
                            dataCenterInfo=dict(name="MyOwn"))
            answer = curl("http://%s/eureka/apps/WEB" % leader.endpoint,
                          "-H", "Content-Type: application/json",
                          body=json.dumps(dict(instance=instance)).encode())
            self.assertEqual(answer.status, 204)
            member.start()
            with open(pipe, "wb") as issuers:   # The start blocks until the pipe is closed.
                time.sleep(1.1)
                issuers.write(b"{}")
                leader.pause()      # The request must arrive before the leader's entries.
            with contextlib.closing(http.client.HTTPConnection(member.endpoint)) as link:
                wait_until(lambda: serves_lookups(link), 30, "the member has started")
                link.request("PUT", "/eureka/apps/WEB/" + name)
                select.select([link.sock], [], [], 0.1)
                leader.resume()
                return link.getresponse().status

        # On a busy machine, the member may need longer to catch up than the request waits.
        self.assertIn(200, map(first_heartbeat, "abc"))
