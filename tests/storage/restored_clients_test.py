"""What the clients of a lost cluster see after its restore, and what the restore keeps."""
import base64
import contextlib
import json
import os
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from lib.backups import ETCDCTL, SECONDS, attempt, confman, etcdctl, save
from lib.cluster import Cluster
from lib.events import read_until
from lib.node import Node, free_port, target, wait_until
from lib.projects import Team, enable_auth
from lib.upgrade import at_version_32

pytestmark = pytest.mark.skipif(target() != "confman", reason="only for confman")
BUMP = 10 ** 9
Start = Callable[..., Node]


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts a server, on a directory that the given command of confman fills."""
    with contextlib.ExitStack() as stack:
        def started(*words: str, args: tuple[str, ...] = ()) -> Node:
            node = Node(args=["--listen-consul", "127.0.0.1:%d" % free_port(), *args])
            if words:
                confman(*words, "--data-dir", node.data)
            return stack.enter_context(node)
        yield started


def revision(node: Node) -> int:
    return int(node.rest.post("/v3/kv/range", {"key": "AA=="})["header"]["revision"])


def resume_watch(node: Node, seen: int) -> str:
    """Returns the error with which etcdctl ends. It hangs if the server says nothing."""
    return subprocess.run([ETCDCTL, "--endpoints", node.endpoint, "watch", "w", "--rev",
                           str(seen + 1)], capture_output=True, text=True, timeout=SECONDS,
                          check=False).stderr


def write_and_lose(node: Node) -> int:
    for _ in range(5):
        node.etcd.put("w", b"lost")
    return revision(node)


def compacts(node: Node) -> bool:
    return "compaction is off" not in node.cli.run("doctor").stdout


def test_every_kind_of_client_reads_again(start: Start) -> None:
    old = start()
    old.consul_api.put("kv/c", b"saved")
    for value in ("one", "two"):
        old.rest.set_config("a", value)
    backup, saved = save(old, "backup"), revision(old)
    old.rest.set_config("a", "lost")
    old.consul_api.put("kv/c", b"lost")
    seen = write_and_lose(old)
    index = old.consul_api.ask("GET", "kv/c").headers["x-consul-index"]

    new = start("snapshot", "restore", backup)
    assert revision(new) == saved + BUMP
    assert "has been compacted" in resume_watch(new, seen)
    for route in ("watch", "subscribe"):
        read_until("%s/v1/%s?prefix=&revision=%d" % (new.url, route, seen), b"compacted",
                   {"Accept": "text/event-stream"})
    item, = new.consul_api.get("kv/c?wait=10m&index=" + index)
    assert base64.b64decode(item["Value"]) == b"saved"
    new.cli.must("rollback", "a")
    assert new.cli.must("config", "get", "a") == "one\n"
    assert compacts(new)


def test_restoring_twice_and_restoring_a_restored_cluster(start: Start) -> None:
    backup = save(start(), "backup")
    first = start("snapshot", "restore", backup)
    again = save(first, "again")
    seen = write_and_lose(first)
    assert revision(start("snapshot", "restore", again)) == 1 + 2 * BUMP

    # The same options give the same revisions, so the client is ahead of the store.
    assert "has been compacted" in resume_watch(start("snapshot", "restore", backup), seen)
    other = start("snapshot", "restore", backup, "--initial-cluster-token", "second")
    assert write_and_lose(other) > seen + BUMP // 2
    assert "has been compacted" in resume_watch(other, seen)
    assert "has been compacted" in resume_watch(first, revision(other))


def test_all_members_get_the_same_revision(start: Start) -> None:
    node = start()
    words = ("snapshot", "restore", save(node, "backup"), "--dry-run", "--data-dir",
             node.folder + "/none", "--initial-cluster", "a=127.0.0.1:1,b=127.0.0.1:2",
             "--initial-cluster-token", "second")
    said = {confman(*words, "--name", name).split("at revision ")[1] for name in "ab"}
    assert len(said) == 1 and int(said.pop().split()[0]) > BUMP


def test_old_revisions_stay_readable_only_on_request(start: Start) -> None:
    old = start()
    first = old.etcd.put("w", b"first")
    old.etcd.put("w", b"second")
    for option in ("--bump-revision=0", "--mark-compacted=false"):
        new = start("snapshot", "restore", save(old, "backup"), option)
        assert new.etcd.get("w", revision=first) == b"first"


def test_a_forced_cluster_skips_the_revisions_of_lost_writes() -> None:
    with Cluster(2) as cluster:
        survivor = cluster.leader()
        seen = survivor.etcd.put("w")
        for member in cluster.running():
            member.kill()
        survivor.args = ["--force-new-cluster"]
        survivor.start().wait_ready()
        assert "has been compacted" in resume_watch(survivor, seen)


def facts(node: Node) -> list[Any]:
    config = node.rest.get("config/debug")
    return [config, node.rest.get("history/debug")["items"], node.rest.get("quotas"),
            node.rest.get("drafts")["items"], node.etcd.get("large")]


@pytest.fixture
def source(start: Start) -> Node:
    node = start()
    for value in (True, False):
        node.rest.set_config("debug", value, change_log="set to %s" % value)
    node.cli.must("quota", "set", "prefix", "q/", "--max-keys", "3")
    node.rest.post("drafts", {"title": "t", "changes": [{"key": "d", "value": 1}]})
    node.etcd.put("large", os.urandom(600000))
    node.cli.must("compact", revision(node))
    etcdctl("--endpoints", node.endpoint, "snapshot", "save", node.folder + "/backup.db")
    return node


def restore_with_etcdctl(backup: str, node: Node) -> None:
    peer = "http://127.0.0.1:%d" % node.peer_port
    etcdctl("snapshot", "restore", backup, "--data-dir", node.data, "--name", "one",
            "--initial-cluster", "one=" + peer, "--initial-advertise-peer-urls", peer)


def test_a_snapshot_of_etcdctl_keeps_all_metadata(start: Start, source: Node) -> None:
    backup = source.folder + "/backup.db"
    assert os.path.getsize(backup) < 900000     # values are stored once
    converted = Node(args=["--name", "one"])
    restore_with_etcdctl(backup, converted)
    with converted:
        for new in (converted, start("snapshot", "restore", backup),
                    start("import", "etcd", "--from-snapshot", backup)):
            assert new.rest.get("config/debug")["value"] is False
            assert facts(new) == facts(source)
            assert revision(new) > BUMP and compacts(new)
    assert attempt("snapshot", "status", backup).stderr == ""


def test_what_etcd_has_written_since_wins_over_the_metadata(start: Start, source: Node) -> None:
    etcd, later = Node("etcd"), source.folder + "/later.db"
    restore_with_etcdctl(source.folder + "/backup.db", etcd)
    with etcd:
        etcdctl("--endpoints", etcd.endpoint, "put", "confman/config/default/debug", "etcd's")
        etcdctl("--endpoints", etcd.endpoint, "snapshot", "save", later)
    assert "lacks the types of configs" in attempt("snapshot", "status", later).stderr
    new = start("snapshot", "restore", later)
    assert new.rest.get("config/debug")["value"] == "etcd's"
    # It is old data: it gets the migration, no compaction, and keeps its history.
    wait_until(lambda: new.etcd.get("confman/migrated"), SECONDS, "the migration")
    assert not compacts(new)
    assert len(new.rest.get("history/debug")["items"]) == 2


@pytest.mark.check
def test_only_new_clusters_compact_by_default(start: Start) -> None:
    assert not compacts(start(args=("--auto-compaction-retention", "0")))
    with at_version_32():
        upgraded = start()
    upgraded.stop()
    assert not compacts(upgraded.start())
    assert not compacts(start("snapshot", "restore", save(upgraded, "backup")))

    with Node("etcd") as etcd:
        etcdctl("--endpoints", etcd.endpoint, "put", "w", "v")
        imported = start("import", "etcd", "--from-endpoint", etcd.endpoint)
    imported.stop()
    assert (compacts(imported.start()), revision(imported)) == (False, 2)

    class AsEtcd(Node):
        def command(self) -> list[str]:
            return [super().command()[0], "etcd", "--data-dir", self.data, "--listen-peer-urls",
                    "http://127.0.0.1:%d" % self.peer_port, "--listen-client-urls", self.url,
                    "--advertise-client-urls", self.url]
    with AsEtcd() as node:
        assert not compacts(node)


@pytest.mark.cluster
@pytest.mark.check
def test_a_backup_has_all_acknowledged_writes_or_fails() -> None:
    with Cluster(3, proxied=True) as cluster:
        leader, cut_off = cluster.leader(), cluster.followers()[0]
        cluster.separate([cut_off.number], cluster.members)
        written, path = leader.etcd.put("w"), leader.folder + "/backup"

        def saved() -> int:
            return int(json.loads(confman("snapshot", "status", path, "--json"))["revision"])
        # At first, the member that is cut off still believes that it has a leader.
        for form in ((), ("--etcd",)):
            words = ("snapshot", "save", path, *form, "--timeout", "2s", "--endpoint")
            confman(*words, cut_off.endpoint + "," + leader.endpoint)
            assert saved() == written
            os.remove(path)
            done = attempt(*words, cut_off.endpoint)
            assert (done.returncode, os.path.exists(path)) == (1, False)
            assert "--consistency serializable" in done.stderr
            confman(*words, cut_off.endpoint, "--consistency", "serializable")
            assert saved() < written
        assert cut_off.rest.ask("GET", "snapshot").status >= 500
        etcdctl("--endpoints", cut_off.endpoint, "snapshot", "save", path)   # as in etcd


def test_a_refused_backup_names_the_permission() -> None:
    with Node() as node:
        token = Team(enable_auth(node), "shop").tokens["prod"]
        done = node.cli.expect(1, "snapshot", "save", node.folder + "/backup", token=token)
        assert "permission denied" in done.stderr and "quorum" not in done.stderr
