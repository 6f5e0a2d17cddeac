"""Members of a cluster whose disks or stores fill up."""
import glob
import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
import unittest

import pytest

from lib.cluster import Cluster
from lib.command import run
from lib.etcd_api import pb
from lib.events import Events
from lib.http_client import b64
from lib.isolated import isolated
from lib.node import confman_only, wait_until
from lib.protocols import add_listeners

pytestmark = pytest.mark.cluster

FLAG = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}
ROOMY, FULL = "size=600m", "size=135m"  # a log segment and its spare take 128 MiB
SECONDS = 60
FILL_SECONDS = 300  # Filling a log segment takes dozens of large requests.
MISSING = dict(key=b64("x" * 1000000))


def evaluate(member, **headers):
    return member.rest.ask("POST", "/ofrep/v1/evaluate/flags/checkout", dict(context={}),
                           headers=headers)


def login(member):
    answer = member.rest.ask("POST", "login", dict(user="root", password="secret"))
    return dict(Authorization="Bearer " + answer.json["token"])


def resize(member, size):
    subprocess.run(["mount", "-o", "remount," + size, member.folder + "/disk"], check=True)


def spares(member):
    return glob.glob(member.data + "/spare-*")


def await_event(condition, what, seconds=SECONDS):
    start = time.monotonic()
    wait_until(condition, seconds, what)
    print("%5.1f s until %s" % (time.monotonic() - start, what))


def await_metric(members, name, value):
    await_event(lambda: all(m.metrics()[name] == value for m in members),
                "%s is %d on %s" % (name, value, ", ".join(m.name for m in members)))


@confman_only
class SmallStore(unittest.TestCase):
    def test_the_limit_excludes_the_log_and_applies_at_once(self):
        with Cluster(2, args=("--store-bytes-max", "4MiB")) as cluster:
            api = cluster.leader().api()
            self.addCleanup(api.close)
            for _ in range(12):
                put = api.Put(pb.PutRequest(key=b"k", value=bytes(1 << 19)), timeout=SECONDS)
                api.Compact(pb.CompactionRequest(revision=put.header.revision, physical=True),
                            timeout=SECONDS)
            self.assertLess(cluster.leader().status(SECONDS).dbSize, 2 << 20)
            for _ in range(10):
                last = cluster.leader().rest.ask("PUT", "keys/k", bytes(1 << 19))
            self.assertEqual(last.status, 507)
            for m in cluster.members.values():
                m.rest.ask("GET", "config?consistency=linearizable")
                self.assertEqual(m.metrics()["confman_nospace"], 1)


@confman_only
class SlowCheckpoint(unittest.TestCase):
    # At this rate, a checkpoint takes three minutes.
    ARGS = ("--checkpoint-log-bytes", "12MiB", "--checkpoint-bytes-per-second", "65536")

    def fill(self, member):
        for key in range(17):
            member.rest.ask("PUT", "keys/k%d" % key, os.urandom(1 << 20))

    def test_a_new_member_catches_up(self):
        with Cluster(1, args=self.ARGS) as cluster:
            leader, new = cluster.leader(), cluster.add(2)
            self.fill(leader)
            new.joins = leader.peer
            done = run(leader.endpoint, leader.folder, "member", "add", new.name,
                       "--peer", new.peer)
            self.assertEqual(done.returncode, 0, done.stderr)
            new.start().wait_ready()
            self.assertEqual(new.rest.ask("GET", "keys/k16").status, 200)

    @pytest.mark.check
    @isolated
    def test_the_checkpoint_ends_when_the_disk_is_short_of_space(self):
        cluster = Cluster(1, args=self.ARGS, small_disks=True)
        member, = cluster.members.values()
        resize(member, ROOMY)
        with cluster:
            self.fill(member)
            # Until then, a spare segment may still be growing into the space that is left.
            await_event(lambda: os.path.exists(member.data + "/checkpoint.part"),
                        "the checkpoint has begun")
            before = member.metrics()["confman_checkpoints_total"]
            resize(member, "size=%d" % (shutil.disk_usage(member.data).used + (30 << 20)))
            await_event(lambda: member.metrics()["confman_checkpoints_total"] > before,
                        "the checkpoint is written")

    def test_a_full_store_is_compacted(self):
        with Cluster(1, args=("--store-bytes-max", "16MiB", *self.ARGS)) as cluster:
            member = cluster.leader()
            api = member.api()
            self.addCleanup(api.close)
            self.fill(member)
            await_metric([member], "confman_nospace", 1)
            for start in (b"k1", b"k"):  # a compaction keeps the deletions of its own revision
                gone = api.DeleteRange(pb.DeleteRangeRequest(key=start, range_end=b"l"),
                                       timeout=SECONDS)
            api.Compact(pb.CompactionRequest(revision=gone.header.revision), timeout=SECONDS)
            await_metric([member], "confman_nospace", 0)


