"""A server on a copied data directory does not act as the original until its move is confirmed."""
import os
import pathlib
import shutil

import pytest

from lib.backups import SECONDS
from lib.cluster import Cluster
from lib.node import Node, target, wait_until
from lib.regions import Federation, eventually
from lib.sink_targets import Receiver

pytestmark = pytest.mark.skipif(target() != "confman", reason="only for confman")
COPIED = "confman_data_dir_copied"


def restart_on_a_copy(node: Node) -> None:
    """The copy gets the original's path, as on another machine."""
    node.stop()
    os.rename(node.data, node.data + ".original")
    shutil.copytree(node.data + ".original", node.data)
    node.start()
    wait_until(node.ready, SECONDS, "the copy is ready")


def test_sinks_and_backups_wait_for_the_confirmation(tmp_path: pathlib.Path) -> None:
    backups = tmp_path / "backups"
    with Receiver() as receiver:
        (tmp_path / "hook.yaml").write_text(
            "to: %s\n%s\n" % (receiver.url, receiver.options[1].replace("=", ": ")))

        def arrives(value: str) -> None:
            wait_until(lambda: any(c.get("value") == value for c in receiver.received), SECONDS,
                       value + " arrives")
        with Node(args=["--sinks", str(tmp_path), "--backup-dir", str(backups),
                        "--backup-interval-s", "1"]) as node:
            # A directory of release 0.4 has no record of its location.
            node.stop()
            os.remove(node.data + "/location")
            node.start().rest.set_config("a", "real")
            arrives("real")

            restart_on_a_copy(node)
            before = set(backups.iterdir())
            node.rest.set_config("a", "test")
            done = node.cli.expect(3, "sink", "run", "other", "--to", receiver.url,
                                   *receiver.options, "--until-caught-up")
            assert "confman member confirm-move" in done.stderr
            wait_until(lambda: node.rest.metric("confman_backups_failed_total") > 1, SECONDS,
                       "two ticks have passed")
            assert set(backups.iterdir()) == before
            assert [c["value"] for c in receiver.received] == ["real"]
            assert "was copied or moved" in node.cli.run("doctor").stdout

            node.stop()
            assert node.start().rest.metric(COPIED) == 1
            assert "not a member's" in node.cli.expect(1, "member", "confirm-move", backups).stderr
            node.cli.must("member", "confirm-move", node.folder)
            arrives("test")
            wait_until(lambda: set(backups.iterdir()) - before, SECONDS, "a backup")
            node.stop()
            assert node.start().rest.metric(COPIED) == 0


def test_another_path_counts_as_a_move() -> None:
    """A mounted snapshot of the disk has the same inodes."""
    with Node() as node:
        node.stop()
        node.data = shutil.move(node.data, node.data + "2")
        assert node.start().rest.metric(COPIED) == 1


@pytest.mark.cluster
@pytest.mark.check
def test_forcing_a_new_cluster_confirms_nothing() -> None:
    with Cluster(2) as cluster:
        first, second = cluster.members.values()
        restart_on_a_copy(second)
        wait_until(lambda: "directory of n2 was copied" in first.cli.run("doctor").stdout, SECONDS,
                   "the other member knows")
        for member in first, second:
            member.stop()
        for member, copied in (first, 0), (second, 1):
            member.args = ["--force-new-cluster"]
            member.start().wait_ready()
            assert member.rest.metric(COPIED) == copied


@pytest.mark.cluster
@pytest.mark.check
def test_a_copy_of_a_region_reaches_no_other_region() -> None:
    with Federation(eu=1, us=1) as f:
        eu, us = f.join()
        eu.cli("region", "share", "p/", "replicated")
        f.settle()
        restart_on_a_copy(us.door)
        us.ask("PUT", "keys/p/k", "test")
        eventually(lambda: "copied or moved" in us.cli("region", "status"))
        eventually(lambda: not any(r.get("connected") for r in eu.get("regions")["regions"]
                                   if not r["self"]))
        assert eu.ask("GET", "keys/p/k").status == 404
        us.door.cli.must("member", "confirm-move", us.door.data)
        eu.do("PUT", "keys/p/later", "v")
        us.sees("p/later", "v")
