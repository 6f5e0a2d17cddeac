"""When the migration after an upgrade runs, and what a cluster reports about it."""
import pytest

from lib.node import Node, target, wait_until
from lib.web import curl

pytestmark = pytest.mark.skipif(target() != "confman", reason="only for confman")
EVERYTHING = '{"key": "AA==", "range_end": "AA=="}'


def cluster(node):
    return curl(node.url + "/v1/cluster").json


def restart(node):
    node.stop()
    node.start()


def test_a_new_cluster_has_nothing_to_migrate_and_stays_empty():
    with Node() as node:
        restart(node)
        assert cluster(node)["migrated"]
        assert curl(node.url + "/v3/kv/range", "-d", EVERYTHING).json["header"]["revision"] == "1"


def test_an_older_cluster_migrates_once_its_version_has_risen():
    with Node(args=["--hold-level", "33"]) as node:
        assert (cluster(node)["level"], cluster(node)["migrated"]) == (33, False)
        node.args = []
        restart(node)
        wait_until(lambda: cluster(node)["migrated"], 20, "the migration has ended")
        assert node.etcd.get("confman/migrated/0.6") == b"34"
        restart(node)
        assert cluster(node)["migrated"]