@pytest.mark.soak
@confman_only
class FullDisks(unittest.TestCase):
    def start(self):
        cluster = Cluster(3)
        for m in cluster.members.values():
            os.mkdir(m.folder + "/disk")
            subprocess.run(["mount", "-t", "tmpfs", "-o", ROOMY, "tmpfs", m.folder + "/disk"],
                           check=True)
            m.small_disk, m.data = True, m.folder + "/disk/data"
        self.cluster = self.enterContext(cluster)
        for name in ("checkout", "search"):
            self.assertEqual(cluster.leader().rest.ask("PUT", "flags/" + name, FLAG).status, 201)

    def switch_off(self, member, name):
        answer = member.rest.ask("PUT", "flags/" + name, dict(FLAG, state="DISABLED"))
        self.assertEqual(answer.status, 200, answer.body)

    def all_disks_are_full(self):
        """The followers' disks fill first, so the leader never has a better member to turn to."""
        leader, followers = self.cluster.leader(), self.cluster.followers()
        for m in followers:
            resize(m, FULL)
        await_metric([leader, *followers], "confman_nospace", 1)
        for m in (leader, *followers):
            self.assertEqual(m.rest.ask("PUT", "keys/k", b"v").status, 507)
            self.assertEqual(m.rest.ask("POST", "register", dict(service="a", port=80)).status, 507)
            self.assertEqual(m.rest.ask("GET", "/health").json["reason"], "ALARM NOSPACE")
            await_event(lambda m=m: m.rest.ask("PUT", "config/a?dry_run=true",
                                               dict(value=1)).status == 507, "a dry run is refused")
        resize(leader, FULL)
        time.sleep(4)  # nothing must happen; a handover would take two seconds
        self.assertNotIn("the disk is full: transferring", leader.log())
        self.switch_off(followers[0], "search")
        for m in followers:
            resize(m, ROOMY)

    def the_leader_hands_over(self, full):
        await_event(lambda: self.cluster.leader() is not full, "a member with space leads")
        await_event(lambda: self.cluster.leader().rest.ask("PUT", "keys/k", b"v").status < 300,
                    "writes work")
        await_event(lambda: full.rest.ask("PUT", "keys/k", b"v").status < 300,
                    "the full follower forwards writes")
        report = full.rest.ask("GET", "doctor").body
        self.assertIn(b"has no space", report)
        self.assertIn(b'"writable":true', report)

    def the_follower_stalls(self, full):
        leader = self.cluster.leader()
        stream = Events(full.port, "/v1/watch?prefix=shop/")
        self.addCleanup(stream.close)
        self.assertEqual(stream.answer.status, 200)
        for _ in range(145):
            self.assertLess(leader.rest.ask("PUT", "keys/k", bytes(1 << 20)).status, 300)
        self.switch_off(leader, "checkout")
        await_event(lambda: not full.ready(), "the full member is not ready")
        page = full.rest.ask("GET", "/health/ready").body.decode()
        print(page)
        self.assertIn("has stopped following", page)
        applied = [m.status(SECONDS).raftAppliedIndex for m in (leader, full)]
        self.assertIn("lag: %d\n" % (applied[0] - applied[1]), page)
        self.assertEqual(full.metrics()["confman_stalled"], 1)
        self.assertEqual(full.rest.ask("POST", "/v3/kv/deleterange", dict(key="aw==")).status, 503)
        self.assertEqual(leader.rest.ask("GET", "keys/k").status, 200)
        for answer in (evaluate(full), *(full.rest.ask("GET", path) for path in (
                "/v1/flags/checkout", "/v1/config", "/v1/config?consistency=linearizable",
                "/v1/search?q=checkout", "/v1/timeline", "/spring/shop/default",
                "/v1/watch?prefix=shop/", "/readyz", "/health"))):
            self.assertEqual(answer.status, 503, answer.body)
        self.assertIn(b"has stopped following", full.rest.ask("GET", "doctor").body)
        while stream.next():
            pass
        for path in ("/livez", "/v1/status", "/v1/services", "/v1/search?kind=service",
                     "/v1/flags/checkout?max_staleness_ms=3600000"):
            self.assertEqual(full.rest.ask("GET", path).status, 200, path)

    def the_command_line_knows_of_the_stall(self, full):
        leader = self.cluster.leader()
        await_event(lambda: "state=stalled" in run(leader.endpoint, leader.folder, "status").stdout,
                    "status shows the stall")
        self.assertIn("only writes sent to " + full.name,
                      run(full.endpoint, leader.folder, "status").stderr)
        done = run(leader.endpoint, leader.folder, "member", "lead", full.name)
        self.assertIn("cannot lead, because it is stalled", done.stderr)
        for words in ("put", "k", "v"), ("flag", "get", "checkout"), ("config", "set", "a", "1"):
            done = run(full.endpoint + "," + leader.endpoint, leader.folder, *words)
            self.assertIn("is not ready; using " + leader.endpoint, done.stderr)
            self.assertEqual(done.returncode, 0, done.stderr)
        for endpoints, current in ((full.endpoint, False),
                                   (full.endpoint + "," + leader.endpoint, True)):
            done = run(endpoints, leader.folder, "snapshot", "save", leader.folder + "/backup",
                       "--output", "json", *(() if current else ("--consistency", "serializable")))
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(json.loads(done.stdout)["confirmed_current"], current)
            self.assertEqual("may lack acknowledged writes" in done.stderr, not current)

    def changes_that_need_the_stalled_member_are_refused(self, full):
        leader = self.cluster.leader()
        other = next(m for m in self.cluster.members.values() if m not in (leader, full))
        move = ("update", other.name, "--peer", "unix:" + other.folder + "/moved")
        for words in ("remove", other.name), move + ("--dry-run",), move:
            done = run(leader.endpoint, leader.folder, "member", *words)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn("unhealthy cluster", done.stderr)
        self.assertIn("(%s) is stalled" % full.name, done.stderr)
        self.assertLess(leader.rest.ask("PUT", "keys/k", b"v").status, 300)

    def a_heartbeat_needs_no_disk(self, full, instance):
        full.fill_disk()
        self.assertEqual(full.rest.ask("POST", "heartbeat", dict(instance_id=instance)).status, 204)
        full.free_disk()

    def a_restart_does_not_hide_the_stall(self, full):
        full.kill()
        full.args += ["--election-timeout-ms", "30000"]  # Other stalls take five of these.
        full.start()
        await_event(lambda: full.log().count("does not keep up") > 1, "it is stalled again")
        basic = "Basic " + b64("root:secret")
        self.assertEqual(evaluate(full, Authorization=basic).status, 503)

    def a_newer_token_is_refused_without_a_wait(self, full, headers):
        request = full.rest.send("GET", "services", headers=headers)
        full.rest.ask("GET", "/livez")
        resize(full, ROOMY)  # A request that waited would now succeed.
        self.assertEqual(request.read().status, 503)

    def the_leader_cannot_commit(self, full, instance):
        leader = self.cluster.leader()
        other = next(m for m in self.cluster.members.values() if m not in (leader, full))
        leader.rest.ask("POST", "/v3/lease/grant", dict(ID=1, TTL=3))
        other.kill()
        await_metric([leader], "confman_nospace", 1)
        answer = leader.rest.ask("POST", "register", dict(service="late", port=80))
        self.assertLess(answer.status, 300, answer.body)
        await_metric([leader], "confman_stalled", 1)  # The lease's expiry is not committed.
        self.assertIn(b"timed out", leader.rest.ask("POST", "/v3/lease/keepalive", dict(ID=1)).body)
        self.assertEqual(evaluate(leader).status, 200)
        self.a_heartbeat_needs_no_disk(full, instance)
        other.start().wait_ready()
        await_event(lambda: b'"port"' in other.rest.ask("GET", "services/late").body,
                    "the provisional registration is committed")

    def repeat_until_refused(self, member, path, bodies):
        for body in bodies:
            answer = member.rest.ask("POST", path, body)
            if answer.status != 200:
                break
        self.assertIn(b"database space exceeded", answer.body)

    @isolated
    def test_deletes_leave_log_space_for_emergencies(self):
        self.start()
        leader, followers = self.cluster.leader(), self.cluster.followers()
        keys, padding = ["k%03d" % i for i in range(150)], "x" * 1000000
        for key in keys:
            leader.rest.ask("PUT", "keys/" + key, b"v")
        leader.rest.ask("POST", "/v3/lease/grant", dict(ID=1, TTL=600))
        leader.rest.ask("POST", "/v3/auth/role/add", dict(name="r"))
        for _ in range(10):  # A checkpoint must not fit, or it would free the old log.
            leader.rest.ask("PUT", "keys/large", os.urandom(1 << 20))
        missing = [MISSING] * 150
        existing = (dict(success=[dict(request_delete_range=dict(
            key=b64(key), range_end=b64(key + padding)))]) for key in keys)
        await_event(lambda: all(shutil.disk_usage(m.data).used >= 128 << 20
                                for m in (leader, *followers)), "the logs are allocated")
        for m in followers:
            resize(m, FULL)
        await_metric([leader], "confman_nospace", 1)
        await_event(
            lambda: followers[0].rest.ask("POST", "/v3/kv/deleterange", MISSING).status != 200
            and not any(map(spares, followers)), "the followers run short of log", FILL_SECONDS)
        self.switch_off(followers[0], "search")
        await_event(lambda: spares(leader), "the leader has a new spare")
        # A restart must not renew the allowance for deletes.
        for m in self.cluster.members.values():
            m.kill()
        for path in spares(leader):
            os.remove(path)
        resize(leader, "size=%d" % (shutil.disk_usage(leader.data).used + (1 << 20)))
        for m in self.cluster.members.values():
            m.start()
        for m in self.cluster.members.values():
            m.wait_ready()
        await_metric(self.cluster.members.values(), "confman_nospace", 1)
        leader = self.cluster.leader()
        self.repeat_until_refused(leader, "/v3/kv/deleterange", missing)
        self.repeat_until_refused(leader, "/v3/kv/txn", existing)
        self.assertEqual(leader.rest.ask("GET", "keys/k000").status, 404)
        self.assertGreater(leader.metrics()["confman_log_left_bytes"], 31 << 20)
        self.repeat_until_refused(leader, "/v3/lease/revoke", [dict(ID=2)])
        for path, body in (("lease/revoke", dict(ID=1)), ("kv/compaction", dict(revision=9)),
                           ("auth/role/delete", dict(role="r"))):
            self.assertEqual(leader.rest.ask("POST", "/v3/" + path, body).status, 200, path)
        self.switch_off(leader, "checkout")

    @isolated
    def test_followers_that_free_their_old_log_keep_accepting_deletes(self):
        self.start()
        leader, followers = self.cluster.leader(), self.cluster.followers()
        await_event(lambda: all(map(spares, followers)), "the logs are allocated")
        for m in followers:
            resize(m, FULL)
        await_metric([leader], "confman_nospace", 1)
        for _ in range(110):
            wait_until(lambda: leader.rest.ask("POST", "/v3/kv/deleterange", MISSING).status == 200,
                       SECONDS, "the delete is accepted")
        self.assertEqual(leader.rest.ask("PUT", "keys/k", b"v").status, 507)
        self.switch_off(leader, "checkout")

    @isolated
    def test_a_full_follower_does_not_wait_to_catch_up(self):
        self.start()
        leader, (full, _) = self.cluster.leader(), self.cluster.followers()
        await_event(lambda: shutil.disk_usage(full.data).used >= 128 << 20, "the log is allocated")
        resize(full, FULL)
        for words in ("user add root:secret", "user grant-role root root", "auth enable"):
            self.cluster.etcdctl(*words.split())
        headers = login(leader)
        for _ in range(140):
            leader.rest.ask("PUT", "keys/k", bytes(1000000), headers=headers)
        await_metric([full], "confman_stalled", 1)
        self.a_restart_does_not_hide_the_stall(full)
        self.a_newer_token_is_refused_without_a_wait(full, login(leader))

    @isolated
    def test_reads_time_out_at_a_new_leader_that_cannot_commit(self):
        self.start()
        leader, (full, other) = self.cluster.leader(), self.cluster.followers()
        await_event(lambda: shutil.disk_usage(full.data).used >= 128 << 20, "the log is allocated")
        resize(full, FULL)
        full.fill_disk()
        for _ in range(135):
            leader.rest.ask("PUT", "keys/k", bytes(1000000))
        for m in (other, full, leader):
            m.kill()
        # The full member has space for its vote, but not for the next entry.
        for m in (full, leader):
            m.start()
        await_metric([self.cluster.leader()], "confman_nospace", 1)
        self.assertEqual(leader.rest.ask("GET", "config?consistency=linearizable").status, 504)
        await_metric([leader], "confman_stalled", 1)

    @isolated
    def test_provisional_registrations_are_merged_despite_full_disks_and_a_quota(self):
        self.start()
        members = [*self.cluster.followers(), self.cluster.leader()]
        alone, others = members[0], members[1:]
        await_event(lambda: all(map(spares, members)), "the logs are allocated")
        # It misses the quota, and so cannot lead. A kill could lose the new cluster version too.
        alone.stop()
        quota = others[1].rest.ask("PUT", "quotas/prefix/confman/service/", dict(max_bytes=1))
        self.assertLess(quota.status, 300, quota.body)
        for m in others:
            m.kill()
        for m in members:
            resize(m, FULL)
        add_listeners(alone)
        alone.start()
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        await_event(alone.status, "the member answers")

        def register(service, **check):
            body = dict(Name=service, Port=80, Check=dict(check, Status="passing"))
            await_event(
                lambda: alone.consul_api.ask("PUT", "agent/service/register", body).status == 200,
                "the registration is accepted")

        def passing(service):
            return [b'"port"' in m.rest.ask("GET", "services/" + service).body for m in members]

        register("probed", TCP="%s:%d" % listener.getsockname(), Interval="1s")
        register("dies", TTL="2s")
        leaves = alone.rest.ask("POST", "register", dict(service="leaves", port=80, ttl_s=600))
        self.assertIn(b'"port"', alone.rest.ask("GET", "services/dies").body)
        for m in others:
            m.start()
        for m in others:
            m.wait_ready()
        await_event(lambda: all(passing("probed") + passing("leaves")), "all members list them")
        listener.close()
        gone = others[0].rest.ask("POST", "deregister",
                                  dict(instance_id=leaves.json["instance_id"]))
        self.assertLess(gone.status, 300, gone.body)
        for name in ("leaves", "probed", "dies"):
            await_event(lambda name=name: not any(passing(name)), "no member lists " + name)
        self.assertEqual(alone.rest.ask("PUT", "keys/k", b"v").status, 507)

    @isolated
    def test_the_audit_log_keeps_only_whole_lines(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4k", "tmpfs", folder], check=True)
        self.addCleanup(subprocess.run, ["umount", folder], check=True)
        with Cluster(1, args=("--audit-log", folder + "/log")) as cluster:
            member = cluster.leader()
            await_event(lambda: member.rest.ask("PUT", "keys/k", b"v").status < 300
                        and member.metrics()["confman_audit_dropped_total"], "the disk is full")
            member.stop()
        with open(folder + "/log", encoding="utf-8") as log:
            self.assertTrue([json.loads(line) for line in log])

    @isolated
    def test_full_disks(self):
        self.start()
        full = self.cluster.leader()
        instance = full.rest.ask("POST", "register", dict(service="web", port=80, ttl_s=600))
        self.all_disks_are_full()
        self.the_leader_hands_over(full)
        self.the_follower_stalls(full)
        self.the_command_line_knows_of_the_stall(full)
        self.changes_that_need_the_stalled_member_are_refused(full)
        heartbeat = dict(instance_id=instance.json["instance_id"])
        self.assertEqual(full.rest.ask("POST", "heartbeat", heartbeat).status, 503)
        self.the_leader_cannot_commit(full, instance.json["instance_id"])
        resize(full, ROOMY)
        await_event(full.ready, "the member is ready again")
        await_event(lambda: b"DISABLED" in evaluate(full).body, "it serves the flag as disabled")
        await_metric([full], "confman_nospace", 0)
        self.cluster.settle()

    @isolated
    def test_a_new_member_installs_its_checkpoint_once_it_has_space(self):
        cluster = self.enterContext(Cluster(1))
        leader = cluster.leader()
        for key in range(12):
            leader.rest.ask("PUT", "keys/k%d" % key, os.urandom(1 << 20))
        leader.stop()  # after a restart, the leader has only a checkpoint to send
        leader.start().wait_ready()
        cluster.small_disks = True
        new = cluster.add(2)
        new.joins = leader.peer
        resize(new, "size=30m")  # room for the checkpoint, but not for the log
        done = run(leader.endpoint, leader.folder, "member", "add", new.name, "--peer", new.peer)
        self.assertEqual(done.returncode, 0, done.stderr)
        new.start()
        await_event(lambda: new.log().count("no room to install") > 1, "the retries fail too")
        self.assertNotIn("loading a checkpoint", new.log())  # its term is not yet on disk
        # Only the first offer can arrive before the member has found its log blocked.
        self.assertLess(new.log().count("receiving a checkpoint"), 2)
        self.assertIn("it needs 77 MiB", new.log())
        resize(new, "size=70m")  # room for the log, but then not for the checkpoint
        await_event(lambda: "it needs 13 MiB" in new.log(), "the download is not repeated")
        resize(new, ROOMY)
        new.wait_ready()
        self.assertLess(new.rest.ask("PUT", "keys/k", b"v").status, 300)
